"""Settings of the servers that a switchover or failover must keep, clear or not be subject to."""

import signal

import pytest

from support.moving_cluster import (
    await_outcome,
    await_writes,
    data_directories,
    end,
    primary_of,
    sample,
    states,
    status_of,
    use_slots,
    writes,
)
from support.paths import postgres_major
from support.server_settings import configure
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def by_command(cluster) -> dict:
    return {"demote_command": f"{sample('demote_command')} %a %h %D"} | data_directories(cluster)


def switch_to(balancer, node: int, number: int = 1, *options: str) -> str:
    await_condition(lambda: balancer.command("ctl", "promote", str(node), *options).returncode == 0, 20, "the switchover begins")
    return await_outcome(balancer, "switchover", number)


def extend_conninfo(server, more: str) -> None:
    configure(server, "primary_conninfo", f"{server.scalar('SHOW primary_conninfo')} {more}")


# Recovery targets


@pytest.mark.parametrize("means", ["by command", pytest.param("over SQL", marks=pytest.mark.long)])
def test_recovery_targets_of_a_restore_are_cleared(moving, guard, means):
    primary = moving.primary
    primary.set(recovery_target_time="2001-01-01 00:00:00+00", recovery_target_action="promote")
    primary.restart()
    primary.query("ALTER SYSTEM SET recovery_target_timeline = 'current'")  # not in force yet
    for standby in moving.standbys:
        standby.reload()
    moving.await_roles("primary", "standby", "standby")
    balancer = guard(**(by_command(moving) if means == "by command" else {"switchover_via_sql": "on"}))
    assert switch_to(balancer, 1).startswith("succeeded")
    assert writes(balancer)
    moving.await_roles("standby", "primary", "standby", deadline=5)
    assert moving.await_same_rows("written") == 1
    assert "recovery_target_time = '2001-01-01" in balancer.log_text()


@pytest.mark.long
def test_a_recovery_target_on_the_command_line_refuses_the_switchover(moving, guard):
    moving.primary.arguments = ["-c", "recovery_target_name=before"]
    moving.primary.restart()
    outcome = switch_to(guard(**by_command(moving)), 1)
    assert outcome.startswith("failed") and "recovery_target_name is set on its command line" in outcome


@pytest.mark.long
def test_an_old_primary_that_comes_back_as_one_is_stopped(moving, guard, tmp_path):
    script = tmp_path / "demote"
    script.write_text(f'#!/bin/sh\n[ $1 != start ] || rm $3/standby.signal\nexec {sample("demote_command")} "$@"\n')
    script.chmod(0o755)
    balancer = guard(demote_command=f"{script} %a %h %D", **data_directories(moving))
    outcome = switch_to(balancer, 1)
    assert outcome.startswith("failed") and "has come back as a primary" in outcome
    moving.await_roles("down", "primary", "standby")
    assert primary_of(balancer) == 1 and writes(balancer)


# Replication logins


def test_a_server_keeps_its_replication_login(moving, guard):
    moving.primary.query("CREATE ROLE own REPLICATION LOGIN")
    configure(moving.primary, "primary_conninfo", "host=gone user=own password=own-secret sslmode=disable")
    extend_conninfo(moving.nodes[1], "password=admin-secret")
    balancer = guard(switchover_via_sql="on", cluster_admin_password="admin-secret")
    assert switch_to(balancer, 1).startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    conninfo = moving.nodes[0].scalar("SHOW primary_conninfo")
    assert "user='own' password='own-secret' sslmode='disable'" in conninfo and "admin-secret" not in conninfo


def test_a_server_without_a_login_gets_replication_user(moving, guard):
    moving.primary.query("CREATE ROLE repl REPLICATION LOGIN")
    extend_conninfo(moving.nodes[1], "password=admin-secret")
    settings = {"switchover_via_sql": "on", "cluster_admin_password": "admin-secret"}
    assert switch_to(guard(**settings, replication_user="repl", replication_password="x y"), 1).startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    conninfo = moving.nodes[0].scalar("SHOW primary_conninfo")
    assert "user='repl' password='x y'" in conninfo and "admin-secret" not in conninfo


def test_the_admins_password_is_copied_only_for_want_of_another_login(moving, guard):
    extend_conninfo(moving.nodes[1], "password=admin-secret")
    balancer = guard(switchover_via_sql="on", cluster_admin_password="admin-secret")
    assert switch_to(balancer, 1).startswith("succeeded")
    assert "contains the password of cluster_admin_user; set replication_user" in balancer.log_text()


def test_a_standby_that_lives_on_the_archive_is_left_alone(moving, guard):
    moving.nodes[2].set(restore_command="false")
    moving.nodes[2].restart()
    configure(moving.nodes[2], "primary_conninfo", "")
    balancer = guard(backend_flag2="DISALLOW_TO_FAILOVER")
    end(moving.primary, signal.SIGKILL)
    outcome = await_outcome(balancer, "failover")
    assert outcome.startswith("succeeded") and "node 2" not in outcome
    assert moving.nodes[2].scalar("SHOW primary_conninfo") == ""


# Timeouts and other defaults


def test_defaults_of_the_servers_do_not_apply_to_pgbalancers_connections(moving, guard):
    defaults = {
        "statement_timeout": "1ms",
        "lock_timeout": "1ms",
        "default_transaction_read_only": "on",
        "default_transaction_isolation": "serializable",
        "search_path": "trap,pg_catalog",
    }
    defaults |= {"idle_session_timeout": "10ms"} if postgres_major() >= 14 else {}
    defaults |= {"transaction_timeout": "1ms"} if postgres_major() >= 17 else {}
    moving.primary.query("CREATE ROLE admin SUPERUSER LOGIN; CREATE SCHEMA trap; GRANT USAGE ON SCHEMA trap TO PUBLIC")
    moving.primary.query("CREATE OPERATOR trap.= (LEFTARG = name, RIGHTARG = name, FUNCTION = namene)")
    for name, value in defaults.items():
        for role in "admin", "health":
            moving.primary.query(f"ALTER ROLE {role} SET {name} = {value if name == 'search_path' else repr(value)}")
    moving.await_replay()
    balancer = guard(switchover_via_sql="on", cluster_admin_user="admin")
    await_condition(lambda: states(balancer) == ["up, primary", "up, standby", "up, standby"])
    assert switch_to(balancer, 1).startswith("succeeded")
    moving.await_roles("standby", "primary", "standby")
    await_writes(balancer)


# Logical slots


def consume(server) -> int:
    """Returns how many inserted rows the slot has delivered."""
    server.query("SELECT pg_log_standby_snapshot()")
    return server.scalar("SELECT count(*) FROM pg_logical_slot_get_changes('changes', NULL, NULL) WHERE data ~ 'INSERT'")


def await_copy(primary, standby) -> None:
    """A copy becomes usable when the consumer has passed the point at which it was made."""

    def usable():
        assert consume(primary) == 0
        standby.query("SELECT pg_reload_conf()")
        return standby.query("SELECT 1 FROM pg_replication_slots WHERE slot_name = 'changes' AND synced AND NOT temporary")

    await_condition(usable, 30, "the standby has a copy of the slot")


@pytest.fixture
def synchronised(moving):
    """`moving` with a failover slot `changes`, which its standbys copy."""
    use_slots(moving)
    for server in moving.standbys:
        extend_conninfo(server, "dbname=postgres")
    moving.primary.query("SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)")
    for server in moving.nodes:
        configure(server, "sync_replication_slots", "on")
    await_copy(moving.primary, moving.nodes[1])
    return moving


@pytest.mark.since_postgres(17)
@pytest.mark.parametrize("means", ["by command", pytest.param("over SQL", marks=pytest.mark.long)])
def test_a_failover_slot_moves_with_the_primary_and_back(synchronised, guard, means):
    first, second = synchronised.nodes[:2]
    first.query("SELECT pg_create_logical_replication_slot('local', 'test_decoding')")
    balancer = guard(**(by_command(synchronised) if means == "by command" else {"switchover_via_sql": "on"}))
    assert writes(balancer) and consume(first) == 1
    assert switch_to(balancer, 1, 1, "--yes").startswith("succeeded")
    assert consume(second) == 0
    await_copy(second, first)
    second.query("INSERT INTO written SELECT generate_series(1, 100)")
    assert consume(second) == 100
    await_condition(lambda: status_of(balancer, 0) == "up")
    assert switch_to(balancer, 0, 2).startswith("succeeded")
    assert writes(balancer) and consume(first) == 1
    assert first.query("SELECT 1 FROM pg_replication_slots WHERE slot_name = 'local'")


@pytest.mark.since_postgres(17)
@pytest.mark.long
def test_a_successor_whose_copy_of_a_slot_is_outdated_is_refused(synchronised, guard):
    configure(synchronised.nodes[1], "hot_standby_feedback", "off")  # ends the synchronisation
    balancer = guard(switchover_via_sql="on")
    assert writes(balancer) and consume(synchronised.primary) == 1
    outcome = switch_to(balancer, 1)
    assert outcome.startswith("failed") and 'no up-to-date copy of the failover slot "changes"' in outcome


@pytest.mark.since_postgres(17)
@pytest.mark.long
def test_a_failover_slot_is_dropped_on_a_former_primary_that_is_told_to_follow(synchronised, guard):
    first, second = synchronised.nodes[:2]
    balancer = guard(backend_flag2="DISALLOW_TO_FAILOVER", recovery_command="false", replication_user="postgres")
    end(first, signal.SIGINT)
    await_writes(balancer)
    (first.data / "standby.signal").touch()
    first.set(primary_slot_name="slot0")
    first.start()
    await_condition(lambda: balancer.command("ctl", "recover", "0").returncode == 0)
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    assert consume(second) == 1
    await_copy(second, first)
