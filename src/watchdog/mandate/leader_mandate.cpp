#include "watchdog/mandate/leader_mandate.h"

#include "common/log.h"
#include "watchdog/mandate/peer_heartbeat.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr int64_t kUnfitUs = 200'000;
constexpr int64_t kSeesPrimaryUs = 1'000'000; // the health checks of some members may just be slower

// Returns the able peer with the highest priority that `qualifies` accepts, or -1 if there is none.
template <class Qualifies> int best_of(int self, const PerPeer<LeaderCandidate> &peers, Qualifies qualifies) {
    int best = -1;
    for (int i = 0; i < kPeerNumbers; i++) {
        const LeaderCandidate &peer = peers[i];
        if (i != self && peer.able && qualifies(peer) && (best < 0 || peer.priority > peers[best].priority)) {
            best = i;
        }
    }
    return best;
}

constexpr int64_t kAddressTimeoutUs = 500'000;
// A requested handover waits at most this long for an operation: a stuck operation may be the reason for the request.
constexpr int64_t kOperationTimeoutUs = 30'000'000;
constexpr int64_t kMaxPriorityDelayUs = 3'600'000'000;

const char *text_of(StepDownReason reason) {
    switch (reason) {
    case StepDownReason::none: return "by request";
    case StepDownReason::leaving: return "this pgbalancer is shutting down";
    case StepDownReason::unfit:
        return "this pgbalancer is shutting down, is a witness, cannot hold the virtual address, reaches none of "
               "trusted_servers, or has a stalled supervisor";
    case StepDownReason::sees_primary:
        return "most pgbalancers have lost the primary, but this pgbalancer still reaches it";
    case StepDownReason::lost_primary:
        return "this pgbalancer has lost the primary, but that pgbalancer still reaches it";
    case StepDownReason::priority: return "that pgbalancer has a higher priority";
    }
    return "";
}

} // namespace

// ---- The rules ----

int64_t leads_until(Voters voters, int self, const PerPeer<int64_t> &bound_until) {
    if ((voters & voter(self)) == 0) {
        return 0;
    }
    PerPeer<int64_t> times{};
    size_t count = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        if ((voters & voter(i)) != 0 && i != self) {
            times[count++] = bound_until[i];
        }
    }
    const int64_t own = bound_until[self];
    const auto others = static_cast<size_t>(majority_of(voters)) - 1;
    std::sort(times.begin(), times.begin() + count, std::greater<>());
    return others == 0 ? own : std::min(own, times[others - 1]);
}

int64_t last_leaderless_time(int self, const PerPeer<UnboundPeriod> &peers) {
    const UnboundPeriod &own = peers[self];
    if (own.voters == voter(self) && (own.planned & ~own.voters) == 0) {
        return kForEver;
    }
    int64_t latest = 0;
    for (const UnboundPeriod &last : peers) {
        const int64_t moment = last.until_us;
        Voters free = 0;
        for (size_t i = 0; i < peers.size(); i++) {
            if (peers[i].from_us <= moment && moment <= peers[i].until_us && peers[i].revision <= own.revision) {
                free |= voter(static_cast<int>(i));
            }
        }
        const auto rules_out = [free](Voters voters) { return std::popcount(voters & ~free) < majority_of(voters); };
        bool certain = (free & voter(self)) != 0 && (own.voters & voter(self)) != 0;
        for (size_t i = 0; i < peers.size() && certain; i++) {
            certain =
                (free & voter(static_cast<int>(i))) == 0 || (rules_out(peers[i].voters) && rules_out(peers[i].planned));
        }
        latest = certain ? std::max(latest, moment) : latest;
    }
    return latest;
}

int64_t others_lead_ended(Voters voters, int64_t elected_us, const PerPeer<int64_t> &released) {
    PerPeer<int64_t> times{};
    times.fill(INT64_MAX);
    size_t count = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        if ((voters & voter(i)) != 0) {
            times[count++] = released[i];
        }
    }
    std::ranges::sort(times);
    return count == 0 ? elected_us : std::min(elected_us, times[static_cast<size_t>(majority_of(voters)) - 1]);
}

int64_t address_free(uint64_t term, int64_t others_ended_us, const PreviousLeader &former) {
    // If a term lies in between, it may have had a leader that is unknown to this pgbalancer.
    const bool released = former.term != 0 && former.term + 1 == term && !former.has_address;
    return (released ? std::min(former.heard_of_us, others_ended_us) : others_ended_us) + kAddressEndUs;
}

// ---- The mandate ----

void LeaderMandate::begin(uint64_t term, int64_t now_us) {
    *this = LeaderMandate();
    term_ = term;
    elected_us_ = now_us;
    since_us_ = now_us;
}

bool LeaderMandate::renew(Voters voters, const PeerTable &peers, int64_t own_us, int64_t now_us) {
    PerPeer<int64_t> bound{};
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers[i];
        bound[i] = i == peers.self() ? own_us : peer.bound_term == term_ ? peer.bound_until_us : 0;
    }
    const bool unbroken = holds(now_us);
    if (!unbroken) {
        since_us_ = now_us;
    }
    until_us_ = std::max(until_us_, leads_until(voters, peers.self(), bound));
    return unbroken;
}

void LeaderMandate::grant_if_current(int peer, const AppliedRevisions &applied, int64_t stamp_us, uint64_t revision,
                                     uint64_t hold, int64_t now_us) {
    if (holds(now_us) && applied.in_force >= revision && (hold == 0 || applied.complied >= hold)) {
        grants_[peer] = {.stamp_us = stamp_us, .given_us = now_us};
    }
}

Voters LeaderMandate::unable(int self, int64_t now_us) const {
    Voters peers = 0;
    for (int i = 0; holds(now_us) && i < kPeerNumbers; i++) {
        const bool writes = now_us < writes_end(grants_[i].given_us, since_us_);
        peers |= i == self || writes ? 0 : voter(i);
    }
    return peers;
}

bool LeaderMandate::is_settled(uint64_t revision, bool held, const PeerTable &peers, const AppliedRevisions &own,
                               int64_t now_us) const {
    if (!holds(now_us)) {
        return false;
    }
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers[i];
        const AppliedRevisions is =
            i == peers.self() ? own : AppliedRevisions{peer.reported.in_force, peer.reported.complied};
        const bool follows = (held ? is.complied : is.in_force) >= revision;
        const bool exists = peer.configured || peer.heard_us != 0;
        const bool serves = exists && (i == peers.self() ? !peers.own_config().witness : !peer.reported.witness);
        if (serves && !follows && now_us < writes_end(grants_[i].given_us, since_us_)) {
            return false;
        }
    }
    return true;
}

// ---- Giving up the mandate ----

Successor choose_successor(int self, Voters voters, const PerPeer<LeaderCandidate> &peers, bool needs_consensus) {
    const LeaderCandidate &own = peers[self];
    const auto is_fit = [](const LeaderCandidate &peer) { return !peer.unfit; };
    const auto found = [](StepDownReason reason, int successor) {
        return successor < 0 ? Successor() : Successor{.reason = reason, .peer = successor};
    };
    if (!own.able) {
        const int fit = best_of(self, peers, is_fit);
        return found(StepDownReason::leaving,
                     fit >= 0 ? fit : best_of(self, peers, [](const LeaderCandidate &) { return true; }));
    }
    if (own.unfit) {
        return found(StepDownReason::unfit, best_of(self, peers, is_fit));
    }
    int lost = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        const LeaderCandidate &peer = peers[i];
        lost += (voters & voter(i)) != 0 && peer.able && peer.primary_lost && !peer.abstains ? 1 : 0;
    }
    if (needs_consensus && !own.primary_lost && lost >= majority_of(voters)) {
        return found(StepDownReason::sees_primary, best_of(self, peers, [](const LeaderCandidate &peer) {
                         return !peer.unfit && peer.primary_lost && !peer.abstains;
                     }));
    }
    if (needs_consensus && own.primary_lost && lost < majority_of(voters)) {
        return found(StepDownReason::lost_primary, best_of(self, peers, [](const LeaderCandidate &peer) {
                         return !peer.unfit && !peer.primary_lost;
                     }));
    }
    return found(StepDownReason::priority, best_of(self, peers, [&own](const LeaderCandidate &peer) {
                     return !peer.unfit && peer.priority > own.priority && peer.primary_lost == own.primary_lost;
                 }));
}

int64_t delay_us(StepDownReason reason, int64_t confirm_us, int64_t priority_delay_us) {
    switch (reason) {
    case StepDownReason::none:
    case StepDownReason::leaving: return 0;
    case StepDownReason::unfit: return kUnfitUs;
    case StepDownReason::sees_primary:
    case StepDownReason::lost_primary: return std::max(confirm_us, kSeesPrimaryUs);
    case StepDownReason::priority: return priority_delay_us;
    }
    return 0;
}

bool StepDown::request(int successor, const View &view) {
    if (successor < 0) {
        successor = best_of(view.self, view.peers, [](const LeaderCandidate &peer) { return !peer.unfit; });
    }
    if (has_begun() || successor < 0 || successor == view.self || !view.peers[successor].able) {
        return false;
    }
    request_ = {.successor = successor, .at_us = view.now_us};
    return true;
}

void StepDown::begin(Successor successor, const View &view) {
    wanted_ = successor;
    began_us_ = view.now_us;
    mandate_until_us_ = view.mandate_until_us;
}

void StepDown::turn(Consensus &engine, const View &view, const std::function<uint64_t(int)> &member_of) {
    if (!has_begun() && request_ && (!view.operation || view.now_us - request_->at_us >= kOperationTimeoutUs)) {
        begin({.reason = StepDownReason::none, .peer = request_->successor}, view);
    } else if (!has_begun()) {
        const Successor now = choose_successor(view.self, view.voters, view.peers, view.needs_consensus);
        if (now.reason != wanted_.reason) {
            since_us_ = view.now_us;
        }
        wanted_ = now;
        const bool due =
            now.peer >= 0 && view.now_us - since_us_ >= delay_us(now.reason, view.confirm_us, priority_delay_us_);
        // A running operation finishes first, unless the leader is shutting down.
        const bool waits = (view.operation && now.reason != StepDownReason::leaving) ||
                           (view.recovery && now.reason == StepDownReason::priority);
        if (!due || waits) {
            return;
        }
        if (now.reason == StepDownReason::priority) {
            priority_delay_us_ = std::min(2 * priority_delay_us_, kMaxPriorityDelayUs);
        }
        begin(now, view);
    }
    // An operation that was started under the mandate may continue until the mandate ends.
    const bool released = !view.address_here || view.now_us - began_us_ >= kAddressTimeoutUs;
    if (asked_ || !released || (view.operation && view.now_us < mandate_until_us_)) {
        return;
    }
    log_at(LogLevel::notice, "handing leadership to pgbalancer {}: {}", wanted_.peer, text_of(wanted_.reason));
    asked_ = true;
    engine.transfer(member_of(wanted_.peer), [this](Consensus::Outcome outcome) {
        asked_ = false;
        if (outcome != Consensus::Outcome::committed) {
            end();
        }
    });
}

void StepDown::end() {
    request_.reset();
    began_us_ = 0;
    since_us_ = 0;
    wanted_ = {};
}

} // namespace pgbalancer
