"""use_slots: the servers keep the WAL that absent nodes need, within a limit."""

import re

import pytest

from support.moving_cluster import await_outcome, await_successor, await_writes, recovery, slots, status_of
from support.server_settings import configure
from support.synchronous_mode import await_health, await_holder
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def limit_slots(cluster, limit="1GB"):
    for server in cluster.nodes:
        server.set(wal_keep_size=0, max_slot_wal_keep_size=limit)
        server.reload()


def await_slots(server, idle=(), active=()):
    def reached():
        assert slots(server) == {f"pgbalancer_node_{node}": node in active for node in [*idle, *active]}
        return True

    await_condition(reached, 40, "the slots")


def await_all_slots(cluster, primary):
    standbys = {0, 1, 2} - {primary}
    await_slots(cluster.nodes[primary], [primary], standbys)
    for node in standbys:
        await_slots(cluster.nodes[node], [0, 1, 2])


def write_segments(primary, count):
    """The checkpoint removes the segments that nothing keeps."""
    for _ in range(count):
        primary.query("INSERT INTO written VALUES (1); SELECT pg_switch_wal()")
    primary.query("CHECKPOINT")


def test_an_absent_standby_and_the_old_primary_find_their_wal_after_a_failover(moving, guard):
    old, new, absent = moving.nodes
    limit_slots(moving)
    balancer = guard(use_slots="on", **recovery(moving))
    await_all_slots(moving, 0)
    absent.stop()
    write_segments(old, 3)
    moving.await_same_rows("written")
    new.query("CHECKPOINT")
    await_successor(balancer, 1)
    old.kill()
    assert await_outcome(balancer, "failover").startswith("succeeded")
    write_segments(new, 3)
    assert balancer.command("ctl", "recover", "0").returncode == 0
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    absent.start()
    await_all_slots(moving, 1)
    assert moving.await_same_rows("written", 30) == 6
    assert "pg_rewind: Done" in balancer.log_text() and "base backup" not in balancer.log_text()


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_slots_follow_a_switchover_and_idle_ones_keep_nothing_old(moving, guards, count):
    limit_slots(moving)
    leader, *others = guards(count, use_slots="on", switchover_via_sql="on")
    await_all_slots(moving, 0)
    await_writes(leader)
    assert leader.command("ctl", "promote", "1").returncode == 0
    assert await_outcome(leader, "switchover").startswith("succeeded")
    await_all_slots(moving, 1)
    position = moving.nodes[1].scalar("SELECT pg_current_wal_lsn()::text")
    write_segments(moving.nodes[1], 1)
    old = "SELECT 1 FROM pg_replication_slots WHERE NOT active AND (restart_lsn > %s::pg_lsn AND xmin IS NULL) IS NOT TRUE"
    await_condition(lambda: not any(server.query(old, [position]) for server in moving.nodes), 40, "the idle slots advance")
    assert "use_slots" not in leader.log_text()
    assert not any("replication slot" in other.log_text() for other in others)


def test_slots_go_with_their_node_and_with_the_parameter_but_the_operators_stay(moving, guard):
    limit_slots(moving)
    balancer = guard(use_slots="on")
    await_all_slots(moving, 0)
    moving.nodes[2].stop()
    balancer.write_conf(backend_hostname2=None, backend_port2=None)
    balancer.reload()
    await_slots(moving.primary, [0], [1])
    await_slots(moving.nodes[1], [0, 1])
    moving.primary.query("SELECT pg_create_physical_replication_slot('backup', true)")
    balancer.write_conf(use_slots="off")
    balancer.reload()
    await_slots(moving.nodes[1])
    await_condition(lambda: slots(moving.primary) == {"backup": False}, 40)
    await_writes(balancer)
    moving.await_same_rows("written", 30)


def test_slots_go_when_the_parameter_is_turned_off_with_a_restart(moving, guard):
    limit_slots(moving)
    balancer = guard(use_slots="on")
    await_all_slots(moving, 0)
    balancer.stop()
    balancer.write_conf(use_slots="off")
    balancer.start()
    for server in moving.nodes:
        await_slots(server)


def test_a_lost_standby_cannot_fill_the_disk(moving, guard):
    primary = moving.primary
    balancer = guard(use_slots="on", **recovery(moving))
    await_condition(lambda: "use_slots keeps no WAL on this server" in balancer.log_text(), 30)
    assert not slots(primary)
    limit_slots(moving, 8 * primary.scalar("SELECT pg_size_bytes(current_setting('wal_segment_size'))") >> 20)
    balancer.reload()
    await_all_slots(moving, 0)
    assert balancer.command("ctl", "detach", "2").returncode == 0
    moving.nodes[2].stop()
    write_segments(primary, 6)
    await_health(balancer, "degraded", "more than half")
    await_condition(lambda: re.search("WARNING.*need a new base backup: pgbalancer_node_2", balancer.log_text()), 30)
    status = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = 'pgbalancer_node_2'"
    assert primary.scalar(status) == "reserved"
    write_segments(primary, 5)
    await_condition(lambda: all(server.query(status) == [(None,)] for server in moving.nodes[:2]), 30, "the slots keep no WAL")
    await_health(balancer, "degraded", "the WAL for node 2 is no longer kept")
    assert "resolved: these slots" not in balancer.log_text()
    moving.nodes[2].start()
    refused = balancer.command("ctl", "attach", "2")
    assert refused.returncode != 0 and "needs recovery" in refused.stderr
    assert balancer.command("ctl", "recover", "2").returncode == 0
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    await_all_slots(moving, 0)
    assert balancer.command("ctl", "attach", "2").returncode == 0
    await_health(balancer, "ok")
    await_condition(lambda: status_of(balancer, 2) == "up", 30)


def test_a_copy_that_takes_a_nodes_slot_is_named(moving, guard):
    primary, standby, copy = moving.nodes
    limit_slots(moving)
    balancer = guard(use_slots="on", backend_hostname2=None, backend_port2=None)
    await_slots(primary, [0], [1])
    standby.stop()
    configure(copy, "primary_slot_name", "pgbalancer_node_1")
    await_slots(primary, [0], [1])
    standby.start()
    write_segments(primary, 1)
    await_health(balancer, "degraded", '"server2" uses its slot; clear primary_slot_name on that server')


@pytest.mark.parametrize("use_slots", ["off", "on"])
def test_synchronous_mode_names_standbys_that_share_a_default_name(moving, guard, use_slots):
    limit_slots(moving)
    moving.primary.query("SELECT pg_create_physical_replication_slot('pgbalancer_node_9')")
    for standby in moving.nodes[1:]:
        configure(standby, "primary_conninfo", re.sub(r"application_name=\S+", "", standby.scalar("SHOW primary_conninfo")))
    balancer = guard(synchronous_mode="on", use_slots=use_slots)
    assert "also called" not in str(balancer.command("check", "--online"))
    names = "SELECT application_name FROM pg_stat_replication ORDER BY 1"
    await_condition(lambda: moving.primary.query(names) == [("server1",), ("server2",)], 30)
    await_holder(balancer)
    await_health(balancer, "ok")
    assert ("pgbalancer_node_9" in slots(moving.primary)) == (use_slots == "off")
    moving.primary.kill()
    assert await_outcome(balancer, "failover").startswith("succeeded")


@pytest.mark.parametrize("encryption", ["scram-sha-256", pytest.param("md5", marks=pytest.mark.long)])
def test_servers_get_a_changed_replication_password_once_the_role_has_it(moving, guard, encryption):
    primary, standby, other = moving.nodes
    primary.query("CREATE ROLE repl LOGIN REPLICATION PASSWORD 'old'; CREATE ROLE own LOGIN REPLICATION PASSWORD 'own'")
    hba = primary.data / "pg_hba.conf"
    hba.write_text("host replication repl,own all md5\n" + hba.read_text())
    primary.reload()
    address = f"host={primary.host} port={primary.port}"
    configure(primary, "primary_conninfo", f"{address} user=repl password=old")  # as after a promotion
    configure(standby, "primary_conninfo", f"{address} user=repl password=old application_name=server1")
    configure(other, "primary_conninfo", f"{address} user=own password=own application_name=server2")

    def passwords() -> list[str]:
        return [re.search(r"password='?(\w+)", server.scalar("SHOW primary_conninfo"))[1] for server in moving.nodes]

    configure(primary, "log_statement", "all")
    guard(replication_user="repl", replication_password="new")
    await_condition(lambda: primary.log_text().count("pg_authid WHERE rolname = ") >= 2, 30, "a round has ended")
    assert passwords() == ["old", "old", "own"]

    changed = primary.scalar("SELECT now()")
    primary.query(f"SET password_encryption = '{encryption}'; ALTER ROLE repl PASSWORD 'new'")
    reconnected = "SELECT usename FROM pg_stat_replication WHERE state = 'streaming' AND backend_start > %s"
    await_condition(lambda: primary.query(reconnected, [changed]) == [("repl",)], 30)
    assert passwords() == ["new", "new", "own"]


def test_servers_without_a_limit_get_only_the_advice_to_set_one(moving, guard):
    limit_slots(moving, -1)
    advice = str(guard(use_slots="on").command("check", "--online"))
    assert "SET max_slot_wal_keep_size" in advice and "SET wal_keep_size" not in advice
