"""What the name pgbouncer changes is a parameter: it can be turned on in a pgbalancer.conf, and off in a pgbouncer.ini."""

import re
import signal

import pytest

from support import frontend
from support.bctl import Bctl
from support.ports import free_port
from support.postgres import USERS
from support.raw_client import RawClient, connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PGBOUNCER_LINE = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} \S+ \[\d+\] [A-Z]+ ")


@pytest.fixture(params=[True, False], ids=["on_in_pgbalancer", "off_in_pgbouncer"])
def is_on(request):
    return request.param


@pytest.fixture
def start(is_on, make_balancer, make_bouncer):
    """start(name, **settings) starts the program for which this value of the parameter is not the default."""

    def make(name, values=("off", "on"), **settings):
        if is_on:
            return make_balancer(**{name: values[1], "database_name0": "*"} | settings)
        bouncer = make_bouncer(start=False, **{f"pgbalancer.{key}": value for key, value in (settings | {name: values[0]}).items()})
        bouncer.launch()
        bouncer.await_log(" is serving on ")
        return bouncer

    return make


def test_pgbouncer_messages_chooses_the_texts_of_errors_and_log_lines(start, is_on):
    pooler = start("pgbouncer_messages", client_idle_limit="1s", log_connections="on")
    with connected(pooler) as client:
        error = client.receive_until(b"E")[-1]
    assert (error.fields["C"] == "08P01") == is_on
    assert ("login attempt: db=postgres user=app" in pooler.log_text()) == is_on
    assert ('database "postgres", user "app"' in pooler.log_text()) != is_on


def test_log_format_chooses_the_form_of_lines(start, is_on):
    pooler = start("log_format", ("text", "pgbouncer"))
    line = next(line for line in pooler.log_text().splitlines() if " is serving on " in line)
    assert bool(PGBOUNCER_LINE.match(line)) == is_on


def test_pgbouncer_pools_decides_whether_a_long_wait_ends_the_session(start, is_on):
    pooler = start("pgbouncer_pools", pool_mode="transaction", default_pool_size=1, query_wait_timeout="3s")
    with connected(pooler) as holder, connected(pooler) as waiter:
        holder.rows("BEGIN; SELECT txid_current()")
        waiter.send(frontend.query("SELECT txid_current()"))
        error = waiter.receive_until(b"E")[-1]
    assert (error.fields["S"], error.fields["C"]) == (("FATAL", "08P01") if is_on else ("ERROR", "53300"))


def test_a_reload_changes_max_client_conn_with_and_without_pgbouncer_pools(start, is_on):
    pooler = start("pgbouncer_pools", max_client_conn=50)
    if is_on:
        pooler.write_conf(max_client_conn=5000)
    else:
        pooler.write_ini(**{"pgbalancer.max_client_conn": 5000})
    pooler.signal(signal.SIGHUP)
    await_condition(lambda: "configuration reloaded" in pooler.log_text())
    shown = {row[0]: row[1] for row in pooler.query("SHOW POOL_STATUS", dbname="postgres", user="postgres")}
    assert shown["max_client_conn"] == "5000"


def test_check_warns_of_pgbouncer_pools_without_a_database(make_balancer):
    checked = make_balancer(start=False, pgbouncer_pools="on").command("check")
    assert "set database_name0 = '*'" in checked.stdout + checked.stderr


def test_pgbouncer_process_decides_whether_sigterm_waits_for_idle_clients(start, is_on):
    pooler = start("pgbouncer_process", pool_mode="transaction")
    with connected(pooler) as client:
        pooler.signal(signal.SIGTERM)
        if is_on:
            await_condition(lambda: "waiting for all clients disconnect" in pooler.log_text())
            assert client.value("SELECT 1") == "1"
        else:
            assert client.receive_to_end()[-1].fields["C"] == "57P01"
    assert pooler.wait(30) == 0


def test_pgbouncer_files_decides_whether_a_missing_password_file_prevents_the_start(make_balancer, make_bouncer):
    balancer = make_balancer(pgbouncer_files="on", pool_passwd="missing")
    assert balancer.query("SELECT 1", dbname="postgres") == [(1,)]
    bouncer = make_bouncer(start=False, auth_file="missing", **{"pgbalancer.pgbouncer_files": "off"})
    refused = bouncer.run(bouncer.ini_path)
    assert refused.returncode == 1 and "cannot be read" in refused.stderr


def test_pgbouncer_files_reads_pool_passwd_as_a_userlist(make_balancer):
    balancer = make_balancer(pgbouncer_files="on", client_auth_method="password", secrets=[f'"app" "{USERS["app"]}"'])
    assert balancer.query("SELECT current_user", dbname="postgres", password=USERS["app"]) == [("app",)]
    with RawClient(balancer) as client:
        assert client.start(password="wrong")[-1].kind == b"E"


def test_lend_pinned_connections_decides_whether_a_waiting_client_is_served(start, is_on):
    pooler = start("lend_pinned_connections", pool_mode="transaction", default_pool_size=1, query_wait_timeout="30s" if is_on else "5s")
    with connected(pooler) as job, connected(pooler, timeout=60) as other:
        job.rows("CREATE TEMP TABLE pins_its_session (n int)")
        other.send(frontend.query("SELECT txid_current()"))
        assert other.receive_until(b"D", b"E")[-1].kind == (b"D" if is_on else b"E")


def test_config_get_names_each_layer(make_bouncer, tmp_path):
    port = free_port()
    own = {"pgbalancer.enable_rest_api": "on", "pgbalancer.rest_api_port": port, "pgbalancer.rest_api_hostname": "127.0.0.1"}
    bouncer = make_bouncer(min_pool_size=0, **own, **{"pgbalancer.work_dir": "$directory"})
    bctl = Bctl(tmp_path, "-p", port)

    def told(name):
        done = bctl("config", "get", name)
        return done.out.strip(), done.err.strip()

    assert told("top_statements") == ("1000", "layer: default")
    assert told("pgbouncer_pools") == ("on", "layer: pgbouncer")
    line = bouncer.ini_path.read_text().splitlines().index("min_pool_size = 0") + 1
    assert told("min_pool_size") == ("0", f"layer: file ({bouncer.ini_path}:{line})")
    assert told("num_init_children") == ("2", "layer: variable (PGBALANCER_CONF_NUM_INIT_CHILDREN)")
    assert bctl("config", "set", "min_pool_size", 1).code == 0
    assert told("min_pool_size") == ("1", "layer: override (API)")
    bouncer.admin("SET min_pool_size = 2")
    assert told("min_pool_size") == ("2", "layer: console (API)")
