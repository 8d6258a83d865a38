#include "failover/wal_senders.h"

#include "common/log.h"

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kSenderLook = 5ms;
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
std::string await_senders(Workbench &bench, int primary, const std::string &behind, std::chrono::milliseconds time) {
    std::string names;
    const auto none = [&] {
        const auto row = bench.ask_row(
            primary, "SELECT string_agg('\"' || r.application_name || '\"', ', ')" + std::string(kSenders) + behind, 1);
        names = row ? row->front() : "";
        return names.empty();
    };
    (void)await(none, time, kSenderLook);
    return names;
}

} // namespace

void limit_senders_at_shutdown(Workbench &bench, int primary) {
    const auto flushed = bench.ask_row(primary, "SELECT pg_current_wal_flush_lsn()", 1);
    if (!flushed) {
        return;
    }
    const std::string position = sql_literal(flushed->front());
    const std::string behind =
        await_senders(bench, primary, "a.datid IS NOT NULL AND r.sent_lsn < " + position, kDecodingTime);
    if (!behind.empty()) {
        log_at(LogLevel::warning, "{} will be stopped before these logical consumers have all changes: {}",
               bench.name(primary), behind);
    }
    (void)await_senders(bench, primary, "a.datid IS NULL AND r.flush_lsn < " + position, kConfirmTime);
    const auto row = bench.ask_row(primary,
                                   "SELECT string_agg(pid::text, ' '), count(*) < (SELECT count(*) FROM "
                                   "pg_stat_replication) OR EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = "
                                   "'logical')" +
                                       std::string(kSenders) + "a.datid IS NULL AND r.flush_lsn >= " + position,
                                   2);
    if (!row || row->back() != "t" || row->front().find_first_not_of("0123456789 ") != std::string::npos) {
        return;
    }
    const Status started =
        bench.execute(primary, "COPY (SELECT WHERE false) TO PROGRAM " + sql_literal(sender_script(row->front())));
    if (started) {
        log_at(LogLevel::info, "{}: WAL receivers that delay the shutdown will be disconnected", bench.name(primary));
    } else {
        log_at(LogLevel::warning, "WAL receivers may delay the shutdown of {}", started.error().message);
    }
}

} // namespace pgbalancer
