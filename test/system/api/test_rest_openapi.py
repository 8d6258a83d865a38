"""What openapi.json says is what the server does: each operation gives each status that is described, and no other.

The lists of operations come from openapi.json itself: whatever is described there and not brought about here fails a test.
"""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor

import jsonschema
import pytest

from support import processes
from support.balancer import PgBalancer
from support.credentials import SECRET, bearer, token, verifier
from support.moving_cluster import ADMIN, end, recovery, restarting
from support.openapi import CheckedClient, Description
from support.ports import free_port
from support.rest_client import RestClient, read_answer
from support.upgrades import install
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ROLES = ["viewer", "operator", "admin"]
API = "/api/v1"
COUNTED = {("GET", API + "/statements"), ("GET", API + "/advice")}  # test_top.py checks their status 409
# These take several pgbalancers: test_watchdog_api.py.
AMONG_SEVERAL = {("POST", API + "/watchdog/transfer"), ("POST", API + "/watchdog/nodes/{id}/remove")}
# These take a second site: test_site_apis.py checks their statuses 200 and 409.
BETWEEN_SITES = {("POST", API + "/site/take-over"), ("POST", API + "/site/follow")}


@pytest.fixture(scope="module")
def description(transaction_balancer):
    return Description(RestClient(transaction_balancer.rest_port))


@pytest.fixture(scope="module")
def with_body(description):
    return {(method, path) for method, path, operation in description.operations() if "requestBody" in operation}


@pytest.fixture(scope="module")
def guarded(module_balancer, session_directory):
    """Asks everybody who he is."""
    directory = session_directory.make("credentials")
    (directory / "users").write_text(f"chief:admin:{verifier('rule')}\n")
    files = {"rest_api_keys_file": directory / "keys", "rest_api_users_file": directory / "users"}
    return module_balancer(rest_api_auth="on", rest_api_secret_key=SECRET, **files)


def path_of(template: str, **values) -> str:
    return template.format(**{"id": 0, "file": "main.mjs", "name": "nobody"} | values)


def expect(rest: RestClient, status: int, method: str, path: str, body=None, headers: dict | None = None):
    """The answer, which has this status and is as described; HEAD answers as GET does."""
    answer = rest.request(method, path, body, headers=headers)
    assert answer.status == status, (method, path, answer.text)
    if method == "GET":
        head = rest.request("HEAD", path, headers=headers)
        # Lengths may differ: time goes on.
        assert (head.status, head.body) == (status, b"") and head.headers.keys() == answer.headers.keys(), path
    return answer


def test_the_schemas_are_schemas(description):
    for schema in description.document["components"]["schemas"].values():
        jsonschema.Draft202012Validator.check_schema(schema)


def test_no_status_is_without_a_test(description):
    described = {status for _, _, operation in description.operations() for status in operation["responses"]}
    # "default" is what the server says before it knows the path: test_rest_malformed.py.
    assert described == {"200", "400", "401", "403", "404", "409", "413", "415", "421", "429", "503", "504", "default"}


# --- 200 ---


@pytest.fixture
def managed(session_directory, moving):
    """Does nothing by itself, and whatever it is asked for."""
    directory = session_directory.make("credentials")
    (directory / "users").write_text(f"chief:admin:{verifier('rule')}\n")
    settings = recovery(moving) | restarting(moving) | {
        "rest_api_auth": "on",
        "rest_api_secret_key": SECRET,
        "rest_api_users_file": directory / "users",
        "rest_api_keys_file": directory / "keys",
        "failover_confirm_time": "1h",
        "switchover_via_sql": "on",
    }
    balancer = PgBalancer(session_directory, moving, **ADMIN | settings)
    yield balancer
    balancer.stop()
    print(balancer.log_text()[-8000:], moving.nodes[0].log_text()[-2000:])  # shown if the test has failed


def test_200(description, moving, managed):
    """The life of a cluster that operators look after: everything is asked for, and happens."""
    rest = CheckedClient(managed.rest_port, description)
    done = set()

    def do(method: str, template: str, body=None, query: str = "", **values) -> dict:
        answer = rest.request(method, path_of(API + template, **values) + query, body, timeout=90)
        assert answer.status == 200, (method, template, answer.text)
        done.add((method, API + template))
        return answer.json

    login = do("POST", "/auth/login", {"username": "chief", "password": "rule"})
    rest.headers = bearer(login["token"])
    await_condition(lambda: rest.get(API + "/health").json["nodes_up"] == 3, 20, "all nodes are up")
    do("POST", "/auth/keys", {"name": "ci", "role": "viewer"})
    do("DELETE", "/auth/keys/{name}", name="ci")
    do("POST", "/auth/users", {"name": "anna", "role": "viewer", "password": "a"})
    do("POST", "/auth/users/{name}/password", {"password": "b"}, name="anna")
    do("DELETE", "/auth/users/{name}", name="anna")
    do("PATCH", "/config", {"log_connections": True})
    do("PATCH", "/parameters", {"work_mem": "5MB"})
    do("POST", "/nodes/{id}/weight", {"weight": 2}, id=1)
    do("POST", "/nodes/{id}/detach", id=2)
    do("POST", "/nodes/{id}/attach", id=2)
    for control in "pause", "resume", "reload", "logrotate":
        do("POST", f"/control/{control}")
    do("POST", "/control/maintenance", {"enabled": True})
    do("POST", "/pool/reconnect", {"node_id": 0})
    do("GET", "/statements")
    do("GET", "/advice")
    do("POST", "/statements/reset")
    with managed.connect(dbname="postgres", application_name="doomed"):
        (session,) = do("GET", "/sessions", query="?application=doomed")["sessions"]
        for action in "cancel", "end":
            do("POST", f"/sessions/{action}", {"ids": [session["id"]]})

    restarted = do("POST", "/nodes/{id}/restart", {"if_role": "standby", "if_older_than": "99"}, "?wait=60", id=1)
    assert restarted["node_id"] == 1 and restarted["operation"]["status"] == "succeeded"
    then = "2099-12-24T03:00:00+01:00"
    do("POST", "/nodes/{id}/restart", {"at": then, "if_pending": True, "timeout_seconds": 9}, id=2)
    switchover = do("POST", "/failover/promote", {"at": then, "node_id": 2})
    assert [schedule["type"] for schedule in do("GET", "/schedules")["schedules"]] == ["switchover", "restart"]
    do("DELETE", "/schedules/{id}", id=switchover["schedule_id"])

    with managed.connect(dbname="postgres") as client, client.transaction():
        client.execute("INSERT INTO written VALUES (1)")  # keeps the switchover waiting
        waiting = do("POST", "/nodes/{id}/promote", id=1)
        assert do("POST", "/operations/cancel", {"operation_id": waiting["operation_id"]})["primary_node"] == 0
    do("POST", "/nodes/{id}/promote", id=1, query="?wait=60")
    moving.await_roles("standby", "primary", "standby")
    end(moving.nodes[1], signal.SIGINT)  # both standbys get all WAL, so node 0 can follow node 2
    await_condition(lambda: rest.get(API + "/health/primary").status == 503, 20, "the primary is lost")
    successor = do("POST", "/failover/promote", {"force": True, "node_id": 2}, query="?wait=60")["new_primary"]
    assert successor == 2
    assert rest.post(API + "/nodes/1/recovery").json["code"] == "loses_commits"
    recovered = do("POST", "/nodes/{id}/recovery", id=1, query="?wait=60&keep_commits=false")
    assert recovered["node_id"] == 1 and recovered["operation"]["status"] == "succeeded"
    moving.await_roles("standby", "standby", "primary")

    for method, template in description.giving(200) - done - AMONG_SEVERAL:
        if method == "GET":
            path = path_of(template, id=1)
            if template == API + "/events":
                with rest.connect() as connection, connection.makefile("rb") as stream:
                    connection.sendall(rest.format("GET", path))
                    description.check("GET", path, read_answer(stream))
            else:
                expect(rest, 200, "GET", path)
            done.add((method, template))
    do("POST", "/control/upgrade", {"check": True})
    do("POST", "/control/stop", {"mode": "fast"})
    assert managed.wait(20) == 0
    assert description.giving(200) == done | AMONG_SEVERAL | BETWEEN_SITES


# --- What is wrong with a request ---


def test_400_413_415(make_balancer, description, with_body):
    """Each operation with a body: too long a one, another type, no JSON, an unknown field, a wrong type in every field."""
    rest = CheckedClient(make_balancer(**ADMIN).rest_port, description)  # only a server knows the fields of PATCH /parameters
    schemas = description.document["components"]["schemas"]
    for method, template, operation in description.operations():
        if (method, template) not in with_body:
            continue
        reference = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"]
        fields = schemas[reference.rpartition("/")[2]].get("properties", {})
        for headers, body, status in [
            ({"Content-Length": str((1 << 20) + 1)}, b"{", 413),
            ({"Content-Type": "text/plain"}, b"{}", 415),
            ({"Content-Type": "application/x-www-form-urlencoded"}, b"a=b", 415),
            ({}, b"{", 400),
            ({}, b"[]", 400),
            ({}, {"no_such_field": 1}, 400),
        ]:
            expect(rest, status, method, path_of(template), body, headers)
        for name in fields:
            answer = expect(rest, 400, method, path_of(template), {name: {"a": 1}})
            assert name in answer.json["error"] or "is missing" in answer.json["error"], "the message names the field"
    assert description.giving(413) == description.giving(415) == with_body


def test_400_without_a_body(balancer, description, with_body):
    rest = CheckedClient(balancer.rest_port, description)
    expect(rest, 400, "GET", API + "/health/replica?lag=many")
    expect(rest, 400, "GET", API + "/events", headers={"Last-Event-ID": "x"})
    for seconds in "0", "3601", "1h", "", "9" * 30:
        expect(rest, 400, "GET", API + "/status/history?seconds=" + seconds)
    for limit in "0", "-1", "many", "", "9" * 30:
        expect(rest, 400, "GET", API + "/routing/tables?limit=" + limit)
    expect(rest, 400, "GET", API + "/sessions?state=busy")
    expect(rest, 400, "GET", API + "/statements?sort=size")
    paths = "/sessions", "/statements", "/health/replica", "/events", "/routing/tables", "/status/history"
    assert description.giving(400) - with_body == {("GET", API + path) for path in paths}


def test_404(guarded, description):
    """Whatever has a name in its path, and the operations that have it in the body."""
    rest = CheckedClient(guarded.rest_port, description, headers=bearer(token()))
    named = {(method, template) for method, template, _ in description.operations() if "{" in template}
    for method, template in named:
        expect(rest, 404, method, path_of(template, id=999999, file="no.mjs"))
    in_body = {("POST", API + "/failover/promote"), ("POST", API + "/pool/reconnect")}
    for method, template in in_body:
        expect(rest, 404, method, template, {"node_id": 99})
    sessions = {("POST", API + "/sessions/cancel"), ("POST", API + "/sessions/end")}
    for method, template in sessions:
        expect(rest, 404, method, template, {"ids": [999999]})
    cancel = "POST", API + "/operations/cancel"
    expect(rest, 404, *cancel, {"operation_id": 999999})
    expect(rest, 404, "GET", API + "/parameters?name=work_men")
    assert description.giving(404) == named | in_body | sessions | {cancel, ("GET", API + "/parameters")}


# --- Who asks ---


def test_401(guarded, description):
    rest = CheckedClient(guarded.rest_port, description)
    for method, template in description.giving(401) - {("POST", API + "/auth/login")}:
        answer = expect(rest, 401, method, path_of(template))
        assert answer.headers["www-authenticate"].startswith("Bearer"), template
    expect(rest, 401, "POST", API + "/auth/login", {"username": "chief", "password": "guess"})
    open_to_all = {(method, path) for method, path, operation in description.operations() if operation.get("security") == []}
    assert description.giving(401) == description.giving(200) - open_to_all | {("POST", API + "/auth/login")}
    assert {path.removeprefix(API).split("/")[1] for _, path in open_to_all} == {"health", "auth", "ui", ""}


def test_421(balancer, description):
    rest = CheckedClient(balancer.rest_port, description, headers={"Host": "elsewhere.example"})
    for method, template in description.giving(421):
        expect(rest, 421, method, path_of(template))
    assert description.giving(421) == description.giving(401) - {("POST", API + "/auth/login")}


def test_403_by_role(guarded, description):
    """Every command asks who gives it; pgbouncer had forgotten one: CVE-2026-6667."""
    rest = RestClient(guarded.rest_port)
    for method, template, operation in description.operations():
        for role in ROLES if "x-role" in operation else []:
            # Nothing is done: no body is of this type.
            headers = bearer(token(role=role)) | {"Content-Type": "text/plain"}
            answer = rest.request("HEAD" if method == "GET" else method, path_of(template), b"x", headers=headers)
            refused = ROLES.index(role) < ROLES.index(operation["x-role"])
            assert (answer.status == 403) == refused and answer.status != 401, (method, template, role, answer)


def test_403_by_address(make_balancer, description):
    rest = CheckedClient(make_balancer(rest_api_allowlist="10.0.0.0/8").rest_port, description)
    for method, template in description.giving(200):
        expect(rest, 403, method, path_of(template))
    assert description.giving(403) == description.giving(200)


def test_429(make_balancer, description):
    rest = CheckedClient(make_balancer(rest_api_rate_limit=1).rest_port, description)
    for method, template in description.giving(429):
        # One request a second may pass, and must do nothing either.
        one = ("HEAD" if method == "GET" else method, path_of(template), b"x", {"Content-Type": "text/plain"})
        await_condition(lambda one=one: rest.request(*one).status == 429, 5, f"{method} {template} is refused")
    unlimited = {path for _, path in description.giving(200) - description.giving(429)}
    assert unlimited and all(path.startswith(API + "/health") for path in unlimited)


# --- What cannot be done ---


def test_409(make_balancer, cluster, description, tmp_path):
    """A primary alone with a node that does not answer, and nothing set that could be used."""
    server = cluster.primary
    balancer = make_balancer(backends=[(server.host, server.port), (server.host, free_port())], program=install(tmp_path / "pgbalancer"))
    balancer.program.unlink()
    rest = CheckedClient(balancer.rest_port, description)
    await_condition(lambda: rest.get(API + "/nodes/1").json["health_check_failures"] > 0, 10, "it was checked")
    impossible = {
        ("POST", "/nodes/{id}/detach"): None,  # the primary
        ("POST", "/nodes/{id}/attach"): None,  # it does not answer
        ("POST", "/nodes/{id}/promote"): None,
        ("POST", "/nodes/{id}/recovery"): None,
        ("POST", "/nodes/{id}/restart"): None,
        ("POST", "/failover/promote"): {"node_id": 0},
        ("POST", "/operations/cancel"): None,
        ("PATCH", "/parameters"): {"work_mem": "5MB"},  # no superuser
        ("POST", "/control/upgrade"): None,  # no program is installed
        ("POST", "/auth/login"): {"username": "a", "password": "b"},
        ("POST", "/auth/keys"): {"name": "a", "role": "viewer"},
        ("DELETE", "/auth/keys/{name}"): None,
        ("POST", "/auth/users"): {"name": "a", "role": "viewer", "password": "a"},
        ("POST", "/auth/users/{name}/password"): {"password": "a"},
        ("DELETE", "/auth/users/{name}"): None,
    }
    for (method, template), body in impossible.items():
        expect(rest, 409, method, path_of(API + template, id=int(template.endswith("attach"))), body)
    for method, template in AMONG_SEVERAL:
        expect(rest, 409, method, path_of(template))
    elsewhere = AMONG_SEVERAL | BETWEEN_SITES | COUNTED
    assert description.giving(409) == {(method, API + template) for method, template in impossible} | elsewhere


def test_503_and_504_when_the_supervisor_is_stuck(make_balancer, description):
    """504 is for those whose question it has not answered, 503 for those it cannot even be asked for."""
    balancer = make_balancer(rest_api_timeout="2s", rest_api_auth="on", rest_api_secret_key=SECRET)
    rest = CheckedClient(balancer.rest_port, description, headers=bearer(token()))
    bodies = {
        API + "/site/follow": {"servers": f"127.0.0.1:{free_port()}"},
        API + "/nodes/{id}/weight": {"weight": 1},
        API + "/config": {"log_connections": True},
        API + "/parameters": {"work_mem": "5MB"},
        API + "/control/pause": {"wait_seconds": 0},
        API + "/control/maintenance": {"enabled": True},
        API + "/sessions/cancel": {"ids": [1]},
        API + "/sessions/end": {"ids": [1]},
    }

    def ask_all(status: int) -> None:
        with ThreadPoolExecutor(20) as threads:
            asked = [
                threads.submit(expect, rest, status, method, path_of(template), bodies.get(template))
                for method, template in description.giving(504)
            ]
        for answer in asked:
            answer.result()

    balancer.signal(signal.SIGSTOP)
    try:
        ask_all(504)
        with contextlib.ExitStack() as stack:
            answers = []
            for _ in range(600):
                connection = stack.enter_context(rest.connect())
                connection.sendall(rest.format("POST", API + "/control/resume"))
                answers.append(stack.enter_context(connection.makefile("rb")))
            statuses = [read_answer(answer).status for answer in answers]
        assert set(statuses) == {503, 504}
        ask_all(503)
        for method, path in {("GET", API + "/sessions")} | COUNTED:
            expect(rest, 503, method, path)
        assert description.giving(504) <= description.giving(503)
        assert rest.get(API + "/health").status == 200, "who only looks does not notice"
    finally:
        balancer.kill()


def test_503_otherwise(make_balancer, cluster, description, session_directory):
    """There is no server; keys and users cannot be written; too many listen."""
    directory = session_directory.make("keys")
    (directory / "keys").write_text(f"old:viewer:{'0' * 64}\n")
    (directory / "keys.new").mkdir()
    (directory / "users").write_text(f"old:viewer:{verifier('old')}\n")
    balancer = make_balancer(
        start=False,
        backends=[(cluster.primary.host, free_port())],
        rest_api_keys_file=directory / "keys",
        rest_api_users_file=directory / "users",
        rest_api_auth="on",
        rest_api_secret_key=SECRET,
    )
    balancer.launch()
    rest = CheckedClient(balancer.rest_port, description, headers=bearer(token()))
    await_condition(lambda: processes.children(balancer.pid) and rest.get(API + "/health/live"), 15, "it answers")
    health = {("GET", f"{API}/health{path}") for path in ("", "/ready", "/accepting", "/primary", "/replica", "/read-only")}
    for method, path in health:
        expect(rest, 503, method, path)
    expect(rest, 503, "POST", API + "/auth/keys", {"name": "new", "role": "viewer"})
    expect(rest, 503, "DELETE", API + "/auth/keys/old")
    (directory / "users").unlink()
    expect(rest, 503, "POST", API + "/auth/users", {"name": "new", "role": "viewer", "password": "a"})
    expect(rest, 503, "POST", API + "/auth/users/old/password", {"password": "a"})
    expect(rest, 503, "DELETE", API + "/auth/users/old")
    with contextlib.ExitStack() as stack:
        for _ in range(100):
            listener = stack.enter_context(rest.connect())
            listener.sendall(rest.format("GET", API + "/events"))
            assert read_answer(stack.enter_context(listener.makefile("rb"))).status == 200
        assert rest.get(API + "/events").status == 503
    keys = {("POST", API + "/auth/keys"), ("DELETE", API + "/auth/keys/{name}")}
    keys |= {("POST", API + "/auth/users"), ("POST", API + "/auth/users/{name}/password"), ("DELETE", API + "/auth/users/{name}")}
    lists = {("GET", API + "/events"), ("GET", API + "/sessions")} | COUNTED
    assert description.giving(503) - description.giving(504) == health | keys | lists
