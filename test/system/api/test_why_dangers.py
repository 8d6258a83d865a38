"""What will stop a server later is named by `bctl why`, the health, the events, the metrics and an alert."""

import os
import re
import time

import pytest

from support import frontend, processes
from support.alerts import alerts
from support.paths import postgres_program
from support.postgres import USERS, PostgresCluster
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

WITHOUT_PG_MONITOR = {"health_check_user": "other", "health_check_password": USERS["other"]}
LITTLE_WAL = {"wal_keep_size": "0", "min_wal_size": "32MB", "max_wal_size": "32MB"}


def own_server(incident, **settings):
    incident.own_cluster(PostgresCluster(incident.session, **settings))
    return incident.cluster.primary


def fill_wal_files(server, count):
    for _ in range(count):
        server.query("SELECT txid_current()")
        server.query("SELECT pg_switch_wal()")


def ask_again(incident):
    """Spares the wait for the next periodic question."""
    assert incident.bctl("reload").code == 0


def assert_named_everywhere(incident, name, words):
    cause = incident.await_cause(name, words)
    assert cause["sentence"].startswith("Node 0 (")
    health = incident.rest.get("/api/v1/health")
    assert (health.status, health.json["status"]) == (200, "degraded") and words in health.json["reason"]
    assert incident.rest.get("/api/v1/health/ready").status == 200
    await_condition(lambda: words in incident.rest.get("/api/v1/failover/history").text, 30)
    report = alerts(incident.balancer.rest_port)
    assert re.findall(r'alertname="PgbalancerServerInDanger", alertstate="firing", cause="(\w+)"', report) == [name]
    return cause


def await_end(incident):
    ask_again(incident)
    incident.await_relief([])
    assert incident.rest.get("/api/v1/health").json["status"] == "ok"
    assert not re.search(r"^pgbalancer_backend_danger\S+ 1", incident.rest.get("/metrics").text, re.M)


def test_an_abandoned_slot_is_named_until_it_is_dropped(incident):
    server = own_server(incident, **LITTLE_WAL)
    server.query("SELECT pg_create_physical_replication_slot('forgotten', true)")
    fill_wal_files(server, 3)
    server.query("SELECT pg_create_physical_replication_slot('recent', true)")
    incident.start(**WITHOUT_PG_MONITOR)
    advice = assert_named_everywhere(incident, "replication_slots", "forgotten holds")["advice"]
    server.query(advice.split(" run ")[1].rstrip("."))
    await_end(incident)


def test_a_slot_whose_receiver_confirms_nothing_is_named(incident):
    server = own_server(incident, **LITTLE_WAL, wal_sender_timeout="0")
    server.query("SELECT pg_create_physical_replication_slot('stuck', true)")
    (receiver,) = incident.clients(1, server, user="postgres", replication="database")
    receiver.send(frontend.query(f"START_REPLICATION SLOT stuck PHYSICAL {server.scalar('SELECT pg_current_wal_flush_lsn()::text')}"))
    await_condition(lambda: server.scalar("SELECT active FROM pg_replication_slots"), 30)
    fill_wal_files(server, 9)
    incident.start(**WITHOUT_PG_MONITOR)
    assert "pg_drop" not in incident.await_cause("replication_slots", "receivers lag can fill the disk: stuck holds")["advice"]


def test_a_failing_archive_command_is_named_until_it_works(incident):
    server = own_server(incident, archive_mode="on", archive_command="false")
    fill_wal_files(server, 1)
    await_condition(lambda: server.scalar("SELECT failed_count FROM pg_stat_archiver"), 30)
    incident.start(**WITHOUT_PG_MONITOR)
    assert_named_everywhere(incident, "failing_archiver", "fails, so WAL can fill the disk")
    assert "permission denied" not in server.log_text()
    server.set(archive_command="true")
    server.reload()
    await_condition(lambda: fill_wal_files(server, 1) or server.scalar("SELECT archived_count FROM pg_stat_archiver"), 30, interval=1)
    await_end(incident)


def test_an_archive_command_that_is_not_found_is_named(incident):
    """PostgreSQL's statistics do not count this failure."""
    server = own_server(incident, archive_mode="on", archive_command="no-such-program %p")
    fill_wal_files(server, 1)
    ready = await_condition(lambda: min((server.data / "pg_wal/archive_status").glob("*.ready"), default=None), 30)
    os.utime(ready, (time.time() - 600,) * 2)
    incident.start()
    await_condition(lambda: ask_again(incident) or incident.causes(), 30, interval=0.5)
    incident.await_cause("failing_archiver", f"{ready.stem} has waited over 5 min to be archived")


def test_a_wraparound_is_named_long_before_writes_stop(incident):
    server = own_server(incident, autovacuum_naptime="1h")
    server.query("SELECT pg_create_logical_replication_slot('keeps_old_rows', 'pgoutput')")
    oldest = server.scalar("SELECT min(datfrozenxid::text::int) FROM pg_database")
    server.stop()
    segment = 1240  # a file of pg_xact covers 2**20 transactions
    processes.run_as_server_user([postgres_program("pg_resetwal"), "-x", str(segment << 20), "-u", str(oldest), server.data])
    processes.run_as_server_user(["truncate", "-s", "256K", server.data / f"pg_xact/{segment:04X}"])
    server.start()
    incident.start(**WITHOUT_PG_MONITOR)
    assert "VACUUM" in assert_named_everywhere(incident, "wraparound", "has used 60% of the transaction or multixact IDs")["advice"]
