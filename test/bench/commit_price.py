#!/usr/bin/python3
"""What the default synchronous_mode costs: pgbench's simple-update through pgbalancer, with the mode and without it in turn.

The primary and its standby sync their files, so TMPDIR must be on a disk. With PGBALANCER_BIN another program than build/bin/pgbalancer.
"""

import argparse
import contextlib
import re
import statistics
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from support.balancer import PgBalancer  # noqa: E402
from support.inspection import ctl  # noqa: E402
from support.moving_cluster import ADMIN  # noqa: E402
from support.paths import postgres_program  # noqa: E402
from support.postgres import PostgresCluster  # noqa: E402
from support.synchronous_mode import await_holders, listed  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402
from support.waiting import await_condition  # noqa: E402


def pgbench(balancer: PgBalancer, *arguments: str) -> str:
    command = [str(postgres_program("pgbench")), *arguments, balancer.conninfo(user="postgres", dbname="postgres")]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def measure(balancer: PgBalancer, cluster: PostgresCluster, mode: str, clients: int, seconds: int) -> float:
    """Returns the transactions in a second."""
    ctl(balancer, "set", f"synchronous_mode={mode}")
    if mode == "off":
        await_condition(lambda: listed(cluster.primary) == "", what="commits wait for no standby")
    else:
        await_holders(balancer, 1)
    report = pgbench(balancer, "-n", "-b", "simple-update", "-c", str(clients), "-T", str(seconds))
    return float(re.findall(r"tps = ([\d.]+)", report)[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        session = SessionDirectory()
        stack.callback(session.remove)
        cluster = PostgresCluster(session, standbys=1, fsync="on", synchronous_commit="on")
        stack.callback(cluster.stop)
        settings: dict = ADMIN
        balancer = PgBalancer(session, cluster, **settings)
        stack.callback(balancer.stop)
        pgbench(balancer, "-i", "-s", "2")
        for clients in 1, 16:
            rounds = [[measure(balancer, cluster, mode, clients, arguments.seconds) for mode in ("off", "auto")]
                      for _ in range(arguments.rounds)]  # fmt: skip
            without, waiting = (statistics.median(column) for column in zip(*rounds))
            ratios = [auto / off for off, auto in rounds]
            print(f"{clients} clients: {without:.0f} transactions a second with off, and {waiting:.0f} with auto; "
                  f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})", flush=True)  # fmt: skip


if __name__ == "__main__":
    main()
