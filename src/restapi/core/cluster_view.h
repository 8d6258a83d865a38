// cluster_view.h: snapshots of shared memory for the REST API: nodes, server connections and totals.
//
// Runs in the REST API process and only reads. Nothing blocks or fails: a value not yet known keeps its default.
#pragma once

#include "shm/node_report.h"

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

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
