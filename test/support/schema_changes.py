"""A schema change that waits for a lock outside the lock's queue."""

import contextlib
from collections.abc import Iterator

from . import frontend
from .postgres import PostgresServer
from .raw_client import RawClient, connected

# A condition on pg_locks: the statement has run for longer than a first attempt.
OUTLASTS_AN_ATTEMPT = "pid IN (SELECT pid FROM pg_stat_activity WHERE clock_timestamp() - query_start > '300 ms')"


@contextlib.contextmanager
def blocked_change(client: RawClient, change: str, server: PostgresServer, dbname: str, blocker: str) -> Iterator[None]:
    """Enters when the change has stepped back from a transaction that has run `blocker`. The change must succeed afterwards."""
    with connected(server, dbname, "postgres") as other:
        other.rows(f"BEGIN; {blocker}")
        client.send(frontend.query(change))
        first = client.receive()
        assert first.kind == b"N" and first.fields["M"].startswith("waiting for "), first
        yield
    assert [message.fields for message in client.receive_ready() if message.kind == b"E"] == []
