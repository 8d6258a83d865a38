// stall_policy.h: which waiting sessions may pass a hold that their own application has stalled. Pure.
//
// A switchover, a restart and an upgrade hold new work, and wait for the open transaction blocks. But an application
// may keep an *outer* block open while it does *inner* work on a second connection. If the hold stops the inner work,
// the outer block never ends: the hold *stalls*. Letting all waiting sessions pass does not help, because some of them
// begin new outer blocks. No message says which work is inner, so the policy tries the harmless work first:
//
//   1. Once a block has been idle for a moment, single statements pass. They end by themselves.
//   2. Whenever the open blocks stand still, one waiting block passes. It is the first that began to wait after the
//      last block became idle. If the choice was wrong, the new block is now that last one, and its inner work is next.
//
// A block's *kind* is its first statement. Kinds that were seen idle are probably outer, and are tried late and singly.
// The other blocks pass together with all of their kind.
//
// The two connections may be in different workers. So each worker has a policy, and reads the others' reports.
#pragma once

#include "shm/stall_layout.h"

#include <cstdint>
#include <span>
#include <vector>

namespace pgbalancer {

// A block that is open, or has passed and is about to begin. Times are monotonic milliseconds.
struct OpenBlock {
    uint64_t session = 0;
    uint16_t kind = 0;
    bool is_idle = false;
    int64_t began_ms = 0;
    int64_t active_ms = 0; // when its last statement began or ended
};

struct HeldWork {
    uint64_t session = 0;
    uint16_t kind = 0;
    bool is_block = false;
    int64_t since_ms = 0;
};

void add_report(StallReport &sum, const StallReport &one);

// One object serves one worker during one hold. Call observe() and then choose() every few milliseconds.
class StallPolicy {
  public:
    StallPolicy(int worker, int64_t hold_began_ms) : worker_(worker), hold_began_ms_(hold_began_ms) {}

    // `others` is the sum of the other workers' reports.
    void observe(int64_t now_ms, std::vector<OpenBlock> blocks, const StallReport &others);
    // Whether the hold has stalled, and some worker still has an open block. Nothing passes otherwise.
    bool is_stalled() const { return all_.stage != Stage::nothing && all_.first_begin_ms != StallReport::kNever; }
    bool has_passed_blocks() const { return all_.stage >= Stage::blocks; }
    // Returns the positions in `held` of the work that may pass.
    std::vector<size_t> choose(int64_t now_ms, std::span<const HeldWork> held);
    StallReport report() const;

  private:
    using Stage = StallReport::Stage;

    void note_progress(int64_t now_ms, std::span<const OpenBlock> blocks, bool stood_still);
    bool is_outer(uint16_t kind) const { return all_.outer_kinds[kind % StallReport::kKinds]; }
    int64_t rank_of(const HeldWork &block) const;
    int64_t standstill_for(const HeldWork &block) const;

    int worker_;
    int64_t hold_began_ms_;
    std::vector<OpenBlock> blocks_; // those of the last observation, and those that have passed since
    StallReport own_;               // only the part about the sessions at present
    StallReport all_;
    int64_t others_best_rank_ = StallReport::kNever;
    int64_t followed_ms_ = 0; // the last StallReport::chosen_ms for which this worker's blocks have passed
};

} // namespace pgbalancer
