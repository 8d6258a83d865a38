"""`pgbalancer passwd` writes a user's line of pool_passwd and leaves the other lines alone."""

import os
import pty
import resource
import subprocess

import pytest

from support.postgres import USERS
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

OTHERS = b"# written by hand\r\nother:TEXTothers: secret \r\n\napplication:md50\n\xff\xfe:TEXTx"


@pytest.fixture
def balancer(make_balancer):
    return make_balancer(start=False, client_auth_method="scram-sha-256")


def passwd(balancer, *arguments, password=b"", **how):
    argv = [balancer.program, "-f", balancer.conf_path, "passwd", *arguments]
    done = subprocess.run(argv, input=password, capture_output=True, timeout=30, **how)
    return done.returncode, (done.stdout + done.stderr).decode()


def test_each_notation_lets_its_user_in(balancer, cluster):
    cluster.make_auth_databases()
    verifier = cluster.primary.scalar("SELECT rolpassword FROM pg_authid WHERE rolname = 'app'")
    balancer.write_conf(client_auth_method="password")
    balancer.start()
    for option, given, database, answers in (
        ("--plain", USERS["app"], "auth_scram", True),
        ("--md5", USERS["app"], "postgres", True),
        ("--scram-sha-256", USERS["app"], "postgres", True),
        ("--scram-sha-256", USERS["app"], "auth_scram", False),
        ("--scram-sha-256", verifier, "auth_scram", True),
    ):
        code, said = passwd(balancer, option, "app", password=given.encode() + b"\n")
        assert code == 0 and USERS["app"] not in said and "$" not in said
        assert ("must have the same verifier" in said) == (option == "--scram-sha-256" and given != verifier)
        reloads = balancer.log_text().count("configuration reloaded")
        balancer.reload()
        await_condition(lambda: balancer.log_text().count("configuration reloaded") > reloads)
        try:
            assert balancer.query("SELECT current_user", dbname=database, password=USERS["app"]) == [("app",)]
            assert answers, option
        except Exception as refusal:
            assert not answers, refusal


def test_other_lines_are_left_alone(balancer):
    for before in (OTHERS, b"\xef\xbb\xbf" + OTHERS):
        balancer.passwd_path.write_bytes(before)
        balancer.passwd_path.chmod(0o640)
        assert passwd(balancer, "--plain", "app", password=b"p: \xc3\xa4'\\ ")[0] == 0
        assert balancer.passwd_path.read_bytes() == before + b"\napp:TEXTp: \xc3\xa4'\\ \n"
        assert passwd(balancer, "--plain", "other", password=b"new\r\n")[0] == 0
        assert balancer.passwd_path.read_bytes() == before.replace(b"others: secret ", b"new") + b"\napp:TEXTp: \xc3\xa4'\\ \n"
        assert balancer.passwd_path.stat().st_mode & 0o777 == 0o640


def test_a_new_file_is_for_the_service_alone(balancer):
    balancer.passwd_path.unlink()
    assert passwd(balancer, "--plain", "--", "-x y", password=b"secret")[0] == 0
    assert balancer.passwd_path.read_bytes() == b"-x y:TEXTsecret\n"
    status = balancer.passwd_path.stat()
    assert status.st_mode & 0o777 == 0o600
    assert status.st_uid == balancer.directory.stat().st_uid


def test_a_link_is_followed(balancer):
    real = balancer.directory / "elsewhere"
    balancer.passwd_path.rename(real)
    balancer.passwd_path.symlink_to(real)
    assert passwd(balancer, "--plain", "app", password=b"secret")[0] == 0
    assert balancer.passwd_path.is_symlink() and real.read_bytes() == b"app:TEXTsecret\n"


@pytest.mark.parametrize(
    "arguments, password, code, reason",
    [
        ((), b"x", 2, "needs a user"),
        (("app", "secret"), b"x", 2, "takes one user"),
        (("--md4", "app"), b"x", 2, "unknown option --md4"),
        (("--md5", "--plain", "app"), b"x", 2, "only one of"),
        (("app",), b"", 1, "empty password"),
        (("app",), b"two\nlines\n", 1, "must not contain a line break"),
        (("app",), b"x" * 100000, 1, "too long"),
        (("a:b",), b"x", 1, "colon"),
        (("#app",), b"x", 1, "begins with #"),
        (("",), b"x", 1, "1 to 63 bytes"),
        (("ä" * 32,), b"x", 1, "1 to 63 bytes"),
        (("twice",), b"x", 1, "is listed twice"),
    ],
)
def test_a_refused_change_leaves_the_file_unchanged(balancer, arguments, password, code, reason):
    before = OTHERS + b"\ntwice:TEXT1\ntwice:TEXT2\n"
    balancer.passwd_path.write_bytes(before)
    assert passwd(balancer, *arguments, password=password)[0] == code
    assert reason in passwd(balancer, *arguments, password=password)[1]
    assert balancer.passwd_path.read_bytes() == before
    assert not [name for name in os.listdir(balancer.directory) if name.startswith("pool_passwd.")]


def test_a_userlist_of_pgbouncer_is_not_rewritten(balancer):
    before = b'; written by hand\n"app" "old"\n'
    balancer.passwd_path.write_bytes(before)
    code, said = passwd(balancer, "app", password=b"new")
    assert code == 1 and "cannot change a file in pgbouncer's userlist.txt format" in said
    assert balancer.passwd_path.read_bytes() == before


def test_a_failed_write_leaves_the_old_file_whole(balancer):
    def limit_file_size():
        resource.setrlimit(resource.RLIMIT_FSIZE, (10, 10))

    balancer.passwd_path.write_bytes(OTHERS)
    # The command inherits that Python ignores SIGXFSZ, so its write fails as on a full disk.
    code, said = passwd(balancer, "app", password=b"new", preexec_fn=limit_file_size, restore_signals=False)
    assert code == 1 and "File too large" in said
    assert balancer.passwd_path.read_bytes() == OTHERS
    assert not list(balancer.directory.glob("pool_passwd.*"))


def test_passwd_fails_if_pool_passwd_is_not_set(balancer):
    balancer.write_conf(pool_passwd=None, client_auth_method="trust")
    assert passwd(balancer, "app", password=b"x") == (1, f"pgbalancer: pool_passwd is not set in {balancer.conf_path}\n")


@pytest.mark.parametrize("typed, code", [(("secret", "secret"), 0), (("secret", "other"), 1)])
def test_the_password_prompt_does_not_echo(balancer, typed, code):
    before = balancer.passwd_path.read_bytes()
    pid, terminal = pty.fork()
    if pid == 0:
        os.execv(balancer.program, ["pgbalancer", "-f", str(balancer.conf_path), "passwd", "--plain", "app"])
    shown = b""
    for password in typed:
        while not shown.endswith(b": "):
            shown += os.read(terminal, 1000)
        os.write(terminal, password.encode() + b"\n")
        shown += b"\n"
    try:
        while part := os.read(terminal, 1000):
            shown += part
    except OSError:  # how a terminal ends on Linux
        pass
    os.close(terminal)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == code, shown
    assert b"secret" not in shown and b"other" not in shown
    assert balancer.passwd_path.read_bytes() == (b"app:TEXTsecret\n" if code == 0 else before)


def test_concurrent_changes_lose_no_line(balancer):
    argv = [balancer.program, "-f", balancer.conf_path, "passwd", "--plain"]
    running = [subprocess.Popen([*argv, f"user{n}"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) for n in range(20)]
    for process in running:
        process.stdin.write(b"secret\n")
        process.stdin.close()
    assert [process.wait(30) for process in running] == [0] * 20
    assert sorted(balancer.passwd_path.read_text().split()) == sorted(f"user{n}:TEXTsecret" for n in range(20))
