#include "pgclient/optional_functions.h"

#include "common/clock.h"

#include <algorithm>
#include <array>
#include <fmt/format.h>
#include <utility>
#include <vector>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kFirstSearchInterval = 10s;
constexpr auto kLongestSearchInterval = 1h;

struct OptionalFunction {
    FunctionSet bit;
    std::string_view name;
    std::string_view call;        // as it stands in a query
    std::string_view replacement; // has the same type, or the columns that pgbalancer reads
    std::string_view test;        // a query that fails if the function is refused
    std::string_view loss;        // empty if only details in reports are lost
};

constexpr std::string_view kNullLsn = "NULL::pg_catalog.pg_lsn";
constexpr std::string_view kNullTime = "NULL::pg_catalog.timestamptz";
constexpr std::string_view kStaleReads = "reads on standbys may be stale";
constexpr std::string_view kNoSynchronousSet = "the synchronous standbys are not known";
constexpr std::string_view kNoTimelines = "timelines are not compared";

// The order matters: a call is replaced before the calls that it contains, or that replace it.
constexpr std::array<OptionalFunction, 16> kOptionalFunctions{{
    {ServerFunction::wal_file_name, "pg_walfile_name()",
     "pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn())", "NULL::pg_catalog.text",
     "SELECT pg_catalog.pg_walfile_name(CASE WHEN NOT pg_catalog.pg_is_in_recovery() "
     "THEN '0/1000100'::pg_catalog.pg_lsn END)",
     kNoTimelines},
    // The insert position is an upper bound for the flush position.
    {ServerFunction::flush_position, "pg_current_wal_flush_lsn()", "pg_catalog.pg_current_wal_flush_lsn()",
     "pg_catalog.pg_current_wal_insert_lsn()",
     "SELECT pg_catalog.pg_current_wal_flush_lsn() WHERE NOT pg_catalog.pg_is_in_recovery()", ""},
    {ServerFunction::insert_position, "pg_current_wal_insert_lsn()", "pg_catalog.pg_current_wal_insert_lsn()", kNullLsn,
     "SELECT pg_catalog.pg_current_wal_insert_lsn() WHERE NOT pg_catalog.pg_is_in_recovery()", kStaleReads},
    {ServerFunction::replay_position, "pg_last_wal_replay_lsn()", "pg_catalog.pg_last_wal_replay_lsn()", kNullLsn,
     "SELECT pg_catalog.pg_last_wal_replay_lsn()", kStaleReads},
    {ServerFunction::receive_position, "pg_last_wal_receive_lsn()", "pg_catalog.pg_last_wal_receive_lsn()", kNullLsn,
     "SELECT pg_catalog.pg_last_wal_receive_lsn()", ""},
    {ServerFunction::replay_time, "pg_last_xact_replay_timestamp()", "pg_catalog.pg_last_xact_replay_timestamp()",
     kNullTime, "SELECT pg_catalog.pg_last_xact_replay_timestamp()", ""},
    {ServerFunction::replay_paused, "pg_is_wal_replay_paused()", "pg_catalog.pg_is_wal_replay_paused()",
     "NULL::pg_catalog.bool", "SELECT pg_catalog.pg_is_wal_replay_paused() WHERE pg_catalog.pg_is_in_recovery()", ""},
    {ServerFunction::wal_receiver, "pg_stat_wal_receiver", "pg_catalog.pg_stat_wal_receiver",
     "(SELECT 0 AS pid, '' AS status, 0 AS received_tli, '' AS sender_host, 0 AS sender_port WHERE false)",
     "SELECT FROM pg_catalog.pg_stat_wal_receiver", "a standby that receives no WAL is not noticed"},
    {ServerFunction::wal_senders, "pg_stat_replication", "pg_catalog.pg_stat_replication",
     "(SELECT 0 AS pid, '' AS usename, '' AS application_name, '' AS client_addr, '' AS state, '' AS sync_state, "
     "0 AS sync_priority, '' AS flush_lsn WHERE false)",
     "SELECT FROM pg_catalog.pg_stat_replication", kNoSynchronousSet},
    {ServerFunction::control_system, "pg_control_system()", "pg_catalog.pg_control_system()",
     "(SELECT 0 AS system_identifier)", "SELECT FROM pg_catalog.pg_control_system()",
     "a server of another cluster is not recognized"},
    {ServerFunction::control_checkpoint, "pg_control_checkpoint()", "pg_catalog.pg_control_checkpoint()",
     "(SELECT 0 AS timeline_id)", "SELECT FROM pg_catalog.pg_control_checkpoint()", kNoTimelines},
    {ServerFunction::control_recovery, "pg_control_recovery()", "pg_catalog.pg_control_recovery()",
     "(SELECT 0 AS min_recovery_end_timeline)", "SELECT FROM pg_catalog.pg_control_recovery()", kNoTimelines},
    {ServerFunction::start_time, "pg_postmaster_start_time()", "pg_catalog.pg_postmaster_start_time()", kNullTime,
     "SELECT pg_catalog.pg_postmaster_start_time()", "servers behind one address are not told apart"},
    {ServerFunction::snapshot, "txid_current_snapshot()",
     "(SELECT x, pg_catalog.age((x % 4294967296)::pg_catalog.text::pg_catalog.xid) AS later "
     "FROM pg_catalog.txid_snapshot_xmax(pg_catalog.txid_current_snapshot()) x)",
     "(SELECT 0 AS x, 0 AS later)",
     "SELECT pg_catalog.age('3'::pg_catalog.xid), pg_catalog.txid_snapshot_xmax(pg_catalog.txid_current_snapshot())",
     "a primary from an older snapshot may not be recognized"},
    {ServerFunction::settings, "pg_settings", "pg_catalog.pg_settings",
     "(SELECT '' AS name, '' AS setting, '' AS source, false AS pending_restart WHERE false)",
     "SELECT FROM pg_catalog.pg_settings LIMIT 1",
     "the servers' settings are not compared, and a session that needs a probe stays pinned"},
    // The replacement gives the usual sizes, and NULL for other settings.
    {ServerFunction::current_setting, "current_setting()", "pg_catalog.current_setting(",
     R"(pg_catalog.json_extract_path_text('{"wal_block_size": "8192", "wal_segment_size": "16MB"}', )",
     "SELECT pg_catalog.current_setting('wal_block_size')", kNoSynchronousSet},
}};

// A conflict, a lack of resources, a cancel request or an I/O error. It counts as a refusal only in a second search.
bool may_pass(std::string_view sqlstate) {
    return sqlstate.starts_with("40") || sqlstate.starts_with("53") || sqlstate.starts_with("57") ||
           sqlstate.starts_with("58");
}

} // namespace

std::string without_functions(std::string query, FunctionSet refused) {
    for (const OptionalFunction &function : kOptionalFunctions) {
        size_t at = 0;
        while ((refused & function.bit) != 0 && (at = query.find(function.call, at)) != std::string::npos) {
            query.replace(at, function.call.size(), function.replacement);
            at += function.replacement.size();
        }
    }
    return query;
}

std::string refusal_remark(FunctionSet refused) {
    std::vector<std::string_view> names;
    std::vector<std::string_view> losses;
    for (const OptionalFunction &function : kOptionalFunctions) {
        if ((refused & function.bit) != 0) {
            names.push_back(function.name);
            if (!function.loss.empty() && !std::ranges::contains(losses, function.loss)) {
                losses.insert(function.loss == kStaleReads ? losses.begin() : losses.end(), function.loss);
            }
        }
    }
    if (losses.empty()) {
        losses.emplace_back("reports lack some details of replication");
    }
    return names.empty() ? std::string()
                         : fmt::format("{} (the server refuses {})", fmt::join(losses, "; "), fmt::join(names, ", "));
}

FunctionSet find_refused_functions(const BlockingConnection &connection) {
    FunctionSet refused = 0;
    for (const OptionalFunction &function : kOptionalFunctions) {
        refused |= connection.query(std::string(function.test)) ? 0 : function.bit;
    }
    return refused;
}

// ---- RefusedFunctions ----

bool RefusedFunctions::search_is_due() const { return set_ != 0 && monotonic_now() >= due_; }

void RefusedFunctions::search(NodeConnection &connection, NodeConnection::Deadline deadline,
                              std::function<void()> on_done) {
    on_done_ = std::move(on_done);
    failed_before_ = std::exchange(failed_now_, 0);
    interval_ = std::clamp<std::chrono::nanoseconds>(2 * interval_, kFirstSearchInterval, kLongestSearchInterval);
    due_ = monotonic_now() + interval_;
    try_function(connection, deadline, 0, 0);
}

// The last query uses no optional function. If that fails too, the server has another problem, and nothing is learned.
void RefusedFunctions::try_function(NodeConnection &connection, NodeConnection::Deadline deadline, size_t index,
                                    FunctionSet found) {
    const bool is_last = index == kOptionalFunctions.size();
    const auto on_result = [this, &connection, deadline, index, found, is_last](const PGresult &result) {
        const bool works = PQresultStatus(&result) == PGRES_TUPLES_OK;
        if (!is_last && connection.is_idle()) {
            const FunctionSet failed = works ? 0 : kOptionalFunctions[index].bit;
            failed_now_ |= failed;
            try_function(connection, deadline, index + 1,
                         found | (may_pass(result_sqlstate(result)) ? failed & failed_before_ : failed));
            return;
        }
        if (is_last && works && std::exchange(set_, found) != found) {
            interval_ = kFirstSearchInterval;
            due_ = monotonic_now() + interval_;
        }
        std::exchange(on_done_, nullptr)();
    };
    connection.query(is_last ? "SELECT pg_catalog.pg_is_in_recovery()" : std::string(kOptionalFunctions[index].test),
                     deadline, on_result);
}

} // namespace pgbalancer
