"""A process is killed, or the primary fails, at each step of `pgbalancer upgrade`. No commit is lost, and the service goes on."""

import contextlib
import signal

import psycopg
import pytest

from support import frontend as fe
from support import processes
from support.moving_cluster import await_outcome, end
from support.raw_client import connected
from support.upgrades import start_upgrade, try_upgrade, upgrade
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(180)]

STEPS = "checking", "waiting", "holding", "handing over", "restoring"


class Reconnecting:
    """Clients that try again while pgbalancer is down."""

    def __init__(self, balancer):
        self._balancer = balancer

    def connect(self, **parameters):
        def attempt():
            with contextlib.suppress(psycopg.OperationalError):
                return self._balancer.connect(**parameters)

        return await_condition(attempt, 60)


def spin_until(condition):
    """Some steps last only milliseconds."""
    await_condition(lambda: any(condition() for _ in range(200)), 20, interval=0)


@contextlib.contextmanager
def upgrade_at(balancer, step):
    """Enters the block when an upgrade has reached that step. Afterwards, waits for the end of the command."""
    logged, workers = len(balancer.log_text()), set(balancer.worker_pids())
    with connected(balancer) as obstacle, connected(balancer) as probe:
        if step == "waiting":
            obstacle.rows("BEGIN; SELECT pg_sleep(1.1)")
        elif step == "holding":
            obstacle.rows("BEGIN; SELECT 1")

        def is_held():
            """The two clients take turns with an open transaction. For an old one, the upgrade would wait without a hold."""
            nonlocal obstacle, probe
            probe.send(fe.query("BEGIN; SELECT 1"))
            while not probe.is_silent(0.1):  # pgbalancer may answer the BEGIN, and hold only the SELECT
                if probe.receive().kind == b"Z":
                    obstacle.rows("COMMIT")
                    obstacle, probe = probe, obstacle
                    return False
            return True

        with start_upgrade(balancer, "-t", "20") as command:
            if step == "waiting":
                assert "the upgrade waits" in command.stdout.readline()
            elif step == "holding":
                spin_until(lambda: is_held() or command.poll() is not None)
            elif step == "restoring":
                spin_until(lambda: set(balancer.worker_pids()) - workers)
            else:
                spin_until(lambda: f"upgrade: {step}" in balancer.log_text()[logged:])
            yield
            obstacle.close()
            if step == "holding":
                probe.close()
            print(step, command.communicate(timeout=60)[0])
            assert command.returncode in (0, 1)


@pytest.fixture
def balancer(moving, guard):
    moving.primary.query(f"{SCHEMA}; GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
    for server in moving.nodes:
        server.set(synchronous_standby_names="ANY 1 (*)")
        server.query("SELECT pg_reload_conf()")
    return guard()


@pytest.mark.parametrize("victim", ["worker", "health", "supervisor"])
def test_no_commit_is_lost_if_a_process_is_killed(moving, balancer, victim):
    with Writers(Reconnecting(balancer), "postgres", 4, pause=0.005) as writers:
        for step in STEPS:
            writers.await_done()
            with upgrade_at(balancer, step):
                if victim == "supervisor":
                    balancer.kill()
                    balancer.start()  # as the service manager does
                else:
                    found = await_condition(lambda: [p for p in processes.children(balancer.pid) if victim in processes.command_line(p)])
                    processes.send_signal(found[-1], signal.SIGKILL)
            writers.await_done()
            await_condition(lambda: try_upgrade(balancer)[0] == 0, 30, "another upgrade succeeds")
    writers.check_books(moving.primary)
    assert victim != "health" or not writers.failures
    assert moving.roles() == ["primary", "standby", "standby"]


@pytest.mark.parametrize("step", STEPS)
def test_no_commit_is_lost_and_no_client_is_disconnected_if_the_primary_fails(moving, balancer, step):
    with Writers(balancer, "postgres", 4, pause=0.005) as writers:
        writers.await_done()
        with upgrade_at(balancer, step):
            end(moving.nodes[0], signal.SIGKILL)
        assert await_outcome(balancer, "failover", deadline=20).startswith("succeeded")
        writers.await_done()
    writers.check_promises(until=float("inf"))
    writers.check_books(moving.nodes[moving.roles().index("primary")])


def test_the_primary_stays_in_use_while_the_first_check_of_a_standby_hangs(moving, balancer):
    with Writers(balancer, "postgres", 4) as writers:
        writers.await_done()
        with processes.stopped(moving.nodes[2].pid):
            for _ in range(3):
                starts = balancer.log_text().count(" is serving on ")
                upgrade(balancer)
                await_condition(lambda: balancer.log_text().count(" is serving on ") > starts)
    assert "the primary is now: none" not in balancer.log_text() and not writers.failures
