"""Runs JavaScript against npm's `pg` and `knex`, installed once under build/node."""

import fcntl
import json
import os
import shutil
import subprocess
from pathlib import Path

from .paths import BUILD
from .waiting import PATIENCE

_DIRECTORY = BUILD / "node"
_PACKAGES = {"pg": 8, "knex": 3}


def available() -> bool:
    return shutil.which("node") is not None and shutil.which("npm") is not None


def _is_installed(name: str, version) -> bool:
    """`version` is the beginning of a version number, such as 8 or "0.18"."""
    manifest = _DIRECTORY / "node_modules" / name / "package.json"
    return manifest.exists() and json.loads(manifest.read_text())["version"].startswith(f"{version}.")


def install(packages: dict) -> None:
    _DIRECTORY.mkdir(parents=True, exist_ok=True)
    with open(_DIRECTORY / ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if all(_is_installed(name, version) for name, version in packages.items()):
            return
        wanted = [f"{name}@{version}" for name, version in packages.items()]
        subprocess.run(
            ["npm", "install", "--prefix", str(_DIRECTORY), "--no-audit", "--no-fund", "--loglevel=error", *wanted],
            check=True, timeout=120 * PATIENCE,
        )  # fmt: skip


def environment() -> dict[str, str]:
    """An environment in which node finds the packages."""
    install(_PACKAGES)
    return os.environ | {"NODE_PATH": str(_DIRECTORY / "node_modules")}


def run(script: Path, target, dbname: str, *arguments: str, timeout: float = 60) -> str:
    """Runs the script with PGHOST, PGPORT, PGUSER, PGDATABASE set; its output. It fails by a non-zero exit."""
    variables = environment() | {
        "PGHOST": target.host,
        "PGPORT": str(target.port),
        "PGUSER": "app",
        "PGDATABASE": dbname,
        "PGSSLMODE": "no-verify" if getattr(target, "encrypted", False) else "disable",
    }
    done = subprocess.run(
        ["node", str(script), *arguments], capture_output=True, text=True, timeout=timeout * PATIENCE, env=variables
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
