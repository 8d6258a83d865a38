"""The server service without systemd, and Debian clusters in a directory of the test's own."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from . import processes
from .paths import pgbalancer_binary, postgres_major
from .postgres import PostgresServer
from .waiting import await_condition


def make_debian_cluster(root: Path, name: str, server: PostgresServer) -> Path:
    """Stops the server, and moves its configuration to where pg_createcluster puts it. Returns that directory."""
    cluster = root / str(postgres_major()) / name
    server.stop()
    server.set(data_directory=server.data, port=server.port, unix_socket_directories=server.directory,
               external_pid_file=server.directory / "pid")  # fmt: skip
    files = [server.data / file for file in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf")]
    move = 'cluster=$0 log=$1; shift; mkdir -p "$cluster"; mv -t "$cluster" "$@"; touch "$log"; ln -s "$log" "$cluster/log"'
    processes.run_as_server_user(["sh", "-ec", move, cluster, server.directory / "debian.log", *files])
    return cluster


@contextlib.contextmanager
def server_service(socket: Path, root: Path, account: str = "nobody") -> Iterator[dict[str, str]]:
    """Runs the service for the clusters in `root`. Yields the variables with which pgbalancer-server uses it."""
    listen = ["systemd-socket-activate", "--accept", "--inetd", "--seqpacket", f"--listen={socket}"]
    passed = [f"--setenv=PG_CLUSTER_CONF_ROOT={root}"]
    listener = processes.spawn([*listen, *passed, pgbalancer_binary(), "server-service", account], stderr=subprocess.DEVNULL)
    try:
        await_condition(lambda: f" {socket}\n" in Path("/proc/net/unix").read_text() and socket.exists(), what="the service listens")
        os.chmod(socket, 0o666)
        yield {"PGBALANCER_SERVER_SOCKET": str(socket), "PGBALANCER_NODE_MEMBER": "local"}
    finally:
        processes.stop(listener, signal.SIGTERM)
