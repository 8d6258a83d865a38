"""Many clients on few server connections run random functions, triggers and extensions that set things, while functions
are created and replaced and pgbalancer is reloaded and restarted. Each client has a twin that is connected directly and
runs the same statements. After every statement, clients see the same state as their twins.

FUNCTION_STATE_SEED in the environment makes every test run that seed.
"""

import contextlib
import os
import random
import time

import psycopg
import pytest

from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

CLIENTS = 12  # with more than eight, both workers get some
FUNCTIONS = 3

SCHEMA = """
CREATE EXTENSION pg_trgm;
CREATE TABLE events (v text);
GRANT ALL ON events TO app;
CREATE FUNCTION on_event() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM f0(NEW.v); RETURN NEW; END $$;
CREATE TRIGGER on_event BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION on_event();
CREATE TABLE others (v text CHECK (set_config('work_mem', v || 'MB', false) <> ''));
GRANT ALL ON others TO app;
CREATE TABLE named (name text, v text);
GRANT ALL ON named TO app;
CREATE FUNCTION on_named() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config(NEW.name, NEW.v, false); RETURN NEW; END $$;
CREATE TRIGGER on_named BEFORE INSERT ON named FOR EACH ROW EXECUTE FUNCTION on_named();
"""

# {name} is a custom setting. The argument v is a number from 1 to 9.
BODIES = [
    "PERFORM set_config('{name}', v, false)",
    "PERFORM set_config('{name}', v, false)",
    "PERFORM set_config('{name}', v, true)",
    "SET {name} = 'constant'",
    "EXECUTE format('SET {name} = %L', v)",
    "EXECUTE format('SELECT set_config(%L, %L, false)', '{name}', v)",
    "EXECUTE format('INSERT INTO %I VALUES (%L)', lower('OTHE') || 'rs', v)",
    "EXECUTE format('UPDATE pg_%I SET %I = $1 WHERE name = $2', lower('SETTINGS'), lower('SETTING')) USING v || 'MB', 'work_mem'",
    "PERFORM set_config('work_mem', v || 'MB', false)",
    "PERFORM set_limit((v::real / 10)::real)",
    "RESET ALL",
    "NULL",
]
PINNING_BODIES = [
    "PERFORM set_config('app.' || '{suffix}', v, false)",
    "PERFORM pg_advisory_lock_shared(v::int)",
    "EXECUTE format('INSERT INTO %I VALUES ($1, $2)', lower('NAM') || 'ed') USING '{name}', v",
    "EXECUTE 'LISTEN c' || v",
]


class Client:
    """A session through pgbalancer, and its twin."""

    def __init__(self, balancer, server, dbname):
        self.through = balancer.connect(dbname=dbname)
        self.direct = server.connect(dbname=dbname, user="app")

    def run(self, sql, values=None):
        """Returns what both have answered."""
        answers = []
        for connection in (self.through, self.direct):
            try:
                cursor = connection.execute(sql, values)
                answers.append(cursor.fetchall() if cursor.description else None)
            except (psycopg.errors.DivisionByZero, psycopg.errors.InFailedSqlTransaction) as error:
                answers.append(error.sqlstate)
        return answers

    def close(self):
        self.through.close()
        self.direct.close()


class Scenario:
    def __init__(self, seed, balancer, server, dbname):
        self.random = random.Random(seed)
        self.balancer, self.server, self.dbname = balancer, server, dbname
        self.names = ["app.n0"]
        self.clients = []
        self.may_be_pinned = []
        self.history = []

    def connect(self):
        return Client(self.balancer, self.server, self.dbname)

    def close(self):
        while self.clients:
            self.clients.pop().close()

    def run(self, client, sql, values=None):
        self.history.append(f"{self.clients.index(client)}: {sql[:200]} {values or ''}")
        through, direct = client.run(sql, values)
        assert through == direct, "\n".join(self.history)

    def compare(self, client):
        """A custom setting that another session has set locally may be empty where it would be missing (DIFFERENCES.md)."""
        customs = "".join(f"coalesce(current_setting('{name}', true), ''), " for name in self.names)
        through, direct = client.run(
            f"""SELECT {customs} current_setting('work_mem'),
                       coalesce(nullif(current_setting('pg_trgm.similarity_threshold', true), ''), '0.3'),
                       ARRAY(SELECT pg_listening_channels() ORDER BY 1),
                       ARRAY(SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid() ORDER BY 1)"""
        )
        assert through == direct, "\n".join([*self.history, f"state of {self.clients.index(client)}: {self.names}"])

    def definition(self, function, bodies=BODIES):
        if self.random.random() < 0.6:
            self.names.append(f"app.n{len(self.names)}")
        name = self.names[-1]
        body = self.random.choice(bodies).format(name=name, suffix=name.partition(".")[2])
        volatility = "STABLE" if body == "NULL" else ""
        return f"CREATE OR REPLACE FUNCTION {function}(v text) RETURNS void LANGUAGE plpgsql {volatility} AS $$ BEGIN {body}; END $$"

    def any_function(self):
        return f"f{self.random.randrange(FUNCTIONS)}"

    def define_directly(self, function):
        sql = self.definition(function)
        self.history.append(f"at the server: {sql}")
        self.server.query(sql, dbname=self.dbname, user="app")

    def define(self, client, sql):
        self.history.append(f"{self.clients.index(client)}: {sql}")
        client.through.execute(sql)

    def any_call(self):
        function, value = self.any_function(), self.random.randint(1, 9)
        return self.random.choice(
            [
                f"SELECT {function}('{value}')",
                f"SELECT {function}('{value}')",
                f"INSERT INTO events VALUES ('{value}')",
                f"DO $$BEGIN PERFORM {function}('{value}'); END$$",
                f"SELECT {function}('{value}'); SELECT 1 / 0",
                f"SELECT set_limit(0.{value})",
                f"SET {self.random.choice(self.names)} = 'own{value}'",
                f"RESET {self.random.choice(self.names)}",
                "RESET ALL",
            ]
        )

    # Steps. Each gets the client that acts.

    def call(self, client):
        self.run(client, self.any_call())

    def change_by_name(self, client):
        name, value = self.random.choice([*self.names[-2:], "work_mem"]), f"{self.random.randint(1, 9)}MB"
        large = "/*" + " " * 4_300_000 + "*/"
        choices = [
            (f"SET {name} = '{value}'", None),
            (f"SET LOCAL {name} = '{value}'", None),
            (f"SET {name} = '{value}'; RESET work_mem", None),
            (f"RESET ALL; SET {name} = '{value}'", None),
            (f"RESET {name}", None),
            (f"SET LOCAL {name} = '{value}'; SET /* c */ {name} FROM CURRENT", None),
            (f"SELECT set_config('{name}', '{value}', false)", None),
            (f"SELECT set_config('{name}', '{value}', false) WHERE false", None),
            ("SELECT set_config(%s, %s, false)", [name, value]),
            ("SELECT set_config(%s, %s, %s)", [name, value, self.random.random() < 0.3]),
            (f"SELECT {large} set_config(%s, %s, false)", [name, value]),
            (f"SELECT {large} 'set {name}', set_config('work_mem', '{value}', false)", None),
            ("SELECT 1 / 0", None),
        ]
        sql, values = self.random.choice(choices)
        if large in sql and client not in self.may_be_pinned:  # pgbalancer does not read behind so long a comment
            self.may_be_pinned.append(client)
        self.run(client, sql, values)

    def discard(self, client):
        self.run(client, "DISCARD ALL")
        self.run(client, f"ROLLBACK -- {len(self.history)}")  # a new text with this tag makes psycopg forget what it has prepared

    def changes_by_name(self, client):
        """Outside a transaction, or in one that is partly or wholly rolled back."""
        if self.random.random() < 0.3:
            return self.change_by_name(client) if self.random.random() < 0.8 else self.discard(client)
        self.run(client, "BEGIN")
        late = self.random.choice([None, None, "work_mem", self.names[-1]])
        if late:
            self.run(client, f"DECLARE late CURSOR FOR SELECT set_config('{late}', '2MB', false)")
        self.run(client, "SAVEPOINT s")
        for _ in range(self.random.randint(1, 3)):
            self.change_by_name(client)
            if self.random.random() < 0.2:
                self.run(client, "ROLLBACK TO s")
        if late:
            self.run(client, "FETCH late")
        return self.run(client, self.random.choice(["COMMIT", "COMMIT", "ROLLBACK", "ROLLBACK; SET work_mem = '3MB'"]))

    def replace(self, client):
        self.define(client, self.definition(self.any_function()))

    def transaction(self, client):
        self.run(client, "BEGIN")
        function = self.any_function()
        self.run(client, f"SELECT {function}('1')")
        self.define(self.another(client), self.definition(function))
        self.run(client, "INSERT INTO events VALUES ('2')")  # taking a lock makes both twins see the new function
        self.run(client, f"SELECT {function}('3')")
        end = self.random.choice(["COMMIT", "COMMIT", "ROLLBACK", None])
        return self.run(client, end) if end else self.reconnect(client)

    def pin(self, client):
        function = f"pins{len(self.history)}"
        self.define(self.another(client), self.definition(function, PINNING_BODIES))
        self.run(client, f"SELECT {function}('{self.random.randint(1, 9)}')")
        for each in self.clients:
            self.compare(each)
        self.reconnect(client)

    def reconnect(self, client):
        number = self.clients.index(client)
        self.history.append(f"{number}: reconnects")
        client.close()
        self.clients[number] = self.connect()

    def reload(self, _):
        self.history.append("reload")
        self.balancer.reload()

    def restart(self, _=None):
        self.history.append("restart")
        self.close()
        self.balancer.stop()
        self.define_directly(self.any_function())
        self.balancer.start()
        self.clients = [self.connect() for _ in range(CLIENTS)]

    def replace_directly(self, _):
        """No function is called for the two seconds that ROUTING.md asks for."""
        self.define_directly(self.any_function())
        end = time.monotonic() + 2
        await_condition(lambda: time.monotonic() > end)

    def limit_pins(self):
        """A step needs up to two of a worker's three connections, so only one client may stay pinned."""
        self.may_be_pinned = [client for client in self.may_be_pinned if client in self.clients]
        while len(self.may_be_pinned) > 1:
            oldest = self.may_be_pinned.pop(0)
            self.compare(oldest)
            self.reconnect(oldest)

    def another(self, client):
        return self.random.choice([other for other in self.clients if other is not client])

    def play(self, steps, waits):
        for number in range(FUNCTIONS):
            self.define_directly(f"f{number}")
        self.restart()
        weights = {self.call: 30, self.replace: 6, self.transaction: 4, self.pin: 1, self.reconnect: 3, self.reload: 1, self.restart: 0.5}
        weights[self.changes_by_name] = 25
        plan = self.random.choices(list(weights), list(weights.values()), k=steps)
        if waits:
            plan[steps // 2] = self.replace_directly
        for step in plan:
            number = self.random.randrange(CLIENTS)
            step(self.clients[number])
            for other in [*self.random.sample(range(CLIENTS), 2), number]:
                self.compare(self.clients[other])
            self.limit_pins()
        for client in self.clients:
            self.compare(client)


@pytest.fixture
def play(make_balancer, cluster, dbname):
    def run(seed, waits):
        cluster.primary.query(SCHEMA, dbname=dbname)
        balancer = make_balancer(num_init_children=2, max_pool=3, start=False)
        seed = int(os.environ.get("FUNCTION_STATE_SEED", seed))
        with contextlib.closing(Scenario(seed, balancer, cluster.primary, dbname)) as scenario:
            scenario.play(60, waits)

    return run


@pytest.mark.parametrize("seed", range(3))
def test_clients_see_what_they_would_directly(play, seed):
    play(seed, waits=False)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(300))
def test_clients_see_what_they_would_directly_long(play, seed):
    play(seed, waits=seed % 10 == 0)
