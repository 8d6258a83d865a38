"""Clients use several pgbalancers at once, and get the same answers from each."""

import contextlib
import itertools
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import frontend as fe
from support import processes
from support.peers import Peers
from support.postgres import PostgresCluster
from support.raw_client import RawClient, cancel, connected
from support.speed_limits import speed_limit
from support.waiting import PATIENCE, await_condition

pytestmark = pytest.mark.pooler_only

WISH = "-c pgbalancer.report_route=on"


@pytest.fixture(scope="module")
def trio(session_directory):
    cluster = PostgresCluster(session_directory, standbys=2)
    cluster.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def peers(session_directory, trio):
    """Three, of which every client reads what any other has written. Reads go to standbys, where they may."""
    peers = Peers(session_directory, trio, num_init_children=2, read_your_writes="global", sr_check_period="50ms",
                  backend_weight0=0, statement_level_load_balance="on")  # fmt: skip
    peers.start()
    peers.wait_for(lambda: all(map(has_joined, peers.balancers)), 20, "all have the cluster state")
    yield peers
    peers.stop()


def has_joined(balancer) -> bool:
    """A new member can be listed as a voter before it has received the cluster state."""
    try:
        return balancer.query("SELECT 1", dbname="postgres") == [(1,)]
    except psycopg.OperationalError as error:
        if "has not joined" not in str(error):
            raise
        return False


@pytest.fixture
def clients(peers):
    """One of each, when standbys are read."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(b.connect(dbname="postgres", options=WISH)) for b in peers.balancers]
        for client in clients:
            peers.wait_for(lambda client=client: count(client, -1) == 0 and role(client) == "standby", 20, "standbys are read")
        yield clients


def role(client: psycopg.Connection) -> str:
    return client.info.parameter_status("pgbalancer.node_role")


def count(client: psycopg.Connection, number: int) -> int:
    return client.execute(f"SELECT count(*) FROM written WHERE n = {number}").fetchone()[0]


def await_standby_reads(client: psycopg.Connection) -> None:
    """Nobody else writes any more, and the standbys show all that was written."""
    await_condition(lambda: count(client, -1) == 0 and role(client) == "standby", 5, "standbys are read")


_numbers = itertools.count(1)


def test_reads_see_what_was_acknowledged_anywhere(clients):
    roles = set()
    for pause in [0, 0.01, 0.1, 0.5, 1] * 6:
        number = next(_numbers)
        writer = clients[number % 3]
        time.sleep(pause)
        writer.execute(f"INSERT INTO written VALUES ({number})")
        for reader in clients:
            assert count(reader, number) == 1
            roles.add(role(reader))
    assert roles >= {"primary"}


@speed_limit(3)
def test_standbys_are_read_again_soon_after_a_write(clients, limit):
    clients[0].execute(f"INSERT INTO written VALUES ({next(_numbers)})")
    began = time.monotonic()
    for client in clients:
        await_standby_reads(client)
    assert time.monotonic() - began < limit


def test_reads_stay_fresh_while_another_member_keeps_writing(peers, clients):
    done = threading.Event()
    written = [0]

    def keep_writing():
        with peers.balancers[0].connect(dbname="postgres") as writer:
            while not done.is_set():
                number = next(_numbers)
                writer.execute(f"INSERT INTO written VALUES ({number})")
                written[0] = number
                time.sleep(number % 7 * 0.03)

    thread = threading.Thread(target=keep_writing)
    thread.start()
    try:
        end = time.monotonic() + 5
        while time.monotonic() < end:
            for reader in clients[1:]:
                number = written[0]
                assert number == 0 or count(reader, number) == 1
    finally:
        done.set()
        thread.join()


@speed_limit(0.05)
def test_the_first_commit_after_a_pause_hardly_waits(clients, limit):
    taken = []
    for _ in range(15):
        await_standby_reads(clients[0])
        began = time.monotonic()
        clients[1].execute(f"INSERT INTO written VALUES ({next(_numbers)})")
        taken.append(time.monotonic() - began)
    assert min(taken) < 0.25 * PATIENCE, "a commit that waits for its promise to expire takes at least 360 ms"
    assert sorted(taken)[7] < limit, taken


@speed_limit(1)
def test_a_cancel_request_reaches_its_session(peers, trio, limit):
    """Whichever member receives it, as behind an address that has moved."""
    sleeps = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    for number in range(3):
        with RawClient(peers.balancers[number]) as client:
            client.ask(fe.startup({"user": "app", "database": "postgres"}, (3, 2 * (number % 2))))
            assert len(client.key[1]) == 4, "a member of an earlier release would drop a long key"
            client.send(fe.query("SELECT pg_sleep(60)"))
            await_condition(lambda: any(server.scalar(sleeps) for server in trio.servers), what="the statement runs")
            began = time.monotonic()
            cancel(peers.balancers[(number + 1) % 3], client.key)
            assert time.monotonic() - began < limit, "nobody waits for an answer"
            reply = client.receive_ready()
            assert [m.sqlstate for m in reply if m.kind == b"E"] == ["57014"]
            assert client.value("SELECT 1") == "1"


def test_unknown_cancel_keys_disturb_no_member(peers):
    with ThreadPoolExecutor(20) as threads:  # each request waits a moment, because its session might be moving between workers
        list(threads.map(lambda _: cancel(peers.balancers[0], (4711, b"none")), range(200)))
    assert peers.balancers[1].query("SELECT 1", dbname="postgres") == [(1,)]


@pytest.fixture
def ordinary_peers(session_directory, trio):
    """With read_your_writes as it is by default."""
    peers = Peers(session_directory, trio, num_init_children=1, sr_check_period="50ms", backend_weight0=0)
    peers.start()
    yield peers
    peers.stop()


def refusal(balancer) -> str | None:
    """The SQLSTATE with which a write is refused."""
    try:
        balancer.query("INSERT INTO written VALUES (0)", dbname="postgres")
    except psycopg.Error as error:
        return error.sqlstate
    return None


def test_the_last_of_three_reads_and_does_not_write(ordinary_peers):
    """It cannot know what the others do. It takes writes again when one of them is back."""
    last, *others = ordinary_peers.balancers
    wait_for = ordinary_peers.wait_for
    with last.connect(dbname="postgres", options=WISH) as client:
        wait_for(lambda: count(client, -1) == 0 and role(client) == "standby", 20, "standbys are read")
        wait_for(lambda: refusal(last) is None, 20, "it writes")
        client.execute("BEGIN")
        client.execute("INSERT INTO written VALUES (0)")
        for other in others:
            other.kill()
        wait_for(lambda: refusal(last) == "57P03", 20, "writes are refused")
        with pytest.raises(psycopg.Error) as lost:
            client.execute("COMMIT")
        assert lost.value.sqlstate == "40001"
        route = "EXPLAIN ROUTE SELECT count(*) FROM written"
        wait_for(lambda: client.execute(route).fetchone()[3] == "standby", 20, "the standbys show the last writes")
        for _ in range(10):
            assert count(client, -1) == 0 and role(client) == "standby"
        assert last.query("SELECT count(*) FROM written WHERE n = -1", dbname="postgres") == [(0,)], "also who comes now"
        others[0].start()
        wait_for(lambda: refusal(last) is None, 30, "it writes again")


def test_a_transaction_continues_after_a_large_reply_was_held_for_the_peers(session_directory, trio, stack):
    """The worker reads such a reply in two parts. It yields its processor to the watchdogs, so that these agree between the parts."""
    pair = Peers(session_directory, trio, 2, num_init_children=1, read_your_writes="global")
    stack.callback(pair.stop)
    pair.start()
    pair.wait_for(lambda: all(map(has_joined, pair.balancers)), 20, "both have the cluster state")
    for pid in (pid for balancer in pair.balancers for pid in processes.children(balancer.pid)):
        os.sched_setaffinity(pid, {min(os.sched_getaffinity(0))})
    (worker,) = pair.balancers[0].worker_pids()
    clients = [stack.enter_context(connected(pair.balancers[0], "postgres")) for _ in range(2)]
    for client in clients:
        client.query("BEGIN; INSERT INTO written VALUES (-5)")
    os.sched_setscheduler(worker, os.SCHED_IDLE, os.sched_param(0))
    holder = stack.enter_context(trio.primary.connect(dbname="postgres"))
    large = "SELECT pg_advisory_xact_lock_shared({}), pg_sleep(0.2), repeat('x', 20000)"
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE query = %s AND wait_event = %s"
    for key in range(5):
        holder.execute(f"SELECT pg_advisory_lock({key})")
        for client in clients:
            client.send(fe.query(large.format(key)))
        await_condition(lambda: trio.primary.scalar(waiting, [large.format(key), "advisory"]) == 2)
        with processes.stopped(worker):  # both replies then arrive in one turn
            holder.execute(f"SELECT pg_advisory_unlock({key})")
            await_condition(lambda: trio.primary.scalar(waiting, [large.format(key), "ClientRead"]) == 2)
        assert [client.receive_ready()[-1].status for client in clients] == ["T", "T"]
        assert [client.value("SELECT 1") for client in clients] == ["1", "1"]
