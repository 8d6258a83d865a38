// A whole worker whose time to write is over: what it does at that moment, with nobody's help, and what its clients
// hear.
#include "support/worker_scene.h"

#include <string>
#include <string_view>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::literals;

const std::string kInsert = "INSERT INTO t VALUES (1)";

Config watched(bool reads = true) {
    Config with = config();
    with.use_watchdog = true;
    with.no_quorum_reads = reads;
    return with;
}

// Before a primary and as many standbys as are wanted; all reads go to these.
struct Cluster : Scene {
    explicit Cluster(Config with = watched(), uint32_t standbys = 1) : Scene(std::move(with), 1 + standbys) {
        (void)client.sql("SELECT 1");
        lease(10s);
    }
    void lease(std::chrono::milliseconds left) {
        harness.shared().watchdog().writes_until_us = monotonic_now_us() + std::chrono::microseconds(left).count();
        harness.settle();
    }
    // Nothing but time passes.
    void expire() {
        lease(1s);
        virtual_system.now += 1s;
    }
    // A majority is in reach, and will soon have renewed it.
    void lapse() {
        harness.shared().watchdog().majority = true;
        expire();
    }
};

SCENE_TEST(writes_are_refused_at_once) {
    Cluster scene;
    expect(scene.client.sql(kInsert), "C(OK) ZI ");
    scene.expire();
    expect(scene.client.sql(kInsert), "E57P03 ZI ");
    expect(scene.client.ask(extended(kInsert) + kSync), "E57P03 ZI ");
    expect(scene.client.ask(query(kInsert) + query(kInsert)), "E57P03 ZI E57P03 ZI ");
    expect(scene.client.sql("BEGIN"), "C(BEGIN) ZT ");
    expect(scene.client.sql(kInsert), "E57P03 ZE ");
    expect(scene.client.sql("ROLLBACK"), "C(ROLLBACK) ZI ");
    expect(scene.harness.servers_at(0) == 0, "no connection to the primary is left");
    scene.lease(1s);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.sql(kInsert), "C(OK) ZI ");
}

SCENE_TEST(what_was_under_way) {
    const struct {
        std::vector<std::string> before;
        std::string bytes; // not answered when the time is over
        const char *expected;
    } cases[] = {
        {{}, query(kInsert), "E08007 ZI "},
        {{"BEGIN", kInsert}, query("COMMIT"), "E08007 ZI "},
        {{"BEGIN", kInsert}, extended("COMMIT") + kSync, "E08007 ZI "},
        {{"BEGIN", kInsert}, query(kInsert), "E40001 ZE "},
        {{"BEGIN", kInsert}, "", ""},
        {{}, query("SELECT writes()"), "E08007 ZI "},
    };
    for (const auto &c : cases) {
        for (const bool answers : {true, false}) {
            Cluster scene;
            for (const std::string &text : c.before) {
                (void)scene.client.sql(text);
            }
            scene.lease(1s);
            scene.harness.servers_silent(true);
            (void)scene.client.ask(c.bytes);
            virtual_system.now += 1s;
            scene.harness.servers_silent(!answers); // too late, or never
            scene.harness.settle();
            expect(scene.client.hears(), c.expected);
            scene.harness.servers_silent(false);
            if (c.bytes.empty()) { // it hears of it with the next statement
                expect(scene.client.sql("COMMIT"), "E40001 ZI ");
            }
        }
    }
}

// Who sleeps wakes up for it, and finds out by itself that it ends later.
SCENE_TEST(nobody_needs_to_wake_it) {
    Cluster scene;
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql(kInsert);
    const size_t before = scene.harness.servers_at(0);
    scene.lease(30ms);
    virtual_system.now += 20ms;
    scene.lease(30ms);
    scene.harness.pass(20ms);
    const size_t extended_once = scene.harness.servers_at(0);
    scene.harness.pass(20ms);
    const size_t after = scene.harness.servers_at(0);
    expect(before > 0 && extended_once == before, "it has its server connection as long as it may");
    expect(after == 0, "and no longer");
}

SCENE_TEST(reads_go_to_standbys) {
    const std::string read = "SELECT 1";
    const std::string answer = "T D C(SELECT 1) ZI ";
    Cluster scene;
    scene.expire();
    for (int i = 0; i < 20; i++) {
        expect(scene.client.sql(read), answer);
    }
    expect(scene.client.sql("BEGIN"), "C(BEGIN) ZT ");
    expect(scene.client.sql(read), "T D C(SELECT 1) ZT ");
    expect(scene.client.sql("COMMIT"), "C(COMMIT) ZI ");
    expect(scene.client.sql("/*NO LOAD BALANCE*/ SELECT 1"), "E57P03 ZI ");
    Caller another(scene.harness); // logs in by way of the standby
    expect(another.sql(read), answer);
    expect(another.sql(kInsert), "E57P03 ZI ");
    expect(scene.harness.servers_at(0) == 0 && scene.harness.servers_at(1) > 0, "all of it by the standby");
}

// One that had begun on the primary is run again on a standby.
SCENE_TEST(a_read_under_way) {
    Config with = watched();
    with.statement_level_load_balance = true;
    Cluster scene(with);
    int on_primary = 0;
    for (int i = 0; i < 50 && on_primary < 3; i++) { // chance decides where it runs
        scene.lease(1s);
        scene.harness.pass(WorkerHarness::kAWhile);
        (void)scene.client.sql("/*NO LOAD BALANCE*/ SELECT 1"); // there is a connection
        scene.lease(1s);
        scene.harness.servers_silent(true);
        (void)scene.client.sql("SELECT 1");
        on_primary += scene.harness.worker().topology()[0].active > 0 ? 1 : 0;
        virtual_system.now += 1s;
        scene.harness.settle();
        scene.harness.servers_silent(false);
        scene.harness.settle();
        expect(scene.client.hears(), "T D C(SELECT 1) ZI ");
    }
    expect(on_primary == 3, "some had begun on the primary");
}

SCENE_TEST(no_reads_either) {
    for (const auto &[reads, standbys] : {std::pair(false, 1U), std::pair(true, 0U)}) {
        Cluster scene(watched(reads), standbys);
        scene.expire();
        expect(scene.client.sql("SELECT 1"), "E57P03 ZI ");
        Caller another(scene.harness);
        expect(another.gone(), "who comes is sent away");
    }
}

// What others acknowledge meanwhile cannot be known. As long as this passes soon, it is waited for.
SCENE_TEST(reads_that_show_all_writes) {
    Config with = watched();
    with.read_your_writes = ReadYourWrites::global;
    Cluster scene(with);
    scene.lapse();
    expect(scene.client.sql("SELECT 1"), "");
    scene.harness.shared().watchdog().majority = false;
    scene.harness.pass(100ms);
    expect(scene.client.hears(), "T D C(SELECT 1) ZI "); // no_quorum_reads: better an old answer than none
    expect(scene.client.sql(kInsert), "E57P03 ZI ");
}

// With use_watchdog nothing may be written until it is known what the others do; without it nobody looks.
SCENE_TEST(at_the_beginning) {
    for (const bool watchdog : {true, false}) {
        Config with = watched();
        with.use_watchdog = watchdog;
        Scene scene(with, 2);
        scene.harness.shared().watchdog().writes_until_us = 0;
        expect(scene.client.sql(kInsert), watchdog ? "" : "C(OK) ZI ");
        scene.harness.pass(2s);
        expect(scene.client.hears(), watchdog ? "E57P03 ZI " : "");
        expect(scene.client.sql(kInsert), watchdog ? "E57P03 ZI " : "C(OK) ZI ");
        scene.harness.shared().watchdog().writes_until_us = kForEver;
        scene.harness.pass(WorkerHarness::kAWhile);
        expect(scene.client.sql(kInsert), "C(OK) ZI ");
        scene.harness.pass(1h);
        expect(scene.client.sql(kInsert), "C(OK) ZI ");
    }
}

// Between two leaders: nobody notices but by waiting.
SCENE_TEST(a_moment_without_it) {
    const struct {
        std::vector<std::string> before;
        std::string bytes;
        const char *expected;
    } cases[] = {
        {{}, query(kInsert), "C(OK) ZI "},
        {{}, extended(kInsert) + kSync, "1 2 C(OK) ZI "},
        {{"BEGIN"}, query(kInsert), "C(OK) ZT "},
        {{"BEGIN", kInsert}, query("COMMIT"), "C(COMMIT) ZI "},
        {{"BEGIN", kInsert}, query(kInsert) + query(kInsert), "C(OK) ZT C(OK) ZT "},
        {{"BEGIN", kInsert}, extended(kInsert) + extended("COMMIT") + kSync, "1 2 C(OK) 1 2 C(COMMIT) ZI "},
    };
    for (const auto &c : cases) {
        for (const bool sent_before : {true, false}) {
            Cluster scene;
            for (const std::string &text : c.before) {
                (void)scene.client.sql(text);
            }
            scene.harness.shared().watchdog().majority = true;
            scene.lease(1s);
            if (sent_before) { // and answered meanwhile
                scene.harness.servers_silent(true);
                expect(scene.client.ask(c.bytes), "");
                virtual_system.now += 1s;
                scene.harness.servers_silent(false);
                scene.harness.settle();
                expect(scene.client.hears(), "");
            } else {
                virtual_system.now += 1s;
                expect(scene.client.ask(c.bytes), "");
            }
            scene.harness.pass(1500ms);
            expect(scene.client.hears(), "");
            scene.lease(10s);
            scene.harness.pass(WorkerHarness::kAWhile);
            expect(scene.client.hears(), c.expected);
        }
    }
}

SCENE_TEST(a_moment_that_is_too_long) {
    Cluster scene;
    Caller in_transaction(scene.harness);
    (void)in_transaction.sql("BEGIN");
    (void)in_transaction.sql(kInsert);
    scene.lapse();
    expect(scene.client.sql(kInsert), "");
    expect(in_transaction.sql("COMMIT"), "");
    expect(Caller(scene.harness).sql("SELECT 1"), "T D C(SELECT 1) ZI "); // by the standby
    scene.harness.pass(2s);
    expect(scene.client.hears(), "E57P03 ZI ");
    expect(in_transaction.hears(), "E40001 ZI ");
    expect(scene.client.sql(kInsert), "E57P03 ZI ");
    expect(scene.harness.servers_at(0) == 0, "no connection to the primary is left");
}

// The majority may be lost a moment later.
SCENE_TEST(a_moment_in_vain) {
    Cluster scene;
    scene.lapse();
    expect(scene.client.sql(kInsert), "");
    scene.harness.shared().watchdog().majority = false;
    scene.harness.pass(100ms);
    expect(scene.client.hears(), "E57P03 ZI ");
}

// Who has waited writes to the new primary, and nothing that was begun on the former one goes on.
SCENE_TEST(another_primary_after_it) {
    Cluster scene;
    Caller in_transaction(scene.harness);
    (void)in_transaction.sql("BEGIN");
    (void)in_transaction.sql(kInsert);
    scene.lapse();
    expect(scene.client.sql(kInsert), "");
    expect(in_transaction.sql("COMMIT"), "");
    scene.harness.shared().watchdog().writes_until_us = monotonic_now_us() + 10'000'000;
    scene.harness.publish_primary(1);
    scene.harness.settle();
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.hears(), "C(OK) ZI ");
    expect(in_transaction.hears(), "E40001 ZI ");
    expect(scene.harness.worker().topology().primary() == 1 && scene.harness.servers_at(1) > 0, "by the new one");
}

// What the supervisor holds is complied with all the same.
SCENE_TEST(with_a_hold) {
    Cluster scene;
    scene.expire();
    scene.harness.shared().set_hold(kHoldFailover, true);
    scene.harness.settle();
    const bool complies = scene.harness.shared().worker(0).held == scene.harness.shared().hold();
    expect(scene.client.sql(kInsert), "E57P03 ZI ");
    scene.lease(60s);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.sql(kInsert), ""); // waits for the end of that
    scene.harness.shared().set_hold(kHoldFailover, false);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.hears(), "C(OK) ZI ");
    expect(complies, "nothing is under way");
}
