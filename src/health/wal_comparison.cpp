#include "health/wal_comparison.h"

#include "common/number_text.h"

#include <algorithm>
#include <fmt/core.h>
#include <string_view>

namespace pgbalancer {

namespace {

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

} // namespace

std::string standby_wal_question() {
    return fmt::format(
        "{}SELECT replayed, received, (SELECT {} FROM pg_control_checkpoint()), "
        "(SELECT max(substr(name, 1, 8)) FROM files), {}), current_setting('primary_conninfo'), "
        "current_setting('primary_slot_name'), current_setting('restore_command') <> '', received > replayed AND "
        "(pg_is_wal_replay_paused() OR current_setting('recovery_min_apply_delay') <> '0') "
        "FROM sizes, (SELECT {} AS replayed, {} AS received OFFSET 0) positions WHERE pg_is_in_recovery()",
        kWalFiles, lsn_number("checkpoint_lsn"), last_bytes_before("replayed", "string_agg(", ", ' ')"),
        lsn_number("pg_last_wal_replay_lsn()"), lsn_number("pg_last_wal_receive_lsn()"));
}

std::optional<StandbyWal> read_standby_wal(std::span<const std::string> row) {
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

std::string primary_wal_question() {
    return fmt::format("{}SELECT {}, {}{}, {}, {}, EXISTS (SELECT{}), "
                       "EXISTS (SELECT FROM pg_replication_slots WHERE slot_name::text = $4::text) "
                       "FROM sizes, (SELECT {} AS own FROM pg_control_checkpoint()) last WHERE NOT pg_is_in_recovery()",
                       kWalFiles, lsn_number("pg_current_wal_flush_lsn()"), last_bytes_before("$1::int8", "", ""),
                       kNewestFile, record_at("$2::int8"), record_at("own"), files_at("$3::int8"),
                       lsn_number("checkpoint_lsn"));
}

std::vector<std::string> primary_wal_values(const StandbyWal &standby) {
    return {std::to_string(standby.replayed_lsn), std::to_string(standby.checkpoint_lsn),
            std::to_string(next_needed(standby)), standby.slot};
}

std::optional<WalComparison> compare_wal(const StandbyWal &standby, std::span<const std::string> row) {
    const uint64_t flushed = row.size() == kSourceColumns ? number_or_zero<uint64_t>(row[kSourceFlushed]) : 0;
    if (flushed == 0) {
        return std::nullopt;
    }
    // If the primary's own checkpoint does not look like one, its files are encrypted or have an unknown format.
    const bool readable = is_checkpoint(row[kSourceCheckpoint]);
    const bool other_bytes =
        !standby.last_bytes.empty() && standby.last_bytes.find(row[kSourceLastBytes]) == std::string::npos;
    const bool other_record = !row[kSourceRecord].empty() && !is_checkpoint(row[kSourceRecord]);
    return WalComparison{.differs = standby.replayed_lsn > flushed || (readable && (other_bytes || other_record)),
                         .level = standby.replayed_lsn == flushed,
                         .wal_gone = next_needed(standby) < flushed && row[kSourceHasSegment] == "f",
                         .slot_missing = !standby.slot.empty() && row[kSourceHasSlot] == "f"};
}

} // namespace pgbalancer
