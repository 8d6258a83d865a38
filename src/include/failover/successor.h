// successor.h: chooses the standby to promote, and explains why other standbys, or all, are rejected.
//
// why_not_promotable() alone decides whether a standby may be promoted: for the supervisor, the operations and the
// forecast. A new reason is a member of NodeFacts, set in node_facts(), and a check there.
//
// A failover passes in the servers' present answers, a forecast their last ones. Standbys are compared by, in this
// order: timeline; received WAL; whether clients could write there; a large replay backlog; weight; any replay backlog;
// position in the node table. Everything is pure, except for the last section.
#pragma once

#include "config/config.h"
#include "failover/conditions.h"
#include "failover/history.h"
#include "shm/layout.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// What is known of a node.
struct NodeFacts {
    int node = -1; // index in the node table
    NodeNumber id{0};
    std::string name = {}; // the node's name in messages
    NodeStatus status = NodeStatus::up;
    NodeRole role = NodeRole::standby;
    double weight = 0;
    int priority = 1;        // the tag failover_priority
    bool allowed = true;     // backend_flagN allows a failover
    bool nofailover = false; // nofailover and nosync are tags from backend_tagsN
    bool nosync = false;
    bool synchronous = false;       // the node is a synchronous standby, or may be the only one with some commits
    bool maybe_synchronous = false; // the synchronous standbys are not known, so the node counts as one
    bool wrote_last = false;        // with synchronous_mode: the node was the last primary, and is now a standby
    bool refuses_logins = false;
    bool diverged = false;   // the node has diverged from the primary's history, now or earlier
    bool missed_wal = false; // for this field and the next, see NodeSnapshot
    uint64_t former_lsn = 0;
    bool lags = false; // see SharedState::lag_remark()
    bool answered = false;
    std::string query_error = {}; // why the server has not answered; empty if it has not been asked
    // The standby keeps up with the primary, so it is assumed to have all WAL when the failover happens.
    bool caught_up = false;
    ServerStatus reported = {}; // valid only if `answered`
    Forks forks = {};           // as the health process has read them; they count only for the reported timeline
    // The next two are messages from the table of conditions (conditions.h). They are empty if there is no problem.
    std::string obstacle = {};  // what prevents the node's promotion
    std::string no_writes = {}; // what would keep clients from writing after the node's promotion
    bool lacks_slots = false;   // the node has no usable copy of a logical slot of the primary
};

// Returns the node's name for messages, such as "node 1 (db1.example.com:5432)".
std::string node_label(const BackendConfig &backend);

// Returns the facts that the node's state and configuration give. The fields for the server's own answer stay unset.
NodeFacts node_facts(int node, const NodeSnapshot &snapshot, const BackendConfig &backend);

// Returns true if the node's status and role allow a promotion, so that the node should be queried.
bool is_candidate(const NodeFacts &node);

struct SuccessionRules {
    int old_primary = -1; // index of the primary to replace
    AcceptedHistory accepted = {};
    uint32_t num_sync = 0; // every acknowledged commit is on at least this many synchronous standbys
    SynchronousWarning doubt = SynchronousWarning::none;
    bool needs_proof = false; // see CommitHolders
    // Why only a request may promote a standby: nothing would show that it has every acknowledged commit, or another
    // pgbalancer promotes. Empty if that is not so.
    std::string needs_request = {};
    uint64_t require_lag_below = 0; // maximum bytes of WAL that the successor may lack; 0 means no limit
    bool require_writable = false;  // a standby with NodeFacts::no_writes is promoted only if it is `wanted`
    bool by_command = false;        // failover_command promotes, so the right to call pg_promote() is not needed
    bool is_switchover = false;     // a switchover: the successor receives all WAL before it is promoted
    int wanted = -1;                // index of the node that an operator has chosen, or -1
    bool force = false;             // the operator accepts the loss of writes
};

// Returns why the node may not be promoted, regardless of the other nodes, or an empty text if it may. A node that has
// not been queried is judged only by its status and its configuration.
std::string why_not_promotable(const NodeFacts &node, const SuccessionRules &rules);

// The verdict on one node as a candidate for promotion.
struct Assessment {
    int node = -1;
    bool eligible = false;           // the node may be promoted, although another node may be better
    bool already_promoted = false;   // the node has already left recovery
    bool answers_as_standby = false; // the node has answered as a standby of this cluster, whatever its recorded status
    bool uncertain = false;          // the standby may have received more WAL than it can report yet
    std::string reason = {};         // why the node was chosen or rejected
    uint64_t lost_bytes = 0;         // WAL of the primary that the node lacks; set only if `eligible`
    uint64_t replay_bytes = 0;       // WAL that the node must replay before it becomes a primary
    bool has_every_commit = false;   // synchronous replication proves that the node has every acknowledged commit
    NodeSet ahead = {};              // the synchronous standbys that may have more WAL
};

struct Succession {
    int successor = -1;                 // index of the node to promote; -1 if there is none
    std::string obstacle = {};          // why no node can be promoted
    std::vector<Assessment> nodes = {}; // all nodes except the old primary and removed nodes
    std::string warnings = {};          // for the operation's outcome, each preceded by "; "; set by survey_standbys()
    std::string loss = {};              // for a failover's outcome: how much WAL the successor lacks

    const Assessment *find(int node) const;
};

Succession decide_succession(std::span<const NodeFacts> nodes, const SuccessionRules &rules);

// ---- Collecting the input from shared memory. The caller adds the servers' own answers ----

// Returns the node's current state, as the supervisor has published it.
NodeSnapshot current_snapshot(const SharedState &shared, int node);

// Returns node_facts() for the node's current state.
NodeFacts facts_of(const SharedState &shared, const Config &config, int node);

// Copies into `facts` the node's problems that hinder its promotion.
void note_problems(NodeFacts &facts, std::span<const Problem> problems, bool is_switchover);

// Returns true if the last primary has answered that no default of synchronous_commit bypasses the standbys. If it has
// not answered since pgbalancer started, the answer of the node `substitute` counts.
bool commits_wait_by_default(const SharedState &shared, int substitute = -1);

// Returns the rules for choosing a new primary. The caller adds the operator's options.
SuccessionRules rules_of(const SharedState &shared, const Config &config, int old_primary);

} // namespace pgbalancer
