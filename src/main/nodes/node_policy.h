// node_policy.h: decides a server's status and role, whether it belongs to the cluster, and which is the primary. Pure.
//
// There are three inputs: what the health process saw of a server (NodeView), how that compares with the rest of the
// cluster (NodeFault), and what an operator wants (AdminState). decide_status() combines them into the status that all
// processes use. See "Node status" in doc/FAILOVER.md.
#pragma once

#include "failover/history.h"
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
    bool starting_too_long = false; // the server has reported "starting up" for longer than startup_grace
};

// Updates a server's status and role from a health check. A node keeps its last role while it is down or the role
// cannot be queried. That role has no effect while the node is not up.
NodeView decide_node(const NodeView &before, const NodeObservation &seen, const NodeTraits &traits);

// ---- A server's place in the cluster ----

struct ClusterNode {
    NodeView server;
    bool exists = true; // false if a reload has removed the node
    bool wanted = true; // no operator has taken the node out of service
    ServerHistory history = {};
    bool receiving = false;      // the standby receives WAL from some server
    bool diverged = false;       // the server has had WAL that the primary lacks, as a second primary or as a standby
    bool refuses_logins = false; // for this field and the next, see NodeSnapshot
    bool unconfirmed = false;
    HistoryVerdict verdict = HistoryVerdict::unknown; // a standby's history compared with the primary's
    uint64_t server_key = 0;                          // NodeSnapshot::server
    bool may_be_primary = true;                       // false with the flag MANY_SERVERS
    // The node counts as the last primary: it leads to that server, or another manager has put it in that place.
    bool succeeds = false;
    bool is_past_fork = false; // see failover/history.h
    bool is_outdated = false;  // a standby whose last check began before the last primary was lost
};

// What pgbalancer has accepted. Survives restarts.
struct Lineage {
    AcceptedHistory history = {};
    int last_primary = -1; // index in the node table; -1 = none
    // The state file could not be read, and no other pgbalancer has supplied the state. Any server that does not answer
    // may have been the primary, and maintenance mode may have been on.
    bool is_lost = false;
    bool operator==(const Lineage &) const = default;
};

// Whether a node may be the primary.
struct Judgement {
    enum Verdict : uint8_t {
        invalid,
        unproven, // the server may have the cluster's data, so no failover replaces it; an operator must decide
        valid,
    } verdict = invalid;
    int witness = -1; // with `unproven`: the node that shows more; -1 if the server's own history is the reason
};
// A node is valid if it is the last primary and has everything, or if it is ahead, and if no other server shows
// more. So a server that was promoted by hand waits for a check of each standby since the last primary's loss.
// The primary in use (`is_current`) needs no such proof again, unless its history changes. A single node is
// always accepted, because there is no other server to compare its data with.
Judgement judge_primary(std::span<const ClusterNode> nodes, const Lineage &lineage, int index, bool is_current);

// Returns the index of the primary, or -1 if there is none. `current` is kept while it is valid, so a second
// primary beside it is not used. If several nodes lead to the primary's server, the first that accepts logins is
// chosen. `always_primary` is the node with that flag or Patroni's leader, which is never judged, or -1.
int decide_primary(std::span<const ClusterNode> nodes, const Lineage &lineage, int current, int always_primary);

// The same for a standby cluster. `last` is the last standby leader, or -1. It stays the leader while it answers,
// whether or not it receives WAL. If pgbalancer `promotes` standbys, only an operation makes another node the leader.
int decide_standby_leader(std::span<const ClusterNode> nodes, const Lineage &lineage, int last, bool promotes);

// Returns the system identifier of another cluster that has replaced the accepted one, or 0. That is so if all servers
// are up and belong to it. With `is_managed_elsewhere`, it is enough that the last primary's name leads to its primary,
// as after a major upgrade, while the accepted cluster has no primary.
uint64_t find_replacement_cluster(std::span<const ClusterNode> nodes, const Lineage &lineage,
                                  bool is_managed_elsewhere);

// What is known of the primary that a standby's history is compared with.
enum class PrimaryReference : uint8_t {
    compared,      // the node answers as a primary
    absent,        // there is no primary, or it cannot be queried
    just_promoted, // the primary's new timeline is not known yet
};
// Whether a standby counts as being on the cluster's history.
bool is_confirmed(const ClusterNode &standby, const Lineage &lineage, PrimaryReference primary);

// `following_late` means that a standby has had enough time to follow the primary to a newer timeline.
NodeFault find_fault(const ClusterNode &node, const Lineage &lineage, bool is_primary, bool following_late);

// Returns true if reads should avoid a standby because it refuses logins while the primary accepts them. `primary` is
// null if there is none. A primary is never replaced for refusing logins: it still commits on existing connections.
bool is_avoided(const ClusterNode &standby, const ClusterNode *primary);

// ---- Returning to service ----

// Returns how long a standby must stay up before it is used again, given how often it was lost recently. The first loss
// causes no wait.
std::chrono::milliseconds probation(int losses, std::chrono::milliseconds longest);

// ---- The combined result ----

enum class AdminState : uint8_t { in_service, draining, detached, restarting };

NodeStatus decide_status(const NodeView &server, AdminState admin_state, NodeFault fault);
// `elsewhere` means that another node is the primary.
NodeRole decide_role(const NodeView &server, bool elsewhere);

} // namespace pgbalancer
