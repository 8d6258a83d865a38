#include "pgclient/logins.h"

#include "pgclient/asked_password.h"
#include "pgclient/environment.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

ServerLogin with_source(const Config &config, ServerLogin login) {
    if (asks_password_command(config, login_name(login.user), login.password)) {
        login.password_socket = password_socket(config.work_dir);
    }
    return login;
}

} // namespace

ServerLogin admin_login(const Config &config) {
    const bool own = !config.cluster_admin_user.empty();
    return with_source(config, {.user = own ? config.cluster_admin_user : config.health_check_user,
                                .password = own ? config.cluster_admin_password : config.health_check_password,
                                .database = config.cluster_admin_database});
}

ServerLogin login_for(LoginPurpose purpose, const Config &config, const BackendConfig &backend) {
    ServerLogin health{.user = backend.health_check_user,
                       .password = backend.health_check_password,
                       .database = backend.health_check_database};
    const auto own_or_health = [&](const std::string &user, const std::string &password, const std::string &database) {
        return user.empty() ? ServerLogin{.user = health.user, .password = health.password, .database = database}
                            : ServerLogin{.user = user, .password = password, .database = database};
    };
    switch (purpose) {
    case LoginPurpose::health: break;
    case LoginPurpose::positions:
        return with_source(config,
                           own_or_health(config.sr_check_user, config.sr_check_password, config.sr_check_database));
    case LoginPurpose::operations: return admin_login(config);
    case LoginPurpose::passwords:
        return with_source(
            config, {.user = config.auth_user, .password = config.auth_password, .database = config.auth_database});
    }
    return with_source(config, std::move(health));
}

bool needs_login(LoginPurpose purpose, const Config &config, const BackendConfig &backend) {
    const auto in_failover = [](const BackendConfig &b) {
        return !b.removed && b.allow_to_failover && !b.always_primary;
    };
    switch (purpose) {
    case LoginPurpose::health: return !backend.health_check_user.empty();
    case LoginPurpose::positions:
        return config.sr_check_period.count() != 0 && !login_for(purpose, config, backend).user.empty();
    case LoginPurpose::operations:
        return !config.cluster_admin_user.empty() ||
               (config.backend_discovery.empty() && std::ranges::count_if(config.backends, in_failover) > 1);
    case LoginPurpose::passwords: return !config.auth_user.empty() && !config.auth_database.empty();
    }
    return false;
}

// Before version 15, ALTER SYSTEM was for superusers alone.
const char *right_to_configure_question(int server_version) {
    return server_version < 150000 ? "SELECT pg_catalog.current_setting('is_superuser') = 'on'"
                                   : "SELECT pg_catalog.has_parameter_privilege('primary_conninfo', 'ALTER SYSTEM') "
                                     "AND pg_catalog.has_parameter_privilege('primary_slot_name', 'ALTER SYSTEM') "
                                     "AND pg_catalog.has_function_privilege('pg_catalog.pg_reload_conf()', 'EXECUTE')";
}

std::string missing_right(const Config &config, bool may_configure, bool may_promote) {
    if (!may_promote && config.failover_command.empty()) {
        return "the user lacks the privilege to promote a standby";
    }
    if (!may_configure && config.follow_primary_command.empty()) {
        return "the user lacks the privilege to point standbys to a new primary (ALTER SYSTEM)";
    }
    return {};
}

} // namespace pgbalancer
