"""A client vanishes during a statement: the statement's outcome is PostgreSQL's, and its server process counts until it has ended."""

import socket
import struct

import pytest

from support import frontend as fe
from support.inspection import ctl
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SERVERS = 4


def reset(client):
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


def close(client):
    client.close()


def terminate(client):
    client.send(fe.terminate())
    client.close()


WAYS = pytest.mark.parametrize("vanish", [reset, close, terminate])


@pytest.fixture(scope="module")
def balancer(module_balancer):
    return module_balancer(num_init_children=1, max_pool=SERVERS)


@pytest.fixture
def processes(cluster, dbname):
    """Gives what the server processes of the test's database are doing."""
    cluster.primary.query("CREATE TABLE items (a int)", dbname=dbname, user="app")

    def statements(but="nothing"):
        """The last one of each, but for those in this state."""
        return [query for (query,) in cluster.primary.query(
            f"SELECT query FROM pg_stat_activity WHERE datname = '{dbname}' AND usename = 'app' AND state <> '{but}'")]  # fmt: skip

    await_condition(lambda: not statements())
    return statements


@WAYS
def test_vanished_clients_leave_room_for_the_next(balancer, dbname, processes, vanish):
    for number in range(3 * SERVERS):
        with connected(balancer, dbname) as client:
            statement = f"SELECT pg_sleep(600), {number}"
            client.send(fe.query(statement))
            await_condition(lambda: statement in processes())  # noqa: B023
            assert len(processes()) <= SERVERS
            vanish(client)
    with connected(balancer, dbname) as client:
        assert client.value("SELECT 1") == "1"
    await_condition(lambda: not any("pg_sleep" in statement for statement in processes()))


SLOWLY = "INSERT INTO items SELECT 1 FROM pg_sleep(1)"
LEFT = {  # what was sent, and how many rows come of it
    "write": (fe.query(SLOWLY), 1),
    "prepared write": (fe.extended(SLOWLY) + fe.sync(), 1),
    "batch without Sync": (fe.extended(SLOWLY) + fe.flush(), 0),
    "DO": (fe.query("DO $$ BEGIN PERFORM pg_sleep(1); INSERT INTO items VALUES (1); END $$"), 1),
    "transaction": (fe.query("BEGIN") + fe.query("INSERT INTO items VALUES (1)") + fe.query("SELECT pg_sleep(600)"), 0),
    "transaction in one text": (fe.query("BEGIN; INSERT INTO items VALUES (1); SELECT pg_sleep(600)"), 0),
    "COPY": (fe.query("COPY items FROM STDIN") + fe.copy_data(b"1\n"), 0),
    "pipeline of queries": (fe.query("SELECT pg_sleep(600)") * 3, 0),
    "unread rows": (fe.query("SELECT repeat('x', 1000) FROM generate_series(1, 100000000)"), 0),
}


@pytest.mark.parametrize("vanish", [reset, close])
def test_an_abandoned_statement_ends_as_in_postgresql(balancer, cluster, dbname, processes, vanish):
    """Except that a statement which cannot commit is ended at once."""
    for sent, rows in LEFT.values():
        with connected(balancer, dbname) as client:
            client.query("SELECT 1")
            client.send(sent)
            await_condition(lambda: any("items" in query or "pg_sleep" in query or "repeat" in query for query in processes()))
            vanish(client)
        await_condition(lambda: not processes(but="idle"), what=f"an end to {sent}")
        assert cluster.primary.query("SELECT count(*) FROM items", dbname=dbname) == [(rows,)], sent
        cluster.primary.query("TRUNCATE items", dbname=dbname)


def test_the_server_process_of_a_vanished_client_is_shown(balancer, dbname, processes):
    with connected(balancer, dbname) as client:
        client.send(fe.query(SLOWLY))
        await_condition(lambda: SLOWLY in processes())
        reset(client)

    def shown():
        return [row["status"] for row in balancer.show("POOL_PROCESSES") if row["database"] == dbname]

    await_condition(lambda: "closing" in shown())
    assert SLOWLY in processes()
    await_condition(lambda: "closing" not in shown())
    assert SLOWLY not in processes()


def test_a_parse_waits_while_the_only_slot_is_closing(make_balancer, cluster, dbname, processes):
    balancer = make_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as other, cluster.primary.connect(dbname=dbname) as blocker:
        blocker.execute("BEGIN; LOCK items")
        with connected(balancer, dbname) as client:
            client.send(fe.query(SLOWLY))
            await_condition(lambda: SLOWLY in processes())
            ctl(balancer, "set", "query_wait_timeout=200ms")
            reset(client)
        await_condition(lambda: other.ask(fe.query("SHOW POOL_PROCESSES"))[1].values.count(b"closing"))
        error, ready = other.ask(fe.parse("s", "SELECT 1"), fe.sync())
        assert (error.sqlstate, ready.status) == ("53300", "I")


@pytest.mark.plain_only("Python gives TLS up with the sending side")
def test_a_client_that_has_closed_only_its_sending_side_gets_its_answer(balancer, dbname):
    with connected(balancer, dbname) as client:
        client.send(fe.query("SELECT 'patience' FROM pg_sleep(1.5)"))
        client.socket.shutdown(socket.SHUT_WR)
        messages = [message for message in client.receive_to_end() if message.kind != b"S"]
        assert messages[1].values == [b"patience"] and messages[-1].status == "I"


def test_a_fast_shutdown_leaves_nothing_running(make_balancer, dbname, processes):
    balancer = make_balancer(num_init_children=1, max_pool=SERVERS)
    with connected(balancer, dbname) as client:
        client.send(fe.query("SELECT pg_sleep(600)"))
        await_condition(processes)
        balancer.stop()
        await_condition(lambda: not processes())
