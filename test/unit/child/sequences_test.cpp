// Which sequences a statement may use, and the queries that save and restore their values.
#include "child/sequences/sequence_values.h"
#include "child/state/sequences.h"
#include "sql/classifier.h"

#include <string>
#include <utility>

#include "unit/test.h"

using namespace pgbalancer;

std::string sources_in(std::string_view sql, uint32_t catalog_effects) {
    const Classification what = classify_text(sql, {});
    std::string text;
    for_each_source(sources_of(what, what.effects | catalog_effects, sql, {}),
                    [&text](SourceKind kind, std::string_view name) {
                        text.append(text.empty() ? "" : " ").append(1, "?+~f"[static_cast<int>(kind)]).append(name);
                    });
    return text;
}

TEST(sources_are_the_objects_that_a_statement_names) {
    const std::pair<const char *, std::pair<uint32_t, const char *>> cases[] = {
        {"INSERT INTO s.t (a) SELECT a FROM u", {kSerialInsert, "+t"}},
        {"INSERT INTO t (a) SELECT f(a) FROM u", {kSerialInsert | kOpaque, "+t ~u ff"}},
        {"COPY t FROM STDIN", {kSerialInsert, "+t"}},
        {"UPDATE t SET a = 1", {kOpaque, "~t"}},
        {"UPDATE t SET a = DEFAULT", {kSerialInsert, "+t"}},
        {"SELECT nextval('s.\"Numbers\"')", {kNoEffect, "+Numbers"}},
        {"SELECT nextval($1)", {kNoEffect, ""}},
        {"CALL p(1)", {kOpaque, "fp"}},
        {"DO 'BEGIN END'", {kOpaque, ""}},
    };
    for (const auto &[sql, expected] : cases) {
        assert_string_equal(sources_in(sql, expected.first).c_str(), expected.second);
    }
}

TEST(a_source_is_added_once) {
    std::string sources = {"\1t\0", 3};
    assert_true(add_sources(sources, {"\1t\0\2t\0", 6}));
    assert_int_equal(sources.size(), 6);
    assert_false(add_sources(sources, std::string(5000, 'x') + '\0'));
    assert_int_equal(sources.size(), 6);
}

TEST(saved_values_are_parsed) {
    const auto saved = parse_saved_values("0 -5;16390 4;16391 9223372036854775807;16392 ;1 ;");
    assert_true(saved && saved->values.last == -5 && saved->values.current.size() == 2);
    assert_true(saved->complete && !saved->missing && saved->sequences.size() == 3);
    assert_true(saved->values.current[1].sequence == 16391 && saved->values.current[1].value == INT64_MAX);
    assert_true(parse_saved_values("")->values.empty() && parse_saved_values("")->asked == SequenceReads::nothing);
    assert_true(parse_saved_values("3 ;")->asked == SequenceReads::last &&
                parse_saved_values("4 ;3 ;")->asked == SequenceReads::any);
    assert_true(parse_saved_values("0 5;\n")->values.last == 5);
    const auto sure = parse_quick_values("100ms\n4\n5\n", {16390});
    assert_true(sure && sure->values.last == 5 && sure->values.current[0].value == 4);
    assert_false(parse_quick_values("100ms\n5\n", {16390}).has_value());
    for (const char *nonsense : {"x", "0", "0 5", "0 5 ;", "16390 99999999999999999999;", "-1 5;"}) {
        assert_false(parse_saved_values(nonsense).has_value());
    }
}

// The cheap query fails if a sequence has no value, so it is used only for sources that have always had one.
TEST(the_cheap_query_is_used_until_a_value_is_missing) {
    SequenceSources sources;
    assert_null(sources.find("t"));
    sources.learn("t", *parse_saved_values("0 5;16390 5;1 ;"));
    assert_true(sources.find("t")->sure && sources.find("t")->sequences == std::vector<uint32_t>{16390});
    sources.mark_unreliable("t");
    assert_false(sources.find("t")->sure);
    sources.forget();
    assert_null(sources.find("t"));
    sources.learn("t", *parse_saved_values("0 5;16390 5;1 ;"));
    assert_false(sources.find("t")->sure);
    sources.learn("u", *parse_saved_values("16391 ;1 ;"));
    sources.confirm("u", parse_saved_values("0 1;16391 1;")->values);
    sources.confirm("t", parse_saved_values("0 5;16390 5;")->values);
    assert_true(sources.find("u")->sure && !sources.find("t")->sure);
    sources.learn("computes", *parse_saved_values("0 5;16390 5;"));
    sources.learn("half", *parse_saved_values("0 5;16390 5;16391 ;1 ;"));
    assert_false(sources.find("computes")->sure || sources.find("half")->sure);
    sources.learn("none", *parse_saved_values("1 ;"));
    sources.learn("missing", *parse_saved_values("1 ;2 ;"));
    assert_true(sources.find("none")->nothing() && !sources.find("missing")->nothing());
}

TEST(applications_that_read_sequence_values_are_remembered) {
    ParameterSetTable table;
    SequenceReaders askers;
    assert_false(askers.any());
    for (int i = 0; i < 40; i++) {
        const ParameterSetRef startup = table.intern({{"application_name", std::to_string(i)}});
        assert_true(askers.all_read() == (i >= 32));
        assert_false(askers.is_known_reader(startup));
        askers.note_reader(startup);
        assert_true(askers.is_known_reader(startup) || askers.all_read());
    }
}

const SequenceValueSet kKnown{.last = 5, .current = {{16390, 5}, {16391, 4}, {16392, -7}}};

TEST(the_sequence_of_lastval_is_restored_last) {
    const std::string sql = restore_sequences_query(kKnown, SequenceReads::any, false);
    const size_t last = sql.find("(16390::pg_catalog.oid, '5'::pg_catalog.int8)) k");
    assert_true(sql.find("(16391::pg_catalog.oid, '4'") < sql.find("(16392::pg_catalog.oid, '-7'"));
    assert_true(last != std::string::npos && sql.find("(16392") < last);
}

TEST(no_sequence_is_touched_for_lastval) {
    const std::string sql = restore_sequences_query(kKnown, SequenceReads::last, false);
    assert_true(!sql.contains("16390") && !sql.contains("ALTER SEQUENCE"));
}

TEST(only_the_latest_values_are_restored) {
    SequenceValueSet many;
    for (uint32_t sequence = 20000; sequence < 21000; sequence++) {
        many.current.push_back({.sequence = sequence, .value = 1});
    }
    const std::string sql = restore_sequences_query(many, SequenceReads::any, false);
    assert_true(!sql.contains("(20899::") && sql.contains("(20900::"));
}

TEST(the_result_of_a_restore_is_parsed) {
    const auto all = parse_restore_result("\n");
    assert_true(all && all->last && !all->denied && !all->failed && !all->temporary);
    const auto some = parse_restore_result("ddft\n");
    assert_true(some && some->last && some->denied && some->failed && some->temporary);
    assert_false(parse_restore_result("n")->last);
    assert_false(parse_restore_result("x").has_value());
}
