// cluster_view.h: snapshots of shared memory for the REST API: nodes, server connections and totals.
//
// Runs in the REST API process and only reads. Nothing blocks or fails: a value not yet known keeps its default.
#pragma once

#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

inline bool is_lent(ConnectionState state) {
    return state == ConnectionState::active || state == ConnectionState::pinned;
}

// The counters of one node, summed over all workers.
struct NodeTotals {
    std::array<uint64_t, kRouteReasonSlots> routed{};
    uint64_t selects = 0;
    uint64_t inserts = 0;
    uint64_t updates = 0;
    uint64_t deletes = 0;
    uint64_t ddl = 0;
    uint64_t others = 0;
    uint64_t errors = 0;
    std::array<uint64_t, kDurationBoundsMs.size() + 1> durations{}; // see DurationsShm
    uint64_t duration_ms = 0;                                       // sum of all durations
    uint64_t openings = 0; // server connections opened; `closings` counts those closed
    uint64_t closings = 0;
    uint64_t waiting = 0; // clients that wait for a connection to the node

    uint64_t writes() const { return inserts + updates + deletes + ddl; }
    uint64_t queries() const { return selects + writes() + others; }
    uint64_t timed() const;
    NodeTotals &operator+=(const NodeTotals &other);
};

struct ConnectionCounts {
    uint64_t active = 0;
    uint64_t idle = 0;
    uint64_t total = 0; // includes connections that are being opened or closed
};

struct NodeReport {
    int index = 0; // in the node table
    NodeSnapshot snapshot;
    NodeObservation seen;
    NodePosition position;
    NodeLogins logins;
    NodeTotals totals;
    ConnectionCounts connections;
    uint64_t detaches = 0;
    uint64_t attaches = 0;
    bool is_primary = false;
    // Replication lag behind the primary; nullopt if unknown.
    std::optional<uint64_t> lag_bytes;
    std::optional<double> lag_seconds;
};

// Reports all current nodes. Skips nodes that a reload has removed, although they stay in the node table.
std::vector<NodeReport> read_nodes(const SharedState &shared);
// Returns the index in the node table of the node with number `id` (N of backend_*N), or -1 if there is none.
int index_of_node(const SharedState &shared, int id);
// Returns the number (N of backend_*N) of the node at that index, or -1 if there is none.
int id_of_node(const SharedState &shared, int index);

// Returns the sum of a counter or gauge over all workers.
uint64_t sum_of(const SharedState &shared, CounterShm WorkerCountersShm::*counter);

struct PoolView {
    uint64_t capacity = 0;
    uint64_t active = 0;
    uint64_t open = 0; // includes the active connections
    uint64_t waiting = 0;
    uint64_t clients = 0;
    uint64_t hits = 0;           // times that a client reused an open server connection
    uint64_t misses = 0;         // server connections that had to be opened
    int64_t longest_wait_us = 0; // among the clients that are waiting now

    // Pool capacity that no client is using: idle connections plus connections not yet opened.
    uint64_t unused() const { return capacity - active; }
    double utilization_percent() const;
    double hit_rate() const; // per cent
};
PoolView read_pool(const SharedState &shared);

// Formats like utc_time(), but returns nullopt for time 0.
std::optional<std::string> utc_text(int64_t wall_us, unsigned digits = 0);
double rounded(double value, int digits);

} // namespace pgbalancer
