// node_slots.h: use_slots. Every server has one physical replication slot for each node, called a node slot.
//
// A standby streams through its slot on the primary. All other node slots are idle, and are advanced in *rounds* to the
// oldest WAL that their node needs. So a promoted standby already keeps the WAL for the other nodes, even those that
// are down. The primary's own slot stays at the last checkpoint that the standbys have, where pg_rewind would begin.
//
// A round also maintains the settings that logical failover slots need, gives names to the standbys that
// synchronous_mode cannot tell apart, and gives the servers a changed replication_password.
//
// A round stores nothing, and may be interrupted at any point.
#pragma once

#include "config/config.h"
#include "failover/operation.h"
#include "pgclient/logins.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

inline constexpr std::string_view kNodeSlotPrefix = "pgbalancer_node_";
// The slot through which another site's standby leader streams. A round copies each slot whose name begins like this
// from the primary to the standbys, so that a failover keeps the WAL for that site too.
inline constexpr std::string_view kSiteSlotName = "pgbalancer_site";

inline std::string node_slot_name(const BackendConfig &node) { return std::string(kNodeSlotPrefix) + to_text(node.id); }

// Another tool manages discovered servers.
inline bool keeps_node_slots(const Config &config) { return config.use_slots && config.backend_discovery.empty(); }

// Only where pgbalancer itself points the standbys to a new primary.
inline bool passes_on_replication_password(const Config &config) {
    return !config.replication_user.empty() && !config.replication_password.empty() && promotes_standbys(config) &&
           config.follow_primary_command.empty();
}

// The exit code of a round's process.
enum class SlotRound : uint8_t {
    settled,
    failed,
    changed, // slots were created, dropped or assigned, so the next round may have more to do
    removed, // use_slots is off, and no node slot is left
};

// Runs one round, and blocks. `context.operation.node` is the primary. Without use_slots, the round removes the node
// slots. Unless `has_slots`, it leaves slots alone. If `previous` has failed, errors are not logged as warnings again.
SlotRound run_slot_round(OperationContext context, SlotRound previous, bool has_slots);

} // namespace pgbalancer
