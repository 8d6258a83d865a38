"""pgbalancer promotes no standby by itself in a cluster whose primary it has never known."""

import pytest

from support.moving_cluster import ADMIN, await_obstacle, await_outcome, await_writes, outcomes
from support.peers import Peers
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

NEVER_KNOWN = "no failover: pgbalancer has never known this cluster's primary"


@pytest.mark.parametrize("count", [1, 3])
def test_the_standbys_of_a_primary_elsewhere_are_promoted_only_by_request(session_directory, moving, stack, count):
    """With these settings, a failover would be due as soon as the standbys have answered."""
    standbys = [(standby.host, standby.port) for standby in moving.standbys]
    peers = Peers(session_directory, moving, count, backends=standbys, failover_confirm_time=0, startup_grace=0, **ADMIN)
    stack.callback(peers.stop)
    for standby in moving.standbys:
        standby.query("ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.1 port=1'")
        standby.query("SELECT pg_reload_conf()")
    moving.await_roles("primary", "lost", "lost")

    for start in 1, 2:
        peers.stop()
        for balancer in peers.balancers:
            balancer.write_conf(use_watchdog="on" if count > 1 else "off")
            balancer.launch()
        await_condition(lambda start=start: all(one.log_text().count(NEVER_KNOWN) == start for one in peers.balancers))
        if count > 1:
            peers.await_votes()
        for balancer in peers.balancers:
            obstacle = await_obstacle(balancer, "never known")
            assert "bctl site follow" in obstacle and "bctl nodes promote" in obstacle
            assert RestClient(balancer.rest_port).get("/api/v1/health/ready").status == 503
    assert moving.roles() == ["primary", "lost", "lost"]
    assert not any(outcomes(balancer, "failover") for balancer in peers.balancers)

    leader = peers.balancers[peers.await_leader() if count > 1 else 0]
    assert leader.command("ctl", "promote", "0").returncode == 0
    assert await_outcome(leader, "failover").startswith("succeeded")
    await_writes(leader)
