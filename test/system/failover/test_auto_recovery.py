"""auto_recovery: an old primary that comes back is made a standby without a request."""

import contextlib
import signal

import pytest

from support import processes
from support.inspection import ctl
from support.moving_cluster import await_outcome, await_writes, data_directories, end, forecast, outcomes, primary_of, status_of
from support.paths import pgbalancer_binary
from support.synchronous_mode import await_holder
from support.waiting import ConditionNotMet, await_condition

pytestmark = pytest.mark.pooler_only

RECOVER = f"{pgbalancer_binary().with_name('pgbalancer-server')} recover"
OVERWRITING = {"auto_recovery": "on", "auto_recovery_lossless": "off"}


def replace_primary(moving, balancer):
    end(moving.nodes[0], signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)


def test_an_old_primary_is_recovered_but_not_in_maintenance(moving, guard):
    balancer = guard(auto_recovery="on", recovery_command=RECOVER, **data_directories(moving))
    replace_primary(moving, balancer)
    assert balancer.command("ctl", "maintenance", "on").returncode == 0
    moving.nodes[0].start()
    await_condition(lambda: "auto_recovery does not recover node 0" in balancer.log_text(), 20, "a recovery would be due")
    assert status_of(balancer, 0) == "quarantined" and "recovery begins" not in balancer.log_text()

    assert balancer.command("ctl", "maintenance", "off").returncode == 0
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    assert "another node has replaced it" in balancer.log_text()
    await_condition(lambda: status_of(balancer, 0) == "up")
    assert moving.await_same_rows("written") == 1 and len(outcomes(balancer, "recovery")) == 1


@pytest.mark.parametrize("wal", ["kept", pytest.param("removed", marks=pytest.mark.long)])
def test_commits_on_the_old_primary_after_the_failover_are_overwritten_only_on_request(moving, guard, wal):
    old = moving.primary
    balancer = guard(**OVERWRITING, recovery_command=RECOVER, **data_directories(moving))
    replace_primary(moving, balancer)
    assert balancer.command("ctl", "maintenance", "on").returncode == 0
    old.set(timezone="America/Anchorage", wal_keep_size=0)
    old.start()
    old.query("INSERT INTO written VALUES (-1)")
    if wal == "removed":
        old.query("SELECT pg_switch_wal()")
        old.query("CHECKPOINT")
    assert balancer.command("ctl", "maintenance", "off").returncode == 0
    outcome = await_outcome(balancer, "recovery")
    assert outcome.startswith("failed") and "commits from after the failover" in outcome and ("removed" in outcome) == (wal == "removed")
    assert old.query("TABLE written") == [(-1,)]

    assert balancer.command("ctl", "recover", "0").returncode == 0
    await_condition(lambda: status_of(balancer, 0) == "up", 60)
    await_condition(lambda: old.query("TABLE written") == [(1,)])


def crash_during_a_commit(moving, balancer):
    """The primary dies with the row -1, which no standby has received, and of which no client was told."""
    old = moving.primary
    # Until pgbalancer has read the defaults of synchronous_commit, it counts every commit as acknowledged.
    await_condition(lambda: "'asynchronous_default'" in old.log_text(), 30, "the defaults are read")
    await_holder(balancer)
    await_condition(lambda: forecast(balancer)["ready"], 30, "a failover is possible")
    await_writes(balancer)
    with contextlib.closing(old.connect()) as client, contextlib.ExitStack() as senders:
        pids = [pid for (pid,) in old.query("SELECT pid FROM pg_stat_replication")]
        for pid in pids:
            senders.enter_context(processes.stopped(pid))
        client.pgconn.send_query(b"BEGIN; INSERT INTO written VALUES (-1); COMMIT")
        await_condition(lambda: old.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"), what="the commit waits")
        family = [old.pid, *processes.children(old.pid)]
        for pid in family:
            processes.send_signal(pid, signal.SIGKILL)
    end(old, signal.SIGKILL)


def lossless(moving) -> dict:
    moving.primary.query("ALTER ROLE postgres SET log_min_duration_statement = 0")  # for crash_during_a_commit()
    turned_on = dict.fromkeys(("synchronous_mode", "auto_recovery", "auto_recovery_lossless"), "on")
    return turned_on | {"recovery_command": RECOVER} | data_directories(moving)


@pytest.mark.parametrize("count, role", [(1, "primary"), (3, "standby")])
def test_a_commit_that_was_never_acknowledged_is_saved_and_overwritten(moving, guards, count, role):
    """The pgbalancer that has promoted the standby is gone when the old primary returns."""
    old = moving.primary
    balancer, *others = guards(count, **lossless(moving))
    crash_during_a_commit(moving, balancer)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    balancer.stop()
    if not others:
        balancer.start()
    if role == "standby":
        (old.data / "standby.signal").touch()
    old.start()
    (outcome,) = await_condition(lambda: [o for one in others or [balancer] for o in outcomes(one, "recovery")], 60, "a recovery has ended")
    assert outcome.startswith("succeeded") and "with 1 commit" in outcome and "this WAL is saved in" in outcome
    assert moving.await_same_rows("written") == 2 and old.query("SELECT n FROM written WHERE n = -1") == []


@pytest.mark.parametrize("case", ["later_commit", *(pytest.param(case, marks=pytest.mark.long) for case in ("forced", "local_by_default"))])
def test_synchronous_mode_spares_commits_that_may_have_been_acknowledged(moving, guard, case):
    old = moving.primary
    if case == "local_by_default":
        old.query("ALTER ROLE app SET synchronous_commit = local")
    balancer = guard(**lossless(moving), failover_confirm_time="1h" if case == "forced" else 0)
    crash_during_a_commit(moving, balancer)
    if case == "forced":
        await_condition(lambda: primary_of(balancer) is None, what="the primary is lost")
        ctl(balancer, "promote", "--force")
    assert await_outcome(balancer, "failover").startswith("succeeded")
    ctl(balancer, "maintenance", "on")
    old.start()
    if case == "later_commit":
        old.query("SET synchronous_commit = local; INSERT INTO written VALUES (-2)")
    ctl(balancer, "maintenance", "off")
    outcome = await_outcome(balancer, "recovery")
    assert outcome.startswith("failed") and ("from after the failover" if case == "later_commit" else "that the primary lacks") in outcome
    assert old.query("SELECT n FROM written WHERE n = -1") == [(-1,)]


@pytest.mark.long
def test_a_refusal_is_not_repeated(moving, guard):
    """A failure would be followed by a second attempt after 10 s."""
    old = moving.primary
    balancer = guard(**OVERWRITING, recovery_command=RECOVER, **data_directories(moving))
    replace_primary(moving, balancer)
    ctl(balancer, "maintenance", "on")
    old.start()
    old.query("INSERT INTO written VALUES (-1)")
    ctl(balancer, "maintenance", "off")
    assert "commits from after the failover" in await_outcome(balancer, "recovery")
    with pytest.raises(ConditionNotMet):
        await_condition(lambda: "attempt 2" in balancer.log_text(), 13, "a second attempt")


def test_a_request_cancels_an_automatic_attempt(moving, guard):
    command = f'[ -z "$PGBALANCER_GIVEN_UP_AT" ] || exec sleep 600; {RECOVER}'
    balancer = guard(auto_recovery="on", recovery_command=command, **data_directories(moving))
    replace_primary(moving, balancer)
    moving.primary.start()
    await_condition(lambda: "recovery_command: started" in balancer.log_text(), 30, "the attempt runs")
    ctl(balancer, "recover", "0")
    assert "canceled for a requested recovery" in await_outcome(balancer, "recovery")
    assert await_outcome(balancer, "recovery", 2).startswith("succeeded")


def test_an_old_primary_that_starts_as_a_standby_without_a_source_follows(moving, guard):
    old = moving.primary
    balancer = guard()
    moving.await_replay()
    old.stop()
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    (old.data / "standby.signal").touch()
    old.start()
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    assert moving.await_same_rows("written") == 1


@pytest.mark.long
def test_a_failed_recovery_is_tried_again(moving, guard, session_directory):
    tried = session_directory.make("tried", for_server=True) / "tried"
    command = f"test -e {tried} || {{ touch {tried}; exit 1; }}; {RECOVER}"
    balancer = guard(auto_recovery="on", recovery_command=command, **data_directories(moving))
    replace_primary(moving, balancer)
    moving.nodes[0].start()
    assert await_outcome(balancer, "recovery").startswith("failed")
    assert await_outcome(balancer, "recovery", 2).startswith("succeeded")
    assert "attempt 2" in balancer.log_text()


@pytest.mark.long
def test_a_diverged_standby_is_recovered(moving, guard):
    """The old primary comes back as a standby, with a commit that the others lack."""
    old = moving.nodes[0]
    balancer = guard(**OVERWRITING, recovery_command=RECOVER, failover_confirm_time="1h", **data_directories(moving))
    for standby in moving.standbys:
        standby.stop()
    old.query("INSERT INTO written VALUES (0)")
    end(old, signal.SIGKILL)
    for standby in moving.standbys:
        standby.start()
    await_condition(lambda: balancer.command("ctl", "promote", "1", "--yes", "--wait", "20").returncode == 0, 20, "a standby is promoted")
    await_writes(balancer)
    (old.data / "standby.signal").touch()
    old.start()
    began = "auto_recovery is recovering node 0 as a standby, attempt 1: the standby has diverged"
    await_condition(lambda: began in balancer.log_text(), 40)
    await_condition(lambda: status_of(balancer, 0) == "up", 60)
    assert old.query("SELECT n FROM written WHERE n = 0") == []


def test_a_recovery_that_a_failover_cancels_ends_at_every_pgbalancer(moving, guards):
    leader, follower, _ = guards(3, recovery_command="exec sleep 600")
    ctl(leader, "recover", "2", "--force")
    await_condition(lambda: "running" in ctl(follower, "operations"), what="the follower knows the recovery")
    end(moving.primary, signal.SIGKILL)
    assert await_outcome(leader, "failover").startswith("succeeded")
    await_condition(lambda: "running" not in ctl(follower, "operations"), what="no operation is running")
