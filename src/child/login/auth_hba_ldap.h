// auth_hba_ldap.h: the options of method ldap in a rule of pool_hba. Pure; any process.
#pragma once

#include "authenticator/login_question.h"
#include "child/login/auth_hba.h"

#include <string>
#include <string_view>

namespace pgbalancer {

class LdapOptions {
  public:
    // Call set() for each option in order, then finish(). Both return PostgreSQL's error text, or an empty string.
    std::string set(std::string_view name, std::string_view value);
    std::string finish(HbaRule &rule);

  private:
    std::string check() const;

    LdapRule ldap_;
    bool names_parts_ = false;   // ldapprefix or ldapsuffix was given
    bool names_search_ = false;  // an option of the search+bind mode was given
    bool names_base_dn_ = false; // ldapbasedn, or a URL with a base DN, was given
};

// Returns a line of pool_hba that is safe to show: the value of ldapbindpasswd is replaced with ***.
std::string without_secrets(std::string_view line);

} // namespace pgbalancer
