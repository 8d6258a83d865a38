"""The machines of one test, and a client, on a private network."""

import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

import psycopg

from ..lab.namespaces import Namespace
from .image import image_for, output_of
from .machine import NAMES, Machine, plug_in

CLIENT_ADDRESS = "192.0.2.50"
VIRTUAL_ADDRESS = "192.0.2.100"

# Waits for the end of its input, which comes even if the tests are killed. Then it removes the cgroup $0 and the folder $1.
_KEEPER = """
read -r nothing
echo 1 >"$0/cgroup.kill"
while grep -q "populated 1" "$0/cgroup.events"; do sleep 0.1; done
find "$0" -depth -type d -delete
rm -rf --one-file-system "$1"
"""

T = TypeVar("T")


def on_each(machines: Iterable[Machine], action: Callable[[Machine], T]) -> list[T]:
    """Does the action on all these machines at the same time."""
    with ThreadPoolExecutor(len(NAMES)) as pool:
        return list(pool.map(action, machines))


class Machines:
    """A sequence of the machines that add() has made, db1 first. `client` is the network namespace of the client."""

    def __init__(self, folder: Path, package: Path):
        self.package = package
        self._image = image_for(package)
        self._folder = folder
        cgroups = output_of("findmnt", "--noheadings", "--first-only", "--types=cgroup2", "--output=TARGET").strip()
        self._cgroup = Path(tempfile.mkdtemp(prefix="pgbalancer-test.", dir=cgroups))
        self._keeper = subprocess.Popen(["sh", "-c", _KEEPER, self._cgroup, folder], stdin=subprocess.PIPE, start_new_session=True)
        self._switch = Namespace()
        self._switch.ip("link add name lan type bridge", "link set lan up")
        self.client = plug_in(self._switch, "client", CLIENT_ADDRESS)
        self._machines: list[Machine] = []

    def __iter__(self) -> Iterator[Machine]:
        return iter(self._machines)

    def __len__(self) -> int:
        return len(self._machines)

    def __getitem__(self, number: int) -> Machine:
        return self._machines[number]

    def add(self, count: int = 1, *, install: bool = True) -> list[Machine]:
        """Boots further machines. Each has an empty cluster, and the package unless `install` is false."""
        assert len(self) + count <= len(NAMES), f"there are only {len(NAMES)} names"
        package = self.package if install else None
        added = [Machine(name, self._image, package, self._folder / name, self._cgroup / name, self._switch)
                 for name in NAMES[len(self):][:count]]
        self._machines += added
        on_each(added, Machine.wipe)
        return added

    def connect(self, host: str, port: int, **parameters: Any) -> psycopg.Connection:
        """Opens a connection from the client, in autocommit mode. The client knows no host names."""
        with self.client.entered():
            return psycopg.connect(host=host, port=port, autocommit=True, **{"connect_timeout": 10} | parameters)

    def primary(self) -> Machine:
        """Returns the one running machine whose server is a primary. Otherwise raises AssertionError, as await_condition() expects."""
        ask = "psql -XAtc 'SELECT pg_is_in_recovery()'"
        found = [machine for machine in self if machine.is_on and machine.run(ask, user="postgres", check=False).stdout == "f\n"]
        assert len(found) == 1, f"the primaries are {found}"
        return found[0]

    def logs(self, lines: int = 80) -> str:
        parts = []
        for machine in self:
            parts += [f"==== {machine.name}: journal", machine.journal(f"--lines={lines}")]
            parts += [f"==== {machine.name}: PostgreSQL", *machine.postgres_log().splitlines()[-lines // 2:]]
        return "\n".join(parts)

    def close(self) -> None:
        try:
            on_each(self, Machine.power_off)
        finally:
            self._keeper.communicate()
            self.client.close()
            self._switch.close()
