// check_command.h: what `pgbalancer check` reports about a valid configuration: whether it can serve clients, and
// whether it survives the loss of a server.
#pragma once

#include "cli/setup/installation.h"
#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Returns the problems found in pool_passwd, certificates and directories, with this process's rights. Contacts no
// server.
std::vector<std::string> find_shortcomings(const Config &config);

// Tries every login that pgbalancer needs on every server, and prints each result. Returns false if any login fails.
bool try_logins(const Config &config);

// PART
// finds what would hinder a failover, switchover, recovery or restart, for `init` and `check
// --online`. Queries every server for the known conditions, and runs `pgbalancer-server check` for each server. Changes
// nothing on the servers. Blocks.

struct ClusterFinding {
    std::string text;      // the nodes and the problem; the hint on a line of its own
    bool prevents = false; // the problem makes a configured operation impossible
};

// Runs the check with this process's account. Skips a server that refuses the login, which try_logins() reports.
std::vector<ClusterFinding> check_cluster(const Config &config);

// Like check_cluster(), but in a child process with the service's account, so that the caller can stay root.
std::vector<ClusterFinding> check_cluster_as(const ServiceOwner &owner, const Config &config);

} // namespace pgbalancer
