"""A primary that pgbalancer cannot use may be alive. It is then not replaced, or it is stopped first."""

import contextlib
import subprocess
import threading
from types import SimpleNamespace

import pytest

from support.authority import Authority
from support.balancer import PgBalancer
from support.encrypted_server import EncryptedServer
from support.endpoints import Endpoint
from support.failover_steps import restart
from support.inspection import health
from support.moving_cluster import (
    await_outcome,
    await_successor,
    await_writes,
    cascade,
    end,
    forecast,
    outcomes,
    pid_in,
    primary_of,
    states,
)
from support.name_server import may_mount, with_files
from support.network import forwarded
from support.paths import pgbalancer_binary, postgres_program
from support.ports import free_port
from support.postgres import PostgresCluster
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def await_health(balancer, status: str, words: str = "") -> None:
    def reached():
        told = health(balancer)
        assert told["status"] == status and words in told["reason"], told
        return True

    await_condition(reached, 30, f"health is {status}")


def failed_checks(balancer) -> int:
    return RestClient(balancer.rest_port).get("/api/v1/health/stats").json["nodes"][0]["failures"]


def reload(balancer, **settings) -> str:
    balancer.write_conf(**settings)
    answer = balancer.command("ctl", "reload")
    assert answer.returncode == 0, answer.stderr
    return answer.stdout


@pytest.mark.plain_only("the server must not offer TLS")
def test_a_primary_that_refuses_all_logins_is_not_replaced(moving, guard):
    balancer = guard()
    answer = reload(balancer, backend_sslmode0="require")
    assert "pgbalancer cannot log in to node 0: " in answer and "does not support SSL" in answer
    await_health(balancer, "degraded", "node 0 is up: the server accepts no new connections")
    assert "cannot log in to" not in reload(balancer, backend_sslmode0=None)
    await_health(balancer, "ok")

    # The superuser still gets in, as with superuser_reserved_connections.
    moving.primary.query("ALTER ROLE health CONNECTION LIMIT 0")
    moving.primary.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'health'")
    await_health(balancer, "degraded", "node 0 refuses logins because it has too many connections")
    moving.primary.query("ALTER ROLE health CONNECTION LIMIT -1")
    await_health(balancer, "ok")

    answer = reload(balancer, backend_hostname3=moving.primary.host, backend_port3=free_port())
    assert "pgbalancer cannot log in to node 3: " in answer
    answer = reload(balancer, backend_hostname3=None, backend_port3=None, health_check_user="nobody", cluster_admin_user="nobody")
    assert "pgbalancer cannot log in to node 0, node 1, node 2: " in answer
    assert outcomes(balancer, "failover") == [] and failed_checks(balancer) == 0


def test_a_primary_with_an_untrusted_certificate_stays_up(session_directory):
    with contextlib.ExitStack() as stack:
        server = EncryptedServer(session_directory)
        stack.callback(server.cluster.stop)
        trusted = server.directory / "trusted.crt"
        trusted.write_text(server.authority.certificate.read_text())
        balancer = PgBalancer(session_directory, server.cluster, backend_sslmode="verify-full", backend_ssl_ca_cert=trusted)
        stack.callback(balancer.stop)
        trusted.write_text(Authority(server.directory, "stranger").certificate.read_text())
        assert "certificate verify failed" in reload(balancer)
        assert "certificate verify failed" in reload(balancer, backend_sslmode="verify-ca")
        await_health(balancer, "degraded", "certificate verify failed")
        assert states(balancer) == ["up, primary"] and failed_checks(balancer) == 0


@pytest.mark.skipif(not may_mount(), reason="needs a mount namespace")
def test_the_first_of_two_addresses_falls_silent(session_directory, moving, guard):
    program, _ = with_files(session_directory, pgbalancer_binary(), hosts="127.0.0.2 db.test\n127.0.0.3 db.test\n")
    host, port, silent = moving.primary.host, moving.primary.port, threading.Event()
    with forwarded(host, port, ("127.0.0.2", port), silent=silent), forwarded(host, port, ("127.0.0.3", port)):
        balancer = guard(program=program, backend_hostname0="db.test", health_check_timeout="3s")
        silent.set()
        await_condition(lambda: "answers at 127.0.0.3" in balancer.log_text() or outcomes(balancer, "failover"), 30)
        await_writes(balancer)
        assert primary_of(balancer) == 0 and outcomes(balancer, "failover") == []


@pytest.fixture
def cut_off(moving, guard):
    """cut_off(**settings): a pgbalancer whose way to the primary has fallen silent. The standbys get only keepalives."""
    for standby in moving.standbys:
        standby.set(wal_receiver_timeout="2s")  # after half of that it asks for a keepalive
        standby.reload()
    silent = threading.Event()
    with forwarded(moving.primary.host, moving.primary.port, silent=silent) as (_, port):

        def make(**settings):
            balancer = guard(backend_port0=port, health_check_timeout="1s", failover_confirm_time="2s", **settings)
            silent.set()
            return balancer

        yield make


def test_a_silent_primary_that_feeds_a_standby_is_stopped_first(moving, cut_off):
    balancer = cut_off()
    assert "failover_require_stop is on, and demote_command is not set" in await_outcome(balancer, "failover")
    moving.primary.query("INSERT INTO written VALUES (-1)")
    lock_file = moving.primary.data / "postmaster.pid"
    stop = f"[ %a = stop ] && kill -INT {pid_in(moving.primary)} && while [ -e {lock_file} ]; do sleep 0.01; done"
    reload(balancer, demote_command=stop)
    await_writes(balancer)
    assert not lock_file.exists() and "stopping the old primary before a standby is promoted" in balancer.log_text()
    assert moving.nodes[primary_of(balancer)].scalar("SELECT count(*) FROM written WHERE n < 0") == 1


def test_a_silent_primary_is_known_to_be_alive_beside_backups_from_the_standbys(moving, cut_off, session_directory, stack):
    for standby in moving.standbys:  # unnamed, as a standby is that pg_basebackup has made
        login = f"host={standby.host} port={standby.port} user=postgres application_name=walreceiver"
        command = [postgres_program("pg_receivewal"), "-d", login, "-D", session_directory.make("wal")]
        backup = stack.enter_context(subprocess.Popen(command))
        stack.callback(backup.kill)
        await_condition(lambda: standby.query("SELECT 1 FROM pg_stat_replication"))
    balancer = cut_off(failover_require_stop="on")
    assert "failover_require_stop is on, and demote_command is not set" in await_outcome(balancer, "failover")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_dead_primary_is_replaced_although_a_standby_streams_from_an_unknown_address(moving, guard, restarts):
    with forwarded(moving.nodes[1].host, moving.nodes[1].port) as (_, port):
        cascade(moving, 2, 1, port)
        # Two remarks that show when pgbalancer has asked both servers as a superuser.
        moving.primary.query("CREATE UNLOGGED TABLE remarkable ()")
        moving.nodes[2].set(default_transaction_read_only="on")
        await_condition(lambda: moving.primary.scalar("SELECT count(*) FROM pg_stat_replication") == 1)
        balancer = guard(failover_require_stop="on", backend_tags2="nofailover", startup_grace="1s")
        await_condition(lambda: all(words in str(forecast(balancer)) for words in ("unlogged", "default_transaction_read_only")), 30)
        await_successor(balancer, 1)
        restart([balancer], lambda: end(moving.primary)) if restarts else end(moving.primary)
        assert await_outcome(balancer, "failover").startswith("succeeded")


@pytest.mark.parametrize("timeout", ["1s", "3s"], ids=["as its first check ends", "during its first check"])
def test_a_primary_that_is_silent_since_the_start_is_stopped_first(moving, guard, timeout):
    silent = threading.Event()
    with forwarded(moving.primary.host, moving.primary.port, silent=silent) as (_, port):
        addresses = {"backend_port0": port, "backend_replication_port0": moving.primary.port}
        balancer = guard(**addresses, failover_require_stop="on", demote_command="false", health_check_timeout=timeout, startup_grace="1s")
        restart([balancer], silent.set)
        assert "failover_require_stop is on, and demote_command" in await_outcome(balancer, "failover")


@pytest.mark.parametrize("mistake", ["a wrong port", "a wrong port at the start", "a removed node"])
def test_a_primary_that_the_configuration_has_lost_is_replaced_only_by_force(moving, guard, mistake):
    balancer = guard()
    if mistake == "a removed node":
        reload(balancer, backend_hostname0=None, backend_port0=None)
    else:
        reload(balancer, backend_port0=free_port())
    if mistake == "a wrong port at the start":
        balancer.stop()
        balancer.launch()
    await_condition(lambda: balancer.command("ctl", "promote", "1").returncode == 0 or outcomes(balancer, "failover"), 30)
    assert f"still receives WAL from {moving.primary.host}:{moving.primary.port}" in await_outcome(balancer, "failover")
    assert moving.roles() == ["primary", "standby", "standby"]
    await_condition(lambda: balancer.command("ctl", "promote", "1", "--force").returncode == 0, 30)
    moving.await_roles("primary", "primary", "standby")


@pytest.mark.parametrize("other", ["a standby", "another cluster"])
def test_a_primary_whose_address_leads_elsewhere_is_still_alive(moving, guard, session_directory, other):
    with contextlib.ExitStack() as stack:
        if other == "a standby":
            server = moving.nodes[2]
        else:
            stranger = PostgresCluster(session_directory, locale="C")  # the locale gives it a system identifier of its own
            stack.callback(stranger.stop)
            server = stranger.primary
        endpoint = Endpoint(session_directory, SimpleNamespace(servers=[moving.primary, server]), moving.primary)
        stack.callback(endpoint.stop)
        settings = {"failover_require_stop": "on", "demote_command": "true", "failover_confirm_time": "1s", "startup_grace": "1s"}
        balancer = guard(backend_port0=endpoint.address[1], **settings)
        endpoint.lead_to(server)
        moving.primary.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'pgbalancer%'")
        assert "failover_require_stop is on, and its address leads to another server" in await_outcome(balancer, "failover")
        assert moving.roles() == ["primary", "standby", "standby"] and "demote_command: started" not in balancer.log_text()
        balancer.stop()


def test_no_standby_diverges_from_a_stranger_at_the_address_of_the_primary(moving, guard, session_directory):
    """The health check keeps its connection for some seconds, so the comparison of WAL reaches the stranger first."""
    with contextlib.ExitStack() as stack:
        stranger = PostgresCluster(session_directory, locale="C")
        stack.callback(stranger.stop)
        endpoint = Endpoint(session_directory, SimpleNamespace(servers=[moving.primary, stranger.primary]), moving.primary)
        stack.callback(endpoint.stop)
        for _ in range(3):
            moving.primary.query("INSERT INTO written VALUES (0); SELECT pg_switch_wal()")
        balancer = guard(backend_port0=endpoint.address[1], failover_confirm_time="1s", startup_grace="1s", failover_require_stop="off")
        await_successor(balancer, 1)
        endpoint.lead_to(stranger.primary)
        for standby in moving.standbys:  # a standby is compared again after a new login
            standby.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pgbalancer health'")
        assert await_outcome(balancer, "failover").startswith("succeeded")
        assert "diverged" not in balancer.log_text()
        balancer.stop()


def test_the_log_says_that_a_living_primary_is_replaced(moving, cut_off):
    balancer = cut_off(failover_require_stop="off", demote_command="false", backend_replication_port0=moving.primary.port)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    assert "still receives WAL from it; the old primary is replaced without being stopped" in balancer.log_text()


@pytest.mark.parametrize("standby", ["streaming", "reconnecting", pytest.param("delayed", marks=pytest.mark.long)])
def test_a_living_primary_gets_no_commit_confirmed_that_its_successor_lacks(moving, cut_off, tmp_path, standby):
    """The command writes on the old primary just after the promotion, before the other standby is pointed to the new one."""
    old, new, other = moving.nodes
    old.set(synchronous_standby_names="ANY 1 (server1, server2)")
    old.reload()
    other.set(recovery_min_apply_delay="1h" if standby == "delayed" else 0, wal_retrieve_retry_interval="200ms")
    other.reload()
    await_condition(lambda: old.scalar("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'") == 2)
    old.query("INSERT INTO written VALUES (0)")
    await_condition(lambda: new.query("TABLE written"))
    in_files = "SELECT sourcefile, setting FROM pg_file_settings WHERE name = 'primary_conninfo'"
    before = new.query(in_files)
    psql = f"{postgres_program('psql')} -h {old.host} -U postgres"
    insert = f'timeout 2 {psql} -p {old.port} -c "INSERT INTO written VALUES (-1)" && touch {tmp_path}/confirmed'
    script = tmp_path / "promote"
    hba = old.data / "pg_hba.conf"
    admit = f'sed -i /reject/d {hba}; {psql} -p {old.port} -c "SELECT pg_reload_conf()"'
    script.write_text(f'{psql} -p {new.port} -c "SELECT pg_promote()"\n{admit}\n{insert}\ntrue\n')
    if standby == "reconnecting":  # both standbys try in vain, until the command admits them
        hba.write_text("host replication all all reject\n" + hba.read_text())
        old.reload()
        end_senders = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication"
        await_condition(lambda: not old.query(end_senders) and "rejects" in other.log_text())
    settings = {"failover_require_stop": "off", "backend_tags2": "nofailover", "backend_replication_port0": old.port}
    balancer = cut_off(failover_command=f"sh {script}", **settings)
    await_condition(lambda: old.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'") or outcomes(balancer, "failover"), 40)
    other.set(recovery_min_apply_delay=0)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    assert not (tmp_path / "confirmed").exists()
    await_writes(balancer)
    await_condition(lambda: other.query("SELECT n FROM written ORDER BY n") == [(0,), (1,)], 20, "the other standby follows")
    assert new.query(in_files) == before


def test_the_standbys_return_to_a_living_primary_if_the_promotion_fails(moving, cut_off):
    balancer = cut_off(failover_require_stop="off", failover_command="false", backend_replication_port0=moving.primary.port)
    assert "failover_command" in await_outcome(balancer, "failover")
    assert balancer.command("ctl", "maintenance", "on").returncode == 0
    assert "disconnecting the standbys" in balancer.log_text()
    moving.await_roles("primary", "standby", "standby")


def test_a_standby_that_a_killed_failover_left_disconnected_returns_to_the_primary(moving, guard):
    standby = moving.nodes[1]
    nowhere = standby.scalar("SELECT quote_literal(current_setting('primary_conninfo') || ' host=/disconnected-by-pgbalancer port=1')")
    balancer = guard()
    standby.query(f"ALTER SYSTEM SET primary_conninfo = {nowhere}")
    standby.reload()
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    moving.await_roles("primary", "standby", "standby")


def test_a_primary_that_sends_nothing_is_not_stopped(moving, guard):
    """Its machine may be gone, and the command would wait for it."""
    balancer = guard(demote_command="false", failover_require_stop="on", health_check_timeout="1s")
    moving.primary.freeze()
    try:
        assert await_outcome(balancer, "failover").startswith("succeeded")
    finally:
        moving.primary.thaw()
    assert "demote_command: started" not in balancer.log_text()
