#!/usr/bin/python3
"""demo_cluster.py: three machines with a PostgreSQL and a pgbalancer each, and what becomes of a client when they lose their power.

The machines are network namespaces of this one, so it takes root. Everything ends with the demo, and nothing is left.
"""

import contextlib
import os
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "test"))

from psql_session import PsqlSession  # noqa: E402
from support.bctl import Done  # noqa: E402
from support.lab import namespaces  # noqa: E402
from support.lab.host import BALANCER_PORT  # noqa: E402
from support.lab.laboratory import Laboratory  # noqa: E402
from support.lab.switch import VIRTUAL_ADDRESS  # noqa: E402
from support.paths import postgres_program  # noqa: E402
from support.tempdirs import SessionDirectory  # noqa: E402
from support.waiting import await_condition  # noqa: E402

PAUSE = 0.5  # between two visits, seconds


def say(text: str = "") -> None:
    print(text, flush=True)


def step(text: str) -> None:
    say(f"\n=== {text}")


class Visitor:
    """A client that writes a row again and again, at the virtual address, in one psql session."""

    def __init__(self, lab: Laboratory):
        # Whoever waits for an answer from a dead machine has to give up by itself.
        impatience = "connect_timeout=2 tcp_user_timeout=1500 keepalives_idle=1 keepalives_interval=1"
        conninfo = f"host={VIRTUAL_ADDRESS} port={BALANCER_PORT} user=app dbname=postgres {impatience}"
        say(f'$ psql "{conninfo}"')
        with lab.outside.namespace.entered():
            self._session = PsqlSession(str(postgres_program("psql")), conninfo)
        self.visits = 0  # that the client was told of
        self.last_visit = 0.0

    def visit(self) -> None:
        """Writes one row, and tries again until that is certain. What psql shows is shown here."""
        number, last = self.visits + 1, ""
        # One that was written without an answer is written once all the same.
        insert = f"INSERT INTO visits VALUES ({number}) ON CONFLICT (id) DO UPDATE SET at = now()"
        while self.visits < number:
            for line in self._session.ask(f"{insert} RETURNING current_setting('cluster_name');"):
                if line.startswith("server"):
                    self.visits = number
                    line = f"visit {number} is written at {line}"
                if line != last:
                    say(f"  {time.strftime('%T')}  {line}")
                last = line
        self.last_visit = time.monotonic()
        time.sleep(PAUSE)

    def visit_often(self, count: int) -> None:
        for _ in range(count):
            self.visit()

    def count(self) -> int:
        return int(self._session.ask("SELECT count(*) FROM visits;")[-1])

    def close(self) -> None:
        self._session.close()


def bctl(lab: Laboratory, *command: str) -> Done:
    """On a machine that lives."""
    host = next(host for host in lab.hosts if host.balancer is not None and host.balancer.running)
    return host.bctl(*command)


def show(lab: Laboratory, *command: str) -> None:
    say(f"$ bctl {' '.join(command)}")
    say(bctl(lab, "--format", "table", *command).out)


def all_are_there(lab: Laboratory) -> bool:
    return all(status in ("LEADER", "STANDBY") for _, _, _, status, *_ in bctl(lab, "watchdog", "members").rows)


def lose_machine(lab: Laboratory, visitor: Visitor, host: int, what: str) -> None:
    step(f"Machine {host}, {what}, loses its power")
    visitor.visit_often(2)
    lost = time.monotonic()
    lab.hosts[host].lose_power()
    say(f"  {time.strftime('%T')}  machine {host} is dead")
    visitor.visit_often(1)
    say(f"The client has waited for {visitor.last_visit - lost:.1f} s. The address is at machine {lab.await_leader()}.")
    visitor.visit_often(3)


def run(session: SessionDirectory, stack: contextlib.ExitStack) -> None:
    step("Three machines with a PostgreSQL and a pgbalancer each")
    # The primary is on machine 0, which is the last to lead.
    lab = stack.enter_context(Laboratory(session, wd_priority0=0))
    lab.servers[0].query("CREATE TABLE visits (id int PRIMARY KEY, at timestamptz DEFAULT now())")
    lab.servers[0].query("GRANT ALL ON visits TO app")
    leader = lab.await_leader()
    show(lab, "watchdog", "members")

    step(f"A client at the virtual address {VIRTUAL_ADDRESS}")
    visitor = Visitor(lab)
    stack.callback(visitor.close)
    visitor.visit_often(3)
    lose_machine(lab, visitor, leader, "which leads and has the address")

    step(f"Machine {leader} is back")
    lab.hosts[leader].power_up()
    await_condition(lambda: all_are_there(lab), 30, "all pgbalancers are there")
    lab.await_unity()
    show(lab, "watchdog", "members")
    lose_machine(lab, visitor, 0, "which has the primary")
    show(lab, "nodes")
    there = visitor.count()
    assert there == visitor.visits, f"of {visitor.visits} visits {there} are there"
    step(f"No data was lost: the table has all {there} rows. The demo ends and removes its files.")


def main() -> int:
    obstacle = namespaces.why_impossible()
    if obstacle:
        say(f"The demo cannot create its network namespaces: {obstacle}")
        return 1
    os.environ.setdefault("PGBALANCER_BIN", str(ROOT / "build/bin/pgbalancer"))
    session = SessionDirectory()
    try:
        with contextlib.ExitStack() as stack:
            run(session, stack)
        return 0
    except (AssertionError, RuntimeError, OSError, KeyboardInterrupt) as error:
        say(f"\nThe demo failed: {error or type(error).__name__}")
        return 1
    finally:
        session.remove()


sys.exit(main())
