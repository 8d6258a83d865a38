"""schema_change_wait: a statement that waits for a strong lock lets the table's other users pass, and nothing else changes."""

import contextlib
import random
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support import comparison, drivers, frontend, processes
from support.balancer import PgBalancer
from support.comparison import kinds, query, say
from support.inspection import ctl
from support.paths import postgres_program
from support.raw_client import RawClient, cancel, connected
from support.waiting import await_catalog, await_condition

pytestmark = pytest.mark.pooler_only

SETUP = """CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1);
           CREATE TABLE others (id int); INSERT INTO others VALUES (1); CREATE SEQUENCE runs"""
ALTER = "ALTER TABLE items ADD note text"
WAITING = "waiting for "
SYNC = frontend.sync()
PIN = "SELECT pg_advisory_lock(1)"
TIMEOUTS = "SELECT name, setting, source FROM pg_settings WHERE name IN ('lock_timeout', 'statement_timeout') ORDER BY 1"


class Scene:
    """A database with the tables of SETUP, seen directly."""

    def __init__(self, server, dbname: str, owner: str = "app"):
        self.server, self.dbname = server, dbname
        self.run(SETUP, owner)
        self._log_began = len(server.log_text())

    def run(self, sql: str, user: str = "postgres") -> list[tuple]:
        return self.server.query(sql, dbname=self.dbname, user=user)

    @contextlib.contextmanager
    def reader(self, sql: str = "SELECT FROM items"):
        """An open transaction of another role that has run `sql`."""
        with connected(self.server, self.dbname, "postgres") as client:
            client.rows(f"BEGIN; {sql}")
            yield client

    def log_lines(self) -> list[str]:
        return [line for line in self.server.log_text()[self._log_began :].splitlines() if f"@{self.dbname}/" in line]

    def logged(self, text: str) -> int:
        return sum(text in line for line in self.log_lines())

    def timeouts(self) -> int:
        return self.logged("canceling statement due to lock timeout")

    def await_lock_wait(self, longer_than: str = "0") -> None:
        waits = f"""SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'
                    AND clock_timestamp() - query_start > '{longer_than}'"""
        await_condition(lambda: self.run(waits), what="a statement waits for a lock")

    def await_plain_wait(self) -> None:
        """Until a statement has waited for longer than a first attempt."""
        self.await_lock_wait("300 ms")

    def has_column(self) -> bool:
        return bool(self.run("SELECT 1 FROM pg_attribute WHERE attrelid = 'items'::regclass AND attname = 'note'"))


@pytest.fixture
def scene(cluster, dbname):
    return Scene(cluster.primary, dbname)


def is_our_notice(message) -> bool:
    return message.kind == b"N" and message.fields["M"].startswith(WAITING)


def await_notice(client: RawClient, naming: RawClient | str = "") -> list:
    """Reads up to the NOTICE that names this client's process, or has this text. Returns the other messages."""
    wanted = naming if isinstance(naming, str) else f"process {naming.key[0]}"
    others = []
    while not (is_our_notice(message := client.receive()) and wanted in message.fields["M"]):
        others += [] if is_our_notice(message) else [message]
    return others


def answer(client: RawClient) -> list:
    return [message for message in client.receive_ready() if not is_our_notice(message)]


def outcome(client: RawClient) -> tuple[str, str]:
    """The last command tag or the SQLSTATE, and the transaction status."""
    *_, last, ready = answer(client)
    return last.sqlstate if last.kind == b"E" else last.tag, ready.status


# The same replies as from PostgreSQL

BEGIN = query("BEGIN")
BEGINS_ATTEMPT = "'epoch', pg_catalog.current_setting('deadlock_timeout')"
AFTERWARDS = [query("SHOW lock_timeout"), query("RELEASE _pgb_schema_change"), query("COMMIT"), query(TIMEOUTS), query("TABLE items")]
# The steps before the statement that waits, and that statement's step.
CONVERSATIONS = {
    "a Query": [query(ALTER)],
    "a Query in a transaction": [BEGIN, query(ALTER)],
    "after a write to a new table": [BEGIN, query("CREATE TABLE made (id int)"), query("DELETE FROM made"), query(ALTER)],
    "after an index on a new table": [
        BEGIN,
        query("CREATE TABLE made (id serial PRIMARY KEY, note text DEFAULT 'a')"),
        query("CREATE INDEX ON made (note)"),
        query("ALTER TABLE made ADD UNIQUE (note)"),
        query("COMMENT ON COLUMN made.note IS 'a'"),
        query(ALTER),
    ],
    "after a DROP that finds nothing": [BEGIN, query("DROP TABLE IF EXISTS missing"), query(ALTER)],
    "after a look at the catalog": [BEGIN, query("SELECT FROM information_schema.columns LIMIT 1"), query(ALTER)],
    "in a transaction with the session's advisory lock": [query(PIN), BEGIN, query("CREATE TABLE made ()"), query(ALTER)],
    "with a session's lock that the transaction has taken": [BEGIN, query(PIN), query(ALTER)],
    "after the tool's own write": [query("CREATE TABLE migrations (id int)"), BEGIN, query("DELETE FROM migrations"), query(ALTER)],
    "under the client's savepoint": [BEGIN, query("SAVEPOINT own"), query(ALTER)],
    "pinned": [query(PIN), query(ALTER)],
    "with the session's own zero": [query("SET lock_timeout = 0"), query(ALTER)],
    "beside a temporary table": [query("CREATE TEMP TABLE scratch ()"), query(f"DROP TABLE scratch; {ALTER}")],
    "several statements with notices": [query(f"DROP TABLE IF EXISTS missing; CREATE TABLE made (); {ALTER}")],
    "after SET CONSTRAINTS": [BEGIN, query(f"SET CONSTRAINTS ALL IMMEDIATE; {ALTER}")],
    "a file with a new enum": [query(f"CREATE TYPE mood AS ENUM ('sad'); {ALTER}")],
    "the first statement of a file": [query(f"{ALTER}; CREATE INDEX ON items (note); SHOW lock_timeout; DROP TABLE IF EXISTS missing")],
    "the same in a transaction": [BEGIN, query(f"{ALTER}; UPDATE items SET note = current_setting('lock_timeout') RETURNING *")],
    "an error later in a file": [query(f"{ALTER}; /* é */ UPDATE items SET missing = 1")],
    "an error after the wait": [query("ALTER TABLE items ADD id int")],
    "an error in a transaction": [BEGIN, query("ALTER TABLE items ADD id int")],
    "a batch": [say(frontend.extended(ALTER), SYNC)],
    "a batch with Flush": [say(frontend.extended(ALTER), frontend.flush(), SYNC)],
    "a batch in a transaction": [BEGIN, say(frontend.extended(ALTER), SYNC)],
    "a batch with its BEGIN": [say(frontend.extended("BEGIN"), frontend.extended(ALTER, statement="s"), SYNC)],
    "a batch with an error": [BEGIN, say(frontend.extended("ALTER TABLE items ADD id int"), SYNC)],
    "a named portal, as Liquibase": [BEGIN, say(frontend.extended(ALTER, portal="C_1"), SYNC)],
    "Close before Sync, as Ecto": [
        BEGIN,
        say(frontend.parse("", ALTER), frontend.describe_statement(), frontend.flush(), until="n"),
        say(frontend.bind(), frontend.execute(), frontend.close_statement(), SYNC),
    ],
    "Close of a named statement": [say(frontend.extended(ALTER, statement="s"), frontend.close_statement("s"), SYNC)],
    "prepared before": [
        say(frontend.parse("s", ALTER), frontend.describe_statement("s"), SYNC),
        say(frontend.bind("", "s"), frontend.execute(), SYNC),
    ],
    "described before its Bind": [
        say(frontend.parse("", ALTER), frontend.describe_statement(), frontend.flush(), until="n"),
        say(frontend.bind(), frontend.execute(), SYNC),
    ],
}


@pytest.mark.since_postgres(17)
@pytest.mark.parametrize("with_create, with_alter", [(ALTER, ""), ("", ALTER)])
def test_a_transaction_can_use_a_value_that_it_has_added_to_its_new_enum(target, scene, raw, with_create, with_alter):
    client = raw(target)
    for sql in "BEGIN", f"{with_create}; CREATE TYPE mood AS ENUM ('sad')", f"{with_alter}; ALTER TYPE mood ADD VALUE 'glad'":
        client.rows(sql)
    assert client.value("SELECT 'glad'::mood") == "glad"


@pytest.mark.parametrize("name", CONVERSATIONS)
def test_readers_pass_and_the_client_gets_postgresqls_replies(target, cluster, scene, raw, name):
    *before, waiting = CONVERSATIONS[name]
    steps = [*before, waiting, *AFTERWARDS]
    with cluster.database(f"{scene.dbname}_direct") as direct:
        cluster.primary.query(SETUP, dbname=direct, user="app")
        expected = comparison.hold(cluster.primary, direct, steps)
    client, got = raw(target), []

    def take(step):
        client.send(step.data)
        got.append(client.receive_until(step.until.encode()))

    for step in before:
        take(step)
    with scene.reader() as reader:
        client.send(waiting.data)
        early = await_notice(client, reader)
        assert raw(target).value("SELECT count(*) FROM items") == "1"
    got.append(early + answer(client))
    for step in AFTERWARDS:
        take(step)
    comparison.assert_same(steps, got, expected)


def test_a_zero_that_overrides_the_roles_lock_timeout_stays(target, scene, raw):
    scene.run(f"ALTER DATABASE {scene.dbname} SET lock_timeout = '1min'")
    client = raw(target)
    for sql in PIN, "DO $$ BEGIN SET lock_timeout = 0; END $$", ALTER:
        client.rows(sql)
    assert client.value("SHOW lock_timeout") == "0"


def test_requests_behind_the_statement_keep_their_order(balancer, scene, raw):
    client = raw(balancer)
    with scene.reader() as reader:
        client.send(*map(frontend.query, ["BEGIN", "CREATE TABLE made AS SELECT", ALTER, "UPDATE items SET note = 'x'", "COMMIT"]))
        assert kinds(await_notice(client, reader)) == "CZCZ"
    assert [outcome(client) for _ in range(3)] == [("ALTER TABLE", "T"), ("UPDATE 1", "T"), ("COMMIT", "I")]
    assert scene.run("SELECT count(*) FROM made") == [(1,)]


def test_a_batch_with_earlier_work_stays_one_transaction(same, balancer):
    batch = say(frontend.extended("INSERT INTO others VALUES (2)"), frontend.extended("ALTER TABLE items ADD id int"), SYNC)
    same(balancer, batch, query("TABLE others"), setup=SETUP)


def test_a_suspended_portal_outlives_a_schema_change(same, balancer):
    suspends = say(frontend.parse("", "SELECT generate_series(1, 3)"), frontend.bind(), frontend.execute("", 1), SYNC)
    change = say(frontend.extended(ALTER, statement="s", portal="p"), SYNC)
    assert kinds(same(balancer, BEGIN, suspends, change, say(frontend.execute(), SYNC), setup=SETUP)[-1]) == "DDCZ"


def test_lock_takes_no_snapshot(balancer, scene, raw):
    client = raw(balancer)
    client.rows("BEGIN ISOLATION LEVEL REPEATABLE READ")
    with scene.reader("INSERT INTO items VALUES (2)") as writer:
        client.send(frontend.query("LOCK items IN SHARE MODE"))
        scene.await_lock_wait()
        writer.rows("COMMIT")
    assert outcome(client) == ("LOCK TABLE", "T")
    assert client.value("SELECT count(*) FROM items") == "2"


def test_an_error_releases_the_transactions_earlier_locks(balancer, scene, raw):
    client = raw(balancer)
    client.rows("CREATE TABLE migrations ()")
    client.rows("BEGIN; SELECT FROM migrations")
    assert kinds(client.query("ALTER TABLE items ADD id int")) == "EZ"
    assert scene.run("SELECT mode FROM pg_locks WHERE relation = 'migrations'::regclass") == []


@pytest.mark.parametrize("first", [[BEGIN], [BEGIN, query("SELECT")], []], ids=["deferred BEGIN", "in a block", "alone"])
def test_a_schema_change_whose_parse_fails_gives_one_error(same, balancer, first):
    refused = say(frontend.parse("", ALTER, [0xFFFFFFF]), frontend.bind(values=[b"1"]), frontend.execute(), SYNC)
    invalid = say(frontend.parse("", ALTER.encode() + b" DEFAULT '\xff'"), frontend.bind(), frontend.execute(), SYNC)
    for step in refused, invalid:
        assert kinds(same(balancer, *first, step, *AFTERWARDS, setup=SETUP)[len(first)]).endswith("EZ")


@pytest.mark.parametrize("request_", [frontend.query(ALTER), frontend.extended(ALTER) + SYNC], ids=["Query", "batch"])
def test_a_schema_change_is_not_run_if_the_server_refuses_its_deferred_begin(make_bouncer, pair, request_):
    """The database's server is in recovery."""
    entry = f"standby = host=127.0.0.1 port={pair.standbys[0].port} dbname=postgres"
    environment = {"PGBALANCER_CONF_SCHEMA_CHANGE_WAIT": "100", "PGBALANCER_CONF_LAZY_BEGIN": "on"}
    bouncer = make_bouncer(entry, pool_mode="transaction", environment=environment)
    with connected(bouncer, "standby") as client:
        client.rows("BEGIN ISOLATION LEVEL SERIALIZABLE")
        client.send(request_)
        assert [message.sqlstate for message in client.receive_ready() if message.kind == b"E"] == ["0A000"]
        client.rows("ROLLBACK")
        assert client.value("SHOW lock_timeout") == "0"


def test_copy_freeze_follows_truncate(same, balancer):
    copy = say(frontend.query("COPY items FROM STDIN (FREEZE)"), frontend.copy_data(b"5\n"), frontend.copy_done())
    replies = same(balancer, BEGIN, query("TRUNCATE items"), copy, query("COMMIT"), setup=SETUP)
    assert kinds(replies[2]) == "GCZ"


# Drivers


def by_psql(target, dbname, in_transaction):
    single = ["--single-transaction"] if in_transaction else []
    subprocess.run([postgres_program("psql"), "-X", *single, "-c", ALTER, target.conninfo(dbname=dbname)], check=True, timeout=60)


def by_psycopg(target, dbname, in_transaction):
    with target.connect(dbname=dbname, autocommit=not in_transaction) as connection:
        connection.execute(ALTER, prepare=True)


def by_pgjdbc(target, dbname, in_transaction):
    url = f"jdbc:postgresql://{target.host}:{target.port}/{dbname}?user=app"
    drivers.run_java(Path(__file__).parent / "java" / "Migration.java", url, str(not in_transaction), ALTER)


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("migrate", [by_psql, by_psycopg, pytest.param(by_pgjdbc, marks=pytest.mark.long)])
def test_a_drivers_statement_steps_back(balancer, scene, migrate, in_transaction):
    if migrate is by_pgjdbc and (missing := drivers.why_missing("jdbc")):
        pytest.skip(missing)
    with ThreadPoolExecutor() as threads:
        with scene.reader():
            migration = threads.submit(migrate, balancer, scene.dbname, in_transaction)
            await_condition(scene.timeouts, 30)
        migration.result()
    assert scene.has_column()


# When the next attempt begins


def test_the_statement_is_not_repeated_while_its_blocker_runs(balancer, scene, raw):
    """Also if the connections that watch the blocker are replaced meanwhile."""
    watching = "SELECT DISTINCT virtualtransaction"
    connections = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND usename = 'app'"
    scene.run(f"ALTER DATABASE {scene.dbname} SET log_statement = 'all'")
    client = raw(balancer)
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        attempts = scene.logged(ALTER)
        former = set(scene.run(connections))
        scene.run(f"ALTER DATABASE {scene.dbname} SET work_mem = '5MB'")
        await_condition(lambda: not former & set(scene.run(connections)), what="the connections are replaced")
        questions = scene.logged(watching)
        await_condition(lambda: scene.logged(watching) >= max(12, questions + 3))
        assert scene.logged(ALTER) == attempts
    assert outcome(client) == ("ALTER TABLE", "I")
    assert scene.logged(ALTER) == attempts + 1


def test_attempts_grow_if_the_table_is_never_free(balancer, scene, raw):
    client = raw(balancer)
    with scene.reader() as first:
        client.send(frontend.query(ALTER))
        await_notice(client, first)
        with scene.reader() as second:
            first.rows("COMMIT")
            await_notice(client, second)
            second.rows("SELECT pg_sleep(1)")
            with scene.reader():
                timeouts = scene.timeouts()
                second.rows("COMMIT")
                scene.await_plain_wait()
    assert outcome(client) == ("ALTER TABLE", "I")
    assert scene.timeouts() == timeouts


def test_a_prepared_transaction_is_awaited(balancer, scene, raw):
    client = raw(balancer)
    with scene.reader(f"SELECT FROM items; PREPARE TRANSACTION '{scene.dbname}'") as reader:
        try:
            client.send(frontend.query(ALTER))
            await_notice(client, "a prepared transaction")
        finally:
            reader.rows(f"COMMIT PREPARED '{scene.dbname}'")
    assert outcome(client) == ("ALTER TABLE", "I")


@pytest.mark.long
def test_autovacuum_is_cancelled_as_on_a_direct_connection(pair, session_directory):
    pair.primary.set(autovacuum="on", autovacuum_naptime=1)
    pair.primary.reload()
    with pair.database("vacuumed") as dbname, contextlib.ExitStack() as stack:
        scene = Scene(pair.primary, dbname)
        scene.run("""ALTER TABLE items SET (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
                     INSERT INTO items SELECT generate_series(2, 100000)""")
        await_condition(lambda: scene.run("SELECT 1 FROM pg_stat_activity WHERE query LIKE 'autovacuum: %items'"), 30)
        balancer = PgBalancer(session_directory, pair)
        stack.callback(balancer.stop)
        client = stack.enter_context(connected(balancer, dbname))
        client.send(frontend.query(ALTER))
        assert outcome(client) == ("ALTER TABLE", "I")
        assert scene.timeouts() > 0 and "canceling autovacuum task" in pair.primary.log_text()


def test_the_only_connection_serves_others_between_attempts(single_server_balancer, scene, raw):
    client, other = raw(single_server_balancer), raw(single_server_balancer)
    before = other.rows(TIMEOUTS)
    with scene.reader():
        client.send(frontend.query(ALTER))
        await_notice(client, "another transaction")
        assert other.rows(TIMEOUTS) == before
        assert other.value("SELECT count(*) FROM items") == "1"
    assert outcome(client) == ("ALTER TABLE", "I")
    assert other.rows(TIMEOUTS) == before


@pytest.mark.parametrize(
    "hidden, first, steps_back",
    [("pg_locks", "SELECT", True), *((hidden, "BEGIN", False) for hidden in ("pg_locks", "pg_event_trigger", "FUNCTION pg_sleep"))],
)
def test_a_role_that_may_not_read_a_catalog_gets_its_lock(balancer, scene, raw, hidden, first, steps_back):
    scene.run(f"REVOKE ALL ON {hidden} FROM PUBLIC")
    client = raw(balancer)
    client.rows(first)
    with scene.reader():
        client.send(frontend.query(ALTER))
        await_notice(client, "another transaction") if steps_back else scene.await_plain_wait()
    assert outcome(client) == ("ALTER TABLE", "T" if first == "BEGIN" else "I")


def test_client_min_messages_hides_the_notice(balancer, scene, raw):
    client = raw(balancer, client_min_messages="warning")
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_condition(lambda: f"schema change is waiting for process {reader.key[0]}" in balancer.log_text())
    assert kinds(client.receive_ready()) == "CZ"


def test_attempts_grow_if_some_partition_is_always_in_use(balancer, scene, raw):
    parts = [f"part{n}" for n in range(4)]
    scene.run("CREATE TABLE whole (id int) PARTITION BY LIST (id)", "app")
    for n, part in enumerate(parts):
        scene.run(f"CREATE TABLE {part} PARTITION OF whole FOR VALUES IN ({n})", "app")
    client = raw(balancer)
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(scene.reader(f"SELECT FROM {part}")) for part in parts]
        client.send(frontend.query("ALTER TABLE whole ADD note text"))
        for reader in readers[:3]:
            await_notice(client, reader)
            reader.rows("SELECT pg_sleep(1); COMMIT" if reader is readers[2] else "COMMIT")
        scene.await_plain_wait()
    assert outcome(client) == ("ALTER TABLE", "I")


def test_a_pause_ends_soon_after_the_blocker_of_a_transaction_has_left(make_balancer, scene, raw):
    """No connection may watch the blocker during the pause, so short attempts follow each other."""
    balancer = make_balancer(admin_users="postgres")
    client, console = raw(balancer), raw(balancer, "pgbouncer", user="postgres")
    with scene.reader() as reader:
        client.send(*map(frontend.query, ["BEGIN", ALTER, "COMMIT"]))
        await_notice(client, reader)
        console.send(frontend.query("PAUSE"))
        await_condition(lambda: scene.timeouts() >= 10)
    assert [outcome(client), outcome(client), outcome(console)[0]] == [("ALTER TABLE", "T"), ("COMMIT", "I"), "PAUSE"]


# Deadlocks


def test_a_deadlock_with_the_blocker_is_detected(balancer, scene, raw):
    client = raw(balancer)
    client.rows("CREATE TABLE migrations ()")
    client.rows("BEGIN; SELECT FROM migrations")
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        reader.send(frontend.query("LOCK migrations"))
        assert [outcome(reader)[0], outcome(client)[0]] in (["40P01", "ALTER TABLE"], ["LOCK TABLE", "40P01"])


def test_a_deadlock_between_two_schema_changes_is_detected(balancer, scene, raw):
    clients = [raw(balancer, timeout=40), raw(balancer, timeout=40)]
    for client in clients:
        client.rows("BEGIN; SELECT FROM items")
    clients[0].send(frontend.query(ALTER))
    scene.await_lock_wait()
    clients[1].send(frontend.query(ALTER))
    assert sorted(map(outcome, clients)) == [("40P01", "E"), ("ALTER TABLE", "T")]


def test_a_second_migration_that_waits_for_the_advisory_lock_is_no_deadlock(balancer, scene, raw):
    scene.run(f"ALTER DATABASE {scene.dbname} SET log_statement = 'all'")
    client, second = raw(balancer), raw(scene.server)
    client.rows(PIN)
    second.send(frontend.query(PIN))
    scene.await_lock_wait()
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        await_condition(lambda: scene.logged("SELECT DISTINCT virtualtransaction") >= 3)
        assert raw(balancer).value("SELECT count(*) FROM items") == "1"
    assert outcome(client) == ("ALTER TABLE", "I")


# What ends the attempts

PLACES = {"alone": ("SELECT", "I"), "pinned": (PIN, "I"), "in a transaction": ("BEGIN", "E")}
REQUESTS = {"Query": frontend.query(ALTER), "batch": frontend.extended(ALTER) + SYNC}


@pytest.mark.parametrize("protocol", REQUESTS)
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("by", ["user request", "statement timeout"])
def test_a_cancel_or_statement_timeout_ends_the_wait(balancer, scene, raw, by, place, protocol):
    client = raw(balancer, statement_timeout="700" if by == "statement timeout" else "0")
    before = client.rows(TIMEOUTS)
    first, status = PLACES[place]
    client.rows(first)
    with scene.reader() as reader:
        client.send(REQUESTS[protocol])
        if by == "user request":
            await_notice(client, reader)
            cancel(balancer, client.key)
        *_, error, ready = answer(client)
    assert (error.sqlstate, error.fields["M"], ready.status) == ("57014", f"canceling statement due to {by}", status)
    client.query("COMMIT")
    assert client.rows(TIMEOUTS) == before
    assert not scene.has_column()


@pytest.mark.parametrize("place", ["pinned", "in a transaction"])
def test_pg_cancel_backend_at_the_server_ends_the_attempts(balancer, scene, raw, place):
    client = raw(balancer)
    first, status = PLACES[place]
    client.rows(first)
    pid = client.value("SELECT pg_backend_pid()")
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        # A server process ignores the signal in the microseconds between two queries.
        await_condition(lambda: scene.run(f"SELECT pg_cancel_backend({pid})") and not client.is_silent(0.5))
        assert outcome(client) == ("57014", status)
    assert not scene.has_column()


def test_a_cancel_that_arrives_before_the_server_has_read_the_parse_ends_the_attempts(make_balancer, scene, raw):
    balancer = make_balancer(num_init_children=1, max_pool=1, admin_users="postgres")
    client, console = raw(balancer), raw(balancer, "pgbouncer", user="postgres")
    pid = int(client.value("SELECT pg_backend_pid() FROM items"))
    with scene.reader():
        ctl(balancer, "pause")
        client.send(REQUESTS["batch"])
        await_condition(lambda: b"waiting" in [value for row in console.rows("SHOW CLIENTS") for value in row])
        with processes.stopped(pid):
            ctl(balancer, "resume")
            cancel(balancer, client.key)
        assert outcome(client) == ("57014", "I")


def test_a_cancel_is_remembered_while_the_server_does_not_read_the_parse(make_balancer, proxy, scene, raw):
    """The server process ignores the request, and also the one that pgbalancer repeats."""
    balancer = make_balancer(backends=proxy.backends)
    client = raw(balancer)
    client.rows(PIN)
    proxy.release()  # the proxy only watches
    with scene.reader():
        with processes.stopped(int(client.value("SELECT pg_backend_pid() FROM items"))):
            proxy.hold(ALTER.encode())
            client.send(REQUESTS["batch"])
            proxy.await_held()
            cancel(balancer, client.key)
            proxy.hold(frontend.cancel_request(0, b"")[4:8])
            proxy.await_held()
        assert outcome(client) == ("57014", "I")


def test_a_cancel_ends_a_running_attempt(make_balancer, scene, raw):
    balancer = make_balancer(schema_change_wait="1min", num_init_children=1, max_pool=1)
    client = raw(balancer)
    with scene.reader():
        client.send(frontend.query(ALTER))
        scene.await_lock_wait()
        cancel(balancer, client.key)
        assert outcome(client) == ("57014", "I")
    assert client.value("SHOW lock_timeout") == "0"


def test_query_timeout_ends_the_wait(make_balancer, scene, raw):
    client = raw(make_balancer(query_timeout="700ms"))
    with scene.reader():
        client.send(frontend.query(ALTER))
        assert client.receive_to_end()[-1].fields["M"] == "terminating connection due to query_timeout"


@pytest.mark.parametrize("place", PLACES)
def test_a_disconnect_ends_the_attempts(module_balancer, scene, raw, place):
    balancer = module_balancer(admin_users="postgres")
    client, console = raw(balancer), raw(balancer, "pgbouncer", user="postgres")
    client.rows(PLACES[place][0])
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        client.close()
        await_condition(lambda: not any(scene.dbname.encode() in row for row in console.rows("SHOW CLIENTS")))
    assert not scene.has_column()
    assert raw(balancer).value("SHOW lock_timeout") == "0"


def test_the_servers_limit_on_idle_transactions_does_not_end_the_wait(balancer, scene, raw):
    client = raw(balancer, idle_in_transaction_session_timeout="1s")
    with scene.reader() as reader:
        client.send(frontend.query("BEGIN"), frontend.query(ALTER), frontend.query("COMMIT"))
        await_notice(client, reader)
        reader.rows("SELECT pg_sleep(1.5)")
    assert [outcome(client), outcome(client)] == [("ALTER TABLE", "T"), ("COMMIT", "I")]


def test_a_transaction_that_is_lost_between_attempts_is_not_replayed(balancer, scene, raw):
    client = raw(balancer)
    pid = client.value("BEGIN; CREATE TABLE made (); SELECT pg_backend_pid()")
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        scene.run(f"SELECT pg_terminate_backend({pid})")
        assert outcome(client) == ("40001", "E")
    assert client.query("COMMIT")[0].tag == "ROLLBACK"
    assert not scene.has_column()


def test_pause_does_not_wait_for_a_statement_between_attempts(make_balancer, scene, raw):
    balancer = make_balancer(admin_users="postgres")
    client, console = raw(balancer), raw(balancer, "pgbouncer", user="postgres")
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        console.rows("PAUSE")
    await_condition(lambda: b"waiting" in [value for row in console.rows("SHOW CLIENTS") for value in row])
    assert not scene.has_column()
    console.rows("RESUME")
    assert outcome(client) == ("ALTER TABLE", "I")


def test_a_statement_between_attempts_runs_on_the_new_primary_after_a_failover(moving, guard):
    scene = Scene(moving.primary, "postgres", owner="postgres")
    moving.await_replay()
    with connected(guard(), "postgres", "postgres", timeout=60) as client, scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
        moving.primary.kill()
        assert outcome(client) == ("ALTER TABLE", "I")
        assert client.rows("TABLE items") == [[b"1", None]]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 21))])
def test_each_of_many_concurrent_changes_happens_once_or_reports_its_error(make_balancer, scene, seed):
    """Clients compete for one table and few connections. Some of them cancel, time out or disconnect."""
    balancer = make_balancer(schema_change_wait="5ms", max_pool=3)
    workers, done = balancer.worker_pids(), threading.Event()

    def read():
        with connected(balancer, scene.dbname, timeout=60) as client:
            while not done.is_set():
                assert client.rows("SELECT current_setting('lock_timeout'), pg_sleep(0.02) FROM items")[0][0] == b"0"

    def change(rng: random.Random, column: str) -> bool | None:
        """Whether the column was added; None if the client cannot know."""
        trouble, in_transaction = rng.choice(["", "", "cancel", "timeout", "disconnect"]), rng.random() < 0.5
        sql = f"ALTER TABLE items ADD {column} int"
        with connected(balancer, scene.dbname, timeout=60) as client:
            client.rows(rng.choice(["SELECT", "SELECT pg_advisory_lock_shared(1)"]))
            if in_transaction:
                client.rows("BEGIN")
            if trouble == "timeout" and in_transaction:
                client.rows("SET LOCAL statement_timeout = 150")
            client.send(rng.choice([frontend.query(sql), frontend.extended(sql) + SYNC]))
            if trouble in ("cancel", "disconnect") and client.is_silent(rng.uniform(0.001, 0.04)):
                if trouble == "disconnect":
                    return False if in_transaction else None
                cancel(balancer, client.key)
            result = outcome(client)[0]
            assert result == "ALTER TABLE" or (result == "57014" and trouble)
            if in_transaction:
                assert client.query("COMMIT")[0].tag == ("COMMIT" if result == "ALTER TABLE" else "ROLLBACK")
            assert client.value("SHOW lock_timeout") == "0"
            return result == "ALTER TABLE"

    with ThreadPoolExecutor(7) as threads:
        readers = [threads.submit(read) for _ in range(3)]
        changes = {f"c{n}": threads.submit(change, random.Random(f"{seed} {n}"), f"c{n}") for n in range(40)}
        try:
            added = {column: future.result() for column, future in changes.items()}
        finally:
            done.set()
        for reader in readers:
            reader.result()
    columns = {name for (name,) in scene.run("SELECT attname FROM pg_attribute WHERE attrelid = 'items'::regclass")}
    assert [column for column, told in added.items() if told not in (None, column in columns)] == []
    assert scene.timeouts() > 0 and balancer.worker_pids() == workers


# What waits as in PostgreSQL

EVENT_TRIGGER = """CREATE FUNCTION count_run() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('runs'); END $$;
                   CREATE EVENT TRIGGER counted ON {} EXECUTE FUNCTION count_run()"""
CATCHING_INDEX = """CREATE FUNCTION safe(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
                    $$ BEGIN RETURN $1; EXCEPTION {} WHEN OTHERS THEN RETURN 0; END $$;
                    CREATE FUNCTION caller(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT public.safe($1)';
                    CREATE INDEX ON items ({}(id))"""
# The superuser's SQL, the client's earlier statements, and the statement.
LEFT_ALONE = {
    "the session's lock_timeout": ("", ["SET lock_timeout = '1min'"], ALTER),
    "the transaction's lock_timeout": ("", ["BEGIN", "SET LOCAL lock_timeout = '1min'"], ALTER),
    "the role's lock_timeout": ("ALTER ROLE app IN DATABASE {dbname} SET lock_timeout = '1min'", [], ALTER),
    "the session's statement_timeout": ("", ["SET statement_timeout = '1min'"], ALTER),
    "a later statement of the transaction": ("", ["BEGIN", "ALTER TABLE others ADD note text"], ALTER),
    "after a write": ("", ["BEGIN", "UPDATE others SET id = 2"], ALTER),
    "with one snapshot for the transaction": ("", ["BEGIN ISOLATION LEVEL REPEATABLE READ"], ALTER),
    "an index's function that could catch the timeout": (CATCHING_INDEX.format("", "safe"), [], ALTER),
    "an index's function that calls such a function": (CATCHING_INDEX.format("", "caller"), [], ALTER),
    "a comment in that function's handler": (CATCHING_INDEX.format("/* any */", "safe"), [], ALTER),
    "after a read": ("", ["BEGIN", "SELECT FROM items"], ALTER),
    "after ALTER SEQUENCE": ("", ["BEGIN", "ALTER SEQUENCE runs RESTART"], ALTER),
    "after DDL in a block": ("", ["BEGIN", "DO $$ BEGIN ALTER TABLE others ADD note text; END $$"], ALTER),
    "after a DROP": ("", ["BEGIN", "DROP TABLE IF EXISTS others"], ALTER),
    "after a rename": ("", ["BEGIN", "ALTER TABLE others RENAME TO made"], ALTER),
    "after the transaction's advisory lock": ("", [PIN, "BEGIN", "SELECT pg_advisory_xact_lock(2)"], ALTER),
    "after a write to a table with a tool's word": ("", ["CREATE TABLE immigrations ()", "BEGIN", "DELETE FROM immigrations"], ALTER),
    "a later statement of a file": ("", [], f"ALTER TABLE others ALTER id TYPE bigint; {ALTER}"),
    "LOCK": ("", ["BEGIN"], "LOCK items"),
    "TRUNCATE": ("", [], "TRUNCATE items"),
    "LOCK after a row lock": ("", ["BEGIN", "SELECT FROM others FOR SHARE"], "LOCK items"),
    "CONCURRENTLY": ("", [], "CREATE INDEX CONCURRENTLY ON items (id)"),
    "code before the lock": ("", [], f"SELECT nextval('runs'); {ALTER}"),
    "an event trigger before the lock": (EVENT_TRIGGER.format("ddl_command_start"), [], ALTER),
    "an event trigger's setval": (EVENT_TRIGGER.format("ddl_command_end").replace("nextval('runs'", "setval('runs', 1"), [], ALTER),
    "an event trigger between two statements": (EVENT_TRIGGER.format("ddl_command_end"), [], f"CREATE TABLE made (); {ALTER}"),
}


@pytest.mark.parametrize("name", LEFT_ALONE)
def test_a_statement_waits_as_in_postgresql(balancer, scene, raw, name):
    setup, earlier, statement = LEFT_ALONE[name]
    scene.run(setup.replace("{dbname}", scene.dbname))
    client = raw(balancer)
    for sql in earlier:
        client.rows(sql)
    with scene.reader("INSERT INTO items VALUES (2)"):
        client.send(frontend.query(statement))
        scene.await_plain_wait()
    assert not {"E", "N"} & set(kinds(client.receive_ready()))
    assert scene.timeouts() == 0


@pytest.mark.parametrize("statement", ["LOCK items NOWAIT", ALTER])
def test_the_clients_own_limit_gives_its_error(balancer, scene, raw, statement):
    client = raw(balancer, **({} if "NOWAIT" in statement else {"lock_timeout": "20"}))
    client.rows("BEGIN")
    with scene.reader():
        client.send(frontend.query(statement))
        assert outcome(client) == ("55P03", "E")


def test_a_trigger_waits_for_its_lock_without_a_timeout(balancer, scene, raw):
    scene.run("""CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE others SET id = id + 1; RETURN NULL; END $$;
                 CREATE TRIGGER touched AFTER TRUNCATE ON items EXECUTE FUNCTION touch()""")
    client = raw(balancer)
    with scene.reader("SELECT FROM others FOR UPDATE"):
        client.send(frontend.query("TRUNCATE items"))
        scene.await_plain_wait()
    assert outcome(client) == ("TRUNCATE TABLE", "I")
    assert (scene.timeouts(), scene.run("TABLE others")) == (0, [(2,)])


def test_lock_and_truncate_cost_no_query_of_pgbalancer(balancer, scene, raw):
    scene.run(f"ALTER DATABASE {scene.dbname} SET log_statement = 'all'")
    client = raw(balancer)
    for sql in "TRUNCATE items", "BEGIN", "LOCK items", "COMMIT":
        client.rows(sql)
    assert (scene.logged("TRUNCATE items"), scene.logged("deadlock_timeout")) == (1, 0)


@pytest.mark.parametrize("begin, end", [([], []), (["BEGIN"], ["COMMIT"])], ids=["alone", "in a transaction"])
@pytest.mark.parametrize("kind", ["", "TEMP"], ids=["permanent", "temporary"])
def test_a_work_table_costs_no_planning_and_a_temporary_one_no_attempt(single_server_balancer, scene, raw, kind, begin, end):
    client = raw(single_server_balancer, user="postgres", log_min_duration_statement="0")

    def checks_after(rounds: int) -> tuple[int, int]:
        """How often the server has parsed and has run the check that begins an attempt."""
        create = f"CREATE {kind} TABLE IF NOT EXISTS work (n int)"  # so the table does not count as new
        for sql in [*begin, create, "CREATE INDEX ON work (n)", "DROP TABLE work", *end] * rounds:
            client.rows(sql)
        lines = [line for line in scene.log_lines() if BEGINS_ATTEMPT in line]
        assert not any("pg_settings" in line for line in lines)
        return tuple(sum(f" {step} " in line or " statement: " in line for line in lines) for step in ("parse", "execute"))

    parsed, run = checks_after(1)
    assert checks_after(5) == ((0, 0) if kind else (parsed, run + 10))


@pytest.mark.parametrize("is_batch", [False, True], ids=["Query", "batch"])
def test_a_first_attempt_is_ended_without_waiting_for_the_statements_answer(make_balancer, proxy, scene, raw, is_batch):
    client = raw(make_balancer(backends=proxy.backends), user="postgres", log_statement="all")
    client.rows("BEGIN")
    proxy.hold(frontend.execute("change") if is_batch else frontend.query(ALTER))
    client.send(frontend.extended(ALTER, portal="change") + SYNC if is_batch else frontend.query(ALTER))
    await_condition(lambda: scene.logged("RELEASE _pgb_schema_change"), what="the server has run the end of the attempt")
    assert proxy.is_holding()
    proxy.release()
    assert outcome(client) == ("ALTER TABLE", "T")


def test_only_earlier_locks_and_stored_code_cost_an_examination(single_server_balancer, scene, raw):
    client = raw(single_server_balancer, user="postgres", log_statement="all")

    def examinations_for(*script: str) -> int:
        before = scene.logged("may step back")
        for sql in script:
            client.rows(sql)
        return scene.logged("may step back") - before

    assert examinations_for("SELECT pg_advisory_lock(1)", "BEGIN", ALTER, "ROLLBACK", "ALTER TABLE items ADD a int") == 0
    assert examinations_for("BEGIN", "TABLE others", ALTER, "ROLLBACK") == 1
    scene.run("CREATE FUNCTION fits(int) RETURNS bool LANGUAGE sql AS 'SELECT true'; ALTER TABLE others ADD CHECK (fits(id))")
    assert examinations_for(ALTER) == 1


@pytest.mark.parametrize("first, status", [("SELECT", "I"), ("BEGIN", "T")])
def test_attempts_use_no_function_or_operator_of_the_sessions_search_path(balancer, scene, raw, first, status):
    scene.run("""CREATE SCHEMA own; GRANT USAGE ON SCHEMA own TO app; DO $$ DECLARE f record; BEGIN
        FOR f IN SELECT p.oid, proname, oprname, oprleft::regtype, oprright::regtype
                   FROM pg_proc p LEFT JOIN pg_operator ON oprcode = p.oid
                  WHERE proname ~ '^((text|oid|name|int4)(eq|ne|lt|ge)|float8mul|current_setting|set_config|pg_backend_pid|date_part)$' LOOP
          EXECUTE format($f$CREATE FUNCTION own.%I(%s) RETURNS %s LANGUAGE plpgsql AS 'BEGIN RAISE ''shadowed''; END'$f$,
                         f.proname, pg_get_function_arguments(f.oid), pg_get_function_result(f.oid));
          CONTINUE WHEN f.oprname IS NULL;
          EXECUTE format('CREATE OPERATOR own.%s (LEFTARG = %s, RIGHTARG = %s, FUNCTION = own.%I)',
                         f.oprname, f.oprleft, f.oprright, f.proname);
        END LOOP; END $$""")
    client = raw(balancer)
    for sql in "SET search_path = own, public, pg_catalog", first:
        client.rows(sql)
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader)
    assert outcome(client) == ("ALTER TABLE", status)


def test_a_script_makes_attempts_only_for_tables_that_others_may_use(single_server_balancer, scene, raw):
    client = raw(single_server_balancer, user="postgres", log_statement="all")
    await_catalog(client, "items")

    def attempts_for(*script: str) -> int:
        before = scene.logged(BEGINS_ATTEMPT)
        client.send(*map(frontend.query, script))  # at once, so that the script does not pause
        assert [outcome(client)[1] for _ in script] == ["I"] * len(script)
        return scene.logged(BEGINS_ATTEMPT) - before

    restore = ["CREATE TABLE public.a (id int)", "CREATE SEQUENCE public.s", "ALTER TABLE public.s OWNER TO app"]
    restore += ["ALTER TABLE ONLY public.a ADD PRIMARY KEY (id)", "CREATE TABLE b (a int REFERENCES public.a)", "CREATE INDEX ON b (a)"]
    assert attempts_for(*restore) == 0
    assert attempts_for("CREATE TABLE c (id int PRIMARY KEY)", "ALTER TABLE items ADD c int REFERENCES c", "ALTER TABLE c ADD n int") == 2
    assert attempts_for("CREATE TABLE d ()") == 0
    assert client.is_silent(0.5)
    assert attempts_for("ALTER TABLE d ADD n int") == 1


def test_a_transaction_makes_one_attempt_for_a_table_until_it_releases_the_lock(single_server_balancer, scene, raw):
    client = raw(single_server_balancer, user="postgres", log_statement="all")
    changes = ["ALTER TABLE items ADD n int", "CREATE INDEX ON items (n)"]
    for sql in ["BEGIN", "SAVEPOINT s", *changes, "ROLLBACK TO s", *changes, "ROLLBACK", "BEGIN", *changes, "COMMIT"]:
        client.rows(sql)
    assert scene.logged(BEGINS_ATTEMPT) == 3


@pytest.mark.parametrize("first, status", [("SELECT", "I"), ("BEGIN", "T")])
def test_a_schema_change_succeeds_after_code_has_deallocated_all_statements(single_server_balancer, scene, raw, first, status):
    client = raw(single_server_balancer)
    for sql in PIN, first, "DROP TABLE IF EXISTS missing", "DO $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$":
        client.rows(sql)
    client.send(frontend.query(ALTER))
    assert outcome(client) == ("ALTER TABLE", status)


@pytest.mark.parametrize("asked", [False, True])
def test_under_the_name_pgbouncer_it_is_off_unless_asked_for(make_bouncer, scene, raw, asked):
    client = raw(make_bouncer(environment={"PGBALANCER_CONF_SCHEMA_CHANGE_WAIT": "100"} if asked else {}))
    with scene.reader() as reader:
        client.send(frontend.query(ALTER))
        await_notice(client, reader) if asked else scene.await_plain_wait()
    assert outcome(client) == ("ALTER TABLE", "I")
    assert (scene.timeouts() > 0) == asked
