// operation_policy.h: decides when an operation starts without a request, and what happens to a running operation when
// the leader changes. failover/failover_policy.h decides when a failover is due. Pure.
#pragma once

#include "main/nodes/stored_state.h"
#include "shm/layout.h"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// A monotonic time at which a decision must be made again, or nullopt if none is needed.
using NextCheck = std::optional<std::chrono::nanoseconds>;
inline NextCheck earliest(NextCheck one, NextCheck other) {
    return one && other ? std::min(one, other) : one ? one : other;
}

// ---- Automatic recovery ----
//
// AutoRecoveryWatch decides which server is recovered without a request (auto_recovery), and when.

struct RecoveryCandidate {
    NodeStatus status = NodeStatus::down;
    NodeRole role = NodeRole::unknown; // as the server last reported; unknown if it has not answered
    bool may_be_changed = false;       // neither this node nor the primary has DISALLOW_TO_FAILOVER
    bool has_diverged = false;         // a standby with WAL that is not in the cluster's history
    std::string_view obstacle = {};    // the result of why_not_overwritten() in failover/history.h
    int64_t given_up_us = 0;           // see OperationContext
};

// Returns why the node needs recovery, for the log, or "" if it does not. Its `obstacle` may still prevent that.
std::string_view reason_to_recover(const RecoveryCandidate &node);

struct AutoRecoveryDecision {
    int node = -1;      // the node to recover now; -1 = none
    int attempt = 0;    // 1 for the first attempt since the node was last in use
    NextCheck check_at; // when the next recovery is due, if nothing changes
    // The nodes that need a recovery, but that auto_recovery may not overwrite. Each reason is reported only once.
    std::vector<int> spared;
};

class AutoRecoveryWatch {
  public:
    // Call it only while no operation runs. The pause after an attempt counts from the next call.
    AutoRecoveryDecision check(std::span<const RecoveryCandidate> nodes, std::chrono::nanoseconds now);
    // Call it if the node's last attempt has found commits that must stay. No attempt follows while the node needs a
    // recovery, unless its `given_up_us` changes.
    void refuse(size_t node, int64_t given_up_us);

  private:
    struct Node {
        std::optional<std::chrono::nanoseconds> due;
        std::optional<int64_t> refused_for;
        int attempts = 0;
        std::string_view reported_obstacle;
    };
    std::vector<Node> nodes_;
};

// ---- Standbys that follow an old primary ----
//
// RejoinWatch decides which standby to point at the current primary: one that was down when the primary changed, and
// still tries to follow the old primary. A standby that has followed the current primary stays as it was set up, even
// if its sender is down. The exception is a standby that an interrupted failover has left disconnected.

struct StandbyView {
    bool standby = false; // the server answers and reports that it is a standby
    bool receiving = false;
    uint32_t timeline = 0;        // 0 = not known
    bool is_left_behind = false;  // see NodeTable::left_behind_at()
    bool is_disconnected = false; // a failover has made its primary_conninfo lead nowhere
};

struct RejoinDecision {
    int node = -1;      // the standby to repoint now; -1 = none
    NextCheck check_at; // when the next standby is due, if nothing changes
};

class RejoinWatch {
  public:
    // `primary` is a number that changes with the primary, which writes `timeline`. A standby that has not streamed
    // that timeline, and receives no WAL for 7 s, is repointed. So is a standby that was left behind. If that does not
    // help, the attempt is repeated only every 5 minutes, unless the primary changes or the standby receives WAL in
    // between.
    RejoinDecision check(std::span<const StandbyView> nodes, uint64_t primary, uint32_t timeline,
                         std::chrono::nanoseconds now);
    // Call this for the primary, and for a node that was recovered.
    void forget(size_t node);

  private:
    struct Node {
        std::optional<std::chrono::nanoseconds> idle_since;
        // The timeline that the standby last streamed, or else had when it was first seen. Its present one proves
        // nothing, because that may come from an archive.
        std::optional<uint32_t> timeline;
        std::optional<uint64_t> repointed_to;
        std::chrono::nanoseconds repointed_at{0};
    };
    std::vector<Node> nodes_;
};

// ---- Schedules ----
//
// decide_schedule() decides whether a scheduled switchover or restart waits, starts or is dropped.
//
// The wall clock decides, even if it has been changed. An operation that cannot start soon after its time is dropped,
// because an operator who asked for three in the morning does not want it at nine.

struct ScheduleSituation {
    int64_t now_us = 0;      // wall clock
    bool settled = true;     // every node has been checked since the start, so it is known whether there is a primary
    bool busy = false;       // another operation is running
    bool nodes_exist = true; // the node and the candidate are still configured
    int primary = -1;        // index in the node table
};

enum class ScheduleStep : uint8_t { wait, begin, drop };

struct ScheduleDecision {
    ScheduleStep step = ScheduleStep::wait;
    std::string_view why = {}; // the reason, if the schedule is dropped
};

ScheduleDecision decide_schedule(const Schedule &schedule, const ScheduleSituation &now);

// Called at startup for a saved schedule. Returns true if its time passed while pgbalancer was not running.
bool was_missed(const Schedule &schedule, int64_t now_us);

// ---- A change of leader ----
//
// decide_operation_takeover() decides what happens to a running operation when the leader of the pgbalancers changes.

struct TakeoverSituation {
    bool leads = false;       // this pgbalancer is the leader now
    int self = -1;            // this pgbalancer's number
    int primary = -1;         // index of the primary; -1 = none
    bool has_process = false; // this pgbalancer's process for the operation still runs, or has reported its outcome
    bool has_promise = false; // a promotion is promised, so the primary may change
};

enum class TakeoverStep : uint8_t {
    none,        // no operation is running, or another pgbalancer is responsible
    keep,        // this pgbalancer's own recovery continues, as no other has taken it over
    start_again, // this pgbalancer starts the operation again
    fail,        // the operation is marked as failed
};

struct OperationTakeover {
    TakeoverStep step = TakeoverStep::none;
    std::string why = {}; // for the log and the operation's outcome
};

// A failover, switchover or restart fails, because it depends on a hold, and sessions should not be held twice. A
// requested recovery starts again, because it has stopped a server that nothing else would start.
OperationTakeover decide_operation_takeover(const AgreedOperation &left, const TakeoverSituation &now);

} // namespace pgbalancer
