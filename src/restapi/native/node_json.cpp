#include "restapi/native/node_json.h"

#include "common/number_text.h"
#include "failover/forecast.h"
#include "restapi/core/api.h"
#include "restapi/http/responses.h"
#include "shm/names.h"
#include "shm/watchdog_report.h"

namespace pgbalancer {

namespace {

// Reports "connecting" and "starting" as "down", since such a node is not in use. The `state` field has the exact word.
std::string_view public_status(NodeStatus status) {
    return status == NodeStatus::connecting || status == NodeStatus::starting ? "down" : name_of(status);
}

// Returns why the node is not in use, and any problems it has even while in use.
std::string remark_on(const Api &api, const NodeReport &node) {
    const NodeSnapshot &snapshot = node.snapshot;
    const bool is_at_fault = !snapshot.is_used() || snapshot.refuses_logins;
    std::string text;
    for (const std::string &part :
         {std::string(is_at_fault ? snapshot.last_error.view() : ""), login_remark(node.logins),
          synchronous_remark(api.shared(), api.config(), node.index), api.shared().settings_remark(node.index)}) {
        text += (text.empty() || part.empty() ? "" : "; ") + part;
    }
    return text;
}

} // namespace

Json node_json(Api &api, const NodeReport &node) {
    const NodeSnapshot &snapshot = node.snapshot;
    return Json::object(
        {{"node_id", snapshot.id},
         {"hostname", snapshot.hostname.view()},
         {"port", snapshot.port},
         {"status", public_status(snapshot.status)},
         {"state", name_of(snapshot.status)},
         {"role", name_of(snapshot.role)},
         {"is_primary", node.is_primary},
         {"takes_writes", node.is_primary && accepts_writes(api.shared())},
         {"weight", number_json(snapshot.weight)},
         {"select_cnt", node.totals.selects},
         {"replication_delay", node.lag_bytes},
         {"replication_delay_seconds", node.lag_us ? Json(static_cast<double>(*node.lag_us) / 1e6) : Json()},
         {"replication_state", node.position.replication_state.view()},
         {"replication_sync_state", node.position.replication_sync_state.view()},
         {"last_status_change", utc_text(snapshot.last_status_change_us)},
         {"last_health_check", utc_text(node.seen.last_check_us)},
         {"health_check_failures", node.seen.consecutive_failures},
         {"last_error", snapshot.last_error.view()},
         {"remark", remark_on(api, node)},
         {"tags", tags_json(api.config(), node.index)},
         {"connections", Json::object({{"active", node.connections.active},
                                       {"idle", node.connections.idle},
                                       {"total", node.connections.total}})}});
}

std::optional<int> find_node(const SharedState &shared, std::string_view name) {
    const int index = index_of_node(shared, parse_number<int>(name).value_or(-1));
    return index < 0 ? std::nullopt : std::optional(index);
}

HttpResponse unknown_node(std::string_view name) {
    return error_response(404, "unknown_node", "there is no node " + valid_utf8(name.substr(0, 32)));
}

} // namespace pgbalancer
