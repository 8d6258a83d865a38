"""Limits on time. Only a test that runs alone can check speed, because the other tests load the machine."""

import math

import pytest

from .waiting import PATIENCE

ALONE = [pytest.mark.long, pytest.mark.timed]


def speed_limit(alone: float, loaded: float = math.inf) -> pytest.MarkDecorator:
    """Runs a test twice with the argument `limit`, in seconds: with the other tests, and alone.

    `loaded` is for a test that would otherwise pass after a timeout which it must not wait for. Keep it just below that timeout.
    """
    limits = [pytest.param(loaded * PATIENCE, id="loaded"), pytest.param(alone * PATIENCE, id="alone", marks=ALONE)]
    return pytest.mark.parametrize("limit", limits)
