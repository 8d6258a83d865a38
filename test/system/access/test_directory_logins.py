"""Logins by LDAP and PAM: a name gets in by one spelling only, and a directory that is silent amid TLS is given up."""

import contextlib
import socket
import subprocess
import threading
from pathlib import Path

import psycopg
import pytest

from support.directory import ROOT_DN, Directory, SilentServer, person, unit
from support.name_server import may_mount, with_files
from support.paths import pgbalancer_binary
from support.postgres import HOST

pytestmark = pytest.mark.pooler_only

PASSWORD = "the same for all"
FULL_WIDTH_ANNA = "\uff41nna"


@pytest.fixture(scope="module")
def directory(session_directory, authority):
    people = [person("anna", PASSWORD), person("Bob", PASSWORD), person("x17", PASSWORD, mail="Carol@Example.NET")]
    made = Directory(session_directory, [unit("people"), *people], authority.sign("directory"))
    yield made
    made.stop()


@pytest.fixture
def with_rules(make_balancer, session_directory):
    def make(lines, **settings):
        path = session_directory.make("rules") / "pool_hba.conf"
        path.write_text("".join(line + "\n" for line in lines))
        return make_balancer(enable_pool_hba="on", pool_hba_file=path, login_failure_delay=0, **settings)

    return make


def gets_in(balancer, user, dbname="postgres"):
    try:
        return balancer.query("SELECT 1", user=user, password=PASSWORD, dbname=dbname) == [(1,)]
    except psycopg.OperationalError:
        return False


@pytest.mark.parametrize(
    "how",
    [
        f'ldapprefix="uid=" ldapsuffix=",ou=people,{ROOT_DN}"',
        f'ldapbasedn="{ROOT_DN}"',
        f'ldapbasedn="{ROOT_DN}" ldapsearchfilter="(|(uid=$username)(mail=$username@example.net))"',
    ],
    ids=["bind", "search", "filter"],
)
def test_a_mapped_user_is_spelled_as_in_the_directory(with_rules, directory, how):
    """PostgreSQL refuses the other spellings because it has no such roles."""
    lines = ["host all anna all reject", f"host all all all ldap ldapserver={HOST} ldapport={directory.port} {how}"]
    balancer = with_rules(lines, server_user_map="postgres:BOB:app, postgres:all:app")
    names = ["anna", "Anna", "ANNA", "anna ", " anna", FULL_WIDTH_ANNA, "Bob", "bob", "Bob ", "BOB", "Carol", "carol"]
    expected = ["Bob", "BOB"] + (["Carol"] if "mail" in how else [])  # the map names BOB itself
    assert [name for name in names if gets_in(balancer, name)] == expected
    assert 'name is spelled "anna"' in balancer.log_text()


def element(tag, content):
    """A short element in BER, the encoding of LDAP's messages."""
    return bytes([tag, len(content)]) + content


def accept_and_name_the_account(server, code, identity):
    """Accepts a bind, and answers "Who am I?" (RFC 4532) with this result code and identity."""
    client = server.accept()
    for number, tag, result, more in [(1, 0x61, 0, b""), (2, 0x78, code, element(0x8B, identity))]:
        client.recv(1000)
        response = element(0x0A, bytes([result])) + element(0x04, b"") * 2 + more
        client.sendall(element(0x30, element(0x02, bytes([number])) + element(tag, response)))


def test_a_mapped_user_of_active_directory_is_spelled_as_its_account(with_rules):
    """Active Directory takes user@domain instead of a distinguished name, in any case."""
    success, busy, unwilling = 0, 51, 53
    with contextlib.ExitStack() as stack:
        server = SilentServer()
        stack.callback(server.stop)
        rule = f'host all all all ldap ldapserver={HOST} ldapport={server.port} ldapsuffix="@example.net"'
        balancer = with_rules([rule], server_user_map="all:app")
        for user, code, identity, refusal in [
            ("Bob", success, b"u:EXAMPLE\\Bob", None),
            ("Bob", success, b"u:Bob", None),
            ("bob", success, b"u:EXAMPLE\\Bob", 'name is spelled "Bob"'),
            ("Bob", success, b"dn:Bob", "could not confirm the spelling"),
            ("Bob", unwilling, b"u:Bob", "could not confirm the spelling"),
            ("bob", busy, b"", "could not look up how the user name is spelled"),
        ]:
            logged = len(balancer.log_text())
            answering = threading.Thread(target=accept_and_name_the_account, args=(server, code, identity))
            answering.start()
            assert gets_in(balancer, user) == (refusal is None), (user, code, identity)
            answering.join()
            assert refusal is None or refusal in balancer.log_text()[logged:]


def test_a_role_may_be_spelled_otherwise(cluster, with_rules, directory):
    """As with PostgreSQL, where a user that is not mapped needs a role of exactly that name."""
    balancer = with_rules([f'host all all all ldap ldapserver={HOST} ldapport={directory.port} ldapbasedn="{ROOT_DN}"'])
    cluster.primary.query('CREATE ROLE "Anna" LOGIN')
    try:
        assert [name for name in ("anna", "Anna") if gets_in(balancer, name)] == ["Anna"]
    finally:
        cluster.primary.query('DROP ROLE "Anna"')


@pytest.mark.skipif(not may_mount(), reason="takes the right to mount")
def test_a_mapped_user_of_pam_has_one_spelling(with_rules, session_directory):
    """The module takes any name, as one that asks a directory takes any case."""
    folder = session_directory.make("pam")
    module = folder / "module.so"
    source = Path(__file__).parents[2] / "support" / "pam_module.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", module, source, "-lpam"], check=True)
    (folder / "postgresql").write_text(f"auth required {module}\naccount required {module}\n")
    (folder / "corrects").write_text(f"auth required {module} user=Carol\naccount required {module}\n")
    accounts = Path("/etc/passwd").read_text() + "Bob:x:54321:54321::/nonexistent:/bin/false\n"
    program, _ = with_files(session_directory, pgbalancer_binary(), **{"pam.d": folder, "passwd": accounts})
    lines = ["host all anna all reject", "host template1 all all pam pamservice=corrects", "host all all all pam"]
    balancer = with_rules(lines, server_user_map="all:app", program=program)
    names = ["anna", "Anna", "anna ", FULL_WIDTH_ANNA, "Bob", "carol"]
    assert [name for name in names if gets_in(balancer, name)] == ["Bob", "carol"]
    assert not gets_in(balancer, "carol", "template1")
    assert 'name is spelled "Carol"' in balancer.log_text()


def agree_to_start_tls(server):
    """Answers the first request with success (RFC 4511, ExtendedResponse), and nothing after that."""
    with contextlib.suppress(socket.timeout):
        client = server.accept()
        client.recv(1000)
        client.sendall(bytes.fromhex("300c 020101 7807 0a0100 0400 0400"))


@pytest.mark.parametrize("option", ["ldapscheme=ldaps", "ldaptls=1"])
def test_a_server_that_is_silent_in_the_handshake_is_given_up(with_rules, directory, authority, option):
    port = directory.port if option == "ldaptls=1" else directory.tls_port
    rule = f'host all all all ldap ldapserver="127.0.0.2 {HOST}" ldapport={port} {option} ldapbasedn="{ROOT_DN}"'
    environment = {"LDAPTLS_CACERT": str(authority.certificate), "LDAPNETWORK_TIMEOUT": "2"}
    balancer = with_rules([rule], server_user_map="all:app", environment=environment)
    silent = SilentServer("127.0.0.2", port)
    answering = threading.Thread(target=agree_to_start_tls if option == "ldaptls=1" else None, args=(silent,))
    answering.start()
    try:
        assert gets_in(balancer, "anna")
    finally:
        answering.join()
        silent.stop()
