"""The drivers, and the programs that run them. README.md describes the lines that a program reads and writes."""

import itertools
import json
import os
import re
import select
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .. import node
from ..drivers import java_command
from ..waiting import PATIENCE

_HERE = Path(__file__).resolve().parent
_SECONDS_FOR_A_REPLY = 30
_SECONDS_FOR_A_START = 90  # java compiles its program before it replies for the first time

Message = dict[str, Any]


@dataclass(frozen=True)
class Driver:
    """The last three fields say how the driver behaves with PostgreSQL itself."""

    name: str
    command: tuple[str, ...]
    placeholder: str  # {} is the parameter's number
    prepares: bool  # keeps named statements, and forgets them all when one has changed its result type
    retries: bool  # outside a transaction, prepares such a statement again and runs it once more
    resets_every: int = 0  # a request whose ID is a multiple of this number begins with the default settings; 0 means never

    def statement(self, sql: str, values: Mapping[str, int | str]) -> Message:
        """Turns each :name into a parameter."""
        name, numbers = re.compile(r"(?<!:):([a-z]+)"), itertools.count(1)
        text = name.sub(lambda _: self.placeholder.format(next(numbers)), sql)
        return {"sql": text, "parameters": [values[found] for found in name.findall(sql)]}


_JAVA = tuple(java_command(_HERE / "Jdbc.java", "HikariCP", "slf4j-api", "slf4j-nop", "gson"))
_PYTHON = (sys.executable, "-B", str(_HERE / "python_drivers.py"))

DRIVERS = [
    Driver("pgjdbc", _JAVA, "?", prepares=True, retries=True),
    Driver("asyncpg", (*_PYTHON, "asyncpg"), "${}", prepares=True, retries=True, resets_every=1),
    Driver("psycopg", (*_PYTHON, "psycopg"), "%s", prepares=True, retries=False),
    Driver("node-postgres", ("node", str(_HERE / "node_postgres.js")), "${}", prepares=False, retries=False, resets_every=4),
]


class Programs:
    """One running program for each driver. A program ends when its standard input is closed."""

    def __init__(self) -> None:
        environment = node.environment()
        self._processes = {
            driver: subprocess.Popen(driver.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) for driver in DRIVERS
        }
        self._unread = {driver: b"" for driver in DRIVERS}

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.communicate()

    def send(self, driver: Driver, message: Message) -> None:
        process = self._processes[driver]
        assert process.stdin and process.poll() is None, f"the program of {driver.name} has ended with {process.returncode}"
        os.write(process.stdin.fileno(), json.dumps(message).encode() + b"\n")

    def receive(self, seconds: int = _SECONDS_FOR_A_REPLY) -> list[Message]:
        """Waits for at least one reply. Raises TimeoutError if none comes."""
        drivers = {process.stdout.fileno(): driver for driver, process in self._processes.items() if process.stdout}
        replies: list[Message] = []
        while not replies:
            ready = select.select(list(drivers), [], [], seconds * PATIENCE)[0]
            if not ready:
                raise TimeoutError("no driver answers")
            for pipe in ready:
                driver, data = drivers[pipe], os.read(pipe, 65536)
                if not data:
                    raise EOFError(f"the program of {driver.name} has ended")
                *lines, self._unread[driver] = (self._unread[driver] + data).split(b"\n")
                replies += map(json.loads, lines)
        return replies

    def tell_all(self, *messages: Message) -> None:
        """Gives the programs one message each, in turn, and returns when all have replied. No request may be under way."""
        for driver, message in zip(DRIVERS, itertools.cycle(messages)):
            self.send(driver, message)
        replies = 0
        while replies < len(DRIVERS):
            replies += len(self.receive(_SECONDS_FOR_A_START))
