#!/usr/bin/python3
"""How much 200 greedy clients slow another user, who has a pool of two connections. Exits with 1 if the target is missed.

The load slows direct clients too. So each round divides the user's p99 by that of direct clients which run at the same time.
"""

import statistics
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.bouncer import Bouncer  # noqa: E402
from support.postgres import PostgresCluster  # noqa: E402
from support.raw_client import RawClient, connected  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402

TARGET = 1.2
ROUNDS = 5


@contextmanager
def load(clients: list[RawClient], sql: str) -> Iterator[list[float]]:
    """Runs the statement in a loop on each client. Yields the durations."""
    stop = threading.Event()
    durations: list[float] = []

    def loop(client: RawClient) -> None:
        while not stop.is_set():
            began = time.monotonic()
            client.rows(sql)
            durations.append(time.monotonic() - began)

    with ThreadPoolExecutor(len(clients)) as threads:
        running = threads.map(loop, clients)
        try:
            yield durations
        finally:
            stop.set()
        list(running)


def relative_p99(pooled: list[RawClient], direct: list[RawClient]) -> float:
    with load(pooled, "SELECT pg_sleep(0.002)") as own, load(direct, "SELECT pg_sleep(0.002)") as control:
        time.sleep(3)
    return statistics.quantiles(own, n=100)[98] / statistics.quantiles(control, n=100)[98]


def main() -> int:
    with ExitStack() as stack:
        session = SessionDirectory()
        stack.callback(session.remove)
        cluster = PostgresCluster(session)
        stack.callback(cluster.stop)
        bouncer = Bouncer(session, cluster, pool_mode="transaction", max_client_conn=300, users="other = pool_size=2")
        stack.callback(bouncer.stop)
        pooled = [stack.enter_context(connected(bouncer, user="other")) for _ in range(2)]
        direct = [stack.enter_context(connected(cluster.primary, user="other")) for _ in range(2)]
        greedy = [stack.enter_context(connected(bouncer, timeout=60)) for _ in range(200)]
        alone, beside = [], []
        for _ in range(ROUNDS):
            alone.append(relative_p99(pooled, direct))
            with load(greedy, "SELECT pg_sleep(0.2)"):
                beside.append(relative_p99(pooled, direct))
    slowdown = statistics.median(beside) / statistics.median(alone)
    print(f"beside 200 greedy clients, the p99 is {slowdown:.2f} times its value alone; the target is {TARGET}")
    return int(slowdown > TARGET)


if __name__ == "__main__":
    sys.exit(main())
