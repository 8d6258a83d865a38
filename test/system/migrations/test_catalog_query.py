"""The catalog query shows all callers of code that keeps state, with work in proportion to the catalog."""

import pytest

from support.balancer import PgBalancer
from support.raw_client import connected
from support.routing_facts import catalog_query

pytestmark = pytest.mark.pooler_only

DIGEST_QUERY, _, ROWS_QUERY = catalog_query().partition("/* pgbalancer: catalog */")
DIGEST = DIGEST_QUERY[DIGEST_QUERY.index("WITH") :]


def pinning(balancer, dbname, statements) -> set[str]:
    """Returns the statements after which their session is pinned for good."""
    found = set()
    for statement in statements:
        with connected(balancer, dbname) as client:
            client.query(statement)
            if client.rows("EXPLAIN ROUTE SELECT 1")[0][4] == b"pinned":
                found.add(statement)
    return found


@pytest.fixture
def balanced(session_directory, pair):
    """A pgbalancer with a standby, and a database. Only with a standby does EXPLAIN ROUTE show a pin."""
    balancer = PgBalancer(session_directory, pair, num_init_children=1)
    with pair.database("callers") as dbname:
        yield balancer, dbname
        balancer.stop()


def function(name, body, returns="int"):
    return f"CREATE FUNCTION {name}() RETURNS {returns} LANGUAGE plpgsql AS $f$ BEGIN {body}; RETURN NULL; END $f$;"


SEED = "PERFORM setseed(0)"

# (a name as it is created, as a caller writes it)
SPELLINGS = [
    ("plain", 'public."plain" '),
    ("upper_case", "UPPER_CASE"),
    ('"Mixed"', '"Mixed"'),
    ("pkg$init", "pkg$init"),
    ('"two words"', '"two words"'),
    ('"a.b*(c"', '"a.b*(c"'),
    ('"a""b"', '"a""b"'),
    ('"-sign!"', '"-sign!"'),
    ('"+++"', '"+++"'),
    ("café", "CAFé"),
    ("ÉtÉ", "ÉTÉ"),
    ("заказы", "заказы"),
    ('"注文 一覧"', '"注文 一覧"'),
]


def test_callers_are_found_whatever_the_name(balanced, pair):
    balancer, dbname = balanced
    ddl = function("near_miss", "PERFORM plain2(), replain(), init(), words() FROM pkg, two") + function("mentions", "PERFORM 1 AS plain")
    for n, (name, written) in enumerate(SPELLINGS):
        ddl += function(name, SEED) + function(f"calls{n}", f"PERFORM {written}()")
    pair.primary.query(ddl, dbname=dbname, user="app")
    callers = {f"SELECT calls{n}()" for n in range(len(SPELLINGS))}
    assert pinning(balancer, dbname, callers | {"SELECT near_miss()", "SELECT mentions()"}) == callers


def test_writers_are_found_whatever_the_tables_name(balanced, pair):
    balancer, dbname = balanced
    ddl = function("seed", SEED)
    for n, (name, written) in enumerate(SPELLINGS):
        ddl += f"CREATE TABLE {name} (n int DEFAULT seed());"
        ddl += function(f"writes{n}", f"INSERT INTO {written} DEFAULT VALUES") + function(f"reads{n}", f"PERFORM FROM {written}")
    pair.primary.query(ddl, dbname=dbname, user="app")
    writers, readers = ({f"SELECT {verb}{n}()" for n in range(len(SPELLINGS))} for verb in ("writes", "reads"))
    assert pinning(balancer, dbname, writers | readers) == writers


def rows_handled(plan) -> float:
    own = plan["Actual Rows"] + sum(rows for name, rows in plan.items() if name.startswith("Rows Removed"))
    return max(own, 1) * plan["Actual Loops"] + sum(map(rows_handled, plan.get("Plans", [])))


def tenant(n: int) -> str:
    """A schema with the same names as all others, and one link of a chain of calls."""
    return (
        f"CREATE SCHEMA s{n}; SET search_path TO s{n};"
        + function("seed", SEED)
        + function("fire", "PERFORM seed()", "trigger")
        + f"CREATE TABLE t{n} (n int DEFAULT seed()); CREATE TRIGGER fire BEFORE INSERT ON t{n} EXECUTE FUNCTION fire();"
        + function(f"pkg{n}$write", f"INSERT INTO t{n} DEFAULT VALUES")
        + function(f"link{n}", f"PERFORM link{n - 1}()" if n else "PERFORM pkg0$write()")
    )


def test_ten_times_the_objects_take_at_most_twelve_times_the_rows(cluster, dbname):
    work = []
    for first, end in (0, 30), (30, 300):
        cluster.primary.query("".join(map(tenant, range(first, end))), dbname=dbname, user="app")
        with cluster.primary.connect(dbname=dbname, user="app", autocommit=False) as connection:
            connection.execute(DIGEST_QUERY)
            [([explained],)] = connection.execute("EXPLAIN (ANALYZE, TIMING off, FORMAT json) " + ROWS_QUERY).fetchall()
        work.append(rows_handled(explained["Plan"]))
    assert work[1] <= 12 * work[0]


def test_temporary_objects_do_not_change_the_digest(cluster, dbname):
    objects = """CREATE TABLE t (n int); CREATE VIEW v AS TABLE t; CREATE POLICY p ON t USING (true);
                 CREATE TRIGGER fire BEFORE INSERT ON t EXECUTE FUNCTION public.fire();
                 CREATE DOMAIN d AS int CHECK (VALUE > 0); CREATE TABLE u (id serial PRIMARY KEY, n d CHECK (n < 9));"""
    with cluster.primary.connect(dbname=dbname) as maker, cluster.primary.connect(dbname=dbname) as other:
        maker.execute(function("fire", "NULL", "trigger"))
        before = maker.execute(DIGEST).fetchone()
        maker.execute("SET search_path TO pg_temp;" + objects + function("f", "NULL"))
        assert maker.execute(DIGEST).fetchone() == other.execute(DIGEST).fetchone() == before
        maker.execute("DISCARD TEMP; SET search_path TO public;" + objects + function("f", "NULL"))
        assert other.execute(DIGEST).fetchone()[1].split()[1] == "5"


@pytest.mark.parametrize(
    "link",
    [
        "CREATE TRIGGER fire BEFORE UPDATE ON s.t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
        "CREATE VIEW v AS TABLE s.t",
        "CREATE POLICY p ON u USING (EXISTS (TABLE s.t))",
        "ALTER TABLE s.t ADD FOREIGN KEY (n) REFERENCES u ON DELETE CASCADE",
        "ALTER TABLE u INHERIT s.t",
        pytest.param("CREATE FUNCTION f() RETURNS int RETURN (TABLE s.t)", marks=pytest.mark.since_postgres(14)),
    ],
)
def test_renaming_a_linked_table_changes_the_digest(cluster, dbname, link):
    with cluster.primary.connect(dbname=dbname) as direct:

        def digest_after(sql):
            direct.execute(sql)
            return direct.execute(DIGEST).fetchone()

        [_, before, _] = digest_after("CREATE SCHEMA s; CREATE TABLE s.t (n int); CREATE TABLE u (n int PRIMARY KEY);" + link)
        first = digest_after("CREATE TABLE s.new ()")
        assert first[1].partition(";")[0] == before.partition(";")[0], "a new table is no new code"
        assert digest_after("CREATE TEMP VIEW mine AS TABLE s.new; TRUNCATE s.t; ANALYZE s.t") == first
        swapped = digest_after("ALTER TABLE s.t RENAME TO old; ALTER TABLE s.new RENAME TO t")
        assert first != swapped != digest_after("ALTER SCHEMA s RENAME TO other")


def test_the_digest_changes_with_all_that_a_snapshot_shows(cluster, dbname):
    changes = [
        "CREATE TABLE t (n int)",
        "ALTER TABLE t ADD other regclass",
        "ALTER TABLE t ALTER n SET DEFAULT 1",
        "ALTER TABLE t ALTER n SET DEFAULT 2",
        "ALTER TABLE t ADD CHECK (n > 0)",
        "ALTER TABLE t SET UNLOGGED",
        "CREATE DOMAIN d AS int",
        "ALTER DOMAIN d SET DEFAULT 1",
        "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
        "ALTER TABLE t ALTER n TYPE d",
        "CREATE TYPE pair AS (a int)",
        "CREATE OPERATOR === (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int)",
        "CREATE CAST (pair AS int) WITH INOUT",
        "CREATE SCHEMA s",
        "CREATE SEQUENCE numbers",
        "ALTER SEQUENCE numbers CACHE 20",
        "ALTER TABLE t SET SCHEMA s",
    ]
    with cluster.primary.connect(dbname=dbname) as direct:
        for change in changes:
            before = direct.execute(DIGEST).fetchone()
            direct.execute(change)
            assert direct.execute(DIGEST).fetchone() != before, change
        before = direct.execute(DIGEST).fetchone()
        for statement in "TRUNCATE s.t", "VACUUM FULL s.t", "VACUUM (FREEZE, ANALYZE)", "CREATE INDEX ON s.t (other)":
            direct.execute(statement)
            assert direct.execute(DIGEST).fetchone() == before, statement
