"""What a site on the machines looks like from outside, however it was set up."""

from .group import VIRTUAL_ADDRESS, Machines
from .machine import Machine


def leader(machines: Machines) -> Machine:
    """Returns the one running machine that has the virtual address. Otherwise raises AssertionError."""
    found = [machine for machine in machines if machine.network and f" {VIRTUAL_ADDRESS}/" in machine.network.run("ip", "address")]
    assert len(found) == 1, f"the virtual address is on {found}"
    return found[0]


def check_units(machines: Machines) -> None:
    """On each running machine, pgbalancer and PostgreSQL run in their units, and no unit has failed."""
    for machine in (machine for machine in machines if machine.is_on):
        units = ["pgbalancer.service", machine.postgres_unit]
        states = machine.run(f"systemctl is-active {' '.join(units)}", check=False).stdout.split()
        assert states == ["active"] * len(units), f"{machine}: {dict(zip(units, states))}"
        failed = machine.run("systemctl list-units --failed --no-legend").stdout
        assert not failed, f"{machine}: {failed}"


def is_complete(machines: Machines) -> bool:
    """Whether one server is the primary, all others stream from it, and every member uses all of them.

    Raises AssertionError with the reason instead of returning false, as await_condition() expects.
    """
    primary = machines.primary()
    streaming = primary.query("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")
    assert int(streaming) == len(machines) - 1, f"{streaming} standbys stream from {primary}"
    for machine in machines:
        nodes = machine.run("bctl nodes").stdout
        assert sum(line.split()[4:5] == ["up"] for line in nodes.splitlines()) == len(machines), f"{machine}:\n{nodes}"
        members = machine.run("bctl watchdog members").stdout
        assert (members.count("LEADER"), members.count("STANDBY")) == (1, len(machines) - 1), f"{machine}:\n{members}"
    return bool(leader(machines))
