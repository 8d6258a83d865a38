"""Clients that send statements at a steady rate: readers of one table, and another client beside them."""

import itertools
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from support.balancer import PgBalancer
from support.catalog_queries import reporting_client, route_of
from support.raw_client import RawClient
from support.waiting import await_condition

# Tells the clients' statements from pgbalancer's own in a server's log.
CLIENT = "/* client */"
READS_PER_SECOND = 200
PATIENCE = 300  # seconds; a read may wait behind the catalog query of a large database
_READERS = 8  # at least; two for each database


@dataclass(frozen=True)
class Beside:
    """A client of that database. It runs the steps in turn, one every `period` seconds. A step is one or more Queries."""

    dbname: str
    steps: list[list[str]]
    period: float


def temporary_tables(dbname: str, period: float) -> Beside:
    return Beside(dbname, [["CREATE TEMP TABLE scratch (n int)", "INSERT INTO scratch VALUES (1)", "DROP TABLE scratch"]], period)


def _repeat(action: Callable[[], None], period: float, seconds: float) -> int:
    """Catches up after a slow action, but ends on time. Returns how often the action has run."""
    begin, done = time.monotonic(), 0
    while max(due := begin + done * period, time.monotonic()) < begin + seconds:
        time.sleep(max(0, due - time.monotonic()))
        action()
        done += 1
    return done


def run_beside(client: RawClient, beside: Beside, seconds: float) -> int:
    """Returns how many steps the client has run."""
    steps = itertools.cycle(beside.steps)

    def step() -> None:
        for statement in next(steps):
            client.rows(f"{statement} {CLIENT}")

    return _repeat(step, beside.period, seconds)


class Readers:
    """Sessions that take turns to read one table."""

    def __init__(self, balancer: PgBalancer, clients: list[RawClient], table: str):
        self._balancer = balancer
        self._clients = clients
        self._read = f"SELECT n FROM {table} {CLIENT}"

    def await_standby(self) -> None:
        """Returns when every session has read from the standby: the workers have their catalog facts then."""
        for client in self._clients:
            await_condition(lambda: route_of(client, self._read)[0] == "standby", PATIENCE, "reads reach the standby")

    def run(self, seconds: float, beside: Beside | None = None) -> dict:
        """The number of reads, the share of them on the standby, and why the others went to the primary."""
        routes: Counter[tuple[str, str]] = Counter()
        turns = itertools.cycle(self._clients)
        with ThreadPoolExecutor(1) as thread:
            other = thread.submit(self._run_beside, beside, seconds) if beside else None
            _repeat(lambda: routes.update([route_of(next(turns), self._read)]), 1 / READS_PER_SECOND, seconds)
            if other:
                other.result()
        reasons = {reason: count for (role, reason), count in routes.most_common() if role != "standby"}
        return {"reads": routes.total(), "on_standby": 1 - sum(reasons.values()) / routes.total(), "reasons": reasons}

    def _run_beside(self, beside: Beside, seconds: float) -> None:
        with reporting_client(self._balancer, beside.dbname, PATIENCE) as client:
            run_beside(client, beside, seconds)


@contextmanager
def readers_of(balancer: PgBalancer, databases: list[str], table: str = "resting") -> Iterator[Readers]:
    """Readers in these databases, once their reads reach the standby."""
    names = itertools.islice(itertools.cycle(databases), max(_READERS, 2 * len(databases)))
    with ExitStack() as stack:
        readers = Readers(balancer, [stack.enter_context(reporting_client(balancer, name, PATIENCE)) for name in names], table)
        readers.await_standby()
        yield readers
