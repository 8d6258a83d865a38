#!/usr/bin/python3
"""How long clients wait in `pgbalancer upgrade`, and what a relayed TLS client costs. Prints Markdown.

    test/bench/upgrade_wait.py [CLIENTS …]
"""

import contextlib
import resource
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from crowd import SYNC, Crowd, no_error, parse, query, trusting  # noqa: E402
from support import processes  # noqa: E402
from support.authority import Authority  # noqa: E402
from support.balancer import PgBalancer  # noqa: E402
from support.postgres import PostgresCluster  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402
from support.upgrades import upgrade  # noqa: E402

ROUNDS = 5
BUSY_CLIENTS = 16
READ = query("SELECT n FROM numbers WHERE n = 1")


def longest_wait(balancer: PgBalancer, clients: int) -> float:
    """Half of the clients use TLS. They are new, so the upgrade has to give them to a relay."""
    with Crowd(balancer.port, "app", "postgres") as plain, Crowd(balancer.port, "app", "postgres", trusting()) as encrypted:
        for crowd in plain, encrypted:
            crowd.grow(clients // 2)
            for request in query("SET work_mem = '8MB'"), parse("own", "SELECT n FROM numbers WHERE n = $1") + SYNC:
                assert crowd.ask(lambda _: request, no_error).all_right
        with ThreadPoolExecutor(1) as thread:
            upgraded = thread.submit(upgrade, balancer)
            latencies: list[float] = []
            while not upgraded.done():
                latencies += encrypted.keep_busy(encrypted.clients[:BUSY_CLIENTS], READ, 2).latencies
            upgraded.result()
        assert all(crowd.ask(lambda _: READ, no_error).all_right for crowd in (plain, encrypted))
        return max(latencies)


def cpu_per_read(balancer: PgBalancer, crowd: Crowd) -> float:
    pids = processes.children(balancer.pid)
    before = sum(map(processes.cpu_seconds, pids))
    reads = crowd.keep_busy(crowd.clients, READ, 2).answered
    return float(sum(map(processes.cpu_seconds, pids)) - before) / reads


def relay_cost(balancer: PgBalancer) -> list[float]:
    """For each round, pgbalancer's CPU time for a relayed client's read, divided by that for a new TLS client's."""
    with Crowd(balancer.port, "app", "postgres", trusting()) as relayed, Crowd(balancer.port, "app", "postgres", trusting()) as new:
        relayed.grow(BUSY_CLIENTS)
        upgrade(balancer)
        new.grow(BUSY_CLIENTS)
        return [cpu_per_read(balancer, relayed) / cpu_per_read(balancer, new) for _ in range(ROUNDS)]


def main(sizes: list[int]) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        session = SessionDirectory()
        stack.callback(session.remove)
        cluster = PostgresCluster(session, standbys=1)
        stack.callback(cluster.stop)
        cluster.primary.query("CREATE TABLE numbers AS SELECT 1 AS n; GRANT SELECT ON numbers TO app")
        certificate, key = Authority(session.make("tls")).sign("pgbalancer")
        balancer = PgBalancer(session, cluster, ssl="on", ssl_cert=certificate, ssl_key=key, max_client_conn=max(sizes) + 100)
        stack.callback(balancer.stop)
        print("| Clients | Longest wait: median | Highest |\n|---|---|---|")
        for size in sizes:
            waits = [longest_wait(balancer, size) for _ in range(ROUNDS)]
            print(f"| {size:,} | {statistics.median(waits):.2f} s | {max(waits):.2f} s |", flush=True)
        costs = relay_cost(balancer)
        print(f"\nCPU time of a relayed read: {statistics.median(costs):.2f} times ({min(costs):.2f} to {max(costs):.2f})")


if __name__ == "__main__":
    main([int(size) for size in sys.argv[1:]] or [100, 1000, 5000])
