"""`bctl why` compares each statement, and each user's logins, with their own past."""

import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.credentials import SECRET, bearer, token
from support.incident import SLOW
from support.postgres import USERS, PostgresCluster
from support.raw_client import RawClient
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PASSWORDS = {"client_auth_method": "password", "secrets": ["app:TEXT" + USERS["app"]]}
FIND = "SELECT pg_sleep(s) FROM knob"


def repeat(incident, count, *statements, pause=0.05, **login):
    """Each of `count` clients repeats the statements until the test ends. A function among them does its own work."""
    clients, stop = incident.clients(count, **login), threading.Event()

    def work(client):
        while not stop.wait(pause):
            for one in statements:
                one(client) if callable(one) else client.query(one)

    threads = incident.stack.enter_context(ThreadPoolExecutor(count))
    for client in clients:
        incident.stack.callback(threads.submit(work, client).result)
    incident.stack.callback(stop.set)


def start(incident, **settings):
    """Returns a client of the server itself."""
    (owner,) = incident.clients(1, incident.cluster.primary)
    owner.rows("CREATE TABLE knob AS SELECT 0.0 AS s; CREATE TABLE orders (id serial PRIMARY KEY, note text)")
    incident.start(**{"max_pool": 32} | settings)
    return owner


def top(incident):
    return incident.rest.get("/api/v1/statements").json["statements"]


def await_calls(incident, calls):
    await_condition(lambda: any(one["calls"] >= calls for one in top(incident)), 60)


def log_in(incident, password, user="app"):
    with RawClient(incident.balancer) as client:
        client.start(incident.dbname, user, password=password)


@pytest.mark.parametrize("value, words", [(2147483647, "2200H (a sequence has run out)"), (1, "23505 (duplicate key)")])
def test_one_failing_statement_is_named_among_reads_until_it_works(incident, value, words):
    owner = start(incident)
    owner.rows("INSERT INTO orders SELECT FROM generate_series(1, 5000)")
    repeat(incident, 1, *["TABLE knob"] * 4, "INSERT INTO orders (note) VALUES ('secret')")
    await_calls(incident, 200)
    owner.rows(f"SELECT setval('orders_id_seq', {value})")
    sentence = incident.await_cause("failing_statements", words)["sentence"]
    constraint = " violates orders_pkey" if value == 1 else ""
    assert re.search(rf"since \d+ s: INSERT INTO orders \(note\) VALUES \(\?\){constraint}\. ", sentence)
    owner.rows("SELECT setval('orders_id_seq', 100000)")
    incident.await_relief([])


def test_deadlocks_are_named_although_most_calls_succeed(incident):
    start(incident).rows("INSERT INTO orders VALUES (1), (2)")
    first, second = clients = incident.clients(2, user="postgres")
    # Each round has statements of its own, so that none of them fails often.
    for number in range(6):
        lock = f"SELECT id AS round{number} FROM orders WHERE id = %d FOR UPDATE"
        for _ in range(30):
            first.rows(lock % 1)
        for client, row in (first, 1), (second, 2):
            client.rows("BEGIN; SET LOCAL deadlock_timeout = '20ms'")
            client.rows(lock % row)
        incident.send([first], lock % 2)
        incident.send([second], lock % 1)
        assert [one.fields["C"] for client in clients for one in client.receive_ready() if one.kind == b"E"] == ["40P01"]
        for client in clients:
            client.rows("ROLLBACK")
    cause = incident.await_cause("failing_statements", "40P01 (deadlock)")
    assert "FROM orders WHERE id = ? FOR UPDATE" in cause["sentence"] and "same order" in cause["advice"]


def test_a_missing_partition_is_told_from_a_check_with_the_same_sqlstate(incident):
    start(incident).rows("CREATE TABLE events (day int) PARTITION BY RANGE (day)")
    repeat(incident, 1, "INSERT INTO events VALUES (1)")
    assert "Create" in incident.await_cause("failing_statements", "23514 (no partition for the row)")["advice"]


def test_writes_that_have_become_read_only_degrade_the_health(incident):
    start(incident)
    repeat(incident, 1, *["TABLE knob"] * 4, "INSERT INTO orders (note) VALUES ('')")
    await_calls(incident, 300)
    incident.clients(1)[0].rows(f"ALTER DATABASE {incident.dbname} SET default_transaction_read_only = on")
    await_condition(lambda: "writes fail with SQLSTATE 25006" in str(incident.rest.get("/api/v1/health").json), 30)


@pytest.mark.parametrize("size, name", [(3, "slow_statements"), (32, "changed_load")], ids=["full pool", "with room"])
def test_a_statement_that_became_slow_is_named_with_both_times(incident, size, name):
    owner = start(incident, default_pool_size=size, num_init_children=2)
    repeat(incident, 12, FIND, pause=0.1, application_name="finder")
    await_calls(incident, 300)
    owner.rows("UPDATE knob SET s = 0.4")
    cause = incident.await_cause(name, "(finder) takes 4")
    assert re.search(rf" ms instead of [\d.]+ ms since \d+ s: {re.escape(FIND)}$", cause["sentence"].split(". ")[0])
    assert "EXPLAIN" in cause["advice"] and not cause["command"]
    owner.rows("UPDATE knob SET s = 0")
    incident.await_relief([])


def test_a_transaction_on_a_standby_is_named_first_when_a_queue_slows_down(incident):
    incident.own_cluster(PostgresCluster(incident.session, standbys=1))
    incident.cluster.primary.query("GRANT CREATE ON SCHEMA public TO app")
    owner = start(incident, backend_weight1=0)
    incident.cluster.await_replay()
    standby = incident.cluster.standbys[0]
    (without_snapshot,) = incident.clients(1, standby, application_name="harmless")
    without_snapshot.rows("BEGIN")
    (report,) = incident.clients(1, standby, application_name="report")
    report.rows("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE orders")
    repeat(incident, 3, FIND, application_name="worker")
    await_calls(incident, 200)
    owner.rows("UPDATE knob SET s = 0.2")  # slows the statement as dead rows do, but on any machine alike
    (cause,) = await_condition(incident.causes, 60)
    assert re.match(rf"Server process \d+ \(app, report\) on node 1 \(.*, port {standby.port}\) has kept VACUUM", cause["sentence"])
    assert "(worker) takes" in cause["sentence"] and "End that transaction" in cause["advice"] and not cause["command"]
    report.rows("COMMIT")
    await_condition(lambda: incident.causes()[0]["sentence"].startswith("A statement of"), 30)


@pytest.mark.parametrize(
    "statements, words",
    [
        (["SELECT pg_sleep(0.2) AS report"], "a new statement of"),
        (["BEGIN", "SELECT txid_current()", lambda client: client.is_silent(0.5), "COMMIT"], "wait for their application"),
    ],
    ids=["new statement", "slow application"],
)
def test_a_deployment_that_fills_the_pool_gets_no_larger_pool(incident, statements, words):
    start(incident, max_pool=3)
    repeat(incident, 1, FIND)
    await_calls(incident, 70)
    repeat(incident, 14, *statements, pause=0, application_name="deployed")
    cause = incident.await_cause("slow_statements", words)
    assert "deployed" in cause["sentence"].split(". ")[0] and not cause["command"]


@pytest.mark.long
def test_a_contended_row_is_named_while_the_pool_has_room(incident):
    start(incident)
    repeat(incident, 1, FIND)
    await_calls(incident, 80)
    repeat(incident, 10, "BEGIN", "UPDATE knob SET s = 0", lambda client: client.is_silent(0.05), "COMMIT")
    incident.await_cause("changed_load", "sessions wait for locks: UPDATE knob")


def test_statements_that_do_not_end_are_shown_while_the_pool_has_room(incident):
    start(incident)
    incident.occupy(incident.clients(20), SLOW)
    assert "SELECT pg_sleep(?)" in incident.await_cause("long_statements", "20 statements of")["sentence"]
    assert top(incident)[0]["running"] == 20 and top(incident)[0]["longest_running_ms"] > 9000
    assert "still running: 20, for up to" in incident.bctl("top", "-F", "table").out
    incident.run_printed_command()
    repeat(incident, 1, FIND)  # in a pool without other work, the canceled statements would be named for 30 s
    incident.await_relief([])
    assert {one["running"] for one in top(incident)} == {0}


def test_only_operators_see_the_statement_and_whose_logins_fail(make_balancer, incident):
    incident.balancer = make_balancer(**PASSWORDS, login_failure_delay=0, rest_api_auth="on", rest_api_secret_key=SECRET)
    viewer, operator = (RestClient(incident.balancer.rest_port, headers=bearer(token(role=role))) for role in ("viewer", "operator"))
    logins = [lambda _: log_in(incident, "former"), lambda _: log_in(incident, "guess", "\x1b[2Jstranger")]
    repeat(incident, 1, "SELECT 1", "SELECT 2", "TABLE missing", *logins, password=USERS["app"])
    await_condition(lambda: len(operator.get("/api/v1/why").json["causes"]) == 3, 30)
    statement, user, stranger = (cause["sentence"] for cause in operator.get("/api/v1/why").json["causes"])
    assert "TABLE missing" in statement and "stranger" in stranger and "\x1b" not in stranger
    assert re.search(r"28P01 .* s: user app, lately from 127\.0\.0\.1\. ", user)
    await_condition(lambda: "42P01" in viewer.get("/api/v1/failover/history").text, 30)
    for path in "why", "failover/history":
        assert not re.search("missing|stranger|lately from", viewer.get("/api/v1/" + path).text)
    assert viewer.get("/api/v1/health").json["status"] == "ok" and "TABLE missing" not in incident.balancer.log_text()


def test_a_long_column_list_gives_way_to_the_table(incident):
    start(incident)
    columns = ", ".join(f'"t"."id" AS "column_{i}"' for i in range(80))
    rests = "FROM orders t", ", 1 FROM orders t", "FROM gone t WHERE id = 1"
    repeat(incident, 1, *(f"SELECT {columns} {rest}" for rest in rests))
    incident.await_cause("failing_statements", "FROM gone t WHERE id = ?")
    assert sorted(one["statement"].split(", [...] ")[1] for one in top(incident)) == ["FROM gone t WHERE id = ?", *["FROM orders t"] * 2]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_ten_minutes_of_healthy_uneven_load_have_no_cause(incident):
    start(incident, **PASSWORDS, num_init_children=2)
    began, login = time.monotonic(), {"password": USERS["app"]}

    def request(client):
        client.rows(f"SELECT * FROM orders WHERE id = {random.randrange(1000)}")
        client.query(f"INSERT INTO orders VALUES ({1 if random.random() < 0.2 else random.randrange(10**9)})")
        client.rows(f"SELECT pg_sleep({0.3 if random.random() < 0.01 else 0.001}) AS search")

    def burst(client):
        period, second = divmod(time.monotonic() - began, 47)
        if second > 44 - period:
            request(client)

    repeat(incident, 3, request, pause=0.3, **login)
    repeat(incident, 15, burst, pause=0.1, **login)
    repeat(incident, 1, "INSERT INTO orders (id) VALUES (1)", pause=0.5, **login)
    repeat(incident, 1, "SELECT pg_sleep(3 + 20 * random()) AS report", pause=50, **login)
    repeat(incident, 1, *[lambda _: log_in(incident, "mistyped")] * 2, lambda _: log_in(incident, **login), "SELEC", pause=40, **login)
    (idle,) = incident.clients(1, **login)
    while time.monotonic() < began + 600:
        assert idle.is_silent(0.5) and incident.causes() == []
    assert "problem: " not in incident.balancer.log_text()
