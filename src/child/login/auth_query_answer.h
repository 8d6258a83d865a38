// auth_query_answer.h: converts a server's result of auth_query into a FetchedSecret.
#pragma once

#include "child/login/fetched_secrets.h"
#include "pgclient/libpq_handles.h"

#include <string_view>

namespace pgbalancer {

// Expects at most one row: the user name, the password as in pg_authid or null, and optionally whether the user may log
// in. Any other result yields no secret, so the login is refused.
FetchedSecret read_auth_query_answer(const PGresult &answer, std::string_view user);

} // namespace pgbalancer
