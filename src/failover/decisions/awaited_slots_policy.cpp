#include "failover/decisions/awaited_slots_policy.h"

#include "failover/node_slots.h"

#include <algorithm>
#include <set>

namespace pgbalancer {

namespace {

bool has_slot(const SlotsOfNode &node, const std::string &name) {
    return name == node.node_slot || name == node.own_slot;
}

bool is_awaited(const SlotsOfNode &node, const SlotNames &list) {
    return std::ranges::any_of(list, [&](const std::string &name) { return has_slot(node, name); });
}

std::set<std::string> slots_of_operator(const SlotNames &present, std::span<const SlotsOfNode> nodes) {
    std::set<std::string> names;
    for (const std::string &name : present) {
        if (!name.starts_with(kNodeSlotPrefix) &&
            std::ranges::none_of(nodes, [&](const SlotsOfNode &node) { return has_slot(node, name); })) {
            names.insert(name);
        }
    }
    return names;
}

} // namespace

SlotNames decide_awaited_slots(const SlotNames &present, std::span<const SlotsOfNode> nodes, bool commits_wait) {
    std::set<std::string> names = slots_of_operator(present, nodes);
    for (const SlotsOfNode &node : nodes) {
        if (node.use == SlotUse::streams) {
            names.insert(node.own_slot);
        } else if (node.use == SlotUse::reconnects || (node.use == SlotUse::absent && commits_wait)) {
            std::ranges::copy_if(present, std::inserter(names, names.end()),
                                 [&](const std::string &name) { return has_slot(node, name); });
        }
    }
    return {names.begin(), names.end()};
}

SlotNames decide_slots_after_promotion(const SlotNames &present, std::span<const SlotsOfNode> nodes, size_t standby,
                                       const SlotNames &of_primary) {
    std::set<std::string> names = slots_of_operator(present, nodes);
    for (size_t other = 0; other < nodes.size(); other++) {
        const SlotsOfNode &node = nodes[other];
        const bool follows = node.use != SlotUse::removed && is_awaited(node, of_primary);
        if (other != standby && (node.use == SlotUse::primary || follows)) {
            names.insert(node.node_slot);
        }
    }
    return {names.begin(), names.end()};
}

} // namespace pgbalancer
