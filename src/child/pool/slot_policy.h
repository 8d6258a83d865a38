// slot_policy.h: whether a server connection that is not in use gives way when all of a worker's slots are taken.
//
// Closing one and opening another costs far more than a transaction. Lanes (pools and nodes, pool.h) that are all busy
// would take slots from each other all the time if each that waits could have any that is free for a moment. So they
// end up with equal shares, and what is beyond that moves only when it is really idle. Pure; in a worker.
#pragma once

#include <cstdint>

namespace pgbalancer {

// Idle for so long, a connection goes to whoever needs the slot.
inline constexpr int64_t kIdleGivesWayMs = 100;

// `has`: connections of the lane it belongs to, itself included; `needer_has`: those of the lane that has waiters, in
// both cases with those that are being opened.
constexpr bool gives_way(int has, int needer_has, int64_t idle_ms) {
    return needer_has == 0 || has > needer_has + 1 || idle_ms >= kIdleGivesWayMs;
}

// How long a lane's first waiter may be overtaken by the waiters of a lane that keeps its connections busy.
inline constexpr int64_t kMaxOvertakenMs = 50;

// Between the lanes of one pool, demand moves back and forth with the freshness of the standbys. A connection there
// counts as idle only after this time, or when a session of the other lane has waited for kMaxOvertakenMs.
inline constexpr int64_t kIdleInPoolMs = 2000;
constexpr int64_t idle_within_pool(int64_t idle_ms, int64_t needer_waited_ms) {
    return idle_ms >= kIdleInPoolMs || needer_waited_ms >= kMaxOvertakenMs ? idle_ms : 0;
}

// How long a busy lane leaves room at a full server to others. A lane that was refused tries again within two ticks.
inline constexpr int64_t kYieldMs = 300;

// A lane's claim to a slot.
struct SlotClaim {
    int connections = 0;    // with those that are being opened
    int64_t waited_ms = -1; // by its first waiter; -1: no session waits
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
    return needy.connections == 0 || needy.waited_ms >= kMaxOvertakenMs; // else one of its own may be free sooner
}

} // namespace pgbalancer
