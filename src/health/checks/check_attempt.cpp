#include "health/checks/check_attempt.h"

#include "common/clock.h"
#include "common/text.h"
#include "pgclient/server_text.h"

#include <fmt/core.h>
#include <string_view>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// A standby's timeline is the newest of three: that of its last restartpoint, of the WAL replayed since, and of the WAL
// being received (if the user may see it). Any user may call the pg_control functions unless that was revoked. A server
// that has left recovery does not return to it, so the CASE cannot fail. A primary has a receive position only if it
// was promoted since its start, and its replay position is then where its timeline begins. {} stands for kServerId.
//
// A primary's snapshot lacks a commit that waits for a synchronous standby, although other standbys may show it. So
// age() adds the transaction IDs that have been assigned after the snapshot's xmax. It assigns none itself.
constexpr std::string_view kCheckQuery =
    "SELECT pg_catalog.pg_is_in_recovery(), s.system_identifier, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN NULL "
    "ELSE pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()) END, "
    "GREATEST(c.timeline_id, r.min_recovery_end_timeline, w.received_tli), w.pid, w.status, {}, "
    "pg_catalog.current_setting('synchronous_standby_names'), "
    "pg_catalog.pg_wal_lsn_diff(CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() "
    "ELSE pg_catalog.pg_current_wal_flush_lsn() END, '0/0'), "
    "CASE WHEN pg_catalog.pg_last_wal_receive_lsn() IS NOT NULL "
    "THEN pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_replay_lsn(), '0/0') END, "
    "t.x + CASE WHEN pg_catalog.pg_is_in_recovery() THEN 0 ELSE t.later END, w.sender_host, w.sender_port "
    "FROM (SELECT x, pg_catalog.age((x % 4294967296)::pg_catalog.text::pg_catalog.xid) AS later "
    "FROM pg_catalog.txid_snapshot_xmax(pg_catalog.txid_current_snapshot()) x) t, "
    "pg_catalog.pg_control_system() s, pg_catalog.pg_control_checkpoint() c, pg_catalog.pg_control_recovery() r "
    "LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true";

enum CheckColumn {
    kCheckedInRecovery,
    kCheckedSystemIdentifier,
    kCheckedWalFile,
    kCheckedTimeline,
    kCheckedReceiverPid,
    kCheckedReceiverStatus,
    kCheckedServer,
    kCheckedSynchronousNames,
    kCheckedPosition,
    kCheckedPromotion,
    kCheckedNextXid,
    kCheckedSourceHost,
    kCheckedSourcePort,
    kCheckedColumns
};

void read_history(const PGresult &answer, AttemptResult &result) {
    result.system_identifier = number_or_zero<uint64_t>(result_value(answer, 0, kCheckedSystemIdentifier));
    // The first eight hexadecimal digits of a WAL file's name are its timeline.
    result.timeline = result.in_recovery
                          ? number_or_zero<uint32_t>(result_value(answer, 0, kCheckedTimeline))
                          : number_or_zero<uint32_t>(result_value(answer, 0, kCheckedWalFile).substr(0, 8), 16);
    result.lsn = number_or_zero<uint64_t>(result_value(answer, 0, kCheckedPosition));
    result.promoted_lsn = result.in_recovery ? 0 : number_or_zero<uint64_t>(result_value(answer, 0, kCheckedPromotion));
    result.next_xid = number_or_zero<uint64_t>(result_value(answer, 0, kCheckedNextXid));
    result.server = number_or_zero<uint64_t>(result_value(answer, 0, kCheckedServer));
    result.receiver_pid = number_or_zero<int>(result_value(answer, 0, kCheckedReceiverPid));
    if (const std::string_view status = result_value(answer, 0, kCheckedReceiverStatus); !status.empty()) {
        result.streaming = status == "streaming";
    }
    if (result.streaming == true) {
        result.source.host.set(result_value(answer, 0, kCheckedSourceHost));
        result.source.port = number_or_zero<uint16_t>(result_value(answer, 0, kCheckedSourcePort));
    }
    if (PQgetisnull(&answer, 0, kCheckedSynchronousNames) == 0) { // NULL if current_setting() is refused
        const bool waits = parse_synchronous_names(result_value(answer, 0, kCheckedSynchronousNames)).needed > 0;
        result.replication = waits ? ReplicationMode::synchronous : ReplicationMode::asynchronous;
    }
}

// A control file may name the former timeline for minutes after a failover. So it counts only if it is read in full,
// and the WAL receiver or the replay position can show that the standby follows the primary.
bool hides_standby_timeline(FunctionSet refused) {
    constexpr FunctionSet kOtherEvidence = ServerFunction::wal_receiver | ServerFunction::replay_position;
    return (refused & (ServerFunction::control_checkpoint | ServerFunction::control_recovery)) != 0 ||
           (refused & kOtherEvidence) == kOtherEvidence;
}

AttemptResult failure_of(std::string error) { return {.outcome = CheckOutcome::failed, .error = std::move(error)}; }

// Converts a failed login into an attempt result.
AttemptResult refused(const NodeConnection::Failure &failure) {
    AttemptResult result{.outcome = classify_refusal(find_sqlstate(failure.message)),
                         .address = failure.address,
                         .error = tidy_message(failure.message)};
    // The server asked for a password that pgbalancer lacks. libpq then fails without a SQLSTATE, but the server lives.
    if (result.outcome == CheckOutcome::failed && failure.needs_password) {
        result.outcome = CheckOutcome::alive;
    }
    // TLS has failed, or the postmaster cannot fork. Neither has a SQLSTATE.
    if (result.outcome == CheckOutcome::failed && failure.answered) {
        result.outcome = CheckOutcome::alive;
        result.refuses_all_users = true;
    }
    result.is_full = has_too_many_connections(failure.message);
    result.login_unanswered = result.outcome == CheckOutcome::failed && failure.accepted;
    return result;
}

// Converts the result of the attempt's query into an attempt result.
AttemptResult answered(const PGresult &answer, int server_version) {
    AttemptResult result{.server_version = server_version};
    if (PQresultStatus(&answer) == PGRES_TUPLES_OK && PQntuples(&answer) == 1 &&
        (PQnfields(&answer) == 1 || PQnfields(&answer) == kCheckedColumns)) {
        const std::string_view value = result_value(answer, 0, kCheckedInRecovery);
        if (value == "t" || value == "f") {
            result.outcome = CheckOutcome::answered;
            result.in_recovery = value == "t";
            if (PQnfields(&answer) == kCheckedColumns) {
                read_history(answer, result);
            }
            return result;
        }
    }
    const std::string_view sqlstate = result_sqlstate(answer);
    result.outcome = sqlstate.empty() ? CheckOutcome::alive : classify_refusal(sqlstate);
    result.error = tidy_message(PQresultErrorMessage(&answer));
    if (result.error.empty()) {
        result.error = "unexpected answer to the health check's query";
    }
    return result;
}

} // namespace

CheckAttempt::CheckAttempt(EventLoop &loop, std::function<void(const AttemptResult &)> on_result,
                           std::function<void()> on_connection_lost)
    : loop_(loop), on_result_(std::move(on_result)), on_connection_lost_(std::move(on_connection_lost)),
      connection_(loop, "pgbalancer health", [this](const auto &failure) { on_failure(failure); }) {}

void CheckAttempt::start(const NodeTarget &target, std::chrono::milliseconds timeout) {
    if (!(target == target_)) {
        connection_.close();
        target_ = target;
    }
    has_searched_ = false;
    running_ = true;
    deadline_ = monotonic_now() + timeout;
    first_turn_.arm<&CheckAttempt::on_first_turn>(loop_, 0us, this);
}

void CheckAttempt::stop() {
    first_turn_.disarm();
    connection_.close();
    running_ = false;
}

void CheckAttempt::on_first_turn() {
    if (connection_.is_idle()) {
        reused_connection_ = true;
        send_query();
    } else {
        connect();
    }
}

void CheckAttempt::connect() {
    reused_connection_ = false;
    connection_.open(target_, deadline_, [this] { send_query(); });
}

void CheckAttempt::send_query() {
    if (!has_searched_ && refused_.search_is_due()) {
        search_refused_functions();
        return;
    }
    connection_.query(without_functions(fmt::format(kCheckQuery, kServerId), refused_.set()), deadline_,
                      [this](const PGresult &answer) { on_query_result(answer); });
}

void CheckAttempt::search_refused_functions() {
    has_searched_ = true;
    refused_.search(connection_, deadline_, [this] {
        if (connection_.is_idle()) {
            send_query();
        } else {
            abandon_connection(failure_of("the server closed the connection during the health check"));
        }
    });
}

void CheckAttempt::on_query_result(const PGresult &answer) {
    if (!result_sqlstate(answer).empty() && !has_searched_ && connection_.is_idle()) {
        search_refused_functions();
        return;
    }
    AttemptResult result = answered(answer, connection_.server_version());
    result.address = connection_.address();
    result.refused = refused_.set();
    if (result.in_recovery && hides_standby_timeline(result.refused)) {
        result.timeline = 0;
    }
    // The insert position stands in for a refused flush position, but a crash can take it back.
    if (!result.in_recovery && (result.refused & ServerFunction::flush_position) != 0) {
        result.lsn = 0;
    }
    if (result.outcome == CheckOutcome::starting) {
        abandon_connection(result);
    } else {
        finish(result);
    }
}

void CheckAttempt::on_failure(const NodeConnection::Failure &failure) {
    const bool during_login = failure.during == NodeConnection::Stage::connecting;
    if (failure.timed_out) {
        AttemptResult result = failure_of(during_login ? "the login timed out" : "the health check's query timed out");
        result.login_unanswered = during_login;
        finish(std::move(result));
    } else if (during_login) {
        finish(refused(failure));
    } else if (failure.during == NodeConnection::Stage::querying) {
        abandon_connection(failure_of(tidy_message(failure.message)));
    } else if (!running_) {
        // If an attempt has just begun, no report is needed: the attempt finds the connection closed and opens a new
        // one.
        on_connection_lost_();
    }
}

void CheckAttempt::abandon_connection(const AttemptResult &result) {
    connection_.close();
    if (reused_connection_) {
        connect();
    } else {
        finish(result);
    }
}

void CheckAttempt::finish(AttemptResult result) {
    first_turn_.disarm();
    running_ = false;
    result.new_connection = !reused_connection_;
    on_result_(result);
}

} // namespace pgbalancer
