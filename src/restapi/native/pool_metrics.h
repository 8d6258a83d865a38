// pool_metrics.h: the metrics by database and user, summed over the workers at the time of the scrape.
//
// The first `max_pools` rows of the pools' table have their own series, and all later rows share one. A pool keeps its
// row for as long as the service runs, so no counter moves from one series to another.
#pragma once

#include "restapi/http/metrics_text.h"
#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <map>
#include <string>
#include <utility>

namespace pgbalancer {

// Returns the label `le` of a bucket of DurationsShm.
std::string bucket_bound(size_t bucket);

class PoolMetrics {
  public:
    PoolMetrics(const SharedState &shared, int max_pools);
    void write(MetricsText &text) const;

  private:
    struct Histogram {
        std::array<uint64_t, kDurationBoundsMs.size() + 1> counts{};
        uint64_t sum_ms = 0;

        void add(const DurationsShm &durations);
    };
    struct Sums {
        Histogram waited, executed;
        std::array<uint64_t, kTimeoutNames.size()> timeouts{};
        std::array<uint64_t, kPinReasonNames.size()> pinned{};
        uint64_t clients = 0, waiting = 0, active = 0, idle_in_transaction = 0, idle_and_pinned = 0;

        void add(const PoolMetricsShm &metrics);
    };
    void write_clients(MetricsText &text) const;
    void write_histogram(MetricsText &text, Histogram Sums::*histogram) const;

    // By database and user, as the labels show them. Names that look the same there share a series.
    std::map<std::pair<std::string, std::string>, Sums> pools_;
};

} // namespace pgbalancer
