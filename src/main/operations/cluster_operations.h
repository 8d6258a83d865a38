// cluster_operations.h: the supervisor's side of failover, switchover, recovery and restart.
//
// Changing servers takes long and may block, so each operation runs in its own process (src/failover), one at a time.
// This class starts and reaps that process. It publishes the reports (Operation in shm/layout.h) and turns them into
// node state, holds and history. failover_policy decides whether a failover is due, and hold_policy what is held.
// operation_holds.cpp has the holds, promises and canceling. agreed_operations.cpp has the watchdog's part.
// site_operations.cpp changes the site's role. Supervisor only.
//
// While an operation runs, its process holds a lock on work_dir. If the process outlives its supervisor, it brings the
// cluster to a defined state by itself, and the next supervisor can run no operation until then.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "failover/failover_policy.h"
#include "failover/operation.h"
#include "ipc/control_channel.h"
#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "main/operations/hold_policy.h"
#include "main/operations/operation_policy.h"
#include "main/process/child_process.h"
#include "main/requests/agreement.h"
#include "shm/layout.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch;
class ProcessTitle;

// Operations is the interface through which requests start a failover, switchover, recovery or restart.

class Operations {
  public:
    // The result of a start: the operation's number, to follow it in shared memory, or why it was refused.
    struct StartResult {
        AnswerCode code = AnswerCode::begun;
        uint64_t id = 0;
        std::string message; // shown to the operator
    };

    // What an operator accepts; see RequestBody.
    struct Consent {
        bool force = false;
        bool terminate = false;
        bool asks_first = false;
    };

    // Makes a standby the primary: a switchover, or a failover where there is no primary. `node` is an index in the
    // node table, -1 = the most advanced standby. `force`: writes may be lost, and a running recovery is
    // canceled. The result is `incomplete` until that recovery has ended; call again then.
    virtual StartResult promote(int node, Consent consent) = 0;
    // A switchover from the primary `node`, whose machine is shutting down; see OperationContext::hands_over. It is
    // refused in maintenance mode, and if it would lose a logical slot. It cancels a running recovery, as promote()
    // does.
    virtual StartResult hand_over(int node) = 0;
    // Makes a node a standby of the current primary again. `force` allows a node that is in use and receives WAL. An
    // automatic recovery that has not begun to copy is canceled, as in promote().
    virtual StartResult recover(int node, Consent consent) = 0;
    // Restarts a server if the conditions hold. The server must accept connections again within `timeout` (0 =
    // startup_grace). `force` restarts it even if its transactions do not end.
    struct Restart {
        int node;
        bool force;
        RestartConditions conditions;
        std::chrono::seconds timeout;
        bool terminate = false; // see OperationContext
    };
    virtual StartResult restart(const Restart &asked) = 0;
    // Gives a standby cluster a primary. `force` allows that while the other site's primary answers.
    virtual StartResult take_over_site(Consent consent) = 0;
    // Makes this site a standby cluster. `servers` is the new value of standby_cluster.
    virtual StartResult follow_site(std::string_view servers, Consent consent) = 0;
    // Cancels the operation with this number (0 = the running one), or gives up the promotion that it has left
    // unfinished; see decide_cancel(). If the result is `begun`, poll cancel_outcome() with its `id`.
    virtual StartResult cancel(uint64_t id, bool force) = 0;
    // Says how the canceled operation has ended, and in which state the cluster is. `incomplete` until that is known.
    virtual StartResult cancel_outcome(uint64_t id) const = 0;
    // Returns true while a failover or switchover is running, so the primary is about to change.
    virtual bool moves_primary() const = 0;

    // Returns true while any operation is running. No other can start then.
    virtual bool running() const = 0;
    virtual bool runs_recovery() const = 0;
    // Returns a message naming the settings that are missing for this kind of operation, or "" if none are.
    virtual std::string missing_settings(OperationKind kind, bool force) const = 0;

    // Returns a report of what would happen if the primary were lost now.
    virtual std::string forecast() const = 0;

  protected:
    ~Operations() = default;
};

// Only the group's leader starts an operation, and only after the group has agreed on it (main/requests/agreement.h). A
// promotion is also agreed first, so that the next leader or supervisor can settle it.
class ClusterOperations final : public Operations, private ChildLink::Owner {
  public:
    // All parts must outlive the ClusterOperations.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        NodeTable &nodes;
        ProcessTitle &title;
        const Config &config;        // the current configuration, also after a reload
        ChildWatch *watch = nullptr; // see ChildSpec
        // Applies `name = value` lines as a request does.
        std::function<Status(const std::string &)> configure = {};
        // For tests: if set, it gets each operation instead of a new process, and returns the number for reap().
        std::function<pid_t(OperationContext)> launch = {};
    };

    // Operation numbers continue from the last one in shared memory, which may be from an earlier supervisor.
    explicit ClusterOperations(Parts parts);

    StartResult promote(int node, Consent consent) override;
    StartResult hand_over(int node) override;
    StartResult recover(int node, Consent consent) override { return begin_recovery(node, consent, 0); }
    StartResult restart(const Restart &asked) override;
    StartResult take_over_site(Consent consent) override;
    StartResult follow_site(std::string_view servers, Consent consent) override;
    StartResult cancel(uint64_t id, bool force) override;
    StartResult cancel_outcome(uint64_t id) const override;
    // Returns why a reload must not remove this node now, or "" if it may.
    std::string why_needed(int node) const;
    // Returns why a reload to `next` must not turn synchronous_mode on, or "" if it may, or does not.
    std::string why_mode_is_refused(const Config &next) const;

    // Call this when node state may have changed. Starts any automatic operation that is due: a failover,
    // auto_recovery, or pointing a standby at the current primary. In maintenance mode it only resumes a promised
    // promotion. Returns when to call again if nothing changes.
    NextCheck check();
    // Returns true if `pid` was an operation's process. The caller must then call check().
    bool reap(pid_t pid, int wait_status);
    // Called when a shutdown begins. No new operation starts afterwards.
    void stop() { stopped_ = true; }
    // Returns true while an operation's process runs and sessions wait for it. reap() follows when that process ends.
    bool holds_sessions() const { return link_ != nullptr && held_since_.count() > 0; }
    // Closes the channel to the running operation, which then brings the cluster to a defined state by itself.
    void abandon() { link_.reset(); }

    // -- For the group. Call join() first; `group` must outlive this object. Nodes are named by index here.
    void join(Agreement &group) { group_ = &group; }
    // Returns the operation as it should be proposed.
    AgreedOperation record() const { return with_promise(record_, promotion()); }
    // Apply the agreed operation: take_over() on a follower or a new leader, on_agreed() on the established leader.
    void take_over(const AgreedOperation &agreed, bool leads);
    void on_agreed(const AgreedOperation &agreed);
    // Holds all sessions while the leader changes to a primary that no operation has promoted.
    void hold_for_new_primary(bool on);
    // The numbers that the agreed state has for nodes which this configuration lacks.
    struct MissingNodes {
        NodeNumber promised = kNoNodeNumber; // valid while a promise has no node
        NodeNumber primary = kNoNodeNumber;  // if set, writes are held here, and only a forced promotion may begin
    };
    void note_missing(MissingNodes missing);

    std::string forecast() const override;
    bool running() const override { return pid_ != 0 || pending_start_; }
    bool runs_recovery() const override { return running() && operation_.kind == OperationKind::recovery; }
    // Returns the index of the current primary, or of the last one if there is none now; -1 = none.
    int former_primary() const { return former_primary_; }
    // After an upgrade: the node was the primary a moment ago, so its failover does not wait for startup_grace.
    void set_former_primary(int index) { former_primary_ = index; }
    std::string missing_settings(OperationKind kind, bool force) const override;
    bool moves_primary() const override { return running() && is_promotion(operation_.kind); }

  private:
    void on_message(ControlMessage message) override;
    // Nothing to do: the process either continues to a defined state, or has exited and is handled by reap().
    void on_link_lost(const Error &) override {}

    NextCheck check_repairs();
    NextCheck check_rejoin();
    std::vector<RecoveryCandidate> recovery_candidates() const;
    NextCheck check_auto_recovery();
    void log_withheld_recovery();
    void begin_automatic(OperationKind kind, int node, int old_primary, int left_behind_at = -1);
    // Returns when a failover is due if nothing changes (a past time means now), or nullopt if none is expected.
    NextCheck failover_due();
    void log_unknown_primary(bool is_unknown);
    // Returns true if the operation restarts the current or last primary, which is then expected to be briefly down.
    bool restarts_primary() const {
        return operation_.kind == OperationKind::restart && operation_.node == operation_.old_primary;
    }
    NextCheck await_interrupted_restart(bool is_failover_due);
    void forget_restart();
    struct Options {
        bool force = false;
        bool terminate = false;
        RestartOptions restart = {};
        bool resumes = false; // for this field and the next two, see OperationContext
        int64_t given_up_us = 0;
        int left_behind_at = -1;
        std::string loss = {}; // the commits that a request gives up; see nodes/lost_commits.h
        bool asks_first = false;
        bool hands_over = false;     // see OperationContext
        std::string other_site = {}; // the value of standby_cluster that a requested `follow` sets
    };
    std::string why_recovery_yields(OperationKind kind, int node, const Options &options) const;
    StartResult begin_recovery(int node, Consent consent, int64_t given_up_us);
    StartResult begin(OperationKind kind, int node, int old_primary, const Options &options);
    Status start(const Options &options);
    Result<pid_t> fork_operation(const Operation &operation, const Options &options);
    void on_report(const OperationReportBody &report);
    void fail_running(std::string_view why);
    // `has_tried`: this pgbalancer has run the operation, or failed to start it, so a failed failover is not repeated
    // at once.
    void finish(OperationState state, std::string_view outcome, bool has_tried = true);

    // Holds and canceling
    void take_step(OperationStep step);
    void apply_holds();
    void watch_outage();
    void record_hold_time();
    CancelStep cancel_step(uint64_t id, bool force) const;
    void stop_running(std::string_view cause, bool force);
    void give_up_promise();
    HoldOwner hold_owner() const;
    std::string cluster_state() const;

    // The promotion. NodeTable owns its record.
    const Promotion &promotion() const { return parts_.nodes.promotion(); }
    void on_promoting(const OperationReportBody &report);
    bool may_promote(int node);
    void answer_request();
    void answer_later();
    void answer_configuration(const Status &done);
    void on_promoted(int node);
    bool follow_promise();
    void resume_promotion();

    // The site's role
    NextCheck check_leaders_source();
    bool recovers_from_other_site() const;
    void abandon_if_site_changed();
    bool set_other_site(const std::string &servers);
    bool may_follow();
    bool is_site_change_agreed();

    // With other pgbalancers
    bool decides() const { return group_->leads(); }
    NextCheck check_as_follower();
    void update_record(bool at_once);
    void abandon_as_follower();
    void finish_takeover();
    void apply_agreed(const AgreedOperation &before);
    std::vector<NodeSnapshot> snapshots() const;
    bool is_taken_out(int node) const; // the node is draining or detached

    Parts parts_;
    SharedState &shared_;
    Operation operation_; // the running operation, or the last one
    std::string loss_;    // its Options::loss
    pid_t pid_ = 0;
    std::unique_ptr<ChildLink> link_;
    std::optional<OperationReportBody> outcome_; // the final report of its process, kept until that is reaped
    std::optional<OperationReportBody> request_; // its request for permission to promote, kept until that is answered
    uint64_t choice_change_ = 0;                 // the change that has the node of that request
    std::optional<uint64_t> parameter_change_;   // its change of parameters, kept until that is answered
    TimerEvent request_timer_;
    std::chrono::nanoseconds resumes_at_{0}; // earliest time of the next attempt to keep a promise
    bool stopped_ = false;
    struct Cancellation {
        std::string cause; // such as "by request"
        bool force;
    };
    std::optional<Cancellation> canceled_; // set once the running operation has been asked to stop
    AgreedOperation record_;               // also kept without other pgbalancers, because it has the operation's hold

    std::string other_site_;                  // the running operation's Options::other_site
    uint64_t operation_site_ = 0;             // site_key() of its configuration
    bool runs_in_standby_cluster_ = false;    // what it assumes now
    std::optional<uint64_t> site_change_;     // its change of standby_cluster; see Agreement::note_change()
    std::chrono::nanoseconds repoints_at_{0}; // earliest time of the next attempt of check_leaders_source()

    Agreement *group_ = nullptr;
    uint64_t agreed_holds_ = 0; // a hold ends only after agreement, when all pgbalancers know the primary
    MissingNodes missing_;
    std::optional<Options> pending_start_; // set while the operation waits to be agreed before it starts
    bool abandoned_ = false;               // the running process was abandoned, and its outcome is ignored
    bool unfinished_ = false; // an operation inherited from an earlier leader must still be failed or restarted
    std::chrono::nanoseconds record_updated_at_{0}; // when the progress was last copied to record_

    PrimaryWatch watch_;
    int watched_ = -1; // the primary that watch_ is tracking
    RejoinWatch rejoin_;
    AutoRecoveryWatch auto_recovery_;
    bool recovery_withheld_ = false;           // auto_recovery would start, but maintenance mode is on
    int former_primary_ = -1;                  // the current primary, or the last one if there is none now
    bool no_candidate_ = false;                // the primary is lost, and no standby can be promoted
    bool lacks_first_primary_ = false;         // the log has said that the primary was never known
    bool awaits_return_ = false;               // the log has said that the lost primary gets shutdown_grace
    bool in_maintenance_ = false;              // maintenance mode at the last check()
    bool began_without_primary_ = false;       // there was no primary when the last operation began
    bool failover_withheld_ = false;           // a failover is due, but maintenance mode, a restart or votes prevent it
    NextCheck restart_ends_at_;                // when an interrupted restart of the primary has timed out
    std::chrono::nanoseconds leads_since_{0};  // when this instance became the leader; 0 = it is not the leader
    std::chrono::nanoseconds held_since_{0};   // when the operation began to hold sessions; 0 = no hold
    std::chrono::nanoseconds outage_since_{0}; // since when writes wait for a primary or an operation; 0 = they do not
};

} // namespace pgbalancer
