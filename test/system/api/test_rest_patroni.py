"""The reading routes of Patroni's REST API have the documented fields, with true values."""

import re
import statistics
import time

import pytest

from support.balancer import PgBalancer
from support.ports import free_port
from support.rest_client import RestClient, read_answer
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

# Paths and what they say of the primary and of an asynchronous standby.
CHECKS = {
    "/": (200, 503),
    "/primary": (200, 503),
    "/master": (200, 503),
    "/read-write": (200, 503),
    "/leader": (200, 503),
    "/standby-leader": (503, 503),
    "/standby_leader": (503, 503),
    "/replica": (503, 200),
    "/standby": (503, 200),
    "/read-only": (200, 200),
    "/synchronous": (503, 503),
    "/sync": (503, 503),
    "/read-only-sync": (200, 503),
    "/quorum": (503, 503),
    "/asynchronous": (503, 200),
    "/async": (503, 200),
    "/health": (200, 200),
    "/liveness": (200, 200),
    "/readiness": (200, 200),
}


@pytest.fixture(scope="module")
def patroni_port():
    return free_port(3)


@pytest.fixture(scope="module")
def shared(session_directory, pair, patroni_port):
    names = {"backend_application_name0": "postgresql0", "backend_application_name1": "postgresql1"}
    balancer = PgBalancer(
        session_directory,
        pair,
        rest_api_patroni_port=patroni_port,
        rest_api_patroni_scope="batman",
        backend_tags0="clonefrom",
        backend_tags1="clonefrom, region=eu",
        **names,
    )
    yield balancer
    balancer.stop()


@pytest.fixture
def nodes(shared, patroni_port):
    """The API of each node, once both are known."""
    clients = [RestClient(patroni_port), RestClient(patroni_port + 1)]
    await_condition(lambda: clients[0].get("/primary").status == clients[1].get("/replica?lag=1MB").status == 200)
    return clients


def test_health_checks_have_patronis_status_codes(nodes):
    for path, statuses in CHECKS.items():
        for node, expected in zip(nodes, statuses):
            for method in "GET", "HEAD", "OPTIONS":
                answer = node.request(method, path)
                assert answer.status == expected, (method, path)
                assert method == "GET" or answer.body == b""
    assert nodes[0].get("/nonsense").status == 404
    # As HAProxy asks, unless told otherwise.
    assert [node.raw(b"OPTIONS / HTTP/1.0\r\n\r\n")[0].status for node in nodes] == [200, 503]


def test_a_node_has_paths_at_every_port(nodes):
    for port in nodes:
        assert port.get("/nodes/postgresql0/primary").status == 200
        assert port.get("/nodes/postgresql1").status == 503
        assert port.request("OPTIONS", "/nodes/postgresql1/replica?tag_region=eu").status == 200
        assert port.get("/nodes/postgresql1/patroni").json["patroni"]["name"] == "postgresql1"
        assert port.get("/nodes/postgresql2/primary").status == 404


def test_get_replica_with_a_lag(nodes):
    for lag in "1048576", "1024kB", "10MB", "1GB":
        assert nodes[1].get(f"/replica?lag={lag}").status == 200
        assert nodes[1].get(f"/async?lag={lag}").status == 200
        assert nodes[0].get(f"/replica?lag={lag}").status == 503


def test_get_replica_with_tags(nodes):
    assert nodes[1].get("/replica?tag_clonefrom=true&tag_region=eu").status == 200
    assert nodes[1].get("/replica?tag_clonefrom=true&tag_region=us").status == 503
    for path in "/", "/leader", "/primary", "/read-write":
        assert nodes[0].get(f"{path}?tag_key1=value1&tag_key2=value2").status == 200


def test_get_patroni_describes_the_node(nodes, pair):
    def told():
        status = [node.get("/patroni").json for node in nodes]
        assert status[0].get("replication") and "postmaster_start_time" in status[1], status
        return status

    primary, standby = await_condition(told)
    assert primary["state"] == standby["state"] == "running"
    assert (primary["role"], standby["role"]) == ("master", "replica")
    assert primary["server_version"] == int(pair.primary.scalar("SHOW server_version_num"))
    assert primary["cluster_unlocked"] is False
    assert primary["xlog"]["location"] > 0 and primary["timeline"] == 1
    identifier = pair.primary.scalar("SELECT system_identifier::text FROM pg_control_system()")
    assert primary["database_system_identifier"] == standby["database_system_identifier"] == identifier
    assert primary["patroni"]["scope"] == "batman"
    # From 3.0.4 on, monitoring takes a replica that is "running" in /cluster for a broken one: it must be "streaming".
    assert [int(part) for part in primary["patroni"]["version"].split(".")] < [3, 0, 4]
    started = pair.primary.scalar("SELECT pg_postmaster_start_time() AT TIME ZONE 'UTC'")
    assert primary["postmaster_start_time"] == f"{started}+00:00"
    assert standby["xlog"].keys() == {"received_location", "replayed_location", "replayed_timestamp", "paused"}
    assert standby["xlog"]["paused"] is False and standby["replication_state"] == "streaming"
    assert primary["replication"][0].keys() == {
        "usename", "application_name", "client_addr", "state", "sync_state", "sync_priority",
    }  # fmt: skip
    assert abs(primary["dcs_last_seen"] - time.time()) < 20
    assert "pending_restart" not in primary


def test_get_metrics_has_patronis_names(nodes):
    """Every name of Patroni's documentation, with its type."""
    text = nodes[0].get("/metrics").text
    gauges = """version postgres_running postmaster_start_time master primary standby_leader replica sync_standby
        xlog_replayed_timestamp xlog_paused postgres_streaming postgres_in_archive_recovery postgres_server_version
        cluster_unlocked failsafe_mode_is_active dcs_last_seen pending_restart is_paused""".split()
    counters = "xlog_location xlog_received_location xlog_replayed_location postgres_timeline".split()
    for kind, names in ("gauge", gauges), ("counter", counters):
        for name in names:
            assert f"# TYPE patroni_{name} {kind}\n" in text and f"\npatroni_{name}{{scope=\"batman\"" in text, name
    values = dict(re.findall(r"^patroni_(\w+)\{.*\} (\S+)$", text, re.M))
    assert (values["primary"], values["master"], values["replica"]) == ("1", "1", "0")
    assert float(values["xlog_location"]) > 0 and float(values["postmaster_start_time"]) > 1e9


def test_get_cluster_lists_the_members(nodes, pair, patroni_port):
    cluster = nodes[1].get("/cluster").json
    first, second = cluster["members"]
    assert cluster["scope"] == "batman" and "pause" not in cluster
    assert first == {
        "name": "postgresql0",
        "host": pair.primary.host,
        "port": pair.primary.port,
        "role": "leader",
        "state": "running",
        "api_url": f"http://127.0.0.1:{patroni_port}/patroni",
        "timeline": 1,
        "tags": {"clonefrom": True},
    }
    assert second["role"] == "replica" and second["state"] == "running"
    assert second["api_url"] == f"http://127.0.0.1:{patroni_port + 1}/patroni"
    assert second["tags"] == {"clonefrom": True, "region": "eu"}
    assert isinstance(second["lag"], int) and re.fullmatch("[0-9A-F]+/[0-9A-F]+", second["replay_lsn"])
    for name in "lag", "receive_lag", "replay_lag":
        assert second[name] < 1 << 20


def test_get_history_of_the_first_timeline(nodes):
    answer = nodes[0].get("/history")
    assert answer.status == 200 and answer.json == []


@speed_limit(0.1, loaded=1)
def test_probes_answer_while_a_server_hangs(nodes, pair, limit):
    """Probes come often and have short timeouts, so the answer must not wait for a server."""
    pair.standbys[0].freeze()
    try:
        durations = []
        with nodes[1].connect() as connection, connection.makefile("rb") as stream:
            for path in ["/liveness", "/readiness"] * 50:
                began = time.perf_counter()
                connection.sendall(nodes[1].format("GET", path))
                assert read_answer(stream).status in (200, 503)
                durations.append(time.perf_counter() - began)
        assert statistics.median(durations) < limit  # a server that hangs is given up after seconds
    finally:
        pair.standbys[0].thaw()


def test_a_pending_restart_is_shown(nodes, pair):
    """As the example for PATCH /config has it: max_connections was changed."""
    def change(value: int) -> None:
        pair.primary.query(f"ALTER SYSTEM SET max_connections = {value}")
        pair.primary.query("SELECT pg_reload_conf()")

    before = int(pair.primary.scalar("SHOW max_connections"))
    change(before + 1)
    await_condition(lambda: nodes[0].get("/patroni").json.get("pending_restart") is True)
    assert re.search(r"patroni_pending_restart\{.*\} 1\n", nodes[0].get("/metrics").text)
    assert nodes[0].get("/cluster").json["members"][0]["pending_restart"] is True
    change(before)


def test_ports_follow_the_nodes(make_balancer, cluster):
    port = free_port(3)
    balancer = make_balancer(rest_api_patroni_port=port)
    await_condition(lambda: RestClient(port).get("/primary").status == 200)
    balancer.write_conf(backend_hostname2=cluster.primary.host, backend_port2=free_port())
    balancer.reload()

    def answers() -> bool:
        try:
            return RestClient(port + 2).get("/health").status == 503
        except (ConnectionError, AssertionError):  # also one that is closed while somebody comes
            return False

    await_condition(answers)
    assert [member["name"] for member in RestClient(port).get("/cluster").json["members"]] == ["server0", "server2"]
    removed = RestClient(port + 2)
    with removed.connect() as kept, kept.makefile("rb") as stream:  # as a load balancer keeps a connection
        kept.sendall(removed.format("GET", "/health"))
        assert read_answer(stream).status == 503
        balancer.write_conf(backend_hostname2=None, backend_port2=None)
        balancer.reload()
        await_condition(lambda: not answers())
        kept.settimeout(2)
        assert stream.read() == b"", "the connection ends with its port"
