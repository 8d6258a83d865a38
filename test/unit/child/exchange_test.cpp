// How often a probe is asked again, and what becomes of what waits for the answer.
#include "child/session/lease.h"

#include <cstdio>

#include "unit/test.h"

using namespace pgbalancer;

TEST(a_probe_that_fails) {
    constexpr const char *kCancelled = "57014";
    constexpr const char *kOther = "42501";
    const struct {
        ProbedSettings asked;
        const char *first;
        const char *second; // null: it was not asked again
        const char *third;
    } cases[] = {
        {ProbedSettings::all, kOther, nullptr, nullptr},
        {ProbedSettings::all, kCancelled, kCancelled, nullptr},
        {ProbedSettings::all, kCancelled, kOther, nullptr},
        {ProbedSettings::digest, kOther, kOther, nullptr},
        {ProbedSettings::digest, kCancelled, kCancelled, kCancelled},
        {ProbedSettings::digest, kOther, kCancelled, kOther},
    };
    bool right = true;
    for (const auto &c : cases) {
        OwnQuery own_query;
        own_query.begin_probe(c.asked);
        bool fits = own_query.settings() == c.asked && own_query.timeout() == ProbeTimeout::of_client;
        for (const char *const *error = &c.first; fits && error <= &c.third && *error != nullptr; error++) {
            const bool last = error == &c.third || error[1] == nullptr;
            fits = own_query.retry_probe(*error) != last && own_query.settings() == ProbedSettings::all;
        }
        if (!fits) {
            printf("%s, %s\n", c.first, c.second != nullptr ? c.second : "given up");
            right = false;
        }
    }
    assert_true(right);
}

TEST(one_that_was_cancelled_gets_its_time) {
    OwnQuery own_query;
    own_query.begin_probe(ProbedSettings::all);
    const bool again = own_query.retry_probe("57014");
    const ProbeTimeout timeout = own_query.timeout();
    own_query.begin_probe(ProbedSettings::all); // at the next boundary
    assert_true(again);
    assert_int_equal(timeout, ProbeTimeout::none);
    assert_int_equal(own_query.timeout(), ProbeTimeout::of_client);
}

TEST(each_is_had_once) {
    OwnQuery own_query;
    own_query.hold('T');
    own_query.set_goal(OwnQuery::Goal::unpin);
    own_query.postpone_cancel();
    const char held = own_query.held_ready();
    const char released = own_query.release();
    const bool other_aim = own_query.finish_goal(OwnQuery::Goal::restore);
    const bool goal = own_query.finish_goal(OwnQuery::Goal::unpin);
    const bool cancel = own_query.take_cancel();
    assert_int_equal(held, 'T');
    assert_int_equal(released, 'T');
    assert_int_equal(own_query.release(), 0);
    assert_false(other_aim);
    assert_true(goal && !own_query.finish_goal(OwnQuery::Goal::unpin));
    assert_true(cancel && !own_query.take_cancel());
}
