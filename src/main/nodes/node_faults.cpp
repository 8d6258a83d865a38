#include "main/nodes/node_faults.h"

#include "failover/conditions.h"
#include "ipc/operation_hints.h"
#include "main/nodes/node_findings.h"
#include "pgclient/server_text.h"
#include "shm/node_report.h"

#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

std::string cause_of(StreamingProblem hindrance, const SharedState &shared, int node) {
    switch (hindrance) {
    case StreamingProblem::no_source: return "its primary_conninfo is empty";
    case StreamingProblem::other_source: return "its primary_conninfo does not point to the primary";
    case StreamingProblem::slot_missing: return "the slot in its primary_slot_name does not exist on the primary";
    case StreamingProblem::replay_waits: return "its replay is paused or delayed on an earlier timeline";
    case StreamingProblem::wal_gone:
    case StreamingProblem::unknown: break;
    }
    const std::string user = other_user_of_slot(shared, node);
    return user.empty() ? "the cause is unknown; see that server's log"
                        : fmt::format("\"{}\" uses its slot; clear primary_slot_name on that server", user);
}

// Says why a server that runs as a primary is not used, although there is no other primary.
std::string explain_unproven(const ClusterRecord &cluster, int index) {
    const std::vector<ClusterNode> all = cluster.members();
    const Judgement judged = judge_primary(all, cluster.lineage, index, false);
    const bool has_diverged = relate(cluster.lineage.history, all[index].history) == Relation::diverged;
    if (cluster.lineage.is_lost && judged.witness >= 0) {
        return fmt::format("the server runs as a primary, but node {0} may have replaced it, and the saved state "
                           "cannot be read; start or detach node {0}, or attach this node with --force",
                           cluster.id(judged.witness));
    }
    if (judged.verdict == Judgement::unproven) {
        return fmt::format("the server runs as a primary, but {}, so no failover starts; start or promote the server "
                           "that has the commits, or attach this node with --force",
                           judged.witness >= 0
                               ? fmt::format("node {} shows a later history", cluster.id(judged.witness))
                           : has_diverged ? "lacks some WAL of the last primary"
                                          : "is not known to have the last primary's commits");
    }
    return fmt::format("the server runs as a primary, but {}; recover the node, or attach it with --force",
                       index == cluster.lineage.last_primary ? "has come back without WAL that it had written"
                       : has_diverged ? "is not the primary that was lost, and lacks some of its WAL"
                                      : "is not the primary that was lost");
}

} // namespace

NodeFault fault_of(const ClusterRecord &cluster, int index, std::span<const ClusterNode> all, int primary) {
    const NodeRecord &node = cluster.at(index);
    const auto now = cluster.clock();
    if (cluster.is_standby_cluster && node.server.status == NodeStatus::up &&
        !is_foreign(cluster.lineage.history, all[index].history) &&
        (node.server.role == NodeRole::primary || node.is_past_fork)) {
        return node.is_past_fork ? NodeFault::past_fork : NodeFault::writable;
    }
    if (index != primary && cluster.is_duplicate(index)) {
        return NodeFault::same_server;
    }
    // A newly promoted node has no fault yet: the cluster manager may soon name it, or the peers may agree on it.
    const Judgement judged = judge_primary(all, cluster.lineage, index, index == primary);
    const bool others_decide = cluster.leader >= 0 || cluster.peer_role != PeerRole::alone;
    const bool promoted =
        others_decide && primary < 0 && relate(cluster.lineage.history, all[index].history) == Relation::ahead;
    const bool proposed =
        cluster.peer_role != PeerRole::alone && (cluster.agreed_primary < 0 || index == cluster.nominee());
    const bool undecided =
        node.server.role == NodeRole::primary && (!cluster.first_check_over || cluster.needs_check(index) ||
                                                  (judged.verdict == Judgement::valid && (promoted || proposed)));
    if (!undecided && primary < 0 && node.unproven_since != 0ns) {
        return NodeFault::unproven;
    }
    const bool starves = node.behind_since != 0ns && now - node.behind_since >= kFollowGrace;
    const bool late = node.published.status != NodeStatus::up || starves;
    const NodeFault fault =
        undecided ? NodeFault::none : find_fault(all[index], cluster.lineage, index == primary, late);
    const bool idle = fault == NodeFault::not_following || (fault == NodeFault::none && starves && index != primary);
    if (idle && !node.seen.receiving && cluster.comparison_of(node).hindrance == StreamingProblem::wal_gone) {
        return NodeFault::wal_gone;
    }
    if (fault != NodeFault::none || index == primary) {
        return fault;
    }
    if (starves) {
        return NodeFault::starved;
    }
    const ClusterNode *present = primary < 0 ? nullptr : &all[primary];
    return node.probation_ends_at > now      ? NodeFault::unsteady
           : is_avoided(all[index], present) ? NodeFault::refuses_logins
                                             : NodeFault::none;
}

std::string explain_fault(const ClusterRecord &cluster, int index, NodeFault fault) {
    const NodeRecord &node = cluster.at(index);
    switch (fault) {
    case NodeFault::none: return {};
    case NodeFault::other_cluster:
        return fmt::format("the server belongs to another cluster: its system identifier is {}, not {}",
                           node.seen.system_identifier, cluster.lineage.history.system_identifier);
    case NodeFault::older_timeline:
        return fmt::format("the server is on timeline {}, but the cluster is on timeline {}; the node needs recovery",
                           node.seen.timeline, cluster.lineage.history.timeline);
    case NodeFault::starved:
        return fmt::format("the standby has stopped receiving WAL, and its data is getting stale: {}",
                           cause_of(cluster.comparison_of(node).hindrance, cluster.shared, index));
    case NodeFault::not_following:
        return fmt::format("the standby does not follow the primary: {}",
                           cause_of(cluster.comparison_of(node).hindrance, cluster.shared, index));
    case NodeFault::diverged: return "the standby has diverged from the primary's history; the node needs recovery";
    case NodeFault::once_diverged:
        return "the server has diverged from the primary's history, and has not followed the primary since; the node "
               "needs recovery";
    case NodeFault::wal_gone: return "the primary has removed WAL that this standby lacks; the node needs recovery";
    case NodeFault::second_primary:
        if (cluster.leader >= 0 && cluster.leader != cluster.primary) {
            return fmt::format("the server runs as a primary, but Patroni's leader is node {}",
                               cluster.at(cluster.leader).published.id);
        }
        return cluster.primary < 0
                   ? explain_unproven(cluster, index)
                   : fmt::format(
                         "the server runs as a second primary, but writes go to node {}; this node needs recovery",
                         cluster.at(cluster.primary).published.id);
    case NodeFault::unproven: return explain_unproven(cluster, index);
    case NodeFault::writable:
        if ((cluster.shared.hold() & kHoldSwitchover) != 0) {
            return "the primary is being made a standby";
        }
        return "the server runs as a primary, but this is a standby cluster; run \"bctl site follow\" to make it a "
               "standby, or \"bctl site take-over\" to let this site take writes";
    case NodeFault::past_fork: return "the standby has WAL that the other site has given up; the node needs recovery";
    case NodeFault::unsteady:
        return fmt::format(
            "the node was lost {} times recently, and returns to service after it has stayed up for {} s", node.losses,
            probation(node.losses, cluster.max_probation) / 1s);
    case NodeFault::refuses_logins: return plain_refusal(node.seen.last_error.view());
    case NodeFault::same_server:
        return fmt::format("the host name leads to {}; the node is used when it leads to a standby",
                           node.many_servers ? "a primary, but has the flag MANY_SERVERS" : "the primary");
    }
    return {};
}

std::string reason_of(const ClusterRecord &cluster, int index, NodeStatus status) {
    const NodeRecord &node = cluster.at(index);
    std::string reason = status == NodeStatus::quarantined ? explain_fault(cluster, index, node.published.fault)
                         : is_taken_out(status)            ? node.admin_reason
                                                           : std::string();
    // Without a primary, a former one may be the best server that is left.
    if (cluster.primary < 0 || status == NodeStatus::up) {
        return reason;
    }
    if (is_becoming_standby(cluster.shared, index) && (node.published.former_primary || reason.empty())) {
        return node.published.former_primary ? "former primary, which is being made a standby"
                                             : "the node is being recovered";
    }
    if (!node.published.former_primary) {
        return reason;
    }
    if (status == NodeStatus::quarantined) {
        const bool is_foreign = node.published.fault == NodeFault::other_cluster;
        return fmt::format("former primary; {}{}", reason,
                           is_foreign ? "; with an empty data directory, the node needs recovery" : "");
    }
    Operation last;
    const bool was_handed_over = cluster.shared.read_operation(cluster.shared.last_operation(), last) &&
                                 last.old_primary == index && last.message.view().contains(kStartsAsStandby);
    if (node.is_guarded || was_handed_over) {
        return "former primary, which will start as a standby" + (reason.empty() ? "" : "; " + reason);
    }
    return fmt::format("{}; the node needs recovery",
                       !reason.empty() ? "former primary; " + reason
                       : status == NodeStatus::starting
                           ? "the former primary is starting or stopping"
                           : "the former primary does not answer, and would start as a second primary");
}

} // namespace pgbalancer
