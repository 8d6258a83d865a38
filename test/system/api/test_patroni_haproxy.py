"""HAProxy stands in front of the servers, configured as in Patroni's documentation, and asks pgbalancer for their roles."""

import shutil
import socket
import subprocess
import threading
import time
from collections import defaultdict

import psycopg
import pytest

from support import processes
from support.moving_cluster import await_outcome, await_writes, end
from support.ports import free_port
from support.postgres import HOST
from support.rest_client import RestClient
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

# From the template in Patroni's repository; addresses, ports and the time between checks are the test's.
CONFIGURATION = """
global
    maxconn 100

defaults
    mode tcp
    retries 2
    timeout client 30m
    timeout connect 4s
    timeout server 30m
    timeout check 5s

listen batman
    bind {host}:{writes}
    option httpchk
    http-check expect status 200
    default-server inter {inter} fall 3 rise 2 on-marked-down shutdown-sessions
{servers}

listen replicas
    bind {host}:{reads}
    option httpchk OPTIONS /replica
    http-check expect status 200
    default-server inter {inter} fall 3 rise 2 on-marked-down shutdown-sessions
{servers}
"""


# Who asks is sent to the other pgbalancer while the first is away.
RELAY = """
global
    stats socket {host}:{stats}

defaults
    mode tcp
    timeout client 2m
    timeout connect 1s
    timeout server 2m
    timeout check 5s

listen checks0
    bind {host}:{checks}
    default-server inter 100ms fall 1
    server first {host}:{first} check
    server second {host}:{second} check backup

listen direct
    bind {host}:{direct}
    option httpchk
    default-server inter 300ms fall 3 rise 2 on-marked-down shutdown-sessions
    server db0 {host}:{sql} check port {first}

listen relayed
    bind {host}:{relayed}
    option httpchk
    default-server inter 300ms fall 3 rise 2 on-marked-down shutdown-sessions
    server db0 {host}:{sql} check port {checks}

listen lenient
    bind {host}:{lenient}
    option httpchk
    default-server inter 300ms fall 3 rise 2
    server db0 {host}:{sql} check port {first}
"""


class Prober(threading.Thread):
    """Asks each node over and over, as Kubernetes would; keeps each answer that differs from the last."""

    def __init__(self, port: int, nodes: int, path: str):
        super().__init__()
        self._clients = [RestClient(port + node) for node in range(nodes)]
        self._path = path
        self.ending = threading.Event()
        self.changes: dict[int, list[int]] = defaultdict(list)
        self.slowest = 0.0

    def run(self):
        while not self.ending.wait(0.05):
            for node, client in enumerate(self._clients):
                began = time.monotonic()
                status = client.get(self._path).status
                self.slowest = max(self.slowest, time.monotonic() - began)
                if self.changes[node][-1:] != [status]:
                    self.changes[node].append(status)


class HaProxy:
    def __init__(self, directory, cluster, patroni_port: int, inter: str):
        self.writes, self.reads = free_port(), free_port()
        servers = "\n".join(
            f"    server postgresql{number} {HOST}:{server.port} maxconn 100 check port {patroni_port + number}"
            for number, server in enumerate(cluster.nodes)
        )
        places = {"writes": self.writes, "reads": self.reads, "servers": servers}
        self._process = run_haproxy(directory, CONFIGURATION.format(host=HOST, inter=inter, **places))

    def stop(self) -> None:
        processes.stop(self._process)


def run_haproxy(directory, text: str) -> subprocess.Popen:
    configuration = directory / "haproxy.cfg"
    configuration.write_text(text)
    return processes.spawn([shutil.which("haproxy"), "-db", "-f", configuration], stderr=subprocess.DEVNULL)


def server_behind(port: int) -> tuple[int, bool] | None:
    """The port of the server that a new connection meets, and whether it is a standby. None: it meets nobody."""
    try:
        with psycopg.connect(host=HOST, port=port, dbname="postgres", user="postgres", connect_timeout=2) as client:
            return client.execute("SELECT inet_server_port(), pg_is_in_recovery()").fetchone()
    except psycopg.OperationalError:
        return None


@pytest.mark.parametrize("inter", ["300ms", pytest.param("3s", marks=pytest.mark.long)])
@speed_limit(1)
def test_writes_and_reads_find_their_servers(moving, guard, tmp_path, inter, limit):
    """Through a switchover and a failover, without a change of HAProxy's configuration."""
    patroni_port = free_port(3)
    balancer = guard(rest_api_patroni_port=patroni_port, switchover_via_sql="on")
    haproxy = HaProxy(tmp_path, moving, patroni_port, inter)
    probers = [Prober(patroni_port, 3, path) for path in ("/primary", "/readiness", "/liveness")]

    def await_servers(primary: int, *standbys: int) -> None:
        def found():
            assert server_behind(haproxy.writes) == (moving.nodes[primary].port, False)
            assert {server_behind(haproxy.reads) for _ in range(2 * len(standbys))} == {
                (moving.nodes[standby].port, True) for standby in standbys
            }
            return True

        await_condition(found, 60, f"node {primary} gets the writes, {standbys} the reads")

    try:
        await_servers(0, 1, 2)
        for prober in probers:
            prober.start()
        await_condition(lambda: all(len(prober.changes) == 3 for prober in probers), what="each node has been asked")
        assert balancer.command("ctl", "promote", "1").returncode == 0
        await_outcome(balancer, "switchover")
        await_servers(1, 0, 2)
        end(moving.nodes[1])
        await_writes(balancer)
        successor = [role == "primary" for role in moving.roles()].index(True)
        await_servers(successor, 2 - successor)
    finally:
        for prober in probers:
            prober.ending.set()
        for prober in probers:
            prober.join()
        haproxy.stop()
    primary, _, liveness = probers
    assert primary.changes[1] == [503, 200, 503]
    assert primary.changes[0] == ([200, 503, 200] if successor == 0 else [200, 503])
    assert primary.changes[2] == ([503, 200] if successor == 2 else [503])
    assert set(map(tuple, liveness.changes.values())) == {(200,)}
    assert max(prober.slowest for prober in probers) < limit, "Kubernetes gives a probe one second"


def has_full_health(stats_port, backend):
    """HAProxy starts a server one failed check away from down. `fall` holds only after as many checks have passed."""
    with socket.create_connection((HOST, stats_port), timeout=10) as stats:
        stats.sendall(f"show servers state {backend}\n".encode())
        names, values = stats.makefile().read().splitlines()[1:3]
    return dict(zip(names.split()[1:], values.split()))["srv_check_health"] == "4"  # rise + fall - 1


def test_haproxy_ends_sessions_while_pgbalancer_is_away(make_balancer, cluster, tmp_path):
    """As the manual says: unless another pgbalancer answers the checks, or HAProxy is configured to keep the sessions."""
    ports = {name: free_port() for name in ("first", "second", "checks", "direct", "relayed", "lenient", "stats")}
    first = make_balancer(rest_api_patroni_port=ports["first"])
    second = make_balancer(rest_api_patroni_port=ports["second"])
    assert second.command("ctl", "maintenance", "on").returncode == 0
    haproxy = run_haproxy(tmp_path, RELAY.format(host=HOST, sql=cluster.primary.port, **ports))
    ways = "direct", "relayed", "lenient"
    clients = {}
    try:
        await_condition(lambda: all(server_behind(ports[way]) for way in ways), 10, "HAProxy serves")
        for way in ways:
            clients[way] = psycopg.connect(host=HOST, port=ports[way], dbname="postgres", user="postgres", autocommit=True)
        await_condition(lambda: has_full_health(ports["stats"], "relayed"), 10, "HAProxy would put up with two failed checks")
        first.stop()
        await_condition(lambda: not server_behind(ports["direct"]) and not server_behind(ports["lenient"]), 10, "the checks fail")
        with pytest.raises(psycopg.OperationalError):
            clients["direct"].execute("SELECT 1")
        for way in ("lenient", "relayed"):
            assert clients[way].execute("SELECT 1").fetchone() == (1,), way
        assert server_behind(ports["relayed"])
    finally:
        for client in clients.values():
            client.close()
        processes.stop(haproxy)
