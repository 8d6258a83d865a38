// ldap_login.h: checks a user's password against LDAP servers, like PostgreSQL's authentication method ldap.
//
// The check blocks until a server answers, for up to the question's `patience`. The settings of ldap.conf(5) and its
// environment variables apply: certificates, referrals, timeouts.
#pragma once

#include "authenticator/login_question.h"
#include "common/result.h"

#include <string>

namespace pgbalancer {

// Copies the parts of an RFC 4516 URL into `rule`. Error messages match PostgreSQL's. Does not block.
Status read_ldap_url(const std::string &url, LdapRule &rule);
// Returns LDAP_SCOPE_SUBTREE, the search scope that applies unless a URL sets another.
int whole_subtree();

LoginAnswer ask_ldap(const LdapRule &rule, const LoginQuestion &question);

} // namespace pgbalancer
