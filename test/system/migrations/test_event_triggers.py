"""schema_change_wait in a database with event triggers: it works if an attempt is safe to repeat, and otherwise the advice says why not."""

import pytest

from support import frontend
from support.advice import Adviser
from support.freshness import await_lock_wait
from support.raw_client import connected
from support.schema_changes import OUTLASTS_AN_ATTEMPT, blocked_change
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ALTER = "ALTER TABLE items ADD note text"


def function(name: str, body: str, returns: str = "event_trigger") -> str:
    return f"CREATE FUNCTION {name}() RETURNS {returns} SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;"


def trigger(body: str, event: str = "ddl_command_end") -> str:
    return function("watch", body) + f"CREATE EVENT TRIGGER watcher ON {event} EXECUTE FUNCTION watch();"


HANDLER = "NULL; EXCEPTION WHEN OTHERS THEN NULL"
# An exception handler that no event trigger can reach must not matter.
SETUP = "CREATE TABLE items (id int); CREATE TABLE audit (id serial, tag text); CREATE SEQUENCE runs;"
SETUP += function('"Catches"', HANDLER, "void")
AUDIT = "INSERT INTO audit (tag) VALUES (tg_tag)"
AFTER_DDL = ["BEGIN", "CREATE TABLE made (id int)"]

# The trigger, the client's earlier statements, the statement, and the rows of `audit` afterwards.
REPEATED = {
    "a notification, as of PostgREST": (trigger("NOTIFY pgrst, 'reload schema'"), [], ALTER, []),
    "a counter of versions, as of Supabase": (trigger("PERFORM nextval('runs')"), AFTER_DDL, ALTER, []),
    "an audit table": (trigger(AUDIT), AFTER_DDL, ALTER, ["CREATE TABLE", "ALTER TABLE"]),
    "an audit table before the lock": (trigger(AUDIT, "ddl_command_start"), ["BEGIN"], ALTER, ["ALTER TABLE"]),
    "an audit table between statements": (trigger(AUDIT), [], f"CREATE TABLE made (); {ALTER}", ["CREATE TABLE", "ALTER TABLE"]),
    "an audit table for drops": (trigger(AUDIT, "sql_drop"), [], "DROP TABLE items", ["DROP TABLE"]),
    "an audit table for rewrites": (trigger(AUDIT, "table_rewrite"), [], "ALTER TABLE items ALTER id TYPE bigint", ["ALTER TABLE"]),
    "a handler for another error": (trigger(f"{AUDIT}; EXCEPTION WHEN unique_violation THEN NULL"), [], ALTER, ["ALTER TABLE"]),
    "a handler for other commands": (trigger(HANDLER, "ddl_command_end WHEN TAG IN ('CREATE TABLE', 'DROP EXTENSION')"), [], ALTER, []),
}
CATCHING_ROW_TRIGGER = function("on_row", 'PERFORM "Catches"(); RETURN NULL', "trigger")
CATCHING_ROW_TRIGGER += "CREATE TRIGGER on_row AFTER INSERT ON audit EXECUTE FUNCTION on_row();"
COMPILED = "CREATE FUNCTION sends() RETURNS int LANGUAGE internal AS 'pg_backend_pid';"
# The trigger, and the end of the advice's reason.
NOT_REPEATED = {
    "a handler": (trigger(HANDLER, "ddl_command_end WHEN TAG IN ('ALTER TABLE')"), "public.watch, which can catch a lock timeout"),
    "a handler behind the audit table": (CATCHING_ROW_TRIGGER + trigger(AUDIT), 'public."Catches", which can catch a lock timeout'),
    "a session's lock": (trigger("PERFORM pg_advisory_lock(1)", "ddl_command_start"), "public.watch, which uses advisory_lock"),
    "a counter before the lock": (trigger("PERFORM nextval('runs')", "ddl_command_start"), "public.watch, which uses nextval"),
    "compiled code, such as dblink": (COMPILED + trigger("PERFORM public.sends()"), "public.sends, which is written in C"),
}


@pytest.fixture
def run(cluster, dbname):
    cluster.primary.query(SETUP, dbname=dbname, user="app")
    return lambda sql: cluster.primary.query(sql, dbname=dbname)


@pytest.mark.parametrize("name", REPEATED)
def test_readers_pass_and_the_trigger_counts_once(cluster, dbname, balancer, raw, run, name):
    setup, earlier, statement, audited = REPEATED[name]
    run(setup)
    client = raw(balancer)
    for sql in earlier:
        client.rows(sql)
    with blocked_change(client, statement, cluster.primary, dbname, "SELECT FROM items"):
        assert run("SELECT count(*) FROM items") == [(0,)]
    client.rows("COMMIT")
    assert [tag for (tag,) in run("SELECT tag FROM audit ORDER BY id")] == audited


def test_a_trigger_that_waits_for_a_lock_does_not_fail(cluster, dbname, balancer, raw, run):
    run(trigger(AUDIT))
    with blocked_change(raw(balancer), ALTER, cluster.primary, dbname, "LOCK audit"):
        pass
    assert run("SELECT tag FROM audit") == [("ALTER TABLE",)]


@pytest.mark.parametrize("name", NOT_REPEATED)
def test_the_advice_names_code_that_is_not_repeated(cluster, dbname, make_balancer, raw, run, name):
    setup, reason = NOT_REPEATED[name]
    run(setup)
    balancer = make_balancer(num_init_children=1)
    client, adviser = raw(balancer), Adviser(balancer, dbname)
    [advice] = await_condition(lambda: client.rows("SELECT count(*) FROM items") and adviser.advice("schema_change_wait"))
    assert f"is off in {dbname}, because the event trigger watcher can run the function {reason}." in advice["finding"]

    with connected(cluster.primary, dbname) as reader:
        reader.rows("BEGIN; SELECT FROM items")
        client.send(frontend.extended(ALTER) + frontend.sync())
        await_lock_wait(cluster.primary, OUTLASTS_AN_ATTEMPT)
    assert [message.kind for message in client.receive_ready() if message.kind in b"CEN"] == [b"C"]

    client = raw(balancer, user="postgres")
    client.rows("DROP EVENT TRIGGER watcher")
    await_condition(lambda: client.rows("SELECT count(*) FROM items") and not adviser.advice("schema_change_wait"))
