"""Fixtures of the system tests: one cluster per pytest process, a database per test, pgbalancer as configured.

`target` is what a test of behaviour common to pgbalancer and PostgreSQL talks to; `cluster.primary` is the oracle
beside it.
"""

import contextlib
import functools
import gc
import itertools

import pytest

import areas
from support import comparison, crashes, encryption
from support.authority import Authority
from support.balancer import DIRECT, Direct, PgBalancer
from support.bouncer import ORACLE, Bouncer
from support.encrypted_server import EncryptedServer
from support.guarded_cluster import GuardedCluster
from support.holding_proxy import HoldingProxy
from support.incident import Incident
from support.installation import Installation
from support.lab import namespaces
from support.lab.laboratory import Laboratory
from support.moving_cluster import ADMIN, MovingCluster, primary_of, states
from support.network import Cables
from support.paths import postgres_major
from support.patroni import PatroniCluster
from support.peers import Peers
from support.postgres import PostgresCluster
from support.raw_client import connected
from support.tempdirs import SessionDirectory
from support.two_sites import TwoSites
from support.waiting import PATIENCE, await_condition

_database_number = itertools.count(1)


# Begun first: processes that share the files would wait for the one that got such a file last.
SLOWEST = ("test_interrupted_waits",
           "test_ordinary_year", "test_failover", "test_recovery", "test_supervisor", "test_switchover", "test_streaming",
           "test_worker_kill", "test_routing_retry", "test_peers_failover", "test_watchdog", "test_online_upgrade")


def pytest_addoption(parser):
    parser.addoption("--area", action="append", choices=list(areas.AREAS), help="run the tests of this area; can be repeated")
    parser.addoption("--quick", action="store_true", help="run the tests that `make check` runs")


def pytest_ignore_collect(collection_path, config):
    file = collection_path.stem
    if not collection_path.match("test_*.py"):
        return None
    other_area = collection_path.parent.name not in (config.getoption("area") or areas.AREAS)
    return other_area or (config.getoption("quick") and not areas.is_named(areas.QUICK, file)) or None


def pytest_pycollect_makemodule(module_path):
    if module_path.parent.name not in areas.AREAS:
        raise pytest.UsageError(f"{module_path.name} belongs to no area: move it to an area's folder")


def pytest_collection_modifyitems(config, items):
    if config.getoption("quick"):
        items[:] = [item for item in items if areas.is_named(areas.QUICK, item.path.stem, item.name)]
    for item in items:
        own = item.get_closest_marker("timeout")
        default = float(config.getini("timeout")) * (5 if item.get_closest_marker("long") else 1)
        item.add_marker(pytest.mark.timeout((own.args[0] if own else default) * PATIENCE), append=False)
        if (since := item.get_closest_marker("since_postgres")) and postgres_major() < since.args[0]:
            item.add_marker(pytest.mark.skip(reason=f"needs PostgreSQL {since.args[0]}"))
        if (before := item.get_closest_marker("before_postgres")) and postgres_major() >= before.args[0]:
            item.add_marker(pytest.mark.skip(reason=f"PostgreSQL {before.args[0]} has dropped what this tests"))
    items.sort(key=lambda item: not item.path.stem.startswith(SLOWEST))
    if DIRECT:
        skip = pytest.mark.skip(reason="about pgbalancer; the target is PostgreSQL itself")
        for item in items:
            if item.get_closest_marker("pooler_only"):
                item.add_marker(skip)
    if encryption.insisted_on:
        for item in items:
            if plain := item.get_closest_marker("plain_only"):
                item.add_marker(pytest.mark.skip(reason=plain.args[0]))


def pytest_collection_finish():
    """Otherwise each full garbage collection visits all collected tests, and stops the running one for a tenth of a second."""
    gc.freeze()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    """A test fails if one of pgbalancer's processes has crashed, unless it is marked `crashes`."""
    report = (yield).get_result()
    if call.when == "teardown" and (crashed := crashes.found()) and not item.get_closest_marker("crashes"):
        report.longrepr = "\n".join(["a process of pgbalancer has crashed:", *crashed, report.longreprtext])
        report.outcome = "failed"


@pytest.fixture(scope="session")
def session_directory(pytestconfig):
    directory = SessionDirectory()
    pytestconfig.add_cleanup(directory.remove)  # after the last test's logs were searched for crashes
    return directory


@pytest.fixture(scope="session")
def cluster(session_directory):
    """One primary, shared by all tests of this process: leave roles and settings as you found them."""
    cluster = PostgresCluster(session_directory)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def pair(session_directory):
    """A primary and a standby of the module's own."""
    cluster = PostgresCluster(session_directory, standbys=1)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def trio(session_directory):
    """A primary and two standbys of the module's own."""
    cluster = PostgresCluster(session_directory, standbys=2)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def servers(session_directory):
    """A cluster of the module's own that asks for passwords, for `pgbalancer init`."""
    cluster = GuardedCluster(session_directory)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def server(session_directory):
    """A server with TLS, of the module's own."""
    made = EncryptedServer(session_directory)
    yield made
    made.cluster.stop()


@pytest.fixture(scope="module")
def authority(session_directory):
    return Authority(session_directory.make("tls"))


@pytest.fixture
def stack():
    """An ExitStack that is closed when the test ends."""
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def incident(session_directory, cluster, dbname):
    with contextlib.ExitStack() as stack:
        yield Incident(session_directory, stack, cluster, dbname)


@pytest.fixture
def dbname(cluster):
    """A fresh database, owned by app."""
    with cluster.database(f"test{next(_database_number)}") as name:
        yield name


def _start(session_directory, cluster, **settings):
    # Other tests' pgbalancers may be connected to this cluster, and must not delay a smart shutdown.
    settings = {"shutdown_delay": 0, "shutdown_spread": 0} | settings
    return Direct(cluster) if DIRECT else PgBalancer(session_directory, cluster, **settings)


@pytest.fixture(scope="session")
def transaction_balancer(session_directory, cluster):
    """pgbalancer in transaction mode with default settings, shared by all tests of this process."""
    balancer = _start(session_directory, cluster)
    yield balancer
    balancer.stop()


@pytest.fixture(scope="session")
def session_balancer(session_directory, cluster):
    balancer = _start(session_directory, cluster, pool_mode="session")
    yield balancer
    balancer.stop()


@pytest.fixture
def balancer(transaction_balancer):
    """The shared pgbalancer in transaction mode; it must be as healthy after the test as before."""
    if DIRECT:
        yield transaction_balancer
        return
    workers = transaction_balancer.worker_pids()
    assert workers, "pgbalancer has no worker"
    yield transaction_balancer
    assert transaction_balancer.worker_pids() == workers, "a worker died:\n" + transaction_balancer.log_text()[-5000:]


@pytest.fixture(params=["transaction", "session"])
def target(request):
    """pgbalancer in each pool mode: for tests whose outcome must not depend on it."""
    return request.getfixturevalue(f"{request.param}_balancer")


@pytest.fixture
def make_balancer(session_directory, cluster):
    """make_balancer(**settings) starts a pgbalancer of the test's own; see PgBalancer for the arguments."""
    made = []

    def make(**settings):
        balancer = _start(session_directory, cluster, **settings)
        made.append(balancer)
        return balancer

    yield make
    for balancer in made:
        balancer.stop()


@pytest.fixture
def proxy(cluster):
    """A HoldingProxy in front of the primary. Give make_balancer() its `backends`."""
    with contextlib.closing(HoldingProxy(cluster.primary.port)) as made:
        yield made


@pytest.fixture
def make_bouncer(session_directory, cluster):
    """make_bouncer(databases, **settings) starts pgbalancer under the name pgbouncer; see Bouncer for the arguments."""
    made = []

    def make(*databases, start=True, **settings):
        if settings.get("oracle") and (not ORACLE.exists() or ORACLE.is_symlink()):
            pytest.skip("pgbouncer is not installed")
        made.append(Bouncer(session_directory, cluster, *databases, start=False, **settings))
        if start:
            made[-1].start()
        return made[-1]

    yield make
    for bouncer in made:
        bouncer.stop()
        print(bouncer.log_text()[-10000:])  # shown if the test has failed


@pytest.fixture(params=["pgbalancer", "pgbouncer"])
def make_either(request, make_bouncer):
    """As make_bouncer, once with each program: for tests of what both must do."""
    return functools.partial(make_bouncer, oracle=request.param == "pgbouncer")


@pytest.fixture
def installation(session_directory):
    """A directory for `pgbalancer init`."""
    made = Installation(session_directory.make("installation"))
    yield made
    made.run("stop", "-m", "fast")
    made.conf.unlink(missing_ok=True)  # otherwise the next installation would leave failover to this one


@pytest.fixture(scope="module")
def module_balancer(session_directory, cluster):
    """As make_balancer, but one with the same settings is shared by all tests of a module."""
    made = {}

    def make(**settings):
        key = tuple(sorted(settings.items()))
        if key not in made:
            made[key] = _start(session_directory, cluster, **settings)
        return made[key]

    yield make
    for balancer in made.values():
        balancer.stop()


@pytest.fixture(scope="module")
def one_server(module_balancer):
    """One worker with one server connection, shared by the tests of a module."""
    return module_balancer(num_init_children=1, max_pool=1)


@pytest.fixture(scope="module")
def three_servers(module_balancer):
    """One worker with three server connections: one for a pinned session, and two for others."""
    return module_balancer(num_init_children=1, max_pool=3)


@pytest.fixture
def single_server_balancer(make_balancer):
    """One worker with one server connection: every session shares it, so whatever one leaves behind meets the next."""
    return make_balancer(num_init_children=1, max_pool=1)


@pytest.fixture
def raw(dbname):
    """raw(target, **parameters) gives a logged-in RawClient on the test's database, closed at the end."""
    with contextlib.ExitStack() as stack:

        def connect(target, dbname=dbname, **parameters):
            return stack.enter_context(connected(target, dbname, **parameters))

        yield connect


EMPTY = "DROP OWNED BY app CASCADE"


@pytest.fixture(scope="session")
def oracle_dbname(cluster):
    """A database for conversations with PostgreSQL directly, emptied and used again: nothing caches what is in it."""
    with cluster.database("oracle") as name:
        yield name


@pytest.fixture(scope="session")
def oracle_answers():
    """What PostgreSQL said in a conversation: another pool mode is measured by the same."""
    return {}


@pytest.fixture(scope="session")
def lasting_dbname(cluster):
    """lasting_dbname(target, setup): a database for many conversations with that one, prepared by the SQL in `setup`."""
    made = {}
    with contextlib.ExitStack() as databases:

        def dbname_of(target, setup: str):
            if (target, setup) not in made:
                dbname = databases.enter_context(cluster.database(f"same{next(_database_number)}"))
                cluster.primary.query(setup, dbname=dbname, user="app")
                made[target, setup] = dbname
            return made[target, setup]

        yield dbname_of


@pytest.fixture
def same(request, cluster, oracle_dbname, oracle_answers, lasting_dbname):
    """same(target, *steps, setup=…, **how) holds a conversation with the target and with PostgreSQL directly, in a database
    each, prepared by the SQL in `setup`; the replies must be equal. Returns PostgreSQL's, so that a test can say what it relies on.

    Without a `setup`, or where the conversation does not touch what it made (`touches=False`), the target's database serves the
    next one too. What the conversation itself has made is dropped through the target, which thereby hears of it.
    """

    def ask_oracle(steps, setup, how):
        if setup:
            cluster.primary.query(setup, dbname=oracle_dbname, user="app")
        replies = comparison.hold(cluster.primary, oracle_dbname, steps, **how)
        cluster.primary.query(EMPTY, dbname=oracle_dbname, user="app")
        return replies

    def ask(target, steps, setup, touches, how):
        if setup and touches:
            with cluster.database(f"same{next(_database_number)}") as dbname:
                cluster.primary.query(setup, dbname=dbname, user="app")
                return comparison.hold(target, dbname, steps, **how)
        dbname = lasting_dbname(target, setup)
        replies = comparison.hold(target, dbname, steps, **how)
        if not setup:
            with connected(target, dbname) as owner:
                owner.rows(EMPTY)
        return replies

    def run(target, *steps, setup: str = "", touches: bool = True, **how):
        conversation = (request.node.originalname, steps, setup, repr(how))
        if conversation not in oracle_answers:
            oracle_answers[conversation] = ask_oracle(list(steps), setup, how)
        got = ask(target, list(steps), setup, touches, how)
        comparison.assert_same(list(steps), got, oracle_answers[conversation])
        return oracle_answers[conversation]

    return run


@pytest.fixture
def moving(session_directory):
    """A primary (node 0) and two standbys of the test's own, which it may wear out, with a table `written`."""
    cluster = MovingCluster(session_directory)
    cluster.primary.query("CREATE TABLE written (n int); GRANT ALL ON written TO app")
    cluster.await_replay()
    yield cluster
    cluster.stop()


@pytest.fixture
def guard(moving, session_directory):
    """guard(**settings): a pgbalancer that may change the servers of `moving`, and loses no time about it. It knows them all."""
    made = []

    def make(**settings):
        balancer = PgBalancer(session_directory, moving, **ADMIN | {"failover_confirm_time": 0} | settings)
        made.append(balancer)
        await_condition(lambda: primary_of(balancer) is not None, what="the primary is known")
        await_condition(
            lambda: not any("connecting" in state for state in states(balancer)[: len(moving.nodes)]),
            what="every server was looked at",
        )
        return balancer

    yield make
    for balancer in made:
        balancer.stop()
        print(balancer.log_text()[-5000:])  # shown if the test has failed


@pytest.fixture
def sites(session_directory):
    """Two sites of the test's own, whose pgbalancers it starts."""
    with contextlib.closing(TwoSites(session_directory)) as made:
        yield made


@pytest.fixture(scope="module")
def patroni(session_directory):
    """A real Patroni with a leader and a replica, shared by the tests of a module. It takes some seconds to start."""
    with PatroniCluster(session_directory) as members:
        yield members


@pytest.fixture
def cables():
    if not Cables.possible():
        pytest.skip("no network namespaces here")
    cables = Cables(2)
    yield cables
    cables.remove()


@pytest.fixture
def guards(session_directory, moving, guard):
    """guards(count, **settings): that many pgbalancers, which agree if they are several. The leader comes first."""
    made = []

    def make(count: int, **settings):
        if count == 1:
            return [guard(**settings)]
        peers = Peers(session_directory, moving, count, **ADMIN | {"failover_confirm_time": 0} | settings)
        made.append(peers)
        peers.start()
        leader = peers.balancers[peers.await_leader()]
        return sorted(peers.balancers, key=lambda balancer: balancer is not leader)

    yield make
    for peers in made:
        peers.stop()


@pytest.fixture
def laboratory(session_directory):
    """laboratory(hosts=3, **how): machines of the test's own with a pgbalancer each, see support/lab."""
    obstacle = namespaces.why_impossible()
    if obstacle:
        pytest.skip(obstacle)
    made = []

    def make(*hosts, **how):
        made.append(Laboratory(session_directory, *hosts, **how))
        return made[-1]

    yield make
    for lab in made:
        print(lab.story()[-100000:])  # shown if the test has failed
        lab.close()
