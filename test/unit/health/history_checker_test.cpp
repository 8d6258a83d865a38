// What checks, positions and a comparison of WAL say about a standby's history.
#include "health/replication/history_checker.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

// The primary is on timeline 2.
struct Pair {
    HistoryEvidence evidence{2, 100};
    int64_t now_us = 100;

    explicit Pair(uint32_t timeline) { check(timeline); }
    HistoryVerdict check(uint32_t timeline) {
        NodeObservation standby;
        standby.timeline = timeline;
        standby.last_check_us = now_us += 10;
        evidence.take_checks(standby, standby);
        return evidence.verdict();
    }
    HistoryVerdict sample(uint64_t standby_lsn, uint64_t primary_lsn) {
        now_us += 10;
        evidence.take_positions({.lsn = standby_lsn, .received_lsn = 1, .sampled_monotonic_us = now_us},
                                {.lsn = primary_lsn, .flushed_lsn = primary_lsn, .sampled_monotonic_us = now_us},
                                now_us + 1);
        return evidence.verdict();
    }
};

TEST(a_standby_may_be_ahead_of_a_standby_leader) {
    Pair ahead(2);
    ahead.evidence = HistoryEvidence(2, ahead.now_us, true);
    ahead.check(2);
    ahead.sample(1100, 1000);
    assert_true(ahead.sample(1100, 1000) == HistoryVerdict::same_number);
    assert_true(ahead.sample(1100, 1100) == HistoryVerdict::follows);
    const std::vector<std::string> row{"400", "", "", "", "t", "f"};
    assert_false(compare_wal({.replayed_lsn = 500}, row, true)->differs);
}

TEST(positions_give_a_verdict_without_privileges) {
    Pair behind(1);
    assert_true(behind.sample(500, 1000) == HistoryVerdict::unknown);
    assert_true(behind.sample(600, 1000) == HistoryVerdict::unknown); // it may receive from the old primary
    assert_true(behind.sample(1000, 1000) == HistoryVerdict::follows);
    Pair asked_later(1);
    assert_true(asked_later.sample(1100, 1000) == HistoryVerdict::unknown);
    assert_true(asked_later.sample(1100, 1100) == HistoryVerdict::follows);
    Pair ahead(1);
    ahead.sample(1100, 1000);
    assert_true(ahead.sample(1100, 1050) == HistoryVerdict::diverged);
    assert_true(ahead.sample(1100, 1100) == HistoryVerdict::diverged);
    assert_true(Pair(1).sample(16 << 20, 16 << 20) == HistoryVerdict::unknown);
}

TEST(the_number_of_a_timeline_is_weak_evidence) {
    Pair same(2);
    assert_true(same.sample(500, 1000) == HistoryVerdict::same_number);
    assert_true(same.sample(600, 1000) == HistoryVerdict::follows);
    Pair newer(3);
    assert_true(newer.evidence.verdict() == HistoryVerdict::unknown);
    assert_true(newer.check(3) == HistoryVerdict::diverged);
}

TEST(the_wal_itself_is_compared) {
    const std::string checkpoint = std::string(32, '1') + "1000" + std::string(12, '2') + "ff";
    const std::string other(50, '3');
    const StandbyWal standby{.replayed_lsn = 500, .last_bytes = "aaaa bbbb"};
    const struct {
        const char *what;
        std::vector<std::string> row;
        bool differs;
    } cases[] = {
        {"one of its files has the same bytes", {"900", "bbbb", checkpoint, checkpoint, "t", "f"}, false},
        {"other bytes", {"900", "cccc", checkpoint, checkpoint, "t", "f"}, true},
        {"no checkpoint there", {"900", "bbbb", other, checkpoint, "t", "f"}, true},
        {"the primary's files are gone", {"900", "", "", checkpoint, "f", "f"}, false},
        {"the primary's files are encrypted", {"900", "cccc", other, other, "t", "f"}, false},
        {"ahead", {"400", "", "", checkpoint, "t", "f"}, true},
    };
    for (const auto &c : cases) {
        const auto comparison = compare_wal(standby, c.row);
        if (!comparison || comparison->differs != c.differs) {
            fail_msg("%s", c.what);
        }
    }
    assert_false(compare_wal(standby, {}).has_value());
}
