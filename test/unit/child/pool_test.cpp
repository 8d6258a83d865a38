// When a connection gives its slot to another subpool.
#include "child/pool/pool.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(a_subpool_without_connections_gets_a_slot) {
    assert_true(yields_slot(1, 0, 0));
    assert_true(yields_slot(5, 0, 0));
}

// 3 and 2 is as equal as it gets: another step would only turn it round.
TEST(subpools_converge_to_equal_shares) {
    int has = 5;
    int needer = 1;
    while (yields_slot(has, needer, 0)) {
        has--;
        needer++;
    }
    assert_int_equal(has, 3);
    assert_int_equal(needer, 3);
    assert_false(yields_slot(needer, has, 0));
    assert_false(yields_slot(3, 2, 0));
    assert_false(yields_slot(1, 4, kYieldWhenIdleMs - 1));
}

TEST(a_long_idle_connection_yields_its_slot) { assert_true(yields_slot(1, 4, kYieldWhenIdleMs)); }

TEST(a_released_connection_goes_to_the_subpool_with_few) {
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
