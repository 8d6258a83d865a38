"""Rounds in which pgbouncer and pgbalancer take turns, for the benchmarks that print their own table."""

import random
import statistics
from collections.abc import Callable
from typing import TypeVar

Pooler = TypeVar("Pooler")


def compared_row(name: str, poolers: list[Pooler], measure: Callable[[Pooler], float], rounds: int, unit: str) -> str:
    """A row with the medians of two poolers, and the ratio of the second to the first. Each round has a random order."""
    found: dict[Pooler, list[float]] = {pooler: [] for pooler in poolers}
    for _ in range(rounds):
        for pooler in random.sample(poolers, 2):
            found[pooler].append(measure(pooler))
    ratios = [ours / theirs for theirs, ours in zip(*found.values())]
    medians = " | ".join(f"{statistics.median(figures):.2f} {unit}" for figures in found.values())
    return f"| {name} | {medians} | {statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f}) |"
