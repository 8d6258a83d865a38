#include "watchdog/members/membership.h"

#include "common/log.h"
#include "common/passwords.h"
#include "watchdog/mandate/peer_heartbeat.h"
#include "watchdog/transport/peer_protocol.h"

#include <algorithm>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kMemberLine = "pgbalancer member 1";

// A joining peer starts over if it has not been admitted within this time and sees no leader.
constexpr int64_t kJoinTimeoutUs = 5'000'000;
constexpr int64_t kChoiceUs = 1'000'000;
// A running peer reconnects within a second. A peer that is still missing after this time is assumed to be down.
constexpr int64_t kMissingPeerUs = 3'000'000;
// A restarted member waits less long for missing peers, because its clients wait meanwhile.
constexpr int64_t kReconnectUs = 1'500'000;
constexpr int64_t kDiskRetryUs = 10'000'000;
// In a cluster of two, a peer continues alone after the other has reported an empty directory for this long.
constexpr int64_t kSurvivorUs = 2'000'000;

constexpr int64_t kChangeRetryUs = 200'000;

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
        .put("outlives", continues_alone)
        .put("promise_us", promise_us)
        .take();
}

std::optional<MemberRecord> MemberRecord::from_text(std::string_view text) {
    const PeerMessageReader reader(text);
    MemberRecord record{.cluster = reader.text("cluster"),
                        .member = reader.number<uint64_t>("member"),
                        .left = reader.number<int>("left") == 1,
                        .continues_alone = reader.number<int>("outlives") == 1,
                        .promise_us = reader.number<int64_t>("promise_us")};
    if (reader.kind() != kMemberLine || record.cluster.empty() || record.member == 0) {
        return std::nullopt;
    }
    return record;
}

int choose_founder(Voters configured, const PerPeer<FounderCandidate> &peers) {
    int best = -1;
    int present = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        const FounderCandidate &peer = peers[i];
        if (peer.present && (configured & voter(i)) != 0) {
            present++;
            best = best < 0 || peer.priority > peers[best].priority ? i : best;
        }
    }
    return present >= majority_of(configured) ? best : -1;
}

bool is_chosen(int self, Voters configured, const PerPeer<FounderCandidate> &peers) {
    int votes = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        const FounderCandidate &peer = peers[i];
        votes += peer.present && (configured & voter(i)) != 0 && peer.chosen == self ? 1 : 0;
    }
    return votes >= majority_of(configured);
}

bool yields_to(const ClusterFounding &own, const ClusterFounding &other) {
    if (own.founded || std::popcount(own.voters) > 1) {
        return false;
    }
    if (other.founded || std::popcount(other.voters) > 1) {
        return true;
    }
    return other.priority != own.priority ? other.priority > own.priority : other.number < own.number;
}

bool is_outranked(const ClusterClaim &own, const ClusterClaim &other, Voters present) {
    // Each side counts the missing peers for the other side, so both may stop, but both never continue.
    const int ours = std::popcount(own.voters & present);
    const int theirs = std::popcount(other.voters & ~present);
    return ours != theirs ? ours < theirs : !own.led || own.name < other.name;
}

Voters voters_among(std::span<const Consensus::Member> members) {
    Voters voters = 0;
    for (const Consensus::Member &member : members) {
        voters |= member.votes ? voter(peer_of(member.id)) : 0;
    }
    return voters;
}

MemberChange next_change(int self, std::span<const Consensus::Member> members, const PerPeer<PeerStatus> &peers) {
    const Voters voters = voters_among(members);
    const PeerStatus absent;
    const auto peer_with = [&](uint64_t id) -> const PeerStatus & {
        return peer_of(id) < 0 ? absent : peers[peer_of(id)];
    };
    for (const Consensus::Member &member : members) {
        const PeerStatus &peer = peer_with(member.id);
        const bool replaced = peer.present && peer.member != member.id;
        if (peer_of(member.id) != self && (replaced || (peer.dismissed && !peer.present))) {
            return {.step = MemberStep::remove, .member = member.id, .voters = voters & ~voter(peer_of(member.id))};
        }
    }
    const auto is_present = [&](const Consensus::Member &member) {
        return peer_of(member.id) == self || peer_with(member.id).present;
    };
    for (const Consensus::Member &member : members) {
        if (!member.votes || peer_of(member.id) == self || !peer_with(member.id).leaving || !is_present(member)) {
            continue;
        }
        const Voters rest = voters & ~voter(peer_of(member.id));
        const auto left = std::ranges::count_if(members, [&](const Consensus::Member &one) {
            return one.votes && (rest & voter(peer_of(one.id))) != 0 && is_present(one);
        });
        const auto lost =
            std::ranges::find_if(members, [&](const Consensus::Member &one) { return one.votes && !is_present(one); });
        if (left < majority_of(rest) && lost != members.end()) {
            return {.step = MemberStep::remove, .member = lost->id, .voters = voters & ~voter(peer_of(lost->id))};
        }
        return {.step = MemberStep::retire, .member = member.id, .voters = rest};
    }
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerStatus &peer = peers[i];
        if (i != self && peer.present && !peer.leaving && peer.member != 0 && (voters & voter(i)) == 0) {
            return {.step = MemberStep::add, .member = peer.member, .voters = voters | voter(i)};
        }
    }
    return {.step = MemberStep::none, .member = 0, .voters = voters};
}

std::string contacts_message(const Config &config) {
    if (std::ranges::none_of(config.backends, [](const BackendConfig &node) { return node.member >= 0; })) {
        return {};
    }
    PeerMessageWriter writer(kContactsKind);
    for (const PeerConfig &peer : config.peers) {
        writer.put(fmt::format("host_{}", peer.id), peer.hostname).put(fmt::format("port_{}", peer.id), peer.wd_port);
    }
    return writer.take();
}

std::optional<Config> with_contacts(const Config &config, const PeerMessageReader &message) {
    std::vector<PeerConfig> peers = config.peers;
    for (int number = 0; number < kMaxPeers; number++) {
        const std::string host = message.text(fmt::format("host_{}", number));
        const auto port = message.number<uint16_t>(fmt::format("port_{}", number));
        if (number == config.pgbalancer_node_id || host.empty() || port == 0) {
            continue;
        }
        auto peer = std::ranges::lower_bound(peers, number, {}, &PeerConfig::id);
        if (peer == peers.end() || peer->id != number) {
            peer = peers.insert(peer, {.id = number, .hostname = {}});
        }
        peer->hostname = host;
        peer->wd_port = port;
    }
    if (peers == config.peers) {
        return std::nullopt;
    }
    Config completed = config;
    completed.peers = std::move(peers);
    return completed;
}

void StaleLogDetector::update(uint64_t useless, int64_t now_us) {
    constexpr int64_t kPeriodUs = 100'000;
    if (useless == 0 || useless < useless_) {
        *this = {};
    } else if (useless > useless_ && now_us - counted_us_ >= kPeriodUs) {
        useless_ = useless;
        counted_us_ = now_us;
        periods_++;
    }
}

bool StaleLogDetector::found() const {
    constexpr int kPeriods = 20;
    return periods_ >= kPeriods;
}

void note_progress(Progress &progress, const PeerHeartbeat &before, const PeerHeartbeat &now) {
    // The revision of a running process falls if a leader that continued alone has replaced its log.
    const bool is_replaced = now.process == before.process && now.revision < before.revision;
    if (now.member != 0 && (now.member != progress.member || now.revision > progress.revision || is_replaced)) {
        progress = {.member = now.member, .revision = now.revision};
    }
}

bool can_rejoin(int self, Voters voters, Voters current) {
    const Voters others = voters & ~voter(self);
    const int ready = std::popcount(others & current);
    // In a cluster of two, a peer continues alone when the other has an empty directory; see PeerJoin.
    return ready >= majority_of(voters) || (std::popcount(others) == 1 && ready == 1);
}

// ---- Joining ----

PeerJoin::PeerJoin(const Parts &parts, const std::optional<MemberRecord> &record, bool has_joined, int64_t promise_us)
    : parts_(parts), record_(record.value_or(MemberRecord())), has_joined_(has_joined),
      started_us_(parts.environment.now_us()), unbound_from_us_(started_us_ + record_.promise_us),
      promise_us_(promise_us) {}

void PeerJoin::turn(int64_t now_us) {
    if (failed_us_ != 0) {
        // Restart from time to time, because the disk problem may have been fixed.
        if (now_us - failed_us_ >= kDiskRetryUs) {
            parts_.environment.end(Environment::Exit::restart);
        }
    } else if (engine_) {
        check_other_clusters(now_us);
    } else if (keeps_directory_) {
        await_leader(now_us);
    } else if (record_.cluster.empty()) {
        form(now_us);
    } else {
        resume(now_us);
    }
    if (engine_ && failed_us_ == 0) {
        check_rivals(now_us); // also in the turn in which the engine starts, because a sole voter leads at once
    }
}

void PeerJoin::await_leader(int64_t now_us) {
    obstacle_ = "watchdog/member in work_dir cannot be read; \"pgbalancer check\" says what to do";
    for (int i = 0; i < kPeerNumbers; i++) {
        if (const PeerHeartbeat &peer = parts_.peers[i].reported;
            peer.leads && peer.founded && parts_.peers.is_alive(i, now_us)) {
            log_at(LogLevel::notice, "emptying the directory \"watchdog\" in work_dir, and joining as a new member");
            return parts_.environment.end(Environment::Exit::reset);
        }
    }
}

void PeerJoin::form(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    PerPeer<FounderCandidate> founders{};
    int known_by = -1;
    awaits_missing_ = false;
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers[i];
        if (!peers.is_alive(i, now_us) || !peer.configured) {
            continue;
        }
        if (i != peers.self() && !peer.reported.cluster.empty()) {
            if (peer.reported.leads) {
                log_at(LogLevel::notice, "joining the watchdog cluster led by pgbalancer {} ({})", i,
                       peer.config.hostname);
                begin({.cluster = peer.reported.cluster, .member = new_member(peers.self())}, false, now_us);
                return;
            }
            known_by = i;
        }
        founders[i] = {.present = true,
                       .priority = peer.config.priority,
                       .chosen = i == peers.self() ? founder_ : peer.reported.founder};
    }
    if (known_by >= 0) {
        founder_ = -1;
        obstacle_ =
            fmt::format("pgbalancer {} belongs to a watchdog cluster that has no leader at the moment", known_by);
        return;
    }
    const Voters missing = peers.configured() & ~peers.alive(now_us);
    if (missing != 0 && now_us - started_us_ < kMissingPeerUs) {
        obstacle_ = "this pgbalancer has just started";
        return; // the missing peer may lead a cluster
    }
    if (missing != 0 && has_joined_ && choose_founder(peers.configured(), founders) >= 0) {
        founder_ = -1;
        awaits_missing_ = true;
        obstacle_ =
            fmt::format("the watchdog directory of this pgbalancer is empty, and pgbalancer {0} may still run the "
                        "former watchdog cluster. Start or reconnect it; if it is switched off permanently, "
                        "run \"bctl watchdog remove {0} --force\"",
                        std::countr_zero(missing));
        return;
    }
    // Keep the choice for a while: a vote that moved quickly between peers could found two clusters.
    if (founder_ < 0 || !peers.is_alive(founder_, now_us) || now_us - chosen_us_ >= kChoiceUs) {
        founder_ = choose_founder(peers.configured(), founders);
        chosen_us_ = now_us;
    }
    founders[peers.self()].chosen = founder_;
    if (founder_ < 0) {
        obstacle_ = fmt::format(
            "a new watchdog cluster needs {} of the {} configured pgbalancers, and {} can be reached",
            majority_of(peers.configured()), std::popcount(peers.configured()), std::popcount(peers.alive(now_us)));
        return;
    }
    obstacle_ = fmt::format("waiting for pgbalancer {} to create the watchdog cluster", founder_);
    if (is_chosen(peers.self(), peers.configured(), founders)) {
        found(now_us);
    }
}

void PeerJoin::found(int64_t now_us) {
    log_at(LogLevel::notice, "creating a new watchdog cluster");
    begin({.cluster = fmt::format("{:016x}", random_u64()), .member = new_member(parts_.peers.self())}, true, now_us);
}

void PeerJoin::resume(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    // The previous process may have promised a leader not to vote, and such promises are not saved.
    const bool awaits_peers = awaits_peers_ && !record_.continues_alone && now_us - started_us_ < kReconnectUs &&
                              (peers.configured() & ~peers.alive(now_us)) != 0;
    if ((now_us < unbound_from_us_ && (!upgraded_in_term_ || record_.continues_alone)) || awaits_peers) {
        obstacle_ = "this pgbalancer has just started";
        return;
    }
    // After a clean shutdown, wait for a leader to readmit this pgbalancer. Also start if another peer already counts
    // it as a voter: the readmission has then begun, and may need this pgbalancer's vote.
    bool wanted = false;
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerHeartbeat &reported = peers[i].reported;
        wanted = wanted || (i != peers.self() && peers.is_alive(i, now_us) && reported.cluster == record_.cluster &&
                            (reported.leads || (reported.voters & voter(peers.self())) != 0));
    }
    if (record_.left && !wanted && !record_.continues_alone) {
        obstacle_ = "this pgbalancer shut down cleanly, and is waiting for a pgbalancer that shut down later";
        return;
    }
    begin(record_, false, now_us);
    if (upgraded_in_term_ && engine_ && !has_failed()) {
        engine_->abstain(unbound_from_us_);
        if (*upgraded_in_term_ != 0) {
            engine_->succeed_itself(*upgraded_in_term_);
        }
    }
}

void PeerJoin::begin(MemberRecord record, bool founds, int64_t now_us) {
    const bool continues_alone = std::exchange(record.continues_alone, false);
    record.promise_us = promise_us_;
    record.left = record.left && !continues_alone;
    if (Status kept = parts_.environment.save_member(record); !kept) {
        fail(kept.error(), now_us);
        return;
    }
    record_ = std::move(record);
    auto engine = parts_.environment.open_engine(record_.member, parts_.observer);
    if (!engine) {
        fail(engine.error(), now_us);
        return;
    }
    engine_ = std::move(*engine);
    engine_since_us_ = now_us;
    founder_ = -1;
    obstacle_.clear();
    Status status = founds ? engine_->bootstrap() : continues_alone ? engine_->continue_alone() : Ok{};
    if (status) {
        status = engine_->start();
    }
    if (!status) {
        fail(status.error(), now_us);
    }
}

void PeerJoin::fail(const Error &why, int64_t now_us) {
    log_at(LogLevel::error, "could not save the watchdog state on this machine's disk: {}", why.message);
    obstacle_ = why.message;
    failed_us_ = now_us;
}

// Handles peers that belong to another cluster, or to none.
void PeerJoin::check_other_clusters(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    const Voters voters = voters_among(engine_->members());
    const bool founded = parts_.proposal_queue.number("founded") != 0;
    bool led = engine_->role() == Consensus::Role::leader;
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers[i];
        if (i == peers.self() || !peers.is_alive(i, now_us)) {
            continue;
        }
        if (peer.reported.cluster.empty()) {
            // The peer has lost its identity and cannot vote. With two voters, it cannot have committed anything alone.
            if (voters == (voter(i) | voter(peers.self())) && !led && !record_.left &&
                now_us - std::max(peer.alive_since_us, engine_since_us_) >= kSurvivorUs) {
                log_at(LogLevel::notice,
                       "pgbalancer {} has lost its watchdog directory; continuing with this pgbalancer's state", i);
                continue_alone();
                return;
            }
            continue;
        }
        if (peer.reported.cluster == record_.cluster) {
            led = led || peer.reported.leads;
            continue;
        }
        const bool mine_ends = yields_to(
            {.founded = founded, .voters = voters, .priority = peers.own_config().priority, .number = peers.self()},
            {.founded = peer.reported.founded,
             .voters = peer.reported.voters,
             .priority = peer.config.priority,
             .number = i});
        if (mine_ends && voters == voter(peers.self())) {
            log_at(LogLevel::notice, "pgbalancer {} has also created a watchdog cluster; joining that cluster", i);
            parts_.environment.end(Environment::Exit::reset);
            return;
        }
        if (founded && peer.reported.founded && other_cluster_log_.allow()) {
            log_at(LogLevel::error,
                   "pgbalancer {} ({}) belongs to another watchdog cluster ({}) than this pgbalancer ({}). Stop the "
                   "pgbalancer whose state you want to discard, remove the directory \"watchdog\" in its work_dir, and "
                   "start it again",
                   i, peer.config.hostname, peer.reported.cluster, record_.cluster);
        }
    }
    if (voters == 0 && !led && now_us - engine_since_us_ > kJoinTimeoutUs) {
        log_at(LogLevel::notice,
               "the watchdog cluster lost its leader while this pgbalancer was joining; starting over");
        parts_.environment.end(Environment::Exit::reset);
    }
}

// The decision stands when the other cluster falls silent, because that cluster may only be cut off again.
void PeerJoin::check_rivals(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    Voters present = voter(peers.self());
    bool follows = false;
    bool rival_exists = false;
    int other = -1;
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerHeartbeat &reported = peers[i].reported;
        const bool is_alive = i != peers.self() && peers.is_alive(i, now_us);
        rival_exists = rival_exists || reported.cluster == rival_cluster_;
        if (is_alive && reported.cluster == record_.cluster) {
            present |= voter(i);
            follows = follows || reported.leads;
        } else if (is_alive && reported.leads && reported.founded) {
            other = i;
        }
    }
    const int before = rival_;
    if (other >= 0) {
        const PeerHeartbeat &reported = peers[other].reported;
        const ClusterClaim own{.name = record_.cluster,
                               .voters = voters_among(engine_->members()),
                               .led = follows || engine_->role() == Consensus::Role::leader};
        rival_ = is_outranked(own, {.name = reported.cluster, .voters = reported.voters}, present) ? other : -1;
        rival_cluster_ = reported.cluster;
    } else if (follows || !rival_exists) {
        rival_ = -1;
    }
    if (before < 0 && rival_ >= 0) {
        log_at(LogLevel::error,
               "pgbalancer {} ({}) leads another watchdog cluster, so this pgbalancer stops leading and accepts no "
               "writes. Check whether two servers run as primaries",
               rival_, peers[rival_].config.hostname);
    }
}

void PeerJoin::save_member() {
    if (Status kept = parts_.environment.save_member(record_); !kept) {
        log_at(LogLevel::error, "{}", kept.error().message);
    }
}

void PeerJoin::set_left(bool left) {
    record_.left = left;
    save_member();
}

void PeerJoin::set_joined() {
    if (std::exchange(has_joined_, true)) {
        return;
    }
    if (Status kept = parts_.environment.save_joined(); !kept) {
        log_at(LogLevel::error, "{}", kept.error().message);
    }
}

void PeerJoin::continue_alone() {
    if (std::exchange(awaits_missing_, false)) {
        found(parts_.environment.now_us());
        return;
    }
    record_.continues_alone = true;
    save_member();
    parts_.environment.end(Environment::Exit::restart);
}

// ---- Managing the members ----

void MembershipManager::turn(Consensus &engine, const std::string &cluster, int64_t now_us) {
    if (busy_ || now_us < not_before_us_) {
        return;
    }
    const std::vector<Consensus::Member> members = engine.members();
    const PerPeer<PeerStatus> peers = peer_statuses(cluster, now_us);
    for (int i = 0; i < kPeerNumbers; i++) {
        dismissed_ &= peers[i].present ? ~voter(i) : ~Voters{0}; // a dismissed peer has returned
    }
    if (proposal_queue_.number("founded") == 0 &&
        std::popcount(voters_among(members)) >= majority_of(peers_.configured())) {
        propose(engine, "founded", 1, now_us);
        return;
    }
    const MemberChange change = next_change(peers_.self(), members, peers);
    if (proposal_queue_.number("voters") != change.voters) {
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

PerPeer<PeerStatus> MembershipManager::peer_statuses(const std::string &cluster, int64_t now_us) const {
    PerPeer<PeerStatus> peer_statuses{};
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers_[i];
        peer_statuses[i] = {.present = peers_.is_alive(i, now_us) && peer.reported.cluster == cluster &&
                                       peer.reported.member != 0,
                            .member = peer.reported.member,
                            .leaving = peer.reported.leaving,
                            .dismissed = (dismissed_ & voter(i)) != 0};
    }
    return peer_statuses;
}

// Returns true if a majority of the current voters knows the planned set of voters.
bool MembershipManager::is_announced(std::span<const Consensus::Member> members,
                                     const PerPeer<PeerStatus> &peers) const {
    const uint64_t revision = proposal_queue_.revision_of("voters");
    int informed = 0;
    for (const Consensus::Member &member : members) {
        const int number = peer_of(member.id);
        const bool knows =
            number >= 0 && (number == peers_.self() || (peers[number].present && peers[number].member == member.id &&
                                                        peers_[number].reported.revision >= revision));
        informed += member.votes && knows ? 1 : 0;
    }
    return informed >= majority_of(voters_among(members));
}

void MembershipManager::propose(Consensus &engine, const std::string &name, uint64_t value, int64_t now_us) {
    busy_ = true;
    engine.propose(fmt::format(R"({{"set":{{"{}":{}}}}})", name, value), done(now_us));
}

Consensus::Done MembershipManager::done(int64_t now_us) {
    return [this, now_us](Consensus::Outcome outcome) {
        busy_ = false;
        not_before_us_ = outcome == Consensus::Outcome::committed ? 0 : now_us + kChangeRetryUs;
    };
}

} // namespace pgbalancer
