// logins.h: the users that pgbalancer logs in to servers as, and the privileges that the user for operations needs.
#pragma once

#include "config/config.h"
#include "shm/layout.h"

#include <string>

namespace pgbalancer {

struct ServerLogin {
    std::string user; // if empty, the operating system user is used
    std::string password;
    std::string database;
    std::string password_socket = {}; // the socket to ask for the password (asked_password.h); if empty, use `password`
    bool operator==(const ServerLogin &) const = default;
};

// Returns the login that operations use on every server.
ServerLogin admin_login(const Config &config);

// Returns the login for `purpose`. If sr_check_user or cluster_admin_user is unset, the health check's user and
// password are used instead.
ServerLogin login_for(LoginPurpose purpose, const Config &config, const BackendConfig &backend);

// Returns true if the login is used. For example, sampling may be off, or a single server may need no failover.
bool needs_login(LoginPurpose purpose, const Config &config, const BackendConfig &backend);

// Returns SQL that tests whether the current user may point a standby to another primary.
const char *right_to_configure_question(int server_version);

// Describes the privilege that the user for operations lacks for a failover as configured. Empty if none is missing.
std::string missing_right(const Config &config, bool may_configure, bool may_promote);

} // namespace pgbalancer
