"""`init` prepares a new installation for updates and reboots, and `check --online` says what an existing one lacks."""

import re
import signal
from functools import partial

import psycopg
import pytest

from support import processes
from support.canceling_writers import CancelingWriters
from support.moving_cluster import RECEIVER_RESTART_SECONDS, MovingCluster, end, role_of
from support.postgres import HOST, USERS
from support.server_settings import configure_all
from support.synchronous_mode import crash_with_paused_replication
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ADVISED = {"failover_require_writable": "on", "auto_recovery": "on"}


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
    site.conf.write_text(earlier + "failover_require_writable = off\nauto_recovery = off\n")
    assert site.run("check", "--online").stderr == ""


def test_an_installation_by_printed_sql_gets_the_settings(site, pair):
    init(site, pair, "--print-sql")
    init(site, pair, "--no-start")
    assert ADVISED.items() <= written(site).items()


def test_auto_recovery_stays_off_until_a_recovery_works(site, pair):
    standby = pair.nodes[1]
    (standby.data / "pg_hba.conf").write_text(f"local all all trust\nhost all all {HOST}/32 trust\n")
    standby.reload()
    report = init(site, pair, "--no-start")
    assert "auto_recovery" not in written(site) and "until you recover it" in report, report
    assert "host replication" in report and "set auto_recovery = on, after you correct" in report, report
    (standby.data / "pg_hba.conf").write_text((pair.primary.data / "pg_hba.conf").read_text())
    standby.reload()
    init(site, pair, "--no-start")
    assert ADVISED.items() <= written(site).items()


def test_a_former_primary_returns_as_a_standby_without_a_command(site, pair):
    init(site, pair)
    await_condition(lambda: "node 1 would be promoted" in site.run("ctl", "forecast").stdout, 30)
    end(pair.nodes[0], signal.SIGKILL)
    pair.await_roles("down", "primary")
    pair.nodes[0].start()
    pair.await_roles("standby", "primary", deadline=60)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_writers_that_cancel_lose_nothing_in_30_failovers(site, pair):
    pair.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    site.conf.write_text(site.by_hand.replace("failover_confirm_time = 0\n", ""))
    init(site, pair)
    login = {"host": HOST, "port": site.port, "user": "app", "password": USERS["app"], "dbname": "postgres", "autocommit": True}
    with CancelingWriters(partial(psycopg.connect, **login)) as writers:
        for number in range(30):
            old, new = pair.nodes[number % 2], pair.nodes[1 - number % 2]
            await_condition(lambda: f"node {1 - number % 2} would be promoted" in site.run("ctl", "forecast").stdout, 120)
            writers.await_commits()
            crashed = crash_with_paused_replication(old)
            await_condition(lambda: role_of(new) == "primary", 30)
            writers.check(crashed, lambda: new.scalar("SELECT array_agg(n) FROM written"))
            old.start()  # auto_recovery makes it a standby
    print(writers.figures())


def test_standbys_with_the_default_name_are_shown_as_streaming(site, moving):
    for standby in moving.nodes[1:]:
        standby.query(f"ALTER SYSTEM SET primary_conninfo = 'host={HOST} port={moving.primary.port} user=postgres'")
        standby.reload()
    names = "SELECT application_name FROM pg_stat_replication"
    await_condition(lambda: moving.primary.query(names) == [("walreceiver",)] * 2, RECEIVER_RESTART_SECONDS)
    init(site, moving)

    def states() -> list[str]:
        return [line.split("\t")[10] for line in site.run("ctl", "nodes", "list").stdout.splitlines()]

    await_condition(lambda: states() == ["-", "streaming", "streaming"], 30)
    end(moving.nodes[2])
    await_condition(lambda: states() == ["-", "streaming", "-"], 30)


def test_the_primary_confirms_commits_after_a_switchover(site, moving):
    configure_all(moving.nodes, synchronous_standby_names="ANY 1 (n0, server1, server2)")
    report = init(site, moving)
    assert written(site).get("backend_application_name0") == "n0" and "prevents" not in report, report
    await_condition(lambda: "would be promoted" in site.run("ctl", "forecast").stdout, 30)
    switched = site.run("ctl", "promote", "1", "--wait", "50")
    assert switched.returncode == 0, switched.stderr
    quorum = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'quorum' ORDER BY 1"
    await_condition(lambda: moving.nodes[1].query(quorum) == [("n0",), ("server2",)], RECEIVER_RESTART_SECONDS)


@pytest.mark.parametrize("clue", [{"cluster_name": "b"}, {"primary_conninfo": "application_name=b"}], ids=lambda clue: next(iter(clue)))
def test_the_primarys_own_settings_decide_between_unused_names(site, pair, clue):
    configure_all(pair.nodes, synchronous_standby_names="ANY 1 (a, b, server1)")
    pair.primary.set(**clue)
    pair.primary.restart()
    pair.await_roles("primary", "standby")
    init(site, pair, "--no-start")
    assert written(site).get("backend_application_name0") == "b"


def test_without_a_clue_init_says_which_name_to_set(site, pair):
    configure_all(pair.nodes, synchronous_standby_names="ANY 1 (a, b, server1)")
    report = init(site, pair, "--no-start")
    assert "backend_application_name0" not in written(site) and "set backend_application_name0 to 'a' or 'b'" in report, report


@pytest.mark.parametrize("requires_writable", [True, False])
def test_init_check_and_forecast_agree_on_a_synchronous_pair(site, pair, requires_writable):
    configure_all(pair.nodes, synchronous_standby_names="*")
    site.conf.write_text(site.by_hand + ("" if requires_writable else "failover_require_writable = off\n"))
    report = init(site, pair)
    assert ("promotes a standby by itself" in report) != requires_writable, report
    checked = site.run("check", "--online")
    assert checked.returncode == 2
    for said in report, checked.stderr:
        assert re.findall("prevents (.*?):", said) == ["failover" if requires_writable else "commits after a failover"], said
    expected = "failover_require_writable is on" if requires_writable else "would be promoted, but"
    await_condition(lambda: expected in site.run("ctl", "forecast").stdout, 30)


def test_missing_wal_retention_is_a_warning_whose_sql_cures_it(site, pair):
    configure_all(pair.nodes, wal_keep_size="0")
    report = init(site, pair)
    checked = site.run("check", "--online")
    assert checked.returncode == 0 and "no errors" in checked.stdout
    for said in report, checked.stderr:
        assert said.count("nothing keeps WAL for this standby") == said.count("nothing keeps WAL for pg_rewind") == 1, said
    log = next(site.directory.rglob("*.log"))
    await_condition(lambda: "nothing keeps WAL" in log.read_text(), 30)
    await_condition(lambda: re.search(r"(?i)status\s+ok", site.run("ctl", "health").stdout), 30)
    for server in pair.nodes:
        for statement in re.search("on every server, run (.*), then (.*)", report).groups():
            server.query(statement)
    await_condition(lambda: site.run("check", "--online").stderr == "", 30)


@pytest.mark.parametrize("keeper", [{"primary_slot_name": "own"}, {"restore_command": "false"}], ids=["slot", "archive"])
def test_a_slot_or_an_archive_keeps_wal_only_for_the_standby(site, pair, keeper):
    pair.primary.query("SELECT pg_create_physical_replication_slot('own')")
    configure_all(pair.nodes, wal_keep_size="0")
    pair.nodes[1].set(**keeper)
    pair.nodes[1].restart()
    report = init(site, pair, "--no-start")
    assert "WAL for this standby" not in report and "nothing keeps WAL for pg_rewind" in report, report


def test_an_unused_slot_is_reported_once_it_holds_much_wal(site, pair):
    configure_all([pair.primary], max_wal_size="64MB")
    pair.primary.query("CHECKPOINT; SELECT pg_create_physical_replication_slot('forgotten', true)")
    assert "forgotten" not in init(site, pair, "--no-start")
    while pair.primary.scalar("SELECT pg_current_wal_lsn() - restart_lsn FROM pg_replication_slots") <= 64 << 20:
        pair.primary.query("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
    checked = site.run("check", "--online")
    assert checked.returncode == 0 and re.search(r"warning: node 0 .*forgotten holds \d+ MB", checked.stderr), checked.stderr
    pair.primary.query(re.search("SELECT pg_drop.*", checked.stderr)[0])
    assert "forgotten" not in site.run("check", "--online").stderr
