"""What takes long, through bctl: it shows how far it is, returns when it has ended, and its exit code says how."""

import re

import pytest

from support.balancer import PgBalancer
from support.bctl import Bctl
from support.moving_cluster import ADMIN, end, recovery, restarting
from support.paths import postgres_program
from support.rest_client import RestClient, Scrape
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

DONE, FAILED, USAGE, CONFLICT = 0, 1, 2, 6


@pytest.fixture
def balancer(moving, session_directory):
    balancer = PgBalancer(
        session_directory,
        moving,
        **ADMIN | recovery(moving) | restarting(moving),
        failover_confirm_time="1h",
        switchover_via_sql="on",
    )
    await_condition(lambda: [row["role"] for row in balancer.show("POOL_NODES")].count("standby") == 2)
    yield balancer
    balancer.stop()


def test_promote_recover_stop(moving, balancer, tmp_path):
    """Each on a terminal and in a pipe."""
    bctl = Bctl(tmp_path, "-p", balancer.rest_port)
    restarted = bctl("nodes", "restart", 2, "--if-role=standby")
    assert restarted.code == DONE and "was restarted" in restarted.out, restarted
    assert bctl("nodes", "restart", 2, "--if-pending").code == FAILED
    then = "--at=2099-12-24T03:00:00+01:00"
    assert "scheduled: a switchover from node 0" in bctl("switchover", then).out
    assert "scheduled: a restart of node 2" in bctl("nodes", "restart", 2, then).out
    assert bctl("nodes", "restart", 2, then).code == CONFLICT
    assert [row[1:4] for row in bctl("schedules").rows] == [
        ["switchover", "2099-12-24T02:00:00Z", "0"],
        ["restart", "2099-12-24T02:00:00Z", "2"],
    ]
    for row in bctl("schedules").rows:
        assert bctl("schedules", "delete", row[0]).code == DONE
    assert bctl("schedules").rows == []
    without_zone = bctl("switchover", "--at=2099-12-24T03:00:00")
    assert without_zone.code == USAGE and "no time zone" in without_zone.err

    refused = bctl("nodes", "promote", 0)
    assert refused.code == CONFLICT and refused.out == ""
    end(moving.nodes[0])
    await_condition(lambda: bctl("nodes", "info", 0).record["status"] == "down")
    shown = bctl.on_terminal("nodes", "promote", 1)
    assert shown.code == DONE and " % " in shown.text, shown
    moving.await_roles("down", "primary", "standby")
    assert any(row[1:4] == ["failover", "0", "1"] for row in bctl("history").rows)

    recovered = bctl("nodes", "recover", 0)
    assert recovered.code == DONE and recovered.err != "", recovered
    moving.await_roles("standby", "primary", "standby")

    changed = bctl("nodes", "promote", 0)
    assert changed.code == DONE and changed.err != "", changed
    made = Scrape(RestClient(balancer.rest_port))
    assert [made.sum("pgbalancer_failover_total", f'"{kind}"') for kind in ("failover", "switchover")] == [1, 1]
    moving.await_roles("primary", "standby", "standby")
    assert bctl("nodes", "recover", 2).code == CONFLICT
    shown = bctl.on_terminal("nodes", "recover", 2, "--force")
    assert shown.code == DONE and " % " in shown.text, shown
    moving.await_roles("primary", "standby", "standby")

    for stop in bctl, bctl.on_terminal:
        assert stop("stop", "--mode=fast").code == DONE
        assert balancer.wait() == 0
        balancer.start()


def test_a_copy_has_a_bar_with_bytes_and_the_time_left(moving, guard, tmp_path):
    """The command takes a slow base backup, and throws it away."""
    source = f"-h {moving.primary.host} -p {moving.primary.port} -U postgres"
    backup = f"{postgres_program('pg_basebackup')} {source} -D - -Ft -X none -c fast --progress --max-rate=4M >/dev/null"
    balancer = guard(**recovery(moving) | {"recovery_command": backup})
    shown = Bctl(tmp_path, "-p", balancer.rest_port).on_terminal("nodes", "recover", 2, "--force")
    assert re.search(r"\[#+-+\] \d+ % copied [\d.]+ MB of \d+ MB, about \d+ s left", shown.out), shown


def test_a_standby_is_said_to_be_recovered_only_while_that_runs(moving, guard, tmp_path):
    gate = moving.nodes[2].directory / "may_fail"
    balancer = guard(**recovery(moving) | {"recovery_command": f"until [ -e {gate} ]; do sleep 0.1; done; false"})
    bctl = Bctl(tmp_path, "-p", balancer.rest_port)

    def await_remark(end: str) -> None:
        await_condition(lambda: bctl("nodes", "info", 2).record["remark"].endswith(end), 20, end)

    end(moving.nodes[2])
    await_remark("Connection refused")
    assert bctl("nodes", "recover", 2, "--wait=0").code == DONE
    await_remark("the node is being recovered")
    gate.touch()
    await_remark("Connection refused")


def test_a_servers_refusal_is_shown_without_a_chain_of_colons(make_balancer, tmp_path):
    balancer = make_balancer(health_check_user="app", health_check_database="missing")
    bctl = Bctl(tmp_path, "-p", balancer.rest_port)
    expected = 'the server refuses the login of health_check_user: database "missing" does not exist (SQLSTATE 3D000)'
    await_condition(lambda: bctl("nodes", "info", 0).record.get("remark") == expected)
