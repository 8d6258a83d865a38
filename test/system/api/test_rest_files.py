"""Certificate, users and keys of the REST API: a file that cannot be used is refused where it can be, and never stops SQL."""

import os
import signal
import ssl

import pytest

from support import processes
from support.credentials import SECRET, bearer, make_certificate, token, verifier
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def directory(session_directory):
    return session_directory.make("files")


@pytest.fixture
def users(directory):
    path = directory / "users"
    path.write_text(f"chief:admin:{verifier('rule')}\n")
    return path


@pytest.fixture
def guarded(make_balancer, users):
    return make_balancer(rest_api_auth="on", rest_api_secret_key=SECRET, rest_api_users_file=users)


def log_in(rest) -> int:
    return rest.post("/api/v1/auth/login", {"username": "chief", "password": "rule"}).status


def is_served(rest) -> bool:
    """If not, this is told at once: TimeoutError otherwise."""
    try:
        return rest.request("GET", "/api/v1/health", timeout=3).status == 200
    except TimeoutError:
        raise
    except (AssertionError, OSError):
        return False


def test_a_change_to_a_file_of_no_use_is_refused(guarded, directory):
    rest = RestClient(guarded.rest_port, headers=bearer(token()))
    certificate, _ = make_certificate(directory, "one")
    _, other_key = make_certificate(directory, "other")
    (directory / "weak").write_text("# verifiers of pg_authid\nold:viewer:md5" + "0" * 32 + "\n")
    (directory / "twice").write_text(f"chief:viewer:{verifier('rule')}\nchief:admin:{verifier('rule')}\n")
    (directory / "spaced").write_text(f"the chief:admin:{verifier('rule')}\n")
    before = rest.get("/api/v1/config").json
    for change, reason in [
        ({"rest_api_users_file": "/etc/passwd"}, "/etc/passwd:1: "),
        ({"rest_api_users_file": f"{directory}/none"}, f'cannot read "{directory}/none"'),
        ({"rest_api_users_file": f"{directory}/weak"}, f"{directory}/weak:2: user old needs a SCRAM-SHA-256 verifier"),
        ({"rest_api_users_file": f"{directory}/twice"}, f"{directory}/twice:2: duplicate name"),
        ({"rest_api_users_file": f"{directory}/spaced"}, f"{directory}/spaced:1: a name may contain only letters"),
        ({"rest_api_keys_file": f"{directory}/twice"}, f"{directory}/twice:2: duplicate name"),
        ({"rest_api_keys_file": f"{directory}/spaced"}, f"{directory}/spaced:1: a name may contain only letters"),
        ({"rest_api_keys_file": "/etc/passwd"}, "/etc/passwd:1: "),
        ({"rest_api_ssl_cert": "/etc/passwd", "rest_api_ssl_key": str(other_key)}, "/etc/passwd: could not load the certificate"),
        ({"rest_api_ssl_cert": str(certificate), "rest_api_ssl_key": str(other_key)}, f"{other_key}: the private key does not match the certificate"),
        ({"enable_pool_hba": True, "pool_hba_file": "/etc/passwd"}, "/etc/passwd:1: "),
    ]:
        answer = rest.request("PATCH", "/api/v1/config", change | {"log_connections": True})
        assert answer.status == 400 and reason in answer.json["error"], answer.text
    assert rest.get("/api/v1/config").json == before
    assert log_in(rest) == 200


def test_a_change_of_keys_does_not_overwrite_an_edited_file(make_balancer, directory):
    keys = directory / "keys"
    balancer = make_balancer(rest_api_auth="on", rest_api_secret_key=SECRET, rest_api_keys_file=keys)
    rest = RestClient(balancer.rest_port, headers=bearer(token()))
    assert rest.post("/api/v1/auth/keys", {"name": "first", "role": "viewer"}).status == 200
    edited = keys.read_text().replace("first:", "second:")
    keys.write_text(edited)
    refused = rest.post("/api/v1/auth/keys", {"name": "second", "role": "admin"})
    assert refused.status == 503 and "was added to rest_api_keys_file after the last reload" in refused.json["error"]
    assert keys.read_text() == edited
    keys.write_text(edited * 2)
    for refused in rest.post("/api/v1/auth/keys", {"name": "third", "role": "admin"}), rest.request("DELETE", "/api/v1/auth/keys/first"):
        assert refused.status == 503 and "duplicate name" in refused.json["error"]
    assert keys.read_text() == edited * 2


def test_check_finds_them(guarded, users):
    assert guarded.command("check").returncode == 0
    users.write_text(users.read_text() + "keeper:oprator:x\n")
    checked = guarded.command("check")
    assert checked.returncode == 2 and f"{users}:2: the role must be" in checked.stderr


def test_a_reload_says_what_was_not_taken_over(guarded, users):
    rest = RestClient(guarded.rest_port, headers=bearer(token()))
    good = users.read_text()
    users.write_text("chief\n")
    guarded.write_conf(query_wait_timeout="11s")
    answer = rest.post("/api/v1/control/reload")
    assert answer.status == 400 and answer.json["error"].startswith(f"{users}:1: expected name:role:secret;")
    assert guarded.command("reload").returncode == 2
    assert '"value":"11s"' in rest.get("/api/v1/config").text.replace(" ", ""), "all else is in force"
    assert log_in(rest) == 200, "and so are the former users"
    users.write_text("\ufeff" + good, encoding="utf-8")  # as some editors save it
    assert rest.post("/api/v1/control/reload").status == log_in(rest) == 200


def test_sql_is_served_without_a_certificate(make_balancer, directory, dbname):
    certificate, key = make_certificate(directory, "one")
    good = certificate.read_bytes()
    certificate.write_text("junk\n")
    balancer = make_balancer(rest_api_ssl_cert=certificate, rest_api_ssl_key=key)
    assert balancer.query("SELECT 1", dbname=dbname) == [(1,)]
    assert f"{certificate}: could not load the certificate" in balancer.log_text()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    rest = RestClient(balancer.rest_port, tls=tls)
    assert not is_served(rest) and not is_served(RestClient(balancer.rest_port))
    certificate.write_bytes(good)
    await_condition(lambda: is_served(rest), 10, "it is found corrected")
    plain = RestClient(balancer.rest_port).get("/api/v1/health")
    assert plain.status == 400 and "https://" in plain.json["error"]

    certificate.write_text("junk\n")
    [child] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]
    os.kill(child, signal.SIGKILL)
    await_condition(lambda: balancer.log_text().count("could not load the certificate") > 1, 10, "its successor looks, too")
    assert not is_served(rest) and balancer.query("SELECT 1", dbname=dbname) == [(1,)]
    certificate.write_bytes(good)
    assert balancer.command("reload").returncode == 0
    await_condition(lambda: is_served(rest), 10, "it is served again")


def test_health_is_told_without_users(make_balancer, users):
    """Whoever watches over the service must not end it for this."""
    good = users.read_text()
    users.write_text("junk\n")
    balancer = make_balancer(rest_api_auth="on", rest_api_secret_key=SECRET, rest_api_users_file=users)
    rest = RestClient(balancer.rest_port)
    assert rest.get("/api/v1/health/live").status == 200
    assert rest.get("/api/v1/nodes").status == log_in(rest) == 401
    users.write_text(good)
    await_condition(lambda: log_in(rest) == 200, 20, "they are found corrected")
