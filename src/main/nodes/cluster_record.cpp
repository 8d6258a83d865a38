#include "main/nodes/cluster_record.h"

#include "failover/history.h"

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// A primary may be unproven only because a history file is still being read, or a standby was checked after the
// primary.
constexpr auto kProofTime = 1s;

} // namespace

int ClusterRecord::nominee() const {
    const bool is_promoted = promotion().stage == PromotionStage::promoted && named_primary() < 0;
    return is_promoted ? find_id(promotion().node) : preferred;
}

int ClusterRecord::last_leader() const { return lineage.history.followed_site != 0 ? lineage.last_primary : -1; }

bool ClusterRecord::read_check(int index, NodeObservation &seen) const {
    return !at(index).removed && shared.read_observation(index, seen) && seen.outcome != CheckOutcome::none &&
           seen.last_check_us - seen.last_duration_us >= at(index).role_set_us;
}

bool ClusterRecord::was_checked_before_loss(int index) const {
    const int last = lineage.last_primary;
    const NodeObservation &seen = at(index).seen;
    return last >= 0 && at(last).server.status != NodeStatus::up && seen.outcome == CheckOutcome::answered &&
           seen.in_recovery && seen.asked_monotonic_us < at(last).lost_monotonic_us;
}

bool ClusterRecord::holds_up_proof(int index) const {
    return was_checked_before_loss(index) &&
           std::ranges::any_of(nodes, [](const NodeRecord &node) { return node.unproven_since != 0ns; });
}

bool ClusterRecord::needs_check(int index) const {
    return holds_up_proof(index) ||
           (at(index).unproven_since != 0ns && clock() - at(index).unproven_since < kProofTime);
}

bool ClusterRecord::is_duplicate(int index) const {
    const NodeRecord &node = at(index);
    return index != primary && node.server == NodeView{.status = NodeStatus::up, .role = NodeRole::primary} &&
           (node.many_servers ||
            (primary >= 0 && node.published.server != 0 && node.published.server == at(primary).published.server));
}

StandbyHistory ClusterRecord::comparison_of(const NodeRecord &node) const {
    const StandbyHistory &history = node.seen.history;
    const bool holds = history.primary >= 0 && history.primary == lineage.last_primary &&
                       history.timeline == at(history.primary).seen.timeline;
    return holds ? history : StandbyHistory{};
}

ServerHistory ClusterRecord::server_history(int index) const {
    const NodeRecord &node = at(index);
    ServerHistory server = history_of(node.published.id, node.seen);
    server.is_primary = node.server.role == NodeRole::primary;
    if (server.is_primary && node.seen.outcome == CheckOutcome::none && node.seen.in_recovery) { // just promoted
        return {.id = server.id, .is_primary = true, .system_identifier = server.system_identifier};
    }
    if (!promotes) {
        server.lsn = server.promoted_lsn = server.next_xid = 0;
        server.forks = {};
    }
    // A check that is older than the accepted position cannot show that the primary lacks that position.
    if (server.is_primary && server.timeline == lineage.history.timeline &&
        relate(lineage.history, server) == Relation::behind && node.seen.asked_monotonic_us <= position_monotonic_us) {
        server.lsn = server.next_xid = 0;
    }
    return server;
}

std::vector<ClusterNode> ClusterRecord::members() const {
    PrimaryReference known = PrimaryReference::absent;
    if (primary >= 0) {
        const NodeObservation &seen = at(primary).seen;
        if (seen.outcome == CheckOutcome::answered && !seen.in_recovery) {
            known = PrimaryReference::compared;
        } else if (seen.outcome == CheckOutcome::none && seen.in_recovery && !is_standby_cluster) {
            known = PrimaryReference::just_promoted;
        }
    }
    // On shared storage, a provider's failover leaves the timeline as it is. Only the roles change.
    const NodeRecord *last = lineage.last_primary < 0 ? nullptr : &at(lineage.last_primary);
    const bool was_demoted = last != nullptr && !last->allow_to_failover &&
                             last->server == NodeView{.status = NodeStatus::up, .role = NodeRole::standby};
    std::vector<ClusterNode> members;
    for (int i = 0; i < size(); i++) {
        const NodeRecord &node = at(i);
        members.push_back({.server = node.server,
                           .exists = !node.removed,
                           .wanted = node.admin_state == AdminState::in_service,
                           .history = server_history(i),
                           .receiving = node.seen.receiving,
                           .diverged = node.diverged,
                           .refuses_logins = node.seen.refuses_logins,
                           .verdict = comparison_of(node).verdict,
                           .server_key = node.published.server,
                           .may_be_primary = !node.many_servers,
                           .succeeds = was_demoted || (primary_server != 0 && node.published.server == primary_server),
                           .is_past_fork = node.is_past_fork,
                           .is_outdated = was_checked_before_loss(i)});
        members.back().unconfirmed =
            node.server.role == NodeRole::standby && i != primary && !is_confirmed(members.back(), lineage, known);
    }
    return members;
}

} // namespace pgbalancer
