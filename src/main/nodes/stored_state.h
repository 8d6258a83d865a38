// stored_state.h: the supervisor's state as JSON: in the state file, and in the state that several pgbalancers agree
// on. Both are stored formats, which different releases read and write. Pure.
//
// The JSON may have been edited by hand or written by another version, so a value of the wrong type or out of range is
// treated as missing. Only an unknown enum value up to 255 differs: it is read as the last known value.
#pragma once

#include "common/result.h"
#include "main/nodes/node_table.h"
#include "shm/layout.h"

#include <array>
#include <bit>
#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// ---- Records that name nodes by number ----

using SavedEvent = BasicEvent<NodeNumber>;
using SavedOperation = BasicOperation<NodeNumber>;
using SavedSchedule = BasicSchedule<NodeNumber>;

// Each function lists all fields of a record that name a node.
template <class Node> std::array<Node *, 2> named_nodes(BasicEvent<Node> &event) {
    return {&event.node, &event.old_primary};
}
template <class Node> std::array<Node *, 2> named_nodes(BasicOperation<Node> &operation) {
    return {&operation.node, &operation.old_primary};
}
template <class Node> std::array<Node *, 2> named_nodes(BasicSchedule<Node> &schedule) {
    return {&schedule.node, &schedule.candidate};
}

// Returns the record with numbers instead of indexes, or the reverse. `convert` looks up one node.
template <template <class> class Record, class Node, class Convert>
auto convert_nodes(Record<Node> record, Convert convert) {
    auto converted = std::bit_cast<Record<decltype(convert(Node{}))>>(record);
    const auto from = named_nodes(record);
    const auto to = named_nodes(converted);
    for (size_t i = 0; i < from.size(); i++) {
        *to[i] = convert(*from[i]);
    }
    return converted;
}

// ---- The state file ----
//
// The file has what must survive a restart: operators' decisions about nodes, the cluster's identity, the history, and
// schedules. It names nodes by number, because their indexes in the node table may differ at the next start.
// main/storage/state_file.h reads and writes it.

struct SavedState {
    SavedNodes nodes;
    std::vector<SavedEvent> events; // oldest first
    std::vector<SavedOperation> operations;
    int64_t maintenance_since_us = 0; // 0 = off
    std::vector<SavedSchedule> schedules;
};

std::string write_state(const SavedState &state);
Result<SavedState> read_state(const std::string &text);

// ---- The agreed state ----
//
// The following functions convert the agreed state between the supervisor's structs and the JSON that the watchdog
// stores (watchdog/members/agreed_state.h).
//
// Nodes are named by number here, not by index. Each part of the state has its own name and revision, so that a
// proposal can say which revisions it is based on.
//
// During an upgrade, older and newer versions may lead in turn. The leader rewrites a changed part whole, which drops
// fields that its version does not know. Put data that must survive this in a new part: unknown parts are left alone.

// The latest operation on the servers, with what another pgbalancer needs to continue it.
template <class Node> struct BasicAgreedOperation {
    BasicOperation<Node> published;
    int peer = -1;           // number of the pgbalancer that runs the operation
    uint64_t hold = 0;       // HoldReason flags; see main/operations/hold_policy.h
    bool promoted = false;   // `published.node` takes writes
    bool asked = false;      // a recovery by request or auto_recovery, which a new leader starts again
    int attempt = 1;         // counts how often such a recovery has been started
    int64_t given_up_us = 0; // see OperationContext
    // The timeout of a restart of the primary, for as long as its command may be running; otherwise 0. The command
    // outlives an interrupted restart, so later operations keep this field and the next.
    int64_t restart_timeout_ms = 0;
    uint64_t restart_server = 0; // the primary's NodeObservation::server before that restart; 0 = not known
};
using AgreedOperation = BasicAgreedOperation<int32_t>; // names nodes by index
using SavedAgreedOperation = BasicAgreedOperation<NodeNumber>;
template <class Node> std::array<Node *, 2> named_nodes(BasicAgreedOperation<Node> &operation) {
    return named_nodes(operation.published);
}

struct ClusterState {
    SavedNodes nodes; // stored in the parts `cluster`, `history`, `nodes` and `synchronous`; a promise in `operation`
    SavedAgreedOperation operation;
    std::vector<SavedSchedule> schedules;
    uint64_t last_schedule = 0;       // the highest schedule number ever assigned
    int64_t maintenance_since_us = 0; // 0 = off, here and in the next field
    int64_t paused_since_us = 0;
    std::string parameters;       // the parameters changed by request, see config/config_loader.h
    std::string credentials = {}; // that part as JSON, see main/requests/credential_policy.h; empty = none
};

using StateParts = std::map<std::string, std::string, std::less<>>;
using Revisions = std::map<std::string, uint64_t, std::less<>>;

struct AgreedEvent {
    uint64_t revision = 0;
    SavedEvent event; // `peer` is the pgbalancer that reported the event
};

struct AgreedSnapshot {
    uint64_t revision = 0; // 0 = nothing is agreed yet
    Revisions revisions;   // the revision of each part, by its name
    ClusterState state;    // a part without an entry in `revisions` is meaningless
    std::vector<AgreedEvent> events;

    bool has(std::string_view name) const { return revisions.find(name) != revisions.end(); }
};

// Parses the agreed state. Ignores parts and fields that a later version has added.
Result<AgreedSnapshot> read_agreed(std::string_view text);

// Returns the parts of `present` that differ from the agreed state. A higher epoch alone is not a difference.
// Neither is a later WAL position alone, which the heartbeats carry.
StateParts differences(const ClusterState &present, const AgreedSnapshot &agreed);

// Builds a command that sets `parts` and appends `events`, provided that the parts in `expected` still have those
// revisions. `self` is the number of the pgbalancer that reports the events.
std::string write_command(const StateParts &parts, const Revisions &expected, std::span<const SavedEvent> events,
                          int self);

} // namespace pgbalancer
