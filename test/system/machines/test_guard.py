"""With guard_primary, two servers never accept writes, even from direct connections, and every server returns without a person."""

import time

import pytest

from support.machines.group import on_each
from support.machines.hand_written import CONFIGURATION
from support.machines.load import Load
from support.machines.state import is_complete, leader
from support.waiting import PATIENCE, await_condition

# A member fences its primary after six seconds without the majority.
LONGER_THAN_THE_GRACE = 9


@pytest.fixture
def site(hand_written_site):
    return hand_written_site(ssh=False, init_options="--synchronous --use-slots", guard_primary="on")


def await_complete(site):
    await_condition(lambda: is_complete(site), 120, "the site is complete", interval=0.5)
    await_condition(lambda: site.primary().run("bctl forecast", check=False).status == 0, 60, "a failover is possible", interval=0.5)


def runs(machine):
    return machine.run("pg_isready -q", check=False).status == 0


def started_at(machine):
    return machine.query("SELECT pg_postmaster_start_time()")


def await_direct_writes(load, machine, seconds):
    """Returns when the machine's server has accepted direct writes for so long."""
    writer, end = load.local[machine.number], time.monotonic() + seconds
    await_condition(lambda: writer.commits[-1].began > end, seconds + 10, f"{machine} accepts writes")


def make_leader(site, machine):
    if leader(site) is not machine:
        machine.run(f"bctl watchdog transfer {machine.number}")
        await_condition(lambda: leader(site) is machine, 30)


def test_a_primary_that_lost_its_power_or_its_network_returns_as_a_standby(site):
    with Load(site) as load:
        await_complete(site)
        first = site.primary()
        make_leader(site, first)
        began = time.monotonic()
        first.power_off()
        load.await_commits()
        print(f"a power failure stopped writes for {load.longest_gap(since=began):.1f} s")
        assert load.longest_gap(since=began) < 12 * PATIENCE
        first.boot()
        assert "the server is not started as a primary now" in first.journal("-u", first.postgres_unit)
        await_complete(site)
        load.check()

        second = site.primary()
        second.cut()
        load.await_commits()
        assert not runs(second)
        load.check_one_writable_server()
        second.reconnect()
        await_complete(site)
        assert site.primary() is not second
        load.check()


def test_the_primary_returns_as_the_primary_if_no_standby_was_promoted(site):
    primary, *standbys = site
    with Load(site) as load:
        await_complete(site)
        on_each(site, lambda machine: machine.cut())
        await_condition(lambda: not runs(primary), 30, "the primary is fenced")
        assert all(runs(standby) for standby in standbys)
        on_each(site, lambda machine: machine.reconnect())
        await_complete(site)
        load.await_commits()
        assert site.primary() is primary
        load.check()

        on_each(site, lambda machine: machine.power_off())
        primary.boot()
        assert primary.unit_state("pgbalancer") == "active" and not runs(primary)
        on_each(standbys, lambda machine: machine.boot())
        await_complete(site)
        load.await_commits()
        assert site.primary() is primary
        load.check()


def test_the_primary_runs_without_pgbalancer_and_restarts_as_usual(site):
    primary, *standbys = site
    with Load(site) as load:
        await_complete(site)
        since = started_at(primary)
        for machine in site:
            machine.run("systemctl stop pgbalancer")
        primary.run("systemctl start pgbalancer")  # it waits for the members that stopped later
        await_direct_writes(load, primary, LONGER_THAN_THE_GRACE)
        on_each(standbys, lambda machine: machine.run("systemctl start pgbalancer"))
        await_complete(site)
        primary.run("pgbalancer upgrade")
        await_complete(site)
        assert started_at(primary) == since

        for command in "systemctl restart postgresql", "bctl nodes restart 0":
            primary.run(command)
            await_condition(lambda: runs(primary) and started_at(primary) != since, 30, command)
            since = started_at(primary)
            await_complete(site)
        # A switchover that fails after it has stopped the primary.
        fails = "if test %a = stop; then pgbalancer-server fence; false; else pgbalancer-server %a; fi"
        primary.run(f"bctl config set demote_command '{fails}'")
        assert "remains the primary" in primary.run("bctl switchover", check=False).output
        await_complete(site)
        assert site.primary() is primary and started_at(primary) != since
        assert "is not started as a primary" not in primary.journal("-u", primary.postgres_unit)
        load.await_commits()
        load.check()

    # Other clusters are not guarded, and the declining message names a way that works.
    on_each(site, lambda machine: machine.run("systemctl kill --signal=KILL pgbalancer; systemctl stop pgbalancer"))
    primary.run(f"pg_createcluster --start {primary.version} other && pg_isready -p 5433")
    primary.run(f"systemctl restart {primary.postgres_unit}")
    assert not runs(primary)
    assert f"set guard_primary = off in {CONFIGURATION}" in primary.journal("-u", primary.postgres_unit)
    primary.write(CONFIGURATION, "guard_primary = off\n", append=True)
    primary.run(f"systemctl start {primary.postgres_unit}")
    assert site.primary() is primary


def test_a_backup_is_restored_to_its_target_on_a_standbys_machine(site):
    await_complete(site)
    primary = site.primary()
    restored, other = (machine for machine in site if machine is not primary)
    data = restored.query("SHOW data_directory")
    start, stop = (f"pg_ctlcluster {'/'.join(data.split('/')[-2:])} {action}" for action in ("start", "stop"))
    primary.query("CREATE TABLE before_the_backup ()")
    conninfo = restored.query("SHOW primary_conninfo")
    restored.run('pg_basebackup -d "$(cat)" -D /var/tmp/backup -c fast', input=conninfo + " application_name=backup", user="postgres")
    primary.query("CREATE TABLE after_the_backup ()")

    restored.run(stop)
    restored.run(f"rm -r {data} && mv /var/tmp/backup {data} && touch {data}/recovery.signal", user="postgres")
    target = "restore_command = 'false'\nrecovery_target = 'immediate'\nrecovery_target_action = 'promote'\n"
    restored.run(f"cat >>{data}/postgresql.auto.conf", input=target, user="postgres")
    restored.run(start, check=False)
    assert "the restored server is not started" in restored.journal("-u", restored.postgres_unit)

    primary.run("bctl maintenance on")
    for machine in primary, other:
        machine.run(stop)
    await_condition(lambda: "the primary is now: none" in restored.journal("-u", "pgbalancer"), 30)
    restored.run(start)
    await_condition(lambda: restored.query("SELECT pg_is_in_recovery()") == "f", 30, "the restore has reached its target")
    restored.run(f"systemctl restart {restored.postgres_unit}")
    assert restored.query("SELECT string_agg(relname, ' ') FROM pg_class WHERE relname ~ '_the_backup'") == "before_the_backup"

    await_condition(lambda: "quarantined" in restored.run("bctl nodes").stdout, 30)
    restored.run(f"bctl nodes attach {restored.number} --force")
    for machine in primary, other:
        restored.run(f"bctl nodes recover {machine.number} --force")
    restored.run("bctl maintenance off")
    await_complete(site)
    assert site.primary() is restored
