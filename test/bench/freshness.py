"""Whether reads are stale, and how many stay on a standby that replays late, for each value of read_your_writes."""

import subprocess
from collections.abc import Callable

from proxies import USER
from schemas import Servers
from steady_clients import PATIENCE, Beside, readers_of, temporary_tables
from support import processes
from support.catalog_queries import NEWER_SELECTS, TOO_DEEP, reporting_client
from support.paths import postgres_major, postgres_program
from support.postgres import HOST
from throughput import parse_pgbench

STALE_CELL, SHARE_CELL = "fresh-stale", "fresh-share"
MODES = ("session", "global", "table")
_STALE_READS = 200
_TRANSACTIONS_PER_SECOND = 200


def _stale_reads(servers: Servers, mode: str) -> dict:
    dbname = servers.with_pgbench()
    with servers.balancer(read_your_writes=mode) as balancer, readers_of(balancer, [dbname], "counter"):
        with reporting_client(balancer, dbname) as writer, reporting_client(balancer, dbname) as reader:
            stale = 0
            for _ in range(_STALE_READS):
                written = writer.value("UPDATE counter SET n = n + 1 RETURNING n")
                stale += reader.value("SELECT n FROM counter") != written
    return {"mode": mode, "reads": _STALE_READS, "stale": stale}


def stale_reads(servers: Servers, progress: Callable[[dict], None]) -> None:
    """Gives `progress` how often a connection misses the update that another one has just made."""
    for mode in MODES:
        progress(_stale_reads(servers, mode))


def _beside_tpcb(servers: Servers, mode: str, seconds: int, written: str, read: list[str], beside: Beside | None = None) -> dict:
    """Reads of a table at rest in the databases `read`, while TPC-B runs in the database `written`."""
    with servers.balancer(read_your_writes=mode) as balancer, readers_of(balancer, [written]), readers_of(balancer, read) as readers:
        argv = [
            postgres_program("pgbench"), "-n", "-c", "4", "-R", _TRANSACTIONS_PER_SECOND, "-T", seconds,
            "-h", HOST, "-p", balancer.port, "-U", USER, written,
        ]  # fmt: skip
        pgbench = processes.spawn(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            found = readers.run(seconds, beside)
            return found | {"tps": parse_pgbench(pgbench.communicate(timeout=PATIENCE)[0])[1]}
        finally:
            processes.stop(pgbench)


def _of_updated_table(servers: Servers, mode: str, seconds: int) -> dict:
    dbname = servers.with_pgbench()
    with servers.balancer(read_your_writes=mode) as balancer, readers_of(balancer, [dbname], "counter") as readers:
        return readers.run(seconds, Beside(dbname, [["UPDATE counter SET n = n + 1"]], 0.5))


def shares(servers: Servers, seconds: int, databases: int, tables: int, progress: Callable[[dict], None]) -> None:
    """Gives `progress` the share of reads on the standby under each load."""
    small, large = servers.with_pgbench(), servers.with_pgbench(tables)
    for mode in MODES:
        progress({"load": "TPC-B", "mode": mode, "at_rest": True} | _beside_tpcb(servers, mode, seconds, small, [small]))

    newer = postgres_major() >= 16
    selects = [*NEWER_SELECTS.values()] if newer else [f"SELECT {TOO_DEEP} FROM resting"]
    unreadable = "in the syntax of PostgreSQL 16" if newer else "that are too deeply nested to be parsed"
    loads = {
        f"a temporary table a second; the reads are in {databases} other databases": (servers.small(databases), temporary_tables(small, 1)),
        f"a temporary table every 5 s, among {tables:,} tables": ([large], temporary_tables(large, 5)),
        f"five SELECTs a second {unreadable}": ([small], Beside(small, [[select] for select in selects], 0.2)),
    }
    for load, (read, beside) in loads.items():
        found = _beside_tpcb(servers, "table", seconds, beside.dbname, read, beside)
        progress({"load": f"TPC-B and {load}", "mode": "table", "at_rest": True} | found)

    for mode in MODES:
        load = "the table itself is updated twice a second"
        progress({"load": load, "mode": mode, "at_rest": False} | _of_updated_table(servers, mode, seconds))
