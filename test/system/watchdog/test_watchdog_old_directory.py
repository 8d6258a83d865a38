"""A pgbalancer starts with an older copy of its work_dir, as after a restored snapshot, or with none."""

import shutil
import signal

import pytest

from support.bctl import Bctl
from support.peers import Peers
from support.rest_client import RestClient

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(120)]


@pytest.fixture
def make_peers(session_directory, cluster):
    made = []

    def make(count):
        made.append(Peers(session_directory, cluster, count))
        made[0].start()
        await_whole(made[0])
        return made[0]

    yield make
    for peers in made:
        peers.stop()


def ask(balancer, path: str) -> dict:
    return RestClient(balancer.rest_port).get(f"/api/v1/{path}").json


def await_whole(peers) -> None:
    def whole():
        told = [ask(balancer, "watchdog") for balancer in peers.balancers]
        assert all(one["writes"] and one["state"] in ("LEADER", "STANDBY") for one in told), told
        assert all(peer["votes"] for one in told for peer in one["nodes"]), told
        return len({one["revision"] for one in told}) == 1

    peers.wait_for(whole, 40, "all vote and accept writes")


def set_back(peers, balancer, signum: int) -> None:
    """Leaves it stopped, with a directory that lacks a change which it has acknowledged."""
    directory, copy = balancer.directory / "watchdog", balancer.directory / "copy"
    balancer.stop(signum)
    shutil.copytree(directory, copy)
    balancer.start()
    await_whole(peers)
    assert RestClient(balancer.rest_port).post("/api/v1/nodes/0/weight", {"weight": 7}).status == 200
    await_whole(peers)
    balancer.stop(signum)
    shutil.rmtree(directory)
    copy.rename(directory)


@pytest.mark.parametrize(
    "count, signum",
    [
        pytest.param(3, signal.SIGINT, id="stopped"),
        pytest.param(3, signal.SIGQUIT, id="killed", marks=pytest.mark.long),
        pytest.param(2, signal.SIGQUIT, id="one of two", marks=pytest.mark.long),
    ],
)
def test_the_member_catches_up_by_itself(make_peers, count, signum):
    peers = make_peers(count)
    restored = peers.balancers[(peers.await_leader() + 1) % count]
    set_back(peers, restored, signum)
    restored.launch()
    peers.wait_for(restored.serves, 20, "it has started")
    await_whole(peers)
    assert ask(restored, "nodes/0")["weight"] == 7


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_log_stays_short_and_absent_members_catch_up(make_peers):
    peers = make_peers(3)
    first = peers.await_leader()
    leader, absent, emptied = (peers.balancers[(first + step) % 3] for step in range(3))
    absent.stop(signal.SIGQUIT)
    api = RestClient(leader.rest_port)
    for weight in range(1, 2201):
        assert api.post("/api/v1/nodes/0/weight", {"weight": weight % 1000}).status == 200
    log = b"".join(file.read_bytes() for file in (leader.directory / "watchdog/log").iterdir())
    assert 1000 < log.count(b'"expect"') < 1500

    def start(balancer):
        balancer.launch()
        peers.wait_for(balancer.serves, 20, "it has started")

    start(absent)
    await_whole(peers)
    emptied.stop(signal.SIGQUIT)
    shutil.rmtree(emptied.directory / "watchdog")
    start(emptied)
    await_whole(peers)
    for balancer in peers.balancers:
        balancer.stop(signal.SIGQUIT)
    for balancer in peers.balancers:
        (balancer.directory / "watchdog/agreed").unlink()
        balancer.launch()
    peers.wait_for(lambda: all(balancer.serves() for balancer in peers.balancers), 20, "they have started")
    await_whole(peers)
    assert [ask(balancer, "nodes/0")["weight"] for balancer in peers.balancers] == [200] * 3


@pytest.mark.long
def test_the_member_says_why_it_waits_while_the_others_are_no_majority(make_peers):
    peers = make_peers(3)
    leader = peers.await_leader()
    restored, third = (peers.balancers[(leader + step) % 3] for step in (1, 2))
    set_back(peers, restored, signal.SIGQUIT)
    third.stop(signal.SIGQUIT)
    restored.launch()
    peers.wait_for(restored.serves, 20, "it has started")

    why = "has an old copy of work_dir/watchdog"
    peers.wait_for(lambda: why in ask(restored, "health")["reason"], 20, "health says why")
    assert why in restored.log_text()
    assert why in Bctl(restored.directory, f"--port={restored.rest_port}")("watchdog").out
    peers.wait_for(lambda: ask(peers.balancers[leader], "health")["status"] == "degraded", 20, "the leader knows")

    third.start()
    await_whole(peers)


def test_the_member_elects_no_leader_if_another_remembers_that_it_had_more(make_peers):
    peers = make_peers(3)
    leader = peers.await_leader()
    restored, third = (peers.balancers[(leader + step) % 3] for step in (1, 2))
    set_back(peers, restored, signal.SIGQUIT)
    peers.balancers[leader].kill()
    restored.launch()
    peers.wait_for(lambda: "has an old copy of work_dir/watchdog" in restored.log_text(), 10, "it is recognized")
    peers.wait_for(lambda: "has an old or empty" in (ask(third, "watchdog")["reason"] or ""), 10, "the third says why nobody leads")
    assert not ask(restored, "watchdog")["writes"]
    assert Bctl(third.directory, f"--port={third.rest_port}")("watchdog", "remove", str(leader), "--force").code == 0
    peers.wait_for(lambda: ask(restored, "watchdog")["writes"], 20, "it has joined again")
    assert ask(restored, "nodes/0")["weight"] == 7


def test_members_with_deleted_directories_create_a_new_group_only_by_force(make_peers):
    peers = make_peers(3)
    for balancer in peers.balancers:
        balancer.stop()
    _, first, second = peers.balancers
    for balancer in first, second:
        shutil.rmtree(balancer.directory / "watchdog")
        balancer.launch()
    why = "pgbalancer 0 may still run the former watchdog cluster"
    peers.wait_for(lambda: why in first.log_text(), 10, "it says why it waits")
    assert why in ask(first, "watchdog")["reason"] and not ask(second, "watchdog")["writes"]
    assert Bctl(first.directory, f"--port={first.rest_port}")("watchdog", "remove", "0", "--force").code == 0
    peers.wait_for(lambda: all(ask(balancer, "watchdog")["writes"] for balancer in (first, second)), 20, "both accept writes")


@pytest.mark.long
def test_the_smaller_of_two_groups_stops(make_peers):
    peers = make_peers(3)
    old, *reinstalled = peers.balancers
    for balancer in *reinstalled, old:
        balancer.stop()
    for balancer in reinstalled:
        shutil.rmtree(balancer.directory / "watchdog")
        (balancer.directory / "watchdog.joined").unlink(missing_ok=True)
        balancer.launch()
    for balancer in reinstalled:
        peers.wait_for(balancer.serves, 20, "it serves in the new group")
    peers.wait_for(lambda: all(ask(balancer, "watchdog")["writes"] for balancer in reinstalled), 20, "the new group accepts writes")
    old.launch()
    peers.wait_for(lambda: "leads another watchdog cluster" in old.log_text(), 10, "the old group stops")
    peers.wait_for(lambda: "Two groups" in ask(old, "health")["reason"], 10, "health says why")
    told = [ask(balancer, "watchdog") for balancer in peers.balancers]
    assert [one["writes"] for one in told] == [False, True, True] and told[0]["state"] == "ISOLATED"
