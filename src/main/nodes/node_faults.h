// node_faults.h: why a server that answers is not used, as a NodeFault and in words. Supervisor only.
#pragma once

#include "main/nodes/cluster_record.h"

namespace pgbalancer {

// `all` is cluster.members(), and `primary` is the node that is, or would be, the primary.
NodeFault fault_of(const ClusterRecord &cluster, int index, std::span<const ClusterNode> all, int primary);
std::string explain_fault(const ClusterRecord &cluster, int index, NodeFault fault);
// Says why the node is not used. Returns an empty text if the health check's error says that.
std::string reason_of(const ClusterRecord &cluster, int index, NodeStatus status);

} // namespace pgbalancer
