#include "failover/failover_policy.h"

#include "failover/successor.h"

#include <algorithm>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::milliseconds kFirstRetry = 1s;
constexpr std::chrono::milliseconds kLongestRetry = 1min;

PrimaryCondition condition_of(const NodeSnapshot &former, bool switchover_interrupted) {
    switch (former.status) {
    case NodeStatus::down: return PrimaryCondition::down;
    case NodeStatus::connecting:
    case NodeStatus::starting: return PrimaryCondition::not_ready;
    case NodeStatus::up:
        if (former.role != NodeRole::standby) {
            return PrimaryCondition::no_failover;
        }
        return switchover_interrupted ? PrimaryCondition::down : PrimaryCondition::not_ready;
    case NodeStatus::draining:
    case NodeStatus::removed:
    case NodeStatus::detached: return PrimaryCondition::no_failover;
    // A quarantined server runs, but does not count as part of this cluster. So the cluster has no primary.
    case NodeStatus::quarantined: return PrimaryCondition::down;
    }
    return PrimaryCondition::no_failover;
}

// For a cluster in which no primary was seen since the start. Any node not known to be a standby may be the primary.
PrimaryCondition condition_of_unknown(std::span<const NodeSnapshot> nodes) {
    bool down = false;
    for (const NodeSnapshot &node : nodes) {
        if (node.status == NodeStatus::up && node.role != NodeRole::standby) {
            return PrimaryCondition::no_failover;
        }
        if (node.status == NodeStatus::connecting || node.status == NodeStatus::starting) {
            return PrimaryCondition::not_ready;
        }
        down = down || node.status == NodeStatus::down;
    }
    return down ? PrimaryCondition::down : PrimaryCondition::not_ready;
}

// A server that runs as a primary may be this site's primary, or a leader that was promoted by hand. Only an operator
// decides about such a site.
PrimaryCondition condition_of_leader(std::span<const NodeSnapshot> nodes, int former) {
    const auto is_writable = [](const NodeSnapshot &node) { return node.fault == NodeFault::writable; };
    if (former >= 0) {
        const NodeSnapshot &leader = nodes[static_cast<size_t>(former)];
        return is_writable(leader)                    ? PrimaryCondition::no_failover
               : leader.status == NodeStatus::removed ? PrimaryCondition::down
                                                      : condition_of(leader, false);
    }
    return std::ranges::any_of(nodes, is_writable) ? PrimaryCondition::no_failover
           : std::ranges::count(nodes, NodeStatus::connecting, &NodeSnapshot::status) > 0 ? PrimaryCondition::not_ready
                                                                                          : PrimaryCondition::down;
}

} // namespace

std::chrono::milliseconds confirm_time_of(const Config &config, const NodeObservation &primary) {
    return std::max(config.failover_confirm_time, primary.shut_down ? config.shutdown_grace : 0ms);
}

bool awaits_operator(const NodeSnapshot &node) {
    return node.status == NodeStatus::quarantined && node.fault == NodeFault::unproven;
}

// A record with an identifier but no writer is of another cluster, which has replaced that of `last_primary`.
bool has_known_primary(const AcceptedHistory &accepted, int last_primary) {
    return !accepted.is_standby_site &&
           (names_node(accepted.writer) || (last_primary >= 0 && accepted.system_identifier == 0));
}

std::string explain_unknown_primary(const AcceptedHistory &accepted) {
    return fmt::format("pgbalancer has never known this cluster's primary, so it promotes no standby by itself; if the "
                       "primary runs at another site, run \"bctl site follow HOST\"; if it is lost, run \"bctl {}\"",
                       accepted.is_standby_site ? "site take-over" : "nodes promote N");
}

PrimaryView view_primary(std::span<const NodeSnapshot> nodes, std::span<const BackendConfig> backends,
                         const PrimaryRecord &past) {
    const int former = past.former;
    PrimaryView view;
    view.known = former >= 0 || past.is_standby_cluster;
    for (size_t i = 0; i < nodes.size(); i++) {
        // Another server that runs as a primary is up only until it has been judged.
        const bool is_being_judged = past.primary < 0 && former >= 0 && static_cast<int>(i) != former &&
                                     nodes[i].status == NodeStatus::up && nodes[i].role == NodeRole::primary;
        if (backends[i].always_primary || awaits_operator(nodes[i]) || is_being_judged) {
            return view;
        }
        // Quarantined nodes count too: a failover can check their history even where the health process cannot.
        const bool answers = nodes[i].status == NodeStatus::up || nodes[i].status == NodeStatus::quarantined;
        view.answering += answers ? 1 : 0;
        NodeFacts facts = node_facts(static_cast<int>(i), nodes[i], backends[i]);
        facts.diverged = false; // a diverged standby lets the failover start, which then rejects it and reports why
        view.standby = view.standby || (facts.node != former && nodes[i].fault != NodeFault::past_fork &&
                                        why_not_promotable(facts, {}).empty());
    }
    if (past.primary >= 0) {
        view.condition = PrimaryCondition::present;
    } else if (past.is_standby_cluster) {
        view.condition = condition_of_leader(nodes, former);
    } else if (!past.was_ever_known) {
        view.condition = PrimaryCondition::no_failover;
    } else if (former < 0) {
        view.condition = condition_of_unknown(nodes);
    } else if (backends[static_cast<size_t>(former)].allow_to_failover) {
        view.condition = condition_of(nodes[static_cast<size_t>(former)], past.switchover_interrupted);
    }
    return view;
}

std::optional<std::chrono::nanoseconds> PrimaryWatch::check(const PrimaryView &view, std::chrono::nanoseconds now,
                                                            const FailoverSettings &settings) {
    if (std::exchange(answering_, view.answering) < view.answering || view.condition == PrimaryCondition::present) {
        retry_delay_ = 0ms;
        retry_at_ = 0ns;
    }
    if (view.condition == PrimaryCondition::present || view.condition == PrimaryCondition::no_failover) {
        lost_since_.reset();
        down_since_.reset();
        return std::nullopt;
    }
    lost_since_ = lost_since_.value_or(now);
    if (view.condition == PrimaryCondition::down) {
        down_since_ = down_since_.value_or(now);
    } else {
        down_since_.reset();
    }
    if (!view.standby) {
        return std::nullopt;
    }
    // A primary that repeatedly fails and returns gets no more time than a primary that is starting up.
    const auto latest = *lost_since_ + std::max(settings.startup_grace, settings.confirm_time);
    const auto due = view.known && down_since_ ? std::min(*down_since_ + settings.confirm_time, latest) : latest;
    return std::max(due, retry_at_);
}

void PrimaryWatch::failed(std::chrono::nanoseconds now) {
    retry_delay_ = std::clamp(2 * retry_delay_, kFirstRetry, kLongestRetry);
    retry_at_ = now + retry_delay_;
}

bool is_lost_by_majority(std::span<const PeerVote> others, bool consensus) {
    const auto agreeing = std::ranges::count_if(others, [](const PeerVote &vote) { return vote.voted && vote.lost; });
    return !consensus || 2 * (agreeing + 1) > std::ssize(others) + 1;
}

} // namespace pgbalancer
