// status_json.h: a member's status in Patroni's format, returned by each health check and by /patroni.
#pragma once

#include "common/json.h"
#include "restapi/patroni/member.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

// The Patroni release that this API is compatible with, as reported to tools.
inline constexpr std::string_view kPatroniVersion = "3.0.3";

Json status_json(const Api &api, const ClusterMember &member);

// Formats a time like 2019-09-24T10:36:00.123456+00:00. `separator` is ISO 8601's 'T', or a blank.
std::string iso_time(int64_t wall_us, char separator = 'T');

} // namespace pgbalancer
