"""An expression goes to the same node inside a function as in a statement, however the function is declared."""

import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.freshness import SETTINGS, await_release, await_standby, read
from support.paths import postgres_major
from support.raw_client import connected

pytestmark = pytest.mark.pooler_only

SCHEMA = """
CREATE TABLE plain AS SELECT 1 AS n, 2 AS age;
CREATE UNLOGGED TABLE fleeting AS SELECT 1 AS n;
CREATE SEQUENCE numbers;
CREATE VIEW moment AS SELECT 'now'::text::timestamptz AS at;
CREATE FUNCTION changing() RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION changing_with(int) RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION last_of(sequence text, OUT n bigint) STABLE LANGUAGE plpgsql
    AS $$BEGIN EXECUTE format('SELECT last_value FROM %I', sequence) INTO n; END$$;
SELECT lo_from_bytea(4711, 'text');
"""
# By expression: its node outside a transaction block, and inside.
NODES = dict.fromkeys(["lower('A')", "(SELECT age FROM plain)", "current_setting('search_path')"], ["standby", "standby"])
NODES |= dict.fromkeys(["now()", "current_date", "age(date '2000-01-01')", "(TABLE moment)"], ["standby", "primary"])
NODES |= dict.fromkeys(
    [
        "lo_get(4711)", "(SELECT last_value + 0 FROM numbers)", "pg_try_advisory_xact_lock(1)", "random()", "pg_conf_load_time()",
        "(SELECT n FROM fleeting)", "(SELECT count(*) FROM pg_replication_slots)", "current_setting('port')", "changing()",
        "last_of('num' || 'bers')", "(1).changing_with", "(1).pg_try_advisory_xact_lock",
    ],
    ["primary", "primary"],
)  # fmt: skip
DEFINITIONS = [
    "STABLE LANGUAGE sql AS $$SELECT ({expression})::text$$",
    "IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN {expression}; END$$",
    "STABLE LANGUAGE sql AS $$SELECT {inner}()$$",
] + ["STABLE RETURN ({inner}())"] * (postgres_major() >= 14)


def test_a_function_goes_where_its_expression_goes(session_directory, pair):
    with pair.database("functions") as dbname:
        script, expected = SCHEMA, dict(NODES)
        for number, expression in enumerate(NODES):
            for form, definition in enumerate(DEFINITIONS):
                body = definition.format(expression=expression, inner=f"f{number}_0")
                script += f"CREATE FUNCTION f{number}_{form}() RETURNS text {body};"
                expected[f"f{number}_{form}() /* {expression} */"] = NODES[expression]
        pair.primary.query(script, dbname=dbname, user="app")
        pair.await_replay()
        balancer = PgBalancer(session_directory, pair, **SETTINGS)
        try:
            with connected(balancer, dbname, options="-c pgbalancer.report_route=on") as client:
                await_standby(client, "TABLE plain")
                assert {expression: nodes_of(client, f"SELECT {expression}") for expression in expected} == expected
        finally:
            balancer.stop()


def assert_nodes(session_directory, pair, script, expected):
    with pair.database("stored") as dbname:
        pair.primary.query(SCHEMA + script, dbname=dbname, user="app")
        pair.await_replay()
        balancer = PgBalancer(session_directory, pair, **SETTINGS)
        try:
            with connected(balancer, dbname, options="-c pgbalancer.report_route=on -c app.tenant=a") as client:
                await_standby(client, "TABLE plain")
                assert {sql: nodes_of(client, sql)[0] for sql in expected} == expected
        finally:
            balancer.stop()


def test_a_stored_expression_that_shows_a_setting_of_the_node_needs_the_primary(session_directory, pair):
    arguments = dict.fromkeys(["'app.tenant'", "'app.other', true", "'app.' || user, true", "'TimeZone'", "'role'::varchar"], "standby")
    arguments |= dict.fromkeys(["'port'", "'transaction_read_only', true", "'po' || 'rt'", "lower('PORT')"], "primary")
    script, expected = "", {}
    for number, (argument, node) in enumerate(arguments.items()):
        call = f"current_setting('app.tenant') || current_setting({argument})"
        script += f"""CREATE VIEW v{number} AS SELECT {call} AS value;
            CREATE TABLE t{number} (); CREATE POLICY p ON t{number} USING ({call} <> '');"""
        reads = [f"TABLE v{number}", f"TABLE t{number}"]
        if postgres_major() >= 14:
            script += f"CREATE FUNCTION f{number}() RETURNS text STABLE RETURN {call};"
            reads.append(f"SELECT f{number}()")
        expected |= {f"{sql} /* {argument} */": node for sql in reads}
    assert_nodes(session_directory, pair, script, expected)


def test_a_cast_that_is_bound_to_its_node_needs_the_primary(session_directory, pair):
    script, expected = "", {}
    for name, value, node in ("bound", "pg_backend_pid()", "primary"), ("free", "1", "standby"):
        script += f"""CREATE TYPE {name} AS ENUM ('x'); CREATE TABLE of_{name} AS SELECT 'x'::{name} AS value;
            CREATE FUNCTION number({name}) RETURNS int STABLE LANGUAGE sql AS 'SELECT {value}';
            CREATE CAST ({name} AS int) WITH FUNCTION number({name});"""
        expected |= dict.fromkeys([f"SELECT 'x'::{name}::int", f"SELECT value::int FROM of_{name}"], node)
    assert_nodes(session_directory, pair, script, expected)


# By function: its arguments, and a body that opens the cursor "c".
CURSORS = {
    "declared": ("", "DECLARE c refcursor := 'c'; BEGIN OPEN c FOR TABLE plain; RETURN c; END"),
    "bound": ("", "DECLARE c CURSOR FOR TABLE plain; BEGIN c := 'c'; IF true THEN OPEN c; END IF; RETURN 'c'; END"),
    "passed": ("refcursor DEFAULT 'c'", "BEGIN OPEN $1 FOR TABLE plain; RETURN $1; END"),
    "nested": ("", "BEGIN RETURN declared(); END"),
}


def test_a_cursor_that_a_function_opens_can_be_fetched(session_directory, pair):
    with pair.database("cursors") as dbname:
        script = SCHEMA + "CREATE FUNCTION state() RETURNS text STABLE LANGUAGE sql AS $$SELECT 'open' AS open$$;"
        for name, (arguments, body) in CURSORS.items():
            script += f"CREATE FUNCTION {name}({arguments}) RETURNS refcursor STABLE LANGUAGE plpgsql AS $${body}$$;"
        pair.primary.query(script, dbname=dbname, user="app")
        pair.await_replay()
        balancer = PgBalancer(session_directory, pair, **SETTINGS)
        try:
            with connected(balancer, dbname, options="-c pgbalancer.report_route=on") as client:
                await_standby(client, "TABLE plain")
                assert nodes_of(client, "SELECT state()") == ["standby", "standby"]
                for name in CURSORS:
                    await_release(client, f"SELECT {name}()")
                    client.rows("BEGIN")
                    assert client.value(f"SELECT {name}()") == "c"
                    assert client.rows("FETCH c") == [[b"1", b"2"]], name
                    client.rows("COMMIT")
        finally:
            balancer.stop()


def nodes_of(client, sql):
    await_release(client, sql)
    outside = read(client, fe.query(sql))
    client.rows("BEGIN")
    inside = read(client, fe.query(sql))
    client.rows("COMMIT")
    assert outside.reason not in ("retried", "refused by a standby"), sql
    return [outside.role, inside.role]
