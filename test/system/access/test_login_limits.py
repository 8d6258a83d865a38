"""Clients that do not log in, or that send wrong passwords, do not disturb other clients."""

import contextlib
import os
import signal
import time

import pytest

from support import frontend as fe
from support import processes
from support.raw_client import RawClient
from support.rest_client import RestClient, Scrape
from support.speed_limits import speed_limit
from support.waiting import PATIENCE, await_condition

pytestmark = pytest.mark.pooler_only

PASSWORDS = {"client_auth_method": "password", "secrets": ["app:TEXTapp-secret"]}
# Addresses of this machine to come from.
HERE, THERE = "127.0.0.1", "127.0.0.2"


def outcome(balancer, dbname, source=HERE, password="app-secret") -> str | None:
    """The SQLSTATE with which a login is refused, or None."""
    with RawClient(balancer, source=source) as client:
        last = client.start(dbname, password=password)[-1]
        return last.sqlstate if last.kind == b"E" else None


def metric(balancer, name: str) -> float:
    return Scrape(RestClient(balancer.rest_port)).samples["pgbalancer_" + name]


@contextlib.contextmanager
def silent(balancer, count: int, data: bytes = b"", source: str = HERE):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(balancer, source=source)) for _ in range(count)]
        for client in clients:
            client.send(data)
        yield clients


def test_silent_connections_are_closed_to_admit_a_new_client(make_balancer, dbname):
    balancer = make_balancer(max_login_connections=10, num_init_children=2, **PASSWORDS)
    with silent(balancer, 10) as clients:
        await_condition(lambda: metric(balancer, "clients_logging_in") == 10)
        await_condition(lambda: outcome(balancer, dbname) is None, what="one of them has gone")
        assert metric(balancer, "login_refusals_total") >= 1
        for _ in range(5):
            await_condition(lambda: outcome(balancer, dbname) is None)
        told = [client for client in clients if not client.is_silent(0.01)]
        assert told and [message.sqlstate for message in told[0].receive_to_end()] == ["53300"]
    assert 1 <= balancer.log_text().count("max_login_connections reached: refused a client") <= 2
    await_condition(lambda: metric(balancer, "clients_logging_in") == 0)


def test_unfinished_logins_do_not_keep_a_new_client_out(make_balancer, dbname):
    """Each has sent its startup packet, and so counts towards max_client_conn."""
    balancer = make_balancer(max_client_conn=10, max_login_connections=100, num_init_children=1, **PASSWORDS)
    with silent(balancer, 10, fe.startup({"user": "app", "database": dbname})) as clients:
        for client in clients:
            assert client.receive().kind == b"R"
        await_condition(lambda: outcome(balancer, dbname) is None)


@pytest.mark.parametrize("limit", ["max_login_connections", "max_client_conn"])
def test_silent_connections_at_another_worker_are_closed_for_a_new_client(make_balancer, dbname, limit):
    """The accepting worker has no silent connection. With eight clients, the other worker would pass new ones on."""
    balancer = make_balancer(num_init_children=2, **{limit: 8}, **PASSWORDS)
    keeper, other = balancer.worker_pids()

    def owner(client):
        return processes.connection_owners([keeper, other], balancer.port).get(client.socket.getsockname()[1])

    def kept():
        client = RawClient(balancer)
        if client.start(dbname, password="app-secret")[-1].kind == b"Z" and owner(client) == keeper:
            return client
        return client.close()

    half = b"" if limit == "max_login_connections" else fe.startup({"user": "app", "database": dbname})
    os.kill(keeper, signal.SIGSTOP)
    with silent(balancer, 7, half) as clients:
        await_condition(lambda: [owner(client) for client in clients] == [other] * 7)
        os.kill(keeper, signal.SIGCONT)
        with await_condition(kept) as inside:
            if limit == "max_login_connections":  # for whom it does not count
                balancer.write_conf(max_login_connections=7)
                balancer.reload()
                in_force = [b"max_login_connections", b"7"]
                await_condition(lambda: in_force in [row[:2] for row in inside.rows("SHOW POOL_STATUS")])
            assert metric(balancer, "clients_logging_in") == 7
            await_condition(lambda: outcome(balancer, dbname) is None)


def test_logins_from_one_address_are_limited(make_balancer, dbname):
    balancer = make_balancer(max_login_connections_per_address=5, num_init_children=2, **PASSWORDS)
    with silent(balancer, 5, source=THERE):
        await_condition(lambda: metric(balancer, "clients_logging_in") == 5)
        with RawClient(balancer, source=THERE) as client:
            [error] = client.receive_to_end()
            assert (error.sqlstate, error.fields["M"]) == ("53300", "too many connections from 127.0.0.2 are logging in")
        assert outcome(balancer, dbname) is None
    await_condition(lambda: outcome(balancer, dbname, THERE) is None)
    with contextlib.ExitStack() as stack:  # who has logged in does not count
        for _ in range(10):
            client = stack.enter_context(RawClient(balancer, source=THERE))
            assert client.start(dbname, password="app-secret")[-1].kind == b"Z"


def test_the_delay_after_a_wrong_password_grows(make_balancer, dbname):
    balancer = make_balancer(login_failure_delay="500ms", num_init_children=2, **PASSWORDS)
    took = []
    for _ in range(16):
        began = time.monotonic()
        assert outcome(balancer, dbname, THERE, "wrong") == "28P01"
        took.append(time.monotonic() - began)
    assert took[15] >= 0.4 > min(took[:10]), took
    # Nobody else waits for that, and who has the right password does not either.
    with RawClient(balancer, source=THERE) as guessing, RawClient(balancer, source=THERE) as right, RawClient(balancer) as other:
        guessing.send(fe.startup({"user": "app", "database": dbname}) + fe.password("wrong"))
        assert guessing.receive().kind == b"R"
        assert right.start(dbname, password="app-secret")[-1].kind == b"Z"
        assert other.start(dbname, password="wrong")[-1].sqlstate == "28P01"
        assert guessing.is_silent(0.01)
        assert guessing.receive().sqlstate == "28P01"
    assert metric(balancer, "login_failures_total") == 18


def test_a_client_that_leaves_during_the_delay_still_counts_for_its_address(make_balancer, dbname):
    balancer = make_balancer(login_failure_delay="1min", max_login_connections_per_address=20, num_init_children=1, **PASSWORDS)
    for _ in range(10):
        assert outcome(balancer, dbname, THERE, "wrong") == "28P01"

    def guess_and_leave():
        failures = metric(balancer, "login_failures_total")
        with RawClient(balancer, source=THERE) as client:
            client.send(fe.startup({"user": "app", "database": dbname}))
            if (first := client.receive()).kind == b"E":
                return first.sqlstate
            client.send(fe.password("wrong"))
            await_condition(lambda: metric(balancer, "login_failures_total") > failures)

    # The first delays are short, so a slow machine needs more than 20 guesses.
    assert await_condition(guess_and_leave, 60, "all places of that address are taken", interval=0) == "53300"
    assert metric(balancer, "login_failures_total") >= 30
    assert outcome(balancer, dbname) is None


def test_a_client_that_leaves_before_its_password_is_no_login_failure(make_balancer, dbname):
    """As the checks of HAProxy and pg_isready do, and psql before it asks for a password."""
    balancer = make_balancer(num_init_children=1, **PASSWORDS)
    for _ in range(30):
        with RawClient(balancer) as client:
            client.send(fe.startup({"user": "app", "database": dbname}))
            assert client.receive().kind == b"R"
        RawClient(balancer).close()
    assert metric(balancer, "login_failures_total") == 0


@speed_limit(8)
def test_authentication_timeout_covers_the_whole_login(make_balancer, limit):
    balancer = make_balancer(authentication_timeout="1s", num_init_children=1, **PASSWORDS)
    began = time.monotonic()
    with RawClient(balancer) as client:
        client.send(b"\0\0\x27\x10\0\3\0\0")
        with pytest.raises(OSError):
            while time.monotonic() - began < 30 * PATIENCE:
                client.send(b"x")
                if not client.is_silent(0.05):
                    raise ConnectionResetError
    assert time.monotonic() - began < limit
