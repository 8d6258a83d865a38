// Handlers that list and delete scheduled switchovers and restarts. The usual requests create them when given `at`.
#include "restapi/native/handlers.h"

#include "common/number_text.h"
#include "pgclient/server_version.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"
#include "restapi/native/done_reply.h"
#include "shm/names.h"

namespace pgbalancer {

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
