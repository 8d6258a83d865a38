"""event_command, and the tag failover_priority."""

import os
import signal

import pytest

from support.moving_cluster import await_outcome, await_successor, await_writes, end, status_of
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

NOTE = "echo $PGBALANCER_EVENT $PGBALANCER_NODE_NUMBER $PGBALANCER_OLD_PRIMARY_NUMBER >>"


def await_events(path, count: int) -> list[str]:
    await_condition(lambda: path.exists() and len(path.read_text().splitlines()) >= count, 30, f"{count} events")
    return path.read_text().splitlines()


def test_a_hanging_command_delays_nothing_and_misses_nothing(moving, guard, tmp_path):
    events, gate = tmp_path / "events", tmp_path / "gate"
    os.mkfifo(gate)
    balancer = guard(event_command=f"[ -e {events} ] || cat {gate}; env >{tmp_path}/$PGBALANCER_EVENT; {NOTE} {events}; false",
                     backend_tags2="nofailover")  # fmt: skip
    moving.nodes[2].stop()
    await_condition(lambda: status_of(balancer, 2) == "down")
    moving.nodes[2].start()
    await_condition(lambda: status_of(balancer, 2) == "up", 30)
    end(moving.nodes[0], signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    assert not events.exists()
    gate.write_text("go")
    assert await_events(events, 4) == ["node_down 2", "node_up 2", "node_down 0", "failover 1 0"]
    variables = (tmp_path / "failover").read_text()
    assert f"PGBALANCER_PRIMARY_PORT={moving.nodes[1].port}\n" in variables
    assert "PGBALANCER_EVENT_MESSAGE=failover succeeded: " in variables
    assert "event_command for node_up ended with exit code 1" in balancer.log_text()


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_a_switchover_is_reported_once_and_loses_no_node(moving, guards, tmp_path, count):
    events = tmp_path / "events"
    balancers = guards(count, event_command=f"{NOTE} {events}", switchover_via_sql="on")
    await_writes(balancers[0])
    assert balancers[0].command("ctl", "promote", "1").returncode == 0
    assert await_events(events, 1) == ["switchover 1 0"]
    await_condition(lambda: all(status_of(balancer, 0) == "up" for balancer in balancers), 30)
    moving.nodes[2].stop()
    assert await_events(events, 1 + count) == ["switchover 1 0"] + count * ["node_down 2"]


def test_a_failed_failover_is_reported_once_and_a_slow_command_is_ended(moving, guard, tmp_path):
    events = tmp_path / "events"
    balancer = guard(event_command=f"{NOTE} {events}; sleep 100", failover_command="false", failover_command_timeout="1s")
    await_writes(balancer)
    moving.primary.kill()
    assert await_outcome(balancer, "failover", 2).startswith("failed")
    moving.nodes[2].stop()
    assert [line.split()[0] for line in await_events(events, 3)] == ["node_down", "failover_failed", "node_down"]
    assert "did not finish within 1000 ms" in balancer.log_text()


def test_priority_counts_before_weight_and_after_wal(moving, guard):
    balancer = guard(backend_weight1=100, backend_tags0="failover_priority", backend_tags1="failover_priority=high",
                     backend_tags2="failover_priority=2")  # fmt: skip
    await_successor(balancer, 2)
    moving.nodes[2].query("ALTER SYSTEM SET primary_conninfo = ''")
    moving.nodes[2].reload()
    moving.await_roles("primary", "standby", "lost")
    await_writes(balancer)
    moving.primary.stop()
    await_outcome(balancer, "failover")
    assert moving.roles()[1] == "primary"
