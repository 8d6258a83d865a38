// Equal parameter sets are one object while a reference exists; settings as SQL.
#include "child/state/parameter_set.h"

#include <utility>

#include "unit/test.h"

using namespace pgbalancer;

std::string shown(const ParameterSet &set) {
    std::string out;
    for (const auto &entry : set.entries()) {
        out += entry.name + "=" + entry.value + ";";
    }
    return out;
}

TEST(equal_sets_are_interned_once) {
    ParameterSetTable table;
    const ParameterSetRef one = table.intern({{"b", "2"}, {"a", "1"}});
    const ParameterSetRef same = table.intern({{"a", "0"}, {"b", "2"}, {"a", "1"}});
    const ParameterSetRef names_moved = table.intern({{"a", "2"}, {"b", "1"}});
    const ParameterSetRef boundaries_moved = table.intern({{"a", "1b"}, {"", "2"}});
    const ParameterSetRef none = table.empty();
    const std::string text = shown(*one);
    const bool found = one->find("b") != nullptr && *one->find("b") == "2" && one->find("") == nullptr &&
                       one->find("aa") == nullptr && one->find("c") == nullptr;
    assert_string_equal(text.c_str(), "a=1;b=2;");
    assert_true(one == same);
    assert_false(one == names_moved);
    assert_false(one == boundaries_moved);
    assert_true(none == table.intern({}));
    assert_true(none->empty());
    assert_false(none == one);
    assert_true(found);
    assert_int_equal(table.size(), 4);
}

TEST(name_and_value_are_recovered_from_a_statement) {
    const ParameterSet::Entry entries[] = {
        {"work_mem", "1MB"},
        {"a.b", ""},
        {"a", "it's, 'quoted'"},
        {"E'", "E'x'"},
        {"a\\b", "plain"},
        {"plain", "\\'\\\\"},
        {"search_path", "\"A\", 'b\\'"},
        {"x', 'y", "', false)"},
        {"\x95\\", "$q$"},
        {"a$", "\x95\\'$q$$qq"},
    };
    int wrong = 0;
    for (const ParameterSet::Entry &entry : entries) {
        const ParameterSet::Entry back = setting_in_statement(setting_statement(entry.name, entry.value));
        wrong += back.name == entry.name && back.value == entry.value ? 0 : 1;
    }
    assert_int_equal(wrong, 0);
}

TEST(a_set_lives_as_long_as_it_is_held) {
    ParameterSetTable table;
    ParameterSetRef none;
    assert_true(!none);
    size_t sizes[6] = {};
    {
        ParameterSetRef first = table.intern({{"a", "1"}});
        ParameterSetRef copy = first;
        ParameterSetRef moved = std::move(first);
        sizes[0] = table.size();
        copy = table.intern({{"a", "2"}});
        sizes[1] = table.size();
        moved = copy; // the last to hold a=1
        sizes[2] = table.size();
        ParameterSetRef &self = moved;
        moved = self;
        sizes[3] = table.size();
        copy = {};
        sizes[4] = table.size();
    }
    sizes[5] = table.size();
    const size_t expected[6] = {1, 2, 1, 1, 1, 0};
    assert_memory_equal(sizes, expected, sizeof sizes);
}

TEST(a_set_is_derived_by_adding_or_removing_a_setting) {
    ParameterSetTable table;
    const ParameterSetRef start = table.intern({{"m", "1"}});
    const std::pair<ParameterSetRef, const char *> cases[] = {
        {table.with(*start, "a", "2"), "a=2;m=1;"}, {table.with(*start, "z", "2"), "m=1;z=2;"},
        {table.with(*start, "m", "2"), "m=2;"},     {table.without(*start, "m"), ""},
        {table.without(*start, "a"), "m=1;"},
    };
    for (const auto &[set, expected] : cases) {
        const std::string got = shown(*set);
        assert_string_equal(got.c_str(), expected);
    }
    assert_true(table.with(*start, "m", "1") == start);
    const ParameterSetRef changed = table.intern({{"a", "1"}, {"m", "2"}});
    assert_true(table.with(*table.intern({{"a", "1"}, {"m", "1"}}), "m", "2") == changed);
    assert_true(table.without(*start, "other") == start);
    assert_true(table.without(*table.with(*start, "x", ""), "x") == start);
    const std::string unchanged = shown(*start);
    assert_string_equal(unchanged.c_str(), "m=1;");
}

TEST(text_is_quoted) {
    const std::pair<std::string, const char *> cases[] = {
        {quote_literal(""), "''"},
        {quote_literal("it's"), "'it''s'"},
        {quote_literal("a\\b"), "E'a\\\\b'"},
        {quote_literal("\\'; DROP TABLE t; --"), "E'\\\\''; DROP TABLE t; --'"},
        {quote_literal("a\nb"), "'a\nb'"},
        {quote_setting_name("work_mem"), "\"work_mem\""},
        {quote_setting_name("App.user"), "\"App\".\"user\""},
        {quote_setting_name("a\"b; --"), "\"a\"\"b; --\""},
        {quote_setting_name("a.b.c"), "\"a\".\"b\".\"c\""},
        {setting_statement("app.user", "O'Neil \\"),
         "SELECT pg_catalog.set_config('app.user', E'O''Neil \\\\', false)"},
        {setting_statement("a'b", ""), "SELECT pg_catalog.set_config('a''b', '', false)"},
        {without_query(setting_statement("App.user", "O'Neil, \\")), "SET \"App\".\"user\" TO E'O''Neil, \\\\'"},
        {without_query("SET a = 'b'"), "SET a = 'b'"},
        {without_query(reset_statement("a.b")), "SELECT pg_catalog.set_config('a.b', NULL, false)"},
        {without_query(setting_statement("a..b", "1")), "SELECT pg_catalog.set_config('a..b', '1', false)"},
        {without_query(setting_statement("a." + std::string(64, 'b'), "1")).substr(0, 6), "SELECT"},
        {without_query(setting_statement("Search_Path", "a, b")),
         "SELECT pg_catalog.set_config('Search_Path', 'a, b', false)"},
    };
    for (const auto &[got, expected] : cases) {
        assert_string_equal(got.c_str(), expected);
    }
}

TEST(a_difference_has_only_the_needed_statements) {
    struct Case {
        ParameterSet::Entries from, to;
        const char *sql;
    };
    const Case cases[] = {
        {{}, {}, ""},
        {{{"a", "SET a = 1"}}, {{"a", "SET a = 1"}}, ""},
        {{}, {{"a", "SET a = 1"}}, "SET a = 1"},
        {{{"a", "SET a = 1"}}, {}, "RESET \"a\""},
        {{{"a", "SET a = 1"}}, {{"a", "SET a TO 1"}}, "SET a TO 1"},
        {{{"a", "SET a = 1"}, {"x.y", "SET x.y = 1"}, {"m", "SET m = 1"}},
         {{"m", "SET m = 1"}, {"b", "SET b = 2 -- the b"}, {"c", "SET c = 3"}},
         "RESET \"a\";\nRESET \"x\".\"y\";\nSET b = 2 -- the b;\nSET c = 3"},
        // Time-outs and the search_path first; how text is read is no part of it.
        {{{"a", "SET a = 1"}, {"statement_timeout", "SET statement_timeout = 1"}},
         {{"b", "SET b = 1"},
          {"client_encoding", "SET client_encoding = 'LATIN1'"},
          {"search_path", "SET search_path = s"}},
         "RESET \"statement_timeout\";\nSET search_path = s;\nRESET \"a\";\nSET b = 1"},
    };
    ParameterSetTable table;
    for (const Case &c : cases) {
        const std::string got = settings_difference(*table.intern(c.from), *table.intern(c.to), SettingsPart::others);
        assert_string_equal(got.c_str(), c.sql);
    }
    const std::string reading = settings_difference(
        *table.intern({{"standard_conforming_strings", "SET standard_conforming_strings = off"}, {"a", "SET a = 1"}}),
        *table.intern({{"client_encoding", "SET client_encoding = 'LATIN1'"}}), SettingsPart::reading);
    assert_string_equal(reading.c_str(), "RESET \"standard_conforming_strings\";\nSET client_encoding = 'LATIN1'");
}

TEST(the_default_isolation_is_recognized) {
    ParameterSetTable table;
    const auto isolation = [&table](const char *statement) {
        return table.intern({{"default_transaction_isolation", statement}})->default_isolation();
    };
    assert_true(table.empty()->default_isolation() == TransactionIsolation::unspecified);
    assert_true(isolation("SET default_transaction_isolation = 'Read Committed'") ==
                TransactionIsolation::read_committed);
    assert_true(isolation("SET default_transaction_isolation TO \"read uncommitted\"") ==
                TransactionIsolation::read_committed);
    assert_true(isolation("set DEFAULT_TRANSACTION_ISOLATION to 'repeatable read'") ==
                TransactionIsolation::repeatable_read);
    assert_true(isolation("SET default_transaction_isolation = serializable") == TransactionIsolation::serializable);
    // Where it is not clear, the highest.
    assert_true(isolation("SET default_transaction_isolation = U&'s!0065rializable' UESCAPE '!'") ==
                TransactionIsolation::serializable);
    assert_true(isolation("SET default_transaction_isolation = serializable -- not committed") ==
                TransactionIsolation::serializable);
}

TEST(a_search_path_is_known_only_if_all_its_names_are_plain) {
    const std::pair<std::string, std::string> cases[] = {
        {"SET search_path = a, B, \"C-d\", 'E' ;", "a b C-d E "},
        {"set session SEARCH_PATH to \"$user\",public", "$user public "},
        {setting_statement("search_path", "\"$user\", A, \"B\""), "$user a B "},
        {unconverted_setting_statement("search_path", "a,b"), "a b "},
        {setting_statement("search_path", "'a'"), ""},
        {setting_statement("search_path", "a, \"\""), ""},
        {setting_statement("search_path", std::string(64, 'a')), ""},
        {reset_statement("search_path"), ""},
        {"SET search_path = 'a, b'", ""},
        {"SET search_path = $$a$$", ""},
        {"SET search_path = a--b", ""},
        {"SET search_path = 007", ""},
        {"SET search_path = a, U&\"\\0062\"", ""},
        {"/* search_path = a */ SET search_path = b", ""},
        {"SET SCHEMA 'a'", ""},
    };
    ParameterSetTable table;
    for (const auto &[statement, expected] : cases) {
        std::string names;
        const ParameterSetRef settings = table.intern({{"search_path", statement}});
        for (const std::string &schema : settings->schemas()) {
            names += schema + ' ';
        }
        assert_string_equal(names.c_str(), expected.c_str());
    }
}
