"""A site, set up as doc/CLUSTER.md says, meets the events of an ordinary year while clients write.

After each event, the site must become complete without a person. No acknowledged commit may be lost, no two servers may have been
writable together, and every unit must be active. Each test prints the longest time for which a writer waited.
"""

import contextlib
import math
import re
import time
from functools import partial

import pytest

from support.canceling_writers import CancelingWriters
from support.examples import code_blocks
from support.machines.group import VIRTUAL_ADDRESS, on_each
from support.machines.load import LOGIN, Load
from support.machines.state import check_units, is_complete, leader
from support.paths import ROOT
from support.speed_limits import ALONE, speed_limit
from support.waiting import PATIENCE, await_condition

pytestmark = pytest.mark.timeout(1500)

ROLES = ("standby", "leader", "primary", "primary and leader")


def from_manual(beginning: str) -> str:
    """Returns the manual's first command that begins like that."""
    blocks = code_blocks((ROOT / "doc/CLUSTER.md").read_text()).values()
    return next(line for section in blocks for block in section for line in block.splitlines() if line.startswith(beginning))


def type_in(machine, command: str) -> str:
    """Runs a command at a terminal, and answers its questions with yes."""
    return machine.run(command, terminal=True, input="yes\n" * 3, deadline=180).stdout


def join_command(output: str) -> str:
    return re.findall(r"pgbalancer join \S+ \S+(?=\s*$)", output, re.M)[-1]


class Events:
    """Runs events on a site under load, and keeps the longest gap between commits of each."""

    def __init__(self, machines, load: Load):
        self.machines = machines
        self.load = load
        self.gaps: dict[str, float] = {}

    def machine_with(self, role: str):
        """Moves the leader if necessary. A "standby" is a synchronous one, because the loss of that standby delays commits."""
        primary = self.machines.primary()
        synchronous = await_condition(lambda: primary.query("SELECT application_name FROM pg_stat_replication WHERE sync_state <> 'async' "
                                                            "ORDER BY sync_state = 'potential' LIMIT 1"))
        standby = next(machine for machine in self.machines if machine.name == synchronous)
        chosen = primary if "primary" in role else standby
        leading = chosen if "leader" in role else next(machine for machine in self.machines if machine not in (primary, standby))
        if leader(self.machines) is not leading:
            primary.run(f"bctl watchdog transfer {leading.number}")
            await_condition(lambda: leader(self.machines) is leading, 30)
        return chosen

    def await_loss(self, lost) -> None:
        """Returns when the other machines have given `lost` up, and the application writes without it."""
        other = next(machine for machine in self.machines if machine is not lost)
        await_condition(lambda: "LOST" in other.run("bctl watchdog members").stdout, 60, f"{lost} is lost", interval=0.25)
        self.load.await_commits()

    @contextlib.contextmanager
    def event(self, name: str, limit: float = math.inf):
        self.load.await_commits()
        began = time.monotonic()
        yield
        self.load.await_commits()
        await_condition(lambda: is_complete(self.machines), 120, f"the site is complete after: {name}", interval=0.25)
        await_condition(lambda: check_units(self.machines) is None, 30)
        self.load.await_commits([*self.load.application, self.load.direct[self.machines.primary().number]])
        self.gaps[name] = self.load.longest_gap(since=began)
        self.load.check()
        assert self.machines.primary().query("SELECT count(*) FROM orders") == "1000"
        assert self.gaps[name] <= limit, name


@pytest.fixture
def site(machines, capsys):
    """From one server with data to three machines, in three commands."""
    machines[0].query("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
    join = join_command(type_in(machines[0], from_manual("pgbalancer init --cluster")))
    type_in(machines[1], join)
    type_in(machines[2], join)
    await_condition(lambda: is_complete(machines), 30, interval=0.25)
    with Load(machines) as load:
        events = Events(machines, load)
        yield events
    with capsys.disabled():
        print(f"\n{'Event':<45}Longest gap between commits")
        print("".join(f"{name:<45}{gap:5.1f} s\n" for name, gap in events.gaps.items()))


@speed_limit(12)
def test_each_role_loses_power(site, limit):
    for role in ROLES:
        machine = site.machine_with(role)
        with site.event(f"power failure of the {role}", limit):
            machine.power_off()
            site.await_loss(machine)
            machine.boot()


def test_each_role_is_cut_off(site):
    for role in ROLES:
        machine = site.machine_with(role)
        with site.event(f"partition of the {role}"):
            machine.cut()
            site.await_loss(machine)
            machine.reconnect()


@speed_limit(5)
def test_each_role_reboots(site, limit):
    for role in ROLES:
        machine = site.machine_with(role)
        with site.event(f"reboot of the {role}", limit):
            machine.shut_down("reboot")
            # A real machine is away for much longer than these.
            site.load.await_commits()
            machine.boot()


@pytest.mark.parametrize("rounds, limit", [(30, math.inf), pytest.param(6, 4 * PATIENCE, marks=ALONE)], ids=["30", "timed"])
def test_writers_that_cancel_lose_nothing_in_failovers(site, rounds, limit):
    machines = site.machines
    machines.primary().query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    with CancelingWriters(partial(machines.connect, VIRTUAL_ADDRESS, 9999, **LOGIN), machines.client.entered) as writers:
        for _ in range(rounds):
            old = machines.primary()
            await_condition(lambda: re.search(r"node \d would be promoted", old.run("pgbalancer ctl forecast").stdout), 60)
            writers.await_commits()
            old.run("kill -STOP " + old.query("SELECT string_agg(pid::text, ' ') FROM pg_stat_replication"))
            await_condition(lambda: old.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
            old.run(f"systemctl kill --signal=KILL {old.postgres_unit}")
            writers.check(time.monotonic(), lambda: map(int, await_condition(machines.primary).query("TABLE written").split()))
            machines.primary().run(f"bctl nodes recover {old.number} --yes", deadline=180)
            await_condition(lambda: is_complete(machines), 120, interval=0.25)
    site.load.check_commits()
    print(writers.figures())
    assert writers.longest_gap() <= limit


@speed_limit(2)
def test_after_a_switchover_commits_wait_for_no_synchronous_list(site, limit):
    for number in 1, 2, 0:
        with site.event(f"switchover to node {number}", limit):
            site.machines.primary().run(f"bctl switchover {number} --yes", deadline=120)


def test_all_machines_lose_power(site):
    with site.event("power failure of all machines"):
        on_each(site.machines, lambda machine: machine.power_off())
        on_each(site.machines, lambda machine: machine.boot())


def test_apt_updates_postgresql_and_pgbalancer(site, package):
    for name, updated in (("PostgreSQL", f"postgresql-{site.machines[0].version}"), ("pgbalancer", package)):
        for role in ("standby", "leader", "primary"):
            machine = site.machine_with(role)
            with site.event(f"update of {name} on the {role}"):
                machine.install(updated)
            unit = machine.postgres_unit if name == "PostgreSQL" else "pgbalancer"
            assert "(deleted)" not in machine.run(f"readlink /proc/$(systemctl show --value -p MainPID {unit})/exe").stdout


def test_a_new_machine_replaces_the_lost_primary(site):
    lost = site.machine_with("primary and leader")
    with site.event("replacement of the primary and leader"):
        lost.power_off()
        site.await_loss(lost)
        join = join_command(type_in(site.machines.primary(), from_manual("pgbalancer token")))
        lost.wipe()
        type_in(lost, join)
