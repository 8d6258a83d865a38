// statement_report.h: what is counted for a statement, as a worker reports it in a survey, and how reports add up.
// Pure.
#pragma once

#include "shm/remedies.h"

#include <algorithm>
#include <array>
#include <bit>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct StatementTimes {
    uint64_t executed_ns = 0;
    uint64_t waited_ms = 0;
    // A histogram with two buckets for each power of two, from 8 microseconds to more than an hour.
    static constexpr unsigned kUnitBits = 12;
    std::array<uint32_t, 60> runs{};

    void add_run(uint64_t ns) {
        executed_ns += ns;
        const uint64_t units = (ns >> kUnitBits) + 2;
        const auto shift = static_cast<uint64_t>(62 - std::countl_zero(units));
        runs[std::min<uint64_t>(2 * shift + (units >> shift) - 2, runs.size() - 1)]++;
    }
    void add(const StatementTimes &other);
    double executed_ms() const { return static_cast<double>(executed_ns) / 1e6; }
    double total_ms() const { return executed_ms() + static_cast<double>(waited_ms); }
    std::optional<double> p95_ms() const; // estimated; nullopt without runs
};

// How often one thing has happened to a statement.
struct StatementTally {
    static constexpr size_t kMaxTextBytes = 1000;

    Occurrence kind = Occurrence::error;
    std::string name = {};
    std::string detail = {}; // the function, table or pin behind it, if known
    std::string cure = {};   // SQL that lets a standby run the read, or the function that may be listed as stateless
    uint64_t count = 0;
    int64_t last_ns = 0; // monotonic; only for on_primary and on_standby

    bool is_like(const StatementTally &other) const {
        return kind == other.kind && name == other.name && detail == other.detail && cure == other.cure;
    }
};

// One statement of one database, user and application.
struct StatementReport {
    static constexpr uint64_t kOthers = 0; // the key of the sum of all statements that had to make room
    // The key of an extra report that is about no statement. Each of its tallies is advice about one database.
    static constexpr uint64_t kDatabases = UINT64_MAX;

    uint64_t key = kOthers; // the same in all workers
    std::string database = {}, user = {}, application = {};
    std::string text = {}; // without constants; empty if pgbalancer has not read it
    bool is_query = false;
    StatementTimes times = {};
    std::vector<StatementTally> tallies = {};
    // The runs that have lasted for a second and have not ended. `times` lacks them.
    uint32_t running = 0;
    int64_t running_ms = 0; // their sum
    int64_t longest_running_ms = 0;

    void add(const StatementReport &other);
    uint64_t count(Occurrence kind) const;
    // As in pg_stat_statements, a statement that fails is no call.
    uint64_t calls() const { return count(Occurrence::on_primary) + count(Occurrence::on_standby); }

    void append_to(std::string &bytes) const;
    static std::optional<StatementReport> take_from(std::string_view &bytes); // nullopt if malformed
};

} // namespace pgbalancer
