// metrics_routes.cpp: GET /metrics: all counters and gauges, summed over the workers at the time of the scrape.
#include "restapi/native/native_api.h"

#include "common/json.h"
#include "config.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "failover/conditions.h"
#include "failover/forecast.h"
#include "pgclient/logins.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/metrics_text.h"
#include "restapi/native/pool_metrics.h"
#include "shm/names.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <string>

namespace pgbalancer {

namespace {

using enum MetricType;

// Returns the smallest nonzero value of a counter among the workers, or 0 if there is none.
uint64_t lowest_nonzero(const SharedState &shared, CounterShm WorkerCountersShm::*counter) {
    uint64_t least = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        const uint64_t value = (shared.worker(i).counters.*counter).load(std::memory_order_relaxed);
        least = value == 0 ? least : least == 0 ? value : std::min(least, value);
    }
    return least;
}

class ClusterMetrics {
  public:
    ClusterMetrics(const SharedState &shared, const Config &config, MetricsFormat format)
        : shared_(shared), config_(config), nodes_(read_node_reports(shared)), text_(format) {}

    std::string write() {
        write_service();
        write_nodes();
        write_other_site();
        write_durations();
        write_readiness();
        write_dangers();
        write_operations();
        write_watchdog();
        write_pool();
        write_clients();
        PoolMetrics(shared_, config_.metrics_max_pools).write(text_);
        write_statements();
        write_health();
        return text_.finish();
    }

  private:
    // Writes a sample with the labels of the node, and perhaps one more. `ending` is a suffix of the metric's name.
    void node_sample(const NodeReport &node, auto value, MetricLabel label = {}, std::string_view ending = {}) {
        const std::string hostname = valid_utf8(node.snapshot.hostname.view());
        text_.sample(ending, {{"node_id", to_text(node.snapshot.id)}, {"hostname", hostname}, label},
                     static_cast<double>(value));
    }
    template <class Read>
    void per_node(std::string_view name, MetricType type, std::string_view help, const Read &read) {
        text_.family(name, type, help);
        for (const NodeReport &node : nodes_) {
            node_sample(node, read(node));
        }
    }
    double sum(CounterShm WorkerCountersShm::*counter) const { return static_cast<double>(sum_of(shared_, counter)); }

    void write_service() {
        text_.single("up", gauge, "Server status (1=up, 0=down)", 1);
        text_.family("version_info", gauge, "Always 1; the version is a label");
        text_.sample({{"version", PGBALANCER_VERSION}}, 1);
        text_.single("start_time_seconds", gauge, "When pgbalancer was started, in seconds since the Unix epoch",
                     us_to_seconds(shared_.start_time_us()));
    }

    void write_nodes() {
        per_node("backend_up", gauge, "Backend status (1=up, 0=down)",
                 [](const NodeReport &node) { return node.is_up(); });
        per_node("backend_is_duplicate", gauge,
                 "1 if a node is unused because its host name leads to the primary, else 0",
                 [](const NodeReport &node) { return node.snapshot.fault == NodeFault::same_server; });
        per_node("backend_refuses_logins", gauge,
                 "1 if a node refuses new connections while existing connections work, else 0",
                 [](const NodeReport &node) { return node.snapshot.refuses_logins; });
        text_.family("backend_role", gauge,
                     "1 for the current role of a node (primary, standby_leader or standby), 0 for another role");
        for (const NodeReport &node : nodes_) {
            for (const NodeRole role : {NodeRole::primary, NodeRole::standby}) {
                node_sample(node, role_name(node.snapshot) == name_of(role) ? 1 : 0, {"role", name_of(role)});
            }
            if (node.snapshot.standby_leader) {
                node_sample(node, 1, {"role", role_name(node.snapshot)});
            }
        }
        per_node("backend_weight", gauge, "Share of the reads, relative to the other nodes' weights",
                 [](const NodeReport &node) { return node.snapshot.weight; });
        text_.family("backend_connections", gauge, "Server connections to a node, in use by a client or idle");
        for (const NodeReport &node : nodes_) {
            const ConnectionCounts &counts = node.connections;
            node_sample(node, counts.active, {"state", "active"});
            node_sample(node, counts.idle, {"state", "idle"});
        }
        per_node("backend_queries", counter, "Statements sent to a node",
                 [](const NodeReport &node) { return node.totals.queries(); });
        per_node("backend_synchronous", gauge, "1 if the node is a synchronous standby, else 0",
                 [this](const NodeReport &node) {
                     return !node.is_primary && is_reported_as_synchronous(shared_, node.index) ? 1 : 0;
                 });
        // A node whose lag is unknown has no sample.
        text_.family("backend_replication_lag_bytes", gauge, "How far a node's replay is behind the primary");
        for (const NodeReport &node : nodes_) {
            if (node.lag_bytes) {
                node_sample(node, *node.lag_bytes);
            }
        }
        text_.family("backend_replication_lag_seconds", gauge, "Replication lag of a node in seconds");
        for (const NodeReport &node : nodes_) {
            if (node.lag_us) {
                node_sample(node, us_to_seconds(*node.lag_us));
            }
        }
    }

    // Only a standby cluster has samples of these.
    void write_other_site() {
        text_.family("site_link_up", gauge,
                     "Whether the standby leader follows the other site's primary (1=yes, 0=no)");
        if (is_standby_cluster(config_)) {
            text_.sample({}, shared_.has_standby_leader() && site_link_problem(shared_).empty() ? 1 : 0);
        }
        text_.family("backend_exceeds_site_lag", gauge,
                     "1 if a node serves no reads because of standby_cluster_max_lag, else 0");
        for (const NodeReport &node : nodes_) {
            if (is_standby_cluster(config_)) {
                node_sample(node, node.position.exceeds_site_lag);
            }
        }
        text_.family("backend_site_lag_bytes", gauge, "How far a node's replay is behind the other site's primary");
        for (const NodeReport &node : nodes_) {
            if (node.site_lag_bytes) {
                node_sample(node, *node.site_lag_bytes);
            }
        }
        text_.family("backend_site_lag_seconds", gauge, "Lag of a node behind the other site's primary in seconds");
        for (const NodeReport &node : nodes_) {
            if (node.site_lag_us) {
                node_sample(node, us_to_seconds(*node.site_lag_us));
            }
        }
    }

    void write_durations() {
        text_.family("query_duration_seconds", histogram,
                     "Time from sending a query or batch to the end of its answer");
        for (const NodeReport &node : nodes_) {
            const NodeTotals &totals = node.totals;
            uint64_t count = 0;
            for (size_t i = 0; i < totals.durations.size(); i++) {
                count += totals.durations[i];
                node_sample(node, count, {"le", bucket_bound(i)}, "_bucket");
            }
            node_sample(node, static_cast<double>(totals.duration_ms) / 1000, {}, "_sum");
            node_sample(node, count, {}, "_count");
        }
    }

    void write_readiness() {
        text_.single("failover_ready", gauge,
                     "Whether a standby would be promoted if the primary failed now (1=yes, 0=no)",
                     forecast_failover(shared_, config_).ready() ? 1 : 0);
        text_.single("failover_automatic", gauge,
                     "Whether pgbalancer itself is configured to promote standbys (1=yes, 0=no)",
                     promotes_standbys(config_) ? 1 : 0);
        text_.single("maintenance", gauge,
                     "Whether maintenance mode is on, which disables automatic failover (1=yes, 0=no)",
                     shared_.in_maintenance() ? 1 : 0);
        // A login that was not tried, or is not needed, has no sample.
        text_.family("backend_login_ok", gauge, "Whether this login works on a node and has the required privileges");
        for (const NodeReport &node : nodes_) {
            for (const LoginPurpose purpose : kLoginPurposes) {
                const LoginResult &result = node.logins.of(purpose);
                if (result.state != LoginVerdict::unknown) {
                    node_sample(node, result.is_bad() ? 0 : 1, {"login", name_of(purpose)});
                }
            }
        }
    }

    void write_dangers() {
        const std::vector<Problem> problems = find_problems(last_answers(shared_, config_));
        text_.family("backend_danger", gauge,
                     "1 if this cause can fill a node's disk or use up its transaction IDs, else 0");
        for (const NodeReport &node : nodes_) {
            for (const WaitCause cause : all_dangers()) {
                const auto is_it = [&](const Problem &one) { return one.node == node.index && one.danger == cause; };
                node_sample(node, std::ranges::any_of(problems, is_it) ? 1 : 0, {"cause", name_of(cause)});
            }
        }
    }

    // Writes the counts of detaches, attaches, changes of the primary, and worker restarts.
    void write_operations() {
        per_node("backend_detach", counter, "Times that a node was detached on request",
                 [](const NodeReport &node) { return node.detaches; });
        per_node("backend_attach", counter, "Times that a node was attached again",
                 [](const NodeReport &node) { return node.attaches; });
        text_.family("failover", counter, "Changes of the primary: after a failure (failover), or on request");
        text_.sample({{"reason", "failover"}}, shared_.operations_succeeded(OperationKind::failover));
        text_.sample({{"reason", "switchover"}}, shared_.operations_succeeded(OperationKind::switchover));
        uint64_t restarts = 0;
        for (int i = 0; i < shared_.worker_count(); i++) {
            // A worker's first start is not a restart.
            restarts += std::max(shared_.worker(i).generation.load(std::memory_order_relaxed), 1U) - 1;
        }
        text_.single("worker_restarts", counter, "Workers that exited and were replaced", restarts);
    }

    // Writes the watchdog state of this pgbalancer and of its peers.
    void write_watchdog() {
        const WatchdogReport watchdog = read_watchdog(shared_, config_.use_watchdog);
        text_.single("watchdog_state", gauge,
                     "Watchdog state of this pgbalancer (0=off, 1=joining, 2=isolated, 3=standby, 4=leader)",
                     static_cast<int>(watchdog.state));
        text_.single("watchdog_quorum", gauge, "Whether a majority of the pgbalancers is reachable", watchdog.quorum);
        text_.single("watchdog_term", gauge, "Current election term of the watchdog", watchdog.term);
        text_.single("watchdog_writes", gauge, "Whether this pgbalancer accepts writes", watchdog.writes);
        text_.single("watchdog_virtual_ip", gauge, "Whether this pgbalancer holds the virtual IP address",
                     watchdog.address_here);
        const auto per_peer = [&](std::string_view name, std::string_view help, const auto &read) {
            text_.family(name, gauge, help);
            for (const PeerReport &peer : watchdog.peers) {
                text_.sample(
                    {{"peer_id", std::to_string(peer.number)}, {"hostname", valid_utf8(peer.view.hostname.view())}},
                    read(peer));
            }
        };
        per_peer("watchdog_peer_up", "Whether this pgbalancer receives messages from the peer",
                 [](const PeerReport &peer) { return peer.alive(); });
        per_peer("watchdog_peer_leads", "Whether the peer is the leader",
                 [](const PeerReport &peer) { return peer.leads(); });
        per_peer("watchdog_peer_clock_ahead_seconds", "How far the peer's clock is ahead of this pgbalancer's clock",
                 [](const PeerReport &peer) { return us_to_seconds(peer.view.clock_ahead_us); });
        per_peer("watchdog_peer_revision", "Revision of the shared state that the peer has applied",
                 [](const PeerReport &peer) { return peer.view.revision; });
    }

    void write_pool() {
        const PoolReport pool = read_pool(shared_);
        text_.family(
            "pool_connections", gauge,
            "Pool capacity by state: connections in use (active), open but unused (idle), or not opened (free)");
        text_.sample({{"state", "active"}}, pool.active);
        text_.sample({{"state", "idle"}}, pool.open - pool.active);
        text_.sample({{"state", "free"}}, pool.capacity - pool.open);
        text_.single("pool_hits", counter, "Times that a client reused an open server connection", pool.hits);
        text_.single("pool_misses", counter, "Server connections that had to be opened", pool.misses);
        text_.single("pool_waiting_clients", gauge, "Clients that wait for a server connection", pool.waiting);
    }

    void write_clients() {
        // Unlike the workers' count of clients, the pools' count includes the clients that wait during their login.
        double clients = 0;
        for (int row = 0; row < shared_.pool_rows(); row++) {
            clients += static_cast<double>(shared_.pool_total(row, &PoolCountersShm::clients));
        }
        const double waiting = std::min(sum(&WorkerCountersShm::waiting), clients);
        const double active = std::min(sum(&WorkerCountersShm::active_connections), clients - waiting);
        text_.family("clients", gauge, "Clients that have a server connection (active), wait for one, or are idle");
        text_.sample({{"state", "active"}}, active);
        text_.sample({{"state", "waiting"}}, waiting);
        text_.sample({{"state", "idle"}}, clients - active - waiting);
        text_.single("client_connections", counter, "Connections accepted from clients",
                     sum(&WorkerCountersShm::connections));
        text_.family("bytes", counter, "Bytes from clients (in) and to clients (out)");
        text_.sample({{"direction", "in"}}, sum(&WorkerCountersShm::client_bytes_in));
        text_.sample({{"direction", "out"}}, sum(&WorkerCountersShm::client_bytes_out));
        text_.single("clients_logging_in", gauge, "Clients that have not finished authentication",
                     sum(&WorkerCountersShm::logging_in));
        text_.single("login_failures", counter, "Logins that failed because of a wrong password or an unknown user",
                     sum(&WorkerCountersShm::login_failures));
        text_.single("login_refusals", counter, "Clients refused because too many were logging in",
                     sum(&WorkerCountersShm::login_limit_refusals));
        text_.single("tls_clients", gauge, "Clients connected with TLS", sum(&WorkerCountersShm::tls_clients));
        text_.family("tls_handshakes", counter, "TLS handshakes with clients, by result");
        text_.sample({{"result", "success"}}, sum(&WorkerCountersShm::tls_handshakes));
        text_.sample({{"result", "failure"}}, sum(&WorkerCountersShm::tls_failures));
        // Report the earliest expiry among the workers. There is no sample without a certificate.
        text_.family("tls_certificate_expires_seconds", gauge,
                     "Expiry time of the certificate presented to clients, in seconds since the Unix epoch");
        if (const uint64_t expires = lowest_nonzero(shared_, &WorkerCountersShm::certificate_expires); expires != 0) {
            text_.sample({}, expires);
        }
        text_.single("errors", counter, "Errors sent to clients by servers or by pgbalancer",
                     sum(&WorkerCountersShm::errors));
        text_.family("sqlstate_errors", counter, "Errors sent to clients, by the first two characters of the SQLSTATE");
        for (size_t i = 0; i < kErrorClasses.size(); i++) {
            text_.sample({{"class", kErrorClasses[i]}}, errors_of_class(shared_, i));
        }
        text_.single("cancel_requests", counter, "Requests to cancel a statement", sum(&WorkerCountersShm::cancels));
        text_.single("client_handovers", counter, "Clients that one worker has handed over to another",
                     sum(&WorkerCountersShm::handovers));
    }

    void write_statements() {
        NodeTotals all;
        for (const NodeReport &node : nodes_) {
            all += node.totals;
        }
        const double transactions = static_cast<double>(shared_.transactions_total());
        const double rollbacks = std::min(sum(&WorkerCountersShm::rollbacks), transactions);
        text_.family("transactions", counter,
                     "Transactions; a statement outside a transaction block counts as one transaction");
        text_.sample({{"status", "committed"}}, transactions - rollbacks);
        text_.sample({{"status", "rolled_back"}}, rollbacks);
        text_.family("retries", counter, "Reads that were retried on another node");
        text_.sample({{"reason", "standby"}}, all.routed[static_cast<size_t>(RouteReason::retried)]);
        text_.single("statement_cache_hits", counter,
                     "Statements that were found in the statement cache and needed no parsing",
                     sum(&WorkerCountersShm::statement_hits));
        text_.single("statement_cache_misses", counter, "Statements that had to be parsed",
                     sum(&WorkerCountersShm::statement_misses));
        text_.family("queries", counter,
                     "Statements sent to nodes, by type; each statement of a multi-statement query counts");
        const std::pair<std::string_view, uint64_t> kTypes[] = {{"select", all.selects}, {"insert", all.inserts},
                                                                {"update", all.updates}, {"delete", all.deletes},
                                                                {"ddl", all.ddl},        {"other", all.others}};
        for (const auto &[type, count] : kTypes) {
            text_.sample({{"type", type}}, count);
        }
        text_.family("route", counter, "Queries and batches, by the reason for their routing");
        for (size_t i = 0; i < kRouteReasons; i++) {
            text_.sample({{"reason", route_reason_text(static_cast<RouteReason>(i))}}, all.routed[i]);
        }
    }

    void write_health() {
        text_.family("health_check", counter, "Health checks of a node");
        for (const NodeReport &node : nodes_) {
            node_sample(node, node.seen.successes, {"result", "success"});
            node_sample(node, node.seen.failures, {"result", "failure"});
        }
        text_.family("health_check_duration_seconds", summary, "Time that successful health checks took");
        for (const NodeReport &node : nodes_) {
            node_sample(node, us_to_seconds(node.seen.total_duration_us), {}, "_sum");
            node_sample(node, node.seen.successes, {}, "_count");
        }
    }

    const SharedState &shared_;
    const Config &config_;
    const std::vector<NodeReport> nodes_;
    MetricsText text_;
};

Reply get_metrics(ApiServer &api, ApiCall &call) {
    const std::string *accept = call.request.header("accept");
    const MetricsFormat format = accept != nullptr ? wanted_format(*accept) : MetricsFormat::prometheus;
    return HttpResponse{.content_type = format == MetricsFormat::openmetrics
                                            ? "application/openmetrics-text; version=1.0.0; charset=utf-8"
                                            : kPrometheusContentType,
                        .body = ClusterMetrics(api.shared(), api.config(), format).write()};
}

} // namespace

RouteTable metrics_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/metrics", Access::viewer, get_metrics, "Metrics for Prometheus", "text/plain application/openmetrics-text"},
    };
    // clang-format on
}

} // namespace pgbalancer
