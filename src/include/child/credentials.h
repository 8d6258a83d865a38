// credentials.h: validates the files that control logins. For `pgbalancer -f FILE check`, which runs before any worker
// exists. Reads pool_passwd, pool_hba_file, the certificate and its key from disk, as a worker does.
#pragma once

#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

// Each message has the form "path:line: what is wrong". A worker starts only if there are no errors.
struct CredentialProblems {
    std::vector<std::string> errors;
    std::vector<std::string> warnings;
    std::string expired = {}; // a message if the certificate for clients has expired; a reload keeps a valid old one
};
CredentialProblems check_credentials(const Config &config);

// Whether a pool_hba rule has an external service check the password (method ldap or pam).
bool has_rules_for_others(const Config &config);

} // namespace pgbalancer
