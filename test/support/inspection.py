"""Asks a running pgbalancer for its state: by its command line, its REST API, a login or its server."""

import time
from datetime import datetime, timedelta, timezone

import psycopg

from .balancer import PgBalancer
from .postgres import PostgresServer
from .rest_client import RestClient
from .waiting import await_condition


def ctl(balancer: PgBalancer, *words: str) -> str:
    """The output of a `pgbalancer ctl` command, which must succeed."""
    done = balancer.command("ctl", *words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def time_after_commands(balancer: PgBalancer, commands: int) -> datetime:
    """A whole second that is still ahead after so many `ctl` commands. With sanitizers, one command can take more than a second."""
    began = time.monotonic()
    ctl(balancer, "schedules")
    seconds = 2 + 3 * commands * (time.monotonic() - began)
    return (datetime.now(timezone.utc) + timedelta(seconds=seconds)).replace(microsecond=0)


def remarks(balancer: PgBalancer) -> str:
    """The table of nodes, with their remarks."""
    return balancer.command("ctl", "nodes").stdout


def health(balancer: PgBalancer) -> dict:
    return RestClient(balancer.rest_port).get("/api/v1/health").json


def logs_in(balancer: PgBalancer, **parameters: object) -> bool:
    try:
        return balancer.query("SELECT 1", dbname="postgres", **parameters) == [(1,)]
    except psycopg.OperationalError:
        return False


def await_defaults_watch(primary: PostgresServer) -> None:
    """Returns when a pgbalancer has read this server's defaults of roles and databases, and checks them for changes."""
    checks = "SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'pgbalancer defaults' AND query LIKE 'EXECUTE%%'"
    await_condition(lambda: primary.scalar(checks) > 0, 10, "the defaults are checked for changes")
