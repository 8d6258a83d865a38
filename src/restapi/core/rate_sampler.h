// rate_sampler.h: computes recent rates from the counters in shared memory. Pure: the caller supplies totals and times.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

namespace pgbalancer {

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

} // namespace pgbalancer
