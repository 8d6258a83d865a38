// place_policy.h: whether a free server connection is closed, so that a claimant can have its place (places.h).
//
// The same rules apply under every limit. Moving a place costs a login at the server, which takes far longer than a
// transaction. So a place moves only if that shortens a wait clearly. These functions are pure.
#pragma once

#include <algorithm>
#include <cstdint>

namespace pgbalancer {

inline constexpr int64_t kShortWaitMs = 50;   // a shorter wait is not worth a busy connection
inline constexpr int64_t kUnevenWaitMs = 200; // a wait this much longer than the owner's may outweigh the shares
inline constexpr int64_t kStuckWaitMs = 1000; // likewise, for a last connection, which the owner will claim back
inline constexpr int64_t kIdleMs = 100;       // a connection is idle for longer than between two transactions

// How long a busy connection serves at least. Otherwise many pools under one limit would spend their time on logins.
constexpr int64_t turn_ms(int64_t login_ms) { return std::min(3 * login_ms, kUnevenWaitMs); }

// The owner of a connection, or a claimant for its place.
struct PlaceDemand {
    int64_t connections = 0; // of the subpool, without the pinned ones, which serve no waiter
    int64_t share = 0;       // the connections that count for equal shares between pools
    int64_t load = 0;        // see average_load()
    int64_t waited_ms = -1;  // of the first waiter; -1 if no session waits
    int64_t pinned = 0;      // counted like `share`
};

struct PlaceContest {
    PlaceDemand owner;
    PlaceDemand claimant;
    int64_t idle_ms = 0; // of the connection
    bool is_new = false; // the connection has not yet served for as long as turn_ms() asks
    bool is_same_pool = false;
    bool is_same_worker = false;
    bool is_same_node = true;
    bool is_optional = false;     // the claim is for a standby; until it is met, the primary runs the reads
    bool is_server_full = false;  // the limit is the server's, so another program may get the place
    bool has_reservation = false; // the claimant has a place under another limit, which stays unused meanwhile
};

// The load is the average number of a subpool's sessions that run or wait, over the last ticks, in these units.
inline constexpr int64_t kLoadOfOneSession = 64;
constexpr int64_t average_load(int64_t before, int64_t sessions) {
    return (3 * before + sessions * kLoadOfOneSession) / 4;
}

// Within a pool, connections follow the load; a wide margin keeps them from moving back and forth. Different
// pools get equal shares, however many clients each has.
constexpr bool exceeds_share(const PlaceContest &contest) {
    const PlaceDemand &owner = contest.owner;
    const PlaceDemand &claimant = contest.claimant;
    if (!contest.is_same_pool) {
        return owner.connections > 1 && owner.share > claimant.share + 1;
    }
    const int64_t sampling_error = kLoadOfOneSession / 2;
    return claimant.load > claimant.connections * kLoadOfOneSession &&
           7 * (owner.load + sampling_error) * claimant.connections < 4 * claimant.load * (owner.connections - 1);
}

constexpr bool yields_place(const PlaceContest &contest) {
    const PlaceDemand &owner = contest.owner;
    const PlaceDemand &claimant = contest.claimant;
    const bool is_idle = contest.idle_ms >= kIdleMs;
    const bool is_needed = owner.waited_ms >= 0;
    const int64_t longer_ms = claimant.waited_ms - (is_needed ? owner.waited_ms : 0);
    // The claimant may pin this place too. So pins get one place beyond an equal share, and never a pool's last one.
    if (!contest.is_same_pool && !is_idle && claimant.pinned > owner.pinned + (owner.share > 1 ? owner.share : 0)) {
        return false;
    }
    if (contest.is_optional) {
        const bool runs_those_reads = contest.is_same_pool && contest.is_same_worker;
        return owner.connections > 1 ? is_idle || contest.is_same_pool || exceeds_share(contest)
                                     : contest.idle_ms >= kStuckWaitMs && !runs_those_reads;
    }
    if (claimant.connections == 0) {
        // With fewer places than subpools, they take turns. The workers of one pool stand for a single queue: each
        // keeps a connection for a whole turn, and no session passes one that has waited longer.
        const bool is_one_queue = contest.is_same_pool && !contest.is_same_worker;
        const bool has_spare = owner.connections > 1 && (!is_one_queue || longer_ms >= 0);
        const bool keeps_turn = is_needed || is_one_queue;
        const bool ends_turn = !keeps_turn || (longer_ms >= kShortWaitMs && !contest.is_new) || contest.has_reservation;
        return is_idle || has_spare || (ends_turn && !contest.is_server_full);
    }
    // One of the claimant's own connections may be free sooner than a new one.
    const bool has_waited = claimant.waited_ms >= kShortWaitMs;
    const bool waits_twice_as_long = longer_ms >= owner.waited_ms; // long queues differ by chance
    if (contest.is_same_pool && !contest.is_same_node) {
        // The same clients use both nodes, so their queue would only move to the node that has lost the connection.
        const int64_t enough_ms = owner.connections > 1 || is_idle ? kStuckWaitMs / 2 : kStuckWaitMs;
        const bool has_more = contest.is_same_worker && owner.connections > claimant.connections + 1;
        return has_waited && ((has_more && longer_ms >= 0) || contest.idle_ms >= enough_ms ||
                              (longer_ms >= enough_ms && waits_twice_as_long));
    }
    if (is_idle && (has_waited || !contest.is_same_pool)) {
        return true;
    }
    if (contest.is_server_full) {
        return false;
    }
    if (exceeds_share(contest)) {
        return has_waited || !is_needed || contest.is_same_pool;
    }
    const bool evens_load = owner.load * claimant.connections < claimant.load * (owner.connections - 1);
    return longer_ms >= (owner.connections > 1 ? kUnevenWaitMs : kStuckWaitMs) &&
           (contest.is_same_pool ? evens_load || waits_twice_as_long : !is_needed && owner.share >= claimant.share);
}

} // namespace pgbalancer
