"""`pgbalancer join` adds a machine to a site, or refuses before it changes anything."""

import re
from pathlib import Path

import pytest

from support.machines import hand_written
from support.machines.group import VIRTUAL_ADDRESS, on_each
from support.machines.load import Load
from support.machines.state import check_units, is_complete
from support.waiting import await_condition

READY = "Ready: {} members and {} servers. Any one machine may fail, and no acknowledged commit is lost."
OVERRIDES = "/var/lib/pgbalancer/pgbalancer.auto.conf"
TABLESPACE = "install -d -o postgres -m 700 /srv/space"
# A locale that only the machines have on which this was run.
LOCALE = "cp -r /usr/lib/locale/C.utf8 /usr/lib/locale/xx_XX.utf8"


def found_site(machine, options: str = f"--address={VIRTUAL_ADDRESS}") -> str:
    """Returns the command for the other machines."""
    said = machine.run(f"pgbalancer init --cluster --yes {options}").stdout
    return re.findall(r"pgbalancer join \S+ \S+$", said, re.MULTILINE)[-1]


def join(machine, command: str, **how) -> str:
    said = machine.run(command, deadline=240, **how).output.replace("\r", "")
    print(f"{machine}# {command}\n{said}")
    return said


def check_refusal(site, machine, command: str, *messages: str, **how) -> None:
    def snapshot() -> str:
        files = "find /etc/pgbalancer /etc/postgresql /etc/systemd/system /var/lib/pgbalancer -type f | sort | xargs md5sum"
        others = f"ls /var/lib/postgresql/*; head -3 {machine.data_directory}/postmaster.pid"
        return machine.run(f"{files}; {others}", check=False).stdout + site.read(OVERRIDES)

    before = snapshot()
    refused = machine.run(command, check=False, **how)
    print(f"{machine}# {command}\n{refused.output}")
    assert refused.status == 1 and all(message in refused.output for message in messages), refused.output
    assert snapshot() == before


def wrap_copy(machine, script: str) -> None:
    """The script runs before the machine's pg_basebackup, and may change its arguments."""
    program = f"/usr/lib/postgresql/{machine.version}/bin/pg_basebackup"
    machine.run(f"mv {program} {program}.real")
    machine.write(program, f'#!/bin/sh\n{script}\nexec {program}.real "$@"\n')
    machine.run(f"chmod 755 {program}; touch /srv/slow")


def await_text(machine, path: str, text: str) -> None:
    await_condition(lambda: text in machine.run(f"cat {path}", check=False).stdout, 120, f"{path} has {text!r}", interval=0.25)


def check_refusals(db1, db2, command: str) -> None:
    """Afterwards, db2 has what the primary's data needs."""
    control = f"/usr/share/postgresql/{db2.version}/extension/pg_trgm.control"
    server = f"/usr/lib/postgresql/{db2.version}/bin/postgres"
    check_refusal(db1, db2, command[:-4] + ("0000" if command[-4:] != "0000" else "1111"), "token")
    db2.run(f"mv {control} {server} /srv")
    check_refusal(db1, db2, command, f"install postgresql-{db2.version}")
    db2.run(f"mv /srv/postgres {server}")
    check_refusal(db1, db2, command, "missing locales: xx_XX.utf8", "missing extensions: pg_trgm")
    db2.run(f"mv /srv/{Path(control).name} {control}; {LOCALE}")
    check_refusal(db1, db2, command, 'tablespace in "/srv/space"')
    db2.run(f"{TABLESPACE}; mkdir /srv/space/lost+found")
    check_refusal(db1, db2, command, 'tablespace in "/srv/space"')
    db2.run("rmdir /srv/space/lost+found; mkdir /srv/small; mount -t tmpfs -o size=64m small /srv/small")
    check_refusal(db1, db2, f"{command} --cluster-name=b --port=5433 --data-directory=/srv/small/b", "where 64 MB are free")
    check_refusal(db1, db2, f"{command} --cluster-name=b", "choose another port")
    check_refusal(db1, db2, f"{command} --cluster-name=a-b --port=5433", "a hyphen in its name")
    db2.write("/etc/pgbalancer/pgbalancer.conf", "backend_hostname0 = 'elsewhere'\n")
    check_refusal(db1, db2, command, "is not this site's configuration")
    db2.run("rm /etc/pgbalancer/pgbalancer.conf; hostname db1")
    check_refusal(db1, db2, command, "a running machine with the name db1")
    db2.run("hostname db2")
    check_refusal(db1, db2, command, "This will:", "nothing was changed", terminal=True, input="n\n")


def test_three_commands_make_a_site_of_a_server_with_data(no_machines):
    machines = no_machines
    [db1] = machines.add()
    db1.run(f"{TABLESPACE}; {LOCALE}")
    db1.query("CREATE TABLESPACE space LOCATION '/srv/space'; CREATE DATABASE shop; ALTER SYSTEM SET work_mem = '7MB';"
              "ALTER SYSTEM SET max_connections = 150; ALTER SYSTEM SET archive_mode = on; ALTER SYSTEM SET archive_command = 'true'")
    db1.query("CREATE EXTENSION pg_trgm; CREATE COLLATION own (locale = 'xx_XX.utf8'); CREATE TABLE orders (name text COLLATE own) "
              "TABLESPACE space; INSERT INTO orders SELECT generate_series(1, 100000)", dbname="shop")
    db1.write(f"{db1.config_directory}/conf.d/tuning.conf", "random_page_cost = 1.5\n")
    db1.write(f"{db1.config_directory}/pg_hba.conf", "host shop all 198.51.100.0/24 scram-sha-256\n", append=True)
    db1.run(f"systemctl restart {db1.postgres_unit}")
    command = found_site(db1)

    with Load(machines, direct=False) as load:
        db2, db3 = machines.add(2)
        db2.run("vacuumdb --all --analyze", user="postgres")  # as autovacuum does; this takes object identifiers
        check_refusals(db1, db2, command)
        said = join(db2, command, terminal=True, input="y\n")
        assert "2 members and 2 servers, and no protection yet" in said and "Ready" not in said
        assert "make sure that archive_command works" in said
        aside = re.search(r"move its files to (\S+)", said)[1]
        db2.run(f"test -s {aside}/global/pg_control -a -s {aside}/configuration/postgresql.conf")

        db3.run(f"{TABLESPACE}; {LOCALE}")
        db3.query("CREATE TABLE own AS SELECT 1")
        check_refusal(db1, db3, command, "has data of its own", "--cluster-name")
        db3.run(f"pg_dropcluster --stop {db3.version} main")
        host, token = db2.run("pgbalancer token").stdout.split()[-2:]  # of a member that is not the leader
        assert READY.format(3, 3) in join(db3, f"pgbalancer join {host}", input=token + "\n")
        assert db1.query("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'") == "1"
        await_condition(lambda: is_complete(machines), 30)
        for standby in db2, db3:
            settings = "SHOW work_mem; SHOW max_connections; SHOW random_page_cost; SHOW synchronous_standby_names"
            assert standby.query(f"SELECT count(*) FROM orders; {settings}", dbname="shop").split() == ["100000", "7MB", "150", "1.5"]
            assert "198.51.100.0/24" in standby.read(f"{standby.config_directory}/pg_hba.conf")
            modes = standby.run(f"cd {standby.config_directory}; stat -c %a postgresql.conf conf.d/tuning.conf").stdout
            assert modes.split() == ["644", "640"]
            assert f"{standby} joins the site as member {standby.number}" in db1.run("bctl events").stdout
        warnings = [line for one in machines for line in one.journal("-u", "pgbalancer").splitlines() if re.search("WARNING|ERROR", line)]
        # The site is incomplete for a while, and a copy may slow the load's statements down.
        justified = "with 2 pgbalancers|the primary has no synchronous standby|problem: A statement of"
        assert [line for line in warnings if not re.search(justified, line)] == [], "\n".join(warnings)
        assert "member of this site already" in join(db2, command)

        db3.power_off()
        await_condition(lambda: "LOST" in db1.run("bctl watchdog members").stdout, 60, "db3 is lost", interval=0.25)
        db3.wipe()
        db3.run(f"{TABLESPACE}; {LOCALE}")
        check_refusal(db1, db3, command, "replace the lost machine db3", "add --yes")
        db3.run(f"systemctl stop {db3.postgres_unit}; rm -r {db3.data_directory}; echo '# mine' >>{db3.config_directory}/pg_hba.conf")
        said = join(db3, f"{command} --yes")
        assert READY.format(3, 3) in said
        assert "# mine" in db3.read(re.search(r"keep a copy in (\S+)", said)[1] + "/configuration/pg_hba.conf")
        await_condition(lambda: is_complete(machines), 30)
        load.await_commits()
        load.check_commits()
        check_units(machines)


def test_simultaneous_joins_take_turns_and_go_on_after_an_interruption(machines):
    db1, *others = machines
    command = found_site(db1)
    commands = {}
    for machine in others:
        wrap_copy(machine, "while [ -e /srv/slow ]; do sleep 0.1; done")
        machine.write("/root/token", command.split()[-1] + "\n")
        commands[machine] = f"pgbalancer join {db1.address} --token-file=/root/token"
    on_each(others, lambda machine: machine.run(f"systemd-run --unit=join -p StandardOutput=file:/root/said {commands[machine]}"))

    def find_waiting():
        said = {machine: machine.read("/root/said") for machine in others}
        if any("pgbalancer: " in text for text in said.values()):
            pytest.fail(f"a join has failed: {said}")
        return [machine for machine in others if "Waiting for the recovery" in said[machine]]

    [waiting] = await_condition(find_waiting, 120, "one machine waits for the other's copy", interval=0.25)
    [copying] = [machine for machine in others if machine is not waiting]
    assert sorted(machine.read("/etc/pgbalancer/pgbalancer_node_id") for machine in others) == ["1\n", "2\n"]
    assert "another \"pgbalancer join\" is running" in copying.run(commands[copying], check=False).stderr

    db1.run(f"pgbalancer token revoke {command.split()[-1].partition('.')[0]}")
    copying.run("systemctl kill --signal=KILL join; systemctl reset-failed")
    waiting.power_off()
    waiting.boot()
    on_each(others, lambda machine: machine.run("rm /srv/slow"))
    assert "Continuing the interrupted join" in join(copying, commands[copying])
    assert READY.format(3, 3) in join(waiting, commands[waiting])
    await_condition(lambda: is_complete(machines), 30)


def test_a_standby_is_adopted_a_witness_votes_and_a_failover_does_not_wait_for_a_copy(no_machines):
    machines = no_machines
    db1, db2 = machines.add(2)
    hand_written.set_up_replication(machines)
    db2.run(f"touch {db2.data_directory}/base/kept")
    db2.query("ALTER SYSTEM SET synchronous_commit = local; ALTER SYSTEM SET full_page_writes = off;"
              "ALTER SYSTEM SET hot_standby_feedback = off")
    command = found_site(db1)
    assert "restart the standby" in join(db2, command)
    assert db2.query("SHOW synchronous_commit; SHOW full_page_writes; SHOW hot_standby_feedback").split() == ["on"] * 3
    db2.run(f"test -e {db2.data_directory}/base/kept")

    db3, db4 = machines.add(2)
    db3.run(f"pg_dropcluster --stop {db3.version} main")
    assert READY.format(3, 2) in join(db3, f"{command} --no-server")
    db1.query("CREATE ROLE client LOGIN PASSWORD 'secret'")
    machines.connect(db3.address, 9999, user="client", password="secret", dbname="postgres").execute("SELECT 1").connection.close()
    assert f"{db3.address} is removed" in db1.run("pgbalancer remove db3").stdout
    assert READY.format(3, 2) in join(db3, f"{command} --witness")
    assert db3.run("pg_lsclusters -h").stdout == ""
    assert "(member 2)" in db3.run("pgbalancer remove --dry-run db3").stdout

    on_each(machines, lambda machine: machine.run(TABLESPACE))
    db1.query("CREATE TABLESPACE space LOCATION '/srv/space'")
    db4.query("CREATE TABLE own AS SELECT 'mine' AS owner")
    wrap_copy(db4, '[ ! -e /srv/slow ] || set -- "$@" --max-rate=32k')
    command = f"{db3.run('pgbalancer token').stdout.strip()} --cluster-name=site --port=5433"
    db4.run(f"systemd-run --unit=join -p StandardOutput=file:/root/said {command}")
    await_text(db4, "/root/said", "% copied")
    assert db1.query("SELECT active FROM pg_replication_slots WHERE slot_name = 'pgbalancer_node_3'") == "t"
    db1.query("CREATE TABLE during_the_copy ()")
    db1.power_off()  # the leader too, so the next leader begins the recovery again before it misses the primary
    await_condition(lambda: db2.query("SELECT pg_is_in_recovery()") == "f", 15, "db2 is promoted", interval=0.25)
    await_text(db4, "/root/said", "to continue")
    print(db4.read("/root/said"))
    db4.run("rm /srv/slow")
    said = join(db4, command)
    assert "not fully protected: pgbalancer on db1 does not answer" in said and "archive_command" not in said
    assert db4.run("psql -XAt -p 5433 -c 'TABLE during_the_copy' && psql -XAt -p 5432 -c 'TABLE own'", user="postgres").stdout == "mine\n"


def test_over_ipv6_a_removed_standby_that_cannot_catch_up_gets_a_new_copy(machines):
    db1, db2, db3 = machines
    on_each(machines, lambda machine: machine.run(f"ip address add 2001:db8::{machine.number + 1}/64 dev eth0 nodad"))
    command = found_site(db1, "--host=2001:db8::1 --address=2001:db8::100")
    assert "make db2 (2001:db8::2) a member" in join(db2, command)
    assert READY.format(3, 3) in join(db3, command)

    db1.run("pgbalancer remove db3")
    names = "(health_check|auth|cluster_admin|replication)_password"
    change_passwords = f"sed -i -E 's/^({names}) .*/\\1 = changed/' {hand_written.CONFIGURATION}"
    db1.run(f"{change_passwords} && pgbalancer init")  # so the removed standby refuses the site's logins
    db2.run(f"{change_passwords} && bctl reload")
    db1.query("CREATE TABLE missed (n int)")
    oldest = db1.query("SELECT pg_walfile_name(pg_current_wal_lsn())")
    recycle = "INSERT INTO missed VALUES (1); DO 'BEGIN PERFORM pg_switch_wal(); END'; CHECKPOINT"
    await_condition(lambda: db1.query(f"{recycle}; SELECT min(name) > '{oldest}' FROM pg_ls_waldir()") == "t", 60, interval=2)
    db3.run(f"touch {db3.data_directory}/base/old")
    assert "has removed WAL" in (said := join(db3, command, check=False)) and "add --yes" in said
    db3.run(f"test -e {db3.data_directory}/base/old && systemctl stop {db3.postgres_unit}")  # as an interrupted copy leaves it
    assert READY.format(3, 3) in join(db3, f"{command} --yes")
    assert db3.query("SELECT count(*) > 0 FROM missed") == "t"

    db1.query("CREATE ROLE client LOGIN PASSWORD 'secret'")
    db1.run("bctl switchover 2")
    writable = "psql -XAt postgres://client:secret@[2001:db8::100]:9999/postgres -c 'CREATE TEMP TABLE t ()' -c 'SELECT inet_server_addr()'"
    assert db2.run(writable).stdout.split()[-1] == "2001:db8::3"
