"""The loss of a server as its clients see it: writers and readers through pgbalancer, before real servers."""

import contextlib
import itertools
import signal
import statistics
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support.balancer import DEFAULT_FAILOVER, PgBalancer
from support.moving_cluster import MovingCluster, await_outcome, demotion, end, forecast, held_ms, pid_in
from support.postgres import PostgresCluster
from support.raw_client import ConnectionClosed, connected
from support.routes import Routes, tag
from support.waiting import await_condition
from support.writers import SCHEMA, UNKNOWN, Readers, Writers

pytestmark = pytest.mark.pooler_only

COUNT = 8
PAUSE = 0.01  # without one they would need all processors
SETTINGS = {
    "health_check_period": "200ms",
    "health_check_timeout": "1s",
    "sr_check_period": "50ms",
    "max_pool": 16,
    "cluster_admin_user": "postgres",
}
NOTICED = 0.1  # within this, in seconds, whoever is not told by the kernel that a server is gone may still be sent there


def make_cluster(session_directory, kind=PostgresCluster):
    """A primary with synchronous replication and two standbys."""
    cluster = kind(session_directory, standbys=2, log_statement="mod")
    cluster.primary.query("CREATE DATABASE bank OWNER app")
    cluster.primary.query(SCHEMA, dbname="bank", user="app")
    cluster.primary.set(synchronous_standby_names="ANY 1 (server1, server2)")
    cluster.primary.reload()
    cluster.await_replay()
    return cluster


@pytest.fixture
def cluster(session_directory):
    cluster = make_cluster(session_directory)
    yield cluster
    for server in cluster.servers:
        if server.running:
            server.thaw()
    cluster.stop()


@pytest.fixture
def before(session_directory, cluster):
    """before(**settings): a pgbalancer in front of it, whose workers survive the test."""
    made = []

    def make(**settings):
        balancer = PgBalancer(session_directory, cluster, **SETTINGS | settings)
        made.append((balancer, balancer.worker_pids()))
        return balancer

    yield make
    for balancer, workers in made:
        assert balancer.worker_pids() == workers, "a worker died:\n" + balancer.log_text()[-5000:]
        balancer.stop()


def new_primary(cluster, balancer):
    """The standby that has taken the primary's place."""
    number = next(int(row["node_id"]) for row in balancer.show("POOL_NODES") if row["role"] == "primary" and row["status"] == "up")
    assert number != 0
    return cluster.servers[number]


def await_catalog(balancer, readers):
    """Until a worker has read the catalog any read may be a write to it, and is not run again."""

    def unknown():
        return sum(int(r["count"]) for r in balancer.show("POOL_ROUTES") if r["reason"] == "catalog unknown")

    def known():
        before = unknown()
        readers.await_done()
        return unknown() == before

    await_condition(known, what="the catalog is known to those who serve the readers")


def lose_primary(cluster, balancer, lose, count=COUNT):
    """Under load `lose()` takes the primary away, and a standby takes its place."""
    with Writers(balancer, "bank", count, PAUSE) as writers, Readers(balancer, "bank", 2, PAUSE) as readers:
        writers.await_done()
        await_catalog(balancer, readers)
        lose()
        lost = time.monotonic()
        writers.await_done()
        readers.await_done()
        new = new_primary(cluster, balancer)
    print(balancer.log_text()[-6000:])
    print(dict(writers.outcomes), f"longest gap {writers.longest_gap():.3f} s")
    assert not readers.failures, "reads are run again"
    return writers, new, lost


@pytest.mark.parametrize("immediate_shutdown", [False, pytest.param(True, marks=pytest.mark.long)], ids=["killed", "shut down"])
def test_a_lost_primary(cluster, before, immediate_shutdown):
    primary = cluster.primary
    lose = (lambda: primary.stop(signal.SIGQUIT)) if immediate_shutdown else primary.kill
    writers, new, lost = lose_primary(cluster, before(failover_confirm_time=0), lose)
    writers.check_promises(until=lost + NOTICED)
    writers.check_books(new)


def test_a_read_outlasts_its_standby_and_then_a_hanging_primary(cluster, before):
    balancer = before(backend_weight0=0, backend_weight2=0, failover_confirm_time=0)
    primary, standby, _ = cluster.servers
    waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'relation' AND usename = 'app'"
    with balancer.connect(dbname="bank", options="-c pgbalancer.report_route=on") as reader, ThreadPoolExecutor(1) as pool:
        count = "SELECT count(*) FROM ledger"
        await_condition(lambda: reader.execute(count) and reader.info.parameter_status("pgbalancer.node_role") == "standby")
        with contextlib.closing(primary.connect(dbname="bank")) as locker:
            locker.execute("BEGIN; LOCK ledger")
            primary.query("CREATE TABLE flushes_the_lock ()")
            cluster.await_replay()
            read = pool.submit(lambda: reader.execute(count).fetchone())
            await_condition(lambda: standby.query(waits), what="the read waits at the standby")
            end(standby)
            await_condition(lambda: primary.query(waits), what="the read waits at the primary")
            standby.start()
            primary.freeze()
            assert read.result(60) == (0,)


def test_a_query_that_a_standby_has_refused_is_not_repeated_after_a_failover(cluster, before):
    """It writes, so the lost primary may have committed it. pgbalancer trusts the false declarations of the compiled functions."""
    primary = cluster.primary
    schema = """CREATE FUNCTION writes(text, text) RETURNS void STABLE LANGUAGE internal AS 'pg_notify';
                CREATE FUNCTION waits(bigint) RETURNS void STABLE LANGUAGE internal AS 'pg_advisory_xact_lock_int8'"""
    primary.query(schema, dbname="bank")
    cluster.await_replay()
    balancer = before(backend_weight0=0, failover_confirm_time=0)
    with balancer.connect(dbname="bank", options="-c pgbalancer.report_route=on") as client, ThreadPoolExecutor(1) as pool:
        await_condition(lambda: client.execute("TABLE ledger") and client.info.parameter_status("pgbalancer.node_role") == "standby")
        with contextlib.closing(primary.connect(dbname="bank")) as locker:
            locker.execute("SELECT pg_advisory_lock(1)")
            call = pool.submit(client.execute, "SELECT writes('a', ''), waits(1)")
            await_condition(lambda: primary.query("SELECT 1 FROM pg_locks WHERE NOT granted"), what="the query waits at the primary")
            assert any("cannot execute NOTIFY" in standby.log_text() for standby in cluster.standbys)
            primary.freeze()
            assert call.exception(60).sqlstate == UNKNOWN


@pytest.mark.parametrize("signum", [pytest.param(signal.SIGINT, marks=pytest.mark.long), signal.SIGQUIT], ids=["fast", "immediate"])
def test_a_shutdown_while_a_commit_waits_for_a_standby(cluster, before, signum):
    """The server has answered the statement by then, but for the last word: that it is committed."""
    primary = cluster.primary
    primary.set(synchronous_standby_names="nobody")
    primary.reload()
    synchronous = "SELECT 1 FROM pg_stat_replication WHERE sync_state <> 'async'"
    await_condition(lambda: not primary.query(synchronous), what="no standby counts")
    with before().connect(dbname="bank") as client, ThreadPoolExecutor(1) as pool:
        insert = pool.submit(client.execute, "INSERT INTO ledger VALUES (%s, 1, 1, 1, 0)", [0])
        waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        await_condition(lambda: primary.query(waits), what="the commit waits")
        primary.stop(signum)
        with pytest.raises(psycopg.Error) as lost:
            insert.result(60)
    assert lost.value.sqlstate == UNKNOWN


def test_a_frozen_primary(cluster, before):
    """It answers nobody, until another has taken its place. When it moves again nobody listens, and nobody asks it."""
    old = cluster.primary
    balancer = before(failover_confirm_time=0)
    writers, new, _ = lose_primary(cluster, balancer, old.freeze)
    writers.check_promises(until=writers.failures[0].at + NOTICED)  # when it was given up
    writers.check_books(new)
    old.thaw()
    await_condition(lambda: balancer.show("POOL_NODES")[0]["pg_role"] == "primary", 20, "it is seen as a second primary")
    word = tag()
    with connected(balancer, "bank") as client:
        for _ in range(20):
            client.query(f"UPDATE accounts SET balance = balance WHERE id = 1 /* {word} */")
    assert Routes(cluster).nodes(word) == [cluster.servers.index(new)]


def switch_over(session_directory, count):
    """Another node becomes the primary under load; what the log says of it."""
    cluster = make_cluster(session_directory, MovingCluster)
    balancer = PgBalancer(session_directory, cluster, **SETTINGS | {"switchover_via_sql": "on", "max_pool": count})
    try:
        with connected(balancer, "bank") as pinned, Writers(balancer, "bank", count, PAUSE) as writers:
            pinned.query("LISTEN news")
            writers.await_done()
            assert balancer.command("ctl", "promote", "1").returncode == 0
            outcome = await_outcome(balancer, "switchover")
            writers.await_done()
            assert "succeeded" in outcome, balancer.log_text()[-5000:]
            cluster.await_roles("standby", "primary", "standby")
            with pytest.raises(ConnectionClosed) as closed:
                pinned.receive_ready()
            assert closed.value.messages[-1].sqlstate == "57P01"
        assert not writers.failures
        writers.check_books(cluster.nodes[1])
        print(f"longest gap {writers.longest_gap():.3f} s; {outcome}")
        return outcome
    finally:
        balancer.stop()
        cluster.stop()


def test_a_switchover_is_not_noticed(session_directory):
    switch_over(session_directory, COUNT)


@pytest.mark.long
def test_neither_is_one_that_fails(session_directory, tmp_path):
    """The successor dies when the old primary is about to be stopped: that one goes on."""
    cluster = make_cluster(session_directory, MovingCluster)
    kill = f"kill -QUIT {pid_in(cluster.nodes[1])}"
    balancer = PgBalancer(session_directory, cluster, **SETTINGS, **demotion(cluster, tmp_path, kill))
    try:
        with Writers(balancer, "bank", COUNT, PAUSE) as writers:
            writers.await_done()
            assert balancer.command("ctl", "promote", "1").returncode == 0
            outcome = await_outcome(balancer, "switchover")
            writers.await_done()
        assert "remains the primary" in outcome
        assert not writers.failures
        writers.check_books(cluster.nodes[0])
        print(f"longest gap {writers.longest_gap():.3f} s; {outcome}")
    finally:
        balancer.stop()
        cluster.stop()


@pytest.mark.long
def test_an_unplugged_primary(cluster, before, cables):
    """No packet comes from the primary any more; it lives on, and those who reach it could still write there."""
    for server in cluster.servers:
        server.set(listen_addresses="*")
        server.restart()
    backends = [(cables.here(0 if server is cluster.primary else 1), server.port) for server in cluster.servers]
    balancer = before(backends=backends, cables=cables, failover_confirm_time=0, allow_trust_remote="on")
    writers, new, _ = lose_primary(cluster, balancer, lambda: cables.unplug(0))
    writers.check_promises(until=writers.failures[0].at + NOTICED)
    writers.check_books(new)
    cables.plug_in(0)
    await_condition(lambda: balancer.show("POOL_NODES")[0]["pg_role"] == "primary", 20, "it is seen as a second primary")
    word = tag()
    with connected(balancer, "bank") as client:
        client.query(f"UPDATE accounts SET balance = balance WHERE id = 1 /* {word} */")
    assert Routes(cluster).nodes(word) == [cluster.servers.index(new)]


def test_a_restart_is_waited_for(cluster, before):
    balancer = before()
    with Writers(balancer, "bank", COUNT, PAUSE) as writers:
        writers.await_done()
        cluster.primary.stop(signal.SIGINT)
        stopped = time.monotonic()
        cluster.primary.start()
        writers.await_done()
    writers.check_promises(until=stopped + NOTICED)
    writers.check_books(cluster.primary)


def test_what_a_shutdown_ends_can_be_run_again(cluster, before):
    """The same words as of a server process that somebody has ended; but there is no use in telling them to a client."""
    primary = cluster.primary
    with before().connect(dbname="bank") as client, ThreadPoolExecutor(1) as pool:
        client.autocommit = True
        insert = "INSERT INTO ledger SELECT 0, 1, 1, 1, 0 FROM pg_sleep(%s)"
        first = pool.submit(client.execute, insert, [600])
        await_condition(lambda: primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), what="it runs")
        primary.stop(signal.SIGINT)
        with pytest.raises(psycopg.errors.SerializationFailure):
            first.result(60)
        primary.start()
        client.execute(insert, [0])
    assert primary.query("SELECT count(*) FROM ledger", dbname="bank") == [(1,)]


@pytest.mark.long
def test_a_crashed_server_process_is_waited_for(cluster, before):
    balancer = before()
    with Writers(balancer, "bank", COUNT, PAUSE) as writers:
        writers.await_done()
        cluster.primary.crash_one("bank")
        await_condition(lambda: "reinitializing" in cluster.primary.log_text(), what="the server has ended all others")
        ended = time.monotonic()
        writers.await_done()
    assert writers.failures
    writers.check_promises(until=ended + NOTICED)
    writers.check_books(cluster.primary)


@pytest.mark.long
def test_a_lost_standby_disturbs_nobody(cluster, before):
    balancer = before()
    standby = cluster.standbys[0]
    with Readers(balancer, "bank", COUNT) as readers, Writers(balancer, "bank", 1, pause=0.05) as writers:
        readers.await_done(50)
        standby.kill()
        readers.await_done(50)
        standby.start()
        await_condition(lambda: balancer.show("POOL_NODES")[1]["status"] == "up", 20, "it is back")
        count = int(balancer.show("POOL_NODES")[1]["select_cnt"])
        await_condition(lambda: int(balancer.show("POOL_NODES")[1]["select_cnt"]) > count, 20, "it gets reads again")
    assert not readers.failures and not writers.failures


def test_who_notices(cluster, before):
    """Sessions in every state when the primary goes: each hears what is true for it, and no other."""
    balancer = before(failover_confirm_time=0)
    with (
        connected(balancer, "bank") as idle,
        connected(balancer, "bank") as pinned,
        connected(balancer, "bank") as deferred,
        connected(balancer, "bank") as open_,
    ):
        idle.query("SET TimeZone = 'Pacific/Auckland'")
        pinned.query("LISTEN news")
        deferred.query("BEGIN")
        open_.query("BEGIN")
        open_.query("UPDATE accounts SET balance = 0 WHERE id = 1")
        cluster.primary.kill()
        with pytest.raises(ConnectionClosed) as closed:
            pinned.receive_ready()
        assert closed.value.messages[-1].sqlstate == "57P01"
        assert idle.value("SHOW TimeZone") == "Pacific/Auckland"
        assert idle.value("UPDATE accounts SET balance = balance WHERE id = 2 RETURNING id") == "2"
        assert deferred.query("UPDATE accounts SET balance = balance WHERE id = 2")[-1].status == "T"
        assert deferred.query("COMMIT")[-1].status == "I"
        reply = open_.query("SELECT 1")
        assert [m.sqlstate for m in reply if m.kind == b"E"] == ["40001"] and reply[-1].status == "E"
        assert open_.query("ROLLBACK")[-1].status == "I"
        assert open_.value("SELECT balance FROM accounts WHERE id = 1") == "1000"


# Figures


def median_gap(session_directory, rounds: int, **settings) -> float:
    """Kills the primary under 32 writers, each time in front of new servers, and prints what they saw."""
    gaps, outcomes = [], Counter()
    for _ in range(rounds):
        cluster = make_cluster(session_directory)
        balancer = PgBalancer(session_directory, cluster, **SETTINGS | {"max_pool": 32} | settings)
        try:
            await_condition(lambda: forecast(balancer)["ready"], what="a failover is possible")
            writers, new, lost = lose_primary(cluster, balancer, cluster.primary.kill, count=32)
            writers.check_promises(until=lost + NOTICED)
            writers.check_books(new)
            gaps.append(writers.longest_gap(since=lost - 1))
            outcomes += writers.outcomes
        finally:
            balancer.stop()
            cluster.stop()
    print(f"FIGURES {settings}: longest gap between commits, median of {rounds}: {1000 * statistics.median(gaps):.0f} ms"
          f" ({', '.join(f'{1000 * gap:.0f}' for gap in gaps)}); {dict(outcomes)}")  # fmt: skip
    return statistics.median(gaps)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.timed
def test_the_gap_without_confirmation(session_directory):
    assert median_gap(session_directory, 5, failover_confirm_time=0) <= 0.5


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.timed
def test_the_gap_by_default(session_directory):
    assert median_gap(session_directory, 5, **DEFAULT_FAILOVER) <= 4


@pytest.mark.long
@pytest.mark.timed
def test_the_gap_when_the_primary_stops_answering(cluster, before):
    """The limit is the sum of the default period, timeout and confirmation time, and two seconds for the promotion."""
    balancer = before(health_check_period=None, health_check_timeout=None, sr_check_period=None)
    writers, new, lost = lose_primary(cluster, balancer, cluster.primary.freeze)
    writers.check_books(new)
    assert writers.longest_gap(since=lost - 1) <= 2 + 5 + 3 + 2


@pytest.mark.long
@pytest.mark.timed
def test_the_latency_of_reads_when_a_standby_is_lost(cluster, before):
    """Of all reads, those that were under way there included."""
    balancer = before()
    with Readers(balancer, "bank", COUNT) as readers:
        readers.await_done(100)  # every connection is made
        times = [time.monotonic()]
        for lose in (lambda: None, cluster.standbys[0].kill, lambda: None):
            lose()
            readers.await_done(1000)
            times.append(time.monotonic())
    assert not readers.failures
    quantiles = [readers.latency(0.99, since, until) for since, until in itertools.pairwise(times)]
    print("FIGURES 99 % of reads took less than, in ms, before a standby was killed, then, and later: "
          + ", ".join(f"{1000 * q:.1f}" for q in quantiles))  # fmt: skip
    assert quantiles[1] <= 2 * max(quantiles[0], quantiles[2]) + 0.005


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.timed
def test_the_time_held_by_a_switchover(session_directory):
    outcomes = [switch_over(session_directory, 32) for _ in range(5)]
    held = [held_ms(outcome) for outcome in outcomes]
    print(f"FIGURES switchover: sessions held, median of 5: {statistics.median(held)} ms ({held})")
    assert statistics.median(held) <= 300
