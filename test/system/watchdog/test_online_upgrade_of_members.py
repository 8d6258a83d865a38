"""A member of a watchdog keeps its clients in `pgbalancer upgrade`. The leader also keeps the lead and the virtual address."""

import psycopg
import pytest

from support import processes
from support.lab.switch import VIRTUAL_ADDRESS
from support.lab.verdict import check_addresses
from support.speed_limits import ALONE
from support.upgrades import start_upgrade, try_upgrade, upgrade
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(180)]


def connect_from_outside(lab):
    with lab.outside.namespace.entered():
        return psycopg.connect(host=VIRTUAL_ADDRESS, port=lab.balancers[0].port, user="app", dbname="postgres", autocommit=True)


def await_returned_vote(leader):
    await_condition(lambda: "joins; voting members: 2" in leader.log_text().partition("left the watchdog cluster")[2], what="it votes")


@pytest.mark.parametrize("members, timed", [(1, False), (2, False), *(pytest.param(members, True, marks=ALONE) for members in (1, 2, 3))])
def test_the_clients_of_the_virtual_address_stay_while_each_member_upgrades(laboratory, members, timed):
    """A leader that needs more than two seconds to start loses the address for a while. Of three members, another then takes it."""
    lab = laboratory(members, 1, synchronous=False)
    leader = lab.await_leader()
    reigns = len(lab.addresses.reigns())
    with connect_from_outside(lab) as client, lab.writing() as writers:
        client.execute("CREATE TEMP TABLE scratch (n int)")
        for count, balancer in enumerate([*lab.balancers.values()] * 2, 1):
            writers.await_success()
            print("clients waited", upgrade(balancer))
            client.execute("INSERT INTO scratch VALUES (1)")
            assert client.execute("SELECT count(*) FROM scratch").fetchone() == (count,)
            assert lab.await_leader() == leader
        writers.await_success()
    if timed:
        assert len(lab.addresses.reigns()) == reigns
        assert all(attempt.succeeded for writer in writers.writers.values() for attempt in writer.attempts)
    lab.judge(writers)


@pytest.mark.parametrize("members", [2, 3])
def test_the_leader_keeps_the_address_while_its_only_follower_upgrades_slowly(laboratory, members):
    lab = laboratory(members, 1, synchronous=False)
    lab.lead(0)
    leader, follower = lab.balancers[0], lab.balancers[1]
    if members == 3:
        lab.hosts[2].lose_power()
        await_condition(lambda: "is lost" in follower.log_text())
    reigns = len(lab.addresses.reigns())
    with connect_from_outside(lab) as client, start_upgrade(follower) as command:
        await_condition(lambda: "upgrade: handing over" in follower.log_text(), interval=0.001)
        await_condition(lambda: "connection to peer 1 lost" in leader.log_text(), interval=0.001)
        with processes.stopped(follower.pid):
            client.execute("SELECT pg_sleep(1.5)")  # three times as long as the follower's promise
        assert command.wait(30) == 0 and client.execute("SELECT 1").fetchone() == (1,)
    assert len(lab.addresses.reigns()) == reigns
    await_returned_vote(leader)


def test_the_only_follower_votes_again_after_a_failed_upgrade(laboratory):
    lab = laboratory(2, 1, synchronous=False)
    lab.lead(0)
    leader, follower = lab.balancers[0], lab.balancers[1]
    with lab.hosts[1].namespace.entered():
        client = psycopg.connect(host="127.0.0.1", port=follower.port, user="app", dbname="postgres")
    with client, start_upgrade(follower, "-t", "3") as command:
        # Only a transaction that is younger than a second lets the upgrade get as far as the vote.
        while command.poll() is None and "left the watchdog cluster" not in leader.log_text():
            client.commit()
            client.execute("SELECT txid_current(), pg_sleep(0.3)")
        command.wait(30)
        assert command.returncode == 1
    await_returned_vote(leader)
    lab.lead(1)


def test_another_member_takes_the_address_if_the_leader_loses_power_in_its_upgrade(laboratory):
    lab = laboratory(3, 1, synchronous=False)
    lab.lead(1)
    balancer = lab.balancers[1]
    with start_upgrade(balancer):
        await_condition(lambda: "upgrade: handing over" in balancer.log_text(), interval=0.001)
        lab.hosts[1].lose_power()
    lab.await_leader(0, 2)
    check_addresses(lab.addresses.reigns())


def test_a_leader_that_has_run_if_up_cmd_refuses_and_says_what_to_do(laboratory):
    lab = laboratory(
        2, 1, synchronous=False, if_up_cmd="ip address add $_IP_$/24 dev eth0", if_down_cmd="ip address delete $_IP_$/24 dev eth0"
    )
    leader = lab.await_leader()
    code, output = try_upgrade(lab.balancers[leader])
    assert code == 1 and "bctl watchdog transfer" in output, output
    lab.lead(1 - leader)
    await_condition(lambda: try_upgrade(lab.balancers[leader])[0] == 0)
