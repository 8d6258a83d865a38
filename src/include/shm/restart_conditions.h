// restart_conditions.h: conditions under which a requested server restart is carried out. The request states them, and
// they are checked when the restart is due (failover/restart_policy.h).
#pragma once

#include "shm/node_layout.h"

#include <cstdint>

namespace pgbalancer {

struct RestartConditions {
    uint8_t pending = 0;               // 1: only if a parameter waits for a restart
    NodeRole role = NodeRole::unknown; // only if the node has this role; unknown = any role
    int32_t older_than = 0;            // only if its PostgreSQL is older than this server_version_num; 0: any
    bool operator==(const RestartConditions &) const = default;
};

} // namespace pgbalancer
