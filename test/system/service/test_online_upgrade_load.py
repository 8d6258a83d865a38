"""Ten upgrades under many clients, with writers and a late standby. Nobody notices more than a pause.

UPGRADE_CLIENTS sets their number. With UPGRADE_OTHER_PROGRAM, every second upgrade is to that build.
"""

import itertools
import os
import resource
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import frontend as fe
from support import processes
from support.listeners import notifications
from support.postgres import PostgresCluster
from support.raw_client import RawClient, connected
from support.tls_client import TlsClient
from support.upgrades import install, relay_pids, runs_installed_program, upgrade
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(900)]

CLIENTS = int(os.environ.get("UPGRADE_CLIENTS", "400"))
THREADS = 4
CONNECTIONS = 40  # the server refuses more


class Session:
    """Every second one uses TLS. Five are pinned, and each 25th listens."""

    def __init__(self, balancer, number):
        self.number, self.count, self.heard = number, 0, []
        self.is_pinned, self.listens = number < 5, number % 25 == 0
        self.client = TlsClient(balancer) if number % 2 and not balancer.encrypted else RawClient(balancer)
        self.client.timeout = 60
        self.client.start("postgres", options="-c pgbalancer.report_route=on")
        self.ask(fe.query(f"SET statement_timeout = {1_000_000 + number % 7}"))
        self.ask(fe.parse("read", f"SELECT count FROM counters_{number % THREADS} WHERE id = $1"), fe.sync())
        if self.is_pinned:
            self.ask(fe.query(f"CREATE TEMP TABLE own AS SELECT {number}"))
        if self.listens:
            self.ask(fe.query("LISTEN ticks"))

    def ask(self, *parts):
        messages = self.client.ask(*parts)
        assert not [message for message in messages if message.kind == b"E"], messages
        self.heard += [int(payload) for _, _, payload in notifications(messages)]
        return [int(message.values[0]) for message in messages if message.kind == b"D"]

    def work(self, writes):
        """Returns the role of the node that has served the read."""
        if writes:
            self.count += 1
            self.ask(fe.query(f"UPDATE counters_{self.number % THREADS} SET count = count + 1 WHERE id = {self.number}"))
        assert self.ask(fe.bind("", "read", [b"%d" % self.number]), fe.execute(), fe.sync()) == [self.count], "a stale read"
        return self.client.parameters["pgbalancer.node_role"]

    def check_state(self):
        assert self.ask(fe.query("SELECT setting FROM pg_settings WHERE name = 'statement_timeout'")) == [1_000_000 + self.number % 7]
        assert not self.is_pinned or self.ask(fe.query("TABLE own")) == [self.number]


def keep_working(sessions, stopping, roles):
    """Writes come in bursts, so that the standby catches up in between."""
    for turn, session in enumerate(itertools.cycle(sessions)):
        if stopping.is_set():
            return
        roles[session.work(writes=turn % 100 < 10)] += 1


def keep_notifying(balancer, stopping):
    with connected(balancer, timeout=60) as sender:
        for sent in itertools.count():
            if stopping.wait(0.02):
                return sent
            sender.rows(f"NOTIFY ticks, '{sent}'")


def usage(balancer):
    pids = [balancer.pid, *processes.children(balancer.pid)]
    return len(pids), sum(map(processes.open_descriptors, pids)), sum(map(processes.user_memory_bytes, pids))


@pytest.fixture
def late_pair(session_directory):
    cluster = PostgresCluster(session_directory, standbys=1, recovery_min_apply_delay="20ms")
    for number in range(THREADS):
        cluster.primary.query(f"CREATE TABLE counters_{number} (id int PRIMARY KEY, count int);"
                              f"INSERT INTO counters_{number} SELECT n, 0 FROM generate_series(0, {CLIENTS}) n")
    cluster.primary.query(f"{SCHEMA}; GRANT ALL ON ALL TABLES IN SCHEMA public TO app; ALTER ROLE app CONNECTION LIMIT {CONNECTIONS}")
    cluster.await_replay()
    yield cluster
    cluster.stop()


def test_ten_upgrades_cause_no_error_stale_read_or_lost_notification(
    late_pair, session_directory, make_balancer, authority, stack, monkeypatch
):
    monkeypatch.setattr(psycopg.waiting, "wait", psycopg.waiting.wait_selector)  # select() takes no descriptor above 1,023
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    certificate, key = authority.sign("pgbalancer")
    balancer = make_balancer(
        program=install(session_directory.make("bin") / "pgbalancer"), backends=[(one.host, one.port) for one in late_pair.servers],
        ssl="on", ssl_cert=certificate, ssl_key=key, max_client_conn=CLIENTS + 20, max_pool=CONNECTIONS // 2, backend_weight0=0,
        sr_check_user="postgres", statement_level_load_balance="on", log_min_messages="notice", log_destination="stderr",
    )
    sessions = [Session(balancer, number) for number in range(CLIENTS)]
    for session in sessions:
        stack.callback(session.client.close)
    stopping, roles, usages = threading.Event(), Counter(), []
    with Writers(balancer, "postgres", 4, pause=0.01) as writers, ThreadPoolExecutor(THREADS + 1) as threads:
        notifier = threads.submit(keep_notifying, balancer, stopping)
        workers = [threads.submit(keep_working, sessions[number::THREADS], stopping, roles) for number in range(THREADS)]
        try:
            for program in [os.environ.get("UPGRADE_OTHER_PROGRAM"), None] * 5:
                roles.clear()
                await_condition(lambda: roles["standby"] > 20 < roles["primary"] or any(one.done() for one in workers), 60)
                usages.append(usage(balancer))
                install(balancer.program, program)
                print(f"clients waited {upgrade(balancer)} s; before: processes, descriptors, memory = {usages[-1]}")
                assert runs_installed_program(balancer)
            writers.await_done()
        finally:
            stopping.set()
        for worker in workers:
            worker.result()
    assert not writers.failures
    writers.check_books(late_pair.primary)
    for session in sessions:
        session.check_state()
        while session.listens and len(session.heard) < notifier.result():
            session.heard += [int(payload) for _, _, payload in notifications([session.client.receive()])]
        assert session.heard == list(range(notifier.result() if session.listens else 0))
    assert not any("too many connections" in server.log_text() for server in late_pair.servers)
    early, late = usages[2], usages[-1]  # the first upgrade has added the relays
    assert late[0] <= early[0] + 1 and late[1] <= early[1] + 2 * CONNECTIONS and late[2] <= 1.3 * early[2], usages
    stack.close()
    await_condition(lambda: not relay_pids(balancer), 30)
