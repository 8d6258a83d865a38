// change_routes.cpp: Patroni's routes that change the cluster: switchover, failover, restart, reinitialize and reload.
// A change runs at once, and the response has its outcome, or it is scheduled. Statuses and texts are Patroni's.
#include "common/clock.h"
#include "common/log.h"
#include "failover/operation.h"
#include "pgclient/server_text.h"
#include "restapi/core/api_server.h"
#include "restapi/core/parameter_requests.h"
#include "restapi/http/http_message.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_api.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Returns Patroni's success text, plus the supervisor's warning if the change could not be stored.
std::string with_storage_warning(std::string_view text, const AnswerBody &answer) {
    return answer.not_stored ? fmt::format("{}: {}", text, message_of(answer)) : std::string(text);
}

// Deletes the schedule and responds with the text `deleted`. Without a schedule, responds 404 with the text `none`.
Reply cancel_schedule(ApiServer &api, ApiCall &call, const std::optional<Schedule> &schedule, const char *deleted,
                      const char *none) {
    if (!schedule) {
        return text_response(404, none);
    }
    RequestBody request = request_for(RequestKind::unschedule);
    request.schedule = schedule->id;
    return api.requests().send(call, request, [deleted](ApiCall &, const AnswerBody &answer) {
        return text_response(200, with_storage_warning(deleted, answer));
    });
}

// ---- Switchover and failover ----

struct LeaderChange {
    bool failover = false; // requested as a failover; it becomes a switchover if a leader is named
    std::optional<std::string> leader;
    std::optional<std::string> candidate;
    std::optional<std::string> scheduled_at;

    std::string_view action() const { return failover ? "failover" : "switchover"; }
    std::string title() const { return failover ? "Failover" : "Switchover"; }
    std::string past_tense() const { return failover ? "failed over" : "switched over"; }
};

// Returns the message for a 400 response if the request itself is invalid, or an empty string.
std::string request_error(const LeaderChange &change, bool paused) {
    if (change.failover && !change.candidate) {
        return "Failover could be performed only to a specific candidate";
    }
    if (!change.failover && !change.leader) {
        return "Switchover could be performed only from a specific leader";
    }
    if (change.scheduled_at && change.failover) {
        return "Failover can't be scheduled";
    }
    if (change.scheduled_at && paused) {
        return "Can't schedule switchover in the paused state";
    }
    if (paused && !change.candidate) {
        return "Switchover is possible only to a specific candidate in a paused state";
    }
    return change.leader && change.leader == change.candidate ? "Switchover target and source are the same" : "";
}

int index_of(const std::vector<ClusterMember> &members, const std::optional<std::string> &name) {
    const auto found = name ? std::ranges::find(members, *name, &ClusterMember::name) : members.end();
    return found == members.end() ? -1 : found->index;
}

// Returns why the current cluster does not allow the request, or an empty string.
std::string cluster_error(const LeaderChange &change, const std::vector<ClusterMember> &members) {
    const auto leader = std::ranges::find_if(members, &ClusterMember::is_leader);
    if (change.leader && (leader == members.end() || leader->name != *change.leader)) {
        return "leader name does not match";
    }
    if (change.candidate && index_of(members, change.candidate) < 0) {
        return "candidate does not exists"; // Patroni's exact text
    }
    if (members.size() == 1) {
        return fmt::format("{} is not possible: cluster does not have members except leader", change.action());
    }
    return {};
}

HttpResponse outcome_of(const ApiServer &api, const LeaderChange &change, const Operation &operation) {
    if (operation.state != OperationState::succeeded) {
        return text_response(503, fmt::format("{} failed: {}", change.title(), operation.message.view()));
    }
    const std::vector<ClusterMember> members = read_members(api);
    const auto now = std::ranges::find(members, operation.node, &ClusterMember::index);
    const std::string name = now == members.end() ? std::string() : now->name;
    return text_response(200, fmt::format("Successfully {} to \"{}\"", change.past_tense(), name));
}

Reply promote(ApiServer &api, ApiCall &call, const LeaderChange &change, int64_t at_us) {
    const std::vector<ClusterMember> members = read_members(api);
    if (const std::string error = cluster_error(change, members); !error.empty()) {
        return text_response(412, error);
    }
    RequestBody request = request_for(RequestKind::promote, index_of(members, change.candidate));
    request.leader = index_of(members, change.leader);
    request.at_us = at_us;
    request.asks_first = !change.failover;
    return api.requests().send_unchecked(
        call, request, [&api, change](ApiCall &waiting, const AnswerBody &answer) -> Reply {
            switch (answer.code) {
            case AnswerCode::begun:
                return api.requests().wait_for_operation(
                    waiting, answer.operation, kOperationTimeout,
                    [&api, change](const Operation &done) { return outcome_of(api, change, done); });
            case AnswerCode::done:
                return text_response(202, with_storage_warning(change.title() + " scheduled", answer));
            case AnswerCode::invalid: return text_response(422, message_of(answer));
            case AnswerCode::conflict:
                return text_response(412, fmt::format("{} is not possible: {}", change.action(), message_of(answer)));
            default: return text_response(503, message_of(answer));
            }
        });
}

Reply change_leader(ApiServer &api, ApiCall &call, bool failover) {
    const auto object = read_object(call.request, BodyNeed::required);
    if (!object) {
        return object.error();
    }
    BodyReader body(*object);
    LeaderChange change{.failover = failover,
                        .leader = body.text("leader"),
                        .candidate = body.text("candidate"),
                        .scheduled_at = body.text("scheduled_at")};
    if (!change.candidate) {
        change.candidate = body.text("member");
    }
    if (!body.problem().empty()) {
        return text_response(400, body.problem());
    }
    call.detail = fmt::format("leader {}, candidate {}{}", change.leader.value_or("-"), change.candidate.value_or("-"),
                              change.scheduled_at ? ", at " + *change.scheduled_at : "");
    if (const std::string error = request_error(change, api.shared().in_maintenance()); !error.empty()) {
        return text_response(400, error);
    }
    ScheduledTime time;
    if (change.scheduled_at) {
        time = read_schedule(*change.scheduled_at, change.action(), wall_now_us());
        if (time.status != 0) {
            return text_response(time.status, time.problem);
        }
    }
    change.failover = failover && !change.leader;
    return promote(api, call, change, time.at_us);
}

Reply post_patroni_switchover(ApiServer &api, ApiCall &call) { return change_leader(api, call, false); }

Reply post_patroni_failover(ApiServer &api, ApiCall &call) { return change_leader(api, call, true); }

Reply delete_patroni_switchover(ApiServer &api, ApiCall &call) {
    return cancel_schedule(api, call, scheduled_switchover(api.shared()), "scheduled switchover deleted",
                           "no switchover is scheduled");
}

// ---- Restart, reinitialize and reload ----

std::optional<NodeRole> role_named(std::string_view name) {
    if (name == "master" || name == "primary" || name == "standby_leader") {
        return NodeRole::primary;
    }
    return name == "replica" ? std::optional(NodeRole::standby) : std::nullopt;
}

// Reads the restart conditions into `request`. Returns an error message, also for members read earlier, or "".
std::string read_conditions(const Json &object, BodyReader &body, RequestBody &request) {
    static constexpr std::string_view kKnown[] = {"schedule", "role", "postgres_version", "timeout", "restart_pending"};
    for (const char *name : object.names()) {
        if (!std::ranges::contains(kKnown, std::string_view(name))) {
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

HttpResponse outcome_of_restart(const ApiServer &api, const RequestBody &request, const Operation &operation) {
    if (operation.state == OperationState::succeeded) {
        return text_response(200, "restarted successfully");
    }
    const NodeReport node = read_node_report(api.shared(), request.node);
    const RestartFacts facts{
        .pending = node.details.pending_restart, .role = node.snapshot.role, .version = node.seen.server_version};
    const bool unmet = !unmet_condition(request.conditions, facts).empty();
    return text_response(503, unmet ? "restart conditions are not satisfied"
                                    : fmt::format("restart failed: {}", operation.message.view()));
}

Reply send_restart(ApiServer &api, ApiCall &call, const RequestBody &request) {
    const auto on_end = [&api, request](const Operation &ended) { return outcome_of_restart(api, request, ended); };
    return api.requests().send_unchecked(call, request, [=, &api](ApiCall &waiting, const AnswerBody &answer) -> Reply {
        switch (answer.code) {
        case AnswerCode::begun:
            return api.requests().wait_for_operation(waiting, answer.operation, kOperationTimeout, on_end);
        case AnswerCode::done: return text_response(202, with_storage_warning("Restart scheduled", answer));
        case AnswerCode::invalid: return text_response(422, message_of(answer));
        case AnswerCode::conflict:
            return scheduled_restart(api.shared(), request.node) && request.at_us != 0
                       ? text_response(409, "Another restart is already scheduled")
                       : text_response(503, message_of(answer));
        default: return text_response(503, message_of(answer));
        }
    });
}

struct ServerCall {
    Json body;
    ClusterMember member;
};

// Parses the body and finds the member that the request is for, or returns an error response.
Result<ServerCall, HttpResponse> read_server_call(const ApiServer &api, ApiCall &call) {
    auto object = read_object(call.request, BodyNeed::optional);
    if (!object) {
        return object.error();
    }
    ServerCall target{.body = std::move(*object), .member = read_member(api, call.node)};
    if (target.member.index < 0) {
        return text_response(503, "there is no such node");
    }
    call.detail = target.member.name;
    return target;
}

Reply post_patroni_restart(ApiServer &api, ApiCall &call) {
    const auto target = read_server_call(api, call);
    if (!target) {
        return target.error();
    }
    BodyReader body(target->body);
    const std::optional<std::string> schedule = body.text("schedule");
    call.detail += schedule ? " at " + *schedule : "";
    if (schedule && api.shared().in_maintenance()) {
        return text_response(500, "Can't schedule restart in the paused state");
    }
    // Set `force`, because Patroni restarts a server even while transactions are running.
    RequestBody request = request_for(RequestKind::restart, target->member.index, true);
    if (const std::string error = read_conditions(target->body, body, request); !error.empty()) {
        return text_response(400, error);
    }
    if (schedule) {
        const ScheduledTime time = read_schedule(*schedule, "restart", wall_now_us());
        if (time.status != 0) {
            return text_response(time.status, time.problem);
        }
        request.at_us = time.at_us;
    }
    return send_restart(api, call, request);
}

Reply delete_patroni_restart(ApiServer &api, ApiCall &call) {
    const int node = read_member(api, call.node).index;
    return cancel_schedule(api, call, scheduled_restart(api.shared(), node), "scheduled restart deleted",
                           "no restarts are scheduled");
}

// Sets `force`, because reinitialize replaces the server's data even if the standby is working.
Reply post_patroni_reinitialize(ApiServer &api, ApiCall &call) {
    const auto target = read_server_call(api, call);
    if (!target) {
        return target.error();
    }
    if (target->member.is_leader) {
        return text_response(503, "I am the leader, can not reinitialize");
    }
    return api.requests().send_unchecked(call, request_for(RequestKind::recover, target->member.index, true),
                                         [](ApiCall &, const AnswerBody &answer) {
                                             return is_success(answer) ? text_response(200, "reinitialize started")
                                                                       : text_response(503, message_of(answer));
                                         });
}

Reply outcome_of_reload(ApiCall &call, const ParameterOutcome &outcome) {
    std::vector<std::string> warnings;
    if (outcome.status != 200) {
        warnings.push_back(fmt::format("PostgreSQL on node {} was not reloaded: {}", call.node, outcome.message));
        log_at(LogLevel::warning, "Patroni's /reload: {}", warnings[0]);
    }
    return with_warnings(text_response(202, "reload scheduled"), warnings);
}

// Reloads pgbalancer, and then the member's PostgreSQL.
Reply post_patroni_reload(ApiServer &api, ApiCall &call) {
    return api.requests().send(call, request_for(RequestKind::reload), [&api](ApiCall &waiting, const AnswerBody &) {
        const int node = index_of_node(api.shared(), waiting.node);
        return node < 0 ? outcome_of_reload(waiting, {.status = 503, .message = "there is no such node"})
                        : reload_postgresql(api, waiting, node, outcome_of_reload);
    });
}

Reply not_implemented(ApiServer &, ApiCall &call) {
    return text_response(501, fmt::format("{} has no counterpart in pgbalancer", call.request.path));
}

} // namespace

RouteTable patroni_change_routes() {
    using enum HttpMethod;
    return {
        {post, "/switchover", Access::operate, post_patroni_switchover},
        {delete_, "/switchover", Access::operate, delete_patroni_switchover},
        {post, "/failover", Access::operate, post_patroni_failover},
        {post, "/restart", Access::operate, post_patroni_restart},
        {delete_, "/restart", Access::operate, delete_patroni_restart},
        {post, "/reinitialize", Access::operate, post_patroni_reinitialize},
        {post, "/reload", Access::operate, post_patroni_reload},
        {post, "/citus", Access::operate, not_implemented},
        {post, "/mpp", Access::operate, not_implemented},
        {post, "/sigterm", Access::operate, not_implemented},
    };
}

} // namespace pgbalancer
