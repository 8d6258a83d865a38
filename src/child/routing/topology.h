// topology.h: a worker's copy of the nodes' states (NodeSnapshot) and positions (NodePosition), used for routing. The
// worker copies them from shared memory when a generation number there has changed.
//
// Owned by the worker. Reading the copy is as cheap as reading a vector; nothing blocks. Times are microseconds of the
// monotonic clock.
#pragma once

#include "shm/node_layout.h"

#include <cstddef>
#include <cstdint>
#include <vector>

namespace pgbalancer {

class SharedState;
struct Config;

struct RoutingNode {
    NodeNumber id{0}; // N of backend_*N
    bool up = false;
    bool standby = false;          // the node is a standby that is up and may get reads
    bool leaving = false;          // the node is being taken out of service, or is out; nothing new starts on it
    bool out = false;              // as `leaving`, and running work on the node must end now
    bool silent = false;           // the node's machine does not answer this worker
    bool refuses_logins = false;   // the node serves open connections but refuses new ones, so keep the open ones
    bool exceeds_site_lag = false; // see NodePosition; such a node is not `standby`
    double weight = 0;             // 0 with the tag noloadbalance
    // A standby has replayed everything written before this time. 0 if unknown, or measured against another primary.
    int64_t fresh_until_us = 0;
    // A standby has replayed the primary's WAL up to this position. 0 if unknown, or from another primary.
    uint64_t visible_lsn = 0;
    bool lacks_position = false; // the standby or the primary refuses to tell its WAL position
    bool lag_known = false;
    uint64_t lag_bytes = 0;
    int64_t delay_us = -1;          // replay delay; -1 if unknown
    bool replay_is_blocked = false; // for this field and the next, see NodePosition
    bool cancels_reads = false;
    // The standby differs from the primary in a setting that affects results, so only a hint `node=N` selects it.
    bool settings_differ = false;
    // The standby's settings have not been compared with the primary's yet, or not since a client caused a reload.
    bool settings_unknown = false;
    // This worker's leased server connections to the node. Leases update the count, and refresh() keeps it.
    uint32_t active = 0;
    bool many_servers = false;      // see NodeObservation
    ServerIds servers = {};         // the standbys for which the position holds; see NodePosition
    int64_t confirmed_until_us = 0; // for this field and the next, see NodePosition
    int64_t proven_lag_us = -1;
    uint64_t held_lsn = 0; // the most WAL that the standby was seen to have under the current or last primary

    // Whether a read on this node may reach a server other than `server`, the low 16 bits of a server id (0: unknown).
    bool may_reach_other_than(uint16_t server) const {
        return servers.has_several() ||
               (server != 0 && servers.first() != 0 && static_cast<uint16_t>(servers.first()) != server);
    }
    // Whether the position holds for the server with this id. A single server is assumed if the id is not known (0).
    bool covers(uint64_t server) const {
        return servers.size() == 0 || servers.contains(server) ||
               (server == 0 && !many_servers && !servers.has_several());
    }
};

// A set of nodes. Several indexes share a bit, so a set may seem to have more nodes than were added.
using NodeBits = uint16_t;
inline constexpr NodeBits kAllNodeBits = UINT16_MAX;
constexpr NodeBits bit_of_node(int index) { return static_cast<NodeBits>(1U << static_cast<unsigned>(index) % 16); }

class Topology {
  public:
    // Copies the nodes again if they have changed, and returns true if so. Use `force` after a reload.
    bool refresh(const SharedState &shared, const Config &config, bool force = false);

    // While isolated, the primary gets no reads; from the next refresh(), standbys get them only with no_quorum_reads.
    void isolate(bool on) { isolated_ = on; }
    bool isolated() const { return isolated_; }

    // The index of the current or last primary, or -1 if no primary has been known yet.
    int primary() const { return primary_; }
    // Names the last primary of the former program, after an upgrade. Call it before the first refresh().
    void assume_primary(int index) { primary_ = index; }
    // Whether the cluster has a primary now.
    bool has_primary() const { return has_primary_; }
    // Whether primary() is a standby leader, and whether standby_cluster_max_lag keeps reads off some node.
    bool has_standby_leader() const { return has_standby_leader_; }
    bool any_exceeds_site_lag() const { return any_exceeds_site_lag_; }
    // Whether some standby may get reads. If not, there is no routing decision to make.
    bool any_standby() const { return standbys_ > 0; }
    int standbys() const { return standbys_; }
    // Whether the standby's replay position is being measured. If so, it is not considered fresh without a position.
    bool is_measured(const RoutingNode &node) const { return positions_expected_ && !node.lacks_position; }
    bool expects_positions() const { return positions_expected_; }
    // Increases when a node's role, state, weight or servers have changed. Sessions then choose their node again.
    uint32_t version() const { return version_; }
    // The value of SharedState::nodes_generation() at the last refresh().
    uint64_t nodes_generation() const { return nodes_generation_; }
    // The timeline of the current or last primary, or 0 if unknown.
    uint32_t timeline() const { return timeline_; }
    // Counts how often another server has become the primary, except by a switchover or restart of pgbalancer's own.
    uint16_t primary_losses() const { return primary_losses_; }
    // The nodes that may have shown commits which the primary lacks, since primary_losses() was `losses`.
    NodeBits nodes_ahead_since(uint16_t losses) const {
        const auto count = static_cast<uint16_t>(primary_losses_ - losses);
        return count == 0 ? NodeBits{0} : count == 1 ? ahead_at_loss_ : kAllNodeBits;
    }
    int size() const { return static_cast<int>(nodes_.size()); }
    const RoutingNode &operator[](int index) const { return nodes_[static_cast<size_t>(index)]; }
    // Returns the index of the node with this id, or -1 if there is none.
    int find_id(NodeNumber id) const;

    // Records whether a node's machine has stopped answering. A silent node counts as up, but load balancing avoids it.
    void note_silent(int index, bool silent) {
        nodes_[static_cast<size_t>(index)].silent = silent;
        version_++;
    }

    // Marks all nodes' settings as unknown at once. The next refresh() learns of the reload from shared memory.
    void note_server_reload();

    // `index` may be kPlainNode.
    void lease_begins(int index) {
        if (index >= 0) {
            nodes_[static_cast<size_t>(index)].active++;
        }
    }
    void lease_ends(int index) {
        if (index >= 0) {
            nodes_[static_cast<size_t>(index)].active--;
        }
    }

    // Builds a Topology from the given nodes, without shared memory. Used by tests.
    static Topology of(std::vector<RoutingNode> nodes, int primary, bool positions_expected, uint32_t version = 1);

  private:
    void read_nodes(const SharedState &shared, const Config &config);
    bool has_site_lag_changed(const SharedState &shared) const;
    void follow_primary(const SharedState &shared, bool is_switchover);
    void read_positions(const SharedState &shared);
    void compare_settings(RoutingNode &node, const NodePosition &own, const NodePosition &primary, int64_t reload_us);

    std::vector<RoutingNode> nodes_;
    uint64_t nodes_generation_ = ~uint64_t{0};
    uint64_t positions_generation_ = ~uint64_t{0};
    uint64_t primary_epoch_ = 0;  // NodeSnapshot::epoch of the primary
    uint64_t primary_server_ = 0; // NodeSnapshot::server of the current or last primary
    uint32_t primary_moves_ = 0;
    uint16_t primary_losses_ = 0;
    NodeBits ahead_at_loss_ = 0;
    bool is_switching_over_ = false;  // kHoldSwitchover at the last refresh()
    bool is_restart_planned_ = false; // kHoldRestart was set since the primary's server last changed
    uint32_t version_ = 0;
    uint32_t timeline_ = 0;
    int primary_ = -1;
    int standbys_ = 0;
    bool has_primary_ = false;
    bool has_standby_leader_ = false;
    bool any_exceeds_site_lag_ = false;
    bool isolated_ = false; // this pgbalancer does not hold the right to write; see WriteMandate
    bool positions_expected_ = false;
};

} // namespace pgbalancer
