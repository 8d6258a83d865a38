#include "cli/setup/role_setup.h"

#include "common/clock.h"
#include "common/scram_keys.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <thread>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kTrialPatience = 5s;
constexpr auto kReplayPatience = 5s;
constexpr auto kReplayLook = 20ms;

const char *const kUsersQuestion =
    "SELECT coalesce(pg_catalog.host(a.client_addr), 'this server''s machine') FROM pg_catalog.pg_stat_activity a "
    "WHERE a.usename IN ($1, $2) LIMIT 1";

const char *const kFreeNameQuestion =
    "WITH in_use AS (SELECT usename, backend_type = 'walsender' AS by_standby FROM pg_catalog.pg_stat_activity) "
    "SELECT $1 || n FROM pg_catalog.generate_series(2, 1000) n "
    "WHERE (SELECT pg_catalog.bool_and(by_standby) FROM in_use WHERE usename IN ($1, $1 || '_admin')) "
    "AND NOT EXISTS (SELECT FROM in_use WHERE usename IN ($1 || n, $1 || n || '_admin')) ORDER BY n LIMIT 1";

} // namespace

RoleNeeds role_needs(const Config &config, const OwnRoles &own) {
    RoleNeeds needs;
    if (config.health_check_user == own.user) {
        needs.user = own.user;
        needs.user_verifier = format_verifier(new_verifier(config.health_check_password));
        needs.asks_passwords = config.auth_user == own.user && config.auth_query == kPasswordFunctionQuery;
    }
    if (config.cluster_admin_user == own.admin()) {
        needs.admin = own.admin();
        needs.admin_verifier = format_verifier(new_verifier(config.cluster_admin_password));
    }
    return needs;
}

bool accepts_all(const Config &config, const ServerAddress &server) {
    return std::ranges::all_of(config.backends, [&](const BackendConfig &backend) {
        const auto works = [&](const NeededLogin &needed) {
            return try_login(config, backend, needed, kTrialPatience).verdict == LoginVerdict::accepted;
        };
        return backend.hostname != server.host || backend.port != server.port ||
               std::ranges::all_of(needed_logins(config, backend), works);
    });
}

std::string name_free_of_standbys(const ServerLink &primary, const std::string &user) {
    const auto other = primary.ask(kFreeNameQuestion, {user});
    return other && !other->empty() ? other->front().front() : user;
}

Status provide_roles(const ServerLink &primary, const RoleNeeds &needs, Passwords passwords) {
    if (passwords == Passwords::made_now) {
        const auto others = primary.ask(kUsersQuestion, {needs.user, needs.admin});
        if (others && !others->empty()) {
            return make_error("another pgbalancer, at {}, uses the role \"{}\", whose password is not known here. "
                              "Copy that pgbalancer.conf to this machine, or create separate roles with --role=NAME",
                              others->front().front(), needs.user);
        }
    }
    Status done = primary.run(role_script(needs));
    if (!done) {
        (void)primary.run("ROLLBACK");
    }
    return done;
}

void await_replicas(const ServerLink &primary) {
    const auto written = primary.ask("SELECT pg_catalog.pg_current_wal_flush_lsn()");
    if (!written) {
        return;
    }
    const auto deadline = monotonic_now() + kReplayPatience;
    while (monotonic_now() < deadline) {
        const auto behind = primary.ask(
            "SELECT FROM pg_catalog.pg_stat_replication WHERE state = 'streaming' AND replay_lsn < $1::pg_lsn",
            written->front());
        if (!behind || behind->empty()) {
            return;
        }
        std::this_thread::sleep_for(kReplayLook);
    }
}

} // namespace pgbalancer
