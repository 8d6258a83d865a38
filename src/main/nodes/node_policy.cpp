#include "main/nodes/node_policy.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

bool is_foreign(const ClusterNode &node, const Lineage &lineage) {
    return node.system_identifier != 0 && lineage.system_identifier != 0 &&
           node.system_identifier != lineage.system_identifier;
}

bool reports_primary(const ClusterNode &node) {
    return node.exists && node.wanted && node.may_be_primary && node.server.status == NodeStatus::up &&
           node.server.role == NodeRole::primary;
}

// Returns true if this node, which is not the current primary, may become the primary.
bool qualifies_as_primary(const ClusterNode &node, const Lineage &lineage, bool was_primary) {
    if (!reports_primary(node) || is_foreign(node, lineage) || node.diverged) {
        return false;
    }
    return node.timeline > lineage.timeline || lineage.timeline == 0 ||
           ((was_primary || lineage.last_primary < 0) && (node.timeline == lineage.timeline || node.timeline == 0));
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
    case ProbeOutcome::none: return before;
    case ProbeOutcome::failed: after.status = NodeStatus::down; break;
    case ProbeOutcome::starting:
        after.status = traits.starting_too_long ? NodeStatus::down : NodeStatus::starting;
        break;
    case ProbeOutcome::alive:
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
    case ProbeOutcome::answered:
        after.status = NodeStatus::up;
        after.role = seen.in_recovery ? NodeRole::standby : NodeRole::primary;
        break;
    }
    if (traits.always_primary) {
        after.role = NodeRole::primary;
    }
    return after;
}

int decide_primary(std::span<const ClusterNode> nodes, const Lineage &lineage, int current, int always_primary) {
    const auto at = [nodes](int index) -> const ClusterNode & { return nodes[index]; };
    if (always_primary >= 0) {
        return reports_primary(at(always_primary)) ? always_primary : -1;
    }
    if (current >= 0 && reports_primary(at(current))) {
        return first_node_of_server(nodes, current);
    }
    const bool only_one = std::ranges::count_if(nodes, &ClusterNode::exists) == 1;
    int best = -1;
    for (int i = 0; i < static_cast<int>(nodes.size()); i++) {
        // A single node is always accepted, because there is no other server to compare its data with.
        const bool eligible = only_one
                                  ? reports_primary(at(i))
                                  : qualifies_as_primary(at(i), lineage, i == lineage.last_primary || at(i).succeeds);
        if (eligible && (best < 0 || at(i).timeline > at(best).timeline)) {
            best = i;
        }
    }
    return best;
}

uint64_t find_replacement_cluster(std::span<const ClusterNode> nodes, const Lineage &lineage) {
    uint64_t successor = 0;
    for (const ClusterNode &node : nodes) {
        if (!node.exists) {
            continue;
        }
        const bool known = node.server.status == NodeStatus::up && is_foreign(node, lineage);
        if (!known || (successor != 0 && node.system_identifier != successor)) {
            return 0;
        }
        successor = node.system_identifier;
    }
    return successor;
}

bool is_confirmed(const ClusterNode &standby, const Lineage &lineage, PrimaryReference primary) {
    if (standby.diverged || standby.verdict != HistoryVerdict::unknown) {
        return !standby.diverged && standby.verdict != HistoryVerdict::diverged;
    }
    // Without a verdict, compare timeline numbers. On timeline 1 that is proof, because a cluster has only one.
    const bool same = standby.timeline == lineage.timeline || standby.timeline == 0 || lineage.timeline == 0;
    return same &&
           (primary == PrimaryReference::absent || (primary == PrimaryReference::compared && lineage.timeline <= 1));
}

NodeFault find_fault(const ClusterNode &node, const Lineage &lineage, bool is_primary, bool following_late) {
    if (is_primary || node.server.status != NodeStatus::up) {
        return NodeFault::none;
    }
    if (is_foreign(node, lineage)) {
        return NodeFault::other_cluster;
    }
    const bool older = node.timeline != 0 && node.timeline < lineage.timeline;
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
