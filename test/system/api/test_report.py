"""`bctl report` writes what a bug report needs, and no password, key or constant. Each planted secret begins with "hush"."""

import re
import stat

import pytest

from support.bctl import Bctl, Ctl
from support.incident import UPDATE
from support.moving_cluster import data_directories, end
from support.ports import free_port
from support.raw_client import RawClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SECRET_SETTINGS = {
    "auth_password": "hush_password",
    "rest_api_secret_key": "hush_key_" + "0123456789abcdef" * 2,
    "event_command": "true hush_event_command",
    "server_reset_query": "SELECT 'hush_reset_query'",
    "server_check_query": "SELECT 'hush_check_query'",
    "auth_query": "SELECT $1, 'hush_auth_query'",
    "primary_routing_query_pattern_list": "hush_pattern",
    "backend_tags0": "token=hush_tag",
    "database_name0": "*",
    "database_name1": "shop",
    "database_user1": "app",
    "database_password1": "TEXThush_database_password",
    "database_connect_query1": "SELECT 'hush_connect_query'",
    "database_settings1": "application_name=hush_setting",
}


def report(bctl, directory) -> dict[str, str]:
    """Returns the file's parts by their titles, after checking that the file has no secret."""
    path = directory / f"report{len(list(directory.glob('report*')))}"
    done = bctl("report", path)
    assert (done.code, done.out) == (0, f"{path}\n") and "host, user, database" in done.err, done
    text = path.read_text()
    assert re.findall(r"hush\w*", text) == [], text
    return {title.split(",")[0]: body for title, body in (part.split("\n", 1) for part in text.split("\n## ")[1:])}


def configuration(parts) -> dict[str, str]:
    return dict(re.findall(r"(?m)^([a-z]\w+) +(.*?) *$", parts["Configuration that differs from the defaults"]))


def test_the_report_has_every_part_but_no_secret_of_the_configuration_or_of_a_command(guard, moving, tmp_path):
    failing = "echo password=hush_output >&2; exit 1"
    balancer = guard(**SECRET_SETTINGS | data_directories(moving), recovery_command=failing, client_idle_limit="700s")
    bctl = Bctl(tmp_path, "-f", balancer.conf_path)
    assert bctl("parameters", "set", "archive_command=true hush_stored").code == 0
    assert bctl("nodes", "recover", 2, "--force").code == 1
    assert "hush_output" in bctl("operations").out and "hush_output" in bctl("events").out
    assert "hush_event_command" in bctl("config", "show").out and "hush_stored" in bctl("parameters").out

    parts = report(bctl, tmp_path)
    assert "Could not be read" not in str(parts)
    version, grammar, commit = re.match(r"pgbalancer (.*)\nSQL grammar: (.*)\nCommit: (.*)", balancer.command("--version").stdout).groups()
    assert re.search(rf"bctl +{version}\+{commit}\nSystem +\w.*\nKernel +Linux", parts["bctl and its machine"])
    assert re.search(rf"pgbalancer +{version}\nSQL grammar +{grammar}\nCommit +{commit}", parts["Running pgbalancer"])
    assert "{}.{}".format(*divmod(int(moving.nodes[0].scalar("SHOW server_version_num")), 10000)) in parts["Servers"]
    values = configuration(parts)
    assert (values["client_idle_limit"], values["database_name1"], values["recovery_command"]) == ("700s", "shop", "(left out)")
    assert set(SECRET_SETTINGS) <= set(values) and "failover_command" not in values
    assert all(str(node.port) in parts["Nodes"] for node in moving.nodes)
    assert "Servers up" in parts["Health"] and "Ready for failover" in parts["Forecast"]
    assert re.search("recovery +failed +2", parts["Operations"]) and "recovery" in parts["Events"]


def test_the_report_says_why_a_node_is_down(guard, moving, tmp_path):
    balancer = guard()
    end(moving.nodes[2])
    await_condition(lambda: "Connection refused" in Bctl(tmp_path, "-f", balancer.conf_path)("nodes").out)
    parts = report(Bctl(tmp_path, "-f", balancer.conf_path), tmp_path)
    assert "Connection refused" in parts["Nodes"] and re.search("node_status +2 .* up -> ", parts["Events"])


def test_the_report_names_the_members_of_the_watchdog_but_not_their_key(guards, tmp_path):
    leader, *others = guards(3, wd_authkey="hush_watchdog_" + "0123456789abcdef" * 2)
    parts = report(Bctl(tmp_path, "-f", leader.conf_path), tmp_path)
    assert "LEADER" in parts["Watchdog"] and all(str(other.port) in parts["Watchdog members"] for other in others)


def test_a_lock_wait_is_reported_without_constants(incident, tmp_path):
    incident.start()
    (holder,) = incident.clients(1, incident.cluster.primary, application_name="billing")
    incident.lock_a_row(holder)
    incident.send([holder], "DELETE /* hush_comment */ FROM stock WHERE 'hush_holder' = pg_sleep(600)::text AND n <> 987654321")
    incident.send(incident.clients(3), f"{UPDATE} WHERE 'hush_waiter' <> ''")
    incident.await_cause("lock_holder", "DELETE")
    diagnosis = report(incident.bctl, tmp_path)["Diagnosis"]
    assert re.search(r"lock_holder: .*billing.*FROM stock WHERE \?", diagnosis) and "987654321" not in diagnosis


def test_a_prepared_transaction_is_reported_without_its_identifier(incident, tmp_path):
    incident.start()
    (holder,) = incident.clients(1, incident.cluster.primary)
    incident.lock_a_row(holder)
    holder.rows("PREPARE TRANSACTION 'hush_identifier'")
    incident.stack.callback(holder.query, "ROLLBACK PREPARED 'hush_identifier'")
    incident.send(incident.clients(3), UPDATE)
    assert "hush_identifier" in incident.await_cause("lock_holder", "hush_identifier")["command"]
    assert "for a lock of prepared transaction (left out)" in report(incident.bctl, tmp_path)["Diagnosis"]


@pytest.mark.parametrize(
    "sql, sqlstate",
    [
        ("INSERT INTO people VALUES ('hush_email')", "23505"),
        ("SELECT 'hush_number'::int FROM people", "22P02"),
        ("DO $$ BEGIN RAISE 'hush_raised'; END $$", "P0001"),
        ('SELECT FROM people WHERE email LIKE "hush_quoted"', "42703"),
        ("DELETE FROM people WHERE email LIKE hush_unquoted", "42703"),
    ],
    ids=["duplicate key", "invalid input", "raised", "double quotes", "no quotes"],
)
def test_failing_statements_are_reported_without_constants(incident, tmp_path, sql, sqlstate):
    incident.start()
    (client,) = incident.clients(1)
    client.rows("CREATE TABLE people (email text PRIMARY KEY); INSERT INTO people VALUES ('hush_email')")

    def is_named():
        for _ in range(5):
            assert any("hush" in str(message.fields) for message in client.query(sql) if message.kind == b"E")
        return any(sql.split()[0] in cause["sentence"] for cause in incident.causes())

    await_condition(is_named, 30)
    assert re.search(f"failing_statements: .*{sqlstate}.*{sql.split()[0]}", report(incident.bctl, tmp_path)["Diagnosis"])


def test_refused_logins_are_reported_without_the_message_of_the_server(incident, tmp_path):
    incident.start()
    incident.cluster.primary.query(f"ALTER DATABASE {incident.dbname} SET session_preload_libraries = 'hush_library'")

    def is_named():
        with RawClient(incident.balancer) as client:
            client.start(incident.dbname)
        return "hush_library" in str(incident.causes())

    await_condition(is_named, 30)
    assert f"logins of {incident.dbname}/app" in report(incident.bctl, tmp_path)["Diagnosis"]


@pytest.mark.parametrize("tool", [Bctl, Ctl])
def test_the_configuration_file_is_reported_if_pgbalancer_is_down(make_balancer, tool, tmp_path):
    discovery = {"backend_discovery": f"patroni:http://127.0.0.1:{free_port()}/hush_url", "backend_discovery_password": "hush_discovery"}
    balancer = make_balancer(start=False, client_idle_limit="700s", **SECRET_SETTINGS | discovery)
    parts = report(tool(tmp_path, "-f", balancer.conf_path), tmp_path)
    assert "pgbalancer does not answer" in parts["Nodes"] and "Linux" in parts["bctl and its machine"]
    assert (configuration(parts)["client_idle_limit"], configuration(parts)["backend_discovery"]) == ("700s", "(left out)")


@pytest.mark.parametrize(
    "mistake, named",
    [("max_pol = 20", "unknown"), ("max_pool = hush_many", "max_pool"), ("hush", ""), ("auth_password = 'hush_open", "auth_password")],
)
def test_a_mistake_in_the_configuration_file_is_reported_with_its_line(make_balancer, mistake, named, tmp_path):
    balancer = make_balancer(start=False, client_idle_limit="700s", health_check_database="postgresql://app:hush_url@db/shop")
    lines = [*balancer.conf_path.read_text().splitlines(), mistake]
    balancer.conf_path.write_text("\n".join(lines) + "\n")
    parts = report(Bctl(tmp_path, "-f", balancer.conf_path), tmp_path)
    assert re.search(f"pgbalancer.conf:{len(lines)}: error: .*{named}", parts["Configuration that differs from the defaults"])
    assert configuration(parts)["client_idle_limit"] == "700s" and "relcache_expire" not in configuration(parts)


def test_the_entries_of_a_pgbouncer_ini_are_reported_without_secrets(tmp_path):
    entry = f"shop = host=127.0.0.1 port={free_port()} user=app password=hush_entry connect_query='SELECT hush_query()'"
    (tmp_path / "pgbouncer.ini").write_text(f"[databases]\n{entry}\n[pgbouncer]\nauth_type = any\n")
    assert "shop" in configuration(report(Bctl(tmp_path, "-f", tmp_path / "pgbouncer.ini"), tmp_path)).values()


def test_a_missing_login_is_noted_and_the_rest_is_written(make_balancer, tmp_path):
    balancer = make_balancer(rest_api_auth="on", rest_api_secret_key=SECRET_SETTINGS["rest_api_secret_key"])
    parts = report(Bctl(tmp_path, "-p", balancer.rest_port, BCTL_TOKEN="hush_token"), tmp_path)
    assert "a login or a right is missing" in parts["Nodes"] and "Servers up" in parts["Health"]


def test_the_file_is_private_and_never_overwritten(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    bctl = Bctl(tmp_path, f"--url=http://anna:hush_url@127.0.0.1:{free_port()}")
    (path,) = [tmp_path / name for name in bctl("report").out.split()]
    assert re.fullmatch(r"pgbalancer-report-\d{8}-\d{6}\.txt", path.name) and stat.S_IMODE(path.stat().st_mode) == 0o600
    assert "does not answer" in path.read_text() and "hush" not in path.read_text()
    path.write_text("mine")
    done = bctl("report", path)
    assert (done.code, done.out, path.read_text()) == (1, "", "mine") and "File exists" in done.err
