// role_members_question.h: the query for a server's role memberships, and the parser of its result.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "shm/role_members.h"

#include <libpq-fe.h>
#include <optional>

namespace pgbalancer {

// This query needs no privilege other than CONNECT.
extern const char *const kRoleMembersQuestion;

// Parses the result, whose status must be PGRES_TUPLES_OK. Returns nullopt if it has the wrong number of columns.
std::optional<RoleMembers> read_role_members(const PGresult &answer);

// Queries the nodes in turn, as sr_check_user (see login_for()), until one answers. Blocks up to 3 s for each login,
// and without a limit for the query. So a process that runs an event loop must not call it.
Result<RoleMembers> ask_role_members(const Config &config);

} // namespace pgbalancer
