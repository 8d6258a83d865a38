"""read_your_writes = table while things happen: slow commits, failovers, deaths of workers, reloads and new nodes. Also the
other values of the parameter. The standby's replay is paused, so a read that runs there by mistake is stale.
"""

import contextlib
import itertools
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.freshness import (
    HELD, NO_FACTS, SETTINGS, Read, Sessions, answer_in,
    await_lock_wait, await_release, await_standby, catch_up, gate, pause_replay, read,
)  # fmt: skip
from support.postgres import USERS, PostgresCluster
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SCHEMA = """
CREATE TABLE orders AS SELECT 0 AS n;
CREATE TABLE resting AS SELECT 0 AS n;
CREATE TABLE events (n int);
CREATE FUNCTION count_order() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE orders SET n = n + 1; RETURN NEW; END';
CREATE FUNCTION volatile_read() RETURNS int LANGUAGE sql AS 'TABLE orders';
"""
WRITE = "UPDATE orders SET n = n + 1"
READ = "SELECT n FROM orders"
AT_REST = "SELECT n FROM resting"
NEW_TRIGGER = "CREATE TRIGGER counts AFTER INSERT ON events FOR EACH ROW EXECUTE FUNCTION count_order()"
NEW_VIEW = "CREATE VIEW young AS SELECT 1"  # unlike a trigger, it shows in a read's route whether the catalog has been reread
FIRE_TRIGGER = "INSERT INTO events VALUES (1)"
NO_USER = {"health_check_user": None, "cluster_admin_user": "postgres"}  # sr_check_user defaults to health_check_user
WITHOUT_PG_MONITOR = {"sr_check_user": "other", "sr_check_password": USERS["other"]}

_number = itertools.count(1)


def wait_at(number):
    return f"pg_advisory_xact_lock_shared({number})"


def await_facts(session, sql=AT_REST):
    await_condition(lambda: read(session, fe.query(sql)).reason != NO_FACTS, 20, "the worker has read the catalog")


class Service:
    """A pgbalancer and a database of a test's own, with a reader and a writer on different workers."""

    def __init__(self, balancer, cluster, dbname):
        self.balancer, self.dbname = balancer, dbname
        self.primary, self.standby = cluster.primary, cluster.standbys[-1]
        self.node = len(cluster.standbys)
        self.sessions = Sessions(balancer)
        self.connect()

    def connect(self):
        self.reading_worker, self.writing_worker = self.sessions.workers()
        self.reader = self.sessions.open(self.reading_worker, self.dbname)
        self.writer = self.sessions.open(self.writing_worker, self.dbname)

    def catch_up(self):
        catch_up(self.primary, self.standby, self.reader, self.node)
        with self.sessions.open(self.writing_worker, self.dbname) as neighbour:  # the writer may be busy
            for session in self.reader, neighbour:
                await_standby(session, AT_REST)

    def catch_up_and_pause(self):
        self.catch_up()
        await_release(self.reader, READ)
        pause_replay(self.standby)

    def truth(self):
        with connected(self.primary, self.dbname) as session:
            return answer_in(session.query(READ))

    def await_commit(self):
        await_condition(lambda: self.truth() != [[b"0"]], what="the primary shows the commit")

    def assert_fresh(self, session=None):
        result = read(session or self.reader, fe.query(READ))
        assert (result.answer, result.role) == (self.truth(), "primary"), result

    def assert_held_by_table(self):
        for session in self.reader, self.writer:
            assert read(session, fe.query(READ)) == Read(self.truth(), "primary", f"{HELD}: orders")
            assert read(session, fe.query(AT_REST)).role == "standby"

    def ctl(self, *words):
        done = self.balancer.command("ctl", *words)
        assert done.returncode == 0, done

    def reload(self, **changes):
        self.balancer.write_conf(**changes)
        self.ctl("reload")

    def add_standby(self):
        self.reload(backend_hostname1=self.standby.host, backend_port1=self.standby.port)

    def kill_and_start(self):
        self.balancer.kill()
        self.sessions.close()
        self.balancer.start()
        self.connect()

    def replace_writing_worker(self):
        """Kills that worker. The new writer is a session of its successor."""
        before = set(self.sessions.workers())
        os.kill(self.writing_worker, signal.SIGKILL)
        [self.writing_worker] = await_condition(lambda: set(self.sessions.workers()) - before, what="a new worker")
        self.writer = self.sessions.open(self.writing_worker, self.dbname)


@pytest.fixture
def serve(session_directory, pair):
    with contextlib.ExitStack() as stack:

        def make(cluster=pair, **settings):
            dbname = f"events{next(_number)}"
            cluster.primary.query(f"CREATE DATABASE {dbname} OWNER app")
            cluster.primary.query(SCHEMA, dbname=dbname, user="app")
            cluster.standbys[-1].query("SELECT pg_wal_replay_resume()")
            cluster.await_replay()
            balancer = PgBalancer(session_directory, cluster, **SETTINGS | settings)
            stack.callback(balancer.stop)
            service = Service(balancer, cluster, dbname)
            stack.callback(service.sessions.close)
            return service

        yield make


def test_every_kind_of_read_is_held_until_the_standby_has_replayed(serve):
    service = serve()
    reader = service.reader
    reader.ask(fe.parse("named", READ), fe.sync())
    in_block = service.sessions.open(service.reading_worker, service.dbname)
    kinds = {
        "query": [fe.query(READ)],
        "second of a query": [fe.query(f"{AT_REST}; {READ}")],
        "first of a query": [fe.query(f"{READ}; {AT_REST}")],
        "named statement": [fe.bind("", "named"), fe.execute(), fe.sync()],
        "second of a batch": [fe.extended(AT_REST), fe.bind("", "named"), fe.execute(), fe.sync()],
        "first of a batch": [fe.extended(READ), fe.extended(AT_REST), fe.sync()],
    }
    service.catch_up_and_pause()
    assert {read(reader, *messages).role for messages in kinds.values()} == {"standby"}
    in_block.rows("BEGIN")
    assert read(in_block, fe.query(READ)).role == "standby"

    service.writer.rows(WRITE)
    service.assert_held_by_table()
    service.assert_fresh(in_block)
    for kind, messages in kinds.items():
        assert [b"1"] in read(reader, *messages).answer, kind
    for first, second in (fe.query(AT_REST), fe.query(READ)), (fe.extended(AT_REST) + fe.sync(), fe.extended(READ) + fe.sync()):
        assert answer_in(reader.ask(first, second) + reader.receive_ready()) == [[b"0"], [b"1"]], "in a pipeline"
    reader.ask(fe.parse("", READ), fe.sync())
    assert read(reader, fe.bind(), fe.execute(), fe.sync()).answer == [[b"1"]], "bound in a later batch"
    reader.send(fe.parse("", READ), fe.describe_statement(), fe.flush())
    reader.receive_until(b"T")
    assert read(reader, fe.bind(), fe.execute(), fe.sync()).answer == [[b"1"]], "bound after a Flush"

    service.catch_up()
    for session in reader, service.writer:
        await_standby(session, READ)
        assert read(session, fe.query(READ)).answer == [[b"1"]]


def test_clients_of_a_pool_read_what_others_have_saved(serve):
    service = serve()
    service.catch_up()
    pairs = [[service.sessions.open(worker, service.dbname) for worker in service.sessions.workers()] for _ in range(4)]

    def save_and_read(number):
        for row in range(number * 50, number * 50 + 50):
            writer, reader = pairs[number][row % 2], pairs[number][1 - row % 2]
            writer.rows(f"INSERT INTO events VALUES ({row})")
            assert reader.value(f"SELECT count(*) FROM events WHERE n = {row}") == "1"

    service.standby.set(recovery_min_apply_delay="60ms")
    service.standby.reload()
    try:
        await_condition(lambda: service.standby.scalar("SHOW recovery_min_apply_delay") == "60ms")
        with ThreadPoolExecutor(len(pairs)) as threads:
            list(threads.map(save_and_read, range(len(pairs))))
    finally:
        service.standby.set(recovery_min_apply_delay=0)
        service.standby.reload()


SLOW_COMMITS = {
    "query": ([], fe.query(f"BEGIN; SELECT {wait_at(1)}; {WRITE}; COMMIT; SELECT {wait_at(2)}")),
    "do": ([], fe.query(f"DO $$ BEGIN PERFORM {wait_at(1)}; {WRITE}; COMMIT; PERFORM {wait_at(2)}; END $$")),
    "dynamic": ([], fe.query(f"DO $$ BEGIN PERFORM {wait_at(1)}; EXECUTE '{WRITE}' || ''; COMMIT; PERFORM {wait_at(2)}; END $$")),
    "batch": (["BEGIN", WRITE], b"".join(map(fe.extended, [f"SELECT {wait_at(1)}", "COMMIT", f"SELECT {wait_at(2)}"])) + fe.sync()),
}


@pytest.mark.parametrize("kind", SLOW_COMMITS)
def test_a_commit_counts_before_it_is_acknowledged(serve, kind):
    """The commit happens long after it was sent, and long before its answer. Others can see it at the primary in between."""
    before, messages = SLOW_COMMITS[kind]
    service = serve()
    service.catch_up()
    for sql in before:
        service.writer.rows(sql)
    with gate(service.primary, service.dbname, 2):
        with gate(service.primary, service.dbname, 1):
            service.writer.send(messages)
            await_lock_wait(service.primary, "objid = 1")
            catch_up(service.primary, service.standby, service.reader)
            pause_replay(service.standby)
        await_lock_wait(service.primary, "objid = 2")
        assert service.truth() == [[b"1"]]
        service.assert_fresh()
    service.writer.receive_ready()


@pytest.mark.parametrize("loss", ["client", "worker"])
def test_a_write_counts_that_commits_after_its_client_is_lost(serve, loss):
    service = serve(log_min_messages="debug1")
    service.catch_up()
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"{WRITE} WHERE {wait_at(1)} IS NOT NULL"))
        await_lock_wait(service.primary)
        if loss == "worker":
            service.replace_writing_worker()
        else:
            service.writer.reset()
            await_condition(lambda: "keeps running although" in service.balancer.log_text(), what="the session has ended")
        catch_up(service.primary, service.standby, service.reader, later=0.3)
        pause_replay(service.standby)
    service.await_commit()
    service.assert_fresh()
    service.catch_up()
    await_standby(service.reader, READ)


@pytest.mark.parametrize("settings", [{}, WITHOUT_PG_MONITOR], ids=["pg_monitor", "no_pg_monitor"])
def test_a_write_counts_that_outlives_its_pgbalancer(serve, settings):
    """The write has no transaction ID yet when pgbalancer starts again."""
    service = serve(**settings)
    service.catch_up()
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"SELECT {wait_at(1)}; {WRITE}; {NEW_TRIGGER}"))
        await_lock_wait(service.primary)
        service.kill_and_start()
        await_facts(service.reader)
        catch_up(service.primary, service.standby, service.reader)
        with service.sessions.open(service.reading_worker, "postgres") as elsewhere:
            await_standby(elsewhere, "SELECT 1")
        pause_replay(service.standby)
    service.await_commit()
    service.assert_fresh()
    service.catch_up_and_pause()
    service.writer.rows(FIRE_TRIGGER)
    service.assert_held_by_table()


def test_a_transaction_that_waits_for_its_client_holds_no_reads_after_a_start(serve):
    service = serve()
    with connected(service.primary, service.dbname) as other:
        other.rows(f"BEGIN; {FIRE_TRIGGER}")
        service.kill_and_start()
        service.catch_up()


@pytest.mark.parametrize("settings", [{}, WITHOUT_PG_MONITOR], ids=["pg_monitor", "no_pg_monitor"])
def test_a_client_that_is_never_idle_holds_no_reads_after_a_start(serve, settings):
    service = serve(sr_check_period="100ms", **settings)
    with connected(service.primary, service.dbname) as other:
        other.send(fe.query("SELECT pg_sleep(0.3) FROM orders") * 200)
        service.kill_and_start()
        service.catch_up()
        pause_replay(service.standby)
        service.primary.query(FIRE_TRIGGER, dbname=service.dbname)  # now the standby lags, which matters only to a held read
        await_condition(lambda: all(read(service.reader, fe.query(AT_REST)).role == "standby" for _ in range(200)), 10, "no read is held")


def test_ddl_counts_that_was_prepared_before_a_restart(serve):
    service = serve()
    service.writer.rows(f"BEGIN; {NEW_TRIGGER}; PREPARE TRANSACTION 'earlier'")
    service.kill_and_start()
    service.catch_up()
    service.writer.rows("COMMIT PREPARED 'earlier'")
    service.catch_up_and_pause()
    service.writer.rows(FIRE_TRIGGER)
    service.assert_held_by_table()


def test_ddl_counts_before_its_commit_is_acknowledged(serve):
    service = serve()
    service.catch_up_and_pause()
    service.writer.rows("BEGIN")
    service.writer.rows("ALTER TABLE orders ALTER n TYPE int USING 1")
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"COMMIT; SELECT {wait_at(1)}"))
        await_lock_wait(service.primary)
        assert service.reader.rows(READ) == [[b"1"]]
    service.writer.receive_ready()


def test_a_trigger_is_known_that_commits_after_its_worker_is_lost(serve):
    service = serve()
    service.catch_up()
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"SELECT {wait_at(1)}; {NEW_TRIGGER}"))
        await_lock_wait(service.primary)
        service.replace_writing_worker()
        service.reader.rows(AT_REST)
    service.catch_up_and_pause()
    service.reader.rows(FIRE_TRIGGER)
    assert service.reader.rows(READ) == [[b"1"]]


@pytest.mark.parametrize("through_entry", ["write", "trigger", "write after a trigger"])
def test_a_change_through_an_entry_for_the_primary_counts(serve, pair, through_entry):
    service = serve()
    entry = {"name": "direct", "dbname": service.dbname, "hostname": "localhost", "port": pair.primary.port}
    service.reload(database_name0="*", **{f"database_{name}1": value for name, value in entry.items()})
    with connected(service.balancer, "direct") as plain:
        plain.rows(FIRE_TRIGGER)
        service.catch_up()
        definer, writer = (plain, service.writer) if through_entry == "trigger" else (service.writer, plain)
        if through_entry != "write":
            definer.rows(NEW_TRIGGER)
        service.catch_up_and_pause()
        writer.rows(WRITE if through_entry == "write" else FIRE_TRIGGER)
        service.assert_fresh()


def test_a_write_through_a_foreign_table_in_another_database_counts(serve, pair):
    service = serve()
    with pair.database("linked") as linked:
        pair.primary.query(f"""CREATE EXTENSION postgres_fdw;
            CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw
                OPTIONS (host '{pair.primary.host}', port '{pair.primary.port}', dbname '{service.dbname}');
            CREATE USER MAPPING FOR postgres SERVER own;
            CREATE FOREIGN TABLE orders (n int) SERVER own""", dbname=linked)  # fmt: skip
        service.catch_up_and_pause()
        service.balancer.query(WRITE, dbname=linked, user="postgres")
        service.assert_fresh()


def test_positions_are_sampled_after_a_commit(serve):
    service = serve()
    service.catch_up()
    service.reload(sr_check_period="1h", read_your_writes_wait=0)
    for _ in range(3):
        service.writer.rows(WRITE)
        await_standby(service.reader, READ)


def test_no_position_is_sampled_while_no_client_writes(serve, pair):
    service = serve()
    service.catch_up()
    service.reload(sr_check_period="1h")
    last_query = "SELECT query, query_start FROM pg_stat_activity WHERE application_name = 'pgbalancer positions'"

    def reads_cause_no_query():
        before = [server.query(last_query) for server in pair.servers]
        assert all(read(service.reader, fe.query(READ)).role == "standby" for _ in range(100))
        return all(before) and before == [server.query(last_query) for server in pair.servers]

    await_condition(reads_cause_no_query, what="the positions are left alone")


def test_a_read_waits_for_the_standby_only_if_the_primary_has_no_weight(serve):
    service = serve(read_your_writes_wait="10s")  # PostgreSQL 13 takes up to a second to resume its replay
    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    with service.sessions.open(service.reading_worker, service.dbname) as reader:
        reader.send(fe.query(READ))
        assert reader.is_silent(0.05)
        service.standby.query("SELECT pg_wal_replay_resume()")
        assert read(reader) == Read([[b"1"]], "standby", "balanced")
    service.reload(backend_weight0=0.001)
    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    service.writer.send(fe.query(READ))
    assert not service.writer.is_silent(9)


def test_an_open_transaction_does_not_keep_reads_on_the_primary(serve):
    """The primary does not flush the WAL of that transaction by itself, so no standby reaches the primary's position."""
    service = serve()
    service.catch_up()
    with connected(service.primary, service.dbname) as other:
        other.rows("BEGIN")
        for _ in range(2):  # the primary's background writer may flush once
            with gate(service.primary, service.dbname, 1):
                service.writer.send(fe.query(f"BEGIN; {WRITE}; COMMIT; SELECT {wait_at(1)}"))
                await_lock_wait(service.primary)
                other.rows(FIRE_TRIGGER)
            service.writer.receive_ready()
            await_condition(lambda: read(service.reader, fe.query(READ)).role == "standby", 7, "the read returns to the standby")


@contextlib.contextmanager
def standby_settings(standby, **settings):
    standby.set(**settings)
    standby.reload()
    try:
        yield
    finally:
        standby.set(hot_standby_feedback="on", max_standby_streaming_delay="30s")
        standby.reload()


def test_reads_leave_a_standby_whose_replay_waits_for_a_lock(serve):
    service = serve()
    service.catch_up()
    service.reload(sr_check_period="1h")
    with standby_settings(service.standby, max_standby_streaming_delay=-1), connected(service.standby, service.dbname) as report:
        report.rows(f"BEGIN; {READ}")
        service.primary.query("BEGIN; LOCK orders; COMMIT", dbname=service.dbname)  # after DDL, the catalog could be the reason
        await_lock_wait(service.standby)
        service.writer.send(fe.query(f"/*+ pgbalancer: node=1 */ {READ}"))
        await_lock_wait(service.standby, "mode = 'AccessShareLock'")
        service.reader.send(fe.query(READ))
        await_condition(lambda: service.standby.scalar("SELECT count(*) FROM pg_locks WHERE NOT granted") == 3)
        service.reload(sr_check_period="10ms")
        assert read(service.reader) == Read([[b"0"]], "primary", "retried")
        assert read(service.reader, fe.query(READ)) == Read([[b"0"]], "primary", "delayed")
        assert read(service.writer) == Read([[b"0"]], "primary", "retried")  # in spite of its hint
    await_standby(service.reader, READ)


def test_long_reads_avoid_a_standby_without_feedback(serve):
    service = serve()
    pause = "CREATE FUNCTION pause(float8) RETURNS void IMMUTABLE LANGUAGE internal AS 'pg_sleep'"
    service.balancer.query(pause, dbname=service.dbname, user="postgres")
    report, export = "SELECT repeat('x', 100000), pause({} * i) FROM orders, generate_series(-1, 1) i", "COPY orders TO STDOUT"
    service.catch_up()
    assert "hot_standby_feedback" not in service.balancer.command("check", "--online").stderr
    with standby_settings(service.standby, hot_standby_feedback="off", max_standby_streaming_delay=0):
        await_condition(lambda: read(service.reader, fe.query(export)).reason == "recovery conflict", what="COPY leaves the standby")
        assert "hot_standby_feedback is off" in service.balancer.command("check", "--online").stderr
        await_standby(service.reader, report.format(0))
        service.reader.send(fe.query(report.format(60)))
        service.reader.receive_until(b"D")
        service.primary.query("ALTER TABLE orders ADD COLUMN note text", dbname=service.dbname)
        assert read(service.reader).answer[-1] == "40001"
        await_standby(service.writer, READ)
        assert read(service.writer, fe.query(report.format(0))).reason == "recovery conflict"
    for sql in export, report.format(0):
        await_standby(service.reader, sql)


def test_a_sync_commits_long_after_the_write(serve):
    service = serve()
    service.catch_up()
    service.writer.send(fe.extended(WRITE), fe.flush())
    service.writer.receive_until(b"C")
    service.catch_up()
    pause_replay(service.standby)
    service.writer.ask(fe.sync())
    service.assert_held_by_table()


def test_a_slow_write_fires_a_trigger_that_was_created_while_it_waited(serve):
    service = serve()
    service.catch_up()
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"SELECT {wait_at(1)}; {FIRE_TRIGGER}"))
        await_lock_wait(service.primary)
        service.reader.rows(f"{NEW_TRIGGER}; {NEW_VIEW}")
        await_facts(service.reader, "TABLE young")
        catch_up(service.primary, service.standby, service.reader)
        pause_replay(service.standby)
    service.writer.receive_ready()
    service.assert_fresh()


@pytest.mark.long
def test_a_foreign_key_that_is_made_past_pgbalancer_is_noticed(serve):
    service = serve()
    service.writer.query("CREATE TABLE parent AS SELECT 0 AS n; ALTER TABLE parent ADD PRIMARY KEY (n)")
    service.catch_up()
    service.primary.query("ALTER TABLE orders ADD FOREIGN KEY (n) REFERENCES parent ON DELETE CASCADE", dbname=service.dbname)

    def cascades():
        service.catch_up_and_pause()
        service.writer.rows("INSERT INTO parent VALUES (1); DELETE FROM parent WHERE n = 1")  # without WAL, the standby would stay fresh
        result = read(service.reader, fe.query(READ))
        assert result.reason == f"{HELD}: orders", result
        return True

    await_condition(cascades, 20, "a write to the parent marks the child", interval=0.5)


@pytest.mark.long
def test_the_catalog_is_not_taken_from_a_late_standby(serve):
    service = serve()
    service.catch_up_and_pause()
    service.writer.rows(f"{NEW_TRIGGER}; {NEW_VIEW}")
    for session in service.reader, service.writer:
        await_facts(session, "TABLE young")
    service.catch_up_and_pause()
    service.writer.rows(FIRE_TRIGGER)
    service.assert_held_by_table()


@pytest.mark.long
def test_a_database_is_replaced_by_one_with_a_trigger(serve):
    service = serve()
    service.catch_up()
    service.sessions.close()
    successor = f"{service.dbname}_new"
    service.primary.query(f"CREATE DATABASE {successor} OWNER app")
    service.primary.query(SCHEMA + NEW_TRIGGER, dbname=successor, user="app")
    for sql in f"DROP DATABASE {service.dbname} WITH (FORCE)", f"ALTER DATABASE {successor} RENAME TO {service.dbname}":
        service.balancer.query(sql, dbname="postgres", user="postgres")
    service.connect()
    service.catch_up_and_pause()
    service.writer.rows(FIRE_TRIGGER)
    service.assert_held_by_table()


def test_a_function_that_is_listed_as_read_only_sees_writes(serve):
    service = serve(read_only_function_list="volatile_read")
    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    assert read(service.reader, fe.query("SELECT volatile_read()")) == Read([[b"1"]], "primary", f"{HELD}: orders")


def test_reads_stay_fresh_through_the_death_of_a_worker(serve):
    service = serve()
    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    service.replace_writing_worker()
    await_facts(service.writer)
    service.assert_fresh(service.writer)
    service.assert_fresh()

    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    service.assert_held_by_table()


def test_a_commit_counts_that_a_dying_worker_never_saw(serve):
    service = serve()
    service.catch_up()
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"SELECT {wait_at(1)}; {WRITE}"))
        await_lock_wait(service.primary)
        os.kill(service.writing_worker, signal.SIGSTOP)
        catch_up(service.primary, service.standby, service.reader)
        pause_replay(service.standby)
    service.await_commit()
    service.replace_writing_worker()
    service.assert_fresh()


def test_a_trigger_counts_that_a_dying_worker_has_created(serve):
    service = serve()
    service.catch_up()
    with gate(service.primary, service.dbname, 1):
        service.writer.send(fe.query(f"SELECT {wait_at(1)}; {NEW_TRIGGER}"))
        await_lock_wait(service.primary)
        os.kill(service.writing_worker, signal.SIGSTOP)
    await_condition(lambda: service.primary.query("SELECT 1 FROM pg_trigger", dbname=service.dbname), what="the trigger is committed")
    service.replace_writing_worker()
    service.catch_up_and_pause()
    service.sessions.open(service.reading_worker, service.dbname).rows(FIRE_TRIGGER)
    service.assert_fresh()


def test_reads_stay_fresh_through_a_reload_and_a_restart(serve):
    service = serve()
    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    service.reload(backend_weight1=2, write_function_list="nothing")
    service.assert_held_by_table()

    service.sessions.close()
    service.balancer.stop()
    service.balancer.start()
    service.connect()
    await_facts(service.reader)
    service.assert_fresh()


@pytest.mark.parametrize(
    "name, before",
    [
        ("read_your_writes", "session"),
        pytest.param("read_your_writes", "off", marks=pytest.mark.long),
        pytest.param("load_balance_mode", "off", marks=pytest.mark.long),
    ],
)
def test_reads_stay_fresh_through_a_reload_to_the_default(serve, name, before):
    service = serve()
    service.catch_up_and_pause()
    service.reload(**{name: before})
    service.writer.rows(WRITE)
    service.reload(**{name: None})
    service.assert_fresh()
    service.assert_fresh(service.writer)

    service.reload(**{name: before})
    service.writer.rows(f"BEGIN; {WRITE}")
    service.reload(**{name: None})
    service.catch_up_and_pause()
    service.writer.rows("COMMIT")
    service.assert_fresh()

    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    service.assert_held_by_table()


def test_a_node_is_added_while_a_transaction_is_open(serve, pair):
    service = serve(backends=[(pair.primary.host, pair.primary.port)])
    service.writer.rows("BEGIN")
    service.writer.rows(WRITE)
    service.add_standby()
    service.catch_up_and_pause()
    service.writer.rows("COMMIT")
    service.assert_fresh()

    service.catch_up_and_pause()
    service.writer.rows(WRITE)
    service.assert_held_by_table()


@pytest.mark.long
def test_a_standby_returns_after_writes_without_it(serve):
    service = serve()
    service.catch_up_and_pause()
    service.ctl("detach", "1")
    service.writer.rows(WRITE)
    service.ctl("attach", "1")
    await_condition(lambda: read(service.reader, fe.query(READ)).reason not in ("no standby", "none eligible"), what="the standby is up")
    service.assert_fresh()

    service.reload(backend_hostname1=None, backend_port1=None)
    service.writer.rows(f"{NEW_TRIGGER}; {NEW_VIEW}")
    service.add_standby()
    service.catch_up_and_pause()
    await_facts(service.writer, "TABLE young")
    service.writer.rows(FIRE_TRIGGER)
    service.assert_held_by_table()


def test_reads_stay_fresh_through_a_failover(serve, session_directory):
    cluster = PostgresCluster(session_directory, standbys=2)
    try:
        service = serve(cluster, backend_weight1=0)
        successor, late = cluster.standbys
        service.catch_up_and_pause()
        service.writer.rows(WRITE)
        await_condition(lambda: successor.query(READ, dbname=service.dbname) == [(1,)], what="the successor has the write")
        cluster.primary.kill()
        successor.query("SELECT pg_promote()")
        await_condition(lambda: service.balancer.show("POOL_NODES")[1]["role"] == "primary", 20, "the promotion is noticed")
        service.primary = successor
        service.assert_fresh()

        late.query(f"ALTER SYSTEM SET primary_conninfo = 'host={successor.host} port={successor.port} user=postgres'")
        late.reload()
        service.catch_up_and_pause()
        service.writer.rows(WRITE)
        service.assert_held_by_table()
    finally:
        cluster.stop()


def test_a_standby_behind_a_promoted_node_is_not_fresh(serve, session_directory):
    """The cascading standby hides its timeline, and its position looks like that of a standby that lags."""
    cluster = PostgresCluster(session_directory, standbys=2)
    try:
        relay, cascaded = cluster.standbys
        cascaded.query(f"ALTER SYSTEM SET primary_conninfo = 'host={relay.host} port={relay.port} user=postgres'")
        cascaded.reload()
        await_condition(lambda: relay.query("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"), 20, "the cascade streams")
        rights = WITHOUT_PG_MONITOR | {"health_check_user": "other", "health_check_password": USERS["other"]}
        service = serve(cluster, backend_weight1=0, **rights)
        service.catch_up_and_pause()
        relay.query("SELECT pg_promote()")
        service.writer.rows(WRITE)
        service.assert_fresh()
        filler = "SELECT pg_logical_emit_message(true, 'filler', repeat('x', %s))"
        service.primary.query(filler, [1_000_000])
        relay.query(filler, [500_000])
        end = relay.scalar("SELECT pg_current_wal_flush_lsn()::text")
        cascaded.query("SELECT pg_wal_replay_resume()")
        await_condition(lambda: cascaded.scalar("SELECT pg_last_wal_replay_lsn() >= %s::pg_lsn", [end]), 20, "the standby replays")
        service.reload(read_your_writes_wait="300ms")  # time for pgbalancer to learn that position
        service.assert_fresh()
        service.assert_fresh(service.writer)
    finally:
        cluster.stop()


@pytest.mark.parametrize("settings", [NO_USER, {"sr_check_period": 0}], ids=["no_user", "no_period"])
def test_without_positions_the_own_writes_count(serve, settings):
    service = serve(**settings)

    def new_sessions_read_on_standby():  # a read counts as a write for good while its worker has not read the catalog
        service.connect()
        return all([read(session, fe.query(READ)).role == "standby" for session in (service.reader, service.writer)])

    await_condition(new_sessions_read_on_standby, 20)
    pause_replay(service.standby)
    service.writer.rows(WRITE)
    service.assert_fresh(service.writer)
    assert read(service.writer, fe.query(AT_REST)).role == "primary"
    assert read(service.reader, fe.query(READ)).role == "standby"


def test_the_other_values_keep_their_meaning(serve):
    # Where the writer and the reader read the written table and a table at rest.
    roles = {
        "table": ["primary", "standby", "primary", "standby"],
        "session": ["primary", "primary", "standby", "standby"],
        "global": ["primary", "primary", "primary", "primary"],
        "off": ["standby", "standby", "standby", "standby"],
    }
    service = serve()
    for value, expected in roles.items():
        service.reload(read_your_writes=value)
        service.catch_up_and_pause()
        service.writer.rows(WRITE)
        results = [read(session, fe.query(sql)) for session in (service.writer, service.reader) for sql in (READ, AT_REST)]
        assert [result.role for result in results] == expected, value
        assert value == "table" or {result.reason for result in results} <= {HELD, "balanced"}
