// Handlers of the HeliosProxy face that show the configuration, counters and connections.
#include "common/host_port.h"
#include "config.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/core/values.h"
#include "restapi/helios/helios_handlers.h"
#include "restapi/http/metrics_text.h"
#include "restapi/http/responses.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

std::string endpoint(std::string_view host, uint16_t port) {
    return host_and_port(host == "*" ? "0.0.0.0" : host, port);
}

struct Totals {
    uint64_t closed;
    uint64_t accepted;
    uint64_t queries = 0;
    uint64_t received;
    uint64_t sent;
    uint64_t failovers;

    explicit Totals(const SharedState &shared)
        : closed(sum_of(shared, &WorkerCountersShm::disconnections)), // read first, so closed <= accepted
          accepted(sum_of(shared, &WorkerCountersShm::connections)),
          received(sum_of(shared, &WorkerCountersShm::client_bytes_in)),
          sent(sum_of(shared, &WorkerCountersShm::client_bytes_out)),
          failovers(shared.operations_succeeded(OperationKind::failover)) {
        for (const NodeReport &node : read_node_reports(shared)) {
            queries += node.totals.queries();
        }
    }
};

std::string exposition(const Totals &totals) {
    const struct {
        std::string_view name;
        std::string_view help;
        uint64_t value;
    } kMetrics[] = {
        {"connections_total", "Total connections accepted", totals.accepted},
        {"connections_closed", "Total connections closed", totals.closed},
        {"queries_total", "Total queries processed", totals.queries},
        {"bytes_received_total", "Total bytes received", totals.received},
        {"bytes_sent_total", "Total bytes sent", totals.sent},
        {"failovers_total", "Total failovers", totals.failovers},
    };
    std::string text;
    for (const auto &metric : kMetrics) {
        const std::string name = "heliosdb_proxy_" + std::string(metric.name);
        text += "# HELP " + name + " " + std::string(metric.help) + "\n# TYPE " + name + " counter\n" + name + " " +
                std::to_string(metric.value) + "\n";
    }
    return text;
}

// Returns text format 0.0.4 if the Accept header asks for metrics text. Prometheus accepts it in place of OpenMetrics.
Reply exposition_if_wanted(const ApiCall &call, const Totals &totals) {
    const std::string *accept = call.request.header("accept");
    if (accept == nullptr || !wants_metrics_text(*accept)) {
        return std::nullopt;
    }
    return HttpResponse{.content_type = "text/plain; version=0.0.4; charset=utf-8", .body = exposition(totals)};
}

} // namespace

Reply get_helios_config(Api &api, ApiCall &) {
    const Config &config = api.config();
    Json nodes = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        nodes.add(Json::object({{"address", address_of(node.snapshot)},
                                {"role", name_of(node.is_primary ? NodeRole::primary : NodeRole::standby)},
                                {"weight", number_json(node.snapshot.weight)},
                                {"enabled", !is_taken_out(node.snapshot.status)}}));
    }
    const std::string listen = config.listen_addresses.empty() ? "" : config.listen_addresses.front();
    return json_response(
        Json::object({{"listen_address", listen.empty() ? "" : endpoint(listen, config.port)},
                      {"admin_address", endpoint(config.rest_api_hostname, config.rest_api_helios_port)},
                      // tr_enabled is always true, because sessions outlive their server connections.
                      {"tr_enabled", true},
                      {"tr_mode", "session"},
                      {"pool_min_connections", 0},
                      {"pool_max_connections", read_pool(api.shared()).capacity},
                      {"nodes", nodes}}));
}

Reply get_helios_metrics(Api &api, ApiCall &call) {
    const Totals totals(api.shared());
    if (Reply text = exposition_if_wanted(call, totals)) {
        return text;
    }
    return json_response(Json::object({{"connections_accepted", totals.accepted},
                                       {"connections_closed", totals.closed},
                                       {"connections_active", totals.accepted - totals.closed},
                                       {"queries_processed", totals.queries},
                                       {"bytes_received", totals.received},
                                       {"bytes_sent", totals.sent},
                                       {"failovers", totals.failovers}}));
}

Reply get_helios_prometheus(Api &api, ApiCall &call) {
    const Totals totals(api.shared());
    Reply text = exposition_if_wanted(call, totals);
    return text ? std::move(text) : json_response(Json::object({{"text", exposition(totals)}}));
}

Reply get_helios_sessions(Api &api, ApiCall &) {
    return json_response(Json::object({{"active_sessions", api.shared().clients_total()}}));
}

Reply get_helios_pools(Api &api, ApiCall &) {
    Json pools = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        pools.add(Json::object({{"node", address_of(node.snapshot)},
                                {"active_connections", node.connections.active},
                                {"idle_connections", node.connections.idle},
                                {"pending_requests", node.totals.waiting},
                                {"total_connections_created", node.totals.openings},
                                {"total_connections_closed", node.totals.closings}}));
    }
    return json_response(pools);
}

// build_time repeats the version. The program contains no build time, so that builds are reproducible.
Reply get_helios_version(Api &, ApiCall &) {
    return json_response(
        Json::object({{"version", PGBALANCER_VERSION}, {"build_time", PGBALANCER_VERSION}, {"name", "pgbalancer"}}));
}

} // namespace pgbalancer
