"""An operation is stored when it begins, only its owner ends a hold, health names a hold that lasts, and a request cancels it."""

import contextlib
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import processes
from support.balancer import PgBalancer
from support.bctl import Bctl
from support.inspection import ctl, time_after_commands
from support.moving_cluster import (
    ADMIN,
    await_outcome,
    await_writes,
    data_directories,
    demotion,
    end,
    held_ms,
    installed,
    outcomes,
    pid_in,
    primary_of,
    role_of,
    status_of,
    writes,
)
from support.name_server import NameServer, may_mount
from support.network import forwarded, unanswered
from support.peers import Peers
from support.rest_client import RestClient
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

WITHOUT_NODE_2 = {"backend_hostname2": None, "backend_port2": None}


class Gate:
    """`command` blocks in a shell until open() is called."""

    def __init__(self, directory):
        self.reached, self.opened = directory / "reached", directory / "opened"
        self.command = f"touch {self.reached}; until [ -e {self.opened} ]; do sleep 0.05; done"

    def await_arrival(self) -> None:
        await_condition(self.reached.exists, 30, "the command runs")

    def open(self) -> None:
        self.opened.touch()


@pytest.fixture
def guards(session_directory, moving):
    """guards(**settings): three pgbalancers that may change the servers of `moving`. The first is the leader."""
    with contextlib.ExitStack() as stack:

        def make(**settings):
            usual = ADMIN | {"failover_confirm_time": 0, "failover_hold_timeout": "500ms", "wd_priority0": 5, "num_init_children": 1}
            peers = Peers(session_directory, moving, **usual | settings)
            stack.callback(peers.stop)
            peers.start()
            peers.wait_for(lambda: peers.leader() == 0 and all(writes(one) for one in peers.balancers), 40, "the first leads")
            return peers

        yield make


@pytest.fixture
def gate(session_directory, guard, guards):
    """Opens before the pgbalancers are stopped."""
    made = Gate(session_directory.make("gate"))
    yield made
    made.open()


def get(balancer, path: str) -> dict:
    return RestClient(balancer.rest_port).get("/api/v1/" + path).json


def refusal(balancer, *words) -> str:
    done = balancer.command("ctl", *words)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def await_reason(balancer, words: str) -> None:
    def named():
        told = get(balancer, "health")
        assert told["status"] == "degraded" and words in told["reason"], told
        return True

    await_condition(named, 30, f"health says: {words}")


def promote_command(server) -> str:
    return f"psql -h {server.host} -p {server.port} -U postgres -d postgres -c 'SELECT pg_promote()'"


def fail_to_promote_node_1(moving, guards, **settings) -> Peers:
    """The pgbalancers have agreed to promote node 1, the promotion has failed, and the old primary is back."""
    peers = guards(**{"failover_command": "false", "backend_tags2": "nofailover"} | settings)
    end(moving.nodes[0])
    peers.wait_for(lambda: "resuming a promotion" in peers.balancers[0].log_text(), 30, "the promotion has failed")
    moving.nodes[0].start()
    peers.wait_for(lambda: all(primary_of(one) == 0 for one in peers.balancers), 30, "the old primary is back")
    return peers


# --- An agreed promotion ---


@pytest.mark.long
def test_a_restart_does_not_release_the_hold_of_an_agreed_promotion(moving, guards, gate):
    peers = fail_to_promote_node_1(moving, guards, restart_command=gate.command + "; false")
    leader = peers.balancers[0]
    rows = moving.nodes[0].scalar("SELECT count(*) FROM written")
    for node in "2", "0":
        gate.reached.unlink(missing_ok=True)
        gate.opened.unlink(missing_ok=True)
        await_condition(lambda node=node: leader.command("ctl", "restart", node).returncode == 0, 20, "a restart begins")
        gate.await_arrival()
        assert not any(writes(one) for one in peers.balancers)
        gate.open()
        await_outcome(leader, "restart", 1 if node == "2" else 2)
        assert not any(writes(one) for one in peers.balancers)
    assert "is unfinished" in refusal(leader, "promote", "2", "--force")
    assert moving.nodes[0].scalar("SELECT count(*) FROM written") == rows


@pytest.mark.long
def test_health_names_a_promotion_that_keeps_failing_and_a_request_ends_it(moving, guards, tmp_path):
    peers = fail_to_promote_node_1(moving, guards)
    follower = peers.balancers[1]
    for one in peers.balancers:
        await_reason(one, "agreed to promote node 1 (operation 1), but the promotion has not succeeded yet")
        assert RestClient(one.rest_port).get("/api/v1/health/primary").status == 503

    def causes() -> list[dict]:
        return [cause for cause in get(follower, "why")["causes"] if "node 0 crashed and restarted" not in cause["sentence"]]

    [cause] = await_condition(causes, 10, "why names the hold")
    assert "agreed to promote node 1" in cause["sentence"] and cause["command"] == "bctl cancel 1"
    assert cause["action"]["path"] == "operations/cancel" and cause["action"]["body"] == {"operation_id": 1}

    told = Bctl(tmp_path, "-p", follower.rest_port)("cancel", "1")
    assert told.code == 0 and "node 0 is the primary and takes writes" in told.out, told
    assert all(writes(one) for one in peers.balancers)
    await_condition(lambda: "held" not in get(follower, "health")["reason"] and not causes())
    moving.await_roles("primary", "standby", "standby")
    assert "no operation is running" in refusal(follower, "cancel")


@pytest.mark.long
def test_an_agreed_promotion_that_ends_late_is_completed_although_the_old_primary_is_back(moving, guards, gate):
    peers = fail_to_promote_node_1(moving, guards, restart_command=gate.command + "; false")
    leader = peers.balancers[0]
    await_condition(lambda: leader.command("ctl", "restart", "2").returncode == 0, 20, "a restart keeps failovers away")
    gate.await_arrival()
    moving.nodes[1].query("SELECT pg_promote()")
    await_condition(lambda: status_of(leader, 1) == "quarantined", 20, "the successor counts as a second primary")
    gate.open()
    peers.wait_for(lambda: all(primary_of(one) == 1 and writes(one) for one in peers.balancers), 20, "the successor takes writes")


@pytest.mark.long
def test_a_new_leader_that_lacks_the_promised_node_promotes_no_other(moving, guards, gate):
    command = f"[ %m = 2 ] && {{ {gate.command}; }}"
    first = {"backend_weight2": 5, "backend_tags1": "nofailover", "failover_command": command}
    peers = guards(own={0: first, 1: WITHOUT_NODE_2, 2: WITHOUT_NODE_2})
    end(moving.nodes[0])
    gate.await_arrival()
    first = peers.balancers[0]
    family = processes.children(first.pid)
    first.signal(signal.SIGKILL)
    for pid in family:
        processes.send_signal(pid, signal.SIGKILL)
    first.wait()
    moving.nodes[2].query("SELECT pg_promote()")  # only now, or the first leader could see it and tell the others
    leader = peers.balancers[peers.wait_for(lambda: peers.leader() or None, 30, "another leads")]
    await_reason(leader, "agreed to promote node 2 (operation 1), but that node is missing from this configuration")
    await_outcome(leader, "failover")  # the inherited one
    assert "--force" in refusal(leader, "cancel")
    assert "is unfinished" in refusal(leader, "promote", "1")
    assert role_of(moving.nodes[1]) != "primary"

    for one in peers.running():
        one.write_conf(backend_hostname2=moving.nodes[2].host, backend_port2=moving.nodes[2].port)
        ctl(one, "reload")
    for one in peers.running():
        await_writes(one)
    moving.await_roles("down", "standby", "primary")


@pytest.mark.long
def test_a_member_that_lacks_the_new_primary_neither_uses_nor_replaces_the_old_one(moving, guards):
    peers = guards(own={0: {"backend_tags1": "nofailover"}, 1: WITHOUT_NODE_2})
    first, lacking, third = peers.balancers
    end(moving.nodes[0])
    assert await_outcome(first, "failover").startswith("succeeded")
    await_reason(lacking, "use node 2 as the primary, but that node is missing from this configuration")
    ctl(first, "set", "wd_priority0=1")
    await_condition(lambda: RestClient(first.rest_port).post("/api/v1/watchdog/transfer", {"node_id": 1}).status == 200, 30)
    peers.wait_for(lambda: peers.leader() == 1, 20, "the member that lacks the primary leads")
    ctl(lacking, "weight", "1", "3")  # it has proposed its own list of nodes now
    moving.nodes[0].start()
    await_condition(lambda: status_of(lacking, 0) != "down", 20, "the old primary is back")
    assert not writes(lacking)
    await_writes(third)
    assert primary_of(third) == 2 and role_of(moving.nodes[1]) == "standby" and outcomes(lacking, "failover") == []


def test_a_member_with_other_node_numbers_drains_the_server_that_is_restarted(moving, guards, gate):
    swapped = {"backend_port1": moving.nodes[2].port, "backend_port2": moving.nodes[1].port}
    peers = guards(own={1: swapped}, restart_command=gate.command + "; false")
    ctl(peers.balancers[0], "restart", "1")
    gate.await_arrival()
    other = peers.balancers[1]
    await_condition(lambda: "draining" in (status_of(other, 1), status_of(other, 2)))
    assert (status_of(other, 1), status_of(other, 2)) == ("up", "draining")


# --- Canceling ---


def begin_recovery(balancer, gate) -> None:
    assert RestClient(balancer.rest_port).post("/api/v1/nodes/2/recovery", {"force": True}).status == 200
    gate.await_arrival()


def test_a_recovery_is_canceled(guard, gate):
    balancer = guard(recovery_command=gate.command)
    begin_recovery(balancer, gate)
    assert "there is no operation 2" in refusal(balancer, "cancel", "2")
    told = ctl(balancer, "cancel")
    assert "recovery (operation 1) was canceled; node 2 may be stopped" in told and "node 0 is the primary and takes writes" in told
    assert get(balancer, "operations/1")["message"].startswith("canceled by request")
    assert "operation 1 is not running" in refusal(balancer, "cancel", "1")


@pytest.mark.parametrize("when", ["now", "scheduled"])
def test_a_forced_switchover_cancels_a_recovery(guard, gate, when):
    balancer = guard(recovery_command=gate.command, switchover_via_sql="on")
    begin_recovery(balancer, gate)
    assert "a recovery is in progress" in refusal(balancer, "promote", "1")
    at = ["--at", time_after_commands(balancer, 1).isoformat()] if when == "scheduled" else []
    ctl(balancer, "promote", "1", "--force", *at)
    assert await_outcome(balancer, "switchover", deadline=20).startswith("succeeded")
    assert "canceled for a forced switchover" in await_outcome(balancer, "recovery") and primary_of(balancer) == 1


@pytest.mark.parametrize("words", [("promote", "1"), ("restart", "0")], ids=["switchover", "restart"])
def test_health_names_an_operation_that_waits_for_a_transaction_until_it_is_canceled(moving, guard, words):
    balancer = guard(switchover_via_sql="on", restart_command="false", switchover_drain_timeout="5min")
    with balancer.connect(dbname="postgres") as client:
        with balancer.connect(dbname="postgres") as old:  # clients are held once this transaction has ended
            old.execute("BEGIN; INSERT INTO written VALUES (6)")
            ctl(balancer, *words)
            await_condition(lambda: "waiting for old transactions" in balancer.log_text(), 30)
            client.execute("BEGIN; INSERT INTO written VALUES (7)")
        await_reason(balancer, "is running (operation 1)")
        answer = RestClient(balancer.rest_port).post("/api/v1/operations/cancel", {"operation_id": 1}).json
        assert answer["primary_node"] == 0 and "was canceled; node 0 is the primary and takes writes" in answer["message"]
        client.execute("COMMIT")
    assert writes(balancer) and get(balancer, "health")["status"] == "ok"
    moving.await_roles("primary", "standby", "standby")


def test_a_switchover_that_has_stopped_the_primary_goes_back_when_it_is_canceled(moving, guard, gate):
    balancer = guard(**demotion(moving, gate.opened.parent, gate.command))
    ctl(balancer, "promote", "1")
    gate.await_arrival()
    with ThreadPoolExecutor() as threads:
        told = threads.submit(balancer.command, "ctl", "cancel")
        await_condition(lambda: told.done() or "canceling it" in balancer.log_text())
        gate.open()
    assert "was canceled; node 0 is the primary and takes writes" in told.result().stdout, told.result()
    moving.await_roles("primary", "standby", "standby")
    assert writes(balancer)


def cancel_at(gate, balancer) -> str:
    """Cancels the operation while its command waits at the gate. Returns the refusal."""
    gate.await_arrival()
    with ThreadPoolExecutor() as threads:
        told = threads.submit(refusal, balancer, "cancel")
        await_condition(lambda: told.done() or "canceling it" in balancer.log_text())
        gate.open()
    return told.result()


def test_a_switchover_that_is_promoting_does_not_go_back_when_it_is_canceled(moving, guard, gate):
    balancer = guard(switchover_via_sql="on", failover_command=f"{gate.command}; {promote_command(moving.nodes[1])}")
    assert writes(balancer)
    ctl(balancer, "promote", "1")
    assert "could no longer be canceled, and has succeeded; node 1 is the primary" in cancel_at(gate, balancer)
    assert writes(balancer)
    moving.await_roles("standby", "primary", "standby")
    assert moving.await_same_rows("written") == 2


@pytest.mark.long
def test_canceling_keeps_an_agreed_promotion_whose_node_may_have_become_a_primary(moving, guards, gate):
    """That server refuses logins, so its role is unknown."""
    old, chosen, other = moving.nodes
    leader = guards(failover_command=f"{gate.command}; {promote_command(chosen)}", backend_weight1=5).balancers[0]
    rows = moving.await_same_rows("written")
    end(old, signal.SIGINT)
    gate.await_arrival()
    rules = chosen.data / "pg_hba.conf"
    usual = rules.read_text()
    with chosen.connect() as admin:
        rules.write_text("host all all all reject\n" + usual)
        admin.execute("SELECT pg_reload_conf()")

        def is_refused():
            admin.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pgbalancer health'")
            return "rejects connection" in leader.log_text()

        await_condition(is_refused, 20, "the health check is refused")
        assert "has stopped, but the node chosen for promotion may have become a primary" in cancel_at(gate, leader)
        assert "is unfinished" in refusal(leader, "promote", "2")
        rules.write_text(usual)
        admin.execute("SELECT pg_reload_conf()")
    await_writes(leader)
    assert primary_of(leader) == 1 and role_of(other) != "primary"
    assert chosen.scalar("SELECT count(*) FROM written") == rows + 1


def test_a_switchover_that_goes_back_starts_no_failover_while_the_health_check_is_late(moving, guard, gate):
    command = f"if [ %a = resume ]; then {gate.command}; fi; {installed('demote_command')}"
    settings = {"failover_command": "false", "health_check_timeout": "1min", "child_response_timeout": 0}
    balancer = guard(demote_command=command, **settings, **data_directories(moving))
    ctl(balancer, "promote", "1")
    gate.await_arrival()
    await_condition(lambda: status_of(balancer, 0) == "down")
    [health] = (pid for pid in processes.children(balancer.pid) if "health" in processes.command_line(pid))
    with processes.stopped(health):
        gate.open()
        await_condition(lambda: outcomes(balancer, "switchover") or "a health check" in get(balancer, "operations/1")["phase"], 30)
    assert "remains the primary" in await_outcome(balancer, "switchover")
    await_writes(balancer)
    assert "failover begins" not in balancer.log_text()


def test_health_names_a_pause_that_lasts(guard):
    balancer = guard()
    ctl(balancer, "pause")
    await_reason(balancer, "pgbalancer has been paused for")
    assert RestClient(balancer.rest_port).get("/api/v1/health/ready").status == 200
    ctl(balancer, "resume")
    assert get(balancer, "health")["status"] == "ok"


# --- What a running operation relies on ---


def test_a_reload_does_not_remove_the_target_of_a_switchover(moving, guard, gate):
    balancer = guard(switchover_via_sql="on", failover_command=f"{gate.command}; {promote_command(moving.nodes[2])}")
    ctl(balancer, "promote", "2")
    gate.await_arrival()
    balancer.write_conf(**WITHOUT_NODE_2)
    assert "node 2 cannot be removed or get another address while a switchover is running" in refusal(balancer, "reload")
    gate.open()
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    assert writes(balancer) and primary_of(balancer) == 2


@pytest.mark.parametrize("kind", ["recovery", "failover"])
def test_an_operation_stays_in_the_list_when_pgbalancer_is_killed(moving, guard, gate, kind):
    balancer = guard(recovery_command=gate.command, failover_command=gate.command, failover_confirm_time="1s")
    if kind == "recovery":
        stored = balancer.directory / "pgbalancer.state"
        await_condition(lambda: stored.read_text().count("connecting -> up") == 3, what="no other change waits to be stored")
        begin_recovery(balancer, gate)
    else:
        end(moving.nodes[0])
        gate.await_arrival()
    for pid in balancer.pid, *processes.children(balancer.pid):
        processes.send_signal(pid, signal.SIGKILL)
    balancer.wait()
    gate.open()
    if kind == "failover":
        moving.nodes[0].start()
    balancer.start()
    killed = get(balancer, "operations/1")
    assert (killed.get("type"), killed["status"]) == (kind, "failed") and "pgbalancer stopped" in killed["message"]
    if kind == "failover":  # operation 2 makes sure that the standby has no request to promote
        assert "the primary is back" in await_outcome(balancer, "failover")
    answer = RestClient(balancer.rest_port).post("/api/v1/nodes/1/recovery", {"force": True}).json
    assert answer["operation_id"] == (3 if kind == "failover" else 2)


@speed_limit(1.5, loaded=10)
def test_the_time_held_by_a_failover_includes_the_wait_before_it(moving, guard, limit):
    balancer = guard(failover_confirm_time="2s")
    with balancer.connect(dbname="postgres") as client:
        end(moving.nodes[0], signal.SIGKILL)
        began = time.monotonic()
        client.execute("INSERT INTO written VALUES (1)")
        waited_ms = 1000 * (time.monotonic() - began)
    told_ms = held_ms(await_outcome(balancer, "failover"))
    assert told_ms >= 2000 and abs(told_ms - waited_ms) < 1000 * limit
    assert get(balancer, "operations/1")["held_seconds"] == pytest.approx(told_ms / 1000, abs=0.002)


# --- A former primary that is still running ---


@pytest.mark.skipif(not may_mount(), reason="needs a mount namespace")
@pytest.mark.parametrize("new_server", ["refuses", "is silent"])
def test_no_write_goes_to_the_former_primary_after_its_name_has_moved(session_directory, moving, new_server):
    primary = moving.primary
    with contextlib.ExitStack() as stack:
        stack.enter_context(forwarded(primary.host, primary.port, ("127.0.0.2", primary.port)))
        if new_server == "is silent":
            stack.enter_context(unanswered(("127.0.0.3", primary.port)))
        names = NameServer(**{"db.test": "127.0.0.2"})
        stack.callback(names.stop)
        balancer = PgBalancer(
            session_directory,
            backends=[("db.test", primary.port)],
            program=names.program(session_directory),
            backend_flag0="DISALLOW_TO_FAILOVER",
            failover_hold_timeout="500ms",
            health_check_timeout="1s",
            num_init_children=1,
        )
        stack.callback(balancer.stop)
        await_writes(balancer)
        client = stack.enter_context(balancer.connect(dbname="postgres"))
        client.execute("CREATE TEMPORARY TABLE pins_the_session (n int)")
        names.names["db.test"] = "127.0.0.3"
        await_condition(lambda: "the primary is now: none" in balancer.log_text(), 20, "pgbalancer has noticed the move")
        rows = primary.scalar("SELECT count(*) FROM written")
        with pytest.raises(psycopg.Error):
            client.execute("INSERT INTO written VALUES (1)")
        assert not any(writes(balancer) for _ in range(3))
        assert primary.scalar("SELECT count(*) FROM written") == rows
        names.names["db.test"] = "127.0.0.2"
        await_writes(balancer)


def test_failover_require_stop_notices_a_quiet_primary(moving, guard):
    """The WAL senders have nothing to send. The primary's other processes, which could make WAL, are suspended."""
    primary, silent = moving.primary, threading.Event()
    for standby in moving.standbys:
        standby.query("ALTER SYSTEM SET wal_receiver_timeout = '50s'")
        standby.reload()
    with forwarded(primary.host, primary.port, silent=silent) as (_, port):
        balancer = guard(backend_port0=port, health_check_timeout="1s", failover_require_stop="on")
        writers = [pid for pid in processes.children(pid_in(primary)) if "background writer" in processes.command_line(pid)]
        try:
            for pid in writers:
                os.kill(pid, signal.SIGSTOP)
            moving.await_replay()
            silent.set()
            outcome = await_outcome(balancer, "failover")
        finally:
            for pid in writers:
                os.kill(pid, signal.SIGCONT)
        assert outcome.startswith("failed") and "does not answer, but is alive" in outcome
        assert moving.roles() == ["primary", "standby", "standby"]
        for standby in moving.standbys:
            await_condition(lambda standby=standby: standby.scalar("SHOW wal_receiver_timeout") == "50s")
