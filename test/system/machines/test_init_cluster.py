"""`pgbalancer init --cluster` makes a machine the first of a site."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor

from support.machines import hand_written
from support.machines.group import CLIENT_ADDRESS, VIRTUAL_ADDRESS
from support.waiting import await_condition

INIT = f"pgbalancer init --cluster --address={VIRTUAL_ADDRESS}"
CONF = "/etc/pgbalancer/pgbalancer.conf"
OVERRIDES = "/var/lib/pgbalancer/pgbalancer.auto.conf"
LOGIN = {"user": "app", "password": "secret", "dbname": "postgres"}
STARTED = "SELECT pg_postmaster_start_time()"


def create_application(machine) -> None:
    machine.query("CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE TABLE orders (id int); GRANT ALL ON orders TO app")


def snapshot(machine) -> str:
    """What the command could change."""
    files = f"find /etc/pgbalancer /etc/postgresql /etc/systemd/system {OVERRIDES} ! -type d 2>/dev/null | sort | xargs md5sum"
    roles = "SELECT rolname, rolpassword, shobj_description(oid, 'pg_authid') FROM pg_authid ORDER BY 1"
    process = machine.run("systemctl show -p MainPID pgbalancer").stdout
    return machine.run(files, check=False).stdout + process + machine.query(f"{roles}; {STARTED}")


def check_refusal(machine, command: str, message: str, **how) -> None:
    before = snapshot(machine)
    refused = machine.run(command, check=False, **how)
    assert refused.status == 1 and message in refused.output, refused.output
    assert snapshot(machine) == before


def check_writes(machines, host: str = VIRTUAL_ADDRESS) -> None:
    with machines.connect(host, 9999, **LOGIN) as connection:
        connection.execute("INSERT INTO orders VALUES (1)")


def token_in(output: str) -> str:
    return re.search(r"^    pgbalancer join \S+ (\S+)$", output, re.MULTILINE)[1]


def test_one_machine_becomes_a_site_after_its_refusals(no_machines, machine):
    create_application(machine)
    check_refusal(machine, INIT, "must be run as root", user="postgres")
    check_refusal(machine, INIT, "add --yes")
    check_refusal(machine, INIT, "canceled", terminal=True, input="n\n")
    check_refusal(machine, f"{INIT} 2>/dev/null", "Continue? [y/N]", terminal=True, input="n\n")
    for address, message in [("198.51.100.1", "in none of this machine's networks"), (CLIENT_ADDRESS, "is in use"),
                             (machine.address, "an address of this machine"), ("192.0.2.255", "first or last address")]:
        check_refusal(machine, f"pgbalancer init --cluster --yes --address={address}", message)
    check_refusal(machine, f"{INIT} --yes --host=db2.example.com", "does not lead to this machine")
    check_refusal(machine, f"{INIT} --yes --cluster-name=other", f"with --cluster-name: {machine.version}/main")
    machine.run(f"mkdir {machine.config_directory}-b; cp {machine.config_directory}/*.conf {machine.config_directory}-b")
    check_refusal(machine, f"{INIT} --yes --cluster-name=main-b", "a hyphen in its name")
    machine.run(f"rm -r {machine.config_directory}-b")
    machine.run(f"cd {machine.config_directory}; cp -p postgresql.conf /srv; grep ^data_directory postgresql.conf >conf.d/data.conf;"
                "sed -i /^data_directory/d postgresql.conf")
    check_refusal(machine, f"{INIT} --yes", "not in an included file")
    machine.run(f"cd {machine.config_directory}; cp -p /srv/postgresql.conf .; rm conf.d/data.conf")
    machine.run(f"install -m 600 /dev/null /srv/private; runuser -u pgbalancer -- ln -s /srv/private {OVERRIDES}")
    check_refusal(machine, f"{INIT} --yes", "Permission denied")
    machine.run(f"rm {OVERRIDES}")
    machine.query("CREATE ROLE pgautofailover_replicator")
    check_refusal(machine, f"{INIT} --yes", "pg_auto_failover manages this cluster")
    machine.query("DROP ROLE pgautofailover_replicator")
    machine.run("systemd-run --unit=other --socket-property=ListenStream=9000 cat")
    check_refusal(machine, f"{INIT} --yes", "needs port 9000")
    machine.run("systemctl stop other.socket")

    # Weak values that would overrule conf.d, and values of the user that are good enough.
    machine.write(f"{machine.config_directory}/postgresql.conf", "listen_addresses = 'localhost'\n", append=True)
    machine.query("ALTER SYSTEM SET hot_standby_feedback = off; ALTER SYSTEM SET max_slot_wal_keep_size = '3GB'; SELECT pg_reload_conf()")
    machine.query("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; CREATE ROLE clients ROLE app;"
                  "GRANT CONNECT ON DATABASE postgres TO clients")
    said = machine.run(INIT, terminal=True, input="y\n").stdout.replace("\r", "")
    question, _, report = said.partition("Continue? [y/N] ")
    assert "restart PostgreSQL" in question and "max_slot_wal_keep_size" not in question
    assert "no protection yet" in report and "5432, 9000 and 9001" in report and "Still to do" not in report
    assert f"pgbalancer join {machine.address} " in report
    check_writes(no_machines)
    shown = machine.query("SHOW listen_addresses; SHOW hot_standby_feedback; SHOW max_slot_wal_keep_size")
    assert shown.split() == ["*", "on", "3GB"]
    assert "hostname0" not in machine.read(CONF) and "backend_member0" in machine.read(OVERRIDES)
    assert machine.run("pgbalancer check --online").stderr == ""

    before = snapshot(machine)
    assert token_in(machine.run(INIT).stdout) != token_in(report)
    assert snapshot(machine) == before
    check_refusal(machine, "pgbalancer init --cluster --address=192.0.2.101", "a member of a site already")
    check_refusal(machine, "pgbalancer init", "a member of a site")

    # However many pools there are, this member takes no more than its third of the 100 connections.
    users = [f"user{number}" for number in range(40)]
    machine.query("".join(f"CREATE ROLE {user} LOGIN PASSWORD 'secret' IN ROLE clients;" for user in users))
    together = threading.Barrier(len(users))

    def count_connections(user: str) -> int:
        with no_machines.connect(VIRTUAL_ADDRESS, 9999, **LOGIN | {"user": user, "connect_timeout": 60}) as connection:
            together.wait(120)
            return connection.execute("SELECT count(*) FROM pg_sleep(0.5), pg_stat_activity WHERE datid IS NOT NULL").fetchone()[0]

    with ThreadPoolExecutor(len(users)) as pool:
        assert 20 <= max(pool.map(count_connections, users)) <= 30

    machine.reboot()
    await_condition(lambda: machine.unit_state(machine.postgres_unit) == "active", 60)
    machine.run(INIT)
    check_writes(no_machines)


def test_an_interrupted_run_goes_on(no_machines, machine):
    create_application(machine)
    # If the unit cannot start the server, the server runs outside it.
    broken = f"/etc/systemd/system/{machine.postgres_unit.removesuffix('.service')}.service.d"
    machine.run(f"mkdir {broken}; printf '[Service]\\nExecStartPre=/bin/false\\n' >{broken}/broken.conf; systemctl daemon-reload")
    assert "a site needs its systemd unit" in machine.run("pgbalancer init --cluster --yes", check=False).stderr
    assert machine.query("SELECT count(*) FROM orders") == "0"
    machine.run(f"rm -r {broken}; systemctl daemon-reload; pg_ctlcluster --skip-systemctl-redirect {machine.version} main stop;"
                f"rm {machine.config_directory}/conf.d/pgbalancer.conf; systemctl start {machine.postgres_unit}")

    # Each run is killed when it starts one of these programs, and so gets further than the one before.
    for program, word in [("systemctl", "restart"), ("systemctl", "pgbalancer-server.socket"), ("systemctl", "enable")]:
        script = f'#!/bin/sh\ncase "$1 $2" in "{word} "* | *" {word}") kill -9 $PPID; exit 1 ;; esac\nexec /bin/{program} "$@"\n'
        machine.write(f"/usr/local/bin/{program}", script)
        machine.run(f"chmod +x /usr/local/bin/{program}")
        assert machine.run("pgbalancer init --cluster --yes; exit $?", check=False).status == 137, word
        machine.run(f"rm /usr/local/bin/{program}")
    started = machine.query(STARTED)
    token_in(machine.run("pgbalancer init --cluster").stdout)
    check_writes(no_machines, machine.address)
    assert machine.query(STARTED) == started
    assert machine.run("pgbalancer check --online").stderr == ""


def test_a_plain_installation_with_a_standby_becomes_a_site(no_machines):
    primary, standby = no_machines.add(2)
    hand_written.set_up_replication(no_machines)
    create_application(primary)
    plain_init = f"PGPASSWORD={hand_written.PASSWORD} pgbalancer init postgresql://postgres@db1.example.com,db2.example.com"
    primary.run(plain_init)
    assert "off here" in standby.run(f"{plain_init} --no-start").stdout
    check_refusal(standby, f"{INIT} --yes", "is a standby")

    plain = primary.read(CONF)
    primary.write(CONF, "use_watchdog = on\nhostname0 = db1\nwd_authkey = 'a key that is long enough for a group'\n", append=True)
    check_refusal(primary, f"{INIT} --yes", "hand-written group")
    primary.write(CONF, plain + "max_pool = 90\nsynchronous_mode = off\nlog_connections = on\n")

    said = primary.run(f"{INIT} --host=db1.example.com").stdout
    assert "replace your values of synchronous_mode, max_pool" in said and "pgbalancer join db1.example.com " in said
    assert "on the machine of each standby" in said and "ssh" not in said
    check_writes(no_machines)
    assert primary.run("bctl config get log_connections").stdout.split().count("on") == 1
    assert not re.search("^backend_hostname", primary.read(CONF), re.MULTILINE)
    assert "health_check_" not in primary.read(OVERRIDES), "the nodes would miss a change of the password in the file"
    await_condition(lambda: "node 1 would be promoted" in primary.run("pgbalancer ctl forecast").stdout, 60)

    standby.run(f"rm {CONF}; pgbalancer join db1.example.com {token_in(said)}")
    assert "backend_member1 = '1'" in primary.read(OVERRIDES)
