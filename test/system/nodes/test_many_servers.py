"""Several standbys answer at one node's address or name. No read is stale, whichever of them a connection reaches."""

import collections
import concurrent.futures
import itertools
import threading

import pytest

from support.balancer import PgBalancer
from support.endpoints import Endpoint, give_own_addresses
from support.inspection import remarks
from support.moving_cluster import end, primary_of
from support.name_server import NameServer, may_mount
from support.postgres import PostgresCluster
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SETTINGS = {"backend_weight0": 0, "backend_flag0": "DISALLOW_TO_FAILOVER", "sr_check_period": "20ms"}
CLIENTS = 8


@pytest.fixture(scope="module")
def three(session_directory):
    """A primary and two standbys. pgbalancer takes calls of server() and work_for() for plain reads."""
    cluster = PostgresCluster(session_directory, standbys=2)
    give_own_addresses(cluster)
    cluster.primary.query(f"""CREATE TABLE counters AS SELECT id, 0 AS n FROM generate_series(0, {CLIENTS}) id;
        GRANT ALL ON counters TO app;
        CREATE FUNCTION server() RETURNS inet LANGUAGE internal IMMUTABLE AS 'inet_server_addr';
        CREATE FUNCTION work_for(float8) RETURNS void LANGUAGE internal IMMUTABLE AS 'pg_sleep'""")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture
def start(session_directory, three, stack):
    """start(**settings) gives a pgbalancer whose node 1 is an endpoint in front of both standbys, and that endpoint."""

    def make(**settings):
        endpoint = Endpoint(session_directory, three, *three.standbys)
        stack.callback(endpoint.stop)
        backends = [(three.primary.host, three.primary.port), endpoint.address]
        balancer = PgBalancer(session_directory, backends=backends, **SETTINGS | settings)
        stack.callback(balancer.stop)
        return balancer, endpoint

    return make


def configure(stack, server, name: str, value: str) -> None:
    stack.callback(server.reload)
    stack.callback(server.query, f"ALTER SYSTEM RESET {name}")
    server.query(f"ALTER SYSTEM SET {name} = '{value}'")
    server.reload()


def in_parallel(balancer, work) -> list:
    """Calls work(connection, number) for each of CLIENTS new sessions at the same time, so that they need several connections."""

    def run(number):
        with balancer.connect(dbname="postgres") as connection:
            return work(connection, number)

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as threads:
        return list(threads.map(run, range(CLIENTS)))


def readers(balancer) -> set[str]:
    """The addresses of the servers that answer reads of nothing that was written."""
    slow = "SELECT host(server()), work_for(0.1)"
    return set(in_parallel(balancer, lambda connection, _: connection.execute(slow).fetchone()[0]))


def await_readers(balancer, *servers) -> None:
    def reached():
        found = readers(balancer)
        if len(found) < len(servers):  # all pooled connections may date from the time when only one standby was known
            assert balancer.command("ctl", "reconnect").returncode == 0
        assert found == {server.host for server in servers}
        return True

    await_condition(reached, 20)


def count_stale_reads(balancer) -> collections.Counter:
    """Makes 1,000 reads, each after another session's write, which a punctual standby has had time to replay."""

    def write_and_read(writer, number):
        outcomes = collections.Counter()
        with balancer.connect(dbname="postgres") as reader:
            for _ in range(1000 // CLIENTS // 5):
                value = writer.execute("UPDATE counters SET n = n + 1 WHERE id = %s RETURNING n", [number]).fetchone()[0]
                meeting.wait()
                writer.execute("SELECT pg_sleep(0.05)")
                for _ in range(5):
                    seen = reader.execute("SELECT n FROM counters WHERE id = %s", [number]).fetchone()[0]
                    outcomes["fresh" if seen == value else "stale"] += 1
                meeting.wait()
        return outcomes

    meeting = threading.Barrier(CLIENTS, timeout=30)
    return sum(in_parallel(balancer, write_and_read), collections.Counter())


@pytest.mark.parametrize("flag", ["MANY_SERVERS", "DISALLOW_TO_FAILOVER"])
def test_no_read_is_stale_although_one_standby_is_five_seconds_late(start, stack, three, flag):
    """The health process has met only the punctual standby when the late one joins."""
    punctual, late = three.standbys
    three.await_replay()
    balancer, endpoint = start(backend_flag1=flag, start=False)
    endpoint.lead_to(punctual)
    balancer.start()
    await_readers(balancer, punctual)
    configure(stack, late, "recovery_min_apply_delay", "5s")
    endpoint.lead_to(late)
    assert balancer.command("ctl", "reconnect").returncode == 0
    endpoint.lead_to(punctual, late)
    assert count_stale_reads(balancer) == {"fresh": 1000}
    await_readers(balancer, punctual, late)  # what was not written is still read from both
    assert "2 standbys answer at this address" in remarks(balancer)


def test_reads_go_on_when_one_of_the_standbys_stops(start, stack, three):
    balancer, endpoint = start()
    await_readers(balancer, *three.standbys)
    stack.callback(three.standbys[1].start)
    three.standbys[1].stop()
    endpoint.lead_to(three.standbys[0])
    await_readers(balancer, three.standbys[0])


def test_the_settings_of_every_standby_are_compared(start, stack, three):
    balancer, _ = start()
    await_readers(balancer, *three.standbys)
    configure(stack, three.standbys[1], "TimeZone", "Asia/Tokyo")
    await_condition(lambda: "Asia/Tokyo" in remarks(balancer))
    await_readers(balancer, three.primary)


def test_a_cancel_request_reaches_the_standby_that_runs_the_statement(start, three):
    balancer, _ = start()
    await_readers(balancer, *three.standbys)
    running = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    with balancer.connect(dbname="postgres") as connection, concurrent.futures.ThreadPoolExecutor() as threads:
        for _ in range(4):  # the endpoint leads to the standbys in turn
            answer = threads.submit(connection.execute, "/*+ pgbalancer: node=1 */ SELECT pg_sleep(20)")
            await_condition(lambda: any(server.query(running) for server in three.servers))
            connection.cancel()
            assert answer.exception().sqlstate == "57014"


@pytest.mark.parametrize("flag", ["MANY_SERVERS", "ALLOW_TO_FAILOVER"])
def test_no_operation_runs_on_such_a_node(start, three, flag):
    balancer, _ = start(backend_flag0=None, backend_flag1=flag, cluster_admin_user="postgres", restart_command="false")
    await_readers(balancer, *three.standbys)
    await_condition(lambda: "no standby would be promoted" in balancer.command("ctl", "forecast").stdout)
    assert "leads to several servers" in balancer.command("ctl", "restart", "1").stderr


def test_writes_go_only_to_the_standby_that_was_promoted(session_directory, moving, stack):
    """The health check is connected to that standby, and the pooled connection to the other."""
    endpoint = Endpoint(session_directory, moving, moving.nodes[1])
    stack.callback(endpoint.stop)
    balancer = PgBalancer(session_directory, backends=[(moving.primary.host, moving.primary.port), endpoint.address],
                          num_init_children=1, backend_flag1="DISALLOW_TO_FAILOVER", **SETTINGS)  # fmt: skip
    stack.callback(balancer.stop)
    await_condition(lambda: moving.nodes[1].query("SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbalancer positions'"))
    endpoint.lead_to(moving.nodes[2])
    with balancer.connect(dbname="postgres") as session:
        await_condition(lambda: session.execute("SELECT 1") and "2 standbys answer" in remarks(balancer))
        pooled = "SELECT 1 FROM pg_stat_activity WHERE usename = 'app' AND query = 'SELECT 1'"
        await_condition(lambda: session.execute("SELECT 1") and moving.nodes[2].query(pooled))
        endpoint.lead_to(moving.nodes[1])
        end(moving.primary)
        moving.nodes[1].query("SELECT pg_promote()")
        await_condition(lambda: primary_of(balancer) == 1)
        session.execute("INSERT INTO written VALUES (1)")


@pytest.mark.long
def test_a_standby_that_has_left_the_address_is_given_up(start, three):
    balancer, endpoint = start()
    await_readers(balancer, *three.standbys)
    endpoint.lead_to(three.standbys[0])
    await_condition(lambda: not three.standbys[1].query("SELECT 1 FROM pg_stat_activity WHERE usename IN ('app', 'health')"), 90)
    await_readers(balancer, three.standbys[0])


@pytest.mark.skipif(not may_mount(), reason="needs a mount namespace")
@pytest.mark.parametrize("flag", ["MANY_SERVERS", pytest.param("DISALLOW_TO_FAILOVER", marks=pytest.mark.long)])
def test_a_name_that_gives_another_standby_each_time(session_directory, stack, three, flag):
    """As Aurora's reader endpoint does."""
    turns = itertools.cycle(standby.host for standby in three.standbys)
    names = NameServer(**{"ro.test": next(turns)})
    stack.callback(names.stop)
    backends = [(three.primary.host, three.primary.port), ("ro.test", three.primary.port)]
    balancer = PgBalancer(session_directory, backends=backends, program=names.program(session_directory), backend_flag1=flag, **SETTINGS)
    stack.callback(balancer.stop)

    def is_reached(host):
        assert balancer.command("ctl", "reconnect").returncode == 0  # only a new connection looks the name up
        return host in readers(balancer)

    def rotates_until_both_are_covered():
        names.names["ro.test"] = host = next(turns)
        await_condition(lambda: is_reached(host), 20)
        return "2 standbys answer" in remarks(balancer)

    await_condition(rotates_until_both_are_covered, 40)
    configure(stack, three.standbys[1], "recovery_min_apply_delay", "5s")
    names.names["ro.test"] = three.standbys[0].host
    assert count_stale_reads(balancer) == {"fresh": 1000}
