#include "child/session/schema_change_queries.h"

#include "child/state/sequences.h"
#include "common/text.h"

#include <algorithm>
#include <climits>
#include <fmt/core.h>
#include <set>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kSavepoint = "_pgb_schema_change";
constexpr std::string_view kIsAwaited = "awaited";

// Begins a question about locks. The connection may have any session's search_path.
constexpr std::string_view kOwnSearchPath = "SET LOCAL search_path = pg_catalog, pg_temp; ";
constexpr std::string_view kWithLocks = "WITH l AS MATERIALIZED (SELECT * FROM pg_locks) ";

// Nobody else sees a table that the transaction has made, which it has locked exclusively. A migration tool marks its
// work in a table of its own, such as knex_migrations_lock, which the application does not write.
constexpr std::string_view kRowLocks =
    "SELECT 'row locks' FROM l JOIN pg_class c ON c.oid = relation WHERE pid = pg_backend_pid() AND relkind = 'r' "
    "AND c.oid >= 16384 AND relpersistence <> 't' AND relname !~* 'migration' GROUP BY c.oid "
    "HAVING bool_or(mode IN ('RowShareLock', 'RowExclusiveLock')) AND NOT bool_or(mode = 'AccessExclusiveLock')";

// Reads a time as SHOW prints it, such as "0", "250ms" or "2min".
std::optional<std::chrono::milliseconds> read_time(std::string_view text) {
    constexpr std::pair<std::string_view, int64_t> kUnits[] = {{"", 1},        {"ms", 1},      {"s", 1000},
                                                               {"min", 60000}, {"h", 3600000}, {"d", 86400000}};
    const size_t digits = std::min(text.find_first_not_of("0123456789"), text.size());
    const auto *unit = std::ranges::find(kUnits, text.substr(digits), [](const auto &each) { return each.first; });
    if (digits == 0 || unit == std::end(kUnits)) {
        return std::nullopt;
    }
    return std::chrono::milliseconds(number_or_zero<uint32_t>(text.substr(0, digits)) * unit->second);
}

std::string set_time(bool in_block, std::string_view name, std::chrono::milliseconds time) {
    return fmt::format("SET {}{} = {}", in_block ? "LOCAL " : "", name, std::min<int64_t>(time.count(), INT_MAX));
}

std::string restore_time(bool in_block, std::string_view name, std::chrono::milliseconds before, bool was_set) {
    return in_block || was_set ? set_time(in_block, name, before) : fmt::format("RESET {}", name);
}

} // namespace

std::string conditions_query(StatementKind kind, bool in_block, bool may_have_written) {
    std::string sql = "SHOW lock_timeout; SHOW statement_timeout; SHOW deadlock_timeout; SHOW client_min_messages";
    if (kind != StatementKind::lock) {
        // In a text of several statements, the first one's triggers all run before the second one has its locks.
        sql += fmt::format("; SELECT 'event trigger' FROM pg_catalog.pg_event_trigger WHERE evtenabled "
                           "OPERATOR(pg_catalog.<>) 'D' AND evtevent {} LIMIT 1",
                           kind == StatementKind::multiple ? "OPERATOR(pg_catalog.<>) 'login'"
                                                           : "OPERATOR(pg_catalog.=) 'ddl_command_start'");
    }
    if (in_block) { // the rollback releases the locks on the catalog, and restores search_path
        if (may_have_written && kind != StatementKind::lock) {
            sql += fmt::format("; {}{}{}", kOwnSearchPath, kWithLocks, kRowLocks);
        }
        return fmt::format("SAVEPOINT {0}; {1}; ROLLBACK TO {0}", kSavepoint, sql);
    }
    return sql + "; SELECT name FROM pg_catalog.pg_settings WHERE source OPERATOR(pg_catalog.=) 'session' "
                 "AND name OPERATOR(pg_catalog.=) ANY ('{lock_timeout,statement_timeout}')";
}

std::optional<AttemptConditions> read_conditions(std::string_view answer) {
    AttemptConditions found;
    for (auto *time : {&found.lock_timeout, &found.statement_timeout, &found.deadlock_timeout}) {
        const auto value = read_time(take_until(answer, kNextColumn));
        if (!value) {
            return std::nullopt;
        }
        *time = *value;
    }
    const std::string_view level = take_until(answer, kNextColumn);
    found.wants_notices = level != "warning" && level != "error";
    while (!answer.empty()) {
        const std::string_view word = take_until(answer, kNextColumn);
        found.has_event_trigger |= word == "event trigger";
        found.may_lock_rows |= word == "row locks";
        found.has_set_lock_timeout |= word == "lock_timeout";
        found.has_set_statement_timeout |= word == "statement_timeout";
    }
    return found;
}

std::string begin_attempt_query(bool in_block, std::chrono::milliseconds lock_timeout,
                                std::chrono::milliseconds statement_timeout) {
    const std::string sql = set_time(in_block, "lock_timeout", lock_timeout);
    return statement_timeout.count() == 0 ? sql
                                          : sql + "; " + set_time(in_block, "statement_timeout", statement_timeout);
}

std::string end_attempt_query(bool in_block, AttemptEnd end, const AttemptConditions &before) {
    if (in_block && end != AttemptEnd::keep) {
        // An error under the savepoint leaves the transaction its earlier locks, which the same error would release on
        // a direct connection. So a second error follows outside the savepoint.
        return fmt::format("ROLLBACK TO {0}; RELEASE {0}{1}", kSavepoint,
                           end == AttemptEnd::fail ? "; RELEASE \"fail the transaction of the statement above\"" : "");
    }
    std::string sql;
    if (before.statement_timeout.count() != 0) {
        sql = restore_time(in_block, "statement_timeout", before.statement_timeout, before.has_set_statement_timeout) +
              "; ";
    }
    sql += restore_time(in_block, "lock_timeout", before.lock_timeout, before.has_set_lock_timeout);
    return in_block ? fmt::format("{}; RELEASE {}", sql, kSavepoint) : sql;
}

// A role without rights cannot see backend_type, but it sees that an autovacuum worker has no user.
std::string blockers_query(uint32_t pid, std::chrono::milliseconds delay) {
    return fmt::format(
        "{0}{1}{2}SELECT DISTINCT coalesce(w.relation, 0), coalesce(b.pid, 0), b.virtualtransaction, "
        "EXISTS (SELECT FROM pg_stat_activity a WHERE a.pid = b.pid AND a.usesysid IS NULL) FROM l w, l b "
        "WHERE w.pid = {3} AND NOT w.granted AND (w.relation IS NULL OR b.relation = w.relation) "
        "AND coalesce(b.pid, 0) IN (SELECT unnest(pg_blocking_pids({3}))) ORDER BY 2",
        kOwnSearchPath,
        delay.count() == 0 ? std::string() : fmt::format("SELECT FROM pg_sleep({} / 1000.0); ", delay.count()),
        kWithLocks, pid);
}

LockWait read_blockers(std::string_view answer) {
    LockWait found;
    while (!answer.empty()) {
        found.relation = number_or_zero<uint32_t>(take_until(answer, kNextColumn));
        Blocker &blocker = found.blockers.emplace_back();
        blocker.pid = number_or_zero<uint32_t>(take_until(answer, kNextColumn));
        blocker.transaction = take_until(answer, kNextColumn);
        blocker.is_autovacuum = take_until(answer, kNextColumn) == "t";
    }
    return found;
}

// A waiting process that holds no lock cannot be part of a deadlock. A second copy of a migration tool is such a
// process while it waits for the first copy's advisory lock.
std::string holders_query(uint32_t relation, uint32_t pid) {
    std::string sql = fmt::format("{}{}SELECT DISTINCT virtualtransaction FROM l", kOwnSearchPath, kWithLocks);
    if (relation != 0) {
        sql += fmt::format(" WHERE relation = '{}'", relation);
    }
    if (pid != 0) {
        sql += fmt::format(" UNION ALL SELECT '{}' FROM l WHERE NOT granted AND {} = ANY (pg_blocking_pids(pid)) "
                           "AND pid IN (SELECT pid FROM l WHERE granted AND locktype <> 'virtualxid')",
                           kIsAwaited, pid);
    }
    return sql;
}

bool read_holders(std::string_view answer, std::vector<Blocker> &blockers) {
    std::set<std::string_view> rows;
    while (!answer.empty()) {
        rows.insert(take_until(answer, kNextColumn));
    }
    std::erase_if(blockers, [&rows](const Blocker &blocker) { return !rows.contains(blocker.transaction); });
    return rows.contains(kIsAwaited);
}

} // namespace pgbalancer
