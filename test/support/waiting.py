"""Waiting for a condition instead of sleeping."""

import os
import time

# So many times longer everything may take, as on a machine that is emulated.
PATIENCE = float(os.environ.get("PGBALANCER_TEST_PATIENCE", "1"))


class ConditionNotMet(AssertionError):
    pass


def await_condition(condition, deadline: float = 10.0, what: str = "", interval: float = 0.01):
    """Calls condition() until it returns something true, and returns that; ConditionNotMet after `deadline` seconds.

    An AssertionError or a missing file inside the condition counts as "not yet", and is shown if time runs out.
    """
    deadline *= PATIENCE
    end = time.monotonic() + deadline
    last = None
    while True:
        try:
            value = condition()
            last = value
            if value:
                return value
        except (AssertionError, FileNotFoundError) as error:
            last = error
        if time.monotonic() >= end:
            name = what or getattr(condition, "__name__", "condition")
            raise ConditionNotMet(f"not within {deadline} s: {name} (last: {last!r})")
        time.sleep(interval)
        interval = min(interval * 1.5, 0.25)


def await_catalog(client, table: str) -> None:
    """Waits until the worker of a RawClient has read the catalog, so that an INSERT into `table` needs no probe."""
    explained = f"EXPLAIN ROUTE INSERT INTO {table} VALUES (1)"
    await_condition(lambda: client.rows("SELECT 1") and client.rows(explained)[0][5] is None, 30, "the catalog is read")
