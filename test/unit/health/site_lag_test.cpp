// The lag of a standby cluster's node behind the other site.
#include "health/replication/site_lag.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

TEST(the_lag_follows_from_the_positions_of_both_sites) {
    constexpr int64_t kSecond = 1'000'000;
    struct Site {
        uint64_t lsn;
        uint32_t timeline;
        int64_t time_s;
    };
    // The node is sampled at 100 s, which is now. The limit is 60 s.
    const struct {
        const char *what;
        std::vector<Site> site;
        uint64_t replayed_lsn;
        int64_t commit_age_s;
        int64_t lag_s;
        int64_t lag_bytes;
        bool exceeds;
        uint64_t received_lsn = 0;
    } cases[] = {
        {"an idle primary", {{500, 1, 10}, {500, 1, 100}}, 500, 900, 0, 0, false},
        {"a write after an idle time", {{500, 1, 95}, {600, 1, 100}}, 500, 900, 5, 100, false},
        {"a recent commit", {{400, 1, 20}, {600, 1, 100}}, 500, 2, 2, 100, false},
        {"a cut link", {{500, 1, 30}}, 500, 900, 70, 0, true},
        {"a cut link after a restart", {}, 500, 40, 40, -1, false},
        {"nothing is known", {}, 500, -1, -1, -1, true},
        {"ahead on the former timeline", {{500, 1, 20}, {450, 2, 100}}, 500, 80, 80, -1, true},
        {"not yet on the new timeline", {{500, 0, 97}, {600, 2, 100}}, 500, -1, 3, 100, false},
        {"first seen after a takeover there", {{500, 0, 97}, {550, 0, 98}, {600, 2, 100}}, 500, -1, 3, 100, false},
        {"ahead of a site without a primary", {{450, 0, 100}}, 500, -1, 0, 0, false},
        {"a partly flushed record", {{8192, 1, 100}}, 8000, 900, 0, 0, false, 8192},
    };
    for (const auto &c : cases) {
        SiteLag lag;
        for (const Site &site : c.site) {
            lag.take_site(site.lsn, site.timeline, site.time_s * kSecond);
        }
        lag.take_node(0, {.queried_us = 100 * kSecond,
                          .in_recovery = true,
                          .lsn = c.replayed_lsn,
                          .timeline = 1,
                          .received_lsn = c.received_lsn,
                          .replay_age_us = c.commit_age_s * kSecond});
        NodePosition position;
        lag.describe(0, {.now_us = 100 * kSecond, .current_us = kSecond, .limit_us = 60 * kSecond}, position);
        if (position.site_lag_us != (c.lag_s < 0 ? -1 : c.lag_s * kSecond) || position.site_lag_bytes != c.lag_bytes ||
            position.exceeds_site_lag != c.exceeds) {
            fail_msg("%s", c.what);
        }
    }
}
