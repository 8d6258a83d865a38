"""Which statements cause a catalog query, counted in the primary's log.

While the standby's replay is paused, a read on the standby shows that no change has kept the read on the primary.
"""

import contextlib
import itertools

import pytest

from support import frontend, processes
from support.balancer import PgBalancer
from support.catalog_queries import (
    CATALOG_QUERY,
    NEWER_SELECTS,
    TOO_DEEP,
    catalog_checks,
    catalog_queries,
    log_entries,
    reporting_client,
    route_of,
)
from support.comparison import on_server
from support.holding_proxy import HoldingProxy
from support.paths import grammar_major, postgres_major
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

READ = "SELECT n FROM resting"
ON_STANDBY = ("standby", "balanced")
USE_SCRATCH = "INSERT INTO scratch VALUES (1); UPDATE scratch SET n = 2; DELETE FROM scratch;"
RESTING = "CREATE TABLE resting AS SELECT 1 AS n;"
SCHEMA = f"""
    {RESTING}
    CREATE FUNCTION drops_on_commit() RETURNS void LANGUAGE plpgsql AS $$
        BEGIN CREATE TEMP TABLE scratch (n int) ON COMMIT DROP; {USE_SCRATCH} END $$;
    CREATE FUNCTION drops_first() RETURNS void LANGUAGE plpgsql AS $$
        BEGIN
            DROP TABLE IF EXISTS scratch;
            CREATE TEMPORARY TABLE scratch AS SELECT n FROM resting;
            CREATE INDEX ON scratch (n);
            ANALYZE scratch;
            TRUNCATE scratch;
        END $$;
    CREATE PROCEDURE drops_last() LANGUAGE plpgsql AS $$
        BEGIN CREATE TEMP TABLE scratch (n int); {USE_SCRATCH} DROP TABLE scratch; END $$;
"""

_number = itertools.count(1)


@pytest.fixture(scope="module")
def logged(session_directory):
    """A primary that logs every statement, and a standby."""
    cluster = PostgresCluster(session_directory, standbys=1, log_statement="all", autovacuum="off")
    cluster.primary.query("ALTER ROLE health SET log_statement = none")  # the tests read the whole log again and again
    yield cluster
    cluster.stop()


def make_database(cluster, schema: str = SCHEMA) -> str:
    name = f"cost{next(_number)}"
    cluster.primary.query(f"CREATE DATABASE {name} OWNER app")
    cluster.primary.query(schema, dbname=name, user="app")
    cluster.await_replay(30)
    return name


@contextlib.contextmanager
def balancing(session_directory, cluster, workers: int = 1, backends=None):
    """A pgbalancer that sends every read to the standby if it may."""
    balancer = PgBalancer(
        session_directory, cluster, backends=backends, num_init_children=workers, max_pool=16, backend_weight0=0, sr_check_period="20ms"
    )
    try:
        yield balancer
    finally:
        balancer.stop()


@contextlib.contextmanager
def replay_paused(cluster):
    cluster.standbys[0].query("SELECT pg_wal_replay_pause()")
    try:
        yield
    finally:
        cluster.standbys[0].query("SELECT pg_wal_replay_resume()")


def await_standby(reader) -> None:
    await_condition(lambda: route_of(reader, READ) == ON_STANDBY, 30, "reads reach the standby")


class Watched:
    """A database with a session that reads a table at rest, and the catalog queries in it."""

    def __init__(self, cluster, balancer, dbname: str):
        self.cluster, self.balancer, self.dbname = cluster, balancer, dbname
        self.reader = self.connect()
        self._counted = 0
        self.new_queries(1)

    def connect(self):
        return reporting_client(self.balancer, self.dbname)

    def new_queries(self, awaited: int = 0) -> int:
        """Returns the number of catalog queries since the last call, once there are `awaited` and reads reach the standby."""

        def count() -> int:
            for _ in range(2):  # a query that is due starts when a connection to the primary becomes free
                self.reader.rows(f"/*NO LOAD BALANCE*/ {READ}")
            return catalog_queries(self.cluster.primary)[self.dbname] - self._counted

        await_condition(lambda: count() >= awaited, 30, "the catalog is read")
        await_standby(self.reader)
        new = count()
        self._counted += new
        return new

    def await_idle(self) -> None:
        """Until then, the server may not have logged all that pgbalancer has sent."""
        await_condition(lambda: {row["status"] for row in self.balancer.show("POOL_POOLS")} <= {"idle", "unused"}, what="no query runs")

    def probes(self) -> int:
        return sum(int(count) for _, count in self.reader.rows("SHOW POOL_PROBES"))

    def sequence_searches(self) -> int:
        return sum(database == self.dbname and "pgb_numbers" in text for _, database, text in log_entries(self.cluster.primary.log_text()))

    @contextlib.contextmanager
    def undisturbed(self):
        """What the block does must cause no catalog query, and must leave reads on a standby that has not replayed it."""
        self.new_queries()
        with replay_paused(self.cluster):
            self.cluster.primary.query("SELECT pg_logical_emit_message(true, 'test', '')")  # a standby that lacks no WAL is always fresh
            yield
            assert route_of(self.reader, READ) == ON_STANDBY
            assert self.new_queries() == 0


@pytest.fixture(scope="module")
def shared(session_directory, logged):
    """For the tests that change nothing permanent."""
    dbname = make_database(logged)
    with balancing(session_directory, logged) as balancer:
        watched = Watched(logged, balancer, dbname)
        with watched.reader:
            yield watched


@pytest.fixture
def watch(session_directory, logged):
    """watch(dbname): that database through a pgbalancer of the test's own, which has one worker."""
    with balancing(session_directory, logged) as balancer, contextlib.ExitStack() as readers:

        def make(dbname: str) -> Watched:
            watched = Watched(logged, balancer, dbname)
            readers.enter_context(watched.reader)
            return watched

        yield make


def run(client, step: str | bytes) -> None:
    """A Query's text, or messages that end with one ReadyForQuery."""
    replies = client.query(step) if isinstance(step, str) else client.ask(step)
    assert not [reply for reply in replies if reply.kind == b"E"]


def batch(*statements: str) -> bytes:
    return b"".join(map(frontend.extended, statements)) + frontend.sync()


# Temporary tables

CREATE, INSERT, DROP = "CREATE TEMP TABLE scratch (n int)", "INSERT INTO scratch SELECT n FROM resting", "DROP TABLE scratch"
INDEX = "CREATE INDEX scratch_n ON scratch (n)"
COPY = frontend.query("COPY scratch FROM STDIN") + frontend.copy_data(b"1\n2\n") + frontend.copy_done()

USES_OF_TEMPORARY_TABLES = {
    "create and drop": [CREATE, DROP],
    "writes": [CREATE, INSERT, "UPDATE scratch SET n = 2", "SELECT * FROM scratch JOIN resting USING (n)", "DELETE FROM scratch", DROP],
    "create as": ["CREATE TEMPORARY TABLE scratch AS SELECT n FROM resting", DROP],
    "select into": ["SELECT n INTO TEMP scratch FROM resting", DROP],
    "like": ["CREATE LOCAL TEMP TABLE IF NOT EXISTS scratch (LIKE resting INCLUDING ALL)", INSERT, DROP],
    "serial key": ["CREATE TEMP TABLE scratch (n int, id serial PRIMARY KEY)", INSERT, DROP],
    "pg_temp": ["CREATE TABLE pg_temp.scratch (n int)", "INSERT INTO pg_temp.scratch VALUES (1)", "DROP TABLE pg_temp.scratch"],
    "on commit drop": ["BEGIN", f"{CREATE} ON COMMIT DROP", INSERT, "COMMIT"],
    "on commit delete rows": [f"{CREATE} ON COMMIT DELETE ROWS", INSERT, DROP],
    "drop if exists first": ["DROP TABLE IF EXISTS scratch", CREATE, "DROP TABLE IF EXISTS scratch", CREATE],
    "two dropped at once": [CREATE, "CREATE TEMP TABLE second (n int)", "DROP TABLE scratch, second"],
    "index": [CREATE, INDEX, "CREATE UNIQUE INDEX ON scratch (n)", DROP],
    "drop index": [CREATE, INDEX, "DROP INDEX scratch_n", DROP],
    "alter table": [CREATE, "ALTER TABLE scratch ADD note text", "ALTER TABLE scratch ADD PRIMARY KEY (n)", DROP],
    "rename": [CREATE, "ALTER TABLE scratch RENAME TO second", "DROP TABLE second"],
    "analyze": [CREATE, INSERT, "ANALYZE scratch", "VACUUM ANALYZE scratch", DROP],
    "truncate": [CREATE, INSERT, "TRUNCATE scratch", DROP],
    "copy": [CREATE, COPY, "COPY scratch TO STDOUT", DROP],
    "one query": [f"DROP TABLE IF EXISTS scratch; {CREATE}; {INSERT}; {INDEX}; ANALYZE scratch; TRUNCATE scratch; {DROP}"],
    "transaction": ["BEGIN", CREATE, INSERT, INDEX, "ANALYZE scratch", DROP, "COMMIT"],
    "rollback": ["BEGIN", CREATE, INSERT, INDEX, "ROLLBACK"],
    "extended protocol": [batch(CREATE), batch(INSERT), batch(INDEX), batch(DROP)],
    "one batch": [batch(CREATE, INSERT, INDEX, DROP)],
    "function": ["SELECT drops_on_commit()"] * 2,
    "function that drops first": ["SELECT drops_first()"] * 2,
    "procedure": ["CALL drops_last()"],
    "do block": [f"DO $$ BEGIN {CREATE}; {INSERT}; {INDEX}; {DROP}; END $$"],
    "discard temp": [CREATE, INSERT, "DISCARD TEMP"],
    "discard all": [CREATE, INSERT, "DISCARD ALL"],
    "left to the session's end": [CREATE, INSERT],
}


@pytest.mark.parametrize("use", USES_OF_TEMPORARY_TABLES)
def test_temporary_tables_cause_no_catalog_query_and_hold_no_read(shared, use):
    temporary = "SELECT 1 FROM pg_class WHERE relpersistence = 't' AND relname <> 'pgb_lastval'"
    with shared.cluster.primary.connect(dbname=shared.dbname) as direct, shared.undisturbed():
        with shared.connect() as client:
            for step in USES_OF_TEMPORARY_TABLES[use]:
                run(client, step)
                assert route_of(shared.reader, READ) == ON_STANDBY, step
        await_condition(lambda: not direct.execute(temporary).fetchall(), 30, "the session's tables are gone")


# Steps before, and the statement that drops the permanent table `twin`
DROPS_OF_A_PERMANENT_TABLE = {
    "no temporary table": ([], "DROP TABLE twin"),
    "by its schema": (["CREATE TEMP TABLE twin (n int)"], "DROP TABLE public.twin"),
    "after the temporary one": (["CREATE TEMP TABLE twin (n int)", "DROP TABLE twin"], "DROP TABLE twin"),
    "after a rollback": (["BEGIN", "CREATE TEMP TABLE twin (n int)", "ROLLBACK"], "DROP TABLE IF EXISTS twin"),
    "first in search_path": (["CREATE TEMP TABLE twin (n int)", "SET search_path = public, pg_temp"], "DROP TABLE twin"),
    "with a temporary one": ([CREATE], "DROP TABLE scratch, twin"),
    "in a do block": ([], "DO $$ BEGIN DROP TABLE IF EXISTS twin; CREATE TEMP TABLE twin (n int); END $$"),
}
_QUICK_DROPS = ("by its schema", "after the temporary one", "in a do block")


@pytest.mark.parametrize(
    "how", [pytest.param(how, marks=() if how in _QUICK_DROPS else pytest.mark.long) for how in DROPS_OF_A_PERMANENT_TABLE]
)
def test_dropping_a_permanent_table_counts_beside_a_temporary_one(logged, watch, how):
    before, drop = DROPS_OF_A_PERMANENT_TABLE[how]
    watched = watch(make_database(logged, SCHEMA + "CREATE TABLE twin (n int)"))
    with watched.connect() as client:
        for step in before:
            run(client, step)
        watched.new_queries()
        with replay_paused(logged):
            run(client, drop)
            assert [reply.sqlstate for reply in watched.reader.query("TABLE twin") if reply.kind == b"E"] == ["42P01"]
        assert watched.new_queries(1) == 1


# Other DDL


def test_ddl_has_only_its_own_databases_catalog_read(logged, watch):
    here, there = watch(make_database(logged)), watch(make_database(logged))
    with there.connect() as client:
        with here.undisturbed():
            run(client, f"{CREATE}; {DROP}")
        assert there.new_queries() == 0
        for ddl in "CREATE TABLE made (n int)", "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'":
            with here.undisturbed():
                run(client, ddl)
            assert there.new_queries(1) == 1, ddl


def test_roles_and_databases_have_no_catalog_read(logged, watch):
    watched = watch(make_database(logged))
    name = f"made{next(_number)}"
    with watched.balancer.connect(dbname=watched.dbname, user="postgres") as admin:
        for ddl in "CREATE ROLE {}", "ALTER ROLE {} LOGIN", "DROP ROLE {}", "CREATE DATABASE {}", "DROP DATABASE {}":
            admin.execute(ddl.format(name))
            assert watched.new_queries() == 0, ddl


@contextlib.contextmanager
def readers_in_all_workers(balancer, dbname: str):
    """Clients whose reads go to the standby, at least one in each worker."""
    with contextlib.ExitStack() as stack:
        readers = []

        def add_reader():
            readers.append(stack.enter_context(reporting_client(balancer, dbname)))
            workers = balancer.worker_pids()
            return set(processes.connection_owners(workers, balancer.port).values()) == set(workers)

        await_condition(add_reader, 30, "every worker has a client")
        for reader in readers:
            await_standby(reader)
        yield readers


def history_of(server, dbname: str) -> str:
    """When the server logged what in this database."""
    return "\n".join(line[:160] for line in server.log_text().splitlines() if f"@{dbname}/" in line)


@pytest.mark.parametrize("workers", [2, 16])
def test_ddl_causes_one_catalog_query_for_all_workers(session_directory, logged, workers):
    dbname = make_database(logged)
    # Each change, and a read that is unknown until the catalog has been read
    changes = {
        "CREATE TABLE made (n int); CREATE INDEX ON made (n); ALTER TABLE made ADD note text; CREATE VIEW v AS TABLE made": "TABLE v",
        "CREATE FUNCTION one() RETURNS int STABLE LANGUAGE sql AS 'SELECT 1'": "SELECT one()",
    }
    with balancing(session_directory, logged, workers) as balancer, readers_in_all_workers(balancer, dbname) as readers:
        assert catalog_queries(logged.primary)[dbname] == 1
        for ddl, read in changes.items():
            await_condition(lambda: {row["status"] for row in balancer.show("POOL_POOLS")} <= {"idle", "unused"}, what="no check runs")
            queries, checks = catalog_queries(logged.primary)[dbname], catalog_checks(logged.primary)[dbname]
            readers[0].rows(ddl)
            allowed = {1} if catalog_checks(logged.primary)[dbname] == checks else {1, 2}  # see the next test
            for reader in readers:
                await_condition(lambda: route_of(reader, read) == ON_STANDBY, 30, read)
            added = catalog_queries(logged.primary)[dbname] - queries
            assert added in allowed, f"{ddl}\n{history_of(logged.primary, dbname)}\n{balancer.log_text()}"


def test_a_check_between_the_commit_of_ddl_and_its_answer_causes_one_more_catalog_query(session_directory, logged, stack):
    """Until the answer arrives, pgbalancer cannot tell that change from one that has bypassed it."""
    dbname = make_database(logged)
    proxy = stack.enter_context(contextlib.closing(HoldingProxy(logged.primary.port)))
    backends = [*proxy.backends, (logged.standbys[0].host, logged.standbys[0].port)]
    watched = Watched(logged, stack.enter_context(balancing(session_directory, logged, backends=backends)), dbname)
    with watched.reader, watched.connect() as migration:
        proxy.hold(b"CREATE VIEW")
        migration.send(frontend.query("CREATE VIEW v AS TABLE resting"))
        assert watched.new_queries(1) == 1
        proxy.release()
        migration.receive_ready()
        assert watched.new_queries(1) == 1


BUSY_SCHEMA = f"""
    {RESTING}
    CREATE TABLE changing (id serial PRIMARY KEY, n int);
    CREATE TABLE ranged (n int) PARTITION BY RANGE (n);
    CREATE VIEW shown AS SELECT n FROM changing;
    CREATE FUNCTION at_rest() RETURNS int STABLE LANGUAGE sql AS '{READ}';
    CREATE FUNCTION runs() RETURNS int LANGUAGE sql AS '{READ}';
    CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
"""
# As Sequelize's findOrCreate sends it
TEMPORARY_FUNCTION = """
    CREATE OR REPLACE FUNCTION pg_temp.f(OUT r changing) AS $b$ BEGIN INSERT INTO changing (n) VALUES (1) RETURNING * INTO r; END $b$
        LANGUAGE plpgsql; SELECT * FROM pg_temp.f(); DROP FUNCTION IF EXISTS pg_temp.f()"""
BOUNDED_MIGRATION = [
    "CREATE TABLE made (id serial PRIMARY KEY, other int REFERENCES changing ON DELETE CASCADE); DROP TABLE made",
    "ALTER TABLE changing ADD note varchar(9) DEFAULT 'a', ADD tag int GENERATED ALWAYS AS IDENTITY",
    "ALTER TABLE changing ALTER note TYPE text",
    "ALTER TABLE changing RENAME note TO remark",
    "CREATE INDEX CONCURRENTLY ON changing (remark)",
    "CREATE OR REPLACE VIEW shown AS SELECT n, remark FROM changing",
    "CREATE TRIGGER fires BEFORE INSERT ON changing FOR EACH ROW EXECUTE FUNCTION fires()",
    """DO $$ BEGIN CREATE TRIGGER again BEFORE UPDATE ON changing FOR EACH ROW EXECUTE FUNCTION fires();
       EXCEPTION WHEN duplicate_object THEN NULL; END $$""",
    "CREATE OR REPLACE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM ranged; RETURN NEW; END'",
    "CREATE FUNCTION enter(v text) RETURNS text LANGUAGE sql AS $$SELECT set_config('app.tenant', v, false)$$",
    "CREATE TABLE part PARTITION OF ranged DEFAULT",
    "CREATE TYPE mood AS ENUM ('a'); COMMENT ON TYPE mood IS 'b'; GRANT SELECT ON changing TO PUBLIC",
    "DROP VIEW shown; DROP FUNCTION enter",
]


def assert_reads_cost_nothing(watched: Watched, reads: dict[str, tuple[str, str] | None]) -> None:
    """Each read has this route, if one is given. None is followed by a probe, or by a search for sequence values."""
    # The reader's first statement ran before the catalog was read. A search would follow whenever its connection is needed.
    watched.reader.rows(on_server("DISCARD SEQUENCES"))
    with watched.connect() as one, watched.connect() as other:
        for client in one, other:  # the migration's own session may have left values to search for
            client.rows("BEGIN; SELECT txid_current()")
        for client in one, other:
            client.rows("COMMIT")
            client.rows(on_server("DISCARD SEQUENCES"))  # txid_current() too may have run before the catalog was read
        watched.await_idle()
        before = watched.probes(), watched.sequence_searches()
        for client, (read, route) in itertools.product([one, other] * 2, reads.items()):
            assert route_of(client, read) == route or route is None, read
        assert (watched.probes(), watched.sequence_searches()) == before


def test_a_migration_leaves_the_reads_of_other_tables_on_the_standby(logged, watch):
    """No check of the catalog runs beside DDL. If it saw the DDL before the DDL's answer came, the DDL would count as made directly."""
    watched = watch(make_database(logged, BUSY_SCHEMA))
    with replay_paused(logged):
        for ddl in BOUNDED_MIGRATION:
            with watched.connect() as client:
                watched.await_idle()
                run(client, ddl)
            print(ddl)  # shown if the test has failed
            assert_reads_cost_nothing(watched, {READ: ON_STANDBY, "SELECT at_rest()": ON_STANDBY})
            assert route_of(watched.reader, "TABLE changing")[0] == "primary" or ddl.startswith("CREATE TABLE made")
            assert watched.new_queries(1) == 1


def test_a_migration_between_two_catalog_queries_leaves_the_reads_of_other_tables_on_the_standby(logged, watch):
    watched = watch(make_database(logged, BUSY_SCHEMA))
    with replay_paused(logged), watched.connect() as client:
        watched.await_idle()
        for ddl in "BEGIN", *(ddl.replace(" CONCURRENTLY", "") for ddl in BOUNDED_MIGRATION), "COMMIT":
            run(client, ddl)
        assert watched.new_queries(1) == 1
        assert_reads_cost_nothing(watched, {READ: ON_STANDBY, "SELECT at_rest()": ON_STANDBY})


def logged_after(watched: Watched, began: int) -> list[str]:
    return [text for _, database, text in log_entries(watched.cluster.primary.log_text()[began:]) if database == watched.dbname]


WRITE = "UPDATE changing SET n = 1"
TENANTS = "".join(f"CREATE SCHEMA {name}; CREATE TABLE {name}.orders (n int); CREATE VIEW {name}.seen AS SELECT 1;" for name in ("a", "b"))
# name: (another client's DDL, statements that keep their facts)
NEIGHBOURS = {
    "an open transaction": (["BEGIN", "ALTER FUNCTION runs() SET search_path = public"], ["SELECT runs()", WRITE]),
    "a trigger in a block": (["DO $$ BEGIN CREATE TRIGGER t BEFORE UPDATE ON resting EXECUTE FUNCTION fires(); END $$"], [WRITE]),
    "a new tenant": (
        ["CREATE SCHEMA c; CREATE TABLE c.orders (id serial); CREATE VIEW c.seen AS SELECT 2"],
        ["TABLE a.orders", "DELETE FROM a.orders", "TABLE a.seen"],
    ),
    "a new tenant by search_path": (["CREATE SCHEMA c; SET search_path = c", "CREATE TABLE orders (id serial)"], ["TABLE a.orders"]),
}


@pytest.mark.parametrize("name", NEIGHBOURS)
def test_ddl_costs_the_statements_that_it_cannot_reach_no_probe(logged, watch, name):
    steps, statements = NEIGHBOURS[name]
    watched = watch(make_database(logged, BUSY_SCHEMA + TENANTS))
    with watched.connect() as migration:
        run(migration, "COMMENT ON TABLE resting IS 'the next catalog query now has to wait'")
        watched.new_queries(1)
        for step in steps:
            run(migration, step)
        before = watched.probes()
        assert "catalog unknown" not in [route_of(watched.reader, statement)[1] for statement in statements]
        assert watched.probes() == before


def test_only_the_prepared_transaction_with_ddl_has_the_catalog_read(logged, watch):
    watched = watch(make_database(logged, BUSY_SCHEMA))

    def commit(statement: str) -> None:
        with watched.connect() as one, watched.connect() as other:
            run(one, f"BEGIN; {statement}; PREPARE TRANSACTION 'the same'")
            watched.new_queries("VIEW" in statement)
            run(other, "COMMIT PREPARED $$the same$$")

    commit("CREATE OR REPLACE VIEW shown AS SELECT 5 AS n")
    assert watched.reader.value("TABLE shown") == "5"
    watched.new_queries(1)
    commit(WRITE)
    assert watched.new_queries() == 0


def test_a_write_does_not_wait_for_the_catalog_after_another_clients_ddl(session_directory, logged, stack):
    """The answer to the catalog query is held up. The writer keeps its connection until the probe can find the new setting."""
    sets = "BEGIN PERFORM set_config('app.writer', 'yes', false); RETURN NEW; END"
    ask = "/*NO LOAD BALANCE*/ SELECT concat(current_setting('app.writer', true))"
    dbname = make_database(logged, BUSY_SCHEMA + "CREATE TRIGGER fires BEFORE UPDATE ON changing EXECUTE FUNCTION fires()")
    proxy = stack.enter_context(contextlib.closing(HoldingProxy(logged.primary.port)))
    backends = [*proxy.backends, (logged.standbys[0].host, logged.standbys[0].port)]
    watched = Watched(logged, stack.enter_context(balancing(session_directory, logged, backends=backends)), dbname)
    stack.enter_context(watched.reader)

    def pins() -> list[str]:
        return [row["pinned_reason"] for row in watched.balancer.show("POOL_PROCESSES") if row["pinned_reason"]]

    def is_held_up() -> bool:
        watched.reader.rows(f"/*NO LOAD BALANCE*/ {READ}")
        return proxy.is_holding()

    # The writer would give its connection to a reader that waits, and to the held query, which is repeated every 2 s.
    openers = [stack.enter_context(watched.connect()) for _ in range(8)]
    for sql, opener in itertools.product(["BEGIN; SELECT txid_current()", "COMMIT"], openers):
        opener.rows(sql)
    with watched.connect() as migration, watched.connect() as writer:
        proxy.hold_all(CATALOG_QUERY)
        began = len(logged.primary.log_text())
        migration.rows("SELECT pg_advisory_lock(1)")
        migration.rows(f"CREATE OR REPLACE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS $${sets}$$")
        await_condition(is_held_up, what="another connection reads the catalog")
        assert watched.reader.value(ask) == ""  # only a database in use gets its query repeated
        for _ in range(3):
            writer.rows(WRITE)
        assert (writer.value(ask), watched.reader.value(ask)) == ("yes", "")
        assert "catalog unknown" in pins() and not any("pg_sleep" in text for text in logged_after(watched, began))
        proxy.release()
        await_condition(lambda: "catalog unknown" not in pins(), what="the writer is unpinned")
        assert (watched.reader.value(ask), writer.value(ask)) == ("", "yes")


def test_the_writes_of_a_trigger_made_directly_are_read_after_other_ddl(logged, watch):
    watched = watch(make_database(logged, BUSY_SCHEMA))
    writes = "CREATE FUNCTION w() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE resting SET n = 2; RETURN NULL; END'"
    logged.primary.query(f"{writes}; CREATE TRIGGER w AFTER UPDATE ON changing EXECUTE FUNCTION w()", dbname=watched.dbname, user="app")
    with replay_paused(logged), watched.connect() as client:
        run(client, WRITE)
        run(client, "COMMENT ON TABLE ranged IS 'other DDL'")
        await_condition(lambda: client.rows(WRITE.replace("changing", "ranged")) == [] and watched.reader.value(READ) == "2")


def test_one_clients_changed_result_leaves_the_statement_on_the_standby(logged, watch):
    watched = watch(make_database(logged, BUSY_SCHEMA))
    read, again = "SELECT * FROM resting", frontend.bind("", "s") + frontend.execute() + frontend.sync()
    with watched.connect() as client:
        run(client, frontend.parse("s", read) + again)
        run(watched.reader, "ALTER TABLE resting ADD b int")
        watched.new_queries(1)
        assert [reply.sqlstate for reply in client.ask(again) if reply.kind == b"E"] == ["0A000"]
    assert route_of(watched.reader, read) == ON_STANDBY


def test_a_harmless_new_function_has_no_other_call_probed(logged, watch):
    watched = watch(make_database(logged, BUSY_SCHEMA))
    with watched.connect() as client:
        run(client, "CREATE FUNCTION public.writes() RETURNS void LANGUAGE sql AS 'DELETE FROM changing'")
    assert_reads_cost_nothing(watched, {"SELECT runs()": ("primary", "volatile function")})


@pytest.mark.parametrize(
    "ddl",
    [
        "DROP TABLE changing CASCADE",
        "CREATE EXTENSION citext",
        "CREATE EXTENSION isn",
        "DO $$ BEGIN EXECUTE 'CREATE TABLE ' || 'made ()'; END $$",
        f"CREATE TABLE made (n int DEFAULT {TOO_DEEP})",
    ],
    ids=["cascade", "plain extension", "extension", "dynamic SQL", "unreadable"],
)
def test_unbounded_ddl_gives_plain_reads_no_probe(logged, watch, ddl):
    watched = watch(make_database(logged, BUSY_SCHEMA))
    with watched.connect() as client:
        run(client, ddl)
    assert_reads_cost_nothing(watched, {READ: None, f"SELECT count(*) FROM ({READ} WHERE n = 1) s": None})


def test_a_function_that_is_made_and_dropped_in_pg_temp_counts_only_as_its_writes(logged, watch):
    watched = watch(make_database(logged, BUSY_SCHEMA))
    with watched.connect() as client, watched.undisturbed():
        for step in "START TRANSACTION", TEMPORARY_FUNCTION, "SELECT count(*) FROM changing", "COMMIT":
            run(client, step)
        assert watched.reader.value("SELECT count(*) FROM changing") == "1"


EVENT_TRIGGER = """
    CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN UPDATE resting SET n = n + 1; END';
    CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION note()"""
# name: (schema, steps through pgbalancer, a read whose answer the last step changes)
CHANGED_ANSWERS = {
    "event trigger of REFRESH": ("CREATE MATERIALIZED VIEW m AS SELECT 1;" + EVENT_TRIGGER, ["REFRESH MATERIALIZED VIEW m"], READ),
    "event trigger of DDL": (EVENT_TRIGGER, ["CREATE TABLE made ()"], READ),
    "view without a table": ("CREATE VIEW v AS SELECT 1 AS n", ["CREATE OR REPLACE VIEW v AS SELECT 2 AS n"], "TABLE v"),
    "function behind a view": (
        "CREATE FUNCTION f() RETURNS int STABLE LANGUAGE sql AS 'SELECT 1'; CREATE VIEW v AS SELECT f()",
        ["CREATE OR REPLACE FUNCTION f() RETURNS int STABLE LANGUAGE sql AS 'SELECT 2'"],
        "TABLE v",
    ),
    "dropped partition": (
        "CREATE TABLE p (n int) PARTITION BY LIST (n); CREATE TABLE q PARTITION OF p DEFAULT; INSERT INTO p VALUES (1)",
        ["DROP TABLE q"],
        "TABLE p",
    ),
    "table that hides another": (
        "CREATE FUNCTION f() RETURNS int STABLE LANGUAGE sql AS 'TABLE resting'; CREATE SCHEMA app AUTHORIZATION app",
        ["CREATE TABLE app.resting AS SELECT 2 AS n"],
        "SELECT f()",
    ),
    "trigger that its own transaction fires": (
        """CREATE TABLE t (); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE resting SET n = 2; RETURN NULL; END'""",
        ["BEGIN", "CREATE TRIGGER f AFTER DELETE ON t EXECUTE FUNCTION f()", "DELETE FROM t", "COMMIT"],
        READ,
    ),
    "built-in function that reads the catalog": ("", ["CREATE TABLE made ()"], "SELECT to_regclass('made')"),
    "the same in a view": ("CREATE VIEW v AS SELECT obj_description('resting'::regclass)", ["COMMENT ON TABLE resting IS 'a'"], "TABLE v"),
    "current_schema": ("", ["CREATE SCHEMA app AUTHORIZATION app"], "SELECT current_schema"),
    "regclass column": ("CREATE TABLE t (); CREATE TABLE names AS SELECT 't'::regclass", ["ALTER TABLE t RENAME TO u"], "TABLE names"),
    "composite type": (
        "CREATE TYPE pair AS (a int, b int); CREATE TABLE pairs AS SELECT ARRAY[ROW(1, 2)::pair]",
        ["ALTER TYPE pair DROP ATTRIBUTE b"],
        "TABLE pairs",
    ),
    "row type": ("CREATE TABLE kept AS SELECT resting FROM resting", ["ALTER TABLE resting ADD b int"], "TABLE kept"),
    "nested row type": (
        "CREATE TYPE wrap AS (r resting); CREATE TABLE kept AS SELECT ARRAY[ROW(resting)::wrap] FROM resting",
        ["ALTER TABLE resting ADD b int"],
        "TABLE kept",
    ),
    "nested row type in a cast": ("CREATE TYPE wrap AS (r resting)", ["ALTER TABLE resting ADD b int"], "SELECT ((NULL::wrap).r).*"),
    "row type of a partition in a column": (
        """CREATE TABLE p (n int) PARTITION BY LIST (n); CREATE TABLE q PARTITION OF p DEFAULT; CREATE TABLE kept AS SELECT ROW(1)::q""",
        ["ALTER TABLE p ADD b int"],
        "TABLE kept",
    ),
    "plain table that hides another": (
        "CREATE SCHEMA app AUTHORIZATION app; GRANT USAGE ON SCHEMA app TO PUBLIC",
        ["CREATE TABLE app.resting (n int); ALTER TABLE app.resting OWNER TO app", "INSERT INTO app.resting VALUES (2)"],
        READ,
    ),
    "view of one schema": (
        "CREATE SCHEMA s; CREATE VIEW s.v AS SELECT 1 AS n; CREATE VIEW v AS TABLE s.v",
        ["CREATE OR REPLACE VIEW s.v AS SELECT 2 AS n"],
        "TABLE public.v",
    ),
    "DDL in a block": (
        "CREATE VIEW v AS SELECT 1 AS n",
        ["DO $$ BEGIN IF true THEN CREATE OR REPLACE VIEW v AS SELECT 2 AS n; END IF; END $$"],
        "TABLE v",
    ),
    "a block's temporary view": ("", ["DO $$ BEGIN CREATE TEMP VIEW t AS TABLE resting; UPDATE t SET n = 2; END $$"], READ),
    "a name with a dot": ('CREATE TABLE "a.b" AS SELECT 1', ['ALTER TABLE "a.b" ADD b int'], 'TABLE public."a.b"'),
    "dropped function of a row": (
        "CREATE FUNCTION twice(resting) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2'",
        ["DROP FUNCTION twice"],
        "SELECT r.twice FROM resting r",
    ),
    "DDL in a temporary function": (
        "CREATE VIEW v AS SELECT 1 AS n",
        ["CREATE FUNCTION pg_temp.m() RETURNS void LANGUAGE sql AS 'CREATE OR REPLACE VIEW v AS SELECT 2 AS n'", "SELECT pg_temp.m()"],
        "TABLE v",
    ),
    "revoked right": ("CREATE VIEW v AS SELECT 1", ["REVOKE SELECT ON v FROM app"], "TABLE v"),
}


@pytest.mark.parametrize("change", CHANGED_ANSWERS)
def test_a_read_sees_ddl_before_and_after_the_catalog_is_read(logged, watch, change):
    schema, steps, read = CHANGED_ANSWERS[change]
    dbname = make_database(logged, RESTING)
    logged.primary.query(schema if "EVENT" in schema else f"SET ROLE app; {schema}", dbname=dbname)
    logged.await_replay(30)
    watched = watch(dbname)

    def answer(client):
        return [reply.comparable for reply in client.query(read) if reply.kind in b"DE"]

    def direct_answer():
        with connected(logged.primary, dbname) as direct:  # a new session, because PostgreSQL 18 keeps an SQL function's plan
            return answer(direct)

    await_condition(lambda: route_of(watched.reader, read) == ON_STANDBY, 30, "the read reaches the standby")
    with replay_paused(logged):
        before = direct_answer()
        with connected(watched.balancer, dbname, user="postgres") as client:
            for step in steps:
                run(client, step)
            assert answer(watched.reader) == (after := direct_answer()) != before
            if "REFRESH" not in change:
                await_condition(lambda: catalog_queries(logged.primary)[dbname] > 1, 30, "the catalog is read")
                await_condition(lambda: watched.reader.rows(f"EXPLAIN ROUTE {read}")[0][4] != b"catalog unknown", 30)
                assert answer(watched.reader) == after


@pytest.mark.long
def test_the_check_causes_no_further_catalog_query(logged, watch):
    watched = watch(make_database(logged))

    def checks():
        watched.reader.rows(f"/*NO LOAD BALANCE*/ {READ}")  # the check needs a connection to the primary
        return catalog_checks(logged.primary)[watched.dbname]

    with watched.connect() as client:
        run(client, "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'")
        assert watched.new_queries(1) == 1
        run(client, "CREATE TEMP TABLE scratch (id serial PRIMARY KEY, n int CHECK (n > 0))")
        before = checks()
        await_condition(lambda: checks() >= before + 2, 60, "two checks")
        assert watched.new_queries() == 0


@pytest.mark.parametrize(
    "replace",
    [
        pytest.param(["DROP DATABASE {old}", "CREATE DATABASE {old} TEMPLATE {new} OWNER app"], id="dropped and made again"),
        pytest.param(["ALTER DATABASE {old} RENAME TO {old}_before", "ALTER DATABASE {new} RENAME TO {old}"], id="renamed"),
    ],
)
def test_another_database_under_the_same_name_gets_new_facts(logged, watch, replace):
    """Only new facts tell that `things` is unlogged."""
    new = make_database(logged, RESTING + "CREATE UNLOGGED TABLE things (n int)")
    old = watch(make_database(logged, RESTING + "CREATE TABLE things (n int)"))
    assert route_of(old.reader, "TABLE things") == ON_STANDBY
    old.reader.terminate()
    with old.balancer.connect(dbname="postgres", user="postgres") as admin:
        for statement in replace:
            admin.execute(statement.format(old=old.dbname, new=new))
    logged.await_replay(30)
    reader = watch(old.dbname).reader

    def reason_by_facts():
        _, reason = route_of(reader, "TABLE things")
        return reason != "catalog unknown" and reason

    assert await_condition(reason_by_facts, 30) == "node-bound"


# Texts that the grammar cannot read

TOO_MANY_TOKENS = ", ".join(f"n + n AS c{number}" for number in range(1500))
UNREADABLE_SELECTS = {
    "too deeply nested": f"SELECT {TOO_DEEP} FROM resting",
    "too long for the parser": f"SELECT {TOO_MANY_TOKENS} FROM resting",
    "in a transaction": f"BEGIN; SELECT {TOO_DEEP} FROM resting; COMMIT",
} | NEWER_SELECTS


@pytest.mark.parametrize(
    "why", [pytest.param(why, marks=[pytest.mark.since_postgres(16)] * (why in NEWER_SELECTS)) for why in UNREADABLE_SELECTS]
)
def test_an_unreadable_select_causes_no_catalog_query_and_holds_no_read(shared, why):
    select = UNREADABLE_SELECTS[why]
    with shared.connect() as client, shared.undisturbed():
        routes = [("primary", "unreadable")] + ([ON_STANDBY] if why in NEWER_SELECTS else [])  # Debian 13's parser reads those
        assert route_of(client, select) in routes
        assert route_of(shared.reader, READ) == ON_STANDBY
        run(client, batch(*select.split("; ")))


def test_an_unread_select_causes_no_catalog_query(shared):
    """These texts have no outline, so they do keep reads on the primary until the standby has caught up."""
    shared.new_queries()
    long_names = ", ".join(f"1 AS {'c' * 55}{number}" for number in range(1300))
    with shared.connect() as client:
        for select in f"SELECT {long_names} FROM resting", f"{READ} WHERE '{'x' * 4_300_000}' <> ''":
            assert route_of(client, select) == ("primary", "unreadable")
    assert shared.new_queries() == 0


def test_an_unreadable_text_that_makes_a_table_has_the_catalog_read(logged, watch):
    """The second and the third statement have the command tag SELECT."""
    statements = [
        f"CREATE TABLE defined (n int DEFAULT {TOO_DEEP})",
        f"CREATE TABLE created_as AS SELECT {TOO_DEEP} AS n",
        f"SELECT {TOO_DEEP} AS n INTO selected_into",
    ]
    assert_each_has_the_catalog_read(watch(make_database(logged)), statements)


@pytest.mark.long
def test_rarer_unreadable_ddl_has_the_catalog_read(logged, watch):
    statements = [
        f"CREATE MATERIALIZED VIEW stored AS SELECT {TOO_DEEP} AS n",
        f"EXPLAIN ANALYZE CREATE TABLE explained AS SELECT {TOO_DEEP} AS n",
        f"SELECT {TOO_DEEP}; CREATE TABLE between_selects (n int); SELECT 1",
    ]
    if postgres_major() >= 16 > grammar_major():
        statements += ["CREATE TABLE newer AS SELECT * FROM (SELECT 1 AS n)", "SELECT * INTO newer_into FROM (SELECT 1 AS n)"]
    assert_each_has_the_catalog_read(watch(make_database(logged)), statements)


def assert_each_has_the_catalog_read(watched: Watched, statements: list[str]) -> None:
    with watched.connect() as client:
        for statement in statements:
            assert route_of(client, statement) == ("primary", "unreadable"), statement[:50]
            assert watched.new_queries(1) == 1, statement[:50]
