"""A transaction's first statement goes to the new primary if the lost one has not answered it."""

import contextlib
import signal
import threading

import pytest

from support import frontend
from support.moving_cluster import await_outcome, primary_of
from support.network import forwarded
from support.raw_client import cancel, connected
from support.waiting import await_catalog, await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only

SETTINGS = {"health_check_timeout": "2s", "num_init_children": 1, "max_pool": 32}
INSERT = "INSERT INTO written VALUES ({})"


@pytest.fixture
def stack():
    with contextlib.ExitStack() as opened:
        yield opened


def client_after(stack, balancer, *queries, dbname="postgres"):
    client = stack.enter_context(connected(balancer, dbname, timeout=60))
    await_catalog(client, "written")
    for query in queries:
        client.rows(query)
    return client


LOCK = "BEGIN; LOCK written IN EXCLUSIVE MODE"  # writes to the table wait; standbys do not take this lock


def lock(stack, server, dbname="postgres"):
    stack.enter_context(contextlib.closing(server.connect(dbname=dbname))).execute(LOCK)


def await_waiters(server, count):
    await_condition(lambda: server.scalar("SELECT count(*) FROM pg_locks WHERE NOT granted AND locktype = 'relation'") == count, 30)


def answer(client) -> str:
    """The kinds of the messages, with an error's SQLSTATE in its place, and the transaction's status."""
    *messages, ready = client.receive_ready()
    return "".join(m.fields["C"] if m.kind == b"E" else m.kind.decode() for m in messages) + " " + ready.payload.decode()


@pytest.mark.parametrize("how", ["killed", "shut down", "frozen", "isolated"])
def test_first_statements_run_exactly_once(moving, guard, stack, how):
    primary, silent = moving.primary, threading.Event()
    primary.query("ALTER TABLE written ADD id serial; GRANT ALL ON written_id_seq TO app; GRANT ALL ON SCHEMA public TO app")
    primary.query(SCHEMA, user="app")
    primary.set(synchronous_standby_names="ANY 1 (server1, server2)")
    primary.reload()
    port = stack.enter_context(forwarded(primary.host, primary.port, silent=silent))[1] if how == "isolated" else primary.port
    # A fast shutdown ends the oldest session last, so no waiting statement gets the lock and runs on the old primary.
    holder = stack.enter_context(contextlib.closing(primary.connect()))
    balancer = guard(**SETTINGS, backend_port0=port, backend_replication_port0=primary.port, failover_require_stop="off")
    cases = [
        (["BEGIN"], frontend.query(INSERT.format(0)), "C T"),
        (["SET search_path = public", "BEGIN"], frontend.query(INSERT.format(1)), "C T"),
        (["SET work_mem = '7MB'", "BEGIN ISOLATION LEVEL REPEATABLE READ"], frontend.query(INSERT.format(2) + " RETURNING id"), "TDC T"),
        (["BEGIN"], frontend.parse("named", INSERT.format("$1")) + frontend.bind("", "named", [b"3"]) + frontend.execute()
         + frontend.sync(), "12C T"),
        ([], b"".join(frontend.parse("", sql) + frontend.bind() + frontend.execute() for sql in ("BEGIN", INSERT.format(4)))
         + frontend.sync(), "12C12C T"),
    ]  # fmt: skip
    clients = [client_after(stack, balancer, *before) for before, _, _ in cases]
    holder.execute(LOCK)
    for client, (_, request, _) in zip(clients, cases):
        client.send(request)
    await_waiters(primary, len(cases))
    with Writers(balancer, "postgres", 8, 0.05) as writers:
        writers.await_done()
        {"killed": primary.kill, "shut down": primary.stop, "frozen": primary.freeze, "isolated": silent.set}[how]()
        assert [answer(client) for client in clients] == [expected for _, _, expected in cases]
        writers.await_done()
    assert clients[2].value("SELECT current_setting('work_mem') || current_setting('transaction_isolation')") == "7MBrepeatable read"
    for client in clients:
        client.rows("COMMIT")
    new = moving.nodes[primary_of(balancer)]
    assert new.scalar("SELECT array_agg(n ORDER BY n) FROM written") == list(range(len(cases)))
    writers.check_books(new)
    if how == "frozen":
        primary.kill()


def test_nothing_else_is_resent(moving, guard, stack):
    primary = moving.primary
    primary.query(f"CREATE FUNCTION acts() RETURNS void LANGUAGE plpgsql AS 'BEGIN {INSERT.format(1)}; END'")
    primary.query("CREATE DATABASE remote")
    primary.query("CREATE EXTENSION postgres_fdw; CREATE TABLE written (n int); GRANT ALL ON written TO app", dbname="remote")
    moving.await_replay()
    balancer = guard(**SETTINGS)
    insert = frontend.query(INSERT.format(1))
    batch = b"".join(frontend.parse("", sql) + frontend.bind() + frontend.execute() for sql in (INSERT.format(1), "COMMIT"))
    canceled = client_after(stack, balancer, "BEGIN")
    cases = [
        (canceled, insert, "40001 E"),
        (client_after(stack, balancer), insert, "08007 I"),
        (client_after(stack, balancer, "BEGIN"), batch + frontend.sync(), "08007 I"),
        (client_after(stack, balancer, "BEGIN", "SELECT txid_current()"), insert, "40001 E"),
        (client_after(stack, balancer, "BEGIN"), frontend.query("SELECT acts()"), "40001 E"),
        (client_after(stack, balancer, "BEGIN"), frontend.query("COPY written FROM STDIN"), "40001 E"),
        (client_after(stack, balancer, "BEGIN"), frontend.query(INSERT.format("1" + 70000 * " ")), "40001 E"),
        (client_after(stack, balancer, "BEGIN", dbname="remote"), insert, "40001 E"),
    ]
    lock(stack, primary)
    lock(stack, primary, "remote")
    for client, request, _ in cases:
        client.send(request)
    await_waiters(primary, len(cases))
    primary.freeze()
    cancel(balancer, canceled.key, 60)
    assert [answer(client) for client, _, _ in cases] == [expected for _, _, expected in cases]
    primary.kill()


def test_a_statement_is_resent_only_once(moving, guard, stack):
    balancer = guard(**SETTINGS)
    client = client_after(stack, balancer, "BEGIN")
    client.send(frontend.query("INSERT INTO written SELECT 1 FROM pg_sleep(100)"))
    for number in 1, 2:
        primary = moving.nodes[primary_of(balancer)]
        await_condition(lambda: primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), 30)
        primary.kill()
        await_outcome(balancer, "failover", number)
    assert answer(client) == "40001 E"


@pytest.mark.parametrize("returns", [True, False], ids=["the primary returns", "no primary"])
def test_without_another_primary_the_transaction_fails(moving, guard, stack, returns):
    balancer = guard(**SETTINGS, failover_confirm_time="60s", failover_hold_timeout="50s" if returns else "1s")
    clients = [client_after(stack, balancer, *before, "BEGIN") for before in ([], ["SET search_path = public"])]
    lock(stack, moving.primary)
    clients[0].send(frontend.parse("", INSERT.format(1)), frontend.bind(), frontend.execute(), frontend.sync())
    clients[1].send(frontend.query(INSERT.format(1)))
    await_waiters(moving.primary, 2)
    moving.primary.stop(signal.SIGQUIT)
    if returns:
        moving.primary.start()
    for client in clients:
        assert answer(client) == "40001 E"
        client.rows("ROLLBACK")
        for query in ["BEGIN", INSERT.format(2), "COMMIT"] if returns else []:
            client.rows(query)
