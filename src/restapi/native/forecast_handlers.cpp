// GET failover/forecast: which standby would be promoted if the primary failed now, and what the failure would cost.
#include "restapi/native/handlers.h"

#include "failover/forecast.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"

#include <algorithm>
#include <map>
#include <utility>

namespace pgbalancer {

namespace {

double in_seconds(std::chrono::milliseconds time) { return static_cast<double>(time.count()) / 1000; }

// The transactions and sessions that would fail if the connections to the primary broke.
struct Affected {
    uint64_t transactions = 0;
    uint64_t sessions = 0;                                            // pinned sessions, which would end
    std::map<std::pair<std::string, std::string>, uint64_t> by_cause; // by application and reason for pinning
};

Affected find_affected(const SharedState &shared, int primary) {
    Affected affected;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.sizes().max_pool; slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(worker, static_cast<int>(slot)).read(info, lease) || info.node != primary) {
                continue;
            }
            if (lease.state == ConnectionState::active) {
                affected.transactions++;
            } else if (lease.state == ConnectionState::pinned) {
                affected.sessions++;
                affected
                    .by_cause[{std::string(info.application_name.view()), std::string(info.pinned_reason.view())}]++;
            }
        }
    }
    return affected;
}

Json sessions_json(const Affected &affected) {
    std::vector<std::pair<std::pair<std::string, std::string>, uint64_t>> causes(affected.by_cause.begin(),
                                                                                 affected.by_cause.end());
    std::ranges::stable_sort(causes, std::ranges::greater(), [](const auto &cause) { return cause.second; });
    Json list = Json::array();
    for (const auto &[cause, sessions] : causes) {
        list.add(Json::object({{"application_name", cause.first}, {"reason", cause.second}, {"sessions", sessions}}));
    }
    return list;
}

Json nodes_json(const SharedState &shared, const Succession &succession) {
    Json list = Json::array();
    for (const Assessment &node : succession.nodes) {
        NodeSnapshot snapshot;
        (void)shared.read_node(node.node, snapshot);
        list.add(Json::object({{"node_id", snapshot.id},
                               {"hostname", snapshot.hostname.view()},
                               {"port", snapshot.port},
                               {"successor", node.node == succession.successor},
                               {"reason", node.reason},
                               {"lost_bytes", node.eligible ? Json(node.lost_bytes) : Json()},
                               {"replay_bytes", node.eligible ? Json(node.replay_bytes) : Json()}}));
    }
    return list;
}

} // namespace

Reply get_failover_forecast(Api &api, ApiCall &) {
    const SharedState &shared = api.shared();
    const Forecast forecast = forecast_failover(shared, api.config());
    const Affected affected = find_affected(shared, forecast.primary);
    const Assessment *successor = forecast.succession.find(forecast.succession.successor);
    const auto number_of = [&shared](int index) { return index < 0 ? Json() : Json(id_of_node(shared, index)); };
    Json remarks = Json::array();
    for (const std::string &remark : forecast.remarks) {
        remarks.add(remark);
    }
    const ForecastWait &wait = forecast.wait;
    return json_response(
        Json::object({{"ready", forecast.ready()},
                      {"obstacle", forecast.ready() ? Json() : Json(forecast.obstacle)},
                      {"maintenance", shared.in_maintenance()},
                      {"primary", number_of(forecast.primary)},
                      {"primary_lost", forecast.lost},
                      {"successor", number_of(forecast.succession.successor)},
                      {"lost_bytes", successor == nullptr ? Json() : Json(successor->lost_bytes)},
                      {"wait_seconds", in_seconds(wait.total())},
                      {"wait", Json::object({{"detection", in_seconds(wait.detection)},
                                             {"confirmation", in_seconds(wait.confirmation)},
                                             {"promotion", in_seconds(wait.promotion)},
                                             {"replay", in_seconds(wait.replay)},
                                             {"measured_failovers", wait.measured},
                                             {"silent_detection", in_seconds(wait.silent_detection)}})},
                      {"nodes", nodes_json(shared, forecast.succession)},
                      {"sessions_ended", affected.sessions},
                      {"sessions", sessions_json(affected)},
                      {"transactions_failed", affected.transactions},
                      {"remarks", std::move(remarks)}}));
}

} // namespace pgbalancer
