"""A small file system that only one pgbalancer sees, and that a test can fill up or make read-only."""

import os
import signal
import subprocess
from pathlib import Path

from . import processes
from .paths import pgbalancer_binary
from .tempdirs import SessionDirectory
from .waiting import await_condition


class SmallDisk:
    """`program` is a pgbalancer that finds it at `path`. Takes name_server.may_mount()."""

    def __init__(self, session: SessionDirectory, megabytes: int):
        directory = session.make("disk")
        self.path = directory / "mounted"
        self.path.mkdir()
        ready = directory / "ready"
        mount = f"mount -t tmpfs -o size={megabytes}m none {self.path} && touch {ready} && exec sleep infinity"
        self._keeper = processes.spawn(["unshare", "--mount", "sh", "-c", mount])
        await_condition(ready.exists, what="the disk is mounted")
        self._enter = ["nsenter", "--mount", "--root", "--wd", f"--target={self._keeper.pid}"]
        self.seen_from_here = Path(f"/proc/{self._keeper.pid}/root{self.path}")
        self.program = directory / "program"
        self.program.write_text(f'#!/bin/sh\nexec {" ".join(self._enter)} {pgbalancer_binary()} "$@"\n')
        self.program.chmod(0o755)

    def _remount(self, how: str) -> None:
        subprocess.run([*self._enter, "mount", "-o", f"remount,{how}", str(self.path)], capture_output=True, check=True)

    def make_read_only(self) -> None:
        def remounted() -> bool:
            try:
                self._remount("ro")
            except subprocess.CalledProcessError as error:  # a file is just being written
                raise AssertionError(error.stderr) from None
            return True

        await_condition(remounted)

    def fill(self) -> bool:
        """Takes what room is left. True, so that a test can repeat it in a condition: a replaced file may free some."""
        with open(self.seen_from_here / "filler", "ab", buffering=0) as filler:
            try:
                while filler.write(bytes(1 << 20)):
                    pass
            except OSError:
                assert os.statvfs(self.seen_from_here).f_bavail == 0
        return True

    def mend(self) -> None:
        self._remount("rw")
        (self.seen_from_here / "filler").unlink(missing_ok=True)

    def close(self) -> None:
        processes.stop(self._keeper, signal.SIGKILL)
