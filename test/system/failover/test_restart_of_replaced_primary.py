"""Another server becomes the primary while restart_command works on the old one."""

import signal

import pytest

from support.inspection import ctl
from support.moving_cluster import await_outcome, await_writes, end, primary_of
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only


def test_a_restart_does_not_bring_back_a_replaced_primary(moving, guard, tmp_path):
    began, may_end = tmp_path / "began", tmp_path / "may_end"
    balancer = guard(restart_command=f"touch {began}; until [ -e {may_end} ]; do sleep 0.05; done")
    old, new = moving.nodes[:2]
    ctl(balancer, "restart", "0")
    await_condition(began.exists)
    end(old, signal.SIGINT)
    new.query("SELECT pg_promote()")
    await_condition(lambda: primary_of(balancer) == 1, 20, "the promoted standby is the primary")
    old.start()
    logged = len(balancer.log_text())
    may_end.touch()
    await_outcome(balancer, "restart")
    await_writes(balancer, 10)
    assert primary_of(balancer) == 1
    assert "the primary is now" not in balancer.log_text()[logged:]
