"""The table "Taking a right away" of doc/dev/DETAILS.md, row by row, against a primary and a standby.

Every case has a user of its own. One fixture gives all of them pooled connections, takes all rights away, and lets the ten seconds
pass that the table allows. The tests then look at what a client gets, and at what it gets from PostgreSQL directly.
"""

import re
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

import psycopg
import pytest

from support.balancer import PgBalancer
from support.moving_cluster import status_of
from support.paths import ROOT, postgres_major
from support.waiting import await_condition

pytestmark = pytest.mark.pooler_only

PASSWORD = "secret"
PROMISED_SECONDS = 10
SOURCES = ("pool_passwd", "auth_query")
HINTS = ("/*+ pgbalancer: primary */ ", "/*+ pgbalancer: node=1 */ ")
IN_RECOVERY = "SELECT pg_is_in_recovery()"
SET_OPTION = "SET OPTION FOR" if postgres_major() >= 16 else ""
END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE "


def has_pooled_standby(session) -> bool:
    """The first connections are closed after one read, until the database's catalog is known."""
    first, second = [session.execute(HINTS[1] + IN_RECOVERY + ", pg_backend_pid()").fetchone() for _ in range(2)]
    return first[0] and first == second


def read_table() -> dict[str, dict[str, str]]:
    section = (ROOT / "doc/dev/DETAILS.md").read_text().split("## Taking a right away")[1].split("\n## ")[0]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line.startswith("| ")]
    return {done: dict(zip((*SOURCES, "open"), cells, strict=True)) for done, *cells in rows[1:]}


@dataclass(frozen=True)
class Way:
    """What a row of the table needs besides the SQL that it begins with. `u` and `d` stand for user and database."""

    given: str = ""  # SQL that gives the right
    has_it: str = "SELECT true"
    dbname: str = "shared"
    options: str = ""
    rejected_by: str = ""  # whose rules get a line: primary, standby, pgbalancer
    unlisted: bool = False
    terminated: bool = False


IS_STAFF = "SELECT current_user = 'staff'"
WAYS = {
    "ALTER DATABASE d CONNECTION LIMIT": Way(dbname="limited"),
    "ALTER DATABASE d ALLOW_CONNECTIONS": Way(dbname="closed"),
    "the primary's `pg_hba.conf`": Way(rejected_by="primary"),
    "a standby's `pg_hba.conf`": Way(rejected_by="standby"),
    "`pool_hba_file`": Way(rejected_by="pgbalancer"),
    "out of `pool_passwd`": Way(unlisted=True),
    "`pg_terminate_backend`": Way(terminated=True),
    "DROP ROLE": Way(dbname="postgres"),
    "REVOKE SELECT": Way(given="GRANT SELECT ON t TO u", has_it="SELECT count(*) = 0 FROM t"),
    "NOSUPERUSER": Way(given="ALTER ROLE u SUPERUSER", has_it="SELECT current_setting('is_superuser')::bool"),
    "SET role": Way(given="GRANT staff TO u; ALTER ROLE u SET role = staff", has_it=IS_STAFF),
    "-c role=staff": Way(given="GRANT staff TO u", has_it=IS_STAFF, options="-c role=staff"),
    "ON PARAMETER": Way(given="GRANT SET ON PARAMETER lo_compat_privileges TO u", options="-c lo_compat_privileges=on"),
    "is renamed": Way(dbname="swapped", has_it="SELECT name = 'swapped' FROM origin"),
}
TABLE = {done: cells for done, cells in read_table().items() if postgres_major() >= 15 or "ON PARAMETER" not in done}
CELLS = [(done, source) for done, cells in TABLE.items() for source in SOURCES if cells[source]]


@dataclass
class Case:
    user: str
    balancer: PgBalancer
    way: Way = Way()
    taken: str = ""  # SQL
    session: psycopg.Connection | None = None  # opened before the change
    at_once: dict = field(default_factory=dict)  # what a new login and the open session got right after the change

    def sql(self, text: str) -> str:
        return re.sub(r"\bd\b", self.way.dbname, re.sub(r"\bu\b", self.user, text))

    def connect(self, target=None) -> psycopg.Connection:
        how = {"user": self.user, "password": PASSWORD, "dbname": self.way.dbname, "options": self.way.options}
        return (target or self.balancer).connect(prepare_threshold=None, **how)

    def time_zone(self) -> str:
        with self.connect() as session:
            return session.info.parameter_status("TimeZone")

    def state(self, session) -> str:
        """Whether a session has the right on any node."""
        answers = set()
        for hint in HINTS:
            try:
                answers.add(session.execute(hint + self.way.has_it).fetchone()[0])
            except psycopg.Error as error:
                if session.closed:
                    return "ended"
                assert error.sqlstate == "42501"
                answers.add(False)
        return "has it" if True in answers else "lost it"

    def login(self, target=None) -> str:
        try:
            session = self.connect(target)
        except psycopg.OperationalError as error:
            return "refused: " + str(error).split("FATAL:")[-1].strip()
        with session:
            return self.state(session)


class Scene:
    def __init__(self, session_directory, pair, stack: ExitStack):
        self.pair, self.stack = pair, stack
        self.primary, self.standby = pair.servers
        self.rules = session_directory.make("rules") / "pool_hba.conf"
        common = {"max_pool": 128, "num_init_children": 1, "client_auth_method": "scram-sha-256", "start": False}
        with_rules = {"enable_pool_hba": "on", "pool_hba_file": self.rules}
        settings = {
            "pool_passwd": with_rules | {"server_user_map": "client:mapped", "user_pool_mode": "by_session:session"},
            "auth_query": with_rules | {"pool_passwd": None, "auth_user": "postgres", "num_init_children": 2},
            "small": {"max_pool": 1, "load_balance_mode": "off"},
            "paused": {},
        }
        self.balancers = {name: PgBalancer(session_directory, pair, **common | more) for name, more in settings.items()}
        self.cases = {}
        for number, (done, source) in enumerate(CELLS):
            way = next((way for words, way in WAYS.items() if words in done), Way())
            taken = done.split("`")[1] if done.startswith("`") else ""
            self.cases[done, source] = Case(f"user{number}", self.balancers[source], way, taken)
        no_login, no_connect = "ALTER ROLE u NOLOGIN", "REVOKE CONNECT ON DATABASE d FROM u"
        nested = Way(given="GRANT staff TO team; GRANT team TO u; ALTER ROLE u SET role = staff", has_it=IS_STAFF)
        for user, balancer, way, taken in (
            ("storm", "pool_passwd", Way(), ""),
            ("refused_storm", "pool_passwd", Way(), no_connect),
            ("mapped", "pool_passwd", Way(), no_login),
            ("by_session", "pool_passwd", Way(), no_login),
            ("at_limit", "pool_passwd", Way(), "ALTER ROLE u CONNECTION LIMIT 1"),
            ("at_limit_revoked", "pool_passwd", Way(), "ALTER ROLE u CONNECTION LIMIT 1; " + no_connect),
            ("nested", "pool_passwd", nested, "REVOKE staff FROM team"),
            ("set_option", "pool_passwd", WAYS["SET role"], f"REVOKE {SET_OPTION} staff FROM u"),
            ("full_pool", "small", Way(), ""),
            ("paused", "paused", Way(), ""),
            ("paused_revoked", "paused", Way(), no_login),
            ("no_primary", "pool_passwd", Way(), ""),
            ("no_primary_revoked", "pool_passwd", Way(), no_login),
        ):
            self.cases[user] = Case(user, self.balancers[balancer], way, taken)

    def write_files(self, changed: bool) -> None:
        def rules(whose: str) -> str:
            rejected = [case.user for case in self.cases.values() if changed and case.way.rejected_by == whose]
            lines = [f"host all {user} all reject" for user in rejected]
            return "\n".join([*lines, "host all,replication postgres,health all trust", "host all all all scram-sha-256", ""])

        for whose, server in ("primary", self.primary), ("standby", self.standby):
            (server.data / "pg_hba.conf").write_text(rules(whose))
            loaded = server.scalar("SELECT pg_conf_load_time()")
            server.reload()
            await_condition(lambda: server.scalar("SELECT pg_conf_load_time()") != loaded, what="the server has reloaded")
        self.rules.write_text(rules("pgbalancer").replace("host all,replication postgres,health all trust\n", ""))
        listed = [case.user for case in self.cases.values() if not (changed and case.way.unlisted)]
        for balancer in self.balancers.values():
            balancer.write_secrets([f"{user}:TEXT{PASSWORD}" for user in ["client", *listed]])

    def give_rights(self) -> None:
        for dbname in "shared", "limited", "closed", "swapped", "restored":
            self.primary.query(f"CREATE DATABASE {dbname}")
        for dbname in "swapped", "restored":
            self.primary.query(f"CREATE TABLE origin AS SELECT '{dbname}' AS name; GRANT SELECT ON origin TO PUBLIC", dbname=dbname)
        statements = ["CREATE ROLE staff", "CREATE ROLE team", "CREATE TABLE t ()", "REVOKE CONNECT ON DATABASE shared FROM PUBLIC"]
        statements += ["REVOKE pg_monitor FROM health"]  # the watch over roles and databases needs no rights
        for case in self.cases.values():
            statements += [case.sql(f"CREATE ROLE u LOGIN PASSWORD '{PASSWORD}'"), case.sql(case.way.given)]
            statements += [case.sql("GRANT CONNECT ON DATABASE d TO u")] if case.way.dbname == "shared" else []
        self.primary.query(";".join(statements), dbname="shared")
        self.pair.await_replay()
        self.write_files(changed=False)

    def open_sessions(self) -> None:
        for balancer in self.balancers.values():
            balancer.start()
            self.stack.callback(balancer.stop)
            await_condition(lambda: status_of(balancer, 1) == "up", what="the standby is known")
        for case in self.cases.values():
            session = case.session = case.connect()
            self.stack.callback(session.close)
            if case.user not in ("by_session", "full_pool"):
                await_condition(lambda: has_pooled_standby(session), what="a connection to the standby is kept")
            assert case.state(session) == "has it"
        self.cases["by_session"].session.close()  # its server connection stays in the pool

    def change_files(self) -> None:
        """A reload of the primary makes pgbalancer forget what it tells new clients. It is to know that again afterwards, as it usually
        does, so that logins need no server connection."""
        self.primary.set(log_connections="on", TimeZone="Asia/Tokyo")
        self.write_files(changed=True)
        for case in {case.balancer: case for case in self.cases.values() if case.way == Way()}.values():
            await_condition(lambda: case.time_zone() == "Asia/Tokyo", what="pgbalancer has noticed the reload")
        for case in self.cases.values():
            with suppress(psycopg.OperationalError):
                case.connect().close()

    def take_rights(self) -> None:
        self.cases["full_pool"].session.execute("LISTEN keeps_the_only_connection")
        for source in SOURCES:
            assert self.balancers[source].command("reload").returncode == 0
        assert self.balancers["paused"].command("ctl", "pause").returncode == 0
        self.primary.query(";".join(case.sql(case.taken) for case in self.cases.values()), dbname="shared")
        self.primary.query(END_SESSIONS + "datname = 'swapped'")
        self.primary.query("ALTER DATABASE swapped RENAME TO former; ALTER DATABASE restored RENAME TO swapped")
        self.pair.await_replay()
        users = [case.user for case in self.cases.values() if case.way.terminated]
        for server in self.pair.servers:
            await_condition(lambda: not server.query(END_SESSIONS + "usename = ANY (%s)", [users]), what="they have ended")
        self.changed = time.monotonic()
        for done, source in CELLS:
            case = self.cases[done, source]
            if TABLE[done][source].endswith("at once"):
                case.at_once["new"] = case.login()
            if TABLE[done]["open"].endswith("at once"):
                case.at_once["open"] = case.state(case.session)

    def let_time_pass(self) -> None:
        """Two users log in all the time. All others are quiet, so that their next login is the first after the change."""
        self.storm = {"storm": [], "refused_storm": []}
        self.storm_began_at = len(self.primary.log_text())

        def is_over() -> bool:
            for user, outcomes in self.storm.items():
                outcomes.append(self.cases[user].login())
            return time.monotonic() - self.changed >= PROMISED_SECONDS

        began = time.monotonic()
        await_condition(is_over, 6 * PROMISED_SECONDS)
        self.storm_seconds = time.monotonic() - began


@pytest.fixture(scope="module")
def scene(session_directory, pair):
    with ExitStack() as stack:
        scene = Scene(session_directory, pair, stack)
        scene.give_rights()
        scene.open_sessions()
        scene.change_files()
        scene.take_rights()
        scene.let_time_pass()
        yield scene


def meaning(cell: str) -> str:
    """A cell of the table, as Case.state() and Case.login() put it."""
    outcomes = {"refused": "refused", "continue": "has it", "end": "ended", "right lost": "lost it", "use the new database": "lost it"}
    return (outcomes | {"avoid that standby": "has it"})[re.sub(f" (at once|within {PROMISED_SECONDS} s)$", "", cell)]


@pytest.mark.parametrize("done, source", CELLS)
def test_each_row_of_the_table_holds(scene, done, source):
    case, new, opened = scene.cases[done, source], TABLE[done][source], TABLE[done]["open"]
    got = case.at_once.get("new") or case.login()
    assert got.split(":")[0] == meaning(new)
    if case.way.rejected_by != "pgbalancer" and not case.way.unlisted:
        directly = case.login(scene.primary)
        assert got.split(', user "')[0] == directly.split(', user "')[0]  # what follows there tells whether TLS was tried last
    if new.startswith("avoid that standby"):
        assert case.login(scene.standby).startswith("refused")
        with case.connect() as session:
            assert not session.execute(HINTS[1] + IN_RECOVERY).fetchone()[0]
    assert (case.at_once.get("open") or case.state(case.session)) == meaning(opened)


def test_a_storm_of_logins_costs_few_at_the_server(scene):
    assert set(scene.storm["storm"]) == {"has it"}
    at_server = scene.primary.log_text()[scene.storm_began_at :].count("connection authorized: user=storm ")
    assert 1 <= at_server <= scene.storm_seconds / 5 + 1


def test_logins_that_keep_coming_do_not_keep_the_right_alive(scene):
    assert scene.cases["refused_storm"].login().startswith("refused: permission denied for database")


def test_a_right_that_is_given_back_holds_at_once(scene):
    case = scene.cases["refused_storm"]
    scene.primary.query(case.sql("GRANT CONNECT ON DATABASE d TO u"))
    assert case.login() == "has it"


def test_the_server_user_of_a_mapped_client(scene):
    assert Case("client", scene.balancers["pool_passwd"]).login() == scene.cases["mapped"].login(scene.primary) != "has it"


@pytest.mark.parametrize("user", ["by_session", "at_limit_revoked", "nested", "set_option"])
def test_a_new_login_gets_what_it_gets_directly(scene, user):
    case = scene.cases[user]
    assert case.login() == case.login(scene.primary) != "has it"


def test_a_pause_lets_no_client_in_unchecked(scene):
    with pytest.raises(psycopg.OperationalError, match="is not permitted to log in"):
        scene.cases["paused_revoked"].connect()


def test_a_limit_that_the_pool_has_used_up_keeps_no_client_out(scene):
    case = scene.cases["at_limit"]
    assert case.login(scene.primary).startswith("refused: too many connections")
    assert case.login() == "has it"


@pytest.mark.parametrize("user", ["full_pool", "paused"])
def test_a_login_needs_no_pooled_connection(scene, user):
    scene.cases[user].connect().close()


def test_standbys_are_asked_while_there_is_no_primary(scene):
    """The last test of the module: the primary stays down."""
    balancer = scene.balancers["pool_passwd"]
    balancer.write_conf(failover_hold_timeout="1s")
    assert balancer.command("reload").returncode == 0
    scene.primary.stop()
    await_condition(lambda: status_of(balancer, 0) == "down", 20, "the primary is known to be down")
    with scene.cases["no_primary"].connect() as session:
        assert session.execute(HINTS[1] + IN_RECOVERY).fetchone()[0]
    assert scene.cases["no_primary_revoked"].login().startswith("refused: no primary is available")
