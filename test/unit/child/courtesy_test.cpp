// When a worker waits for its turn, and what the kernel says of its processor time.
#include "child/worker/workload_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

constexpr uint64_t kTickNs = 100000000;
constexpr int64_t kTickMs = 100;

constexpr ProcessorTime kIdle{.run_ns = kTickNs / 50, .wait_ns = 0, .turns = 100};
constexpr ProcessorTime kBusy{.run_ns = kTickNs / 5, .wait_ns = kTickNs / 2, .turns = 500};
constexpr ProcessorTime kAmongLongStatements{.run_ns = kTickNs / 5, .wait_ns = kTickNs / 2, .turns = 20};

TEST(it_waits_while_there_is_something_to_save) {
    SchedulingPolicy policy;
    assert_false(policy.decide(kIdle, kTickNs, 0));
    assert_true(policy.decide(kBusy, kTickNs, 100));
    assert_true(policy.decide(kBusy, kTickNs, 200));
    assert_false(policy.decide(kIdle, kTickNs, 300));
    assert_true(policy.decide(kBusy, kTickNs, 400));
}

// Of ten minutes, how many ticks are spent on trying?
TEST(it_hardly_tries_where_waits_are_long) {
    SchedulingPolicy policy;
    int waited = 0;
    for (int64_t now = 0; now < 600000; now += kTickMs) {
        waited += policy.decide(kAmongLongStatements, kTickNs, now) ? 1 : 0;
    }
    assert_in_range(waited, 5, 20);
    // They have ended: it waits again, and for good.
    int64_t now = 600000;
    while (!policy.decide(kBusy, kTickNs, now)) {
        now += kTickMs;
        assert_true(now < 670000);
    }
    for (int i = 0; i < 200; i++) {
        now += kTickMs;
        assert_true(policy.decide(kBusy, kTickNs, now));
    }
    // One more long statement now and then costs a second, not a minute.
    assert_false(policy.decide(kAmongLongStatements, kTickNs, now));
    assert_true(policy.decide(kBusy, kTickNs, now + 1000));
}

TEST(schedstat_is_read) {
    const auto time = read_schedstat("123456789012 345 6789\n");
    assert_true(time.has_value());
    assert_true(time->run_ns == 123456789012 && time->wait_ns == 345 && time->turns == 6789);
    for (const char *text : {"", "1 2", "1 2 x", "-1 2 3", "99999999999999999999999 1 1"}) {
        assert_false(read_schedstat(text).has_value());
    }
}

TEST(the_clock_counts_what_passes) {
    ProcessorClock clock;
    const auto first = clock.lap();
    if (!first) {
        skip(); // this kernel does not tell
    }
    uint64_t spent = 0;
    for (int i = 0; i < 1000000 && spent < 1000000; i++) {
        spent += clock.lap()->run_ns; // asking takes time, too
    }
    assert_true(spent >= 1000000);
    assert_true(clock.lap()->run_ns < spent);
}
