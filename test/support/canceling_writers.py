"""Writers whose statements race with their own cancel requests, as under a driver's timeout. They write into the table `written`."""

import contextlib
import random
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager

import psycopg

from .waiting import await_condition

_WRITERS = 4


class CancelingWriters:
    """Runs while it is entered. `connect` takes libpq's parameters. Each thread that opens a connection first enters `network`."""

    def __init__(self, connect: Callable[..., psycopg.Connection], network: Callable[[], AbstractContextManager] = contextlib.nullcontext):
        self._connect = connect
        self._network = network
        self._acknowledged: dict[int, float] = {}  # each row with its time
        self._stopping = threading.Event()
        self._threads = ThreadPoolExecutor(_WRITERS)
        self._writers: list[Future] = []
        self._gaps: list[float] = []

    def __enter__(self) -> "CancelingWriters":
        self._writers = [self._threads.submit(self._write, number) for number in range(_WRITERS)]
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._threads.shutdown()
        for writer in self._writers:
            writer.result()

    def _cancel(self, connection: psycopg.Connection) -> None:
        with self._network():
            connection.cancel()

    def _write(self, writer: int) -> None:
        chance = random.Random(writer)
        # Without the server's warning, only pgbalancer's own knowledge of the request helps.
        with self._connect(options="-c client_min_messages=error") as connection:
            row = writer * 10**7
            while not self._stopping.wait(0.005):
                row += 1
                timeout = threading.Timer(chance.uniform(0, 0.004), self._cancel, [connection])
                timeout.start()
                with contextlib.suppress(psycopg.Error):
                    connection.execute("INSERT INTO written VALUES (%s)", [row])
                    self._acknowledged[row] = time.monotonic()
                timeout.join()

    def await_commits(self, count: int = 100) -> None:
        goal = len(self._acknowledged) + count
        await_condition(lambda: len(self._acknowledged) >= goal, 60, "the writers commit")

    def check(self, crashed: float, read_rows: Callable[[], Iterable[int]]) -> None:
        """Call it after a failover. `crashed` is when the primary crashed, and `read_rows` reads the new one's table."""
        self.await_commits(1)
        told = dict(self._acknowledged)
        self._gaps.append(min(at for at in told.values() if at > crashed + 0.5) - crashed)
        lost = set(told) - set(read_rows())
        assert not lost, f"{len(lost)} of {len(told)} acknowledged commits are lost"

    def longest_gap(self) -> float:
        """Returns the longest time from a crash until the next commit, in seconds."""
        return max(self._gaps)

    def figures(self) -> str:
        return f"FIGURES {len(self._acknowledged)} commits; writes resumed after {min(self._gaps):.1f} to {max(self._gaps):.1f} s"
