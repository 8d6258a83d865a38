#include "health/activity_query.h"

#include "common/clock.h"
#include "common/text.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kActivityTimeout = 2s;
constexpr auto kActivityRetry = 10s; // the server logs each error

// Needs no privilege, but other users' states and addresses are NULL without pg_monitor. pg_blocking_pids() briefly
// stops the server's lock manager, so it is called only for processes that wait.
constexpr const char *kActivityQuery =
    "SELECT pid, usename, datname, application_name, pg_catalog.host(client_addr), state, "
    "(1000 * pg_catalog.date_part('epoch', pg_catalog.now() - state_change))::int8, "
    "(1000 * pg_catalog.date_part('epoch', pg_catalog.now() - xact_start))::int8, "
    "CASE WHEN pid IN (SELECT pid FROM pg_catalog.pg_locks WHERE NOT granted) "
    "THEN pg_catalog.array_to_string((pg_catalog.pg_blocking_pids(pid))[1:32], ' ') END, "
    "pg_catalog.current_setting('max_connections')::int - "
    "pg_catalog.current_setting('superuser_reserved_connections')::int "
    "FROM pg_catalog.pg_stat_activity";
constexpr size_t kActivityColumns = 10;

} // namespace

ActivityQuery::ActivityQuery(EventLoop &loop, std::function<void()> on_done)
    : on_done_(std::move(on_done)),
      connection_(loop, "pgbalancer locks", [this](const NodeConnection::Failure &failure) {
          fail(failure.timed_out      ? "the server did not answer in time"
               : failure.is_refusal() ? "the server refused pgbalancer's own login"
                                      : "the connection failed",
               failure.timed_out);
      }) {}

void ActivityQuery::ask(const NodeTarget &target) {
    if (is_busy() || monotonic_now() < due_) {
        return;
    }
    asked_at_ = monotonic_now();
    if (connection_.is_idle()) {
        send();
    } else {
        connection_.open(target, asked_at_ + kActivityTimeout, [this] { send(); });
    }
}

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
    activity.processes.clear();
    int clients = 0;
    for (const std::vector<std::string> &row : result_rows(result)) {
        ServerProcess &process = activity.processes[number_or_zero<int32_t>(row[0])];
        process = {.user = row[1],
                   .database = row[2],
                   .application = row[3],
                   .address = row[4],
                   .state = row[5],
                   .state_ms = number_or_zero<int64_t>(row[6]),
                   .transaction_ms = row[7].empty() ? -1 : std::max<int64_t>(number_or_zero<int64_t>(row[7]), 0)};
        for (std::string_view blockers = row[8]; !blockers.empty();) {
            process.blockers.push_back(number_or_zero<int32_t>(take_until(blockers, ' ')));
        }
        clients += process.user.empty() || process.database.empty() ? 0 : 1;
        activity.free_connections = std::max(number_or_zero<int>(row[9]), clients) - clients;
    }
    due_ = asked_at_ + 4 * (monotonic_now() - asked_at_); // a struggling server is asked less often
    on_done_();
}

void ActivityQuery::fail(std::string why, bool timed_out) {
    activity.is_silent = timed_out;
    activity.unknown = std::move(why);
    activity.processes.clear();
    due_ = monotonic_now() + (timed_out ? kActivityTimeout : kActivityRetry);
    on_done_();
}

} // namespace pgbalancer
