// recovery.cpp: makes a server a standby of the current primary again, with recovery_command if necessary.
#include "failover/steps.h"

#include "failover/commands.h"

#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kRecoveredStreamTime = 60000ms;
constexpr auto kRecoveryLook = 100ms;
constexpr auto kNewsTime = 10000ms;

// SQL for the node's primary_slot_name. If the active value is empty, it takes the last non-empty value in the
// configuration files, because a command may have overridden that in postgresql.auto.conf.
constexpr const char *kConfiguredSlot =
    "SELECT coalesce(nullif(pg_catalog.current_setting('primary_slot_name'), ''), "
    "(SELECT setting FROM pg_catalog.pg_file_settings WHERE name = 'primary_slot_name' AND setting <> '' "
    "ORDER BY seqno DESC LIMIT 1), '')";

class Recovery {
  public:
    explicit Recovery(Workbench &bench)
        : bench_(bench), node_(bench.operation.node), primary_(bench.operation.old_primary) {}

    int run() {
        // A standby that still points to a former primary only needs redirecting. With force, a standby that already
        // streams, or cannot follow, is rebuilt.
        const bool cannot_follow = bench_.force && bench_.snapshot(node_).fault == NodeFault::diverged;
        if (!cannot_follow && !receives_from(bench_, node_, primary_)) {
            bench_.reporter.progress(0, fmt::format("pointing {} to {}", bench_.name(node_), bench_.name(primary_)));
            const std::string problem = follow(bench_, std::span(&node_, 1), primary_, Cascading::ended);
            if (problem.empty()) {
                return finish();
            }
            if (!bench_.force) {
                return bench_.reporter.fail(problem + "; see that server's log");
            }
        }
        // Without force the standby only has to follow the primary, which it already does.
        if (!bench_.force) {
            return bench_.reporter.succeed(
                fmt::format("{} is a standby of {}", bench_.name(node_), bench_.name(primary_)));
        }
        const Status made = make_anew();
        return made ? finish() : bench_.reporter.fail(made.error().message);
    }

  private:
    Status make_anew() {
        const std::string &command = bench_.config.recovery_command;
        const std::vector<Problem> problems = survey_conditions(bench_, std::span(&node_, 1));
        if (const std::string obstacle = obstacle_of(problems, node_, kHindersRecovery); !obstacle.empty()) {
            return make_error("not recovered: {}", obstacle);
        }
        const auto address = bench_.address_for(node_, primary_);
        const bool is_told_address = command.find("%H") != std::string::npos || names_server_command(command);
        if (!address && is_told_address) { // the command would copy the server from itself
            return address.error();
        }
        // pg_rewind reads the timeline from the primary's control file. After a promotion, only the next checkpoint
        // updates that file.
        if (Status done = bench_.execute(primary_, "CHECKPOINT", bench_.config.failover_command_timeout); !done) {
            return done;
        }
        bench_.reporter.progress(0, fmt::format("recovering {} from {}", bench_.name(node_), bench_.name(primary_)));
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

    // Returns another node's primary_conninfo as a replication login, or "". A promoted primary may still have one.
    std::string conninfo_to_lend() {
        std::string conninfo;
        for (int node = 0; node < bench_.node_count(); node++) {
            if (node == node_ || bench_.snapshot(node).status != NodeStatus::up) {
                continue;
            }
            const auto row = bench_.ask_row(node, "SELECT pg_catalog.current_setting('primary_conninfo')", 1);
            if (row && may_lend_login(bench_.config, row->front())) {
                conninfo = row->front();
                if (node != primary_) { // prefer a standby's login, which is known to be in use
                    break;
                }
            }
        }
        return conninfo;
    }

    // Remembers the node's slot before recovery_command runs. Also creates the slot named in the primary's settings,
    // because the command copies these settings and the server may not start without that slot.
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

    // Sets the node's slot: its earlier one, else the one in its files, else for_start_, which comes from the primary's
    // own primary_slot_name.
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
        bench_.reporter.progress(99, fmt::format("waiting for {} to stream from the primary", bench_.name(node_)));
        write_something(); // after a base backup, an idle primary sends no WAL for many seconds
        bool settled = false;
        const auto receives = [&] {
            settled = settled || settle_slot();
            return (settled && receives_from(bench_, node_, primary_)) || !bench_.reporter.supervisor_lives();
        };
        if (!await(receives, kRecoveredStreamTime, kRecoveryLook)) {
            return make_error("{} is not streaming from the primary; see that node's log", bench_.name(node_));
        }
        return Ok{};
    }

    void write_something() {
        (void)bench_.execute(primary_, "SELECT pg_catalog.set_config('synchronous_commit', 'local', true), "
                                       "pg_catalog.pg_logical_emit_message(true, 'pgbalancer', '')");
    }

    // Returns true if new WAL reaches the standby. A standby connected to itself looks healthy, but receives none.
    bool gets_news() {
        const uint64_t before = feed_of(bench_, node_, primary_).received_lsn;
        write_something();
        return await([&] { return feed_of(bench_, node_, primary_).received_lsn > before; }, kNewsTime, kRecoveryLook);
    }

    int finish() {
        if (!gets_news()) {
            return bench_.reporter.fail(fmt::format(
                "{} receives no new WAL: on its machine, check whether the address of {} leads to another server",
                bench_.name(node_), bench_.name(primary_)));
        }
        tidy_slots(bench_, primary_);
        return bench_.reporter.succeed(fmt::format("{} is a standby of {}", bench_.name(node_), bench_.name(primary_)));
    }

    Workbench &bench_;
    int node_;
    int primary_;
    std::optional<std::string> slot_; // the slot that the node must use; nullopt until it is known
    std::string for_start_;           // the slot created on the primary so that the rebuilt node can start
};

} // namespace

int run_recovery(Workbench &bench) { return Recovery(bench).run(); }

} // namespace pgbalancer
