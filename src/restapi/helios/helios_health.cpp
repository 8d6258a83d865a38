#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/helios/helios_handlers.h"
#include "restapi/http/responses.h"

#include <algorithm>

namespace pgbalancer {

Reply get_helios_health(Api &, ApiCall &) { return json_response(Json::object({{"status", "ok"}})); }

Reply get_helios_ready(Api &api, ApiCall &) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const bool ready = std::ranges::any_of(nodes, [](const NodeReport &node) { return node.snapshot.is_used(); });
    const Json body = Json::object({{"ready", ready}, {"message", ready ? "Proxy is ready" : "Proxy is not ready"}});
    return json_response(body, ready ? 200 : 503);
}

Reply get_helios_live(Api &, ApiCall &) { return json_response(Json::object({{"alive", true}})); }

} // namespace pgbalancer
