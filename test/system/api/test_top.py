"""`bctl top` and its route count each statement as the servers do, and show no value."""

import collections
import random
import re

import pytest

from support import frontend as fe
from support.advice import Adviser, tallies
from support.balancer import PgBalancer
from support.credentials import SECRET, bearer, token
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PATH = "/api/v1/statements"


def run(sql: str) -> bytes:
    """pg_stat_statements misses a SELECT whose portal is still open when its transaction fails, so the portal is closed."""
    return fe.parse("", sql) + fe.bind() + fe.execute() + fe.close_portal()


def random_request(rng: random.Random) -> bytes:
    """A Query or batch. Its statements can fail at Parse, Bind or Execute, and each table has one shape of statement."""

    def statement() -> str:
        n = rng.randrange(6)
        shapes = [f"SELECT 1 / {n} FROM t1", f"SELECT 1 / (n - {n}) FROM t2", f"UPDATE t3 SET n = 6 / {n}", "TABLE t4"]
        return rng.choice(shapes * 4 + ["TABLE t0"])

    if rng.random() < 0.4:
        return fe.query(statement())
    prepared = fe.bind("", "named") + fe.execute() + fe.close_portal()
    return b"".join(prepared if rng.random() < 0.2 else run(statement()) for _ in range(rng.randint(1, 4))) + fe.sync()


def test_calls_equal_those_of_pg_stat_statements(session_directory, request):
    cluster = PostgresCluster(session_directory, standbys=1, shared_preload_libraries="pg_stat_statements")
    request.addfinalizer(cluster.stop)
    tables = "".join(f"CREATE TABLE t{i} AS SELECT 1 AS n; GRANT ALL ON t{i} TO app;" for i in range(1, 6))
    cluster.primary.query(tables + "CREATE EXTENSION pg_stat_statements")
    cluster.await_replay()
    balancer = PgBalancer(session_directory, cluster, backend_weight0=0)
    request.addfinalizer(balancer.stop)
    clients = [connected(balancer) for _ in range(4)]
    for client in clients:
        request.addfinalizer(client.close)
        client.ask(fe.parse("named", "TABLE t5"), fe.sync())
    adviser = Adviser(balancer, "postgres")
    await_condition(lambda: clients[0].query("TABLE t4") and adviser.top()["TABLE t4"]["standby_calls"], 30, "the standby reads")
    rng, errors = random.Random(1), collections.Counter()
    for _ in range(200):
        client, requests = rng.choice(clients), [random_request(rng) for _ in range(rng.randint(1, 4))]
        if rng.random() < 0.3:
            requests = [fe.query("BEGIN"), requests[0], fe.query("COMMIT")]
        client.send(*requests)
        errors.update(m.fields["C"] for _ in requests for m in client.receive_ready() if m.kind == b"E")
    clients[0].ask(run("UPDATE t3 SET n = 6 / 1") * 1100, fe.sync())

    def by_table(pairs) -> collections.Counter:
        return collections.Counter(name for text, calls in pairs for name in re.findall(r"\bt\d\b", text) * calls)

    oracle = "SELECT query, calls FROM pg_stat_statements WHERE userid = 'app'::regrole"
    primary, standby = (by_table(server.query(oracle)) for server in cluster.servers)
    top = adviser.top()
    assert by_table((text, one["calls"]) for text, one in top.items()) == primary + standby
    assert by_table((text, one["standby_calls"]) for text, one in top.items()) == standby
    assert sum((collections.Counter(tallies(one, "errors")) for one in top.values()), collections.Counter()) == errors
    assert tallies(top["TABLE t0"], "errors") == {"42P01": errors["42P01"]}
    assert top["TABLE t4"]["errors"] == top["TABLE t5"]["errors"] == []


def test_times_waits_probes_and_pins_go_to_their_statements(single_server_balancer, raw, dbname):
    adviser = Adviser(single_server_balancer, dbname)
    holder, waiter = (raw(single_server_balancer, application_name=name) for name in ("holder", "waiter"))
    for sql in "BEGIN", "LISTEN news", "SAVEPOINT s1", "SAVEPOINT s2", "COMMIT":
        holder.query(sql)
    waiter.query("SET pgbalancer.max_wait = 100")
    waiter.query("SELECT 1 AS refused")
    waiter.query("SET pgbalancer.max_wait = 60000")
    waiter.send(fe.query("SELECT 1 AS late"))
    await_condition(lambda: adviser.rest.get("/api/v1/sessions?state=waiting").json["total"])
    holder.ask(run("SET LOCAL work_mem = 999"), run("SELECT pg_sleep(0.2)"), fe.sync())
    holder.query("UNLISTEN *")
    waiter.receive_ready()
    top = adviser.top()
    assert (tallies(top["LISTEN news"], "probes"), tallies(top["LISTEN news"], "pins")) == ({"session state": 1}, {"listen": 1})
    assert [top[text]["calls"] for text in ("BEGIN", "SAVEPOINT ?", "COMMIT")] == [1, 2, 1]
    assert top["SELECT pg_sleep(?)"]["p95_ms"] == top["SELECT pg_sleep(?)"]["executed_ms"] >= 200
    assert top["SELECT ? AS late"]["waited_ms"] >= 180
    assert tallies(top["SELECT ? AS refused"], "errors") == {"53300": 1}
    assert set(adviser.top("&application=waiter")) == {"SELECT ? AS late", "SELECT ? AS refused"}
    totals = [one["executed_ms"] + one["waited_ms"] for one in top.values()]
    assert totals == sorted(totals, reverse=True)
    waiter.send(fe.query("SELECT pg_terminate_backend(pg_backend_pid() + 0), pg_sleep(60)"))
    await_condition(lambda: any("57P01" in tallies(one, "errors") for one in adviser.top().values()))


def test_no_value_is_shown_and_names_stay_text(make_balancer, raw, dbname):
    balancer = make_balancer(application_name_add_host="on")
    adviser, client = Adviser(balancer, dbname), raw(balancer, application_name="shop")
    for sql in (
        "SELECT 'secret', E'\\'secret', $x$secret$x$, U&'secret', 47114711 /* secret */ -- secret",
        "DO $$ BEGIN RAISE 'secret'; END $$",
        "CREATE TABLE t (a text DEFAULT 'secret')",
        "ALTER ROLE nobody PASSWORD 'secret'",
        'ALTER ROLE nobody PASSWORD "secret"',
        "SET app.token TO secret",
        "SELECT 'O'secret', 'secret",
        f"SELECT '{'secret' * 720_000}'",
        'SELECT 1 AS "\x1b[2J\n"',
    ):
        client.query(sql)
    client.ask(fe.parse("", "SELECT $1::int"), fe.bind(values=[b"secret"]), fe.execute(), fe.sync())
    for condition in "true", "1 < 2":  # they differ only beyond the part that is shown
        client.query(f"SELECT {'now(), ' * 200} 1 WHERE {condition}")
    rows = adviser.bctl("top", f"--database={dbname}").rows
    assert {(len(row), row[7]) for row in rows} == {(13, "shop")}
    assert sum("now()" in row[8] for row in rows) == 2
    for text in adviser.rest.get(PATH).text, adviser.bctl.on_terminal("top").out:
        assert "CREATE TABLE" in text and not re.search("secret|47114711|\x1b\\[2J", text)


def test_only_operators_see_statements_and_a_parameter_turns_them_off(make_balancer, raw):
    balancer = make_balancer(rest_api_auth="on", rest_api_secret_key=SECRET, top_statements=0)
    viewer, admin = (RestClient(balancer.rest_port, headers=bearer(token(role=role))) for role in ("viewer", "admin"))
    client = raw(balancer)
    client.query("SELECT 1 AS unseen")
    for path in PATH, "/api/v1/advice":
        assert (viewer.get(path).status, admin.get(path).status) == (403, 409)
    assert admin.request("PATCH", "/api/v1/config", {"top_statements": 10}).status == 200
    client.query("SELECT 1 AS seen")
    assert [one["statement"] for one in admin.get(PATH).json["statements"]] == ["SELECT ? AS seen"]


@pytest.mark.parametrize("count", [3000, pytest.param(1_000_000, marks=[pytest.mark.long, pytest.mark.timeout(1800)])])
def test_many_statements_leave_memory_bounded_and_the_heavy_one_listed(make_balancer, raw, dbname, count):
    balancer = make_balancer(num_init_children=1, statement_cache_size=100)
    adviser, client = Adviser(balancer, dbname), raw(balancer)
    client.query("SELECT")
    adviser.reset()
    for start in range(0, count, 500):
        client.ask(*(run(f"SELECT 1 AS c{i}") for i in range(start, start + 500)), fe.sync())
        client.query("SELECT pg_sleep(0.02)")
        if start == 1500:
            before = balancer.user_memory_bytes()
    print(f"memory has grown by {(balancer.user_memory_bytes() - before) >> 10} kB")
    assert balancer.user_memory_bytes() - before < 4 << 20
    answer = RestClient(balancer.rest_port).get(PATH + "?limit=10000").json
    assert answer["statements"][0]["statement"] == "SELECT pg_sleep(?)" and 500 <= answer["total"] <= 1000
    if answer["seconds"] < 300:  # later, the first calls may have expired
        assert answer["statements"][0]["calls"] == count // 500
        assert sum(one["calls"] for one in answer["statements"][1:]) + answer["others"]["calls"] == count
