"""guard_primary: each member admits the others to its own server, fences that server, and starts it again.

test/system/machines/test_guard.py has the cases that need systemd or a network that can be cut.
"""

import os
import shutil
import signal
import subprocess

import pytest

from support import processes
from support.bctl import Bctl
from support.moving_cluster import ADMIN, await_outcome, await_writes, end, pid_in, primary_of, role_of
from support.paths import pgbalancer_binary, postgres_major
from support.peers import Peers
from support.rest_client import RestClient
from support.server_command import run, variables
from support.server_service import make_debian_cluster, server_service

DEBIAN_PROGRAMS = f"/usr/lib/postgresql/{postgres_major()}"
IS_DEBIAN = all(map(shutil.which, ["systemd-socket-activate", "pg_ctlcluster"])) and os.path.isdir(DEBIAN_PROGRAMS)
pytestmark = [pytest.mark.pooler_only, pytest.mark.skipif(not IS_DEBIAN, reason="needs Debian's PostgreSQL and systemd's programs")]

DECLINED = 10


@pytest.fixture
def site(session_directory, moving):
    """site(**settings) returns three members with a server each. Node 0 is the primary; its pg_hba.conf is `hba`."""
    root = session_directory.make("etc", for_server=True)
    made = []
    with server_service(root / "socket", root, "nobody" if os.geteuid() == 0 else os.environ["USER"]) as way:
        primary = moving.nodes[0]
        environment = variables(primary, moving.nodes[1]) | way
        cluster = make_debian_cluster(root, "main", primary)
        run("resume", environment)
        moving.await_roles("primary", "standby", "standby")

        def make(**settings):
            for number, server in enumerate(moving.nodes):
                settings |= {f"backend_member{number}": number, f"backend_data_directory{number}": server.data}
            made.append(Peers(session_directory, moving, environment=way, **ADMIN | {"guard_primary": "on"} | settings))
            made[-1].hba = cluster / "pg_hba.conf"
            made[-1].start()
            for balancer in made[-1].balancers:
                await_writes(balancer)
            return made[-1]

        yield make
        for peers in made:
            peers.stop()


def may_start(balancer, server) -> subprocess.CompletedProcess:
    return balancer.command("may-start", str(server.data))


def test_a_member_admits_the_others_whenever_their_list_changes(site):
    peers = site(guard_primary="off")
    member = peers.balancers[0]
    assert "pgbalancer" not in peers.hba.read_text()

    away = peers.hba.rename(peers.hba.with_suffix(".away"))
    member.write_conf(guard_primary="on")
    member.reload()
    peers.wait_for(lambda: '"pgbalancer-server admit" ended' in member.log_text(), 20, "the first attempt fails")
    away.rename(peers.hba)
    peers.wait_for(lambda: "host replication all 127.0.0.1/32 " in peers.hba.read_text().partition("# BEGIN")[2], 30, "it is repeated")

    member.write_conf(hostname3="127.0.0.3", hostname4="127.0.0.4", wd_witness4="on", wd_port3=1, wd_port4=1)
    member.reload()
    peers.wait_for(lambda: "127.0.0.3/32" in peers.hba.read_text(), 20, "the new member is admitted")
    assert "127.0.0.4/32" in peers.hba.read_text()  # a witness checks the servers too


def test_only_a_declined_primary_is_started_again(site, moving):
    primary, standby, _ = moving.nodes
    peers = site(failover_confirm_time="1h")
    member = peers.balancers[0]
    assert may_start(member, primary).returncode == 0

    # The administrator stops the server. Then the member loses the majority, and regains it.
    end(primary, signal.SIGINT)
    with processes.stopped(peers.balancers[1].pid), processes.stopped(peers.balancers[2].pid):
        for other in peers.balancers[1:]:
            for child in processes.children(other.pid):
                processes.send_signal(child, signal.SIGKILL)
        peers.wait_for(lambda: "has lost contact with the majority" in member.log_text(), 30, "the member fences")
    peers.await_votes()
    peers.wait_for(lambda: member.command("ctl", "maintenance", "off").returncode == 0, 30, "the members agree again")
    member.stop()
    assert role_of(primary) == "down" and "guard_primary: starting" not in member.log_text()

    # As at boot. A mistake in the file does not turn the guard off.
    member.write_conf(max_pool="many")
    declined = may_start(member, primary)
    assert declined.returncode == DECLINED and "pgbalancer is not running" in declined.stderr
    assert may_start(member, standby).returncode == 0, "another server of the machine"
    missing = subprocess.run([pgbalancer_binary(), "-f", f"{member.directory}/none", "may-start", primary.data], capture_output=True)
    assert (missing.returncode, missing.stderr) == (0, b"")
    member.write_conf(max_pool=8)
    member.launch()
    moving.await_roles("primary", "standby", "standby")
    await_writes(member)


def test_why_names_a_lost_majority_and_the_stopped_primary(site, moving, tmp_path):
    peers = site()
    member, *others = peers.balancers
    bctl = Bctl(tmp_path, "-p", str(member.rest_port))
    for other in others:
        other.kill()
    peers.wait_for(lambda: "keeps the server of node 0 stopped" in bctl("why").out, 30, "the guard stops the primary")
    assert role_of(moving.primary) == "down"

    shown = bctl.on_terminal("why", columns=60).out
    assert max(map(len, shown.splitlines())) <= 60 and "    bctl watchdog members" in shown.splitlines()
    said = " ".join(shown.split())
    assert said.startswith("This pgbalancer has no majority") and "members 1 (127.0.0.1), 2 (127.0.0.1)" in said
    assert "It refuses" in said and "Start the missing machines" in said

    for other in others:
        other.launch()
    await_writes(member)
    peers.wait_for(lambda: "majority" not in bctl("why").out, 30, "the cause is gone")


def test_a_primary_that_only_seems_lost_is_fenced_before_the_promotion(site, moving):
    old = moving.nodes[0]
    peers = site(failover_confirm_time=0, health_check_timeout="2s")
    member = peers.balancers[0]
    forecast = RestClient(member.rest_port).get("/api/v1/failover/forecast").json
    assert forecast["wait"]["guard"] > 0 and forecast["wait_seconds"] >= 8.8  # if the member were lost too
    leader = peers.balancers[peers.await_leader()]
    # The server answers neither new connections nor the health checks, but this session can still write.
    with old.connect(user="postgres") as direct:
        own, postmaster = direct.info.backend_pid, pid_in(old)
        sessions = direct.execute("SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend'").fetchall()
        for pid in {postmaster, *(pid for pid, in sessions)} - {own}:
            processes.send_signal(pid, signal.SIGSTOP)
        peers.wait_for(lambda: "primary" in map(role_of, moving.nodes[1:]), 60, "a standby is promoted")
        assert not processes.is_alive(own) and not processes.is_alive(postmaster)
    assert await_outcome(leader, "failover").startswith("succeeded")
    peers.wait_for(lambda: role_of(old) in ("standby", "lost") and primary_of(member) in (1, 2), 60, "it runs as a standby")
    assert may_start(member, old).returncode == 0
    (old.data / "standby.signal").unlink()
    assert "another server is the primary" in may_start(member, old).stderr
