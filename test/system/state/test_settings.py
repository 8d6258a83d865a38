"""Settings belong to the session, not to the server connection that happens to carry it.

Conversations of two clients run over one single server connection of pgbalancer, and directly, where each client has its own: what each of
them sees must be the same.
"""

import pytest

from support import frontend as fe
from support.comparison import on_server, query, say
from support.raw_client import RawClient, connected


@pytest.fixture(scope="module")
def one_server(module_balancer):
    """One worker with one server connection, so that every statement of another client in between means a hand-over."""
    return module_balancer(num_init_children=1, max_pool=1)


def show(name, who="a"):
    return query(f"SELECT current_setting('{name}', true)", who=who)


def shown(reply):
    return next(m for m in reply if m.kind == b"D").values[0].decode()


@pytest.mark.parametrize(
    "statement, name",
    [
        ("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE", "default_transaction_isolation"),
        ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY, DEFERRABLE", "default_transaction_deferrable"),
        ("SET ROLE pg_monitor", "role"),
        ("SET search_path FROM CURRENT", "search_path"),
    ],
)
def test_whatever_sets_it(one_server, same, cluster, statement, name):
    cluster.primary.query("GRANT pg_monitor TO app")
    same(
        one_server,
        query("SET search_path = one", who="a"),
        query(statement, who="a"),
        query("SET search_path = two", who="b"),
        show(name, "b"),
        show(name, "a"),
        query("SET work_mem = '3MB'", who="a"),
        show(name, "b"),
        query("SELECT current_user, current_setting('work_mem')", who="a"),
    )


def test_roles(one_server, same, cluster):
    """One that the session started with, one it takes, and none."""
    cluster.primary.query("GRANT pg_monitor, pg_read_all_stats TO app")
    who = "SELECT current_user, session_user, current_setting('role')"
    steps = []
    for statement in (
        "SELECT 1",
        "SET ROLE pg_read_all_stats",
        "RESET ALL",
        "SET ROLE NONE",
        "RESET ROLE",
        "RESET ROLE; SET ROLE NONE",
        "DISCARD ALL",
        "SET ROLE NONE",
        "RESET SESSION AUTHORIZATION",
    ):
        steps += [query(statement, "a"), query(who, "b"), query(who, "a"), query(statement, "b"), query(who, "a"), query(who, "b")]
    same(one_server, *steps, parameters={"a": {"options": "-c role=pg_monitor"}})


def test_what_only_a_superuser_may_set_under_another_role(module_balancer, same):
    same(
        module_balancer(num_init_children=1, max_pool=2),
        query("SET log_min_duration_statement = 12345", "a"),
        query("SET ROLE app", "a"),
        show("log_min_duration_statement", "b"),
        query("SELECT current_user, current_setting('log_min_duration_statement')", "a"),
        query("SET log_min_duration_statement = 54321", "a"),
        query("RESET ROLE", "a"),
        show("log_min_duration_statement", "b"),
        show("log_min_duration_statement", "a"),
        parameters={"a": {"user": "postgres"}, "b": {"user": "postgres"}},
    )


def test_what_was_set_under_a_superusers_role_ties(module_balancer, same, cluster):
    """The login could not take it back."""
    cluster.primary.query("CREATE ROLE almighty SUPERUSER; GRANT almighty TO app")
    try:
        same(
            module_balancer(num_init_children=1, max_pool=2),
            query("SET ROLE almighty", "a"),
            query("SET session_replication_role = replica", "a"),
            query("RESET ROLE", "a"),
            show("session_replication_role", "b"),
            show("session_replication_role", "a"),
            query("SELECT current_user", "b"),
        )
    finally:
        cluster.primary.query("DROP ROLE almighty")


def test_a_deallocate_that_was_skipped_leaves_nothing_to_others(module_balancer, same):
    same(
        module_balancer(num_init_children=1, max_pool=2),
        say(fe.parse("one", "SELECT 1"), fe.parse("two", "SELECT 2"), fe.sync()),
        query("BEGIN"),
        query("SAVEPOINT s"),
        say(fe.extended("SELECT 5"), fe.parse("", "DEALLOCATE one"), fe.bind("p"), fe.extended("SELECT 1/0"), fe.execute("p"), fe.sync()),
        query("ROLLBACK TO s"),
        say(fe.extended("SELECT 5"), fe.extended("DEALLOCATE two"), fe.sync()),
        query("COMMIT"),
        query("EXECUTE one", "b"),
        say(fe.bind("", "one"), fe.execute(), fe.sync()),
    )


@pytest.mark.parametrize("text", ["SET large.one = '42'; SELECT length('{}')", "SELECT length('{}'); SET large.one = '42'"])
def test_a_custom_setting_in_a_large_query(module_balancer, same, text):
    same(
        module_balancer(num_init_children=1, max_pool=2),
        query(text.format("x" * 4_300_000), "a"),
        show("large.one", "b"),
        show("large.one", "a"),
    )


def test_more_custom_settings_than_are_kept_track_of(module_balancer, same):
    """Nor does text that only reads like them keep others from being tracked."""
    several = "; ".join(f"SET many.n{i} = ''" for i in range(200))
    replies = same(
        module_balancer(num_init_children=1, max_pool=4),
        query(f"SELECT length('{several.replace(chr(39), '')}{'x' * 4_300_000}')", "d"),
        query("SET early.one = '1'; SELECT 1", "a"),
        query(several, "c"),
        query("SET late.one = '42'; SELECT 1", "a"),
        show("late.one", "b"),
        query("SELECT current_setting('early.one'), current_setting('late.one')", "a"),
        setup="CREATE TABLE own_database ()",
    )
    assert replies[5][1].values == [b"1", b"42"]


def test_set_config_by_a_function_call(module_balancer, same):
    set_config = fe.function_call(2078, [b"called.name", b"42", b"\x01"], [0, 0, 1])
    same(
        module_balancer(num_init_children=1, max_pool=2),
        say(set_config, who="a"),
        show("called.name", "b"),
        show("called.name", "a"),
    )


def test_a_shared_statement_is_planned_by_the_sessions_own_settings(one_server, same):
    text = r"SELECT '\xff'::bytea::text"
    replies = same(
        one_server,
        query("SET bytea_output = escape", "a"),
        say(fe.extended(text, statement="p"), fe.sync(), who="a"),
        say(fe.extended(text, statement="p"), fe.sync(), who="b"),
        say(fe.bind("", "p"), fe.execute(), fe.sync(), who="a"),
    )
    assert shown(replies[1]) != shown(replies[2])


# SET, RESET, DISCARD


def test_two_clients_keep_their_own_settings(one_server, same):
    replies = same(
        one_server,
        query("SET work_mem = '1MB'", who="a"),
        query("SET work_mem = '2MB'", who="b"),
        show("work_mem", "a"),
        show("work_mem", "b"),
        show("work_mem", "c"),
        query("SET search_path = one, two", who="a"),
        show("search_path", "b"),
        show("search_path", "a"),
    )
    assert [shown(replies[i]) for i in (2, 3)] == ["1MB", "2MB"]


REPORTED = ["application_name", "DateStyle", "TimeZone", "IntervalStyle", "client_encoding", "standard_conforming_strings"]


@pytest.mark.parametrize(
    "name, value",
    [
        ("application_name", "'it''s me'"),
        ("DateStyle", "German"),
        ("TimeZone", "'Asia/Tokyo'"),
        ("IntervalStyle", "iso_8601"),
        ("client_encoding", "LATIN1"),
        pytest.param("standard_conforming_strings", "off", marks=pytest.mark.before_postgres(19)),
        ("statement_timeout", "54321"),
        ("extra_float_digits", "-3"),
        ("search_path", "'a schema', \"B\", pg_catalog"),
        ("bytea_output", "escape"),
        ("row_security", "off"),
        ("lock_timeout", "'1h'"),
        ("default_transaction_isolation", "'repeatable read'"),
        ("default_transaction_read_only", "on"),
        ("plan_cache_mode", "force_generic_plan"),
        ("my.own", "'custom'"),
    ],
)
def test_set_and_reset(one_server, same, name, value):
    replies = same(
        one_server,
        show(name),
        query(f"SET {name} = {value}"),
        show(name, "b"),
        show(name),
        query(f"SET {name} TO DEFAULT"),
        show(name),
        query(f"SET SESSION {name} TO {value}", who="b"),
        show(name),
        show(name, "b"),
        query(f"RESET {name}", who="b"),
        show(name, "b"),
    )
    assert replies[3][1].values != replies[2][1].values


def test_spellings_of_set(one_server, same):
    same(
        one_server,
        query("SET TIME ZONE 'Europe/Paris'"),
        show("TimeZone", "b"),
        show("TimeZone"),
        query("SET TIME ZONE LOCAL"),
        show("TimeZone"),
        query("SET NAMES 'LATIN1'"),
        show("client_encoding", "b"),
        show("client_encoding"),
        query("SET SCHEMA 'elsewhere'"),
        show("search_path", "b"),
        show("search_path"),
        query("SET XML OPTION DOCUMENT"),
        show("xmloption", "b"),
        show("xmloption"),
        query("set \"WORK_MEM\" to '3MB'; set Work_Mem = '4MB'"),
        show("work_mem", "b"),
        show("work_mem"),
        query("SELECT set_config('work_mem', '5MB', false)"),
        show("work_mem", "b"),
        show("work_mem"),
    )


def test_session_characteristics(one_server, same):
    same(
        one_server,
        query("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY"),
        query("SHOW transaction_isolation", who="a"),
        query("SHOW transaction_read_only", who="a"),
        query("RESET default_transaction_read_only; RESET default_transaction_isolation"),
        query("SHOW transaction_isolation"),
    )


RESETS = ["RESET ALL", "DISCARD ALL", on_server("RESET ALL"), on_server("DISCARD ALL")]


@pytest.mark.parametrize("command", [*RESETS, "RESET SESSION AUTHORIZATION", "DISCARD PLANS", "DISCARD TEMP"])
def test_commands_that_restore_startup_values(one_server, same, command):
    parameters = {
        "a": {"application_name": "app a", "DateStyle": "German", "search_path": "startup_path", "options": "-c work_mem=7MB"},
        "b": {"application_name": "app b", "extra_float_digits": "2"},
    }
    names = ["application_name", "DateStyle", "search_path", "work_mem", "extra_float_digits", "my.own"]
    change = "SET application_name = x; SET DateStyle = ISO; SET search_path = y; SET work_mem = '9MB'; SET my.own = 'z'"
    steps = [query(change), show("application_name", "b"), query(command), show("application_name", "b")]
    same(one_server, *steps, *[show(name) for name in names], *[show(name, "b") for name in names], parameters=parameters)


def test_a_refused_set_changes_nothing(one_server, same):
    same(
        one_server,
        query("SET work_mem = '1MB'"),
        query("SET work_mem = 'nonsense'"),
        query("SET no_such_setting = 1"),
        query("SET shared_buffers = '1GB'"),
        show("work_mem", "b"),
        show("work_mem"),
        query("SET work_mem = '2MB'; SELECT 1/0"),
        show("work_mem", "b"),
        show("work_mem"),
    )


# Transactions


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", "PREPARE TRANSACTION 'p'", "ROLLBACK AND CHAIN", "COMMIT AND CHAIN"])
def test_set_within_a_transaction(one_server, same, end):
    same(
        one_server,
        query("SET work_mem = '1MB'"),
        query("BEGIN"),
        query("SET work_mem = '2MB'"),
        query("SET application_name = 'inside'"),
        query("SET LOCAL lock_timeout = '5s'"),
        query("CREATE TABLE made (a int)"),
        show("work_mem"),
        query(end),
        query("ROLLBACK"),
        query("COMMIT PREPARED 'p'"),
        show("work_mem", "b"),
        show("work_mem"),
        show("application_name"),
        show("lock_timeout"),
    )


def test_set_and_savepoints(one_server, same):
    replies = same(
        one_server,
        query("BEGIN"),
        query("SET work_mem = '1MB'"),
        query("SAVEPOINT s"),
        query("SET work_mem = '2MB'"),
        query("SET application_name = 'in savepoint'"),
        query("ROLLBACK TO s"),
        show("work_mem"),
        query("SAVEPOINT t"),
        query("SET lock_timeout = '9s'"),
        query("RELEASE t"),
        query("COMMIT"),
        show("work_mem", "b"),
        show("work_mem"),
        show("application_name"),
        show("lock_timeout"),
    )
    assert shown(replies[12]) == "1MB" and shown(replies[14]) == "9s"


def test_set_local_ends_with_the_transaction(one_server, same):
    replies = same(
        one_server,
        query("SET work_mem = '1MB'"),
        query("BEGIN; SET LOCAL work_mem = '2MB'"),
        show("work_mem"),
        query("COMMIT"),
        show("work_mem", "b"),
        show("work_mem"),
        query("SET LOCAL work_mem = '3MB'"),
        show("work_mem"),
        query("BEGIN; SET work_mem = '4MB'; SET LOCAL work_mem = '5MB'; COMMIT"),
        show("work_mem", "b"),
        show("work_mem"),
    )
    assert shown(replies[10]) == "4MB"


def test_set_after_an_error_in_the_same_transaction(one_server, same):
    same(
        one_server,
        query("BEGIN; SET work_mem = '2MB'"),
        query("SELECT 1/0"),
        query("SET work_mem = '3MB'"),
        query("COMMIT"),
        show("work_mem", "b"),
        show("work_mem"),
    )


def test_implicit_transactions(one_server, same):
    same(
        one_server,
        query("SET work_mem = '2MB'; SELECT 1/0; SET work_mem = '3MB'"),
        show("work_mem", "b"),
        show("work_mem"),
        query("SET work_mem = '2MB'; COMMIT; SELECT 1/0"),
        show("work_mem", "b"),
        show("work_mem"),
        say(fe.extended("SET work_mem = '6MB'"), fe.extended("SELECT 1/0"), fe.sync()),
        show("work_mem", "b"),
        show("work_mem"),
        say(fe.extended("SET work_mem = '7MB'"), fe.extended("SHOW work_mem"), fe.sync()),
        show("work_mem", "b"),
        show("work_mem"),
    )


@pytest.mark.parametrize("first, second", [("SET work_mem = '2MB'", "SELECT 1/0"), ("SELECT 1/0", "SET work_mem = '2MB'")])
@pytest.mark.parametrize("in_batches", [False, True])
def test_set_in_a_pipeline_with_an_error(one_server, same, first, second, in_batches):
    parts = [fe.extended(sql) + fe.sync() if in_batches else fe.query(sql) for sql in (first, second)]
    same(
        one_server,
        say(*parts),
        say(until="Z"),
        show("work_mem", "b"),
        show("work_mem"),
    )


def test_set_as_a_prepared_statement(one_server, same):
    same(
        one_server,
        say(fe.parse("s", "SET work_mem = '2MB'"), fe.sync()),
        say(fe.bind("", "s"), fe.execute(), fe.sync()),
        show("work_mem", "b"),
        show("work_mem"),
        query("RESET work_mem"),
        say(fe.bind("", "s"), fe.execute(), fe.sync()),
        show("work_mem", "b"),
        show("work_mem"),
        say(fe.parse("r", "RESET ALL"), fe.bind("", "r"), fe.execute(), fe.sync()),
        show("work_mem", "b"),
        show("work_mem"),
    )


# Startup parameters


@pytest.mark.parametrize(
    "parameters",
    [
        {"application_name": "named at start"},
        {"options": "-c work_mem=3MB -c search_path=one,two"},
        {"options": "--work-mem=3MB"},
        {"options": "-e -S 5000"},
        {"options": "-c application_name=with\\ blank"},
        {"search_path": "one, two"},
        {"DateStyle": "SQL, DMY"},
        {"TimeZone": "Asia/Tokyo", "extra_float_digits": "0"},
        {"client_encoding": "LATIN1"},
        {"client_encoding": "'utf-8'"},
        {"my.own": "x"},
        {"default_transaction_isolation": "serializable"},
    ],
    ids=lambda parameters: ", ".join(parameters),
)
def test_startup_parameters_are_the_sessions(one_server, cluster, same, parameters):
    names = ["work_mem", "application_name", "search_path", "DateStyle", "TimeZone", "extra_float_digits", "client_encoding",
             "my.own", "default_transaction_isolation"]  # fmt: skip
    steps = [step for name in names for step in (show(name), show(name, "b"))]
    same(one_server, *steps, query("RESET ALL"), *steps, parameters={"a": parameters})


@pytest.mark.parametrize(
    "statements",
    [
        "RESET work_mem; SET work_mem = '5MB'",
        "SET work_mem = '5MB'; RESET work_mem",
        "RESET search_path; SELECT 1",
        "RESET ALL; SET work_mem = '5MB'",
        "SET search_path = two; RESET work_mem; SELECT 1 / 0",
    ],
)
def test_reset_among_other_statements_in_session_mode(module_balancer, same, statements):
    balancer = module_balancer(num_init_children=1, max_pool=2, pool_mode="session")
    steps = [show("work_mem"), show("search_path")]
    parameters = {"options": "-c work_mem=3MB -c search_path=one"}
    same(balancer, query("SET work_mem = '9MB'"), query(statements), *steps, query("RESET ALL"), *steps, parameters={"a": parameters})


@pytest.mark.parametrize(
    "parameters",
    [
        {"no_such_setting": "1"},
        {"work_mem": "nonsense"},
        {"options": "-c no_such_setting=1"},
        {"options": "-c work_mem"},
        {"shared_buffers": "1GB"},
        {"client_encoding": "NONSENSE"},
        {"log_statement": "all"},  # for superusers
    ],
    ids=lambda parameters: ", ".join(f"{name}={value}" for name, value in parameters.items()),
)
def test_startup_parameters_the_server_refuses(one_server, cluster, dbname, parameters):
    replies = []
    for server in (cluster.primary, one_server):
        with RawClient(server) as client:
            replies.append([m.comparable for m in client.start(dbname, **parameters) if m.kind == b"E"])
    assert replies[1] == replies[0] and replies[0]
    # The connection it was tried on serves others.
    with connected(one_server, dbname) as client:
        assert client.value("SELECT 1") == "1"


def test_startup_parameters_are_reported_as_changed(one_server, cluster, dbname):
    parameters = {"application_name": "me", "DateStyle": "German", "TimeZone": "Asia/Tokyo", "client_encoding": "LATIN1"}
    with connected(cluster.primary, dbname, **parameters) as direct, connected(one_server, dbname, **parameters) as pooled:
        assert pooled.parameters == direct.parameters
        assert direct.parameters["DateStyle"].startswith("German")


@pytest.mark.since_postgres(14)  # default_transaction_read_only is reported
def test_several_changes_are_reported_in_order(one_server, same):
    read_only = query("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY")
    steps = [read_only, query("SET TimeZone = 'Asia/Tokyo'"), query("RESET ALL")]
    replies = same(one_server, *steps, parameters={"a": {"work_mem": "7MB"}})
    assert [m.kind for m in replies[-1]].count(b"S") == 2


@pytest.mark.parametrize("reset", RESETS)
def test_a_reset_is_reported_in_order_on_a_connection_that_another_session_has_used(one_server, same, reset):
    """The first statement gives both sessions a connection with their startup settings. Only TimeZone differs there."""
    steps = [query("RESET ALL; SELECT 1", who=who) for who in "ab"]
    steps += [query("SET DateStyle = German"), query("SET TimeZone = 'UTC'"), query("SET TimeZone = 'UTC'", who="b"), query(reset)]
    replies = same(one_server, *steps, parameters={who: {"TimeZone": "Asia/Tokyo"} for who in "ab"})
    assert [m.kind for m in replies[-1]].count(b"S") == 2


@pytest.mark.parametrize("reset", RESETS)
def test_a_restored_startup_setting_is_reported_in_order(one_server, same, reset):
    steps = [query("SET DateStyle = German"), query("SET TimeZone = 'UTC'"), query(reset)]
    replies = same(one_server, *steps, parameters={"a": {"TimeZone": "Asia/Tokyo"}})
    assert [m.kind for m in replies[-1]].count(b"S") == 2


def test_role_and_database_defaults_hold(one_server, cluster, dbname):
    cluster.primary.query(f"ALTER DATABASE {dbname} SET work_mem = '11MB'")
    cluster.primary.query(f"ALTER ROLE other IN DATABASE {dbname} SET work_mem = '12MB'")
    for user, expected in (("app", "11MB"), ("other", "12MB")):
        with connected(one_server, dbname, user) as client:
            assert client.value("SHOW work_mem") == expected
            client.rows("SET work_mem = '1MB'")
            client.rows("RESET work_mem")
            assert client.value("SHOW work_mem") == expected


def test_changed_defaults_reach_new_sessions(one_server, cluster, dbname):
    """ALTER ROLE … SET through pgbalancer: a pooled server connection from before must not serve a later login."""
    with connected(one_server, dbname) as client:
        assert client.value("SHOW work_mem") == "4MB"
        client.rows(f"ALTER ROLE app IN DATABASE {dbname} SET work_mem = '13MB'")
    with connected(one_server, dbname) as client:
        assert client.value("SHOW work_mem") == "13MB"


@pytest.fixture
def fleeting(cluster, dbname):
    """A role that the test may drop and make again, of a name that no other test has."""
    role = f"{dbname}_role"
    cluster.primary.query(f"CREATE ROLE {role}; GRANT {role} TO app")
    yield role
    cluster.primary.query(f"DROP ROLE IF EXISTS {role}")


def make_anew(role, balancer):
    with connected(balancer, "postgres", user="postgres") as superuser:
        for change in f"DROP ROLE {role}", f"CREATE ROLE {role}", f"GRANT {role} TO app":
            superuser.rows(change)


@pytest.mark.pooler_only
def test_changes_of_a_role_or_database_leave_the_connections_of_others_alone(make_balancer, fleeting, dbname):
    balancer = make_balancer(num_init_children=1)
    with connected(balancer, dbname) as client, connected(balancer, "postgres", user="postgres") as superuser:
        server = client.value("SELECT pg_backend_pid()")
        for change in f"ALTER ROLE {fleeting} SET work_mem = '1MB'", f"DROP ROLE {fleeting}", "DROP DATABASE IF EXISTS missing":
            superuser.rows(change)
            assert client.value("SELECT pg_backend_pid()") == server


def test_a_role_that_is_made_anew_is_not_the_one_before(make_balancer, fleeting, dbname):
    """A server connection may still have the old one, which nobody but its number shows."""
    balancer = make_balancer(num_init_children=1, max_pool=2)
    for _ in range(2):
        with connected(balancer, dbname, options=f"-c role={fleeting}") as client:
            assert client.value("SELECT current_user") == fleeting
        make_anew(fleeting, balancer)


@pytest.mark.pooler_only
def test_a_role_that_is_made_anew_while_a_tied_session_has_it(make_balancer, fleeting, dbname):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    with connected(balancer, dbname) as client:
        client.rows("LISTEN channel")
        client.rows(f"SET ROLE {fleeting}")
        make_anew(fleeting, balancer)
        client.rows("UNLISTEN *")
        with connected(balancer, dbname, options=f"-c role={fleeting}") as other:
            assert other.value("SELECT current_user") == fleeting


@pytest.mark.pooler_only
def test_a_role_that_is_made_anew_directly_is_noticed(make_balancer, cluster, fleeting):
    """Its name leads to another role now, and idle connections to the one that is no more."""
    cluster.primary.query(f"ALTER ROLE {fleeting} LOGIN")
    balancer = make_balancer(num_init_children=1)
    with connected(balancer, "postgres", user=fleeting) as client:
        assert client.value("SELECT current_user") == fleeting
        cluster.primary.query(f"DROP ROLE {fleeting}")
        cluster.primary.query(f"CREATE ROLE {fleeting} LOGIN")
        client.query("SELECT current_user")  # may be told so
        assert client.value("SELECT current_user") == fleeting


@pytest.mark.pooler_only
@pytest.mark.parametrize("mode, tie", [("session", "SELECT 1"), ("transaction", "LISTEN x")])
def test_custom_settings_of_a_session_that_kept_its_connection_are_not_seen_by_the_next(make_balancer, dbname, mode, tie):
    balancer = make_balancer(num_init_children=1, max_pool=1, pool_mode=mode)
    for _ in range(3):
        with connected(balancer, dbname) as client:
            assert client.value("SELECT current_setting('my.own', true)") is None
            client.rows(tie)
            client.rows("SET my.own = 'x'")
            client.rows("SELECT set_config('my.other', 'x', false)")


# Many at once


def test_many_clients_never_see_each_others_settings(module_balancer, dbname):
    balancer = module_balancer(num_init_children=2, max_pool=2)
    clients = [connected(balancer, dbname, application_name=f"client {i}") for i in range(20)]
    try:
        for turn in range(5):
            for i, client in enumerate(clients):
                client.send(fe.query(f"SET my.own = '{i}.{turn}'"))
            for client in clients:
                client.receive_ready()
            for client in clients:
                client.send(fe.query("SELECT current_setting('my.own'), current_setting('application_name')"))
            for i, client in enumerate(clients):
                rows = [m.values for m in client.receive_ready() if m.kind == b"D"]
                assert rows == [[f"{i}.{turn}".encode(), f"client {i}".encode()]]
    finally:
        for client in clients:
            client.close()


@pytest.mark.parametrize("reset", ["RESET ALL", "RESET DateStyle", "SET DateStyle TO DEFAULT"])
def test_a_reset_in_a_transaction_reports_only_its_outcome(one_server, same, reset):
    replies = same(
        one_server,
        query("BEGIN"),
        query(reset),
        query("SET DateStyle = 'ISO'"),
        query(reset),
        query("COMMIT"),
        parameters={"a": {"DateStyle": "German"}},
    )
    assert [m.parameter for m in replies[1] if m.kind == b"S"] == []
    assert [m.parameter for m in replies[3] if m.kind == b"S"] == [("DateStyle", "German, DMY")]


@pytest.mark.parametrize("reset", ["RESET TimeZone", "SET TimeZone TO DEFAULT", "RESET my.own", "RESET ALL"])
def test_a_reset_is_no_query(one_server, same, reset):
    """SET TRANSACTION may follow it."""
    names = ["TimeZone", "DateStyle", "work_mem", "application_name", "my.own", "extra_float_digits", "role"]
    look = query("SELECT " + ", ".join(f"current_setting('{name}', true)" for name in names))
    steps = [
        query("SET TimeZone = 'Europe/Paris'; SET my.own = 'x'; SET application_name = y; SET work_mem = '9MB'"),
        query("BEGIN"),
        query(reset),
        query("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"),
        query("SHOW transaction_isolation"),
        look,
    ]
    started = {
        "TimeZone": "Asia/Tokyo",
        "DateStyle": "SQL, DMY",
        "application_name": "it's \\ \"one\"",
        "extra_float_digits": "2",
        "options": "-c work_mem=7MB -c my.own=mine",
    }
    replies = same(one_server, *steps, query("COMMIT"), look, *steps, query("ROLLBACK"), look, parameters={"a": started})
    assert shown(replies[4]) == "serializable"


@pytest.mark.since_postgres(14)  # default_transaction_read_only is reported
def test_a_setting_behind_a_reset_is_reported_with_its_own_batch(one_server, same):
    replies = same(
        one_server,
        query("BEGIN"),
        query("SET DateStyle TO DEFAULT"),
        say(fe.extended("SET default_transaction_read_only = on"), fe.sync(), fe.sync()),
        say(until="Z"),
        query("ROLLBACK"),
        parameters={"a": {"DateStyle": "German"}},
    )
    assert [m.parameter for m in replies[2] if m.kind == b"S"] == [("default_transaction_read_only", "on")]


@pytest.mark.parametrize("part", ["ISO", "YMD"])
def test_a_partial_startup_datestyle_takes_nothing_from_another_session(one_server, same, part):
    date = "SELECT '01/02/03'::date"
    same(
        one_server,
        query(date, who="b"),
        query("SET DateStyle = 'SQL, DMY'"),
        query(date, who="b"),
        query(date),
        query(date, who="c"),
        parameters={"b": {"DateStyle": part}, "c": {"DateStyle": part, "application_name": "new"}},
    )


@pytest.mark.parametrize("encoding, value", [("SJIS", "表"), ("SJIS", "表n"), ("BIG5", "許\\'$q$"), ("UTF8", "ä\\n$q")])
def test_a_character_that_ends_like_a_backslash_is_replayed(one_server, same, encoding, value):
    same(
        one_server,
        say(fe.extended("SELECT set_config('app.who', $1, false)", [value.encode(encoding)]), fe.sync()),
        show("app.who", who="b"),
        show("app.who"),
        parameters={"a": {"client_encoding": encoding}},
    )


def test_equal_bytes_in_two_encodings_are_two_values(one_server, same):
    change = fe.query(b"SET app.who = '\xe4'")
    same(
        one_server,
        say(change),
        say(change, who="b"),
        show("app.who"),
        parameters={"a": {"client_encoding": "LATIN1"}, "b": {"client_encoding": "WIN1251"}},
    )


@pytest.mark.pooler_only
@pytest.mark.parametrize("encoding", ["LATIN1", "UTF8"])
def test_a_name_in_another_encoding_pins_no_other_session(single_server_balancer, raw, encoding):
    with raw(single_server_balancer, client_encoding=encoding) as client:
        client.query("SET app.société = 1".encode("latin1"))
    raw(single_server_balancer).rows("DO $$ BEGIN END $$")
    assert raw(single_server_balancer).value("SELECT 1") == "1"


def test_a_setting_whose_name_the_server_converts_stays_with_its_session(cluster, make_balancer, stack):
    cluster.primary.query("CREATE DATABASE converted_names TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
    stack.callback(cluster.primary.query, "DROP DATABASE converted_names (FORCE)")
    balancer = make_balancer(num_init_children=1)
    owner, other = (stack.enter_context(connected(balancer, "converted_names", client_encoding="UTF8")) for _ in range(2))
    owner.rows("SET app.société = 1")
    assert [client.value("SELECT current_setting('app.société', true)") for client in (other, owner)] == [None, "1"]


@pytest.mark.since_postgres(14)
def test_deferrable_defaults_make_no_other_query_wait(cluster, single_server_balancer, raw):
    other = raw(single_server_balancer, search_path="elsewhere")
    report = raw(single_server_balancer)
    raw(cluster.primary).rows("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1")
    report.rows("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE")
    assert other.value("SELECT 1") == "1"
    report.rows("SET work_mem = '5MB'; SET DateStyle = ISO")
    assert report.value("SHOW transaction_deferrable") == "on"
    assert raw(single_server_balancer, client_encoding="LATIN1", search_path="new").value("SELECT 1") == "1"
