"""An incident for `bctl why`: a pgbalancer, its clients, and an operator."""

import os
import shlex
import subprocess
import time
from contextlib import ExitStack
from typing import Any

from . import frontend as fe
from .balancer import PgBalancer
from .bctl import Bctl
from .openapi import CheckedClient
from .paths import postgres_bindir
from .raw_client import RawClient, connected
from .waiting import await_condition

SLOW = "SELECT pg_sleep(600)"
UPDATE = "UPDATE stock SET n = n + 1"
WRITE = "SELECT txid_current()"


class Incident:
    """A pgbalancer with one worker, its clients, and an operator who has bctl."""

    def __init__(self, session: Any, stack: ExitStack, cluster: Any, dbname: str):
        self.session, self.stack, self.cluster, self.dbname = session, stack, cluster, dbname
        self.planted = self.named = 0.0
        self.aftermath: list[str] = []  # the causes that the remedy leaves behind

    def start(self, **settings: Any) -> None:
        self.started = time.time()
        settings = {"num_init_children": 1, "max_pool": 4, **settings}
        self.balancer = PgBalancer(self.session, self.cluster, **settings)
        self.stack.callback(self.balancer.stop)
        self.bctl = Bctl(self.session.make("home"), "-p", str(self.balancer.rest_port))
        self.rest = CheckedClient(self.balancer.rest_port)

    def asks_for_locks(self) -> int:
        """The pgbalancers of other tests use the same server."""
        asking = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbalancer locks' AND backend_start > to_timestamp(%s)"
        return self.cluster.primary.scalar(asking, (self.started,))

    def own_cluster(self, cluster: Any) -> None:
        self.stack.callback(cluster.stop)
        self.cluster, self.dbname = cluster, "postgres"

    def clients(self, count: int, target: Any = None, **parameters: Any) -> list[RawClient]:
        target = target or self.balancer
        return [self.stack.enter_context(connected(target, self.dbname, timeout=60, **parameters)) for _ in range(count)]

    def begin_login(self, user: str) -> RawClient:
        client = self.stack.enter_context(RawClient(self.balancer, timeout=60))
        client.send(fe.startup({"user": user, "database": self.dbname}))
        return client

    def send(self, clients: list[RawClient], sql: str) -> list[RawClient]:
        for client in clients:
            client.send(fe.query(sql))
        self.planted = time.monotonic()
        return clients

    def occupy(self, clients: list[RawClient], sql: str) -> None:
        """Returns when all these clients run the statement at the server."""
        self.send(clients, sql)
        running = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND query = %s AND state = 'active'"
        await_condition(lambda: self.cluster.primary.scalar(running, (self.dbname, sql)) == len(clients), 30)

    def lock_a_row(self, holder: RawClient) -> None:
        holder.rows("CREATE TABLE stock AS SELECT 0 AS n")
        holder.rows("BEGIN")
        holder.rows(UPDATE)

    def causes(self) -> list[dict]:
        return self.rest.get("/api/v1/why").json["causes"]

    def await_cause(self, name: str, words: str = "", deadline: float = 30) -> dict:
        def named() -> dict:
            causes = self.causes()
            assert [cause["cause"] for cause in causes] == [name] and words in causes[0]["sentence"], causes
            return causes[0]

        cause = await_condition(named, deadline)
        self.named = time.monotonic()
        return cause

    def run_printed_command(self) -> None:
        def printed() -> str:
            text = self.bctl("why", "-F", "table").out
            assert "\n    " in text, text
            return text.splitlines()[-1]

        command = await_condition(printed)
        if command.split()[0] == "bctl":
            for part in command.split(" && "):
                done = self.bctl(*shlex.split(part)[1:])
                assert done.code == 0, done
        else:
            login = {"PGUSER": "nobody", "PGPASSWORD": "postgres", "PATH": f"{postgres_bindir()}:{os.environ['PATH']}"}
            subprocess.run(command, shell=True, check=True, env=os.environ | login)

    def await_relief(self, waiters: list[RawClient]) -> None:
        for client in waiters:
            assert b"E" not in [message.kind for message in client.receive_ready()]
        await_condition(lambda: [cause["cause"] for cause in self.causes()] == self.aftermath, 30)
