// A node's checks: retries, statistics, suspicion, and what is reported.
#include "health/node_checker.h"

#include "unit/health/scripted_server.h"

#include <cstring>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::chrono_literals;

struct Fixture : NodeChecker::Owner {
    EventLoop loop;
    ScriptedServer server{loop};
    SharedState shared =
        std::move(*SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1}));
    Config config;
    AddressBook addresses{loop, [](int) {}};
    std::unique_ptr<NodeChecker> checker;
    int reports = 0;
    int concluded = 0;
    bool channel_full = false;

    explicit Fixture(std::deque<std::string> script, int retries = 0, std::chrono::milliseconds period = 1h) {
        server.script = std::move(script);
        config.backends.resize(1);
        config.backends[0].hostname = "127.0.0.1";
        config.backends[0].port = server.port;
        config.backends[0].health_check_user = "health";
        config.backends[0].health_check_period = period;
        config.backends[0].health_check_max_retries = retries;
        config.backends[0].health_check_retry_delay = 1ms;
        restart();
    }
    void restart() {
        addresses.configure(config);
        checker =
            std::make_unique<NodeChecker>(loop, shared, addresses, config, 0, static_cast<NodeChecker::Owner &>(*this));
    }

    bool report(int) override {
        reports += channel_full ? 0 : 1;
        return !channel_full;
    }
    void on_check_concluded() override { concluded++; }

    // The observation after that many checks, and nothing if the loop came to rest before.
    NodeObservation after(int checks) {
        while (concluded < checks && loop.turn()) {
        }
        NodeObservation seen;
        if (!shared.read_observation(0, seen)) {
            seen.outcome = ProbeOutcome::none;
        }
        return seen;
    }
};

TEST(the_first_check_begins_at_once) {
    Fixture f({kLoggedIn, answer("t")});
    const bool before = f.checker->concluded();
    const NodeObservation seen = f.after(1);
    assert_false(before);
    assert_true(f.checker->concluded());
    assert_true(seen.outcome == ProbeOutcome::answered && seen.in_recovery);
    assert_int_equal(seen.server_version, 150003);
    assert_int_equal(seen.checks, 1);
    assert_int_equal(seen.successes, 1);
    assert_true(seen.last_check_us > 0 && seen.min_duration_us > 0 && seen.min_duration_us == seen.max_duration_us);
    assert_int_equal(f.reports, 1);
}

TEST(a_failure_counts_after_its_retries) {
    Fixture f({kHangUp, kHangUp, kHangUp}, 2);
    const NodeObservation seen = f.after(1);
    assert_int_equal(f.server.connections, 3);
    assert_true(seen.outcome == ProbeOutcome::failed);
    assert_int_equal(seen.retries, 2);
    assert_int_equal(seen.checks, 1);
    assert_int_equal(seen.failures, 1);
    assert_int_equal(seen.consecutive_failures, 1);
    assert_false(seen.last_error.view().empty());
}

TEST(a_retry_that_succeeds_is_a_success) {
    Fixture f({kHangUp, kLoggedIn, answer("f")}, 2);
    const NodeObservation seen = f.after(1);
    assert_true(seen.outcome == ProbeOutcome::answered);
    assert_int_equal(seen.retries, 1);
    assert_int_equal(seen.failures, 0);
}

TEST(only_news_is_reported) {
    Fixture f({kLoggedIn, answer("f"), answer("f"), answer("f"), answer("t")}, 0, 1ms);
    f.after(3);
    const int for_the_same = f.reports;
    f.after(4);
    assert_int_equal(for_the_same, 1);
    assert_int_equal(f.reports, 2);
}

TEST(what_could_not_be_reported_is_offered_again) {
    Fixture f({kLoggedIn, answer("f"), answer("f"), answer("f")}, 0, 1ms);
    f.after(1);
    f.channel_full = true;
    f.server.script = {answer("t"), answer("t"), answer("t")};
    f.after(2);
    const int while_full = f.reports;
    f.channel_full = false;
    f.after(3);
    assert_int_equal(while_full, 1);
    assert_int_equal(f.reports, 2);
}

// Periods of an hour: what happens is the suspicion's doing.
TEST(suspicion_brings_a_check_forward) {
    Fixture f({kLoggedIn, answer("f"), answer("t")});
    f.after(1);
    for (int i = 0; i < 1000; i++) {
        f.checker->suspect();
    }
    const NodeObservation seen = f.after(2);
    assert_true(seen.in_recovery);
    assert_int_equal(seen.checks, 2);
    assert_int_equal(f.server.connections, 2); // the one that it keeps, and one to see whether it is let in
}

// Silence, and what a postmaster says that cannot fork.
TEST(who_answers_may_take_no_new_connections) {
    for (const std::string &refusal : {std::string(), "Ecould not fork\n" + std::string(1, '\0')}) {
        Fixture f({kLoggedIn, answer("f")});
        const bool before = f.after(1).refuses_logins;
        f.config.backends[0].health_check_timeout = 50ms;
        f.checker->configure(f.config);
        f.server.script = {answer("f"), refusal};
        f.checker->suspect();
        const int told = f.reports;
        while (f.reports < told + 2 && f.loop.turn()) { // the check that was asked for, then the login
        }
        const NodeObservation refused = f.after(2);
        f.server.script = {answer("f"), kLoggedIn};
        f.checker->suspect();
        while (f.after(3).refuses_logins && f.loop.turn()) {
        }
        const NodeObservation again = f.after(3);
        assert_false(before);
        assert_true(refused.outcome == ProbeOutcome::answered && refused.refuses_logins);
        assert_true(refused.last_error.view().starts_with("the server accepts no new connections: "));
        assert_true(again.outcome == ProbeOutcome::answered && !again.refuses_logins);
    }
}

TEST(a_reason_of_its_own_is_no_refusal) {
    Fixture f({kLoggedIn, answer("f")});
    f.after(1);
    f.server.script = {answer("f"), error("53300", "sorry, too many clients already"), answer("f")};
    f.checker->suspect();
    f.after(2);
    while (!f.server.script.empty() && f.server.script.size() > 1 && f.loop.turn()) {
    }
    f.checker->suspect();
    assert_false(f.after(3).refuses_logins);
}

// The kept connection is lost, and a login is not answered: the workers' connections tell whether the server lives. A
// postmaster that cannot fork has answered.
TEST(a_login_in_vain_is_no_death_while_others_get_answers) {
    const std::string no_fork("Ecould not fork new process for connection: Resource temporarily unavailable\n\0", 78);
    for (int i = 0; i < 4; i++) {
        const bool answers = i % 2 == 0;
        Fixture f({kLoggedIn, answer("f")});
        f.after(1);
        f.config.backends[0].health_check_timeout = 50ms;
        f.checker->configure(f.config);
        f.server.script = {i < 2 ? std::string() : no_fork};
        f.server.close_clients();
        while (f.server.connections < 2 && f.loop.turn()) {
        }
        if (answers) {
            f.shared.node_counters(0, 0).durations.add(1);
        }
        const NodeObservation seen = f.after(2);
        const bool lives = answers || i >= 2;
        assert_true(seen.outcome == (lives ? ProbeOutcome::alive : ProbeOutcome::failed));
        assert_true(seen.refuses_logins == lives);
    }
}

TEST(suspicion_during_a_check_means_another) {
    Fixture f({kLoggedIn, answer("f"), answer("t")});
    f.checker->suspect(); // the first check is under way, and may have got its answer already
    const NodeObservation seen = f.after(2);
    assert_true(seen.in_recovery);
}

TEST(a_closed_connection_is_suspicious) {
    Fixture f({kLoggedIn, answer("f")});
    f.after(1);
    f.server.stop_listening();
    f.server.close_clients();
    const NodeObservation seen = f.after(2);
    assert_true(seen.outcome == ProbeOutcome::failed);
    assert_int_equal(seen.checks, 2);
}

TEST(a_successor_carries_on) {
    Fixture f({kLoggedIn, answer("f")});
    f.after(1);
    f.server.script = {kLoggedIn, answer("f")};
    f.restart();
    const NodeObservation seen = f.after(2);
    assert_int_equal(seen.checks, 2);
    assert_int_equal(f.reports, 2); // a new process says what it saw first, in case nobody heard the old one
}

// The health check's own is refused; from then on the one that is not is used.
TEST(a_role_is_learnt_by_another_login) {
    const std::string refusal = error("28P01", "password authentication failed");
    Fixture f({refusal, kLoggedIn, answer("t"), answer("t")}, 0, 1ms);
    f.config.cluster_admin_user = "postgres";
    f.restart();
    const NodeObservation seen = f.after(1);
    const int connections = f.server.connections; // libpq itself may have tried once more, encrypted
    const NodeObservation later = f.after(2);
    const int connections_later = f.server.connections;
    f.server.script = {refusal, refusal};
    f.server.close_clients();
    const NodeObservation nobody = f.after(3);
    assert_true(seen.outcome == ProbeOutcome::answered && seen.in_recovery);
    assert_true(later.outcome == ProbeOutcome::answered);
    assert_int_equal(connections_later, connections);
    assert_true(nobody.outcome == ProbeOutcome::alive);
}
