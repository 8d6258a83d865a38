"""Transactions with SET, set_config(…, true) or savepoints read on a standby. Their settings hold for all of their statements,
and for no other client. PostgreSQL is the oracle.
"""

import contextlib
import random
import re

import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.freshness import SETTINGS, Read, answer_in, await_standby, pause_replay, read
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

DBNAME = "tenants"
SCHEMA = """
CREATE FUNCTION tenant() RETURNS text STABLE LANGUAGE plpgsql AS $$BEGIN RETURN current_setting('app.tenant', true); END$$;
CREATE TABLE notes AS SELECT unnest(ARRAY['a', 'b']) AS tenant;
ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON notes USING (tenant = tenant());
CREATE TABLE visits (tenant text);
CREATE SCHEMA side;
CREATE TABLE side.notes AS SELECT 'side' AS tenant;
GRANT ALL ON SCHEMA side TO visitor;
GRANT ALL ON notes, visits, side.notes TO visitor;
"""
READ = "SELECT tenant FROM notes ORDER BY 1"
SET_CONFIG = "SELECT set_config($1, $2, true)"
SET_PAIRS = "select set_config(el->>0, el->>1, true) from json_array_elements($1::json) el"


@pytest.fixture(scope="module")
def target(session_directory, pair):
    pair.primary.query(f"CREATE DATABASE {DBNAME} OWNER app")
    pair.primary.query("CREATE ROLE visitor ROLE app")
    pair.primary.query(SCHEMA, dbname=DBNAME, user="app")
    pair.await_replay()
    balancer = PgBalancer(session_directory, pair, **SETTINGS | {"num_init_children": 1, "max_pool": 4})
    yield balancer
    balancer.stop()


@pytest.fixture
def client(target):
    with connected(target, DBNAME, options="-c pgbalancer.report_route=on") as client:
        await_standby(client, READ)
        yield client


def batch(*statements):
    return b"".join(fe.extended(sql, [value.encode() for value in values]) for sql, *values in statements) + fe.sync()


BEGINNINGS = {
    "set local": [fe.query("SET LOCAL ROLE visitor"), fe.query("SET LOCAL app.tenant = 'a'")],
    "one query": [fe.query("SELECT set_config('app.tenant', 'a', TRUE);; set local role visitor; ")],
    "bound names": [batch((SET_CONFIG, "role", "visitor"), (SET_CONFIG, "app.tenant", "a"))],
    "one list": [batch(("select set_config('search_path', $1, true), set_config('role', $2, true), set_config($3, $4, true)",
                        "public", "visitor", "app.tenant", "a"))],
    "json pairs": [batch((SET_PAIRS, '[["role", "visitor"], ["app.tenant", "a"]]'))],
    "json object": [fe.query("""SELECT set_config(key, value, true) FROM json_each_text('{"role": "visitor", "app.tenant": "a"}')""")],
    "savepoints": [*map(fe.query, ["SAVEPOINT s", "SET LOCAL ROLE visitor; SET LOCAL app.tenant = a", "RELEASE s",
                                   "SAVEPOINT s; SET LOCAL app.tenant = b", "ROLLBACK TO s"])],
    "read only": [fe.query("SET TRANSACTION READ ONLY"), fe.query("SET LOCAL ROLE visitor; SET LOCAL app.tenant = a")],
}  # fmt: skip


@pytest.mark.parametrize("name", BEGINNINGS)
def test_a_transaction_with_row_security_reads_on_the_standby(client, name):
    client.rows("BEGIN")
    for messages in BEGINNINGS[name]:
        assert read(client, messages).role == "standby"
    for messages in fe.query(READ), batch(("SELECT tenant || coalesce(current_setting('response.status', true), '') FROM notes",)):
        assert read(client, messages) == Read([[b"a"]], "standby", "balanced")
    assert read(client, fe.query(f"/*+ pgbalancer: primary */ {READ}")) == Read([[b"a"]], "primary", "hint")
    client.rows("COMMIT")
    assert read(client, fe.query(READ)) == Read([[b"a"], [b"b"]], "standby", "balanced")


TENANT_A = "SELECT set_config('app.tenant', 'a', true)"
WHOLE = ["BEGIN READ ONLY", "SET LOCAL ROLE visitor", TENANT_A, READ, "COMMIT"]


@pytest.mark.parametrize("cuts", [(), (1,), (2,), (3,), (4,), (1, 4)])
@pytest.mark.parametrize("request_of", [lambda part: fe.query("; ".join(part)), lambda part: batch(*zip(part))], ids=["query", "batch"])
def test_a_transaction_in_few_requests_reads_on_the_standby(client, request_of, cuts):
    for begin, end in zip((0, *cuts), (*cuts, len(WHOLE))):
        result = read(client, request_of(WHOLE[begin:end]))
        if READ in WHOLE[begin:end]:
            assert result == Read([[b"a"]] * (1 + (TENANT_A in WHOLE[begin:end])), "standby", "balanced")
    assert client.ask(fe.sync())[-1].payload == b"I"
    assert read(client, fe.query(READ)) == Read([[b"a"], [b"b"]], "standby", "balanced")


def test_with_share_a_setting_that_began_as_local_stays_with_its_session(session_directory, pair, target):
    balancer = PgBalancer(session_directory, pair, **SETTINGS | {"num_init_children": 1, "max_pool": 4, "session_state": "share"})
    with contextlib.ExitStack() as stack:
        stack.callback(balancer.stop)
        client, other = (stack.enter_context(connected(balancer, DBNAME, options="-c pgbalancer.report_route=on")) for _ in range(2))
        default = other.parameters["TimeZone"]
        await_standby(client, READ)
        client.rows("BEGIN")
        assert read(client, fe.query("SET LOCAL TimeZone = 'Asia/Tokyo'")).role == "standby"
        client.rows("SET TimeZone = 'Asia/Tokyo'")
        client.rows("COMMIT")
        shown = "/*+ pgbalancer: primary */ SHOW TimeZone"
        assert [other.value(shown), client.value(shown)] == [default, "Asia/Tokyo"]


@pytest.mark.parametrize("writes", [False, True])
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_a_path_that_is_set_before_each_statement_lasts_after_a_commit(target, client, end, writes):
    """django-tenants sends this."""
    client.rows("BEGIN")
    for number in range(20):
        for sql in f"SAVEPOINT s{number}", READ, f"RELEASE SAVEPOINT s{number}":
            client.rows("SET search_path = 'side','public'")
            assert read(client, fe.query(sql)) == Read([[b"side"]] * (sql == READ), "standby", "balanced")
    client.rows("INSERT INTO visits VALUES ('a')" if writes else "")
    client.rows(end)
    with connected(target, DBNAME) as other:
        for sql in READ, f"/*+ pgbalancer: primary */ {READ}":
            assert other.rows(sql) == [[b"a"], [b"b"]]
            assert client.rows(sql) == ([[b"side"]] if end == "COMMIT" else [[b"a"], [b"b"]])


def test_explain_route_knows_a_whole_transaction_in_one_query(client):
    assert client.rows("EXPLAIN ROUTE " + "; ".join(WHOLE))[0][3:5] == [b"standby", b"balanced"]


@pytest.mark.parametrize("sql", [
    "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", "SET TRANSACTION READ WRITE", "SET LOCAL client_encoding = LATIN1",
    "SELECT set_config('app.tenant', random()::text, true)", "SELECT set_config('app.tenant', tenant, true) FROM notes",
    "SELECT set_config('idle_in_transaction_session_timeout', '1h', true)", "SELECT set_config('app.tenant', 'now'::time::text, true)",
    SET_PAIRS.replace("$1", """'[["app.tenant", "a"], ["transaction_read_only", "on"]]'"""), "SET app.tenant = 'a'", "SET ROLE visitor",
])  # fmt: skip
def test_a_setting_that_cannot_be_repeated_opens_the_transaction_on_the_primary(client, sql):
    client.rows("BEGIN")
    assert read(client, fe.query(sql)).role == "primary"
    assert read(client, fe.query(READ)).reason == "in transaction"


def test_a_begin_in_the_batch_of_the_first_statement_stays_deferred(client):
    """pgjdbc sends BEGIN like this, and gives SET a row limit."""
    limited = fe.parse("", "SET LOCAL ROLE visitor") + fe.bind("", "") + fe.execute("", 1)
    assert read(client, fe.extended("BEGIN") + limited + batch((SET_CONFIG, "app.tenant", "a"))).role == "standby"
    assert read(client, batch((READ,))) == Read([[b"a"]], "standby", "balanced")


def test_a_begin_without_a_sync_before_a_query_stays_deferred(client):
    """pgjdbc 42.5 sends this with autosave."""
    client.ask(fe.extended("BEGIN"), fe.query("SAVEPOINT s"))
    assert read(client, batch((READ,))).role == "standby"


def test_a_portal_can_be_executed_in_a_later_batch(client):
    client.rows("BEGIN")
    client.ask(fe.parse("", READ), fe.bind("", ""), fe.sync())
    assert answer_in(client.ask(fe.execute(), fe.sync())) == [[b"a"], [b"b"]]


def test_a_local_role_decides_who_may_be_terminated(target, client):
    with connected(target, DBNAME) as victim:
        pid = victim.rows("SELECT pg_backend_pid()")[0][0].decode()
        client.rows("BEGIN")
        client.rows("SET LOCAL ROLE visitor")
        assert any(m.kind == b"E" and b"C42501" in m.payload for m in client.ask(fe.query(f"SELECT pg_terminate_backend({pid})")))
        assert victim.rows("SELECT 1") == [[b"1"]]


def test_a_retry_on_the_primary_keeps_the_completed_settings(client, pair):
    await_standby(client, "SELECT count(*) FROM pg_class")  # like the new table below, this read needs all earlier writes
    pause_replay(pair.standbys[0])
    try:
        pair.primary.query("CREATE TABLE young AS SELECT 1", dbname=DBNAME, user="app")
        client.rows("BEGIN")
        result = read(client, batch((SET_CONFIG, "app.tenant", "b"), ("SELECT tenant() FROM young",)))
        assert result == Read([[b"b"], [b"b"]], "primary", "retried")
        client.rows("COMMIT")
        result = read(client, fe.query(f"BEGIN; {TENANT_A}; SELECT tenant() FROM young; COMMIT"))
        assert (result.answer, result.role, client.ask(fe.sync())[-1].payload) == ([[b"a"], [b"a"]], "primary", b"I")
    finally:
        pair.standbys[0].query("SELECT pg_wal_replay_resume()")


@pytest.mark.parametrize("constant", [b"'\xff'", rb"E'\xff'", rb"U&'\zz'"])
def test_a_query_that_the_server_refuses_whole_begins_no_transaction(client, constant):
    replies = client.ask(fe.query(b"BEGIN; SELECT " + constant + b"; COMMIT"))
    assert [(m.kind, m.payload[-1:]) for m in replies if m.kind in b"CEZ"] == [(b"E", b"\0"), (b"Z", b"I")]


def test_losing_the_standby_before_the_commit_fails_only_the_transaction(client, pair):
    client.send(fe.query(f"BEGIN; {TENANT_A}; SELECT count(*) FROM (SELECT generate_series(1, 1e10)) endless; COMMIT"))
    terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query ~ 'endless;' AND pid <> pg_backend_pid()"
    await_condition(lambda: pair.standbys[0].query(terminate), 20, "the standby runs the read")
    replies = client.receive_ready()
    assert (answer_in(replies)[-1], replies[-1].payload) == ("57P01", b"E")
    client.rows("ROLLBACK")
    assert client.rows(READ) == [[b"a"], [b"b"]]


def test_a_chain_stays_read_only_after_an_error_on_the_standby(client):
    """PostgreSQL's manual promises this. PostgreSQL itself forgets the options of BEGIN when it undoes the settings of a failed block."""
    client.rows("BEGIN READ ONLY")
    assert answer_in(client.ask(fe.query("SELECT 1 / 0 FROM notes"))) == ["22012"]
    client.rows("ROLLBACK AND CHAIN")
    assert answer_in(client.ask(fe.query("INSERT INTO visits VALUES ('a')"))) == ["25006"]


def random_statement(rng):
    tenant = rng.choice("ab")
    settings = [
        ("SET LOCAL ROLE visitor",), ("SET LOCAL ROLE app",), (f"SET LOCAL app.tenant = '{tenant}'",), (SET_CONFIG, "app.tenant", tenant),
        ("SET LOCAL search_path = side, public",), (SET_CONFIG, "TimeZone", rng.choice(["Asia/Tokyo", "Europe/Oslo"])),
        (f"SELECT set_config('application_name', '{tenant}', true)",), ("SET TRANSACTION READ ONLY",),
        (SET_PAIRS, f'[["app.tenant", "{tenant}"], ["role", "visitor"]]'), (f"SET application_name = 'kept {tenant}'",),
        (f"SET search_path = {rng.choice(['side, public', 'public'])}",), *[(f"SAVEPOINT {rng.choice('sst')}",)] * 3,
    ]  # fmt: skip
    reads = [(READ,), ("SELECT current_user, nullif(tenant(), ''), to_timestamp(0)",), ("SHOW search_path",)]
    others = [
        ("INSERT INTO visits VALUES (nullif(tenant(), '')) RETURNING *, current_user",), ("SHOW work_mem",), ("SELECT 1 / 0",),
        ("SET LOCAL ROLE nobody",), ("SET TRANSACTION READ WRITE",), ("COMMIT AND CHAIN",),
        *[(f"{rng.choice(['RELEASE', 'ROLLBACK TO'])} {rng.choice('sst')}",)] * 6,
    ]  # fmt: skip
    return rng.choice(rng.choices([settings, reads, others], [6, 6, 2])[0])


def random_request(rng, status):
    if status == b"I" and rng.random() < 0.6:
        return fe.query(rng.choice(["BEGIN", "BEGIN", "BEGIN READ ONLY", READ]))
    if status == b"E" and rng.random() < 0.3:
        return rng.choice([fe.query("ROLLBACK TO s"), batch(("ROLLBACK TO s",))])
    if status != b"I" and rng.random() < (0.7 if status == b"E" else 0.15):
        end = rng.choice(["COMMIT", "COMMIT", "ROLLBACK", "ROLLBACK AND CHAIN"])
        return rng.choice([fe.query(end), batch((end,))])
    if status != b"I" and rng.random() < 0.15:
        return fe.bind("", "read") + fe.execute() + fe.sync()
    statements = [("BEGIN",)] * (status == b"I") + [random_statement(rng) for _ in range(rng.choice([1, 1, 2, 3]))]
    if rng.random() < 0.2:
        statements += rng.choice([[("COMMIT",)]] * 3 + [[("COMMIT",), (READ,)]])
    if rng.random() < 0.5 and all(len(statement) == 1 for statement in statements):
        return fe.query("; ".join(sql for sql, in statements))
    return batch(*statements)


def outcome(client, messages):
    replies = client.ask(messages)
    reported = [client.parameters[name] for name in ("TimeZone", "application_name")]
    return answer_in(replies), [m.payload for m in replies if m.kind in b"CZ"], reported


@pytest.mark.parametrize("seed", [seed if seed in (0, 1, 18) else pytest.param(seed, marks=pytest.mark.long) for seed in range(200)])
def test_random_transactions_get_the_answers_of_postgresql(target, pair, client, seed):
    rng = random.Random(seed)
    with contextlib.ExitStack() as stack:
        ours = [stack.enter_context(connected(target, DBNAME, options="-c pgbalancer.report_route=on")) for _ in range(3)]
        twins = [stack.enter_context(connected(pair.primary, DBNAME)) for _ in ours]
        for session in ours + twins:
            session.ask(fe.parse("read", READ), fe.sync())
        statuses, begins, on_standby = [b"I"] * 3, [b""] * 3, 0
        for _ in range(400):
            number = rng.randrange(3)
            messages = random_request(rng, statuses[number])
            if statuses[number] == b"I":
                begins[number] = messages
            elif statuses[number] == b"E" and b"AND CHAIN" in messages and begins[number] == fe.query("BEGIN READ ONLY"):
                continue  # PostgreSQL forgets READ ONLY here, against its manual
            print(number, messages)  # shown if the test has failed
            expected = outcome(twins[number], messages)
            assert outcome(ours[number], messages) == expected
            statuses[number] = expected[1][-1]
            on_standby += ours[number].parameters["pgbalancer.node_role"] == "standby"
        assert on_standby > 50


LOCAL_PATHS = {
    "SET LOCAL": lambda schema, number: fe.query(f"SET LOCAL search_path = {schema}"),
    "bound, beside a value that varies": lambda schema, number: batch(
        ("SELECT set_config($1, $2, true), set_config('app.request', $3, true)", "search_path", schema, str(number))
    ),
}


@pytest.mark.parametrize("way", LOCAL_PATHS)
@pytest.mark.parametrize("begin", ["BEGIN READ ONLY", "BEGIN ISOLATION LEVEL SERIALIZABLE"], ids=["standby", "primary"])
def test_a_statement_stays_prepared_for_the_clients_with_the_same_local_search_path(session_directory, pair, stack, way, begin):
    """The parameter has another type in each schema, so a statement of the other schema would give a wrong answer or an error."""
    dbname = stack.enter_context(pair.database("local_paths"))
    for schema, value in ("numbers", "7"), ("texts", "'07'::text"):
        pair.primary.query(f"CREATE SCHEMA {schema}; CREATE TABLE {schema}.t AS SELECT {value} AS v", dbname=dbname)
    pair.await_replay()
    balancer = PgBalancer(session_directory, pair, **SETTINGS | {"num_init_children": 1, "max_pool": 2})
    stack.callback(balancer.stop)
    options = "-c pgbalancer.report_route=on -c log_min_duration_statement=0"
    clients = [(stack.enter_context(connected(balancer, dbname, "postgres", options=options)), one) for one in ["numbers", "texts"] * 2]
    await_standby(clients[0][0], "SELECT v FROM numbers.t")

    def parses():
        return sum(len(re.findall(r"parse \w+: SELECT v FROM t WHERE", server.log_text())) for server in pair.servers)

    def play(numbers):
        for number in numbers:
            for client, schema in clients:
                client.rows(begin)
                client.ask(LOCAL_PATHS[way](schema, number))
                parse = b"" if number else fe.parse("s", "SELECT v FROM t WHERE v = $1")
                reply = client.ask(parse + fe.bind("", "s", [b"07"]) + fe.execute() + fe.sync())
                assert [message.values for message in reply if message.kind == b"D"] == [[b"7" if schema == "numbers" else b"07"]]
                client.rows("COMMIT")

    play(range(2))
    assert balancer.command("ctl", "reconnect").returncode == 0
    before = parses()
    play(range(2, 12))
    assert 2 <= parses() - before <= 8  # each schema's statement, on at most two connections of each node
