// reports.h: snapshots of shared memory for the REST API: nodes, server connections and totals.
//
// Runs in the REST API process and only reads. Nothing blocks or fails: a value not yet known keeps its default.
#pragma once

#include "common/json.h"
#include "config/config.h"
#include "shm/node_report.h"
#include "shm/shared_state.h"

#include <array>
#include <cstddef>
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

// PART
// finds a node by "host:port", for faces that do not use node numbers.

// Returns the index in the node table of the node with this address, as address_of() (shm/names.h) writes it. Host
// names match in any case, and IPv6 addresses in any form, with or without brackets.
std::optional<int> find_node_at(const SharedState &shared, std::string_view address);

// PART
// computes recent rates from the counters in shared memory. Pure: the caller supplies totals and times.

// The counters of one node, or of all nodes together.
struct LoadTotals {
    uint64_t queries = 0;
    uint64_t errors = 0;
    uint64_t timed = 0;   // queries whose duration was measured
    uint64_t time_us = 0; // total duration of the timed queries
};

struct LoadRates {
    double queries_per_second = 0;
    double avg_response_time_ms = 0;
    double error_rate = 0; // errors per query
};

// Keeps one sample of the totals per second, for the last ten seconds.
class RateSampler {
  public:
    void add(int64_t monotonic_us, const LoadTotals &totals);
    LoadRates rates() const;

  private:
    struct Sample {
        int64_t time_us = 0;
        LoadTotals totals;
    };
    std::array<Sample, 11> samples_{};
    size_t count_ = 0;
};

// PART
// numbers and node tags as JSON values. Pure.

// Returns a JSON integer for a whole number whose magnitude is below 2^53, otherwise a JSON real.
Json number_json(double value);

// Returns backend_tagsN of the node at that index. The object is empty if a reload has just added the node and this
// process's configuration does not have it yet.
Json tags_json(const Config &config, int node);

// PART
// events and operations as JSON, in the form that all responses use.

Json event_json(const SharedState &shared, const Event &event);
Json operation_json(const SharedState &shared, const Operation &operation);

} // namespace pgbalancer
