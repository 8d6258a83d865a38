// Texts that are a number and nothing else.
#include "common/text.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(only_whole_texts_are_numbers) {
    assert_true(parse_number<int>("-12") == -12);
    assert_true(parse_number<uint32_t>("0000000A", 16) == 10U);
    assert_true(parse_number<double>("0.5") == 0.5);
    assert_true(parse_number<uint16_t>("65535") == uint16_t{65535});
    for (const char *text : {"", " 1", "1 ", "+1", "1.5", "0x1", "one", "-1", "65536"}) {
        if (parse_number<uint16_t>(text)) {
            fail_msg("\"%s\"", text);
        }
    }
    assert_int_equal(number_or_zero<int>(""), 0);
    assert_int_equal(number_or_zero<int>("7"), 7);
}
