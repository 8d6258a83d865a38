#include "shm/node_report.h"

#include "common/clock.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>
#include <numeric>

namespace pgbalancer {

namespace {

uint64_t counter_value(const CounterShm &counter) { return counter.load(std::memory_order_relaxed); }

NodeTotals read_totals(const NodeCountersShm &counters) {
    NodeTotals totals;
    std::ranges::transform(counters.routed, totals.routed.begin(), counter_value);
    totals.selects = counter_value(counters.selects);
    totals.inserts = counter_value(counters.inserts);
    totals.updates = counter_value(counters.updates);
    totals.deletes = counter_value(counters.deletes);
    totals.ddl = counter_value(counters.ddl);
    totals.others = counter_value(counters.others);
    totals.errors = counter_value(counters.errors) + counter_value(counters.fatals) + counter_value(counters.panics);
    std::ranges::transform(counters.durations.counts, totals.durations.begin(), counter_value);
    totals.duration_ms = counter_value(counters.durations.sum_ms);
    totals.closings = counter_value(counters.closings); // read first, so closings never exceed openings
    totals.openings = counter_value(counters.openings);
    totals.waiting = counter_value(counters.waiting);
    return totals;
}

void count_connections(const SharedState &shared, std::vector<NodeReport> &nodes) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.used_slots(worker); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(worker, static_cast<int>(slot)).read(info, lease) || info.node < 0 ||
                static_cast<size_t>(info.node) >= nodes.size()) {
                continue;
            }
            ConnectionCounts &counts = nodes[static_cast<size_t>(info.node)].connections;
            counts.total++;
            counts.active += is_leased(lease.state) ? 1 : 0;
            counts.idle += lease.state == ConnectionState::idle ? 1 : 0;
        }
    }
}

// Sets the node's lag behind the current primary. Positions measured against an earlier primary are ignored.
void set_lag(const SharedState &shared, int primary, NodeReport &node) {
    if (node.is_primary) {
        node.lag_bytes = 0;
        node.lag_us = node.staleness_us = 0;
        return;
    }
    NodeSnapshot primary_snapshot;
    NodePosition primary_position;
    const NodePosition &position = node.position;
    if (primary < 0 || !shared.read_node(primary, primary_snapshot) || position.epoch != primary_snapshot.epoch) {
        return;
    }
    if (position.lsn != 0 && shared.read_position(primary, primary_position) && primary_position.lsn != 0) {
        node.lag_bytes = position.lag_bytes;
    }
    if (position.delay_us >= 0) {
        node.lag_us = position.delay_us;
    }
    if (position.fresh_until_us != 0) {
        node.staleness_us = monotonic_now_us() - position.fresh_until_us;
    }
}

void set_site_lag(NodeReport &node) {
    const NodePosition &position = node.position;
    if (position.site_lag_bytes >= 0) {
        node.site_lag_bytes = position.site_lag_bytes;
    }
    if (position.site_lag_us >= 0) {
        node.site_lag_us = position.site_lag_us;
    }
}

NodeReport report_of_node(const SharedState &shared, int index, int primary) {
    NodeReport node;
    node.index = index;
    node.is_primary = index == primary;
    (void)shared.read_node(index, node.snapshot);
    (void)shared.read_observation(index, node.seen);
    (void)shared.read_position(index, node.position);
    (void)shared.read_details(index, node.details);
    (void)shared.read_logins(index, node.logins);
    node.detaches = shared.detaches(index);
    node.attaches = shared.attaches(index);
    set_lag(shared, primary, node);
    set_site_lag(node);
    node.is_in_standby_cluster = shared.other_site_state().contact != OtherSiteState::Contact::unknown;
    return node;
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

std::string NodeReport::servers_remark() const {
    return position.servers.has_several()
               ? fmt::format("{} standbys answer at this address, and the highest lag counts", position.servers.size())
               : std::string();
}

std::string NodeReport::site_lag_remark() const {
    if (!position.exceeds_site_lag || !is_up()) {
        return {};
    }
    return site_lag_us ? fmt::format("serves no reads: it is {} s behind the other site", *site_lag_us / 1'000'000)
                       : "serves no reads: its lag behind the other site is not known";
}

std::string_view role_name(const NodeSnapshot &node) {
    return node.standby_leader && node.role == NodeRole::primary ? "standby_leader" : name_of(node.role);
}

NodeReport read_node_report(const SharedState &shared, int index) {
    return report_of_node(shared, index, shared.primary_node());
}

std::vector<NodeReport> read_node_reports(const SharedState &shared) {
    std::vector<NodeReport> nodes;
    const int count = shared.node_count();
    const int primary = shared.primary_node(); // read once, so that at most one report shows a primary
    for (int i = 0; i < count; i++) {
        NodeReport &node = nodes.emplace_back(report_of_node(shared, i, primary));
        for (int worker = 0; worker < shared.worker_count(); worker++) {
            node.totals += read_totals(shared.node_counters(worker, i));
        }
    }
    count_connections(shared, nodes);
    std::erase_if(nodes, [](const NodeReport &node) { return node.snapshot.status == NodeStatus::removed; });
    return nodes;
}

std::string site_link_problem(const SharedState &shared) {
    using enum OtherSiteState::Contact;
    const OtherSiteState site = shared.other_site_state();
    if (site.contact == standbys) {
        return "the other site has no primary that answers";
    }
    const int leader = shared.has_standby_leader() ? shared.primary_node() : -1;
    NodeObservation seen;
    const bool is_cut_off = leader >= 0 && shared.read_observation(leader, seen) && !seen.receiving;
    if (site.contact == silent) {
        return is_cut_off ? "the other site cannot be reached, and the standby leader receives no WAL"
                          : "the other site cannot be reached";
    }
    return site.has_primary() && is_cut_off
               ? fmt::format("the standby leader receives no WAL, although the other site's primary {} answers",
                             host_and_port(site.host.view(), site.port))
               : "";
}

bool is_becoming_standby(const SharedState &shared, int index) {
    Operation last;
    if (!shared.read_operation(shared.last_operation(), last)) {
        return false;
    }
    constexpr int64_t kNextCheckUs = 2'000'000; // a health check must still show the result
    return (last.state == OperationState::running ||
            (last.state == OperationState::succeeded && wall_now_us() - last.ended_us < kNextCheckUs)) &&
           ((last.kind == OperationKind::recovery && last.node == index) ||
            (last.kind == OperationKind::switchover && last.old_primary == index));
}

int index_of_node(const SharedState &shared, NodeNumber id) {
    for (int i = 0; i < shared.node_count(); i++) {
        NodeSnapshot node;
        if (shared.read_node(i, node) && node.id == id && node.status != NodeStatus::removed) {
            return i;
        }
    }
    return -1;
}

NodeNumber id_of_node(const SharedState &shared, int index) {
    NodeSnapshot node;
    return index >= 0 && index < shared.node_count() && shared.read_node(index, node) ? node.id : kNoNodeNumber;
}

uint64_t held_clients_of(const SharedState &shared, int row) {
    uint64_t held = 0;
    // The further rows share one gauge, which says nothing about a single pool.
    for (int worker = 0; row < kOwnMetricsRows && worker < shared.worker_count(); worker++) {
        held += counter_value(shared.pool_metrics(worker, row).held);
    }
    return held;
}

uint64_t waiting_clients_of(const SharedState &shared, int row) {
    return shared.pool_total(row, &PoolCountersShm::waiting) + held_clients_of(shared, row);
}

} // namespace pgbalancer
