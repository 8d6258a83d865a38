"""A Citus coordinator with a standby: the real extension with two workers, or a few objects that behave like it."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from .balancer import PgBalancer
from .moving_cluster import ADMIN, MovingCluster, states
from .postgres import HOST, PostgresCluster, PostgresServer
from .tempdirs import SessionDirectory
from .waiting import await_condition
from .workloads import missing_extensions

_REAL_SETTINGS = {
    "shared_preload_libraries": "citus",
    "citus.enable_statistics_collection": "off",
    "citus.node_conninfo": "sslmode=disable",
    "citus.local_hostname": HOST,
    "citus.shard_count": 4,
    "citus.metadata_sync_retry_interval": "200ms",
    "max_worker_processes": 16,
}

# A write to `countries` fails unless pg_dist_node names this server, as a write to a reference table does.
_IMITATION = """
SET allow_system_table_mods = on;
CREATE TABLE pg_catalog.pg_dist_local_group AS SELECT 0 AS groupid;
CREATE TABLE pg_catalog.pg_dist_node AS
    SELECT 1 AS nodeid, 0 AS groupid, '' AS nodename, 0 AS nodeport, 'primary' AS noderole, 'default'::name AS nodecluster;
GRANT SELECT ON pg_dist_local_group, pg_dist_node TO PUBLIC;
CREATE FUNCTION pg_catalog.citus_update_node(int, text, int) RETURNS void LANGUAGE sql
    AS 'UPDATE pg_dist_node SET nodename = $2, nodeport = $3 WHERE nodeid = $1';
CREATE FUNCTION pg_catalog.citus_set_coordinator_host(text, int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
    ASSERT to_regclass('public.stopped_worker') IS NULL, 'connection to the remote node failed';
    PERFORM citus_update_node(1, $1, $2);
END $$;
REVOKE ALL ON FUNCTION citus_update_node, citus_set_coordinator_host FROM PUBLIC;
CREATE FUNCTION pg_catalog.recover_prepared_transactions() RETURNS int LANGUAGE sql AS 'SELECT 0';
CREATE FUNCTION reach_coordinator() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    ASSERT (SELECT nodeport FROM pg_dist_node) = inet_server_port(), 'cannot write in a read-only transaction';
    RETURN NULL;
END $$;
CREATE TRIGGER reach_coordinator AFTER INSERT ON countries EXECUTE FUNCTION reach_coordinator();
"""


class Citus:
    """`nodes` are the coordinator and its standby. The imitation has no `workers`."""

    def __init__(self, session: SessionDirectory, stack: contextlib.ExitStack, is_real: bool):
        self._session, self._stack, self.is_real = session, stack, is_real
        settings: dict[str, Any] = _REAL_SETTINGS if is_real else {"citus.use_secondary_nodes": "never"}
        self.cluster = MovingCluster(session, 1, **settings)
        stack.callback(self.cluster.stop)
        self.nodes = self.cluster.nodes
        self.worker_clusters: list[PostgresCluster] = []
        for _ in range(2 if is_real else 0):
            self.worker_clusters.append(PostgresCluster(session, **settings))
            stack.callback(self.worker_clusters[-1].stop)
        self.workers = [cluster.primary for cluster in self.worker_clusters]

    def add_database(self, dbname: str) -> None:
        """Creates a database with Citus. It has the reference table `countries` and the distributed table `orders`."""
        coordinator = self.nodes[0]
        for server in [coordinator, *self.workers]:
            server.query(f'CREATE DATABASE "{dbname}" OWNER app')
            if self.is_real:
                server.query("CREATE EXTENSION citus", dbname=dbname)
        with coordinator.connect(dbname=dbname) as connection:
            connection.execute("SET ROLE app; CREATE TABLE countries (n int); CREATE TABLE orders (id int PRIMARY KEY, n int); RESET ROLE")
            if not self.is_real:
                connection.execute(_IMITATION)
            connection.execute(f"SELECT citus_set_coordinator_host('{HOST}', {coordinator.port})")
            for worker in self.workers:
                connection.execute(f"SELECT citus_add_node('{HOST}', {worker.port})")
            if self.is_real:
                connection.execute("SELECT create_reference_table('countries'), create_distributed_table('orders', 'id')")
            connection.execute("INSERT INTO orders SELECT generate_series(1, 20), 0")
        self.cluster.await_replay(60)

    def balancer(self, **settings: Any) -> PgBalancer:
        """Starts a pgbalancer in front of the coordinator, and returns when it has checked the servers."""
        settings = {**ADMIN, "failover_confirm_time": 0, **settings}
        balancer = PgBalancer(self._session, self.cluster, **settings)
        self._stack.callback(lambda: print(balancer.log_text()[-5000:]))  # shown if the test has failed
        self._stack.callback(balancer.stop)
        await_condition(lambda: not any("connecting" in state for state in states(balancer)), what="every server was checked")
        return balancer


def coordinators_of(servers: list[PostgresServer], dbname: str) -> set[tuple]:
    """The addresses that these servers have for the coordinator."""
    return {server.query("SELECT nodename, nodeport FROM pg_dist_node WHERE groupid = 0", dbname=dbname)[0] for server in servers}


@contextlib.contextmanager
def running_citus(session: SessionDirectory, any_server: PostgresServer, kind: str) -> Iterator[Citus]:
    """`kind` is "real" or "imitated". The database `shop` has Citus."""
    if kind == "real" and missing_extensions(any_server, ("citus",)):
        pytest.skip("Citus is not installed")
    with contextlib.ExitStack() as stack:
        citus = Citus(session, stack, kind == "real")
        citus.add_database("shop")
        yield citus
