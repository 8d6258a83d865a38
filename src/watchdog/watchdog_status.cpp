// watchdog_status.cpp: what WatchdogCore shows to operators: the view of the cluster in shared memory, and the log
// lines.
#include "watchdog/watchdog_core.h"

#include "common/log.h"
#include "config.h"

#include <algorithm>
#include <bit>
#include <cstdlib>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

// A majority counts as lost after this time. An isolated machine must notice that before its right to write ends.
constexpr int64_t kMajorityTimeoutUs = 500'000;
constexpr int64_t kSuspendedUs = 300'000;
constexpr int64_t kIntervalUs = 10'000'000;
constexpr int64_t kLogBurst = 4;
constexpr int64_t kMaxClockSkewUs = 3'000'000;
// A missing leader is logged only after this time, so that a normal election causes no warning.
constexpr int64_t kElectionUs = 3'000'000;

} // namespace

// ---- Status reports ----

// Explains why there is no leader. Refused connections are included, because they are often the cause.
std::string WatchdogCore::obstacle() const {
    const std::string refused_peer = refusals_.text(now_us_);
    return why_no_leader() + (refused_peer.empty() ? "" : "; ") + refused_peer;
}

std::string WatchdogCore::why_no_leader() const {
    if (!join_.obstacle().empty()) {
        return join_.obstacle();
    }
    if (is_barred()) {
        return why_cannot_follow();
    }
    const int present = std::popcount(voters() & peers_.alive(now_us_));
    if (present < majority_of(voters())) {
        return fmt::format("a quorum needs {} of the {} voting pgbalancers, and {} can be reached",
                           majority_of(voters()), std::popcount(voters()), present);
    }
    if (!can_elect()) {
        return "a pgbalancer that is needed for the quorum has an old or empty work_dir/watchdog";
    }
    // The link may be broken only between this pgbalancer and the leader.
    for (int i = 0; i < kPeerNumbers; i++) {
        const uint64_t leader = peers_.is_alive(i, now_us_) ? peers_[i].reported.leader : 0;
        for (int other = 0; leader != 0 && other < kPeerNumbers; other++) {
            if (other != peers_.self() && peers_[other].reported.member == leader && !peers_.is_alive(other, now_us_)) {
                return fmt::format("pgbalancer {} follows pgbalancer {}, which this pgbalancer cannot reach", i, other);
            }
        }
    }
    return saved_.founded ? "an election is in progress" : "the watchdog cluster is being formed";
}

// Returns why this member cannot follow a leader, or an empty string if it can.
std::string WatchdogCore::why_cannot_follow() const {
    const std::string name = fmt::format("pgbalancer {}", peers_.self());
    if (join_.rival() >= 0) {
        return fmt::format("{} accepts no writes, because pgbalancer {} leads another watchdog cluster: see \"Two "
                           "groups\" in WATCHDOG.md",
                           name, join_.rival());
    }
    if (has_old_log()) {
        return name +
               " has an old copy of work_dir/watchdog. It rejoins once the others form a majority that is running "
               "and up to date: start the others, or see \"A majority is lost\" in WATCHDOG.md";
    }
    return join_.has_failed() ? fmt::format("{} cannot write its Raft log: {}", name, join_.obstacle()) : "";
}

void WatchdogCore::publish_status() {
    WatchdogView view;
    const Voters votes = voters();
    view.self = peers_.self();
    view.leader = leader();
    view.quorum = votes != 0 && join_.rival() < 0 && std::popcount(votes & peers_.alive(now_us_)) >= majority_of(votes);
    // A briefly silent peer may only be busy. If this process itself was suspended, it could not receive anything.
    if (view.quorum || now_us_ - published_us_ > kSuspendedUs) {
        majority_seen_us_ = now_us_;
    }
    published_us_ = now_us_;
    shm_.majority.store(now_us_ - majority_seen_us_ < kMajorityTimeoutUs, std::memory_order_relaxed);
    shm_.is_vote_needed = view.leader >= 0 && view.leader != view.self && peers_[view.leader].reported.address &&
                          !join_.has_left() &&
                          std::popcount(votes & peers_.alive(now_us_) & ~voter(view.self)) < majority_of(votes);
    view.term = view.leader == view.self ? mandate_.term() : view.leader >= 0 ? peers_[view.leader].reported.term : 0;
    view.revision = saved_.revision;
    view.state = view.leader == view.self                                       ? WatchdogState::leader
                 : !caught_up_ && view.leader < 0 && !view.quorum && votes == 0 ? WatchdogState::joining
                 : view.leader >= 0 && caught_up_                               ? WatchdogState::standby
                 : votes != 0 && !view.quorum                                   ? WatchdogState::isolated
                 : caught_up_                                                   ? WatchdogState::standby
                                                                                : WatchdogState::joining;
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers_[i];
        PeerView &published = view.peers[i];
        if (!peer.configured) {
            continue;
        }
        const bool is_voter = (votes & voter(i)) != 0;
        published.state = peers_.is_alive(i, now_us_)               ? PeerState::alive
                          : votes != 0 && !is_voter && is_member(i) ? PeerState::stopped
                          : peer.heard_us == 0                      ? PeerState::unknown
                                                                    : PeerState::lost;
        published.voter = is_voter;
        published.witness = peer.config.witness;
        published.priority = peer.config.priority;
        published.address = i == peers_.self() ? shm_.address_here.load()
                                               : published.state == PeerState::alive && peer.reported.address;
        published.no_disk = i == peers_.self() ? last_heartbeat_.no_disk : peer.reported.no_disk;
        published.knows_synchronous_mode = i == peers_.self() || peer.reported.knows_synchronous_mode;
        published.knows_standby_cluster = i == peers_.self() || peer.reported.knows_standby_cluster;
        published.wd_port = peer.config.wd_port;
        published.pgbalancer_port = peer.config.pgbalancer_port;
        published.heard_us = i == peers_.self() ? now_us_ : peer.heard_us;
        published.clock_ahead_us = peer.clock_ahead_us;
        published.revision = i == peers_.self() ? own_.in_force : peer.reported.in_force;
        published.version.set(i == peers_.self() ? PGBALANCER_VERSION : peer.reported.version);
        published.hostname.set(peer.config.hostname);
        published.gap.set(i == peers_.self() ? last_heartbeat_.gap : peer.reported.gap);
        publish_votes(i);
    }
    const std::string reason = view.leader < 0 ? obstacle() : "";
    if (view.leader != published_leader_ || leader_since_us_ == 0) {
        published_leader_ = view.leader;
        leader_since_us_ = now_us_;
    }
    view.since_us = leader_since_us_;
    view.reason.set(reason);
    view.hindrance.set(why_cannot_follow());
    view.refused_peer.set(view.hindrance.view().empty() ? refusals_.text(now_us_) : why_cannot_follow());
    shm_.view.write(view);
    log_.update(view, reason, now_us_);
}

void WatchdogCore::publish_votes(int number) {
    PeerVotesShm &published = shm_.votes[number];
    const PeerRecord &peer = peers_[number];
    const bool own = number == peers_.self();
    for (size_t i = 0; i < 2; i++) {
        published.lost[i] = own ? found_.lost[i] : peer.reported.lost[i];
        published.known[i] = own ? found_.known[i] : peer.reported.known[i];
    }
    // Set before `sees_primary`, and cleared after it, so that the supervisor never reads a vote that was not given.
    const bool abstains = node_votes_.abstains(number, peers_, voters(), now_us_);
    published.abstains = published.abstains || abstains;
    published.sees_primary = own ? found_.sees_primary : node_votes_.sees_primary(peer.reported);
    published.abstains = abstains;
    published.heard_us = own ? now_us_ : peers_.is_alive(number, now_us_) ? peer.heard_us : 0;
}

bool WatchdogCore::is_member(int number) const {
    const std::vector<Consensus::Member> members =
        join_.engine() == nullptr ? std::vector<Consensus::Member>() : join_.engine()->members();
    return std::ranges::any_of(members,
                               [number](const Consensus::Member &member) { return peer_of(member.id) == number; });
}

// ---- The log ----

bool ClusterLog::RateLimit::is_due(int64_t now_us) {
    if (spent_until_us > now_us + (kLogBurst - 1) * kIntervalUs) {
        return false;
    }
    spent_until_us = std::max(spent_until_us, now_us) + kIntervalUs;
    return true;
}

void ClusterLog::update(const WatchdogView &view, std::string_view obstacle, int64_t now_us) {
    for (size_t i = 0; i < view.peers.size(); i++) {
        log_peer(view, i, now_us);
        log_clock(view.peers[i], i);
    }
    if (view.leader >= 0) {
        leaderless_since_us_ = 0;
        const bool is_new = view.leader != leader_ || view.term != term_;
        if (is_new && leader_limit_.is_due(now_us)) {
            leader_ = view.leader;
            term_ = view.term;
            obstacle_.clear();
            if (view.leader == view.self) {
                log_at(LogLevel::notice, "this pgbalancer is now the leader");
            } else {
                log_at(LogLevel::notice, "pgbalancer {} ({}) is now the leader", view.leader,
                       view.peers[view.leader].hostname.bytes);
            }
        }
        return;
    }
    leaderless_since_us_ = leaderless_since_us_ == 0 ? now_us : leaderless_since_us_;
    if (now_us - leaderless_since_us_ >= kElectionUs && obstacle != obstacle_ && obstacle_limit_.is_due(now_us)) {
        obstacle_ = obstacle;
        leader_ = -1;
        log_at(LogLevel::warning, "the watchdog has no leader: {}", obstacle_);
    }
}

// Warns once about a peer's wrong clock, and logs again when the clock is correct.
void ClusterLog::log_clock(const PeerView &peer, size_t number) {
    const int64_t off = std::abs(peer.clock_ahead_us);
    bool &logged = clock_logged_[number];
    if (peer.state != PeerState::alive || (logged ? off >= kMaxClockSkewUs / 3 : off < kMaxClockSkewUs)) {
        return;
    }
    logged = !logged;
    if (logged) {
        log_at(LogLevel::warning,
               "the clock of pgbalancer {} ({}) is {} s {} this machine's clock; scheduled operations follow the "
               "leader's clock",
               number, peer.hostname.bytes, off / 1'000'000, peer.clock_ahead_us > 0 ? "ahead of" : "behind");
    } else {
        log_at(LogLevel::notice, "the clock of pgbalancer {} ({}) agrees with this machine's clock again", number,
               peer.hostname.bytes);
    }
}

void ClusterLog::log_peer(const WatchdogView &view, size_t number, int64_t now_us) {
    const PeerView &peer = view.peers[number];
    PeerState &logged = peers_[number];
    const bool is_new = peer.state != logged && peer.state != PeerState::none && peer.state != PeerState::unknown;
    if (!is_new || static_cast<int32_t>(number) == view.self || !peer_limits_[number].is_due(now_us)) {
        return;
    }
    logged = peer.state;
    const char *text = peer.state == PeerState::alive     ? "is reachable"
                       : peer.state == PeerState::stopped ? "has shut down cleanly"
                                                          : "is lost";
    log_at(peer.state == PeerState::lost ? LogLevel::warning : LogLevel::notice, "pgbalancer {} ({}) {}", number,
           peer.hostname.bytes, text);
}

} // namespace pgbalancer
