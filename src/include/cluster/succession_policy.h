// succession_policy.h: which standby takes the primary's place, why not the others, and what stands in the way. Pure.
//
// A failover passes in the servers' present answers, a forecast their last ones. Standbys are compared by, in this
// order: timeline; received WAL; whether clients could write there; a large replay backlog; weight; any replay backlog;
// position in the node table.
#pragma once

#include "shm/layout.h"

#include <cstdint>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// What is known of a node.
struct NodeFacts {
    int node = -1; // index in the node table
    int id = 0;
    std::string name = {}; // for people
    NodeStatus status = NodeStatus::up;
    NodeRole role = NodeRole::standby;
    double weight = 0;
    bool allowed = true;     // backend_flagN
    bool nofailover = false; // backend_tagsN, as nosync
    bool nosync = false;
    bool synchronous = false; // see NodeShm
    bool refuses_logins = false;
    bool diverged = false;    // from the primary's history, now or earlier
    bool unconfirmed = false; // see NodeSnapshot
    bool answered = false;
    std::string complaint = {}; // why it has not; empty: it has not been asked
    // It receives what the primary writes as it is written, and will have all of it by then.
    bool level = false;
    ServerStanding standing = {}; // if it has answered
    // From the table of conditions (conditions.h); empty = none.
    std::string obstacle = {};  // prevents its promotion
    std::string no_writes = {}; // would keep clients from writing after its promotion
};

// Whether it is worth asking: the status and role that it was given do not forbid it.
bool may_succeed(const NodeFacts &node);

struct SuccessionRules {
    int old_primary = -1;           // index; whoever is to be replaced
    uint64_t system_identifier = 0; // the cluster's; 0 = not known
    uint32_t timeline = 0;          // the latest of a node that was its primary
    uint64_t primary_lsn = 0;       // up to where the primary had written when it was last asked; 0 = not known
    uint32_t num_sync = 0;          // any acknowledged commit is on at least so many of the synchronous ones
    SynchronousDoubt doubt = SynchronousDoubt::none;
    uint64_t require_lag_below = 0;              // bytes; 0 = any
    bool by_command = false;                     // failover_command promotes: who asks needs no right to
    bool orderly = false;                        // the primary goes when its successor has everything
    int wanted = -1;                             // an operator has named it
    bool force = false;                          // writes may be lost
    std::vector<TimelineEnd> timeline_ends = {}; // where the cluster left its former timelines; empty = not known
};

// Why the node may not be promoted, whatever the other nodes are; empty = it may. A node that has not been asked is
// judged by its status and its configuration alone.
std::string promotion_bar(const NodeFacts &node, const SuccessionRules &rules);

// Of a node that could take the primary's place, or why it cannot.
struct Assessment {
    int node = -1;
    bool eligible = false;     // by itself; another one may be better
    bool has_left = false;     // it has left recovery already
    bool is_there = false;     // it has answered, and is a standby of this cluster, whatever it was thought to be
    bool uncertain = false;    // it may have received more than it can say
    std::string reason = {};   // why it is the successor, or why not
    uint64_t lost_bytes = 0;   // that it lacks of what the primary had written; if it is eligible
    uint64_t replay_bytes = 0; // that it has to replay first
};

struct Succession {
    int successor = -1;                 // index; -1 = nobody takes the primary's place
    std::string obstacle = {};          // why nobody does
    std::vector<Assessment> nodes = {}; // of all but the old primary and those that are no nodes any more
    std::string warnings = {};          // for the outcome of an operation, each after "; "; filled in by its survey

    const Assessment *find(int node) const;
};

Succession decide_succession(std::span<const NodeFacts> nodes, const SuccessionRules &rules);

} // namespace pgbalancer
