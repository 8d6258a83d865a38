// Which texts change the schema under a strong lock, and how many of their statements can be repeated.
#include "sql/classifier.h"

#include <initializer_list>

#include "unit/test.h"

using namespace pgbalancer;

void expect_repeatable(int expected, std::initializer_list<const char *> texts) {
    for (const char *sql : texts) {
        const Classification what = classify_text(sql, {});
        if (what.kind == StatementKind::unknown || what.repeatable_statements != expected) {
            fail_msg("%s: kind %d, %d statements", sql, static_cast<int>(what.kind), what.repeatable_statements);
        }
    }
}

TEST(schema_changes_that_stop_readers_or_writers_are_repeatable) {
    expect_repeatable(1, {
                             "ALTER TABLE t ADD c int DEFAULT length(now()::text)",
                             "ALTER TABLE t ALTER c SET DEFAULT nextval('s')",
                             "ALTER TABLE t VALIDATE CONSTRAINT k, DROP c",
                             "ALTER TABLE t DETACH PARTITION p",
                             "ALTER TABLE t RENAME TO u",
                             "ALTER TABLE t RENAME c TO d",
                             "ALTER TABLE t SET SCHEMA s",
                             "DROP TABLE IF EXISTS t, u",
                             "DROP INDEX i",
                             "DROP TRIGGER g ON t",
                             "DROP SCHEMA s CASCADE",
                             "CREATE UNIQUE INDEX ON t (lower(c))",
                             "CREATE TRIGGER g AFTER INSERT ON t EXECUTE FUNCTION f()",
                             "CREATE POLICY p ON t USING (f(c))",
                             "CREATE OR REPLACE VIEW v AS SELECT f()",
                             "CREATE TABLE t (c int REFERENCES u)",
                             "CREATE TABLE t (c int, FOREIGN KEY (c) REFERENCES u)",
                             "CREATE TABLE p PARTITION OF t DEFAULT",
                         });
}

TEST(a_text_is_repeatable_up_to_its_first_statement_that_may_read_rows) {
    expect_repeatable(1,
                      {
                          "ALTER TABLE t ALTER c TYPE bigint; ALTER TABLE u ADD c int",
                          "ALTER TABLE t ADD c int CONSTRAINT k REFERENCES u DEFERRABLE; SET CONSTRAINTS k IMMEDIATE",
                          "ALTER TABLE t ADD c int; UPDATE t SET c = 1",
                          "DROP TABLE u; TRUNCATE t; ALTER TABLE t ADD c int",
                      });
    expect_repeatable(2, {
                             "SET CONSTRAINTS k IMMEDIATE; ALTER TABLE t DROP CONSTRAINT k",
                             "CREATE TABLE IF NOT EXISTS t (c int); CREATE INDEX ON t (c); ALTER TABLE u ADD c int",
                         });
    expect_repeatable(
        4, {"CREATE TABLE t (c int); CREATE INDEX ON t (c); COMMENT ON TABLE t IS 'x'; ALTER TABLE u ADD c int"});
}

TEST(other_statements_take_no_strong_lock_or_commit_inside_or_change_no_schema) {
    expect_repeatable(0, {
                             "SELECT * FROM t FOR UPDATE",
                             "UPDATE t SET c = 1",
                             "TRUNCATE t",
                             "LOCK t",
                             "LOCK t IN SHARE MODE",
                             "LOCK t NOWAIT",
                             "ALTER TABLE t VALIDATE CONSTRAINT k",
                             "ALTER INDEX i RENAME TO j",
                             "ALTER FUNCTION f RENAME TO g",
                             "DROP FUNCTION f",
                             "CREATE TABLE t (c int PRIMARY KEY)",
                             "CREATE VIEW v AS SELECT 1",
                             "CREATE TABLE t (c int); GRANT ALL ON t TO r",
                             "CREATE INDEX CONCURRENTLY ON t (c)",
                             "DROP INDEX CONCURRENTLY i",
                             "ALTER TABLE t DETACH PARTITION p CONCURRENTLY",
                             "ALTER TABLE t DETACH PARTITION p FINALIZE",
                             "REFRESH MATERIALIZED VIEW v",
                             "REFRESH MATERIALIZED VIEW CONCURRENTLY v",
                             "REINDEX TABLE t",
                             "VACUUM FULL t",
                             "DO 'BEGIN ALTER TABLE t ADD c int; END'",
                         });
}

TEST(a_text_that_may_run_code_or_commit_before_its_locks_is_not_repeatable) {
    expect_repeatable(0, {
                             "ALTER TABLE t ALTER c TYPE int USING f(c)",
                             "ALTER TABLE t ADD c int UNIQUE REFERENCES u",
                             "ALTER TABLE t ADD c bool DEFAULT pg_try_advisory_lock(1)",
                             "BEGIN; ALTER TABLE t ADD c int; COMMIT",
                             "INSERT INTO u VALUES (1); ALTER TABLE t ADD c int",
                             "SET lock_timeout = 5; ALTER TABLE t ADD c int",
                             "ALTER TABLE t ADD c int; SET LOCAL lock_timeout = 5",
                             "TRUNCATE u; ALTER TABLE t ADD c int",
                             "LOCK t; ALTER TABLE t ADD c int",
                         });
}
