// cluster_operations.h: the supervisor's side of failover, switchover, recovery and restart.
//
// Changing servers takes long and may block, so each operation runs in its own process (src/failover), one at a time.
// This class starts and reaps that process. It publishes the reports (Operation in shm/layout.h) and turns them into
// node state, holds and history. failover_policy decides whether a failover is due. Supervisor only.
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
#include "main/operation_policy.h"
#include "main/process/child_process.h"
#include "shm/layout.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch;
class ProcessTitle;
class WatchdogClient;

// Operations is the interface through which requests start a failover, switchover, recovery or restart.

class Operations {
  public:
    // The result of a start: the operation's number, to follow it in shared memory, or why it was refused.
    struct StartResult {
        AnswerCode code = AnswerCode::begun;
        uint64_t id = 0;
        std::string message; // shown to the operator
    };

    // Makes a standby the primary: a switchover, or a failover where there is no primary. `node` is an index in the
    // node table, -1 = the most advanced standby. `force`: writes may be lost.
    virtual StartResult promote(int node, bool force) = 0;
    // Makes a node a standby of the current primary again. `force` allows a node that is in use and receives WAL.
    virtual StartResult recover(int node, bool force) = 0;
    // Restarts a server if the conditions hold. The server must accept connections again within `timeout` (0 =
    // startup_grace). `force` restarts it even if its transactions do not end.
    struct Restart {
        int node;
        bool force;
        RestartConditions conditions;
        std::chrono::seconds timeout;
    };
    virtual StartResult restart(const Restart &asked) = 0;
    // Returns true while a failover or switchover is running, so the primary is about to change.
    virtual bool moves_primary() const = 0;

    // Returns true while any operation is running. No other can start then.
    virtual bool running() const = 0;
    // Returns a message naming the settings that are missing for this kind of operation, or "" if none are.
    virtual std::string missing_settings(OperationKind kind, bool force) const = 0;

    // Returns a report of what would happen if the primary were lost now.
    virtual std::string forecast() const = 0;

  protected:
    ~Operations() = default;
};

// With other pgbalancers, only the leader starts an operation, and only after they have agreed on it. A promotion is
// also agreed first, so that the next leader can complete it.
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
    };

    // Operation numbers continue from the last one in shared memory, which may be from an earlier supervisor.
    explicit ClusterOperations(Parts parts);

    StartResult promote(int node, bool force) override;
    StartResult recover(int node, bool force) override;
    StartResult restart(const Restart &asked) override;

    // Call this when node state may have changed. Starts any automatic operation that is due: a failover,
    // auto_recovery, or pointing a standby at the current primary. In maintenance mode it only completes an agreed
    // promotion. Returns when to call again if nothing changes.
    NextCheck check();
    // Returns true if `pid` was an operation's process. The caller must then call check().
    bool reap(pid_t pid, int wait_status);
    // Called when a shutdown begins. No new operation starts afterwards.
    void stop() { stopped_ = true; }
    // Closes the channel to the running operation, which then brings the cluster to a defined state by itself.
    void abandon() { link_.reset(); }

    // -- With other pgbalancers. `watchdog` must outlive this object. Nodes are named by index here, not by number.
    void join(WatchdogClient &watchdog) { watchdog_ = &watchdog; }
    // Returns the operation as it should be proposed to the other pgbalancers.
    const AgreedOperation &record() const { return record_; }
    // Apply the agreed operation: take_over() on a follower or a new leader, on_agreed() on the established leader.
    void take_over(const AgreedOperation &agreed, bool leads);
    void on_agreed(const AgreedOperation &agreed);

    std::string forecast() const override;
    bool running() const override { return pid_ != 0 || pending_start_; }
    // Returns the index of the current primary, or of the last one if there is none now; -1 = none.
    int former_primary() const { return former_primary_; }
    std::string missing_settings(OperationKind kind, bool force) const override;
    bool moves_primary() const override {
        return running() &&
               (operation_.kind == OperationKind::failover || operation_.kind == OperationKind::switchover);
    }

  private:
    void on_message(ControlMessage message) override;
    // Nothing to do: the process either continues to a defined state, or has exited and is handled by reap().
    void on_link_lost(const Error &) override {}

    NextCheck check_rejoin();
    std::vector<RecoveryCandidate> recovery_candidates() const;
    NextCheck check_auto_recovery();
    void log_withheld_recovery();
    void begin_automatic(OperationKind kind, int node, int old_primary);
    // Returns when a failover is due if nothing changes (a past time means now), or nullopt if none is expected.
    NextCheck failover_due();
    // Returns true if the operation restarts the current or last primary, which is then expected to be briefly down.
    bool restarts_primary() const {
        return operation_.kind == OperationKind::restart && operation_.node == operation_.old_primary;
    }
    struct Options {
        bool force = false;
        RestartOptions restart = {};
        bool resumes = false; // see OperationContext
    };
    StartResult begin(OperationKind kind, int node, int old_primary, const Options &options);
    Status start(const Options &options);
    Result<pid_t> fork_operation(const Operation &operation, const Options &options);
    void on_report(const OperationReportBody &report);
    void finish(OperationState state, std::string_view message);
    void hold(bool on);
    void apply_hold(bool on);
    void set_holds(uint64_t reasons);
    void record_hold_time();

    // With other pgbalancers
    bool decides() const;
    NextCheck check_as_follower();
    bool resume_promotion();
    void update_record(bool at_once);
    void abandon_as_follower();
    void finish_takeover();
    void apply_agreed(const AgreedOperation &before);
    void check_promotion();
    std::vector<NodeSnapshot> snapshots() const;
    bool is_taken_out(int node) const; // the node is draining or detached

    Parts parts_;
    SharedState &shared_;
    Operation operation_; // the running operation, or the last one
    pid_t pid_ = 0;
    std::unique_ptr<ChildLink> link_;
    std::optional<OperationReportBody> outcome_; // the final report of its process, kept until that is reaped
    bool stopped_ = false;

    WatchdogClient *watchdog_ = nullptr;
    AgreedOperation record_;
    std::optional<Options> pending_start_; // set while the operation waits to be agreed before it starts
    int promotion_ = -1;                   // the node that the process has asked permission to promote; -1 = none
    int agreed_promotion_ = -1;            // see AgreedOperation::promised
    std::chrono::nanoseconds promotion_retry_at_{
        0};                   // earliest time of the next attempt to complete an agreed promotion
    bool abandoned_ = false;  // the running process was abandoned, and its outcome is ignored
    bool unfinished_ = false; // an operation inherited from an earlier leader must still be failed or restarted
    std::chrono::nanoseconds record_updated_at_{0}; // when the progress was last copied to record_
    TimerEvent promotion_timer_;

    PrimaryWatch watch_;
    int watched_ = -1; // the primary that watch_ is tracking
    RejoinWatch rejoin_;
    AutoRecoveryWatch auto_recovery_;
    bool recovery_withheld_ = false;          // auto_recovery would start, but maintenance mode is on
    int former_primary_ = -1;                 // the current primary, or the last one if there is none now
    bool no_candidate_ = false;               // the primary is lost, and no standby can be promoted
    bool in_maintenance_ = false;             // maintenance mode at the last check()
    bool began_without_primary_ = false;      // there was no primary when the last operation began
    bool failover_withheld_ = false;          // a failover is due, but maintenance mode is on
    std::chrono::nanoseconds leads_since_{0}; // when this instance became the leader; 0 = it is not the leader
    std::chrono::nanoseconds held_since_{0};  // when the operation began to hold sessions; 0 = no hold
};

} // namespace pgbalancer
