// watchdog_report.h: a snapshot, with display texts, of what this instance knows about the other pgbalancers. All code
// that shows the watchdog's state uses it. It reads only shared memory.
#pragma once

#include "shm/shared_state.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct PeerReport {
    int number = 0;
    std::string_view status = {}; // LEADER, STANDBY, JOINING, LOST, SHUTDOWN or UNKNOWN
    PeerView view;
    int64_t silent_us = -1;           // time since the peer's last message; -1 = there was none
    std::vector<int> lost_nodes = {}; // numbers of the nodes that the peer cannot reach
    bool leads() const { return status == "LEADER"; }
    bool alive() const { return view.state == PeerState::alive; }
};

struct WatchdogReport {
    WatchdogState state = WatchdogState::disabled;
    std::string_view state_name = {}; // DISABLED, JOINING, ISOLATED, STANDBY or LEADER
    std::string reason = {};          // why there is no leader; empty if there is one, or no watchdog
    std::string kept_out = {};        // as WatchdogView::kept_out
    std::string hindrance = {};       // as WatchdogView::hindrance
    bool quorum = false;
    int self = -1;
    const PeerReport *leader() const;
    uint64_t term = 0;
    uint64_t revision = 0;
    int64_t since_us = 0;                // WatchdogView::since_us, converted to the wall clock; 0 = not known
    bool writes = true;                  // this instance accepts writes
    int64_t refuses_writes_since_us = 0; // wall clock; 0 = writes are accepted, or have never been accepted
    bool address_here = false;
    std::vector<PeerReport> peers = {};

    bool enabled() const { return state != WatchdogState::disabled; }
    int64_t alive() const;
    // Whether this instance cannot reach a majority of the pgbalancers.
    bool cut_off() const { return enabled() && state != WatchdogState::joining && !quorum; }
};

// `enabled` is use_watchdog. The state is JOINING if the watchdog process has not started yet or no longer responds.
WatchdogReport read_watchdog(const SharedState &shared, bool enabled);
// Returns only WatchdogReport::writes, without building a report.
bool accepts_writes(const SharedState &shared);

} // namespace pgbalancer
