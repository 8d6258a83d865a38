"""With sleep_after_idle, pgbalancer leaves the servers alone while no client needs one. A sleeping server is not a lost one."""

import concurrent.futures
import contextlib
import signal

import psycopg
import pytest

from support.balancer import PgBalancer
from support.moving_cluster import await_writes, end, outcomes, primary_of, states
from support.postgres import USERS, PostgresCluster
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SETTINGS = {"sleep_after_idle": "1s", "cluster_admin_user": "postgres", "health_check_period": "100ms", "failover_confirm_time": 0}
OTHERS = "SELECT usename FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'observer'"


@pytest.fixture(scope="module")
def logging_pair(session_directory):
    cluster = PostgresCluster(session_directory, standbys=1)
    for server in cluster.servers:
        server.set(log_connections="on", log_statement="all", log_checkpoints="off")
        server.restart()
    # The standby logs its first replayed record, which must not come during a test.
    cluster.primary.query("SELECT pg_logical_emit_message(true, 'test', '')", application_name="observer")
    await_condition(lambda: "redo starts" in cluster.standbys[0].log_text().rpartition("entering standby mode")[2])
    yield cluster
    cluster.stop()


@pytest.fixture
def start(session_directory, logging_pair):
    with contextlib.ExitStack() as stack:

        def make(**settings):
            balancer = PgBalancer(session_directory, logging_pair, **SETTINGS | settings)
            stack.callback(balancer.stop)
            return balancer

        yield make


def is_asleep(balancer) -> bool:
    return "not checked until a client needs one" in balancer.command("status").stdout


def await_connections(cluster, *users: str) -> None:
    """Returns when the servers have only the connections of these users."""

    def connected():
        return [user for server in cluster.servers for (user,) in server.query(OTHERS, application_name="observer")]

    await_condition(lambda: connected() == [*users])


def watch_silence(cluster, balancer, seconds: float) -> None:
    """Fails if a server logs a connection or a statement within this time, in which a monitor asks for pgbalancer's health."""
    await_connections(cluster)
    with cluster.primary.connect(application_name="observer", options="-c log_statement=none") as clock:
        before = [server.log_text() for server in cluster.servers]
        for _ in range(4):
            clock.execute("SELECT pg_sleep(%s)", [seconds / 4])
            assert RestClient(balancer.rest_port).get("/api/v1/health").json["status"] == "ok"
        assert [server.log_text().removeprefix(text) for server, text in zip(cluster.servers, before)] == ["", ""]


@pytest.mark.parametrize("seconds", [1.5, pytest.param(600, marks=[pytest.mark.long, pytest.mark.timeout(700)])])
def test_the_servers_hear_nothing_while_clients_are_idle(start, logging_pair, seconds):
    balancer = start(backend_weight0=0)
    with balancer.connect(dbname="postgres", options="-c pgbalancer.report_route=on") as session:

        def reads_from_standby():
            assert session.execute("SELECT 1").fetchone() == (1,)
            return session.info.parameter_status("pgbalancer.node_role") == "standby"

        session.execute("SET work_mem = '7MB'")
        await_condition(reads_from_standby)
        watch_silence(logging_pair, balancer, seconds)
        assert session.execute("SHOW work_mem").fetchone() == ("7MB",)
        await_condition(reads_from_standby)


def test_a_client_waits_for_a_server_that_is_slow_to_wake(start, logging_pair):
    """The primary is away for longer than connect_timeout and failover_confirm_time. The login needs auth_query."""
    balancer = start(connect_timeout="2s", client_auth_method="scram-sha-256", auth_user="postgres")
    await_condition(lambda: primary_of(balancer) == 0 and is_asleep(balancer))
    await_connections(logging_pair)
    logging_pair.primary.stop()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        answer = threads.submit(balancer.query, "SELECT txid_current() > 0", dbname="postgres", password=USERS["app"])
        await_condition(lambda: "waking the servers" in balancer.log_text())
        logging_pair.standbys[0].query("SELECT pg_sleep(2.5)", application_name="observer")
        logging_pair.primary.start()
        assert answer.result(30) == [(True,)]
    assert "is down" not in balancer.log_text() and outcomes(balancer, "failover") == []


def test_a_running_statement_keeps_the_checks_going_and_an_idle_listener_does_not(start, logging_pair):
    balancer = start()
    with balancer.connect(dbname="postgres") as listener:
        listener.execute("LISTEN news")
        sleeps = balancer.log_text().count("left to sleep")
        listener.execute("SELECT pg_sleep(1.6)")
        assert balancer.log_text().count("left to sleep") == sleeps
        await_connections(logging_pair, "app")
        assert listener.execute("SELECT pg_listening_channels()").fetchall() == [("news",)]


def test_a_role_that_was_revoked_during_the_sleep_admits_nobody(start, logging_pair, session_directory):
    logging_pair.primary.query("CREATE ROLE staff ROLE app, other", application_name="observer")
    rules = session_directory.make("rules") / "pool_hba.conf"
    rules.write_text("host all +staff 127.0.0.1/32 trust\n")
    balancer = start(enable_pool_hba="on", pool_hba_file=rules, start=False)
    balancer.launch()
    await_condition(lambda: is_asleep(balancer))
    await_connections(logging_pair)
    logging_pair.primary.query("REVOKE staff FROM app", application_name="observer")
    with pytest.raises(psycopg.OperationalError, match="no pool_hba.conf entry"):
        balancer.query("SELECT 1", dbname="postgres")
    assert balancer.query("SELECT 1", dbname="postgres", user="other") == [(1,)]


def test_a_reload_can_end_the_sleep(start):
    balancer = start()
    await_condition(lambda: is_asleep(balancer))
    balancer.write_conf(sleep_after_idle=0)
    assert balancer.command("reload").returncode == 0
    await_condition(lambda: not is_asleep(balancer))


def test_a_primary_that_never_wakes_is_replaced(moving, guard):
    balancer = guard(sleep_after_idle="1s", startup_grace="1s")
    await_condition(lambda: is_asleep(balancer))
    end(moving.nodes[0], signal.SIGKILL)
    assert states(balancer)[0] == "up, primary"
    await_writes(balancer)
    assert primary_of(balancer) in (1, 2)
