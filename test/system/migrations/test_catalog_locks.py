"""A system catalog is locked, as by VACUUM FULL. No state is lost or shared afterwards, whatever timeouts the clients have."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from support.comparison import on_server
from support.raw_client import connected
from support.server_logs import ServerLogs
from support.waiting import await_catalog, await_condition

pytestmark = [pytest.mark.pooler_only, pytest.mark.parametrize("timeout", ["lock_timeout", "statement_timeout"])]

ENTER = "CREATE OR REPLACE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS 'BEGIN {} END'"
LOGIN_TRIGGER = """CREATE FUNCTION logs_in() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN SET app.tenant = 7; END';
                   CREATE EVENT TRIGGER logs_in ON login EXECUTE FUNCTION logs_in()"""
TENANT = "SELECT concat(current_setting('app.tenant', true))"


@pytest.fixture
def balancer(make_balancer, cluster, dbname, timeout):
    cluster.primary.query("CREATE TABLE notes (n int);" + ENTER.format(""), dbname=dbname, user="app")
    cluster.primary.query(f"ALTER ROLE app IN DATABASE {dbname} SET {timeout} = '1s'")
    return make_balancer(num_init_children=1, max_pool=1)


@contextmanager
def locked_beyond_the_timeout(cluster, dbname: str, work=lambda: None):
    """Locks pg_depend. After the block, keeps the lock and calls work() until a catalog query has given up."""
    with connected(cluster.primary, dbname, user="postgres") as holder:
        holder.rows("BEGIN; LOCK pg_depend")
        logs = ServerLogs(cluster, dbname)
        yield
        await_condition(lambda: (work(), "due to lock timeout" in logs.text())[1], 20)


def test_a_function_changed_before_the_lock_sets_for_its_caller_only(balancer, cluster, dbname, raw):
    caller, other = raw(balancer), raw(balancer)
    await_catalog(caller, "notes")
    cluster.primary.query(ENTER.format("SET app.tenant = 1;"), dbname=dbname, user="app")
    with locked_beyond_the_timeout(cluster, dbname, lambda: other.rows("SELECT 1")):
        pass
    caller.rows("SELECT enter()")
    assert (other.value(TENANT), caller.value(TENANT)) == ("", "1")


def test_a_setting_from_before_the_lock_is_removed_without_a_snapshot(balancer, cluster, dbname, raw):
    caller, other = raw(balancer), raw(balancer)
    await_catalog(caller, "notes")
    cluster.primary.query(ENTER.format("SET app.tenant = 1;"), dbname=dbname, user="app")
    with locked_beyond_the_timeout(cluster, dbname, lambda: other.rows("SELECT 1")):
        caller.rows("SELECT enter()")
        await_condition(lambda: other.value(TENANT) == "", 5, "the change is noticed")


@pytest.mark.since_postgres(17)
def test_a_lock_at_the_first_login_does_not_hide_a_login_trigger(balancer, cluster, dbname, raw):
    cluster.primary.query(LOGIN_TRIGGER, dbname=dbname)
    with ThreadPoolExecutor() as background, locked_beyond_the_timeout(cluster, dbname):
        first = background.submit(lambda: raw(balancer).rows(on_server("DISCARD ALL")))
    first.result()
    assert raw(balancer).value(TENANT) == "7"
