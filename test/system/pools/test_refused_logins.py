"""A server that takes no new connections, while those that exist go on working: its postmaster hangs."""

import os
import signal
import time

import pytest

from support.inspection import health
from support.moving_cluster import await_writes, end, outcomes, pid_in, primary_of, states, status_of
from support.rest_client import RestClient
from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ON_STANDBY = "/*+ pgbalancer: standby */ SELECT pg_is_in_recovery()"
REFUSES = "the server accepts no new connections: a test login timed out"


@speed_limit(8, loaded=50)
def test_a_standby_is_avoided_and_ends_what_it_has_begun(moving, guard, limit):
    # So that only a worker's report can be the reason.
    balancer = guard(health_check_timeout="500ms", health_check_period="5s", connect_timeout="60s", num_init_children=1)
    end(moving.nodes[2])
    await_condition(lambda: status_of(balancer, 2) == "down")
    postmaster = pid_in(moving.nodes[1])
    with balancer.connect(dbname="postgres") as old:
        await_condition(lambda: old.execute(ON_STANDBY).fetchone() == (True,), what="the standby is read from")
        # More than the buffers on its way hold.
        rows = old.cursor().stream(f"{ON_STANDBY}, repeat('x', 1000) FROM generate_series(1, 30000)")
        assert next(rows)[0] is True
        os.kill(postmaster, signal.SIGSTOP)
        try:
            began = time.monotonic()
            # This role has no connection there yet. `postgres` may have one, from the wait for pgbalancer's start.
            with balancer.connect(dbname="postgres", user="other", connect_timeout=50) as new:
                assert new.execute(ON_STANDBY).fetchone() == (False,)
                assert time.monotonic() - began < limit  # not connect_timeout
            assert status_of(balancer, 1) == "quarantined"
            assert REFUSES in balancer.command("ctl", "nodes").stdout
            assert [row[0] for row in rows] == [True] * 29999
        finally:
            os.kill(postmaster, signal.SIGCONT)
        await_condition(lambda: status_of(balancer, 1) == "up", 20, "it is used again")


def test_a_primary_is_replaced_only_when_it_has_stopped(moving, guard):
    balancer = guard(health_check_timeout="500ms", health_check_period="100ms")
    assert health(balancer)["reason"] == ""
    with balancer.connect(dbname="postgres", user="postgres") as old:
        old.execute("INSERT INTO written VALUES (1)")
        os.kill(pid_in(moving.nodes[0]), signal.SIGSTOP)
        try:
            await_condition(lambda: REFUSES in health(balancer)["reason"], 20, "it is known")
            assert health(balancer)["status"] == "degraded" and f"up, primary: {REFUSES}" in balancer.command("status").stdout
            assert 'backend_refuses_logins{node_id="0"' in RestClient(balancer.rest_port).get("/metrics").text
            assert balancer.command("ctl", "reconnect").returncode == 0
            old.execute("INSERT INTO written VALUES (1)")  # over the only connection that there can be
            # The connection that it is checked over goes, too: those of the clients still tell.
            [[checker]] = old.execute("SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbalancer health'").fetchall()
            before = balancer.log_text().count("the login timed out")
            old.execute("SELECT pg_terminate_backend(%s)", [checker])

            def checked_anew():
                old.execute("INSERT INTO written VALUES (1)")
                return balancer.log_text().count("the login timed out") > before

            await_condition(checked_anew, 20, "nothing but clients' connections is left")
            for _ in range(20):
                old.execute("INSERT INTO written VALUES (1)")
            assert states(balancer)[0] == "up, primary" and not outcomes(balancer, "failover")
        finally:
            end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    assert primary_of(balancer) in (1, 2)
