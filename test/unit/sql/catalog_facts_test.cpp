// What the facts add to a Classification, before and after they are loaded.
#include "sql/catalog_facts.h"

#include "sql/classifier.h"

#include <cstdio>
#include <cstring>
#include <memory>
#include <span>
#include <string>
#include <string_view>

#include "unit/catalog_rows.h"
#include "unit/classification_text.h"
#include "unit/test.h"

using namespace pgbalancer;

// As the catalog query would return them.
void load(CatalogFacts &facts) {
    test::load_rows(facts, R"(
function|f1|sql|s|harmless|SELECT 1
function|f2|sql|a|mixed|SELECT 1
function|f3|volatile sql|b|mixed|LISTEN a
function|f4|volatile sql|public|opaque|LISTEN a
function|f5|volatile compiled extension=uuid-ossp|public|uuid_generate_v4
function|f6|volatile compiled library extension=dblink|public|dblink_connect
function|f7|volatile sql|public|format|LISTEN a
function|f8|sql|public|lower|SELECT 1
function|f9|volatile sql attribute|public|computed|LISTEN a
function|f11|volatile sql attribute|public|\303\251t\303\251|LISTEN a
function|f12|stable sql|public|stable|SELECT 1
function|f13|stable sql|public|bound|SELECT pg_backend_pid()
function|f14|stable sql|public|stable_resetting|SELECT set_config('work_mem', NULL, true)
function|f15|volatile sql|public|asks|SELECT CURRVAL('s')
function|f16|stable sql|public|calls_asking|SELECT asks()
function|f17|volatile compiled support extension=postgis|public|selectivity
uses|x|f17
operator|o1||public|<<<>>>
operator|o2||public|@#@
uses|o2|f4
operator|o3||s|+
uses|x|o3
type|t1||s|baddom
uses|t1|f4
relation|r1|vp|s|badview
uses|r1|f4
relation|r2|rp|public|withtrigger
uses|w2|f4
relation|r3|rp|public|withserial
calls|w3|v||nextval
relation|r4|rp|public|plain
relation|r5|rp|public|busy
uses|w5|f4
calls|w5|v||nextval
relation|r6|vp|public|seqview
calls|r6|v||nextval
relation|r7|vp|public|statview
shows|r7|||pg_stat_activity
relation|r8|vp|public|seqstat
uses|r8|r6
uses|r8|r7
relation|r9|rp|public|caf\303\251
uses|w9|f4
relation|r10|vp|public|clockview
calls|r10|s||now
relation|r11|rp|public|nothing
something new|x
)");
}

std::string added(const CatalogFacts &facts, const char *sql) {
    Classification only;
    only.effects = facts.effects_of(classify_text(sql, {}));
    const std::string text = describe(only);
    return text == "unknown" ? "" : text.substr(strlen("unknown "));
}

struct Row {
    const char *sql;
    const char *expected;
};

int count_wrong(const CatalogFacts &facts, std::span<const Row> rows) {
    int wrong = 0;
    for (const Row &row : rows) {
        const std::string found = added(facts, row.sql);
        if (found != row.expected) {
            printf("%s\n  expected %s\n  found    %s\n", row.sql, row.expected, found.c_str());
            ++wrong;
        }
    }
    return wrong;
}

TEST(unloaded_facts_trust_builtins_only) {
    static const Row kRows[] = {
        {"SELECT 1", ""},
        {"SELECT pg_catalog.lower('X'), CURRENT_TIMESTAMP", ""},
        {"SELECT a = 1", "Opaque Volatile"},      // so may an operator's
        {"SELECT 'x'::text", "Opaque Volatile"},  // or a cast
        {"SELECT lower('X')", "Opaque Volatile"}, // a user's overload may be meant
        {"SELECT * FROM pg_catalog.pg_class, information_schema.tables", ""},
        {"BEGIN", ""},
        {"SET work_mem = 1", ""},
        {"SELECT * FROM t", "Opaque Volatile"},
        {"SELECT f(1)", "Opaque Volatile"},
        {"SELECT 1 <<<>>> 2", "Opaque Volatile"},
        {"SELECT 'x'::mytype", "Opaque Volatile"},
        {"INSERT INTO t VALUES (1)", "Opaque Volatile SerialInsert"},
        {"CREATE TABLE s.t (a int)", "Opaque Volatile"},
    };
    const CatalogFacts facts(7);
    assert_int_equal(count_wrong(facts, kRows), 0);
}

TEST(loaded_facts_judge_by_name) {
    static const Row kRows[] = {
        {"SELECT 1", ""},
        {"SELECT harmless(1), s.harmless(2)", ""},
        {"SELECT unheard_of(1)", "Opaque Volatile"},
        {"SELECT other.harmless(1)", "Opaque Volatile"},
        {"SELECT opaque()", "Opaque Volatile"},
        {"SELECT mixed(1)", "Opaque Volatile"}, // harmless in one schema, opaque in another
        {"SELECT a.mixed(1)", ""},
        {"SELECT b.mixed(1)", "Opaque Volatile"},
        {"SELECT stable()", ""},
        {"SELECT bound()", "NodeBound"},
        {"SELECT stable_resetting()", "ResetsInside RunsCode Volatile"},
        {"SELECT calls_asking()", "RunsCode Volatile SerialInsert"},
        {"SELECT * FROM clockview", "Now"},
        {"SELECT uuid_generate_v4()", "Volatile"},
        {"SELECT dblink_connect('x')", "PinSession Volatile"},
        {"SELECT format('x')", "Opaque Volatile"}, // a user's overload
        {"SELECT pg_catalog.format('x')", ""},
        {"SELECT lower('x')", ""},
        {"EXPLAIN SELECT opaque()", "Opaque Volatile"},
        {"SELECT a <<<>>> b FROM t", ""},
        {"SELECT a OPERATOR(s.+) b", ""},
        {"SELECT a OPERATOR(t.+) b", "Opaque Volatile"},
        {"SELECT a @#@ b", "Opaque Volatile"},
        {"SELECT a <#< b", "Opaque Volatile"},
        {"SELECT a::gooddom", ""},
        {"SELECT a::baddom", "Opaque Volatile"},
        {"SELECT a::s.baddom[]", "Opaque Volatile"},
        {"SELECT a::other.baddom", ""},
        {"SELECT t.computed FROM t", "Opaque Volatile"},
        {"SELECT (t).computed FROM t", "Opaque Volatile"},
        {"SELECT computed FROM t", ""},
        {"SELECT t.plain FROM t", ""},
        {"SELECT * FROM plain", ""},
        {"INSERT INTO plain VALUES (1)", ""},
        {"SELECT * FROM badview", "Opaque Volatile"},
        {"SELECT * FROM s.badview", "Opaque Volatile"},
        {"SELECT * FROM t.badview", ""},
        {"SELECT * FROM withtrigger", ""},
        {"DELETE FROM withtrigger", "Opaque Volatile"},
        {"COPY withtrigger FROM STDIN", "Opaque Volatile"},
        {"COPY withtrigger TO STDOUT", ""},
        {"TRUNCATE withtrigger", "Opaque Volatile"},
        {"EXPLAIN ANALYZE UPDATE withtrigger SET a = 1", "Opaque Volatile"},
        {"EXPLAIN UPDATE withtrigger SET a = 1", ""},
        {"WITH w AS (DELETE FROM withtrigger RETURNING *) SELECT * FROM w", "Opaque Volatile"},
        {"INSERT INTO withserial VALUES (DEFAULT)", "SerialInsert"},
        {"WITH x AS (SELECT 1) INSERT INTO plain SELECT * FROM withserial, x", ""},
        {"UPDATE withserial SET id = 1", ""},
        {"UPDATE withserial SET id = DEFAULT", "SerialInsert"},
        {"INSERT INTO unheard_of VALUES (1)", "SerialInsert"}, // made a moment ago
        {"SELECT * FROM withserial", ""},
        {"INSERT INTO busy SELECT * FROM statview", "Opaque NodeBound Volatile SerialInsert"},
        {"SELECT * FROM seqview", "Volatile SerialInsert"},
        {"SELECT * FROM statview", "NodeBound"},
        {"SELECT * FROM seqstat", "NodeBound Volatile SerialInsert"},
        {"CREATE TABLE s.t (a int)", ""},
        {"INSERT INTO nothing VALUES (1)", ""},
        // The same names in another encoding, and other non-ASCII names, cannot be distinguished.
        {"INSERT INTO caf\xe9 VALUES (1)", "Opaque Volatile"},
        {"INSERT INTO \xc3\xa9 VALUES (1)", "Opaque Volatile"},
        {"SELECT t.\xe9t\xe9 FROM t", "Opaque Volatile"},
    };
    CatalogFacts facts(7);
    load(facts);
    assert_int_equal(count_wrong(facts, kRows), 0);
}

TEST(volatile_functions_are_judged_by_their_text) {
    constexpr const char *kHarmless = "RunsCode Volatile";
    constexpr const char *kAdvancesSequence = "RunsCode Volatile SerialInsert";
    constexpr const char *kLeaves = "Opaque Volatile";
    static const Row kBodies[] = {
        {"BEGIN NEW.at = now(); RETURN NEW; END", kHarmless},
        {"BEGIN UPDATE t SET a = 1; load := 1; NEW.reset := 2; END", kHarmless},
        {"BEGIN SELECT a INTO b FROM t; SET LOCAL a.b = 1; SET CONSTRAINTS ALL DEFERRED; END", kHarmless},
        {"SELECT set_config('a.b', f(1, false), true), pg_advisory_xact_lock(1)", kHarmless},
        {"INSERT INTO t VALUES (1)", kAdvancesSequence},
        {"UPDATE t SET a = DEFAULT", kAdvancesSequence},
        {"SELECT nextval('s')", kAdvancesSequence},
        {"SELECT a INTO b FROM t", kLeaves},
        {"BEGIN SET local.name = 1; END", kLeaves},
        {"BEGIN LOOP SET ROLE a; END LOOP; END", kLeaves},
        {"SELECT set_config('a.b', 'c', NOT true)", kLeaves},
        {"SELECT pg_catalog.\"set_config\"('a.b', 'c', false)", kLeaves},
        {"SELECT (1).pg_advisory_lock", kLeaves},
        {"SELECT pg_temp.f()", kLeaves},
        {"DECLARE c CURSOR WITH HOLD FOR SELECT 1", kLeaves},
        {"BEGIN RETURN QUERY EXECUTE q; END", kLeaves},
        {"SELECT 'not closed", kLeaves},
    };
    int wrong = 0;
    for (const Row &body : kBodies) {
        CatalogFacts facts(1);
        test::load_rows(facts, std::string("relation|r1|rp|s|t\ncalls|w1|v||nextval\nfunction|f1|volatile sql|s|g|") +
                                   body.sql);
        if (const std::string found = added(facts, "SELECT g()"); found != body.expected) {
            printf("%s\n  expected %s\n  found    %s\n", body.sql, body.expected, found.c_str());
            ++wrong;
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(event_triggers_and_casts_affect_other_statements) {
    static const Row kTriggers[] = {
        {"CREATE TABLE s.t (a int)", "Opaque Volatile"},
        {"GRANT SELECT ON t TO u", "Opaque Volatile"},
        {"SELECT * FROM t", ""},
    };
    static const Row kAnything[] = {
        {"SELECT 1, 'x', true AND false", ""},     {"SELECT 1 + 1", "Opaque Volatile"},
        {"SELECT 5 IN (1, 2)", "Opaque Volatile"}, {"SELECT CASE 1 WHEN 2 THEN 3 END", "Opaque Volatile"},
        {"VALUES ('x'::text)", "Opaque Volatile"}, {"SELECT * FROM t", "Opaque Volatile"},
        {"SELECT harmless()", "Opaque Volatile"},  {"SELECT 'x'::mytype", "Opaque Volatile"},
    };
    CatalogFacts triggers(1);
    test::load_rows(triggers, "uses|e|f1");
    CatalogFacts anything(1);
    test::load_rows(anything, "function|f1|sql|s|harmless\nfunction|f2|volatile sql|s|converts|LISTEN a\nuses|x|f2");
    const int wrong = count_wrong(triggers, kTriggers) + count_wrong(anything, kAnything);
    assert_int_equal(wrong, 0);
}

// After DDL the facts still list the functions that reset settings, because no probe detects a reset.
TEST(resets_are_remembered) {
    CatalogFacts facts(1);
    test::load_rows(facts, R"(
function|f1|volatile sql|s|resets|RESET Work_Mem; RESET TIME ZONE
function|f2|volatile sql|s|keeps|SELECT resets(), setseed(0)
function|f3|volatile sql|s|opaque|LISTEN a
operator|o1||s|@#@
uses|o1|f1
type|t1||s|dom
uses|t1|f1
relation|r1|rp|s|triggered
uses|w1|f1
calls|w1|v||nextval
relation|r2|vp|s|view
uses|r2|f1
)");
    static const Row kLoaded[] = {
        {"SELECT resets()", "ResetsInside Opaque Volatile"},
        {"SELECT keeps()", "PinSession ResetsInside Opaque Volatile"},
        {"SELECT 1 @#@ 2", "ResetsInside Opaque Volatile"},
        {"SELECT 1::dom", "ResetsInside Opaque Volatile"},
        {"SELECT * FROM triggered", ""},
        {"UPDATE triggered SET a = 1", "ResetsInside Opaque Volatile"},
        {"SELECT * FROM view", "ResetsInside Opaque Volatile"},
        {"SELECT opaque()", "Opaque Volatile"},
    };
    int wrong = count_wrong(facts, kLoaded);
    const bool names = facts.reset_settings() == std::vector<std::string>{"timezone", "work_mem"};
    const bool named = facts.names_resetting_function("DO $$ PERFORM s.Resets() $$") &&
                       facts.names_resetting_function("resets") &&
                       !facts.names_resetting_function("DO $$ PERFORM resets_not(); opaque() $$");
    const auto marks = std::make_unique<DefinitionMarksShm>();
    facts.follow_ddl(*marks, 1);
    static const Row kForgotten[] = {
        {"SELECT keeps()", "PinSession ResetsInside Opaque Volatile"},
        {"SELECT resets()", "ResetsInside Opaque Volatile"},
        {"UPDATE triggered SET a = 1", "ResetsInside Opaque Volatile SerialInsert"},
        {"SELECT opaque()", "Opaque Volatile"},
        {"SELECT 1", ""},
    };
    wrong += count_wrong(facts, kForgotten);
    assert_int_equal(wrong, 0);
    assert_true(names);
    assert_true(named);
}

TEST(the_stamp_changes_with_the_snapshot_and_with_ddl) {
    const auto marks = std::make_unique<DefinitionMarksShm>();
    CatalogFacts facts(1);
    const uint64_t unloaded = facts.stamp();
    load(facts);
    const uint64_t loaded = facts.stamp();
    facts.follow_ddl(*marks, 0);
    assert_int_not_equal(unloaded, loaded);
    assert_int_not_equal(loaded, facts.stamp());
    assert_int_not_equal(CatalogFacts(1).stamp(), CatalogFacts(2).stamp());
}

TEST(a_new_table_counts_as_a_change_only_if_it_may_hide_another) {
    const auto gains = [](const std::string &row) {
        const std::string known = "relation|r1|rp|public|item\n";
        CatalogFacts before(1);
        CatalogFacts after(2);
        test::load_rows(before, known);
        test::load_rows(after, known + row);
        return before.has_fewer_tables_than(after.snapshot());
    };
    assert_true(gains("relation|r2|rp|tenant|item\n"));
    assert_false(gains("relation|r2|rp|tenant|other\n"));
}
