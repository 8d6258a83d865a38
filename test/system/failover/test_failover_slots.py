"""Logical consumers of failover slots go on when the primary changes, and are never ahead of a standby that may be promoted."""

import re
import signal

import pytest

from support import processes
from support.examples import code_blocks, translated
from support.moving_cluster import (
    await_outcome,
    await_successor,
    await_writes,
    cascade,
    end,
    forecast,
    recovery,
    slots,
    status_of,
    use_slots,
    worker_process,
)
from support.paths import ROOT, postgres_program
from support.postgres import PostgresCluster
from support.server_settings import configure, configure_all
from support.synchronous_mode import await_health, await_holders
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.since_postgres(17)]

RECIPE = code_blocks((ROOT / "doc/RECIPES.md").read_text())["Keep a logical consumer through a failover"]
SERVER_SETTINGS, BALANCER_SETTING, SUBSCRIPTION, COPIES = RECIPE
USE_SLOTS = dict([BALANCER_SETTING.strip().split(" = ")])
CREATE_SLOT = "SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)"


def prepare(servers) -> None:
    for server in servers:
        for statement in SERVER_SETTINGS.splitlines():
            server.query(statement)


def two_servers(moving) -> dict:
    """Stops the third server, and returns the settings for a pgbalancer that does not know it."""
    end(moving.nodes[2])
    return {"backend_hostname2": None, "backend_port2": None, "backend_data_directory2": None}


def await_list(server, *names) -> None:
    """A number stands for that node's slot."""
    expected = ",".join(name if isinstance(name, str) else f"pgbalancer_node_{name}" for name in names)

    def reached():
        assert server.scalar("SHOW synchronized_standby_slots") == expected
        return True

    await_condition(reached, 40, "synchronized_standby_slots")


def await_remark(balancer, words: str) -> None:
    await_condition(lambda: any(words in remark for remark in forecast(balancer)["remarks"]), 30, f"the forecast says: {words}")


def await_copies(standbys, count: int) -> None:
    def usable():
        for standby in standbys:
            standby.query("SELECT pg_reload_conf()")  # the slot sync worker sleeps for up to 30 s
            assert len(standby.query(COPIES)) == count
        return True

    await_condition(usable, 90, "the standbys have copied the slots")


def switch_to(balancer, node: int, number: int = 1) -> None:
    await_condition(lambda: balancer.command("ctl", "promote", str(node)).returncode == 0, 20, "the switchover begins")
    outcome = await_outcome(balancer, "switchover", number)
    assert outcome.startswith("succeeded") and "would be missing" not in outcome


class Consumer:
    """Streams the slot `changes` through pgbalancer, and reconnects after an error."""

    def __init__(self, balancer):
        self._balancer, self._process = balancer, None
        self._path = balancer.directory / "changes"
        self._path.touch()
        self.rows()

    def rows(self) -> set[int]:
        if self._process is None or self._process.poll() is not None:
            conninfo = self._balancer.conninfo(user="postgres", dbname="postgres")
            options = ["--slot=changes", "--start", "--no-loop", "--status-interval=1", "--fsync-interval=1", "--file", self._path]
            self._process = processes.spawn([postgres_program("pg_recvlogical"), "-d", conninfo, *options])
        return {int(n) for n in re.findall(r"INSERT: n\[integer\]:(\d+)\n", self._path.read_text())}

    def await_row(self, number: int) -> None:
        await_condition(lambda: number in self.rows(), 40, f"the consumer has row {number}")

    def stop(self) -> None:
        processes.stop(self._process, signal.SIGKILL)


@pytest.fixture
def consume():
    made = []
    yield lambda balancer: made.append(Consumer(balancer)) or made[-1]
    for consumer in made:
        consumer.stop()


@pytest.fixture
def subscriber(session_directory):
    cluster = PostgresCluster(session_directory, wal_retrieve_retry_interval="200ms", wal_receiver_status_interval="1s")
    cluster.primary.query("CREATE TABLE written (n int)")
    yield cluster.primary
    cluster.stop()


def insert(balancer, number: int) -> None:
    balancer.query("INSERT INTO written VALUES (%s)", [number], dbname="postgres")


@pytest.mark.long
@pytest.mark.parametrize("count, balancers", [(2, 1), (3, 3)])
def test_the_recipe_keeps_every_change_through_switchovers_and_a_failover(moving, guards, consume, subscriber, count, balancers):
    servers = moving.nodes[:count]
    prepare(servers)
    settings = USE_SLOTS | recovery(moving) | (two_servers(moving) if count == 2 else {})
    balancer = guards(balancers, switchover_via_sql="on", **settings)[0]
    moving.primary.query("CREATE PUBLICATION orders FOR TABLE written")
    moving.primary.query(CREATE_SLOT)
    names = {"pool.example.com": balancer.host, "9999": str(balancer.port), "DATABASE": "postgres", "USER": "postgres"}
    subscriber.query(translated(SUBSCRIPTION, names))
    consumer = consume(balancer)
    written = []

    def write() -> None:
        for number in range(len(written) + 10, len(written) + 30):
            insert(balancer, number)
            written.append(number)

    def await_consumers(primary: int, standbys: list[int]) -> None:
        write()
        consumer.await_row(written[-1])
        assert consumer.rows() - {1} == set(written)
        copied = "SELECT array_agg(n ORDER BY n) FROM written WHERE n > 1"
        await_condition(lambda: subscriber.scalar(copied) == written, 40, "the subscriber has every row once")
        await_list(servers[primary], *standbys)

    third = list(range(2, count))
    await_consumers(0, [1, *third])
    await_copies(servers[1:], 2)
    await_condition(lambda: "logical" not in balancer.command("ctl", "forecast").stdout, 30, "the forecast has no warning")
    for number, (new, old) in enumerate([(1, 0), (0, 1)], 1):
        write()
        switch_to(balancer, new, number)  # the way back must itself wait for the former primary's new copies
        await_consumers(new, [old, *third])
    await_copies(servers[1:], 2)
    await_health(balancer, "ok")

    await_successor(balancer, 1)
    consumer.stop()  # it finds these rows on the new primary
    write()
    moving.await_same_rows("written")
    end(servers[0], signal.SIGKILL)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    new = next(node for node in range(1, count) if not servers[node].scalar("SELECT pg_is_in_recovery()"))
    others = [node for node in range(1, count) if node != new]
    await_consumers(new, others)
    assert balancer.command("ctl", "recover", "0").returncode == 0
    assert await_outcome(balancer, "recovery").startswith("succeeded")
    await_consumers(new, [0, *others])
    await_copies([servers[node] for node in [0, *others]], 2)


def test_a_consumer_goes_on_after_a_switchover_although_the_list_named_the_operators_slots(moving, guard, consume):
    use_slots(moving)
    configure_all(moving.nodes, synchronized_standby_slots="slot1, slot2")
    prepare(moving.nodes)
    moving.primary.query(CREATE_SLOT)
    balancer = guard(switchover_via_sql="on", **USE_SLOTS)
    consumer = consume(balancer)
    await_list(moving.nodes[1], 0, 2)
    await_copies(moving.standbys, 1)
    switch_to(balancer, 1)
    insert(balancer, 2)
    consumer.await_row(2)
    await_list(moving.nodes[1], 0, "slot2")


@pytest.mark.long
def test_a_consumer_waits_only_for_standbys_that_may_be_promoted(moving, guard, consume):
    primary, first, second = moving.nodes
    prepare(moving.nodes)
    balancer = guard(recovery_command="sleep 600", **USE_SLOTS)
    await_condition(lambda: sum(slots(primary).values()) == 2, 40, "the standbys use their slots")
    assert "synchronized_standby_slots" not in balancer.log_text() and "dbname" not in balancer.log_text()
    primary.query(CREATE_SLOT)
    consumer = consume(balancer)
    await_list(primary, 1, 2)
    await_copies(moving.standbys, 1)

    with processes.stopped(worker_process(second, "walreceiver")):
        insert(balancer, 2)
        waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'WaitForStandbyConfirmation'"
        await_condition(lambda: primary.query(waits), what="the consumer's WAL sender waits")
        assert 2 not in consumer.rows()
        assert balancer.command("ctl", "detach", "2").returncode == 0
        consumer.await_row(2)
    assert balancer.command("ctl", "attach", "2").returncode == 0
    await_list(primary, 1, 2)
    assert balancer.command("ctl", "recover", "2", "--force").returncode == 0
    await_list(primary, 1)
    assert balancer.command("ctl", "cancel").returncode == 0
    await_list(primary, 1, 2)
    cascade(moving, 2, 1)
    await_list(primary, 1)

    balancer.stop()
    first.stop()
    balancer.start()
    insert(balancer, 3)
    consumer.await_row(3)
    first.start()
    await_list(primary, 1)
    balancer.write_conf(use_slots="off")
    balancer.reload()
    for server in moving.nodes:
        await_list(server)


@pytest.mark.long
def test_a_consumer_waits_for_the_standby_that_commits_wait_for(moving, guard, consume):
    primary, standby = moving.nodes[:2]
    prepare([primary, standby])
    primary.query(CREATE_SLOT)
    balancer = guard(synchronous_mode="strict", **USE_SLOTS | two_servers(moving))
    consumer = consume(balancer)
    await_holders(balancer, 1)
    await_list(primary, 1)
    standby.stop()
    await_condition(lambda: status_of(balancer, 1) == "down")
    configure(primary, "synchronized_standby_slots", "pgbalancer_node_1,pgbalancer_node_9")  # shows when a round has run
    await_list(primary, 1)
    primary.query("SET synchronous_commit = local; INSERT INTO written VALUES (2)")
    balancer.write_conf(synchronous_mode="off")
    balancer.reload()
    consumer.await_row(2)


@pytest.mark.long
def test_a_former_primary_that_becomes_a_standby_by_itself_copies_the_slot(moving, guard, consume):
    old, new = moving.nodes[:2]
    prepare([old, new])
    old.query(CREATE_SLOT)
    balancer = guard(**USE_SLOTS | two_servers(moving))
    consumer = consume(balancer)
    await_copies([new], 1)
    await_successor(balancer, 1)
    consumer.stop()
    old.stop()
    await_writes(balancer)
    (old.data / "standby.signal").touch()
    old.set(primary_conninfo=f"host={new.host} port={new.port} user=postgres application_name=server0")
    old.start()
    await_remark(balancer, "these logical replication slots would be missing: changes")
    consumer.await_row(1)
    await_copies([old], 1)


@pytest.mark.parametrize("settings", [{}, pytest.param(USE_SLOTS, marks=pytest.mark.long)], ids=["no use_slots", "no ALTER SYSTEM"])
def test_a_list_that_pgbalancer_does_not_maintain_is_reported(moving, guard, settings):
    primary = moving.primary
    use_slots(moving)
    prepare(moving.nodes)
    configure_all([primary], synchronized_standby_slots="slot1, gone", allow_alter_system="off" if settings else "on")
    primary.query("SELECT pg_create_physical_replication_slot('idle')")
    primary.query(CREATE_SLOT)
    balancer = guard(**settings)
    await_health(balancer, "degraded", "synchronized_standby_slots names slots that are missing or not in use: gone")
    if not settings:  # with use_slots, the standbys begin to copy the slot
        await_remark(balancer, "these logical replication slots would be missing: changes")
    configure_all([primary], synchronized_standby_slots="idle")
    balancer.reload()
    await_health(balancer, "degraded", "not in use: idle")
    configure_all([primary], synchronized_standby_slots="")
    balancer.reload()
    await_health(balancer, "ok")
    await_remark(balancer, "logical consumers could miss changes")
    assert "use_slots:" not in balancer.log_text() and primary.scalar("SHOW synchronized_standby_slots") == ""
