"""Checks that pgbalancer parses each statement that a server has accepted. The statements come from the server's log."""

import csv
import re
import subprocess
import sys
from pathlib import Path

from support.paths import grammar_major, pgbalancer_binary, postgres_major

SETTINGS = {"log_statement": "all", "log_min_messages": "error", "logging_collector": "on", "log_destination": "csvlog"}

# Columns of csvlog.
_SESSION, _SEVERITY, _MESSAGE = 5, 11, 13
_STATEMENT = re.compile(r"(?:statement|execute [^:]*): (.*)", re.DOTALL)


def _accepted_statements(log_directory: Path) -> set[bytes]:
    """Returns the different statements that no error follows in their session."""
    csv.field_size_limit(sys.maxsize)
    accepted = set()
    running: dict[str, bytes] = {}
    for path in sorted(log_directory.glob("*.csv")):
        with path.open(encoding="latin-1", newline="") as log:  # latin-1 keeps all bytes
            for row in csv.reader(log):
                if row[_SEVERITY] == "ERROR":
                    running.pop(row[_SESSION], None)
                elif row[_SEVERITY] == "LOG" and (statement := _STATEMENT.match(row[_MESSAGE])):
                    if row[_SESSION] in running:
                        accepted.add(running[row[_SESSION]])
                    running[row[_SESSION]] = statement[1].encode("latin-1")
    return accepted | set(running.values())


def check(log_directory: Path, report: Path) -> bool:
    """Writes the unparsed statements to `report`. They are a failure, unless the grammar is older than the server."""
    grammar = grammar_major()
    statements = sorted(_accepted_statements(log_directory))
    program = pgbalancer_binary().parents[1] / "test/postgres/unparsed_statements"
    unparsed = subprocess.check_output([program], input=b"".join(each + b"\0" for each in statements)).split(b"\0")[:-1]
    report.write_bytes(b"".join(each + b"\n\n" for each in unparsed))
    print(
        f"grammar {grammar} parses {len(statements) - len(unparsed)} of the {len(statements)} different statements"
        f" that PostgreSQL {postgres_major()} accepted" + (f"; the others are in {report}" if unparsed else "")
    )
    return bool(statements) and (not unparsed or grammar < postgres_major())
