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
        Exchange exchange;
        exchange.begin_probe(c.asked);
        bool fits = exchange.settings() == c.asked && exchange.patience() == Patience::clients;
        for (const char *const *error = &c.first; fits && error <= &c.third && *error != nullptr; error++) {
            const bool last = error == &c.third || error[1] == nullptr;
            fits = exchange.ask_again(*error) != last && exchange.settings() == ProbedSettings::all;
        }
        if (!fits) {
            printf("%s, %s\n", c.first, c.second != nullptr ? c.second : "given up");
            right = false;
        }
    }
    assert_true(right);
}

TEST(one_that_was_cancelled_gets_its_time) {
    Exchange exchange;
    exchange.begin_probe(ProbedSettings::all);
    const bool again = exchange.ask_again("57014");
    const Patience patience = exchange.patience();
    exchange.begin_probe(ProbedSettings::all); // at the next boundary
    assert_true(again);
    assert_int_equal(patience, Patience::ours);
    assert_int_equal(exchange.patience(), Patience::clients);
}

TEST(each_is_had_once) {
    Exchange exchange;
    exchange.hold('T');
    exchange.set_aim(Exchange::Aim::part);
    exchange.postpone_cancel();
    const char held = exchange.held_ready();
    const char released = exchange.release();
    const bool other_aim = exchange.reach(Exchange::Aim::restore);
    const bool aim = exchange.reach(Exchange::Aim::part);
    const bool cancel = exchange.take_cancel();
    assert_int_equal(held, 'T');
    assert_int_equal(released, 'T');
    assert_int_equal(exchange.release(), 0);
    assert_false(other_aim);
    assert_true(aim && !exchange.reach(Exchange::Aim::part));
    assert_true(cancel && !exchange.take_cancel());
}
