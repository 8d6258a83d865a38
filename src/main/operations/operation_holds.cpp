// operation_holds.cpp: the part of ClusterOperations that applies hold_policy.h: the holds of the operations and
// of a promise, the operations' part in a promotion, and canceling.
#include "common/clock.h"
#include "common/log.h"
#include "config/other_site.h"
#include "main/operations/cluster_operations.h"
#include "shm/names.h"

#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kPromotionWait = 2ms; // short, because held sessions are waiting
constexpr std::chrono::nanoseconds kPromotionRetry = 1s;
constexpr HoldReason kOperationHolds[] = {kHoldSwitchover, kHoldFailover, kHoldRestart};
constexpr int64_t kPrimaryCheckUs = 2'000'000; // time for the health check to find a primary that was started again
constexpr const char *kNeedsForce = "the node chosen for promotion may have become a primary: let the promotion "
                                    "finish, or stop that server and cancel with --force";

int64_t microseconds_since(std::chrono::nanoseconds time) {
    return std::chrono::duration_cast<std::chrono::microseconds>(monotonic_now() - time).count();
}

} // namespace

// ---- Holds ----

void ClusterOperations::take_step(OperationStep step) {
    update_record(true);
    if (step == OperationStep::release && is_promotion(operation_.kind)) {
        parts_.nodes.note_promotion({PromotionEvent::given_up});
    }
    apply_step(record_, step);
    if (step == OperationStep::hold) {
        group_->begin_hold();
        if (drains_standby(record_)) {
            parts_.nodes.begin_restart(operation_.node); // reads go to other nodes instead of waiting
        } else if (held_since_ == 0ns) {
            held_since_ = monotonic_now();
            operation_.outage_us = outage_since_ == 0ns ? 0 : microseconds_since(outage_since_);
        }
    }
    apply_holds();
}

void ClusterOperations::hold_for_new_primary(bool on) {
    const bool has_other_owner = promotion().is_promised() || moves_primary();
    if (!has_other_owner && on != ((record_.hold & kHoldFailover) != 0)) {
        record_.hold ^= kHoldFailover;
        if (on) {
            group_->begin_hold();
        }
        apply_holds();
    }
}

// Publishes the holds of all owners. A new hold begins before an old one ends, so no session slips through.
void ClusterOperations::apply_holds() {
    uint64_t reasons = session_holds(record()) | agreed_holds_;
    if (names_node(missing_.primary)) {
        reasons |= kHoldFailover;
    }
    // While the end of a hold waits for agreement, its last owner stays published.
    if (const HoldOwner owner = hold_owner(); reasons == 0 || !owner.text.view().empty()) {
        shared_.supervision().hold_owner.write(owner);
    }
    for (const bool on : {true, false}) {
        for (const HoldReason reason : kOperationHolds) {
            if (((reasons & reason) != 0) == on && ((shared_.hold() & reason) != 0) != on) {
                shared_.set_hold(reason, on);
            }
        }
    }
    parts_.nodes.update_promise();
    if (reasons == 0) {
        record_hold_time();
    }
    watch_outage();
}

HoldOwner ClusterOperations::hold_owner() const {
    if (!names_node(missing_.primary)) {
        return describe_hold(record(), promotion(), missing_.promised);
    }
    HoldOwner owner{.is_stuck = true, .text = {}};
    owner.text.set(fmt::format("the other pgbalancers use node {} as the primary, but that node is missing from this "
                               "configuration",
                               missing_.primary));
    return owner;
}

// Notes since when writes wait. They wait for a lost primary from its first failed check, long before a failover.
void ClusterOperations::watch_outage() {
    const bool has_primary = shared_.primary_node() >= 0;
    if (has_primary && (shared_.hold() & (kHoldsToStop | kHoldFailover)) == 0) {
        outage_since_ = 0ns;
    } else if (outage_since_ == 0ns) {
        NodeObservation seen;
        const bool is_silent = !has_primary && former_primary_ >= 0 &&
                               shared_.read_observation(former_primary_, seen) && seen.silent_since_monotonic_us != 0;
        outage_since_ = is_silent ? std::chrono::microseconds(seen.silent_since_monotonic_us) : monotonic_now();
    }
}

void ClusterOperations::record_hold_time() {
    if (held_since_ > 0ns) {
        operation_.hold_us = microseconds_since(std::exchange(held_since_, 0ns));
        shared_.publish_operation(operation_);
    }
}

std::string ClusterOperations::why_needed(int node) const {
    const Operation &last = record_.published;
    // A failover or switchover may still choose any standby, and points all others to it.
    if (last.id != 0 && last.state == OperationState::running &&
        (is_promotion(last.kind) || node == last.node || node == last.old_primary)) {
        return fmt::format("a {} is running (operation {})", name_of(last.kind), last.id);
    }
    const bool awaits_agreement =
        promotion().stage == PromotionStage::promoted && node != parts_.nodes.agreed_primary();
    const bool is_unfinished = promotion().is_promised() || awaits_agreement;
    return is_unfinished && parts_.nodes.id(node) == promotion().node ? "its promotion is unfinished" : "";
}

void ClusterOperations::note_missing(MissingNodes missing) {
    missing_ = missing;
    apply_holds();
}

// ---- The promotion ----

void ClusterOperations::on_promoting(const OperationReportBody &report) {
    if (operation_.kind == OperationKind::takeover && record_.hold == 0) {
        take_step(OperationStep::hold);
    }
    if (operation_.kind == OperationKind::takeover) {
        parts_.nodes.accept_history_of(report.node);
    }
    request_ = report;
    parts_.nodes.choose_successor(report.node, operation_.kind == OperationKind::failover && !record_.asked);
    choice_change_ = group_->is_alone() ? group_->note_change() : 0;
    if (is_standby_cluster(parts_.config)) {
        answer_later();
    } else {
        answer_request();
    }
}

// Returns true once the choice of the node would survive a crash. A single pgbalancer saves it. Several agree on a
// promise, after all have stopped writing to the old primary. A takeover's reset of standby_cluster is part of that
// agreement, so the next leader finds both or neither.
bool ClusterOperations::may_promote(int node) {
    if (group_->is_alone() ? group_->status_of(choice_change_) == Agreement::ChangeStatus::pending
                           : !shared_.peers_comply()) {
        return false;
    }
    if (is_standby_cluster(parts_.config) && operation_.kind != OperationKind::takeover) {
        fail_running("no standby is promoted in a standby cluster");
        return false;
    }
    if (is_standby_cluster(parts_.config) && !set_other_site("")) {
        return false;
    }
    if (group_->is_alone()) {
        return is_site_change_agreed();
    }
    parts_.nodes.note_promotion(
        {PromotionEvent::promised, {.node = parts_.nodes.id(node), .operation = operation_.id}});
    return group_->promised_node() == node && group_->leads();
}

// Permits the step that the operation's process has asked for, or polls until it may.
void ClusterOperations::answer_request() {
    if (parameter_change_ && link_) {
        const Agreement::ChangeStatus status = group_->status_of(*parameter_change_);
        if (status == Agreement::ChangeStatus::pending) {
            return answer_later();
        }
        parameter_change_.reset();
        answer_configuration(status == Agreement::ChangeStatus::in_force ? Status(Ok{})
                                                                         : Error{"the change could not be stored"});
    }
    if (!request_ || !link_) {
        return;
    }
    if (request_->step == OperationStep::following ? may_follow() : may_promote(request_->node)) {
        if (!link_->send(ControlType::proceed)) {
            log_at(LogLevel::error, "could not send a message to the operation's process");
        }
        request_.reset();
        return;
    }
    answer_later();
}

// A refusal closes the channel, which must not happen while one of its messages is handled.
void ClusterOperations::answer_later() {
    request_timer_.arm<&ClusterOperations::answer_request>(parts_.loop, kPromotionWait, this);
}

// The operation has promoted the node, or has restarted it as the primary.
void ClusterOperations::on_promoted(int node) {
    const bool is_restart = operation_.kind == OperationKind::restart;
    // Do not return a restarted primary to service if an operator has detached it, or it has been replaced.
    if (node < 0 || (is_restart && (is_taken_out(node) || (former_primary_ >= 0 && former_primary_ != node)))) {
        return;
    }
    operation_.node = former_primary_ = node;
    record_.promoted = !group_->is_alone();
    if (!is_restart && is_standby_cluster(parts_.config)) {
        parts_.nodes.appoint_leader(operation_site_);
    }
    // A restarted primary needs no agreement. It must count as up at once: the last health check may have found it
    // down, which would start a failover as soon as the restart ends.
    const bool needs_agreement =
        !group_->is_alone() && !(may_keep_node(operation_.kind) && node == parts_.nodes.agreed_primary());
    if (!is_restart || (needs_agreement && !promotion().is_promised())) {
        parts_.nodes.note_promotion({PromotionEvent::promoted, {.node = parts_.nodes.id(node)}});
    }
    if (!needs_agreement) {
        parts_.nodes.promote(node, operation_.old_primary);
    }
}

// Acts on a promise that no operation is working on. Returns true while a promise keeps other operations from starting.
bool ClusterOperations::follow_promise() {
    if (!promotion().is_promised() || running()) {
        // A single pgbalancer keeps watching the old primary, because it fails over if that is lost again.
        return promotion().is_promised() && !group_->is_alone();
    }
    if (is_standby_cluster(parts_.config)) {
        parts_.nodes.note_promotion({PromotionEvent::given_up});
    }
    const int node = parts_.nodes.find_id(promotion().node);
    const bool is_lost = !group_->is_alone() && node >= 0 && snapshots()[node].status == NodeStatus::down &&
                         group_->majority_finds_lost(node);
    const Lineage &lineage = parts_.nodes.lineage();
    const bool was_primary = node == lineage.last_primary && lineage.history.writer != promotion().node;
    switch (decide_promise(promotion(), {.primary = parts_.nodes.id(shared_.primary_node()),
                                         .is_alone = group_->is_alone(),
                                         .is_lost = is_lost,
                                         .was_primary = was_primary})) {
    case PromiseStep::none:
    case PromiseStep::wait: break;
    case PromiseStep::kept: parts_.nodes.note_promotion({PromotionEvent::kept}); break;
    case PromiseStep::suspend: parts_.nodes.note_promotion({PromotionEvent::suspended}); break;
    case PromiseStep::resume: resume_promotion(); break;
    case PromiseStep::lost:
        log_at(LogLevel::warning,
               "the node chosen for promotion is also lost; another standby may be promoted instead");
        parts_.nodes.note_promotion({PromotionEvent::given_up});
        break;
    }
    apply_holds();
    return promotion().is_promised();
}

void ClusterOperations::resume_promotion() {
    if (monotonic_now() < resumes_at_) {
        return;
    }
    resumes_at_ = monotonic_now() + kPromotionRetry;
    const int node = parts_.nodes.find_id(promotion().node);
    const int former = group_->is_alone() ? shared_.primary_node() : former_primary_;
    const StartResult begun =
        begin(OperationKind::failover, node, node == former ? -1 : former, {.force = true, .resumes = true});
    log_at(LogLevel::notice, "resuming a promotion that {}: {}",
           group_->is_alone() ? "may still be pending" : "the pgbalancers agreed on", begun.message);
}

// ---- Canceling ----

CancelStep ClusterOperations::cancel_step(uint64_t id, bool force) const {
    NodeObservation seen;
    const int node = parts_.nodes.find_id(promotion().node);
    const bool is_standby =
        node >= 0 && shared_.read_observation(node, seen) && seen.outcome == CheckOutcome::answered && seen.in_recovery;
    return decide_cancel(
        record_.published, promotion(),
        {.operation = id, .force = force, .is_running = running() && !abandoned_, .is_standby = is_standby});
}

Operations::StartResult ClusterOperations::cancel(uint64_t id, bool force) {
    switch (cancel_step(id, force)) {
    case CancelStep::stop_operation:
        stop_running("by request", force);
        return {.code = AnswerCode::begun, .id = operation_.id, .message = {}};
    case CancelStep::end_promise:
        give_up_promise();
        return {.code = AnswerCode::done,
                .id = record_.published.id,
                .message = fmt::format("the promotion was given up; {}", cluster_state())};
    case CancelStep::needs_force: return {.code = AnswerCode::conflict, .message = kNeedsForce};
    case CancelStep::nothing: break;
    }
    if (id > shared_.last_operation()) {
        return {.code = AnswerCode::unknown, .message = fmt::format("there is no operation {}", id)};
    }
    return {.code = AnswerCode::conflict,
            .message = id == 0 ? "no operation is running" : fmt::format("operation {} is not running", id)};
}

void ClusterOperations::stop_running(std::string_view cause, bool force) {
    if (!canceled_) {
        log_at(LogLevel::notice, "{}, operation {}: canceling it {}", name_of(operation_.kind), operation_.id, cause);
    }
    canceled_ = {.cause = std::string(cause), .force = force};
    if (std::exchange(pending_start_, std::nullopt)) {
        finish(OperationState::failed, "the operation had not started yet", false);
    } else if (link_) {
        (void)link_->send(ControlType::stop_operation); // fails only if the process is about to be reaped
    }
}

void ClusterOperations::give_up_promise() {
    log_at(LogLevel::warning, "the unfinished promotion is given up by request");
    parts_.nodes.note_promotion({PromotionEvent::given_up});
    apply_holds();
}

Operations::StartResult ClusterOperations::cancel_outcome(uint64_t id) const {
    Operation canceled;
    if (!shared_.read_operation(id, canceled)) {
        return {.code = AnswerCode::unavailable, .message = fmt::format("operation {} is no longer listed", id)};
    }
    const std::string name = fmt::format("the {} (operation {})", name_of(canceled.kind), id);
    const auto answer = [&](AnswerCode code, const std::string &text) {
        return StartResult{.code = code, .id = id, .message = fmt::format("{} {}; {}", name, text, cluster_state())};
    };
    if (canceled.state == OperationState::running) {
        return answer(AnswerCode::incomplete,
                      fmt::format("stops when its current step has ended ({})", canceled.phase.view()));
    }
    if (canceled.state == OperationState::succeeded) {
        return answer(AnswerCode::conflict, "could no longer be canceled, and has succeeded");
    }
    if (is_promotion(canceled.kind) && promotion().is_promised() && promotion().operation <= id) {
        return answer(AnswerCode::conflict, fmt::format("has stopped, but {}", kNeedsForce));
    }
    if (canceled.kind == OperationKind::recovery) {
        return answer(AnswerCode::done,
                      fmt::format("was canceled; node {} may be stopped or half recovered, so recover it again",
                                  parts_.nodes.id(canceled.node)));
    }
    const bool awaits_check = canceled.kind == OperationKind::restart && shared_.primary_node() < 0 &&
                              wall_now_us() - canceled.ended_us < kPrimaryCheckUs;
    return answer(awaits_check ? AnswerCode::incomplete : AnswerCode::done, "was canceled");
}

// Says what becomes of the clients' writes from now on.
std::string ClusterOperations::cluster_state() const {
    if (const HoldOwner owner = hold_owner(); !owner.text.view().empty()) {
        return fmt::format("writes are held: {}", owner.text.view());
    }
    if (is_standby_cluster(parts_.config) || parts_.nodes.lineage().history.is_standby_site) {
        return "this site takes no writes until \"bctl site take-over\" succeeds";
    }
    if (const int primary = shared_.primary_node(); primary >= 0) {
        return fmt::format("node {} is the primary{}", parts_.nodes.id(primary),
                           (shared_.hold() & kHoldPause) != 0 ? ", but pgbalancer is paused" : " and takes writes");
    }
    return shared_.in_maintenance()
               ? "there is no primary, and maintenance mode prevents a failover"
               : "there is no primary, and a failover can begin unless you turn maintenance mode on";
}

} // namespace pgbalancer
