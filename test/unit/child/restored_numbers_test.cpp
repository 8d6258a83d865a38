// What a server process is told of a session's numbers, and what it says to that.
#include "child/session/sequence_values.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

const SequenceNumbers kKnown{.last = 5, .current = {{16390, 5}, {16391, 4}, {16392, -7}}};

TEST(the_last_number_is_told_last) {
    const std::string sql = restore_numbers_query(kKnown, Asked::any, false);
    const size_t last = sql.find("(16390::pg_catalog.oid, '5'::pg_catalog.int8)) k");
    assert_true(sql.find("(16391::pg_catalog.oid, '4'") < sql.find("(16392::pg_catalog.oid, '-7'"));
    assert_true(last != std::string::npos && sql.find("(16392") < last);
}

TEST(no_sequence_is_touched_for_lastval) {
    const std::string sql = restore_numbers_query(kKnown, Asked::last, false);
    assert_true(sql.find("16390") == std::string::npos && sql.find("ALTER SEQUENCE") == std::string::npos);
}

TEST(the_latest_of_many_are_told) {
    SequenceNumbers many;
    for (uint32_t sequence = 20000; sequence < 21000; sequence++) {
        many.current.push_back({.sequence = sequence, .value = 1});
    }
    const std::string sql = restore_numbers_query(many, Asked::any, false);
    assert_true(sql.find("(20899::") == std::string::npos && sql.find("(20900::") != std::string::npos);
}

TEST(answers_are_read) {
    const auto all = read_restored_numbers("\n");
    assert_true(all && all->last && !all->denied && !all->failed && !all->temporary);
    const auto some = read_restored_numbers("ddft\n");
    assert_true(some && some->last && some->denied && some->failed && some->temporary);
    assert_false(read_restored_numbers("n")->last);
    assert_false(read_restored_numbers("x").has_value());
}
