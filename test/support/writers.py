"""Clients that move money between accounts, others that look on, and an account of what happened to each of them.

A Writer is a psycopg connection in a thread of its own. Each of its transfers takes an amount from one account, gives it to
another and notes both in a ledger, in one transaction, and ends in one of the ways that `Outcome` tells apart. Writers sum
up: when commits came, who saw which error, and, once all is over, whether the servers agree with what clients were told.

Readers ask, outside of transactions, for the sum of all balances, which is always the same.

    with Writers(balancer, dbname, 32) as writers:
        writers.await_done()
        cluster.primary.kill()
        ...
        writers.await_done()
    writers.check_books(new_primary)
"""

import itertools
import random
import threading
import time
from collections import Counter
from dataclasses import dataclass

import psycopg

from .waiting import PATIENCE, await_condition

ACCOUNTS = 1000
BALANCE = 1000

SCHEMA = f"""
CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
CREATE TABLE ledger (writer int, number int, source int, target int, amount int, PRIMARY KEY (writer, number));
INSERT INTO accounts SELECT n, {BALANCE} FROM generate_series(1, {ACCOUNTS}) n;
"""

ROLLED_BACK = "40001"  # surely
UNKNOWN = "08007"  # committed or not


@dataclass
class Failure:
    """One error that a client saw. `began`: its transaction; both times are time.monotonic()."""

    client: int
    sqlstate: str | None
    text: str
    began: float
    at: float
    disconnected: bool


class _Client:
    """One connection and its thread. `done` holds when each transaction began and when the client was told that it had
    succeeded.
    """

    def __init__(self, number: int, connect, stopping: threading.Event, pause: float):
        self.number = number
        self.done: list[tuple[float, float]] = []
        self.failures: list[Failure] = []
        self.crash: BaseException | None = None
        self._connect = connect
        self._stopping = stopping
        self._pause = pause
        self._choose = random.Random(number)

    def run(self) -> None:
        try:
            connection = self._connect()
            while not self._stopping.is_set():
                began = time.monotonic()
                try:
                    self.act(connection)
                    self.done.append((began, time.monotonic()))
                except psycopg.Error as error:
                    lost = bool(connection.closed)
                    self.failures.append(
                        Failure(self.number, error.sqlstate, str(error), began, time.monotonic(), lost)
                    )
                    self.on_failure(self.failures[-1])
                    if lost:
                        connection = self._connect()
                if self._pause:
                    self._stopping.wait(self._choose.uniform(0, 2 * self._pause))
            connection.close()
        except BaseException as error:  # a mistake of the test's own, or nobody there to connect to
            self.crash = error

    def act(self, connection: psycopg.Connection) -> None:
        raise NotImplementedError

    def on_failure(self, failure: Failure) -> None:
        pass


class Writer(_Client):
    """`committed` and `unknown` hold transfers by number."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.committed: set[int] = set()
        self.unknown: set[int] = set()
        self._last = 0

    def act(self, connection):
        self._last += 1
        source, target = sorted(self._choose.sample(range(1, ACCOUNTS + 1), 2))  # in order: no deadlocks
        amount = self._choose.randint(-10, 10)
        with connection.transaction():
            connection.execute("UPDATE accounts SET balance = balance - %s WHERE id = %s", [amount, source])
            connection.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", [amount, target])
            connection.execute(
                "INSERT INTO ledger VALUES (%s, %s, %s, %s, %s)", [self.number, self._last, source, target, amount]
            )
        self.committed.add(self._last)

    def on_failure(self, failure):
        if failure.sqlstate == UNKNOWN or failure.disconnected:
            self.unknown.add(self._last)


class Reader(_Client):
    def act(self, connection):
        total = connection.execute("SELECT sum(balance) FROM accounts").fetchone()[0]
        assert total == ACCOUNTS * BALANCE, f"the balances add up to {total}"


class _Clients:
    """`count` clients of a database that `SCHEMA` was run in. `pause`: between two transactions of one, on average."""

    kind: type[_Client]

    def __init__(self, target, dbname: str, count: int, pause: float = 0, **parameters):
        def connect():
            return target.connect(**{"dbname": dbname, "connect_timeout": round(60 * PATIENCE)} | parameters)

        self.dbname = dbname
        self._stopping = threading.Event()
        self.clients = [self.kind(n, connect, self._stopping, pause) for n in range(1, count + 1)]
        self._threads = [threading.Thread(target=client.run, daemon=True) for client in self.clients]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_) -> None:
        self.stop()

    def stop(self, deadline: float = 60) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(deadline * PATIENCE)
        hanging = [c.number for c, thread in zip(self.clients, self._threads) if thread.is_alive()]
        assert not hanging, f"clients {hanging} got no answer"
        crashes = [client.crash for client in self.clients if client.crash]
        if crashes:
            raise crashes[0]

    def await_done(self, each: int = 3, deadline: float = 60) -> None:
        """Returns when each of them has succeeded that many times from now on."""
        before = [len(client.done) for client in self.clients]
        await_condition(
            lambda: all(len(c.done) >= n + each or c.crash for c, n in zip(self.clients, before)),
            deadline,
            "every client succeeds",
        )

    # What they saw

    @property
    def failures(self) -> list[Failure]:
        return sorted((f for client in self.clients for f in client.failures), key=lambda failure: failure.at)

    @property
    def outcomes(self) -> Counter:
        """How often: "done", an SQLSTATE, "disconnected"."""
        ends = Counter("disconnected" if f.disconnected else f.sqlstate for f in self.failures)
        ends["done"] = sum(len(client.done) for client in self.clients)
        return ends

    def longest_gap(self, since: float = 0, until: float = float("inf")) -> float:
        """The longest time, in seconds, in which none of them was told of a success."""
        times = sorted(t for client in self.clients for _, t in client.done if since <= t <= until)
        return max((b - a for a, b in itertools.pairwise(times)), default=float("inf"))

    def latency(self, quantile: float, since: float = 0, until: float = float("inf")) -> float:
        """Of what began and ended within that time; seconds."""
        took = sorted(b - a for client in self.clients for a, b in client.done if since <= a and b <= until)
        return took[int(quantile * (len(took) - 1))]

    # What must hold

    def check_promises(self, until: float, errors: int = 1) -> None:
        """One server was lost once, and nothing that began after `until` was on it: nobody was disconnected, each client
        saw `errors` at most, of the designed kinds, and none without a transaction under way then.
        """
        for failure in self.failures:
            assert not failure.disconnected, failure
            assert failure.sqlstate in (ROLLED_BACK, UNKNOWN), failure
            assert failure.began <= until, failure
        counts = Counter(failure.client for failure in self.failures)
        assert max(counts.values(), default=0) <= errors, self.failures


class Readers(_Clients):
    kind = Reader


class Writers(_Clients):
    kind = Writer

    def check_books(self, server) -> None:
        """What clients were told is what the server has: every acknowledged transfer is there, no other is that was not
        left open, and each is there entirely or not at all.
        """
        with server.connect(dbname=self.dbname) as connection:
            rows = connection.execute("SELECT writer, number FROM ledger").fetchall()
            there = {writer.number: set() for writer in self.clients}
            for writer, number in rows:
                there[writer].add(number)
            for writer in self.clients:
                missing = writer.committed - there[writer.number]
                assert not missing, f"writer {writer.number}: acknowledged and lost: {sorted(missing)}"
                surplus = there[writer.number] - writer.committed - writer.unknown
                assert not surplus, f"writer {writer.number}: there although it had failed: {sorted(surplus)}"
            wrong = connection.execute(
                """SELECT a.id, a.balance, %s + coalesce(sum(CASE WHEN l.target = a.id THEN amount ELSE -amount END), 0)
                   FROM accounts a LEFT JOIN ledger l ON a.id IN (l.source, l.target)
                   GROUP BY a.id HAVING a.balance <> %s + coalesce(sum(CASE WHEN l.target = a.id THEN amount ELSE -amount END), 0)""",
                [BALANCE, BALANCE],
            ).fetchall()
            assert not wrong, f"accounts that do not balance (id, balance, by the ledger): {wrong}"
