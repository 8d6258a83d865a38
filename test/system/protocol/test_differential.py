"""Random conversations have the same outcome with PostgreSQL and with pgbalancer before a primary and standbys that lag.

DIFFERENTIAL_SEED and DIFFERENTIAL_STATEMENTS in the environment take the place of the seed and the number here.
"""

import contextlib
import os
import random

import pytest

from support.backend import Message
from support.balancer import PgBalancer
from support.differential.differences import is_equivalent
from support.differential.documented import has_only_more, is_chained_to_failed_reader, is_of_finished_portal
from support.differential.fuzzing import Differential
from support.differential.steps import Conversation, Event, Part, Step
from support.moving_cluster import ADMIN, MovingCluster, data_directories, installed
from support.postgres import PostgresCluster
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

# The primary serves reads only where it must. `global`: conversations in which sessions read what others wrote.
_COMMON = {"sr_check_period": "20ms", "backend_weight0": 0, "statement_level_load_balance": "on"}
CONFIGURATIONS = {
    "session": {"num_init_children": 1},
    "global": {"num_init_children": 2, "read_your_writes": "global"},
}


@pytest.fixture(scope="module")
def trio(session_directory):
    """A primary and two standbys. Whoever waits for a lock fails soon: no other session could release it meanwhile."""
    cluster = PostgresCluster(session_directory, standbys=2, autovacuum="off", lock_timeout="50ms")
    yield cluster
    cluster.stop()


@pytest.fixture
def differential(trio, session_directory):
    with contextlib.ExitStack() as stack:

        def make(name):
            through = stack.enter_context(trio.database(f"through_{name}"))
            direct = stack.enter_context(trio.database(f"direct_{name}"))
            balancer = PgBalancer(session_directory, trio, **_COMMON | CONFIGURATIONS[name])
            stack.callback(balancer.stop)
            made = Differential(trio, direct, (balancer, through), shared=name == "global")
            stack.callback(made.close)
            return made

        yield make


@pytest.fixture
def with_operations(session_directory, stack):
    """Each conversation has a switchover and an upgrade."""
    cluster = MovingCluster(session_directory, autovacuum="off", lock_timeout="50ms")
    stack.callback(cluster.stop)
    for dbname in "direct", "through":
        cluster.primary.query(f"CREATE DATABASE {dbname} OWNER app")
    means = ADMIN | data_directories(cluster) | {"demote_command": installed("demote_command")}
    balancer = PgBalancer(session_directory, cluster, **_COMMON | means | {"num_init_children": 2})
    stack.callback(balancer.stop)
    made = Differential(cluster, "direct", (balancer, "through"), shared=True, operations=("switchover", "upgrade"))
    return stack.enter_context(contextlib.closing(made))


def _fuzz(made: Differential, statements: int, shrink_seconds: float, seed: str, most: int = 1, character=None) -> None:
    statements = int(os.environ.get("DIFFERENTIAL_STATEMENTS", statements))
    seed = os.environ.get("DIFFERENTIAL_SEED", seed)
    try:
        made.run(seed, statements, shrink_seconds, most, character)
    finally:
        print(f"seed {seed}: {made.statements} statements, {made.standbys.reads()} reads on standbys, {made.left_out} steps left out")
    assert character or made.standbys.reads() > statements / 20, "standbys took part"


def test_an_early_currval_error_excuses_only_its_own_batch():
    bound, ready = Message(b"2", b""), Message(b"Z", b"I")
    undefined, other = (Message(b"E", b"SERROR\0C%s\0Mtext\0\0" % sqlstate) for sqlstate in (b"55000", b"22012"))
    early, late = [undefined, ready], [bound, undefined, ready]
    assert is_equivalent([*early, other, ready], [*late, other, ready])
    assert not is_equivalent([*early, bound, ready], [*late, other, ready])
    assert not is_equivalent(early, [*late, ready])
    assert not is_equivalent(early, [bound, ready])
    assert not is_equivalent([other, ready], [bound, other, ready])


def test_a_parameter_status_may_come_early_only_before_ddl():
    done, dropped, inserted = (Message(b"C", tag) for tag in (b"SET\0", b"DROP VIEW\0", b"INSERT 0 1\0"))
    bound, ready, idle = Message(b"2", b""), Message(b"Z", b"T"), Message(b"Z", b"I")
    tokyo, utc = (Message(b"S", b"TimeZone\0%s\0" % value) for value in (b"Asia/Tokyo", b"UTC"))
    other = Message(b"S", b"application_name\0other\0")
    expected = [done, bound, dropped, tokyo, ready]
    assert is_equivalent([done, tokyo, bound, dropped, ready], expected)
    assert is_equivalent([done, tokyo, bound, dropped, done, utc, idle], [done, bound, dropped, done, idle])
    assert not is_equivalent([done, tokyo, bound, inserted, ready], [done, bound, inserted, tokyo, ready])
    assert not is_equivalent([done, utc, bound, dropped, ready], expected)
    assert not is_equivalent([done, tokyo, bound, dropped, utc, ready], expected)
    assert not is_equivalent([done, tokyo, bound, dropped, other, ready], expected)
    assert not is_equivalent([done, other, tokyo, bound, dropped, ready], expected)
    assert not is_equivalent([done, tokyo, bound, tokyo, dropped, ready], expected)
    assert not is_equivalent([done, tokyo, bound, ready], expected)
    assert not is_equivalent([tokyo, done, bound, dropped, ready], expected)


def test_only_the_named_locks_of_one_transaction_are_excused():
    assert has_only_more([["x"]], [], {"x"})
    assert has_only_more([["a", "x"], ["b"]], [["a"], ["b"]], {"x"})
    assert not has_only_more([], [["x"]], {"x"})
    assert not has_only_more([["a", "x"]], [], {"x"})
    assert not has_only_more([["x"]], [["a"]], {"x"})
    assert not has_only_more([["a", "x"], ["b", "x"]], [["a"], ["b"]], {"x"})


@pytest.mark.parametrize(
    "script, statuses, is_excused",
    [
        ("BEGIN READ ONLY; RELEASE never; ROLLBACK AND CHAIN; DELETE", "TETT", True),
        ("BEGIN; RELEASE never; ROLLBACK AND CHAIN; DELETE", "TETT", False),
        ("BEGIN READ ONLY; SELECT; ROLLBACK AND CHAIN; DELETE", "TTTT", False),
        ("BEGIN READ ONLY; RELEASE never; ROLLBACK; BEGIN; DELETE", "TEITT", False),
        ("BEGIN READ ONLY; RELEASE never; ROLLBACK AND CHAIN; COMMIT; DELETE", "TETII", False),
    ],
)
def test_only_a_chain_from_a_failed_read_only_block_may_refuse_a_write(script, statuses, is_excused):
    steps = {number: _query("a", sql) for number, sql in enumerate(script.split("; "))}
    assert is_chained_to_failed_reader(steps, [[Message(b"Z", status.encode())] for status in statuses]) == is_excused


def test_only_a_finished_read_may_lose_its_portal():
    read, written = (Message(b"C", tag) for tag in (b"SELECT 0\0", b"UPDATE 1\0"))
    bound, suspended, row, ready = Message(b"2", b""), Message(b"s", b""), Message(b"D", b"\0\0"), Message(b"Z", b"T")
    missing = Message(b"E", b"SERROR\0C34000\0Mtext\0\0")
    assert is_of_finished_portal([read, ready], [missing], [read])
    assert not is_of_finished_portal([read, ready], [missing], [row])
    assert not is_of_finished_portal([], [read, missing], [read, read])
    for last in written, bound, suspended:
        assert not is_of_finished_portal([read, ready, last, ready], [missing], [read])


def _query(who: str, sql: str) -> Step:
    return Step(who, (Part("query", (sql,)),))


def _batch(who: str, *statements: str) -> Step:
    parts = [part for sql in statements for part in (Part("parse", ("", sql)), Part("bind"), Part("execute"))]
    return Step(who, (*parts, Part("sync")))


RARE_CONVERSATIONS = {
    "read of a locked table": (Event("rest"), _query("b", "BEGIN"), _query("b", "LOCK b_items"), _query("a", "TABLE b_items")),
    "setting and DDL in one batch": (
        _query("a", "BEGIN"),
        _query("a", "INSERT INTO a_serials (n) VALUES (1)"),
        _batch("a", "SET TimeZone = 'Asia/Tokyo'", "DROP VIEW missing"),
    ),
}


@pytest.mark.parametrize("name", RARE_CONVERSATIONS)
def test_same_outcome_of_a_rare_conversation(differential, name):
    assert differential("global").compare(Conversation(RARE_CONVERSATIONS[name], {})) is None


def test_the_steps_with_documented_differences_are_left_out(differential):
    def step(*parts):
        return Step("a", (*(Part(function, tuple(arguments)) for function, *arguments in parts), Part("sync")))

    read = step(("parse", "", "SELECT 1"), ("bind", "w", ""), ("execute", "w", 2))
    uses = [step(("execute", "w", 2)), step(("describe_portal", "w")), read]
    portal = (_query("a", "BEGIN"), read, *uses)
    explain = (_query("a", "BEGIN"), _query("a", "EXPLAIN (COSTS OFF) DELETE FROM a_serials"))
    listing = _query("a", "SELECT name FROM pg_prepared_statements")
    prepared = (step(("parse", "p1", "DELETE FROM a_view")), _query("a", "BEGIN"), listing)
    described = (_query("a", "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY"), step(("describe_statement", "p1")))
    # Session b takes the statement off the only server connection in use.
    elsewhere = (step(("parse", "p1", "SELECT nextval('a_sequence')")), _query("b", "DO $$ BEGIN END $$; DEALLOCATE ALL"))
    snapshot = (*elsewhere, *described, _query("a", "SET TRANSACTION READ WRITE"))
    chain = ("BEGIN READ ONLY", "RELEASE never", "ROLLBACK AND CHAIN", "SHOW transaction_read_only", "DELETE FROM a_view")
    made = differential("session")
    for steps, documented in (snapshot, 1), (prepared, 1), (portal, 3), (explain, 1), (tuple(_query("a", sql) for sql in chain), 2):

        def is_left_out():
            made.left_out = 0
            assert made.compare(Conversation(steps, {})) is None
            return made.left_out == documented

        await_condition(is_left_out, 30, "the difference shows")


@pytest.mark.parametrize("configuration", CONFIGURATIONS)
@pytest.mark.timeout(180)
def test_same_outcome(differential, configuration):
    _fuzz(differential(configuration), 300, 60, "1")


@pytest.mark.timeout(180)
def test_same_outcome_with_custom_settings_and_pins(differential):
    _fuzz(differential("session"), 1500, 60, "1", character={"sequence": 20, "custom": 200})


@pytest.mark.long
@pytest.mark.parametrize("configuration", CONFIGURATIONS)
@pytest.mark.timeout(7200)
def test_same_outcome_long(differential, configuration):
    _fuzz(differential(configuration), 110_000, 60, str(random.randrange(1 << 32)), most=10)


@pytest.mark.timeout(300)
def test_same_outcome_across_switchovers_and_upgrades(with_operations):
    _fuzz(with_operations, 450, 60, "1")
    assert set(with_operations.operations.done) == {"switchover", "upgrade"}


@pytest.mark.long
@pytest.mark.timeout(7200)
def test_same_outcome_across_switchovers_and_upgrades_long(with_operations):
    _fuzz(with_operations, 15_000, 60, str(random.randrange(1 << 32)), most=10)
    assert set(with_operations.operations.done) == {"switchover", "upgrade"}
