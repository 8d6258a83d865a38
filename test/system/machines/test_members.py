"""Members act on their own machine's server, and `pgbalancer remove` takes a machine out of the site."""

import contextlib
import socket
import struct

import pytest

from support.machines.group import VIRTUAL_ADDRESS, on_each
from support.machines.hand_written import CONFIGURATION
from support.machines.load import Load
from support.machines.state import check_units, is_complete, leader
from support.waiting import await_condition


def test_servers_are_switched_restarted_and_recovered_without_ssh_or_sudo(hand_written_site):
    site = hand_written_site(ssh=False, auto_recovery="off", auto_recovery_lossless="off")
    db1, db2, db3 = site
    on_each(site, lambda machine: machine.run("systemctl stop ssh && ! command -v sudo"))

    # A burst of strangers leaves the socket working, and nothing in the journal.
    cursor = db2.run("journalctl -q -n 0 --show-cursor").stdout.split()[-1]
    with site.client.entered():
        for number in range(400):
            with contextlib.suppress(ConnectionError), socket.create_connection((db2.address, 9001), timeout=30) as stranger:
                stranger.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", number % 2, 0))
                stranger.sendall(b"GET / HTTP/1.0\r\n\r\n")
    await_condition(lambda: not db2.run("systemctl list-units --all --no-legend 'pgbalancer-member@*'").stdout, 60)
    assert db2.unit_state("pgbalancer-member.socket") == "active"
    assert "member" not in db2.run(f"journalctl -q --after-cursor='{cursor}'").stdout

    # Every server is acted on by another member at least once, whichever leads.
    for machine in (db2, db3, db1):
        db1.run(f"bctl switchover {machine.number}")
        await_condition(lambda: is_complete(site), 60)
        assert site.primary() is machine
    standby = db3 if leader(site) is db2 else db2
    started = standby.query("SELECT pg_postmaster_start_time()")
    db1.run(f"bctl nodes restart {standby.number}")
    assert standby.query("SELECT pg_postmaster_start_time()") != started

    db1.query("CREATE TABLE copied AS SELECT 1")
    standby.run(f"systemctl stop {standby.postgres_unit} && rm -r {standby.data_directory}/*")
    await_condition(lambda: "down" in db1.run("bctl nodes").stdout.split(), 60)
    db1.run(f"bctl nodes recover {standby.number} --wait=120", deadline=150)
    await_condition(lambda: is_complete(site), 60)
    assert standby.query("TABLE copied") == "1"
    assert f"recover node {standby.number}" in standby.journal("-t", "pgbalancer-member")
    check_units(site)

    refused = db1.run("pgbalancer remove 2", check=False)
    assert refused.status == 1 and f"is set in {CONFIGURATION}" in refused.stderr


@pytest.fixture
def site(machines):
    first, *others = machines
    first.run(f"pgbalancer init --cluster --yes --address={VIRTUAL_ADDRESS}")
    command = first.run("pgbalancer token").stdout
    for machine in others:
        machine.run(command, deadline=240)
    await_condition(lambda: is_complete(machines), 60)
    return machines


def refusal(machine, name: str) -> str:
    result = machine.run(f"pgbalancer remove {name}", check=False)
    assert result.status == 1, result.output
    return result.stderr


def await_forgotten(removed, remaining) -> None:
    """No member lists the machine, and the servers keep no slot, synchronous name or pg_hba.conf line for it."""
    def is_forgotten() -> bool:
        for machine in remaining:
            known = machine.run("bctl nodes && bctl watchdog members && cat /var/lib/pgbalancer/pgbalancer.auto.conf").stdout
            known += machine.query("SHOW synchronous_standby_names; SELECT address FROM pg_hba_file_rules")
            assert removed.name not in known and removed.address not in known, known
            slots = machine.query("SELECT slot_name FROM pg_replication_slots").split()
            assert not any(slot.endswith(str(removed.number)) for slot in slots), slots
        return True

    await_condition(is_forgotten, 60, interval=0.5)


def check_joining_again(site) -> None:
    """The removed db3 begins to join, is removed once more, and then joins."""
    db1, _, db3 = site
    command, record = db1.run("pgbalancer token").stdout.strip(), "/etc/pgbalancer/unfinished_join"
    db3.write("/usr/local/bin/systemctl", '#!/bin/sh\n[ "$1" != enable ] && exec /bin/systemctl "$@"\n')
    interrupted = db3.run(f"chmod +x /usr/local/bin/systemctl; {command}", check=False)
    assert interrupted.status == 1 and record in interrupted.stderr, interrupted.output
    db3.run(f"rm /usr/local/bin/systemctl; cp {record} /srv")
    assert "db3 is removed" in db1.run("pgbalancer remove db3").output
    said = db3.run(f"pgbalancer join {db1.address} </dev/null", check=False).output
    assert "no longer applies" in said and "no token was given" in said, said
    # A machine that could not be told of its removal learns of it from the site.
    db3.run(f"cp /srv/unfinished_join {record}; rm /var/lib/pgbalancer/removed")
    said = db3.run(command, deadline=240).output
    assert "no longer applies" in said and "Ready: 3 members" in said, said


def check_changing_the_passwords(site) -> None:
    """As in CLUSTER.md."""
    primary, *standbys = site
    primary.query("CREATE ROLE newcomer LOGIN PASSWORD 'secret'")
    names = "(health_check|auth|cluster_admin|replication)_password"
    on_each(site, lambda machine: machine.run(f"sed -i -E 's/^({names}) .*/\\1 = changed/' {CONFIGURATION}"))
    assert "on the primary's machine" in standbys[0].run("pgbalancer init", check=False).stderr
    changed = primary.query("SELECT now()")
    primary.run("pgbalancer init")
    for standby in standbys:
        standby.run("bctl reload")
    reconnected = f"SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND backend_start > '{changed}'"
    await_condition(lambda: primary.query(reconnected) == "2" and is_complete(site), 60)
    for machine in site:
        site.connect(machine.address, 9999, user="newcomer", password="secret", dbname="postgres").close()


def test_a_running_leader_removes_itself(site):
    db1, db2, db3 = site
    assert 'Run "bctl switchover" first' in refusal(db2, "db1")
    assert 'Run "bctl switchover" first' in refusal(db1, "0")
    assert "db1 (0), db2 (1), db3 (2)" in refusal(db1, "db9")
    db2.run("systemctl stop pgbalancer")
    await_condition(lambda: "SHUTDOWN" in db1.run("bctl watchdog members").stdout and leader(site), 30)
    assert "no majority. First start or remove db2" in refusal(db1, "db3")
    db2.run("systemctl start pgbalancer")
    await_condition(lambda: is_complete(site), 60)
    asked = db1.run("pgbalancer remove db3", input="n\n", terminal=True, check=False)
    assert asked.status == 1 and "Continue?" in asked.output and "only two members remain" in asked.output
    assert is_complete(site)

    await_condition(lambda: db3.run("bctl watchdog transfer 2", check=False) and leader(site) is db3, 30, interval=1)
    db3.run("pgbalancer token")
    with Load(site, direct=False) as load:
        # The first attempt ends halfway.
        db3.run("systemctl stop pgbalancer-server.socket")
        assert "run the command again" in refusal(db3, "db3")
        db3.run("systemctl start pgbalancer-server.socket")
        said = db3.run("pgbalancer remove db3").output
        assert "db3 is removed" in said and "wd_authkey" in said
        assert db3.run("pg_isready", check=False).status != 0 and db3.unit_state("pgbalancer") == "inactive"
        await_forgotten(db3, [db1, db2])
        load.await_commits()
        load.check_commits()
    assert len(db3.run("pgbalancer token list").stdout.splitlines()) == 1

    db3.reboot()
    assert db3.unit_state("pgbalancer") == "inactive" and not db3.run("systemctl list-units --failed --no-legend").stdout
    assert await_condition(lambda: db3.query("SELECT pg_is_in_recovery(), to_regclass('tags')"), 30) == "t|tags"
    check_joining_again(site)
    check_changing_the_passwords(site)


def test_a_lost_primary_is_removed_and_does_no_harm_when_it_returns(site):
    db1, db2, db3 = site
    with Load(site) as load:
        await_condition(lambda: db1.query("SELECT count(*) FROM pg_stat_replication WHERE sync_state <> 'async'") != "0", 30)
        load.await_commits()
        db1.power_off()
        await_condition(site.primary, 60)
        load.await_commits()
        said = db2.run("pgbalancer remove db1").output
        assert "db1 does not answer" in said and "db1 is removed" in said
        await_forgotten(db1, [db2, db3])

        db1.boot()
        await_condition(lambda: "has no hostname0" in db1.journal("-u", "pgbalancer"), 60)
        load.await_commits()
        load.check_commits()
        load.check_one_writable_server()
    assert site.primary() is not db1 and leader(site) is not db1
    await_forgotten(db1, [db2, db3])
    refused = db1.run(f"{db2.run('pgbalancer token').stdout.strip()} --witness", check=False)
    assert refused.status == 1 and "could start as a second primary" in refused.stderr, refused.output
