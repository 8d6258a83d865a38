"""The busy application runs through two pgbalancers, on three servers with synchronous replication, while one disturbance follows
another. No value may be wrong or stale, no commit may be lost, and no process may crash or grow. The watchdog may grow with
its log of decisions, until that has reached its limit (DETAILS.md).

SOAK_MINUTES in the environment sets the duration.
"""

import itertools
import os
import re
import signal
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from random import Random
from statistics import median

import pytest
from psycopg.rows import dict_row

from support import processes, upgrades, writers
from support.busy_application import application, schema
from support.busy_application.drivers import Programs
from support.busy_application.oracle import Oracle
from support.busy_application.plan import Use, plan
from support.moving_cluster import ADMIN, MovingCluster, end, installed, pid_in, primary_of, recovery, states
from support.peers import Peers
from support.rest_client import RestClient
from support.waiting import await_condition

SECONDS = float(os.environ.get("SOAK_MINUTES", 10)) * 60
pytestmark = [pytest.mark.pooler_only, pytest.mark.long, pytest.mark.timeout(SECONDS + 600)]

SERVER_LOST = {writers.ROLLED_BACK, writers.UNKNOWN}
CONNECTION_LOST = {None, "08003", "08006", "ECONNRESET", "EPIPE"}
SESSION_ENDED = CONNECTION_LOST | {"57P01"}
LOG = "the log of decisions"


def family(balancer):
    return [balancer.pid, *processes.children(balancer.pid)]


class Site:
    """The servers, the pgbalancers, and the ways to disturb them."""

    def __init__(self, session_directory, stack):
        self.cluster = MovingCluster(session_directory, wal_retrieve_retry_interval="200ms", wal_keep_size="256MB")
        stack.callback(self.cluster.stop)
        for dbname in "busy", "bank":
            self.cluster.primary.query(f"CREATE DATABASE {dbname} OWNER app")
        self.cluster.primary.query(writers.SCHEMA, dbname="bank", user="app")
        for server in self.cluster.nodes:
            server.set(synchronous_standby_names="ANY 1 (server0, server1, server2)")
            server.reload()
        settings = {"read_your_writes": "strict", "max_pool": 5, "demote_command": installed("demote_command")}
        self.peers = Peers(session_directory, self.cluster, 2, **ADMIN | recovery(self.cluster) | settings)
        stack.callback(self.peers.stop)
        self.peers.start()
        self.balancers = self.peers.balancers
        self.killed = set()
        self.await_all_up()
        # The first pgbalancer's processes must last, except worker 1, which is killed again and again. The second one is upgraded.
        self.lasting = {pid: title for pid in family(self.balancers[0]) if "worker 1" not in (title := processes.command_line(pid))}

    def sizes(self):
        """KiB and descriptors of each lasting process, and of the upgraded pgbalancer's processes together, apart from its watchdog."""
        groups = defaultdict(list, {title[:30]: [pid] for pid, title in self.lasting.items()})
        for pid in family(self.balancers[1]):
            groups["the upgraded watchdog" if "watchdog" in processes.command_line(pid) else "the upgraded pgbalancer"].append(pid)
        sizes = {name: (sum(map(processes.user_memory_bytes, pids)) // 1024, sum(map(processes.open_descriptors, pids)))
                 for name, pids in groups.items()}
        log = (self.balancers[0].directory / "watchdog/log").iterdir()  # its newest files are filled up with zeros
        return sizes | {LOG: (sum(len(file.read_bytes().rstrip(b"\0")) for file in log) // 1024, 0)}

    def await_all_up(self):
        def are_up():
            return all(sorted(states(balancer)) == ["up, primary", "up, standby", "up, standby"] for balancer in self.balancers)

        self.peers.wait_for(lambda: sorted(self.cluster.roles()) == ["primary", "standby", "standby"] and are_up(), 60, "all are up")
        self.primary = self.cluster.roles().index("primary")

    def describe(self):
        """Prints what is needed to find the cause of a failure."""
        activity = "SELECT pid, application_name, state, wait_event, now() - state_change, left(query, 80) FROM pg_stat_activity"
        for balancer in self.balancers:
            print(*balancer.log_text().splitlines()[-80:], sep="\n")
            print(*(balancer.command("ctl", report).stdout for report in ("status", "sessions")), sep="\n")
        for server in filter(pid_in, self.cluster.nodes):
            print(server.port, *server.query(activity), sep="\n")
        for balancer in self.balancers:
            print(*balancer.show("POOL_PROCESSES"), sep="\n")

    def operate(self, balancer, path):
        rest = RestClient(balancer.rest_port)
        number = self.peers.wait_for(lambda: rest.post(path).json.get("operation_id"), 60, f"{path} begins")

        def outcome():
            operation = rest.get(f"/api/v1/operations/{number}").json
            return operation.get("status") in ("succeeded", "failed") and operation

        operation = await_condition(outcome, 120, f"{path} has ended", 0.2)
        assert operation["status"] == "succeeded", operation

    def reload(self, balancer):
        balancer.write_conf(prepared_statement_cache_size=None if balancer.settings.get("prepared_statement_cache_size") else 3)
        assert balancer.command("ctl", "reload").returncode == 0

    def reload_servers(self, balancer):
        for server in self.cluster.nodes:
            server.query("SELECT pg_reload_conf()")

    def pause(self, balancer):
        assert [balancer.command("ctl", command).returncode for command in ("pause", "resume")] == [0, 0]

    def kill_worker(self, balancer):
        (pid,) = [pid for pid in balancer.worker_pids() if "worker 1" in processes.command_line(pid)]
        self.killed.add(pid)
        os.kill(pid, signal.SIGKILL)
        await_condition(lambda: len(set(balancer.worker_pids()) - {pid}) == 2, 60, "the worker is replaced")

    def upgrade(self, _):
        upgrades.upgrade(self.balancers[1])

    def switch_over(self, balancer):
        self.operate(balancer, f"/api/v1/nodes/{(self.primary + 1) % 3}/promote")

    def fail_over_and_recover(self, balancer):
        end(self.cluster.nodes[self.primary])
        self.peers.wait_for(lambda: primary_of(balancer) not in (None, self.primary), 60, "a standby is promoted")
        self.operate(balancer, f"/api/v1/nodes/{self.primary}/recovery?keep_commits=false")


# The errors that each disturbance may cause.
DISTURBANCES = {
    Site.reload: set(),
    Site.reload_servers: set(),
    Site.pause: set(),
    Site.kill_worker: CONNECTION_LOST,
    Site.upgrade: set(),
    Site.switch_over: set(),
    Site.fail_over_and_recover: SERVER_LOST | SESSION_ENDED,
}


def may_await_probe(request, reply, events) -> bool:
    """A session ends with its server only if a probe had yet to find its state (DIFFERENCES.md).

    After each request, asyncpg resets the session with a query that calls a function. That query is probed after DDL. The probe then
    waits for the catalog, while the session goes on with its next request.
    """
    earlier = [(event.request, event.reply) for event in events if event.reply.get("connection") == reply.get("connection", 0)]
    last = sorted(earlier, key=lambda one: one[1]["turn"])[-1:]
    return any(not isinstance(one, Use) or one.workload.may_be_probed or "reset" in answer for one, answer in [(request, reply), *last])


def play(site, programs, seed) -> Counter:
    """Runs the application once, with one disturbance at a random request."""
    random, requests = Random(seed), plan(seed)
    disturb, balancer, at = random.choice(list(DISTURBANCES)), random.choice(site.balancers), random.randrange(len(requests))
    balancer.query(schema.creation(), dbname="busy")
    with ThreadPoolExecutor() as thread:
        begun = []

        def with_disturbance():
            yield from requests[:at]
            begun.append(thread.submit(disturb, site, balancer))
            yield from requests[at:]

        events = application.run(programs, site.balancers, "busy", with_disturbance(), DISTURBANCES[disturb])
        begun[0].result()
    site.await_all_up()
    attempts = [(event.request, reply) for event in events for reply in event.repeats if disturb is not Site.kill_worker]
    ended = [(request, reply) for request, reply in attempts if reply["error"].get("sqlstate") in SESSION_ENDED]
    for request, reply in ended:
        print(f"seed {seed}: a failover ended the session of {request}: {reply}")
    wrongly_ended = sum(not may_await_probe(request, reply, events) for request, reply in ended)
    oracle = Oracle(events)
    assert not (findings := oracle.findings()), "\n".join([f"seed {seed}, {disturb.__name__}", *findings[:5], *oracle.migrations()])
    with site.cluster.nodes[site.primary].connect(dbname="busy", row_factory=dict_row) as primary:
        for table in schema.TABLES:
            assert primary.execute(f"TABLE {table} ORDER BY id").fetchall() == oracle.last_rows(table), f"seed {seed}"
    repeated = sum(bool(event.repeats) for event in events)
    sessions = {"sessions ended by a failover": len(ended), "wrongly ended": wrongly_ended}
    return Counter({disturb.__name__: 1, "requests": len(events), "repeated": repeated} | sessions)


def test_the_application_stays_right_and_no_process_grows(session_directory, stack):
    site, programs = Site(session_directory, stack), Programs()
    stack.callback(programs.stop)
    counts, sizes, ends = Counter(), defaultdict(list), time.monotonic() + SECONDS
    with writers.Writers(site.balancers[0], "bank", 2, pause=0.1) as bank:  # these sessions outlast the application's
        for seed in itertools.takewhile(lambda _: time.monotonic() < ends, itertools.count()):
            try:
                counts += play(site, programs, seed)
            except Exception:
                print(f"seed {seed} has failed")
                site.describe()
                raise
            for name, sample in site.sizes().items():
                sizes[name].append(sample)
    bank.check_books(site.cluster.nodes[site.primary])
    print(dict(counts), "transfers:", dict(bank.outcomes))
    assert all(counts[disturb.__name__] for disturb in DISTURBANCES)
    logs = "".join(balancer.log_text() for balancer in site.balancers)
    assert {int(pid) for pid in re.findall(r"ERROR: .* \(PID (\d+)\) ", logs)} == site.killed

    # The first sixth of the run fills the caches. The second sixth is compared with the last.
    sixth = len(sizes[LOG]) // 6
    levels = {name: [median(values) for part in (samples[sixth : 2 * sixth], samples[-sixth:]) for values in zip(*part)]
              for name, samples in sizes.items()}
    log_kib, _, last_log_kib, _ = levels.pop(LOG)
    print(f"{LOG}: {log_kib} to {last_log_kib} KiB")
    grown = []
    for name, (kib, files, last_kib, last_files) in levels.items():
        print(line := f"{name}: {kib} to {last_kib} KiB, {files} to {last_files} descriptors")
        for_log = 2 * (last_log_kib - log_kib) if "watchdog" in name else 0  # a start reads the log, and copies its entries
        grown += [line] if last_kib > kib + for_log + 2048 or last_files > files + 5 else []
    assert (counts["wrongly ended"], grown) == (0, [])
