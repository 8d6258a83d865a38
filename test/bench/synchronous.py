#!/usr/bin/python3
"""Managed synchronous replication, by pgbalancer and by Patroni: what writers see of four events.

Each round has two servers of its own. Prints the longest time without a commit, the disconnects and the other errors, and fails if an
acknowledged commit is missing. With PGBALANCER_BIN another program than build/bin/pgbalancer.
"""

import argparse
import contextlib
import random
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from support import processes  # noqa: E402
from support.balancer import PgBalancer  # noqa: E402
from support.moving_cluster import ADMIN, MovingCluster, await_outcome, data_directories, forecast, installed  # noqa: E402
from support.patroni import PatroniCluster  # noqa: E402
from support.ports import free_port  # noqa: E402
from support.postgres import HOST, PostgresServer  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402
from support.waiting import await_condition  # noqa: E402
from support.writers import SCHEMA, Writers  # noqa: E402

WRITERS = 8
PAUSE_SECONDS = 0.05
DEADLINE_SECONDS = 120
PATRONI_DEFAULTS = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}
PATRONI_TUNED = {"ttl": 10, "loop_wait": 1, "retry_timeout": 3}


@dataclass
class Site:
    """Two servers and their manager. `first` begins as the primary."""

    first: PostgresServer
    second: PostgresServer
    ports: list[int]  # for clients
    can_fail_over: Callable[[], bool]
    switch_over: Callable[[], object]

    def connect(self, **parameters: Any) -> psycopg.Connection:
        """Tries every 50 ms, as an application would after a disconnect."""
        parameters |= {"host": ",".join(HOST for _ in self.ports), "port": ",".join(map(str, self.ports))}
        deadline = time.monotonic() + DEADLINE_SECONDS
        while True:
            try:
                return psycopg.connect(user="postgres", autocommit=True, target_session_attrs="read-write", **parameters)
            except psycopg.OperationalError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)

    def await_synchronous(self, primary: PostgresServer) -> None:
        confirms = "SELECT 1 FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')"
        await_condition(lambda: primary.query(confirms) and self.can_fail_over(), DEADLINE_SECONDS, "the standby is synchronous")


def start_pgbalancer(session: SessionDirectory, stack: contextlib.ExitStack) -> Site:
    cluster = MovingCluster(session, standbys=1, max_slot_wal_keep_size="10GB")
    stack.callback(cluster.stop)
    settings: dict = ADMIN | data_directories(cluster) | {"demote_command": installed("demote_command"), "health_check_period": None}
    balancer = PgBalancer(session, cluster, synchronous_mode="on", use_slots="on", **settings)
    stack.callback(balancer.stop)

    def switch_over() -> None:
        balancer.command("ctl", "promote", "1").check_returncode()
        assert await_outcome(balancer, "switchover").startswith("succeeded")

    return Site(cluster.nodes[0], cluster.nodes[1], [balancer.port], lambda: forecast(balancer)["ready"], switch_over)


def start_haproxy(session: SessionDirectory, stack: contextlib.ExitStack, patroni: PatroniCluster) -> int:
    """Checks the members as often as Patroni's example configuration does."""
    port, path = free_port(), session.make("haproxy") / "haproxy.cfg"
    lines = ["listen primary", f"bind {HOST}:{port}", "timeout connect 4s", "timeout client 30m", "timeout server 30m", "option httpchk",
             "default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions"]  # fmt: skip
    lines += [f"server {member.name} {HOST}:{member.port} check port {member.rest_port}" for member in patroni.members.values()]
    path.write_text("\n".join(lines) + "\n")
    stack.callback(processes.stop, processes.spawn(["/usr/sbin/haproxy", "-db", "-f", path], stderr=subprocess.DEVNULL))
    return port


def start_patroni(session: SessionDirectory, stack: contextlib.ExitStack, timing: dict, proxy: bool) -> Site:
    patroni = stack.enter_context(PatroniCluster(session, dynamic=timing | {"synchronous_mode": True}))
    first, second = patroni.members.values()

    def can_fail_over() -> bool:
        return any(member["role"] == "sync_standby" for member in patroni.leader.rest.get("/cluster").json["members"])

    ports = [start_haproxy(session, stack, patroni)] if proxy else [first.port, second.port]
    return Site(first, second, ports, can_fail_over, lambda: patroni.switchover(second.name, DEADLINE_SECONDS))


MANAGERS: dict[str, Callable[[SessionDirectory, contextlib.ExitStack], Site]] = {
    "pgbalancer": start_pgbalancer,
    "patroni": lambda session, stack: start_patroni(session, stack, PATRONI_DEFAULTS, proxy=True),
    "patroni-tuned": lambda session, stack: start_patroni(session, stack, PATRONI_TUNED, proxy=False),
}


def one_round(site: Site) -> Iterator[tuple[str, tuple[float, int, int]]]:
    """Yields each event with its longest gap, its disconnects and its other errors."""
    site.first.query(SCHEMA)
    site.await_synchronous(site.first)
    with Writers(site, "postgres", WRITERS, PAUSE_SECONDS) as writers:

        def lose_standby(lose: Callable[[], None]) -> None:
            lose()
            writers.await_done(deadline=DEADLINE_SECONDS)
            site.second.start()
            site.await_synchronous(site.first)

        def switch_over() -> None:
            site.switch_over()
            site.await_synchronous(site.second)

        events: dict[str, Callable[[], None]] = {
            "standby rebooted": lambda: lose_standby(site.second.stop),
            "standby crashed": lambda: lose_standby(site.second.kill),
            "switchover": switch_over,
            "primary crashed": site.second.kill,
        }
        for name, happen in events.items():
            time.sleep(random.uniform(0, PATRONI_DEFAULTS["loop_wait"]))  # at any point of the managers' cycles
            began = time.monotonic()
            writers.await_done(deadline=DEADLINE_SECONDS)
            happen()
            writers.await_done(deadline=DEADLINE_SECONDS)
            failures = [failure.disconnected for failure in writers.failures if failure.at >= began]
            yield name, (writers.longest_gap(since=began), failures.count(True), failures.count(False))
    writers.check_books(site.first)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--managers", nargs="+", choices=list(MANAGERS), default=list(MANAGERS))
    arguments = parser.parse_args()
    for manager in arguments.managers:
        results = defaultdict(list)
        for _ in range(arguments.rounds):
            with contextlib.ExitStack() as stack:
                session = SessionDirectory()
                stack.callback(session.remove)
                for event, figures in one_round(MANAGERS[manager](session, stack)):
                    results[event].append(figures)
                    print(manager, event, figures, file=sys.stderr)
        for event, rounds in results.items():
            gaps, disconnects, errors = zip(*rounds)
            print(f"{manager}, {event}: {statistics.median(gaps):.2f} s ({min(gaps):.2f} to {max(gaps):.2f}) without a commit; "
                  f"disconnects {list(disconnects)}; other errors {list(errors)}", flush=True)  # fmt: skip


if __name__ == "__main__":
    main()
