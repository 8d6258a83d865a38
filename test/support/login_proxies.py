"""Proxies that take part in the login, and pass bytes on after it."""

import contextlib
import os
import select
import socket
import ssl
import struct
import threading
from collections.abc import Callable

from . import frontend
from .backend import Message
from .fake_server import read_exactly, read_message
from .postgres import HOST, PostgresServer
from .waiting import PATIENCE

_CANCEL_CODE = frontend.cancel_request(0, b"")[4:8]
_VERSION_3_0 = struct.pack("!HH", 3, 0)


def _first_packet(client: socket.socket) -> bytes:
    length = read_exactly(client, 4)
    return length + read_exactly(client, int.from_bytes(length, "big") - 4)


def _error(severity: str, sqlstate: str, text: str) -> bytes:
    return frontend.message(b"E", f"S{severity}\0C{sqlstate}\0M{text}\0\0".encode())


def _relay(client: socket.socket, server: socket.socket) -> None:
    other = {client: server, server: client}
    while data := (source := select.select(other, [], [])[0][0]).recv(65536):
        other[source].sendall(data)


class LoginProxy:
    """Listens at `host` and `port`. With `tls`, the name in the handshake selects one of `servers`; otherwise the name is ""."""

    host = HOST

    def __init__(self, servers: dict[str, PostgresServer], tls: ssl.SSLContext | None = None):
        self._servers = servers
        self._tls = tls
        if tls:
            tls.sni_callback = lambda client, name, _: setattr(client, "asked_name", name)
        self._listener = socket.create_server((HOST, 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.ExitStack() as sockets, contextlib.suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while len(packet := _first_packet(client)) == 8:
                if self._tls and packet == frontend.SSL_REQUEST:
                    client.sendall(b"S")
                    client = sockets.enter_context(self._tls.wrap_socket(client, server_side=True))
                else:
                    client.sendall(b"N")
            self._answer(client, packet)

    def _answer(self, client: socket.socket, packet: bytes) -> None:
        raise NotImplementedError

    def _connect(self, name: str = "") -> socket.socket:
        server = socket.create_connection((HOST, self._servers[name].port))
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if not self._tls:
            return server
        server.sendall(frontend.SSL_REQUEST)
        server.recv(1)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context.wrap_socket(server)

    @staticmethod
    def _authenticate(client: socket.socket, server: socket.socket, rewrite: Callable[[Message], bytes]) -> None:
        """Passes the server's messages through `rewrite` until the login has ended, and then relays."""
        while True:
            message = Message(*read_message(server))
            client.sendall(rewrite(message))
            if message.kind in b"ZE":
                return _relay(client, server)
            if message.kind == b"R" and int.from_bytes(message.payload[:4], "big") not in (0, 12):
                server.sendall(frontend.message(*read_message(client)))


class NeonProxy(LoginProxy):
    """Behaves as the source of Neon's proxy says, except that the server checks the password.

    It negotiates protocol 3.0, drops most startup fields, reports every failed login as XX000, and issues random cancel keys.
    It passes a cancel request on only after closing the request's connection, and only while `passes_cancels` is set.
    With `has_pooler`, the search_path "tenant" is refused as by the pgbouncer behind a pooled endpoint.
    """

    def __init__(self, servers: dict[str, PostgresServer], tls: ssl.SSLContext | None = None):
        self._keys: dict[bytes, tuple[str, bytes]] = {}
        self.has_pooler = False
        self.passes_cancels = threading.Event()
        self.passes_cancels.set()
        super().__init__(servers, tls)

    def _answer(self, client: socket.socket, packet: bytes) -> None:
        name = getattr(client, "asked_name", "")
        if packet[4:8] == _CANCEL_CODE:
            client.close()
            self._cancel(packet)
        elif name not in self._servers:
            client.sendall(_error("ERROR", "XX000", "connection is insecure" if name == "" else "Endpoint ID is not specified"))
        else:
            self._log_in(client, name, packet)

    def _cancel(self, packet: bytes) -> None:
        if packet[8:] in self._keys and self.passes_cancels.wait(60 * PATIENCE):
            name, key = self._keys[packet[8:]]
            with self._connect(name) as server:
                server.sendall(packet[:8] + key)

    def _log_in(self, client: socket.socket, name: str, packet: bytes) -> None:
        if packet[4:8] != _VERSION_3_0:
            client.sendall(frontend.message(b"v", _VERSION_3_0 + bytes(4)))
        words = packet[8:].decode().split("\0")
        kept = ("user", "database", "options", "application_name", "replication")
        fields = {"client_encoding": "UTF8"} | {field: value for field, value in zip(words[::2], words[1::2]) if field in kept}
        if self.has_pooler and "search_path=tenant" in fields.get("options", ""):
            client.sendall(_error("ERROR", "XX000", "unsupported startup parameter in options: search_path"))
            return

        def rewrite(message: Message) -> bytes:
            if message.kind == b"K":
                key = b"\x71" + os.urandom(7)  # never a plausible process id, so that no test depends on chance
                self._keys[key] = name, message.payload
                return frontend.message(b"K", key)
            return _error("ERROR", "XX000", message.fields["M"]) if message.kind == b"E" else message.raw

        try:
            server = self._connect(name)
        except OSError:
            client.sendall(_error("ERROR", "XX000", "Couldn't connect to compute node"))
            return
        with server:
            server.sendall(frontend.startup(fields))
            self._authenticate(client, server, rewrite)


class VersionProxy(LoginProxy):
    """Reports the server's version as 18, and keeps each login's minor protocol version in `asked`.

    `answer` is what it does about protocol 3.2: "accepts" with a key of the greatest length, "negotiates", "refuses", "closes" or "resets".
    """

    _PADDING = bytes(range(252))

    def __init__(self, server: PostgresServer, answer: str):
        self.asked: list[int] = []
        self._how = answer
        self._keys: set[bytes] = set()
        super().__init__({"": server})

    def _answer(self, client: socket.socket, packet: bytes) -> None:
        if packet[4:8] == _CANCEL_CODE:
            if packet[8:] in self._keys:
                with self._connect() as server:
                    server.sendall(struct.pack("!I", 16) + packet[4:16])
                    server.recv(1)
            return
        self.asked.append(packet[7])
        how = self._how if packet[4:8] != _VERSION_3_0 else ""
        if how == "refuses":
            client.sendall(_error("FATAL", "08P01", "bad packet header"))
        elif how == "resets":
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif how != "closes":
            client.sendall(frontend.message(b"v", _VERSION_3_0 + bytes(4)) if how == "negotiates" else b"")
            with self._connect() as server:
                server.sendall(packet[:4] + _VERSION_3_0 + packet[8:])
                self._authenticate(client, server, lambda message: self._rewrite(message, how == "accepts"))

    def _rewrite(self, message: Message, long_key: bool) -> bytes:
        if message.kind == b"K":
            key = message.payload + (self._PADDING if long_key else b"")
            self._keys.add(key)
            return frontend.message(b"K", key)
        is_version = message.kind == b"S" and message.parameter[0] == "server_version"
        return frontend.message(b"S", b"server_version\0" + b"18.0\0") if is_version else message.raw
