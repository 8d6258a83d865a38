#include "main/operations/automatic_operations.h"

#include "common/clock.h"
#include "common/log.h"
#include "config/other_site.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Such a recovery does not need the standby leader, or stops it on purpose. So no failover cancels it.
bool recovers_from_other_site(const Operation &operation) {
    return operation.kind == OperationKind::recovery &&
           (operation.old_primary < 0 || operation.old_primary == operation.node);
}

} // namespace

NextCheck AutomaticOperations::check() {
    current_.check();
    if (current_.is_stopped()) {
        return std::nullopt;
    }
    if (!config_.backend_discovery.empty()) {
        current_.set_former_primary(shared_.primary_node() >= 0 ? shared_.primary_node() : current_.former_primary());
        return std::nullopt;
    }
    if (!current_.group().leads()) {
        return check_as_follower();
    }
    if (nodes_.lineage().is_lost) {
        return std::nullopt;
    }
    if (leads_since_ == 0ns) {
        leads_since_ = monotonic_now();
    }
    if (current_.follow_promise()) {
        return current_.running() || !names_node(nodes_.promotion().node) ? std::nullopt
                                                                          : std::optional(current_.resumes_at());
    }
    if (current_.lacks_primary()) {
        return std::nullopt; // the primary may be running, and the node that this pgbalancer last used is outdated
    }
    const bool maintenance = shared_.in_maintenance();
    if (std::exchange(in_maintenance_, maintenance) && !maintenance) {
        watch_ = {}; // maintenance has ended, and the primary may just have been started: restart the failover timer
    }
    auto due = failover_due();
    if (due && !current_.group().is_alone()) {
        // A new leader may have been cut off until now, so give the primary time to answer before a failover.
        due = std::max(*due, leads_since_ + config_.failover_confirm_time);
    }
    if (current_.running() && (current_.restarts_primary() || recovers_from_other_site(current_.operation()))) {
        return std::nullopt; // check() runs again when the operation ends
    }
    const bool now = due && monotonic_now() >= *due;
    if (const NextCheck ends = await_interrupted_restart(now)) {
        return now ? ends : earliest(ends, due);
    }
    if (maintenance) {
        if (!std::exchange(failover_withheld_, now) && now) {
            log_at(LogLevel::error, "no failover: the primary is lost, but maintenance mode is on");
        }
        repairs_.log_withheld_recovery();
        return now ? std::nullopt : due;
    }
    if (now && !(current_.running() && current_.moves_primary()) && !current_.group().majority_has_lost_primary()) {
        if (!std::exchange(failover_withheld_, true)) {
            log_at(LogLevel::warning, "the failover waits until a majority of the pgbalancers has lost the primary");
        }
        return std::nullopt; // the leader calls check() regularly
    }
    failover_withheld_ = false;
    repairs_.note_unhindered();
    if (current_.running()) {
        // check() runs again when the operation ends. A due failover cancels a recovery, which may take hours and has
        // lost its source, and the restart of a standby, which may be needed now. It waits for a restart that was
        // requested after the loss, because that may make the failover possible.
        if (current_.moves_primary() ||
            (current_.operation().kind == OperationKind::restart && current_.began_without_primary())) {
            return std::nullopt;
        }
        if (now) {
            current_.abandon();
        }
    } else if (now) {
        current_.begin_automatic(OperationKind::failover, -1, current_.former_primary());
    } else if (!due) {
        return repairs_.check();
    }
    return now ? std::nullopt : due;
}

NextCheck AutomaticOperations::failover_due() {
    int former = current_.former_primary();
    if (shared_.primary_node() >= 0) {
        former = shared_.primary_node();
    } else if (nodes_.lineage().history.is_standby_site) {
        former = is_standby_cluster(config_) ? nodes_.cluster().last_leader() : -1;
    } else if (former >= 0) {
        former = nodes_.cluster().present_index(former);
    }
    current_.set_former_primary(former);
    if (std::exchange(watched_, former) != former) {
        watch_ = {}; // a newly promoted primary may be lost before it was ever seen up, so start afresh
        failover_withheld_ = false;
    }
    const bool switchover_interrupted =
        current_.operation().kind == OperationKind::switchover && current_.operation().state == OperationState::failed;
    const Lineage &lineage = nodes_.lineage();
    const bool follows = is_standby_cluster(config_);
    const bool was_ever_known = has_known_primary(lineage.history, lineage.last_primary);
    const PrimaryView view = view_primary(node_snapshots(shared_), config_.backends,
                                          {.primary = shared_.primary_node(),
                                           .former = former,
                                           .switchover_interrupted = switchover_interrupted,
                                           .was_ever_known = was_ever_known,
                                           .is_standby_cluster = follows});
    log_unknown_primary(!was_ever_known && !follows && view.standby);
    const bool alone = view.condition == PrimaryCondition::down && !view.standby &&
                       (!follows || nodes_.cluster().first_check_over) &&
                       !(current_.running() && (current_.restarts_primary() || follows));
    if (!std::exchange(no_candidate_, alone) && alone && current_.group().leads() && !shared_.in_maintenance()) {
        log_at(LogLevel::error, "no failover: {}",
               follows ? "no node can be the standby leader" : "the primary is lost, and no standby can be promoted");
    }
    const auto confirm_time = former < 0 ? (follows ? 0ms : config_.failover_confirm_time)
                                         : confirm_time_of(config_, nodes_.cluster().at(former).seen);
    const bool waits = view.condition == PrimaryCondition::down && view.standby && !current_.running() &&
                       !shared_.in_maintenance() && confirm_time > config_.failover_confirm_time;
    if (waits && !awaits_return_) {
        log_at(LogLevel::notice,
               "the {} was shut down cleanly, and has {} s to return before a failover (shutdown_grace)",
               follows ? "standby leader" : "primary", std::chrono::ceil<std::chrono::seconds>(confirm_time).count());
    }
    awaits_return_ = waits || (awaits_return_ && view.condition != PrimaryCondition::present);
    const NextCheck due =
        watch_.check(view, monotonic_now(), {.confirm_time = confirm_time, .startup_grace = config_.startup_grace});
    // A change of the standby leader can end before the pgbalancers have agreed on its result.
    return follows && nodes_.promotion().stage == PromotionStage::promoted ? std::nullopt : due;
}

// Logs once that the guard withholds a failover. It is silent while the pgbalancers are about to have a primary.
void AutomaticOperations::log_unknown_primary(bool is_unknown) {
    const bool withholds = is_unknown && nodes_.cluster().first_check_over && (shared_.hold() & kHoldFailover) == 0 &&
                           !current_.running() && !nodes_.promotion().is_promised() &&
                           std::ranges::count(node_snapshots(shared_), NodeRole::primary, &NodeSnapshot::role) == 0;
    if (!std::exchange(lacks_first_primary_, withholds) && withholds) {
        log_at(LogLevel::warning, "no failover: {}", explain_unknown_primary(nodes_.lineage().history));
    }
}

// The command of an interrupted restart may still start the primary, which after a failover would be a second one.
// Returns until when no automatic operation may begin, or nullopt once the timeout has passed or a primary has started.
NextCheck AutomaticOperations::await_interrupted_restart(bool is_failover_due) {
    if (current_.record().restart_timeout_ms == 0) {
        return std::nullopt;
    }
    // The whole timeout counts from now, because it is unknown when the command began.
    const std::chrono::milliseconds timeout(current_.record().restart_timeout_ms);
    const auto ends = restart_ends_at_.value_or(monotonic_now() + timeout);
    NodeObservation seen;
    const bool has_started = current_.record().restart_server != 0 && shared_.primary_node() >= 0 &&
                             shared_.read_observation(shared_.primary_node(), seen) && seen.server != 0 &&
                             seen.server != current_.record().restart_server;
    if (has_started || monotonic_now() >= ends) {
        current_.forget_restart();
        restart_ends_at_.reset();
        failover_withheld_ = false;
        return std::nullopt;
    }
    if (!std::exchange(failover_withheld_, is_failover_due) && is_failover_due) {
        log_at(LogLevel::warning, "no failover for up to {} s: an interrupted restart may still start the primary",
               std::chrono::ceil<std::chrono::seconds>(ends - monotonic_now()).count());
    }
    restart_ends_at_ = ends;
    return ends;
}

// A follower also tracks the primary, so that it knows how long the primary has been lost if it becomes the leader.
NextCheck AutomaticOperations::check_as_follower() {
    leads_since_ = 0ns;
    repairs_.forget_standbys();
    restart_ends_at_.reset();
    (void)failover_due();
    return std::nullopt;
}

void AutomaticOperations::note_end(std::string_view outcome, bool has_tried) {
    const Operation &ended = current_.operation();
    if (ended.kind == OperationKind::failover && ended.state == OperationState::failed && has_tried) {
        watch_.failed(monotonic_now());
    }
    if (current_.restarts_primary()) {
        restart_ends_at_.reset();
    }
    repairs_.note_end(outcome);
}

} // namespace pgbalancer
