"""Switchovers and upgrades in the middle of a conversation. Neither may change a reply."""

from collections import Counter

from ..balancer import PgBalancer
from ..moving_cluster import MovingCluster, await_outcome, outcomes, primary_of, states
from ..postgres import PostgresCluster
from ..rest_client import RestClient
from ..upgrades import upgrade
from ..waiting import await_condition
from .standbys import Standbys

_NOT_REPLICATED = """SELECT oid::regclass::text, relkind FROM pg_class
                      WHERE (relkind, relpersistence) IN (('S', 'p'), ('r', 'u')) AND oid >= 16384"""


class Operations:
    """Makes the events of a conversation happen. An operation waits until no session is in its way, since sessions take turns."""

    def __init__(self, cluster: PostgresCluster, balancer: PgBalancer, dbnames: list[str], standbys: Standbys):
        self._cluster, self._balancer, self._dbnames, self._standbys = cluster, balancer, dbnames, standbys
        self._due: list[str] = []
        self.done: Counter[str] = Counter()

    def happen(self, what: str | None) -> None:
        """None only tries the operations that are due."""
        if what in ("switchover", "upgrade"):
            self._due += [what] if what not in self._due else []
        elif what is not None:
            self._standbys.happen(what)
        for due in [due for due in self._due if self._is_possible(due)]:
            self._due.remove(due)
            with self._standbys.counting_across():
                self._switch_over() if due == "switchover" else upgrade(self._balancer, "--renew")
            self.done[due] += 1

    def _is_possible(self, what: str) -> bool:
        """Both wait for transactions on a server. A switchover ends pinned sessions, unless only a sequence pins them."""
        sessions = RestClient(self._balancer.rest_port).get("/api/v1/sessions").json["sessions"]
        is_busy = any(session["server_pid"] is not None and session["state"] != "pinned" for session in sessions)
        pins = {session["detail"] for session in sessions if session["state"] == "pinned"}
        return not is_busy and (what == "upgrade" or pins <= {"sequence"})

    def _switch_over(self) -> None:
        """The standby that can be paused and the primary change places."""
        cluster, balancer = self._cluster, self._balancer
        assert isinstance(cluster, MovingCluster)
        self._standbys.happen("resume")
        unreplicated = {dbname: self._unreplicated(dbname) for dbname in self._dbnames}
        successor, number = cluster.nodes.index(cluster.standbys[1]), len(outcomes(balancer, "switchover")) + 1
        await_condition(lambda: balancer.command("ctl", "promote", str(successor), "--yes").returncode == 0, 20, "the switchover begins")
        assert await_outcome(balancer, "switchover", number).startswith("succeeded") and primary_of(balancer) == successor
        cluster.primary, cluster.standbys[1] = cluster.standbys[1], cluster.primary
        await_condition(lambda: sorted(states(balancer)) == ["up, primary", "up, standby", "up, standby"], 30, "all nodes are up")
        for dbname, sql in unreplicated.items():
            cluster.primary.query(sql, dbname=dbname)

    def _unreplicated(self, dbname: str) -> str:
        """Returns SQL that puts back what no standby has. A standby lacks unlogged rows, and has each sequence further ahead."""
        primary = self._cluster.primary
        sql: list[str] = []
        for name, kind in primary.query(_NOT_REPLICATED, dbname=dbname):
            if kind == "S":
                ((value, is_called),) = primary.query(f"SELECT last_value, is_called FROM {name}", dbname=dbname)
                sql.append(f"SELECT setval('{name}', {value}, {is_called})")
            else:
                rows = primary.scalar(f"SELECT quote_literal(coalesce(array_agg(x), '{{}}')) FROM {name} x", dbname=dbname)
                sql.append(f"INSERT INTO {name} SELECT * FROM unnest({rows}::{name}[])")
        return ";".join(sql)
