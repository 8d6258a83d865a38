"""The application in frameworks/, in each framework with its defaults: right answers, also during a migration, and reads on the standby.

With -s, the test prints the standby's share of each framework's reads.
"""

import contextlib
import itertools
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pytest

from support.advice import Adviser, tallies
from support.balancer import PgBalancer
from support.frameworks import FETCHED, LIBRARIES
from support.postgres import PostgresCluster, schema_of
from support.routes import Routes

pytestmark = [pytest.mark.long, pytest.mark.pooler_only, pytest.mark.timeout(900)]

CLIENTS, SERVER_CONNECTIONS, POSTS, REQUESTS = 8, 3, 80, 1000
LARGEST_POOL = 10  # among the frameworks' defaults
JARS = "hibernate-core hibernate-commons-annotations geronimo-jpa_2.0_spec geronimo-jta-1.2-spec dom4j antlr javassist commons-collections3"
JARS += " HikariCP slf4j-api slf4j-nop"
PYTHON = f"{shlex.quote(sys.executable)} -B"
JAVA = "java -XX:TieredStopAtLevel=1 --add-opens java.base/java.lang=ALL-UNNAMED"
PRISMA = "node ../node_modules/prisma/build/index.js"


@dataclass(frozen=True)
class Framework:
    """Shell commands, which run in the application's folder."""

    serve: str
    migrate: str  # to $VERSION
    build: str = "true"
    needs: str = "true"  # fails if a package is missing that scripts/fetch-frameworks does not fetch
    outdated: str = ""  # the request whose prepared statement has a *, and so fails once for each connection, also with PostgreSQL


FRAMEWORKS = {
    "django": Framework(f"{PYTHON} app.py", f"{PYTHON} -m django migrate blog $VERSION"),
    "rails": Framework("ruby app.rb", "ruby app.rb $VERSION", needs="gem which pg connection_pool", outdated="edit"),
    "sqlalchemy": Framework(f"{PYTHON} app.py", f"{PYTHON} -m alembic upgrade $VERSION", needs=f"{PYTHON} -c 'import markupsafe'"),
    "hibernate": Framework(
        f"{JAVA} App", f"{JAVA} App $VERSION", "javac App.java", needs="dpkg -L libhibernate3-java libjavassist-java", outdated="add"
    ),
    "prisma": Framework("node app.js", f"{PRISMA} migrate deploy", f"{PRISMA} generate"),
    "sequelize": Framework("node app.js", "../node_modules/.bin/sequelize db:migrate --config config.js --to $VERSION.js"),
    "typeorm": Framework("node app.js", "node app.js $VERSION"),
    "pgx": Framework("./app", "./app $VERSION", "$GOROOT/bin/go build app.go"),
}

ENVIRONMENT = LIBRARIES | {
    "PYTHONPATH": LIBRARIES["PYTHONPATH"] + ":..",
    "DJANGO_SETTINGS_MODULE": "settings",
    "CLASSPATH": ":".join([".", f"{FETCHED}/usr/share/java/postgresql.jar", *(f"/usr/share/java/{jar}.jar" for jar in JARS.split())]),
    "CHECKPOINT_DISABLE": "1",  # Prisma's search for updates
    "GOROOT": f"{FETCHED}/go",
    "GOPATH": f"{FETCHED}/usr/share/gocode",
    "GOCACHE": f"{FETCHED}/go-cache",
    "GO111MODULE": "off",
    "CGO_ENABLED": "0",
}


def requests_of(author: int):
    """Yields one client's requests, 5 % of them writes, each with its right answer. Only this client uses this author's posts."""
    choose = random.Random(author)
    first_posts = range(author, POSTS + 1, CLIENTS)
    titles = [f"post{number}" for number in first_posts]
    for step in itertools.count():
        request = choose.choices(["get", "latest", "count", "add", "edit"], [45, 30, 20, 2.5, 2.5])[0]
        index, title = choose.randrange(len(first_posts)), f"title{step}"
        line = f"{request} {first_posts[index] if request in ('get', 'edit') else author} {title}"
        yield line, {"latest": ",".join(titles[:-6:-1]), "count": str(len(titles)), "add": title}.get(request, titles[index])
        if request == "add":
            titles.append(title)
        elif request == "edit":
            titles[index] = title


class Application:
    def __init__(self, framework: Framework, folder: Path, target, dbname: str):
        self.framework, self.folder, self.target, self.dbname = framework, folder, target, dbname
        self.clients = {author: requests_of(author) for author in range(1, CLIENTS + 1)}
        self.repeated = 0

    @contextlib.contextmanager
    def running(self, command: str, version: int = 0, **pipes):
        login = {"PGHOST": self.target.host, "PGPORT": str(self.target.port), "PGUSER": "app", "PGDATABASE": self.dbname}
        environment = os.environ | ENVIRONMENT | login | {"VERSION": str(version)}
        with subprocess.Popen(f"exec {command}", shell=True, cwd=self.folder, env=environment, text=True, bufsize=1, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()

    def migration(self, version: int):
        return self.running(self.framework.migrate, version, stdout=subprocess.DEVNULL)

    @contextlib.contextmanager
    def serving(self):
        with self.migration(1) as migration:
            assert migration.wait() == 0
        fill = f"""INSERT INTO authors (name) SELECT 'author' || n FROM generate_series(1, {CLIENTS}) n;
            INSERT INTO posts (author_id, title) SELECT (n - 1) % {CLIENTS} + 1, 'post' || n FROM generate_series(1, {POSTS}) n"""
        self.target.query(fill, dbname=self.dbname)
        with self.running(self.framework.serve, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as self.server:
            yield

    def request(self, count: int, at_once: int) -> None:
        """The clients take turns. Every answer must be right."""
        idle, under_way = list(self.clients), {}
        while count or under_way:
            while count and len(under_way) < at_once:
                client, count = idle.pop(0), count - 1
                under_way[client] = next(self.clients[client])
                print(client, under_way[client][0], file=self.server.stdin)
            reply = self.server.stdout.readline()
            assert reply, "the application has ended"
            number, answer = reply.rstrip().split(" ", 1)
            client = int(number)
            line, right = under_way[client]
            if line.split()[0] == self.framework.outdated and "cached plan must not change result type" in answer:
                self.repeated += 1
                assert self.repeated <= LARGEST_POOL, "a connection has failed twice"
                print(client, line, file=self.server.stdin)
                continue
            assert answer == right, line
            del under_way[client]
            idle.append(client)

    def migrate_under_load(self) -> None:
        self.request(REQUESTS // 2, CLIENTS)
        with self.migration(2) as migration:
            while migration.poll() is None:
                self.request(100, CLIENTS)
            assert migration.returncode == 0
        self.request(REQUESTS // 2, CLIENTS)


def reads(cluster: PostgresCluster) -> list[int]:
    """How many SELECTs on the application's tables the primary and the standby have logged."""
    read = re.compile(r'(?i)LOG:  (?:statement|execute \S+): SELECT (?:.|\n\t)*?FROM (?:"public"\.)?"?(?:posts|authors)\b')
    return [len(read.findall(server.log_text())) for server in cluster.servers]


def standby_percent(cluster: PostgresCluster, application: Application, at_once: int) -> float:
    before = reads(cluster)
    application.request(REQUESTS, at_once)
    on_primary, on_standby = (now - then for now, then in zip(reads(cluster), before))
    assert on_primary + on_standby > REQUESTS / 2  # Prisma joins simultaneous reads into one statement
    return 100 * on_standby / (on_primary + on_standby)


@pytest.fixture
def servers(session_directory):
    cluster = PostgresCluster(session_directory, standbys=1, log_statement="all")
    yield cluster
    cluster.stop()


@pytest.mark.skipif(not (FETCHED / "complete").exists(), reason="run scripts/fetch-frameworks build/frameworks")
@pytest.mark.parametrize("name", FRAMEWORKS)
def test_a_framework_works_unchanged_and_reads_on_the_standby(session_directory, servers, tmp_path, name):
    framework, folder = FRAMEWORKS[name], tmp_path / name
    if subprocess.run(framework.needs, shell=True, capture_output=True).returncode != 0:
        pytest.skip(f"a package is missing, because this fails: {framework.needs}")
    shutil.copytree(Path(__file__).with_name("frameworks"), tmp_path, dirs_exist_ok=True)
    (tmp_path / "node_modules").symlink_to(FETCHED / "node_modules")
    subprocess.run(framework.build, shell=True, cwd=folder, env=os.environ | ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)

    with servers.database("direct") as dbname:
        direct = Application(framework, folder, servers.primary, dbname)
        with direct.serving():
            direct.migrate_under_load()
        schema = schema_of(servers.primary, dbname)
        assert "views" in schema

    with servers.database("pooled") as dbname, contextlib.ExitStack() as stack:
        balancer = PgBalancer(session_directory, servers, backend_weight0=0, num_init_children=1, max_pool=SERVER_CONNECTIONS)
        stack.callback(balancer.stop)
        Routes(servers).await_standby_reads(balancer, "SELECT 1", 60, dbname=dbname)
        pooled, adviser = Application(framework, folder, balancer, dbname), Adviser(balancer, dbname)
        stack.enter_context(pooled.serving())
        pooled.migrate_under_load()
        assert schema_of(servers.primary, dbname) == schema

        adviser.reset()
        alone, together = standby_percent(servers, pooled, 1), standby_percent(servers, pooled, CLIENTS)
        statements = adviser.top().values()
        reasons = sum((Counter(tallies(one, "primary_reasons")) for one in statements if one["is_read"]), Counter())
        print(f"\n{name}: on the standby {alone:.0f} % one at a time, {together:.0f} % with {CLIENTS} at once; the others: {dict(reasons)}")
        print(f"{adviser.probes()} probes; requests repeated: {pooled.repeated}, directly {direct.repeated}")
        print(adviser.bctl.on_terminal("advise").out)
        assert not any(one["pins"] for one in statements)
        assert alone > 50
