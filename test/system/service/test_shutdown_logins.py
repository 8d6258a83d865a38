"""A client that connects at the moment of a shutdown gets an error that says so, and not just a closed connection."""

import contextlib
import signal
import time

import pytest

from support import encryption, frontend, processes
from support.authority import Authority
from support.raw_client import ConnectionClosed, RawClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

STARTUP_SECONDS = 0.99  # a shutdown waits one second for a startup packet, and may disconnect a slower client


@pytest.fixture(params=["pgbalancer", "pgbouncer"])
def pooler(request, make_balancer, make_bouncer, tmp_path):
    certificate, key = Authority(tmp_path).sign("pooler")
    if request.param == "pgbalancer":
        made = make_balancer(ssl="on", ssl_cert=certificate, ssl_key=key)
    else:
        files = {"own.crt": certificate.read_text(), "own.key": key.read_text()}
        made = make_bouncer(files=files, client_tls_sslmode="allow", client_tls_cert_file="own.crt", client_tls_key_file="own.key")
    made.encrypted = False  # the tests ask for TLS themselves
    return made


def is_refused(pooler) -> bool:
    try:
        RawClient(pooler).close()
    except ConnectionError:
        return True
    return False


def assert_told_of_the_shutdown(plain: RawClient, encrypted: RawClient) -> None:
    assert plain.is_silent(0.1)
    encrypted.encrypt(encryption.anybody())
    for client in plain, encrypted:
        client.send(frontend.startup({"user": "app", "database": "postgres"}))
    for client in plain, encrypted:
        text = client.receive_until(b"E")[-1].fields["M"]
        assert "shutting down" in text or "administrator command" in text


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("is_accepted", [True, False])
def test_a_client_without_a_startup_packet_is_told_of_the_shutdown(pooler, signum, is_accepted):
    """The workers are stopped until the port is closed, so that this wait takes nothing from the clients' time."""
    with contextlib.ExitStack() as clients:
        if is_accepted:
            plain, encrypted = (clients.enter_context(RawClient(pooler)) for _ in range(2))
            pooler.query("SELECT 1", dbname="postgres")  # clients are accepted in order
        with contextlib.ExitStack() as stops:
            for pid in pooler.worker_pids():
                stops.enter_context(processes.stopped(pid))
            if not is_accepted:
                plain, encrypted = (clients.enter_context(RawClient(pooler)) for _ in range(2))
            pooler.signal(signum)
            await_condition(lambda: is_refused(pooler))
            began = time.monotonic()
        try:
            assert_told_of_the_shutdown(plain, encrypted)
        except (AssertionError, OSError, ConnectionClosed):
            if time.monotonic() - began < STARTUP_SECONDS:
                raise
        assert pooler.wait() == 0


def test_a_silent_client_does_not_prevent_the_exit(pooler):
    with RawClient(pooler) as client:
        pooler.signal(signal.SIGTERM)
        assert client.receive().sqlstate == "57P01"
        assert pooler.wait() == 0
