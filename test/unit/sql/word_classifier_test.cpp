// Queries and row changes that the grammar cannot read. No PostgreSQL has the syntax QUUX, so no grammar reads it.
#include "sql/catalog_facts.h"
#include "sql/classifier.h"
#include "sql/statement/word_classifier.h"
#include "sql/statement_cache.h"

#include <algorithm>
#include <cstdio>
#include <string>
#include <utility>

#include "unit/classification_text.h"
#include "unit/routing_table.h"
#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// The kind, the effects with those from the catalog, and the written tables.
std::string verdict_of(CachedStatement &statement, const CatalogFacts &facts) {
    Classification shown;
    shown.kind = statement.what().kind;
    shown.effects = shown.kind == StatementKind::unknown ? kNoEffect : statement.effects(facts);
    shown.relations = statement.what().written;
    return describe(shown);
}

TEST(unknown_syntax_is_judged_by_its_words) {
    const std::pair<const char *, const char *> rows[] = {
        {"SELECT QUUX(v BY w) FROM t WHERE id IN (1) QUUX COLUMNS (a int)", "read"},
        {"(TABLE t QUUX BY 1); VALUES (QUUX 1 2);", "multiple"},
        {"SELECT looks_up(id), t.* FROM t QUUX BY 1 FOR SHARE", "write Locks"},
        {"SELECT QUUX 1 2, current_date, set_config('a.b', lower($1), true)", "write SetsLocally Now Volatile"},
        {"SELECT QUUX 1 2, nextval('numbers'), currval('numbers')", "write PinSequence ReadsSequenceState Volatile"},
        // Code that may leave state.
        {"SELECT QUUX(settings_behind('1MB') BY 1)", "read Opaque Volatile"},
        {"SELECT QUUX 1 2, ('1MB'::text).settings_behind", "read Opaque Volatile"},
        {"SELECT QUUX 1 2, pg_newer_builtin()", "read Opaque Volatile"},
        {"SELECT QUUX 1 2, other.unlisted()", "read Opaque Volatile"},
        {"SELECT QUUX 1 2 @#@ 3", "read Opaque Volatile"},
        {"SELECT QUUX 1 2, (1).pg_advisory_lock", "write PinAdvisoryLock Volatile"},
        // Writes.
        {"UPDATE other.t QUUX (id) FROM 1 TO 2 SET v = 'a'", "write R:other.t"},
        {"INSERT INTO public.serials (v) VALUES ('a') QUUX 1", "write SerialInsert R:public.serials"},
        {"UPDATE serials SET id = DEFAULT QUUX 1", "write SerialInsert R:serials"},
        {"WITH d AS (DELETE FROM child QUUX 1) UPDATE base QUUX 1 SET id = 1", "write R:base,child"},
        {"MERGE INTO t USING base ON true WHEN QUUX THEN UPDATE SET w = 1", "write R:t"},
        // These keep the cautious answer.
        {"QUUX t", "unknown"},
        {"DELETE QUUX t", "unknown"},
        {"SELECT QUUX 1 2; SET work_mem = 100", "unknown"},
        {"SELECT QUUX 1 2; COMMIT", "unknown"},
        {"SELECT QUUX 1 2 INTO made", "unknown"},
        {"SELECT QUUX 1 2, merge INTO TEMP made FROM t", "unknown"},
        {"SELECT QUUX 1into made", "unknown"},
        {"WITH w AS (SELECT) QUUX INTO t", "unknown"},
        {"SELECT QUUX 1 2 FROM pg_temp.made", "unknown"},
        {"SELECT QUUX 1 2, setseed(0)", "unknown"},
        {"SELECT QUUX 1 2, query_to_xml($1, true, true, '')", "unknown"},
        {"SELECT QUUX 1 2, set_config('a.b', 'c', false)", "unknown"},
        {"SELECT QUUX 1 2, set_config('a.b', NULL, true)", "unknown"},
        {"SELECT QUUX 1 2, \"set_config\"('a.b', 'c', true)", "unknown"},
        {"UPDATE pg_catalog.pg_settings SET setting = '1' QUUX 1", "unknown"},
    };
    CatalogFacts facts(1);
    load_facts(facts);
    StatementCache cache(64);
    int wrong = 0;
    for (const auto &[sql, expected] : rows) {
        const StatementRef statement = cache.classify(sql, {});
        const std::string found = verdict_of(*statement, facts);
        if (found != expected || classify_text(sql, {}).kind != StatementKind::unknown) {
            printf("%s\n  expected %s, found %s\n", sql, expected, found.c_str());
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(without_a_catalog_any_word_may_leave_state) {
    StatementCache cache(64);
    const std::string found = verdict_of(*cache.classify("SELECT QUUX(1 BY 2)", {}), CatalogFacts(1));
    assert_string_equal(found.c_str(), "read Opaque Volatile");
}

TEST(a_wide_query_is_cached_with_its_hint) {
    std::string sql = "/*NO LOAD BALANCE*/ SELECT QUUX(1 BY 2)";
    for (int column = 0; column < 500; column++) {
        sql += ", \"shop_order\".\"column" + std::to_string(column) + "\"";
    }
    StatementCache cache(64);
    const std::string found = describe(cache.classify(sql + " FROM shop_order", {})->what());
    assert_true(found.starts_with("read hint=1 "));
    assert_int_equal(cache.counters().uncached, 0);
}

// Returns what the parser finds in the statement and its words do not show, or "".
std::string missed_by_words(Classification parsed, const Classification &words, const CatalogFacts &facts) {
    std::erase(parsed.relations, "pg_catalog.pg_largeobject"); // only a standby needs it for lo_get()
    const auto covers = [](const auto &names, const auto &of_parser) {
        return std::ranges::includes(names, of_parser);
    };
    const Classification resolved = with_optional_calls(words);
    StatementTables of_parser;
    StatementTables of_words;
    facts.tables_of(parsed, of_parser);
    facts.tables_of(resolved, of_words);
    const auto is_changed = [&](TableKey key) { return std::ranges::count(of_words.changed.keys(), key) != 0; };
    Classification missed;
    missed.effects = parsed.effects & ~words.effects;
    // Only the parser can tell a key word from a function that does not exist.
    const auto exists = [&](const std::string &name) { return facts.snapshot().functions.contains(name); };
    if (std::ranges::all_of(parsed.functions, exists)) {
        missed.effects |= facts.effects_of(parsed) & ~(words.effects | facts.effects_of(resolved));
        if (!of_words.changed.unknown() &&
            (of_parser.changed.unknown() || !std::ranges::all_of(of_parser.changed.keys(), is_changed))) {
            return "a changed table";
        }
    }
    const bool has_names = covers(words.relations, parsed.relations) && covers(words.functions, parsed.functions) &&
                           covers(words.types, parsed.types) && covers(words.operators, parsed.operators) &&
                           covers(words.written, parsed.written) && covers(words.filled, parsed.filled) &&
                           covers(words.attributes, parsed.attributes) && covers(resolved.builtins, parsed.builtins);
    return missed.effects != 0                          ? describe(missed)
           : !has_names                                 ? "a name"
           : words.only_queries && !parsed.only_queries ? "a write"
                                                        : "";
}

TEST(the_words_are_never_less_cautious_than_the_parser) {
    CatalogFacts facts(1);
    load_facts(facts);
    int compared = 0;
    int wrong = 0;
    for (const RoutingRow &row : routing_table().rows) {
        for (const std::string &sql : row.statements) {
            const Classification parsed = classify_text(sql, {});
            const auto words = classify_query_words(sql, {});
            if (!words || parsed.kind == StatementKind::unknown) {
                continue;
            }
            compared++;
            if (const std::string missed = missed_by_words(parsed, *words, facts); !missed.empty()) {
                printf("routing.tsv:%d: %s\n  the words miss %s\n", row.line, sql.c_str(), missed.c_str());
                wrong++;
            }
        }
    }
    assert_true(compared >= 300);
    assert_int_equal(wrong, 0);
}
