// current_operation.h: the running operation, or the last one. It turns the reports of the operation's process into
// node state, holds and history, and publishes them (Operation in shm/layout.h). Supervisor only.
//
// Only the group's leader starts an operation, and only after the group has agreed on it (main/requests/agreement.h). A
// promotion is also agreed first, so that the next leader or supervisor can settle it.
//
// current_operation.cpp has the course from the beginning to the end, and canceling. operation_permissions.cpp answers
// the process's questions, and keeps a promise. agreed_operations.cpp follows the group. Nodes are named by index.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "main/operations/hold_policy.h"
#include "main/operations/operation_holds.h"
#include "main/operations/operation_run.h"
#include "main/operations/operations.h"
#include "main/requests/agreement.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns all nodes as they are published. For the supervisor, which is their only writer.
std::vector<NodeSnapshot> node_snapshots(const SharedState &shared);

class CurrentOperation {
  public:
    using StartResult = Operations::StartResult;
    // All parts must outlive the CurrentOperation.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        NodeTable &nodes;
        ProcessTitle &title;
        const Config &config;        // the current configuration, also after a reload
        ChildWatch *watch = nullptr; // see ChildSpec
        // Applies `name = value` lines as a request does.
        std::function<Status(const std::string &)> configure = {};
        std::function<pid_t(OperationContext)> launch = {}; // see OperationRun
    };
    // Called when an operation has ended. `has_tried`: this pgbalancer has run it, or has failed to start it.
    using OnEnd = std::function<void(std::string_view outcome, bool has_tried)>;

    // Operation numbers continue from the last one in shared memory, which may be from an earlier supervisor.
    CurrentOperation(Parts parts, OnEnd on_end);

    const Operation &operation() const { return operation_; }
    bool running() const { return run_.stage() != RunStage::idle; }
    bool runs_recovery() const { return running() && operation_.kind == OperationKind::recovery; }
    bool moves_primary() const { return running() && is_promotion(operation_.kind); }
    // Returns true if the operation restarts the current or last primary, which is then expected to be briefly down.
    bool restarts_primary() const {
        return operation_.kind == OperationKind::restart && operation_.node == operation_.old_primary;
    }
    bool began_without_primary() const { return began_without_primary_; }
    // Returns true while the process runs and sessions wait for it. reap() follows when that process ends.
    bool holds_sessions() const { return run_.stage() == RunStage::running && holds_.is_timing(); }
    // Returns why a reload must not remove this node now, or "" if it may.
    std::string why_needed(int node) const;
    // The current primary, or the last one if there is none now; -1 = none.
    int former_primary() const { return former_primary_; }
    void set_former_primary(int index) { former_primary_ = index; }

    // -- The course of an operation.
    StartResult begin(OperationKind kind, int node, int old_primary, const OperationOptions &options);
    void begin_automatic(OperationKind kind, int node, int old_primary, int left_behind_at = -1); // logs a refusal
    StartResult cancel(uint64_t id, bool force); // for this and the next, see Operations
    StartResult cancel_outcome(uint64_t id) const;
    // Closes the channel to the process, which then brings the cluster to a defined state by itself.
    void abandon() { run_.close(); }
    // Returns true if `pid` was the operation's process.
    bool reap(pid_t pid, int wait_status);
    // Call this when node state or the configuration may have changed.
    void check();
    // Called when a shutdown begins. No new operation begins afterwards.
    void stop() { stopped_ = true; }
    bool is_stopped() const { return stopped_; }

    // -- What outlasts an operation.
    // Acts on a promise that no operation is working on. Returns true while it keeps other operations from starting.
    bool follow_promise();
    std::chrono::nanoseconds resumes_at() const { return resumes_at_; } // earliest time of the next attempt
    // Called when the command of an interrupted restart can no longer start the primary.
    void forget_restart();

    // -- For the group. Call join() first; `group` must outlive this object.
    void join(Agreement &group) { group_ = &group; }
    const Agreement &group() const { return *group_; }
    // Returns the operation as it should be proposed.
    AgreedOperation record() const { return with_promise(record_, promotion()); }
    // Apply the agreed operation: take_over() on a follower or a new leader, on_agreed() on the established leader.
    void take_over(const AgreedOperation &agreed, bool leads);
    void on_agreed(const AgreedOperation &agreed);
    // Holds all sessions while the leader changes to a primary that no operation has promoted.
    void hold_for_new_primary(bool on);
    void note_missing(MissingNodes missing);
    bool lacks_primary() const { return holds_.lacks_primary(); }

  private:
    // What has passed between the supervisor and the process. Each proposal begins without any.
    struct Exchange {
        std::optional<OperationReportBody> outcome; // the final report, kept until the process is reaped
        std::optional<OperationReportBody> request; // a request for permission, kept until it is answered
        bool is_overtaken = false;                  // by a server that has become the primary since this failover began
        // Each is a number of Agreement::note_change() that an answer waits for.
        uint64_t choice_change = 0;               // has the node of that request
        std::optional<uint64_t> site_change;      // has changed standby_cluster
        std::optional<uint64_t> parameter_change; // has changed PostgreSQL's parameters
        uint64_t site = 0;                        // site_key() of the process's configuration
        bool is_in_standby_cluster = false;       // what the process assumes now
        struct Cancellation {
            std::string cause; // such as "by request"
            bool force;
        };
        std::optional<Cancellation> canceled; // set once the operation has been asked to stop
    };

    const Promotion &promotion() const { return parts_.nodes.promotion(); }
    std::string why_refused(OperationKind kind, int node, const OperationOptions &options) const;
    std::string why_recovery_yields(OperationKind kind, int node, const OperationOptions &options) const;
    void propose(OperationOptions options);
    void start();
    void on_message(ControlMessage message);
    void on_report(const OperationReportBody &report);
    void take_step(OperationStep step);
    void apply_holds();
    void record_hold_time();
    void fail_running(std::string_view why);
    void finish(OperationState state, std::string_view outcome, bool has_tried = true);
    CancelStep cancel_step(uint64_t id, bool force) const;
    void stop_running(std::string_view cause, bool force);
    void give_up_promise();
    std::string cluster_state() const;

    // operation_permissions.cpp
    void on_configure(const ControlMessage &message);
    void answer_configuration(const Status &done);
    void on_promoting(const OperationReportBody &report);
    void answer_request();
    void answer_later();
    bool may_promote(int node);
    bool may_follow();
    bool set_other_site(const std::string &servers);
    bool is_site_change_agreed();
    void on_promoted(int node);
    void resume_promotion();

    // agreed_operations.cpp
    void update_record(bool at_once);
    void abandon_as_follower();
    void finish_takeover();
    void apply_agreed(const AgreedOperation &before);

    Parts parts_;
    SharedState &shared_;
    OnEnd on_end_;
    Agreement *group_ = nullptr;
    Operation operation_;
    AgreedOperation record_;                        // `operation_` as it is proposed, with its hold
    std::chrono::nanoseconds record_updated_at_{0}; // when the progress was last copied there
    bool began_without_primary_ = false;
    OperationRun run_;
    Exchange exchange_;
    TimerEvent request_timer_;
    OperationHolds holds_;
    int former_primary_ = -1;
    std::chrono::nanoseconds resumes_at_{0};
    bool stopped_ = false;
};

} // namespace pgbalancer
