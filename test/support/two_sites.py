"""Two sites of two servers each, each with its own pgbalancer, and a link between them that a test can cut."""

import contextlib
import socket
import threading
from typing import Any

from .balancer import PgBalancer
from .bctl import Bctl
from .moving_cluster import ADMIN, RECEIVER_RESTART_SECONDS, MovingCluster, installed, pid_in, role_of
from .peers import Peers
from .ports import free_port, is_listening
from .postgres import HOST, PostgresServer
from .rest_client import RestClient
from .tempdirs import SessionDirectory
from .waiting import await_condition


class Link:
    """Gives servers a second port, at which the other site reaches them. Data that contains `slow_text` takes 0.1 s."""

    def __init__(self) -> None:
        self.slow_text: bytes | None = None
        self._lock = threading.Lock()
        self._is_cut = False
        self._is_closed = threading.Event()
        self._connections: set[socket.socket] = set()

    def add(self, server: PostgresServer) -> int:
        """Returns the server's second port."""
        port: int = free_port()
        threading.Thread(target=self._serve, args=(port, server), daemon=True).start()
        await_condition(lambda: is_listening(port))
        return port

    def cut(self) -> None:
        """Ends all connections. New ones are closed at once, until mend() is called."""
        with self._lock:
            self._is_cut = True
            self._shut_down(*self._connections)

    def mend(self) -> None:
        self._is_cut = False

    def close(self) -> None:
        self.cut()
        self._is_closed.set()

    @staticmethod
    def _shut_down(*sockets: socket.socket) -> None:
        for end in sockets:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _serve(self, port: int, server: PostgresServer) -> None:
        """Listens only while the server runs. libpq tries the next host after a refusal, but not after a closed connection."""
        while not self._is_closed.wait(0.02):
            if pid_in(server) is None:
                continue
            with socket.create_server((HOST, port)) as listener:
                listener.settimeout(0.05)
                while pid_in(server) is not None:
                    with contextlib.suppress(TimeoutError):
                        threading.Thread(target=self._connect, args=(listener.accept()[0], server), daemon=True).start()

    def _connect(self, client: socket.socket, server: PostgresServer) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection((HOST, server.port)) as upstream:
            with self._lock:
                if self._is_cut:
                    return
                self._connections |= {client, upstream}
            replies = threading.Thread(target=self._copy, args=(upstream, client), daemon=True)
            replies.start()
            self._copy(client, upstream)
            replies.join()
            with self._lock:
                self._connections -= {client, upstream}

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                if self.slow_text and self.slow_text in data:
                    self._is_closed.wait(0.1)
                target.sendall(data)
        self._shut_down(source, target)


class Site:
    """`nodes` are its servers, by its own pgbalancer's numbers. `address` names them for the other site, through the link."""

    def __init__(self, session: SessionDirectory, cluster: MovingCluster, nodes: list[PostgresServer], link: Link):
        self._session = session
        self._cluster = cluster
        self.nodes = nodes
        self.link_ports = [link.add(server) for server in nodes]
        self.address = ",".join(f"{HOST}:{port}" for port in self.link_ports)
        self.balancers: list[PgBalancer] = []

    def start(self, members: int = 1, **settings: Any) -> PgBalancer:
        """Starts the site's pgbalancers, which may change its servers. Returns the first when all nodes have been checked."""
        defaults = ADMIN | {"failover_confirm_time": "200ms", "replication_user": "replicator", "use_slots": "on"}
        defaults |= {name: installed(name) for name in ("recovery_command", "demote_command", "restart_command")}
        defaults |= {f"backend_data_directory{number}": str(server.data) for number, server in enumerate(self.nodes)}
        settings = defaults | {"backends": [(server.host, server.port) for server in self.nodes]} | settings
        if members == 1:
            self.balancers = [PgBalancer(self._session, start=False, **settings)]
            self.balancer.launch()
        else:
            peers = Peers(self._session, self._cluster, members, **settings)
            self.balancers = peers.balancers
            peers.start()
        await_condition(lambda: " is serving on " in self.balancer.log_text(), 20, "pgbalancer has started")
        await_condition(lambda: self.shown() and "connecting" not in self.shown(), 20, "all nodes have been checked")
        return self.balancer

    @property
    def balancer(self) -> PgBalancer:
        return self.balancers[0]

    @property
    def rest(self) -> RestClient:
        return RestClient(self.balancer.rest_port)

    @property
    def bctl(self) -> Bctl:
        return Bctl(self.balancer.directory, "-f", str(self.balancer.conf_path))

    def shown(self) -> list[str]:
        """What pgbalancer shows of each node: its role if it is up, and otherwise its status."""
        with contextlib.suppress(ConnectionError):
            return [node["role"] if node["status"] == "up" else node["status"] for node in self.rest.get("/api/v1/nodes").json["nodes"]]
        return []

    def roles(self) -> list[str]:
        """What each server says of itself, as in MovingCluster.roles()."""
        return [role_of(server) for server in self.nodes]

    def await_shown(self, *expected: str) -> None:
        """Also waits until no operation runs."""
        self._await(self.shown, expected)
        operations = "/api/v1/operations"
        self._await(lambda: [one for one in self.rest.get(operations).json["operations"] if one["status"] == "running"], ())

    def await_roles(self, *expected: str) -> None:
        self._await(self.roles, expected)

    @staticmethod
    def _await(observe: Any, expected: tuple[str, ...]) -> None:
        def reached() -> bool:
            assert (now := observe()) == list(expected), now
            return True

        await_condition(reached, RECEIVER_RESTART_SECONDS, f"the nodes are {expected}")


class TwoSites:
    """Node 0 of `a` is the primary, and has a table `written`. Node 0 of `b` streams from it through the link. In each site, node 1
    streams from node 0. No pgbalancer runs until start() or Site.start() is called. `settings` are PostgreSQL's.
    """

    def __init__(self, session: SessionDirectory, **settings: Any):
        self.cluster = MovingCluster(session, 3, **{"wal_retrieve_retry_interval": "200ms", "max_slot_wal_keep_size": "1GB"} | settings)
        self.link = Link()
        self.a = Site(session, self.cluster, self.cluster.nodes[:2], self.link)
        self.b = Site(session, self.cluster, self.cluster.nodes[2:], self.link)
        self.cluster.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app; CREATE USER replicator REPLICATION")
        self._point(self.b.nodes[0], self.a.link_ports[0], "second_site")
        self._point(self.b.nodes[1], self.b.nodes[0].port, "server1")
        self.cluster.await_replay(RECEIVER_RESTART_SECONDS)

    @staticmethod
    def _point(standby: PostgresServer, port: int, name: str) -> None:
        standby.query(f"ALTER SYSTEM SET primary_conninfo = 'host={HOST} port={port} user=postgres application_name={name}'")
        standby.query("SELECT pg_reload_conf()")
        streams = "SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming' AND sender_port = %s"
        await_condition(lambda: standby.query(streams, [port]), RECEIVER_RESTART_SECONDS, "the standby streams")

    def start(self, **settings: Any) -> None:
        """Starts both sites with these settings of pgbalancer. Returns when `b` is a standby cluster that node 0 leads."""
        self.a.start(**settings)
        self.b.start(standby_cluster=self.a.address, **settings)
        self.a.await_shown("primary", "standby")
        self.b.await_shown("standby_leader", "standby")

    def close(self) -> None:
        for name, site in ("a", self.a), ("b", self.b):
            for balancer in site.balancers:
                balancer.stop()
                print(f"--- site {name}\n{balancer.log_text()[-8000:]}")  # shown if the test has failed
            for number, server in enumerate(site.nodes):
                restarted = server.data / "pg_ctl.log"
                text = server.log_text() + (restarted.read_text() if restarted.exists() else "")
                print(f"--- site {name}, node {number}\n{text[-1000:]}")
        self.link.close()
        self.cluster.stop()
