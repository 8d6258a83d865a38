// topology.h: the nodes as a worker routes by them: a copy of what is decided (NodeSnapshot) and measured
// (NodePosition) in shared memory, taken when one of its generations has changed, at most once per turn of the loop.
//
// Owned by the worker. Reading it costs no more than any vector; nothing blocks. Times are microseconds of the
// monotonic clock.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

namespace pgbalancer {

class SharedState;
struct Config;
struct NodePosition;

struct RoutingNode {
    int32_t id = 0; // N of backend_*N
    bool up = false;
    bool standby = false;        // up, and a standby: may be given reads
    bool leaving = false;        // taken out by an operator or for a reason: nothing new begins there
    bool out = false;            // and what is under way there has to end now
    bool silent = false;         // its machine does not answer, as far as this worker knows
    bool refuses_logins = false; // it works for who is there, and lets nobody in: its connections are worth keeping
    double weight = 0;           // 0 with the tag noloadbalance
    // A standby: it shows everything written before; 0 = not known, or with another primary than the present one.
    int64_t fresh_until_us = 0;
    // Likewise: everything up to here in the primary's log.
    uint64_t shown_lsn = 0;
    bool lag_known = false;
    uint64_t lag_bytes = 0;
    int64_t delay_us = -1; // -1 = not known
    // A standby: a setting that changes answers differs from the primary's, so only a hint `node=N` leads there.
    bool settings_differ = false;
    // A standby: its settings have not been compared with the primary's yet, or not since a client caused a reload.
    bool settings_unknown = false;
    // Server connections of this worker that are leased there: kept up to date by leases, across read().
    uint32_t active = 0;
};

class Topology {
  public:
    // Reads it all anew if something has changed; true if so. Call between two turns, and after a reload with `force`.
    bool refresh(const SharedState &shared, const Config &config, bool force = false);

    // From the next refresh() on: the primary is not to be read from, nor anything if Config::no_quorum_reads is off.
    void isolate(bool on) { isolated_ = on; }
    bool isolated() const { return isolated_; }

    // The node that takes writes, or did so last; -1 = none has been known.
    int primary() const { return primary_; }
    // It is known to be there.
    bool has_primary() const { return has_primary_; }
    // Some standby may be given reads. False: there is nothing to decide.
    bool any_standby() const { return standbys_ > 0; }
    int standbys() const { return standbys_; }
    // Positions are asked for: a standby without one is not known to show anything.
    bool positions_expected() const { return positions_expected_; }
    // Grows when a node's role, state or weight has changed: choices made before are made again.
    uint32_t version() const { return version_; }
    // SharedState::nodes_generation() as of then.
    uint64_t nodes_generation() const { return nodes_generation_; }
    // That the primary writes, or wrote last; 0 = not known.
    uint32_t timeline() const { return timeline_; }
    int size() const { return static_cast<int>(nodes_.size()); }
    const RoutingNode &operator[](int index) const { return nodes_[static_cast<size_t>(index)]; }
    // Index of the node with this number; -1 = none.
    int find_id(int id) const;

    // Reads are given to others, as long as it is not known to be down.
    void note_silent(int index, bool silent) {
        nodes_[static_cast<size_t>(index)].silent = silent;
        version_++;
    }

    // Holds until the next refresh(), which finds SharedState::note_server_reload().
    void note_server_reload();

    void lease_begins(int index) { nodes_[static_cast<size_t>(index)].active++; }
    void lease_ends(int index) { nodes_[static_cast<size_t>(index)].active--; }

    // As given, for what does not look at shared memory.
    static Topology of(std::vector<RoutingNode> nodes, int primary, bool positions_expected, uint32_t version = 1);

  private:
    void read_nodes(const SharedState &shared, const Config &config);
    void read_positions(const SharedState &shared);
    void compare_settings(RoutingNode &node, const NodePosition &own, const NodePosition &primary, int64_t reload_us);

    std::vector<RoutingNode> nodes_;
    uint64_t nodes_generation_ = ~uint64_t{0};
    uint64_t positions_generation_ = ~uint64_t{0};
    uint64_t primary_epoch_ = 0; // NodeSnapshot::epoch of the primary
    uint32_t version_ = 0;
    uint32_t timeline_ = 0;
    int primary_ = -1;
    int standbys_ = 0;
    bool has_primary_ = false;
    bool isolated_ = false; // see WriteLease
    bool positions_expected_ = false;
};

} // namespace pgbalancer
