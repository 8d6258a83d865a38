"""A standby that has replayed all that the primary has flushed does not lag, whatever else the primary has written."""

import pytest

from support.moving_cluster import forecast
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

UNFLUSHED = "SELECT pg_current_wal_insert_lsn() > pg_current_wal_flush_lsn()"


def lags(balancer) -> dict:
    rest = RestClient(balancer.rest_port)
    node = balancer.show("POOL_NODES")[1]
    metrics = [line for line in rest.get("/metrics").text.splitlines() if "_replication_lag_" in line and line[0] != "#"]
    told = forecast(balancer)
    return {
        "bytes": int(node["replication_delay"]),
        "metrics": sum(float(line.split()[-1]) for line in metrics),
        "not ready": not told["ready"],
        "lost": told["lost_bytes"],
        "no replica": rest.get("/api/v1/health/replica?lag=0").status != 200,
    }


def test_an_open_transaction_is_no_lag(moving, guard):
    balancer = guard(failover_require_lag_below=1, delay_threshold=1, sr_check_period="20ms", backend_weight0=0)

    def position_is_known():
        known = RestClient(balancer.rest_port).get("/api/v1/nodes/0").json["lsn"]
        return moving.primary.scalar("SELECT pg_current_wal_insert_lsn() = %s::pg_lsn", [known])

    def no_lag_with_unflushed_wal(rows: int):
        # The server flushes its WAL by itself now and then.
        if not moving.primary.scalar(UNFLUSHED):
            writer.execute("INSERT INTO written SELECT generate_series(1, %s)", [rows])
        await_condition(position_is_known)
        seen = lags(balancer)
        assert not any(seen.values()), seen
        with balancer.connect(dbname="postgres", options="-c pgbalancer.report_route=on") as reader:
            reader.execute("SELECT 1")
            assert reader.info.parameter_status("pgbalancer.node_role") == "standby"
        return moving.primary.scalar(UNFLUSHED)

    await_condition(lambda: not any(lags(balancer).values()), 20, "the standbys are level")
    with moving.primary.connect(autocommit=False) as writer:
        await_condition(lambda: no_lag_with_unflushed_wal(1), 20, "no lag is shown")
        # More than a page: the WAL writer flushes up to the middle of a record.
        writer.execute("INSERT INTO written SELECT generate_series(1, 1000)")
        moving.primary.query("SELECT pg_reload_conf()")  # wakes the WAL writer
        await_condition(lambda: no_lag_with_unflushed_wal(1000), 20, "no lag is shown")
