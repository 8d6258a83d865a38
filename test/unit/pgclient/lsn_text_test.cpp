// Positions in the write-ahead log as text and as numbers.
#include "pgclient/server_text.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(positions_are_read_as_postgresql_writes_them) {
    const struct {
        const char *text;
        uint64_t lsn;
    } good[] = {{"0/0", 0},
                {"0/3000028", 0x3000028},
                {"16/B374D848", 0x16B374D848},
                {"FFFFFFFF/FFFFFFFF", UINT64_MAX},
                {"a/b", 0xA0000000BULL}};
    for (const auto &c : good) {
        const auto lsn = parse_lsn(c.text);
        if (lsn != c.lsn || parse_lsn(lsn_text(c.lsn)) != c.lsn) {
            fail_msg("%s", c.text);
        }
    }
    for (const char *text : {"", "/", "1/", "/1", "1", "1/2/3", "1/100000000", " 1/2", "1/-2", "x/1", "1/0x2"}) {
        if (parse_lsn(text)) {
            fail_msg("\"%s\" was taken for a position", text);
        }
    }
    assert_string_equal(lsn_text(0x16B374D848).c_str(), "16/B374D848");
}
