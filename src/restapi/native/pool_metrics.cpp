#include "restapi/native/pool_metrics.h"

#include "common/text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr const char *kOtherPools = "(other)";

template <size_t N> void add_counters(std::array<uint64_t, N> &sums, const std::array<CounterShm, N> &counters) {
    for (size_t i = 0; i < N; i++) {
        sums[i] += counters[i].load(std::memory_order_relaxed);
    }
}

} // namespace

std::string bucket_bound(size_t bucket) {
    if (bucket == kDurationBoundsMs.size()) {
        return "+Inf";
    }
    const uint32_t ms = kDurationBoundsMs[bucket];
    const std::string text = std::to_string(ms / 1000) + "." + std::to_string(1000 + ms % 1000).substr(1);
    return text.substr(0, std::max(text.find_last_not_of('0'), text.find('.') + 1) + 1);
}

void PoolMetrics::Histogram::add(const DurationsShm &durations) {
    add_counters(counts, durations.counts);
    sum_ms += durations.sum_ms;
}

void PoolMetrics::Sums::add(const PoolMetricsShm &metrics) {
    waited.add(metrics.waited);
    executed.add(metrics.executed);
    add_counters(timeouts, metrics.timeouts);
    add_counters(pinned, metrics.pinned);
    waiting += metrics.held;
    active += metrics.active;
    idle_in_transaction += metrics.idle_in_transaction;
    idle_and_pinned += metrics.idle_and_pinned;
}

PoolMetrics::PoolMetrics(const SharedState &shared, int max_pools) {
    const int rows = shared.pool_rows();
    Sums *others = rows > max_pools ? &pools_[{kOtherPools, kOtherPools}] : nullptr;
    for (int row = 0; row < rows; row++) {
        PoolName name;
        if (row < max_pools && !shared.pool_row(row).name.read(name)) {
            continue;
        }
        Sums &sums = row < max_pools ? pools_[{visible(name.database.view()), visible(name.user.view())}] : *others;
        sums.clients += shared.pool_total(row, &PoolCountersShm::clients);
        sums.waiting += shared.pool_total(row, &PoolCountersShm::waiting);
        for (int worker = 0; row <= kOwnMetricsRows && worker < shared.worker_count(); worker++) {
            sums.add(shared.pool_metrics(worker, row));
        }
    }
}

void PoolMetrics::write(MetricsText &text) const {
    write_clients(text);
    text.family("pool_wait_duration_seconds", MetricType::histogram,
                "Time that clients waited for a server connection, each time that they got one");
    write_histogram(text, &Sums::waited);
    text.family("pool_query_duration_seconds", MetricType::histogram,
                "Time from sending a query or batch to the end of its answer, by database and user");
    write_histogram(text, &Sums::executed);
    text.family("pool_timeouts", MetricType::counter, "Waits and sessions that a time limit has ended, by parameter");
    for (const auto &[name, sums] : pools_) {
        for (size_t i = 0; i < kTimeoutNames.size(); i++) {
            text.sample({{"database", name.first}, {"user", name.second}, {"timeout", kTimeoutNames[i]}},
                        sums.timeouts[i]);
        }
    }
    text.family("pool_pinned_connections", MetricType::gauge,
                "Server connections that a session keeps between transactions; only reasons that occur have a sample");
    for (const auto &[name, sums] : pools_) {
        for (size_t i = 0; i < kPinReasonNames.size(); i++) {
            if (sums.pinned[i] > 0) {
                text.sample({{"database", name.first}, {"user", name.second}, {"reason", kPinReasonNames[i]}},
                            sums.pinned[i]);
            }
        }
    }
}

void PoolMetrics::write_clients(MetricsText &text) const {
    text.family("pool_clients", MetricType::gauge, "Clients by database, user and state");
    for (const auto &[name, sums] : pools_) {
        const std::pair<std::string_view, uint64_t> states[] = {{"waiting", sums.waiting},
                                                                {"idle_in_transaction", sums.idle_in_transaction},
                                                                {"pinned", sums.idle_and_pinned},
                                                                {"active", sums.active},
                                                                {"idle", sums.clients}};
        // Some gauges are as old as the last tick. The states must still add up to the number of clients.
        uint64_t left = sums.clients;
        for (const auto &[state, count] : states) {
            text.sample({{"database", name.first}, {"user", name.second}, {"state", state}}, std::min(count, left));
            left -= std::min(count, left);
        }
    }
}

void PoolMetrics::write_histogram(MetricsText &text, Histogram Sums::*histogram) const {
    for (const auto &[name, sums] : pools_) {
        const MetricLabel database{"database", name.first};
        const MetricLabel user{"user", name.second};
        uint64_t count = 0;
        for (size_t i = 0; i < (sums.*histogram).counts.size(); i++) {
            count += (sums.*histogram).counts[i];
            text.sample("_bucket", {database, user, {"le", bucket_bound(i)}}, static_cast<double>(count));
        }
        text.sample("_sum", {database, user}, static_cast<double>((sums.*histogram).sum_ms) / 1000);
        text.sample("_count", {database, user}, static_cast<double>(count));
    }
}

} // namespace pgbalancer
