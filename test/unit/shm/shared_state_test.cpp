// The segment between real processes: each sees the others' writes, limits hold under contention, and a killed worker
// leaves nothing behind, even if it held the mutex.
#include "shm/primitives.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <boost/interprocess/anonymous_shared_memory.hpp>
#include <csignal>
#include <new>
#include <string>
#include <sys/wait.h>
#include <unistd.h>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

constexpr SharedStateSizes kSizes{.workers = 3, .max_pool = 4, .sessions_per_worker = 101, .nodes = 2};

SharedState make_state(const SharedStateSizes &sizes = kSizes) { return std::move(*SharedState::create(sizes)); }

template <class Body> pid_t start(Body body) {
    const pid_t pid = fork();
    if (pid == 0) {
        alarm(60); // kills a child that would wait forever
        _exit(body());
    }
    return pid;
}

// Returns how many of them did not end with 0.
int wait_for(const std::vector<pid_t> &children) {
    int failed = 0;
    for (const pid_t pid : children) {
        int status = 0;
        waitpid(pid, &status, 0);
        failed += status == 0 ? 0 : 1;
    }
    return failed;
}

// Runs `body` in a child process. Returns 0 if its exit code is 0.
template <class Body> int in_child(Body body) { return wait_for({start(body)}); }

NodeSnapshot node(int id, NodeStatus status, const char *host) {
    NodeSnapshot snapshot;
    snapshot.id = NodeNumber{id};
    snapshot.status = status;
    snapshot.hostname.set(host);
    return snapshot;
}

TEST(the_newest_write_of_all_processes_counts) {
    SharedState state = make_state();
    const int64_t before = state.last_write_us();
    state.note_write(50);
    const int status = in_child([&] {
        state.note_write(70);
        state.note_write(60);
        return 0;
    });
    const int64_t after = state.last_write_us();
    assert_int_equal(before, 0);
    assert_int_equal(status, 0);
    assert_int_equal(after, 70);
}

TEST(tables_do_not_overlap) {
    const SegmentLayout layout = SegmentLayout::of(kSizes);
    const uint64_t starts[] = {sizeof(SegmentShm), layout.nodes,       layout.workers,    layout.node_counters,
                               layout.connections, layout.cancel_keys, layout.limit_keys, layout.client_counts,
                               layout.events,      layout.total};
    const uint64_t lengths[] = {0,
                                2 * sizeof(NodeShm),
                                3 * sizeof(WorkerShm),
                                3 * 2 * sizeof(NodeCountersShm),
                                3 * 4 * sizeof(ConnectionSlotShm),
                                3 * 104 * sizeof(uint64_t), // rows are whole cache lines
                                kSizes.limit_slots() * sizeof(LimitKeyShm),
                                3 * sizeof(ClientCountShm) * kSizes.limit_slots(),
                                sizeof(EventRingShm)};
    for (size_t i = 0; i < std::size(lengths); i++) {
        assert_true(starts[i] + lengths[i] <= starts[i + 1]);
        assert_int_equal(starts[i + 1] % kCacheLineBytes, 0);
    }
}

TEST(nodes_are_seen_with_their_generation) {
    SharedState state = make_state();
    NodeSnapshot seen;
    const bool before = state.read_node(0, seen);
    const uint64_t generation = state.nodes_generation();
    const int primary_before = state.primary_node();
    const NodeSnapshot nodes[] = {node(0, NodeStatus::down, "a"), node(5, NodeStatus::up, "b")};
    const int code = in_child([&] {
        state.publish_nodes(nodes, 1);
        return 0;
    });
    const bool after = state.read_node(1, seen);
    assert_false(before);
    assert_int_equal(primary_before, -1);
    assert_int_equal(code, 0);
    assert_true(after);
    assert_int_equal(seen.id, 5);
    assert_true(seen.status == NodeStatus::up);
    assert_true(seen.hostname.view() == "b");
    assert_int_equal(state.primary_node(), 1);
    assert_true(state.nodes_generation() > generation);
}

TEST(text_that_does_not_fit_is_cut) {
    FixedText<4> text;
    text.set("abcdef");
    const std::string cut(text.view());
    text.set(std::string_view("a\0b", 3));
    const std::string zero(text.view());
    text.set("");
    assert_string_equal(cut.c_str(), "abc");
    assert_string_equal(zero.c_str(), "a");
    assert_true(text.view().empty());
}

TEST(a_cancel_key_leads_to_its_session) {
    SharedState state = make_state();
    state.begin_worker(0);
    const uint32_t generation = state.begin_worker(2);
    const uint32_t last_session = kSizes.sessions_per_worker - 1;
    const int code = in_child([&] {
        state.set_cancel_key(2, last_session, 0x1234567890abcdef);
        state.set_cancel_key(0, 0, 77);
        return 0;
    });
    const auto owner = state.find_cancel_key(0x1234567890abcdef);
    const auto first = state.find_cancel_key(77);
    const auto nobody = state.find_cancel_key(0x1234567890abcdee);
    const auto zero = state.find_cancel_key(0);
    state.set_cancel_key(2, last_session, 0);
    const auto withdrawn = state.find_cancel_key(0x1234567890abcdef);
    assert_int_equal(code, 0);
    assert_true(owner.has_value() && owner->worker == 2 && owner->session == last_session);
    assert_int_equal(owner->worker_generation, generation);
    assert_true(first.has_value() && first->worker == 0 && first->session == 0);
    assert_false(nobody.has_value());
    assert_false(zero.has_value());
    assert_false(withdrawn.has_value());
}

TEST(a_dead_workers_gauges_are_cleared_and_its_totals_stay) {
    SharedState state = make_state();
    const uint32_t first = state.begin_worker(1);
    const int slot = kAllClients;
    const int code = in_child([&] {
        WorkerCountersShm &counters = state.worker(1).counters;
        bump(counters.clients, 5);
        drop(counters.clients, 2);
        bump(counters.errors, 9);
        bump(counters.sockets, 4);
        bump(counters.disconnections, 1);
        bump(state.node_counters(1, 0).openings, 6);
        bump(state.node_counters(1, 0).closings, 2);
        state.set_cancel_key(1, 3, 99);
        const bool taken = state.admit_to_slot(1, slot, 2) && state.admit_to_slot(1, slot, 2);
        ConnectionInfo info;
        info.database.set("db");
        state.new_connection(1, 2).publish(info);
        state.connection(1, 2).publish(ConnectionLease{.state = ConnectionState::active, .session = 3});
        return taken ? 0 : 1;
    });
    ConnectionInfo info;
    ConnectionLease lease;
    const bool used = state.connection(1, 2).read(info, lease);
    const uint32_t session = lease.session;
    const std::string database(info.database.view());
    const uint64_t clients = state.clients_total();
    const uint32_t places = state.clients_in_slot(slot);
    state.clear_worker(1);
    const bool used_after = state.connection(1, 2).read(info, lease);
    const uint32_t places_after = state.clients_in_slot(slot);
    const uint32_t second = state.begin_worker(1);
    assert_int_equal(code, 0);
    assert_true(used);
    assert_int_equal(session, 3);
    assert_string_equal(database.c_str(), "db");
    assert_int_equal(clients, 3);
    assert_int_equal(places, 2);
    assert_false(used_after);
    assert_int_equal(state.clients_total(), 0);
    assert_int_equal(places_after, 0);
    assert_int_equal(state.clients_in_slot(slot), 0);
    assert_false(state.find_cancel_key(99).has_value());
    assert_int_equal(state.worker(1).counters.errors.load(), 9);
    assert_int_equal(state.worker(1).counters.disconnections.load(), 5); // with those that it had
    assert_int_equal(state.node_counters(1, 0).closings.load(), 6);
    assert_int_equal(second, first + 1);
}

TEST(names_get_one_slot_each) {
    SharedState state = make_state();
    state.begin_worker(0);
    const int user = state.admit_by_name(0, LimitKind::user, "app", 2);
    const int again = state.admit_by_name(0, LimitKind::user, "app", 2);
    const int third = state.admit_by_name(0, LimitKind::user, "app", 2);
    const int database = state.admit_by_name(0, LimitKind::database, "app", 2);
    // PostgreSQL sees the first 63 bytes of a name only.
    const std::string long_name(63, 'x');
    const int cut = state.admit_by_name(0, LimitKind::user, long_name, 2);
    const int uncut = state.admit_by_name(0, LimitKind::user, long_name + "y", 2);
    assert_true(user > 0);
    assert_int_equal(user, again);
    assert_int_equal(third, SharedState::kLimitReached);
    assert_int_not_equal(user, database);
    assert_int_equal(cut, uncut);
}

TEST(a_full_table_refuses_until_a_name_has_no_clients) {
    SharedState state = make_state();
    state.begin_worker(0);
    const auto take = [&state](uint32_t name) {
        return state.admit_by_name(0, LimitKind::user, std::to_string(name), 1);
    };
    const uint32_t names = state.sizes().limited_names();
    int last = 0;
    for (uint32_t name = 0; name < names; name++) {
        last = take(name);
    }
    const int over = take(names);
    state.release_from_slot(0, last);
    const int reused = take(names);
    uint32_t still_limited = 0;
    for (uint32_t name = 0; name <= names; name++) {
        still_limited += take(name) == SharedState::kLimitReached ? 1 : 0;
    }
    assert_true(last > 0);
    assert_int_equal(over, SharedState::kTooManyNames);
    assert_int_equal(reused, last);
    assert_int_equal(still_limited, names);
}

TEST(renewals_are_published_by_name) {
    using Renewed = SharedState::Renewed;
    const SharedState state = make_state();
    const uint64_t before = state.renewals();
    const uint64_t role = SharedState::name_key("role");
    const uint64_t database = SharedState::name_key("database");
    assert_int_not_equal(role, database);
    assert_true(state.defaults_changed_us("role", "database") == 0);
    state.renew(Renewal::defaults, role);
    state.renew(Renewal::node, SharedState::node_key(3));
    const uint64_t after = state.renewals();
    const std::vector<Renewed> both = state.renewed(before, after);
    assert_int_equal(both.size(), 2);
    const int64_t changed_us = both[0].time_us;
    assert_true(changed_us > 0 && both[1].time_us >= changed_us);
    assert_true(both[0] == (Renewed{.why = Renewal::defaults, .whose = role, .time_us = changed_us}));
    assert_true(both[1].why == Renewal::node && both[1].whose == SharedState::node_key(3));
    assert_int_equal(state.renewed(before + 1, after).size(), 1);
    assert_true(state.renewed(after, after).empty());
    assert_true(state.defaults_changed_us("role", "other") == changed_us);
    assert_true(state.defaults_changed_us("other", "database") == 0);
    for (int i = 0; i < 1000; i++) {
        state.renew(Renewal::database, role);
    }
    // Who has not looked for long must take it for anybody's.
    const std::vector<Renewed> all = state.renewed(before, state.renewals());
    assert_true(all.size() == 1 && all[0].why == Renewal::role && all[0].whose == SharedState::kAllNames);
    assert_true(state.defaults_changed_us("other", "database") >= changed_us);
}

TEST(history_keeps_the_latest_events) {
    SharedState state = make_state();
    Event event;
    const bool none = state.read_event(1, event);
    for (uint64_t i = 1; i <= kEventEntries + 3; i++) {
        Event next;
        next.type = EventType::node_status;
        next.text.set("event " + std::to_string(i));
        state.append_event(next);
    }
    const bool overwritten = state.read_event(3, event);
    const bool oldest = state.read_event(4, event);
    const std::string text(event.text.view());
    const bool newest = state.read_event(state.last_event(), event);
    const bool future = state.read_event(state.last_event() + 1, event);
    assert_false(none);
    assert_false(overwritten);
    assert_true(oldest);
    assert_string_equal(text.c_str(), "event 4");
    assert_true(newest && !future);
    assert_int_equal(state.last_event(), kEventEntries + 3);
}

Event event_of(EventType type, int node, const std::string &text) {
    Event event;
    event.type = type;
    event.node = node;
    event.text.set(text);
    return event;
}

TEST(ordinary_events_do_not_push_out_milestones) {
    SharedState state = make_state();
    Event primary = event_of(EventType::primary_changed, 1, "by hand");
    primary.old_primary = 0;
    state.append_event(event_of(EventType::failover, 1, "succeeded"));
    state.append_event(primary);
    for (uint64_t i = 0; i < 3 * kEventEntries; i++) { // one attempt after the other, for the same reason
        state.append_event(event_of(EventType::failover, -1, "failed: no standby"));
    }
    state.append_event(event_of(EventType::recovery, 1, "succeeded"));
    for (uint64_t i = 0; i < 3 * kEventEntries; i++) {
        state.append_event(event_of(EventType::node_weight, 0, "1 -> 2"));
        primary.node = -1; // lost, and back
        state.append_event(primary);
    }
    std::vector<EventType> types;
    uint64_t last = 0;
    bool ordered = true;
    state.for_each_event([&](const Event &event) {
        ordered = ordered && event.number > last;
        last = event.number;
        types.push_back(event.type);
    });
    assert_true(ordered && last == state.last_event());
    assert_int_equal(types.size(), 4 + kEventEntries);
    assert_true(types[0] == EventType::failover && types[1] == EventType::primary_changed);
    assert_true(types[2] == EventType::failover && types[3] == EventType::recovery);
}

// ---- Contention for the mutex ----

constexpr int kWorkers = 4;

SharedState make_busy_state() {
    SharedState state = make_state({.workers = kWorkers, .max_pool = 1, .sessions_per_worker = 256, .nodes = 1});
    for (int i = 0; i < kWorkers; i++) {
        state.begin_worker(i);
    }
    return state;
}

// False: the child has ended before that.
template <class Condition> bool await(pid_t child, Condition condition) {
    while (!condition()) {
        siginfo_t ended{};
        if (waitid(P_PID, static_cast<id_t>(child), &ended, WEXITED | WNOHANG | WNOWAIT) != 0 || ended.si_pid != 0) {
            return false;
        }
        usleep(10);
    }
    return true;
}

struct SharedMutex {
    RobustMutexShm mutex;
    std::atomic<int> holders{0};
};

TEST(the_mutex_survives_a_killed_holder) {
    const auto region = boost::interprocess::anonymous_shared_memory(sizeof(SharedMutex));
    auto *shared = new (region.get_address()) SharedMutex;
    int failed = 0;
    for (int i = 0; i < 3; i++) { // and so does the next
        const pid_t holder = start([&] {
            shared->mutex.lock();
            shared->holders++;
            return pause();
        });
        failed += await(holder, [&] { return shared->holders > i; }) ? 0 : 1;
        const pid_t waiter = start([&] {
            shared->mutex.lock();
            shared->mutex.unlock();
            return 0;
        });
        kill(holder, SIGKILL);
        (void)wait_for({holder});
        failed += wait_for({waiter});
    }
    assert_int_equal(failed, 0);
}

// Two processes compete for the last admission, many times.
TEST(exactly_one_client_is_admitted_as_the_last) {
    SharedState state = make_busy_state();
    constexpr uint64_t kRounds = 5000;
    constexpr uint64_t kRivals = 2;
    const int slot = kAllClients;
    std::atomic<uint64_t> &arrived = state.ddl_generation(); // any counters that all see
    std::atomic<uint64_t> &placed = state.pools().claim_changes;
    const auto all_have_arrived = [&](uint64_t times) {
        arrived++;
        for (int spins = 0; arrived < times * kRivals; spins++) {
            if (spins > 1000) {
                sched_yield(); // the other one does not run
            }
        }
    };
    std::vector<pid_t> children;
    for (int worker = 0; worker < static_cast<int>(kRivals); worker++) {
        children.push_back(start([&, worker] {
            int wrong = 0;
            for (uint64_t round = 0; round < kRounds; round++) {
                all_have_arrived(3 * round + 1);
                const bool mine = state.admit_to_slot(worker, slot, 1);
                placed += mine ? 1 : 0;
                all_have_arrived(3 * round + 2);
                wrong += placed == round + 1 ? 0 : 1;
                if (mine) {
                    state.release_from_slot(worker, slot);
                }
                all_have_arrived(3 * round + 3);
            }
            return wrong == 0 ? 0 : 1;
        }));
    }
    const int failed = wait_for(children);
    assert_int_equal(failed, 0);
    assert_int_equal(placed.load(), kRounds);
    assert_int_equal(state.clients_in_slot(slot), 0);
}

TEST(slots_are_claimed_once_by_processes_at_a_time) {
    SharedState state = make_busy_state();
    constexpr int kNames = 500;
    std::vector<pid_t> children;
    for (int worker = 0; worker < kWorkers; worker++) {
        children.push_back(start([&, worker] {
            bool all = true;
            for (int i = 0; i < kNames; i++) {
                all = state.admit_by_name(worker, LimitKind::user, "user" + std::to_string(i), kWorkers) > 0 && all;
            }
            return all ? 0 : 1;
        }));
    }
    const int failed = wait_for(children);
    int wrong = 0;
    for (int i = 0; i < kNames; i++) {
        const int slot = state.admit_by_name(0, LimitKind::user, "user" + std::to_string(i), kWorkers + 1);
        wrong += slot > 0 && state.clients_in_slot(slot) == kWorkers + 1 ? 0 : 1;
    }
    assert_int_equal(failed, 0);
    assert_int_equal(wrong, 0);
}

TEST(a_moving_client_stays_counted) {
    SharedState state = make_busy_state();
    const int slot = kAllClients;
    const uint32_t origin = state.worker(0).generation;
    const bool taken = state.admit_to_slot(0, slot, 2) && state.admit_to_slot(0, slot, 2);
    const bool third = state.admit_to_slot(1, slot, 2);
    state.move_slot_count(slot, 0, origin, 1);
    const uint32_t moved = state.clients_in_slot(slot);
    state.clear_worker(0); // with the client that has stayed
    const uint32_t left = state.clients_in_slot(slot);
    state.begin_worker(0);
    const bool again = state.admit_to_slot(0, slot, 2);
    // Sent before its worker died, and its place gone with that: the successor's client keeps its own.
    state.move_slot_count(slot, 0, origin, 2);
    const uint32_t late = state.clients_in_slot(slot);
    assert_true(taken);
    assert_false(third);
    assert_int_equal(moved, 2);
    assert_int_equal(left, 1);
    assert_true(again);
    assert_int_equal(late, 3);
}

// The workers only do work that needs the mutex, so most of them are killed while they hold it.
TEST(killed_workers_leave_the_counts_correct) {
    SharedState state = make_busy_state();
    const int slot = kAllClients;
    const uint64_t whose = SharedState::name_key("app");
    std::atomic<uint64_t> &turns = state.ddl_generation();
    constexpr int kDeaths = 100;
    const pid_t survivor = start([&] {
        while (state.pools().claim_changes == 0) {
            if (!state.admit_to_slot(0, slot, kWorkers)) {
                return 1;
            }
            state.release_from_slot(0, slot);
        }
        return 0;
    });
    int failed = 0;
    for (int death = 0; death < kDeaths && failed == 0; death++) {
        const uint64_t before = turns;
        const pid_t victim = start([&] {
            for (;;) {
                if (state.admit_to_slot(1, slot, kWorkers)) {
                    state.release_from_slot(1, slot);
                }
                state.move_slot_count(slot, 2, 99, 1); // from one that has died long ago
                state.release_from_slot(1, slot);
                state.renew(Renewal::role, whose);
                turns++;
            }
            return 0;
        });
        const bool ran = await(victim, [&] { return turns > before; });
        kill(victim, SIGKILL);
        (void)wait_for({victim});
        state.clear_worker(1);
        state.begin_worker(1);
        failed += ran ? 0 : 1;
    }
    state.pools().claim_changes++;
    failed += wait_for({survivor});
    const uint64_t renewals = state.renewals();
    const std::vector<SharedState::Renewed> renewed = state.renewed(renewals - 3, renewals);
    const uint32_t taken = state.clients_in_slot(slot);
    assert_int_equal(failed, 0);
    assert_int_equal(taken, 0);
    assert_int_equal(renewed.size(), 3);
    assert_true(std::ranges::all_of(renewed, [whose](const auto &one) { return one.whose == whose; }));
}

// A reader takes no lock. It gets each renewal once, or learns that some were overwritten.
TEST(renewals_are_read_while_they_are_written) {
    SharedState state = make_busy_state();
    constexpr uint64_t kChanges = 5000;
    std::vector<pid_t> writers;
    for (uint64_t writer = 1; writer <= kWorkers; writer++) {
        writers.push_back(start([&, writer] {
            for (uint64_t i = 1; i <= kChanges; i++) {
                state.renew(Renewal::defaults, writer << 32 | i);
            }
            return 0;
        }));
    }
    std::vector<uint64_t> last(kWorkers + 1);
    uint64_t seen = 0;
    int64_t time_us = 0;
    int wrong = 0;
    while (seen < kWorkers * kChanges) {
        const uint64_t renewals = state.renewals();
        std::vector<SharedState::Renewed> renewed = state.renewed(seen, renewals);
        if (renewed.size() == 1 && renewed[0].whose == SharedState::kAllNames) {
            renewed.clear(); // late
        } else {
            wrong += renewed.size() == renewals - seen ? 0 : 1;
        }
        for (const SharedState::Renewed &one : renewed) {
            uint64_t &before = last[one.whose >> 32];
            wrong += (one.whose & 0xffffffff) > before && one.time_us >= time_us ? 0 : 1;
            before = one.whose & 0xffffffff;
            time_us = one.time_us;
        }
        seen = renewals;
    }
    const int failed = wait_for(writers);
    assert_int_equal(failed, 0);
    assert_int_equal(wrong, 0);
}

TEST(a_new_connection_in_a_slot_does_not_show_the_session_of_the_old_one) {
    ConnectionSlotShm slot;
    const ConnectionLease first_lease{.state = ConnectionState::active, .uses = 1};
    ConnectionUse use;
    slot.publish(first_lease);
    slot.publish(ConnectionUse{.session = 17});
    assert_true(slot.read(use));
    slot.clear();
    slot.publish(first_lease);
    assert_false(slot.read(use));
}
