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

// The statements name functions without their schema.
inline constexpr const char *kWalComparisonOptions = "-c search_path=pg_catalog";

struct StandbyWal {
    uint64_t replayed_lsn = 0;
    uint64_t received_lsn = 0; // 0 = it has not asked any server for WAL since its start
    uint64_t checkpoint_lsn = 0;
    uint32_t timeline = 0; // of its newest WAL file
    // The bytes before replayed_lsn in hexadecimal, from each timeline's file of that segment. Empty: none were read.
    std::string last_bytes = {};
    std::string conninfo = {};
    std::string slot = {};
    bool has_archive = false;  // restore_command is set
    bool replay_waits = false; // it is paused or delayed, and has WAL left to replay
};
std::string standby_wal_question();
// Nothing if `row` is no answer to the question, or the server is no standby.
std::optional<StandbyWal> read_standby_wal(std::span<const std::string> row);

struct WalComparison {
    bool differs = false;  // the standby has replayed WAL that the primary has not written
    bool level = false;    // it has replayed exactly what the primary has flushed
    bool wal_gone = false; // the primary has removed the segment that the standby needs next
    bool slot_missing = false;
};
// Takes the values of primary_wal_values().
std::string primary_wal_question();
std::vector<std::string> primary_wal_values(const StandbyWal &standby);
// Nothing if `row` is no answer to the question.
std::optional<WalComparison> compare_wal(const StandbyWal &standby, std::span<const std::string> row);

} // namespace pgbalancer
