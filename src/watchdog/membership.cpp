#include "watchdog/membership.h"

#include "common/log.h"
#include "common/random.h"
#include "watchdog/peer_heartbeat.h"
#include "watchdog/peer_protocol.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kMemberLine = "pgbalancer member 1";

// A joining peer starts over if it has not been admitted within this time and sees no leader.
constexpr int64_t kJoinPatienceUs = 5'000'000;
constexpr int64_t kChoiceUs = 1'000'000;
constexpr int64_t kDiskRetryUs = 10'000'000;
// In a cluster of two, a peer continues alone after the other has reported an empty directory for this long.
constexpr int64_t kSurvivorUs = 2'000'000;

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

// ---- The record on disk ----

std::string MemberRecord::text() const {
    return PeerMessageWriter(kMemberLine)
        .put("cluster", cluster)
        .put("member", member)
        .put("left", left)
        .put("outlives", outlives)
        .put("promise_us", promise_us)
        .take();
}

std::optional<MemberRecord> MemberRecord::from_text(std::string_view text) {
    const PeerMessageReader reader(text);
    MemberRecord record{.cluster = reader.text("cluster"),
                        .member = reader.number<uint64_t>("member"),
                        .left = reader.number<int>("left") == 1,
                        .outlives = reader.number<int>("outlives") == 1,
                        .promise_us = reader.number<int64_t>("promise_us")};
    if (reader.kind() != kMemberLine || record.cluster.empty() || record.member == 0) {
        return std::nullopt;
    }
    return record;
}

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

// ---- Joining ----

Enrolment::Enrolment(const Parts &parts, const std::optional<MemberRecord> &record, int64_t promise_us)
    : parts_(parts), record_(record.value_or(MemberRecord())), started_us_(parts.outside.now_us()),
      unbound_from_us_(started_us_ + record_.promise_us), promise_us_(promise_us) {}

void Enrolment::turn(int64_t now_us) {
    if (failed_us_ != 0) {
        // Restart from time to time, because the disk problem may have been fixed.
        if (now_us - failed_us_ >= kDiskRetryUs) {
            parts_.outside.end(Surroundings::End::anew);
        }
    } else if (engine_) {
        look_for_others(now_us);
    } else if (record_.cluster.empty()) {
        form(now_us);
    } else {
        resume(now_us);
    }
}

void Enrolment::form(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    PerPeer<Founder> founders{};
    int known_by = -1;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers[i];
        if (!peers.is_alive(i, now_us) || !peer.configured) {
            continue;
        }
        if (i != peers.self() && !peer.said.cluster.empty()) {
            if (peer.said.leads) {
                log_at(LogLevel::notice, "joining the watchdog cluster led by pgbalancer {} ({})", i,
                       peer.config.hostname);
                begin({.cluster = peer.said.cluster, .member = new_member(peers.self())}, false, now_us);
                return;
            }
            known_by = i;
        }
        founders[static_cast<size_t>(i)] = {.there = true,
                                            .priority = peer.config.priority,
                                            .chosen = i == peers.self() ? founder_ : peer.said.founder};
    }
    if (known_by >= 0) {
        founder_ = -1;
        obstacle_ =
            fmt::format("pgbalancer {} belongs to a watchdog cluster that has no leader at the moment", known_by);
        return;
    }
    // Keep the choice for a while: a vote that moved quickly between peers could found two clusters.
    if (founder_ < 0 || !peers.is_alive(founder_, now_us) || now_us - chosen_us_ >= kChoiceUs) {
        founder_ = choose_founder(peers.configured(), founders);
        chosen_us_ = now_us;
    }
    founders[static_cast<size_t>(peers.self())].chosen = founder_;
    if (founder_ < 0) {
        obstacle_ = fmt::format(
            "a new watchdog cluster needs {} of the {} configured pgbalancers, and {} can be reached",
            majority_of(peers.configured()), std::popcount(peers.configured()), std::popcount(peers.alive(now_us)));
        return;
    }
    obstacle_ = fmt::format("waiting for pgbalancer {} to create the watchdog cluster", founder_);
    if (is_chosen(peers.self(), peers.configured(), founders)) {
        log_at(LogLevel::notice, "creating a new watchdog cluster");
        begin({.cluster = fmt::format("{:016x}", random_u64()), .member = new_member(peers.self())}, true, now_us);
    }
}

void Enrolment::resume(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    // The previous process may have promised a leader not to vote, and such promises are not saved.
    if (now_us < unbound_from_us_) {
        obstacle_ = "this pgbalancer has just started";
        return;
    }
    // After a clean shutdown, wait for a leader to readmit this pgbalancer. Also start if another peer already counts
    // it as a voter: the readmission has then begun, and may need this pgbalancer's vote.
    bool wanted = false;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Pulse &said = peers[i].said;
        wanted = wanted || (i != peers.self() && peers.is_alive(i, now_us) && said.cluster == record_.cluster &&
                            (said.leads || (said.voters & voter(peers.self())) != 0));
    }
    if (record_.left && !wanted && !record_.outlives) {
        obstacle_ = "this pgbalancer shut down cleanly, and is waiting for a pgbalancer that shut down later";
        return;
    }
    begin(record_, false, now_us);
}

void Enrolment::begin(MemberRecord record, bool founds, int64_t now_us) {
    const bool outlives = std::exchange(record.outlives, false);
    record.promise_us = promise_us_;
    record.left = record.left && !outlives;
    if (Status kept = parts_.outside.remember(record); !kept) {
        fail(kept.error(), now_us);
        return;
    }
    record_ = std::move(record);
    auto engine = parts_.outside.open_engine(record_.member, parts_.observer);
    if (!engine) {
        fail(engine.error(), now_us);
        return;
    }
    engine_ = std::move(*engine);
    engine_since_us_ = now_us;
    founder_ = -1;
    obstacle_.clear();
    Status status = founds ? engine_->found() : outlives ? engine_->outlive() : Ok{};
    if (status) {
        status = engine_->start();
    }
    if (!status) {
        fail(status.error(), now_us);
    }
}

void Enrolment::fail(const Error &why, int64_t now_us) {
    log_at(LogLevel::error, "could not save the watchdog state on this machine's disk: {}", why.message);
    obstacle_ = why.message;
    failed_us_ = now_us;
}

// Handles peers that belong to another cluster, or to none.
void Enrolment::look_for_others(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    const Voters voters = voters_among(engine_->members());
    const bool founded = parts_.accord.number("founded") != 0;
    bool led = engine_->role() == Consensus::Role::leader;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers[i];
        if (i == peers.self() || !peers.is_alive(i, now_us)) {
            continue;
        }
        if (peer.said.cluster.empty()) {
            // The peer has lost its identity and cannot vote. With two voters, it cannot have committed anything alone.
            if (voters == (voter(i) | voter(peers.self())) && !led && !record_.left &&
                now_us - std::max(peer.alive_since_us, engine_since_us_) >= kSurvivorUs) {
                log_at(LogLevel::notice,
                       "pgbalancer {} has lost its watchdog directory; continuing with this pgbalancer's state", i);
                outlive();
                return;
            }
            continue;
        }
        if (peer.said.cluster == record_.cluster) {
            led = led || peer.said.leads;
            continue;
        }
        const bool mine_ends = gives_way(
            {.founded = founded, .voters = voters, .priority = peers.own_config().priority, .number = peers.self()},
            {.founded = peer.said.founded, .voters = peer.said.voters, .priority = peer.config.priority, .number = i});
        if (mine_ends && voters == voter(peers.self())) {
            log_at(LogLevel::notice, "pgbalancer {} has also created a watchdog cluster; joining that cluster", i);
            parts_.outside.end(Surroundings::End::forget);
            return;
        }
        if (founded && peer.said.founded && strangers_.allow()) {
            log_at(LogLevel::error,
                   "pgbalancer {} ({}) belongs to another watchdog cluster ({}) than this pgbalancer ({}). Stop the "
                   "pgbalancer whose state you want to discard, remove the directory \"watchdog\" in its work_dir, and "
                   "start it again",
                   i, peer.config.hostname, peer.said.cluster, record_.cluster);
        }
    }
    if (voters == 0 && !led && now_us - engine_since_us_ > kJoinPatienceUs) {
        log_at(LogLevel::notice,
               "the watchdog cluster lost its leader while this pgbalancer was joining; starting over");
        parts_.outside.end(Surroundings::End::forget);
    }
}

void Enrolment::remember() {
    if (Status kept = parts_.outside.remember(record_); !kept) {
        log_at(LogLevel::error, "{}", kept.error().message);
    }
}

void Enrolment::set_left(bool left) {
    record_.left = left;
    remember();
}

void Enrolment::outlive() {
    record_.outlives = true;
    remember();
    parts_.outside.end(Surroundings::End::anew);
}

// ---- Managing the members ----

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
    engine.propose(fmt::format(R"({{"set":{{"{}":{}}}}})", name, value), done(now_us));
}

Consensus::Done Roster::done(int64_t now_us) {
    return [this, now_us](Consensus::Outcome outcome) {
        busy_ = false;
        not_before_us_ = outcome == Consensus::Outcome::committed ? 0 : now_us + kRosterRetryUs;
    };
}

} // namespace pgbalancer
