// reconnection.h: the progress of an operator's reconnect request: how many of the older server connections are still
// open, and why. Supervisor only.
#pragma once

#include "shm/shared_state.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

struct FormerConnections {
    int idle = 0;   // closed as soon as their worker sees the request
    int active = 0; // closed when their transactions end
    int pinned = 0; // closed when their pinned sessions release them

    int total() const { return idle + active + pinned; }
};

// Counts the server connections to `node` (-1 = any node) that were opened before the wall-clock time `before_us`.
FormerConnections former_connections(const SharedState &shared, int node, int64_t before_us);

// Builds the answer for the operator. `before` is the number of server connections at the time of the request.
std::string reconnection_text(int before, const FormerConnections &left);

} // namespace pgbalancer
