#include "shm/shared_state.h"

#include "common/clock.h"
#include "common/passwords.h"
#include "shm/primitives.h"

#include <algorithm>
#include <boost/interprocess/anonymous_shared_memory.hpp>
#include <boost/interprocess/exceptions.hpp>
#include <boost/interprocess/sync/scoped_lock.hpp>
#include <cerrno>
#include <cstdlib>
#include <iterator>
#include <limits>
#include <memory>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

template <class T> void construct(char *base, uint64_t offset, uint64_t count) {
    std::uninitialized_value_construct_n(reinterpret_cast<T *>(base + offset), count);
}

using Lock = boost::interprocess::scoped_lock<RobustMutexShm>;

// Clients choose the names, so the hash has a secret key: a client cannot pick names that share an entry or a hash.
uint64_t limit_key(const SegmentShm &segment, LimitKind kind, std::string_view name) {
    unsigned char text[1 + 63];
    text[0] = static_cast<unsigned char>(kind);
    const size_t size = std::min(name.size(), sizeof text - 1); // PostgreSQL truncates names at 63 bytes
    memcpy(text + 1, name.data(), size);
    unsigned char digest[EVP_MAX_MD_SIZE];
    if (HMAC(EVP_sha256(), segment.limit_hash_key, sizeof segment.limit_hash_key, text, 1 + size, digest, nullptr) ==
        nullptr) {
        abort();
    }
    uint64_t key = 0;
    memcpy(&key, digest, sizeof key);
    return key == 0 ? 1 : key; // 0 marks a free entry
}

// Removes the node's index from all past events or operations in the ring.
template <class Entry, class Ring> void forget_node(Ring &ring, int index) {
    for (auto &place : ring) {
        Entry entry;
        if (place.read(entry) && (entry.node == index || entry.old_primary == index)) {
            entry.node = entry.node == index ? -1 : entry.node;
            entry.old_primary = entry.old_primary == index ? -1 : entry.old_primary;
            place.write(entry);
        }
    }
}

} // namespace

SharedState::SharedState(boost::interprocess::mapped_region region, const SharedStateSizes &sizes,
                         const SegmentLayout &layout)
    : region_(std::move(region)), sizes_(sizes), layout_(layout) {}

Result<SharedState> SharedState::create(const SharedStateSizes &sizes) {
    const SegmentLayout layout = SegmentLayout::of(sizes);
    try {
        SharedState state(boost::interprocess::anonymous_shared_memory(layout.total), sizes, layout);
        char *base = static_cast<char *>(state.region_.get_address());
        const uint64_t workers = sizes.workers;
        construct<SegmentShm>(base, 0, 1);
        construct<NodeShm>(base, layout.nodes, sizes.node_capacity());
        construct<WorkerShm>(base, layout.workers, workers);
        construct<NodeCountersShm>(base, layout.node_counters, workers * sizes.node_capacity());
        construct<ClientsLoggingInShm>(base, layout.clients_logging_in, workers);
        construct<FailedLoginsShm>(base, layout.failed_logins, 1);
        construct<OperationRingShm>(base, layout.operations, 1);
        construct<EventRingShm>(base, layout.events, 1);
        construct<ScheduleShm>(base, layout.schedules, SegmentLayout::schedule_entries(sizes));
        construct<RoleMembersShm>(base, layout.role_members, 1);
        construct<TerminationsShm>(base, layout.terminations, 1);
        construct<HeartbeatShm>(base, layout.heartbeats, sizes.children());
        // The other tables start as the kernel's zeros: only the pages that are used take memory.
        random_bytes(state.segment().limit_hash_key);
        state.segment().start_time_us = wall_now_us();
        state.segment().primary_node.store(-1, std::memory_order_relaxed);
        state.segment().node_count.store(sizes.nodes, std::memory_order_relaxed);
        state.segment().max_pool.store(sizes.max_pool, std::memory_order_relaxed);
        return state;
    } catch (const boost::interprocess::interprocess_exception &e) {
        return make_error("could not map {} bytes of shared memory: {}", layout.total, e.what());
    }
}

void SharedState::publish_nodes(std::span<const NodeSnapshot> nodes, int primary) {
    for (size_t i = 0; i < nodes.size(); i++) {
        NodeShm &slot = node(static_cast<int>(i));
        NodeSnapshot before;
        const bool was_out = slot.snapshot.read(before) && is_taken_out(before.status);
        if (is_taken_out(nodes[i].status) != was_out) {
            bump(was_out ? slot.attaches : slot.detaches);
        }
        slot.snapshot.write(nodes[i]);
    }
    if (segment().node_count.exchange(static_cast<uint32_t>(nodes.size())) == 1 && nodes.size() > 1) {
        table_marks().raise(kAllDatabases, monotonic_now_us()); // workers raised no marks while there was one node
    }
    segment().primary_node.store(primary, std::memory_order_release);
    segment().nodes_generation.fetch_add(1, std::memory_order_release);
    note_change();
}

std::vector<Schedule> SharedState::schedules() const {
    std::vector<Schedule> schedules;
    for (uint32_t place = 0; place < SegmentLayout::schedule_entries(sizes_); place++) {
        Schedule schedule;
        if (table<ScheduleShm>(layout_.schedules)[place].read(schedule) && schedule.id != 0) {
            schedules.push_back(schedule);
        }
    }
    std::ranges::stable_sort(schedules, {}, &Schedule::at_us);
    return schedules;
}

SharedState::Leases SharedState::leases(int node) const {
    Leases leases;
    for (int worker = 0; worker < worker_count(); worker++) {
        for (uint32_t slot = 0; slot < used_slots(worker); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (connection(worker, static_cast<int>(slot)).read(info, lease) && info.node == node) {
                leases.active += lease.state == ConnectionState::active ? 1 : 0;
                leases.pinned += lease.state == ConnectionState::pinned ? 1 : 0;
            }
        }
    }
    return leases;
}

bool SharedState::is_connected(int node) const {
    for (int worker = 0; worker < worker_count(); worker++) {
        for (uint32_t slot = 0; slot < used_slots(worker); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            const bool known = connection(worker, static_cast<int>(slot)).read(info, lease);
            if (lease.state != ConnectionState::unused && (!known || info.node == node)) {
                return true;
            }
        }
    }
    return false;
}

void SharedState::free_node_index(int index) {
    NodeShm &place = node(index);
    place.detaches.store(0, std::memory_order_relaxed);
    place.attaches.store(0, std::memory_order_relaxed);
    place.observation.write({});
    place.position.write({});
    place.logins.write({});
    place.details.write({});
    place.answers.write({});
    place.settings_remark.write({});
    for (int worker = 0; worker < worker_count(); worker++) {
        static_assert(sizeof(NodeCountersShm) % sizeof(CounterShm) == 0);
        auto *counters = reinterpret_cast<CounterShm *>(&node_counters(worker, index)); // it contains only counters
        std::for_each_n(counters, sizeof(NodeCountersShm) / sizeof(CounterShm),
                        [](CounterShm &counter) { counter.store(0, std::memory_order_relaxed); });
    }
    forget_node<Operation>(operations().entries, index);
    forget_node<Event>(events().entries, index);
    forget_node<Event>(events().milestone_entries, index);
}

std::string SharedState::settings_remark(int index) const {
    FixedText<1024> text;
    return node(index).settings_remark.read(text) ? std::string(text.view()) : std::string();
}

void SharedState::publish_settings_remark(int index, std::string_view remark) {
    FixedText<1024> text;
    text.set(remark);
    node(index).settings_remark.write(text);
}

std::string SharedState::lag_remark(int index) const {
    FixedText<192> text;
    return node(index).lag_remark.read(text) ? std::string(text.view()) : std::string();
}

void SharedState::publish_lag_remark(int index, std::string_view remark) {
    FixedText<192> text;
    text.set(remark);
    node(index).lag_remark.write(text);
}

void SharedState::note_server_reload() {
    segment().server_reload_us.store(monotonic_now_us(), std::memory_order_relaxed);
    segment().positions_generation.fetch_add(1, std::memory_order_release);
    note_change();
}

uint64_t SharedState::answers(int node) const {
    uint64_t sum = 0;
    for (int i = 0; i < worker_count(); i++) {
        for (const CounterShm &count : node_counters(i, node).durations.counts) {
            sum += count.load(std::memory_order_relaxed);
        }
    }
    return sum;
}

uint64_t SharedState::total(CounterShm WorkerCountersShm::*counter) const {
    uint64_t sum = 0;
    for (int i = 0; i < worker_count(); i++) {
        sum += (worker(i).counters.*counter).load(std::memory_order_relaxed);
    }
    return sum;
}

uint32_t SharedState::begin_worker(int index) {
    WorkerShm &slot = worker(index);
    const uint32_t generation = slot.generation.load(std::memory_order_relaxed) + 1;
    slot.start_time_us.store(wall_now_us(), std::memory_order_relaxed);
    slot.generation.store(generation, std::memory_order_release);
    slot.state.store(static_cast<uint32_t>(WorkerState::starting), std::memory_order_release);
    return generation;
}

void SharedState::clear_worker(int index) {
    WorkerShm &slot = worker(index);
    // If the worker died during changes, they may have been committed, so treat all catalogs and tables as changed.
    if (slot.counters.changing.load(std::memory_order_acquire) > 0) {
        for (CatalogVersionShm &version :
             std::span(table<CatalogVersionShm>(layout_.catalog_versions), kCatalogVersions)) {
            version.note_unknown_change(monotonic_now_us());
        }
        table_marks().raise(kAllDatabases, monotonic_now_us());
    }
    slot.state.store(static_cast<uint32_t>(WorkerState::empty), std::memory_order_release);
    slot.pid.store(0, std::memory_order_relaxed);
    slot.held.store(0, std::memory_order_relaxed);
    slot.stall.write({});
    std::atomic<uint64_t> *keys = cancel_keys(index);
    const uint32_t used = slot.sessions_high_water.load(std::memory_order_relaxed);
    for (uint32_t i = 0; i < used; i++) {
        keys[i].store(0, std::memory_order_relaxed);
    }
    slot.sessions_high_water.store(0, std::memory_order_release);
    for (uint32_t i = 0; i < used_slots(index); i++) {
        connection(index, static_cast<int>(i)).clear();
        table_marks().note_lost(commit(index, static_cast<int>(i)));
    }
    clear_pools_of(index);
    slot.workload.monotonic_ms.store(0, std::memory_order_relaxed);
    slot.workload.lacks_descriptors.store(0, std::memory_order_relaxed);
    // The dead worker's client and server connections are gone, so count them as closed.
    bump(slot.counters.disconnections, slot.counters.sockets.load(std::memory_order_relaxed));
    for (int node = 0; node < node_capacity(); node++) {
        NodeCountersShm &counters = node_counters(index, node);
        counters.closings.store(counters.openings.load(std::memory_order_relaxed), std::memory_order_relaxed);
        counters.waiting.store(0, std::memory_order_relaxed);
    }
    for (std::atomic<uint32_t> &clients : clients_logging_in(index)) {
        clients.store(0, std::memory_order_relaxed);
    }
    for (CounterShm WorkerCountersShm::*gauge : kWorkerGauges) {
        (slot.counters.*gauge).store(0, std::memory_order_relaxed);
    }
}

void SharedState::set_cancel_key(int worker_index, uint32_t session, uint64_t key) {
    cancel_keys(worker_index)[session].store(key, std::memory_order_release); // publishes the ClientShm, too
    std::atomic<uint32_t> &high_water = worker(worker_index).sessions_high_water;
    if (session >= high_water.load(std::memory_order_relaxed)) {
        high_water.store(session + 1, std::memory_order_release);
    }
}

std::optional<CancelOwner> SharedState::find_cancel_key(uint64_t key) const {
    if (key == 0) {
        return std::nullopt;
    }
    for (int i = 0; i < worker_count(); i++) {
        const WorkerShm &slot = worker(i);
        const uint32_t generation = slot.generation.load(std::memory_order_acquire);
        const uint32_t used =
            std::min(slot.sessions_high_water.load(std::memory_order_acquire), sizes_.sessions_per_worker);
        const std::atomic<uint64_t> *keys = cancel_keys(i);
        for (uint32_t session = 0; session < used; session++) {
            if (keys[session].load(std::memory_order_relaxed) == key) {
                return CancelOwner{.worker = i, .worker_generation = generation, .session = session};
            }
        }
    }
    return std::nullopt;
}

AddressCells SharedState::cells_of(const PeerAddress &address) const {
    // An IPv6 host usually controls 2^64 addresses, so only the /64 network counts.
    constexpr size_t kNetworkBytes = 8;
    const size_t size = address.family == PeerAddress::Family::ipv6 ? kNetworkBytes : 4;
    std::string name(1, static_cast<char>(address.family));
    name.append(reinterpret_cast<const char *>(address.bytes.data()), size);
    if (name != last_address_.name) {
        const uint64_t key = limit_key(segment(), LimitKind::address, name);
        last_address_ = {.name = std::move(name),
                         .cells = {static_cast<uint32_t>(key % kAddressCells),
                                   static_cast<uint32_t>(kAddressCells + (key >> 32) % kAddressCells)}};
    }
    return last_address_.cells;
}

// Needs the lock. Returns the key's slot; a new key gets the first slot without clients, or else kTooManyNames.
int SharedState::slot_for(uint64_t key) const {
    LimitKeyShm *keys = table<LimitKeyShm>(layout_.limit_keys);
    const uint32_t names = sizes_.limited_names();
    int vacant = kTooManyNames;
    for (uint32_t probe = 0; probe < names; probe++) {
        const int slot = 1 + static_cast<int>((key % names + probe) % names);
        const uint64_t found = keys[slot].load(std::memory_order_relaxed);
        if (found == key) {
            return slot;
        }
        if (vacant == kTooManyNames && clients_in_slot(slot) == 0) {
            vacant = slot;
        }
        if (found == 0) {
            break; // this slot was never used, so the key cannot be in a later one
        }
    }
    if (vacant != kTooManyNames) {
        keys[vacant].store(key, std::memory_order_relaxed);
    }
    return vacant;
}

// Needs the lock. Returns the calling worker's count for the slot, after clearing any counts left by its predecessor.
std::atomic<uint32_t> &SharedState::own_count(int worker_index, int slot) const {
    WorkerShm &owner = worker(worker_index);
    const std::span<ClientCountShm> places = client_counts(worker_index);
    const uint32_t generation = owner.generation.load(std::memory_order_relaxed);
    if (owner.counts_generation.load(std::memory_order_relaxed) != generation) {
        for (ClientCountShm &taken : places) {
            taken.store(0, std::memory_order_relaxed);
        }
        owner.counts_generation.store(generation, std::memory_order_release);
    }
    return places[static_cast<size_t>(slot)];
}

uint32_t SharedState::clients_in_slot(int slot) const {
    uint32_t total = 0;
    for (int i = 0; i < worker_count(); i++) {
        const WorkerShm &owner = worker(i);
        if (owner.state.load(std::memory_order_acquire) != static_cast<uint32_t>(WorkerState::empty) &&
            owner.counts_generation.load(std::memory_order_acquire) ==
                owner.generation.load(std::memory_order_relaxed)) {
            total += client_counts(i)[static_cast<size_t>(slot)].load(std::memory_order_relaxed);
        }
    }
    return total;
}

// The caller must hold the lock.
bool SharedState::count_client(int worker_index, int slot, uint32_t limit) const {
    std::atomic<uint32_t> &own = own_count(worker_index, slot);
    if (clients_in_slot(slot) >= limit) {
        return false;
    }
    own.store(own.load(std::memory_order_relaxed) + 1, std::memory_order_relaxed);
    return true;
}

bool SharedState::admit_to_slot(int worker_index, int slot, uint32_t limit) const {
    const Lock lock(segment().mutex);
    return count_client(worker_index, slot, limit);
}

int SharedState::admit_by_name(int worker_index, LimitKind kind, std::string_view name, uint32_t limit) const {
    const uint64_t key = limit_key(segment(), kind, name);
    const Lock lock(segment().mutex);
    const int slot = slot_for(key);
    return slot == kTooManyNames || count_client(worker_index, slot, limit) ? slot : kLimitReached;
}

uint32_t SharedState::clients_by_name(LimitKind kind, std::string_view name) const {
    const uint64_t key = limit_key(segment(), kind, name);
    const uint32_t names = sizes_.limited_names();
    for (uint32_t probe = 0; probe < names; probe++) {
        const int slot = 1 + static_cast<int>((key % names + probe) % names);
        const uint64_t found = table<LimitKeyShm>(layout_.limit_keys)[slot].load(std::memory_order_relaxed);
        if (found == key || found == 0) {
            return found == key ? clients_in_slot(slot) : 0;
        }
    }
    return 0;
}

void SharedState::release_from_slot(int worker_index, int slot) const {
    const Lock lock(segment().mutex);
    std::atomic<uint32_t> &own = own_count(worker_index, slot);
    own.store(own.load(std::memory_order_relaxed) - 1, std::memory_order_relaxed);
}

void SharedState::move_slot_count(int slot, int from, uint32_t from_generation, int to) const {
    const Lock lock(segment().mutex);
    // If the generation differs, the old worker has died and its counts have already been cleared.
    if (worker(from).counts_generation.load(std::memory_order_relaxed) == from_generation) {
        std::atomic<uint32_t> &taken = client_counts(from)[static_cast<size_t>(slot)];
        taken.store(taken.load(std::memory_order_relaxed) - 1, std::memory_order_relaxed);
    }
    std::atomic<uint32_t> &own = own_count(to, slot);
    // If this worker is killed between the two stores, the client dies with it, so the count is still correct.
    own.store(own.load(std::memory_order_relaxed) + 1, std::memory_order_release);
}

void SharedState::publish_greeting(int row, uint64_t key, std::string_view text) const {
    const Lock lock(segment().mutex);
    PoolRowShm::Greeting &greeting = pool_row(row).greetings[key == kDefaultGreeting ? 1 : 0];
    greeting.size = 0; // in case this process dies before the text is complete
    greeting.key = key;
    if (text.size() <= greeting.text.size() && row != overflow_row()) {
        greeting.size = static_cast<uint32_t>(text.copy(greeting.text.data(), text.size()));
    }
}

std::string SharedState::greeting(int row, uint64_t key) const {
    const Lock lock(segment().mutex);
    const PoolRowShm::Greeting &greeting = pool_row(row).greetings[key == kDefaultGreeting ? 1 : 0];
    return {greeting.text.data(), greeting.key == key ? greeting.size : 0};
}

uint64_t SharedState::last_greeting_key(int row) const {
    const Lock lock(segment().mutex);
    return pool_row(row).greetings[0].key;
}

void SharedState::note_write(int64_t monotonic_us) {
    std::atomic<int64_t> &last = segment().last_write_us;
    int64_t before = last.load(std::memory_order_relaxed);
    while (before < monotonic_us && !last.compare_exchange_weak(before, monotonic_us, std::memory_order_relaxed)) {
    }
}

int64_t SharedState::last_change_us() const {
    for (int index = 0; index < worker_count(); index++) {
        if (worker(index).counters.changing.load(std::memory_order_acquire) > 0) {
            return std::numeric_limits<int64_t>::max();
        }
    }
    return last_write_us();
}

void SharedState::publish_operation(const Operation &operation) {
    OperationRingShm &ring = operations();
    Operation before;
    const bool had_succeeded = read_operation(operation.id, before) && before.state == OperationState::succeeded;
    if (operation.state == OperationState::succeeded && !had_succeeded) {
        segment().operations_succeeded[static_cast<size_t>(operation.kind)].fetch_add(1, std::memory_order_relaxed);
    }
    ring.entries[operation.id % kOperationEntries].write(operation);
    if (operation.id > ring.last.load(std::memory_order_relaxed)) {
        ring.last.store(operation.id, std::memory_order_release);
    }
}

bool SharedState::read_operation(uint64_t id, Operation &operation) const {
    return id != 0 && operations().entries[id % kOperationEntries].read(operation) && operation.id == id;
}

void SharedState::write_event(const Event &event) {
    EventRingShm &ring = events();
    if (is_milestone(event)) {
        uint64_t number = ring.milestones.load(std::memory_order_relaxed);
        Event before;
        // A repeated identical event, such as a failing retry, replaces the last milestone so that older ones are kept.
        const bool again = number > 0 && ring.milestone_entries[number % kEventEntries].read(before) &&
                           before.type == event.type && before.node == event.node &&
                           before.old_primary == event.old_primary && before.epoch == event.epoch &&
                           before.text == event.text;
        number += again ? 0 : 1;
        ring.milestone_entries[number % kEventEntries].write(event);
        ring.milestones.store(number, std::memory_order_release);
    }
    ring.entries[event.number % kEventEntries].write(event);
    ring.last.store(event.number, std::memory_order_release);
}

std::optional<std::vector<WaitExplanation>> SharedState::wait_explanations() const {
    if (monotonic_now_us() / 1000 - waits().checked_ms >= kExplanationLastsMs) {
        return std::nullopt;
    }
    std::vector<WaitExplanation> all;
    for (uint32_t i = 0; i < waits().count; i++) {
        if (WaitExplanation one; waits().explanations[i].read(one)) {
            all.push_back(one);
        }
    }
    return all;
}

std::optional<WaitExplanation> SharedState::wait_explanation_of(int row) const {
    const PoolWaitShm &pool = pool_wait(row);
    WaitExplanation found;
    const bool is_current = monotonic_now_us() / 1000 - pool.explained_ms < kExplanationLastsMs;
    return is_current && waits().explanations[pool.explanation].read(found) ? std::optional(found) : std::nullopt;
}

uint64_t SharedState::append_event(Event event) {
    event.number = last_event() + 1;
    write_event(event);
    return event.number;
}

void SharedState::restore_event(const Event &event) {
    if (event.number > last_event()) {
        write_event(event);
    }
}

bool SharedState::read_event(uint64_t number, Event &event) const {
    return number != 0 && events().entries[number % kEventEntries].read(event) && event.number == number;
}

uint64_t SharedState::name_key(std::string_view role_or_database) {
    return std::max(uint64_t{1}, std::hash<std::string_view>{}(role_or_database));
}

void SharedState::renew(Renewal why, uint64_t whose) const {
    SegmentShm &all = segment();
    const Lock lock(all.mutex);
    const uint64_t number = all.renewals.load(std::memory_order_relaxed);
    RenewalShm &place = all.last_renewals[number % kRenewals];
    place.why.store(why, std::memory_order_release);
    place.whose.store(whose, std::memory_order_release);
    place.time_us.store(monotonic_now_us(), std::memory_order_release);
    all.renewals.store(number + 1, std::memory_order_release);
}

std::vector<SharedState::Renewed> SharedState::renewed(uint64_t since, uint64_t until) const {
    std::vector<Renewed> all;
    if (until - since < kRenewals) {
        for (uint64_t number = since; number != until; number++) {
            const RenewalShm &place = segment().last_renewals[number % kRenewals];
            all.push_back({.why = place.why.load(std::memory_order_relaxed),
                           .whose = place.whose.load(std::memory_order_relaxed),
                           .time_us = place.time_us.load(std::memory_order_relaxed)});
        }
    }
    // If the oldest wanted entry has been overwritten, or is being overwritten, renew everything.
    std::atomic_thread_fence(std::memory_order_acquire);
    if (renewals() - since >= kRenewals) {
        return {{.why = Renewal::role, .whose = kAllNames, .time_us = monotonic_now_us()}};
    }
    return all;
}

int64_t SharedState::defaults_changed_us(std::string_view role, std::string_view database) const {
    const uint64_t until = renewals();
    const uint64_t since = until < kRenewals / 2 ? 0 : until - kRenewals / 2; // half the ring: safe from overwriting
    const uint64_t keys[] = {kAllNames, name_key(role), name_key(database)};
    int64_t latest_us = 0;
    for (const Renewed &renewed : renewed(since, until)) {
        // An older renewal may have affected these names, so the oldest one that was read always counts.
        const bool theirs = changes_defaults(renewed.why) && std::ranges::contains(keys, renewed.whose);
        if (theirs || (since > 0 && latest_us == 0)) {
            latest_us = std::max(latest_us, renewed.time_us);
        }
    }
    return latest_us;
}

// ---- Clients of all workers ----

// Visits every logged-in client, except those that are being handed over between workers.
template <class Visit> void SharedState::for_each_client(Visit visit) const {
    for (int i = 0; i < worker_count(); i++) {
        const uint32_t used =
            std::min(worker(i).sessions_high_water.load(std::memory_order_acquire), sizes_.sessions_per_worker);
        const std::atomic<uint64_t> *keys = cancel_keys(i);
        for (uint32_t session = 0; session < used; session++) {
            const uint64_t key = keys[session].load(std::memory_order_acquire);
            const ClientShm &entry = client(i, session);
            ClientInfo info;
            // The key is read twice: another client may take the slot in between.
            if (key != 0 && entry.info.read(info) && keys[session].load(std::memory_order_acquire) == key) {
                visit(FoundClient{.cancel_key = key, .info = info}, entry.active_us.load(std::memory_order_relaxed));
            }
        }
    }
}

std::optional<SharedState::FoundClient> SharedState::find_client(uint32_t pid) const {
    std::optional<FoundClient> found;
    bool several = false;
    for_each_client([&](const FoundClient &client, int64_t) {
        if (client.info.pid == pid) {
            several = several || (found && found->cancel_key != client.cancel_key);
            found = client;
        }
    });
    return several ? std::nullopt : found;
}

uint32_t SharedState::count_clients(std::string_view database, uint64_t own_key) const {
    const uint64_t wanted = name_key(database);
    const int64_t terminated_us = termination_us(database).load(std::memory_order_relaxed);
    uint32_t count = 0;
    for_each_client([&](const FoundClient &client, int64_t active_us) {
        count += client.info.database == wanted && client.cancel_key != own_key && active_us > terminated_us ? 1 : 0;
    });
    return count;
}

std::vector<uint64_t> SharedState::cancel_keys_in(std::string_view database) const {
    const uint64_t wanted = name_key(database);
    std::vector<uint64_t> keys;
    for_each_client([&](const FoundClient &client, int64_t) {
        if (client.info.database == wanted) {
            keys.push_back(client.cancel_key);
        }
    });
    return keys;
}

void SharedState::note_termination(std::string_view database) const {
    termination_us(database).store(monotonic_now_us(), std::memory_order_relaxed);
}

std::atomic<int64_t> &SharedState::termination_us(std::string_view database) const {
    TerminationsShm &times = *table<TerminationsShm>(layout_.terminations);
    return times[name_key(database) % times.size()];
}

// ---- The mutex ----

RobustMutexShm::RobustMutexShm() {
    pthread_mutexattr_t attributes;
    if (pthread_mutexattr_init(&attributes) != 0 ||
        pthread_mutexattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED) != 0 ||
        pthread_mutexattr_setrobust(&attributes, PTHREAD_MUTEX_ROBUST) != 0 ||
        pthread_mutex_init(&mutex_, &attributes) != 0) {
        abort(); // cannot happen: Linux supports all these attributes
    }
    pthread_mutexattr_destroy(&attributes);
}

void RobustMutexShm::check_locked(int outcome) {
    // The previous holder was killed. Unless it is marked consistent, the mutex becomes unusable after the next unlock.
    if (outcome == EOWNERDEAD) {
        outcome = pthread_mutex_consistent(&mutex_);
    }
    if (outcome != 0) {
        abort();
    }
}

} // namespace pgbalancer
