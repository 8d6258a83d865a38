// join_service.h: the site's side of `pgbalancer join`. Runs in the member service of any member, and blocks.
#pragma once

#include "cli/services/member_connection.h"
#include "config/config.h"

namespace pgbalancer {

// Answers the one request of a caller that has a valid token. Returns 0 if the request was granted.
int serve_join(MemberConnection &connection, const Config &config);

} // namespace pgbalancer
