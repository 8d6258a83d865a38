"""A switchover, a restart of the primary and an upgrade keep the sessions that use currval() and lastval(), and their values."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.inspection import ctl
from support.listeners import leased_connections
from support.moving_cluster import await_outcome, restarting
from support.raw_client import connected
from support.upgrades import install, upgrade
from support.waiting import await_catalog, await_condition

pytestmark = pytest.mark.pooler_only

# The clients' role owns none of this.
SCHEMA = """
CREATE TABLE orders (id serial);
GRANT ALL ON orders, orders_id_seq TO app;
"""
LATEST = """
CREATE SEQUENCE cached CACHE 10 START 1000;
GRANT ALL ON cached TO app;
CREATE FUNCTION latest() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN lastval(); END $$;
"""
INSERT = "INSERT INTO orders DEFAULT VALUES RETURNING id"
ASK = "SELECT lastval() || ' ' || currval('orders_id_seq')"


@pytest.fixture
def start(moving, guard, session_directory):
    def make(schema, **settings):
        moving.primary.query(schema)
        moving.await_replay()
        program = install(session_directory.make("bin") / "pgbalancer")
        return guard(**restarting(moving), program=program, switchover_via_sql="on", num_init_children=1, **settings)

    return make


def run(balancer, operation):
    if operation == "upgrade":
        upgrade(balancer, "--renew")
    else:
        ctl(balancer, *(("promote", "1") if operation == "switchover" else ("restart", "0")))
        assert await_outcome(balancer, operation).startswith("succeeded")


def pins(balancer):
    return sorted(row["pinned_reason"] for row in leased_connections(balancer) if row["pinned_reason"])


@pytest.mark.parametrize("sequence_pin", ["on", "auto"])
@pytest.mark.parametrize("operation", ["switchover", "restart", "upgrade"])
def test_idle_sessions_keep_their_values(start, stack, operation, sequence_pin):
    balancer = start(SCHEMA, sequence_pin=sequence_pin)
    asking, with_setting, silent = (stack.enter_context(connected(balancer, application_name=name)) for name in "aab")
    for client in asking, with_setting:
        client.value(INSERT)
        client.value(ASK)
    drawn = {client: client.value(INSERT) for client in (asking, with_setting, silent)}
    with_setting.query("SET work_mem = '7MB'")
    assert pins(balancer) == ["sequence"] * 2
    run(balancer, operation)
    assert {client: client.value(ASK) for client in drawn} == {client: f"{value} {value}" for client, value in drawn.items()}
    assert with_setting.value("SHOW work_mem") == "7MB"
    assert int(asking.value(INSERT)) > max(map(int, drawn.values()))


@pytest.mark.parametrize("connections", [2, 8])
def test_working_sessions_keep_their_values(start, connections):
    balancer = start(SCHEMA, max_pool=connections)
    has_ended = threading.Event()
    drawn = []

    def work(in_block):
        with connected(balancer, timeout=60) as client:
            while not has_ended.is_set():
                value = client.value(f"BEGIN; {INSERT}" if in_block else INSERT)
                if in_block:
                    client.rows("COMMIT")
                assert client.value(ASK) == f"{value} {value}"
                drawn.append(value)

    with ThreadPoolExecutor(4) as threads:
        working = [threads.submit(work, number % 2) for number in range(4)]
        try:
            await_condition(lambda: len(drawn) > 20)
            run(balancer, "switchover")
            before = len(drawn)
            await_condition(lambda: len(drawn) > before + 20 or any(one.done() for one in working))
        finally:
            has_ended.set()
    assert [one.exception() for one in working] == [None] * 4
    assert len(set(drawn)) == len(drawn)


def test_a_paused_session_keeps_its_values_but_one_with_other_state_ends(start, stack):
    balancer = start(SCHEMA + LATEST)
    paused, with_table = clients = [stack.enter_context(connected(balancer)) for _ in range(2)]
    await_catalog(paused, "orders")
    order, _ = (client.value(INSERT) for client in clients)
    last = paused.value("SELECT nextval('cached')")
    with_table.query("DO $$ BEGIN CREATE TEMP TABLE own (); END $$")  # only the switchover's probe finds the table
    assert pins(balancer) == ["sequence"] * 2
    ctl(balancer, "pause")
    paused.send(fe.query(ASK))
    run(balancer, "switchover")
    ctl(balancer, "resume")
    assert [m.values for m in paused.receive_ready() if m.kind == b"D"] == [[f"{last} {order}".encode()]]
    assert paused.value("SELECT latest()") == last
    assert int(paused.value("SELECT nextval('cached')")) > int(last)
    assert sqlstates(with_table.receive_to_end()) == ["57P01"]
