"""With synchronous_mode, no automatic failover loses an acknowledged commit, and no lost standby stops the commits for long."""

import contextlib
import itertools
import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from support import frontend, processes
from support.bctl import Bctl
from support.inspection import ctl
from support.moving_cluster import (
    MovingCluster,
    await_obstacle,
    await_outcome,
    await_successor,
    await_writes,
    end,
    forecast,
    installed,
    pid_in,
    primary_of,
    restarting,
    status_of,
    worker_process,
    writes,
)
from support.paths import ROOT, pgbalancer_binary, postgres_program
from support.ports import free_port
from support.raw_client import connected
from support.rest_client import RestClient, Scrape
from support.server_settings import configure
from support.speed_limits import speed_limit
from support.synchronous_mode import KEEPER, await_health, await_holder, await_holders, await_samples, await_waiting_commit, holders, listed
from support.waiting import await_condition
from support.writers import SCHEMA, Writers

pytestmark = pytest.mark.pooler_only

two_servers = pytest.mark.parametrize("moving", [1], indirect=True, ids=["pair"])
both_sizes = pytest.mark.parametrize("moving", [1, 2], indirect=True, ids=["pair", "three"])
FIRST = 'FIRST 1 ("server1", managed_by_pgbalancer)'


@pytest.fixture
def moving(request, session_directory):
    cluster = MovingCluster(session_directory, standbys=getattr(request, "param", 2), wal_keep_size="128MB")
    cluster.primary.query(f"CREATE TABLE written (n int); {SCHEMA} GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@contextlib.contextmanager
def writing(balancer):
    with Writers(balancer, "postgres", 3, pause=0.02) as writers:
        writers.await_done()
        yield writers
        writers.await_done()


@two_servers
def test_the_manuals_example_makes_the_standby_synchronous(moving, guard):
    balancer = guard(synchronous_mode=None)
    conf = balancer.directory / "pgbalancer.conf"
    conf.write_text(conf.read_text() + (ROOT / "doc" / "DATA_LOSS.md").read_text().split("```ini")[1].split("```")[0])
    balancer.reload()
    await_holders(balancer, 1)
    shown = subprocess.run([pgbalancer_binary().with_name("bctl"), "-f", conf, "nodes"], capture_output=True, text=True, check=True)
    assert [line.split("\t")[-1] for line in shown.stdout.splitlines()] == ["false", "true"]


@both_sizes
@pytest.mark.parametrize("hangs", [False, True], ids=["crash", "hang"])
@speed_limit(5)
def test_commits_go_on_without_a_lost_standby(moving, guard, hangs, limit):
    balancer = guard(synchronous_mode="on")
    first = await_holder(balancer)
    standby = moving.nodes[first]
    assert Scrape(RestClient(balancer.rest_port)).sum("pgbalancer_backend_synchronous", f'node_id="{first}"') == 1
    with writing(balancer) as writers, contextlib.ExitStack() as absence:
        if hangs:
            for pid in pid_in(standby), *processes.children(pid_in(standby)):
                absence.enter_context(processes.stopped(pid))
        else:
            end(standby, signal.SIGKILL)
            absence.callback(standby.start)
        writers.await_done()
        if len(moving.nodes) == 3:
            await_holders(balancer, 3 - first)
            await_successor(balancer, 3 - first)
        else:
            await_health(balancer, "degraded", "no failover is possible")
            assert listed(moving.primary) == "" and not forecast(balancer)["ready"]
    print(f"longest time without a commit: {writers.longest_gap():.2f} s")
    assert writers.longest_gap() < limit and not writers.failures
    await_health(balancer, "ok")
    assert len(holders(balancer)) == 1


@both_sizes
def test_a_failover_keeps_every_commit_and_replaces_the_inherited_list(moving, guard):
    for standby in moving.standbys:
        configure(standby, "synchronous_standby_names", "inherited")
    balancer = guard(synchronous_mode="on", failover_require_writable="on")
    await_holder(balancer)
    with writing(balancer) as writers:
        end(moving.primary, signal.SIGKILL)
        assert "has every synchronous commit" in await_outcome(balancer, "failover")
    primary = primary_of(balancer)
    writers.check_books(moving.nodes[primary])
    await_holders(balancer, *set(range(1, len(moving.nodes))) - {primary})


@two_servers
def test_a_released_standby_is_not_promoted_even_after_a_crash_of_pgbalancer(moving, guard):
    balancer = guard(synchronous_mode="on", startup_grace=1)
    await_holders(balancer, 1)
    end(moving.nodes[1], signal.SIGKILL)
    assert writes(balancer)
    balancer.kill()
    end(moving.primary, signal.SIGKILL)
    moving.nodes[1].start()
    balancer.launch()
    assert "no failover is possible without a synchronous standby" in await_outcome(balancer, "failover")
    await_obstacle(balancer, "promote 1 --force")
    assert balancer.command("ctl", "promote", "1", "--wait", "30").returncode != 0
    await_condition(lambda: balancer.command("ctl", "promote", "1", "--force", "--wait", "30").returncode == 0, 30)
    await_writes(balancer)


@two_servers
def test_the_record_permits_a_failover_after_a_crash_of_pgbalancer(moving, guard):
    balancer = guard(synchronous_mode="on", startup_grace=1)
    await_condition(lambda: json.loads((balancer.directory / "pgbalancer.state").read_text())["synchronous"]["holders"])
    balancer.kill()
    moving.primary.query("INSERT INTO written VALUES (1)")
    end(moving.primary, signal.SIGKILL)
    balancer.launch()
    assert await_outcome(balancer, "failover").startswith("succeeded")
    assert writes(balancer) and moving.await_same_rows("written") == 2


@two_servers
def test_a_primary_that_returns_as_a_standby_has_every_commit(moving, guard):
    """As after a switchover that was interrupted while no standby was synchronous."""
    balancer = guard(synchronous_mode="on", backend_tags1="nosync=true", startup_grace=1)
    configure(moving.primary, "primary_conninfo", f"host={moving.nodes[1].host} port={moving.nodes[1].port} user=postgres")
    assert writes(balancer)
    end(moving.primary, signal.SIGINT)
    (moving.primary.data / "standby.signal").touch()
    moving.primary.start()
    await_writes(balancer)
    assert moving.await_same_rows("written", 30) == 2


@two_servers
def test_no_standby_is_released_until_the_record_is_stored(moving, guard):
    balancer = guard(synchronous_mode="on")
    await_holders(balancer, 1)
    obstacle = balancer.directory / "pgbalancer.state.new"
    await_condition(lambda: obstacle.mkdir() is None)
    end(moving.nodes[1], signal.SIGKILL)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(writes, balancer)
        try:
            await_health(balancer, "degraded", "commits wait for a synchronous standby")
            assert listed(moving.primary) == FIRST and not waiting.done()
        finally:
            obstacle.rmdir()
        assert waiting.result()


@two_servers
def test_in_strict_mode_commits_wait_for_the_standby(moving, guard):
    balancer = guard(synchronous_mode="strict")
    await_holders(balancer, 1)
    drained = balancer.command("ctl", "detach", "1")
    assert "synchronous_mode is strict" in drained.stdout + drained.stderr
    await_condition(lambda: status_of(balancer, 1) == "detached")
    assert writes(balancer)
    end(moving.nodes[1], signal.SIGKILL)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(writes, balancer)
        try:
            await_waiting_commit(moving.primary)
            await_samples(moving.primary, 20)
            await_health(balancer, "degraded", "commits wait")
            assert listed(moving.primary) == FIRST and not waiting.done()
        finally:
            moving.nodes[1].start()
        assert waiting.result()


@two_servers
def test_in_strict_mode_a_promoted_standby_does_not_commit_alone(moving, guard):
    balancer = guard(synchronous_mode="strict")
    await_holders(balancer, 1)
    end(moving.primary, signal.SIGKILL)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(await_writes, balancer)
        try:
            assert await_outcome(balancer, "failover").startswith("succeeded")
            await_waiting_commit(moving.nodes[1])
            await_samples(moving.nodes[1])
            assert not waiting.done()
        finally:
            ctl(balancer, "set", "synchronous_mode=on")
        waiting.result()


@pytest.mark.parametrize("moving, mode", [(1, "on"), (2, "on"), (2, "strict")], indirect=["moving"])
@speed_limit(1)
def test_planned_work_releases_the_standby_first(moving, guard, mode, tmp_path, limit):
    settings, seen = restarting(moving), tmp_path / "listed"
    show = f"{postgres_program('psql')} -h {moving.primary.host} -p {moving.primary.port} -U postgres -Atc 'SHOW synchronous_standby_names'"
    settings["restart_command"] = f"{show} > {seen}; {settings['restart_command']}"
    balancer = guard(synchronous_mode=mode, demote_command=installed("demote_command"), **settings)
    with writing(balancer) as writers:
        node = await_holder(balancer)
        ctl(balancer, "detach", str(node))
        await_condition(lambda: status_of(balancer, node) == "detached")
        assert f"server{node}" not in listed(moving.primary)
        ctl(balancer, "attach", str(node))
        node = await_holder(balancer)
        ctl(balancer, "restart", str(node), "--wait", "60")
        assert seen.read_text() and f"server{node}" not in seen.read_text()
        await_health(balancer, "ok")
        assert writers.longest_gap() < limit
        ctl(balancer, "restart", "0", "--wait", "60")
        writers.await_done()
        await_health(balancer, "ok")
        began = time.monotonic()
        ctl(balancer, "promote", "1", "--wait", "60")
        await_health(balancer, "ok")
    print(f"longest time without a commit in the switchover: {writers.longest_gap(began):.2f} s")
    assert not writers.failures and await_holder(balancer) != 1
    assert "outside pgbalancer" not in balancer.log_text()
    writers.check_books(moving.nodes[1])


@two_servers
@pytest.mark.parametrize("place", ["nowhere", "files", "command line", "role"])
def test_the_loss_limit_applies_if_commits_are_asynchronous_by_default(moving, guard, place):
    if place == "files":
        configure(moving.primary, "synchronous_commit", "local")
    elif place == "role":
        moving.primary.query("ALTER ROLE app SET synchronous_commit = 'OFF'")
    elif place == "command line":
        moving.primary.stop()
        moving.primary.arguments = ["-c", "synchronous_commit=off"]
        moving.primary.start()
    balancer = guard(synchronous_mode="strict", failover_require_lag_below="1MB")
    await_holders(balancer, 1)
    await_condition(lambda: ("synchronous_commit is off" in str(forecast(balancer)["remarks"])) == (place != "nowhere"))
    checked = balancer.command("check", "--online")
    assert ("synchronous_commit is off" in checked.stdout + checked.stderr) == (place != "nowhere")
    os.kill(worker_process(moving.primary, "walsender"), signal.SIGSTOP)
    moving.primary.query("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, '', repeat('x', 2000000))")

    def foresees_the_outcome():
        """The limit also applies until the superuser has read the defaults, for up to ten seconds after the start."""
        told = forecast(balancer)
        return place != "nowhere" if "lag_below" in str(told) else place == "nowhere" and (told["lost_bytes"] or 0) > 2000000

    await_condition(foresees_the_outcome, 30)
    moving.primary.kill()
    expected = r"succeeded.* \d{7} bytes of WAL are lost" if place == "nowhere" else "failover_require_lag_below"
    assert re.search(expected, await_outcome(balancer, "failover"))


@two_servers
def test_the_standby_is_woken_after_a_restart_of_the_primary(moving, guard):
    configure(moving.nodes[1], "wal_retrieve_retry_interval", "1min")
    balancer = guard(synchronous_mode="on", failover_confirm_time=60)
    await_holders(balancer, 1)
    moving.primary.restart()
    await_writes(balancer)
    assert listed(moving.primary) == FIRST and f"from '{FIRST}'" not in balancer.log_text()


def test_a_standby_with_a_lower_priority_or_a_delay_gives_up_its_place(moving, guard):
    balancer = guard(synchronous_mode="on")
    first = await_holder(balancer)
    balancer.write_conf(**{f"backend_tags{3 - first}": "failover_priority=9"})
    balancer.reload()
    await_holders(balancer, 3 - first)
    configure(moving.nodes[3 - first], "recovery_min_apply_delay", "1h")
    balancer.reload()
    await_holders(balancer, first)


@two_servers
@pytest.mark.parametrize("has_typo", [False, True])
def test_a_drain_of_the_only_standby_warns(moving, guard, tmp_path, has_typo):
    balancer = guard(synchronous_mode="on")
    await_holders(balancer, 1)
    if has_typo:
        moving.primary.set(work_mme=1)
        await_health(balancer, "degraded", "files have an error")
    done = Bctl(tmp_path, "-f", str(balancer.conf_path))("nodes", "drain", "1")
    assert ("cannot release it" if has_typo else "no failover is possible") in done.out + done.err


@two_servers
def test_a_removed_setting_that_waits_for_a_restart_does_not_stop_the_mode(moving, guard):
    """pg_file_settings shows an error for it, but the server still loads its files."""
    moving.primary.query("ALTER SYSTEM SET max_files_per_process = 500")
    moving.primary.restart()
    moving.primary.query("ALTER SYSTEM RESET max_files_per_process")
    assert moving.primary.query("SELECT 1 FROM pg_file_settings WHERE name IS NULL")
    balancer = guard(synchronous_mode="on")
    await_holders(balancer, 1)
    moving.nodes[1].stop()
    await_writes(balancer)


def test_the_tags_and_the_count_choose_the_standbys(moving, guard):
    balancer = guard(synchronous_mode="on", backend_tags1="nofailover=true")
    await_holders(balancer, 2)
    ctl(balancer, "set", "synchronous_node_count=3")
    await_holders(balancer, 1, 2)
    assert listed(moving.primary) == 'FIRST 2 ("server1", "server2", managed_by_pgbalancer)'
    balancer.write_conf(backend_tags2="nosync=true")
    balancer.reload()
    await_condition(lambda: listed(moving.primary) == FIRST)
    await_holders(balancer, 1)


@two_servers
@pytest.mark.parametrize("process", ["checkpointer", "walsender"])
def test_a_standby_counts_only_when_the_server_has_loaded_the_list(moving, guard, process):
    balancer = guard()
    pid = worker_process(moving.primary, process)

    def hold_it(stack) -> bool:
        """A checkpointer loads no configuration during an immediate checkpoint."""
        stack.close()
        stack.enter_context(processes.stopped(pid))
        observer.send(frontend.query(f"SELECT wait_event FROM pg_stat_activity WHERE pid = {pid}"))
        if blocks_others := observer.is_silent(2):  # it was stopped while it held a lock
            stack.close()
        [(event,)] = [message.values for message in observer.receive_ready() if message.kind == b"D"]
        return not blocks_others and not (event or b"").startswith(b"Checkpoint")

    with moving.primary.connect() as admin, connected(moving.primary, user="postgres") as observer, contextlib.ExitStack() as stack:
        if process == "checkpointer":
            admin.pgconn.send_query(b"DO $$ BEGIN LOOP CHECKPOINT; END LOOP; END $$")
        await_condition(lambda: hold_it(stack))
        admin.cancel()
        admin.close()
        ctl(balancer, "set", "synchronous_mode=on")
        await_samples(moving.primary)
        assert holders(balancer) == []
    await_holders(balancer, 1)


@two_servers
def test_the_session_of_an_earlier_pgbalancer_cannot_change_the_list_late(moving, guard):
    with moving.primary.connect(application_name=KEEPER) as earlier:
        await_holders(guard(synchronous_mode="on"), 1)
        with pytest.raises(psycopg.OperationalError):
            earlier.execute("ALTER SYSTEM SET synchronous_standby_names = ''")


def test_standbys_with_one_name_do_not_count(moving, guard):
    balancer = guard(synchronous_mode="on")
    first = await_holder(balancer)
    twin = moving.nodes[3 - first]
    configure(twin, "primary_conninfo", f"{twin.scalar('SHOW primary_conninfo')} application_name=SERVER{first}")
    await_health(balancer, "degraded", "several WAL receivers")
    await_health(balancer, "degraded", "no failover is possible")
    await_obstacle(balancer, "without a synchronous standby")
    assert writes(balancer)


@two_servers
def test_the_configuration_files_are_parsed_only_after_a_change(moving, guard):
    """The server logs an absent file each time."""
    primary = moving.primary
    with (primary.data / "postgresql.conf").open("a") as conf:
        conf.write("include_if_exists = 'absent.conf'\n")
    balancer = guard(synchronous_mode="on")
    await_holders(balancer, 1)

    weights = itertools.count(2)

    def is_quiet() -> bool:
        before = primary.log_text().count("absent.conf")
        ctl(balancer, "weight", "1", str(next(weights)))  # after any change of a node, the conditions are asked again
        await_samples(primary, 10)
        return before > 0 and primary.log_text().count("absent.conf") == before

    await_condition(is_quiet, 20, "the primary logs nothing")
    primary.set(synchronous_commit="local")
    await_condition(lambda: "synchronous_commit" in balancer.log_text(), 30, "the edit is noticed without a reload")


@two_servers
def test_a_change_by_hand_is_reported_and_undone(moving, guard):
    balancer = guard(synchronous_mode="on")
    await_holders(balancer, 1)
    moving.primary.query("ALTER SYSTEM SET synchronous_standby_names = 'mine'")  # a restart would load it
    await_condition(lambda: "changed to 'mine' outside pgbalancer" in str(forecast(balancer)["remarks"]))
    await_condition(lambda: FIRST in (moving.primary.data / "postgresql.auto.conf").read_text())
    await_holders(balancer, 1)
    assert "changed to 'mine'" in balancer.log_text()


@two_servers
def test_turning_the_mode_off_resets_every_server(moving, guard):
    configure(moving.nodes[1], "synchronous_standby_names", FIRST)  # as a base backup has it
    balancer = guard(synchronous_mode="on")
    await_holders(balancer, 1)
    ctl(balancer, "set", "synchronous_mode=off")
    await_condition(lambda: "no longer manages" in balancer.log_text())
    assert not any("synchronous" in (server.data / "postgresql.auto.conf").read_text() for server in moving.nodes)
    await_health(balancer, "ok")
    await_successor(balancer, 1)


@two_servers
def test_the_mode_is_refused_where_it_cannot_work(moving, guard):
    moving.primary.stop()
    if int((moving.primary.data / "PG_VERSION").read_text()) >= 17:
        moving.primary.arguments, reason = ["-c", "allow_alter_system=off"], "allow_alter_system is off"
    else:
        moving.primary.arguments, reason = ["-c", "synchronous_standby_names="], "command line"
    moving.primary.start()
    balancer = guard(synchronous_mode="on")
    await_health(balancer, "degraded", reason)
    ctl(balancer, "set", "synchronous_mode=off")
    await_condition(lambda: "no longer manages" in balancer.log_text())
    if reason == "allow_alter_system is off":  # the mode notices that by itself, before the server's settings were first read
        await_condition(lambda: "allow_alter_system" in RestClient(balancer.rest_port).get("/api/v1/failover/forecast").text)
    refused = balancer.command("ctl", "set", "synchronous_mode=on")
    assert refused.returncode != 0 and reason in refused.stderr
    balancer.write_conf(backend_flag0="ALWAYS_PRIMARY")
    assert "another tool manages failover" in balancer.command("ctl", "set", "synchronous_mode=on").stderr


@two_servers
def test_patronis_keys_apply_when_they_are_sent_and_not_by_an_update(moving, guard):
    port = free_port()
    balancer = guard(rest_api_patroni_port=port)
    keys = {"synchronous_mode": True, "synchronous_mode_strict": True, "synchronous_node_count": 2, "postgresql": {"use_slots": True}}
    balancer.stop()
    (balancer.directory / "pgbalancer.patroni.json").write_text(json.dumps({"version": 1, "config": keys}))
    balancer.start()
    for key in "synchronous_mode", "synchronous_mode_strict", "synchronous_node_count", "postgresql.use_slots":
        await_condition(lambda: f" {key} = " in balancer.log_text(), what=f"the log names {key}")

    def after_patch(patch: dict) -> list[str]:
        answer = RestClient(port).request("PATCH", "/config", patch)
        assert answer.status == 200, answer.text
        values = {one["name"]: one["value"] for one in RestClient(balancer.rest_port).get("/api/v1/config").json["parameters"]}
        return [values[name] for name in ("synchronous_mode", "synchronous_node_count", "use_slots")]

    assert after_patch({"ttl": 20}) == ["off", "1", "off"]
    assert after_patch(keys) == ["strict", "2", "on"]
    assert RestClient(port).get("/config").json == keys | {"ttl": 20}
    await_condition(lambda: "sync_standby" in RestClient(port).get("/cluster").text, 30)
    assert RestClient(port).request("PATCH", "/config", {"synchronous_mode": "perhaps"}).status == 400
    assert after_patch({"synchronous_mode_strict": "off"}) == ["on", "2", "on"]
    assert after_patch(dict.fromkeys(keys)) == ["off", "1", "off"]
