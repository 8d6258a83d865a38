// rest_api_client.h: how workers recognize the sessions that the REST API keeps open for /api/sql.
#pragma once

namespace pgbalancer {

inline constexpr const char *kRestApiApplicationName = "pgbalancer REST API";

} // namespace pgbalancer
