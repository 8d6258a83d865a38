"""The same logins by different drivers: what each tells its application of how that ended.

An outcome is "in", or PostgreSQL's message with the SQLSTATE in front where the driver has it.
"""

import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from . import node
from .authority import openssl
from .paths import postgres_program
from .waiting import PATIENCE

_HERE = Path(__file__).resolve().parent
_JDBC = Path("/usr/share/java/postgresql.jar")


@dataclass(frozen=True)
class Login:
    database: str
    user: str
    password: str = ""
    tls: str = "off"  # on, direct
    certificate: tuple[Path, Path] | None = None  # and its key

    def conninfo(self, target: Any) -> str:
        shown = {"sslcert": str(self.certificate[0]), "sslkey": str(self.certificate[1])} if self.certificate else {}
        return psycopg.conninfo.make_conninfo(
            host=target.host, port=target.port, dbname=self.database, user=self.user, password=self.password or None,
            sslmode="disable" if self.tls == "off" else "require", **shown,
        )  # fmt: skip


def _told(text: str) -> str:
    """Without what libpq says in front, which has the port."""
    return text.rpartition("FATAL:")[2].strip()


def _psycopg(target: Any, login: Login) -> str:
    try:
        psycopg.connect(login.conninfo(target)).close()
        return "in"
    except psycopg.OperationalError as error:
        return _told(str(error))


def _psql(target: Any, login: Login) -> str:
    argv = [postgres_program("psql"), "-X", "-w", "-d", login.conninfo(target), "-c", "SELECT 1"]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60 * PATIENCE, env=os.environ | {"HOME": "/nonexistent"})
    return "in" if done.returncode == 0 else _told(done.stderr)


def _node(target: Any, logins: list[Login]) -> list[str]:
    asked = [
        {"host": target.host, "port": target.port, "database": login.database, "user": login.user, "password": login.password,
         "tls": login.tls, "certificate": [path.read_text() for path in login.certificate or ()]}
        for login in logins
    ]  # fmt: skip
    return json.loads(node.run(_HERE / "logins.js", target, "postgres", json.dumps(asked)))


def _jdbc(target: Any, logins: list[Login]) -> list[str]:
    """One program logs in by each line: a URL, the user, the password."""
    lines = []
    for login in logins:
        url = f"jdbc:postgresql://{target.host}:{target.port}/{login.database}?sslmode="
        url += "disable" if login.tls == "off" else "require"
        if login.certificate:
            certificate, key = login.certificate
            binary = key.with_suffix(".pk8")
            if not binary.exists():
                openssl("pkcs8", "-topk8", "-nocrypt", "-outform", "DER", "-in", key, "-out", binary)
            url += f"&sslcert={certificate}&sslkey={binary}"
        lines.append("\t".join([url, login.user, login.password or "none"]))
    return run_java(_HERE / "Logins.java", given="\n".join(lines) + "\n").splitlines()


def java_command(source: Path, *libraries: str) -> list[str]:
    """The command that runs the program with pgjdbc, and with these other libraries of Debian."""
    jars = ":".join(str(jar) for jar in [_JDBC, *(_JDBC.with_stem(library) for library in libraries)])
    return ["java", "-Xshare:auto", "-XX:TieredStopAtLevel=1", "-Duser.home=/nonexistent", "-cp", jars, str(source)]


def run_java(source: Path, *arguments: str, given: str = "") -> str:
    """Runs the program with pgjdbc; its output."""
    done = subprocess.run([*java_command(source), *arguments], input=given, capture_output=True, text=True, timeout=100 * PATIENCE)
    assert done.returncode == 0, done.stderr
    return done.stdout


def why_missing(driver: str) -> str:
    """Empty if it can be used."""
    if driver == "node" and not node.available():
        return "node or npm is not installed"
    if driver == "jdbc" and not (_JDBC.exists() and shutil.which("javac")):
        return "libpostgresql-jdbc-java or a JDK is not installed"
    return ""


def outcomes(driver: str, target: Any, logins: list[Login]) -> list[str]:
    if driver == "node":
        return _node(target, logins)
    if driver == "jdbc":
        return _jdbc(target, logins)
    each = {"psycopg": _psycopg, "psql": _psql}[driver]
    return [each(target, login) for login in logins]
