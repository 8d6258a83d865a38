#include "main/operations/scheduler.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "main/operations/operation_policy.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Check at least this often, because the wall clock may be changed without notice.
constexpr std::chrono::microseconds kMaxSleep = 1s;

bool conflicts(const Schedule &one, const Schedule &other) {
    return one.kind == other.kind && (one.kind == OperationKind::switchover || one.node == other.node);
}

} // namespace

// ---- Operators' requests ----

Scheduler::Answer Scheduler::add(const RequestBody &request) {
    if (request.terminate) {
        return {.code = AnswerCode::invalid,
                .message = "a scheduled operation cannot terminate transactions: omit either --at or --terminate"};
    }
    Schedule wanted;
    wanted.kind = request.kind == RequestKind::restart ? OperationKind::restart : OperationKind::switchover;
    wanted.force = request.force;
    wanted.at_us = request.at_us;
    if (wanted.kind == OperationKind::restart) {
        wanted.node = request.node;
        wanted.conditions = request.conditions;
        wanted.seconds = request.seconds;
    } else {
        wanted.node = nodes_.primary();
        wanted.candidate = request.node;
    }
    if (Answer refusal = validate(wanted); refusal.code != AnswerCode::done) {
        return refusal;
    }
    const std::vector<Schedule> present = shared_.schedules();
    const auto rival = std::ranges::find_if(present, [&](const Schedule &other) { return conflicts(wanted, other); });
    std::string text = describe(wanted);
    if (rival != present.end()) {
        if (wanted.kind == OperationKind::restart) {
            return {.code = AnswerCode::conflict,
                    .message = fmt::format("there is already {}, schedule {}", describe(*rival), rival->id)};
        }
        text += ", replacing " + describe(*rival);
    }
    wanted.id = last_id_ = std::max(record(wanted, text), last_id_ + 1);
    shared_.publish_schedule(wanted);
    return {.message = "scheduled: " + text, .schedule = wanted.id};
}

// Refuses a schedule that is already known to fail. The answer's code is `done` if there is no objection.
Scheduler::Answer Scheduler::validate(const Schedule &schedule) const {
    const auto conflict = [](std::string why) { return Answer{AnswerCode::conflict, std::move(why)}; };
    if (schedule.at_us <= wall_now_us()) {
        const std::string clock =
            group_->is_alone() ? "" : fmt::format(", by the clock of pgbalancer {}, the leader", group_->self());
        return {.code = AnswerCode::invalid,
                .message = fmt::format("{} is in the past{}", utc_time(schedule.at_us), clock)};
    }
    if (schedule.kind == OperationKind::switchover && schedule.node < 0) {
        return conflict("cannot schedule a switchover: there is no primary");
    }
    if (schedule.kind == OperationKind::switchover && schedule.node == schedule.candidate) {
        return conflict("the node is already the primary");
    }
    std::string missing = operations_.missing_settings(schedule.kind, schedule.force);
    return missing.empty() ? Answer{} : conflict(std::move(missing));
}

Scheduler::Answer Scheduler::remove(uint64_t id) {
    const std::vector<Schedule> present = shared_.schedules();
    const auto found = std::ranges::find(present, id, &Schedule::id);
    if (found == present.end()) {
        return {.code = AnswerCode::unknown, .message = fmt::format("there is no schedule {}", id)};
    }
    const std::string text = "deleted: " + describe(*found);
    shared_.withdraw_schedule(*found);
    record(*found, text);
    return {.message = text, .schedule = id};
}

// ---- Starting scheduled operations ----

void Scheduler::drop_missed() {
    for (const Schedule &schedule : shared_.schedules()) {
        if (was_missed(schedule, wall_now_us())) {
            drop(schedule, "the scheduled time passed while pgbalancer was not running");
        }
    }
}

NextCheck Scheduler::check() {
    if (!group_->leads()) {
        return std::nullopt;
    }
    NextCheck next;
    for (const Schedule &schedule : shared_.schedules()) {
        const int64_t now_us = wall_now_us();
        const bool cancels_recovery = schedule.force && schedule.kind == OperationKind::switchover;
        const ScheduleDecision decision = decide_schedule(
            schedule, {.now_us = now_us,
                       .settled = nodes_.cluster().first_check_over,
                       .busy = operations_.running() && !(cancels_recovery && operations_.runs_recovery()),
                       .nodes_exist = exists(schedule.node) && (schedule.candidate < 0 || exists(schedule.candidate)),
                       .primary = nodes_.primary()});
        switch (decision.step) {
        case ScheduleStep::wait: {
            // A schedule that is due, but waits for another operation, is checked again after kMaxSleep.
            const bool soon = now_us < schedule.at_us && schedule.at_us - now_us < kMaxSleep.count();
            const auto at = monotonic_now() + (soon ? std::chrono::microseconds(schedule.at_us - now_us) : kMaxSleep);
            next = earliest(next, at);
            break;
        }
        case ScheduleStep::begin: begin(schedule); break;
        case ScheduleStep::drop: drop(schedule, decision.why); break;
        }
    }
    return next;
}

void Scheduler::begin(const Schedule &schedule) {
    const Operations::StartResult begun =
        schedule.kind == OperationKind::restart
            ? operations_.restart({.node = schedule.node,
                                   .force = schedule.force,
                                   .conditions = schedule.conditions,
                                   .timeout = std::chrono::seconds(schedule.seconds)})
            : operations_.promote(schedule.candidate, {.force = schedule.force, .asks_first = !schedule.force});
    if (begun.code == AnswerCode::incomplete) {
        return; // check() runs again when the canceled recovery has ended
    }
    if (begun.code != AnswerCode::begun) {
        drop(schedule, begun.message);
        return;
    }
    shared_.withdraw_schedule(schedule);
    record(schedule, fmt::format("starting as scheduled: {}", describe(schedule)));
}

void Scheduler::drop(const Schedule &schedule, std::string_view why) {
    shared_.withdraw_schedule(schedule);
    record(schedule, fmt::format("skipped: {}: {}", describe(schedule), why));
}

// ---- Messages ----

bool Scheduler::exists(int node) const {
    NodeSnapshot now;
    return node >= 0 && node < nodes_.size() && shared_.read_node(node, now) && now.status != NodeStatus::removed;
}

std::string Scheduler::describe(const Schedule &schedule) const {
    const auto name = [this](int node) {
        NodeSnapshot now;
        return node >= 0 && shared_.read_node(node, now) ? fmt::format("node {}", now.id) : std::string("a node");
    };
    const std::string at = " at " + utc_time(schedule.at_us);
    if (schedule.kind == OperationKind::restart) {
        return fmt::format("a restart of {}{}", name(schedule.node), at);
    }
    return fmt::format("a switchover from {} to {}{}", name(schedule.node),
                       schedule.candidate < 0 ? "the most advanced standby" : name(schedule.candidate), at);
}

uint64_t Scheduler::record(const Schedule &schedule, const std::string &text) {
    log_at(LogLevel::notice, "{}", text);
    Event event = new_event(EventType::schedule, text);
    event.node = schedule.node;
    event.epoch = nodes_.cluster().epoch;
    return shared_.append_event(event);
}

} // namespace pgbalancer
