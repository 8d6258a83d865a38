// silence_policy.h: when a child without a heartbeat counts as silent, and when it is killed. Pure.
//
// Silence is added up tick by tick of the supervisor, and never read from a clock. A pause of the whole machine, or of
// the supervisor, is therefore one tick however long it takes.
#pragma once

#include <chrono>

namespace pgbalancer {

inline constexpr std::chrono::milliseconds kSupervisorTick{1000};

// What a child has done during one tick.
struct ChildTick {
    bool beat = false;
    bool blocks = false;                        // it has announced a call that may block (BlockingCall)
    std::chrono::nanoseconds processor_time{0}; // that it has used
};

// The child's silence after this tick.
std::chrono::nanoseconds add_silence(std::chrono::nanoseconds before, const ChildTick &tick);

enum class SilenceVerdict { responds, silent, kill };

// `timeout`: child_response_timeout.
SilenceVerdict judge_silence(std::chrono::nanoseconds silence, std::chrono::milliseconds timeout);

} // namespace pgbalancer
