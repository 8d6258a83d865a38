"""An ordinary site: servers, a pgbalancer that `init` has set up, an application, and an administrator who follows the manual."""

import contextlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import textwrap
import threading
import time
from collections.abc import Iterator
from typing import Any, cast

import psycopg

from . import encryption, processes
from .credentials import make_certificate
from .installation import Installation
from .moving_cluster import MovingCluster, end
from .paths import ROOT, postgres_bindir, postgres_program
from .postgres import HOST, USERS, PostgresServer
from .tempdirs import SessionDirectory
from .waiting import PATIENCE
from .writers import SCHEMA, Failure, Reader, Readers, Writer, Writers

DEADLINE = 90
NAMES = ("db1", "db2", "db3")
REPLICATION_PASSWORD = "copy"


class Servers(MovingCluster):
    """They accept only TCP. Every role except `postgres` needs a password. The standbys have names, and a role for replication."""

    def __init__(self, session: SessionDirectory, synchronous: bool, wal_keep_size: str, count: int = 3):
        names = f"ANY 1 ({', '.join(NAMES)})" if synchronous else ""
        super().__init__(session, count - 1, wal_keep_size=wal_keep_size, synchronous_standby_names=names, unix_socket_directories="")

    @staticmethod
    def _write_hba(server: PostgresServer) -> None:
        rules = ["host all postgres all trust", "host all all all scram-sha-256", "host replication replicator all scram-sha-256"]
        (server.data / "pg_hba.conf").write_text("\n".join(rules) + "\n")

    def _add_first_standby(self, locale: str) -> None:
        if not self.standbys:
            self.primary.query(f"SET synchronous_commit = local; CREATE USER replicator REPLICATION PASSWORD '{REPLICATION_PASSWORD}'")
        super()._add_first_standby(locale)

    def _source(self) -> str:
        login = f"user=replicator password={REPLICATION_PASSWORD} application_name={NAMES[len(self.servers)]}"
        return f"host={HOST} port={self.primary.port} {login}"

    def prepare_new_version(self, server: PostgresServer) -> None:
        """Gives a stopped server an empty data directory at another path."""
        server.data = server.directory / "upgraded"
        processes.run_as_server_user(["mkdir", "-m", "700", server.data])
        with open(cast(list[str], self._keeper.args)[-1], "a") as listed:
            listed.write(f"{server.data}\n")

    def upgrade(self, server: PostgresServer) -> None:
        """Does what pg_upgradecluster does, from the installed version to itself."""
        shut_down(server)
        old = server.data
        self.prepare_new_version(server)
        processes.run_as_server_user(
            [postgres_program("initdb"), "-D", server.data, "-U", "postgres", "--no-sync", "--encoding=UTF8", "--locale=C.UTF-8"]
        )
        shutil.copyfile(server.data / "pg_hba.conf", old / "pg_hba.conf")  # pg_upgrade uses a Unix-domain socket
        processes.run_as_server_user(
            [postgres_program("pg_upgrade"), "--link", "-U", "postgres", "-b", postgres_bindir(), "-d", old, "-D", server.data],
            cwd=server.directory,
        )
        for name in "postgresql.conf", "postgresql.auto.conf":
            shutil.copyfile(old / name, server.data / name)
        server.set(**encryption.of_server(server.data))
        self._write_hba(server)
        server.start()


def shut_down(server: PostgresServer) -> None:
    """A fast shutdown, as apt and systemd request it."""
    end(server, signal.SIGINT)


class _Writer(Writer):
    """Begins no transaction while another thread holds `turn`."""

    def __init__(self, *arguments: Any):
        super().__init__(*arguments)
        self.turn = threading.Lock()

    def act(self, connection: psycopg.Connection) -> None:
        with self.turn:
            super().act(connection)


class _Visitor(Reader):
    """Logs in anew for each read, except while another thread holds `turn`."""

    def __init__(self, *arguments: Any):
        super().__init__(*arguments)
        self.turn = threading.Lock()

    def act(self, connection: psycopg.Connection) -> None:
        with contextlib.ExitStack() as stack:
            if self.turn.acquire(blocking=False):
                stack.callback(self.turn.release)
                connection = stack.enter_context(self._connect())
            super().act(connection)


class _Writers(Writers):
    kind = _Writer
    clients: list[Any]


class _Visitors(Readers):
    kind: Any = _Visitor
    clients: list[Any]


@contextlib.contextmanager
def held_back(group: _Writers | _Visitors) -> Iterator[None]:
    """No write or login of these clients is under way during the block."""
    with contextlib.ExitStack() as stack:
        for client in group.clients:
            stack.enter_context(client.turn)
        yield


class Application:
    """Writers, readers and new logins; none is pinned. Every second connection of each kind uses TLS."""

    def __init__(self, port: int):
        self.password = USERS["app"]
        self._port = port
        self._sslmodes = {kind: itertools.cycle(["require", "disable"]) for kind in ("writer", "reader", "visitor")}
        self.writers = _Writers(self, "shop", 4, pause=0.2, application_name="writer")
        self.readers = Readers(self, "shop", 2, pause=0.1, application_name="reader")
        self.visitors = _Visitors(self, "shop", 1, pause=0.5, application_name="visitor")
        self.groups = (self.writers, self.readers, self.visitors)

    def connect(self, application_name: str, **parameters: Any) -> psycopg.Connection:
        sslmode = next(self._sslmodes[application_name])
        login = {"user": "app", "password": self.password, "sslmode": sslmode, "application_name": application_name}
        return psycopg.connect(host=HOST, port=self._port, autocommit=True, **login, **parameters)

    def await_work(self) -> None:
        """Returns when every client has begun and finished a transaction."""
        for group in self.groups:
            group.await_done(2, DEADLINE)
            for client in group.clients:
                if client.crash:
                    raise client.crash

    def failures(self, since: float) -> list[Failure]:
        return [failure for group in self.groups for failure in group.failures if failure.at >= since]

    def longest_wait(self, since: float) -> float:
        waits = [at - began for group in self.groups for client in group.clients for began, at in client.done if at >= since]
        return max(waits + [failure.at - failure.began for failure in self.failures(since)])

    def lost_commits(self, server: PostgresServer) -> set[tuple[int, int]]:
        acknowledged = {(writer.number, number) for writer in self.writers.clients for number in writer.committed.copy()}
        return acknowledged.difference(server.query("SELECT writer, number FROM ledger", dbname="shop"))


def procedures() -> dict[str, list[str]]:
    """The commands under each heading of MAINTENANCE.md that has some. An indented line continues a command.

    Leaves out the procedures for a site of CLUSTER.md, which test/system/machines runs.
    """
    found = {}
    for section in (ROOT / "doc" / "MAINTENANCE.md").read_text().split("\n## ")[1:]:
        heading, blocks = section.splitlines()[0], re.findall(r"```sh\n(.*?) *```", section, re.S)
        if blocks and not heading.endswith("of a site"):
            found[heading] = re.split(r"\n+(?=\S)", "".join(map(textwrap.dedent, blocks)).strip())
    return found


class Site:
    """`commands` lists what the administrator has asked of pgbalancer. `cleanup` stops the servers.

    With `managed`, pgbalancer sets synchronous_standby_names. Otherwise a `synchronous` site has a fixed list.
    """

    def __init__(
        self,
        session: SessionDirectory,
        installation: Installation,
        synchronous: bool,
        cleanup: contextlib.ExitStack,
        managed: bool = False,
        count: int = 3,
    ):
        self.managed = managed
        self.count = count
        self.installation = installation
        self.synchronous = synchronous
        self.work_dir = installation.directory / "state"
        self.commands: list[str] = []
        self.application = Application(installation.port)
        self._session = session
        self._cleanup = cleanup
        self.servers = self.make_servers(wal_keep_size="0")
        self.primary.query("CREATE DATABASE shop OWNER app")
        # The sequence shows whether a move copies sequences.
        self.primary.query(f"SET ROLE app; {SCHEMA} ALTER TABLE ledger ADD id bigserial UNIQUE", dbname="shop")
        self.work_dir.mkdir()
        certificate, key = make_certificate(installation.directory, "server")
        for path in self.work_dir, certificate, key:
            processes.give_to_server_user(path)
        self.configure(work_dir=self.work_dir, pid_file_name=self.work_dir / "pid", ssl="on", ssl_cert=certificate, ssl_key=key)

    def make_servers(self, wal_keep_size: str) -> Servers:
        servers = Servers(self._session, self.synchronous and not self.managed, wal_keep_size, self.count)
        self._cleanup.callback(servers.stop)
        return servers

    @property
    def primary(self) -> PostgresServer:
        return self.servers.nodes[self.servers.roles().index("primary")]

    @property
    def standbys(self) -> list[PostgresServer]:
        primary = self.primary
        return [server for server in self.servers.nodes if server is not primary]

    def configure(self, **settings: object) -> None:
        """Edits pgbalancer.conf."""
        text = self.installation.conf.read_text()
        for name, value in settings.items():
            text = re.sub(rf"(?m)^{name} *=.*\n", "", text) + f"{name} = '{value}'\n"
        self.installation.conf.write_text(text)

    def init(self) -> str:
        """Runs `pgbalancer init`, and returns its report."""
        self.commands.append("pgbalancer init")
        uri = "postgresql://postgres@" + ",".join(f"{HOST}:{server.port}" for server in self.servers.nodes)
        done = self.installation.init(*["--synchronous"] * self.managed, uri)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def shell(self, command: str) -> str:
        """Runs a command on pgbalancer's machine, and returns its output. The command must succeed."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
        environment["PATH"] = f"{self.installation.program.parent}:{postgres_bindir()}:{environment['PATH']}"
        argv = ["bash", "-o", "pipefail", "-c", command.replace("bctl ", f"bctl -f {self.installation.conf} ")]
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=environment, timeout=DEADLINE * PATIENCE)
        assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def request(self, command: str) -> None:
        """Runs a bctl command that counts as the administrator's."""
        self.commands.append(command)
        print(self.shell(command))

    def reboot_standby(self, standby: PostgresServer) -> None:
        """Meanwhile the application works, and the primary removes the WAL that nothing keeps."""
        shut_down(standby)
        for _ in range(2):
            self.application.writers.await_done(2, DEADLINE)
            self.primary.query("SELECT pg_switch_wal()")
            self.primary.query("CHECKPOINT")
        standby.start()

    def follow(self, heading: str, new_servers: Servers | None = None) -> None:
        """Runs a procedure of the page. Its db1 and node 0 stand for the server that is the primary at the start."""
        hosts = dict(zip(NAMES, [self.primary, *self.standbys]))
        numbers = [str(self.servers.nodes.index(server)) for server in hosts.values()]
        if new_servers:
            hosts["new1"] = new_servers.primary
        for command in procedures()[heading]:
            if self.count == 2 and re.search(r"ssh db3|^bctl nodes \w+ 2$", command):
                continue
            print(time.strftime("%T", time.gmtime()), command)
            if command.startswith("ssh "):
                _, host, remote = command.split(" ", 2)
                self._imitate(hosts[host], remote)
            elif command.startswith("editor "):
                self.servers = new_servers or self.servers
                self.configure(replication_user="replicator", replication_password=REPLICATION_PASSWORD)
                for number, server in enumerate(self.servers.nodes):
                    self.configure(**{f"backend_port{number}": server.port, f"backend_data_directory{number}": server.data})
            elif command.startswith("bctl "):
                self.request(re.sub(r"(?<= )[012]\b", lambda node: numbers[int(node[0])], command))
            else:
                command = re.sub(r"-h (\w+)", lambda host: f"-h {HOST} -p {hosts[host[1]].port}", command)
                self.shell(re.sub(r"host=(\w+)", lambda host: f"host={HOST} port={hosts[host[1]].port}", command))

    def _imitate(self, server: PostgresServer, command: str) -> None:
        """Does to a server what the command does on a Debian machine."""
        match command.strip("'").split():
            case ["apt-get", "install", *_]:
                shut_down(server)
                self.application.writers.await_done(2, DEADLINE)
                server.start()
            case ["reboot"]:
                self.reboot_standby(server)
            case ["pg_ctlcluster", _, _, "stop"]:
                shut_down(server)
                self.servers.prepare_new_version(server)
            case ["pg_upgradecluster", *_]:
                self.servers.upgrade(server)
            case ["pg_dropcluster", _, _, "&&", "runuser", "-u", "postgres", "--", "mkdir", *_]:
                shutil.rmtree(server.directory / "data")
            case ["tar", *_]:
                pass  # Here the configuration is in the data directory, so the recovery copies it.
            case _:
                raise AssertionError(f"the page has a command that the test does not know: {command}")
