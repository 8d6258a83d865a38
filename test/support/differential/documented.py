"""Documented differences that last until the transaction ends, so that later steps would differ too.

The step that shows one is left out, and the conversation is held again. doc/dev/EDGE_CASES.md has a line for each.
"""

import re
from collections import Counter
from collections.abc import Callable

from .differences import Difference, comparable
from .runner import Outcome
from .steps import Event, Step

_EXPLAINED_WRITE = re.compile(r"EXPLAIN \(COSTS OFF\) DELETE FROM (\w+)")
_NEEDS_ALL_PREPARED = re.compile(r"pg_prepared_statements|EXPLAIN.*EXECUTE|^(?=.*;).*\b(PREPARE|EXECUTE|DEALLOCATE)\b")
_ONE_DEALLOCATION = re.compile(r"SAVEPOINT odbc; DEALLOCATE (\w+); RELEASE odbc")
_UNREAD_CODE = re.compile(r"\b(DO|FETCH|MOVE)\b")
_READ_TAGS = (b"SELECT", b"SHOW", b"EXPLAIN", b"COPY")


def _named_texts(steps: list[Step], names: set[str] | None) -> list[str]:
    """The texts that the steps have prepared under these names; with None, under any name."""
    parsed = [part.arguments for step in steps for part in step.parts if part.function == "parse" and part.arguments[0]]
    return [text for name, text in parsed if names is None or name in names]


def _described(step: Step) -> set[str]:
    return {part.arguments[0] for part in step.parts if part.function == "describe_statement"}


def _texts_of_last(steps: list[Step]) -> list[str]:
    """The texts that the last step sends, binds or describes."""
    parts = steps[-1].parts
    bound = {part.arguments[1] for part in parts if part.function == "bind" and part.arguments}
    sent = [part.arguments[-1] for part in parts if part.function in ("query", "parse")]
    return sent + _named_texts(steps, bound | _described(steps[-1]))


def _prepared_again(steps: list[Step]) -> list[str]:
    """The statements that pgbalancer may have to prepare for the last step, although that step does not bind them."""
    names = _described(steps[-1])
    for text in _texts_of_last(steps):
        if deallocation := _ONE_DEALLOCATION.fullmatch(text):
            names.add(deallocation[1])
        elif _NEEDS_ALL_PREPARED.search(text):
            return _named_texts(steps, None)
    return _named_texts(steps, names)


def has_only_more(more: list[list[str]], fewer: list[list[str]], allowed: set[str]) -> bool:
    """Whether the locks of transactions differ only in that one transaction has some of `allowed` in addition."""
    first, second = (Counter(frozenset(held) for held in locks) for locks in (more, fewer))
    larger, smaller = list((first - second).elements()), list((second - first).elements()) or [frozenset()]
    return len(larger) == len(smaller) == 1 and smaller[0] < larger[0] <= smaller[0] | allowed


def _is_of_statements_not_run(steps: list[Step], got: list, expected: list, locks_of_parse: Callable[[str], list[str]]) -> bool:
    """EXPLAIN of a write keeps no lock outside its transaction; preparing a statement again takes that statement's locks."""
    explained = {f"relation {table} RowExclusiveLock" for text in _texts_of_last(steps) for table in _EXPLAINED_WRITE.findall(text)}
    prepared = {lock for text in _prepared_again(steps) for lock in locks_of_parse(text)}
    return has_only_more(expected, got, explained) or has_only_more(got, expected, prepared)


def _is_of_logged_sequence(steps: list[Step], got: list, expected: list) -> bool:
    """PostgreSQL's nextval() takes a transaction ID only when it writes WAL, as it does after a checkpoint or a promotion."""
    xid = {"transactionid ExclusiveLock"} if any("nextval" in text for text in _texts_of_last(steps)) else set()
    return has_only_more(got, expected, xid) or has_only_more(expected, got, xid)


def _has_run_unread_code(own: dict[int, Step], replies: list[list]) -> bool:
    """Whether an earlier step had DO or FETCH, or failed with a named statement, which pgbalancer may not know."""
    numbers, steps = list(own), list(own.values())
    return any(
        any(_UNREAD_CODE.search(text) for text in _texts_of_last(steps[: n + 1]))
        or any(part.function == "bind" and part.arguments[1:2] > ("",) for part in steps[n].parts)
        and any(message.kind == b"E" for message in replies[numbers[n]])
        for n in range(len(steps) - 1)
    )


def _has_early_snapshot(own: dict[int, Step], replies: list[list]) -> bool:
    """Whether a statement may have been prepared again since the session's last step that ended outside a transaction."""
    numbers, steps = list(own), list(own.values())
    first = max((n + 1 for n, number in enumerate(numbers[:-1]) if replies[number][-1].payload == b"I"), default=0)
    return any(_prepared_again(steps[: n + 1]) for n in range(first, len(steps) - 1))


def is_chained_to_failed_reader(own: dict[int, Step], replies: list[list]) -> bool:
    """Whether the last step's transaction follows a failed READ ONLY block by AND CHAIN. PostgreSQL then forgets READ ONLY."""
    numbers, steps = list(own), list(own.values())
    first = max((n + 1 for n, number in enumerate(numbers[:-1]) if replies[number][-1].payload == b"I"), default=0)
    events = [
        " ".join(_texts_of_last(steps[: n + 1])) + (" failed" if replies[numbers[n]][-1].payload == b"E" else "")
        for n in range(first, len(steps))
    ]
    return re.search("READ ONLY.* failed.*AND CHAIN", " ".join(events), re.DOTALL) is not None


def _uses_portal(step: Step) -> bool:
    return any(part.function in ("bind", "execute", "describe_portal") and part.arguments[:1] == ("w",) for part in step.parts)


def is_of_finished_portal(earlier: list, got: list, expected: list) -> bool:
    """The portal "w" of a read has returned its last row in an earlier batch, and only PostgreSQL still has it.
    `earlier` has the replies to the session's earlier steps with that portal.
    """
    pairs = enumerate(zip(comparable(got), comparable(expected)))
    place = next((n for n, (ours, theirs) in pairs if ours != theirs), None)
    if place is None:
        return False
    before = [message for message in earlier + got[:place] if message.kind in b"2CsZ"]
    last = max((n for n, message in enumerate(before) if message.kind != b"Z"), default=len(before))
    is_finished = last + 1 < len(before) and before[last].kind == b"C" and before[last].payload.startswith(_READ_TAGS)
    ours, theirs = (message.sqlstate if message.kind == b"E" else message.kind.decode() for message in (got[place], expected[place]))
    return is_finished and (ours == "34000" and theirs in ("C", "T", "n", "55000", "25P02") or theirs == "42P03")


def is_documented(steps: tuple, found: Difference, got: Outcome, expected: Outcome, locks_of_parse: Callable[[str], list[str]]) -> bool:
    """`locks_of_parse(text)` lists the locks that a Parse takes in PostgreSQL."""
    place = found.place
    if not isinstance(steps[place], Step) or place >= min(len(got.replies), len(expected.replies)):
        return False
    own = {n: step for n, step in enumerate(steps[: place + 1]) if isinstance(step, Step) and step.who == steps[place].who}
    if found.kind == ("locks",):
        compared = list(own.values()), got.locks.get(place, []), expected.locks.get(place, [])
        return _is_of_logged_sequence(*compared) or _is_of_statements_not_run(*compared, locks_of_parse)
    if found.kind[0] == "55000" and Event("switchover") in steps[:place] and _has_run_unread_code(own, got.replies):
        return any(m.kind == b"E" and "is not yet defined in this session" in m.fields["M"] for m in got.replies[place])
    if found.kind[0] == "25006" or found.kind == ("D", "D") and "SHOW transaction_read_only" in _texts_of_last(list(own.values())):
        return is_chained_to_failed_reader(own, expected.replies)
    if found.kind == ("25001", "C"):  # SET TRANSACTION comes too late
        return _has_early_snapshot(own, got.replies)
    earlier = [message for n, step in own.items() if n < place and _uses_portal(step) for message in got.replies[n]]
    return _uses_portal(steps[place]) and is_of_finished_portal(earlier, got.replies[place], expected.replies[place])
