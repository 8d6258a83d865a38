// joining_server.h: PostgreSQL on a joining machine. Finds out what the machine has, and prepares its cluster.
//
// For root. The functions block, except the pure ones. Files of a cluster are written as the cluster's owner.
#pragma once

#include "cli/site/join_policy.h"

#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// Changes nothing.
Result<JoiningMachine> inspect_joining_machine(const SiteDescription &site, const std::string &name, bool has_server);

// Fails unless the plan's port is free, and its directories can take the copy; or unless an adopted standby can be
// managed. Changes nothing.
Status check_server_plan(const JoinDecision &decision, const PrimaryDescription &primary);

// Leaves a stopped cluster with the primary's settings and without data, ready for a recovery. May be repeated.
Status prepare_empty_cluster(const JoinRecord &record);
// Restarts an existing standby with the settings that a site needs, and with the site's replication login.
Status adopt_standby(const JoinRecord &record);
Status start_standby(const JoinPlan &plan);
// Returns a position in the WAL segment that the standby needs next. Returns an empty string if the standby does not
// answer, has not asked the primary for WAL yet, or may get the segment from an archive.
std::string position_needed_from_primary(const JoinPlan &plan);

bool has_server_data(const std::string &data_directory);

// ---- Configuration files (pure) ----

// Returns the text of a postgresql.conf without the settings that differ from server to server.
std::string without_own_settings(std::string_view text);
// Returns the text with these settings at its end, and no other line for them.
std::string with_server_settings(std::string_view text, std::span<const ServerSetting> settings);
// Returns listen_addresses for a server at `own_address`, given the primary's value.
std::string listen_addresses_like(std::string_view primarys, const std::string &own_address);

} // namespace pgbalancer
