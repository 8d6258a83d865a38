// stall_watch.h: a worker's part in ending a stalled hold. It runs StallPolicy, and gives the chosen sessions a pass.
#pragma once

#include "child/worker/stall_policy.h"
#include "common/event_loop.h"

#include <optional>
#include <unordered_set>

namespace pgbalancer {

class ServingWorker;

class StallWatch {
  public:
    explicit StallWatch(ServingWorker &worker) : worker_(worker) {}

    // Call between two turns of the loop while a hold lets sessions pass, and while is_active().
    void advance();
    bool is_active() const { return began_ms_ != 0; }
    bool is_stalled() const { return policy_ && policy_->is_stalled(); }
    bool has_passed_blocks() const { return has_passed_blocks_; } // in any worker, during this hold

  private:
    void on_timer() { is_due_ = true; }
    std::vector<OpenBlock> open_blocks();
    void give_passes();
    void stop();

    ServingWorker &worker_;
    std::optional<StallPolicy> policy_;          // exists while sessions may pass
    int64_t began_ms_ = 0;                       // of the hold; 0 = there is none
    std::unordered_set<uint64_t> passed_blocks_; // the identities of the sessions that have a pass for a block
    TimerEvent timer_;
    bool is_due_ = false;
    bool has_passed_blocks_ = false;
};

} // namespace pgbalancer
