"""The same requests to a real Patroni and to pgbalancer, each in front of two servers: the same statuses, the same keys with the
same types. doc/dev/API.md lists the intended differences.
"""

import pytest

from support.balancer import PgBalancer
from support.moving_cluster import ADMIN, MovingCluster, end
from support.patroni import SCOPE, PatroniCluster
from support.ports import free_port
from support.rest_client import Answer, RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

NAMES = ("db1", "db2")

CHECKS = [
    "/", "/primary", "/master", "/read-write", "/leader", "/standby-leader", "/standby_leader", "/replica", "/replica?lag=16kB",
    "/replica?lag=10MB", "/replica?tag_region=eu", "/replica?tag_region=us", "/replica?tag_clonefrom=true", "/primary?tag_region=us",
    "/read-only", "/read-only?lag=10MB", "/synchronous", "/sync", "/read-only-sync", "/asynchronous", "/async", "/async?lag=10MB",
    "/health",
]  # fmt: skip
DOCUMENTS = ["/patroni", "/metrics", "/cluster", "/history", "/config", "/liveness", "/readiness", "/failsafe"]

# Refused or harmless, and answered by both nodes alike.
CHANGES = [
    ("POST", "/switchover", {}),
    ("POST", "/switchover", b"nonsense"),
    ("POST", "/switchover", [1]),
    ("POST", "/switchover", {"leader": "nobody"}),
    ("POST", "/switchover", {"leader": "db1", "candidate": "nobody"}),
    ("POST", "/switchover", {"leader": "db2", "candidate": "db1"}),
    ("POST", "/switchover", {"leader": "db1", "scheduled_at": "2019-09-24T12:00+00"}),
    ("POST", "/switchover", {"leader": "db1", "scheduled_at": "2039-09-24T12:00"}),
    ("POST", "/switchover", {"leader": "db1", "scheduled_at": "nonsense"}),
    ("POST", "/switchover", {"leader": "db1", "scheduled_at": "2039-09-24T12:00+00"}),
    ("GET", "/cluster", None),
    ("DELETE", "/switchover", None),
    ("DELETE", "/switchover", None),
    ("POST", "/failover", {}),
    ("POST", "/failover", {"leader": "db1"}),
    ("POST", "/failover", {"candidate": "nobody"}),
    ("POST", "/failover", {"candidate": "db2", "scheduled_at": "2039-09-24T12:00+00"}),
    ("POST", "/restart", {"schedule": "2039-09-24T12:00+00"}),
    ("GET", "/patroni", None),
    ("GET", "/cluster", None),
    ("POST", "/restart", {"schedule": "2039-09-26T12:00+00"}),
    ("POST", "/restart", {"schedule": "2019-09-24T12:00+00"}),
    ("DELETE", "/restart", None),
    ("DELETE", "/restart", None),
    ("POST", "/restart", {"restart_pending": True}),
    ("POST", "/restart", {"role": "nonsense"}),
    ("POST", "/restart", {"postgres_version": "9.5.0"}),
    ("POST", "/restart", {"postgres_version": "nonsense"}),
    ("POST", "/restart", {"timeout": "x"}),
    ("POST", "/restart", {"unknown": 1}),
    ("PATCH", "/config", {"loop_wait": 2, "postgresql": {"parameters": {"work_mem": "5MB"}}}),
    ("PATCH", "/config", {"postgresql": {"parameters": {"work_mem": None}}}),
    ("PATCH", "/config", b"nonsense"),
    ("PATCH", "/config", [1]),
    ("PUT", "/config", b""),
]


class Sides:
    """Both clusters, and clients of each node's API."""

    def __init__(self, session):
        self.real = PatroniCluster(session, NAMES, tags={"region": "eu", "clonefrom": True})
        self.cluster = MovingCluster(session, standbys=1)
        port = free_port(2)
        settings = {"switchover_via_sql": "on", "failover_confirm_time": 0, "rest_api_patroni_port": port, "restart_command": "true"}
        settings["rest_api_patroni_scope"] = SCOPE
        for number, name in enumerate(NAMES):
            settings |= {f"backend_application_name{number}": name, f"backend_tags{number}": "region=eu, clonefrom"}
        self.balancer = PgBalancer(session, self.cluster, **ADMIN | settings)
        self.clients = {name: (self.real.members[name].rest, RestClient(port + number)) for number, name in enumerate(NAMES)}

    def ask(self, name: str, method: str, path: str, body=None) -> tuple[Answer, Answer]:
        """Patroni's answer, and pgbalancer's."""
        real, ours = (client.request(method, path, body, timeout=60) for client in self.clients[name])
        return real, ours

    def stop(self) -> None:
        self.balancer.stop()
        self.cluster.stop()
        self.real.stop()


@pytest.fixture(scope="module")
def sides(session_directory):
    sides = Sides(session_directory)
    yield sides
    sides.stop()


# What programs compare with words of their own.
WORDS = ("name", "role", "state", "scope", "sync_state")


def lacks(real, ours, where: str = "") -> list[str]:
    """What of the one JSON value the other does not have, or has with another type, or in another word."""
    if isinstance(real, dict) and isinstance(ours, dict):
        return [
            problem
            for key, value in real.items()
            for problem in (lacks(value, ours[key], f"{where}.{key}") if key in ours else [f"{where}.{key} is missing"])
        ]
    if isinstance(real, list) and isinstance(ours, list):
        return [problem for one, other in zip(real, ours) for problem in lacks(one, other, f"{where}[]")]
    newer = {"primary": "master", "streaming": "running"}  # Patroni 4's words
    words = [newer.get(word, word) for word in (real, ours)] if where.rsplit(".", 1)[-1] in WORDS else []
    same = words[0] == words[1] if words else type(real) is type(ours)
    return [] if same else [f"{where}: {real!r} and {ours!r}"]


def differences(sides, requests, names=NAMES) -> list[str]:
    found = []
    for name in names:
        for method, path, body in requests:
            real, ours = sides.ask(name, method, path, body)
            what = f"{name}: {method} {path} {body or ''}"
            if real.status != ours.status:
                found.append(f"{what}: {real.status}, not {ours.status} {ours.text}")
            elif method != "GET" or not real.headers.get("content-type", "").startswith("application/json"):
                continue
            elif path != "/config":  # what is kept there is everybody's own
                found += [f"{what}: {problem}" for problem in lacks(real.json, ours.json)]
    return found


def await_checks(sides, what: str, names=NAMES) -> None:
    """Until both have come to rest, and say the same."""

    def same():
        found = differences(sides, [("GET", path, None) for path in CHECKS], names)
        assert not found, found
        return True

    await_condition(same, 40, what, interval=0.5)


def test_reading_requests_are_answered_as_by_patroni(sides):
    await_checks(sides, "both know their servers")
    checks = [(method, path, None) for path in CHECKS for method in ("GET", "HEAD", "OPTIONS")]
    assert differences(sides, checks + [("GET", path, None) for path in DOCUMENTS]) == []
    for name in NAMES:
        real, ours = ({line.split("{")[0].strip() for line in side.text.splitlines()} for side in sides.ask(name, "GET", "/metrics"))
        assert {line for line in real if not line.startswith("#")} <= ours


def test_refused_and_scheduled_changes_are_answered_as_by_patroni(sides):
    await_checks(sides, "both know their servers")
    for primary in (sides.real.leader, sides.cluster.primary):  # else a first commit could come between the two answers
        primary.query("CREATE TABLE replayed ()")
    await_condition(lambda: all(side.json["xlog"]["replayed_timestamp"] for side in sides.ask("db2", "GET", "/patroni")), 20)
    assert differences(sides, CHANGES) == []


@pytest.mark.long
def test_a_switchover_and_a_lost_primary(sides):
    await_checks(sides, "both know their servers")
    real, ours = sides.ask("db1", "POST", "/switchover", {"leader": "db1", "candidate": "db2"})
    assert (real.status, real.text) == (ours.status, ours.text) == (200, 'Successfully switched over to "db2"')
    await_checks(sides, "both have switched over")
    sides.real.members["db2"].kill_postgres()
    end(sides.cluster.nodes[1])
    # The other is started again by Patroni, which runs beside it; here that is recovery's, on request.
    await_condition(lambda: [answer.status for answer in sides.ask("db1", "GET", "/primary")] == [200, 200], 40, "a new primary")
    await_checks(sides, "both have replaced the primary", names=["db1"])
