"""What delays a primary's shutdown does not hold clients in a switchover or a restart, and nothing is lost."""

import contextlib
import struct
import threading

import pytest

from support import frontend, processes
from support.moving_cluster import (
    MovingCluster,
    await_outcome,
    await_writes,
    data_directories,
    held_ms,
    installed,
    primary_of,
    restarting,
    sample,
    worker_process,
    writes,
)
from support.raw_client import ConnectionClosed, RawClient
from support.server_settings import configure
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

WAITING = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"
SWITCHOVERS = ["by command", *(pytest.param(means, marks=pytest.mark.long) for means in ("installed", "over SQL"))]

brief = speed_limit(5, loaded=30)  # every obstacle here lasts a minute or more


@pytest.fixture
def moving(session_directory):
    cluster = MovingCluster(session_directory, archive_mode="on")
    cluster.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


def settings_for(operation: str, cluster) -> dict:
    if operation == "over SQL":
        return {"switchover_via_sql": "on"}
    if operation == "installed":
        return {"demote_command": installed("demote_command")} | data_directories(cluster)
    return {"demote_command": f"{sample('demote_command')} %a %h %D"} | data_directories(cluster) | restarting(cluster)


def begin(balancer, operation: str, *options: str) -> str:
    """Returns the operation's name in the log."""
    words = ["restart", "0"] if operation == "restart" else ["promote", "1"]
    done = balancer.command("ctl", *words, *options)
    assert done.returncode == 0, done.stderr
    return "restart" if operation == "restart" else "switchover"


def assert_brief(balancer, kind: str, limit: float, number: int = 1) -> None:
    outcome = await_outcome(balancer, kind, number, deadline=40)
    assert outcome.startswith("succeeded") and held_ms(outcome) < 1000 * limit, outcome
    assert "is not streaming" not in outcome


def finish_segments(server, count: int) -> None:
    for _ in range(count):
        server.query("INSERT INTO written VALUES (0)")
        server.query("SELECT pg_switch_wal()")


@contextlib.contextmanager
def late_consumer(server, slot: str):
    """Answers every message, never confirms a position, and connects again at once. Yields the changes it has got."""
    changes, over = set(), threading.Event()
    reply = b"r" + struct.pack("!QQQQB", 1, 1, 1, 0, 0)

    def consume():
        with RawClient(server, timeout=90) as client:
            client.send(frontend.startup({"user": "postgres", "database": "postgres", "replication": "database"}))
            client.send(frontend.query(f"START_REPLICATION SLOT {slot} LOGICAL 0/0"))
            while not over.is_set():
                message = client.receive()
                if message.kind == b"E":
                    return
                if message.kind == b"d":
                    if message.payload[:1] == b"w":
                        changes.add(message.payload[25:])
                    client.send(b"d" + struct.pack("!I", 4 + len(reply)) + reply)

    def run():
        while not over.wait(0.002):
            with contextlib.suppress(OSError, ConnectionClosed):
                consume()

    threading.Thread(target=run, daemon=True).start()
    try:
        yield changes
    finally:
        over.set()


@contextlib.contextmanager
def unread_base_backup(server):
    with RawClient(server, receive_buffer=4096) as client:
        client.send(frontend.startup({"user": "postgres", "replication": "true"}))
        newer = int(server.scalar("SHOW server_version_num")) >= 150000
        client.send(frontend.query("BASE_BACKUP (CHECKPOINT 'fast')" if newer else "BASE_BACKUP FAST"))
        await_condition(lambda: server.query("SELECT 1 FROM pg_stat_replication WHERE state = 'backup'"))
        yield


@pytest.mark.parametrize("operation", [*SWITCHOVERS, "restart"])
@brief
def test_wal_receivers_that_do_not_confirm_do_not_delay_the_operation(moving, guard, operation, limit):
    """A logical consumer, a standby whose receiver is stopped, and a base backup that is not read."""
    primary = moving.primary
    primary.query("SELECT pg_create_logical_replication_slot('late', 'test_decoding')")
    balancer = guard(**settings_for(operation, moving))
    with late_consumer(primary, "late") as changes, unread_base_backup(primary):
        with processes.stopped(worker_process(moving.nodes[2], "walreceiver")):
            balancer.query("INSERT INTO written VALUES (7)", dbname="postgres")
            await_condition(lambda: any(b"n[integer]:7" in change for change in list(changes)))
            kind = begin(balancer, operation, *[] if operation == "restart" else ["--yes"])
            await_condition(lambda: primary.log_text().count("database system is shut down"), 30)
        assert_brief(balancer, kind, limit)
    assert writes(balancer)
    assert moving.await_same_rows("written", 20) == 2


@pytest.mark.parametrize("operation", SWITCHOVERS)
@brief
def test_a_switchover_waits_for_the_archiver_while_clients_work(moving, guard, session_directory, operation, limit):
    archive = session_directory.make("archive", for_server=True)
    first, last = archive / "first", archive / "last"
    gate = f"until [ -e {last} ] || {{ [ -e {first} ] && ! grep -q ^stopping postmaster.pid; }}; do sleep 0.05; done"
    configure(moving.primary, "archive_command", f"{gate}; cp %p {archive}")
    finish_segments(moving.primary, 8)
    balancer = guard(**settings_for(operation, moving))
    begin(balancer, operation)
    await_condition(lambda: "waiting for the archiver of node 0" in balancer.log_text(), 20)
    assert writes(balancer)
    first.touch()
    await_condition(lambda: primary_of(balancer) == 1, 30, "the promotion does not wait for the last segment")
    await_writes(balancer)
    last.touch()
    assert_brief(balancer, "switchover", limit)
    numbers = sorted(int(path.name[-8:], 16) for path in archive.glob("00000001*"))
    assert len(numbers) >= 10 and numbers == list(range(1, len(numbers) + 1))
    assert not list((moving.primary.data / "pg_wal" / "archive_status").glob("00000001*.ready"))
    assert moving.await_same_rows("written") == 10


@pytest.mark.long
@pytest.mark.parametrize(
    "command, words",
    [
        ("false", "keeps failing"),
        ("sleep 2; false", "keeps failing"),  # fails fewer than three times within failover_command_timeout
        ("sleep 100", "did not archive a segment"),
    ],
)
@brief
def test_a_switchover_that_would_leave_a_gap_in_the_archive_takes_force(moving, guard, command, words, limit):
    configure(moving.primary, "archive_command", command)
    balancer = guard(**settings_for("by command", moving), failover_command_timeout="5s")
    begin(balancer, "by command")
    outcome = await_outcome(balancer, "switchover")
    assert outcome.startswith("failed") and words in outcome and held_ms(outcome) == 0, outcome
    assert primary_of(balancer) == 0
    begin(balancer, "by command", "--force")
    await_condition(lambda: primary_of(balancer) == 1, 30)
    await_writes(balancer)
    if command == "false":
        assert_brief(balancer, "switchover", limit, 2)


@brief
def test_a_restart_leaves_the_archivers_backlog_for_later(moving, guard, session_directory, limit):
    archive, primary = session_directory.make("archive", for_server=True), moving.primary
    slow = f"{archive}/slow"
    command = f"while grep -q ^stopping postmaster.pid; do sleep 0.05; done; [ ! -e {slow} ] || sleep 1; cp %p {archive}"
    (archive / "slow").touch()
    configure(primary, "archive_command", command)
    finish_segments(primary, 8)
    balancer = guard(**settings_for("restart", moving))
    assert_brief(balancer, begin(balancer, "restart"), limit)
    (archive / "slow").unlink()
    assert primary.scalar("SHOW archive_command") == command
    await_condition(lambda: primary.scalar(WAITING) == 0, 20)
    assert len(list(archive.glob("00000001*"))) >= 9


@pytest.mark.long
def test_a_server_whose_archiver_hangs_is_not_restarted(moving, guard):
    configure(moving.primary, "archive_command", "sleep 100")
    balancer = guard(**settings_for("restart", moving), failover_command_timeout="2s")
    outcome = await_outcome(balancer, begin(balancer, "restart"))
    assert "hangs in archive_command" in outcome and held_ms(outcome) == 0, outcome
    await_condition(lambda: moving.primary.scalar("SHOW archive_command") == "sleep 100")


@pytest.mark.parametrize("catalog", ["pg_depend", pytest.param("pg_policy", marks=pytest.mark.long)])
@brief
def test_a_blocked_query_of_the_pool_is_no_open_transaction(moving, guard, catalog, limit):
    """The catalog query reads both catalogs, the check the second. Each gives up at the lock, and is repeated."""
    primary = moving.primary
    primary.query("CREATE DATABASE shop OWNER app")
    primary.query("CREATE TABLE orders (n int)", dbname="shop", user="app")
    balancer = guard(switchover_via_sql="on", num_init_children=1)
    with contextlib.closing(primary.connect(dbname="shop")) as holder, contextlib.ExitStack() as stack:
        holder.execute(f"BEGIN; LOCK {catalog}")
        client = stack.enter_context(balancer.connect(dbname="shop"))
        await_condition(lambda: client.execute("SELECT 1") and "due to lock timeout" in primary.log_text(), 20)
        assert_brief(balancer, begin(balancer, "over SQL"), limit)
        client.execute("INSERT INTO orders VALUES (1)")
