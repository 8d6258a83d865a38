#include "health/node_probe.h"

#include "common/clock.h"
#include "common/number_text.h"
#include "pgclient/server_text.h"

#include <string_view>
#include <utility>

namespace pgbalancer {

namespace {

constexpr const char *kPlainQuestion = "SELECT pg_catalog.pg_is_in_recovery()";
// A standby's timeline is the newest of three: that of its last restartpoint, of the WAL replayed since, and of the WAL
// being received (if the user may see it). Any user may call the pg_control functions unless that was revoked. A server
// that has left recovery does not return to it, so the CASE cannot fail.
constexpr const char *kQuestion =
    "SELECT pg_catalog.pg_is_in_recovery(), s.system_identifier, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN NULL "
    "ELSE pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()) END, "
    "GREATEST(c.timeline_id, r.min_recovery_end_timeline, w.received_tli), w.pid, w.status "
    "FROM pg_catalog.pg_control_system() s, pg_catalog.pg_control_checkpoint() c, pg_catalog.pg_control_recovery() r "
    "LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true";
constexpr const char *kInsufficientPrivilege = "42501";

enum ProbeColumn {
    kProbedInRecovery,
    kProbedSystemIdentifier,
    kProbedWalFile,
    kProbedTimeline,
    kProbedReceiverPid,
    kProbedReceiverStatus,
    kProbedColumns
};

std::string_view probed_text(const PGresult &answer, ProbeColumn column) { return result_value(answer, 0, column); }

void read_history(const PGresult &answer, NodeProbeResult &result) {
    result.system_identifier = number_or_zero<uint64_t>(probed_text(answer, kProbedSystemIdentifier));
    // The first eight hexadecimal digits of a WAL file's name are its timeline.
    result.timeline = result.in_recovery
                          ? number_or_zero<uint32_t>(probed_text(answer, kProbedTimeline))
                          : number_or_zero<uint32_t>(probed_text(answer, kProbedWalFile).substr(0, 8), 16);
    result.receiver_pid = number_or_zero<int>(probed_text(answer, kProbedReceiverPid));
    if (const std::string_view status = probed_text(answer, kProbedReceiverStatus); !status.empty()) {
        result.streaming = status == "streaming";
    }
}

NodeProbeResult failure_of(std::string error) {
    NodeProbeResult result;
    result.outcome = ProbeOutcome::failed;
    result.error = std::move(error);
    return result;
}

// Converts a failed login into a probe result.
NodeProbeResult refused(const NodeConnection::Failure &failure) {
    NodeProbeResult result;
    result.outcome = classify_refusal(find_sqlstate(failure.message));
    result.error = tidy_message(failure.message);
    // The server asked for a password that pgbalancer lacks. libpq then fails without a SQLSTATE, but the server lives.
    if (result.outcome == ProbeOutcome::failed && failure.needs_password) {
        result.outcome = ProbeOutcome::alive;
    }
    // TLS has failed, or the postmaster cannot fork. Neither has a SQLSTATE.
    if (result.outcome == ProbeOutcome::failed && failure.answered) {
        result.outcome = ProbeOutcome::alive;
        result.admits_nobody = true;
    }
    result.is_full = has_too_many_connections(failure.message);
    result.login_unanswered = result.outcome == ProbeOutcome::failed && failure.accepted;
    return result;
}

NodeProbeResult answered(const PGresult &answer, int server_version) {
    NodeProbeResult result;
    result.server_version = server_version;
    if (PQresultStatus(&answer) == PGRES_TUPLES_OK && PQntuples(&answer) == 1 &&
        (PQnfields(&answer) == 1 || PQnfields(&answer) == kProbedColumns)) {
        const std::string_view value = probed_text(answer, kProbedInRecovery);
        if (value == "t" || value == "f") {
            result.outcome = ProbeOutcome::answered;
            result.in_recovery = value == "t";
            if (PQnfields(&answer) == kProbedColumns) {
                read_history(answer, result);
            }
            return result;
        }
    }
    const std::string_view sqlstate = result_sqlstate(answer);
    result.outcome = sqlstate.empty() ? ProbeOutcome::alive : classify_refusal(sqlstate);
    result.error = tidy_message(PQresultErrorMessage(&answer));
    if (result.error.empty()) {
        result.error = "unexpected answer to the health check's query";
    }
    return result;
}

} // namespace

void NodeProbe::start(const NodeTarget &target, std::chrono::milliseconds timeout) {
    if (!(target == target_)) {
        connection_.close();
        target_ = target;
        plain_ = false;
    }
    running_ = true;
    deadline_ = monotonic_now() + timeout;
    first_turn_.arm<&NodeProbe::on_first_turn>(loop_, std::chrono::microseconds(0), this);
}

void NodeProbe::on_first_turn() {
    if (connection_.is_idle()) {
        kept_ = true;
        ask();
    } else {
        connect();
    }
}

void NodeProbe::connect() {
    kept_ = false;
    connection_.open(target_, deadline_, [this] { ask(); });
}

void NodeProbe::ask() {
    connection_.query(plain_ ? kPlainQuestion : kQuestion, deadline_,
                      [this](const PGresult &answer) { on_result(answer); });
}

void NodeProbe::on_result(const PGresult &answer) {
    if (result_sqlstate(answer) == kInsufficientPrivilege && !plain_ && connection_.is_idle()) {
        plain_ = true;
        ask();
        return;
    }
    NodeProbeResult result = answered(answer, connection_.server_version());
    result.address = connection_.address();
    if (result.outcome == ProbeOutcome::starting) {
        give_up_connection(result);
    } else {
        finish(result);
    }
}

void NodeProbe::on_failure(const NodeConnection::Failure &failure) {
    const bool during_login = failure.during == NodeConnection::Stage::connecting;
    if (failure.timed_out) {
        NodeProbeResult result =
            failure_of(during_login ? "the login timed out" : "the health check's query timed out");
        result.login_unanswered = during_login;
        finish(std::move(result));
    } else if (during_login) {
        finish(refused(failure));
    } else if (failure.during == NodeConnection::Stage::querying) {
        give_up_connection(failure_of(tidy_message(failure.message)));
    } else if (!running_) {
        // If a probe has just begun, no report is needed: the probe finds the connection closed and opens a new one.
        owner_.on_probe_connection_lost();
    }
}

void NodeProbe::give_up_connection(const NodeProbeResult &result) {
    connection_.close();
    if (kept_) {
        connect();
    } else {
        finish(result);
    }
}

void NodeProbe::finish(NodeProbeResult result) {
    first_turn_.disarm();
    running_ = false;
    result.new_connection = !kept_;
    owner_.on_probe_result(result);
}

} // namespace pgbalancer
