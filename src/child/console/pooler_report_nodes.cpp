// pooler_report_nodes.cpp: SHOW POOL_NODES and POOL_HEALTH_CHECK_STATS, which list the nodes.
#include "child/base/worker_state.h"
#include "child/console/asker.h"
#include "child/console/pooler_report.h"
#include "common/clock.h"
#include "shm/names.h"

#include <chrono>
#include <cstdio>

namespace pgbalancer {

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

} // namespace pgbalancer
