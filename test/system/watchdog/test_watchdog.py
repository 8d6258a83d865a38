"""Several pgbalancers agree on the virtual address, on writes and on the primary while machines and links fail.

test_watchdog_partitions has partitions of every shape.
"""

import statistics
import time

import psycopg
import pytest

from support.lab.switch import VIRTUAL_ADDRESS
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def served(lab) -> bool:
    """Whether a new client from another machine is served at the virtual address."""
    with lab.outside.namespace.entered():
        try:
            where = {"host": VIRTUAL_ADDRESS, "port": 9999, "user": "app", "dbname": "postgres"}
            with psycopg.connect(**where, connect_timeout=2) as connection:
                return connection.execute("SELECT count(*) >= 0 FROM taken").fetchone()[0]
        except psycopg.Error:
            return False


def await_served(lab, deadline: float = 20) -> float:
    """When a new client was served at the virtual address."""
    await_condition(lambda: served(lab), deadline, "clients are served at the virtual address", interval=0.005)
    return time.monotonic()


@speed_limit(10)
def test_another_machine_takes_the_address_of_one_that_lost_its_power(laboratory, limit):
    """A client of the third machine notices nothing."""
    lab = laboratory(3)
    lab.lead(2)
    await_served(lab)
    with lab.writing() as writers:
        writers.await_success()
        lab.hosts[2].lose_power()
        lost = time.monotonic()
        assert lab.await_leader(0, 1) != 2
        assert await_served(lab) - lost < limit  # 3 s on an idle machine
        writers.await_success(0, 1)
        lab.hosts[2].power_up()
        writers.await_success()
        lab.await_unity()
    for station in 0, 1:
        assert all(attempt.succeeded for attempt in writers.writers[station].attempts)
    lab.judge(writers, promoted=0)


def test_a_machine_that_is_cut_off_with_the_address_and_the_primary_writes_no_more(laboratory):
    """The others promote a standby. Clients of the isolated machine are refused, and do not wait."""
    lab = laboratory(3)
    lab.lead(0)
    with lab.writing() as writers:
        writers.await_success()
        lab.switch.isolate(0)
        lab.await_leader(1, 2)
        writers.await_success(1, 2)
        refused_from = time.monotonic()
        lonely = writers.writers[0]
        await_condition(lambda: len(lonely.since(refused_from)) > 20, what="clients of the lonely one get answers")
        assert not any(attempt.succeeded for attempt in lonely.since(refused_from))
        lab.switch.mend()
        writers.await_success()
        assert lab.await_unity() != 0
    lab.judge(writers, promoted=1)


@pytest.mark.long
@pytest.mark.timed
def test_a_new_leader_has_the_address_within_four_seconds(laboratory):
    """The median of five; printed with -s."""
    lab = laboratory(3)
    took = []
    for _ in range(5):
        lab.await_unity()
        await_served(lab)
        leader = lab.await_leader()
        lab.hosts[leader].balancer.signal(9)
        lost = time.monotonic()
        await_condition(lambda: lab.addresses.holders() not in ([], [leader]), what="another one has the address")
        took.append(await_served(lab) - lost)
        lab.hosts[leader].balancer.kill()
        lab.hosts[leader].balancer.start()
    print("served again after", ", ".join(f"{seconds:.2f} s" for seconds in sorted(took)))
    assert statistics.median(took) < 4
