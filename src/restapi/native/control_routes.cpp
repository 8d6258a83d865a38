// control_routes.cpp: shows and controls pgbalancer itself: its state (pause, maintenance, upgrade, shutdown), its
// pool of server connections, and its configuration.
#include "common/text.h"
#include "config/config_loader.h"
#include "ipc/control_channel.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"
#include "restapi/native/pool_usage.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

constexpr int kMaxPauseWaitSeconds = 3600;

Reply send_without_arguments(ApiServer &api, ApiCall &call, RequestKind kind) {
    BodyFields body(call.request);
    if (auto problem = body.problem()) {
        return problem;
    }
    return api.requests().send(call, request_for(kind), done_reply);
}

Reply post_reload(ApiServer &api, ApiCall &call) { return send_without_arguments(api, call, RequestKind::reload); }

Reply post_logrotate(ApiServer &api, ApiCall &call) {
    return send_without_arguments(api, call, RequestKind::reopen_logs);
}

Reply post_resume(ApiServer &api, ApiCall &call) { return send_without_arguments(api, call, RequestKind::resume); }

// Responds when no transaction is running any more, or after wait_seconds.
Reply post_pause(ApiServer &api, ApiCall &call) {
    constexpr int kWait = 5;
    BodyFields body(call.request);
    RequestBody request = request_for(RequestKind::pause);
    request.seconds = static_cast<uint32_t>(body.integer("wait_seconds", 0, kMaxPauseWaitSeconds).value_or(kWait));
    if (auto problem = body.problem()) {
        return problem;
    }
    return api.requests().send(call, request, [](ApiCall &, const AnswerBody &answer) {
        return json_response(Json::object({{"status", "success"},
                                           {"message", message_of(answer)},
                                           {"wait_expired", answer.code == AnswerCode::incomplete}}));
    });
}

Reply get_maintenance(ApiServer &api, ApiCall &) {
    return json_response(Json::object(
        {{"enabled", api.shared().in_maintenance()}, {"since", utc_text(api.shared().maintenance_since_us())}}));
}

Reply post_maintenance(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const bool enabled = body.required_flag("enabled");
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = enabled ? "on" : "off";
    return api.requests().send(
        call, request_for(enabled ? RequestKind::begin_maintenance : RequestKind::end_maintenance), done_reply);
}

Reply post_stop(ApiServer &api, ApiCall &call) {
    static constexpr std::pair<std::string_view, ShutDownMode> kModes[] = {
        {"smart", ShutDownMode::smart}, {"fast", ShutDownMode::fast}, {"immediate", ShutDownMode::immediate}};
    BodyFields body(call.request);
    const std::string name = body.text("mode").value_or("smart");
    if (auto problem = body.problem()) {
        return problem;
    }
    for (const auto &[word, mode] : kModes) {
        if (name == word) {
            call.detail = name;
            RequestBody request = request_for(RequestKind::stop);
            request.mode = mode;
            return api.requests().send(call, request, done_reply);
        }
    }
    return error_response(400, "invalid_value", "mode must be smart, fast or immediate");
}

// The upgrade replaces this process too, so the response cannot wait for the outcome.
Reply post_upgrade(ApiServer &api, ApiCall &call) {
    constexpr int kTimeout = 60;
    BodyFields body(call.request);
    RequestBody request = request_for(body.flag("renew") ? RequestKind::renew : RequestKind::upgrade);
    request.asks_first = body.flag("check");
    request.force = body.flag("force");
    request.seconds = static_cast<uint32_t>(body.integer("timeout_seconds", 0, 7 * 24 * 3600).value_or(kTimeout));
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = fmt::format("{}{}{}", request.kind == RequestKind::renew ? "renew" : "installed program",
                              request.asks_first ? ", check" : "", request.force ? ", force" : "");
    return api.requests().send(call, request, done_reply);
}

Reply get_upgrade(ApiServer &api, ApiCall &call) {
    return api.requests().send_unchecked(
        call, request_for(RequestKind::show_upgrade), [](ApiCall &, const AnswerBody &answer) {
            const char *state = answer.code == AnswerCode::begun     ? "running"
                                : answer.code == AnswerCode::done    ? "succeeded"
                                : answer.code == AnswerCode::unknown ? "none"
                                                                     : "failed";
            return json_response(Json::object({{"state", state}, {"message", valid_utf8(message_of(answer))}}));
        });
}

// ---- pool/*, which lists and replaces server connections ----

struct Connection {
    ConnectionInfo info;
    ConnectionLease lease;
    std::optional<ConnectionUse> use; // set once a lease has lasted until its worker's next tick
};

Json connection_json(const SharedState &shared, const Connection &connection) {
    const ConnectionInfo &info = connection.info;
    const bool lent = is_leased(connection.lease.state);
    return Json::object(
        {{"backend_id", id_of_node(shared, info.node)},
         {"server_pid", info.server_pid},
         {"database", info.database.view()},
         {"username", info.user.view()},
         {"state", name_of(connection.lease.state)},
         {"session_id", connection.use ? Json(connection.use->session) : Json()},
         {"session_state", connection.use ? Json(session_state_of(connection.lease, *connection.use)) : Json()},
         {"pinned_reason", text_or_null(info.pinned_reason.view())},
         {"create_time", utc_text(info.create_time_us)},
         {"lease_time", utc_text(connection.lease.lease_time_us)},
         {"pool_counter", connection.lease.uses},
         {"client_address", lent ? Json(info.client_address.view()) : Json()},
         {"application_name", lent ? Json(info.application_name.view()) : Json()},
         {"client_encryption", lent ? text_or_null(info.client_encryption.view()) : Json()},
         {"client_user", lent ? Json(info.client_user.view()) : Json()}});
}

// Describes one worker. "database" to "backend_id" show its most recently used server connection, or are null.
Json process_json(const SharedState &shared, int index, bool &active) {
    const WorkerShm &worker = shared.worker(index);
    Json pools = Json::array();
    std::optional<Connection> last;
    for (uint32_t slot = 0; slot < shared.used_slots(index); slot++) {
        Connection connection;
        const ConnectionSlotShm &published = shared.connection(index, static_cast<int>(slot));
        if (!published.read(connection.info, connection.lease)) {
            continue;
        }
        if (ConnectionUse use; is_leased(connection.lease.state) && published.read(use) && use.session != 0) {
            connection.use = use;
        }
        pools.add(connection_json(shared, connection));
        active |= is_leased(connection.lease.state);
        if (!last || connection.lease.lease_time_us > last->lease.lease_time_us) {
            last = connection;
        }
    }
    const auto of_last = [&](auto read) { return last ? Json(read(*last)) : Json(); };
    return Json::object({{"pool_pid", worker.pid.load(std::memory_order_relaxed)},
                         {"start_time", utc_text(worker.start_time_us.load(std::memory_order_relaxed))},
                         {"database", of_last([](const Connection &c) { return c.info.database.view(); })},
                         {"username", of_last([](const Connection &c) { return c.info.user.view(); })},
                         {"create_time", of_last([](const Connection &c) { return utc_text(c.info.create_time_us); })},
                         {"pool_counter", of_last([](const Connection &c) { return c.lease.uses; })},
                         {"backend_id", of_last([&](const Connection &c) { return id_of_node(shared, c.info.node); })},
                         {"connected", last && is_leased(last->lease.state)},
                         {"clients", worker.counters.clients.load(std::memory_order_relaxed)},
                         {"pools", std::move(pools)}});
}

Reply get_pool_processes(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    Json processes = Json::array();
    int active = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        if (shared.worker(i).pid.load(std::memory_order_relaxed) == 0) {
            continue; // the worker has exited and has not been replaced yet
        }
        bool is_active = false;
        processes.add(process_json(shared, i, is_active));
        active += is_active ? 1 : 0;
    }
    const auto total = static_cast<int>(processes.size());
    return json_response(
        Json::object({{"processes", processes}, {"total", total}, {"active", active}, {"idle", total - active}}));
}

Reply get_pool_stats(ApiServer &api, ApiCall &) {
    const PoolReport pool = read_pool(api.shared());
    return json_response(Json::object({{"total_capacity", pool.capacity},
                                       {"active_connections", pool.active},
                                       {"idle_connections", pool.unused()},
                                       {"open_connections", pool.open},
                                       {"utilization_percent", pool.utilization_percent()},
                                       {"cache_hits", pool.hits},
                                       {"cache_misses", pool.misses},
                                       {"cache_hit_rate", pool.hit_rate()},
                                       {"mode", parameter_value(api.config(), "pool_mode")},
                                       {"num_init_children", api.shared().worker_count()},
                                       {"max_pool", api.shared().max_pool()},
                                       {"waiting_clients", pool.waiting},
                                       {"max_wait_ms", us_to_ms(pool.longest_wait_us)},
                                       {"clients", pool.clients},
                                       {"fullest", fullest_pool_json(api.shared(), api.config())}}));
}

Reply get_pool_list(ApiServer &api, ApiCall &) {
    return json_response(Json::object(
        {{"pools", pools_json(api.shared(), api.config())}, {"waiting_clients", read_pool(api.shared()).waiting}}));
}

Reply post_pool_reconnect(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const auto id = body.integer("node_id", 0, INT32_MAX);
    if (auto problem = body.problem()) {
        return problem;
    }
    const int index = id ? index_of_node(api.shared(), NodeNumber{*id}) : -1;
    if (id && index < 0) {
        return unknown_node(std::to_string(*id));
    }
    call.detail = id ? fmt::format("node {}", *id) : std::string("all nodes");
    return api.requests().send(call, request_for(RequestKind::reconnect, index), done_reply);
}

// Lists the tables that keep reads on the primary.
Reply get_routing_tables(ApiServer &api, ApiCall &call) {
    const auto limit = parse_number<size_t>(call.request.parameter("limit").value_or("20"));
    if (!limit || *limit == 0) {
        return error_response(400, "invalid_parameter", "limit must be a whole number above 0");
    }
    const std::vector<NamedCount> all = api.shared().counts(Counted::held_reads);
    Json tables = Json::array();
    for (size_t i = 0; i < all.size() && i < *limit; i++) {
        tables.add(Json::object(
            {{"database", all[i].database}, {"table", text_or_null(all[i].name)}, {"reads", all[i].count}}));
    }
    return json_response(Json::object({{"tables", std::move(tables)}, {"total", all.size()}}));
}

// ---- GET and PATCH config ----

// Converts a JSON value to the text of a configuration value. JSON null becomes nullopt.
Result<std::optional<std::string>> config_value_text(const char *name, const Json &value) {
    if (value.is_null()) {
        return std::optional<std::string>();
    }
    if (value.string()) {
        return std::optional(std::string(*value.string()));
    }
    if (value.boolean()) {
        return std::optional<std::string>(value.boolean() == true ? "on" : "off");
    }
    if (value.number()) {
        return std::optional(value.dump());
    }
    return make_error("{} must be a string, a number, true, false or null", name);
}

struct Changes {
    std::string lines; // configuration lines for the supervisor
    std::vector<std::string> names;
};

Result<Changes> read_changes(const Json &object) {
    Changes changes;
    for (const char *name : object.names()) {
        const auto value = config_value_text(name, object.member(name));
        const auto line = value ? configuration_line(name, *value) : Result<std::string>(value.error());
        if (!line) {
            return line.error();
        }
        changes.lines += *line;
        changes.names.emplace_back(name);
    }
    if (changes.names.empty()) {
        return Error{"the request names no parameter to change"};
    }
    return changes;
}

// Returns `config` with the nodes' current weights, which operators may have changed, in place of the configured ones.
Config with_weights_in_force(const SharedState &shared, Config config) {
    for (BackendConfig &backend : config.backends) {
        NodeSnapshot node;
        const int index = index_of_node(shared, backend.id);
        if (!backend.removed && index >= 0 && shared.read_node(index, node)) {
            backend.weight = node.weight;
        }
    }
    return config;
}

// Lists the values in force, in configuration file notation; describe_parameters() masks secrets. Also shows a value
// that waits for a restart (pending_value), or a configured weight that an operator overrode (configured_value).
Reply get_config(ApiServer &api, ApiCall &call) {
    const Viewer viewer = api.viewer_of(call);
    Json parameters = Json::array();
    const ConfigLoad &file = api.config_file();
    const std::vector<std::string> pending = changes_needing_restart(api.config(), *file.config);
    const std::vector<ParameterStatus> statuses =
        describe_parameters(with_weights_in_force(api.shared(), api.config()), viewer);
    for (const ParameterStatus &status : statuses) {
        const std::optional<std::string> configured = parameter_value(api.config(), status.name, viewer);
        const bool overruled = configured && *configured != status.value;
        const bool waits = std::ranges::contains(pending, status.name);
        const ConfigSource source = overruled ? ConfigSource{Layer::override, "API"} : file.sources.of(status.name);
        Json parameter = Json::object({{"name", status.name},
                                       {"value", status.value},
                                       {"default", status.default_value},
                                       {"source", source.place.empty() ? "default" : source.place},
                                       {"layer", name_of(source.layer)},
                                       {"reloadable", status.reloadable},
                                       {"guarded", status.guarded},
                                       {"pending_restart", waits},
                                       {"description", status.help}});
        if (waits) {
            parameter.set("pending_value", parameter_value(*file.config, status.name, viewer));
        }
        if (overruled) {
            parameter.set("configured_value", configured);
        }
        parameters.add(std::move(parameter));
    }
    return json_response(Json::object({{"parameters", std::move(parameters)}, {"total", statuses.size()}}));
}

// The supervisor validates all changes together, stores them, and answers when every process has applied them.
Reply patch_config(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    if (auto problem = body.syntax_problem()) {
        return problem;
    }
    const auto changes = read_changes(body.object());
    if (!changes) {
        return error_response(400, "invalid_value", changes.error().message);
    }
    const auto guarded = std::ranges::find_if(changes->names, is_guarded);
    if (call.caller.name.empty() && guarded != changes->names.end()) {
        return error_response(403, "login_needed",
                              fmt::format("{} can be changed only in the configuration file or by a logged-in "
                                          "administrator (rest_api_auth = on); nothing was changed",
                                          *guarded));
    }
    const auto sealed = seal_text(changes->lines);
    if (!sealed) {
        return error_response(503, "unavailable", sealed.error().message);
    }
    call.detail = fmt::format("{}", fmt::join(changes->names, ", "));
    return api.requests().send(
        call, request_for(RequestKind::configure),
        [&api, names = changes->names](ApiCall &, const AnswerBody &answer) {
            const std::vector<std::string> pending = changes_needing_restart(api.config(), *api.config_file().config);
            Json waiting = Json::array();
            for (const std::string &name : names) {
                if (std::ranges::contains(pending, name)) {
                    waiting.add(name);
                }
            }
            return json_response(Json::object(
                {{"status", "success"}, {"message", message_of(answer)}, {"pending_restart", std::move(waiting)}}));
        },
        sealed->get());
}

} // namespace

RouteTable control_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {post, "/api/v1/control/reload", Access::operate, post_reload, "Reloads the configuration file", "Done", "Nothing", "503 504"},
        {post, "/api/v1/control/logrotate", Access::operate, post_logrotate, "Reopens the log files", "Done", "Nothing", "503 504"},
        {post, "/api/v1/control/pause", Access::operate, post_pause, "Makes new transactions wait; clients stay connected", "Paused", "Pause", "503 504"},
        {post, "/api/v1/control/resume", Access::operate, post_resume, "Ends the pause", "Done", "Nothing", "503 504"},
        {get, "/api/v1/control/maintenance", Access::viewer, get_maintenance, "Shows whether maintenance mode is on", "Maintenance"},
        {post, "/api/v1/control/maintenance", Access::operate, post_maintenance, "Turns maintenance mode on or off; on disables automatic failover", "Done", "MaintenanceChange", "503 504"},
        {post, "/api/v1/control/stop", Access::admin, post_stop, "Shuts pgbalancer down", "Done", "Stop", "503 504"},
        {post, "/api/v1/control/upgrade", Access::admin, post_upgrade, "Begins to replace the running program with the installed one; clients stay connected", "Done", "UpgradeRequest", "409 503 504"},
        {get, "/api/v1/control/upgrade", Access::admin, get_upgrade, "Shows the progress or the outcome of the last upgrade", "Upgrade", {}, "503 504"},
        {get, "/api/v1/pool/processes", Access::viewer, get_pool_processes, "Lists the workers and their server connections", "PoolProcesses"},
        {get, "/api/v1/pool/stats", Access::viewer, get_pool_stats, "Shows the usage of server connections", "PoolStats"},
        {get, "/api/v1/pool/list", Access::viewer, get_pool_list, "Lists the pools, the fullest first", "Pools"},
        {post, "/api/v1/pool/reconnect", Access::operate, post_pool_reconnect, "Replaces server connections as they become idle", "Done", "Reconnect", "404 503 504"},
        {get, "/api/v1/routing/tables", Access::viewer, get_routing_tables, "Lists the tables that keep the most reads on the primary", "RoutingTables", {}, "400", "limit"},
    };
    // clang-format on
}

RouteTable config_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/config", Access::viewer, get_config, "Lists all parameters", "Configuration"},
        {patch, "/api/v1/config", Access::admin, patch_config, "Changes parameters permanently; null restores the configuration file's value", "ConfigurationChanged", "ConfigurationChange", "503 504"},
    };
    // clang-format on
}

} // namespace pgbalancer
