"""Databases with settings of their own: other names, plain servers, pool modes, queries around a lease, and time limits."""

import concurrent.futures
import contextlib
import os
import signal

import psycopg
import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.endpoints import give_own_addresses
from support.inspection import ctl
from support.name_server import NameServer, may_mount
from support.ports import free_port
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def plain(number, name, server, **more):
    """The parameters of an entry with a server of its own."""
    fields = {"name": name, "hostname": server.host, "port": server.port} | more
    return {f"database_{field}{number}": value for field, value in fields.items()}


@pytest.fixture(scope="module")
def elsewhere(pair):
    """A cluster that pgbalancer's nodes have nothing to do with."""
    return pair


def test_two_names_for_one_database_have_their_own_modes(make_either, dbname):
    bouncer = make_either(f"short = $server dbname={dbname} pool_mode=transaction pool_size=1\nlong = $server dbname={dbname}")
    for name, processes in ("short", 1), ("long", 2):
        with connected(bouncer, name) as first, connected(bouncer, name) as second:
            assert first.value("SELECT current_database()") == dbname
            assert len({first.value("SELECT pg_backend_pid()"), second.value("SELECT pg_backend_pid()")}) == processes


def test_plain_servers_are_served_beside_the_nodes(make_balancer, cluster, elsewhere):
    standby = elsewhere.standbys[0]
    entries = plain(0, "away", elsewhere.primary, dbname="postgres") | plain(1, "copy", standby, dbname="postgres")
    balancer = make_balancer(database_name2="*", **entries)
    for name, server in ("away", elsewhere.primary), ("copy", standby), ("postgres", cluster.primary):
        assert balancer.query("SELECT inet_server_port()", dbname=name) == [(server.port,)]
    with connected(balancer, "copy") as session:
        assert session.parameters.get("in_hot_standby", "on") == "on"
        assert sqlstates(session.query("CREATE TABLE t ()")) == ["25006"]
        assert session.value("SELECT 1") == "1"


def test_a_client_of_another_server_is_neither_counted_nor_cancelled(make_balancer, elsewhere, dbname):
    balancer = make_balancer(database_name1="*", **plain(0, "away", elsewhere.primary, dbname="postgres"))
    elsewhere.primary.query(f"CREATE DATABASE {dbname}")
    with connected(balancer, dbname) as local, connected(balancer, "away", "postgres") as administrator:
        assert administrator.value(f"SELECT pg_terminate_backend({local.key[0]})") == "f"
        administrator.rows(f"DROP DATABASE {dbname} WITH (FORCE)")
        assert local.value("SELECT 1") == "1"


def test_a_list_of_hosts_passes_over_one_that_is_down(make_either, cluster):
    bouncer = make_either(f"shop = host=$directory/none,{cluster.primary.host} port=$server_port dbname=postgres", server_login_retry=1)
    assert bouncer.query("SELECT 1", dbname="shop") == [(1,)]


def test_all_workers_stay_with_the_host_that_answers(make_bouncer, cluster):
    entry = f"shop = host=$directory/none,{cluster.primary.host} port=$server_port dbname=postgres load_balance_hosts=disable"
    bouncer = make_bouncer(entry, workers=4)
    with concurrent.futures.ThreadPoolExecutor(16) as threads:
        assert list(threads.map(lambda _: bouncer.query("SELECT 1 FROM pg_sleep(0.2)", dbname="shop"), range(16))) == [[(1,)]] * 16
    assert bouncer.log_text().count("closing because: connect failed") == 1


def test_a_changed_list_of_hosts_begins_at_its_first_host(make_bouncer, cluster):
    entry = "shop = host={} port=$server_port dbname=postgres load_balance_hosts=disable"
    bouncer = make_bouncer(entry.format("$directory/none,$host"))
    assert bouncer.query("SELECT 1", dbname="shop") == [(1,)]
    bouncer.reload(databases=entry.format("$host,$directory/none"))
    assert bouncer.query("SELECT 1", dbname="shop") == [(1,)]
    assert bouncer.log_text().count("closing because: connect failed") == 1


def test_a_server_that_is_down_gives_an_error_and_delays_no_other(make_balancer, dbname):
    entries = {"database_name0": "gone", "database_hostname0": "127.0.0.1", "database_port0": free_port(), "database_name1": "*"}
    balancer = make_balancer(connect_timeout="1min", **entries)
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        failing = thread.submit(balancer.connect, dbname="gone")
        assert balancer.query("SELECT 1", dbname=dbname) == [(1,)] and not failing.done()
        ctl(balancer, "set", "connect_timeout=500ms")
        with pytest.raises(psycopg.OperationalError, match="Connection refused"):
            failing.result()


def test_sessions_outlive_the_restart_of_a_plain_server(make_bouncer, elsewhere):
    server = elsewhere.standbys[0]
    bouncer = make_bouncer(f"copy = host={server.host} port={server.port} dbname=postgres", pool_mode="transaction")
    with connected(bouncer, "copy") as session:
        session.rows("SET work_mem = '77MB'")
        server.restart()
        assert session.value("SHOW work_mem") == "77MB"


def test_open_sessions_follow_an_entry_to_its_new_server(make_either, cluster, elsewhere):
    bouncer = make_either("shop = $server dbname=postgres", pool_mode="transaction")
    with connected(bouncer, "shop") as idle, connected(bouncer, "shop") as waiting:
        assert idle.value("SELECT inet_server_port()") == str(cluster.primary.port)
        bouncer.admin("PAUSE shop")
        waiting.send(fe.query("SELECT inet_server_port()"))
        bouncer.reload(databases=f"shop = host={elsewhere.primary.host} port={elsewhere.primary.port} dbname=postgres")
        assert waiting.is_silent(0.1)
        bouncer.admin("RESUME shop")
        assert [int(message.values[0]) for message in waiting.receive_ready() if message.kind == b"D"] == [elsewhere.primary.port]
        assert idle.value("SELECT inet_server_port()") == str(elsewhere.primary.port)


def test_the_connections_to_a_hung_server_keep_no_client_from_the_new_server(make_either, cluster, elsewhere, stack):
    bouncer = make_either("shop = $server dbname=postgres pool_size=1", pool_mode="transaction")
    with connected(bouncer, "shop") as stuck:
        pid = int(stuck.value("SELECT pg_backend_pid()"))
        stuck.send(fe.query("SELECT pg_sleep(60)"))
        await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE pid = %s AND wait_event = 'PgSleep'", [pid]))
        os.kill(pid, signal.SIGSTOP)
        stack.callback(os.kill, pid, signal.SIGCONT)
        stack.callback(os.kill, pid, signal.SIGTERM)
        bouncer.admin("KILL shop")
    bouncer.reload(databases=f"shop = host={elsewhere.primary.host} port={elsewhere.primary.port} dbname=postgres pool_size=1")
    bouncer.admin("RESUME shop")
    with connected(bouncer, "shop") as session:
        assert session.value("SELECT inet_server_port()") == str(elsewhere.primary.port)


def test_a_terminated_statement_costs_no_other_server_connection(make_either, cluster, dbname):
    bouncer = make_either(f"shop = $server dbname={dbname} pool_size=2", pool_mode="transaction")
    with connected(bouncer, "shop") as terminated, connected(bouncer, "shop") as other:
        other.rows("BEGIN")
        pid = other.value("SELECT pg_backend_pid()")
        terminated.send(fe.query("SELECT pg_sleep(60)"))
        end_it = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = %s AND wait_event = 'PgSleep'"
        await_condition(lambda: cluster.primary.query(end_it, [dbname]))
        assert sqlstates(terminated.receive_until(b"E")) == ["57P01"]
        other.rows("COMMIT")
        assert other.value("SELECT pg_backend_pid()") == pid


@pytest.mark.long
@pytest.mark.skipif(not may_mount(), reason="needs a name server of its own")
def test_connections_to_an_address_that_has_left_the_name_are_replaced(make_balancer, session_directory):
    """With the default dns_max_ttl, and a transaction that is open meanwhile."""
    with contextlib.ExitStack() as stack:
        pair = PostgresCluster(session_directory, standbys=1)
        stack.callback(pair.stop)
        give_own_addresses(pair)
        names = NameServer(**{"db.test": pair.primary.host})
        stack.callback(names.stop)
        entry = plain(0, "shop", pair.primary, dbname="postgres", hostname="db.test")
        balancer = make_balancer(program=names.program(session_directory), num_init_children=1, max_pool=80, **entry)
        old = stack.enter_context(connected(balancer, "shop"))
        old.rows("BEGIN; SELECT 1")
        names.names["db.test"] = pair.standbys[0].host

        def reaches_the_new_address():
            session = stack.enter_context(connected(balancer, "shop"))
            return session.value("BEGIN; SELECT pg_is_in_recovery()") == "t"

        await_condition(reaches_the_new_address, 20, interval=0.25)
        old.rows("COMMIT")
        assert old.value("SELECT pg_is_in_recovery()") == "t"


def test_an_open_transaction_ends_on_the_former_server(make_bouncer, cluster, elsewhere):
    bouncer = make_bouncer("shop = $server dbname=postgres", pool_mode="transaction")
    with bouncer.connect(dbname="shop", prepare_threshold=0) as session:
        port = "SELECT inet_server_port(), current_setting('app.tenant')"
        session.execute("SET app.tenant = 'seven'")
        with session.transaction():
            session.execute(port)
            bouncer.reload(databases=f"shop = host={elsewhere.primary.host} port={elsewhere.primary.port} dbname=postgres")
            assert session.execute(port).fetchone() == (cluster.primary.port, "seven")
        assert session.execute(port).fetchone() == (elsewhere.primary.port, "seven")


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_pinned_session_does_not_go_on_at_the_former_server(make_bouncer, elsewhere, in_transaction):
    bouncer = make_bouncer("shop = $server dbname=postgres", pool_mode="transaction")
    with connected(bouncer, "shop") as session:
        session.rows("CREATE TEMP TABLE kept (); SET work_mem = '7MB'")
        if in_transaction:
            session.rows("BEGIN; SELECT 1")
        bouncer.reload(databases=f"shop = host={elsewhere.primary.host} port={elsewhere.primary.port} dbname=postgres")
        if in_transaction:
            session.rows("COMMIT")
        await_condition(lambda: in_transaction or "loses that state" in bouncer.log_text(), what="the connection is taken")
        assert session.rows("SELECT inet_server_port(), current_setting('work_mem')") == [[b"%d" % elsewhere.primary.port, b"7MB"]]
    bouncer.admin("WAIT_CLOSE shop")


def test_sessions_of_a_removed_entry_end(make_either):
    bouncer = make_either("shop = $server dbname=postgres\nkept = $server dbname=postgres", pool_mode="transaction")
    with bouncer.connect(dbname="shop") as removed, bouncer.connect(dbname="kept") as kept:
        bouncer.reload(databases="kept = $server dbname=postgres")
        with pytest.raises(psycopg.OperationalError):
            removed.execute("SELECT 1")
        kept.execute("SELECT 1")


def test_a_session_that_was_idle_through_two_reloads_ends_with_its_entry(make_bouncer, dbname):
    bouncer = make_bouncer("shop = $server dbname=postgres", pool_mode="transaction")
    with connected(bouncer, "shop") as session:
        bouncer.reload(databases=f"shop = $server dbname={dbname}")
        bouncer.reload(databases="another = $server")
        assert sqlstates(session.receive_to_end()) == ["08P01"]


def test_statement_mode_refuses_transaction_blocks(make_either, dbname):
    bouncer = make_either(pool_mode="statement")
    with bouncer.connect(dbname=dbname) as session:
        session.execute("BEGIN; SELECT 1; COMMIT")
        with pytest.raises(psycopg.OperationalError, match="transaction blocks not allowed"):
            session.execute("BEGIN")


@pytest.mark.parametrize("mode", ["session", "transaction"])
def test_every_session_starts_with_what_connect_query_has_set(make_bouncer, dbname, mode):
    query = "SET work_mem = 77; SET app.region = north"
    entry = f"shop = $server dbname={dbname} pool_size=1 timezone=Asia/Tokyo connect_query='{query}'"
    bouncer = make_bouncer(entry, pool_mode=mode, workers=1)
    seen = set()
    for _ in range(3):
        with connected(bouncer, "shop") as session:
            [[pid, *settings]] = session.rows(
                "SELECT pg_backend_pid(), current_setting('work_mem'), current_setting('app.region'), current_setting('timezone')"
            )
            assert settings == [b"77kB", b"north", b"Asia/Tokyo"]
            seen.add(pid)
            session.rows("SELECT set_config('lock_timeout', '1s', false)")
    assert len(seen) == 1
    with connected(bouncer, "shop") as session:
        session.rows("SET work_mem = 99")
    assert bouncer.query("SHOW work_mem", dbname="shop") == [("77kB",)]


def test_connect_query_runs_again_on_a_connection_that_was_cleaned_during_suspend(make_bouncer, dbname):
    bouncer = make_bouncer(f"shop = $server dbname={dbname} pool_size=1 connect_query='SET work_mem = 77'", workers=1)
    with bouncer.console() as console:
        with connected(bouncer, "shop") as session:
            session.rows("SELECT 1")
            console.execute("SUSPEND")
        await_condition(lambda: [row["sv_idle"] for row in bouncer.show("POOLS", database="shop")] == [1])
        console.execute("RESUME")
    assert bouncer.query("SHOW work_mem", dbname="shop") == [("77kB",)]


def test_a_failing_connect_query_is_only_logged(make_either, dbname):
    bouncer = make_either(f"shop = $server dbname={dbname} connect_query='SELECT 1 / 0'")
    assert bouncer.query("SELECT 1", dbname="shop") == [(1,)]


def test_server_reset_query_runs_after_each_session(make_either, cluster, dbname):
    cluster.primary.query("CREATE SEQUENCE resets", dbname=dbname, user="app")
    bouncer = make_either(pool_mode="session", server_reset_query="SELECT nextval('resets')")
    bouncer.query("SELECT 1", dbname=dbname)
    await_condition(lambda: cluster.primary.scalar("SELECT is_called FROM resets", dbname=dbname))


def test_a_connection_that_fails_server_check_query_is_replaced(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1, server_check_delay=0, server_check_query="SELECT 1")
    with connected(bouncer, dbname) as session:
        first = session.value("SELECT pg_backend_pid()")
        assert session.value("SELECT pg_backend_pid()") == first
        bouncer.reload(server_check_query="SELECT 1 / 0")
        assert session.value("SELECT pg_backend_pid()") != first


def test_a_delay_of_zero_checks_a_connection_that_goes_straight_to_a_waiting_client(make_bouncer, cluster, dbname):
    cluster.primary.query("CREATE SEQUENCE checks", dbname=dbname, user="app")
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1, server_check_delay=0, workers=1,
                           server_check_query="SELECT nextval('checks')")
    with connected(bouncer, dbname) as holder, connected(bouncer, dbname) as waiter:
        holder.query("BEGIN")
        before = int(holder.value("SELECT nextval('checks')"))
        with concurrent.futures.ThreadPoolExecutor() as threads:
            after = threads.submit(waiter.value, "SELECT last_value FROM checks")
            await_condition(lambda: bouncer.show("POOLS", cl_waiting=1))
            holder.query("COMMIT")
            assert int(after.result()) == before + 1


def test_a_lifetime_of_zero_means_one_use(make_either, dbname):
    with connected(make_either(pool_mode="transaction", server_lifetime=0), dbname) as session:
        assert len({session.value("SELECT pg_backend_pid()") for _ in range(3)}) == 3


def test_disable_pqexec_refuses_only_simple_queries(make_either, dbname):
    with connected(make_either(disable_pqexec=1), dbname) as session:
        assert sqlstates(session.ask(fe.extended("SELECT 1"), fe.sync())) == []
        session.send(fe.query("SELECT 1"))
        assert sqlstates(session.receive_to_end()) == ["08P01"]


@pytest.mark.parametrize(
    ("limit", "sql", "sqlstate"),
    [
        ("query_timeout", "INSERT INTO t SELECT FROM pg_sleep(30)", "57014"),
        ("transaction_timeout", "BEGIN", "25P04"),
        ("idle_transaction_timeout", "BEGIN", "25P03"),
        ("client_idle_timeout", "SELECT 1", "57P05"),
    ],
)
def test_a_time_limit_of_one_user_ends_only_that_users_session(make_balancer, cluster, dbname, limit, sql, sqlstate):
    cluster.primary.query("CREATE TABLE t ()", dbname=dbname, user="app")
    balancer = make_balancer(user_name0="app", **{f"user_{limit}0": "500ms"})
    with connected(balancer, dbname, "other") as other, connected(balancer, dbname) as limited:
        other.rows("BEGIN; SELECT 1")
        limited.send(fe.query(sql))
        assert sqlstates(limited.receive_to_end()) == [sqlstate]
        assert other.value("SELECT 1") == "1"
    running = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND wait_event = 'PgSleep'"
    await_condition(lambda: cluster.primary.scalar(running, (dbname,)) == 0)
    assert cluster.primary.scalar("SELECT count(*) FROM t", dbname=dbname) == 0


# Where the answer is PostgreSQL's, and not pgbouncer's.


@pytest.mark.parametrize("removal", ["DEALLOCATE ALL", "DISCARD ALL", None])
def test_a_missing_statement_is_an_error_that_the_session_outlives(make_bouncer, dbname, removal):
    with connected(make_bouncer(pool_mode="transaction"), dbname) as session:
        if removal:
            session.ask(fe.parse("one", "SELECT 1"), fe.sync())
            session.rows(removal)
        assert sqlstates(session.ask(fe.bind("", "one"), fe.execute(""), fe.sync())) == ["26000"]
        assert sqlstates(session.ask(fe.describe_statement("one"), fe.sync())) == ["26000"]
        assert session.value("SELECT 1") == "1"


def test_pg_prepared_statements_shows_the_sessions_own(make_bouncer, dbname):
    bouncer = make_bouncer(pool_mode="transaction", default_pool_size=1, max_prepared_statements=1)
    with connected(bouncer, dbname) as first, connected(bouncer, dbname) as second:
        first.ask(fe.parse("one", "SELECT 1"), fe.parse("two", "SELECT 2"), fe.sync())
        second.ask(fe.parse("three", "SELECT 3"), fe.sync())
        assert first.rows("SELECT name FROM pg_prepared_statements ORDER BY 1") == [[b"one"], [b"two"]]


@pytest.mark.parametrize(
    "messages",
    [
        [fe.parse("n" * 20000, "SELECT 1"), fe.describe_statement("n" * 20000), fe.sync()],
        [fe.parse("bad", "SELECT nothing"), fe.parse("good", "SELECT 1"), fe.sync(), fe.bind("", "good"), fe.execute(""), fe.sync()],
    ],
    ids=["a very long name", "a Parse behind a failed one"],
)
def test_what_postgresql_refuses_is_refused(make_bouncer, cluster, dbname, messages):
    answers = []
    for target in cluster.primary, make_bouncer(pool_mode="transaction"):
        with connected(target, dbname) as session:
            session.send(*messages, fe.query("SELECT 1"), fe.terminate())
            answers.append([message.values for message in session.receive_to_end() if message.kind == b"D"])
    assert answers[0] == answers[1] and len(answers[0]) < 2


@pytest.mark.parametrize("kind", ["database", "true"])
def test_a_refused_replication_login_gets_the_servers_error(make_bouncer, cluster, dbname, kind):
    errors = []
    for target in cluster.primary, make_bouncer():
        with pytest.raises(psycopg.OperationalError) as refused:
            target.connect(dbname=dbname, user="app", replication=kind)
        errors.append(str(refused.value).partition("FATAL:")[2])
    assert errors[0] == errors[1] != ""


def test_a_check_query_that_awaits_copy_data_does_not_block_its_connection(make_bouncer):
    bouncer = make_bouncer("* = $server", pool_mode="transaction", default_pool_size=1, query_wait_timeout=2, workers=1,
                           server_check_delay=0, server_check_query="CREATE TEMP TABLE t (n int); COPY t FROM STDIN")
    for _ in range(2):
        assert bouncer.query("SELECT 1", dbname="postgres") == [(1,)]
