"""After a promotion, Citus has the new primary as its coordinator. Each test also runs on the real Citus, if that is installed."""

import signal
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from support import frontend as fe
from support.citus import coordinators_of, running_citus
from support.failover_steps import await_log
from support.fake_server import ScriptedServer, accept_login, read_message
from support.inspection import ctl
from support.moving_cluster import await_outcome, await_successor, end
from support.postgres import HOST, USERS
from support.raw_client import connected
from support.server_settings import configure_all
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only

WRITE = "INSERT INTO countries VALUES (1)"
only_real = pytest.mark.parametrize("citus", ["real"], indirect=True)


@pytest.fixture(params=["imitated", "real"])
def citus(request, session_directory, cluster):
    with running_citus(session_directory, cluster.primary, request.param) as running:
        yield running


def check(balancer) -> str:
    return balancer.command("check", "--online").stderr


def fail_over(citus, balancer, old: int = 0) -> str:
    await_successor(balancer, 1 - old)
    end(citus.nodes[old], signal.SIGKILL)
    outcome = await_outcome(balancer, "failover")
    assert outcome.startswith("succeeded"), outcome
    return outcome


def test_writes_go_on_after_a_switchover_and_a_failover(citus):
    databases = ["shop", "host=other 'shop'"]
    citus.add_database(databases[1])
    balancer = citus.balancer(switchover_via_sql="on", synchronous_mode="on")
    await_successor(balancer, 1)
    is_over = Event()

    def write() -> int:
        count = 0
        with balancer.connect(dbname="shop") as client:
            while not is_over.wait(0.01) or count == 0:
                count += client.execute(WRITE).rowcount
        return count

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            await_condition(lambda: citus.nodes[0].scalar("SELECT count(*) FROM countries", dbname="shop"), what="the client writes")
            ctl(balancer, "promote", "1")
            outcome = await_outcome(balancer, "switchover")
        finally:
            is_over.set()
        written = writer.result()  # raises the client's error
    assert outcome.startswith("succeeded") and "Citus" not in outcome
    for dbname in databases:
        await_condition(lambda: coordinators_of([citus.nodes[1], *citus.workers], dbname) == {(HOST, citus.nodes[1].port)})

    citus.cluster.await_roles("standby", "primary")
    assert "Citus" not in fail_over(citus, balancer, old=1)
    for dbname in databases:
        balancer.query(WRITE, dbname=dbname)
        await_condition(lambda: coordinators_of([citus.nodes[0], *citus.workers], dbname) == {(HOST, citus.nodes[0].port)})
    for server in [citus.nodes[0], *citus.workers]:
        assert server.scalar("SELECT count(*) FROM countries", dbname="shop") == written + 1
    assert "Citus" not in check(balancer)


def test_a_worker_that_is_down_learns_the_coordinator_later(citus):
    balancer = citus.balancer()
    if citus.is_real:
        citus.workers[1].stop()
    else:
        citus.nodes[0].query("CREATE TABLE stopped_worker ()", dbname="shop")
        citus.cluster.await_replay()
    fail_over(citus, balancer)
    await_log([balancer], "Citus tells its workers later")
    new = {(HOST, citus.nodes[1].port)}
    await_condition(lambda: coordinators_of([citus.nodes[1], *citus.workers[:1]], "shop") == new, 30)
    for worker in citus.workers[1:]:
        worker.start()
    await_condition(lambda: coordinators_of([citus.nodes[1], *citus.workers], "shop") == new, 30)
    balancer.query(WRITE, dbname="shop")


def test_a_lock_does_not_stop_a_failover(citus):
    """A prepared transaction keeps its lock on the promoted standby."""
    balancer = citus.balancer()
    lock = "SET citus.enable_ddl_propagation = off; BEGIN; LOCK pg_dist_node IN EXCLUSIVE MODE; PREPARE TRANSACTION 'locker'"
    citus.nodes[0].query(lock, dbname="shop")
    citus.cluster.await_replay()
    assert "Citus may still have the former coordinator" in fail_over(citus, balancer)
    citus.nodes[1].query("ROLLBACK PREPARED 'locker'", dbname="shop")
    await_condition(lambda: coordinators_of([citus.nodes[1], *citus.workers], "shop") == {(HOST, citus.nodes[1].port)}, 60)


def test_after_another_tools_promotion_missing_rights_are_reported_until_they_are_granted(citus):
    """pgbalancer starts after the promotion, as it does after a crash in the middle of a failover."""
    old, new = citus.nodes
    old.query("CREATE DATABASE closed")
    old.query("REVOKE CONNECT ON DATABASE closed FROM PUBLIC")
    citus.cluster.await_replay()
    end(old)
    new.query("SELECT pg_promote()")
    balancer = citus.balancer(cluster_admin_user="health", cluster_admin_password=USERS["health"])
    remedy = f"SELECT citus_set_coordinator_host('HOST', {new.port})"
    outdated = f'in database "shop", Citus has {HOST}:{old.port} as its coordinator, which is not the primary'
    for words in outdated, remedy, "permission denied for function", 'in database "closed", pgbalancer cannot check':
        await_log([balancer], words)
    said = check(balancer)
    assert outdated in said and remedy in said and 'in database "closed", pgbalancer cannot check' in said

    new.query("SET citus.enable_ddl_propagation = off; ALTER ROLE health SUPERUSER", dbname="shop")
    await_condition(lambda: coordinators_of([new, *citus.workers], "shop") == {(HOST, new.port)}, 60)
    balancer.query(WRITE, dbname="shop")


def test_an_address_that_is_no_node_is_kept(citus):
    balancer = citus.balancer()
    citus.nodes[0].query(f"SELECT citus_set_coordinator_host('{HOST}', {balancer.port})", dbname="shop")
    citus.cluster.await_replay()
    fail_over(citus, balancer)
    await_log([balancer], "which is no node, so pgbalancer never changes it")
    assert coordinators_of([citus.nodes[1], *citus.workers], "shop") == {(HOST, balancer.port)}


def test_the_promotion_of_a_worker_changes_nothing(citus):
    """The worker's copy of pg_dist_node names one of pgbalancer's nodes, and stays as it is nevertheless."""
    citus.nodes[0].query("UPDATE pg_dist_local_group SET groupid = 1", dbname="shop")
    citus.cluster.await_replay()
    balancer = citus.balancer()
    assert "Citus" not in fail_over(citus, balancer) + check(balancer) + balancer.log_text()
    assert coordinators_of([citus.nodes[1]], "shop") == {(HOST, citus.nodes[0].port)}


@only_real
def test_the_workers_learn_the_coordinator_although_they_lack_pgbalancers_role(citus):
    citus.nodes[0].query("CREATE ROLE only_here LOGIN SUPERUSER")  # in a database without Citus
    citus.cluster.await_replay()
    balancer = citus.balancer(cluster_admin_user="only_here")
    fail_over(citus, balancer)
    assert coordinators_of(citus.workers, "shop") == {(HOST, citus.nodes[1].port)}
    assert "tells its workers later" not in balancer.log_text()


@only_real
def test_the_workers_learn_the_coordinator_although_the_extensions_owner_may_not_log_in(citus):
    citus.nodes[0].query("CREATE ROLE retired NOLOGIN SUPERUSER", dbname="shop")
    citus.nodes[0].query("UPDATE pg_extension SET extowner = 'retired'::regrole WHERE extname = 'citus'", dbname="shop")
    citus.cluster.await_replay()
    balancer = citus.balancer()
    fail_over(citus, balancer)
    assert coordinators_of(citus.workers, "shop") == {(HOST, citus.nodes[1].port)}
    assert "tells its workers later" not in balancer.log_text()


@only_real
def test_the_former_coordinators_prepared_transactions_are_ended(citus):
    """Citus's own recovery is off. Its transactions are named citus_GROUP_PID_NUMBER_CONNECTION."""
    configure_all(citus.nodes, **{"citus.recover_2pc_interval": -1})
    servers = [citus.nodes[0], *citus.workers]
    for server in servers:
        server.query("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'citus_0_1_999999_0'", dbname="shop")
    citus.cluster.await_replay()
    fail_over(citus, citus.balancer())
    await_condition(lambda: not any(server.query("SELECT gid FROM pg_prepared_xacts") for server in [citus.nodes[1], *citus.workers]))


@only_real
def test_a_crash_under_load_loses_no_commit_and_no_part_of_one(citus):
    distribute = "SELECT create_distributed_table('accounts', 'id'), create_reference_table('ledger')"
    citus.nodes[0].query(SCHEMA + distribute, dbname="shop", user="app")
    balancer = citus.balancer(synchronous_mode="on")
    with Writers(balancer, "shop", 6) as writers:
        writers.await_done()
        fail_over(citus, balancer)
        writers.await_done()
    await_condition(lambda: not any(server.query("SELECT gid FROM pg_prepared_xacts") for server in [citus.nodes[1], *citus.workers]), 90)
    writers.check_books(citus.nodes[1])


def test_an_error_after_the_commit_record_does_not_look_like_a_rollback(cluster, make_balancer):
    """The script has a coordinator's answer when its postmaster dies while the workers commit."""

    def report(severity: str, text: str, routine: str) -> bytes:
        return fe.message(b"E", f"S{severity}\0V{severity}\0CXX000\0M{text}\0R{routine}\0\0".encode())

    def script(connection, _) -> None:
        accept_login(connection)
        while WRITE.encode() not in read_message(connection)[1]:
            connection.sendall(fe.message(b"C", b"SET\0") + fe.message(b"Z", b"I"))
        connection.sendall(
            report("ERROR", "postmaster was shut down, exiting", "WaitForAllConnections")
            + report("PANIC", "cannot abort transaction 815, it was already committed", "RecordTransactionAbort")
        )

    with ScriptedServer(cluster.primary, script) as server, connected(make_balancer(backends=[(HOST, server.port)])) as client:
        client.send(fe.query(WRITE))
        assert [client.receive().kind for _ in range(2)] == [b"E", b"E"]
        assert client.receive_to_end() == []


@pytest.mark.parametrize("catalog", ["readable", "hidden"])
def test_a_terminated_write_has_an_unknown_outcome(citus, catalog):
    """A worker may have committed the write, whatever becomes of the coordinator's process."""
    balancer, coordinator = citus.balancer(sr_check_period=0), citus.nodes[0]  # a plain server has no replication checks either
    if catalog == "hidden":
        coordinator.query("REVOKE SELECT ON pg_trigger FROM PUBLIC", dbname="shop")
    update = "UPDATE orders SET n = n + 1 WHERE id = 1"
    terminate = f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'active' AND query = '{update}'"

    def has_tried_catalog():
        is_known = balancer.query("EXPLAIN ROUTE TABLE orders", dbname="shop")[0][4] != "catalog unknown"
        return is_known if catalog == "readable" else "pg_trigger" in balancer.log_text()

    await_condition(has_tried_catalog)
    with coordinator.connect(dbname="shop") as blocker, blocker.transaction(), connected(balancer, "shop") as client:
        blocker.execute(update)
        client.send(fe.query(update))
        await_condition(lambda: coordinator.query(terminate))
        assert client.receive().sqlstate == "08007"


def test_without_citus_a_switchover_visits_no_database(moving, guard):
    moving.primary.query("CREATE DATABASE unvisited")
    moving.await_replay()
    moving.nodes[1].set(log_connections="on")
    moving.nodes[1].reload()
    balancer = guard(switchover_via_sql="on")
    ctl(balancer, "promote", "1")
    assert await_outcome(balancer, "switchover").startswith("succeeded")
    log = moving.nodes[1].log_text()
    assert "database=postgres application_name=pgbalancer operation" in log and "database=unvisited" not in log
