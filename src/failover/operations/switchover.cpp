// switchover.cpp: promotes a standby in place of a healthy primary, which then becomes a standby.
//
// After any failure before the promotion, the old primary is put back into use, unless another pgbalancer has become
// the leader.
#include "failover/operations/parameter_restart.h"
#include "failover/operations/steps.h"

#include "common/log.h"
#include "failover/decisions/checked_node.h"
#include "failover/operations/citus_coordinator.h"
#include "ipc/operation_hints.h"

#include <array>
#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kSwitchoverPoll = 1ms; // short polling interval, because clients are waiting
constexpr auto kCatchUpTime = 10000ms;
constexpr auto kSlotCopyTime = 15000ms;    // a slot sync worker that has failed is started again after 10 s
constexpr auto kLastSlotCopyTime = 1000ms; // short, because clients are waiting

// The steps of one switchover. A step returns an error if the switchover must not continue.
class Switchover {
  public:
    Switchover(RunningOperation &op, const Succession &succession)
        : op_(op), primary_(op.operation.old_primary), successor_(succession.successor), warnings_(succession.warnings),
          demotion_(op, primary_, successor_), drain_(op, primary_, op.terminate), pending_(op, primary_) {}

    int run() {
        op_.reporter.progress(10, "preparing " + op_.name(successor_));
        if (Status ready = prepare(); !ready || op_.reporter.must_stop()) {
            return cancel(ready ? kStoppedEarly : ready.error().message);
        }
        op_.reporter.hold(30, "waiting for transactions to end");
        if (Status idle = drain_.await_hold(kHoldSwitchover); !idle) {
            op_.reporter.release();
            return cancel(idle.error().message);
        }
        copy_last_confirmations();
        op_.reporter.progress(50, "stopping " + op_.name(primary_));
        if (Status changed = swap_roles(); !changed) {
            return roll_back(changed.error().message);
        }
        return finish();
    }

  private:
    // Does as much as possible before clients are held, to shorten their wait.
    Status prepare() {
        if (Status prepared = demotion_.prepare(); !prepared) {
            return prepared;
        }
        if (!demotion_.leaves_primary_running()) {
            if (Status archived = unless_forced(await_archiver(op_, primary_), "the WAL archive would have a gap");
                !archived) {
                return archived;
            }
        }
        if (Status copied = unless_forced(await_failover_slots(op_, primary_, successor_, kSlotCopyTime),
                                          "the slot's consumer would lose its position");
            !copied) {
            return copied;
        }
        update_slot_warning();
        if (Status kept = check_consent(); !kept) {
            return kept;
        }
        if (Status done = checkpoint(); !done) {
            return done;
        }
        if (Status ended = drain_.await_old(); !ended) {
            return ended;
        }
        if (Status replayed = await_replay(); !replayed) {
            return replayed;
        }
        if (Status follows = await_timeline(); !follows) {
            return follows;
        }
        if (!demotion_.leaves_primary_running()) {
            limit_senders_at_shutdown(op_, primary_);
        }
        if (Status ready = demotion_.prepare_stop(); !ready) {
            return ready;
        }
        // A second checkpoint writes what changed since the first, so that the shutdown checkpoint has less to do.
        return checkpoint();
    }

    Status unless_forced(const Status &checked, const std::string &consequence) const {
        if (checked) {
            return Ok{};
        }
        const std::string problem = fmt::format("{}, so {}", checked.error().message, consequence);
        if (!op_.force) {
            return make_error("{}; correct this, or force the switchover", problem);
        }
        log_at(LogLevel::warning, "{}; the switchover is forced", problem);
        return Ok{};
    }

    // The successor may have copied the slots that it lacked when the switchover began.
    void update_slot_warning() {
        const size_t begin = warnings_.find(fmt::format("; {}", kSlotsWouldBeMissing));
        if (begin == std::string::npos) {
            return;
        }
        warnings_.erase(begin, warnings_.find(';', begin + 1) - begin);
        for (const Problem &problem : survey_conditions(op_, std::array{primary_, successor_})) {
            if (problem.node == successor_ && problem.condition == "logical_slots") {
                warnings_ += "; " + problem.message;
            }
        }
    }

    Status check_consent() const {
        std::string losses;
        for (const std::string_view loss : {kUnloggedWouldBeEmptied, kSlotsWouldBeMissing}) {
            if (const size_t begin = warnings_.find(fmt::format("; {}", loss)); begin != std::string::npos) {
                losses += warnings_.substr(begin, warnings_.find(';', begin + 1) - begin);
            }
        }
        if (const auto role = op_.query_row(primary_, "SHOW is_superuser"); role && role->front() == "off") {
            losses += "; the primary may have unlogged tables, which only a superuser as cluster_admin_user can see";
        }
        if (losses.empty() || !op_.keeps_data) {
            return Ok{};
        }
        return make_error("{}{}{}", kNeedsConsent,
                          op_.hands_over ? "" : ", which needs consent (bctl: --yes, or --force with --at)", losses);
    }

    // Copies to the successor the slot positions that logical consumers confirmed while transactions were ending.
    void copy_last_confirmations() {
        if (const Status copied = await_failover_slots(op_, primary_, successor_, kLastSlotCopyTime); !copied) {
            log_at(LogLevel::warning, "{}; the slot's consumer may receive some changes twice", copied.error().message);
        }
    }

    Status checkpoint() { return op_.execute(primary_, "CHECKPOINT", op_.config.failover_command_timeout); }

    // Waits until the successor has replayed the WAL written so far. A long read there can block the replay.
    Status await_replay() {
        // The position may lie within a record, and a quiet primary keeps the rest of that record in memory. The commit
        // of a transaction with an XID makes the WAL writer flush it.
        const auto written =
            op_.query_row(primary_, "SELECT pg_catalog.pg_current_wal_flush_lsn() FROM pg_catalog.txid_current()");
        if (!written) {
            return written.error();
        }
        const auto await_written = [&] { return await_position("pg_last_wal_replay_lsn() >= ", written->front()); };
        Status replayed = await_written();
        const Transactions reads =
            replayed || op_.reporter.must_stop() ? Transactions() : replay_blockers(op_, successor_);
        if (reads.empty()) {
            return replayed;
        }
        if (!op_.terminate) {
            return make_error("{} lags too far behind, because its replay waits for transactions{}",
                              op_.name(successor_), name_transactions(op_, reads));
        }
        terminated_reads_ = terminate_transactions(op_, successor_, reads);
        return await_written();
    }

    // Positions prove nothing on an older timeline: a replaced primary may send other WAL for the same positions.
    Status await_timeline() {
        const uint32_t timeline = op_.shared.accepted_history().timeline;
        const auto follows = [&] {
            NodeObservation seen;
            const bool is_known = op_.shared.read_observation(successor_, seen) &&
                                  (seen.timeline == 0 || seen.timeline_may_lag || seen.timeline >= timeline);
            return is_known || receiver_state(op_, successor_, primary_).timeline >= timeline;
        };
        if (!op_.await([&] { return follows() || op_.reporter.must_stop(); }, kCatchUpTime, 10ms)) {
            return make_error("{} has not reached the primary's timeline {}", op_.name(successor_), timeline);
        }
        return Ok{};
    }

    Status swap_roles() {
        if (!op_.leads()) {
            return Error{"this pgbalancer is no longer the leader"}; // the new leader decides how to continue
        }
        std::optional<Status> taken_over;
        const Result<std::string> last = demotion_.stop([&] { taken_over = take_over(); });
        if (taken_over) {
            if (!last) {
                log_at(LogLevel::warning, "{}", last.error().message);
            }
            return *taken_over;
        }
        if (!last) {
            return last.error();
        }
        const Status received = last->empty() ? Ok{} : await_position("pg_last_wal_receive_lsn() > ", *last);
        return received ? take_over() : received;
    }

    // Promotes the successor and redirects the other standbys. The successor must have all WAL of the old primary.
    Status take_over() {
        if (op_.reporter.must_stop()) {
            return Error{kStoppedEarly};
        }
        if (const auto row = op_.query_row(successor_, "SELECT pg_catalog.pg_is_in_recovery()");
            row && row->front() == "f") {
            return make_error("{} was promoted outside pgbalancer, and may lack commits", op_.name(successor_));
        }
        op_.reporter.progress(60, "promoting " + op_.name(successor_));
        Status promoted = promote(op_, successor_);
        // A successor that has got the request will leave recovery, so there is no way back.
        while (!promoted && promoted.error().sqlstate != kPromotionWithdrawn && op_.leads() &&
               has_begun_promotion(op_, successor_)) {
            promoted = await_promotion(op_, successor_, op_.config.failover_command_timeout);
        }
        if (!promoted) {
            return promoted;
        }
        const std::vector<int> others = followers(op_, successor_);
        warnings_ += update_citus_coordinator(op_, successor_);
        op_.reporter.promoted(successor_);
        op_.reporter.progress(80, fmt::format("pointing the other standbys to {}", op_.name(successor_)));
        problems_of_followers_ = follow(op_, others, successor_, Cascading::kept);
        return Ok{};
    }

    Status await_position(const std::string &condition, const std::string &lsn) {
        bool answered = false;
        const auto there = [&] {
            const auto row = op_.query_row(
                successor_, fmt::format("SELECT pg_catalog.{}{}::pg_catalog.pg_lsn", condition, sql_literal(lsn)));
            answered = row.operator bool();
            return !answered || row->front() == "t" || op_.reporter.must_stop();
        };
        if (!op_.await(there, kCatchUpTime, kSwitchoverPoll)) {
            return make_error("{} lags too far behind: it did not reach WAL position {} in time", op_.name(successor_),
                              lsn);
        }
        if (op_.reporter.must_stop()) {
            return Error{kStoppedEarly};
        }
        return answered ? Status(Ok{}) : make_error("{} does not answer", op_.name(successor_));
    }

    int cancel(const std::string &why) {
        demotion_.cancel();
        clean_up_slots(op_, primary_);
        return op_.reporter.fail(why);
    }

    int roll_back(const std::string &why) {
        if (!op_.leads()) {
            return op_.reporter.fail(fmt::format("{}; another pgbalancer decides which node is the primary", why));
        }
        op_.reporter.progress(50, fmt::format("undoing the switchover: returning to {}", op_.name(primary_)));
        const Status resumed = demotion_.resume();
        op_.reporter.release();
        // Wake the standbys with a reload. They may sleep before reconnecting, and synchronous commits wait for them.
        for (const int node : followers(op_, primary_)) {
            (void)op_.execute(node, "SELECT pg_catalog.pg_reload_conf()");
        }
        clean_up_slots(op_, primary_);
        if (resumed) {
            await_health_check();
        }
        return op_.reporter.fail(why + (resumed ? fmt::format("; {} remains the primary", op_.name(primary_))
                                                : "; " + resumed.error().message));
    }

    // The last health check may have found the primary stopped. If the switchover ended now, a failover would begin.
    void await_health_check() {
        op_.reporter.progress(fmt::format("waiting for a health check of {}", op_.name(primary_)));
        const int64_t resumed_us = wall_now_us();
        const auto is_checked = [&] {
            NodeObservation seen;
            const bool is_lost = op_.shared.read_observation(primary_, seen) && seen.outcome == CheckOutcome::failed &&
                                 seen.last_check_us - seen.last_duration_us > resumed_us;
            return op_.shared.primary_node() >= 0 || is_lost || op_.reporter.is_abandoned();
        };
        const BackendConfig &server = op_.backend(primary_);
        (void)op_.await(is_checked, server.health_check_period + server.health_check_timeout, kSwitchoverPoll);
    }

    int finish() {
        std::string outcome = fmt::format("{} is the primary", op_.name(successor_));
        if (demotion_.leaves_primary_running()) {
            outcome += fmt::format("; {} was left running and needs recovery", op_.name(primary_));
        } else if (op_.hands_over) {
            outcome += fmt::format("; {} {}", op_.name(primary_), kStartsAsStandby);
        } else if (Status started = demotion_.start(); !started) {
            const std::string &why = started.error().message;
            const bool blames_values = why.contains("did not start") && pending_.may_cause(why);
            outcome += fmt::format("; {}{}", why, blames_values ? pending_.take_back() : "");
        }
        if (!problems_of_followers_.empty()) {
            outcome += "; " + problems_of_followers_;
        }
        clean_up_slots(op_, successor_);
        outcome += terminated_remark(drain_.terminated() + terminated_reads_) + warnings_;
        return demotion_.came_back_as_primary() ? op_.reporter.fail(outcome) : op_.reporter.succeed(outcome);
    }

    RunningOperation &op_;
    int primary_;
    int successor_;
    std::string warnings_;
    Demotion demotion_;
    TransactionDrain drain_;
    PendingValues pending_;
    size_t terminated_reads_ = 0; // on the successor
    std::string problems_of_followers_;
};

} // namespace

int run_switchover(RunningOperation &op) {
    const Succession succession = survey_standbys(op, true);
    if (succession.successor < 0) {
        return op.reporter.fail(succession.obstacle);
    }
    return Switchover(op, succession).run();
}

} // namespace pgbalancer
