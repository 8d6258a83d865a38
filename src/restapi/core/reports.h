// reports.h: what the APIs show besides the nodes (shm/node_report.h): the pool, the load, events and operations.
//
// These functions only read shared memory. Nothing blocks or fails: a value not yet known keeps its default.
#pragma once

#include "common/json.h"
#include "config/config.h"
#include "shm/node_report.h"
#include "shm/shared_state.h"

#include <array>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns the sum of a counter or gauge over all workers.
uint64_t sum_of(const SharedState &shared, CounterShm WorkerCountersShm::*counter);
uint64_t errors_of_class(const SharedState &shared, size_t index); // an index of kErrorClasses

struct PoolReport {
    uint64_t capacity = 0;
    uint64_t active = 0;
    uint64_t open = 0; // includes the active connections
    uint64_t waiting = 0;
    uint64_t clients = 0;
    uint64_t relayed_clients = 0;
    uint64_t hits = 0;           // times that a client reused an open server connection
    uint64_t misses = 0;         // server connections that had to be opened
    int64_t longest_wait_us = 0; // among the clients that are waiting now

    // Pool capacity that no client is using: idle connections plus connections not yet opened.
    uint64_t unused() const { return capacity - active; }
    double utilization_percent() const;
    double hit_rate() const; // per cent
};
PoolReport read_pool(const SharedState &shared);

// Whether the node is part of a standby cluster, and serves no reads because of standby_cluster_max_lag.
bool lags_behind_other_site(const Config &config, const NodeReport &node);

// Formats like utc_time(), but returns nullopt for time 0.
std::optional<std::string> utc_text(int64_t wall_us, unsigned digits = 0);
double rounded(double value, int digits);
inline double us_to_ms(int64_t us) { return static_cast<double>(us) / 1000; }
inline double us_to_seconds(int64_t us) { return static_cast<double>(us) / 1e6; }

// ---- Query rates and their history. Pure: the caller supplies totals and times. ----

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
    double error_rate = 0;          // errors per query
    bool has_response_time = false; // false if no query has ended; avg_response_time_ms is then 0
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

// The load at one time.
struct LoadSample {
    struct Node {
        NodeNumber id{0}; // N of backend_*N
        double queries_per_second = 0;
    };
    int64_t time_us = 0; // monotonic
    LoadRates rates;
    std::vector<Node> nodes;
    uint64_t waiting = 0; // see PoolReport
    int64_t longest_wait_us = 0;
    std::array<double, kErrorClasses.size()> errors_per_second{};
};

// Keeps one sample for each interval of the last hour, oldest first.
class LoadHistory {
  public:
    static constexpr std::chrono::seconds kInterval{5};
    static constexpr std::chrono::seconds kLength{3600};

    // Replaces the newest sample if that is of the same interval. The higher `waiting` and `longest_wait_us` stay, so
    // that a short queue remains visible.
    void add(LoadSample sample);
    const std::deque<LoadSample> &samples() const { return samples_; }

  private:
    std::deque<LoadSample> samples_;
};

// ---- JSON, in the form that all responses use ----

// Returns backend_tagsN of the node at that index. The object is empty if a reload has just added the node and this
// process's configuration does not have it yet.
Json tags_json(const Config &config, int node);

// Returns the number (N of backend_*N) of the node at that index, or null if there is none.
Json node_id_json(const SharedState &shared, int index);
Json event_json(const SharedState &shared, const Event &event);
Json operation_json(const SharedState &shared, const Operation &operation);

} // namespace pgbalancer
