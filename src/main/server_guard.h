// server_guard.h: looks after this member's own server, with guard_primary. failover/guard_policy.h has the decisions
// and the safety argument.
//
// ServerGuard admits the members' hosts to the server, fences it, answers `pgbalancer may-start`, and starts the server
// again. Each action is a run of pgbalancer-server under a process of its own, so a fence never waits for a start.
// Supervisor only, except for the functions at the end.
//
// An empty file in work_dir, the *pending start*, says that the guard has declined or fenced the server. The guard
// starts only such a server. The file is removed when a start is permitted, or when the server is seen running.
#pragma once

#include "common/event_loop.h"
#include "common/log.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "failover/guard_policy.h"
#include "main/nodes/node_table.h"
#include "main/process/daemon.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

class ServerGuard {
  public:
    // All parts must outlive the guard.
    struct Parts {
        EventLoop &loop;
        ProcessTitle &title;
        const Config &config; // the current configuration, also after a reload
        const SharedState &shared;
        const NodeTable &nodes;
    };
    explicit ServerGuard(Parts parts) : parts_(parts) {}
    ~ServerGuard();

    // Call it after each turn of the event loop. A pgbalancer that `is_stopping` leaves its server as it is.
    void check(bool is_stopping);
    // Returns true if `pid` ran an action.
    bool reap(pid_t pid, int wait_status);
    bool owes_fence() const; // see GuardPolicy

  private:
    // One kind of action. Its runs follow each other with growing delays.
    struct Action {
        pid_t pid = 0;
        std::chrono::seconds delay{0};
        std::chrono::nanoseconds next_at{0};

        bool is_due() const { return pid == 0 && monotonic_now() >= next_at; }
        void postpone();
        void hasten();
    };

    GuardView view(int node) const;
    NamedNode named_node(int node, bool &is_promised) const;
    void admit(int node);
    void fence(int node, const GuardView &now);
    void start(int node, const GuardView &now);
    bool is_start_pending(int node);
    void run(Action &action, std::string_view name, int node);
    void listen();
    void stop_listening();
    void on_question(short what);
    void on_timer() {} // the turn's end calls check()

    Parts parts_;
    std::optional<GuardPolicy> policy_; // set while this member guards a server
    Action admit_, fence_, start_;
    std::string hosts_;            // of the last `admit`, which may still run
    bool are_admitted_ = false;    // that run has succeeded
    int64_t pending_since_us_ = 0; // when the pending start was first seen; 0 = there is none
    UniqueFd listener_;
    IoEvent questions_;
    TimerEvent timer_; // polls: no message announces the end of the right to write, or a pending start
    LogThrottle listen_errors_{60000};
};

// ---- For `pgbalancer may-start` ----

// Asks the running pgbalancer whether its own server may start as a primary. The error says why not. Blocks briefly.
Status ask_server_guard(const std::string &work_dir);
Status set_pending_start(const std::string &work_dir, bool is_pending);

} // namespace pgbalancer
