"""Reads stay balanced, and are not probed, in a database with popular extensions."""

import contextlib

import psycopg
import pytest

from support.balancer import PgBalancer
from support.catalog_queries import reporting_client, route_of
from support.freshness import HELD, NO_FACTS
from support.postgres import PostgresCluster
from support.server_logs import ServerLogs, is_replayed_set
from support.waiting import await_condition
from support.workloads import POSTGIS, missing_extensions

pytestmark = pytest.mark.pooler_only

# Of PostgreSQL 13 to 19; no release has all of them.
CONTRIB = """
    adminpack amcheck autoinc bloom btree_gin btree_gist citext cube dblink dict_int dict_xsyn earthdistance file_fdw fuzzystrmatch hstore
    insert_username intagg intarray isn lo ltree moddatetime old_snapshot pageinspect pg_buffercache pg_freespacemap pg_logicalinspect
    pg_prewarm pg_stash_advice pg_stat_statements pg_surgery pg_trgm pg_visibility pg_walinspect pgcrypto pgrowlocks pgstattuple
    postgres_fdw refint seg sslinfo tablefunc tcn tsm_system_rows tsm_system_time unaccent uuid-ossp xml2
""".split()

# Reasons that keep reads on the primary until a new pgbalancer knows the catalog and the standby's position
WHILE_STARTING = (NO_FACTS, HELD, "no standby", "none eligible", "delayed")

PLAIN = "CREATE TABLE plain (id int PRIMARY KEY, name text); INSERT INTO plain VALUES (1, 'one');"
PLAIN_READS = [
    "SELECT * FROM plain",
    "SELECT name FROM plain WHERE id = 1",
    "SELECT lower(name) || '!', count(*) FROM plain WHERE name LIKE 'o%' AND id + 1 > 0 GROUP BY 1 ORDER BY 1",
]


@pytest.fixture(scope="module")
def logged(session_directory):
    """A primary and a standby that log every statement."""
    cluster = PostgresCluster(session_directory, standbys=1, log_statement="all", autovacuum="off")
    yield cluster
    cluster.stop()


@pytest.fixture
def dbname(logged):
    with logged.database("extended") as name:
        yield name


@pytest.fixture
def assert_balanced(session_directory, logged, dbname):
    """assert_balanced(schema, reads): these reads and PLAIN_READS run on the standby, and pgbalancer adds no statement to them."""

    def observe(client, read: str) -> tuple[str, str, int]:
        await_condition(lambda: not route_of(client, read)[1].startswith(WHILE_STARTING), 30, "the catalog and the standby are known")
        logs = ServerLogs(logged, dbname)
        return *route_of(client, read), sum(text != read and not is_replayed_set(text) for text in logs.statements())

    def check(schema: str, reads: list[str]) -> None:
        logged.primary.query(PLAIN + schema, dbname=dbname, user="app")
        logged.await_replay(60)
        balancer = PgBalancer(session_directory, logged, num_init_children=1, backend_weight0=0, sr_check_period="20ms")
        try:
            with reporting_client(balancer, dbname) as client:
                found = {read: observe(client, read) for read in PLAIN_READS + reads}
        finally:
            balancer.stop()
        wrong = [f"{read}: {outcome}" for read, outcome in found.items() if outcome != ("standby", "balanced", 0)]
        assert not wrong, "node, reason and number of own statements:\n" + "\n".join(wrong)

    return check


def install(cluster, dbname: str, extensions: tuple[str, ...]) -> None:
    if missing := missing_extensions(cluster.primary, extensions):
        pytest.skip(f"not installed: {', '.join(missing)}")
    for name in extensions:
        cluster.primary.query(f"CREATE EXTENSION {name}", dbname=dbname)


def test_reads_with_contrib_modules_stay_balanced(logged, dbname, assert_balanced):
    missing = missing_extensions(logged.primary, tuple(CONTRIB))
    if missing == CONTRIB:
        pytest.skip("contrib is not installed")
    with logged.primary.connect(dbname=dbname) as admin:
        for name in [name for name in CONTRIB if name not in missing]:
            with contextlib.suppress(psycopg.errors.ObjectNotInPrerequisiteState):  # it must be preloaded
                admin.execute(f'CREATE EXTENSION "{name}"')
    assert_balanced("", [])


def test_reads_with_postgis_stay_balanced(logged, dbname, assert_balanced):
    install(logged, dbname, POSTGIS)
    schema = """
        CREATE TABLE places (id int PRIMARY KEY, geom geometry(Point, 4326));
        CREATE INDEX ON places USING gist (geom);
        INSERT INTO places VALUES (1, 'SRID=4326;POINT(1 1)');
    """
    reads = [
        "SELECT * FROM places",
        "SELECT id FROM places WHERE ST_Intersects(geom, ST_MakeEnvelope(0, 0, 2, 2, 4326))",
        "SELECT id FROM places ORDER BY geom <-> 'SRID=4326;POINT(0 0)'::geometry LIMIT 5",
    ]
    assert_balanced(schema, reads)


def test_reads_with_pgvector_stay_balanced(logged, dbname, assert_balanced):
    install(logged, dbname, ("vector",))
    schema = """
        CREATE TABLE documents (id int PRIMARY KEY, v vector(3));
        CREATE INDEX ON documents USING hnsw (v vector_l2_ops);
        INSERT INTO documents VALUES (1, '[1,2,3]');
    """
    assert_balanced(schema, ["SELECT * FROM documents", "SELECT id FROM documents ORDER BY v <-> '[3,2,1]' LIMIT 5"])
