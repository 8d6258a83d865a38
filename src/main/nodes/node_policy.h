// node_policy.h: what a server is, whether it belongs to the cluster, and which one takes writes. Pure.
//
// In three steps, since each has other causes: what health saw of a server (NodeView); how that compares with the rest
// of the cluster (NodeFault); what an operator wants (NodeWish). decide_status() puts them together to what everybody
// goes by. See "Node status" in doc/FAILOVER.md.
#pragma once

#include "shm/layout.h"

#include <chrono>
#include <span>

namespace pgbalancer {

// ---- One server by itself ----

struct NodeView {
    NodeStatus status = NodeStatus::connecting; // connecting, up, starting or down
    NodeRole role = NodeRole::unknown;
    bool operator==(const NodeView &) const = default;
};

struct NodeTraits {
    bool always_primary = false;    // backend_flag ALWAYS_PRIMARY
    bool only_node = false;         // no other backend is configured
    bool starting_too_long = false; // it has said that it starts up for longer than startup_grace
};

// A role that was seen stays with a node that is down or whose role cannot be asked for the moment: it says what the
// node was, and counts for nothing while the node is not up.
NodeView decide_node(const NodeView &before, const NodeObservation &seen, const NodeTraits &traits);

// ---- Its place in the cluster ----

struct Member {
    NodeView server;
    bool exists = true;             // false: removed by a reload
    bool wanted = true;             // no operator has taken it out
    uint64_t system_identifier = 0; // 0 = not known
    uint32_t timeline = 0;          // 0 = not known
    bool receiving = false;         // a standby: WAL comes in from some server
    bool diverged = false;          // has had WAL that the primary lacks, as a second primary or as a standby
    bool refuses_logins = false;    // see NodeSnapshot, as the next one
    bool unconfirmed = false;
    HistoryVerdict verdict = HistoryVerdict::unknown; // a standby: compared with the cluster's primary
};

// What makes the cluster this one: its identity, and how far its history has got. Survives restarts.
struct Lineage {
    uint64_t system_identifier = 0; // 0 = not known
    uint32_t timeline = 0;          // the latest of a node that was the primary here
    int last_primary = -1;          // index
    bool operator==(const Lineage &) const = default;
};

// The node that takes writes, -1 = none. `current` is kept for as long as it qualifies, so a second primary that
// appears beside it is not used. Where there is none, a node that says it is a primary must have a newer history than
// the one lost, or be that very one: data of any other are not the cluster's. Nor are those of one that has diverged.
// `always_primary` is the node with that flag, or -1.
int decide_primary(std::span<const Member> nodes, const Lineage &lineage, int current, int always_primary);

// All servers that were seen belong to one other cluster: it has taken the place of the one remembered. Returns its
// identifier, or 0.
uint64_t find_successor(std::span<const Member> nodes, const Lineage &lineage);

// What is known of the primary that a standby's history is compared with.
enum class PrimaryKnown : uint8_t {
    compared,      // it answers as a primary
    absent,        // there is none, or it cannot be asked
    just_promoted, // its new timeline is not known yet
};
// Whether a standby counts as being on the cluster's history.
bool is_confirmed(const Member &standby, const Lineage &lineage, PrimaryKnown primary);

// `following_late`: a standby in use that has not followed to a newer timeline, and had time enough.
NodeFault find_fault(const Member &node, const Lineage &lineage, bool is_primary, bool following_late);

// Reads that would need a new connection there go elsewhere, as long as the primary (null: there is none) takes those.
// The primary itself is never replaced for that: it still commits over the connections that exist.
bool is_avoided(const Member &standby, const Member *primary);

// ---- Coming back ----

// For how long a standby that was lost must answer again before it is used, given how often it was lost lately. Not at
// all for the first time.
std::chrono::milliseconds probation(int losses, std::chrono::milliseconds longest);

// ---- All together ----

enum class NodeWish : uint8_t { in_service, draining, detached, restarting };

NodeStatus decide_status(const NodeView &server, NodeWish wish, NodeFault fault);
// `elsewhere`: another node takes writes.
NodeRole decide_role(const NodeView &server, bool elsewhere);

} // namespace pgbalancer
