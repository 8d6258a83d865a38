"""Makes two standbys lag: one replays commits late, the other can be paused; both can stall, and catch up on demand."""

import contextlib

from ..postgres import PostgresCluster
from ..raw_client import connected
from ..waiting import ConditionNotMet, await_condition

_DELAY = "40ms"


class Standbys:
    """Of a cluster with two. `target` is pgbalancer before it, `dbname` a database with the objects of schema.py."""

    def __init__(self, cluster: PostgresCluster, target, dbname: str):
        self._cluster, self._target, self._dbname = cluster, target, dbname
        self._is_stalled = True  # an earlier test's last conversation may have left them so
        self._earlier_reads = 0
        cluster.standbys[0].query(f"ALTER SYSTEM SET recovery_min_apply_delay = '{_DELAY}'")
        cluster.standbys[0].query("SELECT pg_reload_conf()")

    def happen(self, what: str) -> None:
        """`rest`: nobody says anything until reads of who has just written reach a standby again, or a second has passed.
        `stall`: neither standby replays until the next event.
        """
        if self._is_stalled or what == "stall":
            self._is_stalled = what == "stall"
            for standby in self._cluster.standbys:
                standby.query(f"SELECT pg_wal_replay_{'pause' if self._is_stalled else 'resume'}()")
        if what == "rest":
            with connected(self._target, self._dbname) as observer, contextlib.suppress(ConditionNotMet):
                observer.query("UPDATE marks SET n = n + 1")
                await_condition(lambda: self._reads_reach_standbys(observer), 1, interval=0.003)
        elif what != "stall":
            self._cluster.standbys[1].query(f"SELECT pg_wal_replay_{what}()")

    @staticmethod
    def _reads_reach_standbys(observer) -> bool:
        if observer.rows("EXPLAIN ROUTE SELECT n FROM marks")[0][3] == b"standby":
            return True
        observer.query("SELECT n FROM marks")  # has the catalog read again, should that be needed
        return False

    def catch_up(self) -> None:
        """Returns when both have replayed everything, and reads reach them."""
        self.happen("resume")
        # Where the next record goes may be behind the header of a page that nothing is on yet: no standby gets there.
        position = self._cluster.primary.scalar("SELECT pg_current_wal_flush_lsn()")
        for standby in self._cluster.standbys:
            replayed = "SELECT pg_last_wal_replay_lsn() >= %s::pg_lsn"
            await_condition(lambda: standby.scalar(replayed, [position]), 20, "replay", interval=0.005)
        self.happen("rest")

    def reads(self) -> int:
        """How many reads pgbalancer has given to standbys."""
        rows = self._target.show("POOL_BACKEND_STATS")
        return self._earlier_reads + sum(int(row["select_cnt"]) for row in rows if row["role"] == "standby")

    @contextlib.contextmanager
    def counting_across(self):
        """Keeps reads() right across something that changes the nodes' roles or resets their counters."""
        before = self.reads()
        yield
        self._earlier_reads += before - self.reads()
