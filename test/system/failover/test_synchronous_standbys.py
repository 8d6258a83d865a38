"""With synchronous replication, no failover, wrong name or drain leaves commits hanging unannounced."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.moving_cluster import (
    MovingCluster,
    await_obstacle,
    await_outcome,
    await_successor,
    await_writes,
    end,
    forecast,
    writes,
)
from support.rest_client import RestClient
from support.server_settings import configure_all
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ALL_LISTED = "ANY 1 (server0, server1, server2)"
two_servers = pytest.mark.parametrize("moving", [1], indirect=True, ids=["pair"])


@pytest.fixture
def moving(request, session_directory):
    cluster = MovingCluster(session_directory, standbys=getattr(request, "param", 2), wal_retrieve_retry_interval="200ms")
    cluster.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


def health(balancer) -> dict:
    return RestClient(balancer.rest_port).get("/api/v1/health").json


@two_servers
@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL], ids=["shutdown", "crash"])
def test_commits_work_again_when_the_primary_is_back(moving, guard, how):
    configure_all(moving.nodes, synchronous_standby_names="*")
    balancer = guard(failover_require_writable="on", startup_grace=1)
    obstacle = await_obstacle(balancer, "commits would wait")
    assert writes(balancer) and health(balancer)["status"] == "ok"
    end(moving.primary, how)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(writes, balancer)
        outcome = await_outcome(balancer, "failover", 3)
        moving.primary.start()
        assert outcome.startswith("failed") and obstacle in outcome
        assert waiting.result()
    moving.await_roles("primary", "standby")
    assert moving.await_same_rows("written") == 2


@two_servers
def test_the_refusal_says_how_to_promote_by_hand(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="*")
    balancer = guard(failover_require_writable="on")
    await_obstacle(balancer, "commits would wait")
    end(moving.primary, signal.SIGKILL)
    assert "run bctl nodes promote 1)" in await_outcome(balancer, "failover", 2)
    promoted = balancer.command("ctl", "promote", "1", "--yes", "--wait", "30")
    assert promoted.returncode == 0 and "commits would wait" in promoted.stdout, promoted.stderr
    configure_all([moving.nodes[1]], synchronous_standby_names="")
    await_writes(balancer)


def test_three_servers_still_fail_over(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names=ALL_LISTED)
    balancer = guard(failover_require_writable="on")
    await_successor(balancer, 1)
    end(moving.primary, signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)


def test_a_refused_failover_happens_when_a_second_standby_returns(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names=ALL_LISTED)
    balancer = guard(failover_require_writable="on")
    end(moving.nodes[2])
    await_obstacle(balancer, "failover_require_writable")
    assert writes(balancer)
    end(moving.primary, signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("failed")
    moving.nodes[2].start()
    await_writes(balancer)
    assert moving.await_same_rows("written") == 2


@pytest.mark.parametrize(
    "names, settings, problem, cure",
    [
        ("n0, server1, server2", {}, 'would be called "server0"', "set backend_application_name0 to 'n0'"),
        ("server0, server1, server2", {"backend_application_name2": "x"}, 'would be called "x"', "name2 to 'server2'"),
        ("server0, server1, n2", {"backend_application_name2": "n2"}, 'is called "server2"', "primary_conninfo to 'n2'"),
    ],
    ids=["the primary", "a standby after a recovery", "a standby now"],
)
def test_a_name_that_is_not_listed_is_reported(moving, guard, names, settings, problem, cure):
    configure_all(moving.nodes, synchronous_standby_names=f"ANY 1 ({names})")
    balancer = guard(switchover_via_sql="on", **settings)
    assert cure in balancer.command("check", "--online").stderr
    await_condition(lambda: problem in health(balancer)["reason"], 20)
    assert any(problem in remark and cure in remark for remark in forecast(balancer)["remarks"])


@pytest.mark.parametrize(
    "names, settings",
    [("server0, server1", {}), ("SERVER0, server1, server2, spare", {}), ("server0, server1, spare", {"backend_tags2": "nosync"})],
    ids=["no unused name", "all are listed", "nosync"],
)
def test_a_deliberate_list_is_not_reported(moving, guard, names, settings):
    configure_all(moving.nodes, synchronous_standby_names=f"ANY 1 ({names})")
    assert "confirm commits" not in guard(switchover_via_sql="on", **settings).command("check", "--online").stderr


@two_servers
def test_a_primary_with_the_name_of_a_standby_is_reported(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="server1")
    balancer = guard(backend_application_name0="server1", backend_application_name1="other")
    assert "a standby of this primary has that name" in balancer.command("check", "--online").stderr


def test_a_list_of_only_the_standbys_is_reported_before_and_by_a_switchover(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="ANY 1 (server1, server2)")
    balancer = guard(switchover_via_sql="on")
    assert 'add "server0" to synchronous_standby_names' in balancer.command("check", "--online").stderr
    assert "synchronous_standby_names omits node 0" in balancer.command("ctl", "promote", "1", "--wait", "30").stdout
