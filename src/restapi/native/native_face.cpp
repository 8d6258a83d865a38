#include "restapi/native/native_face.h"

#include "restapi/dashboard/static_handlers.h"
#include "restapi/http/responses.h"
#include "restapi/native/handlers.h"

namespace pgbalancer {

namespace {

using enum HttpMethod;

// clang-format off
constexpr ApiRoute kNativeRoutes[] = {
    {get, "/api/v1/health", Access::anyone, get_health, "Health of the cluster as clients meet it", "Health", {}, "503"},
    {get, "/api/v1/health/live", Access::anyone, get_health_live, "pgbalancer runs", "Word"},
    {get, "/api/v1/health/ready", Access::anyone, get_health_ready, "Clients are served", "Word", {}, "503"},
    {get, "/api/v1/health/primary", Access::anyone, get_health_primary, "Writes are possible", "Word", {}, "503"},
    {get, "/api/v1/health/replica", Access::anyone, get_health_replica, "A standby can be read from", "Word", {}, "400 503", "lag"},
    {get, "/api/v1/health/read-only", Access::anyone, get_health_read_only, "Reads are possible", "Word", {}, "503"},
    {get, "/api/v1/health/stats", Access::anyone, get_health_stats, "Health checks of each node", "HealthStats"},
    {get, "/api/v1/status", Access::viewer, get_status, "The whole in one answer", "Status"},
    {get, "/api/v1/nodes", Access::viewer, get_nodes, "Every node", "Nodes"},
    {get, "/api/v1/nodes/:id", Access::viewer, get_node, "One node, with statistics", "NodeDetails", {}, "404"},
    {post, "/api/v1/nodes/:id/weight", Access::operate, post_node_weight, "Share of the reads that a node gets; 0 drains it", "WeightChanged", "WeightChange", "404 503 504"},
    {post, "/api/v1/nodes/:id/detach", Access::operate, post_node_detach, "Takes a node out of use", "NodeChanged", "Detach", "404 409 503 504"},
    {post, "/api/v1/nodes/:id/attach", Access::operate, post_node_attach, "Takes it into use again, if it fits", "NodeChanged", "Force", "404 409 503 504"},
    {post, "/api/v1/nodes/:id/promote", Access::operate, post_node_promote, "Makes a standby the primary", "Promotion", "PromoteNode", "404 409 503 504", "wait"},
    {post, "/api/v1/nodes/:id/recovery", Access::operate, post_node_recovery, "Makes a node a standby of the present primary again", "Recovery", "Force", "404 409 503 504", "wait"},
    {post, "/api/v1/nodes/:id/restart", Access::operate, post_node_restart, "Restarts a server", "Restart", "RestartNode", "404 409 503 504", "wait"},
    {post, "/api/v1/failover/promote", Access::operate, post_failover_promote, "Makes the most advanced standby, or the one named, the primary", "Promotion", "Promote", "404 409 503 504", "wait"},
    {get, "/api/v1/schedules", Access::viewer, get_schedules, "Switchovers and restarts that are to happen later", "Schedules"},
    {delete_, "/api/v1/schedules/:id", Access::operate, delete_schedule, "It is not to happen after all", "Done", {}, "404 503 504"},
    {post, "/api/v1/control/reload", Access::operate, post_reload, "Reads the configuration again", "Done", "Nothing", "503 504"},
    {post, "/api/v1/control/logrotate", Access::operate, post_logrotate, "Opens the log files anew", "Done", "Nothing", "503 504"},
    {post, "/api/v1/control/pause", Access::operate, post_pause, "Holds new transactions, without disconnecting anybody", "Done", "Pause", "503 504"},
    {post, "/api/v1/control/resume", Access::operate, post_resume, "Ends the pause", "Done", "Nothing", "503 504"},
    {get, "/api/v1/control/maintenance", Access::viewer, get_maintenance, "Whether maintenance is on", "Maintenance"},
    {post, "/api/v1/control/maintenance", Access::operate, post_maintenance, "While it is on, nobody is promoted unless asked to", "Done", "MaintenanceChange", "503 504"},
    {post, "/api/v1/control/stop", Access::admin, post_stop, "Shuts pgbalancer down", "Done", "Stop", "503 504"},
    {get, "/api/v1/pool/processes", Access::viewer, get_pool_processes, "Workers and their server connections", "PoolProcesses"},
    {get, "/api/v1/pool/stats", Access::viewer, get_pool_stats, "Use of the server connections", "PoolStats"},
    {post, "/api/v1/pool/reconnect", Access::operate, post_pool_reconnect, "Makes server connections anew as they become idle", "Done", "Reconnect", "404 503 504"},
    {get, "/api/v1/routing/tables", Access::viewer, get_routing_tables, "The tables that keep most reads on the primary", "RoutingTables", {}, "400", "limit"},
    {get, "/api/v1/failover/history", Access::viewer, get_failover_history, "What has happened", "History"},
    {get, "/api/v1/failover/forecast", Access::viewer, get_failover_forecast, "What would happen if the primary were lost now", "Forecast"},
    {get, "/api/v1/operations/:id", Access::viewer, get_operation, "A failover, switchover, recovery or restart, and how far it is", "Operation", {}, "404"},
    {get, "/api/v1/watchdog", Access::viewer, get_watchdog, "The pgbalancers that agree, as this one sees them", "Watchdog"},
    {post, "/api/v1/watchdog/transfer", Access::operate, post_watchdog_transfer, "Another pgbalancer is to lead", "Done", "Transfer", "409 503 504"},
    {post, "/api/v1/watchdog/nodes/:id/remove", Access::admin, post_watchdog_remove, "A pgbalancer will not come back: the majority counts without it", "Done", "Force", "404 409 503 504"},
    {get, "/api/v1/config", Access::viewer, get_config, "Every parameter", "Configuration"},
    {patch, "/api/v1/config", Access::admin, patch_config, "Changes parameters for good; null takes a change back", "ConfigurationChanged", "ConfigurationChange", "503 504"},
    {post, "/api/v1/auth/login", Access::anyone, post_login, "A token for a user of rest_api_users_file", "Token", "Login", "401 409"},
    {get, "/api/v1/auth/keys", Access::admin, get_keys, "Names and roles of the API keys", "Keys"},
    {post, "/api/v1/auth/keys", Access::admin, post_key, "A new API key; it is shown this once", "CreatedKey", "NewKey", "409 503"},
    {delete_, "/api/v1/auth/keys/:name", Access::admin, delete_key, "Revokes an API key", "Done", {}, "404 409 503"},
    {get, "/api/v1/auth/users", Access::admin, get_users, "Names and roles of those who may log in", "Users"},
    {post, "/api/v1/auth/users", Access::admin, post_user, "A new one", "Done", "NewUser", "409 503"},
    {post, "/api/v1/auth/users/:name/password", Access::admin, post_user_password, "Gives him another password", "Done", "NewPassword", "404 409 503"},
    {delete_, "/api/v1/auth/users/:name", Access::admin, delete_user, "He may not log in any more", "Done", {}, "404 409 503"},
    {get, "/api/v1/events", Access::viewer, get_events, "What happens, as it happens (server-sent events)", "text/event-stream", {}, "400 503"},
    {get, "/api/v1/openapi.json", Access::viewer, get_openapi, "This description", "OpenApi"},
    {get, "/metrics", Access::viewer, get_metrics, "Metrics for Prometheus", "text/plain application/openmetrics-text"},
    {get, "/", Access::anyone, get_dashboard, "The dashboard", "text/html"},
    {get, "/ui/:file", Access::anyone, get_dashboard_file, "A file of the dashboard", "*/*", {}, "404"},
};
// clang-format on

bool is_health_check(std::string_view path) {
    constexpr std::string_view kHealth = "/api/v1/health";
    return path.starts_with(kHealth) && (path.size() == kHealth.size() || path[kHealth.size()] == '/');
}

constexpr Face kNativeFace{.name = "native",
                           .routes = kNativeRoutes,
                           .refuse = error_response,
                           .is_probe = is_health_check,
                           .way_out = "GET /api/v1/openapi.json lists what there is",
                           .challenge = "Bearer realm=\"pgbalancer\""};

} // namespace

const Face &native_face() { return kNativeFace; }

} // namespace pgbalancer
