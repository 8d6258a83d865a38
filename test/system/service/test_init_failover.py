"""`pgbalancer init` says that it turns automatic failover on, asks at a terminal, and can leave it off."""

import contextlib
import os
import pty
import re
import signal
import subprocess

import pytest
from psycopg.rows import dict_row

from support.guarded_cluster import SUPERUSER_PASSWORD, GuardedCluster
from support.moving_cluster import end
from support.paths import ROOT, postgres_program
from support.postgres import HOST
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

QUESTION = "Continue? [y/N] "
PROMISE = "If the primary is down for 3 s, or silent for 8 s, pgbalancer promotes a standby by itself."


def init_at_terminal(installation, *arguments: str, typed: str) -> tuple[int, str]:
    """The exit code, and what the terminal has shown. `typed` is the answer to a question."""
    ours, theirs = pty.openpty()
    argv = [installation.program, "init", f"--directory={installation.directory}", "--no-start", *arguments]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")} | {"PGPASSWORD": SUPERUSER_PASSWORD}
    with subprocess.Popen(argv, stdin=theirs, stdout=theirs, stderr=theirs, env=environment) as process:
        os.close(theirs)
        shown = b""
        with contextlib.suppress(OSError):  # how a terminal ends on Linux
            while part := os.read(ours, 1000):
                shown += part
                if shown.endswith(QUESTION.encode()):
                    os.write(ours, typed.encode())
        os.close(ours)
    return process.returncode, shown.decode()


def roles(servers, prefix: str) -> dict[str, bool]:
    """For each role, whether it is a superuser."""
    return dict(servers.primary.query(f"SELECT rolname::text, rolsuper FROM pg_roles WHERE starts_with(rolname, '{prefix}')"))


def forecast(installation) -> str:
    return installation.run("ctl", "forecast").stdout


def reads_reach_a_standby(installation) -> bool:
    installation.query("SELECT 1", autocommit=True)
    nodes = installation.query("SHOW POOL_NODES", autocommit=True, row_factory=dict_row)
    return any(node["role"] == "standby" and int(node["select_cnt"]) > 0 for node in nodes)


@pytest.mark.parametrize("typed", ["n\n", "\n", "\x04"], ids=["no", "enter", "end_of_input"])
def test_without_consent_nothing_is_changed(installation, servers, typed):
    code, shown = init_at_terminal(installation, "--role=declined", servers.uri(), typed=typed)
    before, _, after = shown.partition(QUESTION)
    assert code == 1 and PROMISE in before and "superuser declined_admin" in before and "--no-failover" in after, shown
    assert roles(servers, "declined") == {}
    assert installation.conf.read_text() == installation.by_hand and list(installation.directory.iterdir()) == [installation.conf]


def test_the_question_is_asked_once(installation, servers):
    code, shown = init_at_terminal(installation, "--role=agreed", servers.uri(), typed="Yes\n")
    assert code == 0 and QUESTION in shown, shown
    assert roles(servers, "agreed") == {"agreed": False, "agreed_admin": True}
    code, shown = init_at_terminal(installation, servers.uri(), typed="n\n")
    assert code == 0 and QUESTION not in shown and PROMISE in shown, shown


@pytest.mark.parametrize("option", ["--yes", "--no-failover"])
def test_an_option_answers_the_question(installation, servers, option):
    code, shown = init_at_terminal(installation, option, "--role=decided", servers.uri(), typed="n\n")
    assert code == 0 and QUESTION not in shown and (PROMISE in shown) == (option == "--yes"), shown


def test_without_a_terminal_failover_is_announced_with_what_it_can_lose(installation, servers):
    done = installation.init("--no-start", "--role=scripted", servers.uri())
    assert done.returncode == 0 and PROMISE in done.stdout and "every acknowledged commit" in done.stdout, done.stdout + done.stderr
    written = installation.conf.read_text()
    for choice, told in ("", "up to 16 MB"), ("failover_require_lag_below = 0\n", "any amount of WAL"):
        chosen = written + "synchronous_mode = off\n" + choice
        installation.conf.write_text(chosen)
        assert told in installation.init("--no-start", servers.uri()).stdout and installation.conf.read_text() == chosen


def test_without_failover_there_is_no_superuser_and_no_promotion(installation, session_directory):
    servers = GuardedCluster(session_directory)
    try:
        standby = servers.standbys[0]
        end(standby, signal.SIGINT)
        installation.conf.write_text(installation.by_hand + "failover_confirm_time = 0\n")
        done = installation.init("--no-start", "--no-failover", "--role=modest", servers.uri())
        assert done.returncode == 0 and "never promotes" in done.stdout, done.stdout + done.stderr
        # A later run adds the standby, and leaves failover off.
        standby.start()
        servers.await_replay()
        again = installation.init(servers.uri())
        assert again.returncode == 0 and "never promotes" in again.stdout and "prevents" not in again.stdout, again.stdout
        written = installation.conf.read_text()
        installation.conf.write_text(re.sub(r"(?m)^(health_check_password|auth_password) .*", r"\1 = rotated", written))
        assert installation.init(servers.uri()).returncode == 0
        assert roles(servers, "modest") == {"modest": False} and roles(servers, "pgbalancer") == {}
        assert "cluster_admin" not in written and "_command" not in written and written.count("= 'DISALLOW_TO_FAILOVER'") == 2
        checked = installation.run("check", "--online")
        assert checked.returncode == 0 and checked.stderr == "", checked.stderr
        await_condition(lambda: reads_reach_a_standby(installation), 30, "the standby gets reads")
        assert "automatic failover is off" in forecast(installation) and "checked yet" not in forecast(installation)
        end(servers.primary, signal.SIGINT)
        await_condition(lambda: " down " in installation.run("ctl", "nodes").stdout, 30, "the primary is down")
        assert "would not be replaced" in forecast(installation) and standby.scalar("SELECT pg_is_in_recovery()")
    finally:
        servers.stop()


def test_failover_can_be_turned_off_and_on_later(installation, servers):
    assert installation.init("--role=later", servers.uri()).returncode == 0
    await_condition(lambda: "node 1 would be promoted" in forecast(installation), 30, "failover is on")
    on = installation.conf.read_text()
    assert installation.init("--no-failover").returncode == 0
    await_condition(lambda: "no standby would be promoted" in forecast(installation), 30, "failover is off")
    installation.conf.write_text(on + "backend_flag1 = ALLOW_TO_FAILOVER\n")
    refused = installation.init("--no-failover")
    assert refused.returncode == 1 and "backend_flag1" in refused.stderr
    assert installation.init().returncode == 0
    await_condition(lambda: "node 1 would be promoted" in forecast(installation), 30, "failover is on again")


def test_the_printed_sql_needs_no_superuser_role_without_failover(installation, servers):
    uri = f"postgresql://{HOST}:{servers.primary.port},{HOST}:{servers.standbys[0].port}"
    printed = installation.init("--print-sql", "--no-failover", "--role=asked", uri, password=None)
    assert printed.returncode == 0 and "SUPERUSER" not in printed.stdout, printed.stderr
    psql = [postgres_program("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-d", servers.primary_conninfo()]
    subprocess.run(psql, input=printed.stdout, text=True, check=True, capture_output=True)
    done = installation.init(password=None)
    assert done.returncode == 0 and installation.query("SELECT current_user") == [("app",)], done.stderr
    assert roles(servers, "asked") == {"asked": False}


@pytest.mark.long
def test_the_first_hour_needs_no_superuser_role_and_can_be_undone(installation, session_directory):
    page = (ROOT / "doc" / "FIRST_HOUR.md").read_text()
    servers = GuardedCluster(session_directory)
    try:
        assert installation.init("--no-failover", servers.uri()).returncode == 0
        assert roles(servers, "pgbalancer") == {"pgbalancer": False}
        commands = re.findall(r"(?:^ +|`)(bctl [^`\n]*|pgbalancer check[^`\n]*)", page, re.M)
        assert len(commands) == 10 and commands[-1] == "bctl stop"
        for program, *arguments in map(str.split, commands):
            assert installation.query("SELECT current_user") == [("app",)]
            subprocess.run([installation.program.parent / program, "-f", installation.conf, *arguments], check=True, timeout=60)
        await_condition(lambda: installation.run("status").returncode == 3)
        servers.primary.query(page.split("```sql")[1].strip("`\n"))
        assert roles(servers, "pgbalancer") == {}
    finally:
        servers.stop()
