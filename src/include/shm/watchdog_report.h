// watchdog_report.h: what this instance knows of the other pgbalancers, read at one moment and in words, for all who
// show it. Reads shared memory only.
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
    int64_t silent_us = -1;           // -1 = never heard of
    std::vector<int> lost_nodes = {}; // numbers of the servers that it does not reach
    bool leads() const { return status == "LEADER"; }
    bool alive() const { return view.state == PeerState::alive; }
};

struct WatchdogReport {
    WatchdogState state = WatchdogState::disabled;
    std::string_view state_name = {}; // DISABLED, JOINING, ISOLATED, STANDBY or LEADER
    std::string reason = {};          // why nobody leads; empty: somebody does, or there is no watchdog
    std::string kept_out = {};        // as WatchdogView::kept_out
    std::string hindrance = {};       // as WatchdogView::hindrance
    bool quorum = false;
    int self = -1;
    const PeerReport *leader() const;
    uint64_t term = 0;
    uint64_t revision = 0;
    int64_t since_us = 0;                // by the wall clock, as WatchdogView::since_us; 0 = not known
    bool writes = true;                  // are accepted here
    int64_t refuses_writes_since_us = 0; // by the wall clock; 0 = they are accepted, or never were
    bool address_here = false;
    std::vector<PeerReport> peers = {};

    bool enabled() const { return state != WatchdogState::disabled; }
    int64_t alive() const;
    // Most of the others are out of this one's reach.
    bool cut_off() const { return enabled() && state != WatchdogState::joining && !quorum; }
};

// `enabled`: use_watchdog. Its process may have said nothing yet, or no longer.
WatchdogReport read_watchdog(const SharedState &shared, bool enabled);
// WatchdogReport::writes
bool accepts_writes(const SharedState &shared);

} // namespace pgbalancer
