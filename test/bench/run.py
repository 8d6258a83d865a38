#!/usr/bin/python3
"""make bench: pgbalancer beside its peers and the floor, in one run on one machine. Prints Markdown.

    test/bench/run.py [--quick] [--rounds N] [--cells PATTERN,…] [--proxies NAME,…] [--json FILE] [--update-doc]
    test/bench/run.py --from-json FILE      prints (or puts into the document) a run recorded before

A run means something only on a machine that does nothing else. What is measured and how to read it is in
doc/BENCHMARKS.md. The server and everything started end with this process, also when it is killed.
"""

import argparse
import fnmatch
import json
import os
import platform
import re
import resource
import shlex
import sys
import time
from dataclasses import asdict
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import applications  # noqa: E402
import catalog_cost  # noqa: E402
import chart  # noqa: E402
import connections  # noqa: E402
import freshness  # noqa: E402
import idle  # noqa: E402
import migrations  # noqa: E402
import mixed  # noqa: E402
import report  # noqa: E402
import routing  # noqa: E402
import schema_changes  # noqa: E402
import shop  # noqa: E402
import skew  # noqa: E402
from proxies import CONTESTANTS, PgBalancer, PgBouncer, Proxy, Setup, Unavailable, pgbalancer_version  # noqa: E402
from schemas import Servers  # noqa: E402
from stage import stage  # noqa: E402
from support.paths import BUILD, ROOT  # noqa: E402
from throughput import CELLS, CLIENTS, Cell, Sample, Tournament  # noqa: E402

IDLE_CELLS = ["idle-plain", "idle-state"]
SKEW_CELL = "skew"
ALL_CELLS = [cell.name for cell in CELLS] + IDLE_CELLS + [SKEW_CELL] + connections.ALL_CELLS
FRESHNESS_CELLS = [freshness.STALE_CELL, freshness.SHARE_CELL, catalog_cost.LOAD_CELL, catalog_cost.QUERY_CELL, schema_changes.CELL]
FRESHNESS_CELLS += [mixed.SHARE_CELL, mixed.CAPACITY_CELL, mixed.STRICT_CELL, *migrations.CELLS]
ALL_CELLS += [cell.name for cell in routing.CELLS] + FRESHNESS_CELLS + applications.ALL_CELLS + [*shop.CELLS]
DOCUMENT = ROOT / "doc" / "BENCHMARKS.md"
CHART = "benchmarks.svg"


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Benchmark of pgbalancer beside its peers.")
    parser.add_argument("--rounds", type=int, default=7, help="samples per cell and contestant (default 7)")
    parser.add_argument("--seconds", type=int, default=5, help="length of one sample (default 5)")
    parser.add_argument("--scale", type=int, default=10, help="of pgbench's tables (default 10)")
    parser.add_argument("--jobs", type=int, default=1, help="threads of pgbench (default 1)")
    parser.add_argument("--workers", type=int, default=2, help="of pgbalancer, copies of floor (default 2)")
    parser.add_argument("--transport", choices=["tcp", "unix"], default="tcp", help="to the server (default tcp)")
    parser.add_argument("--cells", default="*", help=f"comma-separated patterns of: {', '.join(ALL_CELLS)}")
    names = [kind.name for kind in CONTESTANTS]
    parser.add_argument("--proxies", default="*", help=f"comma-separated patterns of: {', '.join(names)}")
    parser.add_argument("--idle-clients", default="2000,10000", help="the two numbers the memory slope is between")
    parser.add_argument("--tables", default="500,5000,50000", help="sizes of the catalogs; the first two also count functions")
    parser.add_argument("--ddl-tables", type=int, default=4000, help=f"size of the schema of {schema_changes.CELL} (default 4000)")
    parser.add_argument("--databases", type=int, default=50, help="small databases that are read together (default 50)")
    parser.add_argument("--earlier", type=Path, help=f"an earlier pgbalancer program, the yardstick of {applications.FIRST_SIGHT_CELL}")
    parser.add_argument("--quick", action="store_true", help="3 rounds of 1 s, 200 to 1000 idle clients, small catalogs: a try-out")
    parser.add_argument("--json", type=Path, help="write everything recorded to this file")
    parser.add_argument("--from-json", type=Path, help="measure nothing, report a recorded run")
    parser.add_argument("--update-doc", action="store_true", help=f"put a summary into doc/{DOCUMENT.name}, and redraw its chart")
    chosen = parser.parse_args()
    if chosen.quick:
        chosen.rounds, chosen.seconds, chosen.scale, chosen.idle_clients = 3, 1, 1, "200,1000"
        chosen.tables, chosen.ddl_tables, chosen.databases = "50,500", 200, 5
    chosen.cells = matching(chosen.cells, ALL_CELLS, parser)
    chosen.proxies = matching(chosen.proxies, names, parser)
    chosen.idle_clients = [int(n) for n in chosen.idle_clients.split(",")]
    chosen.tables = [int(n) for n in chosen.tables.split(",")]
    if len(chosen.tables) < 2 or chosen.tables != sorted(set(chosen.tables)):
        parser.error("--tables wants two or more ascending numbers")
    if chosen.ddl_tables <= schema_changes.READ_TABLES:
        parser.error(f"--ddl-tables wants more than the {schema_changes.READ_TABLES} tables that are read")
    if chosen.workers < 2 and any(cell.split("-")[1] == "48" for cell in chosen.cells):
        parser.error(f"{max(CLIENTS)} clients need the server connections of two workers")
    if len(chosen.idle_clients) != 2 or not 0 < chosen.idle_clients[0] < chosen.idle_clients[1]:
        parser.error("--idle-clients wants two ascending numbers")
    return chosen


def matching(patterns: str, names: list[str], parser: argparse.ArgumentParser) -> list[str]:
    for pattern in patterns.split(","):
        if not fnmatch.filter(names, pattern):
            parser.error(f"nothing matches {pattern!r}; there are {', '.join(names)}")
    return [name for name in names if any(fnmatch.fnmatch(name, pattern) for pattern in patterns.split(","))]


def raise_descriptor_limit(needed: int) -> None:
    """Children inherit it. A process that may raises the hard limit too."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft >= needed:
        return
    if hard < needed and os.geteuid() == 0:
        hard = needed
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(needed, hard), hard))
    if hard < needed:
        raise SystemExit(f"{needed} descriptors are needed and {hard} allowed: raise the limit or lower --idle-clients")


def machine() -> dict:
    processor = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_kib = int(re.search(r"MemTotal:\s+(\d+)", Path("/proc/meminfo").read_text()).group(1))
    return {
        "processor": processor.group(1) if processor else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        "memory_gib": round(memory_kib / 2**20),
        "kernel": ".".join(platform.release().split(".")[:2]),
    }


def start_contestants(setup: Setup, names: list[str], unavailable: dict[str, str]) -> list[Proxy]:
    started = []
    for kind in CONTESTANTS:
        if kind.name in names:
            try:
                started.append(kind(setup))
            except Unavailable as reason:
                say(f"{kind.name}: {reason}")
                unavailable[kind.name] = str(reason)
    return started


def show_progress(sample: Sample) -> None:
    cpu = f"{sample.cpu_us:6.2f} µs" if sample.cpu_us is not None else "         "
    figures = sample.error or f"{sample.tps:8.0f} tps {cpu}  server {sample.server_cpu_us:7.1f} µs  others {sample.foreign:.0%}"
    say(f"round {sample.round:2} {sample.cell:22} {sample.proxy:11} {figures}")


def run_tournament(setup: Setup, chosen: argparse.Namespace, cells: list[Cell], record: dict) -> None:
    proxies = start_contestants(setup, chosen.proxies, record["unavailable"])
    try:
        record["proxies"] = {proxy.name: proxy.version() for proxy in proxies}
        tournament = Tournament(setup, proxies, cells, chosen.seconds, chosen.jobs)
        try:
            record["notes"] = {c.name: {p.name: p.note(c.protocol) for p in tournament.contestants(c)} for c in cells}
            say("warming up")
            tournament.warm_up()
            tournament.play(chosen.rounds, show_progress)
        finally:
            record["samples"] = [asdict(sample) for sample in tournament.samples]
            tournament.stop()
    finally:
        for proxy in proxies:
            proxy.stop()


def run_idle(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    for kind in (PgBouncer, PgBalancer):
        for cell in IDLE_CELLS:
            if cell not in chosen.cells or kind.name not in chosen.proxies or kind.name in record["unavailable"]:
                continue
            say(f"{cell} {kind.name}")
            state = cell == "idle-state"
            try:
                found = idle.measure(setup, kind, state, *chosen.idle_clients)
            except Unavailable as reason:
                record["unavailable"][kind.name] = str(reason)
                continue
            except Exception as error:  # one contestant's failure is a finding, not the end of the run
                found = {"proxy": kind.name, "state": state, "error": str(error).splitlines()[0]}
            say(f"{cell} {kind.name}: {found.get('error') or found['bytes_per_client']}")
            record["idle"].append(found)


def run_skew(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    if SKEW_CELL not in chosen.cells or "pgbalancer" not in chosen.proxies or "pgbalancer" in record["unavailable"]:
        return
    say(SKEW_CELL)
    try:
        record["skew"] = skew.measure(setup, float(chosen.seconds))
    except Unavailable as reason:
        record["unavailable"]["pgbalancer"] = str(reason)
    except Exception as error:
        record["skew"] = {"error": str(error).splitlines()[0]}


def run_connections(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    cells = [name for name in connections.ALL_CELLS if name in chosen.cells]
    if not cells or not {"pgbouncer", "pgbalancer"} <= {*chosen.proxies} - {*record["unavailable"]}:
        return
    say("connections and encryption")
    try:
        record["connections"] = connections.measure(setup, cells, chosen.rounds, chosen.seconds, chosen.jobs, show_progress)
    except Unavailable as reason:
        record["unavailable"]["connections"] = str(reason)
        say(f"connections: {reason}")
    except Exception as error:
        record["unavailable"]["connections"] = str(error).splitlines()[0]
        say(f"connections: {error}")


def run_applications(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    cells = [cell for cell in applications.ALL_CELLS if cell in chosen.cells]
    if not cells or "pgbalancer" not in chosen.proxies or "pgbalancer" in record["unavailable"]:
        return
    say("applications")
    found = record["applications"] = {"proxies": {}, "samples": [], "unavailable": {}}
    applications.measure(setup, cells, chosen, found, show_progress)


def run_routing(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    cells = [cell for cell in routing.CELLS if cell.name in chosen.cells]
    if not cells or "pgbalancer" not in chosen.proxies or "pgbalancer" in record["unavailable"]:
        return
    say("routing: adding standbys, warming up")
    try:
        record["routing"] = routing.measure(setup, cells, chosen.rounds, chosen.seconds, chosen.jobs, show_progress)
    except Unavailable as reason:
        record["unavailable"]["pgbalancer"] = str(reason)
    except Exception as error:  # what was measured before is still worth a report
        record["unavailable"]["routing"] = str(error).splitlines()[0]
        say(f"routing: {error}")


def run_freshness(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    cells = [cell for cell in FRESHNESS_CELLS if cell in chosen.cells]
    if not cells or "pgbalancer" not in chosen.proxies or "pgbalancer" in record["unavailable"]:
        return
    seconds = 2 * chosen.seconds
    found = record["freshness"] = {"proxies": {"pgbalancer": pgbalancer_version()}, "seconds": seconds}
    found |= {cell: [] for cell in FRESHNESS_CELLS}
    servers = Servers(setup)
    measurements = {
        freshness.STALE_CELL: lambda note: freshness.stale_reads(servers, note),
        freshness.SHARE_CELL: lambda note: freshness.shares(servers, seconds, chosen.databases, chosen.tables[1], note),
        mixed.SHARE_CELL: lambda note: mixed.shares(setup, seconds, note),
        mixed.STRICT_CELL: lambda note: mixed.strict_reads(setup, seconds, note),
        mixed.CAPACITY_CELL: lambda note: mixed.capacities(setup, seconds, "pgpool" in chosen.proxies, note),
        catalog_cost.LOAD_CELL: lambda note: catalog_cost.core_shares(servers, seconds, chosen.databases, note),
        catalog_cost.QUERY_CELL: lambda note: catalog_cost.query_costs(servers, chosen.tables, chosen.tables[:2], note),
        schema_changes.CELL: lambda note: schema_changes.measure(setup, chosen.ddl_tables, seconds, "pgbouncer" in chosen.proxies, note),
    }
    measurements |= {name: partial(migrations.measure, setup, name, chosen.rounds, chosen.seconds) for name in migrations.CELLS}

    def note(row: dict) -> None:
        say(f"{cell}: {row}")
        found[cell].append(row)

    try:
        for cell in cells:
            say(f"{cell}: making databases")
            try:
                measurements[cell](note)
            except Exception as error:  # the other cells are still worth a report
                record["unavailable"][cell] = repr(error).splitlines()[0]
                say(f"{cell}: {error!r}")
    finally:
        servers.stop()


def run_shop(setup: Setup, chosen: argparse.Namespace, record: dict) -> None:
    cells = [cell for cell in shop.CELLS if cell in chosen.cells]
    if not cells:
        return
    found = record["shop"] = {"proxies": {}, "seconds": 1.5 * chosen.seconds, "rows": [], "unavailable": {}}

    def note(row: dict) -> None:
        say(f"{cell} {row['proxy']}: {row['on_standby']:.1%} on the standby, {row['stale']} stale")
        found["proxies"][row["proxy"]] = row["version"]
        found["rows"].append(row)

    for cell in cells:
        try:
            shop.measure(setup, cell, chosen.proxies, found["seconds"], note)
        except Exception as error:  # the other cells are still worth a report
            found["unavailable"][cell] = repr(error).splitlines()[0]
            say(f"{cell}: {error!r}")


def command(chosen: argparse.Namespace) -> str:
    """As it was given, without the directory of a file that is nobody else's."""
    words = sys.argv[1:]
    for path in filter(None, (chosen.json, chosen.earlier)):
        words = [word.replace(str(path), path.name) for word in words]
    return shlex.join(["test/bench/run.py", *words])


def measure(chosen: argparse.Namespace) -> dict:
    raise_descriptor_limit(chosen.idle_clients[1] + 2000)
    record = {
        "command": command(chosen),
        "date": time.strftime("%Y-%m-%d"),
        "machine": machine(),
        "options": {k: v for k, v in vars(chosen).items() if k not in ("json", "from_json", "update_doc", "earlier")},
        "proxies": {},
        "unavailable": {},
        "notes": {},
        "pool_cells": [cell.name for cell in CELLS if cell.pool],
        "samples": [],
        "idle": [],
        "skew": None,
        "applications": None,
        "routing": None,
        "connections": None,
        "freshness": None,
        "shop": None,
    }
    try:
        with stage(chosen.workers, chosen.transport, chosen.scale) as setup:
            record["machine"]["postgres"] = setup.cluster.primary.scalar("SHOW server_version").split()[0]
            cells = [cell for cell in CELLS if cell.name in chosen.cells]
            if cells:
                run_tournament(setup, chosen, cells, record)
            run_idle(setup, chosen, record)
            run_skew(setup, chosen, record)
            run_connections(setup, chosen, record)
            run_applications(setup, chosen, record)
            run_freshness(setup, chosen, record)
            run_shop(setup, chosen, record)
            run_routing(setup, chosen, record)  # last: the others' server has no standbys
    except KeyboardInterrupt:
        say("interrupted: reporting what there is")
    return record


def put_into_document(text: str) -> None:
    """Replaces what stands between the document's markers."""
    begin, end = "<!-- begin make bench -->\n", "<!-- end make bench -->"
    document = DOCUMENT.read_text()
    if begin not in document or end not in document:
        raise SystemExit(f"no markers in {DOCUMENT.name}")
    before, rest = document.split(begin, 1)
    DOCUMENT.write_text(before + begin + "\n" + text + "\n" + end + rest.split(end, 1)[1])


def main() -> None:
    chosen = arguments()
    record = json.loads(chosen.from_json.read_text()) if chosen.from_json else measure(chosen)
    if chosen.json:
        chosen.json.write_text(json.dumps(record, indent=1) + "\n")
    print("\n".join(report.sections(record)))
    if picture := chart.draw(report.summary(record)):
        BUILD.mkdir(parents=True, exist_ok=True)
        (BUILD / CHART).write_text(picture)
        say(f"the chart is in {BUILD / CHART}")
    if chosen.update_doc:
        put_into_document(report.summary(record))
        DOCUMENT.with_name(CHART).write_text(chart.draw(DOCUMENT.read_text()))


if __name__ == "__main__":
    main()
