// Replacing currval() and lastval() in a text with known values.
#include "sql/sequence_calls.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

const SequenceValueSet kKnown{.last = 5, .current = {{.sequence = 16390, .value = 4}}};
const std::string kLast = "(SELECT 5::pg_catalog.int8 AS lastval)";

std::string current(const std::string &argument) {
    return "(SELECT COALESCE((SELECT k.v FROM (VALUES (16390::pg_catalog.oid, 4::pg_catalog.int8)) k (s, v) WHERE k.s "
           "OPERATOR(pg_catalog.=) (" +
           argument + ")::pg_catalog.regclass::pg_catalog.oid), pg_catalog.currval(" + argument + ")) AS currval)";
}

TEST(calls_are_replaced) {
    const std::pair<std::string, std::string> cases[] = {
        {"SELECT lastval()", "SELECT " + kLast},
        {"select LASTVAL ( ) -- lastval()", "select " + kLast + " -- lastval()"},
        {"SELECT pg_catalog.lastval() + 1", "SELECT " + kLast + " + 1"},
        {"SELECT pg_catalog . \"lastval\"()", "SELECT " + kLast},
        {"SELECT CURRVAL($1)", "SELECT " + current("$1")},
        {"INSERT INTO u VALUES (currval('t_id_seq'), lastval(), 'lastval()')",
         "INSERT INTO u VALUES (" + current("'t_id_seq'") + ", " + kLast + ", 'lastval()')"},
        {"SELECT currval(pg_get_serial_sequence('t', 'id')) AS id",
         "SELECT " + current("pg_get_serial_sequence('t', 'id')") + " AS id"},
        {"SELECT lastval, other.lastval(), nextval('s')", ""},
        {"SELECT 1", ""},
        {") SELECT lastval()", ") SELECT " + kLast},
        {"SELECT lastval() '", ""}, // in doubt
    };
    for (const auto &[sql, answered] : cases) {
        assert_string_equal(with_sequence_values(sql, {}, kKnown).c_str(), answered.c_str());
    }
    assert_string_equal(with_sequence_values("SELECT lastval()", {}, {}).c_str(), "");
}

TEST(function_names_show_which_values_may_be_read) {
    assert_int_equal(sequence_reads_in("DO $$ BEGIN PERFORM LastVal(); END $$"), SequenceReads::last);
    assert_int_equal(sequence_reads_in("DO $$ BEGIN PERFORM lastval(), CURRVAL('s'); END $$"), SequenceReads::any);
    assert_int_equal(sequence_reads_in("DO $$ BEGIN PERFORM nextval('s'); END $$"), SequenceReads::nothing);
    assert_int_equal(sequence_reads_in(""), SequenceReads::nothing);
}

TEST(newer_values_replace_older_ones) {
    SequenceValueSet values = kKnown;
    values.add({.last = {}, .current = {{16400, 7}}});
    assert_true(values.last == 5 && values.current.size() == 2);
    values.add({.last = 8, .current = {{16390, 8}}});
    assert_true(values.last == 8 && values.current.size() == 2 && values.current.back().value == 8);
    values.drop({16390, 1});
    assert_true(!values.last && values.current.size() == 1 && values.current.front().sequence == 16400);
}

TEST(names_of_sequences_are_found) {
    const auto names = sequences_named("SELECT nextval('One'), setval('public.two'::regclass, 3), "
                                       "nextval('s.\"Three\"'), currval('four'), nextval($1)",
                                       {});
    assert_int_equal(names.size(), 3);
    assert_string_equal(names[0].c_str(), "one");
    assert_string_equal(names[1].c_str(), "two");
    assert_string_equal(names[2].c_str(), "Three");
}
