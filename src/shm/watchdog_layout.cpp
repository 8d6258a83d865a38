#include "shm/watchdog_layout.h"

#include "common/clock.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// A view older than this is stale, because the watchdog process updates it many times a second.
constexpr int64_t kStaleUs = 3000000;

std::string_view name_of(WatchdogState state) {
    switch (state) {
    case WatchdogState::disabled: return "DISABLED";
    case WatchdogState::joining: return "JOINING";
    case WatchdogState::isolated: return "ISOLATED";
    case WatchdogState::standby: return "STANDBY";
    case WatchdogState::leader: return "LEADER";
    }
    return {};
}

std::string_view status_of(const PeerView &peer, bool leads) {
    switch (peer.state) {
    case PeerState::none: break;
    case PeerState::unknown: return "UNKNOWN";
    case PeerState::alive: return leads ? "LEADER" : peer.voter ? "STANDBY" : "JOINING";
    case PeerState::lost: return "LOST";
    case PeerState::stopped: return "SHUTDOWN";
    }
    return {};
}

std::vector<NodeNumber> nodes_in(const std::array<std::atomic<uint64_t>, 2> &bits) {
    std::vector<NodeNumber> numbers;
    for (size_t word = 0; word < bits.size(); word++) {
        const uint64_t set = bits[word].load(std::memory_order_relaxed);
        for (int bit = 0; bit < 64; bit++) {
            if ((set >> bit & 1) != 0) {
                numbers.push_back(NodeNumber{static_cast<int>(word) * 64 + bit});
            }
        }
    }
    return numbers;
}

PeerReport report_of(const WatchdogShm &watchdog, const WatchdogView &view, int number, int64_t now_us) {
    const auto place = static_cast<size_t>(number);
    PeerReport peer{.number = number, .view = view.peers[place]};
    peer.status = status_of(peer.view, number == view.leader);
    peer.silent_us = peer.view.heard_us == 0 ? -1 : std::max<int64_t>(0, now_us - peer.view.heard_us);
    if (watchdog.votes[place].heard_us.load(std::memory_order_relaxed) != 0) {
        peer.lost_nodes = nodes_in(watchdog.votes[place].lost);
    }
    return peer;
}

// Clears the parts of the view that are unknown while the watchdog process is not reporting.
void forget(WatchdogView &view, std::string_view why) {
    view.state = WatchdogState::joining;
    view.quorum = false;
    view.leader = -1;
    view.since_us = 0;
    view.reason.set(why);
    view.refused_peer.set("");
    view.hindrance.set("");
    for (PeerView &peer : view.peers) {
        peer.state = peer.state == PeerState::none ? PeerState::none : PeerState::unknown;
    }
}

} // namespace

const PeerReport *WatchdogReport::leader() const {
    const auto found = std::ranges::find_if(peers, &PeerReport::leads);
    return found == peers.end() ? nullptr : &*found;
}

int64_t WatchdogReport::alive() const { return std::ranges::count_if(peers, &PeerReport::alive); }

bool accepts_writes(const SharedState &shared) {
    return monotonic_now_us() < shared.watchdog().writes_until_us.load(std::memory_order_relaxed);
}

WatchdogReport read_watchdog(const SharedState &shared, bool enabled) {
    const WatchdogShm &watchdog = shared.watchdog();
    const int64_t now = monotonic_now_us();
    WatchdogView view;
    const bool known = watchdog.view.read(view);
    if (!enabled) {
        view = {};
    } else if (!known || view.self < 0) {
        forget(view, "the watchdog process has not started yet");
    } else if (now - view.peers[static_cast<size_t>(view.self)].heard_us > kStaleUs) {
        forget(view, "the watchdog process does not answer");
    }
    const int64_t writes_until = watchdog.writes_until_us.load(std::memory_order_relaxed);
    WatchdogReport report{.state = view.state,
                          .state_name = name_of(view.state),
                          .reason = view.leader < 0 ? std::string(view.reason.view()) : std::string(),
                          .refused_peer = std::string(view.refused_peer.view()),
                          .hindrance = std::string(view.hindrance.view()),
                          .quorum = view.quorum,
                          .self = view.self,
                          .term = view.term,
                          .revision = view.revision,
                          .since_us = view.since_us == 0 ? 0 : wall_now_us() - (now - view.since_us),
                          .writes = now < writes_until,
                          .refuses_writes_since_us =
                              writes_until == 0 || now < writes_until ? 0 : wall_now_us() - (now - writes_until),
                          .address_here = watchdog.address_here.load(std::memory_order_relaxed)};
    for (size_t i = 0; i < view.peers.size(); i++) {
        if (view.peers[i].state != PeerState::none) {
            report.peers.push_back(report_of(watchdog, view, static_cast<int>(i), now));
        }
    }
    return report;
}

} // namespace pgbalancer
