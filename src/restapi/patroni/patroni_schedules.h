// patroni_schedules.h: shows and deletes scheduled switchovers and restarts in the format of Patroni's API.
#pragma once

#include "common/json.h"
#include "restapi/core/api_call.h"
#include "restapi/patroni/member.h"
#include "shm/shared_state.h"

#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

std::optional<Schedule> scheduled_switchover(const SharedState &shared);
// `node` is an index in the node table.
std::optional<Schedule> scheduled_restart(const SharedState &shared, int node);

Json switchover_json(const Schedule &schedule, const std::vector<ClusterMember> &members);
Json restart_json(const Schedule &schedule);

// Deletes the schedule and responds with the text `deleted`. Without a schedule, responds 404 with the text `none`.
Reply delete_schedule(Api &api, ApiCall &call, const std::optional<Schedule> &schedule, std::string_view deleted,
                      std::string_view none);

} // namespace pgbalancer
