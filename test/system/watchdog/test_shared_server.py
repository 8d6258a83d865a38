"""Instances before one server: their pools add up, reads see asynchronous commits, and idle connections block no DROP DATABASE."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support.advice import Adviser
from support.cancels import await_peers
from support.freshness import await_standby
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture
def cluster(pair):
    return pair


def test_log_check_and_advice_count_the_pools_of_all_instances(make_balancer):
    large, small = make_balancer(max_pool=40), make_balancer(max_pool=30)
    checked = small.command("check", "--online")
    assert "together can open" not in checked.stdout + checked.stderr
    large.write_conf(max_pool=80)
    large.reload()
    warning = "2 pgbalancers together can open 228 server connections"
    await_condition(lambda: warning in large.log_text() and warning in small.log_text(), 30, "both warn")
    checked = large.command("check", "--online")
    assert warning in checked.stdout + checked.stderr
    (of_large,), (of_small,) = (Adviser(one, "postgres").advice("max_connections") for one in (large, small))
    assert of_large["command"] == "bctl config set max_pool 45"
    assert of_small["command"] is None and "at most 91 pooled" in of_small["change"]


@pytest.mark.parametrize("others_pool, peers, takers", [(91, "off", "2 pgbalancers"), (70, "on", "2 pgbalancers and a rollout")])
def test_no_larger_pool_is_advised_if_the_others_take_the_room(make_balancer, others_pool, peers, takers):
    make_balancer(max_pool=others_pool, peers_via_database=peers)
    small = make_balancer(num_init_children=1, max_pool=1, peers_via_database=peers)

    def advice_after_load() -> list[dict]:
        with ThreadPoolExecutor(12) as threads:
            list(threads.map(lambda _: small.query("SELECT txid_current(), pg_sleep(0.03)", dbname="postgres"), range(24)))
        return [one for one in Adviser(small, "postgres").advice("pool_size") if f"for {takers} leaves no room" in one["change"]]

    assert await_condition(advice_after_load, 30)[0]["command"] is None


@pytest.mark.parametrize("scope, named", [("SYSTEM", "the primary"), ("DATABASE postgres", "database postgres"), ("ROLE app", "role app")])
def test_strict_reads_see_commits_that_are_asynchronous_by_default(cluster, make_balancer, stack, scope, named):
    def alter(change: str) -> None:
        cluster.primary.query(f"ALTER {scope} {change}")
        if scope == "SYSTEM":
            cluster.primary.reload()

    cluster.primary.query("DROP TABLE IF EXISTS counter; CREATE TABLE counter AS SELECT 0 AS n; GRANT ALL ON counter TO PUBLIC")
    first, second = (make_balancer(read_your_writes="strict", read_your_writes_wait="20ms", backend_weight0=0) for _ in range(2))
    reader = stack.enter_context(connected(second, user="other", options="-c pgbalancer.report_route=on"))
    adviser = Adviser(second, "postgres")
    stack.callback(alter, "RESET synchronous_commit")
    alter("SET synchronous_commit = 'False'")
    (advice,) = await_condition(lambda: adviser.advice("synchronous_commit"), what="the advice")
    assert named in advice["finding"]
    await_standby(reader, "TABLE counter")
    with connected(first) as writer:
        assert sum(writer.value("UPDATE counter SET n = n + 1 RETURNING n") != reader.value("TABLE counter") for _ in range(100)) == 0
    await_standby(reader, "TABLE counter")
    alter("RESET synchronous_commit")
    await_condition(lambda: not adviser.advice("synchronous_commit"), what="the advice is withdrawn")


def test_only_a_peers_clients_keep_a_database_in_use(cluster, make_balancer):
    first, second = (make_balancer(peers_via_database="on") for _ in range(2))
    await_peers(first, second)
    with first.connect(dbname="postgres", user="postgres") as admin, ThreadPoolExecutor() as threads:
        admin.execute("CREATE DATABASE used")
        for sql in "CREATE DATABASE copied TEMPLATE used", "DROP DATABASE used":
            second.query("SELECT txid_current()", dbname="used")
            admin.execute(sql)
        with second.connect(dbname="copied") as client:
            client.execute("SELECT txid_current()")
            with pytest.raises(psycopg.errors.ObjectInUse):
                admin.execute("DROP DATABASE copied")
            dropping = threads.submit(admin.execute, "DROP DATABASE copied")
            await_condition(lambda: cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query ~ '^DROP'"))
        dropping.result()
