#include "main/operations/standby_repairs.h"

#include "common/clock.h"
#include "common/log.h"
#include "config/other_site.h"
#include "failover/conditions.h"
#include "ipc/operation_hints.h"
#include "main/nodes/node_findings.h"
#include "pgclient/logins.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::nanoseconds kRepointRetry = 30s;

} // namespace

NextCheck StandbyRepairs::check() {
    if (shared_.synchronous().status.read().is_second) {
        return monotonic_now() + 2s; // polled: no message announces that the other pgbalancer is gone
    }
    if (shared_.primary_node() < 0) {
        return is_standby_cluster(config_) ? check_auto_recovery() : std::nullopt;
    }
    const auto source = check_leaders_source();
    const auto returned = !current_.running() ? check_auto_recovery() : std::nullopt;
    const auto straggler = config_.auto_failback && !current_.running() ? check_rejoin() : std::nullopt;
    return earliest(source, earliest(returned, straggler));
}

NextCheck StandbyRepairs::check_rejoin() {
    const int primary = shared_.primary_node();
    const std::vector<NodeSnapshot> nodes = node_snapshots(shared_);
    std::vector<StandbyView> standbys(nodes.size());
    NodeObservation primary_seen;
    const uint32_t timeline = shared_.read_observation(primary, primary_seen) ? primary_seen.timeline : 0;
    const std::vector<SiteServer> site = other_site(config_);
    const bool has_second_primary = std::ranges::count(nodes, NodeFault::second_primary, &NodeSnapshot::fault) != 0;
    for (size_t i = 0; i < nodes.size(); i++) {
        NodeObservation seen;
        const bool ours = nodes[i].status != NodeStatus::down && nodes[i].status != NodeStatus::removed &&
                          nodes[i].fault != NodeFault::other_cluster && nodes[i].fault != NodeFault::past_fork &&
                          config_.backends[i].allow_to_failover && static_cast<int>(i) != primary;
        if (ours && shared_.read_observation(static_cast<int>(i), seen)) {
            Answers answers = last_answers(shared_, static_cast<int>(i));
            // A standby without a source is meant to read an archive, unless it is the primary that was replaced.
            const GivenUpTail *tail = given_up_tail(nodes_.cluster(), static_cast<int>(i));
            const bool should_stream = !has_no_source(answers) || (tail != nullptr && tail->writer == nodes[i].id);
            standbys[i] = {.standby = seen.outcome == CheckOutcome::answered && seen.in_recovery && should_stream,
                           // WAL from an old timeline does not count: it comes from a replaced primary.
                           .receiving = seen.receiving && (seen.timeline == 0 || seen.timeline >= timeline),
                           .timeline = seen.timeline,
                           .is_left_behind = nodes_.left_behind_at(static_cast<int>(i)) >= 0,
                           .is_disconnected = answers["disconnected"] == "true"};
            // A failover that was given up may have pointed the standby at its successor.
            standbys[i].is_disconnected |=
                has_second_primary && !cascades(nodes_.cluster(), static_cast<int>(i)) && seen.timeline <= timeline;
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
        current_.begin_automatic(OperationKind::recovery, decision.node, primary,
                                 has_sender && site.empty() ? nodes_.left_behind_at(decision.node) : -1);
    }
    // Polled: no message announces new answers.
    constexpr auto kAnswersPoll = 2s;
    const auto is_idle = [](const StandbyView &node) { return node.standby && !node.receiving; };
    return std::ranges::any_of(standbys, is_idle) ? earliest(decision.check_at, monotonic_now() + kAnswersPoll)
                                                  : decision.check_at;
}

// Returns the nodes as AutoRecoveryWatch needs them. Empty unless auto_recovery is on and there is a source: the
// primary, or the other site.
std::vector<RecoveryCandidate> StandbyRepairs::recovery_candidates() const {
    const int primary = shared_.primary_node();
    if (!config_.auto_recovery || (primary < 0 && !is_standby_cluster(config_))) {
        return {};
    }
    const std::vector<BackendConfig> &backends = config_.backends;
    std::vector<RecoveryCandidate> nodes;
    for (const NodeSnapshot &published : node_snapshots(shared_)) {
        const size_t index = nodes.size();
        RecoveryCandidate &node = nodes.emplace_back(RecoveryCandidate{.status = published.status});
        NodeObservation seen;
        if (shared_.read_observation(static_cast<int>(index), seen) && seen.outcome == CheckOutcome::answered) {
            const bool is_past_fork = published.fault == NodeFault::past_fork;
            node.role = seen.in_recovery ? NodeRole::standby : NodeRole::primary;
            node.may_be_changed = backends[index].allow_to_failover &&
                                  (primary < 0 ? is_past_fork : backends[primary].allow_to_failover) &&
                                  published.fault != NodeFault::same_server;
            node.obstacle = why_not_overwritten(nodes_.cluster(), static_cast<int>(index));
            node.has_diverged = published.fault == NodeFault::diverged || is_past_fork;
            const GivenUpTail *tail = given_up_tail(nodes_.cluster(), static_cast<int>(index));
            const bool spares_all = tail == nullptr || (config_.auto_recovery_lossless && !tail->is_unacknowledged);
            node.given_up_us = spares_all ? kNothingGivenUp : tail->time_us;
            if (is_past_fork) {
                node.given_up_us = config_.auto_recovery_lossless ? kNothingGivenUp : published.last_status_change_us;
            }
        }
    }
    return nodes;
}

NextCheck StandbyRepairs::check_auto_recovery() {
    const std::vector<RecoveryCandidate> nodes = recovery_candidates();
    const AutoRecoveryDecision decision = auto_recovery_.check(nodes, monotonic_now());
    for (const int node : decision.spared) {
        log_at(LogLevel::warning, "auto_recovery does not recover node {}: {}", nodes_.id(node), nodes[node].obstacle);
    }
    if (decision.node < 0) {
        return decision.check_at;
    }
    log_at(LogLevel::notice, "auto_recovery is recovering node {} as a standby, attempt {}: {}",
           nodes_.id(decision.node), decision.attempt, reason_to_recover(nodes[decision.node]));
    const Operations::StartResult begun = recover_(decision.node, nodes[decision.node].given_up_us);
    if (begun.code == AnswerCode::begun) {
        return std::nullopt; // check() runs again when the recovery ends
    }
    log_at(LogLevel::error, "auto_recovery: {}", begun.message);
    return monotonic_now(); // check again at once, which starts the pause before the next attempt
}

void StandbyRepairs::log_withheld_recovery() {
    const std::vector<RecoveryCandidate> nodes = recovery_candidates();
    const auto due = std::ranges::find_if(
        nodes, [](const auto &node) { return !reason_to_recover(node).empty() && node.obstacle.empty(); });
    if (!std::exchange(recovery_withheld_, due != nodes.end()) && recovery_withheld_) {
        log_at(LogLevel::warning, "auto_recovery does not recover node {}, because maintenance mode is on",
               nodes_.id(static_cast<int>(due - nodes.begin())));
    }
}

// Points the standby leader at the other site again when standby_cluster or its slot has changed.
NextCheck StandbyRepairs::check_leaders_source() {
    const uint64_t site = site_key(config_);
    if (site == 0 || site == nodes_.lineage().history.followed_site ||
        !needs_login(LoginPurpose::operations, config_, config_.backends[shared_.primary_node()])) {
        return std::nullopt;
    }
    if (std::exchange(repointed_site_, site) != site || monotonic_now() >= repoints_at_) {
        repoints_at_ = monotonic_now() + kRepointRetry;
        current_.begin_automatic(OperationKind::follow, -1, shared_.primary_node());
    }
    return std::max(repoints_at_, monotonic_now() + 1s);
}

void StandbyRepairs::note_end(std::string_view outcome) {
    const Operation &ended = current_.operation();
    const int64_t given_up_us = current_.record().given_up_us;
    if (ended.kind == OperationKind::recovery && ended.state == OperationState::succeeded) {
        rejoin_.forget(ended.node);
    } else if (given_up_us != 0 && has_spared_commits(outcome)) {
        auto_recovery_.refuse(ended.node, given_up_us);
    }
}

} // namespace pgbalancer
