"""The server service: whom it serves, as which account it acts, and the actions `fence` and `admit`."""

import os
import shutil
import signal
import socket
import subprocess
from types import SimpleNamespace

import psycopg
import pytest

from support import processes
from support.moving_cluster import end, pid_in, role_of, server_command
from support.paths import pgbalancer_binary, postgres_major
from support.server_command import missing, run, variables
from support.server_service import make_debian_cluster, server_service
from support.waiting import await_condition

IS_DEBIAN = all(map(shutil.which, ["systemd-socket-activate", "pg_ctlcluster", f"/usr/lib/postgresql/{postgres_major()}/bin/postgres"]))
pytestmark = [pytest.mark.pooler_only, pytest.mark.skipif(not IS_DEBIAN, reason="needs Debian's PostgreSQL and systemd's programs")]
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as several accounts")


@pytest.fixture
def served(moving, session_directory):
    """Node 2 is a stopped Debian cluster, on a machine with the service."""
    root = session_directory.make("etc", for_server=True)
    primary, _, node = moving.nodes
    cluster = make_debian_cluster(root, "main", node)
    with server_service(root / "socket", root, "nobody" if os.geteuid() == 0 else os.environ["USER"]) as way:
        yield SimpleNamespace(node=node, primary=primary, cluster=cluster, environment=variables(node, primary) | way)


def request_as(account: str, environment: dict[str, str], *words: object) -> subprocess.CompletedProcess:
    argv = [pgbalancer_binary(), "server-request", *map(str, words)]
    return subprocess.run(argv, user=account, env=environment, cwd="/", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def answers_to(environment: dict[str, str], message: bytes) -> list[bytes]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as service:
        service.connect(environment["PGBALANCER_SERVER_SOCKET"])
        service.send(message)
        return list(iter(lambda: service.recv(65536), b""))


@as_root
def test_each_account_has_only_its_own_right(served, moving):
    environment, data, owner = served.environment, served.node.data, processes.server_user()
    for account, words, is_allowed in [
        ("nobody", ["fence"], True),
        ("nobody", ["check-unit", data], False),
        (owner, ["check-unit", data], True),
        (owner, ["fence"], False),
        ("daemon", ["fence"], False),
        ("daemon", ["check-unit", data], False),
    ]:
        done = request_as(account, environment, *words)
        assert (done.returncode, "refuses this request" in done.stdout) == (0 if is_allowed else 1, not is_allowed), (account, done)

    before = pid_in(served.primary)
    assert "not the data directory of a cluster" in run("fence", environment | {"PGBALANCER_NODE_DIRECTORY": str(served.primary.data)}, 1)
    assert pid_in(served.primary) == before
    for path in served.cluster / "postgresql.conf", data:
        assert run("fence", environment) == ""
        os.chown(path, 0, 0)
    assert "an account other than root" in run("fence", environment, 1)
    shutil.chown(data, owner)


def test_a_request_has_only_valid_values(served):
    environment = served.environment
    assert "PGBALANCER_PRIMARY_PORT must be a port number" in run("check", environment | {"PGBALANCER_PRIMARY_PORT": "1 sslmode=x"}, 2)
    begin = b"pgbalancer-server 1\0fence\0PGBALANCER_NODE_DIRECTORY=%s\0" % bytes(served.node.data)
    assert answers_to(environment, begin + b"PGBALANCER_OF_A_NEWER_RELEASE=1\0") == [b"exit 0"]
    for message, words in [
        (begin + b"PGBALANCER_NODE_HOST=-o x\0", b"must be a host name"),
        (begin + b"PGPASSWORD=secret\nline\0", b"PGPASSWORD must be one line"),
        (begin + b"X=" + b"x" * 40000 + b"\0", b"too long"),
        (begin.replace(b" 1", b" 2", 1), b"does not know"),
        (begin.replace(b"fence", b"promote", 1), b"the action must be"),
    ]:
        reason, status = answers_to(environment, message)
        assert words in reason and b"secret" not in reason and status == b"exit 1"
    assert "pgbalancer-server.socket" in run("check", environment | {"PGBALANCER_SERVER_SOCKET": f"{served.cluster}/none"}, 1)


def test_the_service_builds_a_standby_as_the_owner_and_with_its_own_programs(served, moving):
    node, primary = served.node, served.primary
    programs = served.cluster / "bin"
    programs.mkdir()
    (programs / "postgres").symlink_to("/bin/false")
    environment = served.environment | {"PGBALANCER_SERVER_BINDIR": str(programs), "PGBALANCER_NODE_NAME": "it's $(exit) `1`"}
    processes.run_as_server_user(["sh", "-ec", 'cd "$0"; find -mindepth 1 -delete; echo work_mem = 11MB >postgresql.auto.conf', node.data])
    primary.query("SELECT pg_create_physical_replication_slot('pgbalancer_node_0')")
    assert missing(environment) == {}
    assert "pg_basebackup" in run("recover", environment)
    moving.await_roles("primary", "standby", "standby")
    assert (node.data / "global/pg_control").stat().st_uid == (primary.data / "global/pg_control").stat().st_uid
    assert node.scalar("SHOW work_mem") == "11MB"
    assert primary.query("SELECT 1 FROM pg_stat_replication WHERE application_name = %s", ["it's $(exit) `1`"])
    assert primary.scalar("SELECT restart_lsn IS NOT NULL FROM pg_replication_slots"), "the copy has used the node's slot"


def test_an_action_ends_when_its_caller_goes_away(served):
    def waiting():
        return [pid for pid in filter(str.isdigit, os.listdir("/proc")) if is_waiting(int(pid))]

    def is_waiting(pid):
        try:
            return processes.command_line(pid).startswith("flock") and os.path.samefile(f"/proc/{pid}/fd/9", served.node.data)
        except OSError:
            return False

    hold_lock = ["flock", served.node.data, "sh", "-c", "echo; read line"]
    with subprocess.Popen(hold_lock, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as lock:
        lock.stdout.readline()
        with subprocess.Popen([server_command(), "recover"], env=served.environment) as caller:
            await_condition(waiting, what="the recovery waits for the lock")
            caller.kill()
        await_condition(lambda: not waiting(), what="the recovery has ended")


def test_fence_ends_a_primary_that_hangs_and_spares_a_standby(moving):
    primary, standby, _ = moving.nodes
    environment = variables(primary, standby)
    assert run("fence", variables(standby, primary)) == "" and role_of(standby) == "standby"
    assert "belongs to the server on port" in run("fence", variables(standby, standby, NODE_DIRECTORY=primary.data), 1)
    with psycopg.connect(host=primary.host, port=primary.port, user="postgres", autocommit=True) as writer:
        os.kill(pid_in(primary), signal.SIGSTOP)
        assert run("fence", environment) == "the server was stopped\n"
        with pytest.raises(psycopg.OperationalError):
            writer.execute("INSERT INTO written VALUES (1)")
    end(primary)
    assert run("fence", environment) == ""


def test_halt_stops_only_the_standby_that_is_named(moving):
    primary, standby, other = moving.nodes
    assert "is not a standby" in run("halt", variables(primary, standby), 1)
    assert "belongs to the server on port" in run("halt", variables(standby, primary, NODE_DIRECTORY=other.data), 1)
    run("halt", variables(standby, primary))
    assert moving.roles() == ["primary", "down", "standby"]


def test_a_crashed_primary_gets_a_login_when_it_starts_as_a_standby(moving):
    old, new, _ = moving.nodes
    environment = variables(old, new)
    checkpoint = run("stop", environment).split()[-1]
    await_condition(lambda: new.scalar("SELECT pg_last_wal_receive_lsn() > %s::pg_lsn", [checkpoint]))
    new.query("SELECT pg_promote()")
    run("start", environment)
    await_condition(lambda: role_of(old) == "standby", 30, "the former primary streams")


def test_admit_keeps_one_block_between_the_administrators_rules(served):
    node, hba = served.node, served.cluster / "pg_hba.conf"
    before = "local all all trust\nhost all all 127.0.0.1/32 trust\nhost all guest all reject\n"
    after = "host all all 0.0.0.0/0 reject # the rest\n"
    hba.write_text(before + after)
    hba.chmod(0o640)

    def admit(hosts: str, status: int = 0) -> str:
        return run("admit", served.environment | {"PGBALANCER_MEMBER_HOSTS": hosts, "PGBALANCER_SYSTEM_IDENTIFIER": ""}, status)

    def rules() -> list[str]:
        text = hba.read_text()
        assert text.startswith(before + "# BEGIN pgbalancer") and text.endswith("# END pgbalancer\n" + after), text
        return text[len(before) : -len(after)].splitlines()[1:-1]

    def both(*ends: str) -> list[str]:
        return [f"host {database} all {end}" for end in ends for database in ("all", "replication")]

    aside = node.data.rename(node.directory / "aside")
    processes.run_as_server_user(["mkdir", "-m", "700", node.data])
    assert "were written" in admit("192.0.2.7")
    assert rules() == both("samehost scram-sha-256", "192.0.2.7/32 scram-sha-256 # 192.0.2.7")
    assert hba.stat().st_mode & 0o777 == 0o640
    aside.rename(node.data)

    served.primary.query("DO $$ BEGIN EXECUTE (SELECT coalesce(string_agg(format('ALTER ROLE %I PASSWORD NULL', rolname), ';'), '') "
                         "FROM pg_authid WHERE rolpassword ~ '^md5'); END $$")  # fmt: skip
    run("restart", served.environment)
    await_condition(lambda: node.scalar("SELECT count(*) FROM pg_authid WHERE rolpassword ~ '^md5'") == 0)
    loaded = node.scalar("SELECT pg_conf_load_time()")
    assert admit("192.0.2.7, 192.0.2.7") == "" and node.scalar("SELECT pg_conf_load_time()") == loaded
    served.primary.query("SET password_encryption = md5; CREATE ROLE old LOGIN PASSWORD 'old'")
    await_condition(lambda: node.query("SELECT 1 FROM pg_roles WHERE rolname = 'old'"))
    admit("192.0.2.8")
    assert rules() == both("samehost md5", "192.0.2.8/32 md5 # 192.0.2.8")
    await_condition(lambda: node.scalar("SELECT pg_conf_load_time()") > loaded)
    assert node.query("SELECT error FROM pg_hba_file_rules WHERE error IS NOT NULL") == []

    end(node, signal.SIGINT)
    unknown = "x" * 64  # too long for a name server, so none is asked
    hba.write_text(hba.read_text().replace("# 192.0.2.8", f"# {unknown}"))
    assert "its former addresses stay" in admit(unknown)
    assert f"not known on {node.host}: y{unknown}" in admit(f"{unknown},y{unknown}", 1)
    assert rules() == both("samehost md5", f"192.0.2.8/32 md5 # {unknown}")
    assert "must list host names" in admit("", 1)
    hba.write_text(damaged := hba.read_text().replace("# END pgbalancer\n", ""))
    assert "lacks the line" in admit("192.0.2.9", 1) and hba.read_text() == damaged
