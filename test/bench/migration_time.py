#!/usr/bin/python3
"""How long a restore and migrations take through pgbalancer, beside pgbouncer. Prints Markdown.

    test/bench/migration_time.py [ROUNDS]

The server flushes its commits. Its files are in memory, unless TMPDIR names a directory on a disk.
Each round gives each pooler a new database, in random order.
"""

import contextlib
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from pairs import compared_row  # noqa: E402
from proxies import DATABASE, USER, PgBalancer, PgBouncer, Proxy, Setup  # noqa: E402
from support.paths import postgres_program  # noqa: E402
from support.postgres import HOST, PostgresCluster  # noqa: E402
from support.raw_client import connected  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402
from support.waiting import await_catalog  # noqa: E402

TABLES = range(200)
CREATE = [
    "CREATE TABLE t{0} (id serial PRIMARY KEY, parent int, changed timestamptz)",
    "CREATE INDEX ON t{0} (parent)",
    "ALTER TABLE t{0} ADD FOREIGN KEY (parent) REFERENCES t0",
    "CREATE VIEW v{0} AS SELECT id FROM t{0}",
    "CREATE FUNCTION f{0}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed := now(); RETURN NEW; END $$",
    "CREATE TRIGGER touch BEFORE UPDATE ON t{0} FOR EACH ROW EXECUTE FUNCTION f{0}()",
]
ALTER = ["ALTER TABLE t{0} ADD note text", "CREATE INDEX ON t{0} (note)"]
RECORD = "INSERT INTO schema_migrations VALUES ({0})"
HISTORY = "CREATE TABLE schema_migrations (version int)"


def migrate(proxy: Proxy, steps: list[str], in_transactions: bool = True) -> None:
    """One migration for each table, which is recorded as migration tools do."""
    steps = ["BEGIN", *steps, RECORD, "COMMIT"] if in_transactions else [*steps, RECORD]
    with connected(proxy, DATABASE, timeout=60) as client:
        for number in TABLES:
            for step in steps:
                client.rows(step.format(number))


def run(program: str, port: int, *arguments: str) -> None:
    subprocess.run([postgres_program(program), "-h", HOST, "-p", str(port), "-U", USER, *arguments], check=True)


def seconds_of(setup: Setup, contestant: type[PgBouncer | PgBalancer], template: str, work: Callable[[Proxy], None]) -> float:
    primary = setup.cluster.primary
    for sql in f"DROP DATABASE IF EXISTS {DATABASE} (FORCE)", f"CREATE DATABASE {DATABASE} TEMPLATE {template} OWNER {USER}", "CHECKPOINT":
        primary.query(sql)
    proxy = contestant(setup)
    try:
        with connected(proxy, DATABASE) as client:  # the database is in use
            if isinstance(proxy, PgBalancer):
                await_catalog(client, "schema_migrations")
            for _ in range(200):
                client.rows("SELECT count(*) FROM schema_migrations")
        began = time.monotonic()
        work(proxy)
        return time.monotonic() - began
    finally:
        proxy.stop()


def main(rounds: int) -> None:
    with contextlib.ExitStack() as stack:
        directory = SessionDirectory()
        stack.callback(directory.remove)
        cluster = PostgresCluster(directory, fsync="on", synchronous_commit="on", autovacuum="off")
        stack.callback(cluster.stop)
        templates: dict[str, list[str]] = {"empty": [], "filled": CREATE}
        for name, steps in templates.items():
            cluster.primary.query(f"CREATE DATABASE {name} OWNER {USER}")
            for sql in [HISTORY] + [step.format(number) for number in TABLES for step in steps]:
                cluster.primary.query(sql, dbname=name, user=USER)
        dump = str(directory.make("dump") / "filled")
        run("pg_dump", cluster.primary.port, "-Fc", "-T", "schema_migrations", "-f", dump, "filled")
        loads: dict[str, tuple[str, Callable[[Proxy], None]]] = {
            "pg_restore": ("empty", lambda proxy: run("pg_restore", proxy.port, "-d", DATABASE, dump)),
            "Migrations that create tables": ("empty", lambda proxy: migrate(proxy, CREATE)),
            "Migrations that alter tables": ("filled", lambda proxy: migrate(proxy, ALTER)),
            "The same without transactions": ("filled", lambda proxy: migrate(proxy, ALTER, in_transactions=False)),
        }
        setup = Setup(directory, cluster, workers=2, capacity=8, transport="tcp")
        print("| Load | pgbouncer | pgbalancer | Ratio |\n" + "|---" * 4 + "|")
        poolers: list[type[PgBouncer | PgBalancer]] = [PgBouncer, PgBalancer]
        for name, (template, work) in loads.items():
            print(compared_row(name, poolers, lambda pooler: seconds_of(setup, pooler, template, work), rounds, "s"), flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 5)
