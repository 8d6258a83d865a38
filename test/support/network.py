"""Networks that are worse than this machine's: one of its own for a process, connected with this one by cables that can be
pulled out, and ways to a server that take their time.
"""

import contextlib
import os
import socket
import subprocess
import threading
import time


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

    with socket.create_server(at) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield listener.getsockname()
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)
