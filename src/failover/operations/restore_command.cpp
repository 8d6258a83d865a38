// restore_command.cpp: detects and bypasses a hanging restore_command. See RestoreWatch in steps.h.
#include "failover/operations/steps.h"

#include "common/log.h"
#include "common/text.h"

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kRestorePoll = 100ms;
constexpr auto kRestoreHangTime = 5s;
constexpr auto kRestoreRestartPoll = 10ms;
constexpr auto kRestoreAnswerTime = 1000ms; // short, because a login during a restart may never be answered

// The replacement for restore_command. If postgresql.auto.conf already sets the parameter, that value is appended after
// kFormerEntry, so that any later operation can put it back.
constexpr std::string_view kSetAside = "exit 1 # set aside by pgbalancer";
constexpr std::string_view kFormerEntry = ", was: ";

// The RestoreCommand wait event exists from PostgreSQL 15 on. Older versions show no wait event while the command runs.
constexpr const char *kStartupQuery =
    "SELECT pid, current_setting('restore_command') <> '' AND coalesce(wait_event = 'RestoreCommand', "
    "current_setting('server_version_num')::int < 150000), pg_last_wal_replay_lsn(), "
    "current_setting('server_version_num'), current_setting('restart_after_crash') "
    "FROM pg_stat_activity WHERE backend_type = 'startup'";

// Returns the IDs of the child processes of `pid`, or nullopt if the server's /proc does not provide them.
std::optional<std::string> children_of(RunningOperation &op, int node, const std::string &pid) {
    const auto row = op.query_row(node,
                                  fmt::format("SELECT list IS NOT NULL, list FROM pg_read_file({}, 0, 100, true) list",
                                              sql_literal(fmt::format("/proc/{}/task/{}/children", pid, pid))),
                                  2);
    return row && row->front() == "t" ? std::optional(row->back()) : std::nullopt;
}

} // namespace

void RestoreWatch::poll() {
    if (monotonic_now() - polled_at_ < kRestorePoll) {
        return;
    }
    std::string run;
    if (const auto row = op_->query_row(node_, kStartupQuery, 5); row) {
        startup_pid_ = (*row)[0];
        server_version_ = number_or_zero<int>((*row)[3]);
        restarts_after_crash_ = (*row)[4] == "on";
        const std::string command = (*row)[1] == "t" ? children_of(*op_, node_, startup_pid_).value_or("unknown") : "";
        run = command.empty() ? "" : fmt::format("{} {}", (*row)[2], command);
    }
    polled_at_ = monotonic_now();
    if (run.empty() || run != run_) {
        running_since_ = polled_at_;
    }
    run_ = std::move(run);
}

bool RestoreWatch::hangs() const { return running_for() >= kRestoreHangTime; }

std::string RestoreWatch::cause() const { return fmt::format("{} hangs in its restore_command", op_->name(node_)); }

// PostgreSQL 13 reads restore_command only when the postmaster starts.
bool RestoreWatch::can_bypass() const {
    return !op_->config.restart_command.empty() || (restarts_after_crash_ && server_version_ >= 140000);
}

Status RestoreWatch::set_aside() {
    const Result<AlteredValue> entry = altered_value(*op_, node_, "restore_command");
    if (!entry) {
        return entry.error();
    }
    if (!entry->value_or("").starts_with(kSetAside)) {
        const std::string command = std::string(kSetAside) + (*entry ? std::string(kFormerEntry) + **entry : "");
        if (Status set = alter_setting(*op_, node_, "restore_command", command); !set) {
            return set;
        }
    }
    log_at(LogLevel::warning, "{}: restore_command is disabled in postgresql.auto.conf for this operation",
           op_->name(node_));
    // Wait for the reload, because a crash restart keeps the postmaster's loaded settings. The postmaster reads the
    // files before it signals its children, so a new value in this session proves that the postmaster has it.
    const auto reloaded = [this] {
        const auto row = op_->query_row(node_, "SELECT current_setting('restore_command')");
        return !row || row->front().starts_with(kSetAside);
    };
    if (reload_server(*op_, node_) && server_version_ >= 140000) {
        (void)op_->await(reloaded, kStatementTime, kRestoreRestartPoll);
    }
    return Ok{};
}

Status RestoreWatch::begin_restart() {
    // Late in a promotion standby.signal is gone, and the server would restart as a primary on its old timeline.
    const auto is_standby = op_->query_row(node_, "SELECT (pg_stat_file('standby.signal', true)).size IS NOT NULL");
    if (!is_standby) {
        return is_standby.error();
    }
    if (is_standby->front() != "t") {
        return Error{"cannot restart the server: its promotion is almost complete"};
    }
    // pg_promote() leaves its request in the file `promote` until the startup process looks for it.
    (void)op_->execute(node_, "COPY (SELECT WHERE false) TO PROGRAM 'rm -f promote'");
    if (!op_->config.restart_command.empty()) {
        const auto ended = op_->run({.parameter = "restart_command",
                                     .text = op_->config.restart_command,
                                     .nodes = {.node = &op_->backend(node_)},
                                     .timeout = op_->config.failover_command_timeout});
        return ended ? Status(Ok{}) : ended.error();
    }
    if (!restarts_after_crash_) {
        return Error{"cannot restart the server: restart_command is not set"};
    }
    log_at(LogLevel::warning, "restarting {} by terminating one of its processes; its log will report a crash",
           op_->name(node_));
    const Status ended = op_->execute(node_, "COPY (SELECT WHERE false) TO PROGRAM 'kill -QUIT $PPID'");
    // A lost connection, which has no SQLSTATE, is the expected result.
    return ended || ended.error().sqlstate.empty() ? Status(Ok{}) : ended;
}

Status RestoreWatch::restart(const std::function<void()> &on_stopped) {
    if (Status begun = begin_restart(); !begun) {
        return begun;
    }
    on_stopped();
    const auto is_back = [this] {
        const auto row = op_->query_row(node_, "SELECT max(pid) FROM pg_stat_activity WHERE backend_type = 'startup'",
                                        1, kRestoreAnswerTime);
        return row && row->front() != startup_pid_;
    };
    if (!op_->await(is_back, op_->config.failover_command_timeout, kRestoreRestartPoll)) {
        return Error{"the server does not accept connections after its restart"};
    }
    run_.clear();
    running_since_ = polled_at_;
    return Ok{};
}

Status RestoreWatch::bypass() {
    Status restarted = set_aside();
    restarted = restarted ? restart() : restarted;
    if (!restarted) {
        log_at(LogLevel::warning, "{}: {}", cause(), restarted.error().message);
    }
    return restarted;
}

void reenable_restore_command(RunningOperation &op, int node) {
    const Result<AlteredValue> entry = altered_value(op, node, "restore_command");
    const std::string command = entry ? entry->value_or("") : "";
    if (!command.starts_with(kSetAside)) {
        return;
    }
    const std::string rest = command.substr(kSetAside.size());
    const AlteredValue former = rest.starts_with(kFormerEntry) ? rest.substr(kFormerEntry.size()) : AlteredValue();
    if (const Status restored = alter_setting(op, node, "restore_command", former); !restored) {
        log_at(LogLevel::error, "could not re-enable restore_command in postgresql.auto.conf of {}",
               restored.error().message);
        return;
    }
    (void)reload_server(op, node);
    log_at(LogLevel::notice, "{}: restore_command is enabled again", op.name(node));
}

} // namespace pgbalancer
