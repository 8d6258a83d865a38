"""What pgbalancer asks the server after a transaction depends on that transaction, and not on the schema or the settings."""

import re

import pytest

from support import frontend as fe
from support import processes
from support.balancer import PgBalancer
from support.catalog_queries import reporting_client, route_of
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.server_logs import ServerLogs, is_replayed_set
from support.waiting import await_condition
from support.workloads import ASYNCPG_RESET, NPGSQL_RESET

pytestmark = pytest.mark.pooler_only

SCHEMA = """
CREATE TABLE plain (n int); CREATE TABLE plain_log (n int); CREATE TABLE counted (n int); CREATE TABLE counted_audit (id serial, n int);
CREATE FUNCTION log_row() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN EXECUTE format('INSERT INTO %I (n) VALUES ($1)', TG_TABLE_NAME || '_log') USING NEW.n; RETURN NEW; END $$;
CREATE TRIGGER logged AFTER INSERT ON plain FOR EACH ROW EXECUTE FUNCTION log_row();
CREATE FUNCTION audit_row() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN EXECUTE format('INSERT INTO %I_audit (n) VALUES (%L)', TG_TABLE_NAME, NEW.n); RETURN NEW; END $$;
CREATE TRIGGER audited AFTER INSERT ON counted FOR EACH ROW EXECUTE FUNCTION audit_row();
"""
TENANTS = """DO $$BEGIN FOR s IN 1..{} LOOP
    EXECUTE format('CREATE SCHEMA s%s; CREATE TABLE s%1$s.orders (id serial, n int)', s);
    FOR t IN 2..{} LOOP EXECUTE format('CREATE TABLE s%s.t%s (n int)', s, t); END LOOP;
    COMMIT;
END LOOP; END$$"""


def queries(*texts):
    return [fe.query(text) for text in texts]


# The requests of one round, and the most statements of pgbalancer's own that may follow them. Replayed settings do not count.
ROUNDS = {
    "INSERT into a tenant's table": (queries("INSERT INTO s1.orders (n) VALUES (1)"), 2),
    "INSERT by the search path": (queries("SET search_path = s2, public", "INSERT INTO orders (n) VALUES (1)"), 2),
    "INSERT by a local search path": (queries("BEGIN; SET LOCAL search_path = s3; INSERT INTO orders (n) VALUES (1); COMMIT"), 2),
    "DISCARD ALL": (queries("DISCARD ALL", "SELECT 1"), 0),
    "Npgsql's reset": (queries(NPGSQL_RESET, "SELECT 1"), 0),
    "asyncpg's reset": (queries(ASYNCPG_RESET, "SELECT 1"), 0),
    "SET in a transaction": (queries("BEGIN", "SET statement_timeout = 5000", "SELECT 1", "COMMIT"), 0),
    "SET that is rolled back": (queries("BEGIN", "SET statement_timeout = 5000", "ROLLBACK"), 0),
    "SET and RESET of a custom setting": (queries("BEGIN", "SET app.tenant = 1", "RESET app.tenant", "COMMIT"), 1),
    "RESET ALL in a transaction": (queries("BEGIN", "RESET ALL", "COMMIT"), 0),
    "SET and a savepoint that is rolled back": (queries("BEGIN", "SET app.tenant = 1", "SAVEPOINT s", "ROLLBACK TO s", "COMMIT"), 1),
    "SET ROLE": (queries("BEGIN", "SET ROLE app", "SET app.tenant = 1", "COMMIT", "RESET ROLE"), 1),
    "set_config": (queries("SELECT set_config('app.tenant', '1', false)"), 0),
    "set_config of a computed value": (queries("SELECT set_config('app.tenant', (1 + 1)::text, false)"), 1),
    "set_config with a bound name": ([fe.extended("SELECT set_config($1, $2, $3)", [b"app.bound", b"1", b"f"]) + fe.sync()], 1),
    "an advisory lock": (queries("SELECT pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)"), 2),
    "a trigger with dynamic SQL": (queries("INSERT INTO plain VALUES (1)"), 0),
    "dynamic SQL that draws a number": (queries("INSERT INTO counted VALUES (1)"), 2),
}
# An own statement with one of these reads more rows if there are more settings or tables.
GROWS = re.compile(r"pg_settings|hashtextextended|pg_sequence|pg_class|(currval\(.*){9}", re.DOTALL)
ROWS = "SELECT sum(rows) FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid WHERE datname = %s"


@pytest.fixture(scope="module")
def site(session_directory):
    """The database "site" has 4,000 tables, and "small" has 40."""
    counting = {"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track": "all"}
    cluster = PostgresCluster(session_directory, log_statement="all", autovacuum="off", **counting)
    cluster.primary.query("CREATE EXTENSION pg_stat_statements")
    for dbname, tenants, tables in ("small", 10, 4), ("site", 400, 10):
        cluster.primary.query(f"CREATE DATABASE {dbname} OWNER app")
        for sql in SCHEMA, TENANTS.format(tenants, tables):
            cluster.primary.query(sql, dbname=dbname, user="app")
    balancer = PgBalancer(session_directory, cluster, num_init_children=1, default_pool_size=1)
    yield cluster, balancer
    balancer.stop()
    cluster.stop()


def cost_of(site, dbname, requests):
    """Returns pgbalancer's own statements in ten rounds, and how many rows the server has produced, also inside functions."""
    cluster, balancer = site
    sent = b"".join(requests).decode(errors="ignore")

    def play(clients, rounds):
        for client in clients * rounds:
            for request in requests:
                assert [message.fields for message in client.ask(request) if message.kind == b"E"] == []

    with connected(balancer, dbname, application_name="shop") as a, connected(balancer, dbname, application_name="shop") as b:
        explained = "EXPLAIN ROUTE INSERT INTO plain_log VALUES (1)"
        await_condition(lambda: a.rows("SELECT 1") and a.rows(explained)[0][5] is None, 30, "the catalog is read")
        play([a, b], 10)

        def undisturbed_cost():
            """None if the periodic check of the catalog falls into the rounds, because its rows would count."""
            play([a, b], 1)  # a check that is due runs now
            logs = ServerLogs(cluster, dbname)
            play([a, b], 1)
            counted = ServerLogs(cluster, dbname)
            cluster.primary.query("SELECT pg_stat_statements_reset()")
            play([a, b], 5)
            [(rows,)] = cluster.primary.query(ROWS, [dbname])
            own = [text for text in counted.statements() if text not in sent and not is_replayed_set(text)]
            return (own, rows) if logs.count("SELECT 'functions'") == 0 else None

        return await_condition(undisturbed_cost, 60)


def test_own_statements_and_rows_are_the_same_with_40_and_4000_tables(site):
    for name, (requests, allowed) in ROUNDS.items():
        (few, few_rows), (own, rows) = (cost_of(site, dbname, requests) for dbname in ("small", "site"))
        assert (len(own), rows) == (len(few), few_rows), name
        assert [text for text in few + own if GROWS.search(text)] == [], name
        assert len(own) <= allowed * 10, name


def test_each_tenant_keeps_its_sequence_values(site):
    _, balancer = site
    with connected(balancer, "site") as a, connected(balancer, "site") as b:
        b.rows("SET search_path = s4")
        for _ in range(20):
            first = a.value("INSERT INTO s1.orders (n) VALUES (1) RETURNING id")
            second = b.value("INSERT INTO orders (n) VALUES (1) RETURNING id")
            a.rows("SELECT 1")
        assert (a.value("SELECT lastval()"), b.value("SELECT lastval()")) == (first, second)


def test_ddl_for_another_table_does_not_outdate_a_running_search_for_sequences(site, session_directory, stack):
    cluster, _ = site
    balancer = PgBalancer(session_directory, cluster, num_init_children=1, max_pool=2, relcache_expire=0)
    stack.callback(balancer.stop)
    a, b, migration = (stack.enter_context(connected(balancer, "small")) for _ in range(3))
    explained = "EXPLAIN ROUTE INSERT INTO plain_log VALUES (1)"
    await_condition(lambda: a.rows("SELECT 1") and a.rows(explained)[0][5] is None, 30, "the catalog is read")
    migration.rows("SELECT pg_advisory_lock(2)")  # leaves one server connection to the others
    logs = ServerLogs(cluster, "small")
    insert = "INSERT INTO counted_audit (n) VALUES (1) RETURNING pg_backend_pid()"
    with processes.stopped(int(a.value(insert))):
        b.send(fe.query(insert))
        migration.rows("ALTER TABLE plain_log ALTER n SET DEFAULT 1")
        migration.rows("TABLE plain_log")  # makes the worker take note of the DDL
    b.receive_ready()
    for client in a, b, a:
        client.rows(insert)
    assert logs.count("WITH RECURSIVE given") == 1


def test_a_trigger_with_dynamic_sql_leaves_other_reads_on_the_standby(session_directory, pair):
    with pair.database("audited") as dbname:
        pair.primary.query(SCHEMA + "CREATE TABLE other (n int)", dbname=dbname, user="app")
        pair.await_replay()
        balancer = PgBalancer(session_directory, pair, num_init_children=1, backend_weight0=0)
        try:
            with connected(balancer, dbname) as writer, reporting_client(balancer, dbname) as reader:
                await_condition(lambda: route_of(reader, "TABLE plain_log")[0] == "standby", what="reads reach the standby")
                pair.standbys[0].query("SELECT pg_wal_replay_pause()")
                writer.rows("INSERT INTO plain VALUES (1)")
                assert route_of(reader, "TABLE other")[0] == "standby"
                assert reader.value("SELECT count(*) FROM plain_log") == "1"
        finally:
            pair.standbys[0].query("SELECT pg_wal_replay_resume()")
            balancer.stop()
