"""The table of conditions: server settings that would break a failover or a switchover are reported beforehand, and
the operations act on them."""

import os
import signal

import pytest

from support import processes
from support.inspection import ctl, time_after_commands
from support.moving_cluster import (
    await_obstacle,
    await_outcome,
    await_saved_position,
    await_successor,
    await_writes,
    cascade,
    data_directories,
    end,
    forecast,
    installed,
    outcomes,
    pid_in,
    role_of,
    worker_process,
    writes,
)
from support.paths import postgres_major, postgres_program
from support.ports import free_port
from support.rest_client import RestClient
from support.server_settings import configure_all
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def restart(server, **settings) -> None:
    server.set(**settings)
    server.restart()


def await_health(balancer, status: str, words: str = "") -> None:
    def reached():
        health = RestClient(balancer.rest_port).get("/api/v1/health").json
        assert health["status"] == status and words in health["reason"], health
        return True

    await_condition(reached, 20, f"health is {status}")


def await_forecast(balancer, field: str, words: str) -> dict:
    def said():
        told = forecast(balancer)
        assert words in str(told[field]), told
        return told

    return await_condition(said, 20, "the forecast")


def switch_over(balancer, node: int, number: int = 1) -> str:
    balancer.command("ctl", "promote", str(node))
    return await_outcome(balancer, "switchover", number)


def test_a_delayed_standby_is_not_expected_to_confirm_commits_after_a_failover(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="ANY 1 (server0, server1, server2)")
    configure_all(moving.nodes[2:], recovery_min_apply_delay="1h")
    assert not await_forecast(guard(backend_tags2="nofailover"), "obstacle", "commits would wait")["ready"]


def test_sessions_do_not_wait_for_a_standby_that_commits_do_not_need(moving, guard):
    moving.nodes.append(moving.add_standby())
    configure_all(moving.nodes, synchronous_standby_names="ANY 1 (server0, server1, server2)")
    configure_all(moving.nodes[3:], recovery_min_apply_delay="1h")
    balancer = guard(backend_tags3="nofailover")
    await_writes(balancer)
    await_forecast(balancer, "ready", "True")
    end(moving.primary)
    await_writes(balancer)
    assert outcomes(balancer, "failover") == [], "the failover still waits for the delayed standby"


@pytest.mark.parametrize("operation", ["failover", "switchover"])
def test_a_cascade_ends_if_commits_need_that_standby(moving, guard, operation):
    moving.nodes.append(moving.add_standby())
    cascade(moving, 3, 2)
    configure_all(moving.nodes, synchronous_standby_names="ANY 2 (server1, server2, server3)")
    balancer = guard(backend_tags2="nofailover", backend_tags3="nofailover", switchover_via_sql="on")
    await_writes(balancer)
    moving.await_replay()
    await_successor(balancer, 1)
    if operation == "failover":
        end(moving.primary)
    else:
        balancer.command("ctl", "promote", "1")
    assert await_outcome(balancer, operation).startswith("succeeded")
    assert moving.nodes[1].query("SELECT 1 FROM pg_stat_replication WHERE application_name = 'server3'")
    await_writes(balancer)


@pytest.mark.parametrize("is_restored", [False, True], ids=["restarted", "restored"])
def test_a_failover_waits_until_replay_shows_whether_a_standby_was_restored_from_a_backup(moving, guard, is_restored):
    primary, confirming, other = moving.nodes
    end(other)
    configure_all([confirming], recovery_min_apply_delay="1h")
    configure_all([primary], synchronous_standby_names="server1")
    primary.query("INSERT INTO written VALUES (0)")  # the standby's replay waits at this commit
    confirming.stop()
    confirming.back_up()
    confirming.set(recovery_min_apply_delay=0)
    confirming.start()
    balancer = guard()
    await_successor(balancer, 1)
    configure_all([confirming], recovery_min_apply_delay="1h")
    primary.query("INSERT INTO written VALUES (4711)")
    await_saved_position(balancer, primary, 1)
    with processes.stopped(balancer.pid):
        for server in primary, confirming:
            end(server)
        if is_restored:
            confirming.restore_backup()
        confirming.start()

    def await_refusal(words):
        await_condition(lambda: any(words in one or one.startswith("succeeded") for one in outcomes(balancer, "failover")), 40)
        assert confirming.scalar("SELECT pg_is_in_recovery()")

    await_refusal("before its restart")
    await_refusal("a retry after its replay may succeed")
    configure_all([confirming], recovery_min_apply_delay=0)
    if is_restored:
        await_refusal("was set back")
        await_condition(lambda: balancer.command("ctl", "promote", "1", "--force").returncode == 0, 20, "the promotion is accepted")
    await_writes(balancer)
    assert confirming.query("SELECT n FROM written WHERE n = 4711") == ([] if is_restored else [(4711,)])


@pytest.mark.parametrize("meanwhile", ["nothing", "restart", "connections stay open"])
def test_a_synchronous_standby_that_is_restored_from_a_backup_does_not_unblock_the_failover(moving, guard, stack, meanwhile):
    primary, confirming, lagging = moving.nodes
    confirming.stop()
    confirming.back_up()
    confirming.start()
    configure_all(moving.nodes, synchronous_standby_names="ANY 1 (server0, server1, server2)")
    balancer = guard(startup_grace="1s", **({"health_check_timeout": "60s"} if meanwhile == "connections stay open" else {}))
    await_successor(balancer, 1)
    receiver = worker_process(lagging, "walreceiver")
    os.kill(receiver, signal.SIGSTOP)

    def position_of_standby():
        high, low = (RestClient(balancer.rest_port).get("/api/v1/nodes/1").json["lsn"] or "0/0").split("/")
        return int(high, 16) << 32 | int(low, 16)

    balancer.query("INSERT INTO written SELECT generate_series(1, 100)", dbname="postgres")
    written = primary.scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
    await_condition(lambda: position_of_standby() >= written, 20, "the standby is seen beyond its backup")
    if meanwhile == "connections stay open":  # as when a virtual machine is replaced
        for (pid,) in confirming.query("SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'pgbalancer%%'"):
            stack.enter_context(processes.stopped(pid))
        postmaster = pid_in(confirming)
        os.kill(postmaster, signal.SIGKILL)
        await_condition(lambda: not processes.is_alive(postmaster), what="the standby's postmaster has ended")
    for server in confirming, primary:
        end(server, signal.SIGKILL)
    os.kill(receiver, signal.SIGTERM)
    os.kill(receiver, signal.SIGCONT)
    if meanwhile == "restart":
        await_outcome(balancer, "failover")
        balancer.stop()
        balancer.launch()
    confirming.restore_backup()
    confirming.start()
    await_condition(lambda: any("was set back" in one or one.startswith("succeeded") for one in outcomes(balancer, "failover")), 40)
    assert all(server.scalar("SELECT pg_is_in_recovery()") for server in (confirming, lagging))


@pytest.mark.parametrize("counter", ["transaction", "multixact"])
def test_health_names_a_wraparound(moving, guard, counter):
    primary, segment = moving.primary, 2040  # a file of pg_xact covers 2**20 transactions
    for server in moving.standbys:
        server.stop()
    restart(primary, wal_level="logical")
    primary.query("SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')")
    oldest = primary.scalar("SELECT min(datfrozenxid::text::int) FROM pg_database")
    primary.set(autovacuum_naptime="1h")
    primary.stop()
    if counter == "transaction":
        options, file = ["-x", str(segment << 20), "-u", str(oldest)], f"pg_xact/{segment:04X}"
    else:  # a file of offsets covers 2**16 multixacts
        options, file = ["-m", f"{segment << 20},1"], f"pg_multixact/offsets/{segment << 4:04X}"
    processes.run_as_server_user([postgres_program("pg_resetwal"), *options, primary.data])
    processes.run_as_server_user(["truncate", "-s", "256K", primary.data / file])
    primary.start()
    await_health(guard(backend_hostname1=None, backend_hostname2=None, backend_port1=None, backend_port2=None), "degraded", "wraparound")


def test_a_successor_that_would_be_its_own_synchronous_standby_is_refused(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="server1")
    balancer = guard(switchover_via_sql="on")
    told = await_forecast(balancer, "obstacle", "commits would wait")
    assert not told["ready"] and "node 1 " in told["obstacle"]
    assert told["successor"] == 2, "of two equal standbys, the one that would take writes"
    outcome = switch_over(balancer, 1)
    assert outcome.startswith("failed") and "synchronous_standby_names = 'server1'" in outcome
    assert writes(balancer)
    # The operation asks the servers again, and a value that waits for a reload counts.
    configure_all(moving.nodes, synchronous_standby_names='ANY 1 (server0, "SERVER1", server2)')
    moving.nodes[1].query("ALTER SYSTEM SET synchronous_standby_names = 'nobody'")
    assert "synchronous_standby_names = 'nobody'" in switch_over(balancer, 1, 2)
    moving.nodes[1].query("ALTER SYSTEM RESET synchronous_standby_names")
    assert switch_over(balancer, 1, 3).startswith("succeeded")
    assert writes(balancer)


def test_commits_that_wait_for_an_absent_standby(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="*")
    balancer = guard()
    await_successor(balancer, 1)
    await_health(balancer, "ok")
    end(moving.nodes[2])
    told = await_forecast(balancer, "obstacle", "no standby would follow it")
    assert not told["ready"] and told["successor"] == 1
    end(moving.primary)
    outcome = await_outcome(balancer, "failover")
    assert outcome.startswith("succeeded") and "commits would wait" in outcome
    await_health(balancer, "degraded", "node 1: commits wait for a standby that is not connected")
    moving.nodes[2].start()
    await_writes(balancer)
    await_condition(lambda: "problem resolved: commits wait" in balancer.log_text())


def test_a_receiver_that_streams_but_confirms_nothing_does_not_hide_waiting_commits(moving, guard, session_directory):
    login = f"host={moving.primary.host} port={moving.primary.port} user=postgres application_name=archive"
    receiver = processes.spawn([postgres_program("pg_receivewal"), "-d", login, "-D", session_directory.make("wal")])
    try:
        await_condition(lambda: moving.primary.scalar("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == 3)
        configure_all([moving.primary], synchronous_standby_names="archive")
        await_health(guard(), "degraded", "commits wait for a standby that is not connected")
    finally:
        processes.stop(receiver)


def test_waiting_commits_are_seen_without_rights_and_without_failover(moving, guard):
    configure_all([moving.primary], synchronous_standby_names="FIRST 2 (server1, elsewhere)")
    users = {"cluster_admin_user": "", "health_check_user": "app", "sr_check_user": "app"}
    balancer = guard(**users, **{f"backend_flag{node}": "DISALLOW_TO_FAILOVER" for node in range(3)})
    await_health(balancer, "degraded", "commits wait for a standby that is not connected")
    configure_all([moving.primary], synchronous_standby_names="FIRST 2 (server1, server2)")
    await_health(balancer, "ok")


def leave_a_commit_only_on_node_1(moving, balancer) -> None:
    """Ends both standbys. The primary still runs."""
    end(moving.nodes[2])
    assert writes(balancer)
    end(moving.nodes[1])


def check_that_the_failover_waits_for_node_1(moving, balancer) -> None:
    """Starts the standby that lacks the commit, and then the one that has it. Earlier attempts find no standby at all."""

    def decisions():
        return [o for o in outcomes(balancer, "failover") if o.startswith("succeeded") or "may lack commits that were confirmed" in o]

    moving.nodes[2].start()
    assert await_condition(decisions, 40, "a failover has considered node 2")[0].startswith("failed")
    moving.nodes[1].start()
    await_condition(lambda: role_of(moving.nodes[1]) == "primary", 40)
    assert moving.nodes[1].scalar("SELECT count(*) FROM written") == 1


def test_no_acknowledged_commit_is_lost_where_the_check_users_have_no_rights(moving, guard):
    configure_all([moving.primary], synchronous_standby_names="ANY 1 (server1, server2)")
    balancer = guard(health_check_user="app")
    await_successor(balancer, 1)
    leave_a_commit_only_on_node_1(moving, balancer)
    end(moving.primary)
    check_that_the_failover_waits_for_node_1(moving, balancer)


@pytest.mark.parametrize("restarted", [False, True], ids=["running", "restarted"])
def test_no_acknowledged_commit_is_lost_before_the_first_replication_check(moving, guard, restarted):
    configure_all([moving.primary], synchronous_standby_names="ANY 1 (server1, server2)")
    balancer = guard(sr_check_period=0, startup_grace="1s")
    leave_a_commit_only_on_node_1(moving, balancer)
    if restarted:
        balancer.stop()
    end(moving.primary)
    if restarted:
        balancer.launch()
    check_that_the_failover_waits_for_node_1(moving, balancer)


def test_no_acknowledged_commit_is_lost_if_its_standby_is_gone_at_the_first_replication_check(moving, guard):
    configure_all([moving.primary], synchronous_standby_names="ANY 1 (server1, server2)")
    balancer = guard(sr_check_period=0)
    leave_a_commit_only_on_node_1(moving, balancer)
    balancer.write_conf(sr_check_period="50ms")
    balancer.reload()
    state = balancer.directory / "pgbalancer.state"
    await_condition(lambda: "synchronous_unknown" not in state.read_text(), what="the primary has been checked")
    end(moving.primary)
    check_that_the_failover_waits_for_node_1(moving, balancer)


@pytest.mark.parametrize("ended", ["health process", "connection"])
def test_no_acknowledged_commit_is_lost_while_the_replication_checks_fail(moving, guard, ended):
    """The health process may not log in again to read the positions, so it never learns that node 1 has become synchronous."""
    moving.primary.query("CREATE ROLE sampler LOGIN SUPERUSER")
    configure_all([moving.primary], synchronous_standby_names="server2")
    balancer = guard(sr_check_user="sampler", sr_check_period="50ms")
    state = balancer.directory / "pgbalancer.state"
    await_condition(lambda: '"num_sync": 1' in state.read_text(), what="node 2 is known to be the synchronous standby")
    moving.primary.query("ALTER ROLE sampler NOLOGIN")
    if ended == "connection":
        moving.primary.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'sampler'")
        await_condition(lambda: "synchronous_unknown" in state.read_text(), what="the replication check is overdue")
    else:
        [health] = [pid for pid in processes.children(balancer.pid) if "health" in processes.command_line(pid)]
        processes.send_signal(health, signal.SIGKILL)
    await_condition(lambda: "could not read the replication position" in balancer.log_text(), 20, "the login is refused")
    configure_all([moving.primary], synchronous_standby_names="server1")
    leave_a_commit_only_on_node_1(moving, balancer)
    end(moving.primary)
    check_that_the_failover_waits_for_node_1(moving, balancer)


def test_a_lost_asynchronous_standby_blocks_no_failover_before_the_first_replication_check(moving, guard):
    balancer = guard(sr_check_period=0, health_check_user="app")
    end(moving.nodes[1])
    end(moving.primary)
    await_writes(balancer)


def test_a_synchronous_primary_that_is_dead_at_the_first_start_is_replaced_without_force(moving, guard):
    configure_all(moving.nodes, synchronous_standby_names="ANY 1 (server0, server1, server2)")
    balancer = guard(startup_grace="1s")
    balancer.stop()
    (balancer.directory / "pgbalancer.state").unlink()
    end(moving.primary)
    balancer.launch()
    await_condition(lambda: "never known" in balancer.log_text())
    assert balancer.command("ctl", "promote").returncode == 0
    await_writes(balancer)


@pytest.mark.long
def test_unlogged_tables_are_named_as_soon_as_a_superuser_asks(moving, guard):
    moving.primary.query("CREATE ROLE operator LOGIN; CREATE UNLOGGED TABLE cache (n int)", dbname="template1")
    moving.primary.query("SELECT pg_create_logical_replication_slot('consumer', 'pgoutput')")
    balancer = guard(cluster_admin_user="operator")
    await_condition(lambda: "would be missing: consumer" in balancer.log_text(), 20, "the primary has been asked")
    moving.primary.query("ALTER ROLE operator SUPERUSER")
    await_condition(lambda: "unlogged tables in these databases: template1" in balancer.log_text(), 30, "it is asked again")


@pytest.mark.since_postgres(15)
def test_a_switchover_that_cannot_see_unlogged_tables_needs_consent(moving, guard):
    moving.primary.query("CREATE UNLOGGED TABLE cache (n int); GRANT EXECUTE ON FUNCTION pg_promote, pg_reload_conf TO health; "
                         "GRANT ALTER SYSTEM ON PARAMETER primary_conninfo, primary_slot_name TO health; GRANT pg_checkpoint TO health")
    moving.await_replay()
    balancer = guard(cluster_admin_user=None, demote_command="false", follow_primary_command="true")
    refused = switch_over(balancer, 1)
    assert refused.startswith("failed") and "--yes" in refused and "may have unlogged tables" in refused, refused


def test_what_a_switchover_leaves_behind_is_named_and_needs_consent(moving, guard):
    configure_all([moving.primary], synchronous_standby_names="server2")
    moving.primary.query("SELECT pg_create_logical_replication_slot('consumer', 'pgoutput')")
    moving.primary.query("CREATE UNLOGGED TABLE cache (n int)", dbname="template1")
    balancer = guard(switchover_via_sql="on", rest_api_patroni_port=(patroni_port := free_port()))
    warnings = ["would be asynchronous", "would be missing: consumer", "unlogged tables in these databases: template1"]
    for words in warnings:
        assert await_forecast(balancer, "remarks", words)["ready"]
    await_health(balancer, "ok")
    refused = switch_over(balancer, 1)
    assert refused.startswith("failed") and all(words in refused for words in ["--yes", *warnings[1:]]), refused
    due = time_after_commands(balancer, 1)
    ctl(balancer, "promote", "1", "--at", due.isoformat())
    assert "would lose data" in await_outcome(balancer, "switchover", 2)
    patroni = RestClient(patroni_port).post("/switchover", {"leader": RestClient(patroni_port).get("/cluster").json["members"][0]["name"]})
    assert patroni.status == 503 and "would lose data" in patroni.text
    assert moving.roles() == ["primary", "standby", "standby"]
    ctl(balancer, "promote", "1", "--yes")
    assert await_outcome(balancer, "switchover", 4).startswith("succeeded")
    log = balancer.log_text()
    during = log[log.rindex("switchover begins") : log.index("switchover succeeded")]
    assert [words for words in warnings if words not in during] == []


def test_a_failing_archiver_is_named_beforehand(moving, guard):
    restart(moving.primary, archive_mode="on", archive_command="false")
    moving.primary.query("SELECT pg_switch_wal()")
    await_condition(lambda: moving.primary.scalar("SELECT failed_count FROM pg_stat_archiver"), 20)
    assert await_forecast(guard(), "remarks", "fails; a switchover is refused")["ready"]


@pytest.mark.skipif(postgres_major() < 14, reason="before PostgreSQL 14 such a standby shuts down by itself")
@pytest.mark.parametrize("lowered_again", [False, True])
def test_no_failover_stops_standbys_whose_limits_are_too_low(moving, guard, lowered_again):
    restart(moving.primary, max_connections=210)
    for standby in moving.standbys:
        await_condition(lambda: standby.scalar("SELECT pg_is_wal_replay_paused()"), 20, "the standby has paused")
    if lowered_again:
        restart(moving.primary, max_connections=200)
    balancer = guard()
    cause = "has run with a higher max_connections" if lowered_again else "max_connections is 200 on node 1 and 210 on node 0"
    await_obstacle(balancer, cause)
    await_health(balancer, "degraded", cause)
    end(moving.primary)
    assert await_outcome(balancer, "failover").startswith("failed")
    assert all(pid_in(standby) for standby in moving.standbys)
    restart(moving.nodes[2], max_connections=210)
    await_writes(balancer)
    assert role_of(moving.nodes[2]) == "primary"


@pytest.mark.skipif(postgres_major() < 14, reason="before PostgreSQL 14 such a standby shuts down by itself")
def test_an_operator_raises_a_limit_loses_the_primary_and_follows_the_hint(moving, guard, tmp_path):
    slow = f"[ %d = 0 ] || sleep 2.5; {installed('restart_command')}"  # a failover is tried again meanwhile
    moving.primary.set(max_connections=210)
    balancer = guard(restart_command=slow, recovery_command=f"touch {tmp_path}/recovered", **data_directories(moving))
    await_condition(lambda: "node 1 cannot replay its WAL" in balancer.log_text(), 20, "the standby's limits are known")
    balancer.command("ctl", "restart", "0")
    assert "after the primary's restart, node 1 cannot replay its WAL" in await_outcome(balancer, "restart")
    await_obstacle(balancer, "max_connections is 200")
    end(moving.primary)
    assert await_outcome(balancer, "failover").startswith("failed")
    moving.nodes[1].set(max_connections=210)
    await_condition(lambda: balancer.command("ctl", "restart", "1").returncode == 0)
    assert await_outcome(balancer, "restart", 2).startswith("succeeded")
    await_condition(lambda: any(outcome.startswith("succeeded") for outcome in outcomes(balancer, "failover")), 60)
    await_health(balancer, "degraded", "node 2: the standby cannot replay the primary's WAL")
    assert writes(balancer) and "recovery_command" not in balancer.log_text()


def test_a_pause_that_a_user_has_asked_for_bars_no_promotion(moving, guard):
    for standby in moving.standbys:
        standby.query("SELECT pg_wal_replay_pause()")
    balancer = guard()
    assert writes(balancer)
    end(moving.primary)
    assert await_outcome(balancer, "failover").startswith("succeeded")


def test_settings_of_a_standby_that_would_break_its_promotion(moving, guard):
    restart(moving.nodes[1], recovery_target_name="restored", recovery_target_timeline="current")
    restart(moving.nodes[2], max_connections=210, default_transaction_read_only="on")
    balancer = guard(switchover_via_sql="on")
    await_health(balancer, "degraded", "node 1: recovery_target_name is set")
    await_health(balancer, "degraded", "node 1: recovery_target_timeline is current")
    await_forecast(balancer, "obstacle", "default_transaction_read_only")
    await_forecast(balancer, "remarks", "node 1 could not replay the new WAL: max_connections is 200 on node 1 and 210 on node 2")
    assert "recovery_target_name" in switch_over(balancer, 1)
    assert "default_transaction_read_only" in switch_over(balancer, 2, 2)
    assert writes(balancer) and role_of(moving.primary) == "primary"


@pytest.mark.since_postgres(17)
def test_standbys_that_cannot_be_told_to_follow(moving, guard):
    configure_all(moving.nodes, allow_alter_system="off", synchronous_standby_names="ANY 1 (server0, server1, server2)")
    balancer = guard(switchover_via_sql="on")
    await_health(balancer, "degraded", "node 2: allow_alter_system is off")
    assert not await_forecast(balancer, "obstacle", "no standby would follow it")["ready"]
    outcome = switch_over(balancer, 1)
    assert outcome.startswith("failed") and "cannot become a standby: allow_alter_system is off" in outcome
    balancer.write_conf(follow_primary_command="true")
    balancer.reload()
    await_health(balancer, "ok")
