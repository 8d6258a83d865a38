"""A crash of any of pgbalancer's processes is logged, so that the tests and an operator notice it."""

import contextlib
import os
import signal

import pytest

from support import crashes
from support.upgrades import install, relay_pids, upgrade
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def test_a_crashed_worker_is_found_and_a_killed_one_is_not(make_balancer):
    balancer = make_balancer()
    killed, crashed = balancer.worker_pids()
    os.kill(killed, signal.SIGKILL)
    await_condition(lambda: "was killed by signal 9" in balancer.log_text())
    assert crashes.found() == []
    os.kill(crashed, signal.SIGABRT)
    (line,) = await_condition(crashes.found)
    assert f"(PID {crashed}) was killed by signal 6" in line


def test_a_crashed_supervisor_is_found(make_balancer):
    balancer = make_balancer()
    balancer.signal(signal.SIGABRT)
    balancer.wait()
    assert crashes.found() == ["the supervisor was killed by signal 6"]


def test_a_crashed_daemon_is_found(make_balancer):
    balancer = make_balancer(start=False, num_init_children=1)
    balancer.write_conf(log_destination="file", log_file=balancer.directory / "pgbalancer.log")
    balancer.command()
    os.kill(int(balancer.pid_path.read_text().split()[0]), signal.SIGABRT)
    (line,) = await_condition(crashes.found)
    assert "lost the connection to the supervisor" in line


def test_a_crashed_daemon_named_pgbouncer_is_found(make_bouncer):
    bouncer = make_bouncer(start=False, workers=1, pidfile="own.pid", logfile="own.log")
    assert bouncer.run("-d", bouncer.ini_path).returncode == 0
    await_condition(lambda: "process up" in (bouncer.directory / "own.log").read_text())
    os.kill(int((bouncer.directory / "own.pid").read_text().split()[0]), signal.SIGABRT)
    (line,) = await_condition(crashes.found)
    assert "lost the connection to the supervisor" in line


def test_a_crash_during_a_shutdown_is_logged(make_balancer, dbname):
    balancer = make_balancer(log_min_messages="notice", num_init_children=1)
    with contextlib.closing(balancer.connect(dbname=dbname)) as session:
        session.execute("BEGIN")
        (worker,) = balancer.worker_pids()
        balancer.signal(signal.SIGTERM)
        await_condition(lambda: "shutdown started" in balancer.log_text())
        os.kill(worker, signal.SIGABRT)
        balancer.wait()
    (line,) = crashes.found()
    assert f"(PID {worker}) was killed by signal 6" in line


def test_the_crash_of_a_relay_is_logged(make_balancer, session_directory, authority, dbname):
    certificate, key = authority.sign("pgbalancer")
    program = install(session_directory.make("bin") / "pgbalancer")
    balancer = make_balancer(program=program, num_init_children=1, ssl="on", ssl_cert=certificate, ssl_key=key)
    with balancer.connect(dbname=dbname, sslmode="require"):
        upgrade(balancer)
        (relay,) = relay_pids(balancer)
        os.kill(relay, signal.SIGABRT)
        (line,) = await_condition(crashes.found)
        assert f"process {relay} was killed by signal 6" in line
