"""What tests of freshness share: a standby whose replay they control, sessions on a chosen worker, and reads that tell their route."""

import contextlib
import time
from collections.abc import Iterator
from typing import NamedTuple

from . import frontend as fe
from . import processes
from .backend import Message
from .balancer import PgBalancer
from .postgres import PostgresServer
from .raw_client import RawClient, connected
from .waiting import await_condition

# Every read runs on the standby if it may.
SETTINGS = {"num_init_children": 2, "backend_weight0": 0, "sr_check_period": "10ms"}
HELD = "read your writes"
NO_FACTS = "catalog unknown"


class Read(NamedTuple):
    answer: list
    role: str
    reason: str


def answer_in(messages: list[Message]) -> list:
    """The rows, lines of COPY and SQLSTATEs of errors."""
    return [m.sqlstate if m.kind == b"E" else m.values if m.kind == b"D" else m.payload for m in messages if m.kind in b"DdE"]


def read(session: RawClient, *parts: bytes) -> Read:
    """`session` comes from Sessions.open()."""
    answer = answer_in(session.ask(*parts))
    return Read(answer, session.parameters["pgbalancer.node_role"], session.parameters["pgbalancer.route_reason"])


def pause_replay(standby: PostgresServer) -> None:
    """The standby replays nothing that is written after this call. It may still finish an earlier record."""
    standby.query("SELECT pg_wal_replay_pause()")


def catch_up(primary: PostgresServer, standby: PostgresServer, session: RawClient, node: int = 1, later: float = 0) -> None:
    """Resumes replay. Returns when pgbalancer knows the standby to be fresh until `later` seconds after the call."""
    since = time.monotonic() + later
    standby.query("SELECT pg_wal_replay_resume()")

    def is_fresh() -> bool:
        # A commit flushes the WAL of open transactions, which the primary would otherwise keep for seconds.
        primary.query("SELECT pg_logical_emit_message(true, 'flush', '') WHERE pg_current_wal_insert_lsn() > pg_current_wal_flush_lsn()")
        asked = time.monotonic()
        messages = session.query("SHOW POOL_NODES")
        [columns] = [[name for name, _, _ in m.columns] for m in messages if m.kind == b"T"]
        staleness = answer_in(messages)[node][columns.index("staleness_seconds")]
        return bool(staleness) and asked - float(staleness) > since

    await_condition(is_fresh, 20, "the standby is known to be fresh", interval=0.005)


def await_standby(session: RawClient, sql: str) -> None:
    """Returns when a standby serves this read: the session's worker then has the catalog facts."""

    def on_standby() -> bool:
        result = read(session, fe.query(sql))
        assert result.role == "standby", result
        return True

    await_condition(on_standby, 20, f"a standby serves {sql}", interval=0.005)


def await_release(session: RawClient, sql: str) -> None:
    """Returns when neither a mark nor missing catalog facts keep this read on the primary."""

    def is_released() -> bool:
        result = read(session, fe.query(sql))
        assert not result.reason.startswith((HELD, NO_FACTS)), result
        return True

    await_condition(is_released, 20, f"no mark holds {sql}", interval=0.005)


class Sessions:
    """Opens sessions of one pgbalancer on chosen workers. close() ends all of them."""

    def __init__(self, balancer: PgBalancer):
        self.balancer = balancer
        self._opened: list[RawClient] = []
        self._spare: dict[tuple, list[RawClient]] = {}  # by worker and parameters: sessions that open() has not returned yet

    def workers(self) -> list[int]:
        return sorted(self.balancer.worker_pids())

    def open(self, worker: int, dbname: str, **parameters: str) -> RawClient:
        """A new session that reports its routes, on the worker with this pid.

        On a busy machine, sessions move to another worker. A session that has a custom setting does not, so each gets one.
        """
        parameters = {"options": "-c pgbalancer.report_route=on -c test.stays=on"} | parameters
        kind = (dbname, *sorted(parameters.items()))
        for _ in range(25):
            if self._spare.get((worker, kind)):
                return self._spare[worker, kind].pop()
            # Several at once, because finding their workers takes longer than a login.
            new = [connected(self.balancer, dbname, timeout=30, **parameters) for _ in range(8)]
            self._opened += new
            owners = processes.connection_owners(self.workers(), self.balancer.port)
            for session in new:
                self._spare.setdefault((owners[session.socket.getsockname()[1]], kind), []).append(session)
        raise AssertionError(f"worker {worker} accepts no client")

    def close(self) -> None:
        self._spare.clear()
        while self._opened:
            self._opened.pop().close()


@contextlib.contextmanager
def gate(primary: PostgresServer, dbname: str, number: int) -> Iterator[None]:
    """While this is entered, a statement that calls pg_advisory_xact_lock_shared(number) waits."""
    with connected(primary, dbname) as keeper:
        keeper.rows(f"SELECT pg_advisory_lock({number})")
        yield
        keeper.rows(f"SELECT pg_advisory_unlock({number})")


def await_lock_wait(primary: PostgresServer, condition: str = "true") -> None:
    """Returns when a session waits for a lock whose row in pg_locks meets the condition."""
    await_condition(lambda: primary.query(f"SELECT 1 FROM pg_locks WHERE NOT granted AND {condition}"), 20, "a session waits for a lock")
