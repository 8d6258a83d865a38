"""A real Patroni cluster on the loopback interface: its members, each with a PostgreSQL server, and what they keep their state in.

    with PatroniCluster(session_directory) as patroni:        # db1 leads, db2 follows
        patroni.leader.query("SELECT 1")                      # a member is a PostgresServer: directly
        patroni.leader.rest.get("/patroni").json              # and has Patroni's REST API
        patroni.add("db3")
        patroni.switchover("db2")
        patroni.leader.kill()                                 # Patroni and PostgreSQL; stop() for an orderly end

Patroni's state is in one process of its own (Patroni's raft controller), which stop_store() takes away from them.
"""

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from . import processes
from .moving_cluster import end, pid_in
from .paths import postgres_bindir
from .ports import free_port
from .postgres import HOST, SETTINGS, PostgresCluster, PostgresServer
from .rest_client import RestClient
from .tempdirs import SessionDirectory
from .waiting import await_condition

SCOPE = "shop"

# What Patroni keeps for all members. A member that was killed is missed after `ttl` seconds.
_DYNAMIC = {
    "ttl": 10,
    "loop_wait": 1,
    "retry_timeout": 3,
    # A leader whose PostgreSQL has crashed hands over at once, and does not try to start it first.
    "primary_start_timeout": 0,
    "master_start_timeout": 0,
    "postgresql": {
        "use_pg_rewind": True,
        "use_slots": True,
        # The first two are for pg_rewind. Patroni's own number of locks is below PostgreSQL 19's, and would need a restart.
        "parameters": SETTINGS | {"full_page_writes": "on", "wal_log_hints": "on", "max_locks_per_transaction": "128"},
    },
}


def _merge(settings: dict, changes: dict) -> dict:
    """`changes` in the depth of `settings`."""
    merged = dict(settings)
    for key, value in changes.items():
        both = isinstance(value, dict) and isinstance(merged.get(key), dict)
        merged[key] = _merge(merged[key], value) if both else value
    return merged


class Member(PostgresServer):
    """One Patroni and the PostgreSQL server that it runs, at `port`; its REST API is at `rest_port`, and `rest` a client of it."""

    def __init__(self, directory: Path, name: str, settings: dict):
        super().__init__(directory)
        self.name = name
        self.rest_port = free_port()
        self.rest = RestClient(self.rest_port)
        self.settings = _merge(self._defaults(), settings)

    def _defaults(self) -> dict:
        login = {"username": "postgres"}
        return {
            "scope": SCOPE,
            "name": self.name,
            "restapi": {"listen": f"{HOST}:{self.rest_port}", "connect_address": f"{HOST}:{self.rest_port}"},
            "postgresql": {
                "listen": f"{HOST}:{self.port}",
                "connect_address": f"{HOST}:{self.port}",
                "data_dir": str(self.data),
                "bin_dir": str(postgres_bindir()),
                "pgpass": str(self.directory / "pgpass"),
                "authentication": {"superuser": login, "replication": login, "rewind": login},
                "pg_hba": ["local all all trust", "host all all all trust", "host replication all all trust"],
                "parameters": {"unix_socket_directories": str(self.directory)},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
            },
        }

    @property
    def api_url(self) -> str:
        return f"http://{HOST}:{self.rest_port}"

    # Life: Patroni's, which starts and stops its server

    def launch(self) -> None:
        """Starts Patroni without waiting for anything."""
        assert self._process is None
        configuration = self.directory / "patroni.json"  # which is YAML, too
        configuration.write_text(json.dumps(self.settings))
        self._process = _spawn("patroni", configuration, self._log_path)

    def start(self) -> None:
        self.launch()
        self.await_role("primary", "replica")

    def stop(self, signum: int = signal.SIGTERM) -> None:
        """In good order: Patroni stops its server, gives up the lead if it has it, and leaves the list of members after `ttl`."""
        super().stop(signum)

    def kill(self) -> None:
        """As when its machine is lost: nobody else is told."""
        self._close_kept()
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.wait()
        end(self)

    def kill_postgres(self) -> None:
        """A crash of the server alone; Patroni lives."""
        self._close_kept()
        end(self, signal.SIGKILL)

    @property
    def pid(self) -> int:
        """The postmaster's."""
        pid = pid_in(self)
        assert pid is not None, f"{self.name} has no server"
        return pid

    # What Patroni says of it

    def status(self) -> dict:
        """GET /patroni; empty while nobody answers."""
        try:
            return self.rest.get("/patroni").json
        except (OSError, ValueError):
            return {}

    def await_role(self, *roles: str, deadline: float = 90) -> None:
        """Until it runs in one of these roles: primary or replica."""

        def reached() -> bool:
            if self._process is not None and self._process.poll() is not None:
                raise RuntimeError(f"Patroni ended with {self._process.returncode}:\n{self.log_text()}")
            status = self.status()
            role = "primary" if status.get("role") == "master" else status.get("role")
            assert status.get("state") == "running" and role in roles, status
            return True

        await_condition(reached, deadline, f"{self.name} is {' or '.join(roles)}")


def _spawn(program: str, configuration: Path, log_path: Path) -> subprocess.Popen:
    with open(log_path, "ab") as log:
        # Patroni stops its server when it is told to end.
        return processes.spawn(
            [sys.executable, shutil.which(program), configuration],
            as_server_user=True, death_signal=signal.SIGTERM, cwd=configuration.parent, stdout=log, stderr=log,
        )  # fmt: skip


class PatroniCluster:
    """Members by name, started; the first of `names` leads. `dynamic` goes into what Patroni keeps for all of them, `settings` into
    each member's own configuration.
    """

    def __init__(self, session: SessionDirectory, names: Sequence[str] = ("db1", "db2"), dynamic: dict | None = None, **settings: object):
        self._session = session
        self._settings = settings
        self._store: subprocess.Popen | None = None
        self._store_directory = session.make("raft", for_server=True)
        self._store_address = f"{HOST}:{free_port()}"
        self.members: dict[str, Member] = {}
        try:
            self.start_store()
            first, *others = [self._make(name, {}) for name in names]
            self._fill(first, _merge(_DYNAMIC, dynamic or {}))
            # All at once: those without data wait for a leader to copy.
            for member in self.members.values():
                member.launch()
            first.await_role("primary")
            for member in others:
                member.await_role("replica")
        except BaseException:
            self.stop()
            raise

    def __enter__(self) -> "PatroniCluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    # What they keep their state in

    def start_store(self) -> None:
        configuration = self._store_directory / "raft.json"
        raft = {"self_addr": self._store_address, "data_dir": str(self._store_directory)}
        configuration.write_text(json.dumps({"raft": raft}))
        self._store = _spawn("patroni_raft_controller", configuration, self._store_directory / "log")

    def stop_store(self) -> None:
        store, self._store = self._store, None
        if store is not None:
            processes.stop(store, signal.SIGKILL)

    # Members

    def _make(self, name: str, settings: dict) -> Member:
        directory = self._session.make("patroni", for_server=True)
        raft = {"data_dir": str(directory), "partner_addrs": [self._store_address]}
        member = Member(directory, name, _merge({"raft": raft} | self._settings, settings))
        self.members[name] = member
        return member

    def _fill(self, member: Member, dynamic: dict) -> None:
        """With a copy of the tests' template, which costs less than Patroni's own bootstrap and has their users."""
        PostgresCluster.copy_template(self._session, member)
        kept = member.data / "patroni.dynamic.json"  # what Patroni begins with when its store is empty
        kept.write_text(json.dumps(dynamic))
        processes.give_to_server_user(kept)

    def add(self, name: str, **settings: object) -> Member:
        """A new replica, once it runs; `settings` such as tags={"nofailover": True}."""
        member = self._make(name, settings)
        member.start()
        return member

    def remove(self, name: str) -> None:
        """Stops it for good. The others list it for another `ttl` seconds at most."""
        member = self.members.pop(name)
        member.stop()
        shutil.rmtree(member.directory, ignore_errors=True)

    def switchover(self, candidate: str, deadline: float = 30) -> None:
        """By Patroni; returns when the candidate leads. Patroni may give up a switchover (503), so it is asked again."""

        def accepted() -> bool:
            leader = self.leader
            if leader.name == candidate:
                return True
            answer = leader.rest.post("/switchover", {"leader": leader.name, "candidate": candidate})
            assert answer.status in (200, 202, 503), answer.text
            return answer.status != 503

        await_condition(accepted, deadline, "Patroni has switched over")
        self.members[candidate].await_role("primary", deadline=deadline)

    @property
    def leader(self) -> Member:
        """The one that says so itself; waits for one."""

        def leading() -> list[Member]:
            return [m for m in self.members.values() if m.status().get("role") in ("master", "primary")]

        return await_condition(leading, 40, "somebody leads")[0]

    def api_urls(self) -> str:
        """Of all members, as backend_discovery has them."""
        return ",".join(member.api_url for member in self.members.values())

    def stop(self) -> None:
        for member in self.members.values():
            member.kill()
            shutil.rmtree(member.directory, ignore_errors=True)
        self.stop_store()
