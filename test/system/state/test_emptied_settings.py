"""A custom setting that a session has made and emptied again reads as an empty string for that session, and for no other."""

import pytest

from support import frontend
from support.comparison import query, say

pytestmark = pytest.mark.pooler_only

SCHEMA = """
CREATE SEQUENCE numbers;
CREATE FUNCTION choose() RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.chosen', 'one', false) $$;
"""
# What pins the session, and what ends the pin. Another session's request ends the pin of a sequence.
PINS = {
    "sequence": (["SELECT lastval()", "SELECT nextval('numbers')"], []),
    "advisory lock": (["SELECT pg_advisory_lock(1)"], ["SELECT pg_advisory_unlock_all()"]),
    "temporary table": (["CREATE TEMP TABLE t ()"], ["DISCARD TEMP"]),
}
WAYS = {
    "DISCARD ALL": ["SET app.tenant = 'one'", "DISCARD ALL"],
    "RESET ALL": ["SET app.tenant = 'one'", "RESET ALL"],
    "RESET": ["SET app.tenant = 'one'", "RESET app.tenant"],
    "empty value": ["SET app.tenant = ''"],
    "set_config": ["SELECT set_config('app.tenant', 'one', false)", "RESET ALL"],
    "function": ["SELECT choose()", "DISCARD ALL"],
    "skipped": ["SELECT 1/0; SET app.tenant = 'one'", "RESET ALL"],
}
READ = "SELECT current_setting('app.tenant', true), current_setting('app.chosen', true)"


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("pin", PINS)
def test_while_the_session_is_pinned(one_server, same, pin, way):
    pinning, unpinning = PINS[pin]
    steps = [query(sql) for sql in pinning + WAYS[way] + unpinning]
    same(one_server, *steps, query(READ, who="b"), query(READ), query("SHOW app.tenant"), setup=SCHEMA)


@pytest.mark.parametrize("reset", ["RESET app.tenant", "SET app.tenant TO DEFAULT", "SELECT 1; RESET app.tenant"])
def test_a_reset_makes_a_setting_that_did_not_exist(one_server, same, reset):
    same(one_server, query(reset), query(READ, who="b"), query("SHOW app.tenant"), setup=SCHEMA)


@pytest.mark.parametrize(
    "statements",
    [
        ["SELECT lastval()", "BEGIN", "SET app.tenant = 'one'", "SELECT nextval('numbers')", "COMMIT", "DISCARD ALL"],
        ["BEGIN", "SET app.tenant = ''", "DO $$ BEGIN END $$", "COMMIT"],
    ],
    ids=["the one that pins", "one with a probe"],
)
def test_in_a_transaction(one_server, same, statements):
    same(one_server, *map(query, statements), query(READ, who="b"), query("SHOW app.tenant"), setup=SCHEMA)


def test_a_parse_that_pins_its_session_avoids_a_connection_with_the_setting(one_server, same):
    """After a look at pg_prepared_statements, a session's statements have their own names on one connection."""
    steps = [query("SELECT count(*) FROM pg_prepared_statements"), query("SET app.tenant = 'one'", who="b")]
    same(one_server, *steps, say(frontend.parse("p", "SELECT 1"), frontend.sync()), query(READ), setup=SCHEMA)
