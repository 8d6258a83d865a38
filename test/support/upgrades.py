"""Earlier releases, an installed program that a test can replace, and `pgbalancer upgrade`."""

import os
import re
import shutil
import subprocess
from functools import cache
from pathlib import Path

import pytest

from . import processes
from .balancer import PgBalancer
from .paths import ROOT, pgbalancer_binary
from .waiting import PATIENCE

TAKEN_OVER = re.compile(r"has taken over from \S+; sessions kept: (\d+), ended: (\d+); clients waited (\d+) ms")
# The released commits, oldest first.
RELEASES = ["592eb39", "190e5c4", "8383ae58", "e45b4a02", "61ac8855", "fe69534a", "89db2e40"]
WITH_WATCHDOG = RELEASES[1:]
WITH_UPGRADE_COMMAND = RELEASES[5:]


@cache
def earlier(commit: str) -> Path:
    """The program of that commit. It is built from this repository's history, which takes minutes the first time."""
    built = subprocess.run([ROOT / "scripts" / "build-earlier", commit], stdout=subprocess.PIPE, text=True)
    if built.returncode == 3:
        pytest.skip(f"no commit {commit} here")
    assert built.returncode == 0
    return Path(built.stdout.strip())


def install(path: Path, program: Path | None = None) -> Path:
    """Puts a new file there, as a package manager does."""
    staged = path.with_suffix(".new")
    shutil.copy(program or pgbalancer_binary(), staged)
    return staged.rename(path)


def runs_installed_program(balancer: PgBalancer) -> bool:
    return os.path.samefile(f"/proc/{balancer.pid}/exe", balancer.program)


def start_upgrade(balancer: PgBalancer, *options: str) -> subprocess.Popen:
    """Runs the built program's command, because the installed one may be broken."""
    argv = [pgbalancer_binary(), "-f", balancer.conf_path, "upgrade", *options]
    return processes.spawn(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def try_upgrade(balancer: PgBalancer, *options: str) -> tuple[int, str]:
    """The exit code and the output."""
    with start_upgrade(balancer, *options) as command:
        output = command.communicate(timeout=90 * PATIENCE)[0]
    return command.returncode, output


def upgrade(balancer: PgBalancer, *options: str, ended: int = 0) -> float:
    """It must succeed. Returns how long clients have waited by pgbalancer's account, in seconds."""
    code, output = try_upgrade(balancer, *options)
    outcome = TAKEN_OVER.search(output)
    assert code == 0 and outcome and int(outcome[2]) == ended, output + balancer.log_text()[-5000:]
    return int(outcome[3]) / 1000


def relay_pids(balancer: PgBalancer) -> list[int]:
    return [pid for pid in processes.children(balancer.pid) if "relay" in processes.command_line(pid)]
