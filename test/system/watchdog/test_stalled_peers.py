"""The answer to a change of parameters names every pgbalancer that has not applied it."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from support import processes
from support.peers import Peers
from support.rest_client import RestClient

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def peers(session_directory, cluster):
    peers = Peers(session_directory, cluster)
    peers.start()
    yield peers
    peers.stop()


def change(balancer) -> tuple[int, list[int]]:
    """Returns the exit code, and the members that the answer names."""
    done = balancer.command("ctl", "set", "client_idle_limit=77")
    return done.returncode, [int(number) for number in re.findall(r"pgbalancer (\d) \(", done.stdout + done.stderr)]


@pytest.mark.parametrize("stalls, count", [("supervisor", 1), ("everything", 1), ("worker", 2)])
def test_stalled_members_are_named(peers, stalls, count):
    leader = peers.await_leader()
    stalled = [number for number in range(3) if number != leader][:count]
    with ExitStack() as stack:
        for member in (peers.balancers[number] for number in stalled):
            everything = [member.pid, *processes.children(member.pid)]
            for pid in {"supervisor": [member.pid], "everything": everything, "worker": member.worker_pids()}[stalls]:
                stack.enter_context(processes.stopped(pid))
        assert change(peers.balancers[leader]) == (1, stalled)
        assert change(peers.balancers[leader]) == (1, stalled), "also when the request is repeated"
    peers.wait_for(lambda: change(peers.balancers[leader]) == (0, []), 20, "all have applied the change")


def test_a_leader_that_loses_its_majority_during_the_change_reports_no_success(peers):
    leader = peers.balancers[peers.await_leader()]
    others = [member for member in peers.balancers if member is not leader]
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        for member in others:
            stack.enter_context(processes.stopped(member.pid))
        with processes.stopped(leader.worker_pids()[0]):  # delays the end of the reload
            answer = threads.submit(change, leader)
            peers.wait_for(lambda: "client_idle_limit changes" in leader.log_text(), 20, "the reload has begun")
            for pid in [pid for member in others for pid in processes.children(member.pid)]:
                stack.enter_context(processes.stopped(pid))
            peers.wait_for(lambda: RestClient(leader.rest_port).get("/api/v1/watchdog").json["leader_id"] is None, 20, "no member leads")
        assert answer.result()[0] == 1


def test_a_member_that_is_shut_down_is_named(peers):
    leader = peers.await_leader()
    absent, asked = (leader + 1) % 3, (leader + 2) % 3
    peers.balancers[absent].stop()
    assert change(peers.balancers[asked]) == (0, [absent])
