#include "watchdog/agreed/chronicle.h"

#include "common/log.h"

#include <algorithm>
#include <cstdlib>

namespace pgbalancer {

namespace {

constexpr int64_t kIntervalUs = 10'000'000;
constexpr int64_t kAdvance = 4;
constexpr int64_t kClockUs = 3'000'000;
// A missing leader is logged only after this time, so that a normal election causes no warning.
constexpr int64_t kElectionUs = 3'000'000;

} // namespace

bool Chronicle::Subject::is_due(int64_t now_us) {
    if (spent_until_us > now_us + (kAdvance - 1) * kIntervalUs) {
        return false;
    }
    spent_until_us = std::max(spent_until_us, now_us) + kIntervalUs;
    return true;
}

void Chronicle::tell(const WatchdogView &view, std::string_view obstacle, int64_t now_us) {
    for (size_t i = 0; i < view.peers.size(); i++) {
        tell_peer(view, i, now_us);
        tell_clock(view.peers[i], i);
    }
    if (view.leader >= 0) {
        leaderless_since_us_ = 0;
        const bool is_new = view.leader != leader_ || view.term != term_;
        if (is_new && leader_subject_.is_due(now_us)) {
            leader_ = view.leader;
            term_ = view.term;
            obstacle_.clear();
            if (view.leader == view.self) {
                log_at(LogLevel::notice, "this pgbalancer is now the leader");
            } else {
                log_at(LogLevel::notice, "pgbalancer {} ({}) is now the leader", view.leader,
                       view.peers[static_cast<size_t>(view.leader)].hostname.bytes);
            }
        }
        return;
    }
    leaderless_since_us_ = leaderless_since_us_ == 0 ? now_us : leaderless_since_us_;
    if (now_us - leaderless_since_us_ >= kElectionUs && obstacle != obstacle_ && obstacle_subject_.is_due(now_us)) {
        obstacle_ = obstacle;
        leader_ = -1;
        log_at(LogLevel::warning, "the watchdog has no leader: {}", obstacle_);
    }
}

// Warns once about a peer's wrong clock, and logs again when the clock is correct.
void Chronicle::tell_clock(const PeerView &peer, size_t number) {
    const int64_t off = std::abs(peer.clock_ahead_us);
    bool &told = clock_told_[number];
    if (peer.state != PeerState::alive || (told ? off >= kClockUs / 3 : off < kClockUs)) {
        return;
    }
    told = !told;
    if (told) {
        log_at(LogLevel::warning,
               "the clock of pgbalancer {} ({}) is {} s {} this machine's clock; scheduled operations follow the "
               "leader's clock",
               number, peer.hostname.bytes, off / 1'000'000, peer.clock_ahead_us > 0 ? "ahead of" : "behind");
    } else {
        log_at(LogLevel::notice, "the clock of pgbalancer {} ({}) agrees with this machine's clock again", number,
               peer.hostname.bytes);
    }
}

void Chronicle::tell_peer(const WatchdogView &view, size_t number, int64_t now_us) {
    const PeerView &peer = view.peers[number];
    PeerState &told = peers_[number];
    const bool is_news = peer.state != told && peer.state != PeerState::none && peer.state != PeerState::unknown;
    if (!is_news || static_cast<int32_t>(number) == view.self || !peer_subjects_[number].is_due(now_us)) {
        return;
    }
    told = peer.state;
    const char *text = peer.state == PeerState::alive     ? "is reachable"
                       : peer.state == PeerState::stopped ? "has shut down cleanly"
                                                          : "is lost";
    log_at(peer.state == PeerState::lost ? LogLevel::warning : LogLevel::notice, "pgbalancer {} ({}) {}", number,
           peer.hostname.bytes, text);
}

} // namespace pgbalancer
