// pool_layout.h: the shared memory that describes the pools. Part of layout.h, whose conventions apply.
//
// Each worker has its own Pool object for a database name and a server user. All these objects share one *row* here.
// A *place* is the right to have one server connection open under pool_size, max_db_connections and
// max_user_connections. A worker takes a place before it connects, and returns it when the connection has ended.
#pragma once

#include "shm/primitives.h"

#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

struct PoolName {
    FixedText<64> database; // the name that clients use
    FixedText<64> user;     // the user that logs in at the server
};

// Written with SegmentShm::mutex held. A row stays after its pool has gone, until its room is needed.
struct PoolRowShm {
    std::atomic<uint64_t> database_key{0}; // SharedState::name_key() of each name
    std::atomic<uint64_t> user_key{0};
    std::atomic<bool> listed{false};       // false after pool_idle_timeout; the totals still count
    std::atomic<int64_t> claimed_ms{0};    // monotonic time of the last claim for a place; any worker, without the lock
    std::atomic<uint32_t> next_host{0};    // rotates through a list of hosts; any worker, without the lock
    std::atomic<uint64_t> working_host{0}; // likewise, for a list without rotation; see Pool::host_mark()
    SeqlockShm<PoolName> name;
    // The sums of kPoolTotals when the last two periods of stats_period began. Written by the worker that ends a
    // period.
    std::array<CounterShm, 12> older_totals{}, newer_totals{};
    // The parameters that a server last reported at a login; read with the lock, too. See SharedState::greeting().
    uint64_t greeting_key = 0;
    uint32_t greeting_size = 0;
    std::array<char, 640> greeting{};
};

// One worker's counters for one pool. Only that worker writes them; the supervisor clears a dead worker's gauges.
struct alignas(kCacheLineBytes) PoolCountersShm {
    // Gauges
    CounterShm clients{0};        // sessions that have authenticated
    CounterShm waiting{0};        // of these, sessions queued for a server connection
    CounterShm oldest_wait_us{0}; // monotonic time at which the longest wait began; 0 = no session waits
    // Totals. Times come from a clock that advances every 1 to 10 ms, so only their sums are accurate.
    CounterShm assignments{0}; // leases of a server connection
    CounterShm transactions{0};
    CounterShm queries{0};      // Query messages and batches
    CounterShm client_bytes{0}; // received from clients
    CounterShm server_bytes{0}; // received from servers
    CounterShm transaction_ms{0};
    CounterShm query_ms{0};
    CounterShm wait_ms{0};
    CounterShm client_parses{0}; // Parse messages for named statements, from clients and to servers
    CounterShm server_parses{0};
    CounterShm binds{0}; // Bind messages for named statements
    CounterShm logins{0};
};
inline constexpr CounterShm PoolCountersShm::*kPoolTotals[] = {
    &PoolCountersShm::assignments,   &PoolCountersShm::transactions, &PoolCountersShm::queries,
    &PoolCountersShm::client_bytes,  &PoolCountersShm::server_bytes, &PoolCountersShm::transaction_ms,
    &PoolCountersShm::query_ms,      &PoolCountersShm::wait_ms,      &PoolCountersShm::client_parses,
    &PoolCountersShm::server_parses, &PoolCountersShm::binds,        &PoolCountersShm::logins,
};

// In the order of the bits of PinReason.
inline constexpr std::array<std::string_view, 11> kPinReasonNames{
    "session mode",       "replication", "listen",   "temporary object", "holdable cursor", "advisory lock",
    "prepared statement", "load",        "sequence", "setting",          "unknown state"};

// The time limits that end a wait or a session, and their parameters.
enum class Timeout : uint8_t { query_wait, failover_hold, query, transaction, idle_transaction, client_idle };
inline constexpr std::array<std::string_view, 6> kTimeoutNames{
    "query_wait_timeout",  "failover_hold_timeout",    "query_timeout",
    "transaction_timeout", "idle_transaction_timeout", "client_idle_limit"};

// One worker's figures for one pool that only the metrics need. They are large, so all rows from kOwnMetricsRows on
// share one entry. The totals are never cleared. Only that worker writes; the supervisor clears a dead worker's gauges.
inline constexpr int kOwnMetricsRows = 1000;
struct alignas(kCacheLineBytes) PoolMetricsShm {
    DurationsShm waited;   // by each lease
    DurationsShm executed; // by each Query or batch
    std::array<CounterShm, kTimeoutNames.size()> timeouts{};
    // Gauges, as of the last tick: the sessions that are neither idle nor in the pool's queue, by state.
    CounterShm active{0};
    CounterShm idle_in_transaction{0};
    CounterShm idle_and_pinned{0};
    CounterShm held{0};                                      // waits for a pause or a failover to end
    std::array<CounterShm, kPinReasonNames.size()> pinned{}; // in any state
};

// The limits on server connections that apply to one pool, over all workers. 0 = no limit.
struct PlaceLimits {
    uint32_t pool = 0;
    uint32_t database = 0;
    uint32_t user = 0;

    bool any() const { return pool != 0 || database != 0 || user != 0; }
};
enum class PlaceLimit : uint8_t { none, pool, database, user };

// One worker's places in one pool. Written by that worker, except for `granted`.
struct alignas(kCacheLineBytes) PoolPlacesShm {
    std::atomic<bool> has_pool{false}; // the worker uses this row
    std::atomic<uint32_t> taken{0};    // raised only with SegmentShm::mutex held
    // Another connection was closed for this worker's claim. The place is reserved until the worker takes or drops it.
    std::atomic<bool> granted{false};
    // The worker's claim: sessions wait for a connection to `node`, and `lacks` is the limit that was reached.
    std::atomic<PlaceLimit> lacks{PlaceLimit::none};
    std::atomic<int32_t> node{0};
    std::atomic<int64_t> waiting_since_ms{0}; // monotonic
};

// What the console has ordered for one database name, or for all of them.
enum DatabaseFlag : uint32_t {
    kDatabasePaused = 1,    // no lease begins, and idle server connections are closed
    kDatabaseSuspended = 2, // no lease begins
    kDatabaseDisabled = 4,  // new clients are refused
    kDatabaseKilled = 8,    // with kDatabasePaused, after KILL without a name; only the console reads it
};
struct DatabaseStateShm {
    std::atomic<uint64_t> key{0};   // SharedState::name_key(); the empty name stands for all databases
    std::atomic<uint32_t> flags{0}; // 0 = the entry is free
};
inline constexpr uint32_t kMaxFlaggedDatabases = 65536;

// Written with SegmentShm::mutex held, except for `claims`, `last_connection_number` and the periods.
struct PoolsShm {
    std::atomic<uint32_t> rows{0};      // rows at and above this index have never been used
    std::atomic<uint32_t> databases{0}; // likewise, for the DatabaseStateShm entries
    std::atomic<uint64_t> database_states_generation{0};
    std::atomic<uint64_t> claims{0}; // grows when a worker claims a place, or is granted one
    std::atomic<uint32_t> last_connection_number{0};
    std::atomic<uint64_t> earlier_transactions{0};               // those of rows that were reused
    std::atomic<int64_t> older_period_ms{0}, newer_period_ms{0}; // monotonic; see PoolRowShm::older_totals
};

} // namespace pgbalancer
