// An outline has all that analysis would find in the long text, however that text arrives.
#include "sql/classifier.h"
#include "sql/ddl_change.h"
#include "sql/outline.h"
#include "sql/sequence_calls.h"
#include "sql/setting_calls.h"
#include "sql/statement_text.h"
#include "unit/classification_text.h"

#include <cstdio>
#include <random>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

// Replaces each # of `part` by a running number, and repeats it until the text has `bytes`.
std::string numbered_parts(std::string_view part, size_t bytes = 80'000) {
    std::string text;
    for (int i = 0; text.size() < bytes; i++) {
        for (const char c : part) {
            text += c == '#' ? std::to_string(i) : std::string(1, c);
        }
    }
    return text;
}

Outline outline_in_steps(const std::string &sql, size_t step = SIZE_MAX) {
    OutlineMaker maker({});
    for (size_t size = step; size < sql.size(); size += step) {
        maker.read(std::string_view(sql).substr(0, size));
    }
    return maker.finish(sql);
}

} // namespace

TEST(an_outline_has_the_one_part_that_differs) {
    const std::string value = "'" + std::string(100, 'v') + "'";
    const std::string fill = " /*" + std::string(300, ' ') + "*/";
    const struct {
        std::string begin, part, other, end;
    } cases[] = {
        {"INSERT INTO t VALUES (1)", ", (#, NULL, " + value + "::text)", ", (1, f(2), DEFAULT)", " RETURNING g(a)"},
        {"INSERT INTO t VALUES (1)", ", ((SELECT a, x, b FROM u))", ", ((SELECT a, b FROM u, x))", ""},
        {"INSERT INTO t VALUES (1)", ", (s.select, $1)", ", (s.f(1), E'\\'')", " ON CONFLICT (a) DO UPDATE SET b = 1"},
        {"SELECT 1 FROM t WHERE a IN (1", ", -#, 'a'::date", ", (SELECT a FROM u FOR UPDATE)", ")"},
        {"SELECT ARRAY[1", ", #", ", pg_advisory_lock(1)", "] FROM t"},
        {"UPDATE t SET a = CASE", " WHEN id = # THEN " + value, " WHEN id = 1 THEN f(1)", " END"},
        {"SELECT 1 FROM t WHERE a", " OR (a = # AND b = '#')", " OR a IN (TABLE u)", ""},
        {"SELECT 1" + fill, ", x" + fill, " FROM t, x", ""},
    };
    for (const auto &[begin, part, other, end] : cases) {
        const std::string many = numbered_parts(part);
        const Outline outline = outline_in_steps(begin + many + other + many + end);
        const std::string few = numbered_parts(part, 3 * part.size());
        const std::string expected = describe(classify_text(begin + few + other + few + end, {}));
        // A worker serves no other client while it parses the outline.
        assert_true(outline.covers == Outline::Covers::grammar && outline.text.size() <= 4096);
        assert_true(describe(classify_text(outline.text, {})) == expected);
        assert_true(outline.text.contains(other));
    }
}

TEST(an_outline_keeps_literals_that_name_something) {
    const std::string rows = numbered_parts(", (nextval('a'), set_config('app.a', '', false), '#')");
    const Outline outline =
        outline_in_steps("INSERT INTO t VALUES (1)" + rows + ", (nextval('b'), set_config('app.a', '', false), '1')" +
                         rows + ", (nextval('a'), set_config('app.a_name_that_is_longer_than_data', '', false), '1')" +
                         rows + ", (nextval('a'), set_config('app.a', '', false), 'now')" + rows);
    std::vector<std::string> sequences = sequences_named(outline.text, {});
    sort_unique(sequences);
    assert_true(sequences == std::vector<std::string>({"a", "b"}));
    assert_int_equal(setting_calls_in(outline.text).sets.size(), 2);
    assert_true(has_now_literal(outline.text));
}

TEST(rows_that_mix_the_same_values_need_no_room) {
    const char *const values[] = {"DEFAULT", "NULL", "-1", "1.5", "'2020-01-01'::date", "CAST($1 AS int)", "now()"};
    std::mt19937 dice(1);
    std::string sql = "INSERT INTO t VALUES (1)";
    while (sql.size() < 500'000) {
        for (int column = 0; column < 12; column++) {
            sql.append(column == 0 ? ", (" : ", ").append(values[dice() % std::size(values)]);
        }
        sql += ")";
    }
    assert_true(outline_in_steps(sql).covers == Outline::Covers::grammar);
}

TEST(repeated_statements_leave_only_their_words) {
    const std::string updates = numbered_parts("UPDATE t SET a = '#' WHERE b = #;");
    const Outline outline = outline_in_steps(updates + "DELETE FROM u;" + updates + "SET app.a = 1;" + updates);
    std::vector<std::string> written = classify_words(outline.text, {}).written;
    sort_unique(written);
    assert_true(outline.covers == Outline::Covers::words);
    assert_true(written == std::vector<std::string>({"t", "u"}));
    assert_true(setting_calls_in(outline.text).sets == std::vector<std::string>({"app.a"}));
}

TEST(an_outline_does_not_depend_on_how_the_text_arrives) {
    const std::string rows = numbered_parts(
        ", (#.5e+1, E'a\\''  \n -- c\n '\\'#', $q$ $ $q$, /* /* */ */ U&'a' <=- \"b\"\"c\"::d, $#, 'a''')", 40'000);
    const std::string ddl = numbered_parts("DROP TABLE t#;", 60'000);
    for (const std::string &sql :
         {"INSERT INTO t VALUES (1)" + rows, ddl + "SET app.a = 1; RESET b; SELECT lastval();" + rows}) {
        const Outline whole = outline_in_steps(sql);
        for (const size_t step : {1, 7, 4096}) {
            const Outline outline = outline_in_steps(sql, step);
            assert_true(outline.text == whole.text && outline.covers == whole.covers && !outline.keeps_state);
        }
    }
}

TEST(an_unread_text_still_shows_what_it_leaves_in_the_session) {
    const std::string ddl = numbered_parts("ALTER TABLE t# ALTER a SET NOT NULL;\n");
    const struct {
        const char *command;
        std::vector<std::string> sets, resets;
        bool keeps_state;
    } cases[] = {
        {"SELECT 'set window.title'", {}, {}, false},
        {"SET SESSION App.\"b\" TO 1", {"app.b"}, {}, false},
        {"SELECT set_config('app.b', 'x', false)", {"app.b"}, {}, false},
        {"/* a comment that is longer than the search looks back */ RESET work_mem", {}, {"work_mem"}, false},
        {"SET TIME ZONE DEFAULT", {}, {"timezone"}, false},
        {"SELECT setseed(0)", {}, {}, true},
        {"SELECT pg_backup_start('a')", {}, {}, true},
        {"DO $$ BEGIN EXECUTE 'SET app.' || a; END $$", {}, {}, true},
    };
    for (const auto &[command, sets, resets, keeps_state] : cases) {
        const Outline outline = outline_in_steps(ddl + command + ";" + ddl);
        const SettingCalls found = setting_calls_in(outline.text.substr(outline.text.find("$unread$")));
        if (found.sets != sets || found.resets != resets || outline.keeps_state != keeps_state) {
            printf("%s\n", command);
            fail();
        }
        assert_true(outline.covers == Outline::Covers::beginning && outline.text.size() <= kLongestRead);
    }
}

TEST(commands_are_found_in_long_arguments) {
    const std::string data = numbered_parts("created offset # create nothing, set it; ");
    std::vector<std::string> names;
    assert_true(add_settings_in_literals("SELECT run('" + data + "'), run(' SET app.a = 1')", names));
    assert_true(names == std::vector<std::string>({"app.a"}));
    assert_false(creates_objects(data.substr(0, 20'000)));
    assert_true(creates_objects(data.substr(0, 20'000) + "\\nCREATE OR REPLACE VIEW"));
}
