#include "health/replication/history_checker.h"

#include "common/clock.h"
#include "common/text.h"
#include "pgclient/conninfo.h"
#include "pgclient/logins.h"
#include "pgclient/optional_functions.h"

#include <algorithm>
#include <fmt/core.h>
#include <string_view>

namespace pgbalancer {

namespace {

// Smallest WAL segment size. Two different histories may both end at a segment boundary, as with archive_timeout.
constexpr uint64_t kSmallestSegmentBytes = 1 << 20;
constexpr std::chrono::milliseconds kHistoryPeriod{200};
constexpr int64_t kLongestComparisonPauseUs = 10'000'000;

enum StandbyWalColumn : size_t {
    kOwnReplayed,
    kOwnReceived,
    kOwnCheckpoint,
    kOwnTimeline,
    kOwnLastBytes,
    kOwnConninfo,
    kOwnSlot,
    kOwnHasArchive,
    kOwnReplayWaits,
    kOwnColumns
};

enum PrimaryWalColumn : size_t {
    kSourceFlushed,
    kSourceLastBytes,
    kSourceRecord,     // the primary's record at the position of the standby's checkpoint
    kSourceCheckpoint, // the primary's record at the position of its own checkpoint
    kSourceHasSegment,
    kSourceHasSlot,
    kSourceColumns
};

// The statements use unqualified function names, so the connection sets search_path.
constexpr const char *kWalComparisonOptions = "-c search_path=pg_catalog";

constexpr const char *kWalFiles =
    "WITH files AS MATERIALIZED (SELECT name FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'), "
    "sizes AS (SELECT bytes_per_wal_segment::int8 AS segment, wal_block_size AS page FROM pg_control_init()) ";

std::string lsn_number(const std::string &lsn) { return fmt::format("pg_wal_lsn_diff({}, '0/0')::int8", lsn); }

// Returns a FROM clause for the WAL files, of all timelines, whose segment contains the position `at`.
std::string files_at(const std::string &at) {
    return fmt::format(" FROM files WHERE substr(name, 9) = upper(lpad(to_hex({0} >> 32), 8, '0') || "
                       "lpad(to_hex(({0} & 4294967295) / segment), 8, '0'))",
                       at);
}

std::string hex_at(const std::string &at, int bytes) {
    return fmt::format("encode(pg_read_binary_file('pg_wal/' || name, {} % segment, {}, true), 'hex')", at, bytes);
}

// SQL for the 64 bytes before `at`. Yields NULL if `at` is in the first 128 bytes of a segment. A segment begins with a
// header and the previous one may end with zeros; neither identifies a history.
std::string last_bytes_before(const std::string &at, const std::string &before, const std::string &after) {
    return fmt::format("(SELECT {}{}{}{} AND {} % segment >= 128", before, hex_at("(" + at + " - 64)", 64), after,
                       files_at(at), at);
}

// Selects the newest timeline's file. In a timeline's first segment, that file starts as a copy of the former one.
constexpr const char *kNewestFile = " ORDER BY name DESC LIMIT 1)";

// SQL for the record header at `at` and the byte after it. Yields NULL if a page header interrupts these bytes.
std::string record_at(const std::string &at) {
    return fmt::format("(SELECT {}{} AND {} % page <= page - 32{}", hex_at(at, 25), files_at(at), at, kNewestFile);
}

// See XLogRecord in PostgreSQL's access/xlogrecord.h. Byte 16 is XLOG_CHECKPOINT_SHUTDOWN or XLOG_CHECKPOINT_ONLINE,
// byte 17 is RM_XLOG_ID, and byte 24 is XLR_BLOCK_ID_DATA_SHORT.
bool is_checkpoint(std::string_view hex) {
    return hex.size() == 50 && (hex.substr(32, 4) == "0000" || hex.substr(32, 4) == "1000") && hex.ends_with("ff");
}

uint64_t next_needed(const StandbyWal &standby) { return std::max(standby.replayed_lsn, standby.received_lsn); }

std::string standby_wal_query() {
    return fmt::format(
        "{}SELECT replayed, received, (SELECT {} FROM pg_control_checkpoint()), "
        "(SELECT max(substr(name, 1, 8)) FROM files), {}), current_setting('primary_conninfo'), "
        "current_setting('primary_slot_name'), current_setting('restore_command') <> '', received > replayed AND "
        "(pg_is_wal_replay_paused() OR current_setting('recovery_min_apply_delay') <> '0') "
        "FROM sizes, (SELECT {} AS replayed, {} AS received OFFSET 0) positions WHERE pg_is_in_recovery()",
        kWalFiles, lsn_number("checkpoint_lsn"), last_bytes_before("replayed", "string_agg(", ", ' ')"),
        lsn_number("pg_last_wal_replay_lsn()"), lsn_number("pg_last_wal_receive_lsn()"));
}

// Parses the result of standby_wal_query(). Returns nullopt if `row` is malformed or the server is not a standby.
std::optional<StandbyWal> parse_standby_wal(std::span<const std::string> row) {
    if (row.size() != kOwnColumns || number_or_zero<uint64_t>(row[kOwnReplayed]) == 0) {
        return std::nullopt;
    }
    return StandbyWal{.replayed_lsn = number_or_zero<uint64_t>(row[kOwnReplayed]),
                      .received_lsn = number_or_zero<uint64_t>(row[kOwnReceived]),
                      .checkpoint_lsn = number_or_zero<uint64_t>(row[kOwnCheckpoint]),
                      .timeline = number_or_zero<uint32_t>(row[kOwnTimeline], 16),
                      .last_bytes = row[kOwnLastBytes],
                      .conninfo = row[kOwnConninfo],
                      .slot = row[kOwnSlot],
                      .has_archive = row[kOwnHasArchive] == "t",
                      .replay_waits = row[kOwnReplayWaits] == "t"};
}

// The receive position falls back while a new timeline's first segment arrives, and only that part can be compared.
constexpr const char *kLeadersWalEnd = "coalesce(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())";

// Returns the query for the primary. Its parameters come from primary_wal_values(). The address may already lead to
// another server than the one with the id `server` (0 = not known). That server returns no row.
std::string primary_wal_query(uint64_t server, bool is_standby_leader) {
    return fmt::format("{}SELECT {}, {}{}, {}, {}, EXISTS (SELECT{}), "
                       "EXISTS (SELECT FROM pg_replication_slots WHERE slot_name::text = $4::text) "
                       "FROM sizes, (SELECT {} AS own FROM pg_control_checkpoint()) last WHERE {}pg_is_in_recovery(){}",
                       kWalFiles, lsn_number(is_standby_leader ? kLeadersWalEnd : "pg_current_wal_flush_lsn()"),
                       last_bytes_before("$1::int8", "", ""), kNewestFile, record_at("$2::int8"), record_at("own"),
                       files_at("$3::int8"), lsn_number("checkpoint_lsn"), is_standby_leader ? "" : "NOT ",
                       server == 0 ? "" : fmt::format(" AND {} = {}", kServerId, server));
}

std::vector<std::string> primary_wal_values(const StandbyWal &standby) {
    return {std::to_string(standby.replayed_lsn), std::to_string(standby.checkpoint_lsn),
            std::to_string(next_needed(standby)), standby.slot};
}

// Returns true if the supervisor has accepted the server that has answered the primary's health check.
bool is_accepted(const SharedState &shared, int primary, const NodeObservation &seen) {
    NodeSnapshot node;
    return seen.server == 0 ||
           (shared.read_node(primary, node) && node.server == seen.server && node.fault == NodeFault::none);
}

bool is_reached_at(const BackendConfig &backend, const ServerAddress &address) {
    const int port = backend.replication_port != 0 ? backend.replication_port : backend.port;
    return !backend.removed && address.port == port &&
           address.host == (backend.replication_hostname.empty() ? backend.hostname : backend.replication_hostname);
}

} // namespace

std::optional<WalComparison> compare_wal(const StandbyWal &standby, std::span<const std::string> row,
                                         bool of_standby_leader) {
    const uint64_t flushed = row.size() == kSourceColumns ? number_or_zero<uint64_t>(row[kSourceFlushed]) : 0;
    if (flushed == 0) {
        return std::nullopt;
    }
    // If the primary's own checkpoint does not look like one, its files are encrypted or have an unknown format.
    const bool readable = is_checkpoint(row[kSourceCheckpoint]);
    const bool other_bytes = !standby.last_bytes.empty() && !standby.last_bytes.contains(row[kSourceLastBytes]);
    const bool other_record = !row[kSourceRecord].empty() && !is_checkpoint(row[kSourceRecord]);
    return WalComparison{.differs = standby.replayed_lsn > flushed ? !of_standby_leader
                                                                   : readable && (other_bytes || other_record),
                         .caught_up = standby.replayed_lsn == flushed,
                         .wal_gone = next_needed(standby) < flushed && row[kSourceHasSegment] == "f",
                         .slot_missing = !standby.slot.empty() && row[kSourceHasSlot] == "f"};
}

// ---- HistoryEvidence ----

// A standby's newer timeline proves divergence only if a later check still finds the primary on the older one. The
// primary may have stopped just before another server was promoted.
void HistoryEvidence::take_checks(const NodeObservation &standby, const NodeObservation &primary) {
    checked_timeline_ = standby.timeline;
    if (timeline_ == 0 || standby.timeline <= timeline_ || of_standby_leader_) {
        newer_since_us_ = 0;
    } else if (newer_since_us_ == 0) {
        newer_since_us_ = standby.last_check_us;
    } else if (primary.last_check_us - primary.last_duration_us > newer_since_us_) {
        diverged_ = true;
    }
}

void HistoryEvidence::take_positions(const NodePosition &standby, const NodePosition &primary, int64_t now_us) {
    if (standby.sampled_monotonic_us < began_us_ || primary.sampled_monotonic_us < began_us_ || standby.lsn == 0 ||
        primary.flushed_lsn == 0) {
        return;
    }
    // The standby is ahead only if the primary was asked after the standby had answered.
    if (primary.sampled_monotonic_us > marked_us_ && !of_standby_leader_) {
        diverged_ = diverged_ || marked_lsn_ > primary.lsn;
        marked_lsn_ = standby.lsn;
        marked_us_ = now_us;
    }
    if (standby.lsn == primary.flushed_lsn && standby.lsn % kSmallestSegmentBytes != 0) {
        caught_up_us_ = now_us;
    }
    take_replay(standby.lsn, standby.received_lsn);
}

void HistoryEvidence::take_comparison(const StandbyWal &standby, const WalComparison &comparison, int64_t now_us) {
    file_timeline_ = standby.timeline;
    diverged_ = diverged_ || comparison.differs;
    caught_up_us_ = comparison.caught_up ? now_us : caught_up_us_;
    take_replay(standby.replayed_lsn, standby.received_lsn);
}

// Replay counts only once the standby has a receive position. Before that it replays its own files, of any history.
void HistoryEvidence::take_replay(uint64_t replayed_lsn, uint64_t received_lsn) {
    if (received_lsn != 0) {
        first_lsn_ = first_lsn_ == 0 ? replayed_lsn : first_lsn_;
        has_advanced_ = has_advanced_ || replayed_lsn > first_lsn_;
    }
}

HistoryVerdict HistoryEvidence::verdict() const {
    if (diverged_) {
        return HistoryVerdict::diverged;
    }
    const bool caught_up = caught_up_us_ != 0;
    if (checked_timeline_ == timeline_ || file_timeline_ == timeline_ || checked_timeline_ == 0 || timeline_ == 0) {
        return caught_up || has_advanced_ ? HistoryVerdict::follows : HistoryVerdict::same_number;
    }
    // A restarted standby leader that receives nothing may show an earlier timeline than it is on.
    const bool is_hidden = checked_timeline_ < timeline_ ? file_timeline_ == 0 : of_standby_leader_;
    return caught_up && is_hidden ? HistoryVerdict::follows : HistoryVerdict::unknown;
}

// ---- HistoryChecker ----

HistoryChecker::HistoryChecker(EventLoop &loop, const SharedState &shared, const AddressBook &addresses,
                               const Config &config, int index, NodeChecker &checker)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), index_(index), checker_(checker),
      connection_(loop, "pgbalancer history", [this](const auto &) { end_comparison(); }, kWalComparisonOptions) {
    period_.arm<&HistoryChecker::poll>(loop_, kHistoryPeriod, this, true);
}

void HistoryChecker::check_soon() { soon_.arm<&HistoryChecker::poll>(loop_, std::chrono::microseconds(0), this); }

void HistoryChecker::poll() {
    const int primary = shared_.primary_node();
    const NodeObservation &seen = checker_.observation();
    NodeObservation source;
    const bool has_standby_leader = shared_.has_standby_leader();
    if (has_standby_leader && primary == index_) {
        connection_.close();
        checker_.note_history({});
        return;
    }
    // Without a primary to compare with, the last result stays.
    if (primary < 0 || primary >= static_cast<int>(config_.backends.size()) || !checker_.concluded() ||
        seen.outcome != CheckOutcome::answered || !seen.in_recovery || !shared_.read_observation(primary, source) ||
        source.outcome != CheckOutcome::answered || source.in_recovery != has_standby_leader ||
        !is_accepted(shared_, primary, source)) {
        connection_.close();
        return;
    }
    // NodeChecker clears seen.history when the standby may have been restarted, which also causes a new start here.
    if (seen.history.primary != primary || seen.history.timeline != source.timeline ||
        evidence_.is_of_standby_leader() != has_standby_leader) {
        restart_evidence(primary, source);
    }
    evidence_.take_checks(seen, source);
    NodePosition own;
    NodePosition of_primary;
    if (shared_.read_position(index_, own) && shared_.read_position(primary, of_primary)) {
        evidence_.take_positions(own, of_primary, monotonic_now_us());
    }
    const bool may_compare = !config_.cluster_admin_user.empty() && !permission_denied_;
    if (may_compare && !connection_.is_busy() && comparison_is_due(seen)) {
        compared_timeline_ = seen.timeline;
        compared_receiving_ = seen.receiving;
        deadline_ = monotonic_now() + config_.backends[static_cast<size_t>(index_)].health_check_timeout;
        query(index_, standby_wal_query(), {},
              [this, server = source.server](const auto &row) { on_standby_row(row, server); });
    }
    // Equal positions may be a coincidence, so the verdict stays unknown until the first WAL comparison has ended.
    history_.verdict = may_compare && compared_us_ == 0 ? HistoryVerdict::unknown : evidence_.verdict();
    checker_.note_history(history_);
}

void HistoryChecker::restart_evidence(int primary, const NodeObservation &source) {
    connection_.close();
    history_ = {.primary = primary, .timeline = source.timeline};
    evidence_ = HistoryEvidence(source.timeline, monotonic_now_us(), source.in_recovery);
    compared_us_ = 0;
}

bool HistoryChecker::comparison_is_due(const NodeObservation &seen) const {
    const HistoryVerdict verdict = evidence_.verdict();
    if (compared_us_ == 0 || verdict == HistoryVerdict::diverged) {
        return compared_us_ == 0;
    }
    if (seen.timeline != compared_timeline_ || seen.receiving != compared_receiving_) {
        return true;
    }
    const int64_t now_us = monotonic_now_us();
    if (verdict == HistoryVerdict::follows) {
        return now_us - std::max(compared_us_, evidence_.caught_up_us()) >= kLongestComparisonPauseUs;
    }
    // Compare often at first and then less often, because a standby usually follows a new primary within a moment.
    return now_us - compared_us_ >= std::min((compared_us_ - evidence_.began_us()) / 4, kLongestComparisonPauseUs);
}

// Runs one query over a new connection to `node`. The row is empty if the query has failed.
void HistoryChecker::query(int node, const std::string &text, const std::vector<std::string> &values,
                           const OnRow &on_row) {
    const auto on_result = [this, on_row](const PGresult &result) {
        // Stop comparing if the server refuses a function, because it logs each error.
        const std::string_view sqlstate = result_sqlstate(result);
        permission_denied_ = sqlstate.starts_with("42") || sqlstate == "0A000";
        on_row(result_single_row(result));
    };
    connection_.close();
    connection_.open(addresses_.target(node, config_.backends[static_cast<size_t>(node)], admin_login(config_)),
                     deadline_,
                     [this, text, values, on_result] { connection_.query(text, deadline_, on_result, values); });
}

void HistoryChecker::on_standby_row(const std::vector<std::string> &row, uint64_t primary_server) {
    const std::optional<StandbyWal> standby = parse_standby_wal(row);
    if (!standby) {
        end_comparison();
        return;
    }
    query(history_.primary, primary_wal_query(primary_server, evidence_.is_of_standby_leader()),
          primary_wal_values(*standby), [this, wal = *standby](const auto &primary_row) {
              if (const auto comparison = compare_wal(wal, primary_row, evidence_.is_of_standby_leader())) {
                  evidence_.take_comparison(wal, *comparison, monotonic_now_us());
                  note_streaming_problem(wal, *comparison);
              }
              end_comparison();
          });
}

void HistoryChecker::end_comparison() {
    connection_.close();
    compared_us_ = monotonic_now_us();
    check_soon();
}

// Records the most likely reason why the standby receives no WAL.
void HistoryChecker::note_streaming_problem(const StandbyWal &standby, const WalComparison &comparison) {
    const auto address = conninfo_address(standby.conninfo);
    const auto leads_to = [&address](const BackendConfig &backend) {
        return address && is_reached_at(backend, *address);
    };
    const bool from_primary = leads_to(config_.backends[static_cast<size_t>(history_.primary)]);
    const bool from_other = !from_primary && std::ranges::any_of(config_.backends, leads_to);
    history_.hindrance = from_other                                                     ? StreamingProblem::other_source
                         : comparison.wal_gone && !standby.has_archive                  ? StreamingProblem::wal_gone
                         : standby.conninfo.empty()                                     ? StreamingProblem::no_source
                         : from_primary && comparison.slot_missing                      ? StreamingProblem::slot_missing
                         : standby.replay_waits && standby.timeline < history_.timeline ? StreamingProblem::replay_waits
                                                                                        : StreamingProblem::unknown;
}

} // namespace pgbalancer
