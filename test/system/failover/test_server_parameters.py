"""bctl parameters: PostgreSQL's parameters on every server."""

import contextlib
import json
import shutil

import pytest

from support.bctl import Bctl
from support.credentials import make_certificate
from support.holding_proxy import HoldingProxy
from support.moving_cluster import ADMIN, await_writes, end, installed, pid_in, restarting, status_of
from support.ports import free_port
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

DONE, FAILED, USAGE, NOT_FOUND, CONFLICT = 0, 1, 2, 5, 6
PATH = "/api/v1/parameters"


@pytest.fixture
def settings(moving):
    commands = {name: installed(name) for name in ("demote_command", "recovery_command")}
    return restarting(moving) | commands | {"failover_confirm_time": "3s"}


@pytest.fixture
def bctl(tmp_path):
    """Runs a command as pgbalancer's own account, and checks its exit code."""

    def run(balancer, *words, code=DONE):
        done = Bctl(tmp_path, "-f", balancer.conf_path)(*words, timeout=150)
        assert done.code == code, done.err
        return done

    return run


def shown(cluster, name: str) -> list[str]:
    return [server.scalar("SELECT current_setting(%s, true)", (name,)) for server in cluster.nodes]


def files(cluster) -> list[list[str]]:
    """The entries of each server's postgresql.auto.conf."""
    texts = [(server.data / "postgresql.auto.conf").read_text() for server in cluster.nodes]
    return [sorted(line for line in text.splitlines() if line and not line.startswith("#")) for text in texts]


def states(balancer, name: str) -> list[str]:
    return [row["state"] for row in RestClient(balancer.rest_port).get(f"{PATH}?name={name}").json["parameters"]]


def stored(balancer) -> str:
    return "".join(line for line in (balancer.directory / "pgbalancer.auto.conf").read_text().splitlines() if "server_parameters" in line)


def has_pending_restart(balancer) -> list[bool]:
    client = RestClient(balancer.rest_port)
    return [client.get(f"/api/v1/nodes/{node}").json["pending_restart"] for node in range(3)]


def test_a_trial_value_that_arrives_late_does_not_stay(moving, guard, bctl):
    with contextlib.closing(HoldingProxy(moving.primary.port)) as proxy:
        balancer, before = guard(backend_port0=proxy.port), files(moving)
        proxy.delay(b"ALTER SYSTEM SET")
        assert "nothing was changed" in bctl(balancer, "parameters", "set", "work_mem=2GB", code=USAGE).err
        proxy.release()
        sessions = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbalancer operation'"
        await_condition(lambda: not moving.primary.query(sessions), what="the late statement's session has ended")
        assert files(moving) == before


def test_values_stay_text_and_a_reset_restores_the_files(moving, guard, bctl):
    balancer, before = guard(rest_api_patroni_port=(patroni_port := free_port())), files(moving)
    values = {
        "work_mem": "7MB",
        "log_line_prefix": "%m\t'); DROP TABLE written; -- \\ \"ä\" # $(false) ",
        "search_path": '"$user", public, "Odd ""one"", too"',
        "my_app.tenant": "it's",
        "DateStyle": "ISO, DMY",
        "archive_command": "true hidden",
        "app.api_key": "hidden",
        "app.passwd": "hidden",
    }
    done = bctl(balancer, "parameters", "set", *(f"{name}={value}" for name, value in values.items()))
    assert done.out.startswith("every server has the change; PostgreSQL cannot check app.api_key, app.passwd, my_app.tenant")
    del values["archive_command"]
    for name, value in values.items():
        assert shown(moving, name) == [value] * 3
    assert bctl(balancer, "parameters", "list", "work_mem").rows == [["work_mem", "7MB", str(n), "7MB", "ok", "-"] for n in range(3)]
    client = RestClient(balancer.rest_port)
    assert "hidden" not in client.get(PATH).text + client.get("/api/v1/config").text + balancer.log_text()
    assert "hidden" not in RestClient(patroni_port).get("/config").text
    assert bctl(balancer, "config", "get", "server_parameters").out == "********\n"
    bctl(balancer, "parameters", "list", "work_men", code=NOT_FOUND)

    moving.nodes[2].query("ALTER SYSTEM SET random_page_cost = 2")
    moving.nodes[2].query("SELECT pg_reload_conf()")
    differing = await_condition(lambda: [row for row in bctl(balancer, "parameters").rows if row[4] != "ok"])
    assert [row[:5] for row in differing if row[0] == "random_page_cost"] == [["random_page_cost", "-", "2", "2", "differs"]]

    bctl(balancer, "parameters", "reset", *values, "archive_command", "random_page_cost")
    assert files(moving) == before and shown(moving, "work_mem") == ["4MB"] * 3 and not stored(balancer)


def test_a_refused_request_changes_nothing(moving, guard, bctl):
    balancer, before = guard(), files(moving)
    client = RestClient(balancer.rest_port)
    for name, value, status, words in [
        ("work_men", "1MB", 400, 'unrecognized configuration parameter "work_men"'),
        ("work_men", None, 400, 'unrecognized configuration parameter "work_men"'),
        ("a.b = 1; --", "1", 400, "unrecognized configuration parameter"),
        ("shared_buffers", "much", 400, 'invalid value for parameter "shared_buffers": "much"'),
        ("max_connections", 0, 400, "0 is outside the valid range"),
        ("block_size", 1024, 400, 'parameter "block_size" cannot be changed'),
        ("search_path", 'a, "b', 400, "list syntax is invalid"),
        ("log_line_prefix", "a\nfsync = on", 400, "must not contain a newline"),
        ("log_line_prefix", ["a"], 400, "must be a string"),
        ("synchronous_standby_names", "*", 400, "use synchronous_mode"),
        ("ssl", True, 400, 'ssl_cert_file "server.crt"'),
        ("hot_standby", False, 400, "cannot use standbys"),
        ("archive_command", "true", 403, "logged-in administrator"),
        ("shared_preload_libraries", None, 403, "logged-in administrator"),
    ]:
        response = client.request("PATCH", PATH, {"temp_buffers": "9MB", name: value})
        assert (response.status, words in response.json["error"]) == (status, True), response.text
    assert "absent" in bctl(balancer, "parameters", "set", "session_preload_libraries=absent", code=USAGE).err

    for server in moving.nodes:
        for name in "server.crt", "server.key":
            (server.data / name).write_text("-----BEGIN")
            (server.data / name).chmod(0o644)
    assert "group or world access" in bctl(balancer, "parameters", "set", "ssl=on", code=USAGE).err

    conf = moving.nodes[2].data / "postgresql.conf"
    text = conf.read_text()
    conf.write_text("# Do not edit this file manually!\n# It will be overwritten by Patroni!\n" + text)
    assert "Patroni manages" in bctl(balancer, "parameters", "set", "work_mem=9MB", code=CONFLICT).err
    conf.write_text(text)
    if int(moving.primary.scalar("SHOW server_version_num")) >= 170000:
        conf.write_text(text + "\nallow_alter_system = off\n")
        moving.nodes[2].query("SELECT pg_reload_conf()")
        await_condition(lambda: shown(moving, "allow_alter_system")[2] == "off")
        assert "allow_alter_system is off" in bctl(balancer, "parameters", "set", "work_mem=9MB", code=CONFLICT).err
    bctl(balancer, "set", "cluster_admin_user=app")
    assert "superuser" in bctl(balancer, "parameters", "set", "work_mem=9MB", code=CONFLICT).err
    assert files(moving) == before and not stored(balancer)


@pytest.mark.parametrize("count", [1, 3], ids=["restarted", "under_a_new_leader"])
def test_an_absent_server_gets_values_and_resets_later(moving, guards, settings, bctl, count):
    balancers = guards(count, **settings)
    last = balancers[-1]
    bctl(last, "parameters", "set", "temp_buffers=9MB")
    end(moving.nodes[2])
    await_condition(lambda: all(status_of(balancer, 2) == "down" for balancer in balancers), 20)
    response = RestClient(last.rest_port).request("PATCH", PATH, {"work_mem": "7MB", "temp_buffers": None})
    assert "has not reached node 2" in response.json["message"] and states(last, "work_mem") == ["ok", "ok", "unknown"]

    balancers[0].stop()
    if count == 1:
        last.start()
    moving.nodes[2].start()
    await_condition(lambda: shown(moving, "work_mem") + shown(moving, "temp_buffers") == ["7MB"] * 3 + ["8MB"] * 3, 30)
    await_condition(lambda: stored(last) == """server_parameters = '{"work_mem":"7MB"}'""", 30, "the reset is forgotten")


def test_a_rebuilt_server_gets_the_values(moving, guard, settings, bctl):
    balancer = guard(**settings)
    end(moving.nodes[1])
    await_condition(lambda: status_of(balancer, 1) == "down", 20)
    bctl(balancer, "parameters", "set", "work_mem=7MB")
    bctl(balancer, "nodes", "recover", "1")
    await_condition(lambda: shown(moving, "work_mem") == ["7MB"] * 3, 30)


def test_a_server_that_joins_gets_the_values(moving, make_balancer, bctl):
    balancer = make_balancer(backends=[(server.host, server.port) for server in moving.nodes[:2]], **ADMIN)
    bctl(balancer, "parameters", "set", "work_mem=7MB")
    assert shown(moving, "work_mem") == ["7MB", "7MB", "4MB"]
    bctl(balancer, "set", f"backend_hostname2={moving.nodes[2].host}", f"backend_port2={moving.nodes[2].port}")
    await_condition(lambda: shown(moving, "work_mem") == ["7MB"] * 3, 30)


def test_restarts_raise_and_lower_a_limit_in_the_right_order(moving, guard, settings, bctl):
    def restarted():
        return json.loads(bctl(balancer, "nodes", "restart", "--all", "--if-pending", "-F", "json").out)["restarted"]

    balancer, original = guard(**settings), shown(moving, "max_connections")
    assert "--if-pending" in bctl(balancer, "parameters", "set", "max_connections=210").out
    assert states(balancer, "max_connections") == ["pending_restart"] * 3
    assert restarted() == [1, 2, 0] and shown(moving, "max_connections") == ["210"] * 3

    primary = moving.roles().index("primary")
    standbys = [node for node in range(3) if node != primary]
    bctl(balancer, "parameters", "reset", "max_connections")
    assert states(balancer, "max_connections") == ["pending_restart" if node == primary else "held" for node in range(3)]
    assert restarted() == [primary, *standbys] and shown(moving, "max_connections") == original
    assert sorted(moving.roles()) == ["primary", "standby", "standby"] and moving.roles()[primary] == "primary"


@pytest.mark.long
def test_a_failover_in_the_middle_of_lowering_a_limit_is_completed(moving, guard, settings, bctl):
    balancer = guard(**settings | {"failover_confirm_time": "200ms", "backend_tags1": "nofailover", "shutdown_grace": "0"})
    bctl(balancer, "parameters", "set", "max_connections=150")
    bctl(balancer, "nodes", "restart", "0")
    await_condition(lambda: states(balancer, "max_connections") == ["ok", "pending_restart", "pending_restart"], 30)
    bctl(balancer, "nodes", "restart", "1")
    end(moving.nodes[0])
    await_condition(lambda: states(balancer, "max_connections") == ["unknown", "held", "pending_restart"], 30)
    bctl(balancer, "nodes", "recover", "0")
    bctl(balancer, "nodes", "restart", "--all", "--if-pending")
    assert shown(moving, "max_connections") == ["150"] * 3
    await_writes(balancer)
    moving.await_same_rows("written")


@pytest.mark.long
def test_a_standby_cluster_lowers_a_limit_after_the_other_site(sites, bctl):
    sites.start()
    first, second = sites.a.balancer, sites.b.balancer
    bctl(second, "parameters", "set", "max_connections=150", "work_mem=7MB")
    assert states(second, "max_connections") == ["held"] * 2
    assert shown(sites.a, "work_mem") + shown(sites.b, "work_mem") == ["4MB", "4MB", "7MB", "7MB"]
    bctl(second, "nodes", "restart", "0")

    bctl(first, "parameters", "set", "max_connections=150")
    bctl(first, "nodes", "restart", "--all", "--if-pending")
    await_condition(lambda: states(second, "max_connections") == ["pending_restart"] * 2, 40)
    bctl(second, "nodes", "restart", "--all", "--if-pending")
    assert shown(sites.b, "max_connections") == ["150"] * 2 and sorted(sites.b.shown()) == ["standby", "standby_leader"]


def test_a_reset_before_the_restart_clears_pending_restart(moving, guard, bctl):
    """PostgreSQL keeps the flag if a parameter's only line is removed."""
    balancer, before = guard(), files(moving)
    bctl(balancer, "parameters", "set", "max_files_per_process=900", "shared_preload_libraries=auto_explain,pg_prewarm")
    await_condition(lambda: has_pending_restart(balancer) == [True] * 3)
    bctl(balancer, "parameters", "reset", "max_files_per_process", "shared_preload_libraries")
    await_condition(lambda: files(moving) == before and has_pending_restart(balancer) == [False] * 3, 30)


@pytest.mark.parametrize(
    "change, is_stopped",
    [
        ("shared_preload_libraries=absent", False),
        pytest.param("shared_buffers=7TB", False, marks=pytest.mark.long),
        ("shared_buffers=7TB", True),
    ],
    ids=["library", "memory", "failed_start"],
)
def test_a_value_that_keeps_a_standby_from_starting_is_taken_back(moving, guard, settings, bctl, change, is_stopped):
    balancer, before = guard(**settings), files(moving)
    pids = [pid_in(server) for server in moving.nodes]
    bctl(balancer, "parameters", "set", change, "work_mem=7MB")
    done = bctl(balancer, "nodes", "restart", *(["1", "--force"] if is_stopped else ["--all", "--if-pending"]), code=FAILED)
    assert f"the change of {change.split('=')[0]} was taken back on every server" in done.err and "except" not in done.err
    assert not any(change.split("=")[1] in line for lines in files(moving) for line in lines)
    moving.await_roles("primary", "standby", "standby")
    assert [pid_in(server) != pid for server, pid in zip(moving.nodes, pids)] == [False, is_stopped, False]
    await_condition(lambda: files(moving) == [sorted([*lines, "work_mem = '7MB'"]) for lines in before], 30)
    await_condition(lambda: has_pending_restart(balancer) == [False] * 3, 30)


def test_a_server_that_has_stopped_with_a_bad_value_can_be_started(moving, guard, settings, bctl):
    balancer, before = guard(**settings), files(moving)
    bctl(balancer, "parameters", "set", "shared_buffers=7TB")
    end(moving.nodes[1])
    end(moving.nodes[2])
    await_condition(lambda: [status_of(balancer, node) for node in (1, 2)] == ["down"] * 2, 20)
    bctl(balancer, "parameters", "reset", "shared_buffers")
    assert "runs with the former values" in bctl(balancer, "nodes", "restart", "1", code=FAILED).err
    bctl(balancer, "nodes", "recover", "2")
    moving.await_roles("primary", "standby", "standby")
    assert files(moving)[:2] == before[:2] and not any("7TB" in line for line in files(moving)[2])


def test_a_switchover_takes_back_a_value_with_which_the_old_primary_does_not_start(moving, guard, settings, bctl):
    """The check before the stop does not try huge pages. The machine must have less than 1 GB of them."""
    balancer = guard(**settings)
    bctl(balancer, "parameters", "set", "huge_pages=on", "shared_buffers=1GB")
    assert "was taken back on every server" in bctl(balancer, "switchover", "1").out
    moving.await_roles("standby", "primary", "standby")
    await_condition(lambda: status_of(balancer, 0) == "up", 20)
    assert not any("huge_pages = 'on'" in lines for lines in files(moving))


def test_a_value_that_is_taken_back_names_the_servers_that_run_with_it(moving, guard, settings, bctl):
    balancer = guard(**settings)
    bctl(balancer, "parameters", "set", "shared_buffers=20MB")
    bctl(balancer, "nodes", "restart", "1")
    bctl(balancer, "parameters", "set", "shared_preload_libraries=absent")
    assert "another restart is needed for node 1" in bctl(balancer, "nodes", "restart", "2", code=FAILED).err


def test_a_missing_certificate_takes_no_other_value_back(moving, guard, settings, bctl):
    balancer = guard(**settings)
    bctl(balancer, "parameters", "set", "shared_buffers=20MB")
    moving.nodes[1].query("ALTER SYSTEM SET ssl = on")
    assert "ssl_cert_file" in bctl(balancer, "nodes", "restart", "1", code=FAILED).err and "20MB" in stored(balancer)


def test_values_that_would_stop_servers_or_lock_clients_out_are_refused(moving, guard, bctl):
    for server in moving.nodes:
        for path, name in zip(make_certificate(server.directory, "server"), ("server.crt", "server.key")):
            shutil.copy(path, server.data / name)
            shutil.chown(server.data / name, server.data.stat().st_uid)
            (server.data / name).chmod(0o600)
    for name in "one", "two":
        moving.primary.query("SELECT pg_create_physical_replication_slot(%s)", (name,))
    balancer = guard()
    bctl(balancer, "parameters", "set", "ssl=on", "logging_collector=on")
    with open(moving.nodes[1].data / "pg_hba.conf", "a") as rules:
        rules.write("hostssl all all 192.0.2.0/24 scram-sha-256\n")
    before = files(moving)
    for command, change, words in [
        ("reset", "ssl", "need TLS"),
        ("set", "log_directory=/absent/logs", "cannot write to log_directory"),
        ("set", "max_wal_senders=1", "at least 2"),
        ("set", "max_replication_slots=1", "at least 2"),
    ]:
        assert words in bctl(balancer, "parameters", command, change, code=USAGE).err
    assert files(moving) == before


def test_a_mistake_in_a_librarys_parameter_shows_when_it_is_loaded_and_can_be_reset(moving, guard, settings, bctl):
    balancer, before = guard(**settings), files(moving)
    mistakes = {"auto_explain.log_analize": "on", "auto_explain.log_verbose": "yess"}
    bctl(balancer, "parameters", "set", "shared_preload_libraries=auto_explain", *map("=".join, mistakes.items()))
    bctl(balancer, "nodes", "restart", "1", "--force")
    assert states(balancer, "auto_explain.log_verbose") == ["ok", "differs", "ok"]
    assert bctl(balancer, "parameters", "reset", *mistakes).out == "every server has the change\n"
    assert files(moving) == [sorted([*lines, "shared_preload_libraries = 'auto_explain'"]) for lines in before]
