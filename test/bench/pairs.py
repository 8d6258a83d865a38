"""Rounds in which pgbouncer and pgbalancer take turns, for the benchmarks that print their own table."""

import random
import statistics
from collections.abc import Callable
from typing import TypeVar

from figures import Spread

Pooler = TypeVar("Pooler")


def compared_row(name: str, poolers: list[Pooler], measure: Callable[[Pooler], float], rounds: int, unit: str) -> str:
    """A row with the medians of two poolers, and the ratio of the second to the first. Each round has a random order."""
    found: dict[Pooler, list[float]] = {pooler: [] for pooler in poolers}
    for _ in range(rounds):
        for pooler in random.sample(poolers, 2):
            found[pooler].append(measure(pooler))
    ratio = Spread.of_median([ours / theirs for theirs, ours in zip(*found.values())])
    assert ratio, "no round was asked for"
    medians = " | ".join(f"{statistics.median(figures):.2f} {unit}" for figures in found.values())
    return f"| {name} | {medians} | {ratio.median:.2f} ({ratio.low:.2f}–{ratio.high:.2f}) |"
