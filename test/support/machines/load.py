"""Writers that keep going through every failure of the machines, and the verdict on what they were told.

Every write inserts a row with a unique tag. There are three kinds of writers:

- The application runs on the client, and writes through pgbalancer.
- A direct writer on each machine writes to that machine's server, so it reaches the server even while the machine is cut off.
- A second direct writer does the same with synchronous_commit = local. It shows when the server accepts writes. Its commits may be lost.

    with Load(machines) as load:
        began = time.monotonic()
        machines.primary().power_off()
        load.await_commits()
        print(load.longest_gap(since=began))
        load.check()
"""

import contextlib
import itertools
import os
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

import psycopg

from ..waiting import await_condition
from .group import VIRTUAL_ADDRESS, Machines
from .machine import Machine
from .state import check_units

LOGIN = {"user": "app", "password": "app-secret", "dbname": "postgres"}
_SCHEMA = """
CREATE ROLE app LOGIN PASSWORD 'app-secret';
CREATE TABLE tags (tag text PRIMARY KEY);
GRANT ALL ON tags TO app;
"""
# A machine without power sends no reset. The manual tells applications to use keepalives.
_TIMEOUTS = {"connect_timeout": 2, "keepalives_idle": 1, "keepalives_interval": 1, "keepalives_count": 2, "tcp_user_timeout": 3000}
_PAUSE = 0.1


@dataclass
class Commit:
    """Times are those of time.monotonic(). The commits of a `period` have no failed attempt between them."""

    tag: str
    began: float
    ended: float
    period: int


class Writer(threading.Thread):
    """Writes ten times a second, and connects again after each error. `errors` has the time and the text of each error."""

    def __init__(self, name: str, connect: Callable[[], psycopg.Connection], *, direct: bool = False):
        super().__init__(name=name, daemon=True)
        self.commits: list[Commit] = []
        self.errors: list[tuple[float, str]] = []
        self._connect = connect
        self._direct = direct
        self._period = 0
        self._stopping = threading.Event()
        self._connection: psycopg.Connection | None = None

    def run(self) -> None:
        while not self._stopping.wait(_PAUSE):
            try:
                with self._connect() as self._connection:
                    while not self._stopping.is_set():
                        self._write(self._connection)
                        self._stopping.wait(_PAUSE)
            except (psycopg.Error, OSError) as error:
                self.errors.append((time.monotonic(), str(error)))
                self._period += 1

    def _write(self, connection: psycopg.Connection) -> None:
        # A standby would log every refused write.
        if self._direct and connection.execute("SELECT pg_is_in_recovery()").fetchone() == (True,):
            self._period += 1
            return
        tag, began = f"{self.name} {uuid.uuid4().hex}", time.monotonic()
        connection.execute("INSERT INTO tags VALUES (%s)", [tag])
        self.commits.append(Commit(tag, began, time.monotonic(), self._period))

    def stop(self) -> bool:
        """Returns whether the thread has ended. A commit may wait for a standby for ever, so this shuts the socket down."""
        self._stopping.set()
        with contextlib.suppress(psycopg.Error, OSError):
            if self._connection:
                with socket.socket(fileno=os.dup(self._connection.fileno())) as same:
                    same.shutdown(socket.SHUT_RDWR)
        self.join(0.2)
        return not self.is_alive()


def _connect_directly(machine: Machine, options: str = "") -> psycopg.Connection:
    network = machine.network
    if network is None:
        raise OSError(f"{machine} is off")
    with network.entered():
        return psycopg.connect(host="127.0.0.1", port=5432, autocommit=True, options=options, **LOGIN, **_TIMEOUTS)


def overlaps(commits: dict[str, list[Commit]]) -> list[str]:
    """Finds commits that one server accepted between two commits of one period of another server. The keys are servers."""
    found = []
    for server, own in commits.items():
        for _, grouped in itertools.groupby(own, lambda commit: commit.period):
            period = list(grouped)
            for other in commits.keys() - {server}:
                within = [commit for commit in commits[other] if period[0].ended < commit.began and commit.ended < period[-1].began]
                if within:
                    found.append(f"{other} accepted {len(within)} writes in {within[-1].ended - within[0].began:.1f} s beside {server}")
    return found


class Load:
    """Runs while it is entered. The application has two writers for each of the `addresses`."""

    def __init__(self, machines: Machines, addresses: Iterable[str] = (VIRTUAL_ADDRESS,), *, port: int = 9999, direct: bool = True):
        self._machines = machines
        self.application = [Writer(f"{address}/{n}", partial(machines.connect, address, port, **LOGIN, **_TIMEOUTS))
                            for address in addresses for n in range(2)]
        servers = list(machines) if direct else []
        self.direct = [Writer(server.name, partial(_connect_directly, server), direct=True) for server in servers]
        self.local = [Writer(server.name, partial(_connect_directly, server, "-c synchronous_commit=local"), direct=True)
                      for server in servers]

    def __enter__(self) -> "Load":
        primary = self._machines.primary()
        if not primary.query("SELECT to_regclass('tags')"):
            primary.query(_SCHEMA)
        for writer in self.application + self.direct + self.local:
            writer.start()
        try:
            self.await_commits()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        writers = self.application + self.direct + self.local
        await_condition(lambda: all([writer.stop() for writer in writers]), 30, "the writers stop")

    def await_commits(self, writers: Sequence[Writer] = (), deadline: float = 60) -> None:
        """Returns when each of these writers, or of the application's, has committed three times from now on."""
        now = time.monotonic()

        def all_commit() -> bool:
            waiting = [writer for writer in writers or self.application if sum(c.began > now for c in writer.commits[-3:]) < 3]
            assert not waiting, f"the last errors: { {writer.name: writer.errors[-1:] for writer in waiting} }"
            return True

        await_condition(all_commit, deadline, "the application commits")

    def longest_gap(self, since: float = 0) -> float:
        """The longest time in seconds that a writer of the application went without a commit. Call await_commits() first."""
        return max(later.ended - earlier.ended for writer in self.application
                   for earlier, later in itertools.pairwise(list(writer.commits)) if later.ended > since)

    # The verdict. The writers may go on meanwhile.

    def check_commits(self) -> None:
        """The primary has every commit that was acknowledged. Only synchronous mode promises this after a failover."""
        acknowledged = {commit.tag for writer in self.application + self.direct for commit in list(writer.commits)}
        lost = acknowledged - set(self._machines.primary().query("TABLE tags").splitlines())
        assert not lost, f"{len(lost)} of {len(acknowledged)} acknowledged commits are lost, such as {sorted(lost)[:5]}"

    def check_one_writable_server(self) -> None:
        assert any(writer.commits for writer in self.local), "no direct writer has committed"
        found = overlaps({writer.name: list(writer.commits) for writer in self.local})
        assert not found, f"two servers were writable at the same time: {found}"

    def check(self) -> None:
        self.check_commits()
        self.check_one_writable_server()
        check_units(self._machines)
