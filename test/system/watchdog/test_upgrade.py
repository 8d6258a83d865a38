"""Earlier versions of pgbalancer are replaced by this one, and come back.

With `make check-upgrade FROM=TAG`, several pgbalancers are upgraded from that version instead of from each release.
"""

import os
import signal
import subprocess
from pathlib import Path

import psycopg
import pytest
from psycopg.rows import dict_row

from support.balancer import DEFAULT_FAILOVER, PgBalancer
from support.cancels import await_peers, count_canceled
from support.credentials import SECRET, bearer, token, verifier
from support.inspection import ctl
from support.moving_cluster import ADMIN
from support.paths import pgbalancer_binary
from support.peers import Peers
from support.postgres import USERS
from support.rest_client import RestClient
from support.synchronous_mode import await_holders, listed
from support.upgrades import RELEASES, WITH_WATCHDOG, earlier, install, runs_installed_program, upgrade
from support.waiting import await_condition
from support.without_x25519 import without_x25519
from support.writers import SCHEMA, Writers

pytestmark = [pytest.mark.pooler_only, pytest.mark.long, pytest.mark.timeout(1800)]

FIRST_RELEASE = RELEASES[0]  # which knows no use_watchdog
FROM = os.environ.get("UPGRADE_FROM", "").split() or WITH_WATCHDOG
ONLY_X25519 = "fe69534a"  # its peers_via_database has no P-256 key
WITHOUT_SYNCHRONOUS_MODE = "190e5c4"
DROPS_LOGINS = ("190e5c4", "8383ae58", "e45b4a02")  # at a shutdown, these close a new connection without an answer


class Anywhere:
    """Clients that know all pgbalancers, and take the first that lets them in."""

    def __init__(self, peers: Peers, drops_logins: bool):
        self._drops_logins = drops_logins
        self._there = {
            "host": ",".join(balancer.host for balancer in peers.balancers),
            "port": ",".join(str(balancer.port) for balancer in peers.balancers),
        }

    def connect(self, **parameters) -> psycopg.Connection:
        try:
            return psycopg.connect(**self._there, user="app", autocommit=True, **parameters)
        except psycopg.OperationalError as error:  # libpq tries no further host after this error
            if not self._drops_logins or "server closed the connection unexpectedly" not in str(error):
                raise
        return self.connect(**parameters)


def known(balancer: PgBalancer) -> dict:
    """What operators have decided, and what has become of the servers, by this one's account."""
    said = ("node_id", "port", "status", "role", "lb_weight")
    return {
        "nodes": [{name: row[name] for name in said} for row in balancer.show("POOL_NODES")],
        "parameters": (balancer.directory / "pgbalancer.auto.conf").read_text(),
        "operations": ctl(balancer, "operations"),
    }


def await_all_know(peers: Peers, expected: dict) -> None:
    def told() -> bool:
        for balancer in peers.running():
            now = known(balancer)
            assert now == expected, (now, expected)
        return True

    peers.wait_for(told, 30, "all know what was agreed")


def await_members(peers: Peers) -> None:
    """As the manual has it: the next one is replaced when this one is shown as a standby."""

    def joined() -> bool:
        for balancer in peers.running():
            told = [peer["status"] for peer in RestClient(balancer.rest_port).get("/api/v1/watchdog").json["nodes"]]
            assert sorted(told) == ["LEADER", "STANDBY", "STANDBY"], told
        return True

    peers.wait_for(joined, 30, "all three are members")


def test_peers_via_database_works_with_an_earlier_release(make_balancer, raw, session_directory):
    settings = {"peers_via_database": "on", "num_init_children": 1} | DEFAULT_FAILOVER
    former, new = make_balancer(program=earlier(ONLY_X25519), **settings), make_balancer(**settings)
    limited = make_balancer(environment=without_x25519(session_directory.make("openssl")), **settings)
    await_peers(former, new, limited)
    for target, owner in (former, new), (new, former), (limited, new), (new, limited):
        assert count_canceled(target, raw(owner)) == 1
    await_condition(lambda: "cannot exchange cancel requests" in limited.log_text(), what="the log warns")


@pytest.mark.parametrize("release", RELEASES)
def test_the_files_of_each_release_open(session_directory, stack, pair, release):
    balancer = PgBalancer(
        session_directory,
        pair,
        program=earlier(release),
        client_auth_method="scram-sha-256",
        secrets=[f"health:TEXT{USERS['health']}"],
        rest_api_auth="on",
        rest_api_secret_key=SECRET,
        start=False,
        **DEFAULT_FAILOVER,
    )
    stack.callback(balancer.stop)
    users, keys = balancer.directory / "users", balancer.directory / "keys"
    users.write_text(f"chief:admin:{verifier('his')}\n")
    users.chmod(0o600)
    balancer.write_conf(rest_api_users_file=users, rest_api_keys_file=keys)
    balancer.start()
    rest = RestClient(balancer.rest_port)

    def log_in(name: str, password: str) -> dict:
        return bearer(rest.post("/api/v1/auth/login", {"username": name, "password": password}).json["token"])

    api_users, database_users = {"chief": "his"}, ["health"]
    key = rest.post("/api/v1/auth/keys", {"name": "grafana", "role": "viewer"}, headers=log_in("chief", "his")).json["key"]
    if release != FIRST_RELEASE:  # which has no commands for users
        bctl = [balancer.program.with_name("bctl"), "-p", str(balancer.rest_port)]
        subprocess.run([*bctl, "user", "add", "deputy"], input=b"hers\n", env={"BCTL_TOKEN": token()}, check=True)
        subprocess.run([balancer.program, "-f", balancer.conf_path, "passwd", "--plain", "app"], input=USERS["app"].encode(), check=True)
        api_users["deputy"] = "hers"
        database_users.append("app")
    for words in ("weight", "1", "0.25"), ("set", "client_idle_limit=3600"), ("detach", "1"):
        ctl(balancer, *words)
    assert balancer.stop(signal.SIGTERM) == 0

    balancer.program = pgbalancer_binary()
    balancer.start()
    for name, password in api_users.items():
        assert rest.get("/api/v1/nodes", headers=log_in(name, password)).status == 200
    assert rest.get("/api/v1/nodes", headers=bearer(key)).status == 200
    for name in database_users:
        with balancer.connect(user=name, password=USERS[name], dbname="postgres", row_factory=dict_row) as client:
            standby = client.execute("SHOW POOL_NODES").fetchall()[1]
        assert standby["status"] == "detached"
    assert rest.get("/api/v1/nodes/1", headers=bearer(key)).json["weight"] == 0.25
    assert ctl(balancer, "config", "get", "client_idle_limit").split() == ["1h"]


@pytest.mark.parametrize("release", FROM)
def test_three_are_replaced_one_after_the_other_and_one_comes_back(session_directory, pair, release):
    former = earlier(release)
    peers = Peers(session_directory, pair, program=former, switchover_via_sql="on", **ADMIN | DEFAULT_FAILOVER)
    try:
        peers.start()
        await_members(peers)
        ctl(peers.balancers[0], "weight", "1", "0.25")
        ctl(peers.balancers[1], "set", "client_idle_limit=3600")
        ctl(peers.balancers[2], "promote", "1", "--at", "2099-12-24T03:00:00+01:00")
        ctl(peers.balancers[2], "detach", "1")
        schedules = ctl(peers.balancers[0], "schedules")
        agreed = known(peers.balancers[0])
        await_all_know(peers, agreed)
        with pair.database("upgrade") as name:
            pair.primary.query(SCHEMA, dbname=name, user="app")
            with Writers(Anywhere(peers, release in DROPS_LOGINS), name, 8, pause=0.02) as writers:
                present = pgbalancer_binary()
                for number, program in (0, present), (1, present), (2, present), (1, former), (1, present):
                    writers.await_done()
                    balancer = peers.balancers[number]
                    assert balancer.stop(signal.SIGTERM) == 0
                    balancer.program = program
                    balancer.write_conf(synchronous_mode="off" if program == present else None)
                    balancer.start()
                    await_members(peers)
                    await_all_know(peers, agreed)
                writers.await_done()
            writers.check_books(pair.primary)
        assert [ctl(balancer, "schedules") for balancer in peers.balancers] == [schedules] * 3
    finally:
        peers.stop()


def test_three_of_the_last_release_keep_their_sessions_in_an_online_upgrade(session_directory, pair, stack):
    program = install(session_directory.make("bin") / "pgbalancer", earlier(RELEASES[-1]))
    peers = Peers(session_directory, pair, program=program)
    stack.callback(peers.stop)
    peers.start()
    ctl(peers.balancers[0], "weight", "1", "0.25")
    ctl(peers.balancers[0], "set", "client_idle_limit=3600")
    agreed = known(peers.balancers[0])
    clients = [stack.enter_context(balancer.connect(dbname="postgres")) for balancer in peers.balancers]
    for client in clients:
        client.execute("CREATE TEMP TABLE scratch (n int)")
    install(program)
    for count, balancer in enumerate(peers.balancers, 1):
        upgrade(balancer)
        assert runs_installed_program(balancer)
        peers.await_votes()
        await_all_know(peers, agreed)
        for client in clients:
            client.execute("INSERT INTO scratch VALUES (1)")
            assert client.execute("SELECT count(*) FROM scratch").fetchone() == (count,)


def test_an_upgrade_stops_until_the_user_has_chosen_synchronous_mode(session_directory, pair, stack):
    program = install(session_directory.make("bin") / "pgbalancer", earlier(RELEASES[-1]))
    balancer = PgBalancer(session_directory, pair, program=program, **ADMIN | DEFAULT_FAILOVER)
    stack.callback(balancer.stop)
    client = stack.enter_context(balancer.connect(dbname="postgres"))
    client.execute("CREATE TEMP TABLE scratch (n int)")
    install(program)
    stopped = balancer.command("upgrade")
    assert stopped.returncode != 0 and not runs_installed_program(balancer) and listed(pair.primary) == ""
    assert '"synchronous_mode = auto"' in stopped.stderr and '"synchronous_mode = off"' in stopped.stderr
    balancer.write_conf(synchronous_mode="auto")
    upgrade(balancer)
    await_holders(balancer, 1)
    balancer.write_conf(synchronous_mode=None)
    upgrade(balancer)  # from now on, the default needs no line
    await_holders(balancer, 1)
    client.execute("TABLE scratch")


def test_single_ones_of_the_first_release_become_a_cluster_and_single_again(session_directory, pair):
    first = earlier(FIRST_RELEASE)
    peers = Peers(session_directory, pair, wd_priority0=9, **DEFAULT_FAILOVER)
    cluster = [
        {name: value for name, value in balancer.settings.items() if name.startswith(("use_w", "wd_", "hostname", "pgbalancer_"))}
        for balancer in peers.balancers
    ]

    def begin(program: Path, together: bool) -> None:
        for balancer, settings in zip(peers.balancers, cluster):
            assert balancer.stop(signal.SIGTERM) in (0, None)
            balancer.program = program
            balancer.write_conf(**settings if together else dict.fromkeys(settings))
        # The first majority that meets chooses the founder, so it must include the one with the highest priority.
        for group in peers.balancers[:2], peers.balancers[2:]:
            for balancer in group:
                balancer.launch()
            for balancer in group:
                peers.wait_for(balancer.serves, 30, "pgbalancer serves")
            if together:
                peers.await_leader()

    try:
        begin(first, together=False)
        ctl(peers.balancers[0], "weight", "1", "0.25")
        ctl(peers.balancers[0], "set", "client_idle_limit=3600")
        ctl(peers.balancers[0], "detach", "1")
        ctl(peers.balancers[1], "set", "client_idle_limit=60")
        agreed = known(peers.balancers[0])
        assert known(peers.balancers[1]) != agreed
        begin(pgbalancer_binary(), together=True)
        await_members(peers)
        await_all_know(peers, agreed)  # what the one with the highest priority has brought along
        begin(first, together=False)
        await_all_know(peers, agreed)
        begin(pgbalancer_binary(), together=False)
        await_all_know(peers, agreed)
        assert not any("could not read the saved state" in balancer.log_text() for balancer in peers.balancers)
    finally:
        peers.stop()


def test_synchronous_mode_is_refused_until_all_members_are_updated(session_directory, pair):
    """The members keep the state files and watchdog directories of the earlier version."""
    peers = Peers(session_directory, pair, program=earlier(WITHOUT_SYNCHRONOUS_MODE), **ADMIN | DEFAULT_FAILOVER)
    try:
        peers.start()
        first = peers.balancers[0]
        ctl(first, "weight", "1", "0.25")
        weights = [row["lb_weight"] for row in first.show("POOL_NODES")]
        for balancer in peers.balancers:
            refused = first.command("ctl", "set", "synchronous_mode=on")
            assert refused.returncode != 0 and "synchronous_mode" in refused.stderr and listed(pair.primary) == ""
            balancer.stop()
            balancer.program = pgbalancer_binary()
            balancer.write_conf(synchronous_mode="off")
            balancer.start()
            await_members(peers)
        ctl(first, "set", "synchronous_mode=on")
        for balancer in peers.balancers:
            await_holders(balancer, 1)
            assert [row["lb_weight"] for row in balancer.show("POOL_NODES")] == weights
    finally:
        peers.stop()
