// role_setup.h: creates in a cluster the roles that a configuration logs in as. Blocks.
#pragma once

#include "cli/setup/pooler_draft.h"
#include "cli/setup/role_script.h"
#include "config/config.h"
#include "pgclient/connection.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Returns those of pgbalancer's own roles that this configuration uses, with verifiers of its passwords.
RoleNeeds role_needs(const Config &config, const OwnRoles &own);

// Whether all logins of the configuration work on `server`, which must be one of its nodes.
bool accepts_all(const Config &config, const ServerAddress &server);

// For roles whose passwords are unknown. Returns another role name if only standbys use `user` or its admin role,
// because a new password would lock them out. Otherwise returns `user`.
std::string name_free_of_standbys(const ServerLink &primary, const std::string &user);

// provide_roles() creates or alters the roles. With new passwords, it fails if another pgbalancer is using the roles.
enum class Passwords : uint8_t { known_before, made_now };
Status provide_roles(const ServerLink &primary, const RoleNeeds &needs, Passwords passwords);

// Waits until the standbys have replayed the new roles, but at most a few seconds.
void await_replicas(const ServerLink &primary);

} // namespace pgbalancer
