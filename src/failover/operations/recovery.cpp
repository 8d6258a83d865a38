// recovery.cpp: makes a server a standby of the current primary again, with recovery_command if necessary. In
// a standby cluster, the source is the standby leader, and the leader's source is the other site's primary.
#include "failover/node_slots.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"

#include "common/log.h"
#include "failover/commands.h"

#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kRecoveredStreamTime = 60000ms;
constexpr auto kRecoveryPoll = 100ms;
constexpr auto kNewWalTime = 10000ms;

// SQL for the node's primary_slot_name. If the active value is empty, it takes the last non-empty value in the
// configuration files, because a command may have overridden that in postgresql.auto.conf.
constexpr const char *kConfiguredSlot =
    "SELECT coalesce(nullif(pg_catalog.current_setting('primary_slot_name'), ''), "
    "(SELECT setting FROM pg_catalog.pg_file_settings WHERE name = 'primary_slot_name' AND setting <> '' "
    "ORDER BY seqno DESC LIMIT 1), '')";

class Recovery {
  public:
    // For the arguments, see recover_node().
    Recovery(RunningOperation &op, int node, int primary, bool has_diverged, std::string &remarks)
        : op_(op), node_(node), primary_(primary), has_diverged_(has_diverged), saved_wal_(remarks) {}

    int run_for_leader() {
        (void)keep_site_slot(op_, node_); // replaces a slot that has lost its WAL
        const bool streams = !has_diverged_ && !await_streaming(op_, node_, 0ms) && point_at_other_site(op_, node_) &&
                             await_streaming(op_, node_, kNewWalTime);
        if (const Status made = streams ? Ok{} : rebuild(); !made) {
            return op_.reporter.fail(made.error().message + saved_wal_);
        }
        return op_.reporter.succeed(fmt::format("{} streams from the other site{}", op_.name(node_), saved_wal_));
    }

    int run() {
        // A standby that still points to a former primary only needs redirecting. With force, a standby that already
        // streams, or cannot follow, is rebuilt.
        const bool cannot_follow = op_.force && has_diverged_;
        if (!cannot_follow && !receives_from(op_, node_, primary_)) {
            op_.reporter.progress(0, fmt::format("pointing {} to {}", op_.name(node_), op_.name(primary_)));
            const Cascading cascading = op_.left_behind_at >= 0 ? Cascading::kept : Cascading::ended;
            const std::string problem = follow(op_, std::span(&node_, 1), primary_, cascading);
            if (problem.empty()) {
                return finish();
            }
            if (!op_.force) {
                return op_.reporter.fail(fmt::format("{}; see that server's log", problem));
            }
        }
        // Without force the standby only has to follow the primary, which it already does.
        if (!op_.force) {
            return op_.reporter.succeed(fmt::format("{} is a standby of {}", op_.name(node_), op_.name(primary_)));
        }
        const Status made = rebuild();
        return made ? finish() : op_.reporter.fail(made.error().message + saved_wal_);
    }

    Status rebuild() {
        const std::vector<Problem> problems = survey_conditions(op_, std::span(&node_, 1));
        if (const std::string obstacle = obstacle_of(problems, node_, kHindersRecovery); !obstacle.empty()) {
            return make_error("not recovered: {}", obstacle);
        }
        const Result<std::string> given_up_at = op_.given_up_us == 0 ? std::string() : on_server_clock(op_.given_up_us);
        const Result<BackendConfig> source = !given_up_at    ? given_up_at.error()
                                             : primary_ >= 0 ? prepare_primary()
                                                             : find_other_source();
        if (!source) {
            return source.error();
        }
        const auto ended = op_.run({.parameter = "recovery_command",
                                    .text = op_.config.recovery_command,
                                    .nodes = {.node = &op_.backend(node_), .new_primary = &*source},
                                    .timeout = op_.config.recovery_timeout,
                                    .outlives_supervisor = false,
                                    .standby_conninfo = conninfo_to_copy(),
                                    .given_up_at = *given_up_at,
                                    .diverged = has_diverged_,
                                    .on_line = [this](std::string_view line) { note_saved_wal(line); }});
        if (primary_ < 0) {
            return ended ? await_other_site() : ended.error();
        }
        Status receives = ended ? await_stream() : Status(ended.error());
        if (slot_ != startup_slot_) {
            drop_unused_slot(op_, primary_, startup_slot_);
        }
        return receives;
    }

  private:
    const char *source_role() const { return is_standby_cluster(op_.config) ? "standby leader" : "primary"; }

    Result<BackendConfig> prepare_primary() {
        const std::string &command = op_.config.recovery_command;
        const auto address = op_.address_for(node_, primary_);
        const bool uses_address = command.contains("%H") || runs_server_command(command);
        if (!address && uses_address) { // the command would copy the server from itself
            return address.error();
        }
        // Logical consumers must not wait for this node while it is copied.
        if (const Status kept = keeps_node_slots(op_.config) ? keep_failover_slots(op_, node_) : Ok{}; !kept) {
            log_at(LogLevel::warning, "use_slots: {}", kept.error().message);
        }
        // pg_rewind reads the timeline from the primary's control file. After a promotion, only the next checkpoint
        // updates that file.
        if (Status done = op_.execute(primary_, "CHECKPOINT", op_.config.failover_command_timeout); !done) {
            return done.error();
        }
        op_.reporter.progress(0, fmt::format("recovering {} from {}", op_.name(node_), op_.name(primary_)));
        note_slot();
        return op_.as_source(primary_);
    }

    Result<BackendConfig> find_other_source() {
        const std::vector<OtherServer> servers = survey_other_site(op_);
        const OtherServer *primary = find_other_primary(servers);
        if (primary == nullptr) {
            return Error{"no primary of the other site accepts a replication connection from pgbalancer"};
        }
        op_.reporter.progress(0, fmt::format("recovering {} from {}", op_.name(node_), primary->name()));
        return other_site_backend(op_.config, primary->address.host, primary->address.port);
    }

    // The command has pointed the node at one server. It gets all servers of the other site as soon as it answers.
    Status await_other_site() {
        op_.reporter.progress(99, fmt::format("waiting for {} to stream from the other site", op_.name(node_)));
        const auto is_pointed = [this] { return point_at_other_site(op_, node_) || op_.reporter.must_stop(); };
        if (op_.await(is_pointed, kRecoveredStreamTime, kRecoveryPoll) &&
            await_streaming(op_, node_, kRecoveredStreamTime)) {
            return Ok{};
        }
        return op_.reporter.must_stop()
                   ? Error{kStoppedEarly}
                   : make_error("{} is not streaming from the other site; see that node's log", op_.name(node_));
    }

    // Keeps pgbalancer-server's warning about lost commits for the outcome, because an operator may not read the log.
    void note_saved_wal(std::string_view line) {
        if (line.starts_with("warning: only this server has ")) {
            const bool is_one_of_many = op_.operation.kind == OperationKind::follow;
            saved_wal_ +=
                fmt::format("; {}{}", is_one_of_many ? fmt::format("node {}: ", op_.backend(node_).id) : "", line);
        }
    }

    // Translates a time of pgbalancer's clock to the node's clock, as pg_waldump prints it in UTC. An interrupted
    // recovery may have stopped the node. The primary's clock then stands in.
    Result<std::string> on_server_clock(int64_t time_us) {
        if (time_us == kNothingGivenUp) {
            return std::string("1970-01-01 00:00:00.000000");
        }
        const int asked = primary_ < 0 || op_.query_row(node_, "SELECT 1") ? node_ : primary_;
        const auto row =
            op_.query_row(asked, fmt::format("SELECT pg_catalog.to_char(pg_catalog.now() AT TIME ZONE 'UTC' - "
                                             "{} * interval '1 microsecond', 'YYYY-MM-DD HH24:MI:SS.US')",
                                             wall_now_us() - time_us));
        if (!row) {
            return row.error();
        }
        return row->front();
    }

    // Returns another node's primary_conninfo as a replication login, or "". A promoted primary may still have one.
    std::string conninfo_to_copy() {
        std::string conninfo;
        for (int node = 0; node < op_.node_count(); node++) {
            if (node == node_ || op_.snapshot(node).status != NodeStatus::up) {
                continue;
            }
            const auto row = op_.query_row(node, "SELECT pg_catalog.current_setting('primary_conninfo')");
            if (row && may_copy_conninfo(op_.config, row->front())) {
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
        const auto row = op_.query_row(
            node_, "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('primary_slot_name')", 2);
        if (row && (row->front() == "t" || !row->back().empty())) {
            slot_ = row->back();
        }
        if (is_standby_cluster(op_.config)) {
            slot_ = points_at_other_site(op_, node_) ? std::string() : slot_; // a leader's slot is at the other site
        } else if (const auto copied = slot_name(op_, primary_)) {
            startup_slot_ = provide_slot(op_, node_, primary_, *copied, HoldWal::when_used);
        }
    }

    // Sets the node's slot: its earlier one, else the one in its files, else startup_slot_, which comes from the
    // primary's own primary_slot_name.
    Status settle_slot() {
        if (!slot_) {
            const auto row = op_.query_row(node_, kConfiguredSlot);
            if (!row) {
                return row.error();
            }
            slot_ = row->front().empty() ? startup_slot_ : row->front();
        }
        if (slot_->empty() || slot_->starts_with(kNodeSlotPrefix) || is_site_slot(op_.config, *slot_)) {
            slot_ = node_slot_on(op_, node_, primary_);
        }
        slot_ = provide_slot(op_, node_, primary_, *slot_, HoldWal::now);
        if (Status set = set_slot(op_, node_, *slot_); !set) {
            return set;
        }
        return op_.execute(node_, "SELECT pg_catalog.pg_reload_conf()");
    }

    Status await_stream() {
        op_.reporter.progress(99, fmt::format("waiting for {} to stream from the {}", op_.name(node_), source_role()));
        generate_wal(); // after a base backup, an idle primary sends no WAL for many seconds
        bool settled = false;
        const auto receives = [&] {
            settled = settled || settle_slot();
            return (settled && receives_from(op_, node_, primary_)) || op_.reporter.must_stop();
        };
        if (!op_.await(receives, kRecoveredStreamTime, kRecoveryPoll)) {
            return make_error("{} is not streaming from the {}; see that node's log", op_.name(node_), source_role());
        }
        return op_.reporter.must_stop() ? Status(Error{kStoppedEarly}) : Ok{};
    }

    void generate_wal() {
        if (is_standby_cluster(op_.config)) {
            return;
        }
        (void)op_.execute(primary_, "SELECT pg_catalog.set_config('synchronous_commit', 'local', true), "
                                    "pg_catalog.pg_logical_emit_message(true, 'pgbalancer', '')");
    }

    // Returns true if new WAL reaches the standby. A standby connected to itself looks healthy, but receives none.
    bool receives_new_wal() {
        const uint64_t before = receiver_state(op_, node_, primary_).received_lsn;
        generate_wal();
        return op_.await([&] { return receiver_state(op_, node_, primary_).received_lsn > before; }, kNewWalTime,
                         kRecoveryPoll);
    }

    int finish() {
        if (!is_standby_cluster(op_.config) && !receives_new_wal()) {
            return op_.reporter.fail(fmt::format(
                "{} receives no new WAL: on its machine, check whether the address of {} leads to another server{}",
                op_.name(node_), op_.name(primary_), saved_wal_));
        }
        clean_up_slots(op_, primary_);
        return op_.reporter.succeed(
            fmt::format("{} is a standby of {}{}", op_.name(node_), op_.name(primary_), saved_wal_));
    }

    RunningOperation &op_;
    int node_;
    int primary_; // -1 = the other site's primary
    bool has_diverged_;
    std::optional<std::string> slot_; // the slot that the node must use; nullopt until it is known
    std::string startup_slot_;        // the slot created on the primary so that the rebuilt node can start
    std::string &saved_wal_;          // appended to the outcome; see note_saved_wal()
};

} // namespace

int run_recovery(RunningOperation &op) {
    const int node = op.operation.node;
    const int primary = op.operation.old_primary == node ? -1 : op.operation.old_primary;
    const NodeFault fault = op.snapshot(node).fault;
    std::string remarks;
    Recovery recovery(op, node, primary, fault == NodeFault::diverged || fault == NodeFault::past_fork, remarks);
    return primary < 0 ? recovery.run_for_leader() : recovery.run();
}

Status recover_node(RunningOperation &op, int node, int primary, bool has_diverged, std::string &remarks) {
    return Recovery(op, node, primary, has_diverged, remarks).rebuild();
}

} // namespace pgbalancer
