"""The REST API and bctl list the sessions of clients, cancel their statements, and end them."""

import resource
import signal
import subprocess
import sys
import time

import pytest

from support import frontend, processes
from support.bctl import Bctl
from support.credentials import SECRET, bearer, token
from support.openapi import CheckedClient, Description
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PATH = "/api/v1/sessions"


def sessions(balancer, query: str = "") -> list[dict]:
    answer = RestClient(balancer.rest_port).get(PATH + query)
    assert answer.status == 200, answer.text
    return answer.json["sessions"]


def session_of(balancer, application: str, state: str) -> dict:
    query = f"?application={application}&state={state}"
    return await_condition(lambda: sessions(balancer, query), what=f"{application} is {state}")[0]


def sqlstates(messages) -> list[str]:
    return [message.fields["C"] for message in messages if message.kind == b"E"]


@pytest.fixture
def incident(make_balancer, raw):
    """A pgbalancer whose three server connections are taken, and a client in each state."""
    balancer = make_balancer(num_init_children=1, max_pool=3)
    clients = {name: raw(balancer, application_name=name) for name in ("idler", "holder", "victim", "listener", "queued")}
    clients["idler"].query("CREATE TABLE stock AS SELECT 1 AS n")
    clients["listener"].query("LISTEN news")
    clients["holder"].query("BEGIN")
    clients["holder"].query("UPDATE stock SET n = 4711 /* secret */")
    clients["victim"].send(frontend.query("DELETE FROM stock WHERE n IN (1, 2, 3)"))
    session_of(balancer, "victim", "active")
    clients["queued"].send(frontend.query("SELECT 'secret'"))
    session_of(balancer, "queued", "waiting")
    return balancer, clients


def test_each_state_is_listed_filtered_and_sorted(incident, cluster, dbname):
    balancer, _ = incident
    rest = RestClient(balancer.rest_port)
    await_condition(lambda: session_of(balancer, "victim", "active")["detail"], 30)
    listed = CheckedClient(balancer.rest_port, Description(rest)).get(PATH).json["sessions"]
    listed = [s for s in listed if s["database"] == dbname]
    assert [(s["application"], s["state"], s["detail"], s["node"], s["statement"]) for s in listed] == [
        ("idler", "idle", None, None, "CREATE TABLE stock AS SELECT ? AS n"),
        ("holder", "idle_in_transaction", None, 0, "UPDATE stock SET n = ?"),
        ("victim", "active", f"lock of session {listed[1]['id']}", 0, "DELETE FROM stock WHERE n IN (?, ...)"),
        ("listener", "pinned", "listen", 0, "LISTEN news"),
        ("queued", "waiting", "server connection", None, "SELECT ?"),
    ]
    assert {(s["address"], s["user"]) for s in listed} == {("127.0.0.1", "app")}
    assert cluster.primary.scalar(f"SELECT state FROM pg_stat_activity WHERE pid = {listed[1]['server_pid']}") == "idle in transaction"
    assert listed[1]["seconds"] >= listed[2]["seconds"] >= listed[4]["seconds"]
    assert [s["application"] for s in sessions(balancer, "?state=pinned,waiting&sort=-application")] == ["queued", "listener"]
    first = rest.get(PATH + "?node=0&user=app&sort=state&limit=1").json
    assert (first["total"], [s["application"] for s in first["sessions"]]) == (3, ["victim"])
    assert sessions(balancer, "?database=other") == []
    for query in "state=busy", "state=", "node=-1", "sort=size", "sort=-", "limit=0", "usr=app", "%ff=1":
        assert rest.get(f"{PATH}?{query}").status == 400, query
    for ids in [], [-1], [1.5], ["1"], [1 << 32], 1, list(range(1001)):
        assert rest.post(PATH + "/end", {"ids": ids}).status == 400, ids


def test_pool_processes_tells_the_holder_from_its_victim(incident):
    balancer, _ = incident

    def states() -> set[tuple]:
        (worker,) = RestClient(balancer.rest_port).get("/api/v1/pool/processes").json["processes"]
        return {(pool["session_id"], pool["session_state"]) for pool in worker["pools"]}

    await_condition(lambda: states() == {(s["id"], s["state"]) for s in sessions(balancer, "?node=0")})


def test_bctl_cancels_and_ends(incident, tmp_path):
    balancer, clients = incident
    bctl = Bctl(tmp_path, "-p", str(balancer.rest_port))
    ids = {row[4]: row[0] for row in bctl("sessions", "--user=app").rows}
    assert "no statement to cancel" in bctl("sessions", "cancel", ids["holder"]).out
    for name in "queued", "victim":
        assert bctl("sessions", "cancel", ids[name]).code == 0
        assert sqlstates(clients[name].receive_ready()) == ["57014"]
    assert bctl("sessions", "end", ids["holder"], "999999").out == f"ended session {ids['holder']}; session 999999 not found\n"
    assert sqlstates(clients["holder"].receive_to_end()) == ["57P01"]
    assert clients["victim"].value("SELECT n FROM stock FOR UPDATE") == "1"
    assert [bctl("sessions", *words).code for words in (("end", ids["holder"]), ("end", "x"), ("--state=busy",))] == [5, 2, 2]
    assert f"POST {PATH}/end (sessions {ids['holder']}, 999999): 200 done" in balancer.log_text()


def test_the_last_statement_of_each_protocol(balancer, raw, tmp_path):
    client = raw(balancer, application_name="talker")

    def shown() -> str | None:
        return sessions(balancer, "?application=talker")[0]["statement"]

    assert shown() is None
    client.ask(frontend.parse("kept", "SELECT $1::text, 'secret'"), frontend.sync())
    assert shown() == "SELECT $1::text, ?"
    client.query("SELECT 'it's a secret'")
    assert shown() == "SELECT ..."
    client.ask(frontend.bind("", "kept", [b"secret"]), frontend.execute(), frontend.sync())
    assert shown() == "SELECT $1::text, ?"
    client.query("SELECT '" + "secret" * 720_000 + "'")
    assert shown() is None
    client.ask(frontend.parse("", "BEGIN"), frontend.bind(), frontend.execute(), frontend.sync())
    assert session_of(balancer, "talker", "idle_in_transaction")["statement"].upper() == "BEGIN"  # as first cached
    client.ask(frontend.query(b'SELECT "\x1b[31m\n\t\xff<>"'))
    assert shown() == 'SELECT "\x1b[31m\n\t\ufffd<>"'
    (row,) = Bctl(tmp_path, "-p", str(balancer.rest_port))("sessions", "--application=talker").rows
    assert len(row) == 11 and "\x1b" not in row[10]


def test_a_session_on_a_server_that_is_no_node(make_balancer, cluster, raw):
    server = {"database_hostname0": cluster.primary.host, "database_port0": cluster.primary.port, "database_dbname0": "postgres"}
    balancer = make_balancer(database_name0="away", database_name1="*", **server)
    client = raw(balancer, "away", application_name="visitor")
    pid = client.value("BEGIN; SELECT pg_backend_pid()")
    listed = session_of(balancer, "visitor", "idle_in_transaction")
    assert (listed["database"], listed["node"], listed["server_pid"]) == ("away", None, int(pid))
    assert listed["statement"] == "BEGIN; SELECT pg_backend_pid()"


def test_viewers_see_no_statements(make_balancer, raw):
    balancer = make_balancer(rest_api_auth="on", rest_api_secret_key=SECRET)
    raw(balancer, application_name="talker").query("SELECT 1")
    for role, statement in ("viewer", None), ("operator", "SELECT ?"):
        answer = RestClient(balancer.rest_port, headers=bearer(token(role=role))).get(PATH + "?application=talker")
        assert [s["statement"] for s in answer.json["sessions"]] == [statement]


def test_a_long_list_is_complete_and_many_sessions_end_at_once(make_balancer, raw, dbname):
    balancer = make_balancer(num_init_children=1, max_client_conn=500)
    for _ in range(450):
        raw(balancer)
    ids = [s["id"] for s in sessions(balancer, "?database=" + dbname)]
    assert len(set(ids)) == 450
    assert RestClient(balancer.rest_port).post(PATH + "/end", {"ids": ids[1:]}).status == 200
    assert [s["id"] for s in sessions(balancer, "?database=" + dbname)] == ids[:1]


def test_a_silent_worker_is_reported(make_balancer, tmp_path):
    balancer = make_balancer(num_init_children=2)
    stopped = balancer.worker_pids()[0]
    processes.send_signal(stopped, signal.SIGSTOP)
    try:
        listing = Bctl(tmp_path, "-p", str(balancer.rest_port)).start("sessions")
        answer = RestClient(balancer.rest_port).post(PATH + "/end", {"ids": [999999]})
        assert answer.status == 504 and "does not respond" in answer.json["error"]
        assert listing.wait(20) == 1
        listing.communicate()
    finally:
        processes.send_signal(stopped, signal.SIGCONT)
    await_condition(lambda: RestClient(balancer.rest_port).get(PATH).json["silent_workers"] == [])


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.timed
def test_ten_thousand_sessions_are_listed_quickly(make_balancer, raw):
    """All clients are in one worker, which is the worst case for the client that is timed."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    balancer = make_balancer(num_init_children=1, max_client_conn=10100)
    for _ in range(10000):
        client = raw(balancer)
        client.query("SELECT relname, relkind, relpages FROM pg_class WHERE oid = 1259 AND relname <> 'nothing'")
    fetch = f"import urllib.request as u; assert u.urlopen('http://127.0.0.1:{balancer.rest_port}{PATH}').read().count(b'relkind') >= 9999"
    rounds = []
    for _ in range(5):
        began, slowest = time.monotonic(), 0.0
        with subprocess.Popen([sys.executable, "-c", fetch]) as listing:
            while listing.poll() is None:
                sent = time.monotonic()
                client.query("SELECT 1")
                slowest = max(slowest, time.monotonic() - sent)
        assert listing.returncode == 0
        rounds.append((time.monotonic() - began, slowest))
    seconds, delay = (sorted(figures)[2] for figures in zip(*rounds))
    print(f"10,000 sessions, median of 5 lists: {seconds:.3f} s; slowest statement meanwhile: {delay * 1000:.1f} ms")
    assert seconds < 1 and delay < 0.010
