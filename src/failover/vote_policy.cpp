#include "failover/vote_policy.h"

#include <algorithm>

namespace pgbalancer {

bool is_lost_to_all(std::span<const PeerVote> others, bool consensus) {
    const auto agreeing = std::ranges::count_if(others, [](const PeerVote &vote) { return vote.said && vote.lost; });
    return !consensus || 2 * (agreeing + 1) > std::ssize(others) + 1;
}

} // namespace pgbalancer
