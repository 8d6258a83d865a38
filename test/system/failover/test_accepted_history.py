"""After a second failure, the server that has the commits wins, and no copy of them is overwritten."""

import contextlib
import re
import signal
import threading

import pytest

from support import frontend, processes
from support.failover_steps import await_check, await_log, await_states, commit, numbered, restart, saved
from support.inspection import ctl
from support.moving_cluster import (
    await_outcome,
    await_successor,
    await_writes,
    demotion,
    end,
    outcomes,
    pid_in,
    primary_of,
    recovery,
    role_of,
    worker_process,
    writes,
)
from support.network import forwarded
from support.paths import postgres_program
from support.ports import free_port
from support.postgres import USERS, PostgresCluster
from support.raw_client import connected
from support.rest_client import RestClient
from support.server_settings import follow
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ROWS = "SELECT count(*) FROM written"
SPARED = "auto_recovery does not recover node {}: "
WITHOUT_RIGHTS = {"health_check_user": "other", "health_check_password": USERS["other"], "cluster_admin_user": None}
ALONE_OR_THREE = pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])


def replicate_synchronously(moving) -> None:
    for server in moving.nodes:
        server.set(synchronous_standby_names="ANY 1 (server0, server1, server2)")
        server.reload()
    quorum = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
    await_condition(lambda: moving.primary.scalar(quorum) == 2, what="replication is synchronous")


@contextlib.contextmanager
def partly_flushed_record(moving):
    """An open transaction writes until the primary's flush position lies inside a record, which the standbys cannot replay."""
    primary, *standbys = moving.nodes
    # These processes would flush the rest of the record. The caller kills the server.
    for title in "background writer", "autovacuum launcher":
        processes.send_signal(worker_process(primary, title), signal.SIGSTOP)
    connection = primary.connect()
    connection.execute("BEGIN")

    def is_split():
        flushed = primary.scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
        positions = "SELECT pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0'"
        if flushed % 8192 != 0:
            connection.execute("SELECT pg_logical_emit_message(true, 'test', repeat('x', 9000))")
            return False
        return all(flushed == received > replayed for standby in standbys for received, replayed in standby.query(positions))

    await_condition(is_split, 20, "a record is partly flushed")
    await_check(primary)
    yield
    connection.close()


def take_snapshot(server):
    """Returns a function that sets the server back to this moment. The server is restarted both times."""
    server.stop()
    server.back_up()
    server.start()

    def set_back():
        end(server, signal.SIGINT)
        server.restore_backup()
        server.start()

    return set_back


def promote_unseen_and_stop(server) -> None:
    """The server listens on another port meanwhile."""
    server.stop()
    port, server.port = server.port, free_port()
    server.start()
    server.query("SELECT pg_promote()")
    server.stop()
    server.port = port


@pytest.mark.parametrize(
    "count, restarted",
    [(1, "pgbalancer"), pytest.param(1, "primary", marks=pytest.mark.long), pytest.param(3, "pgbalancer", marks=pytest.mark.long)],
)
def test_a_standby_that_died_after_its_promotion_does_not_win_later(moving, guards, count, restarted):
    old, promoted, other = moving.nodes
    replicate_synchronously(moving)
    asked, done = promoted.directory / "asked", promoted.directory / "done"
    command = f"touch {asked}; until test -e {done}; do sleep 0.05; done; exit 1"
    balancers = guards(count, auto_recovery="on", **recovery(moving), failover_command=command, backend_weight1=2)
    await_condition(lambda: saved(balancers[0])["num_sync"] == 1, what="the synchronous standbys are known")
    end(old, signal.SIGINT)
    await_condition(asked.exists, 20, "a standby is being promoted")
    promote_unseen_and_stop(promoted)
    done.touch()
    assert await_outcome(balancers[0], "failover").startswith("failed")
    old.start()
    await_states(balancers, "up, primary", "down", "up")
    commit(balancers[0], old)

    if restarted == "pgbalancer":
        restart(balancers, promoted.start)
    else:
        assert balancers[0].command("ctl", "maintenance", "on").returncode == 0
        end(old, signal.SIGINT)
        promoted.start()
        await_states(balancers, "down", "quarantined", "up")
        old.start()
        assert balancers[0].command("ctl", "maintenance", "off").returncode == 0
    await_states(balancers, "up, primary", "quarantined", "up")
    await_log(balancers, SPARED.format(1))
    assert balancers[-1].query(ROWS, dbname="postgres") == [(1000,)]
    assert old.scalar(ROWS) == other.scalar(ROWS) == 1000


@ALONE_OR_THREE
def test_a_primary_from_an_older_snapshot_is_replaced(moving, guards, count):
    old = moving.primary
    replicate_synchronously(moving)
    set_back = take_snapshot(old)
    moving.await_roles("primary", "standby", "standby")
    balancers = guards(count, auto_recovery="on", **recovery(moving), failover_confirm_time="3s")
    commit(balancers[0], old)
    set_back()
    await_log(balancers, "has come back without WAL that it had written")
    assert await_outcome(balancers[0], "failover").startswith("succeeded")
    await_log(balancers, SPARED.format(0))
    await_states(balancers, "quarantined", "up", "up")
    assert all(balancer.query(ROWS, dbname="postgres") == [(1000,)] for balancer in balancers)


@pytest.mark.parametrize("recorded", [True, False])
def test_a_primary_from_an_older_snapshot_is_recognized_beyond_the_last_position(moving, guard, recorded):
    """Either the saved state or the standbys show the transaction that it lacks."""
    old = moving.primary
    old.set(archive_mode="on", archive_command="true")  # each shutdown then switches to a new WAL file
    set_back = take_snapshot(old)
    moving.await_roles("primary", "standby", "standby")
    balancer = guard(failover_confirm_time="1h")
    commit(balancer, old)
    moving.await_replay()
    await_check(moving.nodes[1])

    def meanwhile():
        for standby in moving.nodes[1:]:
            standby.query("ALTER SYSTEM SET primary_conninfo = ''")
            standby.query("SELECT pg_reload_conf()")
            if recorded:
                end(standby)
        if not recorded:
            state = balancer.directory / "pgbalancer.state"
            state.write_text(re.sub(r'"next_xid": ?\d+', '"next_xid": 0', state.read_text()))
        set_back()
        old.restart()
        old.restart()

    restart([balancer], meanwhile)
    await_log([balancer], "has come back without WAL that it had written" if recorded else "shows a later history")
    assert primary_of(balancer) is None


def test_a_commit_that_waits_for_a_standby_does_not_make_the_primary_look_set_back(moving, guard):
    """The other standbys show the commit, and the primary's snapshots do not."""
    primary = moving.primary
    primary.set(synchronous_standby_names="absent")
    primary.restart()
    waiting = primary.connect()
    waiting.pgconn.send_query(b"INSERT INTO written VALUES (1)")
    await_condition(lambda: moving.nodes[1].scalar(ROWS) == 1, 20, "a standby has the commit")
    await_states([guard()], "up, primary", "up", "up")
    assert primary.scalar(ROWS) == 0
    waiting.close()


def test_a_promotion_by_hand_is_accepted_without_a_partly_flushed_record(moving, guard):
    old, new, other = moving.nodes
    balancer = guard(failover_confirm_time="1h")
    with partly_flushed_record(moving):
        old.kill()
    new.query("SELECT pg_promote()")
    await_states([balancer], "down", "up, primary", "")


def test_a_standby_that_lacks_only_a_partly_flushed_record_is_promoted_after_a_power_failure(moving, guard):
    old, *standbys = moving.nodes
    balancer = guard()
    with partly_flushed_record(moving):
        for standby in standbys:
            standby.kill()
        await_states([balancer], "up", "down", "down")
        old.kill()
    standbys[0].start()
    await_states([balancer], "down", "up, primary", "down")


def test_no_failover_starts_beside_a_server_that_was_promoted_by_hand_and_lacks_wal(moving, guard):
    old, new, other = moving.nodes
    balancer = guard(failover_confirm_time="1h")
    new.query("ALTER SYSTEM SET primary_conninfo = ''")
    new.query("SELECT pg_reload_conf()")
    await_condition(lambda: role_of(new) == "lost")
    commit(balancer, old)
    end(old, signal.SIGINT)
    new.query("SELECT pg_promote()")
    await_states([balancer], "down", "quarantined", "up")
    balancer.write_conf(failover_confirm_time=0)
    balancer.reload()
    await_log([balancer], "lacks some WAL of the last primary, so no failover starts")
    assert "no failover starts" in balancer.command("ctl", "forecast").stdout
    assert balancer.command("ctl", "attach", "1", "--force").returncode == 0
    await_writes(balancer)
    assert role_of(other) != "primary" and not outcomes(balancer, "failover")


def test_every_member_has_the_new_primary_when_a_forced_attach_is_answered(moving, guards):
    old, new, _ = moving.nodes
    balancers = guards(3, failover_confirm_time="1h", wd_priority0=9)
    new.query("ALTER SYSTEM SET primary_conninfo = ''")
    new.query("SELECT pg_reload_conf()")
    await_condition(lambda: role_of(new) == "lost")
    commit(balancers[0], old)
    end(old, signal.SIGINT)
    await_states(balancers, "down", "up", "up")
    checkers = [pid for one in balancers for pid in processes.children(one.pid) if "health" in processes.command_line(pid)]
    with processes.stopped(checkers[0]):  # so the leader will see more WAL than member 1 has seen
        new.query("SELECT pg_promote()")
        await_states(balancers[1:], "down", "quarantined", "up")
        new.query("CHECKPOINT")  # still less than the old primary had
    with processes.stopped(checkers[1]):
        await_states(balancers, "down", "quarantined", "up")
        members = [RestClient(balancer.rest_port) for balancer in balancers]
        assert members[1].post("/api/v1/nodes/1/attach", {"force": True}).status == 200
        assert [member.get("/api/v1/health").json["primary_node"] for member in members] == [1, 1, 1]


def test_the_standbys_show_that_the_primary_and_the_saved_state_were_set_back(moving, guard):
    """The operator decides, and may keep the older data. Even then, the only copies of the commits are not overwritten."""
    old = moving.primary
    set_back = take_snapshot(old)
    moving.await_roles("primary", "standby", "standby")
    balancer = guard(auto_recovery="on", **recovery(moving))
    state = balancer.directory / "pgbalancer.state"
    await_condition(lambda: saved(balancer)["primary"] == 0)
    earlier = re.sub(r'"lsn": ?\d+', '"lsn": 1', state.read_text())  # as if it had been saved before the snapshot
    commit(balancer, old, 5000)
    moving.await_replay()
    restart([balancer], lambda: (set_back(), state.write_text(earlier)))
    await_log([balancer], "shows a later history")
    assert primary_of(balancer) is None

    assert balancer.command("ctl", "attach", "0", "--force").returncode == 0
    await_log([balancer], SPARED.format(1))
    await_log([balancer], SPARED.format(2))
    await_states([balancer], "up, primary", "quarantined", "quarantined")
    assert [server.scalar(ROWS) for server in moving.nodes] == [0, 5000, 5000] and not outcomes(balancer, "failover")


def fail_over_by_hand(moving) -> None:
    """Afterwards the old primary runs again, the new one is stopped, and only the standby shows the newer history."""
    old, new, follower = moving.nodes
    end(old, signal.SIGINT)
    new.query("SELECT pg_promote()")
    follow(follower, new)
    new.query("INSERT INTO written SELECT generate_series(1, 1000)")
    await_condition(lambda: follower.scalar(ROWS) == 1000, 20, "the standby follows")
    end(new, signal.SIGINT)
    old.start()


def test_the_old_primary_gets_no_writes_after_a_start_with_an_unreadable_saved_state(moving, guard):
    old, new, _ = moving.nodes
    balancer = guard()
    await_successor(balancer, 1)
    end(old, signal.SIGINT)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)

    def meanwhile():
        state = balancer.directory / "pgbalancer.state"
        state.write_bytes(state.read_bytes()[:100])
        old.start()

    restart([balancer], meanwhile)
    assert "could not read the saved state" in balancer.log_text()
    await_writes(balancer)
    await_states([balancer], "quarantined", "up, primary", "up")
    assert (old.scalar(ROWS), new.scalar(ROWS)) == (0, 2)


def test_the_start_waits_for_a_slow_standby_that_shows_a_newer_history(moving, guard):
    balancer = guard(health_check_timeout="1min")
    balancer.stop()
    fail_over_by_hand(moving)
    with processes.stopped(pid_in(moving.nodes[2])):
        balancer.launch()
        await_condition(lambda: balancer.log_text().count(" is serving on ") == 2, 20, "pgbalancer has started")
        await_states([balancer], "up", "down", "connecting")
        assert balancer.log_text().count("the primary is now: ") == 1
        assert "still looking for the primary" in balancer.command("ctl", "promote").stderr
    await_states([balancer], "quarantined", "down", "up")


def test_the_start_does_not_wait_for_all_retries_of_a_silent_standby(moving, guard):
    balancer = guard(health_check_timeout="1s", health_check_max_retries=1000)
    balancer.stop()
    with processes.stopped(pid_in(moving.nodes[2])):
        balancer.start()
        await_writes(balancer)


def test_a_primary_that_has_written_can_be_detached_and_attached(moving, guard):
    balancer = guard()
    commit(balancer, moving.primary)
    await_check(moving.primary)
    for words in ("detach", "0", "--force"), ("attach", "0"):
        done = balancer.command("ctl", *words)
        assert done.returncode == 0, done.stderr
    await_writes(balancer)
    assert primary_of(balancer) == 0 and not outcomes(balancer, "failover")


@ALONE_OR_THREE
def test_a_failover_keeps_a_commit_that_a_late_worker_could_still_acknowledge(moving, guards, count):
    """With three, the worker is a peer's, and the commit must come before that peer's right to write has ended."""
    old, preferred, confirming = moving.nodes
    replicate_synchronously(moving)
    silent = threading.Event()
    with forwarded(old.host, old.port, silent=silent) as (_, port):
        settings = {"backend_port0": port, "health_check_timeout0": "2s", "backend_weight1": 5, "child_response_timeout": 0}
        balancers = guards(count, failover_require_stop="off", **settings)
        await_condition(lambda: saved(balancers[0])["num_sync"] == 1, what="the synchronous standbys are known")
        with processes.stopped(balancers[-1].worker_pids()[0]):
            silent.set()
            await_log(balancers, "did not stop using the lost primary in time")
            preferred.query("ALTER SYSTEM SET primary_conninfo = ''")
            preferred.query("SELECT pg_reload_conf()")
            await_condition(lambda: role_of(preferred) != "standby")
            old.query("INSERT INTO written VALUES (1)")
        assert await_outcome(balancers[0], "failover").startswith("succeeded")
        assert primary_of(balancers[0]) == 2 and confirming.scalar(ROWS) == 1


def test_a_failover_during_a_pause_does_not_wait_for_a_read_on_a_standby(moving, guards):
    replicate_synchronously(moving)
    silent = threading.Event()
    with forwarded(moving.primary.host, moving.primary.port, silent=silent) as (_, port):
        (balancer,) = guards(1, backend_port0=port, health_check_timeout0="2s", failover_require_stop="off")
        await_condition(lambda: saved(balancer)["num_sync"] == 1, what="the synchronous standbys are known")
        with connected(balancer, "postgres") as reader:
            await_condition(lambda: reader.value("/*+ pgbalancer: node=2 */ SELECT pg_is_in_recovery()") == "t")
            reader.send(frontend.query("/*+ pgbalancer: node=2 */ SELECT pg_sleep(600)"))
            await_condition(lambda: moving.nodes[2].query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
            pausing = threading.Thread(target=balancer.command, args=("ctl", "pause"))
            pausing.start()
            await_log([balancer], "pause")
            silent.set()
            await_condition(lambda: primary_of(balancer) == 1, 20)
        pausing.join()


@ALONE_OR_THREE
def test_an_outdated_primary_gets_no_writes_while_a_standby_shows_a_newer_history(moving, guards, count):
    new = moving.nodes[1]
    balancers = guards(count)
    restart(balancers, lambda: fail_over_by_hand(moving))
    await_states(balancers, "quarantined", "down", "up")
    await_log(balancers, "node 2 shows a later history")
    new.start()
    await_states(balancers, "quarantined", "up, primary", "up")
    assert all(balancer.query(ROWS, dbname="postgres") == [(1000,)] for balancer in balancers)
    assert not any(outcomes(balancer, "failover") for balancer in balancers)


@pytest.mark.parametrize("is_node", [True, False])
def test_a_commit_survives_that_only_a_standby_with_an_unknown_name_has_confirmed(moving, guard, is_node):
    old, late, confirming = moving.nodes
    replicate_synchronously(moving)
    settings = recovery(moving) | {"backend_application_name2": "mistyped"}
    if not is_node:
        settings |= {f"backend_{name}2": None for name in ("hostname", "port", "weight", "application_name", "data_directory")}
    balancer = guard(auto_recovery="on", **settings)
    await_log([balancer], "may lose acknowledged commits")
    receiver = worker_process(late, "walreceiver")
    processes.send_signal(receiver, signal.SIGSTOP)
    commit(balancer, old)
    end(confirming)
    assert balancer.command("ctl", "maintenance", "on").returncode == 0
    end(old)
    processes.send_signal(receiver, signal.SIGTERM)
    processes.send_signal(receiver, signal.SIGCONT)
    assert balancer.command("ctl", "maintenance", "off").returncode == 0
    outcome = await_outcome(balancer, "failover")
    if is_node:
        assert "confirmed only by node 2" in outcome
        confirming.start()
        await_states([balancer], "down", "", "up, primary")
    else:
        assert outcome.startswith("succeeded") and late.scalar(ROWS) == 0
        old.start()
        await_log([balancer], SPARED.format(0))
    assert (confirming if is_node else old).scalar(ROWS) == 1000


def forbid_checks(balancer) -> None:
    balancer.write_conf(health_check_user="nobody", sr_check_user="nobody", cluster_admin_user=None)
    balancer.reload()
    await_log([balancer], '"nobody"')


@pytest.mark.parametrize("numbers", ["equal", "swapped"])
def test_the_position_reaches_a_pgbalancer_that_cannot_check_the_primary_and_the_watchdogs_log_does_not_grow(moving, guards, numbers):
    swapped = numbered(moving.nodes[1], moving.nodes[0]) if numbers == "swapped" else {}
    leader, _, blind = guards(3, own={2: swapped}, wd_priority2=0)
    assert blind.settings["pgbalancer_node_id"] == 2
    forbid_checks(blind)

    def revision_after_a_commit():
        commit(leader, moving.primary)
        position = moving.primary.scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
        await_condition(lambda: all(saved(one)["history"]["lsn"] >= position for one in (leader, blind)), 20, "the position is saved")
        return RestClient(leader.rest_port).get("/api/v1/watchdog").json["revision"]

    assert revision_after_a_commit() == revision_after_a_commit()


@pytest.mark.parametrize("swapped", [(1,), (1, 2)], ids=["sender", "sender and receiver"])
def test_the_position_passes_between_followers_with_other_node_numbers_than_the_leader(moving, guards, swapped):
    ports = numbered(moving.nodes[1], moving.nodes[0])
    leader, _, receiver = guards(3, own=dict.fromkeys(swapped, ports), wd_priority0=9)
    assert [one.settings["pgbalancer_node_id"] for one in (leader, receiver)] == [0, 2]
    forbid_checks(receiver)
    forbid_checks(leader)
    moving.primary.query("INSERT INTO written SELECT generate_series(1, 1000)")
    position = moving.primary.scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
    await_condition(lambda: saved(receiver)["history"]["lsn"] >= position, 20, "the position is saved")


def test_the_limit_for_the_lag_holds_if_only_the_followers_can_check_the_primary(moving, guards):
    old, other, late = moving.nodes
    old.query("CREATE ROLE lead SUPERUSER LOGIN PASSWORD 'lead'")
    moving.await_replay()
    logins = {f"{use}_{part}": "lead" for use in ("health_check", "sr_check", "cluster_admin") for part in ("user", "password")}
    leader, follower, _ = guards(3, own={0: logins}, wd_priority0=9, failover_require_lag_below="100kB")
    assert leader.settings["pgbalancer_node_id"] == 0
    disconnect(late)
    end(other)
    old.query("ALTER ROLE lead NOLOGIN")
    old.terminate("usename = 'lead'")
    commit(follower, old, 20000)
    position = old.scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
    await_condition(lambda: saved(follower)["history"]["lsn"] >= position, 20, "the position is saved")
    end(old)
    outcome = await_outcome(leader, "failover")
    assert outcome.startswith("failed") and "failover_require_lag_below is 102400" in outcome


def test_the_limit_for_the_lag_holds_after_a_restart(moving, guard):
    old, other, late = moving.nodes
    balancer = guard(failover_require_lag_below="100kB")
    late.query("ALTER SYSTEM SET primary_conninfo = ''")
    late.query("SELECT pg_reload_conf()")
    await_condition(lambda: role_of(late) == "lost")
    commit(balancer, old, 20000)
    end(other)
    restart([balancer], lambda: end(old))
    balancer.write_conf(startup_grace="1s")
    balancer.reload()
    outcome = await_outcome(balancer, "failover")
    assert outcome.startswith("failed") and "failover_require_lag_below is 102400" in outcome
    assert role_of(late) == "lost"


@ALONE_OR_THREE
def test_a_standby_that_was_down_while_the_primary_wrote_is_promoted_only_on_request(moving, guards, count):
    old, other, away = moving.nodes
    balancers = guards(count, startup_grace="1s")
    end(away, signal.SIGINT)
    await_states(balancers, "up", "up", "down")
    commit(balancers[0], old)
    end(other)
    await_states(balancers, "up", "down", "down")
    end(old)
    await_states(balancers, "down", "down", "down")
    restart(balancers, away.start)
    await_log(balancers, "was down while the primary wrote")
    assert role_of(away) == "lost"

    await_condition(lambda: "To accept that, add --yes" in balancers[0].command("ctl", "promote", "2").stderr, 20, "it needs consent")
    await_condition(lambda: balancers[0].command("ctl", "promote", "2", "--yes", "--wait", "20").returncode == 0, 20, "it is promoted")
    outcome = next(outcome for balancer in balancers for outcome in outcomes(balancer, "failover") if outcome.startswith("succeeded"))
    assert int(outcome.split(" bytes of WAL are lost")[0].split()[-1]) > 50000


@pytest.mark.parametrize("seen", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_server_promoted_by_hand_is_still_spared_after_a_switchover(moving, guard, seen):
    """Its timeline then has the cluster's number, and after another switchover a lower one."""
    old, new, astray = moving.nodes
    balancer = guard(auto_recovery="on", **recovery(moving), switchover_via_sql="on")
    if seen:
        astray.query("SELECT pg_promote()")
        astray.query("INSERT INTO written VALUES (-1)")
        await_states([balancer], "up, primary", "up", "quarantined")
    else:
        promote_unseen_and_stop(astray)
    for node in "1", "0":
        await_states([balancer], "up", "up", "quarantined" if seen else "down")
        await_condition(lambda: balancer.command("ctl", "promote", node, "--wait", "30").returncode == 0, 30, "a switchover")
    restart([balancer], (lambda: None) if seen else astray.start)
    await_condition(lambda: SPARED.format(2) in balancer.log_text().rsplit(" is serving on ", 1)[1], 20, "the server is spared")
    assert role_of(astray) == "primary" and "auto_recovery is recovering" not in balancer.log_text()


@pytest.mark.parametrize("promotion", ["finished", "pending"])
def test_a_switchover_does_not_go_back_if_the_command_fails_after_it_has_asked_for_the_promotion(moving, guard, tmp_path, promotion):
    """As when ssh loses its connection, or pg_ctl gives up waiting."""
    new = moving.nodes[1]
    replaying = worker_process(new, "startup")
    promote = f"{postgres_program('psql')} -X -h %H -p %r -c 'SELECT pg_promote({promotion == 'finished'})'; exit 1"
    command = promote if promotion == "finished" else f"kill -STOP {replaying}; {promote}"
    balancer = guard(**demotion(moving, tmp_path, "true"), failover_command=command)
    try:
        balancer.command("ctl", "promote", "1")
        await_log([balancer], "failover_command ended with exit code 1")
    finally:
        processes.send_signal(replaying, signal.SIGCONT)
    outcome = await_outcome(balancer, "switchover")
    moving.await_roles("standby", "primary", "standby")
    assert outcome.startswith("succeeded")
    await_writes(balancer)


def test_a_switchover_goes_back_if_the_standby_was_promoted_by_hand_before_the_last_commit(moving, guard, tmp_path):
    """This demote_command does not print the last checkpoint, so no position shows what the standby lacks."""
    old, new, _ = moving.nodes
    psql = f"{postgres_program('psql')} -X -h {old.host} -p"
    meanwhile = f"{psql} {new.port} -c 'SELECT pg_promote()'; {psql} {old.port} -c 'INSERT INTO written VALUES (1)'"
    balancer = guard(**demotion(moving, tmp_path, f"{meanwhile}; exec >/dev/null"))
    balancer.command("ctl", "promote", "1")
    assert await_outcome(balancer, "switchover", deadline=40).startswith("failed")
    await_states([balancer], "up, primary", "quarantined", "up")
    assert balancer.query(ROWS, dbname="postgres") == [(1,)]


def test_a_switchover_goes_back_if_the_standby_cannot_store_the_request_for_its_promotion(moving, guard, tmp_path):
    """As on a full disk."""
    new = moving.nodes[1]
    balancer = guard(**demotion(moving, tmp_path, f"chmod u-w {new.data}"))
    try:
        balancer.command("ctl", "promote", "1")
        assert "remains the primary" in await_outcome(balancer, "switchover", deadline=30)
    finally:
        new.data.chmod(0o700)
    await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")


def disconnect(standby) -> None:
    """The standby receives no more WAL."""
    standby.query("ALTER SYSTEM SET primary_conninfo = ''")
    standby.reload()
    await_condition(lambda: not standby.query("SELECT 1 FROM pg_stat_wal_receiver"), what="the WAL receiver has ended")


def commit_without_node_1(moving, balancer) -> None:
    await_condition(lambda: saved(balancer)["nodes"][1]["synchronous"], 20, "the synchronous standbys are known")
    disconnect(moving.nodes[1])
    balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")


@pytest.mark.long
@pytest.mark.parametrize("restarted", [False, True])
def test_a_lost_synchronous_standby_is_waited_for_at_its_new_address(moving, guard, restarted):
    old, _, confirming = moving.nodes
    replicate_synchronously(moving)
    balancer = guard(startup_grace="1s")
    commit_without_node_1(moving, balancer)
    assert balancer.command("ctl", "maintenance", "on").returncode == 0
    end(confirming)
    end(old)
    await_states([balancer], "down", "", "down")
    confirming.port = free_port()
    balancer.write_conf(backend_port2=confirming.port)
    if restarted:
        restart([balancer])
    else:
        balancer.reload()
        await_log([balancer], "configuration reloaded")
    assert balancer.command("ctl", "maintenance", "off").returncode == 0
    assert "may lack commits that were confirmed" in await_outcome(balancer, "failover")
    confirming.start()
    await_condition(lambda: role_of(confirming) == "primary", 60, "the standby with the commit is promoted")
    assert confirming.scalar(ROWS) == 1


def test_a_standby_that_confirms_commits_under_the_name_of_another_is_waited_for(moving, guard):
    old, late, copy = moving.nodes
    copy.query(f"ALTER SYSTEM SET primary_conninfo = $${late.scalar('SHOW primary_conninfo')}$$")
    copy.reload()
    old.set(synchronous_standby_names="ANY 1 (server1)")
    old.reload()
    await_condition(lambda: old.query("SELECT sync_state FROM pg_stat_replication") == [("quorum",)] * 2, 20)
    balancer = guard()
    await_log([balancer], "may lose acknowledged commits")
    receiver = worker_process(late, "walreceiver")
    processes.send_signal(receiver, signal.SIGSTOP)
    balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
    end(copy)
    end(old)
    processes.send_signal(receiver, signal.SIGTERM)
    processes.send_signal(receiver, signal.SIGCONT)
    assert "confirmed only by node 2" in await_outcome(balancer, "failover")


def test_a_failover_does_not_adopt_a_standby_that_was_promoted_by_hand_since_its_last_check(moving, guard):
    old, late, _ = moving.nodes
    replicate_synchronously(moving)
    balancer = guard(health_check_period1="10min")
    commit_without_node_1(moving, balancer)
    await_check(old)
    late.query("SELECT pg_promote()")
    end(old)
    await_states([balancer], "down", "quarantined", "")


def test_a_standby_that_was_promoted_by_hand_is_compared_with_new_checks_of_the_others(moving, guard):
    """No check has seen the commit. Only the third server has it, and answers last."""
    old, late, holder = moving.nodes
    replicate_synchronously(moving)
    balancer = guard(health_check_period="10min", sr_check_period="10min", health_check_timeout="1min")
    checking = holder.scalar("SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbalancer health'")
    processes.send_signal(checking, signal.SIGSTOP)
    try:
        disconnect(late)
        old.query("SET synchronous_commit = remote_apply; INSERT INTO written VALUES (1)")
        late.query("SELECT pg_promote()")
        end(old, signal.SIGKILL)
        await_states([balancer], "down", "quarantined", "")
    finally:
        processes.send_signal(checking, signal.SIGCONT)
    await_log([balancer], "node 2 shows a later history")


@pytest.mark.long
@pytest.mark.parametrize("means", ["sql", "command"])
def test_a_switchover_goes_back_if_the_primary_crashes_with_a_commit_that_the_standby_lacks(moving, guard, tmp_path, means):
    """The command succeeds for a server that has crashed, as `systemctl stop` does."""
    old, new, _ = moving.nodes
    settings = {"switchover_via_sql": "on"} if means == "sql" else demotion(moving, tmp_path, "exit 0")
    balancer = guard(**settings, switchover_drain_timeout="1min")
    with contextlib.closing(balancer.connect(dbname="postgres")) as delaying:
        with balancer.connect(dbname="postgres") as writing:
            writing.execute("BEGIN; LOCK written IN ROW EXCLUSIVE MODE")  # clients are held once this transaction has ended
            balancer.command("ctl", "promote", "1")
            await_log([balancer], "waiting for old transactions")
            delaying.execute("BEGIN; INSERT INTO written VALUES (0)")
            writing.execute("ROLLBACK; BEGIN; INSERT INTO written VALUES (1)")
            await_log([balancer], "waiting for transactions to end")
            disconnect(new)
            writing.execute("COMMIT")
        if means == "sql":
            checkpointer = worker_process(old, "checkpointer")
            processes.send_signal(checkpointer, signal.SIGSTOP)
            shutdowns = old.log_text().count("fast shutdown request")
            delaying.execute("ROLLBACK")
            await_condition(lambda: old.log_text().count("fast shutdown request") > shutdowns, 30)
            processes.send_signal(checkpointer, signal.SIGKILL)
        else:
            end(old)
    outcome = await_outcome(balancer, "switchover")
    assert "remains the primary" in outcome and (means != "sql" or "did not reach WAL position" in outcome), outcome
    assert role_of(old) == "primary" and old.scalar(ROWS) == 1


@pytest.mark.long
@pytest.mark.parametrize("returns", [False, True])
def test_a_promotion_that_outlasts_its_timeout_leaves_no_second_primary(moving, guard, returns):
    old, slow, other = moving.nodes
    slow.set(max_standby_streaming_delay=-1, max_standby_archive_delay=-1)
    slow.restart()
    balancer = guard(failover_command_timeout="3s", backend_tags2="nofailover")
    with contextlib.closing(slow.connect()) as report:
        report.execute("BEGIN; SELECT FROM written")
        old.query("ALTER TABLE written ADD m int")
        await_condition(lambda: slow.query("SELECT 1 FROM pg_locks WHERE NOT granted"), 20, "the replay is blocked")
        await_successor(balancer, 1)
        end(old)
        await_condition(lambda: "is still replaying WAL" in balancer.log_text() or outcomes(balancer, "failover"), 30)
        assert not outcomes(balancer, "failover")
        if returns:
            old.start()
            await_outcome(balancer, "failover")
    await_writes(balancer)
    if returns:
        moving.await_roles("primary", "standby", "standby")
        moving.await_same_rows("written", 30)
    else:
        assert role_of(slow) == "primary" and role_of(other) != "primary"


@pytest.mark.long
@pytest.mark.parametrize("superuser", [True, False])
def test_a_restarted_pgbalancer_promotes_no_standby_beside_a_pending_promotion(moving, guard, superuser):
    """The other standby has become the better choice: it has replayed all WAL, and for a superuser it even has more."""
    old, slow, other = moving.nodes
    old.query("GRANT EXECUTE ON FUNCTION pg_promote, pg_reload_conf TO public")
    slow.set(max_standby_streaming_delay=-1, max_standby_archive_delay=-1)
    slow.restart()
    moving.await_replay()
    balancer = guard(backend_tags2="nofailover", failover_command_timeout="3s", **{} if superuser else {"cluster_admin_user": None})
    with contextlib.closing(slow.connect()) as report:
        report.execute("BEGIN; SELECT FROM written")
        old.query("ALTER TABLE written ADD m int")
        await_condition(lambda: slow.query("SELECT 1 FROM pg_locks WHERE NOT granted"), 20, "the replay is blocked")
        await_successor(balancer, 1)
        if superuser:
            processes.send_signal(worker_process(slow, "walreceiver"), signal.SIGTERM)
            await_condition(lambda: role_of(slow) == "lost")
        end(old, signal.SIGINT)
        await_condition((slow.data / "promote").exists, 30, "the standby has the request")
        await_condition(lambda: saved(balancer)["history"]["successor"] == 1)
        assert balancer.command("ctl", "maintenance", "on").returncode == 0
        balancer.stop(signal.SIGQUIT)
        balancer.write_conf(backend_tags2=None, backend_weight2=9, startup_grace="1s")
        began = len(balancer.log_text())
        balancer.launch()
        await_condition(lambda: balancer.log_text()[began:].count("is up, standby") >= 2, 30)
        await_condition(lambda: balancer.command("ctl", "maintenance", "off").returncode == 0, 30)
        await_condition(lambda: "promoting node" in balancer.log_text()[began:], 60)
        assert "promoting node 2" not in balancer.log_text()
    await_writes(balancer)
    assert role_of(slow) == "primary" and role_of(other) != "primary"


@contextlib.contextmanager
def pending_promotion(moving, balancer):
    """Stops the primary. Node 1 gets the request for its promotion, but a report blocks its replay until the block ends."""
    old, slow, _ = moving.nodes
    with contextlib.closing(slow.connect()) as report:
        report.execute("BEGIN; SELECT FROM written")
        old.query("ALTER TABLE written ADD m int")
        await_condition(lambda: slow.query("SELECT 1 FROM pg_locks WHERE NOT granted"), 20, "the replay is blocked")
        await_successor(balancer, 1)
        end(old, signal.SIGINT)
        await_condition((slow.data / "promote").exists, 30, "the standby has the request")
        yield


def kill_failover(balancer) -> None:
    ctl(balancer, "maintenance", "on")
    processes.send_signal(int(re.findall(r"failover begins, operation \d+, PID (\d+)", balancer.log_text())[-1]), signal.SIGKILL)


def test_a_request_promotes_no_standby_beside_a_pending_promotion(moving, guard):
    _, slow, other = moving.nodes
    slow.set(max_standby_streaming_delay=-1, max_standby_archive_delay=-1)
    slow.reload()
    balancer = guard(backend_flag2="DISALLOW_TO_FAILOVER")
    assert writes(balancer)
    moving.await_replay()
    with pending_promotion(moving, balancer):
        kill_failover(balancer)
        await_outcome(balancer, "failover")
        ctl(balancer, "promote", "2")
        outcome = await_outcome(balancer, "failover", 2)
        assert outcome.startswith("failed") and re.search("node 1 .*is already being promoted", outcome), outcome
        ctl(balancer, "maintenance", "off")
    await_writes(balancer)
    assert primary_of(balancer) == 1 and role_of(other) != "primary" and slow.scalar(ROWS) == 2


@pytest.mark.parametrize(
    "count, how",
    [(1, "killed")]
    + [
        pytest.param(*case, marks=pytest.mark.long)
        for case in [(1, "stopped"), (1, "operation killed"), (1, "no superuser"), (3, "killed"), (3, "stopped")]
    ],
)
def test_the_old_primary_gets_no_writes_beside_a_pending_promotion(moving, guards, count, how):
    old, slow, _ = moving.nodes
    old.query("GRANT EXECUTE ON FUNCTION pg_promote, pg_reload_conf TO public")
    slow.set(max_standby_streaming_delay=-1, max_standby_archive_delay=-1)
    slow.restart()
    moving.await_replay()
    settings = {"cluster_admin_user": None} if how == "no superuser" else {}
    balancers = guards(count, backend_tags2="nofailover", failover_command_timeout="2s", failover_hold_timeout="1s", **settings)
    leader = balancers[0]
    with pending_promotion(moving, leader):
        if how == "operation killed":
            kill_failover(leader)
            old.start()
        else:
            for balancer in reversed(balancers):
                balancer.stop(signal.SIGINT, 40) if how == "stopped" else balancer.kill()
            old.start()
            for balancer in balancers:
                balancer.launch()
        if how == "no superuser":  # the request cannot be withdrawn
            await_condition(lambda: leader.log_text().count("the primary is now: 127") == 2, 20, "the old primary is back")
            assert not writes(leader)
        else:
            await_writes(leader)
            assert not (slow.data / "promote").exists()
    await_writes(leader)
    if how == "no superuser":
        await_states(balancers, "quarantined", "up, primary", "")
        assert old.scalar(ROWS) == 0
    else:
        moving.await_roles("primary", "standby", "standby")
        moving.await_same_rows("written", 30)


@pytest.mark.parametrize("superuser", [True, pytest.param(False, marks=pytest.mark.long)])
def test_the_old_primary_gets_writes_after_a_promotion_that_never_began(moving, guard, superuser):
    balancer = guard(failover_command="false", **{} if superuser else {"cluster_admin_user": None})
    end(moving.primary, signal.SIGINT)
    assert "failover_command" in await_outcome(balancer, "failover")
    restart([balancer], moving.primary.start)
    await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")


def test_the_old_primary_is_spared_after_a_failover_by_hand(moving, guard):
    old, new, follower = moving.nodes
    balancer = guard(auto_recovery="on", **recovery(moving), failover_confirm_time="1h")
    end(old, signal.SIGINT)
    new.query("SELECT pg_promote()")
    await_writes(balancer)
    old.start()
    await_log([balancer], SPARED.format(0) + "no failover by pgbalancer gave up")
    assert role_of(old) == "primary"


@pytest.mark.parametrize("lacks", [False, True])
def test_a_promotion_by_hand_is_judged_without_any_privileged_login(moving, guard, lacks):
    old, new, other = moving.nodes
    balancer = guard(**WITHOUT_RIGHTS, failover_confirm_time="1h")
    if lacks:
        new.query("ALTER SYSTEM SET primary_conninfo = ''")
        new.query("SELECT pg_reload_conf()")
        await_condition(lambda: role_of(new) == "lost")
    commit(balancer, old, 10)
    end(old, signal.SIGINT)
    new.query("SELECT pg_promote()")
    new.query("INSERT INTO written SELECT generate_series(1, 1000)")
    await_states([balancer], "down", "quarantined" if lacks else "up, primary", "up")


@ALONE_OR_THREE
def test_the_writers_name_leads_to_the_primary_after_a_major_upgrade(moving, guards, session_directory, count):
    """The provider clones the standbys later."""
    balancers = guards(count, **{f"backend_flag{node}": "DISALLOW_TO_FAILOVER" for node in range(3)})
    await_states(balancers, "up, primary", "up", "up")
    upgraded = PostgresCluster(session_directory, locale="C")  # the template for another locale has another identifier
    try:
        upgraded.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
        for server in *reversed(moving.nodes), upgraded.primary:
            end(server, signal.SIGINT)
        upgraded.primary.port = moving.primary.port
        upgraded.primary.start()
        await_states(balancers, "up, primary", "down", "down")
        for balancer in balancers:
            await_writes(balancer)
    finally:
        upgraded.stop()
