"""Failover: what is a reason for one, which standby takes the primary's place, and what state the cluster ends in.

What sessions see of it is in test_failover_clients.py.
"""

import os
import re
import signal
from contextlib import contextmanager, nullcontext

import pytest

from support import processes
from support.moving_cluster import (
    await_divergence,
    await_obstacle,
    await_outcome,
    await_successor,
    await_writes,
    end,
    outcomes,
    pid_in,
    primary_of,
    role_of,
    send,
    slots,
    status_of,
    use_slots,
    worker_process,
    writes,
)
from support.network import forwarded
from support.paths import postgres_program
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


# Who takes its place


def test_a_standby_promoted_by_mistake_never_takes_the_primarys_place(moving, guard):
    """It lacks what has been committed since, however new its timeline is."""
    balancer = guard(health_check_period="2s", failover_confirm_time="20s")
    moving.nodes[2].query("SELECT pg_promote()")
    await_divergence(balancer, 2)
    await_writes(balancer)
    written = moving.nodes[0].scalar("SELECT count(*) FROM written")
    moving.nodes[0].restart()
    await_writes(balancer)
    assert primary_of(balancer) == 0 and status_of(balancer, 2) == "quarantined"
    assert moving.nodes[0].scalar("SELECT count(*) FROM written") > written


@pytest.mark.parametrize(
    "signum",
    [
        pytest.param(signal.SIGKILL, id="crash"),
        pytest.param(signal.SIGQUIT, id="immediate", marks=pytest.mark.long),
        pytest.param(signal.SIGINT, id="fast", marks=pytest.mark.long),
    ],
)
def test_a_standby_takes_the_place_of_a_lost_primary_and_the_other_follows(moving, guard, signum):
    use_slots(moving)
    balancer = guard()
    successor = await_successor(balancer, 1)
    end(moving.nodes[0], signum)
    await_writes(balancer)
    # Until the failover has ended, a standby that reports "streaming" may have released its slot to change timelines.
    assert await_outcome(balancer, "failover").startswith("succeeded")
    moving.await_roles("down", "primary", "standby")
    assert slots(moving.nodes[1]) == {"slot2": True}
    assert primary_of(balancer) == successor
    assert [node["role"] for node in balancer.show("POOL_NODES")] == ["unknown", "primary", "standby"]
    moving.await_same_rows("written")


def test_the_standby_that_has_received_most_is_promoted(moving, guard):
    balancer = guard(backend_weight1=100)
    behind = worker_process(moving.nodes[1], "walreceiver")
    os.kill(behind, signal.SIGSTOP)
    moving.primary.query("INSERT INTO written SELECT generate_series(1, 1000)")
    await_condition(lambda: moving.nodes[2].scalar("SELECT count(*) FROM written") == 1000)
    await_successor(balancer, 2)
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    os.kill(behind, signal.SIGCONT)
    moving.await_roles("down", "standby", "primary")
    assert moving.await_same_rows("written") > 1000


def test_a_delayed_standby_is_passed_over_for_one_that_has_received_the_same(moving, guard):
    """Writes would wait until it has replayed all that it was to hold back."""
    moving.nodes[1].set(recovery_min_apply_delay="1h")
    moving.nodes[1].reload()
    balancer = guard(backend_weight1=3)
    # Replay waits at the first commit. Autovacuum would write WAL that only one standby may have when the primary dies.
    moving.primary.query("ALTER TABLE written SET (autovacuum_enabled = off)")
    moving.primary.query("INSERT INTO written SELECT generate_series(1, 300000)")
    written = moving.primary.scalar("SELECT pg_current_wal_flush_lsn()")
    for standby in moving.nodes[1:]:
        await_condition(lambda: standby.scalar(f"SELECT pg_last_wal_receive_lsn() >= '{written}'"), what="it is received")
    await_condition(lambda: moving.nodes[2].scalar(f"SELECT pg_last_wal_replay_lsn() >= '{written}'"), 30, "node 2 has replayed it")
    successor = await_successor(balancer, 2)
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    assert primary_of(balancer) == successor, balancer.log_text()
    moving.nodes[1].set(recovery_min_apply_delay=0)
    moving.nodes[1].reload()
    moving.await_roles("down", "standby", "primary")


@pytest.mark.long
def test_of_equals_the_heavier_is_promoted_unless_its_flag_forbids(moving, guard):
    balancer = guard(backend_weight2=2)
    await_successor(balancer, 2)
    end(moving.nodes[0], signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    moving.await_roles("down", "standby", "primary")
    await_writes(balancer)
    balancer.write_conf(backend_flag1="DISALLOW_TO_FAILOVER")
    balancer.reload()
    await_condition(lambda: "configuration reloaded" in balancer.log_text())
    await_obstacle(balancer, "DISALLOW_TO_FAILOVER")
    end(moving.nodes[2], signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 2) == "down")
    assert len(outcomes(balancer, "failover")) == 1 and role_of(moving.nodes[1]) == "lost"


@pytest.mark.long
def test_a_standby_that_lacks_too_much_is_not_promoted(moving, guard):
    """All standbys are behind: nothing is lost for want of patience, and the primary's return ends it."""
    balancer = guard(failover_require_lag_below="100kB", sr_check_period="20ms")
    receivers = [worker_process(standby, "walreceiver") for standby in moving.nodes[1:]]
    for pid in receivers:
        processes.send_signal(pid, signal.SIGSTOP)
    moving.primary.query("INSERT INTO written SELECT generate_series(1, 100000)")
    written = int(moving.primary.scalar("SELECT pg_wal_lsn_diff(pg_current_wal_lsn(), '0/0')"))
    await_condition(lambda: int(balancer.show("POOL_NODES")[1]["replication_delay"] or 0) > 100000, what="it is known")
    await_obstacle(balancer, "failover_require_lag_below")
    end(moving.nodes[0], signal.SIGKILL)
    assert "failover_require_lag_below" in await_outcome(balancer, "failover")
    for pid in receivers:
        processes.send_signal(pid, signal.SIGCONT)
    moving.nodes[0].start()
    moving.await_roles("primary", "standby", "standby")
    await_writes(balancer)
    assert int(moving.primary.scalar("SELECT pg_wal_lsn_diff(pg_current_wal_lsn(), '0/0')")) >= written


@pytest.mark.long
def test_with_synchronous_replication_nothing_acknowledged_is_lost(moving, guard):
    for server in moving.nodes:
        server.set(synchronous_standby_names="ANY 1 (*)")
        server.query("SELECT pg_reload_conf()")
    balancer = guard()
    with moving.primary.connect() as connection:
        for number in range(200):
            connection.execute("INSERT INTO written VALUES (%s)", [number])
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    rows = {n for (n,) in balancer.query("SELECT n FROM written", dbname="postgres")}
    assert set(range(200)) <= rows
    assert sorted(moving.roles()) == ["down", "primary", "standby"]


def test_a_standby_that_alone_may_have_what_was_acknowledged_is_waited_for(moving, guard):
    """A commit waits for either standby. The one that had the last one hangs when the primary is lost."""
    moving.primary.set(synchronous_standby_names="ANY 1 (server1, server2)")
    moving.primary.reload()
    balancer = guard(sr_check_period="50ms", health_check_timeout="30s")
    await_condition(lambda: [r["replication_sync_state"] for r in balancer.show("POOL_NODES")][1:] == ["quorum"] * 2)
    behind = worker_process(moving.nodes[1], "walreceiver")
    os.kill(behind, signal.SIGSTOP)
    balancer.query("INSERT INTO written VALUES (4711)", dbname="postgres")
    moving.nodes[2].freeze()
    end(moving.nodes[0], signal.SIGKILL)
    os.kill(behind, signal.SIGTERM)  # it never reads what is on its way
    os.kill(behind, signal.SIGCONT)
    outcome = await_outcome(balancer, "failover")
    moving.nodes[2].thaw()
    await_writes(balancer)
    assert balancer.query("SELECT n FROM written WHERE n = 4711", dbname="postgres") == [(4711,)]
    assert "may lack commits that were confirmed" in outcome and "bctl nodes promote 1 --force" in outcome
    moving.await_roles("down", "standby", "primary")


def synchronous_nodes(balancer) -> list[int]:
    """Those that commits wait for, as the primary says."""
    return [n for n, row in enumerate(balancer.show("POOL_NODES")) if row["replication_sync_state"] in ("sync", "quorum")]


@pytest.mark.parametrize(
    "names, waited_for",
    [
        ("ANY 1 (server1, server2)", [1, 2]),
        pytest.param("FIRST 1 (server2)", [2], marks=pytest.mark.long),
        pytest.param("ANY 2 (server1, server2, archive)", [1, 2], marks=pytest.mark.long),
    ],
)
def test_one_that_was_lost_before_the_primary_is_waited_for_as_well(moving, guard, tmp_path, names, waited_for):
    """Only that one has the last commit, and the other can never get it. A restart of pgbalancer changes nothing."""
    moving.primary.set(synchronous_standby_names=names)
    moving.primary.reload()
    with archive(moving.primary, tmp_path) if "archive" in names else nullcontext():
        balancer = guard(sr_check_period="50ms", startup_grace="1s")
        await_condition(lambda: synchronous_nodes(balancer) == waited_for)
        behind = worker_process(moving.nodes[1], "walreceiver")
        os.kill(behind, signal.SIGSTOP)
        balancer.query("INSERT INTO written VALUES (4711)", dbname="postgres")
        end(moving.nodes[2], signal.SIGKILL)
        await_condition(lambda: 2 not in synchronous_nodes(balancer), what="the primary has noticed")
        await_obstacle(balancer, "may lack commits that were confirmed")
        end(moving.nodes[0], signal.SIGKILL)
    os.kill(behind, signal.SIGTERM)  # it never reads what is on its way
    os.kill(behind, signal.SIGCONT)
    assert "may lack commits that were confirmed" in await_outcome(balancer, "failover")
    balancer.stop()
    failures = len(outcomes(balancer, "failover"))
    balancer.launch()
    assert "may lack commits that were confirmed" in await_outcome(balancer, "failover", failures + 1)


def test_a_primary_that_was_promoted_a_moment_ago_may_be_the_only_one_that_has_a_commit(moving, guard):
    for server in moving.nodes:
        server.set(synchronous_standby_names="ANY 1 (server0, server1, server2)")
        server.reload()
    balancer = guard(sr_check_period="50ms")
    await_condition(lambda: synchronous_nodes(balancer) == [1, 2])
    behind = worker_process(moving.nodes[1], "walreceiver")
    os.kill(behind, signal.SIGSTOP)
    balancer.query("INSERT INTO written VALUES (4711)", dbname="postgres")
    end(moving.nodes[0], signal.SIGKILL)
    await_condition(lambda: role_of(moving.nodes[2]) == "primary", 30, "the one that has it is promoted")
    end(moving.nodes[2], signal.SIGKILL)
    os.kill(behind, signal.SIGTERM)  # it never reads what is on its way
    os.kill(behind, signal.SIGCONT)
    # If node 2 is killed late, node 1 is already quarantined, and the refusal names its timeline.
    refusal = "may lack commits that were confirmed|the standby is on timeline 1, but the cluster is on timeline 2"
    await_condition(lambda: any(re.search(refusal, outcome) for outcome in outcomes(balancer, "failover")), 60)
    assert moving.nodes[1].scalar("SELECT pg_is_in_recovery()")
    moving.nodes[2].start()
    await_writes(balancer)
    assert balancer.query("SELECT n FROM written WHERE n = 4711", dbname="postgres") == [(4711,)]


@contextmanager
def archive(primary, directory):
    """A synchronous standby that is no server."""
    address = f"host={primary.host} port={primary.port} user=postgres application_name=archive"
    program = postgres_program("pg_receivewal")
    receiver = processes.spawn([program, "-D", directory, "--synchronous", "--status-interval=1", "-d", address])
    seen = "SELECT 1 FROM pg_stat_replication WHERE application_name = 'archive' AND sync_state = 'quorum'"
    try:
        await_condition(lambda: primary.query(seen), what="the archive is waited for")
        yield
    finally:
        processes.stop(receiver)


@pytest.mark.parametrize(
    "synchronous", ["", pytest.param("ANY 1 (server1, server2)", marks=pytest.mark.long)], ids=["async", "sync"]
)
def test_a_standby_that_was_restarted_has_more_than_it_has_replayed(moving, guard, synchronous):
    """The last commit is in its files, and nowhere else when the primary is lost."""
    late = moving.nodes[2]
    late.set(recovery_min_apply_delay="1h")
    late.reload()
    moving.primary.set(synchronous_standby_names=synchronous)
    moving.primary.reload()
    balancer = guard(sr_check_period="1min")  # what was synchronous at the start still counts
    moving.primary.query("INSERT INTO written VALUES (0)")  # one of them waits with this, the other goes on
    await_condition(lambda: moving.nodes[1].scalar("SELECT count(*) FROM written") == 1)
    behind = worker_process(moving.nodes[1], "walreceiver")
    os.kill(behind, signal.SIGSTOP)
    moving.primary.query("INSERT INTO written VALUES (4711)")
    end_of_it = moving.primary.scalar("SELECT pg_current_wal_flush_lsn()")
    await_condition(lambda: late.scalar(f"SELECT pg_last_wal_receive_lsn() >= '{end_of_it}'"), what="it is received")
    end(late, signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 2) == "down")
    late.start()
    await_condition(lambda: status_of(balancer, 2) == "up", 30)
    end(moving.nodes[0], signal.SIGKILL)
    os.kill(behind, signal.SIGTERM)  # it never reads what is on its way
    os.kill(behind, signal.SIGCONT)
    await_condition(lambda: "asking the standbys" in balancer.log_text())
    late.set(recovery_min_apply_delay=0)
    late.reload()
    await_writes(balancer)
    assert balancer.query("SELECT n FROM written WHERE n = 4711", dbname="postgres") == [(4711,)]


@pytest.mark.long
def test_two_failures_at_once(moving, guard):
    balancer = guard()
    end(moving.nodes[1], signal.SIGKILL)
    await_successor(balancer, 2)
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    moving.await_roles("down", "down", "primary")


@pytest.mark.long
def test_a_standby_that_hangs_is_not_waited_for(moving, guard):
    balancer = guard(health_check_timeout="30s")
    send(moving.nodes[1], signal.SIGSTOP)
    for pid in processes.children(pid_in(moving.nodes[1])):
        processes.send_signal(pid, signal.SIGSTOP)
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    assert role_of(moving.nodes[2]) == "primary"
    for pid in processes.children(pid_in(moving.nodes[1])):
        processes.send_signal(pid, signal.SIGCONT)


@pytest.mark.long
def test_the_chosen_standby_dies_and_the_other_takes_over(moving, guard, tmp_path):
    """A failure during the failover."""
    script = tmp_path / "promote"
    script.write_text(
        f"""#!/bin/sh
        if [ "$1" = 1 ]; then kill -QUIT {pid_in(moving.nodes[1])}; exit 1; fi
        psql -h 127.0.0.1 -p "$2" -c "SELECT pg_promote()"
        """
    )
    script.chmod(0o755)
    balancer = guard(failover_command=f"{script} %m %r")
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    moving.await_roles("down", "down", "primary")
    await_condition(lambda: [outcome.split()[0] for outcome in outcomes(balancer, "failover")][-2:] == ["failed", "succeeded"])


def test_a_standby_that_was_away_is_told_of_the_new_primary(moving, guard):
    balancer = guard()
    end(moving.nodes[2], signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 2) == "down")
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    moving.nodes[2].start()
    moving.await_roles("down", "primary", "standby", deadline=60)
    await_condition(lambda: status_of(balancer, 2) == "up", 60)
    moving.await_same_rows("written")


@pytest.mark.long
@pytest.mark.since_postgres(17)
def test_logical_slots_are_copied_after_a_failover_as_before(moving, guard):
    """Which takes a physical slot, and a database in primary_conninfo."""
    use_slots(moving)
    for standby in moving.standbys:
        conninfo = standby.scalar("SHOW primary_conninfo")
        standby.query(f"ALTER SYSTEM SET primary_conninfo = '{conninfo} dbname=postgres'")
        standby.query("ALTER SYSTEM SET sync_replication_slots = on")
        standby.query("SELECT pg_reload_conf()")
    moving.await_roles("primary", "standby", "standby")
    balancer = guard(backend_flag2="DISALLOW_TO_FAILOVER")
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    moving.await_roles("down", "primary", "standby")
    moving.nodes[1].query("SELECT pg_create_logical_replication_slot('changes', 'pgoutput', failover => true)")
    copied = "SELECT synced FROM pg_replication_slots WHERE slot_name = 'changes'"
    await_condition(lambda: moving.nodes[2].query(copied) == [(True,)], 60, "the standby has it")


def test_an_address_that_leads_elsewhere_on_another_machine(moving, guard, cables):
    """Of three servers pgbalancer reaches one by a socket: the others would receive from themselves by that name."""
    primary, successor, other = moving.nodes
    for server in primary, other:
        server.set(listen_addresses="*")
        server.restart()
    balancer = guard(
        backends=[(cables.here(0), primary.port), (successor.socket_directory, successor.port), (cables.here(1), other.port)],
        cables=cables,
        allow_trust_remote="on",
        backend_flag2="DISALLOW_TO_FAILOVER",
        recovery_command="exit 1",  # it need only be told
    )
    moving.await_roles("primary", "standby", "standby")
    moving.await_replay()  # node 1 has only just reconnected, and node 2 could not follow it with more WAL
    assert "servers on other machines cannot replicate from node 1" in balancer.log_text()
    end(primary, signal.SIGKILL)
    assert "because that address is local to each machine: set backend_replication_hostname1" in await_outcome(balancer, "failover")
    moving.await_roles("down", "primary", "lost")
    balancer.write_conf(backend_replication_hostname1="127.0.0.1")
    balancer.reload()
    await_condition(lambda: "configuration reloaded" in balancer.log_text())
    assert balancer.command("ctl", "recover", "2", "--force").returncode == 0
    moving.await_roles("down", "primary", "standby")


# What is no reason


def test_a_restart_of_the_primary_is_no_failover(moving, guard):
    balancer = guard(failover_confirm_time="5s", health_check_period="60s")  # nobody waits for the next check
    moving.nodes[0].restart()
    await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")
    assert outcomes(balancer, "failover") == []


@pytest.mark.long
def test_neither_is_the_crash_of_a_server_process(moving, guard):
    """Not even where a loss needs no confirmation: the server says that it recovers."""
    balancer = guard()
    with moving.primary.connect() as connection:
        os.kill(connection.info.backend_pid, signal.SIGKILL)
    await_condition(lambda: "reinitializing" in moving.primary.log_text())
    await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")
    assert outcomes(balancer, "failover") == []


@pytest.mark.long
def test_a_primary_that_comes_and_goes_stays_it(moving, guard):
    balancer = guard(failover_confirm_time="5s")
    for _ in range(3):
        moving.nodes[0].restart()
        await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")
    assert outcomes(balancer, "failover") == []


@pytest.mark.long
def test_a_slow_primary_stays_it(moving, guard):
    """Every answer of it takes a fifth of a second, a login ten times as long."""
    direct = [(server.host, server.port) for server in moving.nodes]
    with forwarded(*direct[0], delay=0.1) as address:
        balancer = guard(backends=[address, *direct[1:]], health_check_timeout="5s")
        checks = int(balancer.show("POOL_HEALTH_CHECK_STATS")[0]["total_count"])
        await_condition(lambda: int(balancer.show("POOL_HEALTH_CHECK_STATS")[0]["total_count"]) >= checks + 5, 30)
        assert writes(balancer)
        assert primary_of(balancer) == 0 and outcomes(balancer, "failover") == []


@pytest.mark.long
def test_a_primary_that_must_not_be_failed_over_is_waited_for(moving, guard):
    balancer = guard(backend_flag0="DISALLOW_TO_FAILOVER")
    await_obstacle(balancer, "would not be replaced: its flag is DISALLOW_TO_FAILOVER")
    end(moving.nodes[0], signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 0) == "down")
    assert not writes(balancer)
    moving.nodes[0].start()
    await_writes(balancer)
    assert outcomes(balancer, "failover") == []


@pytest.mark.long
def test_a_standby_that_was_cut_off_is_promoted_by_force_only(moving, guard):
    """It answers, but the primary has had no WAL for it since it was away."""
    balancer = guard(backend_flag1="DISALLOW_TO_FAILOVER")
    end(moving.nodes[2], signal.SIGINT)
    for _ in range(5):
        moving.primary.query("INSERT INTO written VALUES (0)")
        moving.primary.query("SELECT pg_switch_wal()")
        moving.primary.query("CHECKPOINT")
    moving.nodes[2].start()
    await_condition(lambda: status_of(balancer, 2) == "quarantined", 40)
    await_obstacle(balancer, "bytes of the primary's WAL")
    end(moving.nodes[0], signal.SIGKILL)
    await_condition(lambda: "bytes of the primary's WAL" in balancer.log_text(), 20)
    assert primary_of(balancer) is None

    def promotion():
        done = balancer.command("ctl", "promote", "2", "--force")
        return "a failover is in progress" not in done.stderr and done  # the automatic failover tries again and again

    assert await_condition(promotion, 20).returncode == 0
    await_writes(balancer)
    assert primary_of(balancer) == 2


@pytest.mark.long
def test_without_a_standby_to_promote_the_log_says_so(moving, guard):
    balancer = guard()
    for node in "1", "2":
        assert balancer.command("ctl", "detach", node).returncode == 0
    await_obstacle(balancer, "no standby is available for promotion")
    end(moving.nodes[0], signal.SIGKILL)
    await_condition(lambda: "no failover: the primary is lost, and no standby" in balancer.log_text())
    refused = balancer.command("ctl", "promote", "1")
    assert refused.returncode == 1 and "the node is detached" in refused.stdout + refused.stderr


@pytest.mark.long
def test_a_lost_standby_is_nobody_elses_matter(moving, guard):
    balancer = guard()
    end(moving.nodes[1], signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 1) == "down")
    assert writes(balancer)
    moving.nodes[1].start()
    await_condition(lambda: status_of(balancer, 1) == "up", 30)
    moving.await_roles("primary", "standby", "standby")
    assert outcomes(balancer, "failover") == []


# What gets in the way


def logins(balancer) -> dict[str, str]:
    """Of node 1, by what the metrics say."""
    metrics = RestClient(balancer.rest_port).get("/metrics").text
    return dict(re.findall(r'backend_login_ok\{node_id="1",hostname="[^"]*",login="(\w+)"\} (\d)', metrics))


def test_a_login_that_is_refused_is_known_before_it_is_needed(moving, guard):
    moving.primary.query("CREATE DATABASE auth_scram")
    moving.primary.query("ALTER ROLE postgres PASSWORD 'right'")
    moving.await_replay()
    balancer = guard(cluster_admin_database="auth_scram", cluster_admin_password="wrong")
    rest = RestClient(balancer.rest_port)
    obstacle = await_obstacle(balancer, "password authentication failed")
    await_condition(lambda: logins(balancer).get("cluster_admin_user") == "0", what="the login is tried on node 1")
    health = rest.get("/api/v1/health").json
    assert health["status"] == "degraded" and "node 1: the server refuses the login of cluster_admin_user" in health["reason"]
    assert "password" not in health["reason"], "anybody may ask"
    remark = rest.get("/api/v1/nodes/1").json["remark"]
    assert "cluster_admin_user" in remark and remark in balancer.command("ctl", "nodes").stdout
    assert obstacle.split(": ")[0] in balancer.command("ctl", "forecast").stdout
    assert logins(balancer) == {"health_check_user": "1", "sr_check_user": "1", "cluster_admin_user": "0"}
    assert "pgbalancer_failover_ready 0\n" in rest.get("/metrics").text
    assert "pgbalancer_failover_automatic 1\n" in rest.get("/metrics").text
    line = f":{moving.nodes[1].port}): the login of cluster_admin_user"
    assert balancer.log_text().count(f"{line} is refused") == 1

    balancer.write_conf(cluster_admin_password="right")
    balancer.reload()
    await_successor(balancer, 1)
    await_condition(lambda: rest.get("/api/v1/health").json["status"] == "ok", 20, "all logins are tried")
    assert logins(balancer)["cluster_admin_user"] == "1"
    assert balancer.log_text().count(f"{line} works again") == 1

    balancer.write_conf(failover_command="/no/such/program %m")
    balancer.reload()
    await_obstacle(balancer, 'failover_command cannot run "/no/such/program"')


def test_a_role_is_learnt_by_any_login_that_works(moving, guard):
    """The health check's is revoked, which its open connections do not notice. Then the primary restarts."""
    balancer = guard(failover_confirm_time="1min")
    moving.primary.query("ALTER ROLE health NOLOGIN")
    moving.primary.restart()
    await_writes(balancer)
    assert primary_of(balancer) == 0
    await_condition(lambda: "the login of health_check_user is refused" in balancer.log_text(), 20, "it is said")
    assert "health_check_user" in RestClient(balancer.rest_port).get("/api/v1/health").json["reason"]


@pytest.mark.long
def test_without_the_right_to_promote_nothing_is_broken(moving, guard):
    """Wrong credentials: it is said why, tried again, and the primary's return ends it."""
    balancer = guard(cluster_admin_user="app")
    await_obstacle(balancer, "permission denied")
    end(moving.nodes[0], signal.SIGKILL)
    outcome = await_outcome(balancer, "failover")
    assert "permission denied" in outcome
    assert int(outcome.split("failed after ")[1].split()[0]) < 1000, "nobody waits when all is said"
    await_outcome(balancer, "failover", 2)
    moving.nodes[0].start()
    await_writes(balancer)
    moving.await_roles("primary", "standby", "standby")


@pytest.mark.long
def test_a_node_whose_name_cannot_be_found_hinders_nobody(moving, guard):
    balancer = guard(backend_hostname3="no-such-host.invalid")
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    moving.await_roles("down", "primary", "standby")


def test_a_primary_that_hangs_is_replaced_and_never_written_to_again(moving, guard):
    """Split brain: the old primary wakes up and still thinks it is one."""
    balancer = guard(health_check_timeout="500ms")
    old = moving.nodes[0]
    family = [pid_in(old), *processes.children(pid_in(old))]
    for pid in family:
        processes.send_signal(pid, signal.SIGSTOP)
    await_writes(balancer)
    for pid in family:
        processes.send_signal(pid, signal.SIGCONT)
    before = await_condition(lambda: [old.scalar("SELECT count(*) FROM written") + 1])
    await_condition(lambda: balancer.show("POOL_NODES")[0]["pg_role"] == "primary", 30, "health has seen it")
    for _ in range(20):
        assert writes(balancer)
    assert [old.scalar("SELECT count(*) FROM written") + 1] == before
    assert primary_of(balancer) == 1


@pytest.mark.long
def test_a_full_disk_on_the_primary(moving, guard):
    """It cannot write its log any more and gives up, again and again; who has received most of it takes its place."""
    balancer = guard(failover_confirm_time="1s", startup_grace="20s")
    for pid in [pid_in(moving.nodes[0]), *processes.children(pid_in(moving.nodes[0]))]:
        try:
            processes.run_as_server_user(["prlimit", "--pid", str(pid), f"--fsize={1 << 20}"])
        except RuntimeError:
            if processes.is_alive(pid):  # a backend may have ended since it was listed
                raise
    with pytest.raises(Exception):
        moving.primary.query("INSERT INTO written SELECT generate_series(1, 1000000)")
    await_condition(lambda: primary_of(balancer) in (1, 2), 60, "a standby is the primary")
    await_writes(balancer)


# pgbalancer itself


@pytest.mark.long
def test_a_supervisor_killed_in_a_failover_leaves_a_cluster_that_the_next_one_understands(moving, guard, tmp_path):
    begun = tmp_path / "begun"
    command = f"touch {begun}; sleep 2; psql -h 127.0.0.1 -p %r -c 'SELECT pg_promote()'"
    balancer = guard(failover_command=command)
    end(moving.nodes[0], signal.SIGKILL)
    await_condition(begun.exists, 30)
    balancer.signal(signal.SIGKILL)
    balancer.wait()
    balancer.start(60)
    await_writes(balancer)
    moving.await_roles("down", "primary", "standby")


@pytest.mark.long
def test_a_primary_lost_before_the_start_is_given_time_to_come(moving, guard):
    balancer = guard(startup_grace="2s")
    balancer.stop()
    end(moving.nodes[0], signal.SIGKILL)
    balancer.start(60)
    await_writes(balancer)
    moving.await_roles("down", "primary", "standby")


def test_a_standby_of_a_lost_primary_is_promoted_after_a_restart_too(moving, guard):
    """Its control file speaks of the timeline before the last failover, and it receives nothing that would say otherwise."""
    balancer = guard(startup_grace="1s")
    end(moving.nodes[0], signal.SIGKILL)
    moving.await_roles("down", "primary", "standby")
    await_writes(balancer)
    moving.await_same_rows("written")  # until then the other may not follow it yet
    balancer.stop()
    end(moving.nodes[1], signal.SIGKILL)
    balancer.start(60)
    await_writes(balancer)
    moving.await_roles("down", "down", "primary")


def test_commands_get_what_pgpool_would_give_them(moving, guard, tmp_path):
    said = tmp_path / "said"
    # What libpq would take from there is for commands, which may reach the servers otherwise than we do.
    environment = {"PGSSLMODE": "require", "PGTZ": "nowhere", "PGUSER": "nobody"}
    promote = (
        f'echo "failover %d %h %p %D %m %H %M %P %r %R %N %S: $PGSSLMODE $PGTZ $PGUSER" >>{said}; '
        "env -u PGSSLMODE -u PGTZ psql -h %H -p %r -c 'SELECT pg_promote()'"
    )
    follow = f"echo follow %d %p %m %r %P %S >>{said}"
    commands = {"failover_command": promote, "follow_primary_command": follow}
    balancer = guard(**commands, backend_data_directory0="/old", environment=environment)
    end(moving.nodes[0], signal.SIGKILL)
    await_outcome(balancer, "failover")
    old, new, other = (server.port for server in moving.nodes)
    assert said.read_text().splitlines() == [
        f"failover 0 127.0.0.1 {old} /old 1 127.0.0.1 0 0 {new}  127.0.0.1 {old}: require nowhere postgres",
        f"follow 2 {other} 1 {new} 0 {old}",
    ]
