// silence_policy.h: decides when a child without a heartbeat counts as silent, and when it is killed. Pure.
//
// Silence is summed over the supervisor's ticks, and never read from a clock. So a pause of the whole machine, or of
// the supervisor, counts as one tick however long it lasts.
#pragma once

#include <chrono>

namespace pgbalancer {

inline constexpr std::chrono::milliseconds kSupervisorTick{1000};

// What a child has done during one tick.
struct ChildTick {
    bool beat = false;
    bool blocks = false;                        // the child has announced a call that may block (BlockingCall)
    std::chrono::nanoseconds processor_time{0}; // used by the child during the tick
};

// Returns the child's total silence after this tick.
std::chrono::nanoseconds add_silence(std::chrono::nanoseconds before, const ChildTick &tick);

enum class SilenceVerdict { responds, silent, kill };

// `timeout` is child_response_timeout; 0 means that the child is never killed.
SilenceVerdict judge_silence(std::chrono::nanoseconds silence, std::chrono::milliseconds timeout);

} // namespace pgbalancer
