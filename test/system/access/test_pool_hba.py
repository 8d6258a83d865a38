"""pool_hba.conf is compared with pg_hba.conf: PostgreSQL gets the same text, and both must decide alike."""

import getpass
import os
import random
import re
import shutil
import struct
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.name_server import NameServer, may_mount, with_files
from support.paths import pgbalancer_binary, postgres_major
from support.postgres import HOST
from support.raw_client import RawClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

# What PostgreSQL takes from a version on, so that it can be asked only then.
SINCE_16 = postgres_major() >= 16


@pytest.fixture(scope="module")
def folder(session_directory):
    return session_directory.make("hba")


@contextmanager
def hba_of(server, text):
    """`text` is the server's pg_hba.conf meanwhile; its pg_hba_file_rules reads that without a reload."""
    path = server.data / "pg_hba.conf"
    before = path.read_bytes()
    path.write_bytes(text)
    try:
        yield path
    finally:
        path.write_bytes(before)


LINES = r"""
local all all trust
local all all peer
local all all ident map=x
host all all 127.0.0.1/32 md5
host all all 127.0.0.1/33 md5
host all all 127.0.0.1 255.255.255.0 md5
host all all 127.0.0.1 md5
host all all 10.1/16 md5
host all all 0/0 md5
host all all 10.0.0.0/8 255.0.0.0 md5
host all all ::1/128 md5
host all all ::1/129 md5
host all all fe80::1%lo/64 md5
host all all samenet,samehost md5
host all all samenet md5 extra
host "a b",c,"d" e,f all scram-sha-256 # comment
host "a""b" "c d e all md5
host a all all "md5
host all,all all all md5,md5
host,local all all all md5
"host" all all all "md5"
hots all all all md5
host all all
host all
host
host all all all
host all all all sha
host all all all reject
host all all all cert
host all all all peer
host all all all md5 map=x
host all all all md5 x=y
host all all all md5 clientcert=verify-ca
host all all all ldap ldapserver=a ldapprefix=b ldapbasedn=c
host all all all ldap ldapserver=a
host all all all ldap ldapserver=a ldapport=none ldapprefix=b
host all all all ldap ldapurl="http://a/b"
host all all all ldap ldapurl="ldap://a"
host all all all ldap ldapurl="ldap://a/"
host all all all ldap ldapurl="ldap://a" ldapprefix=b
host all all all ldap ldapurl="ldap://a/" ldapprefix=b
host all all all ldap ldapurl="ldap://a/dc=b" ldapprefix=b
host all all all ldap ldapurl="ldap://a/dc=b?uid?sub"
host all all all ldap ldapurl="ldap://a/dc=b?uid?below"
host all all all ldap ldapurl="ldap://a/dc=b?uid" ldapsearchfilter=(uid=c)
host all all all ldap ldapurl="ldapi://a/dc=b"
host all all all ldap ldapurl="ldap://a b/dc=b"
host all all all ldap ldapserver="a b" ldapsuffix=c
host all all all ldap ldapserver=a ldapbasedn=dc=b,dc=c
host all all all ldap ldapbasedn="dc=b,dc=c" ldapport=1x
host all all all ldap ldapserver=a ldaptls=2 ldapbindpasswd=d
host all all all md5 ldapserver=a
host all all all md5 pamservice=x
local replication postgres peer
host all @missing all md5
host all all all \
  md5
host all all \
  md5
host all all db.example.org md5
host all all .example.org md5
host all all db.example.org/32 md5
host all all db.example.org 255.0.0.0 md5
host all all 10.0.0.256/32 md5
host samerole,samegroup +staff all md5
host all all all md5 \
# not a comment
"""

LINES_SINCE_16 = r"""
host /^db[0-9]+$ all all md5
host "/^db{1,2}$" all all md5
host all /(a all all md5
host all "/[a" all md5
host all /a** all md5
include missing.conf
include_if_exists missing.conf
include_dir missing.d
include a b
include
"""


def test_the_same_lines_are_invalid_as_in_postgresql(cluster, session_directory, folder):
    """pg_hba_file_rules is the oracle. Valid lines that pgbalancer does not support get another message."""
    text = LINES + (LINES_SINCE_16 if SINCE_16 else "")
    for data in (text.encode(), text.replace("\n", "\r\n").encode()):
        with hba_of(cluster.primary, data):
            rows = cluster.primary.query("SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL")
        (folder / "pool_hba.conf").write_bytes(data)
        balancer = PgBalancer(
            session_directory, cluster, start=False, enable_pool_hba="on", pool_hba_file=folder / "pool_hba.conf"
        )
        checked = balancer.command("check")
        errors = re.findall(r"^\S+/pool_hba\.conf:(\d+): (.*)$", checked.stderr, re.MULTILINE)
        ours = {int(line) for line, error in errors if " is not supported" not in error}
        assert ours == {line for line, _ in rows}, f"{rows}\n{checked.stderr}"
        assert checked.returncode == 2


# Decisions

DATABASES = ["d1", "d2", "my db", "all", "u1", "D1", "replication", "a,b"]
USERS = ["u1", "u2", "boss", "U1", "all", "a b", "+u1", "d1", "sameuser"]
PEERS = [None, "127.0.0.1", "127.0.0.2", "127.0.1.3", "127.9.9.9"]
ADDRESSES = [
    "all", "samehost", "samenet", "127.0.0.1/32", "127.0.0.0/24", "127.0.0.3/30", "127.0.0.2 255.255.255.254", "127.0.1.3 255.0.0.255",
    "0.0.0.0/0", "0/0", "::/0", "::1/128", "10.0.0.0/8", "127.1/32",
]  # fmt: skip
METHODS = ["password", "scram-sha-256", "reject"]


def quoted(name: str, dice: random.Random) -> str:
    return f'"{name}"' if re.search(r"[ ,+]", name) or dice.random() < 0.3 else name


@pytest.fixture(scope="module")
def roles(cluster):
    """u1 is of staff; u2, through d1, too; the superuser is not."""
    server = cluster.primary
    server.query("CREATE ROLE staff")
    for name in ("d1", "u1", "u2", "U1"):
        server.query(f'CREATE ROLE "{name}" LOGIN')
    server.query("CREATE ROLE boss SUPERUSER LOGIN")
    server.query("GRANT staff TO u1, d1")
    server.query("GRANT d1 TO u2")
    yield
    server.query('DROP ROLE u1, u2, d1, "U1", boss, staff')


def names(pool: list[str], keywords: list[str], dice: random.Random) -> str:
    patterns = ["/^d", "/1$", '"/^[a-z],?"', "/^(a|u)"] if SINCE_16 else []
    chosen = []
    for _ in range(dice.choice([1, 1, 2, 3])):
        kind = dice.random()
        if kind < 0.3:
            chosen.append(dice.choice(keywords))
        elif kind < 0.5:
            chosen.append(dice.choice(patterns or keywords))
        else:
            chosen.append(quoted(dice.choice(pool), dice))
    return dice.choice([",", ", "]).join(chosen)


def random_rule(dice: random.Random) -> str:
    connection = dice.choice(["local", "host", "host", "host", "hostnossl", "hostnogssenc"])
    databases = names(DATABASES, ["all", "sameuser", "samerole", "replication"], dice)
    fields = [connection, databases, names(USERS, ["all", "+staff", "+d1"], dice)]
    if connection != "local":
        fields.append(dice.choice(ADDRESSES))
    return dice.choice([" ", "\t", "   "]).join([*fields, dice.choice(METHODS)])


def asked_for(target, socket_path: str, peer: str | None, startup: dict) -> str:
    """What a client hears first: what it is to prove itself by, or why it may not try."""
    with RawClient(target if peer else socket_path, source=peer) as client:
        client.send(fe.startup(startup))
        message = client.receive()
        if message.kind == b"R":
            return str(struct.unpack_from("!i", message.payload)[0])
        said = message.fields["M"]
        return "reject" if "rejects" in said else "no rule" if "hba.conf entry" in said else said


@pytest.mark.parametrize("seed", [1, 2, pytest.param(range(3, 20), marks=pytest.mark.long)], ids=str)
def test_rules_decide_as_postgresql_does(cluster, make_balancer, folder, roles, seed):
    server = cluster.primary
    path = folder / "decisions.conf"
    path.write_text("local all all trust\nhost all all all trust\n")
    balancer = make_balancer(enable_pool_hba="on", pool_hba_file=path, num_init_children=1)
    sockets = {target: f"{target.socket_directory}/.s.PGSQL.{target.port}" for target in (server, balancer)}
    for number in [seed] if isinstance(seed, int) else seed:
        dice = random.Random(number)
        # Whoever asks for it knows that these rules are in force.
        rules = [f"host in_force_{number} all all reject", "host postgres postgres 127.0.0.1/32 trust"]
        rules.append("host all health 127.0.0.1/32 trust")  # health may not have asked for the members of roles yet
        rules += [random_rule(dice) for _ in range(12)]
        text = "\n".join(rules) + "\n"
        path.write_text(text)
        with hba_of(server, text.encode()):
            server.reload()
            assert balancer.command("reload").returncode == 0  # its former rules would pass the marker on to the server
            marker = {"user": "x", "database": f"in_force_{number}"}
            for target, socket in sockets.items():
                await_condition(lambda: asked_for(target, socket, HOST, marker) == "reject", what="the rules are in force")
            for _ in range(30):
                peer = dice.choice(PEERS)
                startup = {"user": dice.choice(USERS), "database": dice.choice(DATABASES)}
                if dice.random() < 0.3:
                    startup["replication"] = dice.choice(["true", "database"])
                answers = [asked_for(target, socket, peer, startup) for target, socket in sockets.items()]
                assert answers[0] == answers[1], f"seed {number}, {startup} from {peer}:\n{text}"
    server.reload()
    await_condition(lambda: server.query("SELECT 1", user="app"), what="the old rules are in force")


def test_members_of_roles_are_followed(cluster, make_balancer, folder, roles):
    server = cluster.primary
    path = folder / "members.conf"
    path.write_text("host all +staff all reject\nhost all all all password\n")
    balancer = make_balancer(enable_pool_hba="on", pool_hba_file=path)

    def answer(user: str) -> str:
        return asked_for(balancer, "", HOST, {"user": user, "database": "postgres"})

    assert [answer(user) for user in ("u1", "u2", "staff", "boss")] == ["reject", "reject", "reject", "3"]
    server.query("REVOKE d1 FROM u2")
    await_condition(lambda: answer("u2") == "3", what="u2 is of staff no more")
    server.query("GRANT staff TO boss")
    await_condition(lambda: answer("boss") == "reject", what="the superuser was made one of staff")
    server.query("GRANT d1 TO u2")
    await_condition(lambda: answer("u2") == "reject", what="u2 is of staff again")


def test_a_group_rule_refuses_logins_until_members_are_known(cluster, session_directory, folder):
    """The health check's user may not log in, so the members of staff cannot be read."""
    path = folder / "unknown.conf"
    path.write_text("host all joe all trust\nhost all +staff all reject\nhost all all all trust\n")
    balancer = PgBalancer(
        session_directory, cluster, start=False, enable_pool_hba="on", pool_hba_file=path, health_check_user="nobody_there",
        connect_timeout="1s",
    )  # fmt: skip
    balancer.launch()
    try:
        await_condition(lambda: " is serving on " in balancer.log_text(), what="it serves")
        with RawClient(balancer) as client:
            client.send(fe.startup({"user": "app", "database": "postgres"}))
            assert client.receive().sqlstate == "57P03"
        assert "role memberships are not loaded yet" in balancer.log_text()
        tested = balancer.command("hba-test", "app", "postgres", HOST)
        assert tested.returncode == 2 and "unknown.conf:2: could not read role memberships" in tested.stderr
    finally:
        balancer.stop()


@pytest.mark.skipif(not may_mount(), reason="takes the right to mount")
def test_rules_match_host_names(cluster, session_directory, folder):
    """/etc/hosts first, then the name server; a name must lead back to its address."""
    names = NameServer(**{
        "web.example.org": "127.0.0.3", "3.0.0.127.in-addr.arpa": "web.example.org",
        "bank.example.org": "127.0.0.9", "4.0.0.127.in-addr.arpa": "bank.example.org",
    })  # fmt: skip
    program, _ = with_files(
        session_directory,
        pgbalancer_binary(),
        hosts="127.0.0.1 localhost\n127.0.0.2\tDB.example.org db # a comment\n",
        **{"resolv.conf": f"nameserver {names.address}\n"},
    )
    path = folder / "names.conf"
    path.write_text(
        "host all all localhost scram-sha-256\nhost all all bank.example.org trust\nhost all all db.example.org password\n"
        "host all all .example.org md5\n"
    )
    balancer = PgBalancer(session_directory, cluster, program=program, start=False, enable_pool_hba="on", pool_hba_file=path)
    balancer.launch()
    try:
        await_condition(lambda: " is serving on " in balancer.log_text(), what="it serves")
        startup = {"user": "app", "database": "postgres"}
        expected = {"127.0.0.1": "10", "127.0.0.2": "3", "127.0.0.3": "5", "127.0.0.4": "no rule", "127.0.0.5": "no rule"}
        for _ in range(2):  # the second time it is known
            assert {peer: asked_for(balancer, "", peer, startup) for peer in expected} == expected
        methods = {peer: balancer.command("hba-test", "app", "postgres", peer).stdout.split()[-1] for peer in expected}
        assert methods == {
            "127.0.0.1": "scram-sha-256", "127.0.0.2": "password", "127.0.0.3": "md5", "127.0.0.4": "refused", "127.0.0.5": "refused"
        }  # fmt: skip
    finally:
        balancer.stop()
        names.stop()


def test_hba_test_names_the_line(cluster, session_directory, folder, roles):
    path = folder / "tested.conf"
    path.write_text("local all all peer\n\nhostssl all all all md5 # TLS\nhost d1 +staff 192.0.2.0/24 reject\nhost d1 all all password\n")
    # libpq's own variables are nobody's business when a server is asked for members.
    balancer = PgBalancer(
        session_directory, cluster, start=False, enable_pool_hba="on", pool_hba_file=path, environment={"PGOPTIONS": "-c none=1"}
    )
    for words, code, said in [
        (["u1", "d1", "local"], 0, f"{path}:1: local all all peer\nmethod: peer\n"),
        (["u1", "d1", "192.0.2.1", "ssl"], 0, f"{path}:3: hostssl all all all md5 # TLS\nmethod: md5\n"),
        (["u1", "d1", "192.0.2.1"], 1, f"{path}:4: host d1 +staff 192.0.2.0/24 reject\nmethod: reject\n"),
        (["U1", "d1", "192.0.2.1"], 0, f"{path}:5: host d1 all all password\nmethod: password\n"),
        (["u1", "d2", "192.0.2.1"], 1, f"no line of {path} matches: the client is refused\n"),
        (["u1", "d1", "192.0.2.1", "replication"], 1, f"no line of {path} matches: the client is refused\n"),
        (["u1", "d1"], 2, ""),
        (["u1", "d1", "db.example.org"], 2, ""),
        (["u1", "d1", "local", "ssl"], 2, ""),
    ]:
        tested = balancer.command("hba-test", *words)
        assert (tested.returncode, tested.stdout) == (code, said), tested.stderr
    path.write_text("host all all all gss\n")
    tested = balancer.command("hba-test", "u1", "d1", "local")
    assert tested.returncode == 2 and f"{path}:1: authentication method" in tested.stderr


def test_peer_authentication_follows_its_map(cluster, make_balancer, folder):
    """The account that runs the tests may log in as itself, or as the map says."""
    account = getpass.getuser()
    path = folder / "peer.conf"
    path.write_text("local postgres all peer map=m\nlocal all all peer\n")
    (folder / "pool_ident.conf").write_text(f"m /^({account})$ app\nm {account}x other\n")
    balancer = make_balancer(enable_pool_hba="on", pool_hba_file=path)
    socket = f"{balancer.socket_directory}/.s.PGSQL.{balancer.port}"

    def answer(user: str, database: str) -> str:
        return asked_for(balancer, socket, None, {"user": user, "database": database})

    assert answer("app", "postgres") == "0"
    assert answer("other", "postgres") == 'Peer authentication failed for user "other"'
    assert answer("app", "template1") == 'Peer authentication failed for user "app"'
    assert f'the operating system user is "{account}"' in balancer.log_text()


@pytest.mark.skipif(not may_mount(), reason="takes the right to mount")
def test_peer_authentication_refuses_an_id_without_a_name(make_balancer, session_directory):
    path = session_directory.make("unnamed") / "pool_hba.conf"
    path.write_text("local all all peer map=m\nlocal all all trust\n")
    path.with_name("pool_ident.conf").write_text("m /.* app\n")
    others = [line for line in Path("/etc/passwd").read_text().splitlines(True) if line.split(":")[2] != str(os.geteuid())]
    program, _ = with_files(session_directory, pgbalancer_binary(), passwd="".join(others))
    balancer = make_balancer(enable_pool_hba="on", pool_hba_file=path, program=program)
    socket = f"{balancer.socket_directory}/.s.PGSQL.{balancer.port}"
    assert asked_for(balancer, socket, None, {"user": "app"}) == 'Peer authentication failed for user "app"'
    assert f"/etc/passwd has no user with ID {os.geteuid()}" in balancer.log_text()


def test_a_certificate_rule_without_an_authority_rejects_its_clients(make_balancer, folder, authority):
    path = folder / "no_authority.conf"
    path.write_text("hostssl all app all cert\nhostssl all other all trust clientcert=verify-ca\nhost all all all trust\n")
    certificate, key = authority.sign("server")
    balancer = make_balancer(enable_pool_hba="on", pool_hba_file=path, ssl="on", ssl_cert=certificate, ssl_key=key)
    for line, user in enumerate(["app", "other"], 1):
        certificate, key = authority.sign(user)
        with pytest.raises(psycopg.OperationalError, match="connection requires a valid client certificate"):
            balancer.connect(user=user, dbname="postgres", sslmode="require", sslcert=certificate, sslkey=key)
        assert f"{path}:{line}: this rule rejects every client; set ssl_ca_cert" in balancer.log_text()


@pytest.fixture(scope="module")
def encrypted_primary(cluster, authority):
    """The primary speaks TLS meanwhile, and believes the authority."""
    server = cluster.primary
    certificate, key = authority.sign("server")
    files = {"ssl_cert_file": certificate, "ssl_key_file": key, "ssl_ca_file": authority.certificate}
    for path in files.values():
        copy = server.data / path.name
        shutil.copy(path, copy)
        shutil.chown(copy, "postgres", "postgres")
        copy.chmod(0o600)
    server.set(ssl="on", **{name: path.name for name, path in files.items()})
    server.reload()
    yield server, files
    server.set(ssl="off")
    server.reload()


def test_certificates_decide_as_with_postgresql(encrypted_primary, authority, make_balancer, session_directory):
    server, files = encrypted_primary
    rules = """
hostssl cn all all cert
hostssl dn all all cert clientname=DN map=dn
hostssl map all all cert map=cn
hostssl ca all all trust clientcert=verify-ca
hostssl full all all trust clientcert=verify-full
hostssl any all all trust
host postgres all all trust
local all all trust
"""
    maps = 'cn app other\ndn "/^CN=(.*)$" \\1\n'
    folder = session_directory.make("certificates")
    (folder / "pool_hba.conf").write_text(rules)
    (folder / "pool_ident.conf").write_text(maps)
    (server.data / "pg_ident.conf").write_text(maps)
    balancer = make_balancer(
        enable_pool_hba="on", pool_hba_file=folder / "pool_hba.conf", ssl="on", ssl_cert=files["ssl_cert_file"],
        ssl_key=files["ssl_key_file"], ssl_ca_cert=authority.certificate,
        backends=[(server.socket_directory, server.port)],  # where the same rules ask nothing of pgbalancer
    )  # fmt: skip
    certificate, key = authority.sign("app")

    def outcome(target, database: str, user: str, shown: dict) -> str:
        """That there is no such database is told to who is let in."""
        with pytest.raises(psycopg.OperationalError) as refusal:
            target.connect(dbname=database, user=user, sslmode="require", **shown)
        # With clientcert=verify-full it is the certificate that has failed; PostgreSQL names the method.
        text = str(refusal.value).replace("pool_hba", "pg_hba").replace('"trust" auth', "certificate auth")
        return re.search(r"FATAL:\s+(.*)", text)[1]

    with hba_of(server, rules.encode()):
        server.reload()
        await_condition(lambda: "no pg_hba.conf entry" in outcome(server, "none", "app", {}), what="the rules are in force")
        for database in ("cn", "dn", "map", "ca", "full", "any"):
            for user in ("app", "other"):
                for shown in ({}, {"sslcert": certificate, "sslkey": key}):
                    answers = [outcome(target, database, user, shown) for target in (server, balancer)]
                    assert answers[0] == answers[1], (database, user, shown)
    server.reload()
    await_condition(lambda: server.query("SELECT 1", user="app"), what="the old rules are in force")
