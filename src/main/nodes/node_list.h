// node_list.h: which node has which index, number and address. Supervisor only.
//
// A node keeps its index while pgbalancer runs, also after its removal. Its number is the configuration's, so it may
// differ after a reload, and between pgbalancers. A server is therefore recognized by its address.
#pragma once

#include "config/config.h"
#include "main/nodes/node_policy.h"
#include "main/nodes/saved_nodes.h"

#include <span>

namespace pgbalancer {

// What the supervisor knows about one node.
struct NodeRecord {
    NodeSnapshot published;
    NodeView server;
    NodeObservation seen; // the health check on which the status rests; shared memory may have a later one
    AdminState admin_state = AdminState::in_service;
    std::string admin_reason;
    std::chrono::seconds drain_timeout{0}; // time limit of the detach, as requested
    bool at_once = false;
    std::optional<double> weight; // set by an operator; overrides the configured weight
    double configured_weight = 0;
    // The wall-clock time up to which the node was seen to have all of the primary's commits; 0 = not since the start.
    int64_t complete_until_us = 0;
    int64_t role_set_us = 0;       // when an operation set the role; health checks that began earlier are ignored
    int64_t lost_monotonic_us = 0; // when a check last found that the server is no longer up
    // The following times are monotonic. 0 means that the condition does not hold now.
    std::chrono::nanoseconds starting_since{0};
    std::chrono::nanoseconds up_since{0};
    std::chrono::nanoseconds behind_since{0};      // the standby should receive WAL, but does not
    std::chrono::nanoseconds probation_ends_at{0}; // end of the probation of a node that was lost too often
    std::chrono::nanoseconds drain_deadline{0};    // deadline of the drain; 0 = no limit
    std::chrono::nanoseconds draining_since{0};
    std::chrono::nanoseconds unproven_since{0}; // see Judgement
    std::chrono::nanoseconds changed_at{0};     // when an operation last rebuilt the server, or set its role
    bool is_past_fork = false;                  // see failover/history.h
    bool removed = false;
    bool checked = false;
    bool was_primary = false;  // the node has been the primary, and has not answered as a standby since
    bool many_servers = false; // backend_flag MANY_SERVERS
    bool allow_to_failover = true;
    bool is_guarded = false; // guard_primary keeps the server from starting as a second primary
    bool split_brain_logged = false;
    bool was_used = false; // the node was up at some time since pgbalancer started
    bool has_received =
        false;      // the standby has received WAL since the start; one that only reads an archive never does
    int losses = 0; // losses in a row, each soon after the previous return
    // See ClusterNode::diverged. If a health check came too early to decide this, a later check is awaited.
    bool diverged = false;
    bool own_wal = false;                     // see has_own_wal() in failover/history.h
    bool has_cascaded = false;                // cascades() when the state was saved; false once a primary has been seen
    bool is_left_behind = false;              // see NodeTable::left_behind_at()
    NodeNumber last_followed = kNoNodeNumber; // the primary at the time when the node last received current WAL
    uint64_t stored_lsn = 0;                  // the highest NodePosition::stored_lsn of the node as a standby
    bool has_stored_wal = false;              // the node is seen to have that position now
    uint64_t missed_lsn = 0;        // the accepted position when the node was last down; 0 = it has caught up since
    uint32_t diverged_timeline = 0; // the timeline on which the node was a second primary; 0 = not known
    int64_t second_primary_since_us = 0; // when the node was first seen as a second primary; 0 = it is not one

    std::string address() const; // host:port
};

struct NodeList {
    std::vector<NodeRecord> nodes = {};

    int size() const { return static_cast<int>(nodes.size()); }
    int configured_node_count() const;
    NodeRecord &at(int index) { return nodes[index]; }
    const NodeRecord &at(int index) const { return nodes[index]; }

    // Adds and removes nodes as in `config`. Returns the indexes that have passed to another server.
    std::vector<int> assign(const Config &config);

    // Convert a node number to its index, and back. -1 and kNoNodeNumber mean no node.
    int find_id(NodeNumber id) const;
    NodeNumber id(int index) const { return index < 0 ? kNoNodeNumber : at(index).published.id; }
    int find(const SavedNode &node) const; // returns the index of the node with that address, or -1
    // Returns the index of the node that a reload has made of this one by changing its number, or else `index`.
    int present_index(int index) const;
    // Returns the number here of the server that has `number` in another configuration: the leader's, or an earlier
    // one. If no node has its address, it counts as moved and keeps its number, unless another known server has that
    // (none).
    NodeNumber own_number(NodeNumber number, std::span<const SavedNode> other) const;
    // Does that for each number in `history`.
    void renumber(AcceptedHistory &history, std::span<const SavedNode> other) const;
};

} // namespace pgbalancer
