// slot_policy.h: whether an unused server connection is closed for another lane when all of a worker's slots are taken.
//
// Closing a connection and opening another costs far more than a transaction. If a waiting lane (pool.h) could take any
// briefly idle connection, busy lanes would constantly take slots from each other. So lanes converge to equal shares,
// and beyond that a slot moves only after its connection has been idle for a while. Pure; runs in a worker.
#pragma once

#include <cstdint>

namespace pgbalancer {

// A connection that has been idle this long gives its slot to any lane that needs one.
inline constexpr int64_t kIdleGivesWayMs = 100;

// Whether an idle connection gives its slot to a lane with waiters. `has` counts the connections of its own lane,
// itself included, and `needer_has` those of the waiting lane. Both include connections that are being opened.
constexpr bool gives_way(int has, int needer_has, int64_t idle_ms) {
    return needer_has == 0 || has > needer_has + 1 || idle_ms >= kIdleGivesWayMs;
}

// How long a lane's first waiter may be overtaken by the waiters of a lane that keeps its connections busy.
inline constexpr int64_t kMaxOvertakenMs = 50;

// Between the lanes of one pool, demand moves back and forth with the lag of the standbys. A connection there counts as
// idle only after this time, or when a session of the other lane has waited for kMaxOvertakenMs.
inline constexpr int64_t kIdleInPoolMs = 2000;
constexpr int64_t idle_within_pool(int64_t idle_ms, int64_t needer_waited_ms) {
    return idle_ms >= kIdleInPoolMs || needer_waited_ms >= kMaxOvertakenMs ? idle_ms : 0;
}

// How long a busy lane leaves room at a full server to others. A lane that was refused tries again within two ticks.
inline constexpr int64_t kYieldMs = 300;

// A lane's claim to a slot.
struct SlotClaim {
    int connections = 0;    // including connections that are being opened
    int64_t waited_ms = -1; // how long the lane's first waiter has waited; -1 if no session waits
};

// Which of two lanes with waiters gets a slot first: the one with fewer connections, then the one that has waited
// longer.
constexpr bool comes_before(SlotClaim one, SlotClaim other) {
    return one.connections != other.connections ? one.connections < other.connections : one.waited_ms > other.waited_ms;
}

// Whether a connection that `owner` has just released is closed to make room for `needy`. The length of the owner's
// queue counts only for its last connection: otherwise a pool with many clients would make all pools wait as long.
constexpr bool is_taken_over(SlotClaim owner, SlotClaim needy) {
    if (!gives_way(owner.connections, needy.connections, 0)) {
        return false;
    }
    if (owner.waited_ms < 0) {
        return true;
    }
    if (owner.connections == 1) {
        return needy.waited_ms >= owner.waited_ms + kMaxOvertakenMs;
    }
    // A lane that has connections first waits for kMaxOvertakenMs, because one of its own may be free sooner.
    return needy.connections == 0 || needy.waited_ms >= kMaxOvertakenMs;
}

} // namespace pgbalancer
