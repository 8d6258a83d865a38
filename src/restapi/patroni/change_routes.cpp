#include "common/clock.h"
#include "common/timestamp.h"
#include "common/words.h"
#include "config/duration_text.h"
#include "failover/restart_policy.h"
#include "pgclient/server_version.h"
#include "restapi/core/api_server.h"
#include "restapi/http/http_message.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_api.h"

#include <algorithm>

namespace pgbalancer {

HttpResponse text_response(int status, std::string_view text) {
    return {.status = status, .content_type = "text/plain; charset=utf-8", .body = std::string(text)};
}

Result<Json, HttpResponse> read_object(const HttpRequest &request, BodyNeed need) {
    if (request.body.empty()) {
        if (need == BodyNeed::optional) {
            return Json::object();
        }
        const bool has_length =
            request.header("content-length") != nullptr || request.header("transfer-encoding") != nullptr;
        return text_response(has_length ? 400 : 411, "a JSON object is needed");
    }
    auto parsed = parse_body(request.body);
    if (!parsed) {
        return text_response(400, parsed.error().message);
    }
    if (!parsed->is_object() || (parsed->names().empty() && need == BodyNeed::required)) {
        return text_response(400, "the body must be a non-empty JSON object");
    }
    return std::move(*parsed);
}

std::optional<std::string> BodyReader::text(const char *name) {
    const Json value = object_.member(name);
    if (value.is_null()) {
        return std::nullopt;
    }
    if (value.integer()) {
        return std::to_string(*value.integer()); // a timeout or a version may be sent as a number
    }
    if (!value.string()) {
        problem_ = std::string(name) + " must be a string";
        return std::nullopt;
    }
    return std::string(*value.string());
}

bool BodyReader::flag(const char *name) const {
    const Json value = object_.member(name);
    if (value.string()) {
        static constexpr std::string_view kYes[] = {"on", "true", "yes", "1"};
        return std::ranges::any_of(kYes, [&](std::string_view yes) { return same_word(*value.string(), yes); });
    }
    return value.boolean() == true || value.integer() == 1;
}

ScheduledTime read_schedule(std::string_view text, std::string_view action, int64_t now_us) {
    const auto time = parse_timestamp(text);
    if (!time && time.error() == TimestampFault::no_zone) {
        return {.status = 400, .problem = "Timezone information is mandatory for the scheduled " + std::string(action)};
    }
    if (!time) {
        return {.status = 422,
                .problem = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"};
    }
    if (*time <= now_us) {
        return {.status = 422, .problem = "Cannot schedule " + std::string(action) + " in the past"};
    }
    return {.at_us = *time};
}

std::optional<uint32_t> read_seconds(std::string_view text) {
    constexpr std::chrono::seconds kMost = std::chrono::days(30);
    const auto duration = parse_duration(text, DurationUnit::seconds).value_or(std::chrono::milliseconds(0));
    const auto seconds = std::chrono::duration_cast<std::chrono::seconds>(duration);
    return seconds.count() > 0 && seconds == duration && seconds <= kMost
               ? std::optional(static_cast<uint32_t>(seconds.count()))
               : std::nullopt;
}

namespace {

std::optional<Schedule> first_of(const SharedState &shared, OperationKind kind, int node) {
    for (const Schedule &schedule : shared.schedules()) {
        if (schedule.kind == kind && (node < 0 || schedule.node == node)) {
            return schedule;
        }
    }
    return std::nullopt;
}

} // namespace

std::optional<Schedule> scheduled_switchover(const SharedState &shared) {
    return first_of(shared, OperationKind::switchover, -1);
}

std::optional<Schedule> scheduled_restart(const SharedState &shared, int node) {
    return node < 0 ? std::nullopt : first_of(shared, OperationKind::restart, node);
}

Json switchover_json(const Schedule &schedule, const std::vector<ClusterMember> &members) {
    Json json = Json::object({{"at", iso_time(schedule.at_us)}});
    const auto add = [&](const char *what, int node) {
        if (const auto member = std::ranges::find(members, node, &ClusterMember::index); member != members.end()) {
            json.set(what, member->name);
        }
    };
    add("from", schedule.node);
    add("to", schedule.candidate);
    return json;
}

Json restart_json(const Schedule &schedule) {
    Json json = Json::object({{"schedule", iso_time(schedule.at_us)}});
    if (schedule.conditions.pending != 0) {
        json.set("restart_pending", true);
    }
    if (schedule.conditions.role != NodeRole::unknown) {
        json.set("role", schedule.conditions.role == NodeRole::primary ? "master" : "replica");
    }
    if (schedule.conditions.older_than != 0) {
        json.set("postgres_version", version_name(schedule.conditions.older_than));
    }
    if (schedule.seconds != 0) {
        json.set("timeout", schedule.seconds);
    }
    return json;
}

Reply delete_schedule(Api &api, ApiCall &call, const std::optional<Schedule> &schedule, std::string_view deleted,
                      std::string_view none) {
    if (!schedule) {
        return text_response(404, none);
    }
    RequestBody request = request_for(RequestKind::unschedule);
    request.schedule = schedule->id;
    return api.requests().ask(call, request, api.config().rest_api_timeout,
                              [text = std::string(deleted)](ApiCall &, const AnswerBody &answer) -> Reply {
                                  return text_response(200, own_words(text, answer));
                              });
}

// PART
// Handlers of the Patroni face for switchover and failover, either at once (the response has the outcome) or scheduled.
// Statuses and texts are Patroni's.

namespace {

struct Wish {
    bool failover = false; // requested as a failover; it becomes a switchover if a leader is named
    std::optional<std::string> leader;
    std::optional<std::string> candidate;
    std::optional<std::string> scheduled_at;

    std::string_view action() const { return failover ? "failover" : "switchover"; }
    std::string title() const { return failover ? "Failover" : "Switchover"; }
    std::string past_tense() const { return failover ? "failed over" : "switched over"; }
};

// Returns the message for a 400 response if the request itself is invalid, or an empty string.
std::string fault_of(const Wish &wish, bool paused) {
    if (wish.failover && !wish.candidate) {
        return "Failover could be performed only to a specific candidate";
    }
    if (!wish.failover && !wish.leader) {
        return "Switchover could be performed only from a specific leader";
    }
    if (wish.scheduled_at && wish.failover) {
        return "Failover can't be scheduled";
    }
    if (wish.scheduled_at && paused) {
        return "Can't schedule switchover in the paused state";
    }
    if (paused && !wish.candidate) {
        return "Switchover is possible only to a specific candidate in a paused state";
    }
    return wish.leader && wish.leader == wish.candidate ? "Switchover target and source are the same" : "";
}

int index_of(const std::vector<ClusterMember> &members, const std::optional<std::string> &name) {
    const auto found = name ? std::ranges::find(members, *name, &ClusterMember::name) : members.end();
    return found == members.end() ? -1 : found->index;
}

// Returns why the current cluster does not allow the request, or an empty string.
std::string obstacle_of(const Wish &wish, const std::vector<ClusterMember> &members) {
    const auto leader = std::ranges::find_if(members, &ClusterMember::leads);
    if (wish.leader && (leader == members.end() || leader->name != *wish.leader)) {
        return "leader name does not match";
    }
    if (wish.candidate && index_of(members, wish.candidate) < 0) {
        return "candidate does not exists"; // Patroni's exact text
    }
    if (members.size() == 1) {
        return std::string(wish.action()) + " is not possible: cluster does not have members except leader";
    }
    return {};
}

HttpResponse outcome_of(const Api &api, const Wish &wish, const Operation &operation) {
    if (operation.state != OperationState::succeeded) {
        return text_response(503, wish.title() + " failed: " + std::string(operation.message.view()));
    }
    const std::vector<ClusterMember> members = read_members(api);
    const auto now = std::ranges::find(members, operation.node, &ClusterMember::index);
    const std::string name = now == members.end() ? std::string() : now->name;
    return text_response(200, "Successfully " + wish.past_tense() + " to \"" + name + "\"");
}

Reply promote(Api &api, ApiCall &call, const Wish &wish, int64_t at_us) {
    const std::vector<ClusterMember> members = read_members(api);
    if (const std::string obstacle = obstacle_of(wish, members); !obstacle.empty()) {
        return text_response(412, obstacle);
    }
    RequestBody request = request_for(RequestKind::promote, index_of(members, wish.candidate));
    request.leader = index_of(members, wish.leader);
    request.at_us = at_us;
    return api.requests().ask_anyhow(
        call, request, api.config().rest_api_timeout, [&api, wish](ApiCall &asked, const AnswerBody &answer) -> Reply {
            switch (answer.code) {
            case AnswerCode::begun:
                api.requests().follow(asked, answer.operation, kLongestOperation,
                                      [&api, wish](const Operation &done) { return outcome_of(api, wish, done); });
                return std::nullopt;
            case AnswerCode::done: return text_response(202, own_words(wish.title() + " scheduled", answer));
            case AnswerCode::invalid: return text_response(422, text_of(answer));
            case AnswerCode::conflict:
                return text_response(412, std::string(wish.action()) + " is not possible: " + text_of(answer));
            default: return text_response(503, text_of(answer));
            }
        });
}

Reply change_leader(Api &api, ApiCall &call, bool failover) {
    const auto object = read_object(call.request, BodyNeed::required);
    if (!object) {
        return object.error();
    }
    BodyReader body(*object);
    Wish wish{.failover = failover,
              .leader = body.text("leader"),
              .candidate = body.text("candidate"),
              .scheduled_at = body.text("scheduled_at")};
    if (!wish.candidate) {
        wish.candidate = body.text("member");
    }
    if (!body.problem().empty()) {
        return text_response(400, body.problem());
    }
    call.detail = "leader " + wish.leader.value_or("-") + ", candidate " + wish.candidate.value_or("-") +
                  (wish.scheduled_at ? ", at " + *wish.scheduled_at : std::string());
    if (const std::string fault = fault_of(wish, api.shared().in_maintenance()); !fault.empty()) {
        return text_response(400, fault);
    }
    ScheduledTime time;
    if (wish.scheduled_at) {
        time = read_schedule(*wish.scheduled_at, wish.action(), wall_now_us());
        if (time.status != 0) {
            return text_response(time.status, time.problem);
        }
    }
    wish.failover = failover && !wish.leader;
    return promote(api, call, wish, time.at_us);
}

} // namespace

Reply post_patroni_switchover(Api &api, ApiCall &call) { return change_leader(api, call, false); }

Reply post_patroni_failover(Api &api, ApiCall &call) { return change_leader(api, call, true); }

Reply delete_patroni_switchover(Api &api, ApiCall &call) {
    return delete_schedule(api, call, scheduled_switchover(api.shared()), "scheduled switchover deleted",
                           "no switchover is scheduled");
}

// PART
// Handlers of the Patroni face that restart or reinitialize one server, or reload pgbalancer.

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
