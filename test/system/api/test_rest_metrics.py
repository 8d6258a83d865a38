"""/metrics for Prometheus, and what is shipped for it: true, well formed, cheap."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import frontend, processes
from support.paths import ROOT, postgres_program
from support.ports import free_port
from support.rest_client import RestClient, Scrape
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PROMETHEUS = ROOT / "conf/prometheus"


def promtool(*arguments, stdin: str | None = None) -> str:
    program = shutil.which("promtool")
    assert program, "promtool is missing: make deps"
    done = subprocess.run([program, *map(str, arguments)], input=stdin, capture_output=True, text=True, cwd=PROMETHEUS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_promtool_has_nothing_to_say(balancer):
    rest = RestClient(balancer.rest_port)
    assert promtool("check", "metrics", stdin=rest.get("/metrics").text) == ""


# Name and labels; dashboards and alerts elsewhere rely on them.
PROMISED = """
up, version_info{version}, start_time_seconds, backend_up{node_id,hostname}, backend_refuses_logins{node_id,hostname}, backend_role{node_id,hostname,role},
backend_is_duplicate{node_id,hostname},
backend_weight{node_id,hostname}, backend_connections{node_id,hostname,state}, backend_queries_total{node_id,hostname},
backend_synchronous{node_id,hostname},
backend_replication_lag_bytes{node_id,hostname}, backend_replication_lag_seconds{node_id,hostname}, pool_connections{state},
pool_hits_total, pool_misses_total, pool_waiting_clients, clients{state}, client_connections_total, queries_total{type},
transactions_total{status}, query_duration_seconds_bucket{node_id,hostname,le}, query_duration_seconds_sum{node_id,hostname},
query_duration_seconds_count{node_id,hostname}, health_check_total{node_id,hostname,result},
health_check_duration_seconds_sum{node_id,hostname}, health_check_duration_seconds_count{node_id,hostname},
failover_total{reason}, backend_detach_total{node_id,hostname}, backend_attach_total{node_id,hostname}, route_total{reason},
retries_total{reason}, bytes_total{direction}, worker_restarts_total, watchdog_state, watchdog_quorum, watchdog_term,
sqlstate_errors_total{class},
watchdog_writes, watchdog_virtual_ip, errors_total, cancel_requests_total, client_handovers_total, statement_cache_hits_total, statement_cache_misses_total,
failover_ready, failover_automatic, maintenance, backend_login_ok{node_id,hostname,login}, tls_clients, tls_handshakes_total{result},
clients_logging_in, login_failures_total, login_refusals_total, backend_danger{node_id,hostname,cause},
pool_clients{database,user,state}, pool_timeouts_total{database,user,timeout}, pool_wait_duration_seconds_bucket{database,user,le},
pool_wait_duration_seconds_sum{database,user}, pool_wait_duration_seconds_count{database,user},
pool_query_duration_seconds_bucket{database,user,le}, pool_query_duration_seconds_sum{database,user},
pool_query_duration_seconds_count{database,user}
"""


def test_every_metric_is_there(balancer):
    balancer.query("SELECT 1", dbname="postgres")
    samples = Scrape(RestClient(balancer.rest_port)).samples
    there = {re.sub(r'="(\\.|[^"])*"', "", sample) for sample in samples}
    there.discard("pgbalancer_pool_pinned_connections{database,user,reason}")  # only while a session is pinned
    assert there == {"pgbalancer_" + name for name in re.findall(r"\w+(?:\{[^}]*\})?", PROMISED)}


def test_the_manual_lists_every_metric():
    """The names come from the source, because some metrics appear only with TLS or the watchdog."""
    source = "".join(path.read_text() for path in (ROOT / "src/restapi/native").glob("*metrics*.cpp"))
    families = re.findall(r'\b(?:single|family|per_node|per_peer)\(\s*"(\w+)",\s*(?:MetricType::)?(counter)?', source)
    served = {name + ("_total" if counter else "") for name, counter in families}
    assert served >= {re.sub("_(bucket|sum|count)$", "", name) for name in re.findall(r"(\w+)(?:\{[^}]*\})?", PROMISED)}
    section = (ROOT / "doc/MONITORING.md").read_text().split("## Metrics")[1].split("\n## ")[0]
    assert {name for cell in re.findall(r"^\|(.*?)\|", section, re.M) for name in re.findall(r"`(\w+)`", cell)} == served


def test_openmetrics(balancer):
    for accept in "application/openmetrics-text;q=0", "application/openmetrics-text;q=0.3,text/plain;q=0.5", "*/*":
        answer = RestClient(balancer.rest_port).get("/metrics", headers={"Accept": accept})
        assert answer.headers["content-type"].startswith("text/plain"), accept
    answer = RestClient(balancer.rest_port).get("/metrics", headers={"Accept": "application/openmetrics-text; version=1.0.0"})
    assert answer.headers["content-type"].startswith("application/openmetrics-text") and answer.text.endswith("\n# EOF\n")
    assert "# TYPE pgbalancer_queries counter\n" in answer.text and "\npgbalancer_queries_total{" in answer.text


def test_counters_equal_what_pgbench_reports(balancer, dbname):
    rest = RestClient(balancer.rest_port)
    parameters = ["-h", balancer.host, "-p", str(balancer.port), "-U", "app", dbname]
    subprocess.run([postgres_program("pgbench"), "-i", "-q", *parameters], check=True, capture_output=True)
    before = Scrape(rest)
    bench = [postgres_program("pgbench"), "-n", "-c", "4", "-t", "250", *parameters]
    done = subprocess.run(bench, check=True, capture_output=True, text=True)
    assert "number of transactions actually processed: 1000/1000" in done.stdout
    after = Scrape(rest)

    def grown(name: str, *labels: str) -> float:
        return after.sum(name, *labels) - before.sum(name, *labels)

    # BEGIN, three UPDATEs, SELECT, INSERT, END. Its own question for the scale is a SELECT more.
    assert grown("pgbalancer_queries_total", 'type="update"') == 3000
    assert grown("pgbalancer_queries_total", 'type="insert"') == 1000
    assert 1000 <= grown("pgbalancer_queries_total", 'type="select"') <= 1010
    assert 1000 <= grown("pgbalancer_transactions_total") <= 1010
    assert grown("pgbalancer_client_connections_total") >= 4


def received(connection: socket.socket, ending: bytes) -> int:
    """Reads until the bytes that have come end so; how many there were."""
    data = bytearray()
    while not data.endswith(ending):
        piece = connection.recv(1 << 16)
        assert piece, bytes(data[-200:])
        data += piece
    return len(data)


def test_bytes_are_those_of_the_client(make_balancer, dbname):
    """Also those that he takes late, so that they have to wait."""
    balancer = make_balancer()
    rest = RestClient(balancer.rest_port)
    await_condition(lambda: Scrape(rest).sum("pgbalancer_clients") == 0, what="who asked whether it serves has gone")
    before = Scrape(rest)
    ready = b"Z\0\0\0\5I"
    sent = took = 0
    with socket.create_connection((balancer.host, balancer.port), 20) as connection:
        for message in (
            frontend.startup({"user": "app", "database": dbname}),
            frontend.query("SELECT 1"),
            frontend.query("SELECT repeat('x', 20000000)"),
            frontend.query("SELECT 'y'; SELECT 'z'"),
        ):
            connection.sendall(message)
            sent += len(message)
            took += received(connection, ready)
        connection.sendall(frontend.terminate())
        sent += len(frontend.terminate())
        assert connection.recv(1) == b""

    def all_are_counted() -> bool:
        after = Scrape(rest)
        grown = [after.sum("pgbalancer_bytes_total", way) - before.sum("pgbalancer_bytes_total", way) for way in ("in", "out")]
        assert grown == [sent, took]
        return True

    assert took > 20000000
    await_condition(all_are_counted, 5)


def test_clients_in_a_statement_are_active(make_balancer, cluster, dbname):
    balancer = make_balancer()
    rest = RestClient(balancer.rest_port)

    def clients() -> tuple[float, float]:
        scrape = Scrape(rest)
        return scrape.sum("pgbalancer_clients", "active"), scrape.sum("pgbalancer_clients", "idle")

    await_condition(lambda: clients() == (0, 0), 5, "nobody is there")
    connections = [balancer.connect(dbname=dbname) for _ in range(5)]
    with ThreadPoolExecutor(3) as threads:
        sleepers = [threads.submit(connection.execute, "SELECT pg_sleep(60)") for connection in connections[:3]]
        asleep = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND wait_event = 'PgSleep'"
        await_condition(lambda: cluster.primary.query(asleep, [dbname]) == [(3,)], 10, "three clients sleep")
        assert clients() == (3, 2)
        for connection in connections[:3]:
            connection.cancel()
        for sleeper in sleepers:
            with pytest.raises(psycopg.errors.QueryCanceled):
                sleeper.result()
    await_condition(lambda: clients() == (0, 5), 5, "all are idle")
    for connection in connections:
        connection.close()


def test_misses_are_the_sessions_that_the_server_saw(make_balancer, cluster, dbname):
    """However many clients wait for a server connection meanwhile."""
    balancer = make_balancer(num_init_children=1, max_pool=3)
    rest = RestClient(balancer.rest_port)
    before = Scrape(rest)
    sessions = "SELECT sessions FROM pg_stat_database WHERE datname = %s"
    seen = cluster.primary.scalar(sessions, [dbname])
    bench = [postgres_program("pgbench"), "-n", "-c", "20", "-t", "50", "-f", "-", "-h", balancer.host, "-p", str(balancer.port)]
    subprocess.run([*bench, "-U", "app", dbname], input="SELECT 1;", check=True, capture_output=True, text=True)
    names = "pgbalancer_pool_hits_total", "pgbalancer_pool_misses_total"

    def hits_and_misses() -> tuple[float, float]:
        after = Scrape(rest)
        return tuple(after.sum(name) - before.sum(name) for name in names)

    def the_server_saw_as_many() -> bool:
        """It tells of a session a moment after that has begun, or, if others were telling then, 10 s later."""
        assert cluster.primary.scalar(sessions, [dbname]) - seen == hits_and_misses()[1]
        return True

    await_condition(the_server_saw_as_many, 30)
    hits, misses = hits_and_misses()
    assert 1 <= misses <= 3 and hits + misses >= 1000
    stats = rest.get("/api/v1/pool/stats").json
    assert (stats["cache_hits"], stats["cache_misses"]) == tuple(Scrape(rest).sum(name) for name in names)
    assert stats["cache_hit_rate"] > 98
    # All are idle now, and so are those who would use the places that are left.
    scrape = Scrape(rest)
    places = [scrape.sum("pgbalancer_pool_connections", f'"{state}"') for state in ("active", "idle", "free")]
    told = rest.get("/api/v1/pool/processes").json["processes"]
    opened = sum(len(process["pools"]) for process in told)
    assert places == [0, opened, 3 - opened] and stats["open_connections"] == opened


def test_every_statement_of_a_query_is_counted(make_balancer, dbname):
    balancer = make_balancer()
    rest = RestClient(balancer.rest_port)
    with balancer.connect(dbname=dbname) as connection:
        connection.execute("CREATE TABLE t (n int)")

        def counted(sql: str) -> dict[str, float]:
            before = Scrape(rest)
            connection.execute(sql)
            after = Scrape(rest)
            grown = {name: count - before.samples[name] for name, count in after.samples.items() if "queries_total{type" in name}
            return {re.search('"(.*)"', name).group(1): count for name, count in grown.items() if count}

        assert counted("INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)") == {"insert": 2}
        assert counted("UPDATE t SET n = 3; DELETE FROM t; SELECT 1; SELECT 2; SELECT 3") == {"update": 1, "delete": 1, "select": 3}
        assert counted(f"SELECT '{'x' * 4_300_000}'") == {"other": 1}  # too long to be read


# What only an operation on a cluster, a standby (see test_rest_changes and test_bctl_operations), a server that hangs
# (test_refused_logins), a watchdog, an encrypted client (test_tls_files) or one that does not log in (test_login_limits) moves.
MOVED_ELSEWHERE = {
    'failover_total{reason="failover"}', 'failover_total{reason="switchover"}', 'retries_total{reason="standby"}',
    'backend_role{role="standby"}', "backend_replication_lag_bytes", "backend_replication_lag_seconds", "watchdog_state",
    "watchdog_quorum", "watchdog_term", "watchdog_virtual_ip", "backend_refuses_logins", "failover_ready", "maintenance",
    "backend_is_duplicate", "backend_synchronous",
    "tls_clients", 'tls_handshakes_total{result="success"}', 'tls_handshakes_total{result="failure"}',
    "clients_logging_in", "login_failures_total", "login_refusals_total",
    'backend_danger{cause="replication_slots"}', 'backend_danger{cause="failing_archiver"}', 'backend_danger{cause="wraparound"}',
}  # fmt: skip


def test_nothing_is_counted_by_nobody(make_balancer, cluster, dbname):
    """Whatever traffic can move has moved: a counter that nobody writes would stay at 0 for ever."""
    server, gone = cluster.primary, free_port()
    backends = [(server.host, server.port), (server.host, gone)]
    balancer = make_balancer(backends=backends, num_init_children=2, max_pool=2, cluster_admin_user="postgres")
    rest = RestClient(balancer.rest_port)
    seen = {}

    def look() -> None:
        for name, value in Scrape(rest).samples.items():
            if "database=" in name:  # see test_pool_metrics
                continue
            # Of any node; any route and any duration will do.
            name = re.sub(r'\b(node_id|hostname|le)="[^"]*",?', "", name.removeprefix("pgbalancer_")).replace(",}", "}")
            name = name.partition("{")[0] if name.startswith("route_total") or name.endswith("{}") else name
            seen[name] = max(seen.get(name, 0), value)

    with balancer.connect(dbname=dbname) as connection, ThreadPoolExecutor(8) as threads:
        for sql in "CREATE TABLE t (n int)", "INSERT INTO t VALUES (1)", "UPDATE t SET n = 2", "DELETE FROM t", "SET work_mem = '1MB'":
            connection.execute(sql)
        with pytest.raises(psycopg.errors.DivisionByZero):
            connection.execute("SELECT 1/0")
        for name in re.findall(r'class="(\w+)"', rest.get("/metrics").text):
            with pytest.raises(psycopg.Error):
                connection.execute(f"DO $$ BEGIN RAISE SQLSTATE '{name[:2].upper()}999'; END $$")
        look()
        many = [balancer.connect(dbname=dbname) for _ in range(8)]
        sleepers = [threads.submit(other.execute, "SELECT pg_sleep(60)") for other in many]
        # Some of them have to wait for a server connection.
        await_condition(lambda: look() or seen["pool_waiting_clients"] * seen['clients{state="waiting"}'] > 0, 10, "somebody waits")
        assert rest.get("/api/v1/pool/stats").json["waiting_clients"] > 0
        await_condition(lambda: rest.get("/api/v1/pool/stats").json["max_wait_ms"] > 0, 10, "a wait is told")
        for other in many:
            other.cancel()
        for sleeper in sleepers:
            sleeper.exception(20)
        for other in many:
            other.close()
    for what in "detach", "attach":
        assert rest.post(f"/api/v1/nodes/0/{what}", {"force": True}).status == 200
    os.kill(balancer.worker_pids()[0], signal.SIGKILL)
    await_condition(lambda: look() or seen["worker_restarts_total"] > 0, 10, "the worker is replaced")
    seen.pop("client_handovers_total")  # perhaps: see test_handover
    assert {name for name, value in seen.items() if value == 0} == MOVED_ELSEWHERE


def test_totals_outlive_a_worker(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1)
    rest = RestClient(balancer.rest_port)
    for _ in range(21):  # the first is no hit
        balancer.query("SELECT 1", dbname=dbname)
    totals = lambda: {name: value for name, value in Scrape(rest).samples.items() if "_total" in name}  # noqa: E731
    await_condition(lambda: totals()["pgbalancer_statement_cache_hits_total"] >= 20, 5, "the cache's hits are told")
    before = totals()
    (victim,) = balancer.worker_pids()
    os.kill(victim, signal.SIGKILL)
    await_condition(lambda: balancer.worker_pids() not in ([], [victim]), 10, "the worker is replaced")

    def the_successor_counts_on() -> bool:
        balancer.query("SELECT 1", dbname=dbname)
        after = totals()
        fallen = [name for name in before if after[name] < before[name]]
        if fallen:
            pytest.fail(f"{fallen} began anew")
        return after["pgbalancer_statement_cache_hits_total"] > before["pgbalancer_statement_cache_hits_total"]

    await_condition(the_successor_counts_on, 10)


def test_the_alerts_fire_when_they_should():
    promtool("check", "config", "prometheus.yml")
    promtool("test", "rules", "pgbalancer.rules.test.yml")


def test_whatever_the_files_name_exists(balancer):
    """A dashboard with a metric that nobody has shows nothing, and says nothing."""
    text = Scrape(RestClient(balancer.rest_port)).text
    known = set(re.findall(r"^# TYPE (\S+)", text, re.M)) | set(re.findall(r"^(pgbalancer_\w+)", text, re.M))
    dashboard = json.loads((ROOT / "conf/grafana/pgbalancer.json").read_text())
    expressions = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    assert len(expressions) > 10
    used = set(re.findall(r"pgbalancer_\w+", " ".join(expressions) + (PROMETHEUS / "pgbalancer.rules.yml").read_text()))
    assert used - known == set()


@pytest.mark.long
def test_a_scrape_is_cheap(session_directory, cluster, make_balancer):
    """Under 5 ms of processor time with 64 workers and 8 nodes."""
    server = cluster.primary
    # The same server under eight addresses: to pgbalancer they are eight.
    backends = [(f"127.0.0.{i}", server.port) for i in range(1, 9)]
    balancer = make_balancer(num_init_children=64, max_pool=32, backends=backends, start=False)
    balancer.start(deadline=60)
    rest = RestClient(balancer.rest_port)
    [restapi] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]

    def cpu_seconds() -> float:
        return sum(int(field) for field in open(f"/proc/{restapi}/schedstat").read().split()[:1]) / 1e9

    rest.get("/metrics")
    scrapes, began = 200, cpu_seconds()
    answers = rest.raw(rest.format("GET", "/metrics") * scrapes, timeout=60)
    assert [answer.status for answer in answers] == [200] * scrapes
    each = (cpu_seconds() - began) / scrapes
    print(f"\na scrape of 64 workers and 8 nodes takes {each * 1000:.2f} ms of processor time")
    assert each < 0.005
