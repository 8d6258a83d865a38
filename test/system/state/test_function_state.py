"""What a function, a trigger or an extension sets belongs to the session that ran it, and to no other."""

import contextlib
import os
import signal

import psycopg
import pytest

from support import frontend as fe
from support.catalog_queries import CATALOG_QUERY
from support.comparison import on_server
from support.listeners import leased_connections
from support.paths import postgres_major
from support.postgres import USERS
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

TENANTS = """
CREATE TABLE orders (tenant text);
INSERT INTO orders VALUES ('a'), ('b');
ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON orders USING (tenant = current_setting('app.tenant', true));
CREATE TABLE visits (tenant text);
"""


def function(name, body, returns="void"):
    arguments = "" if returns == "trigger" else "v text"
    result = "RETURN NEW;" if returns == "trigger" else ""
    return f"CREATE OR REPLACE FUNCTION {name}({arguments}) RETURNS {returns} LANGUAGE plpgsql AS $f$ BEGIN {body}; {result} END $f$;"


ENTER = function("enter", "PERFORM set_config('app.tenant', v, false)")
COMPUTED = function("put", "PERFORM set_config('app.' || 'tenant', v, false)")
TRIGGER = "CREATE TRIGGER on_visit BEFORE INSERT ON visits FOR EACH ROW EXECUTE FUNCTION on_visit();"
CALL = "SELECT enter('a')"
VISIT = "INSERT INTO visits VALUES ('a')"

# way: (DDL, the statement that sets app.tenant to 'a')
WAYS = {
    "set_config": (ENTER, CALL),
    "quoted SET": (function("enter", """SET "app"."tenant" = 'a'"""), CALL),
    "SQL body": ("CREATE FUNCTION enter(v text) RETURNS text RETURN set_config('app.tenant', v, false)", CALL),
    "trigger": (function("on_visit", "PERFORM set_config('app.tenant', NEW.tenant, false)", "trigger") + TRIGGER, VISIT),
    "view": ("CREATE VIEW entrance AS SELECT set_config('app.tenant', 'a', false)", "TABLE entrance"),
    "default": ("CREATE TABLE logins (t text DEFAULT set_config('app.tenant', 'a', false))", "INSERT INTO logins DEFAULT VALUES"),
    "default of an argument": (
        "CREATE FUNCTION enter(v text DEFAULT set_config('app.tenant', 'a', false)) RETURNS text LANGUAGE sql AS 'SELECT v'",
        "SELECT enter()",
    ),
    "computed name": (COMPUTED, "SELECT put('a')"),
    "computed SET": (function("enter", "EXECUTE format('SET app.%s = %L', 'tenant', v)"), CALL),
    "computed SET in a variable": (function("enter", "v := 'SET app.' || 'tenant = ' || v; EXECUTE v"), CALL),
    "computed SET in a block's variable": ("SELECT", "DO $$DECLARE v text := 'SET app.' || 'tenant = a'; BEGIN EXECUTE v; END$$"),
    "SET as an argument": (function("run", "EXECUTE v"), "SELECT run('SET app.tenant = a')"),
    "computed name in a callee": (COMPUTED + function("enter", "PERFORM put(v)"), CALL),
    "computed name in a trigger": (COMPUTED + function("on_visit", "PERFORM put(NEW.tenant)", "trigger") + TRIGGER, VISIT),
    "computed name from a block": (COMPUTED, "DO $$BEGIN PERFORM put('a'); END$$"),
    "computed name in a callee that is not ASCII": (COMPUTED.replace("put", "été") + function("enter", "PERFORM été(v)"), CALL),
}


def tenants(client):
    return [tenant for tenant, in client.execute("SELECT tenant FROM orders", prepare=False)]


def tenants_of_others(balancer, dbname):
    """What two new sessions read. Their transactions overlap, so they take two server connections."""
    with balancer.connect(dbname=dbname, autocommit=False) as one, balancer.connect(dbname=dbname, autocommit=False) as two:
        return tenants(one) + tenants(two)


def await_catalog_facts(cluster, client):
    """Until they are read, a probe follows each statement that calls a function, and takes its place as the last query."""
    statement = "SELECT length('')"

    def is_last_query():
        client.execute(statement, prepare=False)
        return cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE datname = %s AND query = %s", [client.info.dbname, statement])

    await_condition(is_last_query, what="the catalog facts are read")


def await_held_snapshot(proxy, cluster, dbname):
    proxy.await_held()
    ended = "SELECT 1 FROM pg_stat_activity WHERE datname = %s AND state = 'idle' AND query LIKE 'SET LOCAL statement_timeout%%'"
    await_condition(lambda: cluster.primary.query(ended, [dbname]), what="the server has answered the catalog query")


def show(client, name):
    return client.execute("SELECT current_setting(%s, true)", [name], prepare=False).fetchone()[0]


@pytest.mark.parametrize("made", ["before the first login", "through pgbalancer"])
@pytest.mark.parametrize("way", WAYS)
def test_the_first_call_sets_for_its_caller_only(way, made, three_servers, cluster, dbname):
    ddl, statement = WAYS[way]
    if way == "SQL body" and postgres_major() < 14:
        pytest.skip("PostgreSQL 13 has no SQL bodies")
    cluster.primary.query(TENANTS + (ddl if made == "before the first login" else ""), dbname=dbname, user="app")
    with three_servers.connect(dbname=dbname) as caller:
        if made == "through pgbalancer":
            await_catalog_facts(cluster, caller)
            three_servers.query(ddl, dbname=dbname)
        caller.execute(statement)
        assert (tenants_of_others(three_servers, dbname), tenants(caller)) == ([], ["a"])
    assert tenants_of_others(three_servers, dbname) == []


@pytest.mark.parametrize("body", ["EXECUTE format('INSERT INTO %I VALUES (%L)', lower('VISITS'), v)", "EXECUTE 'SELECT put($1)' USING v"])
def test_new_dynamic_sql_that_reaches_a_computed_name_sets_for_its_caller_only(body, three_servers, cluster, dbname):
    """Each function is called right after it is made, so the catalog query for ordinary DDL is not due yet."""
    cluster.primary.query(TENANTS + WAYS["computed name in a trigger"][0], dbname=dbname, user="app")
    with three_servers.connect(dbname=dbname) as maker:
        for number in range(8):
            with three_servers.connect(dbname=dbname) as caller:
                maker.execute(function(f"enter{number}", body))
                caller.execute(f"SELECT enter{number}('a')")
                assert (tenants_of_others(three_servers, dbname), tenants(caller)) == ([], ["a"])


def test_a_function_made_by_another_worker_during_the_transaction(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=2, max_pool=2)
    cluster.primary.query(TENANTS, dbname=dbname, user="app")
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(balancer.connect(dbname=dbname)) for _ in range(24)]  # enough for both workers
        for number, (caller, maker) in enumerate(zip(clients[:4] + clients[-4:], clients[-4:] + clients[:4])):
            name = f"app.n{number}"
            with caller.transaction():
                caller.execute(VISIT)
                maker.execute(function("enter", f"PERFORM set_config('{name}', v, false)"))
                caller.execute(CALL)
            assert [client for client in clients if show(client, name)] == [caller]


def test_a_new_function_that_another_worker_replaces_during_the_transaction(make_balancer, cluster, dbname):
    balancer = make_balancer(num_init_children=2, max_pool=2)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(balancer.connect(dbname=dbname)) for _ in range(24)]
        for number, (caller, maker) in enumerate(zip(clients[:2] + clients[-2:], clients[-2:] + clients[:2])):
            name = f"app.n{number}"
            maker.execute(function("enter", f"PERFORM set_config('{name}', v, false)"))
            with caller.transaction():
                caller.execute(CALL)
                maker.execute(function("enter", "NULL"))
            assert [client for client in clients if show(client, name)] == [caller]


def of_two_workers(stack, balancer, dbname):
    """Two clients of one worker, and one of the other. Their custom setting keeps them there."""
    by_worker = {}
    for _ in range(24):
        client = stack.enter_context(connected(balancer, dbname, options="-c app.stays=on"))
        client.query("BEGIN")
        pid = client.value("SELECT pg_backend_pid()")
        rows = [m.values for m in client.query("SHOW POOL_PROCESSES") if m.kind == b"D"]
        client.query("COMMIT")
        by_worker.setdefault(next(row[0] for row in rows if pid.encode() in row), []).append(client)
    few, many = sorted(by_worker.values(), key=len)
    return many[0], many[1], few[0]


@pytest.mark.parametrize("isolation", ["read committed", "repeatable read"])
def test_a_function_made_while_the_callers_worker_reads_the_catalog(isolation, make_balancer, proxy, cluster, dbname):
    """The caller waits for that server connection. The answer lacks the function that is committed meanwhile."""
    cluster.primary.query(f"ALTER DATABASE {dbname} SET default_transaction_isolation = '{isolation}'")
    balancer = make_balancer(backends=proxy.backends, num_init_children=2, max_pool=1)
    with contextlib.ExitStack() as stack:
        caller, other, maker = of_two_workers(stack, balancer, dbname)
        maker.query(f"BEGIN; {ENTER}")
        caller.query("BEGIN; CREATE TABLE first ()")
        proxy.hold(CATALOG_QUERY)
        caller.query("COMMIT")
        await_held_snapshot(proxy, cluster, dbname)
        maker.send(fe.query("COMMIT"))
        maker.receive_until(b"C")
        caller.send(fe.query(f"BEGIN; {CALL}"))
        other.query("SHOW POOL_VERSION")  # needs no server; by its answer the worker has read the call too
        proxy.release()
        maker.receive_ready()
        caller.receive_ready()
        maker.query(function("enter", "NULL"))
        caller.query("COMMIT")
        assert [client.value("SELECT concat(current_setting('app.tenant', true))") for client in (other, caller)] == ["", "a"]


def test_dynamic_sql_made_during_the_first_catalog_query_sets_for_its_caller_only(make_balancer, proxy, cluster, dbname, raw):
    """No snapshot shows yet what the function reaches. The first one then lacks the function."""
    cluster.primary.query(TENANTS + WAYS["computed name in a trigger"][0], dbname=dbname, user="app")
    cluster.primary.query(f"ALTER DATABASE {dbname} SET default_transaction_isolation = 'repeatable read'")
    proxy.hold(CATALOG_QUERY)
    balancer = make_balancer(backends=proxy.backends, num_init_children=1, max_pool=3)
    maker, caller = raw(balancer), raw(balancer)
    await_condition(lambda: maker.rows("SHOW work_mem") and proxy.is_holding(), what="the catalog is read")
    await_held_snapshot(proxy, cluster, dbname)
    maker.send(fe.query(function("enter", "EXECUTE format('INSERT INTO %I VALUES (%L)', lower('VISITS'), v)")))
    maker.receive_until(b"C")
    caller.send(fe.query(CALL))
    caller.receive_until(b"C")
    proxy.release()
    maker.receive_ready()
    caller.receive_ready()
    assert (tenants_of_others(balancer, dbname), caller.rows("SELECT tenant FROM orders")) == ([], [[b"a"]])
    assert "unknown state" in [row["pinned_reason"] for row in balancer.show("POOL_PROCESSES")]


def test_a_stopped_server_process_does_not_hide_a_new_function(make_balancer, cluster, dbname):
    """The stopped process may be the one that is to read the catalog."""
    balancer = make_balancer(num_init_children=2, max_pool=2)
    with contextlib.ExitStack() as stack:
        caller, other, maker = of_two_workers(stack, balancer, dbname)
        for statement in "BEGIN; SELECT 1", "COMMIT":  # the worker opens both server connections
            for client in other, caller:
                client.query(statement)
        pid = int(caller.value("SELECT pg_backend_pid()"))
        for client in other, caller:
            client.query(on_server("DISCARD SEQUENCES"))  # otherwise the client would wait for its sequence values
        os.kill(pid, signal.SIGSTOP)
        try:
            maker.query(ENTER)
            caller.query(f"BEGIN; {CALL}")
            maker.query(function("enter", "NULL"))
            caller.query("COMMIT")
        finally:
            os.kill(pid, signal.SIGCONT)
        for client in other, caller:  # they get both server connections
            client.query("BEGIN")
            client.query("SELECT 1")
        assert [client.value("SELECT concat(current_setting('app.tenant', true))") for client in (other, caller)] == ["", "a"]


def test_the_callers_settings_do_not_mislead_the_catalog_query(one_server, cluster, dbname):
    decoy = "CREATE SCHEMA decoy; CREATE VIEW decoy.pg_proc AS SELECT 1 AS decoy;"
    cluster.primary.query(TENANTS + decoy, dbname=dbname, user="app")
    options = "-c search_path=decoy,public,pg_catalog" + " -c standard_conforming_strings=off" * (postgres_major() < 19)
    with one_server.connect(dbname=dbname, options=options) as caller, one_server.connect(dbname=dbname) as other:
        caller.execute(ENTER)
        caller.execute("CREATE VIEW entrance AS SELECT set_config('app.door', 'a', false)")
        other.execute("SELECT 1")
        caller.execute(f"{CALL}; TABLE entrance")
        assert (tenants(other), show(other, "app.door"), tenants(caller), show(caller, "app.door")) == ([], None, ["a"], "a")


def test_a_setting_whose_name_is_not_ascii_belongs_to_its_caller(one_server, cluster, dbname):
    cluster.primary.query(function("enter", "PERFORM set_config('app.sociÉté', v, false)"), dbname=dbname)
    with one_server.connect(dbname=dbname) as caller, one_server.connect(dbname=dbname, client_encoding="LATIN1") as other:
        caller.execute(CALL)
        assert [show(client, "app.sociÉté") for client in (other, caller)] == [None, "a"]
        other.execute("SELECT enter('b')")
        assert [show(client, "app.sociÉté") for client in (caller, other)] == ["a", "b"]


def test_a_function_that_lives_for_one_transaction(one_server, cluster, dbname):
    cluster.primary.query(TENANTS, dbname=dbname, user="app")
    with one_server.connect(dbname=dbname) as caller, one_server.connect(dbname=dbname) as other:
        caller.execute(f"{ENTER} {CALL}; DROP FUNCTION enter")
        assert (tenants(other), tenants(caller)) == ([], ["a"])


def test_a_change_at_the_server_is_noticed_when_the_database_is_used(make_balancer, cluster):
    """Each case has a database of its own, so that all wait at once."""
    harmless = "CREATE FUNCTION enter(v text) RETURNS void LANGUAGE plpgsql STABLE AS 'BEGIN END';"
    # case: (DDL before, DDL at the server, statement, whether it runs before the change is noticed)
    cases = {
        "volatile_called": (function("enter", "NULL"), ENTER, CALL, True),
        "in_use": (function("enter", "NULL") + function("nothing", "NULL"), ENTER, CALL, True),
        "stable_called": (harmless, ENTER, CALL, True),
        "stable_at_rest": (harmless, ENTER, CALL, False),
        "trigger_fired": (WAYS["trigger"][0].replace(TRIGGER, ""), TRIGGER, VISIT, True),
    }
    balancer = make_balancer(num_init_children=1, max_pool=24, log_min_messages="debug1")
    backends = "SELECT pid FROM pg_stat_activity WHERE datname = ANY (%s) AND application_name = 'early'"
    with contextlib.ExitStack() as stack:
        callers, old = {}, set()
        for name, (before, change, statement, early) in cases.items():
            stack.enter_context(cluster.database(name))
            cluster.primary.query(TENANTS + before, dbname=name, user="app")
            callers[name] = caller = stack.enter_context(balancer.connect(dbname=name, application_name="early"))
            await_catalog_facts(cluster, caller)
            caller.execute(statement)
            # A connection that opens after the change may open after it is noticed, and then stays.
            opened = cluster.primary.query(backends, [[name]])
            assert opened, name
            old.update(opened)
            cluster.primary.query(change, dbname=name, user="app")
            if early:
                caller.execute(statement)
        # This session has the connection with the caller's value while the change is noticed. It must not keep the value.
        next_session = stack.enter_context(balancer.connect(dbname="in_use", application_name="next"))
        with next_session.transaction():
            next_session.execute("SELECT nothing('')")

            def are_closed():
                for caller in callers.values():
                    caller.execute("SELECT 1")
                is_noticed = "database in_use: functions have changed" in balancer.log_text()
                return is_noticed and not old & set(cluster.primary.query(backends, [list(cases)]))

            await_condition(are_closed, 5, "the connections are closed")
        assert tenants(next_session) == []
        for name, (_, _, statement, _) in cases.items():
            assert tenants_of_others(balancer, name) == [], name
            callers[name].execute(statement)
            assert tenants_of_others(balancer, name) == [], name
            assert tenants(callers[name]) == ["a"], name


def await_digests(client, cluster, dbname):
    """From the third probe of a connection on, it is asked for a digest of its settings only."""
    cluster.primary.query(function("nothing", "NULL"), dbname=dbname, user="app")
    for _ in range(4):
        client.execute("SELECT nothing('')")


@pytest.mark.parametrize("statement", ["SELECT set_limit(0.77)", "SELECT limit_to('0.77')"])
def test_an_extension_sets_for_its_caller_only(statement, one_server, cluster, dbname):
    cluster.primary.query("CREATE EXTENSION pg_trgm;" + function("limit_to", "PERFORM set_limit(v::real)"), dbname=dbname)
    with one_server.connect(dbname=dbname) as caller, one_server.connect(dbname=dbname) as other:
        await_digests(caller, cluster, dbname)
        caller.execute(statement)
        limits = [client.execute("SELECT show_limit()::text").fetchone()[0] for client in (other, caller)]
        assert limits == ["0.3", "0.77"]
        caller.execute("RESET pg_trgm.similarity_threshold")
        limits = [client.execute("SELECT show_limit()::text").fetchone()[0] for client in (other, caller, caller)]
        assert limits == ["0.3"] * 3


@pytest.mark.since_postgres(17)
def test_transaction_timeout_is_its_callers(one_server, cluster, dbname):
    cluster.primary.query(function("hurry", "PERFORM set_config('transaction_timeout', v, false)"), dbname=dbname)
    with one_server.connect(dbname=dbname) as caller, one_server.connect(dbname=dbname) as other:
        await_digests(caller, cluster, dbname)
        caller.execute("SELECT hurry('1h')")
        assert [show(client, "transaction_timeout") for client in (other, caller)] == ["0", "1h"]


@pytest.mark.parametrize("change, value", [("SELECT enter('')", ""), ("SET app.tenant = 'a'|RESET app.tenant", "b")])
def test_a_custom_setting_with_a_default(change, value, one_server, cluster, dbname):
    cluster.primary.query(f"{ENTER} ALTER DATABASE {dbname} SET app.tenant = 'b'", dbname=dbname)
    with one_server.connect(dbname=dbname) as caller, one_server.connect(dbname=dbname) as other:
        for statement in change.split("|"):
            caller.execute(statement)
        assert [show(client, "app.tenant") for client in (other, caller, other)] == ["b", value, "b"]


def test_a_seed_set_by_a_function_is_its_callers(three_servers, cluster, dbname):
    cluster.primary.query(function("seed", "PERFORM setseed(v::float)"), dbname=dbname)
    with cluster.primary.connect(dbname=dbname) as direct:
        direct.execute("SELECT seed('0.5')")
        first = direct.execute("SELECT random()").fetchone()
    with three_servers.connect(dbname=dbname) as caller, three_servers.connect(dbname=dbname) as other:
        await_catalog_facts(cluster, caller)
        caller.execute("SELECT seed('0.5')")
        with other.transaction(), three_servers.connect(dbname=dbname) as third:
            assert first not in [client.execute("SELECT random()").fetchone() for client in (other, third)]
        assert caller.execute("SELECT random()").fetchone() == first


# SET LOCAL and a rollback do not undo a seed.
@pytest.mark.parametrize(
    "statement",
    [
        "BEGIN; SET LOCAL seed = 0.5; COMMIT",
        "SELECT set_config('seed', '0.5', true)",
        "SELECT set_config('seed', '0.5', false)",
        "SELECT set_config('SEED', '0.5', true)",
        "SELECT set_config(%(name)s, '0.5', true)",
        "SELECT by_set('')",
        "SELECT by_call('0.5')",
        "DO $$BEGIN SET seed = 0.5; END$$",
        "SELECT 1; DO 'BEGIN SET LOCAL seed = 0.5; END'",
        "DO $$BEGIN EXECUTE format('SET %I = 0.5', 'seed'); END$$",
    ],
)
def test_the_setting_seed_is_its_callers(make_balancer, cluster, dbname, statement):
    values = {"name": "seed"} if "%(name)s" in statement else None
    functions = function("by_set", "SET LOCAL seed = 0.5") + function("by_call", "PERFORM set_config('seed', v, true)")
    cluster.primary.query(functions, dbname=dbname)
    with cluster.primary.connect(dbname=dbname) as direct:
        direct.execute(statement, values)
        first = direct.execute("SELECT random()").fetchone()
    balancer = make_balancer(num_init_children=1)
    with balancer.connect(dbname=dbname) as caller, balancer.connect(dbname=dbname) as other:
        await_catalog_facts(cluster, caller)
        caller.execute(statement, values)
        await_condition(lambda: [one["pinned_reason"] for one in leased_connections(balancer)] == ["unknown state"])
        assert other.execute("SELECT random()").fetchone() != first
        assert caller.execute("SELECT random()").fetchone() == first


def test_the_name_seed_is_found_in_a_bind_that_arrives_in_pieces(one_server, dbname):
    batch = fe.extended("SELECT set_config($1, '0.5', true)", [b"seed"]) + fe.sync()
    with connected(one_server, dbname) as client:
        client.rows("BEGIN; SELECT txid_current()")
        client.send_split(batch, [batch.index(b"seed")], pause=0.05)
        client.receive_ready()
        client.rows("COMMIT")
        await_condition(lambda: [one["pinned_reason"] for one in leased_connections(one_server)] == ["unknown state"])


def test_a_block_that_updates_a_column_named_seed_does_not_pin(one_server, cluster, dbname):
    cluster.primary.query("CREATE TABLE games (seed int); GRANT ALL ON games TO PUBLIC", dbname=dbname)
    with one_server.connect(dbname=dbname) as client:
        client.execute("DO $$BEGIN UPDATE games SET seed = 1; END$$")
        client.execute("SELECT 1")
        assert not any(one["pinned_reason"] for one in leased_connections(one_server))


def test_a_computed_name_that_is_set_locally_does_not_pin(one_server, cluster, dbname):
    local = function("put", "PERFORM set_config('app.' || lower(v), upper(v), true)")
    cluster.primary.query(local + function("enter", "PERFORM put(v)"), dbname=dbname)
    with one_server.connect(dbname=dbname) as caller:
        caller.execute(CALL)
        assert one_server.query("SELECT 1", dbname=dbname) == [(1,)]


def make_login_trigger(cluster, dbname, body):
    cluster.primary.query(
        f"""CREATE FUNCTION on_login() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;
            CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION on_login();
            {ENTER} {function("forget", "RESET ALL")}""",
        dbname=dbname,
    )


@pytest.mark.since_postgres(17)
@pytest.mark.parametrize(
    "statements",
    [
        "DISCARD ALL",
        "RESET ALL",
        "RESET work_mem",
        "SELECT forget('')",
        "SELECT enter('7')",
        "SET work_mem = '9MB'",
        "SET work_mem = '9MB'|RESET work_mem",
        "SELECT enter('42')|DISCARD ALL",
        "BEGIN|SELECT enter('7')",
    ],
)
def test_every_session_starts_with_what_the_login_trigger_sets(statements, one_server, cluster, dbname):
    make_login_trigger(cluster, dbname, "PERFORM set_config('app.tenant', '42', false); SET work_mem = '7MB'")

    def state(client):
        return show(client, "app.tenant"), show(client, "work_mem")

    def conversation(target):
        seen = []
        with target.connect(dbname=dbname, user="app") as first, target.connect(dbname=dbname, user="app") as second:
            for statement in statements.split("|"):
                first.execute(statement)
            if first.info.transaction_status == psycopg.pq.TransactionStatus.IDLE:
                seen += [state(first), state(second), state(first)]
            first.close()
            with target.connect(dbname=dbname, user="app") as third:
                return [*seen, state(second), state(third)]

    assert conversation(one_server) == conversation(cluster.primary)


@pytest.mark.since_postgres(17)
def test_a_login_trigger_overrides_the_clients_startup_values(one_server, cluster, dbname):
    make_login_trigger(cluster, dbname, "PERFORM set_config('app.tenant', '42', false); SET work_mem = '7MB'")

    def conversation(target):
        seen = []
        for _ in range(2):
            with target.connect(dbname=dbname, user="app", options="-c app.tenant=7 -c work_mem=5MB") as client:
                for statement in "SELECT 1", "DO 'BEGIN END'", "RESET ALL":
                    client.execute(statement)
                    seen.append((show(client, "app.tenant"), show(client, "work_mem")))
        return seen

    assert conversation(one_server) == conversation(cluster.primary)


@pytest.mark.since_postgres(17)
def test_a_login_trigger_that_computes_the_name(one_server, cluster, dbname):
    make_login_trigger(cluster, dbname, "PERFORM set_config('app.' || 'region', '42', false)")  # no text has this name
    for _ in range(3):
        with one_server.connect(dbname=dbname) as client:
            assert show(client, "app.region") == "42"
            client.execute("DISCARD ALL")


@pytest.mark.since_postgres(17)
@pytest.mark.long
def test_a_value_that_a_login_trigger_looks_up_is_renewed(one_server, cluster, dbname):
    cluster.primary.query("CREATE TABLE assigned AS SELECT '42' AS tenant; GRANT SELECT ON assigned TO app", dbname=dbname)
    make_login_trigger(cluster, dbname, "PERFORM set_config('app.tenant', tenant, false) FROM assigned")
    with one_server.connect(dbname=dbname) as earlier:
        assert show(earlier, "app.tenant") == "42"
        cluster.primary.query("UPDATE assigned SET tenant = '43'", dbname=dbname)
        await_condition(lambda: one_server.query("SHOW app.tenant", dbname=dbname) == [("43",)], 10, interval=0.2)


@pytest.mark.since_postgres(17)
def test_a_temporary_table_of_a_login_trigger_is_not_shared(three_servers, cluster, dbname):
    make_login_trigger(cluster, dbname, "CREATE TEMP TABLE notes (text text)")
    with three_servers.connect(dbname=dbname) as first, three_servers.connect(dbname=dbname) as second:
        await_catalog_facts(cluster, first)  # until then every statement is probed
        for _ in range(3):
            first.execute("INSERT INTO notes VALUES ('mine')")
            assert second.execute("TABLE notes").fetchall() == []
        assert first.execute("SELECT count(*) FROM notes").fetchone() == (3,)


def test_clients_of_one_server_user_do_not_see_each_others_prepared_statements(make_balancer, cluster, dbname):
    secrets = ["alice:TEXTa", "bob:TEXTb", f"app:TEXT{USERS['app']}"]
    balancer = make_balancer(num_init_children=1, max_pool=1, secrets=secrets, server_user_map="all:app")
    cluster.primary.query("CREATE VIEW texts AS SELECT statement FROM pg_prepared_statements", dbname=dbname, user="app")
    with contextlib.ExitStack() as stack:
        alice, bob, app = (stack.enter_context(balancer.connect(dbname=dbname, user=user)) for user in ("alice", "bob", "app"))
        for owner, reader in [(alice, bob), (bob, app), (app, alice), (alice, app)]:
            assert owner.execute("SELECT 'secret'", prepare=True).fetchone() == ("secret",)
            assert reader.execute("TABLE texts", prepare=False).fetchall() == []
