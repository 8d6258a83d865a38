// server_queries.h: queries that several processes send to a server, and the parsers of their results.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "shm/catalog_layout.h"
#include "shm/layout.h"

#include <libpq-fe.h>
#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

// The query for a server's role, timeline and WAL positions, by which a failover chooses the new primary.
// It needs a superuser, or a user who may list the server's WAL files. It also tests the right to promote.
extern const char *const kServerStatusQuery;
// Parses the single result row of kServerStatusQuery. Returns nullopt if the row is malformed.
std::optional<ServerStatus> parse_server_status(std::span<const std::string> row);

// The query for a primary's timeline history. The user must be allowed to read the server's files.
extern const char *const kTimelinesQuery;
// Parses one result row of kTimelinesQuery, given as the text of each column.
TimelineEnd parse_timeline_end(std::span<const std::string> row);

// Returns SQL that tests whether the current user may point a standby to another primary.
const char *configure_privilege_query(int server_version);

// The query for a server's role memberships. It needs no privilege other than CONNECT.
extern const char *const kRoleMembersQuery;
// Parses the result, whose status must be PGRES_TUPLES_OK. Returns nullopt if it has the wrong number of columns.
std::optional<RoleMembers> parse_role_members(const PGresult &answer);

// Queries the nodes in turn, as sr_check_user (see login_for()), until one answers. Blocks up to 3 s for each login,
// and without a limit for the query. So a process that runs an event loop must not call it.
Result<RoleMembers> fetch_role_members(const Config &config);

} // namespace pgbalancer
