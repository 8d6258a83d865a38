"""The README and the guides, followed command by command on machines with Debian's PostgreSQL and a real sshd.

A machine is a set of namespaces whose root is an overlay of this system's. Its accounts, files and network disappear with it, so the
commands run with the host names, ports and paths of the pages. Only the PostgreSQL version, the placeholders in capitals and systemctl
are replaced.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

from support import crashes, processes
from support.examples import code_blocks, translated
from support.lab import namespaces
from support.paths import ROOT, pgbalancer_binary, postgres_bindir, postgres_major, postgres_program
from support.waiting import PATIENCE, await_condition

pytestmark = pytest.mark.pooler_only

GUIDES = """../README INSTALLATION QUICK_START IMPORTING RECIPES POOLING ROUTING MIGRATIONS MONITORING ADVICE CHECKLIST RUNBOOK
    DATA_LOSS PATRONI WATCHDOG KUBERNETES DEPLOYMENT SECOND_SITE""".split()
PAGES = [code_blocks((ROOT / "doc" / f"{name}.md").read_text()) for name in GUIDES]
BLOCKS = {heading: blocks for page in PAGES for heading, blocks in page.items()}
# Heading: the number of its blocks, and the reason.
NOT_RUN = {
    "pgbalancer": (1, "builds the project, and runs these tests"),
    "Installing the chart": (1, "needs Kubernetes; test_helm_chart.py renders the chart with these options"),
    "The virtual address": (1, "the init script starts pgbalancer in this way"),
    "Synchronous mode": (1, "changes the servers' replication; test_synchronous_mode.py applies this block"),
    "Sessions on a standby": (1, "names a site's own user and database; test_standby_sessions.py uses these parameters"),
    "Keep a logical consumer through a failover": (4, "needs PostgreSQL 17; test_failover_slots.py follows it"),
    "The Debian package": (1, "builds the package; test/packages/lifecycle installs it (make check-deb)"),
    "Container": (1, "builds the image; test/packages/run-image runs it (make check-image)"),
    "From source": (1, "builds the project; make deb configures and installs it in the same way"),
}
FOLLOWED: set[str] = set()

INIT = BLOCKS["The first query"][2]
CONF = "/etc/pgbalancer/pgbalancer.conf"
LOGGED_IN = "HOME=$HOME/logged_in"  # keeps a saved login away from the pages' commands, which need none
ADDRESSES = {"pool": "192.0.2.10", "db1": "192.0.2.11", "db2": "192.0.2.12", "db3": "192.0.2.13"}
ADDRESSES |= {"pool2": "192.0.2.14", "pool3": "192.0.2.15", "laptop": "192.0.2.16", "db4": "192.0.2.17"}
PASSWORDS = {"postgres": "top secret", "app": "app-secret", "replicator": "copy"}
NAMES = {
    " 15 main": f" {postgres_major()} main",
    "/15/main": f"/{postgres_major()}/main",
    "systemctl restart pgbalancer": "/etc/init.d/pgbalancer restart",
    "systemctl start pgbalancer": "/etc/init.d/pgbalancer start",
    "USER": "app",
    "DATABASE": "postgres",
    "DIR": "/tmp/second",
    "SLOT": "db3",
}

# The first process of a machine. $0 is an empty directory, $1 the programs' directory, $2 the host name.
BOOT = """
mount -t tmpfs tmpfs "$0"
cd "$0"
mkdir changes work root
mount -t overlay overlay -o lowerdir=/,upperdir=changes,workdir=work root
mount --rbind /dev root/dev
mount -t proc proc root/proc
for private in dev/shm run tmp root home var/log var/lib etc/postgresql etc/pgbalancer etc/ssh; do
    mkdir -p "root/$private"
    mount -t tmpfs -o mode=755 tmpfs "root/$private"
done
chmod 1777 root/tmp root/dev/shm
chmod 700 root/root
case $2 in pool*) cp --remove-destination "$1/pgbalancer" "$1/pgbalancer-server" "$1/bctl" root/usr/bin ;; esac
hostname "$2"
exec chroot root sh -c 'echo booted; exec env --ignore-signal=CHLD sleep infinity'
"""
# The result of installing the packages. A build for another prefix finds its configuration through a link.
INSTALL_PGBALANCER = """
id pgbalancer || useradd --system pgbalancer
usermod --home /var/lib/pgbalancer pgbalancer
install -d -m 750 -o pgbalancer -g pgbalancer /var/lib/pgbalancer
chmod +x /etc/init.d/pgbalancer
built_in=$(pgbalancer --help | grep -o '/[^ ]*/pgbalancer.conf' | head -n 1 | xargs dirname)
[ "$built_in" = /etc/pgbalancer ] || { rm -rf "$built_in"; mkdir -p "${built_in%/*}"; ln -s /etc/pgbalancer "$built_in"; }
"""
# A PostgreSQL that was only unpacked gets the place of an installed one.
INSTALL_POSTGRES = f"""
[ -d /usr/lib/postgresql/{postgres_major()} ] || ln -s {postgres_bindir().resolve().parent} /usr/lib/postgresql/{postgres_major()}
install -d -o postgres -g postgres /var/lib/postgresql /run/postgresql
pg_createcluster 15 main --locale C.UTF-8 -o listen_addresses='*' -o ssl=off \\
    -o shared_buffers=16MB -o fsync=off -o password_encryption=scram-sha-256 -- --no-sync --wal-segsize=1
"""
# Faster than pg_ctlcluster, which waits for two seconds.
START_POSTGRES = f"""
runuser -u postgres -- {postgres_program("pg_ctl")} start -D /var/lib/postgresql/15/main \\
    -o '-c config_file=/etc/postgresql/15/main/postgresql.conf' -l /var/log/postgresql/postgresql-{postgres_major()}-main.log
"""
START_SSHD = """
mkdir /run/sshd
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
printf 'UsePAM yes\\nKexAlgorithms curve25519-sha256\\n' > /etc/ssh/sshd_config
/usr/sbin/sshd
"""


class Machine:
    """Every process of a machine ends when its first process ends, which happens at the latest when the tests end."""

    def __init__(self, directory: Path, name: str, switch: namespaces.Namespace):
        self.network = namespaces.Namespace()
        self._switch, self._name = switch, name
        switch.ip(f"link add {name} type veth peer name eth0 netns {self.network.path}", f"link set {name} master lan up")
        # A successor with the same address also has the same hardware address, so no neighbour cache is stale.
        hardware = f"02:00:00:00:00:{ADDRESSES[name][-2:]}"
        self.network.ip("link set lo up", f"address add {ADDRESSES[name]}/24 dev eth0", f"link set eth0 address {hardware} up")
        unshare = ["unshare", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
        with self.network.entered():
            boot = ["sh", "-ec", BOOT, directory, pgbalancer_binary().resolve().parent, name]
            self._process = processes.spawn(unshare + boot, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert self._process.stdout.readline() == b"booted\n"
        (self._pid,) = processes.children(self._process.pid)
        hosts = "".join(f"{address} {host}.example.com {host}\n" for host, address in ADDRESSES.items())
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{hosts}")

    def stop(self) -> None:
        self._switch.ip(f"link delete {self._name}")
        processes.send_signal(self._pid, signal.SIGKILL)
        self._process.communicate()
        self.network.close()

    def attempt(self, command: str, typed: str = "", user: str = "postgres") -> subprocess.CompletedProcess:
        """Runs a command as root. libpq's programs get the password of `user`, and other programs read `typed`."""
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LANG": "C.UTF-8", "PGPASSWORD": PASSWORDS[user]}
        enter = ["nsenter", f"--target={self._pid}", "--mount", "--uts", "--ipc", "--pid", "--net", "--root", "--wd"]
        argv = [*enter, "bash", "-e", "-o", "pipefail", "-c", "cd /root\n" + translated(command, NAMES)]
        return subprocess.run(argv, input=typed, capture_output=True, text=True, timeout=60 * PATIENCE, env=environment)

    def run(self, command: str, typed: str = "", user: str = "postgres") -> str:
        done = self.attempt(command, typed, user)
        print(f"{self._name}# {command.strip()}\n{done.stdout}{done.stderr}")
        assert done.returncode == 0, (self._name, command, done.stdout, done.stderr)
        return done.stdout

    def write(self, path: str, text: str) -> None:
        assert self.attempt(f"mkdir -p {Path(path).parent}; cat > {path}", text).returncode == 0

    def connect(self, host: str = "localhost", **login) -> psycopg.Connection:
        """Connects from this machine: as `app` to its pgbalancer, or as `postgres` to the server `host`."""
        user, port = ("app", 9999) if host == "localhost" else ("postgres", 5432)
        usual = {"host": ADDRESSES.get(host, "127.0.0.1"), "port": port, "user": user, "password": PASSWORDS[user], "dbname": "postgres"}
        with self.network.entered():
            return psycopg.connect(**usual | login, autocommit=True, connect_timeout=20)

    def ask(self, sql: str, host: str = "localhost", **login):
        with self.connect(host, **login) as connection:
            cursor = connection.execute(sql)
            return cursor.fetchone()[0] if cursor.description else None

    def admits(self, host: str = "localhost", **login) -> bool:
        try:
            self.connect(host, **login).close()
            return True
        except psycopg.OperationalError as error:
            assert "FATAL" in str(error), error
            return False

    # The rest is for pgbalancer's machine.

    admin_password = ""  # of the REST API

    def settings(self) -> dict[str, str]:
        return dict(re.findall(r"^(\w+) = '?(.*?)'?$", self.attempt(f"cat {CONF}").stdout, re.M))

    def configure(self, lines: str) -> None:
        self.run(f"cat >> {CONF}", lines)

    def await_nodes(self, **expected: str) -> None:
        """Waits until pgbalancer has exactly these nodes. A value is the role of a node that is up, or else its status."""

        def reached():
            with self.connect() as connection:
                rows = connection.cursor(row_factory=psycopg.rows.dict_row).execute("SHOW POOL_NODES", prepare=False).fetchall()
            names = {address: name for name, address in ADDRESSES.items()}
            nodes = {names.get(r["hostname"], r["hostname"][:3]): r["role" if r["status"] == "up" else "status"] for r in rows}
            assert nodes == expected, nodes
            return True

        await_condition(reached, 30, f"the nodes are {expected}")

    def accepts_api_login(self, user: str, password: str) -> bool:
        status = self.attempt(f"{LOGGED_IN} bctl login {user}", f"{password}\n").returncode
        assert status in (0, 4)
        return status == 0


class Site:
    """Machines in one network."""

    def __init__(self, session_directory):
        self._directory = session_directory.make("machine")
        self._switch = namespaces.Namespace()
        self._switch.ip("link add lan type bridge", "link set lan up")

    def close(self) -> None:
        self._switch.close()

    @contextlib.contextmanager
    def machine(self, name: str):
        machine = Machine(self._directory, name, self._switch)
        try:
            yield machine
        finally:
            print(machine.attempt("tail -n 40 /var/lib/pgbalancer/*.log /var/log/postgresql/*").stdout)  # shown after a failure
            crashed = crashes.in_text(machine.attempt("cat /var/lib/pgbalancer/*.log").stdout)
            machine.stop()
        assert not crashed, "a process of pgbalancer has crashed"


def install_postgres(machine: Machine) -> None:
    """Includes the quick start's lines for pg_hba.conf and postgresql.conf."""
    machine.run(INSTALL_POSTGRES + START_SSHD)
    machine.run("cat >> /etc/postgresql/15/main/pg_hba.conf", BLOCKS["The first query"][0])
    machine.run("cat >> /etc/postgresql/15/main/postgresql.conf", BLOCKS["The first query"][1])


def start_primary(machine: Machine) -> None:
    install_postgres(machine)
    machine.run(START_POSTGRES + "runuser -u postgres -- psql -v ON_ERROR_STOP=1", f"""
        ALTER ROLE postgres PASSWORD '{PASSWORDS["postgres"]}';
        CREATE ROLE replicator LOGIN REPLICATION PASSWORD '{PASSWORDS["replicator"]}';
        CREATE ROLE app LOGIN PASSWORD '{PASSWORDS["app"]}';
        CREATE TABLE written (n int);
        GRANT ALL ON written TO app;
        CREATE TABLE orders (id int);
        ALTER TABLE orders OWNER TO app;
    """)  # fmt: skip


@pytest.fixture(scope="module")
def site(session_directory):
    missing = [name for name in ("/usr/sbin/sshd", "pg_createcluster") if not shutil.which(name)]
    if obstacle := namespaces.why_impossible() or (missing and f"{missing[0]} is not installed"):
        pytest.skip(obstacle)
    if os.stat("/").st_dev != os.stat("/usr").st_dev or "overlay" not in Path("/proc/filesystems").read_text():
        pytest.skip("this system cannot be overlaid")
    with contextlib.closing(Site(session_directory)) as site:
        yield site


@pytest.fixture(scope="module")
def servers(site):
    """The primary db1 and the standby db2. Each test leaves them in these roles."""
    with site.machine("db1") as db1, site.machine("db2") as db2:
        start_primary(db1)
        install_postgres(db2)
        db2.run("""
            rm -r /var/lib/postgresql/15/main
            runuser -u postgres -- pg_basebackup -d 'host=db1.example.com user=replicator application_name=db2' \\
                -D /var/lib/postgresql/15/main -R -c fast
        """ + START_POSTGRES, user="replicator")  # fmt: skip
        yield db1, db2


@contextlib.contextmanager
def installed(site: Site, primary: Machine, name: str = "pool"):
    """A machine on which the package has just been installed."""
    with site.machine(name) as machine:
        script = (ROOT / "conf/pgbalancer.init.in").read_text()
        machine.write("/etc/init.d/pgbalancer", translated(script, {"@bindir@": "/usr/bin", "@sysconfdir@": "/etc"}))
        machine.run(INSTALL_PGBALANCER)
        yield machine
        machine.attempt("pgbalancer stop -m fast")
    if primary.ask("SELECT pg_is_in_recovery()", "db1"):  # a test with servers of its own has switched over
        return
    # A later `init` refuses to change the passwords of roles that are in use.
    in_use = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename ~ '^pgbalancer'"
    await_condition(lambda: primary.ask(in_use, "db1") == 0)
    # A later `init` would leave failover to the recorded promoter.
    primary.ask("WITH gone AS (DELETE FROM pg_shdescription WHERE description ~ '^pgbalancer promotes') SELECT 0", "db1")


def api_password(report: str) -> str:
    (password,) = re.findall(r"\b[0-9a-f]{32}\b", report)
    return password


@pytest.fixture
def pool(site, servers):
    with installed(site, servers[0]) as machine:
        yield machine


def follows(*headings: str):
    """The test gets the blocks of these sections as the iterator `steps`, and fails if it leaves a block unused."""
    FOLLOWED.update(headings)
    return pytest.mark.parametrize("steps", [headings], indirect=True, ids=["manual"])


@pytest.fixture
def steps(request, pool):
    blocks = iter([block for heading in request.param for block in BLOCKS[heading]])
    yield blocks
    assert list(blocks) == [], "these blocks were not run"


def test_every_block_is_run_or_has_a_reason():
    assert len(BLOCKS) == sum(map(len, PAGES)), "two pages have commands under the same heading"
    others = {heading: len(blocks) for heading, blocks in BLOCKS.items() if heading not in FOLLOWED}
    assert others == {heading: count for heading, (count, _) in NOT_RUN.items()}


class TestAfterInit:
    """These tests share one installation. Each of them also passes alone."""

    @pytest.fixture(scope="class")
    def pool(self, site, servers):
        with installed(site, servers[0]) as machine:
            machine.admin_password = api_password(machine.run(INIT))
            yield machine

    @follows("The first query")
    def test_recipe_first_query(self, servers, pool, steps):
        assert next(steps) in servers[0].run("cat /etc/postgresql/15/main/pg_hba.conf")
        assert next(steps) in servers[0].run("tail /etc/postgresql/15/main/postgresql.conf")
        assert next(steps) == INIT
        assert "db2.example.com" in pool.run(next(steps), user="app")
        assert "db2.example.com" in pool.run(next(steps))
        assert pool.attempt("HOME=/nonexistent runuser -u nobody -- bctl nodes").returncode == 4

    @follows("Turn TLS on")
    def test_recipe_tls(self, pool, steps):
        assert pool.admits(sslmode="disable")
        pool.run(next(steps))
        pool.configure(next(steps))
        assert "TLSv1" in pool.run(next(steps), user="app")
        assert pool.admits(sslmode="require") and not pool.admits(sslmode="disable")

    @follows("Rotate the passwords")
    def test_recipe_rotation(self, pool, steps):
        old = pool.settings()
        with pool.connect() as session:
            for _ in range(3):
                pool.run(next(steps))
            session.execute("INSERT INTO written VALUES (1)")
        new = pool.settings()
        for user, setting in ("pgbalancer", "health_check"), ("pgbalancer", "auth"), ("pgbalancer_admin", "cluster_admin"):
            assert pool.admits("db1", user=user, password=new[f"{setting}_password"])
            assert not pool.admits("db1", user=user, password=old[f"{setting}_password"])

        key = pool.run("bctl -F json apikey create script | jq -r .key").strip()
        assert pool.accepts_api_login("admin", pool.admin_password)
        pool.run(f"{LOGGED_IN} bctl nodes")
        pool.run(next(steps))
        assert pool.attempt(f"{LOGGED_IN} bctl nodes").returncode == 4
        pool.run(f"BCTL_TOKEN={key} bctl nodes")
        assert pool.accepts_api_login("admin", pool.admin_password)

        # New connections of the running service use the new passwords.
        pool.ask("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename ~ '^pgbalancer'", "db1")
        await_condition(pool.admits)
        await_condition(lambda: pool.attempt("bctl health").returncode == 0)

    @follows("Reset the REST admin password")
    def test_lost_admin_password(self, pool, steps):
        lost, pool.admin_password = pool.admin_password, "the new password"
        pool.run("bctl user add anna --role=operator", "password of anna\n")
        pool.run(next(steps), f"{pool.admin_password}\n")
        assert pool.accepts_api_login("admin", pool.admin_password)
        assert not pool.accepts_api_login("admin", lost)
        assert pool.accepts_api_login("anna", "password of anna")

    @follows("From your laptop")
    def test_the_dashboard_through_ssh(self, site, pool, steps):
        with site.machine("laptop") as laptop:
            key = laptop.run("mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")
            pool.run(START_SSHD + "useradd --create-home visitor")
            pool.write("/home/visitor/.ssh/authorized_keys", key)
            laptop.run("ssh-keyscan pool.example.com > .ssh/known_hosts")
            laptop.run(f"setsid -f {next(steps).strip().replace('ACCOUNT', 'visitor')} &> /dev/null")
            await_condition(lambda: "<html" in laptop.attempt("curl -f http://localhost:8080/").stdout)
            login = json.dumps({"username": "admin", "password": pool.admin_password})
            assert "token" in laptop.run("curl -f --json @- -H 'Origin: http://localhost:8080' localhost:8080/api/v1/auth/login", login)

    @follows("Add a standby", "Remove a standby")
    def test_adding_and_removing_a_standby(self, site, pool, steps):
        with site.machine("db3") as db3, pool.connect() as session:
            install_postgres(db3)
            db3.run(START_POSTGRES)
            db3.run(next(steps), user="replicator")
            assert "db3.example.com" in pool.run(next(steps))
            pool.await_nodes(db1="primary", db2="standby", db3="standby")

            pool.ask("SELECT pg_create_physical_replication_slot('db3')", "db1")
            pool.run(next(steps))
            pool.run("pgbalancer init")
            pool.await_nodes(db1="primary", db2="standby", db3="detached")
            db3.run(next(steps))
            assert db3.attempt("pg_ctlcluster 15 main start").returncode != 0
            pool.run(next(steps))
            pool.run(next(steps))
            assert pool.ask("SELECT count(*) FROM pg_replication_slots", "db1") == 0
            pool.run("pgbalancer init")
            pool.await_nodes(db1="primary", db2="standby")
            assert not [name for name in pool.settings() if name.endswith("2")]
            session.execute("INSERT INTO written VALUES (1)")

    @follows("Choose pool sizes")
    def test_recipe_pool_sizes(self, pool, steps):
        pool.run(next(steps))
        assert "20" in pool.run("bctl config get default_pool_size")
        assert "100" in pool.run(next(steps))
        assert pool.admits()
        pool.run(next(steps))

    @follows("Databases and users with settings of their own")
    def test_a_database_on_a_plain_server(self, pool, steps):
        pool.configure(next(steps))
        pool.run("bctl reload")
        assert pool.ask("SELECT pg_is_in_recovery()", dbname="reports")
        pool.run(f"sed -i -E '/^(database|user)_/d' {CONF}; bctl reload")

    @follows("Reads on standbys", "Top statements and advice", "Prometheus")
    def test_looking_at_the_traffic(self, pool, steps):
        assert "locks" in pool.run(next(steps), user="app")
        pool.ask("SELECT count(*) FROM orders")
        assert "FROM orders" in pool.run(next(steps))
        assert 'hostname="db2.example.com"} 1' in pool.run(next(steps))

    @follows("Tickets", "WAIT FOR LSN")
    def test_passing_a_commit_to_another_session(self, pool, steps):
        for block in steps:
            asking, telling = block.splitlines()
            with pool.connect() as writer, pool.connect() as reader:
                writer.execute("INSERT INTO written VALUES (1)")
                (position,) = writer.execute(asking).fetchone()
                reader.execute(re.sub("'.*'", f"'{position}'", telling))

    @follows("Migrations")
    def test_readers_pass_a_blocked_migration(self, pool, steps):
        with ThreadPoolExecutor() as background, pool.connect("db1") as reader:
            reader.execute("BEGIN; SELECT FROM orders")
            migration = background.submit(pool.run, "exec 2>&1\n" + next(steps), user="app")
            await_condition(lambda: "table lock" in pool.attempt("bctl sessions").stdout)
            assert pool.ask("SELECT count(*) FROM orders", "db1") == 0
        assert "NOTICE" in migration.result()

    @follows("Another tool manages failover")
    def test_entering_a_password(self, pool, steps):
        pool.run(f"sed -i 's/^auth_/#&/' {CONF}; pgbalancer reload")
        assert not pool.admits()
        pool.run(next(steps), PASSWORDS["app"] + "\n")
        assert pool.ask("SELECT current_user") == "app"
        pool.run(f"sed -i 's/^#auth_/auth_/' {CONF}; : > /etc/pgbalancer/pool_passwd; pgbalancer reload")

    @follows("You are not root, or you need a second pgbalancer")
    def test_a_second_pgbalancer_without_root(self, pool, steps):
        pool.run("runuser -u nobody -- env HOME=/tmp bash -e", translated(next(steps), NAMES))
        assert pool.admits(port=9999) and pool.admits(port=10000)
        assert "DISALLOW_TO_FAILOVER" in pool.run("bctl -f DIR/pgbalancer.conf config get backend_flag0")
        pool.run("pgbalancer -f DIR/pgbalancer.conf stop -m fast")
        pool.ask("DROP OWNED BY second; DROP ROLE second", "db1")

    @follows("Set up ssh for recovery", "Production checklist", "What would be lost now", "The first failover", "After a failover")
    def test_failover_and_recovery_over_ssh(self, servers, pool, steps):
        assert pool.attempt("runuser -u pgbalancer -- ssh -o BatchMode=yes postgres@db1.example.com true").returncode == 255
        key = pool.run(next(steps)).strip()
        authorize = next(steps).replace("PUBLIC_KEY", key) + next(steps)  # test_units.py shows the effect of the polkit rule
        for server in servers:
            server.run(authorize)
        pool.run(next(steps))
        pool.run(next(steps))
        assert pool.run("bctl config get auto_recovery").split()[0] == "on"

        pool.run(next(steps))
        assert "successor\t1" in pool.run(next(steps))
        pool.run(next(steps))
        with pool.connect() as session:
            servers[0].run(next(steps))
            written_at = "INSERT INTO written VALUES (2) RETURNING host(inet_server_addr())"
            assert session.execute(written_at).fetchone() == (ADDRESSES["db2"],)
            assert re.search("db2.example.com.*primary", pool.run(next(steps)))
            assert "failover" in pool.run(next(steps))
            pool.run(next(steps))
            assert pool.ask("SELECT pg_is_in_recovery()", "db1")
            forecast = next(steps)
            await_condition(lambda: "successor\t0" in pool.run(forecast))
            pool.run(next(steps))
            assert session.execute(written_at).fetchone() == (ADDRESSES["db1"],)
        pool.await_nodes(db1="primary", db2="standby")
        await_condition(lambda: pool.ask("SELECT count(*) FROM written WHERE n = 2", "db2") == 2)


@follows("With your own servers")
def test_the_readme_leads_to_a_first_query(pool, steps):
    init, rest = next(steps).split("\n", 1)
    pool.run(init)
    assert "(1 row)" in pool.run(rest, user="app")
    pool.await_nodes(db1="primary", db2="standby")


@follows("Setting up three machines")
def test_three_pgbalancers_with_the_watchdog(site, servers, pool, steps):
    password = api_password(pool.run(next(steps)))
    pool.configure(next(steps).replace("KEY", "5f" * 32))
    pool.run(next(steps))
    archive, start, members = pool.attempt("base64 setup.tar").stdout, next(steps), next(steps)
    with installed(site, servers[0], "pool2") as second, installed(site, servers[0], "pool3") as third:
        for number, machine in enumerate((pool, second, third)):
            machine.run("base64 -d > setup.tar", archive)
            machine.run(start.replace("node_id = 0", f"node_id = {number}"))
        await_condition(lambda: sorted(re.findall("LEADER|STANDBY", pool.run(members))) == ["LEADER", "STANDBY", "STANDBY"], 30)
        write = "psql -h 192.0.2.100 -p 9999 -U app -c 'INSERT INTO written VALUES (1)' postgres"
        await_condition(lambda: servers[1].run(write, user="app"), 30)
        third.run("pgbalancer init")  # as in the recipes
        assert third.settings()["failover_require_writable"] == "on"
        assert third.accepts_api_login("admin", password) and not third.accepts_api_login("admin", "wrong")
        for machine in pool, second, third:
            machine.run("pgbalancer stop -m fast")


def start_patroni(machine: Machine, name: str) -> None:
    """The members db1 and db2 keep Patroni's state themselves, with Raft. Only db1 may create the cluster."""
    settings = {
        "scope": "shop",
        "name": name,
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{name}.example.com:8008"},
        "raft": {"self_addr": f"{ADDRESSES[name]}:2222", "partner_addrs": [f"{ADDRESSES['db2' if name == 'db1' else 'db1']}:2222"]},
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{name}.example.com:5432",
            "data_dir": "/var/lib/postgresql/data",
            "bin_dir": str(Path(postgres_program("postgres")).parent),
            "authentication": {
                "superuser": {"username": "postgres", "password": PASSWORDS["postgres"]},
                "replication": {"username": "replicator", "password": PASSWORDS["replicator"]},
            },
            "pg_hba": ["host all,replication all 127.0.0.1/32 trust", *BLOCKS["The first query"][0].splitlines()],
            "parameters": {"password_encryption": "scram-sha-256", "shared_buffers": "16MB"},
            "basebackup": [{"checkpoint": "fast"}],
        },
    }
    if name == "db1":
        settings["bootstrap"] = {"dcs": {"loop_wait": 1}, "initdb": ["no-sync"]}
    machine.write("/etc/patroni.yml", json.dumps(settings))
    machine.run("""
        install -d -o postgres /var/lib/postgresql /run/postgresql /var/log/postgresql
        cd /var/lib/postgresql
        setsid -f runuser -u postgres -- env -u PGPASSWORD patroni /etc/patroni.yml < /dev/null &> /var/log/postgresql/patroni.log
    """)  # fmt: skip


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("patroni"), reason="patroni is not installed")
class TestWithPatroni:
    @pytest.fixture
    def pool(self, site, session_directory):
        """In a network of its own, because the servers of the other tests have the same addresses."""
        with contextlib.closing(Site(session_directory)) as own, own.machine("db1") as db1, own.machine("db2") as db2:
            start_patroni(db1, "db1")
            start_patroni(db2, "db2")
            await_condition(lambda: db2.attempt("curl -f http://db2:8008/replica").returncode == 0, 90, "Patroni has made a replica")
            db1.ask(f"CREATE ROLE app LOGIN PASSWORD '{PASSWORDS['app']}'", "db1")
            with installed(own, db1) as machine:
                yield machine

    @follows("Following Patroni")
    def test_pgbalancer_follows_a_switchover(self, pool, steps):
        assert "backend_discovery = 'patroni:http://db1.example.com:8008,http://db2.example.com:8008'" in pool.run(next(steps))
        assert "(1 row)" in pool.run(next(steps), user="app")
        with pool.connect() as session:
            pool.run("curl -f -d @- http://db1:8008/switchover", json.dumps({"leader": "db1", "candidate": "db2"}))
            pool.await_nodes(db1="standby", db2="primary")
            session.execute("CREATE TEMP TABLE t ()")


def set_up_ssh(pool: Machine, servers: dict[str, Machine]) -> None:
    make_key, authorize, _, first_login, check = BLOCKS["Set up ssh for recovery"]
    key = pool.run(make_key).strip()
    for server in servers.values():
        server.run(authorize.replace("PUBLIC_KEY", key))
    pool.run(first_login.replace("db1.example.com db2.example.com", " ".join(f"{name}.example.com" for name in servers)))
    pool.run(check)


def at_terminal(machine: Machine, command: str) -> str:
    """Answers yes to the command's question."""
    return machine.run(f"script -qec '{command.strip()}' /dev/null", "y\n")


@pytest.mark.long
class TestSecondSite:
    @pytest.fixture
    def machines(self, site, session_directory):
        """In a network of its own, because the servers of the other tests have the same addresses."""
        with contextlib.ExitStack() as stack:
            own = stack.enter_context(contextlib.closing(Site(session_directory)))
            machines = {name: stack.enter_context(own.machine(name)) for name in ("db1", "db2", "db3", "db4")}
            start_primary(machines["db1"])
            yield machines | {name: stack.enter_context(installed(own, machines["db1"], name)) for name in ("pool", "pool2")}

    @pytest.fixture
    def pool(self, machines):
        return machines["pool"]

    @follows("Set up the second site", "Watch the second site", "Swap the sites", "Take over after a disaster", "Bring the lost site back")
    def test_the_guide_leads_through_a_swap_and_a_disaster(self, machines, steps):
        a, b, copy = machines["pool"], machines["pool2"], next(steps)
        for name, source in ("db2", "db1"), ("db3", "db1"), ("db4", "db3"):
            if name == "db3":
                a.run(INIT)
                set_up_ssh(a, {name: machines[name] for name in ("db1", "db2")})
            install_postgres(machines[name])
            machines[name].run(START_POSTGRES)
            machines[name].run(translated(copy, {"=db3": f"={name}", "=db1": f"={source}"}), user="replicator")
        b.run(next(steps))
        set_up_ssh(b, {name: machines[name] for name in ("db3", "db4")})
        b.await_nodes(db3="standby_leader", db4="standby")
        assert "db1.example.com:5432" in at_terminal(b, next(steps))

        a.ask("INSERT INTO written VALUES (1)")
        follow, take_over = next(steps), next(steps)
        at_terminal(a, follow)
        assert "no WAL is missing" in at_terminal(b, take_over)
        b.ask("INSERT INTO written VALUES (2)")
        at_terminal(b, translated(follow, {"db3": "db1", "db4": "db2"}))
        at_terminal(a, take_over)
        b.run("bctl parameters set wal_receiver_timeout=5s")
        a.ask("INSERT INTO written VALUES (3)")
        await_condition(lambda: b.ask("SELECT sum(n) FROM written") == 6, 30)

        site_a = [machines[name].network for name in ("pool", "db1", "db2")]
        for network in site_a:
            network.ip(*(f"route add blackhole {ADDRESSES[name]}" for name in ("pool2", "db3", "db4")))
        a.ask("INSERT INTO written VALUES (100)")
        await_condition(lambda: "state\tsilent" in b.attempt("bctl site").stdout, 30)
        await_condition(lambda: b.ask("SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'", "db3") == 0, 30)
        at_terminal(b, "bctl site")
        at_terminal(b, next(steps))
        b.ask("INSERT INTO written VALUES (4)")
        for network in site_a:
            network.ip(*(f"route del blackhole {ADDRESSES[name]}" for name in ("pool2", "db3", "db4")))
        assert "saved" in at_terminal(a, next(steps))
        a.await_nodes(db1="standby_leader", db2="standby")
        await_condition(lambda: a.ask("SELECT sum(n) FROM written") == 10, 30)


@follows("PostgreSQL runs on the same machine")
def test_server_on_the_same_machine(pool, steps):
    start_primary(pool)
    pool.run("unset PGPASSWORD\n" + next(steps))
    assert pool.ask("SELECT count(*) FROM written") == 0


@follows("You have no superuser login", "Upgrading and removing")
def test_without_a_superuser_and_removing(pool, steps):
    pool.run("unset PGPASSWORD\n" + next(steps))
    pool.run(next(steps))
    pool.run("unset PGPASSWORD\n" + next(steps))
    pool.await_nodes(db1="primary", db2="standby")
    assert "recovery_command" in pool.settings()

    pool.run("pgbalancer stop -m fast")
    pool.run(next(steps))
    assert pool.ask("SELECT count(*) FROM pg_roles WHERE rolname ~ '^pgbalancer'", "db1") == 0


@pytest.mark.parametrize("old", ["pgpool", "pgbouncer"])
@follows("Moving from pgpool-II or pgbouncer")
def test_the_recipe_imports_another_poolers_configuration(pool, steps, old):
    if old == "pgpool":
        path = "/etc/pgpool2/pgpool.conf"
        pool.write(path, "backend_clustering_mode = 'streaming_replication'\nbackend_hostname0 = 'db1.example.com'\n")
        pool.write("/etc/pgpool2/pool_passwd", f"app:TEXT{PASSWORDS['app']}\n")
    else:
        path = "/etc/pgbouncer/pgbouncer.ini"
        general = "listen_addr = localhost\nlisten_port = 9999\nauth_type = scram-sha-256\nauth_file = /etc/pgbouncer/userlist.txt\n"
        pool.write(path, f"[databases]\n* = host=db1.example.com\n[pgbouncer]\n{general}")
        pool.write("/etc/pgbouncer/userlist.txt", f'"app" "{PASSWORDS["app"]}"\n')
    pool.run(next(steps).replace("/etc/pgpool2/pgpool.conf", path))
    pool.run(f"rm -r {Path(path).parent}")
    pool.run(next(steps))
    pool.await_nodes(db1="primary", db2="standby")
    assert pool.ask("INSERT INTO written VALUES (1) RETURNING current_user") == "app"
    assert "database_hostname0" not in pool.settings()
    assert "database_hostname0" not in pool.settings()
