// cluster_check.h: what would hinder a failover, a switchover, a recovery or a restart, for `init` and
// `check --online`. Asks every server the question of the table of conditions, and runs `pgbalancer-server check` for
// it. Changes nothing on the servers. Blocks.
#pragma once

#include "config/config.h"
#include "setup/installation.h"

#include <string>
#include <vector>

namespace pgbalancer {

struct ClusterFinding {
    std::string text;      // the nodes and the problem; the hint on a line of its own
    bool prevents = false; // an operation that is configured cannot work
};

// As the account of this process. A server that refuses the login is left out: try_logins() tells of it.
std::vector<ClusterFinding> check_cluster(const Config &config);

// The same for a process that may be root and has to stay root: a child process becomes the service's account.
std::vector<ClusterFinding> check_cluster_as(const ServiceOwner &owner, const Config &config);

} // namespace pgbalancer
