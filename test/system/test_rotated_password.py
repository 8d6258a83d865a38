"""A password is changed while sessions are open, and their server connections reach connection_max_age. Directly, no session ends."""

import os
import re
import socket
from contextlib import ExitStack

import pytest

from support import processes
from support.postgres import USERS
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.plain_only("encrypted clients are kept in few workers")]


class Rotation:
    """Sessions in each of two workers, whose password has been changed since they logged in."""

    def __init__(self, make_balancer, cluster, listed: bool, stack: ExitStack):
        self.primary = cluster.primary
        cluster.make_auth_databases()
        self.primary.query("CREATE ROLE rotating LOGIN PASSWORD 'old'")
        stack.callback(self.primary.query, "DROP ROLE rotating")
        source = {"secrets": self.lines()} if listed else {"auth_user": "postgres"}
        self.balancer = make_balancer(client_auth_method="scram-sha-256", max_pool=2, **source)
        self.sessions = {}
        while len(self.sessions) < 2:
            session = self.connect("old")
            stack.callback(session.close)
            self.sessions[self.worker_of(session)] = session
        self.before = self.server_processes()
        self.primary.query("ALTER ROLE rotating PASSWORD 'new'")
        if listed:
            self.balancer.write_secrets(self.lines())
            self.reload()

    def lines(self) -> list[str]:
        return ["rotating:" + self.primary.scalar("SELECT rolpassword FROM pg_authid WHERE rolname = 'rotating'")]

    def connect(self, password: str):
        return self.balancer.connect(dbname="auth_scram", user="rotating", password=password)

    def worker_of(self, session) -> int:
        with socket.socket(fileno=os.dup(session.fileno())) as client_end:
            port = client_end.getsockname()[1]
        return processes.connection_owners(self.balancer.worker_pids(), self.balancer.port)[port]

    def reload(self, **changes) -> None:
        self.balancer.write_conf(**changes)
        assert self.balancer.command("reload").returncode == 0

    def server_processes(self) -> set[int]:
        """Those that serve the sessions now."""
        return {session.execute("SELECT pg_backend_pid()").fetchone()[0] for session in self.sessions.values()}


@pytest.fixture(params=[True, False], ids=["pool_passwd", "auth_query"])
def rotation(request, make_balancer, cluster):
    with ExitStack() as stack:
        yield Rotation(make_balancer, cluster, request.param, stack)


def test_one_login_with_the_new_password_serves_all_workers(rotation):
    rotation.connect("new").close()
    rotation.reload(connection_max_age="1s")
    await_condition(lambda: not rotation.server_processes() & rotation.before, what="all connections are new")


def test_connections_that_cannot_be_replaced_outlive_their_age(rotation):
    rotation.reload(connection_max_age="1s")
    are_old = "SELECT bool_and(now() - backend_start > '1.5 s') FROM pg_stat_activity WHERE pid = ANY (%s)"
    await_condition(lambda: rotation.primary.scalar(are_old, [list(rotation.server_processes())]), what="they are too old")
    for session in rotation.sessions.values():
        assert session.execute("SELECT 1").fetchone() == (1,)


@pytest.mark.long
def test_a_changed_function_ends_no_session(rotation):
    owner = {"dbname": "auth_scram", "user": "app", "password": USERS["app"]}
    rotation.reload(log_min_messages="debug")
    rotation.primary.query("CREATE FUNCTION changed() RETURNS int LANGUAGE sql AS 'SELECT 1'", **owner)
    try:
        noticed = re.compile(r"(worker \d) DEBUG: database auth_scram.*: functions have changed")
        await_condition(lambda: len(set(noticed.findall(rotation.balancer.log_text()))) == 2, 15, "both workers have noticed")
        for session in rotation.sessions.values():
            assert session.execute("SELECT changed()").fetchone() == (1,)
    finally:
        rotation.primary.query("DROP FUNCTION changed", **owner)
