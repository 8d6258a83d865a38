// pool_layout.h: the shared memory that describes the pools. Part of layout.h, whose conventions apply.
//
// Each worker has its own Pool object for a database name and a server user. All these objects share one *row* here.
// child/pool/places.h explains places, claims and reservations.
#pragma once

#include "shm/primitives.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

struct PoolName {
    FixedText<64> database; // the name that clients use
    FixedText<64> user;     // the user that logs in at the server
};

inline constexpr uint64_t kDefaultGreeting = 1; // the key of what a server reports without startup settings

// Written with SegmentShm::mutex held. A row stays after its pool has gone, until its room is needed.
struct PoolRowShm {
    std::atomic<uint64_t> database_key{0}; // SharedState::name_key() of each name
    std::atomic<uint64_t> user_key{0};
    std::atomic<bool> listed{false};        // false after pool_idle_timeout; the totals still count
    std::atomic<uint32_t> size{0};          // PlaceLimits::lowest(); any worker, without the lock
    std::atomic<uint32_t> database_size{0}; // likewise, max_db_connections
    std::atomic<uint32_t> next_host{0};     // rotates through a list of hosts; any worker, without the lock
    std::atomic<uint64_t> working_host{0};  // likewise, for a list without rotation; see Pool::host_mark()
    std::atomic<uint16_t> unpinned{0};      // likewise; see Pool::unpinned()
    std::atomic<bool> is_refused{false};    // likewise; the log has said that the server refuses pgbalancer's queries
    SeqlockShm<PoolName> name;
    // The sums of kPoolTotals when the last two periods of stats_period began. Written by the worker that ends a
    // period.
    std::array<CounterShm, 12> older_totals{}, newer_totals{};
    // The parameters that a server last reported at a login; read with the lock, too. See SharedState::greeting().
    struct Greeting {
        uint64_t key = 0;
        uint32_t size = 0;
        std::array<char, 640> text{};
    };
    std::array<Greeting, 2> greetings{}; // the second is for kDefaultGreeting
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
inline constexpr std::array<std::string_view, 12> kPinReasonNames{
    "session mode",       "replication", "listen",   "temporary object", "holdable cursor", "advisory lock",
    "prepared statement", "load",        "sequence", "setting",          "unknown state",   "catalog unknown"};

// The time limits that end a wait or a session, and their parameters.
enum class Timeout : uint8_t { query_wait, failover_hold, query, transaction, idle_transaction, client_idle };
inline constexpr std::array<std::string_view, 6> kTimeoutNames{
    "query_wait_timeout",  "failover_hold_timeout",    "query_timeout",
    "transaction_timeout", "idle_transaction_timeout", "client_idle_limit"};

// One worker's figures for one pool that only the metrics need. They are large, so all rows from kOwnMetricsRows on
// share one slot. The totals are never cleared. Only that worker writes; the supervisor clears a dead worker's gauges.
inline constexpr int kOwnMetricsRows = 1000;
struct alignas(kCacheLineBytes) PoolMetricsShm {
    DurationsShm waited;   // by each lease
    DurationsShm executed; // by each Query or batch
    std::array<CounterShm, kTimeoutNames.size()> timeouts{};
    // Gauges, as of the last tick: the sessions that are neither idle nor in the pool's queue, by state.
    CounterShm active{0};
    CounterShm idle_in_transaction{0};
    CounterShm idle_and_pinned{0};
    CounterShm held{0};                                      // waits for a pause or a failover to end, or for a standby
    std::array<CounterShm, kPinReasonNames.size()> pinned{}; // in any state
};

// The limits on server connections: pool_size, max_db_connections, max_user_connections and max_pool. Then those of a
// server, which only a refused login shows: max_connections, and CONNECTION LIMIT of a database and of a role.
enum class PlaceLimit : uint8_t { none, pool, database, user, worker, server, server_database, server_role };
constexpr bool is_server_limit(PlaceLimit limit) { return limit >= PlaceLimit::server; }
// By PlaceLimit. Places with equal keys count against the same limit. A pool's key is its row, a worker's its index.
using PlaceKeys = std::array<uint64_t, 8>;

// 0 = no limit.
struct PlaceLimits {
    uint32_t pool = 0;
    uint32_t database = 0;
    uint32_t user = 0;
    uint32_t worker = 0;

    bool any() const { return pool != 0 || database != 0 || user != 0; } // over all workers
    // The most connections that the pool can have over all workers; 0 = no limit.
    uint32_t lowest() const { return std::min({pool - 1, database - 1, user - 1}) + 1; } // 0 wraps around
    uint32_t of(PlaceLimit limit) const {
        switch (limit) {
        case PlaceLimit::pool: return pool;
        case PlaceLimit::database: return database;
        case PlaceLimit::user: return user;
        case PlaceLimit::worker: return worker;
        default: return 0;
        }
    }
};

// One worker's use of one row. Written by that worker.
struct PoolPlacesShm {
    std::atomic<bool> has_pool{false};
    std::atomic<uint32_t> taken{0};  // the sum over the worker's takers
    std::atomic<uint32_t> pinned{0}; // likewise
};

// The places and the claim of one Taker (child/pool/places.h). Its worker writes all but the reservation, which any
// worker may write. Times are monotonic.
struct alignas(kCacheLineBytes) TakerShm {
    std::array<std::atomic<uint64_t>, std::tuple_size_v<PlaceKeys>> keys{}; // change only while `taken` is 0
    std::atomic<uint32_t> taken{0};  // under a limit over all workers, raised only with SegmentShm::mutex held
    std::atomic<uint32_t> pinned{0}; // of these places, the ones whose connections are kept by pinned sessions
    std::atomic<int64_t> load{0};    // see average_load()
    // The claim
    std::atomic<PlaceLimit> lacks{PlaceLimit::none};
    std::atomic<bool> is_optional{false};     // the claimant's reads run on the primary meanwhile
    std::atomic<int64_t> waiting_since_ms{0}; // 0 = no session waits now
    std::atomic<int64_t> renewed_ms{0};
    // The reservation: first a connection is being closed, and then its place is free.
    std::atomic<PlaceLimit> reserved_under{PlaceLimit::none};
    std::atomic<int64_t> closing_until_ms{0};
    std::atomic<int64_t> reserved_until_ms{0};

    uint64_t key(PlaceLimit limit) const { return keys[static_cast<size_t>(limit)]; }
    int row() const { return static_cast<int>(key(PlaceLimit::pool)); }
    int worker() const { return static_cast<int>(key(PlaceLimit::worker)); } // -1 for a login check
    // Whether the other taker's places count against the limit of this claim.
    bool waits_for(const TakerShm &other) const {
        const PlaceLimit limit = lacks;
        return limit != PlaceLimit::none && key(limit) == other.key(limit);
    }
    bool awaits_closing(int64_t now_ms) const { return closing_until_ms > now_ms; }
    bool has_free_place(int64_t now_ms) const { return !awaits_closing(now_ms) && reserved_until_ms > now_ms; }
    bool has_reservation(int64_t now_ms) const { return awaits_closing(now_ms) || reserved_until_ms > now_ms; }
};

// Written with SegmentShm::mutex held, except for `claim_changes`, `last_connection_number` and the periods.
struct PoolsShm {
    std::atomic<uint32_t> rows{0};          // rows at and above this index have never been used
    std::atomic<uint64_t> claim_changes{0}; // grows with each new claim, and when a claimed place becomes free
    std::atomic<uint32_t> last_connection_number{0};
    std::atomic<uint64_t> earlier_transactions{0};               // those of rows that were reused
    std::atomic<int64_t> older_period_ms{0}, newer_period_ms{0}; // monotonic; see PoolRowShm::older_totals
};

} // namespace pgbalancer
