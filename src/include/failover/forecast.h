// forecast.h: predicts a failover: which standby would be promoted if the primary were lost now, why, and how soon.
//
// The forecast applies the functions that decide a real failover to the servers' last answers. It reads shared memory,
// and any process may call it.
#pragma once

#include "config/config.h"
#include "failover/successor.h"
#include "shm/shared_state.h"

#include <chrono>
#include <string>
#include <vector>

namespace pgbalancer {

// How long writing sessions would wait during a failover, by phase.
struct ForecastWait {
    std::chrono::milliseconds detection{0};        // time to detect a crash, which closes connections
    std::chrono::milliseconds silent_detection{0}; // time to detect a server that only stops answering
    std::chrono::milliseconds confirmation{0};     // failover_confirm_time
    std::chrono::milliseconds guard{0};     // additional time for guard_primary, if the primary's machine is lost
    std::chrono::milliseconds promotion{0}; // from the choice of a standby until it takes writes
    std::chrono::milliseconds replay{0};    // additional time for the standby to replay its backlog
    int measured = 0; // number of past failovers averaged in `promotion`; 0 means that `promotion` is an estimate

    std::chrono::milliseconds total() const { return detection + confirmation + guard + promotion + replay; }
};

struct Forecast {
    int primary = -1;  // index of the current or the lost primary; -1 if none was seen
    bool lost = false; // the primary is already lost
    Succession succession;
    // Why clients could not write after the failover; empty if they could. May be set even if there is a successor.
    std::string obstacle;
    std::vector<std::string> remarks; // further problems, for the operator
    ForecastWait wait;

    bool ready() const { return obstacle.empty(); }
};

Forecast forecast_failover(const SharedState &shared, const Config &config);

// Returns a warning if the node has the tag nosync but counts as a synchronous standby; else an empty text.
std::string synchronous_remark(const SharedState &shared, const Config &config, int node);

// Describes the node's login problems, as in "the server refuses the login of cluster_admin_user: …". Returns an empty
// text if there is none. Without `details`, the server's own error text is omitted.
std::string login_remark(const NodeLogins &logins, bool details = true);

} // namespace pgbalancer
