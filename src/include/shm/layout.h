// layout.h: every byte that the processes share.
//
// One anonymous segment, made by the supervisor before its first fork and mapped at the same address in
// every child. Fixed sizes, no pointers: tables follow each other in the order of SegmentLayout. Structs that live
// in the segment end in Shm and say who writes them; the plain structs are the values read from and written to them.
// Times are microseconds since the Unix epoch (wall clock) unless the name says monotonic.
//
// Nobody who reads takes a lock, nor does who is the only one to write a value, or writes it in one atomic step. What
// is left is written with SegmentShm::mutex held: the places of clients, and whose defaults have changed.
#pragma once

#include "shm/client_layout.h"
#include "shm/door_layout.h"
#include "shm/node_layout.h"
#include "shm/restart_conditions.h"
#include "shm/robust_mutex.h"
#include "shm/role_members.h"
#include "shm/seqlock.h"
#include "shm/table_marks.h"
#include "shm/values.h"
#include "shm/watchdog_layout.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

namespace pgbalancer {

// ---- Workers --------------------------------------------------------------------------------------

enum class WorkerState : uint32_t { empty, starting, serving, stopping };

// Written by that worker only. When it has died the supervisor clears the gauges; the totals stay, and its
// successor counts on from them, so that sums over all workers never fall.
struct alignas(kCacheLineBytes) WorkerCountersShm {
    // Gauges
    CounterShm clients{0};             // sessions past startup and not gone
    CounterShm waiting{0};             // of these, queued for a server connection
    CounterShm server_connections{0};  // open, in whatever state
    CounterShm active_connections{0};  // of these, leased: so many clients have one
    CounterShm changing{0};            // sessions with something under way that may change data
    CounterShm oldest_wait_us{0};      // monotonic time since which the first in the queue has waited; 0 = nobody waits
    CounterShm held_bytes{0};          // that clients have sent and nobody takes while there is no primary
    CounterShm sockets{0};             // of clients, also of those that have not logged in
    CounterShm tls_clients{0};         // of these, encrypted, or about to be
    CounterShm logging_in{0};          // of `sockets`: have not shown yet who they are
    CounterShm certificate_expires{0}; // that they are shown: seconds since the Unix epoch; 0 = there is none
    // Totals since the start of the service
    CounterShm connections{0};    // clients accepted
    CounterShm disconnections{0}; // clients gone, by whichever worker they had been accepted
    CounterShm transactions{0};
    CounterShm errors{0};         // ErrorResponses sent to clients, whoever made them
    CounterShm reuses{0};         // leases of a server connection that had been leased before
    CounterShm openings{0};       // server connections made: logged in, ready for use
    CounterShm statement_hits{0}; // classification cache
    CounterShm statement_misses{0};
    CounterShm cancels{0};         // requests of clients that had a session
    CounterShm handovers{0};       // clients given to another worker
    CounterShm client_bytes_in{0}; // counted once for each system call that took any
    CounterShm client_bytes_out{0};
    CounterShm rollbacks{0};      // of `transactions`: failed, or rolled back
    CounterShm tls_handshakes{0}; // that have succeeded, and that have not
    CounterShm tls_failures{0};
    CounterShm login_failures{0}; // wrong passwords, unknown users
    CounterShm door_refusals{0};  // clients sent away because too many were logging in
};
inline constexpr CounterShm WorkerCountersShm::*kWorkerGauges[] = {
    &WorkerCountersShm::clients,
    &WorkerCountersShm::waiting,
    &WorkerCountersShm::server_connections,
    &WorkerCountersShm::active_connections,
    &WorkerCountersShm::changing,
    &WorkerCountersShm::oldest_wait_us,
    &WorkerCountersShm::held_bytes,
    &WorkerCountersShm::sockets,
    &WorkerCountersShm::tls_clients,
    &WorkerCountersShm::logging_in,
    &WorkerCountersShm::certificate_expires,
};

// How long queries and batches took, from the moment their first message was sent to the end of their answer. The clock
// is read once per turn of the worker's loop and exact to a tick of the kernel's (1 to 10 ms), so the sum is right on
// average, and nothing is said about what is shorter than the first bound.
inline constexpr std::array<uint32_t, 11> kDurationBoundsMs{10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000, 30000};
struct DurationsShm {
    std::array<CounterShm, kDurationBoundsMs.size() + 1> counts{}; // each up to its bound and above the one before
    CounterShm sum_ms{0};

    void add(uint64_t ms) {
        size_t i = 0;
        while (i < kDurationBoundsMs.size() && ms > kDurationBoundsMs[i]) {
            i++;
        }
        bump(counts[i]);
        if (ms > 0) {
            bump(sum_ms, ms);
        }
    }
};

// What a worker sent to one node, and what came back. Totals, written by that worker only; they stay when it has died.
inline constexpr size_t kRouteReasonSlots = 32;
struct alignas(kCacheLineBytes) NodeCountersShm {
    std::array<CounterShm, kRouteReasonSlots> routed{}; // by RouteReason (shm/route_reason.h): one per Query or batch
    // Statements sent, each of those in one Query, by what they are.
    CounterShm selects{0};
    CounterShm inserts{0};
    CounterShm updates{0};
    CounterShm deletes{0};
    CounterShm ddl{0};
    CounterShm others{0};
    // ErrorResponses to what sessions had sent, by severity.
    CounterShm panics{0};
    CounterShm fatals{0};
    CounterShm errors{0};
    DurationsShm durations;
    CounterShm openings{0}; // server connections made, and closed since
    CounterShm closings{0};
    CounterShm waiting{0}; // a gauge: clients queued for a connection there, as of the last tick
};

// How much a worker had to do in its last tick: what the others go by when they hand clients over. Written by that
// worker; cleared by the supervisor when it has died. Shares of time are in thousandths. See
// child/worker/workload_policy.h.
struct alignas(kCacheLineBytes) WorkloadShm {
    std::atomic<uint32_t> busy{0};
    std::atomic<uint32_t> queued{0};
    std::atomic<uint32_t> active_clients{0};
    std::atomic<uint32_t> kept{0};        // server connections that clients keep between their transactions
    std::atomic<uint32_t> relieved{0};    // 1 = clients had to leave lately
    std::atomic<uint32_t> refused{0};     // 1 = some server takes no more connections
    std::atomic<int64_t> monotonic_ms{0}; // when this was written; 0 = never

    std::atomic<uint32_t> lacks_descriptors{0}; // 1 = it can open few or none; written at once, also by a lone worker
};

struct alignas(kCacheLineBytes) WorkerShm {
    // Written by the supervisor. `generation` grows with each replacement; a reference is (worker, generation).
    std::atomic<uint32_t> generation{0};
    std::atomic<uint32_t> state{0}; // WorkerState
    std::atomic<int32_t> pid{0};
    std::atomic<int64_t> start_time_us{0};
    // Written by the worker: the SegmentShm::hold it has taken up and complied with: of what that holds, nothing is
    // under way here any more, idle pinned sessions aside.
    std::atomic<uint64_t> held{0};
    // Written by the worker: cancel keys at and above this index have never been used.
    std::atomic<uint32_t> sessions_high_water{0};
    // Written with SegmentShm::mutex held: the `generation` whose clients the worker's ClientPlacesShm count.
    std::atomic<uint32_t> places_generation{0};

    WorkloadShm workload;
    WorkerCountersShm counters;
};

// ---- Server connections ---------------------------------------------------------------------------

enum class ConnectionState : uint8_t { unused, connecting, idle, active, pinned, closing };

// What changes rarely in the life of a server connection.
struct ConnectionInfo {
    int32_t node = -1; // index in the node table
    int32_t server_pid = 0;
    int64_t create_time_us = 0;
    FixedText<64> database;
    FixedText<64> user;          // at the server
    FixedText<24> pinned_reason; // empty = not pinned
    FixedText<64> application_name;
    FixedText<64> client_address;    // of the session that holds the lease, or held the last one
    FixedText<72> client_encryption; // likewise; empty: none
    FixedText<64> client_user;       // likewise: as whom it has logged in here
};

// What changes with every lease.
struct ConnectionLease {
    ConnectionState state = ConnectionState::unused;
    uint32_t session = 0;      // index in the worker's session table; meaningful while active or pinned
    int64_t lease_time_us = 0; // start of the present or last lease
    uint64_t uses = 0;         // leases so far
};

// Written by the owning worker. Info and lease are published apart because a lease begins and ends with every
// transaction: four stores instead of fifty. A reader may therefore see them a moment apart.
class alignas(kCacheLineBytes) ConnectionSlotShm {
  public:
    void publish(const ConnectionInfo &info) { info_.write(info); }
    void publish(const ConnectionLease &lease) {
        session_.store(lease.session, std::memory_order_relaxed);
        lease_time_us_.store(lease.lease_time_us, std::memory_order_relaxed);
        uses_.store(lease.uses, std::memory_order_relaxed);
        state_.store(static_cast<uint32_t>(lease.state), std::memory_order_release);
    }
    void clear() { publish(ConnectionLease{}); }

    // Any process. False when the slot is unused or just being written.
    [[nodiscard]] bool read(ConnectionInfo &info, ConnectionLease &lease) const {
        lease.state = static_cast<ConnectionState>(state_.load(std::memory_order_acquire));
        lease.session = session_.load(std::memory_order_relaxed);
        lease.lease_time_us = lease_time_us_.load(std::memory_order_relaxed);
        lease.uses = uses_.load(std::memory_order_relaxed);
        return lease.state != ConnectionState::unused && info_.read(info);
    }

  private:
    std::atomic<uint32_t> state_{0};
    std::atomic<uint32_t> session_{0};
    std::atomic<int64_t> lease_time_us_{0};
    std::atomic<uint64_t> uses_{0};
    SeqlockShm<ConnectionInfo> info_;
};

// ---- Limits across workers ------------------------------------------------------------------------

enum class LimitKind : uint8_t { user, database, address };

// A slot is one thing that clients are counted for. The first slot counts all clients. The others form an
// open-addressed table of users and databases, kept as keyed hashes; a slot without clients is given to the next name
// that needs one. Guarded by SegmentShm::mutex, as are the places.
inline constexpr uint32_t kAllClients = 0;
inline constexpr uint32_t kMostLimitedNames = 32000; // at a time; a session keeps its slots in 16 bits
using LimitKeyShm = std::atomic<uint64_t>;           // 0 = the slot was never used

// How many clients of one worker have a place in one slot. The number counts while WorkerShm::places_generation is the
// worker's generation, so that the places of a dead worker are gone without a write. Written by that worker, and by the
// worker that takes over a client from it.
using ClientPlacesShm = std::atomic<uint32_t>;

// ---- Holding sessions ------------------------------------------------------------------------------

// Why no new transaction may begin, and where. Several reasons may hold at a time. What is open goes on to its end, but
// not on a primary that is lost: with kHoldFailover workers give up every connection to it before they say that they
// comply. From then on nobody is told of anything that it may still do, should it come back to life.
enum HoldReason : uint64_t {
    kHoldPause = 1,      // an operator's: everywhere
    kHoldSwitchover = 2, // on the primary, while another node takes its place
    kHoldFailover = 4,   // on the primary, which is lost and being replaced
    kHoldRestart = 8,    // on the primary, which is being restarted
    kHoldIsolated = 16,  // on the primary: others may have made another one, see WatchdogShm::writes_until_us
};
// The primary is about to be stopped.
inline constexpr uint64_t kHoldsToStop = kHoldSwitchover | kHoldRestart;
inline constexpr uint64_t kHoldReasons = 0xff; // the rest of SegmentShm::hold counts its changes

// ---- Operations on the cluster ---------------------------------------------------------------------

enum class OperationKind : uint8_t { failover, switchover, recovery, restart };
inline constexpr size_t kOperationKinds = 4;
enum class OperationState : uint8_t { running, succeeded, failed };

// What takes long, is done by a process of its own, and can be followed.
struct Operation {
    uint64_t id = 0; // 1, 2, 3, …; also after a restart
    OperationKind kind = OperationKind::failover;
    OperationState state = OperationState::running;
    uint8_t percent = 0;
    int32_t node = -1;        // index of the node that is to be the primary, or is recovered or restarted
    int32_t old_primary = -1; // index
    int64_t started_us = 0;
    int64_t ended_us = 0;   // 0 = still running
    int64_t hold_us = 0;    // for how long sessions were held
    FixedText<128> phase;   // what it does now, or did last
    FixedText<512> message; // the outcome, for a person
    bool operator==(const Operation &) const = default;
};

// Written by the supervisor. Operation n is in entry n % kOperationEntries until overwritten.
inline constexpr uint64_t kOperationEntries = 32;
struct OperationRingShm {
    std::atomic<uint64_t> last{0};
    std::array<SeqlockShm<Operation>, kOperationEntries> entries;
};

// ---- What is to be done later ----------------------------------------------------------------------

struct Schedule {
    uint64_t id = 0;                                // the number of the event that tells of it; 0 = there is none
    OperationKind kind = OperationKind::switchover; // or restart
    bool force = false;                             // see RequestBody, as `conditions` and `seconds`
    int32_t node = -1;                              // index: the primary that is relieved; the server that is restarted
    int32_t candidate = -1;                         // of a switchover: who takes over; -1 = the most advanced standby
    RestartConditions conditions;                   // of a restart, as the next one
    uint32_t seconds = 0;
    int64_t at_us = 0;
};

// Written by the supervisor: the switchover first, then the restart of each node, by its place in the node table.
using ScheduleShm = SeqlockShm<Schedule>;

// ---- History --------------------------------------------------------------------------------------

enum class EventType : uint8_t {
    started,
    node_status,
    node_role,
    primary_changed,
    worker_died,
    reloaded,
    node_weight,
    failover, // this and the next two: an operation has ended, well or not
    switchover,
    recovery,
    paused,
    resumed,
    configured, // parameters were changed by request
    maintenance_began,
    maintenance_ended,
    restart,        // an operation, as the three above
    schedule,       // something is to be done later, or is not any more
    leader_changed, // another pgbalancer leads, or none
};
inline constexpr EventType kLastEventType = EventType::leader_changed;

struct Event {
    uint64_t number = 0; // 1, 2, 3, … in the order they happened
    EventType type = EventType::started;
    int32_t node = -1;        // index in the node table, -1 = about none
    int32_t old_primary = -1; // of failover and switchover; `node` is the new one
    uint64_t epoch = 0;
    int64_t time_us = 0;
    int64_t duration_us = 0; // of an operation
    int32_t peer = -1;       // number of the pgbalancer that tells of it; -1 = this one
    FixedText<320> text;     // room for what an operation says, or a server, and a few words more
};

// What an operator will want to know long after: the primary has changed, or a server was brought back, or should have.
constexpr bool is_milestone(const Event &event) {
    switch (event.type) {
    case EventType::failover:
    case EventType::switchover:
    case EventType::recovery: return true;
    case EventType::primary_changed: // by somebody else than pgbalancer, perhaps
        return event.node >= 0 && event.old_primary >= 0 && event.node != event.old_primary;
    default: return false;
    }
}

// Written by the supervisor. Event number n is in entry n % kEventEntries until overwritten. Milestones are kept a
// second time, the n-th of them in n % kEventEntries, where nothing else can push them out.
inline constexpr uint64_t kEventEntries = 256;
struct EventRingShm {
    std::atomic<uint64_t> last{0}; // number of the latest event
    std::array<SeqlockShm<Event>, kEventEntries> entries;
    std::atomic<uint64_t> milestones{0}; // so far
    std::array<SeqlockShm<Event>, kEventEntries> milestone_entries;
};

// ---- Renewals -------------------------------------------------------------------------------------

// Why pooled server connections are not what new ones would be.
enum class Renewal : uint8_t {
    defaults,      // a role or a database begins with other settings
    role,          // likewise, or the name is another role's now: also who has it by SET ROLE
    room,          // those of a role or a database are in the way
    configuration, // the server has read its files anew: connections follow by themselves, what is remembered does not
    node,          // an operator wants new ones
};

struct RenewalShm {
    std::atomic<Renewal> why{};
    std::atomic<uint64_t> whose{0};  // SharedState::Renewed
    std::atomic<int64_t> time_us{0}; // monotonic
};
inline constexpr uint64_t kRenewals = 64;

// Names, as SharedState::name_key(); 0 = an unused place.
using NameKeysShm = std::array<std::atomic<uint64_t>, 64>;

// ---- The supervisor and its children ---------------------------------------------------------------

// Written by one child, see common/heartbeat.h. The supervisor gives each child one that is free.
using HeartbeatShm = std::atomic<uint32_t>;
inline constexpr uint32_t kMostOtherChildren = 16; // than workers

// What keeps this instance from doing its work, as the supervisor finds it once a second.
struct SupervisionShm {
    std::atomic<int64_t> looked_monotonic_us{0}; // 0 = never
    SeqlockShm<FixedText<128>> silent_children;  // their names; empty: all respond
    std::atomic<bool> health_is_away{false};     // the health process is silent, or is being replaced
    SeqlockShm<FixedText<64>> storage_error;     // why work_dir cannot be written, as strerror() says; empty: it can
};

// ---- The segment ----------------------------------------------------------------------------------

struct alignas(kCacheLineBytes) SegmentShm {
    // Written by the supervisor before the first fork.
    uint8_t limit_hash_key[16];
    int64_t start_time_us;
    // Grows after every change of what a worker routes by: nodes, positions, `hold`. The one word that it compares for
    // each client message.
    alignas(kCacheLineBytes) std::atomic<uint64_t> changes;
    // Written by the supervisor. Grows after every change of a NodeSnapshot or of primary_node.
    alignas(kCacheLineBytes) std::atomic<uint64_t> nodes_generation;
    std::atomic<uint32_t> node_count;  // places taken in the node table; grows with nodes that a reload adds
    std::atomic<int32_t> primary_node; // index, -1 = none
    std::atomic<uint64_t> hold;        // HoldReasons that apply now, and above them a count of changes
    // What makes the cluster this one, see main/nodes/node_policy.h; 0, -1 = not known.
    std::atomic<uint64_t> system_identifier;
    std::atomic<uint32_t> timeline;
    std::atomic<int32_t> former_primary;       // index of the node that took writes last
    std::atomic<int64_t> maintenance_since_us; // 0 = off, see main/nodes/maintenance.h
    // Written by the supervisor: operations that have succeeded, by OperationKind.
    std::array<std::atomic<uint64_t>, kOperationKinds> operations_succeeded;
    // Written by the health process. Grows after every publication of a NodePosition.
    alignas(kCacheLineBytes) std::atomic<uint64_t> positions_generation;
    std::atomic<uint64_t> primary_lsn; // up to where a primary had written when it was last asked; outlasts its loss
    // As NodeShm::synchronous: an acknowledged commit is on at least so many of these standbys; 0 = not known.
    std::atomic<uint32_t> num_sync;
    std::atomic<SynchronousDoubt> synchronous_doubt;
    SeqlockShm<TimelineHistory> timelines;
    // Written by any worker: when a client last may have made a server read its configuration. Monotonic; 0 = never.
    std::atomic<int64_t> server_reload_us;
    // Raised by any worker after DDL in any database, also on temporary tables: prepared statements may have changed.
    alignas(kCacheLineBytes) std::atomic<uint64_t> ddl_generation;
    // Monotonic milliseconds; see SharedState::take_catalog_time().
    std::atomic<int64_t> catalog_paid_ms;
    // Renewals so far, and the last of them: number n in n % kRenewals. Written by any process with `mutex` held, the
    // entry first.
    std::atomic<uint64_t> renewals;
    std::array<RenewalShm, kRenewals> last_renewals;
    // Written by the health process: of what roles and databases begin with, as last told to workers; 0 = not known.
    std::atomic<uint64_t> defaults_digest;
    // Written by the health process: the first roles and databases with CONNECTION LIMIT 0.
    NameKeysShm closed_roles;
    NameKeysShm closed_databases;
    // Grows when a server has no connection left for a pool that has none there.
    std::atomic<uint64_t> room_wanted;
    std::atomic<bool> ddl_prepared; // COMMIT PREPARED may change the catalog
    // Latest monotonic time at which any worker was about to acknowledge something that may have changed data.
    alignas(kCacheLineBytes) std::atomic<int64_t> last_write_us;
    alignas(kCacheLineBytes) RobustMutexShm mutex;
    // The other pgbalancers.
    WatchdogShm watchdog;
    SupervisionShm supervision;
};

struct SharedStateSizes {
    uint32_t workers = 0;
    uint32_t max_pool = 0;            // connection slots per worker
    uint32_t sessions_per_worker = 0; // cancel table entries per worker
    uint32_t nodes = 0;
    uint32_t spare_nodes = 0; // that may be added later

    constexpr uint32_t node_places() const { return nodes + spare_nodes; }
    constexpr uint32_t children() const { return workers + kMostOtherChildren; }
    // Each client has one user and one database, and one worker has room for all clients.
    constexpr uint32_t limited_names() const { return std::min(2 * sessions_per_worker, kMostLimitedNames); }
    constexpr uint32_t limit_slots() const { return 1 + limited_names(); }
};

// Where each table starts, in bytes from the beginning of the segment.
struct SegmentLayout {
    uint64_t clients, terminations, heartbeats, table_marks, named_counts, catalog_versions, function_checks;
    uint64_t nodes, workers, node_counters, connections, cancel_keys, limit_keys, client_places, clients_at_door,
        failed_logins, operations, events, schedules, role_members, total;

    static constexpr SegmentLayout of(const SharedStateSizes &sizes) {
        SegmentLayout layout{};
        uint64_t offset = sizeof(SegmentShm);
        auto place = [&offset](uint64_t bytes) {
            const uint64_t at = offset;
            offset = (offset + bytes + kCacheLineBytes - 1) / kCacheLineBytes * kCacheLineBytes;
            return at;
        };
        layout.nodes = place(uint64_t{sizes.node_places()} * sizeof(NodeShm));
        layout.workers = place(uint64_t{sizes.workers} * sizeof(WorkerShm));
        layout.node_counters = place(uint64_t{sizes.workers} * sizes.node_places() * sizeof(NodeCountersShm));
        layout.connections = place(uint64_t{sizes.workers} * sizes.max_pool * sizeof(ConnectionSlotShm));
        layout.cancel_keys = place(uint64_t{sizes.workers} * cancel_row(sizes) * sizeof(std::atomic<uint64_t>));
        layout.limit_keys = place(uint64_t{sizes.limit_slots()} * sizeof(LimitKeyShm));
        layout.client_places = place(uint64_t{sizes.workers} * sizes.limit_slots() * sizeof(ClientPlacesShm));
        layout.clients_at_door = place(uint64_t{sizes.workers} * sizeof(ClientsAtDoorShm));
        layout.failed_logins = place(sizeof(FailedLoginsShm));
        layout.operations = place(sizeof(OperationRingShm));
        layout.events = place(sizeof(EventRingShm));
        layout.schedules = place(uint64_t{schedule_places(sizes)} * sizeof(ScheduleShm));
        layout.role_members = place(sizeof(RoleMembersShm));
        layout.terminations = place(sizeof(TerminationsShm));
        layout.heartbeats = place(uint64_t{sizes.children()} * sizeof(HeartbeatShm));
        layout.table_marks = place(sizeof(TableMarksShm));
        layout.named_counts = place(uint64_t{sizes.workers} * kCountedKinds * sizeof(NamedCountsShm));
        layout.catalog_versions = place(kCatalogVersions * sizeof(CatalogVersionShm));
        layout.function_checks = place(sizeof(FunctionChecksShm));
        layout.clients = place(uint64_t{sizes.workers} * sizes.sessions_per_worker * sizeof(ClientShm));
        layout.total = offset;
        return layout;
    }
    static constexpr uint32_t schedule_places(const SharedStateSizes &sizes) { return 1 + sizes.node_places(); }
    // Entries of a worker's row in the cancel table: whole cache lines, so that workers do not share one.
    static constexpr uint64_t cancel_row(const SharedStateSizes &sizes) {
        constexpr uint64_t per_line = kCacheLineBytes / sizeof(uint64_t);
        return (sizes.sessions_per_worker + per_line - 1) / per_line * per_line;
    }
};

} // namespace pgbalancer
