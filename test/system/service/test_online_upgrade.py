"""`pgbalancer upgrade` keeps every session, and a failed upgrade changes nothing."""

import os
import re
import resource
import signal
import socket
from pathlib import Path
from types import SimpleNamespace

import psycopg
import pytest

from support import frontend as fe
from support import processes
from support.balancer import DEFAULT_FAILOVER
from support.bctl import Bctl
from support.cancels import count_canceled, start_sleeping
from support.encryption import anybody
from support.inspection import ctl
from support.listeners import notifications
from support.openapi import CheckedClient
from support.paths import is_sanitized, version
from support.ports import free_port
from support.postgres import USERS
from support.raw_client import RawClient, connected
from support.tls_client import TlsClient
from support.upgrades import WITH_UPGRADE_COMMAND, earlier, install, relay_pids, runs_installed_program, start_upgrade, try_upgrade, upgrade
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def installed(session_directory, make_balancer, authority):
    """As make_balancer, with a program of the test's own, and with TLS for the clients that want it."""
    certificate, key = authority.sign("pgbalancer")
    made = []

    def make(release=None, **settings):
        program = install(session_directory.make("bin") / "pgbalancer", release and earlier(release))
        usual = {"program": program, "ssl": "on", "ssl_cert": certificate, "ssl_key": key} | (DEFAULT_FAILOVER if release else {})
        made.append(make_balancer(**usual | settings))
        if release:
            made[-1].write_conf(synchronous_mode="off")
            install(program)
        return made[-1]

    yield make
    for balancer in made:
        print(balancer.log_text()[-10000:])


_BUILDS_RELEASE = [pytest.mark.long, pytest.mark.timeout(1800)]


@pytest.fixture(params=[pytest.param(None, id="present"), *(pytest.param(one, marks=_BUILDS_RELEASE) for one in WITH_UPGRADE_COMMAND)])
def release(request):
    """The version that runs before the first upgrade."""
    return request.param


@pytest.fixture(params=["plain", "tls"])
def site(request, installed, release, server, stack):
    """A pgbalancer and a function that opens a session. With TLS, the server connections have it too."""
    uses_tls = request.param == "tls"
    backends = [(server.primary.host, server.primary.port)]
    balancer = installed(release, backends=backends, backend_sslmode="require" if uses_tls else "disable")

    def connect(**parameters):
        client = stack.enter_context(TlsClient(balancer) if uses_tls and not balancer.encrypted else RawClient(balancer))
        assert client.start("app", **parameters)[-1].kind == b"Z"
        return client

    yield balancer, connect
    stack.close()
    balancer.stop()
    server.primary.query("DROP OWNED BY app", dbname="app")


def rows_in(messages):
    assert not [message for message in messages if message.kind == b"E"], messages
    return [message.values for message in messages if message.kind == b"D"]


def run_prepared(client, name, *values):
    return rows_in(client.ask(fe.bind("", name, values), fe.execute(), fe.sync()))


# Sessions


def test_sessions_keep_their_settings_statements_sequence_values_and_cancel_keys(site):
    balancer, connect = site
    client, other = connect(application_name="shop"), connect()
    client.rows("CREATE TABLE orders (id serial, n int)")
    client.rows("SET work_mem = '77MB'; SET app.tenant = 'Zoë'")
    padding = "x" * 2000  # together more than one message between workers holds
    rows_in(client.ask(*(fe.parse(f"s{n}", f"SELECT {n} + $1::int /* {padding} */") for n in range(300)), fe.sync()))
    own_id = client.value("INSERT INTO orders (n) VALUES (1) RETURNING id")
    other.rows("INSERT INTO orders (n) VALUES (2)")
    for _ in range(2):
        install(balancer.program)
        assert not runs_installed_program(balancer)
        upgrade(balancer)
        assert runs_installed_program(balancer)
        other.rows("INSERT INTO orders (n) VALUES (3)")
        assert client.rows("SELECT lastval(), currval('orders_id_seq')") == [[own_id.encode()] * 2]
        shown = [client.value(f"SHOW {name}") for name in ("work_mem", "app.tenant", "application_name")]
        assert shown == ["77MB", "Zoë", "shop"]
        assert [run_prepared(client, f"s{n}", b"1") for n in range(300)] == [[[b"%d" % (n + 1)]] for n in range(300)]
        assert other.rows("SELECT current_setting('work_mem'), current_setting('app.tenant', true)") == [[b"4MB", None]]
        assert count_canceled(balancer, client, other) == 2
    assert client.rows("RESET ALL; SHOW application_name") == [[b"shop"]]


def test_pinned_sessions_keep_their_server_connections(site, server):
    balancer, connect = site
    pinned, locker, other = connect(), connect(), connect()
    pinned.rows("CREATE TEMP TABLE scratch AS SELECT 7 AS n; DECLARE rest CURSOR WITH HOLD FOR SELECT generate_series(1, 9)")
    rows_in(pinned.ask(fe.parse("own", "SELECT n, pg_backend_pid() FROM scratch"), fe.sync()))
    before = run_prepared(pinned, "own")
    locker.rows("SELECT pg_advisory_lock(5); PREPARE twice(int) AS SELECT 2 * $1")
    for fetched in "1", "2", "3":
        upgrade(balancer)
        rows_in(other.ask(fe.parse("", "SELECT 'takes the first number'"), fe.bind(), fe.execute(), fe.sync()))
        assert run_prepared(pinned, "own") == before and pinned.value("FETCH rest") == fetched
        assert other.value("SELECT pg_try_advisory_xact_lock(5)") == "f"
        assert count_canceled(balancer, pinned) == 1
    assert locker.value("EXECUTE twice(21)") == "42" and locker.value("SELECT pg_advisory_unlock(5)") == "t"
    start_sleeping(pinned)
    pinned.close()  # which cancels its statement
    await_condition(lambda: not server.primary.query("SELECT FROM pg_class WHERE relname = 'scratch'", dbname="app"))


def test_listeners_get_each_notification_once_and_in_order(site, server):
    balancer, connect = site
    listeners = [connect() for _ in range(4)]
    listeners[0].rows("CREATE TEMP TABLE pins (n int)")
    for listener in listeners:
        listener.rows("LISTEN jobs")
    sent = []
    with server.primary.connect(dbname="app") as sender:
        for _ in range(3):
            with start_upgrade(balancer) as command:
                while command.poll() is None:
                    sent.append(b"%d" % len(sent))
                    sender.execute("SELECT pg_notify('jobs', %s), pg_sleep(0.001)", [sent[-1].decode()])
                assert command.returncode == 0, command.stdout.read()
    for listener in listeners:
        assert [notifications([listener.receive()])[0][2] for _ in sent] == sent
    listeners[1].rows("UNLISTEN jobs")
    server.primary.query("NOTIFY jobs, 'last'", dbname="app")
    assert notifications([listeners[2].receive()])[0][2] == b"last"
    assert not notifications(listeners[1].query("SELECT 1"))


def test_a_transaction_that_has_only_begun_and_a_half_sent_statement_go_on(site):
    balancer, connect = site
    begun, halfway = connect(), connect()
    begun.rows("BEGIN ISOLATION LEVEL SERIALIZABLE")
    statement = fe.query("SELECT 'whole'")
    halfway.send(statement[:3])
    upgrade(balancer, "-t", "0")
    assert begun.value("SELECT current_setting('transaction_isolation')") == "serializable"
    assert rows_in(halfway.ask(statement[3:])) == [[b"whole"]]


def test_a_client_that_has_sent_nothing_does_not_delay_the_upgrade_and_can_log_in(installed, dbname):
    balancer = installed()
    with RawClient(SimpleNamespace(host=balancer.host, port=balancer.port)) as silent:
        await_condition(lambda: processes.connection_owners(balancer.worker_pids(), balancer.port).get(silent.socket.getsockname()[1]))
        upgrade(balancer, "-t", "0")
        silent.encrypt(anybody())
        assert silent.start(dbname)[-1].kind == b"Z"


def test_session_mode_and_console_sessions_stay(installed, release, dbname, stack):
    balancer = installed(release, pool_mode="session", admin_users="postgres")
    client = stack.enter_context(connected(balancer, dbname))
    console = stack.enter_context(connected(balancer, "pgbouncer", "postgres"))
    server_pid = client.value("SELECT pg_backend_pid()")
    console.rows(f"DISABLE {dbname}")
    upgrade(balancer)
    assert client.value("SELECT pg_backend_pid()") == server_pid
    with pytest.raises(psycopg.OperationalError, match="disabled"):
        balancer.connect(dbname=dbname)
    console.rows(f"ENABLE {dbname}")
    assert balancer.query("SELECT 1", dbname=dbname) == [(1,)]


def test_a_login_by_a_stored_verifier_still_opens_server_connections(installed, release, cluster):
    cluster.make_auth_databases()
    verifier = cluster.primary.scalar("SELECT rolpassword FROM pg_authid WHERE rolname = 'app'")
    balancer = installed(release, client_auth_method="scram-sha-256", secrets=[f"app:{verifier}"])
    with balancer.connect(dbname="auth_scram", password=USERS["app"], sslmode="require") as client:
        server_pids = set()
        for _ in range(3):
            server_pids.add(client.execute("SELECT pg_backend_pid()").fetchone())
            upgrade(balancer)
        assert len(server_pids) == 3


def test_a_relay_serves_tls_clients_until_the_last_one_leaves(installed, dbname):
    balancer = installed(num_init_children=1)
    rest = CheckedClient(balancer.rest_port)
    with balancer.connect(dbname=dbname, sslmode="require") as client:
        upgrade(balancer)
        [relay] = relay_pids(balancer)
        upgrade(balancer)
        assert relay_pids(balancer) == [relay] and rest.get("/api/v1/status").json["pool"]["relayed_clients"] == 1
        text = "0123456789" * 3_000_000
        assert client.execute("SELECT %s::text", [text]).fetchone() == (text,)
    await_condition(lambda: not processes.is_alive(relay) and rest.get("/api/v1/status").json["pool"]["relayed_clients"] == 0)


@pytest.mark.parametrize("workers", [1, 3])
@pytest.mark.parametrize("holds_connection", ["BEGIN; SELECT 1", "CREATE TEMP TABLE pins ()"])
def test_a_known_client_still_logs_in_while_the_pool_is_full(installed, raw, workers, holds_connection):
    balancer = installed(num_init_children=workers, default_pool_size=2, query_wait_timeout="5s")
    holders = [raw(balancer), raw(balancer)]
    is_pinned = "TEMP" in holds_connection
    if not is_pinned:
        upgrade(balancer)
    for holder in holders:
        holder.rows(holds_connection)
    if is_pinned:
        upgrade(balancer)
    for _ in range(6):
        raw(balancer)


def test_a_pause_outlasts_an_upgrade(installed, raw):
    balancer = installed()
    rest, client = CheckedClient(balancer.rest_port), raw(balancer)
    assert rest.post("/api/v1/control/pause").status == 200
    client.send(fe.query("SELECT 1"))
    upgrade(balancer)
    assert client.is_silent(0.2)
    assert rest.post("/api/v1/control/resume").status == 200
    assert rows_in(client.receive_ready()) == [[b"1"]]


def test_maintenance_mode_outlasts_an_upgrade_and_reports_no_missing_primary(installed):
    balancer = installed()
    ctl(balancer, "maintenance", "on")
    before = balancer.command("ctl", "maintenance").stdout
    upgrade(balancer)
    assert balancer.command("ctl", "maintenance").stdout == before and "there is no primary" not in balancer.log_text()


def test_check_changes_nothing_and_counts_the_replication_connections_that_would_end(installed, raw):
    balancer = installed()
    client, sender = raw(balancer), raw(balancer, user="postgres", replication="database")
    sender.rows("IDENTIFY_SYSTEM")
    install(balancer.program)
    code, output = try_upgrade(balancer, "--check")
    assert code == 0 and "sessions that would stay: 1" in output and "replication connections that would end: 1" in output, output
    assert not runs_installed_program(balancer) and sender.rows("IDENTIFY_SYSTEM")
    upgrade(balancer, ended=1)
    assert sender.receive_to_end() == [] and client.value("SELECT 1") == "1"


# Parameters


@pytest.mark.parametrize("workers", [1, 5])
def test_renew_applies_the_parameters_that_need_a_restart(installed, raw, dbname, workers):
    balancer = installed()
    clients = [raw(balancer, application_name=f"client {n}") for n in range(8)]
    old_port, new_port = balancer.port, free_port()
    balancer.write_conf(num_init_children=workers, port=new_port)
    reloaded = balancer.command("reload")
    assert "pgbalancer upgrade --renew" in reloaded.stdout + reloaded.stderr
    install(balancer.program)
    upgrade(balancer, "--renew")
    balancer.port = new_port
    assert len(balancer.worker_pids()) == workers and not runs_installed_program(balancer)
    assert [client.value("SHOW application_name") for client in clients] == [f"client {n}" for n in range(8)]
    assert balancer.query("SELECT 1", dbname=dbname) == [(1,)] and count_canceled(balancer, *clients[:2]) == 2
    assert sorted(path.name for path in balancer.directory.glob(".s.PGSQL.*[0-9]")) == [f".s.PGSQL.{new_port}"]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((balancer.host, old_port))


def test_a_reload_changes_max_client_conn(installed, raw, dbname):
    balancer = installed(max_client_conn=3)
    clients = [raw(balancer) for _ in range(3)]
    for limit in 40, 2:
        with pytest.raises(psycopg.OperationalError, match="too many clients"):
            balancer.connect(dbname=dbname, sslmode="require")
        balancer.write_conf(max_client_conn=limit)
        reloaded = balancer.command("reload")
        assert reloaded.returncode == 0 and "restart" not in reloaded.stdout + reloaded.stderr
        clients += [raw(balancer) for _ in range(limit - len(clients))]
    upgrade(balancer)  # clients above the limit stay
    assert [client.value("SELECT 1") for client in clients] == ["1"] * 40


def test_a_reload_lowers_max_pool(installed, raw, cluster, dbname):
    balancer = installed(num_init_children=1, max_pool=6)
    clients = [raw(balancer) for _ in range(6)]
    for client in clients:
        client.rows("BEGIN; SELECT 1")
    balancer.write_conf(max_pool=2)
    assert balancer.command("reload").returncode == 0
    for client in clients:
        client.rows("SELECT 1; COMMIT")
    await_condition(lambda: cluster.primary.scalar("SELECT count(*) FROM pg_stat_activity WHERE datname = %s", [dbname]) <= 2)
    for client in clients:
        client.send(fe.query("SELECT pg_backend_pid() FROM pg_sleep(0.02)"))
    assert len({rows_in(client.receive_ready())[0][0] for client in clients}) <= 2


# Failures


def replace_program(balancer, text):
    balancer.program.unlink()
    balancer.program.write_bytes(text)
    balancer.program.chmod(0o755)


def occupy_new_port(balancer, stack):
    """Only the start can find that out, so the former program has to take over again."""
    taken = stack.enter_context(socket.create_server((balancer.host, 0)))
    balancer.write_conf(port=taken.getsockname()[1])


def garble_manifest(balancer, _):
    """The installed program gets the manifest of a later format."""
    real = install(balancer.program.with_name("real"))
    replace_program(balancer, f"""#!/usr/bin/python3
import fcntl, os, sys
manifest = os.memfd_create("manifest", os.MFD_ALLOW_SEALING)
os.write(manifest, bytes([4, 2 * 63]))
fcntl.fcntl(manifest, fcntl.F_ADD_SEALS, fcntl.F_SEAL_SEAL | fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_GROW | fcntl.F_SEAL_WRITE)
os.execve("{real}", sys.argv, os.environ | {{"PGBALANCER_UPGRADE_MANIFEST": str(manifest)}})
""".encode())


FAILURES = {
    "could not open": lambda balancer, _: balancer.program.unlink(),
    "could not execute": lambda balancer, _: replace_program(balancer, b"\x7fELF, cut off"),
    "terminated by signal": lambda balancer, _: replace_program(balancer, b"#!/bin/sh\nkill -SEGV $$\n"),
    "is not pgbalancer": lambda balancer, _: install(balancer.program, "/bin/true"),
    "max_pool": lambda balancer, _: balancer.write_conf(max_pool="many"),
    "missing.crt": lambda balancer, _: balancer.write_conf(ssl_cert="missing.crt"),
    "pid_file_name needs a restart": lambda balancer, _: balancer.write_conf(pid_file_name=balancer.directory / "other.pid"),
    "(format 63)": garble_manifest,
    "already in use": occupy_new_port,
}


@pytest.mark.parametrize("reason", [pytest.param(one, marks=[pytest.mark.crashes] * ("signal" in one)) for one in FAILURES])
def test_a_failed_upgrade_gives_the_reason_and_changes_nothing(installed, dbname, stack, reason):
    balancer = installed()
    settings, running = dict(balancer.settings), os.stat(balancer.program).st_ino
    clients = [stack.enter_context(balancer.connect(dbname=dbname, sslmode="require")) for _ in range(2)]
    clients[0].execute("CREATE TEMP TABLE scratch AS SELECT 7")
    clients[1].execute("SET work_mem = '77MB'")
    install(balancer.program)
    FAILURES[reason](balancer, stack)
    code, output = try_upgrade(balancer)
    assert code == 1 and reason in output, output
    for has_upgraded in False, True:
        assert (os.stat(f"/proc/{balancer.pid}/exe").st_ino != running) == has_upgraded
        assert clients[0].execute("TABLE scratch").fetchall() == [(7,)] and clients[1].execute("SHOW work_mem").fetchall() == [("77MB",)]
        assert balancer.query("SELECT 1", dbname=dbname) == [(1,)]
        install(balancer.program)
        balancer.write_conf(**settings)
        upgrade(balancer)


@pytest.mark.skipif(is_sanitized(), reason="the sanitizer's allocator ends the process when it gets no memory")
def test_a_worker_without_memory_for_the_upgrade_serves_on(installed, raw):
    balancer = installed(num_init_children=1)
    client = raw(balancer)
    for n in range(40):
        rows_in(client.ask(fe.parse(f"s{n}", f"SELECT {n} /* {'x' * 100_000} */"), fe.sync()))
    [worker] = balancer.worker_pids()
    used = int(Path(f"/proc/{worker}/statm").read_text().split()[0]) * resource.getpagesize()
    limits = resource.prlimit(worker, resource.RLIMIT_AS, (used + (2 << 20), resource.RLIM_INFINITY))
    code, output = try_upgrade(balancer)
    assert code == 1 and "nothing was changed: worker 0 has too little memory" in output, output
    assert run_prepared(client, "s7") == [[b"7"]] and balancer.worker_pids() == [worker]
    resource.prlimit(worker, resource.RLIMIT_AS, limits)
    upgrade(balancer)
    assert run_prepared(client, "s8") == [[b"8"]]


def test_an_upgrade_that_loses_a_worker_does_not_claim_that_nothing_was_changed(installed, raw):
    balancer = installed(num_init_children=1)
    raw(balancer).rows("BEGIN; SELECT 1")
    with start_upgrade(balancer) as command:
        assert "is in a transaction" in command.stdout.readline()
        os.kill(balancer.worker_pids()[0], signal.SIGKILL)
        output = command.communicate(timeout=60)[0]
    assert command.returncode == 1 and "the program was not replaced" in output, output


def test_a_long_transaction_postpones_the_upgrade_and_holds_nobody(installed, raw):
    balancer = installed()
    long, other = raw(balancer), raw(balancer)
    long.rows("BEGIN; SELECT pg_sleep(1.1)")
    with start_upgrade(balancer) as command:
        assert "is in a transaction" in command.stdout.readline()
        assert other.value("SELECT 1") == raw(balancer).value("SELECT 1") == "1" and command.poll() is None
        assert "another upgrade is in progress" in try_upgrade(balancer)[1]
        long.rows("COMMIT")
        assert command.wait(30) == 0
    assert "trying again later" not in balancer.log_text()  # which would follow a vain hold


def test_after_the_timeout_a_long_transaction_fails_the_upgrade_unless_it_is_forced(installed, raw, dbname):
    balancer = installed()
    long, other = raw(balancer), raw(balancer)
    long.rows("BEGIN; SELECT 1")
    code, output = try_upgrade(balancer, "-t", "0")
    assert code == 1 and f"user app, database {dbname}" in output and "is in a transaction" in output, output
    assert long.value("SELECT 1") == "1"
    upgrade(balancer, "-t", "0", "--force", ended=1)
    assert [message.sqlstate for message in long.receive_to_end()] == ["57P01"] and other.value("SELECT 1") == "1"


def test_an_upgrade_is_refused_during_a_switchover(guard, moving):
    balancer = guard(switchover_drain_timeout="30s", switchover_via_sql="on")
    with balancer.connect(dbname="postgres") as client, client.transaction():
        client.execute("INSERT INTO written VALUES (1)")
        ctl(balancer, "promote", "1")
        code, output = try_upgrade(balancer)
        assert code == 1 and "an operation on the servers is running" in output, output


# The REST API and bctl


def test_the_api_and_bctl_upgrade_but_cannot_name_a_program(installed, raw):
    balancer = installed()
    rest, client, path = CheckedClient(balancer.rest_port), raw(balancer), "/api/v1/control/upgrade"
    assert rest.get(path).json["state"] == "none"
    assert rest.post(path, {"program": "/bin/true"}).status == 400
    bctl = Bctl(balancer.directory, "-f", balancer.conf_path)
    install(balancer.program)
    for options, words in (["--check"], "would take over"), (["--renew"], "has taken over"), ([], "has taken over"):
        assert not runs_installed_program(balancer)
        done = bctl("upgrade", *options)
        assert done.code == 0 and re.search(rf"pgbalancer ({version()}\+\S+) {words} from \1;", done.out), done
    assert runs_installed_program(balancer) and rest.get(path).json["state"] == "succeeded"
    balancer.program.unlink()
    done = bctl("upgrade")
    assert done.code == 6 and "could not open" in done.err and client.value("SELECT 1") == "1", done
