// What several processes write with the mutex held: each place and each slot has one owner, however many ask at once,
// and whoever is killed while it holds the mutex is in nobody's way.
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

constexpr int kWorkers = 4;
constexpr unsigned kPatienceSeconds = 60; // after which a test that waits for ever is killed

SharedState make_state() {
    auto state = SharedState::create({.workers = kWorkers, .max_pool = 1, .sessions_per_worker = 256, .nodes = 1});
    if (!state) {
        abort();
    }
    for (int i = 0; i < kWorkers; i++) {
        state->begin_worker(i);
    }
    return std::move(*state);
}

template <class Body> pid_t start(Body body) {
    const pid_t pid = fork();
    if (pid == 0) {
        alarm(kPatienceSeconds);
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

TEST(who_dies_with_the_mutex_leaves_it_to_the_next) {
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

// Two come for it at the same moment, again and again.
TEST(the_last_place_is_for_exactly_one) {
    SharedState state = make_state();
    constexpr uint64_t kRounds = 5000;
    constexpr uint64_t kRivals = 2;
    const int slot = kAllClients;
    std::atomic<uint64_t> &arrived = state.ddl_generation(); // any counters that all see
    std::atomic<uint64_t> &placed = state.room_wanted();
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
                const bool mine = state.take_place(worker, slot, 1);
                placed += mine ? 1 : 0;
                all_have_arrived(3 * round + 2);
                wrong += placed == round + 1 ? 0 : 1;
                if (mine) {
                    state.give_place_back(worker, slot);
                }
                all_have_arrived(3 * round + 3);
            }
            return wrong == 0 ? 0 : 1;
        }));
    }
    const int failed = wait_for(children);
    assert_int_equal(failed, 0);
    assert_int_equal(placed.load(), kRounds);
    assert_int_equal(state.places_taken(slot), 0);
}

TEST(slots_are_claimed_once_by_processes_at_a_time) {
    SharedState state = make_state();
    constexpr int kNames = 500;
    std::vector<pid_t> children;
    for (int worker = 0; worker < kWorkers; worker++) {
        children.push_back(start([&, worker] {
            bool all = true;
            for (int i = 0; i < kNames; i++) {
                all = state.take_named_place(worker, LimitKind::user, "user" + std::to_string(i), kWorkers) > 0 && all;
            }
            return all ? 0 : 1;
        }));
    }
    const int failed = wait_for(children);
    int wrong = 0;
    for (int i = 0; i < kNames; i++) {
        const int slot = state.take_named_place(0, LimitKind::user, "user" + std::to_string(i), kWorkers + 1);
        wrong += slot > 0 && state.places_taken(slot) == kWorkers + 1 ? 0 : 1;
    }
    assert_int_equal(failed, 0);
    assert_int_equal(wrong, 0);
}

TEST(a_client_on_its_way_keeps_its_place) {
    SharedState state = make_state();
    const int slot = kAllClients;
    const uint32_t origin = state.worker(0).generation;
    const bool taken = state.take_place(0, slot, 2) && state.take_place(0, slot, 2);
    const bool third = state.take_place(1, slot, 2);
    state.move_place(slot, 0, origin, 1);
    const uint32_t moved = state.places_taken(slot);
    state.clear_worker(0); // with the client that has stayed
    const uint32_t left = state.places_taken(slot);
    state.begin_worker(0);
    const bool again = state.take_place(0, slot, 2);
    // Sent before its worker died, and its place gone with that: the successor's client keeps its own.
    state.move_place(slot, 0, origin, 2);
    const uint32_t late = state.places_taken(slot);
    assert_true(taken);
    assert_false(third);
    assert_int_equal(moved, 2);
    assert_int_equal(left, 1);
    assert_true(again);
    assert_int_equal(late, 3);
}

// Workers that do nothing but what needs the mutex are killed, most of them with it.
TEST(killed_workers_cost_nobody_anything) {
    SharedState state = make_state();
    const int slot = kAllClients;
    const uint64_t whose = SharedState::name_key("app");
    std::atomic<uint64_t> &turns = state.ddl_generation();
    constexpr int kDeaths = 100;
    const pid_t survivor = start([&] {
        while (state.room_wanted() == 0) {
            if (!state.take_place(0, slot, kWorkers)) {
                return 1;
            }
            state.give_place_back(0, slot);
        }
        return 0;
    });
    int failed = 0;
    for (int death = 0; death < kDeaths && failed == 0; death++) {
        const uint64_t before = turns;
        const pid_t victim = start([&] {
            for (;;) {
                if (state.take_place(1, slot, kWorkers)) {
                    state.give_place_back(1, slot);
                }
                state.move_place(slot, 2, 99, 1); // from one that has died long ago
                state.give_place_back(1, slot);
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
    state.room_wanted()++;
    failed += wait_for({survivor});
    const uint64_t renewals = state.renewals();
    const std::vector<SharedState::Renewed> renewed = state.renewed(renewals - 3, renewals);
    const uint32_t taken = state.places_taken(slot);
    assert_int_equal(failed, 0);
    assert_int_equal(taken, 0);
    assert_int_equal(renewed.size(), 3);
    assert_true(std::ranges::all_of(renewed, [whose](const auto &one) { return one.whose == whose; }));
}

// Who reads takes no lock. It gets what was written, each once, or is told that it came too late.
TEST(renewals_are_read_while_they_are_written) {
    SharedState state = make_state();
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
        if (renewed.size() == 1 && renewed[0].whose == SharedState::kEverybody) {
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
