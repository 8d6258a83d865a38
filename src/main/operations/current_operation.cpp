#include "main/operations/current_operation.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "config/other_site.h"
#include "main/nodes/lost_commits.h"
#include "main/nodes/node_findings.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

constexpr int64_t kPrimaryCheckUs = 2'000'000; // time for the health check to find a primary that was started again
constexpr const char *kNeedsForce = "the node chosen for promotion may have become a primary: let the promotion "
                                    "finish, or stop that server and cancel with --force";

EventType event_of(OperationKind kind) {
    switch (kind) {
    case OperationKind::failover: return EventType::failover;
    case OperationKind::switchover: return EventType::switchover;
    case OperationKind::recovery: return EventType::recovery;
    case OperationKind::restart: return EventType::restart;
    case OperationKind::takeover: return EventType::takeover;
    case OperationKind::follow: return EventType::follow;
    }
    return EventType::failover;
}

std::string_view text_of_report(const OperationReportBody &report) {
    return {report.text, strnlen(report.text, sizeof report.text)};
}

} // namespace

std::vector<NodeSnapshot> node_snapshots(const SharedState &shared) {
    std::vector<NodeSnapshot> nodes(static_cast<size_t>(shared.node_count()));
    for (size_t i = 0; i < nodes.size(); i++) {
        (void)shared.read_node(static_cast<int>(i), nodes[i]);
    }
    return nodes;
}

CurrentOperation::CurrentOperation(Parts parts, OnEnd on_end)
    : parts_(std::move(parts)), shared_(parts_.shared), on_end_(std::move(on_end)),
      run_({.loop = parts_.loop,
            .title = parts_.title,
            .watch = parts_.watch,
            .launch = parts_.launch,
            .on_message = std::bind_front(&CurrentOperation::on_message, this)}),
      holds_(shared_, parts_.nodes) {
    operation_.id = shared_.last_operation();
    operation_.state = OperationState::succeeded;
}

// ---- The beginning ----

std::string CurrentOperation::why_refused(OperationKind kind, int node, const OperationOptions &options) const {
    if (parts_.nodes.lineage().is_lost) {
        return shared_.state_file_problem() + "; follow \"pgbalancer check\", and then restart pgbalancer";
    }
    // Only an agreed promise names its operation. Otherwise the running operation is the better answer.
    if (std::string why = why_promise_forbids(promotion(), kind, parts_.nodes.id(node));
        !why.empty() && (promotion().operation != 0 || !moves_primary())) {
        return why;
    }
    if (lacks_primary() && !(is_promotion(kind) && options.force)) {
        return std::string(holds_.owner(record()).text.view());
    }
    if (const NodeSnapshot target = node >= 0 ? node_snapshots(shared_)[node] : NodeSnapshot();
        target.many_servers || target.fault == NodeFault::same_server) {
        return fmt::format("the host name of node {} leads to {}", target.id,
                           target.many_servers ? "several servers" : "the primary");
    }
    return {};
}

// Returns why a running recovery is canceled for this new operation, or "" if it is not.
std::string CurrentOperation::why_recovery_yields(OperationKind kind, int node, const OperationOptions &options) const {
    if (options.hands_over) {
        return "for a hand-over";
    }
    if (is_promotion(kind) && options.force && node != operation_.node) {
        return fmt::format("for a forced {}", name_of(kind));
    }
    // Only auto_recovery sets given_up_us. An attempt that is copying has passed its checks, and may have run for
    // hours.
    const bool is_attempt = record_.given_up_us != 0 && (operation_.percent == 0 || exchange_.canceled);
    return is_attempt && kind == OperationKind::recovery ? "for a requested recovery" : "";
}

Operations::StartResult CurrentOperation::begin(OperationKind kind, int node, int old_primary,
                                                const OperationOptions &options) {
    if (stopped_) {
        return {.code = AnswerCode::unavailable, .message = "pgbalancer is shutting down"};
    }
    if (std::string why = why_refused(kind, node, options); !why.empty()) {
        return refused_start(std::move(why));
    }
    if (options.asks_first && !options.loss.empty()) {
        return {.code = AnswerCode::loses_commits, .message = options.loss};
    }
    if (const std::string why = runs_recovery() ? why_recovery_yields(kind, node, options) : ""; !why.empty()) {
        stop_running(why, false);
        if (running()) {
            return {.code = AnswerCode::incomplete, .message = "a recovery was canceled, but has not ended yet"};
        }
    }
    if (running()) {
        return refused_start(fmt::format("a {} is in progress (operation {}): wait for it, or cancel it",
                                         name_of(operation_.kind), operation_.id));
    }
    Operation operation;
    operation.id = std::max(operation_.id, shared_.last_operation()) + 1;
    operation.kind = kind;
    operation.node = node;
    operation.old_primary = old_primary;
    operation.started_us = wall_now_us();
    operation.phase.set("beginning");
    operation_ = operation;
    began_without_primary_ = shared_.primary_node() < 0;
    propose(options);
    record_ = {.published = operation_,
               .peer = group_->self(),
               .asked = options.force,
               .given_up_us = options.given_up_us,
               .restart_timeout_ms = record_.restart_timeout_ms,
               .restart_server = record_.restart_server};
    if (NodeObservation seen; restarts_primary()) {
        record_.restart_timeout_ms = options.restart.timeout.count();
        // A lost primary may start by itself before the command stops it, so a new start would prove nothing.
        record_.restart_server = !began_without_primary_ && shared_.read_observation(node, seen) ? seen.server : 0;
    }
    shared_.publish_operation(operation_);
    if (kind == OperationKind::failover) {
        take_step(OperationStep::hold);
    }
    return {.code = AnswerCode::begun,
            .id = operation_.id,
            .message = fmt::format("{} has started{}", name_of(kind), options.loss.empty() ? "" : "; " + options.loss)};
}

void CurrentOperation::begin_automatic(OperationKind kind, int node, int old_primary, int left_behind_at) {
    const StartResult begun = begin(kind, node, old_primary, {.left_behind_at = left_behind_at});
    if (begun.code != AnswerCode::begun) {
        log_at(LogLevel::error, "{}: {}", name_of(kind), begun.message);
    }
}

void CurrentOperation::propose(OperationOptions options) {
    run_.propose(std::move(options));
    exchange_ = {};
}

void CurrentOperation::start() {
    const OperationOptions &options = run_.options();
    std::vector<int> cascading;
    for (int node = 0; node < parts_.nodes.size(); node++) {
        if (cascades(parts_.nodes.cluster(), node)) {
            cascading.push_back(node);
        }
    }
    Config config = parts_.config;
    config.standby_cluster = options.other_site.empty() ? config.standby_cluster : options.other_site;
    exchange_.site = site_key(config);
    exchange_.is_in_standby_cluster = is_standby_cluster(parts_.config);
    const Status started = run_.start([&](UniqueFd control, CommandRunner &commands) -> OperationContext {
        return {.config = config,
                .shared = &shared_,
                .control = std::move(control),
                .operation = operation_,
                .force = options.force,
                .terminate = options.terminate,
                .commands = commands,
                .system_identifier = parts_.nodes.lineage().history.system_identifier,
                .restart = options.restart,
                .needs_permission = !group_->is_alone(),
                .resumes = options.resumes,
                .given_up_us = options.given_up_us,
                .left_behind_at = options.left_behind_at,
                .cascading = cascading,
                .hands_over = options.hands_over,
                .is_automatic = operation_.kind == OperationKind::follow && options.other_site.empty(),
                .keeps_data = options.asks_first && !options.force};
    });
    if (!started) {
        return finish(OperationState::failed, started.error().message);
    }
    log_at(LogLevel::notice, "{} begins, operation {}, PID {}", name_of(operation_.kind), operation_.id, run_.pid());
}

// ---- While the process runs ----

void CurrentOperation::on_message(ControlMessage message) {
    if (message.type == ControlType::request && parts_.configure) {
        return on_configure(message);
    }
    const auto report = message.body_as<OperationReportBody>();
    if (message.type != ControlType::operation_report || !report || report->id != operation_.id ||
        report->node >= shared_.node_count()) {
        log_at(LogLevel::error, "the operation's process sent an invalid message, which is ignored");
        return;
    }
    on_report(*report);
}

void CurrentOperation::on_report(const OperationReportBody &report) {
    switch (report.step) {
    case OperationStep::hold: take_step(report.step); [[fallthrough]];
    case OperationStep::progress:
        operation_.percent = std::min<uint8_t>(report.percent, 100);
        if (const std::string_view text = text_of_report(report); !text.empty()) {
            operation_.phase.set(shortened(text, operation_.phase.kMaxBytes));
        }
        shared_.publish_operation(operation_);
        update_record(report.step == OperationStep::hold);
        break;
    case OperationStep::promoting: on_promoting(report); break;
    case OperationStep::following:
        exchange_.request = report;
        answer_later();
        break;
    case OperationStep::promoted:
        on_promoted(report.node);
        take_step(report.step);
        break;
    case OperationStep::release: take_step(report.step); break;
    case OperationStep::succeeded:
    case OperationStep::failed:
        // Publish the outcome only when the process has exited, so that a waiting caller can start the next operation.
        take_step(report.step);
        exchange_.outcome = report;
        break;
    }
}

void CurrentOperation::take_step(OperationStep step) {
    update_record(true);
    if (step == OperationStep::release && is_promotion(operation_.kind)) {
        parts_.nodes.note_promotion({PromotionEvent::given_up});
    }
    apply_step(record_, step);
    if (step == OperationStep::hold) {
        group_->begin_hold();
        if (drains_standby(record_)) {
            parts_.nodes.begin_restart(operation_.node); // reads go to other nodes instead of waiting
        } else if (!holds_.is_timing()) {
            operation_.outage_us = holds_.begin_timing();
        }
    }
    apply_holds();
}

void CurrentOperation::apply_holds() {
    if (!holds_.apply(record())) {
        record_hold_time();
    }
    holds_.watch_outage(former_primary_);
}

void CurrentOperation::record_hold_time() {
    if (const auto held_us = holds_.end_timing()) {
        operation_.hold_us = *held_us;
        shared_.publish_operation(operation_);
    }
}

void CurrentOperation::check() {
    holds_.watch_outage(former_primary_);
    // A promotion must not continue in a standby cluster, and a new standby leader must not become the primary.
    if (run_.stage() == RunStage::running && moves_primary() &&
        exchange_.is_in_standby_cluster != is_standby_cluster(parts_.config)) {
        fail_running("standby_cluster was changed meanwhile");
    }
}

std::string CurrentOperation::why_needed(int node) const {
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

// ---- The end ----

// Ends the channel, so the process stops at the nearest defined state. reap() publishes `why` as the outcome.
void CurrentOperation::fail_running(std::string_view why) {
    exchange_.outcome =
        OperationReportBody{.id = operation_.id, .step = OperationStep::failed, .percent = 0, .node = -1, .text = {}};
    shortened(why, sizeof exchange_.outcome->text - 1)
        .copy(exchange_.outcome->text, sizeof exchange_.outcome->text - 1);
    exchange_.request.reset();
    abandon();
}

void CurrentOperation::finish(OperationState state, std::string_view outcome, bool has_tried) {
    const auto canceled = std::exchange(exchange_.canceled, std::nullopt);
    const bool was_stopped = canceled && state == OperationState::failed;
    std::string message = was_stopped ? fmt::format("canceled {}: {}", canceled->cause, outcome) : std::string(outcome);
    // A recovery's own outcome says which commits it has found.
    if (const std::string &loss = run_.options().loss;
        !loss.empty() && state == OperationState::succeeded && is_promotion(operation_.kind)) {
        message += "; " + loss;
        record_loss(shared_, operation_.node,
                    fmt::format("node {} is the primary; {}", parts_.nodes.id(operation_.node), loss));
    }
    exchange_.request.reset();
    take_step(state == OperationState::succeeded ? OperationStep::succeeded : OperationStep::failed);
    record_hold_time(); // the release may not be agreed yet
    operation_.state = state;
    operation_.ended_us = wall_now_us();
    operation_.message.set(shortened(message, operation_.message.kMaxBytes));
    if (state == OperationState::succeeded) {
        operation_.percent = 100;
    }
    shared_.publish_operation(operation_);
    if (state == OperationState::succeeded && operation_.kind == OperationKind::recovery) {
        parts_.nodes.recovered(operation_.node);
    } else if (operation_.kind == OperationKind::restart) {
        parts_.nodes.end_restart(operation_.node, state == OperationState::succeeded);
    }
    on_end_(outcome, has_tried);
    const int64_t duration_us = operation_.ended_us - operation_.started_us;
    const char *result = state == OperationState::succeeded ? "succeeded" : "failed";
    const LogLevel failure_level = stopped_ || was_stopped ? LogLevel::warning : LogLevel::error;
    log_at(state == OperationState::succeeded ? LogLevel::notice : failure_level,
           "{} {} after {} ms, sessions held for {} ms: {}", name_of(operation_.kind), result, duration_us / 1000,
           operation_.waited_us() / 1000, message);
    Event event = new_event(event_of(operation_.kind));
    event.node = operation_.node;
    event.old_primary = operation_.old_primary;
    event.epoch = operation_.node < 0 ? 0 : node_snapshots(shared_)[operation_.node].epoch;
    event.time_us = operation_.ended_us;
    event.duration_us = duration_us;
    event.text.set(shortened(fmt::format("{}: {}", result, message), event.text.kMaxBytes));
    shared_.append_event(event);
    update_record(true);
    if (was_stopped && is_promotion(operation_.kind) && cancel_step(0, canceled->force) == CancelStep::end_promise) {
        give_up_promise();
    }
    apply_holds();
}

bool CurrentOperation::reap(pid_t pid, int wait_status) {
    if (pid != run_.pid() || pid == 0) {
        return false;
    }
    const RunStage stage = run_.note_exit();
    const auto outcome = std::exchange(exchange_.outcome, std::nullopt);
    if (stage == RunStage::replaced) {
        finish_takeover();
    } else if (stage == RunStage::disowned) {
        return true;
    } else if (outcome) {
        if (restarts_primary()) {
            forget_restart();
        }
        finish(outcome->step == OperationStep::succeeded ? OperationState::succeeded : OperationState::failed,
               text_of_report(*outcome));
    } else {
        finish(OperationState::failed,
               WIFSIGNALED(wait_status)
                   ? fmt::format("the operation's process was terminated by signal {}", WTERMSIG(wait_status))
               : stage == RunStage::closed ? "canceled, because the primary was lost or pgbalancer is shutting down"
                                           : "the operation's process exited without reporting a result");
    }
    return true;
}

void CurrentOperation::forget_restart() {
    record_.restart_timeout_ms = 0;
    record_.restart_server = 0;
}

// ---- Canceling ----

CancelStep CurrentOperation::cancel_step(uint64_t id, bool force) const {
    NodeObservation seen;
    const int node = parts_.nodes.find_id(promotion().node);
    const bool is_standby =
        node >= 0 && shared_.read_observation(node, seen) && seen.outcome == CheckOutcome::answered && seen.in_recovery;
    return decide_cancel(
        record_.published, promotion(),
        {.operation = id, .force = force, .is_running = running() && !run_.is_disowned(), .is_standby = is_standby});
}

Operations::StartResult CurrentOperation::cancel(uint64_t id, bool force) {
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

void CurrentOperation::stop_running(std::string_view cause, bool force) {
    if (!exchange_.canceled) {
        log_at(LogLevel::notice, "{}, operation {}: canceling it {}", name_of(operation_.kind), operation_.id, cause);
    }
    exchange_.canceled = {.cause = std::string(cause), .force = force};
    if (run_.withdraw()) {
        finish(OperationState::failed, "the operation had not started yet", false);
    } else if (run_.link() != nullptr) {
        (void)run_.link()->send(ControlType::stop_operation); // fails only if the process is about to be reaped
    }
}

void CurrentOperation::give_up_promise() {
    log_at(LogLevel::warning, "the unfinished promotion is given up by request");
    parts_.nodes.note_promotion({PromotionEvent::given_up});
    apply_holds();
}

Operations::StartResult CurrentOperation::cancel_outcome(uint64_t id) const {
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
std::string CurrentOperation::cluster_state() const {
    if (const HoldOwner owner = holds_.owner(record()); !owner.text.view().empty()) {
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
