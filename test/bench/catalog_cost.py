"""What pgbalancer's own queries cost the servers: one catalog query by the catalog's size, and all queries over many databases.

The servers log the CPU time of each statement (log_statement_stats). A statement is pgbalancer's own unless a client has
marked it, or the benchmark has sent it as the superuser.
"""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import procfs
from schemas import Servers
from steady_clients import CLIENT, PATIENCE, Beside, readers_of, temporary_tables
from support.catalog_queries import is_catalog_query, log_entries, reporting_client, route_of
from support.postgres import PostgresServer
from support.waiting import await_condition

QUERY_CELL, LOAD_CELL = "catalog-query", "catalog-load"
_SAMPLES = 3


@contextmanager
def _statistics_logged(servers: Servers) -> Iterator[None]:
    def switch(value: str, level: str) -> None:
        for server in servers.cluster.servers:
            server.set(log_statement_stats=value, log_min_error_statement=level)
            server.reload()
            await_condition(lambda: server.scalar("SHOW log_statement_stats") == value)

    switch("on", "log")
    try:
        yield
    finally:
        switch("off", "panic")


class OwnQueries:
    """pgbalancer's own queries at one server, from now on."""

    def __init__(self, server: PostgresServer):
        self._server = server
        self._begin = len(server.log_text())

    def seconds(self) -> tuple[list[float], float]:
        """CPU time of each catalog query, and of all other queries together."""
        catalog, others = [], 0.0
        for user, _, text in log_entries(self._server.log_text()[self._begin :]):
            usage = re.search(r"([\d.]+) s user, ([\d.]+) s system", text)
            if usage is None or user == "postgres" or CLIENT in text:
                continue
            spent = float(usage[1]) + float(usage[2])
            if is_catalog_query(text):
                catalog.append(spent)
            else:
                others += spent
        return catalog, others


def _first_read(servers: Servers, dbname: str) -> dict[str, float]:
    """CPU milliseconds from a database's first login until its reads reach the standby, through a new pgbalancer."""
    with servers.balancer(num_init_children=1) as balancer:
        (worker,) = await_condition(balancer.worker_pids)
        own, before = OwnQueries(servers.cluster.primary), procfs.CpuSample(worker)
        with reporting_client(balancer, dbname, PATIENCE) as client:
            read = f"SELECT n FROM resting {CLIENT}"
            await_condition(lambda: route_of(client, read)[0] == "standby", PATIENCE, "reads reach the standby")
        worker_us, _ = procfs.CpuSample(worker).since(before)
        catalog, others = own.seconds()
    if not catalog:
        raise RuntimeError("the primary's log shows no catalog query")
    return {"query_ms": catalog[0] * 1000, "others_ms": others * 1000, "worker_ms": worker_us / 1000}


def query_costs(servers: Servers, tables: list[int], functions: list[int], progress: Callable[[dict], None]) -> None:
    """Gives `progress` the samples of each size."""
    for kind, counts, make in ("functions", functions, servers.with_functions), ("tables", tables, servers.with_tables):
        for count in counts:
            dbname = make(count)
            with _statistics_logged(servers):
                progress({"kind": kind, "count": count, "samples": [_first_read(servers, dbname) for _ in range(_SAMPLES)]})


def _core_share(servers: Servers, databases: list[str], seconds: int, beside: Beside | None, expire: int = 0) -> dict:
    """`expire` is relcache_expire. The load runs for a while first, so that the catalog queries use up their credit."""
    primary, standby = servers.cluster.servers
    others = [beside.dbname] if beside else databases[:1]
    with servers.balancer(relcache_expire=expire) as balancer, readers_of(balancer, others), readers_of(balancer, databases) as readers:
        if expire or beside:
            readers.run(expire or 2 * seconds, beside)
        own = OwnQueries(primary), OwnQueries(standby)
        machine, begin = procfs.MachineSample(primary.pid), time.monotonic()
        found = readers.run(seconds, beside)
        elapsed = time.monotonic() - begin
        whole = procfs.MachineSample(primary.pid).own_seconds(machine)
        (catalog, at_primary), (_, at_standby) = (queries.seconds() for queries in own)
    return found | {
        "catalog_queries": len(catalog),
        "own_at_primary": (sum(catalog) + at_primary) / elapsed,
        "own_at_standby": at_standby / elapsed,
        "whole_primary": whole / elapsed,
    }


def core_shares(servers: Servers, seconds: int, databases: int, progress: Callable[[dict], None]) -> None:
    """Gives `progress` the share of a core that pgbalancer's own queries take under each load."""
    names, other = servers.small(databases), servers.with_pgbench()
    ddl = Beside(names[0], [["DROP TABLE IF EXISTS made; CREATE TABLE made (n int)"]], 1)
    loads = {
        "nothing": (None, 0),
        "a temporary table a second in another database": (temporary_tables(other, 1), 0),
        "DDL once a second in one of the databases": (ddl, 0),
        f"nothing, with `relcache_expire = {seconds}s`": (None, seconds),
    }
    with _statistics_logged(servers):
        for load, (beside, expire) in loads.items():
            progress({"load": load} | _core_share(servers, names, seconds, beside, expire))
