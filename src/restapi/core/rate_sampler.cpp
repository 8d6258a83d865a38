#include "restapi/core/rate_sampler.h"

#include <algorithm>

namespace pgbalancer {

void RateSampler::add(int64_t monotonic_us, const LoadTotals &totals) {
    samples_[count_ % samples_.size()] = {.time_us = monotonic_us, .totals = totals};
    count_++;
}

LoadRates RateSampler::rates() const {
    if (count_ < 2) {
        return {};
    }
    const Sample &last = samples_[(count_ - 1) % samples_.size()];
    const Sample &first = samples_[(count_ - std::min(count_, samples_.size())) % samples_.size()];
    const auto grown = [&](uint64_t LoadTotals::*member) {
        // Counters restart from zero when another node takes over the slot, so treat a decrease as no growth.
        return static_cast<double>(std::max(last.totals.*member, first.totals.*member) - first.totals.*member);
    };
    const double seconds = static_cast<double>(last.time_us - first.time_us) / 1e6;
    const double queries = grown(&LoadTotals::queries);
    const double timed = grown(&LoadTotals::timed);
    return {.queries_per_second = seconds > 0 ? queries / seconds : 0,
            .avg_response_time_ms = timed > 0 ? grown(&LoadTotals::time_us) / timed / 1000 : 0,
            .error_rate = queries > 0 ? std::min(grown(&LoadTotals::errors) / queries, 1.0) : 0};
}

} // namespace pgbalancer
