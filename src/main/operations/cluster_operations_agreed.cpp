// cluster_operations_agreed.cpp: operations with several pgbalancers. The leader starts them, every pgbalancer applies
// their holds, and an agreed promotion is completed by the current leader.
#include "common/clock.h"
#include "common/log.h"
#include "common/words.h"
#include "main/operations/cluster_operations.h"
#include "main/operations/legacy_policy.h"
#include "shm/names.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kPromotionWait = 2ms; // short, because held sessions are waiting
constexpr std::chrono::nanoseconds kProgressInterval = 2s;
constexpr std::chrono::nanoseconds kPromiseRetry = 1s;
constexpr HoldReason kOperationHolds[] = {kHoldSwitchover, kHoldFailover, kHoldRestart};

bool is_of_standby(const AgreedOperation &operation) {
    return operation.shown.kind == OperationKind::restart && operation.shown.node != operation.shown.old_primary;
}

bool is_over(const AgreedOperation &operation, OperationKind kind) {
    return operation.shown.kind == kind && operation.shown.state != OperationState::running;
}

} // namespace

// ---- Proposing the operation's state ----

// Copies the progress to the proposed record. Rate-limited, because each update costs every pgbalancer a disk write.
void ClusterOperations::inform(bool at_once) {
    const auto now = monotonic_now();
    if (council_ != nullptr && (at_once || now - informed_at_ >= kProgressInterval)) {
        informed_at_ = now;
        record_.shown = operation_;
    }
}

void ClusterOperations::hold(bool on) {
    if (council_ == nullptr) {
        apply_hold(on);
        return;
    }
    // A hold begins here at once, but ends only after agreement (on_verdict), when all pgbalancers know the primary.
    if (on) {
        council_->begin_hold();
        apply_hold(true);
    }
    // Keep the hold while an agreed promotion is unfinished, because there may be two primaries.
    if (on || record_.promised < 0) {
        record_.hold = on ? uint64_t{hold_reason(operation_.kind)} : 0;
    }
    inform(true);
}

// ---- On a follower ----

// A follower also tracks the primary, so that it knows how long the primary has been lost if it becomes the leader.
std::optional<std::chrono::nanoseconds> ClusterOperations::look_as_follower() {
    leads_since_ = 0ns;
    (void)failover_due();
    return std::nullopt;
}

void ClusterOperations::take_over(const AgreedOperation &agreed, bool leads) {
    const bool ours = operation_.id == agreed.shown.id && (link_ != nullptr || operation_.ended_us != 0);
    const LegacyDecision legacy = decide_legacy(agreed, {.leads = leads,
                                                         .self = council_->self(),
                                                         .primary = shared_.primary_node(),
                                                         .at_work = ours && !awaited_ && !stopped_});
    const AgreedOperation before = std::exchange(record_, agreed);
    if (legacy.step == LegacyStep::keep) {
        record_.shown = operation_;
    } else {
        cease();
    }
    agreed_promise_ = agreed.promised;
    comply(before);
    unfinished_ = legacy.step == LegacyStep::anew || legacy.step == LegacyStep::conclude;
    settle_legacy();
}

void ClusterOperations::settle_legacy() {
    if (!unfinished_) {
        return;
    }
    const LegacyDecision legacy =
        decide_legacy(record_, {.leads = true, .self = council_->self(), .primary = shared_.primary_node()});
    const bool anew = legacy.step == LegacyStep::anew;
    if (anew && (pid_ != 0 || stopped_)) {
        return; // retried when the old operation's process ends; during a shutdown, left to the next leader
    }
    unfinished_ = false;
    operation_ = record_.shown;
    if (!anew) {
        finish(OperationState::failed, legacy.why);
        return;
    }
    log_at(LogLevel::notice, "recovery, operation {}: {}", operation_.id, legacy.why);
    operation_.old_primary = shared_.primary_node();
    operation_.percent = 0;
    operation_.phase.set(shortened(legacy.why, operation_.phase.kMost));
    shared_.publish_operation(operation_);
    record_.shown = operation_;
    record_.peer = council_->self();
    record_.attempt++;
    awaited_ = Terms{.force = true};
}

// Abandons this instance's operation after a loss of leadership. Its process stops at the nearest defined state.
void ClusterOperations::cease() {
    if (std::exchange(awaited_, std::nullopt)) {
        log_at(LogLevel::warning, "{} not started: this pgbalancer is no longer the leader", name_of(operation_.kind));
    }
    if (link_) {
        log_at(LogLevel::warning, "the running {} is abandoned: this pgbalancer is no longer the leader",
               name_of(operation_.kind));
        let_go();
    }
    given_up_ = pid_ != 0;
    held_since_ = 0ns;
    promotion_ = -1;
    promotion_timer_.disarm();
}

void ClusterOperations::comply(const AgreedOperation &before) {
    const Operation &shown = record_.shown;
    Operation known;
    if (shown.id != 0 && (!shared_.read_operation(shown.id, known) || !(known == shown))) {
        shared_.publish_operation(shown);
    }
    const bool same = before.shown.id == shown.id;
    if (record_.promoted && !(same && before.promoted) && shown.kind == OperationKind::restart && same) {
        parts_.nodes.promote(shown.node, shown.old_primary); // the restarted primary accepts connections again
    }
    if (is_over(record_, OperationKind::recovery) && same && !is_over(before, OperationKind::recovery) &&
        shown.state == OperationState::succeeded) {
        parts_.nodes.recovered(shown.node);
    }
    const bool restarts = is_of_standby(record_) && record_.hold != 0;
    if (is_of_standby(before) && before.hold != 0 && !(same && restarts)) {
        parts_.nodes.end_restart(before.shown.node, same && shown.state == OperationState::succeeded);
    }
    if (restarts) {
        parts_.nodes.begin_restart(shown.node);
    }
    for (const HoldReason reason : kOperationHolds) {
        const bool on = (record_.hold & reason) != 0 && !restarts;
        if (((shared_.hold() & reason) != 0) != on) {
            shared_.set_hold(reason, on);
        }
    }
}

// ---- On the leader ----

void ClusterOperations::on_verdict(const AgreedOperation &agreed) {
    const bool ours = agreed.peer == council_->self() && agreed.attempt == record_.attempt;
    if (awaited_ && agreed.shown.id == operation_.id && ours) {
        const Terms terms = *std::exchange(awaited_, std::nullopt);
        if (Status started = start(terms); !started) {
            finish(OperationState::failed, started.error().message);
        }
    }
    agreed_promise_ = agreed.promised;
    look_at_promotion();
    if (agreed.hold != 0 || record_.hold != 0) {
        return;
    }
    apply_hold(false);
    for (const HoldReason reason : kOperationHolds) { // also release holds that an earlier leader began
        if ((shared_.hold() & reason) != 0) {
            shared_.set_hold(reason, false);
        }
    }
}

// Permits the operation's process to promote a node, once all pgbalancers have stopped writing to the old primary and
// have agreed on that node. Polls until then.
void ClusterOperations::look_at_promotion() {
    if (promotion_ < 0 || !link_) {
        return;
    }
    const bool may_begin = shared_.all_comply();
    if (may_begin) {
        record_.promised = promotion_;
    }
    if (may_begin && agreed_promise_ == promotion_ && council_->leads()) {
        if (!link_->send(ControlType::proceed)) {
            log_at(LogLevel::error, "could not send a message to the operation's process");
        }
        promotion_ = -1;
        return;
    }
    promotion_timer_.arm<&ClusterOperations::look_at_promotion>(parts_.loop, kPromotionWait, this);
}

// Resumes an agreed promotion that is unfinished. Returns true while that keeps other operations from starting.
bool ClusterOperations::keep_promise() {
    const int node = record_.promised;
    if (council_ == nullptr || node < 0 || running()) {
        return false;
    }
    if (shared_.primary_node() == node) {
        record_.promised = -1;
        hold(false);
        return false;
    }
    if (snapshots()[static_cast<size_t>(node)].status == NodeStatus::down && council_->finds_lost(node)) {
        log_at(LogLevel::warning,
               "the node chosen for promotion is also lost; another standby may be promoted instead");
        record_.promised = -1;
        hold(false);
        return false;
    }
    if (monotonic_now() >= promise_due_) {
        promise_due_ = monotonic_now() + kPromiseRetry;
        const int old_primary = node == former_primary_ ? -1 : former_primary_;
        const Begun begun = begin(OperationKind::failover, node, old_primary, {.force = true, .resumes = true});
        log_at(LogLevel::notice, "resuming a promotion that the pgbalancers agreed on: {}", begun.message);
    }
    return true;
}

} // namespace pgbalancer
