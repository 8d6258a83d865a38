// watchdog.h: the process that agrees with the other pgbalancers on a leader and on shared state.
//
// Only this process talks to the peers. It keeps the log of agreed commands (consensus.h), publishes in shared memory
// who leads and until when (shm/watchdog_layout.h), and sends the supervisor the agreed state after every change. The
// process may die at any time: its successor continues from the state on disk.
#pragma once

#include "common/unique_fd.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <vector>

namespace pgbalancer {

struct WatchdogContext {
    Config config;
    SharedState *shared;        // the segment, mapped before the fork; outlives the process
    std::vector<int> listeners; // sockets on which peers connect; open as long as the process lives
    UniqueFd control;           // socketpair to the supervisor
    int wakeup = -1;            // readable when a worker wakes this process; see common/descriptors.h
    std::vector<int> worker_wakeups = {};
};

// While this file exists, a pgbalancer with an empty watchdog directory founds no cluster unless it reaches all peers.
inline std::string joined_marker_path(const std::string &work_dir) { return work_dir + "/watchdog.joined"; }

// The next two functions do not exist in a build without C-Raft: guard the call with `if constexpr
// (PGBALANCER_HAS_WATCHDOG)` (config.h).

// Says why the member's record in `work_dir` cannot be used, and what to do. Returns "" if it can, or does not exist.
std::string member_record_advice(const std::string &work_dir);
// Returns the process's exit code.
int run_watchdog(WatchdogContext context);

} // namespace pgbalancer
