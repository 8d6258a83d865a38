"""Many clients run random statements on a random schema, while the replay of two standbys is paused and resumed at random.

Every read through pgbalancer must equal the same read at the primary. That includes commits whose writer has no answer
yet, or has disconnected. At least a tenth of the reads must run on a standby while it lacks a write.

TABLE_FRESHNESS_SEED in the environment makes every test run that seed.
"""

import contextlib
import os
import random

import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.freshness import SETTINGS, Sessions, answer_in, await_lock_wait, await_standby, catch_up, gate, pause_replay, read
from support.paths import postgres_major
from support.raw_client import connected

pytestmark = pytest.mark.pooler_only

CLIENTS = 12
TABLES = 14
ROUNDS = 20
LEAST_SHARE = 0.1
KEYS = 30  # ids are below this
PATHS = ["tenant, public", "tenant, public", "public", "public, tenant"]
# A random write may break a constraint, a partition's bounds or a policy, or meet a lock or a failed transaction.
TOLERATED = {"23503", "23505", "23514", "42501", "55P03", "25P02", "0A000"}


class Schema:
    """Makes random definitions and statements. Every relation has the columns id, ref and v.

    Triggers and cascades lead only to tables with a higher number, and policies only to lower ones, so nothing recurses.
    """

    def __init__(self, rng):
        self.random = rng
        self.families = []  # by number: a table, then its partitions or children
        self.sources = []  # what FROM can name
        self.updatable = []  # views
        self.routines = []  # statements that call a function or procedure that writes
        self.materialized = []
        self.replaceable = []  # views and functions that read, each with the sources that are older
        self.hidden = []  # tables whose name also exists in the schema tenant
        self.referenced = []  # by a foreign key
        self.count = 0

    def name(self, prefix):
        self.count += 1
        return self.random.choice([f"{prefix}{self.count}"] * 6 + [f'"{prefix.upper()} {self.count}"', f"side.{prefix}{self.count - 1}"])

    def member(self, number=None):
        return self.random.choice(self.families[self.random.randrange(TABLES) if number is None else number])

    def two_numbers(self):
        return sorted(self.random.sample(range(TABLES), 2))

    # Definitions

    def table(self):
        name, kind = self.name("t"), self.random.choice(["plain", "plain", "plain", "partitioned", "inherited"])
        family, sql = [name], f"CREATE TABLE {name} (id int PRIMARY KEY, ref int, v int)"
        if kind == "partitioned":
            family += [low := self.name("p"), high := self.name("p"), leaf := self.name("p")]
            sql += f""" PARTITION BY RANGE (id);
                CREATE TABLE {low} PARTITION OF {name} FOR VALUES FROM (0) TO ({KEYS // 2});
                CREATE TABLE {high} PARTITION OF {name} DEFAULT PARTITION BY RANGE (id);
                CREATE TABLE {leaf} PARTITION OF {high} DEFAULT"""
        elif kind == "inherited":
            family.append(child := self.name("c"))
            sql += f"; CREATE TABLE {child} () INHERITS ({name}); INSERT INTO {child} SELECT i, NULL, 0 FROM generate_series(0, {KEYS}) i"
        self.families.append(family)
        self.sources += family
        return f"{sql}; INSERT INTO {name} SELECT i, i, 0 FROM generate_series(0, {KEYS - 1}) i"

    def foreign_key(self):
        parent, child = (self.families[number][0] for number in self.two_numbers())
        self.referenced.append(parent)
        on_delete, on_update = self.random.choices(["CASCADE", "SET NULL", "NO ACTION"], k=2)
        return f"ALTER TABLE {child} ADD FOREIGN KEY (ref) REFERENCES {parent} ON DELETE {on_delete} ON UPDATE {on_update}"

    def trigger(self):
        on, target = map(self.member, self.two_numbers())
        function = self.name("fires")
        kind, each = self.random.choice([("", "ROW"), ("", "STATEMENT"), ("CONSTRAINT", "ROW")])
        events = " OR ".join(self.random.sample(["INSERT", "UPDATE", "DELETE"], self.random.randint(1, 3)))
        return f"""CREATE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql
                     AS $$ BEGIN UPDATE {target} SET v = v + 1 WHERE id IN (1, {KEYS - 1}); RETURN NULL; END $$;
                   CREATE {kind} TRIGGER fires{self.count} AFTER {events} ON {on} {kind and "INITIALLY DEFERRED"}
                     FOR EACH {each} EXECUTE FUNCTION {function}()"""

    def row_trigger(self):
        """Changes a column that the UPDATE may not name, in a table that a foreign key refers to."""
        function, column = self.name("sets"), self.random.choice(["id", "v"])
        return f"""CREATE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql
                     AS $$ BEGIN IF NEW.id % 1000 = {KEYS - 2} THEN NEW.{column} := NEW.{column} + 1000; END IF; RETURN NEW; END $$;
                   CREATE TRIGGER sets{self.count} BEFORE UPDATE ON {self.random.choice(self.referenced)}
                     FOR EACH ROW EXECUTE FUNCTION {function}()"""

    def policy(self):
        source, on = map(self.member, self.two_numbers())
        self.count += 1
        return f"""ALTER TABLE {on} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
                   CREATE POLICY p{self.count} ON {on} USING (id <> (SELECT coalesce(sum(v + id), 0) % {KEYS} FROM {source}))"""

    def query(self, sources):
        return " UNION ALL ".join(f"SELECT id, ref, v FROM {source}" for source in self.random.sample(sources, self.random.randint(1, 2)))

    def reading(self, source, older):
        """Defines a view or, if the source ends with parentheses, a function."""
        query = self.query(older)
        if not source.endswith("()"):
            return f"CREATE OR REPLACE VIEW {source} AS {query}"
        bodies = [f"LANGUAGE sql AS $$ {query} $$", f"LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY {query}; END $$"]
        bodies += [f"BEGIN ATOMIC {query}; END"] * (postgres_major() >= 14)
        return f"CREATE OR REPLACE FUNCTION {source} RETURNS SETOF shape STABLE {self.random.choice(bodies)}"

    def view_or_function(self):
        source = self.random.choice([self.name("v"), self.name("f") + "()"])
        self.replaceable.append((source, list(self.sources)))
        self.sources.append(source)
        return self.reading(*self.replaceable[-1])

    def replacement(self):
        return self.reading(*self.random.choice(self.replaceable))

    def updatable_view(self):
        name, base = self.name("u"), self.random.choice([self.member(), *self.updatable])
        self.updatable.append(name)
        self.sources.append(name)
        return f"CREATE VIEW {name} AS SELECT id, ref, v FROM {base}"

    def materialized_view(self):
        name, query = self.name("m"), self.query(self.sources)
        self.materialized.append(name)
        self.sources.append(name)
        return f"CREATE MATERIALIZED VIEW {name} AS {query}"

    def routine(self):
        name, body = self.name("w"), self.change()
        if self.routines and self.random.random() < 0.4:
            body += "; " + self.random.choice(self.routines).replace("SELECT", "PERFORM")
        elif self.random.random() < 0.15:
            body = f"EXECUTE reverse('{body[::-1]}')"
        kind = self.random.choice(["FUNCTION", "FUNCTION", "PROCEDURE"])
        self.routines.append(f"SELECT {name}()" if kind == "FUNCTION" else f"CALL {name}()")
        return f"CREATE {kind} {name}() {'RETURNS void' * (kind == 'FUNCTION')} LANGUAGE plpgsql AS $$ BEGIN {body}; END $$"

    def tenant(self):
        """A schema whose tables hide some of the others, for a session that has it in search_path."""
        self.hidden = [family[0] for family in self.families if "." not in family[0]][:4]
        copies = [f"CREATE TABLE tenant.{name} AS SELECT DISTINCT ON (id) id, ref, 1 AS v FROM {name}" for name in self.hidden]
        copies += [f"ALTER TABLE tenant.{name} ADD PRIMARY KEY (id)" for name in self.hidden]
        return "; ".join(["CREATE SCHEMA tenant", *copies])

    def definitions(self):
        makers = [self.foreign_key, self.trigger] * 3 + [self.view_or_function] * 7 + [self.updatable_view] * 2 + [self.routine] * 4
        makers += [self.materialized_view]
        self.random.shuffle(makers)
        first = ["CREATE SCHEMA side; CREATE TYPE shape AS (id int, ref int, v int); CREATE TABLE resting ()"]
        return first + [make() for make in [self.table] * TABLES + makers + [self.row_trigger, self.policy, self.tenant]]

    def ddl(self):
        """A statement that may fail, and adds no name that later statements would use."""
        return self.random.choice([self.trigger, self.trigger, self.replacement, self.replacement, self.policy, self.foreign_key])()

    # Statements

    def change(self):
        target, key = self.random.choice([self.member()] * 8 + self.updatable), self.random.randrange(KEYS)
        return self.random.choice(
            [
                f"UPDATE {target} SET v = v + 1",
                f"UPDATE {target} SET v = v + 1 WHERE id % 3 = {key % 3}",
                f"UPDATE {target} SET v = (SELECT count(*) FROM {self.random.choice(self.sources)}) + {key}",
                f"UPDATE {target} SET id = (SELECT max(id) + 1 FROM {target}) WHERE id = {key}",
                f"DELETE FROM {target} WHERE id = {key}",
                f"INSERT INTO {target} VALUES ({self.random.randrange(100, 10**6)}, NULL, 1)",
            ]
        )

    def write(self):
        change, other = self.change(), self.change()
        choices = [change] * 6 + [self.random.choice(self.routines)] * 3
        choices += [f"WITH w AS ({change} RETURNING id) SELECT count(*) FROM w", f"EXPLAIN ANALYZE {change}"]
        choices += [f"DO $$ BEGIN {change}; {other}; END $$"]
        upsert = f"INSERT INTO {self.random.choice(self.referenced)} VALUES ({self.random.randrange(KEYS // 2, KEYS)}, NULL, 1)"
        choices += [f"{upsert} ON CONFLICT (id) DO UPDATE SET v = 7, id = excluded.id{more}" for more in ("", " + 50")]
        choices += [f"{change} /* {'x' * 300_000} */"]
        if postgres_major() >= 15:
            choices.append(f"MERGE INTO {self.member()} t USING (VALUES (1), (20)) s(i) ON id = i WHEN MATCHED THEN UPDATE SET v = v + 1")
        return self.random.choice(choices)

    def read(self, sources=None):
        def digest():
            return f"(SELECT sum(hashtext(concat(id, ' ', ref, ' ', v))) FROM {self.random.choice(sources or self.sources)})"

        return f"SELECT {digest()}" if self.random.random() < 0.85 else f"SELECT {digest()}, {digest()}"


class Scenario:
    def __init__(self, seed, cluster, dbname, oracle):
        self.random = random.Random(seed)
        self.schema = Schema(self.random)
        self.cluster, self.dbname, self.oracle = cluster, dbname, oracle
        self.history = self.schema.definitions()
        for sql in self.history:
            oracle.rows(sql)
        self.clients = []
        self.in_block = []  # clients that have written in an open transaction
        self.paths = {}  # by client: its search_path, once it has changed that
        self.named = {}  # by client and text: the name of a prepared statement
        self.reads = self.reads_on_late_standby = 0
        self.standby_is_late = False

    def note(self, client, text):
        self.history.append(f"{self.clients.index(client)}: {text[:2000]}")

    def idle_client(self):
        return self.random.choice([client for client in self.clients if client not in self.in_block])

    def messages(self, client, statements):
        """One Query, or one batch of unnamed or named statements."""
        protocol = self.random.choice(["simple", "unnamed", "named"])
        self.note(client, f"{protocol}: {'; '.join(statements)}")
        if protocol == "simple":
            return [fe.query("; ".join(statements))]
        if protocol == "unnamed":
            return [*map(fe.extended, statements), fe.sync()]
        return [*(self.by_name(client, sql) for sql in statements), fe.sync()]

    def by_name(self, client, sql):
        """Prepares the statement once for the client. If that fails, the statement is sent unnamed."""
        if (client, sql) not in self.named:
            name = f"s{len(self.named)}"
            if answer_in(client.ask(fe.parse(name, sql), fe.sync())):
                return fe.extended(sql)
            self.named[client, sql] = name
        return fe.bind("", self.named[client, sql]) + fe.execute()

    def tolerate(self, messages):
        errors = [m for m in messages if m.kind == b"E"]
        self.history += [f"   {m.fields['M']}" for m in errors]
        assert {m.sqlstate for m in errors} <= TOLERATED, errors
        return not errors

    def run(self, client, *statements):
        return self.tolerate(client.ask(*self.messages(client, statements)))

    def path_change(self, path, local):
        by_function = f"SELECT set_config('search_path', '{path}', {local})"
        return self.random.choice([f"SET {'LOCAL' * local} search_path = {path}", by_function])

    def read_under_local_path(self, client, sql, path):
        """In one batch, the read is parsed before or after the path changes."""
        steps = [fe.parse("local", sql), fe.extended(change := f"SET LOCAL search_path = {path}")]
        parses_first = self.random.random() < 0.5
        self.note(client, f"{parses_first=}: {change}; {sql}")
        client.rows("BEGIN")
        result = read(client, *steps[:: 1 if parses_first else -1], fe.bind("", "local"), fe.execute(), fe.sync())
        client.ask(fe.close_statement("local"), fe.extended("COMMIT"), fe.sync())
        return result

    def compare_in_transaction(self):
        """One transaction reads several times, as drivers and ORMs send it. Other clients commit meanwhile."""
        client = self.idle_client()
        path = self.paths.get(client, "public")
        self.run(client, "BEGIN")
        self.in_block.append(client)
        for _ in range(10):
            if self.random.random() < 0.4:
                path = self.random.choice(PATHS)
                pairs = f"""SELECT set_config(p->>0, p->>1, true) FROM json_array_elements('[["search_path", "{path}"]]') p"""
                assert self.run(client, "SAVEPOINT s", self.random.choice([f"SET search_path = {path}", pairs]))
            if self.random.random() < 0.2:
                self.write()
            sql, portal, limit = self.schema.read(), self.random.choice(["", "", "p"]), self.random.choice([0, 1, 5])
            self.note(client, f"{portal=}, {limit=}: {sql}")
            messages = [fe.parse("", sql), fe.bind(portal), fe.execute(portal, limit), fe.close_portal(portal), fe.sync()]
            self.check(read(client, self.random.choice([b"", fe.flush()]).join(messages)), sql, path)
        self.end(client, "ROLLBACK")

    def compare(self):
        client, sql = self.idle_client(), self.schema.read()
        if (earlier := [text for owner, text in self.named if owner is client and text.startswith("SELECT (")]) and self.reads % 3 == 0:
            sql = self.random.choice(earlier)  # it may have been prepared with another search_path
        path = self.paths.get(client, "public")
        if self.random.random() < 0.15:
            sql = self.schema.read(self.schema.hidden)
            result = self.read_under_local_path(client, sql, path := self.random.choice(PATHS))
        else:
            result = read(client, *self.messages(client, [sql]))
        self.check(result, sql, path)

    def check(self, result, sql, path):
        self.oracle.rows(f"SET search_path = {path}")
        self.history[-1] += f" -- {result.role}, {result.reason}"
        assert result.answer == self.oracle.rows(sql), f"a stale read: {self.history[-1]}"
        self.reads += 1
        self.reads_on_late_standby += self.standby_is_late and result.role == "standby"

    # Steps

    def write(self):
        self.standby_is_late |= self.run(self.idle_client(), *(self.schema.write() for _ in range(self.random.choice([1, 1, 1, 2]))))

    def commit_unanswered(self):
        """A write waits while the standbys catch up, and commits. Readers learn of that before its client does."""
        primary, (listener, writer) = self.cluster.primary, (self.open(self.random.randrange(2)) for _ in range(2))
        wait = "PERFORM pg_advisory_xact_lock_shared"
        sql = f"""DO $$ BEGIN SET LOCAL lock_timeout = 0; {wait}(1); COMMIT;
            BEGIN {self.schema.change()}; SET CONSTRAINTS ALL IMMEDIATE; EXCEPTION WHEN OTHERS THEN END; NOTIFY done; COMMIT;
            SET LOCAL lock_timeout = 0; {wait}(2); END $$"""
        disconnects, is_notified = self.random.choices([False, True], k=2)
        self.history.append(f"{sql} -- {disconnects=}, {is_notified=}")
        listener.rows("LISTEN done")
        with listener, writer, gate(primary, self.dbname, 2):
            with gate(primary, self.dbname, 1):
                writer.send(fe.query(sql))
                await_lock_wait(primary, "objid = 1")
                if disconnects:
                    writer.reset()
                self.replay(awaits_facts=False)
            if is_notified and postgres_major() >= 14:  # 13 may signal listeners only at the end of the statement
                listener.receive_until(b"A")
            else:
                await_lock_wait(primary, "objid = 2")
            self.standby_is_late = True
            for _ in range(24):
                self.compare()
            await_lock_wait(primary, "objid = 2")

    def copy(self):
        client, sql = self.idle_client(), f"COPY {self.schema.member()} FROM STDIN"
        self.note(client, sql)
        client.send(fe.query(sql), fe.copy_data(f"{self.random.randrange(100, 10**6)}\t\\N\t1\n".encode()), fe.copy_done())
        self.standby_is_late |= self.tolerate(client.receive_ready())

    def begin(self):
        if len(self.in_block) < 2:
            client = self.idle_client()
            with_path = [self.path_change(self.random.choice(PATHS), local=True), "SELECT 1"]
            self.run(client, "BEGIN", *with_path[: self.random.randrange(3)])
            self.in_block.append(client)
        client = self.random.choice(self.in_block)
        if not self.run(client, self.schema.write()):
            self.end(client, "ROLLBACK")

    def end(self, client=None, how=None):
        if self.in_block:
            client = client or self.random.choice(self.in_block)
            how = how or self.random.choice(["COMMIT"] * 4 + ["COMMIT AND CHAIN", "ROLLBACK"])
            if not self.run(client, how):
                self.run(client, "ROLLBACK")
            elif how == "COMMIT AND CHAIN":
                return
            self.in_block.remove(client)

    def set_path(self, client, path):
        assert self.run(client, self.path_change(path, local=False))
        self.paths[client] = path

    def change_paths(self):
        for _ in range(3):
            self.set_path(client := self.idle_client(), self.random.choice(PATHS))
        table = self.random.choice(["", "tenant.", "public."]) + self.random.choice(self.schema.hidden)
        self.standby_is_late |= self.run(client, f"UPDATE {table} SET v = v + 1")

    def empty(self):
        self.run(self.idle_client(), f"TRUNCATE {self.schema.member()} {self.random.choice(['', 'CASCADE'])}")

    def define(self):
        self.set_path(client := self.idle_client(), "public")
        sql = self.schema.ddl() if self.random.random() < 0.8 else f"REFRESH MATERIALIZED VIEW {self.schema.materialized[0]}"
        self.note(client, sql)
        self.tolerate(client.query(sql))

    def replay(self, awaits_facts):
        nodes = self.random.choice([[1], [2], [1, 2], [1, 2]])
        self.history.append(f"the nodes {nodes} catch up")
        for node in nodes:
            catch_up(self.cluster.primary, self.cluster.servers[node], self.idle_client(), node)
        if awaits_facts:
            for worker in 0, 1:
                await_standby(next(client for client in self.clients[worker::2] if client not in self.in_block), "TABLE resting")
        for standby in self.cluster.standbys:
            pause_replay(standby)
        self.standby_is_late = False

    def play(self, sessions):
        workers = sessions.workers()
        self.open = lambda worker: sessions.open(workers[worker], self.dbname, lock_timeout="20ms")
        self.clients = [self.open(number % 2) for number in range(CLIENTS)]
        weights = {self.write: 20, self.commit_unanswered: 5, self.copy: 2, self.begin: 5, self.end: 6, self.empty: 0.5}
        weights |= {self.change_paths: 6, self.compare_in_transaction: 8}
        with_ddl = self.random.sample(range(ROUNDS), 2)
        for number in range(ROUNDS):
            if number in with_ddl:
                self.define()
            if number == 0 or self.random.random() < 0.8:
                self.replay(awaits_facts=number not in with_ddl or self.random.random() < 0.5)
            for step in self.random.choices(list(weights), list(weights.values()), k=self.random.randint(1, 3)):
                step()
                for _ in range(12):
                    self.compare()
        assert self.reads_on_late_standby >= LEAST_SHARE * self.reads


@pytest.fixture
def sessions(session_directory, trio):
    """Each seed has a new pgbalancer, so that no earlier seed has used up the time allowed for catalog queries."""
    balancer = PgBalancer(session_directory, trio, **SETTINGS)
    yield Sessions(balancer)
    balancer.stop()


@pytest.fixture
def play(trio, sessions):
    def run(seed):
        with trio.database(f"seed{seed}") as dbname, connected(trio.primary, dbname) as oracle, contextlib.closing(sessions):
            scenario = Scenario(int(os.environ.get("TABLE_FRESHNESS_SEED", seed)), trio, dbname, oracle)
            for standby in trio.standbys:
                standby.query("SELECT pg_wal_replay_resume()")
            trio.await_replay()
            try:
                scenario.play(sessions)
            finally:
                print(*scenario.history, sep="\n")  # shown if the test has failed
                print(f"{scenario.reads_on_late_standby} of {scenario.reads} reads ran on the late standby")

    return run


@pytest.mark.parametrize("seed", range(2))
def test_reads_equal_those_of_the_primary(play, seed):
    play(seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 300))
def test_reads_equal_those_of_the_primary_long(play, seed):
    play(seed)
