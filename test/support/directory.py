"""A directory of a test's own: OpenLDAP's slapd on loopback ports; and servers in its place that say nothing."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

from . import processes
from .ports import free_port
from .postgres import HOST
from .tempdirs import SessionDirectory
from .waiting import PATIENCE, await_condition

ROOT_DN = "dc=example,dc=net"
ADMIN = f"cn=admin,{ROOT_DN}"
ADMIN_PASSWORD = "admin's own, #1"

_SCHEMAS = Path("/etc/ldap/schema")
_CONFIGURATION = """
include {schemas}/core.schema
include {schemas}/cosine.schema
include {schemas}/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
pidfile {directory}/slapd.pid
{tls}
database mdb
suffix "{root}"
rootdn "{admin}"
rootpw "{password}"
directory {directory}/data
access to attrs=userPassword by anonymous auth
access to * by * read
"""


def person(name: str, password: str, unit: str = "people", **attributes: str) -> str:
    lines = [f"dn: uid={name},ou={unit},{ROOT_DN}", "objectClass: inetOrgPerson", f"uid: {name}", f"cn: {name}", f"sn: {name}"]
    return "\n".join([*lines, f"userPassword: {password}", *(f"{key}: {value}" for key, value in attributes.items())])


def unit(name: str) -> str:
    return f"dn: ou={name},{ROOT_DN}\nobjectClass: organizationalUnit\nou: {name}"


class Directory:
    """`entries` are LDIF records below ROOT_DN. With a certificate and its key it speaks TLS, too."""

    def __init__(self, session: SessionDirectory, entries: list[str], certificate: tuple[Path, Path] | None = None):
        self.port, self.tls_port = free_port(), free_port()
        self._directory = session.make("slapd")
        (self._directory / "data").mkdir()
        self._program = shutil.which("slapd", path=os.environ["PATH"] + ":/usr/sbin")
        assert self._program, "slapd is missing: make deps"
        tls = ""
        if certificate:
            copies = [shutil.copy(path, self._directory) for path in certificate]
            tls = f"TLSCertificateFile {copies[0]}\nTLSCertificateKeyFile {copies[1]}"
        (self._directory / "slapd.conf").write_text(
            _CONFIGURATION.format(
                schemas=_SCHEMAS, directory=self._directory, tls=tls, root=ROOT_DN, admin=ADMIN, password=ADMIN_PASSWORD
            )
        )
        top = f"dn: {ROOT_DN}\nobjectClass: dcObject\nobjectClass: organization\ndc: example\no: example"
        (self._directory / "entries.ldif").write_text("\n\n".join([top, *entries]) + "\n")
        for path in [self._directory, *self._directory.rglob("*")]:
            processes.give_to_server_user(path)
        self._conf = ["-f", self._directory / "slapd.conf"]
        processes.run_as_server_user([self._program, "-Tadd", *self._conf, "-l", self._directory / "entries.ldif"])
        self._process: subprocess.Popen | None = None
        self.start()

    def start(self) -> None:
        uris = f"ldap://{HOST}:{self.port} ldaps://{HOST}:{self.tls_port}"
        # It makes room for as many connections as it may have.
        command = ["sh", "-c", 'ulimit -n 256 && exec "$@"', "sh", self._program, *self._conf, "-h", uris, "-d", "0"]
        self._process = processes.spawn(command, as_server_user=True, stderr=subprocess.DEVNULL)
        await_condition(lambda: answers(self.port), what="slapd accepts connections")

    def stop(self) -> None:
        process, self._process = self._process, None
        if process:
            processes.stop(process)

    def change_password(self, name: str, password: str) -> None:
        """Of somebody in ou=people; it is stopped meanwhile."""
        self.stop()
        path = self._directory / "change.ldif"
        path.write_text(f"dn: uid={name},ou=people,{ROOT_DN}\nchangetype: modify\nreplace: userPassword\nuserPassword: {password}\n")
        processes.give_to_server_user(path)
        processes.run_as_server_user([self._program, "-Tmodify", *self._conf, "-l", path])
        self.start()


def answers(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex((HOST, port)) == 0


class SilentServer:
    """Lets anybody connect, and says nothing."""

    def __init__(self, host: str = HOST, port: int = 0):
        self._socket = socket.create_server((host, port), backlog=200)
        self.port = self._socket.getsockname()[1]
        self._clients: list[socket.socket] = []

    def accept(self) -> socket.socket:
        """The next that has connected; it stays open."""
        self._socket.settimeout(10 * PATIENCE)
        self._clients.append(self._socket.accept()[0])
        return self._clients[-1]

    def stop(self) -> None:
        for client in [self._socket, *self._clients]:
            client.close()
