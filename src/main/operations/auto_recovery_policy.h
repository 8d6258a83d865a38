// auto_recovery_policy.h: which server is recovered without a request (auto_recovery), and when. Pure.
#pragma once

#include "shm/layout.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct ReturnedNode {
    NodeStatus status = NodeStatus::down;
    NodeRole role = NodeRole::unknown; // as the server has just said; unknown if it has not answered
    bool of_this_cluster = false;      // proven by its system identifier
    bool may_be_changed = false;       // neither this node nor the primary has DISALLOW_TO_FAILOVER
    bool newer_timeline = false;       // than the primary's
    bool has_diverged = false;         // a standby with WAL that is not in the cluster's history
};

// Why the node is to be recovered, for the log; empty if it is not. A primary on a newer timeline is no old primary:
// somebody has promoted it, and its data may be the ones to keep.
std::string_view reason_to_recover(const ReturnedNode &node);

struct AutoRecoveryDecision {
    int node = -1;                                   // to be recovered now; -1 = none
    int attempt = 0;                                 // 1 for the first since the node was last in use
    std::optional<std::chrono::nanoseconds> look_at; // when one could be, if nothing changes
};

class AutoRecoveryWatch {
  public:
    // Call it only while no operation runs. The pause after an attempt counts from the next call.
    AutoRecoveryDecision look(std::span<const ReturnedNode> nodes, std::chrono::nanoseconds now);

  private:
    struct Node {
        std::optional<std::chrono::nanoseconds> due;
        int attempts = 0;
    };
    std::vector<Node> nodes_;
};

} // namespace pgbalancer
