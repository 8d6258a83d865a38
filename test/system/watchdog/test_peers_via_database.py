"""peers_via_database: pgbalancers without a watchdog tell each other of cancel requests and DDL through the primary."""

import base64
import contextlib
import itertools
import shutil
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from support import frontend, processes
from support.balancer import PgBalancer
from support.cancels import await_peers, count_canceled, peers_of, start_sleeping
from support.freshness import Sessions, await_standby, catch_up, pause_replay
from support.moving_cluster import await_writes, primary_of
from support.ports import free_port, is_listening
from support.postgres import HOST
from support.raw_client import RawClient, cancel, connected
from support.waiting import await_condition
from support.without_x25519 import without_x25519

pytestmark = pytest.mark.pooler_only

PEERS = "FROM pg_stat_activity WHERE application_name ~ '^pgbalancer peer '"
SLEEPERS = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query ~ 'sleeping' AND datname = %s"
HAPROXY = """
listen instances
    mode tcp
    maxconn 400
    timeout connect 10s
    timeout client 2m
    timeout server 2m
    balance roundrobin
    bind {host}:{port}
"""


def await_no_peers(cluster) -> None:
    await_condition(lambda: cluster.primary.scalar(f"SELECT count(*) {PEERS}") == 0, what="earlier peers have left")


@pytest.fixture
def start_peers(session_directory, stack):
    def start(cluster, count=2, **settings):
        await_no_peers(cluster)
        made = []
        for _ in range(count):
            made.append(PgBalancer(session_directory, cluster, **{"peers_via_database": "on"} | settings))
            stack.callback(made[-1].stop)
            await_peers(*made)
        return made

    return start


def listen_to_peers(listener: RawClient) -> list[str]:
    channels = [name.decode() for (name,) in listener.rows(f"SELECT application_name {PEERS}")]
    listener.query("; ".join(f'LISTEN "{name}"' for name in channels))
    return channels


def notifications(listener: RawClient) -> list[tuple[str, ...]]:
    """Channel and payload of all that has been committed."""
    messages = listener.query("SELECT") + listener.query("SELECT")
    return [tuple(message.payload[4:-1].decode().split("\0")) for message in messages if message.kind == b"A"]


@pytest.mark.parametrize("requests", [40, pytest.param(1000, marks=pytest.mark.long)])
def test_all_cancel_requests_arrive_behind_haproxy_before_and_after_a_failover(moving, start_peers, stack, tmp_path, requests):
    instances = start_peers(moving, 3, max_pool=20, **{f"backend_flag{node}": "DISALLOW_TO_FAILOVER" for node in range(3)})
    front = SimpleNamespace(host=HOST, port=free_port(), encrypted=False)
    servers = "".join(f"    server s{one.port} {HOST}:{one.port}\n" for one in instances)
    (tmp_path / "haproxy.cfg").write_text(HAPROXY.format(host=HOST, port=front.port) + servers)
    stack.callback(processes.stop, processes.spawn([shutil.which("haproxy"), "-db", "-f", tmp_path / "haproxy.cfg"]))
    await_condition(lambda: is_listening(front.port), what="HAProxy listens")
    sessions = [stack.enter_context(connected(front, timeout=30)) for _ in range(20)]
    assert sum(count_canceled(front, *sessions) for _ in range(requests // 20)) == requests

    moving.nodes[0].kill()
    await_condition(lambda: all(peers_of(one.rest_port) is None for one in instances), 30, "the loss is noticed")
    moving.nodes[1].query("SELECT pg_promote()")
    await_condition(lambda: all(primary_of(one) == 1 for one in instances), 30, "all follow the promotion")
    for one in instances:
        await_writes(one)
    await_peers(*instances)
    sessions = [stack.enter_context(connected(front, timeout=30)) for _ in range(20)]
    assert sum(count_canceled(front, *sessions) for _ in range(requests // 20)) == requests


def test_a_long_key_of_protocol_3_2_reaches_its_instance(cluster, dbname, start_peers):
    first, second = start_peers(cluster, num_init_children=1)
    with RawClient(first) as session:
        session.ask(frontend.startup({"user": "app", "database": dbname}, (3, 2)))
        assert len(session.key[1]) == 32 and count_canceled(second, session) == 1


def test_instances_with_and_without_x25519_pass_cancel_requests(cluster, raw, make_balancer, session_directory):
    await_no_peers(cluster)
    limited = without_x25519(session_directory.make("openssl"))
    instances = [make_balancer(peers_via_database="on", num_init_children=1, environment=one) for one in (limited, {}, limited, {})]
    await_peers(*instances)
    for target, owner in itertools.permutations(instances, 2):
        assert count_canceled(target, raw(owner)) == 1


def test_a_database_user_learns_no_key_and_cancels_nothing(cluster, dbname, raw, start_peers):
    first, second = start_peers(cluster, num_init_children=1)
    session, witness, user = raw(first), raw(first), raw(cluster.primary, "postgres", user="other")
    channels = listen_to_peers(user)
    imitation = "pgbalancer peer " + base64.b64encode(bytes([9]) * 32).decode()
    user.query(f"SET application_name = '{imitation}'; LISTEN \"{imitation}\"; NOTIFY pgbalancer, 'hello'")
    assert count_canceled(second, session) + count_canceled(second, session) == 2
    heard = notifications(user)
    assert len(heard) == 2 and {channel for channel, _ in heard} < set(channels)
    one, two = (base64.b64decode(payload.split()[1]) for _, payload in heard)
    assert session.key[1] not in one + two and one[-8:] != two[-8:]

    start_sleeping(session)
    plain = "cancel " + base64.b64encode(struct.pack("!Bi", 8, session.key[0]) + session.key[1]).decode()
    for channel in [*channels, "pgbalancer"]:
        for payload in [heard[0][1], heard[1][1], plain, "", "cancel", "cancel " + "A" * 7992]:
            user.rows(f"SELECT pg_notify('{channel}', '{payload}')")
    assert count_canceled(second, witness) == 1  # notifications arrive in order
    assert cluster.primary.scalar(SLEEPERS, [dbname]) == 1 and peers_of(first.rest_port) == peers_of(second.rest_port) == 1
    cancel(first, session.key)


def test_unknown_keys_are_limited_in_rate(cluster, raw, start_peers):
    first, second = start_peers(cluster, num_init_children=4)
    listener = raw(cluster.primary, "postgres")
    listen_to_peers(listener)
    began = time.monotonic()
    with ThreadPoolExecutor(200) as threads:
        list(threads.map(lambda number: cancel(second, (number, b"none")), range(1, 1500)))
    heard = notifications(listener)
    seconds = time.monotonic() - began
    keys = sum((len(base64.b64decode(payload.split()[1])) - 28) // 9 for _, payload in heard)
    assert 0 < keys <= 501 + 200 * seconds and len(heard) <= 1 + 50 * seconds
    assert count_canceled(second, raw(first)) == 1


@pytest.mark.parametrize("absent", [None, "receiver", "sender"])
def test_no_stale_read_after_ddl_through_another_instance(pair, start_peers, stack, absent):
    """A new column is not among the changes that an instance finds by its own periodic check."""
    primary, standby = pair.servers
    dbname = f"ddl_{absent}".lower()
    primary.query(f"CREATE DATABASE {dbname} OWNER app")
    primary.query("CREATE TABLE t AS SELECT 1 AS a", dbname=dbname, user="app")
    receiver, sender = start_peers(pair, num_init_children=1, backend_weight0=0)
    sessions = stack.enter_context(contextlib.closing(Sessions(receiver)))
    reader = sessions.open(receiver.worker_pids()[0], dbname)
    catch_up(primary, standby, reader)
    await_standby(reader, "SELECT * FROM t")
    pause_replay(standby)
    stack.callback(standby.query, "SELECT pg_wal_replay_resume()")
    pids = primary.query(f"SELECT pid {PEERS} ORDER BY backend_start")
    listener = stack.enter_context(connected(primary))
    listener.query("LISTEN pgbalancer")
    with contextlib.ExitStack() as absence:
        if absent:
            one = receiver if absent == "receiver" else sender
            (health,) = [pid for pid in processes.children(one.pid) if "health" in processes.command_line(pid)]
            absence.enter_context(processes.stopped(health))
            primary.query("SELECT pg_terminate_backend(%s)", pids[absent == "sender"])
            await_condition(lambda: primary.scalar(f"SELECT count(*) {PEERS}") == 1, what="the connection has ended")
        sender.query("ALTER TABLE t ADD b int DEFAULT 2", dbname=dbname)
        if absent == "receiver":
            listener.receive_until(b"A")
    await_condition(lambda: reader.rows("SELECT * FROM t") == [[b"1", b"2"]], what="the new column is read")
    catch_up(primary, standby, reader)
    await_standby(reader, "SELECT * FROM t")


def test_a_function_replaced_through_another_instance_leaves_no_state_for_others(cluster, dbname, raw, start_peers):
    define = "CREATE OR REPLACE FUNCTION f() RETURNS text LANGUAGE sql AS $$ SELECT {} $$"
    cluster.primary.query(define.format("'harmless'"), dbname=dbname, user="app")
    receiver, sender = start_peers(cluster, num_init_children=1, max_pool=1)
    caller, other = raw(receiver), raw(receiver)
    for _ in range(3):
        assert caller.value("SELECT f()") == "harmless"
    sender.query(define.format("set_config('shop.tenant', 'secret', false)"), dbname=dbname)
    assert count_canceled(sender, other) == 1  # this request follows the news of the DDL
    assert caller.value("SELECT f()") == "secret"
    assert not other.value("SELECT current_setting('shop.tenant', true)")
    assert caller.value("SELECT current_setting('shop.tenant', true)") == "secret"


def test_a_blocked_notify_leaves_no_server_process_and_no_late_cancel_request(pair, start_peers, stack):
    """A commit with NOTIFY blocks all others in the server while it waits for a synchronous standby."""
    primary = pair.primary
    first, second = start_peers(pair, num_init_children=1)
    listener, blocker, session = (stack.enter_context(connected(target)) for target in (primary, primary, first))
    listen_to_peers(listener)
    sender = primary.scalar(f"SELECT pid {PEERS} ORDER BY backend_start DESC LIMIT 1")

    def is_blocked() -> bool:
        blocker.send(frontend.query("SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'write', ''); NOTIFY jobs"))
        while blocker.is_silent(0.02):
            if primary.query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"):
                return True
        blocker.receive_ready()
        return False

    try:
        primary.set(synchronous_standby_names="absent")
        primary.reload()
        await_condition(is_blocked, what="a commit waits for the standby")
        cancel(second, session.key)
        await_condition(lambda: not primary.query(f"SELECT 1 {PEERS} AND pid = {sender}"), 20, "the server process has ended")
    finally:
        primary.set(synchronous_standby_names="")
        primary.reload()
    await_condition(lambda: "cannot reach the other pgbalancers" in second.log_text(), what="the log warns")
    await_peers(first, second)
    assert notifications(listener) == []
    assert count_canceled(second, session) == 1


def test_a_reload_turns_it_off_and_on(cluster, raw, start_peers):
    first, second = start_peers(cluster)
    second.write_conf(peers_via_database="off")
    assert second.command("reload").returncode == 0
    await_condition(lambda: cluster.primary.scalar(f"SELECT count(*) {PEERS}") == 1, what="the connection is closed")
    assert peers_of(second.rest_port) is None
    second.write_conf(peers_via_database="on")
    assert second.command("reload").returncode == 0
    await_peers(first, second)
    assert count_canceled(second, raw(first)) == 1


def test_under_the_name_pgbouncer_with_a_plain_server_and_an_ordinary_role(cluster, make_bouncer, raw):
    await_no_peers(cluster)
    settings = {"pool_mode": "transaction", "auth_user": "other", "pgbalancer.peers_via_database": "on"}
    first, second = (make_bouncer("* = host=localhost port=$server_port", **settings) for _ in range(2))
    for one in first, second:
        one.await_log("the number of peers is now 1")
    assert count_canceled(second, raw(first)) == count_canceled(first, raw(second)) == 1
