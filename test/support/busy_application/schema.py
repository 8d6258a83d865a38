"""What the application's database looks like between two migrations, and what a read must return then."""

from dataclasses import dataclass, field

KEYS = range(1, 7)
FIRST_AMOUNT = 100

# Migrations rewrite and replace this table.
ACCOUNT = "account"
# The view and the function read one of these tables. PostgreSQL does not change a column that a view uses. And a function that
# waits for a table to be rewritten finds that table empty.
DEPOTS = ("north", "south")
VIEW, FUNCTION = "offer", "stock"
TABLES = (ACCOUNT, *DEPOTS)
# Only the scenes use these tables. HISTORY is partitioned, and the schema "spare" has a second BOOKING, with a trigger.
COUNTER, VISIT, HISTORY, BOOKING = "counter", "visit", "history", "live.booking"
SETTING = "app.remembered"  # the trigger "remember" stores a new row's amount here, for the rest of the session
GATE = 1  # an advisory lock, with which a scene holds up transactions
AT_GATE = f"SELECT 1 WHERE pg_advisory_xact_lock_shared({GATE}) IS NULL"  # returns no row

Row = dict[str, int | str]


def label(amount: int) -> str:
    """Every write stores this label with its amount."""
    return f"label {amount}"


@dataclass(frozen=True)
class Relation:
    """A table, a view or a function. It has one row for each row of `table`, unless it is empty."""

    table: str
    types: dict[str, str]  # by column, in the columns' order
    surcharge: int = 0  # is added to the stored amount
    constants: Row = field(default_factory=dict)  # the columns that migrations have added
    empty: bool = False
    remembers: bool = False  # has the trigger "remember"

    def row(self, key: int, amount: int) -> Row:
        values: Row = {"id": key, "amount": amount + self.surcharge, "label": label(amount), **self.constants}
        return {column: values[column] for column in self.types}


Schema = dict[str, Relation]

FIRST_SCHEMA: Schema = {
    **{table: Relation(table, {"id": "int", "amount": "int", "label": "varchar(20)"}) for table in TABLES},
    VIEW: Relation(DEPOTS[0], {"id": "int", "amount": "int"}),
    FUNCTION: Relation(DEPOTS[1], {"amount": "int"}),
    **{table: Relation(table, {"amount": "int"}, empty=True) for table in (COUNTER, VISIT, BOOKING)},
    HISTORY: Relation(HISTORY, {"id": "int", "amount": "int"}, empty=True),
}


def view_definition(view: Relation) -> str:
    amount = f"(amount + {view.surcharge})::{view.types['amount']}"
    return f"CREATE OR REPLACE VIEW {VIEW} AS SELECT id, {amount} AS amount FROM {view.table}"


def function_definition(function: Relation, language: str = "sql") -> str:
    result = function.types["amount"]
    query = f"SELECT (amount + {function.surcharge})::{result} FROM {function.table} WHERE id = wanted"
    body = query if language == "sql" else f"BEGIN RETURN ({query}); END"
    return f"CREATE OR REPLACE FUNCTION {FUNCTION}(wanted int) RETURNS {result} STABLE LANGUAGE {language} AS '{body}'"


def trigger_definition(table: str) -> str:
    return f"CREATE TRIGGER remember BEFORE INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION remember()"


_FOR_SCENES = f"""CREATE TABLE {COUNTER} (amount int); CREATE TABLE {VISIT} (amount int);
    CREATE TABLE {HISTORY} (id int, amount int) PARTITION BY RANGE (id);
    CREATE SCHEMA live CREATE TABLE booking (amount int); CREATE SCHEMA spare CREATE TABLE booking (amount int);
    CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS
        $$BEGIN PERFORM set_config('{SETTING}', NEW.amount::text, false); RETURN NEW; END$$;
    {trigger_definition("spare.booking")}"""

_AUDIT = f"""CREATE TABLE {DEPOTS[1]}_audit (number serial, id int);
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
        $$BEGIN EXECUTE format('INSERT INTO %I (id) VALUES ($1)', TG_TABLE_NAME || '_audit') USING NEW.id; RETURN NEW; END$$;
    CREATE TRIGGER audit AFTER UPDATE ON {DEPOTS[1]} FOR EACH ROW EXECUTE FUNCTION audit()"""


def creation() -> str:
    """The SQL that makes FIRST_SCHEMA in place of everything that the user owns."""
    statements = ["DROP OWNED BY current_user"]
    rows = ", ".join(f"({key}, {FIRST_AMOUNT}, '{label(FIRST_AMOUNT)}')" for key in KEYS)
    for table in TABLES:
        columns = ", ".join(f"{column} {kind}" for column, kind in FIRST_SCHEMA[table].types.items())
        statements += [f"CREATE TABLE {table} ({columns}, PRIMARY KEY (id))", f"INSERT INTO {table} VALUES {rows}"]
    statements += [_AUDIT, _FOR_SCENES]
    statements += [f"CREATE SCHEMA tenant{number} CREATE TABLE orders (id serial, item int)" for number in range(3)]
    return "; ".join([*statements, view_definition(FIRST_SCHEMA[VIEW]), function_definition(FIRST_SCHEMA[FUNCTION])])
