"""Clients that have to wait in one worker are handed over to another that has server connections to spare, and notice nothing."""

import os
import re
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psycopg
import pytest

from support import processes
from support.postgres import USERS
from support.raw_client import RawClient
from support.rest_client import RestClient, Scrape
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.plain_only("an encrypted client stays with its worker")]

CLIENTS = 8
CONNECTIONS = 2  # of each worker
PLACES = 3 * CLIENTS


class BusyClient(threading.Thread):
    """Runs one statement after another until told to stop; keeps what went wrong."""

    def __init__(self, connection, ended, seconds):
        super().__init__()
        self._connection = connection
        self._ended = ended
        self._statement = f"SELECT pg_sleep({seconds})"
        self.answered = 0
        self.problem = None

    def run(self):
        try:
            while not self._ended.is_set():
                self._connection.execute(self._statement)
                self.answered += 1
        except psycopg.Error as error:
            self.problem = error


class Crowd:
    """Clients that all belong to one worker at first, while the other has none."""

    def __init__(self, balancer, primary, dbname, user="app"):
        self.balancer, self.primary = balancer, primary
        self.crowded, self.idle = balancer.worker_pids()
        self.connections, others = [], []
        while len(self.connections) < CLIENTS or not others:  # the other has a server connection for them, too
            connection = balancer.connect(dbname=dbname, user=user)
            (self.connections if self.owner(connection) == self.crowded else others).append(connection)
        others += self.connections[CLIENTS:]
        del self.connections[CLIENTS:]
        for connection in others:
            connection.close()

    def owner(self, connection):
        """The pid of its worker."""
        with socket.socket(fileno=os.dup(connection.fileno())) as client_end:
            port = client_end.getsockname()[1]
        return processes.connection_owners(self.balancer.worker_pids(), self.balancer.port).get(port)

    def moved(self):
        return [connection for connection in self.connections if self.owner(connection) != self.crowded]

    @contextmanager
    def busy(self, seconds=0.01, victims=()):
        """All run statements that take so long. Nobody but the victims may see an error meanwhile."""
        ended = threading.Event()
        clients = [BusyClient(connection, ended, seconds) for connection in self.connections]
        for client in clients:
            client.start()
        try:
            yield clients
        finally:
            ended.set()
            for client in clients:
                client.join(30)
            others = [client for client, connection in zip(clients, self.connections) if connection not in victims]
            assert [client.problem for client in others] == [None] * len(others)

    @contextmanager
    def all_connections_taken(self):
        """So many clients as their worker has server connections run statements without end."""
        counts = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = 'SELECT pg_sleep(60)'"
        statements = {}

        def end(connection):
            connection.cancel()
            assert isinstance(statements.pop(connection).exception(30), psycopg.errors.QueryCanceled)

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            try:
                while len(statements) < CONNECTIONS:
                    taker = self.connections[len(statements)]
                    statements[taker] = pool.submit(taker.execute, "SELECT pg_sleep(60)")
                    await_condition(lambda: self.primary.scalar(counts) == len(statements), 10, "the statement runs")
                    if self.owner(taker) != self.crowded:  # it has waited too long for its server connection to open
                        end(taker)
                        self.connections.remove(taker)
                        taker.close()
                yield
            finally:
                for connection in list(statements):
                    end(connection)

    def replace_idle_worker(self):
        """By one that has no server connection and has seen no password. Clients that it already had are lost."""
        before = {self.crowded, self.idle}
        os.kill(self.idle, signal.SIGKILL)
        await_condition(lambda: len(set(self.balancer.worker_pids()) - before) == 1, 10, "a successor")
        (self.idle,) = set(self.balancer.worker_pids()) - before
        for connection in self.moved():
            self.connections.remove(connection)
            connection.close()
        assert len(self.connections) > CONNECTIONS

    def keep_busy(self, condition, seconds=0.01):
        with self.busy(seconds):
            await_condition(condition, 20, "clients are handed over")


@pytest.fixture
def crowd(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=2, max_pool=CONNECTIONS, max_client_conn=PLACES)
    crowd = Crowd(balancer, cluster.primary, dbname)
    yield crowd
    for connection in crowd.connections:
        connection.close()


def test_who_waits_is_handed_over_with_all_the_session_has(crowd):
    sessions = {}
    for number, connection in enumerate(crowd.connections):
        connection.execute(f"SET timezone = 'Etc/GMT-{number}'")
        connection.execute(f"SET application_name = 'client {number}'")
        connection.execute(f"SELECT {number} AS prepared, %s::int AS parameter", [1], prepare=True)
        sessions[connection] = number
    crowd.keep_busy(lambda: len(crowd.moved()) >= CLIENTS // 2 - 1)
    moved = crowd.moved()
    assert Scrape(RestClient(crowd.balancer.rest_port)).samples["pgbalancer_client_handovers_total"] >= len(moved)
    for connection in moved:
        number = sessions[connection]
        assert connection.info.parameter_status("TimeZone") == f"Etc/GMT-{number}"
        assert connection.execute("SHOW timezone").fetchone() == (f"Etc/GMT-{number}",)
        assert connection.execute("SHOW application_name").fetchone() == (f"client {number}",)
        # psycopg sends no Parse for it any more.
        row = connection.execute(f"SELECT {number} AS prepared, %s::int AS parameter", [2], prepare=True).fetchone()
        assert row == (number, 2)
        connection.execute("SET timezone = 'UTC'")
        assert connection.execute("SHOW timezone").fetchone() == ("UTC",)


def test_who_is_another_user_at_the_servers_keeps_both_names(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=2, max_pool=CONNECTIONS, max_client_conn=PLACES, server_user_map="alice:app")
    crowd = Crowd(balancer, cluster.primary, dbname, user="alice")
    crowd.keep_busy(crowd.moved)
    connection = crowd.moved()[0]
    connection.execute("LISTEN news")
    assert connection.execute("SELECT current_user").fetchone() == ("app",)
    shown = [(row["username"], row["client_user"]) for row in balancer.show("POOL_PROCESSES") if row["status"] == "pinned"]
    assert shown == [("app", "alice")]
    for each in crowd.connections:
        each.close()


def test_a_cancel_request_finds_who_was_handed_over(crowd):
    crowd.keep_busy(crowd.moved)
    connection = crowd.moved()[0]
    canceller = threading.Timer(0.2, connection.cancel)
    canceller.start()
    with pytest.raises(psycopg.errors.QueryCanceled):
        connection.execute("SELECT pg_sleep(30)")
    canceller.join()


def test_who_was_handed_over_counts_once(crowd, dbname):
    crowd.keep_busy(crowd.moved)
    opened = []

    def is_full():
        """Connects until there is no place left; whether every place was taken then."""
        try:
            while True:
                opened.append(crowd.balancer.connect(dbname=dbname))
        except psycopg.OperationalError as error:
            assert "too many clients" in str(error)
        return len(crowd.connections) + len(opened) == PLACES

    assert is_full()
    for gone in (crowd.moved(), opened):
        while gone:
            connection = gone.pop()
            connection.close()
            if connection in crowd.connections:
                crowd.connections.remove(connection)
    await_condition(is_full, 10, "the places of those who have gone are free again")
    for connection in opened:
        connection.close()


def test_statements_that_take_long(crowd):
    """Who waits behind them says nothing for a long time, and is counted all the same."""
    crowd.keep_busy(lambda: len(crowd.moved()) >= 2, seconds=0.4)


def test_who_waits_behind_statements_without_end(crowd):
    with crowd.all_connections_taken():
        assert crowd.connections[-1].execute("SELECT 'served'").fetchone() == ("served",)
        assert crowd.moved() == [crowd.connections[-1]]
        # Some of these come to the worker without a free connection, and ask for a setting that only a server can judge.
        for number in range(8):
            options = f"-c statement_timeout={number + 1}s"
            with crowd.balancer.connect(dbname=crowd.connections[0].info.dbname, options=options) as newcomer:
                assert newcomer.execute("SHOW statement_timeout").fetchone() == (f"{number + 1}s",)


def test_connections_that_clients_keep(crowd):
    for connection in crowd.connections[:CONNECTIONS]:
        connection.execute("DECLARE kept CURSOR WITH HOLD FOR SELECT 1")
    with crowd.busy() as clients:
        await_condition(lambda: min(client.answered for client in clients) > 10, 20, "all others share those of the other worker")


@pytest.mark.parametrize("refusal, remedy", [("NOLOGIN", "LOGIN"), (f"CONNECTION LIMIT {CONNECTIONS}", "CONNECTION LIMIT -1")])
def test_nobody_goes_where_no_server_connection_can_be_made(crowd, cluster, refusal, remedy):
    """Those that exist go on, as in PostgreSQL, also where others have all the connections that the role may have."""
    with crowd.all_connections_taken():
        pass
    crowd.replace_idle_worker()
    others = [cluster.primary.connect(user="app") for _ in range(CONNECTIONS)]
    cluster.primary.query(f"ALTER ROLE app {refusal}")
    try:
        with crowd.busy() as clients:
            await_condition(lambda: min(client.answered for client in clients) > 40, 30, "all are served")
        assert crowd.moved() == []
    finally:
        cluster.primary.query(f"ALTER ROLE app {remedy}")
        for other in others:
            other.close()


@pytest.mark.parametrize("listed", [True, False], ids=["pool_passwd", "auth_query"])
def test_a_worker_that_nobody_has_told_the_password(make_balancer, cluster, monkeypatch, listed):
    """pool_passwd has a verifier, with which nobody can log in to a server."""
    cluster.make_auth_databases()
    monkeypatch.setenv("PGPASSWORD", USERS["app"])
    verifier = cluster.primary.scalar("SELECT rolpassword FROM pg_authid WHERE rolname = 'app'")
    scram = {"client_auth_method": "scram-sha-256"}
    scram |= {"secrets": [f"app:{verifier}"]} if listed else {"auth_user": "postgres"}
    balancer = make_balancer(num_init_children=2, max_pool=CONNECTIONS, max_client_conn=PLACES, **scram)
    crowd = Crowd(balancer, cluster.primary, "auth_scram")
    crowd.replace_idle_worker()
    crowd.keep_busy(crowd.moved)
    for connection in crowd.connections:
        connection.close()


def test_a_worker_that_was_refused_a_connection_once(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=2, max_pool=CONNECTIONS, max_client_conn=PLACES, connect_timeout="1s")
    crowd = Crowd(balancer, cluster.primary, dbname)
    cluster.primary.query(f"GRANT ALL ON DATABASE {dbname} TO other")
    silent = None
    while silent is None or crowd.owner(silent) != crowd.idle:
        silent = balancer.connect(dbname=dbname, user="other")
    cluster.primary.query("ALTER ROLE other CONNECTION LIMIT 0")
    try:
        cluster.primary.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'other'")
        with pytest.raises(psycopg.OperationalError, match="too many connections for role"):
            while True:
                # Its server process may end before it reads the statement, or while it runs it.
                with suppress(psycopg.errors.SerializationFailure, psycopg.errors.AdminShutdown):
                    silent.execute("SELECT 1")
    finally:
        cluster.primary.query("ALTER ROLE other CONNECTION LIMIT -1")
    crowd.keep_busy(crowd.moved)
    for connection in [silent, *crowd.connections]:
        connection.close()


def test_a_place_is_found_among_those_who_have_not_logged_in(crowd):
    """Whoever fills a worker with silent connections does not end a session that comes from another."""
    silent = [socket.create_connection((crowd.balancer.host, crowd.balancer.port)) for _ in range(2 * (PLACES + 80))]
    crowd.keep_busy(crowd.moved)
    for connection in silent:
        connection.close()


def test_clients_on_their_way_to_a_worker_that_dies_reach_its_successor(crowd):
    travellers, victims = [], []

    def killed_with_clients_in_its_inbox():
        os.kill(crowd.idle, signal.SIGSTOP)  # what is sent to it in the next moment stays in its inbox
        end = time.monotonic() + 0.5
        while time.monotonic() < end:
            owners = {connection: crowd.owner(connection) for connection in crowd.connections}
            travellers[:] = [connection for connection, owner in owners.items() if owner is None]
            if travellers:
                victims[:] = [connection for connection, owner in owners.items() if owner == crowd.idle]
                os.kill(crowd.idle, signal.SIGKILL)
                return True
        os.kill(crowd.idle, signal.SIGCONT)
        return False

    with crowd.busy(victims=victims):
        await_condition(killed_with_clients_in_its_inbox, 30, "clients are sent to a worker that does not run", interval=0.2)
        await_condition(lambda: all(map(crowd.owner, travellers)), 20, "its successor has them")


def test_a_few_clients_wake_one_worker(make_balancer, dbname):
    """Whatever wakes them all for each client costs more than the client does."""
    balancer = make_balancer(num_init_children=6)

    def times_woken():
        status = [Path(f"/proc/{pid}/status").read_text() for pid in balancer.worker_pids()]
        return [int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", text, re.M)[1]) for text in status]

    def only_one_is_woken():
        before = times_woken()
        for _ in range(200):
            balancer.query("SELECT 1", dbname=dbname)
        woken = sorted(now - then for now, then in zip(times_woken(), before))
        return woken[-1] > 200 and woken[-2] < 100

    await_condition(only_one_is_woken, 30)


def test_many_newcomers_are_spread(make_balancer):
    balancer = make_balancer(num_init_children=3)

    def spread():
        with ExitStack() as stack:
            for _ in range(90):
                stack.enter_context(RawClient(balancer))
            owners = []

            def all_have_arrived():
                owners[:] = processes.connection_owners(balancer.worker_pids(), balancer.port).values()
                return len(owners) >= 90

            await_condition(all_have_arrived)
            return min(owners.count(pid) for pid in balancer.worker_pids()) >= 20

    await_condition(spread, 30)  # a worker that does not get a processor gets no clients


def test_a_worker_that_does_not_run_gets_no_clients(crowd):
    os.kill(crowd.idle, signal.SIGSTOP)
    stopped = time.monotonic()
    await_condition(lambda: time.monotonic() - stopped > 0.5, 10, "it has been silent for long enough to be noticed")
    with crowd.busy() as clients:
        try:
            await_condition(lambda: min(client.answered for client in clients) > 20, 30, "all are served")
            assert crowd.moved() == []
        finally:
            os.kill(crowd.idle, signal.SIGCONT)
