#include "cli/setup/roles.h"

#include "common/clock.h"
#include "common/passwords.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/core.h>
#include <thread>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

std::string login_role(const std::string &name, const std::string &attributes, const std::string &verifier) {
    return fmt::format("DO $do$ BEGIN CREATE ROLE {0}; EXCEPTION WHEN duplicate_object THEN NULL; END $do$;\n"
                       "ALTER ROLE {0} {1} PASSWORD {2};\n",
                       sql_identifier(name), attributes, sql_literal(verifier));
}

// The function that auth_query calls, as in doc/SECURITY.md. It returns one user's password and cannot list users.
const char *const kPasswordFunction = R"(CREATE SCHEMA IF NOT EXISTS pgbalancer;
CREATE OR REPLACE FUNCTION pgbalancer.login(name) RETURNS TABLE (login name, password text, may_log_in boolean)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT rolname, CASE WHEN rolvaliduntil < now() THEN NULL ELSE rolpassword END, rolcanlogin
    FROM pg_authid WHERE rolname = $1 $$;
REVOKE ALL ON FUNCTION pgbalancer.login(name) FROM PUBLIC;
)";

constexpr auto kTestLoginTimeout = 5s;
constexpr auto kReplayTimeout = 5s;
constexpr auto kReplayPollInterval = 20ms;
constexpr auto kLoginRetryInterval = 500ms; // the server logs each refused login

const char *const kRoleUsersQuery =
    "SELECT coalesce(pg_catalog.host(a.client_addr), 'this server''s machine') FROM pg_catalog.pg_stat_activity a "
    "WHERE a.usename IN ($1, $2) LIMIT 1";

const char *const kUnusedRoleNameQuery =
    "WITH in_use AS (SELECT usename, backend_type = 'walsender' AS by_standby FROM pg_catalog.pg_stat_activity) "
    "SELECT $1 || n FROM pg_catalog.generate_series(2, 1000) n "
    "WHERE (SELECT pg_catalog.bool_and(by_standby) FROM in_use WHERE usename IN ($1, $1 || '_admin')) "
    "AND NOT EXISTS (SELECT FROM in_use WHERE usename IN ($1 || n, $1 || n || '_admin')) ORDER BY n LIMIT 1";

} // namespace

std::string role_script(const RequiredRoles &needs) {
    // The commit must not wait for a synchronous standby that is down.
    std::string script = "BEGIN;\nSET LOCAL synchronous_commit = local;\n";
    if (!needs.user.empty()) {
        script += login_role(needs.user, "LOGIN", needs.user_verifier);
        // pg_monitor shows more about replication. Ignore a failure: a non-superuser may not be allowed to grant it.
        script += fmt::format("DO $do$ BEGIN GRANT pg_monitor TO {}; "
                              "EXCEPTION WHEN insufficient_privilege THEN NULL; END $do$;\n",
                              sql_identifier(needs.user));
        // CONNECT may have been revoked from PUBLIC. A needless grant would be in the way of DROP ROLE.
        script += fmt::format("DO $do$ BEGIN IF NOT pg_catalog.has_database_privilege({0}, "
                              "pg_catalog.current_database(), 'CONNECT') THEN\n"
                              "    EXECUTE pg_catalog.format('GRANT CONNECT ON DATABASE %I TO %I', "
                              "pg_catalog.current_database(), {0}); END IF; END $do$;\n",
                              sql_literal(needs.user));
    }
    if (!needs.admin.empty()) {
        script += login_role(needs.admin, "LOGIN SUPERUSER", needs.admin_verifier);
    }
    if (!needs.replicator.empty()) {
        script += login_role(needs.replicator, "LOGIN REPLICATION", needs.replicator_verifier);
    }
    if (needs.uses_auth_query) {
        script += kPasswordFunction;
        script += fmt::format("GRANT USAGE ON SCHEMA pgbalancer TO {0};\n"
                              "GRANT EXECUTE ON FUNCTION pgbalancer.login(name) TO {0};\n",
                              sql_identifier(needs.user));
    }
    return script + "COMMIT;\n";
}

RequiredRoles required_roles(const Config &config, const OwnRoles &own) {
    RequiredRoles needs;
    if (config.health_check_user == own.user) {
        needs.user = own.user;
        needs.user_verifier = format_verifier(new_verifier(config.health_check_password));
        needs.uses_auth_query = config.auth_user == own.user && config.auth_query == kPasswordFunctionQuery;
    }
    if (config.cluster_admin_user == own.admin()) {
        needs.admin = own.admin();
        needs.admin_verifier = format_verifier(new_verifier(config.cluster_admin_password));
    }
    if (config.replication_user == own.replicator()) {
        needs.replicator = own.replicator();
        needs.replicator_verifier = format_verifier(new_verifier(config.replication_password));
    }
    return needs;
}

Status check_all_logins(const Config &config, const ServerAddress &server) {
    for (const BackendConfig &backend : config.backends) {
        if (backend.hostname != server.host || backend.port != server.port) {
            continue;
        }
        for (const RequiredLogin &needed : required_logins(config, backend)) {
            const LoginTestResult tried = try_login(config, backend, needed, kTestLoginTimeout);
            if (tried.verdict != LoginVerdict::accepted) {
                return make_error("the login of the role {} does not work: {}", needed.login.user, tried.reason);
            }
        }
    }
    return Ok{};
}

std::string role_name_unused_by_standbys(const BlockingConnection &primary, const std::string &user) {
    const auto other = primary.query(kUnusedRoleNameQuery, {user});
    return other && !other->empty() ? other->front().front() : user;
}

Status create_or_alter_roles(const BlockingConnection &primary, const RequiredRoles &needs, Passwords passwords) {
    if (passwords == Passwords::newly_generated) {
        const auto others = primary.query(kRoleUsersQuery, {needs.user, needs.admin});
        if (others && !others->empty()) {
            return make_error("another pgbalancer, at {}, uses the role \"{}\", whose password is not known here. "
                              "Copy that pgbalancer.conf to this machine, or create separate roles with --role=NAME",
                              others->front().front(), needs.user);
        }
    }
    Status done = primary.run_script(role_script(needs));
    if (!done) {
        (void)primary.run_script("ROLLBACK");
    }
    return done;
}

void wait_for_standbys(const BlockingConnection &primary) {
    const auto written = primary.query("SELECT pg_catalog.pg_current_wal_flush_lsn()");
    if (!written) {
        return;
    }
    const auto deadline = monotonic_now() + kReplayTimeout;
    while (monotonic_now() < deadline) {
        const auto behind = primary.query(
            "SELECT FROM pg_catalog.pg_stat_replication WHERE state = 'streaming' AND replay_lsn < $1::pg_lsn",
            written->front());
        if (!behind || behind->empty()) {
            return;
        }
        std::this_thread::sleep_for(kReplayPollInterval);
    }
}

void wait_for_logins(const Config &config, std::span<const ServerInfo> servers) {
    const auto deadline = monotonic_now() + kReplayTimeout;
    for (const ServerInfo &server : servers) {
        while (server.in_recovery && !check_all_logins(config, server.address) && monotonic_now() < deadline) {
            std::this_thread::sleep_for(kLoginRetryInterval);
        }
    }
}

} // namespace pgbalancer
