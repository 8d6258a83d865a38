// node_routes.cpp: shows and changes nodes, and lists the changes that are scheduled.
#include "common/clock.h"
#include "common/text.h"
#include "failover/commit_holders.h"
#include "failover/conditions.h"
#include "failover/forecast.h"
#include "pgclient/optional_functions.h"
#include "pgclient/server_text.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"
#include "shm/names.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Reports "connecting" and "starting" as "down", since such a node is not in use. The `state` field has the exact word.
std::string_view public_status(NodeStatus status) {
    return status == NodeStatus::connecting || status == NodeStatus::starting ? "down" : name_of(status);
}

// Returns why the node is not in use, and any problems it has even while in use.
std::string remark_on(const ApiServer &api, const NodeReport &node) {
    const NodeSnapshot &snapshot = node.snapshot;
    const bool is_at_fault = !snapshot.is_used() || snapshot.refuses_logins;
    std::string text;
    for (const std::string &part :
         {std::string(is_at_fault ? snapshot.last_error.view() : ""), login_remark(node.logins),
          synchronous_remark(api.shared(), api.config(), node.index), api.shared().settings_remark(node.index),
          refusal_remark(node.refused_functions()), node.servers_remark(), api.shared().lag_remark(node.index),
          node.site_lag_remark(), node.is_standby_leader() ? site_link_problem(api.shared()) : ""}) {
        text += (text.empty() || part.empty() ? "" : "; ") + part;
    }
    return text;
}

// Returns the state of the standby's WAL sender on the primary. Standbys with the default name cannot be told apart
// there. Such a standby gets the best state of the senders that have no node's name, while it receives WAL.
std::string sender_state(const ApiServer &api, const NodeReport &node) {
    const SharedState &shared = api.shared();
    const int primary = shared.primary_node();
    if (node.is_standby_leader()) {
        return node.seen.receiving ? "streaming" : "";
    }
    std::string state(node.position.replication_state.view());
    NodeDetails details;
    if (!state.empty() || primary < 0 || node.is_primary || node.seen.outcome != CheckOutcome::answered ||
        !node.seen.receiving || !shared.read_details(primary, details) ||
        is_cascading(last_answers(shared, node.index), last_answers(shared, primary))) {
        return state;
    }
    for (const WalReceiver &sender : std::span(details.receiver).first(details.receivers)) {
        const bool is_named = std::ranges::any_of(api.config().backends, [&](const BackendConfig &backend) {
            return equals_ignoring_case(backend.application_name, sender.application_name.view());
        });
        if (!is_named && (sender.state.view() == "streaming" || (state.empty() && sender.state.view() == "catchup"))) {
            state = sender.state.view();
        }
    }
    return state;
}

struct NodeField {
    const char *name;
    const char *schema; // JSON Schema, for openapi.json
    Json (*value)(const ApiServer &api, const NodeReport &node);
};

// The fields of a node, for the responses and the OpenAPI schema. get_node() adds a few details by hand.
std::span<const NodeField> node_fields() {
    using Server = const ApiServer &;
    using Node = const NodeReport &;
    constexpr const char *kCount = R"({"type": "integer", "minimum": 0})";
    constexpr const char *kText = R"({"type": "string"})";
    constexpr const char *kTime = R"({"type": ["string", "null"], "format": "date-time"})";
    static constexpr NodeField kFields[] = {
        {"node_id", kCount, [](Server, Node node) { return Json(node.snapshot.id); }},
        {"hostname", kText, [](Server, Node node) { return Json(node.snapshot.hostname.view()); }},
        {"port", kCount, [](Server, Node node) { return Json(node.snapshot.port); }},
        {"status", R"({"type": "string", "enum": ["up", "down", "detached", "draining", "quarantined"]})",
         [](Server, Node node) { return Json(public_status(node.snapshot.status)); }},
        {"state", R"({"type": "string",
                      "enum": ["connecting", "up", "starting", "down", "draining", "detached", "quarantined"]})",
         [](Server, Node node) { return Json(name_of(node.snapshot.status)); }},
        {"role", R"({"type": "string", "enum": ["primary", "standby_leader", "standby", "unknown"]})",
         [](Server, Node node) { return Json(role_name(node.snapshot)); }},
        {"is_primary", R"({"type": "boolean", "description": "Whether the node is the primary or the standby leader"})",
         [](Server, Node node) { return Json(node.is_primary); }},
        {"former_primary", R"({"type": "boolean",
            "description": "Whether the node was replaced as the primary, and has not been a standby since"})",
         [](Server, Node node) { return Json(node.snapshot.former_primary); }},
        {"takes_writes", R"({"type": "boolean",
            "description": "Whether the node is the primary and this pgbalancer may write to it"})",
         [](Server api, Node node) { return Json(node.takes_writes() && accepts_writes(api.shared())); }},
        {"weight", R"({"type": "number", "minimum": 0})",
         [](Server, Node node) { return number_json(node.snapshot.weight); }},
        {"select_cnt", kCount, [](Server, Node node) { return Json(node.totals.selects); }},
        {"replication_delay", R"({"type": ["integer", "null"], "minimum": 0})",
         [](Server, Node node) { return Json(node.shown_lag_bytes()); }},
        {"replication_delay_seconds", R"({"type": ["number", "null"], "minimum": 0})",
         [](Server, Node node) { return node.shown_lag_us() ? Json(us_to_seconds(*node.shown_lag_us())) : Json(); }},
        {"replication_state", kText, [](Server api, Node node) { return Json(sender_state(api, node)); }},
        {"replication_sync_state", kText,
         [](Server, Node node) { return Json(node.position.replication_sync_state.view()); }},
        {"synchronous", R"({"type": "boolean",
            "description": "Whether commits wait for this standby. With synchronous_mode, it has every commit"})",
         [](Server api, Node node) {
             return Json(!node.is_primary && is_reported_as_synchronous(api.shared(), node.index));
         }},
        {"last_status_change", kTime,
         [](Server, Node node) { return Json(utc_text(node.snapshot.last_status_change_us)); }},
        {"last_health_check", kTime, [](Server, Node node) { return Json(utc_text(node.seen.last_check_us)); }},
        {"health_check_failures", kCount, [](Server, Node node) { return Json(node.seen.consecutive_failures); }},
        {"last_error", kText, [](Server, Node node) { return Json(node.snapshot.last_error.view()); }},
        {"remark",
         R"({"type": "string", "description": "Problems of the node: why it is not used, refused logins, )"
         R"(a nosync tag on a synchronous standby, and settings that exclude it from reads"})",
         [](Server api, Node node) { return Json(remark_on(api, node)); }},
        {"tags", R"({"type": "object", "description": "The tags from backend_tagsN",
                     "additionalProperties": {"type": ["boolean", "number", "string"]}})",
         [](Server api, Node node) { return tags_json(api.config(), node.index); }},
        {"connections", R"({"type": "object", "properties": {"active": {"type": "integer", "minimum": 0},
            "idle": {"type": "integer", "minimum": 0}, "total": {"type": "integer", "minimum": 0}},
            "required": ["active", "idle", "total"], "additionalProperties": false})",
         [](Server, Node node) {
             const ConnectionCounts &counts = node.connections;
             return Json::object({{"active", counts.active}, {"idle", counts.idle}, {"total", counts.total}});
         }},
    };
    return kFields;
}

Json node_json(const ApiServer &api, const NodeReport &node) {
    Json json = Json::object();
    for (const NodeField &field : node_fields()) {
        json.set(field.name, field.value(api, node));
    }
    return json;
}

// Returns the index of the node whose number (N of backend_*N) is in the path, or -1 if there is none.
int node_in_path(const ApiServer &api, const ApiCall &call) {
    return index_of_node(api.shared(), NodeNumber{parse_number<int>(call.arguments[0]).value_or(-1)});
}

Reply get_nodes(ApiServer &api, ApiCall &) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const Json list = array_json(nodes, [&](const NodeReport &node) { return node_json(api, node); });
    return json_response(
        Json::object({{"nodes", list}, {"total", nodes.size()}, {"maintenance", api.shared().in_maintenance()}}));
}

// Returns null for a server that is not meant to stream: the primary, or a standby that only reads an archive.
Json streaming_json(const ApiServer &api, const NodeReport &node) {
    return node.takes_writes() || (!node.seen.receiving && has_no_source(last_answers(api.shared(), node.index)))
               ? Json()
               : Json(node.seen.outcome == CheckOutcome::answered && node.seen.receiving);
}

Json pending_restart_json(const NodeReport &node) {
    const bool is_known =
        node.details.postmaster_start_us != 0 && (node.refused_functions() & ServerFunction::settings) == 0;
    return is_known ? Json(node.details.pending_restart) : Json();
}

// Whether pgbalancer's configuration and the server's settings let the node change its role in a switchover.
bool may_switch_over(const ApiServer &api, const NodeReport &node) {
    const Config &config = api.config();
    const auto index = static_cast<size_t>(node.index);
    if (index >= config.backends.size() || !config.backend_discovery.empty() ||
        (config.demote_command.empty() && !config.switchover_via_sql)) {
        return false;
    }
    const BackendConfig &backend = config.backends[index];
    const unsigned hindrance = node.is_primary ? kHindersSwitchoverFrom : kHindersSwitchoverTo;
    return backend.allow_to_failover && !(node.is_primary ? backend.always_primary : backend.tags.nofailover()) &&
           obstacle_of(find_problems(last_answers(api.shared(), config)), node.index, hindrance).empty();
}

bool keeps_logical_slots(const ApiServer &api, const NodeReport &node) {
    return std::ranges::none_of(find_problems(last_answers(api.shared(), api.config())), [&](const Problem &problem) {
        return problem.node == node.index && problem.condition == "logical_slots";
    });
}

Reply get_node(ApiServer &api, ApiCall &call) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto found = std::ranges::find(nodes, node_in_path(api, call), &NodeReport::index);
    if (found == nodes.end()) {
        return unknown_node(call.arguments[0]);
    }
    const NodeReport &node = *found;
    const LoadRates rates = api.rates_of(node.index);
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
            .set("health", Json::object({{"last_check", utc_text(node.seen.last_check_us)},
                                         {"consecutive_failures", node.seen.consecutive_failures},
                                         {"uptime_seconds", node.is_up() ? (wall_now_us() - since) / 1000000 : 0},
                                         {"latency_ms", us_to_ms(node.seen.last_duration_us)}}))
            .set("streaming", streaming_json(api, node))
            .set("pending_restart", pending_restart_json(node))
            .set("may_switch_over", may_switch_over(api, node))
            .set("keeps_logical_slots", keeps_logical_slots(api, node))
            .set("lsn", node.position.lsn == 0 ? Json() : Json(lsn_text(node.position.lsn)))
            .set("timeline", node.seen.timeline == 0 ? Json() : Json(node.seen.timeline))
            .set("server_version", version == 0 ? Json() : Json(version_name(version))));
}

// ---- Changing nodes ----
//
// These handlers ask the supervisor, and respond when the change is in force or, for a long operation, when it has
// begun.

constexpr double kMaxNodeWeight = 1000000; // the same limit as for backend_weightN
constexpr int kMaxDrainSeconds = 7 * 86400;

// Builds the supervisor request for the node in the path; `read_fields` reads the body's fields. Or returns an error
// response.
template <class ReadFields>
Result<RequestBody, HttpResponse> read_request(const ApiServer &api, ApiCall &call, RequestKind kind,
                                               ReadFields read_fields) {
    const int index = node_in_path(api, call);
    if (index < 0) {
        return unknown_node(call.arguments[0]);
    }
    BodyFields body(call.request);
    RequestBody request = request_for(kind, index);
    read_fields(body, request);
    request.asks_first = keeps_commits(call.request, request.force);
    if (auto problem = body.problem()) {
        return std::move(*problem);
    }
    call.detail = request.force ? "force" : "";
    if (request.at_us != 0) {
        call.detail += (request.force ? ", at " : "at ") + utc_time(request.at_us);
    }
    if (request.terminate) {
        call.detail += call.detail.empty() ? "terminate" : ", terminate";
    }
    return request;
}

void read_force_fields(BodyFields &body, RequestBody &request) { request.force = body.flag("force"); }

void read_promotion_fields(BodyFields &body, RequestBody &request) {
    read_force_fields(body, request);
    request.terminate = body.flag("terminate");
    request.at_us = body.time("at").value_or(0);
}

void read_restart_fields(BodyFields &body, RequestBody &request) {
    read_promotion_fields(body, request);
    request.seconds = static_cast<uint32_t>(body.integer("timeout_seconds", 1, kMaxWaitSeconds).value_or(0));
    request.conditions.pending = body.flag("if_pending") ? 1 : 0;
    if (const auto role = body.text("if_role")) {
        request.conditions.role = *role == name_of(NodeRole::primary) ? NodeRole::primary : NodeRole::standby;
        if (*role != name_of(request.conditions.role)) {
            body.reject("if_role", "must be primary or standby");
        }
    }
    if (const auto version = body.text("if_older_than")) {
        request.conditions.older_than = version_number(*version).value_or(0);
        if (request.conditions.older_than == 0) {
            body.reject("if_older_than", "must be a version of PostgreSQL, such as \"16.4\"");
        }
    }
}

Reply change_node(ApiServer &api, ApiCall &call, const RequestBody &request) {
    const NodeNumber id = id_of_node(api.shared(), request.node);
    return api.requests().send(call, request, [id](ApiCall &, const AnswerBody &answer) {
        return json_response(Json::object({{"status", "success"}, {"node_id", id}, {"message", message_of(answer)}}));
    });
}

Reply post_node_weight(ApiServer &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::set_weight, [](BodyFields &body, RequestBody &parsed) {
        parsed.weight = body.required_number("weight", 0, kMaxNodeWeight);
    });
    if (!request) {
        return request.error();
    }
    call.detail = "weight " + number_json(request->weight).dump();
    return api.requests().send(call, *request, [&api, sent = *request](ApiCall &, const AnswerBody &answer) {
        const NodeSnapshot node = read_node_report(api.shared(), sent.node).snapshot;
        return json_response(Json::object({{"node_id", node.id},
                                           {"hostname", node.hostname.view()},
                                           {"old_weight", number_json(answer.former_weight)},
                                           {"new_weight", number_json(sent.weight)},
                                           {"message", message_of(answer)}}));
    });
}

Reply post_node_detach(ApiServer &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::detach, [](BodyFields &body, RequestBody &parsed) {
        read_force_fields(body, parsed);
        parsed.seconds = static_cast<uint32_t>(body.integer("drain_seconds", 0, kMaxDrainSeconds).value_or(0));
    });
    if (!request) {
        return request.error();
    }
    call.detail += fmt::format("{}drain_seconds {}", request->force ? ", " : "", request->seconds);
    return change_node(api, call, *request);
}

Reply post_node_attach(ApiServer &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::attach, read_force_fields);
    return request ? change_node(api, call, *request) : Reply(request.error());
}

Reply post_node_promote(ApiServer &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::promote, read_promotion_fields);
    return request ? begin_operation(api, call, *request, "Promotion initiated") : Reply(request.error());
}

Reply post_node_recovery(ApiServer &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::recover, read_force_fields);
    return request ? begin_operation(api, call, *request, "Recovery initiated") : Reply(request.error());
}

Reply post_node_restart(ApiServer &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::restart, read_restart_fields);
    return request ? begin_operation(api, call, *request, "Restart initiated") : Reply(request.error());
}

Reply post_failover_promote(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    RequestBody request = request_for(RequestKind::promote);
    read_promotion_fields(body, request);
    request.asks_first = keeps_commits(call.request, request.force);
    const auto id = body.integer("node_id", 0, INT32_MAX);
    if (auto problem = body.problem()) {
        return problem;
    }
    const int index = id ? index_of_node(api.shared(), NodeNumber{*id}) : -1;
    if (id && index < 0) {
        return unknown_node(std::to_string(*id));
    }
    call.detail = std::string(request.force ? "force, " : "") + (request.terminate ? "terminate, " : "") +
                  (id ? fmt::format("node {}", *id) : std::string("the most advanced standby"));
    request.node = index;
    return begin_operation(api, call, request, "Manual failover initiated");
}

// ---- Scheduled switchovers and restarts. The usual requests create them when given `at`. ----

Json schedule_json(const SharedState &shared, const Schedule &schedule) {
    const RestartConditions &conditions = schedule.conditions;
    return Json::object(
        {{"schedule_id", schedule.id},
         {"type", name_of(schedule.kind)},
         {"at", utc_text(schedule.at_us)},
         {"node_id", id_of_node(shared, schedule.node)},
         {"candidate", node_id_json(shared, schedule.candidate)},
         {"force", schedule.force},
         {"if_pending", conditions.pending != 0},
         {"if_role", conditions.role == NodeRole::unknown ? Json() : Json(name_of(conditions.role))},
         {"if_older_than", conditions.older_than == 0 ? Json() : Json(version_name(conditions.older_than))},
         {"timeout_seconds", schedule.seconds == 0 ? Json() : Json(schedule.seconds)}});
}

Reply get_schedules(ApiServer &api, ApiCall &) {
    const auto convert = [&](const Schedule &schedule) { return schedule_json(api.shared(), schedule); };
    return json_response(Json::object({{"schedules", array_json(api.shared().schedules(), convert)}}));
}

Reply delete_schedule(ApiServer &api, ApiCall &call) {
    const auto id = parse_number<uint64_t>(call.arguments[0]);
    if (!id) {
        return error_response(404, "not_found", "the schedule ID must be a number");
    }
    RequestBody request = request_for(RequestKind::unschedule);
    request.schedule = *id;
    return api.requests().send(call, request, done_reply);
}

} // namespace

Json node_schema() {
    Json properties = Json::object();
    for (const NodeField &field : node_fields()) {
        properties.set(field.name, *Json::parse(field.schema));
    }
    return Json::object({{"type", "object"},
                         {"required", array_json(node_fields(), [](const NodeField &field) { return field.name; })},
                         {"description", "A PostgreSQL server. replication_delay is in bytes, or null if unknown"},
                         {"properties", properties}});
}

RouteTable node_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/nodes", Access::viewer, get_nodes, "Lists all nodes", "Nodes"},
        {get, "/api/v1/nodes/:id", Access::viewer, get_node, "Shows one node, with statistics", "NodeDetails", {}, "404"},
        {post, "/api/v1/nodes/:id/weight", Access::operate, post_node_weight, "Sets a node's share of the reads; 0 means no reads", "WeightChanged", "WeightChange", "404 503 504"},
        {post, "/api/v1/nodes/:id/detach", Access::operate, post_node_detach, "Stops sending queries to a node", "NodeChanged", "Detach", "404 409 503 504"},
        {post, "/api/v1/nodes/:id/attach", Access::operate, post_node_attach, "Checks a node and resumes sending queries to it", "NodeChanged", "Force", "404 409 503 504", "keep_commits"},
        {post, "/api/v1/nodes/:id/promote", Access::operate, post_node_promote, "Makes a standby the primary", "Promotion", "PromoteNode", "404 409 503 504", "wait keep_commits"},
        {post, "/api/v1/nodes/:id/recovery", Access::operate, post_node_recovery, "Makes a node a standby of the current primary", "Recovery", "Force", "404 409 503 504", "wait keep_commits"},
        {post, "/api/v1/nodes/:id/restart", Access::operate, post_node_restart, "Restarts a server", "Restart", "RestartNode", "404 409 503 504", "wait"},
        {post, "/api/v1/failover/promote", Access::operate, post_failover_promote, "Makes the named standby, or else the most advanced standby, the primary", "Promotion", "Promote", "404 409 503 504", "wait keep_commits"},
        {get, "/api/v1/schedules", Access::viewer, get_schedules, "Lists scheduled switchovers and restarts", "Schedules"},
        {delete_, "/api/v1/schedules/:id", Access::operate, delete_schedule, "Cancels a scheduled switchover or restart", "Done", {}, "404 503 504"},
    };
    // clang-format on
}

} // namespace pgbalancer
