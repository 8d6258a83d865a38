// Handlers for GET nodes and GET nodes/:id.
#include "restapi/native/handlers.h"

#include "common/clock.h"
#include "pgclient/lsn_text.h"
#include "pgclient/server_version.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"
#include "restapi/native/node_json.h"

#include <algorithm>

namespace pgbalancer {

Reply get_nodes(Api &api, ApiCall &) {
    Json list = Json::array();
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    for (const NodeReport &node : nodes) {
        list.add(node_json(api, node));
    }
    return json_response(Json::object(
        {{"nodes", std::move(list)}, {"total", nodes.size()}, {"maintenance", api.shared().in_maintenance()}}));
}

Reply get_node(Api &api, ApiCall &call) {
    const std::optional<int> index = find_node(api.shared(), call.arguments[0]);
    if (!index) {
        return unknown_node(call.arguments[0]);
    }
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto found = std::ranges::find(nodes, *index, &NodeReport::index);
    if (found == nodes.end()) { // the node was removed after find_node()
        return unknown_node(call.arguments[0]);
    }
    const NodeReport &node = *found;
    const LoadRates rates = api.rates_of(*index);
    const bool up = node.snapshot.status == NodeStatus::up;
    const int64_t since = node.snapshot.last_status_change_us;
    const int version = node.seen.server_version;
    return json_response(
        node_json(api, node)
            .set("stats", Json::object({{"queries_total", node.totals.queries()},
                                        {"reads_total", node.totals.selects},
                                        {"writes_total", node.totals.writes()},
                                        {"errors_total", node.totals.errors},
                                        {"queries_per_second", rounded(rates.queries_per_second, 2)},
                                        {"avg_response_time_ms", rounded(rates.avg_response_time_ms, 3)},
                                        {"error_rate", rounded(rates.error_rate, 6)}}))
            .set("health",
                 Json::object({{"last_check", utc_text(node.seen.last_check_us)},
                               {"consecutive_failures", node.seen.consecutive_failures},
                               {"uptime_seconds", up ? (wall_now_us() - since) / 1000000 : 0},
                               {"latency_ms", rounded(static_cast<double>(node.seen.last_duration_us) / 1000, 3)}}))
            .set("lsn", node.position.lsn == 0 ? Json() : Json(lsn_text(node.position.lsn)))
            .set("timeline", node.seen.timeline == 0 ? Json() : Json(node.seen.timeline))
            .set("server_version", version == 0 ? Json() : Json(version_name(version))));
}

} // namespace pgbalancer
