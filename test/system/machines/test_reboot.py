"""A plain reboot is a planned event: the primary is handed over, and writes stop only for a moment."""

import time

from support.machines.group import on_each
from support.machines.load import Load
from support.machines.state import is_complete, leader
from support.waiting import PATIENCE, await_condition


def synchronous_standby(site):
    name = await_condition(lambda: site.primary().query("SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'"), 30)
    return next(machine for machine in site if machine.name == name)


def await_complete(site) -> None:
    await_condition(lambda: is_complete(site), 90, "the site is complete", interval=0.25)
    synchronous_standby(site)


def lead_from(site, machine) -> None:
    if leader(site) is not machine:
        machine.run(f"bctl watchdog transfer {machine.number}")
        await_condition(lambda: leader(site) is machine, 30, f"{machine} leads")


def test_a_reboot_of_any_machine_stops_writes_only_briefly(hand_written_site):
    site = hand_written_site(ssh=False, init_options="--synchronous --use-slots")
    site[0].run("systemctl stop pgbalancer-hand-over pgbalancer && systemctl start pgbalancer")
    await_complete(site)
    assert site.primary() is site[0]

    gaps = {}
    with Load(site) as load:
        for role, leads in ("primary", True), ("primary", False), ("standby", True):
            primary = site.primary()
            machine = primary if role == "primary" else synchronous_standby(site)
            lead_from(site, machine if leads else synchronous_standby(site))
            load.await_commits()
            began = time.monotonic()
            machine.shut_down("systemctl reboot")
            load.await_commits()
            assert (site.primary() is primary) == (role == "standby")
            machine.boot()
            await_complete(site)
            gaps[role, leads] = round(load.longest_gap(since=began), 1)
            assert "pg_rewind" not in "".join(one.journal("-u", "pgbalancer") for one in site)
        print(f"longest time without a commit: {gaps}")
        load.check()
    assert max(gaps.values()) <= 5 * PATIENCE, gaps


def test_all_machines_shut_down_together_and_start_again(hand_written_site):
    site = hand_written_site(ssh=False, init_options="--synchronous --use-slots")
    with Load(site) as load:
        began = time.monotonic()
        on_each(site, lambda machine: machine.shut_down())
        assert time.monotonic() - began < 45  # no limit of the hand-over was reached
        on_each(site, lambda machine: machine.boot())
        await_complete(site)
        load.await_commits()
        load.check()
