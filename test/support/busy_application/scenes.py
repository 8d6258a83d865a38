"""Orders of events that chance hardly ever brings about. A scene yields requests, and awaits a state of the servers between them.

The scenes follow a plan, and continue with its schema. None among the requests waits for all replies so far.
"""

import contextlib
import itertools
import struct
from collections.abc import Callable, Iterator
from random import Random

from .. import backend, frontend
from ..balancer import Direct, PgBalancer
from ..postgres import PostgresCluster
from ..raw_client import connected
from ..rest_client import RestClient
from ..waiting import await_condition
from . import migrations, workloads
from .application import CLIENTS, POOL_SIZE
from .drivers import DRIVERS, Driver
from .migrations import Migration
from .plan import Change, Request, Use
from .schema import BOOKING, COUNTER, DEPOTS, GATE, HISTORY, KEYS, VISIT, Relation

Scene = Iterator[Request | None]


class Scenes:
    def __init__(self, seed: int, planned: list[Request], target: PgBalancer | Direct, cluster: PostgresCluster, dbname: str):
        self.findings: list[str] = []  # of the clients that are not drivers
        self._random, self._target, self._cluster, self._dbname = Random(seed), target, cluster, dbname
        self._schema = [request.after for request in planned if isinstance(request, Change)][-1]
        self._amounts = itertools.count(max(request.amount for request in planned if isinstance(request, Use)) + 1)

    def requests(self) -> Scene:
        """Close this generator after a failure. The schemas are swapped last, because that outdates all that pgbalancer knows."""
        with self._cluster.primary.connect(dbname=self._dbname) as self._primary, connected(self._target, self._dbname) as self._client:
            yield None
            yield from self._prepare_in_a_full_pool()
            yield from self._write_behind(migrations.add_trigger, VISIT)
            yield from self._read_a_dropped_partition()
            yield from self._write_behind(migrations.swap_schemas, BOOKING)

    def _prepare_in_a_full_pool(self) -> Scene:
        """Clients prepare as PQprepare does, which none of the drivers does. A migration comes before their first execution."""
        insert = f"INSERT INTO {COUNTER} VALUES ($1)"
        texts = {"insert": insert, "returning": f"{insert} RETURNING amount"}

        def prepare(prefix: str) -> None:
            for client in clients:
                client.send(*(frontend.parse(prefix + name, sql) + frontend.sync() for name, sql in texts.items()))

        def await_prepared() -> None:
            for client, sql in itertools.product(clients, texts.values()):
                self._expect([], client.receive_ready(), f"the Parse of {sql}")

        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(connected(self._target, self._dbname)) for _ in range(8)]  # some for each worker
            prepare("earlier ")  # pgbalancer answers by itself only if a server has accepted the text
            await_prepared()
            with self._closed_gate():
                yield from self._on_each_connection(workloads.PASS_GATE)
                await_condition(self._all_drivers_wait)
                prepare("")
            await_prepared()
            yield from [None, self._change(migrations.widen, COUNTER), None]
            prepare("later ")  # the server connections get the new types
            await_prepared()
            # PostgreSQL keeps the types of the Parse: the parameter still has four bytes, and the result must not get eight.
            for client, (name, errors) in itertools.product(clients, [("insert", []), ("returning", ["0A000"])]):
                bind = frontend.bind("", name, [struct.pack("!i", 1)], formats=[1], result_formats=[1])
                self._expect(errors, client.ask(bind, frontend.execute(), frontend.sync()), f"{texts[name]}, prepared in a full pool,")

    def _write_behind(self, kind: Callable[[Random, Relation], Migration], table: str) -> Scene:
        """Writes wait for a migration's lock, and then run a trigger that the table did not have when they were sent."""
        writers = self._random.sample(DRIVERS, 3)  # together with the migration, they fit into one worker's pool
        with self._closed_gate():
            yield self._change(kind, table)
            await_condition(self._waiting_for_locks, what="the migration waits")
            yield from (self._use(workloads.remembered_insert(table), driver) for driver in writers)
            await_condition(lambda: self._waiting_for_locks() > len(writers), what="the writes wait")
        yield None
        for _ in range(2):
            yield from self._on_each_connection(workloads.READ_SETTING)
        yield None

    def _read_a_dropped_partition(self) -> Scene:
        """The standby replays a partition's new name, but not its removal. pgbalancer reads the catalog before and after both."""
        yield from [self._change(migrations.add_partition, HISTORY), None]
        self._await_route(HISTORY, lambda route: b"standby" in route)
        yield from [self._change(migrations.rename_partition, HISTORY), None]
        # When this later write can be read on the standby, pgbalancer knows that the new name has been replayed.
        yield from [self._use(workloads.UPDATE_DEPOT, self._random.choice(DRIVERS)), None]
        self._await_route(DEPOTS[0], lambda route: b"standby" in route)
        (standby,) = self._cluster.standbys
        standby.query("SELECT pg_wal_replay_pause()")
        try:
            yield from [self._change(migrations.drop_partition, HISTORY), None]
            self._await_route(HISTORY, lambda route: b"catalog unknown" not in route)
            yield from [*self._on_each_connection(workloads.READ_HISTORY), None]
        finally:
            standby.query("SELECT pg_wal_replay_resume()")

    def _use(self, workload: workloads.Workload, driver: Driver) -> Use:
        return Use(driver, workload, self._random.choice(KEYS), next(self._amounts))

    def _on_each_connection(self, workload: workloads.Workload) -> list[Use]:
        """If the workload does not wait, a driver may use one connection twice and leave out another."""
        return [self._use(workload, driver) for driver in DRIVERS * POOL_SIZE]

    def _change(self, kind: Callable[[Random, Relation], Migration], name: str) -> Change:
        migration = kind(self._random, self._schema[name])
        self._schema = self._schema | {name: migration.after}
        return Change(self._random.choice(DRIVERS), name, migration, self._schema)

    def _expect(self, errors: list[str], messages: list[backend.Message], what: str) -> None:
        if backend.sqlstates(messages) != errors:
            self.findings.append(f"{what} got {messages}, and not the errors {errors}")

    @contextlib.contextmanager
    def _closed_gate(self) -> Iterator[None]:
        with self._primary.transaction():
            self._primary.execute(f"SELECT pg_advisory_xact_lock({GATE})")
            yield

    def _waiting_for_locks(self) -> int:
        return len(self._primary.execute("SELECT pid FROM pg_locks WHERE NOT granted").fetchall())

    def _all_drivers_wait(self) -> bool:
        """Whether each client waits at the gate, or for a server connection. At least one worker's pool must be full."""
        at_gate = self._waiting_for_locks()
        if isinstance(self._target, Direct):
            return at_gate >= CLIENTS
        queued = RestClient(self._target.rest_port).get("/api/v1/pool/stats").json["waiting_clients"]
        return bool(at_gate >= int(str(self._target.settings["max_pool"])) and at_gate + queued >= CLIENTS)

    def _await_route(self, table: str, is_awaited: Callable[[list[bytes | None]], bool]) -> None:
        """Uses the primary meanwhile, because pgbalancer opens no server connection only to read the catalog."""

        def has_route() -> bool:
            self._client.rows("/*NO LOAD BALANCE*/ SELECT 1")
            return is_awaited(self._client.rows(f"EXPLAIN ROUTE TABLE {table}")[0])

        if isinstance(self._target, PgBalancer):
            await_condition(has_route, what=f"the route of {table} changes", interval=0.005)
