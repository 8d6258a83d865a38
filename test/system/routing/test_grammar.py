"""pgbalancer reads the syntax of the grammar that `--version` names, whatever the server's version is."""

import contextlib

import pytest

from support.balancer import PgBalancer
from support.catalog_queries import reporting_client, route_of
from support.paths import grammar_major, postgres_major
from support.postgres import PostgresCluster
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SCHEMA = """
    CREATE TABLE notes AS SELECT 1 AS id, '{"a": [1]}'::jsonb AS body;
    CREATE TABLE visits (id int);
    CREATE FUNCTION visit() RETURNS int LANGUAGE sql AS 'INSERT INTO visits VALUES (1) RETURNING id';
"""
# Each read has the first version that accepts it. It only reads if {} is a constant.
NEWER_READS = [
    (16, "SELECT JSON_OBJECT(('a'::text) VALUE {} RETURNING jsonb) FROM notes"),
    (16, "SELECT * FROM (SELECT {} FROM notes)"),
    (16, "SELECT {}::text IS JSON FROM notes"),
    (16, "SELECT JSON_ARRAY(SELECT {} FROM notes)"),
    (17, "SELECT j.* FROM notes, JSON_TABLE(body, '$.a[*]' PASSING {} AS x COLUMNS (n int PATH '$')) j"),
    (17, "SELECT to_timestamp({}) AT LOCAL FROM notes"),
]


@pytest.fixture(scope="module")
def servers(session_directory):
    cluster = PostgresCluster(session_directory, standbys=1)
    yield cluster
    cluster.stop()


@pytest.fixture
def client_of(session_directory, servers):
    """client_of(schema): a client of a new database with that schema, whose reads go to the standby."""
    with contextlib.ExitStack() as stack:

        def connect(schema: str):
            dbname = stack.enter_context(servers.database("grammar"))
            servers.primary.query(schema, dbname=dbname, user="app")
            servers.await_replay()
            balancer = PgBalancer(session_directory, servers, backend_weight0=0, sr_check_period="50ms")
            stack.callback(balancer.stop)
            client = stack.enter_context(reporting_client(balancer, dbname))
            await_standby(client, "SELECT * FROM notes")
            return client

        yield connect


def await_standby(client, read: str) -> None:
    await_condition(lambda: route_of(client, read)[0] == "standby", 30, f"the standby runs {read}")


@pytest.mark.since_postgres(16)
def test_newer_reads_go_to_a_standby_unless_they_hide_a_write(client_of):
    client = client_of(SCHEMA)
    for since, read in NEWER_READS:
        if since <= min(postgres_major(), grammar_major()):
            await_standby(client, read.format(1))
            assert route_of(client, read.format("visit()")) == route_of(client, "SELECT visit()")
        elif since <= postgres_major():
            assert route_of(client, read.format("visit()"))[0] == "primary"


@pytest.mark.skipif(postgres_major() >= 17, reason="json_value is a key word from PostgreSQL 17 on")
def test_a_users_function_counts_although_its_name_is_a_key_word_of_a_newer_grammar(client_of):
    client = client_of(SCHEMA + "CREATE FUNCTION json_value(jsonb, text) RETURNS int LANGUAGE sql AS 'SELECT visit()'")
    assert route_of(client, "SELECT json_value(body, '$.a') FROM notes") == route_of(client, "SELECT visit()")
