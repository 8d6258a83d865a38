// slot_keeper.h: decides when a round of use_slots runs (failover/node_slots.h), and forks its process.
//
// Supervisor only. Rounds run on the leader, between operations. No operation waits for a round.
#pragma once

#include "common/unique_fd.h"
#include "config/config.h"
#include "failover/node_slots.h"
#include "main/nodes/node_table.h"
#include "main/process/child_process.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <sys/types.h>

namespace pgbalancer {

class SlotKeeper {
  public:
    SlotKeeper(ProcessTitle &title, const Config &config, SharedState &shared, NodeTable &nodes, ChildWatch &watch)
        : title_(title), config_(config), shared_(shared), nodes_(nodes), watch_(watch) {}

    // Call it after each turn of the event loop. Unless `may_run`, a running round is stopped.
    void check(bool may_run);
    // Returns true if `pid` ran a round.
    bool reap(pid_t pid, int wait_status);

  private:
    Status start();

    ProcessTitle &title_;
    const Config &config_;
    SharedState &shared_;
    NodeTable &nodes_;
    ChildWatch &watch_;
    SlotRound last_ = SlotRound::changed;
    std::chrono::nanoseconds began_{0}; // this and the next: when the last round began
    uint64_t seen_event_ = 0;
    pid_t pid_ = 0;
    UniqueFd control_; // closing it stops the round before its next statement
};

} // namespace pgbalancer
