// heartbeat.h: how a child of the supervisor shows that it still works.
//
// Each child has a counter word in shared memory, and changes it at least once a second. The supervisor replaces a
// child whose word stops changing (main/process/child_watch.h). Like the log sink, the word is global to the process.
// In a process without a word, such as a command-line call or a test, these functions do nothing.
#pragma once

#include "common/event_loop.h"

#include <atomic>
#include <chrono>
#include <cstdint>

namespace pgbalancer {

inline constexpr std::chrono::milliseconds kHeartbeatPeriod{1000};
// This bit of the word is set during a BlockingCall; the bits above it count beats.
inline constexpr uint32_t kHeartbeatBlocks = 1;

// Call right after the fork. `word` is null if the process is not monitored.
void use_heartbeat(std::atomic<uint32_t> *word);
// Call from a timer of the event loop, or from a loop that waits.
void heartbeat();

// Calls heartbeat() periodically while the event loop runs. For a process that has no suitable timer of its own.
class HeartbeatTimer {
  public:
    explicit HeartbeatTimer(EventLoop &loop) {
        timer_.arm<&HeartbeatTimer::on_timer>(loop, kHeartbeatPeriod, this, true);
    }

  private:
    void on_timer() { heartbeat(); }
    TimerEvent timer_;
};

// Create this object around a call that may block for long, such as a name lookup. While it exists, the supervisor
// waits longer for a heartbeat.
class BlockingCall {
  public:
    BlockingCall();
    ~BlockingCall();
    BlockingCall(const BlockingCall &) = delete;
    BlockingCall &operator=(const BlockingCall &) = delete;
};

} // namespace pgbalancer
