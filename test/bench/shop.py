"""A small web shop, written with Django and with Sequelize: how many of its reads reach a standby that lags, and how many are stale.

This file runs the servers and plays the visitors. README.md has the method.

A page answers with the versions that it `saw` and `wrote`, such as {"orders 7": 215} for the newest order of customer 7.
A read is stale if it saw a lower version than a page had written before the request began.
"""

import contextlib
import http.client
import json
import os
import random
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

import shop_logs
from procfs import MachineSample, server_cpu_us
from proxies import DATABASE, USER, Direct, PgBalancer, PgPool, Proxy, Setup
from support import processes
from support.frameworks import FETCHED, LIBRARIES
from support.paths import BUILD, ROOT
from support.ports import free_port
from support.postgres import HOST, PostgresCluster
from support.waiting import await_condition

_HERE = Path(__file__).resolve().parent
_PROGRAMS = {"django": [sys.executable, str(_HERE / "shop_django.py")], "sequelize": ["node", str(_HERE / "shop_sequelize.js")]}
CELLS = {f"shop-{framework}-{lag_ms}": (framework, lag_ms) for framework in _PROGRAMS for lag_ms in (0, 20, 200)}

_CUSTOMERS, _PRODUCTS = 200, 500
_CLICKS_PER_SECOND, _CLIENTS, _WARM_UP_SECONDS = 30, 16, 1
# The pages of one click, and their share in per cent. A form redirects to the page that shows its result.
_MIX = {
    ("listing",): 36,
    ("product",): 36,
    ("account",): 6,
    ("cart",): 4,
    ("add", "cart"): 8,
    ("login", "account"): 5,
    ("checkout", "account"): 3,
    ("review", "product"): 2,
}
_TEMPLATE = "filled"


@dataclass(frozen=True)
class _Click:
    due: float  # seconds from the start
    customer: int
    pages: tuple[str, ...]
    product: int


@dataclass(frozen=True)
class _Answer:
    seconds: float
    checked: int
    stale: int


def _clicks(seed: int, seconds: float) -> list[_Click]:
    """The clicks come at random times, in the proportions of the mix. A product's popularity follows Zipf's law."""
    rng = random.Random(seed)
    deck = [pages for pages, share in _MIX.items() for _ in range(round(share / 100 * _CLICKS_PER_SECOND * seconds))]
    ranks = range(1, _PRODUCTS + 1)
    products = rng.choices(ranks, [1 / rank for rank in ranks], k=len(deck))
    clicks = [_Click(rng.uniform(0, seconds), rng.randint(1, _CUSTOMERS), pages, product) for pages, product in zip(deck, products)]
    return sorted(clicks, key=lambda click: click.due)


def _visit(port: int, clicks: list[_Click]) -> list[_Answer]:
    """One thread sends all clicks of a customer, so they never overlap."""
    written: dict[str, int] = {}
    start = time.monotonic()

    def request(page: str, click: _Click) -> _Answer:
        expected, began = written.copy(), time.monotonic()
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=30)) as connection:
            connection.request("GET", f"/{page}/{click.product}", headers={"Cookie": f"sessionid=visitor{click.customer}"})
            response = connection.getresponse()
            if response.status != 200:
                raise http.client.HTTPException(f"the page {page} answered with status {response.status}")
            versions = json.load(response)
        written.update(versions["wrote"])
        stale = sum(version < expected.get(name, 0) for name, version in versions["saw"].items())
        return _Answer(time.monotonic() - began, len(versions["saw"]), stale)

    def client(number: int) -> list[_Answer]:
        answers = []
        for click in clicks:
            if click.customer % _CLIENTS == number:
                time.sleep(max(0, start + click.due - time.monotonic()))
                answers += [request(page, click) for page in click.pages]
        return answers

    with ThreadPoolExecutor(_CLIENTS) as threads:
        return [answer for answers in threads.map(client, range(_CLIENTS)) for answer in answers]


def _environment(port: int, dbname: str) -> dict[str, str]:
    database = {"PGHOST": HOST, "PGPORT": str(port), "PGUSER": USER, "PGDATABASE": dbname}
    return os.environ | LIBRARIES | database | {"NODE_PATH": str(FETCHED / "node_modules"), "PYTHONPYCACHEPREFIX": str(BUILD / "pycache")}


@contextlib.contextmanager
def _shop(setup: Setup, framework: str, proxy: Proxy) -> Iterator[int]:
    """Runs the shop behind the proxy, and yields its HTTP port."""
    port, log_path = free_port(), setup.session.make("shop") / "output"
    with open(log_path, "wb") as log:
        process = processes.spawn([*_PROGRAMS[framework], "serve", port], env=_environment(proxy.port, DATABASE), stdout=log, stderr=log)

    def accepts() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    try:
        await_condition(accepts, 60, "the shop accepts")
        yield port
    except Exception:
        sys.stderr.write(log_path.read_text())
        raise
    finally:
        processes.stop(process)


@contextlib.contextmanager
def _proxy(setup: Setup, name: str, primary_weight: int | None) -> Iterator[Proxy]:
    """Runs a contestant before a new copy of the shop's database."""
    setup.cluster.primary.query(f"CREATE DATABASE {DATABASE} TEMPLATE {_TEMPLATE} OWNER {USER}")
    setup.cluster.await_replay(60)
    makers = {
        "direct": lambda: Direct(setup),
        "pgpool": lambda: PgPool(setup, nodes=2, primary_weight=primary_weight),
        "pgbalancer": lambda: PgBalancer(setup, nodes=2, backend_weight0=primary_weight, log_per_node_statement="on"),
    }
    proxy = makers[name]()
    try:
        yield proxy
    finally:
        proxy.stop()
    setup.cluster.primary.query(f"DROP DATABASE {DATABASE} WITH (FORCE)")


def _sample(cluster: PostgresCluster, port: int, seconds: float) -> dict:
    machine, cpu_us, began = MachineSample(os.getpid()), server_cpu_us(cluster.primary.pid), time.monotonic()
    answers = _visit(port, _clicks(1, seconds))
    return {
        "rate": len(answers) / (time.monotonic() - began),
        "primary_cpu_us": (server_cpu_us(cluster.primary.pid) - cpu_us) / len(answers),
        "foreign": MachineSample(os.getpid()).foreign_share(machine),
        "request_ms": 1000 * statistics.median(answer.seconds for answer in answers),
        "checked": sum(answer.checked for answer in answers),
        "stale": sum(answer.stale for answer in answers),
    }


def _contest(setup: Setup, cell: str, name: str, primary_weight: int | None, seconds: float) -> dict:
    framework, lag_ms = CELLS[cell]
    with _proxy(setup, name, primary_weight) as proxy, _shop(setup, framework, proxy) as port:
        # A burst opens the connections, whose cost would otherwise fall into the short sample.
        warm_up = _clicks(0, _WARM_UP_SECONDS)
        _visit(port, [replace(click, due=0) for click in warm_up] + warm_up)
        began = time.time()
        row = _sample(setup.cluster, port, seconds)
        routes = proxy.process.log_text() if name == "pgbalancer" and primary_weight == 0 else ""
        row |= shop_logs.shares(*(server.log_text() for server in setup.cluster.servers), began, lag_ms / 1000, routes)
        return row | {"cell": cell, "lag_ms": lag_ms, "proxy": name, "version": proxy.version(), "primary_weight": primary_weight}


def measure(setup: Setup, cell: str, proxies: list[str], seconds: float, progress: Callable[[dict], None]) -> None:
    """Gives `progress` a row for each balancer and weight of the primary. A cell without lag also has a row for the primary alone."""
    framework, lag_ms = CELLS[cell]
    contestants: list[tuple[str, int | None]] = [] if lag_ms else [("direct", None)]
    contestants += [(name, weight) for name in ("pgbalancer", "pgpool") for weight in (0, 1)]
    subprocess.run([ROOT / "scripts" / "fetch-frameworks", FETCHED], stdout=sys.stderr, check=True)
    cluster = PostgresCluster(setup.session, standbys=1, autovacuum="off", recovery_min_apply_delay=f"{lag_ms}ms", **shop_logs.SETTINGS)
    try:
        cluster.primary.query(f"CREATE DATABASE {_TEMPLATE} OWNER {USER}")
        create = [*_PROGRAMS[framework], "create", str(_CUSTOMERS), str(_PRODUCTS)]
        title = subprocess.check_output(create, env=_environment(cluster.primary.port, _TEMPLATE), text=True, timeout=120).strip()
        cluster.primary.query("VACUUM ANALYZE", dbname=_TEMPLATE)
        for name, weight in contestants:
            if name in proxies:
                progress(_contest(replace(setup, cluster=cluster), cell, name, weight, seconds) | {"framework": title})
    finally:
        cluster.stop()
