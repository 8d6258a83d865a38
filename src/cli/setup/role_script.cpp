#include "cli/setup/role_script.h"

#include "pgclient/server_text.h"

namespace pgbalancer {

namespace {

std::string login_role(const std::string &name, const std::string &attributes, const std::string &verifier) {
    const std::string role = sql_name(name);
    return "DO $do$ BEGIN CREATE ROLE " + role + "; EXCEPTION WHEN duplicate_object THEN NULL; END $do$;\n" +
           "ALTER ROLE " + role + " " + attributes + " PASSWORD " + sql_literal(verifier) + ";\n";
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
        script += "DO $do$ BEGIN GRANT pg_monitor TO " + sql_name(needs.user) +
                  "; EXCEPTION WHEN insufficient_privilege THEN NULL; END $do$;\n";
    }
    if (!needs.admin.empty()) {
        script += login_role(needs.admin, "LOGIN SUPERUSER", needs.admin_verifier);
    }
    if (needs.asks_passwords) {
        script += kPasswordFunction;
        script += "GRANT USAGE ON SCHEMA pgbalancer TO " + sql_name(needs.user) + ";\n";
        script += "GRANT EXECUTE ON FUNCTION pgbalancer.login(name) TO " + sql_name(needs.user) + ";\n";
    }
    return script + "COMMIT;\n";
}

} // namespace pgbalancer
