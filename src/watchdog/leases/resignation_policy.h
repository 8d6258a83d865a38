// resignation_policy.h: decides when the leader hands over leadership, and to which peer. Pure.
#pragma once

#include "watchdog/leases/lease_policy.h"

#include <cstdint>

namespace pgbalancer {

enum class ResignReason : uint8_t {
    none,
    leaving,   // the leader is shutting down cleanly
    unfit,     // the leader should not lead if another peer can
    sees_more, // most peers find the primary lost, but the leader does not, so only they would fail over
    priority,
};

struct LeadContender {
    bool able = false; // the peer votes, is alive, has applied the agreed state, and is not shutting down
    bool unfit = false;
    bool primary_lost = false; // according to the peer's health process
    int priority = 1;
};

struct Successor {
    ResignReason reason = ResignReason::none;
    int peer = -1;
    bool operator==(const Successor &) const = default;
};

// Returns the current reason for a handover, and the successor. `self` is the leader; its `able` only means that it is
// not shutting down. `needs_consensus` is failover_require_consensus.
Successor choose_successor(int self, Voters voters, const PerPeer<LeadContender> &peers, bool needs_consensus);

// Returns how long a reason must persist before the handover. `confirm_us` is failover_confirm_time. `calm_us` applies
// if the successor merely has a higher priority.
int64_t patience_us(ResignReason reason, int64_t confirm_us, int64_t calm_us);

} // namespace pgbalancer
