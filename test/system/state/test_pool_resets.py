"""The worker answers the reset of an application's pool as PostgreSQL would, if the session has nothing at a server."""

import re

import pytest

from support import comparison
from support import frontend as fe
from support.backend import sqlstates
from support.comparison import query, say
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.server_logs import ServerLogs
from support.workloads import ASYNCPG_RESET, NPGSQL_RESET

pytestmark = pytest.mark.pooler_only

UNLOCK = "SELECT pg_advisory_unlock_all()"
RESETS = {"DISCARD ALL": "DISCARD ALL", "asyncpg": ASYNCPG_RESET.replace("; ", ";\n") + ";", "Npgsql": NPGSQL_RESET}
each_reset = pytest.mark.parametrize("reset", RESETS.values(), ids=RESETS)
OF_A_RESET = re.compile(r"DISCARD (ALL|TEMP)|RESET ALL|CLOSE ALL|DEALLOCATE ALL|UNLISTEN|unlock_all|AUTHORIZATION DEFAULT", re.IGNORECASE)
SHOW = "SELECT " + ", ".join(f"current_setting('{name}', true)" for name in ("work_mem", "TimeZone", "DateStyle", "search_path", "app.t"))


def batch(sql: str) -> bytes:
    """Each statement has its own Parse, as pgjdbc sends a text."""
    return b"".join(fe.extended(part) for part in sql.split(";") if part) + fe.sync()


@pytest.fixture(scope="module")
def cluster(session_directory):
    """Logs statements. A reload by another test would make pgbalancer forget what a login is told."""
    own = PostgresCluster(session_directory, log_statement="all")
    yield own
    own.stop()


@pytest.fixture
def resets_sent(cluster, dbname, one_server):
    """resets_sent(*steps) compares the replies with PostgreSQL's, and returns how many of the resets reached the server."""
    cluster.primary.query("CREATE SEQUENCE numbers", dbname=dbname, user="app")

    def run(*steps, **how) -> int:
        expected = comparison.hold(cluster.primary, dbname, list(steps), **how)
        cluster.primary.query("ALTER SEQUENCE numbers RESTART", dbname=dbname)
        logs = ServerLogs(cluster, dbname)
        comparison.assert_same(list(steps), comparison.hold(one_server, dbname, list(steps), **how), expected)
        return sum(OF_A_RESET.search(text) is not None for text in logs.statements())

    return run


@each_reset
@pytest.mark.parametrize("message", [fe.query, batch], ids=["simple", "extended"])
def test_the_session_is_reset_without_a_server(resets_sent, reset, message):
    startup = {"application_name": "shop", "TimeZone": "Asia/Tokyo", "options": "-c work_mem=7MB"}
    changes = ["work_mem = '9MB'", "TimeZone = 'Europe/Rome'", "DateStyle = German", "search_path = a", "app.t = 1", "application_name = b"]
    steps = [
        say(message(reset)),
        *(query(f"SET {change}") for change in changes),
        say(fe.parse("named", "SELECT 1"), fe.sync()),
        query("SELECT nextval('public.numbers')"),
        query("SET TimeZone = 'America/Lima'", who="b"),  # takes the connection, so that no sequence value pins the session
        say(fe.parse("", "SELECT 2"), fe.sync()),
        say(message(reset)),
        say(fe.bind("", ""), fe.execute(), fe.sync()),
        query(SHOW),
        query(SHOW, who="b"),
        say(fe.bind("", "named"), fe.execute(), fe.sync()),
        query("SELECT lastval()"),
    ]
    assert resets_sent(*steps, parameters={"a": startup}) == 0


@pytest.mark.parametrize("split", [False, True], ids=["whole", "split"])
def test_each_form_of_a_reset_gets_the_same_replies(resets_sent, split):
    run = fe.describe_portal() + fe.execute() + fe.sync()
    steps = [
        query("/* pool */ discard temporary; reset session authorization;; Select PG_CATALOG.pg_advisory_unlock_all ( ) -- end"),
        say(fe.query(NPGSQL_RESET), fe.extended("SELECT 1"), fe.sync()),  # Npgsql sends its reset with the next statement
        say(until="Z"),
        say(fe.parse("unlock", UNLOCK), fe.describe_statement("unlock"), fe.bind("", "unlock", [], [], [1]), run),
        say(fe.bind("", "unlock"), run),
        query("DEALLOCATE ALL"),
        say(fe.bind("", "unlock"), run),
        *[say(fe.parse("all", "DISCARD ALL"), fe.bind("", "all"), fe.execute("", 1), fe.sync())] * 2,
    ]
    assert resets_sent(*steps, split=split) == 0


def test_the_server_answers_what_fails_or_does_more(resets_sent):
    steps = [
        *map(query, ["BEGIN", "DISCARD ALL", "RESET ALL", "ROLLBACK", "RESET ALL; DISCARD ALL", "RESET ALL; SELECT 1", "CLOSE ALL x"]),
        *map(query, ["SET work_mem = '9MB'", "BEGIN", "RESET ALL", "ROLLBACK", "SHOW work_mem", f"{UNLOCK} AS other", f"{UNLOCK}, 1"]),
        say(fe.query(b"DISCARD ALL -- \xff")),
        say(batch("RESET ALL;DISCARD ALL")),
        say(fe.parse("", "RESET ALL; CLOSE ALL"), fe.bind(), fe.execute(), fe.sync()),
        say(fe.parse("", UNLOCK), fe.bind(), fe.execute("", 1), fe.sync()),
        say(fe.parse("", UNLOCK), fe.bind("", "", [b"1"]), fe.execute(), fe.sync()),
        say(fe.parse("", UNLOCK), fe.bind("", "", [], [], [2]), fe.execute(), fe.sync()),
        *[say(fe.parse("twice", "CLOSE ALL"), fe.bind("", "twice"), fe.execute(), fe.sync())] * 2,
        say(fe.extended("DEALLOCATE ALL"), fe.bind("", "twice"), fe.execute(), fe.sync()),
    ]
    assert resets_sent(*steps) > 0


@each_reset
def test_a_reset_still_ends_what_pins_a_session(resets_sent, reset):
    state = "SELECT (SELECT count(*) FROM pg_cursors WHERE is_holdable), (SELECT count(*) FROM pg_listening_channels())"
    locks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
    steps = ["SELECT pg_advisory_lock(1)", "LISTEN news", "DECLARE c CURSOR WITH HOLD FOR SELECT 1", reset, state, locks, reset]
    assert resets_sent(*map(query, steps)) == 1


@each_reset
def test_the_role_is_reset_as_by_postgresql(resets_sent, reset):
    resets_sent(*map(query, ["SET ROLE app", "SET work_mem = '9MB'", reset, "SHOW role", SHOW]))


def test_a_function_that_hides_the_builtin_one_is_called(one_server, dbname):
    with connected(one_server, dbname, options="-c search_path=public,pg_catalog") as client:
        client.rows("CREATE FUNCTION public.pg_advisory_unlock_all() RETURNS int LANGUAGE sql AS 'SELECT 7'")
        assert client.value(UNLOCK) == "7"


def test_a_reset_needs_no_free_connection(one_server, dbname):
    with connected(one_server, dbname) as client, connected(one_server, dbname) as other:
        client.rows("SET pgbalancer.max_wait = 7000")
        other.rows("BEGIN; SELECT 1")
        assert sqlstates(client.query("DISCARD ALL")) == []
        assert client.value("SHOW pgbalancer.max_wait") == other.value("SHOW pgbalancer.max_wait")
