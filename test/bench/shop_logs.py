"""Where the shop's reads ran, according to the logs of the primary and the standby. Pure functions.

pgbalancer's log only supplies the reason why a read stayed on the primary. It has no part in any share.
"""

import re
from collections import Counter, defaultdict
from dataclasses import dataclass
from datetime import datetime

SETTINGS = {"log_statement": "all", "log_line_prefix": "%n %p %v "}
# Seconds beyond the lag for which a table counts as just written: the commit must finish, reach the standby, and be replayed.
MARGIN = 0.05

_STATEMENT = re.compile(r"^([\d.]+) (\d+) (\S+) LOG:  (?:statement|execute [^:]*): (.*)", re.MULTILINE)
_ROUTE = re.compile(r"^(\S+)Z .*? backend pid: (\d+) reason: (.*?) statement: (.*)", re.MULTILINE)
# Both frameworks quote table names. The poolers' own queries do not.
_READ_TABLE = re.compile(r'(?:FROM|JOIN) "(\w+)"')
_WRITTEN_TABLE = re.compile(r'(?:INSERT INTO|UPDATE|DELETE FROM) "(\w+)"')


@dataclass(frozen=True)
class _Statement:
    time: float
    pid: str
    transaction: str
    text: str

    @property
    def tables_read(self) -> list[str]:
        return _READ_TABLE.findall(self.text) if self.text.startswith("SELECT") and " FOR UPDATE" not in self.text else []


def _statements(log: str) -> list[_Statement]:
    return [_Statement(float(time), *rest) for time, *rest in _STATEMENT.findall(log)]


def _just_written(at_primary: list[_Statement], lag: float) -> dict[str, list[tuple[float, float]]]:
    """For each table, the periods from a write until its transaction's last statement, plus the lag and the margin."""
    ends = {statement.transaction: statement.time for statement in at_primary}
    periods = defaultdict(list)
    for statement in at_primary:
        if written := _WRITTEN_TABLE.match(statement.text):
            periods[written[1]].append((statement.time, ends[statement.transaction] + lag + MARGIN))
    return periods


def _shape(text: str) -> str:
    """A SELECT without its columns, conditions and constants."""
    return "SELECT … FROM " + " JOIN ".join(_READ_TABLE.findall(text))


def _reasons(reads: list[_Statement], balancer_log: str) -> list[list]:
    """Shape, reason and count. A read's reason is the nearest in time for the same server process and tables."""
    routes = defaultdict(list)
    for time, pid, reason, text in _ROUTE.findall(balancer_log):
        routes[pid, _shape(text)].append((datetime.fromisoformat(time + "+00:00").timestamp(), reason))
    counts: Counter[tuple[str, str]] = Counter()
    for read in reads:
        shape = _shape(read.text)
        _, reason = min(routes[read.pid, shape], key=lambda route: abs(route[0] - read.time), default=(0, "not logged"))
        counts[shape, reason] += 1
    return [[*key, count] for key, count in counts.most_common()]


def shares(primary_log: str, standby_log: str, began: float, lag: float, balancer_log: str = "") -> dict:
    """Counts the reads since `began`. A read is quiet if none of its tables was just written. Times are in seconds."""
    logs = [_statements(primary_log), _statements(standby_log)]
    periods = _just_written(logs[0], lag)

    def is_quiet(read: _Statement) -> bool:
        return not any(start <= read.time <= end for table in read.tables_read for start, end in periods[table])

    primary, standby = ([statement for statement in log if statement.time >= began and statement.tables_read] for log in logs)
    stayed, left = (list(filter(is_quiet, reads)) for reads in (primary, standby))
    return {
        "reads": len(primary) + len(standby),
        "on_standby": len(standby) / (len(primary) + len(standby)),
        "quiet_reads": len(stayed) + len(left),
        "quiet_on_standby": len(left) / (len(stayed) + len(left)),
        "stayed": _reasons(stayed, balancer_log) if balancer_log else [],
    }
