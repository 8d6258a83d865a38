"""A session that sets a custom setting needs no new server connection, and never sees the traces of another session's."""

import asyncio
import random

import asyncpg
import pytest

from support import frontend as fe
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.server_logs import ServerLogs
from support.waiting import await_catalog

pytestmark = pytest.mark.pooler_only

SHOW = "coalesce(current_setting('app.tenant', true), 'unset')"
SCHEMA = f"""
CREATE TABLE tenants AS SELECT 'one' AS name;
CREATE TABLE orders AS SELECT 'unset' AS tenant;
ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON orders USING (tenant = {SHOW});
CREATE VIEW shown AS SELECT {SHOW};
CREATE FUNCTION tenant() RETURNS text STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN {SHOW}; END $$;
CREATE VIEW indirect AS SELECT tenant();
CREATE TABLE defaults (tenant text DEFAULT {SHOW});
CREATE TABLE triggered (tenant text);
CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.tenant := tenant(); RETURN NEW; END $$;
CREATE TRIGGER fills BEFORE INSERT ON triggered FOR EACH ROW EXECUTE FUNCTION fill();
"""
SET = "SET app.tenant = 'one'"
READ = "SELECT count(*) FROM orders"
WRITE = "INSERT INTO defaults DEFAULT VALUES RETURNING tenant"
BOUND = fe.extended("SELECT set_config($1, $2, false)", [b"app.tenant", b"one"])


def queries(*texts):
    return [fe.query(text) for text in texts]


SETTING_REQUESTS = {
    "SET": queries(SET, READ, WRITE),
    "set_config": queries("SELECT set_config('app.tenant', 'one', false)", READ, WRITE),
    "bound set_config": [BOUND + fe.sync(), *queries(READ, WRITE)],
    "one batch": [fe.extended("BEGIN") + BOUND + fe.extended(READ) + fe.extended(WRITE) + fe.sync(), *queries("COMMIT")],
    "one query": queries(f"{SET}; {READ}; {WRITE}"),
    "a read first": queries("SELECT name FROM tenants", "SELECT 1", SET, READ, WRITE),
    "a transaction": queries("BEGIN", SET, READ, WRITE, "COMMIT"),
    "two settings": queries("SET app.member = 1", SET, READ, WRITE),
    "two settings in a transaction": queries("BEGIN", "SET app.member = 2", SET, READ, WRITE, "COMMIT"),
}
READING_REQUESTS = [
    *([fe.query(text)] for text in (f"SELECT {SHOW}", "SHOW app.tenant", "TABLE orders", "TABLE shown", "TABLE indirect", WRITE)),
    queries("INSERT INTO triggered VALUES ('') RETURNING tenant"),
    queries(f"SELECT {SHOW}, set_config('app.tenant', 'two', false)"),
    queries(f"SELECT 1; TABLE shown; {SET}"),
    queries("BEGIN", "UPDATE tenants SET name = name", "TABLE shown", "COMMIT"),
    queries("SELECT pg_advisory_lock_shared(1)", "TABLE shown"),
    [fe.extended("SELECT 1") + fe.extended("TABLE shown") + fe.sync()],
    [fe.extended("SELECT 1") + fe.sync(), fe.extended("TABLE shown") + fe.sync()],
    queries("UPDATE tenants SET name = name", WRITE),
]


def outcome(target, dbname, requests, pipelined=False):
    """Connects, and returns the rows and the SQLSTATEs."""
    replies = []
    with connected(target, dbname) as client:
        for part in [requests] if pipelined else [[request] for request in requests]:
            client.send(*part)
            replies += [message for _ in part for message in client.receive_ready()]
    return [m.values if m.kind == b"D" else m.sqlstate for m in replies if m.kind in b"DE"]


@pytest.fixture(scope="module")
def cluster(session_directory):
    own = PostgresCluster(session_directory, standbys=1, log_connections="on", log_statement="all")
    yield own
    own.stop()


@pytest.fixture(params=["one server", "primary", "standby"])
def site(request, make_balancer, cluster, dbname):
    cluster.primary.query(SCHEMA, dbname=dbname, user="app")
    settings = {
        "one server": {"backends": [(cluster.primary.host, cluster.primary.port)]},
        "primary": {"load_balance_mode": "off"},
        "standby": {"backend_weight0": 0},
    }
    balancer = make_balancer(num_init_children=1, **settings[request.param])
    with connected(balancer, dbname) as client:
        await_catalog(client, "tenants")
    return balancer


def test_requests_that_connect_and_set_a_tenant_need_no_login(site, cluster, dbname):
    for name, requests in SETTING_REQUESTS.items():
        expected = outcome(cluster.primary, dbname, requests)
        assert outcome(site, dbname, requests) == expected, name
        logs = ServerLogs(cluster, dbname)
        assert [outcome(site, dbname, requests) for _ in range(10)] == [expected] * 10, name
        assert logs.connections() <= len(cluster.servers), name  # a node's first connection, or one that is being cleaned


CLAIMS = '{"sub": #, "name": "Ann Lee", "email": "ann.lee@example.com", "roles": ["buyer", "seller"]}'
SETTERS = {
    "SET": lambda name, value: fe.query(f"SET {name} = '{value}'"),
    "SET in a batch": lambda name, value: fe.extended(f"SET {name} = '{value}'") + fe.sync(),
    "set_config": lambda name, value: fe.query(f"SELECT set_config('{name}', '{value}', false)"),
    "bound set_config": lambda name, value: fe.extended("SELECT set_config($1, $2, false)", [name.encode(), value.encode()]) + fe.sync(),
}


@pytest.mark.parametrize(
    "servers, first, value",
    [(1, [], "t#"), (1, [], ""), (1, [], CLAIMS), (1, [], "Zoë 東京 #"), (1, ["TABLE tenants"], "t#"), (2, ["TABLE tenants"], "t#")],
    ids=["one server", "empty", "JSON", "not ASCII", "one server after a read", "after a read"],
)
def test_a_transaction_that_sets_new_values_one_by_one_needs_no_login(make_balancer, cluster, dbname, servers, first, value):
    cluster.primary.query(SCHEMA, dbname=dbname, user="app")
    cluster.await_replay(30)
    balancer = make_balancer(num_init_children=1, backends=[(server.host, server.port) for server in cluster.servers[:servers]])
    with connected(balancer, dbname) as client:
        await_catalog(client, "tenants")
    for name, setter in SETTERS.items():
        endings = [[WRITE, "COMMIT"], ["COMMIT"], ["TABLE shown", "COMMIT"]] * 4
        sessions = [
            [*queries("BEGIN", *first), setter("app.tenant", value.replace("#", str(n))), setter("app.member", f"m{n}")]
            + queries(*ending, "TABLE shown")
            for n, ending in enumerate(endings)
        ]
        expected = [outcome(cluster.primary, dbname, requests) for requests in sessions]
        logs = ServerLogs(cluster, dbname)
        assert [outcome(balancer, dbname, requests) for requests in sessions] == expected, name
        assert logs.connections() <= 2 * servers, name
    for ending in "COMMIT", "ROLLBACK":  # the other setting stays unset
        requests = [fe.query("BEGIN"), setter("app.member", "m"), *queries("TABLE shown", ending, "SHOW app.member", WRITE)]
        assert outcome(balancer, dbname, requests) == outcome(cluster.primary, dbname, requests)


def test_asyncpg_needs_no_login_although_it_prepares_first(site, cluster, dbname):
    async def request(tenant):
        connection = await asyncpg.connect(host=site.host, port=site.port, user="app", database=dbname, ssl=False)
        async with connection.transaction():
            await connection.execute("SELECT set_config('app.tenant', $1, false)", tenant)
            assert await connection.fetchval(WRITE) == tenant
        await connection.close()

    asyncio.run(request("first"))
    logs = ServerLogs(cluster, dbname)
    for number in range(10):
        asyncio.run(request(str(number)))
    assert logs.connections() <= len(cluster.servers)


@pytest.mark.parametrize("pipelined", [False, True])
def test_an_unset_setting_reads_as_on_a_direct_connection(site, cluster, dbname, pipelined):
    for requests in READING_REQUESTS:
        with connected(site, dbname) as earlier:
            for text in "SELECT 1", "UPDATE tenants SET name = name":
                earlier.rows(text)
            for text in SET, READ, WRITE:  # leaves the setting on the connections that were used last
                earlier.rows(text)
        assert outcome(site, dbname, requests, pipelined) == outcome(cluster.primary, dbname, requests), requests


@pytest.mark.parametrize("name", SETTERS)
def test_a_value_that_is_not_ascii_survives_a_change_of_encoding(site, cluster, dbname, name):
    setting, recoding = SETTERS[name]("app.tenant", "Zoë"), fe.query("SET client_encoding = LATIN1")
    shown = f"SELECT encode(convert_to({SHOW}, 'UTF8'), 'hex')"
    for requests in [setting, recoding], [fe.query("BEGIN"), setting, recoding, fe.query("COMMIT")]:
        with connected(site, dbname) as client:
            for request in requests:
                client.send(request)
                client.receive_ready()
            outcome(site, dbname, queries(SET, WRITE))  # another session changes the server connection's value
            assert client.value(shown) == "Zoë".encode().hex()


def test_reads_before_a_setting_keep_the_transactions_time_and_snapshot(site, cluster, dbname):
    outcome(site, dbname, queries(SET, WRITE))
    with connected(site, dbname) as client:
        client.rows("BEGIN")
        assert client.value("SELECT now()") == client.value("SELECT now()")
        client.rows("COMMIT")
        client.rows("BEGIN ISOLATION LEVEL REPEATABLE READ")
        client.rows("TABLE tenants")
        cluster.primary.query("DELETE FROM tenants", dbname=dbname)
        assert client.value("TABLE tenants") == "one"


def test_a_repeated_set_reaches_no_server_until_a_statement_needs_it(site, cluster, dbname):
    outcome(site, dbname, queries(SET))
    logs = ServerLogs(cluster, dbname)
    for texts in [SET], ["BEGIN", SET, "COMMIT"]:
        assert outcome(site, dbname, queries(*texts)) == []
    assert logs.count("app.tenant") == 0


def test_repeated_sets_act_as_on_a_direct_connection(site, cluster, dbname):
    rng = random.Random(1)
    sets = [SET, "SET app.tenant = two", "SET app.member = 1"]
    others = ["BEGIN", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ", "COMMIT", "ROLLBACK", "SAVEPOINT s", "ROLLBACK TO s"]
    others += ["SELECT 1 / 0", "RESET ALL", "SET app.tenant = 1, 2", "TABLE shown", "SHOW app.member", WRITE]
    outcome(site, dbname, queries(*sets))
    for _ in range(60):
        texts = [rng.choice(["BEGIN", "SELECT"]), *rng.sample(sets, 3), *rng.choices(sets + others, k=5)]
        texts += [rng.choice(["COMMIT", "ROLLBACK"]), "TABLE shown", WRITE]
        assert outcome(site, dbname, queries(*texts)) == outcome(cluster.primary, dbname, queries(*texts)), texts
