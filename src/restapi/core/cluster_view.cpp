#include "restapi/core/cluster_view.h"

#include "common/clock.h"
#include "common/timestamp.h"

#include <algorithm>
#include <cmath>
#include <numeric>
#include <string>

namespace pgbalancer {

uint64_t sum_of(const SharedState &shared, CounterShm WorkerCountersShm::*counter) {
    uint64_t sum = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        sum += (shared.worker(i).counters.*counter).load(std::memory_order_relaxed);
    }
    return sum;
}

double PoolView::utilization_percent() const {
    return capacity == 0 ? 0 : rounded(100 * static_cast<double>(active) / static_cast<double>(capacity), 2);
}

double PoolView::hit_rate() const {
    const uint64_t all = hits + misses;
    return all == 0 ? 0 : rounded(100 * static_cast<double>(hits) / static_cast<double>(all), 2);
}

PoolView read_pool(const SharedState &shared) {
    PoolView pool;
    pool.capacity = uint64_t{shared.sizes().workers} * shared.sizes().max_pool;
    pool.active = std::min(sum_of(shared, &WorkerCountersShm::active_connections), pool.capacity);
    pool.open = std::clamp(sum_of(shared, &WorkerCountersShm::server_connections), pool.active, pool.capacity);
    pool.waiting = sum_of(shared, &WorkerCountersShm::waiting);
    pool.clients = shared.clients_total();
    pool.hits = sum_of(shared, &WorkerCountersShm::reuses);
    pool.misses = sum_of(shared, &WorkerCountersShm::openings);
    const int64_t now = monotonic_now_us();
    for (int i = 0; i < shared.worker_count(); i++) {
        const auto since =
            static_cast<int64_t>((shared.worker(i).counters.oldest_wait_us).load(std::memory_order_relaxed));
        pool.longest_wait_us = since == 0 ? pool.longest_wait_us : std::max(pool.longest_wait_us, now - since);
    }
    return pool;
}

std::optional<std::string> utc_text(int64_t wall_us, unsigned digits) {
    return wall_us == 0 ? std::nullopt : std::optional(utc_time(wall_us, digits));
}

double rounded(double value, int digits) {
    const double scale = std::pow(10, digits);
    return std::round(value * scale) / scale;
}

} // namespace pgbalancer
