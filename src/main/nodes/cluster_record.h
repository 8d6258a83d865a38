// cluster_record.h: what the supervisor knows about the cluster: its nodes, its primary and its history.
//
// NodeTable owns the one record, and lends it to the parts that README.md lists. Others only read it. Supervisor only.
#pragma once

#include "common/clock.h"
#include "main/nodes/node_list.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

// How soon a change must be saved.
enum class Urgency : uint8_t { none, soon, now };

// This pgbalancer's role. Alone, it decides everything itself. Otherwise the primary is the node that all have agreed
// on, and a follower adopts the leader's decisions on nodes.
enum class PeerRole : uint8_t { alone, leads, follows };

struct ClusterRecord : NodeList {
    using Clock = std::chrono::nanoseconds (*)();
    ClusterRecord(SharedState &shared_state, Clock now) : shared(shared_state), clock(now) {}

    SharedState &shared;
    Clock clock;

    // -- From the configuration.
    bool promotes = false; // pgbalancer promotes standbys; otherwise another manager answers for the positions
    bool recovers = false; // no other manager makes a former primary a standby
    bool is_standby_cluster = false;
    bool auto_failback = true;
    std::chrono::milliseconds startup_grace{0};
    std::chrono::milliseconds max_probation{0};
    int always_primary = -1;

    // -- The primary.
    int primary = -1;
    uint64_t primary_server = 0;   // NodeSnapshot::server of the primary, or of the last one
    bool first_check_over = false; // see NodeTable::limit_first_check()
    int leader = -1;               // see NodeTable::follow()
    PeerRole peer_role = PeerRole::alone;
    int agreed_primary = -1;
    int preferred = -1; // the primary by the leader's own health checks, or else the agreed one
    Lineage lineage;
    int64_t position_monotonic_us = 0; // by this time, the primary had flushed the position in `lineage`

    // -- Changes.
    uint64_t epoch = 0;       // the number of the latest change of any node
    bool is_outdated = false; // a snapshot has changed, and must be published
    Urgency urgency = Urgency::none;
    void save(Urgency when) { urgency = std::max(urgency, when); }

    bool decides() const { return peer_role != PeerRole::follows; }
    // Returns the only node that may be the primary, or -1 if any qualified node may.
    int named_primary() const { return always_primary >= 0 ? always_primary : leader; }
    // The primary that the leader would propose. Unless an operation has promoted it, the agreed primary may be lost to
    // this instance alone. So the caller also consults the other pgbalancers.
    int nominee() const;
    int last_leader() const; // the standby leader, also while it is lost; -1 = none was set up
    const Promotion &promotion() const { return lineage.history.promotion; }
    bool is_held_for_promotion() const { return (shared.hold() & (kHoldFailover | kHoldSwitchover)) != 0; }

    // Reads the node's last health check. Returns false if there is none, or if it began before the role was last set.
    bool read_check(int index, NodeObservation &seen) const;
    // Returns true if this standby's last check is too old to judge a server that wants to be the primary.
    bool holds_up_proof(int index) const;
    // Returns true if one more check of the node, which should be made at once, may give the cluster a primary.
    bool needs_check(int index) const;
    // Returns true if the node is a primary only because its name leads to the primary, as a reader endpoint can.
    bool is_duplicate(int index) const;
    // Returns the standby's comparison with the primary. Empty if that was made with another primary or an older
    // timeline.
    StandbyHistory comparison_of(const NodeRecord &node) const;
    // The servers as failover/history.h and node_policy.h take them.
    ServerHistory server_history(int index) const;
    std::vector<ClusterNode> members() const;

  private:
    bool was_checked_before_loss(int index) const;
};

} // namespace pgbalancer
