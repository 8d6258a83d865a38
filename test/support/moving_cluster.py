"""A cluster whose servers change roles and are started and stopped by others, as in failover, switchover and recovery."""

import json
import os
import signal
import subprocess
from pathlib import Path

import psycopg

from . import processes
from .paths import ROOT, pgbalancer_binary
from .postgres import PostgresCluster, PostgresServer
from .rest_client import RestClient
from .waiting import PATIENCE, await_condition

ADMIN = {"cluster_admin_user": "postgres"}

# Told when the tests end, however they end: stops what runs in the data directories listed in a file. Servers that restart
# themselves are nobody's children.
_KEEPER = """
end() { kill $!; while read -r data; do kill -QUIT "$(head -n 1 "$data/postmaster.pid")"; done <"$0"; exit; }
trap end TERM
while :; do sleep 60 & wait $!; done
"""
# After a reload, PostgreSQL occasionally takes 15 s to restart a running WAL receiver.
RECEIVER_RESTART_SECONDS = 30


def pid_in(server: PostgresServer) -> int | None:
    """The postmaster's process, whoever started it; None if there is none."""
    try:
        pid = int((server.data / "postmaster.pid").read_text().split()[0])
    except (FileNotFoundError, IndexError, ValueError):
        return None
    return pid if processes.is_alive(pid) else None


def reap(server: PostgresServer) -> None:
    """A postmaster of ours that has ended stays a zombie until it is asked for."""
    if server._process is not None and server._process.poll() is not None:
        server._process = None


def send(server: PostgresServer, signum: int) -> None:
    os.kill(pid_in(server), signum)


def end(server: PostgresServer, signum: int = signal.SIGQUIT) -> None:
    """Ends a server, whoever started it; SIGKILL is a crash. Returns when its processes have gone."""
    pid = pid_in(server)
    if pid is not None:
        family = [pid, *processes.children(pid)]
        processes.send_signal(pid, signum)
        processes.send_signal(pid, signal.SIGCONT)

        def gone():
            reap(server)
            # A postmaster can miss a signal that arrives just before it sleeps, and then kills its stopped processes a minute late.
            if signum == signal.SIGQUIT and processes.is_alive(pid):
                processes.send_signal(pid, signum)
            return not any(processes.is_alive(process) for process in family)

        await_condition(gone, 30, f"the server on port {server.port} has ended")
    reap(server)


class MovingCluster(PostgresCluster):
    """`nodes` are the servers by pgbalancer's numbers, whatever they are at present. Its settings are what pg_rewind asks
    for.
    """

    def __init__(self, session, standbys: int = 2, **settings):
        super().__init__(session, standbys, **{"wal_log_hints": "on", "full_page_writes": "on"} | settings)
        self.nodes = self.servers
        listed = session.make("keeper") / "servers"
        listed.write_text("".join(f"{server.data}\n" for server in self.nodes))
        self._keeper = processes.spawn(
            ["sh", "-c", _KEEPER, listed], death_signal=signal.SIGTERM, stderr=subprocess.DEVNULL
        )

    def stop(self) -> None:
        for server in self.nodes:
            end(server)
        processes.stop(self._keeper)
        super().stop()

    def roles(self) -> list[str]:
        """What each server says of itself: primary, standby (receives), lost (a standby that does not) or down."""
        return [role_of(server) for server in self.nodes]

    def await_roles(self, *expected: str, deadline: float = 30) -> None:
        def reached():
            roles = self.roles()
            assert roles == list(expected), roles
            return True

        await_condition(reached, deadline, f"roles {expected}")

    def await_same_rows(self, table: str, deadline: float = 10) -> int:
        """Returns how many rows there are once every server that is up shows the same number."""

        def same():
            counts = {server.scalar(f"SELECT count(*) FROM {table}") for server in self.nodes if pid_in(server)}
            assert len(counts) == 1, counts
            return counts

        return next(iter(await_condition(same, deadline, "the servers have the same rows")))


def cascade(cluster: MovingCluster, node: int, source: int, port: int | None = None) -> None:
    """Makes a standby stream from another standby, or from a port that leads there."""
    standby, sender = cluster.nodes[node], cluster.nodes[source]
    conninfo = f"host={sender.host} port={port or sender.port} user=postgres application_name=server{node}"
    standby.query(f"ALTER SYSTEM SET primary_conninfo = '{conninfo}'")
    standby.query("SELECT pg_reload_conf()")
    streaming = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
    await_condition(lambda: sender.query(streaming), RECEIVER_RESTART_SECONDS, "the standby cascades")


def use_slots(cluster) -> None:
    """Each standby N receives by way of a slot `slotN`."""
    for number, standby in enumerate(cluster.standbys, 1):
        cluster.primary.query(f"SELECT pg_create_physical_replication_slot('slot{number}', true)")
        standby.query(f"ALTER SYSTEM SET primary_slot_name = 'slot{number}'")
        standby.query("SELECT pg_reload_conf()")
    in_use = {"slot1": True, "slot2": True}
    await_condition(lambda: slots(cluster.primary) == in_use, RECEIVER_RESTART_SECONDS, "the standbys use their slots")


def slots(server: PostgresServer) -> dict[str, bool]:
    """Its replication slots, and whether they are in use."""
    return dict(server.query("SELECT slot_name::text, active FROM pg_replication_slots"))


def move_configuration(server: PostgresServer) -> None:
    """Out of the data directory, where Debian's packages do not have it either. Restarts the server."""
    server.stop()
    outside = server.directory / "etc"
    outside.mkdir()
    for name in "postgresql.conf", "pg_hba.conf", "pg_ident.conf":
        (server.data / name).rename(outside / name)
    with open(outside / "postgresql.conf", "a") as conf:
        conf.write(f"data_directory = '{server.data}'\nhba_file = '{outside}/pg_hba.conf'\n")
    server.arguments = ["-c", f"config_file={outside}/postgresql.conf"]
    server.start()


def role_of(server: PostgresServer) -> str:
    if pid_in(server) is None:
        return "down"
    try:
        recovers, receives = server.query(
            "SELECT pg_is_in_recovery(), EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')",
            connect_timeout=round(2 * PATIENCE),
        )[0]
    except Exception:
        return "down"
    return ("standby" if receives else "lost") if recovers else "primary"


def worker_process(server: PostgresServer, title: str) -> int:
    """The process of that server with this in its title, such as "walreceiver"."""
    return next(pid for pid in processes.children(pid_in(server)) if title in processes.command_line(pid))


# What pgbalancer makes of it


def forecast(balancer) -> dict:
    """What it expects of a loss of the primary."""
    return RestClient(balancer.rest_port).get("/api/v1/failover/forecast").json


def await_successor(balancer, node: int) -> int:
    """Until the forecast names that one. Health may need a moment to see what a test has just done."""

    def named():
        told = forecast(balancer)
        assert told["successor"] == node, told
        return told

    return await_condition(named, 20, "the forecast")["successor"]


def await_obstacle(balancer, words: str) -> str:
    """Until the forecast says that nobody would take the primary's place, for that reason."""

    def named():
        told = forecast(balancer)
        assert not told["ready"] and told["successor"] is None and words in told["obstacle"], told
        return told

    return await_condition(named, 20, "the forecast")["obstacle"]


def await_divergence(balancer, node: int) -> None:
    """Until pgbalancer has seen that node and the primary as primaries at the same time, and remembers it."""
    state = balancer.directory / "pgbalancer.state"
    await_condition(lambda: state.exists() and json.loads(state.read_text())["nodes"][node]["diverged"])


def states(balancer) -> list[str]:
    """Status and role of every node, as its status file says; unlike SHOW that takes no server."""
    lines = balancer.status_text().splitlines()
    return [line.split(" ", 3)[3].split(":")[0] for line in lines if line.startswith("node ")]


def primary_of(balancer) -> int | None:
    """The place of the node that takes writes."""
    now = states(balancer)
    return now.index("up, primary") if now.count("up, primary") == 1 else None


def status_of(balancer, node: int) -> str:
    return states(balancer)[node].split(",")[0]


def writes(balancer) -> bool:
    """Whether a new client can change something, in the table `written`."""
    try:
        balancer.query("INSERT INTO written VALUES (1)", dbname="postgres")
        return True
    except psycopg.Error:
        return False


def await_writes(balancer, deadline: float = 40) -> None:
    await_condition(lambda: writes(balancer), deadline, "a client can write")


def await_saved_position(balancer, primary, standby: int) -> None:
    """Waits until pgbalancer has saved that the standby has all WAL that the primary has now."""
    written = primary.scalar("SELECT pg_current_wal_flush_lsn() - '0/0'")
    state = balancer.directory / "pgbalancer.state"
    await_condition(lambda: json.loads(state.read_text())["nodes"][standby].get("stored_lsn", 0) >= written, 30, "the position is saved")


def outcomes(balancer, kind: str) -> list[str]:
    """How its operations of that kind (failover, switchover, recovery) ended, by its log: "succeeded after ..."."""
    ends = (f": {kind} succeeded after ", f": {kind} failed after ")
    return [line.split(f": {kind} ", 1)[1] for line in balancer.log_text().splitlines() if any(e in line for e in ends)]


def await_outcome(balancer, kind: str, number: int = 1, deadline: float = 60) -> str:
    """The outcome of the operation with this number among its kind."""
    return await_condition(lambda: outcomes(balancer, kind)[number - 1 : number], deadline, f"a {kind} has ended")[0]


def held_ms(outcome: str) -> int:
    return int(outcome.split("sessions held for ")[1].split()[0])


def sample(name: str) -> Path:
    """A sample that version 5.0.0 shipped, unchanged. Users have copies of these, or name the installed files."""
    return ROOT / "conf" / f"{name}.sample"


def sample_line(name: str) -> str:
    """The value of the parameter `name` that runs its sample."""
    arguments = {"recovery_command": "%h %D %H %r %A", "demote_command": "%a %h %D", "restart_command": "%h %D"}
    return f"{sample(name)} {arguments[name]}"


def server_command() -> Path:
    return pgbalancer_binary().with_name("pgbalancer-server")


def installed(name: str) -> str:
    """The value of the parameter `name` that runs the installed command, or the sample for a version that has none."""
    action = {"recovery_command": "recover", "demote_command": "%a", "restart_command": "restart"}[name]
    return f"{server_command()} {action}" if server_command().exists() else sample_line(name)


def data_directories(cluster) -> dict:
    """The settings that tell pgbalancer where they are."""
    return {f"backend_data_directory{number}": server.data for number, server in enumerate(cluster.nodes)}


def recovery(cluster) -> dict:
    """The settings for a recovery by the installed command."""
    return {"recovery_command": installed("recovery_command")} | data_directories(cluster)


def restarting(cluster) -> dict:
    """The settings for a restart by the installed command."""
    return {"restart_command": installed("restart_command")} | data_directories(cluster)


def demotion(cluster, directory: Path, before_stop: str) -> dict:
    """The settings for a switchover by the installed command, and something that happens when it is to stop the primary."""
    script = directory / "demote"
    script.write_text(f'#!/bin/sh\n[ "$1" != stop ] || {{ {before_stop}; }}\nshift\nexec "$@"\n')
    script.chmod(0o755)
    return {"demote_command": f"{script} %a {installed('demote_command')}"} | data_directories(cluster)
