"""The query of the function check finds all callers of code that keeps state, with work in proportion to the catalog."""

import re

import pytest

pytestmark = pytest.mark.pooler_only


@pytest.fixture(scope="module")
def queries(cluster, transaction_balancer):
    """The statements for the digest, and the query for the details, as a server has logged them."""
    with cluster.database("function_check") as dbname:
        cluster.primary.query(f"ALTER DATABASE {dbname} SET log_statement = 'all'")
        transaction_balancer.query("SELECT 1", dbname=dbname)
    logged = re.findall(r"LOG:  statement: (.*(?:\n\t.*)*)", cluster.primary.log_text())
    text = [text for text in logged if "SELECT 'login trigger'" in text][-1].replace("\n\t", "\n")
    start = text.index("WITH RECURSIVE")
    return text[:start], text[start:]


def ask(cluster, dbname, queries, prefix=""):
    digest, details = queries
    with cluster.primary.connect(dbname=dbname, user="app", autocommit=False) as connection:
        connection.execute(digest)
        return connection.execute(prefix + details).fetchall()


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


def test_callers_are_found_whatever_the_name(queries, cluster, dbname):
    ddl = function("seed", SEED) + function("near_miss", "PERFORM plain2(), replain(), init(), words() FROM pkg, two")
    callers = set()
    for n, (name, written) in enumerate(SPELLINGS):
        ddl += function(name, SEED) + function(f"calls{n}", f"PERFORM {written}()")
        callers.add(f"calls{n}")
    cluster.primary.query(ddl + function("mentions", "PERFORM plain, pkg$init"), dbname=dbname, user="app")
    found = {name for kind, name, _ in ask(cluster, dbname, queries) if kind == "keeps"}
    assert callers <= found and len(found) == 1 + 2 * len(SPELLINGS)


def test_writers_are_found_whatever_the_tables_name(queries, cluster, dbname):
    ddl = function("seed", SEED)
    for n, (name, written) in enumerate(SPELLINGS):
        ddl += f"CREATE TABLE {name} (n int DEFAULT seed());"
        ddl += function(f"writes{n}", f"INSERT INTO {written} DEFAULT VALUES") + function(f"reads{n}", f"PERFORM FROM {written}")
    cluster.primary.query(ddl, dbname=dbname, user="app")
    found = {name for kind, name, value in ask(cluster, dbname, queries) if (kind, value) == ("keeps", "")}
    assert found == {"seed"} | {f"writes{n}" for n in range(len(SPELLINGS))}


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


def test_ten_times_the_objects_take_at_most_twelve_times_the_rows(queries, cluster, dbname):
    work = []
    for first, end in (0, 30), (30, 300):
        cluster.primary.query("".join(map(tenant, range(first, end))), dbname=dbname, user="app")
        assert ("keeps", f"link{end - 1}", "") in ask(cluster, dbname, queries)
        [([explained],)] = ask(cluster, dbname, queries, "EXPLAIN (ANALYZE, TIMING off, FORMAT json) ")
        work.append(rows_handled(explained["Plan"]))
    assert work[1] <= 12 * work[0]


def test_temporary_objects_do_not_change_the_digest(queries, cluster, dbname):
    objects = """CREATE TABLE t (n int); CREATE VIEW v AS TABLE t; CREATE POLICY p ON t USING (true);
                 CREATE TRIGGER fire BEFORE INSERT ON t EXECUTE FUNCTION public.fire();"""
    select = queries[0][queries[0].index("SELECT 'functions'") :]
    with cluster.primary.connect(dbname=dbname) as maker, cluster.primary.connect(dbname=dbname) as other:
        maker.execute(function("fire", "NULL", "trigger"))
        before = maker.execute(select).fetchone()
        maker.execute("SET search_path TO pg_temp;" + objects + function("f", "NULL"))
        assert maker.execute(select).fetchone() == other.execute(select).fetchone() == before
        maker.execute("DISCARD TEMP; SET search_path TO public;" + objects + function("f", "NULL"))
        assert other.execute(select).fetchone()[1].split()[0] == "5"
