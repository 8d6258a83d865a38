"""A client of the REST API that can say anything: whole requests by keyword, or any bytes."""

import json
import socket
import ssl
from dataclasses import dataclass, field

from .waiting import PATIENCE


@dataclass
class Answer:
    status: int
    headers: dict  # names in lower case
    body: bytes = field(repr=False)

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def text(self) -> str:
        return self.body.decode()


def read_answer(stream, head_only: bool = False) -> Answer | None:
    """The next answer from a binary file; None at its end."""
    line = stream.readline()
    if not line:
        return None
    version, status = line.split()[:2]
    assert version in (b"HTTP/1.1", b"HTTP/1.0"), line
    headers = {}
    while (line := stream.readline().rstrip(b"\r\n")) != b"":
        name, value = line.decode().split(":", 1)
        headers[name.lower()] = value.strip()
    if int(status) == 100:
        return read_answer(stream, head_only)
    body = b""
    if not head_only:
        length = headers.get("content-length")
        if length is not None:
            body = stream.read(int(length))
        elif version == b"HTTP/1.0":
            body = stream.read()
    return Answer(int(status), headers, body)


class RestClient:
    """Requests to one server; a connection each, unless a session is opened."""

    def __init__(self, port: int, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None, headers: dict | None = None):
        self.host, self.port, self._tls = host, port, tls
        self.headers = headers or {}

    def connect(self, timeout: float = 20) -> socket.socket:
        connection = socket.create_connection((self.host, self.port), timeout * PATIENCE)
        return self._tls.wrap_socket(connection, server_hostname=self.host) if self._tls else connection

    def format(self, method: str, path: str, body=None, headers: dict | None = None) -> bytes:
        fields = {"Host": f"{self.host}:{self.port}"} | self.headers
        if body is not None:
            body = body if isinstance(body, bytes) else json.dumps(body).encode()
            fields |= {"Content-Type": "application/json", "Content-Length": str(len(body))}
        fields |= headers or {}
        head = [f"{method} {path} HTTP/1.1"] + [f"{name}: {value}" for name, value in fields.items() if value is not None]
        return "\r\n".join(head).encode() + b"\r\n\r\n" + (body or b"")

    def request(self, method: str, path: str, body=None, headers: dict | None = None, timeout: float = 20) -> Answer:
        with self.connect(timeout) as connection:
            connection.sendall(self.format(method, path, body, {"Connection": "close"} | (headers or {})))
            with connection.makefile("rb") as stream:
                answer = read_answer(stream, head_only=method == "HEAD")
                assert answer is not None, "closed without an answer"
                assert stream.read() == b"", "something follows the answer"
                return answer

    def get(self, path: str, **how) -> Answer:
        return self.request("GET", path, **how)

    def post(self, path: str, body=None, **how) -> Answer:
        return self.request("POST", path, body, **how)

    def raw(self, data: bytes, timeout: float = 20) -> list[Answer]:
        """Sends these bytes and nothing more; the answers until the server closes."""
        with self.connect(timeout) as connection:
            try:
                connection.sendall(data)
                connection.shutdown(socket.SHUT_WR)
            except OSError:
                pass  # it may have had enough
            answers = []
            with connection.makefile("rb") as stream:
                while (answer := read_answer(stream)) is not None:
                    answers.append(answer)
            return answers


class Scrape:
    """All metrics as of one moment."""

    def __init__(self, rest: RestClient):
        self.text = rest.get("/metrics").text
        pairs = [line.rpartition(" ") for line in self.text.splitlines() if not line.startswith("#")]
        self.samples = {name: float(value) for name, _, value in pairs}

    def sum(self, name: str, *labels: str) -> float:
        return sum(v for k, v in self.samples.items() if k.partition("{")[0] == name and all(label in k for label in labels))
