// auto_recovery_policy.h: decides which server is recovered without a request (auto_recovery), and when. Pure.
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
    NodeRole role = NodeRole::unknown; // as the server last reported; unknown if it has not answered
    bool of_this_cluster = false;      // proven by its system identifier
    bool may_be_changed = false;       // neither this node nor the primary has DISALLOW_TO_FAILOVER
    bool newer_timeline = false;       // the node's timeline is newer than the primary's
    bool has_diverged = false;         // a standby with WAL that is not in the cluster's history
};

// Returns why the node should be recovered, for the log, or "" if it should not. A primary on a newer timeline is never
// recovered: it was promoted outside pgbalancer, and its data may be the data to keep.
std::string_view reason_to_recover(const ReturnedNode &node);

struct AutoRecoveryDecision {
    int node = -1;                                   // the node to recover now; -1 = none
    int attempt = 0;                                 // 1 for the first attempt since the node was last in use
    std::optional<std::chrono::nanoseconds> look_at; // when the next recovery is due, if nothing changes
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
