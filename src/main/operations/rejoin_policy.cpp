#include "main/operations/rejoin_policy.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// A standby retries every wal_retrieve_retry_interval (5 s by default), so one that needs no help connects by then.
constexpr std::chrono::nanoseconds kPatience = 7s;
constexpr std::chrono::nanoseconds kAgain = 5min;

} // namespace

RejoinDecision RejoinWatch::look(std::span<const StandbyView> nodes, uint64_t primary, std::chrono::nanoseconds now) {
    nodes_.resize(nodes.size());
    RejoinDecision decision;
    for (size_t i = 0; i < nodes.size(); i++) {
        Node &node = nodes_[i];
        if (!nodes[i].standby || nodes[i].receiving) {
            node.idle_since.reset();
            if (nodes[i].receiving) {
                node.told_of.reset();
            }
            continue;
        }
        node.idle_since = node.idle_since.value_or(now);
        const auto patient_until = *node.idle_since + kPatience;
        const auto due = node.told_of == primary ? std::max(patient_until, node.told_at + kAgain) : patient_until;
        if (due > now) {
            decision.look_at = std::min(decision.look_at.value_or(due), due);
        } else if (decision.node < 0) {
            decision.node = static_cast<int>(i);
            node.told_of = primary;
            node.told_at = now;
        }
    }
    return decision;
}

} // namespace pgbalancer
