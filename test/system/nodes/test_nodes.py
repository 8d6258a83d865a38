"""Nodes that operators take out and bring back, weigh and pause, and what of it survives a restart."""

import contextlib
import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import balancer as balancer_module
from support.balancer import PgBalancer
from support.bctl import Bctl
from support.moving_cluster import ADMIN, await_writes, end, primary_of, writes
from support.name_server import NameServer, may_mount, with_files
from support.network import forwarded
from support.paths import pgbalancer_binary
from support.postgres import PostgresCluster
from support.rest_client import RestClient
from support.routes import Routes, tag
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


@pytest.fixture(scope="module")
def pair(session_directory):
    """A primary and a standby for this module: tests restart them."""
    cluster = PostgresCluster(session_directory, standbys=1, log_statement="all")
    cluster.primary.query("CREATE TABLE t AS SELECT 1 AS n; GRANT SELECT ON t TO app", dbname="postgres")
    yield cluster
    cluster.stop()


@pytest.fixture
def balancer(session_directory, pair):
    pair.await_replay()
    balancer = PgBalancer(session_directory, pair, num_init_children=1, statement_level_load_balance="on", read_your_writes="off")
    Routes(pair).await_standby_reads(balancer, "SELECT n FROM t", dbname="postgres")
    yield balancer
    balancer.stop()


def ctl(balancer, *words, code=0) -> str:
    done = balancer.command("ctl", *map(str, words))
    assert done.returncode == code, done
    return done.stdout + done.stderr


def nodes(balancer) -> dict[int, str]:
    return {int(row["node_id"]): row["status"] for row in balancer.show("POOL_NODES")}


def remark(balancer, node: int) -> str:
    [line] = [line for line in ctl(balancer, "nodes").splitlines() if line.startswith(f"{node} ")]
    return line


def readers(cluster, connection, statements=20) -> set[int]:
    """The nodes that these reads were answered by."""
    word = tag()
    for _ in range(statements):
        connection.execute(f"SELECT n FROM t /* {word} */")
    return set(Routes(cluster).nodes(word))


def test_a_detached_node_serves_nobody_from_the_next_statement_on(balancer, pair):
    with balancer.connect(dbname="postgres") as connection:
        for _ in range(5):
            assert "detached" in ctl(balancer, "detach", 1)
            assert nodes(balancer) == {0: "up", 1: "detached"}
            assert readers(pair, connection) == {0}
            assert "in service" in ctl(balancer, "attach", 1)
            assert nodes(balancer) == {0: "up", 1: "up"}
            assert 1 in readers(pair, connection, 40)


def test_a_weight_counts_from_the_next_statement_on(balancer, pair):
    with balancer.connect(dbname="postgres") as connection:
        assert "1 -> 0" in ctl(balancer, "weight", 0, 0)
        assert readers(pair, connection) == {1}
        ctl(balancer, "weight", 0, 1)
        ctl(balancer, "weight", 1, 0)
        assert readers(pair, connection) == {0}
    assert "0 to" in ctl(balancer, "weight", 0, -1, code=1)


def test_what_is_refused_says_why(balancer):
    assert "is the primary" in ctl(balancer, "detach", 0, code=1)
    assert "no such node" in ctl(balancer, "attach", 5, code=1)
    assert "unknown command" in ctl(balancer, "dance", code=2)
    assert nodes(balancer) == {0: "up", 1: "up"}


def test_decisions_and_history_survive_a_restart(balancer):
    ctl(balancer, "detach", 1)
    ctl(balancer, "weight", 0, 7)
    before = ctl(balancer, "history")
    numbers = [int(line.split()[0]) for line in before.splitlines()[1:]]
    for end in (balancer.stop, balancer.kill):
        end()
        balancer.start()
        await_condition(lambda: nodes(balancer) == {0: "up", 1: "detached"})
        assert re.search(r"\s7\s", remark(balancer, 0))
    after = ctl(balancer, "history")
    assert all(line in after for line in before.splitlines()[1:])
    assert sum("started" in line for line in after.splitlines()) == 3
    assert max(int(line.split()[0]) for line in after.splitlines()[1:]) > max(numbers)
    ctl(balancer, "attach", 1)


def test_a_node_may_be_checked_in_a_way_of_its_own(session_directory, pair):
    balancer = PgBalancer(session_directory, pair, health_check_period="60s", health_check_period1="100ms")

    def counts() -> list[int]:
        return [int(row["total_count"]) for row in balancer.show("POOL_HEALTH_CHECK_STATS")]

    try:
        before = counts()
        await_condition(lambda: counts()[1] >= before[1] + 10, what="the second is checked often")
        assert counts()[0] <= before[0] + 1
    finally:
        balancer.stop()


def test_a_restarted_worker_sees_the_present_state_at_once(balancer, pair):
    ctl(balancer, "detach", 1)
    for pid in balancer.worker_pids():
        os.kill(pid, signal.SIGKILL)
    await_condition(lambda: "1 of 1 ready" in balancer.command("status").stdout)
    for _ in range(4):
        with balancer.connect(dbname="postgres") as connection:
            assert readers(pair, connection) == {0}


def test_requests_reload_and_reopen(balancer):
    ctl(balancer, "logrotate")
    balancer.write_conf(client_idle_limit="77s")
    assert "in effect" in ctl(balancer, "reload")
    assert parameter(balancer, "client_idle_limit") == "77s"
    balancer.write_conf(client_idle_limit="soon")
    assert "client_idle_limit" in ctl(balancer, "reload", code=1)
    assert parameter(balancer, "client_idle_limit") == "77s"


def parameter(balancer, name: str) -> str:
    [value] = [row["value"] for row in balancer.show("POOL_STATUS") if row["item"] == name]
    return value


def test_parameters_changed_by_request(balancer):
    ctl(balancer, "set", "client_idle_limit=55s", "health_check_period=700ms")
    assert parameter(balancer, "client_idle_limit") == "55s"
    assert " except for parameters that need a restart: port, max_pool; " in ctl(balancer, "set", "max_pool=300", "port=1")
    assert ctl(balancer, "reset", "max_pool", "port") == "the configuration is in effect in every process\n"
    assert "no_such" in ctl(balancer, "set", "no_such=1", code=1)
    assert "client_idle_limit" in ctl(balancer, "set", "client_idle_limit=soon", code=1)
    balancer.write_conf(client_idle_limit="44s")
    ctl(balancer, "reload")
    assert parameter(balancer, "client_idle_limit") == "55s"
    balancer.stop()
    balancer.start()
    assert parameter(balancer, "client_idle_limit") == "55s"
    ctl(balancer, "reset", "client_idle_limit")
    assert parameter(balancer, "client_idle_limit") == "44s"
    assert parameter(balancer, "health_check_period") == "700ms"


def test_the_control_socket_is_for_its_owner(balancer):
    path = balancer.directory / "pgbalancer.control"
    assert path.stat().st_mode & 0o777 == 0o600
    balancer.stop()
    assert not path.exists()
    assert "not running" in ctl(balancer, "nodes", code=3)


def test_nodes_come_and_go_with_a_reload(balancer, pair):
    added = pair.add_standby()
    settings = {"backend_hostname1": balancer.settings["backend_hostname1"], "backend_port1": pair.standbys[0].port}
    with balancer.connect(dbname="postgres") as connection:
        balancer.write_conf(backend_hostname5=added.host, backend_port5=added.port, backend_weight0=0)
        ctl(balancer, "reload")
        await_condition(lambda: nodes(balancer) == {0: "up", 1: "up", 5: "up"}, what="the new node is up")
        await_condition(lambda: readers(pair, connection) == {1, 2}, what="it is read from")
        ctl(balancer, "detach", 5)
        assert readers(pair, connection) == {1}
        ctl(balancer, "attach", 5)

        balancer.write_conf(backend_hostname1=None, backend_port1=None)
        ctl(balancer, "reload")
        assert nodes(balancer) == {0: "up", 5: "up"}
        assert 1 not in readers(pair, connection)
        await_condition(lambda: readers(pair, connection) == {2}, what="the remaining standby's settings are compared again")
        assert "no such node" in ctl(balancer, "attach", 1, code=1)
        # Its number may be given to another server, and it may have another.
        balancer.write_conf(backend_port5=pair.standbys[0].port)
        ctl(balancer, "reload")
        await_condition(lambda: nodes(balancer) == {0: "up", 5: "up"}, what="the node has moved")
        await_condition(lambda: readers(pair, connection) == {1}, what="reads go to where it is now")
        balancer.write_conf(**settings)
        ctl(balancer, "reload")
        await_condition(lambda: nodes(balancer) == {0: "up", 1: "up", 5: "up"}, what="the removed node is back")
    balancer.write_conf(backend_hostname5=None, backend_port5=None)
    balancer.stop()
    balancer.start()
    assert set(nodes(balancer)) == {0, 1}


def test_places_of_removed_nodes_are_given_to_others(balancer, pair):
    """However often nodes change: by number, each of these is another."""
    address = {"hostname": pair.standbys[0].host, "port": pair.standbys[0].port}
    with balancer.connect(dbname="postgres") as connection:
        for number in range(1, 21):
            balancer.write_conf(**{f"backend_{key}{number - 1}": None for key in address if number > 1})
            balancer.write_conf(**{f"backend_{key}{number}": value for key, value in address.items()})
            assert ctl(balancer, "reload") == "the configuration is in effect in every process\n"
        await_condition(lambda: nodes(balancer) == {0: "up", 20: "up"}, what="the last node is up")
        await_condition(lambda: 1 in readers(pair, connection), what="it is read from")


needs_files_of_its_own = pytest.mark.skipif(not may_mount(), reason="needs an /etc of its own")


@needs_files_of_its_own
def test_a_host_name_that_stands_for_another_server(session_directory, pair, monkeypatch):
    """Sessions that are connected go on there, without reconnecting."""
    program, files = with_files(session_directory, pgbalancer_binary(), hosts="127.0.0.1 localhost db.test\n")
    monkeypatch.setattr(balancer_module, "pgbalancer_binary", lambda: program)
    port, other = pair.primary.port, PostgresCluster(session_directory)
    identity = "SELECT system_identifier FROM pg_control_system()"
    old, new = pair.primary.scalar(identity), other.primary.scalar(identity)
    balancer = PgBalancer(session_directory, backends=[("db.test", port)])
    try:
        with forwarded("127.0.0.1", other.primary.port, ("127.0.0.2", port)), balancer.connect(dbname="postgres") as session:
            assert session.execute(identity).fetchone()[0] == old
            files["hosts"].write_text("127.0.0.2 db.test\n")
            await_condition(lambda: session.execute(identity).fetchone()[0] == new, 20, "the session has moved")
    finally:
        balancer.stop()
        other.stop()


@needs_files_of_its_own
def test_name_servers_that_come_later(session_directory, pair, monkeypatch):
    """As after booting, or from DHCP."""
    names = NameServer(**{"db.test": "127.0.0.1"})
    former = NameServer()
    program, files = with_files(session_directory, pgbalancer_binary(), hosts="", **{"resolv.conf": f"nameserver {former.address}\n"})
    monkeypatch.setattr(balancer_module, "pgbalancer_binary", lambda: program)
    balancer = PgBalancer(session_directory, backends=[("db.test", pair.primary.port)], start=False)
    try:
        balancer.launch()
        await_condition(lambda: " is serving on " in balancer.log_text())
        files["resolv.conf"].write_text(f"nameserver {names.address}\n")
        await_condition(balancer.serves, 20, "the server is found")
    finally:
        balancer.stop()
        former.stop()
        names.stop()


@pytest.mark.long
@needs_files_of_its_own
def test_host_names_that_cannot_be_found_any_more(session_directory, moving, monkeypatch):
    """Their addresses are those that they had: connections are made, and a lost primary is replaced."""
    names = NameServer(**{f"db{number}.test": server.host for number, server in enumerate(moving.nodes)})
    program, _ = with_files(
        session_directory, pgbalancer_binary(), hosts="", **{"resolv.conf": f"nameserver {names.address}\n"}
    )
    monkeypatch.setattr(balancer_module, "pgbalancer_binary", lambda: program)
    balancer = PgBalancer(
        session_directory,
        backends=[(f"db{number}.test", server.port) for number, server in enumerate(moving.nodes)],
        log_min_messages="debug",
        failover_confirm_time=0,
        follow_primary_command="true",  # the servers know nothing of these names
        **ADMIN,
    )
    try:
        assert writes(balancer)
        names.names.clear()
        await_condition(lambda: "host name db0.test: " in balancer.log_text(), 20, "it has been looked up in vain")
        assert balancer.query("SELECT 1", dbname="template1") == [(1,)]  # over a new server connection
        assert nodes(balancer) == {0: "up", 1: "up", 2: "up"}
        end(moving.nodes[0], signal.SIGKILL)
        await_writes(balancer)
        assert primary_of(balancer) in (1, 2)
    finally:
        balancer.stop()
        names.stop()


# Pausing


def waiters(balancer) -> int:
    [line] = [line for line in RestClient(balancer.rest_port).get("/metrics").text.splitlines() if line.startswith("pgbalancer_pool_waiting_clients")]
    return int(line.split()[-1])


def test_while_paused_everybody_waits_and_nobody_is_disconnected(balancer, pair):
    """Who has begun goes on to the end; who has not, afterwards. Reads wait, too."""
    statements = ["INSERT INTO paused VALUES (2)", "SELECT count(*) FROM paused", "BEGIN; INSERT INTO paused VALUES (3); COMMIT"]
    pair.primary.query("CREATE TABLE paused (n int); GRANT ALL ON paused TO app")
    pair.await_replay()
    with contextlib.ExitStack() as stack:
        busy, *others = [stack.enter_context(balancer.connect(dbname="postgres")) for _ in range(1 + len(statements))]
        busy.execute("BEGIN")
        busy.execute("INSERT INTO paused VALUES (1)")
        assert "still running" in ctl(balancer, "pause", "--wait", 0)
        pool = stack.enter_context(ThreadPoolExecutor(len(others)))
        waiting = [pool.submit(client.execute, sql) for client, sql in zip(others, statements)]
        await_condition(lambda: waiters(balancer) == len(others), what="they wait")
        busy.execute("INSERT INTO paused VALUES (1)")
        busy.execute("COMMIT")
        assert "no transaction is running" in ctl(balancer, "pause", "--wait", 10)
        assert "state: paused" in balancer.command("status").stdout
        assert not any(done.done() for done in waiting) and pair.primary.scalar("SELECT count(*) FROM paused") == 2
        assert "resumed" in ctl(balancer, "resume")
        for done in waiting:
            done.result(10)
        assert pair.primary.scalar("SELECT sum(n) FROM paused") == 7  # standbys may be a moment late
    assert "state: serving" in balancer.command("status").stdout
    history = ctl(balancer, "history")
    assert "paused" in history and "resumed" in history


def test_who_waits_for_a_pause_hears_that_another_has_resumed(balancer, tmp_path):
    """Whoever was told that nothing is under way would stop the servers now."""
    asks = {
        1: lambda: balancer.command("ctl", "pause", "--wait", "60").returncode,
        6: lambda: Bctl(tmp_path, "-p", str(balancer.rest_port))("pause").code,
    }
    with balancer.connect(dbname="postgres", autocommit=False) as busy, ThreadPoolExecutor(1) as pool:
        busy.execute("SELECT pg_advisory_xact_lock(1)")  # no read that is over when it is answered
        for conflict, ask in asks.items():
            asked = pool.submit(ask)
            await_condition(lambda: "state: paused" in balancer.command("status").stdout, what="it is paused")
            assert "resumed" in ctl(balancer, "resume")
            assert asked.result(10) == conflict
