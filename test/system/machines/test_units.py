"""systemd stays in charge of PostgreSQL, and `pgbalancer check` says where it does not."""

import pytest

from support.examples import code_blocks
from support.machines import hand_written
from support.machines.machine import Machine
from support.machines.state import is_complete
from support.paths import ROOT
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

(POLKIT_RULE,) = [block for block in code_blocks((ROOT / "doc/RECIPES.md").read_text())["Set up ssh for recovery"] if "polkit" in block]
OUTSIDE = "outside its unit"
NO_RIGHT = "postgres may not start the unit"


def is_in_unit(machine: Machine) -> bool:
    group = machine.query("SELECT pg_read_file('/proc/self/cgroup')")
    return f"/{machine.postgres_unit}" in group and machine.unit_state(machine.postgres_unit) == "active"


def request(machine: Machine, action: str, **values: str):
    """Sends a request as pgbalancer does for the server on its own machine."""
    values |= {"NODE_MEMBER": "local", "NODE_HOST": machine.full_name, "NODE_PORT": "5432", "NODE_DIRECTORY": machine.data_directory}
    assignments = " ".join(f"PGBALANCER_{name}={value}" for name, value in values.items())
    return machine.run(f"{assignments} pgbalancer-server {action}", user="pgbalancer", check=False)


def test_operations_by_ssh_and_sudo_leave_the_servers_in_their_units(hand_written_site):
    db1, db2, db3 = site = hand_written_site()

    def check() -> str:
        return db1.run("pgbalancer check --online").output

    def health() -> str:
        return db1.run("bctl health", check=False).output

    def operate(command: str) -> None:
        db1.run(f"bctl nodes {command}")
        await_condition(lambda: is_complete(site), 90, "the site is complete", interval=0.25)

    # The servers have TLS, and root has settings for libpq that the service does not have.
    assert db1.query("SHOW ssl") == "on"
    assert "unit" not in db1.run("PGSSLMODE=verify-full pgbalancer check --online").output
    operate("promote 1")
    db3.run(f"systemctl stop {db3.postgres_unit} && find {db3.data_directory} -mindepth 1 -delete")
    await_condition(lambda: "down" in db1.run("bctl nodes").stdout, 60, interval=0.25)
    operate("recover 2")
    assert [is_in_unit(machine) for machine in site] == [True] * 3

    # A server without the package has no server service.
    db3.run("systemctl stop pgbalancer-server.socket")
    assert NO_RIGHT in (report := check()) and OUTSIDE not in report
    operate("restart 2")
    assert not is_in_unit(db3) and any(f"started {OUTSIDE}" in machine.journal("-u", "pgbalancer") for machine in site)
    assert OUTSIDE in (report := check()) and "bctl nodes restart 2" in report
    await_condition(lambda: OUTSIDE in health(), 60, interval=0.5)

    db3.install("polkitd")
    assert NO_RIGHT in check()
    db3.run(POLKIT_RULE)
    await_condition(lambda: NO_RIGHT not in check(), 30)
    operate("restart 2")
    assert is_in_unit(db3) and "unit" not in check()
    await_condition(lambda: OUTSIDE not in health(), 60, interval=0.5)


def test_the_service_works_in_its_sandbox_and_obeys_the_unit(no_machines):
    db1, db2 = no_machines.add(2)
    hand_written.set_up_replication(no_machines)
    cluster = {"SYSTEM_IDENTIFIER": db1.query("SELECT system_identifier FROM pg_control_system()")}
    source = cluster | {"NODE_NUMBER": "1", "PRIMARY_NUMBER": "0", "PRIMARY_HOST": db1.full_name, "PRIMARY_PORT": "5432"}
    source |= {"REPLICATION_USER": "replicator", "REPLICATION_PASSWORD": hand_written.PASSWORD}

    # Installing the package gives pgbalancer's account no right.
    refused = request(db1, "fence")
    assert refused.status == 1 and "systemctl enable --now pgbalancer-member.socket" in refused.output and is_in_unit(db1)
    for machine in db1, db2:
        machine.run("systemctl enable --now pgbalancer-member.socket")

    # The name of the machine itself has a loopback address.
    db1.write(f"{db1.config_directory}/pg_hba.conf", "local all all peer\n")
    assert request(db1, "admit", MEMBER_HOSTS=f"{db1.full_name},{db2.full_name}").status == 0
    db1.run(f"PGPASSWORD={hand_written.PASSWORD} psql -h {db1.address} -U postgres -c 'SELECT 1'")
    db2.run(f"systemctl stop {db2.postgres_unit} && find {db2.data_directory} -mindepth 1 -delete")
    assert (done := request(db2, "recover", **source)).status == 0, done.output
    assert is_in_unit(db2)
    assert (done := request(db2, "restart", **cluster)).status == 0 and is_in_unit(db2), done.output

    drop_in = "/etc/systemd/system/postgresql@.service.d/test.conf"
    db1.write(drop_in, "[Service]\nExecCondition=/bin/false\n")
    db1.run("systemctl daemon-reload")
    assert request(db1, "fence").output == "the server was stopped\n"
    done = request(db1, "resume", **cluster)
    assert done.status == 1 and "systemd did not start the server" in done.output, done.output
    assert db1.run("pg_isready", check=False).status == 2

    # A fence also ends a start that has begun.
    db1.write(drop_in, "[Service]\nExecStartPre=/bin/sh -c 'until systemctl is-active \"pgbalancer-server@*\"; do sleep 0.1; done'\n")
    db1.run(f"systemctl daemon-reload && systemctl start --no-block {db1.postgres_unit}")
    assert "the server was stopped" in request(db1, "fence").output
    assert db1.run("pg_isready", check=False).status == 2

    db1.run(f"rm {drop_in} && systemctl daemon-reload")
    assert (done := request(db1, "resume", **cluster)).status == 0 and is_in_unit(db1), done.output
    assert db1.run(f"pgbalancer server-request start-unit {db1.data_directory}", user="nobody", check=False).status == 1
