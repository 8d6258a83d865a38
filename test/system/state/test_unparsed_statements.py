"""A query or row change that the grammar cannot read is judged by its words. No grammar is given a text with TOO_DEEP."""

import contextlib

import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.catalog_queries import TOO_DEEP, reporting_client, route_of
from support.holding_proxy import HoldingProxy
from support.raw_client import connected
from support.waiting import await_catalog, await_condition

pytestmark = pytest.mark.pooler_only

SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1); CREATE TABLE resting (n int);
    CREATE SCHEMA other; CREATE TABLE numbered (id serial, n int); CREATE TABLE other.numbered (id int GENERATED ALWAYS AS IDENTITY, n int);
    CREATE FUNCTION doubled(int) RETURNS int LANGUAGE sql AS 'SELECT 2 * $1';
    CREATE FUNCTION setter(int DEFAULT 0, int DEFAULT 0) RETURNS int LANGUAGE plpgsql AS $$BEGIN SET work_mem = '7MB'; RETURN 1; END$$;
    CREATE FUNCTION run(text) RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE $1; END$$;
    CREATE VIEW setting_view AS SELECT setter();
    CREATE TABLE setting_table (a int, b int DEFAULT setter());
    CREATE DOMAIN setting_domain AS int CHECK (setter() = 1);
    CREATE OPERATOR ### (LEFTARG = int, RIGHTARG = int, FUNCTION = setter);
"""
READ = f"SELECT doubled(n) FROM t AS x (id, n) WHERE id IN ({TOO_DEEP})"
WRITE = f"UPDATE t SET n = n + 1 WHERE id = {TOO_DEEP}"
NEWER = [
    "SELECT JSON_OBJECT((('a')::text) VALUE n RETURNING JSONB) FROM t WHERE id = 1",
    "SELECT n::text IS JSON, now() AT LOCAL FROM (SELECT n FROM t)",
    "SELECT a FROM JSON_TABLE('[1]', '$[*]' COLUMNS (a int PATH '$'))",
    "MERGE INTO t USING resting ON true WHEN NOT MATCHED BY SOURCE THEN UPDATE SET n = 2 RETURNING merge_action()",
    "UPDATE t SET n = n + 1 RETURNING WITH (OLD AS before) before.n",
]


@pytest.fixture
def clients(one_server, cluster, dbname):
    """Two sessions that share one server connection."""
    cluster.primary.query(SCHEMA, dbname=dbname, user="app")
    with connected(one_server, dbname) as caller, connected(one_server, dbname) as other:
        await_catalog(caller, "t")
        yield caller, other


@pytest.mark.parametrize("statements", [[READ, WRITE], pytest.param(NEWER, marks=pytest.mark.since_postgres(18))], ids=["deep", "newer"])
def test_harmless_words_cause_no_probe(clients, statements):
    client, _ = clients
    before = client.rows("SHOW POOL_PROBES")
    for sql in statements:
        client.rows(sql)
        assert sqlstates(client.ask(fe.extended(sql), fe.sync())) == []
    assert sqlstates(client.query("SELECT FROM FROM")) == ["42601"]
    assert client.rows("SHOW POOL_PROBES") == before


def test_state_behind_a_word_belongs_to_its_session(clients):
    caller, other = clients
    ways = [
        f"SELECT setter({TOO_DEEP})",
        f"SELECT {TOO_DEEP} FROM public.setting_view",
        f"SELECT {TOO_DEEP} ### 2",
        f"SELECT {TOO_DEEP}::setting_domain",
        f"SELECT {TOO_DEEP}.setter",
        f"SELECT {TOO_DEEP}, set_config('work_mem', '7MB', false)",
        f"WITH i AS (INSERT INTO setting_table (a) VALUES ({TOO_DEEP})) SELECT",
        f"SELECT {TOO_DEEP}; SET work_mem = '7MB'",
    ]
    for sql in ways:
        caller.rows(sql)
        assert (other.value("SHOW work_mem"), caller.value("SHOW work_mem")) == ("4MB", "7MB"), sql.replace(TOO_DEEP, "1")
        caller.rows("RESET work_mem")
    assert caller.rows(f"EXPLAIN ROUTE {ways[0]}")[0][5] == b"function public.setter"
    assert caller.rows(f"EXPLAIN ROUTE SELECT coalesce({TOO_DEEP}), pg_newer_builtin()")[0][5] == b"unreadable"

    caller.rows(f"SELECT {TOO_DEEP}, run('SET app.tenant = a')")
    shown = "SELECT coalesce(current_setting('app.tenant', true), '')"
    assert (other.value(shown), caller.value(shown)) == ("", "a")


def test_a_word_may_become_a_function(clients):
    caller, other = clients
    call = f"SELECT newer({TOO_DEEP})"
    assert sqlstates(caller.query(call)) == ["42883"]
    other.rows("CREATE FUNCTION newer(int) RETURNS int LANGUAGE sql AS 'SELECT setter()'")
    caller.rows(call)
    assert (other.value("SHOW work_mem"), caller.value("SHOW work_mem")) == ("4MB", "7MB")


def test_sequence_values_belong_to_their_session(clients):
    caller, other = clients
    insert = f"INSERT INTO other.numbered (n) VALUES ({TOO_DEEP})"
    caller.rows(insert)
    assert sqlstates(other.query(f"SELECT lastval() * {TOO_DEEP}")) == ["55000"]
    other.rows(insert)
    asked = f"SELECT currval('other.numbered_id_seq') * {TOO_DEEP}"
    assert (caller.value(asked), other.value(asked)) == ("1", "2")


@pytest.fixture
def routed(pair, make_balancer, stack):
    """A client of a primary and a standby, and the proxy in front of the primary."""
    dbname = stack.enter_context(pair.database("unparsed"))
    pair.primary.query(SCHEMA, dbname=dbname, user="app")
    pair.await_replay()
    proxy = stack.enter_context(contextlib.closing(HoldingProxy(pair.primary.port)))
    standby = pair.standbys[0]
    balancer = make_balancer(backends=[*proxy.backends, (standby.host, standby.port)], num_init_children=1, backend_weight0=0)
    stack.callback(balancer.stop)
    client = stack.enter_context(reporting_client(balancer, dbname))
    await_condition(lambda: route_of(client, "TABLE t")[0] == "standby", 30, "reads reach the standby")
    return client, proxy


def test_a_lost_primary_repeats_a_read_and_ends_no_session(routed):
    client, proxy = routed
    read = f"SELECT n FROM t WHERE id = {TOO_DEEP}"
    requests = [
        (fe.query(read), []),
        (fe.extended(read) + fe.sync(), []),
        (fe.query(WRITE), ["08007"]),
        (fe.extended(read) + fe.extended("INSERT INTO resting VALUES (1)") + fe.sync(), ["08007"]),
    ]
    for request, errors in requests:
        proxy.hold(TOO_DEEP.encode())
        client.send(request)
        proxy.await_held()
        proxy.cut()
        assert sqlstates(client.receive_ready()) == errors


def test_a_read_keeps_its_lock_and_a_write_marks_its_table(routed, pair, stack):
    client, _ = routed
    client.rows("BEGIN")
    assert route_of(client, f"/*+ pgbalancer: standby */ {READ}") == ("primary", "unreadable")
    assert pair.primary.query("SELECT mode FROM pg_locks WHERE relation = 't'::regclass", dbname="unparsed") == [("AccessShareLock",)]
    client.rows("COMMIT")

    pair.standbys[0].query("SELECT pg_wal_replay_pause()")
    stack.callback(pair.standbys[0].query, "SELECT pg_wal_replay_resume()")
    client.rows(WRITE)
    assert route_of(client, "TABLE t") == ("primary", "read your writes: t")
    assert route_of(client, "TABLE resting")[0] == "standby"
