"""A member of a watchdog keeps its clients in `pgbalancer upgrade`. The leader also keeps the lead and the virtual address."""

import psycopg
import pytest

from support.lab.switch import VIRTUAL_ADDRESS
from support.lab.verdict import check_addresses
from support.upgrades import start_upgrade, try_upgrade, upgrade
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(180)]


def connect_from_outside(lab):
    with lab.outside.namespace.entered():
        return psycopg.connect(host=VIRTUAL_ADDRESS, port=lab.balancers[0].port, user="app", dbname="postgres", autocommit=True)


@pytest.mark.parametrize("members", [1, 2, 3])
def test_the_clients_of_the_virtual_address_stay_while_each_member_upgrades(laboratory, members):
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
    assert len(lab.addresses.reigns()) == reigns
    assert all(attempt.succeeded for writer in writers.writers.values() for attempt in writer.attempts)
    lab.judge(writers)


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
