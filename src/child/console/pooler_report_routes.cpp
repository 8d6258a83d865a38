// pooler_report_routes.cpp: SHOW POOL_ROUTES, POOL_PROBES and POOL_BACKEND_STATS, and EXPLAIN ROUTE.
#include "child/base/worker_state.h"
#include "child/console/asker.h"
#include "child/console/pooler_report.h"
#include "child/state/pending_setting.h"
#include "child/state/probe.h"
#include "child/state/setting_names.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

using Counter = CounterShm NodeCountersShm::*;

NodeSnapshot snapshot_of(const SharedState &shared, int node) {
    NodeSnapshot snapshot;
    (void)shared.read_node(node, snapshot); // an entry that is being written leaves the snapshot empty
    return snapshot;
}

// Sums one of a node's counters over all workers.
template <class Read> uint64_t sum(const SharedState &shared, int node, Read read) {
    uint64_t total = 0;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        total += read(shared.node_counters(worker, node)).load(std::memory_order_relaxed);
    }
    return total;
}

constexpr std::string_view kRouteColumns[] = {"node_id", "hostname", "port", "role", "reason", "count"};

// Returns a row for each node and each reason for which the node has been chosen so far.
PoolerRows route_rows(const Asker &asker, std::string_view) {
    const SharedState &shared = asker.worker.shared();
    PoolerRows rows;
    for (int i = 0; i < shared.node_count(); i++) {
        const NodeSnapshot node = snapshot_of(shared, i);
        for (size_t reason = 0; reason < kRouteReasons; reason++) {
            const uint64_t count = sum(
                shared, i, [reason](const NodeCountersShm &counters) -> auto & { return counters.routed[reason]; });
            if (count > 0) {
                rows.push_back({std::to_string(node.id), std::string(node.hostname.view()), std::to_string(node.port),
                                std::string(name_of(node.role)),
                                std::string(route_reason_text(static_cast<RouteReason>(reason))),
                                std::to_string(count)});
            }
        }
    }
    return rows;
}

constexpr std::string_view kProbeColumns[] = {"cause", "count"};

// Only the session's own database is shown, because its user must not see function names from other databases.
PoolerRows probe_rows(const Asker &asker, std::string_view) {
    PoolerRows rows;
    for (NamedCount &probes : asker.worker.shared().counts(Counted::probes)) {
        if (probes.database == asker.database) {
            rows.push_back({std::move(probes.name), std::to_string(probes.count)});
        }
    }
    return rows;
}

constexpr std::string_view kBackendStatsColumns[] = {"node_id",    "hostname",   "port",       "status",     "role",
                                                     "select_cnt", "insert_cnt", "update_cnt", "delete_cnt", "ddl_cnt",
                                                     "other_cnt",  "panic_cnt",  "fatal_cnt",  "error_cnt"};

constexpr Counter kBackendStats[] = {&NodeCountersShm::selects, &NodeCountersShm::inserts, &NodeCountersShm::updates,
                                     &NodeCountersShm::deletes, &NodeCountersShm::ddl,     &NodeCountersShm::others,
                                     &NodeCountersShm::panics,  &NodeCountersShm::fatals,  &NodeCountersShm::errors};

PoolerRows backend_stats_rows(const Asker &asker, std::string_view) {
    const SharedState &shared = asker.worker.shared();
    PoolerRows rows;
    for (int i = 0; i < shared.node_count(); i++) {
        const NodeSnapshot node = snapshot_of(shared, i);
        if (node.status == NodeStatus::removed) {
            continue;
        }
        PoolerRow &row = rows.emplace_back(PoolerRow{std::to_string(node.id), std::string(node.hostname.view()),
                                                     std::to_string(node.port), std::string(name_of(node.status)),
                                                     std::string(name_of(node.role))});
        for (const Counter counter : kBackendStats) {
            row.emplace_back(std::to_string(sum(
                shared, i, [counter](const NodeCountersShm &counters) -> auto & { return counters.*counter; })));
        }
    }
    return rows;
}

constexpr std::string_view kExplainColumns[] = {"node_id", "hostname", "port", "role", "reason", "probe"};

std::optional<std::string> explained_probe(const Asker &asker, CachedStatement &statement, std::string_view text) {
    const uint32_t effects = statement.effects(asker.facts);
    const bool has_role = asker.settings.find("role") != nullptr;
    std::string cause = probe_cause(statement.what(), effects, asker.facts);
    if (cause.empty() || tells_what_it_sets(statement.what(), effects, without_comments(text), has_role)) {
        return std::nullopt;
    }
    return cause;
}

// Shows where the statement would go now. The choice is not kept, so a random choice may differ next time.
PoolerRows explain_rows(const Asker &asker, std::string_view text) {
    Worker &worker = asker.worker;
    const LoadBalancing &how = worker.routing().how();
    const StatementRef statement = worker.statements().classify(text, asker.lex_rules);
    const RoutingNeed need = worker.need_of(*statement, asker.facts, text, asker.settings);
    RouteSession state = asker.route;
    state.changed_us = worker.last_change_us();
    Route route = decide_route(need, state, worker.topology(), how, worker.global_mark_us(), worker.dice().roll());
    if (asker.node >= 0) {
        route.node = asker.node;
    }
    const std::string reason = describe_reason(route, asker.facts);
    const std::optional<std::string> probe = explained_probe(asker, *statement, text);
    if (route.node < 0) {
        return {{std::nullopt, std::nullopt, std::nullopt, std::nullopt, reason, probe}};
    }
    const NodeSnapshot node = snapshot_of(worker.shared(), route.node);
    return {{std::to_string(node.id), std::string(node.hostname.view()), std::to_string(node.port),
             std::string(name_of(node.role)), reason, probe}};
}

} // namespace

constinit const PoolerReport kRoutesReport{.columns = kRouteColumns, .rows = route_rows};
constinit const PoolerReport kProbesReport{.columns = kProbeColumns, .rows = probe_rows};
constinit const PoolerReport kBackendStatsReport{.columns = kBackendStatsColumns, .rows = backend_stats_rows};
constinit const PoolerReport kExplainRouteReport{.columns = kExplainColumns, .rows = explain_rows};

} // namespace pgbalancer
