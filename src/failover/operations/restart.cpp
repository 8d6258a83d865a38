// restart.cpp: restarts one server with restart_command, while new transactions are kept away from that server.
#include "common/text.h"
#include "failover/commit_holders.h"
#include "failover/operation.h"
#include "failover/operations/parameter_restart.h"
#include "failover/operations/steps.h"
#include "ipc/operation_hints.h"
#include "pgclient/server_text.h"
#include "shm/names.h"

#include <algorithm>
#include <optional>

namespace pgbalancer {

std::string unmet_condition(const RestartConditions &conditions, const RestartFacts &server) {
    if (conditions.role != NodeRole::unknown && conditions.role != server.role) {
        return fmt::format("the node is not a {}", name_of(conditions.role));
    }
    if (conditions.older_than != 0 && server.version >= conditions.older_than) {
        return fmt::format("the node's PostgreSQL {} is not older than {}", version_name(server.version),
                           version_name(conditions.older_than));
    }
    return conditions.pending != 0 && !server.pending ? "no parameter change is waiting for a restart" : "";
}

std::string conditions_text(const RestartConditions &conditions) {
    std::string text = conditions.pending != 0 ? ", a restart is pending" : "";
    text += conditions.role != NodeRole::unknown ? fmt::format(", the node is a {}", name_of(conditions.role)) : "";
    text += conditions.older_than != 0
                ? fmt::format(", PostgreSQL is older than {}", version_name(conditions.older_than))
                : "";
    return text.empty() ? "-" : text.substr(2);
}

namespace {

// Returns 0 if the value is unknown. In a standby cluster, only the WAL shows the value of the other site's primary.
int64_t limit_of_primary(RunningOperation &op, int node, const std::string &name) {
    if (op.snapshot(op.operation.old_primary).standby_leader) {
        const std::vector<int64_t> replayed = replayed_limits(op, node);
        const auto index = static_cast<size_t>(std::ranges::find(kStandbyLimits, name) - kStandbyLimits.begin());
        return index < replayed.size() ? replayed[index] : 0;
    }
    const auto row =
        op.query_row(op.operation.old_primary, fmt::format("SELECT current_setting({})", sql_literal(name)));
    return row ? number_or_zero<int64_t>(row->front()) : 0;
}

} // namespace

Status check_standby_limits(RunningOperation &op, int node) {
    const auto lowered = op.query(
        node,
        "SELECT name, coming FROM (SELECT name, setting, coalesce((SELECT f.setting FROM pg_file_settings f WHERE "
        "lower(f.name) = s.name ORDER BY seqno DESC LIMIT 1), boot_val) AS coming FROM pg_settings s WHERE "
        "source <> 'command line' AND name IN ('max_connections', 'max_locks_per_transaction', "
        "'max_prepared_transactions', 'max_wal_senders', 'max_worker_processes')) limits WHERE CASE WHEN coming ~ "
        "'^[0-9]+$' THEN coming::numeric < setting::numeric END");
    const int primary = op.operation.old_primary;
    for (const auto &limit : lowered &&primary >= 0 ? *lowered : Rows()) {
        const int64_t needed = limit_of_primary(op, node, limit.at(0));
        if (number_or_zero<int64_t>(limit.back()) < needed) {
            return make_error("a standby needs {} = {} or more, but {} would start with {}; {}", limit.front(), needed,
                              op.name(node), limit.back(),
                              op.snapshot(primary).standby_leader ? "lower it at the other site first"
                                                                  : kRestartPrimaryFirst);
        }
    }
    return Ok{};
}

namespace {

using namespace std::chrono_literals;

constexpr auto kRestartPoll = 5ms; // short polling interval, because clients are waiting
constexpr std::chrono::milliseconds kFirstAnswerTime = 100ms;
// How long to wait for the restart to begin after restart_command ends. The command may only have requested it.
constexpr auto kBeginTime = 5s;
// A worker may still start a transaction on the standby until the current turn of its event loop ends.
constexpr auto kTurnTime = 25ms;
// The time that the pgbalancers get to take a standby out of use, even if switchover_drain_timeout is shorter.
constexpr std::chrono::milliseconds kTakeOutTime = 2s;
constexpr int kHoldPercent = 30; // the progress that is reported with the hold

constexpr const char *kFactsQuery =
    "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('server_version_num'), "
    "EXISTS (SELECT FROM pg_catalog.pg_settings WHERE pending_restart), "
    "extract(epoch FROM pg_catalog.pg_postmaster_start_time())";

struct ServerState {
    RestartFacts facts;
    std::string start_time;
};

class Restart {
  public:
    explicit Restart(RunningOperation &op)
        : op_(op), node_(op.operation.node), is_primary_(node_ == op.operation.old_primary),
          is_standby_leader_(is_primary_ && op.snapshot(node_).standby_leader),
          drain_(op, node_, op.terminate || op.force), pending_(op, node_) {}

    int run() {
        op_.reporter.progress(5, "checking " + op_.name(node_));
        const Result<ServerState> before = query_state(kStatementTime);
        if (const std::string why = why_not(before); !why.empty()) {
            return fail(fmt::format("not restarted: {}", why), blames_parameters(why));
        }
        if (before) {
            start_time_ = before->start_time;
            op_.reporter.progress(10, "preparing " + op_.name(node_));
            if (const Status ready = prepare(); !ready) {
                return op_.reporter.fail(fmt::format("not restarted: {}", ready.error().message));
            }
        }
        const int exit_code = hold_and_restart();
        if (before && is_primary_ && exit_code != 0) {
            (void)reload_server(op_, node_); // re-enables the archive_command that prepare() may have disabled
        }
        return exit_code;
    }

  private:
    // Returns true if pgbalancer or restart_command has refused to stop the server because of its parameters.
    static bool blames_parameters(std::string_view why) { return why.contains("the server would not start"); }

    // Stored values that one server cannot start with must not wait in the files of the others.
    int fail(const std::string &why, bool cannot_start) {
        const std::string remark = cannot_start && pending_.may_cause(why) ? pending_.take_back() : "";
        constexpr size_t kRoom = decltype(Operation::message)::kMaxBytes;
        return op_.reporter.fail(remark.empty() ? why
                                                : shortened(why, kRoom - std::min(remark.size(), kRoom / 2)) + remark);
    }

    // Does the slow parts of the shutdown in advance, while clients still work. Fails only if a slow archiver cannot be
    // paused and the restart is not forced. Other failures just make the stop take longer.
    Status prepare() {
        const bool writes_wal = is_primary_ && !is_standby_leader_;
        if (writes_wal) {
            if (Status paused = pause_slow_archiver(op_, node_); !paused && !op_.force) {
                return paused;
            }
        }
        (void)op_.execute(node_, "CHECKPOINT", op_.config.failover_command_timeout);
        if (writes_wal) {
            limit_senders_at_shutdown(op_, node_);
        }
        return Ok{};
    }

    int hold_and_restart() {
        // The hold of a standby makes no client wait, so it can begin at once.
        if (const Status ended = is_primary_ && !start_time_.empty() ? drain_.await_old() : Ok{}; !ended) {
            return op_.reporter.fail(fmt::format("not restarted: {}", ended.error().message));
        }
        op_.reporter.hold(kHoldPercent, "waiting for transactions to end");
        const Status idle = is_primary_ ? drain_.await_hold(kHoldRestart)
                                        : drain_.await_rest([this](auto time) { return await_idle_standby(time); });
        if (op_.reporter.must_stop()) {
            return op_.reporter.fail(fmt::format("not restarted: {}", kStoppedEarly));
        }
        if (!idle && !op_.force) {
            return op_.reporter.fail(fmt::format("not restarted: {}", idle.error().message));
        }
        if (!is_primary_ && commit_holders(op_.shared).needs_proof) {
            (void)op_.await([this] { return !awaits_release(op_.shared, node_); }, kStatementTime, kRestartPoll);
        }
        warnings_ += terminated_remark(drain_.terminated());
        op_.reporter.progress(50, "restarting " + op_.name(node_));
        return restart();
    }

    Result<ServerState> query_state(std::chrono::milliseconds timeout) {
        const auto row = op_.query_row(node_, kFactsQuery, 4, timeout);
        if (!row) {
            return row.error();
        }
        return ServerState{
            .facts = {.pending = (*row)[2] == "t",
                      .role = (*row)[0] == "t" && !is_standby_leader_ ? NodeRole::standby : NodeRole::primary,
                      .version = number_or_zero<int32_t>((*row)[1])},
            .start_time = (*row)[3]};
    }

    // Returns why the restart is refused, or "". A server that is down is restarted only if no conditions are given.
    std::string why_not(const Result<ServerState> &state) {
        const RestartConditions &conditions = op_.restart.conditions;
        if (!state && conditions != RestartConditions{}) {
            return state.error().message;
        }
        if (std::string unmet = state ? unmet_condition(conditions, state->facts) : ""; !unmet.empty()) {
            return unmet;
        }
        if (state && (state->facts.role == NodeRole::standby || is_standby_leader_) && !op_.force) {
            if (const Status fits = check_standby_limits(op_, node_); !fits) {
                return fits.error().message;
            }
        }
        std::vector<Problem> problems = survey_conditions(op_, std::span(&node_, state ? 1 : 0));
        for (const Problem &problem : problems) {
            if (problem.node == node_ && problem.warning && (problem.hinders & kHindersRestart) != 0) {
                warnings_ += "; " + problem.text();
            }
        }
        // Force may stop a server that cannot start again, but never a server in the wrong data directory.
        std::erase_if(problems, [&](const Problem &problem) {
            return (op_.force || !state) && problem.condition != "restart_directory";
        });
        return obstacle_of(problems, node_, kHindersRestart);
    }

    // Returns true if the standby gets no new reads here, and the other pgbalancers have finished their reads on it.
    bool is_taken_out_everywhere() const {
        // The supervisor publishes the progress after it has begun the hold. Until then, peers_comply() means nothing.
        Operation published;
        NodeSnapshot node;
        return op_.shared.read_operation(op_.operation.id, published) && published.percent >= kHoldPercent &&
               op_.shared.read_node(node_, node) && node.status != NodeStatus::up && op_.shared.peers_comply();
    }

    bool await_idle_standby(std::chrono::milliseconds timeout) {
        const auto deadline = monotonic_now() + timeout;
        if (!op_.await([&] { return is_taken_out_everywhere() || op_.reporter.must_stop(); },
                       std::max(timeout, kTakeOutTime), kRestartPoll)) {
            return false;
        }
        op_.pause(kTurnTime);
        const auto left = std::chrono::duration_cast<std::chrono::milliseconds>(deadline - monotonic_now());
        // Idle sessions that keep a connection to the standby do not prevent the restart. They lose it in any case.
        return op_.await([&] { return op_.shared.leases(node_).none() || op_.reporter.must_stop(); }, left,
                         kRestartPoll) ||
               op_.shared.leases(node_).active == 0;
    }

    int restart() {
        const auto began = monotonic_now();
        const int primary = op_.operation.old_primary;
        const std::optional<BackendConfig> source = primary < 0 ? std::nullopt : std::optional(op_.as_source(primary));
        const auto ended = op_.run({.parameter = "restart_command",
                                    .text = op_.config.restart_command,
                                    .nodes = {.node = &op_.backend(node_), .new_primary = source ? &*source : nullptr},
                                    .timeout = op_.restart.timeout});
        if (!ended && start_time_.empty() && ended.error().message.contains("did not start") &&
            query_state(kStatementTime)) {
            return op_.reporter.fail(
                fmt::format("{}; the server runs with the former values of its parameters", ended.error().message));
        }
        if (!ended) {
            return fail(ended.error().message,
                        blames_parameters(ended.error().message) || (!pending_.empty() && was_stopped()));
        }
        op_.reporter.progress(80, fmt::format("waiting for {} to accept connections", op_.name(node_)));
        const auto passed = std::chrono::duration_cast<std::chrono::milliseconds>(monotonic_now() - began);
        return finish(await_return(std::max(op_.restart.timeout - passed, 0ms)));
    }

    // After a failed start, pgbalancer-server starts the server again with the former values.
    bool was_stopped() {
        Result<ServerState> now = query_state(kStatementTime);
        now = now ? now : await_return(kBeginTime);
        return !now || now->start_time != start_time_;
    }

    // Waits until the server has restarted. Returns the result of the last query, which may be an error.
    Result<ServerState> await_return(std::chrono::milliseconds timeout) {
        const auto began = monotonic_now();
        Result<ServerState> now = Error{};
        const auto is_back = [&] {
            // A login during a server restart may never be answered, so the first attempts use a short timeout.
            const auto waited = std::chrono::duration_cast<std::chrono::milliseconds>(monotonic_now() - began);
            now = query_state(std::clamp(waited / 4, kFirstAnswerTime, kStatementTime));
            return (now && (now->start_time != start_time_ || waited >= kBeginTime)) || op_.reporter.must_stop();
        };
        (void)op_.await(is_back, timeout, kRestartPoll);
        return now;
    }

    int finish(const Result<ServerState> &now) {
        const std::string name = op_.name(node_);
        if (!now || now->start_time == start_time_) {
            return fail(
                now ? fmt::format("{} was not restarted, although restart_command succeeded", name)
                    : fmt::format("{} does not accept connections after the restart: {}", name, now.error().message),
                !now && !op_.reporter.must_stop());
        }
        if (is_primary_) {
            if (now->facts.role != NodeRole::primary) {
                return op_.reporter.fail(fmt::format("{} was the primary, and has come back as a standby", name));
            }
            op_.reporter.promoted(node_);
            // A reload wakes the standbys, which may sleep before they connect again. Commits wait for them.
            if (commit_holders(op_.shared).needs_proof) {
                (void)op_.query_nodes(
                    followers(op_, node_), [](int) { return "SELECT pg_catalog.pg_reload_conf()"; }, kTakeOutTime);
            }
        }
        return op_.reporter.succeed(fmt::format("{} was restarted{}", name, warnings_));
    }

    RunningOperation &op_;
    int node_;
    bool is_primary_; // or the standby leader, which has the primary's place
    bool is_standby_leader_;
    TransactionDrain drain_;
    PendingValues pending_;
    std::string warnings_;   // each warning is preceded by "; "
    std::string start_time_; // the postmaster's start time before the restart; empty if the server did not answer
};

} // namespace

int run_restart(RunningOperation &op) { return Restart(op).run(); }

} // namespace pgbalancer
