"""Every kind of wait meets a cancel request, a timeout, a disconnect, PAUSE, a lost server and a hand-over.

A function for each wait brings a session into that wait, and returns once the wait is visible from outside.
"""

import itertools
from contextlib import closing
from pathlib import Path

import pytest

from support import frontend as fe
from support import processes
from support.backend import sqlstates
from support.catalog_queries import CATALOG_QUERY
from support.directory import ROOT_DN, Directory, person, unit
from support.holding_proxy import HoldingProxy
from support.postgres import HOST, USERS
from support.raw_client import cancel
from support.waiting import await_condition
from support.waiting_session import CONNECTIONS, OWN_SETTING, Scene, port_of

pytestmark = [pytest.mark.pooler_only, pytest.mark.plain_only("the proxy reads the requests, and clients change workers")]

# What the client gets after the event, in order; see Scene.next_answer(). 7MB is the result of most statements.
# At "/", the test provides what the session waits for. At "RESUME", the session must be waiting for the pause to end.
# At "gone", the console must stop listing the client.
OUTCOMES = """
wait                 | cancel        | timeout       | disconnect | pause            | lost_server   | hand_over
free_connection      | 57014 /       | FATAL:57014 / | gone /     | / RESUME 7MB     | 7MB /         | 7MB /
full_server_socket   | / 57014       | FATAL:57014 / | gone /     | / 7MB            | / 40001       | / 7MB
full_reply_queue     | 57014 /       | FATAL:57014 / | gone /     | / 7MB            | 40001 /       | / 7MB
full_client_socket   | / 57014 7MB   | gone / closed | gone /     | / 300 7MB        | / closed      | / 300 7MB
end_of_statement     | 57014 7MB /   | FATAL:57014 / | gone /     | / 7MB RESUME 7MB | 40001 7MB /   | / 7MB 7MB
earlier_parse        | 57014 26000 / | FATAL:57014 / | gone /     | / ok RESUME 7MB  | 40001 26000 / | / ok 7MB
end_of_pause         | 57014 /       | FATAL:57014 / | gone /     | RESUME 7MB /     | FATAL:57P01 / | / 7MB
schema_change        | 57014 /       | FATAL:57014 / | gone /     | / RESUME ok      | / ok          | / ok
wal_position         | 57014 /       | FATAL:57014 / | gone /     | / success        | / success     | / success
settings_replay      | / 57014       | FATAL:57014 / | gone /     | / 7MB            | / 7MB         | / 7MB
probe                | / ok          | FATAL:57014 / | gone /     | / ok             | FATAL:57P01 / | / ok
own_catalog_query    | / ok          | FATAL:57014 / | gone /     | / ok             | FATAL:57P01 / | / ok
others_catalog_query | / 7MB         | FATAL:57014 / | gone /     | / 7MB            | FATAL:57P01 / | / 7MB
others_ddl_commit    | / 7MB         | FATAL:57014 / | gone /     | / 7MB            | FATAL:57P01 / | / 7MB
sequence_values      | / 57014       | FATAL:57014 / | gone /     | / t              | / 55000       | / t
ticket               | / ok          | FATAL:57014 / | gone /     | / ok             | / ok          | / ok
isolation_level      | / success ok  | FATAL:57014 / | gone /     | / success ok     | 40001 ok /    | / success ok
listener_move        | / 57014       | FATAL:57014 / | gone /     | / RESUME 7MB     | FATAL:57P01 / | / 7MB
signal_privilege     | / 57014       | FATAL:57014 / | gone /     | / t              | / t           | / t
signal_delivery      | / 57014       | FATAL:57014 / | / gone     | / t              | / t           | / t
unused_database      | 57014 /       | FATAL:57014 / | gone /     | / ok             | / ok          | / ok
auth_query           | / ok          | closed /      | gone /     | / RESUME ok      | / ok          | / ok
ldap                 | / ok          | closed /      | gone /     | / RESUME ok      | FATAL:28000 / | / ok
login_connection     | / ok          | FATAL:53300 / | gone /     | / RESUME ok      | ok /          | ok /
login_settings       | / ok          | FATAL:08006 / | gone /     | / ok             | / ok          | / ok
console_command      | 57014 /       | / ok          | gone /     | / ok             | ok /          | / ok
cancel_delivery      | / closed      | closed /      | / gone     | / closed         | closed /      | / closed
"""

LOCKED_READ = f"{OWN_SETTING} FROM locked"
CANCEL_REQUEST = fe.cancel_request(0, b"")[4:8]
_numbers = itertools.count()


# -- Waits for a connection, a socket or an earlier statement.


def free_connection(scene):
    client = scene.start_session()
    scene.take_all_connections()
    client.send(fe.query(OWN_SETTING))
    scene.await_queued()


def send_to_locked_table(scene, *messages):
    client = scene.start_session()
    scene.lock_table()
    client.send(*messages)
    scene.await_lock_wait()


def full_server_socket(scene):
    send_to_locked_table(scene, fe.extended(LOCKED_READ), fe.flush())
    # Three TCP connections lead to the server, and the kernel may enlarge their buffers up to these limits.
    buffers = sum(int(Path("/proc/sys/net/ipv4", name).read_text().split()[-1]) for name in ("tcp_rmem", "tcp_wmem"))
    scene.send_until_full(fe.extended(f"{OWN_SETTING}, length($1)", [b"x" * (3 * buffers + 4_000_000)]) + fe.sync())


def full_reply_queue(scene):
    send_to_locked_table(scene, fe.parse("", LOCKED_READ), (fe.bind() + fe.execute()) * 2100, fe.sync())  # above 4,096 replies


def full_client_socket(scene):
    client = scene.start_session()
    client.send(fe.query("SELECT n, repeat('x', 200000) FROM generate_series(1, 300) n"))
    await_condition(lambda: any(map(scene.has_stopped_reading, scene.proxy.answering_sockets())), what="the client's socket is full")
    client.send(fe.query(OWN_SETTING))


def replace_connections(scene):
    scene.console.rows("RECONNECT")
    scene.console.rows("WAIT_CLOSE")


def end_of_statement(scene):
    """pgbalancer sends nothing behind a statement that carries the session's settings to a new connection."""
    scene.start_session()
    replace_connections(scene)
    scene.lock_table()
    scene.client.send(fe.query(LOCKED_READ), fe.query(OWN_SETTING))
    scene.await_lock_wait()


def earlier_parse(scene):
    send_to_locked_table(scene, fe.parse("s", LOCKED_READ), fe.sync(), fe.bind("", "s"), fe.execute(), fe.sync())


def end_of_pause(scene):
    client = scene.start_session()
    client.rows("SELECT pg_advisory_lock(1)")
    scene.console.rows(f"PAUSE {scene.dbname}")
    client.send(fe.query(OWN_SETTING))
    scene.await_queued()
    scene.on_release.append(lambda: resume(scene))


def schema_change(scene):
    client = scene.start_session()
    scene.lock_table()
    client.send(fe.query(f"ALTER TABLE locked ADD c{next(_numbers)} int"))
    client.receive_until(b"N")


def wal_position(scene):
    client = scene.start_session()
    size = 1_000_000
    position = scene.server.scalar("SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint") + size
    wait = "WAIT FOR LSN '{:X}/{:X}' WITH (MODE 'primary_flush')"
    await_condition(lambda: client.rows(wait.format(0, 1)), what="the primary's position is known")
    client.send(fe.query(wait.format(*divmod(position, 1 << 32))))
    assert client.is_silent(0.05)
    scene.on_release.append(lambda: scene.server.query(f"SELECT pg_logical_emit_message(true, '', repeat('x', {size}))"))


# -- Waits for pgbalancer's own queries.


def send_and_hold(scene, sql, *signs):
    scene.proxy.hold(*signs)
    scene.client.send(fe.query(sql))
    scene.proxy.await_held()


def settings_replay(scene):
    scene.start_session().rows("SET client_encoding = 'LATIN1'")  # this setting cannot travel with the statement
    replace_connections(scene)
    send_and_hold(scene, OWN_SETTING, b"LATIN1")


def probe(scene):
    scene.start_session().rows("SET work_mem = '5MB'")
    send_and_hold(scene, "DO $$ BEGIN EXECUTE 'SET work_mem = ' || 7 * 1024; END $$", b"'setting'")


def new_function():
    """The call and the definition of a function that sets work_mem, and a custom setting that only the catalog reveals."""
    name = f"f{next(_numbers)}"
    body = f"SELECT set_config('app.{name}', 'on', false); SELECT set_config('work_mem', '7MB', false)"
    return f"{name}()", f"CREATE FUNCTION {name}() RETURNS text LANGUAGE sql AS $$ {body} $$"


def own_catalog_query(scene):
    scene.start_session().rows("SET work_mem = '5MB'")
    call, definition = new_function()
    send_and_hold(scene, f"{definition}; DO $$ BEGIN PERFORM {call}; END $$", CATALOG_QUERY)


def call_new_function(scene, *signs):
    """The end of a pin needs a probe, which must know the functions that other sessions create: one for each held answer."""
    scene.settings = {"user_name0": "postgres", "user_query_timeout0": "1h"}  # a creator's timeout would end the session's wait
    client = scene.start_session()
    client.rows("SET work_mem = '5MB'; SELECT pg_advisory_lock(1)")
    for sign, creator in zip(signs, neighbours(scene, len(signs), scene.dbname, user="postgres")):
        call, definition = new_function()
        scene.proxy.hold(sign)
        creator.send(fe.query(definition))
        scene.proxy.await_held()
        await_condition(lambda: scene.server.scalar("SELECT to_regprocedure(%s)", [call], dbname=scene.dbname))
    client.send(fe.query(f"SELECT {call}, pg_advisory_unlock_all()"))
    scene.await_result()


def others_catalog_query(scene):
    call_new_function(scene, CATALOG_QUERY)


def others_ddl_commit(scene):
    """This wait ends at the worker's next tick. A later event finds the session waiting for the catalog, with the same outcome."""
    call_new_function(scene, CATALOG_QUERY, b"CREATE FUNCTION")


def sequence_values(scene):
    client = scene.start_session(work_mem="7MB")
    scene.keeps_own_connection = True  # otherwise the error depends on which loss the worker sees first
    scene.proxy.hold(b"pg_catalog.lastval()")
    client.rows("INSERT INTO numbered DEFAULT VALUES")
    client.send(fe.query("RESET work_mem; SELECT lastval() > 0"))  # RESET needs a connection with the startup settings
    scene.proxy.await_held()


def ticket(scene):
    scene.start_session().rows("SET pgbalancer.report_ticket = on")
    send_and_hold(scene, "INSERT INTO numbered VALUES (0)", b"pg_current_wal_insert_lsn")


def isolation_level(scene):
    scene.start_session().rows("BEGIN; SELECT 1")
    send_and_hold(scene, "WAIT FOR LSN '0/1'", b"transaction_isolation")
    scene.client.send(fe.query("ROLLBACK"))


def listener_move(scene):
    client = scene.start_session()
    for listener in client, *neighbours(scene, 1, scene.dbname):
        listener.rows("LISTEN news")
    await_condition(lambda: not any(row["link"] for row in scene.show("CLIENTS")), what="the listeners share a connection")
    send_and_hold(scene, OWN_SETTING, b"LISTEN", b"news")


def signal_privilege(scene):
    scene.start_session()
    send_and_hold(scene, f"SELECT pg_cancel_backend({scene.connect().key[0]})", b"pg_signal_backend")


def signal_delivery(scene):
    send_to_locked_table(scene, fe.query(LOCKED_READ))
    target, scene.client = scene.client, scene.connect(work_mem="7MB")
    send_and_hold(scene, f"SELECT pg_cancel_backend({target.key[0]})", CANCEL_REQUEST)


def unused_database(scene):
    client = scene.start_session()
    scene.server.query("CREATE DATABASE dropped OWNER app")
    scene.stack.callback(scene.server.query, "DROP DATABASE IF EXISTS dropped WITH (FORCE)")
    scene.on_release.append(scene.connect("dropped").close)
    if scene.worker_count > 1:
        scene.crowd = gather_crowd(scene)  # now, because the wait ends after five seconds
    client.send(fe.query("DROP DATABASE dropped"))
    await_condition(lambda: scene.count_at_server("state = 'idle' AND query ~ 'AND NOT datistemplate'"), what="the privilege is checked")


# -- Waits of logins, the console and cancel requests.


def log_in_with_password(scene, method, **settings):
    rules = scene.directory.make("rules") / "pool_hba.conf"
    rules.write_text(f"host all other all {method}\nhost all all all trust\n")
    scene.start(enable_pool_hba="on", pool_hba_file=rules, login_failure_delay=0, **settings)
    scene.connect()  # the console now knows the database
    scene.time_limit = "client_login_timeout"
    scene.proxies[-1].hold(b"other")
    scene.begin_login("other")
    scene.client.send(fe.password(USERS["other"]))


def auth_query(scene):
    log_in_with_password(scene, "password", auth_user="postgres")
    scene.proxy.await_held()
    assert scene.count_at_server("usename = 'other'") == 0


def ldap(scene):
    directory = Directory(scene.directory, [unit("people"), person("other", USERS["other"])])
    scene.stack.callback(directory.stop)
    proxy = scene.stack.enter_context(closing(HoldingProxy(directory.port)))
    scene.proxies.append(proxy)
    log_in_with_password(scene, f'ldap ldapserver={HOST} ldapport={proxy.port} ldapprefix="uid=" ldapsuffix=",ou=people,{ROOT_DN}"')
    proxy.await_held()


def login_connection(scene):
    scene.start()
    scene.take_all_connections()
    scene.time_limit = "query_wait_timeout"
    scene.begin_login("app")
    scene.await_queued()


def login_settings(scene):
    scene.start()
    scene.connect()
    scene.time_limit = "query_wait_timeout"
    scene.proxy.hold(b"7MB")
    scene.begin_login("app")
    scene.proxy.await_held()


def console_command(scene):
    busy = scene.start_session()
    busy.rows("BEGIN; SELECT 1")
    scene.on_release.append(busy.close)
    scene.client, scene.is_console = scene.open_console(), True
    scene.client.rows("RECONNECT")
    scene.client.send(fe.query("WAIT_CLOSE"))
    assert scene.client.is_silent(0.05)


def cancel_delivery(scene):
    send_to_locked_table(scene, fe.query(LOCKED_READ))
    target, scene.client = scene.client, scene.open_socket()
    scene.time_limit = "client_login_timeout"
    scene.proxy.hold(CANCEL_REQUEST)
    scene.client.send(fe.cancel_request(*target.key))
    scene.proxy.await_held()


# -- The events.


def on_cancel(scene):
    cancel(scene.balancer, scene.client.key or (0, bytes(4)))  # before its login has ended, a client has no key


def on_timeout(scene):
    scene.console.rows(f"SET {scene.time_limit} = 0.005")
    scene.on_release.insert(0, lambda: scene.console.rows(f"SET {scene.time_limit} = 0"))


def on_disconnect(scene):
    assert scene.state_at(port_of(scene.client)) is not None
    scene.client.close()


def on_pause(scene):
    scene.pauser = scene.open_console()
    scene.pauser.send(fe.query(f"PAUSE {scene.dbname}"))
    await_condition(scene.is_paused)


def on_lost_server(scene):
    with processes.stopped(scene.worker_of(scene.client)):  # the worker finds all connections broken at once
        for proxy in scene.proxies:
            proxy.cut(only_held=scene.keeps_own_connection)


def on_hand_over(scene):
    """The session's worker runs out of server connections, while the other worker has some to spare."""
    if scene.takers:  # only a move can get the session a connection
        home = scene.worker_of(scene.client)
        for taker in set(scene.takers) - set(scene.clients_at(home, scene.takers)):
            taker.rows("COMMIT")
        return
    home, crowd = scene.crowd or gather_crowd(scene)
    for client in crowd:
        client.send(fe.query("BEGIN; SELECT 1"))
    await_condition(lambda: scene.clients_at(home, crowd) != crowd, what="a client is handed over", interval=0.1)
    for client in crowd:
        client.close()


def gather_crowd(scene):
    """The session's worker, and more idle clients of it than it has server connections."""
    return scene.worker_of(scene.client), neighbours(scene, CONNECTIONS + 1, "postgres")


def neighbours(scene, count, dbname, **parameters):
    """New clients of the session's worker."""
    home = scene.worker_of(scene.client)
    clients = []
    while len(found := scene.clients_at(home, clients)) < count:
        clients += [scene.connect(dbname, **parameters) for _ in range(count)]
    return found[:count]


def resume(scene):
    if scene.pauser is not None:
        assert sqlstates(scene.pauser.receive_ready()) == []
        scene.pauser = None
    if scene.is_paused():
        scene.console.rows(f"RESUME {scene.dbname}")


def cells():
    (_, *events), *rows = ([cell.strip() for cell in line.split("|")] for line in OUTCOMES.strip().splitlines())
    for wait, *outcomes in rows:
        for event, outcome in zip(events, outcomes, strict=True):
            yield pytest.param(globals()[wait], globals()[f"on_{event}"], outcome, id=f"{wait}-{event}")


@pytest.fixture(scope="module")
def tables(cluster):
    with cluster.database("interrupted") as dbname:
        cluster.primary.query("CREATE TABLE locked AS SELECT 1 AS n; CREATE TABLE numbered (n serial)", dbname=dbname, user="app")
        yield dbname


@pytest.mark.parametrize("begin_wait, interrupt, outcome", list(cells()))
def test_an_interrupted_wait(stack, session_directory, cluster, tables, begin_wait, interrupt, outcome):
    scene = Scene(stack, session_directory, cluster.primary, tables, workers=2 if interrupt is on_hand_over else 1)
    begin_wait(scene)
    port = port_of(scene.client)
    interrupt(scene)
    for step in outcome.split():
        if step == "/":
            scene.release()
        elif step == "gone":
            await_condition(lambda: scene.state_at(port) is None, what="the session has ended")
        elif step == "RESUME":
            scene.await_queued()
            resume(scene)
        else:
            assert scene.next_answer() == step
    resume(scene)
    scene.check_session()
    scene.check_nothing_is_left()
