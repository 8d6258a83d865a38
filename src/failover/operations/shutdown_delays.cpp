// shutdown_delays.cpp: keeps a primary's WAL archiver and the receivers of its WAL from delaying its shutdown.
#include "common/log.h"
#include "common/text.h"
#include "failover/operations/steps.h"

#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kArchiverPoll = 20ms;
constexpr auto kQuickArchiver = 1000ms;
constexpr auto kArchiverReloadTime = 200ms;
constexpr uint64_t kArchiverAttempts = 3; // PostgreSQL gives up on a segment after this many failures

struct Archiving {
    bool by_command = false;
    bool by_standby_too = false; // archive_mode = always
    std::string newest;          // status file of the newest segment that awaits archiving; empty if none does
};

struct ArchiverState {
    uint64_t waiting = 0; // unarchived segments, up to and including Archiving::newest
    uint64_t archived = 0;
    uint64_t failed = 0;
    bool idle = false;
};

// Switches to a new WAL segment, so that the archiver has to show whether it works. Returns nullopt if the server does
// not archive, or if its archiving state cannot be read.
std::optional<Archiving> start_archiving(RunningOperation &op, int primary) {
    const auto settings = op.query_row(primary,
                                       "SELECT current_setting('archive_mode'), current_setting('archive_command'), "
                                       "current_setting('archive_library', true)",
                                       3);
    if (!settings || (*settings)[0] == "off" || ((*settings)[1].empty() && (*settings)[2].empty())) {
        return std::nullopt;
    }
    (void)op.execute(primary, "SELECT pg_switch_wal()");
    const auto newest = op.query_row(
        primary, "SELECT max(name COLLATE \"C\") FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'");
    if (!newest) {
        return std::nullopt;
    }
    return Archiving{
        .by_command = (*settings)[2].empty(), .by_standby_too = (*settings)[0] == "always", .newest = newest->front()};
}

// PostgreSQL 13 omits the archiver from pg_stat_activity. There it counts as idle if its last attempt failed.
Result<ArchiverState> query_archiver(RunningOperation &op, int primary, const Archiving &archiving) {
    const auto row = op.query_row(
        primary,
        fmt::format("SELECT (SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' AND name COLLATE "
                    "\"C\" <= {}), archived_count, failed_count, coalesce((SELECT bool_and(wait_event IS NOT DISTINCT "
                    "FROM 'ArchiverMain') FROM pg_stat_activity WHERE backend_type = 'archiver'), last_failed_time > "
                    "coalesce(last_archived_time, '-infinity')) FROM pg_stat_archiver",
                    sql_literal(archiving.newest)),
        4);
    if (!row) {
        return row.error();
    }
    return ArchiverState{.waiting = number_or_zero<uint64_t>((*row)[0]),
                         .archived = number_or_zero<uint64_t>((*row)[1]),
                         .failed = number_or_zero<uint64_t>((*row)[2]),
                         .idle = (*row)[3] == "t"};
}

Error archiver_error(const RunningOperation &op, int primary, const std::string &what) {
    return make_error("the WAL archiver of {} {}", op.name(primary), what);
}

// Waits until the pending segments are archived. Fails after kArchiverAttempts failures, or after
// failover_command_timeout, without progress.
Status await_backlog(RunningOperation &op, int primary, const Archiving &archiving) {
    Result<ArchiverState> now = query_archiver(op, primary, archiving);
    while (now && now->waiting > 0) {
        const ArchiverState before = *now;
        op.reporter.progress(
            fmt::format("waiting for the archiver of {}, segments left: {}", op.name(primary), before.waiting));
        const auto fails = [&] { return now->failed >= before.failed + kArchiverAttempts; };
        const auto changed = [&] {
            now = query_archiver(op, primary, archiving);
            return !now || now->waiting < before.waiting || fails() || op.reporter.must_stop();
        };
        // If some attempts had failed before the wait, the archiver pauses before kArchiverAttempts more have failed.
        if (!op.await(changed, op.config.failover_command_timeout, kArchiverPoll) && now->failed == before.failed) {
            return archiver_error(op, primary, "did not archive a segment within failover_command_timeout");
        }
        if (op.reporter.must_stop()) {
            return Error{kStoppedEarly};
        }
        if (now && now->waiting >= before.waiting) {
            return archiver_error(op, primary, "keeps failing");
        }
    }
    return now ? Status(Ok{}) : now.error();
}

// Waits for the running archive_command to end, because the archiver rereads its settings only between commands.
Status await_running_command(RunningOperation &op, int primary, const Archiving &archiving) {
    const Result<ArchiverState> before = query_archiver(op, primary, archiving);
    if (!before) {
        return before.error();
    }
    const auto ended = [&] {
        const Result<ArchiverState> now = query_archiver(op, primary, archiving);
        return !now || now->idle || now->waiting == 0 || now->archived != before->archived ||
               now->failed != before->failed || op.reporter.must_stop();
    };
    if (!op.await(ended, op.config.failover_command_timeout, kArchiverPoll)) {
        return archiver_error(op, primary, "hangs in archive_command, and the shutdown would wait for it");
    }
    op.pause(kArchiverReloadTime);
    return Ok{};
}

} // namespace

Status await_archiver(RunningOperation &op, int primary) {
    const std::optional<Archiving> archiving = start_archiving(op, primary);
    return !archiving || archiving->by_standby_too ? Status(Ok{}) : await_backlog(op, primary, *archiving);
}

// postgresql.auto.conf is restored before the restart, without a reload. So the pause ends when the server restarts,
// even if the operation fails.
Status pause_slow_archiver(RunningOperation &op, int primary) {
    const std::optional<Archiving> archiving = start_archiving(op, primary);
    const auto through = [&] {
        const Result<ArchiverState> now = query_archiver(op, primary, *archiving);
        return !now || now->waiting == 0;
    };
    if (!archiving || op.await(through, kQuickArchiver, kArchiverPoll)) {
        return Ok{};
    }
    const std::string name = "archive_command";
    const Result<AlteredValue> original = altered_value(op, primary, name);
    if (!archiving->by_command || !original || !alter_setting(op, primary, name, "")) {
        (void)await_backlog(op, primary, *archiving); // leaves fewer segments for the shutdown to wait for
        return Ok{};
    }
    log_at(LogLevel::notice,
           "{} archives WAL slowly or not at all; archive_command is disabled until the server has restarted",
           op.name(primary));
    (void)reload_server(op, primary);
    Status paused = await_running_command(op, primary, *archiving);
    if (Status restored = alter_setting(op, primary, name, *original); !restored) {
        log_at(LogLevel::error, "{} archives no WAL until you correct archive_command in its postgresql.auto.conf: {}",
               op.name(primary), restored.error().message);
        return archiver_error(op, primary, "is left with an empty archive_command in postgresql.auto.conf");
    }
    if (!paused) {
        (void)reload_server(op, primary);
    }
    return paused;
}

// ---- WAL senders ----

namespace {

constexpr auto kSenderPoll = 5ms;
constexpr auto kConfirmTime = 1000ms;
constexpr auto kDecodingTime = 10000ms;

// The join provides a.datid, which identifies logical senders: only they are connected to a database.
constexpr const char *kSenders = " FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) WHERE ";

// The script runs in the data directory. It waits for the end of this operation's server process ($1), which a fast
// shutdown ends first. It repeats the signal, because a sender with a full socket blocks while reporting the first one.
std::string sender_script(const std::string &spared) {
    return R"sh((setsid sh -c '
read -r postmaster <postmaster.pid
while kill -0 $1; do sleep 0.1; done
sleep 1
rounds=50
while [ $rounds -gt 0 ] && [ "$(head -n 1 postmaster.pid)" = $postmaster ] && grep -q ^stopping postmaster.pid; do
    for pid in $(grep -l "^PPid:[[:space:]]*$postmaster\$" /proc/[0-9]*/status | cut -d / -f 3); do
        case " $2 " in *" $pid "*) continue ;; esac
        grep -qa ": walsender " /proc/$pid/cmdline && kill $pid
    done
    rounds=$((rounds - 1))
    sleep 0.2
done' sh $PPID ')sh" +
           spared + "' </dev/null >/dev/null 2>&1 &)";
}

// Waits up to `time` until no receiver meets the SQL condition `behind`. Returns the names of those that still do.
std::string await_senders(RunningOperation &op, int primary, const std::string &behind,
                          std::chrono::milliseconds time) {
    std::string names;
    const auto none = [&] {
        const auto row = op.query_row(
            primary, fmt::format("SELECT string_agg('\"' || r.application_name || '\"', ', '){}{}", kSenders, behind));
        names = row ? row->front() : "";
        return names.empty();
    };
    (void)op.await(none, time, kSenderPoll);
    return names;
}

} // namespace

void limit_senders_at_shutdown(RunningOperation &op, int primary) {
    const auto flushed = op.query_row(primary, "SELECT pg_current_wal_flush_lsn()");
    if (!flushed) {
        return;
    }
    const std::string position = sql_literal(flushed->front());
    const std::string behind =
        await_senders(op, primary, "a.datid IS NOT NULL AND r.sent_lsn < " + position, kDecodingTime);
    if (!behind.empty()) {
        log_at(LogLevel::warning, "{} will be stopped before these logical consumers have all changes: {}",
               op.name(primary), behind);
    }
    (void)await_senders(op, primary, "a.datid IS NULL AND r.flush_lsn < " + position, kConfirmTime);
    const auto row = op.query_row(
        primary,
        fmt::format(
            "SELECT string_agg(pid::text, ' '), count(*) < (SELECT count(*) FROM pg_stat_replication) OR EXISTS "
            "(SELECT FROM pg_replication_slots WHERE slot_type = 'logical'){}a.datid IS NULL AND r.flush_lsn >= {}",
            kSenders, position),
        2);
    if (!row || row->back() != "t" || row->front().find_first_not_of("0123456789 ") != std::string::npos) {
        return;
    }
    const Status started =
        op.execute(primary, "COPY (SELECT WHERE false) TO PROGRAM " + sql_literal(sender_script(row->front())));
    if (started) {
        log_at(LogLevel::info, "{}: WAL receivers that delay the shutdown will be disconnected", op.name(primary));
    } else {
        log_at(LogLevel::warning, "WAL receivers may delay the shutdown of {}", started.error().message);
    }
}

} // namespace pgbalancer
