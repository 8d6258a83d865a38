"""Reads through a Citus coordinator's standby are right and fresh. Most tests need the real Citus, and are skipped without it."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import psycopg
import pytest

from support import frontend as fe
from support.catalog_queries import reporting_client
from support.citus import running_citus
from support.freshness import SETTINGS, answer_in, await_standby, pause_replay, read
from support.inspection import ctl, remarks
from support.moving_cluster import await_obstacle, await_outcome
from support.postgres import HOST
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SUM = "SELECT sum(n) FROM orders"
WRITE = "UPDATE orders SET n = n + 1"  # adds 20 to the sum
SECONDARY_NODES = "citus.use_secondary_nodes"


@pytest.fixture
def citus(request, session_directory, cluster):
    with running_citus(session_directory, cluster.primary, getattr(request, "param", "real")) as running:
        yield running


def reader_of(balancer, stack):
    """A client whose reads go to the standby."""
    client = stack.enter_context(reporting_client(balancer, "shop"))
    await_standby(client, SUM)
    return client


def assert_fresh(balancer, reader, times: int = 10) -> set[str]:
    """Writes, and reads in another session. Returns the roles of the nodes that served the reads."""
    roles = set()
    with balancer.connect(dbname="shop") as writer:
        for _ in range(times):
            total = sum(n for (n,) in writer.execute(WRITE + " RETURNING n"))
            result = read(reader, fe.query(SUM))
            assert [int(row[0]) for row in result.answer] == [total], result
            roles.add(result.role)
    return roles


def use_secondary_nodes(server, value: str) -> None:
    server.set(**{SECONDARY_NODES: value})
    server.reload()
    await_condition(lambda: server.scalar(f"SHOW {SECONDARY_NODES}", dbname="shop") == value)


@pytest.mark.parametrize("citus", ["imitated", "real"], indirect=True)
def test_a_standby_that_reads_the_workers_standbys_gets_no_reads(citus, stack):
    primary, standby = citus.nodes
    for worker in citus.worker_clusters:
        secondary = worker.add_standby()
        primary.query(f"SELECT citus_add_secondary_node('{HOST}', {secondary.port}, '{HOST}', {worker.primary.port})", dbname="shop")
        pause_replay(secondary)
    balancer = citus.balancer(**SETTINGS)
    reader = reader_of(balancer, stack)
    pooled = "SELECT pid FROM pg_stat_activity WHERE usename = 'app'"
    before = set(standby.query(pooled))

    use_secondary_nodes(standby, "always")
    await_condition(lambda: f"gets no reads: {SECONDARY_NODES} is 'always'" in remarks(balancer), what="the node has a remark")
    await_condition(lambda: read(reader, fe.query(SUM)).role == "primary")
    assert assert_fresh(balancer, reader) == {"primary"}
    assert "reads old data on its workers' standbys, and this node gets no reads" in balancer.command("check", "--online").stderr

    use_secondary_nodes(primary, "always")
    assert "reads old data on its workers' standbys, and refuses writes" in balancer.command("check", "--online").stderr
    assert "gets no reads" in remarks(balancer) and read(reader, fe.query(SUM)).role == "primary"

    for server in citus.nodes:
        use_secondary_nodes(server, "never")
    await_standby(reader, SUM)
    assert_fresh(balancer, reader)
    await_condition(lambda: before.isdisjoint(standby.query(pooled)), what="connections that may have the former value are closed")


@pytest.mark.parametrize("citus", ["imitated"], indirect=True)
def test_a_standby_on_which_citus_would_refuse_writes_is_not_promoted(citus):
    use_secondary_nodes(citus.nodes[1], "always")
    await_obstacle(citus.balancer(failover_require_writable="on"), "Citus would refuse writes")


@pytest.mark.parametrize("citus", ["imitated", "real"], indirect=True)
def test_citus_executes_nothing_locally_on_a_standby_until_it_is_promoted(citus, stack):
    """With local execution, a standby loses the result of a subquery that is joined to a reference table."""
    view = "CREATE VIEW is_off AS SELECT current_setting('citus.enable_local_execution', true) IS NOT DISTINCT FROM 'off'"
    citus.nodes[0].query(view, dbname="shop", user="app")
    balancer = citus.balancer(**SETTINGS, switchover_via_sql="on")
    reader = reader_of(balancer, stack)
    await_standby(reader, "TABLE is_off")
    assert read(reader, fe.query("TABLE is_off"))[:2] == ([[b"t"]], "standby")
    ctl(balancer, "promote", "1")
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    await_condition(lambda: read(reader, fe.query("TABLE is_off FOR UPDATE")).answer == [[b"f"]], what="the primary executes locally")


def test_results_equal_those_of_a_direct_connection(citus, stack):
    primary = citus.nodes[0]
    for holder in "ROLE app", "DATABASE shop":  # so the servers' own values are all that pgbalancer must compare
        with pytest.raises(psycopg.errors.CantChangeRuntimeParam):
            primary.query(f"ALTER {holder} SET {SECONDARY_NODES} = always", dbname="shop")
    touch = "CREATE FUNCTION touch() RETURNS int LANGUAGE sql AS 'UPDATE orders SET n = n WHERE id = 1 RETURNING n'"
    primary.query(touch, dbname="shop", user="app")
    balancer = citus.balancer(**SETTINGS, read_only_function_list="touch")  # so it is the standby that refuses the function
    reader = reader_of(balancer, stack)
    direct = stack.enter_context(connected(primary, "shop"))
    for client in reader, direct:
        client.rows("SET citus.enable_repartition_joins = on")
    reads = {
        SUM: "standby",
        "SELECT n FROM orders WHERE id = 7": "standby",
        "SELECT n FROM countries ORDER BY 1": "standby",
        "SELECT id FROM orders JOIN countries USING (n) ORDER BY 1": "standby",
        "WITH top AS (SELECT id FROM orders ORDER BY n, id LIMIT 3) SELECT n FROM orders JOIN top USING (id) ORDER BY 1": "standby",
        "SELECT 1 / (n - n) FROM orders": "standby",
        "SELECT count(*) FROM orders a JOIN orders b ON a.n = b.n": "standby",
        "SELECT count(*) FROM countries LEFT JOIN orders USING (n)": "standby",
        "SELECT count(*) FROM countries WHERE n IN (SELECT n FROM orders ORDER BY id LIMIT 5)": "standby",
        "SELECT touch()": "primary",
        "SELECT n FROM orders WHERE id = 7 FOR UPDATE": "primary",
    }
    writes = [
        "INSERT INTO countries VALUES (1), (2)",
        "UPDATE orders SET n = id % 3",
        "INSERT INTO orders SELECT id + 100, n FROM orders",
        "BEGIN; DELETE FROM orders WHERE id = 7; UPDATE countries SET n = n - 1; COMMIT",
    ]

    differences = []

    def role_of(sql: str) -> str:
        result, expected = read(reader, fe.query(sql)), answer_in(direct.ask(fe.query(sql)))
        if result.answer != expected:
            differences.append((sql, result, expected))
        return result.role

    for write in writes:
        balancer.query(write, dbname="shop")
        for sql, role in reads.items():
            await_condition(lambda: role_of(sql) == role, 20, f"the {role} serves {sql}")
    assert not differences


def test_reads_are_fresh_when_the_standby_has_missed_a_rebalance(citus, stack):
    """The moved shards stay on their former worker for a while, and get no more writes."""
    balancer = citus.balancer(**SETTINGS)
    reader = reader_of(balancer, stack)
    pause_replay(citus.nodes[1])
    drain = f"SELECT citus_drain_node('{HOST}', {citus.workers[0].port}, shard_transfer_mode => 'block_writes')"
    citus.nodes[0].query(drain, dbname="shop")
    assert assert_fresh(balancer, reader) == {"primary"}
    citus.nodes[1].query("SELECT pg_wal_replay_resume()")
    await_standby(reader, SUM)
    assert_fresh(balancer, reader)


def test_a_migration_and_a_rebalance_under_load(citus, stack):
    balancer = citus.balancer(**SETTINGS)
    reader = reader_of(balancer, stack)
    is_over = Event()

    def load() -> None:
        while not is_over.is_set():
            assert_fresh(balancer, reader, 3)

    steps = [
        "ALTER TABLE orders ADD COLUMN note text DEFAULT 'none'",
        "CREATE INDEX CONCURRENTLY by_n ON orders (n)",
        "ALTER TABLE orders ALTER COLUMN note TYPE varchar(20)",
        f"SELECT citus_drain_node('{HOST}', {citus.workers[0].port})",
        f"SELECT citus_set_node_property('{HOST}', {citus.workers[0].port}, 'shouldhaveshards', true)",
        "SELECT rebalance_table_shards()",
        "ALTER TABLE orders DROP COLUMN note",
    ]
    with ThreadPoolExecutor() as pool:
        clients = pool.submit(load)
        try:
            for step in steps:
                balancer.query(step, dbname="shop", user="postgres")
        finally:
            is_over.set()
        clients.result()
    places = "SELECT count(DISTINCT nodeport) FROM citus_shards WHERE table_name = 'orders'::regclass"
    assert citus.nodes[0].scalar(places, dbname="shop") == 2
    await_standby(reader, SUM)
    assert_fresh(balancer, reader)
