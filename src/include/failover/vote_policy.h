// vote_policy.h: decides whether a server counts as lost when several pgbalancers monitor it. Pure.
#pragma once

#include <span>

namespace pgbalancer {

// One voting pgbalancer's opinion of the server.
struct PeerVote {
    bool said = false; // false if that pgbalancer is silent or does not know the server
    bool lost = false;
};

// For a server that this pgbalancer finds lost. `others` holds all other voters. Without `consensus`, returns true.
// With it, more than half of all voters, including this one, must agree. A silent voter does not count as agreeing.
bool is_lost_to_all(std::span<const PeerVote> others, bool consensus);

} // namespace pgbalancer
