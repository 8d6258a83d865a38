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
        {"a single instance", {.until_us = kForEver, .began_us = began}, until, WriteRight::held},
        {"not expired", {until, began, false}, until - 1, WriteRight::held},
        {"expired, without a majority", {until, began, false}, until, WriteRight::lost},
        {"expired, with a majority", {until, began, true}, until, WriteRight::awaited},
        {"expired for almost two seconds", {until, began, true}, until + 2 * kSecond - 1, WriteRight::awaited},
        {"not renewed within two seconds", {until, began, true}, until + 2 * kSecond, WriteRight::lost},
        {"a new worker in an instance whose right has expired",
         {until, until + kSecond, false},
         until + kSecond,
         WriteRight::lost},
        {"just started, no peer found yet", {0, began, false}, began, WriteRight::awaited},
        {"no peer found within two seconds", {0, began, false}, began + 2 * kSecond, WriteRight::lost},
        {"an election after an upgrade", {0, began, true}, began + 4 * kSecond, WriteRight::awaited},
        {"withdrawn during that election", {began + kSecond, began, true}, began + 4 * kSecond, WriteRight::awaited},
        {"a majority that grants no right", {0, began, true}, began + 6 * kSecond, WriteRight::lost},
    };
    for (const Case &c : cases) {
        const WriteRight right = decide_write_right(c.facts, c.now_us);
        if (right != c.right) {
            fail_msg("%s: %d", c.what, static_cast<int>(right));
        }
    }
}
