"""With default settings, pgbalancer promotes a standby by itself only if that standby has every acknowledged commit."""

import signal

import pytest

from support import frontend, processes
from support.balancer import DEFAULT_FAILOVER
from support.inspection import ctl
from support.moving_cluster import (
    RECEIVER_RESTART_SECONDS,
    MovingCluster,
    await_obstacle,
    await_outcome,
    await_successor,
    await_writes,
    end,
    forecast,
    outcomes,
    primary_of,
    recovery,
    status_of,
)
from support.raw_client import connected
from support.server_settings import configure, follow
from support.synchronous_mode import (
    await_health,
    await_holder,
    await_holders,
    await_samples,
    await_waiting_commit,
    crash_with_paused_replication,
    listed,
)
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only

WATCHER = "pgbalancer synchronous_mode, watching"
INSERT = "INSERT INTO written VALUES (-1)"
NAMES = {f"backend_application_name{node}": f"server{node}" for node in range(3)}


@pytest.fixture
def moving(session_directory):
    cluster = MovingCluster(session_directory)
    cluster.primary.query(f"CREATE TABLE written (n int); {SCHEMA} GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture
def plain(guard):
    return lambda **settings: guard(**DEFAULT_FAILOVER | settings)


def test_a_failover_after_paused_replication_loses_nothing(moving, plain):
    balancer = plain()
    await_holder(balancer)
    await_health(balancer, "ok")
    with Writers(balancer, "postgres", 3, pause=0.01) as writers:
        writers.await_done()
        crash_with_paused_replication(moving.primary)
        assert "has every synchronous commit" in await_outcome(balancer, "failover")
        writers.await_done()
    writers.check_books(moving.nodes[primary_of(balancer)])
    await_holders(balancer, 3 - primary_of(balancer))


@pytest.mark.parametrize("is_first", [True, False], ids=["before the start", "later"])
def test_the_operators_list_stays_and_protects_a_failover(moving, plain, is_first):
    own = "ANY 1 (server0, server1, server2)"
    if is_first:
        configure(moving.primary, "synchronous_standby_names", own)
    balancer = plain(**NAMES)
    if not is_first:
        await_holder(balancer)
        moving.primary.query(f"ALTER SYSTEM SET synchronous_standby_names = '{own}'")  # without a reload
    await_holders(balancer, 1, 2)
    await_samples(moving.primary)
    assert listed(moving.primary) == own
    await_health(balancer, "ok")
    end(moving.primary, signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_holders(balancer, 3 - await_condition(lambda: primary_of(balancer)))


def test_a_list_that_names_no_node_is_no_proof(moving, plain):
    configure(moving.primary, "synchronous_standby_names", "server1")
    balancer = plain(backend_hostname1=None, backend_port1=None)
    await_obstacle(balancer, "lists standbys that match no node")


def test_where_the_mode_cannot_be_set_up_only_a_request_promotes(moving, plain):
    obstacle = "cluster_admin_user is not a superuser"
    moving.primary.query("GRANT EXECUTE ON FUNCTION pg_promote TO health")
    moving.await_replay()
    balancer = plain(cluster_admin_user=None)
    await_health(balancer, "degraded", obstacle)
    checked = balancer.command("check", "--online")
    assert obstacle in checked.stdout + checked.stderr
    await_writes(balancer)
    assert listed(moving.primary) == ""
    end(moving.primary, signal.SIGKILL)
    assert "no standby is promoted automatically" in await_outcome(balancer, "failover")
    await_condition(lambda: balancer.command("ctl", "promote", "1", "--wait", "30").returncode == 0, 30)
    await_writes(balancer)


def is_read_only(server) -> bool:
    return server.scalar("SHOW default_transaction_read_only") == "on"


def fail_over(moving, balancer):
    await_holder(balancer)
    end(moving.primary, signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    return balancer


def test_a_former_primary_that_returns_acknowledges_no_write(moving, plain):
    balancer = fail_over(moving, plain())
    balancer.stop()
    moving.primary.start()
    with connected(moving.primary) as direct, connected(moving.primary) as idle:
        direct.send(frontend.query(INSERT))
        await_waiting_commit(moving.primary)
        balancer.start()
        await_condition(lambda: status_of(balancer, 0) == "quarantined")
        await_writes(balancer)
        assert b"Z" not in [message.kind for message in direct.receive_to_end()]
        await_condition(lambda: is_read_only(moving.primary))
        assert idle.value("SHOW transaction_read_only") == "on"


def test_a_former_primary_without_a_list_takes_no_write_until_it_is_chosen_again(moving, plain):
    old, new, other = moving.nodes
    balancer = plain(**{f"backend_tags{node}": "nosync" for node in (1, 2)})
    await_writes(balancer)
    end(old, signal.SIGKILL)
    await_outcome(balancer, "failover")
    await_condition(lambda: balancer.command("ctl", "promote", "1", "--force", "--wait", "30").returncode == 0, 30)
    old.start()
    await_condition(lambda: is_read_only(old), 20)
    with connected(old) as direct:
        assert [message.sqlstate for message in direct.ask(frontend.query(INSERT)) if message.kind == b"E"] == ["25006"]
        direct.send(frontend.query(f"BEGIN READ WRITE; {INSERT}; COMMIT"))
        await_waiting_commit(old)
    end(new, signal.SIGKILL)
    end(other, signal.SIGKILL)
    await_condition(lambda: status_of(balancer, 1) == "down")
    await_condition(lambda: balancer.command("ctl", "attach", "0", "--force").returncode == 0, 30)
    await_condition(lambda: not is_read_only(old))
    balancer.query(INSERT, dbname="postgres")
    new.start()
    await_condition(lambda: is_read_only(new), 20, "the server with the later timeline is read-only")


def test_a_detached_former_primary_is_read_only_until_it_is_the_only_node(moving, plain):
    balancer = fail_over(moving, plain())
    ctl(balancer, "detach", "0")
    moving.primary.start()
    await_condition(lambda: is_read_only(moving.primary), 20)
    balancer.stop()
    for node in moving.nodes[1:]:
        end(node, signal.SIGKILL)
    balancer.write_conf(**{f"backend_{name}{node}": None for name in ("hostname", "port") for node in (1, 2)})
    balancer.launch()
    await_condition(lambda: balancer.command("ctl", "attach", "0", "--force").returncode == 0, 30)
    await_condition(lambda: not is_read_only(moving.primary), 20)


def test_a_former_primary_becomes_read_only_while_another_node_is_recovered(moving, plain):
    balancer = fail_over(moving, plain(**recovery(moving) | {"recovery_command": "sleep 600"}))
    other = 3 - await_condition(lambda: primary_of(balancer))
    end(moving.nodes[other])
    await_condition(lambda: status_of(balancer, other) == "down")
    balancer.command("ctl", "recover", str(other), "--yes", "--wait", "1")
    await_condition(lambda: "recovery begins" in balancer.log_text())
    moving.primary.start()
    await_condition(lambda: is_read_only(moving.primary), 20)
    assert not outcomes(balancer, "recovery")
    ctl(balancer, "cancel")


def test_a_former_primary_that_was_read_only_is_writable_after_a_recovery_and_a_switchover(moving, plain):
    balancer = fail_over(moving, plain(**recovery(moving), switchover_via_sql="on"))
    moving.primary.start()
    await_condition(lambda: is_read_only(moving.primary), 20)
    ctl(balancer, "recover", "0", "--yes", "--wait", "120")
    ctl(balancer, "promote", "0")
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    balancer.query(INSERT, dbname="postgres")


def test_the_list_goes_when_failover_is_turned_off(moving, plain):
    balancer = plain()
    await_holder(balancer)
    balancer.write_conf(**{f"backend_flag{node}": "DISALLOW_TO_FAILOVER" for node in range(3)})
    balancer.reload()
    await_condition(lambda: listed(moving.primary) == "")
    await_health(balancer, "ok")


def test_an_asynchronous_failover_has_a_limit(moving, plain):
    balancer = plain(synchronous_mode="off")
    for (pid,) in moving.primary.query("SELECT pid FROM pg_stat_replication"):
        processes.send_signal(pid, signal.SIGSTOP)
    moving.primary.query("SELECT pg_logical_emit_message(true, '', repeat('x', 20000000))")
    await_obstacle(balancer, "failover_require_lag_below")
    moving.primary.kill()
    assert "failover_require_lag_below" in await_outcome(balancer, "failover")


def test_a_primary_that_is_shut_down_cleanly_gets_time_to_return(moving, plain):
    balancer = plain()
    await_holder(balancer)
    moving.primary.stop()
    await_condition(lambda: "has 30 s to return" in balancer.log_text())
    moving.primary.start()
    await_writes(balancer)
    assert outcomes(balancer, "failover") == []


def test_of_two_pgbalancers_one_promotes(moving, plain):
    first = plain(backend_tags1="failover_priority=2")
    await_holders(first, 1)
    second = plain(backend_tags2="failover_priority=2")
    await_obstacle(second, "another pgbalancer manages the primary")
    await_samples(moving.primary, name=WATCHER)
    await_successor(first, 1)
    assert "asynchronous" not in str(forecast(second))
    with Writers(second, "postgres", 3, pause=0.01) as writers:
        writers.await_done()
        crash_with_paused_replication(moving.primary, lambda: await_samples(moving.primary, 4, WATCHER))
        assert await_outcome(first, "failover").startswith("succeeded")
        writers.await_done()
    assert not any(outcome.startswith("succeeded") for outcome in outcomes(second, "failover"))
    assert moving.roles().count("primary") == 1
    writers.check_books(moving.nodes[primary_of(first)])


def test_the_second_pgbalancer_promotes_only_on_request_even_after_a_restart(moving, plain):
    first = plain(backend_tags1="failover_priority=2")
    await_holders(first, 1)
    configure(moving.nodes[1], "synchronous_standby_names", listed(moving.primary))  # as a base backup has it
    second = plain(startup_grace=1)
    await_obstacle(second, "another pgbalancer manages the primary")
    await_holders(second)
    second.stop()
    first.kill()
    end(moving.primary, signal.SIGKILL)
    second.launch()
    assert "no standby is promoted automatically" in await_outcome(second, "failover")
    await_condition(lambda: second.command("ctl", "promote", "1", "--wait", "30").returncode == 0, 30)
    await_holders(second, 2)
    await_writes(second)


def test_a_list_without_the_mark_stays_managed(moving, plain):
    """Version 5.1 has stored such a list."""
    balancer = plain(backend_tags1="failover_priority=2")
    await_holders(balancer, 1)
    balancer.stop()
    state = balancer.directory / "pgbalancer.state"
    assert ", managed_by_pgbalancer" in state.read_text()
    state.write_text(state.read_text().replace(", managed_by_pgbalancer", ""))
    configure(moving.primary, "synchronous_standby_names", 'FIRST 1 ("server1")')
    end(moving.nodes[1], signal.SIGKILL)
    balancer.start()
    await_holders(balancer, 2)
    await_writes(balancer)


def test_the_second_pgbalancer_takes_over_only_while_the_listed_standby_streams(moving, plain):
    """Otherwise the first may be cut off together with that standby, and promote it."""
    first = plain(backend_tags1="failover_priority=2")
    await_holders(first, 1)
    second, before = plain(), listed(moving.primary)
    await_obstacle(second, "another pgbalancer manages the primary")
    with processes.stopped(next(pid for pid in processes.children(first.pid) if "health" in processes.command_line(pid))):
        end(moving.nodes[1], signal.SIGKILL)
        first.kill()
    await_health(second, "degraded", "a standby that another pgbalancer has chosen")
    await_samples(moving.primary, name=WATCHER)
    assert listed(moving.primary) == before
    moving.nodes[1].start()
    await_condition(lambda: forecast(second)["ready"], 30)
    ctl(second, "detach", "1")
    await_holders(second, 2)


def test_a_restarted_pgbalancer_forgets_its_standbys_if_another_may_have_taken_over(moving, plain):
    first = plain(backend_tags1="failover_priority=2", startup_grace=1)
    await_holders(first, 1)
    second = plain()
    await_obstacle(second, "another pgbalancer manages the primary")
    await_samples(moving.primary)
    first.stop()
    await_condition(lambda: forecast(second)["ready"], 30)
    end(moving.nodes[1])
    await_holders(second, 2)
    second.query("INSERT INTO written VALUES (1)", dbname="postgres")
    second.stop()
    end(moving.nodes[2])
    end(moving.primary, signal.SIGKILL)
    moving.nodes[1].start()
    first.launch()
    assert not await_outcome(first, "failover").startswith("succeeded")
    assert moving.roles() == ["down", "lost", "down"]


def test_a_client_with_the_name_of_a_second_pgbalancer_costs_no_failover(moving, plain):
    with connected(moving.primary, application_name=WATCHER):
        balancer = plain(startup_grace=1)
        await_holder(balancer)
        await_samples(moving.primary)
        balancer.stop()
    end(moving.primary, signal.SIGKILL)
    balancer.launch()
    assert await_outcome(balancer, "failover").startswith("succeeded")


def test_a_server_that_confirms_commits_under_a_standbys_name_proves_nothing(moving, plain):
    balancer = plain(backend_tags2="nosync")
    await_holders(balancer, 1)
    stranger = moving.add_standby()
    configure(moving.nodes[1], "primary_conninfo", f"host={stranger.host} port={stranger.port} user=postgres application_name=server1")
    streaming = "SELECT pid FROM pg_stat_replication WHERE state = 'streaming'"
    [(sender,)] = await_condition(lambda: stranger.query(streaming), RECEIVER_RESTART_SECONDS)
    await_holders(balancer)
    configure(stranger, "primary_conninfo", f"{stranger.scalar('SHOW primary_conninfo')} application_name=server1")
    with processes.stopped(sender):
        await_condition(lambda: moving.primary.query(streaming + " AND application_name = 'server1'"), RECEIVER_RESTART_SECONDS)
        balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
        await_health(balancer, "degraded", 'several WAL receivers are called "server1"')
        await_holders(balancer)
        end(moving.primary, signal.SIGKILL)
        assert not await_outcome(balancer, "failover").startswith("succeeded")


def test_a_standby_with_the_default_name_of_another_server_gets_its_own(moving, plain):
    balancer = plain(backend_tags2="nosync")
    for server in (moving.add_standby(), moving.nodes[1]):
        follow(server, moving.primary)
    await_condition(lambda: "application_name" in balancer.log_text(), 60)
    await_holders(balancer, 1)
    assert '"server1"' in listed(moving.primary)
    since = balancer.log_text().partition("set the application_name")[2].partition('("server1"')[0]
    assert "the synchronous standbys are now: 127" not in since, "the other server has proven the standby"


def test_a_list_that_is_added_to_postgresql_conf_later_is_named(moving, plain):
    balancer = plain()
    await_holder(balancer)
    moving.primary.set(synchronous_standby_names="mine")
    moving.primary.reload()
    await_condition(lambda: "'mine' in the server's files has no effect" in str(forecast(balancer)["remarks"]), 30)
