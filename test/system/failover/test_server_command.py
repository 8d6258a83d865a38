"""The installed command: which directories it touches, which servers it stops, and what a recovered server keeps."""

import re
import shutil
import signal
from pathlib import Path

import pytest

from support import processes
from support.moving_cluster import (
    MovingCluster,
    await_outcome,
    await_writes,
    data_directories,
    end,
    installed,
    outcomes,
    pid_in,
    recovery,
    restarting,
    role_of,
    sample_line,
    server_command,
    status_of,
)
from support.paths import postgres_bindir, postgres_major, postgres_program
from support.postgres import PostgresServer
from support.server_command import missing, run, variables
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

KINDS = {"recover": "recovery", "restart": "restart", "promote": "switchover"}
SAMPLES = {
    name: f"PATH={postgres_bindir()}:$PATH {sample_line(name)}" for name in ("recovery_command", "demote_command", "restart_command")
}


def operate(balancer, verb: str, *arguments) -> str:
    """The outcome of an operation, or the answer that refuses to begin it."""
    number = len(outcomes(balancer, KINDS[verb])) + 1
    done = balancer.command("ctl", verb, *map(str, arguments))
    return await_outcome(balancer, KINDS[verb], number) if done.returncode == 0 else done.stderr


def write(path: Path, text: str) -> None:
    """Appends, as the servers' user."""
    processes.run_as_server_user(["sh", "-c", 'mkdir -p "${0%/*}" && cat >>"$0"', path], input=text)


def empty(directory: Path) -> None:
    processes.run_as_server_user(["find", directory, "-mindepth", "1", "-delete"])


def alter(server: PostgresServer, name: str, value: str) -> None:
    server.query("ALTER SYSTEM SET {} = '{}'".format(name, value.replace("'", "''")))
    server.query("SELECT pg_reload_conf()")


def admit_only_for_replication(cluster, *users: str) -> None:
    """The usual rule: replication is for roles of its own, with a password. Each one's is "it's NAME"."""
    for user in users:
        cluster.primary.query(f"CREATE ROLE {user} REPLICATION LOGIN PASSWORD 'it''s {user}'")
    cluster.await_replay()
    for server in cluster.nodes:
        (server.data / "pg_hba.conf").write_text(f"host all all all trust\nhost replication {','.join(users)} all scram-sha-256\n")
        server.reload()


def login_of(server: PostgresServer, primary: PostgresServer, name: str) -> str:
    await_condition(lambda: role_of(server) == "standby", 30, "the server receives")
    return primary.scalar("SELECT usename FROM pg_stat_replication WHERE application_name = %s", [name])


@pytest.fixture
def stranger(session_directory):
    """A running server of another cluster."""
    cluster = MovingCluster(session_directory, standbys=0, locale="C")
    yield cluster.primary
    cluster.stop()


def test_recovery_leaves_an_unrelated_cluster_alone(moving, guard, stranger):
    """The node is down from the start, so only the command can find out."""
    end(moving.nodes[2], signal.SIGINT)
    before = pid_in(stranger)
    balancer = guard(**recovery(moving) | {"backend_data_directory2": stranger.data})
    assert "belongs to another cluster" in operate(balancer, "recover", 2)
    assert pid_in(stranger) == before and role_of(stranger) == "primary"


def test_no_action_touches_the_directory_of_another_node(moving):
    primary, other, node = moving.nodes
    before = [pid_in(server) for server in moving.nodes]
    assert missing(variables(node, primary)) == {}
    for action in "recover", "stop", "start", "resume", "restart":
        assert f"belongs to the server on port {other.port}" in run(action, variables(node, primary, NODE_DIRECTORY=other.data), 1)
    # The node has the primary's port, as it has when each server listens on an address of its own.
    assert "is the primary's data directory" in run("recover", variables(primary, primary, PRIMARY_DIRECTORY=""), 1)
    assert "is not a PostgreSQL data directory" in run("recover", variables(node, primary, NODE_DIRECTORY=node.directory), 1)
    assert "is not set" in missing(variables(node, primary, NODE_DIRECTORY=""))["directory"][0]
    assert "the server that answers" in run("recover", variables(node, primary, NODE_DIRECTORY=node.directory / "typo"), 1)
    assert [pid_in(server) for server in moving.nodes] == before and not (node.directory / "typo").exists()
    end(other, signal.SIGINT)
    end(node, signal.SIGINT)
    assert f"belongs to a server on port {other.port}" in run("recover", variables(node, primary, NODE_DIRECTORY=other.data), 1)
    assert pid_in(other) is None


def test_a_former_sample_is_not_run_in_another_servers_directory(moving, guard, stranger):
    """The servers say which directory is theirs. One that is down is judged by its last answer."""
    primary, linked, node = moving.nodes
    processes.run_as_server_user(["ln", "-s", linked.data, linked.directory / "link"])
    wrong = {"backend_data_directory0": stranger.data, "backend_data_directory2": stranger.data}
    balancer = guard(**SAMPLES, **wrong, backend_data_directory1=linked.directory / "link")
    before = [pid_in(server) for server in (stranger, primary)]
    assert operate(balancer, "restart", 1).startswith("succeeded")
    assert f'the server\'s data directory is "{node.data}"' in operate(balancer, "restart", 2, "--force")
    assert "backend_data_directory0" in operate(balancer, "promote", 2)
    assert "another server's data directory" in operate(balancer, "promote", 2, "--force")
    end(node, signal.SIGINT)
    await_condition(lambda: status_of(balancer, 2) == "down")
    assert f'the server\'s data directory is "{node.data}"' in operate(balancer, "recover", 2)
    balancer.write_conf(backend_data_directory2=None)
    assert balancer.command("reload").returncode == 0
    assert "needs backend_data_directory2, which is not set" in operate(balancer, "recover", 2)
    assert [pid_in(server) for server in (stranger, primary)] == before


def test_a_former_sample_does_not_stop_a_server_that_cannot_start_again(moving, guard):
    standby = moving.nodes[1]
    balancer = guard(**SAMPLES, **data_directories(moving))
    before = pid_in(standby)
    configuration = (standby.data / "postgresql.conf").read_text()
    for mistake, words in (
        ({"shared_buffers": "lots"}, "invalid value for shared_buffers"),
        ({"wal_level": "all"}, "invalid value for wal_level"),
        ({"shared_preload_libraries": "plpgsql, absent"}, 'the library "absent"'),
        ({"ssl": "on", "ssl_cert_file": "absent.crt"}, 'ssl_cert_file "absent.crt" does not exist'),
    ):
        standby.set(**mistake)
        assert words in operate(balancer, "restart", 1)
        (standby.data / "postgresql.conf").write_text(configuration)
    rules = (standby.data / "pg_hba.conf").read_text()
    write(standby.data / "pg_hba.conf", "host all all all trussed\n")
    assert "trussed" in operate(balancer, "restart", 1)
    assert pid_in(standby) == before
    # These are no mistakes: a rule that cannot match, a new value, and a line that has been removed.
    (standby.data / "pg_hba.conf").write_text(rules + "hostssl all all all trust\n")
    (standby.data / "postgresql.conf").write_text(configuration.replace("max_replication_slots", "#"))
    standby.set(shared_buffers="17MB", shared_preload_libraries="plpgsql")
    assert operate(balancer, "restart", 1).startswith("succeeded")


def test_a_server_that_cannot_start_again_is_not_stopped(moving, guard):
    primary, standby = moving.nodes[:2]
    balancer = guard(**restarting(moving), demote_command=installed("demote_command"))
    before = [pid_in(server) for server in moving.nodes]
    configuration = (standby.data / "postgresql.conf").read_text()
    standby.set(shared_buffers="lots")
    assert "shared_buffers" in operate(balancer, "restart", 1)
    for mistake, words in (
        ({"shared_buffers": "lots"}, 'invalid value for parameter "shared_buffers"'),
        ({"shared_buffers": "7TB"}, "more than the machine's memory"),
        ({"shared_preload_libraries": "absent"}, '"absent"'),
        ({"ssl": "on", "ssl_cert_file": "absent.crt"}, "absent.crt"),
        ({"hba_file": standby.data / "PG_VERSION"}, "could not load"),
        ({"wal_level": "minimal"}, "wal_level"),
        ({"max_connections": "50"}, "a standby needs max_connections = 200"),
    ):
        (standby.data / "postgresql.conf").write_text(configuration)
        standby.set(**mistake)
        assert words in run("restart", variables(standby, primary), 1)
    primary.set(shared_preload_libraries="absent")
    assert '"absent"' in operate(balancer, "promote", 2)
    assert '"absent"' in run("stop", variables(primary, moving.nodes[2]), 1)
    assert [pid_in(server) for server in moving.nodes] == before and not (primary.data / "standby.signal").exists()
    await_writes(balancer)


@pytest.mark.parametrize("program", ["pg_rewind", "pg_basebackup"])
def test_a_recovered_server_keeps_what_is_its_own(moving, guard, program):
    """Its configuration, its replication login and the WAL that it alone has; but not a recovery target."""
    old, new, _ = moving.nodes
    admit_only_for_replication(moving, "own", "repl")
    for number in 1, 2:
        alter(moving.nodes[number], "primary_conninfo",
              rf"host=127.0.0.1 port={old.port} user=repl password='it\'s repl' application_name=server{number}")  # fmt: skip
    alter(old, "primary_conninfo", "postgresql://own:it%27s%20own@127.0.0.1:1/?connect_timeout=7")
    alter(old, "work_mem", "11MB")
    alter(new, "work_mem", "22MB")
    alter(new, "max_connections", "210")
    write(old.data / "conf.d" / "own.conf", "temp_buffers = '3MB'\nrecovery_target = immediate\nrecovery_target_action = promote\n")
    write(old.data / "certificates" / "own.key", "the old primary's")
    write(new.data / "conf.d" / "other.conf", "temp_buffers = '5MB'\n")
    write(new.data / "other.key", "the new primary's")
    old.set(include_dir="conf.d")
    if program == "pg_basebackup":
        new.set(full_page_writes="off")
    new.restart()
    moving.await_roles("primary", "standby", "standby")
    moving.await_replay()
    for standby in moving.nodes[1:]:
        end(standby, signal.SIGINT)
    old.query("INSERT INTO written VALUES (-1)")
    end(old, signal.SIGKILL)
    new.start()
    new.query("SELECT pg_promote()")

    balancer = guard(**recovery(moving), cluster_admin_password="superuser-secret")
    assert operate(balancer, "recover", 0).startswith("succeeded"), balancer.log_text()
    assert ("base backup is taken: full_page_writes is off" in balancer.log_text()) == (program == "pg_basebackup")
    assert [old.scalar(f"SHOW {name}") for name in ("work_mem", "temp_buffers", "max_connections")] == ["11MB", "3MB", "210"]
    assert (old.data / "certificates" / "own.key").read_text() == "the old primary's" and not (old.data / "other.key").exists()
    assert login_of(old, new, "server0") == "own" and "connect_timeout='7'" in old.scalar("SHOW primary_conninfo")
    assert "superuser-secret" not in (old.data / "postgresql.auto.conf").read_text()
    assert b"superuser-secret" not in Path(f"/proc/{pid_in(old)}/environ").read_bytes()
    assert old.scalar("SELECT count(*) FROM written WHERE n < 0") == 0
    kept = re.search(r'only this server has \d+ bytes of WAL with 1 commit, from (\S+) .* saved in "(.*)"', balancer.log_text())
    assert Path(kept[2]).parent == old.directory
    assert kept[0] in RestClient(balancer.rest_port).get("/api/v1/operations/1").json["message"]  # which bctl prints
    dump = [postgres_program("pg_waldump"), "-p", kept[2], "-s", kept[1], "-r", "Transaction", "-n", "1"]
    assert "COMMIT" in processes.run_as_server_user(dump).stdout


def test_an_empty_directory_gets_a_replication_login_that_is_not_the_superusers(moving, guard):
    primary, other, node = moving.nodes
    admit_only_for_replication(moving, "configured", "repl")
    alter(other, "primary_conninfo", rf"host=127.0.0.1 port={primary.port} user=repl password='it\'s repl' application_name=server1")
    end(node)
    empty(node.data)
    remedy = missing(variables(node, primary, REPLICATION_USER="app"))["replication_login"][1]
    assert remedy.endswith("host replication app 127.0.0.1/32 scram-sha-256") and not any(node.data.iterdir())

    settings = recovery(moving)
    settings["recovery_command"] = f"PGBALANCER_SERVER_BINDIR={postgres_bindir()} {settings['recovery_command']}"
    balancer = guard(**settings)
    assert operate(balancer, "recover", 2).startswith("succeeded"), balancer.log_text()
    assert login_of(node, primary, "server2") == "repl" and "the data directory is empty" in balancer.log_text()

    end(node)
    empty(node.data)
    run("recover", variables(node, primary, NODE_NAME="anew", REPLICATION_USER="configured", REPLICATION_PASSWORD="it's configured"))
    assert login_of(node, primary, "anew") == "configured"


def test_a_missing_directory_of_a_debian_cluster(moving, session_directory):
    """Its configuration is elsewhere, and postmaster.opts has gone with the disk. No other login than the superuser's exists."""
    primary, _, node = moving.nodes
    root = session_directory.make("etc", for_server=True)
    cluster = root / str(postgres_major()) / "main"
    end(node)
    node.set(data_directory=node.data, port=node.port, unix_socket_directories=node.directory, work_mem="11MB",
             external_pid_file=node.directory / "pid")  # fmt: skip
    for name in "postgresql.conf", "pg_hba.conf", "pg_ident.conf":
        write(cluster / name, (node.data / name).read_text())
    write(node.directory / "debian.log", "")
    (cluster / "log").symlink_to(node.directory / "debian.log")
    shutil.rmtree(node.data)
    if not shutil.which("pg_ctlcluster") or not Path(f"/usr/lib/postgresql/{postgres_major()}").exists():
        pytest.skip("this PostgreSQL is not from Debian's packages")
    said = run("recover", variables(node, primary) | {"PG_CLUSTER_CONF_ROOT": str(root), "PGPASSWORD": "secret"})
    assert "warning: the server has no replication login" in said
    moving.await_roles("primary", "standby", "standby")
    assert node.scalar("SHOW work_mem") == "11MB" and not (node.data / "postgresql.conf").exists()


def test_a_demoted_server_ignores_a_recovery_target(moving):
    old, new, _ = moving.nodes
    old.set(recovery_target_time="2020-01-01 00:00:00+00", recovery_target_action="promote", recovery_target_timeline="current")
    alter(old, "primary_conninfo", f"host=127.0.0.1 port={new.port} user=postgres")
    environment = variables(old, new)
    checkpoint = run("stop", environment).split()[-1]
    await_condition(lambda: new.scalar("SELECT pg_last_wal_receive_lsn() > %s::pg_lsn", [checkpoint]))
    new.query("SELECT pg_promote()")
    run("start", environment)
    new.query("INSERT INTO written VALUES (1)")
    await_condition(lambda: old.scalar("SELECT count(*) FROM written") == 1, 30, "the demoted server replays")
    assert role_of(old) == "standby"


@pytest.mark.long
def test_a_base_backup_keeps_a_link_to_the_wal_and_refuses_a_tablespace_that_is_in_use(moving):
    primary, _, node = moving.nodes
    end(node)
    (node.data / "pg_wal").rename(node.directory / "wal")
    (node.data / "pg_wal").symlink_to(node.directory / "wal")
    write(node.directory / "space" / f"PG_{(node.data / 'PG_VERSION').read_text().strip()}_1" / "table", "rows")
    (node.data / "pg_tblspc" / "20000").symlink_to(node.directory / "space")
    assert "cannot replace the tablespace" in run("recover", variables(node, primary), 1)
    assert (node.data / "postgresql.conf").exists()
    empty(node.directory / "space")
    run("recover", variables(node, primary))
    moving.await_roles("primary", "standby", "standby")
    assert (node.data / "pg_wal").is_symlink()


def test_copies_of_the_former_samples_go_on_working(moving, guard):
    balancer = guard(**SAMPLES, **data_directories(moving))
    assert operate(balancer, "promote", 1).startswith("succeeded")
    assert operate(balancer, "restart", 0).startswith("succeeded")
    end(moving.nodes[2], signal.SIGINT)
    await_condition(lambda: status_of(balancer, 2) == "down")
    assert operate(balancer, "recover", 2).startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")


def test_check_names_the_programs_that_a_recovery_lacks(moving, guard, session_directory):
    programs = session_directory.make("bin", for_server=True)
    for program in postgres_bindir().iterdir():
        if program.name not in ("pg_waldump", "pg_verifybackup"):
            (programs / program.name).symlink_to(program)
    settings = recovery(moving)
    balancer = guard(**settings | {"recovery_command": f"PGBALANCER_SERVER_BINDIR={programs} {server_command()} recover"})
    done = balancer.command("check", "--online")
    assert done.returncode == 2 and re.search("prevents recovery: .*do not run: pg_waldump pg_verifybackup\n", done.stderr), done.stderr

    tools = session_directory.make("tools", for_server=True)
    for program in Path("/usr/bin").iterdir():
        if program.name != "flock":
            (tools / program.name).symlink_to(program)
    problem, _ = missing(variables(moving.nodes[2], moving.primary) | {"PATH": str(tools)})["programs"]
    assert problem.endswith(": flock")
