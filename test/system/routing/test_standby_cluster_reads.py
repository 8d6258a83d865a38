"""A standby cluster as its clients and its monitoring see it."""

import re
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support.inspection import ctl
from support.rest_client import Scrape
from support.waiting import await_condition

READ = "SELECT count(*) FROM written"
REPORTER = {"user_name0": "postgres", "user_target0": "standby"}


def start(sites, **settings):
    # With slots, each WAL receiver would restart once more after the start.
    settings |= REPORTER | {"use_slots": "off", "statement_level_load_balance": "on"}
    balancer = sites.b.start(standby_cluster=sites.a.address, **settings)
    sites.b.await_shown("standby_leader", "standby")
    # pgbalancer has renamed the leader's WAL receiver, which restarts for that.
    streams = "SELECT 1 FROM pg_stat_replication WHERE application_name = 'standby_cluster' AND state = 'streaming'"
    await_condition(lambda: sites.a.nodes[0].query(streams), 20, "the leader streams under its new name")
    await_health(sites.b, "ok")
    return balancer


def connect(balancer, **parameters):
    return balancer.connect(dbname="postgres", **parameters)


def await_reads_on(site, session, nodes, **options):
    """Reads until exactly these nodes share twenty reads."""

    def selects():
        return [node["select_cnt"] for node in site.rest.get("/api/v1/nodes").json["nodes"]]

    def are_shared():
        before = selects()
        try:
            for _ in range(20):
                session.execute(READ, **options)
        except psycopg.errors.CannotConnectNow:  # a pool has not yet learned that the reads may leave the leader
            return False
        return {number for number, count in enumerate(selects()) if count > before[number]} == nodes

    await_condition(are_shared, 20, f"nodes {nodes} serve the reads")


def await_health(site, status, reason=""):
    def reached():
        now = site.rest.get("/api/v1/health").json
        assert now["status"] == status and re.search(reason, now["reason"] or ""), now["reason"]
        return now

    return await_condition(reached, 20, f"health is {status}")


def kinds_accepted(balancer):
    """The values of libpq's target_session_attrs with which a client can connect."""
    accepted = []
    for kind in "read-write", "primary", "read-only", "standby":
        try:
            connect(balancer, target_session_attrs=kind).close()
            accepted.append(kind)
        except psycopg.OperationalError:
            pass
    return accepted


def server_errors(site):
    return [line for server in site.nodes for line in re.findall("ERROR: +(.*)", server.log_text())]


def test_all_nodes_serve_reads_and_refuse_writes(sites):
    balancer = start(sites, peers_via_database="on", synchronous_mode="on")
    primary = sites.a.nodes[0]
    with connect(balancer) as session, ThreadPoolExecutor(1) as thread:
        await_reads_on(sites.b, session, {0, 1})
        await_reads_on(sites.b, session, {0, 1}, prepare=True)
        session.execute("SET work_mem = '5MB'")
        refused = ["INSERT INTO written VALUES (1)", "ALTER TABLE written ADD m int", "LISTEN news", "SELECT * FROM written FOR UPDATE"]
        backend = session.execute("/*pgbalancer primary*/ SELECT inet_server_port()").fetchone()
        assert backend == (sites.b.nodes[0].port,)
        for statement in refused:
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                session.execute(statement)
        with session.transaction():
            session.execute("DECLARE c CURSOR FOR SELECT current_setting('work_mem')")
            assert session.execute("FETCH c").fetchall() == [("5MB",)]
        session.execute(f"SET pgbalancer.ticket = '{session.execute('SHOW POOL_TICKET').fetchone()[0]}'")
        await_reads_on(sites.b, session, {0, 1})

        # A client that has written at the other site waits for its commit.
        for server in sites.b.nodes:
            server.query("SELECT pg_wal_replay_pause()")
        primary.query("INSERT INTO written VALUES (1)")
        wait = f"WAIT FOR LSN '{primary.scalar('SELECT pg_current_wal_flush_lsn()')}'"
        assert session.execute(wait + " WITH (timeout '50ms', no_throw)").fetchone() == ("timeout",)
        waiting = thread.submit(session.execute, wait)
        for server in sites.b.nodes:
            server.query("SELECT pg_wal_replay_resume()")
        assert waiting.result().fetchone() == ("success",)
        assert session.execute(READ).fetchone() == (1,)
        session.execute("DISCARD ALL")

    ports = set()
    where = "SELECT inet_server_port()"
    await_condition(lambda: ports.update(*balancer.query(where, dbname="postgres", user="postgres")) or len(ports) == 2, 20)
    assert kinds_accepted(balancer) == ["read-only", "standby"]

    health = await_health(sites.b, "ok")
    assert (health["primary_node"], health["standby_leader_node"]) == (None, 0)
    checks = {name: sites.b.rest.get(f"/api/v1/health/{name}").status for name in ("ready", "replica", "read-only", "primary")}
    assert checks == {"ready": 200, "replica": 200, "read-only": 200, "primary": 503}
    nodes = sites.b.rest.get("/api/v1/nodes").json["nodes"]
    assert [(node["takes_writes"], node["replication_state"]) for node in nodes] == [(False, "streaming")] * 2
    assert [(row["role"], row["pg_role"]) for row in balancer.show("POOL_NODES")] == [("standby_leader", "standby"), ("standby", "standby")]
    assert len(server_errors(sites.b)) == len(refused), "pgbalancer's own statements cause no error"
    assert not server_errors(sites.a)


def test_a_node_that_lags_too_far_serves_no_reads(sites):
    balancer = start(sites, standby_cluster_max_lag="1500ms")
    with connect(balancer) as session, connect(balancer) as pinned, connect(balancer, user="postgres") as reporter:
        pinned.execute("SELECT pg_advisory_lock(1)")
        sites.b.nodes[0].query("SELECT pg_wal_replay_pause()")
        sites.a.nodes[0].query("INSERT INTO written VALUES (1)")
        await_health(sites.b, "degraded", r"node 0 serves no reads: it is \d+ s behind the other site")
        await_reads_on(sites.b, session, {1})
        await_reads_on(sites.b, reporter, {1})
        sites.b.nodes[0].query("SELECT pg_wal_replay_resume()")
        await_health(sites.b, "ok")

        # The primary has been idle for longer than the limit.
        assert [row["replication_delay_seconds"] for row in balancer.show("POOL_NODES")] == ["0.000000"] * 2
        sites.link.cut()
        await_health(sites.b, "down", "the other site cannot be reached")
        await_condition(lambda: Scrape(sites.b.rest).sum("pgbalancer_backend_exceeds_site_lag") == 2)
        for client in session, pinned, reporter:
            for prepare in False, True:
                with pytest.raises(psycopg.errors.CannotConnectNow, match="standby_cluster_max_lag(.|\n)*cannot be reached"):
                    client.execute(READ, prepare=prepare)
        assert sites.b.rest.get("/api/v1/health/ready").status == 503
        assert all("serves no reads" in node["remark"] for node in sites.b.rest.get("/api/v1/nodes").json["nodes"])
        await_condition(lambda: "bctl site take-over" in sites.b.bctl("why").out, 10, "why names the link")
        scrape = Scrape(sites.b.rest)
        assert scrape.samples["pgbalancer_site_link_up"] == 0
        assert scrape.sum("pgbalancer_backend_site_lag_seconds", 'node_id="0"') > 1.5

        sites.link.mend()
        await_health(sites.b, "ok")
        assert [client.execute(READ).fetchone() for client in (session, pinned, reporter)] == [(1,)] * 3
        assert Scrape(sites.b.rest).samples["pgbalancer_site_link_up"] == 1


def test_the_leader_shows_the_lag_if_the_other_site_does_not_admit_pgbalancer(sites):
    only_own_nodes = {"backend_sslmode": "require", "backend_sslmode0": "allow", "backend_sslmode1": "allow"}
    balancer = start(sites, standby_cluster_max_lag="1500ms", **only_own_nodes)
    await_condition(lambda: "which does not answer pgbalancer" in balancer.log_text())
    sites.link.cut()
    await_health(sites.b, "down")
    sites.link.mend()

    def is_served():
        sites.a.nodes[0].query("INSERT INTO written VALUES (1)")
        return sites.b.rest.get("/api/v1/health").json["status"] == "ok"

    await_condition(is_served, 20, interval=0.1)


def test_sessions_go_on_through_a_swap(sites):
    sites.start(**REPORTER)
    a, b = sites.a.balancer, sites.b.balancer
    with connect(a) as at_a, connect(b) as at_b, connect(b, user="postgres") as reporter:
        at_a.execute("INSERT INTO written VALUES (1)")
        for session in at_a, at_b, reporter:
            session.execute(READ, prepare=True)
        assert (kinds_accepted(a), kinds_accepted(b)) == (["read-write", "primary"], ["read-only", "standby"])

        ctl(a, "site", "follow", sites.b.address, "--yes")
        sites.a.await_shown("standby_leader", "standby")
        assert at_a.execute(READ, prepare=True).fetchone() == (1,)
        ctl(b, "site", "take-over", "--yes")
        sites.b.await_shown("primary", "standby")

        at_b.execute("INSERT INTO written VALUES (2)")
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            at_a.execute("INSERT INTO written VALUES (3)")
        await_condition(lambda: at_a.execute(READ, prepare=True).fetchone() == (2,), 20)
        assert reporter.execute("SELECT inet_server_port()").fetchone() == (sites.b.nodes[1].port,)
        assert (kinds_accepted(b), kinds_accepted(a)) == (["read-write", "primary"], ["read-only", "standby"])
        if at_a.info.server_version >= 140000:
            assert [session.info.parameter_status("in_hot_standby") for session in (at_a, at_b)] == ["on", "off"]


def test_standbys_without_the_parameter_are_not_ready(sites):
    balancer = sites.b.start()
    await_health(sites.b, "down", "bctl site follow")
    assert sites.b.rest.get("/api/v1/health/ready").status == 503
    assert "all nodes are standbys" in balancer.command("check", "--online").stderr
