"""bctl and `pgbalancer ctl` on pgbalancer's machine: both take every command, and root and the service's account need no login."""

import json
import os
import pwd
import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from support import processes
from support.bctl import Bctl, Ctl, Done, binary
from support.lab import namespaces
from support.moving_cluster import recovery, restarting
from support.paths import ROOT, pgbalancer_binary
from support.ports import free_port
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can take another account")

DONE, FAILED, USAGE, NO_ANSWER, NOT_ALLOWED, NOT_FOUND, CONFLICT = range(7)
OWN_NAME = pwd.getpwuid(os.geteuid()).pw_name
SERVICE, STRANGER = pwd.getpwnam("nobody"), pwd.getpwnam("daemon")


def local(tool: type[Bctl], balancer, home: Path, **environment: str) -> Bctl:
    return tool(home, "-f", balancer.conf_path, **environment)


def with_logins(directory: Path) -> dict:
    """The REST API as `pgbalancer init` sets it up, but without a user."""
    (directory / "users").touch(0o600)
    files = {"rest_api_users_file": directory / "users", "rest_api_keys_file": directory / "keys"}
    return {"rest_api_auth": "on", "rest_api_secret_key": "0123456789abcdef" * 3} | files


def listed_commands(help_text: str) -> set[str]:
    return set(re.findall(r"(?m)^  ([a-z]+(?: [a-z-]+)?)", help_text))


def run_as(account, program: Path, *arguments) -> Done:
    """Runs the program through a descriptor, because the account may not be able to enter its directory."""
    with open(program, "rb") as file:
        done = subprocess.run(
            [program.name, *map(str, arguments)], executable=f"/proc/self/fd/{file.fileno()}", pass_fds=[file.fileno()],
            user=account.pw_uid, group=account.pw_gid, extra_groups=[], cwd="/", env={"HOME": "/nonexistent"},
            capture_output=True, text=True, timeout=60,
        )  # fmt: skip
    return Done(done.returncode, done.stdout, done.stderr)


# --- One table ---


@pytest.mark.parametrize("tool", [Bctl, Ctl])
def test_every_command_works_in_both_tools(tool, guard, moving, tmp_path):
    settings = recovery(moving) | restarting(moving) | with_logins(tmp_path)
    balancer = guard(**settings, failover_confirm_time="1h", switchover_via_sql="on")
    run, bctl, tried = local(tool, balancer, tmp_path), local(Bctl, balancer, tmp_path), set()

    def do(command: str, *arguments, code: int = DONE, stdin: str = "") -> str:
        done = run(*command.split(), *arguments, stdin=stdin, timeout=120)
        assert done.code == code, (command, done)
        tried.add(command)
        return done.out + done.err

    def node(number: int, field: str) -> str:
        return bctl("nodes", "info", number).record[field]

    def value(name: str) -> str:
        return do("config get", name).splitlines()[0]

    await_condition(lambda: bctl("health").code == DONE and [row[3] for row in bctl("nodes").rows].count("standby") == 2)
    for command in (
        "status", "health", "why", "top", "advise", "nodes list", "pool processes", "pool stats", "routing tables", "watchdog status",
        "watchdog members", "config show", "forecast", "version", "reload", "logrotate", "pool list",
    ):  # fmt: skip
        do(command)
    assert str(moving.nodes[1].port) in do("nodes info", 1)
    do("reconnect", 1)
    do("report", tmp_path / "report")
    assert "use_watchdog is off" in do("watchdog transfer", code=CONFLICT)
    assert "use_watchdog is off" in do("watchdog remove", 1, code=CONFLICT)
    assert "primary_site" in do("site status")
    assert "already" in do("site take-over")
    assert "is not HOST" in do("site follow", "db1:port", code=USAGE)

    do("nodes weight", 1, 3)
    assert float(node(1, "weight")) == 3
    for command, *options in ["nodes detach", "--drain", 30], ["nodes drain"], ["drain"]:
        do(command, 2, *options)
        assert node(2, "status") == "detached"
        do("nodes attach", 2)
        await_condition(lambda: node(2, "status") == "up")

    do("config set", "client_idle_limit", "7s")
    assert value("client_idle_limit") == "7s"
    do("set", "client_idle_limit=800s", "restart_command=echo 'a=b'")
    assert (value("client_idle_limit"), value("restart_command")) == ("800s", "echo 'a=b'")
    do("reset", "client_idle_limit", "restart_command")
    assert value("restart_command") == settings["restart_command"] and value("client_idle_limit") != "800s"

    do("parameters set", "work_mem=5MB")
    assert "5MB" in do("parameters list")
    do("parameters reset", "work_mem")

    do("maintenance", "on")
    do("pause", "--wait", 30)
    assert [bctl("status").record[field] for field in ("maintenance", "pool.paused")] == ["true", "true"]
    do("resume")
    do("maintenance", "off")
    assert [bctl("status").record[field] for field in ("maintenance", "pool.paused")] == ["false", "false"]

    with balancer.connect(dbname="postgres", application_name="doomed"):
        session = do("sessions list", "--application=doomed").split("\t")[0]
        do("sessions cancel", session)
        do("sessions end", session)
        await_condition(lambda: bctl("sessions", "--application=doomed").rows == [])

    for scheduling, command in ("switchover", "schedules delete"), ("promote", "unschedule"):
        do(scheduling, "--at=2099-12-24T03:00:00Z")
        do(command, do("schedules list").split("\t")[0])
        assert bctl("schedules").rows == []
    do("cancel", code=CONFLICT if tool is Bctl else FAILED)
    do("nodes restart", 2, "--timeout", 60)
    do("nodes recover", 2, "--force")
    await_condition(lambda: bctl("health").code == DONE)
    do("nodes promote", 1)
    moving.await_roles("standby", "primary", "standby")
    assert [row[1] for row in bctl("operations").rows] == ["restart", "recovery", "switchover"]
    assert do("operations").count("succeeded") >= 3
    assert "switchover" in do("failovers") and "paused" not in do("failovers") and "paused" in do("events")
    assert ("paused" in do("history")) == (tool is Ctl)

    assert "has taken over" in do("upgrade")
    do("apikey create", "script")
    assert "script" in do("apikey list")
    do("apikey revoke", "script")
    do("user add", "anna", stdin="first\n")
    do("user passwd", "anna", stdin="second\n")
    assert "anna" in do("user list")
    assert "logged in" in do("login", "anna", stdin="second\n")
    do("user remove", "anna")
    do("stop", "fast")
    assert balancer.wait(30) == 0
    assert "not running" in do("why", code=NO_ANSWER)
    assert tried == listed_commands(run("help").out) == listed_commands(bctl("help").out)


def test_one_word_spellings_of_ctl_need_no_rest_api_process(make_balancer, tmp_path):
    balancer = make_balancer()
    ctl = local(Ctl, balancer, tmp_path)
    [api] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]
    os.kill(api, signal.SIGSTOP)
    try:
        for command, heading in {
            "nodes": "node address status role weight timeline lag since remark",
            "history": "number time event node epoch seconds text",
            "operations": "number operation state node began seconds held percent phase outcome",
            "schedules": "number operation node time successor only if",
            "maintenance": "maintenance: off",
            "resume": "not paused",
        }.items():
            assert ctl(command).out.splitlines()[0].split() == heading.split()
        assert [ctl(*words.split()).code for words in ("weight 0 2", "weight 0 -1", "attach 9", "attach x")] == [0, 1, 1, 2]
    finally:
        processes.send_signal(api, signal.SIGCONT)
    assert ctl("nodes", "attach", 9).code == NOT_FOUND
    assert json.loads(ctl("-F", "json", "nodes").out)["nodes"][0]["weight"] == 2
    assert "started" in ctl("-F", "plain", "history").out


def test_pause_fails_if_a_transaction_outlasts_its_wait(make_balancer, tmp_path):
    balancer = make_balancer()
    with balancer.connect(dbname="postgres") as client, client.transaction():
        client.execute("SELECT txid_current()")
        for tool, code in (Bctl, NO_ANSWER), (Ctl, FAILED):
            done = local(tool, balancer, tmp_path)("pause", "--wait", 1)
            assert done.code == code and "still running" in done.err, done


def test_ctl_completes_the_commands_of_bctl(make_balancer):
    line = f"pgbalancer -f {make_balancer().conf_path} ctl nodes info "
    script = f"""
        source {ROOT}/conf/pgbalancer.bash-completion
        PATH={binary().parent}:$PATH COMP_LINE={line!r} COMP_POINT={len(line)} COMP_WORDS=({line} "") COMP_CWORD=6
        _pgbalancer; echo "${{COMPREPLY[0]}}"
    """
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, timeout=60)
    assert (done.stdout, done.stderr) == ("0\n", "")


# --- Who needs no login ---


def test_only_the_private_socket_needs_no_login(make_balancer, tmp_path):
    balancer = make_balancer(**with_logins(tmp_path), rest_api_rate_limit=1, rest_api_allowlist="127.0.0.1/32")
    assert RestClient(balancer.rest_port).get("/api/v1/nodes").status == 401
    assert Bctl(tmp_path, f"--url=unix:{balancer.directory}/.s.PGBALANCER.{balancer.rest_port}")("nodes").code == NOT_ALLOWED
    bctl = local(Bctl, balancer, tmp_path, BCTL_TOKEN="for-another-pgbalancer")
    assert [bctl("resume").code for _ in range(10)] == [DONE] * 10
    assert f"audit: account {OWN_NAME} (admin) from [local], account {os.geteuid()}: POST /api/v1/control/resume" in balancer.log_text()
    assert bctl("-p", balancer.rest_port, "nodes").code == USAGE
    assert local(Ctl, balancer, tmp_path)("-p", balancer.rest_port, "resume").code == USAGE


@needs_root
def test_root_and_the_service_account_need_no_login_and_others_are_refused(make_balancer, session_directory, tmp_path):
    work = session_directory.make("state") / "work"
    settings = {"pgbalancer_user": SERVICE.pw_name, "work_dir": work, "pid_file_name": work / "pid", "unix_socket_directories": None}
    balancer = make_balancer(**settings, start=False)
    balancer.passwd_path.chmod(0o644)
    balancer.directory.chmod(0o755)
    balancer.start()
    resume = "-f", balancer.conf_path, "resume"
    assert Bctl(tmp_path)(*resume).code == run_as(SERVICE, binary(), *resume).code == DONE
    assert re.findall(r"audit: account (\w+) ", balancer.log_text()) == ["root", SERVICE.pw_name]

    path = work / "pgbalancer.api"
    work.chmod(0o755)
    assert path.stat().st_mode & 0o777 == 0o600
    refused = run_as(STRANGER, binary(), *resume)
    assert refused.code == NOT_ALLOWED and "only root and the account that runs pgbalancer" in refused.err, refused
    assert run_as(STRANGER, pgbalancer_binary(), "-f", balancer.conf_path, "ctl", "why").code == NOT_ALLOWED
    path.chmod(0o666)  # an administrator's mistake: the kernel still tells pgbalancer the account
    assert run_as(STRANGER, binary(), *resume).code == NO_ANSWER
    assert balancer.log_text().count("audit: ") == 2
    balancer.stop()
    assert not path.exists()


@pytest.mark.skipif(namespaces.why_impossible() is not None, reason="needs namespaces")
def test_bctl_without_options_uses_the_installed_pgbalancer_unless_told_otherwise(make_balancer, tmp_path):
    balancer = make_balancer(**with_logins(tmp_path))
    default = Path(re.search(r"default: (/\S+\.conf)", balancer.command("--help").stdout)[1])
    covered = next(parent for parent in default.parents if parent.exists())
    install = f'mount -t tmpfs tmpfs {covered} && mkdir -p {default.parent} && ln -s {balancer.conf_path} {default} && exec "$@"'

    class Installed(Bctl):
        """Has a network of its own, where nothing listens on port 8080."""

        def _argv(self, arguments) -> list[str]:
            return ["unshare", "--mount", "--net", "sh", "-c", install, "sh", *super()._argv(arguments)]

    def uses_the_network(done: Done) -> bool:
        return done.code == NO_ANSWER and "://127.0.0.1:8080" in done.err

    bctl = Installed(tmp_path)
    assert bctl("user", "add", "anna", stdin="secret\n").code == DONE
    assert uses_the_network(Installed(tmp_path, BCTL_TOKEN="a.b.c")("nodes"))
    for words in "-p 8080 nodes", "-H 127.0.0.1 nodes", "--url http://127.0.0.1:8080 nodes", "--insecure nodes", "login anna":
        assert uses_the_network(bctl(*words.split(), stdin="secret\n")), words

    # A saved login keeps its role, even on the private socket.
    assert bctl("-f", default, "login", "anna", stdin="secret\n").code == DONE
    assert (bctl("nodes").code, bctl("resume").code, bctl("-f", default, "resume").code) == (DONE, NOT_ALLOWED, DONE)
    saved = tmp_path / ".config/bctl/config.yaml"
    saved.write_text("url: http://127.0.0.1:8080\n")
    assert uses_the_network(bctl("nodes"))
    saved.unlink()
    balancer.stop()
    assert uses_the_network(bctl("nodes"))


# --- When other ways are closed ---


def test_bctl_works_with_the_rest_api_off(make_balancer, tmp_path):
    balancer = make_balancer(enable_rest_api="off", rest_api_helios_port=free_port(), rest_api_users_file=tmp_path / "missing")
    bctl = local(Bctl, balancer, tmp_path)
    assert bctl("why").code == bctl("config", "set", "client_idle_limit", "7s").code == DONE
    assert bctl("config", "get", "client_idle_limit").out == "7s\n"
    assert "enable_rest_api is off" in bctl("top").err
    for port in balancer.rest_port, balancer.settings["rest_api_helios_port"]:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((balancer.host, port))
    assert "ERROR" not in balancer.log_text()


def test_bctl_works_with_a_long_work_dir_and_errors_in_the_configuration(make_balancer, tmp_path):
    work = tmp_path / ("long" * 30)
    work.mkdir()
    balancer = make_balancer(work_dir=work)
    balancer.write_conf(max_pool="many")
    assert local(Bctl, balancer, tmp_path)("nodes").code == DONE
    missing = Bctl(tmp_path)("-f", tmp_path / "missing.conf", "nodes")
    assert missing.code == USAGE and "missing.conf" in missing.err
