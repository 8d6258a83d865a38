"""TLS towards servers: each sslmode and the check of certificates, for all of pgbalancer's connections."""

import re
import shutil
import threading

import psycopg
import pytest

from support import frontend as fe
from support.authority import Authority
from support.balancer import PgBalancer
from support.raw_client import RawClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ENCRYPTED = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"


@pytest.fixture
def make(session_directory, server):
    made = []

    def start(**settings):
        made.append(PgBalancer(session_directory, server.cluster, **settings))
        return made[-1]

    yield start
    for balancer in made:
        balancer.stop()


@pytest.mark.parametrize(
    ("mode", "record", "encrypted"),
    [
        ("disable", "host", False),
        ("allow", "host", False),
        ("allow", "hostssl", True),
        ("prefer", "host", True),
        ("prefer", "hostnossl", False),
        ("require", "host", True),
    ],
)
def test_each_sslmode_applies_to_all_connections(make, server, mode, record, encrypted):
    server.let_in(record)
    balancer = make(backend_sslmode=mode)
    assert balancer.query(ENCRYPTED) == [(encrypted,)]
    # Health checks and the like, too. Those of the test before may take a moment to go.
    everybody = "SELECT DISTINCT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE client_addr IS NOT NULL"
    by_socket = {"host": str(server.primary.socket_directory)}
    await_condition(lambda: server.primary.query(everybody, **by_socket) == [(encrypted,)], 5, "all do the same")


def test_the_servers_refusal_reaches_the_client(make, server):
    balancer = make(backend_sslmode="require")
    server.let_in("hostnossl")
    with pytest.raises(psycopg.OperationalError, match="no pg_hba.conf entry .* SSL encryption"):
        balancer.query("SELECT 1")


def reconfigure(balancer, **settings) -> None:
    balancer.write_conf(**settings)
    assert balancer.command("reload").returncode == 0


def test_the_servers_certificate_is_verified(make, server):
    """As libpq verifies it, with the same messages."""
    server.let_in("hostssl")
    ours = server.authority.certificate
    stranger = Authority(server.directory, "stranger").certificate
    balancer = make(backend_sslmode="verify-full", backend_ssl_ca_cert=ours)
    assert balancer.query(ENCRYPTED) == [(True,)]
    reconfigure(balancer, backend_ssl_ca_cert=stranger)
    with pytest.raises(psycopg.OperationalError, match="SSL error: certificate verify failed"):
        balancer.query("SELECT 1", dbname="template1")
    # The certificate has the address only.
    reconfigure(balancer, backend_ssl_ca_cert=ours, backend_hostname0="localhost")
    await_condition(lambda: "does not match host name \"localhost\"" in balancer.log_text(), 5, "the health check says so")
    reconfigure(balancer, backend_sslmode="verify-ca")
    assert balancer.query(ENCRYPTED) == [(True,)]


def test_pgbalancer_presents_its_certificate_and_keeps_it_after_a_bad_reload(make, server):
    server.let_in("hostssl clientcert=verify-full")
    certificate, key = server.authority.sign("app")
    balancer = make(backend_sslmode="require", backend_ssl_cert=certificate, backend_ssl_key=key, health_check_user="app")
    assert balancer.query("SELECT client_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()", user="app") == [("/CN=app",)]
    key.write_text("no key")
    key.chmod(0o600)
    assert "app.key: could not load the private key" in balancer.command("check").stderr
    assert balancer.command("reload").returncode != 0
    assert balancer.query("SELECT 1", user="app", dbname="template1") == [(1,)]  # with what was loaded before


@pytest.mark.parametrize("trusts_server", [True, False])
def test_auth_query_uses_the_certificates_in_the_home_directory(make, server, tmp_path, trusts_server):
    server.let_in("hostssl")
    files = tmp_path / ".postgresql"
    files.mkdir()
    balancer = make(backend_sslmode="require", environment={"HOME": str(tmp_path)}, secrets=[], client_auth_method="password",
                    connect_timeout=None if trusts_server else "1s", auth_user="postgres",
                    auth_query="SELECT $1::text, client_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
    certificate, key = server.authority.sign("postgres")
    shutil.copy(key, files / "postgresql.key")
    shutil.copy(certificate, files / "postgresql.crt")
    shutil.copy((server.authority if trusts_server else Authority(server.directory, "foreign")).certificate, files / "root.crt")
    with RawClient(balancer) as client:
        client.send(fe.startup({"user": "app", "database": "postgres"}), fe.password("/CN=postgres"))
        if trusts_server:
            client.receive_ready()
        else:
            assert client.receive_to_end()[-1].kind == b"E"
            assert re.search("auth_query.*certificate verify failed", balancer.log_text())


def test_large_transfers_arrive_whole_in_both_directions(make, server):
    server.let_in("hostssl")
    balancer = make(backend_sslmode="require")
    with balancer.connect() as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TEMP TABLE t (n int, pad text)")
        with cursor.copy("COPY t FROM STDIN") as copy:
            for n in range(20000):
                copy.write_row((n, "x" * 500))
        cursor.execute("SELECT n, pad FROM t")
        rows = cursor.fetchall()
        assert len(rows) == 20000 and {pad for _, pad in rows} == {"x" * 500}
        with cursor.copy("COPY t TO STDOUT") as copy:
            assert sum(len(block) for block in copy) > 10_000_000


def test_a_cancel_request_is_encrypted(make, server):
    server.let_in("hostssl")
    balancer = make(backend_sslmode="require")
    with balancer.connect() as connection:
        asking = threading.Thread(target=await_condition, args=(lambda: sleeps(server) and (connection.cancel() or True), 10))
        asking.start()
        with pytest.raises(psycopg.errors.QueryCanceled):
            connection.execute("SELECT pg_sleep(60)")
        asking.join()


def sleeps(server) -> bool:
    running = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(60)' AND state = 'active'"
    return server.primary.scalar(running, host=str(server.primary.socket_directory)) == 1
