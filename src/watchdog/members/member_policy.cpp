#include "watchdog/members/member_policy.h"

#include "watchdog/leases/peer_table.h"

#include <algorithm>

namespace pgbalancer {

int choose_founder(Voters configured, const PerPeer<Founder> &peers) {
    int best = -1;
    int there = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Founder &peer = peers[static_cast<size_t>(i)];
        if (peer.there && (configured & voter(i)) != 0) {
            there++;
            best = best < 0 || peer.priority > peers[static_cast<size_t>(best)].priority ? i : best;
        }
    }
    return there >= majority_of(configured) ? best : -1;
}

bool is_chosen(int self, Voters configured, const PerPeer<Founder> &peers) {
    int voices = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Founder &peer = peers[static_cast<size_t>(i)];
        voices += peer.there && (configured & voter(i)) != 0 && peer.chosen == self ? 1 : 0;
    }
    return voices >= majority_of(configured);
}

bool gives_way(const Founding &own, const Founding &other) {
    if (own.founded || std::popcount(own.voters) > 1) {
        return false;
    }
    if (other.founded || std::popcount(other.voters) > 1) {
        return true;
    }
    return other.priority != own.priority ? other.priority > own.priority : other.number < own.number;
}

Voters voters_among(std::span<const Consensus::Member> members) {
    Voters voters = 0;
    for (const Consensus::Member &member : members) {
        voters |= member.votes ? voter(peer_of(member.id)) : 0;
    }
    return voters;
}

MemberChange next_change(int self, std::span<const Consensus::Member> members, const PerPeer<Presence> &peers) {
    const Voters voters = voters_among(members);
    const Presence nobody;
    const auto peer_with = [&](uint64_t id) -> const Presence & {
        return peer_of(id) < 0 ? nobody : peers[static_cast<size_t>(peer_of(id))];
    };
    for (const Consensus::Member &member : members) {
        const Presence &peer = peer_with(member.id);
        const bool replaced = peer.there && peer.member != member.id;
        if (peer_of(member.id) != self && (replaced || (peer.dismissed && !peer.there))) {
            return {.step = MemberStep::remove, .member = member.id, .voters = voters & ~voter(peer_of(member.id))};
        }
    }
    const auto is_there = [&](const Consensus::Member &member) {
        return peer_of(member.id) == self || peer_with(member.id).there;
    };
    for (const Consensus::Member &member : members) {
        if (!member.votes || peer_of(member.id) == self || !peer_with(member.id).leaving || !is_there(member)) {
            continue;
        }
        const Voters rest = voters & ~voter(peer_of(member.id));
        const auto left = std::ranges::count_if(members, [&](const Consensus::Member &one) {
            return one.votes && (rest & voter(peer_of(one.id))) != 0 && is_there(one);
        });
        const auto lost =
            std::ranges::find_if(members, [&](const Consensus::Member &one) { return one.votes && !is_there(one); });
        if (left < majority_of(rest) && lost != members.end()) {
            return {.step = MemberStep::remove, .member = lost->id, .voters = voters & ~voter(peer_of(lost->id))};
        }
        return {.step = MemberStep::retire, .member = member.id, .voters = rest};
    }
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Presence &peer = peers[static_cast<size_t>(i)];
        if (i != self && peer.there && !peer.leaving && peer.member != 0 && (voters & voter(i)) == 0) {
            return {.step = MemberStep::add, .member = peer.member, .voters = voters | voter(i)};
        }
    }
    return {.step = MemberStep::none, .member = 0, .voters = voters};
}

void OldLogWatch::look(uint64_t useless, int64_t now_us) {
    constexpr int64_t kPeriodUs = 100'000;
    if (useless == 0 || useless < useless_) {
        *this = {};
    } else if (useless > useless_ && now_us - counted_us_ >= kPeriodUs) {
        useless_ = useless;
        counted_us_ = now_us;
        periods_++;
    }
}

bool OldLogWatch::found() const {
    constexpr int kPeriods = 20;
    return periods_ >= kPeriods;
}

bool can_join_anew(int self, Voters voters, Voters current) {
    const Voters others = voters & ~voter(self);
    const int ready = std::popcount(others & current);
    // In a cluster of two, a peer continues alone when the other has an empty directory; see Enrolment.
    return ready >= majority_of(voters) || (std::popcount(others) == 1 && ready == 1);
}

} // namespace pgbalancer
