// A whole worker whose servers die, are held or replaced: what its clients hear.
#include "support/worker_scene.h"

#include <cstdio>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::literals;

const std::string kOnStandby = "/*+ pgbalancer: standby */ SELECT ";

SCENE_TEST(a_loss_between_transactions_is_not_noticed) {
    Scene scene;
    (void)scene.client.sql("SET work_mem = '1MB'");
    (void)scene.client.ask(parse("s", "SELECT 1") + kSync);
    scene.lose();
    const std::string after = scene.client.hears();
    const std::string prepared = scene.client.ask(execute("s") + kSync);
    const std::string setting = scene.client.sql("SHOW work_mem");
    expect(after, "");
    expect(prepared, "2 D C(SELECT 1) ZI ");
    expect(setting, "T D C(SELECT 1) ZI ");
}

SCENE_TEST(a_deferred_transaction_survives_the_loss) {
    Scene scene;
    (void)scene.client.sql("SELECT 1");
    (void)scene.client.sql("BEGIN");
    scene.lose();
    expect(scene.client.sql("INSERT INTO t VALUES (1)"), "C(OK) ZT ");
    expect(scene.client.sql("COMMIT"), "C(COMMIT) ZI ");
}

SCENE_TEST(a_lost_transaction_is_reported_once) {
    Scene scene;
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql("INSERT INTO t VALUES (1)");
    scene.lose();
    expect(scene.client.hears(), "");
    expect(scene.client.sql("SELECT 1"), "E40001 ZE ");
    expect(scene.client.sql("SELECT 1"), "E25P02 ZE ");
    expect(scene.client.ask(extended("SELECT 1") + kSync), "E25P02 ZE ");
    expect(scene.client.sql("ROLLBACK TO a"), "E40001 ZE ");
    expect(scene.client.sql("ROLLBACK"), "C(ROLLBACK) ZI ");
    expect(scene.client.sql("SELECT 1"), "T D C(SELECT 1) ZI ");
}

SCENE_TEST(the_servers_shutdown_warning_is_not_passed_on) {
    for (const char *why : {"SELECT 'crash elsewhere'", "SELECT 'immediate shutdown'"}) {
        Scene scene;
        (void)scene.client.sql("BEGIN");
        (void)scene.client.sql("INSERT INTO t VALUES (1)");
        (void)scene.client.sql(why);
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(!scene.client.warned(), "no warning");
        expect(scene.client.sql("ROLLBACK"), "C(ROLLBACK) ZI ");
    }
}

SCENE_TEST(rollback_or_commit_ends_a_lost_transaction) {
    const struct {
        std::string bytes;
        const char *expected;
    } cases[] = {
        {query("ROLLBACK"), "C(ROLLBACK) ZI "},
        {query("COMMIT"), "E40001 ZI "}, // which nobody could take for a success
        {extended("ROLLBACK") + kSync, "1 2 C(ROLLBACK) ZI "},
        {extended("COMMIT") + kSync, "1 2 E40001 ZI "},
        {extended("SELECT 1") + kSync, "E40001 ZE "},
        {kSync, "ZT "},
        {query("COMMIT AND CHAIN"), "E40001 ZE "},
    };
    for (const auto &c : cases) {
        Scene scene;
        (void)scene.client.sql("BEGIN");
        (void)scene.client.sql("INSERT INTO t VALUES (1)");
        scene.lose();
        expect(scene.client.ask(c.bytes), c.expected);
    }
}

SCENE_TEST(the_error_tells_whether_running_work_may_have_committed) {
    const struct {
        const char *before; // statements, each answered
        std::string bytes;  // not answered
        const char *expected;
    } cases[] = {
        {"", query("INSERT INTO t VALUES (1)"), "E08007 ZI "},
        {"", query("SELECT 1"), "E40001 ZI "},
        {"", extended("INSERT INTO t VALUES (1)") + kSync, "E08007 ZI "},
        {"", extended("SELECT 1") + kSync, "E40001 ZI "},
        {"", extended("INSERT INTO t VALUES (1)"), "E08007 "},
        {"BEGIN", query("INSERT INTO t VALUES (1)"), "E40001 ZE "},
        {"BEGIN;INSERT INTO t VALUES (1)", query("INSERT INTO t VALUES (1)"), "E40001 ZE "},
        {"BEGIN;INSERT INTO t VALUES (1)", query("COMMIT"), "E08007 ZI "},
        {"BEGIN;INSERT INTO t VALUES (1)", extended("COMMIT") + kSync, "E08007 ZI "},
        {"BEGIN;INSERT INTO t VALUES (1)", query("ROLLBACK"), "C(ROLLBACK) ZI "},
        {"BEGIN;INSERT INTO t VALUES (1)", extended("ROLLBACK") + kSync, "1 2 C(ROLLBACK) ZI "},
        {"BEGIN;INSERT INTO t VALUES (1)", query("PREPARE TRANSACTION 'a'"), "E08007 ZI "},
        {"BEGIN;LOCK t;SELECT 1", query("COMMIT"), "E40001 ZI "},
        {"BEGIN;INSERT INTO t VALUES (1);FAIL", query("ROLLBACK"), "C(ROLLBACK) ZI "},
        {"BEGIN;INSERT INTO t VALUES (1);FAIL", query("SELECT 1"), "E25P02 ZE "},
        // Each Sync and each Query has its ReadyForQuery.
        {"", extended("SELECT 1") + kSync + extended("SELECT 2") + kSync + query("SELECT 3"),
         "E40001 ZI E40001 ZI E40001 ZI "},
        {"BEGIN;INSERT INTO t VALUES (1)", extended("SELECT 1") + kSync + extended("SELECT 2") + kSync,
         "E40001 ZE E25P02 ZE "},
        {"COPY t FROM STDIN", plain("dd", "1\n"), "E40001 ZI "},
        {"COPY t FROM STDIN", plain("d", "1\n") + plain("c"), "E08007 ZI "},
    };
    for (const auto &c : cases) {
        Scene scene;
        std::string_view before = c.before;
        while (!before.empty()) {
            (void)scene.client.sql(before.substr(0, before.find(';')));
            before.remove_prefix(std::min(before.size(), before.find(';') + (before.find(';') < before.size())));
        }
        const std::string heard = scene.lost_with(c.bytes);
        // It lives on.
        if (heard.ends_with("ZE ")) {
            (void)scene.client.sql("ROLLBACK");
        } else if (!heard.ends_with("ZI ")) {
            (void)scene.client.ask(kSync);
        }
        const std::string after = scene.client.sql("SELECT 1");
        if (heard != c.expected || after != "T D C(SELECT 1) ZI ") {
            fprintf(stderr, "after \"%s\" with \"%s\" under way:\n", c.before, c.bytes.c_str() + kHeaderBytes);
        }
        expect(heard, c.expected);
        expect(after, "T D C(SELECT 1) ZI ");
    }
}

// The server sends 57P01 before it has committed anything. The client's error depends on whether the whole server
// stops.
SCENE_TEST(a_terminated_process_is_told_apart_from_a_shutdown) {
    const std::string insert = "INSERT INTO t VALUES ('told to end')";
    const struct {
        const char *before;
        std::string bytes;
        const char *alone;
        const char *with_server_shutdown;
    } cases[] = {
        {"", query(insert), "E57P01 ZI ", "E40001 ZI "},
        {"", extended(insert) + kSync, "E57P01 ZI ", "E40001 ZI "},
        {"", extended(insert), "E57P01 ", "E40001 "},
        {"BEGIN", query(insert), "E57P01 ZE ", "E40001 ZE "},
        {"BEGIN; INSERT INTO t VALUES (1)", query("COMMIT /* told to end */"), "E57P01 ZI ", "E40001 ZI "},
        {"BEGIN; INSERT INTO t VALUES (1)", query("PREPARE TRANSACTION 'told to end'"), "E57P01 ZI ", "E40001 ZI "},
        {"BEGIN; INSERT INTO t VALUES (1)", query("ROLLBACK /* told to end */"), "C(ROLLBACK) ZI ", "C(ROLLBACK) ZI "},
        {"", query("SELECT 'told to end'"), "E57P01 ZI ", "E40001 ZI "},
        {"", query("INSERT INTO t VALUES (1); INSERT INTO t VALUES ('told to end, the second one')"),
         "C(FIRST) E57P01 ZI ", "C(FIRST) E40001 ZI "},
        // All was answered but for the end: a Query has been committed then, a batch has not.
        {"", query("INSERT INTO t VALUES ('half told, told to end')"), "C(OK) E08007 ZI ", "C(OK) E08007 ZI "},
        {"", extended("INSERT INTO t VALUES ('half told, told to end')") + kSync, "1 2 C(OK) E57P01 ZI ",
         "1 2 C(OK) E40001 ZI "},
        {"BEGIN; INSERT INTO t VALUES (1)", extended("COMMIT /* half told, told to end */") + kSync,
         "1 2 C(COMMIT) ZI ", "1 2 C(COMMIT) ZI "},
        // A part of it may have been committed.
        {"", query("CALL p('told to end')"), "E08007 ZI ", "E08007 ZI "},
        {"", query("DO 'told to end'"), "E08007 ZI ", "E08007 ZI "},
        {"", query("VACUUM /* told to end */"), "E08007 ZI ", "E08007 ZI "},
        {"", query("CREATE INDEX CONCURRENTLY told ON t (a) /* told to end */"), "E08007 ZI ", "E08007 ZI "},
        {"BEGIN; INSERT INTO t VALUES (1)", query("CALL p('told to end')"), "E57P01 ZE ", "E40001 ZE "},
    };
    for (const auto &c : cases) {
        for (const bool with_server_shutdown : {false, true}) {
            its_server_goes_too = with_server_shutdown;
            Scene scene;
            (void)scene.client.sql(c.before);
            std::string heard = scene.client.ask(c.bytes);
            its_server_goes_too = false;
            scene.harness.pass(WorkerHarness::kAWhile);
            heard += scene.client.hears();
            if (heard != (with_server_shutdown ? c.with_server_shutdown : c.alone)) {
                fprintf(stderr, "after \"%s\" with \"%s\" under way:\n", c.before, c.bytes.c_str() + kHeaderBytes);
            }
            expect(heard, with_server_shutdown ? c.with_server_shutdown : c.alone);
            (void)(heard.ends_with("Z") ? "" : scene.client.ask(kSync));
            (void)scene.client.sql("ROLLBACK");
            scene.harness.pass(WorkerHarness::kAWhile);
            (void)scene.client.hears();
            expect(scene.client.sql("SELECT 1"), "T D C(SELECT 1) ZI ");
        }
    }
}

// This holds on a standby and on the primary.
SCENE_TEST(a_terminated_read_is_not_run_again) {
    for (const std::string &read : {kOnStandby + "'told to end'", "/*NO LOAD BALANCE*/ SELECT 'told to end'"s}) {
        Scene scene(config(), 2);
        (void)scene.client.sql("SELECT 1"); // then it is known that reads may go to a standby
        const auto heard_of = [&scene](const std::string &bytes) {
            const std::string at_once = scene.client.ask(bytes);
            scene.harness.pass(WorkerHarness::kAWhile);
            return at_once + scene.client.hears();
        };
        expect(heard_of(query(read)), "E57P01 ZI ");
        expect(heard_of(parse("s", read) + execute("s") + kSync), "E57P01 ZI ");
        expect(heard_of(parse("s", "SELECT 1") + execute("s") + kSync), "1 2 D C(SELECT 1) ZI ");
        its_server_goes_too = true;
        const std::string again = heard_of(query(read)); // and ends there as well
        its_server_goes_too = false;
        expect(again, "E40001 ZI ");
    }
}

// The termination came before the statement, and so was not aimed at it.
SCENE_TEST(a_process_terminated_before_the_statement_counts_as_a_loss) {
    const std::pair<std::string, const char *> cases[] = {
        {query("INSERT INTO t VALUES (1)"), "E40001 ZI "},
        {extended("INSERT INTO t VALUES (1)") + kSync, "E40001 ZI "},
        {query("/*NO LOAD BALANCE*/ SELECT 1"), "C(OK) ZI "},
        {query(kOnStandby + "1"), "C(OK) ZI "},
    };
    std::string last_words;
    append_error(last_words, "FATAL", "57P01", "terminating connection due to administrator command");
    for (const auto &[bytes, expected] : cases) {
        Scene scene(config(), 2);
        (void)scene.client.sql("SELECT 1");
        (void)scene.client.ask(bytes); // there are connections to either server now
        scene.harness.servers_silent(true);
        (void)scene.client.ask(bytes);
        scene.harness.end_servers(last_words);
        scene.harness.servers_silent(false);
        scene.harness.settle();
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(scene.client.hears(), expected);
    }
}

SCENE_TEST(a_read_is_run_again) {
    const std::string read = "/*NO LOAD BALANCE*/ SELECT 1"; // on the primary
    const struct {
        std::string bytes;
        const char *expected;
    } cases[] = {
        {query(read), "C(OK) ZI "}, // as the server there knows it
        {parse("s", read) + execute("s") + kSync, "1 2 C(OK) ZI "},
        {extended(read) + kSync + query("SELECT 2"), "E40001 ZI E40001 ZI "},
        {query("/*NO LOAD BALANCE*/ SELECT writes()"), "E08007 ZI "},
    };
    for (const auto &c : cases) {
        Scene scene(config(), 2);
        expect(scene.lost_with(c.bytes), c.expected);
        expect(scene.client.ask(parse("s", read) + kSync),
               c.bytes[0] == 'P' && c.bytes[5] == 's' ? "E42P05 ZI " : "1 ZI ");
    }
    // But not for ever: it may be what the server dies of.
    Scene scene(config(), 2);
    deaths = 0;
    (void)scene.client.sql(read + ", 'deadly'");
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.hears(), "E40001 ZI ");
    expect(deaths == 2, "it is run twice");
}

SCENE_TEST(copy_data_after_the_loss_is_ignored) {
    Scene scene;
    (void)scene.client.sql("COPY t FROM STDIN");
    const std::string heard = scene.lost_with(plain("d", "1\n"));
    const std::string rest = scene.client.ask(plain("dd", "2\n") + plain("c") + query("SELECT 1"));
    expect(heard, "E40001 ZI ");
    expect(rest, "T D C(SELECT 1) ZI ");
}

SCENE_TEST(a_lost_open_batch_fails_at_sync) {
    Scene scene;
    const std::string answered = scene.client.ask(extended("INSERT INTO t VALUES (1)") + plain("H"));
    scene.lose();
    const std::string told = scene.client.ask(kSync); // not a success
    expect(answered, "1 2 C(OK) ");
    expect(told, "E40001 ZI ");
    // Where nothing has been run there is nothing to tell.
    (void)scene.client.ask(parse("s", "SELECT 1") + plain("H"));
    scene.lose();
    expect(scene.client.ask(execute("s") + kSync), "2 D C(SELECT 1) ZI ");
}

// Not everything waits for Sync to be committed.
SCENE_TEST(a_statement_that_commits_before_sync_is_in_doubt) {
    for (const char *text : {"CREATE INDEX CONCURRENTLY i ON t (a)", "VACUUM", "CALL p()", "DO 'x'"}) {
        for (const bool goes_on : {false, true}) {
            Scene scene;
            (void)scene.client.ask(extended(text) + plain("H"));
            scene.lose();
            expect(scene.client.ask(goes_on ? extended("SELECT 1") + kSync : kSync), "E08007 ZI ");
            expect(scene.client.sql("SELECT 1"), "T D C(SELECT 1) ZI ");
        }
    }
}

// A portal lives as long as its transaction.
SCENE_TEST(a_commit_that_was_bound_earlier_is_recognized) {
    const auto about = [](char type, std::string_view portal, std::string_view rest) {
        std::string out;
        MessageWriter(out).begin(type).string(portal).bytes(rest).end();
        return out;
    };
    const std::string all_rows(4, '\0');
    const std::string no_values(7, '\0'); // and the unnamed statement
    const struct {
        const char *text;
        const char *portal;
        const char *expected;
    } cases[] = {
        {"COMMIT", "end", "E08007 ZI "},
        {"COMMIT", "other", "E40001 ZE "},
        {"ROLLBACK", "end", "C(ROLLBACK) ZI "},
        {"INSERT INTO t VALUES (2)", "end", "E40001 ZE "},
    };
    for (const auto &c : cases) {
        Scene scene;
        (void)scene.client.sql("BEGIN");
        (void)scene.client.sql("INSERT INTO t VALUES (1)");
        const std::string others = parse("", "SELECT 1") + about('B', "other", no_values);
        expect(scene.client.ask(others + parse("", c.text) + about('B', "end", no_values) + kSync), "1 2 1 2 ZT ");
        expect(scene.lost_with(about('E', c.portal, all_rows) + kSync), c.expected);
    }
}

// A server that is shut down while a commit waits for a standby has answered the statement, and not committed it.
SCENE_TEST(an_answered_write_without_ready_for_query_is_in_doubt) {
    const std::string write = extended("INSERT INTO t VALUES ('half told')") + kSync;
    const struct {
        const char *before;
        std::string bytes;
        const char *expected;
    } cases[] = {
        {"", write, "1 2 C(OK) E08007 ZI "},
        {"BEGIN", write, "1 2 C(OK) E40001 ZE "},
        {"", extended("SELECT 'half told'") + kSync, "1 2 D C(SELECT 1) ZI "},
    };
    for (const auto &c : cases) {
        Scene scene;
        (void)scene.client.sql("SELECT 1");
        (void)scene.client.sql(c.before);
        std::string heard = scene.client.ask(c.bytes);
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(heard + scene.client.hears(), c.expected);
    }
}

// COMMIT and ROLLBACK, in contrast, are answered when they are done.
SCENE_TEST(an_answered_commit_or_rollback_counts) {
    const auto half_told = [](const std::string &text) { return extended(text + " /* half told */") + kSync; };
    const std::string close_portal = plain("C", std::string_view("P\0", 2));
    const struct {
        const char *in_block;
        std::string bytes;
        const char *expected;
    } cases[] = {
        {"INSERT INTO t VALUES (1)", half_told("COMMIT"), "1 2 C(COMMIT) ZI "},
        {"INSERT INTO t VALUES (1)", half_told("ROLLBACK"), "1 2 C(ROLLBACK) ZI "},
        {"SELECT 1", half_told("COMMIT"), "1 2 C(COMMIT) ZI "},
        {"FAIL", half_told("COMMIT"), "1 2 C(ROLLBACK) ZI "},
        {"INSERT INTO t VALUES (1)", extended("COMMIT") + half_told("INSERT INTO t VALUES (2)"),
         "1 2 C(COMMIT) 1 2 C(OK) E08007 ZI "},
        {"SAVEPOINT s", extended("ROLLBACK /* half told */ TO s") + kSync, "1 2 C(ROLLBACK) E40001 ZE "},
        // What it has left to the session is lost.
        {"LISTEN a", half_told("COMMIT"), "1 2 C(COMMIT) E57P01 "},
        {"LISTEN a", half_told("ROLLBACK"), "1 2 C(ROLLBACK) ZI "},
    };
    for (const auto &c : cases) {
        Scene scene;
        (void)scene.client.sql("BEGIN");
        (void)scene.client.sql(c.in_block);
        std::string heard = scene.client.ask(c.bytes);
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(heard + scene.client.hears(), c.expected);
    }
    // Without a Sync yet.
    Scene scene;
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql("INSERT INTO t VALUES (1)");
    const std::string answered = scene.client.ask(extended("COMMIT") + plain("H"));
    const std::string closed = scene.lost_with(close_portal + plain("H"));
    expect(answered, "1 2 C(COMMIT) ");
    expect(closed, "3 ");
    expect(scene.client.ask(kSync), "ZI ");
    expect(scene.client.sql("SELECT 1"), "T D C(SELECT 1) ZI ");
}

// The worker cannot tell to which transaction a missing answer belongs.
SCENE_TEST(a_loss_with_several_transactions_in_progress_ends_the_session) {
    const auto each = [](std::initializer_list<const char *> texts) {
        std::string out;
        for (const char *text : texts) {
            out += extended(text) + kSync;
        }
        return out;
    };
    constexpr const char *kDeferred = "1 2 C(BEGIN) ZT E57P01 "; // the first one needs no server
    const std::pair<std::string, const char *> pipelines[] = {
        {each({"BEGIN", "INSERT INTO t VALUES (1)", "ROLLBACK", "BEGIN", "INSERT INTO t VALUES (2) /* deadly */",
               "COMMIT"}),
         kDeferred},
        {each({"BEGIN", "INSERT INTO t VALUES (1)", "COMMIT", "BEGIN", "INSERT INTO t VALUES (2) /* deadly */"}),
         kDeferred},
        {each({"BEGIN", "SELECT 1", "COMMIT", "BEGIN", "SELECT 1 /* deadly */"}), kDeferred},
        {each({"INSERT INTO t VALUES (1)", "BEGIN", "INSERT INTO t VALUES (2) /* deadly */"}), "E57P01 "},
        {query("BEGIN; INSERT INTO t VALUES (1); COMMIT") + query("BEGIN") + query("SELECT 1 /* deadly */"), "E57P01 "},
    };
    for (const auto &[pipeline, expected] : pipelines) {
        Scene scene;
        const std::string at_once = scene.client.ask(pipeline);
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(at_once + scene.client.hears(), expected);
        expect(scene.client.gone(), "the session ends");
    }
}

SCENE_TEST(a_transaction_begun_among_several_statements_fails_as_a_block) {
    for (const char *beginning : {"BEGIN", "BEGIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "COMMIT; BEGIN",
                                  "BEGIN; INSERT INTO t VALUES (0)", "BEGIN; SELECT 1"}) {
        Scene scene;
        (void)scene.client.sql(beginning);
        (void)scene.client.sql("INSERT INTO t VALUES (1)");
        std::string heard = scene.client.sql("INSERT INTO t VALUES (2) /* deadly */");
        scene.harness.pass(WorkerHarness::kAWhile);
        heard += scene.client.hears();
        expect(heard, "E40001 ZE ");
        expect(scene.client.sql("INSERT INTO t VALUES (3)"), "E25P02 ZE ");
        expect(scene.client.sql("COMMIT"), "C(ROLLBACK) ZI ");
    }
}

// The client's next statements, which may be on their way, assume that a transaction is open or that none is.
SCENE_TEST(the_status_after_a_loss_follows_the_statements_sent) {
    const std::string large = "INSERT INTO t VALUES (1) /* deadly " + std::string(4300000, 'x') + " */";
    const struct {
        std::string lost;
        const char *expected;
        const char *afterwards; // null: the session has ended
    } cases[] = {
        {query("SELECT 1 /* deadly */"), "E40001 ZE ", "E25P02 ZE "},
        {query("SAVEPOINT a; SELECT 1 /* deadly */"), "E40001 ZE ", "E25P02 ZE "},
        {query("SELECT 1 /* deadly */") + query("ROLLBACK"), "E40001 ZI E40001 ZI ", "C(OK) ZI "},
        {extended("SELECT 1 /* deadly */") + extended("ROLLBACK") + kSync, "E40001 ZI ", "C(OK) ZI "},
        {query("COMMIT AND CHAIN /* deadly */"), "E57P01 ", nullptr},
        {query("COMMIT; INSERT INTO t VALUES (2) /* deadly */"), "E57P01 ", nullptr},
        {query(large), "E57P01 ", nullptr},
    };
    for (const auto &c : cases) {
        Scene scene;
        (void)scene.client.sql("BEGIN");
        (void)scene.client.sql("INSERT INTO t VALUES (1)");
        const std::string at_once = scene.client.ask(c.lost);
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(at_once + scene.client.hears(), c.expected);
        expect(scene.client.gone() == (c.afterwards == nullptr), "the session has ended, or not");
        if (c.afterwards != nullptr) {
            expect(scene.client.sql("INSERT INTO t VALUES (3)"), c.afterwards);
        }
    }
    Scene scene; // as drivers do before they give a connection back
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql("INSERT INTO t VALUES (1) /* deadly */");
    scene.harness.pass(WorkerHarness::kAWhile);
    (void)scene.client.hears();
    expect(scene.client.sql("ROLLBACK; SELECT 1"), "C(ROLLBACK) T D C(SELECT 1) ZI ");
}

// The client gets the error at Sync, or with the next statement of the block.
SCENE_TEST(work_that_was_answered_after_a_commit_is_reported_as_lost) {
    const struct {
        std::string bytes;
        const char *at_sync;
        const char *at_commit;
    } cases[] = {
        {extended("COMMIT") + extended("INSERT INTO t VALUES (2)"), "E40001 ZI ", "C(COMMIT) ZI "},
        {extended("COMMIT") + parse("", "SELECT 1") + execute("", 1), "E40001 ZI ", "C(COMMIT) ZI "},
        {extended("COMMIT") + extended("BEGIN") + extended("INSERT INTO t VALUES (2)"), "ZT ", "E40001 ZI "},
        {extended("COMMIT") + kSync + extended("BEGIN") + kSync + extended("SAVEPOINT s") + kSync +
             extended("ROLLBACK TO s"),
         "ZT ", "E40001 ZI "},
    };
    for (const auto &c : cases) {
        Scene scene;
        (void)scene.client.sql("BEGIN");
        (void)scene.client.sql("INSERT INTO t VALUES (1)");
        (void)scene.client.ask(c.bytes + plain("H"));
        scene.lose();
        expect(scene.client.ask(kSync), c.at_sync);
        expect(scene.client.sql("COMMIT"), c.at_commit);
    }
}

// The change may have committed, and pooled connections of all workers would still have the old defaults.
SCENE_TEST(a_lost_alter_role_renews_connections) {
    constexpr const char *kAlter = "ALTER ROLE u SET work_mem = '1MB'";
    const struct {
        std::vector<const char *> before;
        const char *lost;
        bool altered;
    } cases[] = {
        {{}, kAlter, true},
        {{"BEGIN", kAlter}, "COMMIT", true},
        {{kAlter}, "SELECT 1", false}, // everybody knows it by then
    };
    for (const auto &c : cases) {
        Scene scene;
        for (const char *text : c.before) {
            (void)scene.client.sql(text);
        }
        const SharedState &shared = scene.harness.shared();
        const uint64_t before = shared.renewals();
        (void)scene.lost_with(query(c.lost));
        const auto renewed = shared.renewed(before, shared.renewals());
        expect(renewed.empty() != c.altered, "the others hear of it");
        expect(renewed.empty() || (renewed.size() == 1 && renewed[0].whose == SharedState::name_key("u")),
               "it is the role's");
    }
}

SCENE_TEST(a_failed_read_is_forgotten) {
    for (const char *end : {"ROLLBACK", "COMMIT"}) {
        for (const bool on_standby : {true, false}) {
            Scene scene(config(), 2);
            (void)scene.client.sql("SELECT 1");
            (void)scene.client.sql("BEGIN");
            const std::string failed = scene.client.sql(on_standby ? kOnStandby + "fail" : "SELECT 1");
            const std::string ended = scene.client.sql(end);
            (void)scene.client.ask(parse("s", "INSERT INTO t VALUES (1)") + kSync);
            (void)scene.client.ask(extended("INSERT INTO t VALUES (2)") + plain("H")); // a batch without its Sync
            scene.lose();
            expect(failed, on_standby ? "E22012 ZE " : "T D C(SELECT 1) ZT ");
            expect(ended, on_standby || end[0] == 'R' ? "C(ROLLBACK) ZI " : "C(COMMIT) ZI ");
            expect(scene.client.ask(execute("s") + kSync), "E40001 ZI ");
            expect(scene.client.sql("SELECT 1"), "T D C(SELECT 1) ZI ");
        }
    }
}

SCENE_TEST(only_a_confirmed_parse_keeps_its_name) {
    Scene scene;
    (void)scene.client.ask(parse("kept", "SELECT 1") + kSync);
    (void)scene.lost_with(parse("new", "SELECT 2") + kSync);
    const std::string kept = scene.client.ask(execute("kept") + kSync);
    const std::string again = scene.client.ask(parse("new", "SELECT 2") + execute("new") + kSync);
    expect(kept, "2 D C(SELECT 1) ZI ");
    expect(again, "1 2 D C(SELECT 1) ZI ");
}

SCENE_TEST(a_pinned_session_ends_with_its_connection) {
    const char *const statements[] = {"LISTEN a", "CREATE TEMP TABLE t ()", "SELECT pg_advisory_lock(1)",
                                      "PREPARE p AS SELECT 1", "SELECT listens()"};
    for (const char *statement : statements) {
        Scene scene;
        Caller other(scene.harness);
        (void)scene.client.sql(statement);
        (void)other.sql("SELECT 1");
        const std::string heard = scene.lost_with({});
        const bool gone = scene.client.gone();
        const std::string of_other = other.hears() + other.sql("SELECT 1");
        expect(heard, "E57P01 ");
        expect(gone, "its connection is closed");
        expect(of_other, "T D C(SELECT 1) ZI ");
    }
}

SCENE_TEST(an_advisory_lock_in_a_lost_transaction_ends_the_session) {
    Scene scene;
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql("SELECT pg_advisory_lock(1)");
    expect(scene.lost_with({}), "E57P01 ");
}

SCENE_TEST(a_client_waits_for_a_server) {
    Scene scene;
    (void)scene.client.sql("SELECT 1");
    scene.stay_down();
    const std::string meanwhile = scene.client.sql("SELECT 1");
    scene.harness.pass(std::chrono::seconds(20));
    const std::string still = scene.client.hears();
    scene.come_back();
    expect(meanwhile, "");
    expect(still, "");
    expect(scene.client.hears(), "T D C(SELECT 1) ZI ");
}

SCENE_TEST(a_client_waits_for_a_server_that_stopped_during_the_login) {
    for (const char *sqlstate : {"57P01", "57P02", "57P03"}) {
        Scene scene;
        scene.lose();
        last_word = sqlstate;
        const std::string at_once = scene.client.sql("SELECT 1");
        scene.harness.pass(WorkerHarness::kAWhile); // until it is asked again
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(last_word == nullptr, "the server was reached");
        expect(at_once + scene.client.hears(), "T D C(SELECT 1) ZI ");
    }
}

SCENE_TEST(the_wait_for_a_server_times_out) {
    Scene scene;
    scene.stay_down();
    (void)scene.client.sql("BEGIN");
    const std::string meanwhile = scene.client.sql("INSERT INTO t VALUES (1)");
    scene.harness.pass(std::chrono::seconds(29));
    const std::string late = scene.client.hears();
    scene.harness.pass(std::chrono::seconds(2));
    scene.harness.pass(WorkerHarness::kAWhile);
    const std::string end = scene.client.hears();
    scene.come_back();
    expect(meanwhile, "");
    expect(late, "");
    expect(end, "E57P03 ZE ");
    expect(scene.client.sql("ROLLBACK"), "C(ROLLBACK) ZI ");
    expect(scene.client.sql("SELECT 1"), "T D C(SELECT 1) ZI ");
}

SCENE_TEST(failover_hold_max_clients_limits_the_waiting_clients) {
    Config with = config();
    with.failover_hold_max_clients = 1;
    Scene scene(with);
    Caller second(scene.harness);
    scene.stay_down();
    const std::string first_waits = scene.client.sql("SELECT 1");
    const std::string refused = second.sql("SELECT 1");
    scene.come_back();
    expect(first_waits, "");
    expect(refused, "E57P03 ZI ");
    expect(scene.client.hears(), "T D C(SELECT 1) ZI ");
}

SCENE_TEST(failover_hold_max_size_limits_the_waiting_bytes) {
    Config with = config();
    with.failover_hold_max_size = 10000;
    Scene scene(with);
    Caller second(scene.harness);
    scene.stay_down();
    const std::string text = "SELECT '" + std::string(6000, 'x') + "'";
    const std::string first_waits = scene.client.sql(text);
    const std::string refused = second.sql(text);
    const std::string little = second.sql("SELECT 1");
    scene.come_back();
    expect(first_waits, "");
    expect(refused, "E57P03 ZI ");
    expect(little, "");
    expect(second.hears(), "T D C(SELECT 1) ZI ");
}

// A server's processes end one after the other.
SCENE_TEST(after_a_loss_the_other_connections_are_not_lent_at_once) {
    Scene scene;
    Caller other(scene.harness);
    (void)other.sql("BEGIN");
    (void)other.sql("INSERT INTO t VALUES (1)");
    const std::string lost = scene.client.sql("INSERT INTO t VALUES ('deadly')");
    const std::string waits = scene.client.sql("INSERT INTO t VALUES (1)");
    const std::string committed = other.sql("COMMIT");
    const std::string still_waits = scene.client.hears();
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(lost, "E08007 ZI ");
    expect(waits, "");
    expect(committed, "C(COMMIT) ZI ");
    expect(still_waits, "");
    expect(scene.client.hears(), "C(OK) ZI ");
}

// -- Held by the supervisor

SCENE_TEST(a_pause_holds_new_transactions_and_lets_open_ones_end) {
    Scene scene;
    SharedState &shared = scene.harness.shared();
    Caller pinned(scene.harness);
    Caller busy(scene.harness);
    (void)pinned.sql("LISTEN a");
    (void)busy.sql("BEGIN");
    (void)busy.sql("INSERT INTO t VALUES (1)");
    shared.set_hold(kHoldPause, true);
    const std::string held = scene.client.sql("SELECT 1") + pinned.sql("SELECT 1");
    const bool too_early = shared.all_held();
    const std::string goes_on = busy.sql("COMMIT");
    scene.harness.settle();
    const bool all = shared.all_held();
    const std::string nothing_new = busy.sql("SELECT 1");
    shared.set_hold(kHoldPause, false);
    scene.harness.settle();
    const bool released = shared.all_held();
    expect(held, "");
    expect(!too_early, "a transaction is still open");
    expect(goes_on, "C(COMMIT) ZI ");
    expect(all, "nothing that is held is under way");
    expect(nothing_new, "");
    expect(released, "the release is taken up");
    expect(scene.client.hears(), "T D C(SELECT 1) ZI ");
    expect(pinned.hears(), "T D C(SELECT 1) ZI ");
    expect(busy.hears(), "T D C(SELECT 1) ZI ");
}

SCENE_TEST(a_switchover_holds_writes_until_it_ends) {
    Scene scene(config(), 2);
    SharedState &shared = scene.harness.shared();
    Caller pinned(scene.harness);
    (void)pinned.sql("LISTEN a");
    (void)scene.client.sql("INSERT INTO t VALUES (1)");
    shared.set_hold(kHoldSwitchover, true);
    const std::string held = scene.client.sql("INSERT INTO t VALUES (1)");
    const bool all = shared.all_held();
    scene.harness.publish_primary(1);
    scene.harness.settle();
    const std::string still_held = scene.client.hears();
    shared.set_hold(kHoldSwitchover, false);
    scene.harness.pass(WorkerHarness::kAWhile);
    const size_t at_old = scene.harness.servers_at(0);
    expect(held, "");
    expect(all, "nothing that is held is under way");
    expect(still_held, "");
    expect(scene.client.hears(), "C(OK) ZI ");
    expect(pinned.hears(), "E57P01 ");
    expect(at_old == 0, "nobody is connected to the former primary");
}

// The worker is woken once, and may then sleep for long.
SCENE_TEST(an_idle_worker_confirms_a_hold_at_once) {
    Scene scene(config(), 2);
    SharedState &shared = scene.harness.shared();
    (void)scene.client.sql("DELETE FROM t"); // an INSERT may leave sequence values, which the hold must save first
    shared.set_hold(kHoldSwitchover, true);
    (void)scene.harness.turn();
    const bool held = shared.all_held();
    shared.set_hold(kHoldSwitchover, false);
    (void)scene.harness.turn();
    const bool released = shared.all_held();
    shared.set_hold(kHoldFailover, true);
    (void)scene.harness.turn();
    expect(held, "one turn is enough");
    expect(released, "for the release as well");
    expect(shared.all_held(), "and for letting go of a lost server");
}

// No client gets another answer from a lost primary, even if that was only suspended.
SCENE_TEST(a_failover_ends_all_work_on_the_lost_primary) {
    Scene scene(config(), 2);
    SharedState &shared = scene.harness.shared();
    scene.harness.servers_silent(true);
    const std::string silent = scene.client.sql("INSERT INTO t VALUES (1)");
    shared.set_hold(kHoldFailover, true);
    scene.harness.settle();
    const bool all = shared.all_held();
    const std::string told = scene.client.hears();
    const std::string held = scene.client.sql("SELECT 1");
    scene.harness.servers_silent(false);
    scene.harness.settle();
    const std::string from_the_dead = scene.client.hears();
    scene.harness.publish_primary(1, 0);
    shared.set_hold(kHoldFailover, false);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(silent, "");
    expect(all, "nothing that is held is under way");
    expect(told, "E08007 ZI ");
    expect(held, "");
    expect(from_the_dead, "");
    expect(scene.client.hears(), "T D C(SELECT 1) ZI ");
}

// What was published before a statement came counts for it, in the same turn of the loop.
SCENE_TEST(a_new_primary_counts_in_the_same_turn) {
    Scene scene(config(), 2);
    (void)scene.client.sql("INSERT INTO t VALUES (1)");
    scene.harness.publish_primary(1, 0);
    scene.harness.servers_silent(true);
    (void)scene.client.sql("INSERT INTO t VALUES (1)");
    scene.harness.servers_silent(false);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.hears(), "C(OK) ZI ");
    expect(scene.harness.servers_at(0) == 0, "nobody is connected to the former primary");
}

SCENE_TEST(no_session_passes_a_hold_that_is_confirmed) {
    Scene scene;
    SharedState &shared = scene.harness.shared();
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql("INSERT INTO t VALUES (1)");
    shared.set_hold(kHoldSwitchover, true);
    scene.harness.settle();
    const bool passes_before = !shared.all_held() && shared.count_pass();
    (void)scene.client.sql("COMMIT");
    scene.harness.settle();
    const bool is_confirmed = shared.all_held();
    const bool passes_after = shared.count_pass();
    expect(passes_before, "a transaction is still open");
    expect(is_confirmed && !passes_after, "the primary may be stopped now");
}
