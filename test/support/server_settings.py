"""Changes the settings of a running server, as an administrator does with ALTER SYSTEM."""

from .postgres import PostgresServer
from .waiting import await_condition


def configure(server: PostgresServer, name: str, value: str) -> None:
    """Returns when the server shows the new value."""
    server.query("ALTER SYSTEM SET {} = '{}'".format(name, value.replace("'", "''")))
    server.query("SELECT pg_reload_conf()")
    await_condition(lambda: server.scalar(f"SHOW {name}") == value)


def configure_all(servers: list[PostgresServer], **settings: object) -> None:
    """Like configure(), but in each server's postgresql.conf."""
    for server in servers:
        server.set(**settings)
        server.reload()
        for name, value in settings.items():
            await_condition(lambda: server.scalar(f"SHOW {name}") == str(value), what=f"{name} is in force")


def follow(standby: PostgresServer, primary: PostgresServer) -> None:
    standby.query(f"ALTER SYSTEM SET primary_conninfo = 'host={primary.host} port={primary.port} user=postgres'")
    standby.query("SELECT pg_reload_conf()")
