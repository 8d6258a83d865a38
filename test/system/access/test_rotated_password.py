"""A password is changed while sessions are open, and their server connections are due to be replaced. Directly, no session ends."""

import os
import re
import socket
import time
from contextlib import ExitStack, contextmanager
from random import Random

import psycopg
import pytest

from support import processes
from support.postgres import USERS
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.plain_only("encrypted clients are kept in few workers")]


def worker_of(balancer, session) -> int:
    with socket.socket(fileno=os.dup(session.fileno())) as client_end:
        port = client_end.getsockname()[1]
    # No worker has a client that is on its way to another one.
    return await_condition(lambda: processes.connection_owners(balancer.worker_pids(), balancer.port).get(port))


@contextmanager
def left_out(worker: int):
    """Stops a worker. The other worker passes clients to it for three more ticks, and nothing shows when these have ended."""
    with processes.stopped(worker):
        time.sleep(0.5)
        yield


class Rotation:
    """Sessions in each of two workers, whose password has been changed since they logged in."""

    def __init__(self, make_balancer, cluster, listed: bool, stack: ExitStack):
        self.primary, self.listed = cluster.primary, listed
        cluster.make_auth_databases()
        self.primary.query("CREATE ROLE rotating LOGIN PASSWORD 'old'")
        stack.callback(self.primary.query, "DROP ROLE rotating")
        source = {"secrets": self.lines()} if listed else {"auth_user": "postgres"}
        self.balancer = make_balancer(client_auth_method="scram-sha-256", max_pool=2, log_min_messages="info", **source)
        self.sessions = {}
        while len(self.sessions) < 2:
            session = self.connect("old")
            stack.callback(session.close)
            self.sessions[worker_of(self.balancer, session)] = session
        self.before = self.server_processes()
        self.set_password("new")

    def set_password(self, password: str) -> None:
        self.primary.query(f"ALTER ROLE rotating PASSWORD '{password}'")
        if self.listed:
            self.balancer.write_secrets(self.lines())
            self.reload()

    def lines(self) -> list[str]:
        return ["rotating:" + self.primary.scalar("SELECT rolpassword FROM pg_authid WHERE rolname = 'rotating'")]

    def connect(self, password: str):
        return self.balancer.connect(dbname="auth_scram", user="rotating", password=password)

    def reload(self, **changes) -> None:
        self.balancer.write_conf(**changes)
        assert self.balancer.command("reload").returncode == 0

    def alter(self, action: str, run) -> None:
        """Runs ALTER ROLE with the function `run`, and waits until the health process has noticed it."""
        noticed = "role or database rotating: the default session settings were changed"
        before = self.balancer.log_text().count(noticed)
        run(f"ALTER ROLE rotating {action}")
        await_condition(lambda: self.balancer.log_text().count(noticed) > before, what="the change is noticed")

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


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 8))])
def test_new_defaults_end_no_session_and_reach_new_clients(rotation, seed):
    random, sessions = Random(seed), list(rotation.sessions.values())

    def work_mem(session):
        return session.execute("/*+ pgbalancer: primary */ SELECT current_setting('work_mem')").fetchone()[0]

    password, current = "new", work_mem(sessions[0])
    for number, run in enumerate(random.sample([rotation.primary.query, *(session.execute for session in sessions)], 3)):
        changed = f"{number + 5}MB"
        rotation.alter(f"SET work_mem = '{changed}'", run)
        assert {work_mem(session) for session in sessions * 3} == {current}
        if number == 2 or random.random() < 0.5:
            with rotation.connect(password) as new:
                assert work_mem(new) == changed
            await_condition(lambda: {work_mem(session) for session in sessions} == {changed}, 15, "all have the new default")
            password, current = f"password{number}", changed
            rotation.set_password(password)


def test_a_new_client_that_moves_to_another_worker_gets_the_new_defaults(make_balancer, cluster, dbname, stack):
    cluster.primary.query("CREATE ROLE returning_user LOGIN")
    stack.callback(cluster.primary.query, "DROP ROLE returning_user")
    balancer = make_balancer(num_init_children=2, default_pool_size=6)

    def connect():
        return stack.enter_context(balancer.connect(dbname=dbname, user="returning_user"))

    first, second = balancer.worker_pids()
    with processes.stopped(second):
        old = [connect() for _ in range(3)]
        for statement in "BEGIN; SELECT txid_current()", "COMMIT":
            for session in old:
                session.execute(statement)
    cluster.primary.query("ALTER ROLE returning_user NOLOGIN")
    old[0].execute("ALTER ROLE returning_user SET work_mem = '5MB'")
    assert old[0].execute("SHOW work_mem").fetchone() != ("5MB",)
    cluster.primary.query("ALTER ROLE returning_user LOGIN")
    with left_out(first):
        new, seen = connect(), set()

    def has_moved():
        """Ends the new client's server connection, because a client without one may move."""
        value, pid = new.execute("SELECT current_setting('work_mem'), pg_backend_pid()").fetchone()
        seen.add(value)
        cluster.primary.query("SELECT pg_terminate_backend(%s)", [pid])
        await_condition(lambda: not cluster.primary.query("SELECT 1 FROM pg_stat_activity WHERE pid = %s", [pid]))
        return worker_of(balancer, new) == first

    await_condition(has_moved, what="the new client is at the first worker")
    assert seen == {"5MB"}


def test_a_reload_of_the_server_ends_no_session(rotation):
    rotation.primary.query("GRANT postgres TO rotating")  # the owner of pg_reload_conf()
    for session in [*rotation.sessions.values()] * 2:
        assert session.execute("SELECT pg_reload_conf()").fetchone() == (True,)


def test_a_change_of_rights_closes_connections_that_cannot_be_replaced(rotation):
    rotation.alter("SET work_mem = '5MB'", rotation.primary.query)
    rotation.alter("SUPERUSER; ALTER ROLE rotating RESET work_mem", rotation.primary.query)
    await_condition(lambda: not rotation.primary.query("SELECT 1 FROM pg_stat_activity WHERE usename = 'rotating'"), what="all are closed")
    with pytest.raises(psycopg.OperationalError):
        rotation.server_processes()


@pytest.mark.long
def test_a_changed_function_ends_no_session(rotation):
    owner = {"dbname": "auth_scram", "user": "app", "password": USERS["app"]}
    rotation.reload(log_min_messages="debug")
    rotation.primary.query("CREATE FUNCTION changed() RETURNS int LANGUAGE sql AS 'SELECT 1'", **owner)
    try:
        noticed = re.compile(r"(worker \d) DEBUG: database auth_scram.*: functions have changed")

        def both_have_noticed():
            rotation.server_processes()  # only a statement starts the check of the catalog
            return len(set(noticed.findall(rotation.balancer.log_text()))) == 2

        await_condition(both_have_noticed, 15, "both workers have noticed")
        for session in rotation.sessions.values():
            assert session.execute("SELECT changed()").fetchone() == (1,)
    finally:
        rotation.primary.query("DROP FUNCTION changed", **owner)
