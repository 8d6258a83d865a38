// restart_policy.h: decides whether a server meets the conditions of a restart request. Pure.
#pragma once

#include "shm/restart_conditions.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

// The server's state, as the server reports it.
struct RestartFacts {
    bool pending = false; // pg_settings.pending_restart of any parameter
    NodeRole role = NodeRole::unknown;
    int32_t version = 0; // server_version_num
};

// Describes the first condition that is not met. Returns an empty text if the server may be restarted.
std::string unmet_condition(const RestartConditions &conditions, const RestartFacts &server);

// Describes all conditions in a few words. Returns "-" if there are none.
std::string conditions_text(const RestartConditions &conditions);

} // namespace pgbalancer
