"""What the servers of a cluster have logged for one database since some moment: statements and new connections."""

import re

from .catalog_queries import is_catalog_check, log_entries
from .postgres import PostgresCluster

# The server puts a tab before each further line of a statement.
_STATEMENT = re.compile(r"(?:statement|execute [^:]*|fastpath function call): (.*(?:\n\t.*)*)")
# A Query of nothing but settings, and the BEGIN and COMMIT around them. Startup settings are replayed with set_config().
_SET_CONFIG = r"pg_catalog\.set_config\('[^']*', '[^']*', false\)"
_SETS = re.compile(rf"(?:\s*(?:BEGIN|COMMIT|(?:RE)?SET [^;]*|SELECT {_SET_CONFIG}(?:, {_SET_CONFIG})*)(?:;|$))+")
_SERVER_ID = "SELECT (1000000 OPERATOR(pg_catalog.*) pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()))"


def is_replayed_set(text: str) -> bool:
    return _SETS.fullmatch(text) is not None


class ServerLogs:
    """Shows what is logged after its construction."""

    def __init__(self, cluster: PostgresCluster, dbname: str):
        self._dbname = dbname
        self._begins = {server: len(server.log_text()) for server in cluster.servers}

    def text(self) -> str:
        """All messages, also errors and those of other databases."""
        return "".join(server.log_text()[begin:] for server, begin in self._begins.items())

    def _messages(self) -> list[str]:
        return [text for _, database, text in log_entries(self.text()) if database == self._dbname]

    def statements(self) -> list[str]:
        """The text of each Query and Execute. The servers must have log_statement = all.

        Checks that depend on time are left out: the check of the catalog by its text, and health checks because they use another database.
        So is the query for the server's id. Each new connection sends it, and a pool opens more connections on a busy machine.
        """
        texts = [found[1].strip() for message in self._messages() if (found := _STATEMENT.match(message))]
        return [text for text in texts if not is_catalog_check(text) and not text.startswith(_SERVER_ID)]

    def count(self, text: str) -> int:
        return sum(text in message for message in self._messages())

    def connections(self) -> int:
        """How many were opened. The servers must have log_connections = on."""
        return sum(message.startswith("connection authorized") for message in self._messages())
