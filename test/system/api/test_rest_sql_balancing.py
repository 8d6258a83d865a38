"""Reads of POST /api/sql go to all healthy standbys, and see earlier writes."""

from collections import Counter

import pytest

from support.freshness import pause_replay
from support.ports import free_port
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def test_reads_are_spread_over_the_standbys_and_stay_fresh(moving, guard):
    moving.primary.query("CREATE TABLE quiet AS SELECT 1 AS n")
    port = free_port()
    balancer = guard(rest_api_helios_port=port, rest_api_sql_user="postgres")
    helios, native = RestClient(port), RestClient(balancer.rest_port)
    numbers = {f"127.0.0.1:{server.port}": number for number, server in enumerate(moving.nodes)}

    def ask(query: str) -> tuple[int, list | None]:
        answer = helios.post("/api/sql", {"query": query})
        assert answer.status == 200, answer.text
        return numbers[answer.json["routed_to"]], answer.json["result"].get("rows")

    def nodes_of_reads() -> Counter:
        """Another table is written between the reads."""
        seen = Counter()
        for _ in range(60):
            assert ask("INSERT INTO written VALUES (1)")[0] == 0
            seen[ask("SELECT n FROM quiet")[0]] += 1
        return seen

    for standby in 1, 2:
        await_condition(lambda standby=standby: ask("SELECT n FROM quiet")[0] == standby, 20, f"node {standby} serves a read")
    seen = nodes_of_reads()
    assert seen[0] == 0 and min(seen[1], seen[2]) >= 10, seen

    assert native.post("/api/v1/nodes/2/weight", {"weight": 0}).status == 200
    assert nodes_of_reads() == {1: 60}
    assert native.post("/api/v1/nodes/2/weight", {"weight": 1}).status == 200

    pause_replay(moving.nodes[1])
    ask("UPDATE quiet SET n = 2")
    assert ask("SELECT n FROM quiet")[1] == [[2]]
    await_condition(lambda: ask("SELECT n FROM quiet")[0] == 2, 20, "the other standby has the update")
    assert [ask("SELECT n FROM quiet") for _ in range(20)] == [(2, [[2]])] * 20
