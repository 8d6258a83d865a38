"""bctl nodes restart --all, with real servers."""

import contextlib
import json

import pytest

from support.bctl import Bctl
from support.moving_cluster import await_writes, cascade, end, installed, outcomes, pid_in, restarting, slots, status_of
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only

DONE, FAILED, USAGE, CONFLICT = 0, 1, 2, 6


@pytest.fixture
def settings(moving):
    return restarting(moving) | {"demote_command": installed("demote_command"), "failover_confirm_time": "3s"}


@pytest.fixture
def restart_all(moving, tmp_path):
    """Runs the command, and checks its exit code and which servers have a new process."""

    def run(balancer, *options, code=DONE, restarts=(0, 1, 2)):
        before = [pid_in(server) for server in moving.nodes]
        done = Bctl(tmp_path, "-p", balancer.rest_port)("nodes", "restart", "--all", *options, timeout=150)
        assert done.code == code, done.err
        assert [n for n, server in enumerate(moving.nodes) if pid_in(server) != before[n]] == list(restarts), done.err
        return done

    return run


def change(servers, setting: str) -> None:
    for server in servers:
        server.query(f"ALTER SYSTEM SET {setting}")
        server.query("SELECT pg_reload_conf()")


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)], ids=["alone", "at_a_follower"])
def test_each_server_restarts_once_while_clients_write(moving, guards, settings, restart_all, count):
    moving.primary.query("CREATE DATABASE bank OWNER app")
    moving.primary.query(SCHEMA, dbname="bank", user="app")
    moving.await_replay()
    balancers = guards(count, **settings, backend_tags1="nofailover")
    with Writers(balancers[-1], "bank", 2, pause=0.05) as writers:
        writers.await_done()
        done = restart_all(balancers[-1])
        assert moving.roles() == ["standby", "standby", "primary"]
        writers.await_done()
    assert done.out == "restarted: node 1, node 2, node 0; node 2 is the primary\n" and "step 3 of 3" in done.err
    assert not writers.failures and len(outcomes(balancers[0], "restart")) == 2
    writers.check_books(moving.nodes[2])


@pytest.mark.parametrize(
    "value, order", [(210, [1, 2, 0]), (190, [0, 1, 2]), (190, [0])], ids=["raised", "lowered", "lowered_on_the_primary"]
)
def test_a_changed_limit_decides_the_order(moving, guard, settings, restart_all, value, order):
    balancer, changed = guard(**settings), [moving.nodes[n] for n in order]
    change(changed, f"max_connections = {value}")
    done = restart_all(balancer, "--if-pending", "-F", "json", restarts=sorted(order))
    assert json.loads(done.out)["restarted"] == order and sorted(moving.roles()) == ["primary", "standby", "standby"]
    assert "could not replay" not in done.err
    assert (moving.roles()[0] == "primary") == (order[0] == 0)
    assert {server.scalar("SHOW max_connections") for server in changed} == {str(value)}
    restart_all(balancer, "--if-pending", restarts=[])


def test_a_lost_node_must_be_detached_and_a_synchronous_pair_then_restarts(moving, guard, settings, restart_all):
    change(moving.nodes, "synchronous_standby_names = '*'")
    balancer = guard(**settings)
    end(moving.nodes[2])
    await_condition(lambda: status_of(balancer, 2) == "down", 20)
    assert "node 2 is down" in restart_all(balancer, code=CONFLICT, restarts=[]).err
    balancer.command("ctl", "detach", "2", "--force")
    assert "skipped: node 2; node 1 is the primary" in restart_all(balancer, restarts=[0, 1]).out
    await_writes(balancer)


@pytest.mark.long
def test_in_a_cascade_the_direct_standby_is_promoted(moving, guard, settings, restart_all):
    cascade(moving, 1, 2)
    restart_all(guard(**settings))
    assert moving.roles() == ["standby", "standby", "primary"]


@pytest.mark.parametrize("setting", [{"demote_command": ""}, {"backend_flag0": "DISALLOW_TO_FAILOVER"}], ids=["no_command", "flag"])
def test_without_a_switchover_the_primary_restarts_in_place(moving, guard, settings, restart_all, setting):
    restart_all(guard(**settings | setting))
    assert moving.roles() == ["primary", "standby", "standby"]


def test_a_logical_slot_keeps_the_primary_in_place(moving, guard, settings, restart_all, tmp_path):
    moving.primary.set(wal_level="logical")
    moving.primary.restart()
    moving.await_roles("primary", "standby", "standby")
    moving.primary.query("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")
    balancer = guard(**settings)
    assert "not switching over, because the standbys lack a logical replication slot" in restart_all(balancer).err
    assert moving.roles() == ["primary", "standby", "standby"] and "orders" in slots(moving.primary)

    bctl = Bctl(tmp_path, "-p", balancer.rest_port)
    for refused in bctl.on_terminal("switchover"), bctl("switchover"):
        assert refused.code != DONE and "slots would be missing: orders" in refused.out + refused.err
    done = bctl("switchover", "--yes")
    assert done.code == DONE and "slots would be missing: orders" in done.out


def test_an_unlogged_table_keeps_the_primary_in_place(moving, guard, settings, restart_all):
    balancer = guard(**settings)
    await_writes(balancer)
    moving.primary.query("CREATE UNLOGGED TABLE cache AS SELECT generate_series(1, 1000)")
    assert "empties the unlogged tables" in restart_all(balancer).err
    assert balancer.query("SELECT count(*) FROM cache", user="postgres", dbname="postgres") == [(1000,)]


def test_a_single_server_restarts_once_its_old_transaction_is_ended(guard, settings, restart_all):
    balancer = guard(**settings, switchover_drain_timeout="300ms")
    for node in "12":
        balancer.command("ctl", "detach", node, "--force")
    with contextlib.closing(balancer.connect(dbname="postgres")) as report:
        report.execute("BEGIN; INSERT INTO written VALUES (1)")
        refused = balancer.command("ctl", "restart", "--all")
        assert refused.returncode == FAILED and "remaining: node 0" in refused.stderr, refused
        restart_all(balancer, "--terminate", restarts=[0])
    for option in "1", "--force", "--wait=0", "--if-role=standby", "--at=2099-01-01T00:00:00Z":
        restart_all(balancer, option, code=USAGE, restarts=[])


def test_a_standby_that_does_not_stream_again_stops_the_command(moving, guard, settings, restart_all):
    balancer = guard(**settings)
    rules = moving.primary.data / "pg_hba.conf"
    rules.write_text("host replication all all reject\n" + rules.read_text())
    moving.primary.query("SELECT pg_reload_conf()")
    failed = restart_all(balancer, "--seconds=8", code=FAILED, restarts=[1])
    assert "bctl: node 1 " in failed.err and "restarted: node 1; remaining: node 2, node 0" in failed.err
