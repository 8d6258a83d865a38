// The parser of a server's role, timeline and WAL positions.
#include "pgclient/server_queries.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

TEST(the_status_row_is_parsed) {
    const std::vector<std::string> row{"t", "50331648", "3", "t", "7300000000000000001", "f", "50331000", "t"};
    const auto standing = parse_server_status(row);
    assert_true(standing && standing->in_recovery && standing->receives && standing->may_promote);
    assert_false(standing->may_have_more);
    assert_int_equal(standing->timeline, 3);
    assert_true(standing->system_identifier == 7300000000000000001);
    assert_int_equal(standing->received_lsn - standing->replayed_lsn, 648);

    const std::vector<std::string> primary{"f", "", "", "f", "1", "f", "", "f"};
    assert_true(parse_server_status(primary) && parse_server_status(primary)->received_lsn == 0);
    const std::vector<std::string> none[] = {{}, {"t"}, {"", "", "", "", "", "", "", ""}};
    for (const auto &wrong : none) {
        assert_false(parse_server_status(wrong).has_value());
    }
}
