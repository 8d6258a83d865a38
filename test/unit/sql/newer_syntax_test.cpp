// The syntax of PostgreSQL 16 to 18: no function, relation, lock or write is missed. An older grammar gives `unknown`.
#include "sql/classifier.h"
#include "sql/parsed_commands.h"

#include <algorithm>
#include <cstdio>
#include <string>

#include "unit/classification_text.h"
#include "unit/test.h"

using namespace pgbalancer;

struct NewerCase {
    int since; // the first grammar that has the syntax
    const char *sql;
    const char *expected; // as describe() puts it
};

const NewerCase kNewerCases[] = {
    {16, "SELECT * FROM (SELECT f(a) FROM t), (VALUES (g(1)))", "read F:f,g R:t"},
    {16, "SELECT * FROM (SELECT * FROM t FOR UPDATE)", "write Locks R:t"},
    {16, "SELECT JSON_OBJECT(('a'::text) VALUE f(a), g(b): c ABSENT ON NULL RETURNING jsonb) FROM t", "read F:f,g R:t"},
    {16, "SELECT JSON_OBJECT('a': nextval('s') FORMAT JSON RETURNING d)", "write PinSequence Volatile T:d"},
    {16, "SELECT JSON_ARRAY(f(1), (TABLE t) NULL ON NULL RETURNING d)", "read F:f R:t T:d"},
    {16, "SELECT JSON_ARRAY(SELECT f(a) FROM t FOR SHARE RETURNING d)", "write Locks F:f R:t T:d"},
    {16, "SELECT JSON_ARRAYAGG(f(a) ORDER BY g(b) RETURNING d) FILTER (WHERE h(c)) OVER (PARTITION BY i(e)) FROM t",
     "read F:f,g,h,i R:t T:d"},
    {16, "SELECT JSON_OBJECTAGG(f(a): g(b) WITH UNIQUE RETURNING d) FILTER (WHERE h(c)) OVER (ORDER BY i(e)) FROM t",
     "read F:f,g,h,i R:t T:d"},
    {16, "SELECT f(a) IS JSON OBJECT WITH UNIQUE KEYS, (TABLE t) IS NOT JSON", "read F:f R:t"},
    {16, "SELECT XMLSERIALIZE(DOCUMENT f(a) AS d INDENT)", "read F:f T:d"},
    {16, "CREATE TABLE pg_temp.t (a text STORAGE EXTERNAL)", "ddl PinTempObject Ddl"},
    {16, "GRANT a TO b WITH INHERIT FALSE, SET TRUE", "ddl Ddl"},
    {17, "SELECT JSON(f(a) WITH UNIQUE KEYS), JSON_SCALAR(g(b)), JSON_SERIALIZE(h(c) RETURNING d)", "read F:f,g,h T:d"},
    {17, "SELECT JSON_EXISTS(f(a), g(b) PASSING h(c) AS x TRUE ON ERROR)", "read F:f,g,h"},
    {17, "SELECT JSON_VALUE(a, '$' RETURNING d DEFAULT f(1) ON EMPTY DEFAULT g(2) ON ERROR)", "read F:f,g T:d"},
    {17, "SELECT JSON_QUERY((TABLE t), '$' PASSING pg_advisory_lock(1) AS x WITH WRAPPER)",
     "write PinAdvisoryLock Volatile R:t"},
    {17,
     "SELECT * FROM JSON_TABLE((TABLE t), '$' AS p PASSING f(1) AS x COLUMNS (n FOR ORDINALITY, a d PATH '$' DEFAULT "
     "g(1) ON EMPTY, NESTED '$' COLUMNS (b e EXISTS, c int DEFAULT h(1) ON ERROR)) ERROR ON ERROR) j",
     "read F:f,g,h R:t T:d,e"},
    {17, "SELECT f(a) AT LOCAL, now() AT LOCAL", "read Now F:f"},
    {17, "MERGE INTO t USING s ON a = b WHEN MATCHED THEN DELETE RETURNING merge_action(), f(a), (TABLE u)",
     "write writes F:f R:s,t,u"},
    {17, "MERGE INTO t USING s ON true WHEN NOT MATCHED BY SOURCE AND f(a) THEN UPDATE SET a = g(1)",
     "write writes F:f,g R:s,t"},
    {17, "WITH w AS (MERGE INTO t USING s ON true WHEN MATCHED THEN DELETE RETURNING *) TABLE w",
     "write writes R:s,t,w"},
    {17, "COPY (MERGE INTO t USING s ON true WHEN MATCHED THEN DELETE RETURNING *) TO STDOUT", "copy_to writes R:s,t"},
    {15, "COPY t FROM STDIN (FORMAT csv, ON_ERROR ignore, FORCE_NULL *, DEFAULT 'x')", "copy_from writes R:t"},
    {17, "ALTER TABLE t ALTER a SET EXPRESSION AS (f(b))", "ddl Ddl writes F:f R:t"},
    {18, "INSERT INTO t VALUES (1) RETURNING WITH (OLD AS o, NEW AS n) f(o.a), (TABLE u)", "write writes F:f R:t,u"},
    {18, "UPDATE t SET a = 1 RETURNING WITH (OLD AS o) setval('s', o.a)", "write PinSequence Volatile writes R:t"},
    {18, "DELETE FROM t RETURNING WITH (OLD AS o) o.a::d", "write writes R:t T:d"},
    {18, "ALTER TABLE t ADD a int GENERATED ALWAYS AS (b + 1) VIRTUAL", "ddl Ddl writes R:t"},
    {18, "ALTER TABLE t ADD FOREIGN KEY (a, PERIOD b) REFERENCES u (a, PERIOD b) NOT ENFORCED", "ddl Ddl writes R:t,u"},
    {18, "VACUUM ONLY t", "write Opaque commits R:t"},
};

TEST(newer_syntax_hides_nothing) {
    int wrong = 0;
    for (const NewerCase &each : kNewerCases) {
        const std::string found = describe(classify_text(each.sql, {}));
        if (found != (grammar_version() >= each.since ? each.expected : describe(classify_unparsed("")))) {
            printf("%s\n  is %s\n", each.sql, found.c_str());
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(a_newer_key_word_may_be_a_users_function_or_relation_on_an_older_server) {
    for (const std::string call :
         {"json(a)", "json_array(a)", "json_arrayagg(a)", "json_exists(a, b)", "json_object()", "json_query(a, b)",
          "json_scalar(a)", "json_serialize(a)", "json_value(a, b)", "merge_action()"}) {
        if (std::ranges::count(classify_text("SELECT " + call, {}).builtins, call.substr(0, call.find('('))) != 1) {
            fail_msg("%s", call.c_str());
        }
    }
    assert_int_equal(std::ranges::count(classify_text("SELECT * FROM system_user", {}).relations, "system_user"), 1);
}

TEST(system_user_is_bound_to_its_node) {
    assert_int_equal(classify_text("SELECT SYSTEM_USER", {}).effects, grammar_version() >= 16 ? kNodeBound : kNoEffect);
}

TEST(newer_parts_of_alter_table_have_their_locks) {
    const struct {
        int since;
        const char *part;
        int repeatable; // 1 if the part takes a strong lock
    } parts[] = {
        {17, "ALTER a SET EXPRESSION AS (b + 1)", 1},
        {17, "ALTER a SET STATISTICS DEFAULT", 0},
        {17, "SET ACCESS METHOD DEFAULT", 1},
        {18, "ADD CONSTRAINT k NOT NULL a NOT VALID", 1},
        {18, "ALTER CONSTRAINT k ENFORCED", 1},
        {18, "ALTER CONSTRAINT k NO INHERIT", 1},
        {18, "ADD UNIQUE (a, b WITHOUT OVERLAPS)", 1},
        {18, "ADD UNIQUE (a, b WITHOUT OVERLAPS), ADD FOREIGN KEY (c) REFERENCES u", 0}, // builds the index first
    };
    for (const auto &[since, part, repeatable] : parts) {
        const Classification what = classify_text(std::string("ALTER TABLE t ") + part, {});
        const bool parsed = grammar_version() >= since;
        if ((what.kind == StatementKind::ddl) != parsed || what.repeatable_statements != (parsed ? repeatable : 0) ||
            what.evaluates_nothing) {
            fail_msg("%s", part);
        }
    }
}

TEST(a_new_expression_of_a_generated_column_runs_the_tables_checks) {
    assert_int_equal(classify_text("ALTER TABLE t ALTER a SET EXPRESSION AS (1)", {}).rechecks_rows,
                     grammar_version() >= 17);
}

TEST(unicode_escapes_are_parsed_in_strings_and_after_as) {
    const auto described = [](const char *sql) { return describe(classify_text(sql, {})); };
    assert_true(described("SELECT U&'!0061' UESCAPE '!', U&'b' uescape '*', f(1)") == "read F:f");
    assert_true(described(R"(SELECT 1 AS U&"\0061", CAST(f(1) AS u&"*0064" UESCAPE '*'))") == "read F:f T:d");
    assert_true(classify_text(R"(SELECT 1 AS a, U&"\0066"(1))", {}).kind == StatementKind::unknown);
}
