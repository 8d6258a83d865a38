"""What of the replies is compared: all of it, but for what cannot be the same.

Left out are: process ids and oids (backend.Message.comparable); the number in the name of a session's temporary schema, which
is that of a server process; where in a table or an index something stands; when a notification comes, which is any moment
(their order counts).
"""

import itertools
import re
from typing import NamedTuple

from .. import comparison
from ..backend import Message
from .runner import Outcome
from .steps import Conversation

_TEMPORARY_SCHEMA = re.compile(r"pg_(toast_)?temp_\d+")
_TUPLE = re.compile(r"tuple \(\d+,\d+\)")
_DDL_TAGS = (b"ALTER ", b"CLUSTER", b"CREATE ", b"DROP ", b"LOCK ", b"REFRESH ", b"REINDEX", b"TRUNCATE ")


def _plain(value):
    if isinstance(value, str):
        return _TUPLE.sub("tuple", _TEMPORARY_SCHEMA.sub(r"pg_\1temp_N", value))
    if isinstance(value, dict):
        return {key: _plain(inner) for key, inner in value.items()}
    return value


def comparable(messages: list[Message]) -> list[tuple]:
    return [tuple(map(_plain, message)) for message in comparison.comparable(messages)]


def _batches(messages: list[Message]) -> list[list[Message]]:
    """Splits replies after each ReadyForQuery."""
    ends = [n + 1 for n, message in enumerate(messages) if message.kind == b"Z"]
    return [messages[start:end] for start, end in zip([0, *ends], [*ends, len(messages)])]


def _is_documented(got: list[Message], expected: list[Message]) -> bool:
    """In a failed transaction a statement cannot be prepared anew, not even to say that it has no rows (DIFFERENCES.md)."""
    kinds = [message.kind for message in expected]
    return kinds == [b"t", b"n", b"Z"] and expected[-1].status == "E" and _in_short(got, 0) == "25P02"


def _is_refused_sooner(got: list[Message], expected: list[Message]) -> bool:
    """A question for a number that the session has not drawn, in the middle of a batch: already by Bind (DIFFERENCES.md)."""
    errors = [[n for n, message in enumerate(messages) if message.kind == b"E"] for messages in (got, expected)]
    if [_in_short(messages, n) for messages, found in zip((got, expected), errors) for n in found] != ["55000"] * 2:
        return False
    place = errors[0][0]
    return comparable(got[:place]) == comparable(expected[:place]) and comparable(got[-1:]) == comparable(expected[-1:])


def _precedes_schema_change(messages: list[Message], number: int) -> bool:
    """After this run of ParameterStatus messages, a statement is bound that ends with the tag of DDL, or fails and so has no tag."""
    following = list(itertools.dropwhile(lambda message: message.kind == b"S", messages[number:]))
    end = next((message for message in following if message.kind in b"CE"), None)
    return end is not None and following[0].kind == b"2" and (end.kind == b"E" or end.payload.startswith(_DDL_TAGS))


def _is_reported_sooner(got: list[Message], expected: list[Message]) -> bool:
    """A changed setting is reported before the Bind of a schema change, and not only at the end of the batch (DIFFERENCES.md)."""
    early = [n for n, message in enumerate(got) if message.kind == b"S" and _precedes_schema_change(got, n)]
    if not early:
        return False
    names = {got[n].parameter[0] for n in early}
    ours, theirs = ([m for m in messages if m.kind != b"S" or m.parameter[0] not in names] for messages in (got, expected))
    our_values, their_values = (dict(m.parameter for m in messages if m.kind == b"S") for messages in (got, expected))
    late = [n for n, message in enumerate(got) if message.kind == b"S" and n not in early]
    # PostgreSQL does not report a setting that has its old value again at the end of the batch. pgbalancer has to report it twice.
    changed_back = {got[n].parameter[0] for n in late}
    return (
        comparable(ours) == comparable(theirs)
        and all(message.kind in b"SZ" for message in got[min(late, default=-1):])
        and all(our_values[name] == their_values[name] if name in their_values else name in changed_back for name in names)
    )


def is_equivalent(got: list[Message], expected: list[Message]) -> bool:
    known = _is_documented, _is_refused_sooner, _is_reported_sooner
    return len(_batches(got)) == len(_batches(expected)) and all(
        comparable(ours) == comparable(theirs) or any(is_known(ours, theirs) for is_known in known)
        for ours, theirs in zip(_batches(got), _batches(expected))
    )


class Difference(NamedTuple):
    """`place`: the number of the step, or of the last one. `kind`: what came, and what should have come, in short."""

    place: int
    words: str
    kind: tuple


def _in_short(messages: list[Message], number: int) -> str:
    if number >= len(messages):
        return "nothing"
    message = messages[number]
    return message.sqlstate if message.kind in b"EN" else message.kind.decode()


def _kind(got: list[Message], expected: list[Message]) -> tuple:
    pairs = zip(comparable(got), comparable(expected))
    first = next((n for n, (ours, theirs) in enumerate(pairs) if ours != theirs), min(len(got), len(expected)))
    return _in_short(got, first), _in_short(expected, first)


def difference(conversation: Conversation, got: Outcome, expected: Outcome) -> Difference | None:
    """The first one."""
    for number, step in enumerate(conversation.steps):
        ours = got.replies[number] if number < len(got.replies) else []
        theirs = expected.replies[number] if number < len(expected.replies) else []
        if not is_equivalent(ours, theirs):
            return Difference(number, f"{step}\n  got      {ours}\n  expected {theirs}", _kind(ours, theirs))
        if (ours := got.locks.get(number)) != (theirs := expected.locks.get(number)):
            return Difference(number, f"locks after {step}\n  got      {ours}\n  expected {theirs}", ("locks",))
    for what in ("notifications", "parameters"):
        for who, theirs in getattr(expected, what).items():
            ours = getattr(got, what).get(who)
            equal = comparable(ours) == comparable(theirs) if what == "notifications" else ours == theirs
            if not equal:
                return Difference(number, f"{what} of {who}\n  got      {ours}\n  expected {theirs}", (what,))
    return None
