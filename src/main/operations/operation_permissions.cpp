// operation_permissions.cpp: the steps for which an operation's process needs the supervisor's permission: a promotion,
// and a change of the configuration. Each is permitted when it is agreed. NodeTable owns the record of the promotion.
#include "common/clock.h"
#include "common/log.h"
#include "config/config_reader.h"
#include "config/other_site.h"
#include "main/operations/current_operation.h"

#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kPromotionWait = 2ms; // short, because held sessions are waiting
constexpr std::chrono::nanoseconds kPromotionRetry = 1s;

} // namespace

// ---- Questions ----

// A restart takes PostgreSQL's parameters back.
void CurrentOperation::on_configure(const ControlMessage &message) {
    const Result<std::string> changes = read_sealed_text(message.fd);
    const Status done = changes ? parts_.configure(*changes) : changes.error();
    if (done) {
        exchange_.parameter_change = group_->note_change();
        answer_later();
    } else {
        answer_configuration(done);
    }
}

void CurrentOperation::answer_configuration(const Status &done) {
    AnswerBody answer{};
    answer.code = done ? AnswerCode::done : AnswerCode::invalid;
    (done ? "" : done.error().message).copy(answer.message, sizeof answer.message - 1);
    (void)run_.link()->send_body(ControlType::answer, answer);
}

void CurrentOperation::on_promoting(const OperationReportBody &report) {
    if (operation_.kind == OperationKind::takeover && record_.hold == 0) {
        take_step(OperationStep::hold);
    }
    if (operation_.kind == OperationKind::takeover) {
        parts_.nodes.accept_history_of(report.node);
    }
    exchange_.request = report;
    const int primary = shared_.primary_node();
    exchange_.is_overtaken = operation_.kind == OperationKind::failover && group_->promised_node() != report.node &&
                             primary >= 0 && primary != report.node && primary != operation_.old_primary;
    if (exchange_.is_overtaken) {
        return answer_later();
    }
    parts_.nodes.choose_successor(report.node, operation_.kind == OperationKind::failover && !record_.asked);
    exchange_.choice_change = group_->is_alone() ? group_->note_change() : 0;
    if (is_standby_cluster(parts_.config)) {
        answer_later();
    } else {
        answer_request();
    }
}

// Permits the step that the operation's process has asked for, or polls until it may.
void CurrentOperation::answer_request() {
    if (exchange_.parameter_change && run_.link() != nullptr) {
        const Agreement::ChangeStatus status = group_->status_of(*exchange_.parameter_change);
        if (status == Agreement::ChangeStatus::pending) {
            return answer_later();
        }
        exchange_.parameter_change.reset();
        answer_configuration(status == Agreement::ChangeStatus::in_force ? Status(Ok{})
                                                                         : Error{"the change could not be stored"});
    }
    if (!exchange_.request || run_.link() == nullptr) {
        return;
    }
    if (exchange_.request->step == OperationStep::following ? may_follow() : may_promote(exchange_.request->node)) {
        if (!run_.link()->send(ControlType::proceed)) {
            log_at(LogLevel::error, "could not send a message to the operation's process");
        }
        exchange_.request.reset();
        return;
    }
    answer_later();
}

// A refusal closes the channel, which must not happen while one of its messages is handled.
void CurrentOperation::answer_later() {
    request_timer_.arm<&CurrentOperation::answer_request>(parts_.loop, kPromotionWait, this);
}

// Returns true once the choice of the node would survive a crash. A single pgbalancer saves it. Several agree on a
// promise, after all have stopped writing to the old primary. A takeover's reset of standby_cluster is part of that
// agreement, so the next leader finds both or neither.
bool CurrentOperation::may_promote(int node) {
    if (exchange_.is_overtaken) {
        fail_running("another node has become the primary");
        return false;
    }
    if (group_->is_alone() ? group_->status_of(exchange_.choice_change) == Agreement::ChangeStatus::pending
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

// ---- The site's role ----
//
// A takeover and `follow` change standby_cluster before they change a server's role. After an interruption the site is
// therefore marked as a standby site, where nothing is promoted without a request, and the request can be repeated.

// Returns true once the new parameter would survive a crash, and no pgbalancer sends writes any more.
bool CurrentOperation::may_follow() {
    if (!exchange_.site_change && !run_.options().other_site.empty()) {
        if (!set_other_site(run_.options().other_site)) {
            return false;
        }
        parts_.nodes.forget_history();
        exchange_.site_change = group_->note_change();
    }
    return is_site_change_agreed();
}

// Returns false if the running operation has failed, because the parameter could not be changed.
bool CurrentOperation::set_other_site(const std::string &servers) {
    exchange_.is_in_standby_cluster = !servers.empty();
    const Status stored = parts_.configure(fmt::format("standby_cluster = {}\n", conf_quoted(servers)));
    if (!stored || parts_.config.standby_cluster != servers) {
        fail_running(
            fmt::format("could not change standby_cluster: {}",
                        stored ? "the environment or the console's SET overrides it" : stored.error().message));
    }
    exchange_.site_change = group_->note_change();
    return run_.link() != nullptr;
}

// After a power failure, a server that has changed its role must not be found without the change that explains it.
bool CurrentOperation::is_site_change_agreed() {
    const auto status =
        exchange_.site_change ? group_->status_of(*exchange_.site_change) : Agreement::ChangeStatus::in_force;
    if (status == Agreement::ChangeStatus::not_stored) {
        fail_running("could not store standby_cluster in work_dir: " + shared_.storage_error());
    }
    return status == Agreement::ChangeStatus::in_force;
}

// ---- The promotion ----

// The operation has promoted the node, or has restarted it as the primary.
void CurrentOperation::on_promoted(int node) {
    const bool is_restart = operation_.kind == OperationKind::restart;
    // Do not return a restarted primary to service if an operator has detached it, or it has been replaced.
    if (node < 0 || (is_restart && (is_taken_out(node_snapshots(shared_)[node].status) ||
                                    (former_primary_ >= 0 && former_primary_ != node)))) {
        return;
    }
    operation_.node = former_primary_ = node;
    record_.promoted = !group_->is_alone();
    if (!is_restart && is_standby_cluster(parts_.config)) {
        parts_.nodes.appoint_leader(exchange_.site);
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

bool CurrentOperation::follow_promise() {
    if (!promotion().is_promised() || running()) {
        // A single pgbalancer keeps watching the old primary, because it fails over if that is lost again.
        return promotion().is_promised() && !group_->is_alone();
    }
    if (is_standby_cluster(parts_.config)) {
        parts_.nodes.note_promotion({PromotionEvent::given_up});
    }
    const int node = parts_.nodes.find_id(promotion().node);
    const bool is_lost = !group_->is_alone() && node >= 0 && node_snapshots(shared_)[node].status == NodeStatus::down &&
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

void CurrentOperation::resume_promotion() {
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

} // namespace pgbalancer
