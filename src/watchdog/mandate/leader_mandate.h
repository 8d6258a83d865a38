// leader_mandate.h: until when this pgbalancer may lead and write, and when it may take the virtual address. Pure.
//
// All times are microseconds of this machine's CLOCK_MONOTONIC. Clocks of different machines are never compared, but
// their rates are assumed to differ by at most 1/16. A process may be suspended at any point for any time. So a mandate
// is an end time, never a state: a process checks the clock right before it acts on a mandate.
//
// Leading. When a peer gets a heartbeat from the leader that it follows in the same term, it makes a promise: for 0.8
// election timeouts it will neither vote nor stand for election (Consensus::abstain). The peer is then "bound". The
// leader counts the promise from when it sent that heartbeat, which is earlier. The mandate ends as soon as fewer than
// a majority, including the leader, are bound; the leader binds itself before it relies on the mandate. A new leader
// needs the votes of a majority, and any two majorities share a peer, so there is no new leader before the mandate
// ends. A new process waits until all promises that its predecessor may have made have ended. A leader that hands over
// leadership gives up its mandate first.
//
// Upgrading. Before an upgrade replaces the leader's process, the peers promise for kUpgradeAbsenceUs. The mandate does
// not get longer, and ends with that process. The next process is the successor that the leader asks for: it stands in
// the following term, and the peers vote although they are bound.
//
// Writing. Two peers must never write to different primaries. A node is promoted only by a leader that has led without
// a gap since `led_since_us`, and only when each peer either complies with the previously agreed hold on writes or can
// no longer write. A peer may write until kWriteMandateUs after
// a) it sent a heartbeat that reached a leader during the leader's mandate, and that showed that the peer had applied
//    everything agreed until then and complied with the hold, if any (`granted`); or
// b) a moment at which there was certainly no leader: the peer and others were all unbound at that moment, and the
//    remaining peers are no majority. The peer must also have applied everything that any of these unbound peers knows
//    to be agreed. For a single peer, and for one of two, b) applies whenever the peer itself is unbound.
// The leader knows when it last gave each peer a grant. An earlier leader gave no grants after its mandate ended, which
// was before `led_since_us`. Case b) cannot have occurred since `led_since_us`, because a majority was always bound to
// the leader. So kWriteEndUs after the later of the last grant and `led_since_us`, a peer that does not comply cannot
// write. The margin over kWriteMandateUs covers clock rates, and a statement sent at the last moment. The time after
// the promotion is safe too: the leader has waited until a majority knew of the hold, so at least one of the unbound
// peers in b) knows of it. The voters may change meanwhile, unknown to an isolated peer. So before the voters change,
// the new set is agreed (`planned`), and a majority of the current voters must know it. Then any group of peers that
// could rule out a majority of the old voters includes a peer that knows the new set, and b) must hold for every set
// that any peer of the group knows.
//
// The virtual address. It is set only during a mandate, and the kernel removes it at most 2.6 s after it was last set:
// the requested lifetime is 2 s, the kernel rounds that up by up to 0.25 s, and such timers may be 0.26 s late
// (CONFIG_HZ=250). All earlier mandates had ended once a majority of the peers was no longer bound to another leader;
// the peers report that time to the new leader. The new leader need not wait for the leader of the directly preceding
// term, if that peer has reported since the election that it has no address. A peer counts as the leader of that term
// only if its own heartbeat said so. A peer reports "no address" only when the kernel has none and the supervisor is
// not about to set it.
#pragma once

#include "shm/watchdog_layout.h"
#include "watchdog/consensus/consensus.h"

#include <algorithm>
#include <array>
#include <bit>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>

namespace pgbalancer {

// ---- The rules ----

// A set of peers, a bit for each number.
using Voters = uint32_t;
constexpr Voters voter(int number) { return number < 0 ? 0 : Voters{1} << number; }
constexpr int majority_of(Voters voters) { return std::popcount(voters) / 2 + 1; }

inline constexpr int kPeerNumbers = kPeerSlots; // as an int, the type of peer numbers
template <class T> using PerPeer = std::array<T, kPeerSlots>;

// The highest revision of the agreed state that a member has reported. Its log holds that revision, unless the member
// was restored from an older copy.
struct Progress {
    uint64_t member = 0;
    uint64_t revision = 0;
    bool operator==(const Progress &) const = default;
};

inline constexpr int64_t kWriteMandateUs = 2'000'000;
inline constexpr int64_t kWriteEndUs = 2'300'000;
inline constexpr int64_t kAddressEndUs = 2'700'000;
inline constexpr int64_t kUpgradeAbsenceUs = 2'500'000;

// Returns the duration of a peer's promise to a leader.
constexpr int64_t promise_length_us(int64_t election_timeout_us) { return election_timeout_us / 5 * 4; }
// Returns the part of a promised duration that the receiver relies on, allowing for different clock rates.
constexpr int64_t trusted_us(int64_t promised_us) { return promised_us - promised_us / 16; }

// Returns the end of the leader's mandate, or 0 if no majority has made a promise. `bound_until` holds the end of each
// peer's promise to the leader `self`, including the leader's own.
int64_t leads_until(Voters voters, int self, const PerPeer<int64_t> &bound_until);

// A period in which a peer was certainly bound by no promise, and what the peer knew then.
struct UnboundPeriod {
    int64_t from_us = 0;
    int64_t until_us = -1; // if before from_us, there is no such period
    Voters voters = 0;
    Voters planned = 0;
    uint64_t revision = 0; // of the agreed state; for this pgbalancer, the revision it has applied and complies with
};
// Returns the latest time at which no other peer can have been the leader: 0 if unknown, kForEver if `self` is the only
// voter and no other voter is planned.
int64_t last_leaderless_time(int self, const PerPeer<UnboundPeriod> &peers);

// Returns the end of this peer's right to write. `granted_us` is its latest time stamp that a leader granted, or 0.
constexpr int64_t writes_until(int64_t granted_us, int64_t leaderless_us) {
    const int64_t from = granted_us > leaderless_us ? granted_us : leaderless_us;
    return from == kForEver ? kForEver : from > 0 ? from + kWriteMandateUs : 0;
}

// For the leader: returns the time after which a peer cannot write, if its last grant was given at `granted_us`.
constexpr int64_t writes_end(int64_t granted_us, int64_t led_since_us) {
    return (granted_us > led_since_us ? granted_us : led_since_us) + kWriteEndUs;
}

// What a new leader knows about the previous leader.
struct PreviousLeader {
    uint64_t term = 0; // 0 if no previous leader is known
    int64_t heard_of_us = 0;
    bool has_address = true; // false if the previous leader has reported since the election that it has no address
};
// For a leader elected at `elected_us`: returns when the last mandate of any other leader ended. `released` holds when
// each peer's last promise to another leader ended, or kForEver if the peer has not reported that.
int64_t others_lead_ended(Voters voters, int64_t elected_us, const PerPeer<int64_t> &released);
// For a leader elected in `term`: returns the time after which no other machine can have the virtual address.
int64_t address_free(uint64_t term, int64_t others_ended_us, const PreviousLeader &former);

// ---- Promises and the mandate ----
//
// Promises records until when this pgbalancer's promises bind it to the current leader and to earlier leaders.

class Promises {
  public:
    // `bound_until_us` is the end of any promise that the previous process may have made.
    explicit Promises(int64_t bound_until_us) : others_until_us_(bound_until_us) {}

    // Records a promise to `leader`, which may be this pgbalancer, to support no other leader before `until_us`.
    void make(uint64_t leader, int64_t until_us) {
        if (leader != leader_) {
            others_until_us_ = bound_until_us();
            until_us_ = 0;
            leader_ = leader;
        }
        until_us_ = std::max(until_us_, until_us);
    }

    int64_t bound_until_us() const { return std::max(until_us_, others_until_us_); }
    // Returns the end of the last promise to any leader other than `leader`.
    int64_t others_until_us(uint64_t leader) const { return leader == leader_ ? others_until_us_ : bound_until_us(); }

  private:
    uint64_t leader_ = 0;
    int64_t until_us_ = 0;
    int64_t others_until_us_;
};

// LeaderMandate is the leader's bookkeeping: until when the peers' promises hold, which peers may write, and whether
// all peers have applied the agreed state. The rules are above.

class PeerTable;

// How far an instance has applied the agreed state; the fields are those of PeerHeartbeat.
struct AppliedRevisions {
    uint64_t in_force = 0;
    uint64_t complied = 0;
};

class LeaderMandate {
  public:
    void begin(uint64_t term, int64_t now_us);
    void end() { *this = LeaderMandate(); }

    bool begun() const { return term_ != 0; }
    uint64_t term() const { return term_; }
    int64_t elected_us() const { return elected_us_; }

    // Extends the mandate with new promises. `own_us` is the end of the leader's promise to itself. Returns false if
    // the mandate had expired meanwhile; conclusions from before the gap are then invalid.
    bool renew(Voters voters, const PeerTable &peers, int64_t own_us, int64_t now_us);
    int64_t until_us() const { return until_us_; }
    bool holds(int64_t now_us) const { return now_us < until_us_; }

    // Grants a peer (or the leader itself) the right to write if it has applied `revision` and complies with `hold`.
    // `stamp_us` is the time stamp of the peer's heartbeat. `hold` is the revision of a hold on writes, or 0 for none.
    void grant_if_current(int peer, const AppliedRevisions &applied, int64_t stamp_us, uint64_t revision, uint64_t hold,
                          int64_t now_us);
    // Returns the peer's latest time stamp from which it may write for kWriteMandateUs, or 0 if there is none.
    int64_t granted(int peer) const { return grants_[peer].stamp_us; }

    // Returns true if the peer was up to date with the agreed state within the last kWriteMandateUs.
    bool follows(int peer, int64_t now_us) const { return now_us < grants_[peer].given_us + kWriteMandateUs; }
    // Returns the peers that cannot write, not counting `self`.
    Voters unable(int self, int64_t now_us) const;

    // Returns true if every peer that may write has applied this revision. With `held`, all its workers must also
    // comply with the revision's hold. Witnesses serve no clients and are ignored.
    bool is_settled(uint64_t revision, bool held, const PeerTable &peers, const AppliedRevisions &own,
                    int64_t now_us) const;

  private:
    struct Grant {
        int64_t stamp_us = 0;
        int64_t given_us = 0; // by the leader's clock
    };

    uint64_t term_ = 0; // 0 if this pgbalancer is not the leader
    int64_t elected_us_ = 0;
    int64_t until_us_ = 0;
    int64_t since_us_ = 0; // the mandate has had no gap since this time
    PerPeer<Grant> grants_{};
};

// ---- Giving up the mandate ----
//
// choose_successor() decides when the leader hands over leadership, and to which peer. Pure.

enum class StepDownReason : uint8_t {
    none,
    leaving,      // the leader is shutting down cleanly
    unfit,        // the leader should not lead if another peer can
    sees_primary, // most peers find the primary lost, but the leader does not, so only they would fail over
    lost_primary, // the leader finds the primary lost, but no majority does, so no failover would end its clients' wait
    priority,
};

struct LeaderCandidate {
    bool able = false; // the peer votes, is alive, has applied the agreed state, and is not shutting down
    bool unfit = false;
    bool primary_lost = false; // according to the peer's health process
    bool abstains = false;     // `primary_lost` does not count for a majority; see NodeVotes
    int priority = 1;
};

struct Successor {
    StepDownReason reason = StepDownReason::none;
    int peer = -1;
    bool operator==(const Successor &) const = default;
};

// Returns the current reason for a handover, and the successor. `self` is the leader; its `able` only means that it is
// not shutting down. `needs_consensus` is failover_require_consensus.
Successor choose_successor(int self, Voters voters, const PerPeer<LeaderCandidate> &peers, bool needs_consensus);

// Returns how long a reason must persist before the handover. `confirm_us` is failover_confirm_time.
// `priority_delay_us` applies if the successor merely has a higher priority.
int64_t delay_us(StepDownReason reason, int64_t confirm_us, int64_t priority_delay_us);

// StepDown hands leadership over cleanly. The virtual address is released first, so that the successor can take it at
// once.

class StepDown {
  public:
    struct View {
        int self;
        Voters voters;
        PerPeer<LeaderCandidate> peers;
        bool needs_consensus;
        int64_t confirm_us;
        bool operation; // a running operation depends on this leader's mandate
        bool recovery;  // a recovery is running, which another leader would have to start again
        bool address_here;
        int64_t mandate_until_us; // the latest end of the mandate that may have been relied on
        int64_t now_us;
    };
    // Requests a handover, which starts once no operation depends on the mandate, or after kOperationTimeoutUs. A
    // negative `successor` picks the best peer. Returns false if the successor is not able to lead, or if a handover is
    // already in progress.
    bool request(int successor, const View &view);
    // Call at every turn while this pgbalancer leads. `member_of` returns a peer's member identity.
    void turn(Consensus &engine, const View &view, const std::function<uint64_t(int)> &member_of);
    void end();

    // Returns true once the leader has given up its mandate for a handover.
    bool has_begun() const { return began_us_ != 0; }

  private:
    struct Request {
        int successor;
        int64_t at_us;
    };
    void begin(Successor successor, const View &view);

    std::optional<Request> request_;
    Successor wanted_;     // the successor for which there is currently a reason
    int64_t since_us_ = 0; // the reason has held without a gap since this time
    int64_t began_us_ = 0; // 0 if the leader has not stepped down
    int64_t mandate_until_us_ = 0;
    bool asked_ = false; // the engine has been asked to transfer leadership
    int64_t priority_delay_us_ = 30'000'000;
};

} // namespace pgbalancer
