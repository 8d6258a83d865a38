"""Several pgbalancers agree on the synchronous standbys before the primary's list changes."""

import contextlib
import signal

import pytest

from support import processes
from support.inspection import ctl
from support.moving_cluster import ADMIN, await_obstacle, await_writes, end, primary_of
from support.peers import Peers
from support.synchronous_mode import await_health, await_holder, await_holders, listed
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def peers(session_directory, moving):
    made = Peers(session_directory, moving, synchronous_mode="on", failover_confirm_time=0, **ADMIN)
    yield made
    made.stop()


def test_a_new_leader_replaces_the_standby_and_then_the_primary(moving, peers):
    moving.primary.query(f"{SCHEMA} GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
    peers.start()
    leader = peers.balancers[peers.await_leader()]
    other = next(balancer for balancer in peers.balancers if balancer is not leader)
    first = await_holder(other)
    with Writers(other, "postgres", 3, pause=0.05) as writers:
        writers.await_done()
        with contextlib.ExitStack() as stack:
            for pid in leader.pid, *processes.children(leader.pid):
                stack.enter_context(processes.stopped(pid))
            end(moving.nodes[first], signal.SIGKILL)
            await_holders(other, 3 - first)
        await_holders(leader, 3 - first)
        writers.await_done()
        end(moving.primary, signal.SIGKILL)
        peers.wait_for(lambda: primary_of(other) == 3 - first, 40, "the synchronous standby is promoted")
        writers.await_done()
    writers.check_books(moving.nodes[3 - first])


def test_a_new_leader_knows_that_the_primary_has_committed_alone(moving, peers):
    peers.start()
    leader = peers.balancers[peers.await_leader()]
    await_holder(leader)
    for standby in moving.standbys:
        end(standby, signal.SIGKILL)
    await_writes(leader)
    leader.kill()
    end(moving.primary, signal.SIGKILL)
    for standby in moving.standbys:
        standby.start()
    for balancer in peers.running():
        await_obstacle(balancer, "without a synchronous standby")
    moving.primary.start()
    await_holder(peers.running()[0])
    leader.start()
    peers.await_votes()
    await_writes(leader)  # a change waits only for the members that may write
    ctl(peers.running()[0], "set", "synchronous_mode=off")
    await_condition(lambda: listed(moving.primary) == "")


def test_the_mode_waits_until_every_member_is_known_to_support_it(moving, peers):
    for balancer in peers.balancers:
        balancer.write_conf(synchronous_mode="off")
    peers.start()
    for balancer in peers.balancers:
        balancer.kill()
        balancer.write_conf(synchronous_mode="on")
    for balancer in peers.balancers[:2]:
        balancer.launch()
    await_writes(peers.balancers[0])
    await_health(peers.balancers[0], "degraded", "not in force: pgbalancer 2 has not been heard")
    assert listed(moving.primary) == ""
    peers.balancers[2].launch()
    await_holder(peers.balancers[0])
