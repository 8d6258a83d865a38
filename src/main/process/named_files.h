// named_files.h: checks the files that a configuration names, by reading them as the processes that use them do.
#pragma once

#include "child/credentials.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Checks pool_passwd, pool_hba_file, the certificates presented to clients, servers and REST API clients, and the REST
// API's users and keys.
CredentialProblems check_named_files(const Config &config);

// Reads the private keys that only root may read, if this process can, for use by the others; see private_keys.h.
void learn_private_keys(const Config &config);

// Returns a warning for each secret file that accounts other than its owner can access.
std::vector<std::string> open_secrets(const Config &config);

} // namespace pgbalancer
