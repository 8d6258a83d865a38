"""Maintenance mode: nobody is promoted unless an operator asks for it, and everybody else notices nothing."""

import signal
import time

import pytest

from support.moving_cluster import (
    await_obstacle,
    await_outcome,
    await_writes,
    end,
    outcomes,
    primary_of,
    status_of,
)
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

WITHHELD = "no failover: the primary is lost, but maintenance mode is on"


def ctl(balancer, *words: str) -> str:
    done = balancer.command("ctl", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def await_withheld(balancer, times: int = 1) -> None:
    await_condition(lambda: balancer.log_text().count(WITHHELD) == times, 20, "a failover would be due")


def test_a_lost_primary_is_replaced_when_maintenance_ends(moving, guard):
    """Not before, whoever ends pgbalancer meanwhile and however."""
    balancer = guard(startup_grace="1s")
    assert "on since" in ctl(balancer, "maintenance", "on")
    await_obstacle(balancer, "maintenance mode is on")
    await_writes(balancer)
    end(moving.nodes[0], signal.SIGKILL)
    await_withheld(balancer)
    assert status_of(balancer, 0) == "down" and "maintenance: on since" in balancer.command("status").stdout
    assert "maintenance" in RestClient(balancer.rest_port).get("/api/v1/health").json["reason"]
    balancer.kill()
    balancer.launch()
    await_withheld(balancer, 2)
    assert "on since" in ctl(balancer, "maintenance") and "maintenance: on" in ctl(balancer, "nodes")
    assert moving.roles() == ["down", "lost", "lost"] and not outcomes(balancer, "failover")
    assert ctl(balancer, "maintenance", "off") == "maintenance: off\n"
    await_writes(balancer)
    assert await_outcome(balancer, "failover").startswith("succeeded")


def test_standbys_are_read_while_there_is_no_primary(moving, guard):
    """By who has seen nothing that they lack, whether he was there before or comes now."""
    balancer = guard(num_init_children=1, failover_hold_timeout="2s", sr_check_period="200ms")
    ctl(balancer, "maintenance", "on")
    question = "SELECT count(*) FROM written"
    with balancer.connect(dbname="postgres") as reader:
        route = f"EXPLAIN ROUTE /*+ pgbalancer: standby */ {question}"
        await_condition(lambda: reader.execute(question) and reader.execute(route).fetchone()[3] == "standby")
        end(moving.nodes[0], signal.SIGKILL)
        await_withheld(balancer)
        with balancer.connect(dbname="postgres") as newcomer:
            ended = time.monotonic() + 2  # what was known of the standbys was forgotten within a second
            while time.monotonic() < ended:
                for client in reader, newcomer:
                    assert client.execute(question).fetchone() == (0,)


def with_new_primary(moving, guard):
    """Maintenance is on, the primary was lost, and an operator has had node 1 promoted."""
    balancer = guard()
    ctl(balancer, "maintenance", "on")
    end(moving.nodes[0], signal.SIGKILL)
    await_withheld(balancer)
    ctl(balancer, "promote", "1")
    return balancer


def test_a_new_primary_that_is_lost_at_once_is_a_loss_of_its_own(moving, guard):
    balancer = with_new_primary(moving, guard)
    await_condition(lambda: primary_of(balancer) == 1)
    end(moving.nodes[1], signal.SIGKILL)
    await_withheld(balancer, 2)


def test_in_maintenance_the_primary_is_whom_operators_make_it(moving, guard):
    """By pgbalancer or behind its back."""
    balancer = with_new_primary(moving, guard)
    await_writes(balancer)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    moving.await_roles("down", "primary", "standby")
    moving.await_same_rows("written")  # or else PostgreSQL may panic when the last one is promoted
    end(moving.nodes[1], signal.SIGKILL)
    await_withheld(balancer, 2)
    moving.nodes[2].query("SELECT pg_promote()")
    await_writes(balancer)
    assert primary_of(balancer) == 2 and len(outcomes(balancer, "failover")) == 1


@pytest.mark.long
def test_in_maintenance_no_standby_is_told_whom_to_follow(moving, guard):
    balancer = guard()
    ctl(balancer, "maintenance", "on")
    end(moving.nodes[0], signal.SIGKILL)
    await_withheld(balancer)
    moving.nodes[2].query("SELECT pg_promote()")
    await_condition(lambda: status_of(balancer, 1) == "quarantined", 30, "its timeline has ended")
    assert moving.roles() == ["down", "lost", "primary"]
    ctl(balancer, "maintenance", "off")
    moving.await_roles("down", "standby", "primary")


@pytest.mark.long
def test_a_primary_that_comes_back_as_maintenance_ends_is_waited_for(moving, guard):
    balancer = guard(failover_confirm_time="4s")
    ctl(balancer, "maintenance", "on")
    end(moving.nodes[0], signal.SIGINT)
    await_withheld(balancer)
    ctl(balancer, "maintenance", "off")
    moving.nodes[0].start()
    await_writes(balancer)
    assert primary_of(balancer) == 0 and not outcomes(balancer, "failover")


@pytest.mark.long
def test_a_failover_that_is_under_way_goes_on(moving, guard, tmp_path):
    begun, may_end = tmp_path / "begun", tmp_path / "may_end"
    wait = f"touch {begun}; until [ -e {may_end} ]; do sleep 0.05; done"
    balancer = guard(failover_command=f"{wait}; psql -h 127.0.0.1 -p %r -c 'SELECT pg_promote()'")
    end(moving.nodes[0], signal.SIGKILL)
    await_condition(begun.exists, 30)
    assert "in progress will still finish" in ctl(balancer, "maintenance", "on")
    may_end.touch()
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
