// heartbeat.h: how a child of the supervisor shows that it still works.
//
// Each child has a word in shared memory, and changes it at least once a second. The supervisor replaces a child whose
// word stands still (main/process/child_watch.h). Like the log sink, the word belongs to the whole process. In a
// process that has none, such as a command-line call or a test, all of this does nothing.
#pragma once

#include "common/event_loop.h"

#include <atomic>
#include <chrono>
#include <cstdint>

namespace pgbalancer {

inline constexpr std::chrono::milliseconds kHeartbeatPeriod{1000};
// This bit of the word is set during a BlockingCall; the bits above it count beats.
inline constexpr uint32_t kHeartbeatBlocks = 1;

// Right after the fork. Null: nobody watches this process.
void use_heartbeat(std::atomic<uint32_t> *word);
// From a timer of the event loop, or from a loop that waits.
void heartbeat();

// Beats as long as the loop turns. For a process that has no timer of its own to do it.
class HeartbeatTimer {
  public:
    explicit HeartbeatTimer(EventLoop &loop) {
        timer_.arm<&HeartbeatTimer::on_timer>(loop, kHeartbeatPeriod, this, true);
    }

  private:
    void on_timer() { heartbeat(); }
    TimerEvent timer_;
};

// Lives during a call that may block for long and cannot beat, such as a name lookup. The supervisor waits longer then.
class BlockingCall {
  public:
    BlockingCall();
    ~BlockingCall();
    BlockingCall(const BlockingCall &) = delete;
    BlockingCall &operator=(const BlockingCall &) = delete;
};

} // namespace pgbalancer
