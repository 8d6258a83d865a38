"""Renders the Helm chart, and runs its pods as processes. scripts/install-chart-tools installs the programs."""

import json
import os
import shlex
import shutil
import signal
import ssl
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import psycopg
import pytest
import yaml

from . import crashes, processes
from .examples import code_blocks
from .paths import BUILD, ROOT, pgbalancer_binary
from .ports import free_port
from .postgres import HOST, USERS, PostgresServer
from .rest_client import RestClient

CHART = ROOT / "conf/container/chart"
MONITORING = "--api-versions=monitoring.coreos.com/v1"


def tool(name: str) -> str:
    found = shutil.which(name, path=f"{BUILD}/chart-tools/bin:{os.environ['PATH']}")
    return found or pytest.skip(f"{name} is missing: run scripts/install-chart-tools")


def helm(*arguments: str, **values: Any) -> subprocess.CompletedProcess:
    text = json.dumps({"servers": [{"host": "db"}]} | values)
    argv = [tool("helm"), *arguments, str(CHART), "--values=-", "--kube-version=1.30.0"]
    return subprocess.run(argv, input=text, capture_output=True, text=True, env=os.environ | {"KUBECONFIG": os.devnull})


def render(*options: str, **values: Any) -> dict[str, dict]:
    """The objects by "Kind/name"."""
    done = helm("template", "shop", *options, **values)
    assert done.returncode == 0, done.stderr
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(done.stdout) if one}


def container_of(objects: dict) -> dict:
    return objects["Deployment/shop"]["spec"]["template"]["spec"]["containers"][0]


def variables_of(objects: dict) -> dict[str, str]:
    return {one["name"]: one["value"].replace("$$", "$") for one in container_of(objects)["env"]}


def guide() -> tuple[list[str], dict[str, str]]:
    """The manual's options for Helm, without the servers, and its Secret."""
    (block,) = code_blocks((ROOT / "doc/KUBERNETES.md").read_text())["Installing the chart"]
    words = shlex.split(block.replace("\\\n", "").replace("APP_PASSWORD", USERS["app"]))
    secret = dict(word.split("=", 2)[1:] for word in words if word.startswith("--from-literal="))
    return words[words.index("--set"):words.index("--set-json")], secret


def prepare_server(server: PostgresServer) -> None:
    """Creates the manual's role, and asks everyone for a password, except the test's own superuser."""
    server.query("CREATE ROLE pgbalancer LOGIN PASSWORD 'PASSWORD' IN ROLE pg_monitor")
    (server.data / "pg_hba.conf").write_text("host all,replication postgres all trust\nhost all all all scram-sha-256\n")
    server.reload()


def unverified_tls() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class Pod:
    """The rendered container as a process. Only its addresses, ports and directories differ from those in a cluster."""

    host = HOST
    encrypted = False

    def __init__(self, objects: dict, directory: Path, **secret: str):
        self.directory, self.secret = directory, {"password": "postgres-secret\n"}
        self.container = container_of(objects)
        self.port, self.rest_port = free_port(), free_port()
        mounts = {mount["name"]: mount["mountPath"] for mount in self.container["volumeMounts"]}
        self.mount(**secret)
        (directory / "empty.conf").touch()
        (directory / "pgbalancer").write_text(f'#!/bin/sh\nexec {pgbalancer_binary()} -f {directory}/empty.conf "$@"\n')
        (directory / "pgbalancer").chmod(0o755)
        local = {"LISTEN_ADDRESSES": HOST, "PORT": self.port, "REST_API_HOSTNAME": HOST, "REST_API_PORT": self.rest_port}
        local |= {"WORK_DIR": directory, "PID_FILE_NAME": directory / "pid", "UNIX_SOCKET_DIRECTORIES": directory}
        self.environment = {name: value.replace(mounts["login"], str(directory)) for name, value in variables_of(objects).items()}
        self.environment |= {f"PGBALANCER_CONF_{name}": str(value) for name, value in local.items()}
        self.environment |= {name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}
        self.environment["PATH"] = f"{directory}:{os.defpath}"
        with open(directory / "log", "w") as log:
            argv = [directory / "pgbalancer", "--foreground"]
            self.process = processes.spawn(argv, env=self.environment, death_signal=signal.SIGQUIT, stderr=log)
        crashes.watch(directory, self.process)

    def mount(self, **changes: str) -> None:
        """Replaces the Secret's files as the kubelet does: all at once, by a link to a new directory."""
        self.secret |= changes
        version = Path(tempfile.mkdtemp(dir=self.directory))
        for name, text in self.secret.items():
            (version / name).write_text(text)
            (version / name).chmod(0o440 if os.geteuid() == 0 else 0o400)
            if not (self.directory / name).is_symlink():
                (self.directory / name).symlink_to(f"..data/{name}")
        (self.directory / "..new").symlink_to(version)
        (self.directory / "..new").rename(self.directory / "..data")

    def log_text(self) -> str:
        return (self.directory / "log").read_text()

    def stop(self) -> None:
        processes.stop(self.process, signal.SIGINT)
        print(self.log_text()[-4000:])  # shown if the test has failed

    def connect(self, **changes: Any) -> psycopg.Connection:
        login = {"user": "app", "password": USERS["app"], "dbname": "postgres", "connect_timeout": 60} | changes
        return psycopg.connect(host=HOST, port=self.port, autocommit=True, **login)

    def passes(self, probe: str) -> bool:
        request = self.container[probe]["httpGet"]
        api = RestClient(self.rest_port, tls=unverified_tls() if request.get("scheme") == "HTTPS" else None)
        try:
            return api.get(request["path"], timeout=self.container[probe]["timeoutSeconds"]).status == 200
        except (OSError, AssertionError):
            return False
