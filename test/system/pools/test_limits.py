"""Every limit answers with PostgreSQL's SQLSTATE for it, in time, and hits nobody else."""

import time

import psycopg
import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.fake_server import ScriptedServer
from support.inspection import ctl
from support.postgres import PostgresCluster
from support.raw_client import RawClient, connected
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def fatal(messages):
    """SQLSTATE of the FATAL error that ends these messages."""
    assert messages and messages[-1].kind == b"E" and messages[-1].fields["S"] == "FATAL", messages
    return messages[-1].sqlstate


def refused(balancer, dbname, user="app"):
    """SQLSTATE with which a login is refused, or None."""
    with RawClient(balancer) as client:
        messages = client.start(dbname, user)
        return None if messages[-1].kind == b"Z" else fatal(messages)


def sqlstates(messages):
    return [m.sqlstate for m in messages if m.kind == b"E"]


# Numbers of clients


def test_max_client_conn(make_balancer, dbname):
    balancer = make_balancer(num_init_children=2, max_client_conn=5)
    await_condition(lambda: refused(balancer, dbname) is None)
    clients = [connected(balancer, dbname) for _ in range(5)]
    assert refused(balancer, dbname) == "53300"
    assert [client.value("SELECT 1") for client in clients] == ["1"] * 5
    clients.pop().terminate()
    await_condition(lambda: refused(balancer, dbname) is None, what="a place is free again")
    for client in clients:
        client.close()
    await_condition(lambda: refused(balancer, dbname) is None)
    again = []
    for _ in range(5):
        again.append(await_condition(lambda: connected(balancer, dbname)))
    for client in again:
        client.close()


def test_who_cannot_be_heard_for_silent_connections_is_told(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1, max_client_conn=3)
    silent = []
    try:
        while refused(balancer, dbname) is None:
            silent += [RawClient(balancer) for _ in range(50)]
            assert len(silent) < 1000
        assert refused(balancer, dbname) == "53300"
    finally:
        for client in silent:
            client.close()
    await_condition(lambda: refused(balancer, dbname) is None)


@pytest.mark.parametrize("setting", ["max_user_client_connections", "max_db_client_connections"])
def test_limit_per_user_and_database(make_balancer, dbname, setting):
    balancer = make_balancer(num_init_children=2, **{setting: 3})
    clients = [connected(balancer, dbname) for _ in range(3)]
    assert refused(balancer, dbname) == "53300"
    other = ("postgres", "app") if setting == "max_db_client_connections" else (dbname, "other")
    assert refused(balancer, *other) is None
    clients.pop().terminate()
    await_condition(lambda: refused(balancer, dbname) is None)
    for client in clients:
        client.close()


def test_clients_that_fail_to_log_in_give_their_place_back(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1, max_client_conn=3)
    for _ in range(30):
        assert refused(balancer, "no_such_database") in ("3D000", "53300")
        with RawClient(balancer) as client:
            client.send(b"\0\0")
    await_condition(lambda: refused(balancer, dbname) is None)


# Room at the server


def test_a_full_server_is_given_room_by_who_is_idle(session_directory):
    cluster = PostgresCluster(session_directory, max_connections="12", max_wal_senders="0", wal_level="minimal")
    balancer = PgBalancer(session_directory, cluster, num_init_children=2, max_pool=8)
    try:
        clients = [connected(balancer, "postgres") for _ in range(16)]
        for client in clients:
            client.send(fe.query("SELECT pg_sleep(0.05)"))
        for client in clients:
            client.receive_ready()
        assert refused(balancer, "postgres", "other") is None
    finally:
        balancer.stop()
        cluster.stop()


def test_idle_connections_are_not_in_the_way_of_a_database(balancer, cluster):
    """Of dropping, renaming or copying it."""
    with connected(balancer, "postgres", "postgres") as client:
        client.query("CREATE DATABASE hindered")
        for statement, then in (
            ("ALTER DATABASE hindered RENAME TO renamed", "renamed"),
            ("CREATE DATABASE hindered TEMPLATE renamed", "hindered"),
            ("DROP DATABASE renamed", "hindered"),
            ("DROP DATABASE hindered", None),
        ):
            for name in "hindered", "renamed":
                refused(balancer, name, "postgres")
            assert [m.message for m in client.query(statement) if m.kind == b"E"] == []
            assert then is None or refused(balancer, then, "postgres") is None


# Waiting for a server connection


@speed_limit(4)
def test_query_wait_timeout(make_balancer, dbname, limit):
    balancer = make_balancer(num_init_children=1, max_pool=1, query_wait_timeout="1s")
    with connected(balancer, dbname) as holder, connected(balancer, dbname) as waiter:
        holder.query("BEGIN")
        holder.query("SELECT 1")
        began = time.monotonic()
        waiter.send(fe.query("SELECT 'never'"))
        messages = waiter.receive_until(b"E")
        assert 0.9 <= time.monotonic() - began < limit
        # The same class of error as "too many connections": there is no room on the server.
        assert messages[-1].sqlstate == "53300"
        assert holder.value("SELECT 2") == "2"
        holder.query("COMMIT")


def test_a_statement_that_times_out_is_not_taken_for_an_earlier_begin(make_balancer, dbname):
    """The client's previous unnamed statement was BEGIN. The refused batch replaces that statement, so it opens no transaction."""
    balancer = make_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as client, connected(balancer, dbname) as holder:
        client.ask(fe.extended("BEGIN"), fe.parse("end", "COMMIT"), fe.bind("", "end"), fe.execute(), fe.sync())
        holder.query("BEGIN; SELECT txid_current()")
        ctl(balancer, "set", "query_wait_timeout=200ms")
        error, ready = client.ask(fe.extended("SELECT 1"), fe.sync())
        assert (error.sqlstate, ready.status) == ("53300", "I")


def test_waiters_are_served_first_come_first_served(module_balancer, dbname):
    balancer = module_balancer(num_init_children=1, max_pool=1)
    holder = connected(balancer, dbname)
    waiters = [connected(balancer, dbname) for _ in range(6)]
    holder.query("BEGIN")
    holder.query("CREATE TABLE served (number serial, who int)")
    holder.query("COMMIT")
    holder.query("BEGIN")
    holder.query("SELECT 1")
    for i, waiter in enumerate(waiters):
        waiter.send(fe.query(f"INSERT INTO served (who) VALUES ({i})"))
        assert waiter.is_silent(0.05)
    holder.query("COMMIT")
    # Nor may one who comes when the connection has just become free go before those who wait.
    holder.query("INSERT INTO served (who) VALUES (99)")
    for waiter in waiters:
        waiter.receive_ready()
    order = [int(row[0]) for row in holder.rows("SELECT who FROM served ORDER BY number")]
    assert order == [0, 1, 2, 3, 4, 5, 99]
    for client in (holder, *waiters):
        client.close()


def test_a_client_that_never_stops_sending_starves_nobody(module_balancer, dbname):
    """Its next query is there before the last is answered: the server connection goes to who waits all the same."""
    balancer = module_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as greedy, connected(balancer, dbname) as modest:
        greedy.send(fe.query("SELECT pg_sleep(0.1)") * 3)
        modest.send(fe.query("SELECT 'served'"))
        answers = 0
        while modest.is_silent(0.001):
            greedy.receive_ready()
            greedy.send(fe.query("SELECT pg_sleep(0.05)"))
            answers += 1
            assert answers < 50, "the other client waits for ever"
        assert modest.receive_ready()[1].values == [b"served"]


def test_idle_connections_of_other_pairs_give_way(make_balancer, cluster):
    """More (database, user) pairs than server connections: none may starve another."""
    balancer = make_balancer(num_init_children=1, max_pool=2)
    with cluster.database("pair1"), cluster.database("pair2"), cluster.database("pair3"):
        pairs = [(f"pair{i}", user) for i in (1, 2, 3) for user in ("app", "postgres")]
        clients = [connected(balancer, *pair) for pair in pairs]
        for turn in range(3):
            for client, (dbname, user) in zip(clients, pairs):
                row = client.rows("SELECT current_database(), current_user")[0]
                assert row == [dbname.encode(), user.encode()]
        used = "SELECT count(*) <= 2 FROM pg_stat_activity WHERE datname LIKE 'pair%'"
        await_condition(lambda: cluster.primary.scalar(used), what="no more than max_pool server connections")
        for client in clients:
            client.close()
        balancer.stop()


# Idle clients


def test_busy_pools_do_not_take_each_others_connections_all_the_time(make_balancer, cluster):
    """A connection costs the server a process: what is saved by pooling must not be spent on fairness."""
    balancer = make_balancer(num_init_children=1, max_pool=3)
    with cluster.database("busy") as busy, cluster.database("busier") as busier:
        clients = [connected(balancer, dbname) for dbname in (busy, busier) for _ in range(10)]
        for _ in range(100):
            for client in clients:
                client.send(fe.query("SELECT 1"))
            for client in clients:
                client.receive_ready()
        for client in clients:
            client.close()
        balancer.stop()
        # A server process counts itself when it ends, at the latest.
        ended = "SELECT count(*) = 0 FROM pg_stat_activity WHERE datname IN (%s, %s)"
        await_condition(lambda: cluster.primary.scalar(ended, [busy, busier]))
        made = "SELECT sum(sessions)::int FROM pg_stat_database WHERE datname IN (%s, %s)"
        assert 3 <= cluster.primary.scalar(made, [busy, busier]) <= 10


@speed_limit(4)
def test_client_idle_limit(module_balancer, dbname, limit):
    balancer = module_balancer(client_idle_limit="1s")
    began = time.monotonic()
    with connected(balancer, dbname) as idle, connected(balancer, dbname) as busy:
        busy.send(fe.query("SELECT pg_sleep(3)"))
        assert fatal(idle.receive_to_end()) == "57P05"
        assert 0.9 <= time.monotonic() - began < limit
        assert sqlstates(busy.receive_ready()) == [], "a session that waits for its query is not idle"


def test_client_idle_limit_spares_transactions(module_balancer, dbname):
    balancer = module_balancer(client_idle_limit="1s")
    with connected(balancer, dbname) as client:
        client.query("BEGIN")
        client.query("SELECT 1")
        assert client.is_silent(2.5)
        assert client.value("SELECT 1") == "1"


@pytest.mark.parametrize("first", ["SELECT 1", ""], ids=["open", "deferred"])
def test_idle_transaction_timeout(module_balancer, dbname, first):
    balancer = module_balancer(num_init_children=1, max_pool=1, idle_transaction_timeout="1s")
    with connected(balancer, dbname) as idle, connected(balancer, dbname) as other:
        idle.query("BEGIN")
        if first:
            idle.query(first)
        other.send(fe.query("SELECT 'served'"))
        assert fatal(idle.receive_to_end()) == "25P03"
        assert [m.values for m in other.receive_ready() if m.kind == b"D"] == [[b"served"]]


HALF = {
    "batch": fe.extended("INSERT INTO kept VALUES (1)"),
    "after_a_parse": fe.parse("", "INSERT INTO kept VALUES (1)") + fe.bind("", "", [])[:7],
    "query": fe.query("INSERT INTO kept VALUES (1) -- " + 4_400_000 * "x")[:200_000],
    "copy": fe.query("COPY kept FROM STDIN"),
    "copy_row": fe.query("COPY kept FROM STDIN") + fe.copy_data(b"1\n")[:6],
}


@pytest.mark.parametrize("sent", HALF.values(), ids=HALF.keys())
def test_who_is_silent_in_the_middle_holds_up_nobody_for_long(module_balancer, cluster, dbname, sent):
    cluster.primary.query("CREATE TABLE kept (n int)", dbname=dbname, user="app")
    balancer = module_balancer(num_init_children=1, max_pool=1, idle_transaction_timeout="1s", client_idle_limit="1s")
    with connected(balancer, dbname) as half, connected(balancer, dbname) as other:
        half.send(sent)
        other.send(fe.query("SELECT count(*) FROM kept"))
        assert fatal(half.receive_to_end()) in ("25P03", "57P05")
        assert [m.values for m in other.receive_ready() if m.kind == b"D"] == [[b"0"]]


def test_a_statement_that_takes_long_without_a_sync_is_not_silence(module_balancer, dbname):
    balancer = module_balancer(num_init_children=1, max_pool=1, idle_transaction_timeout="1s", client_idle_limit="1s")
    with connected(balancer, dbname) as client:
        client.send(fe.extended("SELECT pg_sleep(3)"))
        assert [m.kind for m in client.receive_until(b"C")][-1] == b"C"
        assert sqlstates(client.ask(fe.sync())) == []


@speed_limit(5)
def test_authentication_timeout(make_balancer, dbname, limit):
    balancer = make_balancer(authentication_timeout="1s", client_auth_method="scram-sha-256", secrets=["app:TEXTapp-secret"])
    silent = RawClient(balancer)
    half = RawClient(balancer)
    half.send(fe.startup({"user": "app", "database": dbname})[:9])
    asked = RawClient(balancer)
    asked.send(fe.startup({"user": "app", "database": dbname}))
    assert asked.receive().kind == b"R"
    began = time.monotonic()
    for client in (silent, half, asked):
        messages = client.receive_to_end()
        assert sqlstates(messages) in ([], ["08006"], ["57P05"], ["08P01"], ["28000"])
        client.close()
    assert time.monotonic() - began < limit


# Server connections


def test_connection_life_time(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=1, max_pool=2, connection_life_time="1s")
    with connected(balancer, dbname) as client:
        first = client.value("SELECT pg_backend_pid()")
        gone = "SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = %s"
        await_condition(lambda: cluster.primary.scalar(gone, [int(first)]), 6)
        assert client.value("SELECT 1") == "1"


@speed_limit(6)
def test_connect_timeout(make_balancer, cluster, dbname, limit):
    """A server that accepts and then says nothing."""
    with ScriptedServer(cluster.primary, lambda connection, parameters: connection.recv(1)) as server:
        balancer = make_balancer(backends=[(server.host, server.port)], connect_timeout="1s", query_wait_timeout="3s")
        began = time.monotonic()
        with RawClient(balancer) as client:
            messages = client.start(dbname)
            if messages[-1].kind == b"Z":
                client.send(fe.query("SELECT 1"))
                messages = client.receive_until(b"E")
            assert messages[-1].sqlstate[:2] in ("08", "57", "53")
        assert time.monotonic() - began < limit


def test_database_and_role_errors_are_the_servers_own(balancer, cluster):
    for parameters in ({"dbname": "no_such_database"}, {"dbname": "postgres", "user": "no_such_role"}):
        texts = []
        for server in (cluster.primary, balancer):
            with pytest.raises(psycopg.OperationalError) as failure:
                server.connect(**{"user": "app"} | parameters)
            texts.append(str(failure.value).split("FATAL:", 1)[1].strip())
        assert texts[0] == texts[1]


def test_servers_own_connection_limit(make_balancer, cluster, dbname):
    """The server refuses more connections than we may open: who waits is served by those there are."""
    cluster.primary.query(f"ALTER DATABASE {dbname} CONNECTION LIMIT 2")
    balancer = make_balancer(num_init_children=1, max_pool=8)
    clients = [connected(balancer, dbname) for _ in range(6)]
    for client in clients:
        client.send(fe.query("SELECT pg_sleep(0.1)"))
    outcomes = [sqlstates(client.receive_until(b"Z", b"E")) for client in clients]
    assert all(outcome in ([], ["53300"]) for outcome in outcomes) and [] in outcomes
    for client in clients:
        client.close()


@pytest.mark.pooler_only
@pytest.mark.parametrize("limited", ["ROLE limited", "DATABASE"])
@speed_limit(5)
def test_what_is_idle_is_in_the_way_of_no_limit(make_balancer, cluster, dbname, limited, limit):
    """Of a role's connections in other databases, or a database's to other roles, whichever worker has them."""
    balancer = make_balancer(num_init_children=2)
    first, then = ((dbname, "limited"), ("postgres", "limited")) if "ROLE" in limited else ((dbname, "app"), (dbname, "other"))
    cluster.primary.query("CREATE ROLE limited LOGIN")  # connections that other tests have left must not count
    cluster.primary.query(f"ALTER {limited if 'ROLE' in limited else f'DATABASE {dbname}'} CONNECTION LIMIT 1")
    try:
        for who in first, then, first:
            began = time.monotonic()
            with connected(balancer, *who) as client:
                assert client.value("SELECT 1") == "1"
            assert time.monotonic() - began < limit
    finally:
        balancer.stop()
        cluster.primary.query("DROP ROLE limited")


@pytest.mark.pooler_only
@pytest.mark.parametrize("statement", ["SELECT nextval('numbers')", "SET app.owner = 'first'"], ids=["kept for its numbers", "does not suit"])
@speed_limit(3)
def test_the_only_connection_that_the_server_allows_serves_everybody(make_balancer, cluster, dbname, statement, limit):
    """Although there is room for more here, and another database has an idle one."""
    balancer = make_balancer(num_init_children=1)
    cluster.primary.query("CREATE SEQUENCE numbers", dbname=dbname, user="app")
    cluster.primary.query(f'ALTER DATABASE "{dbname}" CONNECTION LIMIT 1')
    balancer.query("SELECT 1", dbname="postgres")
    with connected(balancer, dbname) as one, connected(balancer, dbname) as two:
        one.rows(statement)
        began = time.monotonic()
        two.rows("SELECT 1")
        assert time.monotonic() - began < limit
