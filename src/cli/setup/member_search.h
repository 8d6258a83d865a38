// member_search.h: finds the servers of a cluster, starting from its primary.
//
// A primary knows a standby's address, but not the port it listens on. So the search tries likely ports. A server that
// answers is a member only if it has the cluster's system identifier.
#pragma once

#include "cli/setup/server_portrait.h"

#include <functional>
#include <string>
#include <vector>

namespace pgbalancer {

// A standby that receives WAL, but that the search could not reach.
struct HiddenMember {
    ServerAddress place; // the address that `reason` refers to
    std::string name;
    std::string reason;
};

struct Membership {
    std::vector<ServerPortrait> members;
    std::vector<HiddenMember> hidden;
};

using OpenServer = std::function<Result<ServerLink>(const ServerAddress &)>;

// `known` lists the members that are known already, with the primary first.
Membership find_members(std::vector<ServerPortrait> known, const OpenServer &open);

// Returns the addresses at which a standby of `reporter` may listen. Reads socket directories on this machine.
std::vector<ServerAddress> places_of_replica(const ServerPortrait &reporter, const ReplicaSign &replica);

} // namespace pgbalancer
