"""Every way in which three and five machines can be cut off from each other, and links that are bad in other ways.

Through all of it clients on every machine write. There are never two machines with the virtual address, never two promotions for one
lost primary, never two servers that take writes, and no acknowledged commit is lost. When the links are whole again everything is as
before, with nobody's help; only a server that was replaced has to be recovered.
"""

import contextlib
import itertools
import os
import signal
import socket
import time
from dataclasses import dataclass

import pytest

from support.lab.verdict import check_acknowledged
from support.moving_cluster import worker_process
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.long, pytest.mark.timeout(900)]

LEASE = 2.0  # seconds for which a pgbalancer goes on writing that hears nothing more from the others
ANSWERED = 3.0  # within so many seconds clients at a machine that is cut off are told so


def partitions(members: list[int]) -> list[list[list[int]]]:
    """Every way to divide them into groups, but for leaving them together."""
    if not members:
        return [[]]
    first, *rest = members
    found = []
    for smaller in partitions(rest) if rest else [[]]:
        found.append([[first], *smaller])
        found += [[*smaller[:n], [first, *group], *smaller[n + 1 :]] for n, group in enumerate(smaller)]
    return found


@dataclass
class Outlook:
    """The machines whose clients can write once all that has to happen has happened. Every commit is on one standby at least."""

    writing: list[int]
    waiting: list[int]  # most are together, but a standby is missing: to commit, or to be sure that a new primary has everything


def outlook(groups: list[list[int]], hosts: int, servers: set[int], primary: int) -> Outlook:
    majority = next((group for group in groups if len(group) > hosts / 2), [])
    standbys = servers - {primary}
    enough = standbys & set(majority) if primary in majority else standbys <= set(majority)
    return Outlook(majority, []) if enough else Outlook([], majority)


def endure(lab, writers, groups: list[list[int]]) -> None:
    primary = lab.await_unity()
    leader = lab.await_leader()
    expected = outlook(groups, len(lab.hosts), set(lab.servers), primary)
    print(f"{groups}: leader {leader}, primary {primary}, {expected}", flush=True)
    lab.switch.divide(*groups)
    cut = time.monotonic()
    if expected.writing:
        writers.await_success(*expected.writing, deadline=40)
    others = [writer for station, writer in writers.writers.items() if station not in expected.writing]
    refused = [writer for writer in others if writer.number not in expected.waiting]
    told_from = cut + LEASE + 0.5
    await_condition(
        lambda: all(len(writer.since(told_from)) >= 5 for writer in refused), 40, "clients that cannot write are told so"
    )
    for writer in others:
        assert not any(answer.succeeded for answer in writer.since(told_from)), writer.since(told_from)[:5]
    for writer in refused:
        answers = writer.since(told_from)
        assert all(answer.ended - answer.began < ANSWERED for answer in answers), answers[:5]
    lab.switch.mend()
    writers.await_success(deadline=40)
    lab.await_unity()
    lab.recover_servers()


def test_all_partitions_are_enumerated():
    assert [len(partitions(list(range(n)))) for n in (1, 2, 3, 5)] == [1, 2, 5, 52]


@pytest.mark.parametrize("leader", [0, 2], ids=["leader beside the primary", "leader elsewhere"])
def test_three_machines_survive_every_partition(laboratory, leader):
    lab = laboratory(3)
    with lab.writing() as writers:
        for groups in partitions([0, 1, 2]):
            if len(groups) > 1:
                lab.lead(leader)
                endure(lab, writers, groups)
    lab.judge(writers)


@pytest.mark.parametrize("part", range(4))
def test_five_machines_survive_every_partition(laboratory, part):
    lab = laboratory(5)
    shapes = [groups for groups in partitions([0, 1, 2, 3, 4]) if len(groups) > 1]
    with lab.writing() as writers:
        for groups in shapes[part::4]:
            endure(lab, writers, groups)
    lab.judge(writers)


def test_without_synchronous_replication_an_isolated_primary_takes_no_write_after_the_promotion(laboratory):
    """Its earlier writes are lost. Its own files show which writes it took, and when."""
    lab = laboratory(3, synchronous=False)
    with lab.writing() as writers:
        for _ in range(4):
            primary = lab.await_unity()
            lab.switch.isolate(primary)
            writers.await_success(*(set(lab.servers) - {primary}), deadline=40)
            lab.switch.mend()
            writers.await_success(deadline=40)
            lab.recover_servers()
    lab.judge(writers, promoted=4, lossless=False)


def test_the_only_standby_that_has_a_commit_is_not_passed_over(laboratory):
    """It was unreachable like all others, and may still count as down when the links are back."""
    lab = laboratory(3)
    with lab.writing() as writers:
        for _ in range(8):
            writers.await_success()
            primary = lab.await_unity()
            late = next(server for station, server in lab.servers.items() if station != primary)
            behind = worker_process(late, "walreceiver")
            os.kill(behind, signal.SIGSTOP)
            writers.await_success()
            lab.switch.divide()
            told = time.monotonic() + LEASE + 0.5
            await_condition(lambda: all(len(w.since(told)) >= 5 for w in writers.writers.values()), 40, "all are refused")
            os.kill(behind, signal.SIGKILL)  # it never reads what is on its way; PostgreSQL restarts
            lab.switch.mend()
            writers.await_success(deadline=60)
            lab.recover_servers()
            check_acknowledged(writers, lab.servers[lab.await_unity()])
    lab.judge(writers)


def test_a_standby_that_still_follows_the_replaced_primary_is_repointed(laboratory):
    """The standby hung during the failover. The old primary is back, and would accept it."""
    lab = laboratory(3, synchronous=False)
    clinging = lab.servers[1]
    with lab.writing() as writers:
        writers.await_success()
        clinging.freeze()
        lab.switch.isolate(0)
        writers.await_success(1, 2, deadline=60)
        lab.switch.mend()
        clinging.thaw()
        follows = f"SELECT sender_host = '{lab.hosts[2].address}' FROM pg_stat_wal_receiver WHERE status = 'streaming'"
        await_condition(lambda: clinging.query(follows) == [(True,)], 60, "it follows the new primary")
        writers.await_success()
    lab.judge(writers, promoted=1, lossless=False)


def test_a_primary_that_is_back_in_time_is_not_replaced(laboratory):
    """The links return while a hanging standby delays the failover.

    The packets of the health checks were lost, and are repeated only after seconds.
    """
    patience = {"health_check_timeout0": "12s", "health_check_timeout1": "1min", "failover_confirm_time": "7500ms"}
    lab = laboratory(3, synchronous=False, auto_failback="off", **patience)
    lab.lead(2)
    log = lab.balancers[2].log_text
    with lab.writing() as writers:
        writers.await_success()
        lab.servers[1].freeze()
        lab.switch.isolate(0)
        await_condition(lambda: "asking the standbys" in log(), 40)
        lab.switch.mend()
        await_condition(lambda: ": failover failed" in log() or lab.promotions(), 40, "the failover has ended")
        lab.servers[1].thaw()
        writers.await_success()
    lab.judge(writers, promoted=0)


@pytest.mark.parametrize("consensus", ["on", "off"])
def test_a_primary_that_only_the_leader_has_lost_is_replaced_only_if_no_consensus_is_required(laboratory, consensus):
    lab = laboratory(3, failover_require_consensus=consensus)
    lab.lead(2)
    log = lab.balancers[2].log_text
    with lab.writing() as writers:
        writers.await_success()
        lab.switch.lose(100, [(0, 2), (2, 0)])
        await_condition(lambda: "that pgbalancer still reaches it" in log() or lab.promotions(), 40, "the leader has acted")
        writers.await_success(1)
        if consensus == "on":
            await_condition(lambda: "pgbalancer 1 reaches it" in " ".join(lab.hosts[2].bctl("why").out.split()), 20, "the cause is named")
            await_condition(lambda: "waits until a majority" in " ".join(lab.hosts[2].bctl("forecast").out.split()), 20, "the forecast")
        lab.switch.mend()
        writers.await_success(deadline=40)
    lab.judge(writers, promoted=0 if consensus == "on" else 1)


def test_a_member_that_does_not_list_the_primary_does_not_help_to_replace_it_while_another_reaches_it(laboratory):
    lab = laboratory(3)
    lab.lead(2)
    lacking, log = lab.balancers[1], lab.balancers[2].log_text
    lacking.write_conf(**{name: None for name in lacking.settings if name.startswith("backend_") and name.endswith("0")})
    lacking.reload()
    await_condition(lambda: "configuration reloaded" in lacking.log_text(), what="the reload")
    lab.switch.lose(100, [(0, 2), (2, 0)])
    await_condition(lambda: ("the failover waits" in log() and ") is lost" in log()) or "failover begins" in log(), 40, "a decision")
    assert "failover begins" not in log()
    lab.hosts[0].lose_power()
    await_condition(lambda: "failover succeeded" in log(), 40, "the lost primary is replaced")


def storm(lab, writers, seconds: float) -> None:
    """Whatever happens meanwhile, afterwards all is well."""
    time.sleep(seconds)  # what is looked for is that nothing happens
    lab.switch.mend()
    writers.await_success(deadline=60)
    lab.recover_servers()


@pytest.mark.parametrize("hosts", [3, 5])
@pytest.mark.parametrize("heard", [True, False], ids=["is heard, and hears nobody", "hears the others, and is not heard"])
def test_the_cluster_survives_one_way_packet_loss(laboratory, hosts, heard):
    lab = laboratory(hosts)
    with lab.writing() as writers:
        for station in (lab.await_leader(), lab.await_unity(), *range(hosts)):
            others = [other for other in range(hosts) if other != station]
            lab.switch.lose(100, [(other, station) if heard else (station, other) for other in others])
            storm(lab, writers, 6)
    lab.judge(writers)


def test_two_that_hear_each_other_only_through_a_third(laboratory):
    """Three machines, and each pair of them in turn has no link."""
    lab = laboratory(3)
    with lab.writing() as writers:
        for pair in itertools.combinations(range(3), 2):
            lab.switch.lose(100, [pair, pair[::-1]])
            storm(lab, writers, 6)
    lab.judge(writers)


def repeats_are_quick() -> bool:
    """Whether the kernel lets programs say how soon a lost packet is repeated: TCP_RTO_MIN_US, since Linux 6.15."""
    with socket.socket() as any_socket, contextlib.suppress(OSError):
        return any_socket.getsockopt(socket.IPPROTO_TCP, 45) > 0
    return False


@pytest.mark.parametrize("hosts", [3, 5])
def test_a_third_of_all_packets_is_lost(laboratory, hosts):
    """The members repeat their messages in time, so one of them keeps the virtual address."""
    lab = laboratory(hosts)
    with lab.writing() as writers:
        lab.await_leader()
        lab.switch.lose(30, lab.switch.all_ways())
        began = time.monotonic()
        storm(lab, writers, 30)
        held = sum(max(0, min(reign.until, began + 30) - max(reign.since, began)) for reign in lab.addresses.reigns())
        print(f"{hosts} machines: one had the address for {held:.1f} s of 30")
        assert held > 20 or not repeats_are_quick()
    lab.judge(writers)


@pytest.mark.parametrize("hosts", [3, 5])
def test_the_cluster_survives_a_flapping_link(laboratory, hosts):
    lab = laboratory(hosts)
    with lab.writing() as writers:
        for up, down in (0.3, 0.3), (1, 1), (3, 3):
            for station in {lab.await_leader(), lab.await_unity()}:
                lab.switch.flap(station, up, down, times=round(12 / (up + down)))
                storm(lab, writers, 0)
    lab.judge(writers)
