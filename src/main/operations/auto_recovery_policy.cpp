#include "main/operations/auto_recovery_policy.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// The first pause lets the checks of all servers catch up with a change of roles.
std::chrono::nanoseconds pause_after(int attempts) {
    constexpr int kMostDoublings = 10;
    return attempts == 0 ? 2s : std::min<std::chrono::seconds>(10s * (1 << std::min(attempts - 1, kMostDoublings)), 1h);
}

} // namespace

std::string_view reason_to_recover(const ReturnedNode &node) {
    if (node.status != NodeStatus::quarantined || !node.of_this_cluster || !node.may_be_changed ||
        node.newer_timeline) {
        return {};
    }
    if (node.role == NodeRole::primary) {
        return "the server runs as a primary, but another node has replaced it";
    }
    return node.role == NodeRole::standby && node.has_diverged
               ? "the standby has diverged, and cannot follow the primary"
               : "";
}

AutoRecoveryDecision AutoRecoveryWatch::look(std::span<const ReturnedNode> nodes, std::chrono::nanoseconds now) {
    nodes_.resize(nodes.size());
    AutoRecoveryDecision decision;
    for (size_t i = 0; i < nodes.size(); i++) {
        Node &node = nodes_[i];
        if (reason_to_recover(nodes[i]).empty()) {
            node.due.reset();
            node.attempts = nodes[i].status == NodeStatus::up ? 0 : node.attempts;
            continue;
        }
        const auto due = node.due.value_or(now + pause_after(node.attempts));
        node.due = due;
        if (due > now) {
            decision.look_at = std::min(decision.look_at.value_or(due), due);
        } else if (decision.node < 0) {
            decision.node = static_cast<int>(i);
            decision.attempt = ++node.attempts;
            node.due.reset();
        }
    }
    return decision;
}

} // namespace pgbalancer
