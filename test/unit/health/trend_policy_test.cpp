// Which histories of a statement are named, beside a statement that stays as it is.
#include "health/diagnosis/trend_policy.h"

#include <cstdio>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

struct TrendPhase {
    int seconds;
    uint32_t calls; // in each second, like `errors`
    double ms = 1;
    uint32_t errors = 0;
    const char *sqlstate = "23505";
};

std::string said_after(const std::vector<TrendPhase> &phases, std::string_view text = {},
                       const PresentFacts &present = {}) {
    Trends trends;
    trends[1].name.key = trends[2].name.key = 1;
    trends[2].name.text.set(text);
    int64_t now = 1000;
    for (const TrendPhase &phase : phases) {
        for (int i = 0; i < phase.seconds; i++) {
            trends[1].add({.executed_ns = 20'000'000, .runs = 20}, ++now);
            if (TrendFigures errors{.runs = phase.errors}; phase.errors > 0) {
                errors.sqlstate.set(phase.sqlstate);
                trends[2].add(errors, now);
            }
            trends[2].add({.executed_ns = static_cast<uint64_t>(phase.calls * phase.ms * 1e6), .runs = phase.calls},
                          now);
        }
    }
    const auto failing = explain_failing_statements(trends, now);
    const auto load = explain_changed_load(find_changes(trends, now), present);
    return std::string(!failing.empty() ? failing[0].sentence.view() : load ? load->sentence.view() : "");
}

} // namespace

TEST(a_statement_is_named_if_it_differs_from_its_past) {
    // clang-format off
    const std::pair<std::vector<TrendPhase>, std::string_view> cases[] = {
        {{{2, 50}, {5, 10, 400}}, "takes 400 ms instead of 1.0 ms since 5 s"},
        {{{4, 50}, {1800, 10, 400}}, "instead of 1.0 ms since 30 min"},
        {{{9000, 50}, {1800, 50, 400}}, "instead of 1.0 ms since 30 min"},
        {{{60, 50}, {20, 5, 9000}, {30, 50}, {6, 10, 400}}, "instead of 1.0 ms since 6 s"},
        {{{60, 50}, {12, 50, 20}}, "takes 20 ms"},
        {{{60, 50}, {9, 50, 3}, {9, 50, 9}, {9, 50, 30}, {9, 50, 60}, {9, 50, 120}}, "takes 120 ms instead of 1.0 ms"},
        {{{1, 9}, {15, 150, 110}}, ""},
        {{{3, 500, 20}, {15, 150, 110}}, ""},
        {{{60, 50}, {5, 50, 20}}, ""},
        {{{60, 50}, {2, 50, 900}}, ""},
        {{{60, 50}, {60, 10, 400}, {1, 50}}, ""},
        {{{60, 50}, {4000, 10, 400}}, ""},
        {{{60, 20}, {20, 900, 15}}, ""},
        {{{60, 20}, {40, 900}}, "runs 900 times a second instead of 20 since 40 s"},
        {{{60, 0}, {12, 10, 500}}, "A new statement"},
        {{{60, 0}, {1, 8, 6000}, {5, 0}, {1, 8, 6000}}, "since 12 s. It keeps 8.0 server"},
        {{{60, 50}, {5, 0}, {1, 8, 6000}, {5, 0}, {1, 8, 6000}}, "6.0 s instead of 1.0 ms"},
        {{{60, 0}, {2, 4, 8000}, {7, 0}}, ""},
        {{{60, 0}, {60, 2, 500}}, ""},
        {{{60, 50}, {600, 0, 1, 5}}, "(duplicate key) since 10 min. 3000 of 3000 calls have failed, and 0 of 3000 before"},
        {{{60, 40, 1, 10}, {5, 25, 1, 25}}, ""},
        {{{60, 0, 1, 10}}, ""},
        {{{60, 40, 1, 10}, {9, 0, 1, 50}}, "duplicate key"},
        {{{60, 50}, {5, 0, 1, 5, "53100"}}, "disk full"},
        {{{60, 50}, {5, 0, 1, 5, "53300"}}, "53300"},
        {{{60, 40, 1, 10}, {5, 45, 1, 5, "40P01"}}, "(deadlock) since 5 s"},
        {{{60, 500}, {3, 500, 1, 1, "40P01"}, {9, 500}, {2, 500, 1, 1, "40P01"}, {9, 500}}, "(deadlock) since 23 s. 5 of 11505 calls have failed, and 0 of 30000 before"},
        {{{600, 500, 1, 1, "40P01"}}, "(deadlock) since 10 min"},
        {{{60, 500}, {4, 500, 1, 1, "40P01"}}, ""},
        {{{60, 500}, {9, 500, 1, 1, "40P01"}, {20, 500}}, ""},
        {{{60, 50}, {10, 50, 1, 1, "57014"}}, "(statement timeout or cancel) since 10 s"},
        {{{600, 50, 1, 1, "57014"}}, ""},
        {{{5, 0, 1, 1, "42703"}}, "undefined column"},
        {{{1, 0, 1, 4, "42601"}, {50, 0}, {1, 0, 1, 4, "42601"}, {50, 0}, {1, 0, 1, 4, "42601"}}, ""},
        {{{60, 50}, {1, 0, 1, 50, "08006"}}, ""},
        {{{60, 0, 1, 9, "42703"}, {1, 9}}, ""},
    };
    // clang-format on
    int wrong = 0;
    for (const auto &one : cases) {
        const std::string said = said_after(one.first);
        if (one.second.empty() ? !said.empty() : !said.contains(one.second)) {
            fprintf(stderr, "case %td: \"%s\"\n", &one - cases, said.c_str());
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(an_insert_that_never_finds_a_free_key_needs_no_past) {
    assert_false(said_after({{9, 0, 1, 10}}, "INSERT INTO orders (note) VALUES (?)").empty());
    assert_true(said_after({{9, 0, 1, 10}}, "INSERT INTO orders (id) VALUES (?)").empty());
}

TEST(an_old_transaction_is_named_beside_a_slowdown_even_if_it_waits_for_a_lock) {
    ServerActivity server;
    ServerProcess &waiter = server.processes[7];
    waiter.user = waiter.database = "app";
    waiter.state = "active";
    waiter.blockers = {8};
    waiter.state_ms = waiter.transaction_ms = 600000;
    waiter.keeps = ServerProcess::DeadRows::all;
    const std::string said = said_after({{60, 50}, {5, 10, 400}}, {}, {.servers = {{0, &server}}});
    assert_true(said.starts_with("Server process 7 (app) on node 0"));
}

TEST(only_a_transaction_that_keeps_the_dead_rows_is_blamed) {
    using enum ServerProcess::DeadRows;
    const auto said_beside = [](const ServerActivity &server) {
        return said_after({{60, 50}, {30, 10, 400}}, {}, {.servers = {{0, &server}}});
    };
    const auto is_blamed = [&](ServerProcess::DeadRows keeps, int64_t age_ms, const char *state, bool is_standby) {
        const ServerProcess process{.user = "app",
                                    .database = "other",
                                    .state = state,
                                    .state_ms = age_ms,
                                    .transaction_ms = age_ms,
                                    .keeps = keeps};
        return said_beside({.is_standby = is_standby, .processes = {{7, process}}}).starts_with("Server process 7");
    };
    assert_true(is_blamed(all, 35000, "idle in transaction", false));
    assert_true(is_blamed(all, 35000, "active", true));
    assert_false(is_blamed(all, 35000, "active", false));
    assert_false(is_blamed(all, 15000, "idle in transaction", false));
    assert_false(is_blamed(none, 35000, "idle in transaction", true));
    assert_false(is_blamed(of_database, 35000, "idle in transaction", false));
    assert_true(
        said_beside({.prepared = {{700, {"xa-1", "app", "shop", 35000}}}}).starts_with("Prepared transaction 'xa-1'"));
}

TEST(running_statements_are_named_sooner_if_they_are_usually_fast) {
    for (const double usual_ms : {0, 2, 500}) {
        HeldConnection held;
        held.is_running = true;
        held.state_ms = 6000;
        held.usual_ms = usual_ms;
        const std::vector three(3, held);
        assert_true(explain_long_statements({.connections = three}).has_value() == (usual_ms == 2));
    }
}
