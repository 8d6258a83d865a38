// write_right_policy.h: whether this instance may use the primary, and if not, whether sessions wait for that. Pure.
//
// The right to write expires at WatchdogShm::writes_until_us. If the leader is lost and the other instances are busy,
// the right may expire just before the next leader renews it. It returns soon if a majority is reachable. An instance
// without a majority does not wait: when its right expires, it has known for more than a second that it is cut off.
#pragma once

#include "shm/watchdog_layout.h"

#include <algorithm>
#include <cstdint>

namespace pgbalancer {

enum class WriteRight : uint8_t {
    held,
    awaited, // nothing is sent to the primary or accepted from it, and sessions that need it wait
    lost,    // work in progress on the primary is given up, and sessions that need it are refused
};

// Times are microseconds of CLOCK_MONOTONIC.
struct WriteRightFacts {
    int64_t until_us = kForEver; // when the right ends or ended; 0 if the instance has never had it
    int64_t began_us = 0;        // when this process started
    bool majority = false;       // a majority of the pgbalancers is reachable
};

inline constexpr int64_t kWriteRightGraceUs = 2'000'000;
// After an upgrade, an election first waits for the promises to the former process to end (kUpgradeAbsenceUs).
inline constexpr int64_t kFirstWriteRightGraceUs = 6'000'000;

// Returns the time until which an expired right counts as `awaited` instead of `lost`.
constexpr int64_t write_right_grace_end_us(const WriteRightFacts &facts) {
    if (facts.majority) {
        return std::max(facts.began_us + kFirstWriteRightGraceUs, facts.until_us + kWriteRightGraceUs);
    }
    return facts.until_us == 0 ? facts.began_us + kWriteRightGraceUs : facts.until_us;
}

constexpr WriteRight decide_write_right(const WriteRightFacts &facts, int64_t now_us) {
    return now_us < facts.until_us                    ? WriteRight::held
           : now_us < write_right_grace_end_us(facts) ? WriteRight::awaited
                                                      : WriteRight::lost;
}

} // namespace pgbalancer
