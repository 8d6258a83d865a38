// A whole worker whose mandate to write ends: what it does by itself at that moment, and what its clients get.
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
        mandate(10s);
    }
    void mandate(std::chrono::milliseconds left) {
        harness.shared().watchdog().writes_until_us = monotonic_now_us() + std::chrono::microseconds(left).count();
        harness.settle();
    }
    // Nothing but time passes.
    void expire() {
        mandate(1s);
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
    scene.mandate(1s);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.sql(kInsert), "C(OK) ZI ");
}

SCENE_TEST(running_writes_fail_when_the_mandate_ends) {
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
            scene.mandate(1s);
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

// An idle worker wakes at the deadline, and finds by itself that the mandate was extended.
SCENE_TEST(the_worker_wakes_up_when_the_mandate_ends) {
    Cluster scene;
    (void)scene.client.sql("BEGIN");
    (void)scene.client.sql(kInsert);
    const size_t before = scene.harness.servers_at(0);
    scene.mandate(30ms);
    virtual_system.now += 20ms;
    scene.mandate(30ms);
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

// The read had begun on the primary.
SCENE_TEST(a_running_read_is_repeated_on_a_standby) {
    Config with = watched();
    with.statement_level_load_balance = true;
    Cluster scene(with);
    int on_primary = 0;
    for (int i = 0; i < 50 && on_primary < 3; i++) { // chance decides where it runs
        scene.mandate(1s);
        scene.harness.pass(WorkerHarness::kAWhile);
        (void)scene.client.sql("/*NO LOAD BALANCE*/ SELECT 1"); // there is a connection
        scene.mandate(1s);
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

SCENE_TEST(reads_are_refused_without_no_quorum_reads_or_a_standby) {
    for (const auto &[reads, standbys] : {std::pair(false, 1U), std::pair(true, 0U)}) {
        Cluster scene(watched(reads), standbys);
        scene.expire();
        expect(scene.client.sql("SELECT 1"), "E57P03 ZI ");
        Caller another(scene.harness);
        expect(another.gone(), "who comes is sent away");
    }
}

// Without the mandate, the peers' commits are unknown. Reads wait while a majority is reachable.
SCENE_TEST(globally_fresh_reads_wait_for_the_mandate) {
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

// With use_watchdog, writes wait until the peers' state is known. Without it, the mandate is ignored.
SCENE_TEST(writes_wait_for_the_first_mandate) {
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

// As between two leaders.
SCENE_TEST(a_short_gap_in_the_mandate_only_delays_writes) {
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
            scene.mandate(1s);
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
            scene.mandate(10s);
            scene.harness.pass(WorkerHarness::kAWhile);
            expect(scene.client.hears(), c.expected);
        }
    }
}

SCENE_TEST(a_long_gap_in_the_mandate_fails_writes) {
    Cluster scene;
    scene.harness.pass(6s); // a worker that has just started waits longer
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
SCENE_TEST(waiting_writes_fail_when_the_majority_is_lost) {
    Cluster scene;
    scene.lapse();
    expect(scene.client.sql(kInsert), "");
    scene.harness.shared().watchdog().majority = false;
    scene.harness.pass(100ms);
    expect(scene.client.hears(), "E57P03 ZI ");
}

// Transactions that began on the former primary fail.
SCENE_TEST(waiting_writes_go_to_the_new_primary) {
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

SCENE_TEST(a_hold_is_obeyed_without_the_mandate) {
    Cluster scene;
    scene.expire();
    scene.harness.shared().set_hold(kHoldFailover, true);
    scene.harness.settle();
    const bool complies = scene.harness.shared().workers_held();
    expect(scene.client.sql(kInsert), "E57P03 ZI ");
    scene.mandate(60s);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.sql(kInsert), ""); // waits for the end of that
    scene.harness.shared().set_hold(kHoldFailover, false);
    scene.harness.pass(WorkerHarness::kAWhile);
    expect(scene.client.hears(), "C(OK) ZI ");
    expect(complies, "nothing is under way");
}
