"""What the application sends. A workload is one entry of WORKLOADS."""

from dataclasses import dataclass

from .schema import ACCOUNT, AT_GATE, DEPOTS, FUNCTION, HISTORY, SETTING, VIEW, Schema


@dataclass(frozen=True)
class Statement:
    """Reads or writes the row :id of one relation. A write stores :amount and :label."""

    sql: str
    relation: str
    returns: str = ""  # the names of the columns, or *
    writes: bool = False
    shows_setting: bool = False  # returns only SETTING, which the relation's trigger may have set to :amount

    def result_types(self, schema: Schema) -> list[tuple[str, str]]:
        types = schema[self.relation].types
        return [(column, types[column]) for column in (types if self.returns == "*" else self.returns.replace(",", " ").split())]


@dataclass(frozen=True)
class Workload:
    """Statements about one key, on one connection. More than one statement needs a transaction."""

    statements: list[Statement]
    transaction: bool = False

    @property
    def written(self) -> set[str]:
        return {statement.relation for statement in self.statements if statement.writes}

    @property
    def may_be_probed(self) -> bool:
        """A call of the function is probed while pgbalancer rereads the catalog."""
        return any(statement in self.statements for statement in (_CHOOSE, _LIMIT, _CALL))


def _select(columns: str, relation: str) -> Statement:
    return Statement(f"SELECT {columns} FROM {relation} WHERE id = :id", relation, columns)


def _update(table: str, returns: str = "") -> Statement:
    returning = f" RETURNING {returns}" if returns else ""
    return Statement(f"UPDATE {table} SET amount = :amount, label = :label WHERE id = :id{returning}", table, returns, writes=True)


_UPSERT = Statement(
    f"INSERT INTO {ACCOUNT} (id, amount, label) VALUES (:id, :amount, :label) "
    "ON CONFLICT (id) DO UPDATE SET amount = excluded.amount, label = excluded.label",
    ACCOUNT,
    writes=True,
)
_CHOOSE = Statement(f"SELECT id FROM {DEPOTS[0]} WHERE id = set_config('app.key', (:id + 0)::text, false)::int", DEPOTS[0], "id")
_CHOSEN = Statement(f"SELECT amount FROM {ACCOUNT} WHERE id = :id AND id = current_setting('app.key')::int", ACCOUNT, "amount")
# These two leave session state. asyncpg's pool resets it after each request, and node_postgres.js often sends DISCARD ALL.
_LIMIT = Statement("SET statement_timeout = '10min'", ACCOUNT)
_ORDER = Statement("INSERT INTO tenant1.orders (item) VALUES (:id)", ACCOUNT)
_CALL = Statement(f"SELECT {FUNCTION}(:id) AS amount", FUNCTION, "amount")

WORKLOADS = [
    Workload([_select("id, amount, label", ACCOUNT)]),
    Workload([_select("amount", ACCOUNT)]),
    Workload([_select("*", ACCOUNT)]),
    Workload([_select("*", DEPOTS[0])]),
    Workload([_select("*", VIEW)]),
    Workload([_CALL]),
    Workload([_select("*", ACCOUNT), _select("amount", VIEW)], transaction=True),
    Workload([_CHOOSE, _CHOSEN], transaction=True),
    Workload([_UPSERT]),
    Workload([_update(ACCOUNT)]),
    Workload([_update(ACCOUNT, "*")]),
    Workload([_update(DEPOTS[0])]),
    Workload([_update(DEPOTS[1], "amount")]),
    Workload([_select("amount", ACCOUNT), _LIMIT, _ORDER, _UPSERT, _select("*", ACCOUNT)], transaction=True),
]

# The workloads of the scenes.
_SHOWN = f"coalesce(current_setting('{SETTING}', true), '') AS setting"
PASS_GATE = Workload([Statement(AT_GATE, ACCOUNT)])
READ_SETTING = Workload([Statement(f"SELECT {_SHOWN}", ACCOUNT, shows_setting=True)])
READ_HISTORY = Workload([_select("*", HISTORY)])
UPDATE_DEPOT = Workload([_update(DEPOTS[0])])


def remembered_insert(table: str) -> Workload:
    return Workload([Statement(f"INSERT INTO {table} (amount) VALUES (:amount) RETURNING {_SHOWN}", table, shows_setting=True)])
