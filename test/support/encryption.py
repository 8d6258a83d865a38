"""Whole test files through TLS: with PGBALANCER_TEST_TLS=1 clients speak it to pgbalancer, and pgbalancer to its servers.

Both sides then insist on it, so nothing goes around it unnoticed; sockets in a directory stay plain. Tests that name no TLS setting
need no change. The oracle, which tests reach directly, answers plain clients as well.
"""

import functools
import os
import shutil
import ssl
import tempfile
from pathlib import Path

from . import processes
from .credentials import make_certificate

# May be set before the first server is made.
insisted_on = os.environ.get("PGBALANCER_TEST_TLS") == "1"


@functools.cache
def _directory() -> tempfile.TemporaryDirectory:
    """Goes with this process."""
    return tempfile.TemporaryDirectory(prefix="pgbalancer-tls.")


@functools.cache
def _pair() -> tuple[Path, Path]:
    certificate, key = make_certificate(Path(_directory().name), "everybody")
    key.chmod(0o600)
    return certificate, key


def of_balancer() -> dict:
    """Settings of pgbalancer."""
    if not insisted_on:
        return {}
    certificate, key = _pair()
    return {"ssl": "require", "ssl_cert": certificate, "ssl_key": key, "backend_sslmode": "require"}


def of_server(data: Path) -> dict:
    """Settings of PostgreSQL, which wants files of its own in its data directory."""
    if not insisted_on:
        return {}
    for source, name in zip(_pair(), ("server.crt", "server.key")):
        shutil.copy(source, data / name)
        processes.give_to_server_user(data / name)
    return {"ssl": "on", "ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}


def anybody() -> ssl.SSLContext:
    """Returns a client context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


@functools.cache
def server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*_pair())
    return context
