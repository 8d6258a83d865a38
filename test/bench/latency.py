#!/usr/bin/python3
"""The 99th percentile of a read's latency at half load, through pgbalancer and pgbouncer. Prints Markdown.

    test/bench/latency.py [ROUNDS]

Half load is half of the rate that pgbouncer reaches, and both poolers get that rate. Latency counts from the time at which a read was due.
"""

import statistics
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from loads import Load  # noqa: E402
from pairs import compared_row  # noqa: E402
from proxies import PgBalancer, PgBouncer, Proxy  # noqa: E402
from stage import stage  # noqa: E402
from throughput import Cell, pgbench_argv, run_pgbench  # noqa: E402

SECONDS = 5
READERS = Cell("extended", 16)
# An ORM's bulk update. Each has another alias, so pgbalancer has not seen it before. It changes no row, and costs the server little.
_BRANCHES = " ".join(f"WHEN aid = {row} THEN 'the new text of row {row}'" for row in range(5000))
# What one further client sends twice a second.
NEIGHBOURS = {
    "Alone": "",
    "Beside statements of 250 kB": f"UPDATE pgbench_accounts a:shape SET filler = CASE {_BRANCHES} END WHERE false",
    "Beside results of 10 MB": "SELECT repeat('x', 1000) FROM generate_series(1, 10000)",
}


def start_neighbour(proxy: Proxy, statement: str, directory: Path) -> subprocess.Popen[bytes]:
    script = directory / "neighbour.sql"
    script.write_text(f"\\set shape random(1, 1000000000)\n{statement};\n\\sleep 500 ms\n")
    cell = replace(READERS, protocol="simple", clients=1, load=Load(arguments=("-f", str(script))))
    return subprocess.Popen(pgbench_argv(proxy, cell, ["-T", str(SECONDS)]), stdout=subprocess.DEVNULL)


def p99_ms(proxy: Proxy, rate: float, statement: str, directory: Path) -> float:
    neighbour = start_neighbour(proxy, statement, directory) if statement else None
    options = ["-T", str(SECONDS), "-R", str(round(rate)), "--log", f"--log-prefix={directory}/log"]
    subprocess.run(pgbench_argv(proxy, READERS, options), check=True, stdout=subprocess.DEVNULL)
    if neighbour and neighbour.wait() != 0:
        raise RuntimeError("the neighbour has failed")
    (log,) = directory.glob("log.*")
    latencies_us = [int(line.split()[2]) for line in log.read_text().splitlines()]
    log.unlink()
    return statistics.quantiles(latencies_us, n=100)[98] / 1000


def main(rounds: int) -> None:
    with stage(workers=2, transport="tcp", scale=10) as setup, ExitStack() as running:
        proxies: list[Proxy] = []
        for contestant in PgBouncer, PgBalancer:
            proxies.append(contestant(setup))
            running.callback(proxies[-1].stop)
            run_pgbench(proxies[-1], READERS, 2, jobs=1)
        rate = run_pgbench(proxies[0], READERS, 5, jobs=1)[1] / 2
        directory = setup.session.make("latency")
        print(f"| p99 at {rate:,.0f} reads a second | pgbouncer | pgbalancer | Ratio |\n" + "|---" * 4 + "|")
        for name, statement in NEIGHBOURS.items():
            print(compared_row(name, proxies, lambda proxy: p99_ms(proxy, rate, statement, directory), rounds, "ms"), flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 7)
