"""Switchovers, restarts and upgrades succeed although open transactions wait for a second connection of their application."""

import pytest

from support import frontend
from support.inspection import ctl
from support.moving_cluster import await_outcome, primary_of, restarting, status_of
from support.nested_requests import AUDIT, INNER, ORDER, SCHEMA, NestedRequests
from support.raw_client import connected
from support.upgrades import upgrade
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def start(moving, guard):
    moving.primary.query(SCHEMA)
    moving.await_replay()
    return lambda **settings: guard(**restarting(moving) | {"switchover_via_sql": "on", "num_init_children": 3, "max_pool": 16} | settings)


def switch_over(balancer, number: int) -> None:
    """Alternates between the nodes 1 and 0. `number` counts from 1."""
    await_condition(lambda: status_of(balancer, number % 2) == "up", 30)
    balancer.command("ctl", "promote", str(number % 2))
    outcome = await_outcome(balancer, "switchover", number)
    assert outcome.startswith("succeeded"), outcome


def check_orders(moving, balancer, requests) -> None:
    assert not requests.errors
    assert moving.nodes[primary_of(balancer)].scalar("SELECT count(*) FROM orders") == requests.committed_orders


CASES = {
    "write": ("write", {}),
    "transaction_in_a_limited_pool": ("transaction", {"default_pool_size": 13}),
    "same_beginning": ("same_beginning", {}),
    "new_connection": ("new_connection", {}),
    "read_in_session_mode": ("read", {"pool_mode": "session"}),
}


@pytest.mark.parametrize("case", CASES)
def test_an_upgrade_and_a_switchover_succeed(moving, start, case):
    inner, settings = CASES[case]
    balancer = start(switchover_drain_timeout="20s", **settings)
    with NestedRequests(balancer, inner) as requests:
        requests.await_requests()
        upgrade(balancer)
        requests.await_requests()
        if settings.get("pool_mode") != "session":  # a switchover ends those sessions
            switch_over(balancer, 1)
            requests.await_requests()
    check_orders(moving, balancer, requests)


def test_a_restart_of_the_primary_succeeds(moving, start):
    balancer = start(switchover_drain_timeout="20s", lazy_begin="off")
    with NestedRequests(balancer, "transaction") as requests:
        requests.await_requests()
        ctl(balancer, "restart", "0", "--wait=60")
        requests.await_requests()
    check_orders(moving, balancer, requests)


def test_a_statement_that_has_passed_the_hold_gets_the_whole_timeout(start):
    balancer = start(switchover_drain_timeout="4s", log_min_messages="info")
    with connected(balancer) as old, connected(balancer) as pausing, connected(balancer, timeout=60) as slow:
        old.rows(f"BEGIN; {ORDER}")
        await_condition(lambda: balancer.command("ctl", "promote", "1").returncode == 0, 20, "the switchover begins")
        await_condition(lambda: "waiting for old transactions" in balancer.log_text())
        pausing.rows(f"BEGIN; {ORDER}")
        old.rows("COMMIT")
        await_condition(lambda: "waiting for transactions to end" in balancer.log_text())
        pausing.rows("SELECT pg_sleep(1)")
        slow.send(frontend.query(f"{AUDIT}; SELECT pg_sleep(3.2)"))
        assert slow.is_silent(0.4)
        pausing.rows("COMMIT")
        assert not [message for message in slow.receive_ready() if message.kind == b"E"]
    assert await_outcome(balancer, "switchover").startswith("succeeded")


def test_nothing_passes_a_pause(start):
    balancer = start(admin_users="postgres")
    with connected(balancer) as outer, connected(balancer) as inner, connected(balancer, "pgbouncer", "postgres") as console:
        outer.rows(f"BEGIN; {ORDER}")
        console.send(frontend.query("PAUSE"))
        assert console.is_silent(0.1)
        inner.send(frontend.query(AUDIT))
        assert inner.is_silent(0.6)
        outer.rows("COMMIT")
        console.receive_ready()
        console.rows("RESUME")
        assert inner.receive_ready()[0].kind == b"C"


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.timeout(600)
@pytest.mark.parametrize("operation", ["switchover", "upgrade"])
@pytest.mark.parametrize("inner", INNER)
def test_twenty_succeed_and_no_request_takes_two_seconds(moving, start, inner, operation):
    balancer = start()
    with NestedRequests(balancer, inner) as requests:
        for number in range(1, 21):
            requests.await_requests()
            switch_over(balancer, number) if operation == "switchover" else upgrade(balancer)
        requests.await_requests()
    check_orders(moving, balancer, requests)
    print(f"{inner}, {operation}: slowest request {requests.slowest:.2f} s")
    assert requests.slowest < 2
