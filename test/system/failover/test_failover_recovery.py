"""A recovery that is killed, finds no room or meets an unusual directory: the server's own files stay whole."""

import contextlib
import itertools
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import processes
from support.moving_cluster import MovingCluster, end, move_configuration, pid_in, role_of, server_command
from support.paths import postgres_bindir, postgres_program
from support.postgres import PostgresServer
from support.server_command import missing, run, variables
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

OWN_FILES = ["log/old.log", "pg_logs/old.log", "pg_ssl/server.key", ".hidden"]

# Runs a program and counts it as a step. After the step that $KILL_AFTER names or numbers, it kills the recovery.
# Steps that repeat for each small directory or link are left out, except the renaming of pg_xact.
STEP = """#!/bin/sh
{program} "$@"
status=$?
case "{name} $*" in
"mv -t "*/pg_xact | "mv -t "*/pg_wal/*) ;;
"mv -t "*/pg_* | "postgres "*" -C "* | "ln -s -t "* | "rm -rf "*/whole/*) exit $status ;;
esac
echo "{name} $*" >>{steps}
case "$(wc -l <{steps}) {name} $*" in $KILL_AFTER) kill -KILL 0 ;; esac
exit $status
"""


def as_server(*command: object) -> None:
    processes.run_as_server_user(command)


def write(path: Path, text: str) -> None:
    processes.run_as_server_user(["sh", "-c", 'mkdir -p "${0%/*}" && cat >"$0"', path], input=text)


@pytest.fixture
def pair(session_directory):
    """A primary and a standby, each with files of its own, and a table `written`."""
    cluster = MovingCluster(session_directory, standbys=1)
    cluster.primary.query("CREATE TABLE written (n int)")
    for number, server in enumerate(cluster.nodes):
        server.query(f"ALTER SYSTEM SET work_mem = '{11 + number}MB'")
        for name in OWN_FILES:
            write(server.data / name, f"of the server on port {server.port}")
    cluster.await_replay()
    yield cluster
    cluster.stop()


def fail_over(cluster) -> None:
    """The old primary has crashed. Each server has a row that the other lacks."""
    old, new = cluster.nodes
    cluster.await_replay()
    new.query("SELECT pg_promote()")
    old.query("INSERT INTO written VALUES (-1)")
    end(old, signal.SIGKILL)
    new.query("INSERT INTO written VALUES (1)")
    new.query("CHECKPOINT")


def own_files(server: PostgresServer) -> dict[str, str | None]:
    """Of postgresql.auto.conf only the line that is the server's own, because a recovery adds others."""
    paths = [server.data / name for name in (*OWN_FILES, "postgresql.conf", "pg_hba.conf", "postgresql.auto.conf")]
    texts = {str(path.relative_to(server.data)): path.read_text() if path.exists() else None for path in paths}
    auto = (texts["postgresql.auto.conf"] or "").splitlines()
    return texts | {"postgresql.auto.conf": "".join(line for line in auto if "work_mem" in line)}


def boots_as_primary(server: PostgresServer) -> bool:
    """Starts the server as its machine would, and stops it again."""
    if pid_in(server) is None:
        options = " ".join(["-p", str(server.port), "-k", str(server.socket_directory), *server.arguments])
        with contextlib.suppress(RuntimeError):
            as_server(postgres_program("pg_ctl"), "-D", server.data, "-l", server.directory / "boot.log", "-t", 5, "-o", options, "start")
    role = role_of(server)
    end(server, signal.SIGINT)
    return role == "primary"


def assert_recovered(server: PostgresServer, primary: PostgresServer, files: dict) -> None:
    assert own_files(server) == files and not (server.data / "pgbalancer.new").exists()
    rows = "SELECT array_agg(n ORDER BY n) FROM written"
    primary.query("INSERT INTO written VALUES (2)")
    await_condition(lambda: role_of(server) == "standby" and server.scalar(rows) == primary.scalar(rows), 30, "the server follows")


class Killer:
    """Runs recoveries that are killed after one of their steps. A step is a program that changes files."""

    def __init__(self, session_directory):
        self.programs = session_directory.make("programs", for_server=True)
        self.steps = self.programs / "steps"
        real = {name: shutil.which(name) for name in ("mv", "rm", "cp", "ln", "touch", "mkdir")}
        real |= {name: postgres_program(name) for name in ("postgres", "pg_ctl", "pg_rewind", "pg_basebackup")}
        for name, program in real.items():
            (self.programs / name).write_text(STEP.format(name=name, program=program, steps=self.steps))
            (self.programs / name).chmod(0o755)
        for program in Path(postgres_bindir()).iterdir():
            if program.name not in real:
                (self.programs / program.name).symlink_to(program)

    def recover(self, node: PostgresServer, primary: PostgresServer, pattern: str) -> str | None:
        """The step after which the recovery was killed, or None if it has succeeded. `pattern` matches "NUMBER COMMAND"."""
        self.steps.unlink(missing_ok=True)
        environment = variables(node, primary, SERVER_BINDIR=self.programs, FORCE="on")
        environment |= {"PATH": f"{self.programs}:{os.environ['PATH']}", "KILL_AFTER": pattern}
        command = [server_command(), "recover"]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, start_new_session=True, timeout=120)
        assert done.returncode in (0, -signal.SIGKILL, 128 + signal.SIGKILL), done.stdout + done.stderr
        return self.steps.read_text().splitlines()[-1] if done.returncode else None


@contextlib.contextmanager
def small_disk(directory: Path, size: str) -> Iterator[None]:
    """Mounts a file system in memory there, with the directory's files."""
    saved = directory.with_name(directory.name + ".saved")
    subprocess.run(["cp", "-a", directory, saved], check=True)
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "none", directory], capture_output=True).returncode != 0:
        pytest.skip("this user may not mount a file system")
    try:
        subprocess.run(["cp", "-aT", saved, directory], check=True)
        shutil.rmtree(saved)
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def fill(directory: Path, leaving: int) -> Path:
    filler = directory / "filler"
    with open(filler, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(directory).free - leaving)
    return filler


def move_table_to_tablespace(cluster, name: str) -> None:
    """Each server has the tablespace at that path in its own data directory."""
    primary, standby = cluster.nodes
    end(standby, signal.SIGINT)
    as_server("mkdir", primary.data / name)
    primary.query(f"CREATE TABLESPACE inside LOCATION '{primary.data / name}'")
    primary.query("ALTER TABLE written SET TABLESPACE inside")
    primary.stop()
    for entry in "base", "global", "pg_wal", "pg_xact", "pg_tblspc", name:
        as_server("rm", "-rf", standby.data / entry)
        as_server("cp", "-a", primary.data / entry, standby.data / entry)
    as_server("ln", "-sfn", standby.data / name, next((standby.data / "pg_tblspc").iterdir()))
    primary.start()
    standby.start()


def test_a_tablespace_in_the_data_directory_gets_the_primarys_rows(pair):
    old, new = pair.nodes
    move_table_to_tablespace(pair, "space")
    files = own_files(old)
    write(new.data / "space" / "dump", "of the new primary")
    fail_over(pair)
    said = run("recover", variables(old, new))
    assert "pg_rewind: Done!" in said and f'pg_rewind has copied "{old.data}/space/dump"' in said
    assert_recovered(old, new, files)


@pytest.fixture
def assert_refused(pair):
    """Asserts that the standby's recovery is refused for its layout, and that the server keeps running."""
    primary, node = pair.nodes
    before, environment = pid_in(node), variables(node, primary)

    def check(words: str) -> None:
        assert words in missing(environment)["layout"][0]
        assert words in run("recover", environment, 1)
        assert pid_in(node) == before

    write(node.directory / "space" / f"PG_{(node.data / 'PG_VERSION').read_text().strip()}_1" / "table", "rows")
    return check


def test_a_misplaced_tablespace_is_refused_while_the_server_runs(pair, assert_refused):
    node = pair.nodes[1]
    link = node.data / "pg_tblspc" / "20000"
    places = {node.data: "contains the data", node.data / "base/a": "lies in", node.data / "global/a": "lies in", "../../space": "relative"}
    for location, words in places.items():
        link.symlink_to(location)
        assert_refused(words)
        link.unlink()


def test_what_a_recovery_cannot_replace_is_refused_while_the_server_runs(pair, assert_refused):
    primary, node = pair.nodes
    link = node.data / "pg_tblspc" / "20000"
    link.symlink_to(node.directory / "space")
    write(node.data / "pg_wal" / "000000010000000000000001.00000028.backup", "")
    assert missing(variables(node, primary)) == {}
    for own in node.directory / "space/dumps", node.directory / "space/PG_9.6_201608131", node.data / "pg_wal/archive":
        write(own / "file", "the only copy")
        assert_refused(f'would delete "{own}"')
        shutil.rmtree(own)
    primary.query("ALTER SYSTEM SET full_page_writes = off")
    primary.query("SELECT pg_reload_conf()")
    await_condition(lambda: primary.scalar("SHOW full_page_writes") == "off")
    assert_refused("cannot replace the tablespace")
    link.unlink()
    (node.data / "pg_twophase").rename(node.directory / "twophase")
    (node.data / "pg_twophase").symlink_to(node.directory / "twophase")
    assert_refused("is a link or a mount point")


def test_a_directory_that_does_not_exist_is_not_taken_for_a_new_disk(pair):
    primary, node = pair.nodes
    end(node, signal.SIGINT)
    mistyped = variables(node, primary, NODE_DIRECTORY=node.directory / "dada")
    assert "does not exist" in missing(mistyped)["directory"][0]
    assert "install -d" in run("recover", mistyped, 1)
    assert not (node.directory / "dada").exists()


@pytest.mark.parametrize("program", ["pg_rewind", pytest.param("pg_basebackup", marks=pytest.mark.long)])
def test_a_server_keeps_its_directories_and_its_link_to_the_wal(pair, program):
    old, new = pair.nodes
    if program == "pg_basebackup":
        old.set(wal_log_hints="off")
        old.restart()
    files = own_files(old)
    fail_over(pair)
    (old.data / "pg_wal").rename(old.directory / "wal")
    (old.data / "pg_wal").symlink_to("../wal")
    assert ("base backup is taken" in run("recover", variables(old, new))) == (program == "pg_basebackup")
    assert_recovered(old, new, files)
    assert (old.data / "pg_wal").is_symlink()


def test_a_former_primary_that_has_nothing_to_rewind_is_not_copied(pair):
    old, new = pair.nodes
    files = own_files(old)
    end(old, signal.SIGINT)
    new.query("SELECT pg_promote()")
    new.query("CHECKPOINT")
    said = run("recover", variables(old, new))
    assert "no rewind required" in said and "base backup" not in said, said
    assert_recovered(old, new, files)


@pytest.mark.long
def test_a_server_keeps_its_mounted_directories(pair):
    old, new = pair.nodes
    files = own_files(old)
    fail_over(pair)
    with small_disk(old.data / "log", "1m"), small_disk(old.data / "pg_wal", "200m"), small_disk(old.data / "pg_stat_tmp", "10m"):
        assert missing(variables(old, new)) == {}
        assert "pg_rewind: Done!" in run("recover", variables(old, new))
        assert_recovered(old, new, files)
        end(old)
        assert "base backup is taken" in run("recover", variables(old, new))
        assert_recovered(old, new, files)


def test_a_standby_whose_recovery_is_killed_does_not_boot_as_a_primary(pair, session_directory):
    """Its configuration is outside the data directory, so nothing but standby.signal keeps it a standby."""
    primary, node = pair.nodes
    move_configuration(node)
    end(node)
    files = own_files(node)
    assert Killer(session_directory).recover(node, primary, "* pg_basebackup *")
    assert not boots_as_primary(node) and own_files(node) == files
    run("recover", variables(node, primary))
    assert_recovered(node, primary, files)


def test_a_recovery_that_is_killed_before_pg_rewind_needs_no_base_backup(pair, session_directory):
    old, new = pair.nodes
    files = own_files(old)
    fail_over(pair)
    assert Killer(session_directory).recover(old, new, "* postgres --single *")
    assert not boots_as_primary(old) and own_files(old) == files
    assert "base backup" not in run("recover", variables(old, new))
    assert_recovered(old, new, files)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("way", ["pg_rewind", "pg_basebackup", "empty"])
def test_a_recovery_is_killed_after_each_of_its_steps(pair, session_directory, way):
    old, new = pair.nodes
    if way == "pg_rewind":
        move_configuration(old)
    elif way == "pg_basebackup":
        old.set(wal_log_hints="off")
        old.restart()
    new.set(unix_socket_directories=old.directory)  # an empty server takes this over
    files = own_files(new if way == "empty" else old)
    fail_over(pair)
    if way == "empty":
        as_server("find", old.data, "-mindepth", 1, "-delete")
    new.stop()
    for server in pair.nodes:
        as_server("cp", "-a", server.data, server.directory / "before")
    killer = Killer(session_directory)
    for number in itertools.count(1):
        for server in pair.nodes:
            as_server("rm", "-rf", server.data, *server.directory.glob("data.*"))
            as_server("cp", "-a", server.directory / "before", server.data)
        new.start()
        step = killer.recover(old, new, f"{number} *")
        if step is None:
            break
        print("killed after", step)
        assert not boots_as_primary(old)
        assert way == "empty" or own_files(old) == files
        run("recover", variables(old, new))
        assert_recovered(old, new, files)
        end(old)
        new.stop(signal.SIGQUIT)
    assert number > 15


def test_a_full_disk_beside_the_data_directory_leaves_the_files_whole(pair):
    old, new = pair.nodes
    files = own_files(old)
    fail_over(pair)
    parent = old.directory / "small"
    as_server("mkdir", "-p", parent / "data")
    with small_disk(parent, "40m"), small_disk(parent / "data", "300m"):
        subprocess.run(["cp", "-aT", old.data, parent / "data"], check=True)
        shutil.rmtree(old.data)
        old.data.symlink_to(parent / "data")
        filler = fill(parent, leaving=16384)
        assert "could not save the WAL" in run("recover", variables(old, new), 1)
        assert not boots_as_primary(old) and own_files(old) == files
        assert sorted(path.name for path in parent.iterdir()) == ["data", "filler"]
        filler.unlink()
        run("recover", variables(old, new))
        assert_recovered(old, new, files)
        # A standby has no WAL to save, so its recovery needs no room there.
        end(old, signal.SIGINT)
        fill(parent, leaving=16384)
        run("recover", variables(old, new))
        assert_recovered(old, new, files)
        end(old)


@pytest.mark.long
@pytest.mark.parametrize("room", [0, 8192, 4 << 20])
def test_a_full_data_disk_leaves_the_files_whole(pair, room):
    old, new = pair.nodes
    files = own_files(old)
    fail_over(pair)
    with small_disk(old.data, "300m"):
        filler = fill(old.data, leaving=room)
        run("recover", variables(old, new), 1)
        assert own_files(old) == files
        filler.unlink()
        assert not boots_as_primary(old)
        run("recover", variables(old, new))
        assert_recovered(old, new, files)
        end(old)


@pytest.mark.long
def test_the_data_is_not_moved_under_a_process_that_has_outlived_its_postmaster(pair):
    old, new = pair.nodes
    with old.connect() as session:
        orphan = session.info.backend_pid
        new.query("SELECT pg_promote()")
        new.query("CHECKPOINT")
        os.kill(orphan, signal.SIGSTOP)
        try:
            old.stop(signal.SIGKILL)
            assert "processes are still running" in run("recover", variables(old, new), 1)
            assert (old.data / "global" / "pg_control").exists()
        finally:
            os.kill(orphan, signal.SIGKILL)


@pytest.mark.long
def test_a_recovery_that_an_earlier_version_began_is_finished(pair):
    """That version moved the server's own files beside the data directory, where pg_rewind then put the primary's."""
    old, new = pair.nodes
    files = own_files(old)
    fail_over(pair)
    former = old.directory / "data.recovery"
    environment = variables(old, new)
    write(former / "node", f"{environment['PGBALANCER_SYSTEM_IDENTIFIER']} {old.port}\n")
    as_server("mkdir", former / "files")
    as_server("touch", former / "changed")
    names = [path.name for path in old.data.glob("*.conf")] + ["postmaster.opts", "log", ".hidden"]
    as_server("mv", "-t", former / "files", *(old.data / name for name in names))
    as_server("cp", new.data / "postgresql.conf", new.data / "postgresql.auto.conf", old.data)
    assert "an earlier recovery was interrupted" in run("recover", environment)
    assert_recovered(old, new, files)
