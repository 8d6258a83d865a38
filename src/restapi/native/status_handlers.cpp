// GET status.
#include "restapi/native/handlers.h"

#include "common/clock.h"
#include "config.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"
#include "shm/watchdog_report.h"

#include <algorithm>

namespace pgbalancer {

Reply get_status(Api &api, ApiCall &) {
    const SharedState &shared = api.shared();
    const std::vector<NodeReport> nodes = read_node_reports(shared);
    const PoolView pool = read_pool(shared);
    const LoadRates rates = api.rates();
    const WatchdogReport watchdog = read_watchdog(shared, api.config().use_watchdog);
    const auto count = [&](auto test) { return std::ranges::count_if(nodes, test); };
    const auto up = count([](const NodeReport &node) { return node.snapshot.status == NodeStatus::up; });
    return json_response(Json::object(
        {{"server", Json::object({{"version", "pgbalancer " PGBALANCER_VERSION},
                                  {"uptime_seconds", (wall_now_us() - shared.start_time_us()) / 1000000},
                                  {"start_time", utc_text(shared.start_time_us())}})},
         {"backends", Json::object({{"total", nodes.size()},
                                    {"up", up},
                                    {"down", nodes.size() - static_cast<size_t>(up)},
                                    {"primary", count(&NodeReport::is_primary)},
                                    {"standby", count([](const NodeReport &node) {
                                         return !node.is_primary && node.snapshot.role == NodeRole::standby;
                                     })}})},
         {"pool", Json::object({{"mode", api.config().pool_mode == PoolMode::session ? "session" : "transaction"},
                                {"processes", shared.worker_count()},
                                {"active_connections", pool.active},
                                {"idle_connections", pool.unused()},
                                {"open_connections", pool.open},
                                {"utilization_percent", pool.utilization_percent()},
                                {"waiting_clients", pool.waiting},
                                {"paused", (shared.hold() & kHoldPause) != 0}})},
         {"maintenance", shared.in_maintenance()},
         {"performance", Json::object({{"queries_per_second", rounded(rates.queries_per_second, 2)},
                                       {"avg_response_time_ms", rounded(rates.avg_response_time_ms, 3)},
                                       {"error_rate", rounded(rates.error_rate, 6)}})},
         {"watchdog", Json::object({{"enabled", watchdog.enabled()},
                                    {"state", watchdog.state_name},
                                    {"quorum", watchdog.quorum},
                                    {"alive_nodes", watchdog.alive()}})}}));
}

} // namespace pgbalancer
