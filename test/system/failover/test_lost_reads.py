"""A transaction whose BEGIN is still deferred fails if a failover may have lost what it has read. Otherwise it goes on."""

import signal

import pytest

from support import frontend, processes
from support.freshness import answer_in, await_standby
from support.moving_cluster import await_outcome, await_writes, data_directories, installed, primary_of, restarting
from support.raw_client import connected
from support.upgrades import upgrade
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

SETTINGS = {"backend_weight0": 0, "sr_check_period": "20ms", "num_init_children": 1}
READ = "SELECT count(*) FROM written"
WRITE = "INSERT INTO written VALUES (2)"


def reporting(stack, balancer):
    client = stack.enter_context(connected(balancer, options="-c pgbalancer.report_route=on", timeout=60))
    await_standby(client, READ)
    return client


def read_in_transaction(client, node: int, count: int, *before: str):
    """Reads on that node, without opening the transaction there."""
    for sql in "BEGIN", *before:
        client.rows(sql)
    assert client.value(f"/*+ pgbalancer: node={node} */ {READ}" if node else READ) == str(count)
    assert client.parameters["pgbalancer.route_reason"] == ("hint" if node else "read your writes: written")
    return client


def stop_sending(stack, primary, *standbys: str) -> None:
    """These standbys receive nothing more from the primary, which must be killed."""
    for (pid,) in primary.query("SELECT pid FROM pg_stat_replication WHERE application_name = ANY (%s)", [list(standbys)]):
        processes.send_signal(pid, signal.SIGSTOP)
        stack.callback(processes.send_signal, pid, signal.SIGKILL)


def outcome(messages) -> tuple:
    return answer_in(messages), messages[-1].status


def test_a_transaction_that_has_read_a_lost_commit_fails(moving, guard, stack):
    balancer = guard(**SETTINGS)
    writer, waiting, idle, committing, nested, upgraded, unread = (reporting(stack, balancer) for _ in range(7))
    stop_sending(stack, moving.primary, "server1", "server2")
    writer.rows("INSERT INTO written VALUES (1)")
    for client in waiting, idle, committing, upgraded:
        read_in_transaction(client, 0, 1)
    read_in_transaction(nested, 0, 1, "SAVEPOINT s", "SET LOCAL application_name = 'inner'")
    unread.rows("BEGIN")
    moving.primary.kill()
    await_condition(lambda: primary_of(balancer) != 0, what="the loss is noticed")
    waiting.send(frontend.extended(WRITE), frontend.sync())
    assert outcome(waiting.receive_ready()) == (["40001"], "E")
    await_outcome(balancer, "failover")
    assert outcome(idle.query(READ)) == (["40001"], "E")
    assert outcome(idle.query(WRITE)) == (["25P02"], "E")
    assert outcome(committing.query("COMMIT")) == (["40001"], "I")
    for _ in range(2):
        assert outcome(nested.query("ROLLBACK TO s")) == (["40001"], "E")
    for client in waiting, idle, nested:
        client.rows("ROLLBACK")
        assert client.value(READ) == "0"
    assert nested.value("SHOW application_name") == nested.parameters["application_name"] != "inner"
    upgrade(balancer)
    assert outcome(upgraded.query(WRITE)) == (["40001"], "E")
    unread.rows(f"{WRITE}; COMMIT")
    assert moving.nodes[primary_of(balancer)].scalar("SELECT array_agg(n) FROM written") == [2]


@pytest.mark.parametrize("other_is_ahead", [False, True])
def test_a_read_on_a_standby_counts_only_if_that_standby_had_more_than_the_new_primary(moving, guard, stack, other_is_ahead):
    balancer = guard(**SETTINGS, backend_tags2="nofailover")
    of_successor, of_other = reporting(stack, balancer), reporting(stack, balancer)
    stop_sending(stack, moving.primary, "server1" if other_is_ahead else "server2")
    moving.primary.query("INSERT INTO written VALUES (1)")
    await_condition(lambda: moving.nodes[2 if other_is_ahead else 1].scalar(READ) == 1)
    read_in_transaction(of_successor, 1, int(not other_is_ahead))
    read_in_transaction(of_other, 2, int(other_is_ahead))
    moving.primary.kill()
    await_outcome(balancer, "failover")
    assert primary_of(balancer) == 1
    assert outcome(of_successor.query(WRITE)) == ([], "T")
    assert outcome(of_other.query(WRITE)) == ((["40001"], "E") if other_is_ahead else ([], "T"))


def test_transactions_that_read_on_standbys_while_the_primary_is_down_wait_and_commit(moving, guard, stack):
    balancer = guard(**SETTINGS, failover_confirm_time="1s")
    clients = {node: reporting(stack, balancer) for node in (1, 2)}
    moving.primary.kill()
    for node, client in clients.items():
        read_in_transaction(client, node, 0).send(frontend.query(f"{WRITE}; COMMIT"))
    assert [outcome(client.receive_ready()) for client in clients.values()] == [([], "I")] * 2


@pytest.mark.parametrize("members", [1, 3])
def test_a_restart_and_a_switchover_lose_no_read(moving, guards, stack, members):
    commands = restarting(moving) | data_directories(moving) | {"demote_command": installed("demote_command")}
    balancers = guards(members, **SETTINGS | commands, backend_weight1=0)  # or the session may choose the new primary for its reads
    client = reporting(stack, balancers[-1])
    for count, (kind, *command) in enumerate([("restart", "restart", "0"), ("switchover", "promote", "1")]):
        for standby in moving.nodes[1:]:
            standby.query("SELECT pg_wal_replay_pause()")
        client.rows(WRITE)
        read_in_transaction(client, 0, 3 * count + 1)
        for standby in moving.nodes[1:]:
            standby.query("SELECT pg_wal_replay_resume()")
        await_condition(lambda command=command: balancers[0].command("ctl", *command).returncode == 0, 20, f"the {kind} begins")
        assert "succeeded" in await_outcome(balancers[0], kind)
        await_writes(balancers[-1])
        assert outcome(client.query(f"{WRITE}; COMMIT")) == ([], "I")
        await_standby(client, READ)
