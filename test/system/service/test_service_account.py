"""pgbalancer_user: root starts pgbalancer, which then runs as that account, with keys that only root can read."""

import os
import pwd
import socket

import pytest

from support import processes
from support.authority import Authority
from support.encrypted_server import EncryptedServer
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.skipif(os.geteuid() != 0, reason="only root can start it for another account")]

ACCOUNT = "nobody"
DO_NOT_RESTART = 2


def rights_of(pid):
    """Its user ids, and what it may do beyond them."""
    with open(f"/proc/{pid}/status") as status:
        fields = dict(line.rstrip("\n").split(":\t", 1) for line in status)
    return set(fields["Uid"].split("\t")), int(fields["CapPrm"], 16), int(fields["CapEff"], 16)


def free_low_port():
    for port in range(600, 1024):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
                return port
            except OSError:
                continue
    raise AssertionError("no port below 1024 is free")


@pytest.fixture
def make_service(make_balancer, session_directory):
    """Its files lie where only root may write, but for what it makes itself."""

    def make(**settings):
        state = session_directory.make("state")
        return make_balancer(
            **{"pgbalancer_user": ACCOUNT, "work_dir": state / "work", "unix_socket_directories": None, "start": False} | settings
        )

    return make


def test_pgbalancer_serves_as_the_named_account(make_service, session_directory, dbname):
    directory = session_directory.make("tls")
    authority = Authority(directory)
    certificate, key = authority.sign("server")
    balancer = make_service(ssl="on", ssl_cert=certificate, ssl_key=key, rest_api_ssl_cert=certificate, rest_api_ssl_key=key)
    balancer.passwd_path.chmod(0o644)
    balancer.port = free_low_port()
    run = balancer.directory / "run"
    balancer.pid_path = run / "pgbalancer.pid"
    balancer.write_conf(port=balancer.port, pid_file_name=balancer.pid_path, unix_socket_directories=run)
    balancer.socket_directory = run
    balancer.start()
    account = pwd.getpwnam(ACCOUNT)
    assert key.stat().st_uid == 0 and key.stat().st_mode & 0o077 == 0
    strict = {"dbname": dbname, "sslmode": "verify-full", "sslrootcert": authority.certificate}
    assert balancer.query("SELECT 1", **strict) == [(1,)]

    everybody = {str(account.pw_uid)}
    ids, permitted, effective = rights_of(balancer.pid)
    read_any_file = 1 << 2
    assert ids == everybody and permitted & read_any_file and not effective & read_any_file
    for child in processes.children(balancer.pid):
        assert rights_of(child) == (everybody, 0, 0), child
    assert {path.stat().st_uid for path in (run, balancer.pid_path, balancer.settings["work_dir"])} == {account.pw_uid}

    # The key is renewed, and a worker that comes later knows it, too.
    again, new_key = authority.sign("server", "again")
    certificate.write_bytes(again.read_bytes())
    key.write_bytes(new_key.read_bytes())
    assert balancer.command("reload").returncode == 0
    assert "Permission denied" not in balancer.log_text()
    old = balancer.worker_pids()
    for pid in old:
        os.kill(pid, 9)
    await_condition(lambda: len(balancer.worker_pids()) == len(old) and not set(old) & set(balancer.worker_pids()))
    assert balancer.query("SELECT 1", **strict) == [(1,)]
    assert balancer.command("check").returncode == 0
    assert balancer.command("status").returncode == 0
    assert balancer.stop() == 0
    assert not balancer.pid_path.exists()


def test_the_key_for_servers_may_be_readable_only_by_root(make_service, session_directory):
    """Health checks use libpq, which opens the file itself."""
    server = EncryptedServer(session_directory)
    try:
        server.let_in("hostssl clientcert=verify-full")
        certificate, key = server.authority.sign("app")
        sockets = session_directory.make("sockets")
        os.chown(sockets, pwd.getpwnam(ACCOUNT).pw_uid, -1)
        balancer = make_service(
            backends=[(server.primary.host, server.primary.port)], backend_sslmode="require", backend_ssl_cert=certificate,
            backend_ssl_key=key, health_check_user="app", health_check_password=None, unix_socket_directories=sockets,
        )  # fmt: skip
        balancer.pid_path = balancer.settings["work_dir"] / "pid"
        balancer.write_conf(pid_file_name=balancer.pid_path)
        balancer.passwd_path.chmod(0o644)
        balancer.start()
        who = balancer.query("SELECT client_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()", user="app", dbname="app")
        assert who == [("/CN=app",)]
        again, new_key = server.authority.sign("app", "again")
        certificate.write_bytes(again.read_bytes())
        key.write_bytes(new_key.read_bytes())
        assert balancer.command("reload").returncode == 0
        balancer.command("ctl", "reconnect")
        assert balancer.query("SELECT 1", user="app", dbname="app") == [(1,)]
        assert " is down" not in balancer.log_text() and "is refused" not in balancer.log_text()
    finally:
        server.cluster.stop()


def refusal(balancer):
    done = balancer.command("-n")
    assert done.returncode == DO_NOT_RESTART, done.stderr
    return done.stderr


def test_files_that_the_account_cannot_use_prevent_the_start(make_service):
    balancer = make_service()
    assert f'that account cannot read "{balancer.passwd_path}"' in refusal(balancer)
    balancer.passwd_path.chmod(0o644)
    work_dir = balancer.settings["work_dir"]
    os.chown(work_dir, 0, -1)
    assert f'"{work_dir}" is not accessible to that account; run: chown -R {ACCOUNT}: {work_dir}' in refusal(balancer)
    os.chown(work_dir, pwd.getpwnam(ACCOUNT).pw_uid, -1)
    state = work_dir / "pgbalancer.state"
    state.touch(0o600)
    assert f'"{state}" is not accessible to that account' in refusal(balancer)
    state.unlink()
    balancer.conf_path.chmod(0o600)
    assert f'that account cannot read "{balancer.conf_path}"' in refusal(balancer)
    balancer.write_conf(pgbalancer_user="no-such-account")
    assert "pgbalancer_user = no-such-account: there is no such account" in refusal(balancer)


def test_check_reads_files_as_the_owner_of_work_dir(make_service):
    """A service manager starts pgbalancer, and pgbalancer_user is not set."""
    balancer = make_service(pgbalancer_user=None)
    work_dir = balancer.settings["work_dir"]
    work_dir.mkdir()
    assert balancer.command("check").returncode == 0
    os.chown(work_dir, pwd.getpwnam(ACCOUNT).pw_uid, -1)
    checked = balancer.command("check")
    assert checked.returncode == DO_NOT_RESTART and str(balancer.passwd_path) in checked.stderr
    balancer.passwd_path.chmod(0o644)
    assert balancer.command("check").returncode == 0


def test_check_needs_no_right_to_the_parent_of_a_work_dir_that_exists(make_service, session_directory):
    parent = session_directory.make("roots")
    os.chown(parent, 0, 0)
    parent.chmod(0o755)
    (parent / "work").mkdir()
    os.chown(parent / "work", pwd.getpwnam(ACCOUNT).pw_uid, -1)
    balancer = make_service(pgbalancer_user=None, work_dir=parent / "work")
    balancer.passwd_path.chmod(0o644)
    checked = balancer.command("check")
    assert checked.returncode == 0 and f'"{parent}"' not in checked.stdout + checked.stderr


@pytest.mark.parametrize("prefix", ["", "rest_api_", "backend_"])
def test_check_finds_a_key_that_the_owner_of_work_dir_cannot_read(make_service, session_directory, prefix):
    """Only a pgbalancer that root starts can read root's keys."""
    certificate, key = Authority(session_directory.make("tls")).sign("server")
    used = {"": {"ssl": "on"}, "backend_": {"backend_sslmode": "require"}}.get(prefix, {})
    balancer = make_service(pgbalancer_user=None, **used, **{f"{prefix}ssl_cert": certificate, f"{prefix}ssl_key": key})
    balancer.passwd_path.chmod(0o644)
    account = pwd.getpwnam(ACCOUNT).pw_uid
    balancer.settings["work_dir"].mkdir()
    os.chown(balancer.settings["work_dir"], account, -1)
    checked = balancer.command("check")
    assert checked.returncode == DO_NOT_RESTART and str(key) in checked.stderr
    os.chown(key, account, -1)
    assert balancer.command("check").returncode == 0
    balancer.conf_path.chmod(0o600)
    assert f'cannot read "{balancer.conf_path}"' in balancer.command("check").stderr


def test_check_as_root_logs_in_as_the_service_does(make_service, session_directory, monkeypatch):
    """libpq looks for certificates in the home directory, and takes defaults from the environment."""
    server = EncryptedServer(session_directory)
    try:
        server.let_in("hostssl")
        home = session_directory.make("home")
        (home / ".postgresql").mkdir()
        Authority(session_directory.make("other")).certificate.rename(home / ".postgresql/root.crt")
        monkeypatch.setenv("HOME", str(home))
        monkeypatch.setenv("PGCHANNELBINDING", "require")
        balancer = make_service(pgbalancer_user=None, backends=[(server.primary.host, server.primary.port)], backend_sslmode="require")
        balancer.passwd_path.chmod(0o644)
        balancer.settings["work_dir"].mkdir()
        os.chown(balancer.settings["work_dir"], pwd.getpwnam(ACCOUNT).pw_uid, -1)
        for mode in 0o700, 0o755:
            home.chmod(mode)
            checked = balancer.command("check", "--online")
            assert checked.returncode == 0 and ": works" in checked.stdout, checked.stderr
    finally:
        server.cluster.stop()
