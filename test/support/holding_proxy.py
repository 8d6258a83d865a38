"""A TCP proxy in front of a server. It holds back the answers to chosen requests, and breaks connections."""

import select
import socket
import threading
import time
from contextlib import suppress
from dataclasses import dataclass

from .postgres import HOST
from .waiting import await_condition


def is_writable(end: socket.socket) -> bool:
    return bool(select.select([], [end], [], 0)[1])


@dataclass(eq=False)
class _Link:
    client: socket.socket
    server: socket.socket
    is_spared: bool = False
    is_held: bool = False
    used_at: float = 0
    is_sending_request: bool = False
    is_sending_answer: bool = False

    def cut(self) -> None:
        for end in self.client, self.server:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class HoldingProxy:
    """Listens on `port`. It neither holds nor breaks the connections of the health checks."""

    def __init__(self, server_port: int):
        self._server_port = server_port
        self._listener = socket.create_server((HOST, 0))
        self.port: int = self._listener.getsockname()[1]
        self.backends = [(HOST, self.port)]
        self._links: list[_Link] = []
        self._signs: tuple[bytes, ...] = ()
        self._lasting_sign = b""
        self._delayed_sign = b""
        self._released = threading.Event()
        threading.Thread(target=self._accept, daemon=True).start()

    def hold(self, *signs: bytes) -> None:
        """The next request that contains all `signs` reaches the server, but its connection gets no answer until release()."""
        self._signs = signs

    def hold_all(self, sign: bytes) -> None:
        """Like hold(), for each request with this sign."""
        self._lasting_sign = sign

    def delay(self, sign: bytes) -> None:
        """The next request with this sign reaches the server only after release()."""
        self._delayed_sign = sign

    def is_holding(self) -> bool:
        return any(link.is_held for link in self._links)

    def await_held(self) -> None:
        await_condition(lambda: not self._signs, what=f"a request with {self._signs}")

    def release(self) -> None:
        self._released.set()

    def answering_sockets(self) -> list[socket.socket]:
        """The sockets on which an answer is being sent to a client."""
        return [link.client for link in self._links if link.is_sending_answer]

    def is_server_full(self) -> bool:
        """Whether a request is being sent to a server that takes no more."""
        return any(link.is_sending_request and not is_writable(link.server) for link in self._links)

    def cut(self, only_held: bool = False) -> None:
        """Breaks the open connections. The awaited one comes last, so that a retry finds no other that is about to break."""
        for link in sorted(self._links, key=lambda link: (link.is_held, link.used_at)):
            if link.is_held or not (only_held or link.is_spared):
                link.cut()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.release()
        for link in self._links:
            link.cut()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection((HOST, self._server_port)) as server:
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link = _Link(client, server)
            self._links.append(link)
            answers = threading.Thread(target=self._copy_answers, args=[link], daemon=True)
            answers.start()
            with suppress(OSError):
                while data := client.recv(1 << 18):
                    link.is_spared |= b"user\0health\0" in data
                    signs = self._signs
                    if signs and not link.is_spared and all(sign in data for sign in signs):
                        link.is_held, self._signs = True, ()
                    link.is_held |= self._lasting_sign != b"" and self._lasting_sign in data
                    if self._delayed_sign and self._delayed_sign in data:
                        self._delayed_sign = b""
                        self._released.wait()
                    link.used_at = time.monotonic()
                    link.is_sending_request = True
                    server.sendall(data)
                    link.is_sending_request = False
            with suppress(OSError):
                server.shutdown(socket.SHUT_WR)
            answers.join()

    def _copy_answers(self, link: _Link) -> None:
        with suppress(OSError):
            while True:
                data = link.server.recv(1 << 18)
                if link.is_held:
                    self._released.wait()
                if not data:
                    break
                link.is_sending_answer = True
                link.client.sendall(data)
                link.is_sending_answer = False
        link.cut()
