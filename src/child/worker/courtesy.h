// courtesy.h: decides whether a waking worker preempts the running process, or waits for its turn (SCHED_BATCH).
//
// A worker wakes up whenever a client or server has sent something. On a busy machine shared with them, each wake-up
// preempts a client or server that was about to finish anyway. Waiting instead (SCHED_BATCH, sched(7)) saves a tenth of
// the machine's work. But behind long statements, the worker and all its clients would wait for whole time slices,
// which take milliseconds. So the worker uses SCHED_BATCH only while its waits are short, and otherwise tries again
// later. Pure; each worker has one Courtesy and asks it at every tick.
#pragma once

#include "child/worker/processor_time.h"

#include <cstdint>

namespace pgbalancer {

class Courtesy {
  public:
    // Returns true if the worker should use SCHED_BATCH now. `passed` covers the `wall_ns` since the last call.
    bool decide(const ProcessorTime &passed, uint64_t wall_ns, int64_t now_ms);

  private:
    static constexpr uint64_t kBusyPercent = 10;     // a worker that is less busy has nothing to save
    static constexpr uint64_t kLongWaitNs = 1000000; // a longer average wait for a processor ends SCHED_BATCH
    static constexpr int64_t kFirstPauseMs = 1000;
    static constexpr int64_t kLongestPauseMs = 64000;
    static constexpr int64_t kProvenMs = 10000;

    bool waits_ = false;
    int64_t changed_ms_ = 0;
    int64_t pause_ms_ = kFirstPauseMs; // how long to avoid SCHED_BATCH after the next long wait
    int64_t not_before_ms_ = 0;
};

} // namespace pgbalancer
