#include "health/replication/position_connection.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "pgclient/connection.h"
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

constexpr const char *kWasReloadedQuery = "SELECT pg_catalog.pg_conf_load_time() OPERATOR(pg_catalog.>) backend_start "
                                          "FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid())";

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
    "pg_catalog.date_part('epoch', "
    "pg_catalog.current_setting('recovery_min_apply_delay')::pg_catalog.interval)::pg_catalog.int8, "
    "pg_catalog.current_setting('max_connections'), "
    "r.usename, r.application_name, r.client_addr, r.state, r.sync_state, r.sync_priority, r.pid "
    "FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_replication r ON true";

enum DetailsColumn {
    kPostmasterStart,
    kPendingRestart,
    kReplayedCommit,
    kReplayPaused,
    kHasArchive,
    kApplyDelay,
    kMaxConnections,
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
    details.apply_delay_ms = int64_t{1000} * number_or_zero<int32_t>(text(0, kApplyDelay));
    details.has_archive = text(0, kHasArchive) == "t";
    details.max_connections = static_cast<int32_t>(number(0, kMaxConnections));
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
    "CASE WHEN p.in_recovery THEN NULL ELSE pg_catalog.pg_current_wal_flush_lsn() END, {}, "
    "pg_catalog.current_setting('hot_standby_feedback') "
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
    "LEFT JOIN pg_catalog.pg_stat_replication r ON true; "
    "PREPARE pgbalancer_inserted AS SELECT pg_catalog.pg_current_wal_insert_lsn(), "
    "pg_catalog.pg_current_wal_flush_lsn()";
// The function costs less than its view, pg_stat_wal_receiver.
constexpr std::string_view kPrepareReplayedQuery =
    "; PREPARE pgbalancer_replayed AS SELECT pg_catalog.pg_last_wal_replay_lsn(), "
    "(pg_catalog.pg_stat_get_wal_receiver()).pid, (pg_catalog.pg_stat_get_wal_receiver()).received_tli";
const char *const kPositionQuery = "EXECUTE pgbalancer_positions";
const char *const kInsertedQuery = "pgbalancer_inserted";
const char *const kReplayedQuery = "pgbalancer_replayed";
bool is_lsn_query(const char *query) { return query == kInsertedQuery || query == kReplayedQuery; }
// On a standby, only the replay can request this lock on a relation.
const char *const kReplayLocksQuery = "SELECT FROM pg_catalog.pg_locks WHERE NOT granted AND relation IS NOT NULL "
                                      "AND mode OPERATOR(pg_catalog.=) 'AccessExclusiveLock'";
// The highest lag of all of Aurora's readers, since a reader endpoint may lead to any of them. NULL if this reader's
// own lag is unknown. A row that has not been updated for five minutes belongs to an instance that is gone.
const char *const kAuroraLagQuery =
    "SELECT CASE WHEN pg_catalog.bool_or(server_id OPERATOR(pg_catalog.=) pg_catalog.aurora_db_instance_identifier()) "
    "THEN pg_catalog.max(replica_lag_in_msec)::pg_catalog.int8 END "
    "FROM pg_catalog.aurora_replica_status() WHERE replica_lag_in_msec IS NOT NULL "
    "AND ((pg_catalog.now() OPERATOR(pg_catalog.-) last_update_timestamp) OPERATOR(pg_catalog.>) '5 min') IS NOT TRUE";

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
    kFeedback,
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

std::vector<WalSenderRow> parse_senders(const PGresult &answer) {
    std::vector<WalSenderRow> senders;
    for (int i = 0; i < PQntuples(&answer); i++) {
        if (Row sender(answer, i); !sender.text(kState).empty()) {
            senders.push_back({.application_name = std::string(sender.text(kApplicationName)),
                               .state = std::string(sender.text(kState)),
                               .sync_state = std::string(sender.text(kSyncState)),
                               .flushed_lsn = sender.lsn(kSenderFlushed)});
        }
    }
    return senders;
}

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
    sample.wal = wal;
    sample.servers.add(row.number<uint64_t>(kServer));
    if (sample.in_recovery) {
        sample.lsn = row.lsn(kReplayed);
        sample.cancels_reads = row.text(kFeedback) == "off";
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
            sample.has_senders |= sender.text(kSenderHidden) == "t" || !sender.text(kState).empty();
            if (sender.text(kSenderHidden) == "t" && sample.synchronous.lists(sender.text(kApplicationName))) {
                sample.hidden_candidates.emplace_back(sender.text(kApplicationName));
            }
        }
    }
    sample.senders = parse_senders(answer);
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
        position_is_due_ = is_asking_;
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
    std::string text = fmt::format(kPreparePositionQuery, kServerId);
    if ((refused_.set() & ServerFunction::wal_receiver) == 0) {
        text += kPrepareReplayedQuery;
    }
    connection_.query(without_functions(std::move(text), refused_.set()), NodeConnection::kNoDeadline,
                      [this](const PGresult &answer) {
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
        on_lost();
    };
    refused_.search(connection_, NodeConnection::kNoDeadline, on_done);
}

void PositionConnection::on_settings_answer(const PGresult &answer) {
    if (search_after_error(answer, [this] { send_query(); })) {
        return;
    }
    if (!connection_.is_idle()) {
        on_lost();
        return;
    }
    ServerSettings settings = parse_server_settings(answer);
    if (!settings.has_citus()) {
        report_settings(std::move(settings));
        return;
    }
    connection_.query(kWasReloadedQuery, NodeConnection::kNoDeadline, [this, settings](const PGresult &reloaded) {
        if (!connection_.is_idle() || result_single_row(reloaded) == std::vector<std::string>{"t"}) {
            connection_.close();
            on_lost();
        } else {
            report_settings(settings);
        }
    });
}

void PositionConnection::report_settings(ServerSettings settings) {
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
            if (!connection_.is_idle()) {
                on_lost();
                return;
            }
            owner_.on_details(node_, parse_details(answer));
            (void)search_after_error(answer, [this] { send_next(); });
            send_next();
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
        check_replay_locks(*sample);
        check_aurora_lag(*sample);
        last_ = sample;
        owner_.on_position(node_, *sample);
        query_details();
        send_next();
        return;
    }
    const std::string_view sqlstate = result_sqlstate(answer);
    if (sqlstate.empty() || classify_refusal(sqlstate) == CheckOutcome::alive) {
        log_error_once(result_error(answer));
    }
    connection_.close();
    on_lost();
}

// Asks a standby whose replay has not moved since the last sample whether it waits for a lock. Until the answer
// arrives, the earlier answer holds.
void PositionConnection::check_replay_locks(PositionSample &sample) {
    if (!last_ || sample.lsn != last_->lsn || sample.received_lsn <= sample.lsn || locks_are_refused_) {
        return;
    }
    sample.replay_is_blocked = last_->replay_is_blocked;
    questions_.push_back({kReplayLocksQuery, [this](const PGresult &answer) {
                              locks_are_refused_ = PQresultStatus(&answer) != PGRES_TUPLES_OK;
                              last_->replay_is_blocked = PQntuples(&answer) > 0;
                          }});
}

// Asks a standby without a replay position for the lag that Aurora reports. The answer goes into the next sample.
void PositionConnection::check_aurora_lag(PositionSample &sample) {
    aurora_lag_due_ = last_ ? aurora_lag_due_ : 0ns; // a new connection may lead to another kind of server
    if (!sample.in_recovery || sample.lsn != 0 || monotonic_now() < aurora_lag_due_) {
        return;
    }
    sample.reported_lag_us = last_ ? last_->reported_lag_us : -1;
    const auto on_answer = [this](const PGresult &answer) {
        const bool has_value = PQntuples(&answer) == 1 && PQnfields(&answer) == 1;
        const auto lag_ms = has_value ? parse_number<uint32_t>(result_value(answer, 0, 0)) : std::nullopt;
        last_->reported_lag_us = lag_ms ? int64_t{1000} * *lag_ms : -1;
        if (result_sqlstate(answer) == "42883") { // undefined function: this is not Aurora
            aurora_lag_due_ = std::chrono::nanoseconds::max();
        } else if (!has_value) {
            aurora_lag_due_ = monotonic_now() + kRefusedSpacing;
        }
    };
    if (std::ranges::count(questions_, kAuroraLagQuery, &Question::query) == 0) {
        questions_.push_back({kAuroraLagQuery, on_answer});
    }
}

// ---- Queries between the samples ----

void PositionConnection::sample_lsn() {
    if (!last_ || last_->lsn == 0 || last_->receiver_is_hidden) {
        return;
    }
    ask(last_->in_recovery ? kReplayedQuery : kInsertedQuery, [this](const PGresult &answer) {
        if (PQntuples(&answer) != 1 || PQnfields(&answer) != (last_->in_recovery ? 3 : 2)) {
            return;
        }
        const std::optional<uint64_t> lsn = parse_lsn(result_value(answer, 0, 0));
        if (lsn && !last_->in_recovery) {
            const uint64_t flushed_lsn = parse_lsn(result_value(answer, 0, 1)).value_or(*lsn);
            owner_.on_lsn(node_, {.queried_us = queried_us_,
                                  .lsn = without_page_header(*lsn, last_->wal),
                                  .flushed_lsn = without_page_header(flushed_lsn, last_->wal)});
        } else if (lsn && number_or_zero<int32_t>(result_value(answer, 0, 1)) == last_->receiver_pid &&
                   number_or_zero<uint32_t>(result_value(answer, 0, 2)) == last_->timeline) {
            owner_.on_lsn(node_, {.queried_us = queried_us_, .lsn = *lsn});
        }
    });
}

bool PositionConnection::awaits_lsn() const { return std::ranges::any_of(questions_, is_lsn_query, &Question::query); }

void PositionConnection::ask(const char *query, NodeConnection::OnResult on_answer) {
    if (last_ && !std::ranges::contains(questions_, query, &Question::query)) {
        questions_.push_back({query, std::move(on_answer)});
        send_next();
    }
}

void PositionConnection::send_next() {
    if (connection_.is_idle() && std::exchange(position_is_due_, false)) {
        sample_position();
    }
    if (!connection_.is_idle() || questions_.empty()) {
        return;
    }
    is_asking_ = true;
    began_ = monotonic_now();
    queried_us_ = std::chrono::duration_cast<std::chrono::microseconds>(began_).count();
    const auto on_result = [this](const PGresult &answer) {
        if (!connection_.is_idle()) {
            on_lost();
            return;
        }
        const NodeConnection::OnResult on_answer = std::move(questions_.front().on_answer);
        questions_.pop_front();
        is_asking_ = false;
        on_answer(answer);
        send_next();
    };
    if (const char *query = questions_.front().query; is_lsn_query(query)) {
        connection_.run_prepared(query, NodeConnection::kNoDeadline, on_result);
    } else {
        connection_.query(query, NodeConnection::kNoDeadline, on_result);
    }
}

// ---- Failures ----

void PositionConnection::on_lost() {
    last_.reset();
    questions_.clear();
    is_asking_ = position_is_due_ = locks_are_refused_ = false;
    owner_.on_position_lost(node_);
}

void PositionConnection::on_failure(const NodeConnection::Failure &failure) {
    // Log only refusals. The health check reports a server that does not answer.
    if (failure.is_refusal()) {
        log_error_once(tidy_message(failure.message));
    }
    on_lost();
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
        on_lost();
    }
}

} // namespace pgbalancer
