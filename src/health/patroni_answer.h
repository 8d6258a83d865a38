// patroni_answer.h: parses the response to Patroni's GET /cluster. Pure.
//
// Everything is validated: the response may come from a Patroni that has lost its state store, or from another program.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <cstdint>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct PatroniAnswer {
    std::vector<DiscoveredNode> members; // without node numbers; a member without a host has no server yet
    int leader = -1;                     // index in `members` of the member that takes writes; -1 if none does
    int64_t timeline = 0;                // the leader's timeline; 0 if unknown
    // All members are valid and exactly one is the leader. Only then does a missing member count as removed.
    bool complete = false;
};

// Returns an error if `body` is not JSON with a list of members.
Result<PatroniAnswer> read_patroni_answer(std::string_view body);

} // namespace pgbalancer
