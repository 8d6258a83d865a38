// Who hands clients over to whom.
#include "child/worker/workload_policy.h"

#include "unit/test.h"

#include <algorithm>
#include <vector>

using namespace pgbalancer;

constexpr uint32_t kConnections = 32;

Workload worker(uint32_t active, uint32_t busy = 0, uint32_t queued = 0) {
    return {.serves = true,
            .busy = busy,
            .queued = queued,
            .active_clients = active,
            .waiting_clients = 0,
            .connections = kConnections,
            .free_connections = kConnections - active,
            .open_connections = kConnections};
}

Workload full(uint32_t active) {
    return {.serves = true,
            .active_clients = active,
            .waiting_clients = active - kConnections,
            .connections = kConnections,
            .free_connections = 0,
            .open_connections = kConnections};
}

void stays(const std::vector<Workload> &workers) {
    for (int self = 0; self < static_cast<int>(workers.size()); self++) {
        const HandoverPlan plan = plan_handover(workers, self);
        assert_int_equal(plan.to, -1);
        assert_int_equal(plan.clients, 0);
    }
}

TEST(nobody_moves_without_a_reason) {
    stays({worker(100, 500)});
    stays({worker(16), worker(0)});
    stays({worker(16, 300), worker(16, 300)}); // there are idle processors
    stays({worker(16, 700), worker(3, 100)});
    stays({full(50), full(40)});
}

TEST(who_waits_goes_where_connections_are_free) {
    const std::vector<Workload> workers{full(48), worker(20), worker(8), worker(30)};
    const HandoverPlan plan = plan_handover(workers, 0);
    assert_int_equal(plan.to, 2);
    assert_int_equal(plan.clients, 20);
    assert_true(plan.relief);
    for (int i = 1; i < 4; i++) {
        assert_int_equal(plan_handover(workers, i).to, -1);
    }
}

TEST(who_waits_long_goes_where_it_is_quicker) {
    Workload stuck = full(40);
    stuck.connections = 0;
    stuck.wait_ms = 600;
    Workload quick = full(45);
    quick.wait_ms = 100;
    const HandoverPlan plan = plan_handover(std::vector{quick, stuck}, 1);
    assert_int_equal(plan.to, 0);
    assert_in_range(plan.clients, 2, 4); // of eight who wait
    assert_int_equal(plan_handover(std::vector{quick, stuck}, 0).to, -1);
    quick.wait_ms = 200;
    stays({quick, stuck});
    quick.wait_ms = 0;
    quick.connections = 0; // its clients keep them all: nobody is served
    stays({quick, stuck});
}

// Two processors, both taken, and the servers on them: 32 connections get as much done as 64.
TEST(who_waits_for_a_processor_stays_where_it_is) {
    Workload one = full(48);
    one.queued = 300;
    one.enough_connections = 4;
    Workload idle = worker(0);
    idle.enough_connections = 4;
    stays({one, idle});
    one.wait_ms = 50; // somebody keeps them
    assert_int_equal(plan_handover(std::vector{one, idle}, 0).to, 1);
    one.wait_ms = 0;
    one.queued = 0;
    assert_int_equal(plan_handover(std::vector{one, idle}, 0).to, 1);
    one.queued = 300;
    one.enough_connections = UINT32_MAX; // servers elsewhere
    assert_int_equal(plan_handover(std::vector{one, idle}, 0).to, 1);
}

TEST(two_halves_join_on_processors_that_are_taken) {
    std::vector<Workload> workers{worker(24, 200, 300), worker(24, 200, 300)};
    stays(workers);
    for (Workload &each : workers) {
        each.enough_connections = 4;
    }
    assert_int_equal(plan_handover(workers, 1).to, 0);
    assert_int_equal(plan_handover(workers, 0).to, -1);
}

// Servers may have none left for it.
TEST(a_worker_gets_no_more_clients_at_a_time_than_it_has_connections) {
    Workload fresh = worker(0);
    for (const uint32_t open : {0, 1, 3}) {
        fresh.open_connections = open;
        const uint32_t at_a_time = std::max(open, 1U);
        assert_int_equal(plan_handover(std::vector{full(48), fresh}, 0).clients, at_a_time);
        assert_int_equal(plan_handover(std::vector{worker(20, 950), fresh}, 0).clients, at_a_time);
        Workload other = worker(9, 200, 300);
        other.open_connections = open;
        assert_int_equal(plan_handover(std::vector{other, worker(8, 200, 300)}, 1).clients, at_a_time);
    }
    fresh.free_connections = 0; // there are none
    stays({full(48), fresh});
}

// All of them look at the same numbers.
TEST(many_in_need_share_what_room_there_is) {
    for (const bool processor : {false, true}) {
        std::vector<Workload> workers;
        for (int i = 0; i < 15; i++) {
            workers.push_back(processor ? worker(20, 1000) : full(100));
        }
        workers.push_back(worker(0));
        uint32_t arriving = 0;
        for (int i = 0; i < 15; i++) {
            const HandoverPlan plan = plan_handover(workers, i);
            assert_true(plan.to == 15 || plan.clients == 0);
            arriving += plan.clients;
        }
        assert_in_range(arriving, processor ? 15 : 90, processor ? 20 : 100);
    }
}

TEST(who_waits_for_one_that_is_being_opened_stays) {
    Workload opening = worker(16);
    opening.waiting_clients = 8;
    stays({opening, worker(0)});
}

TEST(nobody_goes_to_a_worker_that_does_not_serve) {
    Workload gone = worker(0);
    gone.serves = false;
    stays({full(48), gone});
    stays({worker(16, 950), gone});
    gone.active_clients = 20;
    gone.queued = 500;
    stays({worker(4, 100, 500), gone});
}

TEST(a_busy_worker_gives_to_the_least_busy) {
    const std::vector<Workload> workers{worker(20, 900), worker(10, 700), worker(10, 100)};
    const HandoverPlan plan = plan_handover(workers, 0);
    assert_int_equal(plan.to, 2);
    assert_int_equal(plan.clients, 8);
    assert_true(plan.relief);
    stays({worker(1, 1000), worker(0)}); // its only client would be as busy there
    Workload relieved = worker(2, 100);  // of that very client
    relieved.relieved = true;
    stays({worker(20, 900), relieved});
    stays({worker(9, 1000), worker(9, 800)});
}

// Two that would be one another's target must not change places.
TEST(two_become_one_when_processors_are_scarce) {
    const std::vector<Workload> workers{worker(8, 240, 300), worker(8, 230, 300)};
    assert_int_equal(plan_handover(workers, 0).to, -1);
    const HandoverPlan plan = plan_handover(workers, 1);
    assert_int_equal(plan.to, 0);
    assert_int_equal(plan.clients, 8);
    assert_false(plan.relief);
    assert_int_equal(plan_handover(std::vector{worker(4, 100, 300), worker(9, 200, 0)}, 0).to, 1);
}

TEST(two_stay_two_when_one_could_not_do_it) {
    stays({worker(8, 350, 300), worker(8, 350, 300)});   // processor time
    stays({worker(24, 200, 300), worker(24, 200, 300)}); // server connections
    Workload pinned = worker(9, 200, 300);
    pinned.free_connections = 5;
    stays({worker(8, 100, 300), pinned});
    stays({worker(8, 20, 300), worker(9, 20, 300)}); // nothing to gain
    std::vector<Workload> workers{worker(8, 240, 300), worker(8, 230, 300)};
    workers[0].relieved = true;
    stays(workers); // it has just been too much for one
}

// Whatever is decided, it comes to an end.
TEST(it_settles) {
    for (uint32_t first = 0; first <= 100; first += 4) {
        for (uint32_t second = 0; second <= 100; second += 4) {
            uint32_t clients[2] = {first, second};
            bool relieved[2] = {};
            int moves = 0;
            for (; moves < 20; moves++) {
                std::vector<Workload> workers;
                for (int i = 0; i < 2; i++) {
                    // 20 thousandths of a processor for each client; two processors, of which others take one and a
                    // half.
                    Workload load = clients[i] > kConnections ? full(clients[i]) : worker(clients[i]);
                    load.busy = std::min(clients[i] * 20, 1000U);
                    load.queued = 300;
                    load.relieved = relieved[i];
                    workers.push_back(load);
                }
                int from = 0;
                HandoverPlan plan = plan_handover(workers, 0);
                if (plan.to < 0) {
                    from = 1;
                    plan = plan_handover(workers, 1);
                }
                if (plan.to < 0) {
                    break;
                }
                assert_true(plan.clients > 0 && plan.clients <= clients[from]);
                clients[from] -= plan.clients;
                clients[1 - from] += plan.clients;
                relieved[from] = relieved[from] || plan.relief;
            }
            assert_true(moves < 20);
        }
    }
}

TEST(encrypted_clients_are_spread_as_they_come) {
    const struct {
        std::vector<uint64_t> clients;
        int self;
        int to;
    } cases[] = {
        {{0}, 0, 0},
        {{0, 0}, 1, 1},
        {{0, 1}, 1, 0},
        {{1, 0}, 1, 1},
        {{9, 8, 8}, 0, 0}, // a few more are no reason
        {{10, 9, 8}, 0, 2},
        {{5, kNotServing, 3}, 0, 2},
        {{kNotServing, kNotServing}, 1, 1},
    };
    for (const auto &c : cases) {
        assert_int_equal(choose_for_new_client(c.clients, c.self, kTlsImbalance), c.to);
    }
}

TEST(encrypted_ones_use_no_more_workers_than_processors) {
    const struct {
        std::vector<uint64_t> clients;
        int self, processors, to;
    } cases[] = {
        {{1, 0, 0, 0}, 0, 2, 1},        {{1, 1, 0, 0}, 0, 2, 0}, {{1, 1, 0, 0}, 0, 8, 2},
        {{1, kNotServing, 0}, 0, 2, 0}, {{3, 3, 2, 0}, 2, 2, 2}, // at the door because the others are busy
        {{1, 3, 2, 0}, 2, 2, 0},
    };
    for (const auto &c : cases) {
        const TlsCapacity room{.processors = c.processors, .first = c.processors, .connections = 100};
        assert_int_equal(choose_for_tls_client(c.clients, c.self, room), c.to);
    }
}

TEST(encrypted_ones_stay_together_where_servers_need_processors) {
    const struct {
        std::vector<uint64_t> clients;
        int self;
        bool accepting;
        int to;
    } cases[] = {
        {{7, 0, 0}, 0, true, 0},   {{7, 0, 0}, 1, false, 0},           {{7, 0, 0}, 1, true, 1}, // the first is busy
        {{8, 0, 0}, 0, true, 1},   {{8, 7, 0}, 2, false, 1}, // each has a server connection of its own
        {{20, 20, 0}, 0, true, 0}, {{kNotServing, 0, 0}, 1, false, 1},
    };
    for (const auto &c : cases) {
        const TlsCapacity room{.processors = 2, .first = 1, .connections = 8, .accepting = c.accepting};
        assert_int_equal(choose_for_tls_client(c.clients, c.self, room), c.to);
    }
}

TEST(a_few_newcomers_stay_together) {
    const struct {
        std::vector<uint64_t> clients;
        int self, to;
    } cases[] = {
        {{7, 0}, 0, 0},    {{8, 0}, 0, 1},  {{8, 1, 0}, 0, 2},         {{100, 90}, 0, 0},
        {{110, 90}, 0, 1}, {{0, 50}, 0, 0}, {{50, kNotServing}, 0, 0}, {{50, kNotServing, 3}, 0, 2},
    };
    for (const auto &c : cases) {
        assert_int_equal(choose_for_new_client(c.clients, c.self, kImbalance), c.to);
    }
}

TEST(room_is_made_where_most_log_in) {
    const struct {
        std::vector<uint64_t> logging_in;
        int self, to;
    } cases[] = {
        {{0, 10}, 0, 1}, {{10, 0}, 0, 0}, {{5, 5}, 1, 1}, {{0, kNotServing, 2, 7}, 0, 3}, {{0, 0}, 1, 1},
    };
    for (const auto &c : cases) {
        assert_int_equal(choose_to_make_room(c.logging_in, c.self), c.to);
    }
}

TEST(as_few_as_can_keep_the_door) {
    const auto worker = [](uint32_t busy, bool serves = true) {
        return Workload{.serves = serves, .busy = busy, .active_clients = 1};
    };
    const struct {
        std::vector<Workload> workers;
        std::vector<bool> keep;
    } cases[] = {
        {{worker(0)}, {true}},
        {{worker(0), worker(0), worker(0)}, {true, false, false}},
        {{worker(900), worker(100), worker(900)}, {true, true, false}},
        {{worker(900), worker(800), worker(0)}, {true, true, true}},
        {{worker(0, false), worker(0), worker(0)}, {true, true, false}}, // the first hangs, or has ended
        {{Workload{.lacks_descriptors = true}, worker(0)}, {false, true}},
        {{Workload{.lacks_descriptors = true}, Workload{.lacks_descriptors = true}}, {true, true}},
    };
    for (const auto &c : cases) {
        for (size_t i = 0; i < c.workers.size(); i++) {
            assert_int_equal(should_accept(c.workers, static_cast<int>(i)), c.keep[i]);
        }
    }
}
