"""A year of routine work on the servers needs no rescue, whether the administrator follows doc/MAINTENANCE.md or is careless.

The bctl commands and the SQL come from that page. `pytest -rP` shows a table of what the application has noticed.
"""

import contextlib
import json
import re
import signal
import time
from collections.abc import Iterator

import pytest

from support.moving_cluster import end
from support.ordinary_site import DEADLINE, Site, held_back, procedures, shut_down
from support.waiting import await_condition
from support.writers import ROLLED_BACK, UNKNOWN

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(900)]

UPDATE_SECONDS = 8  # above failover_confirm_time, and below shutdown_grace
SITES = {
    "asynchronous": {"synchronous": False},
    "synchronous": {"synchronous": True},
    "managed_pair": {"synchronous": True, "managed": True, "count": 2},
    "managed_three": {"synchronous": True, "managed": True},
}


@pytest.fixture(params=[name if name == "managed_three" else pytest.param(name, marks=pytest.mark.long) for name in SITES])
def site(request, session_directory, installation):
    with contextlib.ExitStack() as cleanup:
        made = Site(session_directory, installation, cleanup=cleanup, **SITES[request.param])
        report = made.init()
        cleanup.callback(installation.run, "stop", "-m", "fast")  # before the servers stop, so that no failover begins
        advice = re.search(r"ALTER SYSTEM SET wal_keep_size = '\w+'", report)
        assert advice, report
        for server in made.servers.nodes:
            server.query(advice[0])
            server.query("SELECT pg_reload_conf()")
        await_condition(lambda: is_whole(made), DEADLINE)
        yield made
        print((made.work_dir / "pgbalancer.log").read_text())


def is_whole(site: Site) -> bool:
    """There is one primary, all standbys stream from it, and pgbalancer uses all servers and is ready for a failover."""
    roles = site.servers.roles()
    assert sorted(roles) == ["primary"] + ["standby"] * (site.count - 1), roles
    senders = site.primary.query("SELECT state, sync_state FROM pg_stat_replication ORDER BY 2 DESC")
    states = ["sync", "async"] if site.managed else ["quorum" if site.synchronous else "async"] * 2
    assert senders == [("streaming", state) for state in states[: site.count - 1]], senders
    nodes = site.shell("bctl nodes")
    assert [line.split("\t")[3:5] for line in nodes.splitlines()] == [[role, "up"] for role in roles], nodes
    site.shell("bctl health")
    forecast = json.loads(site.shell("bctl -F json forecast"))
    assert forecast["ready"], forecast
    return True


class Year:
    """Checks the site after each event. `rows` has a row of the table for each."""

    def __init__(self, site: Site):
        self.site = site
        self.rows: dict[str, str] = {}
        self._checked_at = time.monotonic()

    @contextlib.contextmanager
    def event(self, name: str, interrupts: bool = False) -> Iterator[None]:
        """With `interrupts`, a server stops while in use, so each client's open transaction may fail."""
        site, application = self.site, self.site.application
        print(time.strftime("%T", time.gmtime()), name)
        site.commands.clear()
        yield
        await_condition(lambda: is_whole(site), DEADLINE, f"the cluster is whole after: {name}")
        application.await_work()
        since, self._checked_at = self._checked_at, time.monotonic()
        failures = application.failures(since)
        disconnects = sum(failure.disconnected for failure in failures)
        self.rows[name] = f"| {name} | {len(failures)} | {disconnects} | {application.longest_wait(since):.1f} s | {len(site.commands)} |"
        assert not application.lost_commits(site.primary), name
        assert disconnects == 0, (name, failures)
        assert all(interrupts and failure.sqlstate in (ROLLED_BACK, UNKNOWN) for failure in failures), (name, failures)
        assert len(failures) <= sum(len(group.clients) for group in application.groups), (name, failures)

    def print_table(self) -> None:
        print("| Event | Errors | Disconnects | Longest wait | Commands |", "|---|---|---|---|---|", *self.rows.values(), sep="\n")


def start_times(site: Site) -> set:
    return {server.scalar("SELECT pg_postmaster_start_time()") for server in site.servers.nodes}


def await_failover(site: Site) -> None:
    await_condition(lambda: "primary" in site.servers.roles(), DEADLINE, "a standby is promoted")
    site.application.await_work()


def work_by_the_manual(year: Year, site: Site) -> None:
    every = site.count
    steps = {"Minor update": every, "Change PostgreSQL's parameters": 0, "Restart all servers": every}
    for heading, restarts in (steps | {"Reboot a standby": 1, "Reboot the primary": 1}).items():
        before = start_times(site)
        with year.event(heading):
            site.follow(heading)
        assert len(start_times(site) - before) == restarts, heading
    assert {server.scalar("SHOW max_connections") for server in site.servers.nodes} == {"300"}


def update_pgbalancer(year: Year, site: Site) -> None:
    with year.event("Update of pgbalancer"):
        site.request(f"pgbalancer -f {site.installation.conf} upgrade")


def rotate_passwords(year: Year, site: Site) -> None:
    """Open sessions work meanwhile. No client logs in, because no password is right both before and after the change."""
    with year.event("Password rotation"), held_back(site.application.visitors):
        site.primary.query("ALTER ROLE app PASSWORD 'rotated'; ALTER ROLE app SET work_mem = '8MB'")
        site.application.password = "rotated"
        site.configure(health_check_password="new-secret", auth_password="new-secret", cluster_admin_password="new-admin-secret")
        site.init()


def work_carelessly(year: Year, site: Site) -> None:
    primary = site.primary
    with year.event("Careless update of the primary", interrupts=True):
        shut_down(primary)
        time.sleep(UPDATE_SECONDS)
        primary.start()
    assert site.primary is primary
    with year.event("Careless reboot of a standby", interrupts=True):
        site.reboot_standby(site.standbys[0])
    with year.event("Careless reboot of the primary", interrupts=True):
        shut_down(primary)
        await_failover(site)
        primary.start()


def crash(year: Year, site: Site) -> None:
    primary, standby = site.primary, site.standbys[0]
    with year.event("Crash of the primary between writes", interrupts=True):
        with held_back(site.application.writers):
            await_condition(lambda: not site.application.lost_commits(standby), DEADLINE, "a standby has all commits")
            end(primary, signal.SIGKILL)
        await_failover(site)
        primary.start()
    # Only synchronous replication keeps every acknowledged commit at any moment. The crashed server may then have an
    # unacknowledged commit of its own, which is not overwritten without a request.
    if site.synchronous:
        primary = site.primary
        with year.event("Crash of the primary during writes", interrupts=True):
            end(primary, signal.SIGKILL)
            await_failover(site)
            await_condition(lambda: "running" not in site.shell("bctl operations").split("\t"), DEADLINE, "the failover has ended")
            site.request(f"bctl nodes recover {site.servers.nodes.index(primary)}")


def upgrade(year: Year, site: Site) -> None:
    with year.event(heading := "Major upgrade with pg_upgrade"):
        site.follow(heading)


def move(year: Year, site: Site) -> None:
    """Runs after upgrade(), because all new test servers have the system identifier that the site began with."""
    old = site.servers
    site.request("bctl parameters reset max_connections")  # the new servers have less
    with year.event(heading := "Move by logical replication"):
        site.follow(heading, site.make_servers(site.primary.scalar("SHOW wal_keep_size")))
        old.stop()
    await_condition(lambda: {server.scalar("SHOW work_mem") for server in site.servers.nodes} == {"16MB"}, DEADLINE)


def test_a_year_of_routine_work_needs_no_rescue(site):
    year, application = Year(site), site.application
    with application.writers, application.readers, application.visitors:
        application.await_work()
        try:
            # Failovers follow the upgrade and the move, to show that these leave a cluster that can still fail over.
            for work in work_by_the_manual, update_pgbalancer, rotate_passwords, upgrade, work_carelessly, move, crash:
                work(year, site)
        finally:
            year.print_table()
    application.writers.check_books(site.primary)
    assert procedures().keys() <= year.rows.keys(), "the page has a procedure that is not tested"
