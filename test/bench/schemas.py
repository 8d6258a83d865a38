"""Servers for the measurements of freshness and of the catalog: a standby that replays late, and databases of many sizes.

Every database has a table `resting`, which nothing writes. A database is made when it is first asked for.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from proxies import USER, Setup
from support import processes
from support.balancer import PgBalancer
from support.paths import postgres_program
from support.postgres import HOST, PostgresCluster

DELAY_MS = 60
_SETTINGS = {
    "autovacuum": "off",
    "max_connections": "400",
    "max_locks_per_transaction": "256",
    "max_parallel_workers_per_gather": "0",  # log_statement_stats leaves out parallel workers
    "max_wal_size": "1GB",
    "recovery_min_apply_delay": f"{DELAY_MS}ms",
    "shared_buffers": "256MB",
    "wal_keep_size": "512MB",
    "wal_level": "replica",
}
_BASE = """
    CREATE TABLE resting AS SELECT 1 AS n;
    CREATE TABLE counter AS SELECT 0 AS n;
    CREATE SEQUENCE numbers;
    CREATE FUNCTION trim_name() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.name := trim(NEW.name); RETURN NEW; END';
    CREATE FUNCTION at_rest() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM resting); END';
"""
_SMALL_TABLES = 10
_PER_TRANSACTION = 100
_PER_SESSION = 1000  # a session's caches grow with each table that it makes


def _table(number: int) -> str:
    """Of ten tables, two have a foreign key, one has a trigger and one has a view."""
    more = {
        1: f"ALTER TABLE t{number} ADD FOREIGN KEY (parent) REFERENCES t{number - 1};",
        2: f"ALTER TABLE t{number} ADD FOREIGN KEY (parent) REFERENCES t{number - 1} ON DELETE CASCADE;",
        3: f"CREATE TRIGGER trims BEFORE INSERT ON t{number} FOR EACH ROW EXECUTE FUNCTION trim_name();",
        4: f"CREATE VIEW v{number} AS SELECT a.id, b.name FROM t{number} a JOIN t{number - 1} b ON b.id = a.parent;",
    }
    return f"CREATE TABLE t{number} (id serial PRIMARY KEY, parent int, name varchar(40));" + more.get(number % 10, "")


def _tenant(number: int) -> str:
    tables = "".join(map(_table, range(_SMALL_TABLES)))
    return f"CREATE SCHEMA tenant{number}; SET LOCAL search_path = tenant{number}, public; {tables}"


def _function(number: int) -> str:
    return f"CREATE FUNCTION f{number}() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN currval('numbers'); END $$;"


class Servers:
    """A primary and a standby of their own; stop() ends them."""

    def __init__(self, setup: Setup, **settings: str):
        self._setup = setup
        self._made: set[str] = set()
        self.cluster = PostgresCluster(setup.session, standbys=1, **_SETTINGS | settings)

    def stop(self) -> None:
        self.cluster.stop()

    @contextmanager
    def balancer(self, **settings: Any) -> Iterator[PgBalancer]:
        """A pgbalancer that sends every read to the standby if it may. It has room for connections to all databases."""
        self.cluster.await_replay(600)
        defaults: dict[str, Any] = {"num_init_children": self._setup.workers, "max_pool": 300 // self._setup.workers, "backend_weight0": 0}
        defaults |= {"log_min_messages": "notice", "health_check_period": "2s"}
        balancer = PgBalancer(self._setup.session, self.cluster, **defaults | settings)
        try:
            yield balancer
        finally:
            balancer.stop()

    def small(self, count: int) -> list[str]:
        """So many databases of ten tables each."""
        return [self._database(f"small{number}", [_table(n) for n in range(_SMALL_TABLES)]) for number in range(count)]

    def with_tables(self, count: int) -> str:
        return self._database(f"tables{count}", [_table(number) for number in range(count)])

    def with_functions(self, count: int) -> str:
        return self._database(f"functions{count}", [_function(number) for number in range(count)])

    def with_tables_and_functions(self, name: str, tables: int, functions: int) -> str:
        return self._database(name, [*map(_table, range(tables)), *map(_function, range(functions))])

    def with_tenants(self, name: str, count: int) -> str:
        """Each tenant has a schema with the same ten tables."""
        return self._database(name, [_tenant(number) for number in range(count)])

    def with_pgbench(self, tables: int = _SMALL_TABLES) -> str:
        """The database of with_tables(), with pgbench's tables besides."""
        name = self.with_tables(tables)
        if self.cluster.primary.scalar("SELECT to_regclass('pgbench_accounts') IS NULL", dbname=name):
            target = ["-h", HOST, "-p", str(self.cluster.primary.port), "-U", USER, name]
            processes.run_as_server_user([postgres_program("pgbench"), "-i", "-q", *target])
        return name

    def _database(self, name: str, objects: list[str]) -> str:
        primary = self.cluster.primary

        def create(first: int) -> None:
            with primary.connect(dbname=name, user=USER) as connection:
                for begin in range(first, min(first + _PER_SESSION, len(objects)), _PER_TRANSACTION):
                    connection.execute("".join(objects[begin : begin + _PER_TRANSACTION]))

        if name not in self._made:
            primary.query(f"CREATE DATABASE {name} OWNER {USER}")
            primary.query(_BASE, dbname=name, user=USER)
            with ThreadPoolExecutor(2) as sessions:
                list(sessions.map(create, range(0, len(objects), _PER_SESSION)))
            if len(objects) > _SMALL_TABLES:
                self._vacuum_catalog(name)
            self._made.add(name)
        return name

    def _vacuum_catalog(self, name: str) -> None:
        """Autovacuum would have done so, and the plan of the catalog query depends on it."""
        primary = self.cluster.primary
        tables = "SELECT string_agg(relname, ', ') FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'"
        primary.query(f"VACUUM ANALYZE {primary.scalar(tables, dbname=name)}", dbname=name)
