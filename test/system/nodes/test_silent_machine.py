"""A server's machine falls silent without closing its connections.

The health checks need some seconds to confirm that. Reads do not wait for them.
"""

import time

import pytest

from support.speed_limits import speed_limit
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

WISH = "-c pgbalancer.report_route=on"


@pytest.mark.parametrize("role", ["primary", "standby"])
@speed_limit(4, loaded=9)
def test_reads_go_to_the_other_server(session_directory, pair, cables, make_balancer, role, limit):
    for server in pair.servers:
        server.set(listen_addresses="*")
        server.restart()
    pair.await_replay()
    silent = pair.primary if role == "primary" else pair.servers[1]
    backends = [(cables.here(0 if server is silent else 1), server.port) for server in pair.servers]
    balancer = make_balancer(backends=backends, cables=cables, allow_trust_remote="on", statement_level_load_balance="on",
                             num_init_children=1, health_check_timeout="20s")  # fmt: skip
    clients = [balancer.connect(dbname="postgres", options=WISH) for _ in range(8)]

    def read(client) -> str:
        client.execute("SELECT 1")
        return client.info.parameter_status("pgbalancer.node_role")

    await_condition(lambda: {read(client) for client in clients} == {"primary", "standby"}, 20, "both are read")
    cables.unplug(0)
    longest = 0.0
    for _ in range(5):
        for client in clients:
            began = time.monotonic()
            assert read(client) != role
            longest = max(longest, time.monotonic() - began)
    with balancer.connect(dbname="postgres", options=WISH) as another:
        began = time.monotonic()
        assert read(another) != role
        longest = max(longest, time.monotonic() - began)
    assert longest < limit, "less than connect_timeout"
    cables.plug_in(0)
    await_condition(lambda: {read(client) for client in clients} == {"primary", "standby"}, 30, "both are read again")
    for client in clients:
        client.close()
