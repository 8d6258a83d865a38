"""A statement of any size takes little of its worker's memory and time, and has the results that it has directly."""

import threading

import pytest

from support import frontend as fe
from support import processes
from support.backend import sqlstates
from support.comparison import query, say
from support.paths import is_sanitized

pytestmark = pytest.mark.pooler_only

MB = 1_000_000


def filled(begin, part, end, size):
    """Repeats `part`, with a running number for each #, until the text has `size` bytes."""
    count = size // len(part.replace("#", "123456"))
    return begin + "".join(part.replace("#", str(100_000 + number % 900_000)) for number in range(count)) + end


SHAPES = {
    "case": ("UPDATE t SET a = CASE ", "WHEN (t.id = #) THEN 'name #' ", "END WHERE false"),
    "rows": ("INSERT INTO t VALUES (0, '')", ",(#,'a')", " ON CONFLICT DO NOTHING"),
    "sequence": ("INSERT INTO t VALUES (0, '')", ", (nextval('s'), '#')", ""),
    "list": ("SELECT f(a) FROM t WHERE id IN (0", ",1", ")"),
    "literal": ("SELECT f('", "offset # created, set value ", "')"),
    "quotes": ("SELECT f('", "''", "')"),
    "signs": ("SELECT 1", "+-", "1"),
    "comment": ("SELECT 1 /*", " set #", "*/"),
    "table as": ("CREATE TABLE u AS VALUES (0)", ",(#)", ""),
    "updates": ("", "UPDATE t SET a = '' WHERE id = #;", ""),
    "ddl": ("", "ALTER TABLE t# ALTER a SET NOT NULL;", ""),
    "block": ("DO $$ BEGIN ", "PERFORM set_config('a.b', f(a#), true);", " END $$"),
}


def refused(protocol, sql):
    """The worker analyzes this request like any other, but the server stops at the invalid character."""
    sql = sql.encode() + b" -- \xff"
    return fe.query(sql) if protocol == "simple" else fe.parse("long", sql) + fe.bind("", "long") + fe.execute() + fe.sync()


@pytest.fixture
def balancer(make_balancer, cluster, dbname):
    schema = """CREATE TABLE t (id int, a text); CREATE SEQUENCE s;
                CREATE FUNCTION f(q text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE q; RETURN 1; END $$"""
    cluster.primary.query(schema, dbname=dbname, user="app")
    return make_balancer(num_init_children=1, max_pool=2)


@pytest.mark.parametrize("shape, protocol, size", [("case", "extended", 14 * MB), ("updates", "simple", MB), ("table as", "simple", MB)])
def test_analysis_needs_little_memory(balancer, raw, shape, protocol, size):
    client = raw(balancer, timeout=100)
    [worker] = balancer.worker_pids()
    processes.reset_peak_memory(worker)
    before = processes.peak_memory_bytes(worker)
    assert sqlstates(client.ask(refused(protocol, filled(*SHAPES[shape], size)))) == ["22021"]
    assert is_sanitized() or processes.peak_memory_bytes(worker) - before < 3 * size + 12 * MB


def test_long_statements_are_not_kept(balancer, raw):
    client = raw(balancer)
    [worker] = balancer.worker_pids()
    before = processes.user_memory_bytes(worker)
    for number in range(40):
        assert sqlstates(client.ask(fe.extended(f"SELECT {number}, length('{'x' * MB}')") + fe.sync())) == []
    assert is_sanitized() or processes.user_memory_bytes(worker) - before < 15 * MB


# Only the beginning of a text with this is read.
UNREAD = filled("(SELECT count(*) FROM (SELECT 0", f", 1 AS {'a' * 50}#", ") v)", 80_000)
REPEATED = filled("(SELECT count(*) FROM (VALUES (0)", ", (length('#'))", ") v)", 80_000)


@pytest.mark.parametrize("bulk", [UNREAD, REPEATED], ids=["unread", "repeated"])
def test_a_long_statement_leaves_its_state_to_its_session(single_server_balancer, same, bulk):
    """No session is pinned, or the other would wait for the only connection."""
    same(
        single_server_balancer,
        query("CREATE SEQUENCE s", "a"),
        query(f"SELECT {bulk}; SET long.one = 'a'; SET work_mem = '7MB'", "a"),
        say(fe.parse("long", f"SELECT {bulk}, set_config('long.two', $1, false), nextval('s')"), fe.sync()),
        query("SELECT nextval('s'), current_setting('work_mem'), coalesce(current_setting('long.one', true), '')", "b"),
        say(fe.bind("", "long", [b"two"]), fe.execute(), fe.sync()),
        query("SELECT nextval('s'), coalesce(current_setting('long.two', true), '')", "b"),
        query(f"SELECT {bulk}, currval('s'), current_setting('long.one'), current_setting('long.two')", "a"),
        query("SHOW work_mem", "a"),
    )


def test_currval_in_a_statement_that_is_too_long_to_rewrite(single_server_balancer, same):
    same(
        single_server_balancer,
        query("CREATE SEQUENCE s", "a"),
        query("SELECT nextval('s')", "a"),
        query("SELECT nextval('s')", "b"),
        query(f"SELECT currval('s'), lastval(), length('{'x' * 300_000}')", "a"),
    )


@pytest.mark.parametrize("call", ["setseed(0.5)", "seed()"])
def test_an_unread_statement_pins_for_state_that_no_probe_finds(module_balancer, same, call):
    same(
        module_balancer(num_init_children=1, max_pool=2),
        query("CREATE FUNCTION seed() RETURNS void LANGUAGE sql AS 'SELECT setseed(0.5)'" if call == "seed()" else "SELECT", "b"),
        query(f"SELECT {UNREAD}, {call}", "a"),
        query("SELECT random() < 2", "b"),
        query("SELECT random()", "a"),
    )


def test_an_unread_statement_resets_to_the_startup_value(balancer, raw):
    client = raw(balancer, options="-c work_mem=9MB")
    client.rows("SET work_mem = '7MB'")
    assert client.rows(f"SELECT {UNREAD}; RESET work_mem; SHOW work_mem")[-1] == [b"9MB"]


def longest_wait(balancer, reader, send):
    """The most CPU time that the worker spends between a read and its answer, while `send` runs."""
    [worker] = balancer.worker_pids()
    job, waits = threading.Thread(target=send), [0.0]
    job.start()
    while job.is_alive():
        before = processes.cpu_seconds(worker)
        reader.rows("SELECT 1")
        waits.append(processes.cpu_seconds(worker) - before)
    return max(waits)


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.timeout(600)
@pytest.mark.parametrize("shape", [*SHAPES, "value"])
def test_other_clients_wait_at_most_50_ms(balancer, raw, shape):
    """Of the worker's CPU time, in an optimized build. The better of two runs counts."""
    reader, waits = raw(balancer, timeout=100), {}
    for protocol, size in ("simple", 65_000), ("simple", 4 * MB), ("simple", 8 * MB), ("extended", 16 * MB):
        if shape == "value":
            message = fe.extended("SELECT set_config('a.b', $1, true), f($1)", [b"a create " * (size // 9) + b"\xff"]) + fe.sync()
        else:
            message = refused(protocol, filled(*SHAPES[shape], size))

        def run_once():
            client = raw(balancer, timeout=100)
            wait = longest_wait(balancer, reader, lambda: client.ask(message))
            client.close()
            return wait

        waits[size] = round(1000 * min(run_once(), run_once()))
    print(f"{shape}: milliseconds by size: {waits}")
    assert max(waits.values()) <= 50
