#include "pgclient/role_members_question.h"

#include "pgclient/blocking_login.h"
#include "pgclient/libpq_handles.h"
#include "pgclient/logins.h"
#include "pgclient/server_error.h"

#include <string>

namespace pgbalancer {

using namespace std::chrono_literals;

const char *const kRoleMembersQuestion = "SELECT r.rolname, r.rolname FROM pg_catalog.pg_roles r UNION "
                                         "SELECT u.rolname, r.rolname FROM pg_catalog.pg_auth_members m "
                                         "JOIN pg_catalog.pg_roles u ON u.oid OPERATOR(pg_catalog.=) m.member "
                                         "JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) m.roleid";

std::optional<RoleMembers> read_role_members(const PGresult &answer) {
    if (PQnfields(&answer) != 2) {
        return std::nullopt;
    }
    RoleMembers members;
    for (int row = 0; row < PQntuples(&answer); row++) {
        members.add(PQgetvalue(&answer, row, 0), PQgetvalue(&answer, row, 1));
    }
    members.sort();
    return members;
}

Result<RoleMembers> ask_role_members(const Config &config) {
    std::string why = "no node is configured";
    for (const BackendConfig &backend : config.backends) {
        if (backend.removed) {
            continue;
        }
        const ServerLogin login = login_for(LoginPurpose::positions, config, backend);
        const LoginAttempt attempt = log_in(backend, login, 3s);
        if (!attempt.problem.empty()) {
            why = tidy_message(attempt.problem);
            continue;
        }
        const LibpqConnection &connection = attempt.connection;
        const LibpqAnswer answer(PQexec(connection.get(), kRoleMembersQuestion));
        if (answer != nullptr && PQresultStatus(answer.get()) == PGRES_TUPLES_OK) {
            if (auto members = read_role_members(*answer)) {
                return std::move(*members);
            }
        }
        why = tidy_message(PQerrorMessage(connection.get()));
    }
    return Error{std::move(why)};
}

} // namespace pgbalancer
