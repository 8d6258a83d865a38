"""doc/WATCHDOG.md, followed word by word on machines that have nothing but a PostgreSQL.

test_manual_commands.py follows the setup with `init`. Here, SERVERS stands for what `init` writes.
"""

import re
import shutil
import subprocess
from pathlib import Path

import psycopg
import pytest

from support.credentials import make_certificate
from support.examples import translated
from support.lab import namespaces
from support.lab.laboratory import Laboratory
from support.lab.switch import VIRTUAL_ADDRESS, address_of
from support.paths import pgbalancer_binary
from support.postgres import USERS
from support.waiting import await_condition

obstacle = namespaces.why_impossible()
pytestmark = [pytest.mark.pooler_only, pytest.mark.skipif(obstacle is not None, reason=str(obstacle))]

MANUAL = (Path(__file__).resolve().parents[3] / "doc/WATCHDOG.md").read_text()
CONFIGURATION = "".join(line.strip() + "\n" for line in re.search(r"```ini\n(.*?)```", MANUAL, re.S)[1].splitlines())
SERVERS = """
listen_addresses = '*'
backend_hostname0 = '192.0.2.10'
backend_hostname1 = '192.0.2.11'
backend_hostname2 = '192.0.2.12'
health_check_user = 'health'
health_check_password = 'PASSWORD'
cluster_admin_user = 'postgres'
cluster_admin_password = 'PASSWORD'
pool_passwd = 'pool_passwd'
"""
# Directories that a package makes.
PLACES = "pid_file_name = pid\nwork_dir = .\nunix_socket_directories = .\n"
KEY, OTHER_KEY = "5f" * 32, "6e" * 32


class Machine:
    """A host of the laboratory, for somebody who has read the manual and has no systemd."""

    def __init__(self, lab: Laboratory, number: int):
        self.number = number
        self._namespace = lab.hosts[number].namespace
        self.directory = lab.hosts[number].balancer.directory
        program = f"pgbalancer -f {self.directory}/pgbalancer.conf"
        self._names = {f"192.0.2.{station + 10}": address_of(station) for station in range(4)} | {
            "192.0.2.100": VIRTUAL_ADDRESS,
            "pool.example.com": address_of(0),
            "pool2.example.com": address_of(1),
            "pool3.example.com": address_of(2),
            "/etc/pgbalancer": str(self.directory),
            "systemctl start pgbalancer": program,
            "systemctl restart pgbalancer": f"{program} stop -m fast; {program}",
        }
        shutil.rmtree(self.directory)
        self.directory.mkdir()

    def write(self, name: str, text: str) -> None:
        (self.directory / name).write_text(translated(text, self._names))
        (self.directory / name).chmod(0o600)

    def configure(self, more: str = "", key: str = KEY) -> None:
        text = (SERVERS + CONFIGURATION).replace("'KEY'", f"'{key}'").replace("PASSWORD", USERS["health"])
        self.write("pgbalancer.conf", text + f"pgbalancer_node_id = {self.number}\n" + PLACES + more)

    def do(self, command: str) -> str:
        """What the manual says, and nothing else."""
        assert command in MANUAL, command
        return self.run(command)

    def run(self, command: str) -> str:
        environment = {"PATH": f"{pgbalancer_binary().parent}:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(self.directory)}
        with self._namespace.entered():
            done = subprocess.run(
                ["bash", "-ec", translated(command, self._names)], capture_output=True, text=True, timeout=60, env=environment
            )
        assert done.returncode == 0, (self.number, command, done.stdout, done.stderr)
        return done.stdout

    def install(self, more: str = "", key: str = KEY) -> None:
        self.configure(more, key)
        self.write("pool_passwd", f"app:TEXT{USERS['app']}\n")
        assert "no errors" in self.do("pgbalancer -f /etc/pgbalancer/pgbalancer.conf check")
        self.do("systemctl start pgbalancer")

    def members(self) -> list[str]:
        """The status of each, as this one sees it."""
        return [line.split("\t")[3] for line in self.do("bctl watchdog members").splitlines()]


@pytest.fixture
def lab(session_directory):
    with Laboratory(session_directory, hosts=4, servers=3) as lab:
        for balancer in lab.balancers.values():
            balancer.stop()
        yield lab


@pytest.fixture
def machines(lab):
    machines = [Machine(lab, number) for number in range(4)]
    assert "echo 'pgbalancer_node_id = 0' >> /etc/pgbalancer/pgbalancer.conf" in MANUAL
    for machine in machines[:3]:
        machine.install()
    await_members(machines[:3], LEADER=1, STANDBY=2)
    return machines


def await_members(machines: list[Machine], **counts: int) -> None:
    """All of these see so many of each status."""

    def seen() -> bool:
        for machine in machines:
            members = machine.members()
            assert {status: members.count(status) for status in set(members)} == counts, (machine.number, members)
        return True

    await_condition(seen, 30, f"there are {counts}")


def leader(machines: list[Machine]) -> int | None:
    """During a transfer, nobody leads for a moment."""
    members = machines[0].members()
    return members.index("LEADER") if "LEADER" in members else None


def write(lab: Laboratory) -> None:
    """A client somewhere else, by the virtual address."""

    def written() -> bool:
        try:
            where = {"host": VIRTUAL_ADDRESS, "port": 9999, "user": "app", "password": USERS["app"], "dbname": "postgres"}
            with lab.outside.namespace.entered(), psycopg.connect(**where, connect_timeout=2) as connection:
                return connection.execute("CREATE TEMP TABLE t ()").statusmessage == "CREATE TABLE"
        except psycopg.Error as error:
            raise AssertionError(str(error)) from None

    await_condition(written, 30, "a client can write")


def test_three_machines_are_set_up(lab, machines):
    write(lab)
    states = [re.search(r"^state\t(.*)$", machine.do("bctl watchdog"), re.M)[1] for machine in machines[:3]]
    assert sorted(states) == ["LEADER", "STANDBY", "STANDBY"]


def lose(machine: Machine, *ways: str) -> None:
    """Its power, and its disk or the directory there."""
    machine.run("kill -9 $(cat /etc/pgbalancer/pid)")
    for way in ways:
        shutil.rmtree(machine.directory / way)
    machine.directory.mkdir(exist_ok=True)


@pytest.mark.long
def test_members_are_upgraded_added_and_removed(lab, machines):
    *three, fourth = machines
    whole = {"LEADER": 1, "STANDBY": 2}

    for machine in three:  # a newer version
        machine.do("systemctl restart pgbalancer")
        await_members(three, **whole)
        write(lab)
    if leader(three) == 1:
        three[0].run("bctl watchdog transfer 0")
        await_condition(lambda: leader(three) == 0, 10, "another one leads")
    three[2].do("bctl watchdog transfer 1")
    await_condition(lambda: leader(three) == 1, 10, "that one leads")

    for former in f"wd_former_authkey = '{KEY}'\n", "":
        for machine in three:
            machine.configure(former, key=OTHER_KEY)
            machine.do("bctl reload")
            await_members(three, **whole)

    lose(three[2], ".")
    await_members(three[:2], LEADER=1, STANDBY=1, LOST=1)
    three[2].install(key=OTHER_KEY)
    await_members(three, **whole)

    # A machine more, and one less.
    four = "hostname3 = '192.0.2.13'\n"
    fourth.install(four, key=OTHER_KEY)
    for machine in three:
        machine.configure(four, key=OTHER_KEY)
        machine.do("bctl reload")
    await_members(machines, LEADER=1, STANDBY=3)
    three[2].run("bctl stop")
    await_members(three[:2], LEADER=1, STANDBY=2, SHUTDOWN=1)
    three[0].do("bctl watchdog remove 2")
    for machine in machines[0], machines[1], fourth:
        machine.configure(four + "hostname2 = ''\n", key=OTHER_KEY)
        machine.do("bctl reload")
    await_members([machines[0], machines[1], fourth], **whole)
    write(lab)


@pytest.mark.long
def test_a_majority_is_lost_for_good(lab, machines):
    last, *lost = machines[:3]
    for machine in lost:
        lose(machine, "watchdog")
    await_condition(lambda: last.members().count("LOST") == 2, 10, "both members are lost")
    await_condition(lambda: "LEADER" not in last.members(), 10, "nobody leads")
    last.do("bctl watchdog remove 2 --force")
    write(lab)
    for machine in lost:
        machine.do("systemctl start pgbalancer")
    await_members(machines[:3], LEADER=1, STANDBY=2)
    write(lab)


@pytest.mark.long
def test_certificates_instead_of_a_key(lab, machines, tmp_path):
    three = machines[:3]
    made = [make_certificate(tmp_path, f"machine{machine.number}", address_of(machine.number)) for machine in three]
    trusted = tmp_path / "trusted"
    trusted.write_text("".join(certificate.read_text() for certificate, _ in made))
    for without_key in "", "wd_authkey = ''\n":
        for machine, (certificate, key) in zip(three, made, strict=True):
            files = f"wd_ssl_cert = '{certificate}'\nwd_ssl_key = '{key}'\nwd_ssl_ca_cert = '{trusted}'\n"
            machine.configure(f"wd_ssl = on\n{files}{without_key}")
            machine.do("bctl reload")
            await_members(three, LEADER=1, STANDBY=2)
    # Whoever begins anew, too, is known by its certificate.
    three[0].do("systemctl restart pgbalancer")
    await_members(three, LEADER=1, STANDBY=2)
    write(lab)
