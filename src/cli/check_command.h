// check_command.h: the checks of `pgbalancer check` that `init` and `reload` also run: whether a valid configuration
// can serve clients, and whether it survives the loss of a server. They block, and change nothing on the servers.
#pragma once

#include "cli/setup/config_files.h"
#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Prints the problems with the keys, certificates and other files that the configuration names. Returns false if any
// of them is an error.
bool check_configured_files(Config config);

// Returns the problems found in pool_passwd, certificates and directories, with this process's rights. Contacts no
// server.
std::vector<std::string> find_setup_problems(const Config &config);

struct ClusterFinding {
    std::string text;      // the nodes and the problem; the hint on a line of its own
    unsigned prevents = 0; // the Hindrance bits of the configured operations that the problem makes impossible
    bool refuses_clients = false;
};

// Finds what would hinder a failover, switchover, recovery or restart. Runs in a child process with the service's
// account, so that the caller can stay root.
std::vector<ClusterFinding> check_cluster_as(const ServiceOwner &owner, const Config &config);

// Returns "node N (HOST:PORT)", for messages.
std::string configured_node_label(const BackendConfig &backend);

} // namespace pgbalancer
