// How many parameters a text has.
#include "sql/statement_text.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(the_highest_number_counts) {
    assert_int_equal(parameter_count("SELECT 1", {}), 0);
    assert_int_equal(parameter_count("SELECT $1, $3 + $2", {}), 3);
    assert_int_equal(parameter_count("SELECT $12::int, '$13', \"$14\", $a$ $15 $a$ /* $16 */ -- $17", {}), 12);
    assert_int_equal(parameter_count("SELECT $1 'unterminated", {}), 0);
}
