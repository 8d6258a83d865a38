// hold_policy.h: decides who owns the hold on writes, and what ends it. Pure.
//
// A hold has one of two owners, and only its owner ends it:
// - The running operation holds sessions from its step `hold` until it has promoted a node, has gone back, or ends.
// - A promise holds sessions while there may be two primaries; see main/nodes/promotion_policy.h.
//
// The operation's hold is recorded in an AgreedOperation, also without other pgbalancers. Its nodes are indexes in the
// node table.
#pragma once

#include "ipc/control_channel.h"
#include "main/nodes/stored_state.h"
#include "shm/layout.h"

#include <cstdint>
#include <span>
#include <string>

namespace pgbalancer {

// ---- The nodes of the agreed state ----

// Returns the number that `to` has for the server which is node `number` in `from`, or none if `to` lacks that server.
// Only the address identifies a server, because configurations may number their nodes differently.
NodeNumber renumbered(NodeNumber number, std::span<const SavedNode> from, std::span<const SavedNode> to);

// Adds a node that this configuration lacks to the nodes that its leader proposes, so that the other pgbalancers keep
// its address. Returns the node's number there.
NodeNumber add_missing_node(std::vector<SavedNode> &nodes, SavedNode missing);

// ---- The record ----

// Returns true if the operation may change which node has the primary's place, or that node's role.
inline bool is_promotion(OperationKind kind) {
    return kind != OperationKind::recovery && kind != OperationKind::restart;
}

// Returns true if the operation's step `promoted` may name the node that already has the primary's place.
inline bool may_keep_node(OperationKind kind) {
    return kind == OperationKind::restart || kind == OperationKind::takeover || kind == OperationKind::follow;
}

// Returns why an operation on `node` (none = not chosen yet) may not begin because of a promise, or "" if it may.
// Only the promised promotion and restarts may begin.
std::string why_promise_forbids(const Promotion &promotion, OperationKind kind, NodeNumber node);

// Applies a step of the recorded operation: its hold begins or ends.
void apply_step(AgreedOperation &record, OperationStep step);

// Returns the record with the hold of a promise added. The pgbalancers agree on it in this form.
AgreedOperation with_promise(AgreedOperation record, const Promotion &promotion);
// Returns the record with only the hold that will remain when the promise ends.
AgreedOperation without_promise(AgreedOperation record, const Promotion &promotion);

// Returns the HoldReason flags that the workers must apply, for a result of with_promise().
uint64_t session_holds(const AgreedOperation &record);
// Returns true while the operation keeps reads away from the standby `record.published.node`, to restart it.
bool drains_standby(const AgreedOperation &record);

// ---- Canceling ----

struct CancelSituation {
    uint64_t operation = 0;  // the number in the request; 0 = the running operation, or else the promise
    bool force = false;      // the operator accepts that the promised node may be a primary
    bool is_running = false; // the last operation is running
    bool is_standby = false; // the promised node has answered its last check as a standby
};

enum class CancelStep : uint8_t {
    nothing,        // no such operation is running, and it has left no promise
    stop_operation, // ask the operation to stop. If it is a promotion, decide again when it has ended
    end_promise,
    needs_force, // the promised node may have become a primary
};

CancelStep decide_cancel(const Operation &last, const Promotion &promotion, const CancelSituation &now);

// ---- Naming the owner ----

// Returns the owner of the hold, for health and `why`; they name it once hold_lasts() (shm/layout.h). The text is
// empty if nothing is held. `missing` is the agreed number of a promised node that this configuration lacks.
HoldOwner describe_hold(const AgreedOperation &record, const Promotion &promotion, NodeNumber missing);

} // namespace pgbalancer
