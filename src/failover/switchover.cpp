// switchover.cpp: promotes a standby in place of a healthy primary, which then becomes a standby.
//
// After any failure before the promotion, the old primary is put back into use, unless another pgbalancer has become
// the leader.
#include "failover/steps.h"

#include "common/log.h"

#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kSwitchoverLook = 1ms; // short polling interval, because clients are waiting
constexpr auto kCatchUpTime = 10000ms;
constexpr auto kSlotCopyTime = 15000ms;    // a slot sync worker that has failed is started again after 10 s
constexpr auto kLastSlotCopyTime = 1000ms; // short, because clients are waiting

// The steps of one switchover. A step returns an error if the switchover must not continue.
class Switchover {
  public:
    Switchover(Workbench &bench, const Succession &succession)
        : bench_(bench), primary_(bench.operation.old_primary), successor_(succession.successor),
          warnings_(succession.warnings), demotion_(bench, primary_, successor_) {}

    int run() {
        bench_.reporter.progress(10, "preparing " + bench_.name(successor_));
        if (Status ready = prepare(); !ready) {
            return call_off(ready.error().message);
        }
        bench_.reporter.hold(30, "waiting for transactions to end");
        if (Status idle = await_idle(); !idle) {
            bench_.reporter.release();
            return call_off(idle.error().message);
        }
        copy_last_confirmations();
        bench_.reporter.progress(50, "stopping " + bench_.name(primary_));
        if (Status changed = change_places(); !changed) {
            return go_back(changed.error().message);
        }
        return finish();
    }

  private:
    // Does as much as possible before clients are held, to shorten their wait.
    Status prepare() {
        if (Status told = demotion_.prepare(); !told) {
            return told;
        }
        if (!demotion_.leaves_it_running()) {
            if (Status archived = unless_forced(await_archiver(bench_, primary_), "the WAL archive would have a gap");
                !archived) {
                return archived;
            }
        }
        if (Status copied = unless_forced(await_failover_slots(bench_, primary_, successor_, kSlotCopyTime),
                                          "the slot's consumer would lose its position");
            !copied) {
            return copied;
        }
        if (Status done = checkpoint(); !done) {
            return done;
        }
        const auto written = bench_.ask_row(primary_, "SELECT pg_catalog.pg_current_wal_flush_lsn()", 1);
        if (!written) {
            return written.error();
        }
        if (Status replayed = await_position("pg_last_wal_replay_lsn() >= ", written->front()); !replayed) {
            return replayed;
        }
        if (!demotion_.leaves_it_running()) {
            limit_senders_at_shutdown(bench_, primary_);
        }
        if (Status ready = demotion_.get_ready(); !ready) {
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
        if (!bench_.force) {
            return make_error("{}; correct this, or force the switchover", problem);
        }
        log_at(LogLevel::warning, "{}; the switchover is forced", problem);
        return Ok{};
    }

    // Copies to the successor the slot positions that logical consumers confirmed while transactions were ending.
    void copy_last_confirmations() {
        if (const Status copied = await_failover_slots(bench_, primary_, successor_, kLastSlotCopyTime); !copied) {
            log_at(LogLevel::warning, "{}; the slot's consumer may receive some changes twice", copied.error().message);
        }
    }

    Status checkpoint() { return bench_.execute(primary_, "CHECKPOINT", bench_.config.failover_command_timeout); }

    Status await_idle() {
        const auto held = [&] { return (bench_.shared.hold() & kHoldSwitchover) != 0 && bench_.shared.all_held(); };
        if (!await(held, bench_.config.switchover_drain_timeout, kSwitchoverLook)) {
            return Error{"transactions on the primary did not end within switchover_drain_timeout"};
        }
        return Ok{};
    }

    Status change_places() {
        if (!bench_.leads()) {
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
        if (!last->empty()) {
            if (Status received = await_position("pg_last_wal_receive_lsn() > ", *last); !received) {
                return received;
            }
        }
        return take_over();
    }

    // Promotes the successor and redirects the other standbys. The successor must have all WAL of the old primary.
    Status take_over() {
        if (!bench_.reporter.supervisor_lives()) {
            return Error{"the supervisor has exited"};
        }
        bench_.reporter.progress(60, "promoting " + bench_.name(successor_));
        Status promoted = promote(bench_, successor_);
        // Retry while the successor answers: once asked to promote it will leave recovery, so there is no way back.
        while (!promoted && promoted.error().sqlstate != kPromotionWithdrawn && bench_.leads() &&
               bench_.ask_row(successor_, "SELECT pg_catalog.pg_is_in_recovery()", 1) &&
               bench_.config.failover_command.empty()) {
            promoted = promote(bench_, successor_);
        }
        if (!promoted) {
            return promoted;
        }
        const std::vector<int> others = followers(bench_, successor_);
        bench_.reporter.promoted(successor_);
        bench_.reporter.progress(80, "pointing the other standbys to " + bench_.name(successor_));
        problems_of_followers_ = follow(bench_, others, successor_, Cascading::kept);
        return Ok{};
    }

    Status await_position(const std::string &condition, const std::string &lsn) {
        bool answered = false;
        const auto there = [&] {
            const auto row = bench_.ask_row(
                successor_, fmt::format("SELECT pg_catalog.{}{}::pg_catalog.pg_lsn", condition, sql_literal(lsn)), 1);
            answered = row.operator bool();
            return !answered || row->front() == "t";
        };
        if (!await(there, kCatchUpTime, kSwitchoverLook)) {
            return make_error("{} lags too far behind: it did not reach WAL position {} in time",
                              bench_.name(successor_), lsn);
        }
        return answered ? Status(Ok{}) : make_error("{} does not answer", bench_.name(successor_));
    }

    int call_off(const std::string &why) {
        demotion_.call_off();
        tidy_slots(bench_, primary_);
        return bench_.reporter.fail(why);
    }

    int go_back(const std::string &why) {
        if (!bench_.leads()) {
            return bench_.reporter.fail(why + "; another pgbalancer decides which node is the primary");
        }
        bench_.reporter.progress(50, "undoing the switchover: returning to " + bench_.name(primary_));
        const Status resumed = demotion_.resume();
        bench_.reporter.release();
        // Wake the standbys with a reload. They may sleep before reconnecting, and synchronous commits wait for them.
        for (const int node : followers(bench_, primary_)) {
            (void)bench_.execute(node, "SELECT pg_catalog.pg_reload_conf()");
        }
        tidy_slots(bench_, primary_);
        return bench_.reporter.fail(why + (resumed ? fmt::format("; {} remains the primary", bench_.name(primary_))
                                                   : "; " + resumed.error().message));
    }

    int finish() {
        std::string outcome = bench_.name(successor_) + " is the primary";
        if (demotion_.leaves_it_running()) {
            outcome += fmt::format("; {} was left running and needs recovery", bench_.name(primary_));
        } else if (Status started = demotion_.start(); !started) {
            outcome += "; " + started.error().message;
        }
        if (!problems_of_followers_.empty()) {
            outcome += "; " + problems_of_followers_;
        }
        tidy_slots(bench_, successor_);
        outcome += warnings_;
        return demotion_.came_back_as_primary() ? bench_.reporter.fail(outcome) : bench_.reporter.succeed(outcome);
    }

    Workbench &bench_;
    int primary_;
    int successor_;
    std::string warnings_;
    Demotion demotion_;
    std::string problems_of_followers_;
};

} // namespace

int run_switchover(Workbench &bench) {
    const Succession succession = survey_standbys(bench, true);
    if (succession.successor < 0) {
        return bench.reporter.fail(succession.obstacle);
    }
    return Switchover(bench, succession).run();
}

} // namespace pgbalancer
