"""Transactions per second and CPU per transaction, cell by cell, in interleaved rounds.

A cell is a pgbench protocol, a number of clients and what they run; a sample is one pgbench run of one contestant in
one cell of one round. All contestants stay up during the whole run. Within a round the cells come in random order, and
within a cell the contestants, one right after another: figures of one round are comparable with each other even if the
machine has changed since the round before.

CPU is that of all the contestant's processes from just before pgbench starts until just after it ends, clients'
logins included, divided by the transactions of that pgbench. The servers' CPU is taken in the same way, over all
processes of all nodes.
"""

import os
import random
import re
import subprocess
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass

import procfs
from loads import SELECT_ONLY, Load
from neighbour import half_a_core_busy
from proxies import USER, PgBalancer, PgBouncer, Proxy, Setup
from support.paths import postgres_program
from support.postgres import HOST

PROTOCOLS = ["simple", "extended", "prepared"]
CLIENTS = [16, 48]
POOL_CLIENTS, POOL_CAPACITY = 48, 8


@dataclass(frozen=True)
class Cell:
    """`pool`: few server connections for many clients, which only poolers can do. `busy`: something else keeps half a
    core busy. `label`: its name, if that does not follow from the rest.
    """

    protocol: str
    clients: int
    pool: bool = False
    load: Load = SELECT_ONLY
    tls: bool = False
    busy: bool = False
    label: str = ""
    user: str = USER

    @property
    def name(self) -> str:
        if self.label:
            return self.label
        if self.load != SELECT_ONLY:
            return f"routing-{self.load.name}-{self.protocol}"
        return f"{self.protocol}-{self.clients}" + (f"-on-{POOL_CAPACITY}" if self.pool else "-busy" if self.busy else "")


CELLS = [Cell(protocol, clients) for protocol in PROTOCOLS for clients in CLIENTS] + [
    Cell(protocol, POOL_CLIENTS, pool=True) for protocol in PROTOCOLS
]
# Only of poolers: one client's latency, and a machine that has something else to do.
CELLS += [Cell(protocol, 1) for protocol in PROTOCOLS]
ONE_CLIENT_SAMPLES = 5  # a round: what it waits for hardly differs from pooler to pooler
CELLS += [Cell(protocol, clients, busy=True) for protocol in PROTOCOLS for clients in CLIENTS]


@dataclass
class Sample:
    round: int
    cell: str
    proxy: str
    transactions: int = 0
    tps: float = 0.0
    cpu_us: float | None = None  # per transaction; None: no proxy, or not to be had
    server_cpu_us: float | None = None  # per transaction
    opened: int | None = None  # server connections opened during the sample; None: not counted
    foreign: float = 0.0  # share of the machine that went to others
    error: str = ""  # then the figures mean nothing


class PgbenchFailed(Exception):
    pass


def parse_pgbench(output: str) -> tuple[int, float]:
    """Transactions and transactions per second of pgbench's report; PgbenchFailed if there are none or some failed."""
    transactions = re.search(r"number of transactions actually processed: (\d+)", output)
    tps = re.search(r"tps = ([\d.]+) \((?:without initial connection time|including reconnection times)\)", output)
    failed = re.search(r"number of failed transactions: (\d+)", output)
    if not transactions or not tps or int(transactions.group(1)) == 0 or (failed and int(failed.group(1)) > 0):
        raise PgbenchFailed("no report of pgbench, or failed transactions in it")
    return int(transactions.group(1)), float(tps.group(1))


def pgbench_argv(proxy: Proxy, cell: Cell, how_long: list[str], jobs: int = 1) -> list[str]:
    """`how_long`: -T seconds or -t transactions."""
    protocol = cell.protocol
    return [
        postgres_program("pgbench"), "-n", "-M", protocol, "-c", str(cell.clients), "-j", str(jobs), *how_long,
        *cell.load.arguments,
        "-h", HOST, "-p", str(proxy.port), "-U", cell.user, proxy.database(protocol),
    ]  # fmt: skip


def run_pgbench(proxy: Proxy, cell: Cell, seconds: float, jobs: int) -> tuple[int, float]:
    argv = pgbench_argv(proxy, cell, ["-T", str(max(1, round(seconds)))], jobs)
    environment = os.environ | {"PGSSLMODE": "require" if cell.tls else "disable"}
    try:
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=seconds + 60)
    except subprocess.TimeoutExpired:
        raise PgbenchFailed(f"pgbench hangs: no end {60} s after its time") from None
    if done.returncode != 0:
        lines = [line for line in done.stderr.splitlines() if "error" in line.lower()]
        raise PgbenchFailed(f"pgbench exits with {done.returncode}: {lines[0] if lines else done.stderr[-200:]}")
    transactions, tps = parse_pgbench(done.stdout)
    return transactions * cell.load.statements, tps * cell.load.statements


def _server_cpu_us(proxy: Proxy) -> float:
    return sum(procfs.server_cpu_us(pid) for pid in proxy.postmaster_pids)


class Tournament:
    """The contestants of both kinds of cell, and the samples taken so far."""

    def __init__(self, setup: Setup, proxies: list[Proxy], cells: list[Cell], seconds: float, jobs: int):
        self._cells = cells
        self._seconds = seconds
        self._jobs = jobs
        self._for_pool: list[Proxy] = []
        self._proxies = proxies
        if any(cell.pool for cell in cells):
            kinds = [kind for kind in (PgBouncer, PgBalancer) if any(isinstance(p, kind) for p in proxies)]
            self._for_pool = [kind(setup, capacity=POOL_CAPACITY) for kind in kinds]
        self.samples: list[Sample] = []

    def contestants(self, cell: Cell) -> list[Proxy]:
        proxies = self._for_pool if cell.pool else self._proxies
        if cell.busy or cell.clients == 1:
            proxies = [proxy for proxy in proxies if isinstance(proxy, (PgBouncer, PgBalancer))]
        return [proxy for proxy in proxies if proxy.database(cell.protocol)]

    def run(self, proxy: Proxy, cell: Cell, seconds: float) -> tuple[int, float]:
        """Runs the cell's load; returns its transactions, and how many that is per second."""
        return run_pgbench(proxy, cell, seconds, self._jobs)

    def take_sample(self, round_number: int, proxy: Proxy, cell: Cell) -> Sample:
        sample = Sample(round_number, cell.name, proxy.name)
        machine = procfs.MachineSample(os.getpid())
        before = procfs.CpuSample(proxy.root_pid) if proxy.root_pid else None
        servers_before = _server_cpu_us(proxy)
        try:
            with half_a_core_busy() if cell.busy else nullcontext():
                sample.transactions, sample.tps = self.run(proxy, cell, self._seconds)
        except PgbenchFailed as error:
            sample.error = str(error)
            return sample
        sample.server_cpu_us = (_server_cpu_us(proxy) - servers_before) / sample.transactions
        if before:
            spent_us, lost = procfs.CpuSample(proxy.root_pid).since(before)
            if lost:
                sample.error = f"{lost} of its threads ended during the run"
            sample.cpu_us = spent_us / sample.transactions
        sample.foreign = procfs.MachineSample(os.getpid()).foreign_share(machine)
        return sample

    def warm_up(self) -> None:
        """Server connections are opened and caches filled before anything is measured."""
        for cell in self._cells:
            for proxy in self.contestants(cell):
                try:
                    self.run(proxy, cell, 1)
                except PgbenchFailed:
                    pass  # the samples will say so

    def play(self, rounds: int, progress: Callable[[Sample], None]) -> None:
        for first in range(1, rounds + 1):
            numbered = [
                (first + again * rounds, cell)
                for cell in self._cells
                for again in range(ONE_CLIENT_SAMPLES if cell.clients == 1 else 1)
            ]
            for number, cell in random.sample(numbered, len(numbered)):
                contestants = self.contestants(cell)
                for proxy in random.sample(contestants, len(contestants)):
                    sample = self.take_sample(number, proxy, cell)
                    self.samples.append(sample)
                    progress(sample)

    def stop(self) -> None:
        for proxy in self._for_pool:
            proxy.stop()
