// auth_identity.h: the methods peer and cert, where the operating system or a certificate identifies the client. Runs
// in the worker.
#pragma once

#include "child/login/auth_error.h"
#include "child/login/auth_hba.h"
#include "common/result.h"

#include <string>

namespace pgbalancer {

struct IdentityCheck {
    HbaMatch match = HbaMatch::yes;
    AuthError refusal = {}; // the error for the client if `match` is no
};

// Checks that the client's certificate, or the lack of one, satisfies `rule`. With method cert or with
// clientcert=verify-full, the certificate must name the user, directly or through the rule's map. Pure.
IdentityCheck check_certificate(const HbaRule &rule, const HbaRequest &request, const IdentMaps &maps);

// Checks whether the operating system user `account` may log in under a rule with method peer. Pure.
IdentityCheck check_peer(const HbaRule &rule, const HbaRequest &request, const Result<std::string> &account,
                         const IdentMaps &maps);

// Returns the operating system user of the process that connected to this Unix-domain socket. Only /etc/passwd is read,
// because a network directory (LDAP, SSSD) could block all sessions of this worker.
Result<std::string> account_of_peer(int socket);

} // namespace pgbalancer
