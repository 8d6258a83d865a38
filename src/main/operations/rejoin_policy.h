// rejoin_policy.h: decides which standby to point at the current primary: one that was down when the primary changed,
// and still tries to follow the old primary. Pure.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <vector>

namespace pgbalancer {

struct StandbyView {
    bool standby = false; // the server answers and reports that it is a standby
    bool receiving = false;
};

struct RejoinDecision {
    int node = -1;                                   // the standby to repoint now; -1 = none
    std::optional<std::chrono::nanoseconds> look_at; // when the next standby is due, if nothing changes
};

class RejoinWatch {
  public:
    // `primary` is a number that changes with the primary. A standby that receives no WAL for 7 s is repointed. If that
    // does not help, the attempt is repeated only every 5 minutes, unless the primary changes or the standby receives
    // WAL in between.
    RejoinDecision look(std::span<const StandbyView> nodes, uint64_t primary, std::chrono::nanoseconds now);

  private:
    struct Node {
        std::optional<std::chrono::nanoseconds> idle_since;
        std::optional<uint64_t> told_of;
        std::chrono::nanoseconds told_at{0};
    };
    std::vector<Node> nodes_;
};

} // namespace pgbalancer
