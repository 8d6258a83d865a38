// agreed_operations.cpp: operations in a group of pgbalancers. The leader starts them, every pgbalancer applies their
// holds, and the current leader completes an agreed promotion.
#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "main/operations/current_operation.h"
#include "main/operations/operation_policy.h"
#include "shm/names.h"

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::nanoseconds kProgressInterval = 2s;

bool is_over(const AgreedOperation &operation, OperationKind kind) {
    return operation.published.kind == kind && operation.published.state != OperationState::running;
}

} // namespace

// ---- Proposing the operation's state ----

// Copies the progress to the proposed record. Rate-limited, because each update costs every pgbalancer a disk write.
void CurrentOperation::update_record(bool at_once) {
    const auto now = monotonic_now();
    if (at_once || now - record_updated_at_ >= kProgressInterval) {
        record_updated_at_ = now;
        record_.published = operation_;
    }
}

// ---- On a follower ----

void CurrentOperation::take_over(const AgreedOperation &agreed, bool leads) {
    const bool ours =
        operation_.id == agreed.published.id && (run_.stage() == RunStage::running || operation_.ended_us != 0);
    const OperationTakeover takeover =
        decide_operation_takeover(agreed, {.leads = leads,
                                           .self = group_->self(),
                                           .primary = shared_.primary_node(),
                                           .has_process = ours && run_.stage() != RunStage::proposed && !stopped_,
                                           .has_promise = promotion().is_promised()});
    const AgreedOperation before = std::exchange(record_, without_promise(agreed, promotion()));
    if (takeover.step == TakeoverStep::keep) {
        record_.published = operation_;
    } else {
        abandon_as_follower();
    }
    holds_.note_agreed(agreed);
    apply_agreed(before);
    if (takeover.step == TakeoverStep::start_again || takeover.step == TakeoverStep::fail) {
        finish_takeover();
    }
}

// Fails the operation that an earlier leader has left, or starts it again.
void CurrentOperation::finish_takeover() {
    const OperationTakeover takeover = decide_operation_takeover(record_, {.leads = true,
                                                                           .self = group_->self(),
                                                                           .primary = shared_.primary_node(),
                                                                           .has_promise = promotion().is_promised()});
    const bool start_again = takeover.step == TakeoverStep::start_again;
    if (start_again && (run_.replace() || stopped_)) {
        return; // retried when the old operation's process ends; during a shutdown, left to the next leader
    }
    operation_ = record_.published;
    if (!start_again) {
        finish(OperationState::failed, takeover.why, false);
        return;
    }
    log_at(LogLevel::notice, "recovery, operation {}: {}", operation_.id, takeover.why);
    operation_.old_primary = shared_.primary_node();
    operation_.percent = 0;
    operation_.phase.set(shortened(takeover.why, operation_.phase.kMaxBytes));
    shared_.publish_operation(operation_);
    record_.published = operation_;
    record_.peer = group_->self();
    record_.attempt++;
    propose({.force = true, .given_up_us = record_.given_up_us});
}

// Abandons this instance's operation after a loss of leadership. Its process stops at the nearest defined state.
void CurrentOperation::abandon_as_follower() {
    if (run_.stage() == RunStage::proposed) {
        log_at(LogLevel::warning, "{} not started: this pgbalancer is no longer the leader", name_of(operation_.kind));
    } else if (run_.stage() == RunStage::running) {
        log_at(LogLevel::warning, "the running {} is abandoned: this pgbalancer is no longer the leader",
               name_of(operation_.kind));
    }
    run_.disown();
    exchange_ = {};
    (void)holds_.end_timing();
}

void CurrentOperation::apply_agreed(const AgreedOperation &before) {
    const Operation &published = record_.published;
    Operation known;
    if (published.id != 0 && (!shared_.read_operation(published.id, known) || !(known == published))) {
        shared_.publish_operation(published);
    }
    const bool same = before.published.id == published.id;
    // The leader may begin the next operation before it has proposed the end of the last.
    if (before.published.id < published.id && shared_.read_operation(before.published.id, known) &&
        known.state == OperationState::running) {
        known.state = OperationState::failed;
        known.ended_us = wall_now_us();
        known.message.set(fmt::format("the outcome is not known here; operation {} has begun since", published.id));
        shared_.publish_operation(known);
    }
    if (record_.promoted && !(same && before.promoted) && may_keep_node(published.kind) && same) {
        parts_.nodes.promote(published.node, published.old_primary); // the node accepts connections in its role
    }
    if (is_over(record_, OperationKind::recovery) && same && !is_over(before, OperationKind::recovery) &&
        published.state == OperationState::succeeded) {
        parts_.nodes.recovered(published.node);
    }
    const bool restarts = drains_standby(record_);
    if (drains_standby(before) && !(same && restarts)) {
        parts_.nodes.end_restart(before.published.node, same && published.state == OperationState::succeeded);
    }
    if (restarts) {
        parts_.nodes.begin_restart(published.node);
    }
    apply_holds();
}

// ---- On the leader ----

void CurrentOperation::on_agreed(const AgreedOperation &agreed) {
    const bool ours = agreed.peer == group_->self() && agreed.attempt == record_.attempt;
    if (run_.stage() == RunStage::proposed && agreed.published.id == operation_.id && ours) {
        start();
    }
    answer_request();
    holds_.note_agreed(agreed);
    apply_holds();
}

void CurrentOperation::hold_for_new_primary(bool on) {
    const bool has_other_owner = promotion().is_promised() || moves_primary();
    if (!has_other_owner && on != ((record_.hold & kHoldFailover) != 0)) {
        record_.hold ^= kHoldFailover;
        if (on) {
            group_->begin_hold();
        }
        apply_holds();
    }
}

void CurrentOperation::note_missing(MissingNodes missing) {
    holds_.note_missing(missing);
    apply_holds();
}

} // namespace pgbalancer
