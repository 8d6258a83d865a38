"""`bctl why` names each planted cause of waiting, and the command that it prints ends the wait."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import frontend as fe
from support.incident import SLOW, UPDATE, WRITE
from support.moving_cluster import ADMIN, MovingCluster, await_successor, end, restarting
from support.paths import postgres_bindir
from support.postgres import USERS, PostgresCluster
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


# ---- The seven causes. Each function plants one, and returns the clients that wait. ----


def lock_holder(incident):
    incident.start()
    (holder,) = incident.clients(1, application_name="psql")
    victims = incident.clients(5)
    incident.lock_a_row(holder)
    incident.send(victims, UPDATE)
    cause = incident.await_cause("lock_holder", "3 wait for a lock of session")
    assert cause["sentence"].startswith(f"All 4 server connections of {incident.dbname}/app are in use since ")
    assert " (psql, 127.0.0.1), idle in transaction for " in cause["sentence"]
    assert cause["sentence"].endswith(" s. 2 clients are queued.")
    assert len(cause["sessions"]) == 1
    return victims


def slow_statements(incident):
    incident.start()
    slow, waiters = incident.clients(4), incident.clients(2)
    incident.occupy(slow, SLOW)
    incident.send(waiters, WRITE)
    assert incident.await_cause("slow_statements", "4 are held by slow")["action"]["path"] == "sessions/cancel"
    return waiters


def pinned_sessions(incident):
    incident.start(share_listeners="off")
    listeners, waiters = incident.clients(4), incident.clients(1)
    for listener in listeners:
        listener.rows("LISTEN news")
    incident.send(waiters, WRITE)
    assert len(incident.await_cause("pinned_sessions", "4 are pinned (listen)")["sessions"]) == 1
    return waiters


def greedy_user(incident):
    incident.start(num_init_children=2, max_db_connections=3)
    waiters, greedy = incident.clients(2), incident.clients(3, user="other")
    incident.occupy(greedy, SLOW)
    incident.send(waiters, WRITE)
    incident.await_cause("greedy_user", "User other holds 3")
    return waiters


def pool_too_small(incident, limit="max_pool", **settings):
    incident.start(**settings | {limit: 1})
    incident.stack.enter_context(load(incident, "SELECT pg_sleep(0.05)", 25))
    incident.planted = time.monotonic()
    incident.await_cause("pool_too_small", f"{limit} = 1 is too small")
    return []  # pgbench has them


def pool_size_too_small(incident):
    return pool_too_small(incident, "database_pool_size0", max_pool=32, database_name0=incident.dbname)


def fill_the_server(incident, count, **settings):
    incident.own_cluster(PostgresCluster(incident.session, max_connections=26, superuser_reserved_connections=8))
    incident.start(**settings, connect_timeout=60)
    clients = incident.clients(count)
    with pytest.raises(Exception, match="connection slots"):
        incident.clients(20, incident.cluster.primary, user="other", application_name="leak")
    incident.clients(2, incident.cluster.primary, user="postgres")  # the server stays full if a brief connection has had a slot
    return clients


def server_full(incident):
    waiters = incident.send(fill_the_server(incident, 4, **ADMIN), f"BEGIN; {WRITE}")
    incident.await_cause("server_full", "; user other (leak) has")
    return waiters


def no_primary(incident):
    incident.own_cluster(MovingCluster(incident.session, standbys=1))
    incident.start(**ADMIN, failover_hold_timeout=120)
    waiters = incident.clients(2)
    await_successor(incident.balancer, 1)
    assert incident.bctl("maintenance", "on").code == 0
    end(incident.cluster.nodes[0])
    await_condition(lambda: incident.rest.get("/api/v1/health/primary").status == 503, 30)
    incident.send(waiters, WRITE)
    assert incident.await_cause("no_primary", "node 0 is down")["command"] == "bctl nodes promote 1"
    incident.aftermath = ["interruption", "former_primary"]
    return waiters


@contextlib.contextmanager
def load(incident, sql, clients, **login):
    script = incident.session.make("pgbench") / "script"
    script.write_text(sql)
    arguments = ["-n", "-T", "600", "-c", str(clients), "-f", script, incident.balancer.conninfo(dbname=incident.dbname, **login)]
    with subprocess.Popen([postgres_bindir() / "pgbench", *arguments]) as pgbench:
        try:
            yield
            assert pgbench.poll() is None
        finally:
            pgbench.kill()


SEVEN = [lock_holder, slow_statements, pinned_sessions, greedy_user, pool_too_small, server_full, no_primary]


@pytest.mark.parametrize("plant", [*SEVEN, pytest.param(pool_size_too_small, marks=pytest.mark.long)])
def test_the_cause_is_named_and_the_printed_command_ends_it(incident, plant):
    waiters = plant(incident)
    incident.run_printed_command()
    incident.await_relief(waiters)


@pytest.mark.long
@pytest.mark.parametrize("plant", SEVEN)
@pytest.mark.timed
def test_the_cause_is_named_within_five_seconds_and_the_action_ends_it(incident, plant):
    waiters = plant(incident)
    print(f"{plant.__name__}: named after {incident.named - incident.planted:.1f} s")
    assert 0 < incident.named - incident.planted < 5
    if action := incident.causes()[0]["action"]:
        assert incident.rest.request(action["method"], "/api/v1/" + action["path"], action["body"]).status == 200
        incident.await_relief(waiters)


def test_the_application_that_fills_the_server_is_named_before_a_client_waits(incident):
    fill_the_server(incident, 0, **ADMIN)
    assert not incident.await_cause("server_full", "; user other (leak) has")["command"]


def test_a_healthy_full_load_has_no_cause(incident):
    incident.start()
    stalled = [0.0]  # when a statement of the load last ended after a long wait
    stop = threading.Event()

    def run(client):
        while not stop.is_set():
            began = time.monotonic()
            client.rows("SELECT pg_sleep(0.002)")
            if time.monotonic() - began > 0.4:
                stalled[0] = time.monotonic()

    # A stall of the machine is a real wait, so a finding counts only if no statement was slow around it.
    findings = []
    with ThreadPoolExecutor(12) as threads:
        runs = [threads.submit(run, client) for client in incident.clients(12)]
        try:
            await_condition(lambda: incident.rest.get("/api/v1/pool/stats").json["waiting_clients"] > 0, 30)
            until = time.monotonic() + 3
            while (now := time.monotonic()) < until:
                if found := incident.causes() or incident.asks_for_locks():
                    findings.append((now, found))
        finally:
            stop.set()
    assert [each.result() for each in runs] == [None] * 12
    assert [found for at, found in findings if at > stalled[0] + 3] == []
    assert stalled[0] or "clients wait" not in incident.balancer.log_text()
    await_condition(lambda: incident.causes() == [], 30)
    piped = incident.bctl("why")
    assert piped.out == "" and "No client has to wait" in piped.err
    assert "bctl health" in piped.err and "cannot log in" in piped.err
    assert incident.bctl("why", "-F", "table").out.startswith("No client has to wait")


# ---- Where else the sentence appears ----


def test_the_cause_reaches_the_log_an_event_and_the_errors_hint(incident):
    incident.start()
    (holder,) = incident.clients(1, user="other", application_name="secret")
    *victims, impatient = incident.clients(5)
    impatient.rows("SET pgbalancer.max_wait = 200")
    incident.cluster.primary.query("CREATE TABLE stock AS SELECT 0 AS n; GRANT ALL ON stock TO PUBLIC", dbname=incident.dbname)
    holder.rows("BEGIN")
    holder.rows(UPDATE)
    incident.send(victims, UPDATE)
    incident.await_cause("lock_holder", "(secret, ")

    hint = next(message for message in impatient.query(WRITE) if message.kind == b"E").fields["H"]
    assert "3 wait for a lock of a session that is idle in transaction" in hint
    assert not any(name in hint for name in ("secret", "other", "127.0.0.1", incident.dbname))

    def events():
        history = incident.rest.get("/api/v1/failover/history").json["events"]
        return [event["reason"] for event in history if event["type"] == "clients_wait"]

    await_condition(lambda: any("(secret, " in reason for reason in events()))
    assert incident.balancer.log_text().count("clients wait: ") == 1
    assert incident.rest.get("/api/v1/health/ready").status == 200


# ---- Situations ----


@pytest.mark.long
def test_a_holder_outside_pgbalancer_at_the_end_of_a_chain(incident):
    incident.start(health_check_user="other", health_check_password=USERS["other"], sr_check_user=None)
    holder, migration = incident.clients(2, incident.cluster.primary, application_name="outside")
    pid = holder.value("SELECT pg_backend_pid()")
    incident.lock_a_row(holder)
    incident.occupy([migration], "ALTER TABLE stock ADD m int")
    waiters = incident.send(incident.clients(6), "SELECT * FROM stock")
    assert incident.await_cause("lock_holder", f"4 wait for a lock of server process {pid} (user app")["action"] is None
    incident.run_printed_command()
    incident.await_relief(waiters)


@pytest.mark.long
def test_a_plain_server_is_not_asked_for_locks(incident):
    server = incident.cluster.primary
    entry = {"database_name0": incident.dbname, "database_hostname0": server.host, "database_port0": server.port}
    incident.start(**entry)
    holder, *victims = incident.clients(6)
    incident.lock_a_row(holder)
    incident.send(victims, UPDATE)
    assert "locks are not known" in incident.await_cause("lock_holder", "3 may be waiting for a lock of session")["sentence"]
    incident.run_printed_command()
    incident.await_relief(victims)


@pytest.mark.long
def test_a_pause_and_a_hung_worker_blame_no_session(incident):
    incident.start(max_pool=1, failover_hold_timeout=120)
    slow, waiter = incident.clients(2)
    assert incident.bctl("pause").code == 0
    incident.send([waiter], WRITE)
    incident.await_cause("paused")
    incident.run_printed_command()
    incident.await_relief([waiter])
    assert "clients wait" not in incident.balancer.log_text()

    incident.occupy([slow], SLOW)
    incident.send([waiter], WRITE)
    incident.await_cause("slow_statements", "The only server connection")
    (worker,) = incident.balancer.worker_pids()
    os.kill(worker, signal.SIGSTOP)
    try:
        incident.await_cause("no_answer", "worker process")
    finally:
        os.kill(worker, signal.SIGCONT)


def role_limit(incident):
    role = incident.dbname + " it's $(odd)"
    incident.cluster.primary.query(f'CREATE ROLE "{role}" LOGIN CONNECTION LIMIT 1')
    incident.stack.callback(incident.cluster.primary.query, f'DROP ROLE "{role}"')
    incident.start(connect_timeout=60, max_pool=20)  # so that nobody waits without the role's limit
    incident.stack.enter_context(load(incident, "SELECT pg_sleep(0.05)", 20, user=role))
    incident.await_cause("server_full", "the role's connection limit is reached")
    assert shlex.split(incident.causes()[0]["command"])[-1] == f'ALTER ROLE "{role}" CONNECTION LIMIT -1'
    return []


def unasked_full_server(incident):
    """The server refuses the health check's user, too."""
    fill_the_server(incident, 0)
    with pytest.raises(Exception, match="connection slots"):
        incident.clients(1)
    incident.await_cause("server_full", "max_connections is reached, and pgbalancer has 0 connections. New clients are refused.")
    return []


def stopped_primary(incident):
    incident.own_cluster(MovingCluster(incident.session, standbys=0))
    incident.start(**ADMIN | restarting(incident.cluster), failover_hold_timeout=120)
    end(incident.cluster.nodes[0])
    await_condition(lambda: incident.rest.get("/api/v1/health/primary").status == 503, 30)
    waiters = [incident.begin_login("app")]
    assert incident.await_cause("no_primary")["command"] == "bctl nodes restart 0"
    return waiters


def session_mode(incident):
    incident.start(pool_mode="session", default_pool_size=2)
    for client in incident.clients(2):
        client.rows(WRITE)
    waiters = incident.send(incident.clients(1), WRITE)
    assert incident.await_cause("pinned_sessions", "2 are pinned (session mode)")["command"] == "bctl config set default_pool_size 3"
    return waiters


def detached_primary(incident):
    incident.start(failover_hold_timeout=120)
    waiters = incident.clients(1)
    assert incident.bctl("nodes", "detach", 0, "--force").code == 0
    incident.send(waiters, WRITE)
    incident.await_cause("no_primary", "node 0 is detached")
    return waiters


def two_full_workers(incident):
    incident.start(num_init_children=2, max_pool=32)
    holder, *victims = incident.clients(81)
    incident.lock_a_row(holder)
    incident.send(victims, UPDATE)
    incident.await_cause("lock_holder", "63 wait for a lock of session")
    return victims


@pytest.mark.long
@pytest.mark.parametrize(
    "plant", [two_full_workers, detached_primary, role_limit, unasked_full_server, stopped_primary, session_mode]
)
def test_the_printed_command_ends_rarer_forms_of_the_causes(incident, plant):
    waiters = plant(incident)
    incident.run_printed_command()
    incident.await_relief(waiters)


@pytest.mark.long
def test_logins_that_wait_for_auth_query_while_every_server_is_down(incident):
    incident.own_cluster(MovingCluster(incident.session, standbys=0))
    asking = {"client_auth_method": "scram-sha-256", "pool_passwd": None, "auth_user": "postgres", "auth_password": "postgres"}
    incident.start(**asking, failover_hold_timeout=120)
    end(incident.cluster.nodes[0])
    await_condition(lambda: incident.rest.get("/api/v1/health/primary").status == 503, 30)
    logins = [incident.begin_login("app") for _ in range(3)]
    incident.await_cause("no_primary", "3 clients are queued")
    sessions = incident.rest.get("/api/v1/sessions").json["sessions"]
    assert [(one["user"], one["state"], one["detail"]) for one in sessions] == [("app", "waiting", "primary")] * 3
    assert incident.rest.get("/api/v1/pool/stats").json["waiting_clients"] == 3
    assert incident.bctl("sessions", "end", sessions[0]["id"]).code == 0
    incident.await_cause("no_primary", "2 clients are queued")
    for login in logins:
        login.close()
    incident.await_relief([])


@pytest.mark.long
def test_the_time_without_a_primary_is_that_of_the_outage(incident):
    incident.own_cluster(MovingCluster(incident.session, standbys=0))
    incident.start(failover_hold_timeout=120)
    waiters = incident.clients(1)
    stopped = time.monotonic()
    end(incident.cluster.nodes[0])
    await_condition(lambda: incident.rest.get("/api/v1/health/primary").status == 503, 30)
    noticed = time.monotonic()
    assert waiters[0].is_silent(5)
    asked = time.monotonic()
    incident.send(waiters, WRITE)
    seconds = int(re.search(r"since (\d+) s", incident.await_cause("no_primary")["sentence"])[1])
    assert asked - noticed - 2 <= seconds <= time.monotonic() - stopped


@pytest.mark.long
@pytest.mark.parametrize("node", [0, 1])
def test_a_hung_server_is_named(incident, node):
    incident.own_cluster(MovingCluster(incident.session, standbys=node))
    incident.start(health_check_timeout=120, connect_timeout=120, **{"backend_weight0": 0} if node else {})
    clients = incident.clients(6)
    sql = "SELECT pg_is_in_recovery()" if node == 0 else "SELECT count(*) FROM pg_catalog.generate_series(1, 300000)"
    server = incident.cluster.nodes[node]

    def has_all_connections():
        for client in incident.send(clients, sql):
            client.receive_ready()
        assert server.scalar("SELECT count(*) FROM pg_stat_activity WHERE query = %s", (sql,)) == 4
        return True

    await_condition(has_all_connections, 30)
    server.freeze()
    try:
        incident.send(clients, sql)
        cause = incident.await_cause("no_answer", f"Node {node} (")
        assert cause["command"] is None and cause["sessions"] == []
    finally:
        server.thaw()
    incident.await_relief(clients)


@pytest.mark.long
def test_a_greedy_user_that_retries_stays_limited(incident):
    incident.start()
    waiters, greedy = incident.clients(1), incident.clients(4, user="other")
    incident.occupy(greedy, SLOW)
    incident.send(waiters, WRITE)
    incident.await_cause("greedy_user")
    incident.run_printed_command()
    for client in greedy + waiters:
        client.receive_ready()
    held = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND usename = 'other'"
    await_condition(lambda: incident.cluster.primary.scalar(held, (incident.dbname,)) <= 2, 30)
    incident.send(greedy, SLOW)
    incident.await_cause("slow_statements", "All 2 server connections")
    waiters[0].rows(WRITE)


@pytest.mark.long
def test_locks_are_not_asked_while_no_statement_runs(incident):
    incident.start(max_pool=8)
    holder, listener = incident.clients(2)
    incident.lock_a_row(holder)
    listener.rows("LISTEN news")
    assert listener.is_silent(4) and incident.causes() == []
    assert not incident.asks_for_locks()
    assert "bctl sessions" in incident.bctl("why", "-F", "table").out


@pytest.mark.long
def test_all_connections_of_two_workers_are_pinned(incident):
    incident.start(num_init_children=2, max_pool=2, share_listeners="off")
    *listeners, waiter = incident.clients(5)
    for listener in listeners:
        listener.rows("LISTEN news")
    incident.send([waiter], WRITE)
    assert len(incident.await_cause("pinned_sessions", f"All 4 server connections of {incident.dbname}/app are")["sessions"]) == 1
    incident.run_printed_command()
    incident.await_relief([waiter])


@pytest.mark.long
@pytest.mark.parametrize("batch", [["BEGIN", f"{SLOW}, txid_current()"], [f"BEGIN; {SLOW}"]], ids=["apart", "together"])
def test_a_slow_statement_in_a_transaction_block_is_ended(incident, batch):
    incident.start(max_pool=1)
    slow, waiter = incident.clients(2)
    slow.send(*map(fe.query, batch))
    running = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND wait_event = 'PgSleep'"
    await_condition(lambda: incident.cluster.primary.scalar(running, (incident.dbname,)) == 1, 30)
    incident.send([waiter], WRITE)
    assert incident.await_cause("slow_statements")["action"]["path"] == "sessions/end"


def test_of_two_full_limits_the_tighter_one_is_named(incident):
    entries = {"database_name0": "*", "database_dbname0": incident.dbname, "user_name0": "other", "user_max_connections0": 1}
    incident.start(max_db_connections=2, max_pool=8, **entries)
    waiters = incident.clients(1, user="other")
    incident.occupy([incident.stack.enter_context(connected(incident.balancer, "elsewhere", "other"))], SLOW)
    incident.occupy(incident.clients(2), "SELECT pg_sleep(601)")
    incident.send(waiters, WRITE)
    [cause] = await_condition(incident.causes, 30)
    assert "The only server connection of user other" in cause["sentence"], cause
