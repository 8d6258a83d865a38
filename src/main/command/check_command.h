// check_command.h: what `pgbalancer check` says of a configuration without mistakes: whether it can serve, and whether
// it survives the loss of a server.
#pragma once

#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Reads pool_passwd and certificates, and looks for directories, as the account that this process is of. Asks no
// server.
std::vector<std::string> find_shortcomings(const Config &config);

// Tries every login that pgbalancer will need at every server, and says how each went. False: not all of them work.
bool try_logins(const Config &config);

} // namespace pgbalancer
