#include "restapi/core/cluster_view.h"

#include "common/clock.h"
#include "common/timestamp.h"

#include <algorithm>
#include <cmath>
#include <numeric>
#include <string>

namespace pgbalancer {

namespace {

uint64_t read(const CounterShm &counter) { return counter.load(std::memory_order_relaxed); }

NodeTotals read_totals(const NodeCountersShm &counters) {
    NodeTotals totals;
    std::ranges::transform(counters.routed, totals.routed.begin(), read);
    totals.selects = read(counters.selects);
    totals.inserts = read(counters.inserts);
    totals.updates = read(counters.updates);
    totals.deletes = read(counters.deletes);
    totals.ddl = read(counters.ddl);
    totals.others = read(counters.others);
    totals.errors = read(counters.errors) + read(counters.fatals) + read(counters.panics);
    std::ranges::transform(counters.durations.counts, totals.durations.begin(), read);
    totals.duration_ms = read(counters.durations.sum_ms);
    totals.closings = read(counters.closings); // read first, so closings never exceed openings
    totals.openings = read(counters.openings);
    totals.waiting = read(counters.waiting);
    return totals;
}

void count_connections(const SharedState &shared, std::vector<NodeReport> &nodes) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.sizes().max_pool; slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(worker, static_cast<int>(slot)).read(info, lease) || info.node < 0 ||
                static_cast<size_t>(info.node) >= nodes.size()) {
                continue;
            }
            ConnectionCounts &counts = nodes[static_cast<size_t>(info.node)].connections;
            counts.total++;
            counts.active += is_lent(lease.state) ? 1 : 0;
            counts.idle += lease.state == ConnectionState::idle ? 1 : 0;
        }
    }
}

// Sets each node's lag behind the current primary. Positions measured against an earlier primary are ignored.
void find_lags(std::vector<NodeReport> &nodes, int primary) {
    if (primary < 0) {
        return;
    }
    const NodeReport &leader = nodes[static_cast<size_t>(primary)];
    for (NodeReport &node : nodes) {
        if (node.is_primary) {
            node.lag_bytes = 0;
            node.lag_seconds = 0;
        } else if (node.position.epoch == leader.snapshot.epoch && node.position.lsn != 0) {
            if (leader.position.lsn != 0) {
                node.lag_bytes = node.position.lag_bytes;
            }
            if (node.position.delay_us >= 0) {
                node.lag_seconds = rounded(static_cast<double>(node.position.delay_us) / 1e6, 6);
            }
        }
    }
}

} // namespace

NodeTotals &NodeTotals::operator+=(const NodeTotals &other) {
    for (size_t i = 0; i < routed.size(); i++) {
        routed[i] += other.routed[i];
    }
    selects += other.selects;
    inserts += other.inserts;
    updates += other.updates;
    deletes += other.deletes;
    ddl += other.ddl;
    others += other.others;
    errors += other.errors;
    for (size_t i = 0; i < durations.size(); i++) {
        durations[i] += other.durations[i];
    }
    duration_ms += other.duration_ms;
    openings += other.openings;
    closings += other.closings;
    waiting += other.waiting;
    return *this;
}

uint64_t NodeTotals::timed() const { return std::accumulate(durations.begin(), durations.end(), uint64_t{0}); }

std::vector<NodeReport> read_nodes(const SharedState &shared) {
    std::vector<NodeReport> nodes(static_cast<size_t>(shared.node_count()));
    const int primary = shared.primary_node();
    for (int i = 0; i < static_cast<int>(nodes.size()); i++) {
        NodeReport &node = nodes[static_cast<size_t>(i)];
        node.index = i;
        (void)shared.read_node(i, node.snapshot);
        (void)shared.read_observation(i, node.seen);
        (void)shared.read_position(i, node.position);
        (void)shared.read_logins(i, node.logins);
        node.is_primary = i == primary;
        node.detaches = shared.detaches(i);
        node.attaches = shared.attaches(i);
        for (int worker = 0; worker < shared.worker_count(); worker++) {
            node.totals += read_totals(shared.node_counters(worker, i));
        }
    }
    count_connections(shared, nodes);
    find_lags(nodes, primary);
    std::erase_if(nodes, [](const NodeReport &node) { return node.snapshot.status == NodeStatus::removed; });
    return nodes;
}

int index_of_node(const SharedState &shared, int id) {
    for (int i = 0; i < shared.node_count(); i++) {
        NodeSnapshot node;
        if (shared.read_node(i, node) && node.id == id && node.status != NodeStatus::removed) {
            return i;
        }
    }
    return -1;
}

int id_of_node(const SharedState &shared, int index) {
    NodeSnapshot node;
    return index >= 0 && index < shared.node_count() && shared.read_node(index, node) ? node.id : -1;
}

uint64_t sum_of(const SharedState &shared, CounterShm WorkerCountersShm::*counter) {
    uint64_t sum = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        sum += read(shared.worker(i).counters.*counter);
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
        const auto since = static_cast<int64_t>(read(shared.worker(i).counters.oldest_wait_us));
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
