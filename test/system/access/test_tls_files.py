"""Certificate and key files: their formats, invalid files, renewal, and client certificates."""

import datetime
import subprocess

import psycopg
import pytest

from support.authority import Authority, openssl
from support.rest_client import RestClient, Scrape
from support.waiting import await_condition
from support.without_x25519 import without_x25519

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def directory(session_directory):
    return session_directory.make("tls")


@pytest.fixture
def authority(directory):
    return Authority(directory)


def test_chains_windows_files_and_encrypted_keys_are_read(make_balancer, directory, authority, dbname):
    """A chain whose root alone the client knows, saved on Windows, and an encrypted key."""
    between = Authority(directory, "between", signed_by=authority)
    certificate, key = between.sign("server")
    text = certificate.read_text() + between.certificate.read_text()
    certificate.write_bytes(b"\xef\xbb\xbf" + ("Subject: server\n" + text).replace("\n", "\r\n").encode())
    openssl("pkcs8", "-topk8", "-in", key, "-out", f"{key}.new", "-passout", "pass:it's 100% secret")
    key.write_bytes((directory / "server.key.new").read_bytes())
    (directory / "phrase").write_text("it's 100% secret\r\n")
    command = f"test '%p' = 'Enter PEM pass phrase:' && printf '%%s' \"$(cat {directory}/phrase)\""
    balancer = make_balancer(ssl="require", ssl_cert=certificate, ssl_key=key, ssl_passphrase_command=command)
    strict = {"dbname": dbname, "sslmode": "verify-full", "sslrootcert": authority.certificate}
    assert balancer.query("SELECT 1", **strict) == [(1,)]
    assert balancer.command("check").returncode == 0
    # The next certificate's key has the same passphrase.
    again, new_key = between.sign("server", "again")
    openssl("ec", "-aes256", "-in", new_key, "-out", key, "-passout", "pass:it's 100% secret")
    certificate.write_text(again.read_text() + between.certificate.read_text())
    assert balancer.command("reload").returncode == 0
    assert balancer.query("SELECT 1", **strict) == [(1,)]
    for worker in balancer.worker_pids():
        assert b"100% secret" not in open(f"/proc/{worker}/cmdline", "rb").read()
    assert "100% secret" not in balancer.log_text()


def test_the_default_curves_need_no_x25519(make_balancer, directory, authority, dbname):
    certificate, key = authority.sign("server")
    balancer = make_balancer(ssl="require", ssl_cert=certificate, ssl_key=key, environment=without_x25519(directory))
    assert balancer.query("SELECT 1", dbname=dbname, sslmode="require") == [(1,)]
    balancer.write_conf(ssl_ecdh_curve="X25519")
    assert 'ssl_ecdh_curve: "X25519" is not a valid value' in balancer.command("check").stderr


def serial_of(balancer):
    shown = subprocess.run(
        ["openssl", "s_client", "-starttls", "postgres", "-connect", f"{balancer.host}:{balancer.port}"],
        input=b"", capture_output=True, timeout=10, check=False,
    ).stdout  # fmt: skip
    return subprocess.run(["openssl", "x509", "-noout", "-serial"], input=shown, capture_output=True, check=True).stdout


def test_a_reload_applies_only_a_valid_new_certificate(make_balancer, directory, authority, dbname):
    certificate, key = authority.sign("server")
    balancer = make_balancer(ssl="on", ssl_cert=certificate, ssl_key=key)
    first = serial_of(balancer)
    with balancer.connect(dbname=dbname, sslmode="require") as connection:
        good = certificate.read_bytes(), key.read_bytes()

        def tries(text, secret, complaint):
            certificate.write_bytes(text)
            key.write_bytes(secret)
            done = balancer.command("reload")
            assert complaint in done.stderr, done.stderr
            await_condition(lambda: balancer.log_text().count(complaint) >= 3, what=complaint)  # the supervisor and two workers
            assert serial_of(balancer) == first

        other, other_key = authority.sign("server", "other")
        old, old_key = authority.sign("server", "old", days=("20200101000000Z", "20210101000000Z"))
        tries(good[0], other_key.read_bytes(), f"{key}: the private key does not match the certificate")
        tries(b"", good[1], f"{certificate}: could not load the certificate")
        key.chmod(0o644)
        tries(other.read_bytes(), other_key.read_bytes(), f"{key}: private key file has group or world access")
        key.chmod(0o600)
        certificate.write_bytes(old.read_bytes())
        key.write_bytes(old_key.read_bytes())
        assert "the certificate expired on 2021-01-01T00:00:00Z" in balancer.command("reload").stderr
        await_condition(lambda: balancer.log_text().count("the previous certificate stays in use") == 2)
        assert serial_of(balancer) == first

        certificate.write_bytes(other.read_bytes())
        key.write_bytes(other_key.read_bytes())
        assert balancer.command("reload").returncode == 0
        await_condition(lambda: serial_of(balancer) != first, what="the new certificate is shown")
        assert connection.execute("SELECT 1").fetchone() == (1,), "who was connected goes on"


def test_unusable_files_prevent_the_start(make_balancer, directory, authority):
    certificate, key = authority.sign("server")
    openssl("pkcs8", "-topk8", "-in", key, "-out", directory / "locked", "-passout", "pass:secret")
    (directory / "locked").chmod(0o600)
    balancer = make_balancer(start=False)
    bare = dict(balancer.settings)
    for settings, complaint in [
        ({"ssl_key": None}, "ssl is on but ssl_key is not set"),
        ({"ssl_key": directory / "none"}, "none: No such file or directory"),
        ({"ssl_key": directory / "locked"}, "locked: the private key is encrypted, but no passphrase was given"),
        ({"ssl_key": directory / "locked", "ssl_passphrase_command": "echo wrong"}, "locked: the passphrase is wrong"),
        ({"ssl_key": directory / "locked", "ssl_passphrase_command": "exit 3"}, "ssl_passphrase_command failed with exit code 3"),
        ({"ssl_ca_cert": key}, "server.key: could not load certificates"),
        ({"ssl_ca_cert": certificate, "ssl_crl_file": certificate}, "server.crt: could not load revocation lists"),
        ({"ssl_ciphers": "NONE"}, 'ssl_ciphers: "NONE" is not a valid value'),
        ({"ssl_tls13_ciphers": "AES"}, 'ssl_tls13_ciphers: "AES" is not a valid value'),
        ({"ssl_ecdh_curve": "P-1"}, 'ssl_ecdh_curve: "P-1" is not a valid value'),
        ({"ssl_dh_params_file": certificate}, "server.crt: could not load DH parameters"),
        ({"ssl": "verify-ca"}, "ssl is verify-ca but ssl_ca_cert is not set"),
    ]:
        balancer.settings = dict(bare)
        balancer.write_conf(**{"ssl": "on", "ssl_cert": certificate, "ssl_key": key} | settings)
        checked = balancer.command("check")
        assert checked.returncode == 2 and complaint in checked.stderr, (settings, checked.stderr)
    balancer.settings = bare
    balancer.write_conf(ssl="on", ssl_cert=certificate, ssl_key=directory / "locked")
    balancer.launch()
    assert balancer.wait() == 2 and "no passphrase was given" in balancer.log_text()


def test_tls_and_client_certificates_are_required_as_configured(make_balancer, directory, authority, dbname):
    certificate, key = authority.sign("server")
    stranger = Authority(directory, "stranger").sign("eve")
    alice, mallory = authority.sign("alice"), authority.sign("mallory")
    settings = {"ssl_cert": certificate, "ssl_key": key, "ssl_ca_cert": authority.certificate, "ssl_crl_file": authority.revoke(mallory[0])}
    balancer = make_balancer(ssl="require", **settings)

    def outcome(pair=None, **parameters):
        shown = {"sslcert": pair[0], "sslkey": pair[1]} if pair else {}
        try:
            return balancer.query("SELECT 1", **{"dbname": dbname, "sslmode": "require"} | shown | parameters)[0][0]
        except psycopg.OperationalError as error:
            return str(error)

    assert outcome() == outcome(stranger) == outcome(mallory) == outcome(alice) == outcome(sslmode="allow") == 1
    assert "connection requires SSL encryption" in outcome(sslmode="disable")
    assert outcome(sslmode="disable", host=balancer.socket_directory) == 1
    balancer.write_conf(ssl="verify-ca")
    assert balancer.command("reload").returncode == 0
    await_condition(lambda: "certificate" in str(outcome()))
    assert outcome(alice) == 1
    assert "unknown ca" in outcome(stranger) and "revoked" in outcome(mallory)
    # The client is told first.
    await_condition(lambda: "could not accept SSL connection: certificate verify failed: certificate revoked" in balancer.log_text())
    assert "connection requires SSL encryption" in outcome(sslmode="disable")


def test_rules_tell_encrypted_clients_from_plain_ones(make_balancer, directory, authority, dbname):
    certificate, key = authority.sign("server")
    app, other = authority.sign("app"), authority.sign("other")
    rules = directory / "pool_hba.conf"
    rules.write_text("local all all trust\nhostssl all app all cert\nhostnossl all other all trust\n")
    balancer = make_balancer(
        ssl="on", ssl_cert=certificate, ssl_key=key, ssl_ca_cert=authority.certificate, enable_pool_hba="on", pool_hba_file=rules
    )
    with pytest.raises(psycopg.OperationalError, match='host "127.0.0.1", user "app", database ".*", no encryption'):
        balancer.query("SELECT 1", dbname=dbname, sslmode="disable")
    with pytest.raises(psycopg.OperationalError, match='host "127.0.0.1", user "other", database ".*", SSL encryption'):
        balancer.query("SELECT 1", dbname=dbname, user="other", sslmode="require")
    assert balancer.query("SELECT 1", dbname=dbname, user="other", sslmode="prefer") == [(1,)]
    assert balancer.query("SELECT 1", dbname=dbname, sslmode="require", sslcert=app[0], sslkey=app[1]) == [(1,)]
    with pytest.raises(psycopg.OperationalError, match='certificate authentication failed for user "app"'):
        balancer.query("SELECT 1", dbname=dbname, sslmode="require", sslcert=other[0], sslkey=other[1])


def test_certificate_expiry_and_tls_clients_are_reported(make_balancer, authority, dbname):
    today = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
    end = today + datetime.timedelta(days=1)
    days = tuple(f"{day:%Y%m%d%H%M%S}Z" for day in (today - datetime.timedelta(days=10), end))
    certificate, key = authority.sign("server", days=days)
    balancer = make_balancer(ssl="on", ssl_cert=certificate, ssl_key=key, pool_mode="session")
    await_condition(lambda: f"the certificate expires on {end:%Y-%m-%dT%H:%M:%S}Z" in balancer.log_text())
    with balancer.connect(dbname=dbname, sslmode="require") as connection:
        connection.execute("SELECT 1")
        metrics = Scrape(RestClient(balancer.rest_port)).samples
        assert metrics["pgbalancer_tls_certificate_expires_seconds"] == end.timestamp()
        assert metrics["pgbalancer_tls_clients"] == 1
        assert metrics['pgbalancer_tls_handshakes_total{result="success"}'] > 0
        shown = [row["client_encryption"] for row in balancer.show("POOL_PROCESSES") if row["status"] == "pinned"]
        [terms] = set(shown)  # libpq asks for TLS by itself
        assert terms.removesuffix(", ktls") == "protocol=TLSv1.3, cipher=TLS_AES_256_GCM_SHA384, bits=256"
        processes = RestClient(balancer.rest_port).get("/api/v1/pool/processes").json["processes"]
        pools = [pool for process in processes for pool in process["pools"] if pool["state"] == "pinned"]
        assert {pool["client_encryption"] for pool in pools} == set(shown)
