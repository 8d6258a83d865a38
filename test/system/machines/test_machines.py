"""The machines themselves: other tests rely on their power, cables and logs."""

import socket

import pytest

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
