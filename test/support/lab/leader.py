"""The pgbalancer that leads now, watched: something is to happen to it at a certain step of its work."""

import os
import time

from ..waiting import PATIENCE, ConditionNotMet
from .laboratory import Laboratory


class Leader:
    """What counts is what it says after this."""

    def __init__(self, lab: Laboratory) -> None:
        self.station = lab.await_leader()
        self.balancer = lab.balancers[self.station]
        self._log = open(self.balancer.directory / "log", "rb")
        self._log.seek(0, os.SEEK_END)

    def await_words(self, words: str, deadline: float = 30) -> None:
        end = time.monotonic() + deadline * PATIENCE
        said = b""
        with self._log:
            while words.encode() not in said:
                said += self._log.read()
                if time.monotonic() > end:
                    raise ConditionNotMet(f"pgbalancer {self.station} has not said {words!r}")
                time.sleep(0.0005)  # an operation's steps take few milliseconds

    def strike_at(self, words: str) -> None:
        self.await_words(words)
        self.balancer.kill()
