"""A password is changed while the pool has no room for a login check. As with direct connections, no session ends."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from support.inspection import await_defaults_watch
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def full_pool(make_balancer, cluster, stack):
    """full_pool(**settings): a pgbalancer, and sessions that have filled their pool."""
    cluster.make_auth_databases()
    cluster.primary.query("CREATE ROLE crowded LOGIN PASSWORD 'old'")
    stack.callback(cluster.primary.query, "DROP ROLE crowded")

    def make(**settings):
        balancer = make_balancer(client_auth_method="scram-sha-256", auth_user="postgres", log_min_messages="info", **settings)
        sessions = [stack.enter_context(connect(balancer, "old")) for _ in range(12)]
        await_defaults_watch(cluster.primary)
        work_mem(sessions)
        return balancer, sessions

    return make


def connect(balancer, password):
    return balancer.connect(dbname="auth_scram", user="crowded", password=password)


def work_mem(sessions) -> set[str]:
    query = "/*+ pgbalancer: primary */ SELECT current_setting('work_mem'), pg_sleep(0.05)"
    with ThreadPoolExecutor(len(sessions)) as threads:
        return set(threads.map(lambda session: session.execute(query).fetchone()[0], sessions))


def alter(balancer, cluster, *actions):
    cluster.primary.query(";".join(f"ALTER ROLE crowded {action}" for action in actions))
    await_condition(lambda: "crowded: the default session settings were changed" in balancer.log_text(), what="the change is noticed")


@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("limit, size", [("default_pool_size", 4), ("max_user_connections", 1)])
def test_a_new_password_with_new_defaults_ends_no_session(full_pool, cluster, limit, size, workers):
    balancer, sessions = full_pool(num_init_children=workers, **{limit: size})
    before = work_mem(sessions)
    alter(balancer, cluster, "PASSWORD 'new'", "SET work_mem = '9MB'")
    for _ in range(3):
        assert work_mem(sessions) == before
    with connect(balancer, "new") as new:
        assert work_mem([new]) == {"9MB"}
    await_condition(lambda: work_mem(sessions) == {"9MB"}, 15, "all have the new default")


@pytest.mark.parametrize("size", [4, 0])
def test_sessions_without_the_custom_setting_of_others_go_on(full_pool, cluster, size):
    balancer, sessions = full_pool(default_pool_size=size, num_init_children=1, query_wait_timeout="10s")
    tenants = [str(number) if number % 3 else "" for number in range(len(sessions))]

    def tenant_of(session):
        return session.execute("SELECT current_setting('app.tenant', true), pg_sleep(0.05)").fetchone()[0]

    cluster.primary.query("ALTER ROLE crowded PASSWORD 'new'")
    for session, tenant in zip(sessions, tenants):
        if tenant:
            session.execute(f"SET app.tenant = {tenant}")
    with ThreadPoolExecutor(len(sessions)) as threads:
        for _ in range(10):
            assert [tenant or "" for tenant in threads.map(tenant_of, sessions)] == tenants
    with connect(balancer, "new") as new:
        assert tenant_of(new) is None


def test_new_defaults_alone_reach_the_sessions(full_pool, cluster):
    balancer, sessions = full_pool(default_pool_size=1)
    alter(balancer, cluster, "SET work_mem = '9MB'")
    await_condition(lambda: work_mem(sessions) == {"9MB"}, what="all have the new default")


def test_the_last_connection_outlives_its_age(full_pool, cluster):
    balancer, sessions = full_pool(default_pool_size=1, num_init_children=1)
    cluster.primary.query("ALTER ROLE crowded PASSWORD 'new'")
    balancer.write_conf(connection_max_age="2s")
    assert balancer.command("reload").returncode == 0
    is_old = "SELECT bool_or(now() - backend_start > '3 s') FROM pg_stat_activity WHERE usename = 'crowded'"
    await_condition(lambda: work_mem(sessions) and cluster.primary.scalar(is_old), what="the connection is too old")
