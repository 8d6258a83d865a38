"""A read keeps its locks until its transaction ends, also if a view, function, operator, cast or policy takes them."""

import contextlib

import pytest

from support.balancer import PgBalancer
from support.freshness import SETTINGS, await_standby, pause_replay
from support.locks import lasting_locks
from support.raw_client import connected
from support.waiting import await_catalog

pytestmark = pytest.mark.pooler_only

DBNAME = "queue"
SCHEMA = """
CREATE TABLE jobs (id int PRIMARY KEY);
CREATE TABLE other (id int);
CREATE VIEW next_job AS SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED;
CREATE VIEW outer_view AS SELECT id FROM next_job;
CREATE VIEW with_query AS WITH taken AS (SELECT id FROM jobs FOR KEY SHARE) SELECT count(*) FROM taken;
CREATE FUNCTION inlined() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT id FROM jobs FOR NO KEY UPDATE';
CREATE FUNCTION inlined_view() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT id FROM next_job';
CREATE FUNCTION listed() RETURNS SETOF int LANGUAGE sql AS 'SELECT id FROM jobs FOR SHARE';
CREATE TABLE guarded AS SELECT 1 AS id;
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY p ON guarded USING (id IN (SELECT id FROM jobs FOR SHARE));
CREATE FUNCTION claims(int) RETURNS boolean STABLE LANGUAGE sql AS 'SELECT pg_try_advisory_xact_lock_shared($1)';
CREATE OPERATOR !!! (RIGHTARG = int, FUNCTION = claims);
CREATE DOMAIN claimed AS int CHECK (claims(VALUE));
CREATE FUNCTION runs(text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; RETURN 1; END';
"""
READS = [
    "TABLE next_job",
    "TABLE outer_view",
    "TABLE with_query",
    "COPY (TABLE next_job) TO STDOUT",
    "SELECT * FROM inlined()",
    "SELECT * FROM inlined_view()",
    "TABLE guarded",
    "SELECT claims(id) FROM jobs",
    "SELECT !!! id FROM jobs",
    "SELECT id::claimed FROM jobs",
    "SELECT runs('SELECT pg_advisory_xact_lock_shared(1)') FROM jobs",
]


@pytest.fixture(scope="module")
def queue(pair):
    pair.primary.query(f"CREATE DATABASE {DBNAME} OWNER app")
    pair.primary.query(SCHEMA, dbname=DBNAME, user="app")
    pair.await_replay()
    return pair


@contextlib.contextmanager
def lagging_standby(session_directory, pair, **settings):
    """A pgbalancer whose standby lacks the newest job."""
    with contextlib.ExitStack() as stack:
        balancer = PgBalancer(session_directory, pair, **SETTINGS | {"num_init_children": 1} | settings)
        stack.callback(balancer.stop)
        client = stack.enter_context(connected(balancer, DBNAME, options="-c pgbalancer.report_route=on"))
        await_standby(client, "TABLE jobs")
        pause_replay(pair.standbys[0])
        stack.callback(pair.standbys[0].query, "SELECT pg_wal_replay_resume()")
        client.rows("DELETE FROM jobs; INSERT INTO jobs VALUES (1), (2)")
        yield balancer


def locks_after(target, primary, read: str) -> list:
    with connected(target, DBNAME) as client, primary.connect(dbname=DBNAME) as observer:
        client.rows("BEGIN")
        client.rows(read)
        held = lasting_locks(observer)
        client.rows("ROLLBACK")
    return held


def assert_same_locks(balancer, primary, reads) -> None:
    expected = {read: locks_after(primary, primary, read) for read in reads}
    assert all(expected.values())
    assert {read: locks_after(balancer, primary, read) for read in reads} == expected


def test_a_read_of_a_just_written_table_keeps_its_locks(session_directory, queue):
    with lagging_standby(session_directory, queue) as balancer:
        assert_same_locks(balancer, queue.primary, READS)


def test_a_function_that_is_listed_as_read_only_keeps_its_locks(session_directory, queue):
    with lagging_standby(session_directory, queue, read_only_function_list="listed") as balancer:
        assert_same_locks(balancer, queue.primary, ["SELECT listed() FROM jobs"])


def test_with_one_server_a_read_keeps_its_locks_beside_the_custom_settings_of_others(session_directory, queue, stack):
    queue.primary.query("INSERT INTO jobs VALUES (1), (2) ON CONFLICT DO NOTHING", dbname=DBNAME)
    backends = [(queue.primary.host, queue.primary.port)]
    balancer = PgBalancer(session_directory, queue, backends=backends, num_init_children=1, read_your_writes="session")
    stack.callback(balancer.stop)
    neighbour = stack.enter_context(connected(balancer, DBNAME))
    neighbour.rows("SET app.tenant = '7'")
    neighbour.rows("SET app.user_id = '3'")
    await_catalog(neighbour, "other")
    assert_same_locks(balancer, queue.primary, READS)
