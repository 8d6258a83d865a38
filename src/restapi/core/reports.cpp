#include "restapi/core/reports.h"

#include "common/clock.h"
#include "common/text.h"
#include "config/other_site.h"
#include "restapi/http/http_message.h"
#include "shm/names.h"

#include <algorithm>
#include <cmath>
#include <string>

namespace pgbalancer {

uint64_t sum_of(const SharedState &shared, CounterShm WorkerCountersShm::*counter) {
    uint64_t sum = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        sum += (shared.worker(i).counters.*counter).load(std::memory_order_relaxed);
    }
    return sum;
}

uint64_t errors_of_class(const SharedState &shared, size_t index) {
    uint64_t sum = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        sum += shared.worker(i).counters.errors_by_class[index].load(std::memory_order_relaxed);
    }
    return sum;
}

double PoolReport::utilization_percent() const {
    return capacity == 0 ? 0 : rounded(100 * static_cast<double>(active) / static_cast<double>(capacity), 2);
}

double PoolReport::hit_rate() const {
    const uint64_t all = hits + misses;
    return all == 0 ? 0 : rounded(100 * static_cast<double>(hits) / static_cast<double>(all), 2);
}

PoolReport read_pool(const SharedState &shared) {
    PoolReport pool;
    pool.capacity = uint64_t{shared.sizes().workers} * shared.max_pool();
    pool.active = std::min(sum_of(shared, &WorkerCountersShm::active_connections), pool.capacity);
    pool.open = std::clamp(sum_of(shared, &WorkerCountersShm::server_connections), pool.active, pool.capacity);
    pool.waiting = sum_of(shared, &WorkerCountersShm::waiting) + sum_of(shared, &WorkerCountersShm::waiting_logins);
    for (int row = 0; row < shared.pool_rows(); row++) {
        pool.waiting += held_clients_of(shared, row);
    }
    pool.clients = shared.clients_total();
    pool.relayed_clients = sum_of(shared, &WorkerCountersShm::relayed_clients);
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

bool lags_behind_other_site(const Config &config, const NodeReport &node) {
    return is_standby_cluster(config) && node.position.exceeds_site_lag;
}

std::optional<std::string> utc_text(int64_t wall_us, unsigned digits) {
    return wall_us == 0 ? std::nullopt : std::optional(utc_time(wall_us, digits));
}

double rounded(double value, int digits) {
    const double scale = std::pow(10, digits);
    return std::round(value * scale) / scale;
}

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
            .error_rate = queries > 0 ? std::min(grown(&LoadTotals::errors) / queries, 1.0) : 0,
            .has_response_time = timed > 0};
}

void LoadHistory::add(LoadSample sample) {
    using std::chrono::microseconds;
    const microseconds now(sample.time_us);
    if (!samples_.empty() && microseconds(samples_.back().time_us) / kInterval == now / kInterval) {
        sample.waiting = std::max(sample.waiting, samples_.back().waiting);
        sample.longest_wait_us = std::max(sample.longest_wait_us, samples_.back().longest_wait_us);
        samples_.pop_back();
    }
    samples_.push_back(std::move(sample));
    while (now - microseconds(samples_.front().time_us) > kLength) {
        samples_.pop_front();
    }
}

Json tags_json(const Config &config, int node) {
    Json tags = Json::object();
    if (const auto slot = static_cast<size_t>(node); slot < config.backends.size()) {
        for (const NodeTag &tag : config.backends[slot].tags.list()) {
            const auto *flag = std::get_if<bool>(&tag.value);
            const auto *number = std::get_if<double>(&tag.value);
            tags.set(tag.name.c_str(), flag != nullptr     ? Json(*flag)
                                       : number != nullptr ? number_json(*number)
                                                           : Json(std::get<std::string>(tag.value)));
        }
    }
    return tags;
}

Json node_id_json(const SharedState &shared, int index) {
    const NodeNumber id = id_of_node(shared, index);
    return !names_node(id) ? Json() : Json(id);
}

Json event_json(const SharedState &shared, const Event &event) {
    const bool moves_primary = event.type == EventType::failover || event.type == EventType::switchover ||
                               event.type == EventType::takeover || event.type == EventType::follow;
    const bool ends_operation = moves_primary || event.type == EventType::recovery || event.type == EventType::restart;
    const bool about_primary = moves_primary || event.type == EventType::primary_changed;
    return Json::object({{"id", event.number},
                         {"timestamp", utc_text(event.time_us)},
                         {"type", name_of(event.type)},
                         {"node_id", node_id_json(shared, event.node)},
                         {"old_primary", about_primary ? node_id_json(shared, event.old_primary) : Json()},
                         {"new_primary", about_primary ? node_id_json(shared, event.node) : Json()},
                         {"reason", event.text.view()},
                         {"duration_seconds", ends_operation ? Json(us_to_seconds(event.duration_us)) : Json()},
                         {"epoch", event.epoch},
                         {"pgbalancer_id", event.peer < 0 ? Json() : Json(event.peer)}});
}

Json operation_json(const SharedState &shared, const Operation &operation) {
    const int64_t end = operation.ended_us != 0 ? operation.ended_us : wall_now_us();
    return Json::object({{"operation_id", operation.id},
                         {"type", name_of(operation.kind)},
                         {"status", name_of(operation.state)},
                         {"percent", operation.percent},
                         {"phase", operation.phase.view()},
                         {"message", operation.message.view()},
                         {"node_id", node_id_json(shared, operation.node)},
                         {"old_primary", node_id_json(shared, operation.old_primary)},
                         {"start_time", utc_text(operation.started_us)},
                         {"end_time", utc_text(operation.ended_us)},
                         {"duration_seconds", us_to_seconds(end - operation.started_us)},
                         {"held_seconds", us_to_seconds(operation.waited_us())}});
}

} // namespace pgbalancer
