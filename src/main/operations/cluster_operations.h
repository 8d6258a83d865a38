// cluster_operations.h: failover, switchover, recovery and restart, as the supervisor sees them.
//
// What changes servers takes long and may block, so a process of its own does it (src/cluster), one at a time. Here
// such a process is begun, listened to and reaped; what it reports is published (Operation in shm/layout.h) and turned
// into node state, holds and history. Whether a failover is due is decided by failover_policy. Supervisor only.
//
// While an operation runs, its process holds a lock on work_dir. One that outlives its supervisor brings the cluster to
// a defined state by itself; the next supervisor's operations wait for that.
#pragma once

#include "cluster/failover_policy.h"
#include "cluster/operation.h"
#include "common/event_loop.h"
#include "config/config.h"
#include "main/agreement/agreed_text.h"
#include "main/agreement/council.h"
#include "main/nodes/node_table.h"
#include "main/operations/auto_recovery_policy.h"
#include "main/operations/operations.h"
#include "main/operations/rejoin_policy.h"
#include "main/process/child_link.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch;
class ProcessTitle;

// With other pgbalancers only the one that leads begins an operation, once all have agreed on it, and a standby is
// promoted only after that was agreed, too: whoever leads next goes on with it (cluster_operations_agreed.cpp).
class ClusterOperations final : public Operations, private ChildLink::Owner {
  public:
    // All must outlive this.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        NodeTable &nodes;
        ProcessTitle &title;
        const Config &config;        // the one in force, also after a reload
        ChildWatch *watch = nullptr; // see ChildSpec
    };

    // Numbers go on from the last operation in shared memory, which may be an earlier supervisor's.
    explicit ClusterOperations(Parts parts);

    Begun promote(int node, bool force) override;
    Begun recover(int node, bool force) override;
    Begun restart(const Restart &asked) override;

    // Node state has changed, or may have: begins what is due without being asked for, which is a failover,
    // auto_recovery, or telling a standby that does not know the present primary; nothing in maintenance. Returns when
    // to look again if nothing changes.
    std::optional<std::chrono::nanoseconds> look();
    // True if that was the process of an operation; look() then.
    bool reap(pid_t pid, int wait_status);
    // The service is going down: nothing new begins.
    void stop();
    // What still runs is to come to a defined state, without anybody to report to.
    void let_go();

    // -- With other pgbalancers, which must outlive this. Nodes go by their places here.
    void join(Council &council) { council_ = &council; }
    // What they are to agree on.
    const AgreedOperation &record() const { return record_; }
    // They have agreed. `all`: on what another one has begun, or would have if this instance did not lead now.
    void take_over(const AgreedOperation &agreed, bool leads);
    void on_verdict(const AgreedOperation &agreed);

    std::string forecast() const override;
    bool running() const override { return pid_ != 0 || awaited_; }
    // Index of the node that takes writes, or was the last to do so; -1 = none.
    int former_primary() const { return former_primary_; }
    std::string missing_means(OperationKind kind, bool force) const override;
    bool moves_primary() const override {
        return running() &&
               (operation_.kind == OperationKind::failover || operation_.kind == OperationKind::switchover);
    }

  private:
    void on_message(ControlMessage message) override;
    void on_link_lost(const Error &why) override;

    std::optional<std::chrono::nanoseconds> look_for_stragglers();
    std::vector<ReturnedNode> returned_nodes() const;
    std::optional<std::chrono::nanoseconds> look_for_returned();
    void tell_of_withheld_recovery();
    void begin_unasked(OperationKind kind, int node, int old_primary);
    // When, if nothing changes; a time that has passed = now.
    std::optional<std::chrono::nanoseconds> failover_due();
    // The node that takes writes, or did so last, is expected to be away for a moment.
    bool restarts_primary() const {
        return operation_.kind == OperationKind::restart && operation_.node == operation_.old_primary;
    }
    // How an operation is to be done.
    struct Terms {
        bool force = false;
        RestartTerms restart = {};
        bool resumes = false; // see OperationContext
    };
    Begun begin(OperationKind kind, int node, int old_primary, const Terms &terms);
    Status start(const Terms &terms);
    Result<pid_t> fork_operation(const Operation &operation, const Terms &terms);
    void on_report(const OperationReportBody &report);
    void finish(OperationState state, std::string_view message);
    void hold(bool on);
    void apply_hold(bool on);

    // With other pgbalancers
    bool decides() const { return council_ == nullptr || council_->leads(); }
    std::optional<std::chrono::nanoseconds> look_as_follower();
    bool keep_promise();
    void inform(bool at_once);
    void cease();
    void settle_legacy();
    void comply(const AgreedOperation &before);
    void look_at_promotion();
    std::vector<NodeSnapshot> snapshots() const;
    bool is_taken_out(int node) const; // by an operator

    Parts parts_;
    SharedState &shared_;
    Operation operation_; // the one that runs, or the last
    pid_t pid_ = 0;
    std::unique_ptr<ChildLink> link_;
    std::optional<OperationReportBody> outcome_; // as its process has told
    bool stopped_ = false;

    Council *council_ = nullptr;
    AgreedOperation record_;
    std::optional<Terms> awaited_;            // the operation is to be agreed before it begins
    int promotion_ = -1;                      // its process asks whether it may promote this node
    int agreed_promise_ = -1;                 // see AgreedOperation::promised
    std::chrono::nanoseconds promise_due_{0}; // when it is next tried to keep one
    bool given_up_ = false;                   // the process that still runs is nobody's business any more
    bool unfinished_ = false;                 // it is to be settled what becomes of what another one has begun
    std::chrono::nanoseconds informed_at_{0}; // about its progress
    TimerEvent promotion_timer_;

    PrimaryWatch watch_;
    int watched_ = -1; // the former primary whose loss it is about
    RejoinWatch rejoin_;
    AutoRecoveryWatch auto_recovery_;
    bool recovery_withheld_ = false;          // auto_recovery would act, but for maintenance
    int former_primary_ = -1;                 // the node that takes writes, or was the last to do so
    bool alone_ = false;                      // the primary is lost, and nobody could take its place
    bool in_maintenance_ = false;             // as last seen
    bool began_without_primary_ = false;      // the last operation
    bool withheld_ = false;                   // a failover is due, but for maintenance
    std::chrono::nanoseconds leads_since_{0}; // of several pgbalancers; 0 = another one does, or nobody
    std::chrono::nanoseconds held_since_{0};  // 0: nobody is held for an operation
};

} // namespace pgbalancer
