"""Idle listeners share a server connection: when they do not, and what happens when something fails."""

import os
import resource
import select
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.balancer import PgBalancer
from support.comparison import kinds
from support.credentials import make_certificate
from support.listeners import leased_connections, notifications, shared_pids
from support.moving_cluster import await_outcome
from support.paths import postgres_major
from support.postgres import PostgresCluster
from support.raw_client import RawClient, cancel
from support.rest_client import RestClient
from support.server_settings import configure
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SHARED = "shared listen"


def await_pins(balancer, *reasons):
    await_condition(lambda: sorted(one["pinned_reason"] or "" for one in leased_connections(balancer)) == sorted(reasons), 30)


def next_payload(listener) -> bytes:
    return notifications([listener.receive()])[0][2]


@pytest.fixture
def listen(raw):
    def connect(balancer, count, sql="LISTEN news", **parameters):
        listeners = [raw(balancer, **parameters) for _ in range(count)]
        for listener in listeners:
            listener.rows(sql)
        return listeners

    return connect


@pytest.fixture
def notify(cluster, dbname):
    return lambda payload: cluster.primary.query("SELECT pg_notify('news', %s)", (payload,), dbname=dbname)


def test_only_the_listeners_of_a_database_and_channel_are_notified(make_balancer, cluster, listen, notify):
    balancer = make_balancer(num_init_children=1)
    listeners, others = listen(balancer, 9), listen(balancer, 2, "LISTEN other") + listen(balancer, 2, dbname="postgres")
    await_pins(balancer, SHARED, SHARED)
    notify("1")
    assert [next_payload(listener) for listener in listeners] == [b"1"] * 9
    assert not any(notifications(other.query("SELECT 1")) for other in others)
    for listener in listeners + others:
        listener.close()
    await_pins(balancer)
    assert [client.rows("SELECT pg_listening_channels()") for client in listen(balancer, 8, "BEGIN")] == [[]] * 8


def test_listeners_that_stay_pinned(make_balancer, listen, notify):
    balancer = make_balancer(num_init_children=1)
    (latin,) = listen(balancer, 1, client_encoding="LATIN1")
    (many,) = listen(balancer, 1, "LISTEN news;" + "".join(f"LISTEN c{n};" for n in range(1000)))
    (keeper,) = listen(balancer, 1)
    keeper.rows("DO $$ BEGIN CREATE TEMP TABLE kept AS SELECT 7; END $$")
    listen(balancer, 3)
    await_pins(balancer, "listen", "listen", "listen", SHARED)
    notify("é")
    assert [next_payload(listener) for listener in (latin, many, keeper)] == [b"\xe9", "é".encode(), "é".encode()]
    assert keeper.value("TABLE kept") == "7"
    assert many.value("SELECT count(*) FROM pg_listening_channels()") == "1001"


def test_sharing_can_be_turned_off(make_balancer, raw, listen):
    balancer = make_balancer(num_init_children=1, max_pool=2, share_listeners="off")
    waiter = raw(balancer)
    listen(balancer, 2)
    waiter.send(fe.query("SELECT 1"))
    assert waiter.is_silent(0.3)
    balancer.write_conf(share_listeners="on")
    balancer.reload()
    assert sqlstates(waiter.receive_ready()) == []


def test_the_last_listener_gets_the_shared_connection(make_balancer, raw, listen):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    raw(balancer).rows("CREATE SEQUENCE numbers")
    (last,) = listen(balancer, 1, "LISTEN z; LISTEN news; SELECT nextval('numbers')", application_name="last")
    (other,) = listen(balancer, 1, "LISTEN other; SELECT nextval('numbers')")
    listen(balancer, 1, "CREATE TEMP TABLE kept ()")
    await_pins(balancer, SHARED, "temporary object")
    last.send(fe.query("SELECT pg_listening_channels(), current_setting('application_name'), currval('numbers')"))
    other.close()
    rows = [row.values for row in last.receive_ready() if row.kind == b"D"]
    in_order = rows if postgres_major() < 19 else sorted(rows, reverse=True)  # 19 keeps the channels in a hash table
    assert in_order == [[b"z", b"last", b"1"], [b"news", b"last", b"1"]]


def test_a_full_pool_is_explained_and_costs_no_notification(make_balancer, listen, notify):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    waiter, *_ = listen(balancer, 3)
    (holder,) = listen(balancer, 1, "BEGIN; SELECT 1")
    waiter.send(fe.query("BEGIN"))
    await_condition(lambda: "1 is shared by 3 listeners" in str(RestClient(balancer.rest_port).get("/api/v1/why").json), 30)
    notify("1")
    assert next_payload(waiter) == b"1"
    cancel(balancer, waiter.key)
    assert sqlstates(waiter.receive_ready()) == ["57014"]
    holder.rows("COMMIT")
    assert waiter.value("SELECT pg_listening_channels()") == "news"


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_notifications_follow_a_waiting_copy_as_pg_copy_streams_demands(make_balancer, listen, notify, is_cancelled):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    waiter, witness, _ = listen(balancer, 3)
    (holder,) = listen(balancer, 1, "BEGIN; SELECT 1")
    waiter.send(fe.query("COPY (SELECT pg_notify('news', '3')) TO STDOUT"))
    await_condition(lambda: "1 is shared by 3 listeners" in str(RestClient(balancer.rest_port).get("/api/v1/why").json), 30)
    for payload in "12":
        notify(payload)
        assert next_payload(witness) == payload.encode()
    if is_cancelled:
        cancel(balancer, waiter.key)
        assert kinds(waiter.receive_ready()) == "EZ"
        assert [next_payload(waiter), next_payload(waiter)] == [b"1", b"2"]
    else:
        holder.rows("COMMIT")
        replies = waiter.receive_ready()
        assert kinds(replies) == "HdcCAAAZ"
        assert [payload for *_, payload in notifications(replies)] == [b"1", b"2", b"3"]


def test_listeners_are_disconnected_when_the_shared_connection_is_lost(make_balancer, cluster, listen, notify):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    listeners = listen(balancer, 4)
    await_pins(balancer, SHARED)
    cluster.primary.query("SELECT pg_terminate_backend(%s)", shared_pids(balancer))
    assert [sqlstates(listener.receive_to_end()) for listener in listeners] == [["57P01"]] * 4
    listeners = listen(balancer, 4)
    notify("1")
    assert [next_payload(listener) for listener in listeners] == [b"1"] * 4


def test_a_keepalive_of_npgsql_restarts_the_idle_time_of_the_shared_connection(make_balancer, cluster, listen, notify):
    def idle_since():
        return cluster.primary.query("SELECT state_change FROM pg_stat_activity WHERE state = 'idle' AND pid = %s", (pid,))

    def has_restarted() -> bool:
        assert [message.kind for message in listeners[0].ask(fe.sync())] == [b"Z"]
        seen.update(map(tuple, idle_since()))
        return len(seen) > 3

    balancer = make_balancer(num_init_children=1)
    listeners, seen = listen(balancer, 2), set()
    await_pins(balancer, SHARED)
    (pid,) = shared_pids(balancer)
    await_condition(has_restarted, what="idle_session_timeout starts anew")
    notify("1")
    assert [next_payload(listener) for listener in listeners] == [b"1"] * 2


@pytest.mark.since_postgres(14)
def test_a_reloaded_setting_is_reported_only_with_a_statement_as_pgjdbc_demands(make_balancer, cluster, listen, notify):
    balancer = make_balancer(num_init_children=1)
    (listener,) = listen(balancer, 1)
    try:
        configure(cluster.primary, "TimeZone", "Asia/Tokyo")
        listen(balancer, 1)
        await_pins(balancer, SHARED)
        notify("1")
        assert listener.receive().kind == b"A"
        assert b"TimeZone\0Asia/Tokyo\0" in [message.payload for message in listener.query("SELECT 1")]
    finally:
        cluster.primary.query("ALTER SYSTEM RESET TimeZone")
        cluster.primary.query("SELECT pg_reload_conf()")
        await_condition(lambda: cluster.primary.scalar("SHOW TimeZone") != "Asia/Tokyo")


@pytest.mark.parametrize("others", [0, 2], ids=["pinned", "shared"])
def test_a_client_that_does_not_read_is_disconnected(make_balancer, cluster, dbname, listen, others):
    balancer = make_balancer(num_init_children=1, max_pool=2, listener_buffer_size="512kB")
    with RawClient(balancer, receive_buffer=65536) as slow, cluster.primary.connect(dbname=dbname) as sender:
        slow.start(dbname)
        slow.rows("LISTEN news")
        readers = listen(balancer, others)
        for first in range(0, 5000, 50):
            sender.execute(f"SELECT pg_notify('news', rpad(n::text, 7000)) FROM generate_series({first}, {first + 49}) n")
            for reader in readers:
                assert [int(next_payload(reader)) for _ in range(50)] == list(range(first, first + 50))
            if "does not read its notifications" in balancer.log_text():
                break
        await_condition(lambda: "does not read its notifications" in balancer.log_text())
        *heard, last = slow.receive_to_end()
        assert [int(payload) for _, _, payload in notifications(heard)] == list(range(len(heard)))
        assert last.sqlstate == "54000"


@pytest.mark.long
@pytest.mark.parametrize("io_uring", ["auto", "off"])
def test_a_cancel_during_a_move_hits_only_a_statement_that_was_sent(make_balancer, listen, io_uring):
    balancer = make_balancer(num_init_children=1, io_uring=io_uring)
    listen(balancer, 2)
    await_pins(balancer, SHARED)
    for is_sent in False, True:
        (listener,) = listen(balancer, 1, "LISTEN news; BEGIN; SELECT 1")
        (own,) = {one["server_pid"] for one in leased_connections(balancer)} - set(shared_pids(balancer))
        listener.rows("COMMIT")
        os.kill(own, signal.SIGSTOP)
        try:
            assert listener.is_silent(1.5)  # the move begins after one second
            if is_sent:
                listener.send(fe.query("SELECT pg_sleep(5)"))
                assert listener.is_silent(0.2)
            cancel(balancer, listener.key)
            if not is_sent:
                listener.send(fe.query("SELECT 1"))
        finally:
            os.kill(own, signal.SIGCONT)
        assert sqlstates(listener.receive_ready()) == (["57014"] if is_sent else [])
        await_pins(balancer, SHARED)


@pytest.mark.parametrize("count", [1, 2], ids=["pinned", "shared"])
def test_a_burst_may_exceed_the_buffer_of_a_client(make_balancer, raw, listen, count):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    listeners = listen(balancer, count)
    raw(balancer).rows("SELECT count(pg_notify('news', rpad(n::text, 7000))) FROM generate_series(0, 2999) n")
    for listener in listeners:
        assert [int(next_payload(listener)) for _ in range(3000)] == list(range(3000))


def bulk(first: int, count: int) -> str:
    return f"SELECT count(pg_notify('news', rpad(n::text, 7000))) FROM generate_series({first}, {first + count - 1}) n"


@pytest.fixture
def listen_slowly(stack, dbname):
    """Like `listen`, but the clients' sockets hold few notifications."""

    def connect(target, count):
        listeners = [stack.enter_context(RawClient(target, receive_buffer=65536)) for _ in range(count)]
        for listener in listeners:
            listener.start(dbname)
            listener.rows("LISTEN news")
        return listeners

    return connect


@pytest.mark.parametrize("connections", [2, 8], ids=["shared", "pinned"])
def test_a_burst_is_kept_once_for_all_listeners(make_balancer, cluster, raw, listen_slowly, connections):
    """The reserve has 16 MB, and the burst 10 MB. The last listener's statement is answered after the burst."""
    balancer = make_balancer(num_init_children=1, max_pool=connections, listener_buffer_size="512kB")
    (direct,), listeners = listen_slowly(cluster.primary, 1), listen_slowly(balancer, 6)
    raw(cluster.primary).rows(bulk(0, 1500))
    expected = [direct.receive() for _ in range(1500)]
    for listener in listeners[:-1]:
        assert [listener.receive() for _ in expected] == expected
    assert listeners[-1].query("SELECT 1") == expected + direct.query("SELECT 1")


def test_only_the_listener_that_is_furthest_behind_is_disconnected(make_balancer, cluster, raw, listen_slowly):
    balancer = make_balancer(num_init_children=1, max_pool=2, listener_buffer_size="512kB")
    deaf, *readers = listen_slowly(balancer, 3)
    await_pins(balancer, SHARED)
    for first in 0, 1200, 2400:
        raw(cluster.primary).rows(bulk(first, 1200))
        for reader in readers:
            assert [int(next_payload(reader)) for _ in range(1200)] == list(range(first, first + 1200))
    assert deaf.receive_to_end()[-1].sqlstate == "54000"


@pytest.mark.long
def test_busy_listeners_do_not_move_for_each_statement(make_balancer, cluster, listen):
    listeners = listen(make_balancer(num_init_children=1, max_pool=2), 4)
    ((before,),) = cluster.primary.query("SELECT txid_current()")
    with ThreadPoolExecutor(len(listeners)) as threads:
        list(threads.map(lambda listener: [listener.rows("SELECT 1") for _ in range(200)], listeners))
    ((after,),) = cluster.primary.query("SELECT txid_current()")
    assert after - before < 800, "each move uses a transaction ID"


def test_a_pinned_session_goes_on_after_its_waiting_batch_has_failed(make_balancer, raw, listen):
    balancer = make_balancer(num_init_children=1, admin_users="postgres")
    console = raw(balancer, "pgbouncer", user="postgres")
    (listener,) = listen(balancer, 1)
    batch = fe.extended("SELECT 1") + fe.sync()
    console.rows("PAUSE")
    listener.send(batch)
    await_condition(lambda: cancel(balancer, listener.key) or not listener.is_silent(0.1))
    assert sqlstates(listener.receive_ready()) == ["57014"]
    console.rows("RESUME")
    assert [row.values for row in listener.ask(batch) if row.kind == b"D"] == [[b"1"]]


def test_a_listener_of_a_dropped_role_ends_at_its_next_statement(make_balancer, dbname, raw, listen):
    balancer = make_balancer(num_init_children=1)
    admin = raw(balancer, user="postgres")
    admin.rows(f"CREATE ROLE {dbname}_role LOGIN")
    listener, _ = listen(balancer, 2, user=f"{dbname}_role")
    await_pins(balancer, SHARED)
    admin.rows(f"DROP ROLE {dbname}_role")
    orphans = f"SELECT count(*) FROM pg_stat_activity WHERE datname = '{dbname}' AND usename IS NULL AND usesysid > 0"
    await_condition(lambda: admin.value(orphans) == "1")
    listener.send(fe.query("SELECT 1"))
    assert sqlstates(listener.receive_to_end()) == ["28000"]


def test_a_pause_keeps_the_listeners_and_reconnect_ends_them(make_balancer, raw, listen, notify):
    balancer = make_balancer(num_init_children=1, max_pool=2, admin_users="postgres")
    console = raw(balancer, "pgbouncer", user="postgres")
    listeners = listen(balancer, 4)
    console.rows("PAUSE")
    listeners[0].send(fe.query("SELECT 1"))
    notify("1")
    assert [next_payload(listener) for listener in listeners] == [b"1"] * 4
    console.rows("RESUME")
    assert sqlstates(listeners[0].receive_ready()) == []
    console.rows("RECONNECT")
    console.rows("WAIT_CLOSE")
    assert [sqlstates(listener.receive_to_end()) for listener in listeners] == [["57P01"]] * 4


def test_clients_move_to_another_worker_during_their_login(make_bouncer, listen):
    bouncer = make_bouncer(workers=2, pool_mode="transaction", default_pool_size=3)
    assert [client.value("SELECT 1") for client in listen(bouncer, 20, "SELECT 1")] == ["1"] * 20


def test_listeners_under_the_name_pgbouncer(make_bouncer, raw, listen, notify):
    bouncer = make_bouncer(workers=1, pool_mode="transaction", default_pool_size=2)
    listeners, other = listen(bouncer, 10), raw(bouncer)
    for number in "123":
        assert [client.value("SELECT count(*) FROM pg_listening_channels()") for client in [other, *listeners]] == ["0"] + ["1"] * 10
        notify(number)
        assert {next_payload(listener) for listener in listeners} == {number.encode()}


@pytest.mark.parametrize("count", [1, 3], ids=["pinned", "shared"])
def test_under_the_name_pgbouncer_reconnect_ends_the_listeners(make_bouncer, listen, count):
    bouncer = make_bouncer(workers=1, pool_mode="transaction", default_pool_size=2)
    listeners = listen(bouncer, count)
    bouncer.admin("RECONNECT")
    bouncer.admin("WAIT_CLOSE")
    assert [sqlstates(listener.receive_to_end()) for listener in listeners] == [["57P01"]] * count


@pytest.mark.long
def test_under_the_name_pgbouncer_a_single_listener_outlasts_a_full_pool(make_bouncer, raw, listen, notify):
    bouncer = make_bouncer(workers=1, pool_mode="transaction", default_pool_size=2)
    waiter, (listener,) = raw(bouncer), listen(bouncer, 1)
    (holder,) = listen(bouncer, 1, "BEGIN; SELECT 1")
    waiter.send(fe.query("SELECT 1"))
    assert waiter.is_silent(3)  # other pins end after two seconds
    holder.rows("COMMIT")
    assert sqlstates(waiter.receive_ready()) == []
    notify("1")
    assert next_payload(listener) == b"1"


@pytest.mark.long
def test_under_the_name_pgbouncer_listeners_with_other_state_end_once_and_then_share(make_bouncer, raw, listen, notify):
    bouncer = make_bouncer(workers=1, pool_mode="transaction", default_pool_size=2)
    sql = "LISTEN news; CREATE TEMP TABLE IF NOT EXISTS kept ()"
    other, (first, second) = raw(bouncer), listen(bouncer, 2, sql)
    other.rows("SELECT 1")
    assert sqlstates(first.receive_to_end()) == ["57P01"]
    second.rows("SELECT 1")
    listeners = [second, *listen(bouncer, 3, sql)]
    notify("1")
    assert [next_payload(listener) for listener in listeners] == [b"1"] * 4


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 4], ids=["pinned", "shared"])
def test_under_the_name_pgbouncer_listeners_give_up_the_last_connection(make_bouncer, raw, listen, count):
    bouncer = make_bouncer(workers=1, pool_mode="transaction", default_pool_size=2)
    listeners, other = listen(bouncer, count), raw(bouncer)
    other.rows("SELECT 1")
    bouncer.reload(default_pool_size=1)
    await_condition(lambda: len(bouncer.show("SERVERS")) == 1)
    assert other.value("SELECT 1") == "1"
    assert [sqlstates(listener.receive_to_end()) for listener in listeners] == [["57P01"]] * count


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 3], ids=["pinned", "shared"])
def test_a_login_is_checked_over_the_connection_of_listeners(make_balancer, cluster, dbname, raw, listen, count):
    """The pool is at its size, so the check can open no connection, and none becomes free."""
    balancer = make_balancer(num_init_children=1, default_pool_size=2)
    listeners = listen(balancer, count)
    listen(balancer, 1, "CREATE TEMP TABLE kept ()")
    cluster.primary.query(f"ALTER DATABASE {dbname} CONNECTION LIMIT 0")

    def is_refused():
        with RawClient(balancer) as client:
            return sqlstates(client.start(dbname)) == ["28000"]

    await_condition(is_refused, 20, interval=0.5)
    cluster.primary.query(f"ALTER DATABASE {dbname} CONNECTION LIMIT -1")
    raw(balancer)
    cluster.primary.query("NOTIFY news", dbname=dbname)
    assert [next_payload(listener) for listener in listeners] == [b""] * count


@pytest.mark.long
@pytest.mark.parametrize(("io_uring", "pauses"), [("auto", False), ("off", False), ("auto", True)])
def test_a_slow_move_is_called_off_only_for_a_statement_or_a_pause(make_balancer, cluster, raw, listen, notify, io_uring, pauses):
    """With many channels, every attempt is slow. So a listener that gave up each time would never join."""
    balancer = make_balancer(num_init_children=1, io_uring=io_uring, admin_users="postgres")
    console = raw(balancer, "pgbouncer", user="postgres")
    listen(balancer, 2)
    await_pins(balancer, SHARED)
    (shared,) = shared_pids(balancer)
    called_off = "SELECT count(*) FROM pg_stat_activity WHERE query ~ ';UNLISTEN \"pgbalancer_' AND pid <> pg_backend_pid()"
    os.kill(shared, signal.SIGSTOP)
    try:
        (joiner,) = listen(balancer, 1)
        assert joiner.is_silent(3)  # the move begins after one second, and is slow after another
        assert cluster.primary.scalar(called_off) == 0
        if pauses:
            console.rows("PAUSE")
            console.rows("RESUME")
        assert joiner.value("SELECT pg_listening_channels()") == "news"
    finally:
        os.kill(shared, signal.SIGCONT)
    await_pins(balancer, SHARED)
    notify("1")
    assert next_payload(joiner) == b"1"


@pytest.mark.long
def test_a_marker_that_waits_for_the_lock_of_notify(session_directory, request, raw, listen):
    """A commit holds that lock while it waits for a synchronous standby."""
    cluster = PostgresCluster(session_directory, synchronous_standby_names="missing", synchronous_commit="local")
    request.addfinalizer(cluster.stop)
    balancer = PgBalancer(session_directory, cluster, num_init_children=1, query_wait_timeout="3s")
    request.addfinalizer(balancer.stop)
    cancelled, late, cut = listen(balancer, 3, dbname="postgres")
    await_pins(balancer, SHARED)
    sender = raw(cluster.primary, "postgres", user="postgres", synchronous_commit="on")
    sender.send(fe.query("CREATE TABLE t (); NOTIFY news, '1'"))
    await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
    (joiner,) = listen(balancer, 1, dbname="postgres")
    await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_locks WHERE NOT granted"))
    assert joiner.value("SELECT pg_listening_channels()") == "news"
    assert sqlstates(late.query("SELECT 1")) == ["53300"]
    moving = """SELECT pid FROM pg_stat_activity WHERE state = 'idle' AND query LIKE '%UNLISTEN *;LISTEN "news"%'"""
    cancelled.send(fe.query("SELECT 1"))
    await_condition(lambda: cluster.primary.query(moving))
    cancel(balancer, cancelled.key)
    assert sqlstates(cancelled.receive_ready()) == ["57014"]
    cut.send(fe.query("SELECT 1"))
    cluster.primary.query("SELECT pg_terminate_backend(%s)", await_condition(lambda: cluster.primary.query(moving))[0])
    cluster.primary.query("SELECT pg_cancel_backend(%s)", shared_pids(balancer))
    cancel(cluster.primary, sender.key)
    sender.receive_ready()
    assert [message.kind for message in cut.receive_ready()] == [b"A", b"T", b"D", b"C", b"Z"]
    assert [len(notifications(listener.query("SELECT 1"))) for listener in (cancelled, late, joiner)] == [1, 1, 1]


@pytest.mark.long
def test_listeners_read_on_the_primary_and_end_with_a_switchover(moving, guard, listen):
    balancer = guard(num_init_children=1, switchover_via_sql="on")
    listeners = listen(balancer, 4, dbname="postgres")
    await_pins(balancer, SHARED)
    assert listeners[0].rows("EXPLAIN ROUTE SELECT count(*) FROM written")[0][3:5] == [b"primary", b"pinned"]
    moving.primary.query("INSERT INTO written VALUES (1); NOTIFY news")
    assert next_payload(listeners[1]) == b"" and listeners[1].value("SELECT count(*) FROM written") == "1"
    assert balancer.command("ctl", "promote", "1").returncode == 0
    assert "succeeded" in await_outcome(balancer, "switchover")
    assert [sqlstates(listener.receive_to_end()) for listener in listeners] == [["57P01"]] * 4


@pytest.mark.long
@pytest.mark.parametrize("sslmode", ["disable", "require"])
def test_many_workers_with_a_small_pool(make_balancer, dbname, notify, tmp_path, sslmode):
    certificate, key = make_certificate(tmp_path, "localhost")
    key.chmod(0o600)
    balancer = make_balancer(num_init_children=64, default_pool_size=8, query_wait_timeout=20, ssl="on", ssl_cert=certificate, ssl_key=key)

    def check(listener):
        return listener.execute("SELECT pg_listening_channels()").fetchall()

    listeners, heard = [balancer.connect(dbname=dbname, sslmode=sslmode) for _ in range(300)], []
    for listener in listeners:
        listener.add_notify_handler(heard.append)
    with ThreadPoolExecutor(len(listeners)) as threads:
        list(threads.map(lambda listener: listener.execute("LISTEN news"), listeners))
        notify("1")
        assert list(threads.map(check, listeners)) == [[("news",)]] * 300
    assert len(heard) == 300
    print([one["pinned_reason"] for one in leased_connections(balancer)])
    for listener in listeners:
        listener.close()


@pytest.mark.long
@pytest.mark.timed
def test_five_thousand_listeners(make_balancer, cluster, raw):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    balancer = make_balancer(max_client_conn=5100)
    raw(balancer).rows("SELECT 1")
    empty = balancer.user_memory_bytes()
    listeners, sender = [raw(balancer) for _ in range(5000)], raw(cluster.primary)
    connected = balancer.user_memory_bytes()
    for listener in listeners:
        listener.rows("LISTEN news")
    await_condition(lambda: {one["pinned_reason"] for one in leased_connections(balancer)} == {SHARED})
    assert len(shared_pids(balancer)) <= len(balancer.worker_pids())
    listening, seconds = balancer.user_memory_bytes(), []
    for _ in range(5):
        with select.epoll() as waiting:
            for listener in listeners:
                waiting.register(listener.socket, select.EPOLLIN | select.EPOLLONESHOT)
            began, reached = time.monotonic(), 0
            sender.rows("NOTIFY news, '1'")
            while reached < len(listeners) and time.monotonic() < began + 10:
                reached += len(waiting.poll(1))
            seconds.append(time.monotonic() - began)
        assert {next_payload(listener) for listener in listeners} == {b"1"}
    print(f"bytes for each: {(connected - empty) // 5000} + {(listening - connected) // 5000}; seconds: {sorted(seconds)}")
    assert sorted(seconds)[2] < 0.1 and listening - empty < 5000 * 2048
