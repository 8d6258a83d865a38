"""`bctl why` while the pool has room: lock queues, errors, refused logins, old transactions and lagging standbys."""

import os
import re
import subprocess
import time
from pathlib import Path

import pytest

from support import frontend
from support.incident import SLOW, UPDATE, WRITE
from support.moving_cluster import ADMIN, MovingCluster, await_successor, end
from support.paths import postgres_program
from support.ports import free_port
from support.postgres import USERS, PostgresCluster
from support.raw_client import RawClient, connected
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ALTER = "ALTER TABLE stock ADD m text DEFAULT 'a secret'"
DEFAULTS = {"max_pool": None, "health_check_period": None}
WITHOUT_PG_MONITOR = {"health_check_user": "other", "health_check_password": USERS["other"]}


def get(incident, path):
    return incident.rest.get("/api/v1/" + path).json


def assert_reported(incident, kind, words):
    """The log and the events have the sentence, and the probes are not affected."""
    await_condition(lambda: any(one["type"] == kind and words in one["reason"] for one in get(incident, "failover/history")["events"]), 30)
    assert words in incident.balancer.log_text()
    assert [incident.rest.get(f"/api/v1/health/{probe}").status for probe in ("ready", "live")] == [200, 200]


def await_degraded(incident, words):
    def check():
        health = get(incident, "health")
        assert health["status"] == "degraded" and words in health["reason"] and incident.dbname not in health["reason"], health
        return True

    await_condition(check, 30)
    assert incident.rest.get("/api/v1/health/ready").status == 200


def assert_no_cause_for(incident, seconds):
    (idle,) = incident.clients(1)
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        assert idle.is_silent(0.25) and incident.causes() == []


# ---- Lock queues ----


def queue_behind_alter(incident, is_outside=True, count=21, **settings):
    """Returns the readers. By default, schema_change_wait keeps an ALTER TABLE through pgbalancer from causing a queue."""
    incident.start(**DEFAULTS | settings)
    (report,) = incident.clients(1, application_name="report")
    (migration,) = incident.clients(1, incident.cluster.primary if is_outside else None, application_name="migrate")
    readers = incident.clients(count, application_name="web")
    report.rows("CREATE TABLE stock AS SELECT 0 AS n")
    for client, sql, event in (report, f"{SLOW} FROM stock", "PgSleep"), (migration, ALTER, "relation"):
        incident.send([client], sql)
        waits = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND wait_event = %s"
        await_condition(lambda event=event: incident.cluster.primary.scalar(waits, (incident.dbname, event)), 30)
    return incident.send(readers, "SELECT n FROM stock")


def cancel_the_alter(incident, readers, cause, link):
    assert re.search(rf"\(report, .* The chain: session \d+ waits for {link}, which waits for session \d+\.", cause["sentence"])
    assert "secret" not in str(cause)
    incident.run_printed_command()
    incident.await_relief(readers)
    assert get(incident, "sessions?application=report")["sessions"][0]["state"] == "active"


def lock_queue(incident):
    readers = queue_behind_alter(incident)
    cause = incident.await_cause("lock_holder", "21 sessions wait for a lock of session")
    pid = re.search(r"server process (\d+)", cause["advice"])[1]
    detail = f"lock of server process {pid}"
    await_condition(lambda: {one["detail"] for one in get(incident, "sessions?application=web")["sessions"]} == {detail})
    assert_reported(incident, "clients_wait", "(migrate, ALTER TABLE)")
    cancel_the_alter(incident, readers, cause, rf"server process {pid} \(migrate, ALTER TABLE\)")


def lock_queue_in_a_full_pool(incident):
    readers = queue_behind_alter(incident, is_outside=False, max_pool=8, schema_change_wait=0)
    cause = incident.await_cause("lock_holder", "7 wait for a lock of session")
    assert cause["sessions"] == [get(incident, "sessions?application=migrate")["sessions"][0]["id"]]
    cancel_the_alter(incident, readers, cause, r"session \d+ \(migrate, ALTER TABLE\)")


def lock_queue_in_the_full_default_pool(incident):
    readers = queue_behind_alter(incident, count=40)
    cause = incident.await_cause("lock_holder", "31 wait for a lock of session")
    cancel_the_alter(incident, readers, cause, r"server process \d+ \(migrate, ALTER TABLE\)")


def test_a_lasting_lock_queue_degrades_the_health_although_the_pool_has_room(incident):
    readers = queue_behind_alter(incident, count=3)
    incident.await_cause("lock_holder", "3 sessions wait for a lock")
    assert get(incident, "health")["status"] == "ok"
    await_degraded(incident, "3 sessions wait for a lock")
    incident.run_printed_command()
    incident.await_relief(readers)
    await_condition(lambda: get(incident, "health")["status"] == "ok", 30)


def test_a_lock_is_named_although_each_waiting_statement_times_out(incident):
    incident.start(**DEFAULTS)
    holder, *writers = incident.clients(4, options="-c lock_timeout=700ms")
    incident.lock_a_row(holder)
    for writer in writers:
        writer.send((frontend.query(UPDATE) + frontend.query("SELECT 1") * 2) * 100)
    assert incident.await_cause("lock_holder", "idle in transaction")["command"].startswith("bctl sessions end")


def prepare(incident, client, identifier):
    literal = "'" + identifier.replace("'", "''") + "'"
    client.rows(f"PREPARE TRANSACTION {literal}")
    incident.stack.callback(client.query, f"ROLLBACK PREPARED {literal}")
    return literal


@pytest.mark.parametrize(
    "lock, settings", [(UPDATE, {"max_pool": 3}), ("LOCK stock IN SHARE MODE", WITHOUT_PG_MONITOR)], ids=["row, full pool", "table"]
)
def test_the_printed_command_ends_the_prepared_transaction_that_blocks(incident, tmp_path, lock, settings):
    incident.start(**settings)
    (manager,) = incident.clients(1, incident.cluster.primary)
    victims = incident.clients(4)
    manager.rows("CREATE TABLE stock AS SELECT 0 AS n")
    manager.rows("BEGIN; TABLE stock")
    prepare(incident, manager, f"harmless {incident.dbname}")
    manager.rows(f"BEGIN; {lock}")
    literal = prepare(incident, manager, f"""xa'; --" $(touch {tmp_path}/run) é""")
    incident.send(victims, UPDATE)
    cause = incident.await_cause("lock_holder", f"for a lock of prepared transaction {literal} (XID ")
    assert cause["sessions"] == [] and cause["action"] is None
    incident.run_printed_command()
    incident.await_relief(victims)
    assert manager.rows(f"SELECT count(*) FROM pg_prepared_xacts WHERE database = '{incident.dbname}'") == manager.rows("SELECT 1")
    assert not (tmp_path / "run").exists()


def test_no_command_cancels_the_readers_behind_a_replayed_lock(incident):
    incident.own_cluster(PostgresCluster(incident.session, standbys=1))
    incident.start(max_pool=8, database_name0="postgres", database_target0="standby", read_your_writes="off")
    (migration,) = incident.clients(1, incident.cluster.primary, user="postgres")
    migration.rows("CREATE TABLE stock AS SELECT 0 AS n")
    migration.rows("BEGIN; LOCK stock")
    incident.cluster.primary.query("SELECT pg_switch_wal()")
    incident.cluster.await_replay()
    readers = incident.send(incident.clients(3, user="postgres"), "TABLE stock")
    assert not incident.await_cause("lock_holder", "the server itself")["command"]
    migration.rows("COMMIT")
    incident.await_relief(readers)


def test_no_command_cancels_statements_whose_locks_are_not_known(incident):
    server = incident.cluster.primary
    incident.start(max_pool=2, database_name0=incident.dbname, database_hostname0=server.host, database_port0=server.port)
    incident.lock_a_row(*incident.clients(1, server))
    incident.send(incident.clients(3), UPDATE)
    cause = incident.await_cause("slow_statements", "locks are not known")
    assert not cause["command"] and "wait for a lock" in cause["advice"]


def test_commits_that_wait_for_a_synchronous_standby_are_named(incident):
    incident.own_cluster(PostgresCluster(incident.session, standbys=1, synchronous_standby_names="*", synchronous_commit="local"))
    incident.start()
    incident.cluster.servers[1].stop()
    writers = incident.send(incident.clients(1, user="postgres"), "SET synchronous_commit = on; CREATE TABLE news ()")
    sentence = incident.await_cause("waiting_commits", "1 commit waits for a synchronous standby")["sentence"]
    assert re.search(r"; node 1 \(.*\) is not available", sentence)
    assert get(incident, "health")["status"] == "degraded"
    incident.cluster.primary.set(synchronous_standby_names="")
    incident.cluster.primary.reload()
    incident.await_relief(writers)


@pytest.mark.parametrize("max_pool, write", [(2, "INSERT INTO stock VALUES (1)"), (8, UPDATE)], ids=["a full pool", "a lock queue"])
def test_no_command_cancels_a_commit_that_waits_for_a_synchronous_standby(incident, max_pool, write):
    """PostgreSQL would report such a commit as successful."""
    incident.own_cluster(PostgresCluster(incident.session, synchronous_standby_names="gone", synchronous_commit="local"))
    incident.cluster.primary.query("CREATE TABLE stock AS SELECT 0 AS n")
    incident.start(max_pool=max_pool)
    incident.send(incident.clients(4, user="postgres"), f"SET LOCAL synchronous_commit = on; {write}")
    others = await_condition(lambda: [cause for cause in incident.causes() if cause["cause"] != "waiting_commits"], 30)
    assert not others[0]["command"] and "Do not cancel" in str(others[0]), others
    await_condition(lambda: incident.causes()[0]["cause"] == "waiting_commits", 30)


def test_a_quarantined_primary_is_no_reason_to_promote(incident):
    incident.own_cluster(MovingCluster(incident.session, standbys=1))
    stranger = PostgresCluster(incident.session, locale="C")  # the locale gives it a system identifier of its own
    incident.stack.callback(stranger.stop)
    incident.start(**ADMIN, failover_confirm_time="1h", startup_grace="1h")
    (writer,) = incident.clients(1)
    incident.cluster.primary.stop()
    stranger.primary.set(port=incident.cluster.primary.port)
    stranger.primary.stop()
    stranger.primary.port = incident.cluster.primary.port
    stranger.primary.start()
    incident.send([writer], WRITE)
    assert not incident.await_cause("no_primary", "node 0 is quarantined")["command"]


def test_statements_that_fail_in_a_crash_of_the_server_are_named(incident):
    incident.own_cluster(PostgresCluster(incident.session))
    incident.start(max_pool=12)
    clients = incident.clients(12)
    incident.occupy(clients, "SELECT txid_current(), pg_sleep(60)")
    incident.cluster.primary.crash_one("postgres")
    for client in clients:
        client.receive_until(b"E")
    await_condition(lambda: [one["cause"] for one in incident.causes()] == ["interruption", "failing_statements"], 30)
    crash, errors = incident.causes()
    assert "node 0 crashed" in crash["sentence"] and "server connection lost" in errors["sentence"]


CRASHING = {"synchronous_commit": "on", "restart_after_crash": "off", "wal_writer_delay": "10s"}


def fill_disk_with_wal(incident, writer):
    segment = writer.value("SELECT pg_walfile_name(pg_current_wal_insert_lsn())")
    following = Path(writer.value("SHOW data_directory"), "pg_wal", f"{int(segment, 16) + 1:024X}")
    following.unlink(missing_ok=True)
    following.symlink_to("/dev/full")
    incident.send([writer], "CREATE TABLE last (); SELECT pg_switch_wal()")
    writer.receive_until(b"E")


def test_a_full_disk_is_still_named_after_the_failover(incident):
    incident.own_cluster(MovingCluster(incident.session, standbys=1, **CRASHING))
    incident.start(**ADMIN)
    await_successor(incident.balancer, 1)
    fill_disk_with_wal(incident, *incident.clients(1, user="postgres"))
    await_condition(lambda: "former_primary" in [one["cause"] for one in incident.causes()], 60)
    first = incident.causes()[0]
    assert re.match("A failover .* after a crash with SQLSTATE 53100", first["sentence"]) and "disk space" in first["advice"]


def test_a_full_disk_that_has_crashed_the_primary_is_named(incident):
    incident.own_cluster(PostgresCluster(incident.session, **CRASHING))
    incident.start()
    writer, waiter = incident.clients(2, user="postgres")
    fill_disk_with_wal(incident, writer)
    await_condition(lambda: get(incident, "health")["status"] != "ok", 30)
    incident.send([waiter], WRITE)
    assert "disk space" in incident.await_cause("no_primary", "after a crash with SQLSTATE 53100")["advice"]


def test_a_crash_and_a_restart_are_named_although_no_statement_fails(incident):
    incident.own_cluster(PostgresCluster(incident.session))
    incident.start()
    for client in incident.send(incident.clients(3), f"{WRITE}, pg_sleep(0.2)"):
        client.receive_ready()
    incident.cluster.primary.crash_one("postgres")
    incident.await_cause("interruption", "node 0 crashed")
    incident.cluster.primary.restart()
    incident.await_cause("interruption", "restarted 2 times")


@pytest.mark.parametrize("constant", ["'secret'", r"E'secret\' secret'", f"$${'secret ' * 200}$$"], ids=["plain", "escape", "cut off"])
def test_the_statement_of_a_holder_outside_is_shown_without_constants(incident, constant):
    incident.start()
    (holder,) = incident.clients(1, incident.cluster.primary)
    incident.lock_a_row(holder)
    incident.send([holder], f"DELETE FROM stock WHERE {constant} = pg_sleep(600)::text")
    victims = incident.send(incident.clients(2), UPDATE)
    cause = incident.await_cause("lock_holder", " s: DELETE FROM stock WHERE")
    assert "secret" not in str(cause) and "loses all its work" in cause["advice"] and "FROM stock" not in incident.balancer.log_text()
    incident.run_printed_command()
    incident.await_relief(victims)


@pytest.mark.long
def test_the_chain_is_found_without_pg_monitor(incident):
    readers = queue_behind_alter(incident, **WITHOUT_PG_MONITOR)
    cause = incident.await_cause("lock_holder", "21 sessions wait")
    cancel_the_alter(incident, readers, cause, r"server process \d+ \(migrate, wants AccessExclusiveLock on a table\)")


@pytest.mark.long
@pytest.mark.parametrize("is_plain", [False, True], ids=["holder outside", "plain server"])
def test_a_queue_for_a_row_ends_with_its_holder(incident, is_plain):
    server = incident.cluster.primary
    entry = {"database_name0": incident.dbname, "database_hostname0": server.host, "database_port0": server.port}
    incident.start(**DEFAULTS, **entry if is_plain else {})
    incident.lock_a_row(incident.clients(1, None if is_plain else server)[0])
    victims = incident.send(incident.clients(3), UPDATE)
    words = "3 sessions may be waiting for a lock of session" if is_plain else "3 sessions wait for a lock of server process"
    assert "chain" not in incident.await_cause("lock_holder", words)["sentence"]
    incident.run_printed_command()
    incident.await_relief(victims)


@pytest.mark.long
def test_a_lock_queue_across_64_workers(incident):
    readers = queue_behind_alter(incident, is_outside=False, schema_change_wait=0, num_init_children=64)
    cause = incident.await_cause("lock_holder", "22 sessions wait")
    cancel_the_alter(incident, readers, cause, r"session \d+ \(migrate, ALTER TABLE\)")


@pytest.mark.long
def test_sessions_show_a_retried_schema_change_and_a_commit_without_its_standby(incident):
    incident.own_cluster(PostgresCluster(incident.session, synchronous_standby_names="gone", synchronous_commit="local"))
    incident.start()
    holder, migration, writer = incident.clients(3, user="postgres")
    incident.lock_a_row(holder)
    incident.send([migration], ALTER)
    incident.send([writer], "SET synchronous_commit = on; CREATE TABLE news ()")
    await_condition(lambda: {"table lock", "synchronous standby"} <= {one["detail"] for one in get(incident, "sessions")["sessions"]}, 30)


# ---- Errors ----


def fail(client, sql, times, sqlstate):
    for _ in range(times):
        assert [message.fields["C"] for message in client.query(sql) if message.kind == b"E"] == [sqlstate]


def assert_disk_full(incident, client, insert):
    incident.planted = time.monotonic()
    for _ in range(300):
        fail(client, insert, 1, "53100")
        for _ in range(2):
            client.rows("SELECT 1")
    incident.await_cause("server_errors", "SQLSTATE 53100 (disk full) on node 0")
    assert_reported(incident, "problem", "53100")
    health = get(incident, "health")
    assert (health["status"], health["reason"]) == ("degraded", "statements fail with SQLSTATE 53100 (disk full) on node 0")
    assert 'pgbalancer_sqlstate_errors_total{class="53"} 300\n' in incident.rest.get("/metrics").text
    await_condition(lambda: any("53" in one["errors_per_second"] for one in get(incident, "status/history")["samples"]))


def test_errors_of_the_server_are_named_among_successful_reads(incident):
    incident.start()
    assert_disk_full(incident, incident.clients(1, user="postgres")[0], "COPY (SELECT 1) TO '/dev/full'")


def test_a_raised_error_does_not_change_the_health(incident):
    incident.start()
    fail(incident.clients(1)[0], "DO $$ BEGIN RAISE disk_full; END $$", 20, "53100")
    incident.await_cause("failing_statements", "fails with SQLSTATE 53100 (disk full)")
    assert get(incident, "health")["status"] == "ok"


def full_disk(incident):
    disk = incident.session.make("disk")
    if os.geteuid() != 0 or subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", disk]).returncode != 0:
        pytest.skip("cannot mount a small file system")
    incident.stack.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
    incident.own_cluster(PostgresCluster(incident.session))
    server = incident.cluster.primary
    os.chown(disk, os.stat(server.scalar("SHOW data_directory")).st_uid, -1)
    server.query(f"CREATE TABLESPACE small LOCATION '{disk}'")
    server.query("CREATE TABLE stock (n int) TABLESPACE small; GRANT ALL ON stock TO app")
    (disk / "filler").write_bytes(bytes(64 * 1024))
    incident.start(**DEFAULTS)
    assert_disk_full(incident, incident.clients(1)[0], "INSERT INTO stock VALUES (1)")


def test_errors_in_most_transactions_are_named_without_their_values(incident):
    incident.start()
    (client,) = incident.clients(1)
    for _ in range(20):
        client.rows("BEGIN")
        fail(client, "SELECT 'a secret'::int", 1, "22P02")
        client.rows("ROLLBACK")
    assert "secret" not in str(incident.await_cause("failing_statements", "SQLSTATE 22P02 (invalid data)"))
    assert get(incident, "health")["status"] == "ok"
    for _ in range(100):
        client.rows("SELECT 1")
    incident.await_relief([])


def test_errors_are_logged_under_the_name_pgbouncer(make_bouncer, dbname):
    bouncer = make_bouncer()
    with connected(bouncer, dbname) as client:
        fail(client, "SELECT FROM missing", 20, "42P01")
    await_condition(lambda: "SQLSTATE 42P01 (undefined table)" in bouncer.log_text(), 30)


# ---- Refused logins ----


def be_refused(incident, times, dbname="shop", user="app", **parameters):
    for _ in range(times):
        with RawClient(incident.balancer) as client:
            if client.start(dbname, user, **parameters)[-1].kind == b"Z":  # admitted on the strength of a recent login
                client.send(frontend.query("SELECT 1"))
                assert client.receive().kind == b"E"


def be_refused_by_server(incident, times, **parameters):
    """Clients that come in quick succession can share one login at the server."""
    server = incident.cluster.primary
    before = server.log_text().count("FATAL")
    await_condition(lambda: be_refused(incident, 1, **parameters) or server.log_text().count("FATAL") >= before + times)


def start_shop(incident, *rules, **settings):
    incident.own_cluster(PostgresCluster(incident.session))
    server = incident.cluster.primary
    server.query("CREATE DATABASE shop")
    hba = server.data / "pg_hba.conf"
    hba.write_text("\n".join([*rules, hba.read_text()]))
    server.restart()
    incident.start(**settings)
    return server


@pytest.mark.parametrize(
    ("fault", "mend", "words", "advice"),
    [
        ("ALTER DATABASE shop ALLOW_CONNECTIONS false", "ALTER DATABASE shop ALLOW_CONNECTIONS true", "not currently", "ALLOW_CONNECTIONS"),
        ("ALTER ROLE app PASSWORD 'new'", f"ALTER ROLE app PASSWORD '{USERS['app']}'", "password authentication failed", "pool_passwd"),
        ("ALTER DATABASE shop RENAME TO old", "ALTER DATABASE old RENAME TO shop", "does not exist", "renamed"),
        ("ALTER DATABASE shop SET session_preload_libraries = gone", "ALTER DATABASE shop RESET ALL", "could not access file", "settings"),
    ],
    ids=["closed", "password", "renamed", "library"],
)
def test_refused_logins_are_named_until_one_succeeds(incident, fault, mend, words, advice):
    server = start_shop(incident, "host shop app all scram-sha-256", num_init_children=2, secrets=["app:TEXT" + USERS["app"]])

    def works():
        with connected(incident.balancer, "shop") as client:
            return client.rows(WRITE)

    works()
    assert incident.bctl("reconnect").code == 0
    await_condition(lambda: server.scalar("SELECT count(*) FROM pg_stat_activity WHERE datname = 'shop'") == 0)
    server.query(fault)
    be_refused_by_server(incident, 3)
    cause = incident.await_cause("refused_logins", words)
    assert "of shop/app at node 0" in cause["sentence"] and advice in cause["advice"]
    assert_reported(incident, "problem", words)
    health = get(incident, "health")
    assert health["status"] == "degraded" and re.fullmatch(r"node 0 refuses a pool's logins with SQLSTATE \w{5}", health["reason"])
    assert incident.rest.get("/api/v1/health/primary").status == 200
    server.query(mend)
    await_condition(works)
    await_condition(lambda: incident.causes() == [] and get(incident, "health")["status"] == "ok", 10)


def test_a_rejected_application_is_named_but_no_typing_error_or_single_refusal(incident):
    rules = "host shpo,shop,template1 all all reject", "host all ap all reject"
    start_shop(incident, *rules, client_auth_method="password", secrets=["app:TEXT" + USERS["app"], "ap:TEXTap"])
    be_refused(incident, 3, password="mistyped", dbname="postgres")
    be_refused(incident, 3, password="ap", dbname="postgres", user="ap")
    for dbname, times in ("shpo", 3), ("sohp", 3), ("template0", 3), ("template1", 1):
        be_refused(incident, times, dbname, password=USERS["app"])
    be_refused_by_server(incident, 3, password=USERS["app"])
    assert incident.await_cause("refused_logins", "pg_hba.conf rejects connection")["database"] == "shop"


def test_refused_logins_at_a_plain_server_are_logged_under_the_name_pgbouncer(make_bouncer, cluster, dbname):
    bouncer = make_bouncer()
    cluster.primary.query(f'ALTER DATABASE "{dbname}" ALLOW_CONNECTIONS false')

    def is_logged():
        with RawClient(bouncer) as client:
            assert client.start(dbname)[-1].kind == b"E"
        return f"logins of {dbname}/app at the server have failed" in bouncer.log_text()

    await_condition(is_logged, 30)


def test_a_plain_server_that_is_down_stays_named_after_its_clients_gave_up(incident):
    incident.start(database_name0=incident.dbname, database_hostname0="127.0.0.1", database_port0=free_port(), database_name1="*")
    client = incident.begin_login("app")
    await_degraded(incident, "SQLSTATE 08001")
    client.close()
    assert "host and port" in incident.await_cause("refused_logins", "Connection refused")["advice"]


def test_an_expired_certificate_degrades_the_health(incident, authority):
    certificate, key = authority.sign("server", days=("20200101000000Z", "20210101000000Z"))
    incident.start(ssl="on", ssl_cert=certificate, ssl_key=key)
    await_degraded(incident, "ssl_cert has expired")
    assert "ssl_cert has expired" in incident.bctl("why", "-F", "table").out.splitlines()[0]


# ---- A full pool ----


def test_a_lasting_queue_degrades_the_health(incident):
    incident.start(max_pool=1)
    holder, waiter = incident.clients(2)
    incident.occupy([holder], SLOW)
    incident.send([waiter], WRITE)
    await_degraded(incident, "clients wait for server connections (slow_statements)")
    incident.run_printed_command()
    incident.await_relief([waiter])
    await_condition(lambda: get(incident, "health")["status"] == "ok", 30)


# ---- pgbalancer's own limits ----


@pytest.mark.parametrize("limit", ["max_client_conn", "max_user_client_connections", "max_db_client_connections"])
def test_a_limit_that_refuses_clients_is_named(incident, limit):
    incident.start(**{limit: 2})
    for _ in range(6):
        incident.begin_login("app").receive()
    sentence = incident.await_cause("refused_logins", limit)["sentence"]
    assert (f"while {incident.dbname}/app has 2 of the client" in sentence) == (limit == "max_client_conn")
    await_degraded(incident, "too many are connected")


def test_the_application_that_fills_max_client_conn_is_named(incident):
    incident.start(max_client_conn=5, num_init_children=1)
    incident.clients(1, application_name="web")
    incident.clients(4, application_name="leaky")
    for _ in range(3):
        incident.begin_login("app").receive()
    incident.await_cause("refused_logins", "too many clients already, mostly of application leaky.")


def test_a_disabled_database_is_named(incident):
    incident.start(admin_users="postgres")
    with connected(incident.balancer, "pgbouncer", user="postgres") as console:
        console.rows(f"DISABLE {incident.dbname}")
    be_refused(incident, 3, incident.dbname)
    assert "ENABLE" in incident.await_cause("refused_logins", "is disabled")["advice"]
    await_degraded(incident, "disabled database")


def test_a_full_pool_is_named_although_each_wait_times_out_early(incident):
    incident.start(max_pool=1)
    holder, waiter = incident.clients(2)
    waiter.rows("SET pgbalancer.max_wait = 100")
    incident.occupy([holder], SLOW)
    waiter.send(frontend.query(WRITE) * 600)
    incident.await_cause("slow_statements")


@pytest.mark.long
def test_statements_that_query_timeout_ends_are_named(incident):
    incident.start(user_name0="app", user_query_timeout0="200ms", max_pool=8)

    def is_named():
        with RawClient(incident.balancer, timeout=60) as client:
            if client.start(incident.dbname)[-1].kind == b"Z":
                client.send(frontend.query(SLOW))
                client.receive()
        return any(one["cause"] == "failing_statements" and "query_timeout" in one["advice"] for one in incident.causes())

    await_condition(is_named, 60)


# ---- Old transactions ----


def leaked_transactions(incident):
    incident.start(**DEFAULTS)
    for client in incident.clients(30, application_name="leaky"):
        client.rows("BEGIN")
        client.rows(WRITE)
    incident.planted = time.monotonic()
    incident.await_cause("open_transactions", "hold 30 of the 32 server connections")
    assert_reported(incident, "problem", "(leaky, 127.0.0.1)")
    incident.run_printed_command()
    incident.await_relief([])


# ---- Lag ----


def pause_replay(incident, **settings):
    incident.own_cluster(MovingCluster(incident.session, standbys=2))
    incident.start(**DEFAULTS | ADMIN | settings)
    await_successor(incident.balancer, 1)
    incident.cluster.nodes[1].query("SELECT pg_wal_replay_pause()")
    incident.cluster.nodes[0].query("CREATE TABLE news AS SELECT 1")
    incident.planted = time.monotonic()
    incident.await_cause("standby_lag", "because replay is paused", deadline=90)


def stopped_replay(incident, **settings):
    pause_replay(incident, **settings)
    words = "the standby has replayed nothing for"
    assert_reported(incident, "problem", words)
    assert words in get(incident, "nodes/1")["remark"] and words in incident.balancer.command("ctl", "nodes").stdout
    assert words in str(get(incident, "failover/forecast")["remarks"])
    await_successor(incident.balancer, 2)
    incident.run_printed_command()
    incident.await_relief([])
    assert get(incident, "nodes/1")["remark"] == ""


def test_a_lower_delay_threshold_names_a_stopped_standby_sooner(incident):
    stopped_replay(incident, delay_threshold_by_time="1s")


@pytest.mark.long
def test_a_failover_passes_over_the_stopped_standby_as_forecast(incident):
    pause_replay(incident, delay_threshold_by_time="1s")
    end(incident.cluster.nodes[0])
    await_condition(lambda: get(incident, "health")["primary_node"] == 2, 60)


@pytest.mark.long
def test_an_intended_delay_is_no_cause(incident):
    incident.own_cluster(PostgresCluster(incident.session, standbys=1, recovery_min_apply_delay="1h"))
    incident.start(**WITHOUT_PG_MONITOR, delay_threshold_by_time="1s")
    await_condition(lambda: get(incident, "nodes/1")["replication_delay_seconds"] == 0, 30)
    incident.cluster.primary.query("CREATE TABLE news AS SELECT 1")
    assert_no_cause_for(incident, 9)
    assert get(incident, "nodes/1")["replication_delay"] > 0
    incident.cluster.standbys[0].query("SELECT pg_wal_replay_pause()")
    incident.await_cause("standby_lag", "paused")


# ---- All of them ----


@pytest.mark.parametrize("plant", [lock_queue, lock_queue_in_a_full_pool, leaked_transactions])
def test_the_incident_is_named_and_the_printed_command_ends_it(incident, plant):
    plant(incident)


@pytest.mark.long
@pytest.mark.parametrize(
    "plant", [lock_queue, lock_queue_in_a_full_pool, lock_queue_in_the_full_default_pool, full_disk, leaked_transactions, stopped_replay]
)
def test_the_incident_is_named_in_time(incident, plant):
    plant(incident)
    print(f"{plant.__name__}: named after {incident.named - incident.planted:.1f} s")
    assert 0 < incident.named - incident.planted < (60 if plant is stopped_replay else 15)


@pytest.mark.long
def test_contended_writes_a_report_and_a_leader_election_are_no_cause(incident):
    incident.own_cluster(PostgresCluster(incident.session, standbys=1))
    incident.start(**DEFAULTS)
    target = incident.balancer.conninfo(dbname="postgres", user="postgres")
    subprocess.run([postgres_program("pgbench"), "-iq", target], check=True, capture_output=True)
    report, leader, follower = incident.clients(3)
    leader.rows("SELECT pg_advisory_lock(1)")
    incident.send([follower], "SELECT pg_advisory_lock(1)")
    incident.send([report], SLOW)
    with subprocess.Popen([postgres_program("pgbench"), "-n", "-c", "20", "-T", "15", target]) as pgbench:
        assert_no_cause_for(incident, 15)
    assert pgbench.returncode == 0 and incident.asks_for_locks()
