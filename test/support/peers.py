"""Several pgbalancers that agree, each a process on this machine with ports of its own."""

from collections.abc import Callable
from typing import Any

from .balancer import PgBalancer
from .ports import free_port
from .postgres import PostgresCluster
from .rest_client import RestClient
from .tempdirs import SessionDirectory
from .waiting import ConditionNotMet, await_condition


def _watchdog(balancer: PgBalancer) -> dict:
    return RestClient(balancer.rest_port).get("/api/v1/watchdog").json


class Peers:
    """`balancers` by their numbers, which begin at 0; all with the same settings, for PgBalancer, but for the `own` ones of a number."""

    def __init__(
        self,
        session: SessionDirectory,
        cluster: PostgresCluster,
        count: int = 3,
        own: dict[int, dict] | None = None,
        **settings: Any,
    ):
        self.balancers = [PgBalancer(session, cluster, start=False, **settings) for _ in range(count)]
        shared: dict[str, object] = {"use_watchdog": "on", "wd_authkey": "the tests' own and long enough"}
        for number, balancer in enumerate(self.balancers):
            shared |= {
                f"hostname{number}": "127.0.0.1",
                f"wd_port{number}": free_port(),
                f"pgbalancer_port{number}": balancer.port,
            }
        for number, balancer in enumerate(self.balancers):
            balancer.write_conf(**shared | {"pgbalancer_node_id": number} | (own or {}).get(number, {}))

    def start(self) -> None:
        """Returns when all vote. A leader exists earlier, but the loss of a member could then leave no majority."""
        for balancer in self.balancers:
            balancer.launch()
        for balancer in self.balancers:
            await_condition(balancer.serves, 20, "pgbalancer serves")
        self.await_votes()

    def await_votes(self) -> None:
        self.wait_for(self._all_vote, 20, "all have joined")
        self.await_leader()

    def _all_vote(self) -> bool:
        return all(sum(peer["votes"] for peer in _watchdog(balancer)["nodes"]) == len(self.balancers) for balancer in self.balancers)

    def stop(self) -> None:
        for number, balancer in enumerate(self.balancers):
            print(f"--- pgbalancer {number}\n{balancer.log_text()[-3000:]}")  # shown if the test has failed
            balancer.stop()

    def wait_for(self, condition: Callable[[], Any], deadline: float, what: str) -> Any:
        """As await_condition; a failure comes with the end of every log."""
        try:
            return await_condition(condition, deadline, what)
        except ConditionNotMet as error:
            logs = "".join(f"\n--- {number}\n{b.log_text()[-8000:]}" for number, b in enumerate(self.balancers))
            raise ConditionNotMet(f"{error}{logs}") from None

    def running(self) -> list[PgBalancer]:
        return [balancer for balancer in self.balancers if balancer.running]

    def leader(self) -> int | None:
        """Its number, if all that run agree who leads."""
        said = {_watchdog(balancer)["leader_id"] for balancer in self.running()}
        return said.pop() if len(said) == 1 else None

    def await_leader(self, deadline: float = 20) -> int:
        agreed = self.wait_for(lambda: [leader for leader in [self.leader()] if leader is not None], deadline, "all agree who leads")
        return int(agreed[0])
