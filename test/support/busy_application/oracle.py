"""Judges a finished run: finds every reply that PostgreSQL itself could not have given. README.md has the rules."""

from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal, InvalidOperation
from itertools import pairwise

from .application import Event
from .plan import Change, Use
from .schema import FIRST_AMOUNT, FIRST_SCHEMA, KEYS, Row, Schema
from .workloads import Statement

_CHANGED_RESULT = "0A000"  # cached plan must not change result type


def _value(text: str | None) -> Decimal | str | None:
    """Drivers print the same number as 7, 7.0 or 7.00."""
    try:
        return text and Decimal(text)
    except InvalidOperation:
        return text


def _span(events: list[Event], begin: int, end: int) -> slice:
    """The states that could be seen between two times, if `events` follow each other and state n is what the first n leave."""
    return slice(sum(event.answered < begin for event in events), sum(event.sent < end for event in events) + 1)


class Oracle:
    def __init__(self, events: list[Event]):
        self._events = events
        self._changes = [(event, event.request) for event in events if isinstance(event.request, Change)]
        self._uses = [(event, event.request) for event in events if isinstance(event.request, Use)]
        self._writes: dict[tuple[str, int], list[tuple[Event, Use]]] = defaultdict(list)  # by table and key
        for event, use in self._uses:
            for table in () if event.failed else use.workload.written:
                self._writes[table, use.key].append((event, use))

    def findings(self) -> list[str]:
        failed = [f"{self._describe(event, 'a migration')} failed: {event.reply['error']}" for event, _ in self._changes if event.failed]
        return failed or [*self._wrong_rows(), *self._wrong_settings(), *self._wrong_errors()]

    def last_rows(self, table: str) -> list[Row]:
        """What the primary must hold after the run."""
        end = 2 * len(self._events) + 1
        (schema,) = self._schemas(end, end)
        return [schema[table].row(key, amount) for key in KEYS for amount in self._amounts(table, key, end, end)]

    def migrations(self) -> list[str]:
        return [self._describe(event, "; ".join(change.migration.statements)) for event, change in self._changes]

    def _schemas(self, begin: int, end: int) -> list[Schema]:
        schemas = [FIRST_SCHEMA, *(change.after for _, change in self._changes)]
        return schemas[_span([event for event, _ in self._changes], begin, end)]

    def _amounts(self, table: str, key: int, begin: int, end: int) -> list[int]:
        writes = self._writes[table, key]
        return [FIRST_AMOUNT, *(use.amount for _, use in writes)][_span([event for event, _ in writes], begin, end)]

    @staticmethod
    def _describe(event: Event, sql: str) -> str:
        return f"{event.sent}-{event.answered} {event.request.driver.name}, connection {event.reply.get('connection')}: {sql}"

    # Rows

    def _possible_results(self, event: Event, use: Use, position: int) -> Iterator[list[Row]]:
        statement = use.workload.statements[position]
        if not statement.returns:
            yield []
            return
        written = {earlier.relation for earlier in use.workload.statements[: position + 1] if earlier.writes}
        for schema in self._schemas(event.sent, event.answered):
            relation = schema[statement.relation]
            if relation.empty:
                yield []
                continue
            if relation.table in written:
                amounts = [use.amount]
            else:
                amounts = self._amounts(relation.table, use.key, event.sent, event.answered)
                amounts = [amount for amount in amounts if amount != use.amount or event.repeats]
            for amount in amounts:
                row = relation.row(use.key, amount)
                yield [{column: row[column] for column, _ in statement.result_types(schema)}]

    def _wrong_rows(self) -> Iterator[str]:
        for event, use in self._uses:
            for position, rows in enumerate(event.reply["results"]):
                if use.workload.statements[position].shows_setting:
                    continue
                possible = list(self._possible_results(event, use, position))
                if [{column: _value(text) for column, text in row.items()} for row in rows] not in possible:
                    yield f"{self._describe(event, use.workload.statements[position].sql)} returned {rows}, not one of {possible}"

    # Settings

    def _wrong_settings(self) -> Iterator[str]:
        shown: dict[tuple[str, int], str] = defaultdict(str)  # what each connection has seen last
        for event, use in sorted(self._uses, key=lambda each: each[0].reply.get("turn", 0)):
            connection = use.driver.name, event.reply.get("connection", 0)
            if use.driver.resets_every and event.reply["id"] % use.driver.resets_every == 0:
                shown[connection] = ""
            for statement, rows in zip(use.workload.statements, event.reply["results"]):
                if not statement.shows_setting:
                    continue
                relations = [schema[statement.relation] for schema in self._schemas(event.sent, event.answered)]
                possible = [[{"setting": str(use.amount) if relation.remembers else shown[connection]}] for relation in relations]
                if rows in possible:
                    shown[connection] = rows[0]["setting"]
                else:
                    yield f"{self._describe(event, statement.sql)} returned {rows}, not one of {possible}"

    # Errors

    def _result_changes(self, statement: Statement, begin: int, end: int) -> int:
        return sum(one != other for one, other in pairwise(statement.result_types(schema) for schema in self._schemas(begin, end)))

    def _may_fail(self, event: Event, use: Use, statement: Statement, prepared: int) -> bool:
        """`prepared` is the earliest time at which the connection can have prepared the statement."""
        error = event.reply["error"]
        if error["sqlstate"] != _CHANGED_RESULT:
            return any(
                change.relation == statement.relation and error["sqlstate"] in change.migration.errors
                for migration, change in self._changes
                if migration.sent < event.answered and event.sent < migration.answered
            )
        changes = self._result_changes(statement, prepared, event.answered)
        if use.driver.retries and not use.workload.transaction:
            # The second attempt fails only if another migration has come after the first attempt.
            return changes >= 2 and self._result_changes(statement, event.sent, event.answered) >= 1
        return use.driver.prepares and changes >= 1

    def _wrong_errors(self) -> Iterator[str]:
        first_runs: dict[tuple[str, int], dict[Statement, int]] = defaultdict(dict)  # since the connection forgot its statements
        for event, use in sorted(self._uses, key=lambda each: each[0].reply.get("turn", 0)):
            first_run = first_runs[use.driver.name, event.reply.get("connection", 0)]
            statements, completed = use.workload.statements, len(event.reply["results"])
            for statement in statements[: completed + 1]:
                first_run.setdefault(statement, event.sent)
            if not event.failed:
                continue
            if completed == len(statements):
                yield f"{self._describe(event, 'COMMIT')} failed: {event.reply['error']}"
            elif not self._may_fail(event, use, statements[completed], first_run[statements[completed]]):
                yield f"{self._describe(event, statements[completed].sql)} failed: {event.reply['error']}"
            elif event.reply["error"]["sqlstate"] == _CHANGED_RESULT:
                first_run.clear()
