// given_cluster.h: what `pgbalancer init` learns about a cluster with the user's login, before it has its own. Blocks.
#pragma once

#include "cli/setup/given_login.h"
#include "cli/setup/pooler_draft.h"
#include "cli/setup/server_portrait.h"
#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

// A server that did not answer, or was not accepting connections.
struct SilentServer {
    ServerAddress address;
    std::string reason;
};

struct GivenCluster {
    ServerLink primary;
    std::vector<ServerPortrait> members; // the primary first, then the named and configured standbys
    std::vector<ServerPortrait> former;  // former primaries that the current primary has replaced
    std::vector<SilentServer> silent;
    std::string manager; // the other tool that chooses the primary; empty if none was detected
    ClientPasswords passwords = ClientPasswords::in_pool_passwd;
    std::vector<std::string> without_password; // up to ten roles that may log in but have no password
};

// Finds the primary and the known members. A named standby leads to its primary. So does a former primary, running or
// not, if the configured servers show a later failover.
Result<GivenCluster> look_at_cluster(GivenLogin &login, const Config &present);

// Returns an address for roles other than the user's login. A socket is replaced by TCP if the server listens on
// TCP, because pg_hba.conf has other rules for sockets.
ServerAddress address_for_roles(const ServerPortrait &server);
// Returns the server's Unix-domain socket, which is fastest, if all users may log in there; otherwise its address.
ServerAddress quickest_way(const ServerPortrait &server);

} // namespace pgbalancer
