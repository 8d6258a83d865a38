"""An application that keeps a transaction open while it uses a second connection."""

import contextlib
import queue
import threading
import time
from collections.abc import Iterator

import psycopg

from .balancer import PgBalancer
from .waiting import PATIENCE, await_condition

SCHEMA = "CREATE TABLE orders (n int); CREATE TABLE audit (n int); GRANT ALL ON orders, audit TO app"
ORDER, AUDIT = "INSERT INTO orders VALUES (1)", "INSERT INTO audit VALUES (1)"

# What the second connection runs.
INNER = {
    "read": ["SELECT count(*) FROM audit"],
    "write": [AUDIT],
    "transaction": ["BEGIN", AUDIT, "COMMIT"],
    "same_beginning": ["BEGIN", ORDER, "COMMIT"],
    "new_connection": [AUDIT],
}


class NestedRequests:
    """Six threads share a pool, which hands out any connection for either role."""

    THREADS = 6

    def __init__(self, target: PgBalancer, inner: str):
        self._target, self._inner = target, inner
        self._pool: queue.Queue[psycopg.Connection] = queue.Queue()
        for _ in range(2 * self.THREADS):
            self._pool.put(self._connect())
        self._stopping, self._lock = threading.Event(), threading.Lock()
        self._threads = [threading.Thread(target=self._run, args=(number,), daemon=True) for number in range(self.THREADS)]
        self._done = [0] * self.THREADS
        self.errors: list[Exception] = []
        self.committed_orders = 0
        self.slowest = 0.0  # request, in seconds

    def __enter__(self) -> "NestedRequests":
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(30 * PATIENCE)
        while not self._pool.empty():
            self._pool.get().close()

    def await_requests(self) -> None:
        """Waits until each thread has finished two more requests."""
        before = list(self._done)
        await_condition(lambda: self.errors or all(now >= then + 2 for now, then in zip(self._done, before)), 30, "requests finish")
        assert not self.errors

    def _connect(self) -> psycopg.Connection:
        return self._target.connect(dbname="postgres")

    @contextlib.contextmanager
    def _borrow(self) -> Iterator[psycopg.Connection]:
        connection = self._pool.get()
        try:
            yield connection
        finally:
            self._pool.put(connection)

    def _request(self, number: int) -> None:
        with self._borrow() as outer:
            outer.execute("BEGIN")
            outer.execute(ORDER)
            self._stopping.wait(0.04 + number * 0.003)  # the application's own work
            with self._connect() if self._inner == "new_connection" else self._borrow() as inner:
                for statement in INNER[self._inner]:
                    inner.execute(statement)
            outer.execute("COMMIT")

    def _run(self, number: int) -> None:
        while not self._stopping.wait(number * 0.007):
            began = time.monotonic()
            try:
                self._request(number)
            except Exception as error:
                self.errors.append(error)
                return
            with self._lock:
                self._done[number] += 1
                self.committed_orders += 1 + INNER[self._inner].count(ORDER)
                self.slowest = max(self.slowest, time.monotonic() - began)
