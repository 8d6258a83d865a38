"""The machines themselves: other tests rely on their power, cables and logs."""

import socket

import pytest

from support.machines.hand_written import set_up_replication
from support.machines.load import Load
from support.machines.state import is_complete
from support.waiting import await_condition


def reaches(source, target) -> bool:
    return source.run(f"timeout 2 bash -c ': </dev/tcp/{target.full_name}/22'", check=False).status == 0


def test_machines_lose_power_and_network_like_real_ones(no_machines):
    db1, db2 = no_machines.add(2)
    assert db1.run("systemctl is-system-running; hostname -f; hostname -i").stdout.split() == ["running", db1.full_name, "127.0.1.1"]
    assert db1.run("test -t 0 && read -r word && echo got $word", input="yes\n", terminal=True).stdout.endswith("got yes\n")
    assert db1.run("test -t 0", check=False).status == 1

    db2.cut()
    assert not reaches(db1, db2)
    db2.reconnect()
    await_condition(lambda: reaches(db1, db2))

    db1.query("CREATE TABLE kept AS SELECT 42")
    with no_machines.client.entered(), socket.create_connection((db1.address, 22)) as ssh:
        assert ssh.recv(100).startswith(b"SSH-")
        db1.power_off()
        ssh.settimeout(1)
        with pytest.raises(TimeoutError):
            ssh.recv(100)
    db1.boot()
    assert await_condition(lambda: db1.query("TABLE kept")) == "42"
    assert "was not properly shut down" in db1.postgres_log()

    db2.reboot()
    assert "received fast shutdown request" in db2.postgres_log()
    assert db2.unit_state(db2.postgres_unit) == "active"

    db1.wipe()
    assert db1.query("SELECT to_regclass('kept')") == ""
    db1.run("pgbalancer --version")


@pytest.mark.crashes
def test_a_crash_is_found_in_the_journal(machine):
    machine.run("pgbalancer init && systemctl start pgbalancer")
    assert machine.crashes() == []
    machine.run("pkill -SEGV --newest --parent $(systemctl show --value -p MainPID pgbalancer)")
    await_condition(machine.crashes)


def test_the_load_notices_a_second_primary_and_lost_commits(no_machines):
    db1, db2 = no_machines.add(2, install=False)
    set_up_replication(no_machines)
    with Load(no_machines, [db1.address], port=5432) as load:
        load.await_commits(load.local[:1])
        load.check_commits()
        load.check_one_writable_server()

        await_condition(lambda: db2.query("TABLE tags"))
        db2.query("SELECT pg_promote()")
        load.await_commits(load.local)
        with pytest.raises(AssertionError, match="two servers were writable"):
            load.check_one_writable_server()
        db1.power_off()
        with pytest.raises(AssertionError, match="acknowledged commits are lost"):
            load.check_commits()


def test_a_hand_written_site_recovers_a_crashed_primary(hand_written_site):
    site = hand_written_site(init_options="--synchronous")
    with Load(site, direct=False) as load:
        site[0].run(f"pg_ctlcluster {site[0].version} main stop -m immediate")
        load.await_commits()
        assert site.primary() is not site[0]
        load.check_commits()
        site[0].run(f"systemctl restart {site[0].postgres_unit}")
        await_condition(lambda: is_complete(site), 90, interval=0.25)
