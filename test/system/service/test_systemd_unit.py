"""The systemd unit restricts the service, and pgbalancer works within these restrictions."""

import os
import re
import shutil
import subprocess

import pytest

from support import balancer as balancer_module
from support.paths import ROOT
from support.refusals import refusing

pytestmark = [pytest.mark.pooler_only, pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")]

EXPOSURE = 30  # tenths, of 10


@pytest.fixture
def unit(tmp_path):
    text = (ROOT / "conf" / "pgbalancer.service.in").read_text()
    for name, value in {"SERVICE_TYPE": "notify", "SERVICE_USER": "nobody"}.items():
        text = text.replace(f"@{name}@", value)
    path = tmp_path / "pgbalancer.service"
    path.write_text(re.sub(r"@\w+dir@", "/usr/bin", text))
    return path


def calls_in(name: str) -> set[str]:
    """Of a set such as @system-service, or the call itself."""
    if not name.startswith("@"):
        return {name}
    listed = subprocess.run(["systemd-analyze", "syscall-filter", name], capture_output=True, text=True, check=True).stdout
    members = [line.strip() for line in listed.splitlines()[1:] if line.strip() and not line.strip().startswith("#")]
    return set().union(*(calls_in(member) for member in members))


def test_systemd_analyze_rates_the_exposure_as_low(unit):
    done = subprocess.run(
        ["systemd-analyze", "security", "--offline=yes", f"--threshold={EXPOSURE}", "--no-pager", unit], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_pgbalancer_works_with_the_allowed_system_calls(unit, session_directory, make_balancer, monkeypatch, dbname):
    allowed = calls_in("@default")
    for line in re.findall(r"^SystemCallFilter=(.*)$", unit.read_text(), re.M):
        allowed |= set().union(*(calls_in(name) for name in line.split()))
    table = subprocess.run(["cpp", "-dM", "-include", "asm/unistd.h", "/dev/null"], capture_output=True, text=True, check=True).stdout
    numbers = dict(re.findall(r"#define __NR_(\w+) (\d+)", table))
    refused = [(int(number), 0) for name, number in numbers.items() if name not in allowed]
    assert len(refused) > 50 and "io_uring_enter" in allowed
    sends = re.search("io_uring: .*", make_balancer().log_text())[0]  # the kernel here may refuse it by itself
    program = refusing(session_directory, *refused)
    monkeypatch.setattr(balancer_module, "pgbalancer_binary", lambda: program)
    monkeypatch.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":detect_leaks=0")  # the leak check needs ptrace
    balancer = make_balancer()
    assert balancer.query("SELECT 1", dbname=dbname) == [(1,)]
    assert balancer.command("reload").returncode == 0
    assert balancer.command("upgrade", "--renew").returncode == 0
    balancer.command("ctl", "reconnect")
    assert balancer.query("SELECT 1", dbname=dbname) == [(1,)]
    assert sends in balancer.log_text()
    assert "not permitted" not in balancer.log_text().replace(sends, "")
    assert balancer.stop() == 0
