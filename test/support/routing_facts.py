"""The rows that pgbalancer's catalog query returns for the schema of routing.sql, as lines with tabs between the columns.

    python3 -m support.routing_facts        writes routing.facts anew (in test/), with a server of its own
"""

import re
import sys

from .paths import ROOT
from .postgres import PostgresCluster
from .tempdirs import SessionDirectory

SCHEMA = ROOT / "test/support/routing.sql"
FACTS = ROOT / "test/support/routing.facts"
OBJECT = re.compile(r"([fotrw])(\d+)")


def catalog_query() -> str:
    source = (ROOT / "src/sql/catalog/catalog_queries.cpp").read_text()
    parts = dict(re.findall(r'std::string_view (k\w+) = R"sql\((.*?)\)sql"', source, re.DOTALL))
    return parts["kSettings"] + parts["kDigestQuery"] + parts["kCatalogQuery"]


def catalog_rows(connection) -> list[tuple]:
    """Without the rows for information_schema, which differ between PostgreSQL's versions."""
    cursor = connection.execute(catalog_query())
    while cursor.description is None or len(cursor.description) != 6:  # the SETs and the digest
        assert cursor.nextset()
    return [row for row in cursor.fetchall() if row[3] != "information_schema"]


def gather(server, dbname: str) -> list[str]:
    """Of that database, which holds the schema. OIDs are replaced by their ranks."""
    with server.connect(dbname=dbname, user="app") as connection:
        rows = [row for row in catalog_rows(connection) if row[0] != "uses" or row[1] not in ("", row[2])]  # these say nothing
    oids = sorted({int(found[2]) for row in rows for column in row[1:3] if (found := OBJECT.fullmatch(column))})

    def ranked(column: str) -> str:
        found = OBJECT.fullmatch(column)
        return f"{found[1]}{oids.index(int(found[2]))}" if found else column

    return sorted({"\t".join([row[0], ranked(row[1]), ranked(row[2]), *row[3:]]).rstrip("\t") for row in rows})


def main() -> None:
    session = SessionDirectory()
    cluster = PostgresCluster(session)
    try:
        with cluster.database("routing") as dbname:
            cluster.primary.query(SCHEMA.read_text(), dbname=dbname, user="app")
            FACTS.write_text("\n".join(gather(cluster.primary, dbname)) + "\n")
    finally:
        cluster.stop()
        session.remove()
    sys.stdout.write(f"{FACTS}\n")


if __name__ == "__main__":
    main()
