"""What pgbalancer and the servers show of synchronous_mode."""

import signal
import time
from collections.abc import Callable

from . import processes
from .balancer import PgBalancer
from .moving_cluster import end, pid_in
from .postgres import PostgresServer
from .rest_client import RestClient
from .waiting import await_condition

KEEPER = "pgbalancer synchronous_mode"


def holders(balancer: PgBalancer) -> list[int]:
    """The nodes that pgbalancer reports as synchronous."""
    return [node["node_id"] for node in RestClient(balancer.rest_port).get("/api/v1/nodes").json["nodes"] if node["synchronous"]]


def await_holders(balancer: PgBalancer, *nodes: int) -> None:
    await_condition(lambda: holders(balancer) == list(nodes), 30, f"the synchronous standbys are {nodes}")


def await_holder(balancer: PgBalancer) -> int:
    return int(await_condition(lambda: holders(balancer), 30, "a standby is synchronous")[0])


def listed(server: PostgresServer) -> str:
    return str(server.scalar("SHOW synchronous_standby_names"))


def await_health(balancer: PgBalancer, status: str, words: str = "") -> None:
    def reached() -> bool:
        health = RestClient(balancer.rest_port).get("/api/v1/health").json
        assert health["status"] == status and words in health["reason"], health
        return True

    await_condition(reached, 30, f"health is {status}")


def await_samples(primary: PostgresServer, count: int = 8, name: str = KEEPER) -> None:
    """Until pgbalancer has had that many chances to take a step."""
    seen: set[tuple] = set()

    def enough() -> bool:
        seen.update(primary.query(f"SELECT query_start FROM pg_stat_activity WHERE application_name = '{name}'"))
        return len(seen) > count

    await_condition(enough, 30, "the primary is sampled")


def await_waiting_commit(primary: PostgresServer) -> None:
    await_condition(lambda: primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"), what="a commit waits")


def crash_with_paused_replication(primary: PostgresServer, meanwhile: Callable[[], object] = lambda: None) -> float:
    """Kills the server, whoever started it, while a commit waits for WAL that no standby gets. Returns the time."""
    for (pid,) in primary.query("SELECT pid FROM pg_stat_replication"):
        processes.send_signal(pid, signal.SIGSTOP)
    await_waiting_commit(primary)
    meanwhile()
    postmaster = pid_in(primary)
    assert postmaster is not None
    processes.send_signal(postmaster, signal.SIGSTOP)  # it would restart the others
    for pid in processes.children(postmaster):
        processes.send_signal(pid, signal.SIGKILL)
    crashed = time.monotonic()
    end(primary, signal.SIGKILL)
    return crashed
