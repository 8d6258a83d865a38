"""A trigger causes a probe only after the kinds of write that can fire it."""

import pytest

from support.waiting import await_catalog, await_condition

pytestmark = pytest.mark.pooler_only

SETUP = """
    CREATE FUNCTION hear() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN LISTEN heard; RETURN NULL; END';
    CREATE TABLE owners (id int PRIMARY KEY, n int);
    CREATE TABLE whole (id int PRIMARY KEY REFERENCES owners ON DELETE CASCADE, n int) PARTITION BY RANGE (id);
    CREATE TABLE part PARTITION OF whole DEFAULT;
    CREATE VIEW shown AS TABLE whole;
    CREATE FUNCTION adds() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO whole VALUES (1); END';
    CREATE FUNCTION empties() RETURNS void LANGUAGE plpgsql AS 'BEGIN TRUNCATE whole; END';
    CREATE TABLE plain (id int)"""
TRIGGER = "CREATE TRIGGER on_{0} AFTER {0} ON part EXECUTE FUNCTION hear()"
ROW_EVENTS = {"INSERT", "UPDATE", "DELETE"}
# Each statement, and the events that it counts for. An UPDATE can move a row between partitions.
EVENTS = {
    "INSERT INTO part VALUES (1)": {"INSERT"},
    "INSERT INTO whole VALUES (1)": {"INSERT"},
    "COPY whole FROM STDIN": {"INSERT"},
    "SELECT adds()": {"INSERT"},
    "UPDATE part SET n = 1": {"UPDATE"},
    "INSERT INTO part VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1": {"INSERT", "UPDATE"},
    "WITH gone AS (DELETE FROM whole RETURNING id) SELECT id FROM gone": {"DELETE"},
    "UPDATE whole SET id = 2": ROW_EVENTS,
    "MERGE INTO whole USING plain ON true WHEN MATCHED THEN DELETE": ROW_EVENTS,
    "INSERT INTO shown VALUES (1)": ROW_EVENTS,
    "DELETE FROM owners": ROW_EVENTS,
    "UPDATE owners SET n = 1": set(),
    "INSERT INTO plain SELECT id FROM whole": set(),
    "TRUNCATE whole": {*ROW_EVENTS, "TRUNCATE"},
    "SELECT empties()": {*ROW_EVENTS, "TRUNCATE"},
}


def is_probed(client, sql: str) -> bool:
    return client.rows(f"EXPLAIN ROUTE {sql}")[0][5] is not None


@pytest.mark.parametrize("event", ["INSERT", "UPDATE", "DELETE", "TRUNCATE"])
def test_a_trigger_counts_only_for_its_own_events(cluster, dbname, balancer, raw, event):
    cluster.primary.query(f"{SETUP}; {TRIGGER.format(event)}", dbname=dbname, user="app")
    client = raw(balancer)
    await_catalog(client, "plain")
    assert [sql for sql in EVENTS if is_probed(client, sql)] == [sql for sql, events in EVENTS.items() if event in events]


def test_state_is_cleared_after_a_trigger_for_another_event_was_added_directly(cluster, dbname, single_server_balancer, raw):
    cluster.primary.query(f"{SETUP}; {TRIGGER.format('TRUNCATE')}; INSERT INTO owners VALUES (1)", dbname=dbname, user="app")
    writer, other = raw(single_server_balancer), raw(single_server_balancer)
    await_catalog(writer, "part")
    cluster.primary.query(TRIGGER.format("INSERT"), dbname=dbname)
    writer.rows("INSERT INTO part VALUES (1)")
    writer.close()
    await_condition(lambda: other.rows("SELECT pg_listening_channels() FROM generate_series(1, 1)") == [])
