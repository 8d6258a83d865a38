"""What pgbalancer has acknowledged survives a power failure, and a stored file that it cannot read is never replaced by a guess."""

import contextlib
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import processes
from support.balancer import PgBalancer
from support.credentials import SECRET, bearer, token, verifier
from support.failover_steps import await_states, restart
from support.inspection import ctl, health
from support.moving_cluster import ADMIN, await_outcome, await_successor, await_writes, end, forecast, outcomes, role_of, writes
from support.paths import ROOT
from support.peers import Peers
from support.rest_client import RestClient
from support.small_disk import LossyDisk
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

ROWS = "SELECT count(*) FROM written"
NO_WAIT = {"failover_hold_timeout": "300ms"}


@pytest.fixture
def disk(session_directory):
    if not LossyDisk.is_possible():
        pytest.skip("needs root, a loop device and XFS")
    with contextlib.closing(LossyDisk(session_directory)) as made:
        yield made


def await_health(balancer, words: str) -> None:
    def named():
        told = health(balancer)
        assert told["status"] != "ok" and words in told["reason"], told
        return True

    await_condition(named, 20, f"health says: {words}")


# --- Power failures ---


@pytest.mark.parametrize("writes_journal", [True, False])
def test_every_acknowledged_change_survives_a_power_failure(disk, session_directory, pair, stack, writes_journal):
    users = disk.seen_from_here / "users"
    users.write_text(f"admin:admin:{verifier('first')}\n")
    users.chmod(0o600)
    subprocess.run(["sync", "--file-system", users], check=True)
    files = {"rest_api_users_file": disk.path / "users", "rest_api_keys_file": disk.path / "keys"}
    balancer = PgBalancer(session_directory, pair, program=disk.program, work_dir=disk.path / "work", restart_command="false",
                          rest_api_auth="on", rest_api_secret_key=SECRET, num_init_children=1, **files)
    stack.callback(balancer.stop)
    rest = RestClient(balancer.rest_port, headers=bearer(token(exp=2**32)))

    def change(method: str, path: str, body: dict) -> dict:
        answer = rest.request(method, "/api/v1/" + path, body)
        assert answer.status in (200, 201) and "could not be saved" not in answer.text, answer.text
        disk.lose_power(balancer, writes_journal=writes_journal)
        balancer.start()
        return answer.json

    change("POST", "control/maintenance", {"enabled": True})
    assert rest.get("/api/v1/health").json["maintenance"]
    change("POST", "nodes/1/restart", {"at": "2099-01-01T00:00:00Z"})
    assert "2099" in rest.get("/api/v1/schedules").text
    change("POST", "nodes/1/detach", {})
    assert rest.get("/api/v1/nodes/1").json["status"] == "detached"
    change("PATCH", "config", {"client_idle_limit": "77s"})
    assert "77s" in rest.get("/api/v1/config").text
    key = change("POST", "auth/keys", {"name": "monitor", "role": "viewer"})["key"]
    assert RestClient(balancer.rest_port, headers=bearer(key)).get("/api/v1/nodes").status == 200
    change("POST", "auth/users/admin/password", {"password": "second"})
    assert RestClient(balancer.rest_port).post("/api/v1/auth/login", {"username": "admin", "password": "second"}).status == 200


def test_a_power_failure_after_the_first_commit_on_a_new_primary_does_not_bring_back_the_old_one(disk, moving, guard):
    old, new, other = moving.nodes
    balancer = guard(program=disk.program, work_dir=disk.path, **NO_WAIT)
    await_successor(balancer, 1)
    end(other)
    end(old)
    await_writes(balancer)
    disk.lose_power(balancer, writes_journal=False)
    end(new)
    old.start()
    balancer.launch()
    await_states([balancer], "quarantined", "down", "down")
    assert not writes(balancer) and old.scalar(ROWS) == 0


def test_a_group_keeps_its_members_and_decisions_through_power_failures(disk, session_directory, pair, stack):
    peers = Peers(session_directory, pair, program=disk.program, own={n: {"work_dir": disk.path / str(n)} for n in range(3)})
    stack.callback(peers.stop)
    peers.start()

    def identities() -> list[list[str]]:
        return [(disk.seen_from_here / f"{number}/watchdog/member").read_text().splitlines()[:3] for number in range(3)]

    before = identities()
    for weight, writes_journal in (3, True), (4, True), (5, False):
        ctl(peers.balancers[0], "weight", "1", str(weight))
        disk.lose_power(*peers.balancers, writes_journal=writes_journal)
        peers.start()
        for balancer in peers.balancers:
            await_condition(lambda: RestClient(balancer.rest_port).get("/api/v1/nodes/1").json["weight"] == weight)
        assert identities() == before


def test_a_disk_that_hangs_delays_answers_but_stops_neither_the_supervisor_nor_a_failover(session_directory, moving, guard):
    directory = session_directory.make("stuck")
    library, mark = directory / "stuck_sync.so", directory / "stuck"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, ROOT / "test/support/stuck_sync.c"], check=True)
    preload = {"LD_PRELOAD": str(library), "STUCK_SYNC": str(mark), "ASAN_OPTIONS": "verify_asan_link_order=0"}
    balancer = guard(environment=preload)
    await_successor(balancer, 1)
    mark.touch()
    try:
        with ThreadPoolExecutor() as threads:
            answer = threads.submit(ctl, balancer, "weight", "2", "0.5")
            await_condition(lambda: "weight 1 -> 0.5" in balancer.log_text())
            killed = balancer.worker_pids()[0]
            processes.send_signal(killed, signal.SIGKILL)
            await_condition(lambda: len(set(balancer.worker_pids()) - {killed}) == 2, what="the worker is replaced")
            assert "could not be saved in work_dir (the disk does not answer)" in answer.result()
        await_health(balancer, "the disk does not answer")
        end(moving.primary)
        await_writes(balancer)
    finally:
        mark.unlink()
    await_condition(lambda: "cannot be stored" not in health(balancer)["reason"])
    assert '"weight": 0.5' in (balancer.directory / "pgbalancer.state").read_text()


# --- Files that cannot be read ---


def test_an_unreadable_state_file_is_kept_and_the_former_primary_takes_no_writes(moving, guard):
    old, new, other = moving.nodes
    balancer = guard(startup_grace="1s", **NO_WAIT)
    await_successor(balancer, 1)
    end(old, signal.SIGINT)
    assert await_outcome(balancer, "failover").startswith("succeeded")
    await_writes(balancer)
    balancer.stop()
    end(new, signal.SIGINT)
    end(other, signal.SIGINT)
    old.start()
    state = balancer.directory / "pgbalancer.state"
    whole = state.read_text()
    damaged = {"is empty": "", "is damaged": whole[: len(whole) // 2], "newer version": whole.replace('"version": 1', '"version": 2', 1)}
    for cause, text in damaged.items():
        restart([balancer], lambda: state.write_text(text))
        checked = balancer.command("check")
        assert checked.returncode == 2 and str(state) in checked.stderr and cause in checked.stderr
        await_health(balancer, "pgbalancer.state in work_dir cannot be read")
        await_states([balancer], "quarantined", "down", "down")
        assert not writes(balancer) and old.scalar(ROWS) == 0
        balancer.stop()
        assert state.read_text() == text
    # The file is moved away before its copy has arrived.
    restart([balancer], lambda: None)
    await_states([balancer], "quarantined", "down", "down")
    state.unlink()
    for _ in range(8):  # each attempt waits for NO_WAIT, so the supervisor has several ticks
        assert not writes(balancer)
    assert not state.exists()
    restart([balancer], lambda: state.write_text(whole))
    new.start()
    await_writes(balancer)
    assert (old.scalar(ROWS), new.scalar(ROWS)) == (0, 2)


def test_nothing_is_promoted_while_the_state_file_is_unreadable(moving, guard):
    """Maintenance mode was on, which only the file says."""
    balancer = guard()
    ctl(balancer, "maintenance", "on")
    state = balancer.directory / "pgbalancer.state"
    restart([balancer], lambda: state.write_text(""))
    await_writes(balancer)  # every server has answered
    assert "could not be saved in work_dir (pgbalancer.state" in ctl(balancer, "weight", "1", "2")
    end(moving.primary)
    await_states([balancer], "down", "up", "up")
    assert "pgbalancer.state" in forecast(balancer)["obstacle"]
    assert "pgbalancer.state" in balancer.command("ctl", "promote", "1").stderr
    assert "failover begins" not in balancer.log_text() and role_of(moving.nodes[1]) != "primary"
    restart([balancer], state.unlink)
    await_states([balancer], "down", "up", "up")
    ctl(balancer, "promote", "1", "--yes")
    await_writes(balancer)
    assert await_outcome(balancer, "failover").startswith("succeeded") and len(outcomes(balancer, "failover")) == 1
    assert state.exists() and balancer.command("check").returncode == 0


def test_a_pgbalancer_without_a_writable_work_dir_is_told_how_to_serve(make_balancer):
    for unusable in "/proc", "/proc/missing":
        balancer = make_balancer(work_dir=unusable, start=False)
        with pytest.raises(RuntimeError, match="set work_dir = ''"):
            balancer.start()
    assert make_balancer(work_dir="").query("SELECT 1", dbname="postgres") == [(1,)]


def test_members_with_unreadable_records_keep_their_logs_until_a_leader_has_the_state(session_directory, pair, stack):
    peers = Peers(session_directory, pair, **ADMIN)
    stack.callback(peers.stop)
    peers.start()
    ctl(peers.balancers[0], "weight", "1", "7")
    for balancer in peers.balancers:
        balancer.signal(signal.SIGKILL)
    records = {}
    for balancer in peers.balancers:
        balancer.kill()
        (balancer.directory / "pgbalancer.state").unlink()
        record = balancer.directory / "watchdog/member"
        records[record] = record.read_text()
        record.write_text("")
        balancer.launch()
    for balancer in peers.balancers:
        await_condition(lambda: balancer.log_text().count(" is serving on ") == 2)
        await_health(balancer, "watchdog/member in work_dir cannot be read")
        assert "watchdog/member" in balancer.command("check").stderr
    for balancer, (record, text) in zip(peers.balancers[:2], records.items()):
        balancer.kill()
        record.write_text(text)
        balancer.launch()
    for balancer in peers.balancers[:2]:
        await_condition(lambda: balancer.log_text().count(" is serving on ") == 3)
    peers.await_votes()
    await_condition(lambda: peers.balancers[2].command("check").returncode == 0, 20, "the third has joined anew")
    for balancer in peers.balancers:
        await_condition(lambda: RestClient(balancer.rest_port).get("/api/v1/nodes/1").json["weight"] == 7)
