#include "child/schema_change/schema_change_queries.h"

#include "child/state/sequences.h"
#include "common/text.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <climits>
#include <fmt/core.h>
#include <set>

namespace pgbalancer {

namespace {

constexpr std::string_view kSavepoint = "_pgb_schema_change";
constexpr std::string_view kIsAwaited = "awaited";

// Begins a question about locks. The connection may have any session's search_path.
constexpr std::string_view kOwnSearchPath = "SET LOCAL search_path = pg_catalog, pg_temp; ";
constexpr std::string_view kWithLocks = "WITH l AS MATERIALIZED (SELECT * FROM pg_locks) ";

// The tables in which migration tools record their work. No application uses them.
constexpr std::string_view kHistoryTables =
    "schema_migrations|ar_internal_metadata|django_migrations|alembic_version|knex_migrations|knex_migrations_lock|"
    "databasechangelog|databasechangeloglock|flyway_schema_history|migrations|typeorm_metadata|_prisma_migrations|"
    "_sqlx_migrations|goose_db_version|SequelizeMeta|__EFMigrationsHistory|doctrine_migration_versions";

// Finds a lock of this transaction for which an application could wait. An index counts as its table. Only CREATE
// writes the row of a system column, so that row shows whether the transaction has made the relation. The limit keeps
// a transaction that makes thousands of tables from examining all its locks for each one. 2609 and 2675 are
// pg_description and its index. Event triggers take harmless locks too: they read their extension's catalog, advance a
// sequence, or fill an audit table.
// OFFSET keeps the joins index lookups, whatever the statistics of the catalog say.
constexpr std::string_view kHarmfulLock =
    "SELECT FROM (SELECT *, row_number() OVER () n FROM pg_locks WHERE pid = pg_backend_pid()) l "
    "LEFT JOIN LATERAL (SELECT oid, relname, relpersistence, relkind, relnamespace FROM pg_class "
    "WHERE relation >= 16384 AND oid = "
    "coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = relation), relation) OFFSET 0) c ON true "
    "LEFT JOIN LATERAL (SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum = -1 OFFSET 0) a ON true, "
    "txid_current_if_assigned() own "
    "WHERE n > 500 OR (locktype IN ('virtualxid', 'transactionid'{}) OR relpersistence = 't' "
    "OR (mode IN ('AccessShareLock', 'SIReadLock') AND coalesce(relation, 0) < 16384) OR relation IN (2609, 2675) "
    "OR (mode = 'AccessShareLock' AND relnamespace::regnamespace::text IN ('pg_catalog', '_timescaledb_catalog')) "
    "OR (mode = 'RowExclusiveLock' AND (relkind = 'S' OR relname IN (SELECT (regexp_matches((SELECT lower(prosrc) "
    R"(FROM pg_proc WHERE oid = evtfoid), $r$insert\s+into\s+(?:\w+\.)?(\w+)$r$, 'g'))[1] FROM pg_event_trigger))) )"
    "OR relname ~ '^({})(_id_seq|_index_seq)?$' OR CASE WHEN age(a.xmin) <= 0 THEN "
    "txid_status(own + ((a.xmin::text::int8 - own) & 4294967295)) = 'in progress' END) IS NOT TRUE";

// Whether the transaction has a lock that kHarmfulLock must examine. It may leave out only locks that kHarmfulLock
// accepts too.
constexpr std::string_view kHasLocks =
    "EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() "
    "AND (locktype OPERATOR(pg_catalog.=) ANY ('{{virtualxid{}}}') OR mode OPERATOR(pg_catalog.=) 'AccessShareLock' "
    "AND relation OPERATOR(pg_catalog.<) '16384') IS NOT TRUE)";

// This is no SET LOCAL, because Citus can pass that on to its workers. A timeout there would look like an error of the
// statement's own.
std::string set_timeout(const AttemptPlace &place) {
    return fmt::format("pg_catalog.set_config('lock_timeout', '{}', {})",
                       std::min<int64_t>(place.length.count(), INT_MAX), place.in_block);
}

} // namespace

// This runs with the session's search_path.
AttemptQuery begin_attempt_query(const AttemptPlace &place) {
    // A scan of pg_settings takes longer than all the rest. With NULL, set_config() returns what RESET would restore.
    const std::string_view has_set_zero =
        place.in_block               ? "false"
        : place.may_have_set_timeout ? "(SELECT source OPERATOR(pg_catalog.=) 'session' FROM pg_catalog.pg_settings "
                                       "WHERE name OPERATOR(pg_catalog.=) 'lock_timeout')"
        : place.has_set_timeout      ? "true"
                                     : "pg_catalog.set_config('lock_timeout', NULL, true) OPERATOR(pg_catalog.<>) '0'";
    const std::string has_locks =
        place.in_block ? fmt::format(kHasLocks, place.may_have_transaction_lock ? "" : ",advisory") : "false";
    std::string check = fmt::format(
        "SELECT (pg_catalog.date_part('epoch', pg_catalog.current_setting('deadlock_timeout')::interval) "
        "OPERATOR(pg_catalog.*) 1000)::int, "
        "pg_catalog.current_setting('client_min_messages') OPERATOR(pg_catalog.<>) ALL ('{{warning,error}}'), "
        "{}, {}, {}, {} WHERE '0' OPERATOR(pg_catalog.=) ALL (ARRAY[pg_catalog.current_setting('lock_timeout'), "
        "pg_catalog.current_setting('statement_timeout'), "
        "coalesce(pg_catalog.current_setting('transaction_timeout', true), '0')]) "
        "AND pg_catalog.has_function_privilege('pg_catalog.pg_sleep(double precision)'::pg_catalog.regprocedure, "
        "'execute')",
        has_set_zero, has_stored_code_condition(place.has_several_statements), has_locks, set_timeout(place));
    if (!place.in_block) {
        return {.statements = {std::move(check)}, .check = 0};
    }
    // At a higher isolation level, the transaction would keep its first attempt's snapshot, and miss the writes that
    // pass.
    check += " AND pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'read committed'";
    return {.statements = {fmt::format("SAVEPOINT {}", kSavepoint), std::move(check)}, .check = 1};
}

AttemptQuery examination_query(const AttemptPlace &place, const AttemptSettings &found) {
    // Unlike SET LOCAL, this form causes no warning in a batch.
    constexpr std::string_view kSetsPath =
        "SELECT FROM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true) a, "
        "pg_catalog.set_config('jit', 'off', true) b";
    std::string check = "SELECT 'may step back' WHERE true";
    if (found.has_stored_code) {
        check += fmt::format(" AND NOT EXISTS ({})", unrepeatable_code_query(place.text, place.has_several_statements));
    }
    if (found.has_locks) {
        check += fmt::format(
            " AND NOT EXISTS ({})",
            fmt::format(kHarmfulLock, place.may_have_transaction_lock ? "" : ", 'advisory'", kHistoryTables));
    }
    AttemptQuery query{.statements = {std::string(kSetsPath), std::move(check)}, .check = 1};
    // The rollback restores search_path and jit, but also ends the attempt's timeout.
    if (place.in_block) {
        query.statements.push_back(fmt::format("ROLLBACK TO {}", kSavepoint));
        query.statements.push_back("SELECT FROM " + set_timeout(place));
    }
    return query;
}

std::string AttemptQuery::text() const {
    std::string sql;
    for (const std::string &statement : statements) {
        sql.append(sql.empty() ? "" : "; ").append(statement);
    }
    return sql;
}

std::optional<AttemptSettings> read_attempt_settings(std::string_view answer) {
    if (answer.empty()) {
        return std::nullopt;
    }
    return AttemptSettings{.deadlock_timeout =
                               std::chrono::milliseconds(number_or_zero<uint32_t>(take_until(answer, kNextColumn))),
                           .wants_notices = take_until(answer, kNextColumn) == "t",
                           .has_set_zero = take_until(answer, kNextColumn) == "t",
                           .has_stored_code = take_until(answer, kNextColumn) == "t",
                           .has_locks = take_until(answer, kNextColumn) == "t"};
}

std::string_view restore_statement(bool in_block, const AttemptSettings &before) {
    return in_block              ? "SET LOCAL lock_timeout = 0"
           : before.has_set_zero ? "SET lock_timeout = 0"
                                 : "RESET lock_timeout";
}

std::string end_attempt_query(bool in_block, AttemptEnd end, const AttemptSettings &before) {
    if (!in_block) {
        return std::string(restore_statement(in_block, before));
    }
    // An error under the savepoint leaves the transaction its earlier locks, which the same error would release on a
    // direct connection. So a second error follows outside the savepoint.
    return end == AttemptEnd::keep
               ? fmt::format("{}; RELEASE {}", restore_statement(in_block, before), kSavepoint)
               : fmt::format("ROLLBACK TO {0}; RELEASE {0}{1}", kSavepoint,
                             end == AttemptEnd::fail ? "; RELEASE \"fail the transaction of the statement above\""
                                                     : "");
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
