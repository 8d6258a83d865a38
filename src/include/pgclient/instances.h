// instances.h: how a pgbalancer finds the others that serve its cluster, and whether reads can be stale because of
// them.
//
// Each instance describes itself in the application_name of one connection to the primary. pg_stat_activity shows that
// column to every role. Any user can imitate such a name, so the running service decides nothing by the list.
#pragma once

#include "config/config.h"
#include "pgclient/connection.h"
#include "shm/instance_layout.h"

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns that application_name. `pgbalancer check` gets the same one as the service that runs with this configuration.
std::string instance_application_name(const Config &config);

std::string instances_query();
// Takes the rows of instances_query(), and leaves out the instance with `own_application_name`.
std::vector<OtherInstance> parse_other_instances(const Rows &rows, std::string_view own_application_name);
// Whether the instance with this name promotes standbys. A member of a group and an older release do not say.
std::optional<bool> says_that_it_promotes(std::string_view application_name);

// Returns the pool_capacity() of each instance. One that does not report it counts like this instance.
std::vector<int64_t> pool_capacities(const Config &config, std::span<const OtherInstance> others);

// Returns a clause that says why reads can miss writes made through another instance. Empty if no warning is due.
std::string stale_reads_reason(const Config &config, std::span<const OtherInstance> others);
// Returns the reason with its cure, or an empty string.
std::string stale_reads_warning(const Config &config, std::span<const OtherInstance> others);

} // namespace pgbalancer
