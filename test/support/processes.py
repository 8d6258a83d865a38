"""Child processes that cannot outlive the tests, and what /proc says about a process."""

import contextlib
import os
import pwd
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .waiting import PATIENCE


def server_user() -> str | None:
    """The account PostgreSQL runs as: it refuses root, so root's tests use postgres; others run it themselves."""
    return "postgres" if os.geteuid() == 0 else None


def give_to_server_user(path: Path) -> None:
    user = server_user()
    if user:
        account = pwd.getpwnam(user)
        os.chown(path, account.pw_uid, account.pw_gid)


def _through_setpriv(argv, as_server_user: bool, popen_args: dict, *options: str) -> list[str]:
    """The command line that runs `argv` in the same process. Popen's own user= and preexec_fn= would copy the whole test process."""
    user = server_user() if as_server_user else None
    if user:
        options += (f"--reuid={user}", f"--regid={pwd.getpwnam(user).pw_gid}", "--clear-groups")
        popen_args.setdefault("cwd", "/")
    if "LD_PRELOAD" in (popen_args.get("env") or {}):  # it is not for setpriv
        popen_args["env"] = dict(popen_args["env"])
        argv = ["/usr/bin/env", "LD_PRELOAD=" + popen_args["env"].pop("LD_PRELOAD"), *argv]
    return ["/usr/bin/setpriv", *options, "--", *map(str, argv)]


def spawn(argv, *, as_server_user: bool = False, death_signal: int = signal.SIGKILL, **popen_args) -> subprocess.Popen:
    """Popen whose child gets `death_signal` when the calling thread dies, kill -9 of the tests included.

    Call it from a thread that lives as long as the child may (the main thread, in fixtures).
    """
    command = _through_setpriv(argv, as_server_user, popen_args, "--pdeathsig=" + signal.Signals(death_signal).name)
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, **popen_args)
    process.args = [str(a) for a in argv]
    return process


def run_as_server_user(argv, **run_args) -> subprocess.CompletedProcess:
    """subprocess.run with output captured, as the account PostgreSQL runs as; raises with the output on failure."""
    done = subprocess.run(_through_setpriv(argv, True, run_args), capture_output=True, text=True, **run_args)
    if done.returncode != 0:
        raise RuntimeError(f"{argv[0]} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done


def is_alive(pid: int) -> bool:
    """Whether the process runs; a zombie does not."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def send_signal(pid: int, signum: int) -> None:
    """To a process that may have gone meanwhile."""
    try:
        os.kill(pid, signum)
    except ProcessLookupError:
        pass


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    """Suspends the process for the duration of the block."""
    send_signal(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(pid, signal.SIGCONT)


def start_time(pid: int) -> int | None:
    """Clock ticks since boot: with the pid, the identity of a process."""
    try:
        return int(Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[19])
    except (FileNotFoundError, ProcessLookupError):
        return None


def children(pid: int) -> list[int]:
    try:
        return [int(c) for c in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except (FileNotFoundError, ProcessLookupError):
        return []


def connection_owners(pids: list[int], port: int) -> dict[int, int]:
    """Which of them holds the accepted end of a connection to 127.0.0.1:port: the client's port → pid."""
    inode_port = {}
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if int(fields[1].split(":")[1], 16) == port:
            inode_port[fields[9]] = int(fields[2].split(":")[1], 16)
    owners = {}
    for pid in pids:
        try:
            descriptors = list(Path(f"/proc/{pid}/fd").iterdir())
        except FileNotFoundError:  # it has ended
            continue
        for descriptor in descriptors:
            try:
                target = os.readlink(descriptor)
            except FileNotFoundError:
                continue
            if target.startswith("socket:[") and target[8:-1] in inode_port:
                owners[inode_port[target[8:-1]]] = pid
    return owners


def command_line(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def user_memory_bytes(pid: int) -> int:
    """Private memory (RssAnon): what the process itself took, without shared memory and file pages."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"RssAnon:\s+(\d+) kB", status).group(1)) * 1024


def peak_memory_bytes(pid: int) -> int:
    """The largest resident size since the start or since reset_peak_memory(); shared pages count too."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+) kB", status).group(1)) * 1024


def reset_peak_memory(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def open_files(pid: int) -> list[str]:
    """What the descriptors of a process refer to. A descriptor that is closed meanwhile is left out."""
    targets = []
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        try:
            targets.append(os.readlink(f"/proc/{pid}/fd/{descriptor}"))
        except FileNotFoundError:
            pass
    return targets


def open_descriptors(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))


def cpu_seconds(pid: int) -> float:
    """Of its main thread; pgbalancer's other threads only wait for the disk or a name server."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def stop(process: subprocess.Popen, signum: int = signal.SIGTERM, timeout: float = 20) -> int:
    """Sends the signal and waits; SIGKILL and an error when the process ignores it."""
    if process.poll() is None:
        process.send_signal(signum)
        try:
            process.wait(timeout * PATIENCE)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise TimeoutError(f"{process.args[0]} did not end within {timeout} s of {signal.Signals(signum).name}")
    return process.returncode
