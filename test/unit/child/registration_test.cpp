// A client's state in shared memory: its count, its limits and its cancel key, also when it moves.
#include "child/admission/client_login.h"

#include "shm/shared_state.h"

#include <optional>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

constexpr int kWorkers = 2;
constexpr uint64_t kKey = 0x0000000700000009;

SharedState make_state() {
    auto state = SharedState::create({.workers = kWorkers, .max_pool = 1, .sessions_per_worker = 4, .nodes = 1});
    if (!state) {
        abort();
    }
    for (int i = 0; i < kWorkers; i++) {
        state->begin_worker(i);
        state->worker(i).state.store(static_cast<uint32_t>(WorkerState::serving));
    }
    return std::move(*state);
}

// "clients of each worker, places taken of all, who has the key"
std::string seen(const SharedState &shared) {
    std::string text;
    for (int i = 0; i < kWorkers; i++) {
        text += std::to_string(shared.worker(i).counters.clients.load()) + " ";
    }
    const auto owner = shared.find_cancel_key(kKey);
    return text + std::to_string(shared.clients_in_slot(kAllClients)) + " " +
           (owner ? std::to_string(owner->worker) + "/" + std::to_string(owner->session) : "-");
}

TEST(a_client_is_counted_until_it_leaves) {
    SharedState shared = make_state();
    std::string course;
    Registration client(shared, 1, 2);
    client.show();
    assert_true(client.admit_to_slot(kAllClients, 1));
    course += seen(shared) + "\n";
    client.set_cancel_key(kKey);
    course += seen(shared) + "\n";
    client.hide();
    client.hide(); // once is enough
    course += seen(shared) + "\n";
    client.release_limit_slots();
    client.release_limit_slots();
    course += seen(shared) + "\n";
    assert_string_equal(course.c_str(), "0 1 1 -\n0 1 1 1/2\n0 0 1 -\n0 0 0 -\n");
}

TEST(limits_hold_over_all_workers) {
    SharedState shared = make_state();
    const auto as_user = [](Registration &client) { return client.admit_by_name(LimitKind::user, "u", 1) >= 0; };
    const auto in_database = [](Registration &client) {
        return client.admit_by_name(LimitKind::database, "u", 1) >= 0;
    };
    Registration first(shared, 0, 0);
    Registration second(shared, 1, 0);
    assert_true(first.admit_to_slot(kAllClients, 2) && as_user(first) && in_database(first));
    assert_true(second.admit_to_slot(kAllClients, 2));
    assert_true(!as_user(second));
    first.release_limit_slots();
    assert_true(as_user(second) && in_database(second));
}

TEST(a_moving_client_keeps_its_place) {
    SharedState shared = make_state();
    std::string course;
    Registration here(shared, 0, 3);
    here.show();
    assert_true(here.admit_to_slot(kAllClients, 1));
    here.set_cancel_key(kKey);
    StateArchive sent(StateArchive::Scope::same_run);
    here.carry(sent);
    here.hide();
    Registration other(shared, 1, 0);
    assert_true(!other.admit_to_slot(kAllClients, 1));
    course += seen(shared) + "\n";
    Registration there(shared, 1, 1);
    StateArchive received(StateArchive::Scope::same_run, sent.written());
    there.carry(received);
    there.show();
    course += seen(shared) + "\n";
    there.hide();
    there.release_limit_slots();
    course += seen(shared) + "\n";
    assert_string_equal(course.c_str(), "0 0 1 -\n0 1 1 1/1\n0 0 0 -\n");
}

// Its counts ended with the worker that it left. They must not be subtracted from that worker's successor.
TEST(a_client_arrives_from_a_worker_that_has_ended) {
    SharedState shared = make_state();
    Registration here(shared, 0, 0);
    assert_true(here.admit_to_slot(kAllClients, 2));
    StateArchive sent(StateArchive::Scope::same_run);
    here.carry(sent);
    shared.begin_worker(0);
    Registration successors(shared, 0, 0);
    assert_true(successors.admit_to_slot(kAllClients, 2));
    Registration there(shared, 1, 0);
    StateArchive received(StateArchive::Scope::same_run, sent.written());
    there.carry(received);
    const std::string both = seen(shared);
    assert_string_equal(both.c_str(), "0 0 2 -");
}
