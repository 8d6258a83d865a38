// Which cause is named for which state of the connections, and what is advised.
#include "health/diagnosis/problem_policy.h"
#include "health/diagnosis/wait_policy.h"

#include <cstdio>
#include <functional>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

// A pool of four connections with short transactions. Connection i has the session 10 + i and the process 100 + i.
struct FullPool {
    std::vector<HeldConnection> held;
    ServerActivity server{.host = "db", .port = 5432, .free_connections = 50};
    QueueFacts facts{.limit = QueueLimit::pool_size,
                     .waited_ms = 48000,
                     .pools = {{"shop", "app", 17}},
                     .is_one_pool = true,
                     .parameter = "default_pool_size",
                     .value = 4,
                     .workers = 2,
                     .max_pool = 32,
                     .highest_max_pool = 288};

    explicit FullPool(int size = 4) {
        for (int i = 0; i < size; i++) {
            held.push_back(
                {.pid = 100 + i, .database = "shop", .user = "app", .session = 10U + static_cast<uint32_t>(i)});
            server.processes[100 + i] = {.user = "app", .database = "shop"};
        }
    }
    void run_slowly() {
        for (HeldConnection &one : held) {
            one.is_running = true;
            one.held_ms = one.state_ms = 48000;
        }
    }
    void starve() {
        run_slowly();
        facts.pools.push_back({"shop", "web", 1});
    }
    void idle_in_transaction() {
        held[0].is_running = false;
        held[0].in_transaction = true;
        held[0].held_ms = held[0].state_ms = 50000;
    }
    // The second connection waits for `holder`, and the later ones for the second.
    void block(int32_t holder) {
        run_slowly();
        for (size_t i = 1; i < held.size(); i++) {
            server.processes[held[i].pid].blockers = {i == 1 ? holder : 101};
            server.processes[held[i].pid].lock_type = i == 1 ? "transactionid" : "tuple";
        }
    }
    // Likewise, but for a table, which the second connection wants to alter.
    void alter_behind(int32_t holder) {
        block(holder);
        for (size_t i = 1; i < held.size(); i++) {
            server.processes[held[i].pid].lock_type = "relation";
            server.processes[held[i].pid].lock_mode = i == 1 ? "AccessExclusiveLock" : "AccessShareLock";
        }
    }
    PreparedTransaction &prepare(const char *identifier) {
        block(0);
        server.processes[101].prepared_blocker = 700;
        server.prepared[600] = {"older", "app", "shop", 90000};
        return server.prepared[700] = {identifier, "app", "shop", 60000};
    }
    void pin(const char *reason) {
        for (HeldConnection &one : held) {
            one.pin_reason = reason;
            one.held_ms = one.state_ms = 5000 + one.pid;
        }
    }
    WaitExplanation explain() {
        facts.all_connections = held;
        for (const HeldConnection &one : held) {
            facts.connections.push_back(&one);
        }
        facts.servers[0] = &server;
        return explain_wait(facts);
    }
};

struct WaitCase {
    const char *name;
    std::function<void(FullPool &)> plant;
    WaitCause cause;
    std::string_view command;
    std::string_view words = {}; // of the sentence or the advice
};

} // namespace

TEST(each_state_has_its_cause_and_command) {
    using enum WaitCause;
    // clang-format off
    const WaitCase cases[] = {
        {"short transactions", [](FullPool &) {}, pool_too_small, "bctl config set default_pool_size 21"},
        {"little room at the server", [](FullPool &p) { p.server.free_connections = 5; }, pool_too_small, "bctl config set default_pool_size 7"},
        {"no room at the server", [](FullPool &p) { p.server.free_connections = 0; }, pool_too_small, ""},
        {"one idle transaction", [](FullPool &p) { p.idle_in_transaction(); }, pool_too_small, "bctl config set default_pool_size 21"},
        {"slow statements", [](FullPool &p) { p.run_slowly(); }, slow_statements, "bctl sessions cancel 10 11 12 13"},
        {"and an idle transaction", [](FullPool &p) { p.run_slowly(); p.idle_in_transaction(); }, slow_statements, "bctl sessions end 10 11 12 13"},
        {"and no answer about locks", [](FullPool &p) { p.run_slowly(); p.idle_in_transaction(); p.server.unknown = "refused"; }, lock_holder, "bctl sessions end 10"},
        {"a chain of locks", [](FullPool &p) { p.block(100); p.idle_in_transaction(); }, lock_holder, "bctl sessions end 10"},
        {"a running holder", [](FullPool &p) { p.block(100); }, lock_holder, "bctl sessions cancel 10"},
        {"a waiting ALTER", [](FullPool &p) { p.alter_behind(100); }, lock_holder, "bctl sessions cancel 11", "frees 2 sessions"},
        {"and the holder blocks the readers too", [](FullPool &p) { p.alter_behind(100); p.server.processes[102].blockers = p.server.processes[103].blockers = {100, 101}; }, lock_holder, "bctl sessions cancel 10"},
        {"and a longer chain", [](FullPool &p) { p.alter_behind(7); p.server.processes[7] = {.user = "etl", .blockers = {100}}; }, lock_holder, "bctl sessions cancel 11",
         "session 12 waits for session 11 (wants AccessExclusiveLock on a table), which waits for server process 7, which waits for session 10."},
        {"a use that is not published", [](FullPool &p) { p.run_slowly(); p.held[0].session = 0; }, slow_statements, "bctl sessions cancel 11 12 13", "such as session 11"},
        {"a holder that may be a migration", [](FullPool &p) { p.block(100); }, lock_holder, "bctl sessions cancel 10", "loses all its work"},
        {"an ALTER in the first sentence", [](FullPool &p) { p.alter_behind(100); }, lock_holder, "bctl sessions cancel 11", "session 10, which holds up a waiting schema change"},
        {"dozens of ordinary requests", [](FullPool &p) { p = FullPool(64); p.pin(""); }, slow_statements, "", "idle_transaction_timeout"},
        {"waiting commits", [](FullPool &p) { p.run_slowly(); p.server.processes[100].awaits_standby = p.server.processes[101].awaits_standby = true; }, slow_statements, "", "; 2 commits wait for a synchronous standby."},
        {"a busy row", [](FullPool &p) { p.block(100); p.held[0].held_ms = 50; }, lock_holder, ""},
        {"a deadlock", [](FullPool &p) { p.block(102); }, slow_statements, "bctl sessions cancel 10"},
        {"locks that are not known", [](FullPool &p) { p.run_slowly(); p.server.unknown = "refused"; }, slow_statements, "", "whether the statements wait for a lock"},
        {"a prepared transaction", [](FullPool &p) { p.prepare("xa-1"); }, lock_holder,
         R"x(psql -h "db" -p 5432 -U postgres -d "shop" -c "ROLLBACK PREPARED 'xa-1'")x", "prepared transaction 'xa-1' (XID 700, user app, database shop), prepared 60 s ago"},
        {"whose identifier cannot be printed", [](FullPool &p) { p.prepare("a\nb"); }, lock_holder, "", "XID 700"},
        {"whose database looks like a connection string", [](FullPool &p) { p.prepare("xa-1").database = "host=elsewhere"; }, lock_holder, ""},
        {"that is young", [](FullPool &p) { p.prepare("xa-1").age_ms = 5; }, lock_holder, "", "from one short transaction to the next"},
        {"another client's commit without its standby", [](FullPool &p) { p.block(7); p.server.processes[7] = {.user = "etl", .awaits_standby = true}; }, lock_holder, "", "Do not cancel"},
        {"replay", [](FullPool &p) { p.block(7); p.server.processes[7] = {}; }, lock_holder, ""},
        {"another client", [](FullPool &p) { p.block(7); p.server.processes[7] = {.user = "etl"}; }, lock_holder,
         R"x(psql -h "db" -p 5432 -U postgres -d postgres -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid IN (7)")x"},
        {"listeners", [](FullPool &p) { p.pin("listen"); p.facts.pools[0].queued = 2; }, pinned_sessions, "bctl sessions end 12 13"},
        {"session mode", [](FullPool &p) { p.pin("session mode"); }, pinned_sessions, "bctl config set default_pool_size 21"},
        {"another user waits", [](FullPool &p) { p.starve(); }, greedy_user,
         R"(bctl config set user_name0 "app" && bctl config set user_max_connections0 2 && bctl sessions cancel 10 11 12 13)"},
        {"and the user has an entry", [](FullPool &p) { p.starve(); p.facts.users = {{"app", 3}}; }, greedy_user, "bctl config set user_max_connections3 2 && bctl sessions cancel 10 11 12 13"},
        {"and is limited", [](FullPool &p) { p.starve(); p.facts.users = {{"app", 3, 1}}; }, greedy_user, "bctl sessions cancel 10 11 12 13"},
        {"and only the file can be changed", [](FullPool &p) { p.starve(); p.facts.can_set = false; }, greedy_user, "bctl sessions cancel 10 11 12 13", "limit the user to 2"},
        {"one user is slow", [](FullPool &p) { p.run_slowly(); p.facts.is_one_pool = false; }, slow_statements, "bctl sessions cancel 10 11 12 13", "User app holds 4 of them."},
        {"idle transactions", [](FullPool &p) { p.pin(""); }, slow_statements, "bctl sessions end 10 11 12 13", "idle_transaction_timeout"},
        {"an advisory lock", [](FullPool &p) { p.block(100); p.held[0].is_running = false; }, lock_holder, "bctl sessions end 10", "advisory lock"},
        {"listeners in two workers", [](FullPool &p) { p.pin("listen"); p.held[3].worker = 1; p.facts.limit = QueueLimit::max_pool; p.facts.queued_by_worker = {{0, 1}}; }, pinned_sessions, "bctl sessions end 12"},
        {"a hung server", [](FullPool &p) { p.run_slowly(); p.server.is_silent = true; }, no_answer, "", "Node 0 (db, port 5432) does not answer"},
        {"a server that has just hung", [](FullPool &p) { p.server.is_silent = true; }, no_answer, "", "does not answer"},
        {"an outage that is older than the wait", [](FullPool &p) { p.facts.limit = QueueLimit::primary; p.facts.primary = {.missing_ms = 70000}; }, no_primary, "", "since 70 s"},
        {"a busy, full server", [](FullPool &p) { p.facts.limit = QueueLimit::server; }, server_full, ""},
        {"a lock fills the server", [](FullPool &p) { p.facts.limit = QueueLimit::server; p.block(100); }, lock_holder, "bctl sessions cancel 10"},
        {"a name that cannot be printed", [](FullPool &p) { p.facts.limit = QueueLimit::server; p.facts.server_limit = ServerLimit::role; p.facts.pools[0].user = "a\nb"; }, server_full, ""},
        {"a lost primary", [](FullPool &p) { p.facts.limit = QueueLimit::primary; p.facts.primary = {.node = NodeNumber{0}, .successor = NodeNumber{2}}; }, no_primary, "bctl nodes promote 2"},
        {"a starting primary", [](FullPool &p) { p.facts.limit = QueueLimit::primary; p.facts.primary = {.node = NodeNumber{0}, .status = NodeStatus::starting, .successor = NodeNumber{2}}; }, no_primary, ""},
        {"a failover", [](FullPool &p) { p.facts.limit = QueueLimit::primary; p.facts.primary = {.activity = "a failover is running", .successor = NodeNumber{2}}; }, no_primary, ""},
        {"a pause", [](FullPool &p) { p.facts.limit = QueueLimit::pause; p.run_slowly(); }, paused, "bctl resume"},
    };
    // clang-format on
    int wrong = 0;
    for (const WaitCase &one : cases) {
        FullPool pool;
        one.plant(pool);
        const WaitExplanation why = pool.explain();
        const bool names_nothing = !why.hint.view().contains("shop") && !why.hint.view().contains("session 1");
        const std::string text = std::string(why.sentence.view()).append(why.advice.view());
        if (!text.contains(one.words) || why.cause != one.cause || why.command.view() != one.command ||
            !names_nothing) {
            fprintf(stderr, "%s: %s / %s / %s\n", one.name, why.sentence.bytes, why.hint.bytes, why.command.bytes);
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(the_sentence_names_the_holder_and_stays_text) {
    FullPool pool(64);
    pool.block(100);
    pool.idle_in_transaction();
    pool.held[0].application = "psql\n\x1b[2J\xff";
    pool.held[0].address = "192.0.2.7";
    const WaitExplanation why = pool.explain();
    assert_string_equal(why.sentence.bytes,
                        "All 64 server connections of shop/app are in use since 48 s; 63 wait for a lock of session 10 "
                        "(psql \\x1b[2J\\xff, 192.0.2.7), idle in transaction for 50 s. 17 clients are queued.");
}

TEST(a_command_names_at_most_a_hundred_sessions) {
    FullPool pool(500);
    pool.run_slowly();
    for (HeldConnection &one : pool.held) {
        one.session += 4000000000U;
    }
    const WaitExplanation why = pool.explain();
    assert_int_equal(why.session_count, 100);
    assert_true(why.command.view().ends_with(" 4000000109"));
}

TEST(errors_are_named_if_they_are_the_rule_or_the_fault_of_the_server) {
    const auto names = [](uint64_t errors, uint64_t statements, uint64_t transactions, const char *code) {
        const auto why = explain_errors({.statements = statements,
                                         .transactions = transactions,
                                         .errors = errors,
                                         .latest = {"25P02", "25P02", code}});
        return why && why->sentence.view().contains(code);
    };
    assert_true(names(60, 100, 100, "42P01") && names(100, 300, 100, "23505") && names(3, 9000, 9000, "53100"));
    assert_false(names(9, 9, 9, "42601") || names(40, 100, 100, "23505") || names(1, 1, 1, "53100"));
    assert_false(names(50, 1000, 1, "23505")); // savepoints in one transaction
    assert_true(explain_errors({.statements = 9000, .errors = 3, .latest = {"08006", "08006", "08006"}}).has_value());
    assert_false(names(3, 9000, 9000, "08006"));
}

TEST(old_transactions_are_named_sooner_if_they_are_many) {
    const auto names = [](size_t count, bool is_running, int64_t state_ms, int64_t block_ms) {
        const std::vector<HeldConnection> all(
            count, {.is_running = is_running, .in_transaction = true, .state_ms = state_ms, .block_ms = block_ms});
        return explain_open_transactions(all, [](const HeldConnection &) { return 32; }).has_value();
    };
    assert_true(names(3, false, 10000, 10000) && names(1, false, 60000, 60000) && names(1, true, 5, 700000));
    assert_false(names(30, false, 9000, 9000) || names(2, false, 59000, 59000) || names(5, true, 700000, 700000));
}

TEST(lag_is_named_beyond_the_intended_delay) {
    const std::pair<LagFacts, const char *> cases[] = {
        {{.lag_ms = 29000, .behind_ms = 900000}, ""},
        {{.lag_ms = 900000, .behind_ms = 1000}, ""},
        {{.lag_ms = 45000, .behind_ms = 900000}, "the standby is 45 s behind the primary"},
        {{.lag_ms = 610000, .behind_ms = 900000, .apply_delay_ms = 600000}, ""},
        {{.lag_ms = 900000, .behind_ms = 900000, .apply_delay_ms = 600000}, "the standby is 15 min behind the primary"},
        {{.lag_ms = 62000, .behind_ms = 62000, .stalled_ms = 62000, .lacks_wal = true},
         "the standby has replayed nothing for 62 s, because it receives no WAL"},
    };
    for (const auto &[facts, remark] : cases) {
        assert_true(lag_remark(facts) == remark);
    }
}
