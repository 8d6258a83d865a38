"""The Debian packages under real systemd, apt and needrestart: installing, updating and removing."""

import re

from support.machines.load import LOGIN
from support.paths import ROOT

LIBRARY = "$(realpath /usr/lib/*/libyaml-0.so.2)"
OUTDATED = "still runs the former program"


def main_pid(machine, unit: str) -> str:
    return machine.run(f"systemctl show --value -p MainPID {unit}").stdout.strip()


def runs_installed_files(machine, unit: str) -> bool:
    return not re.search(r" r-xp .* \(deleted\)", machine.read(f"/proc/{main_pid(machine, unit)}/maps"))


def start_with_tls(machine) -> None:
    machine.query("CREATE ROLE app LOGIN PASSWORD 'app-secret'")
    machine.run("""set -e
        pgbalancer init --no-start --listen='*'
        cd /etc/pgbalancer
        install -o pgbalancer -m 600 /etc/ssl/private/ssl-cert-snakeoil.key /etc/ssl/certs/ssl-cert-snakeoil.pem .
        printf '%s\\n' 'ssl = on' "ssl_cert = 'ssl-cert-snakeoil.pem'" "ssl_key = 'ssl-cert-snakeoil.key'" >>pgbalancer.conf
        systemctl start pgbalancer""")


def test_needrestart_causes_one_upgrade_and_keeps_clients(no_machines, machine, package):
    def workers() -> set[str]:
        return set(machine.run("pgrep -f '^pgbalancer: worker'").stdout.split())

    start_with_tls(machine)
    # This is Ubuntu's default.
    machine.write("/etc/needrestart/conf.d/unasked.conf", "$nrconf{restart} = 'a';\n")
    machine.install("needrestart")
    supervisor = main_pid(machine, "pgbalancer")
    with no_machines.connect(machine.address, 9999, sslmode="require", **LOGIN) as client:
        client.execute("SET application_name = kept")

        # The package upgrades the service. Then needrestart finds the relay.
        output = machine.install(package).output
        assert client.execute("SHOW application_name").fetchone() == ("kept",)
        assert output.count("sessions kept") + output.count("session kept") == 1, output
        assert runs_installed_files(machine, "pgbalancer")

        before = workers()
        output = machine.install("sudo").output
        assert "TLS clients" in output and workers() == before, output

        machine.run(f"cp {LIBRARY} /usr/lib/new && mv /usr/lib/new {LIBRARY}")
        assert not runs_installed_files(machine, "pgbalancer")
        machine.install("sudo")
        assert runs_installed_files(machine, "pgbalancer")
        assert client.execute("SHOW application_name").fetchone() == ("kept",)

        # An upgrade that fails does not become a restart.
        machine.write("/etc/pgbalancer/pgbalancer.conf", "port = none\n", append=True)
        machine.run(f"cp {LIBRARY} /usr/lib/new && mv /usr/lib/new {LIBRARY}")
        assert OUTDATED in machine.install("sudo").output
        assert client.execute("SHOW application_name").fetchone() == ("kept",)
    assert main_pid(machine, "pgbalancer") == supervisor


def test_an_update_says_that_pgbouncer_runs_the_former_program(machine, package):
    pgbouncer = next(package.parent.glob("pgbalancer-pgbouncer_*.deb"))
    assert OUTDATED not in machine.install(pgbouncer).output
    assert OUTDATED not in machine.install(pgbouncer).output
    for unit in ("pgbalancer", "pgbouncer"):
        assert machine.run(f"systemctl show --value -p OOMPolicy {unit}").stdout == "continue\n"

    supervisor = main_pid(machine, "pgbouncer")
    for updated in ([package], [package, pgbouncer], [pgbouncer]):
        output = machine.install(*updated).output
        assert OUTDATED in output and "systemctl restart pgbouncer" in output, (updated, output)
    assert main_pid(machine, "pgbouncer") == supervisor != "0"

    machine.run("systemctl restart pgbouncer")
    assert runs_installed_files(machine, "pgbouncer")
    assert OUTDATED not in machine.install(pgbouncer).output


def test_removing_the_package_ends_its_units_and_leaves_postgresql_working(machine, package):
    def sockets(question: str) -> list[str]:
        return machine.run(f"systemctl {question} pgbalancer-server.socket pgbalancer-member.socket", check=False).stdout.split()

    packaged = re.findall(r"/systemd/system/(.*(?<!\.d))$", machine.run("dpkg --listfiles pgbalancer").stdout, re.M)
    templates = [path for pattern in ("*.service.in", "*.socket.in", "*.d/*.in") for path in (ROOT / "conf").glob(pattern)]
    assert sorted(packaged) == sorted(str(path.relative_to(ROOT / "conf").with_suffix("")) for path in templates)
    assert (sockets("is-enabled"), sockets("is-active")) == (["enabled", "disabled"], ["active", "inactive"])
    machine.run("pgbalancer init && systemctl start pgbalancer && systemctl enable --now pgbalancer-member.socket")
    machine.install(package)
    assert (sockets("is-enabled"), sockets("is-active")) == (["enabled", "enabled"], ["active", "active"])

    machine.run("apt-get remove -y pgbalancer")
    assert machine.run("systemctl list-units --no-legend --state=active,failed 'pgbalancer*'").stdout == ""
    assert machine.run("find /etc/systemd/system -name 'pgbalancer-*' -printf %f").stdout == "pgbalancer-member.socket"
    machine.run(f"systemctl restart {machine.postgres_unit}")
    assert machine.query("SELECT pg_is_in_recovery()") == "f"

    machine.install(package)
    assert (sockets("is-enabled"), sockets("is-active")) == (["enabled", "enabled"], ["active", "active"])
    machine.run("apt-get purge -y pgbalancer")
    assert machine.run("find /etc /var/lib -name 'pgbalancer*' -not -path '/var/lib/postgresql/*'").stdout == ""
