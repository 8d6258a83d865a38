#include "restapi/patroni/patroni_schedules.h"

#include "pgclient/server_version.h"
#include "restapi/core/api.h"
#include "restapi/patroni/patroni_text.h"
#include "restapi/patroni/status_json.h"

#include <algorithm>

namespace pgbalancer {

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

} // namespace pgbalancer
