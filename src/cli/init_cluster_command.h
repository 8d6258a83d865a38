// init_cluster_command.h: `pgbalancer init --cluster`, which makes this machine the first of a site (doc/CLUSTER.md).
#pragma once

#include "cli/setup/init_options.h"

#include <string>

namespace pgbalancer {

// Prints its messages, and returns the exit code.
int run_init_cluster(const InitOptions &options, const std::string &config_file);

} // namespace pgbalancer
