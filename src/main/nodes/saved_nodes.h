// saved_nodes.h: what survives a restart of the node table, and what several pgbalancers agree on.
#pragma once

#include "shm/node_layout.h"

#include <chrono>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// The state of a node that survives a restart of pgbalancer.
struct SavedNode {
    NodeNumber id{0};
    std::string hostname;
    uint16_t port = 0;
    bool detached = false;
    bool at_once = false; // with `drain_timeout`, the arguments of the detach; see NodeTable::detach()
    std::chrono::seconds drain_timeout{0};
    bool diverged = false;
    bool own_wal = false;                      // see has_own_wal() in failover/history.h
    bool missed_wal = false;                   // see NodeSnapshot
    bool cascades = false;                     // see NodeTable::cascades(); only in the state file, and never agreed
    bool former_primary = false;               // see NodeSnapshot; never agreed either
    NodeNumber left_behind_at = kNoNodeNumber; // see NodeTable::left_behind_at(); never agreed either
    bool synchronous = false;                  // see observed_holders()
    uint64_t stored_lsn = 0;                   // see NodePosition; not agreed, because the heartbeats carry it
    std::optional<double> weight = {};         // set by an operator
    double configured_weight = 0;              // the configured weight that `weight` overrides
};

// The record of synchronous_mode; see SynchronousPromise. Servers are named by "host:port".
struct SavedPromise {
    uint64_t serial = 0; // grows with each change; 0 = the mode has never been on
    bool is_managed = false;
    std::string primary = {};
    uint32_t timeline = 0;
    std::string list = {};
    std::vector<std::string> holders = {};
    bool is_shared = false;
    bool operator==(const SavedPromise &) const = default;
};

struct SavedNodes {
    uint64_t epoch = 0;
    AcceptedHistory history = {};
    NodeNumber primary = kNoNodeNumber;
    uint32_t num_sync = 0; // for this field and the next, see observed_holders()
    bool synchronous_unknown = false;
    std::vector<SavedNode> nodes;
    SavedPromise promise = {};
    bool has_slots = false; // see NodeTable::has_slots(); only in the state file
    bool is_lost = false;   // the state file could not be read; see Lineage
};

} // namespace pgbalancer
