#include "main/process/silence_policy.h"

#include <algorithm>

namespace pgbalancer {

std::chrono::nanoseconds add_silence(std::chrono::nanoseconds before, const ChildTick &tick) {
    constexpr std::chrono::nanoseconds kWhole = kSupervisorTick;
    constexpr std::chrono::nanoseconds kLeast = kWhole / 10;
    if (tick.beat) {
        return {};
    }
    if (tick.blocks) {
        return before + kLeast;
    }
    // A child that got little processor time may be in a long turn on a busy machine. So it is charged the processor
    // time that it received, which still catches an endless loop.
    return before + (tick.processor_time.count() == 0 ? kWhole : std::clamp(tick.processor_time, kLeast, kWhole));
}

SilenceVerdict judge_silence(std::chrono::nanoseconds silence, std::chrono::milliseconds timeout) {
    // Wait three ticks, because a single tick may fall between two heartbeats.
    constexpr std::chrono::milliseconds kSilent = 3 * kSupervisorTick;
    if (silence < kSilent) {
        return SilenceVerdict::responds;
    }
    return timeout.count() > 0 && silence >= timeout ? SilenceVerdict::kill : SilenceVerdict::silent;
}

} // namespace pgbalancer
