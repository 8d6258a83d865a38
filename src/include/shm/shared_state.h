// shared_state.h: the only interface to the memory that the processes share.
//
// The supervisor creates the SharedState before its first fork, and every child uses the same object at the same
// address. The segment is anonymous and disappears with the last process. A function takes a lock (RobustMutexShm) only
// if its comment says so; no other function blocks, and only a few allocate. The caller must pass valid indices:
// workers 0..workers-1, slots 0..max_pool-1, sessions 0..sessions_per_worker-1, nodes 0..node_count()-1. layout.h
// describes the tables and names their writers.
#pragma once

#include "common/assertion.h"
#include "common/network.h"
#include "common/result.h"
#include "shm/layout.h"

#include <atomic>
#include <boost/interprocess/mapped_region.hpp>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The worker and session that a cancel key belongs to.
struct CancelOwner {
    int worker;
    uint32_t worker_generation;
    uint32_t session;
};

// The wakeups (common/descriptors.h) between the workers and the health process; -1 if there are none.
struct PositionWakeups {
    int to_health = -1; // TableMarksShm::sample_wanted was set
    // A standby has become fresher. All workers share this wakeup, so they watch it edge-triggered and never clear it.
    int to_workers = -1;
};

class SharedState {
  public:
    // The supervisor calls this once. Fails if the kernel cannot provide that much memory.
    static Result<SharedState> create(const SharedStateSizes &sizes);

    const SharedStateSizes &sizes() const { return sizes_; }
    int worker_count() const { return static_cast<int>(sizes_.workers); }
    // Slots used in the node table, including those of removed nodes. Grows when a reload adds nodes, up to
    // node_capacity(). A slot keeps its index as long as the service runs.
    int node_count() const { return static_cast<int>(segment().node_count.load(std::memory_order_acquire)); }
    int node_capacity() const { return static_cast<int>(sizes_.node_capacity()); }
    // The connection slots of each worker. Only the supervisor changes their number, up to slot_capacity().
    uint32_t max_pool() const { return segment().max_pool.load(std::memory_order_relaxed); }
    void set_max_pool(int slots) {
        segment().max_pool = std::min(static_cast<uint32_t>(slots), sizes_.slot_capacity());
    }
    int64_t start_time_us() const { return segment().start_time_us; }

    // Grows whenever nodes_generation(), positions_generation() or hold() changes.
    uint64_t changes() const { return segment().changes.load(std::memory_order_acquire); }

    // -- Nodes. A process that caches the snapshots reads them again when this generation changes.
    uint64_t nodes_generation() const { return segment().nodes_generation.load(std::memory_order_acquire); }
    // Index of the node that accepts writes, or of the standby leader in a standby cluster; -1 = none.
    int primary_node() const { return segment().primary_node.load(std::memory_order_acquire); }
    [[nodiscard]] bool read_node(int index, NodeSnapshot &snapshot) const {
        return index >= 0 && node(index).snapshot.read(snapshot);
    }
    // Whether primary_node() is a standby leader.
    bool has_standby_leader() const {
        NodeSnapshot leader;
        return read_node(primary_node(), leader) && leader.standby_leader;
    }
    // How often an operator has detached the node, and attached it again.
    uint64_t detaches(int index) const { return node(index).detaches.load(std::memory_order_relaxed); }
    uint64_t attaches(int index) const { return node(index).attaches.load(std::memory_order_relaxed); }
    // The cluster's history, its latest timeline, and the node that last accepted writes.
    AcceptedHistory accepted_history() const {
        AcceptedHistory history;
        return segment().accepted_history.read(history) ? history : AcceptedHistory();
    }
    uint64_t system_identifier() const { return accepted_history().system_identifier; }
    uint32_t timeline() const { return segment().timeline.load(std::memory_order_relaxed); }
    int former_primary() const { return segment().former_primary.load(std::memory_order_relaxed); }
    // Called by the supervisor.
    void note_lineage(const AcceptedHistory &history, int last_primary) {
        segment().accepted_history.write(history);
        segment().timeline.store(history.timeline, std::memory_order_relaxed);
        segment().former_primary.store(last_primary, std::memory_order_relaxed);
    }
    // Called by the supervisor to publish its decisions about the nodes. node_count() becomes nodes.size().
    void publish_nodes(std::span<const NodeSnapshot> nodes, int primary);

    // The health process publishes what it has learnt of the nodes, and any process reads it.
    [[nodiscard]] bool read_observation(int index, NodeObservation &observation) const {
        return node(index).observation.read(observation);
    }
    void publish_observation(int index, const NodeObservation &observation) {
        node(index).observation.write(observation);
    }
    [[nodiscard]] bool read_logins(int index, NodeLogins &logins) const { return node(index).logins.read(logins); }
    void publish_logins(int index, const NodeLogins &logins) { node(index).logins.write(logins); }
    [[nodiscard]] bool read_details(int index, NodeDetails &details) const { return node(index).details.read(details); }
    void publish_details(int index, const NodeDetails &details) { node(index).details.write(details); }
    [[nodiscard]] bool read_answers(int index, NodeAnswers &answers) const { return node(index).answers.read(answers); }
    void publish_answers(int index, const NodeAnswers &answers) { node(index).answers.write(answers); }
    [[nodiscard]] bool read_timelines(TimelineHistory &history) const { return segment().timelines.read(history); }
    void publish_timelines(const TimelineHistory &history) { segment().timelines.write(history); }
    OtherSiteState other_site_state() const {
        OtherSiteState state;
        return segment().other_site.read(state) ? state : OtherSiteState();
    }
    void publish_other_site_state(const OtherSiteState &state) { segment().other_site.write(state); }

    // -- Replication positions. A process that caches them reads them again when this generation changes.
    uint64_t positions_generation() const { return segment().positions_generation.load(std::memory_order_acquire); }
    [[nodiscard]] bool read_position(int index, NodePosition &position) const {
        return node(index).position.read(position);
    }
    // Called by the health process.
    void publish_position(int index, const NodePosition &position) {
        node(index).position.write(position);
        segment().positions_generation.fetch_add(1, std::memory_order_release);
        note_change();
    }
    // See NodeShm::uncovered_server. Only the health process takes the id, which is 0 if none was noted.
    void note_uncovered_server(int index, uint64_t id) { node(index).uncovered_server.store(id); }
    uint64_t take_uncovered_server(int index) { return node(index).uncovered_server.exchange(0); }
    // The health process's message that names the settings which keep reads off this standby, and the remedy; or "".
    std::string settings_remark(int index) const;
    void publish_settings_remark(int index, std::string_view remark);
    // Says that a standby has lagged for long, or has stopped replaying; else empty. Written by the health process.
    std::string lag_remark(int index) const;
    void publish_lag_remark(int index, std::string_view remark);
    // Called by a worker when a client may have reloaded a server's configuration. Raises positions_generation().
    void note_server_reload();
    int64_t server_reload_us() const { return segment().server_reload_us.load(std::memory_order_relaxed); }
    // The health process notes the primary's WAL position. Any process may read the last known one; 0 = not known.
    void note_primary_position(const PrimaryPosition &position) { segment().primary_position.write(position); }
    PrimaryPosition primary_position() const {
        PrimaryPosition position;
        return segment().primary_position.read(position) ? position : PrimaryPosition();
    }
    uint64_t primary_lsn() const { return primary_position().lsn; }
    SynchronousShm &synchronous() const { return segment().synchronous; }

    // -- Workers and their server connections.
    WorkerShm &worker(int index) const { return table<WorkerShm>(layout_.workers)[index]; }
    ConnectionSlotShm &connection(int worker, int slot) const {
        return table<ConnectionSlotShm>(
            layout_.connections)[static_cast<uint64_t>(worker) * sizes_.slot_capacity() + static_cast<uint64_t>(slot)];
    }
    // Like connection(), for the worker when it puts a new server connection into the slot.
    ConnectionSlotShm &new_connection(int index, int slot) const {
        worker(index).connections_high_water = std::max(used_slots(index), static_cast<uint32_t>(slot) + 1);
        return connection(index, slot);
    }
    // The slots from this one on have never held a connection. They take no memory unless a process reads them.
    uint32_t used_slots(int index) const { return worker(index).connections_high_water; }
    NodeCountersShm &node_counters(int worker, int node) const {
        return table<NodeCountersShm>(layout_.node_counters)[static_cast<uint64_t>(worker) * sizes_.node_capacity() +
                                                             static_cast<uint64_t>(node)];
    }
    // Counts of a node's server connections: in use by a transaction (active), or kept by a session (pinned).
    struct Leases {
        int active = 0;
        int pinned = 0;
        bool none() const { return active == 0 && pinned == 0; }
    };
    Leases leases(int node) const;
    // The number of queries and batches that this node has answered, summed over all workers.
    uint64_t answers(int node) const;
    // Clients of all workers together.
    uint64_t clients_total() const { return total(&WorkerCountersShm::clients); }
    // Clients of all workers that have not authenticated yet.
    uint64_t logging_in_total() const { return total(&WorkerCountersShm::logging_in); }
    // The supervisor calls these before forking a worker and after reaping it. begin_worker returns the generation.
    uint32_t begin_worker(int index);
    void clear_worker(int index);
    // Whether any worker has, or may have, a server connection to this node.
    bool is_connected(int node) const;
    // Frees this index for another node: clears its data and counters, and removes it from past events and operations.
    void free_node_index(int index);

    // -- Pools, see pool_layout.h. Rows are numbered from 0 to pool_rows() - 1.
    PoolsShm &pools() const { return segment().pools; }
    int pool_rows() const { return static_cast<int>(pools().rows.load(std::memory_order_acquire)); }
    PoolRowShm &pool_row(int row) const { return table<PoolRowShm>(layout_.pool_rows)[row]; }
    PoolCountersShm &pool_counters(int worker, int row) const {
        return table<PoolCountersShm>(layout_.pool_counters)[pool_cell(worker, row)];
    }
    PoolPlacesShm &pool_places(int worker, int row) const {
        return table<PoolPlacesShm>(layout_.pool_places)[pool_cell(worker, row)];
    }
    PoolMetricsShm &pool_metrics(int worker, int row) const {
        return table<PoolMetricsShm>(layout_.pool_metrics)[std::min(row, kOwnMetricsRows) * worker_count() + worker];
    }
    uint64_t pool_total(int row, CounterShm PoolCountersShm::*counter) const; // the sum over all workers
    bool is_pool_used(int row) const;
    // The server connections of all workers: of this pool, or of all pools that share its limit.
    uint32_t places_of(int row) const;
    uint32_t places_under(int row, PlaceLimit limit) const;
    bool shares_limit(int row, int other, PlaceLimit limit) const;
    std::span<TakerShm> takers(int worker) const {
        return {table<TakerShm>(layout_.takers) + int64_t{worker} * sizes_.takers(), taker_count(worker).load()};
    }
    template <class Visit> void for_each_taker(Visit visit) const {
        for (int worker = 0; worker < worker_count(); worker++) {
            for (TakerShm &taker : takers(worker)) {
                visit(taker);
            }
        }
    }
    TakerShm *add_taker(int worker) const; // null if the worker's table is full
    void return_place(int worker, TakerShm &taker) const;
    // These update PoolWaitShm::login_refusals, with the lock. `last` describes only the last refusal.
    void note_accepted_login(int row) const;
    void note_refused_login(int row, LoginRefusals last) const;
    void note_refused_client(LoginRefusals last) const; // likewise for WaitsShm::client_refusals
    // The next six functions take the lock. join_pool() returns the pool's row.
    [[nodiscard]] int join_pool(int worker, std::string_view database, std::string_view user) const;
    // A pool's parameters for logins at any worker. `key` stands for the client's startup settings. A pool keeps one
    // text, another for kDefaultGreeting, and none that is too long. greeting() returns an empty text unless the last
    // one has this key.
    void publish_greeting(int row, uint64_t key, std::string_view text) const;
    std::string greeting(int row, uint64_t key) const;
    uint64_t last_greeting_key(int row) const; // other than kDefaultGreeting
    bool unlist_pool(int row) const;           // returns true if the pool was listed, and no worker uses it
    // Returns PlaceLimit::none if the worker has got a place, or else the limit that is reached.
    [[nodiscard]] PlaceLimit take_place(int worker, TakerShm &taker, const PlaceLimits &limits, int64_t now_ms) const;
    uint64_t transactions_total() const; // of all pools, since the service started
    // Numbers clients and server connections in the order of their arrival.
    uint32_t next_connection_number() const { return ++pools().last_connection_number; }

    // -- Why clients wait, see wait_layout.h.
    WaitsShm &waits() const { return *table<WaitsShm>(layout_.waits); }
    PoolWaitShm &pool_wait(int row) const { return table<PoolWaitShm>(layout_.pool_waits)[row]; }
    TrendsShm &trends(int worker) const { return table<TrendsShm>(layout_.trends)[worker]; }
    // Returns the current causes, or nullopt if the health process does not look for them. This allocates.
    std::optional<std::vector<WaitExplanation>> wait_explanations() const;
    std::optional<WaitExplanation> wait_explanation_of(int row) const;

    // -- Holding sessions. The supervisor or the console sets the reasons for which transactions may not begin, and
    // then waits for workers_held(). An empty name stands for all databases.
    uint64_t hold(std::string_view database = {}) const; // the reasons that were set for this name; see HoldsShm
    uint64_t hold_of(std::string_view database) const { return hold() | hold(database); } // all that apply to it
    // Raises changes(). Fails only for a name, if too many other names are held.
    bool set_hold(uint64_t reasons, bool on, std::string_view database = {});
    // The reasons of the console, by name_key(), or kAllNames for all databases. They last through an upgrade.
    std::vector<std::pair<uint64_t, uint64_t>> console_holds() const;
    void restore_console_hold(uint64_t key, uint64_t reasons); // before the first fork
    // Returns for how long sessions have been held, in microseconds, if hold_lasts(). Otherwise returns 0.
    int64_t lasting_hold_us() const;
    HoldOwner hold_owner() const {
        HoldOwner owner;
        return supervision().hold_owner.read(owner) ? owner : HoldOwner();
    }
    // See SegmentShm::lets_servers_sleep and SegmentShm::last_use_us.
    bool lets_servers_sleep() const { return segment().lets_servers_sleep.load(); }
    void let_servers_sleep(bool on) { segment().lets_servers_sleep.store(on); }
    int64_t last_use_us() const { return segment().last_use_us.load(); }
    void note_use(int64_t now_us) { segment().last_use_us.store(now_us); }
    // Whether all running workers comply with the current hold, including the peers' workers if this instance leads.
    bool all_held() const { return workers_held() && peers_comply(); }
    // Once this has returned true for one of kHoldsToStop, no session can pass that hold any more.
    bool workers_held(uint64_t reasons = kNodeHolds, std::string_view database = {}) const;
    bool allows_passes() const { return (holds().passes & HoldsShm::kAllowsPasses) != 0; }
    // For a worker that has cleared WorkerShm::held. Returns true if one session may pass; see HoldsShm::passes.
    [[nodiscard]] bool count_pass() const {
        return (holds().passes.fetch_add(HoldsShm::kOnePass) & HoldsShm::kAllowsPasses) != 0;
    }
    bool peers_comply() const {
        const uint64_t wanted = watchdog().hold_revision.load(std::memory_order_acquire);
        return wanted == 0 || watchdog().complied_revision.load(std::memory_order_acquire) >= wanted;
    }

    // -- Maintenance: while it lasts, only an operator can promote a node. The supervisor sets its start time; 0 means
    // that maintenance is off.
    bool in_maintenance() const { return maintenance_since_us() != 0; }
    // Whether a smart shutdown has been requested, so that load balancers should send no more clients.
    bool is_leaving() const { return supervision().dismissal_end_ms.load() != 0; }
    int64_t maintenance_since_us() const { return segment().maintenance_since_us.load(std::memory_order_acquire); }
    void note_maintenance(int64_t since_us) {
        segment().maintenance_since_us.store(since_us, std::memory_order_release);
    }

    // -- Cancel keys. A worker sets the keys of its own sessions; 0 = none. Any worker may look up a key.
    void set_cancel_key(int worker, uint32_t session, uint64_t key);
    std::optional<CancelOwner> find_cancel_key(uint64_t key) const;

    // -- Clients that have logged in. A slot is valid while its session has a cancel key.
    ClientShm &client(int worker, uint32_t session) const {
        return table<ClientShm>(layout_.clients)[static_cast<uint64_t>(worker) * sizes_.sessions_per_worker + session];
    }
    struct FoundClient {
        uint64_t cancel_key;
        ClientInfo info;
    };
    // Returns the client that got this process id at login, or nullopt if there is none or more than one.
    std::optional<FoundClient> find_client(uint32_t pid) const;
    // Counts the clients of a database, except the client with `own_key` and those that have been idle since the last
    // note_termination() for that database.
    uint32_t count_clients(std::string_view database, uint64_t own_key) const;
    void note_termination(std::string_view database) const;
    std::vector<uint64_t> cancel_keys_in(std::string_view database) const; // keys of all its clients

    // -- Client limits across all workers. A worker calls the next four functions for itself. They take the lock, so
    // only one of two clients is admitted as the last. admit_to_slot() returns false if the slot has `limit` clients
    // already.
    [[nodiscard]] bool admit_to_slot(int worker, int slot, uint32_t limit) const;
    // admit_by_name() returns the name's slot, valid until the client is released, or one of these two errors.
    static constexpr int kLimitReached = -1;
    static constexpr int kTooManyNames = -2; // more than kMaxLimitedNames users and databases have clients
    [[nodiscard]] int admit_by_name(int worker, LimitKind kind, std::string_view name, uint32_t limit) const;
    void release_from_slot(int worker, int slot) const;
    // Called by worker `to` after a handover. The client's count moves from worker `from`, where it counted until now.
    void move_slot_count(int slot, int from, uint32_t from_generation, int to) const;
    // The number of clients in this slot, summed over all live workers.
    uint32_t clients_in_slot(int slot) const;
    uint32_t clients_by_name(LimitKind kind, std::string_view name) const; // those that admit_by_name() has counted

    // -- Clients that have not logged in yet, and failed logins. See "Login limits" in layout.h.
    AddressCells cells_of(const PeerAddress &address) const;
    ClientsLoggingInShm &clients_logging_in(int worker) const {
        return table<ClientsLoggingInShm>(layout_.clients_logging_in)[worker];
    }
    FailedLoginsShm &failed_logins() const { return *table<FailedLoginsShm>(layout_.failed_logins); }

    // -- ddl_generation grows after DDL. Workers compare it once per loop turn.
    std::atomic<uint64_t> &ddl_generation() const { return segment().ddl_generation; }
    NewSettingsShm &new_settings() const { return segment().new_settings; }
    PreparedDdlShm &prepared_ddl() const { return segment().prepared_ddl; }

    // -- Renewals: requests to replace pooled server connections. Any process may call renew(), which takes the lock.
    // Workers check for new renewals once per loop turn.
    struct Renewed {
        Renewal why = Renewal::defaults;
        uint64_t whose = 0;  // name_key() of a role or database, node_key(), or kAllNames
        int64_t time_us = 0; // monotonic; connections opened after this time need no renewal
        bool operator==(const Renewed &) const = default;
    };
    static constexpr uint64_t kAllNames = 0;
    static uint64_t name_key(std::string_view role_or_database);
    static constexpr uint64_t node_key(int index) { return static_cast<uint64_t>(index) + 1; }
    void renew(Renewal why, uint64_t whose = kAllNames) const;
    uint64_t renewals() const { return segment().renewals.load(std::memory_order_acquire); }
    // Returns renewals `since` to `until` - 1. If some are overwritten, returns one renewal for kAllNames instead.
    std::vector<Renewed> renewed(uint64_t since, uint64_t until) const;
    // Returns the latest monotonic time at which this role or database may have got other defaults; 0 = never.
    int64_t defaults_changed_us(std::string_view role, std::string_view database) const;
    // Written by the health process; see SegmentShm.
    uint64_t defaults_digest() const { return segment().defaults_digest.load(std::memory_order_relaxed); }
    void note_defaults_digest(uint64_t digest) { segment().defaults_digest.store(digest, std::memory_order_relaxed); }
    NameKeysShm &closed_roles() const { return segment().closed_roles; }
    NameKeysShm &closed_databases() const { return segment().closed_databases; }

    // -- Role memberships, see catalog_layout.h.
    RoleMembersShm &role_members() const { return *table<RoleMembersShm>(layout_.role_members); }

    // -- When the latest change was acknowledged to any client, in microseconds of the monotonic clock; 0 = never.
    int64_t last_write_us() const { return segment().last_write_us.load(std::memory_order_relaxed); }
    void note_write(int64_t monotonic_us);
    // Like last_write_us(), but returns the maximum int64_t while any session may be changing data.
    int64_t last_change_us() const;

    // -- Changes by table, see table_marks.h and catalog_layout.h.
    TableMarksShm &table_marks() const { return *table<TableMarksShm>(layout_.table_marks); }
    CommitShm &commit(int worker, int slot) const {
        return table<CommitShm>(layout_.commits)[int64_t{worker} * sizes_.slot_capacity() + slot];
    }
    ConflictsShm &conflicts() const { return *table<ConflictsShm>(layout_.conflicts); }
    NamedCountsShm &counts_of(int worker, Counted what) const {
        return table<NamedCountsShm>(
            layout_.named_counts)[static_cast<size_t>(worker) * kCountedKinds + static_cast<size_t>(what)];
    }
    // Returns the counts of all workers since the service started, the highest first. This allocates.
    std::vector<NamedCount> counts(Counted what) const;
    CatalogVersionShm &catalog_version(std::string_view database) const { return catalog_version(name_key(database)); }
    CatalogVersionShm &catalog_version(uint64_t key) const;
    DefinitionMarksShm &definition_marks() const { return *table<DefinitionMarksShm>(layout_.definition_marks); }
    SnapshotRingShm &snapshots() const { return *table<SnapshotRingShm>(layout_.snapshots); }
    CatalogChecksShm &catalog_checks() const { return *table<CatalogChecksShm>(layout_.catalog_checks); }
    // Charges a catalog query to the workers' shared time budget. Returns false and charges nothing if it is used up.
    [[nodiscard]] bool take_catalog_time(int64_t now_ms, int64_t query_ms) const;

    // -- The other pgbalancers, see watchdog_layout.h.
    WatchdogShm &watchdog() const { return segment().watchdog; }
    InstancesShm &instances() const { return segment().instances; }

    // -- The supervisor and its children.
    SupervisionShm &supervision() const { return segment().supervision; }
    std::span<HeartbeatShm> heartbeats() const { return {table<HeartbeatShm>(layout_.heartbeats), sizes_.children()}; }
    // Returns the reason why the state cannot be stored in work_dir, or "" if it can.
    std::string storage_error() const {
        FixedText<64> error;
        return supervision().storage_error.read(error) ? std::string(error.view()) : std::string();
    }
    // Returns a sentence that names the state file if that could not be read, or else "".
    std::string state_file_problem() const {
        FixedText<96> why;
        return supervision().unreadable_state.read(why) && !why.view().empty()
                   ? "pgbalancer.state in work_dir cannot be read (" + std::string(why.view()) + ")"
                   : std::string();
    }

    // -- Operations. The supervisor publishes an operation again at each step; its `id` selects the slot.
    void publish_operation(const Operation &operation);
    // Counted since the service started.
    uint64_t operations_succeeded(OperationKind kind) const {
        return segment().operations_succeeded[static_cast<size_t>(kind)].load(std::memory_order_relaxed);
    }
    uint64_t last_operation() const { return operations().last.load(std::memory_order_acquire); }
    // Returns false if no operation had this id, or if its slot has been overwritten.
    [[nodiscard]] bool read_operation(uint64_t id, Operation &operation) const;
    // Visits all operations that are still in the ring, oldest first.
    template <class Visit> void for_each_operation(Visit visit) const {
        const uint64_t last = last_operation();
        Operation operation;
        for (uint64_t id = last > kOperationEntries ? last - kOperationEntries + 1 : 1; id <= last; id++) {
            if (read_operation(id, operation)) {
                visit(operation);
            }
        }
    }

    // -- Scheduled operations. schedules() returns them with the earliest first.
    std::vector<Schedule> schedules() const;
    // Called by the supervisor. Replaces any scheduled switchover, or any scheduled restart of the same node.
    void publish_schedule(const Schedule &schedule) { schedule_entry(schedule).write(schedule); }
    void withdraw_schedule(const Schedule &schedule) { schedule_entry(schedule).write({}); }

    // -- History. The supervisor appends events, which assigns their numbers. Any process may read an event by number.
    uint64_t append_event(Event event);
    // Restores an event of an earlier run with its old number. Call this oldest first, and before any append_event().
    void restore_event(const Event &event);
    uint64_t last_event() const { return events().last.load(std::memory_order_acquire); }
    // Returns false if the event was never written, or has been overwritten.
    [[nodiscard]] bool read_event(uint64_t number, Event &event) const;
    // Visits all stored events, oldest first: the milestones that have left the main ring, then the main ring.
    template <class Visit> void for_each_event(Visit visit) const {
        const uint64_t last = last_event();
        const uint64_t first = last > kEventEntries ? last - kEventEntries + 1 : 1;
        const EventRingShm &ring = events();
        const uint64_t milestones = ring.milestones.load(std::memory_order_acquire);
        uint64_t visited = 0;
        Event event;
        for (uint64_t n = milestones > kEventEntries ? milestones - kEventEntries + 1 : 1; n <= milestones; n++) {
            // Check the number, because a newer milestone may just have overwritten this slot.
            if (ring.milestone_entries[n % kEventEntries].read(event) && event.number > visited &&
                event.number < first) {
                visited = event.number;
                visit(event);
            }
        }
        for (uint64_t number = first; number <= last; number++) {
            if (read_event(number, event)) {
                visit(event);
            }
        }
    }

  private:
    SharedState(boost::interprocess::mapped_region region, const SharedStateSizes &sizes, const SegmentLayout &layout);

    template <class T> T *table(uint64_t offset) const {
        return reinterpret_cast<T *>(static_cast<char *>(region_.get_address()) + offset);
    }
    SegmentShm &segment() const { return *table<SegmentShm>(0); }
    void note_change() { segment().changes.fetch_add(1, std::memory_order_release); }
    NodeShm &node(int index) const { return table<NodeShm>(layout_.nodes)[index]; }
    std::atomic<uint64_t> *cancel_keys(int worker) const {
        return table<std::atomic<uint64_t>>(layout_.cancel_keys) +
               static_cast<uint64_t>(worker) * SegmentLayout::cancel_row(sizes_);
    }
    template <class Visit> void for_each_client(Visit visit) const;
    std::atomic<int64_t> &termination_us(std::string_view database) const;
    std::span<ClientCountShm> client_counts(int worker) const {
        return {table<ClientCountShm>(layout_.client_counts) + static_cast<uint64_t>(worker) * sizes_.limit_slots(),
                sizes_.limit_slots()};
    }
    uint64_t total(CounterShm WorkerCountersShm::*counter) const; // the sum over all workers
    void clear_pool_totals(int row) const;
    void clear_pools_of(int worker);
    int64_t pool_cell(int worker, int row) const {
        assert_invariant(worker >= 0 && worker < worker_count());
        assert_invariant(row >= 0 && static_cast<uint32_t>(row) < sizes_.pool_rows());
        return int64_t{row} * worker_count() + worker;
    }
    // Shared by all pools for which no other row is left.
    int overflow_row() const { return static_cast<int>(sizes_.pool_rows()) - 1; }
    std::atomic<uint32_t> &taker_count(int worker) const {
        assert_invariant(worker >= 0 && worker < worker_count());
        return table<std::atomic<uint32_t>>(layout_.taker_counts)[worker];
    }
    HoldsShm &holds() const { return *table<HoldsShm>(layout_.holds); }
    int slot_for(uint64_t key) const;
    bool count_client(int worker, int slot, uint32_t limit) const;
    std::atomic<uint32_t> &own_count(int worker, int slot) const;
    OperationRingShm &operations() const { return *table<OperationRingShm>(layout_.operations); }
    EventRingShm &events() const { return *table<EventRingShm>(layout_.events); }
    void write_event(const Event &event);
    ScheduleShm &schedule_entry(const Schedule &schedule) const {
        return table<ScheduleShm>(
            layout_.schedules)[schedule.kind == OperationKind::switchover ? 0 : 1 + schedule.node];
    }

    boost::interprocess::mapped_region region_;
    SharedStateSizes sizes_;
    SegmentLayout layout_;
    mutable struct {
        std::string name; // the address's family and bytes; empty = nothing is cached yet
        AddressCells cells{};
    } last_address_; // cache for cells_of(): the hash takes microseconds, and connections often share an address
};

} // namespace pgbalancer
