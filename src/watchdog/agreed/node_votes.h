// node_votes.h: the nodes that this machine's health process finds lost. The watchdog process sends them to the other
// pgbalancers as its vote.
//
// A node is lost if it does not answer, or if it has been starting up for longer than startup_grace. The supervisor
// uses the same rule (main/nodes/node_policy.h).
#pragma once

#include "shm/shared_state.h"

#include <array>
#include <chrono>
#include <cstdint>
#include <vector>

namespace pgbalancer {

// A bit for each node number.
using NodeSet = std::array<uint64_t, 2>;
constexpr bool contains(const NodeSet &set, int node) {
    return node >= 0 && node < 128 && (set[static_cast<size_t>(node) / 64] >> (node % 64) & 1) != 0;
}

class NodeVotes {
  public:
    struct Found {
        NodeSet lost{};
        NodeSet known{}; // the nodes that have been checked
        bool operator==(const Found &) const = default;
    };

    explicit NodeVotes(const SharedState &shared) : shared_(shared) {}
    void configure(std::chrono::microseconds startup_grace) { startup_grace_ = startup_grace; }

    Found look(int64_t now_us);
    // Returns the number of the current primary, or else of the last primary; -1 if neither is known.
    int primary() const;

  private:
    const SharedState &shared_;
    std::chrono::microseconds startup_grace_{0};
    std::vector<int64_t> starting_since_us_; // by index in shared memory; 0 if the node is not starting up
};

} // namespace pgbalancer
