"""`pgbalancer init`: from an existing cluster to the first query."""

import os
import re
import subprocess

import psycopg
import pytest

from support import processes
from support.guarded_cluster import ADMIT_ALL, SUPERUSER_PASSWORD
from support.paths import postgres_program
from support.ports import free_port
from support.postgres import HOST, USERS
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

OTHER_ADDRESS = "127.0.0.2"


def test_one_command_leads_to_the_first_query_and_to_failover(installation, servers):
    done = installation.init("--listen", f"127.0.0.1, {OTHER_ADDRESS}", servers.uri())
    assert done.returncode == 0, done.stderr
    assert installation.query("SELECT 1", host=OTHER_ADDRESS) == [(1,)]
    assert installation.query("SELECT current_user") == [("app",)]
    # A new user needs no file edited.
    servers.primary.query("CREATE ROLE newcomer LOGIN PASSWORD 'came later'")
    assert installation.query("SELECT current_user", user="newcomer", password="came later") == [("newcomer",)]
    await_condition(lambda: "node 1 would be promoted" in installation.run("ctl", "forecast").stdout, 30, "a failover is possible")
    written = installation.conf.read_text()
    assert written.startswith(installation.by_hand) and SUPERUSER_PASSWORD not in written + done.stdout
    assert re.search("^sequence_pin = '?auto", written, re.MULTILINE)
    # Again: nothing is changed.
    again = installation.init(servers.uri())
    assert again.returncode == 0 and "made" not in again.stdout and "wrote" not in again.stdout
    assert installation.conf.read_text() == written


def test_psql_finds_the_socket_by_itself(installation, servers):
    """Only if the service may create a socket in libpq's default directory."""
    installation.conf.write_text(installation.by_hand.replace("unix_socket_directories = ''\n", ""))
    assert installation.init(servers.uri()).returncode == 0
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
    asked = subprocess.run(
        [postgres_program("psql"), "-X", "-p", str(installation.port), "-U", "app", "-Atc", "SELECT current_user", "shop"],
        env=environment | {"PGPASSWORD": USERS["app"]}, capture_output=True, text=True,
    )  # fmt: skip
    try:
        processes.run_as_server_user(["test", "-w", "/var/run/postgresql"])
    except RuntimeError:
        assert "/var/run/postgresql" not in installation.conf.read_text()
    else:
        assert asked.stdout == "app\n", asked.stderr


def test_print_sql_lets_a_superuser_create_the_roles_later(installation, servers):
    written = installation.init("--print-sql", "--role=printed", servers.uri(*servers.servers), password=None)
    assert written.returncode == 0, written.stderr
    password = re.search("health_check_password = '(.*)'", installation.conf.read_text())[1]
    assert password not in written.stdout and "SCRAM-SHA-256$" in written.stdout
    subprocess.run(
        [postgres_program("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-d", servers.primary_conninfo()],
        input=written.stdout, text=True, check=True, capture_output=True,
    )  # fmt: skip
    done = installation.init(password=None)
    assert done.returncode == 0 and installation.query("SELECT current_user") == [("app",)], done.stderr
    checked = installation.run("check", "--online")
    assert checked.returncode == 0 and checked.stdout.count("works") == 6 and "no errors" in checked.stdout


def test_init_finds_the_primary_from_a_standby_or_a_socket(installation, servers):
    standby = servers.standbys[0]
    done = installation.init("--no-start", "--role=led", servers.uri(standby))
    assert re.findall("(Primary|Standby) +.*:([0-9]+)", done.stdout) == [
        ("Primary", str(servers.primary.port)), ("Standby", str(standby.port)),
    ]  # fmt: skip
    installation.conf.write_text(installation.by_hand)
    done = installation.init("--no-start", "--role=led", servers.primary_conninfo(), password=None)
    # Its roles have no accounts here that the rules for sockets could mean.
    assert done.returncode == 0 and "backend_hostname0 = 'localhost'" in installation.conf.read_text(), done.stderr


def test_init_takes_the_options_of_psql(installation, servers):
    port = servers.primary.port
    done = installation.init("--no-start", "--role=like_psql", "-h", HOST, "-p", str(port), "-U", "postgres")
    assert done.returncode == 0 and re.search(f"Primary +{HOST}:{port}", done.stdout), done
    for words in (
        f"-h{HOST} -p{port} -Uapp shop",
        f"--host={HOST} --port {port} --username=app --dbname=shop",
        f"-d {servers.uri()}/shop -U app",
        f"-U app -d shop -p {port} {HOST}",
    ):
        installation.conf.write_text(installation.by_hand)
        assert 'password authentication failed for user "app"' in installation.init(*words.split()).stderr, words


def test_a_server_on_this_machine_is_reached_by_its_socket(installation, servers):
    """Only if the socket admits password logins and standbys. A socket costs less than TCP."""
    for server in servers.servers:
        servers.admit(server, ADMIT_ALL, "local replication all trust")
    try:
        done = installation.init("--role=close", servers.uri())
        hosts = re.findall("backend_hostname[01] = '(.*)'", installation.conf.read_text())
        assert done.returncode == 0 and hosts == [str(servers.sockets)] * 2, done.stderr
        assert installation.query("SELECT current_user") == [("app",)]
        await_condition(lambda: "node 1 would be promoted" in installation.run("ctl", "forecast").stdout, 30, "a failover is possible")
        written = installation.conf.read_text()
        again = installation.init(servers.uri())
        assert again.returncode == 0 and installation.conf.read_text() == written
    finally:
        for server in servers.servers:
            servers.admit(server, ADMIT_ALL)


def test_init_needs_no_password_on_the_servers_machine(installation, servers):
    """Debian's superuser has no password, and logs in at libpq's default socket."""
    port = servers.primary.port
    usual = f"/var/run/postgresql/.s.PGSQL.{port}"
    try:
        processes.run_as_server_user(["ln", "-s", str(servers.sockets / f".s.PGSQL.{port}"), usual])
    except RuntimeError:
        pytest.skip("nobody may make a socket there")
    try:
        done = installation.init("--no-start", "--role=near", f"postgresql://postgres@localhost:{port}", password=None)
    finally:
        processes.run_as_server_user(["rm", usual])
    assert done.returncode == 0 and "backend_hostname0 = 'localhost'" in installation.conf.read_text(), done.stderr


def test_servers_that_are_configured_are_known_by_any_name(installation, servers):
    by_hand = f"{installation.by_hand}backend_hostname3 = 127.0.0.1\nbackend_port3 = {servers.primary.port}\n"
    installation.conf.write_text(by_hand)
    done = installation.init("--no-start", "--role=namesake", servers.primary_conninfo(), password=None)
    written = installation.conf.read_text()
    assert done.returncode == 0 and written.startswith(by_hand), done.stderr
    assert re.findall("backend_port([0-9]) = ([0-9]+)", written) == [
        ("3", str(servers.primary.port)), ("0", str(servers.standbys[0].port)),
    ]  # fmt: skip


def test_a_server_that_has_several_names_is_listed_once(installation, servers):
    port = servers.primary.port
    uri = f"postgresql://{HOST}:{port},localhost:{port},{HOST}:{servers.standbys[0].port}"
    written = installation.init("--print-sql", "--role=alias", uri, password=None)
    assert written.returncode == 0, written.stderr
    ports = re.findall("backend_port([0-9]) = ([0-9]+)", installation.conf.read_text())
    assert ports == [("0", str(port)), ("1", str(servers.standbys[0].port))]
    # The same name as before, whatever the server is called.
    again = installation.init("--print-sql", "--role=alias", f"postgresql://localhost:{port}", password=None)
    assert again.returncode == 0 and "localhost" not in re.findall("backend_hostname.*", installation.conf.read_text())


def test_a_node_that_is_configured_twice_is_reported(installation, servers):
    names = enumerate((HOST, "localhost"))
    nodes = "".join(f"backend_hostname{n} = {host}\nbackend_port{n} = {servers.primary.port}\n" for n, host in names)
    installation.conf.write_text(installation.by_hand + nodes)
    done = installation.init("--no-start", "--role=twice", servers.uri())
    assert done.returncode == 0 and "is the same server as node 0" in done.stdout


def test_a_server_that_is_down_is_reported_once(installation, servers):
    down = f"{HOST}:{free_port()}"
    host, port = down.split(":")
    by_hand = f"{installation.by_hand}backend_hostname5 = {host}\nbackend_port5 = {port}\n"
    installation.conf.write_text(by_hand)
    done = installation.init("--no-start", "--role=lonely", servers.uri())
    assert done.returncode == 0 and done.stdout.count(down) == 1, done.stdout
    assert f"node 5 ({down}) cannot be reached" in done.stdout and "failed the login test" not in done.stdout
    checked = installation.run("check", "--online")
    assert checked.returncode == 2 and checked.stderr.count(f"{down}) cannot be reached") == 1
    # Who is named and not configured is not forgotten either.
    installation.conf.write_text(installation.by_hand)
    done = installation.init("--no-start", "--role=lonely_too", f"{servers.uri()},{down}")
    assert done.returncode == 0 and done.stdout.count(f"{down} cannot be reached and was not added") == 1
    assert str(port) not in installation.conf.read_text()


def test_paths_that_the_service_may_not_write_are_reported(installation, servers):
    closed = installation.directory / "closed"
    closed.mkdir(mode=0o555)
    installation.conf.write_text(f"{installation.by_hand}log_destination = file\nlog_file = {closed}/pgbalancer.log\n")
    done = installation.init("--no-start", servers.uri())
    assert done.returncode == 0 and f'pgbalancer cannot start: the directory "{closed}"' in done.stdout


def test_refusals_say_what_to_do(installation, servers):
    def refusal(*arguments, **options):
        done = installation.init(*arguments, **options)
        assert done.returncode == 1
        return done.stderr

    assert "password authentication failed" in refusal(servers.uri(), password="guess")
    assert "PGPASSWORD" in refusal(servers.uri(), password=None)
    assert "--print-sql" in refusal("--role=other_one", servers.uri().replace("postgres@", "app@"), password=USERS["app"])
    assert "Connection refused" in refusal(f"postgresql://postgres@{HOST}:{free_port()}")
    assert installation.conf.read_text() == installation.by_hand
    installation.conf.write_text("porrt = 1\n")
    assert f"{installation.conf}:1: error: " in refusal(servers.uri())


def test_standbys_keep_the_role_of_an_installation_that_is_gone(installation, servers):
    """Recovery and switchover have them replicate as cluster_admin_user."""
    assert installation.init("--no-start", "--role=gone", servers.uri()).returncode == 0
    login = {
        "host": HOST, "port": servers.primary.port, "user": "gone_admin", "dbname": "postgres",
        "password": re.search("cluster_admin_password = '(.*)'", installation.conf.read_text())[1],
    }  # fmt: skip
    installation.conf.write_text(installation.by_hand)
    with psycopg.connect(**login, replication="database"):
        done = installation.init("--no-start", "--role=gone", servers.uri())
        assert done.returncode == 0 and "the superuser gone2_admin" in done.stdout, done.stderr
    psycopg.connect(**login).close()


def test_roles_of_another_pgbalancer_are_left_alone(installation, servers):
    assert installation.init("--no-start", "--role=taken", servers.uri()).returncode == 0
    password = re.search("health_check_password = '(.*)'", installation.conf.read_text())[1]
    installation.conf.write_text(installation.by_hand)
    with psycopg.connect(host=HOST, port=servers.primary.port, user="taken", password=password, dbname="postgres"):
        refused = installation.init("--no-start", "--role=taken", servers.uri())
        assert refused.returncode == 1 and "another pgbalancer" in refused.stderr
    await_condition(lambda: installation.init("--no-start", "--role=taken", servers.uri()).returncode == 0, 10, "nobody uses it now")


def test_a_cluster_with_another_manager_gets_no_failover(installation, servers):
    servers.primary.query("CREATE ROLE pgautofailover_replicator")
    try:
        done = installation.init("--role=follower", servers.uri())
        assert done.returncode == 0 and "pg_auto_failover" in done.stdout
        assert "follower_admin" not in servers.primary.scalar("SELECT string_agg(rolname, ' ') FROM pg_roles")
        assert "no standby would be promoted" in installation.run("ctl", "forecast").stdout
    finally:
        servers.primary.query("DROP ROLE pgautofailover_replicator")


def test_a_line_of_pg_hba_that_is_missing_is_shown(installation, servers):
    for server in servers.servers:
        servers.admit(server, f"host all postgres {HOST}/32 scram-sha-256")
    try:
        done = installation.init("--no-start", "--role=kept_out", servers.uri())
        assert done.returncode == 0 and f"host all all {HOST}/32 scram-sha-256" in done.stdout
        checked = installation.run("check", "--online")
        assert checked.returncode == 2 and f"host all all {HOST}/32 scram-sha-256" in checked.stderr
    finally:
        for server in servers.servers:
            servers.admit(server, ADMIT_ALL)


def test_check_fails_for_a_configuration_that_cannot_serve(make_balancer, cluster):
    node = (cluster.primary.host, cluster.primary.port)
    balancer = make_balancer(start=False, client_auth_method="scram-sha-256", backends=[node, (HOST, free_port())])
    balancer.write_conf(unix_socket_directories=balancer.directory / "none")
    checked = balancer.command("check")
    assert checked.returncode == 0 and "no errors" not in checked.stdout
    for shortcoming in ("none\" does not exist", "no client can log in", "cluster_admin_user is not set"):
        assert shortcoming in checked.stderr
    assert balancer.command("check", "--online").returncode == 2


def test_init_advises_hot_standby_feedback(installation, servers):
    (standby,) = servers.standbys
    standby.set(hot_standby_feedback="off")
    standby.reload()
    try:
        await_condition(lambda: standby.scalar("SHOW hot_standby_feedback") == "off")
        done = installation.init("--no-start", "--role=advised", servers.uri())
        assert "hot_standby_feedback is off" in done.stdout + done.stderr
    finally:
        standby.set(hot_standby_feedback="on")
        standby.reload()
