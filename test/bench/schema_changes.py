"""What one DDL statement a second costs the readers of other tables, in a large schema.

pgbench reads at full speed, first alone and then beside the DDL. The servers count statements with pg_stat_statements,
because a log of every read would cost more than the reads.
"""

import itertools
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from loads import Load
from proxies import DATABASE, PgBalancer, PgBouncer, Proxy, Setup
from schemas import Servers
from steady_clients import CLIENT, PATIENCE, Beside, run_beside
from support.catalog_queries import is_catalog_query
from support.raw_client import connected
from throughput import Cell, Sample, Tournament

CELL = "catalog-ddl"
WORKERS = (2, 16)
_CLIENTS = 8 * max(WORKERS)  # so that every worker gets some: a worker can be eight clients ahead of another
READ_TABLES = 20
_MOST_WARM_UPS = 15  # of one second each
_numbers = itertools.count(1)


def _changes(tables: int, count: int) -> list[list[str]]:
    """At least `count` statements. None concerns a table that is read, and each changes the catalog."""
    statements = []
    for number in itertools.islice(_numbers, count // 4 + 1):
        statements += [
            f"CREATE TABLE made{number} (id serial PRIMARY KEY)",
            f"ALTER TABLE t{tables - 1} ADD COLUMN added{number} int",
            f"CREATE OR REPLACE FUNCTION f0() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN currval('numbers') + {number}; END $$",
            f"DROP TABLE made{number}",
        ]
    return [[statement] for statement in statements]


def _counts(setup: Setup, proxy: Proxy) -> Counter[str]:
    """Reads at each server, catalog queries and probes, so far."""
    counts: Counter[str] = Counter()
    for role, server in zip(("primary", "standby"), setup.cluster.servers):
        for text, calls in server.query("SELECT query, calls FROM pg_stat_statements"):
            counts["catalog" if is_catalog_query(text) else role if CLIENT in text else "other"] += calls
    if isinstance(proxy, PgBalancer):
        counts["probes"] = sum(int(row["count"]) for row in proxy.process.show("POOL_PROBES", DATABASE))
    return counts


def _sample(setup: Setup, proxy: Proxy, cell: Cell, seconds: int) -> tuple[Sample, Counter[str]]:
    before = _counts(setup, proxy)
    sample = Tournament(setup, [proxy], [cell], seconds, 1).take_sample(1, proxy, cell)
    if sample.error:
        raise RuntimeError(f"{proxy.name}: {sample.error}")
    return sample, _counts(setup, proxy) - before


def _on_standby(counts: Counter[str]) -> float:
    return counts["standby"] / (counts["standby"] + counts["primary"])


def _compare(setup: Setup, proxy: Proxy, cell: Cell, tables: int, seconds: int) -> dict:
    for _ in range(_MOST_WARM_UPS):
        _, counts = _sample(setup, proxy, cell, 1)
        if isinstance(proxy, PgBouncer) or not (counts["primary"] or counts["catalog"]):
            break
    quiet, _ = _sample(setup, proxy, cell, seconds)
    with connected(proxy, DATABASE, timeout=PATIENCE) as client, ThreadPoolExecutor(1) as thread:
        before = _counts(setup, proxy)
        changing = thread.submit(run_beside, client, Beside(DATABASE, _changes(tables, seconds), 1), seconds)
        disturbed, _ = _sample(setup, proxy, cell, seconds)
        changes = changing.result()
        counts = _counts(setup, proxy) - before
    return {
        "proxy": proxy.name,
        "changes": changes,
        "tps": [quiet.tps, disturbed.tps],
        "server_cpu_us": [quiet.server_cpu_us, disturbed.server_cpu_us],
        "on_standby": _on_standby(counts),
        "catalog_queries": counts["catalog"],
        "probes": counts["probes"],
    }


def measure(setup: Setup, tables: int, seconds: int, with_pgbouncer: bool, progress: Callable[[dict], None]) -> None:
    """Gives `progress` a row for each pooler. The schema has half as many functions as tables. Pairs are without and with DDL."""
    script = setup.session.make("script") / "read.sql"
    script.write_text(f"\\set n random(0, {READ_TABLES - 1})\nSELECT {CLIENT} name FROM t:n WHERE id = 1;\n")
    cell = Cell("simple", _CLIENTS, load=Load("read", ("-f", str(script))), label=CELL)
    counting = {"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track_utility": "off"}
    servers = Servers(setup, **counting)
    try:
        servers.cluster.primary.query("CREATE EXTENSION pg_stat_statements")
        servers.with_tables_and_functions(DATABASE, tables, tables // 2)
        setup = replace(setup, cluster=servers.cluster, capacity=_CLIENTS)
        for workers in [*WORKERS, None] if with_pgbouncer else WORKERS:
            servers.cluster.await_replay(PATIENCE)
            # Each client can have a connection to each server.
            proxy = PgBalancer(setup, 2 * _CLIENTS, workers=workers, nodes=2, backend_weight0=0) if workers else PgBouncer(setup)
            try:
                progress({"tables": tables, "workers": workers} | _compare(setup, proxy, cell, tables, seconds))
            finally:
                proxy.stop()
    finally:
        servers.stop()
