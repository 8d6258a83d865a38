"""The installed command, run as pgbalancer runs it but without pgbalancer: for what the command must check by itself."""

import os
import subprocess

from .moving_cluster import server_command
from .paths import postgres_bindir
from .postgres import PostgresServer
from .waiting import PATIENCE


def variables(node: PostgresServer, primary: PostgresServer, **others: object) -> dict[str, str]:
    """The environment for work on `node`. `others` are named without PGBALANCER_, as in NODE_HOST="db2"."""
    ours = {
        "NODE_NUMBER": 0,
        "NODE_NAME": "server0",
        "NODE_HOST": node.host,
        "NODE_PORT": node.port,
        "NODE_LISTEN_PORT": node.port,
        "NODE_DIRECTORY": node.data,
        "PRIMARY_NUMBER": 1,
        "PRIMARY_HOST": primary.host,
        "PRIMARY_PORT": primary.port,
        "PRIMARY_DIRECTORY": primary.data,
        "SYSTEM_IDENTIFIER": primary.scalar("SELECT system_identifier FROM pg_control_system()"),
        "SERVER_BINDIR": postgres_bindir(),
    }
    login = {"PGUSER": "postgres", "PGDATABASE": "postgres"}
    return dict(os.environ) | login | {f"PGBALANCER_{name}": str(value) for name, value in (ours | others).items()}


def run(action: str, environment: dict[str, str], status: int = 0) -> str:
    """What the command has written. It must end with that exit status."""
    done = subprocess.run([str(server_command()), action], env=environment, capture_output=True, text=True, timeout=120 * PATIENCE)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def missing(environment: dict[str, str]) -> dict[str, tuple[str, str]]:
    """What `check` finds: for each name the problem and its remedy."""
    lines = [line.split("\t") for line in run("check", environment).splitlines()]
    return {name: (problem, remedy) for name, problem, remedy in lines}
