#include "restapi/native/native_face.h"

#include "restapi/dashboard/static_handlers.h"
#include "restapi/http/responses.h"
#include "restapi/native/handlers.h"

namespace pgbalancer {

namespace {

using enum HttpMethod;

// clang-format off
constexpr ApiRoute kNativeRoutes[] = {
    {get, "/api/v1/health", Access::anyone, get_health, "Shows the health of the cluster", "Health", {}, "503"},
    {get, "/api/v1/health/live", Access::anyone, get_health_live, "Checks that pgbalancer is running", "Word"},
    {get, "/api/v1/health/ready", Access::anyone, get_health_ready, "Checks that clients can be served", "Word", {}, "503"},
    {get, "/api/v1/health/primary", Access::anyone, get_health_primary, "Checks that writes are possible", "Word", {}, "503"},
    {get, "/api/v1/health/replica", Access::anyone, get_health_replica, "Checks that a standby is available for reads", "Word", {}, "400 503", "lag"},
    {get, "/api/v1/health/read-only", Access::anyone, get_health_read_only, "Checks that reads are possible", "Word", {}, "503"},
    {get, "/api/v1/health/stats", Access::anyone, get_health_stats, "Shows health check statistics for each node", "HealthStats"},
    {get, "/api/v1/status", Access::viewer, get_status, "Shows a summary of nodes, pool and traffic", "Status"},
    {get, "/api/v1/nodes", Access::viewer, get_nodes, "Lists all nodes", "Nodes"},
    {get, "/api/v1/nodes/:id", Access::viewer, get_node, "Shows one node, with statistics", "NodeDetails", {}, "404"},
    {post, "/api/v1/nodes/:id/weight", Access::operate, post_node_weight, "Sets a node's share of the reads; 0 means no reads", "WeightChanged", "WeightChange", "404 503 504"},
    {post, "/api/v1/nodes/:id/detach", Access::operate, post_node_detach, "Stops sending queries to a node", "NodeChanged", "Detach", "404 409 503 504"},
    {post, "/api/v1/nodes/:id/attach", Access::operate, post_node_attach, "Checks a node and resumes sending queries to it", "NodeChanged", "Force", "404 409 503 504"},
    {post, "/api/v1/nodes/:id/promote", Access::operate, post_node_promote, "Makes a standby the primary", "Promotion", "PromoteNode", "404 409 503 504", "wait"},
    {post, "/api/v1/nodes/:id/recovery", Access::operate, post_node_recovery, "Makes a node a standby of the current primary", "Recovery", "Force", "404 409 503 504", "wait"},
    {post, "/api/v1/nodes/:id/restart", Access::operate, post_node_restart, "Restarts a server", "Restart", "RestartNode", "404 409 503 504", "wait"},
    {post, "/api/v1/failover/promote", Access::operate, post_failover_promote, "Makes the named standby, or else the most advanced standby, the primary", "Promotion", "Promote", "404 409 503 504", "wait"},
    {get, "/api/v1/schedules", Access::viewer, get_schedules, "Lists scheduled switchovers and restarts", "Schedules"},
    {delete_, "/api/v1/schedules/:id", Access::operate, delete_schedule, "Cancels a scheduled switchover or restart", "Done", {}, "404 503 504"},
    {post, "/api/v1/control/reload", Access::operate, post_reload, "Reloads the configuration file", "Done", "Nothing", "503 504"},
    {post, "/api/v1/control/logrotate", Access::operate, post_logrotate, "Reopens the log files", "Done", "Nothing", "503 504"},
    {post, "/api/v1/control/pause", Access::operate, post_pause, "Makes new transactions wait; clients stay connected", "Done", "Pause", "503 504"},
    {post, "/api/v1/control/resume", Access::operate, post_resume, "Ends the pause", "Done", "Nothing", "503 504"},
    {get, "/api/v1/control/maintenance", Access::viewer, get_maintenance, "Shows whether maintenance mode is on", "Maintenance"},
    {post, "/api/v1/control/maintenance", Access::operate, post_maintenance, "Turns maintenance mode on or off; on disables automatic failover", "Done", "MaintenanceChange", "503 504"},
    {post, "/api/v1/control/stop", Access::admin, post_stop, "Shuts pgbalancer down", "Done", "Stop", "503 504"},
    {get, "/api/v1/pool/processes", Access::viewer, get_pool_processes, "Lists the workers and their server connections", "PoolProcesses"},
    {get, "/api/v1/pool/stats", Access::viewer, get_pool_stats, "Shows the usage of server connections", "PoolStats"},
    {post, "/api/v1/pool/reconnect", Access::operate, post_pool_reconnect, "Replaces server connections as they become idle", "Done", "Reconnect", "404 503 504"},
    {get, "/api/v1/routing/tables", Access::viewer, get_routing_tables, "Lists the tables that keep the most reads on the primary", "RoutingTables", {}, "400", "limit"},
    {get, "/api/v1/failover/history", Access::viewer, get_failover_history, "Lists recent events", "History"},
    {get, "/api/v1/failover/forecast", Access::viewer, get_failover_forecast, "Shows what would happen if the primary failed now", "Forecast"},
    {get, "/api/v1/operations/:id", Access::viewer, get_operation, "Shows the progress of a failover, switchover, recovery or restart", "Operation", {}, "404"},
    {get, "/api/v1/watchdog", Access::viewer, get_watchdog, "Shows the watchdog cluster as this pgbalancer sees it", "Watchdog"},
    {post, "/api/v1/watchdog/transfer", Access::operate, post_watchdog_transfer, "Makes another pgbalancer the leader", "Done", "Transfer", "409 503 504"},
    {post, "/api/v1/watchdog/nodes/:id/remove", Access::admin, post_watchdog_remove, "Removes a permanently lost pgbalancer from the watchdog cluster", "Done", "Force", "404 409 503 504"},
    {get, "/api/v1/config", Access::viewer, get_config, "Lists all parameters", "Configuration"},
    {patch, "/api/v1/config", Access::admin, patch_config, "Changes parameters permanently; null restores the configuration file's value", "ConfigurationChanged", "ConfigurationChange", "503 504"},
    {post, "/api/v1/auth/login", Access::anyone, post_login, "Issues a token for a user of rest_api_users_file", "Token", "Login", "401 409"},
    {get, "/api/v1/auth/keys", Access::admin, get_keys, "Lists the names and roles of the API keys", "Keys"},
    {post, "/api/v1/auth/keys", Access::admin, post_key, "Creates an API key; the key is shown only once", "CreatedKey", "NewKey", "409 503"},
    {delete_, "/api/v1/auth/keys/:name", Access::admin, delete_key, "Revokes an API key", "Done", {}, "404 409 503"},
    {get, "/api/v1/auth/users", Access::admin, get_users, "Lists the names and roles of the REST API users", "Users"},
    {post, "/api/v1/auth/users", Access::admin, post_user, "Adds a REST API user", "Done", "NewUser", "409 503"},
    {post, "/api/v1/auth/users/:name/password", Access::admin, post_user_password, "Changes the password of a REST API user", "Done", "NewPassword", "404 409 503"},
    {delete_, "/api/v1/auth/users/:name", Access::admin, delete_user, "Removes a REST API user", "Done", {}, "404 409 503"},
    {get, "/api/v1/events", Access::viewer, get_events, "Streams events as they happen (server-sent events)", "text/event-stream", {}, "400 503"},
    {get, "/api/v1/openapi.json", Access::viewer, get_openapi, "Returns this OpenAPI document", "OpenApi"},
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
                           .way_out = "GET /api/v1/openapi.json lists all paths",
                           .challenge = "Bearer realm=\"pgbalancer\""};

} // namespace

const Face &native_face() { return kNativeFace; }

} // namespace pgbalancer
