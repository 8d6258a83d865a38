"""The REST API where it only reads: every answer is true, and the process serves whatever comes."""

import os
import re
import signal

import psycopg
import pytest

from support import processes
from support.paths import version
from support.ports import free_port
from support.rest_client import RestClient
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def rest(balancer):
    return RestClient(balancer.rest_port)


def restapi_pid(balancer) -> int:
    [pid] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]
    return pid


def test_health_is_ok(rest, balancer):
    answer = rest.get("/api/v1/health")
    assert answer.status == 200 and answer.headers["content-type"] == "application/json"
    health = answer.json
    assert health["status"] == "ok" and health["version"] == f"pgbalancer {version()}"
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", health["timestamp"])
    assert (health["total_nodes"], health["nodes_up"], health["nodes_down"], health["primary_node"]) == (1, 1, 0, 0)


def test_small_health_checks(rest):
    for name, status in {"live": 200, "ready": 200, "primary": 200, "read-only": 200, "replica": 503}.items():
        answer = rest.get(f"/api/v1/health/{name}")
        assert answer.status == status, name
        assert len(answer.body) < 100, "a tiny body"
    assert rest.get("/api/v1/health/replica?lag=10MB").status == 503
    assert rest.get("/api/v1/health/replica?lag=many").json["code"] == "invalid_parameter"


def test_processes_are_those_that_run(rest, balancer):
    answer = rest.get("/api/v1/pool/processes").json
    assert sorted(p["pool_pid"] for p in answer["processes"]) == sorted(balancer.worker_pids())
    assert answer["total"] == len(balancer.worker_pids()) == answer["active"] + answer["idle"]


def test_open_sessions_are_told(rest, balancer, cluster, dbname):
    def pool(server_pid: int) -> dict:
        processes = rest.get("/api/v1/pool/processes").json["processes"]
        [pool] = [pool for process in processes for pool in process["pools"] if pool["server_pid"] == server_pid]
        return pool

    with balancer.connect(dbname=dbname, autocommit=False, application_name="counted") as connection:
        server_pid = connection.execute("SELECT pg_backend_pid()").fetchone()[0]
        # Who has it is told every 100 ms.
        await_condition(lambda: pool(server_pid)["application_name"] == "counted", 5, "the session is told")
        used = pool(server_pid)
        assert (used["database"], used["username"], used["state"], used["backend_id"]) == (dbname, "app", "active", 0)

        def told_are_open() -> bool:
            """pgbalancer may have opened one for itself just now."""
            processes = rest.get("/api/v1/pool/processes").json["processes"]
            told = {pool["server_pid"] for process in processes for pool in process["pools"] if pool["database"] == dbname}
            there = cluster.primary.query("SELECT pid FROM pg_stat_activity WHERE datname = %s", [dbname])
            return told == {pid for (pid,) in there} >= {server_pid}

        await_condition(told_are_open, 5, "the server has the connections that are told")
        stats = rest.get("/api/v1/pool/stats").json
        assert stats["active_connections"] >= 1 and stats["clients"] >= 1
        assert stats["active_connections"] + stats["idle_connections"] == stats["total_capacity"] == 16
        connection.rollback()
        await_condition(lambda: pool(server_pid)["state"] == "idle", 5, "the server connection is idle")


def test_statements_are_counted(rest, balancer, dbname):
    with balancer.connect(dbname=dbname) as connection:
        before = rest.get("/api/v1/nodes/0").json["stats"]
        connection.execute("CREATE TABLE counted (i int)")
        for _ in range(10):
            connection.execute("INSERT INTO counted VALUES (1)")
            connection.execute("SELECT * FROM counted")
        after = rest.get("/api/v1/nodes/0").json["stats"]
    assert after["reads_total"] - before["reads_total"] == 10
    assert after["writes_total"] - before["writes_total"] == 11
    assert after["queries_total"] - before["queries_total"] >= 21


def test_a_killed_worker_is_replaced_in_the_answer(make_balancer):
    balancer = make_balancer(num_init_children=2)
    rest = RestClient(balancer.rest_port)

    def pids():
        return {process["pool_pid"] for process in rest.get("/api/v1/pool/processes").json["processes"]}

    victim, survivor = balancer.worker_pids()
    os.kill(victim, signal.SIGKILL)
    await_condition(lambda: len(pids()) == 2 and victim not in pids() and survivor in pids(), 10, "the list is true again")
    history = rest.get("/api/v1/failover/history").json["events"]
    assert any(event["type"] == "worker_died" and str(victim) in event["reason"] for event in history)


@pytest.mark.crashes
@speed_limit(1, loaded=20)
def test_a_crash_of_the_api_disturbs_no_session(make_balancer, dbname, limit):
    balancer = make_balancer()
    rest = RestClient(balancer.rest_port)
    with balancer.connect(dbname=dbname, autocommit=False) as connection:
        connection.execute("CREATE TEMP TABLE here AS SELECT 1 AS i")
        victim = restapi_pid(balancer)
        os.kill(victim, signal.SIGABRT)
        # The sockets are the supervisor's, so that not even a connection is refused meanwhile.
        assert rest.get("/api/v1/health", timeout=limit).status == 200
        assert restapi_pid(balancer) != victim
        assert connection.execute("SELECT i FROM here").fetchall() == [(1,)]


def test_a_port_that_is_taken_is_told(make_balancer, balancer):
    other = make_balancer(start=False, rest_api_port=balancer.rest_port)
    other.launch()
    assert other.wait(20) == 2
    assert re.search(rf"REST API: could not listen on 127.0.0.1:{balancer.rest_port}: Address already in use", other.log_text())


def test_switched_off(make_balancer):
    balancer = make_balancer(enable_rest_api="off")
    with pytest.raises(ConnectionRefusedError):
        RestClient(balancer.rest_port).get("/api/v1/health")


def test_errors_have_one_form(rest):
    for method, path, status, code in [
        ("GET", "/api/v1/nothing", 404, "not_found"),
        ("GET", "/api/v1/nodes/9", 404, "unknown_node"),
        ("GET", "/api/v1/nodes/x", 404, "unknown_node"),
        ("GET", "/api/v1/operations/1000000", 404, "unknown_operation"),
        ("PUT", "/api/v1/nodes", 405, "method_not_allowed"),
        ("BREW", "/api/v1/nodes", 405, "method_not_allowed"),
    ]:
        answer = rest.request(method, path)
        assert answer.status == status, path
        assert answer.json.keys() == {"error", "code", "status"}
        assert (answer.json["code"], answer.json["status"]) == (code, status)
    assert rest.request("PUT", "/api/v1/nodes").headers["allow"] == "GET, HEAD, OPTIONS"


def test_head_and_options(rest):
    get, head = rest.get("/api/v1/pool/stats"), rest.request("HEAD", "/api/v1/pool/stats")
    assert head.status == 200 and head.body == b""
    assert head.headers.keys() == get.headers.keys() and int(head.headers["content-length"]) > 100
    options = rest.request("OPTIONS", "/api/v1/pool/stats")
    assert options.status == 204 and options.headers["allow"] == "GET, HEAD, OPTIONS"


def test_many_requests_over_one_connection(rest):
    one = rest.format("GET", "/api/v1/health/live")
    answers = rest.raw(one * 500)
    assert [answer.status for answer in answers] == [200] * 500
    # Long answers, more than may be on their way at once.
    answers = rest.raw(rest.format("GET", "/api/v1/config") * 100)
    assert [answer.status for answer in answers] == [200] * 100


def test_a_dead_node_degrades_health(make_balancer, cluster, dbname):
    server = cluster.primary
    balancer = make_balancer(backends=[(server.host, server.port), (server.host, free_port())])
    rest = RestClient(balancer.rest_port)
    await_condition(lambda: rest.get("/api/v1/nodes/1").json["health_check_failures"] > 0, 10, "it was checked")
    assert rest.get("/api/v1/health").json["status"] == "degraded"
    dead = rest.get("/api/v1/nodes/1").json
    assert dead["status"] == "down" and "refused" in dead["last_error"]
    assert rest.get("/api/v1/status").json["backends"] == {"total": 2, "up": 1, "down": 1, "primary": 1, "standby": 0}


def test_no_primary_is_down(make_balancer, cluster):
    balancer = make_balancer(start=False, backends=[(cluster.primary.host, free_port())])
    balancer.launch()
    rest = RestClient(balancer.rest_port)

    def health():
        try:
            return rest.get("/api/v1/health")
        except ConnectionRefusedError:
            return None

    answer = await_condition(health, 15, "it answers")
    assert answer.status == 503 and answer.json["status"] == "down" and answer.json["primary_node"] is None
    assert rest.get("/api/v1/health/primary").json["code"] == "no_primary"


def test_metrics_agree_with_postgresql(rest, balancer, dbname):
    def metric(name: str) -> float:
        return float(re.search(rf"^pgbalancer_{re.escape(name)} (\S+)$", rest.get("/metrics").text, re.M).group(1))

    inserts = 'queries_total{type="insert"}'
    before = metric(inserts)
    with balancer.connect(dbname=dbname) as connection:
        connection.execute("CREATE TABLE counted (i int)")
        for _ in range(25):
            connection.execute("INSERT INTO counted VALUES (1)")
        assert metric(inserts) - before == 25
        with pytest.raises(psycopg.errors.DivisionByZero):
            connection.execute("SELECT 1/0")
    assert metric("up") == 1 and metric('backend_up{node_id="0",hostname="127.0.0.1"}') == 1
