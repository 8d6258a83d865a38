#include "cluster/recovery.h"

#include "cluster/command_environment.h"
#include "cluster/condition_survey.h"
#include "cluster/following.h"
#include "cluster/replication_slots.h"

#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kRecoveredStreamTime = 60000ms;
constexpr auto kRecoveryLook = 100ms;
constexpr auto kNewsTime = 10000ms;

// Where nothing is in force, what the server's own file says: a command may have overruled it where ALTER SYSTEM
// writes.
constexpr const char *kConfiguredSlot =
    "SELECT coalesce(nullif(pg_catalog.current_setting('primary_slot_name'), ''), "
    "(SELECT setting FROM pg_catalog.pg_file_settings WHERE name = 'primary_slot_name' AND setting <> '' "
    "ORDER BY seqno DESC LIMIT 1), '')";

class Recovery {
  public:
    explicit Recovery(Workbench &bench)
        : bench_(bench), node_(bench.operation.node), primary_(bench.operation.old_primary) {}

    int run() {
        // One that only looks for a former primary needs no more than to be told. One that receives is to be made anew.
        const bool cannot_follow = bench_.force && bench_.snapshot(node_).fault == NodeFault::diverged;
        if (!cannot_follow && !receives_from(bench_, node_, primary_)) {
            bench_.reporter.progress(0, "pointing " + bench_.name(node_) + " to " + bench_.name(primary_));
            const std::string problem = follow(bench_, std::span(&node_, 1), primary_, Cascading::ends);
            if (problem.empty()) {
                return finish();
            }
            if (!bench_.force) {
                return bench_.reporter.fail(problem + "; see that server's log");
            }
        }
        // Without force the standby is only to follow the primary, and it does so already.
        if (!bench_.force) {
            return bench_.reporter.succeed(bench_.name(node_) + " is a standby of " + bench_.name(primary_));
        }
        const Status made = make_anew();
        return made ? finish() : bench_.reporter.fail(made.error().message);
    }

  private:
    Status make_anew() {
        const std::string &command = bench_.config.recovery_command;
        const std::vector<Problem> problems = survey_conditions(bench_, std::span(&node_, 1));
        if (const std::string obstacle = obstacle_of(problems, node_, kHindersRecovery); !obstacle.empty()) {
            return Error{.message = "not recovered: " + obstacle, .sqlstate = {}};
        }
        const auto address = bench_.address_for(node_, primary_);
        const bool is_told_address = command.find("%H") != std::string::npos || names_server_command(command);
        if (!address && is_told_address) { // it would copy the server from itself
            return address.error();
        }
        // pg_rewind goes by the timeline in the primary's control file, which a promotion leaves to the next
        // checkpoint.
        const auto checkpoint = bench_.server(primary_).ask("CHECKPOINT", bench_.config.failover_command_timeout);
        if (!checkpoint) {
            return Error{.message = bench_.name(primary_) + ": " + checkpoint.error().message, .sqlstate = {}};
        }
        bench_.reporter.progress(0, "recovering " + bench_.name(node_) + " from " + bench_.name(primary_));
        note_slot();
        const BackendConfig source = bench_.as_source(primary_);
        const auto ended = bench_.run({.parameter = "recovery_command",
                                       .text = command,
                                       .nodes = {.node = &bench_.backend(node_), .new_primary = &source},
                                       .timeout = bench_.config.recovery_timeout,
                                       .worth_ending = false,
                                       .standby_conninfo = conninfo_to_lend()});
        Status receives = ended ? await_stream() : Status(ended.error());
        if (slot_ != for_start_) {
            drop_unused_slot(bench_, primary_, for_start_);
        }
        return receives;
    }

    // How another server logs in for replication. The primary still knows that if it has been a standby.
    std::string conninfo_to_lend() {
        std::string conninfo;
        for (int node = 0; node < bench_.node_count(); node++) {
            if (node == node_ || bench_.snapshot(node).status != NodeStatus::up) {
                continue;
            }
            const auto row = bench_.ask_row(node, "SELECT pg_catalog.current_setting('primary_conninfo')", 1);
            if (row && may_lend_login(bench_.config, row->front())) {
                conninfo = row->front();
                if (node != primary_) { // a standby's is known to be in use
                    break;
                }
            }
        }
        return conninfo;
    }

    // Before the command. It copies the primary's settings, and the server may not get up without the slot named there.
    void note_slot() {
        const auto row = bench_.ask_row(
            node_, "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('primary_slot_name')", 2);
        if (row && (row->front() == "t" || !row->back().empty())) {
            slot_ = row->back();
        }
        if (const auto copied = slot_name(bench_, primary_)) {
            for_start_ = provide_slot(bench_, node_, primary_, *copied, HoldWal::when_used);
        }
    }

    // The one it had, else the one that its configuration names, else the primary's, which needs none.
    Status settle_slot() {
        if (!slot_) {
            const auto row = bench_.ask_row(node_, kConfiguredSlot, 1);
            if (!row) {
                return row.error();
            }
            slot_ = row->front().empty() ? for_start_ : row->front();
        }
        slot_ = provide_slot(bench_, node_, primary_, *slot_, HoldWal::now);
        if (Status set = set_slot(bench_, node_, *slot_); !set) {
            return set;
        }
        return bench_.execute(node_, "SELECT pg_catalog.pg_reload_conf()");
    }

    Status await_stream() {
        bench_.reporter.progress(99, "waiting for " + bench_.name(node_) + " to stream from the primary");
        write_something(); // after a base backup a quiet primary has nothing to send for many seconds
        bool settled = false;
        const auto receives = [&] {
            settled = settled || settle_slot();
            return (settled && receives_from(bench_, node_, primary_)) || !bench_.reporter.supervisor_lives();
        };
        if (!await(receives, kRecoveredStreamTime, kRecoveryLook)) {
            return Error{.message = bench_.name(node_) + " is not streaming from the primary; see that node's log",
                         .sqlstate = {}};
        }
        return Ok{};
    }

    void write_something() {
        (void)bench_.execute(primary_, "SELECT pg_catalog.set_config('synchronous_commit', 'local', true), "
                                       "pg_catalog.pg_logical_emit_message(true, 'pgbalancer', '')");
    }

    // A standby that receives from itself looks well, but gets nothing that the primary writes.
    bool gets_news() {
        const uint64_t before = feed_of(bench_, node_, primary_).received_lsn;
        write_something();
        return await([&] { return feed_of(bench_, node_, primary_).received_lsn > before; }, kNewsTime, kRecoveryLook);
    }

    int finish() {
        if (!gets_news()) {
            return bench_.reporter.fail(bench_.name(node_) + " receives no new WAL: on its machine, the address of " +
                                        bench_.name(primary_) + " leads to another server");
        }
        tidy_slots(bench_, primary_);
        return bench_.reporter.succeed(bench_.name(node_) + " is a standby of " + bench_.name(primary_));
    }

    Workbench &bench_;
    int node_;
    int primary_;
    std::optional<std::string> slot_; // that it is to use
    std::string for_start_;           // on the primary
};

} // namespace

int run_recovery(Workbench &bench) { return Recovery(bench).run(); }

} // namespace pgbalancer
