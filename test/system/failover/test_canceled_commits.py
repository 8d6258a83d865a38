"""A cancel request must not make a commit succeed that no standby has."""

import math
from functools import partial

import pytest

from support import frontend as fe
from support import processes
from support.balancer import DEFAULT_FAILOVER
from support.canceling_writers import CancelingWriters
from support.cancels import count_canceled
from support.inspection import ctl
from support.moving_cluster import MovingCluster, await_outcome, recovery, worker_process
from support.raw_client import cancel, connected
from support.server_settings import configure
from support.speed_limits import ALONE
from support.synchronous_mode import await_holders, await_waiting_commit, crash_with_paused_replication
from support.waiting import PATIENCE, await_condition

pytestmark = pytest.mark.pooler_only

INSERT = "INSERT INTO written VALUES (1)"
WRITES = {
    "query": [fe.query(INSERT)],
    "block": [fe.query(f"BEGIN; {INSERT}"), fe.query("COMMIT")],
    "batch": [fe.parse("", INSERT) + fe.bind() + fe.execute() + fe.sync()],
    "after a rollback": [fe.query(f"BEGIN; ROLLBACK; {INSERT}")],
}
each_write = pytest.mark.parametrize("write", WRITES.values(), ids=WRITES.keys())


@pytest.fixture
def moving(session_directory):
    cluster = MovingCluster(session_directory, standbys=1, wal_keep_size="128MB")
    cluster.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture
def balancer(guard):
    """In strict mode, so that a commit waits for as long as the test likes."""
    made = guard(synchronous_mode="strict", failover_require_writable="off")
    await_holders(made, 1)
    return made


def paused_replication(moving):
    return processes.stopped(worker_process(moving.nodes[1], "walreceiver"))


def start_commit(moving, session, write) -> None:
    for request in write[:-1]:
        session.ask(request)
    session.send(write[-1])
    await_waiting_commit(moving.primary)


def cancel_at_the_server(moving) -> None:
    """Has the effect of a request that arrives just as the wait begins."""
    moving.primary.query("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
    await_condition(lambda: moving.primary.query("TABLE written"), what="the commit is visible")


def errors(answer) -> list[str]:
    return [message.sqlstate for message in answer if message.kind in (b"E", b"N")]


@each_write
@pytest.mark.parametrize("whose_list", ["pgbalancer's", "the operator's"])
def test_a_waiting_commit_is_not_canceled_but_a_running_statement_is(moving, guard, write, whose_list):
    if whose_list == "the operator's":
        configure(moving.primary, "synchronous_standby_names", "server1")
    balancer = guard(synchronous_mode="strict" if whose_list == "pgbalancer's" else None, backend_application_name1="server1")
    await_holders(balancer, 1)
    with connected(balancer) as session, connected(balancer) as other:
        with paused_replication(moving):
            start_commit(moving, session, write)
            cancel(balancer, session.key)
            assert count_canceled(balancer, other) == 1
            assert moving.primary.query("TABLE written") == []
        assert errors(session.receive_ready()) == []
        assert session.value("SELECT count(*) FROM written") == "1"


def test_a_request_that_was_put_off_cancels_the_work_after_the_commit(moving, balancer):
    with connected(balancer) as session:
        with paused_replication(moving):
            start_commit(moving, session, [fe.query(f"BEGIN; {INSERT}; COMMIT; SELECT pg_sleep(60)")])
            cancel(balancer, session.key)
        assert errors(session.receive_ready()) == ["57014"]


@each_write
def test_success_is_withheld_until_the_standby_has_the_commit(moving, balancer, write):
    with connected(balancer) as session:
        with paused_replication(moving):
            start_commit(moving, session, write)
            cancel_at_the_server(moving)
            while not session.is_silent(0.3):
                message = session.receive()
                assert message.kind != b"Z" and not message.payload.startswith(b"COMMIT")
        assert errors(session.receive_ready()) == []
        assert session.value("SELECT count(*) FROM written") == "1"


@each_write
def test_the_outcome_is_unknown_if_the_primary_is_lost_first(moving, balancer, write):
    with connected(balancer) as session, processes.stopped(worker_process(moving.primary, "walsender")):
        start_commit(moving, session, write)
        cancel_at_the_server(moving)
        moving.primary.kill()
        assert errors(session.receive_until(b"E"))[-1] in ("08007", "57P01" if write is WRITES["after a rollback"] else "")
    assert await_outcome(balancer, "failover").startswith("succeeded")
    assert moving.nodes[1].query("TABLE written") == []


def test_without_pg_monitor_the_outcome_is_unknown_at_once(moving, balancer):
    moving.primary.query("REVOKE pg_monitor FROM health")
    with connected(balancer) as session, paused_replication(moving):
        start_commit(moving, session, WRITES["query"])
        cancel(balancer, session.key)
        assert errors(session.receive_ready()) == ["08007"]


def test_no_commit_succeeds_alone_when_the_request_hits_it_in_silence(moving, balancer):
    """A deferred trigger survives the request, so the commit follows it. The server's warning is turned off."""
    moving.primary.query("""
        CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
        BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON written INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()""")
    with connected(balancer) as session:
        session.query("SET client_min_messages = error")
        with paused_replication(moving):
            session.send(fe.query(INSERT))
            await_condition(lambda: moving.primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
            cancel(balancer, session.key)
            # The postmaster signals the process and then its group. A late second signal already ends the commit's wait.
            await_condition(lambda: moving.primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' UNION TABLE written"))
            cancel_at_the_server(moving)
            while not session.is_silent(0.3):
                assert session.receive().kind != b"Z"
        assert errors(session.receive_ready()) == []


@pytest.mark.parametrize("rounds, limit", [(1, math.inf), pytest.param(30, 4 * PATIENCE, marks=[*ALONE, pytest.mark.timeout(1800)])],
                         ids=["1", "30"])
def test_writers_that_cancel_lose_nothing_in_failovers_with_paused_replication(moving, guard, rounds, limit):
    balancer = guard(**DEFAULT_FAILOVER | recovery(moving), failover_confirm_time=None)
    with CancelingWriters(partial(balancer.connect, dbname="postgres")) as writers:
        for number in range(rounds):
            old, new = number % 2, 1 - number % 2
            await_holders(balancer, new)
            writers.await_commits()
            crashed = crash_with_paused_replication(moving.nodes[old])
            assert await_outcome(balancer, "failover", number + 1).startswith("succeeded")
            writers.check(crashed, lambda: moving.nodes[new].scalar("SELECT array_agg(n) FROM written"))
            if number + 1 < rounds:
                ctl(balancer, "recover", str(old), "--wait", "120")
    print(writers.figures())
    assert writers.longest_gap() <= limit
