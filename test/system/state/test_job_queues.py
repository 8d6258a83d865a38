"""Job queues that rely on LISTEN run with many more workers than server connections."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support import node
from support.listeners import shared_pids
from support.moving_cluster import await_outcome, end
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.long, pytest.mark.skipif(not node.available(), reason="node or npm is not installed")]


@pytest.mark.parametrize("queue, version", [("pg-boss", "12.45"), ("graphile-worker", "0.18")])
def test_fifty_workers_on_a_pool_of_eight_across_a_failover(moving, guard, queue, version):
    node.install({queue: version})
    moving.primary.query("GRANT CREATE ON DATABASE postgres TO app")
    balancer = guard(default_pool_size=8)
    with ThreadPoolExecutor(1) as thread:
        printed = thread.submit(node.run, Path(__file__).parent / "node/job_queues.js", balancer, "postgres", queue, timeout=240)
        await_condition(lambda: printed.done() or moving.primary.query("TABLE written"), 240, interval=0.2)
        assert not printed.done(), printed.result()
        await_condition(lambda: shared_pids(balancer))
        moving.await_replay()
        end(moving.primary)
        assert "succeeded" in await_outcome(balancer, "failover")
        await_condition(lambda: shared_pids(balancer), 60, "the listeners have reconnected", 0.2)
        balancer.query("INSERT INTO written VALUES (2)", dbname="postgres")
        assert printed.result() == "100\n"
