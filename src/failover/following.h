// following.h: makes standbys receive WAL from a new primary.
#pragma once

#include "failover/workbench.h"

#include <cstdint>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// Returns the nodes that may have to follow a new primary: all nodes that answer, except the old and the new primary.
// This includes nodes that an operator has taken out of use, and quarantined standbys of this cluster.
std::vector<int> followers(const Workbench &bench, int new_primary);

// Whether a standby that receives from another standby keeps that source. Not used with follow_primary_command.
enum class Cascading : bool { ends, goes_on };

// Points `nodes` to the new primary, with follow_primary_command if it is set, else with SQL. With SQL, it waits a
// limited time until they receive on the primary's timeline. Returns a message that names the nodes that neither follow
// nor catch up, with the reasons. The message is empty if there is no such node.
std::string follow(Workbench &bench, std::span<const int> nodes, int new_primary, Cascading cascading);

// Sets primary_conninfo and primary_slot_name, and reloads the server. The slot must already exist.
Status set_primary(Workbench &bench, int node, const std::string &conninfo, const std::string &slot);

// State of a standby's WAL receiver. A receiver that the primary rejects also appears to work for a moment.
struct Feed {
    bool works = false;    // the receiver streams from the given primary and has received a message
    uint32_t timeline = 0; // the timeline being received
    uint64_t received_lsn = 0;
};
Feed feed_of(Workbench &bench, int node, int primary);

// Returns the timeline that the primary writes, or 0 if the query fails.
uint32_t timeline_of(Workbench &bench, int primary);

// Returns true if the node now receives WAL from `primary`, and has reached the primary's timeline.
bool receives_from(Workbench &bench, int node, int primary);

} // namespace pgbalancer
