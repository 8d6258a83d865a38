// problem_watch.h: remembers the pools' errors, the servers' restarts and the standbys' progress, for problem_policy.h.
//
// Part of WaitWatch. It asks no server, and publishes each node's remark about its lag.
#pragma once

#include "config/config.h"
#include "health/checks/defaults_watch.h"
#include "health/diagnosis/problem_policy.h"
#include "shm/node_report.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class ProblemWatch {
  public:
    // `defaults` is empty while the servers are not checked.
    ProblemWatch(SharedState &shared, const Config &config, const std::optional<DefaultsWatch> &defaults)
        : shared_(shared), config_(config), defaults_(defaults), rows_at_start_(shared.pool_rows()) {}

    void check(int64_t now_ms);
    const std::vector<WaitExplanation> &problems() const { return problems_; }
    // The rows of the pools for which shows_timeouts() holds.
    const std::set<int> &pools_with_timeouts() const { return pools_with_timeouts_; }

  private:
    struct PoolSample {
        int64_t time_ms = 0;
        uint64_t statements = 0;
        uint64_t transactions = 0;
        uint64_t server_faults = 0;
        uint64_t other_errors = 0;
    };
    struct PoolHistory {
        uint64_t errors = 0; // of both kinds, and when that number last grew
        int64_t error_ms = 0;
        std::deque<PoolSample> samples; // oldest first
    };
    struct Replay {
        uint64_t lsn = 0;
        int64_t behind_since_ms = 0;
        int64_t moved_ms = 0;
    };

    struct NodeHistory {
        uint64_t server = 0; // see NodeObservation
        Interruption latest;
        std::deque<int64_t> times_ms; // of the recent interruptions, oldest first
        bool awaits_restart = false;  // the node has crashed, and has not answered since
    };

    void note_interruptions();
    void forget_planned_interruptions();
    void check_interruptions();
    void check_clients();
    void check_pools();
    bool sample_pool(int row);
    ErrorFacts error_facts(int row, bool of_server, int64_t span_ms) const;
    std::optional<WaitExplanation> check_logins(int row) const;
    void check_standbys();
    void check_other_site();
    void check_former_primaries();
    void check_dangers();
    LagFacts lag_facts(const NodeReport &node);

    SharedState &shared_;
    const Config &config_;
    const std::optional<DefaultsWatch> &defaults_;
    int rows_at_start_;
    int64_t now_ms_ = 0;
    std::map<int, PoolHistory> pools_; // by row
    std::map<int, Replay> replays_;    // by node index, of the standbys that are behind
    std::map<int, NodeHistory> nodes_; // by node index
    int primary_ = -1;                 // the last node that was the primary
    int64_t crashed_ms_ = 0;           // the last WaitsShm::crashed_ms that was seen
    int64_t site_problem_ms_ = 0;      // since when explain_site_lag() has found something; 0 = it has not
    std::map<std::pair<int, std::string_view>, int64_t> dangers_since_ms_; // by node index and condition
    std::vector<WaitExplanation> problems_;
    std::set<int> pools_with_timeouts_;
};

} // namespace pgbalancer
