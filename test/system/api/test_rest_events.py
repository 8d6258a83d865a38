"""GET events: what happens, as it happens."""

import json
import os
import signal

import pytest

from support.rest_client import RestClient, read_answer

pytestmark = pytest.mark.pooler_only


class Listener:
    def __init__(self, rest: RestClient, **headers):
        self._connection = rest.connect(timeout=10)
        self._connection.sendall(rest.format("GET", "/api/v1/events", headers=headers))
        self._stream = self._connection.makefile("rb")
        self.answer = read_answer(self._stream)

    def next(self) -> dict:
        """The next event: id, event, data."""
        fields = {}
        while True:
            line = self._stream.readline().decode().rstrip("\n")
            if line == "" and "data" in fields:
                return fields | {"data": json.loads(fields["data"])}
            name, _, value = line.partition(": ")
            fields[name] = value

    def close(self):
        self._stream.close()
        self._connection.close()


def test_events_come_as_they_happen_and_are_not_lost(make_balancer):
    balancer = make_balancer()
    rest = RestClient(balancer.rest_port)
    listener = Listener(rest)
    assert listener.answer.status == 200 and listener.answer.headers["content-type"] == "text/event-stream"
    victim = balancer.worker_pids()[0]
    os.kill(victim, signal.SIGKILL)
    event = listener.next()
    assert event["event"] == event["data"]["type"] == "worker_died" and str(victim) in event["data"]["reason"]
    listener.close()
    balancer.reload()
    # Who comes back says what he has seen last.
    again = Listener(rest, **{"Last-Event-ID": event["id"]})
    assert again.next()["event"] == "reloaded"
    balancer.write_conf(query_wait_timeout="17s", max_pool=300, health_check_password="another")
    balancer.reload()
    told = again.next()["data"]["reason"]
    assert "query_wait_timeout 2min -> 17s" in told and "max_pool 8 -> 300 (needs a restart)" in told
    assert "health_check_password changed" in told and "another" not in told
    again.close()
    assert rest.get("/api/v1/events", headers={"Last-Event-ID": "x"}).status == 400
    assert rest.request("HEAD", "/api/v1/events").status == 200


def test_streams_leave_connections_for_other_requests(make_balancer):
    balancer = make_balancer(rest_api_max_connections=8)
    rest = RestClient(balancer.rest_port)
    listeners = [Listener(rest, Connection="close") for _ in range(8)]
    assert rest.get("/api/v1/health/live").status == 200
    assert [listener.answer.status for listener in listeners] == [200] * 4 + [503] * 4
    # With a lower limit the streams are too many: one of them gives way.
    balancer.write_conf(rest_api_max_connections=2)
    assert balancer.command("reload").returncode == 0
    for listener in listeners[4:]:
        listener.close()
    for _ in range(6):
        assert rest.get("/api/v1/health/live").status == 200
    for listener in listeners[:4]:
        listener.close()
