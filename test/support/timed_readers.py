"""Clients that repeat one read, and note how much longer than its own sleep it took."""

import contextlib
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .raw_client import RawClient, connected


@contextlib.contextmanager
def timed_readers(target: Any, dbname: str, table: str, count: int, seconds: float) -> Iterator[list[float]]:
    """`count` readers whose statements keep `table` for `seconds`. The table must have one row.

    The readers start evenly spread, and all have begun when the block begins. Gives the waits, in seconds.
    """
    waits: list[float] = []
    stop = threading.Event()

    def read(client: RawClient) -> None:
        while not stop.is_set():
            began = time.monotonic()
            client.rows(f"SELECT pg_sleep({seconds}) FROM {table}")
            waits.append(time.monotonic() - began - seconds)

    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connected(target, dbname, timeout=300)) for _ in range(count)]
        threads = stack.enter_context(ThreadPoolExecutor(max(count, 1)))
        stack.callback(stop.set)
        running = []
        for client in clients:
            running.append(threads.submit(read, client))
            time.sleep(seconds / count)
        yield waits
        stop.set()
        for reader in running:
            reader.result()
