// hold_policy.h: decides who owns the hold on writes, and what ends it. Pure.
//
// A hold has one of two owners, and only its owner ends it:
// - The running operation holds sessions from its step `hold` until it has promoted a node, has gone back, or ends.
// - A promise holds sessions while there may be two primaries. The pgbalancers make a promise when they agree on the
//   node to promote. The promise outlasts the operation that made it, and the leader. It ends when that node is the
//   primary or is lost, when the promoting operation has gone back to the old primary, or when an operator cancels it.
//
// Both are recorded in an AgreedOperation, also without other pgbalancers. Nodes are indexes in the node table.
#pragma once

#include "ipc/control_channel.h"
#include "main/nodes/stored_state.h"
#include "shm/layout.h"

#include <cstdint>
#include <span>
#include <string>

namespace pgbalancer {

// ---- The nodes of the agreed state ----

// As AgreedOperation::promised: the promised node is missing from this pgbalancer's configuration.
inline constexpr int kMissingNode = -2;

// Returns the number that `to` has for the server which is node `number` in `from`, or none if `to` lacks that server.
// Only the address identifies a server, because configurations may number their nodes differently.
NodeNumber renumbered(NodeNumber number, std::span<const SavedNode> from, std::span<const SavedNode> to);

// Adds a node that this configuration lacks to the nodes that its leader proposes, so that the other pgbalancers keep
// its address. Returns the node's number there.
NodeNumber add_missing_node(std::vector<SavedNode> &nodes, SavedNode missing);

// ---- The record ----

inline bool has_promise(const AgreedOperation &record) { return record.promised != -1; }
inline bool is_promotion(OperationKind kind) {
    return kind == OperationKind::failover || kind == OperationKind::switchover;
}

// Returns why an operation on `node` (-1 = not chosen yet) may not begin because of the promise, or "" if it may.
// Only the promised promotion and restarts may begin.
std::string why_promise_forbids(const AgreedOperation &record, OperationKind kind, int node);

// Returns the record of an operation that begins after `before`. It keeps the promise and the promise's hold.
AgreedOperation record_of_next(const AgreedOperation &before, const Operation &next);

// Applies a step of the recorded operation: its hold begins or ends, and a failover or switchover makes or ends the
// promise. Apply `promoting` only when every pgbalancer complies with the hold. `node` is the step's node.
void apply_step(AgreedOperation &record, OperationStep step, int node = -1);

// Ends the promise and its hold. No failover or switchover may be running.
void end_promise(AgreedOperation &record);

// Returns the HoldReason flags that the workers must apply.
uint64_t session_holds(const AgreedOperation &record);
// Returns true while the operation keeps reads away from the standby `record.published.node`, to restart it.
bool drains_standby(const AgreedOperation &record);

// ---- A promise without a running operation ----

struct PromiseSituation {
    int primary = -1;     // -1 = none
    bool is_lost = false; // the promised node is down, and a majority of the pgbalancers finds it lost
};

enum class PromiseStep : uint8_t {
    none,    // there is no promise
    kept,    // the node is the primary: end the promise
    lost,    // end the promise, so that another standby can be promoted
    promote, // begin a failover to the node
    wait,    // this pgbalancer lacks the node, and must promote no other
};

// Decides what the leader, which may be a new one, does with the promise. Any step but `none` excludes a failover.
PromiseStep decide_promise(const AgreedOperation &record, const PromiseSituation &now);

// ---- Canceling ----

struct CancelSituation {
    uint64_t operation = 0;  // the number in the request; 0 = the running operation, or else the promise
    bool force = false;      // the operator accepts that the promised node may be a primary
    bool is_running = false; // the recorded operation is running
    bool is_standby = false; // the promised node has answered its last check as a standby
};

enum class CancelStep : uint8_t {
    nothing,        // no such operation is running, and it has left no promise
    stop_operation, // ask the operation to stop. If it is a promotion, decide again when it has ended
    end_promise,
    needs_force, // the promised node may have become a primary
};

CancelStep decide_cancel(const AgreedOperation &record, const CancelSituation &now);

// ---- Naming the owner ----

// Returns the owner of the hold, for health and `why`; they name it once hold_lasts() (shm/layout.h). The text is
// empty if nothing is held. `promised_number` is the promised node's number, for the text.
HoldOwner describe_hold(const AgreedOperation &record, NodeNumber promised_number);

} // namespace pgbalancer
