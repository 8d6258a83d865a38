#include "child/show/pooler_commands.h"

#include "child/base/worker_state.h"
#include "child/protocol/wire.h"
#include "child/show/result_rows.h"
#include "child/state/probe.h"
#include "child/state/statement_text.h"
#include "common/text.h"
#include "config.h"
#include "config/config_loader.h"
#include "shm/names.h"
#include "shm/node_report.h"
#include "shm/remedies.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <fmt/core.h>
#include <functional>
#include <optional>
#include <vector>

namespace pgbalancer {

namespace {

PoolerRow joined(PoolerRow first, std::initializer_list<PoolerCell> rest) {
    first.insert(first.end(), rest);
    return first;
}

const char *bool_text(bool value) { return value ? "true" : "false"; }
std::string ratio_text(double part, double whole) { return fmt::format("{:.6f}", whole == 0 ? 0 : part / whole); }
std::string milliseconds_text(auto us) { return fmt::format("{:.3f}", static_cast<double>(us) / 1000); }

// -- The nodes.

// Returns the server's status at the last health check, regardless of how pgbalancer uses the node.
const char *seen_status_text(const NodeReport &node) {
    switch (node.seen.outcome) {
    case CheckOutcome::none: return "unknown";
    case CheckOutcome::starting: return "starting";
    default: return node.responds() ? "up" : "down";
    }
}

const char *seen_role_text(const NodeObservation &seen) {
    if (seen.outcome != CheckOutcome::answered) {
        return "unknown";
    }
    return seen.in_recovery ? "standby" : "primary";
}

// Formats a standby's lag in seconds. An unknown lag is shown as NULL.
PoolerCell lag_text(const NodeReport &node, std::optional<int64_t> lag_us) {
    if (node.takes_writes()) {
        return "0";
    }
    return lag_us ? PoolerCell(ratio_text(static_cast<double>(*lag_us), 1e6)) : std::nullopt;
}

constexpr std::string_view kNodeColumns =
    "node_id hostname port status pg_status lb_weight role pg_role select_cnt load_balance_node replication_delay "
    "replication_state replication_sync_state last_status_change "
    "replication_delay_seconds staleness_seconds tags"; // these three are pgbalancer's own

PoolerRows node_rows(const CommandContext &context, std::string_view) {
    const std::vector<NodeReport> nodes = read_node_reports(context.worker.shared());
    const std::vector<BackendConfig> &backends = context.worker.config().backends;
    // Show the weights that routing uses: the tag noloadbalance sets a node's weight to 0.
    const Topology &topology = context.worker.topology();
    const auto weight_of = [&](int index) { return index < topology.size() ? topology[index].weight : 0; };
    double weights = 0;
    for (const NodeReport &report : nodes) {
        weights += weight_of(report.index);
    }
    PoolerRows rows;
    for (const NodeReport &report : nodes) {
        const NodeSnapshot &node = report.snapshot;
        const auto index = static_cast<size_t>(report.index);
        rows.push_back({node.id, node.hostname.view(), node.port, name_of(node.status), seen_status_text(report),
                        ratio_text(weight_of(report.index), weights), role_name(node), seen_role_text(report.seen),
                        report.totals.selects, bool_text(report.index == context.route.chosen),
                        report.shown_lag_bytes() ? PoolerCell(*report.shown_lag_bytes()) : std::nullopt,
                        report.position.replication_state.view(), report.position.replication_sync_state.view(),
                        time_text(node.last_status_change_us), lag_text(report, report.shown_lag_us()),
                        lag_text(report, report.is_in_standby_cluster ? report.site_lag_us : report.staleness_us),
                        index < backends.size() ? backends[index].tags.text() : ""});
    }
    return rows;
}

PoolerRow node_columns(const NodeSnapshot &node) {
    return {node.id, node.hostname.view(), node.port, name_of(node.status), role_name(node)};
}

constexpr std::string_view kHealthCheckColumns =
    "node_id hostname port status role last_status_change total_count success_count fail_count skip_count retry_count "
    "average_retry_count max_retry_count max_duration min_duration average_duration last_health_check "
    "last_successful_health_check last_skip_health_check last_failed_health_check";

// Durations are in milliseconds, and cover successful checks only. No check is ever skipped.
PoolerRows health_check_rows(const CommandContext &context, std::string_view) {
    PoolerRows rows;
    for (const NodeReport &report : read_node_reports(context.worker.shared())) {
        const NodeObservation &seen = report.seen;
        const double average_us =
            seen.successes == 0 ? 0 : static_cast<double>(seen.total_duration_us) / static_cast<double>(seen.successes);
        rows.push_back(
            joined(node_columns(report.snapshot),
                   {time_text(report.snapshot.last_status_change_us), seen.checks, seen.successes, seen.failures, "0",
                    seen.retries, ratio_text(static_cast<double>(seen.retries), static_cast<double>(seen.checks)),
                    seen.max_retries, milliseconds_text(seen.max_duration_us), milliseconds_text(seen.min_duration_us),
                    milliseconds_text(average_us), time_text(seen.last_check_us), time_text(seen.last_success_us), "",
                    time_text(seen.last_failure_us)}));
    }
    return rows;
}

// -- The workers and their server connections.

// Returns the columns pool_pid, start_time and client_connection_count.
PoolerRow worker_columns(const WorkerShm &worker) {
    return {worker.pid.load(std::memory_order_relaxed), time_text(worker.start_time_us.load(std::memory_order_relaxed)),
            worker.counters.clients.load(std::memory_order_relaxed)};
}

// Returns the node's id (the N of backend_*N), or an empty string if the node is unknown.
PoolerCell node_id(const SharedState &shared, int index) {
    const NodeNumber id = id_of_node(shared, index);
    return names_node(id) ? PoolerCell(id) : "";
}

constexpr std::string_view kProcessColumns =
    "pool_pid start_time client_connection_count database username backend_connection_time pool_counter status "
    "backend_id pool_backendpid pinned_reason client_address application_name client_encryption client_user "
    "session_id session_state";

// A row for every server connection, and one for a worker that has none.
PoolerRows process_rows(const CommandContext &context, std::string_view) {
    SharedState &shared = context.worker.shared();
    PoolerRows rows;
    for (int w = 0; w < shared.worker_count(); w++) {
        const PoolerRow worker = worker_columns(shared.worker(w));
        const size_t before = rows.size();
        for (uint32_t slot = 0; slot < shared.used_slots(w); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(w, static_cast<int>(slot)).read(info, lease)) {
                continue;
            }
            ConnectionUse use;
            const bool is_used =
                is_leased(lease.state) && shared.connection(w, static_cast<int>(slot)).read(use) && use.session != 0;
            const auto if_leased = [&](const auto &text) { return is_leased(lease.state) ? text.view() : ""; };
            rows.push_back(joined(worker, {info.database.view(), info.user.view(), time_text(info.create_time_us),
                                           lease.uses, name_of(lease.state), node_id(shared, info.node),
                                           info.server_pid, info.pinned_reason.view(), if_leased(info.client_address),
                                           if_leased(info.application_name), if_leased(info.client_encryption),
                                           if_leased(info.client_user), is_used ? std::to_string(use.session) : "",
                                           is_used ? session_state_of(lease, use) : ""}));
        }
        if (rows.size() == before) {
            rows.push_back(joined(worker, {"", "", "", "0", "idle", "", "", "", "", "", "", "", "", ""}));
        }
    }
    return rows;
}

constexpr std::string_view kPoolColumns =
    "pool_pid start_time client_connection_count pool_id backend_id database username backend_connection_time "
    "client_connection_time client_disconnection_time client_idle_duration majorversion minorversion pool_counter "
    "pool_backendpid pool_connected status";

// With more slots than this, unused slots are left out, so that one statement does not keep a worker busy for long.
constexpr uint64_t kMaxUnusedSlots = 10000;

// Returns a row for every connection slot, even an unused one, so that slots can be counted as in pgpool.
PoolerRows pool_rows(const CommandContext &context, std::string_view) {
    SharedState &shared = context.worker.shared();
    const uint32_t slots = shared.max_pool();
    const bool show_unused = uint64_t{shared.sizes().workers} * slots <= kMaxUnusedSlots;
    PoolerRows rows;
    for (int w = 0; w < shared.worker_count(); w++) {
        const PoolerRow worker = worker_columns(shared.worker(w));
        for (uint32_t slot = 0; slot < std::max(show_unused ? slots : 0, shared.used_slots(w)); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (shared.connection(w, static_cast<int>(slot)).read(info, lease)) {
                // pgpool's client disconnection time and idle duration are not known for a lease.
                rows.push_back(joined(worker, {slot, node_id(shared, info.node), info.database.view(), info.user.view(),
                                               time_text(info.create_time_us), time_text(lease.lease_time_us), "", "0",
                                               "3", info.protocol_minor, lease.uses, info.server_pid,
                                               is_leased(lease.state) ? "1" : "0", name_of(lease.state)}));
            } else if (show_unused && slot < slots) {
                rows.push_back(joined(worker, {slot, "", "", "", "", "", "", "0", "0", "0", "0", "0", "0",
                                               name_of(ConnectionState::unused)}));
            }
        }
    }
    return rows;
}

// -- Routing.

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

constexpr std::string_view kRouteColumns = "node_id hostname port role reason count";

// Returns a row for each node, even a removed one, and each reason for which the node has been chosen so far.
PoolerRows route_rows(const CommandContext &context, std::string_view) {
    const SharedState &shared = context.worker.shared();
    PoolerRows rows;
    for (int i = 0; i < shared.node_count(); i++) {
        const NodeSnapshot node = snapshot_of(shared, i);
        for (size_t reason = 0; reason < kRouteReasons; reason++) {
            const uint64_t count =
                sum(shared, i, [reason](auto &counters) -> auto & { return counters.routed[reason]; });
            if (count > 0) {
                rows.push_back({node.id, node.hostname.view(), node.port, role_name(node),
                                route_reason_text(static_cast<RouteReason>(reason)), count});
            }
        }
    }
    return rows;
}

// Only the session's own database is shown, because its user must not see function names from other databases.
PoolerRows probe_rows(const CommandContext &context, std::string_view) {
    PoolerRows rows;
    for (NamedCount &probes : context.worker.shared().counts(Counted::probes)) {
        if (probes.database == context.database) {
            rows.push_back({std::move(probes.name), probes.count});
        }
    }
    return rows;
}

constexpr std::string_view kBackendStatsColumns = "node_id hostname port status role select_cnt insert_cnt update_cnt "
                                                  "delete_cnt ddl_cnt other_cnt panic_cnt fatal_cnt error_cnt";

PoolerRows backend_stats_rows(const CommandContext &context, std::string_view) {
    const SharedState &shared = context.worker.shared();
    PoolerRows rows;
    for (const NodeReport &report : read_node_reports(shared)) {
        const NodeTotals &totals = report.totals;
        // NodeTotals has only the sum of the three severities.
        const auto count = [&](CounterShm NodeCountersShm::*counter) {
            return sum(shared, report.index, std::mem_fn(counter));
        };
        rows.push_back(
            joined(node_columns(report.snapshot), {totals.selects, totals.inserts, totals.updates, totals.deletes,
                                                   totals.ddl, totals.others, count(&NodeCountersShm::panics),
                                                   count(&NodeCountersShm::fatals), count(&NodeCountersShm::errors)}));
    }
    return rows;
}

PoolerCell explained_probe(const CommandContext &context, CachedStatement &statement, std::string_view text) {
    const uint32_t effects = statement.effects(context.facts);
    const bool has_role = context.settings.find("role") != nullptr;
    std::string cause = probe_cause(statement.what(), effects, context.facts);
    if (cause.empty() || is_simple_set(statement.what(), effects, without_comments(text), has_role)) {
        return std::nullopt;
    }
    return cause;
}

// Says how the statement could run on a standby, and how it could do without its probe.
PoolerCell explained_remedy(const CommandContext &context, CachedStatement &statement, RouteReason reason,
                            bool is_probed) {
    const Classification &what = statement.what();
    std::string text;
    if (reason == RouteReason::volatile_call) {
        const VolatileCalls calls = context.facts.volatile_calls(what);
        text = calls.names.empty() ? "" : fmt::format("Calls {}.", calls.names);
        if (!calls.cure.empty()) {
            text +=
                fmt::format(" {} {}", remedy_for(Occurrence::on_primary, route_reason_text(reason)).text(), calls.cure);
        }
    } else if (what.only_queries || reason == RouteReason::unreadable) {
        text = remedy_for(Occurrence::on_primary, route_reason_text(reason)).text();
    }
    const std::string cause = is_probed ? probe_cause(what, statement.effects(context.facts), context.facts) : "";
    if (is_probed && cause != "unreadable") {
        text += " " + remedy_for(Occurrence::probe, probe_name(cause)).text();
    }
    return trimmed(text).empty() ? std::nullopt : PoolerCell(visible(trimmed(text)));
}

// A table may count as changed only because another one was written. One commit gives both the same mark.
std::string explained_origin(const CommandContext &context, TableKey table) {
    if (table == kNoTable) {
        return {};
    }
    const TableMarksShm &marks = context.worker.table_marks();
    const std::string_view origin =
        context.facts.origin_of_change(table, [&](TableKey other) { return marks.of(other) == marks.of(table); });
    return origin.empty() ? std::string()
                          : fmt::format("A write to {} may have changed {}. ", visible(origin),
                                        visible(context.facts.table_name(table)));
}

// Shows where the statement would go now. The choice is not kept, so a random choice may differ next time.
PoolerRows explain_rows(const CommandContext &context, std::string_view text) {
    Worker &worker = context.worker;
    const LoadBalancing &how = worker.routing().balancing();
    const StatementRef statement = worker.statements().classify(text, context.lex_rules);
    const PoolerCell probe = explained_probe(context, *statement, text);
    if (!context.plain_hosts.empty()) {
        return {PoolerRow{std::nullopt,
                          context.plain_hosts.size() == 1 ? PoolerCell(context.plain_hosts[0]) : std::nullopt,
                          context.plain_port, "plain", "the database has a server of its own", probe,
                          explained_remedy(context, *statement, RouteReason::single, probe.text.has_value())}};
    }
    const RoutingNeed need = context.need_of(statement, text);
    RouteSession state = context.route;
    state.changed_us = worker.last_change_us();
    Route route = context.fixed_route
                      ? *context.fixed_route
                      : decide_route(need, state, worker.topology(), how, worker.global_mark_us(), worker.rng().next());
    if (context.node >= 0) {
        route.node = context.node;
    }
    const std::string reason = describe_reason(route, context.facts);
    const bool on_standby = route.node != worker.topology().primary();
    PoolerCell remedy =
        explained_remedy(context, *statement, on_standby ? RouteReason::single : route.reason, probe.text.has_value());
    if (remedy.text) {
        remedy.text->insert(0, explained_origin(context, route.table));
    }
    if (route.node < 0) {
        return {PoolerRow{std::nullopt, std::nullopt, std::nullopt, std::nullopt, reason, probe, remedy}};
    }
    const NodeSnapshot node = snapshot_of(worker.shared(), route.node);
    return {PoolerRow{node.id, node.hostname.view(), node.port, role_name(node), reason, probe, remedy}};
}

// -- The configuration and the watchdog.

PoolerRows status_rows(const CommandContext &context, std::string_view) {
    const std::string *superuser = context.reported.find("is_superuser");
    const Viewer viewer = superuser != nullptr && *superuser == "on" ? Viewer::administrator : Viewer::anybody;
    PoolerRows rows;
    for (ParameterStatus &parameter : describe_parameters(context.worker.config(), viewer)) {
        rows.push_back({std::move(parameter.name), std::move(parameter.value), parameter.help});
    }
    return rows;
}

PoolerRows maintenance_rows(const CommandContext &context, std::string_view) {
    const SharedState &shared = context.worker.shared();
    return {PoolerRow{shared.in_maintenance() ? "on" : "off", time_text(shared.maintenance_since_us()),
                      fmt::format("in maintenance mode, {}", kMaintenanceMeaning)}};
}

// The version number comes first, because pgpool's metrics exporter expects it there.
PoolerRows version_rows(const CommandContext &, std::string_view) {
    return {PoolerRow{PGBALANCER_VERSION " (pgbalancer)"}};
}

constexpr std::string_view kWatchdogColumns =
    "node_id hostname port status is_self has_virtual_ip votes witness version reason cut_off refuses_writes_since";

// `reason` says why there is no leader, and is equal in all rows. The last two columns are set for this member only.
PoolerRows watchdog_rows(const CommandContext &context, std::string_view) {
    Worker &worker = context.worker;
    const WatchdogReport report = read_watchdog(worker.shared(), worker.config().use_watchdog);
    const PoolerCell since =
        report.refuses_writes_since_us == 0 ? std::nullopt : PoolerCell(utc_time(report.refuses_writes_since_us));
    PoolerRows rows;
    for (const PeerReport &peer : report.peers) {
        const bool self = peer.number == report.self;
        rows.push_back({peer.number, peer.view.hostname.view(), peer.view.pgbalancer_port, peer.status, bool_text(self),
                        bool_text(peer.view.address), bool_text(peer.view.voter), bool_text(peer.view.witness),
                        peer.view.version.view(), report.reason, bool_text(self && report.cut_off()),
                        self ? since : std::nullopt});
    }
    if (rows.empty()) { // no members are known, so show only this pgbalancer
        rows.push_back({std::nullopt, std::nullopt, worker.config().port, report.state_name, "true", "false", "false",
                        "false", std::nullopt, report.reason, bool_text(report.cut_off()), since});
    }
    return rows;
}

} // namespace

// -- The commands.

struct PoolerCommand {
    std::string_view words;   // as take_words() takes them
    std::string_view columns; // names, separated by spaces
    // `text` is the command; for EXPLAIN ROUTE it is the statement to explain.
    PoolerRows (*rows)(const CommandContext &context, std::string_view text);
};

namespace {

constexpr PoolerCommand kCommands[] = {
    {"show pool_nodes", kNodeColumns, node_rows},
    {"show pool_health_check_stats", kHealthCheckColumns, health_check_rows},
    {"show pool_processes", kProcessColumns, process_rows},
    {"show pool_pools", kPoolColumns, pool_rows},
    {"show pool_status", "item value description", status_rows},
    {"show pool_version", "pool_version", version_rows},
    {"show pool_routes", kRouteColumns, route_rows},
    {"show pool_probes", "cause count", probe_rows},
    {"show pool_backend_stats", kBackendStatsColumns, backend_stats_rows},
    {"show pool_maintenance", "maintenance since description", maintenance_rows},
    {"show pool_watchdog", kWatchdogColumns, watchdog_rows},
};

constexpr PoolerCommand kExplainRoute{"explain route", "node_id hostname port role reason probe remedy", explain_rows};

// Returns the command that `text` is, or null. For EXPLAIN ROUTE, `text` becomes the statement to explain.
const PoolerCommand *find_command(std::string_view &text) {
    // EXPLAIN ROUTE is not valid in PostgreSQL, so answering it here hides no command of the server.
    if (take_words(text, kExplainRoute.words)) {
        return &kExplainRoute;
    }
    if (!mentions(text, "pool_")) {
        return nullptr;
    }
    const auto *found = std::ranges::find_if(kCommands, [text](const PoolerCommand &command) {
        std::string_view rest = text;
        return take_words(rest, command.words) && is_empty_statement(rest);
    });
    return found == std::end(kCommands) ? nullptr : found;
}

} // namespace

void PoolerAnswer::append_description(std::string &out) const {
    ResultColumns(command_.columns).append_description(out);
}

void PoolerAnswer::append_rows(std::string &out) const {
    const ResultColumns columns(command_.columns);
    for (const PoolerRow &row : command_.rows(context_, text_)) {
        columns.append_row(out, row, context_.client_encoding);
    }
    append_command_complete(out, &command_ == &kExplainRoute ? "EXPLAIN" : "SHOW");
}

bool is_pooler_command(std::string_view text) { return may_be_pooler_command(text) && find_command(text) != nullptr; }

PoolerAnswer answer_pooler_command(std::string_view text, const CommandContext &context) {
    const PoolerCommand &command = *find_command(text);
    return {command, context, text};
}

} // namespace pgbalancer
