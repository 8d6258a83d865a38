"""The server refuses a role's logins, and then pgbalancer is upgraded. As with direct connections, no session of the role ends."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import processes
from support.inspection import await_defaults_watch
from support.upgrades import start_upgrade, upgrade
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def site(make_balancer, cluster, stack):
    """site(**settings): a pgbalancer, and a function that opens a session with a password."""
    cluster.make_auth_databases()
    cluster.primary.query("CREATE ROLE staying LOGIN PASSWORD 'old'")
    stack.callback(cluster.primary.query, "DROP ROLE staying")

    def make(**settings):
        balancer = make_balancer(client_auth_method="scram-sha-256", auth_user="postgres", **settings)
        await_defaults_watch(cluster.primary)
        return balancer, lambda password: stack.enter_context(balancer.connect(dbname="auth_scram", user="staying", password=password))

    return make


def server_processes(sessions) -> set[int]:
    """Each session runs a prepared statement of its own, and must see its own setting."""

    def run(number):
        query = f"/*+ pgbalancer: primary */ SELECT pg_backend_pid(), {number}, current_setting('work_mem') FROM pg_sleep(0.02)"
        pid, *rest = sessions[number].execute(query, prepare=True).fetchone()
        assert rest == [number, f"{number + 10}MB"]
        return pid

    with ThreadPoolExecutor(len(sessions)) as threads:
        return set(threads.map(run, range(len(sessions))))


@pytest.mark.parametrize("change, pool_size", [("PASSWORD 'new'", 0), ("PASSWORD 'new'", 4), ("PASSWORD 'new'", 1), ("NOLOGIN", 0)])
def test_sessions_keep_their_server_connections_until_a_login_succeeds(site, cluster, change, pool_size):
    balancer, connect = site(default_pool_size=pool_size)
    sessions = [connect("old") for _ in range(12)]
    for number, session in enumerate(sessions):
        session.execute(f"SET work_mem = '{number + 10}MB'")
    server_processes(sessions)
    cluster.primary.query(f"ALTER ROLE staying {change}")
    for _ in range(2):
        upgrade(balancer)
        kept = server_processes(sessions)
    with pytest.raises(psycopg.OperationalError):
        connect("old")
    cluster.primary.query("ALTER ROLE staying LOGIN PASSWORD 'new'")
    assert connect("new").execute("SHOW work_mem").fetchone() == ("4MB",)
    await_condition(lambda: not server_processes(sessions) & kept, 15, "all connections are new")


def test_a_pinned_connection_is_lent_again_after_its_pin(site, cluster):
    balancer, connect = site(num_init_children=1, default_pool_size=1)
    pinned, other = connect("old"), connect("old")
    pinned.execute("SELECT pg_advisory_lock(1)")
    cluster.primary.query("ALTER ROLE staying PASSWORD 'new'")
    upgrade(balancer)
    assert pinned.execute("SELECT pg_advisory_unlock(1)").fetchone() == (True,)
    assert other.execute("SELECT pg_backend_pid()").fetchone() == pinned.execute("SELECT pg_backend_pid()").fetchone()


def upgrade_with_a_late_worker(balancer, primary) -> None:
    """The next health process reads the roles before the next worker restores its sessions."""
    watches = "SELECT pid FROM pg_stat_activity WHERE application_name ~ 'pgbalancer defaults' AND query LIKE 'EXECUTE%%'"
    former, former_watches = balancer.worker_pids(), set(primary.query(watches))

    def next_worker():
        new = set(processes.children(balancer.pid)).difference(former)
        return next((pid for pid in new if "worker" in processes.command_line(pid)), None)

    with start_upgrade(balancer) as command:
        with processes.stopped(await_condition(next_worker, interval=0)):
            await_condition(lambda: set(primary.query(watches)) - former_watches)
        assert command.wait() == 0


@pytest.mark.parametrize("is_late", [False, True])
def test_a_right_that_is_revoked_just_before_the_upgrade_does_not_stay_on_a_kept_connection(site, cluster, is_late):
    cluster.primary.query("GRANT app TO staying; ALTER ROLE staying SET role = app")
    balancer, connect = site(num_init_children=1)
    assert connect("old").execute("SELECT current_user").fetchone() == ("app",)
    cluster.primary.query("ALTER ROLE staying NOLOGIN; REVOKE app FROM staying")
    upgrade_with_a_late_worker(balancer, cluster.primary) if is_late else upgrade(balancer)
    await_condition(lambda: not cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE usename = 'staying'"), what="all are closed")


def test_the_login_check_of_a_full_pool_stays_within_its_size(site, cluster):
    balancer, connect = site(num_init_children=1, default_pool_size=3)
    sessions = [connect("old") for _ in range(3)]
    for statement in "BEGIN; SELECT txid_current()", "COMMIT":
        for session in sessions:
            session.execute(statement)
    cluster.primary.query("ALTER ROLE staying CONNECTION LIMIT 3")
    upgrade(balancer)
    assert not cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE usename = 'staying' AND query <> ''")
    assert 'too many connections for role "staying"' not in cluster.primary.log_text()
