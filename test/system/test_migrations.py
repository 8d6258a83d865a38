"""Prepared statements meet a migration as they do on a direct connection, whichever server connection runs them."""

import struct

import pytest

from support import frontend as fe
from support.comparison import query, say

ITEMS = "CREATE TABLE items (id int, name varchar(20)); INSERT INTO items VALUES (7, 'seven')"
BINARY = [1]


@pytest.fixture(scope="module")
def one_server(module_balancer):
    return module_balancer(num_init_children=1, max_pool=1)


def run(name, *values, describe=b""):
    """Binds and executes a statement, with parameters and results in binary format."""
    return fe.bind("", name, list(values), BINARY, BINARY) + describe + fe.execute() + fe.sync()


def errors(reply):
    return [message for message in reply if message.kind == b"E"]


# How a driver prepares the statement `s`, and how it runs the statement afterwards
DRIVERS = {
    "describes the portal once, as pgjdbc": (lambda sql: fe.parse("s", sql) + run("s", describe=fe.describe_portal()), run("s")),
    "describes the statement, as asyncpg": (lambda sql: fe.parse("s", sql) + fe.describe_statement("s") + fe.sync(), run("s")),
    "describes every portal, as libpq": (lambda sql: fe.parse("s", sql) + fe.sync(), run("s", describe=fe.describe_portal())),
    "keeps the unnamed statement": (lambda sql: fe.parse("", sql) + fe.sync(), run("")),
}
# What another session does with the only server connection after the migration
OTHERS = {
    "prepares the same text": say(fe.parse("t", "SELECT * FROM items"), run("t"), who="b"),
    "removes all statements": query("DISCARD ALL", who="b"),
}


@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("change", ["ALTER id TYPE bigint", "ADD note text"])
@pytest.mark.parametrize("driver", DRIVERS)
def test_a_changed_result_is_an_error_until_the_client_prepares_again(one_server, same, driver, change, other):
    prepare, again = DRIVERS[driver]
    replies = same(
        one_server,
        say(prepare("SELECT * FROM items")),
        say(again),
        query(f"ALTER TABLE items {change}", who="b"),
        OTHERS[other],
        say(again),
        say(again),
        say(fe.close_statement("s"), prepare("SELECT * FROM items")),
        say(again),
        setup=ITEMS,
    )
    assert [[error.sqlstate for error in errors(reply)] for reply in replies[4:]] == [["0A000"], ["0A000"], [], []]


def test_a_statement_works_again_after_its_column_was_changed_back(one_server, same):
    replies = same(
        one_server,
        say(fe.parse("s", "SELECT id FROM items"), run("s")),
        query("ALTER TABLE items ALTER id TYPE bigint", who="b"),
        say(fe.parse("s", "SELECT id FROM items"), run("s"), who="b"),
        say(run("s")),
        query("ALTER TABLE items ALTER id TYPE int", who="b"),
        say(run("s")),
        setup=ITEMS,
    )
    assert errors(replies[3]) and replies[5][1].values == [struct.pack("!i", 7)]


@pytest.mark.parametrize("other", ["prepares the same text", "removes all statements"])
@pytest.mark.parametrize("describe", [fe.describe_statement("s"), b""], ids=["described", "not described"])
def test_a_statement_keeps_its_parameter_types_when_its_columns_are_widened(one_server, same, describe, other):
    insert = "INSERT INTO items VALUES ($1, $2)"
    narrow = say(run("s", struct.pack("!i", 8), b"eight"))
    wide = say(run("s", struct.pack("!q", 9), b"nine"), who="b")
    prepare_wide = say(fe.parse("s", insert), fe.sync(), who="b")
    replies = same(
        one_server,
        say(fe.parse("s", insert), describe, fe.sync()),
        narrow,
        query("ALTER TABLE items ALTER id TYPE bigint, ALTER name TYPE text", who="b"),
        *([prepare_wide, wide] if other == "prepares the same text" else [query("DISCARD ALL", who="b"), narrow, prepare_wide]),
        *[narrow, wide] * 2,
        say(fe.describe_statement("s"), fe.sync()),
        query("SELECT sum(id) FROM items"),
        setup=ITEMS,
    )
    assert not any(map(errors, replies))


@pytest.mark.pooler_only
def test_sessions_from_before_and_after_a_migration_do_not_replace_each_others_statement(one_server, raw):
    old, new = raw(one_server), raw(one_server)
    old.rows(ITEMS)
    prepare = fe.parse("s", "INSERT INTO items VALUES ($1)") + fe.sync()
    old.ask(prepare)
    new.rows("ALTER TABLE items ALTER id TYPE bigint")
    new.ask(prepare)
    new.rows("CREATE VIEW inserts AS SELECT prepare_time FROM pg_prepared_statements WHERE statement ~ '^INSERT' ORDER BY 1")

    def prepared_after_both_ran():
        assert not errors(old.ask(run("s", struct.pack("!i", 1))) + new.ask(run("s", struct.pack("!q", 2))))
        return new.rows("TABLE inserts")

    prepared_after_both_ran()
    assert prepared_after_both_ran() == prepared_after_both_ran() != []
