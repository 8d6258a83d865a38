"""pgbalancer hand-over, with a stand-in for systemctl. machines/test_reboot.py has real shutdowns."""

import contextlib
import os
import signal
import subprocess

import pytest

from support.inspection import ctl
from support.moving_cluster import await_writes, data_directories, end, outcomes, primary_of, slots, status_of, use_slots
from support.paths import pgbalancer_binary
from support.synchronous_mode import await_holder
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def members(moving, guards):
    """members(**settings): three pgbalancers by their numbers, each beside the server with that number."""

    def make(**settings):
        beside = {f"backend_member{number}": number for number in range(3)}
        group = guards(3, **beside | data_directories(moving) | {"shutdown_grace": "1h"} | settings)
        await_condition(lambda: all(status_of(one, node) == "up" for one in group for node in range(3)), what="all servers are up")
        return sorted(group, key=lambda one: int(one.settings["pgbalancer_node_id"]))

    return make


@pytest.fixture
def hand_over(tmp_path):
    def run(member, state="stopping") -> subprocess.CompletedProcess:
        systemctl = tmp_path / "systemctl"
        systemctl.write_text(f'#!/bin/sh\n[ "$1" = is-system-running ] && echo {state}\nexit 1\n')
        systemctl.chmod(0o755)
        words = [pgbalancer_binary(), "-f", member.directory / "pgbalancer.conf", "hand-over"]
        environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=90, check=False)

    return run


def test_the_primary_is_handed_over_only_at_a_shutdown_and_returns_as_a_standby(moving, members, hand_over):
    old = moving.primary
    old.query(f"{SCHEMA} GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
    use_slots(moving)
    group = members(synchronous_mode="on", demote_command="false")
    await_holder(group[0])

    assert "the machine is not shutting down" in hand_over(group[0], "degraded").stdout
    assert "the node is not the primary" in hand_over(group[1]).stdout
    ctl(group[0], "maintenance", "on")
    assert "maintenance mode is on" in hand_over(group[0]).stdout
    ctl(group[0], "maintenance", "off")
    assert not any(outcomes(one, "switchover") for one in group)

    with Writers(group[1], "postgres", 3, pause=0.02) as writers, contextlib.closing(group[2].connect(dbname="postgres")) as idle:
        idle.execute("BEGIN; INSERT INTO written VALUES (-1)")
        writers.await_done()
        with group[0].conf_path.open("a") as file:
            file.write("max_pol = 'a mistake that was never reloaded\n")
        done = hand_over(group[0])
        assert done.returncode == 0 and "will start as a standby; 1 transaction was ended" in done.stdout, done
        writers.await_done()
    new = moving.nodes[primary_of(group[1])]
    assert new is not old and not writers.failures
    writers.check_books(new)
    assert new.query("SELECT slot_name FROM pg_replication_slots WHERE restart_lsn IS NULL") == []

    end(old, signal.SIGINT)
    await_condition(lambda: all("which will start as a standby" in ctl(one, "nodes") for one in group), what="no recovery is advised")
    old.start()
    await_condition(lambda: status_of(group[0], 0) == "up", 30, "the old primary is in use")
    assert moving.await_same_rows("ledger") > 0 and not any(outcomes(one, "recovery") for one in group)


def test_the_primary_stays_if_data_would_be_lost_or_no_standby_runs(moving, members, hand_over):
    primary = moving.primary
    primary.set(wal_level="logical")
    primary.restart()
    moving.await_roles("primary", "standby", "standby")
    primary.query("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")
    group = members()
    assert "slots would be missing: orders" in hand_over(group[0]).stdout and "orders" in slots(primary)

    primary.query("SELECT pg_drop_replication_slot('orders')")
    primary.query("CREATE UNLOGGED TABLE cache AS SELECT 1")
    skipped = hand_over(group[0])
    assert skipped.returncode == 0 and "is not handed over" in skipped.stdout and "unlogged tables" in skipped.stdout
    primary.query("DROP TABLE cache")
    for standby in moving.standbys:
        standby.stop()
    await_condition(lambda: "no standby can be promoted" in hand_over(group[0]).stderr, 30, "the switchover fails")
    await_writes(group[0])
    assert not (primary.data / "standby.signal").exists()


@pytest.mark.long
def test_a_stopped_primary_that_was_not_replaced_starts_as_the_primary(moving, members, hand_over):
    group = members(failover_command="false")
    done = hand_over(group[0])
    assert done.returncode == 1 and "no standby has replaced it" in done.stderr, done
    end(moving.primary, signal.SIGINT)
    moving.primary.start()
    await_writes(group[0])
    assert primary_of(group[0]) == 0
