#include "health/position_connection.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "pgclient/connection.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"
#include "shm/node_layout.h"

#include <algorithm>
#include <cstdint>
#include <string_view>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kReopenSpacing = 1s;
constexpr auto kRefusedSpacing = 10s;
constexpr auto kSearchSpacing = 10s;
constexpr auto kDetailsSpacing = 2s;
constexpr auto kSettingsSpacing = 1s;

// ---- The query for the details that monitoring shows ----

// In both queries, {} stands for kServerId, which is also the start time.
//
// This query needs only CONNECT. Members of pg_monitor see more about the server's WAL receivers.
constexpr std::string_view kDetailsQuery =
    "SELECT {}, "
    "(SELECT pg_catalog.bool_or(s.pending_restart) FROM pg_catalog.pg_settings s), "
    "(1000000 OPERATOR(pg_catalog.*) "
    "pg_catalog.date_part('epoch', pg_catalog.pg_last_xact_replay_timestamp()))::pg_catalog.int8, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_is_wal_replay_paused() END, "
    "pg_catalog.current_setting('restore_command') OPERATOR(pg_catalog.<>) '', "
    "r.usename, r.application_name, r.client_addr, r.state, r.sync_state, r.sync_priority, r.pid "
    "FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_replication r ON true";

enum DetailsColumn {
    kPostmasterStart,
    kPendingRestart,
    kReplayedCommit,
    kReplayPaused,
    kHasArchive,
    kReceiverUser,
    kReceiverApplication,
    kReceiverAddress,
    kReceiverState,
    kReceiverSyncState,
    kReceiverSyncPriority,
    kSenderPid,
    kDetailsColumns
};

// Returns empty details if the result is an error or malformed.
NodeDetails parse_details(const PGresult &answer) {
    NodeDetails details;
    const int rows = PQntuples(&answer);
    if (PQresultStatus(&answer) != PGRES_TUPLES_OK || rows < 1 || PQnfields(&answer) != kDetailsColumns) {
        return details;
    }
    const auto text = [&answer](int row, DetailsColumn column) { return result_value(answer, row, column); };
    const auto number = [&text](int row, DetailsColumn column) { return number_or_zero<int64_t>(text(row, column)); };
    details.postmaster_start_us = number(0, kPostmasterStart);
    details.pending_restart = text(0, kPendingRestart) == "t";
    details.replayed_commit_us = number(0, kReplayedCommit);
    details.replay_paused = text(0, kReplayPaused) == "t";
    details.has_archive = text(0, kHasArchive) == "t";
    for (int row = 0; row < rows && details.receivers < kShownReceivers; row++) {
        if (text(row, kSenderPid).empty()) {
            continue; // the outer join's empty row: the server has no WAL sender
        }
        WalReceiver &receiver = details.receiver[details.receivers++];
        receiver.user.set(text(row, kReceiverUser));
        receiver.application_name.set(text(row, kReceiverApplication));
        receiver.address.set(text(row, kReceiverAddress));
        receiver.state.set(text(row, kReceiverState));
        receiver.sync_state.set(text(row, kReceiverSyncState));
        receiver.sync_priority = static_cast<int32_t>(number(row, kReceiverSyncPriority));
    }
    return details;
}

// ---- The query for the WAL position ----

// One query serves primaries and standbys. It needs only CONNECT, but only members of pg_monitor see a standby's
// received timeline and the details in pg_stat_replication.
// Planning the query costs several times as much as running it, so it is prepared once per connection.
//
// A server that has left recovery does not return to it, so no branch of these CASEs can fail. The primary's flush
// position is read last. So a standby missing from the senders has confirmed no commit beyond that position.
constexpr std::string_view kPreparePositionQuery =
    "PREPARE pgbalancer_positions AS "
    "SELECT p.in_recovery, p.inserted, p.wal_file, p.replayed, p.received, p.replay_age, p.page, p.segment, "
    "w.pid, w.status, w.received_tli, r.application_name, r.state, r.sync_state, p.synchronous, "
    "r.flush_lsn, r.pid IS NOT NULL AND r.state IS NULL, "
    "CASE WHEN p.in_recovery THEN NULL ELSE pg_catalog.pg_current_wal_flush_lsn() END, {} "
    "FROM (SELECT pg_catalog.pg_is_in_recovery() AS in_recovery, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN NULL "
    "ELSE pg_catalog.pg_current_wal_insert_lsn() END AS inserted, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN NULL "
    "ELSE pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()) END AS wal_file, "
    "pg_catalog.pg_last_wal_replay_lsn() AS replayed, "
    "pg_catalog.pg_last_wal_receive_lsn() AS received, "
    "pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() "
    "OPERATOR(pg_catalog.-) pg_catalog.pg_last_xact_replay_timestamp()) AS replay_age, "
    "pg_catalog.current_setting('wal_block_size') AS page, "
    "pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')) AS segment, "
    "pg_catalog.current_setting('synchronous_standby_names') AS synchronous) p "
    "LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true "
    "LEFT JOIN pg_catalog.pg_stat_replication r ON true";
const char *const kPositionQuery = "EXECUTE pgbalancer_positions";

enum Column {
    kInRecovery,
    kInserted,
    kWalFile,
    kReplayed,
    kReceived,
    kReplayAge,
    kPage,
    kSegment,
    kReceiverPid,
    kReceiverStatus,
    kReceivedTimeline,
    kApplicationName,
    kState,
    kSyncState,
    kSynchronousNames,
    kSenderFlushed,
    kSenderHidden,
    kFlushed,
    kServer,
    kColumns,
};

// Reads the columns of one row, and remembers whether any of them was malformed.
class Row {
  public:
    Row(const PGresult &answer, int row) : answer_(answer), row_(row) {}

    std::string_view text(Column column) const { return result_value(answer_, row_, column); }
    // These return 0 for NULL. Any other text that cannot be parsed makes good() false.
    template <class T> T number(Column column) { return checked(column, parse_number<T>(text(column))); }
    uint64_t lsn(Column column) { return checked(column, parse_lsn(text(column))); }
    // The first eight hexadecimal digits of a WAL file's name are its timeline.
    uint32_t timeline_of_file(Column column) {
        return checked(column, parse_number<uint32_t>(text(column).substr(0, 8), 16));
    }
    bool good() const { return good_; }

  private:
    template <class T> T checked(Column column, std::optional<T> value) {
        good_ = good_ && (value || text(column).empty());
        return value.value_or(0);
    }

    const PGresult &answer_;
    int row_;
    bool good_ = true;
};

} // namespace

std::optional<PositionSample> parse_position(const PGresult &answer, FunctionSet refused) {
    const int rows = PQntuples(&answer);
    if (rows < 1 || PQnfields(&answer) != kColumns) {
        return std::nullopt;
    }
    Row row(answer, 0);
    const std::string_view in_recovery = row.text(kInRecovery);
    if (in_recovery != "t" && in_recovery != "f") {
        return std::nullopt;
    }
    const WalGeometry wal{.page_bytes = row.number<uint64_t>(kPage), .segment_bytes = row.number<uint64_t>(kSegment)};
    if (wal.page_bytes == 0 || wal.segment_bytes == 0) {
        return std::nullopt;
    }
    PositionSample sample;
    sample.in_recovery = in_recovery == "t";
    sample.servers.add(row.number<uint64_t>(kServer));
    if (sample.in_recovery) {
        sample.lsn = row.lsn(kReplayed);
        sample.received_lsn = without_page_header(row.lsn(kReceived), wal);
        const double age_seconds = row.number<double>(kReplayAge);
        // The age is negative if the standby's clock is behind. Only NULL means that no transaction was replayed.
        if (!row.text(kReplayAge).empty() && age_seconds < 1e12) {
            sample.replay_age_us = static_cast<int64_t>(std::max(age_seconds, 0.0) * 1e6);
        }
        sample.receiver_is_hidden = (refused & ServerFunction::wal_receiver) != 0;
        // A user without pg_monitor sees only the WAL receiver's process ID, and an empty status.
        if (row.text(kReceiverStatus).empty() || row.text(kReceiverStatus) == "streaming") {
            sample.receiver_pid = row.number<int32_t>(kReceiverPid);
            sample.timeline = row.number<uint32_t>(kReceivedTimeline);
        }
    } else {
        sample.lsn = without_page_header(row.lsn(kInserted), wal);
        sample.timeline = row.timeline_of_file(kWalFile);
        const bool is_inserted = (refused & ServerFunction::flush_position) != 0; // see without_functions()
        sample.flushed_lsn = is_inserted ? without_page_header(row.lsn(kFlushed), wal) : row.lsn(kFlushed);
        sample.flushed_pages_only = sample.flushed_lsn % wal.page_bytes == 0 && sample.flushed_lsn < sample.lsn;
        sample.synchronous = parse_synchronous_names(row.text(kSynchronousNames));
        for (int i = 0; i < rows; i++) {
            Row sender(answer, i);
            if (sender.text(kSenderHidden) == "t" && sample.synchronous.lists(sender.text(kApplicationName))) {
                sample.hidden_candidates.emplace_back(sender.text(kApplicationName));
            }
            if (!sender.text(kState).empty()) {
                sample.senders.push_back({.application_name = std::string(sender.text(kApplicationName)),
                                          .state = std::string(sender.text(kState)),
                                          .sync_state = std::string(sender.text(kSyncState)),
                                          .flushed_lsn = sender.lsn(kSenderFlushed)});
            }
        }
    }
    const bool lacks_position =
        (refused & (sample.in_recovery ? ServerFunction::replay_position : ServerFunction::insert_position)) != 0;
    return row.good() && (sample.lsn != 0 || lacks_position) ? std::optional(std::move(sample)) : std::nullopt;
}

// ---- PositionConnection ----

void PositionConnection::configure(std::optional<NodeTarget> target, std::chrono::milliseconds timeout) {
    timeout_ = timeout;
    if (target != target_) {
        close();
        target_ = std::move(target);
        opened_ = not_before_ = 0ns;
    }
}

void PositionConnection::sample_position() {
    const auto now = monotonic_now();
    // The timeout is checked here and not by a deadline, so a late answer still counts until the next sample is due.
    if (connection_.is_busy()) {
        if (now - began_ > timeout_) {
            close();
        }
        return;
    }
    if (!target_ || now < not_before_) {
        return;
    }
    if (connection_.is_idle() && refused_.search_is_due()) {
        search_refused_functions([this] { send_query(); });
    } else if (connection_.is_idle()) {
        send_query();
    } else if (opened_ == 0ns || now - opened_ >= kReopenSpacing) {
        began_ = opened_ = now;
        connection_.open(*target_, NodeConnection::kNoDeadline, [this] { prepare(); });
    }
}

void PositionConnection::prepare() {
    details_due_ = settings_due_ = 0ns;
    connection_.query(without_functions(fmt::format(kPreparePositionQuery, kServerId), refused_.set()),
                      NodeConnection::kNoDeadline, [this](const PGresult &answer) {
                          if (PQresultStatus(&answer) == PGRES_COMMAND_OK && connection_.is_idle()) {
                              send_query();
                          } else {
                              on_position_answer(answer); // reports the error
                          }
                      });
}

void PositionConnection::send_query() {
    began_ = monotonic_now();
    queried_us_ = std::chrono::duration_cast<std::chrono::microseconds>(began_).count();
    if (began_ >= settings_due_) {
        connection_.query(without_functions(kSettingsQuery, refused_.set()), NodeConnection::kNoDeadline,
                          [this](const PGresult &answer) { on_settings_answer(answer); });
    } else {
        connection_.query(kPositionQuery, NodeConnection::kNoDeadline,
                          [this](const PGresult &answer) { on_position_answer(answer); });
    }
}

// After an error, searches for refused functions, unless the last error has just caused a search. Returns true if so.
bool PositionConnection::search_after_error(const PGresult &answer, std::function<void()> otherwise) {
    if (result_sqlstate(answer).empty() || !connection_.is_idle() ||
        (searched_ != 0ns && monotonic_now() - searched_ < kSearchSpacing)) {
        return false;
    }
    searched_ = monotonic_now();
    search_refused_functions(std::move(otherwise));
    return true;
}

// If the server refuses other functions than before, a new connection prepares the position query for them.
void PositionConnection::search_refused_functions(std::function<void()> if_unchanged) {
    began_ = monotonic_now();
    const auto on_done = [this, before = refused_.set(), if_unchanged = std::move(if_unchanged)] {
        if (connection_.is_idle() && refused_.set() == before) {
            if_unchanged();
            return;
        }
        connection_.close();
        opened_ = searched_ = 0ns;
        owner_.on_position_lost(node_);
    };
    refused_.search(connection_, NodeConnection::kNoDeadline, on_done);
}

void PositionConnection::on_settings_answer(const PGresult &answer) {
    if (search_after_error(answer, [this] { send_query(); })) {
        return;
    }
    if (!connection_.is_idle()) {
        owner_.on_position_lost(node_);
        return;
    }
    ServerSettings settings = parse_server_settings(answer);
    settings_due_ = monotonic_now() + (settings.refusal.empty() ? kSettingsSpacing : kRefusedSpacing);
    owner_.on_settings(node_, std::move(settings), queried_us_);
    send_query();
}

// Called right after a position has arrived, so that the details query does not delay the next position.
void PositionConnection::query_details() {
    const auto now = monotonic_now();
    if (connection_.is_idle() && now >= details_due_) {
        details_due_ = now + kDetailsSpacing;
        began_ = now;
        const auto on_result = [this](const PGresult &answer) {
            owner_.on_details(node_, parse_details(answer));
            (void)search_after_error(answer, [] {});
        };
        connection_.query(without_functions(fmt::format(kDetailsQuery, kServerId), refused_.set()),
                          NodeConnection::kNoDeadline, on_result);
    }
}

void PositionConnection::on_position_answer(const PGresult &answer) {
    if (search_after_error(answer, [this] { close(); })) {
        return;
    }
    auto sample = PQresultStatus(&answer) == PGRES_TUPLES_OK ? parse_position(answer, refused_.set()) : std::nullopt;
    if (sample) {
        last_error_.clear();
        sample->queried_us = queried_us_;
        owner_.on_position(node_, *sample);
        query_details();
        return;
    }
    const std::string_view sqlstate = result_sqlstate(answer);
    if (sqlstate.empty() || classify_refusal(sqlstate) == ProbeOutcome::alive) {
        log_error_once(result_error(answer));
    }
    connection_.close();
    owner_.on_position_lost(node_);
}

void PositionConnection::on_failure(const NodeConnection::Failure &failure) {
    // Log only refusals. The health check reports a server that does not answer.
    if (failure.is_refusal()) {
        log_error_once(tidy_message(failure.message));
    }
    owner_.on_position_lost(node_);
}

void PositionConnection::log_error_once(std::string why) {
    if (why == last_error_) {
        not_before_ = monotonic_now() + kRefusedSpacing;
    } else {
        log_at(LogLevel::warning, "node {}: could not read the replication position: {}", id_, why);
        last_error_ = std::move(why);
    }
}

void PositionConnection::close() {
    if (!connection_.is_closed()) {
        connection_.close();
        owner_.on_position_lost(node_);
    }
}

} // namespace pgbalancer
