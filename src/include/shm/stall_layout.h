// stall_layout.h: what the workers tell each other while a hold waits for open transactions.
//
// child/worker/stall_policy.h explains the words. Times are monotonic milliseconds.
#pragma once

#include <bitset>
#include <cstdint>

namespace pgbalancer {

// One worker's report, or the sum of several. The default value reports nothing.
struct StallReport {
    static constexpr int64_t kNever = INT64_MAX;
    static constexpr size_t kKinds = 2048; // the kinds of blocks are hashed to this many
    // What has passed the hold so far. Each stage includes the earlier ones.
    enum class Stage : uint8_t { nothing, statements, blocks, outer_kinds };

    // -- The worker's sessions at present.
    int64_t first_begin_ms = kNever; // when the oldest open block began
    int64_t first_idle_ms = kNever;  // the earliest and the latest time since which an open block is idle
    int64_t last_idle_ms = 0;
    bool is_running = false;    // some block is not idle
    int64_t best_rank = kNever; // of the waiting blocks; the lowest rank of all workers passes next

    // -- What all workers have seen since the hold began.
    Stage stage = Stage::nothing;
    int64_t moved_ms = 0;  // when a block last passed, went on or ended
    int64_t ended_ms = 0;  // when a block last ended
    int64_t pause_ms = 0;  // the longest time after which an idle block went on by itself
    int64_t chosen_ms = 0; // the blocks of `chosen_kind` that waited at this time may pass
    uint16_t chosen_kind = 0;
    std::bitset<kKinds> outer_kinds;
};

} // namespace pgbalancer
