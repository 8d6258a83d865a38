// check_command.h: what `pgbalancer check` reports about a valid configuration: whether it can serve clients, and
// whether it survives the loss of a server.
#pragma once

#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Returns the problems found in pool_passwd, certificates and directories, with this process's rights. Contacts no
// server.
std::vector<std::string> find_shortcomings(const Config &config);

// Tries every login that pgbalancer needs on every server, and prints each result. Returns false if any login fails.
bool try_logins(const Config &config);

} // namespace pgbalancer
