"""Small file systems that only pgbalancers see. A test can fill one up, make it read-only, or cut its power."""

import fcntl
import os
import shutil
import signal
import struct
import subprocess
from pathlib import Path

from . import processes
from .balancer import PgBalancer
from .paths import pgbalancer_binary
from .tempdirs import SessionDirectory
from .waiting import await_condition


class SmallDisk:
    """`program` is a pgbalancer that finds it at `path`. Takes name_server.may_mount()."""

    def __init__(self, session: SessionDirectory, megabytes: int, source: str = ""):
        directory = session.make("disk")
        self.path = directory / "mounted"
        self.path.mkdir()
        ready = directory / "ready"
        self._mount = f"mount {source or f'-t tmpfs -o size={megabytes}m none'} {self.path}"
        mount = f"{self._mount} && touch {ready} && exec sleep infinity"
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


class LossyDisk(SmallDisk):
    """XFS in an image. It writes a rename to its journal before the file's data, so it shows every missing fsync."""

    @staticmethod
    def is_possible() -> bool:
        has_xfs = "xfs" in Path("/proc/filesystems").read_text().split() or Path("/lib/modules").exists()
        return os.geteuid() == 0 and has_xfs and Path("/dev/loop-control").exists() and shutil.which("mkfs.xfs") is not None

    def __init__(self, session: SessionDirectory):
        self._image = session.make("image") / "xfs"
        with open(self._image, "w") as image:
            image.truncate(400 << 20)
        subprocess.run(["mkfs.xfs", "-q", self._image], check=True)
        super().__init__(session, 0, f"-o loop {self._image}")

    def lose_power(self, *balancers: PgBalancer, writes_journal: bool) -> None:
        """Drops what is not on the disk, and kills the pgbalancers. `writes_journal`: another program has just synced a file."""
        if writes_journal:
            with open(self.seen_from_here / "other", "ab", buffering=0) as other:
                other.write(b"x")
                os.fsync(other.fileno())
        shut_down, without_writing = 0x8004587D, 2  # XFS_IOC_GOINGDOWN, XFS_FSOP_GOING_FLAGS_NOLOGFLUSH
        root = os.open(self.seen_from_here, os.O_RDONLY)
        fcntl.ioctl(root, shut_down, struct.pack("I", without_writing))
        os.close(root)
        for balancer in balancers:
            for pid in balancer.pid, *processes.children(balancer.pid):
                processes.send_signal(pid, signal.SIGKILL)
            balancer.wait()
        await_condition(lambda: subprocess.run([*self._enter, "umount", self.path], capture_output=True).returncode == 0)
        subprocess.run([*self._enter, "sh", "-c", self._mount], check=True)

    def close(self) -> None:
        super().close()
        self._image.unlink()
