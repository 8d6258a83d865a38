#include "main/operations/operation_policy.h"

#include <algorithm>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// The first pause lets the checks of all servers catch up with a change of roles.
std::chrono::nanoseconds pause_after(int attempts) {
    constexpr int kMaxDoublings = 10;
    return attempts == 0 ? 2s : std::min<std::chrono::seconds>(10s * (1 << std::min(attempts - 1, kMaxDoublings)), 1h);
}

// A standby retries every wal_retrieve_retry_interval (5 s by default), so one that needs no help connects by then.
constexpr std::chrono::nanoseconds kDelay = 7s;
constexpr std::chrono::nanoseconds kRepointInterval = 5min;

// How late a schedule may start. Leaves time for others with the same start time, such as restarts of all nodes.
constexpr int64_t kMaxLatenessUs = 300 * int64_t{1000000};

ScheduleDecision drop(std::string_view why) { return {.step = ScheduleStep::drop, .why = why}; }

// Limits the restarts, because the recovery itself may be what makes each pgbalancer lose the leadership.
constexpr int kMaxAttempts = 5;

std::string cause_of(const AgreedOperation &left, int self) {
    return left.peer == self
               ? std::string("this pgbalancer briefly lost the leadership")
               : fmt::format("pgbalancer {}, which ran the operation, is no longer the leader", left.peer);
}

} // namespace

// ---- Automatic recovery ----

std::string_view reason_to_recover(const RecoveryCandidate &node) {
    if (node.status != NodeStatus::quarantined || !node.may_be_changed) {
        return {};
    }
    if (node.role == NodeRole::primary) {
        return "the server runs as a primary, but another node has replaced it";
    }
    return node.role == NodeRole::standby && node.has_diverged
               ? "the standby has diverged, and cannot follow the primary"
               : "";
}

AutoRecoveryDecision AutoRecoveryWatch::check(std::span<const RecoveryCandidate> nodes, std::chrono::nanoseconds now) {
    nodes_.resize(nodes.size());
    AutoRecoveryDecision decision;
    for (size_t i = 0; i < nodes.size(); i++) {
        Node &node = nodes_[i];
        if (reason_to_recover(nodes[i]).empty()) {
            node.due.reset();
            node.refused_for.reset();
            node.reported_obstacle = {};
            node.attempts = nodes[i].status == NodeStatus::up ? 0 : node.attempts;
            continue;
        }
        if (node.refused_for == nodes[i].given_up_us) {
            continue;
        }
        const auto due = node.due.value_or(now + pause_after(node.attempts));
        node.due = due;
        if (due > now) {
            decision.check_at = earliest(decision.check_at, due);
        } else if (!nodes[i].obstacle.empty()) {
            if (std::exchange(node.reported_obstacle, nodes[i].obstacle) != nodes[i].obstacle) {
                decision.spared.push_back(static_cast<int>(i));
            }
        } else if (decision.node < 0) {
            decision.node = static_cast<int>(i);
            decision.attempt = ++node.attempts;
            node.due.reset();
        }
    }
    return decision;
}

void AutoRecoveryWatch::refuse(size_t node, int64_t given_up_us) {
    if (node < nodes_.size()) {
        nodes_[node].refused_for = given_up_us;
    }
}

// ---- Standbys that follow an old primary ----

RejoinDecision RejoinWatch::check(std::span<const StandbyView> nodes, uint64_t primary, uint32_t timeline,
                                  std::chrono::nanoseconds now) {
    nodes_.resize(nodes.size());
    RejoinDecision decision;
    for (size_t i = 0; i < nodes.size(); i++) {
        Node &node = nodes_[i];
        if (!nodes[i].standby) {
            node.idle_since.reset();
            continue;
        }
        if (nodes[i].receiving && !nodes[i].is_left_behind) {
            node = {};
            node.timeline = std::max(nodes[i].timeline, timeline);
        } else if (!node.timeline) {
            node.timeline = std::max(nodes[i].timeline, 1U);
        }
        const bool is_disconnected = nodes[i].is_disconnected && !nodes[i].receiving;
        if (node.timeline >= timeline && !is_disconnected && !nodes[i].is_left_behind) {
            node.idle_since.reset();
            continue;
        }
        node.idle_since = node.idle_since.value_or(now);
        const auto grace_until = *node.idle_since + kDelay;
        const auto due =
            node.repointed_to == primary ? std::max(grace_until, node.repointed_at + kRepointInterval) : grace_until;
        if (due > now) {
            decision.check_at = earliest(decision.check_at, due);
        } else if (decision.node < 0) {
            decision.node = static_cast<int>(i);
            node.repointed_to = primary;
            node.repointed_at = now;
        }
    }
    return decision;
}

void RejoinWatch::forget(size_t node) {
    if (node < nodes_.size()) {
        nodes_[node] = {};
    }
}

// ---- Schedules ----

ScheduleDecision decide_schedule(const Schedule &schedule, const ScheduleSituation &now) {
    if (!now.nodes_exist) {
        return drop("one of its nodes is no longer configured");
    }
    if (now.now_us < schedule.at_us) {
        return {};
    }
    if (now.now_us - schedule.at_us > kMaxLatenessUs) {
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

// ---- A change of leader ----

OperationTakeover decide_operation_takeover(const AgreedOperation &left, const TakeoverSituation &now) {
    if (left.published.id == 0 || left.published.state != OperationState::running) {
        return {};
    }
    const bool asked = left.published.kind == OperationKind::recovery && left.asked;
    if (asked && left.peer == now.self && now.has_process) {
        return {.step = TakeoverStep::keep};
    }
    if (!now.leads) {
        return {};
    }
    const std::string cause = cause_of(left, now.self);
    if (!asked) {
        return {.step = TakeoverStep::fail, .why = cause};
    }
    if (left.published.node < 0 || now.primary < 0 || now.primary == left.published.node || now.has_promise) {
        return {.step = TakeoverStep::fail, .why = fmt::format("{}, and there is no primary to recover from", cause)};
    }
    if (left.attempt >= kMaxAttempts) {
        return {
            .step = TakeoverStep::fail,
            .why = fmt::format(
                "{}, and the recovery was already started {} times; pgbalancer gives up, so request the recovery again",
                cause, left.attempt)};
    }
    return {.step = TakeoverStep::start_again, .why = fmt::format("{}: starting the recovery again", cause)};
}

} // namespace pgbalancer
