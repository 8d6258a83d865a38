"""Login checks where they are hard to make: at a server without room, and for a session that changes its worker."""

import os
import socket
from contextlib import ExitStack, suppress

import psycopg
import pytest

from support import processes
from support.balancer import PgBalancer
from support.postgres import PostgresCluster
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.long]

ON_STANDBY = "/*+ pgbalancer: node=1 */ SELECT pg_is_in_recovery()"


def gets_in(target, user: str) -> bool:
    with suppress(psycopg.OperationalError), target.connect(dbname="postgres", user=user):
        return True
    return False


def test_clients_log_in_while_the_server_is_full(session_directory):
    """Clients are admitted as long as the catalog lets their role connect. Open sessions keep their connections."""
    with ExitStack() as stack:
        cluster = PostgresCluster(session_directory, max_connections=12, superuser_reserved_connections=0)
        stack.callback(cluster.stop)
        admin = stack.enter_context(cluster.primary.connect())
        balancer = PgBalancer(session_directory, cluster, num_init_children=1)
        stack.callback(balancer.stop)
        sessions = [stack.enter_context(balancer.connect(dbname="postgres", user=user)) for user in ("app", "other")]

        def fill_server() -> None:
            with suppress(psycopg.OperationalError):
                while True:
                    stack.enter_context(cluster.primary.connect())

        fill_server()
        admin.execute("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; GRANT CONNECT ON DATABASE postgres TO app, health")

        def is_refused() -> bool:
            fill_server()  # a short login of pgbalancer's own may have held a place
            if not gets_in(balancer, "app"):
                pytest.fail("a role that may connect was refused")
            return not gets_in(balancer, "other")

        await_condition(is_refused, 15)
        await_condition(lambda: is_refused() and "user app: server refused the login: sorry, too many" in balancer.log_text())
        assert [session.execute("SELECT 1").fetchone() for session in sessions] == [(1,), (1,)]


@pytest.mark.plain_only("an encrypted client stays with its worker")
def test_a_session_that_is_handed_over_does_not_read_at_a_standby_that_rejects_it(session_directory, pair):
    with ExitStack() as stack:
        balancer = PgBalancer(session_directory, pair, max_pool=2)
        stack.callback(balancer.stop)
        first, second = balancer.worker_pids()

        def worker_of(session) -> int:
            with socket.socket(fileno=os.dup(session.fileno())) as client_end:
                return processes.connection_owners([first, second], balancer.port).get(client_end.getsockname()[1])

        def connect():
            return stack.enter_context(balancer.connect(dbname="postgres", prepare_threshold=None))

        with processes.stopped(first), connect() as old:  # new clients go to the other worker

            def keeps_connection() -> bool:
                one, other = [old.execute(ON_STANDBY + ", pg_backend_pid()").fetchone() for _ in range(2)]
                return one[0] and one == other

            await_condition(keeps_connection, what="the second worker keeps a connection to the standby")
        standby = pair.standbys[0]
        rules = standby.data / "pg_hba.conf"
        rules.write_text("host all app all reject\n" + rules.read_text())
        standby.reload()
        with processes.stopped(second):
            await_condition(lambda: standby.scalar("SELECT now() - pg_conf_load_time() > '10 s'") and not gets_in(standby, "app"), 20)
            new, *keepers = [connect() for _ in range(3)]
        for keeper in keepers:
            keeper.execute("DECLARE keeps_a_connection CURSOR WITH HOLD FOR SELECT 1")

        def has_moved() -> bool:
            if new.execute(ON_STANDBY).fetchone()[0]:
                pytest.fail("it has read at the standby")
            return worker_of(new) == second

        await_condition(has_moved)
        assert has_moved()
