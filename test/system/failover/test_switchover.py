"""Switchover: the primary and a standby change places, or everything stays as it was. What sessions see of it is in
test_failover_clients.py.
"""

import contextlib
import os
import signal
import threading
from pathlib import Path

import pytest

from support import frontend, processes
from support.failover_steps import await_log
from support.inspection import ctl
from support.moving_cluster import (
    await_outcome,
    await_writes,
    data_directories,
    demotion,
    end,
    installed,
    move_configuration,
    outcomes,
    pid_in,
    primary_of,
    role_of,
    sample,
    slots,
    status_of,
    use_slots,
    writes,
)
from support.postgres import postgres_program
from support.raw_client import connected
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture(params=["by command", "over SQL"])
def means(request, moving) -> dict:
    """What stops the old primary."""
    if request.param == "over SQL":
        return {"switchover_via_sql": "on"}
    return {"demote_command": installed("demote_command")} | data_directories(moving)


def promote(balancer, *arguments: str) -> None:
    done = balancer.command("ctl", "promote", *arguments)
    assert done.returncode == 0, done.stderr


def refusal(balancer, *arguments: str) -> str:
    done = balancer.command("ctl", *arguments)
    assert done.returncode == 1, done.stdout
    return done.stdout + done.stderr


def test_they_change_places_and_back(moving, guard, means):
    use_slots(moving)
    moving.primary.query("SELECT pg_create_physical_replication_slot('backup', true)")
    balancer = guard(**means)
    assert writes(balancer)
    promote(balancer, "1")
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    assert [slots(server) for server in moving.nodes] == [{"backup": False}, {"slot1": True, "slot2": True}, {}]
    assert 'WAL for the replication slot "backup", which is not in use' in balancer.log_text()
    assert primary_of(balancer) == 1 and writes(balancer)
    await_condition(lambda: status_of(balancer, 0) == "up")
    promote(balancer, "0")
    assert await_outcome(balancer, "switchover", 2).startswith("succeeded")
    moving.await_roles("primary", "standby", "standby")
    assert [slots(server) for server in moving.nodes] == [{"backup": False, "slot1": True, "slot2": True}, {}, {}]
    assert writes(balancer)
    assert moving.await_same_rows("written") == 3


@pytest.mark.long
def test_without_a_number_the_most_advanced_standby_is_taken(moving, guard):
    balancer = guard(switchover_via_sql="on", backend_weight2=2)
    promote(balancer)
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    moving.await_roles("standby", "standby", "primary")


@pytest.mark.long
def test_without_means_to_stop_the_primary_it_takes_force(moving, guard):
    balancer = guard()
    assert "demote_command" in refusal(balancer, "promote", "1")
    assert "already" in refusal(balancer, "promote", "0")
    promote(balancer, "1", "--force")
    assert "needs recovery" in await_outcome(balancer, "switchover")
    assert [role_of(server) for server in moving.nodes] == ["primary", "primary", "standby"]
    before = moving.nodes[0].scalar("SELECT count(*) FROM written")
    await_writes(balancer)
    assert primary_of(balancer) == 1
    assert moving.nodes[0].scalar("SELECT count(*) FROM written") == before


def test_no_standby_is_promoted_beside_a_detached_primary(moving, guard):
    balancer = guard(switchover_via_sql="on")
    assert writes(balancer)
    ctl(balancer, "detach", "0", "--force")
    for node in ["1"], []:
        assert "the primary was detached, but may still be running" in refusal(balancer, "promote", *node)
    ctl(balancer, "attach", "0")
    await_writes(balancer)
    assert primary_of(balancer) == 0 and not outcomes(balancer, "failover")
    moving.await_roles("primary", "standby", "standby")
    assert moving.await_same_rows("written") == 2


def test_a_transaction_that_does_not_end_ends_the_switchover(moving, guard):
    balancer = guard(switchover_via_sql="on", switchover_drain_timeout="500ms")
    with balancer.connect(dbname="postgres", autocommit=False) as client:
        client.execute("INSERT INTO written VALUES (1)")
        promote(balancer, "1")
        assert "switchover_drain_timeout" in await_outcome(balancer, "switchover")
        client.execute("INSERT INTO written VALUES (2)")
    assert writes(balancer)
    moving.await_roles("primary", "standby", "standby")
    assert moving.await_same_rows("written") == 3


def test_the_successor_dies_and_the_old_primary_goes_on(moving, guard, tmp_path):
    balancer = guard(**demotion(moving, tmp_path, f"kill -QUIT {pid_in(moving.nodes[1])}"))
    promote(balancer, "1")
    assert "remains the primary" in await_outcome(balancer, "switchover")
    await_writes(balancer)
    moving.await_roles("primary", "down", "standby")


@pytest.mark.parametrize("pgdata, option", [("data", "-D data"), ("etc", ""), pytest.param("data", "", marks=pytest.mark.long)])
def test_a_primary_that_could_not_restart_itself_is_not_stopped(moving, guard, pgdata, option):
    """pg_ctl would look for postgresql.conf in the wrong place, unless PGDATA was the data directory anyway."""
    primary = moving.primary
    if pgdata == "etc":
        move_configuration(primary)
    primary.stop()
    options = f"-p {primary.port} -k {primary.socket_directory} {option}"
    command = [postgres_program("pg_ctl"), "-l", "started.log", "-o", options, "start"]
    processes.run_as_server_user(command, cwd=primary.directory, env=os.environ | {"PGDATA": pgdata})
    for standby in moving.standbys:
        standby.reload()
    moving.await_roles("primary", "standby", "standby")
    balancer = guard(switchover_via_sql="on")
    promote(balancer, "1")
    if pgdata == "data" and not option:
        assert await_outcome(balancer, "switchover").startswith("succeeded")
        moving.await_roles("standby", "primary", "standby")
    else:
        assert "absolute path after -D" in await_outcome(balancer, "switchover")
        assert moving.roles() == ["primary", "standby", "standby"]


def test_the_successor_dies_while_the_old_primary_restarts_itself(moving, guard):
    """Whenever that happens, one server is soon the primary and the other that is left follows it."""
    balancer = guard(switchover_via_sql="on")

    def kill():
        await_condition(lambda: "stopping node 0" in balancer.log_text(), 30, interval=0.001)
        end(moving.nodes[1], signal.SIGKILL)

    killer = threading.Thread(target=kill)
    killer.start()
    promote(balancer, "1")
    killer.join()
    await_outcome(balancer, "switchover", deadline=20)
    await_writes(balancer)
    await_condition(lambda: sorted(moving.roles()) == ["down", "primary", "standby"], 30)
    moving.await_same_rows("written")


def restart_script_of(server) -> int:
    """The shell that waits in the server's data directory for the order to restart that server."""
    for entry in Path("/proc").glob("[0-9]*"):
        pid = int(entry.name)
        with contextlib.suppress(OSError):
            if (entry / "cwd").samefile(server.data) and os.getsid(pid) == pid and "pgbalancer.order" in processes.command_line(pid):
                return pid
    raise AssertionError("no script is waiting")


def test_a_primary_that_did_not_stop_in_time_stays_the_primary(moving, guard):
    """Neither the late script nor the next restart may make that server a standby."""
    old, before = moving.primary, pid_in(moving.primary)
    balancer = guard(switchover_via_sql="on", switchover_drain_timeout="1min")
    with contextlib.closing(balancer.connect(dbname="postgres")) as delaying:
        with balancer.connect(dbname="postgres") as first:
            first.execute("BEGIN; INSERT INTO written VALUES (1)")  # clients are held once this transaction has ended
            promote(balancer, "1")
            await_log([balancer], "waiting for old transactions")
            delaying.execute("BEGIN; INSERT INTO written VALUES (2)")
            first.execute("COMMIT")
        await_log([balancer], "waiting for transactions to end")
        script = await_condition(lambda: restart_script_of(old))
        with processes.stopped(script):
            processes.run_as_server_user(["touch", old.data / "standby.signal"])  # the script's first step
            delaying.execute("COMMIT")
            outcome = await_outcome(balancer, "switchover")
    assert outcome.startswith("failed") and "did not restart as a standby" in outcome and "remains the primary" in outcome
    await_condition(lambda: not processes.is_alive(script), what="the script has ended")
    assert pid_in(old) == before and not (old.data / "standby.signal").exists()
    await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")
    assert moving.await_same_rows("written") == 3


@pytest.mark.long
def test_what_cannot_be_stopped_goes_on(moving, guard, tmp_path):
    balancer = guard(**demotion(moving, tmp_path, "echo no way; exit 1"))
    promote(balancer, "1")
    outcome = await_outcome(balancer, "switchover")
    assert "no way" in outcome and "remains the primary" in outcome
    assert writes(balancer)
    moving.await_roles("primary", "standby", "standby")


@pytest.mark.long
def test_a_supervisor_killed_in_a_switchover_leaves_one_primary(moving, guard, tmp_path):
    begun = tmp_path / "begun"
    balancer = guard(**demotion(moving, tmp_path, f"touch {begun}; sleep 1"))
    promote(balancer, "1")
    await_condition(begun.exists, 30)
    balancer.signal(signal.SIGKILL)
    balancer.wait()
    balancer.start(60)
    await_writes(balancer)
    await_condition(lambda: sorted(moving.roles()) == ["primary", "standby", "standby"], 60)


@pytest.mark.long
def test_the_process_of_a_switchover_is_killed_and_a_failover_ends_it(moving, guard, tmp_path):
    begun = tmp_path / "begun"
    script = tmp_path / "demote"
    script.write_text(f"#!/bin/sh\n{sample('demote_command')} $@ && {sample('demote_command')} start $2 $3\n"
                      f"touch {begun}; sleep 60\n")  # fmt: skip
    script.chmod(0o755)
    balancer = guard(demote_command=f"{script} %a %h %D", **data_directories(moving))
    promote(balancer, "1")
    await_condition(begun.exists, 30)
    (process,) = [pid for pid in processes.children(balancer.pid) if "operation" in processes.command_line(pid)]
    os.kill(process, signal.SIGKILL)
    await_writes(balancer)
    await_condition(lambda: sorted(moving.roles()) == ["primary", "standby", "standby"], 30)


@pytest.mark.long
def test_one_thing_at_a_time(moving, guard, tmp_path):
    balancer = guard(**demotion(moving, tmp_path, f"while [ ! -e {tmp_path}/go ]; do sleep 0.1; done"))
    promote(balancer, "1")
    assert "in progress" in refusal(balancer, "promote", "2")
    assert "detach the node afterwards" in refusal(balancer, "detach", "1")
    (tmp_path / "go").touch()
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")


@pytest.mark.long
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_a_shutdown_amid_a_switchover(moving, guard, tmp_path, signum):
    """Who waits for it is served if the shutdown is smart, and it ends with a primary in any case."""
    begun, go = tmp_path / "begun", tmp_path / "go"
    balancer = guard(failover_hold_timeout=0, **demotion(moving, tmp_path, f"touch {begun}; while [ ! -e {go} ]; do sleep 0.1; done"))
    with connected(balancer) as client:
        client.query("SELECT 1")
        promote(balancer, "1")
        await_condition(begun.exists, 30)
        client.send(frontend.query("INSERT INTO written VALUES (7)"))
        rest = RestClient(balancer.rest_port)
        await_condition(lambda: rest.get("/api/v1/pool/stats").json["waiting_clients"] == 1, what="it waits")
        balancer.signal(signum)
        await_condition(lambda: " shutdown" in balancer.log_text())
        go.touch()
        told = client.receive_to_end()
    assert told[-1].sqlstate == "57P01" and [m.kind for m in told].count(b"C") == (signum == signal.SIGTERM)
    assert balancer.wait(30) == 0
    await_condition(lambda: moving.roles().count("primary") == 1, 30)
