#include "watchdog/members/roster.h"

#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr int64_t kRosterRetryUs = 200'000;

const char *verb_of(MemberStep step) {
    switch (step) {
    case MemberStep::none: break;
    case MemberStep::add: return "joins";
    case MemberStep::retire: return "has shut down and left the watchdog cluster";
    case MemberStep::remove: return "is removed";
    }
    return "";
}

} // namespace

void Roster::turn(Consensus &engine, const std::string &cluster, int64_t now_us) {
    if (busy_ || now_us < not_before_us_) {
        return;
    }
    const std::vector<Consensus::Member> members = engine.members();
    const PerPeer<Presence> peers = presences(cluster, now_us);
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        dismissed_ &= peers[static_cast<size_t>(i)].there ? ~voter(i) : ~Voters{0}; // a dismissed peer has returned
    }
    if (accord_.number("founded") == 0 && std::popcount(voters_among(members)) >= majority_of(peers_.configured())) {
        propose(engine, "founded", 1, now_us);
        return;
    }
    const MemberChange change = next_change(peers_.self(), members, peers);
    if (accord_.number("voters") != change.voters) {
        propose(engine, "voters", change.voters, now_us);
        return;
    }
    if (change.step == MemberStep::none || !is_announced(members, peers)) {
        return;
    }
    const int peer = peer_of(change.member);
    log_at(LogLevel::notice, "pgbalancer {} ({}) {}; voting members: {}", peer, peers_[peer].config.hostname,
           verb_of(change.step), std::popcount(change.voters));
    busy_ = true;
    switch (change.step) {
    case MemberStep::none: break;
    case MemberStep::add:
        engine.add({.id = change.member, .address = member_address(change.member), .votes = true}, done(now_us));
        break;
    case MemberStep::retire: engine.retire(change.member, done(now_us)); break;
    case MemberStep::remove: engine.remove(change.member, done(now_us)); break;
    }
}

PerPeer<Presence> Roster::presences(const std::string &cluster, int64_t now_us) const {
    PerPeer<Presence> presences{};
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers_[i];
        presences[static_cast<size_t>(i)] = {.there = peers_.is_alive(i, now_us) && peer.said.cluster == cluster &&
                                                      peer.said.member != 0,
                                             .member = peer.said.member,
                                             .leaving = peer.said.leaving,
                                             .dismissed = (dismissed_ & voter(i)) != 0};
    }
    return presences;
}

// Returns true if a majority of the current voters knows the planned set of voters.
bool Roster::is_announced(std::span<const Consensus::Member> members, const PerPeer<Presence> &peers) const {
    const uint64_t revision = accord_.revision_of("voters");
    int informed = 0;
    for (const Consensus::Member &member : members) {
        const int number = peer_of(member.id);
        const bool knows =
            number >= 0 && (number == peers_.self() || (peers[static_cast<size_t>(number)].there &&
                                                        peers[static_cast<size_t>(number)].member == member.id &&
                                                        peers_[number].said.revision >= revision));
        informed += member.votes && knows ? 1 : 0;
    }
    return informed >= majority_of(voters_among(members));
}

void Roster::propose(Consensus &engine, const std::string &name, uint64_t value, int64_t now_us) {
    busy_ = true;
    engine.propose(R"({"set":{")" + name + R"(":)" + std::to_string(value) + "}}", done(now_us));
}

Consensus::Done Roster::done(int64_t now_us) {
    return [this, now_us](Consensus::Outcome outcome) {
        busy_ = false;
        not_before_us_ = outcome == Consensus::Outcome::committed ? 0 : now_us + kRosterRetryUs;
    };
}

} // namespace pgbalancer
