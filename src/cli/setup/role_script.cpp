#include "cli/setup/role_script.h"

#include "pgclient/server_text.h"

#include <fmt/core.h>

namespace pgbalancer {

namespace {

std::string login_role(const std::string &name, const std::string &attributes, const std::string &verifier) {
    return fmt::format("DO $do$ BEGIN CREATE ROLE {0}; EXCEPTION WHEN duplicate_object THEN NULL; END $do$;\n"
                       "ALTER ROLE {0} {1} PASSWORD {2};\n",
                       sql_name(name), attributes, sql_literal(verifier));
}

// The function that auth_query calls, as in doc/SECURITY.md. It returns one user's password and cannot list users.
const char *const kPasswordFunction = R"(CREATE SCHEMA IF NOT EXISTS pgbalancer;
CREATE OR REPLACE FUNCTION pgbalancer.login(name) RETURNS TABLE (login name, password text, may_log_in boolean)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT rolname, CASE WHEN rolvaliduntil < now() THEN NULL ELSE rolpassword END, rolcanlogin
    FROM pg_authid WHERE rolname = $1 $$;
REVOKE ALL ON FUNCTION pgbalancer.login(name) FROM PUBLIC;
)";

} // namespace

std::string role_script(const RoleNeeds &needs) {
    // The commit must not wait for a synchronous standby that is down.
    std::string script = "BEGIN;\nSET LOCAL synchronous_commit = local;\n";
    if (!needs.user.empty()) {
        script += login_role(needs.user, "LOGIN", needs.user_verifier);
        // pg_monitor shows more about replication. Ignore a failure: a non-superuser may not be allowed to grant it.
        script += fmt::format("DO $do$ BEGIN GRANT pg_monitor TO {}; "
                              "EXCEPTION WHEN insufficient_privilege THEN NULL; END $do$;\n",
                              sql_name(needs.user));
    }
    if (!needs.admin.empty()) {
        script += login_role(needs.admin, "LOGIN SUPERUSER", needs.admin_verifier);
    }
    if (needs.asks_passwords) {
        script += kPasswordFunction;
        script += fmt::format("GRANT USAGE ON SCHEMA pgbalancer TO {0};\n"
                              "GRANT EXECUTE ON FUNCTION pgbalancer.login(name) TO {0};\n",
                              sql_name(needs.user));
    }
    return script + "COMMIT;\n";
}

} // namespace pgbalancer
