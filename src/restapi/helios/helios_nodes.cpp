// Handlers of the HeliosProxy face that list, enable and disable nodes.
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/core/node_address.h"
#include "restapi/helios/helios_handlers.h"
#include "restapi/http/responses.h"
#include "shm/names.h"

#include <algorithm>

namespace pgbalancer {

namespace {

bool is_healthy(const NodeReport &node) {
    const ProbeOutcome seen = node.seen.outcome;
    return is_taken_out(node.snapshot.status) ? seen == ProbeOutcome::answered || seen == ProbeOutcome::alive
                                              : node.snapshot.is_used();
}

Json node_json(const NodeReport &node) {
    const bool healthy = is_healthy(node);
    const std::string_view why =
        node.snapshot.last_error.view().empty() ? node.seen.last_error.view() : node.snapshot.last_error.view();
    return Json::object(
        {{"address", address_of(node.snapshot)},
         {"healthy", healthy},
         {"last_check", utc_text(node.seen.last_check_us, 3)},
         {"failure_count", node.seen.consecutive_failures},
         {"last_error", healthy ? Json() : Json(why)},
         {"latency_ms", healthy ? rounded(static_cast<double>(node.seen.last_duration_us) / 1000, 3) : 0.0},
         {"replication_lag_bytes", node.is_primary ? Json() : Json(node.lag_bytes)},
         {"enabled", !is_taken_out(node.snapshot.status)},
         {"status", name_of(node.snapshot.status)},
         {"role", name_of(node.snapshot.role)}});
}

HttpResponse node_not_found(const ApiCall &call) { return call.face->refuse(404, "unknown_node", "Node not found"); }

Reply change_node(Api &api, ApiCall &call, RequestKind kind, const char *done) {
    const auto index = find_node_at(api.shared(), call.arguments[0]);
    if (!index) {
        return node_not_found(call);
    }
    return api.requests().ask(call, request_for(kind, *index), api.config().rest_api_timeout,
                              [done](ApiCall &, const AnswerBody &answer) -> Reply {
                                  return json_response(Json::object({{"status", done}, {"message", answer.message}}));
                              });
}

} // namespace

Reply get_helios_nodes(Api &api, ApiCall &) {
    Json nodes = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        nodes.add(node_json(node));
    }
    return json_response(nodes);
}

Reply get_helios_node(Api &api, ApiCall &call) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto index = find_node_at(api.shared(), call.arguments[0]);
    const auto found = std::ranges::find(nodes, index.value_or(-1), &NodeReport::index);
    return found == nodes.end() ? node_not_found(call) : json_response(node_json(*found));
}

Reply post_helios_enable(Api &api, ApiCall &call) { return change_node(api, call, RequestKind::enable, "enabled"); }

Reply post_helios_disable(Api &api, ApiCall &call) { return change_node(api, call, RequestKind::detach, "disabled"); }

} // namespace pgbalancer
