// awaited_slots_policy.h: which slots synchronized_standby_slots must name with use_slots. Pure.
//
// A primary sends a change to the consumer of a failover slot only after every *awaited slot* has confirmed it. A
// consumer that is ahead of the promoted standby would skip the new primary's first changes. So the primary awaits
// every standby that may be promoted. An absent standby would stall the consumer, so its slot leaves the list.
//
// Only the nodes' slots are added and removed. Other names belong to the operator, and stay.
#pragma once

#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

using SlotNames = std::vector<std::string>;

enum class SlotUse {
    primary,
    streams,    // the standby may be promoted, and receives from the primary through `own_slot`
    reconnects, // the standby may be promoted, but is not known to receive now
    absent,     // the standby is down, out of service or cascading, or is never promoted
    removed,
};

struct SlotsOfNode {
    std::string node_slot;
    std::string own_slot; // primary_slot_name, which the operator may have chosen; empty if none is known
    SlotUse use = SlotUse::absent;
};

// Returns the primary's list, sorted. While commits wait for a standby, an absent standby stays in the list: it is
// promoted as soon as it returns, because it has every acknowledged commit.
SlotNames decide_awaited_slots(const SlotNames &present, std::span<const SlotsOfNode> nodes, bool commits_wait);

// Returns the list of nodes[standby], sorted. It takes effect with that standby's promotion, before any round runs. It
// names the node slots, which exist on every server, of the primary and of the other standbys that the primary awaits.
SlotNames decide_slots_after_promotion(const SlotNames &present, std::span<const SlotsOfNode> nodes, size_t standby,
                                       const SlotNames &of_primary);

} // namespace pgbalancer
