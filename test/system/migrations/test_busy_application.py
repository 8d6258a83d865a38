"""Four real drivers read and write through fewer server connections than they have clients, while random migrations run.
Every value and every error must be one that PostgreSQL itself can give. support/busy_application/README.md has the rules.

BUSY_APPLICATION_SEED in the environment makes every test run that seed.
"""

import contextlib
import itertools
import os
from dataclasses import replace

import pytest
from psycopg.rows import dict_row

from support.balancer import DIRECT, Direct, PgBalancer
from support.busy_application import application, schema
from support.busy_application.drivers import DRIVERS, Programs
from support.busy_application.oracle import Oracle
from support.busy_application.plan import plan, steady_plan
from support.busy_application.scenes import Scenes
from support.catalog_queries import reporting_client, route_of
from support.postgres import PostgresCluster
from support.waiting import await_condition

DBNAME = "busy"
SETTINGS = {"num_init_children": 2, "max_pool": 5, "backend_weight0": 0, "sr_check_period": "20ms"}
assert SETTINGS["num_init_children"] * SETTINGS["max_pool"] < application.CLIENTS


@pytest.fixture(scope="module")
def idle_programs():
    """The drivers' programs between two seeds, if the first has left them in order. Starting them costs more than a seed."""
    idle = [Programs()]
    yield idle
    for programs in idle:
        programs.stop()


@pytest.fixture(scope="module")
def late_pair(session_directory):
    """The standby replays late, so that a read which goes there too early is stale."""
    cluster = PostgresCluster(session_directory, standbys=1, recovery_min_apply_delay="15ms")
    cluster.primary.query(f"CREATE DATABASE {DBNAME} OWNER app")
    yield cluster
    cluster.stop()


@pytest.fixture
def make_target(session_directory, late_pair):
    """make_target(**settings) gives pgbalancer, or PostgreSQL in its place, with the application's first schema."""

    @contextlib.contextmanager
    def make(**settings):
        late_pair.primary.query(schema.creation(), dbname=DBNAME, user="app")
        late_pair.await_replay()
        if DIRECT:
            yield Direct(late_pair)
            return
        balancer = PgBalancer(session_directory, late_pair, **SETTINGS | settings)
        try:
            with reporting_client(balancer, DBNAME) as client:
                await_condition(lambda: route_of(client, f"TABLE {schema.ACCOUNT}")[0] == "standby", what="reads reach the standby")
            workers = balancer.worker_pids()
            yield balancer
            assert set(workers) <= set(balancer.worker_pids()), "a worker died"
        finally:
            balancer.stop()
            print(balancer.log_text()[-5000:])  # shown if the test has failed

    return make


@pytest.fixture
def run(idle_programs, late_pair, make_target):
    """run(seed, **settings) runs the application, and returns the oracle for that run and all findings."""

    def run(seed, with_scenes=False, **settings):
        print(f"BUSY_APPLICATION_SEED={seed}")
        with make_target(**settings) as target:
            programs = idle_programs.pop() if idle_programs else Programs()
            planned = plan(seed)
            scenes = Scenes(seed, planned, target, late_pair, DBNAME)
            try:
                with contextlib.closing(scenes.requests()) as later:
                    events = application.run(programs, [target], DBNAME, itertools.chain(planned, later if with_scenes else []))
            except BaseException:
                programs.stop()
                raise
            idle_programs.append(programs)
        oracle = Oracle(events)
        return oracle, oracle.findings() + scenes.findings

    return run


@pytest.fixture
def play(run, late_pair):
    def play(seed):
        seed = int(os.environ.get("BUSY_APPLICATION_SEED", seed))
        # With a small cache, a client often meets a server connection that must prepare its statement again.
        oracle, findings = run(seed, with_scenes=True, prepared_statement_cache_size=3 if seed % 2 else None)
        if findings:
            print(*findings, sep="\n")
            head = f"BUSY_APPLICATION_SEED={seed}: {len(findings)} findings"
            pytest.fail("\n".join([head, *findings[:5], "The migrations:", *oracle.migrations()]), pytrace=False)
        with late_pair.primary.connect(dbname=DBNAME, row_factory=dict_row) as primary:
            for table in schema.TABLES:
                assert primary.execute(f"TABLE {table} ORDER BY id").fetchall() == oracle.last_rows(table)

    return play


@pytest.mark.parametrize("seed", [0, 7])
@pytest.mark.timeout(240)
def test_drivers_get_what_they_would_directly(play, seed):
    play(seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(200))
def test_drivers_get_what_they_would_directly_long(play, seed):
    play(seed)


@pytest.mark.pooler_only
def test_the_drivers_read_on_the_standby_between_writes(idle_programs, make_target):
    """No periodic sample helps. So that only counts matter, the application pauses after a write until it has been replayed."""
    requests = steady_plan(0, 400)

    def selects():
        return int(target.show("POOL_NODES")[1]["select_cnt"])

    def with_pauses():
        for request in requests:
            yield from [None, request, None] if request.workload.written else [request]
            for table in request.workload.written:
                await_condition(lambda: client.rows(f"EXPLAIN ROUTE TABLE {table}")[0][3] == b"standby", interval=0.005)

    with make_target() as target, reporting_client(target, DBNAME) as client:
        target.write_conf(sr_check_period="1h")
        assert target.command("ctl", "reload").returncode == 0
        programs, before = idle_programs.pop() if idle_programs else Programs(), selects()
        try:
            events = application.run(programs, [target], DBNAME, with_pauses())
        finally:
            programs.stop()
        reads = sum(len(request.workload.statements) for request in requests if not request.workload.written)
        assert selects() - before >= 0.9 * reads, target.show("POOL_ROUTES")
    assert Oracle(events).findings() == []


@pytest.mark.pooler_only
def test_the_server_may_be_a_pgbouncer_in_transaction_mode(idle_programs, late_pair, make_bouncer):
    """Only with the driver that prepares nothing, because an old pgbouncer loses prepared statements."""
    late_pair.primary.query(schema.creation(), dbname=DBNAME, user="app")
    pooling = {"pool_mode": "transaction", "default_pool_size": 2}
    behind = make_bouncer(f"{DBNAME} = host={late_pair.primary.host} port={late_pair.primary.port}", oracle=True, **pooling)
    target = make_bouncer(f"{DBNAME} = host={behind.host} port={behind.port}", **pooling)
    (driver,) = (driver for driver in DRIVERS if not driver.prepares)
    requests = [replace(request, driver=driver) for request in plan(7)]
    assert any("orders" in repr(request) for request in requests)
    programs = idle_programs.pop() if idle_programs else Programs()
    try:
        events = application.run(programs, [target], DBNAME, requests)
    finally:
        programs.stop()
    assert Oracle(events).findings() == []


@pytest.mark.long
@pytest.mark.pooler_only
def test_the_oracle_finds_stale_reads(run):
    findings = (finding for seed in range(10) for finding in run(seed, read_your_writes="off")[1])
    assert any("node-postgres" in finding and " returned " in finding for finding in findings)
