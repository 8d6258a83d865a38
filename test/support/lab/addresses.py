"""Who has the virtual address, and since when: a process that the kernel tells of every change on every host.

    python3 -m support.lab.addresses ADDRESS HOST=DESCRIPTOR...

writes a line for each: microseconds of CLOCK_MONOTONIC, the host's number, 1 or 0. It sleeps in between, and is asked before all
others when something happens, so that a busy machine does not blur the order.
"""

import contextlib
import ctypes
import os
import select
import socket
import struct
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from .. import processes
from ..paths import ROOT

_NEW_ADDRESS, _ADDRESS_GONE = 20, 21  # rtnetlink(7)
_ADDRESSES = 0x10  # group of IPv4 addresses
_LOCAL = 2  # attribute: the interface's own address


def changes(message: bytes, address: bytes) -> list[bool]:
    """What netlink says of this address: there, or gone."""
    told = []
    while len(message) >= 16:
        length, kind = struct.unpack_from("=IH", message)
        attributes = message[16 + 8 : length]
        while len(attributes) >= 4:
            size, name = struct.unpack_from("=HH", attributes)
            if name == _LOCAL and attributes[4:size] == address and kind in (_NEW_ADDRESS, _ADDRESS_GONE):
                told.append(kind == _NEW_ADDRESS)
            attributes = attributes[(max(size, 4) + 3) & ~3 :]
        message = message[(max(length, 16) + 3) & ~3 :]
    return told


def _watch(address: str, hosts: dict[int, int]) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    wanted = socket.inet_aton(address)
    sockets, has = {}, dict.fromkeys(hosts, False)
    for host, descriptor in hosts.items():
        if libc.setns(descriptor, 0) != 0:
            raise OSError(ctypes.get_errno(), "setns")
        listener = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        listener.bind((0, _ADDRESSES))
        sockets[listener] = host
    print("ready", flush=True)
    while True:
        for listener in select.select(list(sockets), [], [])[0]:
            host = sockets[listener]
            for there in changes(listener.recv(65536), wanted):
                if has[host] != there:  # and not just refreshed
                    has[host] = there
                    print(time.monotonic_ns() // 1000, host, int(there), flush=True)


@dataclass
class Reign:
    """One host had the address from then until then; seconds of time.monotonic()."""

    host: int
    since: float
    until: float  # infinity: it still has it


class AddressLog:
    def __init__(self, path: Path, address: str, hosts: dict[int, int]):
        """`hosts`: descriptors of their namespaces."""
        self._path = path
        with open(path, "wb") as log:
            self._process = processes.spawn(
                [sys.executable, "-m", __name__, address, *(f"{host}={fd}" for host, fd in hosts.items())],
                stdout=log,
                pass_fds=list(hosts.values()),
                cwd=ROOT / "test",
            )

    @property
    def ready(self) -> bool:
        assert self._process.poll() is None, "the watcher of addresses has ended"
        return self._path.read_text().startswith("ready\n")

    def reigns(self) -> list[Reign]:
        assert self._process.poll() is None, "the watcher of addresses has ended"
        reigns: list[Reign] = []
        holding: dict[int, Reign] = {}
        for line in self._path.read_text().split("\n")[1:-1]:  # the last line may be incomplete
            at, host, there = (int(word) for word in line.split())
            if there:
                holding[host] = Reign(host, at / 1e6, float("inf"))
                reigns.append(holding[host])
            else:
                holding.pop(host).until = at / 1e6
        return reigns

    def holders(self) -> list[int]:
        return [reign.host for reign in self.reigns() if reign.until == float("inf")]

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


if __name__ == "__main__":
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    _watch(sys.argv[1], {int(host): int(fd) for host, fd in (word.split("=") for word in sys.argv[2:])})
