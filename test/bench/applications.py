"""Applications' workloads (support/workloads.py) through pgbalancer and pgbouncer, and what a new statement costs pgbalancer.

Each workload gets new servers and new poolers, and plays all its rounds before the next one begins. So the servers' CPU in a sample
includes nothing that was left by another workload.
"""

import argparse
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, replace
from typing import Any

from loads import Load
from proxies import DATABASE, USER, PgBalancer, PgBouncer, Proxy, Setup, Unavailable
from support import frontend, workloads
from support.freshness import Sessions
from support.paths import postgres_major
from support.postgres import PostgresCluster
from support.server_logs import ServerLogs
from support.waiting import await_catalog
from support.workloads import Workload
from throughput import Cell, PgbenchFailed, Sample, Tournament

FIRST_SIGHT_CELL = "app-first-sight"
# With so many shapes, none comes twice.
_FIRST_SIGHT = [
    replace(workloads.ORM_SHAPES, name="first-sight-orm", shapes=10**12),
    replace(workloads.SHORT_SHAPES, name="first-sight-short", shapes=10**12),
]
_COMPARED = [*workloads.WORKLOADS, workloads.RARE_SHAPES, workloads.POSTGREST, workloads.NEW_SYNTAX, *workloads.WITH_STATE]
_WORKLOADS = {f"app-{workload.name}": [workload] for workload in _COMPARED}
_WORKLOADS[FIRST_SIGHT_CELL] = _FIRST_SIGHT
ALL_CELLS = list(_WORKLOADS)

_SERVER_SETTINGS = {"autovacuum": "off", "log_connections": "on", "shared_buffers": "256MB", "wal_level": "replica"}
_PIPELINED = 20  # statements; their answers fit into the socket's buffer


class _Earlier(PgBalancer):
    """Another pgbalancer program, for comparison."""

    name = title = "earlier"

    def version(self) -> str:
        return self.process.command("--version").stdout.split()[1]


class _Match(Tournament):
    """The rounds of one workload."""

    def __init__(self, setup: Setup, workload: Workload, proxies: list[Proxy], chosen: argparse.Namespace):
        cell = Cell(workload.protocol, workload.clients, label=f"app-{workload.name}", user=workload.user)
        super().__init__(setup, proxies, [cell], chosen.seconds, chosen.jobs)
        self._cluster, self._workload = setup.cluster, workload
        scripts = setup.session.make("scripts")
        self._loads = {proxy: Load(workload.name, workload.pgbench_arguments(scripts, isinstance(proxy, PgBouncer))) for proxy in proxies}
        # It stays open, so that the end of its server process falls into no sample.
        self._cleaner = setup.cluster.primary.connect(dbname=DATABASE)

    def run(self, proxy: Proxy, cell: Cell, seconds: float) -> tuple[int, float]:
        if not self._workload.is_copy:
            return super().run(proxy, replace(cell, load=self._loads[proxy]), seconds)
        try:
            return workloads.copy_out(self._workload, proxy, DATABASE, seconds=seconds)
        except OSError as error:
            raise PgbenchFailed(str(error)) from None

    def take_sample(self, round_number: int, proxy: Proxy, cell: Cell) -> Sample:
        if self._workload.cleanup:
            self._cleaner.execute(self._workload.cleanup)
            self._cluster.await_replay(60)
        logs = ServerLogs(self._cluster, DATABASE)
        sample = super().take_sample(round_number, proxy, cell)
        sample.opened = logs.connections()
        return sample

    def stop(self) -> None:
        self._cleaner.close()
        super().stop()


def _show_every_shape(balancer: PgBalancer, workload: Workload) -> None:
    """Each worker has its own statement cache. A transaction keeps the session from being handed over to another worker."""
    statement = workload.statements[0].replace(":id", "1") + ";"  # as pgbench sends it
    queries = [frontend.query(statement.replace(":shape", str(shape))) for shape in range(1, workload.shapes + 1)]
    with closing(Sessions(balancer.process)) as sessions:
        for worker in sessions.workers():
            session = sessions.open(worker, DATABASE, options="")  # a custom setting would make work for the measured clients
            await_catalog(session, statement.split(" FROM ")[1].split()[0])
            session.rows(f"BEGIN; {statement.replace(':shape', '1')}")
            for first in range(0, len(queries), _PIPELINED):
                some = queries[first : first + _PIPELINED]
                session.send(*some)
                for _ in some:
                    session.drain_ready()
            session.rows("COMMIT")


@contextmanager
def _servers(setup: Setup, workload: Workload) -> Iterator[Setup]:
    """The setup with new servers that have the workload's database."""
    if postgres_major() < workload.since_postgres:
        raise Unavailable(f"it needs PostgreSQL {workload.since_postgres}")
    if missing := workloads.missing_extensions(setup.cluster.primary, workload.extensions):
        raise Unavailable(f"the server lacks {', '.join(missing)}")
    cluster = PostgresCluster(setup.session, standbys=workload.standbys, **_SERVER_SETTINGS)
    try:
        cluster.primary.query(f"CREATE DATABASE {DATABASE} OWNER {USER}")
        workload.create(cluster, DATABASE)
        cluster.primary.query("VACUUM ANALYZE", dbname=DATABASE)
        setup = replace(setup, cluster=cluster, capacity=workload.connections)
        with ExitStack() as running:
            if workload.behind_pgbouncer:
                behind = PgBouncer(setup)
                running.callback(behind.stop)
                setup = replace(setup, pooler_port=behind.port)
            yield setup
    finally:
        cluster.stop()


def _contestants(setup: Setup, workload: Workload, chosen: argparse.Namespace, found: dict[str, Any]) -> Iterator[Proxy]:
    """Starts one after another. pgbalancer is measured alone if there is no yardstick."""
    if workload in _FIRST_SIGHT:
        if chosen.earlier:
            yield _Earlier(setup, program=chosen.earlier.resolve())
    elif "pgbouncer" in chosen.proxies:
        try:
            yield PgBouncer(setup)
        except Unavailable as reason:
            found["unavailable"]["pgbouncer"] = str(reason)
    entry = {"database_name0": DATABASE, "database_hostname0": setup.server_host, "database_port0": setup.pooler_port}
    yield PgBalancer(setup, nodes=1 + workload.standbys, **workload.settings, **(entry if setup.pooler_port else {}))


def _play(setup: Setup, workload: Workload, chosen: argparse.Namespace, found: dict[str, Any], note: Callable[[Sample], None]) -> None:
    with ExitStack() as running:
        setup = running.enter_context(_servers(setup, workload))
        proxies = []
        for proxy in _contestants(setup, workload, chosen, found):
            running.callback(proxy.stop)
            proxies.append(proxy)
            found["proxies"][proxy.name] = proxy.version()
            if isinstance(proxy, PgBalancer) and workload.shapes == workloads.SHAPES and workload.has_known_shapes:
                _show_every_shape(proxy, workload)
        match = _Match(setup, workload, proxies, chosen)
        running.callback(match.stop)
        match.warm_up()
        match.play(chosen.rounds, note)


def _in_one_line(error: Exception) -> str:
    """With the last line of a program's output, and without the directories of this run."""
    lines = str(error).strip().splitlines() or [repr(error)]
    return re.sub(r"/\S+/", "", " ".join(lines[:1] + lines[1:][-1:]))


def measure(setup: Setup, cells: list[str], chosen: argparse.Namespace, found: dict[str, Any], progress: Callable[[Sample], None]) -> None:
    """Adds to `found` as it goes, so that an interrupted run keeps its samples. `chosen` has the options of run.py."""

    def note(sample: Sample) -> None:
        found["samples"].append(asdict(sample))
        progress(sample)

    for workload in [workload for cell in cells for workload in _WORKLOADS[cell]]:
        cell = f"app-{workload.name}"
        try:
            _play(setup, workload, chosen, found, note)
        except Unavailable as reason:
            found["unavailable"][cell] = str(reason)
        except Exception as error:  # such as a parameter that this pgbalancer refuses; the other cells are still worth a report
            for number in range(1, chosen.rounds + 1):
                note(Sample(number, cell, PgBalancer.name, error=_in_one_line(error)))
