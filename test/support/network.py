"""Networks that are worse than this machine's: one of its own for a process, connected with this one by cables that can be
pulled out, and ways to a server that take their time.
"""

import contextlib
import os
import socket
import subprocess
import threading
import time
from collections.abc import Iterable


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True)


class Cables:
    """`count` links between here and the namespace. Needs root, and a kernel that lets it."""

    def __init__(self, count: int):
        self.name = f"pgb{os.getpid()}"
        self._links = [f"pgb{os.getpid()}.{number}" for number in range(count)]
        _ip("netns", "add", self.name)
        _ip("-n", self.name, "link", "set", "lo", "up")
        for number, link in enumerate(self._links):
            _ip("link", "add", link, "type", "veth", "peer", "name", f"cable{number}", "netns", self.name)
            _ip("address", "add", f"{self.here(number)}/30", "dev", link)
            _ip("link", "set", link, "up")
            _ip("-n", self.name, "address", "add", f"{self.there(number)}/30", "dev", f"cable{number}")
            _ip("-n", self.name, "link", "set", f"cable{number}", "up")

    @staticmethod
    def possible() -> bool:
        try:
            _ip("netns", "add", f"try{os.getpid()}")
            _ip("netns", "delete", f"try{os.getpid()}")
            return True
        except (OSError, subprocess.CalledProcessError):
            return False

    def _address(self, number: int, host: int) -> str:
        pid = os.getpid()
        return f"10.{100 + pid // 250 % 100}.{pid % 250}.{4 * (number % len(self._links)) + host}"

    def here(self, number: int) -> str:
        """This end's address."""
        return self._address(number, 1)

    def there(self, number: int) -> str:
        return self._address(number, 2)

    def run_there(self) -> list[str]:
        """What to put before a command so that it runs in the namespace."""
        return ["ip", "netns", "exec", self.name]

    def unplug(self, number: int) -> None:
        _ip("link", "set", self._links[number], "down")

    def plug_in(self, number: int) -> None:
        _ip("link", "set", self._links[number], "up")

    def remove(self) -> None:
        for link in self._links:  # with the namespace they would go some time later
            _ip("link", "delete", link)
        _ip("netns", "delete", self.name)


class Firewall:
    """Drops TCP packets on the cables, in both directions, and tells neither end. Its rules are in the cables' namespace."""

    def __init__(self, cables: Cables, count: int = 2):
        self._there = cables.run_there()
        # A packet that is dropped on its way out would be reported to its sender. So it gets a wrong hardware address instead.
        chains = "".join(
            f"""chain out{number} {{
                type filter hook egress device cable{number} priority 0
                tcp sport . tcp dport @lost ether daddr set 02:00:00:00:00:01
            }}
            chain in{number} {{
                type filter hook ingress device cable{number} priority 0
                tcp dport . tcp sport @lost drop
                meta l4proto tcp jump idle
            }}
            """
            for number in range(count)
        )
        self._nft(f"""flush ruleset
            table netdev firewall {{
                set lost {{ type inet_service . inet_service; }}
                set known {{ type inet_service . inet_service; flags dynamic, timeout; }}
                chain idle {{ }}
                {chains}
            }}""")

    def _nft(self, commands: str) -> None:
        subprocess.run([*self._there, "nft", "-f", "-"], input=commands + "\n", check=True, text=True)

    def forget(self, connections: Iterable[tuple[int, int]]) -> None:
        """Each connection is given by its port in the namespace and its port here."""
        self._nft("".join(f"add element netdev firewall lost {{ {there} . {here} }}\n" for there, here in connections))

    def forget_idle_connections(self, seconds: int) -> None:
        """Forgets each connection without traffic for that time, and the connections that are open now."""
        remember = f"update @known {{ tcp dport . tcp sport timeout {seconds}s }} accept"
        rules = [f"tcp flags syn {remember}", f"tcp dport . tcp sport @known {remember}", "drop"]
        self._nft("".join(f"add rule netdev firewall idle {rule}\n" for rule in rules))

    def connections(self) -> dict[tuple[int, int], str]:
        """The namespace's TCP connections that a process has open, with what `ss` knows of each."""
        lines = subprocess.run([*self._there, "ss", "-HOtnoip"], check=True, capture_output=True, text=True).stdout.splitlines()
        ports = [[int(end.rpartition(":")[2]) for end in line.split()[3:5]] for line in lines]
        return {(there, here): line for (there, here), line in zip(ports, lines) if "users:" in line}


def _listener(at: tuple[str, int], backlog: int = 128) -> socket.socket:
    return socket.create_server(at, family=socket.AF_INET6 if ":" in at[0] else socket.AF_INET, backlog=backlog)


@contextlib.contextmanager
def unanswered(at: tuple[str, int]):
    """Attempts to connect to this address of this machine get no answer at all, because its listener's queue is full."""
    with _listener(at, backlog=0), contextlib.ExitStack() as stack:
        with contextlib.suppress(TimeoutError):  # another connection has filled the queue
            stack.enter_context(socket.create_connection(at, timeout=0.5))
        yield


@contextlib.contextmanager
def forwarded(host: str, port: int, at: tuple[str, int] = ("127.0.0.1", 0), delay: float = 0,
              silent: threading.Event | None = None):  # fmt: skip
    """The server can be reached at another address as well, where everything arrives `delay` seconds later, either way. Gives
    that address. While `silent` is set, whatever is sent there is lost.
    """

    def copy(source, target):
        try:
            while data := source.recv(65536):
                time.sleep(delay)
                if silent is None or not silent.is_set():
                    target.sendall(data)
        except OSError:
            pass
        for end in source, target:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def serve():
        while True:
            try:
                client = listener.accept()[0]
            except OSError:
                return
            if silent is not None and silent.is_set():  # the server hears nothing of this connection
                threading.Thread(target=copy, args=(client, client), daemon=True).start()
                continue
            try:
                server = socket.create_connection((host, port))
            except OSError:
                client.close()
                continue
            for pair in (client, server), (server, client):
                threading.Thread(target=copy, args=pair, daemon=True).start()

    with _listener(at) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield listener.getsockname()
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)
