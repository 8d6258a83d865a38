// wal_comparison.h: the two statements that compare a standby's WAL with the primary's, and what their answers mean.
//
// The number of a timeline does not identify it: two servers that are promoted unknown to each other choose the same
// number. So the standby is asked for the last bytes that it has replayed and for the position of its last checkpoint,
// and the primary is asked what it has at these positions. The checkpoint is needed because a standby that streams a
// timeline of the same number overwrites its own WAL file with the primary's. Both statements need a superuser. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// The statements use unqualified function names, so the connection sets search_path.
inline constexpr const char *kWalComparisonOptions = "-c search_path=pg_catalog";

struct StandbyWal {
    uint64_t replayed_lsn = 0;
    uint64_t received_lsn = 0; // 0 if the standby has not requested WAL from any server since its start
    uint64_t checkpoint_lsn = 0;
    uint32_t timeline = 0; // the timeline of the standby's newest WAL file
    // The bytes before replayed_lsn in hexadecimal, from each timeline's file of that segment. Empty: none were read.
    std::string last_bytes = {};
    std::string conninfo = {};
    std::string slot = {};
    bool has_archive = false;  // restore_command is set
    bool replay_waits = false; // replay is paused or delayed, and the standby has WAL left to replay
};
std::string standby_wal_question();
// Parses the result of standby_wal_question(). Returns nullopt if `row` is malformed or the server is not a standby.
std::optional<StandbyWal> read_standby_wal(std::span<const std::string> row);

struct WalComparison {
    bool differs = false;  // the standby has replayed WAL that the primary has not written
    bool level = false;    // the standby has replayed exactly what the primary has flushed
    bool wal_gone = false; // the primary has removed the segment that the standby needs next
    bool slot_missing = false;
};
// Returns the query for the primary. Its parameters come from primary_wal_values().
std::string primary_wal_question();
std::vector<std::string> primary_wal_values(const StandbyWal &standby);
// Compares the standby's WAL with the result of primary_wal_question(). Returns nullopt if `row` is malformed.
std::optional<WalComparison> compare_wal(const StandbyWal &standby, std::span<const std::string> row);

} // namespace pgbalancer
