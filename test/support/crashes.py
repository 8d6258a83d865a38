"""Finds crashes of pgbalancer's processes. The supervisor replaces a crashed child, so a test could pass without noticing one.

A child that the supervisor kills because it hangs counts too. A test's own SIGKILL does not.
"""

import contextlib
import os
import signal
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

_SIGNALS = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV, signal.SIGSYS, signal.SIGTRAP)
_HANGS = ("; killing the process", "WARNING: killing ", "WARNING killing ")
_SIGNS = (": assertion failed: ", *_HANGS, *(f" was killed by signal {int(number)} " for number in _SIGNALS))
# No test learns a daemon's exit status, but its workers log this when it has died.
_LOST_DAEMON = "lost the connection to the supervisor process"


@dataclass
class _Watch:
    supervisors: list[subprocess.Popen] = field(default_factory=list)
    read_bytes: dict[Path, int] = field(default_factory=dict)


_watches: dict[Path, _Watch] = {}


def watch(directory: Path, process: subprocess.Popen | None = None) -> None:
    """Watches a pgbalancer that has its log in `directory`. `process` is the supervisor, unless that runs as a daemon."""
    watched = _watches.setdefault(directory, _Watch())
    watched.supervisors += [process] if process else []


def found() -> list[str]:
    """Returns the crashes since the last call."""
    crashes = []
    for directory, watched in list(_watches.items()):
        codes = [process.returncode for process in watched.supervisors]
        crashes += [f"the supervisor was killed by signal {-code}" for code in codes if code and -code in _SIGNALS]
        watched.supervisors = [process for process in watched.supervisors if process.returncode is None]
        signs = _SIGNS if codes else (*_SIGNS, _LOST_DAEMON)
        with contextlib.suppress(FileNotFoundError):
            for name in os.listdir(directory):
                if name in ("log", "stderr") or name.endswith(".log"):
                    text = _read_on(watched, directory / name)
                    crashes += [line for sign in signs if sign in text for line in text.splitlines() if sign in line]
        if codes and not watched.supervisors:
            del _watches[directory]
    return crashes


def in_text(log: str) -> list[str]:
    """Returns the lines of a log that report a crash."""
    return [line for line in log.splitlines() if any(sign in line for sign in _SIGNS)]


def _read_on(watched: _Watch, log: Path) -> str:
    size, begin = log.stat().st_size, watched.read_bytes.get(log, 0)
    if size == begin or not log.is_file():
        return ""
    with open(log, "rb") as file:
        file.seek(begin if begin < size else 0)
        text = file.read().decode(errors="replace")
        watched.read_bytes[log] = file.tell()
    return text
