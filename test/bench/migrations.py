"""What one client's migration costs the other clients, although it holds no lock that they need.

pgbench runs at full speed in a database with many tenants: first alone, and then during or after the migration.
Each round measures this pair directly, and through a new pgbalancer.
"""

import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace

from loads import Load
from proxies import DATABASE, USER, Direct, PgBalancer, Proxy, Setup
from schemas import Servers
from steady_clients import PATIENCE, Beside, readers_of, run_beside
from support.raw_client import RawClient, connected
from throughput import Cell, run_pgbench

MOST_ROUNDS = 3
_CLIENTS, _TENANTS = 16, 100
_TRIGGERS_PER_SECOND = 20
_SETUP = """
    CREATE TABLE events (n int);
    CREATE TABLE people (name text);
    CREATE TRIGGER trims BEFORE INSERT ON people FOR EACH ROW EXECUTE FUNCTION trim_name();
"""
_numbers = itertools.count(_TENANTS)


@contextmanager
def _open_transaction(client: RawClient, _: int) -> Iterator[None]:
    client.rows("BEGIN")
    client.rows("ALTER FUNCTION trim_name() SET search_path = pg_catalog")
    yield
    client.rows("ROLLBACK")


@contextmanager
def _repeating(client: RawClient, step: Callable[[int], list[str]], per_second: int, seconds: int) -> Iterator[None]:
    steps = [step(number) for number in itertools.islice(_numbers, per_second * seconds)]
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run_beside, client, Beside(DATABASE, steps, 1 / per_second), seconds)
        yield
        running.result()


def _new_triggers(client: RawClient, seconds: int) -> AbstractContextManager[None]:
    def step(number: int) -> list[str]:
        create = f"CREATE TRIGGER trims{number} BEFORE UPDATE ON tenant{number % _TENANTS}.t0 FOR EACH ROW EXECUTE FUNCTION trim_name()"
        return [f"DO $$ BEGIN {create}; EXCEPTION WHEN duplicate_object THEN NULL; END $$"]

    return _repeating(client, step, _TRIGGERS_PER_SECOND, seconds)


@contextmanager
def _prepared_transaction(client: RawClient, _: int) -> Iterator[None]:
    for statement in "BEGIN", f"CREATE TABLE made{next(_numbers)} (n int)", "PREPARE TRANSACTION 'made'", "COMMIT PREPARED 'made'":
        client.rows(statement)
    yield


def _new_tenants(client: RawClient, seconds: int) -> AbstractContextManager[None]:
    def step(number: int) -> list[str]:
        return ["BEGIN", f"CREATE SCHEMA tenant{number}", f"CREATE TABLE tenant{number}.t0 (id serial PRIMARY KEY)", "COMMIT"]

    return _repeating(client, step, 1, seconds)


_INSERT = "INSERT INTO events VALUES (1);"
_TWO_PHASES = f"BEGIN;\n{_INSERT}\nPREPARE TRANSACTION 'client :client_id';\nCOMMIT PREPARED 'client :client_id';"
# The script of pgbench, and the migration. The second sample is taken inside the migration's `with` block.
CELLS: dict[str, tuple[str, Callable[[RawClient, int], AbstractContextManager[None]]]] = {
    "migration-open": ("INSERT INTO people VALUES ('name');", _open_transaction),
    "migration-triggers": (_INSERT, _new_triggers),
    "migration-prepared": (_TWO_PHASES, _prepared_transaction),
    "migration-tenants": ("SELECT * FROM tenant0.t0;", _new_tenants),
}


def _rates(proxy: Proxy, cell: Cell, seconds: int) -> list[float]:
    """Transactions per second without and with the migration."""
    _, migration = CELLS[cell.name]
    run_pgbench(proxy, cell, 1, 1)  # opens the server connections
    _, before = run_pgbench(proxy, cell, seconds, 1)
    with connected(proxy, DATABASE, timeout=PATIENCE) as client, migration(client, seconds):
        _, during = run_pgbench(proxy, cell, seconds, 1)
    return [before, during]


def measure(setup: Setup, name: str, rounds: int, seconds: int, progress: Callable[[dict], None]) -> None:
    """Gives `progress` two rows for each round."""
    script = setup.session.make("script") / "load.sql"
    script.write_text(CELLS[name][0] + "\n")
    cell = Cell("simple", _CLIENTS, load=Load(name, ("-f", str(script))), label=name)
    servers = Servers(setup)
    try:
        servers.cluster.primary.query(_SETUP, dbname=servers.with_tenants(DATABASE, _TENANTS), user=USER)
        setup = replace(setup, cluster=servers.cluster)
        for _ in range(min(rounds, MOST_ROUNDS)):
            progress({"proxy": Direct.name, "tps": _rates(Direct(setup), cell, seconds)})
            servers.cluster.await_replay(PATIENCE)
            with ExitStack() as stack:
                balancer = PgBalancer(setup, nodes=2, backend_weight0=0)
                stack.callback(balancer.stop)
                stack.enter_context(readers_of(balancer.process, [DATABASE]))  # waits until the workers have read the catalog
                progress({"proxy": balancer.name, "tps": _rates(balancer, cell, seconds)})
    finally:
        servers.stop()
