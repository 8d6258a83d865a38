"""What operators change over HTTP: the next answer says so, and the next statement goes so."""

import contextlib
import re
import signal
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import processes
from support.openapi import CheckedClient
from support.postgres import PostgresCluster
from support.rest_client import Scrape
from support.routes import Routes, tag
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture(scope="module")
def trio(session_directory):
    """A primary and two standbys of this module's own, which log every statement."""
    cluster = PostgresCluster(session_directory, standbys=2, log_statement="all")
    yield cluster
    cluster.stop()


@pytest.fixture
def balancer(make_balancer, trio):
    """Reads go to standbys, each by itself."""
    return make_balancer(
        backends=[(server.host, server.port) for server in trio.servers],
        backend_weight0=0,
        statement_level_load_balance="on",
        read_your_writes="off",
        sr_check_user="postgres",
        cluster_admin_user="postgres",
    )


@pytest.fixture
def rest(balancer):
    """Compares each answer with openapi.json, too."""
    rest = CheckedClient(balancer.rest_port)
    await_condition(lambda: rest.get("/api/v1/health").json["nodes_up"] == 3, 20, "all nodes are up")
    return rest


def reads_by_node(trio, connection, times: int = 40) -> list[int]:
    """How many of these reads each server has got, by its own log."""
    word = tag()
    for _ in range(times):
        connection.execute(f"SELECT 1 /* {word} */")
    return Routes(trio).counts(word)


def test_weight(rest, balancer, trio):
    with balancer.connect(dbname="postgres", user="app") as connection:
        await_condition(lambda: min(reads_by_node(trio, connection)[1:]) > 0, 20, "both standbys are read from")
        changed = rest.post("/api/v1/nodes/1/weight", {"weight": 0}).json
        assert (changed["node_id"], changed["old_weight"], changed["new_weight"]) == (1, 1, 0)
        assert rest.get("/api/v1/nodes/1").json["weight"] == 0
        assert reads_by_node(trio, connection)[1] == 0, "from the next statement on"
        assert rest.post("/api/v1/nodes/1/weight", {"weight": 2.5}).json["old_weight"] == 0
        assert rest.get("/api/v1/nodes/1").json["weight"] == 2.5
        [told] = [p for p in rest.get("/api/v1/config").json["parameters"] if p["name"] == "backend_weight1"]
        assert (told["value"], told["configured_value"], told["source"]) == ("2.5", "1", "API")
        # Who says in the configuration what it says already means it.
        assert rest.request("PATCH", "/api/v1/config", {"backend_weight1": 1}).status == 200
        assert rest.get("/api/v1/nodes/1").json["weight"] == 1
        assert reads_by_node(trio, connection)[1] > 0
    for wrong in ({"weight": -1}, {"weight": "1"}, {"weight": None}, {}, {"weight": 1e300}):
        answer = rest.post("/api/v1/nodes/1/weight", wrong)
        assert answer.status == 400 and "weight" in answer.json["error"], wrong
    assert rest.post("/api/v1/nodes/7/weight", {"weight": 1}).status == 404


def test_detach_and_attach(rest, balancer, trio):
    with balancer.connect(dbname="postgres", user="app") as connection:
        await_condition(lambda: min(reads_by_node(trio, connection)[1:]) > 0, 20, "both standbys are read from")
        detached = rest.post("/api/v1/nodes/2/detach")
        assert detached.status == 200 and detached.json["status"] == "success", detached.text
        assert rest.get("/api/v1/nodes/2").json["status"] == "detached"
        assert reads_by_node(trio, connection)[2] == 0
        assert rest.get("/api/v1/health").json["status"] == "ok", "an operator wanted it so"
        attached = rest.post("/api/v1/nodes/2/attach")
        assert attached.status == 200, attached.text
        assert rest.get("/api/v1/nodes/2").json["status"] == "up"
        await_condition(lambda: reads_by_node(trio, connection)[2] > 0, 10, "it is read from again")
    text = rest.get("/metrics").text
    assert 'pgbalancer_backend_detach_total{node_id="2",hostname="127.0.0.1"} 1' in text
    assert 'pgbalancer_backend_attach_total{node_id="2",hostname="127.0.0.1"} 1' in text
    assert "audit: unauthenticated (admin) from 127.0.0.1: POST /api/v1/nodes/2/detach" in balancer.log_text()


@contextlib.contextmanager
def slow_read(rest, balancer, trio, node: int):
    """A read that this standby begins and does not end: its process there stands still. Gives the answer to come."""

    def process_there() -> int | None:
        """Once the client is served there: who has logged its statement."""
        word = tag()
        connection.execute(f"SELECT 1 /* {word} */")
        logged = re.search(rf"\[(\d+)\].*{word}", trio.servers[node].log_text())
        return int(logged.group(1)) if logged else None

    def is_answered_or_stuck() -> bool:
        return answer.done() or rest.get(f"/api/v1/nodes/{node}").json["connections"]["active"] == 1

    with balancer.connect(dbname="postgres", user="app") as connection, ThreadPoolExecutor(1) as thread:
        for _ in range(5):  # the primary or another connection may get a single read
            pid = await_condition(process_there, 20, f"node {node} serves the client")
            processes.send_signal(pid, signal.SIGSTOP)
            try:
                answer = thread.submit(lambda: connection.execute("SELECT 2").fetchone())
                await_condition(is_answered_or_stuck, 20, "the read is under way")
                if not answer.done():
                    yield answer, lambda: processes.send_signal(pid, signal.SIGCONT)
                    return
            finally:
                processes.send_signal(pid, signal.SIGCONT)
        pytest.fail("no read has reached the stopped process")


def test_drain(rest, balancer, trio):
    """What runs on the node may end; nothing new begins there."""
    rest.post("/api/v1/nodes/1/weight", {"weight": 0})
    with slow_read(rest, balancer, trio, 2) as (answer, go_on):
        assert rest.post("/api/v1/nodes/2/detach").status == 200
        assert rest.get("/api/v1/nodes/2").json["status"] == "draining"
        with balancer.connect(dbname="postgres", user="app") as other:
            assert reads_by_node(trio, other)[2] == 0
        assert rest.get("/api/v1/nodes/2").json["status"] == "draining" and not answer.done()
        go_on()
        assert answer.result(10) == (2,)
        await_condition(lambda: rest.get("/api/v1/nodes/2").json["status"] == "detached", 5, "it is detached")
    assert rest.post("/api/v1/nodes/2/attach").status == 200


def test_drain_for_so_long(rest, balancer, trio):
    """A read that has lost its server is run again elsewhere."""
    rest.post("/api/v1/nodes/1/weight", {"weight": 0})
    with slow_read(rest, balancer, trio, 2) as (answer, _):
        assert rest.post("/api/v1/nodes/2/detach", {"drain_seconds": 1}).status == 200
        await_condition(lambda: rest.get("/api/v1/nodes/2").json["status"] == "detached", 10, "its time is over")
        assert answer.result(10) == (2,)
    assert rest.post("/api/v1/nodes/2/attach").status == 200


def test_the_primary_is_detached_by_force_alone(rest, balancer):
    with balancer.connect(dbname="postgres", user="postgres", autocommit=False) as writer:
        writer.execute("CREATE TEMPORARY TABLE t ()")
        assert rest.post("/api/v1/nodes/0/detach").status == 409
        writer.execute("SELECT 1")
        assert rest.post("/api/v1/nodes/0/detach", {"force": True}).status == 200
        with pytest.raises(psycopg.Error):
            writer.execute("SELECT 1")
    assert rest.get("/api/v1/health/primary").status == 503
    assert rest.post("/api/v1/nodes/0/attach").status == 200
    await_condition(lambda: rest.get("/api/v1/health/primary").status == 200, 10, "there is a primary again")


def test_pause_and_resume(rest, balancer):
    """Nothing begins meanwhile, and nobody is disconnected."""
    with balancer.connect(dbname="postgres", user="app") as connection, ThreadPoolExecutor(1) as thread:
        connection.execute("SELECT 1")
        assert rest.post("/api/v1/control/pause").status == 200
        assert rest.get("/api/v1/status").json["pool"]["paused"] is True
        answer = thread.submit(lambda: connection.execute("SELECT 2").fetchone())
        await_condition(lambda: rest.get("/api/v1/pool/stats").json["waiting_clients"] == 1, 5, "it waits")
        await_condition(lambda: 100 < rest.get("/api/v1/pool/stats").json["max_wait_ms"] < 5000, 5, "and it is told how long")
        assert rest.post("/api/v1/control/resume").status == 200
        assert answer.result(10) == (2,)
        assert rest.get("/api/v1/status").json["pool"]["paused"] is False


def test_maintenance(rest):
    path = "/api/v1/control/maintenance"
    for body in {}, {"enabled": "on"}, {"enabled": None}, {"enabled": True, "until": 7}:
        assert rest.post(path, body).status == 400, body
    assert rest.get(path).json == {"enabled": False, "since": None}
    assert rest.post(path, {"enabled": True}).json["message"].startswith("maintenance: on since 20")
    assert rest.get(path).json["enabled"] is True and rest.get("/api/v1/health").json["status"] == "ok"
    assert "pgbalancer_maintenance 1\n" in rest.get("/metrics").text
    assert rest.post(path, {"enabled": False}).json["message"] == "maintenance: off"


def test_configuration(rest, balancer):
    def parameter(name: str) -> dict:
        return next(p for p in rest.get("/api/v1/config").json["parameters"] if p["name"] == name)

    assert parameter("query_wait_timeout")["source"] == "default"
    assert parameter("port")["source"].startswith(f"{balancer.conf_path}:")
    changed = rest.request("PATCH", "/api/v1/config", {"query_wait_timeout": "7s", "max_pool": 300})
    assert changed.status == 200, changed.text
    assert changed.json["pending_restart"] == ["max_pool"]
    assert " need a restart: max_pool; " in changed.json["message"]
    waiting = parameter("max_pool")
    assert (waiting["value"], waiting["pending_value"], waiting["pending_restart"]) == ("8", "300", True)
    assert (parameter("query_wait_timeout")["value"], parameter("query_wait_timeout")["source"]) == ("7s", "API")
    for wrong, word in [
        ({"query_wait_timeout": "soon"}, "query_wait_timeout"),
        ({"no_such_thing": 1}, "no_such_thing"),
        ({"log_connections": [True]}, "log_connections"),
        ({"health_check_user": "a\nport = 1"}, "health_check_user"),
        ({}, "no parameter"),
    ]:
        answer = rest.request("PATCH", "/api/v1/config", wrong)
        assert answer.status == 400 and word in answer.json["error"], answer.text
    balancer.stop()
    balancer.start()
    assert parameter("query_wait_timeout")["value"] == "7s", "a restart remembers it"
    assert (parameter("max_pool")["value"], parameter("max_pool")["pending_restart"]) == ("300", False)
    assert rest.request("PATCH", "/api/v1/config", {"query_wait_timeout": None}).status == 200
    assert parameter("query_wait_timeout")["value"] == parameter("query_wait_timeout")["default"]


def test_reload_logrotate_and_stop(rest, balancer):
    balancer.write_conf(query_wait_timeout="11s")
    assert rest.post("/api/v1/control/reload").status == 200
    values = {p["name"]: p["value"] for p in rest.get("/api/v1/config").json["parameters"]}
    assert values["query_wait_timeout"] == "11s", "in force when it is answered"
    assert rest.post("/api/v1/control/logrotate").status == 200
    assert rest.post("/api/v1/control/stop", {"mode": "slow"}).status == 400
    assert rest.post("/api/v1/control/stop", {"mode": "fast"}).status == 200
    assert balancer.wait(20) == 0


def test_metrics_of_standbys(rest, balancer, trio):
    """How far one is behind, as it says itself; and reads that the primary had to run again."""
    standby = trio.servers[1]
    with balancer.connect(dbname="postgres", user="postgres") as connection:
        await_condition(lambda: min(reads_by_node(trio, connection)[1:]) > 0, 20, "both standbys are read from")
        trio.primary.query("DROP TABLE IF EXISTS nowhere_else, far_away")
        # The catalog has been read, and what comes into it now is not known.
        route = "EXPLAIN ROUTE SELECT count(*) FROM nowhere_else"
        await_condition(lambda: connection.execute(route).fetchone()[0] in ("1", "2"), 10)
        trio.primary.query("CREATE UNLOGGED TABLE nowhere_else (n int)")
        before = Scrape(rest).sum("pgbalancer_retries_total")
        assert connection.execute("SELECT count(*) FROM nowhere_else").fetchone() == (0,)
        assert Scrape(rest).sum("pgbalancer_retries_total") == before + 1
        standby.query("SELECT pg_wal_replay_pause()")
        try:
            connection.execute("CREATE TABLE far_away AS SELECT generate_series(1, 10000)")

            def lag_is_what_it_is() -> bool:
                behind = trio.primary.scalar(
                    "SELECT pg_current_wal_insert_lsn() - %s::pg_lsn", [standby.scalar("SELECT pg_last_wal_replay_lsn()::text")]
                )
                scrape = Scrape(rest)
                assert scrape.sum("pgbalancer_backend_replication_lag_bytes", 'node_id="1"') == behind > 100000
                return scrape.sum("pgbalancer_backend_replication_lag_seconds", 'node_id="1"') > 0

            await_condition(lag_is_what_it_is, 20)
        finally:
            standby.query("SELECT pg_wal_replay_resume()")


def test_promotion(rest, balancer, trio):
    """Last: the cluster is another one afterwards."""
    assert rest.post("/api/v1/nodes/0/promote").status == 409, "it is the primary"
    trio.primary.stop(signal.SIGQUIT)
    await_condition(lambda: rest.get("/api/v1/health/primary").status == 503, 20, "the primary is lost")
    promoted = rest.post("/api/v1/nodes/2/promote?wait=30", {"force": True}, timeout=40)
    assert promoted.status == 200, promoted.text
    assert promoted.json["new_primary"] == 2 and promoted.json["operation"]["status"] == "succeeded"
    assert rest.get("/api/v1/health").json["primary_node"] == 2
    assert rest.get(f"/api/v1/operations/{promoted.json['operation_id']}").json["percent"] == 100
    with balancer.connect(dbname="postgres", user="postgres") as connection:
        connection.execute("CREATE TABLE written_after (i int)")
    assert Routes(trio).nodes("written_after") == [2]
    events = rest.get("/api/v1/failover/history").json["events"]
    assert any(event["new_primary"] == 2 for event in events)
    assert Scrape(rest).sum("pgbalancer_failover_total", '"failover"') == 1
    assert rest.post("/api/v1/nodes/2/promote?wait=soon").status == 400
