// slot_keeper.h: decides when a round runs, and forks its process. A round keeps the slots of use_slots
// (failover/node_slots.h), tells Citus its coordinator (failover/citus.h), or makes a replaced primary read-only
// (failover/former_primaries.h).
//
// Supervisor only. Rounds run on the leader, between operations. The last kind also runs beside a recovery, which may
// take hours. No operation waits for a round.
#pragma once

#include "common/unique_fd.h"
#include "config/config.h"
#include "failover/node_slots.h"
#include "main/nodes/node_table.h"
#include "main/process/child_process.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <sys/types.h>

namespace pgbalancer {

class SlotKeeper {
  public:
    SlotKeeper(ProcessTitle &title, const Config &config, SharedState &shared, NodeTable &nodes, ChildWatch &watch)
        : title_(title), config_(config), shared_(shared), nodes_(nodes), watch_(watch) {}

    // Call it after each turn of the event loop. A round that may no longer run is stopped.
    void check(bool is_stopping, bool has_operation);
    // Returns true if `pid` ran a round.
    bool reap(pid_t pid, int wait_status);

  private:
    enum class Round : uint8_t { none, slots, citus, former_primaries };

    // The rounds for Citus since the primary last changed, or since rounds were last forbidden.
    struct CitusRounds {
        int primary = -1;
        bool is_done = false;
        int failures = 0;
        std::chrono::nanoseconds not_before{0};
    };

    struct FormerPrimaryRounds {
        bool has_failed = false;
        uint64_t seen_event = 0; // when the last round began
        std::chrono::nanoseconds began{0};
        std::chrono::nanoseconds looked{0}; // when has_former_primaries() was last asked
    };

    void check_former_primaries();
    void check_slots();
    void check_citus();
    void forget_citus();
    // Forks a process that exits with the result of `round`.
    Status start(Round kind, const char *role, const std::function<int(OperationContext)> &round);

    ProcessTitle &title_;
    const Config &config_;
    SharedState &shared_;
    NodeTable &nodes_;
    ChildWatch &watch_;
    SlotRound last_ = SlotRound::changed;
    std::chrono::nanoseconds began_{0}; // this and the next: when the last round began
    uint64_t seen_event_ = 0;
    CitusRounds citus_;
    FormerPrimaryRounds former_;
    Round running_ = Round::none; // also none if the process's result no longer counts
    pid_t pid_ = 0;
    UniqueFd control_; // closing it stops the round before its next statement
};

} // namespace pgbalancer
