// event_command.h: runs event_command after a failover, a switchover, and the loss or return of a node.
//
// Supervisor only. It reads the history and the node table, so no decision waits for it. Each command runs under a
// process of its own. They run one at a time, so that a node's return is never reported before its loss.
#pragma once

#include "config/config.h"
#include "main/process/daemon.h"
#include "pgclient/connection.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <deque>
#include <set>
#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

class EventCommand {
  public:
    // Construct it after the history has been restored: earlier events are not reported.
    EventCommand(ProcessTitle &title, const Config &config, const SharedState &shared)
        : title_(title), config_(config), shared_(shared), seen_event_(shared.last_event()) {}

    // Looks for news, and starts the next command. Call it after each turn of the event loop.
    void check();
    // Returns true if `pid` ran the command.
    bool reap(pid_t pid);

  private:
    void check_node(int node);
    void check_operation(const Event &event);
    void add(std::string_view event, int node, int old_primary, std::string_view message);
    void start_next();

    ProcessTitle &title_;
    const Config &config_;
    const SharedState &shared_;
    uint64_t seen_event_;
    std::set<int> lost_;           // indexes of the nodes that were reported as lost
    bool failover_failed_ = false; // reported since there last was a primary; the retries are not reported
    std::deque<EnvironmentVariables> waiting_;
    pid_t pid_ = 0;
};

} // namespace pgbalancer
