#include "main/operations/schedule_policy.h"

namespace pgbalancer {

namespace {

// How late a schedule may start. Leaves time for others with the same start time, such as restarts of all nodes.
constexpr int64_t kLatestUs = 300 * int64_t{1000000};

ScheduleDecision drop(std::string_view why) { return {.step = ScheduleStep::drop, .why = why}; }

} // namespace

ScheduleDecision decide_schedule(const Schedule &schedule, const ScheduleSituation &now) {
    if (!now.node_there) {
        return drop("one of its nodes is no longer configured");
    }
    if (now.now_us < schedule.at_us) {
        return {};
    }
    if (now.now_us - schedule.at_us > kLatestUs) {
        return drop(now.busy ? "another operation was still running"
                             : "the scheduled time passed while the machine was suspended, or the clock was changed");
    }
    if (now.busy || !now.settled) {
        return {};
    }
    if (schedule.kind == OperationKind::switchover && schedule.node != now.primary) {
        return drop("the node to switch over from is no longer the primary");
    }
    return {.step = ScheduleStep::begin};
}

bool was_missed(const Schedule &schedule, int64_t now_us) { return schedule.at_us <= now_us; }

} // namespace pgbalancer
