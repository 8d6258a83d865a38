// roles.h: creates the roles with which pgbalancer logs in to the servers. role_script() writes the SQL, and is pure.
// The functions that take a connection block.
#pragma once

#include "cli/setup/config_files.h"
#include "config/config.h"
#include "pgclient/connection.h"

#include <string>
#include <vector>

namespace pgbalancer {

struct RequiredRoles {
    std::string user; // the role for health checks; empty if it is not pgbalancer's own
    std::string user_verifier;
    std::string admin; // the role that promotes standbys; empty if none is needed
    std::string admin_verifier;
    std::string replicator; // the role with which standbys replicate; empty if it is not pgbalancer's own
    std::string replicator_verifier;
    bool uses_auth_query = false; // create the function that fetches clients' passwords; it reads pg_authid
};

inline constexpr const char *kPasswordFunctionQuery = "SELECT * FROM pgbalancer.login($1)";

// Returns one transaction that is safe to repeat. It contains SCRAM verifiers, never passwords.
std::string role_script(const RequiredRoles &needs);

// Returns those of pgbalancer's own roles that this configuration uses, with verifiers of its passwords.
RequiredRoles required_roles(const Config &config, const OwnRoles &own);

// Fails unless all logins of the configuration work on `server`, which must be one of its nodes.
Status check_all_logins(const Config &config, const ServerAddress &server);

// For roles whose passwords are unknown. Returns another role name if only standbys use `user` or its admin role,
// because a new password would lock them out. Otherwise returns `user`.
std::string role_name_unused_by_standbys(const BlockingConnection &primary, const std::string &user);

// create_or_alter_roles() creates or alters the roles. With new passwords, it fails if another pgbalancer is using the
// roles.
enum class Passwords : uint8_t { from_configuration, newly_generated };
Status create_or_alter_roles(const BlockingConnection &primary, const RequiredRoles &needs, Passwords passwords);

// Waits until the standbys have replayed the new roles, but at most a few seconds.
void wait_for_standbys(const BlockingConnection &primary);
// The same for standbys that the primary does not show: waits until they accept the logins of the configuration.
void wait_for_logins(const Config &config, std::span<const ServerInfo> servers);

} // namespace pgbalancer
