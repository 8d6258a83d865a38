// worker.h: the worker process: client sessions over pooled server connections, one event loop.
//
// The supervisor forks the worker and passes everything in a WorkerContext. Start at child/worker/worker.cpp.
// run_worker() returns the process's exit code: 0 after a requested shutdown, 1 if the supervisor is gone or the worker
// failed (it will be replaced), 2 if a replacement would fail the same way.
#pragma once

#include "common/unique_fd.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <functional>
#include <vector>

namespace pgbalancer {

// Session slots that a worker has beyond max_client_conn. They serve clients that are being refused with "too many
// clients", and cancel requests, which no limit may block.
inline constexpr uint32_t kSessionMargin = 64;

// The descriptors that one worker has handed over in an upgrade.
struct SavedWorker {
    int state = -1; // a sealed memfd, which refers to the sockets by their positions
    std::vector<int> sockets = {};
};

struct WorkerContext {
    Config config;
    SharedState *shared;        // the segment, mapped before the fork; outlives the worker
    int index;                  // 0..num_init_children-1: this worker's slots in shared memory
    uint32_t generation;        // increases each time the worker with this index is replaced
    std::vector<int> listeners; // bound, listening, non-blocking; shared by all workers
    UniqueFd control;           // socketpair to the supervisor
    // A random key that all workers share, so that an unknown user gets the same fake login data from each of them.
    std::array<unsigned char, 32> login_key;
    // Control channels through which workers hand clients over to each other (ControlType::session). A worker receives
    // on `inbox`, and has one outbox for each worker. With only one worker, they are -1 and empty.
    int inbox = -1;
    std::vector<int> outboxes = {};
    // With use_watchdog: the watchdog process wakes workers by `wakeup`; they wake it by `watchdog_wakeup`
    // (common/descriptors.h).
    int wakeup = -1;
    int watchdog_wakeup = -1;
    // The socket to the authenticator (see pass_descriptor()); -1 if there is no authenticator.
    int authenticator = -1;
    PositionWakeups position_wakeups = {};
    // After an upgrade: the worker restores these sessions and takes their descriptors. It then reports `ready`, and
    // touches no socket until the other end of the pipe `gate` is closed.
    std::vector<SavedWorker> saved = {};
    int gate = -1;
    int former_primary = -1; // index in the node table
    // Called if the process goes on as a relay (child/protocol/relay.h). It needs nothing else of this context then.
    std::function<void()> on_relay = {};
};

int run_worker(WorkerContext context);

} // namespace pgbalancer
