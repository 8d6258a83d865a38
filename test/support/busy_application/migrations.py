"""How the schema changes. A kind of migration is a function, and one entry of MIGRATIONS.

A migration locks only one relation against readers, so that it cannot deadlock with the application.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from .schema import ACCOUNT, AT_GATE, DEPOTS, FIRST_AMOUNT, FUNCTION, KEYS, TABLES, VIEW, Relation
from .schema import function_definition, trigger_definition, view_definition

# Each type holds every amount exactly.
_NUMBERS = ["int", "bigint", "real", "double precision", "numeric", "numeric(12, 2)"]
_TEXTS = ["varchar(20)", "varchar(40)", "text"]


@dataclass(frozen=True)
class Migration:
    """Statements that commit together, and the relation that they leave."""

    statements: list[str]
    after: Relation
    errors: tuple[str, ...] = ()  # SQLSTATEs that PostgreSQL may give to users of the relation while the migration runs


def _with_other_type(random: Random, before: Relation, column: str) -> Relation:
    kinds = _TEXTS if before.types[column] in _TEXTS else _NUMBERS
    return replace(before, types=before.types | {column: random.choice([kind for kind in kinds if kind != before.types[column]])})


def _with_other_rows(random: Random, before: Relation) -> Relation:
    """No amount of one surcharge can be mistaken for an amount of another."""
    return replace(before, table=random.choice(DEPOTS), surcharge=before.surcharge + 100_000)


def change_type(random: Random, before: Relation) -> Migration:
    column = random.choice(["amount", "amount", "label"])
    after = _with_other_type(random, before, column)
    return Migration([f"ALTER TABLE {before.table} ALTER {column} TYPE {after.types[column]}"], after)


def add_column(random: Random, before: Relation) -> Migration:
    number = random.choice([number for number in range(1000) if f"extra{number}" not in before.constants])
    column, kind = f"extra{number}", random.choice(_NUMBERS + _TEXTS)
    value: int | str = f"default {number}" if kind in _TEXTS else number
    after = replace(before, types=before.types | {column: kind}, constants=before.constants | {column: value})
    return Migration([f"ALTER TABLE {before.table} ADD {column} {kind} DEFAULT {value!r}"], after)


def drop_column(random: Random, before: Relation) -> Migration:
    """Adds a column if there is none to drop."""
    added = [column for column in before.types if column in before.constants]
    if not added:
        return add_column(random, before)
    dropped = random.choice(added)
    after = replace(before, types={column: kind for column, kind in before.types.items() if column != dropped})
    return Migration([f"ALTER TABLE {before.table} DROP {dropped}"], after)


def replace_table(random: Random, before: Relation) -> Migration:
    table, after = before.table, random.choice([before, _with_other_type(random, before, "amount")])
    statements = [
        f"LOCK TABLE {table}",
        f"CREATE TABLE successor (LIKE {table} INCLUDING ALL)",
        f"ALTER TABLE successor ALTER amount TYPE {after.types['amount']}",
        f"INSERT INTO successor SELECT * FROM {table}",
        f"DROP TABLE {table}",
        f"ALTER TABLE successor RENAME TO {table}",
    ]
    return Migration(statements, after)


def replace_view(random: Random, before: Relation) -> Migration:
    after = _with_other_rows(random, before)
    return Migration([view_definition(after)], after)


def recreate_view(random: Random, before: Relation) -> Migration:
    after = _with_other_type(random, _with_other_rows(random, before), "amount")
    return Migration([f"DROP VIEW {VIEW}", view_definition(after)], after)


def replace_function(random: Random, before: Relation) -> Migration:
    after = _with_other_rows(random, before)
    return Migration([function_definition(after, random.choice(["sql", "plpgsql"]))], after)


def recreate_function(random: Random, before: Relation) -> Migration:
    """A call does not lock its function, so the function can vanish under the call."""
    after = _with_other_type(random, _with_other_rows(random, before), "amount")
    statements = [f"DROP FUNCTION {FUNCTION}", function_definition(after, random.choice(["sql", "plpgsql"]))]
    return Migration(statements, after, errors=("XX000", "42883"))


# The relations that a kind of migration can change, and its weight.
MIGRATIONS: dict[Callable[[Random, Relation], Migration], tuple[tuple[str, ...], int]] = {
    change_type: ((ACCOUNT,), 6),
    add_column: (TABLES, 1),
    drop_column: (TABLES, 1),
    replace_table: ((ACCOUNT,), 2),
    replace_view: ((VIEW,), 2),
    recreate_view: ((VIEW,), 2),
    replace_function: ((FUNCTION,), 2),
    recreate_function: ((FUNCTION,), 2),
}


# The scenes run the following migrations, each of them once.


def widen(_: Random, before: Relation) -> Migration:
    return Migration([f"ALTER TABLE {before.table} ALTER amount TYPE bigint"], replace(before, types={"amount": "bigint"}))


def add_trigger(random: Random, before: Relation) -> Migration:
    first = add_column(random, before)
    return Migration([*first.statements, AT_GATE, trigger_definition(before.table)], replace(first.after, remembers=True))


def swap_schemas(_: Random, before: Relation) -> Migration:
    renames = [f"ALTER SCHEMA {old} RENAME TO {new}" for old, new in [("live", "former"), ("spare", "live"), ("former", "spare")]]
    return Migration([f"LOCK TABLE {before.table}", AT_GATE, *renames], replace(before, remembers=True))


def add_partition(_: Random, before: Relation) -> Migration:
    statements = [
        f"CREATE TABLE recent PARTITION OF {before.table} FOR VALUES FROM ({KEYS.start}) TO ({KEYS.stop})",
        f"INSERT INTO {before.table} VALUES " + ", ".join(f"({key}, {FIRST_AMOUNT})" for key in KEYS),
    ]
    return Migration(statements, replace(before, empty=False))


def rename_partition(_: Random, before: Relation) -> Migration:
    return Migration(["ALTER TABLE recent RENAME TO expired"], before)


def drop_partition(_: Random, before: Relation) -> Migration:
    return Migration(["DROP TABLE expired"], replace(before, empty=True))
