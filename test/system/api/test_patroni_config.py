"""Patroni's /config and /reload change real servers, and say what they have not applied."""

import http.client
import json

import pytest

from support.moving_cluster import restarting
from support.ports import free_port
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def send(port: int, method: str, body: dict | None = None, path: str = "/config", status: int = 200) -> tuple[dict, str]:
    """Returns the document, and the text of all warnings."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
    try:
        connection.request(method, path, body and json.dumps(body))
        answer = connection.getresponse()
        text = answer.read().decode()
    finally:
        connection.close()
    assert answer.status == status, text
    return json.loads(text) if status == 200 else {}, "\n".join(answer.headers.get_all("Warning", []))


def parameters(**values) -> dict:
    return {"postgresql": {"parameters": values}}


def await_setting(cluster, name: str, value: str) -> None:
    await_condition(lambda: {node.scalar(f"SHOW {name}") for node in cluster.nodes} == {value}, 20, f"all servers have {name} = {value}")


def test_patch_and_put_change_the_servers(moving, guard):
    port = free_port(3)
    balancer = guard(rest_api_patroni_port=port, **restarting(moving))
    members = [RestClient(port + number) for number in range(3)]
    before = int(moving.primary.scalar("SHOW max_connections"))

    def await_pending(*expected: bool) -> None:
        def pending() -> tuple[bool, ...]:
            return tuple(member.get("/patroni").json.get("pending_restart", False) for member in members)

        await_condition(lambda: pending() == expected, 20, f"pending_restart is {expected}")

    patch = {"loop_wait": 5, "ttl": 20} | parameters(max_connections=str(before + 1), work_mem="7MB")
    document, warnings = send(port, "PATCH", patch)
    assert document == patch | {"retry_timeout": 10}
    for key in "loop_wait", "ttl":
        assert f"{key} has no effect" in warnings and f"{key} has no effect" in balancer.log_text()
    assert "parameters" not in warnings
    await_setting(moving, "work_mem", "7MB")
    await_pending(True, True, True)

    document, warnings = send(port, "PATCH", parameters(max_connections=None))
    assert (document["postgresql"], warnings) == ({"parameters": {"work_mem": "7MB"}}, "")
    await_pending(False, False, False)

    whole = {"maximum_lag_on_failover": 1048576} | parameters(
        hot_standby="on", wal_log_hints="on", wal_level="hot_standby", unix_socket_directories=".", max_connections=before + 2
    )
    document, warnings = send(port, "PUT", whole)
    assert document == whole == send(port, "GET")[0]
    assert "unix_socket_directories was not applied" in warnings and "max_connections" not in warnings
    await_setting(moving, "work_mem", "4MB")
    await_pending(True, True, True)
    for member in reversed(members):
        assert member.post("/restart", {"restart_pending": True}, timeout=60).text == "restarted successfully"
    await_setting(moving, "max_connections", str(before + 2))
    await_pending(False, False, False)


def test_values_that_were_only_stored_or_are_refused_have_no_effect(moving, guard):
    port = free_port(3)
    balancer = guard(rest_api_patroni_port=port)
    old = {"standby_cluster": {"host": "127.0.0.1", "port": moving.nodes[1].port}} | parameters(work_mem="9MB")
    balancer.stop()
    (balancer.directory / "pgbalancer.patroni.json").write_text(json.dumps({"version": 1, "config": old}))
    balancer.start()
    await_condition(lambda: "are not in force: work_mem" in balancer.log_text() and RestClient(port).get("/primary").status == 200)

    document, warnings = send(port, "PATCH", parameters(lock_timeout="3s", no_such_name=1, temp_buffers="much", archive_command="true"))
    assert "standby_cluster" not in document and "lock_timeout" not in warnings
    for reason in "unrecognized configuration parameter", "invalid value for parameter", "archive_command was not applied":
        assert reason in warnings and reason in balancer.log_text()
    await_setting(moving, "lock_timeout", "3s")
    await_setting(moving, "work_mem", "4MB")
    assert "work_mem is only stored" in send(port, "GET")[1]
    assert send(port, "PATCH", parameters(work_mem="9MB"))[1] == ""
    await_setting(moving, "work_mem", "9MB")
    assert "gives no quorum commit" in send(port, "PATCH", {"synchronous_mode": "quorum"})[1]


def test_reload_reaches_the_server_of_that_member(moving, guard):
    port = free_port(3)
    guard(rest_api_patroni_port=port)
    for node in moving.nodes:
        with open(node.data / "postgresql.conf", "a") as conf:
            conf.write("lock_timeout = '5s'\n")
    assert send(port + 1, "POST", path="/reload", status=202)[1] == ""
    await_condition(lambda: [node.scalar("SHOW lock_timeout") for node in moving.nodes] == ["0", "5s", "0"])


def test_each_pgbalancer_shows_the_values_in_force(moving, guards):
    ports = []
    for balancer in guards(3)[1:]:
        ports.append(free_port(3))
        balancer.write_conf(rest_api_patroni_port=ports[-1])
        assert balancer.command("reload").returncode == 0
        await_condition(lambda: RestClient(ports[-1]).get("/primary").status == 200)

    def await_shown(**values) -> None:
        def shown() -> list[dict]:
            return [send(port, "GET")[0].get("postgresql", {}).get("parameters", {}) for port in ports]

        await_condition(lambda: shown() == [values] * 2, 20, f"both show {values}")

    assert send(ports[0], "PATCH", parameters(work_mem="6MB"))[1] == ""
    await_shown(work_mem="6MB")
    assert send(ports[1], "PATCH", parameters(work_mem=None))[1] == ""
    await_shown()
    await_setting(moving, "work_mem", "4MB")
