"""What applications commonly do, as data: the benchmark measures these workloads, and a system test counts their statements.

A workload runs in a database of its own. Each client has rows of its own, so no client waits for a lock.
Updated tables have room in each page for new row versions.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from . import frontend
from .postgres import PostgresCluster, PostgresServer
from .raw_client import RawClient, connected

SHAPES = 10_000
POSTGIS = ("postgis", "postgis_topology", "postgis_raster")
_TENANTS = 50  # also the most clients that a workload has
_ROWS_PER_CLIENT = 200
_ROWS = _TENANTS * _ROWS_PER_CLIENT


@dataclass(frozen=True)
class Workload:
    """Statements may use pgbench's variables :client_id, :id (one of the client's rows) and :shape (part of an identifier)."""

    name: str
    schema: str  # run by the database's owner, app
    statements: tuple[str, ...]  # one transaction of pgbench; each statement is a Query of its own
    first: str = ""  # sent once, at the start of a session
    for_pgbouncer: str = ""  # the one Query that replaces `first` and `statements`, since pgbouncer does not keep settings
    shapes: int = 0  # how many values :shape takes
    has_known_shapes: bool = True  # pgbalancer sees each of them before the measurement
    protocol: str = "simple"  # of pgbench; the others bind the variables
    variables: dict[str, str] = field(default_factory=dict)
    extensions: tuple[str, ...] = ()
    since_postgres: int = 0
    user: str = "app"
    settings: dict[str, Any] = field(default_factory=dict)  # of pgbalancer
    clients: int = 32
    connections: int = 16  # to all servers together
    standbys: int = 0
    behind_pgbouncer: bool = False  # the server is a pgbouncer in transaction mode
    reconnects: bool = False  # each transaction has a new client connection
    cleanup: str = ""  # removes what a run has left, so that the next run finds the same tables

    @property
    def is_copy(self) -> bool:
        """pgbench cannot run COPY: copy_out() does."""
        return self.statements[0].startswith("COPY")

    def script(self, pgbouncer: bool = False) -> str:
        lines = [f"\\set id :client_id * {_ROWS_PER_CLIENT} + random(1, {_ROWS_PER_CLIENT})"]
        if self.shapes:
            lines.append(f"\\set shape random(1, {self.shapes})")
        if pgbouncer and self.for_pgbouncer:
            lines.append(self.for_pgbouncer.replace(";", "\\;") + ";")
        else:
            if self.first:
                lines += ["\\if :is_new", f"{self.first};", "\\set is_new 0", "\\endif"]
            lines += [statement.replace(";", "\\;") + ";" for statement in self.statements]
        return "\n".join(lines) + "\n"

    def pgbench_arguments(self, directory: Path, pgbouncer: bool = False) -> tuple[str, ...]:
        """Writes the script into the directory; returns the arguments that make pgbench run it."""
        path = directory / f"{self.name}{'-pgbouncer' if pgbouncer else ''}.sql"
        path.write_text(self.script(pgbouncer))
        variables = [f"--define={name}={value}" for name, value in ({"is_new": "1"} | self.variables).items()]
        return *variables, "-f", str(path), *(["-C"] if self.reconnects else [])

    def create(self, cluster: PostgresCluster, dbname: str) -> None:
        """Fills an empty database that app owns, and waits until the standbys have it."""
        for extension in self.extensions:
            cluster.primary.query(f"CREATE EXTENSION {extension}", dbname=dbname)
        cluster.primary.query(self.schema, dbname=dbname, user="app")
        cluster.await_replay(60)


def missing_extensions(server: PostgresServer, extensions: tuple[str, ...]) -> list[str]:
    available = {name for (name,) in server.query("SELECT name FROM pg_available_extensions")}
    return [name for name in extensions if name not in available]


def _copy_once(client: RawClient, query: bytes, buffer: memoryview) -> None:
    """Looks only at the end of the answer: reading each row in Python would cost more than the server and the pooler do."""
    client.send(query)
    end = b""
    while not end.endswith(b"Z\0\0\0\5I"):
        count = client.socket.recv_into(buffer)
        if count == 0:
            raise ConnectionError(f"the connection was closed after {end!r}")
        end = (end + buffer[max(0, count - 200) : count])[-200:]
    if f"COPY {_ROWS}\0".encode() not in end:
        raise ConnectionError(f"COPY failed: {end!r}")


def copy_out(workload: Workload, target: Any, dbname: str, *, seconds: float = 0, times: int = 1) -> tuple[int, float]:
    """Each client runs the COPY at least so many times and for so long. Returns how many ran in all, and how many per second."""
    query = frontend.query(workload.statements[0])

    def run(client: RawClient) -> int:
        buffer, done = memoryview(bytearray(1 << 18)), 0
        while done < times or time.monotonic() < begin + seconds:
            _copy_once(client, query, buffer)
            done += 1
        return done

    with ExitStack() as stack, ThreadPoolExecutor(workload.clients) as threads:
        clients = [stack.enter_context(connected(target, dbname, workload.user, timeout=60)) for _ in range(workload.clients)]
        begin = time.monotonic()
        copies = sum(threads.map(run, clients))
        elapsed = time.monotonic() - begin
    return copies, copies / elapsed


_ITEMS = f"""
    CREATE TABLE items (id int PRIMARY KEY, price int, name text);
    INSERT INTO items SELECT n, n % 100, repeat('x', 84) FROM generate_series(1, {_ROWS}) n;
    ANALYZE items;
"""
_READ = "SELECT price FROM items WHERE id = :id"

_COUNTERS = f"""
    CREATE TABLE counters (id int PRIMARY KEY, n int DEFAULT 0, at timestamptz) WITH (fillfactor = 50);
    INSERT INTO counters (id) SELECT generate_series(1, {_ROWS});
    ANALYZE counters;
"""
_UPDATE = "UPDATE counters SET n = n + 1 WHERE id = :id"
_VACUUM = "VACUUM counters"

_TOUCH = """
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.at = now(); RETURN NEW; END $$;
    CREATE TRIGGER touch BEFORE UPDATE ON counters FOR EACH ROW EXECUTE FUNCTION touch();
"""
_BUMP = """
    CREATE FUNCTION bump(which int) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN UPDATE counters SET n = n + 1 WHERE id = which; END $$;
"""
_BUMP_IN = """
    CREATE FUNCTION bump_in(relation text, which int) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN EXECUTE format('UPDATE %I SET n = n + 1 WHERE id = $1', relation) USING which; END $$;
"""

_TENANT_SCHEMAS = "".join(
    f"""CREATE SCHEMA tenant{number};
        CREATE TABLE tenant{number}.items (id int PRIMARY KEY, price int);
        INSERT INTO tenant{number}.items SELECT {number * _ROWS_PER_CLIENT} + n, n FROM generate_series(1, {_ROWS_PER_CLIENT}) n;
        ANALYZE tenant{number}.items;"""
    for number in range(_TENANTS)
)

# An ORM names every column of every joined table, and gives each an alias.
_COLUMNS = "name status kind code title note owner region source locale version created_by updated_by external_id".split()
_ENTITIES = {"orders": "o:shape", "customers": "customer1_", "addresses": "address2_"}  # table → alias
_ENTITY_TABLES = "".join(
    f"""CREATE TABLE {table} (id int PRIMARY KEY, parent_id int, {", ".join(f"{column} text DEFAULT 'x'" for column in _COLUMNS)});
        INSERT INTO {table} (id, parent_id) SELECT n, n FROM generate_series(1, {_ROWS}) n;
        ANALYZE {table};"""
    for table in _ENTITIES
)
_ORM_SELECT = (
    "SELECT "
    + ", ".join(
        f"{alias}.{column} AS {column}_{table}_{number}_"
        for table, alias in _ENTITIES.items()
        for number, column in enumerate(["id", "parent_id", *_COLUMNS])
    )
    + " FROM orders o:shape INNER JOIN customers customer1_ ON customer1_.id = o:shape.parent_id"
    " LEFT OUTER JOIN addresses address2_ ON address2_.id = customer1_.parent_id"
    " WHERE o:shape.id = :id AND o:shape.status <> 'deleted' ORDER BY o:shape.id LIMIT 21"
)

TRIGGER = Workload("trigger", _COUNTERS + _TOUCH, (_UPDATE,), cleanup=_VACUUM)
FUNCTION = Workload("function", _COUNTERS + _BUMP, ("SELECT bump(:id)",), cleanup=_VACUUM)
SUPERUSER = replace(FUNCTION, name="function-superuser", user="postgres")
WITH_POSTGIS = Workload("postgis", _ITEMS, (_READ,), extensions=POSTGIS)
TEMPORARY_TABLE = Workload(
    "temporary-table",
    _ITEMS,
    (
        "BEGIN",
        "CREATE TEMP TABLE chosen (id int) ON COMMIT DROP",
        "INSERT INTO chosen VALUES (:id)",
        "SELECT id FROM chosen",
        "COMMIT",
    ),
    cleanup="VACUUM pg_class, pg_attribute, pg_type, pg_depend, pg_shdepend",
)
SERIAL = Workload(
    "serial",
    "CREATE TABLE events (id serial PRIMARY KEY, item int)",
    ("INSERT INTO events (item) VALUES (:id) RETURNING id",),
    cleanup="TRUNCATE events",
)
ORM_SHAPES = Workload("shapes-orm", _ENTITY_TABLES, (_ORM_SELECT,), shapes=SHAPES)
RARE_SHAPES = replace(ORM_SHAPES, name="shapes-orm-rare", has_known_shapes=False)
SHORT_SHAPES = Workload("shapes-short", _ITEMS, ("SELECT i:shape.price FROM items i:shape WHERE id = :id",), shapes=SHAPES)
SEARCH_PATHS = Workload(
    "search-paths",
    _TENANT_SCHEMAS,
    (_READ,),
    first="SET search_path = tenant:client_id",
    for_pgbouncer=f"BEGIN; SET LOCAL search_path = tenant:client_id; {_READ}; COMMIT",
    clients=_TENANTS,
    connections=8,
)
# The reads are of a table at rest, so the standby may serve them.
FULL_POOL = Workload("full-pool", _COUNTERS + _ITEMS, (_UPDATE, *[_READ] * 4), standbys=1, cleanup=_VACUUM)
COPY_OUT = Workload("copy-out", _ITEMS, ("COPY items TO STDOUT",))
DYNAMIC = Workload("dynamic", _COUNTERS + _BUMP_IN, ("SELECT bump_in('counters', :id)",), cleanup=_VACUUM)
# As Django writes JSONObject().
NEW_SYNTAX = Workload(
    "new-syntax", _ITEMS, ("SELECT JSON_OBJECT((('a')::text) VALUE price RETURNING JSONB) FROM items WHERE id = :id",), since_postgres=16
)
# A request of PostgREST, which binds the settings' values and even a name.
POSTGREST = Workload(
    "postgrest",
    _ITEMS,
    (
        "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY",
        "SELECT set_config('search_path', :path, true), set_config(:name, :value, true), set_config('role', :role, true),"
        " set_config('request.jwt.claims', :id, true), set_config('request.method', :method, true),"
        " set_config('request.path', :url, true), set_config('request.headers', :none, true), set_config('request.cookies', :none, true)",
        "WITH source AS (SELECT public.items.* FROM public.items WHERE public.items.id = :id)"
        " SELECT pg_catalog.count(t) AS page_total, coalesce(json_agg(t), '[]') AS body,"
        " nullif(current_setting('response.headers', true), '') AS headers, nullif(current_setting('response.status', true), '') AS status"
        " FROM (SELECT * FROM source) t",
        "COMMIT",
    ),
    protocol="prepared",
    clients=16,  # one for each connection: pgbench blocks all its clients while it prepares, and pgbouncer needs a connection for that
    variables=dict(path="public", name="statement_timeout", value="8s", role="app", method="GET", url="/items", none="{}"),
)
VOUCHED = replace(DYNAMIC, name="dynamic-vouched", settings={"stateless_function_list": "bump_in"})

# Workloads that leave state in the session, or seem to. Each is also run by a superuser.
NPGSQL_RESET = (
    "SET SESSION AUTHORIZATION DEFAULT;RESET ALL;CLOSE ALL;UNLISTEN *;SELECT pg_advisory_unlock_all();DISCARD SEQUENCES;DISCARD TEMP"
)
ASYNCPG_RESET = "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL"
_ORDERS = "".join(f"CREATE SCHEMA s{number}; CREATE TABLE s{number}.orders (id serial, item int);" for number in range(400))
_AUDIT = """
    CREATE TABLE visits (item int);
    CREATE TABLE visits_audit (item int);
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN EXECUTE format('INSERT INTO %I VALUES ($1)', TG_TABLE_NAME || '_audit') USING NEW.item; RETURN NEW; END $$;
    CREATE TRIGGER audit AFTER INSERT ON visits FOR EACH ROW EXECUTE FUNCTION audit();
"""
_OF_APP = [
    Workload("state-tenants", _ORDERS, ("INSERT INTO s1.orders (item) VALUES (:id)",), cleanup="TRUNCATE s1.orders"),
    Workload("state-discard", _ITEMS, ("DISCARD ALL", _READ)),
    Workload("state-npgsql", _ITEMS, (NPGSQL_RESET, _READ)),
    Workload("state-asyncpg", _ITEMS, (_READ, ASYNCPG_RESET)),
    Workload("state-set", _ITEMS, ("BEGIN", "SET statement_timeout = 5000", _READ, "COMMIT")),
    Workload("state-set-config", _ITEMS, ("BEGIN", "SELECT set_config('app.tenant', ':client_id', false)", _READ, "COMMIT")),
    Workload("state-audit", _AUDIT, ("INSERT INTO visits VALUES (:id)",), cleanup="TRUNCATE visits, visits_audit"),
    Workload("state-connect", _ITEMS, ("SET app.tenant = :client_id", _READ), reconnects=True),
    replace(SERIAL, name="state-behind-pgbouncer", behind_pgbouncer=True),
]
WITH_STATE = _OF_APP + [replace(workload, name=f"{workload.name}-superuser", user="postgres") for workload in _OF_APP]

WORKLOADS = [
    TRIGGER, FUNCTION, SUPERUSER, WITH_POSTGIS, TEMPORARY_TABLE, SERIAL, ORM_SHAPES, SHORT_SHAPES, SEARCH_PATHS, FULL_POOL, COPY_OUT,
    DYNAMIC, VOUCHED,
]  # fmt: skip
