#include "restapi/native/native_api.h"

#include "common/number_text.h"
#include "common/words.h"
#include "config.h"
#include "restapi/access/credentials.h"
#include "restapi/core/api_server.h"
#include "restapi/http/http_message.h"

#include <algorithm>

namespace pgbalancer {

namespace {

template <class Use> void for_each_word(std::string_view words, const Use &use) {
    while (!words.empty()) {
        use(take_until(words, ' '));
    }
}

// Converts "/api/v1/nodes/:id" to OpenAPI's "/api/v1/nodes/{id}", and adds each placeholder to `parameters`.
std::string path_template(std::string_view pattern, Json &parameters) {
    std::string path;
    while (!pattern.empty()) {
        const std::string_view part = pattern.substr(0, std::min(pattern.find('/', 1), pattern.size()));
        pattern.remove_prefix(part.size());
        if (!part.starts_with("/:")) {
            path += part;
            continue;
        }
        const std::string_view name = part.substr(2);
        path += "/{" + std::string(name) + "}";
        parameters.add(Json::object(
            {{"name", name}, {"in", "path"}, {"required", true}, {"schema", Json::object({{"type", "string"}})}}));
    }
    return path;
}

Json schema_named(std::string_view name) {
    return Json::object({{"$ref", "#/components/schemas/" + std::string(name)}});
}

// `types` are media types separated by blanks; "*/*" means any type.
Json content(std::string_view types, const Json &schema) {
    Json media = Json::object();
    for_each_word(types, [&](std::string_view type) {
        media.set(std::string(type).c_str(), Json::object({{"schema", schema}}));
    });
    return media;
}

Json describe_answers(const ApiRoute &route) {
    const bool is_json = route.answer.find('/') == std::string_view::npos;
    Json answers = Json::object(
        {{"200", Json::object({{"description", route.summary},
                               {"content", is_json ? content("application/json", schema_named(route.answer))
                                                   : content(route.answer, Json::object({{"type", "string"}}))}})}});
    const auto add_error = [&](std::string_view status) {
        const std::string name(status);
        // GET health uses the Health schema for status 503, too.
        const std::string_view schema = route.answer == "Health" && status == "503" ? "Health" : "Error";
        answers.set(name.c_str(), Json::object({{"description", status_text(std::stoi(name))},
                                                {"content", content("application/json", schema_named(schema))}}));
    };
    for_each_word(route.errors, add_error);
    add_error("403"); // rest_api_allowlist can refuse any route
    if (!route.body.empty()) {
        for_each_word("400 413 415", add_error);
    }
    if (route.access != Access::anyone) {
        add_error("401");
        add_error("421"); // see is_misdirected() in stranger_policy.h
    }
    if (!native_face().is_probe(route.pattern)) {
        add_error("429");
    }
    answers.set("default", Json::object({{"description", "The request is malformed, too large or too slow"},
                                         {"content", content("application/json", schema_named("Error"))}}));
    return answers;
}

Json describe_route(const ApiRoute &route, Json parameters) {
    for_each_word(route.parameters, [&](std::string_view name) {
        parameters.add(Json::object({{"name", name}, {"in", "query"}, {"schema", Json::object({{"type", "string"}})}}));
    });
    Json operation = Json::object(
        {{"summary", route.summary}, {"parameters", std::move(parameters)}, {"responses", describe_answers(route)}});
    if (!route.body.empty()) {
        operation.set("requestBody",
                      Json::object({{"content", content("application/json", schema_named(route.body))}}));
    }
    if (route.access == Access::anyone) {
        operation.set("security", Json::array());
    } else {
        operation.set("x-role", access_name(route.access));
    }
    return operation;
}

Json describe_schemas() {
    const StaticFile *file = find_static_file("openapi-schemas.json");
    auto parsed = file == nullptr ? JsonError{} : Json::parse(file->content);
    if (!parsed) {
        abort(); // cannot happen: the file is compiled in, and a test parses it
    }
    return std::move(*parsed);
}

} // namespace

Json describe_api() {
    Json paths = Json::object();
    for (const ApiRoute &route : native_face().routes) {
        Json parameters = Json::array();
        const std::string path = path_template(route.pattern, parameters);
        const Json known = paths.member(path.c_str());
        Json methods = Json::object();
        if (!known.is_missing()) {
            methods.merge(known);
        }
        methods.set(lower_case(method_text(route.method)).c_str(), describe_route(route, std::move(parameters)));
        paths.set(path.c_str(), std::move(methods));
    }
    const Json bearer = Json::object({{"type", "http"}, {"scheme", "bearer"}, {"bearerFormat", "JWT"}});
    const Json key = Json::object({{"type", "apiKey"}, {"in", "header"}, {"name", "X-API-Key"}});
    Json either = Json::array();
    either.add(Json::object({{"bearer", Json::array()}})).add(Json::object({{"key", Json::array()}}));
    return Json::object(
        {{"openapi", "3.1.0"},
         {"info", Json::object({{"title", "pgbalancer"}, {"version", PGBALANCER_VERSION}})},
         {"security", std::move(either)},
         {"paths", std::move(paths)},
         {"components", Json::object({{"schemas", describe_schemas()},
                                      {"securitySchemes", Json::object({{"bearer", bearer}, {"key", key}})}})}});
}

Reply get_openapi(Api &, ApiCall &) { return json_response(describe_api()); }

// PART
// GET events.

// Streams the events after the one that the Last-Event-ID header names, or else the events from now on.
Reply get_events(Api &api, ApiCall &call) {
    uint64_t last_seen = api.shared().last_event();
    if (const std::string *text = call.request.header("last-event-id")) {
        const auto id = parse_number<uint64_t>(*text);
        if (!id) {
            return error_response(400, "invalid_parameter", "Last-Event-ID is not a valid event ID");
        }
        last_seen = *id;
    }
    if (call.request.method == HttpMethod::get && !api.events().add(call, last_seen)) {
        return error_response(503, "too_many_listeners", "too many clients are listening to events");
    }
    // Send the current ID without an event, so a client that is disconnected before the first event can resume.
    last_seen = std::min(last_seen, api.shared().last_event());
    return HttpResponse{.content_type = "text/event-stream",
                        .body = "retry: 1000\nid: " + std::to_string(last_seen) + "\n\n",
                        .stream = true};
}

namespace {

std::string_view type_of(std::string_view name) {
    static constexpr std::pair<std::string_view, std::string_view> kTypes[] = {
        {".html", "text/html; charset=utf-8"}, {".mjs", "text/javascript; charset=utf-8"},
        {".css", "text/css; charset=utf-8"},   {".svg", "image/svg+xml"},
        {".json", "application/json"},
    };
    for (const auto &[ending, type] : kTypes) {
        if (name.ends_with(ending)) {
            return type;
        }
    }
    return "application/octet-stream";
}

Reply serve(std::string_view name) {
    const StaticFile *file = find_static_file(name);
    if (file == nullptr) {
        return error_response(404, "not_found", "there is no such file");
    }
    // These headers forbid loading from or sending to other origins, and forbid showing the page in a frame.
    return HttpResponse{.content_type = std::string(type_of(name)),
                        .body = std::string(file->content),
                        .headers = {{"Content-Security-Policy",
                                     "default-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; "
                                     "frame-ancestors 'none'"},
                                    {"Referrer-Policy", "no-referrer"}}};
}

} // namespace

const StaticFile *find_static_file(std::string_view name) {
    const auto files = static_files();
    const auto found = std::ranges::find(files, name, &StaticFile::name);
    return found == files.end() ? nullptr : &*found;
}

Reply get_dashboard(Api &, ApiCall &) { return serve("index.html"); }

Reply get_dashboard_file(Api &, ApiCall &call) { return serve(call.arguments[0]); }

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
