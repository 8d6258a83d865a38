"""The log: slow statements, the JSON form, and a disk that is full."""

import json
import re
import resource

import pytest

from support import frontend as fe
from support import processes
from support.name_server import may_mount
from support.raw_client import connected
from support.rest_client import RestClient, Scrape
from support.small_disk import SmallDisk
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def objects(balancer) -> list[dict]:
    return [json.loads(line) for line in balancer.log_text().split("\n")[:-1]]


def statements(balancer, application: str = "mine") -> list[dict]:
    """A statement is logged before its client gets ReadyForQuery."""
    return [line for line in objects(balancer) if line.get("application_name") == application]


def test_waiting_and_executing_are_logged_apart(make_balancer, dbname):
    balancer = make_balancer(num_init_children=1, max_pool=1, log_format="json", log_min_duration_statement="200ms")
    rest = RestClient(balancer.rest_port)
    with connected(balancer, dbname, application_name="mine") as client, connected(balancer, dbname) as holder:
        holder.query("BEGIN; SELECT txid_current()")
        client.send(fe.query("SELECT pg_backend_pid()"))
        await_condition(lambda: Scrape(rest).sum("pgbalancer_clients", '"waiting"') == 1)
        holder.query("SELECT pg_sleep(0.3); COMMIT")
        (row,) = [reply for reply in client.receive_ready() if reply.kind == b"D"]
        client.query("SELECT pg_sleep(0.3)")
    waited, executed = statements(balancer)
    assert waited["waited_ms"] >= 280 and executed["executed_ms"] >= 300
    assert float(waited["message"].split()[1]) == pytest.approx(waited["waited_ms"] + waited["executed_ms"])
    expected = {"error_severity": "LOG", "backend_type": "worker 0", "user": "app", "dbname": dbname, "node": 0}
    assert waited.items() >= (expected | {"server_pid": int(row.values[0]), "statement": "SELECT pg_backend_pid()"}).items()
    assert waited["reason"] and executed["statement"] == "SELECT pg_sleep(?)"


def test_a_pause_counts_as_waiting_for_a_session_that_has_its_connection(make_balancer, dbname):
    balancer = make_balancer(pool_mode="session", log_format="json", log_min_duration_statement=0)
    rest = RestClient(balancer.rest_port)
    with connected(balancer, dbname, application_name="mine") as client:
        client.query("SELECT 1")
        assert balancer.command("ctl", "pause").returncode == 0
        client.send(fe.query("SELECT 2"))
        await_condition(lambda: Scrape(rest).sum("pgbalancer_pool_clients", '"waiting"') == 1)
        assert client.is_silent(0.2)
        assert balancer.command("ctl", "resume").returncode == 0
        client.receive_ready()
        client.query("SELECT 3")
    _, paused, after = [line["waited_ms"] for line in statements(balancer)]
    assert paused > 180 and after == 0


def test_each_batch_of_a_pipeline_has_its_own_line(make_balancer, dbname):
    balancer = make_balancer(log_format="json", log_min_duration_statement=0)
    batches = {
        "SELECT pg_sleep(?)": fe.query("SELECT pg_sleep(0.2)"),
        None: fe.sync(),
        "SELECT $1::text AS prepared": fe.parse("s", "SELECT $1::text AS prepared") + fe.sync(),
        "SELECT $1::text AS prepared; SELECT ? AS second": (fe.bind("", "s", [b"v"]) + fe.execute()) * 3
        + fe.extended("SELECT 2 AS second")
        + fe.sync(),
        "SELECT nothing": fe.extended("SELECT nothing") + fe.sync(),
        "": fe.query(f"SELECT length('{'x' * 4_300_000}')"),  # too long to be read
        "SELECT ? AS last": fe.query("SELECT 1 AS last"),
    }
    with connected(balancer, dbname, application_name="mine") as client:
        client.send(*batches.values())
        for _ in batches:
            client.receive_ready()
    assert [line["statement"] for line in statements(balancer)] == [text for text in batches if text is not None]


def test_constants_are_logged_only_on_request(make_balancer, dbname):
    balancer = make_balancer(log_min_duration_statement=0, log_min_messages="debug")

    def run() -> str:
        with connected(balancer, dbname) as client:
            for text in "SELECT 'private', 4711.0815", "SELECT $a$private$a$ -- private", "SELEC 'private", "SELECT 'private'::int":
                client.query(text)
            client.ask(fe.extended("SELECT $1::text, E'\\'private'", [b"bound value"]), fe.sync())
            client.query("ALTER ROLE nobody PASSWORD 'hunter2'")
        return balancer.log_text()

    log = run()
    assert "private" not in log and "4711.0815" not in log
    assert re.search(r'LOG: duration: [\d.]+ ms waited_ms=\d+ executed_ms=[\d.]+ session=\d+ user="app" .* statement="SELECT \?', log)
    balancer.write_conf(log_statement_constants="on")
    balancer.reload()
    await_condition(lambda: "statement=\"SELECT 'private', 4711.0815\"" in run())
    assert "bound value" not in balancer.log_text() and "hunter2" not in balancer.log_text()


def test_a_reload_turns_the_statement_log_on_and_off(make_balancer, dbname):
    balancer = make_balancer(log_format="json")
    with connected(balancer, dbname, application_name="mine") as client:

        def is_logged() -> bool:
            before = len(statements(balancer))
            client.query("SELECT 1")
            return len(statements(balancer)) > before

        assert not is_logged()
        for limit, logged in (0, True), ("1h", False), (0, True), (-1, False):
            balancer.write_conf(log_min_duration_statement=limit)
            balancer.reload()
            await_condition(lambda: is_logged() == logged)
    assert balancer.command("ctl", "set", "log_min_duration_statement=-2").returncode != 0


def test_json_survives_any_text(make_balancer, dbname):
    balancer = make_balancer(log_format="json", log_min_duration_statement=0, log_statement_constants="on", log_min_messages="debug")
    texts = [b'SELECT 1 AS "a""\\\n\x1b[2J\xff"', b"SELECT " + b"\x01" * 2000]
    texts += [b"x" * n + "\x01\x01\x01\x01\x01\x01€".encode() * 400 for n in range(4)]
    with connected(balancer, dbname, application_name="mine") as client:
        for text in texts:
            client.ask(fe.query(text))
    with pytest.raises(AssertionError):
        connected(balancer, '"}\n{"', user='\\"' * 30)
    balancer.stop()
    assert len(statements(balancer)) == len(texts)
    assert statements(balancer)[0]["statement"] == 'SELECT 1 AS "a""\\ \\x1b[2J\\xff"'
    assert all(list(line)[:5] == ["timestamp", "pid", "backend_type", "error_severity", "message"] for line in objects(balancer))
    assert max(len(line.encode()) for line in balancer.log_text().splitlines()) < 4096


def test_a_plain_server_is_named_by_its_address(make_bouncer, cluster, dbname):
    bouncer = make_bouncer(environment={"PGBALANCER_CONF_LOG_MIN_DURATION_STATEMENT": "0"})
    bouncer.query("SELECT 'private'", dbname=dbname)
    assert re.search(rf' LOG duration: .* server="[^"]*:{cluster.primary.port}" .* statement="SELECT \?"', bouncer.log_text())


def check_lost_lines(balancer, dbname, read, fill, mend) -> None:
    """Each statement has a line or is counted as lost, whichever worker ran it."""
    clients = [connected(balancer, dbname, application_name="mine") for _ in range(8)]
    text = "SELECT 1 AS " + ", 1 AS ".join(f"column_{n}" for n in range(50))
    fill()
    for client in clients * 5:
        client.query(text)
    assert read().endswith("}\n")
    mend()
    for client in clients:
        client.query(text)
        client.close()
    lines = [json.loads(line) for line in read().splitlines()]
    (lost,) = [line["lost_lines"] for line in lines if "lost_lines" in line]
    assert lost > 30 and lost + sum(line.get("application_name") == "mine" for line in lines) == 48


QUIET = {"log_format": "json", "log_min_duration_statement": 0, "log_min_messages": "log", "log_destination": "stderr"}


def test_lines_lost_at_the_file_size_limit_are_reported(make_balancer, dbname):
    balancer = make_balancer(**QUIET)
    pids = [balancer.pid, *processes.children(balancer.pid)]

    def limit(size: int) -> None:
        for pid in pids:
            resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    size = len(balancer.log_text())
    check_lost_lines(balancer, dbname, balancer.log_text, lambda: limit(size + 2500), lambda: limit(resource.RLIM_INFINITY))
    assert set(processes.children(balancer.pid)) == set(pids[1:])


@pytest.mark.skipif(not may_mount(), reason="needs the right to mount a file system")
def test_lines_lost_on_a_full_disk_are_reported(make_balancer, session_directory, dbname):
    disk = SmallDisk(session_directory, 1)
    try:
        disk.program.write_text(disk.program.read_text().rstrip() + f" 2>{disk.seen_from_here}/log\n")
        balancer = make_balancer(program=disk.program, **QUIET)
        check_lost_lines(balancer, dbname, (disk.seen_from_here / "log").read_text, disk.fill, disk.mend)
        balancer.stop()
    finally:
        disk.close()
