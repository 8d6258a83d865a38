// After how many ticks of the supervisor a child without a heartbeat is silent, and is killed.
#include "main/process/child_policy.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

constexpr int kNever = 1000;

int ticks_until(SilenceVerdict wanted, const ChildTick &tick, std::chrono::milliseconds timeout) {
    std::chrono::nanoseconds silence{0};
    int ticks = 0;
    for (; ticks < kNever && judge_silence(silence, timeout) < wanted; ticks++) {
        silence = add_silence(silence, tick);
    }
    return ticks;
}

TEST(a_child_is_judged_by_what_it_could_have_done) {
    const struct {
        const char *what;
        ChildTick tick;
        std::chrono::milliseconds timeout;
        int silent;
        int killed;
    } cases[] = {
        {"it beats", {.beat = true}, 10s, kNever, kNever},
        {"stopped, or in a call that blocks", {}, 10s, 3, 10},
        {"an endless loop", {.processor_time = 1s}, 10s, 3, 10},
        {"a long turn on a busy machine", {.processor_time = 250ms}, 10s, 12, 40},
        {"a loop that mostly sleeps", {.processor_time = 1ms}, 10s, 30, 100},
        {"it ran on while the supervisor was paused", {.processor_time = 1h}, 10s, 3, 10},
        {"a name lookup", {.blocks = true}, 10s, 30, 100},
        {"no limit", {}, 0s, 3, kNever},
        {"a limit between two beats", {}, 1s, 3, 3},
    };
    for (const auto &one : cases) {
        const int silent = ticks_until(SilenceVerdict::silent, one.tick, one.timeout);
        const int killed = ticks_until(SilenceVerdict::kill, one.tick, one.timeout);
        if (silent != one.silent || killed != one.killed) {
            fail_msg("%s: silent after %d ticks, killed after %d", one.what, silent, killed);
        }
    }
}

TEST(one_beat_ends_the_silence) { assert_true(add_silence(9s, {.beat = true, .blocks = true}) == 0s); }
