// shared_state.h: the one way to the memory that the processes share.
//
// Made by the supervisor before its first fork and used through the same object, at the same address, in
// every child; the segment is anonymous and goes with the last process. Nothing here blocks or allocates, and
// only what says so takes a lock (robust_mutex.h). Indices come from the caller and must be in range: workers
// 0..workers-1, slots 0..max_pool-1, sessions 0..sessions_per_worker-1, nodes 0..node_count()-1. What the tables hold
// and who may write which of them is said in layout.h.
#pragma once

#include "common/auth_address.h"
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

// Whose session a cancel key belongs to.
struct CancelOwner {
    int worker;
    uint32_t worker_generation;
    uint32_t session;
};

class SharedState {
  public:
    // The supervisor, once. Fails when the kernel gives no memory of that size.
    static Result<SharedState> create(const SharedStateSizes &sizes);

    const SharedStateSizes &sizes() const { return sizes_; }
    int worker_count() const { return static_cast<int>(sizes_.workers); }
    // Places taken in the node table, those of removed nodes among them. Grows when a reload adds nodes, up to
    // node_places(); a place keeps its index for as long as the service runs.
    int node_count() const { return static_cast<int>(segment().node_count.load(std::memory_order_acquire)); }
    int node_places() const { return static_cast<int>(sizes_.node_places()); }
    int64_t start_time_us() const { return segment().start_time_us; }

    // Grows with whatever nodes_generation(), positions_generation() and hold() tell.
    uint64_t changes() const { return segment().changes.load(std::memory_order_acquire); }

    // -- Nodes. Whoever remembers a generation and finds it changed reads the snapshots again.
    uint64_t nodes_generation() const { return segment().nodes_generation.load(std::memory_order_acquire); }
    // Index of the node that takes writes, -1 = none.
    int primary_node() const { return segment().primary_node.load(std::memory_order_acquire); }
    [[nodiscard]] bool read_node(int index, NodeSnapshot &snapshot) const {
        return node(index).snapshot.read(snapshot);
    }
    [[nodiscard]] bool read_observation(int index, NodeObservation &observation) const {
        return node(index).observation.read(observation);
    }
    // Times that an operator has taken a node out, and in again.
    uint64_t detaches(int index) const { return node(index).detaches.load(std::memory_order_relaxed); }
    uint64_t attaches(int index) const { return node(index).attaches.load(std::memory_order_relaxed); }
    // The cluster's history: the identity that initdb gave it, its latest timeline, and who took writes last.
    uint64_t system_identifier() const { return segment().system_identifier.load(std::memory_order_relaxed); }
    uint32_t timeline() const { return segment().timeline.load(std::memory_order_relaxed); }
    int former_primary() const { return segment().former_primary.load(std::memory_order_relaxed); }
    // Supervisor.
    void note_lineage(uint64_t system_identifier, uint32_t timeline, int last_primary) {
        segment().system_identifier.store(system_identifier, std::memory_order_relaxed);
        segment().timeline.store(timeline, std::memory_order_relaxed);
        segment().former_primary.store(last_primary, std::memory_order_relaxed);
    }
    // Supervisor: makes a decision visible; nodes.size() is node_count() from then on.
    void publish_nodes(std::span<const NodeSnapshot> nodes, int primary);
    // Health process.
    void publish_observation(int index, const NodeObservation &observation) {
        node(index).observation.write(observation);
    }

    [[nodiscard]] bool read_logins(int index, NodeLogins &logins) const { return node(index).logins.read(logins); }
    // Health process.
    void publish_logins(int index, const NodeLogins &logins) { node(index).logins.write(logins); }

    [[nodiscard]] bool read_details(int index, NodeDetails &details) const { return node(index).details.read(details); }
    // Health process.
    void publish_details(int index, const NodeDetails &details) { node(index).details.write(details); }
    [[nodiscard]] bool read_answers(int index, NodeAnswers &answers) const { return node(index).answers.read(answers); }
    void publish_answers(int index, const NodeAnswers &answers) { node(index).answers.write(answers); }

    [[nodiscard]] bool read_timelines(TimelineHistory &history) const { return segment().timelines.read(history); }
    // Health process.
    void publish_timelines(const TimelineHistory &history) { segment().timelines.write(history); }

    // -- Replication positions. As with nodes, whoever finds the generation changed reads them again.
    uint64_t positions_generation() const { return segment().positions_generation.load(std::memory_order_acquire); }
    [[nodiscard]] bool read_position(int index, NodePosition &position) const {
        return node(index).position.read(position);
    }
    // Health process.
    void publish_position(int index, const NodePosition &position) {
        node(index).position.write(position);
        segment().positions_generation.fetch_add(1, std::memory_order_release);
        note_change();
    }
    // Which settings keep reads from a standby, and what to do; empty if none do. The health process publishes it.
    std::string settings_remark(int index) const;
    void publish_settings_remark(int index, std::string_view remark);
    // A worker: a client may just have made a server read its configuration. Changes positions_generation().
    void note_server_reload();
    int64_t server_reload_us() const { return segment().server_reload_us.load(std::memory_order_relaxed); }
    // Health process: the primary had written up to here. Any process: the last that is known; 0 = nothing.
    void note_primary_lsn(uint64_t lsn) { segment().primary_lsn.store(lsn, std::memory_order_relaxed); }
    uint64_t primary_lsn() const { return segment().primary_lsn.load(std::memory_order_relaxed); }
    // Likewise: the standbys that commits wait for, or that alone may have some, and on how many of these each one is.
    void note_synchronous(int index, bool on) { node(index).synchronous.store(on, std::memory_order_relaxed); }
    bool is_synchronous(int index) const { return node(index).synchronous.load(std::memory_order_relaxed); }
    void note_num_sync(uint32_t number) { segment().num_sync.store(number, std::memory_order_relaxed); }
    uint32_t num_sync() const { return segment().num_sync.load(std::memory_order_relaxed); }
    void note_synchronous_doubt(SynchronousDoubt doubt) {
        segment().synchronous_doubt.store(doubt, std::memory_order_relaxed);
    }
    SynchronousDoubt synchronous_doubt() const { return segment().synchronous_doubt.load(std::memory_order_relaxed); }

    // -- Workers and their server connections.
    WorkerShm &worker(int index) const { return table<WorkerShm>(layout_.workers)[index]; }
    ConnectionSlotShm &connection(int worker, int slot) const {
        return table<ConnectionSlotShm>(
            layout_.connections)[static_cast<uint64_t>(worker) * sizes_.max_pool + static_cast<uint64_t>(slot)];
    }
    NodeCountersShm &node_counters(int worker, int node) const {
        return table<NodeCountersShm>(
            layout_.node_counters)[static_cast<uint64_t>(worker) * sizes_.node_places() + static_cast<uint64_t>(node)];
    }
    // Server connections at a node that a transaction has, and those that a session keeps beyond its transactions.
    struct Leases {
        int active = 0;
        int pinned = 0;
        bool none() const { return active == 0 && pinned == 0; }
    };
    Leases leases(int node) const;
    // Queries and batches that this node has answered, whichever worker asked.
    uint64_t answers(int node) const;
    // Clients of all workers together.
    uint64_t clients_total() const;
    // Likewise, of those that have not shown yet who they are.
    uint64_t logging_in_total() const;
    // Supervisor: before a worker is forked, and after it was reaped. begin_worker returns the new generation.
    uint32_t begin_worker(int index);
    void clear_worker(int index);
    // Some worker has a server connection there, or may have.
    bool is_connected(int node) const;
    // Another node is given this place, of which nobody knows anything any more: neither do counters and events.
    void vacate_node(int index);

    // -- Holding sessions. The supervisor says what may not begin; each worker says what it complies with
    // (WorkerShm::held).
    uint64_t hold() const { return segment().hold.load(std::memory_order_acquire); }
    void set_hold(HoldReason reason, bool on);
    // Every worker that serves complies with the present hold; if this instance leads others, theirs, too.
    bool all_held() const { return workers_held() && all_comply(); }
    bool workers_held() const;
    bool all_comply() const {
        const uint64_t wanted = watchdog().hold_revision.load(std::memory_order_acquire);
        return wanted == 0 || watchdog().complied_revision.load(std::memory_order_acquire) >= wanted;
    }

    // -- Maintenance: while it lasts, nobody is promoted unless an operator asks for it. Supervisor: sets since when;
    // 0 = not now.
    bool in_maintenance() const { return maintenance_since_us() != 0; }
    int64_t maintenance_since_us() const { return segment().maintenance_since_us.load(std::memory_order_acquire); }
    void note_maintenance(int64_t since_us) {
        segment().maintenance_since_us.store(since_us, std::memory_order_release);
    }

    // -- Cancel keys. The worker sets those of its own sessions; 0 = none. Any worker may ask.
    void set_cancel_key(int worker, uint32_t session, uint64_t key);
    std::optional<CancelOwner> find_cancel_key(uint64_t key) const;

    // -- Clients that have logged in (client_table.cpp). An entry counts while its session has a cancel key.
    ClientShm &client(int worker, uint32_t session) const {
        return table<ClientShm>(layout_.clients)[static_cast<uint64_t>(worker) * sizes_.sessions_per_worker + session];
    }
    struct FoundClient {
        uint64_t cancel_key;
        ClientInfo info;
    };
    // The client that was told this process id at login. Nothing: there is none, or more than one.
    std::optional<FoundClient> find_client(uint32_t pid) const;
    // The clients of a database, without the one that has `own_key`, and without those that have been idle since the
    // last note_termination() for it.
    uint32_t count_clients(std::string_view database, uint64_t own_key) const;
    void note_termination(std::string_view database) const;
    std::vector<uint64_t> cancel_keys_in(std::string_view database) const; // of all its clients

    // -- Limits that hold over all workers. These four take the lock: of two clients that come for the last place,
    // exactly one gets it. The worker itself asks. False: `limit` clients have a place in that slot already.
    [[nodiscard]] bool take_place(int worker, int slot, uint32_t limit) const;
    // Returns the slot of that user or database, which is valid until the place is given back, or one of these two.
    static constexpr int kLimitReached = -1;
    static constexpr int kTooManyNames = -2; // more than kMostLimitedNames have clients
    [[nodiscard]] int take_named_place(int worker, LimitKind kind, std::string_view name, uint32_t limit) const;
    void give_place_back(int worker, int slot) const;
    // The worker `to`: has the client now, which kept its place in a worker of that generation while on its way.
    void move_place(int slot, int from, uint32_t from_generation, int to) const;
    // Of all workers that live.
    uint32_t places_taken(int slot) const;

    // -- Who is at the door, see door_layout.h; what that means: child/auth/door.h.
    AddressCells cells_of(const PeerAddress &address) const;
    ClientsAtDoorShm &clients_at_door(int worker) const {
        return table<ClientsAtDoorShm>(layout_.clients_at_door)[worker];
    }
    FailedLoginsShm &failed_logins() const { return *table<FailedLoginsShm>(layout_.failed_logins); }

    // -- Grow when a worker saw DDL / found a server full. Compared once per loop turn.
    std::atomic<uint64_t> &ddl_generation() const { return segment().ddl_generation; }
    std::atomic<uint64_t> &room_wanted() const { return segment().room_wanted; }
    std::atomic<bool> &ddl_prepared() const { return segment().ddl_prepared; }

    // -- Pooled connections that are to be made anew. Anybody tells; workers look once per loop turn. renew()
    // takes the lock.
    struct Renewed {
        Renewal why = Renewal::defaults;
        uint64_t whose = 0;  // name_key() of a role or database, node_key(), or kEverybody
        int64_t time_us = 0; // monotonic: what has been opened since needs no renewal
        bool operator==(const Renewed &) const = default;
    };
    static constexpr uint64_t kEverybody = 0;
    static uint64_t name_key(std::string_view role_or_database);
    static constexpr uint64_t node_key(int index) { return static_cast<uint64_t>(index) + 1; }
    void renew(Renewal why, uint64_t whose = kEverybody) const;
    uint64_t renewals() const { return segment().renewals.load(std::memory_order_acquire); }
    // Those from `since` up to `until`; if they are too many, one that is everybody's.
    std::vector<Renewed> renewed(uint64_t since, uint64_t until) const;
    // When one of these names last got other defaults, as far as is known: monotonic, at the latest; 0 = never.
    int64_t defaults_changed_us(std::string_view role, std::string_view database) const;
    // Health process: see SegmentShm.
    uint64_t defaults_digest() const { return segment().defaults_digest.load(std::memory_order_relaxed); }
    void note_defaults_digest(uint64_t digest) { segment().defaults_digest.store(digest, std::memory_order_relaxed); }
    NameKeysShm &closed_roles() const { return segment().closed_roles; }
    NameKeysShm &closed_databases() const { return segment().closed_databases; }

    // -- Who is a member of which role.
    RoleMembersShm &role_members() const { return *table<RoleMembersShm>(layout_.role_members); }

    // -- The newest change acknowledged to any client, in microseconds of the monotonic clock; 0 = none.
    int64_t last_write_us() const { return segment().last_write_us.load(std::memory_order_relaxed); }
    void note_write(int64_t monotonic_us);
    // The same with what is under way: the largest value then.
    int64_t last_change_us() const;

    // -- Changes by table, see table_marks.h.
    TableMarksShm &table_marks() const { return *table<TableMarksShm>(layout_.table_marks); }
    NamedCountsShm &counts_of(int worker, Counted what) const {
        return table<NamedCountsShm>(
            layout_.named_counts)[static_cast<size_t>(worker) * kCountedKinds + static_cast<size_t>(what)];
    }
    // Of all workers since the service started, the table with the most reads first. This allocates.
    std::vector<NamedCount> counts(Counted what) const;
    CatalogVersionShm &catalog_version(std::string_view database) const {
        return table<CatalogVersionShm>(layout_.catalog_versions)[name_key(database) % kCatalogVersions];
    }
    FunctionChecksShm &function_checks() const { return *table<FunctionChecksShm>(layout_.function_checks); }
    // The catalog queries of all workers share a budget of server time. False: it is used up, and nothing was taken.
    [[nodiscard]] bool take_catalog_time(int64_t now_ms, int64_t query_ms) const;

    // -- The other pgbalancers, see watchdog_layout.h.
    WatchdogShm &watchdog() const { return segment().watchdog; }

    // -- The supervisor and its children.
    SupervisionShm &supervision() const { return segment().supervision; }
    std::span<HeartbeatShm> heartbeats() const { return {table<HeartbeatShm>(layout_.heartbeats), sizes_.children()}; }
    // Why the state cannot be stored in work_dir; empty: it can.
    std::string storage_error() const {
        FixedText<64> error;
        return supervision().storage_error.read(error) ? std::string(error.view()) : std::string();
    }

    // -- Operations. The supervisor publishes each anew as it proceeds; `id` tells where.
    void publish_operation(const Operation &operation);
    // Since the start of the service.
    uint64_t operations_succeeded(OperationKind kind) const {
        return segment().operations_succeeded[static_cast<size_t>(kind)].load(std::memory_order_relaxed);
    }
    uint64_t last_operation() const { return operations().last.load(std::memory_order_acquire); }
    // False when there was none with this number, or it is overwritten already.
    [[nodiscard]] bool read_operation(uint64_t id, Operation &operation) const;
    // All that are still there, oldest first.
    template <class Visit> void for_each_operation(Visit visit) const {
        const uint64_t last = last_operation();
        Operation operation;
        for (uint64_t id = last > kOperationEntries ? last - kOperationEntries + 1 : 1; id <= last; id++) {
            if (read_operation(id, operation)) {
                visit(operation);
            }
        }
    }

    // -- What is to be done later, the next first.
    std::vector<Schedule> schedules() const;
    // Supervisor. There is one switchover, and one restart of each node, so it takes the place of another.
    void publish_schedule(const Schedule &schedule);
    void withdraw_schedule(const Schedule &schedule);

    // -- History. The supervisor appends (number is filled in); any process reads by number.
    uint64_t append_event(Event event);
    // One of an earlier service, with the number it had then; before any other, the oldest first.
    void restore_event(const Event &event);
    uint64_t last_event() const { return events().last.load(std::memory_order_acquire); }
    // False when it was never written or is overwritten already.
    [[nodiscard]] bool read_event(uint64_t number, Event &event) const;
    // All that are still there, oldest first: the latest, and before them the milestones that are older.
    template <class Visit> void for_each_event(Visit visit) const {
        const uint64_t last = last_event();
        const uint64_t first = last > kEventEntries ? last - kEventEntries + 1 : 1;
        const EventRingShm &ring = events();
        const uint64_t milestones = ring.milestones.load(std::memory_order_acquire);
        uint64_t visited = 0;
        Event event;
        for (uint64_t n = milestones > kEventEntries ? milestones - kEventEntries + 1 : 1; n <= milestones; n++) {
            // A newer one may have taken its place just now.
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
    std::span<ClientPlacesShm> client_places(int worker) const {
        return {table<ClientPlacesShm>(layout_.client_places) + static_cast<uint64_t>(worker) * sizes_.limit_slots(),
                sizes_.limit_slots()};
    }
    int slot_for(uint64_t key) const;
    bool add_place(int worker, int slot, uint32_t limit) const;
    std::atomic<uint32_t> &own_places(int worker, int slot) const;
    OperationRingShm &operations() const { return *table<OperationRingShm>(layout_.operations); }
    EventRingShm &events() const { return *table<EventRingShm>(layout_.events); }
    void write_event(const Event &event);
    ScheduleShm &schedule_place(const Schedule &schedule) const {
        return table<ScheduleShm>(
            layout_.schedules)[schedule.kind == OperationKind::switchover ? 0 : 1 + schedule.node];
    }

    boost::interprocess::mapped_region region_;
    SharedStateSizes sizes_;
    SegmentLayout layout_;
    mutable struct {
        std::string name; // empty: none yet
        AddressCells cells{};
    } last_address_; // an application's connections come from one, and the hash takes microseconds
};

} // namespace pgbalancer
