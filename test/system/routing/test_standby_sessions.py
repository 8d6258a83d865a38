"""Sessions of a database or user with the target standby or prefer-standby run whole transactions on a standby."""

import random
import subprocess

import psycopg
import pytest

from support import frontend as fe
from support import processes
from support.balancer import PgBalancer
from support.freshness import answer_in, await_standby, pause_replay, read
from support.moving_cluster import await_outcome, primary_of, status_of
from support.postgres import PostgresCluster, postgres_program
from support.raw_client import ConnectionClosed, cancel, connected
from support.rest_client import RestClient
from support.waiting import await_condition
from support.workloads import ASYNCPG_RESET, NPGSQL_RESET

pytestmark = pytest.mark.pooler_only

COUNTER = "SELECT n FROM counter"
INCREMENT = "UPDATE counter SET n = n + 1 RETURNING n"
REPORT = "BEGIN ISOLATION LEVEL REPEATABLE READ"
STANDBY = {"user_name0": "app", "user_target0": "standby"}
PREFER = STANDBY | {"user_target0": "prefer-standby"}
BRIEF = {"standby_wait_timeout": "700ms"}
both_modes = pytest.mark.parametrize("mode", ["transaction", "session"])


@pytest.fixture(scope="module")
def trio(session_directory):
    cluster = PostgresCluster(session_directory, standbys=2, hot_standby_feedback="on", synchronous_commit="on")
    cluster.primary.query("CREATE TABLE counter AS SELECT 0 AS n; CREATE SEQUENCE numbers; GRANT ALL ON counter, numbers TO app, other")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture
def start(session_directory, trio, stack):
    """start(**settings) returns a pgbalancer that knows its standbys. The user app has the target standby."""

    def make(**settings) -> PgBalancer:
        balancer = PgBalancer(session_directory, trio, **STANDBY | {"num_init_children": 1, "sr_check_period": "50ms"} | settings)
        stack.callback(balancer.stop)
        await_condition(lambda: all(node["staleness_seconds"] for node in balancer.show("POOL_NODES")), 20, "all WAL positions are known")
        return balancer

    yield make
    resume(trio)
    trio.await_replay()


@pytest.fixture
def log_in(stack):
    return lambda balancer, *names, **parameters: stack.enter_context(connected(balancer, *names, timeout=30, **parameters))


def resume(trio) -> None:
    for standby in trio.standbys:
        standby.query("SELECT pg_wal_replay_resume()")


def fall_behind(trio, *nodes: int) -> str:
    """These nodes, or all standbys, miss a commit. Returns the counter's new value."""
    for node in nodes or (1, 2):
        pause_replay(trio.servers[node])
    return str(trio.primary.scalar(INCREMENT))


def node_of(session, servers) -> int:
    return [server.port for server in servers].index(int(session.value("SELECT inet_server_port()")))


def answer(session, sql: str) -> list:
    return answer_in(session.query(sql))


def ctl(balancer, *arguments: str) -> None:
    done = balancer.command("ctl", *arguments)
    assert done.returncode == 0, done.stderr


def last_words(session, sql: str) -> list:
    with pytest.raises(ConnectionClosed) as closed:
        session.query(sql)
    return answer_in(closed.value.messages)


@both_modes
def test_a_report_keeps_its_snapshot_and_cursor_on_a_standby(start, trio, mode):
    with start(pool_mode=mode).connect(dbname="postgres", target_session_attrs="standby") as session:
        before = trio.primary.scalar(INCREMENT)
        session.execute(REPORT)
        session.execute("DECLARE rows CURSOR FOR SELECT n, pg_is_in_recovery() FROM counter, generate_series(1, 3)")
        trio.primary.query(INCREMENT)
        trio.await_replay()
        assert session.execute("FETCH 2 FROM rows").fetchall() == [(before, True)] * 2
        assert session.execute(COUNTER, prepare=True).fetchall() == [(before,)]
        session.execute("COMMIT")
        assert session.execute(COUNTER, prepare=True).fetchall() == [(before + 1,)]
        for write in INCREMENT, "CREATE TABLE made ()", "SELECT nextval('numbers')", "LISTEN news":
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                session.execute(write)
        assert trio.primary.query("SELECT FROM pg_stat_activity WHERE usename = 'app'") == []


def test_a_database_name_has_a_target_unless_the_user_has_another(start, log_in):
    entries = {"database_name0": "reports", "database_dbname0": "postgres", "database_target0": "standby", "database_name1": "*"}
    balancer = start(user_target0="primary", **entries)
    assert answer(log_in(balancer, "reports", "other"), INCREMENT) == ["25006"]
    assert log_in(balancer, "postgres", "other").rows(INCREMENT) and log_in(balancer, "reports", "app").rows(INCREMENT)


@both_modes
def test_all_jobs_of_a_parallel_dump_use_one_standby(start, trio, tmp_path, mode):
    with trio.database("dumped") as dbname:
        trio.primary.query(f"ALTER DATABASE {dbname} SET log_statement = 'all'")
        trio.primary.query(";".join(f"CREATE TABLE t{n} AS SELECT 'row {n}'" for n in range(4)), dbname=dbname, user="app")
        balancer = start(num_init_children=2, pool_mode=mode)
        for run in "abc":
            dump = [postgres_program("pg_dump"), "-Fd", "-Z0", "-j4", "-f", tmp_path / run]
            subprocess.run([*dump, balancer.conninfo(dbname=dbname)], check=True, timeout=60)
            assert sorted(file.read_text()[:5] for file in (tmp_path / run).glob("[0-9]*.dat")) == [f"row {n}" for n in range(4)]
        assert [any("COPY public.t0" in server.log_text() for server in part) for part in ([trio.primary], trio.standbys)] == [False, True]


@both_modes
def test_a_dump_leaves_out_unlogged_rows_only_with_consent(start, trio, mode):
    with trio.database("dumped") as dbname:
        trio.primary.query("CREATE TABLE kept AS SELECT 'logged row'; CREATE UNLOGGED TABLE cache AS SELECT 1", dbname=dbname, user="app")
        dump = [postgres_program("pg_dump"), start(pool_mode=mode).conninfo(dbname=dbname)]
        refused = subprocess.run(dump, capture_output=True, text=True, timeout=60)
        assert refused.returncode != 0 and "unlogged" in refused.stderr and "public.cache" in refused.stderr
        assert "logged row" in subprocess.check_output([*dump, "--no-unlogged-table-data"], text=True, timeout=60)


def test_explain_route_and_the_reports_name_the_standby(start, trio, log_in):
    session = log_in(start(backend_weight1=0), options="-c pgbalancer.report_route=on")
    assert read(session, fe.query(COUNTER))[1:] == ("standby", "balanced")
    fall_behind(trio)
    [[node, _, _, role, reason, *_]] = session.rows(f"EXPLAIN ROUTE {INCREMENT}")
    assert (node, role, reason) == (b"2", b"standby", b"balanced")


def test_sessions_follow_the_weights(start, trio, log_in):
    balancer = start()
    sessions = [log_in(balancer) for _ in range(24)]
    assert {node_of(session, trio.servers) for session in sessions} == {1, 2}
    ctl(balancer, "set", "backend_weight1=0")
    await_condition(lambda: {node_of(session, trio.servers) for session in sessions} == {2})


def test_a_preference_list_selects_a_standby_without_weight(start, trio, log_in):
    assert node_of(log_in(start(backend_weight2=0, user_redirect_preference_list="app:2")), trio.servers) == 2


def test_a_session_leaves_a_standby_that_falls_behind(start, trio, log_in):
    session = log_in(start())
    assert fall_behind(trio, node_of(session, trio.servers)) == session.value(COUNTER)


def test_a_session_that_does_not_wait_still_has_the_lag_limit(start, trio, log_in):
    session = log_in(start(user_read_your_writes0="off", delay_threshold=100_000, **BRIEF))
    assert fall_behind(trio) != session.value(COUNTER)
    trio.primary.query("SELECT pg_logical_emit_message(true, '', repeat('x', 200000))")
    await_condition(lambda: answer(session, COUNTER) == ["57P03"])
    assert "Node 1 lags too much" in session.query(COUNTER)[0].fields["D"]
    trio.servers[2].query("SELECT pg_wal_replay_resume()")
    await_condition(lambda: answer(session, COUNTER) != ["57P03"])
    assert node_of(session, trio.servers) == 2


def test_a_ticket_makes_a_session_wait_that_otherwise_does_not(start, trio, log_in):
    balancer = start(user_read_your_writes0="off", **BRIEF)
    session, writer = log_in(balancer), log_in(balancer, "postgres", "other")
    fall_behind(trio)
    writer.rows(INCREMENT)
    session.rows(f"SET pgbalancer.ticket = '{writer.value('SHOW POOL_TICKET')}'")
    assert answer(session, COUNTER) == ["57P03"]


@pytest.mark.parametrize(
    "settings",
    [
        {"user_read_your_writes0": "off"},
        {"database_name0": "postgres", "database_read_your_writes0": "off"},
        {"user_read_your_writes0": "off", "read_your_writes": "strict", "database_name0": "postgres", "database_user0": "postgres"},
    ],
    ids=["user", "database", "user of a shared pool"],
)
def test_an_ordinary_session_can_do_without_fresh_reads(start, trio, log_in, settings):
    session = log_in(start(user_target0=None, backend_weight0=0, **settings), options="-c pgbalancer.report_route=on")
    await_standby(session, COUNTER)
    fall_behind(trio)
    assert session.value(INCREMENT) != session.value(COUNTER)


@both_modes
@pytest.mark.parametrize("event", ["cancel", "standby_wait_timeout", "max_wait", "query_timeout", "disconnect", "pause"])
def test_an_interrupted_wait_for_a_standby(start, trio, log_in, mode, event):
    balancer = start(pool_mode=mode, **({event: "1s"} if event.endswith("timeout") else {}))
    session = log_in(balancer, options="-c pgbalancer.max_wait=1000" if event == "max_wait" else "")
    value = fall_behind(trio)
    session.send(fe.extended(COUNTER), fe.sync())
    assert session.is_silent(0.1)
    if event == "query_timeout":
        assert answer_in(session.receive_to_end()) == ["57014"]
        return
    if event == "disconnect":
        port = session.socket.getsockname()[1]
        session.close()
        await_condition(lambda: port not in processes.connection_owners(balancer.worker_pids(), balancer.port))
        return
    if event == "cancel":
        cancel(balancer, session.key)
    elif event == "pause":
        ctl(balancer, "pause")
        resume(trio)
        assert session.is_silent(0.2)
        ctl(balancer, "resume")
    assert answer_in(session.receive_ready()) == [{"cancel": "57014", "pause": [value.encode()]}.get(event, "57P03")]
    resume(trio)
    assert session.value(COUNTER) == value


@both_modes
def test_a_transaction_that_has_timed_out_can_be_tried_again(start, trio, log_in, mode):
    session = log_in(start(pool_mode=mode, **BRIEF))
    value = fall_behind(trio)
    assert answer(session, f"{REPORT}; {COUNTER}") == ["57P03"]
    resume(trio)
    session.rows("ROLLBACK")
    assert session.value(f"{REPORT}; {COUNTER}") == value


@both_modes
def test_only_statements_that_read_nothing_pass_a_lagging_standby(start, trio, log_in, mode):
    session = log_in(start(pool_mode=mode, standby_wait_timeout="100ms"), options="-c work_mem=5MB")
    assert answer_in(session.ask(fe.parse("ping", ""), fe.sync())) == []
    fall_behind(trio)
    requests = [fe.bind("", "ping") + fe.execute() + fe.sync()]
    for sql in "-- ping", "SET work_mem = 7168", "RESET work_mem", "DISCARD ALL", "ROLLBACK", "COMMIT":
        requests += [fe.query(sql), fe.extended(sql) + fe.sync()]
    for request in requests:
        session.send(request, fe.query(COUNTER))
        assert [answer_in(session.receive_ready()) for _ in range(2)] == [[], ["57P03"]], request
    for reset in ASYNCPG_RESET, NPGSQL_RESET:
        assert (session.rows(reset), answer(session, COUNTER)) == ([[b""]], ["57P03"])
    setting = "SET work_mem = 7168"
    assert answer(session, f"{setting}; {COUNTER}") == ["57P03"]
    assert answer_in(session.ask(fe.extended(setting), fe.extended(COUNTER), fe.sync())) == ["57P03"]
    session.send(fe.extended(setting), fe.flush())
    assert not session.is_silent(10)
    assert answer_in(session.ask(fe.extended(COUNTER), fe.sync())) == ["57P03"]
    session.query("BEGIN")
    session.query(setting)
    assert answer(session, COUNTER) in (["57P03"], ["25P02"])


@pytest.mark.parametrize(
    "mode, reason", [("session", "replay is paused"), ("transaction", "replay waits for a lock"), ("transaction", "is not available")]
)
def test_a_long_wait_for_a_standby_is_shown_and_explained(start, trio, log_in, mode, reason):
    balancer = start(pool_mode=mode, backend_weight2=0)
    rest, session, report = RestClient(balancer.rest_port), log_in(balancer), log_in(balancer)
    if "paused" in reason:
        fall_behind(trio, 1)
    elif "lock" in reason:
        report.rows(f"BEGIN; {COUNTER}")
        trio.primary.query("ALTER TABLE counter ALTER n SET DEFAULT 0")
    else:
        ctl(balancer, "nodes", "drain", "1")
    session.send(fe.query("SELECT 1"))
    await_condition(lambda: reason in rest.get("/api/v1/why").text)
    [why] = rest.get("/api/v1/why").json["causes"]
    assert why["cause"] == "standby_lag" and "wait for a standby" in str(why) and "pool" not in why["advice"]
    await_condition(lambda: "clients wait for a standby" in balancer.command("ctl", "health").stdout)
    assert "degraded" in balancer.command("ctl", "health").stdout
    assert any("waiting" in line and "standby" in line for line in balancer.command("ctl", "sessions").stdout.splitlines())
    assert rest.get("/api/v1/pool/stats").json["waiting_clients"] == 1
    report.close()
    cancel(balancer, session.key)
    await_condition(lambda: not rest.get("/api/v1/why").json["causes"])


def test_without_a_standby_statements_and_logins_fail_after_the_wait(start, trio, log_in):
    balancer = start(**BRIEF)
    session = log_in(balancer)
    for node in "12":
        ctl(balancer, "nodes", "drain", node)
    error = session.query(COUNTER)[0]
    assert (error.sqlstate, error.fields["M"]) == ("57P03", "no standby is available")
    with pytest.raises(psycopg.OperationalError, match="no standby is available"):
        balancer.connect(dbname="postgres")
    assert trio.primary.query("SELECT FROM pg_stat_activity WHERE usename = 'app'") == []
    ctl(balancer, "nodes", "attach", "2")
    await_condition(lambda: answer(session, COUNTER) != ["57P03"])


@pytest.mark.parametrize("settings", [STANDBY, PREFER], ids=["standby", "prefer-standby"])
def test_a_refused_login_gets_the_error_of_the_server(start, settings):
    with pytest.raises(psycopg.OperationalError, match='"absent" does not exist'):
        start(**settings).connect(dbname="absent")


def test_prefer_standby_is_read_only_on_the_primary_and_other_clients_are_not(start, trio, log_in):
    balancer = start(**PREFER | BRIEF, database_name0="postgres", database_user0="postgres", default_pool_size=1)
    session, writer = log_in(balancer), log_in(balancer, "postgres", "other")
    assert fall_behind(trio) == session.value(COUNTER)
    for reset in "SELECT", "RESET ALL", "DISCARD ALL":
        session.rows(reset)
        assert answer(session, INCREMENT) == ["25006"]
        assert writer.value(INCREMENT) == session.value(COUNTER)
    assert session.parameters.get("in_hot_standby", "off") == "off"  # reported since PostgreSQL 14
    resume(trio)
    await_condition(lambda: node_of(session, trio.servers) != 0)
    assert session.parameters.get("in_hot_standby", "on") == "on"


@both_modes
def test_prefer_standby_does_not_wait_if_no_standby_is_usable(start, mode):
    balancer = start(**PREFER, pool_mode=mode, backend_weight1=0, backend_weight2=0, standby_wait_timeout=0)
    assert balancer.query("SELECT pg_is_in_recovery()", dbname="postgres", target_session_attrs="read-only") == [(False,)]


def test_the_setting_of_a_new_function_reaches_no_other_client(start, log_in):
    balancer = start(backend_weight2=0, user_pool_size0=1)
    first, second, owner = log_in(balancer), log_in(balancer), log_in(balancer, "postgres", "postgres")
    for name in "one", "two":
        owner.rows(f"CREATE OR REPLACE FUNCTION enter() RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.{name}', 'x', false) $$")
        first.rows("SELECT enter()")
        assert not second.value(f"SELECT current_setting('app.{name}', true)")
        assert first.value(f"SELECT current_setting('app.{name}')") == "x"


def test_a_new_session_has_the_new_defaults_and_rights_of_its_role(start, trio, log_in, stack):
    balancer = start(backend_weight2=0)
    stack.callback(trio.primary.query, "ALTER ROLE app LOGIN; ALTER ROLE app RESET work_mem")
    owner = log_in(balancer, "postgres", "postgres")
    for size in "5MB", "6MB", "7MB":
        owner.rows(f"ALTER ROLE app SET work_mem = '{size}'")
        assert log_in(balancer).value("SHOW work_mem") == size
    owner.rows("ALTER ROLE app NOLOGIN")
    with pytest.raises(psycopg.OperationalError, match="not permitted to log in"):
        await_condition(lambda: balancer.connect(dbname="postgres").close(), 15)


@pytest.mark.parametrize("protocol", ["simple", "prepared"])
def test_many_sessions_share_a_pool_that_is_too_small_for_each_standby(start, tmp_path, protocol):
    balancer = start(num_init_children=2, default_pool_size=1)
    (tmp_path / "report").write_text(f"{REPORT};\nSELECT 1 / pg_is_in_recovery()::int FROM counter;\nCOMMIT;\n")
    load = [postgres_program("pgbench"), "-n", "-c6", "-j6", "-t30", "-M", protocol, "-f", tmp_path / "report"]
    subprocess.run([*load, balancer.conninfo(dbname="postgres")], check=True, timeout=60)


def test_an_open_transaction_cannot_wait_for_a_position(start, log_in):
    session = log_in(start())
    session.rows(f"BEGIN; {COUNTER}")
    assert answer(session, "WAIT FOR LSN 'FFFF/0'") == ["25001"]


def test_a_statement_does_not_hang_on_a_frozen_standby(start, trio, log_in):
    session = log_in(start(health_check_timeout="1s"))
    session.rows(REPORT)
    standby = trio.servers[node_of(session, trio.servers)]
    standby.freeze()
    try:
        assert answer(session, COUNTER) == ["40001"]
        session.rows("ROLLBACK")
        assert session.rows(COUNTER)
    finally:
        standby.thaw()


def test_a_reload_changes_the_target_of_new_sessions_only(start, trio, log_in):
    balancer = start(database_name0="postgres")
    session = log_in(balancer)
    ctl(balancer, "set", "user_target0=primary", "database_connect_query0=SET work_mem = 7168")
    await_condition(lambda: session.value("SHOW work_mem") == "7MB")
    assert node_of(session, trio.servers) != 0 and log_in(balancer).rows(INCREMENT)


def test_a_session_keeps_its_target_at_another_worker(start, trio, log_in):
    balancer = start(num_init_children=2, default_pool_size=1, backend_weight2=0, database_name0="postgres", database_user0="other")
    sessions = [log_in(balancer) for _ in range(30)]  # they move to the worker that has the only connection
    assert {node_of(session, trio.servers) for session in sessions} == {1}
    assert len({session.value("SELECT pg_backend_pid()") for session in sessions}) <= 2


@both_modes
def test_a_drain_lets_the_open_transaction_finish(start, trio, log_in, stack, mode):
    balancer = start(pool_mode=mode)
    session = log_in(balancer)
    session.rows(REPORT)
    node = node_of(session, trio.servers)
    drain = stack.enter_context(subprocess.Popen([balancer.program, "-f", balancer.conf_path, "ctl", "nodes", "drain", str(node)]))
    await_condition(lambda: status_of(balancer, node) == "draining")
    assert node_of(session, trio.servers) == node and node_of(log_in(balancer), trio.servers) == 3 - node
    session.rows("COMMIT")
    if mode == "session":
        assert last_words(session, COUNTER) == ["57P01"]
    else:
        assert node_of(session, trio.servers) == 3 - node
    assert drain.wait(20) == 0


@pytest.mark.parametrize("operation", ["switchover", "failover"])
def test_a_session_never_writes_to_its_promoted_standby(moving, guard, log_in, operation):
    balancer = guard(**STANDBY, switchover_via_sql="on", user_redirect_preference_list="app:1", backend_tags2="nofailover")
    idle, open_, pinned = (log_in(balancer) for _ in range(3))
    await_condition(lambda: all(node_of(session, moving.nodes) == 1 for session in (idle, open_, pinned)))
    open_.rows("BEGIN; SET default_transaction_read_only = off")
    pinned.rows("SELECT pg_advisory_lock(1); SET default_transaction_read_only = off")
    if operation == "failover":
        moving.primary.stop()
    else:
        ctl(balancer, "promote", "1")
    assert await_outcome(balancer, operation).startswith("succeeded") and primary_of(balancer) == 1
    assert answer(open_, "SET TRANSACTION READ WRITE; INSERT INTO written VALUES (1)") == ["40001"]
    open_.rows("ROLLBACK")
    assert answer_in(pinned.receive_to_end()) == ["57P01"]
    moving.nodes[1].query("INSERT INTO written VALUES (2)")
    for session in idle, open_:
        assert session.rows("SELECT n, pg_is_in_recovery() FROM written") == [[b"2", b"t"]]


def test_reports_go_on_after_the_loss_of_a_standby_and_of_the_primary(moving, guard, log_in):
    balancer = guard(**STANDBY, backend_tags1="nofailover", backend_tags2="nofailover")
    session = log_in(balancer)
    session.rows(REPORT)
    node = node_of(session, moving.nodes)
    moving.nodes[node].kill()
    assert answer(session, "TABLE written") == ["40001"]
    session.rows("ROLLBACK")
    assert node_of(session, moving.nodes) == 3 - node
    moving.primary.stop()
    assert node_of(session, moving.nodes) == node_of(log_in(balancer), moving.nodes) == 3 - node


@both_modes
@pytest.mark.parametrize("seed", [1, 2])
def test_no_transaction_misses_an_earlier_commit(start, trio, log_in, mode, seed):
    """Commits of three kinds meet paused standbys, and transactions that begin in various ways."""
    chance = random.Random(seed)
    balancer = start(num_init_children=2, pool_mode=mode)
    sessions, writer = [log_in(balancer) for _ in range(4)], log_in(balancer, "postgres", "other")
    sessions[0].rows("SELECT pg_advisory_lock(1)")
    for session in sessions:
        session.ask(fe.parse("counter", COUNTER), fe.sync())
    commits = [
        lambda: str(trio.primary.scalar(INCREMENT)),
        lambda: writer.value(INCREMENT),
        lambda: writer.value(f"SET LOCAL synchronous_commit = off; {INCREMENT}"),
    ]
    transactions = [
        [fe.query(COUNTER)],
        [fe.extended(COUNTER) + fe.sync()],
        [fe.bind("", "counter") + fe.execute() + fe.sync()],
        [fe.query(REPORT), fe.query(COUNTER), fe.query("COMMIT")],
        [fe.extended(REPORT) + fe.extended(COUNTER) + fe.sync(), fe.extended("COMMIT") + fe.sync()],
        [fe.query(f"BEGIN; DECLARE c CURSOR FOR {COUNTER}; FETCH c; COMMIT")],
    ]
    for step in range(40):
        session, requests = chance.choice(sessions), chance.choice(transactions)
        earlier = chance.choice([[], [], ["SELECT pg_sleep(0.05)"], ["SHOW POOL_VERSION"], ["SET work_mem = 7168"], ["SELECT 1 / 0"]])
        session.send(*map(fe.query, earlier))
        for standby in chance.sample(trio.standbys, chance.choice([0, 1, 2, 2])):
            pause_replay(standby)
        value = chance.choice(commits)()
        session.send(*requests)
        for _ in earlier:
            if session.is_silent(0.1):
                resume(trio)
            session.receive_ready()
        rows = []
        for _ in requests:
            if session.is_silent(0.03):
                resume(trio)
            rows += answer_in(session.receive_ready())
        assert rows == [[value.encode()]], (step, earlier, requests)
        resume(trio)
