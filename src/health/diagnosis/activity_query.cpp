#include "health/diagnosis/activity_query.h"

#include "common/clock.h"
#include "common/text.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kActivityTimeout = 2s;
constexpr auto kActivityRetry = 10s; // the server logs each error

// Needs no privilege, but other users' states, addresses and statements are hidden without pg_monitor. pg_locks and
// pg_blocking_pids() briefly stop the server's lock manager, so they are used only if a process waits or is hidden.
constexpr const char *kActivityQuery =
    "WITH locks AS MATERIALIZED (SELECT *, ROW(locktype, database, relation, page, tuple, virtualxid, transactionid, "
    "classid, objid, objsubid)::text AS object FROM pg_catalog.pg_locks "
    "WHERE NOT granted OR pid IS NULL AND mode <> 'SIReadLock'), "
    "awaited AS MATERIALIZED (SELECT pid, locktype, mode FROM locks WHERE NOT granted), "
    // A prepared transaction's locks have no pid, and one of them is on its own XID. If any of the locks on an object
    // conflicts with a request, the strongest does.
    "behind_prepared AS MATERIALIZED (SELECT DISTINCT ON (w.pid) w.pid, p.transaction FROM locks w "
    "JOIN locks held USING (object) JOIN locks own ON own.virtualtransaction = held.virtualtransaction "
    "JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = own.transactionid "
    "WHERE NOT w.granted AND held.granted AND own.granted AND own.locktype = 'transactionid' "
    "ORDER BY w.pid, pg_catalog.array_position(ARRAY["
    "'AccessExclusiveLock', 'ExclusiveLock', 'ShareRowExclusiveLock', 'ShareLock', 'ShareUpdateExclusiveLock', "
    "'RowExclusiveLock', 'RowShareLock', 'AccessShareLock'], held.mode), p.prepared), "
    // A text in another database's encoding could make this query fail.
    "readable AS (SELECT datname FROM pg_catalog.pg_database "
    "WHERE pg_catalog.pg_encoding_to_char(encoding) = pg_catalog.getdatabaseencoding()) "
    "SELECT pid, usename, datname, application_name, pg_catalog.host(client_addr), state, "
    "(1000 * pg_catalog.date_part('epoch', pg_catalog.now() - state_change))::int8, "
    "(1000 * pg_catalog.date_part('epoch', pg_catalog.now() - xact_start))::int8, "
    "CASE WHEN wait_event_type = 'Lock' OR backend_type IS NULL THEN (SELECT pg_catalog.concat_ws(' ', locktype, mode, "
    "pg_catalog.array_to_string((pg_catalog.pg_blocking_pids(a.pid))[1:32], ' ')) "
    "FROM awaited w WHERE w.pid = a.pid LIMIT 1) END, "
    "pg_catalog.current_setting('max_connections')::int - "
    "pg_catalog.current_setting('superuser_reserved_connections')::int, "
    "CASE WHEN wait_event = 'relation' THEN pg_catalog.substring(pg_catalog.upper(query), "
    "'(?n)(?:^|;|[*]/) *((?:ALTER|DROP|CREATE|LOCK) (?:TABLE|INDEX|UNIQUE INDEX|VIEW|TRIGGER)|"
    "TRUNCATE|VACUUM|CLUSTER|REINDEX|REFRESH MATERIALIZED VIEW) ') END, "
    "wait_event = 'SyncRep', "
    "CASE WHEN xact_start < pg_catalog.now() - interval '1 s' AND datname IN (TABLE readable) "
    "THEN pg_catalog.left(query, 1024) END, pg_catalog.current_setting('synchronous_standby_names') <> '', "
    "CASE WHEN wait_event_type = 'Lock' OR backend_type IS NULL "
    "THEN (SELECT transaction FROM behind_prepared b WHERE b.pid = a.pid) END, "
    "CASE WHEN backend_xid IS NOT NULL THEN 'all' WHEN backend_xmin IS NULL THEN NULL "
    "WHEN NOT pg_catalog.pg_is_in_recovery() THEN 'database' "
    "WHEN pg_catalog.current_setting('hot_standby_feedback')::bool THEN 'all' END "
    "FROM pg_catalog.pg_stat_activity a "
    // The prepared transactions follow, with the pid 0. A mark before the identifier tells an empty one from none.
    "UNION ALL SELECT 0, owner, database, "
    "CASE WHEN database IN (TABLE readable) OR gid ~ '^[ -~]*$' THEN '=' || gid END, NULL, NULL, NULL, "
    "(1000 * pg_catalog.date_part('epoch', pg_catalog.now() - prepared))::int8, "
    "NULL, NULL, NULL, NULL, NULL, NULL, transaction, NULL FROM pg_catalog.pg_prepared_xacts";
constexpr size_t kActivityColumns = 16;

using Processes = decltype(ServerActivity::processes);

// The session's standard_conforming_strings is not known, so a string's end is in doubt from the first backslash on.
std::string shown_activity_text(std::string_view sql) { return without_constants(sql.substr(0, sql.find('\\')), {}); }

PreparedTransaction prepared_transaction_of(const std::vector<std::string> &row) {
    return {.identifier = row[3].empty() ? std::nullopt : std::optional(row[3].substr(1)),
            .user = row[1],
            .database = row[2],
            .age_ms = number_or_zero<int64_t>(row[7])};
}

// Continues the times of the processes that still wait, and of those that still head a chain.
void add_lock_times(Processes &now, const Processes &before, int64_t passed_ms) {
    const auto is_waiting = [](const ServerProcess &one) { return !one.blockers.empty() || one.awaits_standby; };
    for (auto &[pid, process] : now) {
        if (const auto last = before.find(pid);
            last != before.end() && is_waiting(last->second) && is_waiting(process)) {
            process.blocked_ms = last->second.blocked_ms + passed_ms;
        }
        for (const int32_t blocker : process.blockers) {
            if (const auto head = now.find(blocker); head != now.end() && head->second.blockers.empty()) {
                const auto last = before.find(blocker);
                head->second.head_ms =
                    last != before.end() && last->second.head_ms >= 0 ? last->second.head_ms + passed_ms : 0;
            }
        }
    }
}

} // namespace

ActivityQuery::ActivityQuery(EventLoop &loop, std::function<void()> on_done)
    : on_done_(std::move(on_done)),
      connection_(loop, "pgbalancer locks", [this](const NodeConnection::Failure &failure) {
          fail(failure.timed_out      ? "the server did not answer in time"
               : failure.is_refusal() ? "the server refused pgbalancer's own login"
                                      : "the connection failed",
               failure.timed_out);
      }) {}

void ActivityQuery::ask(const NodeTarget &target, std::chrono::milliseconds period) {
    if (is_busy() || monotonic_now() < std::max(due_, asked_at_ + period)) {
        return;
    }
    asked_at_ = monotonic_now();
    if (connection_.is_idle()) {
        send();
    } else {
        connection_.open(target, asked_at_ + kActivityTimeout, [this] { send(); });
    }
}

void ActivityQuery::update_age() { activity.age_ms = (monotonic_now() - known_at_) / 1ms; }

void ActivityQuery::send() {
    connection_.query(kActivityQuery, asked_at_ + kActivityTimeout,
                      [this](const PGresult &result) { on_result(result); });
}

void ActivityQuery::on_result(const PGresult &result) {
    if (PQresultStatus(&result) != PGRES_TUPLES_OK || PQnfields(&result) != kActivityColumns) {
        fail(shortened(result_error(result), 100));
        return;
    }
    activity.unknown.clear();
    activity.is_silent = false;
    activity.prepared.clear();
    const auto before = std::exchange(activity.processes, {});
    const int64_t passed_ms = (asked_at_ - std::exchange(known_at_, asked_at_)) / 1ms;
    int clients = 0;
    for (const std::vector<std::string> &row : result_rows(result)) {
        const auto pid = number_or_zero<int32_t>(row[0]);
        if (pid == 0) {
            activity.prepared[number_or_zero<uint32_t>(row[14])] = prepared_transaction_of(row);
            continue;
        }
        ServerProcess &process = activity.processes[pid];
        process = {.user = row[1],
                   .database = row[2],
                   .application = row[3],
                   .address = row[4],
                   .state = row[5],
                   .state_ms = number_or_zero<int64_t>(row[6]),
                   .transaction_ms = row[7].empty() ? -1 : std::max<int64_t>(number_or_zero<int64_t>(row[7]), 0),
                   .command = row[10],
                   .awaits_standby = row[11] == "t",
                   .statement = shown_activity_text(row[12]),
                   .prepared_blocker = number_or_zero<uint32_t>(row[14]),
                   .keeps = row[15] == "all"        ? ServerProcess::DeadRows::all
                            : row[15] == "database" ? ServerProcess::DeadRows::of_database
                                                    : ServerProcess::DeadRows::none};
        std::string_view lock = row[8];
        process.lock_type = take_until(lock, ' ');
        process.lock_mode = take_until(lock, ' ');
        while (!lock.empty()) {
            process.blockers.push_back(number_or_zero<int32_t>(take_until(lock, ' ')));
        }
        activity.may_await_standbys = row[13] == "t";
        clients += process.user.empty() || process.database.empty() ? 0 : 1;
        activity.free_connections = std::max(number_or_zero<int>(row[9]), clients) - clients;
    }
    add_lock_times(activity.processes, before, passed_ms);
    due_ = asked_at_ + 4 * (monotonic_now() - asked_at_); // a struggling server is asked less often
    on_done_();
}

void ActivityQuery::fail(std::string why, bool timed_out) {
    activity.is_silent = timed_out;
    activity.unknown = std::move(why);
    activity.processes.clear();
    activity.prepared.clear();
    due_ = monotonic_now() + (timed_out ? kActivityTimeout : kActivityRetry);
    on_done_();
}

} // namespace pgbalancer
