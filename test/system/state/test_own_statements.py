"""pgbalancer adds hardly a statement to those of common applications, counted in the servers' logs after a warm-up."""

import contextlib
import re
import subprocess
from collections import Counter

import pytest

from support import frontend, workloads
from support.balancer import PgBalancer
from support.catalog_queries import is_catalog_query, reporting_client, route_of
from support.paths import postgres_program
from support.postgres import PostgresCluster
from support.server_logs import ServerLogs, is_replayed_set
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SEQUENCE_QUESTION = re.compile(r"\b(lastval|currval)\(|DISCARD SEQUENCES")


@pytest.fixture(scope="module")
def logged(session_directory):
    """A primary and a standby that log statements and connections."""
    cluster = PostgresCluster(session_directory, standbys=1, log_statement="all", log_connections="on", autovacuum="off")
    yield cluster
    cluster.stop()


class Application:
    """A workload's clients, with a pgbalancer and a database."""

    def __init__(self, workload, balancer, dbname):
        self.workload, self.balancer, self.dbname = workload, balancer, dbname
        texts = [re.sub(r":\w+", r"\\d+", re.escape(statement)) for statement in workload.statements]
        self._texts = re.compile(f"(?:{'|'.join(texts)});?")

    def has_sent(self, text: str) -> bool:
        return self._texts.fullmatch(text) is not None

    def run(self, times: int) -> int:
        """Each client runs so many transactions. Returns the number of their statements."""
        workload = self.workload
        if workload.is_copy:
            workloads.copy_out(workload, self.balancer, self.dbname, times=times)
        else:
            script = workload.pgbench_arguments(self.balancer.directory)
            target = self.balancer.conninfo(dbname=self.dbname, user=workload.user)
            argv = [postgres_program("pgbench"), "-n", "-c", str(workload.clients), "-t", str(times), *script, target]
            done = subprocess.run(argv, capture_output=True, text=True, timeout=100)
            assert done.returncode == 0, done.stderr
        return workload.clients * times * len(workload.statements)


def warm_up(cluster, application, logs) -> None:
    """Afterwards the worker has the catalog facts, and the pool's connections are open and have been used."""
    application.run(1)
    await_condition(lambda: any(map(is_catalog_query, logs.statements())), 30, "the catalog query has begun")
    busy = "SELECT 1 FROM pg_stat_activity WHERE datname = %s AND state <> 'idle'"
    await_condition(lambda: not cluster.primary.query(busy, [application.dbname]), 30, "the catalog query has ended")

    def reads_on_standby():
        with reporting_client(application.balancer, application.dbname) as reader:
            return route_of(reader, "SELECT price FROM items WHERE id = 1")[0] == "standby"

    if application.workload.standbys:
        await_condition(reads_on_standby, 30, "reads reach the standby")
    application.run(1 if application.workload.is_copy else 5)


@contextlib.contextmanager
def warmed_up(session_directory, cluster, workload):
    """pgbalancer has one worker, since no warm-up is sure to reach a second one."""
    if missing := workloads.missing_extensions(cluster.primary, workload.extensions):
        pytest.skip(f"not installed: {', '.join(missing)}")
    backends = [(server.host, server.port) for server in cluster.servers[: 1 + workload.standbys]]
    with cluster.database(workload.name.replace("-", "_")) as dbname:
        workload.create(cluster, dbname)
        logs = ServerLogs(cluster, dbname)
        balancer = PgBalancer(session_directory, backends=backends, num_init_children=1, max_pool=workload.connections, **workload.settings)
        try:
            application = Application(workload, balancer, dbname)
            warm_up(cluster, application, logs)
            yield application
        finally:
            balancer.stop()


@pytest.mark.parametrize("workload", workloads.WORKLOADS, ids=lambda workload: workload.name)
def test_at_most_one_own_statement_for_a_hundred(session_directory, logged, workload):
    with warmed_up(session_directory, logged, workload) as application:
        logs = ServerLogs(logged, application.dbname)
        sent = application.run(4 if workload.is_copy else 20 // len(workload.statements))
        texts = logs.statements()
        assert logs.connections() <= workload.connections
    assert sum(map(application.has_sent, texts)) >= sent, "the logs lack statements of the application"
    own = [text for text in texts if not application.has_sent(text) and not is_replayed_set(text)]
    if workload is workloads.SERIAL:
        own = [text for text in own if not SEQUENCE_QUESTION.search(text)]
    count, commonest = len(own), Counter(text[:100] for text in own).most_common(3)
    assert count <= sent // 100, f"{count} own statements for {sent}: {commonest}"


def divide_evenly(cluster, application) -> None:
    """A pool divides its connections between the nodes when reads have waited, which otherwise depends on the machine's load."""
    half = application.workload.connections // 2

    def on_standby() -> bool:
        for client in readers:
            client.send(frontend.query("/*+ pgbalancer: standby */ SELECT pg_sleep(0.1)"))
        for client in readers:
            client.receive_ready()
        return cluster.standbys[0].scalar("SELECT count(*) FROM pg_stat_activity WHERE datname = %s", [application.dbname]) >= half

    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(reporting_client(application.balancer, application.dbname)) for _ in range(3 * half)]
        readers = clients[half:]
        for writer in clients[:half]:
            writer.rows("BEGIN; SELECT txid_current()")
        await_condition(on_standby, 30, "the standby has half of the connections")


def test_a_full_pool_keeps_its_connections(session_directory, logged):
    with warmed_up(session_directory, logged, workloads.FULL_POOL) as application:
        divide_evenly(logged, application)
        application.run(20)
        logs = ServerLogs(logged, application.dbname)
        application.run(100)
        assert logs.connections() <= 5
