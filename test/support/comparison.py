"""The same conversation with two servers, reply for reply.

A conversation is a list of steps. A step is (who, bytes, until): the client called `who` sends the bytes, then reads up to the first
message of a kind in `until` ("" = reads nothing). Clients are made as they first speak, with parameters per name.
"""

import contextlib
import itertools
from typing import NamedTuple

from . import frontend
from .backend import Message
from .paths import postgres_major
from .raw_client import ConnectionClosed, connected


class Step(NamedTuple):
    who: str
    data: bytes
    until: str = "Z"


def say(*parts: bytes, until: str = "Z", who: str = "a") -> Step:
    return Step(who, b"".join(parts), until)


def query(sql: str, who: str = "a") -> Step:
    return say(frontend.query(sql), who=who)


def on_server(reset: str) -> str:
    """pgbalancer answers DISCARD ALL and similar statements itself, unless they have a routing hint."""
    return f"/*NO LOAD BALANCE*/ {reset}"


class LateReports:
    """PostgreSQL 13 reports a setting at each assignment. Later versions, and pgbalancer, report only changes, before ReadyForQuery.
    This turns one session's replies of the first kind into the second, so that the comparison is of what the client knows.
    """

    def __init__(self, parameters: dict[str, str]):
        self._known = dict(parameters)
        self._latest: dict[str, Message] = {}

    def before_ready(self, messages: list[Message]) -> list[Message]:
        if postgres_major() >= 14:
            return messages
        late = []
        for message in messages:
            if message.kind == b"S":
                self._latest[message.parameter[0]] = message
                continue
            if message.kind == b"Z":
                changes = [self._latest[name] for name in sorted(self._latest, key=str.lower)]
                late += [change for change in changes if self._known.get(change.parameter[0]) != change.parameter[1]]
                self._known.update(change.parameter for change in changes)
            late.append(message)
        return late


def hold(target, dbname: str, steps: list[Step], parameters: dict[str, dict] | None = None, split: bool = False,
         timeout: float = 10) -> list[list[Message]]:  # fmt: skip
    """Runs the conversation; the replies of each step. A connection that is closed ends with a message of kind b"<".

    With `split`, every byte is sent by itself.
    """
    replies = []
    with contextlib.ExitStack() as stack:
        clients, reported = {}, {}
        for step in steps:
            if step.who not in clients:
                given = {"user": "app"} | (parameters or {}).get(step.who, {})
                clients[step.who] = stack.enter_context(connected(target, dbname, timeout=timeout, **given))
                reported[step.who] = LateReports(clients[step.who].parameters)
            client = clients[step.who]
            if split:
                client.send_split(step.data, range(1, len(step.data)), pause=0)
            else:
                client.send(step.data)
            try:
                replies.append(client.receive_until(*[kind.encode() for kind in step.until]) if step.until else [])
            except ConnectionClosed as closed:
                replies.append([*closed.messages, Message(b"<", b"")])
            replies[-1] = reported[step.who].before_ready(replies[-1])
    return replies


def kinds(messages: list[Message]) -> str:
    """A reply in short: "12DCZ"."""
    return "".join(m.kind.decode() for m in messages)


def comparable(messages: list[Message]) -> list[tuple]:
    """Settings that are reported together come in the order of their names; since PostgreSQL 16 in one that depends on what the
    server process has been set to before.
    """
    ordered = []
    for of_settings, group in itertools.groupby(messages, lambda message: message.kind == b"S"):
        together = [message.comparable for message in group]
        ordered += sorted(together) if of_settings and postgres_major() >= 16 else together
    return ordered


def assert_same(steps: list[Step], got: list[list[Message]], expected: list[list[Message]]) -> None:
    for number, (step, ours, theirs) in enumerate(zip(steps, got, expected, strict=True)):
        assert comparable(ours) == comparable(theirs), (
            f"step {number}: {step.who} sent {step.data!r}\n  got      {ours}\n  expected {theirs}"
        )
