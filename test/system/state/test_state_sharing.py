"""Sessions that are not pinned: because no pin is needed, by session_state = share, or under the name pgbouncer."""

import contextlib
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.comparison import on_server
from support.paths import postgres_major
from support.raw_client import connected
from support.server_logs import ServerLogs
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def one_connection(make_bouncer, dbname):
    def make(entry="", **settings):
        return make_bouncer(f"{dbname} = $server {entry}", pool_mode="transaction", default_pool_size=1, **settings)

    return make

# Pins that are not needed


@pytest.mark.parametrize("name", ["", "bulk"])
@pytest.mark.parametrize("rows", ["equal", "different"])
def test_a_large_parse_leaves_no_pin(single_server_balancer, raw, name, rows):
    client, other = raw(single_server_balancer), raw(single_server_balancer)
    client.rows("CREATE TABLE wide (id serial, a int, b int)")
    shapes = ["(default, ${}, default)", "(default, ${}, default)" if rows == "equal" else "(default, default, ${})"]
    sql = "INSERT INTO wide VALUES " + ", ".join(shapes[n % 2].format(n + 1) for n in range(12000))
    assert len(sql) > 256 * 1024
    assert sqlstates(client.ask(fe.parse(name, sql) + fe.describe_statement(name) + fe.sync())) == []
    for inserted in "12000", "24000":
        other.rows(on_server("DEALLOCATE ALL"))
        assert sqlstates(client.ask(fe.bind("", name, [b"1"] * 12000) + fe.execute() + fe.sync())) == []
        assert other.value("SELECT count(*) FROM wide") == inserted


@pytest.mark.parametrize("protocol", ["simple", "extended"])
def test_text_about_settings_in_a_large_insert_leaves_no_pin(single_server_balancer, raw, protocol):
    client, other = raw(single_server_balancer, timeout=60), raw(single_server_balancer)
    client.rows("CREATE TABLE notes (body text)")
    first = "'a'" if protocol == "simple" else "$1"
    shapes = ["({}::pg_catalog.text)", "(pg_catalog.lower({}))"]  # rows that differ make the text too long for the parser
    rows = [shapes[n % 2].format(f"'it''s easy: set window.title{n}, or call set_config(a, b, c)'") for n in range(5999)]
    sql = f'INSERT INTO "notes" VALUES ({first}), ' + ", ".join(rows)
    assert sqlstates(client.ask(fe.query(sql) if protocol == "simple" else fe.extended(sql, [b"a"]) + fe.sync())) == []
    assert other.value("SELECT count(*) FROM notes") == "6000"


def test_set_config_with_a_bound_name_leaves_no_pin(single_server_balancer, raw):
    client, other = raw(single_server_balancer), raw(single_server_balancer)
    for name in "app.tenant", "work_mem":
        assert sqlstates(client.ask(fe.extended("SELECT set_config($1::text, $2, false)", [name.encode(), b"7MB"]) + fe.sync())) == []
        assert other.value(f"SELECT coalesce(current_setting('{name}', true), '') = '7MB'") == "f"
        assert client.value(f"SHOW {name}") == "7MB"


def test_a_reset_that_is_bound_but_not_executed_keeps_the_setting_its_sessions(single_server_balancer, raw):
    client, other = raw(single_server_balancer), raw(single_server_balancer)
    client.rows("SET work_mem = '7MB'")
    client.ask(fe.parse("", "DISCARD ALL") + fe.bind() + fe.sync())
    assert (other.value("SHOW work_mem"), client.value("SHOW work_mem")) == ("4MB", "7MB")


@pytest.mark.parametrize("sql", ["RESET work_mem", "SET work_mem = '8MB'"])
def test_a_statement_that_the_server_skips_changes_no_setting(single_server_balancer, raw, sql):
    client, other = raw(single_server_balancer), raw(single_server_balancer)
    client.rows("SET work_mem = '7MB'")
    client.send(fe.extended("SELECT 1 / (random() * 0)::int"), fe.flush())
    client.receive_until(b"E")
    client.ask(fe.extended(sql) + fe.sync())
    assert (other.value("SHOW work_mem"), client.value("SHOW work_mem")) == ("4MB", "7MB")


def test_the_portal_that_is_executed_last_gives_a_setting_its_value(single_server_balancer, raw):
    client, other = raw(single_server_balancer), raw(single_server_balancer)
    client.rows("BEGIN")
    client.ask(fe.parse("", "SET work_mem = '7MB'") + fe.bind("later") + fe.sync())
    client.rows("SET work_mem = '8MB'")
    client.ask(fe.execute("later") + fe.sync())
    client.rows("COMMIT")
    assert (other.value("SHOW work_mem"), client.value("SHOW work_mem")) == ("4MB", "7MB")


def batch(*statements):
    return b"".join(map(fe.extended, statements)) + fe.sync()


LATE_CALL = "SELECT set_config('work_mem', n || 'MB', false) FROM generate_series(5, 6) n"
OPAQUE = "DO $$BEGIN SET lock_timeout = '1min'; END$$"
# Requests whose effect on the settings is not what their texts seem to say.
MISLEADING = {
    "a cursor sets after a reset": ["BEGIN", f"DECLARE c CURSOR FOR {LATE_CALL}", "RESET work_mem", "FETCH c", "COMMIT"],
    "a cursor sets after a SET": ["BEGIN", f"DECLARE c CURSOR FOR {LATE_CALL}", "SET work_mem = '8MB'", "FETCH c", "COMMIT"],
    "a suspended portal sets after a reset": [
        "BEGIN",
        fe.parse("", LATE_CALL) + fe.bind("p") + fe.execute("p", 1) + fe.sync(),
        "RESET ALL",
        fe.execute("p") + fe.sync(),
        "COMMIT",
    ],
    "a procedure rolls back a reset": [batch("RESET work_mem", "CALL rolls_back()")],
    "a procedure commits a SET and fails": [batch("SET app.tenant = 'a'", "CALL commits()", "SELECT 1 / 0")],
    "a prepared reset is only bound": [fe.parse("r", "RESET work_mem") + fe.sync(), fe.bind("", "r") + fe.sync()],
    "a rollback that was bound earlier": [
        "BEGIN",
        fe.parse("", "ROLLBACK") + fe.bind("r") + fe.sync(),
        fe.execute("r") + batch("SET app.tenant = 'a'"),
    ],
    "a SET after a chained rollback": ["BEGIN; SET work_mem = '8MB'", "ROLLBACK AND CHAIN", "SET app.tenant = 'a'", "COMMIT"],
    "a SET after a failed transaction": ["BEGIN; SET work_mem = '8MB'; SELECT 1 / 0", batch("COMMIT", "SET app.tenant = 'a'")],
    "a comment inside SET": ["SELECT 1; SET /* c */ app . tenant = 'a'", OPAQUE],
    "a comment inside SET in a block": ["DO $$BEGIN SET /* c */ app.tenant = 'a'; END$$"],
    "SET FROM CURRENT": ["BEGIN", "SET LOCAL app.tenant = 'a'", "SET app.tenant FROM CURRENT", "COMMIT", OPAQUE],
    "a refused SET is rolled back": ["BEGIN; SAVEPOINT s", "SET log_statement = ddl", "ROLLBACK TO s", "COMMIT"],
    "a former name": ["BEGIN", "SET sort_mem = '9MB'", "COMMIT"],
    "a custom setting is set and reset": ["BEGIN", "SET app.tenant = 'a'", "RESET app.tenant", "COMMIT"],
    "the encoding changes": ["SET app.tenant = 'é'", "BEGIN", "SET client_encoding = LATIN1", "COMMIT"],
    "the encoding changes alone": ["SET app.tenant = 'é'", "SET client_encoding = LATIN1"],
    "a new view sets": ["CREATE OR REPLACE VIEW v AS SELECT set_config('app.tenant', 'a', false)", "TABLE v"],
}


@pytest.mark.parametrize("case", MISLEADING)
def test_settings_are_as_on_a_direct_connection(single_server_balancer, raw, cluster, dbname, case):
    for name, command in ("rolls_back", "ROLLBACK"), ("commits", "COMMIT"):
        cluster.primary.query(f"CREATE PROCEDURE {name}() LANGUAGE plpgsql AS $$BEGIN {command}; END$$", dbname=dbname)
    client, other, twin = raw(single_server_balancer), raw(single_server_balancer), raw(cluster.primary)
    await_condition(lambda: client.rows("SELECT 1") and client.rows("EXPLAIN ROUTE CALL commits()")[0][5] is None, what="it is known")
    fresh = other.rows(OWN)
    for request in "SET work_mem = '7MB'", *MISLEADING[case]:
        request = fe.query(request) if isinstance(request, str) else request
        assert sqlstates(client.ask(request)) == sqlstates(twin.ask(request))
    assert (other.rows(OWN), client.rows(OWN)) == (fresh, twin.rows(OWN))


def test_a_bound_name_with_invalid_bytes_pins_no_other_session(single_server_balancer, raw):
    with contextlib.closing(raw(single_server_balancer)) as faulty:
        assert sqlstates(faulty.ask(fe.extended("SELECT set_config($1, 'a', false)", [b"app.\xe9"]) + fe.sync())) == ["22021"]
    client = raw(single_server_balancer)
    client.rows(OPAQUE)
    assert client.rows("EXPLAIN ROUTE SELECT 1")[0][4] != b"pinned"


def test_what_connect_query_has_left_pins_no_session(make_balancer, raw, dbname):
    left = "CREATE TEMP TABLE scratch (n int); PREPARE common AS SELECT 1"
    balancer = make_balancer(num_init_children=1, max_pool=1, database_name0=dbname, database_connect_query0=left)
    client, other = raw(balancer), raw(balancer)
    client.rows("DO $$BEGIN END$$")
    assert other.value("SELECT count(*) FROM scratch") == "0"
    client.rows("CREATE TEMP TABLE own (n int)")
    other.send(fe.query("SELECT to_regclass('own')"))
    assert other.is_silent(0.2)
    client.rows("DROP TABLE own")
    assert other.receive_ready()[1].values == [None]


def test_temp_buffers_can_be_set_after_another_client_has_used_a_temporary_table(single_server_balancer, raw):
    uses_table = "BEGIN; CREATE TEMP TABLE brief (n int) ON COMMIT DROP; INSERT INTO brief VALUES (1); COMMIT"
    other = raw(single_server_balancer)
    other.rows(uses_table)
    loader = raw(single_server_balancer, options="-c temp_buffers=128MB")
    loader.rows(uses_table)
    assert (loader.value("SHOW temp_buffers"), other.value("SHOW temp_buffers")) == ("128MB", "8MB")

# session_state = share


@pytest.mark.parametrize("scope", ["all", "database", "user"])
def test_with_share_state_stays_on_the_connection(make_balancer, raw, dbname, scope):
    settings = {
        "all": {"session_state": "share"},
        "database": {"database_name0": dbname, "database_session_state0": "share"},
        "user": {"database_name0": dbname, "database_session_state0": "keep", "user_name0": "app", "user_session_state0": "share"},
    }
    balancer = make_balancer(num_init_children=1, max_pool=1, **settings[scope])
    client, other = raw(balancer, application_name="first"), raw(balancer, application_name="second")
    client.rows("CREATE TEMP TABLE left_here (id serial); INSERT INTO left_here DEFAULT VALUES; SELECT pg_advisory_lock(1)")
    client.rows("BEGIN; SET work_mem = '7MB'; SET timezone = 'Asia/Tokyo'; COMMIT")
    assert other.rows("SELECT lastval(), pg_advisory_unlock(1), current_setting('work_mem') FROM left_here") == [[b"1", b"t", b"7MB"]]
    assert other.value("SHOW timezone") != "Asia/Tokyo" == client.value("SHOW timezone")
    assert [each.value("SHOW application_name") for each in (client, other)] == ["first", "second"]
    assert client.rows("SHOW POOL_PROBES") == []


@pytest.mark.parametrize(
    "sql",
    [
        "DISCARD ALL",
        "RESET ALL; SET timezone = 'Asia/Seoul'",
        "RESET work_mem; DO $$BEGIN END$$",
        "RESET timezone; DO $$BEGIN END$$",
        "BEGIN; SAVEPOINT s; RESET timezone; ROLLBACK TO s; COMMIT",
    ],
)
def test_with_share_reported_settings_follow_a_reset_as_with_pgbouncer(one_connection, raw, sql):
    def settings_after(bouncer):
        client, other = raw(bouncer, application_name="first"), raw(bouncer, application_name="second")
        client.rows("SET timezone = 'Asia/Tokyo'")
        client.rows(sql)
        return client.value("SHOW application_name"), other.value("SHOW timezone"), client.value("SHOW timezone")

    sharing = one_connection(workers=1, environment={"PGBALANCER_CONF_SESSION_STATE": "share"})
    assert settings_after(sharing) == settings_after(one_connection(oracle=True))


REPORTED = {"TimeZone": ["'Europe/Rome'", "'Etc/UTC'"], "DateStyle": ["German", "ISO, MDY"], "IntervalStyle": ["iso_8601", "postgres"]}


def _changes_of_settings(rng):
    """The queries of one transaction."""

    def statement():
        name, values = rng.choice(list(REPORTED.items()))
        value = rng.choice(values)
        by_function = f"SELECT set_config('{name}', $${value.strip(chr(39))}$$, false)"
        return rng.choice([f"SET {name} = {value}"] * 3 + [f"SET LOCAL {name} = {value}", f"RESET {name}", "RESET ALL", by_function])

    statements = [statement() for _ in range(rng.randint(1, 3))]
    text = "; ".join(statements)
    return rng.choice([[text], [text], [text + "; SELECT 1/0"], ["BEGIN", *statements, "COMMIT"], ["BEGIN", *statements, "ROLLBACK"]])


@pytest.mark.parametrize("seed", [0, 11, 19])
def test_with_share_reported_settings_stay_with_their_session(make_balancer, raw, cluster, seed):
    """Three sessions change settings on one server connection. Each has a twin that is connected directly."""
    rng = random.Random(seed)
    balancer = make_balancer(num_init_children=1, max_pool=1, session_state="share")
    pairs = [(raw(balancer), raw(cluster.primary)) for _ in range(3)]
    shown = "SELECT " + ", ".join(f"current_setting('{name}')" for name in REPORTED)
    history = []
    for _ in range(400):
        who = rng.randrange(len(pairs))
        pooled, direct = pairs[who]
        looks = rng.random() < 0.4
        history.append((who, [shown] if looks else _changes_of_settings(rng)))
        for sql in history[-1][1]:
            assert sqlstates(pooled.query(sql)) == sqlstates(direct.query(sql)), history[-8:]
        assert [pooled.parameters[name] for name in REPORTED] == [direct.parameters[name] for name in REPORTED], history[-8:]
        assert not looks or pooled.rows(shown) == direct.rows(shown), history[-8:]


HIDDEN = "CREATE FUNCTION hidden(q text) RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN EXECUTE q; RETURN 1; END'"
HIDDEN_CHANGE = "SELECT hidden('SELECT set_' || 'config(''TimeZone'', ''Asia/Tokyo'', false)')"


@pytest.mark.parametrize("state", ["share", "keep"])
@pytest.mark.parametrize("statements", [["{}"], ["BEGIN", "{}", "COMMIT"], ["SET work_mem = 7000; {}"], ["{}; RESET work_mem"]], ids=str)
def test_a_reported_setting_that_no_analysis_shows_stays_with_its_session(make_balancer, raw, cluster, dbname, state, statements):
    cluster.primary.query(HIDDEN, dbname=dbname)
    balancer = make_balancer(num_init_children=1, max_pool=1, session_state=state)
    client, other = raw(balancer), raw(balancer)
    default = other.value("SHOW TimeZone")
    await_condition(lambda: other.rows("SELECT 1") and other.rows("EXPLAIN ROUTE SELECT hidden('')")[0][5] is None, 30, "the catalog")
    for sql in statements:
        client.rows(sql.format(HIDDEN_CHANGE))
    assert (other.value("SHOW TimeZone"), client.value("SHOW TimeZone")) == (default, "Asia/Tokyo")


@pytest.mark.parametrize("state", ["share", "keep"])
def test_a_reloaded_default_does_not_become_a_setting_of_the_session_that_is_told(make_balancer, raw, cluster, state):
    client = raw(make_balancer(num_init_children=1, max_pool=1, session_state=state))

    def change_default(command, value):
        cluster.primary.query(f"ALTER SYSTEM {command}")
        cluster.primary.reload()
        await_condition(lambda: client.value("SHOW IntervalStyle") == value, 10, "the session has the new default")

    try:
        change_default("SET IntervalStyle = iso_8601", "iso_8601")
    finally:
        change_default("RESET IntervalStyle", "postgres")


def test_with_share_a_default_that_another_session_has_seen_stays_a_default(make_balancer, raw, cluster):
    balancer = make_balancer(num_init_children=1, max_pool=1, session_state="share")
    client, other = raw(balancer), raw(balancer)

    def change_default(command, value):
        cluster.primary.query(f"ALTER SYSTEM {command}")
        cluster.primary.reload()
        await_condition(lambda: other.value("SHOW IntervalStyle") == value, 10, "the server has reloaded")

    try:
        change_default("SET IntervalStyle = iso_8601", "iso_8601")
        client.rows("SET work_mem = 7000")
    finally:
        change_default("RESET IntervalStyle", "postgres")
    assert client.value("SHOW IntervalStyle") == "postgres"


def test_with_share_a_custom_setting_replaces_no_connection_and_a_reset_keeps_startup_settings(make_balancer, raw):
    balancer = make_balancer(num_init_children=1, max_pool=1, session_state="share")
    client, other = raw(balancer, options="-c work_mem=7MB"), raw(balancer)
    client.rows("SET app.tenant = 'a'")
    assert client.value("SELECT pg_backend_pid()") == other.value("SELECT pg_backend_pid()")
    client.rows("DISCARD ALL")
    assert client.value("SHOW work_mem") == "7MB"


def test_shared_state_ends_with_a_reload_to_keep(make_balancer, raw):
    balancer = make_balancer(num_init_children=1, max_pool=1, session_state="share")
    client, other = raw(balancer, user="postgres"), raw(balancer, user="postgres")
    shown = OWN + ", to_regclass('left_here')"
    fresh = other.rows(shown)
    client.rows("CREATE TEMP TABLE left_here (); SET app.tenant = 'a'; SET ROLE pg_monitor")
    assert other.rows(shown) != fresh
    balancer.conf_path.write_text(balancer.conf_path.read_text() + "session_state = keep\n")
    balancer.reload()
    await_condition(lambda: other.rows(shown) == fresh, what="the state is gone")


# Under the name pgbouncer

# What pins a session, and a query that must show the same afterwards.
PINS = {
    "advisory lock": ("SELECT pg_advisory_lock(7)", "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND objid = 7"),
    "temporary object": ("CREATE TEMP TABLE kept AS SELECT 1", "TABLE kept"),
    "setting": ("SET log_statement = ddl; SET ROLE pg_monitor", "SELECT current_user"),
    "unknown state": ("SET work_mem = '7MB'; SELECT set_config('app.' || 'tenant', 'a', false)", "SHOW work_mem"),
}
OWN = """SELECT current_user, current_setting('work_mem'), current_setting('log_statement'),
                coalesce(current_setting('app.tenant', true), '')"""


@pytest.mark.parametrize("reason", PINS)
def test_a_pinned_session_lends_its_connection_and_stays_connected(one_connection, raw, reason):
    pins, shows = PINS[reason]
    bouncer = one_connection()
    client, other = raw(bouncer, user="postgres"), raw(bouncer, user="postgres")
    fresh = other.rows(OWN)
    client.rows(pins)
    before = client.rows(shows)
    for _ in range(2):  # from the second time on, the pool does not pin
        assert other.rows(OWN) == fresh
        assert client.rows(shows) == before
        client.query(pins)
    assert bouncer.log_text().count(f"clients have waited for a pinned session ({reason})") == 1


PRIVILEGED = {
    "under a role": "SET ROLE {role}; SET log_statement = ddl",
    "after a role": "SET ROLE {role}; SET log_statement = ddl; RESET ROLE",
    "by a function": "SELECT log_ddl()",
}


@pytest.mark.parametrize("how", PRIVILEGED)
def test_a_setting_that_the_user_may_not_make_disconnects_no_client(one_connection, raw, cluster, dbname, how):
    role = f"{dbname}_admin"
    cluster.primary.query(
        f"""CREATE ROLE {role} SUPERUSER ROLE app;
            CREATE FUNCTION log_ddl() RETURNS text SECURITY DEFINER LANGUAGE sql AS $$SELECT set_config('log_statement', 'ddl', false)$$""",
        dbname=dbname,
    )
    try:
        bouncer = one_connection()
        client, other = raw(bouncer), raw(bouncer)
        fresh = other.rows(OWN)
        client.rows("SET work_mem = '7MB'")
        client.rows("DO 'BEGIN END'")  # after a first probe, later ones compare a digest
        for _ in range(2):  # from the second time on, the pool does not pin
            client.rows(PRIVILEGED[how].format(role=role))
            user = client.value("SELECT current_user")
            assert other.rows(OWN) == fresh
            assert (client.value("SELECT current_user"), client.value("SHOW work_mem")) == (user, "7MB")
        if user == role:
            client.rows("DO 'BEGIN END'")
            client.rows("SET plpgsql.variable_conflict = use_column")  # privileged, but it looks like a custom setting
            client.rows("RESET ROLE")
            assert other.rows(OWN) == fresh
            assert client.value("SHOW work_mem") == "7MB"
    finally:
        cluster.primary.query(f"DROP ROLE {role}")


@pytest.mark.skipif(postgres_major() < 15, reason="needs GRANT SET ON PARAMETER")
def test_a_granted_setting_follows_a_session_that_has_lent_its_connection(one_connection, raw, cluster):
    cluster.primary.query("GRANT SET ON PARAMETER log_statement TO app")
    try:
        bouncer = one_connection()
        client, other = raw(bouncer), raw(bouncer)
        fresh = other.rows(OWN)
        client.rows("CREATE TEMP TABLE kept ()")
        client.rows("SET log_statement = ddl")
        assert other.rows(OWN) == fresh
        assert client.value("SHOW log_statement") == "ddl"
    finally:
        cluster.primary.query("REVOKE SET ON PARAMETER log_statement FROM app")


def test_time_in_a_pause_does_not_count_as_waiting_for_a_pinned_session(one_connection, raw, cluster):
    bouncer = one_connection(workers=1)
    client, other = raw(bouncer), raw(bouncer)
    client.rows("SELECT pg_advisory_lock(7)")
    bouncer.admin("PAUSE")
    other.send(fe.query("SELECT 1"))
    assert other.is_silent(2.2)
    bouncer.admin("RESUME")
    assert other.is_silent(0.4)
    assert client.value("SELECT pg_advisory_unlock(7)") == "t"
    assert sqlstates(other.receive_ready()) == []
    assert "waited for a pinned session" not in bouncer.log_text()


def test_now_is_the_time_of_begin(one_connection, raw, cluster):
    client = raw(one_connection())
    client.rows("BEGIN")
    [(later,)] = cluster.primary.query("SELECT clock_timestamp()::text")
    assert client.value(f"SELECT now() < '{later}'") == "t"

# A server that refuses pgbalancer's own queries


@pytest.mark.parametrize("name", ["pgbouncer", "pgbalancer"])
def test_writers_share_a_connection_without_rights_on_the_catalog(make_balancer, one_connection, raw, cluster, dbname, name):
    cluster.primary.query("CREATE TABLE events (id serial)", dbname=dbname, user="app")
    cluster.primary.query(f"REVOKE SELECT ON pg_proc{', pg_class, pg_settings' * (name == 'pgbouncer')} FROM PUBLIC", dbname=dbname)
    target = one_connection() if name == "pgbouncer" else make_balancer(num_init_children=1, max_pool=1)
    clients = [raw(target) for _ in range(3)]
    logs = ServerLogs(cluster, dbname)
    for client in clients * 10:
        client.rows("INSERT INTO events DEFAULT VALUES")
    assert clients[0].value("SELECT count(*) FROM events") == "30"
    assert target.log_text().count("the server refuses pgbalancer's") == 1
    assert "system catalogs for routing" not in target.log_text() and "pinned session" not in target.log_text()
    assert logs.count("permission denied") <= 6


def test_state_is_kept_again_when_the_server_answers(one_connection, raw, cluster, dbname):
    cluster.primary.query("REVOKE SELECT ON pg_proc FROM PUBLIC", dbname=dbname)
    bouncer = one_connection(workers=1)
    client, other = raw(bouncer), raw(bouncer)
    client.rows("SELECT 1")
    bouncer.await_log("the server refuses pgbalancer's")
    client.rows("BEGIN; SET work_mem = '6MB'; COMMIT")
    cluster.primary.query("GRANT SELECT ON pg_proc TO PUBLIC", dbname=dbname)
    await_condition(lambda: client.rows("SELECT 1") and "own queries again" in bouncer.log_text(), 20, "the queries are repeated")
    assert other.value("SHOW work_mem") == "4MB"
    client.rows("BEGIN; SET work_mem = '7MB'; COMMIT")
    assert other.value("SHOW work_mem") == "4MB"


@pytest.mark.parametrize("sql", ["", "CREATE VIEW v AS SELECT set_config('app.v', '1', false)"], ids=["probe", "catalog"])
def test_a_role_that_may_not_be_probed_does_not_make_the_pool_share(one_connection, raw, cluster, dbname, sql):
    cluster.primary.query("REVOKE SELECT ON pg_settings, pg_proc FROM PUBLIC", dbname=dbname)
    bouncer = one_connection(workers=1)
    client, other = raw(bouncer, user="postgres"), raw(bouncer, user="postgres")
    client.rows(f"{sql}; DO $$BEGIN SET ROLE app; END$$")
    client.close()
    assert other.value("SELECT current_user") == "postgres"
    assert "the server refuses" not in bouncer.log_text()


def test_a_short_probe_does_not_end_the_refusal_of_the_whole_probe(make_balancer, raw, cluster, dbname):
    cluster.primary.query("REVOKE SELECT ON pg_settings FROM PUBLIC", dbname=dbname)
    balancer = make_balancer(num_init_children=1)
    for client in raw(balancer), raw(balancer):
        client.rows("SELECT 1; SET work_mem = '7MB'")
        client.rows(OPAQUE)
    assert balancer.log_text().count("the server refuses pgbalancer's") == 1


def test_a_timeout_of_a_pooler_behind_is_no_refusal(make_bouncer, raw, dbname):
    behind = make_bouncer(oracle=True, pool_mode="session", default_pool_size=1)
    bouncer = make_bouncer(f"{dbname} = host={behind.host} port={behind.port}", pool_mode="transaction", default_pool_size=1, workers=1)
    with connected(behind, dbname) as blocker, ThreadPoolExecutor() as threads:
        blocker.rows("SELECT 1")
        behind.reload(query_wait_timeout=0.5)
        login = threads.submit(raw, bouncer, options="-c work_mem=7MB")
        behind.await_log("query_wait_timeout")
        blocker.close()
        assert login.result().value("SHOW work_mem") == "7MB"
    assert "the server refuses" not in bouncer.log_text()


def test_an_entry_may_lead_to_the_console_of_another_pgbouncer(make_bouncer):
    behind = make_bouncer(oracle=True, log_connections=1)
    bouncer = make_bouncer(f"adm = host={behind.host} port={behind.port} dbname=pgbouncer", pool_mode="transaction")
    for _ in range(3):
        with connected(bouncer, "adm", "postgres", application_name="monitor") as client:
            assert client.value("SHOW VERSION").startswith("PgBouncer")
    assert behind.log_text().count("login attempt") <= 8


def test_sequence_values_are_not_saved_behind_a_pooler_in_transaction_mode(make_bouncer, raw, cluster, dbname):
    cluster.primary.query("CREATE TABLE events (id serial)", dbname=dbname, user="app")
    behind = make_bouncer(oracle=True, pool_mode="transaction", server_round_robin=1)
    for client in [raw(behind) for _ in range(2)]:
        client.rows("BEGIN")
        client.send(fe.query("SELECT pg_sleep(0.1); COMMIT"))
    bouncer = make_bouncer(f"{dbname} = host={behind.host} port={behind.port}", pool_mode="transaction", default_pool_size=1, workers=1)
    clients = [raw(bouncer), raw(bouncer)]

    def is_noticed():
        for client in clients:
            client.rows("INSERT INTO events DEFAULT VALUES")
        clients[0].rows("SELECT 1")
        return "sequence values are not saved there" in bouncer.log_text()

    await_condition(is_noticed, what="another server process answers")
