"""The Markdown of a run: the whole report that `make bench` prints, and the summary that doc/BENCHMARKS.md holds.
"""

from collections.abc import Callable

from figures import (
    MIGRATION_CELLS,
    Samples,
    Spread,
    Verdict,
    application_verdicts,
    catalog_growth,
    connection_verdicts,
    freshness_verdicts,
    migration_ratio,
    routing_verdict,
    shop_verdicts,
    verdicts,
)

_TITLES = {"pgpool": "pgpool-II", "haproxy": "HAProxy"}
_RATIOS = ["Throughput", "Pooler CPU", "Server CPU"]
_SERVER_CPU = "Server CPU µs per transaction"
# The cells app-… that the document shows.
_SPREADS = "Median (minimum–maximum; for a ratio, the median's 95 % confidence interval)."
_APPLICATIONS = {
    "copy-out": "COPY of 1 MB",
    "dynamic": "A function with dynamic SQL",
    "function": "A function that updates a row",
    "trigger": "UPDATE with a trigger",
    "state-audit": "An audit trigger with dynamic SQL",
    "serial": "INSERT with a serial column",
    "state-tenants": "INSERT with a serial column, in 400 schemas",
    "shapes-short": "10,000 different short SELECTs",
    "shapes-orm": "10,000 different SELECTs of 2 kB",
    "shapes-orm-rare": "10,000 different SELECTs of 2 kB, unknown at first",
    "postgrest": "PostgREST's transaction",
    "state-discard": "DISCARD ALL and a read",
    "state-npgsql": "Npgsql's reset and a read",
    "state-asyncpg": "asyncpg's reset and a read",
    "state-set": "SET and a read",
    "state-set-config": "`set_config` and a read",
    "state-connect": "A new connection, a custom setting and a read",
    "search-paths": "50 search paths on 8 connections",
    "temporary-table": "A temporary table in each transaction",
    "full-pool": "An UPDATE and four SELECTs, with a standby",
}


def _title(proxy: str) -> str:
    return _TITLES.get(proxy, proxy)


def _table(head: list[str], rows: list[list[str]]) -> str:
    lines = ["| " + " | ".join(head) + " |", "|" + "---|" * len(head)]
    return "\n".join(lines + ["| " + " | ".join(row) + " |" for row in rows]) + "\n"


def _spread(spread: Spread | None, digits: int) -> str:
    if spread is None:
        return "–"
    return f"{spread.median:.{digits}f} ({spread.low:.{digits}f}–{spread.high:.{digits}f})"


def _cells_of(run: dict, pool: bool) -> list[str]:
    known = dict.fromkeys(s["cell"] for s in run["samples"])
    return [c for c in run["options"]["cells"] if c in known and (c in run["pool_cells"]) == pool]


def _proxies_of(run: dict, cells: list[str]) -> list[str]:
    present = {s["proxy"] for s in run["samples"] if s["cell"] in cells}
    return [p for p in run["proxies"] if p in present]


def _figure_table(run: dict, cells: list[str], figure: str, digits: int) -> str:
    samples = Samples(run["samples"])
    proxies = [p for p in _proxies_of(run, cells) if any(samples.values(c, p, figure) for c in cells)]
    if not proxies:
        return ""
    rows = []
    for cell in cells:
        notes = {proxy: f" ({note})" for proxy, note in run["notes"].get(cell, {}).items() if note}
        figures = [_spread(samples.spread(cell, proxy, figure), digits) + notes.get(proxy, "") for proxy in proxies]
        rows.append([cell, *figures])
    return _table(["cell", *map(_title, proxies)], rows)


def _ratio_table(run: dict, cells: list[str], yardstick: str, figure: str) -> str:
    samples = Samples(run["samples"])
    others = [proxy for proxy in _proxies_of(run, cells) if proxy != yardstick]
    proxies = [proxy for proxy in others if any(samples.ratio(cell, proxy, yardstick, figure) for cell in cells)]
    if not proxies:
        return ""
    rows = [[cell] + [_spread(samples.ratio(cell, proxy, yardstick, figure), 3) for proxy in proxies] for cell in cells]
    return _table([f"÷ {yardstick}", *map(_title, proxies)], rows)


def _throughput_sections(run: dict) -> list[str]:
    sections = []
    for pool, title, yardstick in ((False, "", "floor"), (True, ", 48 clients on 8 server connections", "pgbouncer")):
        cells = _cells_of(run, pool)
        if not cells:
            continue
        for heading, table in (
            ("CPU µs per transaction", _figure_table(run, cells, "cpu_us", 1)),
            (f"CPU per transaction against {yardstick}", _ratio_table(run, cells, yardstick, "cpu_us")),
            (_SERVER_CPU, _figure_table(run, cells, "server_cpu_us", 1)),
            ("Transactions per second", _figure_table(run, cells, "tps", 0)),
            ("Transactions per second against pgbouncer", _ratio_table(run, cells, "pgbouncer", "tps")),
        ):
            if table:
                sections.append(f"### {heading}{title}\n\n{table}")
    return sections


def _idle_section(run: dict) -> str:
    rows = []
    for idle in run["idle"]:
        what = _title(idle["proxy"]) + (", with state" if idle["state"] else ", plain")
        if idle.get("error"):
            rows.append([what, idle["error"], "", "", "", ""])
            continue
        slope = idle["bytes_per_client"]
        checks = [check for check in (idle["answers"], idle["state_kept"]) if check]
        answered = [f"{c['answered']} of {c['asked']} in {c['slowest_seconds'] or 0:.2f} s" for c in checks]
        mib = [f"{idle[name]['total'] / 2**20:.1f}" for name in ("memory_few", "memory_many", "memory_after")]
        rows.append(
            [
                what,
                f"{slope['total']:.0f}",
                f"{slope['anonymous']:.0f} / {slope['shared']:.0f}",
                f"{idle['few']}–{idle['many']}",
                " / ".join(mib),
                ", ".join(answered),
            ]
        )
    head = ["", "bytes per client", "private / shared", "between", "MiB: few / many / after all asked", "right answers"]
    return f"### Idle clients\n\n{_table(head, rows)}"


def _skew_section(skew: dict) -> str:
    if skew.get("error"):
        return f"### Skewed clients\n\n{skew['error']}\n"
    rows = [
        [name, f"{skew[key]['per_second']:.0f}", f"{skew[key]['latency_ms']:.1f}", f"{skew[key]['latency_max_ms']:.1f}"]
        for name, key in (("spread over all workers", "even"), ("all of one worker", "skewed"))
    ]
    text = (
        f"{skew['clients']} busy clients, {skew['workers']} workers, {skew['capacity']} server connections, "
        "5 ms in the server."
    )
    head = ["the busy clients are", "statements/s", "mean ms", "max ms"]
    return f"### Skewed clients\n\n{text}\n\n{_table(head, rows)}"


def _remarks(run: dict) -> str:
    samples = Samples(run["samples"])
    lines = []
    foreign = samples.foreign()
    if foreign:
        shares = f"median {foreign.median:.1%}, at most {foreign.high:.1%}"
        lines.append(f"- Processor time that went to others during a sample: {shares}.")
    counts: dict[tuple[str, str, str], int] = {}
    for sample in samples.errors():
        key = (sample["cell"], sample["proxy"], sample["error"])
        counts[key] = counts.get(key, 0) + 1
    for (cell, proxy, error), count in counts.items():
        lines.append(f"- {proxy} in {cell}, {count} of {run['options']['rounds']} rounds without figures: {error}")
    lines += [f"- {name}: {reason}." for name, reason in run["unavailable"].items()]
    return "".join(line + "\n" for line in lines)


def _verdict_table(found: list[Verdict]) -> str:
    words = {True: "met", False: "**missed**", None: "not measured"}
    return _table(["target", "", "found"], [[v.target, words[v.passed], v.found] for v in found])


def _origin(run: dict) -> str:
    versions = ", ".join(f"{_title(name)} {version}" for name, version in run["proxies"].items() if version)
    machine = run["machine"]
    hardware = f"{machine['processor']}, {machine['cores']} cores, {machine['memory_gib']} GiB"
    return (
        f"Command: `{run['command']}`, {run['date']}.\n\n"
        f"Machine: {hardware}, Linux {machine['kernel']}.\n"
        f"PostgreSQL {machine['postgres']}; {versions}.\n"
    )


def _head(run: dict) -> str:
    options = run["options"]
    return _origin(run) + (
        f"To the server over {options['transport']}; {options['workers']} workers; {options['rounds']} rounds of "
        f"{options['seconds']} s; pgbench -S, scale {options['scale']}. {_SPREADS}\n"
    )


def _comparison(run: dict) -> str:
    sections = [_head(run), f"### Targets\n\n{_verdict_table(verdicts(run))}", *_throughput_sections(run)]
    if run["idle"]:
        sections.append(_idle_section(run))
    if run["skew"]:
        sections.append(_skew_section(run["skew"]))
    remarks = _remarks(run)
    if remarks:
        sections.append(f"### Remarks\n\n{remarks}")
    return "\n".join(sections)


def _routing(run: dict) -> str:
    """`run` has the samples of routing.measure()."""
    samples, cells = Samples(run["samples"]), list(run["sent"])

    def cpu(cell: str, proxy: str) -> Spread | None:
        return samples.spread(cell, proxy, "cpu_us")

    def table(corner: str, proxies: list[str], digits: int, figure: Callable[[str, str], Spread | None]) -> str:
        rows = [[cell, *(figure(cell, proxy) for proxy in proxies)] for cell in cells]
        rows = [[cell, *(_spread(spread, digits) for spread in spreads)] for cell, *spreads in rows if any(spreads)]
        return _table([corner, *proxies], rows) if rows else ""

    def ratio_to(yardstick: str) -> Callable[[str, str], Spread | None]:
        return lambda cell, proxy: samples.ratio(cell, proxy, yardstick, "cpu_us")

    def more_than_one(cell: str, proxy: str) -> Spread | None:
        return samples.difference((cell, proxy), (cell, "one"), "cpu_us")

    def more_than_hit(cell: str, proxy: str) -> Spread | None:
        hit = "-".join(["routing", "hit", cell.rsplit("-", 1)[1]])
        return samples.difference((cell, proxy), (hit, proxy), "cpu_us") if cell != hit else None

    sections = {
        "Target": _verdict_table([routing_verdict(samples)]),
        "CPU µs per transaction": table("cell", ["one", "off", "routing"], 1, cpu),
        _SERVER_CPU: table("cell", ["one", "off", "routing"], 1, lambda cell, proxy: samples.spread(cell, proxy, "server_cpu_us")),
        "CPU µs per transaction more than with one node": table("− one", ["off", "routing"], 2, more_than_one),
        "CPU per transaction against one node": table("÷ one", ["off", "routing"], 3, ratio_to("one")),
        "CPU per transaction against load_balance_mode = off": table("÷ off", ["routing"], 3, ratio_to("off")),
        "CPU µs per transaction more than for a hit": table("− hit", ["one", "off", "routing"], 1, more_than_hit),
        "Where `routing` sent statements": _table(["cell", ""], [[cell, _sent(run["sent"][cell])] for cell in cells]),
        "Remarks": _remarks(run),
    }
    return "\n".join([_head(run), *(f"### {title}\n\n{text}" for title, text in sections.items() if text)])


def _connections(run: dict) -> str:
    """`run` has what connections.measure() found."""
    samples = Samples(run["samples"])
    measured = {sample["cell"] for sample in run["samples"]}
    proxies, cells = [*run["proxies"]], [cell for cell in run["options"]["cells"] if cell in measured]
    ratios = [proxy for proxy in proxies if proxy != "pgbouncer"]

    def table(corner: str, names: list[str], digits: int, figure: Callable[[str, str], Spread | None]) -> str:
        rows = [[cell, *(_spread(figure(cell, proxy), digits) for proxy in names)] for cell in cells]
        return _table([corner, *names], rows) if rows else ""

    def apart(what: str, head: list[str], row: Callable[[dict], list[str]]) -> str:
        rows = [[found["proxy"], *row(found[what])] for found in run["apart"] if what in found]
        return _table(["", *head], rows) if rows else ""

    def burst(found: list[dict]) -> list[str]:
        return [_spread(Spread.of([one[name] for one in found]), 1) for name in ("longest_ms", "all_ms")]

    sections = {
        "Targets": _verdict_table(connection_verdicts(run)),
        "CPU µs per transaction": table("cell", proxies, 1, lambda c, p: samples.spread(c, p, "cpu_us")),
        _SERVER_CPU: _figure_table(run, cells, "server_cpu_us", 1),
        "CPU against pgbouncer": table("÷ pgbouncer", ratios, 3, lambda c, p: samples.ratio(c, p, "pgbouncer", "cpu_us")),
        "Transactions per second": table("cell", proxies, 0, lambda c, p: samples.spread(c, p, "tps")),
        "Transactions per second against pgbouncer": table(
            "÷ pgbouncer", ratios, 3, lambda c, p: samples.ratio(c, p, "pgbouncer", "tps")
        ),
        "Idle clients with TLS": apart("idle", ["bytes per client"], lambda idle: [f"{idle['bytes_per_client']['total']:.0f}"]),
        "500 handshakes at once": apart("burst", ["longest wait of another client, ms", "all answered, ms"], burst),
        "Remarks": _remarks(run),
    }
    return "\n".join([_head(run), *(f"### {title}\n\n{text}" for title, text in sections.items() if text)])


def _applications(run: dict) -> str:
    """`run` has what applications.measure() found."""
    samples = Samples(run["samples"])
    measured = list(dict.fromkeys(sample["cell"] for sample in run["samples"]))
    first_sight = [cell for cell in measured if cell.startswith("app-first-sight")]
    cells = [cell for cell in measured if cell not in first_sight]
    figures = {"pooler CPU": "cpu_us", "server CPU": "server_cpu_us", "both": "total_cpu_us", "throughput": "tps"}
    ratios = [[cell, *(_spread(samples.ratio(cell, "pgbalancer", "pgbouncer", name), 2) for name in figures.values())] for cell in cells]
    has_pgbouncer = "pgbouncer" in run["proxies"]
    sections = {
        "Targets": _verdict_table(application_verdicts(samples)),
        "Against pgbouncer": _table(["pgbalancer ÷ pgbouncer", *figures], ratios) if ratios and has_pgbouncer else "",
        "CPU µs per transaction": _figure_table(run, cells, "cpu_us", 1),
        _SERVER_CPU: _figure_table(run, cells, "server_cpu_us", 1),
        "Transactions per second": _figure_table(run, cells, "tps", 0),
        "Server connections opened in a sample": _figure_table(run, [c for c in cells if c == "app-full-pool"], "opened", 0),
        "CPU µs for a statement at first sight": _figure_table(run, first_sight, "cpu_us", 1),
        "Server CPU µs for a statement at first sight": _figure_table(run, first_sight, "server_cpu_us", 1),
        "Remarks": _remarks(run),
    }
    options = run["options"]
    head = _origin(run) + (
        f"To the server over {options['transport']}; {options['workers']} workers; {options['rounds']} rounds of "
        f"{options['seconds']} s. {_SPREADS}\n"
    )
    return "\n".join([head, *(f"### {title}\n\n{text}" for title, text in sections.items() if text)])


def _migrations(run: dict) -> str:
    rows = []
    for cell in MIGRATION_CELLS:
        for proxy in "direct", "pgbalancer":
            if pairs := [row["tps"] for row in run.get(cell, []) if row["proxy"] == proxy]:
                rates = [_spread(Spread.of(list(column)), 0) for column in zip(*pairs)]
                rows.append([cell, proxy, *rates, _spread(migration_ratio(run[cell], proxy), 2)])
    return _table(["cell", "", "before", "during or after", "ratio"], rows) if rows else ""


def _freshness(run: dict) -> str:
    """`run` has the rows of each cell of freshness and of the catalog."""
    growth = catalog_growth(run["catalog-query"])

    def table(cell: str, head: list[str], cells_of: Callable[[dict], list[str]]) -> str:
        return _table(head, [cells_of(row) for row in run[cell]]) if run.get(cell) else ""

    def stale(row: dict) -> list[str]:
        return [f"`{row['mode']}`", f"{row['stale']} of {row['reads']}"]

    def share(row: dict) -> list[str]:
        tps = f"{row['tps']:.0f}" if "tps" in row else "–"
        return [row["load"], f"`{row['mode']}`", f"{row['on_standby']:.1%}", str(row["reads"]), tps]

    def query(row: dict) -> list[str]:
        query_ms, *more = (_spread(Spread.of([s[name] for s in row["samples"]]), 0) for name in ("query_ms", "others_ms", "worker_ms"))
        grown = growth.get((row["kind"], row["count"]))
        return [f"{row['count']:,} {row['kind']}", query_ms, f"{grown[1]:.1f}" if grown else "–", *more]

    def load(row: dict) -> list[str]:
        figures = (f"{row[name]:.1%}" for name in ("own_at_primary", "own_at_standby", "whole_primary", "on_standby"))
        return [row["load"], str(row["catalog_queries"]), *figures]

    def beside_ddl(row: dict) -> list[str]:
        (quiet, disturbed), cpu = row["tps"], " → ".join(f"{us:.0f}" for us in row["server_cpu_us"])
        common = [f"{row['tables']:,}", str(row["changes"]), f"{quiet:.0f} → {disturbed:.0f}", f"{disturbed / quiet:.2f}", cpu]
        if row["proxy"] != "pgbalancer":
            return [row["proxy"], *common, "–", "–", "–"]
        own = [f"{row['on_standby']:.1%}", f"{row['catalog_queries'] / row['changes']:.1f}", str(row["probes"])]
        return [f"pgbalancer, {row['workers']} workers", *common, *own]

    def mixed(row: dict) -> list[str]:
        return [str(row["rate"]), f"{row['on_standby']:.1%}", f"{row['stale']} of {row['reads']}", f"{row['read_ms']:.2f} ms"]

    def mixed_share(row: dict) -> list[str]:
        cores = ", ".join(f"{share:.1%}" for share in row["core_shares"])
        return [row["pattern"], f"{row['late_ms']} ms", str(row["wanted_rate"]), *mixed(row), cores]

    def mixed_strict(row: dict) -> list[str]:
        return [row["mode"], f"{row['delay_ms']} ms", str(row["wanted_rate"] or "no limit"), *mixed(row)]

    mixed_head = ["requests/s", "on a standby", "stale", "mean read"]
    ddl_head = ["", "tables", "changes", "reads/s", "ratio", "server CPU µs/read", "on the standby", "catalog queries/change", "probes"]
    query_head = ["catalog", "catalog query", "× the smaller one", "other own queries", "worker"]
    load_head = ["beside the reads", "catalog queries", "own, primary", "own, standby", "all of the primary", "reads on the standby"]
    sections = {
        "Targets": _verdict_table(freshness_verdicts(run)),
        "Stale reads": table("fresh-stale", ["read_your_writes", "stale"], stale),
        "Reads on the standby": table("fresh-share", ["beside the reads", "read_your_writes", "on the standby", "reads", "TPC-B/s"], share),
        "Reads of busy tables": table("mixed-share", ["reads", "replay delay", "offered/s", *mixed_head, "CPU of positions"], mixed_share),
        "Strict reads": table("mixed-strict", ["read_your_writes", "network delay", "offered/s", *mixed_head], mixed_strict),
        "Servers of equal capacity": table("mixed-capacity", ["", *mixed_head], lambda row: [row["proxy"], *mixed(row)]),
        "CPU ms for a database's first read": table("catalog-query", query_head, query),
        "Share of one server core": table("catalog-load", load_head, load),
        "Reads of other tables, without → with one DDL statement a second": table("catalog-ddl", ddl_head, beside_ddl),
        "Other clients' transactions per second beside a migration": _migrations(run),
        "Remarks": _remarks(run | {"samples": []}),
    }
    options = run["options"]
    head = _origin(run) + f"{options['workers']} workers; {options['databases']} small databases; {run['seconds']} s for each load.\n"
    return "\n".join([head, *(f"### {title}\n\n{text}" for title, text in sections.items() if text)])


def _shop(run: dict) -> str:
    def figures(row: dict) -> list[str]:
        weight = "–" if row["primary_weight"] is None else str(row["primary_weight"])
        shares = [f"{row['on_standby']:.1%} of {row['reads']}", f"{row['quiet_on_standby']:.1%} of {row['quiet_reads']}"]
        load = [f"{row['primary_cpu_us']:.0f}", f"{row['rate']:.0f}", f"{row['request_ms']:.1f} ms", f"{row['foreign']:.0%}"]
        stale = f"{row['stale']} of {row['checked']}"
        return [row["framework"], f"{row['lag_ms']} ms", _title(row["proxy"]), weight, *shares, stale, *load]

    head = ["shop", "lag", "", "primary's weight", "all reads", "tables not just written", "stale"]
    head += ["primary CPU µs/request", "requests/s", "median request", "others' CPU"]
    stayed = [[row["cell"], f"`{shape}`", reason, str(count)] for row in run["rows"] for shape, reason, count in row["stayed"]]
    reasons = _table(["cell", "statement", "reason", "reads"], stayed) if stayed else ""
    sections = {
        "Targets": _verdict_table(shop_verdicts(run)),
        "A shop's reads on the standby": _table(head, [figures(row) for row in run["rows"]]),
        "Reads of tables not just written that pgbalancer sent to a primary of weight 0": reasons,
        "Remarks": _remarks(run | {"samples": []}),
    }
    origin = _origin(run) + f"{run['options']['workers']} workers; {run['seconds']:g} s for each row.\n"
    return "\n".join([origin, *(f"### {title}\n\n{text}" for title, text in sections.items() if text)])


def _sent(routes: list[list]) -> str:
    """`routes`: node's role, reason, count."""
    total = sum(count for _, _, count in routes)
    shares = [f"{role}, {reason}: {count / total:.1%}" for role, reason, count in routes if count >= total / 1000]
    return "; ".join(shares)


def _workload(cell: str) -> str:
    """What a user would call a cell. Cells that the document does not show keep their names."""
    protocols = {"simple": "Plain queries", "extended": "Queries with parameters", "prepared": "Prepared statements"}
    match cell.split("-", 2):
        case ["connect", transport]:
            return "A new TLS connection for each query" if transport == "tls" else "A new connection for each query"
        case ["tls", protocol] if protocol in protocols:
            return f"{protocols[protocol]}, 16 TLS clients"
        case [protocol, clients, *variant] if protocol in protocols:
            detail = "".join({"busy": ", busy machine", "on-8": ", pool of 8"}.get(name, f", {name}") for name in variant)
            return f"{protocols[protocol]}, {clients} client{'' if clients == '1' else 's'}{detail}"
    return _APPLICATIONS.get(cell.removeprefix("app-"), cell)


def _against_pgbouncer(part: dict | None, proxy: str) -> list[list[str]]:
    samples = Samples(part["samples"] if part else [])
    rows = []
    for cell in sorted({sample["cell"] for sample in part["samples"]} if part else []):
        tps, *cpu = (samples.ratio(cell, proxy, "pgbouncer", name) for name in ("tps", "cpu_us", "server_cpu_us"))
        if tps and all(cpu):
            rows.append([_workload(cell), _spread(tps, 2), *(f"{ratio.median:.2f}" for ratio in cpu)])
    return rows


def _single_figures(run: dict) -> list[list[str]]:
    rows = []
    for idle in run["idle"]:
        if not idle.get("error"):
            what = f"Memory of an idle client of {idle['proxy']}" + (", with state" if idle["state"] else "")
            rows.append([what, f"{idle['bytes_per_client']['total'] / 1024:.1f} KiB"])
    applications = Samples((run.get("applications") or {}).get("samples", []))
    for cell, what in ("app-first-sight-orm", "2 KB"), ("app-first-sight-short", "short"):
        if own := applications.spread(cell, "pgbalancer", "cpu_us"):
            rows.append([f"Pooler CPU for a {what} SELECT never seen before", f"{round(own.median, -1):.0f} µs"])
    routing = run.get("routing") or {"samples": [], "sent": []}
    added = [Samples(routing["samples"]).difference((cell, "routing"), (cell, "one"), "cpu_us") for cell in routing["sent"]]
    if medians := [more.median for more in added if more]:
        rows.append(["Pooler CPU to route a read to a standby", f"up to {max(medians):.0f} µs"])
    for row in (run.get("freshness") or {}).get("fresh-stale", []):
        rows.append([f"Stale reads with `read_your_writes = {row['mode']}`", f"{row['stale']} of {row['reads']}"])
    return rows


def summary(run: dict) -> str:
    """What the document keeps of a run. The rest is printed, and is in --json."""
    rows = _against_pgbouncer(run, "pgbalancer") + _against_pgbouncer(run.get("connections"), "2 workers")
    for workers in "1 worker", "8 workers":
        connecting = _against_pgbouncer(run.get("connections"), workers)
        rows += [[f"{name}, {workers}", *figures] for name, *figures in connecting if name == _workload("connect-plain")]
    compared = _workload("simple-16")
    rows += [[f"pgpool-II: {name}", *figures] for name, *figures in _against_pgbouncer(run, "pgpool") if name == compared]
    measured = {row[0]: row for row in _against_pgbouncer(run.get("applications"), "pgbalancer")}
    applications = [measured[name] for name in _APPLICATIONS.values() if name in measured]
    ratios = [_table(["Reads of one row", *_RATIOS], rows), _table(["Applications at a full pool", *_RATIOS], applications)]
    return "\n".join([_origin(run), *ratios, _table(["Figure", "Median"], _single_figures(run))])


def sections(run: dict) -> list[str]:
    """One for each part of the benchmark that the run has measured."""
    found = [_comparison(run)] if run["samples"] or run["idle"] or run["skew"] else []
    parts = {"applications": _applications, "connections": _connections, "routing": _routing, "freshness": _freshness, "shop": _shop}
    for name, section in parts.items():
        if run.get(name):
            found.append(section(run | run[name]))
    return found
