"""Each command of bctl against a live pgbalancer, on a terminal and in a pipe: what it says is so, and what it does happens."""

import contextlib
import json
import os
import re
import select
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import processes
from support.balancer import PgBalancer
from support.bctl import Bctl
from support.credentials import make_certificate
from support.paths import ROOT
from support.ports import free_port
from support.moving_cluster import ADMIN
from support.postgres import USERS, PostgresCluster
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

DONE, _, USAGE, NO_ANSWER, NOT_ALLOWED, NOT_FOUND, CONFLICT = range(7)
DEGRADED, DOWN = 8, 9


@pytest.fixture(scope="module")
def trio(session_directory):
    cluster = PostgresCluster(session_directory, standbys=2)
    yield cluster
    cluster.stop()


@contextlib.contextmanager
def running(session_directory, trio, **settings):
    """A pgbalancer that knows all three servers."""
    balancer = PgBalancer(session_directory, trio, **ADMIN | {"sr_check_period": "50ms"} | settings)
    try:
        await_condition(lambda: [row["role"] for row in balancer.show("POOL_NODES")].count("standby") == 2)
        yield balancer
    finally:
        balancer.stop()


@pytest.fixture(scope="module")
def balancer(session_directory, trio):
    with running(session_directory, trio) as balancer:
        yield balancer


@pytest.fixture
def bctl(balancer, tmp_path):
    return Bctl(tmp_path, "-p", balancer.rest_port)


@pytest.fixture(params=["terminal", "pipe"])
def do(bctl, request):
    """What changes something does so on a terminal and in a pipe."""
    return bctl.on_terminal if request.param == "terminal" else bctl


def nodes_by_id(bctl) -> dict[str, dict]:
    return {str(node["node_id"]): node for node in json.loads(bctl("-F", "json", "nodes").out)["nodes"]}


# --- Looking ---


def test_all_that_shows_works_on_a_terminal_and_in_a_pipe(bctl):
    """A table for people, fields for programs, the API's JSON for both."""
    for words in (
        "status", "health", "nodes list", "nodes info 1", "pool processes", "pool stats", "watchdog", "config show", "history",
        "events",
    ):  # fmt: skip
        command = words.split()
        table, plain = bctl.on_terminal(*command), bctl(*command)
        assert table.code == plain.code == DONE, (words, table, plain)
        assert "\t" not in table.out and "\x1b" not in plain.out and plain.err == ""
        assert all("\t" in line for line in plain.out.splitlines()), plain.out
        assert json.loads(bctl("--format=json", *command).out)
        assert bctl("--format=table", *command).out.splitlines()[0] == table.text.splitlines()[0]


def test_nodes_are_the_servers(bctl, trio):
    rows = bctl("nodes").rows
    assert [row[:5] for row in rows] == [
        [str(i), server.host, str(server.port), "standby" if i else "primary", "up"] for i, server in enumerate(trio.servers)
    ]
    assert [row[11] for row in rows] == ["true", "false", "false"]
    shown = bctl.on_terminal("nodes")
    assert shown.text.splitlines()[0].split()[:5] == ["ID", "HOST", "PORT", "ROLE", "STATUS"]
    assert "\x1b[32mup\x1b[0m" in shown.out
    record = bctl("nodes", "info", 2).record
    assert record["port"] == str(trio.servers[2].port) and record["role"] == "standby"
    assert record["server_version"].startswith(str(trio.primary.scalar("SHOW server_version_num"))[:2])


def test_status_and_health(bctl, balancer):
    status, health = bctl("status").record, bctl("health").record
    assert (status["backends.total"], status["backends.up"]) == ("3", "3")
    assert status["pool.processes"] == str(len(balancer.worker_pids()))
    assert (health["status"], health["nodes_up"], health["primary_node"]) == ("ok", "3", "0")


def test_health_by_exit_code(make_balancer, cluster, tmp_path):
    alive, dead = (cluster.primary.host, cluster.primary.port), (cluster.primary.host, free_port())
    for backends, code in ([alive, dead], DEGRADED), ([dead], DOWN):
        balancer = make_balancer(start=False, backends=backends)
        balancer.launch()
        bctl = Bctl(tmp_path, "-p", balancer.rest_port)
        await_condition(lambda bctl=bctl, code=code: bctl("health").code == code, 15, f"exit code {code}")
        assert bctl.on_terminal("health").code == code


def test_pool(bctl, balancer):
    assert sorted(int(row[0]) for row in bctl("pool").rows) == sorted(balancer.worker_pids())
    with balancer.connect(dbname="postgres") as held, held.transaction():
        held.execute("SELECT pg_backend_pid()")
        stats = bctl("pool", "stats").record
        assert stats["total_capacity"] == "16" and int(stats["active_connections"]) >= 1


def test_what_is_not_there(bctl):
    for arguments in ("nodes", "info", 9), ("nodes", "attach", "x/../1"), ("config", "get", "no_such"), ("nodes", "weight", 9, 1):
        done = bctl(*arguments)
        assert (done.code, done.out) == (NOT_FOUND, "") and done.err.startswith("bctl: "), done


# --- Servers ---


def test_weight(do, bctl):
    for weight in 2.5, 1:
        assert do("nodes", "weight", 1, weight).code == DONE
        assert nodes_by_id(bctl)["1"]["weight"] == weight
    assert do("nodes", "weight", 1, -1).code == USAGE
    assert do("nodes", "weight", 1, "1e99").code == USAGE


def test_detach_and_attach(do, bctl):
    assert do("nodes", "detach", 2, "--force").code == DONE
    assert nodes_by_id(bctl)["2"]["status"] == "detached"
    assert do("nodes", "attach", 2).code == DONE
    assert nodes_by_id(bctl)["2"]["status"] == "up"


def test_drain(do, bctl):
    done = do("nodes", "drain", 2, "--seconds", 5)
    assert done.code == DONE and done.text.endswith("node 2 is detached\n")
    assert nodes_by_id(bctl)["2"]["status"] == "detached"
    assert bctl("nodes", "attach", 2).code == DONE


# --- Configuration and service ---


def test_config(do):
    former = do("config", "get", "query_wait_timeout").text
    assert do("config", "set", "query_wait_timeout", "17s").code == DONE
    changed = do("config", "get", "query_wait_timeout")
    assert changed.err + changed.text == "layer: override (API)\n17s\n"
    assert do("config", "set", "query_wait_timeout").code == USAGE
    refused = do("config", "set", "query_wait_timeout", "soon")
    assert refused.code == USAGE and "query_wait_timeout" in refused.text + refused.err
    assert "auto.conf" not in refused.text + refused.err
    assert do("config", "set", "--reset", "query_wait_timeout").code == DONE
    assert do("config", "get", "query_wait_timeout").text == former


def test_config_get_names_the_value_that_waits_for_a_restart(bctl):
    former = bctl("config", "get", "max_pool").out
    assert bctl("config", "set", "max_pool", 300).code == DONE
    waiting = bctl("config", "get", "max_pool")
    assert bctl("config", "set", "--reset", "max_pool").code == DONE
    assert (waiting.out, waiting.err) == (former, 'layer: override (API) sets "300", which takes effect after a restart\n')


def test_config_get_ignores_the_case_of_a_name(do):
    assert do("config", "get", "MAX_POOL").text == do("config", "get", "max_pool").text


def test_a_negative_value_is_no_option(do):
    assert do("config", "set", "log_min_duration_statement", "-1").code == DONE
    assert do("config", "set", "--reset", "log_min_duration_statement").code == DONE


def test_what_waits_for_a_restart(do):
    set_ = do("config", "set", "max_pool", 300)
    assert set_.code == DONE and "max_pool takes effect after a restart" in set_.text + set_.err
    assert do("config", "get", "max_pool").text.splitlines()[-1] == "8"
    assert do("config", "set", "--reset", "max_pool").code == DONE


def test_no_secret_is_printed(bctl, balancer):
    shown = "".join(bctl("-F", form, "config").out for form in ("table", "plain", "json"))
    assert "health_check_password" in shown and balancer.settings["health_check_password"] not in shown


def test_pause_and_resume(do, bctl):
    assert do("pause").code == DONE
    assert bctl("status").record["pool.paused"] == "true"
    assert do("resume").code == DONE
    assert bctl("status").record["pool.paused"] == "false"


def test_maintenance(do, bctl, balancer):
    assert bctl("maintenance").record["enabled"] == "false"
    assert "on since" in do("maintenance", "on").text
    assert bctl("maintenance").record["enabled"] == "true"
    assert {bctl(command).record["maintenance"] for command in ("status", "health", "forecast")} == {"true"}
    assert "Maintenance mode is on" in bctl.on_terminal("nodes").text
    assert [row["maintenance"] for row in balancer.show("POOL_MAINTENANCE")] == ["on"]
    assert do("maintenance", "perhaps").code == USAGE
    assert do("maintenance", "off").code == DONE
    assert "Maintenance" not in bctl.on_terminal("nodes").text
    assert [row[1] for row in bctl("events").rows][-2:] == ["maintenance_began", "maintenance_ended"]


def test_reconnect(do, bctl):
    assert "server connection" in do("reconnect").text
    assert do("reconnect", "--node", 0).code == DONE
    assert do("reconnect", "--node=99").code == NOT_FOUND


def test_reload_and_logrotate(do, bctl):
    def reloads():
        return [row[1] for row in bctl("events").rows].count("reloaded")

    before = reloads()
    assert do("reload").code == DONE
    assert do("logrotate").code == DONE
    assert reloads() == before + 1


def test_events_are_followed(bctl):
    follower = bctl.start("events", "--follow")
    try:
        # It may not listen yet when the first of these happens.
        weights = iter(range(2, 100))

        def heard():
            assert bctl("nodes", "weight", 1, next(weights)).code == DONE
            return select.select([follower.stdout], [], [], 0.3)[0]

        await_condition(heard)
        fields = follower.stdout.readline().rstrip("\n").split("\t")
        assert fields[1:3] == ["node_weight", "1"]
    finally:
        follower.terminate()
        follower.wait()
    with ThreadPoolExecutor(1) as thread:
        follower = thread.submit(bctl.on_terminal, "events", "--follow", answers=(("node_weight", "\x03"),))
        await_condition(lambda: bctl("nodes", "weight", 1, next(weights)).code == DONE and follower.done(), 30)
        assert "\t" not in follower.result().text
    assert bctl("nodes", "weight", 1, 1).code == DONE


def test_events_are_followed_until_interrupted(make_balancer, tmp_path):
    """The API's process ends, then all of pgbalancer does: nothing that happens meanwhile is missed."""
    balancer = make_balancer()
    bctl = Bctl(tmp_path, "-p", balancer.rest_port)
    rest = RestClient(balancer.rest_port)
    follower = bctl.start("events", "--follow")
    weights = iter(range(2, 100))

    def heard():
        assert bctl("nodes", "weight", 0, next(weights)).code == DONE
        return select.select([follower.stdout], [], [], 0.3)[0]

    def await_event(kind: str) -> bool:
        while line := follower.stdout.readline():
            if line.split("\t")[1] == kind:
                return True
        return False

    try:
        await_condition(heard, 10, "it listens")
        [api] = [pid for pid in processes.children(balancer.pid) if "restapi" in processes.command_line(pid)]
        os.kill(api, signal.SIGSTOP)  # so that the next event comes while nobody can tell of it
        assert balancer.command("ctl", "pause").returncode == 0
        os.kill(api, signal.SIGKILL)
        assert await_event("paused")
        await_condition(lambda: rest.get("/api/v1/health").status == 200, 10)
        balancer.stop()
        balancer.start()
        assert await_event("started") and follower.poll() is None
    finally:
        follower.terminate()
        _, said = follower.communicate()
    assert said.count("trying again") == 2, said
    assert Bctl(tmp_path, "-p", free_port())("events", "--follow").code == NO_ANSWER


def test_history_outlives_a_flood(make_balancer, tmp_path):
    """A failover of last month is still told when a script has set weights ever since."""
    balancer = make_balancer(start=False)
    event = {"number": 5, "type": 7, "node": 0, "old_primary": 0, "epoch": 3, "time_us": 10**15, "duration_us": 7, "text": "succeeded: x"}
    state = {"version": 1, "epoch": 3, "events": [event]}
    (balancer.directory / "pgbalancer.state").write_text(json.dumps(state))
    balancer.start()
    bctl, rest = Bctl(tmp_path, "-p", balancer.rest_port), RestClient(balancer.rest_port)
    requests = [rest.format("POST", "/api/v1/nodes/0/weight", {"weight": 1 + i % 2}) for i in range(300)]
    assert [answer.status for answer in rest.raw(b"".join(requests))] == [200] * 300
    for _ in range(2):
        assert [row[1] for row in bctl("history").rows][0] == "failover"
        assert [event["type"] for event in rest.get("/api/v1/failover/history").json["events"]].count("node_weight") > 200
        balancer.stop()
        balancer.start()


# --- Access ---

VERIFIER = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'"


@pytest.fixture(scope="module")
def guarded(session_directory, trio):
    """Asks everybody who he is: `app` is an admin, with his password for PostgreSQL."""
    directory = session_directory.make("api")
    (directory / "users").write_text(f"app:admin:{trio.primary.scalar(VERIFIER)}\n")
    (directory / "users").chmod(0o600)
    settings = {
        "rest_api_auth": "on",
        "rest_api_secret_key": "a secret of the tests of bctl alone",
        "rest_api_users_file": directory / "users",
        "rest_api_keys_file": directory / "keys",
    }
    with running(session_directory, trio, **settings) as balancer:
        yield balancer


def test_login_on_a_terminal(guarded, tmp_path):
    bctl = Bctl(tmp_path, "-p", guarded.rest_port)
    refused = bctl("status")
    assert refused.code == NOT_ALLOWED and f"bctl --url=http://127.0.0.1:{guarded.rest_port} login" in refused.err
    wrong = bctl.on_terminal("login", answers=(("User: ", "app\n"), ("Password: ", "guess\n")))
    assert wrong.code == NOT_ALLOWED and "guess" not in wrong.out and "Log in first" not in wrong.out
    interrupted = bctl.on_terminal("login", "app", answers=(("Password: ", "\x03"),))
    assert interrupted.code == USAGE
    done = bctl.on_terminal("login", "app", answers=(("Password: ", USERS["app"] + "\n"),))
    assert done.code == DONE and USERS["app"] not in done.out
    config = tmp_path / ".config/bctl/config.yaml"
    assert config.stat().st_mode & 0o777 == 0o600
    assert bctl("status").code == DONE
    # It remembers where, too.
    assert Bctl(tmp_path)("status").code == DONE


def test_login_in_a_pipe_and_keys(guarded, tmp_path):
    bctl = Bctl(tmp_path, "-p", guarded.rest_port)
    assert bctl("login", stdin=f"app\n{USERS['app']}\n").code == DONE
    created = bctl("apikey", "create", "ci", "--role=operator")
    assert created.code == DONE
    assert bctl.on_terminal("apikey", "create", "ci").code == CONFLICT
    assert bctl.on_terminal("apikey", "list").text.split() == ["NAME", "ROLE", "ci", "operator"]
    assert bctl("apikey", "create", "other", "--role=root").code == USAGE
    assert bctl("apikey").rows == [["ci", "operator"]]
    with_key = Bctl(tmp_path / "nowhere", "-p", guarded.rest_port, BCTL_TOKEN=created.out.strip())
    assert with_key("status").code == DONE
    assert with_key("apikey").code == NOT_ALLOWED
    assert bctl.on_terminal("apikey", "revoke", "ci").code == DONE
    assert with_key("status").code == NOT_ALLOWED
    assert bctl("apikey", "revoke", "ci").code == NOT_FOUND


def test_users(guarded, tmp_path):
    """Who may log in is changed by an administrator, over HTTP; what people have written into the file stays."""
    bctl = Bctl(tmp_path, "-p", guarded.rest_port)
    file = guarded.settings["rest_api_users_file"]
    file.write_text("# by hand\n" + file.read_text() + "\n# more\n")
    assert bctl("login", stdin=f"app\n{USERS['app']}\n").code == DONE
    assert bctl("user", "add", "anna", "--role=operator", stdin="first\n").code == DONE
    assert bctl("user", "add", "anna", stdin="x\n").code == CONFLICT
    assert bctl("user").rows == [["app", "admin"], ["anna", "operator"]]
    anna = Bctl(tmp_path / "anna", "-p", guarded.rest_port)
    assert anna("login", stdin="anna\nfirst\n").code == DONE and anna("status").code == DONE
    assert anna("user", "list").code == NOT_ALLOWED
    slip = bctl.on_terminal("user", "passwd", "anna", answers=(("New password for anna: ", "a\n"), ("Enter it again: ", "b\n")))
    assert slip.code == USAGE and anna("status").code == DONE
    typed = (("New password for anna: ", "second\n"), ("Enter it again: ", "second\n"))
    assert bctl.on_terminal("user", "passwd", "anna", answers=typed).code == DONE
    assert anna("status").code == NOT_ALLOWED, "the former password's token has ended"
    assert anna("login", stdin="anna\nsecond\n").code == DONE
    assert bctl("user", "remove", "app").code == CONFLICT, "nobody could undo it"
    file.write_text(file.read_text().replace("anna:", "  anna:"))  # an indented line counts like any other
    assert bctl("user", "remove", "anna").code == DONE and anna("status").code == NOT_ALLOWED
    assert bctl("user", "remove", "anna").code == NOT_FOUND
    assert file.read_text().startswith("# by hand\napp:admin:") and file.read_text().endswith("\n\n# more\n")


def test_tls(session_directory, trio, tmp_path):
    directory = session_directory.make("tls")
    server, key = make_certificate(directory, "server")
    client, client_key = make_certificate(directory, "client")
    (directory / "users").write_text(f"app:admin:{trio.primary.scalar(VERIFIER)}\n")
    settings = {
        "rest_api_ssl_cert": server, "rest_api_ssl_key": key, "rest_api_ssl_ca_cert": client,
        "rest_api_auth": "on", "rest_api_secret_key": "another secret of these tests", "rest_api_users_file": directory / "users",
    }  # fmt: skip
    with running(session_directory, trio, **settings) as balancer:
        own = (f"--cert={client}", f"--key={client_key}")
        bctl = Bctl(tmp_path, "--url", f"https://127.0.0.1:{balancer.rest_port}")
        assert bctl(f"--cacert={server}", *own, "health").code == DONE
        assert bctl("--insecure", *own, "health").code == DONE
        assert Bctl(tmp_path, "-p", balancer.rest_port)(f"--cacert={server}", *own, "health").code == DONE
        for arguments in own, (f"--cacert={client}", *own), (f"--cacert={server}",):
            assert bctl(*arguments, "health").code == NO_ANSWER, arguments
        # Said once, when logging in.
        assert bctl(f"--cacert={server}", *own, "login", "app", stdin=f"{USERS['app']}\n").code == DONE
        assert Bctl(tmp_path)("status").code == DONE
        plain = Bctl(tmp_path, "--url", f"http://127.0.0.1:{balancer.rest_port}")("status")
        assert "https://" in plain.err, plain.err


# --- What is said of the commands ---


def test_manual_and_completion_know_every_command_and_option(bctl):
    help_text = bctl("--help").out
    commands = [line.split("  ")[1].split() for line in re.findall(r"(?m)^  [a-z].*", help_text)]
    manual = (ROOT / "doc/bctl.1").read_text().replace("\\-", "-")
    assert len(commands) > 20
    for words in commands:
        name = [word for word in words if word.isalpha() and word.islower()]
        assert " ".join(name) in manual, name
        assert name[-1] in complete(bctl, " ".join(["bctl", *name[:-1], ""])), name
    for option in set(re.findall(r"--[a-z]+", help_text)):
        assert option in manual and option in (ROOT / "conf/bctl.bash-completion").read_text(), option


def test_help_groups_the_commands_and_has_an_example_for_each(bctl):
    groups = re.findall(r"(?m)^[A-Z].*:\n((?:  [a-z].*\n)+)", bctl("help").out)
    assert len(groups) > 5 and all(group.count("\n") < 15 for group in groups)
    for name in re.findall(r"(?m)^  ([a-z]+(?: [a-z-]+)?)", "".join(groups)):
        text = bctl("help", *name.split()).out
        assert f"Example: bctl {name}" in text and re.search(r"(?i)\bdata\b|changes nothing", text), text
    assert "OVERWRITES DATA" in bctl("help", "recover").out


def complete(bctl, line: str) -> list[str]:
    """What bash offers at the end of the line."""
    script = f"""
        source {ROOT}/conf/bctl.bash-completion
        bctl() {{ {" ".join(map(str, bctl._argv([])))} "$@"; }}
        COMP_LINE={line!r} COMP_POINT={len(line)}
        _bctl; printf '%s\\n' "${{COMPREPLY[@]}}"
    """
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, env=bctl.environment, timeout=20)
    assert done.stderr == ""
    return done.stdout.split()


def test_completion_knows_servers_and_parameters(bctl, balancer):
    assert complete(bctl, "bctl nodes attach ") == ["0", "1", "2"]
    assert complete(bctl, "bctl --format=json config get query_wait_t") == ["query_wait_timeout"]
    assert complete(bctl, "bctl --format=pl") == ["plain"]
    assert complete(bctl, "bctl -F ta") == ["table"]
    assert complete(bctl, "bctl nodes promote 1 --fo") == ["--format=", "--force"]
    # Options whose value is a word of its own.
    url = f"http://127.0.0.1:{balancer.rest_port}"
    assert complete(bctl, f"bctl --url {url} nodes att") == ["attach"]
    assert complete(Bctl(bctl.home), f"bctl --url {url} nodes attach ") == ["0", "1", "2"]
    assert complete(bctl, "bctl --cacert /etc/ssl/x.pem --format plain nod") == ["nodes"]
    assert complete(bctl, "bctl --format pl") == ["plain"]
    assert complete(bctl, f"bctl --cacert {ROOT}/READ") == [f"{ROOT}/README.md"]
    assert complete(bctl, f"bctl --cacert={ROOT}/READ") == [f"{ROOT}/README.md"]
