#include "common/clock.h"
#include "common/number_text.h"
#include "common/timestamp.h"
#include "failover/forecast.h"
#include "pgclient/lsn_text.h"
#include "pgclient/server_version.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"
#include "shm/names.h"
#include "shm/watchdog_report.h"

#include <algorithm>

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

// PART
// Handlers for GET nodes and GET nodes/:id.

Reply get_nodes(Api &api, ApiCall &) {
    Json list = Json::array();
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    for (const NodeReport &node : nodes) {
        list.add(node_json(api, node));
    }
    return json_response(Json::object(
        {{"nodes", std::move(list)}, {"total", nodes.size()}, {"maintenance", api.shared().in_maintenance()}}));
}

Reply get_node(Api &api, ApiCall &call) {
    const std::optional<int> index = find_node(api.shared(), call.arguments[0]);
    if (!index) {
        return unknown_node(call.arguments[0]);
    }
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto found = std::ranges::find(nodes, *index, &NodeReport::index);
    if (found == nodes.end()) { // the node was removed after find_node()
        return unknown_node(call.arguments[0]);
    }
    const NodeReport &node = *found;
    const LoadRates rates = api.rates_of(*index);
    const bool up = node.snapshot.status == NodeStatus::up;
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
            .set("health",
                 Json::object({{"last_check", utc_text(node.seen.last_check_us)},
                               {"consecutive_failures", node.seen.consecutive_failures},
                               {"uptime_seconds", up ? (wall_now_us() - since) / 1000000 : 0},
                               {"latency_ms", rounded(static_cast<double>(node.seen.last_duration_us) / 1000, 3)}}))
            .set("lsn", node.position.lsn == 0 ? Json() : Json(lsn_text(node.position.lsn)))
            .set("timeline", node.seen.timeline == 0 ? Json() : Json(node.seen.timeline))
            .set("server_version", version == 0 ? Json() : Json(version_name(version))));
}

// PART
// Handlers that change nodes: weight, detach, attach, promote, recovery, restart. They ask the supervisor, and respond
// when the change is in force or, for a long operation, when it has begun.

namespace {

using namespace std::chrono_literals;

constexpr double kMostWeight = 1000000; // the same limit as for backend_weightN
constexpr int kLongestDrain = 7 * 86400;
constexpr int kLongestWait = 3600;

// Parses ?wait=SECONDS. Returns 0 if the parameter is absent, and nullopt if it is invalid.
std::optional<std::chrono::seconds> wait_of(const HttpRequest &request) {
    const auto seconds = parse_number<int>(request.parameter("wait").value_or("0"));
    return seconds && *seconds >= 0 && *seconds <= kLongestWait ? std::optional(std::chrono::seconds(*seconds))
                                                                : std::nullopt;
}

// Builds the supervisor request for the node in the path; `take` reads the body's fields. Or returns an error response.
template <class Take>
Result<RequestBody, HttpResponse> read_request(const Api &api, ApiCall &call, RequestKind kind, const Take &take) {
    const std::optional<int> index = find_node(api.shared(), call.arguments[0]);
    if (!index) {
        return unknown_node(call.arguments[0]);
    }
    BodyFields body(call.request);
    RequestBody request = request_for(kind, *index);
    take(body, request);
    if (auto problem = body.problem()) {
        return std::move(*problem);
    }
    call.detail = request.force ? "force" : "";
    if (request.at_us != 0) {
        call.detail += (request.force ? ", at " : "at ") + utc_time(request.at_us);
    }
    return request;
}

void take_force(BodyFields &body, RequestBody &request) { request.force = body.flag("force"); }

void take_promotion(BodyFields &body, RequestBody &request) {
    take_force(body, request);
    request.at_us = body.time("at").value_or(0);
}

void take_restart(BodyFields &body, RequestBody &request) {
    take_promotion(body, request);
    request.seconds = static_cast<uint32_t>(body.integer("timeout_seconds", 1, kLongestWait).value_or(0));
    request.conditions.pending = body.flag("if_pending") ? 1 : 0;
    if (const auto role = body.text("if_role")) {
        request.conditions.role = *role == name_of(NodeRole::primary) ? NodeRole::primary : NodeRole::standby;
        if (*role != name_of(request.conditions.role)) {
            body.complain("if_role", "must be primary or standby");
        }
    }
    if (const auto version = body.text("if_older_than")) {
        request.conditions.older_than = version_number(*version).value_or(0);
        if (request.conditions.older_than == 0) {
            body.complain("if_older_than", "must be a version of PostgreSQL, such as \"16.4\"");
        }
    }
}

Reply change_node(Api &api, ApiCall &call, const RequestBody &request) {
    const int id = id_of_node(api.shared(), request.node);
    return api.requests().ask(
        call, request, api.config().rest_api_timeout, [id](ApiCall &, const AnswerBody &answer) -> Reply {
            return json_response(Json::object({{"status", "success"}, {"node_id", id}, {"message", text_of(answer)}}));
        });
}

// Starts or schedules an operation. Responds when it has begun or, with ?wait, when it has ended.
Reply begin_operation(Api &api, ApiCall &call, const RequestBody &request, std::string message) {
    const auto wait = wait_of(call.request);
    if (!wait) {
        return error_response(400, "invalid_parameter",
                              "wait must be a number of seconds from 0 to " + std::to_string(kLongestWait));
    }
    const auto describe = [&shared = api.shared(), message = std::move(message)](const Operation &operation) {
        const int node = id_of_node(shared, operation.node);
        const int old_primary = id_of_node(shared, operation.old_primary);
        Json body = Json::object({{"status", "success"}, {"message", message}, {"operation_id", operation.id}});
        if (operation.kind == OperationKind::recovery || operation.kind == OperationKind::restart) {
            body.set("node_id", node);
        } else {
            body.set("old_primary", old_primary < 0 ? Json() : Json(old_primary))
                .set("new_primary", node < 0 ? Json() : Json(node));
        }
        return body;
    };
    const auto outcome = [&shared = api.shared(), describe](const Operation &operation) {
        if (operation.state == OperationState::failed) {
            return json_response(Json::object({{"error", operation.message.view()},
                                               {"code", "operation_failed"},
                                               {"status", 503},
                                               {"operation_id", operation.id}}),
                                 503);
        }
        return json_response(describe(operation)
                                 .set("message", operation.message.view())
                                 .set("operation", operation_json(shared, operation)));
    };
    return api.requests().ask(
        call, request, api.config().rest_api_timeout,
        [&api, wait, describe, outcome](ApiCall &asked, const AnswerBody &answer) -> Reply {
            if (answer.schedule != 0) {
                return json_response(Json::object(
                    {{"status", "scheduled"}, {"message", text_of(answer)}, {"schedule_id", answer.schedule}}));
            }
            if (*wait > 0s) {
                api.requests().follow(asked, answer.operation, *wait, outcome);
                return std::nullopt;
            }
            Operation operation;
            operation.id = answer.operation;
            (void)api.shared().read_operation(answer.operation, operation);
            return json_response(describe(operation));
        });
}

} // namespace

Reply post_node_weight(Api &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::set_weight, [](BodyFields &body, RequestBody &asked) {
        asked.weight = body.required_number("weight", 0, kMostWeight);
    });
    if (!request) {
        return request.error();
    }
    call.detail = "weight " + number_json(request->weight).dump();
    return api.requests().ask(call, *request, api.config().rest_api_timeout,
                              [&shared = api.shared(), asked = *request](ApiCall &, const AnswerBody &answer) -> Reply {
                                  NodeSnapshot node;
                                  (void)shared.read_node(asked.node, node);
                                  return json_response(Json::object({{"node_id", node.id},
                                                                     {"hostname", node.hostname.view()},
                                                                     {"old_weight", number_json(answer.former_weight)},
                                                                     {"new_weight", number_json(asked.weight)},
                                                                     {"message", text_of(answer)}}));
                              });
}

Reply post_node_detach(Api &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::detach, [](BodyFields &body, RequestBody &asked) {
        take_force(body, asked);
        asked.seconds = static_cast<uint32_t>(body.integer("drain_seconds", 0, kLongestDrain).value_or(0));
    });
    if (!request) {
        return request.error();
    }
    call.detail += (request->force ? ", drain_seconds " : "drain_seconds ") + std::to_string(request->seconds);
    return change_node(api, call, *request);
}

Reply post_node_attach(Api &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::attach, take_force);
    return request ? change_node(api, call, *request) : Reply(request.error());
}

Reply post_node_promote(Api &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::promote, take_promotion);
    return request ? begin_operation(api, call, *request, "Promotion initiated") : Reply(request.error());
}

Reply post_node_recovery(Api &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::recover, take_force);
    return request ? begin_operation(api, call, *request, "Recovery initiated") : Reply(request.error());
}

Reply post_node_restart(Api &api, ApiCall &call) {
    const auto request = read_request(api, call, RequestKind::restart, take_restart);
    return request ? begin_operation(api, call, *request, "Restart initiated") : Reply(request.error());
}

Reply post_failover_promote(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    RequestBody request = request_for(RequestKind::promote);
    take_promotion(body, request);
    const auto id = body.integer("node_id", 0, INT32_MAX);
    if (auto problem = body.problem()) {
        return problem;
    }
    const int index = id ? index_of_node(api.shared(), *id) : -1;
    if (id && index < 0) {
        return unknown_node(std::to_string(*id));
    }
    call.detail = (request.force ? "force, " : "") +
                  (id ? "node " + std::to_string(*id) : std::string("the most advanced standby"));
    request.node = index;
    return begin_operation(api, call, request, "Manual failover initiated");
}

// PART
// Handlers that list and delete scheduled switchovers and restarts. The usual requests create them when given `at`.

namespace {

Json schedule_json(const SharedState &shared, const Schedule &schedule) {
    const RestartConditions &conditions = schedule.conditions;
    const int candidate = id_of_node(shared, schedule.candidate);
    return Json::object(
        {{"schedule_id", schedule.id},
         {"type", name_of(schedule.kind)},
         {"at", utc_text(schedule.at_us)},
         {"node_id", id_of_node(shared, schedule.node)},
         {"candidate", candidate < 0 ? Json() : Json(candidate)},
         {"force", schedule.force},
         {"if_pending", conditions.pending != 0},
         {"if_role", conditions.role == NodeRole::unknown ? Json() : Json(name_of(conditions.role))},
         {"if_older_than", conditions.older_than == 0 ? Json() : Json(version_name(conditions.older_than))},
         {"timeout_seconds", schedule.seconds == 0 ? Json() : Json(schedule.seconds)}});
}

} // namespace

Reply get_schedules(Api &api, ApiCall &) {
    Json schedules = Json::array();
    for (const Schedule &schedule : api.shared().schedules()) {
        schedules.add(schedule_json(api.shared(), schedule));
    }
    return json_response(Json::object({{"schedules", std::move(schedules)}}));
}

Reply delete_schedule(Api &api, ApiCall &call) {
    const auto id = parse_number<uint64_t>(call.arguments[0]);
    if (!id) {
        return error_response(404, "not_found", "the schedule ID must be a number");
    }
    RequestBody request = request_for(RequestKind::unschedule);
    request.schedule = *id;
    return api.requests().ask(call, request, api.config().rest_api_timeout, done_reply);
}

} // namespace pgbalancer
