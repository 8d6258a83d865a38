"""A pooler that is started as `pgbouncer FILE.ini`: pgbalancer under that name, or Debian's pgbouncer as the oracle."""

import os
import signal
import string
import subprocess
from pathlib import Path
from typing import Any

import psycopg

from . import crashes, processes
from .balancer import _Target
from .paths import pgbalancer_binary
from .ports import free_port
from .postgres import USERS, PostgresCluster
from .tempdirs import SessionDirectory
from .waiting import PATIENCE, await_condition

ORACLE = Path("/usr/sbin/pgbouncer")
_PASSWORDS = USERS | {"postgres": "postgres-secret"}


class Bouncer(_Target):
    """A running pooler. Both programs refuse root, so it runs as the account of the tests' PostgreSQL.

    `databases`, `users` and `peers` are the lines of those sections. `settings` override the defaults of [pgbouncer] below; a
    value None leaves the key out. `ini` replaces the whole file instead. `files` are more files in `directory`, by name.
    In all these texts, $server is "host=… port=…" of the cluster's primary, and $host and $server_port are its parts; $port
    is the pooler's port and $directory its working directory. `oracle`: Debian's pgbouncer.
    """

    def __init__(
        self,
        session: SessionDirectory,
        cluster: PostgresCluster,
        databases: str = "* = $server",
        *,
        users: str = "",
        peers: str = "",
        ini: str | None = None,
        files: dict[str, str] | None = None,
        arguments: tuple = (),
        environment: dict | None = None,
        workers: int = 2,
        port: int | None = None,
        oracle: bool = False,
        start: bool = True,
        **settings: Any,
    ):
        self.oracle = oracle
        self.directory = self.socket_directory = session.make("bouncer", for_server=True)
        self.port = port or free_port()
        self.ini_path = self.directory / "pgbouncer.ini"
        self.arguments = [*arguments, self.ini_path]
        self.environment = os.environ | {"PGBALANCER_CONF_NUM_INIT_CHILDREN": str(workers)} | (environment or {})
        self.process: Any = None  # the Popen, once the pooler was started
        if not oracle:
            crashes.watch(self.directory)  # a test may start it as a daemon
        self._programs = session.make("bin")
        self._log_path, self._log_began = self.directory / "stderr", 0
        primary = cluster.primary
        self._names = {"host": primary.host, "server_port": primary.port, "port": self.port, "directory": self.directory}
        self._names["server"] = f"host={primary.host} port={primary.port}"
        self.sections: dict = {"databases": databases, "users": users, "peers": peers}
        self.settings: dict = {
            "listen_addr": self.host,
            "listen_port": self.port,
            "unix_socket_dir": self.directory,
            "auth_type": "trust",
            "auth_file": self.directory / "userlist.txt",
            "admin_users": "postgres",
        }
        self.write("userlist.txt", "".join(f'"{user}" "{password}"\n' for user, password in _PASSWORDS.items()))
        for name, text in (files or {}).items():
            self.write(name, text)
        self.write_ini(**settings)
        if ini is not None:
            self.write(self.ini_path.name, ini)
        if start:
            self.start()

    # Configuration

    def write(self, name: str, text: str) -> Path:
        """Writes a file in `directory` that only the pooler's account may read."""
        path = self.directory / name
        path.write_text(string.Template(text).safe_substitute(self._names))
        path.chmod(0o600)
        processes.give_to_server_user(path)
        return path

    def write_ini(self, **changes: Any) -> None:
        """Writes the file with these changes to the sections and settings; reload() or a start makes them count."""
        for name, value in changes.items():
            (self.sections if name in self.sections else self.settings)[name] = value
        general = "\n".join(f"{name} = {value}" for name, value in self.settings.items() if value is not None)
        sections = self.sections | {"pgbouncer": general}
        self.write(self.ini_path.name, "".join(f"[{name}]\n{lines}\n" for name, lines in sections.items() if lines))

    # Life

    def spawn(
        self, *arguments: Any, script: str = "", pass_fds: tuple = (), as_server_user: bool = True, **popen_args: Any
    ) -> subprocess.Popen:
        """Starts the program with exactly these arguments, or a bash script that finds the program as `pgbouncer`."""
        # The program is opened here, because its account may be unable to reach the build directory.
        with open(ORACLE if self.oracle else pgbalancer_binary(), "rb") as program:
            link = self._programs / "pgbouncer"
            link.unlink(missing_ok=True)
            link.symlink_to(ORACLE if self.oracle else f"/proc/self/fd/{program.fileno()}")
            return processes.spawn(
                ["bash", "-c", script, "bash", *arguments] if script else [link, *arguments],
                pass_fds=[program.fileno(), *pass_fds],
                as_server_user=as_server_user,
                death_signal=signal.SIGQUIT,
                env=self.environment | {"PATH": f"{self._programs}:{self.environment['PATH']}"},
                cwd=self.directory,
                **popen_args,
            )

    def run(self, *arguments: Any, **how: Any) -> subprocess.CompletedProcess:
        """Runs the program to its end."""
        with self.spawn(*arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **how) as process:
            try:
                output, errors = process.communicate(timeout=30 * PATIENCE)
            finally:
                process.kill()
        return subprocess.CompletedProcess(process.args, process.returncode, output, errors)

    def launch(self, **how: Any) -> None:
        """Starts the process without waiting for it."""
        assert not self.running
        with open(self._log_path, "ab") as log:
            self._log_began = log.tell()
            self.process = self.spawn(*self.arguments, stdout=log, stderr=log, **how)
        if not self.oracle:
            crashes.watch(self.directory, self.process)

    def start(self, **how: Any) -> None:
        """Starts the process, and waits for the line on standard error that says it serves."""
        self.launch(**how)
        await_condition(lambda: "process up: " in self.log_text() or not self.running, 15, "the pooler is up")
        if not self.running:
            raise RuntimeError(f"the pooler ended with {self.process.returncode}:\n{self.log_text()}")

    def stop(self) -> None:
        if self.process is not None:
            processes.stop(self.process, signal.SIGTERM if self.oracle else signal.SIGQUIT)  # 1.18 exits at once on TERM

    def wait(self, timeout: float = 10) -> int:
        """Waits for a process that ends by itself; its exit code."""
        return self.process.wait(timeout * PATIENCE)

    def signal(self, signum: int) -> None:
        self.process.send_signal(signum)

    def reload(self, **changes: Any) -> None:
        """Writes the changes as write_ini() does, and returns when they are in force."""
        if changes:
            self.write_ini(**changes)
        self.admin("RELOAD")

    @property
    def pid(self) -> int:
        return self.process.pid

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def worker_pids(self) -> list[int]:
        return [pid for pid in processes.children(self.pid) if "worker" in processes.command_line(pid)]

    def log_text(self) -> str:
        """What the process has written to standard error."""
        return self._log_path.read_bytes()[self._log_began :].decode(errors="replace") if self._log_path.exists() else ""

    def await_log(self, text: str) -> None:
        await_condition(lambda: text in self.log_text(), what=f"the log has {text!r}")

    # The console

    def console(self, **overrides: Any) -> psycopg.Connection:
        """A connection to the console as an administrator, over the Unix-domain socket; its rows are dictionaries."""
        own = {"host": str(self.directory), "dbname": "pgbouncer", "user": "pgbouncer" if os.geteuid() else "postgres"}
        how = {"password": _PASSWORDS["postgres"], "row_factory": psycopg.rows.dict_row, "prepare_threshold": None}
        return self.connect(**own | how | overrides)

    def admin(self, command: str, **overrides: Any) -> list[dict]:
        with self.console(**overrides) as connection:
            cursor = connection.execute(command)
            return cursor.fetchall() if cursor.description else []

    def show(self, what: str, **matching: Any) -> list[dict]:
        """The rows of SHOW `what` that have these values, as in show("POOLS", database="shop")."""
        return [row for row in self.admin(f"SHOW {what}") if matching.items() <= row.items()]
