"""One session uses the pool, a standby and a new primary. `make check-arm64` runs it too, so it looks only at what a client sees."""

import pytest

from support.moving_cluster import await_successor, end, primary_of
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def test_a_session_shares_a_connection_reads_on_a_standby_and_outlasts_a_failover(moving, guard):
    balancer = guard(num_init_children=1, max_pool=1, backend_weight0=0)
    write = "INSERT INTO written VALUES (%s) RETURNING pg_backend_pid(), current_setting('work_mem'), inet_server_port()"
    reports = "-c pgbalancer.report_route=on"
    with balancer.connect(dbname="postgres", options=reports) as client, balancer.connect(dbname="postgres") as other:
        client.execute("SET work_mem = '7MB'")
        pid, setting, port = client.execute(write, [1]).fetchone()
        assert (setting, port) == ("7MB", moving.nodes[0].port)
        assert other.execute(write, [2]).fetchone() == (pid, "4MB", port)

        def reads_on_a_standby():
            if (total := client.execute("SELECT sum(n) FROM written").fetchone()) != (3,):
                pytest.fail(f"a stale read: {total}")
            return client.info.parameter_status("pgbalancer.node_role") == "standby"

        await_condition(reads_on_a_standby, what="a standby serves the read")
        moving.await_replay()
        await_successor(balancer, 1)
        end(moving.nodes[0])
        await_condition(lambda: primary_of(balancer) in (1, 2), 40, "a standby is promoted")
        assert client.execute(write, [4]).fetchone()[1:] == ("7MB", moving.nodes[primary_of(balancer)].port)
        assert client.execute("SELECT sum(n) FROM written").fetchone() == (7,)
