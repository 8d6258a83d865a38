"""A standby whose own settings would change the answer of a read gets no reads, and its remark names the settings."""

import contextlib
import signal

import pytest

from support import frontend as fe
from support.balancer import PgBalancer
from support.moving_cluster import ADMIN, await_successor, await_writes, end
from support.paths import postgres_major
from support.raw_client import connected
from support.rest_client import RestClient
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

DATE = "SELECT timestamptz '2024-01-01 20:00+00'::date::text"
# The standby has every read that it may have.
SETTINGS = ADMIN | {"backend_weight0": 0, "sr_check_period": "50ms"}

# A value for each setting that is not its default.
OTHER_VALUES = {
    "TimeZone": "Asia/Tokyo",
    "DateStyle": "German, DMY",
    "IntervalStyle": "iso_8601",
    "timezone_abbreviations": "India",
    "extra_float_digits": "0",
    "bytea_output": "escape",
    "xmlbinary": "hex",
    "xmloption": "document",
    "array_nulls": "off",
    "quote_all_identifiers": "on",
    "search_path": "tenant, public",
    "default_text_search_config": "pg_catalog.german",
    "backslash_quote": "off",
    "transform_null_equals": "on",
    "row_security": "off",
    "gin_fuzzy_search_limit": "10",
    "lo_compat_privileges": "on",
} | ({"standard_conforming_strings": "off"} if postgres_major() < 19 else {})


@pytest.fixture
def start(session_directory, pair):
    """start(**settings) gives a pgbalancer before `pair`. Afterwards the servers have their former settings."""
    with contextlib.ExitStack() as stack:
        for server in pair.servers:
            stack.callback(server.reload)
            for path in (server.data / "postgresql.conf", server.data / "postgresql.auto.conf"):
                stack.callback(path.write_text, path.read_text())

        def make(**settings):
            balancer = PgBalancer(session_directory, pair, **SETTINGS | settings)
            stack.callback(balancer.stop)
            return balancer

        yield make


def configure(server, **settings) -> None:
    """Returns when the server has read the settings."""
    loaded = server.scalar("SELECT pg_conf_load_time()::text", options="-c TimeZone=UTC -c DateStyle=ISO")
    server.set(**settings)
    server.reload()
    await_condition(lambda: server.scalar("SELECT pg_conf_load_time() > %s::timestamptz", [loaded]), what="the server has reloaded")


def reader(balancer, hint: str = "") -> int:
    """The number of the node that answers a new session's read."""
    with balancer.connect(dbname="postgres", options="-c pgbalancer.report_route=on") as connection:
        connection.execute(hint + DATE)
        port = int(connection.info.parameter_status("pgbalancer.node").split(":")[-1])
    return next(number for number in range(3) if balancer.settings.get(f"backend_port{number}") == port)


def await_reader(balancer, node: int) -> None:
    await_condition(lambda: reader(balancer) == node, what=f"node {node} has the reads")


def remark(balancer, node: int = 1) -> str:
    return RestClient(balancer.rest_port).get(f"/api/v1/nodes/{node}").json["remark"]


def await_remark(balancer, words: str, node: int = 1) -> None:
    await_condition(lambda: words in remark(balancer, node), what=f"the remark says {words}")


@pytest.mark.since_postgres(17)
@pytest.mark.parametrize(
    "action, node", [("SET TimeZone = 'Asia/Tokyo'", 0), ("SET ROLE pg_monitor", 0), ("INSERT INTO public.logins VALUES (1)", 1)]
)
def test_a_login_trigger_that_changes_settings_keeps_reads_on_the_primary(start, pair, stack, action, node):
    """Such a trigger may do nothing on a standby."""
    balancer = start()
    await_reader(balancer, 1)
    stack.callback(pair.primary.query, "DROP FUNCTION on_login CASCADE; DROP TABLE logins", options="-c event_triggers=off")
    balancer.query(
        f"""CREATE TABLE logins (n int);
            CREATE FUNCTION on_login() RETURNS event_trigger SECURITY {"DEFINER" if node else "INVOKER"} LANGUAGE plpgsql
            AS $$ BEGIN IF NOT pg_is_in_recovery() AND current_user = 'postgres' THEN {action}; END IF; END $$;
            CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION on_login()""",
        user="postgres",
    )
    pair.await_replay()
    await_reader(balancer, node)
    assert {reader(balancer) for _ in range(20)} == {node}


@pytest.mark.parametrize("read_your_writes", [None, "off"])
def test_a_reload_through_pgbalancer_counts_at_once(start, pair, read_your_writes):
    balancer = start(read_your_writes=read_your_writes)
    with connected(balancer, user="postgres") as admin, connected(balancer) as other:
        admin.rows("ALTER SYSTEM SET TimeZone = 'Asia/Tokyo'")
        await_reader(balancer, 1)
        assert other.value(DATE) == "2024-01-01"
        reads = balancer.show("POOL_NODES")[1]["select_cnt"]
        admin.send(fe.query("SELECT pg_reload_conf()"), fe.query(DATE))
        admin.receive_ready()
        admin.receive_ready()

        def remarked():
            admin.value(DATE)
            other.value(DATE)
            return remark(balancer) != "" or balancer.show("POOL_NODES")[1]["select_cnt"] != reads

        await_condition(remarked, what="the difference is found")
        assert balancer.show("POOL_NODES")[1]["select_cnt"] == reads
        assert admin.value(DATE) == other.value(DATE) == "2024-01-02"

    zone = pair.standbys[0].scalar("SHOW TimeZone")
    text = f"gets no reads: TimeZone is '{zone}' here and 'Asia/Tokyo' on the primary (give both servers the same value, and reload them)"
    assert (remark(balancer, 0), remark(balancer, 1)) == ("", text)
    assert text in balancer.command("ctl", "nodes").stdout
    assert reader(balancer, "/*+ pgbalancer: standby */") == 0
    assert reader(balancer, "/*+ pgbalancer: node=1 */") == 1

    configure(pair.standbys[0], TimeZone="Asia/Tokyo")
    await_reader(balancer, 1)
    assert remark(balancer) == ""
    assert balancer.log_text().count(f"node 1 {text}") == balancer.log_text().count("node 1 gets reads again") == 1


def test_settings_changed_directly_at_a_server_are_compared(start, pair):
    """Other spellings of a value, and settings that change no answer, are no difference."""
    standby = pair.standbys[0]
    configure(pair.primary, TimeZone="Etc/UTC", lc_monetary="C", search_path='"$user", public', default_text_search_config="english")
    configure(standby, TimeZone="GMT", lc_monetary="C.UTF-8", search_path="$user,PUBLIC", default_text_search_config="pg_catalog.english")
    configure(standby, work_mem="9MB", hot_standby_feedback="off", statement_timeout="1h")
    balancer = start()
    await_reader(balancer, 1)

    configure(pair.primary, search_path='"$user", "Public"')
    await_remark(balancer, """search_path is '$user,PUBLIC' here and '"$user", "Public"' on the primary""")
    await_reader(balancer, 0)

    configure(standby, **OTHER_VALUES)
    await_remark(balancer, f"and {len(OTHER_VALUES) - 3} more")
    configure(pair.primary, **OTHER_VALUES)
    await_reader(balancer, 1)


def test_a_standby_that_is_added_or_comes_back_is_compared_first(start, pair):
    """Also with read_your_writes = off, where its position does not matter."""
    standby = pair.standbys[0]
    configure(standby, TimeZone="Asia/Tokyo")
    balancer = start(read_your_writes="off", backend_hostname1=None, backend_port1=None)

    def await_use_without_reads():
        readers = set()

        def compared():
            done = balancer.show("POOL_NODES")[-1]["status"] == "up" and "TimeZone" in remark(balancer)
            readers.add(reader(balancer))
            return done

        await_condition(compared, what="the standby is up and compared")
        assert readers == {0}

    balancer.write_conf(backend_hostname1=standby.host, backend_port1=standby.port)
    assert balancer.command("ctl", "reload").returncode == 0
    await_use_without_reads()

    configure(standby, TimeZone=pair.primary.scalar("SHOW TimeZone"))
    await_reader(balancer, 1)
    standby.stop()
    await_condition(lambda: balancer.show("POOL_NODES")[1]["status"] != "up", what="the standby is missed")
    standby.set(TimeZone="Asia/Tokyo")
    standby.start()
    await_use_without_reads()


def test_a_setting_of_the_asking_role_hides_the_servers(start, pair):
    """The log says so, and the other settings are still compared."""
    pair.primary.query("ALTER ROLE health SET TimeZone = 'Europe/Paris'")
    try:
        pair.await_replay()
        configure(pair.standbys[0], TimeZone="Asia/Tokyo", bytea_output="escape")
        balancer = start()
        await_remark(balancer, "bytea_output")
        assert "TimeZone" not in remark(balancer)
        await_condition(lambda: "node 1: cannot compare TimeZone" in balancer.log_text(), what="a warning")
    finally:
        pair.primary.query("ALTER ROLE health RESET TimeZone")
    pair.await_replay()
    balancer.reload()
    await_remark(balancer, "TimeZone is 'Asia/Tokyo' here")


def test_reads_go_on_if_a_server_refuses_to_show_its_settings(start, pair):
    pair.primary.query("REVOKE SELECT ON pg_settings FROM PUBLIC")
    try:
        pair.await_replay()
        balancer = start()
        await_remark(balancer, "the servers' settings are not compared")
        await_reader(balancer, 1)
    finally:
        pair.primary.query("GRANT SELECT ON pg_settings TO PUBLIC")
        pair.await_replay()


def test_sr_check_period_0_compares_no_settings(start, pair):
    configure(pair.standbys[0], TimeZone="Asia/Tokyo")
    balancer = start(sr_check_period=0)
    await_reader(balancer, 1)
    assert remark(balancer) == ""


@pytest.mark.long
def test_after_a_failover_the_new_primary_counts(moving, guard):
    configure(moving.nodes[1], TimeZone="Asia/Tokyo")
    balancer = guard(backend_weight1=0, backend_tags2="nofailover", **SETTINGS)
    await_remark(balancer, "TimeZone is 'Asia/Tokyo' here", 1)
    await_reader(balancer, 2)
    await_successor(balancer, 1)
    end(moving.nodes[0], signal.SIGKILL)
    await_writes(balancer)
    await_remark(balancer, "'Asia/Tokyo' on the primary", 2)
    assert (remark(balancer, 1), reader(balancer)) == ("", 1)
    configure(moving.nodes[2], TimeZone="Asia/Tokyo")
    await_reader(balancer, 2)
