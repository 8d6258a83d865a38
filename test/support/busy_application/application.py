"""Sends a plan's requests to the drivers, many at a time, and records what happened."""

import itertools
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

from ..balancer import Direct, PgBalancer
from .drivers import DRIVERS, Message, Programs
from .plan import Change, Request, Use
from .schema import label

POOL_SIZE = 3  # of each driver
CLIENTS = POOL_SIZE * len(DRIVERS)
_MAX_REPEATS = 20
_ALREADY_MIGRATED = ("42701", "42703")  # a column exists, or is gone; every other migration can run twice


@dataclass
class Event:
    """A request and its reply. The times are steps of one counter: the server did all its work between them."""

    request: Request
    sent: int
    answered: int = 0
    reply: Message = field(default_factory=dict)
    repeats: list[Message] = field(default_factory=list)  # the replies to earlier attempts, which may have committed

    @property
    def failed(self) -> bool:
        return "error" in self.reply


def _message(request: Request) -> Message:
    if isinstance(request, Change):
        texts = request.migration.statements
        return {"statements": [request.driver.statement(sql, {}) for sql in texts], "transaction": len(texts) > 1}
    values: dict[str, int | str] = {"id": request.key, "amount": request.amount, "label": label(request.amount)}
    statements = [request.driver.statement(statement.sql, values) for statement in request.workload.statements]
    return {"statements": statements, "transaction": request.workload.transaction}


def _must_wait(request: Request, running: list[Request]) -> bool:
    """Migrations run one after the other, and so do the writes of one row. Their order is then known."""
    if sum(other.driver is request.driver for other in running) >= POOL_SIZE:
        return True
    if isinstance(request, Change):
        return any(isinstance(other, Change) for other in running)
    same_key = [other for other in running if isinstance(other, Use) and other.key == request.key]
    return any(other.workload.written & request.workload.written for other in same_key)


def run(
    programs: Programs,
    targets: Sequence[PgBalancer | Direct],
    dbname: str,
    requests: Iterable[Request | None],
    repeat_after: Collection[str | None] = (),
) -> list[Event]:
    """Opens the drivers' pools, runs the requests, and closes the pools. After an exception the programs are of no more use.

    The drivers are spread over `targets`. None among the requests waits for all replies so far. A request that fails with
    an SQLSTATE in `repeat_after` is sent again.
    """
    clock = itertools.count(1)
    events: list[Event] = []
    running: dict[int, Request] = {}

    def receive() -> None:
        try:
            replies = programs.receive()
        except TimeoutError:
            waiting = [f"{request.driver.name}: {_message(request)}" for request in running.values()]
            raise TimeoutError("\n".join(["no reply to:", *waiting])) from None
        for reply in replies:
            event, sqlstate = events[reply["id"]], reply["error"].get("sqlstate") if "error" in reply else "00000"
            if sqlstate in repeat_after and len(event.repeats) < _MAX_REPEATS:
                event.repeats.append(reply)
                programs.send(event.request.driver, {"id": reply["id"]} | _message(event.request))
                continue
            if event.repeats and isinstance(event.request, Change) and sqlstate in _ALREADY_MIGRATED:
                del reply["error"]
            del running[reply["id"]]
            event.answered, event.reply = next(clock), reply

    pool = {"database": dbname, "user": "app", "size": POOL_SIZE}
    programs.tell_all(*({"open": pool | {"host": one.host, "port": one.port, "tls": one.encrypted}} for one in targets))
    for request in requests:
        while running and (request is None or _must_wait(request, list(running.values()))):
            receive()
        if request is None:
            continue
        number = len(events)
        running[number] = request
        events.append(Event(request, next(clock)))
        programs.send(request.driver, {"id": number} | _message(request))
    while running:
        receive()
    programs.tell_all({"close": True})
    return events
