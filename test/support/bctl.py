"""bctl as people and scripts run it: on a terminal of its own, and in a pipe."""

import fcntl
import os
import pty
import re
import select
import signal
import subprocess
import termios
import time
from dataclasses import dataclass
from pathlib import Path

from . import processes
from .paths import pgbalancer_binary
from .waiting import PATIENCE

_COLOUR = re.compile(r"\x1b\[[0-9;]*[mK]")


def binary() -> Path:
    return pgbalancer_binary().parent / "bctl"


@dataclass
class Done:
    code: int
    out: str  # on a terminal everything it has shown, with its colours
    err: str = ""

    @property
    def rows(self) -> list[list[str]]:
        """The fields of a plain answer."""
        return [line.split("\t") for line in self.out.splitlines()]

    @property
    def record(self) -> dict[str, str]:
        return dict(self.rows)

    @property
    def text(self) -> str:
        return _COLOUR.sub("", self.out).replace("\r\n", "\n")


class Bctl:
    """`arguments` come before those of each call; `home` is where it keeps its own file."""

    def __init__(self, home: Path, *arguments: str, **environment: str):
        self.home = home
        self.arguments = arguments
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("BCTL_", "XDG_", "NO_COLOR"))}
        self.environment = kept | {"HOME": str(home), "TERM": "xterm", "LC_ALL": "C.UTF-8"} | environment

    def _argv(self, arguments) -> list[str]:
        return [str(word) for word in (binary(), *self.arguments, *arguments)]

    def __call__(self, *arguments, stdin: str = "", timeout: float = 60) -> Done:
        """In a pipe."""
        done = subprocess.run(
            self._argv(arguments), input=stdin, capture_output=True, text=True, timeout=timeout * PATIENCE, env=self.environment
        )
        return Done(done.returncode, done.stdout, done.stderr)

    def on_terminal(self, *arguments, answers: tuple[tuple[str, str], ...] = (), timeout: float = 60, columns: int = 0) -> Done:
        """On a terminal, where each (prompt, answer) is typed once the prompt is there. With 0 columns, its width is unknown."""

        def prepare():
            signal.signal(signal.SIGINT, signal.SIG_DFL)  # ignored in what a shell runs in the background
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)  # so that Ctrl-C reaches it

        ours, theirs = pty.openpty()
        termios.tcsetwinsize(ours, (24, columns))
        try:
            process = subprocess.Popen(
                self._argv(arguments), stdin=theirs, stdout=theirs, stderr=theirs, env=self.environment, start_new_session=True,
                preexec_fn=prepare,
            )  # fmt: skip
        finally:
            os.close(theirs)
        shown, answers, end = b"", list(answers), time.monotonic() + timeout * PATIENCE
        try:
            while True:
                if not select.select([ours], [], [], max(0, end - time.monotonic()))[0]:
                    process.kill()
                    raise TimeoutError(f"bctl still runs; it has shown {shown!r}")
                try:
                    shown += os.read(ours, 65536)
                except OSError:  # the other end is closed
                    break
                if answers and answers[0][0] in shown.decode(errors="replace"):
                    os.write(ours, answers.pop(0)[1].encode())
        finally:
            os.close(ours)
        return Done(process.wait(10 * PATIENCE), shown.decode())

    def start(self, *arguments) -> subprocess.Popen:
        """In a pipe, without waiting for its end."""
        return processes.spawn(
            self._argv(arguments),
            death_signal=signal.SIGKILL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=self.environment,
        )


class Ctl(Bctl):
    """`pgbalancer -f FILE ctl`."""

    def _argv(self, arguments) -> list[str]:
        return [str(word) for word in (pgbalancer_binary(), *self.arguments, "ctl", *arguments)]
