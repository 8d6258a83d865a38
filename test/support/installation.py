"""A pgbalancer that `pgbalancer init` sets up in a directory."""

import os
import subprocess
from pathlib import Path
from typing import Any

import psycopg

from . import crashes
from .guarded_cluster import SUPERUSER_PASSWORD
from .paths import pgbalancer_binary
from .ports import free_port
from .postgres import HOST, USERS
from .waiting import PATIENCE


class Installation:
    def __init__(self, directory: Path):
        self.program = pgbalancer_binary()
        self.directory = directory
        self.conf = directory / "pgbalancer.conf"
        self.port = free_port()
        # As somebody who has other things at the usual ports.
        self.by_hand = f"port = {self.port}  # mine\nrest_api_port = {free_port()}\nunix_socket_directories = ''\n"
        self.conf.write_text(self.by_hand)
        crashes.watch(directory)
        crashes.watch(directory / "state")

    def run(
        self, *arguments: str | Path, password: str | None = SUPERUSER_PASSWORD, **environment: str
    ) -> subprocess.CompletedProcess:
        argv: list[str | Path] = [self.program, "-f", self.conf, *arguments]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")} | environment
        environment |= {"PGPASSWORD": password} if password else {}
        return subprocess.run(
            [str(a) for a in argv], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60 * PATIENCE, env=environment
        )

    def init(self, *arguments: str, **options: Any) -> subprocess.CompletedProcess:
        return self.run("init", f"--directory={self.directory}", *arguments, **options)

    def query(self, sql: str, **login: Any) -> list[tuple]:
        login = {"host": HOST, "port": self.port, "user": "app", "password": USERS["app"], "dbname": "shop"} | login
        with psycopg.connect(**login, connect_timeout=round(10 * PATIENCE)) as connection:
            return connection.execute(sql).fetchall()
