#include "child/console/pooler_report.h"

#include "child/base/worker_state.h"
#include "child/console/pooler_commands.h"
#include "child/state/pending_setting.h"
#include "child/state/probe.h"
#include "child/state/setting_names.h"
#include "common/clock.h"
#include "common/timestamp.h"
#include "config.h"
#include "config/config_loader.h"
#include "shm/names.h"
#include "shm/watchdog_report.h"

#include <chrono>
#include <cstdio>
#include <ctime>

namespace pgbalancer {

std::string time_text(int64_t us) {
    if (us == 0) {
        return {};
    }
    const time_t seconds = us / 1000000;
    tm parts{};
    gmtime_r(&seconds, &parts);
    char text[32];
    const size_t n = strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S+00", &parts);
    return {text, n};
}

// PART
// SHOW POOL_NODES and POOL_HEALTH_CHECK_STATS, which list the nodes.

namespace {

// Returns the server's status at the last health check, regardless of how pgbalancer uses the node.
std::string seen_status_text(const NodeObservation &seen) {
    switch (seen.outcome) {
    case ProbeOutcome::none: return "unknown";
    case ProbeOutcome::answered:
    case ProbeOutcome::alive: return "up";
    case ProbeOutcome::starting: return "starting";
    case ProbeOutcome::failed: return "down";
    }
    return {};
}

std::string seen_role_text(const NodeObservation &seen) {
    if (seen.outcome != ProbeOutcome::answered) {
        return "unknown";
    }
    return seen.in_recovery ? "standby" : "primary";
}

std::string decimal_text(double value, int digits) {
    char text[64];
    const int n = snprintf(text, sizeof text, "%.*f", digits, value);
    return {text, static_cast<size_t>(n)};
}

std::string milliseconds_text(double us) { return decimal_text(us / 1000, 3); }

double per(double total, uint64_t count) { return count == 0 ? 0 : total / static_cast<double>(count); }

struct KnownNode {
    NodeSnapshot snapshot;
    NodeObservation seen;
    NodePosition position;
};

std::vector<KnownNode> read_nodes(const SharedState &shared) {
    std::vector<KnownNode> nodes(static_cast<size_t>(shared.node_count()));
    for (int i = 0; i < shared.node_count(); i++) {
        KnownNode &node = nodes[static_cast<size_t>(i)];
        // An entry that was never written, or is being written, keeps its defaults, which mean "unknown".
        (void)shared.read_node(i, node.snapshot);
        (void)shared.read_observation(i, node.seen);
        (void)shared.read_position(i, node.position);
    }
    return nodes;
}

constexpr std::string_view kNodeColumns[] = {"node_id", "hostname", "port", "status", "pg_status", "lb_weight", "role",
                                             "pg_role", "select_cnt", "load_balance_node", "replication_delay",
                                             "replication_state", "replication_sync_state", "last_status_change",
                                             // pgbalancer's own columns
                                             "replication_delay_seconds", "staleness_seconds", "tags"};

std::string seconds_text(int64_t us) { return decimal_text(static_cast<double>(us) / 1e6, 6); }

struct ReplicationText {
    std::optional<std::string> bytes;
    std::optional<std::string> seconds;
    std::optional<std::string> staleness; // an upper bound for how far the node's data is out of date
};

// Formats a standby's lag. An unknown value stays nullopt, and is shown as NULL.
ReplicationText replication_text(const NodePosition &node, const NodePosition &primary) {
    ReplicationText text;
    if (node.epoch != primary.epoch || node.lsn == 0) {
        return text;
    }
    if (primary.lsn != 0) {
        text.bytes = std::to_string(node.lag_bytes);
    }
    if (node.delay_us >= 0) {
        text.seconds = seconds_text(node.delay_us);
    }
    if (node.fresh_until_us != 0) {
        const auto now = std::chrono::duration_cast<std::chrono::microseconds>(monotonic_now());
        text.staleness = seconds_text(now.count() - node.fresh_until_us);
    }
    return text;
}

// Returns the number of SELECTs sent to the node, summed over all workers.
uint64_t selects_of(const SharedState &shared, int node) {
    uint64_t count = 0;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        count += shared.node_counters(worker, node).selects.load(std::memory_order_relaxed);
    }
    return count;
}

PoolerRows node_rows(const Asker &asker, std::string_view) {
    Worker &worker = asker.worker;
    const int chosen = asker.route.chosen;
    const std::vector<KnownNode> nodes = read_nodes(worker.shared());
    const int primary = worker.shared().primary_node();
    NodePosition primary_position;
    if (primary >= 0) {
        primary_position = nodes[static_cast<size_t>(primary)].position;
        primary_position.epoch = nodes[static_cast<size_t>(primary)].snapshot.epoch;
    }
    // Show the weights that routing uses: the tag noloadbalance sets a node's weight to 0.
    const Topology &topology = worker.topology();
    const auto weight_of = [&](size_t i) {
        const bool there = i < static_cast<size_t>(topology.size()) && nodes[i].snapshot.status != NodeStatus::removed;
        return there ? topology[static_cast<int>(i)].weight : 0;
    };
    double weights = 0;
    for (size_t i = 0; i < nodes.size(); i++) {
        weights += weight_of(i);
    }
    PoolerRows rows;
    for (size_t i = 0; i < nodes.size(); i++) {
        const NodeSnapshot &node = nodes[i].snapshot;
        if (node.status == NodeStatus::removed) {
            continue;
        }
        const NodePosition &position = nodes[i].position;
        const ReplicationText replication = static_cast<int>(i) == primary
                                                ? ReplicationText{.bytes = "0", .seconds = "0", .staleness = "0"}
                                                : replication_text(position, primary_position);
        rows.push_back({std::to_string(node.id), std::string(node.hostname.view()), std::to_string(node.port),
                        std::string(name_of(node.status)), seen_status_text(nodes[i].seen),
                        decimal_text(weights == 0 ? 0 : weight_of(i) / weights, 6), std::string(name_of(node.role)),
                        seen_role_text(nodes[i].seen), std::to_string(selects_of(worker.shared(), static_cast<int>(i))),
                        static_cast<int>(i) == chosen ? "true" : "false", replication.bytes,
                        std::string(position.replication_state.view()),
                        std::string(position.replication_sync_state.view()), time_text(node.last_status_change_us),
                        replication.seconds, replication.staleness,
                        i < worker.config().backends.size() ? worker.config().backends[i].tags.text() : ""});
    }
    return rows;
}

constexpr std::string_view kHealthCheckColumns[] = {"node_id",
                                                    "hostname",
                                                    "port",
                                                    "status",
                                                    "role",
                                                    "last_status_change",
                                                    "total_count",
                                                    "success_count",
                                                    "fail_count",
                                                    "skip_count",
                                                    "retry_count",
                                                    "average_retry_count",
                                                    "max_retry_count",
                                                    "max_duration",
                                                    "min_duration",
                                                    "average_duration",
                                                    "last_health_check",
                                                    "last_successful_health_check",
                                                    "last_skip_health_check",
                                                    "last_failed_health_check"};

// Durations are in milliseconds, and cover successful checks only. No check is ever skipped.
PoolerRows health_check_rows(const Asker &asker, std::string_view) {
    PoolerRows rows;
    for (const KnownNode &known : read_nodes(asker.worker.shared())) {
        const NodeSnapshot &node = known.snapshot;
        if (node.status == NodeStatus::removed) {
            continue;
        }
        const NodeObservation &seen = known.seen;
        rows.push_back({std::to_string(node.id),
                        std::string(node.hostname.view()),
                        std::to_string(node.port),
                        std::string(name_of(node.status)),
                        std::string(name_of(node.role)),
                        time_text(node.last_status_change_us),
                        std::to_string(seen.checks),
                        std::to_string(seen.successes),
                        std::to_string(seen.failures),
                        "0",
                        std::to_string(seen.retries),
                        decimal_text(per(static_cast<double>(seen.retries), seen.checks), 6),
                        std::to_string(seen.max_retries),
                        milliseconds_text(static_cast<double>(seen.max_duration_us)),
                        milliseconds_text(static_cast<double>(seen.min_duration_us)),
                        milliseconds_text(per(static_cast<double>(seen.total_duration_us), seen.successes)),
                        time_text(seen.last_check_us),
                        time_text(seen.last_success_us),
                        "",
                        time_text(seen.last_failure_us)});
    }
    return rows;
}

} // namespace

constinit const PoolerReport kNodesReport{.columns = kNodeColumns, .rows = node_rows};
constinit const PoolerReport kHealthCheckReport{.columns = kHealthCheckColumns, .rows = health_check_rows};

// PART
// SHOW POOL_PROCESSES and POOL_POOLS, which list the workers and server connections.

namespace {

bool in_use(ConnectionState state) { return state == ConnectionState::active || state == ConnectionState::pinned; }

struct WorkerText {
    std::string pid;
    std::string start_time;
    std::string clients;

    explicit WorkerText(const WorkerShm &slot)
        : pid(std::to_string(slot.pid.load(std::memory_order_relaxed))),
          start_time(time_text(slot.start_time_us.load(std::memory_order_relaxed))),
          clients(std::to_string(slot.counters.clients.load(std::memory_order_relaxed))) {}
};

// Returns the node's id (the N of backend_*N) as text, or an empty string if the node is unknown.
std::string node_id(const SharedState &shared, int32_t index) {
    NodeSnapshot node;
    const bool known = index >= 0 && index < shared.node_count() && shared.read_node(index, node);
    return known ? std::to_string(node.id) : std::string();
}

constexpr std::string_view kProcessColumns[] = {"pool_pid",
                                                "start_time",
                                                "client_connection_count",
                                                "database",
                                                "username",
                                                "backend_connection_time",
                                                "pool_counter",
                                                "status",
                                                "backend_id",
                                                "pool_backendpid",
                                                "pinned_reason",
                                                "client_address",
                                                "application_name",
                                                "client_encryption",
                                                "client_user"};

// A row for every server connection, and one for a worker that has none.
PoolerRows process_rows(const Asker &asker, std::string_view) {
    SharedState &shared = asker.worker.shared();
    PoolerRows rows;
    for (int w = 0; w < shared.worker_count(); w++) {
        const WorkerText process(shared.worker(w));
        const size_t before = rows.size();
        for (uint32_t c = 0; c < shared.sizes().max_pool; c++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(w, static_cast<int>(c)).read(info, lease)) {
                continue;
            }
            const bool lent = in_use(lease.state);
            rows.push_back({process.pid, process.start_time, process.clients, std::string(info.database.view()),
                            std::string(info.user.view()), time_text(info.create_time_us), std::to_string(lease.uses),
                            std::string(name_of(lease.state)), node_id(shared, info.node),
                            std::to_string(info.server_pid), std::string(info.pinned_reason.view()),
                            std::string(lent ? info.client_address.view() : std::string_view()),
                            std::string(lent ? info.application_name.view() : std::string_view()),
                            std::string(lent ? info.client_encryption.view() : std::string_view()),
                            std::string(lent ? info.client_user.view() : std::string_view())});
        }
        if (rows.size() == before) {
            rows.push_back({process.pid, process.start_time, process.clients, "", "", "", "0", "idle", "", "", "", "",
                            "", "", ""});
        }
    }
    return rows;
}

constexpr std::string_view kPoolColumns[] = {"pool_pid",
                                             "start_time",
                                             "client_connection_count",
                                             "pool_id",
                                             "backend_id",
                                             "database",
                                             "username",
                                             "backend_connection_time",
                                             "client_connection_time",
                                             "client_disconnection_time",
                                             "client_idle_duration",
                                             "majorversion",
                                             "minorversion",
                                             "pool_counter",
                                             "pool_backendpid",
                                             "pool_connected",
                                             "status"};

// With more slots than this, unused slots are left out, so that one statement does not keep a worker busy for long.
constexpr uint64_t kMostUnusedSlots = 10000;

// Returns a row for every connection slot, even an unused one, so that slots can be counted as in pgpool.
PoolerRows pool_rows(const Asker &asker, std::string_view) {
    SharedState &shared = asker.worker.shared();
    const uint32_t slots = shared.sizes().max_pool;
    const bool show_unused = uint64_t{shared.sizes().workers} * slots <= kMostUnusedSlots;
    PoolerRows rows;
    for (int w = 0; w < shared.worker_count(); w++) {
        const WorkerText process(shared.worker(w));
        for (uint32_t c = 0; c < slots; c++) {
            const std::string slot = std::to_string(c);
            ConnectionInfo info;
            ConnectionLease lease;
            if (shared.connection(w, static_cast<int>(c)).read(info, lease)) {
                // pgpool's client disconnection time and idle duration are not known for a lease.
                rows.push_back({process.pid, process.start_time, process.clients, slot, node_id(shared, info.node),
                                std::string(info.database.view()), std::string(info.user.view()),
                                time_text(info.create_time_us), time_text(lease.lease_time_us), "", "0", "3", "0",
                                std::to_string(lease.uses), std::to_string(info.server_pid),
                                in_use(lease.state) ? "1" : "0", std::string(name_of(lease.state))});
            } else if (show_unused) {
                rows.push_back({process.pid, process.start_time, process.clients, slot, "", "", "", "", "", "", "0",
                                "0", "0", "0", "0", "0", std::string(name_of(ConnectionState::unused))});
            }
        }
    }
    return rows;
}

} // namespace

constinit const PoolerReport kProcessesReport{.columns = kProcessColumns, .rows = process_rows};
constinit const PoolerReport kPoolsReport{.columns = kPoolColumns, .rows = pool_rows};

// PART
// SHOW POOL_ROUTES, POOL_PROBES and POOL_BACKEND_STATS, and EXPLAIN ROUTE.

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

// PART
// SHOW POOL_STATUS, POOL_MAINTENANCE and POOL_VERSION.

namespace {

constexpr std::string_view kStatusColumns[] = {"item", "value", "description"};

PoolerRows status_rows(const Asker &asker, std::string_view) {
    const std::string *superuser = asker.reported.find("is_superuser");
    const Viewer viewer = superuser != nullptr && *superuser == "on" ? Viewer::administrator : Viewer::anybody;
    PoolerRows rows;
    for (ParameterStatus &parameter : describe_parameters(asker.worker.config(), viewer)) {
        rows.push_back({std::move(parameter.name), std::move(parameter.value), std::string(parameter.help)});
    }
    return rows;
}

constexpr std::string_view kMaintenanceColumns[] = {"maintenance", "since", "description"};

PoolerRows maintenance_rows(const Asker &asker, std::string_view) {
    const SharedState &shared = asker.worker.shared();
    return {{shared.in_maintenance() ? "on" : "off", time_text(shared.maintenance_since_us()),
             "in maintenance mode, " + std::string(kMaintenanceMeaning)}};
}

constexpr std::string_view kVersionColumns[] = {"pool_version"};

// The version number comes first, because pgpool's metrics exporter expects it there.
PoolerRows version_rows(const Asker &, std::string_view) { return {{PGBALANCER_VERSION " (pgbalancer)"}}; }

} // namespace

constinit const PoolerReport kStatusReport{.columns = kStatusColumns, .rows = status_rows};
constinit const PoolerReport kMaintenanceReport{.columns = kMaintenanceColumns, .rows = maintenance_rows};
constinit const PoolerReport kVersionReport{.columns = kVersionColumns, .rows = version_rows};

// PART
// SHOW POOL_WATCHDOG, which lists the watchdog's members as this pgbalancer sees them.

namespace {

constexpr std::string_view kWatchdogColumns[] = {"node_id", "hostname",       "port",    "status",
                                                 "is_self", "has_virtual_ip", "votes",   "witness",
                                                 "version", "reason",         "cut_off", "refuses_writes_since"};

std::string yes_no(bool yes) { return yes ? "true" : "false"; }

// `reason` says why there is no leader, and is equal in all rows. The last two columns are set for this member only.
PoolerRows watchdog_rows(const Asker &asker, std::string_view) {
    Worker &worker = asker.worker;
    const WatchdogReport report = read_watchdog(worker.shared(), worker.config().use_watchdog);
    const std::optional<std::string> since =
        report.refuses_writes_since_us == 0 ? std::nullopt : std::optional(utc_time(report.refuses_writes_since_us));
    PoolerRows rows;
    for (const PeerReport &peer : report.peers) {
        const bool self = peer.number == report.self;
        rows.push_back({std::to_string(peer.number), std::string(peer.view.hostname.view()),
                        std::to_string(peer.view.pgbalancer_port), std::string(peer.status), yes_no(self),
                        yes_no(peer.view.address), yes_no(peer.view.voter), yes_no(peer.view.witness),
                        std::string(peer.view.version.view()), report.reason, yes_no(self && report.cut_off()),
                        self ? since : std::nullopt});
    }
    if (rows.empty()) { // no members are known, so show only this pgbalancer
        rows.push_back({std::nullopt, std::nullopt, std::to_string(worker.config().port),
                        std::string(report.state_name), "true", "false", "false", "false", std::nullopt, report.reason,
                        yes_no(report.cut_off()), since});
    }
    return rows;
}

} // namespace

constinit const PoolerReport kWatchdogReport{.columns = kWatchdogColumns, .rows = watchdog_rows};

} // namespace pgbalancer
