// schedule_policy.h: decides whether a scheduled switchover or restart waits, starts or is dropped. Pure.
//
// The wall clock decides, even if it has been changed. An operation that cannot start soon after its time is dropped,
// because an operator who asked for three in the morning does not want it at nine.
#pragma once

#include "shm/layout.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

struct ScheduleSituation {
    int64_t now_us = 0;     // wall clock
    bool settled = true;    // every node has been checked since the start, so it is known whether there is a primary
    bool busy = false;      // another operation is running
    bool node_there = true; // the node and the candidate are still configured
    int primary = -1;       // index in the node table
};

enum class ScheduleStep : uint8_t { wait, begin, drop };

struct ScheduleDecision {
    ScheduleStep step = ScheduleStep::wait;
    std::string_view why = {}; // the reason, if the schedule is dropped
};

ScheduleDecision decide_schedule(const Schedule &schedule, const ScheduleSituation &now);

// Called at startup for a saved schedule. Returns true if its time passed while pgbalancer was not running.
bool was_missed(const Schedule &schedule, int64_t now_us);

} // namespace pgbalancer
