"""Steps of the tests in which pgbalancers, alone or several, watch a moving cluster."""

import json
from collections.abc import Callable
from typing import Any

from .balancer import PgBalancer
from .moving_cluster import states
from .postgres import PostgresServer
from .waiting import await_condition


def saved(balancer: PgBalancer) -> Any:
    return json.loads((balancer.directory / "pgbalancer.state").read_text())


def commit(balancer: PgBalancer, primary: PostgresServer, rows: int = 1000) -> None:
    """Returns when pgbalancer has checked the primary since."""
    balancer.query("INSERT INTO written SELECT generate_series(1, %s)", [rows], dbname="postgres")
    await_check(primary)


def await_check(server: PostgresServer) -> None:
    now = server.scalar("SELECT clock_timestamp()")
    asked = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbalancer health' AND state = 'idle' AND query_start > %s"
    await_condition(lambda: server.query(asked, [now]), what="the next health check")


def restart(balancers: list[PgBalancer], meanwhile: Callable[[], object] = lambda: None) -> None:
    """Returns when every server has been checked, whether or not there is a primary."""
    for balancer in balancers:
        balancer.stop()
    meanwhile()
    starts = [balancer.log_text().count(" is serving on ") for balancer in balancers]
    for balancer in balancers:
        balancer.launch()
    for balancer, before in zip(balancers, starts):
        await_condition(lambda: balancer.log_text().count(" is serving on ") > before, 20, "pgbalancer has started")
        await_condition(lambda: states(balancer) and not any("connecting" in state for state in states(balancer)), 20)


def await_states(balancers: list[PgBalancer], *expected: str) -> None:
    def reached() -> bool:
        for balancer in balancers:
            now = states(balancer)
            assert len(now) == len(expected) and all(map(str.startswith, now, expected)), now
        return True

    await_condition(reached, 20, f"the nodes are {expected}")


def await_log(balancers: list[PgBalancer], words: str) -> None:
    await_condition(lambda: any(words in balancer.log_text() for balancer in balancers), 20, f'the log says "{words}"')


def numbered(*servers: PostgresServer) -> dict[str, int]:
    """Returns the settings that make these servers the nodes 0, 1 and so on."""
    return {f"backend_port{number}": server.port for number, server in enumerate(servers)}
