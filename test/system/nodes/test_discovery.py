"""Discovery through Patroni: nodes come, go and change roles without a reload, and pgbalancer promotes none of them."""

import base64
import contextlib
import json
import socket
import threading
import time

import pytest

from support import balancer as balancer_module
from support.balancer import PgBalancer
from support.credentials import make_certificate
from support.fake_api import FakeApi, json_answer
from support.moving_cluster import end
from support.name_server import may_mount, with_files
from support.paths import pgbalancer_binary
from support.patroni import PatroniCluster
from support.postgres import PostgresCluster
from support.rest_client import RestClient
from support.speed_limits import speed_limit
from support.waiting import await_condition
from support.writers import SCHEMA, Readers, Writers

pytestmark = pytest.mark.pooler_only


@pytest.fixture(scope="module")
def servers(session_directory):
    cluster = PostgresCluster(session_directory, standbys=2)
    yield dict(zip(("db1", "db2", "db3"), cluster.servers))
    cluster.stop()


@pytest.fixture
def discovering(session_directory):
    """discovering(*urls, **settings): a pgbalancer that knows its nodes from there alone."""
    made = []

    def make(*urls, **settings):
        discovery = "patroni:" + ",".join(urls)
        settings = {"backend_discovery": discovery, "backend_discovery_period": "100ms", "num_init_children": 1} | settings
        made.append(PgBalancer(session_directory, backends=[], **settings))
        return made[-1]

    yield make
    for balancer in made:
        balancer.stop()


class Members:
    """Answers as Patroni does for those of the servers that are `listed`; the first leads."""

    def __init__(self, servers, *listed):
        self.servers, self.listed = servers, list(listed)
        self.raw = None  # sent instead

    def __call__(self, request) -> bytes:
        assert request.path == "/cluster"
        return self.raw if self.raw is not None else json_answer(json.dumps({"members": [*map(self._member, self.listed)]}))

    def _member(self, name: str) -> dict:
        server = self.servers[name]
        role = "leader" if name == self.listed[0] else "replica"
        address = {"host": server.host, "port": server.port, "tags": {"name": name}}
        return {"name": name, "role": role, "state": "running", "timeline": 1} | address


def url(api: FakeApi, scheme: str = "http") -> str:
    return f"{scheme}://127.0.0.1:{api.port}"


def nodes(balancer) -> dict[int, str]:
    """Role by number, of the nodes that are up."""
    listed = RestClient(balancer.rest_port).get("/api/v1/nodes").json["nodes"]
    return {node["node_id"]: node["role"] if node["status"] == "up" else node["status"] for node in listed}


def await_nodes(balancer, **expected) -> None:
    """await_nodes(balancer, n0="primary", …)"""
    wanted = {int(name[1:]): role for name, role in expected.items()}

    def reached():
        now = nodes(balancer)
        assert now == wanted, now
        return True

    await_condition(reached, 20, f"nodes {wanted}")


def await_rounds(api: FakeApi, rounds: int = 3) -> None:
    """Until it was asked so many times more."""
    asked = len(api.requests)
    await_condition(lambda: len(api.requests) >= asked + rounds, what="it is asked again")


ODD = {
    "nobody": json_answer('{"members": []}'),
    "half a list, and nobody leads": json_answer('{"members": [{"name": "db2", "role": "replica"}]}'),
    "no address": json_answer('{"members": [{"name": "db9", "role": "leader"}]}'),
    "no store": json_answer("", "503 Service Unavailable"),
    "deep": json_answer("[" * 200000),
    "endless": json_answer('{"members": "' + "x" * 1_000_000 + '"}'),
    "closed": b"",
    "page": json_answer("<html>"),
}


def test_patronis_members_become_nodes(discovering, servers):
    members = Members(servers, "db1", "db2")
    with FakeApi(members) as api:
        balancer = discovering(url(api), backend_application_name7="db3", backend_weight7="0.25")
        await_nodes(balancer, n0="primary", n1="standby")
        members.listed.append("db3")
        await_nodes(balancer, n0="primary", n1="standby", n7="standby")
        shown = balancer.show("POOL_NODES")[-1]
        assert (shown["node_id"], shown["lb_weight"], shown["tags"]) == ("7", "0.111111", "name=db3")
        members.listed.remove("db2")
        await_nodes(balancer, n0="primary", n7="standby")

        for what, answer in ODD.items():
            members.raw = answer
            await_rounds(api)
            assert nodes(balancer) == {0: "primary", 7: "standby"}, what
        assert "backend_discovery: no usable answer" in balancer.log_text()
        # What an operator has changed and reloads has nothing to do with it.
        balancer.write_conf(client_idle_limit="77s")
        assert balancer.command("ctl", "reload").stdout == "the configuration is in effect in every process\n"
        assert nodes(balancer) == {0: "primary", 7: "standby"}

        members.raw = None
        members.listed = ["db1", "db3", "db2"]
        await_nodes(balancer, n0="primary", n1="standby", n7="standby")  # its number as before
        for request in ("promote", "recover"):
            refused = balancer.command("ctl", request, "1")
            assert refused.returncode != 0 and "Patroni manages the primary" in refused.stderr, refused
        assert "Patroni manages the primary" in balancer.command("ctl", "forecast").stdout
    balancer.stop()
    balancer.start()  # nobody answers now
    await_nodes(balancer, n0="primary", n1="standby", n7="standby")
    assert balancer.query("SELECT 1", dbname="postgres") == [(1,)]


def test_of_two_primaries_only_the_leader_is_written_to(discovering, moving):
    """As when the former leader is cut off from the others and has not noticed."""
    former, promoted, _ = moving.nodes
    members = Members({"db1": former, "db2": promoted}, "db1", "db2")
    with FakeApi(members) as api, contextlib.ExitStack() as stack:
        balancer = discovering(url(api))
        await_nodes(balancer, n0="primary", n1="standby")
        writing = stack.enter_context(balancer.connect(dbname="postgres"))
        writing.execute("INSERT INTO written VALUES (1)")
        await_condition(lambda: promoted.scalar("SELECT count(*) FROM written") == 1)
        promoted.query("SELECT pg_promote()")
        await_nodes(balancer, n0="primary", n1="quarantined")
        members.listed.reverse()
        await_nodes(balancer, n0="quarantined", n1="primary")
        for _ in range(10):
            writing.execute("INSERT INTO written VALUES (2)")
        counts = [server.scalar("SELECT count(*) FROM written WHERE n = 2") for server in (former, promoted)]
        assert counts == [0, 10]


@speed_limit(5, loaded=25)
def test_discovery_goes_on_while_some_members_hang_or_are_gone(discovering, servers, limit):
    leave = threading.Event()

    def hang(_):
        leave.wait(30)
        return b""

    secret = "Basic " + base64.b64encode(b"ops:s e:cret").decode()

    def ask_for_password(request):
        known = request.headers.get("Authorization") == secret
        return Members(servers, "db1", "db2")(request) if known else json_answer("", "401 Unauthorized")

    with FakeApi(hang) as hanging, FakeApi(ask_for_password) as guarded, FakeApi(b"") as elsewhere:
        moved = json_answer("", "302 Found", f"Location: {url(elsewhere)}/cluster\r\n")
        with FakeApi(moved) as redirecting:
            urls = ["http://127.0.0.1:1", url(hanging), url(redirecting), url(guarded)]
            access = {"backend_discovery_user": "ops", "backend_discovery_password": "s e:cret"}
            began = time.monotonic()
            balancer = discovering(*urls, **access)
            await_nodes(balancer, n0="primary", n1="standby")
            assert time.monotonic() - began < limit
            await_rounds(guarded)
            assert redirecting.requests and not elsewhere.requests
            assert "cret" not in balancer.log_text()
        leave.set()


@pytest.mark.skipif(not may_mount(), reason="needs an /etc of its own")
def test_a_name_server_that_hangs_stops_no_health_check(discovering, session_directory, moving, monkeypatch):
    silent = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    silent.bind(("127.0.0.53", 53))  # the system's resolver knows no other port
    files = {"hosts": "", "resolv.conf": "nameserver 127.0.0.53\n"}
    program, _ = with_files(session_directory, pgbalancer_binary(), **files)
    monkeypatch.setattr(balancer_module, "pgbalancer_binary", lambda: program)
    with silent, FakeApi(Members(dict(zip(("db1", "db2"), moving.nodes)), "db1", "db2")) as api:
        balancer = discovering("http://db9.test:8008", url(api))
        await_nodes(balancer, n0="primary", n1="standby")
        await_rounds(api)
        end(moving.nodes[1])
        await_condition(lambda: nodes(balancer)[1] == "down", 2, "the loss is noticed")
        assert silent.recv(512)


def test_discovery_uses_https_with_a_certificate(discovering, servers, tmp_path):
    certificate = make_certificate(tmp_path, "patroni")
    with FakeApi(Members(servers, "db1"), certificate) as api:
        balancer = discovering(url(api, "https"), backend_discovery_ca_file=certificate[0])
        await_nodes(balancer, n0="primary")
        balancer.write_conf(backend_discovery_ca_file=make_certificate(tmp_path, "other")[0])
        balancer.command("ctl", "reload")
        await_condition(lambda: "certificate" in balancer.log_text(), what="an unknown certificate is refused")
        assert nodes(balancer) == {0: "primary"}


def test_discovery_urls_are_checked(session_directory):
    for value in "patroni:db1:8008", "patroni:http://ops:secret@db1", "zookeeper:http://db1":
        balancer = PgBalancer(session_directory, backends=[], backend_discovery=value, start=False)
        done = balancer.command("check")
        assert done.returncode != 0 and "backend_discovery: " in done.stderr + done.stdout, done
        assert "secret" not in done.stderr.replace(str(balancer.conf_path), ""), done


def check_errors(clients, changes: int) -> None:
    """Nobody was disconnected, and nobody heard of more than each change may cost a transaction under way."""
    for failure in clients.failures:
        assert not failure.disconnected and failure.sqlstate in ("40001", "08007"), failure
    assert len(clients.failures) <= changes * len(clients.clients), clients.failures


@pytest.mark.long
@pytest.mark.timeout(300)
def test_patroni_adds_switches_loses_and_removes_members(session_directory, discovering):
    with PatroniCluster(session_directory, ("db1", "db2", "db3")) as patroni:
        patroni.leader.query("CREATE DATABASE shop OWNER app")
        patroni.leader.query(SCHEMA, dbname="shop", user="app")
        balancer = discovering(*patroni.api_urls().split(","), statement_level_load_balance="on")
        await_nodes(balancer, n0="primary", n1="standby", n2="standby")
        with Writers(balancer, "shop", 4, pause=0.05) as writers, Readers(balancer, "shop", 4, pause=0.05) as readers:

            def go_on():
                writers.await_done()
                readers.await_done()

            go_on()
            patroni.add("db4")
            await_nodes(balancer, n0="primary", n1="standby", n2="standby", n3="standby")
            assert not writers.failures and not readers.failures
            patroni.switchover("db2")
            go_on()
            await_nodes(balancer, n0="standby", n1="primary", n2="standby", n3="standby")
            check_errors(writers, 1)
            patroni.members["db2"].kill()
            go_on()
            check_errors(writers, 2)
            leader = patroni.leader.name
            gone = "db3" if leader != "db3" else "db4"
            patroni.remove(gone)
            numbers = {"db1": 0, "db3": 2, "db4": 3}
            left = {number: "primary" if name == leader else "standby" for name, number in numbers.items() if name != gone}
            await_condition(lambda: nodes(balancer) == left, 40, f"nodes {left}")
            go_on()
            patroni.members["db2"].start()
            await_condition(lambda: nodes(balancer) == left | {1: "standby"}, 40, "the lost one is back, by its number")
            go_on()
        check_errors(writers, 2)
        check_errors(readers, 3)
        writers.check_books(patroni.leader)
        balancer.stop()
