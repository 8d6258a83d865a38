#include "main/operations/cluster_operations.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "config/discovery.h"
#include "config/other_site.h"
#include "failover/commands.h"
#include "failover/commit_holders.h"
#include "failover/operation.h"
#include "failover/successor.h"
#include "ipc/operation_hints.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/lost_commits.h"
#include "main/operations/operation_policy.h"
#include "main/process/child_process.h"
#include "main/process/daemon.h"
#include "main/process/subprocess.h"
#include "pgclient/logins.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>
#include <sys/wait.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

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

// Runs the operation in its own process, and holds the lock on work_dir meanwhile.
int run_locked(OperationContext context) {
    const auto lock = lock_directory(context.config.work_dir);
    // An operation of an earlier release, which may outlast an upgrade, locks this file instead.
    const auto earlier = find_owner(context.config.work_dir + "/pgbalancer.operation");
    if (!lock || (earlier && *earlier)) {
        context.obstacle = fmt::format("an earlier operation is still running: {}",
                                       lock ? fmt::format("process {}", **earlier) : lock.error().message);
    }
    return run_operation(std::move(context));
}

std::string_view text_of_report(const OperationReportBody &report) {
    return {report.text, strnlen(report.text, sizeof report.text)};
}

Operations::StartResult refuse(std::string why) { return {.code = AnswerCode::conflict, .message = std::move(why)}; }

std::string command_hint(const std::string &command, std::string_view action) {
    return fmt::format(
        ". Run \"pgbalancer init\", or set {}_command = '{}' and each backend_data_directoryN, and reload", command,
        server_command(server_program_path(), action));
}

} // namespace

ClusterOperations::ClusterOperations(Parts parts) : parts_(std::move(parts)), shared_(parts_.shared) {
    operation_.id = shared_.last_operation();
    operation_.state = OperationState::succeeded;
}

std::vector<NodeSnapshot> ClusterOperations::snapshots() const {
    std::vector<NodeSnapshot> nodes(static_cast<size_t>(shared_.node_count()));
    for (size_t i = 0; i < nodes.size(); i++) {
        (void)shared_.read_node(static_cast<int>(i), nodes[i]); // cannot fail: this process is the only writer
    }
    return nodes;
}

bool ClusterOperations::is_taken_out(int node) const { return pgbalancer::is_taken_out(snapshots()[node].status); }

std::string ClusterOperations::forecast() const { return report_forecast(shared_, parts_.config); }

std::string ClusterOperations::why_mode_is_refused(const Config &next) const {
    if (parts_.config.synchronous_mode != SynchronousMode::off || next.synchronous_mode == SynchronousMode::off ||
        commit_holders(shared_).needs_proof) {
        return {};
    }
    return why_no_synchronous_mode(last_answers(shared_, next));
}

// ---- Starting an operation ----

NextCheck ClusterOperations::check() {
    watch_outage();
    abandon_if_site_changed();
    if (stopped_) {
        return std::nullopt;
    }
    if (!parts_.config.backend_discovery.empty()) {
        former_primary_ = shared_.primary_node() >= 0 ? shared_.primary_node() : former_primary_;
        return std::nullopt;
    }
    if (!decides()) {
        return check_as_follower();
    }
    if (parts_.nodes.lineage().is_lost) {
        (void)failover_due(); // so that a failover need not wait once the operator has removed the file
        return std::nullopt;
    }
    if (leads_since_ == 0ns) {
        leads_since_ = monotonic_now();
    }
    if (follow_promise()) {
        return running() || !names_node(promotion().node) ? std::nullopt : std::optional(resumes_at_);
    }
    if (names_node(missing_.primary)) {
        return std::nullopt; // the primary may be running, and the node that this pgbalancer last used is outdated
    }
    const bool maintenance = shared_.in_maintenance();
    if (std::exchange(in_maintenance_, maintenance) && !maintenance) {
        watch_ = {}; // maintenance has ended, and the primary may just have been started: restart the failover timer
    }
    auto due = failover_due();
    if (due && !group_->is_alone()) {
        // A new leader may have been cut off until now, so give the primary time to answer before a failover.
        due = std::max(*due, leads_since_ + parts_.config.failover_confirm_time);
    }
    if (running() && (restarts_primary() || recovers_from_other_site())) {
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
        log_withheld_recovery();
        return now ? std::nullopt : due;
    }
    if (now && !(running() && moves_primary()) && !group_->majority_has_lost_primary()) {
        if (!std::exchange(failover_withheld_, true)) {
            log_at(LogLevel::warning, "the failover waits until a majority of the pgbalancers has lost the primary");
        }
        return std::nullopt; // the leader calls check() regularly
    }
    failover_withheld_ = false;
    recovery_withheld_ = false;
    if (running()) {
        // check() runs again when the operation ends. A due failover cancels a recovery, which may take hours and has
        // lost its source, and the restart of a standby, which may be needed now. It waits for a restart that was
        // requested after the loss, because that may make the failover possible.
        if (moves_primary() || (operation_.kind == OperationKind::restart && began_without_primary_)) {
            return std::nullopt;
        }
        if (now) {
            abandon();
        }
    } else if (now) {
        begin_automatic(OperationKind::failover, -1, former_primary_);
    } else if (!due) {
        return check_repairs();
    }
    return now ? std::nullopt : due;
}

// Starts the first automatic operation that is due, other than a failover.
NextCheck ClusterOperations::check_repairs() {
    if (shared_.primary_node() < 0) {
        return is_standby_cluster(parts_.config) ? check_auto_recovery() : std::nullopt;
    }
    const auto source = check_leaders_source();
    const auto returned = !running() ? check_auto_recovery() : std::nullopt;
    const auto straggler = parts_.config.auto_failback && !running() ? check_rejoin() : std::nullopt;
    return earliest(source, earliest(returned, straggler));
}

// The command of an interrupted restart may still start the primary, which after a failover would be a second one.
// Returns until when no automatic operation may begin, or nullopt once the timeout has passed or a primary has started.
NextCheck ClusterOperations::await_interrupted_restart(bool is_failover_due) {
    if (record_.restart_timeout_ms == 0) {
        return std::nullopt;
    }
    // The whole timeout counts from now, because it is unknown when the command began.
    const std::chrono::milliseconds timeout(record_.restart_timeout_ms);
    const auto ends = restart_ends_at_.value_or(monotonic_now() + timeout);
    NodeObservation seen;
    const bool has_started = record_.restart_server != 0 && shared_.primary_node() >= 0 &&
                             shared_.read_observation(shared_.primary_node(), seen) && seen.server != 0 &&
                             seen.server != record_.restart_server;
    if (has_started || monotonic_now() >= ends) {
        forget_restart();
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

void ClusterOperations::forget_restart() {
    record_.restart_timeout_ms = 0;
    record_.restart_server = 0;
    restart_ends_at_.reset();
}

NextCheck ClusterOperations::check_rejoin() {
    const int primary = shared_.primary_node();
    const std::vector<NodeSnapshot> nodes = snapshots();
    std::vector<StandbyView> standbys(nodes.size());
    NodeObservation primary_seen;
    const uint32_t timeline = shared_.read_observation(primary, primary_seen) ? primary_seen.timeline : 0;
    const std::vector<SiteServer> site = other_site(parts_.config);
    const bool has_second_primary = std::ranges::count(nodes, NodeFault::second_primary, &NodeSnapshot::fault) != 0;
    for (size_t i = 0; i < nodes.size(); i++) {
        NodeObservation seen;
        const bool ours = nodes[i].status != NodeStatus::down && nodes[i].status != NodeStatus::removed &&
                          nodes[i].fault != NodeFault::other_cluster && nodes[i].fault != NodeFault::past_fork &&
                          parts_.config.backends[i].allow_to_failover && static_cast<int>(i) != primary;
        if (ours && shared_.read_observation(static_cast<int>(i), seen)) {
            Answers answers = last_answers(shared_, static_cast<int>(i));
            // A standby without a source is meant to read an archive, unless it is the primary that was replaced.
            const GivenUpTail *tail = parts_.nodes.given_up_tail(static_cast<int>(i));
            const bool should_stream = !has_no_source(answers) || (tail != nullptr && tail->writer == nodes[i].id);
            standbys[i] = {.standby = seen.outcome == CheckOutcome::answered && seen.in_recovery && should_stream,
                           // WAL from an old timeline does not count: it comes from a replaced primary.
                           .receiving = seen.receiving && (seen.timeline == 0 || seen.timeline >= timeline),
                           .timeline = seen.timeline,
                           .is_left_behind = parts_.nodes.left_behind_at(static_cast<int>(i)) >= 0,
                           .is_disconnected = answers["disconnected"] == "true"};
            // A failover that was given up may have pointed the standby at its successor.
            standbys[i].is_disconnected |=
                has_second_primary && !parts_.nodes.cascades(static_cast<int>(i)) && seen.timeline <= timeline;
            // In a standby cluster, an idle standby may be a former leader that does not reach the other site.
            standbys[i].is_disconnected |= !site.empty();
            standbys[i].is_left_behind |=
                std::ranges::count(site, SiteServer{std::string(seen.source.host.view()), seen.source.port}) != 0;
        }
    }
    rejoin_.forget(primary);
    const RejoinDecision decision = rejoin_.check(standbys, nodes[primary].epoch, timeline, monotonic_now());
    if (decision.node >= 0) {
        const bool has_sender = standbys[decision.node].receiving;
        begin_automatic(OperationKind::recovery, decision.node, primary,
                        has_sender && site.empty() ? parts_.nodes.left_behind_at(decision.node) : -1);
    }
    // Polled: no message announces new answers.
    constexpr auto kAnswersPoll = 2s;
    const auto is_idle = [](const StandbyView &node) { return node.standby && !node.receiving; };
    return std::ranges::any_of(standbys, is_idle) ? earliest(decision.check_at, monotonic_now() + kAnswersPoll)
                                                  : decision.check_at;
}

// Returns the nodes as AutoRecoveryWatch needs them. Empty unless auto_recovery is on and there is a source: the
// primary, or the other site.
std::vector<RecoveryCandidate> ClusterOperations::recovery_candidates() const {
    const int primary = shared_.primary_node();
    if (!parts_.config.auto_recovery || (primary < 0 && !is_standby_cluster(parts_.config))) {
        return {};
    }
    const std::vector<BackendConfig> &backends = parts_.config.backends;
    std::vector<RecoveryCandidate> nodes;
    for (const NodeSnapshot &published : snapshots()) {
        const size_t index = nodes.size();
        RecoveryCandidate &node = nodes.emplace_back(RecoveryCandidate{.status = published.status});
        NodeObservation seen;
        if (shared_.read_observation(static_cast<int>(index), seen) && seen.outcome == CheckOutcome::answered) {
            const bool is_past_fork = published.fault == NodeFault::past_fork;
            node.role = seen.in_recovery ? NodeRole::standby : NodeRole::primary;
            node.may_be_changed = backends[index].allow_to_failover &&
                                  (primary < 0 ? is_past_fork : backends[primary].allow_to_failover) &&
                                  published.fault != NodeFault::same_server;
            node.obstacle = parts_.nodes.why_not_overwritten(static_cast<int>(index));
            node.has_diverged = published.fault == NodeFault::diverged || is_past_fork;
            const GivenUpTail *tail = parts_.nodes.given_up_tail(static_cast<int>(index));
            const bool spares_all =
                tail == nullptr || (parts_.config.auto_recovery_lossless && !tail->is_unacknowledged);
            node.given_up_us = spares_all ? kNothingGivenUp : tail->time_us;
            if (is_past_fork) {
                node.given_up_us =
                    parts_.config.auto_recovery_lossless ? kNothingGivenUp : published.last_status_change_us;
            }
        }
    }
    return nodes;
}

NextCheck ClusterOperations::check_auto_recovery() {
    const std::vector<RecoveryCandidate> nodes = recovery_candidates();
    const AutoRecoveryDecision decision = auto_recovery_.check(nodes, monotonic_now());
    for (const int node : decision.spared) {
        log_at(LogLevel::warning, "auto_recovery does not recover node {}: {}", parts_.nodes.id(node),
               nodes[node].obstacle);
    }
    if (decision.node < 0) {
        return decision.check_at;
    }
    log_at(LogLevel::notice, "auto_recovery is recovering node {} as a standby, attempt {}: {}",
           parts_.nodes.id(decision.node), decision.attempt, reason_to_recover(nodes[decision.node]));
    const StartResult begun = begin_recovery(decision.node, {}, nodes[decision.node].given_up_us);
    if (begun.code == AnswerCode::begun) {
        return std::nullopt; // check() runs again when the recovery ends
    }
    log_at(LogLevel::error, "auto_recovery: {}", begun.message);
    return monotonic_now(); // check again at once, which starts the pause before the next attempt
}

void ClusterOperations::log_withheld_recovery() {
    const std::vector<RecoveryCandidate> nodes = recovery_candidates();
    const auto due = std::ranges::find_if(
        nodes, [](const auto &node) { return !reason_to_recover(node).empty() && node.obstacle.empty(); });
    if (!std::exchange(recovery_withheld_, due != nodes.end()) && recovery_withheld_) {
        log_at(LogLevel::warning, "auto_recovery does not recover node {}, because maintenance mode is on",
               parts_.nodes.id(static_cast<int>(due - nodes.begin())));
    }
}

void ClusterOperations::begin_automatic(OperationKind kind, int node, int old_primary, int left_behind_at) {
    const StartResult begun = begin(kind, node, old_primary, {.left_behind_at = left_behind_at});
    if (begun.code != AnswerCode::begun) {
        log_at(LogLevel::error, "{}: {}", name_of(kind), begun.message);
    }
}

NextCheck ClusterOperations::failover_due() {
    if (shared_.primary_node() >= 0) {
        former_primary_ = shared_.primary_node();
    } else if (parts_.nodes.lineage().history.is_standby_site) {
        former_primary_ = is_standby_cluster(parts_.config) ? parts_.nodes.last_leader() : -1;
    } else if (former_primary_ >= 0) {
        former_primary_ = parts_.nodes.present_index(former_primary_);
    }
    if (std::exchange(watched_, former_primary_) != former_primary_) {
        watch_ = {}; // a newly promoted primary may be lost before it was ever seen up, so start afresh
        failover_withheld_ = false;
    }
    const bool switchover_interrupted =
        operation_.kind == OperationKind::switchover && operation_.state == OperationState::failed;
    const Lineage &lineage = parts_.nodes.lineage();
    const bool follows = is_standby_cluster(parts_.config);
    const bool was_ever_known = has_known_primary(lineage.history, lineage.last_primary);
    const PrimaryView view = view_primary(snapshots(), parts_.config.backends,
                                          {.primary = shared_.primary_node(),
                                           .former = former_primary_,
                                           .switchover_interrupted = switchover_interrupted,
                                           .was_ever_known = was_ever_known,
                                           .is_standby_cluster = follows});
    log_unknown_primary(!was_ever_known && !follows && view.standby);
    const bool alone = view.condition == PrimaryCondition::down && !view.standby &&
                       (!follows || parts_.nodes.first_check_over()) && !(running() && (restarts_primary() || follows));
    if (!std::exchange(no_candidate_, alone) && alone && decides() && !shared_.in_maintenance()) {
        log_at(LogLevel::error, "no failover: {}",
               follows ? "no node can be the standby leader" : "the primary is lost, and no standby can be promoted");
    }
    const auto confirm_time = former_primary_ < 0
                                  ? (follows ? 0ms : parts_.config.failover_confirm_time)
                                  : confirm_time_of(parts_.config, parts_.nodes.last_check(former_primary_));
    const bool waits = view.condition == PrimaryCondition::down && view.standby && !running() &&
                       !shared_.in_maintenance() && confirm_time > parts_.config.failover_confirm_time;
    if (waits && !awaits_return_) {
        log_at(LogLevel::notice,
               "the {} was shut down cleanly, and has {} s to return before a failover (shutdown_grace)",
               follows ? "standby leader" : "primary", std::chrono::ceil<std::chrono::seconds>(confirm_time).count());
    }
    awaits_return_ = waits || (awaits_return_ && view.condition != PrimaryCondition::present);
    const NextCheck due = watch_.check(view, monotonic_now(),
                                       {.confirm_time = confirm_time, .startup_grace = parts_.config.startup_grace});
    // A change of the standby leader can end before the pgbalancers have agreed on its result.
    return follows && promotion().stage == PromotionStage::promoted ? std::nullopt : due;
}

// Logs once that the guard withholds a failover. It is silent while the pgbalancers are about to have a primary.
void ClusterOperations::log_unknown_primary(bool is_unknown) {
    const bool withholds = is_unknown && parts_.nodes.first_check_over() && (shared_.hold() & kHoldFailover) == 0 &&
                           !running() && !promotion().is_promised() &&
                           std::ranges::count(snapshots(), NodeRole::primary, &NodeSnapshot::role) == 0;
    if (!std::exchange(lacks_first_primary_, withholds) && withholds) {
        log_at(LogLevel::warning, "no failover: {}", explain_unknown_primary(parts_.nodes.lineage().history));
    }
}

std::string ClusterOperations::missing_settings(OperationKind kind, bool force) const {
    const Config &config = parts_.config;
    if (!config.backend_discovery.empty() && kind != OperationKind::restart) {
        return managed_elsewhere(config);
    }
    const bool has_primary_to_stop =
        !is_standby_cluster(config) && (kind != OperationKind::follow || parts_.nodes.primary() >= 0);
    switch (kind) {
    case OperationKind::failover:
    case OperationKind::takeover: return {};
    case OperationKind::follow:
    case OperationKind::switchover:
        return config.demote_command.empty() && !config.switchover_via_sql && !force && has_primary_to_stop
                   ? fmt::format("pgbalancer cannot stop the primary: set demote_command or switchover_via_sql{}",
                                 command_hint("demote", "%a"))
                   : "";
    case OperationKind::recovery:
        return config.recovery_command.empty()
                   ? fmt::format("recovery_command is not set{}", command_hint("recovery", "recover"))
                   : "";
    case OperationKind::restart:
        return config.restart_command.empty()
                   ? fmt::format("restart_command is not set{}", command_hint("restart", "restart"))
                   : "";
    }
    return {};
}

Operations::StartResult ClusterOperations::promote(int node, Consent consent) {
    const bool force = consent.force;
    const int primary = shared_.primary_node();
    if (std::string missing = missing_settings(OperationKind::failover, force); !missing.empty()) {
        return refuse(std::move(missing));
    }
    if (node >= 0) {
        if (node == primary) {
            return refuse(
                fmt::format("the node is already the {}", shared_.has_standby_leader() ? "standby leader" : "primary"));
        }
        const NodeSnapshot wanted = snapshots()[node];
        const NodeFacts facts = node_facts(node, wanted, parts_.config.backends[node]);
        const std::string bar =
            why_not_promotable(facts, {.is_switchover = primary >= 0, .wanted = node, .force = force});
        if (!bar.empty()) {
            const std::string cause(wanted.is_used() ? std::string_view() : wanted.last_error.view());
            return refuse(fmt::format("the node cannot be promoted: {}{}", bar, cause.empty() ? "" : ": " + cause));
        }
    }
    if (primary < 0) {
        if (former_primary_ >= 0 && is_taken_out(former_primary_) && !force) {
            return refuse(
                "the primary was detached, but may still be running: attach it first, then request the switchover");
        }
        if (!force && !parts_.nodes.first_check_over()) {
            return refuse("pgbalancer has just started, and is still looking for the primary: try again in a moment");
        }
        return begin(OperationKind::failover, node, former_primary_,
                     {.force = force,
                      .loss = is_standby_cluster(parts_.config)
                                  ? ""
                                  : loss_by_promotion(shared_, parts_.nodes, parts_.config, node, force),
                      .asks_first = consent.asks_first});
    }
    if (std::string missing = missing_settings(OperationKind::switchover, force); !missing.empty()) {
        return refuse(std::move(missing));
    }
    if (std::string loss = consent.asks_first ? slots_lost_by_switchover(shared_, parts_.config, node) : "";
        !loss.empty()) {
        return {.code = AnswerCode::loses_commits, .message = std::move(loss)};
    }
    return begin(OperationKind::switchover, node, primary, {.force = force, .terminate = consent.terminate});
}

Operations::StartResult ClusterOperations::hand_over(int node) {
    if (node != shared_.primary_node()) {
        return refuse("the node is not the primary");
    }
    const BackendConfig &primary = parts_.config.backends[node];
    if (!promotes_standbys(parts_.config) || !primary.allow_to_failover || primary.always_primary) {
        return refuse("pgbalancer does not manage the failover of this node");
    }
    if (shared_.in_maintenance()) {
        return refuse("maintenance mode is on");
    }
    if (std::string loss = slots_lost_by_switchover(shared_, parts_.config, -1); !loss.empty()) {
        return refuse(std::move(loss));
    }
    return begin(OperationKind::switchover, -1, node, {.terminate = true, .hands_over = true});
}

Operations::StartResult ClusterOperations::begin_recovery(int node, Consent consent, int64_t given_up_us) {
    const bool force = consent.force;
    const int primary = shared_.primary_node();
    if (std::string missing = missing_settings(OperationKind::recovery, force); !missing.empty()) {
        return refuse(std::move(missing));
    }
    // In a standby cluster, the other site is then the source.
    if ((primary < 0 || node == primary) && !is_standby_cluster(parts_.config)) {
        return refuse(primary < 0 ? "there is no primary to recover from"
                                  : "cannot recover the node: it is the primary");
    }
    NodeObservation seen;
    const bool in_use = snapshots()[node].status == NodeStatus::up;
    if (in_use && !force && shared_.read_observation(node, seen) && seen.receiving) {
        return refuse("the node is in use and is receiving WAL: detach it first, or use --force");
    }
    return begin(OperationKind::recovery, node, primary,
                 {.force = true,
                  .given_up_us = given_up_us,
                  .loss = loss_by_recovery(shared_, parts_.nodes, node),
                  .asks_first = consent.asks_first});
}

Operations::StartResult ClusterOperations::restart(const Restart &asked) {
    if (std::string missing = missing_settings(OperationKind::restart, asked.force); !missing.empty()) {
        return refuse(std::move(missing));
    }
    int primary = shared_.primary_node();
    if (primary < 0) {
        // A lost primary is restarted as the primary, with a hold. So is a first primary that is not agreed yet.
        const int expected = former_primary_ >= 0 ? former_primary_ : parts_.nodes.nominee();
        primary = expected >= 0 && !is_taken_out(expected) ? expected : -1;
    }
    const auto timeout = asked.timeout > 0s ? asked.timeout : parts_.config.startup_grace;
    return begin(OperationKind::restart, asked.node, primary,
                 {.force = asked.force,
                  .terminate = asked.terminate,
                  .restart = {.conditions = asked.conditions, .timeout = timeout}});
}

// Returns why a running recovery is canceled for this new operation, or "" if it is not.
std::string ClusterOperations::why_recovery_yields(OperationKind kind, int node, const Options &options) const {
    if (options.hands_over) {
        return "for a hand-over";
    }
    if (is_promotion(kind) && options.force && node != operation_.node) {
        return fmt::format("for a forced {}", name_of(kind));
    }
    // Only auto_recovery sets given_up_us. An attempt that is copying has passed its checks, and may have run for
    // hours.
    const bool is_attempt = record_.given_up_us != 0 && (operation_.percent == 0 || canceled_);
    return is_attempt && kind == OperationKind::recovery ? "for a requested recovery" : "";
}

Operations::StartResult ClusterOperations::begin(OperationKind kind, int node, int old_primary,
                                                 const Options &options) {
    if (stopped_) {
        return {.code = AnswerCode::unavailable, .message = "pgbalancer is shutting down"};
    }
    if (parts_.nodes.lineage().is_lost) {
        return refuse(shared_.state_file_problem() + "; \"pgbalancer check\" says what to do");
    }
    // Only an agreed promise names its operation. Otherwise the running operation is the better answer.
    if (std::string why = why_promise_forbids(promotion(), kind, parts_.nodes.id(node));
        !why.empty() && (promotion().operation != 0 || !moves_primary())) {
        return refuse(std::move(why));
    }
    if (names_node(missing_.primary) && !(is_promotion(kind) && options.force)) {
        return refuse(std::string(hold_owner().text.view()));
    }
    if (const NodeSnapshot target = node >= 0 ? snapshots()[node] : NodeSnapshot();
        target.many_servers || target.fault == NodeFault::same_server) {
        return refuse(fmt::format("the host name of node {} leads to {}", target.id,
                                  target.many_servers ? "several servers" : "the primary"));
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
        return refuse(fmt::format("a {} is in progress (operation {}): wait for it, or cancel it",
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
    pending_start_ = options;
    loss_ = options.loss;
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
        restart_ends_at_.reset();
    }
    shared_.publish_operation(operation_);
    if (kind == OperationKind::failover) {
        take_step(OperationStep::hold);
    }
    return {.code = AnswerCode::begun,
            .id = operation_.id,
            .message = fmt::format("{} has started{}", name_of(kind), loss_.empty() ? "" : "; " + loss_)};
}

Status ClusterOperations::start(const Options &options) {
    const Result<pid_t> forked = fork_operation(operation_, options);
    if (!forked) {
        return forked.error();
    }
    pid_ = *forked;
    log_at(LogLevel::notice, "{} begins, operation {}, PID {}", name_of(operation_.kind), operation_.id, pid_);
    return Ok{};
}

Result<pid_t> ClusterOperations::fork_operation(const Operation &operation, const Options &options) {
    auto ends = ControlChannel::make_pair();
    if (!ends) {
        return ends.error();
    }
    CommandRunner commands;
    std::vector<int> cascading;
    for (int node = 0; node < parts_.nodes.size(); node++) {
        if (parts_.nodes.cascades(node)) {
            cascading.push_back(node);
        }
    }
    Config config = parts_.config;
    other_site_ = options.other_site;
    config.standby_cluster = other_site_.empty() ? config.standby_cluster : other_site_;
    operation_site_ = site_key(config);
    site_change_.reset();
    parameter_change_.reset();
    runs_in_standby_cluster_ = is_standby_cluster(parts_.config);
    const auto context = [&]() -> OperationContext {
        return {.config = config,
                .shared = &shared_,
                .control = std::move(ends->child_end),
                .operation = operation,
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
                .is_automatic = operation.kind == OperationKind::follow && other_site_.empty()};
    };
    ChildSpec spec;
    spec.role = "operation";
    spec.watch = parts_.watch;
    spec.keep.push_back(ends->child_end.get());
    spec.body = [&] {
        commands = [socket = command_service_socket()](const CommandSpec &command) {
            return run_shell_command(command, socket);
        };
        return run_locked(context());
    };
    Result<pid_t> pid = parts_.launch ? parts_.launch(context()) : fork_child(parts_.title, spec);
    if (pid) {
        link_ = std::make_unique<ChildLink>(parts_.loop, std::move(ends->supervisor_end),
                                            static_cast<ChildLink::Owner &>(*this));
    }
    return pid;
}

// ---- While an operation runs ----

void ClusterOperations::on_message(ControlMessage message) {
    if (message.type == ControlType::request && parts_.configure) { // a restart takes PostgreSQL's parameters back
        const Result<std::string> changes = read_sealed_text(message.fd);
        const Status done = changes ? parts_.configure(*changes) : changes.error();
        if (done) {
            parameter_change_ = group_->note_change();
            answer_later();
        } else {
            answer_configuration(done);
        }
        return;
    }
    const auto report = message.body_as<OperationReportBody>();
    if (message.type != ControlType::operation_report || !report || report->id != operation_.id ||
        report->node >= shared_.node_count()) {
        log_at(LogLevel::error, "the operation's process sent an invalid message, which is ignored");
        return;
    }
    on_report(*report);
}

void ClusterOperations::answer_configuration(const Status &done) {
    AnswerBody answer{};
    answer.code = done ? AnswerCode::done : AnswerCode::invalid;
    (done ? "" : done.error().message).copy(answer.message, sizeof answer.message - 1);
    (void)link_->send_body(ControlType::answer, answer);
}

void ClusterOperations::on_report(const OperationReportBody &report) {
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
        request_ = report;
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
        outcome_ = report;
        break;
    }
}

// ---- The end of an operation ----

// Ends the channel, so the process stops at the nearest defined state. reap() publishes `why` as the outcome.
void ClusterOperations::fail_running(std::string_view why) {
    outcome_ =
        OperationReportBody{.id = operation_.id, .step = OperationStep::failed, .percent = 0, .node = -1, .text = {}};
    shortened(why, sizeof outcome_->text - 1).copy(outcome_->text, sizeof outcome_->text - 1);
    request_.reset();
    abandon();
}

void ClusterOperations::finish(OperationState state, std::string_view outcome, bool has_tried) {
    const auto canceled = std::exchange(canceled_, std::nullopt);
    const bool was_stopped = canceled && state == OperationState::failed;
    std::string message = was_stopped ? fmt::format("canceled {}: {}", canceled->cause, outcome) : std::string(outcome);
    // A recovery's own outcome says which commits it has found.
    if (const std::string loss = std::exchange(loss_, {});
        !loss.empty() && state == OperationState::succeeded && is_promotion(operation_.kind)) {
        message += "; " + loss;
        record_loss(shared_, operation_.node,
                    fmt::format("node {} is the primary; {}", parts_.nodes.id(operation_.node), loss));
    }
    request_.reset();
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
        rejoin_.forget(operation_.node);
    } else if (operation_.kind == OperationKind::restart) {
        parts_.nodes.end_restart(operation_.node, state == OperationState::succeeded);
    } else if (record_.given_up_us != 0 && has_spared_commits(outcome)) {
        auto_recovery_.refuse(operation_.node, record_.given_up_us);
    }
    if (operation_.kind == OperationKind::failover && state == OperationState::failed && has_tried) {
        watch_.failed(monotonic_now());
    }
    const int64_t duration_us = operation_.ended_us - operation_.started_us;
    const char *result = state == OperationState::succeeded ? "succeeded" : "failed";
    const LogLevel failure_level = stopped_ || was_stopped ? LogLevel::warning : LogLevel::error;
    log_at(state == OperationState::succeeded ? LogLevel::notice : failure_level,
           "{} {} after {} ms, sessions held for {} ms: {}", name_of(operation_.kind), result, duration_us / 1000,
           operation_.waited_us() / 1000, message);
    Event event = new_event(event_of(operation_.kind));
    event.node = operation_.node;
    event.old_primary = operation_.old_primary;
    event.epoch = operation_.node < 0 ? 0 : snapshots()[operation_.node].epoch;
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

bool ClusterOperations::reap(pid_t pid, int wait_status) {
    if (pid != pid_ || pid == 0) {
        return false;
    }
    const bool abandoned = !link_;
    if (link_) {
        link_->drain();
        link_.reset();
    }
    pid_ = 0;
    if (std::exchange(abandoned_, false)) {
        outcome_.reset();
        finish_takeover();
        return true;
    }
    if (const auto outcome = std::exchange(outcome_, std::nullopt)) {
        if (restarts_primary()) {
            forget_restart();
        }
        finish(outcome->step == OperationStep::succeeded ? OperationState::succeeded : OperationState::failed,
               text_of_report(*outcome));
    } else {
        finish(OperationState::failed,
               WIFSIGNALED(wait_status)
                   ? fmt::format("the operation's process was terminated by signal {}", WTERMSIG(wait_status))
               : abandoned ? std::string("canceled, because the primary was lost or pgbalancer is shutting down")
                           : std::string("the operation's process exited without reporting a result"));
    }
    return true;
}

} // namespace pgbalancer
