#include "child/pool/pool.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(who_has_nothing_is_given_way_to) {
    assert_true(gives_way(1, 0, 0));
    assert_true(gives_way(5, 0, 0));
}

// 3 and 2 is as equal as it gets: another step would only turn it round.
TEST(shares_become_equal_and_stay_so) {
    int has = 5;
    int needer = 1;
    while (gives_way(has, needer, 0)) {
        has--;
        needer++;
    }
    const bool back = gives_way(needer, has, 0);
    assert_int_equal(has, 3);
    assert_int_equal(needer, 3);
    assert_false(back);
    assert_false(gives_way(3, 2, 0));
    assert_false(gives_way(1, 4, kIdleGivesWayMs - 1));
}

TEST(what_is_not_used_goes) { assert_true(gives_way(1, 4, kIdleGivesWayMs)); }

TEST(a_released_connection_goes_to_the_lane_with_few) {
    const struct {
        SlotClaim owner;
        SlotClaim needy;
        bool taken;
    } cases[] = {
        {{16, 5000}, {0, 0}, true},
        {{2, 5000}, {0, 0}, true},
        {{15, 5000}, {1, kMaxOvertakenMs - 1}, false},
        {{15, 5000}, {1, kMaxOvertakenMs}, true},
        {{8, 0}, {7, 5000}, false}, // the shares are equal
        {{1, -1}, {15, 5000}, false},
        {{1, -1}, {0, 0}, true},
        {{1, 10}, {0, 10}, false}, // more pools than slots: they take turns
        {{1, 10}, {0, 10 + kMaxOvertakenMs}, true},
    };
    for (const auto &c : cases) {
        assert_int_equal(is_taken_over(c.owner, c.needy), c.taken);
    }
    assert_true(comes_before({0, 1}, {3, 5000}));
    assert_true(comes_before({0, 2}, {0, 1}));
}
