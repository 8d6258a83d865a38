"""A firewall forgets connections, or a client's machine vanishes: the tcp_* parameters. pgbalancer runs in a network namespace,
and reaches its server over one cable and its clients over another.
"""

import contextlib
import re
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import frontend
from support.balancer import PgBalancer
from support.lab import namespaces
from support.network import Cables, Firewall
from support.postgres import HOST, PostgresCluster
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

QUICK = {"tcp_keepalives_idle": 1, "tcp_keepalives_interval": 1, "tcp_keepalives_count": 2, "tcp_user_timeout": 1000}
NO_KEEPALIVES = QUICK | {"tcp_keepalives_idle": "1h"}
ROWS = 2000
LARGE_RESULT = f"SELECT repeat('x', 8000) FROM generate_series(1, {ROWS})"


class Network:
    """A pgbalancer behind a firewall, and its clients."""

    def __init__(self, session, cables, cluster, stack):
        self.server = cluster.primary
        self.firewall = Firewall(cables)
        self.stack = stack
        self._make = lambda **settings: PgBalancer(session, backends=[(cables.here(0), self.server.port)], cables=cables, **settings)

    def start(self, **settings):
        self.balancer = self._make(allow_trust_remote="on", **settings)
        self.stack.callback(self.balancer.stop)

    def client(self, *statements):
        client = self.stack.enter_context(connected(self.balancer, timeout=100))
        for statement in statements:
            client.rows(statement)
        return client

    def of(self, client) -> tuple[int, int]:
        return self.balancer.port, client.socket.getsockname()[1]

    def pooled(self) -> set[tuple[int, int]]:
        ports = self.server.query("SELECT client_port FROM pg_stat_activity WHERE usename = 'app'")
        return {(port, self.server.port) for (port,) in ports} & self.firewall.connections().keys()

    def is_opening(self) -> bool:
        """Whether pgbalancer has a connection to the server that has not logged in yet."""
        ports = {port for (port,) in self.server.query("SELECT client_port FROM pg_stat_activity WHERE usename IS NOT NULL")}
        return any(to == self.server.port and port not in ports for port, to in self.firewall.connections())

    def await_closed(self, connections, deadline=20):
        await_condition(lambda: not self.firewall.connections().keys() & connections, deadline, "pgbalancer has closed them", 0.2)

    def await_stalled(self, connections, seconds):
        """Waits until one of the connections has had data to send for that time, without room for it at the other end."""

        def stalled():
            lines = [line for ports, line in self.firewall.connections().items() if ports in connections and "notsent:" in line]
            return any(int(time_ms) >= seconds * 1000 for line in lines for time_ms in re.findall(r"lastsnd:(\d+)", line))

        await_condition(stalled, seconds + 20, "the window stays closed", 0.2)


@pytest.fixture(scope="module")
def wiring(session_directory):
    if obstacle := namespaces.why_impossible():
        pytest.skip(obstacle)
    with contextlib.ExitStack() as stack:
        cables = Cables(2)
        stack.callback(cables.remove)
        cluster = PostgresCluster(session_directory, listen_addresses=f"{HOST}, {cables.here(0)}")
        stack.callback(cluster.stop)
        cluster.primary.query("CREATE TABLE written (n int UNIQUE, filler text); GRANT ALL ON written TO app")
        yield cables, cluster


@pytest.fixture
def network(session_directory, wiring):
    with contextlib.ExitStack() as stack:
        network = Network(session_directory, *wiring, stack)
        yield network
    network.server.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
    network.server.query("TRUNCATE written")


def forget_a_full_pool(network, *statements):
    """Returns clients in both workers, and the forgotten server connections that they have used. The first has run `statements`."""
    clients = [network.client() for _ in range(12)]  # a worker passes the ninth client on
    users = clients[:2] + clients[-2:]
    for statement in "BEGIN", "LOCK written IN ROW SHARE MODE", "COMMIT":
        for client in users:
            client.rows(statement)
    for statement in statements:
        users[0].rows(statement)
    await_condition(lambda: not network.is_opening(), what="no further connection joins the pool")
    forgotten = network.pooled()
    assert len(forgotten) >= len(users)
    await_condition(lambda: not any("unacked:" in network.firewall.connections()[ports] for ports in forgotten))
    network.firewall.forget(forgotten)
    return users, forgotten


def write_on_a_forgotten_connection(network, deadline):
    """The client holds its connection. On an idle one, a due check of the catalog would meet the silence first, and spare the write."""
    clients, forgotten = forget_a_full_pool(network, "BEGIN", "INSERT INTO written VALUES (-1)")
    clients[0].socket.settimeout(deadline)
    assert clients[0].query("COMMIT")[0].sqlstate == "08007"
    network.await_closed(forgotten, deadline)
    for client in clients:
        client.rows("INSERT INTO written VALUES (NULL)")


def test_one_forgotten_connection_fails_one_write(network):
    network.start(**NO_KEEPALIVES)
    write_on_a_forgotten_connection(network, 20)


def test_forgotten_idle_connections_are_replaced_unnoticed(network):
    """The keepalives come with a reload, for connections that are already open."""
    network.start(**NO_KEEPALIVES)
    clients, forgotten = forget_a_full_pool(network)
    network.balancer.write_conf(**QUICK)
    network.balancer.reload()
    network.await_closed(forgotten)
    for client in clients:
        client.rows("INSERT INTO written VALUES (NULL)")


@pytest.mark.parametrize("idle, timer", [("1h", "59min"), (0, "119min")])
def test_every_connection_has_the_configured_keepalives(network, idle, timer):
    """Those of the health process too. 0 brings the system's two hours back."""
    network.start(tcp_keepalives_idle="30min")
    network.balancer.write_conf(tcp_keepalives_idle=idle)
    network.balancer.reload()
    await_condition(lambda: "configuration reloaded" in network.balancer.log_text())
    network.client("INSERT INTO written VALUES (NULL)")

    def all_have_it():
        lines = network.firewall.connections().values()
        return len(lines) >= 4 and all(f"timer:(keepalive,{timer}" in line for line in lines)

    await_condition(all_have_it, 10, "all connections have keepalives", 0.1)


@pytest.mark.long
def test_an_abandoned_statement_on_a_forgotten_connection_frees_its_slot(network):
    network.start(**NO_KEEPALIVES, num_init_children=1, max_pool=1, query_wait_timeout=10)
    leaving, waiting = network.client("BEGIN", "LOCK written"), network.client()
    (forgotten,) = network.pooled()
    network.firewall.forget([forgotten])
    leaving.send(frontend.query("INSERT INTO written VALUES (-1)"))
    await_condition(lambda: "unacked:" in network.firewall.connections()[forgotten])
    leaving.reset()
    assert waiting.value("SELECT 1") == "1"


def vanish(network, deadline, stalled_for=0.5):
    """Clients in various states vanish. All but one hold a lock."""
    server = network.server
    idle = network.client("SELECT pg_advisory_lock(1)")
    in_transaction = network.client("BEGIN", "SELECT pg_advisory_xact_lock(2)")
    running, answered, paging = (network.client(f"SELECT pg_advisory_lock({key})") for key in (3, 4, 5))
    unpinned = network.client()
    paging.send(frontend.query(LARGE_RESULT))
    network.await_stalled({network.of(paging)}, stalled_for)
    running.send(frontend.query("SELECT pg_sleep(1000)"))
    gone = {network.of(client) for client in (idle, in_transaction, running, answered, paging, unpinned)}
    with server.connect() as holder, holder.transaction():
        holder.execute("SELECT pg_advisory_xact_lock(6)")
        for client in answered, unpinned:  # their answers are sent after they have vanished
            client.send(frontend.query("SELECT pg_advisory_xact_lock(6)"))
        await_condition(lambda: server.scalar("SELECT count(*) FROM pg_locks WHERE NOT granted AND objid = 6") == 2)
        network.firewall.forget(gone)
    network.await_closed(gone, deadline)
    await_condition(lambda: server.scalar("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid < 7") == 0)


@contextlib.contextmanager
def peers_that_do_not_read(network, seconds):
    """A client that pages through a result, a COPY behind a lock, and an idle client: all go on after that time."""
    idle, paging = network.client("SELECT pg_advisory_lock(7)"), network.client()
    paging.send(frontend.query(LARGE_RESULT))

    def copy():
        with network.balancer.connect(dbname="postgres") as client, client.cursor().copy("COPY written FROM STDIN") as rows:
            for number in range(ROWS):
                rows.write_row((number, "x" * 8000))

    with ThreadPoolExecutor() as threads:
        with network.server.connect() as holder, holder.transaction():
            holder.execute("INSERT INTO written VALUES (0)")
            copying = threads.submit(copy)
            await_condition(lambda: network.server.scalar("SELECT count(*) FROM pg_locks WHERE NOT granted") == 1)
            yield
            network.await_stalled(network.pooled(), seconds)
            network.await_stalled({network.of(paging)}, seconds)
            raise psycopg.Rollback
        copying.result()
    assert network.server.scalar("SELECT count(*) FROM written WHERE n >= 0") == ROWS
    assert [message.kind for message in paging.receive_ready()].count(b"D") == ROWS
    assert idle.value("SELECT pg_advisory_unlock(7)") == "t"


def test_vanished_clients_lose_their_locks_while_living_peers_stay(network):
    network.firewall.forget_idle_connections(3)
    network.start(**QUICK, max_pool=16)
    with peers_that_do_not_read(network, 4):
        vanish(network, 12)  # the kernel alone needs 14 s for unacknowledged data


@pytest.mark.long
@pytest.mark.timeout(400)
def test_the_defaults_give_up_a_client_within_a_minute(network):
    network.firewall.forget_idle_connections(30)
    network.start(max_pool=16)
    with peers_that_do_not_read(network, 150):
        began = time.monotonic()
        vanish(network, 60, stalled_for=60)
        print(f"vanished clients: {time.monotonic() - began - 60:.0f} s")


@pytest.mark.long
@pytest.mark.timeout(200)
def test_the_defaults_give_up_a_server_connection_within_a_minute(network):
    network.start(max_pool=16)
    began = time.monotonic()
    write_on_a_forgotten_connection(network, 60)
    print(f"forgotten server connection: {time.monotonic() - began:.0f} s")
