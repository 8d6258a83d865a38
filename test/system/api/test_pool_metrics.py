"""The metrics by database and user."""

import os
import signal
import subprocess
from contextlib import ExitStack

import pytest

from support import frontend as fe
from support.raw_client import RawClient, connected
from support.rest_client import RestClient, Scrape
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def by_label(balancer, name: str, database: str) -> dict[str, float]:
    """A database's samples that are not 0, by the value of their last label."""
    samples = Scrape(RestClient(balancer.rest_port)).samples
    start = f'pgbalancer_{name}{{database="{database}",'
    return {sample.split('"')[-2]: value for sample, value in samples.items() if sample.startswith(start) and value}


def await_states(balancer, dbname, **states: int) -> None:
    def counted() -> bool:
        assert by_label(balancer, "pool_clients", dbname) == states
        return True

    await_condition(counted)


def test_clients_are_counted_by_state(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1, max_pool=3)
    rest = RestClient(balancer.rest_port)
    with ExitStack() as stack:
        listener, holder, locked, queued, *_ = [stack.enter_context(connected(balancer, dbname)) for _ in range(6)]
        listener.query("LISTEN news")
        holder.query("BEGIN; SELECT pg_advisory_xact_lock(1)")
        locked.send(fe.query("SELECT pg_advisory_xact_lock(1)"))
        await_states(balancer, dbname, pinned=1, idle_in_transaction=1, active=1, idle=3)
        queued.send(fe.query("SELECT 1"))
        # A login with new settings needs a server connection too.
        stack.enter_context(RawClient(balancer)).send(fe.startup({"user": "app", "database": dbname, "work_mem": "5MB"}))
        await_states(balancer, dbname, pinned=1, idle_in_transaction=1, active=1, waiting=2, idle=2)
        assert by_label(balancer, "pool_pinned_connections", dbname) == {"listen": 1}
        assert [Scrape(rest).sum("pgbalancer_clients", f'"{state}"') for state in ("active", "waiting", "idle")] == [3, 2, 2]

        holder.query("SELECT pg_sleep(0.3); COMMIT")
        queued.receive_ready()
        for histogram in "pool_wait_duration_seconds", "pool_query_duration_seconds":
            buckets = by_label(balancer, histogram + "_bucket", dbname)
            assert buckets["+Inf"] > buckets.get("0.25", 0)
            assert by_label(balancer, histogram + "_count", dbname) == {"app": pytest.approx(buckets["+Inf"], abs=3)}
            assert by_label(balancer, histogram + "_sum", dbname)["app"] > 0.25
        listener.close()
        await_condition(lambda: by_label(balancer, "pool_pinned_connections", dbname) == {})
        await_condition(lambda: by_label(balancer, "pool_clients", dbname) == {"idle": 6})


def test_a_transaction_without_a_server_connection_has_the_state_of_the_sessions_list(balancer, dbname):
    with connected(balancer, dbname) as client:
        client.query("BEGIN")
        (listed,) = RestClient(balancer.rest_port).get("/api/v1/sessions?database=" + dbname).json["sessions"]
        assert (listed["state"], listed["server_pid"]) == ("idle_in_transaction", None)
        await_condition(lambda: by_label(balancer, "pool_clients", dbname) == {"idle_in_transaction": 1})
        client.query("COMMIT")
        await_condition(lambda: by_label(balancer, "pool_clients", dbname) == {"idle": 1})


def test_timeouts_are_counted_by_parameter(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1, max_pool=1)
    with connected(balancer, dbname) as holder, connected(balancer, dbname) as client:
        client.rows("SET pgbalancer.max_wait = 100")
        holder.query("BEGIN; SELECT txid_current()")
        assert client.query("SELECT 1")[0].fields["C"] == "53300"
        balancer.write_conf(idle_transaction_timeout="100ms")
        balancer.reload()
        holder.receive_to_end()
    assert by_label(balancer, "pool_timeouts_total", dbname) == {"query_wait_timeout": 1, "idle_transaction_timeout": 1}


def test_series_are_bounded_and_never_go_back(make_balancer, dbname):
    """More pools than have an entry of their own in shared memory, with a worker that dies in between."""
    balancer = make_balancer(num_init_children=1, metrics_max_pools=3)
    rest = RestClient(balancer.rest_port)
    scrapes = []

    def look() -> None:
        samples = Scrape(rest).samples
        scrapes.append({name: value for name, value in samples.items() if "database=" in name and "pinned_conn" not in name})

    balancer.query("SELECT 1", dbname="postgres")
    with connected(balancer, dbname) as listener:
        listener.query("LISTEN news")
        with RawClient(balancer) as client:
            client.start('a"b\\c\nd\x1b')
        balancer.query("SELECT 1", dbname=dbname, user="postgres")
        look()
        # These clients leave before the server has refused them.
        for number in range(1010):
            with RawClient(balancer) as client:
                client.send(fe.startup({"user": "app", "database": f"missing{number}"}))
                client.receive()
        balancer.query("SELECT 1", dbname="postgres", user="postgres")
        look()
        await_condition(lambda: by_label(balancer, "pool_pinned_connections", dbname) == {"listen": 1})
        os.kill(balancer.worker_pids()[0], signal.SIGKILL)
        await_condition(lambda: by_label(balancer, "pool_pinned_connections", dbname) == {})
        look()
    first, second, third = scrapes
    assert first.keys() == second.keys() == third.keys()
    assert {name.split('",user=')[0].split('="')[1] for name in first} == {"postgres", dbname, 'a\\"b\\\\c d\\\\x1b', "(other)"}
    assert all(first[name] <= second[name] <= third[name] for name in first if "pool_clients" not in name)
    others = 'pgbalancer_pool_query_duration_seconds_count{database="(other)",user="(other)"}'
    assert (first[others], second[others]) == (1, 2)
    assert not any(value for name, value in third.items() if "pool_clients" in name)
    subprocess.run(["promtool", "check", "metrics"], input=rest.get("/metrics").text, text=True, check=True)
