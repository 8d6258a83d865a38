"""From samples to figures: medians with their spread, ratios within a round, and whether the targets are met.

Pure functions over what a run recorded (the JSON of run.py --json): no clock, no processes. A ratio is always taken
between two samples of the same cell and the same round, and the median is over those ratios; it is not the ratio of
two medians.
"""

import math
import statistics
from dataclasses import dataclass

CPU_TARGET, CPU_LIMIT = 1.10, 1.20  # × the yardstick: in all cells but one; in every cell
PEER_CPU, PEER_THROUGHPUT = 0.75, 1.15  # × pgbouncer's
PROTOCOLS = ("simple", "extended", "prepared")
ROUTING_US = 1.0  # what routing may add to a transaction whose statement is known
PLAIN_BYTES, STATE_BYTES = 1280, 2048  # user memory per idle client
ROUNDS_NEEDED = 7
BURST_MS = 20
MANY_CLIENTS, MANY_WORKERS = 10000, 2
ON_STANDBY = 0.95  # of the reads of a table at rest
GROWTH = 1.2  # how much faster than the catalog the cost of its query may grow
CORE_SHARE = 0.05  # of one core at each server, for pgbalancer's own queries
BESIDE_DDL_THROUGHPUT, BESIDE_DDL_ON_STANDBY = 0.8, 0.9  # of the reads of other tables, beside one DDL statement a second
MIGRATION_CELLS = ("migration-open", "migration-triggers", "migration-prepared", "migration-tenants")
MIGRATION_THROUGHPUT = 0.8  # × the rate before the migration
MIXED_ON_STANDBY, POSITIONS_CORE_SHARE, STANDBYS_GAIN = 0.9, 0.03, 2.4
SHOP_ON_STANDBY = 0.9  # of the reads of tables that were not just written
EQUAL = 0.05  # a difference from pgbouncer that counts as none
NEW_SYNTAX_THROUGHPUT = 0.95  # × that of pgbouncer
APPLICATION_SERVER_CPU = 1.1  # × that with pgbouncer
FIRST_SIGHT_CPU = 1 / 3  # × that of the earlier pgbalancer
WITH_STATE = ("tenants", "discard", "npgsql", "asyncpg", "set", "set-config", "audit", "connect", "behind-pgbouncer")
# The workloads for which pooler and servers together must be as cheap as with pgbouncer
AS_PGBOUNCER = ("trigger", "function", "function-superuser", "postgis", "temporary-table", "serial", "search-paths", "full-pool")


@dataclass(frozen=True)
class Spread:
    median: float
    low: float
    high: float
    count: int

    @staticmethod
    def of(values: list[float]) -> "Spread | None":
        return Spread(statistics.median(values), min(values), max(values), len(values)) if values else None

    @staticmethod
    def of_median(values: list[float]) -> "Spread | None":
        """The median with its 95 % confidence interval, by the sign test. With up to eight values, that is their whole range."""
        ordered, count, outside = sorted(values), len(values), 0
        while sum(math.comb(count, below) for below in range(outside + 2)) <= 0.025 * 2**count:
            outside += 1
        return Spread(statistics.median(ordered), ordered[outside], ordered[-1 - outside], count) if values else None


@dataclass(frozen=True)
class Verdict:
    """`passed` is None when the run did not measure what the target speaks of."""

    target: str
    passed: bool | None
    found: str


def _completed(sample: dict) -> dict:
    """Adds `total_cpu_us`, the CPU of proxy and servers together. Older records lack the servers' CPU."""
    own, server = sample["cpu_us"], sample.get("server_cpu_us")
    total = None if own is None or server is None else own + server
    return {"server_cpu_us": None, "opened": None} | sample | {"total_cpu_us": total}


class Samples:
    """The samples of one run, errors apart, by cell and proxy."""

    def __init__(self, samples: list[dict]):
        self._samples = samples
        self._good = {(s["cell"], s["proxy"], s["round"]): _completed(s) for s in samples if not s["error"]}

    def values(self, cell: str, proxy: str, figure: str) -> list[float]:
        good = [s for (c, p, _), s in self._good.items() if (c, p) == (cell, proxy)]
        return [s[figure] for s in good if s[figure] is not None]

    def spread(self, cell: str, proxy: str, figure: str) -> Spread | None:
        return Spread.of(self.values(cell, proxy, figure))

    def _pairs(self, one: tuple[str, str], other: tuple[str, str], figure: str) -> list[tuple[float, float]]:
        """The figures of two (cell, proxy), round by round; rounds in which either failed do not count."""
        pairs = []
        for (cell, proxy, number), sample in self._good.items():
            beside = self._good.get((*other, number))
            if (cell, proxy) == one and beside and sample[figure] is not None and beside[figure]:
                pairs.append((sample[figure], beside[figure]))
        return pairs

    def ratio(self, cell: str, proxy: str, yardstick: str, figure: str) -> Spread | None:
        """proxy ÷ yardstick, within the round."""
        return Spread.of_median([a / b for a, b in self._pairs((cell, proxy), (cell, yardstick), figure)])

    def difference(self, one: tuple[str, str], other: tuple[str, str], figure: str) -> Spread | None:
        """The figure of one (cell, proxy) minus that of another, within the round."""
        return Spread.of([a - b for a, b in self._pairs(one, other, figure)])

    def errors(self) -> list[dict]:
        return [s for s in self._samples if s["error"]]

    def foreign(self) -> Spread | None:
        return Spread.of([s["foreign"] for s in self._good.values()])


def cpu_verdict(samples: Samples, cells: list[str], yardstick: str, what: str) -> Verdict:
    """All cells but one (of six; with fewer, all) within CPU_TARGET, none above CPU_LIMIT. A cell without figures
    misses.
    """
    ratios = {cell: samples.ratio(cell, "pgbalancer", yardstick, "cpu_us") for cell in cells}
    allowed = 1 if len(cells) >= 6 else 0
    target = f"CPU per transaction, {what}: ≤ {CPU_TARGET:.2f} × {yardstick} "
    target += f"in at least {len(cells) - allowed} of {len(cells)} cells"
    target += f", none above {CPU_LIMIT:.2f}" if allowed else ""
    if not any(ratios.values()):
        return Verdict(target, None, "not measured")
    missing = [cell for cell, ratio in ratios.items() if ratio is None]
    over = [cell for cell, ratio in ratios.items() if ratio and ratio.median > CPU_TARGET]
    worst = max((ratio.median, cell) for cell, ratio in ratios.items() if ratio)
    passed = not missing and len(over) <= allowed and worst[0] <= CPU_LIMIT
    found = f"{len(cells) - len(over) - len(missing)} of {len(cells)} within; worst {worst[0]:.3f} ({worst[1]})"
    return Verdict(target, passed, found + _incomplete(ratios))


def routing_verdict(samples: Samples) -> Verdict:
    cells = [f"routing-hit-{protocol}" for protocol in PROTOCOLS]
    added = {cell: samples.difference((cell, "routing"), (cell, "one"), "cpu_us") for cell in cells}
    target = f"CPU that routing adds to a transaction whose statement is known: ≤ {ROUTING_US:.1f} µs"
    if not any(added.values()):
        return Verdict(target, None, "not measured")
    most = max((spread.median, cell) for cell, spread in added.items() if spread)
    passed = most[0] <= ROUTING_US and all(added.values())
    return Verdict(target, passed, f"most {most[0]:.2f} ({most[1]})" + _incomplete(added))


def _against(samples: Samples, what: str, figure: str, yardstick: str, limit: float, pairs: list[tuple[str, str]]) -> Verdict:
    """Of (cell, proxy) pairs: CPU at most so many times the yardstick's, throughput at least."""
    ratios = {f"{cell}, {proxy}": samples.ratio(cell, proxy, yardstick, figure) for cell, proxy in pairs}
    found = {name: ratio.median for name, ratio in ratios.items() if ratio}
    if not found:
        return Verdict(what, None, "not measured")
    worst = (min if figure == "tps" else max)(found, key=found.__getitem__)
    met = found[worst] >= limit if figure == "tps" else found[worst] <= limit
    return Verdict(what, met and len(found) == len(ratios), f"worst {found[worst]:.3f} ({worst})" + _incomplete(ratios))


def peer_verdicts(samples: Samples) -> list[Verdict]:
    """Beside pgbouncer, in every cell."""

    def against(what: str, figure: str, limit: float, kinds: list[str]) -> Verdict:
        cells = [(f"{protocol}-{kind}", "pgbalancer") for protocol in PROTOCOLS for kind in kinds]
        return _against(samples, what, figure, "pgbouncer", limit, cells)

    return [
        against(f"CPU per transaction ≤ {PEER_CPU} × pgbouncer's", "cpu_us", PEER_CPU, ["16", "48"]),
        against(f"throughput ≥ {PEER_THROUGHPUT} × pgbouncer's", "tps", PEER_THROUGHPUT, ["16", "48"]),
        against("throughput ≥ pgbouncer's while something else keeps half a core busy", "tps", 1, ["16-busy", "48-busy"]),
        against("one client's transactions per second ≥ pgbouncer's", "tps", 1, ["1"]),
    ]


def connection_verdicts(run: dict) -> list[Verdict]:
    """`run` has what connections.measure() found."""
    samples = Samples(run["samples"])
    balancers = [proxy for proxy in run["proxies"] if proxy != "pgbouncer"]
    connecting = [(cell, proxy) for cell in ("connect-plain", "connect-tls") for proxy in balancers]
    encrypted = [(f"tls-{protocol}", proxy) for protocol in PROTOCOLS for proxy in balancers]
    more = [(cell, proxy) for cell, proxy in connecting if proxy != "1 worker"]
    found = {part["proxy"]: part for part in run["apart"]}
    ours, theirs = found.get("1 worker", {}), found.get("pgbouncer", {})
    verdicts = [
        _against(samples, "CPU per transaction with TLS ≤ pgbouncer's", "cpu_us", "pgbouncer", 1, encrypted),
        _against(samples, "CPU per connection ≤ pgbouncer's", "cpu_us", "pgbouncer", 1, connecting),
        _against(samples, "connections per second ≥ pgbouncer's", "tps", "pgbouncer", 1, connecting),
        _against(samples, "CPU per connection with more workers ≤ 1.10 × one worker's", "cpu_us", "1 worker", 1.1, more),
    ]
    if "idle" in ours and "idle" in theirs:
        mine, other = (part["idle"]["bytes_per_client"]["total"] for part in (ours, theirs))
        verdicts.append(Verdict("memory per idle client with TLS ≤ pgbouncer's", mine <= other, f"{mine:.0f} and {other:.0f} bytes"))
    if "burst" in ours:
        longest = statistics.median(burst["longest_ms"] for burst in ours["burst"])
        target = f"another client's longest wait while 500 shake hands ≤ {BURST_MS} ms"
        verdicts.append(Verdict(target, longest <= BURST_MS, f"{longest:.1f} ms"))
    return verdicts


def application_verdicts(samples: Samples) -> list[Verdict]:
    """One for each workload and figure, so that a missed target names its workload."""

    def verdict(name: str, target: str, figure: str, limit: float, yardstick: str = "pgbouncer") -> Verdict:
        cell = f"app-{name}"
        ratio = samples.ratio(cell, "pgbalancer", yardstick, figure)
        if ratio is None:
            failed = any((sample["cell"], sample["proxy"]) == (cell, "pgbalancer") for sample in samples.errors())
            return Verdict(f"{cell}: {target}", False if failed else None, "failed" if failed else "not measured")
        met = ratio.median >= limit if figure == "tps" else ratio.median <= limit
        return Verdict(f"{cell}: {target}", met, f"{ratio.median:.3f}" + _incomplete({cell: ratio}))

    def as_fast(name: str) -> Verdict:
        return verdict(name, "throughput ≥ pgbouncer's", "tps", 1)

    def as_cheap(name: str) -> Verdict:
        return verdict(name, "CPU of pooler and servers ≤ that with pgbouncer", "total_cpu_us", 1 + EQUAL)

    def spares_server(name: str) -> Verdict:
        return verdict(name, f"server CPU ≤ {APPLICATION_SERVER_CPU} × that with pgbouncer", "server_cpu_us", APPLICATION_SERVER_CPU)

    def first_sight(kind: str) -> Verdict:
        return verdict(f"first-sight-{kind}", "pooler CPU ≤ a third of the earlier pgbalancer's", "cpu_us", FIRST_SIGHT_CPU, "earlier")

    with_state = (f"state-{name}{user}" for name in WITH_STATE for user in ("", "-superuser"))
    shapes = ("shapes-orm", "shapes-orm-rare", "shapes-short")
    names = (*AS_PGBOUNCER, *shapes, "postgrest", "copy-out", "dynamic", "dynamic-vouched", *with_state)
    return [
        *(judge(name) for name in names for judge in (as_fast, spares_server)),
        *map(as_cheap, AS_PGBOUNCER),
        verdict("new-syntax", f"throughput ≥ {NEW_SYNTAX_THROUGHPUT} × pgbouncer's", "tps", NEW_SYNTAX_THROUGHPUT),
        first_sight("orm"),
        first_sight("short"),
    ]


def _incomplete(ratios: dict[str, Spread | None]) -> str:
    """What a verdict over these ratios is weaker for."""
    missing = [cell for cell, ratio in ratios.items() if ratio is None]
    fewest = min(ratio.count for ratio in ratios.values() if ratio)
    text = f"; not measured: {', '.join(missing)}" if missing else ""
    return text + (f"; only {fewest} rounds, {ROUNDS_NEEDED} needed" if fewest < ROUNDS_NEEDED else "")


def _idle(run: dict, proxy: str, state: bool) -> dict | None:
    found = [i for i in run["idle"] if i["proxy"] == proxy and i["state"] is state and not i.get("error")]
    return found[0] if found else None


def memory_verdicts(run: dict) -> list[Verdict]:
    verdicts = []
    theirs = _idle(run, "pgbouncer", False)
    plain_limit = max(PLAIN_BYTES, theirs["bytes_per_client"]["total"] if theirs else 0)
    kinds = [(False, plain_limit, "plain"), (True, STATE_BYTES, "a prepared statement and three SETs")]
    for state, limit, what in kinds:
        ours = _idle(run, "pgbalancer", state)
        target = f"user memory per idle client, {what}: ≤ {limit:.0f} bytes"
        if ours is None:
            verdicts.append(Verdict(target, None, "not measured"))
            continue
        found = ours["bytes_per_client"]["total"]
        between = f"between {ours['few']} and {ours['many']} clients"
        verdicts.append(Verdict(target, found <= limit, f"{found:.0f} bytes {between}"))
    return verdicts


def answers_verdict(run: dict) -> Verdict:
    """All of the idle clients, asked at the same time, get the right answer, and those with state still have it."""
    workers = run["options"]["workers"]
    measured = [i for i in (_idle(run, "pgbalancer", state) for state in (False, True)) if i]
    target = f"{MANY_CLIENTS} idle clients on {MANY_WORKERS} workers all answer"
    if not measured:
        return Verdict(target, None, "not measured")
    checks = [i[name] for i in measured for name in ("answers", "state_kept") if i[name]]
    wrong = [c for c in checks if c["answered"] != c["asked"] or c["error_count"]]
    enough = all(i["many"] >= MANY_CLIENTS for i in measured) and workers == MANY_WORKERS
    clients = min(i["many"] for i in measured)
    slowest = max(c["slowest_seconds"] or 0 for c in checks)
    found = f"{clients} clients on {workers} workers: {len(checks) - len(wrong)} of {len(checks)} checks right, "
    found += f"slowest answer {slowest:.2f} s"
    found += f"; first error: {wrong[0]['errors'][:1]}" if wrong else ""
    return Verdict(target, False if wrong else (True if enough else None), found)


def catalog_growth(sizes: list[dict]) -> dict[tuple[str, int], tuple[float, float]]:
    """(kind, count) → how many times the next smaller catalog's size it has, and how many times its query's median cost."""

    def cost(size: dict) -> float:
        return statistics.median(sample["query_ms"] for sample in size["samples"])

    pairs = [(small, large) for small, large in zip(sizes, sizes[1:]) if small["kind"] == large["kind"]]
    return {(large["kind"], large["count"]): (large["count"] / small["count"], cost(large) / cost(small)) for small, large in pairs}


def migration_ratio(rows: list[dict], proxy: str) -> Spread | None:
    """The rate with the migration ÷ the rate before it, within the round."""
    return Spread.of([row["tps"][1] / row["tps"][0] for row in rows if row["proxy"] == proxy])


def freshness_verdicts(run: dict) -> list[Verdict]:
    """`run` has the rows of each cell of freshness and of the catalog. A cell that ended with an error meets no target."""

    def verdict(cell: str, target: str, found: list[tuple[float, str]], limit: float) -> Verdict:
        if not found:
            return Verdict(target, None, "not measured")
        worst, text = max(found)
        return Verdict(target, worst <= limit and cell not in run["unavailable"], text)

    def migration(cell: str) -> Verdict:
        ratio = migration_ratio(run.get(cell, []), "pgbalancer")
        found = [(-ratio.median, f"{ratio.median:.2f} ×")] if ratio else []
        return verdict(cell, f"{cell}: throughput ≥ {MIGRATION_THROUGHPUT} × that before", found, -MIGRATION_THROUGHPUT)

    stale = [(row["stale"], f"{row['stale']} of {row['reads']}") for row in run["fresh-stale"] if row["mode"] == "table"]
    at_rest = [row for row in run["fresh-share"] if row["mode"] == "table" and row["at_rest"]]
    shares = [(-row["on_standby"], f"least {row['on_standby']:.1%}") for row in at_rest]
    growth = [
        (cost / size, f"most {cost:.1f} × for {size:g} × ({count:,} {kind})")
        for (kind, count), (size, cost) in catalog_growth(run["catalog-query"]).items()
    ]
    own = [max(row["own_at_primary"], row["own_at_standby"]) for row in run["catalog-load"]]
    cores = [(share, f"most {share:.1%}") for share in own]
    beside_ddl = [(row, f" with {row['workers']} workers") for row in run.get("catalog-ddl", []) if row["proxy"] == "pgbalancer"]
    kept = [(-row["tps"][1] / row["tps"][0], f"least {row['tps'][1] / row['tps'][0]:.2f} ×{who}") for row, who in beside_ddl]
    stayed = [(-row["on_standby"], f"least {row['on_standby']:.1%}{who}") for row, who in beside_ddl]
    read = [(row["catalog_queries"] / row["changes"], f"{row['catalog_queries']} for {row['changes']}{who}") for row, who in beside_ddl]
    mixed = run.get("mixed-share", [])
    busy = [(0 if row["stale"] else -row["on_standby"], f"least {row['on_standby']:.1%}") for row in mixed if not row["late_ms"]]
    positions = [(share, f"most {share:.1%}") for row in mixed for share in row["core_shares"]]
    rates = {row["proxy"]: row["rate"] for row in run.get("mixed-capacity", [])}
    gain = [(-rate / rates["direct"], f"{rate / rates['direct']:.2f} ×") for name, rate in rates.items() if name == "pgbalancer"]
    return [
        verdict("fresh-stale", "no stale read with `table`", stale, 0),
        verdict("fresh-share", f"reads of a table at rest on the standby with `table`: ≥ {ON_STANDBY:.0%}", shares, -ON_STANDBY),
        verdict("catalog-query", f"ten times the tables or functions cost ≤ {10 * GROWTH:.0f} times as much", growth, GROWTH),
        verdict("catalog-load", f"pgbalancer's own queries take ≤ {CORE_SHARE:.0%} of one server core", cores, CORE_SHARE),
        verdict("catalog-ddl", f"throughput beside DDL: ≥ {BESIDE_DDL_THROUGHPUT} ×", kept, -BESIDE_DDL_THROUGHPUT),
        verdict("catalog-ddl", f"reads on the standby beside DDL: ≥ {BESIDE_DDL_ON_STANDBY:.0%}", stayed, -BESIDE_DDL_ON_STANDBY),
        verdict("catalog-ddl", "at most one catalog query for each change", read, 1),
        verdict("mixed-share", f"reads of busy tables on the standby: ≥ {MIXED_ON_STANDBY:.0%}, none stale", busy, -MIXED_ON_STANDBY),
        verdict("mixed-share", f"position queries take ≤ {POSITIONS_CORE_SHARE:.0%} of a server's core", positions, POSITIONS_CORE_SHARE),
        verdict("mixed-capacity", f"throughput with two standbys: ≥ {STANDBYS_GAIN} ×", gain, -STANDBYS_GAIN),
        *map(migration, MIGRATION_CELLS),
    ]


def shop_verdicts(run: dict) -> list[Verdict]:
    """`run` has the rows of the shop's cells. No target is met if a cell ended with an error."""
    share = f"reads of tables not just written on the standby, with the primary's weight at 0: ≥ {SHOP_ON_STANDBY:.0%}"
    fresh = "no stale read"
    own = [row for row in run["rows"] if row["proxy"] == "pgbalancer"]
    if not own:
        return [Verdict(target, None, "not measured") for target in (share, fresh)]
    least, cell = min((row["quiet_on_standby"], row["cell"]) for row in own if row["primary_weight"] == 0)
    stale, checked = (sum(row[name] for row in own) for name in ("stale", "checked"))
    return [
        Verdict(share, least >= SHOP_ON_STANDBY and not run["unavailable"], f"least {least:.1%} ({cell})"),
        Verdict(fresh, stale == 0 and not run["unavailable"], f"{stale} of {checked}"),
    ]


def verdicts(run: dict) -> list[Verdict]:
    """All targets, in the order they are set. `run` is what run.py records."""
    samples = Samples(run["samples"])
    plain = [f"{protocol}-{clients}" for protocol in PROTOCOLS for clients in (16, 48)]
    pooled = [c for c in run["pool_cells"] if samples.values(c, "pgbouncer", "cpu_us")]
    return [
        cpu_verdict(samples, plain, "floor", "16 and 48 clients"),
        cpu_verdict(samples, pooled, "pgbouncer", "48 clients on 8 server connections"),
        *peer_verdicts(samples),
        *memory_verdicts(run),
        answers_verdict(run),
    ]
