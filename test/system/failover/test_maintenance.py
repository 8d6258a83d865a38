"""Maintenance mode: no standby is promoted unless an operator asks for it, and clients notice nothing."""

import signal
import time

import pytest

from support.inspection import ctl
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


def await_withheld(balancer, times: int = 1) -> None:
    await_condition(lambda: balancer.log_text().count(WITHHELD) == times, 20, "a failover would be due")


def test_a_lost_primary_is_replaced_when_maintenance_ends(moving, guard):
    """Not before, even if pgbalancer is stopped or killed meanwhile."""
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
    """By old and new sessions, unless a session has seen data that the standbys lack."""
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
    ctl(balancer, "promote", "1", "--yes")
    return balancer


def test_a_new_primary_that_is_lost_at_once_counts_as_a_new_loss(moving, guard):
    balancer = with_new_primary(moving, guard)
    await_condition(lambda: primary_of(balancer) == 1)
    end(moving.nodes[1], signal.SIGKILL)
    await_withheld(balancer, 2)


def test_in_maintenance_pgbalancer_follows_the_operators_promotion(moving, guard):
    """The promotion is made through pgbalancer or directly at the server."""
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
def test_in_maintenance_no_standby_is_repointed(moving, guard):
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
