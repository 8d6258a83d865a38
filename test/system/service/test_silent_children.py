"""The supervisor notices a child that has stopped working, says so, and replaces it."""

import os
import signal

import pytest

from support import processes
from support.inspection import health
from support.moving_cluster import await_obstacle, await_outcome, await_writes, end, forecast
from support.peers import Peers
from support.postgres import USERS
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def children(balancer) -> dict[str, int]:
    """By their titles, such as "worker 0"."""
    return {processes.command_line(pid).removeprefix("pgbalancer: "): pid for pid in processes.children(balancer.pid)}


@pytest.fixture
def with_every_child(session_directory, cluster):
    """All children that stay. The directory is never asked, since no client names the database of its rule."""
    rules = session_directory.make("rules") / "pool_hba.conf"
    rules.write_text('host nowhere all all ldap ldapserver=127.0.0.1 ldapprefix="uid="\nhost all all all trust\n')
    peers = Peers(
        session_directory,
        cluster,
        1,
        child_response_timeout="3s",
        enable_pool_hba="on",
        pool_hba_file=rules,
        password_command=f"echo {USERS['app']}",
        trusted_servers="127.0.0.1",
        wd_escalation_command="true",
    )
    peers.start()
    yield peers.balancers[0]
    peers.stop()


@pytest.mark.crashes
def test_every_child_is_replaced_when_it_stands_still_and_not_before(with_every_child):
    balancer = with_every_child
    titles = {"health", "watchdog", "worker 0", "worker 1", "restapi", "authenticator", "passwords"}
    titles |= {"trusted servers", "leader's commands"}
    await_condition(lambda: set(children(balancer)) == titles, 20, "all children run")

    # Each half works on for longer than the limit while the other half stands still.
    first_half = {"health", "worker 0", "restapi", "watchdog", "leader's commands"}
    for stopped in first_half, titles - first_half:
        before = children(balancer)
        for title in stopped:
            os.kill(before[title], signal.SIGSTOP)

        def replaced():
            now = children(balancer)
            assert set(now) == titles and all(now[title] != before[title] for title in stopped), (before, now)
            return now

        await_condition(replaced, 30, "the stopped children are replaced")
        log = balancer.log_text()
        silent = "did not respond within child_response_timeout"
        assert {title for title in titles if f"{title} (PID {before[title]}) {silent}" in log} == stopped, log
    await_condition(lambda: health(balancer)["status"] == "ok", 20, "health is ok")
    assert balancer.query("SELECT 1", dbname="postgres") == [(1,)]


@pytest.mark.crashes
def test_a_silent_health_process_is_named_and_a_dead_primary_is_found_after_all(moving, guard):
    balancer = guard(child_response_timeout=0)
    await_condition(lambda: forecast(balancer)["ready"], what="the standbys are checked")
    stopped = children(balancer)["health"]
    os.kill(stopped, signal.SIGSTOP)
    end(moving.nodes[0])
    await_condition(lambda: "a process does not respond: health" in health(balancer)["reason"], 20, "health says so")
    assert health(balancer)["status"] == "degraded"
    assert processes.is_alive(stopped)  # 0 is for a debugger
    await_obstacle(balancer, "the health process does not respond")

    balancer.write_conf(child_response_timeout="3s")
    balancer.reload()
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)


@pytest.mark.long
@pytest.mark.crashes
def test_an_operation_may_wait_for_a_command_but_not_stand_still(moving, guard):
    """The command waits for longer than the limit: until a stopped worker has been replaced."""
    balancer = guard(child_response_timeout="3s", recovery_command="while kill -0 $PPID; do sleep 0.1; done")
    begun = RestClient(balancer.rest_port).post("/api/v1/nodes/2/recovery", {"force": True})
    assert begun.status == 200, begun.text
    await_condition(lambda: "recovery_command: started" in balancer.log_text(), 20, "the command runs")
    before = children(balancer)
    for _ in range(2):
        worker = await_condition(lambda: children(balancer).get("worker 0"))
        os.kill(worker, signal.SIGSTOP)
        await_condition(lambda: not processes.is_alive(worker), 20, "the worker is killed")
    assert processes.is_alive(before["operation"]), balancer.log_text()

    os.kill(before["operation"], signal.SIGSTOP)
    assert await_outcome(balancer, "recovery").startswith("failed")
    assert f"operation (PID {before['operation']}) did not respond within child_response_timeout" in balancer.log_text()


@pytest.mark.long
@pytest.mark.crashes
def test_a_pause_of_the_machine_kills_no_child(make_balancer):
    """The pause is longer than the limit: it lasts until another pgbalancer has replaced a worker twice."""
    paused, clock = make_balancer(child_response_timeout="3s"), make_balancer(child_response_timeout="3s")

    def let_the_limit_pass():
        worker = await_condition(lambda: children(clock).get("worker 0"))
        os.kill(worker, signal.SIGSTOP)
        await_condition(lambda: not processes.is_alive(worker), 20, "the worker is killed")

    before = children(paused)
    family = [paused.pid, *before.values()]
    for pid in family:
        os.kill(pid, signal.SIGSTOP)
    let_the_limit_pass()
    let_the_limit_pass()
    for pid in family:  # the supervisor first
        os.kill(pid, signal.SIGCONT)
    let_the_limit_pass()
    assert children(paused) == before
    assert "does not respond" not in paused.log_text()
