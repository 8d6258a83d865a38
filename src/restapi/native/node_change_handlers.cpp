// Handlers that change nodes: weight, detach, attach, promote, recovery, restart. They ask the supervisor, and respond
// when the change is in force or, for a long operation, when it has begun.
#include "restapi/native/handlers.h"

#include "common/number_text.h"
#include "common/timestamp.h"
#include "pgclient/server_version.h"
#include "restapi/core/api.h"
#include "restapi/core/body_fields.h"
#include "restapi/core/event_json.h"
#include "restapi/http/responses.h"
#include "restapi/native/node_json.h"
#include "shm/names.h"

namespace pgbalancer {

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

} // namespace pgbalancer
