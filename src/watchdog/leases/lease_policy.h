// lease_policy.h: until when this pgbalancer may lead, write, and take the virtual address. Pure.
//
// All times are microseconds of this machine's CLOCK_MONOTONIC. No clock is compared with another machine's, but all
// are taken to run at the same rate, give or take one in sixteen. A process may be stopped at any point for any time.
// So a lease is the end of a time and never a state: who acts on one looks at the clock right before.
//
// Leading. A peer that gets a pulse from who leads, and follows him in the same term, promises him: for 0.8 election
// time-outs from now on I vote for nobody and do not stand for election (Consensus::abstain). The leader counts from
// when he sent that pulse, which was earlier. He leads until the first moment at which fewer than a majority, himself
// among them, are bound: he binds himself likewise before he relies on it. Another leader needs the votes of a
// majority, and any two majorities have a peer in common, so there is none before that moment. A process that starts
// waits until what the one before may have promised is over. Leadership that is handed over on request is given up
// first.
//
// Writing. Two peers must never write to different primaries. Another node is promoted only by a leader who has led
// without a gap since `led_since`, for whom each peer either complies with the hold that was agreed before, or cannot
// write any more. A peer may write until kWriteLeaseUs after
//  a) it sent a pulse which reached a leader during his lease, and said that it goes by everything agreed up to then,
//  and
//     complies with a hold if there is one (`granted`); or
//  b) a moment at which it was certain that nobody led at all: itself and others, each bound by no promise at that same
//     moment, are so many that the rest is no majority; and it goes by everything that any of these knows to be agreed.
//     For a single peer, and for one of two, that is whenever it is not bound itself.
// Who leads knows when he last granted anything to whom. Grants of a leader before him came to an end with the lease of
// that one, before `led_since`. And b) cannot have been true since `led_since`: at each moment since then a majority
// was bound to him. So kWriteEndUs after the later of the two nobody writes who does not comply. The difference to
// kWriteLeaseUs is for the rates of clocks, and for a statement that was sent in the last moment. What comes after the
// promotion is safe, too: he has waited until a majority knew of the hold, and so among those of b) there is one who
// does. Who votes may change meanwhile, and a peer that is cut off does not hear of it. So before voters change, the
// new set of them is agreed upon (`planned`), and a majority of the present voters knows of it: then among any peers
// that could rule out a majority of the former voters there is one who knows, and b) must be true for all sets that any
// of them knows of.
//
// The address. The kernel takes it away at most 2.6 s after it was last set, which happened during a lease: it is asked
// for 2 s, rounds that up by as much as 0.25 s, and its timers of that length may be 0.26 s late (CONFIG_HZ=250). Each
// lease before this one had ended when a majority of the peers was bound to nobody else any more, which they tell the
// new leader. The new leader need not wait for the leader of the term just before, if that peer has said since the
// election that it has no address. It is known to be the leader of that term only from a pulse in which it said so
// itself. "No address" is said only when the kernel has none and the supervisor is not about to set it.
#pragma once

#include "shm/watchdog_layout.h"

#include <array>
#include <bit>
#include <cstdint>

namespace pgbalancer {

// A set of peers, a bit for each number.
using Voters = uint32_t;
constexpr Voters voter(int number) { return number < 0 ? 0 : Voters{1} << number; }
constexpr int majority_of(Voters voters) { return std::popcount(voters) / 2 + 1; }

template <class T> using PerPeer = std::array<T, kPeerPlaces>;

inline constexpr int64_t kWriteLeaseUs = 2'000'000;
inline constexpr int64_t kWriteEndUs = 2'300'000;
inline constexpr int64_t kAddressEndUs = 2'700'000;

// For how long a peer promises something to a leader.
constexpr int64_t promise_length_us(int64_t election_timeout_us) { return election_timeout_us / 5 * 4; }
// As the leader counts it.
constexpr int64_t trusted_us(int64_t promised_us) { return promised_us - promised_us / 16; }

// `bound_until`: of each peer, as it was promised to this one, and of this one itself. 0 = there is no majority for it.
int64_t leads_until(Voters voters, int self, const PerPeer<int64_t> &bound_until);

// When a peer was certainly bound by no promise, and what it knew then.
struct Freedom {
    int64_t from_us = 0;
    int64_t until_us = -1; // before from_us: never
    Voters voters = 0;
    Voters planned = 0;
    uint64_t revision = 0; // of the agreed state; of this one itself: that it goes by, and complies with
};
// The latest moment at which nobody else can have led; 0 = not known, kForEver = nobody else votes.
int64_t nobody_led_at(int self, const PerPeer<Freedom> &peers);

// `granted`: the latest stamp of this peer's to which a leader has said yes; 0 = none has.
constexpr int64_t writes_until(int64_t granted_us, int64_t nobody_led_us) {
    const int64_t from = granted_us > nobody_led_us ? granted_us : nobody_led_us;
    return from == kForEver ? kForEver : from > 0 ? from + kWriteLeaseUs : 0;
}

// For who leads: from then on a peer that he has granted nothing since `granted_us` does not write.
constexpr int64_t writes_end(int64_t granted_us, int64_t led_since_us) {
    return (granted_us > led_since_us ? granted_us : led_since_us) + kWriteEndUs;
}

// What a new leader knows of the one before.
struct FormerLead {
    uint64_t term = 0; // 0 = nothing
    int64_t heard_of_us = 0;
    bool has_address = true; // false: that one has said since the election that it has none
};
// When the last lease of anybody else ended, for who was elected at `elected_us`. `released`: when the last promise of
// each peer to anybody else did, as far as it has said so; else kForEver.
int64_t others_lead_ended(Voters voters, int64_t elected_us, const PerPeer<int64_t> &released);
// When the address can be on no other machine, for who was elected in `term`.
int64_t address_free(uint64_t term, int64_t others_ended_us, const FormerLead &former);

} // namespace pgbalancer
