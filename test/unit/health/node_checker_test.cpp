// Health checks: their schedule, the attempt against a scripted server that answers, refuses, hangs or goes away, and
// what NodeChecker reports.
#include "health/checks/node_checker.h"
#include "pgclient/connection.h"
#include "unit/health/scripted_server.h"

#include <cstring>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;
using namespace pgbalancer::test;

constexpr CheckSettings kNoRetries{.period = 2000ms, .max_retries = 0, .retry_delay = 1000ms};
constexpr CheckSettings kRetries{.period = 2000ms, .max_retries = 2, .retry_delay = 300ms};
constexpr CheckSettings kPatient{.period = 2000ms, .max_retries = 100, .retry_delay = 300ms};
constexpr CheckSettings kHasty{.period = 100ms, .max_retries = 0, .retry_delay = 0ms};

TEST(the_next_attempt_is_planned_by_the_outcome) {
    const struct {
        const char *what;
        CheckOutcome outcome;
        int retries;
        CheckSettings settings;
        bool concluded;
        std::chrono::milliseconds next_in;
        bool writes_wait = false;
    } cases[] = {
        {"fine", CheckOutcome::answered, 0, kNoRetries, true, 2000ms},
        {"fine after a retry", CheckOutcome::answered, 1, kRetries, true, 2000ms},
        {"refused by a server that lives", CheckOutcome::alive, 0, kRetries, true, 2000ms},
        {"failed", CheckOutcome::failed, 0, kNoRetries, true, 2000ms},
        {"failed, first retry", CheckOutcome::failed, 0, kRetries, false, 300ms},
        {"failed, second retry: later", CheckOutcome::failed, 1, kRetries, false, 600ms},
        {"failed many times: no later than a check", CheckOutcome::failed, 90, kPatient, false, 2000ms},
        {"failed for good", CheckOutcome::failed, 2, kRetries, true, 2000ms},
        {"the primary failed: perhaps it restarts", CheckOutcome::failed, 0, kNoRetries, true, 200ms, true},
        {"the primary failed, first retry", CheckOutcome::failed, 0, kRetries, false, 300ms, true},
        {"the primary is fine", CheckOutcome::answered, 0, kNoRetries, true, 2000ms, true},
        {"starts: it will soon be there", CheckOutcome::starting, 0, kRetries, true, 200ms},
        {"starts, but we look more often anyway", CheckOutcome::starting, 0, kHasty, true, 100ms},
    };
    for (const auto &c : cases) {
        const CheckPlan plan = plan_after_attempt(c.outcome, c.retries, c.writes_wait, c.settings);
        if (plan.concluded != c.concluded || plan.next_in != c.next_in) {
            fail_msg("%s: %s, next in %lld ms", c.what, plan.concluded ? "concluded" : "retry",
                     static_cast<long long>(plan.next_in.count()));
        }
    }
}

TEST(a_burst_of_failure_reports_causes_one_check) {
    assert_int_equal(delay_after_failure_report(0ms).count(), 100);
    assert_int_equal(delay_after_failure_report(40ms).count(), 60);
    assert_int_equal(delay_after_failure_report(100ms).count(), 0);
    assert_int_equal(delay_after_failure_report(24h).count(), 0);
}

TEST(a_test_login_is_due_periodically_and_after_failures) {
    const struct {
        const char *what;
        LoginRecord record;
        bool suspected;
        bool due;
        bool refuses; // with one retry
    } cases[] = {
        {"all is well", {.failures = 0, .since_last = 2s}, false, false, false},
        {"for a while", {.failures = 0, .since_last = 10s}, false, true, false},
        {"somebody was not let in", {.failures = 0, .since_last = 0s}, true, true, false},
        {"failed: at every check", {.failures = 1, .since_last = 2s}, false, true, false},
        {"failed again", {.failures = 2, .since_last = 2s}, false, true, true},
    };
    for (const auto &c : cases) {
        if (login_is_due(c.record, c.suspected) != c.due || refuses_logins(c.record, 1) != c.refuses) {
            fail_msg("%s", c.what);
        }
    }
    assert_true(outcome_of_unanswered_login(false) == CheckOutcome::failed);
    assert_true(outcome_of_unanswered_login(true) == CheckOutcome::alive);
}

struct ProbeFixture {
    EventLoop loop;
    ScriptedServer server{loop};
    AttemptResult result;
    bool lost = false;
    CheckAttempt attempt{loop, [this](const AttemptResult &seen) { result = seen; }, [this] { lost = true; }};

    CheckOutcome run(std::deque<std::string> script, std::chrono::milliseconds timeout = 5s,
                     const std::string &user = "health") {
        server.script = std::move(script);
        result = {};
        attempt.start({.host = "127.0.0.1", .port = server.port, .user = user, .password = {}, .database = "postgres"},
                      timeout);
        const bool at_once = result.outcome != CheckOutcome::none;
        while (result.outcome == CheckOutcome::none && loop.turn()) {
        }
        return at_once ? CheckOutcome::none : result.outcome;
    }
};

TEST(a_servers_role_is_learnt_over_one_connection) {
    ProbeFixture f;
    const CheckOutcome first = f.run({kLoggedIn, answer("t")});
    const bool standby = f.result.in_recovery;
    const int version = f.result.server_version;
    const CheckOutcome second = f.run({answer("f")});
    const bool primary = !f.result.in_recovery;
    assert_true(first == CheckOutcome::answered && standby);
    assert_int_equal(version, 150003);
    assert_true(second == CheckOutcome::answered && primary);
    assert_int_equal(f.server.connections, 1);
}

TEST(failed_logins_and_queries_are_classified) {
    const struct {
        const char *what;
        std::deque<std::string> script;
        CheckOutcome outcome;
    } cases[] = {
        {"starting", {error("57P03", "the database system is starting up")}, CheckOutcome::starting},
        {"too many clients", {error("53300", "sorry, too many clients already")}, CheckOutcome::alive},
        {"no such role", {error("28000", "role \"health\" does not exist")}, CheckOutcome::alive},
        {"wants a password we do not have", {frame('R', length32(3))}, CheckOutcome::alive},
        {"hangs up", {kHangUp}, CheckOutcome::failed},
        {"is not PostgreSQL", {"HTTP/1.1 400 Bad Request\r\n\r\n"}, CheckOutcome::failed},
        {"neither yes nor no", {kLoggedIn, answer("maybe")}, CheckOutcome::alive},
        {"shut down just now", {kLoggedIn, error("57P01", "terminating connection") + kHangUp}, CheckOutcome::starting},
        {"nothing but ready", {kLoggedIn, kReadyForQuery}, CheckOutcome::failed},
        {"hangs up after the login", {kLoggedIn, kHangUp}, CheckOutcome::failed},
    };
    for (const auto &c : cases) {
        ProbeFixture f;
        const CheckOutcome outcome = f.run(c.script);
        const bool is_login = c.script.size() == 1;
        if (outcome != c.outcome || (is_login && f.result.error.empty())) {
            fail_msg("%s: %d, \"%s\"", c.what, static_cast<int>(outcome), f.result.error.c_str());
        }
    }
}

TEST(the_attempt_reads_system_identifier_and_timeline) {
    ProbeFixture f;
    f.run({kLoggedIn, answer({"f", "7720152938547856162", "0000000A0000000000000004", "9", "", "", "77", "ANY 1 (a)",
                              "900", "", "4294967300", "", ""})});
    const AttemptResult primary = f.result;
    f.run({answer({"t", "7720152938547856162", "", "3", "4711", "streaming", "", " ", "", "", "", "db1", "5433"})});
    const AttemptResult standby = f.result;
    f.run({answer({"t", "7720152938547856162", "", "3", "4711", "", "", "", "", "", "", "", ""})});
    const AttemptResult secretive = f.result;
    f.run({answer({"t", "a", "b", "-1", "99999999999999", "stopping", "x", "(", "x", "x", "x", "x", "x"})});
    const AttemptResult nonsense = f.result;
    assert_true(primary.system_identifier == 7720152938547856162ULL && primary.timeline == 10 && primary.server == 77);
    assert_true(primary.lsn == 900 && primary.next_xid == 4294967300);
    assert_true(primary.replication == ReplicationMode::synchronous);
    assert_true(standby.replication == ReplicationMode::asynchronous);
    assert_true(standby.timeline == 3 && standby.receiver_pid == 4711 && standby.streaming == true);
    assert_true(standby.source.host.view() == "db1" && standby.source.port == 5433 && nonsense.source == WalSource());
    assert_true(secretive.receiver_pid == 4711 && !secretive.streaming.has_value());
    assert_true(nonsense.outcome == CheckOutcome::answered && nonsense.system_identifier == 0);
    assert_true(nonsense.timeline == 0 && nonsense.receiver_pid == 0 && nonsense.streaming == false);
}

// The search asks for 16 functions, and then for the role alone.
TEST(an_unprivileged_user_still_learns_the_role) {
    const std::string denied = error("42501", "permission denied for function pg_control_system") + kReadyForQuery;
    std::deque<std::string> script(17, denied);
    script.push_front(kLoggedIn);
    script.insert(script.end(), 2, answer("t"));
    ProbeFixture f;
    const CheckOutcome first = f.run(script);
    const FunctionSet refused = f.result.refused;
    const CheckOutcome second = f.run({answer("t")}); // not asked for more again
    const CheckOutcome nothing = f.run(std::deque<std::string>(19, denied));
    assert_true(first == CheckOutcome::answered && refused == (((1 << 15) - 1) | ServerFunction::snapshot));
    assert_true(second == CheckOutcome::answered && nothing == CheckOutcome::alive);
}

TEST(a_refused_connection_fails_the_attempt) {
    ProbeFixture f;
    f.server.stop_listening();
    assert_true(f.run({}) == CheckOutcome::failed);
    assert_non_null(strstr(f.result.error.c_str(), "refused"));
}

TEST(a_silent_server_times_out) {
    ProbeFixture login;
    const CheckOutcome during_login = login.run({""}, 50ms);
    ProbeFixture query;
    const CheckOutcome during_query = query.run({kLoggedIn, ""}, 50ms);
    const std::string why = query.result.error;
    // Whatever the hung connection was in, the next attempt begins anew.
    const CheckOutcome recovered = query.run({kLoggedIn, answer("f")});
    assert_true(during_login == CheckOutcome::failed && during_query == CheckOutcome::failed);
    assert_non_null(strstr(why.c_str(), "query timed out"));
    assert_true(recovered == CheckOutcome::answered);
    assert_int_equal(query.server.connections, 2);
}

// A restart between two attempts: the dead connection says nothing about the server.
TEST(a_kept_connection_that_died_is_not_held_against_the_server) {
    ProbeFixture f;
    const CheckOutcome first = f.run({kLoggedIn, answer("f")});
    const CheckOutcome second = f.run({kHangUp, kLoggedIn, answer("f")});
    const CheckOutcome third = f.run({error("57P01", "terminating connection") + kHangUp, kLoggedIn, answer("t")});
    assert_true(first == CheckOutcome::answered);
    assert_true(second == CheckOutcome::answered);
    assert_true(third == CheckOutcome::answered && f.result.in_recovery);
    assert_int_equal(f.server.connections, 3);
}

TEST(a_connection_lost_between_attempts_is_noticed) {
    ProbeFixture f;
    const CheckOutcome first = f.run({kLoggedIn, answer("f")});
    f.server.close_clients();
    while (!f.lost && f.loop.turn()) {
    }
    const CheckOutcome second = f.run({kLoggedIn, answer("f")});
    assert_true(first == CheckOutcome::answered && f.lost);
    assert_true(second == CheckOutcome::answered);
    assert_int_equal(f.server.connections, 2);
}

TEST(another_user_means_another_connection) {
    ProbeFixture f;
    const CheckOutcome first = f.run({kLoggedIn, answer("f")});
    const CheckOutcome second = f.run({kLoggedIn, answer("f")}, 5s, "other");
    assert_true(first == CheckOutcome::answered && second == CheckOutcome::answered);
    assert_int_equal(f.server.connections, 2);
}

TEST(libpq_environment_variables_are_removed) {
    setenv("PGHOSTADDR", "192.0.2.1", 1);
    setenv("PGOPTIONS", "-c nonsense", 1);
    clear_libpq_environment();
    assert_null(getenv("PGHOSTADDR"));
    assert_null(getenv("PGOPTIONS"));
}

struct Fixture : ScriptedNode, NodeChecker::Owner {
    std::unique_ptr<NodeChecker> checker;
    int reports = 0;
    int concluded = 0;
    bool channel_full = false;

    explicit Fixture(std::deque<std::string> script, int retries = 0, std::chrono::milliseconds period = 1h)
        : ScriptedNode(std::move(script)) {
        config.backends[0].health_check_period = period;
        config.backends[0].health_check_max_retries = retries;
        config.backends[0].health_check_retry_delay = 1ms;
        restart();
    }
    void restart() { checker = std::make_unique<NodeChecker>(loop, shared, addresses, config, 0, *this); }

    bool report(int) override {
        reports += channel_full ? 0 : 1;
        return !channel_full;
    }
    void on_check_concluded() override { concluded++; }

    // Runs the loop until that many checks have ended, and returns the published observation.
    NodeObservation after(int checks) {
        while (concluded < checks && loop.turn()) {
        }
        NodeObservation seen;
        return shared.read_observation(0, seen) ? seen : NodeObservation{};
    }
};

TEST(the_first_check_begins_at_once) {
    Fixture f({kLoggedIn, answer("t")});
    const bool before = f.checker->concluded();
    const NodeObservation seen = f.after(1);
    assert_false(before);
    assert_true(f.checker->concluded());
    assert_true(seen.outcome == CheckOutcome::answered && seen.in_recovery);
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
    assert_true(seen.outcome == CheckOutcome::failed);
    assert_int_equal(seen.retries, 2);
    assert_int_equal(seen.checks, 1);
    assert_int_equal(seen.failures, 1);
    assert_int_equal(seen.consecutive_failures, 1);
    assert_false(seen.last_error.view().empty());
}

TEST(a_retry_that_succeeds_is_a_success) {
    Fixture f({kHangUp, kLoggedIn, answer("f")}, 2);
    const NodeObservation seen = f.after(1);
    assert_true(seen.outcome == CheckOutcome::answered);
    assert_int_equal(seen.retries, 1);
    assert_int_equal(seen.failures, 0);
}

TEST(only_changes_are_reported) {
    Fixture f({kLoggedIn, answer("f"), answer("f"), answer("f"), answer("t")}, 0, 1ms);
    f.after(3);
    const int for_the_same = f.reports;
    f.after(4);
    assert_int_equal(for_the_same, 1);
    assert_int_equal(f.reports, 2);
}

TEST(a_failed_report_is_repeated) {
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

// The period is an hour, so only suspect() can cause the second check.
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

// The test login gets no answer, or the error of a postmaster that cannot fork.
TEST(a_server_that_answers_may_refuse_new_connections) {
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
        assert_true(refused.outcome == CheckOutcome::answered && refused.refuses_logins);
        assert_true(refused.last_error.view().starts_with("the server accepts no new connections: "));
        assert_true(again.outcome == CheckOutcome::answered && !again.refuses_logins);
    }
}

TEST(a_full_server_does_not_count_as_refusing_logins) {
    Fixture f({kLoggedIn, answer("f")});
    f.after(1);
    f.server.script = {answer("f"), error("53300", "sorry, too many clients already"), answer("f")};
    f.checker->suspect();
    f.after(2);
    while (f.server.script.size() > 1 && f.loop.turn()) {
    }
    f.checker->suspect();
    assert_false(f.after(3).refuses_logins);
}

// The kept connection is lost, and a login is not answered: the workers' connections tell whether the server lives. A
// postmaster that cannot fork has answered.
TEST(a_node_is_alive_while_workers_get_answers) {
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
        assert_true(seen.outcome == (lives ? CheckOutcome::alive : CheckOutcome::failed));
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
    assert_true(seen.outcome == CheckOutcome::failed);
    assert_int_equal(seen.checks, 2);
}

TEST(a_new_checker_continues_the_statistics) {
    Fixture f({kLoggedIn, answer("f")});
    f.after(1);
    f.server.script = {kLoggedIn, answer("f")};
    f.restart();
    const NodeObservation seen = f.after(2);
    assert_int_equal(seen.checks, 2);
    assert_int_equal(f.reports, 2); // a new process reports its first check, in case a report was lost
}

// The login of health_check_user is refused. The login that works is then used for later checks too.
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
    assert_true(seen.outcome == CheckOutcome::answered && seen.in_recovery);
    assert_true(later.outcome == CheckOutcome::answered);
    assert_int_equal(connections_later, connections);
    assert_true(nobody.outcome == CheckOutcome::alive);
}
