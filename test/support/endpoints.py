"""Endpoints as providers and Kubernetes offer them: one address, or one name, behind which the servers change."""

import socket
import subprocess

from . import processes
from .ports import free_port
from .postgres import HOST, PostgresCluster, PostgresServer
from .tempdirs import SessionDirectory
from .waiting import await_condition


def give_own_addresses(cluster: PostgresCluster) -> None:
    """Restarts each standby with the primary's port, at a loopback address of its own. So a name can lead to any server."""
    for number, standby in enumerate(cluster.standbys, 2):
        standby.stop()
        standby.host, standby.port = f"127.0.0.{number}", cluster.primary.port
        standby.set(listen_addresses=standby.host)
        standby.start()


class Endpoint:
    """An HAProxy that passes new connections to the servers of lead_to() in turn. Open connections stay where they are."""

    def __init__(self, session: SessionDirectory, cluster: PostgresCluster, *servers: PostgresServer):
        directory = session.make("endpoint")
        self.address = (HOST, free_port())
        self._servers = cluster.servers
        self._admin = directory / "admin"
        lines = ["global", "maxconn 200", "nbthread 1", f"stats socket {self._admin} level admin"]
        lines += ["listen all", "mode tcp", "balance roundrobin", "retries 3", "option redispatch 1"]
        lines += ["timeout connect 5s", "timeout client 1h", "timeout server 1h", "bind {}:{}".format(*self.address)]
        lines += [f"server s{number} {server.host}:{server.port}" for number, server in enumerate(self._servers)]
        (directory / "haproxy.cfg").write_text("\n".join(lines) + "\n")
        self._process = processes.spawn(["/usr/sbin/haproxy", "-db", "-f", directory / "haproxy.cfg"], stderr=subprocess.DEVNULL)
        await_condition(self._admin.exists, what="HAProxy has started")
        self.lead_to(*servers)

    def lead_to(self, *servers: PostgresServer) -> None:
        commands = [f"{'enable' if server in servers else 'disable'} server all/s{n}" for n, server in enumerate(self._servers)]
        with socket.socket(socket.AF_UNIX) as admin:
            admin.connect(str(self._admin))
            admin.sendall(";".join(sorted(commands)).encode() + b"\n")
            assert not admin.makefile().read().strip()

    def stop(self) -> None:
        processes.stop(self._process)
