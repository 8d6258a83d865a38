"""Who may log in under the name pgbouncer, and to the entries of pgbalancer.conf. Debian's pgbouncer must agree where it can."""

import concurrent.futures
import contextlib
import getpass
import subprocess
from pathlib import Path

import psycopg
import pytest

from support import frontend as fe
from support import processes
from support.authority import Authority, new_key
from support.directory import ROOT_DN, Directory, SilentServer, person, unit
from support.name_server import may_mount, with_files
from support.paths import pgbalancer_binary
from support.postgres import USERS, PostgresCluster
from support.raw_client import RawClient, cancel, connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

WRONG_PASSWORD = "password authentication failed"


def outcome(target, user="app", dbname="postgres", **how) -> str:
    """The user at the server, or the error of the login."""
    try:
        with target.connect(user=user, dbname=dbname, **how) as connection:
            return "console" if dbname == "pgbouncer" else connection.execute("SELECT current_user").fetchone()[0]
    except psycopg.OperationalError as error:
        return str(error).split("FATAL:  ")[-1].splitlines()[0]


# Names


def test_trust_admits_only_known_users_to_known_databases(make_either):
    bouncer = make_either("postgres = $server\nforced = $server dbname=postgres user=other", files={"userlist.txt": '"app" ""\n'})
    assert outcome(bouncer) == "app"
    assert outcome(bouncer, dbname="forced") == "other"
    assert outcome(bouncer, dbname="missing") == "no such database: missing"
    for dbname in ("postgres", "forced", "missing"):
        assert outcome(bouncer, "health", dbname) == '"trust" authentication failed'
    bouncer.await_log("login attempt: db=missing user=app tls=no")
    bouncer.await_log("closing because: no such database: missing")


def test_any_ignores_the_name_but_needs_a_server_user(make_either):
    bouncer = make_either("postgres = $server user=other", auth_type="any")
    assert outcome(bouncer, "nobody") == "other"
    with bouncer.connect(user="nobody", dbname="pgbouncer") as console, pytest.raises(psycopg.Error, match="admin access needed"):
        console.execute("PAUSE")


def test_any_refuses_an_entry_without_a_server_user(make_bouncer):
    bouncer = make_bouncer("postgres = $server", auth_type="any")
    assert outcome(bouncer) == "bouncer config error"
    bouncer.await_log('the method "any" needs a database entry with a user')


def test_any_counts_clients_for_the_server_user(make_bouncer):
    bouncer = make_bouncer("postgres = $server user=other", users="other = max_user_client_connections=1", auth_type="any")
    with bouncer.connect(dbname="postgres", user="one"):
        assert outcome(bouncer, "two") == "client connections exceeded (max_user_client_connections)"


def test_the_password_of_an_entry_serves_only_that_entry(make_either, cluster):
    cluster.make_auth_databases()
    entries = "own = $server dbname=auth_scram user=other password=other-secret\nnone = $server dbname=auth_scram user=other"
    bouncer = make_either(entries, files={"userlist.txt": '"app" "x"\n"other" "outdated"\n'}, auth_type="md5")
    assert outcome(bouncer, dbname="own", password="x") == "other"
    assert WRONG_PASSWORD in outcome(bouncer, dbname="none", password="x")
    assert outcome(bouncer, "other", "own", password="other-secret") == WRONG_PASSWORD


def test_waiting_clients_cause_one_refused_login(make_bouncer, cluster, dbname):
    bouncer = make_bouncer(workers=1, pool_mode="transaction", default_pool_size=1)
    with contextlib.ExitStack() as stack:
        holder, *waiters = [stack.enter_context(connected(bouncer, dbname)) for _ in range(3)]
        holder.rows("BEGIN; SELECT 1")
        cluster.primary.query(f"REVOKE CONNECT ON DATABASE {dbname} FROM PUBLIC, app")
        bouncer.admin("RECONNECT")
        for waiter in waiters:
            waiter.send(fe.query("SELECT 1"))
        await_condition(lambda: bouncer.show("POOLS", database=dbname, cl_waiting=2), what="both clients wait")
        bouncer.admin("SET default_pool_size = 2")
        for waiter in waiters:
            assert waiter.receive_to_end()[-1].sqlstate == "42501"
        await_condition(lambda: bouncer.show("POOLS", database=dbname, sv_login=0), what="no login is under way")
        assert bouncer.log_text().count("server login failed") == 1


def test_a_missing_entry_shows_only_after_the_password(make_balancer):
    balancer = make_balancer(database_name0="postgres", client_auth_method="scram-sha-256", auth_user="postgres")
    assert outcome(balancer, dbname="oracle", password=USERS["app"]) == 'database "oracle" does not exist'
    assert WRONG_PASSWORD in outcome(balancer, dbname="oracle", password="wrong")


def test_the_console_admits_only_its_users(make_either):
    bouncer = make_either(auth_type="md5", stats_users="health")
    assert outcome(bouncer, "health", "pgbouncer", password=USERS["health"]) == "console"
    assert outcome(bouncer, "health", "pgbouncer", password="wrong") == WRONG_PASSWORD
    assert outcome(bouncer, "app", "pgbouncer", password=USERS["app"]) == "not allowed"
    assert outcome(bouncer, "pgbouncer", "pgbouncer", password="none") in (WRONG_PASSWORD, "not allowed")


def test_the_built_in_user_needs_the_poolers_own_account(make_either):
    bouncer = make_either(auth_type="md5")
    command = ["psql", "-Xw", "-h", bouncer.directory, "-p", str(bouncer.port), "-c", "SHOW VERSION", "pgbouncer", "pgbouncer"]
    processes.run_as_server_user(command)
    if getpass.getuser() == "root":
        assert outcome(bouncer, "pgbouncer", "pgbouncer", host=str(bouncer.directory), password="none") != "console"


def test_limits_of_entries_and_users_count_clients(make_bouncer):
    entries = "small = $server dbname=postgres max_db_client_connections=1\n* = $server"
    bouncer = make_bouncer(entries, users="other = max_user_client_connections=1", max_client_conn=3)
    with bouncer.connect(dbname="small"), bouncer.connect(dbname="postgres", user="other"):
        assert outcome(bouncer, dbname="small") == "client connections exceeded (max_db_client_connections)"
        assert outcome(bouncer, "other") == "client connections exceeded (max_user_client_connections)"
        with bouncer.connect(dbname="postgres"):
            assert outcome(bouncer) == "no more connections allowed (max_client_conn)"
            assert bouncer.show("USERS", name="app")[0]["current_client_connections"] == 2


# Files


def test_auth_file_counts_up_to_its_first_bad_line(make_either):
    text = '; note\n"app" "old"\n"app" "TEXT""new" rest\n"health" ""\n# no comment\n"other" "x"\n'
    bouncer = make_either(files={"userlist.txt": text}, auth_type="plain")
    assert outcome(bouncer, password='TEXT"new') == "app"
    for user, password in [("app", "old"), ("app", '"new'), ("health", "x"), ("other", "x")]:
        assert outcome(bouncer, user, password=password) == WRONG_PASSWORD


def test_a_reload_takes_a_user_away(make_bouncer):
    bouncer = make_bouncer()
    assert outcome(bouncer, "other") == "other"
    bouncer.write("userlist.txt", '"postgres" ""\n')
    bouncer.reload()
    assert outcome(bouncer, "other") == '"trust" authentication failed'


# PostgreSQL would admit `app` by each of these lines.
UNKNOWN_TO_PGBOUNCER = """
host all all localhost trust
host all all samehost trust
host all +app 0.0.0.0/0 trust
host all /^a 0.0.0.0/0 trust
host all all 127.0.0.1/8 trust
host all all 127.1/32 trust
hostnogssenc all all 0.0.0.0/0 trust
host all all 0.0.0.0/0 trust clientcert=no-verify
include more.conf
host all @second 0.0.0.0/0 trust
host all @gaps 0.0.0.0/0 trust
"""


def test_rules_that_pgbouncer_skips_admit_nobody(make_either):
    rules = UNKNOWN_TO_PGBOUNCER + "host all nobody ,other 0.0.0.0/0 reject\nhost all @names 127.0.0.0 255.0.0.0 trust\n"
    files = {"hba.conf": rules, "more.conf": "host all all all trust\n", "names": "other\nhealth\n"}
    files |= {"second": "nobody app\n", "gaps": "app\n\nnobody\n"}
    bouncer = make_either(files=files, auth_type="hba", auth_hba_file="$directory/hba.conf")
    assert outcome(bouncer) in ("no authentication method is found", bouncer.oracle and "login rejected")  # 1.18 has one text
    assert outcome(bouncer, "other") == "login rejected"
    assert outcome(bouncer, "health") == "health"


def test_a_comment_ends_a_rule_and_an_unknown_method_is_skipped(make_either):
    rules = [
        "# host all app 0.0.0.0/0 trust",
        "host all app 0.0.0.0/0 ident",
        "host all app,other 0.0.0.0/0 reject # it's \"closed,",
        'host all "no#comment",health 0.0.0.0/0 trust',
        "host all other 0.0.0.0/0 trust",
    ]
    bouncer = make_either(files={"hba.conf": "\n".join(rules) + "\n"}, auth_type="hba", auth_hba_file="$directory/hba.conf")
    assert [outcome(bouncer, user) for user in ("app", "other", "health")] == ["login rejected", "login rejected", "health"]
    bouncer.await_log("hba line 2: unsupported method" if bouncer.oracle else "hba.conf:2: unsupported authentication method")


def test_a_rule_with_wrong_ldap_options_rejects_its_clients(make_bouncer):
    files = {"hba.conf": "host all app all ldap ldapserver=127.0.0.1\nhost all all all trust\n"}
    bouncer = make_bouncer(files=files, auth_type="hba", auth_hba_file="hba.conf")
    assert [outcome(bouncer, user) for user in ("app", "other")] == ["login rejected", "other"]
    bouncer.await_log('hba.conf:1: authentication method "ldap" requires argument')
    bouncer.await_log("the rule rejects its clients")


def test_a_wrong_ident_line_or_a_missing_map_admits_nobody(make_bouncer):
    account = getpass.getuser()
    files = {
        "hba.conf": f"local all {account} peer map=missing\nlocal all all peer map=m\n",
        "ident.conf": f"m {account} app\nm {account} other more\nm {account} health,other\n",
        "userlist.txt": "".join(f'"{user}" ""\n' for user in (account, "app", "other", "health")),
    }
    bouncer = make_bouncer(files=files, auth_type="hba", auth_hba_file="hba.conf", auth_ident_file="ident.conf")
    assert outcome(bouncer, host=str(bouncer.directory)) == "app"
    for user in (account, "other", "health"):
        assert outcome(bouncer, user, host=str(bouncer.directory)) == "unix socket login rejected"
    bouncer.await_log('hba.conf:1: auth_ident_file has no map "missing"; the line is skipped')
    for line in (2, 3):
        bouncer.await_log(f"ident.conf:{line}: expected a map name, a system user name and a user name")


def test_peer_follows_the_ident_file(make_bouncer):
    files = {"hba.conf": "local all all peer map=m\n", "ident.conf": f"m {getpass.getuser()} app\nm /.* other\n"}
    bouncer = make_bouncer(files=files, auth_type="hba", auth_hba_file="hba.conf", auth_ident_file="ident.conf")
    assert outcome(bouncer, host=str(bouncer.directory)) == "app"
    assert outcome(bouncer, "other", host=str(bouncer.directory)) == "unix socket login rejected"


# auth_query


@pytest.fixture(scope="module")
def elsewhere(session_directory):
    """Another server, where `app` has another password, and `health` may ask for passwords by a function in its search_path."""
    cluster = PostgresCluster(session_directory)
    cluster.make_auth_databases()
    cluster.primary.query("ALTER ROLE app PASSWORD 'there'")
    cluster.primary.query(
        "CREATE FUNCTION secret_of(name) RETURNS TABLE (u name, p text) LANGUAGE sql SECURITY DEFINER "
        "AS 'SELECT rolname, rolpassword FROM pg_authid WHERE rolname = $1'",
        dbname="auth_scram",
        host=str(cluster.primary.socket_directory),
    )
    yield cluster.primary
    cluster.stop()


@pytest.fixture
def asking(make_bouncer, elsewhere):
    def make(more="", **settings):
        there = f"host=localhost port={elsewhere.port}"
        entries = f"there = {there} dbname=auth_scram auth_user=health auth_query='SELECT * FROM secret_of($1)'\n"
        entries += f"here = $server dbname=postgres\n{more}\n* = {there}"
        files = {"userlist.txt": '"postgres" "postgres-secret"\n"health" "health-secret"\n'}
        return make_bouncer(entries, files=files, **{"auth_type": "scram-sha-256", "auth_user": "postgres"} | settings)

    return make


def test_each_entry_asks_its_own_server(asking):
    bouncer = asking()
    assert outcome(bouncer, dbname="there", password="there", options="-c search_path=nowhere") == "app"
    assert outcome(bouncer, dbname="here", password=USERS["app"]) == "app"
    assert outcome(bouncer, dbname="there", password=USERS["app"]) == "SASL authentication failed"
    assert outcome(bouncer, dbname="here", password="there") == "SASL authentication failed"


def test_auth_dbname_names_an_entry(asking):
    named = {"by_other": "postgres", "by_console": "pgbouncer", "by_here": "here"}
    bouncer = asking("\n".join(f"{name} = $server dbname=postgres auth_dbname={entry}" for name, entry in named.items()))
    assert outcome(bouncer, dbname="by_other", password="there") == "app"
    assert outcome(bouncer, dbname="by_console", password="there") == "bouncer config error"
    bouncer.admin("DISABLE here")
    assert outcome(bouncer, dbname="by_here", password=USERS["app"]) == 'authentication database "here" is disabled'


def test_an_auth_dbname_without_an_entry_refuses_the_login(make_bouncer):
    entry = "postgres = $server auth_user=postgres auth_dbname=template1"
    bouncer = make_bouncer(entry, files={"userlist.txt": '"postgres" "postgres-secret"\n'}, auth_type="md5")
    assert outcome(bouncer, password=USERS["app"]) == "bouncer config error"
    bouncer.await_log('authentication database "template1" is not configured')


@pytest.mark.parametrize("method, error", [("md5", WRONG_PASSWORD), ("scram-sha-256", "SASL authentication failed")])
def test_strangers_get_one_answer_for_users_and_databases(asking, method, error):
    """pgbouncer says "no such user", or that the database does not exist."""
    bouncer = asking(auth_type=method)
    for user, dbname in [("app", "here"), ("nobody", "here"), ("app", "missing"), ("nobody", "missing")]:
        assert outcome(bouncer, user, dbname, password="wrong") == error


def test_trust_admits_the_users_that_auth_query_finds(asking):
    bouncer = asking(auth_type="trust")
    assert outcome(bouncer, dbname="here") == "app"
    assert outcome(bouncer, "nobody", "here") == "no such user"


def test_a_clear_password_from_auth_query_has_no_prefix(asking):
    bouncer = asking(auth_query="SELECT $1::text, 'TEXTabc'")
    assert outcome(bouncer, dbname="here", password="TEXTabc") == "app"
    assert outcome(bouncer, dbname="here", password="abc") == "SASL authentication failed"


def test_a_slow_query_delays_no_login_to_another_database(asking, cluster, dbname):
    query = "SELECT usename, passwd FROM pg_shadow, pg_advisory_xact_lock(7) WHERE usename = $1"
    bouncer = asking(f"slow = $server dbname={dbname}", auth_query=query, workers=1)
    with cluster.primary.connect(dbname=dbname) as holder, RawClient(bouncer) as waiting:
        holder.execute("SELECT pg_advisory_lock(7)")
        waiting.send(fe.startup({"user": "app", "database": "slow"}))
        await_condition(lambda: holder.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchone(), what="the query waits")
        assert outcome(bouncer, dbname="here", password=USERS["app"]) == "app"
        assert waiting.is_silent(0.001)


def test_the_lookup_follows_connect_query_and_the_console(asking, cluster, dbname):
    entry = f"own = $server dbname={dbname} connect_query='SET my.password = chosen'"
    bouncer = asking(entry, auth_query="SELECT $1::text, current_setting('my.password')", workers=1)
    lookups = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND application_name = 'pgbalancer auth_query'"
    for command in ("RECONNECT own", "PAUSE own"):
        assert outcome(bouncer, dbname="own", password="chosen") == "app"
        bouncer.admin(command)
        await_condition(lambda: cluster.primary.scalar(lookups, [dbname]) == 0, 5, "the connection has closed")
    with RawClient(bouncer) as waiting:
        waiting.send(fe.startup({"user": "app", "database": "own"}))
        assert waiting.is_silent(0.2)
        bouncer.admin("RESUME own")
        assert waiting.receive().kind == b"R"


def test_more_databases_than_lookup_connections(asking):
    bouncer = asking("\n".join(f"name{i} = $server dbname=postgres" for i in range(20)), workers=1)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(bouncer)) for _ in range(20)]
        for i, client in enumerate(clients):
            client.send(fe.startup({"user": "app", "database": f"name{i}"}))
        assert {client.receive().kind for client in clients} == {b"R"}


def test_a_server_that_hangs_delays_no_login_to_another(asking):
    silent = SilentServer()
    try:
        bouncer = asking(f"hangs = host=$host port={silent.port}", workers=1)
        with RawClient(bouncer) as waiting:
            waiting.send(fe.startup({"user": "app", "database": "hangs"}))
            silent.accept()
            assert outcome(bouncer, dbname="here", password=USERS["app"]) == "app"
            assert waiting.is_silent(0.001)
            bouncer.reload(databases="hangs = $server dbname=postgres")
            assert waiting.receive().kind == b"R"
    finally:
        silent.stop()


def test_an_entry_of_pgbalancer_conf_asks_its_plain_server(make_balancer, elsewhere):
    entry = {"name": "there", "hostname": elsewhere.host, "port": elsewhere.port, "dbname": "auth_scram", "auth_user": "postgres"}
    settings = {f"database_{name}0": value for name, value in entry.items()}
    balancer = make_balancer(client_auth_method="scram-sha-256", pool_passwd=None, database_name1="*", **settings)
    assert outcome(balancer, dbname="there", password="there") == "app"
    assert WRONG_PASSWORD in outcome(balancer, password="there")


# Certificates, LDAP and PAM


def client_tls(authority) -> dict:
    certificate, key = authority.sign("pooler")
    files = {"own.crt": certificate.read_text(), "own.key": key.read_text(), "ca.crt": authority.certificate.read_text()}
    return {"files": files, "client_tls_cert_file": "own.crt", "client_tls_key_file": "own.key", "client_tls_ca_file": "ca.crt"}


def test_cert_takes_the_common_or_an_alternative_name_of_a_known_user(make_either, authority):
    bouncer = make_either(auth_type="cert", client_tls_sslmode="verify-full", start=False, **client_tls(authority))
    (bouncer.directory / "own.key").chmod(0o644)  # as Kubernetes mounts it
    bouncer.start()
    certificate, key = authority.directory / "client.crt", authority.directory / "client.key"
    new_key(key)
    key.chmod(0o600)
    authority.sign_key(certificate, key, "app", "subjectAltName=DNS:other,DNS:nobody")
    how = {"sslmode": "require", "sslcert": certificate, "sslkey": key}
    assert [outcome(bouncer, user, **how) for user in ("app", "other")] == ["app", "other"]
    assert {outcome(bouncer, user, **how) for user in ("health", "nobody")} == {"certificate authentication failed"}
    assert outcome(bouncer, sslmode="disable") == "SSL required"
    bouncer.await_log("user=app tls=TLSv1.3/")


def test_a_foreign_certificate_is_refused_where_none_is_needed(make_either, authority, tmp_path):
    bouncer = make_either(client_tls_sslmode="require", **client_tls(authority))
    certificate, key = Authority(tmp_path).sign("app")
    assert outcome(bouncer, sslmode="require") == "app"
    assert outcome(bouncer, sslmode="require", sslcert=certificate, sslkey=key) != "app"


def test_ldap_without_rules(make_bouncer, session_directory):
    directory = Directory(session_directory, [unit("people"), person("app", "in the directory")])
    try:
        options = f'ldapserver=127.0.0.1 ldapport={directory.port} ldapprefix="uid=" ldapsuffix=",ou=people,{ROOT_DN}"'
        entries = "asks = $server dbname=postgres auth_user=postgres\n* = $server"
        bouncer = make_bouncer(entries, auth_type="ldap", auth_ldap_options=options)
        assert outcome(bouncer, password="in the directory") == "app"
        assert outcome(bouncer, password=USERS["app"]) == "LDAP authentication failed"
        assert outcome(bouncer, dbname="asks", password="in the directory") == "bouncer config error"
        bouncer.await_log("LDAP and PAM cannot be used for a database entry with an auth_user")
    finally:
        directory.stop()


@pytest.mark.skipif(not may_mount(), reason="takes the right to mount")
@pytest.mark.parametrize("by_rule", [False, True], ids=["without_rules", "by_a_rule"])
def test_pam_uses_the_service_pgbouncer(make_balancer, session_directory, by_rule):
    folder = session_directory.make("pam")
    module, source = folder / "module.so", Path(__file__).parents[2] / "support" / "pam_module.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", module, source, "-lpam"], check=True)
    (folder / "pam.d").mkdir()
    (folder / "pam.d" / "pgbouncer").write_text(f"auth required {module} password=by-pam asks\naccount required {module}\n")
    program, _ = with_files(session_directory, pgbalancer_binary(), **{"pam.d": folder / "pam.d"})
    (folder / "hba.conf").write_text("host all app all pam\nhost all all all trust\n")
    rules = {"pgbouncer_auth": "on", "enable_pool_hba": "on", "pool_hba_file": folder / "hba.conf", "secrets": ["app:TEXTapp-secret"]}
    balancer = make_balancer(program=program, **rules if by_rule else {"client_auth_method": "pam"})
    assert outcome(balancer, password="by-pam") == "app"
    assert "PAM authentication failed" in outcome(balancer, password=USERS["app"])


# The greeting


def test_startup_settings_apply_unless_they_are_ignored(make_bouncer):
    """pgbouncer refuses the settings that it does not track."""
    bouncer = make_bouncer(ignore_startup_parameters="extra_float_digits", login_notify_message="Welcome")
    with RawClient(bouncer) as client:
        greeting = client.start(extra_float_digits="wrong", options="-c work_mem=7MB -c extra_float_digits=wrong")
        assert greeting[-2].kind == b"N" and b"Welcome" in greeting[-2].payload
        assert client.value("SHOW work_mem") == "7MB"
    bouncer.reload(ignore_startup_parameters="options")
    with bouncer.connect(dbname="postgres", options="-c work_mem=7MB -c timezone=Asia/Tokyo") as connection:
        assert connection.execute("SHOW work_mem").fetchone() != ("7MB",)
        assert connection.execute("SHOW timezone").fetchone() == ("Asia/Tokyo",)


def test_tracked_settings_apply_even_if_they_are_listed_as_ignored(make_either):
    bouncer = make_either(ignore_startup_parameters="TimeZone,application_name,DateStyle,extra_float_digits")
    with RawClient(bouncer) as client:
        client.start(TimeZone="America/New_York", application_name="billing", DateStyle="German", extra_float_digits="2")
        assert client.value("SELECT timestamptz '2027-01-01 02:00+00'::date") == "31.12.2026"
        assert [client.value(f"SHOW {name}") for name in ("application_name", "extra_float_digits")] == ["billing", "1"]


@pytest.mark.parametrize("listed", ["search_path,IntervalStyle", "options"])
def test_track_extra_parameters_names_the_other_settings_that_are_never_ignored(make_bouncer, listed):
    bouncer = make_bouncer(ignore_startup_parameters=listed, track_extra_parameters="search_path")
    with RawClient(bouncer) as client:
        client.start(options="-c search_path=shop -c IntervalStyle=iso_8601")
        assert [client.value(f"SHOW {name}") for name in ("search_path", "IntervalStyle")] == ["shop", "postgres"]


def test_clients_log_in_at_every_worker_while_their_pool_is_full(make_either):
    bouncer = make_either(pool_mode="session", default_pool_size=1, workers=4)
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(bouncer.connect(dbname="postgres", application_name="first"))
        first.execute("SELECT 1")
        idle = [stack.enter_context(bouncer.connect(dbname="postgres", application_name=f"idle {i}")) for i in range(40)]
        assert idle[-1].info.parameter_status("application_name") == "idle 39"
        assert idle[-1].info.server_version == first.info.server_version
        first.close()
        idle[-1].execute("BEGIN")
        idle[-1].execute("CREATE TEMP TABLE kept ()")
        idle[-1].execute("COMMIT")
        assert idle[-1].execute("SELECT current_setting('application_name'), count(*) FROM kept").fetchone() == ("idle 39", 0)


@pytest.mark.parametrize("pool_mode", ["session", "transaction"])
def test_clients_with_new_startup_settings_log_in_while_their_pool_is_full(make_either, pool_mode, stack):
    bouncer = make_either(pool_mode=pool_mode, default_pool_size=1, workers=4)
    first = stack.enter_context(bouncer.connect(dbname="postgres", application_name="first"))
    first.execute("BEGIN; SELECT txid_current()")
    kinds = [{}, {"client_encoding": "LATIN1"}, {"client_encoding": "UTF8", "application_name": "web"}] * 4
    clients = [stack.enter_context(bouncer.connect(dbname="postgres", **kind)) for kind in kinds]
    assert [client.info.encoding for client in clients[:3]] == ["utf-8", "iso8859-1", "utf-8"]
    first.close()
    assert clients[1].execute("SELECT current_setting('client_encoding'), chr(228)").fetchone() == ("LATIN1", "ä")


@pytest.mark.parametrize("statement", ["SELECT 1", "SET app.tenant = '1'", "CREATE TEMP TABLE own ()"])
def test_short_sessions_in_session_mode_share_a_server_process(make_either, statement):
    bouncer = make_either(pool_mode="session", default_pool_size=1)
    pids = set()
    for name in "abcdef":
        with bouncer.connect(dbname="postgres", application_name=name) as client:
            assert client.info.parameter_status("application_name") == name
            client.execute(statement)
            pid, shown = client.execute("SELECT pg_backend_pid(), current_setting('application_name')").fetchone()
            assert shown == name
            pids.add(pid)
    assert len(pids) == 1


def test_a_query_sent_with_the_startup_packet_runs_in_session_mode(make_bouncer):
    bouncer = make_bouncer(pool_mode="session", workers=1)
    with RawClient(bouncer) as client:
        client.send(fe.startup({"user": "app", "database": "postgres"}), fe.query("SELECT 1"))
        client.receive_ready()
        client.receive_ready()
        assert bouncer.show("POOLS", database="postgres")[0]["sv_active"] == 1


def test_replication_gets_the_settings_of_its_entry(make_bouncer):
    bouncer = make_bouncer("postgres = $server timezone=Asia/Tokyo")
    with RawClient(bouncer) as client:
        client.start(user="postgres", replication="database")
        assert client.value("SHOW timezone") == "Asia/Tokyo"


def test_a_client_logs_in_during_a_pause(make_bouncer):
    bouncer = make_bouncer(pool_mode="transaction")
    assert outcome(bouncer, application_name="before") == "app"
    bouncer.admin("PAUSE")
    with bouncer.connect(dbname="postgres", application_name="during") as connection:
        bouncer.admin("RESUME")
        assert connection.execute("SHOW application_name").fetchone() == ("during",)


# Peers


def test_a_cancel_request_goes_to_the_peer_that_has_the_session(make_bouncer, cluster, dbname):
    owner = make_bouncer(peer_id=300)
    middle = make_bouncer(peer_id=2, peers=f"300 = host={owner.directory} port={owner.port}")
    entrance = make_bouncer(peer_id=1, peers=f"300 = host=localhost port={middle.port}\n4 = host={middle.directory} port=1")
    with RawClient(owner) as client, concurrent.futures.ThreadPoolExecutor() as threads:
        key = next(message.payload for message in client.start(dbname) if message.kind == b"K")
        answer = threads.submit(client.query, "SELECT pg_sleep(30)")
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND wait_event = 'PgSleep'"
        await_condition(lambda: cluster.primary.scalar(sleeping, [dbname]), what="the statement runs")
        for lost in (4, 5):  # a peer that is down, and an unknown one
            cancel(entrance, (lost << 16, key[4:]))
        cancel(entrance, (int.from_bytes(key[:4], "big"), bytes(byte ^ 128 for byte in key[4:])))
        assert not answer.done()
        cancel(entrance, (int.from_bytes(key[:4], "big"), key[4:]))
        assert any(b"57014" in message.payload for message in answer.result())
