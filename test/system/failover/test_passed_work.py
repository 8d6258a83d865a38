"""Work that has passed a switchover's hold gets the whole switchover_drain_timeout, also beside an older transaction."""

import contextlib

import pytest

from support import frontend, processes
from support.moving_cluster import await_outcome, restarting
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SETTINGS = {"switchover_via_sql": "on", "switchover_drain_timeout": "4s", "log_min_messages": "info"}
WRITE = "INSERT INTO written VALUES (1)"


def begin_switchover(balancer, *options: str) -> None:
    await_condition(lambda: balancer.command("ctl", "promote", "1", *options).returncode == 0, 20, "the switchover begins")
    await_condition(lambda: "waiting for old transactions" in balancer.log_text())


def pass_the_hold(balancer, pausing, slow) -> None:
    """`pausing` has a transaction open. The statement of `slow` lasts less than the timeout, but ends after the hold has lasted so long."""
    await_condition(lambda: "waiting for transactions to end" in balancer.log_text())
    pausing.rows("SELECT pg_sleep(1.2)")
    slow.send(frontend.query(f"{WRITE}; SELECT pg_sleep(3.2)"))
    assert slow.is_silent(0.4)


def errors_of(client) -> list:
    return [message for message in client.receive_ready() if message.kind == b"E"]


def test_terminate_ends_only_the_transaction_that_has_outlasted_the_timeout(moving, guard):
    balancer = guard(**restarting(moving) | SETTINGS)
    with connected(balancer) as old, connected(balancer) as pausing, connected(balancer, timeout=60) as slow:
        old.rows(f"BEGIN; {WRITE}")
        begin_switchover(balancer, "--terminate")
        pausing.rows(f"BEGIN; {WRITE}")
        old.rows("COMMIT")
        pass_the_hold(balancer, pausing, slow)
        assert not errors_of(slow)
        outcome = await_outcome(balancer, "switchover")
    assert outcome.startswith("succeeded") and "1 transaction was ended" in outcome, outcome


def test_a_direct_client_on_the_machine_of_a_member_does_not_shorten_the_timeout(moving, guards):
    balancer = guards(2, **restarting(moving) | SETTINGS)[0]
    with contextlib.closing(moving.primary.connect()) as direct, connected(balancer) as pausing, connected(balancer, timeout=60) as slow:
        direct.execute("BEGIN")
        begin_switchover(balancer)
        direct.execute("SELECT pg_sleep(2)")  # nothing passes for a transaction that is as old as the timeout
        pausing.rows(f"BEGIN; {WRITE}")
        pass_the_hold(balancer, pausing, slow)
        pausing.rows("COMMIT")
        assert not errors_of(slow)
        outcome = await_outcome(balancer, "switchover")
    assert outcome.startswith("succeeded"), outcome


def test_an_open_transaction_with_partly_flushed_wal_does_not_delay_a_switchover(moving, guards):
    """The WAL writer flushes only whole pages, and a standby cannot replay the record that continues on the next page."""
    balancer = guards(2, **restarting(moving) | SETTINGS | {"switchover_drain_timeout": "1min"})[0]
    flushed = "SELECT pg_current_wal_flush_lsn() - '0/0'"
    (background_writer,) = moving.primary.query("SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")[0]
    with connected(moving.primary) as old, connected(balancer) as writer:  # the end of a session's transaction would cause a flush
        with processes.stopped(background_writer):  # it would flush the rest within 15 s
            old.rows("BEGIN")
            begin_switchover(balancer)
            before = moving.primary.scalar(flushed)
            writer.rows("BEGIN; SELECT pg_logical_emit_message(true, 'filler', repeat('x', 30000))")
            await_condition(lambda: moving.primary.scalar(flushed) > before + 16384)
            old.rows("ROLLBACK")
            await_condition(lambda: "waiting for transactions to end" in balancer.log_text())
        writer.rows("COMMIT")
    assert await_outcome(balancer, "switchover").startswith("succeeded")
