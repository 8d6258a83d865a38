// forecast.h: what would happen if the primary were lost now: who would take its place, why, after how long.
//
// Decided by the functions that decide a failover, from what was learnt of the servers last. Any process; reads shared
// memory.
#pragma once

#include "cluster/succession_policy.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <chrono>
#include <string>
#include <vector>

namespace pgbalancer {

// For how long sessions that want to write would wait.
struct ForecastWait {
    std::chrono::milliseconds detection{0};        // of a crash, which closes connections
    std::chrono::milliseconds silent_detection{0}; // of a server that just says nothing any more
    std::chrono::milliseconds confirmation{0};     // failover_confirm_time
    std::chrono::milliseconds promotion{0};        // from the choice of a standby until it takes writes
    std::chrono::milliseconds replay{0};           // of what it has left, beyond that
    int measured = 0;                              // failovers that `promotion` is the mean of; 0: an estimate

    std::chrono::milliseconds total() const { return detection + confirmation + promotion + replay; }
};

struct Forecast {
    int primary = -1;  // index of the one that is lost, or would be; -1 = none was seen
    bool lost = false; // it is
    Succession succession;
    // Why clients could not write afterwards; empty = they could. There may be a successor all the same.
    std::string obstacle;
    std::vector<std::string> remarks; // what else would not go well
    ForecastWait wait;

    bool ready() const { return obstacle.empty(); }
};

Forecast forecast_failover(const SharedState &shared, const Config &config);

// Commits wait for a node that is not to be synchronous, or did and it may be the only one that has them; empty: no.
std::string synchronous_remark(const SharedState &shared, const Config &config, int node);

// What is the matter with the logins to a node: "it refuses the login of cluster_admin_user: …"; empty = nothing.
// Without `details`, nothing that a server has said.
std::string login_remark(const NodeLogins &logins, bool details = true);

} // namespace pgbalancer
