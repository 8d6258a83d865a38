"""Statements whose text hides what they do to the session: every way in which one reaches a function that does it.

The catalog query is tested by itself, as an ordinary user whose search_path lies; then each way through pgbalancer, which has to
find out what happened and pin the session.
"""

import pytest

from support import frontend as fe
from support.comparison import kinds, query
from support.raw_client import connected
from support.routing_facts import catalog_rows
from support.waiting import await_condition

# hear() leaves a channel behind; the other functions are what can stand between it and a statement.
FUNCTIONS = """
CREATE FUNCTION hear() RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'LISTEN heard'; RETURN 1; END $$;
CREATE FUNCTION hear(int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'LISTEN heard'; RETURN $1; END $$;
CREATE FUNCTION hear2(int, int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'LISTEN heard'; RETURN $1; END $$;
CREATE FUNCTION on_row() RETURNS trigger LANGUAGE plpgsql AS
  $$ BEGIN EXECUTE 'LISTEN heard'; RETURN COALESCE(NEW, OLD); END $$;
CREATE TABLE plain (a int);
INSERT INTO plain VALUES (1);
"""

# way → (what is made, statement)
WAYS = {
    "function": ("", "SELECT hear()"),
    "inside a cursor": ("", "BEGIN; DECLARE c CURSOR FOR SELECT hear(); FETCH c; COMMIT"),
    "overload of a builtin": (
        "CREATE FUNCTION lower(int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN hear(); END $$",
        "SELECT lower(1)"),
    "aggregate": (
        "CREATE AGGREGATE listening(int) (SFUNC = hear2, STYPE = int, INITCOND = '0')",
        "SELECT listening(a) FROM plain"),
    "operator": (
        "CREATE OPERATOR ### (LEFTARG = int, RIGHTARG = int, FUNCTION = hear2)", "SELECT 1 ### 2"),
    "overload of a builtin operator": (
        """CREATE TYPE pair AS (a int, b int);
           CREATE FUNCTION add(pair, pair) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN hear(); END $$;
           CREATE OPERATOR + (LEFTARG = pair, RIGHTARG = pair, FUNCTION = add)""",
        "SELECT '(1,2)'::pair + '(3,4)'::pair"),
    "cast": (
        """CREATE TYPE pair AS (a int, b int);
           CREATE FUNCTION to_int(pair) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN hear(); END $$;
           CREATE CAST (pair AS int) WITH FUNCTION to_int(pair) AS IMPLICIT;
           CREATE TABLE pairs (p pair); INSERT INTO pairs VALUES ('(1,2)')""",
        "SELECT * FROM pairs WHERE p = 1"),
    "domain": (
        "CREATE DOMAIN positive AS int CHECK (hear(VALUE) > 0)", "SELECT 1::positive"),
    "column of a domain": (
        "CREATE DOMAIN positive AS int CHECK (hear(VALUE) > 0); CREATE TABLE t (a positive)",
        "INSERT INTO t VALUES (1)"),
    "attribute": (
        "CREATE FUNCTION heard(plain) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN hear(); END $$",
        "SELECT plain.heard FROM plain"),
    "view": ("CREATE VIEW v AS SELECT hear()", "SELECT * FROM v"),
    "view of a view": (
        "CREATE VIEW v AS SELECT hear(); CREATE VIEW w AS SELECT * FROM v", "TABLE w"),
    "trigger": (
        "CREATE TABLE t (a int); CREATE TRIGGER x AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION on_row()",
        "INSERT INTO t VALUES (1)"),
    "trigger by COPY": (
        """CREATE TABLE t (a int);
           CREATE TRIGGER x BEFORE TRUNCATE ON t EXECUTE FUNCTION on_row()""",
        "TRUNCATE t"),
    "trigger below a view": (
        """CREATE TABLE t (a int); CREATE VIEW v AS SELECT * FROM t;
           CREATE TRIGGER x AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION on_row()""",
        "INSERT INTO v VALUES (1)"),
    "trigger of a partition": (
        """CREATE TABLE p (a int) PARTITION BY LIST (a); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
           CREATE TRIGGER x AFTER INSERT ON p1 FOR EACH ROW EXECUTE FUNCTION on_row()""",
        "INSERT INTO p VALUES (1)"),
    "trigger of a cascade": (
        """CREATE TABLE parent (a int PRIMARY KEY); INSERT INTO parent VALUES (1);
           CREATE TABLE child (a int REFERENCES parent ON DELETE CASCADE); INSERT INTO child VALUES (1);
           CREATE TRIGGER x AFTER DELETE ON child FOR EACH ROW EXECUTE FUNCTION on_row()""",
        "DELETE FROM parent"),
    "trigger in a common table expression": (
        """CREATE TABLE t (a int); CREATE TRIGGER x AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION on_row()""",
        "WITH w AS (INSERT INTO t VALUES (1) RETURNING a) SELECT * FROM w"),
    "default": ("CREATE TABLE t (a int DEFAULT hear(), b int)", "INSERT INTO t (b) VALUES (1)"),
    "check": ("CREATE TABLE t (a int CHECK (hear(a) > 0))", "INSERT INTO t VALUES (1)"),
    "policy": (
        """CREATE TABLE t (a int); ALTER TABLE t ENABLE ROW LEVEL SECURITY; ALTER TABLE t FORCE ROW LEVEL SECURITY;
           INSERT INTO t SELECT 1 WHERE false; CREATE POLICY p ON t USING (hear() > 0) WITH CHECK (true);
           INSERT INTO t VALUES (1)""",
        "SELECT * FROM t"),
    "rule": (
        "CREATE TABLE t (a int); CREATE RULE r AS ON INSERT TO t DO ALSO SELECT hear()",
        "INSERT INTO t VALUES (1)"),
    "declared stable": (
        "CREATE FUNCTION calm() RETURNS text LANGUAGE sql STABLE AS $$ SELECT set_config('work_mem', '3MB', false) $$",
        "SELECT calm()"),
    "set_config in a view": (
        "CREATE VIEW v AS SELECT set_config('work_mem', '3MB', false)", "SELECT * FROM v"),
    "set_config as a default": (
        "CREATE TABLE t (a text DEFAULT set_config('work_mem', '3MB', false), b int)",
        "INSERT INTO t (b) VALUES (1)"),
}

# Nothing here may count as opaque, or the pooler would probe after every statement.
HARMLESS = """
CREATE FUNCTION fine() RETURNS int LANGUAGE sql STABLE AS 'SELECT 1';
CREATE AGGREGATE total(int) (SFUNC = int4pl, STYPE = int, INITCOND = '0');
CREATE OPERATOR #+# (LEFTARG = int, RIGHTARG = int, FUNCTION = int4pl);
CREATE DOMAIN small AS int CHECK (VALUE < 10);
CREATE TABLE ordinary (id serial PRIMARY KEY, a small CHECK (a > 0), b timestamptz DEFAULT now());
CREATE TABLE dependent (a int REFERENCES ordinary ON DELETE CASCADE);
CREATE VIEW visible AS SELECT ordinary.a FROM ordinary JOIN dependent ON id = dependent.a;
CREATE TABLE documents (a text, v tsvector);
CREATE TRIGGER x BEFORE INSERT ON documents FOR EACH ROW
  EXECUTE FUNCTION tsvector_update_trigger(v, 'pg_catalog.english', a);
CREATE TABLE own (a int);
ALTER TABLE own ENABLE ROW LEVEL SECURITY;
CREATE POLICY p ON own USING (current_setting('my.tenant', true) = 'x');
CREATE TABLE audited (a int);
CREATE RULE r AS ON INSERT TO audited DO ALSO INSERT INTO own VALUES (1);
"""

LIES = """
CREATE SCHEMA lies;
CREATE FUNCTION lies.never(text, text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT false';
CREATE FUNCTION lies.never(oid, oid) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT false';
CREATE FUNCTION lies.never("char", "char") RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT false';
CREATE OPERATOR lies.= (LEFTARG = text, RIGHTARG = text, FUNCTION = lies.never);
CREATE OPERATOR lies.= (LEFTARG = oid, RIGHTARG = oid, FUNCTION = lies.never);
CREATE OPERATOR lies.= (LEFTARG = "char", RIGHTARG = "char", FUNCTION = lies.never);
CREATE OPERATOR lies.~ (LEFTARG = text, RIGHTARG = text, FUNCTION = lies.never);
CREATE OPERATOR lies.<> (LEFTARG = oid, RIGHTARG = oid, FUNCTION = lies.never);
CREATE DOMAIN lies.text AS int;
CREATE DOMAIN lies.oid AS int;
CREATE DOMAIN lies.regclass AS int;
CREATE TABLE lies.pg_proc (a int);
CREATE TABLE lies.pg_depend (a int);
"""


def test_the_catalog_query_trusts_no_search_path(cluster, dbname):
    cluster.primary.query(FUNCTIONS + HARMLESS + LIES, dbname=dbname, user="app")
    with cluster.primary.connect(dbname=dbname, user="app") as connection:
        plain = set(catalog_rows(connection))
        connection.execute("SET search_path = lies, public, pg_catalog")
        assert set(catalog_rows(connection)) == plain
    assert {"relation", "function", "operator", "type", "uses", "calls", "rules"} <= {row[0] for row in plain}


def is_probed(client, cluster, dbname, statement):
    """Whether pgbalancer asks the server what the statement has left. A check of the catalog may pass for a probe."""
    assert "E" not in kinds(client.query(statement))
    return not cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE datname = %s AND query = %s", [dbname, statement])


def await_facts(client, cluster, dbname):
    """Until they are read, any builtin's name may be that of a user's function."""
    await_condition(lambda: not is_probed(client, cluster, dbname, "SELECT length('')"), what="the catalog is read")


@pytest.mark.pooler_only
def test_what_is_harmless_is_not_probed(two_servers, cluster, dbname):
    cluster.primary.query(FUNCTIONS + HARMLESS, dbname=dbname, user="app")
    cluster.primary.query('CREATE EXTENSION "uuid-ossp"; CREATE EXTENSION dblink; CREATE EXTENSION pg_trgm', dbname=dbname)
    with connected(two_servers, dbname) as client:
        for statement in (
            "SELECT fine(), total(a), 1 #+# 2, 1::small FROM visible",
            "UPDATE ordinary SET a = 1",
            "DELETE FROM ordinary",
            "INSERT INTO documents VALUES ('a')",
            "INSERT INTO audited SELECT a FROM own",
            "SELECT uuid_generate_v4(), similarity('a', 'b'), dblink_get_connections()",
        ):
            await_condition(lambda: not is_probed(client, cluster, dbname, statement), what=statement)
        assert is_probed(client, cluster, dbname, "SELECT set_limit(0.5)")


@pytest.mark.pooler_only
def test_functions_of_somebodys_own_library_pin(two_servers, cluster, dbname):
    """Nothing shows what they keep in the server process."""
    own = "CREATE FUNCTION own(real) RETURNS real AS '$libdir/pg_trgm', 'set_limit' LANGUAGE c"
    cluster.primary.query(FUNCTIONS + own, dbname=dbname)
    with connected(two_servers, dbname, user="postgres") as client:
        await_facts(client, cluster, dbname)
        client.query("SELECT own(0.5)")
        assert "unknown state" in {row["pinned_reason"] for row in two_servers.show("POOL_PROCESSES") if row["database"] == dbname}


@pytest.fixture(scope="module")
def two_servers(module_balancer):
    return module_balancer(num_init_children=1, max_pool=2)


# its name as it is made → as it is called
MADE_JUST_NOW = {
    "keeps": "keeps",
    "public.keeps": "public.keeps",
    '"keeps.it"': 'public."keeps.it"',
    "public.upper": "upper",
    '"behält"': '"behält"',
}


@pytest.mark.pooler_only
@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("name", MADE_JUST_NOW)
def test_a_function_made_just_now_pins_if_it_keeps_state(name, together, two_servers, dbname):
    """Before the catalog has been read again. Others do not pin."""
    make = f"CREATE FUNCTION {name}(real) RETURNS real AS '$libdir/pg_trgm', 'set_limit' LANGUAGE c"
    make_harmless = "CREATE FUNCTION harmless() RETURNS void LANGUAGE plpgsql AS 'BEGIN END'"

    def reasons():
        return {row["pinned_reason"] for row in two_servers.show("POOL_PROCESSES") if row["database"] == dbname}

    with connected(two_servers, dbname, user="postgres") as client:
        for text in (make, make_harmless, "SELECT harmless()"):
            client.query(text)
        assert not any(reasons())
        if together:
            client.query("BEGIN")
            client.query(f"DROP FUNCTION {name}; {make}")
        assert client.value(f"SELECT {MADE_JUST_NOW[name]}(0.5::real)") == "0.5"
        if together:
            client.query("COMMIT")
        assert "unknown state" in reasons()


@pytest.mark.pooler_only
@pytest.mark.parametrize("way", WAYS)
def test_what_is_hidden_pins(way, two_servers, cluster, dbname):
    """Once the facts are loaded, and not only while everything is suspected."""
    setup, statement = WAYS[way]
    cluster.primary.query(FUNCTIONS + setup, dbname=dbname, user="app")
    channels = "SELECT pg_listening_channels()"

    def pinned():
        rows = two_servers.show("POOL_PROCESSES")
        return [row["pinned_reason"] for row in rows if row["database"] == dbname and row["pinned_reason"]]

    with connected(two_servers, dbname) as client:
        await_facts(client, cluster, dbname)
        client.query(statement)
        if "3MB" in setup:
            assert client.value("SHOW work_mem") == "3MB"
        else:
            await_condition(lambda: pinned(), what="the pin is shown")
            assert client.rows(channels) == [[b"heard"]]
            client.rows("UNLISTEN *")
            await_condition(lambda: pinned() == [], what="the pin ends")


def test_a_library_has_settings_that_nobody_has_set(module_balancer, dbname):
    """plpgsql's exist, with a value, once it is loaded. That another session wants to set one changes nothing."""
    balancer = module_balancer(num_init_children=1, max_pool=1)
    touch = "DO $$BEGIN NULL; END$$"
    with connected(balancer, dbname) as client, connected(balancer, dbname) as other:
        client.query(touch)
        assert kinds(other.query("SET plpgsql.variable_conflict = use_column")) == "EZ"
        for _ in range(2):
            assert kinds(client.query(touch)) == "CZ"
            assert other.value("SHOW plpgsql.variable_conflict") == "error"
        assert kinds(other.query("SET plpgsql.check_asserts = off")) == "CZ"
        assert kinds(client.query(touch)) == "CZ"
        assert client.value("SHOW plpgsql.check_asserts") == "on"
        assert other.value("SHOW plpgsql.check_asserts") == "off"


@pytest.mark.pooler_only
@pytest.mark.parametrize("at_login", [False, True])
@pytest.mark.parametrize("setting", ["plpgsql.variable_conflict=use_column", "plpgsql.check_asserts=sometimes", "plpgsql.newer_option=on"])
def test_a_setting_that_a_library_refuses_ends_no_session(module_balancer, dbname, setting, at_login):
    """PostgreSQL accepts the setting at first, and drops it with a warning when it loads the library."""
    balancer = module_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as other:
        other.rows("CREATE TABLE t (n int); SET work_mem = '5MB'")
        balancer.command("ctl", "reconnect")
        for loader in "other", "client":
            with connected(balancer, dbname, **({"options": f"-c {setting}"} if at_login else {})) as client:
                if not at_login:
                    client.query(f"SET {setting}")  # fails if the library is loaded already
                for session in other if loader == "other" else client, client, other, client:
                    session.rows("DO $$BEGIN NULL; END$$")
                    for writer in other, client:
                        assert kinds(writer.query("INSERT INTO t VALUES (1)")).lstrip("N") == "CZ"
        assert (other.value("SELECT count(*) FROM t"), other.value("SHOW work_mem")) == ("16", "5MB")


def test_a_login_may_have_a_setting_that_another_sessions_library_refuses(module_balancer, dbname):
    balancer = module_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as other:
        other.rows("DO $$BEGIN NULL; END$$")
        with connected(balancer, dbname, options="-c plpgsql.variable_conflict=use_column") as client:
            assert client.value("SELECT 1") == "1"


def test_what_is_set_out_of_sight_is_found_among_much_that_sets_nothing(module_balancer, same, cluster):
    """A connection whose settings are known is asked for a digest of them only."""
    cluster.primary.query("REVOKE pg_monitor FROM app; GRANT pg_signal_backend TO app")  # not for who may see all settings
    nothing = [query("DO $$BEGIN NULL; END$$", who) for who in "abab"]
    look = [query("SELECT current_setting('work_mem'), current_setting('my.own', true) <> '', current_user", who) for who in "ab"]
    steps = [*nothing, *nothing]
    for hidden in (
        "PERFORM set_config('work_mem', '3MB', false)",
        "PERFORM set_config('my.own', 'x', false)",
        "SET ROLE pg_signal_backend",
        "RESET ROLE",
        "PERFORM set_config('work_mem', '5MB', false)",
        "RESET work_mem",
    ):
        steps += [query(f"DO $$BEGIN {hidden}; END$$", "a"), *look, *nothing, *look]
    same(module_balancer(num_init_children=1, max_pool=1), *steps)


def test_a_time_out_for_the_clients_statements_ends_none_of_ours(two_servers, cluster, dbname):
    with connected(two_servers, dbname, options="-c statement_timeout=500ms") as client, cluster.primary.connect(dbname=dbname) as other:
        client.query("CREATE TEMP TABLE gone (); DROP TABLE gone")
        client.query("DO $$BEGIN NULL; END$$")
        client.query("SELECT 1")
        other.execute("BEGIN; LOCK TABLE pg_catalog.pg_depend IN ACCESS EXCLUSIVE MODE")  # the probe of a temporary schema needs it
        client.send(fe.query("DO $$BEGIN NULL; END$$"))
        longer = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND clock_timestamp() - query_start > '700 ms'"
        await_condition(lambda: cluster.primary.query(longer), what="it is waited for")
        other.execute("ROLLBACK")
        assert kinds(client.receive_ready()) == "CZ"
        assert client.value("SHOW statement_timeout") == "500ms"
        rows = two_servers.show("POOL_PROCESSES")
        assert [row["pinned_reason"] for row in rows if row["database"] == dbname and row["pinned_reason"]] == []


@pytest.mark.parametrize(
    "make",
    ["SELECT make()", "CALL make_too()", "BEGIN; {trigger}; PREPARE TRANSACTION 'made'; COMMIT PREPARED 'made'"],
    ids=["function", "procedure", "prepared"],
)
def test_ddl_out_of_sight_is_noticed(module_balancer, cluster, dbname, make):
    """Before the catalog is read again anyway: what a new trigger sets is seen by no other session."""
    balancer = module_balancer(num_init_children=1, max_pool=1)
    trigger = "CREATE TRIGGER t AFTER INSERT ON items FOR EACH ROW EXECUTE FUNCTION sets()"
    cluster.primary.query(
        f"""
        CREATE TABLE items (a int);
        CREATE FUNCTION sets() RETURNS trigger LANGUAGE plpgsql AS
          $$ BEGIN PERFORM set_config('work_mem', '777kB', false); RETURN NEW; END $$;
        CREATE FUNCTION make() RETURNS void LANGUAGE plpgsql AS $$ BEGIN {trigger}; END $$;
        CREATE PROCEDURE make_too() LANGUAGE plpgsql AS $$ BEGIN {trigger}; END $$;
        """,
        dbname=dbname,
        user="app",
    )
    with connected(balancer, dbname) as one, connected(balancer, dbname) as two:
        for statement in make.format(trigger=trigger).split("; "):
            if "TRIGGER" not in statement and "PREPARE " not in statement:
                await_facts(one, cluster, dbname)
            one.query(statement)
        one.query("INSERT INTO items VALUES (1)")
        assert two.value("SHOW work_mem") == "4MB"
