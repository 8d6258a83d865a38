"""One session uses the pool, a standby and a new primary. `make check-arm64` runs it too, so it looks only at what a client sees."""

import contextlib

import pytest

from support.moving_cluster import await_successor, end, primary_of
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def test_a_session_shares_a_connection_reads_on_a_standby_and_outlasts_a_failover(moving, guard):
    balancer = guard(num_init_children=1, default_pool_size=3, backend_weight0=0)
    write = "INSERT INTO written VALUES (%s) RETURNING pg_backend_pid(), current_setting('work_mem'), inet_server_port()"
    with balancer.connect(dbname="postgres", options="-c pgbalancer.report_route=on") as client, contextlib.ExitStack() as stack:
        client.execute("SET work_mem = '7MB'")
        others = [stack.enter_context(balancer.connect(dbname="postgres")) for _ in range(4)]
        pids, settings, ports = zip(*(one.execute(write, [1]).fetchone() for one in [client, *others]))
        assert len(set(pids)) <= 3 and settings == ("7MB", *["4MB"] * 4) and set(ports) == {moving.nodes[0].port}

        def reads_on_a_standby():
            if (total := client.execute("SELECT sum(n) FROM written").fetchone()) != (5,):
                pytest.fail(f"a stale read: {total}")
            told = client.info.parameter_status
            assert told("pgbalancer.node_role") == "standby", told("pgbalancer.route_reason")
            return True

        await_condition(reads_on_a_standby, what="a standby serves the read")
        moving.await_replay()
        await_successor(balancer, 1)
        end(moving.nodes[0])
        await_condition(lambda: primary_of(balancer) in (1, 2), 40, "a standby is promoted")
        assert client.execute(write, [4]).fetchone()[1:] == ("7MB", moving.nodes[primary_of(balancer)].port)
        assert client.execute("SELECT sum(n) FROM written").fetchone() == (9,)
