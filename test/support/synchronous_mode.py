"""What pgbalancer and the servers show of synchronous_mode."""

from .balancer import PgBalancer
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
