// Whether the primary may be used, and if not, whether sessions wait for that.
#include "child/base/write_right_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

constexpr int64_t kSecond = 1'000'000;

struct Case {
    const char *what;
    WriteRightFacts facts;
    int64_t now_us;
    WriteRight right;
};

TEST(the_write_right_is_held_awaited_or_lost) {
    const int64_t until = 100 * kSecond;
    const int64_t began = 10 * kSecond;
    const Case cases[] = {
        {"there are no others", {.until_us = kForEver, .began_us = began}, until, WriteRight::held},
        {"its time is not over", {until, began, false}, until - 1, WriteRight::held},
        {"over, and nobody can renew it", {until, began, false}, until, WriteRight::lost},
        {"over, and it will be renewed", {until, began, true}, until, WriteRight::awaited},
        {"still", {until, began, true}, until + 2 * kSecond - 1, WriteRight::awaited},
        {"it should have been", {until, began, true}, until + 2 * kSecond, WriteRight::lost},
        {"this process is a new one, the instance is not",
         {until, until + kSecond, false},
         until + kSecond,
         WriteRight::lost},
        {"just started, the others are not found yet", {0, began, false}, began, WriteRight::awaited},
        {"nor soon", {0, began, false}, began + 2 * kSecond, WriteRight::lost},
        {"they are there, and do not agree", {0, began, true}, began + 2 * kSecond, WriteRight::lost},
    };
    for (const Case &c : cases) {
        const WriteRight right = decide_write_right(c.facts, c.now_us);
        if (right != c.right) {
            fail_msg("%s: %d", c.what, static_cast<int>(right));
        }
    }
}
