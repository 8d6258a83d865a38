"""Conversations from seeds, held with PostgreSQL and with pgbalancer, until so many statements have been compared."""

import contextlib

import psycopg

from .. import frontend
from ..locks import lasting_locks
from ..postgres import PostgresCluster
from ..raw_client import connected
from ..rest_client import RestClient
from ..waiting import await_condition
from . import schema
from .differences import Difference, difference
from .documented import is_documented
from .generator import Generator
from .operations import Operations
from .runner import hold
from .shrinking import shrink
from .standbys import Standbys
from .steps import Conversation

_STEPS = 70


class OutcomeDiffers(AssertionError):
    pass


class Differential:
    """`direct`: the database for conversations with the primary; `through`: pgbalancer and another database of its cluster.
    `operations`: the names of the Operations that each conversation gets.
    """

    def __init__(self, cluster: PostgresCluster, direct: str, through: tuple, shared: bool, operations: tuple[str, ...] = ()):
        self._cluster, self._through, self._shared, self._operation_names = cluster, through, shared, operations
        self._names = [direct, through[1]]
        self._renew = True
        for dbname in self._names:
            self._make_anew(cluster.primary, dbname)
        cluster.primary.query("GRANT app TO other")
        self.standbys = Standbys(cluster, *through)
        self.operations = Operations(cluster, through[0], self._names, self.standbys)
        self._ask_for_sequences()
        self._observers: dict[tuple, psycopg.Connection] = {}
        self.statements = 0
        self.left_out = 0  # steps; see documented.py

    def close(self) -> None:
        for observer in self._observers.values():
            observer.close()

    @property
    def _primary(self):
        return self._cluster.primary

    @property
    def _direct(self) -> tuple:
        return self._primary, self._names[0]

    def run(self, seed: str, statements: int, shrink_seconds: float, most: int = 1, character: dict[str, int] | None = None) -> None:
        """Raises OutcomeDiffers with the seeds of the conversations that differ and what is left of them, when all has been said or
        so many differ.
        """
        number, differing = 0, []
        while self.statements < statements and len(differing) < most:
            name = f"{seed}.{number}"
            conversation = Generator(name, self._shared, self._operation_names, character).conversation(_STEPS)
            found = self.compare(conversation)
            if found is not None:
                left = self.smallest(conversation, found, shrink_seconds)
                differing.append(f"seed {name}: {found.words}\n\n{left}")
            self.statements += conversation.statements
            number += 1
        if differing:
            raise OutcomeDiffers("\n\n".join(differing))

    def compare(self, conversation: Conversation, timeout: float = 10) -> Difference | None:
        """The first difference."""
        self._prepare(*self._through)
        self._prepare(*self._direct)
        self._renew = conversation.ddl
        expected = hold(*self._direct, conversation, self._locks, timeout=timeout)
        self.standbys.catch_up()
        # A read on a standby waits for a lock only when that standby has replayed the lock (doc/ROUTING.md, "Known limits").
        locked = [n for n, replies in enumerate(expected.replies) if any(m.kind == b"E" and m.sqlstate == "55P03" for m in replies)]
        got = hold(*self._through, conversation, self._locks, self.operations.happen, timeout, self._print_waits, rest_before=locked)
        found, steps = difference(conversation, got, expected), conversation.steps
        if found and is_documented(steps, found, got, expected, self._locks_of_parse):
            self.left_out += 1
            rest = self.compare(conversation._replace(steps=steps[: found.place] + steps[found.place + 1 :]), timeout)
            return rest and rest._replace(place=rest.place + (rest.place >= found.place))
        return found or self._different_rows(conversation)

    def smallest(self, conversation: Conversation, found: Difference, seconds: float) -> str:
        """What is left of a conversation that differs, in words."""

        def differs(smaller):
            difference = self.compare(smaller, 2)
            return difference is not None and difference.kind == found.kind

        left = shrink(conversation, found.place, differs, seconds)
        again = self.compare(left)
        how = again.words if again else "no difference this time: it depends on timing"
        return f"What is left of it:\n{left}\n\nand its difference:\n{how}"

    def _locks(self, dbname: str) -> list:
        key = self._primary.port, self.operations.done["switchover"], dbname
        if key not in self._observers:
            self._observers[key] = self._primary.connect(dbname=dbname)
        return lasting_locks(self._observers[key])

    def _locks_of_parse(self, text: str) -> list[str]:
        with connected(*self._direct) as client:
            client.query("BEGIN")
            client.send(frontend.parse("", text), frontend.sync())
            client.receive_ready()
            locks = [lock for held in self._locks(self._names[0]) for lock in held]
            client.query("ROLLBACK")
        return locks

    def _print_waits(self) -> None:
        """A missing reply can rarely be reproduced, so the report of a failure shows what was waiting."""
        balancer, dbname = self._through
        activity = "SELECT pid, state, wait_event, now() - state_change, left(query, 100) FROM pg_stat_activity WHERE datname = %s"
        print(RestClient(balancer.rest_port).get("/api/v1/sessions").json, *self._primary.query(activity, [dbname]), sep="\n")

    def _ask_for_sequences(self) -> None:
        """The first question in a pool may be answered with an error (doc/DIFFERENCES.md, "Sequences"); each worker has its own."""
        balancer, dbname = self._through
        with contextlib.ExitStack() as clients:

            def all_asked():
                clients.enter_context(connected(balancer, dbname, user="other")).query("SELECT lastval()")
                asked = {int(row["pool_pid"]) for row in balancer.show("POOL_PROCESSES") if row["username"] == "other"}
                return asked >= set(balancer.worker_pids())

            await_condition(all_asked, what="every worker was asked")

    # Both databases begin a conversation with the same rows. Sessions that are just ending may still hold locks.

    def _prepare(self, target, dbname: str) -> None:
        sql = schema.create() if self._renew else schema.refill()

        def done():
            with connected(target, dbname, options="-c client_min_messages=error") as client:
                failed = [m.fields["M"] for m in client.query(sql) if m.kind == b"E"]
                assert not failed, failed
            return True

        await_condition(done, 15, "the rows are put back")

    @staticmethod
    def _make_anew(server, dbname: str) -> None:
        with contextlib.closing(server.connect(dbname=dbname, user="app")) as connection:
            connection.execute(schema.create())

    def _different_rows(self, conversation: Conversation) -> Difference | None:
        """What committed, as the primary itself shows it."""
        expected, got = [self._primary.query(schema.contents(), dbname=name)[0] for name in self._names]
        if got == expected:
            return None
        return Difference(len(conversation.steps), f"rows in the end\n  got      {got}\n  expected {expected}", ("rows",))
