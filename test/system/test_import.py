"""`pgbalancer import`: small files of pgpool-II's and pgbouncer's kind, what they become, and what is said about them."""

import subprocess

import psycopg
import pytest

from support.paths import pgbalancer_binary
from support.postgres import USERS

pytestmark = pytest.mark.pooler_only


def run(*words):
    return subprocess.run([str(word) for word in (pgbalancer_binary(), *words)], capture_output=True, text=True, timeout=20)


def write(directory, **files):
    for name, text in files.items():
        path = directory / name.replace("__", ".")
        path.write_text(text)
        path.chmod(0o600)


def values(text):
    """Of the lines that set something."""
    pairs = (line.split("    # ")[0].split(" = ", 1) for line in text.splitlines() if " = " in line and not line.startswith("#"))
    return {name: value.strip("'") for name, value in pairs}


def imported(directory, name, *options):
    """What becomes of it; it passes `check`."""
    made = run("import", *options, directory / name)
    assert made.returncode == 0, made.stderr
    (directory / "pgbalancer.conf").write_text(made.stdout)
    checked = run("-f", directory / "pgbalancer.conf", "check")
    assert checked.returncode == 0, checked.stderr
    return values(made.stdout), made.stderr


PGPOOL = """
backend_clustering_mode = 'streaming_replication'
listen_addresses = '*'
port = 5433
backend_hostname0 = 'db1.example.com'
backend_port0 = 5432
backend_flag0 = 'ALWAYS_MASTER|ALLOW_TO_FAILOVER'
backend_hostname1 = 'db2.example.com'
backend_flag1 = 'ALLOW_TO_FAILOVER'
backend_hostname2 = ''
backend_weight2 = 1
num_init_children = 64
health_check_period = 10
health_check_user = 'health'
health_check_password = ''
health_check_database = ''
sr_check_period = 10
failover_command = ''
failback_command = ''
white_function_list = 'get_.*'
pcp_listen_addresses = 'localhost'
pid_file_name = '/run/pgpool.pid'
print_timestamp = on
memory_cache_enabled = on
"""


def test_pgpool(tmp_path):
    write(tmp_path, pgpool__conf=PGPOOL, pool_passwd="health:TEXTchecks\napp:TEXTshop\n")
    made, report = imported(tmp_path, "pgpool.conf")
    assert made["listen_addresses"] == "*" and made["port"] == "5433"
    assert made["backend_hostname1"] == "db2.example.com"
    assert made["health_check_password"] == "checks"  # looked up there
    assert made["read_only_function_list"] == "get_.*"
    assert made["auto_failback"] == "off"
    # Nobody promoted a standby, and nobody does.
    assert made["backend_flag0"] == "DISALLOW_TO_FAILOVER|ALWAYS_PRIMARY"
    assert made["backend_flag1"] == "DISALLOW_TO_FAILOVER"
    for name in ("failover_command", "health_check_database", "sr_check_period", "pid_file_name", "num_init_children", "backend_weight2"):
        assert name not in made
    assert "memory_cache_enabled = on" in report and "no query cache" in report
    assert "checks" not in report


def test_what_data_depends_on_is_refused(tmp_path):
    write(tmp_path, pgpool__conf=PGPOOL + "replication_mode = on\n", pool_passwd="health:TEXTchecks\n")
    refused = run("import", tmp_path / "pgpool.conf")
    assert refused.returncode == 2 and refused.stdout == ""
    assert f"{tmp_path}/pgpool.conf:25: replication_mode = on" in refused.stderr
    assert "port" in imported(tmp_path, "pgpool.conf", "--accept=replication_mode")[0]


def test_an_unclosed_quote_in_a_database_line_is_refused(tmp_path):
    write(tmp_path, pgbouncer__ini="[databases]\n* = port=5433 host='db1 user=app\n[pgbouncer]\nauth_type = trust\n")
    refused = run("import", tmp_path / "pgbouncer.ini")
    assert refused.returncode == 2 and "pgbouncer.ini:2\n    the value of host has no closing quote" in refused.stderr


NODES = "backend_hostname0 = a\nbackend_hostname1 = b\n"


@pytest.mark.parametrize(
    "lines, becomes",
    [
        ("failover_command = 'promote %m'", {"failover_command": "promote %m", "backend_flag0": None}),
        ("backend_flag1 = ALWAYS_MASTER\nfailover_command = x", {"backend_flag1": "ALLOW_TO_FAILOVER|ALWAYS_PRIMARY"}),
        ("health_check_period = 0\nsr_check_user = s\nsr_check_password = TEXTp", {"health_check_user": "s", "health_check_password": "p"}),
        ("client_idle_limit = 60", {"client_idle_limit": "1min", "idle_transaction_timeout": "1min"}),
        ("sr_check_period = 0\ndelay_threshold = 1000", {"sr_check_period": "0", "delay_threshold": None}),
        ("master_slave_mode = on", {"load_balance_mode": "off"}),
        ("num_init_children = 40\nreserved_connections = 10", {"max_client_conn": "30"}),
        ("black_function_list = 'nextval,setval,f'", {"write_function_list": "f"}),
        ("connect_timeout0 = 5000\nconnect_timeout1 = 7000", {"connect_timeout": "7s"}),
        ("pcp_listen_addresses = '*'", {"rest_api_hostname": "*", "rest_api_auth": "on", "listen_addresses": None}),
        ("database_redirect_preference_list = 'a:slave,b:master(0.5)'", {"database_redirect_preference_list": "a:standby, b:primary(0.5)"}),
        (
            "use_watchdog = on\nwd_hostname = 'me'\nother_pgpool_hostname0 = 'he'\nother_pgpool_port0 = 9999\ndelegate_IP = '192.0.2.9'",
            {"hostname0": "he", "hostname1": "me", "pgbalancer_node_id": "1", "delegate_ip": "192.0.2.9"},
        ),
    ],
    ids=lambda value: value.split(" ")[0] if isinstance(value, str) else "",
)
def test_what_means_something_else(tmp_path, lines, becomes):
    write(tmp_path, pgpool__conf=NODES + lines + "\n")
    made, _ = imported(tmp_path, "pgpool.conf")
    assert {name: made.get(name) for name in becomes} == becomes


PGBOUNCER = """
;; the shop
[databases]
shop = host=db1.example.com port=5433 pool_mode=session
reports = host=db1.example.com port=5433 user=reporter password='it''s'

[pgbouncer]
listen_addr = *
auth_type = scram-sha-256
auth_file = userlist.txt
pool_mode = statement
server_idle_timeout = 60
server_connect_timeout = 15
query_timeout = 5
"""


def test_pgbouncer(tmp_path):
    write(tmp_path, pgbouncer__ini=PGBOUNCER, userlist__txt='; ours\n"app" "a ""b"""\n"nobody" ""\n"reporter" "it\'s"\n')
    made, report = imported(tmp_path, "pgbouncer.ini")
    assert made["backend_hostname0"] == "db1.example.com" and made["backend_port0"] == "5433"
    assert made["port"] == "6432" and made["pool_mode"] == "transaction"
    assert made["database_pool_mode"] == "shop:session"
    assert made["server_user_map"] == "reports:all:reporter"
    assert made["connection_life_time"] == "1min" and made["connect_timeout"] == "15s"
    assert made["pool_passwd"] == str(tmp_path / "userlist.txt")
    assert "query_timeout = 5" in report and "nobody" in report


@pytest.mark.parametrize("keepalive, becomes", [(1, ["2min", "7s", "9", "12500ms"]), (0, ["0", "0", "0", "12500ms"])])
def test_pgbouncers_tcp_parameters(tmp_path, keepalive, becomes):
    lines = f"tcp_keepalive = {keepalive}\ntcp_keepidle = 120\ntcp_keepintvl = 7\ntcp_keepcnt = 9\ntcp_user_timeout = 12500\n"
    write(tmp_path, pgbouncer__ini=PGBOUNCER + lines, userlist__txt='"reporter" "it\'s"\n')
    made, _ = imported(tmp_path, "pgbouncer.ini")
    assert [made[f"tcp_{name}"] for name in ("keepalives_idle", "keepalives_interval", "keepalives_count", "user_timeout")] == becomes


def test_places_that_may_not_be_written_are_left(session_directory, tmp_path):
    """As PostgreSQL's own are, where Debian's pgbouncer.ini has them."""
    open_to_all = session_directory.make("places", for_server=True)
    open_to_all.chmod(0o777)
    (tmp_path / "closed").mkdir(mode=0o555)
    for directory, taken in (open_to_all, True), (tmp_path / "closed", False), (tmp_path / "none", False):
        places = f"logfile = {directory}/pgbouncer.log\nunix_socket_dir = {directory}\n"
        write(tmp_path, pgbouncer__ini=PGBOUNCER + places, userlist__txt='"app" "secret"\n"reporter" "it\'s"\n')
        write(tmp_path, pgpool__conf=f"{NODES}logging_collector = on\nlog_directory = {directory}\nunix_socket_directories = {directory}\n")
        for name in "pgbouncer.ini", "pgpool.conf":
            made, report = imported(tmp_path, name)
            assert made.get("log_file") == (f"{directory}/pgbalancer.log" if taken else None)
            assert made.get("unix_socket_directories") == (str(directory) if taken else None)
            assert taken or (f'cannot write to "{directory}"' in report and "pgbalancer.log in work_dir" in report and "/tmp" in report)


def test_rules_that_are_missing_let_nobody_in(tmp_path):
    write(tmp_path, pgpool__conf=NODES + "enable_pool_hba = on\n", pool_passwd="app:TEXTshop\n")
    refused = run("import", tmp_path / "pgpool.conf")
    assert refused.returncode == 2 and refused.stdout == ""
    assert f"{tmp_path}/pool_hba.conf" in refused.stderr and "from everywhere" in refused.stderr
    assert "enable_pool_hba" not in imported(tmp_path, "pgpool.conf", "--accept=enable_pool_hba")[0]
    write(tmp_path, pool_hba__conf="host all all 192.0.2.0/24 scram-sha-256\n")
    assert imported(tmp_path, "pgpool.conf")[0]["enable_pool_hba"] == "on"


def test_a_directory_of_its_own(tmp_path):
    """The files outlive pgbouncer, and a password in pgbouncer.ini is where it is looked for."""
    write(tmp_path, pgbouncer__ini=PGBOUNCER, userlist__txt='"app" "TEXTile"\n"nobody" ""\n')
    assert "--output-directory" in run("import", tmp_path / "pgbouncer.ini").stderr
    words = ("import", f"--output-directory={tmp_path}/new", tmp_path / "pgbouncer.ini")
    made = run(*words)
    assert made.returncode == 0 and made.stdout == "", made.stderr
    assert (tmp_path / "new/pool_passwd").read_text() == "app:TEXTTEXTile\nreporter:TEXTit's\n"
    assert (tmp_path / "new/pool_passwd").stat().st_mode & 0o777 == 0o600
    checked = run("-f", tmp_path / "new/pgbalancer.conf", "check")
    assert checked.returncode == 0, checked.stderr
    again = run(*words)
    assert again.returncode == 1 and "already exists" in again.stderr


def test_rules_go_along_unless_they_name_files(tmp_path):
    """The comments of every sample speak of such files."""
    for rules, copied in (("# @names\nhost all all ::1/128 trust\n", True), ("local all @names trust\n", False)):
        write(tmp_path, pgpool__conf=NODES + "enable_pool_hba = on\n", pool_passwd="", pool_hba__conf=rules, names="app\n")
        new = tmp_path / f"new{copied}"
        made = run("import", f"--output-directory={new}", tmp_path / "pgpool.conf")
        assert made.returncode == 0 and (new / "pool_hba.conf").exists() == copied, made.stderr


def test_clients_of_pgbouncer_get_in(make_balancer, cluster, tmp_path):
    """With the passwords that userlist.txt has, which is also where the one for the health check comes from."""
    lines = "".join(f'"{user}" "{USERS[user]}"\n' for user in ("health", "app"))
    server = f"host={cluster.primary.host} port={cluster.primary.port}"
    text = f"[databases]\n* = {server}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nauth_file = userlist.txt\n"
    write(tmp_path, pgbouncer__ini=text, userlist__txt=lines)
    made, _ = imported(tmp_path, "pgbouncer.ini")
    own = make_balancer(start=False)
    own.write_conf(**(made | {"port": own.port, "log_connections": "off", "unix_socket_directories": own.directory}))
    own.start()
    assert own.query("SELECT current_user", user="app", password=USERS["app"], dbname="postgres") == [("app",)]
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        own.query("SELECT 1", user="app", password="wrong", dbname="postgres")


def test_check_names_it_first(tmp_path):
    write(tmp_path, pgpool__conf=PGPOOL, pgbouncer__ini=PGBOUNCER)
    for name in ("pgpool.conf", "pgbouncer.ini"):
        checked = run("-f", tmp_path / name, "check")
        assert checked.returncode == 2
        assert "pgbalancer import" in checked.stderr.splitlines()[0]
    assert len(checked.stderr.splitlines()) == 1  # not a word about what pgbouncer's lines are not
