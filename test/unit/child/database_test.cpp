// Workers share one snapshot of a database's catalog, and DDL makes only those statements unknown that can reach it.
#include "child/state/database.h"

#include "common/clock.h"
#include "sql/classifier.h"

#include <cstdio>
#include <string>

#include "unit/catalog_rows.h"
#include "unit/test.h"

using namespace pgbalancer;

constexpr const char *kCatalog = R"(
functions|one
relation|r1|rp|public|orders
relation|r2|rp|public|other
relation|r3|vp|public|over_orders
uses|r3|r1
relation|r4|rp|public|audited
function|f1|volatile sql|public|audit|BEGIN PERFORM later(); RETURN NEW; END
uses|w4|f1
function|f2|stable sql|public|total|SELECT sum(n) FROM over_orders
relation|r5|pp|public|parent
relation|r6|rp|public|part
inherits|r6|r5
)";

int64_t now_ms() { return monotonic_now_us() / 1000; }

// Returns a time that is later than all before, and earlier than all after.
int64_t next_us() {
    const int64_t time_us = monotonic_now_us() + 1;
    while (monotonic_now_us() <= time_us) {
    }
    return time_us;
}

struct TwoWorkers {
    SharedState shared =
        std::move(*SharedState::create({.workers = 2, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1}));
    Database one{1, "db", "db", shared};
    Database two{2, "db", "db", shared};

    TwoWorkers() { (void)read(kCatalog); }

    // The first worker reads the catalog. Returns what that means for the second.
    Database::News read(const std::string &rows, int64_t sent_us = next_us()) {
        (void)one.follow(0);
        assert_true(one.start_read(now_ms()));
        CatalogSnapshot snapshot = test::snapshot_of(rows, '|', "db");
        snapshot.read_us = sent_us;
        one.finish_read(std::move(snapshot), 0, now_ms());
        (void)one.follow(0);
        return two.follow(0);
    }
    void run(const char *ddl) {
        PendingDdl pending;
        pending.add(read_ddl_change(classify_text(ddl, {}), ddl), one.facts);
        (void)next_us();
        one.publish(pending);
        (void)two.follow(0);
    }
    // Returns one character for each statement: ? if it is unknown, t if a standby needs the DDL, and . otherwise.
    std::string verdicts() const {
        std::string all;
        for (const char *sql :
             {"TABLE orders", "DELETE FROM orders", "TABLE other", "TABLE over_orders", "SELECT total()",
              "TABLE audited", "DELETE FROM audited", "TABLE parent", "TABLE made"}) {
            const Classification what = classify_text(sql, {});
            StatementTables tables;
            two.facts.tables_of(what, tables);
            all += !two.facts.knows(what) ? '?' : tables.defined_us != 0 ? 't' : '.';
        }
        return all;
    }
};

TEST(ddl_concerns_the_statements_that_can_reach_its_names) {
    static const std::pair<const char *, const char *> kCases[] = {
        {"COMMENT ON TABLE orders IS 'a'", "........."},
        {"CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'TABLE orders'; DROP FUNCTION pg_temp.f",
         "........."},
        {"CREATE TABLE made (n int REFERENCES orders); DROP TABLE made", "........t"},
        {"CREATE TABLE made (n int REFERENCES orders ON DELETE CASCADE)", "t?.tt...t"},
        {"CREATE TABLE made (n own_type)", "........?"},
        {"CREATE TABLE tenant.orders (n int)", "t?......."},
        {"CREATE POLICY p ON tenant.audited USING (true)", ".....??.."},
        {"CREATE TABLE made PARTITION OF parent DEFAULT", ".......??"},
        {"SELECT 1 INTO s.made", "........?"},
        {"ALTER TABLE orders ADD a text DEFAULT now(), ALTER n TYPE bigint, DROP b", "tt.tt...."},
        {"CREATE INDEX CONCURRENTLY ON orders (lower(a))", "tt.tt...."},
        {"GRANT SELECT ON orders TO a", "tt.tt...."},
        {"DROP POLICY p ON public.orders", "tt.tt...."},
        {"DROP VIEW over_orders", "...tt...."},
        {"ALTER TABLE orders ADD id serial", "t?.tt...."},
        {"ALTER TABLE orders ALTER n SET DEFAULT f()", "t?.tt...."},
        {"CREATE TRIGGER t AFTER DELETE ON orders EXECUTE FUNCTION audit()", "t?.tt...."},
        {"ALTER TABLE orders ADD state own_type", "??.??...."},
        {"ALTER TABLE orders SET UNLOGGED", "??.??...."},
        {"CREATE POLICY p ON orders USING (true)", "??.??...."},
        {"ALTER TABLE other RENAME TO made", "..?.....?"},
        {"ALTER TABLE parent DETACH PARTITION part", ".......?."},
        {"CREATE OR REPLACE VIEW over_orders AS TABLE other", "...??...."},
        {"CREATE OR REPLACE FUNCTION total() RETURNS int LANGUAGE sql AS 'SELECT 1'", "....?...."},
        {"CREATE FUNCTION later() RETURNS int RETURN 1", "......?.."}, // the trigger's text has named it all along
        {"CREATE EXTENSION citext", "........."},
        {"CREATE EXTENSION tablefunc", "........."},
        {"CREATE EXTENSION own", "?????????"},
        {"CREATE RULE r AS ON DELETE TO other DO NOTHING", "?????????"},
    };
    int wrong = 0;
    for (const auto &[ddl, expected] : kCases) {
        TwoWorkers workers;
        workers.run(ddl);
        const std::string found = workers.verdicts();
        (void)workers.read(kCatalog);
        std::string afterwards = found;
        std::ranges::replace(afterwards, '?',
                             found == "?????????" ? '.' : 't'); // unbounded DDL marks the whole database
        if (found != expected || workers.verdicts() != afterwards) {
            printf("%s\n  expected %s\n  found    %s, then %s\n", ddl, expected, found.c_str(),
                   workers.verdicts().c_str());
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(ddl_for_one_schema_leaves_the_same_name_in_another_schema_known) {
    TwoWorkers workers;
    workers.run("CREATE POLICY p ON tenant.orders USING (true)");
    const auto knows = [&workers](const char *sql) { return workers.two.facts.knows(classify_text(sql, {})); };
    assert_true(knows("TABLE public.orders") && knows("DELETE FROM public.orders"));
    assert_false(knows("TABLE tenant.orders") || knows("TABLE orders"));
    workers.run("CREATE POLICY p ON orders USING (true)");
    assert_false(knows("TABLE public.orders"));
}

TEST(after_unbounded_ddl_only_plain_reads_stay_without_a_probe) {
    TwoWorkers workers;
    workers.run("CREATE EXTENSION own");
    const auto effects = [&workers](const char *sql) { return workers.two.facts.effects_of(classify_text(sql, {})); };
    assert_int_equal(effects("SELECT count(*) FROM orders JOIN over_orders USING (n) WHERE n = 1"), kNodeBound);
    for (const char *sql : {"SELECT total()", "TABLE made", "DELETE FROM orders"}) {
        assert_true((effects(sql) & kOpaque) != 0);
    }
}

TEST(a_snapshot_does_not_cover_ddl_that_ended_after_its_query_was_sent) {
    TwoWorkers workers;
    const int64_t sent_us = next_us();
    workers.run("CREATE POLICY p ON other USING (true)");
    (void)workers.read(kCatalog, sent_us);
    assert_string_equal(workers.verdicts().c_str(), "..?......");
    assert_true(workers.two.wants_read());
}

TEST(one_worker_reads_the_catalog_at_a_time) {
    TwoWorkers workers;
    assert_false(workers.two.wants_read());
    workers.run("DROP TABLE other");
    (void)workers.one.follow(0);
    const int64_t start_ms = now_ms() + 1000;
    assert_false(workers.one.start_wanted_read(now_ms())); // the last query was just now
    assert_true(workers.one.start_wanted_read(start_ms));
    assert_false(workers.two.start_wanted_read(start_ms + 1000));
    assert_true(workers.two.start_wanted_read(start_ms + 10000)); // the first worker has died
}

TEST(a_snapshot_for_other_rules_or_another_database_is_not_taken) {
    TwoWorkers workers;
    Database other_rules(3, "db", "db", workers.shared);
    (void)other_rules.follow(1);
    Database other(4, "other", "other", workers.shared);
    other.version.snapshot.store(workers.one.version.snapshot); // as if both names had one hash
    (void)other.follow(0);
    assert_true(workers.two.facts.loaded());
    assert_false(other_rules.facts.loaded() || other.facts.loaded());
}

TEST(connections_are_renewed_only_for_new_state_or_unreported_ddl) {
    TwoWorkers workers;
    const std::string with_function =
        std::string(kCatalog) + "functions|two\nfunction|f3|volatile sql|public|g|SELECT 1";
    workers.run("CREATE FUNCTION g() RETURNS int RETURN 1");
    assert_false(workers.read(with_function).renew);
    workers.run("CREATE OR REPLACE FUNCTION g() RETURNS int RETURN 1");
    const Database::News stateful = workers.read(with_function + "; LISTEN a");
    assert_true(stateful.renew && !stateful.bypassed);
    const Database::News unreported = workers.read(kCatalog);
    assert_true(unreported.renew && unreported.bypassed);
    assert_false(workers.read(kCatalog).renew);
}

// Runs a check that the server answers at once with this digest, or with an error if it is null.
void check(Database &known, bool primary, int64_t time_ms, const char *digest) {
    assert_true(known.start_check(primary, time_ms));
    const CatalogDigest answer{.digest = digest != nullptr ? digest : ""};
    known.take_check(primary, time_ms, time_ms, digest != nullptr ? &answer : nullptr);
    (void)known.follow(0);
}

TEST(facts_expire_within_two_seconds_of_any_workers_last_check) {
    TwoWorkers workers;
    Database &known = workers.two;
    const int64_t start_ms = now_ms() + 10;
    assert_true(known.check_due_ms(true, 0) + Database::kCheckGraceMs <= 0); // until the worker's first check
    check(known, true, start_ms, "one");
    assert_true(known.check_due_ms(true, 0) + Database::kCheckGraceMs < start_ms + 2000);
    assert_int_equal(known.check_due_ms(true, 300), start_ms + 300);
    check(workers.one, true, start_ms + 1000, "one");
    assert_int_equal(known.check_due_ms(true, 0), start_ms + 2000);
    check(known, true, start_ms + 2000, nullptr);
    assert_int_equal(known.check_due_ms(true, 0), start_ms + 2000);
    check(known, false, start_ms + 2000, "one"); // a standby's answer counts only for standbys
    assert_int_equal(known.check_due_ms(true, 0), start_ms + 2000);
    assert_int_equal(known.check_due_ms(false, 0), start_ms + 3000);
}

TEST(one_connection_checks_at_a_time_unless_its_check_hangs) {
    TwoWorkers workers;
    const int64_t start_ms = now_ms() + 10;
    assert_true(workers.one.start_check(true, start_ms));
    assert_false(workers.one.start_check(true, start_ms) || workers.two.start_check(false, start_ms + 199));
    assert_true(workers.two.start_check(true, start_ms + 200));
}

TEST(a_large_catalog_is_checked_less_often) {
    TwoWorkers workers;
    Database &known = workers.one;
    assert_true(known.start_read(now_ms()));
    CatalogSnapshot snapshot = test::snapshot_of(kCatalog, '|', "db");
    snapshot.read_us = next_us();
    snapshot.rows = 200'000;
    known.finish_read(std::move(snapshot), 0, now_ms());
    (void)known.follow(0);
    const int64_t start_ms = now_ms() + 10;
    check(known, true, start_ms, "one");
    assert_true(known.check_due_ms(true, 0) > start_ms + 5000);
    assert_int_equal(known.check_due_ms(true, 2000), start_ms + 2000);
}

TEST(expired_facts_know_no_statement) {
    TwoWorkers workers;
    for (const bool expired : {true, false}) {
        workers.two.set_expired(expired);
        assert_false(workers.two.is_current());
        (void)workers.two.follow(0);
        assert_string_equal(workers.verdicts().c_str(), expired ? "?????????" : ".........");
    }
}

TEST(another_digest_makes_all_workers_distrust_the_snapshot_unless_a_standby_lags) {
    TwoWorkers workers;
    check(workers.one, false, now_ms() + 10, "two");
    assert_true(workers.two.is_current());
    check(workers.one, true, now_ms() + 10, "two");
    (void)workers.two.follow(0);
    assert_string_equal(workers.verdicts().c_str(), "?????????");
}

TEST(a_table_made_directly_has_the_catalog_read_but_renews_no_connection) {
    TwoWorkers workers;
    check(workers.one, true, now_ms() + 1000, "one;more");
    assert_true(workers.one.wants_read() && workers.two.is_current());
    assert_false(workers.read(std::string(kCatalog) + "functions|one;more").renew);
}

TEST(sessions_wait_for_a_locked_catalog_for_one_second) {
    TwoWorkers workers;
    const int64_t start_ms = now_ms();
    for (const int64_t time_ms : {start_ms, start_ms + 900}) {
        assert_true(workers.two.start_read(time_ms));
        workers.two.abandon_read(time_ms, Database::ReadFailure::locked);
    }
    assert_false(workers.one.is_locked(start_ms + 999));
    assert_true(workers.one.is_locked(start_ms + 1000));
    assert_false(workers.one.is_locked(start_ms + 5000)); // the lock may be gone
}

TEST(databases_whose_keys_meet_have_their_own_versions) {
    TwoWorkers workers;
    const CatalogVersionShm *first = &workers.shared.catalog_version(7);
    assert_true(first != &workers.shared.catalog_version(7 + kCatalogVersions));
    assert_true(first == &workers.shared.catalog_version(7));
}

TEST(an_overwritten_or_released_snapshot_is_not_read) {
    TwoWorkers workers;
    SnapshotRingShm &ring = workers.shared.snapshots();
    const std::string large(size_t{50} << 20, 'x');
    const uint64_t first = ring.write(7, "first");
    const uint64_t second = ring.write(7, large);
    assert_true(ring.read(first, 7) == "first" && ring.read(first, 8).empty() && ring.read(second, 7) == large);
    ring.release(second);
    assert_true(ring.read(second, 7).empty());
    ring.release(ring.write(7, large));
    assert_true(ring.read(ring.write(7, large), 7) == large && ring.read(first, 7).empty());
    assert_int_equal(ring.write(7, large + large), 0);
}

TEST(the_snapshot_names_the_tables_that_functions_fill) {
    CatalogFacts facts(1);
    test::load_rows(facts, R"(
relation|r1|rp|s|orders
uses|w1|f1
function|f1|volatile sql|s|fires|BEGIN UPDATE counted SET n = 1; PERFORM logs(); END
function|f2|volatile sql|s|logs|INSERT INTO log VALUES (nextval('s.numbers'), lastval())
function|f3|volatile sql|s|computes|SELECT nextval(name || '_seq')
relation|r2|rp|s|counted
calls|w2|v||nextval
relation|r3|rp|s|log
relation|r4|Sp|s|numbers
)");
    const SequenceUse use = facts.sequence_use_behind({"orders"}, {});
    assert_true(use.filled == (std::vector<std::string>{"log", "numbers"}) && !use.unnamed);
    assert_true(use.asked == SequenceReads::last);
    assert_true(facts.sequence_use_behind({"counted"}, {}).filled.empty());
    assert_true(facts.sequence_use_behind({}, {"computes"}).unnamed);
}

TEST(a_trigger_runs_only_when_its_table_is_written) {
    CatalogFacts facts(1);
    test::load_rows(facts, "relation|r1|rp|s|visits\nuses|w1|f1\nfunction|f1|volatile sql|s|put|SELECT setseed(0)");
    const auto keeps = [&facts](const char *sql) {
        CodeNames names;
        names.add_statement(classify_text(sql, {}), sql);
        return (names.effects(facts) & kPinSession) != 0;
    };
    assert_true(keeps("SELECT s.Put()") && keeps("DELETE FROM visits") && keeps("DO $$BEGIN PERFORM PUT(); END$$"));
    assert_false(keeps("TABLE visits") || keeps("DELETE FROM other"));
}
