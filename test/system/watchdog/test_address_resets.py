"""When the virtual address leaves a running machine, its clients get a reset, and an upgrade reports what became of them."""

import contextlib
import os
import re
import select
import signal

import psycopg
import pytest

from support import processes
from support.credentials import make_certificate
from support.lab.switch import VIRTUAL_ADDRESS
from support.lab.verdict import check_addresses
from support.upgrades import install, relay_pids, start_upgrade, upgrade
from support.waiting import PATIENCE, await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(240)]


@pytest.fixture
def make_lab(laboratory, session_directory):
    """Member 0 leads, and runs a program that the test can replace."""

    def make(members: int = 3, **settings):
        directory = session_directory.make("installed")
        certificate, key = make_certificate(directory, "server")
        lab = laboratory(members, 1, synchronous=False, ssl="on", ssl_cert=certificate, ssl_key=key, **settings)
        balancer = lab.balancers[0]
        balancer.stop()
        balancer.program = install(directory / "pgbalancer")
        balancer.start()
        lab.await_all_votes()
        await_condition(lambda: lab.hosts[0].bctl("watchdog", "transfer", "0").code == 0 or lab.addresses.holders() == [0])
        lab.await_leader(0)
        return lab

    return make


@contextlib.contextmanager
def clients_of(lab):
    """Without and with TLS, two of each."""
    with contextlib.ExitStack() as stack:
        with lab.outside.namespace.entered():
            there = {"host": VIRTUAL_ADDRESS, "port": lab.balancers[0].port, "user": "app", "dbname": "postgres", "autocommit": True}
            modes = ["disable", "require"] * 2
            clients = [stack.enter_context(contextlib.closing(psycopg.connect(**there, sslmode=mode))) for mode in modes]
        yield clients


def await_disconnection(clients) -> None:
    """The clients send nothing meanwhile, because the address's next holder would answer that with a reset."""

    def is_closed(client) -> bool:
        poll = select.poll()
        poll.register(client.fileno(), select.POLLRDHUP)
        return bool(poll.poll(0))

    # The limit is below tcp_keepalives_idle.
    await_condition(lambda: all(map(is_closed, clients)), 10 / PATIENCE, "every client is disconnected")


def install_wrapper(balancer, commands: str) -> None:
    """The next program runs these shell commands before it starts."""
    real = install(balancer.program.with_name("real"))
    script = balancer.program.with_name("script")
    script.write_text(f'#!/bin/sh\ncase "$*" in *check-upgrade) ;; *) {commands} ;; esac\nexec {real} "$@"\n')
    script.chmod(0o755)
    install(balancer.program, script)


def is_stopped(pid: int) -> bool:
    return "\nState:\tT" in open(f"/proc/{pid}/status").read()


@pytest.mark.parametrize("fails", [False, True], ids=["succeeds", "is taken back"])
def test_a_slow_upgrade_of_the_leader_resets_and_counts_its_clients(make_lab, fails):
    lab = make_lab()
    balancer = lab.balancers[0]
    with clients_of(lab) as clients, balancer.connect(dbname="postgres", sslmode="disable") as local:
        install_wrapper(balancer, "kill -STOP $$")
        with start_upgrade(balancer) as command:
            await_condition(lambda: is_stopped(balancer.pid), 30, "the next program starts slowly")
            for client in clients[:2]:
                client.pgconn.send_query(b"SELECT 1")
            lab.await_leader(1, 2)
            with processes.stopped(lab.servers[0].pid) if fails else contextlib.nullcontext():
                balancer.signal(signal.SIGCONT)
                await_disconnection(clients)
                if fails:
                    kill_new_worker(balancer)
            output = command.communicate(timeout=60)[0]
        assert command.returncode == fails, output
        assert "sessions kept: 1, ended: 4;" in output and "virtual address during the upgrade, which disconnected 4 clients" in output
        assert local.execute("SELECT 1").fetchone() == (1,)
    check_addresses(lab.addresses.reigns())


def kill_new_worker(balancer) -> None:
    """While the primary does not answer, the new program does not serve, and so can still give the sessions back."""
    os.kill(await_condition(balancer.worker_pids)[0], signal.SIGKILL)
    await_condition(lambda: "was killed by signal 9" in balancer.log_text())


def test_the_only_member_keeps_its_clients_although_the_address_expires(make_lab):
    lab = make_lab(1)
    balancer = lab.balancers[0]
    install_wrapper(balancer, "kill -STOP $$")
    with clients_of(lab) as clients, start_upgrade(balancer) as command:
        await_condition(lambda: is_stopped(balancer.pid) and lab.addresses.holders() == [], 30, "the address expires")
        balancer.signal(signal.SIGCONT)
        assert re.search(r"sessions kept: 4, ended: 0; clients waited \d+ ms$", command.communicate(timeout=60)[0])
        assert [client.execute("SELECT 1").fetchone() for client in clients] == [(1,)] * 4


@pytest.mark.long
@pytest.mark.timed
def test_the_leader_keeps_the_address_if_the_upgrade_is_taken_back_after_an_election(make_lab):
    """Each of the two programs must lead within the address's lifetime of two seconds."""
    lab = make_lab()
    balancer, primary = lab.balancers[0], lab.servers[0].pid
    install_wrapper(balancer, f"kill -STOP {primary}")
    reigns = len(lab.addresses.reigns())
    with clients_of(lab) as clients, start_upgrade(balancer) as command:
        try:
            await_condition(lambda: "is now the leader" in balancer.log_text().partition("upgrade: handing over")[2], 30)
            kill_new_worker(balancer)
        finally:
            os.kill(primary, signal.SIGCONT)
        output = command.communicate(timeout=60)[0]
        assert command.returncode == 1 and "serve again (sessions kept: 4, ended: 0;" in output, output
        assert [client.execute("SELECT 1").fetchone() for client in clients] == [(1,)] * 4
    assert lab.await_leader() == 0 and len(lab.addresses.reigns()) == reigns


def hang(lab):
    with processes.stopped(lab.balancers[0].pid):
        lab.await_leader(1, 2)


WAYS = {
    "expiry": hang,
    "lost mandate": lambda lab: lab.switch.lose(100, [(0, 1), (1, 0), (0, 2), (2, 0)]),
    "transfer": lambda lab: lab.lead(1),
    "stop": lambda lab: lab.balancers[0].signal(signal.SIGINT),
    "smart shutdown": lambda lab: lab.balancers[0].signal(signal.SIGTERM),
}


@pytest.mark.parametrize("way", [pytest.param(way, marks=[pytest.mark.long, pytest.mark.timed] * (way != "expiry")) for way in WAYS])
def test_idle_and_waiting_clients_are_disconnected_when_the_address_leaves(make_lab, way):
    lab = make_lab(wd_election_timeout="5s")  # the upgrade must end before the others elect a leader, also on a busy machine
    with clients_of(lab) as earlier:
        upgrade(lab.balancers[0])
        assert relay_pids(lab.balancers[0])
        with clients_of(lab) as later:
            for client in earlier[:2] + later[:2]:
                client.pgconn.send_query(b"SELECT pg_sleep(200)")
            sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
            await_condition(lambda: lab.servers[0].scalar(sleeping) == 4)
            WAYS[way](lab)
            lab.await_leader(1, 2, deadline=40)
            await_disconnection(earlier + later)


@pytest.mark.long
def test_keepalives_disconnect_the_clients_of_a_frozen_pgbalancer(make_lab):
    lab = make_lab(tcp_keepalives_idle="2s", tcp_keepalives_interval="1s", tcp_keepalives_count=20)
    with clients_of(lab) as clients:
        lab.hosts[0].freeze()
        lab.await_leader(1, 2)
        await_disconnection(clients)


@pytest.mark.long
def test_the_clients_are_reset_after_the_address_of_if_up_cmd_has_expired(make_lab):
    lab = make_lab(if_up_cmd="ip address add $_IP_$/24 dev eth0", if_down_cmd="ip address delete $_IP_$/24 dev eth0")
    with clients_of(lab) as clients:
        lab.hosts[0].freeze()
        await_condition(lambda: lab.addresses.holders() in ([1], [2]), 30, "another machine has the address")
        lab.hosts[0].thaw()
        await_disconnection(clients)
