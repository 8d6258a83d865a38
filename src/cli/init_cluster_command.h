// init_cluster_command.h: `pgbalancer init --cluster`, which makes this machine the first of a site (doc/CLUSTER.md).
#pragma once

#include "cli/setup/init_options.h"
#include "config/config.h"

#include <string>

namespace pgbalancer {

// Prints its messages, and returns the exit code.
int run_init_cluster(const InitOptions &options, const std::string &config_file);
// Plain `init` on a member of a site, which only gives pgbalancer's roles the passwords of the configuration.
int run_init_in_site(const InitOptions &options, const Config &site);

} // namespace pgbalancer
