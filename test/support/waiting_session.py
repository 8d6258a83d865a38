"""A pgbalancer with one session that a test makes wait, and what clients, the console and the server see of it."""

import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from . import frontend, processes
from .balancer import PgBalancer
from .holding_proxy import HoldingProxy, is_writable
from .postgres import HOST, PostgresServer
from .raw_client import ConnectionClosed, RawClient, connected
from .tempdirs import SessionDirectory
from .waiting import await_catalog, await_condition

CONNECTIONS = 4  # of each worker
OWN_SETTING = "SELECT current_setting('work_mem')"


class Scene:
    """`client` is the session that waits. pgbalancer reaches the server through `proxy`. `stack` closes everything."""

    balancer: PgBalancer
    console: RawClient
    client: RawClient

    def __init__(self, stack: ExitStack, directory: SessionDirectory, server: PostgresServer, dbname: str, workers: int):
        self.stack, self.directory, self.server, self.dbname = stack, directory, server, dbname
        self.proxy = stack.enter_context(closing(HoldingProxy(server.port)))
        self.proxies = [self.proxy]
        self.settings: dict[str, Any] = {}  # for start_session()
        self.on_release: list[Callable[[], object]] = []
        self.takers: list[RawClient] = []  # see take_all_connections()
        self.crowd: tuple[int, list[RawClient]] | None = None  # a worker and its clients, if a wait has prepared a hand-over
        self.time_limit = "query_timeout"  # the console's name for the limit of this wait
        self.is_console = False  # whether `client` is a client of the console
        self.keeps_own_connection = False  # whether a lost server means only the connection with the held answer
        self.pauser: RawClient | None = None  # a client of the console that has sent PAUSE
        self.worker_count = workers
        self._workers: list[int] = []
        self._clients: list[RawClient] = []
        self._result: str | None = None

    # Before the wait

    def start(self, **settings: Any) -> None:
        self.balancer = PgBalancer(self.directory, backends=[(HOST, self.proxy.port)], num_init_children=self.worker_count,
                                   max_pool=CONNECTIONS, admin_users="postgres", **settings)  # fmt: skip
        self.stack.callback(lambda: print(self.balancer.log_text()[-5000:]))  # shown if the test has failed
        self.stack.callback(self.balancer.stop)
        self.stack.callback(self.proxy.release)
        await_condition(lambda: len(self.balancer.worker_pids()) == self.worker_count)
        self._workers = self.balancer.worker_pids()
        self.console = self.open_console()

    def start_session(self, **parameters: str) -> RawClient:
        """Starts pgbalancer, and a session whose work_mem is 7MB."""
        self.start(**self.settings)
        self.client = self.connect(**parameters)
        await_catalog(self.client, "locked")
        if "work_mem" not in parameters:
            self.client.rows("SET work_mem = '7MB'")
        return self.client

    def begin_login(self, user: str, **parameters: str) -> None:
        self.client = self.open_socket()
        self.client.send(frontend.startup({"user": user, "database": self.dbname, "work_mem": "7MB"} | parameters))

    def open_socket(self) -> RawClient:
        self._clients.append(self.stack.enter_context(RawClient(self.balancer)))
        return self._clients[-1]

    def connect(self, dbname: str | None = None, **parameters: str) -> RawClient:
        client = self.open_socket()
        messages = client.start(dbname or self.dbname, **parameters)
        assert messages[-1].kind == b"Z", messages
        return client

    def open_console(self) -> RawClient:
        return self.stack.enter_context(connected(self.balancer, "pgbouncer", "postgres"))

    def lock_table(self) -> None:
        rival = self.stack.enter_context(connected(self.server, self.dbname))
        rival.rows("BEGIN; LOCK locked")
        self.on_release.append(rival.close)

    def take_all_connections(self) -> None:
        self.takers = [self.connect() for _ in range(CONNECTIONS * self.worker_count)]
        for taker in self.takers:
            taker.rows("BEGIN; SELECT 1")
            self.on_release.append(taker.close)

    def send_until_full(self, data: bytes) -> None:
        """Sends until pgbalancer stops reading. The rest follows at release()."""
        # An end of file would queue behind the unread data, so closing must reset the connection.
        self.client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        rest = memoryview(data)

        def is_full() -> bool:
            nonlocal rest
            while rest and is_writable(self.client.socket):
                rest = rest[self.client.socket.send(rest) :]
            return self.proxy.is_server_full() and self.has_stopped_reading(self.client.socket)

        await_condition(is_full, what="pgbalancer's socket to the server is full")
        assert rest, "pgbalancer has read everything"

        def send_rest() -> None:
            unsent = rest
            with suppress(OSError):  # the answers show whether the session has ended
                while unsent:  # sendall() would have one timeout for all the data
                    unsent = unsent[self.client.socket.send(unsent) :]

        self.on_release.append(send_rest)

    # During the wait

    def show(self, what: str) -> list[dict[str, str]]:
        messages = self.console.query(f"SHOW {what}")
        names = [column[0] for message in messages if message.kind == b"T" for column in message.columns]
        return [{name: (value or b"").decode() for name, value in zip(names, row.values)} for row in messages if row.kind == b"D"]

    def state_at(self, port: int) -> str | None:
        """The state of the client with this port, or None if the console does not list it."""
        return next((row["state"] for row in self.show("SOCKETS") if (row["type"], row["port"]) == ("C", str(port))), None)

    def has_stopped_reading(self, sender: socket.socket) -> bool:
        """Whether pgbalancer leaves this socket's data unread, although its workers run."""
        before = _unread_bytes(sender)
        for _ in range(2):  # every worker answers, so each has a whole turn between the two answers
            self.show("SOCKETS")
        return 0 < before == _unread_bytes(sender)

    def await_queued(self) -> None:
        await_condition(lambda: "waiting" in (self.state_at(port_of(self.client)) or ""), what="the console shows a waiting client")

    def is_paused(self) -> bool:
        return any((row["name"], row["paused"]) == (self.dbname, "1") for row in self.show("DATABASES"))

    def count_at_server(self, condition: str) -> int:
        return self.server.scalar(f"SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND {condition}", [self.dbname])

    def await_lock_wait(self) -> None:
        await_condition(lambda: self.count_at_server("wait_event_type = 'Lock'"), what="the statement waits for its lock")

    def worker_of(self, client: RawClient) -> int:
        return await_condition(lambda: next((worker for worker in self._workers if self.clients_at(worker, [client])), None))

    def clients_at(self, worker: int, clients: list[RawClient]) -> list[RawClient]:
        if len(self._workers) == 1 or not clients:
            return clients
        ports = processes.connection_owners([worker], self.balancer.port)
        return [client for client in clients if port_of(client) in ports]

    def await_result(self) -> None:
        """Returns when the statement has ended, and checks that its ReadyForQuery is held back."""
        self._result = (self.client.receive_until(b"C")[-2].values[0] or b"").decode()
        assert self.client.is_silent(0.015)

    def next_answer(self) -> str:
        """Reads up to ReadyForQuery. Returns the SQLSTATE, else the last value, else "ok"; or "FATAL:SQLSTATE", or "closed"."""
        answer, self._result = self._result or "ok", None
        try:
            while (message := self.client.receive()).kind != b"Z":
                if message.kind == b"D":
                    answer = (message.values[0] or b"").decode()
                elif message.kind == b"E" and message.fields["S"] == "FATAL":
                    assert self.client.receive_to_end() == []
                    self.client.close()
                    return f"FATAL:{message.sqlstate}"
                elif message.kind == b"E":
                    answer = message.sqlstate
        except ConnectionClosed:
            self.client.close()
            return "closed"
        return answer

    def release(self) -> None:
        """Provides what the session waits for."""
        for proxy in self.proxies:
            proxy.release()
        for step in self.on_release:
            step()

    # After the wait

    def check_session(self) -> None:
        """A session that has survived has its settings, and no cancel request hits its next statement."""
        if self.client.socket.fileno() < 0:
            return
        if self.is_console:
            assert self.client.rows("SHOW VERSION")
        else:
            assert self.client.value(f"{OWN_SETTING}, pg_sleep(0.02)") == "7MB"

    def check_nothing_is_left(self) -> None:
        self._close_clients()
        readers = [self.connect() for row in self.show("SERVERS") if row["database"] == self.dbname] or [self.connect()]
        state = (f"{OWN_SETTING}, (SELECT count(*) FROM pg_listening_channels()),"
                 " (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())")  # fmt: skip
        for reader in readers:  # each keeps its connection, so that the next reader gets another
            assert reader.rows(f"BEGIN; {state}") == [[b"4MB", b"0", b"0"]]
        self._close_clients()
        self.console.rows("PAUSE")
        await_condition(lambda: self.count_at_server("usename IN ('app', 'other')") == 0, what="all server connections are closed")
        assert self.balancer.worker_pids() == self._workers

    def _close_clients(self) -> None:
        def pools_are_idle() -> bool:
            for pool in self.show("POOLS"):
                counts = {pool[name] for name in ("cl_active", "cl_waiting", "sv_active", "sv_login")}
                assert pool["database"] == "pgbouncer" or counts == {"0"}, pool
            return True

        for client in self._clients:
            client.close()
        await_condition(pools_are_idle)


def port_of(client: RawClient) -> int:
    return client.socket.getsockname()[1]


def _unread_bytes(sender: socket.socket) -> int:
    """How many bytes wait in the socket at the other end."""
    ports = [sender.getpeername()[1], sender.getsockname()[1]]
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, _, queues, *_ = line.split()
        if [int(address.split(":")[1], 16) for address in (local, remote)] == ports:
            return int(queues.split(":")[1], 16)
    return 0
