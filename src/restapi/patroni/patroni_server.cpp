// Handlers of the Patroni face that restart or reinitialize one server, or reload pgbalancer.
#include "restapi/patroni/patroni_handlers.h"

#include "common/clock.h"
#include "failover/restart_policy.h"
#include "pgclient/server_version.h"
#include "restapi/core/api.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_schedules.h"
#include "restapi/patroni/patroni_text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Sets `force`, because Patroni restarts a server even while transactions are running.
RequestBody restart_request(int node) { return request_for(RequestKind::restart, node, true); }

std::optional<NodeRole> role_named(std::string_view name) {
    if (name == "master" || name == "primary") {
        return NodeRole::primary;
    }
    return name == "replica" ? std::optional(NodeRole::standby) : std::nullopt;
}

// Reads the restart conditions into `request`. Returns an error message, also for members read earlier, or "".
std::string read_conditions(const Json &object, BodyReader &body, RequestBody &request) {
    static constexpr std::string_view kKnown[] = {"schedule", "role", "postgres_version", "timeout", "restart_pending"};
    for (const char *name : object.names()) {
        if (std::ranges::find(kKnown, std::string_view(name)) == std::end(kKnown)) {
            return std::string("Unknown filter for the scheduled restart: ") + name;
        }
    }
    if (const auto text = body.text("role")) {
        const auto role = role_named(*text);
        if (!role) {
            return "PostgreSQL role should be either primary or replica";
        }
        request.conditions.role = *role;
    }
    if (const auto text = body.text("postgres_version")) {
        const auto version = version_number(*text);
        if (!version) {
            return "Invalid PostgreSQL version: " + *text;
        }
        request.conditions.older_than = *version;
    }
    if (const auto text = body.text("timeout")) {
        const auto seconds = read_seconds(*text);
        if (!seconds) {
            return "Timeout should be a positive number of seconds";
        }
        request.seconds = *seconds;
    }
    request.conditions.pending = body.flag("restart_pending") ? 1 : 0;
    return body.problem();
}

HttpResponse outcome_of_restart(const Api &api, const RequestBody &request, const Operation &operation) {
    if (operation.state == OperationState::succeeded) {
        return text_response(200, "restarted successfully");
    }
    NodeSnapshot node;
    NodeObservation seen;
    NodeDetails details;
    (void)api.shared().read_node(request.node, node);
    (void)api.shared().read_observation(request.node, seen);
    (void)api.shared().read_details(request.node, details);
    const RestartFacts facts{.pending = details.pending_restart, .role = node.role, .version = seen.server_version};
    const bool unmet = !unmet_condition(request.conditions, facts).empty();
    return text_response(503, unmet ? "restart conditions are not satisfied"
                                    : "restart failed: " + std::string(operation.message.view()));
}

Reply ask_to_restart(Api &api, ApiCall &call, const RequestBody &request) {
    return api.requests().ask_anyhow(call, request, api.config().rest_api_timeout,
                                     [&api, request](ApiCall &asked, const AnswerBody &answer) -> Reply {
                                         switch (answer.code) {
                                         case AnswerCode::begun:
                                             api.requests().follow(asked, answer.operation, kLongestOperation,
                                                                   [&api, request](const Operation &done) {
                                                                       return outcome_of_restart(api, request, done);
                                                                   });
                                             return std::nullopt;
                                         case AnswerCode::done:
                                             return text_response(202, own_words("Restart scheduled", answer));
                                         case AnswerCode::invalid: return text_response(422, text_of(answer));
                                         case AnswerCode::conflict:
                                             return scheduled_restart(api.shared(), request.node) && request.at_us != 0
                                                        ? text_response(409, "Another restart is already scheduled")
                                                        : text_response(503, text_of(answer));
                                         default: return text_response(503, text_of(answer));
                                         }
                                     });
}

struct ServerCall {
    Json body;
    ClusterMember member;
};

// Parses the body and finds the member that the request is for, or returns an error response.
Result<ServerCall, HttpResponse> read_server_call(const Api &api, ApiCall &call) {
    auto object = read_object(call.request, BodyNeed::optional);
    if (!object) {
        return object.error();
    }
    ServerCall asked{.body = std::move(*object), .member = read_member(api, call.node)};
    if (asked.member.index < 0) {
        return text_response(503, "there is no such node");
    }
    call.detail = asked.member.name;
    return asked;
}

} // namespace

Reply post_patroni_restart(Api &api, ApiCall &call) {
    const auto asked = read_server_call(api, call);
    if (!asked) {
        return asked.error();
    }
    BodyReader body(asked->body);
    const std::optional<std::string> schedule = body.text("schedule");
    call.detail += schedule ? " at " + *schedule : "";
    if (schedule && api.shared().in_maintenance()) {
        return text_response(500, "Can't schedule restart in the paused state");
    }
    RequestBody request = restart_request(asked->member.index);
    if (const std::string fault = read_conditions(asked->body, body, request); !fault.empty()) {
        return text_response(400, fault);
    }
    if (schedule) {
        const ScheduledTime time = read_schedule(*schedule, "restart", wall_now_us());
        if (time.status != 0) {
            return text_response(time.status, time.problem);
        }
        request.at_us = time.at_us;
    }
    return ask_to_restart(api, call, request);
}

Reply delete_patroni_restart(Api &api, ApiCall &call) {
    const int node = read_member(api, call.node).index;
    return delete_schedule(api, call, scheduled_restart(api.shared(), node), "scheduled restart deleted",
                           "no restarts are scheduled");
}

// Sets `force`, because reinitialize replaces the server's data even if the standby is working.
Reply post_patroni_reinitialize(Api &api, ApiCall &call) {
    const auto asked = read_server_call(api, call);
    if (!asked) {
        return asked.error();
    }
    if (asked->member.leads) {
        return text_response(503, "I am the leader, can not reinitialize");
    }
    return api.requests().ask_anyhow(call, request_for(RequestKind::recover, asked->member.index, true),
                                     api.config().rest_api_timeout, [](ApiCall &, const AnswerBody &answer) -> Reply {
                                         return is_good(answer) ? text_response(200, "reinitialize started")
                                                                : text_response(503, text_of(answer));
                                     });
}

Reply post_patroni_reload(Api &api, ApiCall &call) {
    return api.requests().ask(
        call, request_for(RequestKind::reload), api.config().rest_api_timeout,
        [](ApiCall &, const AnswerBody &) -> Reply { return text_response(202, "reload scheduled"); });
}

Reply refuse_patroni_path(Api &, ApiCall &call) {
    return text_response(501, call.request.path + " has no counterpart in pgbalancer");
}

} // namespace pgbalancer
