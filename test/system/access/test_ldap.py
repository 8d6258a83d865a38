"""Method ldap of pool_hba.conf, with a real directory. PostgreSQL gets the same rules."""

import os
import threading
from contextlib import contextmanager

import pytest

from support import frontend as fe
from support import processes
from support.authority import Authority
from support.directory import ADMIN, ADMIN_PASSWORD, ROOT_DN, Directory, SilentServer, person, unit
from support.logins import login_outcome
from support.ports import free_port
from support.postgres import HOST
from support.raw_client import RawClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PASSWORDS = {"alice": "her own", "Doe, John": "pässword", "sub": "below", "twice": "hers alone", "renamed": "x" * 200}
STRANGE = ["a*", "alice)(uid=*", "al\\69ce", "alice/", "alice,ou=people", "nobody", "cn=alice"]


@pytest.fixture(scope="module")
def folder(session_directory):
    return session_directory.make("ldap")


@pytest.fixture(scope="module")
def authority(folder):
    return Authority(folder)


@pytest.fixture(scope="module")
def directory(session_directory, authority):
    entries = [unit("people"), unit("others")]
    entries += [person(name.replace(",", "\\,"), password) for name, password in PASSWORDS.items() if name not in ("sub", "renamed")]
    entries += [person("twice", "two", "others"), person("x17", PASSWORDS["renamed"], mail="renamed@example.net")]
    entries += [unit("deep,ou=people").replace("ou: deep,ou=people", "ou: deep"), person("sub", PASSWORDS["sub"], "deep,ou=people")]
    made = Directory(session_directory, entries, authority.sign("directory"))
    yield made
    made.stop()


@pytest.fixture(scope="module")
def roles(cluster):
    names = [*PASSWORDS, *STRANGE]
    for name in names:
        cluster.primary.query(f'CREATE ROLE "{name}" LOGIN')
    yield
    for name in names:
        cluster.primary.query(f'DROP ROLE "{name}"')


@contextmanager
def server_rules(server, lines):
    """Before the others in the server's pg_hba.conf."""
    path = server.data / "pg_hba.conf"
    before = path.read_text()
    path.write_text("".join(line + "\n" for line in ["host in_force all all reject", *lines]) + before)

    def rejects():
        return "rejects" in login_outcome(server, "app", "", "in_force")

    try:
        server.reload()
        await_condition(rejects, what="the rules are in force")
        yield
    finally:
        path.write_text(before)
        server.reload()
        await_condition(lambda: not rejects(), what="the old rules are in force")


def rule(options, database="all", connection="host"):
    return f"{connection} {database} all all ldap {options}"


def prefix(port, host=HOST):
    return f'ldapserver="{host}" ldapport={port} ldapprefix="uid=" ldapsuffix=",ou=people,{ROOT_DN}"'


@pytest.fixture
def by_ldap(make_balancer, folder, directory, roles):
    """by_ldap(lines, **settings): a pgbalancer with these rules."""

    def make(lines, name="pool_hba.conf", **settings):
        path = folder / name
        path.write_text("".join(line + "\n" for line in lines))
        return make_balancer(**{"enable_pool_hba": "on", "pool_hba_file": path} | settings)

    return make


def test_the_same_rules_admit_the_same_users_as_postgresql(cluster, by_ldap, directory):
    """Each rule names a missing database: that error shows that pgbalancer and the server both accepted the login."""
    server = f"ldapserver={HOST} ldapport={directory.port}"
    url = f"ldap://{HOST}:{directory.port}"
    bound = f'ldapbinddn="{ADMIN}" ldapbindpasswd="{ADMIN_PASSWORD}"'
    options = [
        prefix(directory.port),
        f'{server} ldapprefix="uid=" ldapsuffix=" , ou=people, {ROOT_DN}"',
        f'{server} ldapsuffix=",ou=people,{ROOT_DN}"',
        f'{server} ldapbasedn="{ROOT_DN}"',
        f'{server} ldapbasedn="ou=people,{ROOT_DN}" {bound}',
        f'{server} ldapbasedn="{ROOT_DN}" ldapbinddn="{ADMIN}" ldapbindpasswd=wrong',
        f'{server} ldapbasedn="{ROOT_DN}" ldapsearchattribute=cn',
        f'{server} ldapbasedn="{ROOT_DN}" ldapsearchfilter="(|(uid=$username)(mail=$username@example.net))"',
        f'{server} ldapbasedn="{ROOT_DN}" ldapsearchfilter="((broken"',
        f'{server} ldapbasedn="ou=nowhere,{ROOT_DN}"',
        f'ldapurl="{url}/{ROOT_DN}?uid?sub"',
        f'ldapurl="{url}/ou=people,{ROOT_DN}?uid?one"',
        f'ldapurl="{url}/ou=people,{ROOT_DN}?uid?one" {bound}',
        f'ldapurl="{url}/ou=people,{ROOT_DN}?uid"',
        f'ldapurl="{url}/{ROOT_DN}??sub?(uid=$username)"',
        f'ldapserver="{HOST} {HOST}" ldapport={directory.port} ldapbasedn="{ROOT_DN}"',
        f'ldapserver={HOST} ldapport={free_port()} ldapbasedn="{ROOT_DN}"',
        f'{server} ldaptls=1 ldapbasedn="{ROOT_DN}"',  # its certificate's authority is not known
    ]
    lines = [rule(text, f"ldap{number}") for number, text in enumerate(options)]
    with server_rules(cluster.primary, lines):
        balancer = by_ldap(lines)
        let_in = 0
        for number, text in enumerate(options):
            logins = [(name, PASSWORDS[name]) for name in ("alice", "sub", "twice")]
            if number in (0, 3, 7):
                logins += [*PASSWORDS.items(), ("alice", "wrong"), *((name, "her own") for name in STRANGE)]
            for name, password in logins:
                login = name, password, f"ldap{number}"
                through = login_outcome(balancer, *login)
                # PostgreSQL puts a name into the directory's as it is: there it may be another one, or none.
                is_one_value = "ldapsuffix" in text and name in ("Doe, John", "al\\69ce")
                assert is_one_value or through == login_outcome(cluster.primary, *login), (text, login)
                let_in += "does not exist" in through
        assert let_in > 20
        assert "LDAP authentication failed" in login_outcome(balancer, "al\\69ce", "her own", "ldap0")
    log = balancer.log_text()
    assert 'LDAP user "twice" is not unique' in log and "invalid character in user name" in log
    for secret in (*PASSWORDS.values(), ADMIN_PASSWORD):
        assert secret not in log.replace("(uid=sub)", "")


def test_a_user_name_is_escaped_and_an_empty_password_is_refused(by_ldap, directory):
    balancer = by_ldap([rule(prefix(directory.port))])
    assert login_outcome(balancer, "Doe, John", PASSWORDS["Doe, John"]) == "Doe, John"
    with RawClient(balancer) as client:
        client.send(fe.startup({"user": "alice", "database": "postgres"}))
        assert client.receive().payload == b"\0\0\0\3"
        client.send(fe.message(b"p", b"\0"))
        assert client.receive().fields["M"] == "empty password returned by client"


def test_an_entry_without_a_name_is_not_tried_as_an_anonymous_login(by_ldap, directory):
    """The search finds the directory's root entry, whose distinguished name is empty."""
    balancer = by_ldap([rule(f'ldapurl="ldap://{HOST}:{directory.port}/?objectClass?base"')])
    assert login_outcome(balancer, "top", "any") == 'LDAP authentication failed for user "top"'
    assert "the user name or password is empty" in balancer.log_text()


def test_wrong_auth_ldap_options_admit_nobody(make_balancer):
    balancer = make_balancer(client_auth_method="trust")
    balancer.write_conf(client_auth_method="ldap", auth_ldap_options=f"ldapserver={HOST}")
    reason = 'auth_ldap_options: authentication method "ldap" requires argument'
    for command in ("check", "reload"):
        failed = balancer.command(command)
        assert failed.returncode == 2 and reason in failed.stderr, failed
    await_condition(lambda: "no pool_hba.conf entry" in login_outcome(balancer, "app", "app-secret"), what="the login is refused")
    balancer.stop()
    with pytest.raises(RuntimeError, match=reason):
        balancer.start()


def authentications(balancer):
    """The processes that ask for somebody."""
    authenticator = [pid for pid in processes.children(balancer.pid) if "authenticator" in processes.command_line(pid)]
    return authenticator, [child for pid in authenticator for child in processes.children(pid)]


@pytest.fixture
def silent():
    server = SilentServer()
    yield server
    server.stop()


def begin_login(target, user, password, dbname):
    """A client that has sent its password."""
    client = RawClient(target)
    client.send(fe.startup({"user": user, "database": dbname}))
    assert client.receive().payload == b"\0\0\0\3"
    client.send(fe.password(password))
    return client


def test_the_proven_password_opens_server_connections(cluster, by_ldap, directory, dbname):
    """With any method that the server asks for, and for later connections too."""
    cluster.make_auth_databases()
    cluster.primary.query("ALTER ROLE alice PASSWORD 'her own'")
    balancer = by_ldap([rule(prefix(directory.port))], max_pool=2)
    for database in ("auth_scram", "auth_md5", "auth_password"):
        assert login_outcome(balancer, "alice", PASSWORDS["alice"], database) == "alice"
    with server_rules(cluster.primary, [rule(prefix(directory.port), dbname)]):
        with balancer.connect(user="alice", password=PASSWORDS["alice"], dbname=dbname) as client:
            first = client.execute("SELECT pg_backend_pid()").fetchone()
            cluster.primary.terminate("pid = %s", first)
            assert client.execute("SELECT pg_backend_pid()").fetchone() != first
    # Who has an entry in pool_passwd gets to the servers by that.
    cluster.primary.query("ALTER ROLE alice PASSWORD 'the server''s'")
    balancer.write_secrets(["alice:TEXTthe server's"])
    balancer.reload()
    await_condition(lambda: login_outcome(balancer, "alice", PASSWORDS["alice"], "auth_scram") == "alice", what="pool_passwd is read")
    cluster.primary.query("ALTER ROLE alice PASSWORD NULL")


def test_a_changed_password_counts_at_once(by_ldap, directory):
    balancer = by_ldap([rule(prefix(directory.port))])
    assert login_outcome(balancer, "alice", PASSWORDS["alice"]) == "alice"
    directory.change_password("alice", "changed")
    try:
        assert "LDAP authentication failed" in login_outcome(balancer, "alice", PASSWORDS["alice"])
        assert login_outcome(balancer, "alice", "changed") == "alice"
    finally:
        directory.change_password("alice", PASSWORDS["alice"])


def test_a_directory_that_hangs_delays_no_other_login(by_ldap, directory, silent):
    lines = [rule(prefix(silent.port), "hangs"), "host all app all trust", rule(prefix(directory.port))]
    balancer = by_ldap(lines, num_init_children=1)
    waiting = [begin_login(balancer, "alice", "her own", "hangs") for _ in range(40)]
    await_condition(lambda: len(authentications(balancer)[1]) == 16, what="so many are asked for at once")
    assert login_outcome(balancer, "alice", PASSWORDS["alice"]) == "alice"
    assert login_outcome(balancer, "app", "") == "app"
    assert all(client.is_silent(0.001) for client in waiting), "the other logins still wait"
    for client in waiting:
        client.close()
    await_condition(lambda: not authentications(balancer)[1], what="nothing is left of them")


def test_a_full_queue_refuses_at_once(by_ldap, silent):
    patient = {"LDAPTIMEOUT": "50"}  # however long it takes to get so many clients here
    balancer = by_ldap([rule(prefix(silent.port))], num_init_children=1, environment=patient)
    waiting = [begin_login(balancer, "alice", "her own", "hangs") for _ in range(16 + 256)]
    with begin_login(balancer, "alice", "her own", "hangs") as client:
        refused = client.receive()
        assert (refused.sqlstate, refused.fields["M"]) == ("53300", "too many logins are waiting for a password check")
    for client in waiting:
        client.close()


def test_a_lost_directory_fails_the_login_unless_another_answers(by_ldap, directory, silent):
    """One directory closes during a request, one is silent while another answers, and one stays silent."""
    second = SilentServer("127.0.0.2", directory.port)
    lines = [
        rule(prefix(silent.port), "dies"),
        rule(prefix(directory.port, f"127.0.0.2 {HOST}"), "postgres"),
        rule(prefix(directory.port, "127.0.0.2"), "silent"),
    ]
    balancer = by_ldap(lines, authentication_timeout="3s")
    try:
        with begin_login(balancer, "alice", "her own", "dies") as client:
            silent.accept().close()
            assert client.receive().fields["M"] == 'LDAP authentication failed for user "alice"'
        assert "Can't contact LDAP server" in balancer.log_text()
        assert login_outcome(balancer, "alice", PASSWORDS["alice"]) == "alice"
        assert "LDAP authentication failed" in login_outcome(balancer, "alice", PASSWORDS["alice"], "silent")
        assert "127.0.0.2" in balancer.log_text()
    finally:
        second.stop()


def test_a_check_that_outlasts_its_time_limit_fails_the_login(by_ldap, silent):
    """The LDAP library would wait longer than the worker does."""
    lines = [rule(prefix(silent.port)), "host all all all trust"]
    balancer = by_ldap(lines, authentication_timeout="1s", environment={"LDAPTIMEOUT": "50"})

    def times_out():
        """On a busy machine, authentication_timeout can end the login first."""
        assert login_outcome(balancer, "app", "app-secret") != "app"
        return f'timed out waiting for LDAP server "{HOST}", port {silent.port}' in balancer.log_text()

    await_condition(times_out, 30, "the worker gives up the check")


def test_a_killed_authenticator_process_fails_only_its_own_login(by_ldap, directory, silent):
    balancer = by_ldap([rule(prefix(silent.port), "hangs"), rule(prefix(directory.port))])
    with begin_login(balancer, "alice", "her own", "hangs") as first, begin_login(balancer, "alice", "her own", "hangs") as second:
        connections = [silent.accept(), silent.accept()]
        [authenticator], asking = authentications(balancer)
        os.kill(asking[0], 9)
        await_condition(lambda: "PAM passwords exited without an answer" in balancer.log_text(), what="one is told")
        os.kill(authenticator, 9)
        await_condition(lambda: authentications(balancer)[0] not in ([], [authenticator]), what="there is another")
        assert login_outcome(balancer, "alice", PASSWORDS["alice"]) == "alice"
        assert processes.is_alive(asking[1])
        for connection in connections:
            connection.close()
        for client in (first, second):
            assert "LDAP authentication failed" in client.receive().fields["M"]


def test_a_login_in_progress_keeps_its_rule_across_a_reload(by_ldap, directory, folder):
    """A reload also adds the first ldap rule."""
    balancer = by_ldap(["host all app all trust"], "changes.conf")
    assert authentications(balancer) == ([], [])
    path = folder / "changes.conf"

    def reload(lines):
        count = balancer.log_text().count("configuration reloaded")
        path.write_text("\n".join(lines) + "\n")
        balancer.reload()
        await_condition(lambda: balancer.log_text().count("configuration reloaded") > count, what="reloaded")

    reload([rule(prefix(directory.port))])
    assert login_outcome(balancer, "alice", PASSWORDS["alice"]) == "alice"
    with RawClient(balancer) as client:
        client.send(fe.startup({"user": "alice", "database": "postgres"}))
        assert client.receive().payload == b"\0\0\0\3"
        reload([rule(prefix(free_port()))])
        client.send(fe.password(PASSWORDS["alice"]))
        assert client.receive().payload == b"\0\0\0\0"
    assert "LDAP authentication failed" in login_outcome(balancer, "alice", PASSWORDS["alice"])


def test_ldaps_and_starttls_verify_the_certificate(by_ldap, directory, authority):
    """By the settings of ldap.conf, or its environment variables."""
    searched = f'ldapbasedn="{ROOT_DN}"'
    lines = [
        rule(f"ldapserver={HOST} ldapport={directory.tls_port} ldapscheme=ldaps {searched}", "postgres"),
        rule(f'ldapurl="ldaps://{HOST}:{directory.tls_port}/{ROOT_DN}?uid?sub"', "auth_scram"),
        rule(f"ldapserver={HOST} ldapport={directory.port} ldaptls=1 {searched}"),
    ]
    trusting = by_ldap(lines, environment={"LDAPTLS_CACERT": str(authority.certificate)})
    doubting = by_ldap(lines)
    for database in ("postgres", "auth_scram", "template1"):
        assert "LDAP authentication failed" not in login_outcome(trusting, "alice", PASSWORDS["alice"], database)
        assert "LDAP authentication failed" in login_outcome(trusting, "alice", "wrong", database)
        assert "LDAP authentication failed" in login_outcome(doubting, "alice", PASSWORDS["alice"], database)


def test_concurrent_logins_get_their_own_verdicts(by_ldap, directory):
    balancer = by_ldap([rule(f'ldapserver={HOST} ldapport={directory.port} ldapbasedn="{ROOT_DN}"')])
    heard = []

    def log_in(password):
        heard.append((password, login_outcome(balancer, "alice", password)))

    threads = [threading.Thread(target=log_in, args=(PASSWORDS["alice"] if i % 2 else "wrong",)) for i in range(60)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(heard) == 60
    wrong = [(password, said) for password, said in heard if (said == "alice") != (password == PASSWORDS["alice"])]
    assert not wrong, f"{wrong}\n{balancer.log_text()}"


def test_a_login_ends_if_a_server_connection_is_idle(cluster, by_ldap, directory):
    """The second client's startup settings are new to the pool, and an idle connection already has them."""
    balancer = by_ldap([rule(prefix(directory.port))], num_init_children=1, min_pool_size=2)
    assert login_outcome(balancer, "alice", PASSWORDS["alice"], application_name="first") == "alice"
    idle = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'alice' AND state = 'idle'"
    await_condition(lambda: cluster.primary.query(idle) == [(2,)], what="the pool has its minimum")
    assert login_outcome(balancer, "alice", PASSWORDS["alice"]) == "alice"
    assert "invalid value" in login_outcome(balancer, "alice", PASSWORDS["alice"], options="-c work_mem=much")


def test_hba_test_masks_ldapbindpasswd(by_ldap, directory, folder):
    searched = f'ldapserver={HOST} ldapbasedn="{ROOT_DN}" ldapbinddn="{ADMIN}"'
    balancer = by_ldap([rule(f'{searched} ldapbindpasswd="a b",c #d')], "shown.conf", start=False)
    path = folder / "shown.conf"
    path.write_text(rule(f'{searched} ldapbindpasswd="s3 cr3t"#1 ldapport=1389') + "\n")
    tested = balancer.command("hba-test", "alice", "postgres", HOST)
    assert tested.returncode == 0 and "method: ldap" in tested.stdout, tested.stderr
    assert "ldapbindpasswd=***" in tested.stdout and "cr3t" not in tested.stdout
    path.write_text("host all all all ldap ldapserver=a\n")
    for command in (["check"], ["hba-test", "alice", "postgres", HOST]):
        failed = balancer.command(*command)
        assert failed.returncode == 2 and f'{path}:1: authentication method "ldap" requires argument' in failed.stderr
