"""Members act on their own machine's server, and `pgbalancer remove` takes a machine out of the site."""

import contextlib
import re
import socket
import struct

from support.machines.group import on_each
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
    await_condition(lambda: re.search(rf"^ *{standby.number} .* down ", db1.run("bctl nodes").stdout, re.MULTILINE), 60)
    db1.run(f"bctl nodes recover {standby.number} --wait=120", deadline=150)
    await_condition(lambda: is_complete(site), 60)
    assert standby.query("TABLE copied") == "1"
    assert f"recover node {standby.number}" in standby.journal("-t", "pgbalancer-member")
    check_units(site)

    refused = db1.run("pgbalancer remove 2", check=False)
    assert refused.status == 1 and f"is set in {CONFIGURATION}" in refused.stderr
