// role_script.h: the SQL that creates the roles with which pgbalancer logs in to servers. Pure.
#pragma once

#include <string>

namespace pgbalancer {

struct RoleNeeds {
    std::string user; // the role for health checks; empty if it is not pgbalancer's own
    std::string user_verifier;
    std::string admin; // the role that promotes standbys; empty if none is needed
    std::string admin_verifier;
    bool asks_passwords = false; // create the function that fetches clients' passwords; needs a superuser
};

inline constexpr const char *kPasswordFunctionQuery = "SELECT * FROM pgbalancer.login($1)";

// Returns one transaction that is safe to repeat. It contains SCRAM verifiers, never passwords.
std::string role_script(const RoleNeeds &needs);

} // namespace pgbalancer
