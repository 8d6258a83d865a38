"""Throw-away PostgreSQL servers: a primary and, where asked for, streaming standbys.

A cluster's superuser is `postgres`, its other logins are in USERS with their passwords. Connections from this machine
are trusted, except to the databases in AUTH_DATABASES, each of which asks for one method and is made when asked for.
Durability is off: a server that a test crashes on purpose still recovers, since the operating system lives on.
"""

import contextlib
import os
import re
import select
import shutil
import signal
import subprocess
import threading
from pathlib import Path

import psycopg

from . import encryption, processes
from .paths import postgres_major, postgres_program
from .ports import free_port
from .tempdirs import SessionDirectory
from .waiting import PATIENCE, await_condition

HOST = "127.0.0.1"

USERS = {
    "app": "app-secret",  # owns the test databases
    "other": "other-secret",
    "health": "health-secret",  # what pgbalancer logs in as for itself
}

# Neither dropped nor looked at by a test.
LASTING_DATABASES = ("postgres", "oracle")

# database → the method pg_hba.conf asks for
AUTH_DATABASES = {"auth_scram": "scram-sha-256", "auth_md5": "md5", "auth_password": "password"}

# PostgreSQL's processes live shortly here; where page faults are dear, as in some virtual machines, that is what they cost.
# With this and short_lived.c a session costs half as much.
_ENVIRONMENT = {
    "GLIBC_TUNABLES": "glibc.malloc.top_pad=4194304:glibc.malloc.trim_threshold=67108864",
    "LD_BIND_NOW": "1",  # once, and not in each process
}

SETTINGS = {
    "fsync": "off",
    "password_encryption": "scram-sha-256",  # the default since PostgreSQL 14
    "full_page_writes": "off",
    "shared_buffers": "16MB",
    "max_connections": "200",
    "max_prepared_transactions": "20",
    "wal_level": "logical",
    "max_wal_senders": "10",
    "max_replication_slots": "10",
    "wal_keep_size": "64MB",
    "wal_init_zero": "off",
    "max_wal_size": "512MB",
    "hot_standby_feedback": "on",
    "listen_addresses": HOST,
    "log_line_prefix": "%m [%p] %q%u@%d/%a ",
    "log_min_error_statement": "panic",
    "jit": "off",
    # Below the data directory, so that it goes with it even when the server was killed.
    "dynamic_shared_memory_type": "mmap",
}


_lock = threading.Lock()


def _short_lived(session_directory: Path) -> Path:
    """short_lived.c, compiled; where PostgreSQL's account can read it."""
    library = session_directory / "short_lived.so"
    with _lock:
        if not library.exists():
            source = Path(__file__).with_name("short_lived.c")
            subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source], check=True)
    return library


def _quote(value) -> str:
    return "'" + str(value).replace("\\", "\\\\").replace("'", "''") + "'"


class PostgresServer:
    """One data directory and the postmaster that serves it."""

    def __init__(self, directory: Path):
        """`directory` belongs to the account servers run as; `data` inside is made by who calls this."""
        self.directory = directory
        self.data = directory / "data"
        self.port = free_port()
        self.host = HOST
        self.socket_directory = directory
        self.arguments: list[str] = []  # of the program, besides those that every server here gets
        self._log_path = directory / "log"
        self._process: subprocess.Popen | None = None
        self._kept: dict[tuple, list[psycopg.Connection]] = {}  # see query()

    # Configuration

    def set(self, **settings) -> None:
        """Appends to postgresql.conf; the last word of a name wins. reload() or restart() makes it count."""
        with open(self.data / "postgresql.conf", "a") as conf:
            for name, value in settings.items():
                conf.write(f"{name} = {_quote(value)}\n")

    # Life

    def start(self) -> None:
        self.launch()
        self.await_start()

    def launch(self) -> None:
        if self._process is not None:  # another program must have stopped the server, as a failover does with a running primary
            self._process.wait(30)
        with open(self._log_path, "ab") as log:
            # SIGQUIT: the postmaster takes its backends along, whoever killed the tests.
            self._process = processes.spawn(
                [postgres_program("postgres"), "-D", self.data, "-p", str(self.port), "-k", self.socket_directory,
                 *self.arguments],
                as_server_user=True,
                death_signal=signal.SIGQUIT,
                env=os.environ | _ENVIRONMENT | {"LD_PRELOAD": str(_short_lived(self.directory.parent))},
                stdout=log,
                stderr=log,
            )

    def await_start(self) -> None:
        await_condition(self._accepts, 30, f"PostgreSQL on port {self.port} accepts")

    def _accepts(self) -> bool:
        """As pg_ctl sees it: the postmaster writes its state into the last line of its pid file."""
        if self._process.poll() is not None:
            raise RuntimeError(f"PostgreSQL ended with {self._process.returncode}:\n{self.log_text()}")
        try:
            lines = (self.data / "postmaster.pid").read_text().splitlines()
        except FileNotFoundError:
            return False
        return lines[:1] == [str(self.pid)] and len(lines) == 8 and lines[7].strip() == "ready"

    def stop(self, signum: int = signal.SIGINT) -> None:
        """SIGTERM smart, SIGINT fast, SIGQUIT immediate shutdown."""
        self._close_kept()
        process, self._process = self._process, None
        if process is not None:
            processes.stop(process, signum, 30)

    def kill(self) -> None:
        """A crash: SIGKILL to the postmaster and all its processes; returns when they have gone."""
        self._close_kept()
        process, self._process = self._process, None
        orphans = processes.children(process.pid)
        process.kill()
        for pid in orphans:
            processes.send_signal(pid, signal.SIGKILL)
        process.wait()
        await_condition(lambda: not any(processes.is_alive(pid) for pid in orphans), 20, "backends gone")

    def restart(self) -> None:
        self.stop()
        self.start()

    def back_up(self) -> None:
        """Copies the data directory of the stopped server."""
        processes.run_as_server_user(["cp", "-a", self.data, self.directory / "backup"])

    def restore_backup(self) -> None:
        """Replaces the data directory of the stopped server with the copy that back_up() made."""
        shutil.rmtree(self.data)
        (self.directory / "backup").rename(self.data)

    def freeze(self) -> None:
        """All its processes stand still: connections stay open, and nobody answers."""
        self._close_kept()
        for pid in [self.pid, *processes.children(self.pid)]:
            processes.send_signal(pid, signal.SIGSTOP)

    def thaw(self) -> None:
        for pid in [*processes.children(self.pid), self.pid]:
            processes.send_signal(pid, signal.SIGCONT)

    def crash_one(self, database: str) -> None:
        """One server process of that database is killed: PostgreSQL ends all others and recovers."""
        self.query("SELECT 1")  # it is up
        pid = self.scalar("SELECT pid FROM pg_stat_activity WHERE datname = %s AND pid <> pg_backend_pid() LIMIT 1", [database])
        processes.send_signal(pid, signal.SIGKILL)

    def reload(self) -> None:
        self._process.send_signal(signal.SIGHUP)

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def log_text(self) -> str:
        return self._log_path.read_text(errors="replace")

    def log_lines_with(self, word: str) -> list[str]:
        """Quick enough for a log of all statements, which pgbalancer's checks fill by the megabyte."""
        found = subprocess.run(["grep", "-aF", "--", word, self._log_path], stdout=subprocess.PIPE, env={"LC_ALL": "C"})
        assert found.returncode in (0, 1)
        return found.stdout.decode(errors="replace").splitlines()

    # Connections

    def parameters(self, **overrides) -> dict:
        """libpq parameters to reach this server directly; the superuser on `postgres` unless overridden."""
        return {"host": self.host, "port": self.port, "user": "postgres", "dbname": "postgres"} | overrides

    def connect(self, **overrides) -> psycopg.Connection:
        """A direct psycopg connection in autocommit mode."""
        return psycopg.connect(**{"autocommit": True, "connect_timeout": round(10 * PATIENCE)} | self.parameters(**overrides))

    def query(self, sql: str, params=None, **overrides) -> list[tuple]:
        """Runs one statement in a session of its own, directly; the rows, if any.

        Connections to databases that stay are kept for the next such session: where processes are dear, as in some virtual
        machines, PostgreSQL spends 30 ms on a new one.
        """
        kind = tuple(sorted(overrides.items()))
        lasting = overrides.get("dbname", "postgres") in LASTING_DATABASES
        connection = self._take_kept(kind) or self.connect(prepare_threshold=None, **overrides)
        with contextlib.ExitStack() as stack:
            stack.callback(connection.close)
            cursor = connection.execute(sql, params)
            rows = cursor.fetchall() if cursor.description else []
            if lasting and connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE:
                connection.execute("DISCARD ALL")
                stack.pop_all()
                self._kept.setdefault(kind, []).append(connection)
            return rows

    def _take_kept(self, kind: tuple) -> psycopg.Connection | None:
        """One that PostgreSQL has neither closed nor said something to."""
        connections = self._kept.get(kind, [])
        while connections:
            connection = connections.pop()
            if not select.select([connection], [], [], 0)[0]:
                return connection
            connection.close()
        return None

    def _close_kept(self) -> None:
        for connections in self._kept.values():
            while connections:
                connections.pop().close()

    def terminate(self, where: str, params=None) -> None:
        """Ends these sessions of pg_stat_activity, and waits until they are gone. pg_terminate_backend() waits only since PostgreSQL 14."""
        pids = [pid for pid, _ in self.query(f"SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity WHERE {where}", params)]
        await_condition(lambda: not self.query("SELECT pid FROM pg_stat_activity WHERE pid = ANY (%s::int[])", [pids]), what="they end")

    def scalar(self, sql: str, params=None, **overrides):
        return self.query(sql, params, **overrides)[0][0]


def sql_body(expression: str) -> str:
    """The body of an SQL function: in the standard's form, which the server stores parsed, unless PostgreSQL 13 needs a string."""
    return f"RETURN {expression}" if postgres_major() >= 14 else f"LANGUAGE sql AS $$ SELECT {expression} $$"


def schema_of(server: PostgresServer, dbname: str) -> str:
    """The database's schema as pg_dump writes it, without the random key of its \\restrict lines."""
    argv = [postgres_program("pg_dump"), "-s", "-h", server.host, "-p", str(server.port), "-U", "app", dbname]
    return re.sub(r"(?m)^\\(un)?restrict .*", "", subprocess.check_output(argv, text=True, timeout=60))


class PostgresCluster:
    """A running primary and its standbys. `settings` are added to the fast defaults; stop() ends them all."""

    _templates: dict[tuple, Path] = {}

    def __init__(self, session: SessionDirectory, standbys: int = 0, locale: str = "C.UTF-8", **settings):
        self._session = session
        self._settings = SETTINGS | settings
        self.standbys: list[PostgresServer] = []
        self._template_visited = False
        self.primary = self._make_server(locale)
        self.primary.start()
        for _ in range(standbys):
            self._add_first_standby(locale)

    def _make_server(self, locale: str) -> PostgresServer:
        server = PostgresServer(self._session.make("pg", for_server=True))
        self.copy_template(self._session, server, locale)
        self._write_hba(server)
        server.set(**self._settings)
        return server

    @classmethod
    def copy_template(cls, session: SessionDirectory, server: PostgresServer, locale: str = "C.UTF-8") -> None:
        """A data directory as initdb leaves it, with USERS."""
        processes.run_as_server_user(["cp", "-a", cls._template(session, locale), server.data])
        server.set(**encryption.of_server(server.data))

    @classmethod
    def _template(cls, session: SessionDirectory, locale: str) -> Path:
        with _lock:
            key = (session.path, locale)
            if key not in cls._templates:
                path = session.make("template", for_server=True) / "data"
                processes.run_as_server_user(
                    [postgres_program("initdb"), "-D", path, "-U", "postgres", "--auth=trust", "--no-sync",
                     "--encoding=UTF8", f"--locale={locale}"]
                )  # fmt: skip
                cls._create_users(path)
                cls._make_small(path)
                cls._templates[key] = path
            return cls._templates[key]

    @staticmethod
    def _make_small(data: Path) -> None:
        """Each test copies the template, and each query of pg_file_settings parses its configuration."""
        conf = data / "postgresql.conf"
        conf.write_text("".join(line for line in conf.read_text().splitlines(keepends=True) if line[0].isalpha()))
        for segment in (data / "pg_wal").glob("0*"):
            subprocess.run(["fallocate", "--dig-holes", segment], check=True)

    @staticmethod
    def _write_hba(server: PostgresServer) -> None:
        lines = [f"host {database} all all {method}" for database, method in AUTH_DATABASES.items()]
        lines += ["local all all trust", "host all all all trust"]
        lines += ["local replication all trust", "host replication all all trust"]
        (server.data / "pg_hba.conf").write_text("\n".join(lines) + "\n")

    @staticmethod
    def _create_users(data: Path) -> None:
        """Before the first start: in single-user mode, where a line is a statement."""
        statements = [f"CREATE ROLE {user} LOGIN PASSWORD '{password}'" for user, password in USERS.items()]
        statements.append("GRANT pg_monitor TO health")
        # What PostgreSQL 13 does not have, and is easily taken for granted.
        statements.append("DELETE FROM pg_operator WHERE 'pg_lsn'::regtype IN (oprleft, oprright) AND "
                          "'numeric'::regtype IN (oprleft, oprright)")  # fmt: skip
        # Otherwise some later read marks the dead index entries, and a primary that should be idle writes WAL.
        statements.append("VACUUM (INDEX_CLEANUP true) pg_operator")
        processes.run_as_server_user([postgres_program("postgres"), "--single", "-D", data, "-c", "password_encryption=scram-sha-256",
                                      "postgres"],
                                     input="\n".join(statements) + "\n")  # fmt: skip

    @property
    def servers(self) -> list[PostgresServer]:
        return [self.primary, *self.standbys]

    def _add_first_standby(self, locale: str) -> None:
        """The primary's log begins where a fresh server's does: what a base backup would bring, at less cost."""
        standby = self._make_server(locale)
        with open(standby.data / "postgresql.auto.conf", "a") as conf:
            conf.write(f"primary_conninfo = {_quote(self._source())}\n")
        (standby.data / "standby.signal").touch()
        self._start_standby(standby)

    def add_standby(self) -> PostgresServer:
        """A streaming standby of the primary, from a base backup, started; returns once it receives."""
        standby = PostgresServer(self._session.make("pg", for_server=True))
        processes.run_as_server_user(
            [postgres_program("pg_basebackup"), "-d", self._source(), "-D", standby.data, "-R", "-X", "stream", "-c", "fast",
             "--no-sync"]
        )  # fmt: skip
        self._start_standby(standby)
        return standby

    def _source(self) -> str:
        """How the next standby reaches the primary. Its application_name is the one that pgbalancer expects of a cluster's
        servers in their order.
        """
        return f"host={HOST} port={self.primary.port} user=postgres application_name=server{len(self.servers)}"

    def _start_standby(self, standby: PostgresServer) -> None:
        standby.start()
        self.standbys.append(standby)
        streams = "SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'"
        await_condition(lambda: standby.query(streams), 30, "standby streams")

    def await_replay(self, deadline: float = 10) -> None:
        """Returns when every standby has replayed what the primary had written on entry."""
        position = self.primary.scalar("SELECT pg_current_wal_flush_lsn()")
        for standby in self.standbys:
            await_condition(
                lambda: standby.scalar("SELECT pg_last_wal_replay_lsn() >= %s::pg_lsn", [position]), deadline, "replay"
            )

    def stop(self) -> None:
        for server in reversed(self.servers):
            if server.running:
                server.stop(signal.SIGQUIT)
            shutil.rmtree(server.directory, ignore_errors=True)

    # Databases

    def make_auth_databases(self) -> None:
        there = {name for (name,) in self.primary.query("SELECT datname FROM pg_database")}
        for database in AUTH_DATABASES.keys() - there:
            self.primary.query(f"CREATE DATABASE {database} OWNER app")

    @contextlib.contextmanager
    def database(self, name: str, owner: str = "app"):
        """A database of its own for a test; dropped afterwards with whatever is connected to it."""
        if not self._template_visited:
            # It gets a pg_internal.init, which is copied as well: the first session of a new database need not make one.
            self.primary.connect(dbname="template1").close()
            self._template_visited = True
        # Its files copied, and not written to the log for every standby to do the same: the only way before PostgreSQL 15.
        strategy = "STRATEGY file_copy" if postgres_major() >= 15 else ""
        self.primary.query(f'CREATE DATABASE "{name}" OWNER {owner} {strategy}')
        try:
            yield name
        finally:
            self.primary.query(f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE)')
