// standby_repairs.h: starts the operations that mend a standby without a request: auto_recovery, pointing a standby at
// the current primary, and pointing the standby leader at the other site. operation_policy.h decides. Supervisor only.
#pragma once

#include "config/config.h"
#include "main/nodes/node_table.h"
#include "main/operations/current_operation.h"
#include "main/operations/operation_policy.h"
#include "shm/shared_state.h"

#include <chrono>
#include <functional>
#include <string_view>
#include <vector>

namespace pgbalancer {

class StandbyRepairs {
  public:
    // Begins a recovery with the checks of a request. For `given_up_us`, see OperationContext.
    using Recover = std::function<Operations::StartResult(int node, int64_t given_up_us)>;
    // All arguments must outlive this object.
    StandbyRepairs(const SharedState &shared, const NodeTable &nodes, const Config &config, CurrentOperation &current,
                   Recover recover)
        : shared_(shared), nodes_(nodes), config_(config), current_(current), recover_(std::move(recover)) {}

    // Starts the first repair that is due. Call it only while no operation runs.
    NextCheck check();
    // Called when an operation has ended.
    void note_end(std::string_view outcome);
    // Called on a follower, because the leader may change the standbys meanwhile.
    void forget_standbys() { rejoin_ = {}; }

    // Logs that maintenance mode holds a recovery back, once until note_unhindered().
    void log_withheld_recovery();
    void note_unhindered() { recovery_withheld_ = false; }

  private:
    NextCheck check_rejoin();
    std::vector<RecoveryCandidate> recovery_candidates() const;
    NextCheck check_auto_recovery();
    NextCheck check_leaders_source();

    const SharedState &shared_;
    const NodeTable &nodes_;
    const Config &config_;
    CurrentOperation &current_;
    Recover recover_;
    RejoinWatch rejoin_;
    AutoRecoveryWatch auto_recovery_;
    bool recovery_withheld_ = false;
    uint64_t repointed_site_ = 0;             // site_key() at the last attempt of check_leaders_source()
    std::chrono::nanoseconds repoints_at_{0}; // earliest time of the next attempt for that site
};

} // namespace pgbalancer
