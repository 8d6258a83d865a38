// cluster_search.h: how `pgbalancer init` finds the servers of a cluster. Everything here blocks.
//
// inspect_cluster() runs first, with the user's login, and finds the primary. Once pgbalancer's own roles exist,
// find_members() finds the remaining standbys.
#pragma once

#include "cli/setup/config_files.h"
#include "cli/setup/second_site.h"
#include "cli/setup/server_info.h"
#include "config/config.h"

#include <functional>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// A server that did not answer, or was not accepting connections.
struct UnreachableServer {
    ServerAddress address;
    std::string reason;
};

struct InspectedCluster {
    BlockingConnection primary;
    std::vector<ServerInfo> members; // the primary first, then the named and configured standbys
    std::vector<ServerInfo> former;  // former primaries that the current primary has replaced
    std::vector<UnreachableServer> unreachable;
    std::string manager; // the other tool that chooses the primary; empty if none was detected
    // The servers are run by a provider or an operator, behind names that move from one server to another. `members`
    // then has one entry for each name that the user gave, even if two names lead to the same server at present.
    bool is_hosted = false;
    std::optional<SiteLink> site_link; // set for a standby cluster, whose standby leader stands for the primary here
    bool provider_is_assumed = false;  // only the login's rights point to a provider
    bool refuses_functions = false;    // see pgclient/optional_functions.h
    ClientPasswords passwords = ClientPasswords::in_pool_passwd;
    std::vector<std::string> without_password; // up to ten roles that may log in but have no password

    const UnreachableServer *find_unreachable(const ServerAddress &server) const; // null if it has answered
};

std::string name_of_server(const ServerAddress &server); // for messages

// Finds the primary and the known members. A named standby leads to its primary. So does a former primary, running or
// not, if the configured servers show a later failover. Waits for servers that may be waking up.
//
// Standbys are a standby cluster if `other_site` names the servers that they follow, if the user has named several and
// nothing else, or if their primary sends them WAL but refuses the login.
Result<InspectedCluster> inspect_cluster(InitLogin &login, const Config &config, const std::string &other_site = {});

// Returns an address for roles other than the user's login. A socket is replaced by TCP if the server listens on
// TCP, because pg_hba.conf has other rules for sockets.
ServerAddress address_for_roles(const ServerInfo &server);
// Returns the server's Unix-domain socket, which is fastest, if all users may log in there; otherwise its address.
ServerAddress fastest_address(const ServerInfo &server);

// A standby that receives WAL, but that the search could not reach.
struct UnreachableStandby {
    ServerAddress address; // the address that `reason` refers to
    std::string name;
    std::string reason;
};

struct MemberSearchResult {
    std::vector<ServerInfo> members;
    std::vector<UnreachableStandby> unreachable;
};

using OpenServer = std::function<Result<BlockingConnection>(const ServerAddress &)>;

// Finds the servers of a cluster. `known` lists the members that are known already, with the primary first.
//
// A primary knows a standby's address, but not the port it listens on. So the search tries likely ports. A server that
// answers is a member only if it has the cluster's system identifier.
MemberSearchResult find_members(std::vector<ServerInfo> known, const OpenServer &open);

// Returns the addresses at which a standby of `reporter` may listen. Reads socket directories on this machine.
std::vector<ServerAddress> candidate_addresses(const ServerInfo &reporter, const ReplicaRow &replica);

// Looks for Patroni's REST API on these hosts. Returns a value for backend_discovery, or an empty string if no host
// answers on Patroni's default port.
std::string find_patroni(const std::vector<std::string> &hosts);

} // namespace pgbalancer
