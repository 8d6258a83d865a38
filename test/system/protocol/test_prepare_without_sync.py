"""A client that prepares a statement with Flush instead of Sync, as asyncpg does, keeps no server connection while it is idle."""

import asyncio

import asyncpg
import pytest

from support import frontend as fe
from support.comparison import kinds, query, say
from support.inspection import ctl
from support.moving_cluster import await_outcome
from support.upgrades import install, upgrade

pytestmark = pytest.mark.pooler_only

SCHEMA = "CREATE TABLE t (v int)"
INSERT = "INSERT INTO t VALUES ($1) RETURNING v"
# This runs only when the first client has given up the only server connection.
OTHER = say(fe.extended("SELECT count(*) FROM t"), fe.sync(), who="b")


def prepare(name, sql):
    return say(fe.parse(name, sql), fe.describe_statement(name), fe.flush(), until="TnE")


def run(name):
    return fe.bind("", name, [b"1"]) + fe.execute()


CONVERSATIONS = {
    "named": [prepare("s", INSERT), OTHER, say(run("s"), fe.sync())],
    "unnamed": [prepare("", INSERT), OTHER, say(run(""), fe.sync())],
    "two": [prepare("s", INSERT), OTHER, prepare("", "SELECT $1::int"), OTHER, say(run("s"), run(""), fe.sync())],
    "undescribed": [say(fe.parse("s", INSERT), fe.flush(), until="1"), OTHER, say(run("s"), fe.sync())],
    "only Sync follows": [prepare("s", INSERT), OTHER, say(fe.sync())],
    "a Query follows": [prepare("", INSERT), OTHER, query("SELECT 1"), say(run(""), fe.sync())],
    "a transaction follows": [prepare("s", INSERT), OTHER, query("BEGIN"), say(run("s"), fe.sync()), query("ROLLBACK")],
    "an error": [
        prepare("s", "SELECT missing"),
        OTHER,
        say(fe.extended(INSERT, [b"1"]), fe.query("SELECT 1"), fe.flush(), fe.sync()),
        say(run("s"), fe.sync()),
    ],
    "an error follows": [prepare("s", INSERT), OTHER, say(run("s"), fe.extended("SELECT 1/0"), run("s"), fe.sync())],
    "behind a setting": [
        say(fe.query("SELECT set_config('work_mem', '7MB', false)"), prepare("s", INSERT).data),
        say(until="T"),
        query("SHOW work_mem", who="b"),
        say(run("s"), fe.sync()),
        query("SHOW work_mem"),
    ],
    "Close": [
        say(fe.parse("s", INSERT), fe.sync()),
        say(run("s"), fe.sync(), fe.close_statement("s"), fe.flush(), until="3"),
        OTHER,
        say(run("s"), fe.sync()),
    ],
    "pinned by a sequence": [
        query("CREATE SEQUENCE numbers"),
        query("SELECT lastval()"),
        query("SELECT nextval('numbers')"),
        prepare("s", "SELECT lastval() + $1"),
        OTHER,
        say(run("s"), fe.sync()),
    ],
}


@pytest.mark.parametrize("name", CONVERSATIONS)
def test_another_client_gets_the_connection(one_server, same, name):
    same(one_server, *CONVERSATIONS[name], query("SELECT count(*) FROM t"), setup=SCHEMA)


def test_only_a_batch_that_has_run_nothing_is_ended(make_balancer, same):
    """Client "b" gets the last connection from "c", which is idle for a shorter time than the others."""
    write = fe.extended(INSERT, [b"1"])
    replies = same(
        make_balancer(num_init_children=1, max_pool=6),
        say(write, prepare("s", INSERT).data, until="T", who="written"),
        say(fe.parse("", INSERT), fe.bind("p", "", [b"2"]), fe.flush(), until="2", who="bound"),
        query("BEGIN", who="begun"),
        prepare("s", INSERT)._replace(who="begun"),
        query("BEGIN", who="failed"),
        prepare("s", "SELECT missing")._replace(who="failed"),
        query("CREATE TEMP TABLE own ()", who="pinned"),
        prepare("s", "SELECT missing")._replace(who="pinned"),
        prepare("s", INSERT)._replace(who="c"),
        OTHER,
        say(fe.extended("SELECT 1/0"), fe.sync(), who="written"),
        say(fe.execute("p"), fe.sync(), who="bound"),
        say(run("s"), fe.sync(), who="begun"),
        query("ROLLBACK", who="begun"),
        say(write, fe.sync(), who="failed"),
        say(write, fe.sync(), who="pinned"),
        query("TABLE own", who="pinned"),
        query("TABLE t", who="b"),
        setup=SCHEMA,
    )
    assert kinds(replies[-1]) == "TDCZ"


def test_an_asyncpg_pool_is_larger_than_the_servers_pool(make_balancer, cluster, dbname):
    cluster.primary.query(SCHEMA, dbname=dbname, user="app")
    balancer = make_balancer(default_pool_size=4)
    prepared = []

    async def hook(connection):
        prepared.append(await connection.prepare(INSERT, timeout=10))

    async def work():
        login = {"host": balancer.host, "port": balancer.port, "user": "app", "database": dbname, "ssl": False}
        async with asyncpg.create_pool(**login, min_size=10, max_size=10, init=hook):
            return [await statement.fetchval(number) for number, statement in enumerate(prepared)]

    assert asyncio.run(work()) == list(range(10))


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_an_upgrade_keeps_an_idle_asyncpg_client(make_balancer, session_directory, cluster, dbname, mode):
    cluster.primary.query(SCHEMA, dbname=dbname, user="app")
    balancer = make_balancer(program=install(session_directory.make("bin") / "pgbalancer"), pool_mode=mode)

    async def work():
        connection = await asyncpg.connect(host=balancer.host, port=balancer.port, user="app", database=dbname, ssl=False)
        statement = await connection.prepare(INSERT)
        upgrade(balancer, "--renew", "--timeout", "8")
        assert await statement.fetchval(7) == 7
        await connection.close()

    asyncio.run(work())


def test_a_switchover_keeps_an_idle_asyncpg_client(moving, guard):
    balancer = guard(switchover_via_sql="on")

    async def work():
        connection = await asyncpg.connect(host=balancer.host, port=balancer.port, user="app", database="postgres", ssl=False)
        statement = await connection.prepare("INSERT INTO written VALUES ($1) RETURNING n")
        ctl(balancer, "promote", "1")
        assert await_outcome(balancer, "switchover").startswith("succeeded")
        assert await statement.fetchval(7) == 7
        await connection.close()

    asyncio.run(work())
    assert moving.nodes[1].query("TABLE written") == [(7,)]
