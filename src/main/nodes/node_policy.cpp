#include "main/nodes/node_policy.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

bool is_foreign(const ClusterNode &node, const Lineage &lineage) { return is_foreign(lineage.history, node.history); }

bool reports_primary(const ClusterNode &node) {
    return node.exists && node.wanted && node.may_be_primary && node.server.status == NodeStatus::up &&
           node.server.role == NodeRole::primary;
}

// Without the saved state, returns true if only that could tell whether `other` has been the primary after `server`.
bool may_have_replaced(const ClusterNode &other, const ClusterNode &server) {
    const bool answers = other.server.status == NodeStatus::up && other.server.role != NodeRole::unknown;
    const bool is_rival = other.server.role == NodeRole::primary && other.server_key != server.server_key &&
                          other.history.timeline >= server.history.timeline;
    return other.exists && other.wanted && &other != &server && (!answers || is_rival);
}

// Returns the index of a node that shows that the cluster has got further than `server`, or -1.
int find_witness(std::span<const ClusterNode> nodes, const Lineage &lineage, const ServerHistory &server) {
    const auto found = std::ranges::find_if(nodes, [&](const ClusterNode &other) {
        return other.exists && other.wanted && !other.diverged && other.server.status == NodeStatus::up &&
               other.server.role != NodeRole::unknown && shows_more(lineage.history, other.history, server);
    });
    return found == nodes.end() ? -1 : static_cast<int>(found - nodes.begin());
}

// The writer's name usually comes first in the configuration, and the reader's leads to the primary only for a while.
int first_node_of_server(std::span<const ClusterNode> nodes, int primary) {
    const auto leads_there = [server = nodes[primary].server_key](const ClusterNode &node) {
        return server != 0 && node.server_key == server && reports_primary(node) && !node.refuses_logins;
    };
    const auto first = std::ranges::find_if(nodes, leads_there);
    return first == nodes.end() ? primary : static_cast<int>(first - nodes.begin());
}

} // namespace

NodeView decide_node(const NodeView &before, const NodeObservation &seen, const NodeTraits &traits) {
    NodeView after = before;
    switch (seen.outcome) {
    case CheckOutcome::none: return before;
    case CheckOutcome::failed: after.status = NodeStatus::down; break;
    case CheckOutcome::starting:
        after.status = traits.starting_too_long ? NodeStatus::down : NodeStatus::starting;
        break;
    case CheckOutcome::alive:
        after.status = NodeStatus::up;
        // A server that was not up may have returned with another role, so its old role is forgotten.
        if (before.status != NodeStatus::up) {
            after.role = NodeRole::unknown;
        }
        // Treating the only node as the primary is safe: if it is a standby, it refuses writes by itself.
        if (traits.only_node && after.role == NodeRole::unknown) {
            after.role = NodeRole::primary;
        }
        break;
    case CheckOutcome::answered:
        after.status = NodeStatus::up;
        after.role = seen.in_recovery ? NodeRole::standby : NodeRole::primary;
        break;
    }
    if (traits.always_primary) {
        after.role = NodeRole::primary;
    }
    return after;
}

Judgement judge_primary(std::span<const ClusterNode> nodes, const Lineage &lineage, int index, bool is_current) {
    const ClusterNode &node = nodes[index];
    const AcceptedHistory &accepted = lineage.history;
    if (!reports_primary(node)) {
        return {};
    }
    if (std::ranges::count_if(nodes, &ClusterNode::exists) == 1) {
        return {.verdict = Judgement::valid};
    }
    const Relation relation = relate(accepted, node.history);
    if (relation == Relation::behind || relation == Relation::diverged) {
        // Clients may write on a server that was promoted by hand. A failover would add a second writable server.
        const bool is_newly_promoted = relation == Relation::diverged && !node.diverged && !is_foreign(node, lineage) &&
                                       node.history.timeline >= accepted.timeline;
        return {.verdict = is_newly_promoted ? Judgement::unproven : Judgement::invalid};
    }
    const bool is_newer = node.history.timeline > accepted.timeline;
    if ((is_current && !(is_newer && relation == Relation::unknown)) ||
        (names_node(accepted.successor()) && node.history.id == accepted.successor() && relation == Relation::ahead)) {
        return {.verdict = Judgement::valid};
    }
    // Another primary on the accepted timeline has written its own WAL there, whatever its position.
    const bool was_primary = index == lineage.last_primary || node.succeeds || lineage.last_primary < 0;
    if (node.diverged || !(is_newer || was_primary || accepted.timeline == 0)) {
        return {};
    }
    if (relation == Relation::unknown) {
        return {.verdict = Judgement::unproven};
    }
    int witness = find_witness(nodes, lineage, node.history);
    for (int i = 0; lineage.is_lost && lineage.last_primary < 0 && witness < 0 && i < std::ssize(nodes); i++) {
        witness = may_have_replaced(nodes[i], node) ? i : -1;
    }
    const auto may_show_more = [](const ClusterNode &other) {
        return other.exists && other.wanted && !other.diverged && other.is_outdated;
    };
    const bool awaits_standby = is_newer && accepted.lsn != 0 && std::ranges::any_of(nodes, may_show_more);
    return {.verdict = witness < 0 && !awaits_standby ? Judgement::valid : Judgement::unproven, .witness = witness};
}

int decide_primary(std::span<const ClusterNode> nodes, const Lineage &lineage, int current, int always_primary) {
    if (always_primary >= 0) {
        return reports_primary(nodes[always_primary]) ? always_primary : -1;
    }
    if (current >= 0 && judge_primary(nodes, lineage, current, true).verdict == Judgement::valid) {
        return first_node_of_server(nodes, current);
    }
    for (int i = 0; i < static_cast<int>(nodes.size()); i++) {
        if (judge_primary(nodes, lineage, i, false).verdict == Judgement::valid) {
            return i;
        }
    }
    return -1;
}

int decide_standby_leader(std::span<const ClusterNode> nodes, const Lineage &lineage, int last, bool promotes) {
    const auto can_lead = [&lineage](const ClusterNode &node) {
        return node.exists && node.wanted &&
               node.server == NodeView{.status = NodeStatus::up, .role = NodeRole::standby} && !node.is_past_fork &&
               !is_foreign(node, lineage);
    };
    if (last >= 0 && can_lead(nodes[last])) {
        return last;
    }
    const auto first = std::ranges::find_if(nodes, can_lead);
    return promotes || first == nodes.end() ? -1 : static_cast<int>(first - nodes.begin());
}

uint64_t find_replacement_cluster(std::span<const ClusterNode> nodes, const Lineage &lineage,
                                  bool is_managed_elsewhere) {
    if (is_managed_elsewhere && lineage.last_primary >= 0) {
        const ClusterNode &writer = nodes[lineage.last_primary];
        if (reports_primary(writer) && is_foreign(writer, lineage) && decide_primary(nodes, lineage, -1, -1) < 0) {
            return writer.history.system_identifier;
        }
    }
    uint64_t successor = 0;
    for (const ClusterNode &node : nodes) {
        if (!node.exists) {
            continue;
        }
        const bool known = node.server.status == NodeStatus::up && is_foreign(node, lineage);
        if (!known || (successor != 0 && node.history.system_identifier != successor)) {
            return 0;
        }
        successor = node.history.system_identifier;
    }
    return successor;
}

bool is_confirmed(const ClusterNode &standby, const Lineage &lineage, PrimaryReference primary) {
    if (standby.diverged || standby.verdict != HistoryVerdict::unknown) {
        return !standby.diverged && standby.verdict != HistoryVerdict::diverged;
    }
    // Without a verdict, compare timeline numbers. On timeline 1 that is proof, because a cluster has only one.
    const uint32_t own = standby.history.timeline;
    const uint32_t accepted = lineage.history.timeline;
    return (own == accepted || own == 0 || accepted == 0) &&
           (primary == PrimaryReference::absent || (primary == PrimaryReference::compared && accepted <= 1));
}

NodeFault find_fault(const ClusterNode &node, const Lineage &lineage, bool is_primary, bool following_late) {
    if (is_primary || node.server.status != NodeStatus::up) {
        return NodeFault::none;
    }
    if (is_foreign(node, lineage)) {
        return NodeFault::other_cluster;
    }
    const bool older = node.history.timeline != 0 && node.history.timeline < lineage.history.timeline;
    switch (node.server.role) {
    case NodeRole::primary: return older ? NodeFault::older_timeline : NodeFault::second_primary;
    case NodeRole::standby:
        if (node.verdict == HistoryVerdict::diverged || node.diverged) {
            return node.verdict == HistoryVerdict::diverged ? NodeFault::diverged : NodeFault::once_diverged;
        }
        // A WAL receiver proves nothing: it may wait at the end of the old timeline, or receive from the old primary.
        return older && (node.unconfirmed || !node.receiving) && following_late ? NodeFault::not_following
                                                                                : NodeFault::none;
    case NodeRole::unknown: break;
    }
    return NodeFault::none;
}

bool is_avoided(const ClusterNode &standby, const ClusterNode *primary) {
    return standby.refuses_logins && standby.server.status == NodeStatus::up && primary != nullptr &&
           !primary->refuses_logins;
}

std::chrono::milliseconds probation(int losses, std::chrono::milliseconds longest) {
    constexpr int kMaxDoublings = 20;
    if (losses <= 1) {
        return 0ms;
    }
    return std::min<std::chrono::milliseconds>(1000ms * (1 << std::min(losses - 2, kMaxDoublings)), longest);
}

NodeStatus decide_status(const NodeView &server, AdminState admin_state, NodeFault fault) {
    switch (admin_state) {
    case AdminState::draining: return NodeStatus::draining;
    case AdminState::detached: return NodeStatus::detached;
    case AdminState::restarting: return server.status == NodeStatus::up ? NodeStatus::draining : server.status;
    case AdminState::in_service: break;
    }
    return server.status == NodeStatus::up && fault != NodeFault::none ? NodeStatus::quarantined : server.status;
}

// A lost primary that has been replaced gets the role unknown, because it may return in either role.
NodeRole decide_role(const NodeView &server, bool elsewhere) {
    const bool replaced = elsewhere && server.status != NodeStatus::up && server.role == NodeRole::primary;
    return replaced ? NodeRole::unknown : server.role;
}

} // namespace pgbalancer
