#include "pgclient/server_queries.h"

#include "common/text.h"
#include "pgclient/connection.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

enum TimelineColumn : size_t { kEndedTimeline, kEndLsn, kEndTime, kEndReason, kTimelineColumns };

enum ServerStatusColumn : size_t {
    kStatusInRecovery,
    kStatusReceived,
    kStatusTimeline,
    kStatusReceives,
    kStatusSystemIdentifier,
    kStatusMayHaveMore,
    kStatusReplayed,
    kStatusMayPromote,
    kStatusColumns
};

} // namespace

// The timeline is also read from the WAL file names, because a newly received timeline may show only there. A restarted
// standby first replays its pg_wal, and has no receive position until that replay ends.
const char *const kServerStatusQuery =
    "SELECT pg_catalog.pg_is_in_recovery(), "
    "pg_catalog.pg_wal_lsn_diff(greatest(pg_catalog.pg_last_wal_receive_lsn(), pg_catalog.pg_last_wal_replay_lsn()), "
    "'0/0'), "
    "greatest(w.received_tli, (SELECT timeline_id FROM pg_catalog.pg_control_checkpoint()), "
    "(SELECT max(('x' || substr(name, 1, 8))::bit(32)::int) FROM pg_catalog.pg_ls_waldir() "
    "WHERE name ~ '^[0-9A-F]{24}$')), "
    "w.pid IS NOT NULL, (SELECT system_identifier FROM pg_catalog.pg_control_system()), "
    "pg_catalog.pg_is_in_recovery() AND pg_catalog.pg_last_wal_receive_lsn() IS NULL "
    "AND pg_catalog.current_setting('primary_conninfo') <> '', "
    "pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_replay_lsn(), '0/0'), "
    "pg_catalog.has_function_privilege('pg_catalog.pg_promote(boolean, integer)', 'EXECUTE') "
    "FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true";

// Each line of the history file has a timeline, its end LSN and a reason. The next timeline's file gives the end time.
const char *const kTimelinesQuery =
    "WITH now AS (SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN (SELECT max(substr(name, 1, 8)) "
    "FROM pg_catalog.pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$') "
    "ELSE substr(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 1, 8) END AS tli), "
    "ends AS (SELECT n, split_part(line, E'\\t', 1)::int8 AS tli, split_part(line, E'\\t', 2)::pg_lsn AS lsn, "
    "split_part(line, E'\\t', 3) AS reason FROM now, regexp_split_to_table("
    "pg_catalog.pg_read_file('pg_wal/' || tli || '.history', 0, 1000000, true), E'\\n') WITH ORDINALITY l(line, n) "
    "WHERE line ~ '^[0-9]+\\t'), "
    "files AS (SELECT n, tli, lsn, reason, "
    "coalesce(lpad(upper(to_hex(lead(tli) OVER (ORDER BY n))), 8, '0'), (SELECT tli FROM now)) AS next FROM ends) "
    "SELECT tli, pg_catalog.pg_wal_lsn_diff(lsn, '0/0'), "
    "(1000000 * date_part('epoch', (pg_catalog.pg_stat_file('pg_wal/' || next || '.history', "
    "true)).modification))::int8, "
    "reason FROM files ORDER BY n DESC LIMIT 64";

std::optional<ServerStatus> parse_server_status(std::span<const std::string> row) {
    if (row.size() != kStatusColumns || (row[kStatusInRecovery] != "t" && row[kStatusInRecovery] != "f")) {
        return std::nullopt;
    }
    return ServerStatus{.in_recovery = row[kStatusInRecovery] == "t",
                        .receives = row[kStatusReceives] == "t",
                        .may_have_more = row[kStatusMayHaveMore] == "t",
                        .may_promote = row[kStatusMayPromote] == "t",
                        .timeline = number_or_zero<uint32_t>(row[kStatusTimeline]),
                        .system_identifier = number_or_zero<uint64_t>(row[kStatusSystemIdentifier]),
                        .received_lsn = number_or_zero<uint64_t>(row[kStatusReceived]),
                        .replayed_lsn = number_or_zero<uint64_t>(row[kStatusReplayed])};
}

TimelineEnd parse_timeline_end(std::span<const std::string> row) {
    TimelineEnd end;
    if (row.size() == kTimelineColumns) {
        end.timeline = number_or_zero<uint32_t>(row[kEndedTimeline]);
        end.lsn = number_or_zero<uint64_t>(row[kEndLsn]);
        end.time_us = number_or_zero<int64_t>(row[kEndTime]);
        end.reason.set(row[kEndReason]);
    }
    return end;
}

// Before version 15, ALTER SYSTEM was for superusers alone.
const char *configure_privilege_query(int server_version) {
    return server_version < 150000 ? "SELECT pg_catalog.current_setting('is_superuser') = 'on'"
                                   : "SELECT pg_catalog.has_parameter_privilege('primary_conninfo', 'ALTER SYSTEM') "
                                     "AND pg_catalog.has_parameter_privilege('primary_slot_name', 'ALTER SYSTEM') "
                                     "AND pg_catalog.has_function_privilege('pg_catalog.pg_reload_conf()', 'EXECUTE')";
}

const char *const kRoleMembersQuery = "SELECT r.rolname, r.rolname FROM pg_catalog.pg_roles r UNION "
                                      "SELECT u.rolname, r.rolname FROM pg_catalog.pg_auth_members m "
                                      "JOIN pg_catalog.pg_roles u ON u.oid OPERATOR(pg_catalog.=) m.member "
                                      "JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) m.roleid";

std::optional<RoleMembers> parse_role_members(const PGresult &answer) {
    if (PQnfields(&answer) != 2) {
        return std::nullopt;
    }
    RoleMembers members;
    for (int row = 0; row < PQntuples(&answer); row++) {
        members.add(PQgetvalue(&answer, row, 0), PQgetvalue(&answer, row, 1));
    }
    members.sort();
    return members;
}

Result<RoleMembers> fetch_role_members(const Config &config) {
    std::string why = "no node is configured";
    for (const BackendConfig &backend : config.backends) {
        if (backend.removed) {
            continue;
        }
        const ServerLogin login = login_for(LoginPurpose::positions, config, backend);
        const LoginAttempt attempt = log_in(backend, login, 3s);
        if (!attempt.problem.empty()) {
            why = tidy_message(attempt.problem);
            continue;
        }
        const LibpqResult result(PQexec(attempt.connection.get(), kRoleMembersQuery));
        if (auto members =
                PQresultStatus(result.get()) == PGRES_TUPLES_OK ? parse_role_members(*result) : std::nullopt) {
            return std::move(*members);
        }
        why = tidy_message(attempt.connection.error());
    }
    return Error{std::move(why)};
}

} // namespace pgbalancer
