"""Prepared statements and session state meet a migration as on a direct connection, whichever server connection is used."""

import contextlib
import itertools
import struct

import pytest

from support import frontend as fe
from support.catalog_queries import CATALOG_QUERY
from support.comparison import on_server, query, say
from support.waiting import await_catalog, await_condition

ITEMS = "CREATE TABLE items (id int, name varchar(20)); INSERT INTO items VALUES (7, 'seven')"
BINARY = [1]


def run(name, *values, describe=b""):
    """Binds and executes a statement, with parameters and results in binary format."""
    return fe.bind("", name, list(values), BINARY, BINARY) + describe + fe.execute() + fe.sync()


def errors(reply):
    return [message for message in reply if message.kind == b"E"]


# How a driver prepares the statement `s`, and how it runs the statement afterwards
DRIVERS = {
    "describes the portal once, as pgjdbc": (lambda sql: fe.parse("s", sql) + run("s", describe=fe.describe_portal()), run("s")),
    "describes the statement, as asyncpg": (lambda sql: fe.parse("s", sql) + fe.describe_statement("s") + fe.sync(), run("s")),
    "describes every portal, as libpq": (lambda sql: fe.parse("s", sql) + fe.sync(), run("s", describe=fe.describe_portal())),
    "keeps the unnamed statement": (lambda sql: fe.parse("", sql) + fe.sync(), run("")),
}
# What another session does with the only server connection after the migration
OTHERS = {
    "prepares the same text": say(fe.parse("t", "SELECT * FROM items"), run("t"), who="b"),
    "removes all statements": query(on_server("DISCARD ALL"), who="b"),
}


@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("change", ["ALTER id TYPE bigint", "ADD note text"])
@pytest.mark.parametrize("driver", DRIVERS)
def test_a_changed_result_is_an_error_until_the_client_prepares_again(one_server, same, driver, change, other):
    prepare, again = DRIVERS[driver]
    replies = same(
        one_server,
        say(prepare("SELECT * FROM items")),
        say(again),
        query(f"ALTER TABLE items {change}", who="b"),
        OTHERS[other],
        say(again),
        say(again),
        say(fe.close_statement("s"), prepare("SELECT * FROM items")),
        say(again),
        setup=ITEMS,
    )
    assert [[error.sqlstate for error in errors(reply)] for reply in replies[4:]] == [["0A000"], ["0A000"], [], []]


def test_a_statement_works_again_after_its_column_was_changed_back(one_server, same):
    replies = same(
        one_server,
        say(fe.parse("s", "SELECT id FROM items"), run("s")),
        query("ALTER TABLE items ALTER id TYPE bigint", who="b"),
        say(fe.parse("s", "SELECT id FROM items"), run("s"), who="b"),
        say(run("s")),
        query("ALTER TABLE items ALTER id TYPE int", who="b"),
        say(run("s")),
        setup=ITEMS,
    )
    assert errors(replies[3]) and replies[5][1].values == [struct.pack("!i", 7)]


@pytest.mark.parametrize("other", ["prepares the same text", "removes all statements"])
@pytest.mark.parametrize("describe", [fe.describe_statement("s"), b""], ids=["described", "not described"])
def test_a_statement_keeps_its_parameter_types_when_its_columns_are_widened(one_server, same, describe, other):
    insert = "INSERT INTO items VALUES ($1, $2)"
    narrow = say(run("s", struct.pack("!i", 8), b"eight"))
    wide = say(run("s", struct.pack("!q", 9), b"nine"), who="b")
    prepare_wide = say(fe.parse("s", insert), fe.sync(), who="b")
    replies = same(
        one_server,
        say(fe.parse("s", insert), describe, fe.sync()),
        narrow,
        query("ALTER TABLE items ALTER id TYPE bigint, ALTER name TYPE text", who="b"),
        *([prepare_wide, wide] if other == "prepares the same text" else [OTHERS[other], narrow, prepare_wide]),
        *[narrow, wide] * 2,
        say(fe.describe_statement("s"), fe.sync()),
        query("SELECT sum(id) FROM items"),
        setup=ITEMS,
    )
    assert not any(map(errors, replies))


@pytest.mark.pooler_only
def test_sessions_from_before_and_after_a_migration_do_not_replace_each_others_statement(one_server, raw):
    old, new = raw(one_server), raw(one_server)
    old.rows(ITEMS)
    prepare = fe.parse("s", "INSERT INTO items VALUES ($1)") + fe.sync()
    old.ask(prepare)
    new.rows("ALTER TABLE items ALTER id TYPE bigint")
    new.ask(prepare)
    new.rows("CREATE VIEW inserts AS SELECT prepare_time FROM pg_prepared_statements WHERE statement ~ '^INSERT' ORDER BY 1")

    def prepared_after_both_ran():
        assert not errors(old.ask(run("s", struct.pack("!i", 1))) + new.ask(run("s", struct.pack("!q", 2))))
        return new.rows("TABLE inserts")

    prepared_after_both_ran()
    assert prepared_after_both_ran() == prepared_after_both_ran() != []


@pytest.mark.pooler_only
def test_a_parse_that_a_full_pool_answers_itself_fixes_the_types(one_server, raw):
    first, client = raw(one_server), raw(one_server)
    first.rows(ITEMS)
    prepare = [fe.parse("i", "INSERT INTO items VALUES ($1)") + fe.sync(), fe.parse("s", "SELECT id FROM items") + fe.sync()]
    for message in prepare:
        first.ask(message)
    first.rows("BEGIN; SELECT txid_current()")
    for message in prepare:
        assert not errors(client.ask(message))
    first.rows("ALTER TABLE items ALTER id TYPE bigint; COMMIT; DEALLOCATE ALL")
    assert not errors(client.ask(run("i", struct.pack("!i", 2))))
    assert [error.sqlstate for error in errors(client.ask(run("s")))] == ["0A000"]


@pytest.mark.pooler_only
def test_a_parse_after_a_migration_does_not_get_the_former_types(one_server, raw):
    first, client = raw(one_server), raw(one_server)
    first.rows(ITEMS)
    prepare = fe.parse("s", "SELECT id FROM items") + fe.sync()
    first.ask(prepare)
    first.rows("ALTER TABLE items ALTER id TYPE bigint")
    first.rows("BEGIN; SELECT txid_current()")
    client.send(prepare)
    first.rows("COMMIT")
    client.receive_ready()
    assert [row.values for row in client.ask(run("s")) if row.kind == b"D"] == [[struct.pack("!q", 7)]]


@pytest.mark.pooler_only
@pytest.mark.parametrize("describe", [fe.describe_statement("s"), b""], ids=["described", "not described"])
def test_a_parse_after_a_direct_migration_does_not_get_the_former_types(one_server, cluster, dbname, raw, describe):
    first, client = raw(one_server), raw(one_server)
    cluster.primary.query(ITEMS, dbname=dbname, user="app")
    prepare = fe.parse("s", "SELECT id FROM items") + fe.sync()
    first.ask(prepare)
    cluster.primary.query("ALTER TABLE items ALTER id TYPE bigint", dbname=dbname)
    first.rows("BEGIN; SELECT txid_current()")
    assert not errors(client.ask(prepare))
    first.rows("COMMIT")
    assert [row.values for row in client.ask(describe + run("s")) if row.kind == b"D"] == [[struct.pack("!q", 7)]]
    first.rows("ALTER TABLE items ALTER id TYPE int")
    assert [error.sqlstate for error in errors(client.ask(run("s")))] == ["0A000"]


@pytest.mark.pooler_only
def test_a_full_pool_answers_a_parse_with_the_newest_types_that_it_knows(make_balancer, cluster, dbname, raw):
    cluster.primary.query(ITEMS, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=2)
    before, after, client = (raw(balancer) for _ in range(3))
    # The catalog query takes a connection. Until it ends, the pool is full too early, and no server sees the second Parse.
    await_catalog(before, "items")
    prepare = fe.parse("s", "SELECT id FROM items") + fe.sync()
    before.ask(prepare)
    before.rows("BEGIN; SELECT txid_current()")
    cluster.primary.query("ALTER TABLE items ALTER id TYPE bigint", dbname=dbname)
    after.ask(prepare)
    after.rows("BEGIN; SELECT txid_current()")
    assert not errors(client.ask(prepare))
    after.rows("CREATE TABLE unrelated (); COMMIT")
    assert not errors(client.ask(run("s")))


@pytest.mark.pooler_only
def test_a_full_pool_answers_a_parse_after_ddl_too(one_server, raw):
    """pgbench waits for that answer in the thread that would end the other clients' transactions."""
    first, client = raw(one_server), raw(one_server)
    first.rows(ITEMS)
    prepare = fe.parse("s", "SELECT id FROM items") + fe.sync()
    first.ask(prepare)
    first.rows("CREATE INDEX ON items (id)")
    first.rows("BEGIN; SELECT txid_current()")
    assert not errors(client.ask(prepare))


# Session state that new code leaves

VISITS = """
    CREATE TABLE visits (n int); CREATE TABLE log (id serial); CREATE VIEW entrance AS SELECT true AS entered;
    CREATE FUNCTION sets() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.a', '42', false); RETURN NULL; END $$;
    CREATE FUNCTION logs() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log DEFAULT VALUES; RETURN NULL; END $$"""
TRIGGER = "CREATE TRIGGER fires AFTER INSERT ON visits EXECUTE FUNCTION {}()"
MIGRATE = f"CREATE FUNCTION migrate() RETURNS void LANGUAGE plpgsql AS $$ BEGIN {TRIGGER.format('sets')}; END $$"
VISIT = "INSERT INTO visits VALUES (1)"
SETTING = "SELECT concat(current_setting('app.a', true))"
# name: (what session a runs, a question about the state)
NEW_CODE = {
    "DDL in a new function": ([MIGRATE, "SELECT migrate()", VISIT], SETTING),
    "the same in one query": ([f"{MIGRATE}; SELECT migrate()", VISIT], SETTING),
    "the same in a transaction": (["BEGIN", MIGRATE, "SELECT migrate()", "COMMIT", VISIT], SETTING),
    "a view made by a block": (
        ["DO $$ BEGIN CREATE OR REPLACE VIEW entrance AS SELECT nextval('log_id_seq') > 0 AS entered; END $$", "TABLE entrance"],
        "SELECT lastval()",
    ),
    "the transaction's own trigger": (["BEGIN", TRIGGER.format("logs"), VISIT, "COMMIT"], "SELECT lastval()"),
}


@pytest.mark.parametrize("way", NEW_CODE)
def test_state_that_new_code_leaves_belongs_to_its_session(one_server, same, way):
    steps, question = NEW_CODE[way]

    def caught(sql):  # the error's fields differ if pgbalancer raises it
        return f"DO $$ BEGIN RAISE NOTICE '%', ({sql}); EXCEPTION WHEN object_not_in_prerequisite_state THEN NULL; END $$"

    replies = same(one_server, *map(query, steps), query(caught(question), who="b"), query(question), setup=VISITS)
    assert replies[-1][1].values[0]


@pytest.mark.pooler_only
def test_a_view_keeps_its_setting_to_its_reader_after_two_schemas_are_swapped(make_balancer, cluster, dbname, raw):
    """The lock keeps pgbalancer from reading the catalog again."""
    views = """CREATE SCHEMA live; CREATE VIEW live.v AS SELECT 'a';
               CREATE SCHEMA next; CREATE VIEW next.v AS SELECT set_config('app.a', '42', false)"""
    cluster.primary.query(views, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=3)
    reader, others = raw(balancer), [raw(balancer) for _ in range(3)]
    reader.rows("TABLE live.v")  # its probe waits for the catalog
    holder = raw(cluster.primary, user="postgres")
    holder.rows("BEGIN; LOCK pg_attrdef")
    others[0].rows("ALTER SCHEMA live RENAME TO former; ALTER SCHEMA next RENAME TO live")
    reader.rows("TABLE live.v")
    holder.rows("ROLLBACK")
    assert [client.value(f"BEGIN; {SETTING}") for client in others] == [""] * 3
    others[0].rows("COMMIT")
    assert reader.value(SETTING) == "42"


NEW_FUNCTION = """CREATE FUNCTION new() RETURNS trigger LANGUAGE plpgsql AS
                  $$ BEGIN PERFORM set_config('app.b', '42', false); RETURN NULL; END $$"""
ADD_COLUMN = "BEGIN; ALTER TABLE visits ADD m int"
# name: (what a migration runs before a write arrives, what it runs while the write waits, the setting)
WAITED_FOR = {
    "the trigger": ([f"BEGIN; {TRIGGER.format('sets')}"], [], "app.a"),
    "an earlier statement": ([ADD_COLUMN], [TRIGGER.format("sets")], "app.a"),
    "a new function": ([ADD_COLUMN], [NEW_FUNCTION, TRIGGER.format("new")], "app.b"),
    "a block": ([f"BEGIN; DO $$ BEGIN {TRIGGER.format('sets')}; END $$"], [], "app.a"),
    "dynamic SQL": ([f"BEGIN; DO $$ BEGIN EXECUTE '{TRIGGER.format('sets')}'; END $$"], [], "app.a"),
    "a pinned migration's second step": (["SELECT pg_advisory_lock(1)", NEW_FUNCTION, ADD_COLUMN], [TRIGGER.format("new")], "app.b"),
}


@pytest.mark.pooler_only
@pytest.mark.parametrize("name", WAITED_FOR)
def test_a_statement_that_waits_for_a_new_trigger_keeps_what_the_trigger_sets(make_balancer, cluster, dbname, raw, name):
    before, meanwhile, setting = WAITED_FOR[name]
    ask = SETTING.replace("app.a", setting)
    cluster.primary.query(VISITS, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=2)
    migration, writer, other = (raw(balancer) for _ in range(3))
    other.rows("TABLE visits")  # its probe waits for the catalog
    for statement in before:
        migration.rows(statement)
    writer.send(fe.query(VISIT))
    await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_locks WHERE NOT granted"), what="the INSERT waits")
    for statement in *meanwhile, "COMMIT":
        migration.rows(statement)
    writer.receive_ready()
    assert [client.value(f"BEGIN; {ask}") for client in (other, migration)] == ["", ""]
    other.rows("COMMIT")
    assert writer.value(ask) == "42"


@pytest.mark.pooler_only
@pytest.mark.parametrize("revoked", ["SELECT ON pg_extension", "EXECUTE ON FUNCTION pg_sleep"])
def test_the_catalog_is_read_without_optional_rights(make_balancer, cluster, dbname, raw, revoked):
    cluster.primary.query(f"CREATE EXTENSION citext; REVOKE {revoked} FROM PUBLIC", dbname=dbname)
    cluster.primary.query(VISITS, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=1)
    writer, other = raw(balancer), raw(balancer)
    for statement in TRIGGER.format("sets"), VISIT:
        writer.rows(statement)
    assert [client.value(SETTING) for client in (other, writer)] == ["", "42"]


@pytest.mark.pooler_only
@pytest.mark.parametrize("catalog", ["pg_attribute", "pg_trigger"])
def test_clients_share_connections_although_the_catalog_cannot_be_read(make_balancer, cluster, dbname, raw, catalog):
    cluster.primary.query(f"REVOKE SELECT ON {catalog} FROM PUBLIC", dbname=dbname)
    cluster.primary.query(VISITS, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=2, query_wait_timeout=5)
    for count, client in enumerate([raw(balancer) for _ in range(6)], 1):
        client.rows(VISIT)
        assert client.value("SELECT count(*) FROM visits") == str(count)


COMPUTES = NEW_FUNCTION.replace("'app.b'", "'app.' || 'a'")
VIEWS = "CREATE VIEW v AS SELECT 'a'; CREATE VIEW u AS SELECT set_config('app.a', '42', false)"
# name: (more schema, what the migration runs while a statement waits, the waiting client's steps, which of them waits)
OVERLAPS = {
    "a writer with DDL of its own": ("", TRIGGER.format("sets"), ["BEGIN", "ALTER TABLE log ADD m int", VISIT, "COMMIT"], VISIT),
    "a computed name, in a transaction": (COMPUTES, TRIGGER.format("new"), ["BEGIN", VISIT, "COMMIT"], VISIT),
    "swapped views": (VIEWS, "ALTER VIEW v RENAME TO former; ALTER VIEW u RENAME TO v", ["TABLE v"], "TABLE v"),
}


@pytest.mark.pooler_only
@pytest.mark.parametrize("name", OVERLAPS)
def test_a_transaction_that_overlaps_a_migration_keeps_its_setting(make_balancer, cluster, dbname, raw, name):
    schema, meanwhile, steps, waiting = OVERLAPS[name]
    cluster.primary.query(f"{VISITS}; {schema}", dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=3)
    migration, client, other = (raw(balancer) for _ in range(3))
    other.rows("TABLE visits")  # its probe waits for the catalog
    migration.rows(f"BEGIN; LOCK {'v' if waiting == 'TABLE v' else 'visits'}")
    for step in steps:
        client.send(fe.query(step))
        if step == waiting:
            await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_locks WHERE NOT granted"), what="the statement waits")
            migration.rows(meanwhile)
            migration.rows("COMMIT")
        assert not errors(client.receive_ready())
    assert [one.value(f"BEGIN; {SETTING}") for one in (other, migration, client)] == ["", "", "42"]


@pytest.mark.pooler_only
def test_a_set_that_overlaps_a_migration_is_not_probed(make_balancer, cluster, dbname, raw):
    """It would also pin the session, to a connection that was chosen before the new setting was known."""
    cluster.primary.query(VISITS, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=1, max_pool=3)
    migration, client = raw(balancer), raw(balancer)
    migration.rows("TABLE visits")  # its probe waits for the catalog
    with cluster.primary.connect(dbname=dbname) as holder, holder.transaction():
        holder.execute("LOCK pg_ts_config")
        client.send(fe.query("SET default_text_search_config = danish"))
        await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_locks WHERE NOT granted"), what="the SET waits")
        migration.rows(TRIGGER.format("sets"))
        before = migration.rows("SHOW POOL_PROBES")
    assert not errors(client.receive_ready())
    assert migration.rows("SHOW POOL_PROBES") == before


@pytest.mark.pooler_only
def test_a_setting_stays_with_its_writer_while_the_request_that_made_its_trigger_goes_on(make_balancer, cluster, dbname, raw):
    """The server keeps the tag of a COMMIT to itself until the request has ended."""
    cluster.primary.query(VISITS, dbname=dbname, user="app")
    balancer = make_balancer(num_init_children=2, max_pool=2)
    clients, holder = [raw(balancer) for _ in range(24)], raw(cluster.primary)  # enough for both workers
    for client in clients:
        client.rows("TABLE visits")
    holder.rows("SELECT pg_advisory_lock(1)")
    migration = raw(balancer)
    migration.send(fe.query(f"BEGIN; {NEW_FUNCTION}; {TRIGGER.format('new')}; COMMIT; SELECT pg_advisory_xact_lock(1)"))
    await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_locks WHERE NOT granted"), what="the trigger is committed")
    writers = clients[:2] + clients[-2:]
    for writer in writers:
        writer.rows(VISIT)
    assert [client for client in clients if client.value(SETTING.replace("app.a", "app.b"))] == writers


# DDL that brings session state, while a lock keeps pgbalancer from reading the catalog again

BUSY = """
    CREATE TABLE plain (n int);
    CREATE TABLE busy (n int); CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER fires AFTER INSERT ON busy EXECUTE FUNCTION fires();
    CREATE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.tenant', '1', false); END $$;
    CREATE FUNCTION calls(name text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT ' || name || '()'; END $$;
    CREATE FUNCTION asks(name text) RETURNS void STABLE LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT ' || name || '()'; END $$;
    CREATE FUNCTION calls_asks() RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM asks('fr' || 'esh'); END $$;
    CREATE FUNCTION quiet() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'"""
SETS = "CREATE OR REPLACE FUNCTION {} LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.b', '42', false); RETURN NULL; END $$"
FRESH, REPLACE_QUIET = SETS.format("fresh() RETURNS int"), SETS.format("quiet() RETURNS int")


@contextlib.contextmanager
def without_new_snapshot(make_balancer, proxy, cluster, dbname, raw, schema: str = ""):
    """Gives a pgbalancer that knows BUSY, and a session for DDL, which does not wait for the catalog because it is pinned."""
    cluster.primary.query(f"{BUSY}; {schema}", dbname=dbname, user="app")
    balancer = make_balancer(backends=proxy.backends, num_init_children=1, max_pool=16)  # the held query is repeated every 2 s
    migration = raw(balancer)
    migration.rows("SELECT enter()")  # its probe waits for the catalog
    migration.rows("SELECT pg_advisory_lock(1)")
    openers = [raw(balancer) for _ in range(6)]  # without a free connection, a pinned session would read the catalog itself
    for sql, opener in itertools.product(["BEGIN; SELECT txid_current()", "COMMIT"], openers):
        opener.rows(sql)
    proxy.hold_all(CATALOG_QUERY)
    yield balancer, migration
    proxy.release()


def await_confirmed_facts(proxy, client) -> None:
    """The facts expire during slow DDL. A check confirms them only once the catalog is being read again."""
    await_condition(lambda: client.rows("SELECT 1") and proxy.is_holding(), what="the catalog is being read")
    await_catalog(client, "plain")


def count_catalog_pins(balancer) -> int:
    return sum(row["pinned_reason"] == "catalog unknown" for row in balancer.show("POOL_PROCESSES"))


@pytest.mark.pooler_only
@pytest.mark.parametrize("ddl", [FRESH, "CREATE EXTENSION citext", "CREATE EXTENSION pg_trgm"], ids=["function", "citext", "pg_trgm"])
def test_sessions_that_cannot_reach_new_state_keep_no_connection(make_balancer, proxy, cluster, dbname, raw, ddl):
    with without_new_snapshot(make_balancer, proxy, cluster, dbname, raw) as (balancer, migration):
        clients = [raw(balancer) for _ in range(6)]
        clients[0].rows("BEGIN; INSERT INTO busy VALUES (1)")
        migration.rows(ddl)
        await_confirmed_facts(proxy, raw(balancer))
        clients[0].rows("COMMIT")
        for client in clients:
            for sql in "INSERT INTO busy VALUES (1)", "SELECT enter()", "TABLE busy":
                assert count_catalog_pins(balancer) == 0
                client.rows(sql)


DEFERRED = """CREATE TABLE checked (); CREATE FUNCTION checks() RETURNS trigger STABLE LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
              CREATE CONSTRAINT TRIGGER checks AFTER INSERT ON checked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION checks()"""
ASK_B = SETTING.replace("app.a", "app.b")
# A read of a table makes an open transaction notice the DDL.
# name: (more schema, the client's statements before the DDL, the DDL, the client's statements after it, a question about the state)
REACHES = {
    "dynamic SQL": ("", [], FRESH, ["SELECT calls('fresh')"], ASK_B),
    "a stable function's dynamic SQL": ("", [], FRESH, ["SELECT calls_asks()"], ASK_B),
    "a cursor": ("", ["BEGIN", "DECLARE c CURSOR FOR SELECT quiet()"], REPLACE_QUIET, ["TABLE busy", "FETCH c", "COMMIT"], ASK_B),
    "a deferred trigger": (
        DEFERRED,
        ["BEGIN", "INSERT INTO checked DEFAULT VALUES"],
        SETS.format("checks() RETURNS trigger"),
        ["TABLE busy", "COMMIT"],
        ASK_B,
    ),
    "an extension's function": (
        "CREATE FUNCTION limits() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM set_limit(0.42); END'",
        [],
        "CREATE EXTENSION pg_trgm",
        ["SELECT limits()"],
        "SELECT round(show_limit() * 100)",
    ),
}


@pytest.mark.pooler_only
@pytest.mark.parametrize("name", REACHES)
def test_a_session_that_reaches_new_state_indirectly_keeps_it(make_balancer, proxy, cluster, dbname, raw, name):
    schema, before, ddl, after, question = REACHES[name]
    with without_new_snapshot(make_balancer, proxy, cluster, dbname, raw, schema) as (balancer, migration):
        client, others = raw(balancer), [raw(balancer) for _ in range(3)]
        for one, sql in [*((client, sql) for sql in before), (migration, ddl), *((client, sql) for sql in after)]:
            one.rows(sql)
        assert count_catalog_pins(balancer) == 1
    await_condition(lambda: count_catalog_pins(balancer) == 0, what="the catalog is read")
    assert "42" not in [other.value(f"BEGIN; {question}") for other in others]
    others[0].rows("COMMIT")
    assert client.value(question) == "42"


@pytest.mark.pooler_only
def test_a_session_that_awaits_the_catalog_ends_with_its_server_only_if_it_has_shown_state(make_balancer, proxy, cluster, dbname, raw):
    with without_new_snapshot(make_balancer, proxy, cluster, dbname, raw) as (balancer, migration):
        idle, in_block, caller, setter = clients = [raw(balancer) for _ in range(4)]
        for client in clients:
            for sql in "SET work_mem = '7MB'", "BEGIN", "DECLARE c CURSOR FOR TABLE plain":
                client.rows(sql)
        migration.rows(FRESH)
        for client, sql in itertools.product(clients, ["TABLE plain", "COMMIT"]):
            client.rows(sql)
        in_block.rows("BEGIN; INSERT INTO plain VALUES (1)")
        caller.rows("SELECT fresh()")
        setter.rows("SET work_mem = '8MB'")
        assert count_catalog_pins(balancer) == 4
        proxy.cut()
    await_condition(lambda: count_catalog_pins(balancer) == 0, what="the connections are gone")
    assert [client.receive().sqlstate for client in (caller, setter)] == ["57P01", "57P01"]
    assert [error.sqlstate for error in errors(in_block.query("COMMIT"))] == ["40001"]
    for client in idle, in_block:
        assert client.value("SELECT current_setting('work_mem') || count(*) FROM plain") == "7MB0"
    await_condition(lambda: not any(row["pinned_reason"] for row in balancer.show("POOL_PROCESSES")), what="no session is pinned")


@pytest.mark.pooler_only
def test_a_batch_keeps_the_state_of_a_new_trigger_that_its_first_statement_has_waited_for(make_balancer, proxy, cluster, dbname, raw):
    with without_new_snapshot(make_balancer, proxy, cluster, dbname, raw, "CREATE TABLE visits (n int)") as (balancer, migration):
        client = raw(balancer)
        migration.rows(f"BEGIN; {NEW_FUNCTION}; {TRIGGER.format('new')}")
        client.send(fe.extended(VISIT) + fe.extended("SELECT 1") + fe.sync())
        waits = "SELECT 1 FROM pg_locks WHERE relation = 'visits'::regclass AND NOT granted"
        await_condition(lambda: cluster.primary.query(waits, dbname=dbname), what="the INSERT waits")
        migration.rows("COMMIT")
        assert not errors(client.receive_ready())
        assert count_catalog_pins(balancer) == 1
