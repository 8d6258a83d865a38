"""Leadership changes during an operation, a server promotes late, or two operators contradict each other.

Each request happens once or not at all, all members agree, and no acknowledged commit is lost.
"""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.lab.leader import Leader
from support.moving_cluster import installed, outcomes, pid_in, role_of, worker_process
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(300)]


def hand_over(lab, leader: Leader) -> None:
    """To whoever can: an operation may have cost somebody the connection for a moment."""
    asked = lab.hosts[(leader.station + 1) % 3]
    await_condition(lambda: asked.bctl("watchdog", "transfer").code == 0, 10, "leadership is handed over")


@pytest.mark.parametrize("step", ["failover begins", pytest.param("promoting node", marks=pytest.mark.long)])
def test_leadership_is_handed_over_during_a_failover(laboratory, step):
    lab = laboratory(3)
    lab.lead(2)
    with lab.writing() as writers:
        writers.await_success()
        leader = Leader(lab)
        lab.servers[0].kill()
        leader.await_words(step)
        hand_over(lab, leader)
        writers.await_success(deadline=60)
        assert lab.await_unity() != 0
    lab.judge(writers, promoted=1)


@pytest.mark.parametrize(
    "step", ["switchover begins", "stopping node", pytest.param("promoting node", marks=pytest.mark.long)]
)
def test_leadership_is_handed_over_during_a_switchover(laboratory, step):
    lab = laboratory(3)
    with lab.writing() as writers:
        writers.await_success()
        leader = Leader(lab)
        assert lab.balancers[0].command("ctl", "promote", "1").returncode == 0
        leader.await_words(step)
        hand_over(lab, leader)
        writers.await_success(deadline=60)
        lab.await_unity()
    lab.judge(writers)
    assert len(lab.promotions()) <= 1


def test_leadership_is_handed_over_during_a_restart(laboratory):
    """Of the primary: it is down, and that is no reason to replace it."""
    lab = laboratory(3, restart_command=installed("restart_command"))
    with lab.writing() as writers:
        writers.await_success()
        leader = Leader(lab)
        before = pid_in(lab.servers[0])
        assert lab.balancers[0].command("ctl", "restart", "0").returncode == 0
        leader.await_words("restart_command: ")
        hand_over(lab, leader)
        await_condition(lambda: pid_in(lab.servers[0]) not in (None, before), 30, "the server is restarted")
        writers.await_success(deadline=60)
        assert lab.await_unity() == 0
    lab.judge(writers, promoted=0)


@pytest.mark.long
def test_a_server_is_late_with_its_promotion(laboratory):
    """The leader is lost after it has asked for the promotion. No other standby is promoted instead."""
    lab = laboratory(3)
    lab.lead(0)
    with lab.writing() as writers:
        writers.await_success()
        leader = Leader(lab)
        late = [worker_process(server, "startup") for server in (lab.servers[1], lab.servers[2])]
        for pid in late:
            os.kill(pid, signal.SIGSTOP)
        lab.servers[0].kill()
        leader.strike_at("promoting node")
        lab.await_leader(1, 2)
        for pid in late:
            os.kill(pid, signal.SIGCONT)
        writers.await_success(1, 2, deadline=60)
        leader.balancer.start()
        writers.await_success()
        lab.await_unity()
    lab.judge(writers, promoted=1)


KINDS = ("switchover", "restart", "recovery")
CONTRADICTIONS = {
    "two successors": (("promote", "1"), ("promote", "2")),
    "a successor that is restarted": (("promote", "1"), ("restart", "1")),
    "a successor that is recovered": (("promote", "1"), ("recover", "1", "--force")),
    "a primary that is restarted": (("promote", "2"), ("restart", "0")),
}


@pytest.mark.parametrize("requests", CONTRADICTIONS.values(), ids=CONTRADICTIONS)
def test_two_operators_contradict_each_other(laboratory, requests, tmp_path):
    """At two machines in the same moment: one is done, and the other is refused, with the reason.

    Until both have their answers, a file holds up the commands, and a transaction holds up the switchover.
    """
    gate = tmp_path / "open"
    commands = {name: f"until [ -e {gate} ]; do sleep 0.05; done; {installed(name)}" for name in ("restart_command", "recovery_command")}
    lab = laboratory(3, switchover_drain_timeout="60s", **commands)
    with lab.writing() as writers, ThreadPoolExecutor() as operators:
        writers.await_success()
        with lab.balancers[0].connect(dbname="postgres") as client, client.transaction():
            client.execute("SELECT txid_current()")
            asked = [operators.submit(lab.balancers[station].command, "ctl", *what) for station, what in enumerate(requests, 1)]
            answers = [answer.result() for answer in asked]
        gate.touch()
        assert sorted(answer.returncode for answer in answers) == [0, 1], answers
        refused = next(answer for answer in answers if answer.returncode != 0)
        # Once the first operation has taken the node out, the refusal names that.
        assert "is in progress" in refused.stdout + refused.stderr, refused
        # The command returns when the operation begins. A restart may not have stopped the server yet.
        await_condition(lambda: any(outcomes(one, kind) for one in lab.balancers.values() for kind in KINDS), 90, "the operation has ended")
        writers.await_success(deadline=60)
        lab.await_unity()
        await_condition(lambda: all(role_of(server) != "down" for server in lab.servers.values()), 30, "all servers are up")
    lab.judge(writers)
    assert len(lab.promotions()) <= 1
