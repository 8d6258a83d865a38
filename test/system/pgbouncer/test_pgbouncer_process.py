"""The process under the name pgbouncer: options, signals, the log, the pid file and the sockets."""

import os
import re
import signal
import socket
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

from support import processes
from support.ports import free_port
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

LINE = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} \S+ \[\d+\] (DEBUG|LOG|WARNING|ERROR|FATAL) \S")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


def listens(bouncer) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((bouncer.host, bouncer.port)) == 0


def serves(bouncer, **overrides) -> bool:
    return bouncer.query("SELECT 1", dbname="postgres", **overrides) == [(1,)]


def await_line(path: Path, text: str) -> None:
    await_condition(lambda: path.exists() and text in path.read_text(), what=f"{path.name} has {text!r}")


# ---- Options ----


def test_the_version_names_both_programs(make_bouncer):
    bouncer = make_bouncer(start=False)
    for option in ("-V", "--version"):
        first, second = bouncer.run(option).stdout.splitlines()
        assert first == "PgBouncer 1.25.2" and second.startswith("pgbalancer ")


def test_help_lists_the_options(make_either):
    done = make_either(start=False).run("--help")
    assert done.returncode == 0
    assert set(re.findall(r"--\w+", done.stdout)) >= {"--daemon", "--quiet", "--reboot", "--user", "--verbose", "--version"}


@pytest.mark.parametrize(
    "arguments, reason",
    [
        ([], "no configuration file specified"),
        (["--nonsense", "pgbouncer.ini"], "--help"),
        (["missing.ini"], "FATAL cannot load config file"),
        (["-d", "pgbouncer.ini"], "FATAL daemon needs pidfile configured"),
    ],
)
def test_a_start_that_fails_has_exit_code_1(make_either, arguments, reason):
    done = make_either(start=False).run(*arguments)
    assert done.returncode == 1 and reason in done.stderr


def test_it_needs_somewhere_to_listen(make_either):
    assert make_either(start=False, listen_addr="", unix_socket_dir="").run("pgbouncer.ini").returncode == 1


@needs_root
def test_root_must_name_an_account(make_either):
    bouncer = make_either(start=False, user="nobody-of-this-name")
    assert bouncer.run("pgbouncer.ini", as_server_user=False).returncode == 1
    bouncer.arguments.insert(0, "--user=postgres")
    bouncer.start(as_server_user=False)
    assert Path(f"/proc/{bouncer.pid}/status").read_text().count(f"\t{bouncer.directory.stat().st_uid}") >= 4
    assert serves(bouncer)
    bouncer.write_ini(user=None)
    refused = bouncer.run("pgbouncer.ini", as_server_user=False)
    assert refused.returncode == 1 and "should not run as root" in refused.stderr


def test_a_daemon_keeps_its_directory_and_removes_its_pid_file(make_either):
    bouncer = make_either(start=False, pidfile="own.pid", logfile="own.log", auth_file="userlist.txt")
    assert bouncer.run("-d", "pgbouncer.ini").returncode == 0
    pid_file = bouncer.directory / "own.pid"
    pid = int(await_condition(lambda: pid_file.exists() and pid_file.read_text()))
    try:
        bouncer.reload(databases="added = $server dbname=postgres")
        assert bouncer.query("SELECT 1", dbname="added") == [(1,)]
    finally:
        os.kill(pid, signal.SIGINT)
    await_condition(lambda: not processes.is_alive(pid))
    assert not pid_file.exists() and "got SIGINT" in (bouncer.directory / "own.log").read_text()


def test_a_pid_file_counts_only_while_its_process_lives(make_either):
    bouncer = make_either(start=False, pidfile="own.pid")
    pid_file = bouncer.write("own.pid", f"{os.getpid()}\n")
    assert bouncer.run("pgbouncer.ini").returncode == 1
    assert int(pid_file.read_text()) == os.getpid()
    with subprocess.Popen(["true"]) as ended:
        bouncer.write("own.pid", f"{ended.pid}\n")
    bouncer.start()
    assert int(pid_file.read_text()) == bouncer.pid


def test_reboot_starts_only_if_no_instance_runs(make_bouncer):
    bouncer = make_bouncer(arguments=["-R"], listen_addr="")
    second = bouncer.run("-R", "pgbouncer.ini")
    assert second.returncode == 1 and "does not take over" in second.stderr
    assert bouncer.show("VERSION")


# ---- Signals ----


def test_only_one_process_has_the_name(make_bouncer):
    bouncer = make_bouncer()
    family = [bouncer.pid, *processes.children(bouncer.pid)]
    assert [pid for pid in family if Path(f"/proc/{pid}/comm").read_text() == "pgbouncer\n"] == [bouncer.pid]
    for pid in family:  # as systemd and a terminal do it
        os.kill(pid, signal.SIGHUP)
    bouncer.await_log("configuration reloaded")
    assert [bouncer.pid, *processes.children(bouncer.pid)] == family


def test_sigterm_waits_for_the_clients(make_bouncer):
    bouncer = make_bouncer(pool_mode="transaction")
    with bouncer.connect(dbname="postgres") as client:
        bouncer.signal(signal.SIGTERM)
        await_condition(lambda: not listens(bouncer))
        bouncer.reload(default_pool_size=3)
        assert client.execute("SELECT 1").fetchall() == [(1,)]
    assert bouncer.wait() == 0
    assert "LOG client connections dropped, exiting" in bouncer.log_text()
    assert not list(bouncer.directory.glob(".s.*"))


def test_sigint_waits_for_the_transactions(make_either):
    bouncer = make_either(pool_mode="transaction")
    with bouncer.connect(dbname="postgres"), bouncer.connect(dbname="postgres") as busy:
        busy.execute("BEGIN")
        busy.execute("SELECT 1")
        bouncer.signal(signal.SIGINT)
        bouncer.await_log("got SIGINT, shutting down")
        assert bouncer.oracle or bouncer.show("VERSION")  # pgbouncer 1.24 closes its socket
        busy.execute("COMMIT")
        assert bouncer.wait() == 0
    assert "LOG server connections dropped, exiting" in bouncer.log_text()


@pytest.mark.parametrize("signals", ["QUIT", "TERM TERM", "INT TERM", "TERM INT"])
def test_sigquit_or_a_second_signal_ends_at_once(make_bouncer, signals):
    bouncer = make_bouncer(pidfile="own.pid")
    family = processes.children(bouncer.pid)
    with bouncer.connect(dbname="postgres") as busy:
        busy.execute("SELECT 1")
        for name in signals.split():
            bouncer.signal(signal.Signals[f"SIG{name}"])
            bouncer.await_log(f"got SIG{name}")
        assert bouncer.wait() == 0
    assert "fast exit" in bouncer.log_text()
    assert not any(map(processes.is_alive, family)) and not (bouncer.directory / "own.pid").exists()


def test_a_worker_that_dies_does_not_end_the_wait(make_bouncer):
    bouncer = make_bouncer()
    with bouncer.connect(dbname="postgres") as client:
        client.execute("SELECT 1")
        bouncer.signal(signal.SIGTERM)
        await_condition(lambda: not listens(bouncer))
        workers = bouncer.worker_pids()
        (idle,) = set(workers) - set(processes.connection_owners(workers, bouncer.port).values())
        os.kill(idle, signal.SIGKILL)
        await_condition(lambda: len(set(bouncer.worker_pids()) - {idle}) == 2)
        assert client.execute("SELECT 1").fetchall() == [(1,)]
    assert bouncer.wait() == 0


def test_sigusr1_pauses_and_sigusr2_resumes(make_either):
    bouncer = make_either(pool_mode="transaction")
    with bouncer.connect(dbname="postgres") as client, ThreadPoolExecutor() as threads:
        bouncer.signal(signal.SIGUSR2)
        bouncer.await_log("LOG got SIGUSR2, but not paused/suspended")
        bouncer.signal(signal.SIGUSR1)
        await_condition(lambda: not bouncer.show("SERVERS") and "LOG got SIGUSR1, pausing all activity" in bouncer.log_text())
        answer = threads.submit(client.execute, "SELECT 1")
        try:
            await_condition(lambda: bouncer.show("POOLS", cl_waiting=1))
        finally:
            bouncer.signal(signal.SIGUSR2)
        assert answer.result(10).fetchall() == [(1,)]
    assert "LOG got SIGUSR2, continuing from PAUSE" in bouncer.log_text()


def test_sighup_reloads_but_keeps_the_sockets(make_either):
    bouncer = make_either()
    bouncer.write_ini(databases="added = $server dbname=postgres", listen_port=free_port(), unix_socket_dir="/nowhere")
    bouncer.signal(signal.SIGHUP)
    await_condition(lambda: bouncer.show("DATABASES", name="added"))
    bouncer.admin("RELOAD")
    assert bouncer.query("SELECT 1", dbname="added") == [(1,)]


def test_max_client_conn_can_grow_far(make_either):
    bouncer = make_either(max_client_conn=2, pool_mode="transaction", workers=1)
    bouncer.admin("SET max_client_conn = 200")
    clients = [bouncer.connect(dbname="postgres") for _ in range(100)]
    for client in clients:
        client.close()


# ---- The log ----


def test_lines_go_to_the_file_and_to_standard_error(make_either):
    bouncer = make_either(logfile="own.log")
    assert serves(bouncer)
    # A fast exit could kill the worker between its two writes of this line.
    await_condition(lambda: "client close request" in bouncer.log_text())
    await_line(bouncer.directory / "own.log", "client close request")
    bouncer.stop()
    lines = bouncer.log_text().splitlines()
    assert all(map(LINE.match, lines)) and not [line for line in lines if re.search("] (DEBUG|ERROR)", line)]
    assert sorted(lines) == sorted((bouncer.directory / "own.log").read_text().splitlines())


def test_quiet_and_verbose(make_either):
    bouncer = make_either(start=False, arguments=["-q", "-v"], logfile="own.log")
    bouncer.launch()
    await_line(bouncer.directory / "own.log", "LOG process up: PgBouncer 1.")
    await_line(bouncer.directory / "own.log", "] DEBUG ")
    assert bouncer.log_text() == ""


@pytest.mark.parametrize("is_valid", [True, False])
def test_sighup_reopens_the_log_file(make_bouncer, is_valid):
    bouncer = make_bouncer(logfile="own.log")
    log = bouncer.directory / "own.log"
    rotated = log.rename(bouncer.directory / "rotated.log")
    if not is_valid:
        bouncer.write_ini(pool_mode="nonsense")
    bouncer.signal(signal.SIGHUP)
    for pid in [bouncer.pid, *processes.children(bouncer.pid)]:
        await_condition(lambda: rotated not in [fd.resolve() for fd in Path(f"/proc/{pid}/fd").iterdir()])
    assert serves(bouncer)
    await_line(log, "login attempt")


def test_set_changes_the_log_file(make_either):
    bouncer = make_either()
    bouncer.admin(f"SET logfile = '{bouncer.directory}/later.log'")
    assert serves(bouncer)
    await_line(bouncer.directory / "later.log", "login attempt")


def test_the_start_warns_of_trust_and_of_few_descriptors(make_bouncer):
    bouncer = make_bouncer(max_client_conn=5000, start=False)
    bouncer.start(script='ulimit -n 256; exec pgbouncer "$@"')
    assert "WARNING auth_type = trust" in bouncer.log_text() and "but the limit is 256" in bouncer.log_text()
    assert serves(bouncer)
    assert "WARNING" not in make_bouncer(auth_type="md5").log_text()


# ---- Sockets and files ----


def test_no_file_is_written(make_either):
    bouncer = make_either(start=False, unix_socket_dir="", auth_type="md5")
    bouncer.directory.chmod(0o555)
    try:
        bouncer.start()
        bouncer.admin("RELOAD", host=bouncer.host, user="postgres")
        assert serves(bouncer, password="app-secret")
    finally:
        bouncer.directory.chmod(0o755)
    assert not re.search("] (WARNING|ERROR)", bouncer.log_text())


def test_the_socket_has_its_mode(make_either):
    bouncer = make_either(unix_socket_mode="0770")
    assert stat.S_IMODE((bouncer.directory / f".s.PGSQL.{bouncer.port}").stat().st_mode) == 0o770


def test_an_abstract_socket(make_either):
    name = f"@pgbalancer-test-{os.getpid()}"
    bouncer = make_either(unix_socket_dir=name)
    connection = psycopg.pq.PGconn.connect(bouncer.conninfo(dbname="postgres", host=name).encode())  # psycopg 3.2 would look the name up
    try:
        assert connection.exec_(b"SELECT 1").get_value(0, 0) == b"1"
    finally:
        connection.finish()


def test_one_usable_address_is_enough(make_either):
    assert serves(make_either(listen_addr="192.0.2.1, 127.0.0.1"))


def test_so_reuseport_allows_a_restart_without_a_gap(make_bouncer):
    old = make_bouncer(so_reuseport=1)
    with old.connect(dbname="postgres") as client:
        new = make_bouncer(so_reuseport=1, port=old.port)
        old.signal(signal.SIGTERM)
        old.await_log("got SIGTERM")
        old.admin("RELOAD")  # the answer shows that the signal has been handled
        assert all(serves(new) for _ in range(10))
        assert client.execute("SELECT 1").fetchall() == [(1,)]
    assert old.wait() == 0


def test_systemd_is_notified(make_either):
    name = f"pgbalancer-notify-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0" + name)
        manager.settimeout(10)
        bouncer = make_either(environment={"NOTIFY_SOCKET": "@" + name})
        assert manager.recv(1000).startswith(b"READY=1")
        bouncer.signal(signal.SIGINT)
        while not manager.recv(1000).startswith(b"STOPPING=1"):
            pass


def test_a_socket_from_systemd_outlasts_the_process(make_bouncer):
    bouncer = make_bouncer(start=False)
    with socket.create_server((bouncer.host, bouncer.port)) as passed:
        for _ in range(2):
            script = f'LISTEN_FDS=1 LISTEN_PID=$$ exec pgbouncer "$@" 3<&{passed.fileno()}'
            bouncer.start(script=script, pass_fds=[passed.fileno()])
            assert serves(bouncer)
            bouncer.signal(signal.SIGTERM)
            assert bouncer.wait() == 0 and listens(bouncer)


def test_the_rest_api_is_off_unless_asked_for_and_needs_no_node(make_bouncer):
    port = free_port()
    variables = {"PGBALANCER_CONF_REST_API_PORT": str(port), "PGBALANCER_CONF_REST_API_HOSTNAME": "127.0.0.1"}
    without = make_bouncer(environment=variables)
    assert not [pid for pid in processes.children(without.pid) if "restapi" in processes.command_line(pid)]
    bouncer = make_bouncer(environment=variables | {"PGBALANCER_CONF_ENABLE_REST_API": "on"})
    with bouncer.connect(dbname="postgres") as client:
        client.execute("SELECT 1")
        api = RestClient(port)
        assert api.get("/api/v1/health").json["status"] == "ok"
        for path in ("health/ready", "status", "nodes", "pool/processes", "pool/stats", "failover/forecast", "config"):
            assert api.get(f"/api/v1/{path}").status == 200, path
        for path in ("/metrics", "/cluster", "/pools", "/sessions"):
            assert api.get(path).status in (200, 404), path
    assert "] ERROR" not in bouncer.log_text()
