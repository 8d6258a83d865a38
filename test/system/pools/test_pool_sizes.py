"""Sizes and limits of pools hold over all workers together: pool_size, the minimum, the reserve, and the limits per database and user."""

import concurrent.futures
import contextlib
import os
import signal
import re
import statistics
import threading
import time

import psycopg
import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.freshness import Sessions
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def connections(cluster, dbname, user="app"):
    return cluster.primary.scalar("SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND usename LIKE %s", (dbname, user))


@contextlib.contextmanager
def on_both_workers(balancer, *names, each=3, **parameters):
    """Sessions that stay on their workers, as clients with TLS do."""
    with contextlib.closing(Sessions(balancer)) as sessions:
        yield [sessions.open(worker, name, **parameters) for worker in sessions.workers() for name in names for _ in range(each)]


def run_together(sessions, sql, times):
    """Returns the first value of each answer."""
    with concurrent.futures.ThreadPoolExecutor(len(sessions)) as threads:
        return [value for values in threads.map(lambda one: [one.value(sql) for _ in range(times)], sessions) for value in values]


def most_connections(sessions, where):
    """The highest number of server processes that any statement sees, while all sessions are busy."""
    return max(map(int, run_together(sessions, f"SELECT count(*), pg_sleep(0.01) FROM pg_stat_activity WHERE {where}", 15)))


@pytest.mark.parametrize("size", [1, 3])
def test_a_pool_stays_within_its_size(make_balancer, dbname, size):
    balancer = make_balancer(num_init_children=2, default_pool_size=size)
    with on_both_workers(balancer, dbname) as sessions:
        assert most_connections(sessions, f"datname = '{dbname}' AND usename = 'app'") == size


def test_a_users_size_wins_over_the_databases(make_balancer, dbname):
    entries = {"database_name0": dbname, "database_pool_size0": 3, "user_name0": "app", "user_pool_size0": 2}
    balancer = make_balancer(num_init_children=2, default_pool_size=4, **entries)
    for user, size in ("app", 2), ("other", 3):
        with on_both_workers(balancer, dbname, user=user) as sessions:
            assert most_connections(sessions, f"datname = '{dbname}' AND usename = '{user}'") == size


def test_users_share_the_limit_of_a_database(make_balancer, dbname):
    balancer = make_balancer(num_init_children=2, max_db_connections=2)
    with on_both_workers(balancer, dbname, each=2) as first, on_both_workers(balancer, dbname, each=2, user="other") as second:
        assert most_connections(first + second, f"datname = '{dbname}' AND usename IN ('app', 'other')") == 2


def test_a_connection_that_was_closed_for_another_user_is_replaced(make_bouncer, cluster, dbname):
    """The waiting client gets another connection first. As in pgbouncer, the database still ends up with all its connections."""
    entry = "* = $server connect_query='CREATE TEMP TABLE own ()'"
    bouncer = make_bouncer(entry, pool_mode="transaction", max_db_connections=2, workers=1)
    with connected(bouncer, dbname) as holder, connected(bouncer, dbname) as waiter, connected(bouncer, dbname, "other"):
        holder.query("BEGIN; SELECT 1")
        # The lock keeps the process of `other` from exiting, and so from returning its place.
        with connected(cluster.primary, dbname, "postgres") as direct:
            table = direct.value("SELECT oid::regclass FROM pg_class WHERE relname = 'own' AND relowner = 'other'::regrole")
            direct.rows(f"BEGIN; LOCK {table} IN ACCESS SHARE MODE")
            waiter.send(fe.query("SELECT 2"))
            bouncer.await_log("evicted")
            holder.query("COMMIT")
            waiter.receive_ready()
            assert connections(cluster, dbname) == 1
        await_condition(lambda: connections(cluster, dbname) == 2)


def test_databases_share_the_limit_of_a_user(make_balancer, dbname):
    entries = {"database_name0": "*", "database_dbname0": dbname}
    balancer = make_balancer(num_init_children=2, max_user_connections=2, **entries)
    with on_both_workers(balancer, "one", "two", "three", each=1) as sessions:
        assert most_connections(sessions, f"datname = '{dbname}' AND usename = 'app'") == 2


def test_all_workers_take_turns_in_one_list_of_hosts(make_bouncer, cluster):
    bouncer = make_bouncer("shop = host=$host,$directory/link port=$server_port dbname=postgres", pool_mode="transaction")
    (bouncer.directory / "link").symlink_to(cluster.primary.scalar("SHOW unix_socket_directories"))
    with on_both_workers(bouncer, "shop", each=1) as sessions:
        for session in sessions:
            session.query("BEGIN; SELECT 1")
        opened = re.findall(r"new connection to server.*", bouncer.log_text())
    over_tcp = [cluster.primary.host in line for line in opened]
    assert len(over_tcp) >= 2 and over_tcp == [turn % 2 == 0 for turn in range(len(over_tcp))]


def test_a_client_moves_to_the_worker_that_has_the_connection(make_balancer, dbname):
    balancer = make_balancer(num_init_children=2, default_pool_size=1)
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(connected(balancer, dbname)) for _ in range(30)]
        assert len({session.value("SELECT pg_backend_pid()") for session in sessions}) <= 2


def test_a_client_moves_with_the_transaction_that_it_has_begun(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1, workers=8)
    with contextlib.ExitStack() as stack:
        pids = set()
        for session in [stack.enter_context(connected(bouncer, dbname)) for _ in range(60)]:
            session.query("BEGIN ISOLATION LEVEL SERIALIZABLE")
            [(pid, level)] = session.rows("SELECT pg_backend_pid(), current_setting('transaction_isolation')")
            session.query("COMMIT")
            assert level == b"serializable"
            pids.add(pid)
        assert len(pids) <= 2


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_short_lived_clients_of_eight_workers_share_a_small_pool(make_bouncer, dbname, mode):
    bouncer = make_bouncer(pool_mode=mode, default_pool_size=2, workers=8)
    own = f"datname = '{dbname}' AND usename = 'app'"

    def visit(number):
        with connected(bouncer, dbname, application_name=f"client {number % 3}", timeout=30) as session:
            [[count, name]] = session.rows(f"SELECT count(*), current_setting('application_name') FROM pg_stat_activity WHERE {own}")
        assert name.decode() == f"client {number % 3}"
        return int(count)

    with concurrent.futures.ThreadPoolExecutor(40) as threads:
        assert max(threads.map(visit, range(200))) == 2


@pytest.mark.long
def test_a_login_is_checked_while_the_only_connection_is_in_use(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=1, default_pool_size=5)
    logins = "SELECT sessions FROM pg_stat_database WHERE datname = %s"
    with connected(balancer, dbname) as holder:
        holder.rows("BEGIN; SELECT 1")
        before = cluster.primary.scalar(logins, (dbname,))

        def has_logged_in_at_the_server():
            connected(balancer, dbname, timeout=2).close()
            return cluster.primary.scalar(logins, (dbname,)) > before + 1

        await_condition(has_logged_in_at_the_server, 15)


def test_the_reserve_serves_a_client_that_has_waited(make_balancer, dbname):
    balancer = make_balancer(default_pool_size=1, reserve_pool_timeout="300ms")
    with connected(balancer, dbname) as first, connected(balancer, dbname) as second, connected(balancer, dbname) as third:
        first.rows("BEGIN; SELECT 1")
        with open(balancer.conf_path, "a") as file:  # only now, because a slow login would have opened the reserve
            file.write("reserve_pool_size = 1\nquery_wait_timeout = 1s\n")
        assert balancer.command("reload").returncode == 0
        began = time.monotonic()
        second.rows("BEGIN; SELECT 1")
        assert time.monotonic() - began >= 0.25
        [error] = [message for message in third.query("SELECT 1") if message.kind == b"E"]
        assert error.sqlstate == "53300"


def test_the_minimum_is_kept_for_a_forced_user_without_clients(make_balancer, cluster, dbname):
    entries = {"database_name0": dbname, "database_user0": "app", "database_min_pool_size0": 3}
    make_balancer(num_init_children=2, connection_life_time="100ms", **entries)
    await_condition(lambda: connections(cluster, dbname) == 3)
    cluster.primary.terminate("datname = %s", (dbname,))
    await_condition(lambda: connections(cluster, dbname) == 3)


def test_a_reload_changes_the_size(make_bouncer, cluster, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=2)
    where = f"datname = '{dbname}' AND usename = 'app'"
    with on_both_workers(bouncer, dbname) as sessions:
        assert most_connections(sessions, where) == 2
        bouncer.reload(default_pool_size=5)
        assert most_connections(sessions, where) == 5
        bouncer.reload(default_pool_size=1)
        await_condition(lambda: connections(cluster, dbname) <= 1)
        assert most_connections(sessions, where) == 1


def test_a_reload_raises_max_pool_within_its_room(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as holder, connected(balancer, dbname) as waiter:
        holder.query("BEGIN; SELECT 1")
        waiter.send(fe.query("BEGIN; SELECT 2"))
        assert "restart" not in balancer.command("ctl", "set", "max_pool=257").stdout
        assert [message.values for message in waiter.receive_ready() if message.kind == b"D"] == [[b"2"]]
        assert "need a restart: max_pool" in balancer.command("ctl", "set", "max_pool=258").stdout
    [worker] = balancer.worker_pids()
    os.kill(worker, signal.SIGKILL)
    await_condition(lambda: balancer.worker_pids() not in ([], [worker]))
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            stack.enter_context(connected(balancer, dbname)).query("BEGIN; SELECT 1")


def test_a_dead_workers_places_are_free_again(make_balancer, dbname):
    balancer = make_balancer(num_init_children=2, default_pool_size=1)
    with on_both_workers(balancer, dbname, each=1) as (first, second):
        first.rows("BEGIN; SELECT 1")
        second.send(fe.query("SELECT 2"))
        os.kill(min(balancer.worker_pids()), signal.SIGKILL)
        assert [message.values for message in second.receive_ready() if message.kind == b"D"] == [[b"2"]]


def test_sessions_in_session_mode_take_turns(make_either, dbname):
    bouncer = make_either(pool_mode="session", default_pool_size=1)
    with connected(bouncer, dbname) as first, connected(bouncer, dbname, application_name="another") as second:
        first.rows("SET work_mem = '77MB'")
        second.send(fe.query("SHOW work_mem"))
        assert second.is_silent(0.2)
        first.close()
        assert [message.values for message in second.receive_ready() if message.kind == b"D"] == [[b"4MB"]]


def test_a_standby_does_not_take_the_last_connection_beside_open_transactions(session_directory, pair, request):
    balancer = PgBalancer(session_directory, pair, num_init_children=1, default_pool_size=2, backend_weight0=0)
    request.addfinalizer(balancer.stop)
    with connected(balancer, "postgres") as holder, connected(balancer, "postgres") as client:
        await_condition(lambda: client.rows("SELECT 1") and client.rows("EXPLAIN ROUTE SELECT 1")[0][3] == b"standby", 30)
        holder.rows("BEGIN; SELECT txid_current()")

        def writes_keep_their_connection():
            return len({client.rows("SELECT 1") and client.rows("SELECT pg_backend_pid(), txid_current()")[0][0] for _ in range(4)}) == 1

        await_condition(writes_keep_their_connection, 20)


def open_a_connection_for_each(sessions):
    """Returns the server processes."""
    pids = [session.value("BEGIN; SELECT pg_backend_pid()") for session in sessions]
    for session in sessions:
        session.query("COMMIT")
    return pids


def await_even_use(sessions, pids):
    """A connection misses its turn while the pool reads the catalog on it."""
    await_condition(lambda: sorted(one.value("SELECT pg_backend_pid()") for one in sessions for _ in range(30)) == sorted(pids * 10))


def test_server_round_robin_uses_all_connections(make_either, dbname):
    bouncer = make_either(pool_mode="transaction", default_pool_size=3, server_round_robin=1, workers=1)
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(connected(bouncer, dbname)) for _ in range(3)]
        await_even_use(sessions[:1], open_a_connection_for_each(sessions))


def test_server_round_robin_uses_the_connections_of_each_worker(make_balancer, dbname):
    balancer = make_balancer(num_init_children=2, max_pool=3, server_round_robin=True, load_balance_mode=False)
    with on_both_workers(balancer, dbname) as sessions:
        await_even_use(sessions[::3], open_a_connection_for_each(sessions))


def test_a_replication_client_waits_for_a_place(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1)
    with bouncer.connect(dbname=dbname, user="postgres") as holder, concurrent.futures.ThreadPoolExecutor(1) as thread:
        holder.execute("BEGIN; SELECT 1")
        system = thread.submit(bouncer.query, "IDENTIFY_SYSTEM", dbname=dbname, user="postgres", replication="database")
        assert not concurrent.futures.wait([system], 0.3).done
        holder.execute("COMMIT")
        assert system.result(10)[0][3] == dbname


def test_idle_pinned_sessions_do_not_keep_pgbouncers_clients_waiting(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1)
    with on_both_workers(bouncer, dbname, each=1) as (pinned, waiter):
        pinned.rows("CREATE TEMP TABLE kept ()")
        assert waiter.value("SELECT 1") == "1"
        assert pinned.value("SELECT 1") == "1"
    assert "waited for a pinned session (temporary object)" in bouncer.log_text()


def test_a_waiting_client_is_told_and_then_ended(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1, query_wait_notify=1, query_wait_timeout=1.5)
    with bouncer.connect(dbname=dbname) as holder, bouncer.connect(dbname=dbname) as waiter:
        notices = []
        waiter.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        holder.execute("BEGIN; SELECT 1")
        with pytest.raises(psycopg.OperationalError, match="query_wait_timeout"):
            waiter.execute("SELECT 1")
        assert len(notices) == 1 and "being queued" in notices[0]


def test_a_replication_client_gets_a_place_in_a_busy_pool(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1, workers=1)
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(connected(bouncer, dbname, "postgres")) for _ in range(4)]
        with load(sessions, "SELECT pg_sleep(0.02)") as durations:
            await_condition(lambda: all(durations))
            assert bouncer.query("IDENTIFY_SYSTEM", dbname=dbname, user="postgres", replication="database")[0][3] == dbname


# Figures: pytest test/system/pools/test_pool_sizes.py -m long -s


@contextlib.contextmanager
def load(sessions, sql):
    """Runs the statement in a loop on each session. Yields the durations, one list per session."""
    stop, durations = threading.Event(), [[] for _ in sessions]

    def loop(session, own):
        while not stop.is_set():
            began = time.monotonic()
            session.rows(sql)
            own.append(time.monotonic() - began)

    with concurrent.futures.ThreadPoolExecutor(len(sessions)) as threads:
        running = [threads.submit(loop, *each) for each in zip(sessions, durations)]
        try:
            yield durations
        finally:
            stop.set()
        for each in running:
            each.result()


@pytest.mark.long
@pytest.mark.timeout(700)
def test_no_sample_in_ten_minutes_is_above_the_size(make_bouncer, cluster, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=3, server_lifetime=2)
    samples, end = [], time.monotonic() + 600
    count = "SELECT count(*), pg_sleep(0.01) FROM pg_stat_activity WHERE datname = %s AND backend_type = 'client backend'"
    with on_both_workers(bouncer, dbname, each=8) as sessions, load(sessions, "SELECT pg_sleep(random() * 0.02)") as durations:
        while time.monotonic() < end:
            samples.append(cluster.primary.scalar(count, (dbname,)))
    print(f"{len(samples)} samples, {sum(sample > 3 for sample in samples)} above the size; {sum(map(len, durations))} statements")
    assert max(samples) == 3


@pytest.mark.long
@pytest.mark.timed
def test_one_connection_serves_two_workers_evenly(make_bouncer, cluster, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1)
    with on_both_workers(bouncer, dbname, each=5) as sessions, load(sessions, "SELECT pg_sleep(0.005)") as durations:
        cluster.primary.query("SELECT pg_sleep(15)")
    waits = [each for own in durations for each in own]
    print(f"{len(waits)} statements; mean {statistics.mean(waits):.3f} s, longest {max(waits):.3f} s")
    assert max(waits) <= statistics.mean(waits) + 0.3


@pytest.mark.long
@pytest.mark.timed
def test_greedy_clients_do_not_slow_another_user(make_bouncer, cluster, dbname):
    """The load slows direct clients too, so they are the control. test/bench/greedy_user.py measures the small remaining delay."""
    bouncer = make_bouncer(pool_mode="transaction", max_client_conn=300, users="other = pool_size=2")
    with contextlib.ExitStack() as stack:
        light = [stack.enter_context(connected(target, dbname, "other")) for target in (bouncer, bouncer, cluster.primary, cluster.primary)]
        greedy = [stack.enter_context(connected(bouncer, dbname, timeout=60)) for _ in range(200)]
        with load(greedy, "SELECT pg_sleep(0.2)"), load(light, "SELECT pg_sleep(0.002)") as durations:
            cluster.primary.query("SELECT pg_sleep(5)")
    pooled, direct = (statistics.quantiles(one + other, n=100)[98] for one, other in (durations[:2], durations[2:]))
    print(f"p99 beside 200 greedy clients: {pooled * 1000:.2f} ms, directly {direct * 1000:.2f} ms")
    assert bouncer.log_text().count("new connection to server") <= 2 * 22  # the sizes of the two pools
    assert pooled < direct + 0.05, "a greedy statement keeps its connection for 0.2 s"
