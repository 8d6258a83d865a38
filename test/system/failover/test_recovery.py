"""Online recovery: what was lost, or has lost its way, becomes a standby of the present primary again."""

import os
import re
import signal
import subprocess

import pytest

from support import processes
from support.moving_cluster import (
    RECEIVER_RESTART_SECONDS,
    await_divergence,
    await_outcome,
    await_writes,
    end,
    move_configuration,
    primary_of,
    recovery,
    role_of,
    server_command,
    slots,
    status_of,
    use_slots,
)
from support.server_command import variables
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def recover(balancer, node: int, *options: str) -> None:
    done = balancer.command("ctl", "recover", str(node), *options)
    assert done.returncode == 0, done.stderr


def lose_the_primary(cluster, balancer) -> None:
    """With a write that no standby has got."""
    old = cluster.nodes[0]
    end(old, signal.SIGKILL)
    await_outcome(balancer, "failover")
    await_writes(balancer)


@pytest.mark.parametrize("hints, program", [("on", "pg_rewind"), pytest.param("off", "pg_basebackup", marks=pytest.mark.long)])
def test_the_old_primary_comes_back_as_a_standby(moving, guard, hints, program):
    moving.nodes[0].set(wal_log_hints=hints)
    move_configuration(moving.nodes[0])
    use_slots(moving)
    balancer = guard(**recovery(moving))
    lose_the_primary(moving, balancer)
    recover(balancer, 0)
    assert (await_outcome(balancer, "recovery")).startswith("succeeded"), balancer.log_text()
    moving.await_roles("standby", "primary", "standby")
    assert slots(moving.nodes[1]) == {"slot1": True, "slot2": True}
    await_condition(lambda: status_of(balancer, 0) == "up", 60, "it is used again")
    moving.await_same_rows("written")
    log = balancer.log_text()
    assert ("neither data checksums nor wal_log_hints" in log) == (program == "pg_basebackup")


@pytest.mark.long
def test_a_standby_whose_wal_the_primary_has_no_more(moving, guard):
    """pg_rewind finds nothing to do: the histories are the same."""
    balancer = guard(**recovery(moving))
    end(moving.nodes[2], signal.SIGINT)
    await_condition(lambda: status_of(balancer, 2) == "down")
    for _ in range(5):
        moving.primary.query("INSERT INTO written VALUES (0)")
        moving.primary.query("SELECT pg_switch_wal()")
        moving.primary.query("CHECKPOINT")
    recover(balancer, 2)
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    moving.await_roles("primary", "standby", "standby")
    assert "the primary has removed the WAL" in balancer.log_text()


def test_the_command_may_be_killed_half_way(moving):
    """By the loss of the pgbalancer that has begun it. The next one finds the data half rewound."""
    old, new = moving.nodes[:2]
    new.query("SELECT pg_promote()")
    old.query("INSERT INTO written VALUES (0)")
    end(old, signal.SIGINT)
    new.query("CHECKPOINT")
    command = [server_command(), "recover"]
    login = variables(old, new)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True, env=login) as begun:
        assert any(b"need to copy" in line for line in begun.stdout)
        os.killpg(begun.pid, signal.SIGKILL)
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True, env=login)
    assert old.scalar("SHOW port") == str(old.port)
    assert role_of(old) == "standby"


@pytest.mark.long
def test_a_standby_that_is_made_anew_keeps_its_slot(moving, guard):
    """The new primary's settings are copied with its data. The slot they name is in use by the old primary."""
    use_slots(moving)
    balancer = guard(**recovery(moving))
    lose_the_primary(moving, balancer)
    recover(balancer, 0)
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    lost = moving.nodes[2]
    for number, slot in (2, "slot2"), (3, "pgbalancer_2"):
        await_condition(lambda: status_of(balancer, 2) == "up", 60, "it is in use")
        end(lost, signal.SIGKILL)
        await_condition(lambda: status_of(balancer, 2) == "down")  # until then, a recovery is refused
        recover(balancer, 2)
        assert await_outcome(balancer, "recovery", number).startswith("succeeded")
        assert lost.scalar("SELECT slot_name FROM pg_stat_wal_receiver") == slot
        assert slots(moving.nodes[1])["slot1"]
        (lost.data / "postgresql.auto.conf").write_text("")  # as if it had none


def test_two_timelines_of_the_same_number(moving, guard):
    """One server promoted by mistake, then another in a failover: pg_rewind goes by the number alone."""
    balancer = guard(**recovery(moving))
    moving.nodes[2].query("SELECT pg_promote()")
    moving.nodes[2].query("INSERT INTO written SELECT generate_series(-100, -1)")
    await_divergence(balancer, 2)
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    recover(balancer, 2)
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    moving.await_roles("down", "primary", "standby")
    moving.await_same_rows("written")
    assert moving.nodes[2].scalar("SELECT count(*) FROM written WHERE n < 0") == 0


def test_one_that_is_in_use_and_well_takes_force(moving, guard):
    moving.await_roles("primary", "standby", "standby")
    balancer = guard(**recovery(moving))
    refused = balancer.command("ctl", "recover", "2")
    assert refused.returncode == 1 and "in use" in refused.stderr


@pytest.mark.long
def test_one_that_receives_from_another_standby_is_made_a_standby_of_the_primary(moving, guard):
    """So it is said in the end; and the other may be one that leads nowhere."""
    balancer = guard(**recovery(moving))
    primary, between, last = moving.nodes
    conninfo = last.scalar("SHOW primary_conninfo").replace(str(primary.port), str(between.port))
    last.query("ALTER SYSTEM SET primary_conninfo = '{}'".format(conninfo.replace("'", "''")))
    last.reload()
    sender = "SELECT max(sender_port) FROM pg_stat_wal_receiver WHERE status = 'streaming'"
    await_condition(lambda: last.scalar(sender) == between.port, RECEIVER_RESTART_SECONDS)
    recover(balancer, 2, "--force")
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    assert last.scalar(sender) == primary.port


@pytest.mark.long
def test_an_old_primary_that_woke_up_loses_what_only_it_has(moving, guard):
    """Split brain, healed: it runs, and has been written to."""
    balancer = guard(**recovery(moving))
    lose_the_primary(moving, balancer)
    moving.nodes[0].start()
    moving.nodes[0].query("INSERT INTO written VALUES (-1)")
    recover(balancer, 0)
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    moving.await_same_rows("written")
    assert moving.nodes[0].scalar("SELECT count(*) FROM written WHERE n < 0") == 0


@pytest.mark.long
def test_a_standby_whose_data_differ_is_not_taken_for_one_that_follows(moving, guard):
    """The new primary lets it connect, and only then finds out."""
    balancer = guard(**recovery(moving))
    lose_the_primary(moving, balancer)
    old = moving.nodes[0]
    old.start()
    old.query("INSERT INTO written VALUES (-1)")
    processes.run_as_server_user(["touch", old.data / "standby.signal"])
    old.restart()
    recover(balancer, 0)
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    moving.await_same_rows("written")


@pytest.mark.long
def test_a_recovery_that_fails_says_why(moving, guard):
    balancer = guard(recovery_command="echo no space left; exit 1")
    lose_the_primary(moving, balancer)
    recover(balancer, 0)
    assert "no space left" in await_outcome(balancer, "recovery")
    assert role_of(moving.nodes[0]) == "down" and primary_of(balancer) == 1


@pytest.mark.long
def test_it_can_be_watched(moving, guard, tmp_path):
    command = f"echo copying; echo '12/34 kB (37%), 0/1 tablespace'; until [ -e {tmp_path}/go ]; do sleep 0.1; done; exit 1"
    balancer = guard(recovery_command=command)
    recover(balancer, 2, "--force")
    await_condition(lambda: re.search(r"recovery .* 37 .*copied 12 kB of 34 kB", operations(balancer)), what="it says how far it has got")
    (tmp_path / "go").touch()
    await_outcome(balancer, "recovery")


def operations(balancer) -> str:
    return balancer.command("ctl", "operations").stdout


@pytest.mark.long
def test_a_lost_primary_is_more_urgent_than_a_recovery(moving, guard):
    balancer = guard(recovery_command="sleep 1000")
    end(moving.nodes[2], signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 2) == "down")
    recover(balancer, 2)
    lose_the_primary(moving, balancer)
    assert await_outcome(balancer, "recovery").startswith("failed")
    moving.await_roles("down", "primary", "down")


def test_a_server_is_not_copied_from_an_address_that_is_local_to_each_machine(moving, guard, cables, tmp_path):
    """Node 1 seems to be on another machine. There, the primary's address would lead to node 1 itself."""
    primary, standby, _ = moving.nodes
    standby.set(listen_addresses="*")
    standby.restart()
    source = tmp_path / "source"
    balancer = guard(
        backends=[(primary.socket_directory, primary.port), (cables.here(0), standby.port)],
        cables=cables,
        allow_trust_remote="on",
        recovery_command=f"echo %H >{source}",
    )
    recover(balancer, 1, "--force")
    outcome = await_outcome(balancer, "recovery")
    assert outcome.startswith("failed") and "is local to each machine: set backend_replication_hostname0" in outcome, outcome
    assert not source.exists()
    moving.await_roles("primary", "standby", "standby")


def test_the_primary_is_not_recovered_nor_is_anything_without_a_command(moving, guard):
    balancer = guard()
    assert "recovery_command" in balancer.command("ctl", "recover", "1").stderr
    balancer.write_conf(recovery_command="true")
    balancer.reload()
    await_condition(lambda: "configuration reloaded" in balancer.log_text())
    assert "is the primary" in balancer.command("ctl", "recover", "0").stderr
