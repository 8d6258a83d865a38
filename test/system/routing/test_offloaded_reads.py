"""Reads as ORMs and drivers send them reach a standby that lags, and get the answers of PostgreSQL."""

import asyncio
import random

import asyncpg
import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.balancer import PgBalancer
from support.freshness import SETTINGS, Read, answer_in, await_standby, catch_up, pause_replay, read
from support.paths import postgres_major
from support.raw_client import connected
from support.waiting import await_catalog

pytestmark = pytest.mark.pooler_only

DBNAME = "offload"
TRIGGER = """CREATE FUNCTION {0}() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN %s; END $$;
             CREATE TRIGGER t BEFORE UPDATE ON {0} FOR EACH ROW EXECUTE FUNCTION {0}()"""
PARENTS = {  # the type of the key, and further definitions
    "plain": ("int", ""),
    "renamed": ("int", ""),
    "scaled": ("numeric", ""),
    "computed": ("int GENERATED ALWAYS AS (n + 1) STORED", ""),
    "stamped": ("int", TRIGGER % "IF NEW IS DISTINCT FROM OLD THEN NEW.n := NEW.id; END IF; RETURN NEW"),
    "copied": ("int", TRIGGER % "r := NEW; r.n = 7; RETURN r"),
    "searched": ("int", """ALTER TABLE {0} ADD t text, ADD v tsvector;
        CREATE TRIGGER t BEFORE UPDATE ON {0} FOR EACH ROW EXECUTE FUNCTION tsvector_update_trigger(v, 'pg_catalog.simple', t)"""),
    "assigned": ("int", TRIGGER % "NEW.id = NEW.id + 1; RETURN NEW"),
    "selected": ("int", TRIGGER % "SELECT 1, OLD.id + 1 INTO NEW.n, NEW.id; RETURN NEW"),
    "replaced": ("int", TRIGGER % "r := NEW; r.id := r.id + 1; RETURN r"),
}
SCHEMA = """
CREATE TABLE items AS SELECT generate_series(1, 300) AS id;
CREATE TABLE visits (note text);
CREATE FUNCTION visit() RETURNS int LANGUAGE sql AS $$ INSERT INTO visits VALUES ('hidden') RETURNING 1 $$;
CREATE PROCEDURE count_up() LANGUAGE plpgsql AS $$ BEGIN UPDATE plain SET n = least(n, id) + 1 WHERE id > 0; END $$;
CREATE PROCEDURE renumber() LANGUAGE plpgsql AS $$ BEGIN UPDATE plain SET n = (SELECT 1 WHERE true), "id" = id + 1; END $$;
CREATE PROCEDURE raise(c text) LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('UPDATE plain SET %I = id + 1', c); END $$;
CREATE FUNCTION run(q text) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN EXECUTE q; RETURN 1; END $$;
""" + "".join(
    f"""CREATE TABLE {name} (id {key} {"" if "STORED" in key else "DEFAULT 1"} PRIMARY KEY, n int); INSERT INTO {name} (n) VALUES (0);
        CREATE TABLE {name}_child (id {key.split()[0]} REFERENCES {name} ON UPDATE CASCADE); INSERT INTO {name}_child VALUES (1);
        {more.format(name)};"""
    for name, (key, more) in PARENTS.items()
)
READ = "SELECT id FROM items WHERE id <= 3 ORDER BY 1"
ON_STANDBY = Read([[b"1"], [b"2"], [b"3"]], "standby", "balanced")


@pytest.fixture(scope="module")
def target(session_directory, pair):
    pair.primary.query(f"CREATE DATABASE {DBNAME} OWNER app")
    pair.primary.query(SCHEMA, dbname=DBNAME, user="app")
    pair.await_replay()
    balancer = PgBalancer(session_directory, pair, **SETTINGS | {"num_init_children": 1})
    yield balancer
    balancer.stop()


@pytest.fixture
def client(target, pair):
    """The standby has all earlier writes, and replays no further one."""
    with connected(target, DBNAME, options="-c pgbalancer.report_route=on") as client:
        catch_up(pair.primary, pair.standbys[0], client)
        await_standby(client, READ)
        pause_replay(pair.standbys[0])
        yield client
    pair.standbys[0].query("SELECT pg_wal_replay_resume()")


@pytest.fixture
def oracle(target, pair):
    with connected(pair.primary, DBNAME) as oracle:
        yield oracle


def limited(sql, portal, rows):
    return fe.parse("", sql) + fe.bind(portal) + fe.describe_portal(portal) + fe.execute(portal, rows) + fe.sync()


# Busy tables


@pytest.mark.parametrize("begin", ["BEGIN", "BEGIN; SET LOCAL app.tenant = 'a'", "BEGIN; SAVEPOINT s"])
def test_a_busy_table_takes_only_its_own_read_to_the_primary(client, oracle, begin):
    count = "SELECT count(*) FROM visits"
    client.rows("INSERT INTO visits VALUES ('busy')")
    client.rows(begin)
    for request in fe.query(count), fe.extended(count) + fe.sync(), limited(count, "", 1):
        assert read(client, request) == Read(oracle.rows(count), "primary", "read your writes: visits")
        assert read(client, fe.query(READ)) == ON_STANDBY
    client.rows("INSERT INTO visits VALUES ('undone')")
    client.rows("ROLLBACK")
    assert oracle.rows(f"{count} WHERE note = 'undone'") == [[b"0"]]


def test_a_read_that_creates_the_temporary_schema_runs_in_its_transaction(client):
    for sql in "INSERT INTO visits VALUES ('busy')", "SET search_path = pg_temp", "BEGIN":
        client.rows(sql)
    request = fe.query("SELECT current_schema() ~ 'pg_temp' FROM public.visits LIMIT 1")
    assert read(client, request) == Read([[b"t"]], "primary", "read your writes: visits")
    refusal = sqlstates(client.query("PREPARE TRANSACTION 'temporary'"))
    client.query("ROLLBACK PREPARED 'temporary'")
    assert refusal == ["0A000"]


def test_the_temporary_schema_is_created_in_its_transaction_although_a_custom_setting_is_left_over(session_directory, target, pair):
    balancer = PgBalancer(session_directory, pair, num_init_children=1, backend_weight1=0)
    try:
        with connected(balancer, DBNAME) as earlier, connected(balancer, DBNAME) as later:
            await_catalog(earlier, "items")
            earlier.rows("SET app.tenant = 'a'")
            for sql in "SET search_path = pg_temp", "BEGIN", "SELECT current_schema()":
                later.rows(sql)
            refusal = sqlstates(later.query("PREPARE TRANSACTION 'temporary'"))
            later.query("ROLLBACK PREPARED 'temporary'")
    finally:
        balancer.stop()
    assert refusal == ["0A000"]


def test_a_read_of_a_busy_table_waits_for_a_lock_only_once(client, oracle):
    for sql in "INSERT INTO visits VALUES ('busy')", "SET lock_timeout = '10ms'", "BEGIN":
        client.rows(sql)
    oracle.rows("BEGIN; LOCK visits")
    assert read(client, fe.query("TABLE visits")) == Read(["55P03"], "primary", "read your writes: visits")


def test_a_hidden_write_in_a_read_of_a_busy_table_is_rolled_back(client, oracle):
    for sql in "INSERT INTO visits VALUES ('busy')", "BEGIN", "SELECT run('SELECT visit()') FROM visits", "ROLLBACK":
        client.rows(sql)
    assert oracle.rows("SELECT FROM visits WHERE note = 'hidden'") == []


@pytest.mark.parametrize("shapes, reason", [(1, "write"), (30, "write"), (100, "write"), (1500, "unreadable")])
def test_a_large_insert_holds_only_its_table(client, shapes, reason):
    rows = [f"(xmlelement(NAME c{number % shapes}, '{'x' * 100}'))" for number in range(3000)]
    assert read(client, fe.query("INSERT INTO visits VALUES " + ", ".join(rows))) == Read([], "primary", reason)
    assert read(client, fe.query(READ)) == ON_STANDBY
    assert read(client, fe.query("SELECT count(*) FROM visits")).reason == "read your writes: visits"
    client.rows("TRUNCATE visits")


@pytest.mark.parametrize("protocol", ["simple", "extended"])
def test_bulk_writes_hold_only_their_table(client, protocol):
    values = ["DEFAULT", "NULL", "'a'", "'b'::text", "CAST(-1 AS text)", f"'{'c' * 200}'"]
    rows = [f"({value})" for value in random.Random(1).choices(values, k=40_000)]
    branches = " ".join(f"WHEN (note = '{number}') THEN {values[1 + number % 5]}" for number in range(2000))
    inserts = [f"INSERT INTO visits VALUES {', '.join(rows[:count])} ON CONFLICT DO NOTHING RETURNING 1" for count in (2000, 40_000)]
    scripts = [f"INSERT INTO visits VALUES {row};" for row in rows[:2000]] if protocol == "simple" else []
    for sql in *inserts, f"UPDATE visits SET note = CASE {branches} END WHERE false", "".join(scripts):
        assert sqlstates(client.ask(fe.query(sql) if protocol == "simple" else fe.extended(sql) + fe.sync())) == []
        assert read(client, fe.query(READ)) == ON_STANDBY
        assert read(client, fe.query("SELECT count(*) FROM visits")).reason == "read your writes: visits"
    client.rows("TRUNCATE visits")


@pytest.mark.parametrize("comment_bytes", [0, 70_000], ids=["repeated", "unread"])
def test_a_write_at_the_end_of_a_long_statement_is_seen(client, oracle, comment_bytes):
    rows = ", ".join(f"(lower('{number}'))" for number in range(6000))
    client.rows(f"/*{' ' * comment_bytes}*/ SELECT count(*) FROM (VALUES {rows}, (visit()::text), ('')) v")
    count = "SELECT count(*) FROM visits"
    assert read(client, fe.query(count)).answer == oracle.rows(count)
    client.rows("TRUNCATE visits")


# ON UPDATE CASCADE

UPSERT = "INSERT INTO {0} SELECT id * 1.0, 5 FROM {0} ON CONFLICT (id) DO UPDATE SET n = excluded.n, id = excluded.id"
MERGE = "MERGE INTO {0} USING (VALUES (1)) v ON true WHEN MATCHED THEN UPDATE SET "
OTHER_COLUMN = "UPDATE {0} SET n = n + 1 WHERE id > 0"


@pytest.mark.parametrize("parent, sql, cascades", [
    *[(parent, OTHER_COLUMN, False) for parent in ("plain", "stamped", "copied", "searched")], ("plain", UPSERT, False),
    ("plain", "UPDATE {0} SET (n, id) = (1, id + 1)", True), ("plain", UPSERT + " + 1", True), ("scaled", UPSERT, True),
    ("plain", "CALL count_up()", False), ("plain", "CALL renumber()", True), ("plain", "CALL raise('id')", True),
    *[(parent, OTHER_COLUMN, True) for parent in ("computed", "assigned", "selected", "replaced")],
    *[("plain", MERGE + "n = 1", False), ("plain", MERGE + "id = id + 1", True)] * (postgres_major() >= 15),
])  # fmt: skip
def test_an_update_holds_child_tables_only_if_it_can_change_their_key(client, oracle, parent, sql, cascades):
    before = oracle.rows(child := f"TABLE {parent}_child")
    client.rows(sql.format(parent))
    result = read(client, fe.query(child))
    assert (result.answer, result.answer != before, result.role == "primary") == (oracle.rows(child), cascades, cascades)
    remedy = client.rows(f"EXPLAIN ROUTE {child}")[0][6] or b""
    assert remedy.decode().startswith(f"A write to {parent} may have changed {parent}_child. ") == cascades


@pytest.mark.parametrize("first, last", [("BEGIN", "COMMIT"), ("SELECT", "SELECT")])
def test_an_update_of_a_renamed_key_holds_the_child_table(client, oracle, first, last):
    old = oracle.value("SELECT attname FROM pg_attribute WHERE attrelid = 'renamed'::regclass AND attnum = 1")
    for sql in first, f"ALTER TABLE renamed RENAME {old} TO {old}x", f"UPDATE renamed SET {old}x = {old}x + 1", last:
        client.rows(sql)
    assert client.rows("TABLE renamed_child") == oracle.rows("TABLE renamed_child")


# Portals

REQUESTS = {
    "fetch size": limited(READ, "c1", 500),
    "max rows": limited(READ, "", 2000),
    "as many rows as the limit": limited(READ, "", 3),
    "named portal": fe.extended(READ, portal="p") + fe.close_portal("p") + fe.sync(),
    "flush": fe.flush().join([fe.parse("", READ), fe.bind(), fe.execute(), fe.sync()]),
}


@pytest.mark.parametrize("begin", ["", "BEGIN", "BEGIN; SET LOCAL app.tenant = 'a'"])
@pytest.mark.parametrize("name", REQUESTS)
def test_a_complete_result_comes_from_the_standby(client, name, begin):
    client.rows(begin)
    assert read(client, REQUESTS[name]) == ON_STANDBY
    assert read(client, fe.query(READ)) == ON_STANDBY


def test_fetchrow_of_asyncpg_reads_on_the_standby(target, client):
    async def run():
        login = {name: target.parameters()[name] for name in ("host", "port", "user")}
        settings = {"pgbalancer.report_route": "on"}
        connection = await asyncpg.connect(**login, database=DBNAME, server_settings=settings)
        async with connection.transaction():
            for number in 1, 2:
                assert tuple(await connection.fetchrow("SELECT id FROM items WHERE id = $1", number)) == (number,)
                assert getattr(connection.get_settings(), "pgbalancer.node_role") == "standby"
        await connection.close()

    asyncio.run(run())


def test_a_statement_that_keeps_exceeding_its_limit_goes_to_the_primary_at_once(client):
    for reason in "retried", "retried", "batch":
        client.rows("BEGIN")
        assert read(client, limited("SELECT id AS exceeding FROM items ORDER BY 1", "c1", 2)) == Read([[b"1"], [b"2"]], "primary", reason)
        assert answer_in(client.ask(fe.execute("c1", 1), fe.sync())) == [[b"3"]]
        client.rows("COMMIT")


def test_the_first_row_does_not_wait_for_the_end_of_a_slow_read(client):
    client.rows("BEGIN")
    endless = "SELECT n FROM (SELECT generate_series(1, 1e12) AS n) numbers WHERE n = 1"
    assert read(client, limited(endless, "", 1)) == Read([[b"1"]], "primary", "retried")


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 30))])
def test_random_row_limits_get_the_replies_of_postgresql(client, oracle, seed):
    rng, on_standby = random.Random(seed), 0

    def compare(request):
        print(request)  # shown if the test has failed
        ours, expected = ([(m.kind, m.payload) for m in each.ask(request) if m.kind != b"S"] for each in (client, oracle))
        assert ours == expected
        return (b"s", b"") in expected

    for number in range(150):
        compare(fe.query(rng.choice(["BEGIN", "BEGIN", "BEGIN; SET LOCAL app.tenant = 'a'"])))
        size, portal = rng.choice([0, 1, 1, 2, 3, 5, 101, 300]), rng.choice(["", "", "c1"])
        column = rng.choice(["id"] * 5 + ["1 / (id - 2)", "repeat('x', 1000)", "repeat('x', 1100000 * (id = 2)::int)"])
        sql = f"SELECT {column} AS c{seed}_{number} FROM items WHERE id <= {size}" if rng.random() < 0.95 else "SHOW search_path"
        is_suspended = compare(rng.choice([b"", fe.extended(READ)]) + limited(sql, portal, rng.choice([1, 1, 2, 3, 500])))
        on_standby += client.parameters["pgbalancer.node_role"] == "standby"
        while is_suspended and rng.random() < 0.8:
            between = [b""] * 4 + [fe.close_portal(portal), fe.extended("LOCK visits IN ROW SHARE MODE", portal="w") + fe.close_portal("w")]
            is_suspended = compare(rng.choice(between) + fe.execute(portal, rng.choice([0, 1, 2])) + fe.sync())
        compare(fe.query("ROLLBACK"))
    assert on_standby > 50


# Objects that the standby lacks


def test_a_role_that_the_standby_lacks_is_set_on_the_primary(client, pair):
    pair.primary.query("CREATE ROLE newcomer ROLE app")
    for sql in "SET LOCAL ROLE newcomer", "SELECT set_config('role', 'newcomer', true)":
        client.rows("BEGIN")
        assert read(client, fe.query(sql)).reason == "retried"
        assert client.value("SELECT current_user") == "newcomer"
        client.rows("COMMIT")
