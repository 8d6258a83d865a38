// second_site.h: what `pgbalancer init` and `pgbalancer check` need for a standby cluster, whose primary is at another
// site. The functions that take a connection block.
#pragma once

#include "cli/setup/config_files.h"
#include "cli/setup/server_info.h"
#include "config/config.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// How the standby leader reaches the other site. A fact that the login may not read is empty.
struct SiteLink {
    std::string servers; // a value for standby_cluster
    std::string slot;
    std::string user;
    std::string password;
    bool is_synchronous = false; // the leader has synchronous_standby_names, as a copy of a primary that has it
};
// `servers` is what the user has given, or empty.
Result<SiteLink> read_site_link(const BlockingConnection &leader, const ServerInfo &info, const std::string &servers);
ConfigSection draft_site_link(const ExistingConfig &existing, const SiteLink &link);

// Whether `servers`, a value of standby_cluster, lists this server.
bool is_at_other_site(std::string_view servers, const ServerAddress &server);

// Returns a warning if no server of the other site answers pgbalancer as a primary, or if that primary keeps no WAL for
// the standby leader. Otherwise returns an empty string.
std::string other_site_problem(const Config &config, bool has_slot_or_archive);

} // namespace pgbalancer
