// layout.h: the layout of the shared memory segment.
//
// One anonymous segment, made by the supervisor before its first fork and mapped at the same address in
// every child. Fixed sizes, no pointers: tables follow each other in the order of SegmentLayout. Structs that live
// in the segment end in Shm and say who writes them; the plain structs are the values read from and written to them.
// Times are microseconds since the Unix epoch (wall clock) unless the name says monotonic.
//
// Readers take no lock. A writer takes none if it is the value's only writer, or writes the value in one atomic step.
// The remaining data is written with SegmentShm::mutex held: the client counts for limits, and the renewals.
#pragma once

#include "shm/catalog_layout.h"
#include "shm/instance_layout.h"
#include "shm/node_layout.h"
#include "shm/pool_layout.h"
#include "shm/primitives.h"
#include "shm/stall_layout.h"
#include "shm/synchronous_layout.h"
#include "shm/wait_layout.h"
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

// Written only by the worker. When the worker has died, the supervisor clears the gauges. The totals stay and the next
// worker continues them, so that sums over all workers never decrease.
struct alignas(kCacheLineBytes) WorkerCountersShm {
    // Gauges
    CounterShm clients{0};             // sessions that have finished startup and not ended
    CounterShm waiting{0};             // of these, sessions queued for a server connection
    CounterShm server_connections{0};  // open server connections, in any state
    CounterShm active_connections{0};  // of these, connections leased to a client
    CounterShm changing{0};            // sessions with work in progress that may change data
    CounterShm oldest_wait_us{0};      // monotonic time at which the longest wait began; 0 = no client waits
    CounterShm held_bytes{0};          // bytes buffered for clients that wait while there is no primary
    CounterShm sockets{0};             // client sockets, including clients that have not logged in
    CounterShm tls_clients{0};         // of these, sockets that use TLS or are starting it
    CounterShm relayed_clients{0};     // of these, clients that a relay serves since an upgrade
    CounterShm logging_in{0};          // of `sockets`, clients that have not authenticated yet
    CounterShm waiting_logins{0};      // of these, clients whose auth_query waits because no node is up
    CounterShm certificate_expires{0}; // expiry of the certificate shown to clients, in Unix seconds; 0 = none
    // Totals since the start of the service
    CounterShm connections{0};    // clients accepted
    CounterShm disconnections{0}; // clients that have left, whichever worker had accepted them
    CounterShm errors{0};         // ErrorResponses sent to clients, from a server or from pgbalancer
    CounterShm reuses{0};         // leases of a server connection that had been leased before
    CounterShm openings{0};       // server connections that were opened and logged in
    CounterShm statement_hits{0}; // hits of the statement cache
    CounterShm statement_misses{0};
    CounterShm cancels{0};         // cancel requests that matched a session
    CounterShm handovers{0};       // clients given to another worker
    CounterShm client_bytes_in{0}; // updated once for each system call that transferred bytes
    CounterShm client_bytes_out{0};
    CounterShm rollbacks{0};      // of the pools' transactions: failed, or rolled back
    CounterShm tls_handshakes{0}; // successful TLS handshakes; `tls_failures` counts the others
    CounterShm tls_failures{0};
    CounterShm login_failures{0};       // wrong passwords, unknown users
    CounterShm login_limit_refusals{0}; // clients refused because too many were logging in

    std::array<CounterShm, kErrorClasses.size()> errors_by_class{}; // their sum is `errors`
    void count_error(std::string_view sqlstate) {
        bump(errors);
        bump(errors_by_class[error_class_of(sqlstate)]);
    }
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
    &WorkerCountersShm::relayed_clients,
    &WorkerCountersShm::logging_in,
    &WorkerCountersShm::waiting_logins,
    &WorkerCountersShm::certificate_expires,
};

// NodeCountersShm has one worker's totals for one node. Only that worker writes them, and they stay when it has died.
inline constexpr size_t kRouteReasonSlots = 32;
struct alignas(kCacheLineBytes) NodeCountersShm {
    std::array<CounterShm, kRouteReasonSlots> routed{}; // by RouteReason (shm/names.h): one per Query or batch
    // Statements sent, by verb. Each statement of a multi-statement Query counts.
    CounterShm selects{0};
    CounterShm inserts{0};
    CounterShm updates{0};
    CounterShm deletes{0};
    CounterShm ddl{0};
    CounterShm others{0};
    // ErrorResponses from the node to sessions' statements, by severity.
    CounterShm panics{0};
    CounterShm fatals{0};
    CounterShm errors{0};
    DurationsShm durations; // of queries and batches, from their first message to the end of their reply
    CounterShm openings{0}; // server connections opened; `closings` counts those closed since
    CounterShm closings{0};
    CounterShm waiting{0}; // gauge: clients queued for a connection to this node, as of the last tick
};

// A worker's load during its last tick, which other workers read to decide on handing over clients. Written by that
// worker; the supervisor clears it when the worker has died. `busy` and `queued` are thousandths of the time. See
// child/worker/workload_policy.h.
struct alignas(kCacheLineBytes) WorkloadShm {
    std::atomic<uint32_t> busy{0};
    std::atomic<uint32_t> queued{0};
    std::atomic<uint32_t> active_clients{0};
    std::atomic<uint32_t> kept{0};        // server connections that clients keep between their transactions
    std::atomic<uint32_t> unleased{0};    // connections that listeners share, or that run a query of the pool
    std::atomic<uint32_t> relieved{0};    // 1 = the worker recently handed over clients because it had too many
    std::atomic<uint32_t> refused{0};     // 1 = some server accepts no more connections
    std::atomic<int64_t> monotonic_ms{0}; // when this was written; 0 = never

    // 1 = the worker can open few or no file descriptors. Written immediately, even if there is only one worker.
    std::atomic<uint32_t> lacks_descriptors{0};
};

struct alignas(kCacheLineBytes) WorkerShm {
    // Written by the supervisor. `generation` grows with each replacement; a reference is (worker, generation).
    std::atomic<uint32_t> generation{0};
    std::atomic<uint32_t> state{0}; // WorkerState
    std::atomic<int32_t> pid{0};
    std::atomic<int64_t> start_time_us{0};
    // Written by the worker: the value of HoldsShm::of_all that it has applied. No work that the holds forbid begins
    // any more. Work that is still running is marked in ConnectionSlotShm::delayed_holds. The value is 0 while a
    // session passes the hold; see HoldsShm::passes.
    std::atomic<uint64_t> held{0};
    // Written by the worker: cancel keys at and above this index have never been used.
    std::atomic<uint32_t> sessions_high_water{0};
    std::atomic<uint32_t> connections_high_water{0}; // likewise for the slots of server connections
    // Written with SegmentShm::mutex held: the `generation` for which this worker's ClientCountShm counts are valid.
    std::atomic<uint32_t> counts_generation{0};

    WorkloadShm workload;
    WorkerCountersShm counters;
    SeqlockShm<StallReport> stall; // written by the worker; the supervisor clears it when the worker has died
};

// ---- Server connections ---------------------------------------------------------------------------

enum class ConnectionState : uint8_t { unused, connecting, idle, active, pinned, closing };

// The properties of a server connection that rarely change.
struct ConnectionInfo {
    int32_t node = -1; // index in the node table, or kPlainNode
    int32_t server_pid = 0;
    int32_t pool = -1; // row of the pool; see pool_layout.h
    int32_t protocol_minor = 0;
    uint32_t listeners = 0; // idle sessions that share the connection for LISTEN
    int64_t create_time_us = 0;
    FixedText<64> database;
    FixedText<64> user;          // the user that is logged in at the server
    FixedText<24> pinned_reason; // empty = not pinned
    FixedText<64> application_name;
    FixedText<64> client_address;    // of the leasing session when last published, so it may lag; empty if none
    FixedText<72> client_encryption; // of the same session; empty if not encrypted
    FixedText<64> client_user;       // of the same session: the user name of its login to pgbalancer
};

// The properties of a server connection that change with every lease (one session's use of the connection).
struct ConnectionLease {
    ConnectionState state = ConnectionState::unused;
    uint32_t session = 0;      // index in the worker's session table; meaningful while active or pinned
    int64_t lease_time_us = 0; // start of the present or last lease
    uint64_t uses = 0;         // number of leases so far
};

// What the leasing session does with a server connection, as of the worker's last tick. Times are monotonic.
struct ConnectionUse {
    uint32_t session = 0; // Session::number()
    bool is_running = false;
    bool in_transaction = false;
    int64_t since_ms = 0;  // start of the running statement, or else the client's last activity
    int64_t block_ms = 0;  // start of the transaction block; 0 = none, or its first batch is running
    int64_t seen_ms = 0;   // time of the tick
    int64_t leased_ms = 0; // time of the first tick of this lease; publish() sets it, and `lease`
    uint64_t lease = 0;    // ConnectionLease::uses
    // TrendFigures::subject of the running statement; 0 = none, or not known
    uint64_t statement = 0;
};

// Written by the owning worker. Info and lease are published separately, because a lease begins and ends with every
// transaction: that takes four stores instead of fifty. So a reader may see the two from slightly different times.
class alignas(kCacheLineBytes) ConnectionSlotShm {
  public:
    void publish(const ConnectionInfo &info) { info_.write(info); }
    void publish(const ConnectionLease &lease) {
        session_.store(lease.session, std::memory_order_relaxed);
        lease_time_us_.store(lease.lease_time_us, std::memory_order_relaxed);
        uses_.store(lease.uses, std::memory_order_relaxed);
        state_.store(static_cast<uint32_t>(lease.state), std::memory_order_release);
    }
    void publish(ConnectionUse use) {
        ConnectionUse last;
        use.lease = uses_.load(std::memory_order_relaxed);
        use.leased_ms = read(last) && last.session == use.session ? last.leased_ms : use.seen_ms;
        use_.write(use);
    }
    void clear() {
        publish(ConnectionLease{});
        use_.write({}); // the next connection counts its leases from 1 again
        delayed_holds = 0;
    }

    // Any process may call this. Returns false if the slot is unused or is being written.
    [[nodiscard]] bool read(ConnectionInfo &info, ConnectionLease &lease) const {
        lease.state = static_cast<ConnectionState>(state_.load(std::memory_order_acquire));
        lease.session = session_.load(std::memory_order_relaxed);
        lease.lease_time_us = lease_time_us_.load(std::memory_order_relaxed);
        lease.uses = uses_.load(std::memory_order_relaxed);
        return lease.state != ConnectionState::unused && info_.read(info);
    }
    // Returns false if no tick has seen the present or last lease.
    [[nodiscard]] bool read(ConnectionUse &use) const {
        return use_.read(use) && use.lease == uses_.load(std::memory_order_relaxed);
    }

    std::atomic<uint64_t> delayed_holds{0}; // the HoldReason flags that wait for this connection
    std::atomic<uint64_t> held_database{0}; // with delayed_holds: SharedState::name_key() of its pool's database

  private:
    std::atomic<uint32_t> state_{0};
    std::atomic<uint32_t> session_{0};
    std::atomic<int64_t> lease_time_us_{0};
    std::atomic<uint64_t> uses_{0};
    SeqlockShm<ConnectionInfo> info_;
    SeqlockShm<ConnectionUse> use_;
};

// ---- Limits across workers ------------------------------------------------------------------------

enum class LimitKind : uint8_t { user, database, address };

// A limit slot counts clients. Slot 0 counts all clients. The other slots form
// an open-addressed table of users and databases, stored as keyed hashes. A slot without clients is reused for the next
// name that needs one. SegmentShm::mutex guards the slots and their counts.
inline constexpr uint32_t kAllClients = 0;
inline constexpr uint32_t kMaxLimitedNames = 32000; // at one time; a session stores slot numbers in 16 bits
using LimitKeyShm = std::atomic<uint64_t>;          // 0 = the slot was never used

// The number of one worker's clients in one limit slot. It is valid only while WorkerShm::counts_generation equals the
// worker's generation, so a dead worker's clients stop counting without a write. Written by that worker, and by a
// worker that takes over a client from it.
using ClientCountShm = std::atomic<uint32_t>;

// ---- Clients ----
// What every worker can read about the clients of all workers.
//
// An idle client has no server process. So pgbalancer itself must find it for pg_cancel_backend(), and count it for
// DROP DATABASE.

// The lowest process id that pgbalancer invents for a client. Linux's process ids end at 2^22, so they cannot collide.
inline constexpr uint32_t kLowestOwnPid = 1U << 30;

struct ClientInfo {
    uint64_t database = 0; // SharedState::name_key() of PoolTarget::qualified(); 0 for a replication connection
    FixedText<64> server_user;
    uint64_t server = 0; // name_key() of the plain server's hosts and port, or of the empty text for the nodes
    uint32_t pid = 0;    // as sent in BackendKeyData
};

// One for each session slot of each worker, written by that worker.
struct ClientShm {
    SeqlockShm<ClientInfo> info;
    std::atomic<int64_t> active_us{0}; // monotonic time of the client's last activity, as of the worker's last tick

    void note_activity(int64_t time_us) {
        if (time_us > active_us.load(std::memory_order_relaxed)) {
            active_us.store(time_us, std::memory_order_relaxed);
        }
    }
};

// Monotonic time at which a server process of each database was last terminated, by name hash. Written by any worker.
using TerminationsShm = std::array<std::atomic<int64_t>, 1024>;

// Workers recognize the sessions that the REST API keeps open for /api/sql by this name.
inline constexpr const char *kRestApiApplicationName = "pgbalancer REST API";

// ---- Login limits ----
// Per-address records of failed logins, and of pending logins (clients that are connected, but not logged in yet).
//
// An address has no slot of its own. It hashes to two cells, which other addresses may share, and its value is the
// smaller of the two. So the tables work for any number of addresses and need no cleanup. The hash has a secret key, so
// a client cannot predict which cells an address uses.

inline constexpr uint32_t kAddressCells = 4096; // cells in each half of a table; an address has one cell per half
using AddressCells = std::array<uint32_t, 2>;
template <class T> using ByAddressShm = std::array<std::atomic<T>, size_t{2} * kAddressCells>;

// Counts one worker's clients that have not logged in yet. Written by that worker; the supervisor clears it when the
// worker has died.
using ClientsLoggingInShm = ByAddressShm<uint32_t>;
// When each address's last failed login will be forgotten, in monotonic milliseconds. Written by all workers.
using FailedLoginsShm = ByAddressShm<int64_t>;

// ---- Holding sessions ------------------------------------------------------------------------------

// Why new transactions are held back, and on which nodes. Several reasons may apply at once. Open transactions may
// finish, except on a lost primary: with kHoldFailover, workers close all connections to it before they report that
// they comply. So no client gets a reply from the old primary afterwards, even if that server comes back.
enum HoldReason : uint64_t {
    kHoldPause = 1,      // on all nodes: an operator has paused the service
    kHoldSwitchover = 2, // on the primary, while another node takes its place
    kHoldFailover = 4,   // on the primary, which is lost and being replaced
    kHoldRestart = 8,    // on the primary, which is being restarted
    kHoldIsolated = 16,  // on the primary: peers may have promoted another node (WatchdogShm::writes_until_us)
    kHoldSleep = 32,     // on all nodes: the servers may be asleep, and the primary has not answered again yet
    kHoldUpgrade = 64,   // on all nodes: this worker is about to save its sessions. Never in shared memory
    // The console's commands, whose scope is a database. Each has its own reason, so that ending one leaves the others.
    kHoldConsolePause = 0x100, // PAUSE, or KILL with a name: idle server connections are closed too
    kHoldKill = 0x200,         // likewise, after KILL without a name
    kHoldSuspend = 0x400,
    kHoldDisable = 0x800, // refuses new clients, and holds no session
};
// Of the console's holds, those that close server connections, and those that stop sessions.
inline constexpr uint64_t kHoldsThatClose = kHoldConsolePause | kHoldKill;
inline constexpr uint64_t kConsoleHolds = kHoldsThatClose | kHoldSuspend;
// The holds under which the primary is about to be stopped.
inline constexpr uint64_t kHoldsToStop = kHoldSwitchover | kHoldRestart;
inline constexpr uint64_t kNodeHolds = 0xff; // the reasons whose scope is nodes; only the supervisor sets them

// All holds. A hold of all databases is changed without a lock, so that no hanging worker can delay a failover.
struct HoldsShm {
    static constexpr uint64_t kOneChange = 0x10000;
    static constexpr uint64_t kAllowsPasses = 1;
    static constexpr uint64_t kOnePass = 2;
    struct OfDatabase {
        std::atomic<uint64_t> key;     // SharedState::name_key()
        std::atomic<uint64_t> reasons; // 0 = the slot is free
    };
    std::atomic<uint64_t> of_all; // the HoldReason flags for all databases, plus kOneChange for each change of any hold
    // kAllowsPasses from the start of one of kHoldsToStop until workers_held() finds the primary unused, plus kOnePass
    // for each session that has passed such a hold. One word has both, so no session can pass after that finding.
    std::atomic<uint64_t> passes;
    std::atomic<uint32_t> used;              // slots at and above this index have never been used
    std::array<OfDatabase, 65536> databases; // written with SegmentShm::mutex held
};

// Whether health and `why` name a hold that began at `since_us` (0 = nothing is held). Shorter holds are routine.
constexpr bool hold_lasts(int64_t since_us, int64_t now_us) { return since_us != 0 && now_us - since_us >= 2'000'000; }

// What holds the sessions on the primary, apart from a pause; see main/operations/hold_policy.h.
struct HoldOwner {
    uint64_t operation = 0; // the operation to cancel in order to end the hold; 0 = none
    bool is_stuck = false;  // the hold may never end without an operator
    FixedText<192> text;    // such as "a switchover is running (operation 7)"; empty = nothing is held
    bool operator==(const HoldOwner &) const = default;
};

// ---- Operations on the cluster ---------------------------------------------------------------------

// In a standby cluster, a failover or switchover replaces the standby leader. A takeover gives such a cluster a
// primary, and `follow` makes a site a standby cluster.
enum class OperationKind : uint8_t { failover, switchover, recovery, restart, takeover, follow };
inline constexpr size_t kOperationKinds = 6;
enum class OperationState : uint8_t { running, succeeded, failed };

// The progress of a long-running operation on the cluster, which runs in a process of its own.
template <class Node> struct BasicOperation {
    uint64_t id = 0; // 1, 2, 3, …; the numbering continues after a restart of pgbalancer
    OperationKind kind = OperationKind::failover;
    OperationState state = OperationState::running;
    uint8_t percent = 0;
    Node node{-1};        // the node that is promoted, recovered or restarted
    Node old_primary{-1}; // -1 = none
    int64_t started_us = 0;
    int64_t ended_us = 0;   // 0 = still running
    int64_t hold_us = 0;    // for how long the operation held sessions
    int64_t outage_us = 0;  // for how long writes had already been waiting when that hold began
    FixedText<128> phase;   // the current step, or the last one
    FixedText<512> message; // the outcome, as text for an operator
    int64_t waited_us() const { return outage_us + hold_us; } // what operators are told as the time held
    bool operator==(const BasicOperation &) const = default;
};
using Operation = BasicOperation<int32_t>; // names nodes by index

// Written by the supervisor. Operation n is in slot n % kOperationEntries until overwritten.
inline constexpr uint64_t kOperationEntries = 32;
struct OperationRingShm {
    std::atomic<uint64_t> last{0};
    std::array<DoubleSeqlockShm<Operation>, kOperationEntries> entries;
};

// ---- Scheduled operations --------------------------------------------------------------------------

template <class Node> struct BasicSchedule {
    uint64_t id = 0;                                // number of the event that announced it; 0 = nothing is scheduled
    OperationKind kind = OperationKind::switchover; // switchover or restart
    bool force = false;                             // as in RequestBody, like `conditions` and `seconds`
    Node node{-1};                                  // the primary to replace, or the node to restart
    Node candidate{-1};                             // switchover: the new primary; -1 = the most advanced standby
    RestartConditions conditions;                   // restart only, like `seconds`
    uint32_t seconds = 0;
    int64_t at_us = 0;
};
using Schedule = BasicSchedule<int32_t>; // names nodes by index

// Written by the supervisor. Slot 0 is the scheduled switchover; slot 1 + i is the restart of the node with index i.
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
    failover, // failover, switchover, recovery: that operation has ended, successfully or not
    switchover,
    recovery,
    paused,
    resumed,
    configured, // a request has changed parameters
    maintenance_began,
    maintenance_ended,
    restart,          // a restart operation has ended, successfully or not
    schedule,         // an operation was scheduled, or is no longer scheduled
    leader_changed,   // another pgbalancer is the leader, or there is no leader
    clients_wait,     // clients are queued; the text is the cause
    problem,          // `why` has another cause; see is_problem()
    commits_given_up, // by an operator's command; the text says which server has them
    takeover,         // takeover, follow: that operation has ended, successfully or not
    follow,
};
inline constexpr EventType kLastEventType = EventType::follow;

template <class Node> struct BasicEvent {
    uint64_t number = 0; // 1, 2, 3, … in the order they happened
    EventType type = EventType::started;
    Node node{-1};        // -1 = the event concerns no node
    Node old_primary{-1}; // for failover and switchover; `node` is then the new primary
    uint64_t epoch = 0;
    int64_t time_us = 0;
    int64_t duration_us = 0; // how long the operation took, if the event ends one
    int32_t peer = -1;       // number of the pgbalancer that reported the event; -1 = this one
    FixedText<320> text;     // large enough for an operation's or a server's message and a few more words
};
using Event = BasicEvent<int32_t>; // names nodes by index

// Whether an operator needs the event long afterwards: a change of primary, a failover, a switchover, a recovery or
// lost commits.
constexpr bool is_milestone(const Event &event) {
    switch (event.type) {
    case EventType::failover:
    case EventType::switchover:
    case EventType::commits_given_up:
    case EventType::takeover:
    case EventType::follow:
    case EventType::recovery: return true;
    case EventType::primary_changed: // may have happened outside pgbalancer
        return event.node >= 0 && event.old_primary >= 0 && event.node != event.old_primary;
    default: return false;
    }
}

// Written by the supervisor. Event n is in slot n % kEventEntries until overwritten. Milestones (is_milestone()) are
// also kept in a second ring, indexed by their own count, so that ordinary events cannot push them out.
inline constexpr uint64_t kEventEntries = 256;
struct EventRingShm {
    std::atomic<uint64_t> last{0}; // number of the latest event
    std::array<SeqlockShm<Event>, kEventEntries> entries;
    std::atomic<uint64_t> milestones{0}; // number of milestones so far
    std::array<SeqlockShm<Event>, kEventEntries> milestone_entries;
};

// ---- Renewals -------------------------------------------------------------------------------------

// Why pooled server connections, or what workers have cached about them, must be replaced.
enum class Renewal : uint8_t {
    settings,      // the default settings of a role or a database have changed
    defaults,      // likewise, or a role's rights have changed, so no connection may be kept
    role,          // likewise, or the name now belongs to another role; also affects users of SET ROLE
    configuration, // the server reloaded its configuration: connections stay valid, cached settings do not
    node,          // an operator has asked for new connections to a node
    database,      // likewise, for the pools of one database name
    full_server,   // auth_query cannot log in to this database, so each worker closes one idle connection
};

constexpr bool changes_defaults(Renewal why) {
    return why == Renewal::settings || why == Renewal::defaults || why == Renewal::role;
}

struct RenewalShm {
    std::atomic<Renewal> why{};
    std::atomic<uint64_t> whose{0};  // see SharedState::Renewed::whose
    std::atomic<int64_t> time_us{0}; // monotonic
};
inline constexpr uint64_t kRenewals = 64;

// A set of names, each stored as SharedState::name_key(); 0 = an unused slot.
using NameKeysShm = std::array<std::atomic<uint64_t>, 64>;

// ---- The supervisor and its children ---------------------------------------------------------------

// Written by one child process; see heartbeat() in common/event_loop.h. The supervisor assigns a free slot to each
// child.
using HeartbeatShm = std::atomic<uint32_t>;
inline constexpr uint32_t kMaxOtherChildren = 16; // limit on child processes that are not workers

// Problems that keep this instance from working. The supervisor checks for them once a second.
struct SupervisionShm {
    std::atomic<int64_t> checked_monotonic_us{0}; // time of the last check; 0 = never
    SeqlockShm<FixedText<128>> silent_children;   // names of children that do not respond; empty if all do
    std::atomic<bool> health_unavailable{false};  // the health process does not respond, or is being replaced
    std::atomic<bool> rejects_secret{false};      // reload_changed_secrets has found a file that cannot be used
    std::atomic<bool> has_refused_user{false};    // see SecretWatch
    std::atomic<int64_t> served_monotonic_us{0};  // when a primary was last there; 0 until clients could log in once
    // A smart shutdown disconnects the clients between these monotonic times. Until it is requested, both are 0.
    std::atomic<int64_t> dismissal_begin_ms{0};
    std::atomic<int64_t> dismissal_end_ms{0};
    SeqlockShm<FixedText<64>> storage_error;    // strerror() text if work_dir cannot be written, else empty
    SeqlockShm<FixedText<96>> unreadable_state; // why the state file could not be read at the start, else empty
    // Written when a hold begins or ends. kHoldSleep does not count.
    std::atomic<int64_t> held_monotonic_us{0}; // since when sessions are held without a break; 0 = they are not
    SeqlockShm<HoldOwner> hold_owner;
};

// ---- The segment ----------------------------------------------------------------------------------

struct alignas(kCacheLineBytes) SegmentShm {
    // Written by the supervisor before the first fork.
    uint8_t limit_hash_key[16];
    int64_t start_time_us;
    // Grows after every change of the data that workers route by: nodes, positions, `hold`. A worker compares only this
    // word for each client message.
    alignas(kCacheLineBytes) std::atomic<uint64_t> changes;
    // Written by the supervisor. Grows after every change of a NodeSnapshot or of primary_node.
    alignas(kCacheLineBytes) std::atomic<uint64_t> nodes_generation;
    std::atomic<uint32_t> node_count;  // slots used in the node table; grows when a reload adds nodes
    std::atomic<uint32_t> max_pool;    // connection slots per worker; a reload can change it
    std::atomic<int32_t> primary_node; // index, -1 = none
    DoubleSeqlockShm<AcceptedHistory> accepted_history;
    std::atomic<uint32_t> timeline;            // a copy from accepted_history, for the workers
    std::atomic<int32_t> former_primary;       // index of the node that last accepted writes
    std::atomic<int64_t> maintenance_since_us; // 0 = not in maintenance; see SharedState::in_maintenance()
    // No client has needed a server for sleep_after_idle, so the servers are left alone. Implies kHoldSleep.
    std::atomic<bool> lets_servers_sleep;
    // Written by the supervisor: operations that have succeeded, by OperationKind.
    std::array<std::atomic<uint64_t>, kOperationKinds> operations_succeeded;
    // Grows after the health process publishes a NodePosition, and when a worker calls note_server_reload().
    alignas(kCacheLineBytes) std::atomic<uint64_t> positions_generation;
    DoubleSeqlockShm<PrimaryPosition> primary_position;
    SeqlockShm<TimelineHistory> timelines;
    DoubleSeqlockShm<OtherSiteState> other_site; // written by the health process
    // Written by any worker: when a client may last have reloaded a server's configuration (monotonic); 0 = never.
    std::atomic<int64_t> server_reload_us;
    // Written by any worker, with sleep_after_idle: when a client last needed a server (monotonic).
    std::atomic<int64_t> last_use_us;
    // Raised by any worker after DDL in any database, also on temporary tables: prepared statements may have changed.
    alignas(kCacheLineBytes) std::atomic<uint64_t> ddl_generation;
    // Monotonic milliseconds until which the catalog queries' budget is spent; see SharedState::take_catalog_time().
    std::atomic<int64_t> catalog_budget_used_until_ms;
    // The number of renewals so far, and a ring of the latest: renewal n is in slot n % kRenewals. Written by any
    // process with `mutex` held; the slot is written before the count.
    std::atomic<uint64_t> renewals;
    std::array<RenewalShm, kRenewals> last_renewals;
    // Written by the health process: digest of the role and database defaults last announced to workers; 0 = not known.
    std::atomic<uint64_t> defaults_digest;
    // Written by the health process: roles and databases with CONNECTION LIMIT 0, as many as fit.
    NameKeysShm closed_roles;
    NameKeysShm closed_databases;
    PreparedDdlShm prepared_ddl;
    NewSettingsShm new_settings;
    // Latest monotonic time at which any worker was about to acknowledge something that may have changed data.
    alignas(kCacheLineBytes) std::atomic<int64_t> last_write_us;
    alignas(kCacheLineBytes) RobustMutexShm mutex;
    // State of the watchdog, which coordinates this instance with the other pgbalancers.
    WatchdogShm watchdog;
    InstancesShm instances;
    SupervisionShm supervision;
    SynchronousShm synchronous;
    alignas(kCacheLineBytes) PoolsShm pools;
};

inline constexpr uint32_t kSparePoolRows = 16384; // for pools that only min_pool_size keeps

struct SharedStateSizes {
    uint32_t workers = 0;
    uint32_t max_pool = 0;            // connection slots per worker, at the start
    uint32_t sessions_per_worker = 0; // cancel table slots per worker
    uint32_t nodes = 0;
    uint32_t spare_nodes = 0; // extra slots for nodes that are added later
    uint32_t spare_slots = 0; // extra connection slots per worker, for a reload that raises max_pool

    constexpr uint32_t node_capacity() const { return nodes + spare_nodes; }
    constexpr uint32_t slot_capacity() const { return max_pool + spare_slots; }
    constexpr uint32_t children() const { return workers + kMaxOtherChildren; }
    // Two names for each client (its user and database); one worker's session table is large enough for all clients.
    constexpr uint32_t limited_names() const { return std::min(2 * sessions_per_worker, kMaxLimitedNames); }
    constexpr uint32_t limit_slots() const { return 1 + limited_names(); }
    // A worker has a pool while the pool has a client or a server connection there, and until the next tick.
    constexpr uint32_t pool_rows() const {
        return 2 * sessions_per_worker + workers * slot_capacity() + kSparePoolRows;
    }
    // Per worker. A taker has a server connection or a waiting session; further sessions wait without a claim.
    constexpr uint32_t takers() const { return 2 * slot_capacity() + 4096; }
};

// Where each table starts, in bytes from the beginning of the segment.
struct SegmentLayout {
    uint64_t waits, pool_waits, trends;
    uint64_t clients, terminations, heartbeats, table_marks, named_counts, catalog_versions, catalog_checks;
    uint64_t definition_marks, snapshots, commits, conflicts;
    uint64_t pool_rows, pool_counters, pool_places, pool_metrics, holds, taker_counts, takers;
    uint64_t nodes, workers, node_counters, connections, cancel_keys, limit_keys, client_counts, clients_logging_in,
        failed_logins, operations, events, schedules, role_members, total;

    static constexpr SegmentLayout of(const SharedStateSizes &sizes) {
        SegmentLayout layout{};
        uint64_t offset = sizeof(SegmentShm);
        auto place = [&offset](uint64_t bytes) {
            const uint64_t at = offset;
            offset = (offset + bytes + kCacheLineBytes - 1) / kCacheLineBytes * kCacheLineBytes;
            return at;
        };
        layout.nodes = place(uint64_t{sizes.node_capacity()} * sizeof(NodeShm));
        layout.workers = place(uint64_t{sizes.workers} * sizeof(WorkerShm));
        layout.node_counters = place(uint64_t{sizes.workers} * sizes.node_capacity() * sizeof(NodeCountersShm));
        layout.connections = place(uint64_t{sizes.workers} * sizes.slot_capacity() * sizeof(ConnectionSlotShm));
        layout.cancel_keys = place(uint64_t{sizes.workers} * cancel_row(sizes) * sizeof(std::atomic<uint64_t>));
        layout.limit_keys = place(uint64_t{sizes.limit_slots()} * sizeof(LimitKeyShm));
        layout.client_counts = place(uint64_t{sizes.workers} * sizes.limit_slots() * sizeof(ClientCountShm));
        layout.clients_logging_in = place(uint64_t{sizes.workers} * sizeof(ClientsLoggingInShm));
        layout.failed_logins = place(sizeof(FailedLoginsShm));
        layout.operations = place(sizeof(OperationRingShm));
        layout.events = place(sizeof(EventRingShm));
        layout.schedules = place(uint64_t{schedule_entries(sizes)} * sizeof(ScheduleShm));
        layout.role_members = place(sizeof(RoleMembersShm));
        layout.terminations = place(sizeof(TerminationsShm));
        layout.heartbeats = place(uint64_t{sizes.children()} * sizeof(HeartbeatShm));
        layout.table_marks = place(sizeof(TableMarksShm));
        layout.commits = place(uint64_t{sizes.workers} * sizes.slot_capacity() * sizeof(CommitShm));
        layout.conflicts = place(sizeof(ConflictsShm));
        layout.named_counts = place(uint64_t{sizes.workers} * kCountedKinds * sizeof(NamedCountsShm));
        layout.catalog_versions = place(kCatalogVersions * sizeof(CatalogVersionShm));
        layout.catalog_checks = place(sizeof(CatalogChecksShm));
        layout.clients = place(uint64_t{sizes.workers} * sizes.sessions_per_worker * sizeof(ClientShm));
        layout.pool_rows = place(uint64_t{sizes.pool_rows()} * sizeof(PoolRowShm));
        layout.pool_counters = place(uint64_t{sizes.pool_rows()} * sizes.workers * sizeof(PoolCountersShm));
        layout.pool_places = place(uint64_t{sizes.pool_rows()} * sizes.workers * sizeof(PoolPlacesShm));
        layout.taker_counts = place(uint64_t{sizes.workers} * sizeof(std::atomic<uint32_t>));
        layout.takers = place(uint64_t{sizes.workers} * sizes.takers() * sizeof(TakerShm));
        layout.pool_metrics = place(uint64_t{kOwnMetricsRows + 1} * sizes.workers * sizeof(PoolMetricsShm));
        layout.holds = place(sizeof(HoldsShm));
        layout.waits = place(sizeof(WaitsShm));
        layout.pool_waits = place(uint64_t{sizes.pool_rows()} * sizeof(PoolWaitShm));
        layout.trends = place(uint64_t{sizes.workers} * sizeof(TrendsShm));
        layout.definition_marks = place(sizeof(DefinitionMarksShm));
        offset = (offset + alignof(SnapshotRingShm) - 1) / alignof(SnapshotRingShm) * alignof(SnapshotRingShm);
        layout.snapshots = place(sizeof(SnapshotRingShm));
        layout.total = offset;
        return layout;
    }
    static constexpr uint32_t schedule_entries(const SharedStateSizes &sizes) { return 1 + sizes.node_capacity(); }
    // Slots in a worker's row of the cancel table, rounded up to whole cache lines so that workers share no line.
    static constexpr uint64_t cancel_row(const SharedStateSizes &sizes) {
        constexpr uint64_t per_line = kCacheLineBytes / sizeof(uint64_t);
        return (sizes.sessions_per_worker + per_line - 1) / per_line * per_line;
    }
};

} // namespace pgbalancer
