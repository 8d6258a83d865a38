// command_environment.h: the variables that every operator's command gets. pgbalancer-server (scripts/server_command)
// takes all that it needs from them, and doc/pgbalancer-server.8 lists them. Pure.
#pragma once

#include "config/config.h"
#include "pgclient/environment.h"
#include "pgclient/logins.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

struct CommandSubject {
    const BackendConfig *node = nullptr;    // the server that the command works on; may be null
    const BackendConfig *primary = nullptr; // the server that `node` is to receive from; may be null
    uint64_t system_identifier = 0;         // the cluster's system identifier; 0 if unknown
    // The primary_conninfo of another server, for a node without a replication login. See may_lend_login().
    std::string standby_conninfo = {};
    int listen_port = 0;   // the server's own port setting, which may differ from backend_portN; 0 if unknown
    bool diverged = false; // the node is known to have WAL that the primary lacks
    bool force = false;    // stop the server even if it could not start again
};

// Every variable is set, if only to an empty text, so that none is inherited from pgbalancer's own environment.
Environment command_environment(const Config &config, const CommandSubject &subject);

// Returns true if the command runs pgbalancer-server, which learns the node from variables instead of placeholders.
bool names_server_command(const std::string &command);

// Returns true if `conninfo` may be copied to another server. Returns false if it is empty or malformed, or holds the
// password of cluster_admin_user.
bool may_lend_login(const Config &config, const std::string &conninfo);

} // namespace pgbalancer
