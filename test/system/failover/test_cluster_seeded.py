"""Three servers with random settings are lost, come back, cascade, are restored from backups, switch over and are recovered
at random, while clients write and read. After each step:

- only the primary has taken pgbalancer's writes,
- no read has shown a row of a dead branch,
- no commit is missing that was acknowledged under synchronous replication or before a switchover,
- the loss of the primary has ended as the forecast said.

A failure prints the seed's settings and steps. To run one seed again: -k "long and seed17_".
"""

import itertools
import json
import random
import threading
import time
from dataclasses import dataclass

import psycopg
import pytest

from support.balancer import PgBalancer
from support.moving_cluster import (
    ADMIN,
    MovingCluster,
    cascade,
    end,
    forecast,
    installed,
    outcomes,
    pid_in,
    recovery,
    role_of,
    use_slots,
)
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.timeout(300)]

STEPS = 6
NODES = range(3)
EVERY_SERVER = "(server0, server1, server2)"
# synchronous_standby_names of the three servers
SYNCHRONOUS_NAMES = [
    ["", "", ""],
    ["", "", ""],
    [f"ANY 1 {EVERY_SERVER}"] * 3,
    [f"ANY 1 {EVERY_SERVER}"] * 3,
    [f"FIRST 1 {EVERY_SERVER}"] * 3,
    ["*"] * 3,
    ["server1"] * 3,
    ["ANY 1 (server1, server2)", "", ""],
]

SCHEMA = """
CREATE TABLE log (id int PRIMARY KEY, at timestamptz NOT NULL DEFAULT clock_timestamp());
CREATE INDEX ON log (at);
INSERT INTO log VALUES (0);
GRANT ALL ON log TO app
"""
WRITE = "INSERT INTO log VALUES (%s) RETURNING inet_server_port(), current_setting('synchronous_standby_names') <> ''"
READ = "SELECT id FROM log ORDER BY at DESC LIMIT 1"


@dataclass(frozen=True)
class Commit:
    began: float
    id: int
    port: int
    synchronous: bool


class Clients:
    """Two writers and a reader, each in a thread. The reader has a new session for every read, because a session is
    kept from standbys that show less than it has seen."""

    def __init__(self, balancer):
        self.commits: list[Commit] = []
        self.reads: list[tuple[float, int]] = []  # when it began, and the latest row
        self.unanswered: set[int] = set()
        self._balancer = balancer
        self._ids = itertools.count(1)
        self._stopping = threading.Event()
        for work in self._write, self._write, self._read:
            threading.Thread(target=self._repeat, args=[work], daemon=True).start()

    def _repeat(self, work):
        while not self._stopping.wait(0.06):
            try:
                with self._balancer.connect(dbname="postgres", connect_timeout=5) as connection:
                    work(connection)
            except psycopg.Error:
                pass

    def _write(self, connection):
        while not self._stopping.wait(0.03):
            began, number = time.monotonic(), next(self._ids)
            self.unanswered.add(number)
            try:
                self.commits.append(Commit(began, number, *connection.execute(WRITE, [number]).fetchone()))
            finally:
                self.unanswered.remove(number)

    def _read(self, connection):
        began = time.monotonic()
        self.reads.append((began, connection.execute(READ).fetchone()[0]))

    def await_more(self, records: list, what: str) -> None:
        enough = len(records) + 6
        await_condition(lambda: len(records) >= enough, 40, what)

    def stop(self):
        self._stopping.set()


def make_cluster(session_directory, choose: random.Random) -> tuple[MovingCluster, dict]:
    """The servers, and pgbalancer's settings for them."""
    names = choose.choice(SYNCHRONOUS_NAMES)
    slots, archiving, monitor, by_sql = (choose.random() < share for share in (0.5, 0.3, 0.5, 0.5))
    delayed = choose.choice([None, None, 1, 2])
    print(f"{names=} {slots=} {archiving=} {monitor=} {by_sql=} {delayed=}")
    settings = {"log_disconnections": "on", "wal_retrieve_retry_interval": "200ms", "wal_keep_size": "1GB"}
    if archiving:
        archive = session_directory.make("archive", for_server=True)
        settings |= {
            "archive_mode": "on",
            "archive_command": f"cp %p {archive}/%f.part && mv {archive}/%f.part {archive}/%f",
            "restore_command": f"cp {archive}/%f %p 2>/dev/null",
        }
    cluster = MovingCluster(session_directory, **settings)
    cluster.primary.query(SCHEMA)
    if slots:
        use_slots(cluster)
    cluster.await_replay()
    for node, server in enumerate(cluster.nodes):
        server.set(synchronous_standby_names=names[node], recovery_min_apply_delay="300ms" if node == delayed else 0)
        server.reload()
    checker = "health" if monitor else "app"
    own = {"failover_confirm_time": 0, "health_check_period": "200ms", "health_check_user": checker, "auto_failback_interval": "100ms"}
    own |= {"switchover_via_sql": "on"} if by_sql else {"demote_command": installed("demote_command")}
    return cluster, ADMIN | own | recovery(cluster)


class Play:
    def __init__(self, cluster: MovingCluster, balancer: PgBalancer, choose: random.Random):
        self.cluster, self.servers = cluster, cluster.nodes
        self.balancer = balancer
        self.rest = RestClient(balancer.rest_port)
        self.choose = choose
        self.clients = Clients(balancer)
        self.primary: int | None = 0
        self.primary_since = 0.0  # writes and reads that began later belong to the present primary
        self.may_be_lost: set[int] = set()
        self.dead_ids = itertools.count(-1, -1)

    # What is so

    def health(self) -> dict:
        return self.rest.get("/api/v1/health").json

    def down(self) -> list[int]:
        return [node for node in NODES if pid_in(self.servers[node]) is None]

    def receivers_of(self, source: int) -> list[int]:
        """A diverged standby is also 'streaming' for a moment at each attempt, but it has replayed more than it is sent."""
        streaming = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming' AND replay_lsn <= sent_lsn"
        names = {name for (name,) in self.servers[source].query(streaming)}
        return [node for node in NODES if f"server{node}" in names and node not in self.down()]

    def followers(self) -> list[int]:
        return self.receivers_of(self.primary)

    def members(self) -> list[int]:
        """A standby that was away may receive by way of the old primary, once that is a standby."""
        followers = self.followers()
        return [self.primary, *followers, *(node for follower in followers for node in self.receivers_of(follower))]

    def commits_go_on(self) -> bool:
        return self.servers[self.primary].scalar(
            "SELECT current_setting('synchronous_standby_names') = '' "
            "OR EXISTS (SELECT FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum'))"
        )

    def is_settled(self) -> bool:
        """No operation runs, and pgbalancer uses exactly the servers that follow the primary."""
        log = self.balancer.log_text()
        ended = sum(len(outcomes(self.balancer, kind)) for kind in ("failover", "switchover", "recovery"))
        assert log.count(" begins, operation ") == ended, "an operation is under way"
        statuses = [node["status"] for node in self.rest.get("/api/v1/nodes").json["nodes"]]
        used, down = self.members(), self.down()
        assert statuses == ["up" if node in used else "down" if node in down else "quarantined" for node in NODES], (statuses, used)
        return True

    def fresh_forecast(self) -> dict:
        """After a reload pgbalancer asks every server again; the servers log the end of those sessions."""

        def questions(node):
            log = self.servers[node].log_text() + "".join(path.read_text() for path in self.servers[node].data.glob("*.log"))
            return sum("pgbalancer conditions" in line and "disconnection" in line for line in log.splitlines())

        before = {node: questions(node) for node in NODES if node not in self.down()}
        self.balancer.reload()
        await_condition(lambda: all(questions(node) > count for node, count in before.items()), 20, "every server was asked")
        return await_condition(self.stable_forecast, 20, "former synchronous standbys no longer block a failover")

    def stable_forecast(self) -> dict:
        """A promoted or lost standby blocks a failover only until pgbalancer has seen its WAL on a connected synchronous standby."""
        told = forecast(self.balancer)
        blockers = (told["obstacle"] or "").partition("confirmed only by ")[2].partition(";")[0]
        if self.commits_go_on():
            assert not any(f"node {node} " in blockers for node in (self.primary, *self.down())), told["obstacle"]
        return told

    # What must hold

    def check(self) -> None:
        await_condition(self.is_settled, 60, "the cluster has settled", 0.05)
        # The standbys of a restarted primary may be just about to connect.
        await_condition(lambda: self.commits_go_on() or "commits wait" in self.health()["reason"], 20, "health says that commits wait")
        if self.commits_go_on():
            self.clients.await_more(self.clients.commits, "clients write")
        self.clients.await_more(self.clients.reads, "clients read")
        commits, reads = list(self.clients.commits), list(self.clients.reads)
        primary = self.servers[self.primary]
        # A commit that waits for a standby is not yet visible on the primary, but it is on other standbys.
        there = self.clients.unanswered.copy() | {number for (number,) in primary.query("SELECT id FROM log")}
        assert {commit.port for commit in commits if commit.began > self.primary_since} <= {primary.port}, "writes went elsewhere"
        assert {number for began, number in reads if began > self.primary_since or number < 0} <= there, "a dead branch was read"
        assert not {commit.id for commit in commits} - there - self.may_be_lost, "acknowledged commits are missing"

    # Steps

    def lose_standby(self) -> None:
        end(self.servers[self.pick([node for node in NODES if node != self.primary and node not in self.down()])])

    def lose_primary(self, together=None) -> None:
        """`together()` is another fault at the same moment."""
        told = None if together else self.fresh_forecast()
        old = self.servers[self.primary]
        synchronous = old.scalar("SHOW synchronous_standby_names") != ""
        failovers, refusals = len(outcomes(self.balancer, "failover")), self.balancer.log_text().count("no failover:")
        if together:
            together()
        end(old)

        def outcome():
            refused = self.balancer.log_text().count("no failover:") > refusals
            return outcomes(self.balancer, "failover")[failovers:] or refused and ["failed: it has not begun"]

        ended = await_condition(outcome, 60, "the failover has ended")[0]
        print(f"  {ended}")
        if told is not None:
            assert ended.startswith("succeeded") == (told["successor"] is not None), told
        if not ended.startswith("succeeded"):
            for node in self.choose.sample(self.down(), len(self.down())):
                print(f"  node {node} returns")
                self.servers[node].start()
        self.take_new_primary()
        # Under asynchronous replication a failover may lose any commit.
        self.may_be_lost |= {commit.id for commit in list(self.clients.commits)
                             if commit.began < self.primary_since and not (synchronous and commit.synchronous)}
        if told is not None and told["ready"]:
            await_condition(self.commits_go_on, 20, f"commits go on, as the forecast has promised: {told}")

    def lose_primary_and_standby(self) -> None:
        self.lose_primary(self.lose_standby)

    def lose_primary_and_successor(self) -> None:
        """The successor fails as soon as the last standby follows it, often before the next replication check."""
        self.fresh_forecast()
        end(self.servers[self.primary])
        ended = await_condition(lambda: outcomes(self.balancer, "failover"), 60, "the first failover has ended", 0.01)[0]
        assert ended.startswith("succeeded"), ended
        self.primary = self.health()["primary_node"]
        await_condition(self.followers, 20, "the last standby follows the successor", 0.01)
        self.lose_primary(together=lambda: None)  # does not wait for a forecast
        ended = outcomes(self.balancer, "failover")[1]
        assert ended.startswith("succeeded") or "may lack commits" in ended, ended

    def lose_primary_and_restore_standby(self) -> None:
        """The standby returns without commits that it has confirmed, and that the other standby may lack."""
        node = self.pick(self.followers())
        server = self.servers[node]
        end(server)
        server.back_up()
        server.start()
        await_condition(lambda: node in self.followers(), 20, "the standby follows again")
        others = [self.servers[other] for other in self.members() if other not in (node, self.primary)]
        for other in others:
            end(other)
        self.check()
        # pgbalancer can recognize the restore only if it has seen the standby with more WAL than the backup has.
        position = self.servers[self.primary].scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
        state = self.balancer.directory / "pgbalancer.state"
        await_condition(lambda: json.loads(state.read_text())["history"]["record_lsn"] >= position, 30, "the replay is known")
        self.fresh_forecast()

        def restore():
            end(server)
            end(self.servers[self.primary])
            server.restore_backup()
            for returning in server, *others:
                returning.start()

        self.lose_primary(restore)

    def begin_cascade(self) -> None:
        node, source = self.choose.sample(self.followers(), 2)
        print(f"  node {node} streams from node {source}")
        self.servers[node].query("ALTER SYSTEM SET primary_slot_name = ''")
        cascade(self.cluster, node, source)
        await_condition(lambda: node not in self.followers(), 20, "the primary has lost the standby")

    def take_new_primary(self) -> None:
        def known():
            self.primary = self.health()["primary_node"]
            assert self.primary is not None and role_of(self.servers[self.primary]) == "primary"
            return self.is_settled() and self.health()["primary_node"] == self.primary

        await_condition(known, 60, "the cluster has settled around a primary", 0.05)
        self.primary_since = time.monotonic()

    def bring_back(self) -> None:
        """An old primary goes on with its own branch, and any standby that still looks for it receives that."""
        server = self.servers[self.pick(self.down())]
        server.start()
        if role_of(server) == "primary":
            server.query(f"SET synchronous_commit = local; INSERT INTO log VALUES ({next(self.dead_ids)}, 'infinity')")

    def switch_over(self) -> None:
        successor = self.pick(self.followers())
        operation = self.operate(f"/api/v1/nodes/{successor}/promote")
        if operation["status"] != "succeeded":
            assert "commits would wait" in operation["message"], operation
            return
        self.take_new_primary()
        assert self.primary == successor
        await_condition(self.commits_go_on, 20, "commits go on after a switchover")

    def recover(self) -> None:
        node = self.pick([node for node in NODES if node not in self.members()])
        operation = self.operate(f"/api/v1/nodes/{node}/recovery?keep_commits=false")
        assert operation["status"] == "succeeded", operation
        await_condition(lambda: node in self.followers(), 20, "the recovered server follows")

    def operate(self, path: str) -> dict:
        def begun():
            answer = self.rest.post(path)
            assert answer.status < 300, answer.text  # a standby may just be told whom to follow
            return answer.json["operation_id"]

        def ended():
            operation = self.rest.get(f"/api/v1/operations/{number}").json
            return operation["status"] != "running" and operation

        number = await_condition(begun, 30, "the operation begins")
        operation = await_condition(ended, 120, "the operation has ended", 0.05)
        print(f"  {operation['status']}: {operation['message']}")
        return operation

    def pick(self, nodes: list[int]) -> int:
        node = self.choose.choice(nodes)
        print(f"  node {node}")
        return node

    def step(self) -> None:
        followers, down = self.followers(), self.down()
        steps = [self.lose_primary] * (3 if followers else 1)
        steps += [self.lose_standby, self.lose_primary_and_standby] if len(down) < 2 else []
        steps += [self.begin_cascade, self.begin_cascade, self.lose_primary_and_restore_standby] if len(followers) == 2 else []
        steps += [self.bring_back] * 5 * len(down)
        steps += [self.switch_over] * 3 if followers and self.commits_go_on() else []
        steps += [self.recover] * 3 if len(self.members()) < 3 else []
        step = self.choose.choice(steps)
        print(f"{step.__name__}: primary {self.primary}, {followers=}, {down=}")
        step()


def play(session_directory, seed: int, steps=(Play.step,) * STEPS) -> None:
    choose = random.Random(seed)
    cluster, settings = make_cluster(session_directory, choose)
    balancer = PgBalancer(session_directory, cluster, **settings)
    game = Play(cluster, balancer, choose)
    try:
        game.check()
        for step in steps:
            step(game)
            game.check()
    except Exception:
        print(balancer.log_text())
        raise
    finally:
        game.clients.stop()
        balancer.stop()
        cluster.stop()


@pytest.mark.parametrize("seed", [1, 2])
def test_random_losses_and_operations(session_directory, seed):
    play(session_directory, seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(300), ids="seed{}_".format)
def test_random_losses_and_operations_long(session_directory, seed):
    play(session_directory, seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20), ids="seed{}_".format)
def test_the_new_primary_fails_right_after_its_promotion(session_directory, seed):
    play(session_directory, seed, [Play.lose_primary_and_successor])
