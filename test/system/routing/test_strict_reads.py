"""A strict read sees every commit that the primary had when the read arrived. WAIT FOR LSN asks the same for one position."""

import signal
import time
from contextlib import ExitStack, closing

import pytest

from support import frontend as fe
from support import processes
from support.balancer import PgBalancer
from support.endpoints import Endpoint
from support.freshness import HELD, Read, answer_in, await_standby, pause_replay, read
from support.instances import INCREMENT, SCHEMA, CheckedLoad
from support.postgres import PostgresCluster
from support.raw_client import RawClient, cancel, connected
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

COUNTER = "SELECT n FROM counter"
STRICT = {"read_your_writes": "strict"}
PATIENT = {"read_your_writes_wait": "10s"}
SETTINGS = {"num_init_children": 1, "backend_weight0": 0, "read_your_writes_wait": "50ms"}
NEVER = "WAIT FOR LSN 'FFFF/0' WITH (MODE 'standby_flush'{})"


@pytest.fixture(scope="module")
def trio(session_directory):
    cluster = PostgresCluster(session_directory, standbys=2)
    cluster.primary.query(SCHEMA + "CREATE TABLE filler (t text); GRANT SELECT ON filler TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture
def start(session_directory, trio):
    """start(**settings) returns a pgbalancer, and a session of it whose reads have reached a standby."""
    with ExitStack() as stack:

        def make(options: str = "", **settings) -> tuple[PgBalancer, RawClient]:
            balancer = PgBalancer(session_directory, trio, **SETTINGS | settings)
            stack.callback(balancer.stop)
            session = stack.enter_context(connected(balancer, timeout=30, options=f"-c pgbalancer.report_route=on {options}"))
            await_standby(session, COUNTER)
            await_positions(balancer)
            return balancer, session

        yield make
    resume(trio)
    trio.await_replay()


def await_positions(balancer: PgBalancer) -> None:
    """No read waits for a standby whose WAL position is unknown. With read_your_writes = off, such a standby still serves reads."""
    await_condition(lambda: all(node["staleness_seconds"] for node in balancer.show("POOL_NODES")), 20, "all WAL positions are known")


def pause(trio) -> None:
    for standby in trio.standbys:
        pause_replay(standby)


def resume(trio) -> None:
    for standby in trio.standbys:
        standby.query("SELECT pg_wal_replay_resume()")


def increment(trio) -> list:
    """Commits directly at the primary. Returns the answer that a fresh read gets."""
    return [[b"%d" % trio.primary.scalar(INCREMENT)]]


def count(session: RawClient) -> Read:
    return read(session, fe.query(COUNTER))


@pytest.mark.parametrize(
    "settings",
    [
        STRICT,
        {"database_name0": "postgres", "database_read_your_writes0": "strict"},
        {"user_name0": "app", "user_read_your_writes0": "strict", "read_your_writes": "off"},
        {"user_name0": "app", "user_read_your_writes0": "strict", "database_name0": "postgres", "database_user0": "postgres"},
        {"options": "-c pgbalancer.read_your_writes=strict", "read_your_writes": "session"},
    ],
    ids=["all", "database", "user", "user of a shared pool", "session"],
)
def test_the_primary_serves_a_read_if_the_standbys_lack_a_direct_commit(trio, start, settings):
    _, session = start(**settings)
    pause(trio)
    assert (increment(trio), "primary", HELD) == count(session)


def test_a_session_turns_strict_reads_on_and_off(trio, start):
    _, session = start(backend_weight2=0)
    pause(trio)
    fresh = increment(trio)
    assert count(session).answer != fresh
    session.rows("SET pgbalancer.read_your_writes = strict")
    assert session.value("SHOW pgbalancer.read_your_writes") == "strict"
    assert count(session).answer == fresh
    assert answer_in(session.query("SET pgbalancer.read_your_writes = 'table'")) == ["22023"]
    session.rows("RESET pgbalancer.read_your_writes")
    assert count(session).role == "standby"


@pytest.mark.parametrize("before", [[], ["BEGIN"], ["BEGIN", "SET LOCAL app.tenant = 'a'"]], ids=len)
def test_each_read_waits_for_the_replay_and_then_runs_on_a_standby(trio, start, before):
    _, session = start(**STRICT, **PATIENT)
    for statement in before:
        session.rows(statement)
    batch = fe.parse("", COUNTER) + fe.bind() + fe.execute() + fe.sync()
    for request in fe.query(COUNTER), batch, fe.query(f"/*+ pgbalancer: standby */ {COUNTER}"):
        pause(trio)
        fresh = increment(trio)
        session.send(request)
        assert session.is_silent(0.03)
        resume(trio)
        assert read(session)[:2] == (fresh, "standby")


def test_a_pipelined_read_sees_a_commit_that_followed_the_read_before_it(trio, start):
    _, session = start(**STRICT, **PATIENT)
    expected = []
    for _ in range(100):
        expected.append(trio.primary.scalar(INCREMENT))
        session.send(fe.query(COUNTER))
    for least in expected:
        [[value]], role, _ = read(session)
        assert int(value) >= least and role == "standby"


def test_a_function_that_was_replaced_directly_runs_in_its_new_form(trio, start):
    define = "CREATE OR REPLACE FUNCTION changing() RETURNS int {} LANGUAGE sql AS '{}'"
    trio.primary.query(define.format("STABLE", "SELECT -1"))
    _, session = start(**STRICT, **PATIENT)
    await_standby(session, "SELECT changing()")
    trio.primary.query(define.format("VOLATILE", INCREMENT))
    assert session.value("SELECT changing()") == str(trio.primary.scalar(COUNTER))


def test_an_unflushed_commit_through_the_same_pgbalancer_is_seen(start):
    balancer, session = start(**STRICT)
    with connected(balancer, options="-c synchronous_commit=off") as writer:
        for _ in range(5):
            assert writer.rows(INCREMENT) == count(session).answer


def test_unflushed_wal_of_an_open_transaction_keeps_no_read_on_the_primary(trio, start):
    _, session = start(**STRICT, **PATIENT)
    with trio.primary.connect() as writer, writer.transaction():
        flushed = trio.primary.scalar("SELECT pg_current_wal_flush_lsn()")
        writer.execute("INSERT INTO filler SELECT repeat('x', 1000) FROM generate_series(1, 30)")
        await_condition(lambda: trio.primary.scalar("SELECT pg_current_wal_flush_lsn()") != flushed, 30, "whole pages are flushed")
        assert count(session).role == "standby"


def test_the_primary_serves_reads_while_the_health_process_hangs(trio, start):
    balancer, session = start(**STRICT)
    [health] = [pid for pid in processes.children(balancer.pid) if "health" in processes.command_line(pid)]
    with processes.stopped(health):
        assert (increment(trio), "primary", HELD) == count(session)
        processes.send_signal(health, signal.SIGKILL)
    await_standby(session, COUNTER)


def test_a_late_server_behind_a_shared_address_serves_no_read(session_directory, trio, start):
    endpoint = Endpoint(session_directory, trio, *trio.standbys)
    try:
        backends = [(trio.primary.host, trio.primary.port), endpoint.address]
        _, session = start(**STRICT, backends=backends, backend_flag1="MANY_SERVERS")
        for late in trio.standbys:
            pause_replay(late)
            for _ in range(5):
                assert increment(trio) == count(session).answer
            resume(trio)
            await_standby(session, COUNTER)
    finally:
        endpoint.stop()


def test_a_read_waits_for_a_primary_as_a_write_does(session_directory, pair):
    pair.primary.query(SCHEMA)
    balancer = PgBalancer(session_directory, pair, **SETTINGS)
    try:
        with connected(balancer, options="-c pgbalancer.report_route=on") as session:
            await_standby(session, COUNTER)
            pair.primary.stop()
            await_condition(lambda: "up, primary" not in balancer.command("status").stdout, 20, "the primary is lost")
            assert count(session).role == "standby"
            session.rows("SET pgbalancer.read_your_writes = strict")
            session.rows("SET pgbalancer.max_wait = 100")
            assert count(session).answer == ["57P03"]
        api, checks = RestClient(balancer.rest_port), ["/api/v1/health/read-only", "/api/v1/health/replica"]
        assert {api.get(path).status for path in checks} == {200}
        balancer.write_conf(**STRICT)
        balancer.reload()
        await_condition(lambda: {api.get(path).status for path in checks} == {503}, what="the checks for reads fail")
    finally:
        balancer.stop()


@pytest.mark.plain_only("the load does not speak TLS")
def test_position_queries_are_limited_and_end_with_the_reads(trio, start):
    def queries() -> int:
        return sum(server.log_text().count("execute pgbalancer_") for server in trio.servers)

    def are_writes_free() -> bool:
        before = queries()
        for _ in range(20):
            session.rows(INCREMENT)
        return queries() == before

    trio.primary.query("ALTER ROLE health SET log_statement = 'all'")
    trio.await_replay()
    balancer, session = start(**STRICT, **PATIENT)
    began, before = time.monotonic(), queries()
    with closing(CheckedLoad(trio.primary, balancer.port, 4)) as load:
        load.await_reads(2000)
    rate = (queries() - before) / (time.monotonic() - began)
    print(f"{rate:.0f} position queries a second")
    assert 0 < rate <= 2000
    await_condition(are_writes_free, 20, "no position is queried")
    trio.primary.query("ALTER ROLE health RESET log_statement")


@pytest.mark.long
@pytest.mark.timed
def test_position_queries_are_rare_while_no_read_uses_the_written_table(trio, start):
    def queries_in_a_second(table: str) -> int:
        before, end = trio.primary.log_text().count("execute pgbalancer_inserted"), time.monotonic() + 1
        while time.monotonic() < end:
            session.rows(INCREMENT)
            session.rows(f"SELECT FROM {table} LIMIT 1")
        return trio.primary.log_text().count("execute pgbalancer_inserted") - before

    trio.primary.query("ALTER ROLE health SET log_statement = 'all'")
    _, session = start()
    await_condition(lambda: 0 < queries_in_a_second("filler") <= 30, 20, "few positions are queried")
    await_condition(lambda: queries_in_a_second("counter") > 50, 20, "many positions are queried")
    trio.primary.query("ALTER ROLE health RESET log_statement")


# WAIT FOR LSN


def test_reads_after_wait_for_lsn_see_the_position(trio, start):
    _, session = start()
    pause(trio)
    fresh = increment(trio)
    wait = f"WAIT FOR LSN '{trio.primary.scalar('SELECT pg_current_wal_flush_lsn()')}';"  # later WAL may stay unflushed
    assert count(session).answer != fresh
    session.rows("BEGIN")
    description, row, complete = session.query(wait)[:3]
    assert (description.columns[0][0], row.values, complete.payload) == ("status", [b"success"], b"WAIT\0")
    session.rows("ROLLBACK")
    assert count(session) == (fresh, "primary", "ticket")
    resume(trio)
    await_standby(session, COUNTER)
    assert count(session).answer == fresh


def test_the_ticket_after_wait_for_lsn_covers_the_position(trio, start):
    balancer, reader = start()
    pause(trio)
    fresh = increment(trio)
    with connected(balancer) as waiter:
        waiter.rows(f"WAIT FOR LSN '{trio.primary.scalar('SELECT pg_current_wal_flush_lsn()')}'")
        reader.rows(f"SET pgbalancer.ticket = '{waiter.value('SHOW POOL_TICKET')}'")
    assert count(reader).answer == fresh


def test_a_standby_without_weight_does_not_end_wait_for_lsn(trio, start):
    _, session = start(backend_weight2=0, **PATIENT)
    pause_replay(trio.standbys[0])
    fresh = increment(trio)
    lsn = trio.primary.scalar("SELECT pg_current_wal_flush_lsn()")
    session.send(fe.query(f"WAIT FOR LSN '{lsn}'"))
    await_condition(lambda: trio.standbys[1].scalar(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"), what="the other standby has replayed")
    assert session.is_silent(0.1)
    resume(trio)
    session.receive_ready()
    assert count(session)[:2] == (fresh, "standby")


@pytest.mark.parametrize("prepare", [False, True])
def test_wait_for_lsn_follows_a_write_as_in_the_manual_of_postgresql(start, prepare):
    balancer, _ = start(read_your_writes="off", **PATIENT)
    with balancer.connect(dbname="postgres", options="-c pgbalancer.report_route=on") as client:
        for options in "", "WITH (TIMEOUT '20.5s')", "with (timeout 20000, no_throw, mode standby_replay)":
            written = client.execute(INCREMENT).fetchall()
            [[lsn]] = client.execute("SELECT pg_current_wal_insert_lsn()")
            client.execute("SELECT pg_logical_emit_message(true, 'flush', '')")  # a read may have written WAL meanwhile
            assert client.execute(f"/* fresh */ wait for lsn '{lsn}' {options}", prepare=prepare).fetchall() == [("success",)]
            assert client.execute(COUNTER).fetchall() == written
            role, reason = (client.info.parameter_status(f"pgbalancer.{name}") for name in ("node_role", "route_reason"))
            assert role == "standby", reason
        for mode in "standby_write", "standby_flush", "primary_flush":
            assert client.execute(f"WAIT FOR LSN '{lsn}' WITH (MODE '{mode}')", prepare=prepare).fetchall() == [("success",)]


def test_wait_for_lsn_reports_timeouts_and_mistakes(start):
    _, session = start()
    for sql, answer in {
        NEVER.format(", TIMEOUT '30ms'"): "57014",
        NEVER.format(", TIMEOUT 30, NO_THROW"): [b"timeout"],
        NEVER.format(", TIMEOUT 1, NO_THROW false"): "57014",
        "WAIT FOR LSN 'FFFF/0' WITH (MODE 'primary_flush', TIMEOUT 1)": "57014",
        NEVER.format(", TIMEOUT '-1'"): "22023",
        NEVER.format(", MODE 'standby_flush'"): "42601",
        NEVER.format(", LATER"): "42601",
        "WAIT FOR LSN '0/1' WITH (MODE 'soon')": "22023",
        "WAIT FOR LSN 'soon'": "22P02",
        "WAIT FOR LSN": "42601",
        "WAIT FOR LSN '0/1'; SELECT 1": "42601",
    }.items():
        assert answer_in(session.query(sql)) == [answer], sql


REPEATABLE = "BEGIN ISOLATION LEVEL REPEATABLE READ"
BEFORE_WAIT = [  # the statements before the command, and whether the transaction then keeps a snapshot
    ([REPEATABLE], False),
    ([REPEATABLE, COUNTER], True),
    (["BEGIN", COUNTER], False),
    (["BEGIN", "SAVEPOINT s", COUNTER], False),
    (["BEGIN", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET LOCAL work_mem = '5MB'"], False),
    (["BEGIN", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET work_mem = '5MB'", COUNTER], True),
    ([f"{REPEATABLE}; SHOW work_mem"], False),
    ([f"{REPEATABLE}; {COUNTER}"], True),
    ([REPEATABLE, "SAVEPOINT s"], False),
    ([REPEATABLE, "SAVEPOINT s", COUNTER, "ROLLBACK TO s"], True),
    ([REPEATABLE, COUNTER, "COMMIT AND CHAIN"], False),
    ([REPEATABLE, fe.parse("", COUNTER) + fe.sync()], True),
    (["SET default_transaction_isolation = 'repeatable read'", "BEGIN", COUNTER], True),
]


def check_waits_in_transactions(trio, session: RawClient, wait: str) -> None:
    for before, keeps_snapshot in BEFORE_WAIT:
        for request in fe.query(wait), fe.extended(wait) + fe.sync():
            for step in before:
                session.send(step if isinstance(step, bytes) else fe.query(step))
                session.receive_ready()
            level = session.value("SHOW transaction_isolation")
            session.send(request)
            replies = session.receive_ready()
            assert (answer_in(replies), replies[-1].payload) == ((["55000"], b"E") if keeps_snapshot else ([[b"success"]], b"T")), before
            if not keeps_snapshot:  # nor has the command taken one
                fresh = increment(trio)
                assert answer_in(session.query("/*NO LOAD BALANCE*/" + COUNTER)) == fresh, before
                assert session.value("SHOW transaction_isolation") == level
            session.rows("COMMIT")
            assert session.value("SHOW work_mem") != "5MB"
            session.rows("RESET default_transaction_isolation")


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_wait_for_lsn_fails_in_a_transaction_that_keeps_a_snapshot(trio, make_balancer, mode):
    wait = "WAIT FOR LSN '0/1'"
    with connected(make_balancer(backends=[(trio.primary.host, trio.primary.port)], pool_mode=mode)) as session:
        check_waits_in_transactions(trio, session, wait)
        for batch, last in ([REPEATABLE, wait], [b"success"]), ([REPEATABLE, COUNTER, wait], "25001"):
            session.send(b"".join(map(fe.extended, batch)) + fe.sync())
            assert answer_in(session.receive_ready())[-1] == last
            session.rows("ROLLBACK")


@pytest.mark.since_postgres(19)
def test_postgresql_fails_wait_for_lsn_in_the_same_transactions(trio):
    with connected(trio.primary) as direct:
        check_waits_in_transactions(trio, direct, "WAIT FOR LSN '0/1' WITH (MODE 'primary_flush')")


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_an_endless_wait_for_lsn_ends_with_a_cancel_request_or_with_its_client(make_balancer, mode):
    balancer = make_balancer(pool_mode=mode)
    with connected(balancer) as session:
        session.rows("SELECT 1")
        session.send(fe.query(NEVER.format("")))
        while session.is_silent(0.05):
            cancel(balancer, session.key)
        assert answer_in(session.receive_ready()) == ["57014"]
        assert session.value("SELECT 1") == "1"
        session.send(fe.query(NEVER.format("")))
        assert session.is_silent(0.05)
    assert balancer.command("stop", "-t", "20").returncode == 0


def test_a_plain_server_answers_strict_reads_and_wait_for_lsn_itself(trio, start):
    standby = trio.standbys[0]
    entry = {"database_name1": "plain", "database_dbname1": "postgres", "database_hostname1": standby.host, "database_port1": standby.port}
    balancer, _ = start(**STRICT, database_name0="postgres", **entry)
    with connected(balancer, "plain") as session, connected(standby) as direct:
        for sql in "SELECT pg_is_in_recovery()", "WAIT FOR LSN 'FFFF/0' WITH (TIMEOUT 1, NO_THROW)":
            assert answer_in(session.query(sql)) == answer_in(direct.query(sql))
