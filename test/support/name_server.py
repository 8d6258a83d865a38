"""A name server of a test's own, and a program that asks it alone."""

import contextlib
import ipaddress
import socket
import struct
import subprocess
import threading
from collections import Counter
from pathlib import Path

from .paths import pgbalancer_binary
from .tempdirs import SessionDirectory

_ADDRESS, _POINTER, _ADDRESS6, _INTERNET = 1, 12, 28, 1
_SERVER_FAILURE, _NO_SUCH_NAME = 2, 3


class NameServer:
    """Answers from `names`, which a test may change at any time. A name that is not there does not exist (NXDOMAIN).

    A value is an address, a list of addresses (IPv4 and IPv6; an empty list gives an empty answer), or the name of an address
    (for 1.2.0.192.in-addr.arpa). `fails` makes every answer a SERVFAIL, and `is_silent` drops every question.
    `asked` counts the questions for each name's IPv4 addresses, answered or not.
    """

    def __init__(self, **names: str | list[str]):
        self.names = names
        self.fails = False
        self.is_silent = False
        self.asked: Counter[str] = Counter()
        self._listeners: list[tuple[socket.socket, threading.Thread]] = []
        self.port = self._listen("127.0.0.1", 0)

    def program(self, session: SessionDirectory, program: Path | None = None) -> Path:
        """A pgbalancer (or `program`) that asks this name server alone, and has an empty /etc/hosts. Takes may_mount().

        The C library's resolver knows no port but 53, so the name server listens there too, on a loopback address of its own.
        Call this once for each name server.
        """
        address = "127.53.{}.{}".format(*divmod(self.port, 256))  # no other NameServer has this port
        self._listen(address, 53)
        files = {"hosts": "", "resolv.conf": f"nameserver {address}\noptions timeout:1 attempts:1\n"}
        return with_files(session, program or pgbalancer_binary(), **files)[0]

    def stop(self) -> None:
        for listener, thread in self._listeners:
            with contextlib.suppress(OSError):  # it has no other end, but who receives is woken up
                listener.shutdown(socket.SHUT_RDWR)
            thread.join()
            listener.close()

    def _listen(self, address: str, port: int) -> int:
        listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        listener.bind((address, port))
        thread = threading.Thread(target=self._serve, args=(listener,), daemon=True)
        thread.start()
        self._listeners.append((listener, thread))
        return listener.getsockname()[1]

    def _serve(self, listener: socket.socket) -> None:
        while True:
            question, client = listener.recvfrom(512)
            if not question:
                return
            answer = self._answer(question)
            if not self.is_silent:
                with contextlib.suppress(BrokenPipeError):  # stop() was called meanwhile
                    listener.sendto(answer, client)

    def _answer(self, query: bytes) -> bytes:
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
            at += 1 + query[at]
        kind = struct.unpack_from("!H", query, at + 1)[0]
        asked = ".".join(labels)
        self.asked[asked] += kind == _ADDRESS
        known = self.names.get(asked)
        code = _SERVER_FAILURE if self.fails else _NO_SUCH_NAME if known is None else 0
        data = []
        for value in [] if code else [known] if isinstance(known, str) else known:
            if asked.endswith(".arpa"):
                if kind == _POINTER:
                    data.append(b"".join(bytes([len(label)]) + label.encode() for label in value.split(".")) + b"\0")
            elif kind == (_ADDRESS6 if ":" in value else _ADDRESS):
                data.append(ipaddress.ip_address(value).packed)
        records = b"".join(struct.pack("!HHHIH", 0xC00C, kind, _INTERNET, 0, len(one)) + one for one in data)
        return query[:2] + struct.pack("!HHHHH", 0x8180 | code, 1, len(data), 0, 0) + query[12 : at + 5] + records


def may_mount() -> bool:
    return subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode == 0


def with_files(session: SessionDirectory, program: Path, **files: str | Path) -> tuple[Path, dict[str, Path]]:
    """A program that is `program`, but finds files of its own in /etc; and these, to be written to. Takes may_mount().

    Each is a text, or the path of a file or directory.
    """
    directory = session.make("etc")
    own = {}
    for name, file in files.items():
        own[name] = file if isinstance(file, Path) else directory / name
        if isinstance(file, str):
            own[name].write_text(file)
    mounts = " && ".join(f"mount --bind {path} /etc/{name}" for name, path in own.items())
    wrapper = directory / "program"
    wrapper.write_text(f"""#!/bin/sh\nexec unshare --mount sh -c '{mounts} && exec {program} "$@"' sh "$@"\n""")
    wrapper.chmod(0o755)
    return wrapper, own
