"""A session's settings, and the question for another session's sequence value, go to the server with the session's statement."""

import pytest

from support import frontend as fe
from support.backend import sqlstates
from support.raw_client import connected
from support.server_logs import ServerLogs

pytestmark = pytest.mark.pooler_only


@pytest.mark.parametrize("statement", ["SELECT 1/0", "BEGIN; ROLLBACK", "VACUUM pg_am", "BEGIN ISOLATION LEVEL SERIALIZABLE; END"])
def test_settings_are_no_part_of_the_sessions_transaction(statement, one_server, dbname):
    with connected(one_server, dbname, options="-c work_mem=7MB") as client, connected(one_server, dbname) as other:
        other.query("SELECT 1")
        assert sqlstates(client.query(statement)) == (["22012"] if "1/0" in statement else [])
        assert (client.value("SHOW work_mem"), other.value("SHOW work_mem")) == ("7MB", "4MB")


def test_nothing_runs_behind_a_setting_that_is_refused(one_server, cluster, dbname):
    cluster.primary.query("CREATE TABLE t (a int); CREATE TEXT SEARCH CONFIGURATION c (COPY = simple)", dbname=dbname, user="app")
    with connected(one_server, dbname) as client, connected(one_server, dbname) as other:
        client.query("SET default_text_search_config = 'public.c'")
        other.query("DROP TEXT SEARCH CONFIGURATION c")
        client.send(fe.query("INSERT INTO t VALUES (1)"), fe.sync(), fe.query("ROLLBACK; INSERT INTO t VALUES (2)"))
        assert sqlstates(client.receive_to_end()) == ["22023"]
        assert other.value("SELECT count(*) FROM t") == "0"


def test_the_server_parses_no_statement_again_to_change_the_search_path(one_server, cluster, dbname):
    logged = {"user": "postgres", "log_min_duration_statement": "0"}
    with connected(one_server, dbname, **logged) as a, connected(one_server, dbname, **logged) as b:
        a.rows("SET search_path = a")
        b.rows("SET search_path = b")
        assert [client.value("SHOW search_path") for client in (a, b)] == ["a", "b"]
        logs = ServerLogs(cluster, dbname)
        assert [client.value("SHOW search_path") for client in (a, b) * 5] == ["a", "b"] * 5
        assert (logs.count(" execute "), logs.count(" parse ")) == (30, 0)


def test_settings_arrive_after_a_function_has_deallocated_all_statements(one_server, cluster, dbname):
    cluster.primary.query("CREATE FUNCTION wipe() RETURNS void LANGUAGE plpgsql AS 'BEGIN DEALLOCATE ALL; END'", dbname=dbname, user="app")
    with connected(one_server, dbname) as a, connected(one_server, dbname) as b:
        a.rows("SET search_path = a")
        b.rows("SET search_path = b")
        for _ in range(3):
            assert [client.value("SHOW search_path") for client in (a, b)] == ["a", "b"]
            b.rows("SELECT public.wipe()")


def test_a_client_hears_of_a_change_back_to_the_previous_sessions_value(one_server, dbname):
    with connected(one_server, dbname, application_name="a") as a, connected(one_server, dbname, application_name="b") as b:
        quiet = b.query("SELECT 1") + a.query("SELECT 1") + b.query("SELECT 1")
        told = a.query("SELECT set_config('application_name', 'b', false)")
        assert [message.kind for message in quiet if message.kind == b"S"] == []
        assert [message.payload for message in told if message.kind == b"S"] == [b"application_name\0b\0"]


def test_a_comment_in_a_set_causes_no_probe(one_server, dbname):
    with connected(one_server, dbname) as client, connected(one_server, dbname) as other:
        client.query("SET /* Wiki\\Database::open /* Größe */ */ application_name = '/* a */' -- it's\\")
        assert client.rows("SHOW POOL_PROBES") == []
        assert (other.value("SHOW application_name"), client.value("SHOW application_name")) == ("", "/* a */")


@pytest.mark.parametrize("last", ["draws", "gives its own value"])
def test_sessions_that_never_asked_still_know_their_values(last, one_server, cluster, dbname):
    cluster.primary.query("CREATE TABLE t (id serial)", dbname=dbname, user="app")
    with connected(one_server, dbname) as a, connected(one_server, dbname) as b:
        drawn = [client.value("INSERT INTO t DEFAULT VALUES RETURNING id") for _ in range(10) for client in (a, b)]
        if last == "gives its own value":
            a.query("INSERT INTO t VALUES (0)")
        b.query("SELECT 1")
        a.query("SELECT 1")
        answers = [client.value(f"SELECT {question}") for question in ("lastval()", "currval('t_id_seq')") for client in (a, b)]
        assert answers == drawn[-2:] * 2


def test_a_question_in_the_transaction_that_has_drawn_does_not_pin(make_balancer, cluster, dbname):
    cluster.primary.query("CREATE TABLE t (id serial)", dbname=dbname, user="app")
    with connected(make_balancer(num_init_children=1), dbname) as client:
        for statement in "BEGIN", "INSERT INTO t DEFAULT VALUES", "SELECT lastval()", "COMMIT":
            client.query(statement)
        assert client.rows("EXPLAIN ROUTE SELECT 1")[0][4] == b"no standby"
        assert client.value("SELECT lastval()") == "1"
