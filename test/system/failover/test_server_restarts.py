"""Servers that are stopped and started without pgbalancer, as by a package update or a reboot."""

import contextlib
import signal
import time

import pytest

from support import processes
from support.balancer import PgBalancer
from support.inspection import ctl, health
from support.moving_cluster import (
    ADMIN,
    MovingCluster,
    await_outcome,
    await_writes,
    cascade,
    end,
    outcomes,
    pid_in,
    primary_of,
    recovery,
    status_of,
    worker_process,
)
from support.rest_client import RestClient
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only


def get(balancer, path: str) -> dict:
    return RestClient(balancer.rest_port).get(f"/api/v1/{path}").json


def causes(balancer, name: str) -> list[dict]:
    return [cause for cause in get(balancer, "why")["causes"] if cause["cause"] == name]


def replace_primary(moving, balancer, signum=signal.SIGINT):
    end(moving.primary, signum)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)


@pytest.mark.parametrize("count", [1, 3], ids=["alone", "watchdog"])
def test_clients_wait_for_a_primary_that_was_shut_down_cleanly(moving, guards, count):
    moving.primary.query(SCHEMA)
    moving.primary.query("GRANT ALL ON accounts, ledger TO app")
    balancer = guards(count, shutdown_grace="50s")[0]
    await_writes(balancer)
    with Writers(balancer, "postgres", 2, pause=0.02) as writers:
        writers.await_done()
        end(moving.primary, signal.SIGINT)
        await_condition(lambda: [why for why in causes(balancer, "no_primary") if "shut down cleanly" in why["sentence"]], 20)
        moving.primary.start()
        writers.await_done()
    writers.check_books(moving.primary)
    moving.await_roles("primary", "standby", "standby")
    assert "failover begins" not in balancer.log_text()


def test_a_primary_that_stays_down_is_replaced_after_shutdown_grace(moving, guard):
    balancer = guard(shutdown_grace="3s")
    stopped = time.monotonic()
    replace_primary(moving, balancer)
    assert time.monotonic() - stopped >= 3


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGQUIT], ids=["killed", "immediate shutdown"])
def test_a_crash_gets_no_shutdown_grace_even_after_a_clean_restart(moving, guard, signum):
    balancer = guard(shutdown_grace="1h")
    end(moving.primary, signal.SIGINT)
    await_condition(lambda: primary_of(balancer) is None)
    moving.primary.start()
    await_writes(balancer)
    moving.await_replay()
    replace_primary(moving, balancer, signum)


def test_a_former_primary_is_called_that_until_it_is_recovered(moving, guard):
    def is_named():
        node = get(balancer, "nodes/0")
        assert node["former_primary"]
        for text in node["last_error"], health(balancer)["reason"], ctl(balancer, "nodes"):
            assert "former primary" in text and "bctl nodes recover 0" in text and "Is the server running" not in text, text
        assert health(balancer)["reason"].count(": ") == 1
        return [why["command"] for why in causes(balancer, "former_primary")] == ["bctl nodes recover 0"]

    balancer = guard(**recovery(moving))
    replace_primary(moving, balancer)
    await_condition(is_named)
    assert "nothing is lost up to the last check of the old primary, but later" in await_outcome(balancer, "failover")
    balancer.stop()
    balancer.start()
    await_condition(is_named)
    moving.primary.start()
    await_condition(lambda: status_of(balancer, 0) == "quarantined")
    await_condition(is_named)

    ctl(balancer, "recover", "0", "--wait", "60")
    await_condition(lambda: status_of(balancer, 0) == "up" and not causes(balancer, "former_primary"))
    end(moving.primary)
    await_condition(lambda: status_of(balancer, 0) == "down")
    assert "former primary" not in health(balancer)["reason"]


@pytest.mark.parametrize(
    "signum, statements, is_recovered",
    [
        (signal.SIGINT, "SELECT", True),
        (signal.SIGINT, "ANALYZE", True),
        (signal.SIGKILL, "ANALYZE", True),
        (signal.SIGINT, "VACUUM emptied", True),
        (signal.SIGINT, "INSERT INTO written VALUES (-1); ANALYZE written", False),
        (signal.SIGINT, "BEGIN; SAVEPOINT s; INSERT INTO written VALUES (-1); RELEASE s; ANALYZE written; COMMIT", False),
    ],
    ids=["nothing", "statistics", "statistics after a crash", "a truncation by VACUUM", "a row", "a row in a subtransaction"],
)
def test_a_former_primary_becomes_a_standby_unless_it_has_data_of_its_own(moving, guard, signum, statements, is_recovered):
    moving.primary.query("CREATE TABLE emptied AS SELECT generate_series(1, 1000); DELETE FROM emptied")
    moving.await_replay()
    balancer = guard(auto_recovery="on", auto_recovery_lossless="on", **recovery(moving))
    replace_primary(moving, balancer, signum)
    ctl(balancer, "maintenance", "on")
    moving.primary.start()
    moving.primary.query(statements)
    ctl(balancer, "maintenance", "off")
    assert ("is a standby of" if is_recovered else "has commits that the primary lacks") in await_outcome(balancer, "recovery")
    await_condition(lambda: moving.primary.query("TABLE written") == [(1 if is_recovered else -1,)])


@pytest.mark.parametrize("hidden_by, refusal", [("PREPARE", "has commits"), ("damaged WAL", "commits are not known")])
def test_a_former_primary_is_spared_for_a_row_without_a_readable_commit(moving, guard, hidden_by, refusal):
    old = moving.primary
    balancer = guard(auto_recovery="on", auto_recovery_lossless="on", **recovery(moving))
    replace_primary(moving, balancer)
    ctl(balancer, "maintenance", "on")
    old.set(max_prepared_transactions=1)
    old.start()
    if hidden_by == "PREPARE":
        old.query("BEGIN; INSERT INTO written VALUES (-1); PREPARE TRANSACTION 'order'")
    else:
        [(name, offset)] = old.query("SELECT * FROM pg_walfile_name_offset(pg_current_wal_insert_lsn())")
        old.query("INSERT INTO written SELECT generate_series(1, 1000)")
        old.query("CHECKPOINT")
        with open(old.data / "pg_wal" / name, "r+b") as wal:
            wal.seek(offset + 1000)
            wal.write(bytes(100))
    ctl(balancer, "maintenance", "off")
    assert refusal in await_outcome(balancer, "recovery")


@pytest.mark.parametrize("failover", [False, True], ids=["first timeline", "after a failover"])
def test_a_cascade_stays_while_its_middle_standby_is_down(moving, guard, failover):
    balancer = guard(backend_tags2="nofailover", **recovery(moving))
    middle = 0 if failover else 1
    if failover:
        replace_primary(moving, balancer)
        ctl(balancer, "recover", "0", "--wait", "60")
    cascade(moving, 2, middle)
    source = moving.nodes[2].scalar("SHOW primary_conninfo")
    recoveries = outcomes(balancer, "recovery")
    end(moving.nodes[middle], signal.SIGINT)
    # The quarantine begins three seconds after a standby that has missed a failover is redirected.
    await_condition(lambda: status_of(balancer, 2) == "quarantined" or outcomes(balancer, "recovery") != recoveries, 30)
    assert moving.nodes[2].scalar("SHOW primary_conninfo") == source and outcomes(balancer, "recovery") == recoveries
    moving.nodes[middle].start()
    await_condition(lambda: status_of(balancer, 2) == "up", 30)


def test_a_standby_that_was_down_during_a_switchover_follows_the_new_primary(moving, guard):
    balancer = guard(switchover_via_sql="on")
    await_writes(balancer)
    end(moving.nodes[2], signal.SIGINT)
    await_condition(lambda: status_of(balancer, 2) == "down")
    ctl(balancer, "promote", "1", "--wait", "60")
    await_condition(lambda: status_of(balancer, 0) == "up")
    moving.nodes[2].start()
    await_condition(lambda: moving.nodes[1].scalar("SELECT count(*) FROM pg_stat_replication") == 2, 40)


def miss_failover(moving, leader) -> None:
    """Node 2 is down while node 1 replaces node 0, and while node 0 is recovered."""
    end(moving.nodes[2], signal.SIGINT)
    await_condition(lambda: status_of(leader, 2) == "down")
    await_writes(leader)
    replace_primary(moving, leader)
    ctl(leader, "recover", "0", "--wait", "60")


def await_direct_standbys(primary, count: int) -> None:
    await_condition(lambda: primary.scalar("SELECT count(*) FROM pg_stat_replication") == count, 40, "the standbys follow the primary")


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_a_standby_that_missed_a_failover_is_redirected_after_a_restart_of_pgbalancer(moving, guards, count):
    leader, *others = guards(count, **recovery(moving))
    miss_failover(moving, leader)
    leader.stop()
    if not others:
        leader.start()
    moving.nodes[2].start()
    await_direct_standbys(moving.nodes[1], 2)


def test_a_standby_that_missed_a_failover_is_redirected_although_it_once_cascaded(moving, guard):
    """The servers' last answers still show the cascade when the standby stops."""
    cascade(moving, 2, 1)
    balancer = guard(**recovery(moving))
    await_condition(lambda: '"cascades"' in (balancer.directory / "pgbalancer.state").read_text(), 30)
    cascade(moving, 2, 0)
    await_direct_standbys(moving.primary, 2)
    miss_failover(moving, balancer)
    moving.nodes[2].start()
    await_direct_standbys(moving.nodes[1], 2)


def test_a_standby_is_redirected_while_it_waits_between_two_timelines(moving, guard):
    """Its WAL receiver stays connected to the former primary, and PostgreSQL does not restart a receiver in that state."""
    old, new, absent = moving.nodes
    balancer = guard(**recovery(moving))
    miss_failover(moving, balancer)
    ctl(balancer, "maintenance", "on")
    absent.set(wal_retrieve_retry_interval="1h", primary_slot_name="late")
    absent.start()
    await_condition(lambda: absent.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval'"))
    old.query("SELECT pg_create_physical_replication_slot('late')")
    # The receiver wakes the startup process at the end of the timeline. That must come before the pause, or it would end the pause.
    with contextlib.ExitStack() as startup:
        with processes.stopped(pid_in(old)):
            absent.reload()
            await_condition(lambda: absent.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'RecoveryWalStream'"))
            startup.enter_context(processes.stopped(worker_process(absent, "startup")))
        await_condition(lambda: absent.query("SELECT status FROM pg_stat_wal_receiver") == [("waiting",)])
    await_condition(lambda: absent.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval'"))
    ctl(balancer, "maintenance", "off")
    assert await_outcome(balancer, "recovery", 2).startswith("succeeded")
    await_direct_standbys(new, 2)


def test_a_cascading_standby_that_missed_a_switchover_keeps_its_source(session_directory):
    cluster = MovingCluster(session_directory, standbys=3)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.stop)
        cascade(cluster, 3, 2)
        absent = cluster.nodes[3]
        source = absent.scalar("SHOW primary_conninfo")
        balancer = PgBalancer(session_directory, cluster, switchover_via_sql="on", **ADMIN)
        cleanup.callback(balancer.stop)
        await_condition(lambda: all(status_of(balancer, node) == "up" for node in range(4)))
        end(absent, signal.SIGINT)
        await_condition(lambda: status_of(balancer, 3) == "down")
        ctl(balancer, "promote", "1", "--wait", "60")
        absent.start()
        assert await_outcome(balancer, "recovery").startswith("succeeded")
        assert absent.scalar("SHOW primary_conninfo") == source
