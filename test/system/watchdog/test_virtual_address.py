"""The virtual address: which machine has it, for how long, and which rights it needs."""

import os
import pwd
import re
import signal
import time

import psycopg
import pytest

from support import processes
from support.lab.switch import VIRTUAL_ADDRESS
from support.lab.verdict import check_addresses
from support.speed_limits import ALONE
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(120)]

NETWORK_RIGHTS = 1 << 12 | 1 << 13  # CAP_NET_ADMIN, CAP_NET_RAW


def rights(pid):
    status = open(f"/proc/{pid}/status").read()
    return int(re.search(r"CapPrm:\s+(\w+)", status).group(1), 16) & NETWORK_RIGHTS


def netlink_sockets(pid):
    """Its own, by their inodes."""
    known = {line.split()[-1] for line in open(f"/proc/{pid}/net/netlink").read().splitlines()[1:]}
    return [target for target in processes.open_files(pid) if target[8:-1] in known]


def await_agreement(hosts):
    """They have the same opinion, and each a say."""

    def opinions():
        known = [dict(line.split("\t") for line in host.bctl("watchdog").out.splitlines()) for host in hosts]
        members = [[line.split("\t")[6] for line in host.bctl("watchdog", "members").out.splitlines()] for host in hosts]
        assert len({one["revision"] for one in known}) == 1 and members == [["true"] * len(hosts)] * len(hosts), (known, members)
        return True

    await_condition(opinions, 20, "they agree")


@pytest.mark.parametrize("timed", [False, pytest.param(True, marks=ALONE)])
def test_the_leader_has_the_address_until_it_stops_or_hangs(laboratory, timed):
    lab = laboratory(3, 1, synchronous=False, listen_addresses=f"localhost, {VIRTUAL_ADDRESS}")  # which is nowhere yet
    first = lab.await_leader()
    balancer = lab.balancers[first]
    for pid in processes.children(balancer.pid):
        assert rights(pid) == 0 and netlink_sockets(pid) == [], processes.command_line(pid)
    with lab.outside.namespace.entered():
        client = psycopg.connect(host=VIRTUAL_ADDRESS, port=balancer.port, user="app", dbname="postgres", autocommit=True)
    assert client.execute("SELECT 1").fetchall() == [(1,)]

    balancer.stop()
    with pytest.raises(psycopg.OperationalError, match="terminating connection due to administrator command"):  # and no silence
        client.execute("SELECT 1")
    second = lab.await_leader(*set(lab.balancers) - {first})
    before, after = lab.addresses.reigns()[-2:]
    assert not timed or after.since - before.until < 1.5, (before, after)

    balancer.start()
    await_agreement(lab.hosts)
    lab.hosts[second].freeze()
    frozen = time.monotonic()
    lab.await_leader(*set(lab.balancers) - {second})
    before, after = lab.addresses.reigns()[-2:]
    assert not timed or (1 < before.until - frozen < 2.7 and after.since - frozen < 6), (frozen, before, after)
    lab.hosts[second].thaw()
    check_addresses(lab.addresses.reigns())


def test_commands_add_and_remove_the_address_also_when_the_supervisor_is_killed(laboratory):
    lab = laboratory(
        1,
        1,
        synchronous=False,
        if_up_cmd="ip address add $_IP_$/24 dev eth0",
        if_down_cmd="ip address delete $_IP_$/24 dev eth0",
        wd_escalation_command="echo leads at $_IP_$ >> said",
        wd_de_escalation_command="echo follows >> said",
    )
    lab.await_leader()
    balancer = lab.balancers[0]
    said = balancer.directory / "said"
    await_condition(said.exists)
    os.kill(balancer.pid, signal.SIGKILL)
    await_condition(lambda: lab.addresses.holders() == [], 5, "the address has gone")
    await_condition(lambda: said.read_text() == f"leads at {VIRTUAL_ADDRESS}\nfollows\n")


def test_a_member_without_the_capability_logs_that_and_does_not_lead(laboratory):
    lab = laboratory(2, 1, synchronous=False)
    leader = lab.await_leader()
    balancer = lab.balancers[leader]
    balancer.stop()
    lab.await_leader(1 - leader)
    balancer._run_there = ["setpriv", "--bounding-set", "-net_admin,-net_raw"]
    balancer.start()
    assert "CAP_NET_ADMIN" in balancer.log_text()
    await_agreement(lab.hosts)

    # Somebody has to lead; it hands that back as soon as it can.
    lab.balancers[1 - leader].stop()
    await_condition(lambda: "this pgbalancer is now the leader" in balancer.log_text().split("CAP_NET_ADMIN")[-1], 10)
    assert lab.addresses.holders() == []
    lab.balancers[1 - leader].start()
    lab.await_leader(1 - leader)


def test_the_rights_of_the_unit_are_enough(laboratory):
    """An ordinary account with the two capabilities, as systemd and the init script start it."""
    lab = laboratory(1, 1, synchronous=False)
    lab.await_leader()
    balancer = lab.balancers[0]
    balancer.stop()
    account = pwd.getpwnam("postgres")
    for directory, _, names in os.walk(balancer.directory):
        for path in [directory, *(os.path.join(directory, name) for name in names)]:
            os.chown(path, account.pw_uid, account.pw_gid)
    ambient = ["--inh-caps", "+net_admin,+net_raw", "--ambient-caps", "+net_admin,+net_raw"]
    balancer._run_there = ["setpriv", "--reuid", "postgres", "--regid", str(account.pw_gid), "--init-groups", *ambient]
    balancer.start()
    lab.await_leader()
    assert rights(balancer.pid) == NETWORK_RIGHTS
    assert [rights(pid) for pid in processes.children(balancer.pid)] == [0] * 4
    assert "could not announce" not in balancer.log_text()


def test_a_hung_supervisor_loses_the_address_to_another_machine(laboratory):
    """As on a disk that does not answer, while the watchdog process keeps running."""
    lab = laboratory(2, 1, synchronous=False)
    leader = lab.await_leader()
    await_agreement(lab.hosts)
    lab.balancers[leader].signal(signal.SIGSTOP)
    lab.await_leader(1 - leader, deadline=10)
    lab.balancers[leader].signal(signal.SIGCONT)
    check_addresses(lab.addresses.reigns())
