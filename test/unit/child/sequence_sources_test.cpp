// From which sequences statements may have drawn, and what is read of their numbers.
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

TEST(what_a_statement_names) {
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

TEST(each_is_added_once) {
    std::string sources = {"\1t\0", 3};
    assert_true(add_sources(sources, {"\1t\0\2t\0", 6}));
    assert_int_equal(sources.size(), 6);
    assert_false(add_sources(sources, std::string(5000, 'x') + '\0'));
    assert_int_equal(sources.size(), 6);
}

TEST(numbers_are_read) {
    const auto saved = read_saved_numbers("0 -5;16390 4;16391 9223372036854775807;16392 ;1 ;");
    assert_true(saved && saved->drawn.last == -5 && saved->drawn.current.size() == 2);
    assert_true(saved->complete && !saved->missing && saved->sequences.size() == 3);
    assert_true(saved->drawn.current[1].sequence == 16391 && saved->drawn.current[1].value == INT64_MAX);
    assert_true(read_saved_numbers("")->drawn.empty() && read_saved_numbers("")->asked == Asked::nothing);
    assert_true(read_saved_numbers("3 ;")->asked == Asked::last && read_saved_numbers("4 ;3 ;")->asked == Asked::any);
    assert_true(read_saved_numbers("0 5;\n")->drawn.last == 5);
    const auto sure = read_sure_numbers("100ms\n4\n5\n", {16390});
    assert_true(sure && sure->drawn.last == 5 && sure->drawn.current[0].value == 4);
    assert_false(read_sure_numbers("100ms\n5\n", {16390}).has_value());
    for (const char *nonsense : {"x", "0", "0 5", "0 5 ;", "16390 99999999999999999999;", "-1 5;"}) {
        assert_false(read_saved_numbers(nonsense).has_value());
    }
}

// The question that fails where nothing was drawn is asked of those alone who have always drawn.
TEST(who_drew_is_trusted_until_it_did_not) {
    SequenceSources sources;
    assert_null(sources.find("t"));
    sources.learn("t", *read_saved_numbers("0 5;16390 5;1 ;"));
    assert_true(sources.find("t")->sure && sources.find("t")->sequences == std::vector<uint32_t>{16390});
    sources.doubt("t");
    assert_false(sources.find("t")->sure);
    sources.forget();
    assert_null(sources.find("t"));
    sources.learn("t", *read_saved_numbers("0 5;16390 5;1 ;"));
    assert_false(sources.find("t")->sure);
    sources.learn("u", *read_saved_numbers("16391 ;1 ;"));
    sources.confirm("u", read_saved_numbers("0 1;16391 1;")->drawn);
    sources.confirm("t", read_saved_numbers("0 5;16390 5;")->drawn);
    assert_true(sources.find("u")->sure && !sources.find("t")->sure);
    sources.learn("computes", *read_saved_numbers("0 5;16390 5;"));
    sources.learn("half", *read_saved_numbers("0 5;16390 5;16391 ;1 ;"));
    assert_false(sources.find("computes")->sure || sources.find("half")->sure);
    sources.learn("none", *read_saved_numbers("1 ;"));
    sources.learn("missing", *read_saved_numbers("1 ;2 ;"));
    assert_true(sources.find("none")->nothing() && !sources.find("missing")->nothing());
}
