"""read_your_writes = table: whichever way a session changes a table, every other session reads the change.

Each case pauses the standby's replay, changes something through one worker and reads it through the other. The read must
equal the primary's answer, and the standby's own answer must differ. Where the changed tables can be told, the route's reason
names the table, and a table at rest is still read from the standby.
"""

import contextlib
import dataclasses
import functools
import math
import re

import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.freshness import (
    HELD, NO_FACTS, SETTINGS, Read, Sessions, answer_in, await_lock_wait, await_release, await_standby, catch_up, pause_replay, read,
)  # fmt: skip
from support.paths import postgres_major
from support.raw_client import connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

AT_REST = "SELECT n FROM resting"
UNTOLD_READ = "untold read"  # the read may use any table
UNTOLD = "untold change"  # the change may count for the whole database


@dataclasses.dataclass
class Case:
    """In all texts, @ stands for a prefix of the case's own. The tables @a, @b and @c are made if the case names them.

    The standby catches up before each step of `change`, but not after the last.
    """

    name: str
    change: object  # a step or a list of steps: SQL for the writer, or a function that takes the Scene
    read: str = "TABLE @a"
    held_by: str = "@a"  # the table that the reason names, UNTOLD_READ or UNTOLD
    setup: str = ""
    spared: str = AT_REST  # a read that stays on the standby, unless the change is UNTOLD
    database: str = "plain"
    writer: dict = dataclasses.field(default_factory=dict)  # startup parameters
    since: int = 13  # PostgreSQL's major version
    before: int | None = None
    long: bool = False

    def expand(self, text):
        return text.replace("@", f"c{CASES.index(self)}_")

    def schema(self):
        named = sorted(set(re.findall(r"@[abc]\b", repr((self.change, self.read, self.setup, self.spared, self.held_by)))))
        return self.expand("".join(table(name) for name in named) + self.setup)


# Definitions


def table(name):
    return f"CREATE TABLE {name} (n int PRIMARY KEY); INSERT INTO {name} VALUES (1);"


def view(name, query):
    return f"CREATE OR REPLACE VIEW {name} AS {query};"


def stable(name, query, arguments=""):
    return f"CREATE OR REPLACE FUNCTION {name}({arguments}) RETURNS bigint STABLE LANGUAGE sql AS $f$ {query} $f$;"


def plpgsql(name, body, arguments="", volatility=""):
    head = f"CREATE OR REPLACE FUNCTION {name}({arguments}) RETURNS bigint {volatility} LANGUAGE plpgsql"
    return f"{head} AS $f$ BEGIN {body}; RETURN 2; END $f$;"


def procedure(name, body):
    return f"CREATE PROCEDURE {name}() LANGUAGE plpgsql AS $f$ BEGIN {body}; END $f$;"


def trigger_function(name, body):
    return f"CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $f$ BEGIN {body}; RETURN NEW; END $f$;"


def trigger(on, body, when="AFTER INSERT", each="FOR EACH ROW", kind=""):
    return trigger_function(f"{on}_fires", body) + f"CREATE {kind} TRIGGER fires {when} ON {on} {each} EXECUTE FUNCTION {on}_fires();"


def references(child, parent, action):
    return f"ALTER TABLE {child} ADD FOREIGN KEY (n) REFERENCES {parent} {action};"


def policy(on, rule):
    return f"ALTER TABLE {on} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON {on} {rule};"


def do(body):
    return f"DO $$ BEGIN {body}; END $$"


def as_superuser(sql):
    return f"RESET ROLE; {sql}; SET ROLE app;"


WRITE_A = "UPDATE @a SET n = n + 1"
WRITE_B = "INSERT INTO @b VALUES (2)"
SUM_A = "SELECT sum(n) FROM @a"
WRITER = plpgsql("@w", WRITE_A)
READER = stable("@r", SUM_A)
DEFERRED = {"kind": "CONSTRAINT", "each": "INITIALLY DEFERRED FOR EACH ROW"}
ATTACH_TRIGGER = "CREATE TRIGGER fires AFTER INSERT ON @b FOR EACH ROW EXECUTE FUNCTION @t()"
PARTITIONS = """
    CREATE TABLE @p (n int PRIMARY KEY) PARTITION BY RANGE (n);
    CREATE TABLE @low PARTITION OF @p FOR VALUES FROM (0) TO (10);
    CREATE TABLE @high PARTITION OF @p FOR VALUES FROM (10) TO (30) PARTITION BY RANGE (n);
    CREATE TABLE @leaf PARTITION OF @high FOR VALUES FROM (10) TO (20);
    INSERT INTO @p VALUES (1);"""
CHILD = "CREATE TABLE @child () INHERITS (@a); INSERT INTO @child VALUES (5);"
MANY = [f"@m{number}" for number in range(70)]
LONG_NAME = "@" + "x" * 70
TOO_LONG = " /* " + "x" * 4_300_000 + " */"
SUPERUSER_ELSEWHERE = {"dbname": "elsewhere", "user": "postgres"}


# Steps. Unless they say otherwise, the writer takes them.


@dataclasses.dataclass
class Step:
    """Shows its texts in repr(), where Case.schema() looks for tables."""

    action: object
    texts: tuple

    def __call__(self, scene):
        self.action(scene, *map(scene.case.expand, self.texts))


def step(action):
    return lambda *texts: Step(action, texts)


def succeeded(messages):
    assert not [m for m in messages if m.kind == b"E"], messages


@step
def query(scene, sql):
    scene.writer.rows(sql)


@step
def batch(scene, *statements):
    succeeded(scene.writer.ask(*map(fe.extended, statements), fe.sync()))


@step
def with_value(scene, sql, value):
    succeeded(scene.writer.ask(fe.extended(sql, [value.encode()]), fe.sync()))


@step
def pipeline(scene, *statements):
    scene.writer.send(*(fe.extended(sql) + fe.sync() for sql in statements))
    for _ in statements:
        succeeded(scene.writer.receive_ready())


@step
def queries_at_once(scene, *statements):
    scene.writer.send(*map(fe.query, statements))
    for _ in statements:
        succeeded(scene.writer.receive_ready())


@step
def without_sync(scene, *statements):
    scene.writer.send(*map(fe.extended, statements), fe.flush())
    for _ in statements:
        succeeded(scene.writer.receive_until(b"C", b"E"))


@step
def parse(scene, sql):
    succeeded(scene.writer.ask(fe.parse("named", sql), fe.sync()))


@step
def send(scene, kinds):
    """Messages for the statement `named`, by their initials: Bind, Execute, Sync."""
    messages = {"B": fe.bind("portal", "named"), "E": fe.execute("portal"), "S": fe.sync()}
    succeeded(scene.writer.ask(*(messages[kind] for kind in kinds)))


@step
def copy(scene, sql, protocol="simple"):
    scene.writer.send(fe.query(sql) if protocol == "simple" else fe.extended(sql) + fe.sync())
    succeeded(scene.writer.receive_until(b"G", b"E"))
    succeeded(scene.writer.ask(fe.copy_data(b"12\n"), fe.copy_done(), b"" if protocol == "simple" else fe.sync()))


@step
def function_call(scene, name):
    succeeded(scene.writer.ask(fe.function_call(int(scene.primary.value(f"SELECT '{name}'::regproc::oid")), [])))


@step
def failing(scene, sql):
    assert answer_in(scene.writer.query(sql))[-1] == "22012"


@step
def in_latin1(scene, sql):
    succeeded(scene.writer.ask(fe.query(sql.encode("latin1"))))


@step
def by_another(scene, sql):
    """A third session, on the reader's worker."""
    scene.other.rows(sql)


@step
def defining(scene, sql):
    """Returns when the catalog facts of the writer's database show the DDL."""
    scene.writer.rows(sql)
    scene.read_catalog(scene.writer)


@step
def directly(scene, sql):
    scene.primary.rows(sql)


@step
def behind_the_lock_of(scene, ddl, sql):
    """The writer's statement is sent before another session commits its DDL, and runs after that."""
    scene.other.rows(f"BEGIN; {ddl}")
    scene.writer.send(fe.query(sql))
    await_lock_wait(scene.cluster.primary)
    scene.other.rows("COMMIT")
    succeeded(scene.writer.receive_ready())


@step
def right_after(scene, first, second):
    """The standby replays only the first statement. The second usually runs before the catalog has been read again."""
    scene.read_catalog(scene.reader)  # the next catalog query must now wait
    scene.writer.rows(first)
    catch_up(*scene.cluster.servers, scene.reader)
    pause_replay(scene.cluster.standbys[0])
    scene.writer.rows(second)
    scene.read_catalog(scene.reader)


STATEMENTS = [
    Case("insert", "INSERT INTO @a VALUES (2)"),
    Case("update", WRITE_A),
    Case("delete", "DELETE FROM @a"),
    Case("upsert", "INSERT INTO @a VALUES (1) ON CONFLICT (n) DO UPDATE SET n = 2"),
    Case("merge", "MERGE INTO @a x USING @b y ON x.n = y.n WHEN MATCHED THEN DELETE", spared="TABLE @b", since=15),
    Case("copy", copy("COPY @a FROM STDIN")),
    Case("copy in a batch", copy("COPY @a FROM STDIN", "extended")),
    Case("copy of a write", f"COPY ({WRITE_A} RETURNING n) TO STDOUT"),
    Case("truncate", "TRUNCATE @b, @a"),
    Case("truncate cascade", "TRUNCATE @b CASCADE", held_by=UNTOLD, setup=references("@a", "@b", "")),
    Case("with", f"WITH w AS ({WRITE_A} RETURNING n) SELECT * FROM w, @b", spared="TABLE @b"),
    Case("with before a write", f"WITH w AS ({WRITE_A}) {WRITE_B}"),
    Case("with of the table's name", "WITH @a AS (SELECT 2) INSERT INTO @a TABLE @a"),
    Case("explain analyze", f"EXPLAIN ANALYZE {WRITE_A}"),
    Case("insert spares its source", "INSERT INTO @a SELECT n + 1 FROM @b", spared="TABLE @b"),
    Case("update spares its source", "UPDATE @a SET n = (SELECT n + 1 FROM @b) FROM @c", spared="TABLE @b UNION TABLE @c"),
    Case("insert spares the table it references", "INSERT INTO @a VALUES (2)", spared="TABLE @b",
         setup=f"{WRITE_B};" + references("@a", "@b", "ON DELETE CASCADE")),
    Case("large object", "SELECT lo_create(0)", "SELECT count(*) FROM pg_largeobject_metadata", UNTOLD),
    Case("hint and large object", "SELECT lo_put(4711, 0, 'new')", "/*+ pgbalancer: standby */ SELECT lo_get(4711)", UNTOLD,
         "SELECT lo_create(4711)"),
    Case("sequence", "SELECT nextval('@s')", "SELECT last_value FROM pg_sequences WHERE sequencename = '@s'", UNTOLD, "CREATE SEQUENCE @s"),
]  # fmt: skip

PROTOCOL = [
    Case("extended", batch(WRITE_A)),
    Case("batch", batch("TABLE @c", WRITE_B, WRITE_A, "TABLE @c"), spared="TABLE @c"),
    Case("pipeline, first", pipeline(WRITE_A, WRITE_B, "TABLE @c")),
    Case("pipeline, last", pipeline("TABLE @c", WRITE_B, WRITE_A)),
    Case("queries at once", queries_at_once(WRITE_B, WRITE_A, "TABLE @c")),
    Case("several statements", f"TABLE @c; {WRITE_B}; {WRITE_A}; TABLE @c", spared="TABLE @c"),
    Case("named statement", [parse(WRITE_A), send("BES"), send("BES")]),
    Case("portal bound earlier", [parse(WRITE_A), "BEGIN", send("BS"), send("ES"), "COMMIT"]),
    Case("commit without sync", ["BEGIN", WRITE_A, without_sync("COMMIT")]),
    Case("prepare and execute", [f"PREPARE named AS {WRITE_A}", "EXECUTE named"], held_by=UNTOLD),
    Case("prepare and bind", [f"PREPARE named AS {WRITE_A}", send("BES")], held_by=UNTOLD),
    Case("parse and execute", [parse(WRITE_A), "EXECUTE named"], held_by=UNTOLD),
    Case("explain analyze execute", [f"PREPARE named AS {WRITE_A}", "EXPLAIN ANALYZE EXECUTE named"], held_by=UNTOLD),
    Case("function call message", function_call("@w"), held_by=UNTOLD, setup=WRITER),
    Case("pinned session", ["LISTEN news", WRITE_A]),
    Case("another user", WRITE_A, writer={"user": "postgres"}),
    Case("too long", WRITE_A + TOO_LONG, held_by=UNTOLD),
    Case("too long in a batch", batch(WRITE_A + TOO_LONG), held_by=UNTOLD),
    Case("too long, prepared", [parse(WRITE_A + TOO_LONG), send("BES")], held_by=UNTOLD),
    Case("too long a commit", ["BEGIN", WRITE_A, "COMMIT AND CHAIN" + TOO_LONG], held_by=UNTOLD),
    Case("new numbers", "UPDATE @a SET n = 1_000", read="SELECT n + 0x1F FROM @a", spared=AT_REST + " LIMIT 1_000", since=16),
    Case("new functions", "UPDATE @a SET n = error_on_null(2)", spared="SELECT tid_block(ctid), n::oid8 FROM resting", since=19),
    Case("conflict selects", "INSERT INTO @a VALUES (1), (2) ON CONFLICT (n) DO SELECT RETURNING n", since=19),
    Case("repack", f"{WRITE_A}; REPACK @b", since=19),
    Case("ignore nulls", f"{WRITE_A}; SELECT lag(n) IGNORE NULLS OVER () FROM resting", since=19),
    Case("checkpoint options", f"{WRITE_A}; CHECKPOINT (MODE FAST)", writer={"user": "postgres"}, since=19),
    Case("new syntax", "UPDATE @a SET n = (SELECT * FROM (SELECT 2))", since=16),
    Case("new syntax calls a function", "SELECT * FROM (SELECT @w())", setup=WRITER, since=16),
    Case("new syntax with a write", f"WITH w AS ({WRITE_A}) SELECT FROM (SELECT)", since=16),
    Case("new syntax fires a trigger", "INSERT INTO @b SELECT 2 FROM (SELECT)", setup=trigger("@b", WRITE_A), since=16),
    Case("new syntax reads a view that writes", "SELECT * FROM (TABLE @v)", setup=WRITER + view("@v", "SELECT @w(), 1 AS n"),
         since=16),
]  # fmt: skip

TRANSACTIONS = [
    Case("block", ["BEGIN", "TABLE @c", WRITE_A, WRITE_B, "TABLE @c", "COMMIT"], spared="TABLE @c"),
    Case("block of batches", [batch("BEGIN"), batch(WRITE_A), batch("END")]),
    Case("prepared commit", [parse("COMMIT"), "BEGIN", WRITE_A, send("BES")]),
    Case("serializable", ["BEGIN ISOLATION LEVEL SERIALIZABLE", WRITE_A, "COMMIT"]),
    Case("savepoint", ["BEGIN", WRITE_A, "SAVEPOINT s", failing("SELECT 1 / 0"), "ROLLBACK TO s", "COMMIT"]),
    Case("commit and chain", ["BEGIN", WRITE_A, "COMMIT AND CHAIN"]),
    Case("after a chain", ["BEGIN", WRITE_B, "COMMIT AND CHAIN", WRITE_A, "COMMIT"]),
    Case("commit and begin", ["BEGIN", WRITE_A, "COMMIT; BEGIN"]),
    Case("commit, write and begin", ["BEGIN", WRITE_B, f"COMMIT; {WRITE_A}; BEGIN", "COMMIT"]),
    Case("next block in the pipeline", [pipeline(WRITE_B, "BEGIN", WRITE_A), "COMMIT"]),
    Case("commit before an error", failing(f"BEGIN; {WRITE_A}; COMMIT; SELECT 1 / 0")),
    Case("commit before a failed block", ["BEGIN", WRITE_A, failing("COMMIT; BEGIN; SELECT 1 / 0")]),
    Case("asynchronous commit", f"BEGIN; SET LOCAL synchronous_commit = off; {WRITE_A}; COMMIT"),
    *(Case(f"20 tables, number {number}", ["BEGIN", queries_at_once(*(f"DELETE FROM {name}" for name in MANY[:20])), "COMMIT"],
           f"TABLE @m{number}", UNTOLD, "".join(map(table, MANY[:20]))) for number in (0, 19)),
    Case("commit prepared", ["BEGIN", WRITE_A, "PREPARE TRANSACTION '@'", by_another("COMMIT PREPARED '@'")], held_by=UNTOLD),
    Case("cursor", ["BEGIN", "DECLARE c CURSOR FOR SELECT @w()", "FETCH c", "COMMIT"], held_by=UNTOLD, setup=WRITER),
    Case("held cursor", ["BEGIN", "DECLARE c CURSOR WITH HOLD FOR SELECT @w()", "COMMIT"], held_by=UNTOLD, setup=WRITER),
]  # fmt: skip

READS = [
    Case("join", WRITE_A, "SELECT * FROM @b, @a"),
    Case("subquery", WRITE_A, f"SELECT n FROM @b ORDER BY n LIMIT ({SUM_A}) - 1"),
    Case("read with of the table's name", WRITE_A, "WITH @a AS (TABLE @a) TABLE @a"),
    Case("read beside a with of the table's name", WRITE_A, "SELECT * FROM (WITH @a AS (SELECT 1) TABLE @a) x, @a"),
    Case("copy to", WRITE_A, "COPY @a TO STDOUT"),
    Case("hint", WRITE_A, "/*+ pgbalancer: standby */ TABLE @a"),
    Case("hint and volatile function", WRITE_A, "/*+ pgbalancer: standby */ SELECT @r()", UNTOLD, plpgsql("@r", f"RETURN ({SUM_A})")),
    Case("view", WRITE_A, "TABLE @v", setup=view("@v", "TABLE @a")),
    Case("view of a view", WRITE_A, "TABLE @vv", setup=view("@v", "TABLE @a") + view("@vv", "TABLE @b UNION ALL TABLE @v")),
    Case("view of a function", WRITE_A, "TABLE @v", setup=READER + view("@v", "SELECT @r()")),
    Case("view of 70 tables", "DELETE FROM @m69", "SELECT count(*) FROM @v", UNTOLD,
         "".join(map(table, MANY)) + view("@v", " UNION ALL ".join(f"TABLE {name}" for name in MANY))),
    Case("materialized view is spared", WRITE_A, setup="CREATE MATERIALIZED VIEW @mv AS TABLE @a", spared="TABLE @mv"),
    Case("policy", WRITE_A, "TABLE @b", setup=policy("@b", "USING (n IN (TABLE @a))")),
    Case("policy with a function", WRITE_A, "TABLE @v", setup=READER + policy("@b", "USING (n = @r())") + view("@v", "TABLE @b")),
    Case("sql function", WRITE_A, "SELECT @r()", setup=READER),
    Case("plpgsql function", WRITE_A, "SELECT @r()", setup=plpgsql("@r", f"RETURN ({SUM_A})", volatility="STABLE")),
    Case("atomic function", WRITE_A, "SELECT @r()", setup=f"CREATE FUNCTION @r() RETURNS bigint STABLE BEGIN ATOMIC {SUM_A}; END",
         since=14),
    Case("immutable function", WRITE_A, "SELECT @r()", setup=READER.replace("STABLE", "IMMUTABLE")),
    Case("function of a function of a view", WRITE_A, "SELECT * FROM @rr()",
         setup=view("@v", "TABLE @a") + stable("@r", "SELECT sum(n) FROM @v") + stable("@rr", "SELECT @r()")),
    Case("recursive functions", WRITE_A, "SELECT @even(3)",
         setup=plpgsql("@even", "RETURN @odd(i - 1)", "i int", "STABLE")
         + plpgsql("@odd", f"IF i > 0 THEN RETURN @even(i - 1); END IF; RETURN ({SUM_A})", "i int", "STABLE")),
    Case("overloaded function", WRITE_A, "SELECT @r(1)", setup=stable("@r", "SELECT 1::bigint") + stable("@r", SUM_A, "int")),
    Case("function with a builtin name", WRITE_A, "SELECT upper(true)", setup=stable("upper", SUM_A, "bool"), database="overloads"),
    Case("function like a column", WRITE_A, "SELECT x.@r FROM @b x", setup=stable("@r", SUM_A, "@b")),
    Case("default of an argument", WRITE_A, "SELECT @rr()", setup=READER + stable("@rr", "SELECT i", "i bigint DEFAULT @r()")),
    Case("quotes in a body", WRITE_A, "SELECT @r()",
         setup=stable("@r", "SELECT /* it's */ length(E'\\'--' || $q$\"$q$) + sum(n)FROM\"@a\"")),
    Case("operator", WRITE_A, "SELECT 1 <#> 1",
         setup=stable("@r", SUM_A, "int, int") + "CREATE OPERATOR <#> (FUNCTION = @r, LEFTARG = int, RIGHTARG = int)"),
    Case("operator in a body", WRITE_A, "SELECT @rr()", UNTOLD,
         stable("@r", SUM_A, "int, int") + "CREATE OPERATOR <##> (FUNCTION = @r, LEFTARG = int, RIGHTARG = int);"
         + stable("@rr", "SELECT 1<##>1")),
    Case("operator with a builtin name", WRITE_A, "SELECT true + true", UNTOLD,
         stable("@r", SUM_A, "bool, bool") + "CREATE OPERATOR + (FUNCTION = @r, LEFTARG = bool, RIGHTARG = bool)", database="overloads"),
    Case("aggregate", WRITE_A, "SELECT @g(n) FROM @b",
         setup=stable("@r", SUM_A, "bigint, int") + "CREATE AGGREGATE @g(int) (SFUNC = @r, STYPE = bigint)"),
    Case("final function of a window", WRITE_A, "SELECT @g(n) OVER () FROM @b",
         setup=stable("@r", SUM_A, "int") + "CREATE AGGREGATE @g(int) (SFUNC = int4pl, STYPE = int, FINALFUNC = @r)"),
    Case("check of a domain reads", WRITE_A, "SELECT 1::@d", UNTOLD, READER + "CREATE DOMAIN @d int CHECK (VALUE = @r())"),
    Case("cast reads", WRITE_A, "SELECT x::bigint FROM @b x", UNTOLD,
         stable("@r", SUM_A, "@b") + "CREATE CAST (@b AS bigint) WITH FUNCTION @r", database="overloads"),
    Case("compiled function", WRITE_A, "TABLE @v", UNTOLD, as_superuser("CREATE EXTENSION tablefunc")
         + view("@v", "SELECT * FROM crosstab('SELECT 1, 1, n FROM @a') AS t(i int, n int)"), database="overloads"),
    Case("long body", WRITE_A, "SELECT @r()", setup=stable("@r", "SELECT sum(n) FROM".ljust(49_996) + "@a")),
    Case("dynamic read", WRITE_A, "SELECT @r(0)", UNTOLD_READ,
         plpgsql("@r", "EXECUTE 'SELECT sum(n) FROM @' || 'a' INTO i; RETURN i", "i bigint", "STABLE")),
    Case("table_to_xml", WRITE_A, "SELECT table_to_xml('@a', true, true, '')", UNTOLD),
    Case("table_to_xml in a view", WRITE_A, "TABLE @v", UNTOLD, view("@v", "SELECT table_to_xml(('@' || 'a')::regclass, true, true, '')")),
    Case("table_to_xml in a body", WRITE_A, "SELECT @r()", UNTOLD,
         stable("@r", "SELECT hashtext(table_to_xml(('@' || 'a')::regclass, true, true, '')::text)::bigint")),
]  # fmt: skip

FUNCTIONS = [
    Case("cast with dynamic sql", WRITE_A, "SELECT 'x'::@e::bigint", UNTOLD_READ, "CREATE TYPE @e AS ENUM ('x');"
         + plpgsql("@r", "EXECUTE 'SELECT sum(n) FROM @' || 'a' INTO total; RETURN total", "@e", "STABLE").replace(
             "BEGIN", "DECLARE total bigint; BEGIN") + "CREATE CAST (@e AS bigint) WITH FUNCTION @r(@e)"),
    Case("plpgsql function writes", "SELECT @w()", setup=WRITER),
    Case("sql function writes", "SELECT * FROM @w()", setup=f"CREATE FUNCTION @w() RETURNS void LANGUAGE sql AS '{WRITE_A}'"),
    Case("atomic function writes", "SELECT @w()", setup=f"CREATE FUNCTION @w() RETURNS void BEGIN ATOMIC {WRITE_A}; END", since=14),
    Case("function of a function writes", "SELECT @ww()", setup=WRITER + plpgsql("@ww", "PERFORM @w()")),
    Case("stable function calls one that writes", "SELECT @r()", held_by=UNTOLD, setup=WRITER + stable("@r", "SELECT @w()")),
    Case("stable function writes in a block", ["BEGIN", batch("SELECT @r()"), "COMMIT"], held_by=UNTOLD,
         setup=WRITER + stable("@r", "SELECT @w()")),
    Case("hinted function writes", "/*+ pgbalancer: standby */ SELECT @w()", held_by=UNTOLD, setup=WRITER),
    Case("function in a write", "INSERT INTO @b VALUES (@w())", setup=WRITER),
    Case("view writes", "TABLE @v", setup=WRITER + view("@v", "SELECT @w()")),
    Case("view in a write writes", "INSERT INTO @b TABLE @v", setup=WRITER + view("@v", "SELECT @w()")),
    Case("policy writes", "TABLE @b", setup=WRITER + policy("@b", "USING (@w() > 0)")),
    Case("operator writes", "SELECT 1 <###> 1",
         setup=plpgsql("@w", WRITE_A, "int, int") + "CREATE OPERATOR <###> (FUNCTION = @w, LEFTARG = int, RIGHTARG = int)"),
    Case("aggregate writes", "SELECT @g(n) FROM @b", held_by=UNTOLD,
         setup=plpgsql("@w", WRITE_A, "bigint, int") + "CREATE AGGREGATE @g(int) (SFUNC = @w, STYPE = bigint)"),
    Case("cursor of an update in a body", "SELECT @w()",
         setup=plpgsql("@w", f"DECLARE c refcursor; i int; BEGIN OPEN c FOR {WRITE_A} RETURNING n; FETCH c INTO i; END")),
    Case("loop over a write in a body", do(f"DECLARE i int; BEGIN FOR i IN {WRITE_A} RETURNING n LOOP END LOOP; END")),
    Case("exception handler", do("PERFORM 1 / 0; EXCEPTION WHEN others THEN TRUNCATE @b, ONLY public.@a")),
    Case("pg_input_is_valid checks a domain", WRITE_A, "SELECT pg_input_is_valid('1', '@d')", UNTOLD,
         READER + "CREATE DOMAIN @d int CHECK (VALUE = @r())", since=16),
    Case("domain in a body writes", do("PERFORM 1::@d"), held_by=UNTOLD, setup=WRITER + "CREATE DOMAIN @d int CHECK (@w() > 0)"),
    Case("backslashes in a block", do(f"PERFORM E'\\''; PERFORM 'x\\''; {WRITE_A}; PERFORM 'y\\''"), held_by=UNTOLD,
         writer={"standard_conforming_strings": "off"}, before=19),
    Case("function writes a view", "SELECT @w()", setup=view("@v", "TABLE @a") + plpgsql("@w", "DELETE FROM @v")),
    Case("function truncates with cascade", "SELECT @w()", held_by=UNTOLD,
         setup=references("@a", "@b", "") + plpgsql("@w", "TRUNCATE @b CASCADE")),
    Case("function calls a procedure", "SELECT @w()", setup=procedure("@proc", WRITE_A) + plpgsql("@w", "CALL @proc()")),
    Case("call", "CALL @proc()", setup=procedure("@proc", WRITE_A)),
    Case("call commits before an error", failing("CALL @proc()"), setup=procedure("@proc", f"{WRITE_A}; COMMIT; PERFORM 1 / 0")),
    Case("do", do(WRITE_A)),
    Case("do fires a trigger", do(WRITE_B), setup=trigger("@b", WRITE_A)),
    Case("do with escapes", "DO E'BEGIN DELETE FROM\\n@\\141; END'", held_by=UNTOLD, database="small", long=True),
    Case("do in two strings", "DO 'BEGIN DELETE FROM @'\n'a; END'", held_by=UNTOLD, database="small", long=True),
    Case("dynamic sql in do", do("EXECUTE 'DELETE FROM @' || 'a'"), held_by=UNTOLD),
    Case("computed name is no concatenation", "SELECT @w('x')", "TABLE f", UNTOLD,
         table("f") + plpgsql("@w", "EXECUTE format('DELETE FROM %I', 'x' || t IS NULL)", "t text"), database="small"),
    Case("computed name from json", """SELECT @w('["@a"]')""", held_by=UNTOLD, database="small",
         setup=plpgsql("@w", "EXECUTE format('DELETE FROM %I', '0' || j ->> 1)", "j jsonb")),
    Case("computed name with a suffix", """SELECT @w('[""]')""",
         setup=plpgsql("@w", "EXECUTE format('DELETE FROM %I', j ->> 0 || (j ->> 0) || '@a')", "j jsonb")),
    Case("dynamic sql in a function", "SELECT @w('@a')", held_by=UNTOLD, setup=plpgsql("@w", "EXECUTE 'DELETE FROM ' || t", "t text")),
    Case("query_to_xml writes", "SELECT query_to_xml('SELECT @' || 'w()', true, true, '')", held_by=UNTOLD, setup=WRITER),
    Case("ts_stat writes", "SELECT ts_stat('SELECT @' || 'w()::text::tsvector')", held_by=UNTOLD, setup=WRITER),
]  # fmt: skip

DEPENDENTS = [
    Case("trigger", WRITE_B, setup=trigger("@b", WRITE_A)),
    Case("trigger of a trigger", "INSERT INTO @c VALUES (2)", setup=trigger("@b", WRITE_A) + trigger("@c", WRITE_B)),
    Case("trigger calls a function", copy("COPY @b FROM STDIN"), setup=WRITER + trigger("@b", "PERFORM @w()")),
    Case("condition of a trigger", WRITE_B, setup=WRITER + trigger("@b", "NULL", each="FOR EACH ROW WHEN (@w() > 0)")),
    Case("truncate trigger", "TRUNCATE @b", setup=trigger("@b", WRITE_A, "AFTER TRUNCATE", "")),
    Case("deferred trigger", ["BEGIN", WRITE_B, "COMMIT"], setup=trigger("@b", WRITE_A, **DEFERRED)),
    Case("dynamic trigger", WRITE_B, held_by=UNTOLD, setup=trigger("@b", "EXECUTE 'DELETE FROM @' || 'a'")),
    Case("updatable view", "DELETE FROM @vv", setup=view("@v", "TABLE @a") + view("@vv", "TABLE @v")),
    Case("updatable view fires a trigger", "INSERT INTO @v VALUES (2)", setup=view("@v", "TABLE @b") + trigger("@b", WRITE_A)),
    Case("instead of trigger", "INSERT INTO @v VALUES (2)",
         setup=view("@v", "SELECT 1 AS n") + trigger("@v", WRITE_A, "INSTEAD OF INSERT")),
    Case("rule", WRITE_B, held_by=UNTOLD, setup=f"CREATE RULE r AS ON INSERT TO @b DO ALSO {WRITE_A}", database="rules"),
    Case("rule of a view", "SELECT @w()", held_by=UNTOLD, database="rules",
         setup=view("@v", "SELECT 1 AS n") + f"CREATE RULE r AS ON DELETE TO @v DO INSTEAD {WRITE_A};" + plpgsql("@w", "DELETE FROM @v")),
    Case("default", "INSERT INTO @b DEFAULT VALUES", setup=WRITER + "ALTER TABLE @b ALTER n SET DEFAULT @w()"),
    Case("default of a view", "INSERT INTO @v DEFAULT VALUES",
         setup=WRITER + view("@v", "TABLE @b") + "ALTER VIEW @v ALTER n SET DEFAULT @w()"),
    Case("default of a domain", "INSERT INTO @t DEFAULT VALUES", held_by=UNTOLD,
         setup=WRITER + "CREATE DOMAIN @d int DEFAULT @w(); CREATE TABLE @t (n @d)"),
    Case("check", WRITE_B, setup=WRITER + "ALTER TABLE @b ADD CHECK (@w() > 0)"),
    Case("check of a domain", "INSERT INTO @t VALUES ('{1}')", held_by=UNTOLD,
         setup=WRITER + "CREATE DOMAIN @d int CHECK (@w() > 0); CREATE DOMAIN @dd @d; CREATE TABLE @t (n @dd[])"),
    Case("check of a policy", WRITE_B, setup=WRITER + policy("@b", "WITH CHECK (@w() > 0)")),
    Case("delete cascades", "DELETE FROM @b", setup=references("@a", "@b", "ON DELETE CASCADE")),
    Case("update spares what a delete changes", WRITE_A + " WHERE n = 5", spared="TABLE @b UNION TABLE @c",
         setup="INSERT INTO @a VALUES (5);" + references("@b", "@a", "ON DELETE CASCADE")
         + trigger("@a", "DELETE FROM @c", "AFTER DELETE")),
    Case("delete updates its own table", "DELETE FROM @b WHERE n = 1",
         setup="ALTER TABLE @b ADD up int REFERENCES @b ON DELETE SET NULL; INSERT INTO @b VALUES (2, 1);"
         + trigger("@b", WRITE_A, "AFTER UPDATE")),
    Case("write spares another schema", "UPDATE public.@a SET n = 2", spared="TABLE @s.@a", setup="CREATE SCHEMA @s;" + table("@s.@a")),
    Case("write without a schema", WRITE_A, "TABLE public.@a", setup="CREATE SCHEMA @s;" + table("@s.@a"), spared="TABLE @s.@a"),
    Case("update cascades", "UPDATE @b SET n = 2", setup=references("@a", "@b", "ON UPDATE CASCADE")),
    Case("upsert cascades", "INSERT INTO @b VALUES (1) ON CONFLICT (n) DO UPDATE SET n = 2",
         setup=references("@a", "@b", "ON UPDATE CASCADE")),
    Case("set null", "DELETE FROM @b", setup="ALTER TABLE @a ADD r int DEFAULT 1 REFERENCES @b ON DELETE SET NULL"),
    Case("set default", "DELETE FROM @b",
         setup="ALTER TABLE @a ADD r int DEFAULT 1 REFERENCES @b ON DELETE SET DEFAULT; ALTER TABLE @a ALTER r DROP DEFAULT"),
    Case("two cascades", "DELETE FROM @c", setup=references("@b", "@c", "ON DELETE CASCADE") + references("@a", "@b", "ON DELETE CASCADE")),
    Case("cascade fires a trigger", "DELETE FROM @c",
         setup=references("@b", "@c", "ON DELETE CASCADE") + trigger("@b", WRITE_A, "AFTER DELETE")),
    Case("foreign table", "DELETE FROM @f", held_by=UNTOLD, setup=as_superuser("""
         CREATE EXTENSION postgres_fdw;
         DO $$ BEGIN EXECUTE format('CREATE SERVER itself FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host %L, port %L, dbname %L)',
                                    '127.0.0.1', current_setting('port'), current_database()); END $$;
         CREATE USER MAPPING FOR app SERVER itself OPTIONS (user 'app', password_required 'false');
         CREATE FOREIGN TABLE @f (n int) SERVER itself OPTIONS (table_name '@a'); GRANT ALL ON @f TO app"""), database="small"),
]  # fmt: skip

PARENTS = [
    Case("parent, then partition", "INSERT INTO @p VALUES (12)", "TABLE @leaf", "@p", PARTITIONS),
    Case("partition, then parent", "INSERT INTO @leaf VALUES (12)", "TABLE @p", "@p", PARTITIONS),
    Case("partition, then view of the middle", copy("COPY @leaf FROM STDIN"), "TABLE @v", "@p", PARTITIONS + view("@v", "TABLE @high")),
    Case("row movement", "UPDATE @p SET n = 12", "TABLE @low", "@p", PARTITIONS),
    Case("truncated parent", "TRUNCATE @p", "TABLE @low", "@p", PARTITIONS),
    Case("trigger of a partition", "UPDATE @p SET n = 12", setup=PARTITIONS + trigger("@leaf", WRITE_A)),
    Case("trigger of a parent", "INSERT INTO @leaf VALUES (12)", setup=PARTITIONS + trigger("@p", WRITE_A)),
    Case("cascade from a partition", "DELETE FROM @low", setup=PARTITIONS + references("@a", "@p", "ON DELETE CASCADE")),
    Case("cascade from a parent", "DELETE FROM @p", setup=PARTITIONS + references("@a", "@low", "ON DELETE CASCADE")),
    Case("cascade to a partition", "DELETE FROM @b", "TABLE @low", "@p", PARTITIONS + references("@p", "@b", "ON DELETE CASCADE")),
    Case("policy of a partition", WRITE_A, "TABLE @low", setup=PARTITIONS + policy("@low", "USING (n IN (TABLE @a))")),
    Case("child, then parent", "DELETE FROM @child", setup=CHILD),
    Case("parent, then child", WRITE_A, "TABLE @child", setup=CHILD),
    Case("one parent, then the other", WRITE_A, "TABLE @b", UNTOLD, CHILD + "ALTER TABLE @child INHERIT @b"),
    Case("the other parent, then the one", "DELETE FROM @b", "TABLE @a", UNTOLD, CHILD + "ALTER TABLE @child INHERIT @b"),
]  # fmt: skip

TENANTS = "CREATE SCHEMA @s; CREATE SCHEMA @t;" + table("@s.@a") + table("@t.@a") + table("@s.@own") + table("@t.@own")
USE_S = "SET search_path = @s"
SWITCH = plpgsql("@w", "PERFORM set_config('search_path', '@s', true)")


def tenant(name, change, read="TABLE @s.@a", setup="", **more):
    """The table @a is in the schemas @s, @t and public. The table @own is only in @s and @t."""
    return Case(name, change, read, setup=TENANTS + setup, **more)


SCHEMAS = [
    tenant("default path is read", "DELETE FROM public.@a", "TABLE @a", spared="TABLE @s.@a"),
    tenant("read by the default path is spared", "DELETE FROM @s.@a", spared="TABLE @a"),
    tenant("path of the session", [USE_S, WRITE_A], spared="TABLE @a UNION TABLE @t.@own"),
    tenant("path with quotes", ["SET search_path TO \"$user\", '@s', public;", batch("DELETE FROM @own")], "TABLE @s.@own",
           held_by="@own", spared="TABLE @t.@own"),
    tenant("path by set_config", ["SELECT set_config('search_path', '@S', false)", "BEGIN", WRITE_A, "COMMIT"], spared="TABLE @t.@a"),
    tenant("path skips a forbidden schema", ["SET search_path = @t, @s", WRITE_A], setup="REVOKE USAGE ON SCHEMA @t FROM app"),
    tenant("schema of the user", WRITE_A, "TABLE app.@a", "CREATE SCHEMA app;" + table("app.@a"), database="overloads"),
    tenant("schema of a role", ["SET ROLE @s", WRITE_A],
           setup=as_superuser("CREATE ROLE @s ROLE app") + "GRANT ALL ON SCHEMA @s TO @s; GRANT ALL ON @s.@a TO @s"),
    tenant("path set in the block", ["BEGIN", USE_S, WRITE_A, "COMMIT"]),
    tenant("path set in the query", f"{USE_S}; {WRITE_A}"),
    tenant("path set in the pipeline", pipeline(USE_S, WRITE_A)),
    tenant("local path", ["BEGIN", "SET LOCAL search_path = @s", "TABLE @a", WRITE_A, "COMMIT"]),
    tenant("local path by set_config", ["BEGIN", with_value("SELECT set_config($1, '@s', true)", "search_path"), WRITE_A, "COMMIT"]),
    tenant("local path among queries", ["BEGIN; SELECT set_config('search_path', '@s', true); SELECT 1", WRITE_A, "COMMIT"]),
    tenant("schema of a session user", ["BEGIN", "SET LOCAL SESSION AUTHORIZATION @s", WRITE_A, "COMMIT"], writer={"user": "postgres"},
           setup=as_superuser("CREATE ROLE @s") + "GRANT ALL ON SCHEMA @s TO @s; GRANT ALL ON @s.@a TO @s"),
    tenant("local path by a function", ["BEGIN", "SELECT @w()", WRITE_A, "COMMIT"], setup=SWITCH),
    tenant("local path by a trigger", ["BEGIN", WRITE_B, WRITE_A, "COMMIT"], setup=SWITCH + trigger("@b", "PERFORM @w()")),
    tenant("path of a function", "SELECT @w()", setup=plpgsql("@w", WRITE_A, volatility=USE_S)),
    tenant("path of a pinned session", ["CREATE TEMP TABLE tt ()", do("SET search_path = @s"), WRITE_A]),
    tenant("path after a rollback", [USE_S, "BEGIN", "SET search_path = @t", "ROLLBACK", WRITE_A]),
    tenant("prepared under another path", [parse(WRITE_A), send("BES"), USE_S, send("BES")], spared="TABLE @t.@a"),
    tenant("new table hides another", ["SET search_path = @u, @s", table("@u.@a"), WRITE_A], "TABLE @u.@a", "CREATE SCHEMA @u",
           held_by=UNTOLD, database="small"),
]  # fmt: skip

NAMES = [
    Case("upper case", "DELETE FROM PUBLIC.@A", 'TABLE "@a"'),
    Case("quoted", 'DELETE FROM "@Two Words"', 'TABLE "@Two Words"', "@Two Words", table('"@Two Words"')),
    Case("dot in a name", 'DELETE FROM "@x.y"', "TABLE @v", "@x.y", table('"@x.y"') + view("@v", 'TABLE "@x.y"')),
    Case("quoted in a body", "SELECT @w()", "SELECT @r()", UNTOLD,
         table('"@A ""b"":c"') + plpgsql("@w", 'DELETE FROM "@A ""b"":c"') + stable("@r", 'SELECT count(*) FROM "@A ""b"":c"')),
    Case("quoted in a body that reads", 'DELETE FROM "@A-b"', "SELECT @r()", UNTOLD,
         table('"@A-b"') + stable("@r", 'SELECT count(*) FROM "@A-b"')),
    Case("upper case and dollar in a body", "SELECT @w()", "TABLE @x$y", "@x$y", table("@x$y") + plpgsql("@w", "DELETE FROM @X$Y")),
    Case("keyword as a name", "SELECT @w()", "TABLE data", "data", table("data") + plpgsql("@w", "DELETE FROM data"), database="overloads"),
    Case("name like a catalog's", "DELETE FROM @a", "TABLE pg_@v", setup=view("pg_@v", "TABLE @a")),
    Case("not ascii", "DELETE FROM @größe", "SELECT @r()", UNTOLD, table("@größe") + stable("@r", "SELECT count(*) FROM @größe")),
    Case("another encoding", in_latin1("DELETE FROM @größe"), "TABLE @größe", UNTOLD, table("@größe"),
         writer={"client_encoding": "LATIN1"}),
    Case("unicode escapes", 'DELETE FROM U&"@\\0061"', held_by=UNTOLD),
    Case("unicode escapes in a body", "SELECT @w()", held_by=UNTOLD, setup=plpgsql("@w", 'DELETE FROM U&"@\\0061"')),
    Case("truncated name", f"DELETE FROM {LONG_NAME}1", f"TABLE {LONG_NAME}2", UNTOLD, table(LONG_NAME)),
    Case("truncated name in a body", "SELECT @w()", f"TABLE {LONG_NAME}", UNTOLD,
         table(LONG_NAME) + plpgsql("@w", f"DELETE FROM {LONG_NAME}")),
    Case("schema", ["SET search_path = @s", "DELETE FROM @t"], "TABLE plain.@s.@t", "@t", "CREATE SCHEMA @s;" + table("@s.@t")),
    Case("view with a table's name", WRITE_A, "TABLE @s.@b", setup="CREATE SCHEMA @s;" + view("@s.@b", "TABLE @a")),
    Case("database with a truncated name", WRITE_A, database="d" * 63, writer={"dbname": "d" * 70}),
]  # fmt: skip

TEMPORARY = [
    Case("temporary view", ["CREATE TEMP VIEW tv AS TABLE @a", "DELETE FROM tv"], held_by=UNTOLD, database="small"),
    Case("temporary view with a table's name", ["CREATE TEMP VIEW @b AS TABLE @a", "DELETE FROM @b"], held_by=UNTOLD, database="small"),
    Case("temporary view that is read", ["CREATE TEMP VIEW @b AS SELECT @w()", "TABLE @b"], held_by=UNTOLD, setup=WRITER, database="small"),
    Case("temporary function", [plpgsql("pg_temp.w", WRITE_A), "SELECT pg_temp.w()"], held_by=UNTOLD, database="small"),
    Case("trigger of a temporary table", ["CREATE TEMP TABLE tt (n int)", ATTACH_TRIGGER.replace("@b", "tt"), "INSERT INTO tt VALUES (1)"],
         held_by=UNTOLD, setup=trigger_function("@t", WRITE_A), database="small"),
    Case("default of a temporary table", ["CREATE TEMP TABLE tt (n int DEFAULT @w())", "INSERT INTO tt DEFAULT VALUES"], held_by=UNTOLD,
         setup=WRITER, database="small"),
    Case("default added to a temporary table",
         ["CREATE TEMP TABLE tt (n int)", "ALTER TABLE tt ALTER n SET DEFAULT @w()", "INSERT INTO tt DEFAULT VALUES"], held_by=UNTOLD,
         setup=WRITER, database="small"),
    Case("default copied to a temporary table", ["CREATE TEMP TABLE tt (LIKE @b INCLUDING ALL)", "INSERT INTO tt DEFAULT VALUES"],
         held_by=UNTOLD, setup=WRITER + "ALTER TABLE @b ALTER n SET DEFAULT @w()", database="small"),
    Case("domain of a temporary table", ["CREATE TEMP TABLE tt (n @d)", "INSERT INTO tt VALUES (1)"], held_by=UNTOLD,
         setup=WRITER + "CREATE DOMAIN @d int CHECK (@w() > 0)", database="small"),
    Case("temporary view made by a function", ["SELECT @w()", "DELETE FROM @b"], held_by=UNTOLD,
         setup=plpgsql("@w", "CREATE TEMP VIEW @b AS TABLE @a"), database="small", long=True),
    Case("temporary view made by dynamic sql", ["SELECT @w('CREATE TEMP VIEW @b AS TABLE @a')", "DELETE FROM @b"], held_by=UNTOLD,
         setup=plpgsql("@w", "EXECUTE t", "t text"), database="small"),
    Case("default of a temporary table in do", [do("CREATE TEMP TABLE tt (n int DEFAULT @w())"), "INSERT INTO tt DEFAULT VALUES"],
         held_by=UNTOLD, setup=plpgsql("@w", "UPDATE @a SET n = n + 1"), database="small"),
    Case("temporary table of a write", f"CREATE TEMP TABLE tt AS WITH w AS ({WRITE_A} RETURNING n) TABLE w", held_by=UNTOLD,
         database="small"),
    Case("temporary table of a function", "SELECT @w() INTO TEMP tt", held_by=UNTOLD, setup=WRITER, database="small"),
    Case("temporary table with a table's name", ["CREATE TEMP TABLE @a (n int)", "DELETE FROM public.@a"], database="small"),
    Case("after a temporary table with a table's name", ["CREATE TEMP TABLE @a (n int)", "DROP TABLE @a", "DROP TABLE @a"], held_by=UNTOLD,
         database="small"),
    Case("temporary table dropped beside a table", ["CREATE TEMP TABLE tt (n int)", "DROP TABLE tt, @a"], held_by=UNTOLD, database="small",
         long=True),
    Case("event trigger of a temporary table", "CREATE TEMP TABLE tt (n int)", held_by=UNTOLD, database="events", setup=as_superuser(f"""
         CREATE FUNCTION @e() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN {WRITE_A}; END';
         CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION @e()""")),
]  # fmt: skip

PAST_PGBALANCER = [
    Case("table made directly", [directly(table("@t")), "DELETE FROM @t"], "TABLE @t", UNTOLD),
    Case("view made directly is read", [directly(view("@v", "TABLE @a")), WRITE_A], "TABLE @v", UNTOLD),
    Case("view made directly is written", [directly(view("@v", "TABLE @a")), "DELETE FROM @v"], held_by=UNTOLD),
    Case("view made directly is written in do", [directly(view("@v", "TABLE @a")), do("DELETE FROM @v")], held_by=UNTOLD),
    Case("partition made directly", [directly("CREATE TABLE @new PARTITION OF @p DEFAULT"), "INSERT INTO @new VALUES (40)"], "TABLE @p",
         UNTOLD, PARTITIONS),
    Case("table made directly is dropped", [directly(table("@t")), "DROP TABLE IF EXISTS @t"], "TABLE @t", UNTOLD),
    Case("function made directly", [directly(WRITER), "SELECT @w()"], held_by=UNTOLD),
]  # fmt: skip


def ddl(name, change, read="TABLE @a", setup="", long=True, **more):
    """After DDL, reads return to the standby only when the catalog has been read again. That takes up to half a second."""
    return Case(name, change, read, UNTOLD, setup, database="small", long=long, **more)


T_WRITES_A = trigger_function("@t", WRITE_A)
RUNNER = plpgsql("@run", "EXECUTE t", "t text")
MATERIALIZED = "CREATE MATERIALIZED VIEW @mv AS TABLE @a; CREATE UNIQUE INDEX ON @mv (n); " + WRITE_A + ";"
IS_MEMBER = "SELECT pg_has_role('other', '@role', 'member')"
ROLE = as_superuser("CREATE ROLE @role")
UNVALIDATED = "ALTER TABLE @b ADD CONSTRAINT c CHECK (@w() > 0) NOT VALID"
WRITING_DOMAIN = "CREATE DOMAIN @d bigint DEFAULT @w()"

DDL = [
    ddl("add column", "ALTER TABLE @a ADD m int", long=False),
    ddl("validated check", "ALTER TABLE @b VALIDATE CONSTRAINT c", setup=WRITER + UNVALIDATED, long=False),
    ddl("validated new check", right_after(UNVALIDATED, "ALTER TABLE @b VALIDATE CONSTRAINT c"), setup=WRITER),
    ddl("check of a changed column", "ALTER TABLE @b ALTER n TYPE bigint", setup=WRITER + "ALTER TABLE @b ADD CHECK (@w() + n > 0)"),
    ddl("default of a domain", "ALTER TABLE @b ADD m @d", setup=WRITER + WRITING_DOMAIN),
    ddl("default of a new domain", right_after(WRITING_DOMAIN, "ALTER TABLE @b ADD m @d"), setup=WRITER, long=False),
    ddl("row type of a partition", "ALTER TABLE @p ADD m int", "SELECT (NULL::@low).*", PARTITIONS),
    ddl("create table", "CREATE TABLE @t ()", "SELECT to_regclass('@t')"),
    ddl("select into", "SELECT 1 INTO @t", "SELECT count(*) FROM information_schema.tables WHERE table_name = '@t'"),
    ddl("swap by rename", "DELETE FROM @b; ALTER TABLE @a RENAME TO @old; ALTER TABLE @b RENAME TO @a"),
    ddl("replace view", view("@v", "SELECT 2 AS n"), "TABLE @v", view("@v", "SELECT 1 AS n")),
    ddl("revoke", "REVOKE ALL ON @a FROM app"),
    ddl("comment", "COMMENT ON TABLE @a IS 'new'", "SELECT obj_description('@a'::regclass, 'pg_class')"),
    ddl("enum value", "ALTER TYPE @e ADD VALUE 'y'", "SELECT enum_range(NULL::@e)", "CREATE TYPE @e AS ENUM ('x')"),
    ddl("analyze", "ANALYZE @a", "SELECT count(*) FROM pg_stats WHERE tablename = '@a'"),
    ddl("analyze, then pg_class", "ANALYZE @a", "SELECT reltuples FROM pg_class WHERE relname = '@a'"),
    ddl("detach", "ALTER TABLE @p DETACH PARTITION @low", "TABLE @p", PARTITIONS),
    ddl("drop partition", "DROP TABLE @low", "TABLE @p", PARTITIONS),
    ddl("drop partition that reads any table", "DROP TABLE @low", "TABLE @p",
        PARTITIONS + policy("@low", "USING (EXISTS (TABLE pg_roles))"), long=False),
    ddl("drop renamed partition", right_after("ALTER TABLE @low RENAME TO @old", "DROP TABLE @old"), "TABLE @p", PARTITIONS),
    ddl("refresh", "REFRESH MATERIALIZED VIEW @mv", "TABLE @mv", MATERIALIZED, long=False),
    ddl("refresh concurrently", "REFRESH MATERIALIZED VIEW CONCURRENTLY @mv", "TABLE @mv", MATERIALIZED),
    ddl("function refreshes", "SELECT @w()", "TABLE @mv", MATERIALIZED + plpgsql("@w", "REFRESH MATERIALIZED VIEW @mv")),
    ddl("function creates a table", "SELECT @w()", "SELECT to_regclass('@t')", plpgsql("@w", "CREATE TABLE @t ()")),
    ddl("do revokes", do("REVOKE ALL ON ALL TABLES IN SCHEMA @s FROM app"), "TABLE @s.@t", "CREATE SCHEMA @s;" + table("@s.@t")),
    ddl("too long ddl", "ALTER TABLE @a ADD m int" + TOO_LONG),
    ddl("new trigger", [by_another(ATTACH_TRIGGER), WRITE_B], setup=T_WRITES_A),
    ddl("new trigger in the same block", ["BEGIN", ATTACH_TRIGGER, WRITE_B, "COMMIT"], setup=T_WRITES_A),
    ddl("new trigger before a chain", ["BEGIN", ATTACH_TRIGGER, "COMMIT AND CHAIN", WRITE_B, "COMMIT"], setup=T_WRITES_A),
    ddl("new trigger before another's chain", [by_another(f"BEGIN; {ATTACH_TRIGGER}; COMMIT AND CHAIN"), WRITE_B], setup=T_WRITES_A),
    ddl("new trigger during a block", ["BEGIN", "DELETE FROM @c", by_another(ATTACH_TRIGGER), WRITE_B, "COMMIT"], setup=T_WRITES_A),
    ddl("write waits for a new trigger", ["BEGIN", behind_the_lock_of(ATTACH_TRIGGER, WRITE_B), "COMMIT"], setup=T_WRITES_A, long=False),
    ddl("new trigger, old statement", [parse("INSERT INTO @b SELECT max(n) + 1 FROM @b"), send("BES"), by_another(ATTACH_TRIGGER),
                                       send("BES")], setup=T_WRITES_A),
    ddl("new trigger by do", [by_another(do(ATTACH_TRIGGER)), WRITE_B], setup=T_WRITES_A),
    ddl("new trigger by dynamic sql", [by_another(do(f"EXECUTE '{ATTACH_TRIGGER}'")), WRITE_B], setup=T_WRITES_A),
    ddl("new trigger by a function", [by_another("SELECT @w()"), WRITE_B], setup=T_WRITES_A + plpgsql("@w", ATTACH_TRIGGER)),
    ddl("new trigger in an argument", [f"SELECT @run('{ATTACH_TRIGGER}')", WRITE_B], setup=T_WRITES_A + RUNNER, long=False),
    ddl("new trigger in a parameter", [with_value("SELECT @run($1)", ATTACH_TRIGGER), WRITE_B], setup=T_WRITES_A + RUNNER),
    ddl("new trigger after an escape", ["SELECT @w()", WRITE_B], setup=T_WRITES_A + plpgsql("@w", f"EXECUTE E'\\n{ATTACH_TRIGGER}'")),
    ddl("new cascade by a function", [by_another("SELECT @w()"), "DELETE FROM @b"],
        setup=plpgsql("@w", references("@a", "@b", "ON DELETE CASCADE") + "NULL")),
    ddl("swap by a function", [by_another("SELECT @w()"), WRITE_B], "TABLE @v",
        view("@v", "TABLE @a") + plpgsql("@w", "ALTER TABLE @b RENAME TO @old; ALTER TABLE @a RENAME TO @b")),
    ddl("new trigger by too long a text", [by_another(ATTACH_TRIGGER + TOO_LONG), WRITE_B], setup=T_WRITES_A),
    ddl("new trigger by commit prepared", [by_another(f"BEGIN; {ATTACH_TRIGGER}; PREPARE TRANSACTION '@'"), "COMMIT PREPARED '@'", WRITE_B],
        setup=T_WRITES_A),
    ddl("enabled trigger", [by_another("ALTER TABLE @b ENABLE TRIGGER fires"), WRITE_B],
        setup=trigger("@b", WRITE_A) + "ALTER TABLE @b DISABLE TRIGGER fires"),
    ddl("deferred trigger is replaced", ["BEGIN", WRITE_B, by_another(trigger_function("@b_fires", WRITE_A)), "LOCK @c", "COMMIT"],
        setup=trigger("@b", "NULL", **DEFERRED)),
    ddl("new cascade", [by_another(references("@a", "@b", "ON DELETE CASCADE")), "DELETE FROM @b"]),
    ddl("new cascade by do", [by_another(do(references("@a", "@b", "ON DELETE CASCADE") + "NULL")), "DELETE FROM @b"]),
    ddl("new parent", [by_another("ALTER TABLE @b INHERIT @a"), WRITE_B]),
    ddl("new policy", [policy("@b", "USING (n IN (TABLE @a))"), WRITE_A], "TABLE @b"),
    ddl("view is redirected", [view("@v", "TABLE @a"), WRITE_A], "TABLE @v", view("@v", "TABLE @b")),
    ddl("function is redirected", [READER, WRITE_A], "SELECT @r()", stable("@r", "SELECT 1::bigint")),
    ddl("rename during a block", ["BEGIN", WRITE_A, "ALTER TABLE @a RENAME TO @t", "COMMIT"], "TABLE @t"),
    ddl("parent renamed during a block", ["BEGIN", "DELETE FROM @child", by_another("ALTER TABLE @a RENAME TO @t"), "COMMIT"], "TABLE @t",
        CHILD),
    ddl("schema renamed during a block", ["BEGIN", "DELETE FROM @s.@a", by_another("ALTER SCHEMA @s RENAME TO @new"), "COMMIT"],
        "TABLE @new.@a", "CREATE SCHEMA @s;" + table("@s.@a"), long=False),
    ddl("role granted elsewhere", "GRANT @role TO other", IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE, long=False),
    ddl("role granted elsewhere by do", do("GRANT @role TO other"), IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("role granted elsewhere by dynamic sql", do("EXECUTE 'GRANT @role TO other'"), IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("role granted elsewhere in a script", do("GRANT @role TO other") + "; SELECT 1", IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("role granted elsewhere by too long a text", "GRANT @role TO other" + TOO_LONG, IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("role granted elsewhere by commit prepared", ["BEGIN; GRANT @role TO other; PREPARE TRANSACTION '@'", "COMMIT PREPARED '@'"],
        IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE, long=False),
    ddl("role granted elsewhere by a function", [defining(plpgsql("@w", "GRANT @role TO other")), "SELECT @w()"],
        IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("role granted elsewhere by a trigger",
        [defining(table("@u") + plpgsql("@w", "EXECUTE format('GRANT %I TO other', '@role')") + trigger("@u", "PERFORM @w()")),
         "INSERT INTO @u VALUES (2)"], IS_MEMBER, ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("role created elsewhere", "CREATE ROLE @role", "SELECT to_regrole('@role')", writer=SUPERUSER_ELSEWHERE),
    ddl("role renamed elsewhere", "ALTER ROLE @role RENAME TO @new", "SELECT to_regrole('@new')", ROLE, writer=SUPERUSER_ELSEWHERE),
    ddl("database granted elsewhere", "GRANT CREATE ON DATABASE small TO other",
        "SELECT has_database_privilege('other', 'small', 'create')", writer=SUPERUSER_ELSEWHERE),
    ddl("database altered elsewhere", "ALTER DATABASE small CONNECTION LIMIT 150",
        "SELECT datconnlimit FROM pg_database WHERE datname = 'small'", writer=SUPERUSER_ELSEWHERE),
    ddl("role commented elsewhere", "COMMENT ON ROLE @role IS 'new'", "SELECT shobj_description('@role'::regrole, 'pg_authid')", ROLE,
        writer=SUPERUSER_ELSEWHERE),
]  # fmt: skip

CASES = STATEMENTS + PROTOCOL + TRANSACTIONS + READS + FUNCTIONS + DEPENDENTS + PARENTS + SCHEMAS + NAMES
CASES += TEMPORARY + PAST_PGBALANCER + DDL


class Stage:
    """The cluster and one pgbalancer. A database gets the tables of all its cases before pgbalancer first sees it."""

    def __init__(self, cluster, sessions, cases):
        self.cluster, self.sessions, self.cases = cluster, sessions, cases
        self.reading_worker, self.writing_worker = sessions.workers()
        self.stack = contextlib.ExitStack()
        self.databases = {}

    def database(self, name):
        """Sessions for all its cases: on the primary, on the standby, and a reader on each worker."""
        if name not in self.databases:
            self.cluster.primary.query(f"CREATE DATABASE {name} OWNER app")
            schemas = [table("resting"), *(case.schema() for case in self.cases if name == case.database)]
            with connected(self.cluster.primary, name, "postgres") as owner:
                owner.rows("SET ROLE app")
                for schema in schemas:
                    owner.rows(schema)
            self.cluster.standbys[0].query("SELECT pg_wal_replay_resume()")
            self.cluster.await_replay()
            direct = [self.stack.enter_context(connected(server, name)) for server in self.cluster.servers]
            self.databases[name] = direct + [self.sessions.open(worker, name) for worker in (self.reading_worker, self.writing_worker)]
        return self.databases[name]


class Scene:
    """The sessions of one case. The neighbour reads on the writer's worker."""

    def __init__(self, stage, case, stack):
        self.stage, self.case, self.stack, self.cluster = stage, case, stack, stage.cluster
        self.dbname = case.database
        self.primary, self.standby, self.reader, self.neighbour = stage.database(self.dbname)
        if case.writer == SUPERUSER_ELSEWHERE:
            stage.database("elsewhere")
        self.writer = stack.enter_context(stage.sessions.open(stage.writing_worker, **{"dbname": self.dbname} | case.writer))

    @functools.cached_property
    def other(self):
        return self.stack.enter_context(self.stage.sessions.open(self.stage.reading_worker, self.dbname))

    def catch_up(self):
        """Afterwards the standby is fresh, and both workers have the catalog facts."""
        catch_up(*self.cluster.servers, self.reader)
        await_standby(self.neighbour, AT_REST)
        await_standby(self.reader, AT_REST)

    def read_catalog(self, session):
        """Returns when pgbalancer has read the catalog again. A real read of the new view would count as a write to every table."""
        session.rows(view("public.witness", "SELECT 1"))

        def is_known():
            session.rows("/*NO LOAD BALANCE*/ SELECT 1")  # a catalog query starts when a connection to the primary becomes free
            return session.rows("EXPLAIN ROUTE TABLE witness")[0][4].decode() != NO_FACTS

        await_condition(is_known, 20, "the catalog has been read")


@pytest.fixture(scope="module")
def stage(request, pair, session_directory):
    selected = [item.callspec.params["case"] for item in request.session.items if item.originalname == "test_a_change_is_read"]
    balancer = PgBalancer(session_directory, pair, **SETTINGS)
    with contextlib.closing(Sessions(balancer)) as sessions:
        stage = Stage(pair, sessions, [case for case in selected if case.since <= postgres_major() < (case.before or math.inf)])
        with stage.stack:
            yield stage
    balancer.stop()


def fresh_read(session, messages, expected):
    """Reads until the worker has the catalog facts: without them every read runs on the primary, which would prove nothing."""
    results = []

    def has_facts():
        results.append(read(session, *messages))
        return results[-1].answer != expected or results[-1].reason != NO_FACTS

    await_condition(has_facts, 20, "the catalog has been read")
    assert results[-1].answer == expected, f"a stale read: {results[-1]}"
    return results[-1]


def marks_of(case):
    versions = [pytest.mark.since_postgres(case.since)] * (case.since > 13) + [pytest.mark.before_postgres(case.before)] * bool(case.before)
    return versions + [pytest.mark.long] * case.long


@pytest.mark.parametrize("case", [pytest.param(case, id=re.sub(r"\W+", "_", case.name), marks=marks_of(case)) for case in CASES])
def test_a_change_is_read(stage, case):
    sql, spared = case.expand(case.read), case.expand(case.spared)
    steps = case.change if isinstance(case.change, list) else [case.change]
    with contextlib.ExitStack() as stack:
        scene = Scene(stage, case, stack)
        for number, each in enumerate(steps, 1):
            scene.catch_up()
            if number == len(steps):
                await_release(scene.reader, sql)
                pause_replay(stage.cluster.standbys[0])
            (each if callable(each) else query(each))(scene)

        expected = answer_in(scene.primary.query(sql))
        result = fresh_read(scene.reader, [fe.query(sql)], expected)
        fresh_read(scene.reader, [fe.extended(sql), fe.sync()], expected)
        fresh_read(scene.neighbour, [fe.query(sql)], expected)
        if case in DDL:  # the new snapshot lacks the dependencies that the DDL has removed
            scene.read_catalog(scene.reader)
            fresh_read(scene.reader, [fe.query(sql)], expected)
        assert answer_in(scene.standby.query(sql)) != expected, "the case changes nothing that its read shows"
        if case.held_by != UNTOLD:
            reason = HELD if case.held_by == UNTOLD_READ else f"{HELD}: {case.expand(case.held_by)}"
            assert result.reason == reason, f"{read(scene.reader, fe.query(spared))}, {scene.reader.rows('SHOW POOL_NODES')}"
            assert scene.reader.rows(f"EXPLAIN ROUTE {sql}")[0][4].decode() == reason
            assert read(scene.reader, fe.query(spared)).role == "standby"
            assert read(scene.neighbour, fe.query(spared)).role == "standby"


def test_a_read_counts_for_the_schemas_of_its_own_path(stage):
    """The standby lacks a write to one.item, and has all of two.item."""
    stage.cluster.primary.query("CREATE DATABASE paths OWNER app")
    schema = "CREATE SCHEMA one; CREATE SCHEMA two;" + table("one.item") + table("two.item") + table("resting")
    stage.cluster.primary.query(schema, dbname="paths", user="app")
    stage.cluster.standbys[0].query("SELECT pg_wal_replay_resume()")
    stage.cluster.await_replay()
    with stage.sessions.open(stage.writing_worker, "paths") as writer, stage.sessions.open(stage.reading_worker, "paths") as reader:
        for session in writer, reader:
            await_standby(session, AT_REST)
        pause_replay(stage.cluster.standbys[0])
        writer.rows("SET search_path = one")
        writer.rows("UPDATE item SET n = 2")
        reader.rows("SET search_path = two")
        assert read(reader, fe.query("TABLE item")) == Read([[b"1"]], "standby", "balanced")
        assert reader.rows("EXPLAIN ROUTE TABLE item")[0][4] == b"balanced"
        set_locally = "SELECT set_config('search_path', 'one', true)"
        for requests in (
            [fe.query(set_locally), fe.query("TABLE item")],
            [fe.extended(set_locally) + fe.extended("TABLE item") + fe.sync()],
            [fe.query("SET LOCAL search_path = one; TABLE item")],
            [fe.parse("early", "TABLE item") + fe.extended(set_locally) + fe.bind("", "early") + fe.execute() + fe.sync()],
        ):
            reader.rows("BEGIN")
            assert [read(reader, request).answer for request in requests][-1][-1] == [b"2"]
            reader.rows("COMMIT")
        reader.rows("SET search_path = nowhere, one, two")
        assert read(reader, fe.query("TABLE item")) == Read([[b"2"]], "primary", f"{HELD}: item")

        # A reload may change the default path, and writes may run under it before pgbalancer notices.
        stage.cluster.primary.query("SELECT pg_reload_conf()")
        await_condition(lambda: read(reader, fe.query("TABLE two.item")).reason == HELD, 20, "all tables count as written")
