"""Migrations, probes and reads with Citus and TimescaleDB.

Each test runs with a stand-in, whose objects have the extension's properties, and with the real extension if that is installed.
"""

import contextlib
from dataclasses import dataclass

import pytest

from support import frontend as fe
from support import freshness
from support.balancer import PgBalancer
from support.postgres import HOST, PostgresCluster
from support.raw_client import RawClient, connected
from support.schema_changes import OUTLASTS_AN_ATTEMPT, blocked_change
from support.waiting import await_catalog
from support.workloads import missing_extensions

pytestmark = pytest.mark.pooler_only

DBNAME = "extended"
NO_TELEMETRY = {"citus.enable_statistics_collection": "off", "timescaledb.telemetry_level": "off"}
TABLES = """
    CREATE TABLE items (id int PRIMARY KEY, n int); CREATE TABLE other (id int NOT NULL, n int);
    INSERT INTO items SELECT id, id FROM generate_series(0, 90, 10) id;"""


def stand_in(extension: str, **functions: str) -> str:
    """An extension with a compiled event trigger. `functions` has the rest of each CREATE FUNCTION, and a builtin's name last."""
    sql = f"""INSERT INTO pg_extension SELECT 4000000000, '{extension}', extowner, extnamespace, false, '1'
              FROM pg_extension WHERE extname = 'plpgsql';"""
    for name, definition in {"on_ddl": "() RETURNS event_trigger pg_backend_pid", **functions}.items():
        declaration, builtin = definition.rsplit(" ", 1)
        sql += f"CREATE FUNCTION {name} {declaration} LANGUAGE internal AS '{builtin}'; ALTER EXTENSION {extension} ADD FUNCTION {name};"
    return sql + "CREATE EVENT TRIGGER on_ddl ON ddl_command_end EXECUTE FUNCTION on_ddl();"


CITUS = "SELECT create_distributed_table('items', 'id', shard_count => 2), create_reference_table('other')"
LIKE_CITUS = stand_in("citus", on_truncate="() RETURNS trigger pg_backend_pid")
LIKE_CITUS += "CREATE TRIGGER on_truncate AFTER TRUNCATE ON items EXECUTE FUNCTION on_truncate()"

CHUNK = "_timescaledb_internal._hyper_1_1_chunk"
TIMESCALE = """
    SELECT create_hypertable(name, 'id', chunk_time_interval => 50, migrate_data => true) FROM unnest('{items,other}'::regclass[]) name;
    CREATE FUNCTION latest() RETURNS int STABLE LANGUAGE sql AS 'SELECT 1000';
    SELECT set_integer_now_func('items', 'latest');
    ALTER TABLE items SET (timescaledb.compress);
    CREATE MATERIALIZED VIEW sums WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
      SELECT time_bucket(20, id) AS bucket, sum(n) FROM items GROUP BY 1 WITH NO DATA"""
LIKE_TIMESCALE = stand_in(
    "timescaledb",
    time_bucket_gapfill="(int, int, int, int) RETURNS int int4larger",
    locf="(int) RETURNS int int4abs",
    interpolate="(int) RETURNS int int4abs",
    cagg_watermark="(int) RETURNS int STABLE int4abs",
)
LIKE_TIMESCALE += """
    CREATE SCHEMA _timescaledb_internal; CREATE TABLE _timescaledb_internal._hyper_1_1_chunk () INHERITS (items);
    CREATE SCHEMA _timescaledb_catalog; CREATE TABLE _timescaledb_catalog.chunk ();
    CREATE TABLE stored (bucket int, sum bigint);
    CREATE VIEW sums AS SELECT * FROM stored WHERE bucket < cagg_watermark(20)
      UNION ALL SELECT id / 20 * 20, sum(n) FROM items WHERE id >= cagg_watermark(20) GROUP BY 1"""


@dataclass
class Site:
    cluster: PostgresCluster
    balancer: PgBalancer
    is_real: bool
    worker: PostgresCluster | None

    def client(self) -> RawClient:
        return connected(self.balancer, DBNAME, "postgres", timeout=30, options="-c pgbalancer.report_route=on")


@contextlib.contextmanager
def site_with(session_directory, cluster, extension: str, is_real: bool, setup: str):
    if is_real and missing_extensions(cluster.primary, (extension,)):
        pytest.skip(f"not installed: {extension}")
    settings = {"shared_preload_libraries": extension, "citus.node_conninfo": "sslmode=disable", **NO_TELEMETRY} if is_real else {}
    with contextlib.ExitStack() as stack:

        def start(standbys: int) -> PostgresCluster:
            started = PostgresCluster(session_directory, standbys=standbys, autovacuum="off", **settings)
            stack.callback(started.stop)
            started.primary.query(f"CREATE DATABASE {DBNAME}")
            if is_real:
                started.primary.query(f"CREATE EXTENSION {extension}", dbname=DBNAME)
            return started

        servers = start(standbys=int(extension == "timescaledb"))
        worker = start(standbys=0) if is_real and extension == "citus" else None
        if worker:
            servers.primary.query(f"SELECT citus_set_coordinator_host('{HOST}', {servers.primary.port})", dbname=DBNAME)
            servers.primary.query(f"SELECT citus_add_node('{HOST}', {worker.primary.port})", dbname=DBNAME)
        for sql in TABLES, setup:
            servers.primary.query(sql, dbname=DBNAME)
        servers.await_replay(60)
        balancer = PgBalancer(session_directory, servers, **freshness.SETTINGS | {"num_init_children": 1})
        stack.callback(balancer.stop)
        yield Site(servers, balancer, is_real, worker)


@pytest.fixture(scope="module", params=[False, True], ids=["stand-in", "real"])
def citus(session_directory, cluster, request):
    with site_with(session_directory, cluster, "citus", request.param, CITUS if request.param else LIKE_CITUS) as site:
        yield site


@pytest.fixture(scope="module", params=[False, True], ids=["stand-in", "real"])
def timescale(session_directory, cluster, request):
    with site_with(session_directory, cluster, "timescaledb", request.param, TIMESCALE if request.param else LIKE_TIMESCALE) as site:
        yield site


def assert_readers_pass(site: Site) -> None:
    with site.client() as client, site.client() as reader:
        for earlier, change in [("SELECT", "ADD note text"), ("BEGIN; CREATE TABLE made ()", "DROP note")]:
            client.rows(earlier)
            with blocked_change(client, f"ALTER TABLE items {change}", site.cluster.primary, DBNAME, "SELECT FROM items"):
                assert reader.rows("/*+ pgbalancer: primary */ SELECT n FROM items WHERE id = 90") == [[b"90"]]
        client.rows("COMMIT")


def test_readers_pass_a_blocked_change_of_a_distributed_table(citus):
    assert_readers_pass(citus)


def test_a_write_to_a_distributed_table_needs_no_probe(citus):
    writes = ["INSERT INTO items VALUES (1, 1)", "UPDATE items SET n = 2", "DELETE FROM items", "DELETE FROM other"]
    with citus.client() as client:
        await_catalog(client, "items")
        assert [sql for sql in [*writes, "TRUNCATE items"] if client.rows(f"EXPLAIN ROUTE {sql}")[0][5]] == ["TRUNCATE items"]


def test_a_change_that_waits_at_a_worker_does_not_fail(citus):
    """The stand-in has no worker, but shows that the server gets no SET LOCAL, which Citus would pass on."""
    with citus.client() as client:
        client.rows("SET citus.propagate_set_commands = local; SET log_statement = 'all'")
        client.rows("BEGIN")
        with connected((citus.worker or citus.cluster).primary, DBNAME, "postgres") as reader:
            reader.rows("BEGIN; SELECT FROM items")
            client.send(fe.query("ALTER TABLE items ADD remark text"))
            if citus.worker:
                freshness.await_lock_wait(citus.worker.primary, OUTLASTS_AN_ATTEMPT)
        assert freshness.answer_in(client.receive_ready()) == []
        client.rows("ROLLBACK")
    assert "SET LOCAL lock_timeout = 100" not in citus.cluster.primary.log_text()


def test_readers_pass_a_blocked_change_of_a_hypertable(timescale):
    assert_readers_pass(timescale)


def test_an_index_that_commits_for_each_chunk_is_not_repeated(timescale):
    option = "WITH (timescaledb.transaction_per_chunk)" if timescale.is_real else ""
    with timescale.client() as client:
        with connected(timescale.cluster.primary, DBNAME, "postgres") as writer:
            writer.rows(f"BEGIN; LOCK {CHUNK if timescale.is_real else 'items'}")
            client.send(fe.query(f"CREATE INDEX transaction_per_chunk ON items (n) {option}"))
            freshness.await_lock_wait(timescale.cluster.primary, OUTLASTS_AN_ATTEMPT)
        assert [message.kind for message in client.receive_ready() if message.kind in b"CEN"] == [b"C"]


READS = [
    """SELECT time_bucket_gapfill(5, id, 0, 100) AS bucket, locf(max(n)), interpolate(max(n)) FROM items
       WHERE id >= 0 AND id < 100 GROUP BY 1 ORDER BY 1""",
    "SELECT * FROM sums ORDER BY 1",
]
WRITES = ["INSERT INTO items VALUES (91, 7)", f"INSERT INTO {CHUNK} VALUES (41, 7)"]
REAL_WRITES = [
    "CALL refresh_continuous_aggregate('sums', 0, 60)",
    "UPDATE items SET n = 5 WHERE id = 10",  # the aggregate shows it only after the next refresh
    "CALL refresh_continuous_aggregate('sums', 0, 60)",
    f"SELECT compress_chunk('{CHUNK}')",
    "UPDATE items SET n = 6 WHERE id = 10",
    "TRUNCATE sums",  # resets the watermark
    "INSERT INTO items VALUES (500, 1)",  # makes a chunk
    "SELECT drop_chunks('items', older_than => 50)",
]


def test_gap_filling_and_real_time_aggregates_run_on_a_standby_while_another_table_is_written(timescale):
    primary, standby = timescale.cluster.servers
    with timescale.client() as client, connected(primary, DBNAME, "postgres") as direct:
        client.rows("INSERT INTO other VALUES (1)")
        freshness.await_standby(client, "SELECT count(*) FROM _timescaledb_catalog.chunk, items, other")
        freshness.pause_replay(standby)
        try:
            client.rows("INSERT INTO other VALUES (1)")
            found = [freshness.read(client, fe.query(sql))[:2] for sql in READS]
            assert freshness.read(client, fe.query("SELECT count(*) FROM _timescaledb_catalog.chunk")).role == "primary"
        finally:
            freshness.catch_up(primary, standby, client)
        assert found == [(freshness.answer_in(direct.query(sql)), "standby") for sql in READS]


def test_gap_filling_and_real_time_aggregates_are_never_stale(timescale):
    primary, standby = timescale.cluster.servers
    watermark = "_timescaledb_functions.cagg_watermark(mat_hypertable_id) FROM _timescaledb_catalog.continuous_agg"
    reads = READS + ([f"SELECT {watermark}", "SELECT count(*) FROM timescaledb_information.chunks"] if timescale.is_real else [])
    with timescale.client() as client, connected(primary, DBNAME, "postgres") as direct:
        for write in WRITES + (REAL_WRITES if timescale.is_real else ["INSERT INTO stored VALUES (0, 1)"]):
            for sql in READS:
                freshness.await_standby(client, sql)
            freshness.pause_replay(standby)
            try:
                client.rows(write)
                found = [freshness.read(client, fe.query(sql)).answer for sql in reads]
            finally:
                freshness.catch_up(primary, standby, client)
            assert found == [freshness.answer_in(direct.query(sql)) for sql in reads], write
