// The event loop, with real descriptors.
#include "common/event_loop.h"

#include <sys/eventfd.h>

#include "unit/test.h"

using namespace pgbalancer;

struct ReadyCounter {
    int calls = 0;
    void on_ready(short) { calls++; }
    void on_timer() {}
};

TEST(a_closed_descriptor_of_which_a_child_has_a_copy_causes_no_event) {
    EventLoop loop({.forks = true});
    ReadyCounter counter;
    IoEvent event;
    UniqueFd ready(eventfd(1, EFD_CLOEXEC));
    const int number = ready.get();
    event.arm<&ReadyCounter::on_ready>(loop, number, EV_READ, &counter);
    const bool has_turned = loop.turn();
    const int calls_before = std::exchange(counter.calls, 0);

    const UniqueFd childs_copy(dup(number));
    event.disarm();
    ready.reset();
    const UniqueFd silent(eventfd(0, EFD_CLOEXEC));
    event.arm<&ReadyCounter::on_ready>(loop, silent.get(), EV_READ, &counter);
    TimerEvent timer;
    timer.arm<&ReadyCounter::on_timer>(loop, std::chrono::microseconds(0), &counter);
    const bool has_turned_again = loop.turn();
    event.disarm();

    assert_true(has_turned && has_turned_again);
    assert_int_equal(silent.get(), number);
    assert_int_not_equal(calls_before, 0);
    assert_int_equal(counter.calls, 0);
}
