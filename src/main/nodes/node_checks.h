// node_checks.h: takes the health checks of a node into its record. Supervisor only.
#pragma once

#include "main/nodes/cluster_record.h"

namespace pgbalancer {

// Sets what the server is by `seen`: its status and role, whether it is another server than before, and its losses.
void take_observation(ClusterRecord &cluster, int index, const NodeObservation &seen);

// What decide_node() needs besides the check.
NodeTraits traits_of(const ClusterRecord &cluster, int index);

// Returns true if the node has no accepted check since its role was set. Such a node is polled: health reports only
// changes, and may have reported this change with a check that was ignored.
bool awaits_check(const ClusterRecord &cluster, int index);

} // namespace pgbalancer
