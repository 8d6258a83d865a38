"""A provider fails over by leading the writer's and the reader's name to other servers. A node is the server behind its name."""

import contextlib
import itertools
import os
import signal
import threading
import time

import psycopg
import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.endpoints import Endpoint, give_own_addresses
from support.moving_cluster import MovingCluster, await_writes, end, primary_of, states, writes
from support.name_server import NameServer, may_mount
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.rest_client import RestClient
from support.waiting import await_condition
from support.writers import SCHEMA, Readers, Writers

pytestmark = [pytest.mark.pooler_only, pytest.mark.skipif(not may_mount(), reason="needs a mount namespace")]

MANAGED = {"backend_flag0": "DISALLOW_TO_FAILOVER", "backend_flag1": "DISALLOW_TO_FAILOVER", "backend_weight0": 0}


class Provider:
    """A primary and a standby behind the writer's name (node 0) and the reader's (node 1). Commits wait for the standby."""

    def __init__(self, session, stack: contextlib.ExitStack, kind: str):
        self.cluster = MovingCluster(session, standbys=1)
        stack.callback(self.cluster.stop)
        give_own_addresses(self.cluster)
        self.first, self.second = self.cluster.nodes
        self.first.query(f"{SCHEMA}; CREATE TABLE written (n int); GRANT ALL ON accounts, ledger, written TO app")
        self.first.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.first.reload()
        self._session, self._stack = session, stack
        self.kind = kind
        self._endpoints = []
        if kind == "names":
            self._names = NameServer(**{"rw.test": self.first.host, "ro.test": self.second.host})
            stack.callback(self._names.stop)
            self._how = {"backends": [("rw.test", self.first.port), ("ro.test", self.first.port)], "program": self._names.program(session)}
        else:
            for server in self.cluster.nodes:
                self._endpoints.append(Endpoint(session, self.cluster, server))
                stack.callback(self._endpoints[-1].stop)
            self._how = {"backends": [endpoint.address for endpoint in self._endpoints]}

    def start_balancer(self, **settings) -> PgBalancer:
        balancer = PgBalancer(self._session, **self._how, **MANAGED | settings)
        self._stack.callback(balancer.stop)
        return balancer

    def lead(self, writer, reader) -> None:
        if not self._endpoints:
            self._names.names.update({"rw.test": writer.host, "ro.test": reader.host})
        for endpoint, server in zip(self._endpoints, (writer, reader)):
            endpoint.lead_to(server)

    def promote(self) -> None:
        assert self.second.scalar("SELECT pg_promote()")

    def restart_first_as_standby(self) -> None:
        (self.first.data / "standby.signal").touch()
        self.first.set(primary_conninfo=f"host={self.second.host} port={self.second.port} user=postgres")
        self.first.start()


@pytest.fixture
def provider(session_directory):
    """provider(kind): with "names" the addresses behind the names change; with "proxies" the addresses stay, as in Kubernetes."""
    with contextlib.ExitStack() as stack:
        yield lambda kind="names": Provider(session_directory, stack, kind)


def await_states(balancer, *expected: str) -> None:
    def reached():
        assert states(balancer) == list(expected)
        return True

    await_condition(reached, 20)


def reads_from_standby(balancer) -> bool:
    with balancer.connect(dbname="postgres", options="-c pgbalancer.report_route=on") as connection:
        connection.execute("SELECT 1")
        return connection.info.parameter_status("pgbalancer.node_role") == "standby"


@contextlib.contextmanager
def fresh_reads(balancer):
    """One session counts up in a table, and another must see each number that was acknowledged."""
    stopping, faults = threading.Event(), []

    def count():
        with balancer.connect(dbname="postgres") as writer, balancer.connect(dbname="postgres") as reader:
            for number in itertools.count(2):
                if stopping.wait(0.02):
                    return
                with contextlib.suppress(psycopg.errors.SerializationFailure, psycopg.errors.TransactionResolutionUnknown):
                    writer.execute("INSERT INTO written VALUES (%s)", [number])
                    if (seen := reader.execute("SELECT max(n) FROM written").fetchone()[0]) != number:
                        faults.append((number, seen))

    thread = threading.Thread(target=count, daemon=True)
    thread.start()
    yield
    assert thread.is_alive()
    stopping.set()
    thread.join(60)
    assert not faults


def fail_over_under_load(servers: Provider, balancer, loss: str) -> float:
    """Returns the seconds from the change of the names to the next commit."""
    await_condition(lambda: reads_from_standby(balancer))
    with Writers(balancer, "postgres", 16, 0.05) as writers, Readers(balancer, "postgres", 16, 0.05) as readers, fresh_reads(balancer):
        writers.await_done()
        if loss == "hangs":
            servers.first.freeze()
        else:
            end(servers.first, signal.SIGKILL if loss == "crashes" else signal.SIGINT)
        servers.promote()
        changed = time.monotonic()
        servers.lead(servers.second, servers.first)
        writers.await_done()
        resumed = min(at for client in writers.clients for _, at in client.done if at > changed)
        promises = {"until": resumed}
        if servers.kind == "proxies":
            # Writes can reach the new primary before pgbalancer notices the move. It then ends the open transactions again.
            await_condition(lambda: "now leads to another primary" in balancer.log_text(), 20)
            writers.await_done(each=1)
            promises = {"until": time.monotonic(), "errors": 2}
        if loss == "stops":
            servers.restart_first_as_standby()
            await_states(balancer, "up, primary", "up, standby")
            await_condition(lambda: reads_from_standby(balancer), 20)
        await_condition(lambda: primary_of(balancer) == 0, 20)
        writers.await_done()
        readers.await_done()
    writers.check_promises(**promises)
    writers.check_books(servers.second)
    # A server that stops sends what it has of an answer, and then the read cannot be repeated.
    # Nor is a read repeated that ends with the open transactions after the move, because no standby is up then.
    assert loss == "stops" or all(servers.kind == "proxies" and failure.at > changed for failure in readers.failures), readers.failures
    readers.check_promises(**promises)
    assert "SPLIT BRAIN" not in balancer.log_text()
    return resumed - changed


@pytest.mark.parametrize("kind, loss", [("names", "stops"), ("names", "hangs"), ("proxies", "stops")])
def test_a_failover_under_load(provider, kind, loss):
    """A check that waited for the hanging server would outlast the test."""
    servers = provider(kind)
    fail_over_under_load(servers, servers.start_balancer(health_check_timeout="10min"), loss)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["names", "proxies"])
@pytest.mark.parametrize("loss", ["stops", "crashes", "hangs"])
@pytest.mark.timed
def test_writes_go_on_within_five_seconds(provider, kind, loss):
    servers = provider(kind)
    seconds = fail_over_under_load(servers, servers.start_balancer(health_check_period=None), loss)
    print(f"writes went on {seconds:.2f} s after the change")
    assert seconds < 5


@pytest.mark.parametrize("first_to_change", ["writer", "reader"])
def test_sessions_on_the_new_primary_survive_a_later_change_of_the_names(provider, first_to_change):
    servers = provider()
    balancer = servers.start_balancer()
    end(servers.first, signal.SIGINT)
    servers.promote()
    await_condition(lambda: primary_of(balancer) == 1)
    with balancer.connect(dbname="postgres") as pinned, balancer.connect(dbname="postgres") as writer:
        pinned.execute("LISTEN news")
        with writer.transaction():
            writer.execute("INSERT INTO written VALUES (7)")
            servers.restart_first_as_standby()
            if first_to_change == "writer":
                servers.lead(servers.second, servers.second)
                await_states(balancer, "up, primary", "quarantined, primary")
            else:
                servers.lead(servers.first, servers.first)
                await_states(balancer, "up, standby", "up, standby")
            servers.lead(servers.second, servers.first)
            await_states(balancer, "up, primary", "up, standby")
        assert pinned.execute("SELECT n, pg_listening_channels() FROM written").fetchall() == [(7, "news")]
    assert "SPLIT BRAIN" not in balancer.log_text()


def test_the_names_change_places_while_pgbalancer_is_stopped(provider):
    servers = provider()
    balancer = servers.start_balancer()
    end(servers.first, signal.SIGINT)
    servers.promote()
    await_condition(lambda: primary_of(balancer) == 1)
    balancer.stop()
    servers.restart_first_as_standby()
    servers.lead(servers.second, servers.first)
    balancer.start()
    await_states(balancer, "up, primary", "up, standby")


def test_the_readers_name_may_lead_to_the_primary(provider):
    """As on Aurora while there is no replica. Recovering that node would stop the primary."""
    servers = provider()
    balancer = servers.start_balancer(backend_flag0=None, backend_flag1=None, cluster_admin_user="postgres", auto_recovery="on",
                                      recovery_command="false")  # fmt: skip
    servers.lead(servers.first, servers.first)
    await_states(balancer, "up, primary", "quarantined, primary")
    assert "leads to the primary" in balancer.command("ctl", "recover", "1", "--force").stderr
    assert "node 1 is" not in RestClient(balancer.rest_port).get("/api/v1/health").json["reason"]
    assert writes(balancer)
    servers.lead(servers.first, servers.second)
    await_condition(lambda: reads_from_standby(balancer))
    assert "SPLIT BRAIN" not in balancer.log_text() and "recovering" not in balancer.log_text()


def test_a_former_primary_that_still_runs_gets_no_commit(provider):
    servers = provider()
    balancer = servers.start_balancer()
    with balancer.connect(dbname="postgres") as session:
        session.execute("BEGIN; SET LOCAL synchronous_commit = local; INSERT INTO written VALUES (7)")
        servers.promote()
        await_condition(lambda: "SPLIT BRAIN" in balancer.log_text())
        servers.lead(servers.second, servers.first)
        await_condition(lambda: "is on timeline 1" in balancer.command("status").stdout)
        await_condition(lambda: not servers.first.query("SELECT 1 FROM pg_stat_activity WHERE usename = 'app'"))
        with pytest.raises(psycopg.errors.SerializationFailure):
            session.execute("COMMIT")
    await_writes(balancer)
    servers.lead(servers.first, servers.first)  # a name server's cache still has the former address
    await_condition(lambda: primary_of(balancer) is None)
    servers.lead(servers.second, servers.first)
    await_writes(balancer)
    assert servers.first.query("SELECT n FROM written") == []


def test_an_address_that_switches_to_a_writable_copy_does_not_get_writes_on_both_servers(provider):
    """The copy has the same system identifier and timeline, and the next regular check is an hour away."""
    servers = provider("proxies")
    original, copy = servers.first, servers.second
    original.query("ALTER SYSTEM RESET synchronous_standby_names")
    original.reload()
    await_condition(lambda: copy.scalar("SELECT to_regclass('written')"))
    copy.stop()
    (copy.data / "standby.signal").unlink()
    copy.start()
    balancer = servers.start_balancer(health_check_period="1h", backend_hostname1=None, backend_port1=None, backend_flag1=None)
    with balancer.connect(dbname="postgres") as earlier, balancer.connect(dbname="postgres") as later:
        earlier.execute("BEGIN; INSERT INTO written VALUES (1)")
        servers.lead(copy, copy)
        with balancer.connect(dbname="postgres", user="postgres") as other_pool:
            other_pool.execute("INSERT INTO written VALUES (2)")
        await_condition(lambda: not original.query("SELECT 1 FROM pg_stat_activity WHERE usename = 'app'"), 5)
        with pytest.raises(psycopg.errors.SerializationFailure):
            earlier.execute("COMMIT")
        later.execute("INSERT INTO written VALUES (3)")
    assert original.query("SELECT n FROM written") == [] and copy.query("SELECT n FROM written ORDER BY n") == [(2,), (3,)]


def test_a_pooler_at_the_primarys_address_may_send_a_database_to_another_cluster(session_directory, make_bouncer, make_balancer, request):
    other = PostgresCluster(session_directory, locale="C")  # with another locale, initdb runs again
    request.addfinalizer(other.stop)
    pooler = make_bouncer(f"* = $server\nelsewhere = host={other.primary.host} port={other.primary.port} dbname=postgres")
    balancer = make_balancer(backends=[(pooler.host, pooler.port)], connect_timeout="2s")
    with balancer.connect(dbname="elsewhere") as client:
        assert client.execute("SELECT inet_server_port()").fetchone() == (other.primary.port,)


def test_error_25006_causes_a_check_at_once(provider):
    """The former primary stays up but refuses writes, and the next regular check is an hour away."""
    servers = provider("proxies")
    balancer = servers.start_balancer(health_check_period="1h")
    with balancer.connect(dbname="postgres") as session:
        session.execute("INSERT INTO written VALUES (1)")
        servers.first.query("ALTER SYSTEM SET default_transaction_read_only = on")
        servers.first.reload()
        await_condition(lambda: session.execute("/*NO LOAD BALANCE*/ SHOW transaction_read_only").fetchone() == ("on",))
        servers.promote()
        servers.lead(servers.second, servers.second)

        def inserts():
            # An INSERT that is under way when pgbalancer leaves the former primary has an unknown outcome.
            errors = psycopg.errors
            with contextlib.suppress(errors.ReadOnlySqlTransaction, errors.SerializationFailure, errors.TransactionResolutionUnknown):
                return session.execute("INSERT INTO written VALUES (2)").rowcount == 1

        await_condition(inserts)
    assert servers.second.scalar("SELECT max(n) FROM written") == 2


def test_a_shutdown_behind_a_proxy_that_tries_again_is_not_taken_for_pg_terminate_backend(provider):
    """HAProxy repeats a refused connection after a second. By then the login that tests the server reaches another one."""
    servers = provider("proxies")
    balancer = servers.start_balancer(num_init_children=1)
    [worker] = balancer.worker_pids()
    with connected(balancer, "postgres") as session:
        session.query("BEGIN; INSERT INTO written VALUES (1)")
        session.send(fe.query("SELECT pg_sleep(60)"))
        await_condition(lambda: servers.first.scalar("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        os.kill(worker, signal.SIGSTOP)
        try:
            end(servers.first, signal.SIGINT)
        finally:
            os.kill(worker, signal.SIGCONT)
        await_condition(lambda: "is exiting: terminating connection" in balancer.log_text())
        session.is_silent(0.6)  # meanwhile HAProxy tries the stopped server
        servers.lead(servers.second, servers.second)
        assert [message.sqlstate for message in session.receive_ready() if message.kind == b"E"] == ["40001"]


def test_a_hanging_primary_behind_the_only_address_is_left(provider):
    servers = provider("proxies")
    balancer = servers.start_balancer(health_check_timeout="10min", backend_hostname1=None, backend_port1=None, backend_flag1=None)
    servers.first.freeze()
    servers.promote()
    servers.lead(servers.second, servers.second)
    await_condition(lambda: "now leads to another primary" in balancer.log_text())
    assert writes(balancer)


def test_a_write_waits_while_the_writers_address_leads_to_a_standby(provider):
    servers = provider("proxies")
    balancer = servers.start_balancer(health_check_period="1h", failover_hold_timeout="1s")
    if servers.first.scalar("SELECT current_setting('in_hot_standby', true)") is None:
        pytest.skip("PostgreSQL 13 does not report in_hot_standby")
    servers.lead(servers.second, servers.second)
    with pytest.raises(psycopg.OperationalError, match="no primary is available"):
        balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
