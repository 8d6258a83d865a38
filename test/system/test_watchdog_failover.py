"""The primary and the pgbalancer that leads are lost together, or the leader in the middle of its work: there is one promotion, all
say the same, and no acknowledged commit is lost.
"""

import signal

import pytest

from support.lab.leader import Leader
from support.moving_cluster import pid_in

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(300)]


def test_the_primary_and_the_leader_are_killed_together(laboratory):
    lab = laboratory(3)
    lab.lead(2)
    with lab.writing() as writers:
        writers.await_success()
        lab.balancers[2].signal(signal.SIGKILL)
        lab.servers[0].kill()
        writers.await_success(0, 1, deadline=40)
        lab.balancers[2].kill()
        lab.balancers[2].start()
        writers.await_success()
        assert lab.await_unity() in (1, 2)
    lab.judge(writers, promoted=1)


def test_a_machine_is_lost_with_the_primary_and_the_leader(laboratory):
    lab = laboratory(3)
    lab.lead(0)
    with lab.writing() as writers:
        writers.await_success()
        lab.hosts[0].lose_power()
        writers.await_success(1, 2, deadline=40)
        lab.hosts[0].power_up()
        writers.await_success()
        assert lab.await_unity() in (1, 2)
    lab.judge(writers, promoted=1)


FAILOVER_STEPS = [
    "is down, primary",
    "failover begins",
    "asking the standbys",
    "promoting node",
    "pointing the other standbys",
    "the primary is now: 10.",
    "failover succeeded",
]


@pytest.mark.long
@pytest.mark.parametrize("step", FAILOVER_STEPS)
def test_the_leader_dies_during_a_failover(laboratory, step):
    lab = laboratory(3)
    with lab.writing() as writers:
        writers.await_success()
        leader = Leader(lab)
        lab.servers[0].kill()
        leader.strike_at(step)
        writers.await_success(*(set(lab.balancers) - {leader.station}), deadline=60)
        leader.balancer.start()
        writers.await_success()
        lab.await_unity()
    lab.judge(writers, promoted=1)


SWITCHOVER_STEPS = [
    "switchover begins",
    "preparing node",
    "waiting for transactions to end",
    "stopping node",
    "promoting node",
    "the primary is now: 10.",
    "switchover succeeded",
]


@pytest.mark.long
@pytest.mark.parametrize("step", SWITCHOVER_STEPS)
def test_the_leader_dies_during_a_switchover(laboratory, step):
    """Either it has happened, or the old primary goes on; or that was stopped already and is replaced."""
    lab = laboratory(3)
    with lab.writing() as writers:
        writers.await_success()
        leader = Leader(lab)
        assert lab.balancers[0].command("ctl", "promote", "1").returncode == 0
        leader.strike_at(step)
        writers.await_success(*(set(lab.balancers) - {leader.station}), deadline=60)
        leader.balancer.start()
        writers.await_success()
        lab.await_unity()
        assert all(pid_in(server) for server in lab.servers.values())
    lab.judge(writers)
    assert len(lab.promotions()) <= 1
