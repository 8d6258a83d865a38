"""The result of a login, as PostgreSQL's clients show it."""

from typing import Any

import psycopg

from .waiting import PATIENCE


def login_outcome(target: Any, user: str, password: str, dbname: str = "postgres", **parameters: str) -> str:
    """Returns the session's role on the server, or the text of the refusal."""
    login = target.parameters(user=user, password=password, dbname=dbname, connect_timeout=round(20 * PATIENCE), **parameters)
    try:
        with psycopg.connect(**login) as c:
            return c.execute("SELECT current_user").fetchall()[0][0]
    except psycopg.OperationalError as error:
        return str(error).split("FATAL:", 1)[-1].strip()
