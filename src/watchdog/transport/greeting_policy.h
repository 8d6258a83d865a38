// greeting_policy.h: decides whether to accept a caller, based on the claims in its first frame (Hello). Pure.
#pragma once

#include "config/config.h"
#include "watchdog/transport/peer_frames.h"

#include <string>
#include <vector>

namespace pgbalancer {

const PeerConfig *find_peer(const std::vector<PeerConfig> &peers, int number);

// Returns the reason for a refusal, for the caller and the log. If it is empty, the caller must still prove its claims.
std::string judge_hello(const Hello &hello, int self, const std::vector<PeerConfig> &peers);

} // namespace pgbalancer
