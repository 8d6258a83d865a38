// failover.cpp: replaces a lost primary: promotes a standby, and makes the other standbys follow it. See
// run_failover().
#include "common/log.h"
#include "failover/commit_holders.h"
#include "failover/operations/citus_coordinator.h"
#include "failover/operations/fencing.h"
#include "failover/operations/steps.h"
#include "pgclient/server_queries.h"

#include <algorithm>
#include <atomic>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kWorkersHeldTime = 1000ms;
constexpr auto kRecheckTime = 300ms; // short, because clients are waiting
constexpr auto kCheckTime = 1000ms;

// PrimaryRecheck checks whether the lost primary is back. The network may just have recovered while the health check
// still waits for a lost packet. So a thread queries the primary during the survey of the standbys, with a new
// connection each time. If the primary answers, the failover waits for the health check, which alone decides whether it
// is back.
class PrimaryRecheck {
  public:
    explicit PrimaryRecheck(RunningOperation &op) : op_(op), primary_(op.operation.old_primary) {
        if (primary_ >= 0 && op.snapshot(primary_).status == NodeStatus::down) {
            ended_ = false;
            asking_ = op.surroundings.start_thread([this] { run_queries(); });
        }
    }
    ~PrimaryRecheck() { is_needed_ = false; }

    bool may_be_running() const { return !ended_ || answers_; } // the primary has not refused the connection

    bool primary_is_back() {
        const auto in_use = [this] { return op_.shared.primary_node() >= 0; };
        (void)op_.await([&] { return ended_ || in_use() || monotonic_now() >= began_ + kRecheckTime; }, kRecheckTime,
                        1ms);
        return in_use() ||
               (answers_ && op_.await(in_use, op_.backend(primary_).health_check_timeout + kCheckTime, 5ms));
    }

  private:
    void run_queries() {
        for (bool silent = true; silent && is_needed_;) {
            const auto asked_at = monotonic_now();
            const auto recovers = op_.query_row(primary_, "SELECT pg_catalog.pg_is_in_recovery()", 1, kRecheckTime);
            answers_ = recovers && recovers->front() == "f";
            silent = !recovers && monotonic_now() - asked_at >= kRecheckTime;
        }
        ended_ = true;
    }

    RunningOperation &op_;
    const int primary_;
    const std::chrono::nanoseconds began_ = monotonic_now();
    std::atomic<bool> answers_ = false;
    std::atomic<bool> ended_ = true;
    std::atomic<bool> is_needed_ = true;
    std::unique_ptr<Surroundings::Thread> asking_; // declared last, because the thread uses the other members
};

// Returns the standbys that must follow the successor. This includes a standby that was considered down but answered
// the survey, because it may be the only standby that can confirm commits.
std::vector<int> all_followers(const RunningOperation &op, const Succession &succession) {
    std::vector<int> nodes = followers(op, succession.successor);
    for (const Assessment &seen : succession.nodes) {
        if (seen.answers_as_standby && seen.node != succession.successor && !std::ranges::contains(nodes, seen.node)) {
            nodes.push_back(seen.node);
        }
    }
    return nodes;
}

// The promise comes first, because a member fences its server when it learns of the promise.
Status promote_after_fences(RunningOperation &op, int node) {
    if (op.config.guard_primary && op.needs_permission && !op.reporter.await_permission(node)) {
        return make_error("{} was not promoted: this pgbalancer is no longer the leader", op.name(node));
    }
    const Status fenced = await_fences(op, node);
    return fenced ? promote(op, node) : fenced;
}

// Waits for the workers and peers that have not applied the hold in time, while they could still acknowledge a commit
// that the survey would miss. The wait ends: a peer loses its right to write, and a hanging worker is replaced.
Status await_late_writers(RunningOperation &op, const PrimaryRecheck &recheck) {
    const bool has_guarantee = !op.force && commit_holders(op.shared).protects_commits();
    const auto is_safe = [&] {
        return op.needs_permission
                   ? op.shared.peers_comply() // this includes the local workers
                   : op.shared.workers_held(kHoldFailover) || !has_guarantee || !recheck.may_be_running();
    };
    log_at(LogLevel::warning, "some workers did not stop using the lost primary in time");
    op.reporter.progress(5, "waiting until no worker can use the lost primary");
    while (!op.await(is_safe, 10ms, 1ms)) {
        if (op.reporter.must_stop()) {
            return Error{kStoppedEarly};
        }
        if (!op.resumes && op.shared.primary_node() >= 0) {
            return Error{"the primary is back"};
        }
    }
    return Ok{};
}

// Points the other standbys to the promoted successor, and releases the clients. Returns the process's exit code.
int complete(RunningOperation &op, const Succession &succession) {
    const int node = succession.successor;
    const std::string of_citus = update_citus_coordinator(op, node);
    // With synchronous replication no commit completes until enough standbys follow, so clients are held until then.
    const std::vector<int> others = all_followers(op, succession);
    bool is_released = false;
    const auto release_when_ready = [&] {
        if (!is_released && !lacks_standbys(op, node)) {
            is_released = true;
            op.reporter.promoted(node);
        }
    };
    release_when_ready();
    op.reporter.progress(70, fmt::format("pointing the other standbys to {}", op.name(node)));
    const std::string problems = follow(op, others, node, Cascading::kept, release_when_ready);
    if (!is_released) {
        op.reporter.promoted(node);
    }
    return op.reporter.succeed(fmt::format("{} is the primary; {}{}{}{}", op.name(node), succession.loss,
                                           problems.empty() ? "" : "; " + problems, of_citus, succession.warnings));
}

// Returns the node's history if it answers as a primary.
std::optional<ServerHistory> promoted_history(RunningOperation &op, int node) {
    const auto rows = op.query(node, kServerStatusQuery);
    const auto status = rows && rows->size() == 1 ? parse_server_status(rows->front()) : std::nullopt;
    if (!status || status->in_recovery) {
        return std::nullopt;
    }
    return ServerHistory{.id = op.snapshot(node).id,
                         .is_primary = true,
                         .system_identifier = status->system_identifier,
                         .timeline = status->timeline,
                         .promoted_lsn = status->received_lsn};
}

// Handles a promotion that an earlier process began. It ends here if the standby has left recovery, or if a single
// pgbalancer can withdraw the request. Returns the exit code, or nullopt if an ordinary failover must follow.
std::optional<int> end_resumed(RunningOperation &op, int node) {
    const bool is_alone = !op.needs_permission;
    if (const Status settled = is_alone ? settle_promotion(op, node) : Ok{}; !settled) {
        return op.reporter.fail(settled.error().message);
    }
    // The successor counts as a second primary if the old one is back, or if the node table refuses its history.
    const int primary = op.shared.primary_node();
    const bool is_beside_primary = primary >= 0 && primary != node;
    const NodeSnapshot seen = op.snapshot(node);
    const bool is_second =
        seen.role == NodeRole::primary && (is_beside_primary || seen.status == NodeStatus::quarantined);
    const auto promoted = is_alone || is_second ? promoted_history(op, node) : std::nullopt;
    const AcceptedHistory accepted = op.shared.accepted_history();
    if (promoted && !can_take_over(accepted, *promoted)) {
        op.reporter.release();
        return op.reporter.fail(
            fmt::format("{} has left recovery, but does not continue the cluster's history; its promotion is given up",
                        op.name(node)));
    }
    // Writes have been held since the promise, so the old primary has no later commit.
    if (is_alone || (is_beside_primary && promoted && promoted->timeline > accepted.timeline)) {
        return complete(op, {.successor = node, .loss = "the promotion had begun before the old primary returned"});
    }
    return std::nullopt;
}

} // namespace

int run_failover(RunningOperation &op) {
    if (const auto exit_code = op.resumes ? end_resumed(op, op.operation.node) : std::nullopt) {
        return *exit_code;
    }
    // Wait until the workers stop using the lost primary. It may only have been frozen, and clients must not see its
    // later results. The standbys are surveyed afterwards, so the survey covers every commit reported to a client.
    const auto workers_held = [&] { return (op.shared.hold() & kHoldFailover) != 0 && op.shared.all_held(); };
    const bool is_held = op.await(workers_held, kWorkersHeldTime, 1ms);
    PrimaryRecheck recheck(op);
    if (const Status safe = is_held ? Ok{} : await_late_writers(op, recheck); !safe) {
        return op.reporter.fail(safe.error().message);
    }
    // Wait before the survey. If the primary's machine was only briefly cut off, the primary can then return.
    if (const Status fenced = op.resumes ? Ok{} : await_fences(op, -1); !fenced) {
        return op.reporter.fail(fenced.error().message);
    }
    op.reporter.progress(10, "asking the standbys for their WAL positions");
    Succession succession = survey_standbys(op);
    Disconnection disconnection(op);
    if (succession.successor >= 0 && !succession.find(succession.successor)->already_promoted) {
        const auto receiving = op.resumes ? std::nullopt : find_receiving_standby(op, succession);
        if (!op.resumes && recheck.primary_is_back()) {
            return op.reporter.fail("the primary is back");
        }
        if (op.reporter.must_stop()) {
            return op.reporter.fail(kStoppedEarly);
        }
        succession = fence(op, std::move(succession), receiving, recheck.may_be_running(), disconnection);
    }
    const int node = succession.successor;
    if (node < 0) {
        return op.reporter.fail(succession.obstacle);
    }
    if (!succession.find(node)->already_promoted) {
        op.reporter.progress(30, "promoting " + op.name(node));
        if (Status promoted = promote_after_fences(op, node); !promoted) {
            return op.reporter.fail(promoted.error().message);
        }
    }
    return complete(op, succession);
}

} // namespace pgbalancer
