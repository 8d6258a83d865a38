// When something that was asked for a certain time is begun, and when it is dropped.
#include "main/operation_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

constexpr int64_t kSecond = 1000000;
constexpr int64_t kAt = 1000 * kSecond;

TEST(what_becomes_of_it) {
    using enum ScheduleStep;
    using enum OperationKind;
    struct {
        const char *what;
        OperationKind kind;
        ScheduleSituation now;
        ScheduleStep step;
    } const cases[] = {
        {"not yet", switchover, {.now_us = kAt - 1, .primary = 1}, wait},
        {"not yet, nor is another the primary for good", switchover, {.now_us = kAt - 1, .primary = 2}, wait},
        {"in time", switchover, {.now_us = kAt, .primary = 1}, begin},
        {"another is the primary", switchover, {.now_us = kAt, .primary = 2}, drop},
        {"there is no primary", switchover, {.now_us = kAt, .primary = -1}, drop},
        {"who is the primary is not known yet", switchover, {.now_us = kAt, .settled = false}, wait},
        {"another operation, perhaps one that moves the primary", switchover, {.now_us = kAt, .busy = true}, wait},
        {"that one has ended", switchover, {.now_us = kAt + 60 * kSecond, .primary = 1}, begin},
        {"that one has not", switchover, {.now_us = kAt + 301 * kSecond, .busy = true, .primary = 1}, drop},
        {"the machine has slept", switchover, {.now_us = kAt + 3600 * kSecond, .primary = 1}, drop},
        {"the clock was set back", switchover, {.now_us = kAt - 3600 * kSecond, .primary = 1}, wait},
        {"a node was removed", restart, {.now_us = 0, .node_there = false}, drop},
        {"a restart, of whatever the node is", restart, {.now_us = kAt, .primary = 2}, begin},
        {"a restart without a primary", restart, {.now_us = kAt, .primary = -1}, begin},
        {"a restart after another", restart, {.now_us = kAt + kSecond, .busy = true}, wait},
    };
    for (const auto &[what, kind, now, step] : cases) {
        Schedule schedule;
        schedule.kind = kind;
        schedule.node = 1;
        schedule.at_us = kAt;
        const ScheduleDecision decision = decide_schedule(schedule, now);
        if (decision.step != step || decision.why.empty() != (step != drop)) {
            fail_msg("%s", what);
        }
    }
}

TEST(one_of_an_earlier_service) {
    Schedule schedule;
    schedule.at_us = kAt;
    const bool missed[] = {was_missed(schedule, kAt - 1), was_missed(schedule, kAt), was_missed(schedule, kAt + 1)};
    assert_true(!missed[0] && missed[1] && missed[2]);
}
