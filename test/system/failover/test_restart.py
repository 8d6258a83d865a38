"""Restarts of a server, at once or scheduled, and scheduled switchovers, with real servers and clients."""

from datetime import datetime, timedelta, timezone

import pytest

from support.inspection import ctl, time_after_commands
from support.moving_cluster import (
    await_outcome,
    await_writes,
    data_directories,
    end,
    outcomes,
    pid_in,
    primary_of,
    restarting,
    status_of,
    writes,
)
from support.waiting import await_condition
from support.writers import SCHEMA, Readers, Writers

pytestmark = pytest.mark.pooler_only


def refusal(balancer, *arguments: str) -> str:
    done = balancer.command("ctl", *arguments)
    assert done.returncode == 1, done.stdout
    return done.stderr


def soon(seconds: int) -> str:
    return (datetime.now(timezone.utc) + timedelta(seconds=seconds)).isoformat(timespec="seconds")


def await_event(balancer, words: str) -> None:
    await_condition(lambda: words in balancer.command("ctl", "history").stdout, 20, f"an event says: {words}")


@pytest.mark.parametrize("node", [0, 1], ids=["primary", "standby"])
def test_clients_work_through_a_restart(moving, guard, node):
    moving.primary.query("CREATE DATABASE bank OWNER app")
    moving.primary.query(SCHEMA, dbname="bank", user="app")
    moving.await_replay()
    balancer = guard(**restarting(moving), health_check_period="200ms", auto_failback="off")
    before = pid_in(moving.nodes[node])
    with Writers(balancer, "bank", 4, pause=0.01) as writers, Readers(balancer, "bank", 4, pause=0.01) as readers:
        readers.await_done()
        ctl(balancer, "restart", str(node))
        assert await_outcome(balancer, "restart").startswith("succeeded")
        writers.await_done()
        readers.await_done()
    assert (writers.failures, readers.failures) == ([], [])
    writers.check_books(moving.primary)
    assert pid_in(moving.nodes[node]) not in (before, None)
    await_condition(lambda: [status_of(balancer, n) for n in range(3)] == ["up"] * 3, 20, "all are used")
    assert primary_of(balancer) == 0 and not outcomes(balancer, "failover")


def test_a_conditional_restart_runs_only_if_its_condition_holds(moving, guard):
    balancer = guard(**restarting(moving))
    before = pid_in(moving.nodes[1])
    for number, (condition, why) in enumerate(
        {
            ("--if-pending",): "no parameter change is waiting",
            ("--if-role", "primary"): "not a primary",
            ("--if-older-than", "13.1"): "not older than 13.1",
        }.items(),
        1,
    ):
        ctl(balancer, "restart", "1", *condition)
        assert why in await_outcome(balancer, "restart", number)
    assert pid_in(moving.nodes[1]) == before
    with open(moving.nodes[1].data / "postgresql.conf", "r+") as conf:
        end = conf.seek(0, 2)
        conf.write("\nwork_men = 1\n")
        conf.flush()
        ctl(balancer, "restart", "1")
        assert "unrecognized configuration parameter work_men" in await_outcome(balancer, "restart", 4)
        conf.truncate(end)
    moving.nodes[1].query("ALTER SYSTEM SET track_activity_query_size = 2048")
    moving.nodes[1].query("SELECT pg_reload_conf()")
    await_condition(lambda: moving.nodes[1].scalar("SELECT count(*) FROM pg_settings WHERE pending_restart") == 1)
    ctl(balancer, "restart", "1", "--if-pending", "--if-role", "standby", "--if-older-than", "99")
    assert await_outcome(balancer, "restart", 5).startswith("succeeded")
    assert moving.nodes[1].scalar("SHOW track_activity_query_size") == "2kB"


def test_a_primary_that_does_not_come_back_is_replaced(moving, guard):
    balancer = guard(restart_command="kill -INT $(head -n 1 %D/postmaster.pid)", **data_directories(moving))
    ctl(balancer, "restart", "0", "--timeout", "2")
    assert "does not accept connections after the restart" in await_outcome(balancer, "restart")
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)


def test_a_primary_that_comes_back_as_a_standby_fails_the_restart(moving, guard):
    settings = restarting(moving)
    balancer = guard(**settings | {"restart_command": "touch %D/standby.signal; " + settings["restart_command"]}, startup_grace="1s")
    assert writes(balancer)
    ctl(balancer, "restart", "0", "--timeout", "60")
    outcome = await_outcome(balancer, "restart")
    assert outcome.startswith("failed") and "was the primary, and has come back as a standby" in outcome, outcome
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    assert moving.roles().count("primary") == 1
    assert moving.nodes[primary_of(balancer)].scalar("SELECT count(*) FROM written") == 2


@pytest.mark.long
def test_a_command_that_restarts_nothing_is_reported(moving, guard):
    balancer = guard(restart_command="true")
    ctl(balancer, "restart", "0")
    assert "was not restarted" in await_outcome(balancer, "restart")
    assert writes(balancer) and not outcomes(balancer, "failover")


@pytest.mark.long
def test_a_primary_is_lost_while_a_standby_restarts(moving, guard):
    settings = restarting(moving)
    balancer = guard(**settings | {"restart_command": "sleep 1; " + settings["restart_command"]})
    ctl(balancer, "restart", "1")
    await_condition(lambda: "restarting node 1" in balancer.log_text())
    end(moving.nodes[0])
    assert "canceled, because the primary was lost" in await_outcome(balancer, "restart")
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    await_condition(lambda: sorted(moving.roles()) == ["down", "primary", "standby"], 30)


def test_a_transaction_that_does_not_end_fails_the_restart(moving, guard):
    balancer = guard(**restarting(moving), switchover_drain_timeout="300ms")
    with balancer.connect(dbname="postgres", autocommit=False) as client:
        client.execute("INSERT INTO written VALUES (1)")
        ctl(balancer, "restart", "0")
        assert "switchover_drain_timeout" in await_outcome(balancer, "restart")
        client.execute("INSERT INTO written VALUES (2)")
    assert writes(balancer)


def test_an_idle_standby_needs_no_time_to_drain(moving, guard):
    balancer = guard(**restarting(moving), switchover_drain_timeout="0")
    ctl(balancer, "restart", "1")
    assert await_outcome(balancer, "restart").startswith("succeeded")


def scheduled(balancer) -> list[list[str]]:
    """Number, operation and node of what is to be done later, the next first."""
    return [line.split()[:3] for line in ctl(balancer, "schedules").splitlines()[1:]]


def test_a_switchover_at_its_time_and_one_that_was_missed(moving, guard):
    balancer = guard(**restarting(moving), switchover_via_sql="on")
    assert "is in the past" in refusal(balancer, "promote", "1", "--at", soon(-9))
    ctl(balancer, "promote", "2", "--at", soon(3600))
    due = time_after_commands(balancer, 2)
    assert "replacing a switchover from node 0 to node 2" in ctl(balancer, "promote", "1", "--at", due.isoformat())
    assert [operation for _, operation, _ in scheduled(balancer)] == ["switchover"]
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    assert scheduled(balancer) == []

    ctl(balancer, "restart", "2", "--at", soon(3600), "--if-pending")
    assert "already a restart of node 2" in refusal(balancer, "restart", "2", "--at", soon(7200))
    missed = time_after_commands(balancer, 1)
    ctl(balancer, "promote", "0", "--at", missed.isoformat())
    balancer.stop()
    await_condition(lambda: datetime.now(timezone.utc) > missed, 60)
    balancer.start()
    await_event(balancer, "skipped: a switchover from node 1 to node 0")
    await_condition(lambda: primary_of(balancer) == 1)
    assert len(outcomes(balancer, "switchover")) == 1
    [(number, operation, node)] = scheduled(balancer)
    assert (operation, node) == ("restart", "2")
    ctl(balancer, "unschedule", number)
    assert scheduled(balancer) == []
    assert "no schedule" in refusal(balancer, "unschedule", number)
