"""pgbalancer's catalog queries in a server's log, where a read ran, and texts that pgbalancer's grammar cannot read."""

import re
from collections import Counter

from .balancer import PgBalancer
from .postgres import PostgresServer
from .raw_client import RawClient, connected

# The second one finds the query of earlier versions, so that they can be compared with this one.
_SIGNS = ("/* pgbalancer: catalog */", "WITH RECURSIVE keeping")

CATALOG_QUERY = _SIGNS[0].encode()  # for a HoldingProxy

# The value 1, nested more deeply than pgbalancer parses. Every PostgreSQL reads it.
TOO_DEEP = "(" * 300 + "1" + ")" * 300

# These need PostgreSQL 16; pgbalancer may have the grammar of PostgreSQL 15.
NEWER_SELECTS = {
    "a subquery without alias": "SELECT count(*) FROM (SELECT n FROM resting)",
    "IS JSON": "SELECT n::text IS JSON FROM resting",
    "digits in groups": "SELECT n + 1_000_000 AS sum FROM resting",
}


def is_catalog_query(text: str) -> bool:
    return any(sign in text for sign in _SIGNS)


def is_catalog_check(text: str) -> bool:
    """A prepared check has two such statements. The catalog query begins like a check."""
    return "SELECT 'functions'" in text and not is_catalog_query(text)


def log_entries(log: str) -> list[tuple[str, str, str]]:
    """User, database and text of the sessions' messages of level LOG. The text includes DETAIL and STATEMENT."""
    parts = re.split(r"^\d[^\[\n]*\[\d+\] (?:(\w+)@(\w+)/.*? )?LOG:  ", log, flags=re.MULTILINE)
    return [entry for entry in zip(parts[1::3], parts[2::3], parts[3::3]) if entry[0]]


def catalog_queries(server: PostgresServer) -> Counter[str]:
    """How many catalog queries the server has been sent in each database. It must have log_statement = all."""
    return Counter(database for _, database, text in log_entries(server.log_text()) if is_catalog_query(text))


def catalog_checks(server: PostgresServer) -> Counter[str]:
    """Likewise for the checks of the catalog's digest."""
    return Counter(database for _, database, text in log_entries(server.log_text()) if is_catalog_check(text) and "pg_trigger" in text)


def reporting_client(balancer: PgBalancer, dbname: str, timeout: float = 30) -> RawClient:
    """A client that pgbalancer tells where each statement ran."""
    return connected(balancer, dbname, timeout=timeout, options="-c pgbalancer.report_route=on")


def route_of(client: RawClient, sql: str) -> tuple[str, str]:
    """Runs the statement in a reporting_client(); returns the node's role and the reason."""
    client.rows(sql)
    return client.parameters["pgbalancer.node_role"], client.parameters["pgbalancer.route_reason"]
