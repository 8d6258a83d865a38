// How a server relates to the accepted history, how that record advances, and which server may be overwritten.
#include "failover/history.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

constexpr Forks kSecond{.timeline = 2, .list = {Fork{1, 500}}};

// Node 0 was replaced at position 500, and node 1 has written up to 900.
constexpr AcceptedHistory kAccepted{.system_identifier = 7,
                                    .timeline = 2,
                                    .lsn = 900,
                                    .forks = kSecond,
                                    .writer = NodeNumber{1},
                                    .given_up = {GivenUpTail{.timeline = 1, .writer = NodeNumber{0}, .time_us = 1}}};

ServerHistory a_standby(uint32_t timeline, uint64_t lsn, const Forks &forks = {}) {
    return {.id = NodeNumber{2}, .system_identifier = 7, .timeline = timeline, .lsn = lsn, .forks = forks};
}
ServerHistory a_primary(int id, uint32_t timeline, uint64_t lsn, const Forks &forks = {}) {
    return {.id = NodeNumber{id},
            .is_primary = true,
            .system_identifier = 7,
            .timeline = timeline,
            .lsn = lsn,
            .forks = forks};
}
ServerHistory promoted_at(uint64_t lsn, ServerHistory server) {
    server.promoted_lsn = lsn;
    return server;
}
Forks third_from(uint64_t lsn) { return {.timeline = 3, .list = {Fork{2, lsn}, Fork{1, 500}}}; }

} // namespace

TEST(a_history_file_is_parsed) {
    const Forks forks =
        parse_forks(5, "1\t0/3000148\tno recovery target specified\n\n# note\n3\t16/B3\tbefore\ta tab\n");
    assert_true((forks == Forks{.timeline = 5, .list = {Fork{3, 0x16000000B3}, Fork{1, 0x3000148}}}));
    assert_true(parse_forks(1, "") == Forks{.timeline = 1});
    for (const char *text : {"", "x", "1", "1\t5\twhy", "2\t0/5\twhy\n1\t0/6\twhy", "5\t0/5\twhy", "0\t0/5\twhy"}) {
        if (parse_forks(5, text) != Forks{}) {
            fail_msg("accepted: %s", text);
        }
    }
}

TEST(a_long_history_keeps_its_latest_forks) {
    std::string text;
    for (int timeline = 1; timeline < 40; timeline++) {
        text += std::to_string(timeline) + "\t" + std::to_string(timeline) + "/0\twhy\n";
    }
    const AcceptedHistory accepted{.timeline = 40, .lsn = UINT64_MAX, .forks = parse_forks(40, text)};
    assert_int_equal(accepted.forks.list.front().timeline, 39);
    assert_true(relate(accepted, a_standby(30, 9)) == Relation::behind);
    assert_true(relate(accepted, a_standby(3, 9)) == Relation::unknown);
}

TEST(a_server_is_related_to_the_record) {
    using enum Relation;
    const Forks twin{.timeline = 2, .list = {Fork{1, 400}}};
    const struct {
        const char *what;
        ServerHistory server;
        Relation relation;
    } cases[] = {
        {"at the last position", a_standby(2, 900), has_everything},
        {"after it", a_primary(1, 2, 950, kSecond), has_everything},
        {"set back", a_primary(1, 2, 899, kSecond), behind},
        {"no position", a_primary(1, 2, 0), unknown},
        {"no timeline", a_standby(0, 900), unknown},
        {"another cluster", {.system_identifier = 8, .timeline = 2, .lsn = 900}, diverged},
        {"the same number from another fork", a_primary(2, 2, 950, twin), diverged},
        {"before the fork", a_standby(1, 500), behind},
        {"after the fork", a_standby(1, 501), diverged},
        {"promoted at the end", a_primary(2, 3, 950, third_from(900)), ahead},
        {"promoted before the end", a_primary(2, 3, 950, third_from(899)), diverged},
        {"promoted from an older timeline", a_primary(2, 3, 950, {.timeline = 3, .list = {Fork{1, 500}}}), diverged},
        {"no file, promoted at the end", promoted_at(900, a_primary(2, 3, 950)), ahead},
        {"no file, promoted before the end", promoted_at(899, a_primary(2, 3, 950)), diverged},
        {"no file, promoted twice", promoted_at(900, a_primary(2, 4, 950)), unknown},
        {"no file, restarted", a_primary(2, 3, 950), unknown},
        {"no file, and still before the end", a_primary(2, 3, 899), diverged},
    };
    for (const auto &c : cases) {
        if (const Relation relation = relate(kAccepted, c.server); relation != c.relation) {
            fail_msg("%s: %d", c.what, static_cast<int>(relation));
        }
    }
}

TEST(only_the_successor_may_lack_the_last_position) {
    AcceptedHistory accepted = kAccepted;
    accepted.promotion.node = NodeNumber{2};
    assert_true(relate(accepted, a_primary(2, 3, 850, third_from(800))) == Relation::ahead);
    assert_true(relate(accepted, a_primary(0, 3, 850, third_from(800))) == Relation::diverged);
}

TEST(a_successor_takes_over_only_with_a_new_timeline_that_has_its_wal) {
    AcceptedHistory accepted = kAccepted;
    accepted.promotion = {.node = NodeNumber{2}, .lsn = 800};
    assert_true(can_take_over(accepted, promoted_at(800, a_primary(2, 3, 0))));
    assert_true(can_take_over(accepted, a_primary(2, 0, 0)));
    assert_true(can_take_over(accepted, a_primary(1, 2, 0))); // the history has already passed to it
    assert_false(can_take_over(accepted, a_primary(2, 2, 990)));
    assert_false(can_take_over(accepted, promoted_at(799, a_primary(2, 3, 0))));
}

TEST(another_server_may_show_more_than_the_record) {
    const ServerHistory last = a_primary(1, 2, 950);
    const ServerHistory promoted = a_primary(0, 3, 990, third_from(900));
    ServerHistory hiding = a_standby(2, 950);
    hiding.timeline_may_lag = true;
    assert_true(shows_more(kAccepted, a_standby(2, 951), last));
    assert_false(shows_more(kAccepted, a_standby(2, 950), last));
    assert_true(shows_more(kAccepted, a_standby(3, 901, third_from(900)), last));
    assert_true(shows_more(kAccepted, a_standby(3, 901), last));
    assert_false(shows_more(kAccepted, a_standby(3, 990, third_from(899)), last));
    assert_true(shows_more(kAccepted, a_standby(2, 901), promoted));
    assert_false(shows_more(kAccepted, hiding, promoted));
    assert_false(shows_more(kAccepted, last, promoted));
}

TEST(only_a_promotion_by_pgbalancer_gives_up_a_tail) {
    const ServerHistory promoted = promoted_at(900, a_primary(2, 3, 950));
    AcceptedHistory expecting = kAccepted;
    expecting.promotion = {.node = NodeNumber{2}, .gives_up_tail = true, .time_us = 1};
    const AcceptedHistory by_failover = advance(expecting, promoted);
    const AcceptedHistory by_hand = advance(kAccepted, promoted);
    const ServerHistory old = a_primary(1, 2, 990, kSecond);
    assert_true(by_failover.timeline == 3 && by_failover.lsn == 950 && by_failover.writer == NodeNumber{2});
    assert_true(by_failover.generation == kAccepted.generation);
    assert_true(relate(by_failover, a_standby(2, 901)) == Relation::diverged);
    assert_true(why_not_overwritten(by_failover, old, false).empty());
    assert_true(why_not_overwritten(by_hand, old, false).starts_with("no failover by pgbalancer"));
}

TEST(an_imposed_primary_starts_a_new_generation) {
    const AcceptedHistory imposed = advance(kAccepted, a_primary(1, 2, 600, kSecond));
    assert_true(imposed.lsn == 600 && imposed.generation == 1 && imposed.given_up.front().timeline == 0);
    assert_true(merge(kAccepted, imposed) == imposed);
}

TEST(the_agreed_record_never_sets_back_a_later_one) {
    const AcceptedHistory further = advance(kAccepted, a_primary(1, 2, 950));
    const AcceptedHistory newer = advance(kAccepted, promoted_at(900, a_primary(2, 3, 910)));
    assert_true(merge(further, kAccepted) == further && merge(kAccepted, further) == further);
    assert_true(merge(newer, further) == newer && merge(further, newer) == newer);
    assert_true(merge(further, {}) == further && merge({}, further) == further);
}

TEST(only_the_tail_that_a_failover_gave_up_is_overwritten) {
    const Forks first{.timeline = 1};
    const struct {
        const char *what;
        ServerHistory server;
        bool own_wal;
        const char *why;
    } cases[] = {
        {"the old primary", a_primary(0, 1, 700), false, ""},
        {"its standby", a_standby(1, 700, first), false, ""},
        {"a standby with nothing after the fork", a_standby(1, 500, first), false, "the standby has diverged before"},
        {"a standby whose timeline is not certain", a_standby(1, 700), false, "the server's history could not be read"},
        {"another primary on that timeline", a_primary(2, 1, 700), false, "the server runs as a primary, but is not"},
        {"the old primary from a snapshot", a_primary(0, 1, 499), false, "the server was set back"},
        {"diverged before the failover", a_standby(1, 700, first), true, "the server has WAL of its own"},
        {"the same number", a_primary(2, 2, 700, kSecond), false, "the server has WAL of its own"},
        {"ahead of the primary", a_standby(2, 990, kSecond), false, "the server has WAL of its own"},
        {"another cluster", {.system_identifier = 8, .timeline = 1}, false, "the server is not known to belong"},
    };
    for (const auto &c : cases) {
        const std::string_view why = why_not_overwritten(kAccepted, c.server, c.own_wal);
        if (!why.starts_with(c.why) || why.empty() != (*c.why == '\0')) {
            fail_msg("%s: \"%.*s\"", c.what, static_cast<int>(why.size()), why.data());
        }
    }
}
