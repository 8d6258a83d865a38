// failover_settings.h: the failover settings that `init` gives a new installation, and that `check --online` advises
// for an existing one. Their defaults differ, so that an existing configuration keeps its behavior. No I/O.
#pragma once

#include "cli/setup/config_files.h"

#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// Drafts the settings that decide when a failover happens.
ConfigSection draft_failover();
ConfigSection draft_auto_recovery();

// Returns a warning for each advised parameter that is not set, if pgbalancer promotes standbys.
std::vector<std::string> failover_advice(const Config &config, const ConfigSources &sources);

// Says what pgbalancer does to the servers without a request, if it promotes standbys. One sentence for each line.
std::vector<std::string> automatic_actions(const Config &config);

// Returns the application_name that the primary, which is the first member, should use when it becomes a standby.
// Returns an empty text if the servers do not show one. `is_complete` means that no server is known to be missing.
std::string choose_primary_name(std::span<const ServerInfo> members, bool is_complete);

} // namespace pgbalancer
