#!/usr/bin/python3
"""How long readers wait while an ALTER TABLE waits for its lock, and how long the ALTER TABLE takes. Prints Markdown.

    test/bench/lock_queue.py

Each load runs directly, and through pgbalancer without and with schema_change_wait. The loads mostly sleep; a run takes four minutes.
"""

import contextlib
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support import frontend  # noqa: E402
from support.balancer import PgBalancer  # noqa: E402
from support.postgres import PostgresCluster  # noqa: E402
from support.raw_client import connected  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402
from support.timed_readers import timed_readers  # noqa: E402

SETUP = "CREATE TABLE changed AS SELECT 1 AS id; CREATE TABLE other AS SELECT 1 AS id"
WARM_UP, HEAD_START = 1.0, 0.3  # seconds of readers alone, and of the long SELECT before the ALTER TABLE


class Load(NamedTuple):
    name: str
    readers: int
    read_seconds: float
    long_select: float = 0
    in_transaction: bool = False
    others: int = 0  # readers of another table; then only their waits count
    connections: int = 16


LOADS = [
    Load("8 readers of 10 ms", 8, 0.01),
    Load("The same, and one SELECT of 10 s", 8, 0.01, long_select=10),
    Load("The same in a transaction, SELECT of 5 s", 8, 0.01, long_select=5, in_transaction=True),
    Load("8 readers of 1 s, all the time", 8, 1),
    Load("4 readers of 6 s, all the time", 4, 6),
    Load("Readers of another table, 8 server connections, SELECT of 6 s", 8, 0.01, long_select=6, others=2, connections=8),
]


def measure(target: Any, dbname: str, load: Load) -> tuple[float, float]:
    """The readers' longest wait, and the time of the ALTER TABLE, in seconds."""
    with contextlib.ExitStack() as stack:
        migration, report = (stack.enter_context(connected(target, dbname, timeout=300)) for _ in range(2))
        of_changed = stack.enter_context(timed_readers(target, dbname, "changed", load.readers, load.read_seconds))
        of_other = stack.enter_context(timed_readers(target, dbname, "other", load.others, load.read_seconds))
        waits = of_other if load.others else of_changed
        time.sleep(WARM_UP)
        report.send(frontend.query(f"SELECT pg_sleep({load.long_select}) FROM changed"))
        time.sleep(HEAD_START)
        waits.clear()
        alter = "ALTER TABLE changed ADD note text"
        began = time.monotonic()
        for sql in ["BEGIN", alter, "COMMIT"] if load.in_transaction else [alter]:
            migration.rows(sql)
        took = time.monotonic() - began
        report.receive_ready()
    return max(waits), took


def main() -> None:
    with contextlib.ExitStack() as stack:
        directory = SessionDirectory()
        stack.callback(directory.remove)
        cluster = PostgresCluster(directory)
        stack.callback(cluster.stop)
        print("| Load | Readers' longest wait: direct | off | on | ALTER TABLE takes: direct | off | on |\n" + "|---" * 7 + "|")
        for load in LOADS:
            figures = []
            for wait in None, "0", "100ms":
                with cluster.database("locks") as dbname, contextlib.ExitStack() as running:
                    cluster.primary.query(SETUP, dbname=dbname, user="app")
                    target: Any = cluster.primary
                    if wait is not None:
                        target = PgBalancer(directory, cluster, num_init_children=1, max_pool=load.connections, schema_change_wait=wait)
                        running.callback(target.stop)
                    figures.append(measure(target, dbname, load))
            cells = [f"{seconds:.2f} s" for column in zip(*figures) for seconds in column]
            print("| " + " | ".join([load.name, *cells]) + " |", flush=True)


if __name__ == "__main__":
    main()
