"""`init` prepares a new installation for updates and reboots, and `check --online` says what an existing one lacks."""

import re
import signal

import pytest

from support import processes
from support.moving_cluster import RECEIVER_RESTART_SECONDS, MovingCluster, end
from support.postgres import HOST
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ADVISED = {"shutdown_grace": "30s", "failover_require_writable": "on", "auto_recovery": "on"}


@pytest.fixture
def pair(session_directory):
    cluster = MovingCluster(session_directory, standbys=1)
    yield cluster
    cluster.stop()


@pytest.fixture
def site(installation):
    """An installation whose service runs as the servers' account, so that the installed command works."""
    state = installation.directory / "state"
    state.mkdir()
    processes.give_to_server_user(state)
    installation.by_hand += f"work_dir = '{state}'\npid_file_name = '{state}/pid'\nfailover_confirm_time = 0\n"
    installation.conf.write_text(installation.by_hand)
    return installation


def init(site, cluster, *options) -> str:
    done = site.init(*options, "postgresql://postgres@" + ",".join(f"{HOST}:{server.port}" for server in cluster.nodes))
    assert done.returncode == 0, done.stderr
    return done.stdout


def written(site) -> dict[str, str]:
    return dict(re.findall(r"(?m)^(\w+) = '?(.*?)'?$", site.conf.read_text()))


def configure(servers, **settings) -> None:
    for server in servers:
        server.set(**settings)
        server.reload()
        for name, value in settings.items():
            await_condition(lambda: server.scalar(f"SHOW {name}") == value, what=f"{name} is in force")


def test_a_new_installation_gets_the_settings_and_an_existing_one_gets_advice(site, pair):
    report = init(site, pair, "--no-start")
    assert ADVISED.items() <= written(site).items() and "is not set" not in report and "30 s to return" in report, report
    earlier = re.sub(rf"(?m)^({'|'.join(ADVISED)}) .*\n", "", site.conf.read_text())
    site.conf.write_text(earlier)
    checked = site.run("check", "--online")
    assert checked.returncode == 0 and "no errors" in checked.stdout
    for said in checked.stderr, init(site, pair, "--no-start"):
        assert all(f"set {name} = {value}" in said for name, value in ADVISED.items()), said
    assert site.conf.read_text() == earlier
    site.conf.write_text(earlier + "shutdown_grace = 0\nfailover_require_writable = off\nauto_recovery = off\n")
    assert site.run("check", "--online").stderr == ""


def test_an_installation_by_printed_sql_gets_the_settings(site, pair):
    init(site, pair, "--print-sql")
    init(site, pair, "--no-start")
    assert ADVISED.items() <= written(site).items()


def test_auto_recovery_stays_off_where_a_recovery_would_fail(site, pair):
    standby = pair.nodes[1]
    (standby.data / "pg_hba.conf").write_text(f"local all all trust\nhost all all {HOST}/32 trust\n")
    standby.reload()
    report = init(site, pair, "--no-start")
    assert "auto_recovery" not in written(site) and "until you recover it" in report, report
    assert "host replication" in report and "set auto_recovery = on, after you correct" in report, report


def test_a_former_primary_returns_as_a_standby_without_a_command(site, pair):
    init(site, pair)
    await_condition(lambda: "node 1 would be promoted" in site.run("ctl", "forecast").stdout, 30)
    end(pair.nodes[0], signal.SIGKILL)
    pair.await_roles("down", "primary")
    pair.nodes[0].start()
    pair.await_roles("standby", "primary", deadline=60)


def test_the_primary_confirms_commits_after_a_switchover(site, moving):
    configure(moving.nodes, synchronous_standby_names="ANY 1 (n0, server1, server2)")
    report = init(site, moving)
    assert written(site).get("backend_application_name0") == "n0" and "prevents" not in report, report
    await_condition(lambda: "would be promoted" in site.run("ctl", "forecast").stdout, 30)
    switched = site.run("ctl", "promote", "1", "--wait", "50")
    assert switched.returncode == 0, switched.stderr
    quorum = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'quorum' ORDER BY 1"
    await_condition(lambda: moving.nodes[1].query(quorum) == [("n0",), ("server2",)], RECEIVER_RESTART_SECONDS)


@pytest.mark.parametrize("clue", [{"cluster_name": "b"}, {"primary_conninfo": "application_name=b"}], ids=lambda clue: next(iter(clue)))
def test_the_primarys_own_settings_decide_between_unused_names(site, pair, clue):
    configure(pair.nodes, synchronous_standby_names="ANY 1 (a, b, server1)")
    pair.primary.set(**clue)
    pair.primary.restart()
    pair.await_roles("primary", "standby")
    init(site, pair, "--no-start")
    assert written(site).get("backend_application_name0") == "b"
