"""A site gets a new major version of PostgreSQL by the commands of doc/MAINTENANCE.md, while clients write."""

import re
from pathlib import Path

import pytest

from support.examples import code_blocks
from support.machines.group import on_each
from support.machines.image import CACHE, output_of
from support.machines.load import Load
from support.machines.state import check_units, is_complete, leader
from support.paths import ROOT
from support.waiting import await_condition

pytestmark = pytest.mark.timeout(1500)


def install_postgresql(machines, version: str, folder: Path) -> None:
    """The machines' archive has only one version. So this copies fetched programs, and links them to where a package puts them."""
    fetched, archive = CACHE / version, folder / "postgresql.tar"
    output_of(ROOT / "scripts/fetch-postgres", version, fetched)
    output_of("tar", "-cf", archive, "--exclude=include", "--exclude=source", fetched)
    on_each(machines, lambda machine: machine.run(
        f"tar -xC / -f {machine.upload(archive)} && mkdir /usr/lib/postgresql/{version} && "
        f"ln -s {fetched}/bin /usr/lib/postgresql/{version} && "
        f"ln -s $({fetched}/bin/pg_config --sharedir) /usr/share/postgresql/{version}"))


def token_in(output: str) -> str:
    return re.findall(r"pgbalancer join \S+ (\S+)\s*$", output, re.M)[-1]


def test_a_major_upgrade_leaves_a_site_that_can_fail_over(machines, tmp_path):
    db1, db2, db3 = machines
    old, new = db1.version, str(max(17, int(db1.version) + 1))
    on_primary, on_standby, at_last = code_blocks((ROOT / "doc/MAINTENANCE.md").read_text())["Major upgrade of a site"]

    def type_in(machine, block: str, token: str = "") -> str:
        """Runs the commands at a terminal, and returns the last one's output. Only `join` may ask a question."""
        for command in re.sub(r"\b1[57]\b", lambda shown: old if shown[0] == "15" else new, block).splitlines():
            answer = "yes\n" if "TOKEN" in command else "no\n"
            output = machine.run(command.replace("TOKEN", token), terminal=True, input=answer, deadline=240).stdout
            print(f"{machine}# {command}\n{output}")
        return output

    token = token_in(db1.run("pgbalancer init --cluster --address=192.0.2.100 --yes").stdout)
    for standby in db2, db3:
        standby.run(f"pgbalancer join {db1.address} {token}", deadline=240)
    db1.run("bctl watchdog transfer 1")  # so the procedure stops the leader
    await_condition(lambda: leader(machines) is db2 and is_complete(machines), 60)
    settings = "SELECT name, setting FROM pg_settings WHERE sourcefile ~ 'conf.d' AND name <> 'listen_addresses' ORDER BY 1"
    before = db1.query(settings)
    install_postgresql(machines, new, tmp_path)

    with Load(machines) as load:
        # The fetched release may be older than the machines' own. 15.20 gives columns an option that 17.10 cannot restore.
        db1.query("UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text ~ 'pg_attver'")
        token = token_in(type_in(db1, on_primary))
        db1.use_version(new)
        load.await_commits()
        for standby in db2, db3:
            said = type_in(standby, on_standby, token)
            standby.use_version(new)
        assert "Ready: 3 members and 3 servers" in said
        type_in(db1, at_last)
        await_condition(lambda: is_complete(machines), 60)
        load.await_commits()
        load.check()
        for machine in machines:
            assert machine.query("SELECT current_setting('server_version_num')::int / 10000") == new
            assert machine.query(settings) == before
        assert db1.query("SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')") != "0"
        await_condition(lambda: db1.run("bctl health"), 60)

        # The guard knows the new cluster, or else db1 would return as a second primary.
        db1.power_off()
        load.await_commits()
        db1.boot()
        await_condition(lambda: is_complete(machines), 120)
        await_condition(lambda: check_units(machines) is None, 30)
        assert machines.primary() is not db1
        load.check()
