"""TLS towards clients: real drivers, and handshakes that go wrong."""

import base64
import contextlib
import hashlib
import os
import select
import shutil
import signal
import ssl
import subprocess

import psycopg
import pytest

from support import encryption, frontend, processes
from support.authority import Authority
from support.paths import postgres_major, postgres_program
from support.raw_client import RawClient
from support.encryption import anybody
from support.tls_client import TlsClient, client_hello
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

BY_SCRAM = {"client_auth_method": "scram-sha-256", "secrets": ("app:TEXTapp-secret",)}


@pytest.fixture(scope="module")
def server(authority):
    return authority.sign("server")


@pytest.fixture(scope="module")
def alice(authority):
    return authority.sign("alice")


@pytest.fixture(scope="module")
def encrypted(module_balancer, server):
    certificate, key = server
    return module_balancer(ssl="on", ssl_cert=certificate, ssl_key=key, log_connections="on")


def psql(balancer, dbname, sql="SELECT 1", **parameters):
    done = subprocess.run(
        [postgres_program("psql"), "-X", "-A", "-t", "-d", balancer.conninfo(dbname=dbname, **parameters), "-c", sql],
        capture_output=True, text=True, timeout=60, env=os.environ | {"HOME": "/nonexistent"},
    )  # fmt: skip
    return done.stdout.strip() or done.stderr.strip()


def test_every_mode_of_libpq(encrypted, authority, dbname):
    for mode in ("disable", "allow", "prefer", "require", "verify-ca", "verify-full"):
        with encrypted.connect(dbname=dbname, sslmode=mode, sslrootcert=authority.certificate) as connection:
            assert connection.execute("SELECT 1").fetchone() == (1,)
            assert connection.pgconn.ssl_in_use == (mode not in ("disable", "allow")), mode
    described = psql(encrypted, dbname, "\\conninfo", sslmode="require")
    assert ("SSL Compression|false" if postgres_major() >= 18 else "compression: off") in described
    assert "SSL enabled (protocol=TLSv1.3, cipher=TLS_AES_256_GCM_SHA384, bits=256" in encrypted.log_text()


def test_large_transfers_arrive_whole_in_both_directions(encrypted, dbname):
    with encrypted.connect(dbname=dbname, sslmode="require") as connection:
        row = "0123456789abcdef" * 4096
        connection.execute("CREATE TABLE copied (line text)")
        with connection.cursor().copy("COPY copied FROM STDIN") as copy:
            for _ in range(300):
                copy.write(row + "\n")
        digests = connection.execute("SELECT count(*), min(md5(line)), max(md5(line)) FROM copied").fetchone()
        assert digests == (300, hashlib.md5(row.encode()).hexdigest(), hashlib.md5(row.encode()).hexdigest())
        with connection.cursor().copy("COPY copied TO STDOUT") as copy:
            assert b"".join(copy) == (row + "\n").encode() * 300
        assert connection.execute("SELECT string_agg(line, '') FROM copied").fetchone() == (row * 300,)
        for size in (16383, 16384, 16385, 65535, 65536, 131072):  # around a record's and a buffer's ends
            text = connection.execute("SELECT %s || 'end'", ["x" * size]).fetchone()[0]
            assert text == "x" * size + "end"
        connection.execute("DROP TABLE copied")


def test_a_reader_that_pauses_gets_everything_and_delays_no_other(encrypted, dbname):
    with TlsClient(encrypted, receive_buffer=4096) as slow, encrypted.connect(dbname=dbname) as other:
        slow.start(dbname)
        slow.send(frontend.query("SELECT repeat(to_char(i, 'FM000'), 10000) FROM generate_series(1, 300) i"))
        for number in range(100):  # meanwhile nobody else waits
            assert other.execute("SELECT %s::int", [number]).fetchone() == (number,)
        rows = [message.values[0] for message in slow.receive_ready() if message.kind == b"D"]
        assert rows == [b"%03d" % number * 10000 for number in range(1, 301)]
        # Statements that wait in the kernel and in OpenSSL while an answer is not taken
        texts = [f"SELECT {number}, repeat('x', 50000)" for number in range(100)]
        slow.send(b"".join(map(frontend.query, texts)))
        for number in range(100):
            [row] = [message for message in slow.receive_ready() if message.kind == b"D"]
            assert row.values[0] == str(number).encode()


def test_cancel_requests_work_with_and_without_tls(encrypted, dbname):
    """libpq before 17 asks in plain text, newer clients through TLS."""
    sleepers = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(60)' AND state = 'active'"
    with TlsClient(encrypted) as client:
        client.start(dbname)
        for kind in (RawClient, TlsClient):
            client.send(frontend.query("SELECT pg_sleep(60)"))
            await_condition(lambda: encrypted.query(sleepers, dbname=dbname) == [(1,)])
            with kind(encrypted) as asking:
                asking.send(frontend.cancel_request(*client.key))
                assert asking.receive_to_end() == []
            assert [message.sqlstate for message in client.receive_ready() if message.kind == b"E"] == ["57014"]


def test_direct_tls_needs_the_alpn_name_postgresql(encrypted, dbname):
    context = anybody()
    context.set_alpn_protocols(["http/1.1", "postgresql"])
    with TlsClient(encrypted, context, direct=True) as client:
        assert client.socket.selected_alpn_protocol() == "postgresql"
        client.start(dbname)
        assert client.rows("SELECT 1") == [[b"1"]]
    with TlsClient(encrypted, direct=True) as client:  # PostgreSQL insists on ALPN there, too
        assert client.receive_to_end() == []
    await_condition(lambda: "direct SSL connection without ALPN" in encrypted.log_text())
    context.set_alpn_protocols(["http/1.1"])
    with pytest.raises(ssl.SSLError, match="no application protocol"):
        TlsClient(encrypted, context, direct=True)


def test_unencrypted_data_around_an_ssl_request_is_not_trusted(encrypted, dbname):
    """pgbouncer took such data for the client's: CVE-2021-3935."""
    with RawClient(encrypted) as client:
        client.send(frontend.GSSENC_REQUEST)
        assert client.socket.recv(10) == b"N"
        client.send(frontend.SSL_REQUEST)
        assert client.socket.recv(10) == b"S"
        client.socket = anybody().wrap_socket(client.socket)
        client.send(frontend.SSL_REQUEST)  # once more, within
        [error] = client.receive_to_end()
        assert error.sqlstate == "0A000"
    with RawClient(encrypted) as client:
        client.send(frontend.SSL_REQUEST + frontend.startup({"user": "app", "database": dbname}))
        [error] = client.receive_to_end()
        assert (error.sqlstate, error.fields["M"]) == ("08P01", "received unencrypted data after SSL request")
    with RawClient(str(encrypted.socket_directory / f".s.PGSQL.{encrypted.port}")) as client:
        client.send(frontend.SSL_REQUEST)
        assert client.socket.recv(10) == b"N"


def test_a_hello_that_comes_byte_by_byte(encrypted):
    with RawClient(encrypted) as client:
        client.send(frontend.SSL_REQUEST)
        assert client.socket.recv(1) == b"S"
        client.send_split(client_hello(), range(1000), pause=0.0001)
        assert client.socket.recv(1) == b"\x16"


def test_broken_handshakes_disturb_no_session(encrypted, dbname):
    with encrypted.connect(dbname=dbname, sslmode="require") as connection, RawClient(encrypted) as leaving, RawClient(encrypted) as plain:
        for client in (leaving, plain):
            client.send(frontend.SSL_REQUEST)
            assert client.socket.recv(1) == b"S"
        leaving.send(client_hello())
        assert leaving.socket.recv(1) == b"\x16"
        leaving.close()
        plain.send(frontend.startup({"user": "app", "database": dbname}))
        assert plain.socket.recv(1) in (b"\x15", b""), "an alert"
        assert connection.execute("SELECT 1").fetchone() == (1,)
    await_condition(lambda: "could not accept SSL connection: wrong version number" in encrypted.log_text())


def test_stalled_handshakes_end_at_authentication_timeout(module_balancer, server):
    """On a busy machine, the timeout can pass before the first answer."""
    balancer = module_balancer(ssl="on", ssl_cert=server[0], ssl_key=server[1], authentication_timeout="1s", num_init_children=1)
    with RawClient(balancer, timeout=30) as halted, RawClient(balancer, timeout=30) as mute:
        for client in (halted, mute):
            client.send(frontend.SSL_REQUEST)
            assert client.socket.recv(1) in (b"S", b"")
        with contextlib.suppress(OSError):
            halted.send(client_hello()[:100])
        for client in (halted, mute):
            with contextlib.suppress(ConnectionResetError):
                assert client.socket.recv(1) == b"", "after authentication_timeout"


def test_many_handshakes_at_once(module_balancer, server, dbname):
    """A worker does one handshake step per turn, so a session's query does not wait for all handshakes."""
    balancer = module_balancer(ssl="on", ssl_cert=server[0], ssl_key=server[1], num_init_children=1)
    [worker] = balancer.worker_pids()
    with TlsClient(balancer) as served, contextlib.ExitStack() as stack:
        served.start(dbname)
        served.query("SELECT 1")
        newcomers = [stack.enter_context(RawClient(balancer)) for _ in range(200)]
        for client in newcomers:
            client.send(frontend.SSL_REQUEST)
            assert client.socket.recv(1) == b"S"
        # epoll lists sockets in the order in which they became readable, however late this process looks.
        arrivals = stack.enter_context(select.epoll())
        for client in (*newcomers, served):
            arrivals.register(client.socket, select.EPOLLIN)
        os.kill(worker, signal.SIGSTOP)
        try:
            for client in newcomers:
                client.send(client_hello())
            served.send(frontend.query("SELECT 1"))
        finally:
            os.kill(worker, signal.SIGCONT)
        assert select.select([served.socket], [], [], 20)[0]
        assert [fd for fd, _ in arrivals.poll(0)].index(served.socket.fileno()) < 100
        served.receive_ready()
        assert all(client.socket.recv(1) == b"\x16" for client in newcomers)


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_encrypted_clients_are_spread_over_the_workers(module_balancer, server, dbname, host):
    """They cannot move after the handshake, so they move before it, also with direct TLS.

    If the servers are local, the clients use at most half of the processors. 0.0.0.0 does not count as local.
    """
    balancer = module_balancer(ssl="on", ssl_cert=server[0], ssl_key=server[1], backend_hostname0=host)
    together = host == "127.0.0.1" and len(os.sched_getaffinity(0)) <= 2
    direct = anybody()
    direct.set_alpn_protocols(["postgresql"])
    one, other = balancer.worker_pids()
    with contextlib.ExitStack() as stack:
        clients, ports = [], []

        def owners():
            found = processes.connection_owners([one, other], balancer.port)
            return [found.get(port) for port in ports]

        def one_has_them_all():
            stack.close()
            clients[:] = [stack.enter_context(RawClient(balancer)) for _ in range(7)]
            ports[:] = [client.socket.getsockname()[1] for client in clients]
            await_condition(lambda: None not in owners())
            return owners() == [one] * 7

        def placed():
            await_condition(one_has_them_all)
            for number, client in enumerate(clients):
                if number % 2:
                    client.send(frontend.SSL_REQUEST)
                    assert client.socket.recv(1) == b"S"
                client.socket = (anybody() if number % 2 else direct).wrap_socket(client.socket)
                client.start(dbname)
            assert all(client.rows("SELECT 1") == [[b"1"]] for client in clients)
            return owners().count(other)

        # Workers that have just begun do not know of each other yet.
        await_condition(lambda: placed() in ([0] if together else [3, 4]), what="they are where they belong")


@pytest.fixture
def encrypted_oracle(cluster, server):
    """PostgreSQL itself, with TLS for as long as the test lasts."""
    certificate, key = (cluster.primary.data / name for name in ("test.crt", "test.key"))
    for source, copy in zip(server, (certificate, key)):
        shutil.copy(source, copy)
        processes.give_to_server_user(copy)
    cluster.make_auth_databases()
    cluster.primary.set(ssl="on", ssl_cert_file=certificate, ssl_key_file=key)
    cluster.primary.reload()
    await_condition(lambda: cluster.primary.scalar("SHOW ssl") == "on")
    yield cluster.primary
    before = {"ssl": "off"} | encryption.of_server(cluster.primary.data)
    cluster.primary.set(**before)
    cluster.primary.reload()
    await_condition(lambda: cluster.primary.scalar("SHOW ssl") == before["ssl"])


def test_channel_binding_is_judged_as_postgresql_does(module_balancer, server, encrypted_oracle):
    balancer = module_balancer(
        ssl="on", ssl_cert=server[0], ssl_key=server[1], num_init_children=1, **BY_SCRAM
    )
    plus, bare = "SCRAM-SHA-256-PLUS", "SCRAM-SHA-256"

    def judge(target, mechanism, first, binding):
        with TlsClient(target) as client:
            client.send(frontend.startup({"user": "app", "database": "auth_scram"}))
            said = [client.receive().payload]
            client.send(frontend.sasl_initial_response(mechanism, first))
            answer = client.receive()
            if answer.kind == b"R":
                nonce = answer.payload[4:].split(b",")[0]
                proof = b",p=" + base64.b64encode(b"x" * 32)
                client.send(frontend.sasl_response(b"c=" + base64.b64encode(binding) + b"," + nonce + proof))
                answer = client.receive()
            return said + [answer.fields.get(name) for name in "CMD"]

    certificate = hashlib.sha256(ssl.PEM_cert_to_DER_cert(server[0].read_text())).digest()
    for case in [
        (plus, b"p=tls-server-end-point,,n=,r=abc", b"p=tls-server-end-point,," + certificate),  # a wrong password
        (plus, b"p=tls-server-end-point,,n=,r=abc", b"p=tls-server-end-point,,other"),
        (plus, b"p=tls-server-end-point,,n=,r=abc", b"n,,"),
        (plus, b"p=tls-unique,,n=,r=abc", b""),
        (plus, b"p,,n=,r=abc", b""),
        (plus, b"n,,n=,r=abc", b""),
        (plus, b"y,,n=,r=abc", b""),
        (bare, b"y,,n=,r=abc", b""),
        (bare, b"n,,n=,r=abc", b"n,,"),
        (bare, b"n,,n=,r=abc", b"y,,"),
        (bare, b"p=tls-server-end-point,,n=,r=abc", b""),
    ]:
        assert judge(balancer, *case) == judge(encrypted_oracle, *case), case


def test_logins_bound_to_the_certificate(module_balancer, authority, session_directory, dbname):
    """libpq does it by itself where it is offered: SCRAM-SHA-256-PLUS."""
    alone = Authority(session_directory.make("tls"), kind="ED25519")  # of such a signature there is no hash to use
    pairs = {"ED25519": (alone.certificate, alone.key)}
    for kind in ("P-384", "RSA:2048"):
        pairs[kind] = authority.sign("server", kind.replace(":", "-"), kind)
    for kind, (certificate, key) in pairs.items():
        balancer = module_balancer(
            ssl="on", ssl_cert=certificate, ssl_key=key, num_init_children=1, **BY_SCRAM
        )
        how = {"dbname": dbname, "password": "app-secret", "sslmode": "require"}
        assert balancer.query("SELECT 1", **how) == [(1,)], kind
        assert balancer.query("SELECT 1", **how, channel_binding="disable") == [(1,)], kind
        if kind == "ED25519":
            with pytest.raises(psycopg.OperationalError, match="did not offer an authentication method that supports channel binding"):
                balancer.query("SELECT 1", **how, channel_binding="require")
        else:
            assert balancer.query("SELECT 1", **how, channel_binding="require") == [(1,)], kind
        balancer.stop()
