"""currval() and lastval() return the session's own values, even if other sessions have used its server connection since."""

import contextlib
import threading

import pytest

from support import frontend as fe
from support import processes
from support.backend import sqlstates
from support.balancer import PgBalancer
from support.comparison import on_server, query, say
from support.raw_client import cancel, connected
from support.waiting import await_catalog, await_condition

pytestmark = pytest.mark.pooler_only

TABLES = """
CREATE TABLE serials (id serial, a int);
CREATE TABLE identities (id int GENERATED ALWAYS AS IDENTITY (START 100), a int);
CREATE SEQUENCE "Numbers" START 1000;
CREATE TABLE defaults (id bigint DEFAULT nextval('"Numbers"'), a int);
CREATE SEQUENCE drawn START 5000;
CREATE TABLE triggered (id bigint, a int);
CREATE FUNCTION draw() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.id := nextval('drawn'); RETURN NEW; END $$;
CREATE TRIGGER draws BEFORE INSERT ON triggered FOR EACH ROW EXECUTE FUNCTION draw();
CREATE TABLE lines (serial_id int, a int);
"""
SEQUENCES = {"serials": "serials_id_seq", "identities": "identities_id_seq", "defaults": '"Numbers"', "triggered": None}
ASK = "SELECT currval('serials_id_seq')"


@pytest.fixture
def tables(cluster, dbname):
    cluster.primary.query(TABLES, dbname=dbname, user="app")
    return dbname


def drawn_by(cluster, dbname, table, number):
    return str(cluster.primary.query(f"SELECT id FROM {table} WHERE a = {number}", dbname=dbname)[0][0])


@contextlib.contextmanager
def two(balancer, dbname, **startup):
    with connected(balancer, dbname, **startup) as a, connected(balancer, dbname, **startup) as b:
        yield a, b


def told(client, *messages):
    """The one value of the answer, or its error."""
    client.send(*messages)
    reply = client.receive_ready()
    return next(m.values[0].decode() if m.kind == b"D" else m.sqlstate for m in reply if m.kind in b"DE")


def test_the_first_lastval_of_each_application_is_right(one_server, cluster, tables):
    """Other sessions have used the sequence before, and have ended."""
    for number in range(6):
        with connected(one_server, tables, application_name=f"application {number}") as client:
            client.query(f"INSERT INTO serials (a) VALUES ({number})")
            assert client.value("SELECT LASTVAL()") == drawn_by(cluster, tables, "serials", number)


@pytest.mark.parametrize(
    "schema",
    [
        pytest.param("CREATE SEQUENCE s; CREATE TABLE t (id int DEFAULT nextval('s'::text))", id="text"),
        pytest.param("CREATE SEQUENCE s; CREATE DOMAIN d int DEFAULT nextval('s'); CREATE TABLE t (id d)", id="domain"),
        pytest.param(
            "CREATE TABLE root (id int GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME s)) PARTITION BY LIST (id);"
            "CREATE TABLE t PARTITION OF root DEFAULT",
            id="partition",
            marks=pytest.mark.since_postgres(17),
        ),
    ],
)
def test_a_sequence_on_which_the_table_does_not_depend(cluster, single_server_balancer, tables, schema):
    cluster.primary.query(schema, dbname=tables, user="app")
    with two(single_server_balancer, tables) as clients:
        await_catalog(clients[0], "lines")
        for _ in range(8):
            drawn = [client.value("INSERT INTO t DEFAULT VALUES RETURNING id") for client in clients]
            assert [client.value("SELECT lastval()") for client in clients] == drawn
            assert [client.value("SELECT currval('s')") for client in clients] == drawn


@pytest.mark.parametrize("servers", [1, 2])
def test_more_sessions_than_server_connections(make_balancer, cluster, tables, servers):
    """All sessions call nextval() first. Then they read their values in every way, as the first to do so in this pgbalancer."""
    balancer = make_balancer(num_init_children=1, max_pool=servers)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connected(balancer, tables)) for _ in range(5)]
        for client in clients:
            client.send(fe.parse("last", "SELECT lastval()"), fe.describe_statement("last"), fe.sync())
            assert client.receive_ready()[-1].status == "I"
        for table, sequence in SEQUENCES.items():
            for number, client in enumerate(clients):
                client.query(f"INSERT INTO {table} (a) VALUES ({number})")
            for number, client in enumerate(clients):
                mine = drawn_by(cluster, tables, table, number)
                assert told(client, fe.query("SELECT lastval()")) == mine
                assert told(client, fe.bind("", "last"), fe.execute(), fe.sync()) == mine
                if sequence is not None:
                    assert told(client, fe.query(f"SELECT currval('{sequence}')")) == mine
                    parameter = fe.parse("", "SELECT CURRVAL($1)") + fe.bind("", "", [sequence.encode()])
                    assert told(client, parameter, fe.describe_portal(""), fe.execute(), fe.sync()) == mine
        for number, client in enumerate(clients):
            mine = drawn_by(cluster, tables, "serials", number)
            client.query("BEGIN")
            line = f"INSERT INTO lines VALUES (currval('serials_id_seq'), {number}) RETURNING serial_id"
            assert told(client, fe.query(line)) == mine
            client.query("COMMIT")


def test_later_values_replace_earlier_ones(one_server, cluster, tables):
    with connected(one_server, tables) as client, connected(one_server, tables) as other:
        client.query("INSERT INTO serials (a) VALUES (1)")
        client.query("INSERT INTO identities (a) VALUES (1)")
        other.query("INSERT INTO serials (a) VALUES (2)")
        client.query("INSERT INTO serials (a) VALUES (3)")
        ask = "SELECT lastval() || ' ' || currval('serials_id_seq') || ' ' || currval('identities_id_seq')"
        assert client.value(ask) == "3 3 100"
        other.query("INSERT INTO identities (a) VALUES (2)")
        assert client.value(ask) == "3 3 100"
        client.query("DO $$ BEGIN PERFORM nextval('drawn'); END $$")
        assert client.value("SELECT lastval()") == "5000"
        client.query("DISCARD SEQUENCES")
        other.query("SELECT 1")
        assert told(client, fe.query("SELECT lastval()")) == "55000"
        assert told(client, fe.query("SELECT currval('serials_id_seq')")) == "55000"


DISCARDS = {
    "alone": [query("DISCARD SEQUENCES"), query(ASK)],
    "in a text": [query("CLOSE ALL; DISCARD SEQUENCES; DISCARD TEMP"), query(ASK)],
    "asked in the text": [query(f"{ASK}; DISCARD SEQUENCES; {ASK}")],
    "asked in the batch": [say(fe.extended("DISCARD SEQUENCES"), fe.extended(ASK), fe.sync())],
    "asked in the pipeline": [say(fe.query("SELECT 1; DISCARD SEQUENCES"), fe.query(ASK)), say()],
    "drawn again in the batch": [say(fe.extended("DISCARD SEQUENCES"), fe.extended("INSERT INTO serials (a) VALUES (3)"), fe.sync())],
    "skipped": [say(fe.extended("SELECT 1/0"), fe.extended("DISCARD SEQUENCES"), fe.sync(), fe.query(ASK)), say()],
    "not executed": [say(fe.parse("", "DISCARD SEQUENCES"), fe.bind(), fe.sync())],
    "in a failed transaction": [query("BEGIN"), query("SELECT 1/0"), query("DISCARD SEQUENCES"), query("ROLLBACK")],
    "executed in a later batch": [
        query("BEGIN"),
        say(fe.parse("", "DISCARD SEQUENCES"), fe.bind("p"), fe.sync()),
        say(fe.execute("p"), fe.sync(), fe.query(ASK)), say(),
        query("ROLLBACK"),
    ],
    "asked by a function call": [say(fe.extended("DISCARD SEQUENCES"), fe.function_call(2559, []))],
    "none before a copy": [
        say(fe.query("CLOSE ALL; COPY lines FROM STDIN"), until="G"),
        say(fe.copy_done(), fe.query(ASK)), say(),
    ],
    "alone on the server": [query(on_server("DISCARD SEQUENCES")), query(ASK)],
    "all": [query("DISCARD ALL")],
    "all on the server": [query(on_server("DISCARD ALL"))],
    "all in a transaction": [query("BEGIN"), query("INSERT INTO serials (a) VALUES (3)"), query("DISCARD ALL"), query("ROLLBACK")],
}


@pytest.mark.parametrize("case", DISCARDS)
def test_discard_drops_the_values_only_if_it_succeeds(one_server, same, case):
    """Session b takes the connection in between, so that a's values are saved. Session c must see nobody's values."""
    drawn = [query("INSERT INTO serials (a) VALUES (1)"), query("INSERT INTO serials (a) VALUES (2)", who="b"), query(ASK)]
    asked = [query("SELECT lastval()", who="c"), query(ASK), query("SELECT lastval()"), query(ASK, who="b")]
    same(one_server, *drawn, *DISCARDS[case], *asked, setup=TABLES)


def test_values_outlive_their_server_connection(make_balancer, cluster, tables):
    """The connection is closed after being idle, or to make room for another database."""
    balancer = make_balancer(num_init_children=1, max_pool=1, connection_life_time="200ms")

    def open_servers():
        return [row for row in balancer.show("POOL_PROCESSES") if row["database"] == tables]

    with connected(balancer, tables) as client:
        client.query("INSERT INTO serials (a) VALUES (1)")
        await_condition(lambda: not open_servers())
        assert client.value("SELECT lastval()") == "1"
        client.query("INSERT INTO serials (a) VALUES (2)")
        with connected(balancer, "postgres") as other:
            assert other.value("SELECT 1") == "1"
        assert client.value("SELECT currval('serials_id_seq')") == "2"


def test_the_first_lastval_after_many_inserts_is_right(one_server, cluster, tables):
    with two(one_server, tables, application_name="busy") as (a, b):
        for number in range(0, 500, 2):
            a.query(f"INSERT INTO serials (a) VALUES ({number})")
            b.query(f"INSERT INTO serials (a) VALUES ({number + 1})")
        assert told(a, fe.query("SELECT lastval()")) == drawn_by(cluster, tables, "serials", 498)
        assert told(b, fe.query("SELECT currval('serials_id_seq')")) == drawn_by(cluster, tables, "serials", 499)


def catalog_rows_read(cluster, dbname, *catalogs):
    """Waits until the server connections have ended, because they report their statistics then."""
    others = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND usename = 'app' AND pid <> pg_backend_pid()"
    await_condition(lambda: not cluster.primary.query(others, dbname=dbname, user="app"), what="the server connections have ended")
    rows = "SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_sys_tables WHERE relname = ANY (%s)"
    return cluster.primary.scalar(rows, [list(catalogs)], dbname=dbname, user="app")


def test_the_search_for_sequences_reads_few_rows_of_a_catalog_without_statistics(make_balancer, cluster, dbname):
    def run(sql):
        return cluster.primary.query(sql, dbname=dbname, user="app")

    schema = """CREATE SCHEMA s{0}; CREATE TABLE s{0}.users (id serial PRIMARY KEY);
                CREATE TABLE s{0}.orders (id serial PRIMARY KEY, buyer int REFERENCES s{0}.users ON DELETE CASCADE);
                CREATE TRIGGER touch BEFORE UPDATE ON s{0}.users FOR EACH ROW EXECUTE FUNCTION draw();"""
    run(TABLES + "".join(map(schema.format, range(40))))
    before = catalog_rows_read(cluster, dbname, "pg_depend")
    balancer = make_balancer(num_init_children=1, max_pool=1)
    with two(balancer, dbname) as (a, b):
        a.rows("INSERT INTO s1.users DEFAULT VALUES")
        b.rows("INSERT INTO serials (a) VALUES (1)")
        assert a.value("SELECT lastval()") == "1"
    balancer.stop()
    assert catalog_rows_read(cluster, dbname, "pg_depend") - before < 5 * run("SELECT count(*) FROM pg_depend")[0][0]


def test_the_search_for_sequences_scans_no_catalog_for_each_partition(make_balancer, cluster, tables):
    count, catalogs = 300, ("pg_constraint", "pg_inherits")
    partitions = "".join(map("CREATE TABLE events{0} PARTITION OF events FOR VALUES IN ({0});".format, range(count)))
    cluster.primary.query(
        f"CREATE TABLE events (id serial, a int CHECK (a >= 0)) PARTITION BY LIST (a); {partitions} ANALYZE pg_inherits",
        dbname=tables,
        user="app",
    )
    before = catalog_rows_read(cluster, tables, *catalogs)
    balancer = make_balancer(num_init_children=1, max_pool=1)
    with two(balancer, tables) as (a, b):
        await_catalog(a, "lines")
        for client in a, b:
            client.rows("INSERT INTO events (a) VALUES (1)")
        assert a.value("SELECT currval('events_id_seq')") == "1"
    balancer.stop()
    assert catalog_rows_read(cluster, tables, *catalogs) - before < count * count / 2


@pytest.mark.parametrize("action", ["CASCADE", "SET NULL", "SET DEFAULT"])
def test_the_search_for_sequences_follows_a_foreign_key(one_server, cluster, tables, action):
    cluster.primary.query(
        f"""CREATE TABLE parents (a int PRIMARY KEY); CREATE TABLE children (a int REFERENCES parents ON UPDATE {action});
            CREATE RULE logs AS ON UPDATE TO children DO ALSO INSERT INTO serials (a) VALUES (1);
            INSERT INTO parents VALUES (1); INSERT INTO children VALUES (1)""",
        dbname=tables,
        user="app",
    )
    with two(one_server, tables) as (a, b):
        await_catalog(a, "lines")
        a.rows("UPDATE parents SET a = 2")
        b.rows("INSERT INTO serials (a) VALUES (2)")
        assert a.value("SELECT currval('serials_id_seq')") == "1"


def test_currval_is_right_among_more_sequences_than_are_tried(one_server, cluster, dbname):
    many = "DO $$BEGIN FOR i IN 1..1050 LOOP EXECUTE format('CREATE SEQUENCE unused%s', i); COMMIT; END LOOP; END$$"
    opaque = "CREATE FUNCTION run(sql text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE sql; RETURN 1; END $$"
    for sql in many, TABLES, opaque:
        cluster.primary.query(sql, dbname=dbname, user="app")
    named = "INSERT INTO serials (a) VALUES (run('SELECT'))"
    hidden = "DO $$BEGIN INSERT INTO serials (a) VALUES (1); END$$"
    answers = []
    for statements in ["INSERT INTO serials (a) VALUES (1)", hidden], [named], [named]:
        with two(one_server, dbname) as (a, b):
            await_catalog(a, "lines")
            for sql in statements:
                a.rows(sql)
                b.rows("INSERT INTO identities (a) VALUES (1)")
            answers.append(told(a, fe.query("SELECT currval('serials_id_seq')")))
    assert answers == ["2", "3", "4"]


def test_values_of_a_table_that_was_created_directly_are_kept(one_server, cluster, tables):
    """The catalog facts do not have the table."""
    with two(one_server, tables) as (a, b):
        for client in (a, b):
            client.query("INSERT INTO lines VALUES (1, 1)")  # has the catalog read
        for late in "late", "later":
            cluster.primary.query(f"CREATE TABLE {late} (id serial, a int)", dbname=tables, user="app")
            a.query(f"INSERT INTO {late} (a) VALUES (1)")
            b.query(f"INSERT INTO {late} (a) VALUES (2)")
            assert told(a, fe.query("SELECT lastval()")) == "1"
            assert told(b, fe.query(f"SELECT currval('{late}_id_seq')")) == "2"


HIDDEN = {
    "function": ("SELECT more({0})", "serials", "serials_id_seq"),
    "function of a function": ("SELECT even_more({0})", "serials", "serials_id_seq"),
    "computed": ("SELECT somewhere('identities', {0})", "identities", "identities_id_seq"),
    "trigger": ("INSERT INTO triggered (a) VALUES ({0})", "triggered", "drawn"),
    "block": ("DO $$ BEGIN INSERT INTO serials (a) VALUES ({0}); END $$", "serials", "serials_id_seq"),
    "view": ("INSERT INTO seen (a) VALUES ({0})", "serials", "serials_id_seq"),
}


@pytest.mark.parametrize("way", HIDDEN)
def test_currval_follows_nextval_inside_functions(one_server, cluster, tables, way):
    cluster.primary.query(
        "CREATE FUNCTION more(x int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO serials (a) VALUES (x); END $$;"
        "CREATE FUNCTION even_more(x int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM more(x); END $$;"
        "CREATE FUNCTION somewhere(t text, x int) RETURNS void LANGUAGE plpgsql AS"
        "  $$ BEGIN EXECUTE format('INSERT INTO %I (a) VALUES ($1)', t) USING x; END $$;"
        "CREATE VIEW seen AS SELECT * FROM serials",
        dbname=tables,
        user="app",
    )
    draw, table, sequence = HIDDEN[way]
    with two(one_server, tables) as (a, b):
        b.query("INSERT INTO serials (a) VALUES (0)")
        for number in 1, 3:  # from where it draws is known the second time
            a.query(draw.format(number))
            b.query(draw.format(number + 1))
            assert told(a, fe.query(f"SELECT currval('{sequence}')")) == drawn_by(cluster, tables, table, number)
            assert told(b, fe.query(f"SELECT currval('{sequence}')")) == drawn_by(cluster, tables, table, number + 1)


def test_currval_sees_nextval_of_the_same_statement(one_server, cluster, tables):
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        a.query("INSERT INTO identities (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        line = "INSERT INTO serials (a) VALUES (3) RETURNING currval('serials_id_seq') || ' ' || currval('identities_id_seq')"
        assert told(a, fe.query(line)) == "3 100"


def test_a_statement_that_skips_nextval_keeps_the_earlier_value(one_server, cluster, tables):
    """Also in an open transaction."""
    with two(one_server, tables) as (a, b):
        for number in range(1, 4):
            a.query("INSERT INTO serials (a) VALUES (1)")
            b.query("INSERT INTO serials (a) VALUES (2)")
            a.query("INSERT INTO serials VALUES (-1, 3)")
            b.query("INSERT INTO serials VALUES (-1, 4)")
            assert told(a, fe.query("SELECT lastval()")) == str(2 * number - 1)
            b.query("BEGIN")
            b.query("INSERT INTO serials VALUES (-1, 5)")
            assert told(b, fe.query("SELECT lastval()")) == str(2 * number)
            b.query("COMMIT")


def test_currval_and_lastval_among_several_statements(one_server, cluster, tables):
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        a.query("INSERT INTO identities (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        assert told(a, fe.query("SELECT lastval(); SELECT 1")) == "100"
        b.query("SELECT 1")
        assert told(a, fe.query("INSERT INTO lines VALUES (1, 1); SELECT currval('serials_id_seq')")) == "1"
        b.query("INSERT INTO serials (a) VALUES (3)")
        ask = "SELECT lastval() || ' ' || currval('serials_id_seq') || ' ' || currval('identities_id_seq')"
        assert told(a, fe.query(f"INSERT INTO serials (a) VALUES (4); {ask}")) == "4 4 100"


@pytest.mark.parametrize("draw", ["SELECT setval('identities_id_seq', 7)", "INSERT INTO identities (a) VALUES (3)"])
def test_currval_after_nextval_of_another_sequence_in_one_batch(one_server, cluster, tables, draw):
    """pgbalancer cannot send a query of its own between the two statements."""
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        assert told(a, fe.query("SELECT lastval()")) == "1"
        b.query("INSERT INTO serials (a) VALUES (2)")
        ask = (fe.parse("", "SELECT currval('serials_id_seq')"), fe.bind(), fe.execute())
        a.send(fe.parse("", draw), fe.bind(), fe.execute(), *ask, fe.sync())
        reply = a.receive_ready()
        assert [m.sqlstate for m in reply if m.kind == b"E"] == []
        assert [m.values[0] for m in reply if m.kind == b"D"][-1] == b"1"


# Statements that carry a query, and how what they have got is seen.
CARRIERS = {
    "create table as": ("CREATE TABLE made AS SELECT {0} AS n", "SELECT n FROM made"),
    "create table as, nameless": ("CREATE TABLE made AS SELECT {0}", "SELECT json_agg(made) FROM made"),
    "select into": ("SELECT {0} AS n INTO made", "SELECT n FROM made"),
    "explain": ("EXPLAIN ANALYZE INSERT INTO lines VALUES (0, {0})", "SELECT a FROM lines"),
    "explain create": ("EXPLAIN (ANALYZE) CREATE TABLE made AS SELECT {0} AS n", "SELECT n FROM made"),
    "copy": ("COPY (INSERT INTO lines VALUES (0, {0}) RETURNING a) TO STDOUT", "SELECT a FROM lines"),
    "with": ("WITH l AS (INSERT INTO lines VALUES (0, {0}) RETURNING a) SELECT a FROM l", "SELECT a FROM lines"),
    "cursor": ("DECLARE c CURSOR FOR SELECT {0} AS n", "FETCH c"),
    "cursor that stays": ("DECLARE c CURSOR WITH HOLD FOR SELECT {0} AS n", "FETCH c"),
}


@pytest.mark.parametrize("way", ["simple", "extended"])
@pytest.mark.parametrize("question", ["lastval()", "currval('serials_id_seq')"])
@pytest.mark.parametrize("carrier", CARRIERS)
def test_currval_and_lastval_in_statements_that_contain_a_query(one_server, cluster, tables, carrier, question, way):
    """PostgreSQL is the oracle."""
    statement, look = CARRIERS[carrier]
    send = fe.query if way == "simple" else lambda sql: fe.extended(sql) + fe.sync()

    def outcome(client):
        client.query("BEGIN")
        told = client.ask(send(statement.format(question))) + client.ask(send(look))
        client.query("ROLLBACK")
        assert sqlstates(told) == []
        return [m.values for m in told if m.kind == b"D"][-1]

    with two(one_server, tables) as (a, b), connected(cluster.primary, tables) as direct:
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        direct.query("ALTER SEQUENCE serials_id_seq RESTART")
        direct.query("SELECT nextval('serials_id_seq')")
        assert outcome(a) == outcome(direct)


@pytest.mark.parametrize("question", ["lastval()", "currval('serials_id_seq')"])
def test_a_cursor_reads_the_value_when_it_is_fetched(one_server, cluster, tables, question):
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        a.query("BEGIN")
        a.query(f"DECLARE former CURSOR FOR SELECT {question}")
        a.query(f"DECLARE later CURSOR FOR SELECT {question}")
        assert told(a, fe.query("FETCH former")) == "1"
        a.query("INSERT INTO serials (a) VALUES (3)")
        assert told(a, fe.query("FETCH later")) == "3"


@pytest.mark.parametrize("question", ["lastval()", "currval('serials_id_seq')"])
def test_a_portal_reads_the_value_when_it_is_executed(one_server, tables, question):
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        a.query("BEGIN")
        a.ask(fe.parse("s", f"SELECT {question}"), fe.bind("former", "s"), fe.bind("later", "s"), fe.sync())
        assert told(a, fe.execute("former"), fe.sync()) == "1"
        a.query("INSERT INTO serials (a) VALUES (3)")
        assert told(a, fe.execute("later"), fe.sync()) == "3"


def test_currval_and_lastval_as_function_call_messages(one_server, cluster, tables):
    sequence = cluster.primary.query("SELECT 'serials_id_seq'::regclass::oid", dbname=tables)[0][0].to_bytes(4, "big")
    with two(one_server, tables) as clients:
        for number, client in enumerate(clients, 1):
            client.query(f"INSERT INTO serials (a) VALUES ({number})")
        for number, client in enumerate(clients, 1):
            for function, arguments in (2559, []), (1575, [sequence]):
                client.send(fe.function_call(function, arguments, [1] * len(arguments), 1))
                assert client.receive_ready()[0].payload[4:] == number.to_bytes(8, "big")


def test_setval_changes_lastval(one_server, cluster, tables):
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        assert told(a, fe.query("SELECT lastval()")) == "1"
        a.query("SELECT setval('serials_id_seq', 500)")
        assert told(a, fe.query("SELECT lastval()")) == "500"
        b.query("INSERT INTO serials (a) VALUES (3)")
        assert told(a, fe.query("SELECT lastval()")) == "500"


def test_lastval_in_a_transaction_locks_no_other_sequence(one_server, cluster, tables):
    """If a nextval() is hidden, only the sequences that the transaction has locked are read."""
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO identities (a) VALUES (1)")
        b.query("INSERT INTO identities (a) VALUES (2)")
        assert told(a, fe.query("SELECT lastval()")) == "100"
        a.query("BEGIN")
        a.query("DO $$ BEGIN EXECUTE 'SELECT nextval(''serials_id_seq'')'; END $$")
        assert told(a, fe.query("SELECT lastval() || ' ' || currval('serials_id_seq')")) == "1 1"
        locked = "SELECT relname FROM pg_locks JOIN pg_class c ON c.oid = relation WHERE relkind = 'S'"
        assert cluster.primary.query(locked, dbname=tables) == [("serials_id_seq",)]


ASKERS = """
CREATE FUNCTION mine() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN lastval(); END $$;
CREATE VIEW ours AS SELECT lastval() AS last;
CREATE TABLE asking (a int, id bigint DEFAULT lastval());
"""


@pytest.mark.parametrize("ask", ["SELECT mine()", "SELECT last FROM ours", "INSERT INTO asking (a) VALUES (1) RETURNING id"])
def test_lastval_inside_a_function(one_server, cluster, tables, ask):
    """On the server connection that ran nextval(), and on another one."""
    cluster.primary.query(ASKERS, dbname=tables, user="app")
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        assert told(a, fe.query(ask)) == "1"
        b.query("INSERT INTO serials (a) VALUES (2)")
        assert told(a, fe.query(ask)) == "1"
        assert told(a, fe.query("SELECT lastval()")) == "1"
        assert told(b, fe.query(ask)) == "2"


@pytest.mark.parametrize("named", [False, True])
def test_a_function_calls_lastval_after_begin_in_one_batch(one_server, cluster, tables, named):
    """As some drivers begin a transaction."""
    cluster.primary.query(ASKERS, dbname=tables, user="app")
    with two(one_server, tables) as (a, b):
        batch = fe.extended("BEGIN") + fe.extended("SELECT mine()") + fe.sync()
        if named:
            a.ask(fe.parse("begin", "BEGIN"), fe.parse("mine", "SELECT mine()"), fe.sync())
            batch = fe.bind("", "begin") + fe.execute() + fe.bind("", "mine") + fe.execute() + fe.sync()
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        assert told(a, batch) == "1"
        a.query("COMMIT")


def test_values_outlive_the_transaction_that_read_them(one_server, cluster, tables):
    """Also after a rollback or a reset of the session."""
    cluster.primary.query(ASKERS, dbname=tables, user="app")
    with two(one_server, tables) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        for undo in "ROLLBACK TO s; COMMIT", "ROLLBACK", "COMMIT":
            a.query("BEGIN")
            a.query("SAVEPOINT s")
            assert told(a, fe.query("SELECT mine()")) == "1"
            assert told(a, fe.query("SELECT mine()")) == "1"
            a.query(undo)
        for discard in "DISCARD TEMP", "DISCARD PLANS", "SELECT 1":
            a.query(discard)
            assert told(a, fe.query("SELECT mine()")) == "1"
        a.query("DISCARD SEQUENCES")
        assert told(a, fe.query("SELECT mine()")) == "55000"
        assert told(b, fe.query("SELECT mine()")) == "2"
        b.query("INSERT INTO serials (a) VALUES (3)")
        assert told(b, fe.query("SELECT mine()")) == "3"


@pytest.fixture
def foreign(cluster, tables):
    """The tables, which the role of the sessions may use, and does not own."""
    others = cluster.primary.query("SELECT datname FROM pg_database WHERE datdba = 'app'::regrole AND datname <> %s", [tables])
    cluster.primary.query(
        "CREATE FUNCTION last() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN lastval(); END $$;"
        "CREATE FUNCTION current() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN currval('serials_id_seq'); END $$;"
        "REASSIGN OWNED BY app TO postgres; GRANT ALL ON ALL TABLES IN SCHEMA public TO app;"
        "GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO app",
        dbname=tables,
    )
    for (name,) in others:  # REASSIGN OWNED has also taken the databases that later tests use
        cluster.primary.query(f'ALTER DATABASE "{name}" OWNER TO app')
    return tables


def test_functions_read_values_of_sequences_with_another_owner(one_server, cluster, foreign):
    """lastval() needs no right to the sequence. currval() is refused with a hint, and is never wrong."""
    with two(one_server, foreign) as (a, b):
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        assert told(a, fe.query("SELECT last()")) == "1"
        for question in fe.query("SELECT current()"), fe.extended("SELECT current()") + fe.sync():
            (error,) = [m for m in a.ask(question) if m.kind == b"E"]
            assert error.sqlstate == "55000" and "owns the sequence" in error.fields["H"]
        assert told(a, fe.query("SELECT currval('serials_id_seq')")) == "1"
        cluster.primary.query("ALTER TABLE serials OWNER TO app", dbname=foreign)
        b.query("SELECT 1")
        assert told(a, fe.query("SELECT current()")) == "1"


def test_functions_read_any_value_while_connections_suffice(make_balancer, cluster, foreign):
    """Also of sequences with another owner, because no other session has used the server connection."""
    balancer = make_balancer(num_init_children=1, max_pool=3)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connected(balancer, foreign)) for _ in range(3)]
        for statement in ("BEGIN; SELECT 1", "COMMIT"):  # a session waits only 200 ms for a connection to be opened
            for client in clients:
                client.query(statement)
        for number in range(12):
            for client in clients:
                client.query(f"INSERT INTO serials (a) VALUES ({number})")
            drawn = cluster.primary.query(f"SELECT id FROM serials WHERE a = {number} ORDER BY id", dbname=foreign)
            assert [told(client, fe.query("SELECT current()")) for client in clients] == [str(row[0]) for row in drawn]


# The restore pauses between its tries, and gives up after a second. A client that polls could miss that, so the server does.
AWAIT_PAUSE_OF_RESTORE = """DO $$ BEGIN
  WHILE NOT EXISTS (SELECT FROM pg_stat_activity
                     WHERE datname = current_database() AND wait_event = 'PgSleep' AND pid <> pg_backend_pid()) LOOP
    PERFORM pg_sleep(0.002), pg_stat_clear_snapshot();
  END LOOP;
END $$"""


def test_values_are_restored_while_another_transaction_holds_the_sequence(one_server, cluster, tables):
    """The restore waits for that transaction, and does not disturb it."""
    cluster.primary.query(ASKERS.replace("lastval()", "currval('serials_id_seq')"), dbname=tables, user="app")
    with two(one_server, tables) as (a, b), connected(cluster.primary, tables) as holder:
        a.query("INSERT INTO serials (a) VALUES (1)")
        b.query("INSERT INTO serials (a) VALUES (2)")
        holder.query("BEGIN")
        holder.query("INSERT INTO serials (a) VALUES (3)")
        a.send(fe.query("SELECT mine()"))
        assert told(holder, fe.query(f"{AWAIT_PAUSE_OF_RESTORE}; SELECT nextval('serials_id_seq'); COMMIT")) == "4"
        assert [m.values for m in a.receive_ready() if m.kind == b"D"] == [[b"1"]]
        holder.query("BEGIN")
        holder.query("INSERT INTO serials (a) VALUES (5)")
        b.query("SELECT 1")
        assert told(b, fe.query("SELECT mine()")) == "55000"
        holder.query("COMMIT")
        assert told(b, fe.query("SELECT mine()")) == "2"


# Where no text shows that lastval() or currval() is asked for.
OUT_OF_SIGHT = """
CREATE FUNCTION asked() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN {0}; END $$;
CREATE FUNCTION asked_by_another() RETURNS bigint LANGUAGE sql STABLE AS $$ SELECT asked() $$;
CREATE PROCEDURE noted() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO lines VALUES (0, {0}); END $$;
CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.a := {0}; RETURN NEW; END $$;
CREATE VIEW shown AS SELECT {0} AS n;
CREATE TABLE filled (a int, n bigint DEFAULT {0});
CREATE TABLE touched (a int);
INSERT INTO touched VALUES (0);
CREATE TRIGGER fills BEFORE UPDATE ON touched FOR EACH ROW EXECUTE FUNCTION fill();
CREATE TRIGGER fills BEFORE INSERT ON lines FOR EACH ROW WHEN (NEW.serial_id < 0) EXECUTE FUNCTION fill();
CREATE MATERIALIZED VIEW kept AS SELECT {0} AS n WITH NO DATA;
"""
AS_BEFORE = "TRUNCATE lines; DROP MATERIALIZED VIEW IF EXISTS made; ALTER TABLE touched DROP COLUMN IF EXISTS n"
HIDDEN_QUESTIONS = {
    "function": ["SELECT asked()"],
    "function of a function": ["SELECT asked_by_another()"],
    "procedure": ["CALL noted()", "SELECT a FROM lines"],
    "procedure's argument": ["CALL noted_as({0})", "SELECT a FROM lines"],
    "block": ["DO $$ BEGIN INSERT INTO lines VALUES (0, {0}); END $$", "SELECT a FROM lines"],
    "view": ["SELECT n FROM shown"],
    "default": ["INSERT INTO filled (a) VALUES (1) RETURNING n"],
    "trigger": ["INSERT INTO lines VALUES (-1, 0) RETURNING a"],
    "trigger of a change": ["UPDATE touched SET a = 1 RETURNING a"],
    "materialized view": ["CREATE MATERIALIZED VIEW made AS SELECT {0} AS n", "SELECT n, pg_get_viewdef('made') FROM made"],
    "refreshed view": ["REFRESH MATERIALIZED VIEW kept", "SELECT n FROM kept"],
    "new column": ["ALTER TABLE touched ADD COLUMN n bigint DEFAULT {0}", "SELECT n FROM touched"],
    "statement": ["PREPARE p AS SELECT {0}", "EXECUTE p"],
    "several": ["SELECT 1; SELECT asked()"],
}


@pytest.mark.parametrize("way", ["simple", "extended", "in a transaction"])
@pytest.mark.parametrize("question", ["lastval()", "currval('serials_id_seq')"])
def test_currval_and_lastval_that_the_statements_text_does_not_show(one_server, cluster, tables, question, way):
    """On another server connection than the one that ran nextval(). PostgreSQL is the oracle."""
    send = (lambda sql: fe.extended(sql) + fe.sync()) if way == "extended" else fe.query
    catalog = OUT_OF_SIGHT + "CREATE PROCEDURE noted_as(n bigint) LANGUAGE sql AS $$ INSERT INTO lines VALUES (0, n) $$;"
    cluster.primary.query(catalog.format(question), dbname=tables, user="app")

    def outcome(client, hidden):
        if way == "in a transaction":
            client.query("BEGIN")
            client.query("SELECT count(*) FROM lines")
        told = [m for sql in HIDDEN_QUESTIONS[hidden] for m in client.ask(send(sql.format(question)))]
        for undo in "ROLLBACK", on_server("DEALLOCATE ALL"), AS_BEFORE:
            client.query(undo)
        return sqlstates(told) or [m.values for m in told if m.kind == b"D"][-1]

    def sequence():
        return cluster.primary.query("SELECT last_value, is_called FROM serials_id_seq", dbname=tables)

    asked = [hidden for hidden in HIDDEN_QUESTIONS if hidden != "several" or way != "extended"]
    answers = {}
    with two(one_server, tables) as (a, b):
        for number, hidden in enumerate(asked):
            a.query("INSERT INTO serials (a) VALUES (1)")
            b.query("INSERT INTO serials (a) VALUES (2)")
            answers[hidden] = outcome(a, hidden)
            assert sequence() == [(2 * number + 2, True)], hidden
    with connected(cluster.primary, tables) as direct:
        for number, hidden in enumerate(asked):
            direct.query(f"ALTER SEQUENCE serials_id_seq RESTART {2 * number + 1}")
            direct.query("SELECT nextval('serials_id_seq')")
            assert answers[hidden] == outcome(direct, hidden), hidden


def test_a_pin_ends_although_the_session_has_sequence_values(one_server, tables):
    """Other sessions are served then."""
    with two(one_server, tables) as (a, b):
        assert told(a, fe.query("SELECT lastval()")) == "55000"  # its application may ask again
        a.query("CREATE TEMP TABLE mine (a int)")
        a.query("INSERT INTO serials (a) VALUES (1)")
        a.query("DROP TABLE mine")
        assert told(b, fe.query("SELECT 'served'")) == "served"
        assert told(a, fe.query("SELECT lastval()")) == "1"


def test_a_session_that_keeps_calling_nextval_lets_others_run(one_server, cluster, tables):
    """Also if a function might read its values."""
    cluster.primary.query(ASKERS, dbname=tables, user="app")
    served = threading.Event()
    with two(one_server, tables) as (a, b):

        def draw():
            while not served.is_set():
                a.query("INSERT INTO serials (a) VALUES (1)")

        busy = threading.Thread(target=draw)
        busy.start()
        try:
            for _ in range(3):
                assert told(b, fe.query("SELECT 'served'")) == "served"
        finally:
            served.set()
            busy.join()


@pytest.mark.parametrize("begin", [False, True])
@pytest.mark.parametrize("ask", ["SELECT lastval()", "INSERT INTO serials (a) VALUES (1) RETURNING lastval()"])
def test_a_cancel_request_while_values_are_fetched_hits_the_waiting_statement(make_balancer, cluster, tables, ask, begin):
    """However short that statement is. It hits no later statement."""
    balancer = make_balancer(num_init_children=1)
    serials = [f"s{number}" for number in range(50)]
    cluster.primary.query(f"CREATE TABLE many (a int, {' serial, '.join(serials)} serial)", dbname=tables, user="app")
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND wait_event_type = 'Lock'"
    with connected(balancer, tables, work_mem="7MB") as client, connected(cluster.primary, tables, user="postgres") as holder:
        await_catalog(client, "lines")  # a later reading would fetch the numbers too early
        client.query("INSERT INTO many (a) VALUES (1)")
        # The last sequence stays unlocked: lastval() is lost if its fetch waits for 100 ms.
        holder.query("BEGIN;" + "".join(f"ALTER SEQUENCE many_{name}_seq CACHE 2;" for name in serials[:-1]))
        if begin:
            client.query("BEGIN")
        # Only a server connection that was started with its settings can run this, and that has not drawn the numbers.
        client.send(fe.query(f"RESET work_mem; {ask}"))
        await_condition(lambda: cluster.primary.scalar(waiting, [tables]) == 1)
        cancel(balancer, client.key)
        holder.query("ROLLBACK")
        reply = client.receive_ready()
        assert sqlstates(reply) == ["57014"] and reply[-1].status == ("E" if begin else "I")
        if begin:
            client.query("ROLLBACK")
        assert client.value("SELECT concat_ws(' ', lastval(), current_setting('work_mem'), count(*)) FROM serials") == "1 7MB 0"


def test_a_request_is_answered_while_the_next_one_waits_for_values(make_balancer, cluster, tables):
    balancer = make_balancer(num_init_children=1)
    with connected(balancer, tables, work_mem="7MB") as client:
        await_catalog(client, "lines")
        with processes.stopped(int(client.value("INSERT INTO serials (a) VALUES (1) RETURNING pg_backend_pid()"))):
            client.rows("RESET work_mem; SELECT 1")  # moves the session to a connection that was started with its settings
            client.send(fe.query("SELECT 1"), fe.query(ASK))
            assert sqlstates(client.receive_ready()) == []
        assert told(client) == "1"


@pytest.mark.parametrize("settings", [{}, {"sequence_pin": "off"}, {"sequence_pin": "off", "server_reset_query_always": "on"}], ids=str)
def test_a_session_continues_while_the_pool_uses_the_connection_with_its_values(session_directory, stack, pair, settings):
    """After a server's reload, the pool reads the defaults on the next free connection. No other client ends a wait by chance."""
    dbname = stack.enter_context(pair.database("reloaded"))
    pair.primary.query(TABLES, dbname=dbname, user="app")
    pair.primary.query(f"ALTER DATABASE {dbname} SET log_statement = 'all'")
    balancer = PgBalancer(session_directory, pair, num_init_children=1, **settings)
    stack.callback(balancer.stop)
    client = stack.enter_context(connected(balancer, dbname))
    await_catalog(client, "lines")
    client.query("BEGIN; INSERT INTO lines VALUES (0, 0)")
    balancer.query("INSERT INTO lines VALUES (0, 0)", dbname=dbname)  # opens a second server connection
    client.query("COMMIT")

    def count_readings():
        return pair.primary.log_text().count("SHOW default_transaction_isolation")

    def insert_and_count():
        # The last INSERT asks for a connection at the moment at which the transaction returns its own.
        insert = "INSERT INTO serials (a) VALUES (0)"
        client.send(fe.query("BEGIN"), fe.query(f"{insert}; COMMIT"), fe.query(insert))
        assert [sqlstates(client.receive_ready()) for _ in range(3)] == [[], [], []]
        pair.primary.reload()
        return count_readings()

    before = count_readings()
    await_condition(lambda: insert_and_count() >= before + 2, 20, "the pool reads the defaults twice", 0.1)


@pytest.mark.parametrize("change", ["user", "role", "revoke"])
def test_currval_if_the_first_schema_in_search_path_may_not_be_used(one_server, cluster, tables, change):
    """The same INSERT reaches first.serials until the rights change, and public.serials from then on."""
    schema = "CREATE SCHEMA first; CREATE TABLE first.serials (id serial, a int); ALTER TABLE first.serials OWNER TO app;"
    grants = "" if change == "user" else f"GRANT USAGE ON SCHEMA first TO app; CREATE ROLE {tables}_guest ROLE app"
    cluster.primary.query(f"{schema} GRANT ALL ON serials, serials_id_seq TO PUBLIC; {grants}", dbname=tables)

    def assert_own_values(user, role="NONE"):
        with two(one_server, tables, user=user, search_path="first, public") as clients:
            await_catalog(clients[0], "lines")
            for client in clients:
                client.rows(f"SET ROLE {role}")
            for _ in range(3):
                ids = [client.value("INSERT INTO serials (a) VALUES (1) RETURNING id") for client in clients]
                assert [client.value("SELECT currval('serials_id_seq')") for client in clients] == ids

    assert_own_values("postgres" if change == "user" else "app")
    if change == "revoke":
        with connected(one_server, tables, user="postgres") as admin:
            admin.rows("REVOKE USAGE ON SCHEMA first FROM app")
    assert_own_values("app", f"{tables}_guest" if change == "role" else "NONE")
