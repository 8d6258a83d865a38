// node_matching.h: which of the servers that `pgbalancer init` finds are configured nodes. A configuration may know a
// server by another name. Everything here blocks.
#pragma once

#include "cli/setup/cluster_search.h"
#include "cli/setup/init_report.h"
#include "config/config.h"

#include <vector>

namespace pgbalancer {

inline ServerAddress backend_address(const BackendConfig &backend) {
    return {.host = backend.hostname, .port = backend.port};
}

// Returns the configured node for this server, even under another host name, or null. Resolves host names.
const BackendConfig *node_at(const Config &config, const ServerAddress &server);

// Adds the configured and the remaining standbys to the cluster's members. `before` is the configuration before this
// run, and `config` has pgbalancer's logins. Returns the nodes for NodeDraft::former.
std::vector<ServerInfo> find_standbys(InspectedCluster &cluster, const Config &before, const Config &config,
                                      InitReport &report);

} // namespace pgbalancer
