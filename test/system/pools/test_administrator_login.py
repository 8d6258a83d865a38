"""An administrator logs in while all server connections are taken, and SHOW POOL_… answers."""

import os
import subprocess

import pytest

from support import frontend
from support.inspection import ctl
from support.paths import postgres_program
from support.raw_client import RawClient

pytestmark = pytest.mark.pooler_only


def fill(balancer, raw) -> list[RawClient]:
    holders = [raw(balancer), raw(balancer)]
    for holder in holders:
        holder.query("BEGIN; SELECT 1")
    return holders


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_psql_as_the_first_client_of_its_user_and_database(make_balancer, raw, mode):
    balancer = make_balancer(num_init_children=1, max_pool=2, pool_mode=mode)
    fill(balancer, raw)
    conninfo = balancer.conninfo(user="postgres", dbname="postgres")
    command = [postgres_program("psql"), "-XAt", conninfo, "-c", "SHOW POOL_PROCESSES", "-c", r"\encoding"]
    # On a terminal, psql sends the locale's encoding.
    done = subprocess.run(command, env=os.environ | {"PGCLIENTENCODING": "LATIN1"}, capture_output=True, text=True, timeout=30, check=True)
    assert done.stdout.count("|idle_in_transaction\n") == 2 and done.stdout.endswith("LATIN1\n")


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_the_first_statement_waits_and_gets_the_startup_settings(make_balancer, raw, mode):
    balancer = make_balancer(num_init_children=1, max_pool=2, pool_mode=mode, admin_users="app")
    holders = fill(balancer, raw)
    administrator = raw(balancer, application_name="rescue", DateStyle="German")
    assert administrator.rows("SHOW POOL_NODES")
    administrator.send(frontend.query("SELECT current_setting('application_name') || ' ' || date '2001-02-03'"))
    assert administrator.is_silent(0.1)
    holders[0].close()
    answer = b"".join(message.payload for message in administrator.receive_ready())
    assert b"rescue 03.02.2001" in answer and b"German, DMY" in answer


def test_other_users_and_refused_administrators_still_wait(make_balancer, raw):
    balancer = make_balancer(num_init_children=1, max_pool=2)
    fill(balancer, raw)
    ctl(balancer, "set", "query_wait_timeout=1s")
    for user, database in ("app", "postgres"), ("postgres", "no_such_database"):
        with RawClient(balancer) as client:
            assert client.start(database, user)[-1].kind == b"E"
