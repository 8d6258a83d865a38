// password_check.h: a request to check a password with LDAP or PAM, its result, and the process that does the check.
//
// A request contains its whole authentication rule, so that a reload cannot change the rule during the check. The
// client's worker sends it as one packet to a process that the authenticator forks. Requests and results are plain
// values, usable in any process. Secrets are wiped from memory.
#pragma once

#include "common/passwords.h"
#include "common/result.h"

#include <chrono>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

namespace pgbalancer {

// The options of method ldap: PostgreSQL manual, "LDAP Authentication".
struct LdapRule {
    std::string scheme = {};  // ldap or ldaps; empty: ldap
    std::string servers = {}; // separated by spaces; if empty, the DNS SRV records of base_dn's domain are used
    int port = 0;             // 0 = the scheme's default port
    bool starts_tls = false;
    bool searches = false; // true: search below base_dn for the user's entry; false: bind as prefix + user + suffix
    std::string prefix = {};
    std::string suffix = {};
    std::string base_dn = {};
    int scope = 0; // LDAP_SCOPE_...
    std::string bind_dn = {};
    SecretText bind_password = {};
    std::string attribute = {}; // the attribute that holds the user's name; empty = uid
    std::string filter = {};    // search filter with $username, used instead of `attribute`
};

// The options of method pam: PostgreSQL manual, "PAM Authentication".
struct PamRule {
    std::string service = {};
    bool uses_host_name = false; // PAM_RHOST gets the client's host name instead of its address
};

using ExternalRule = std::variant<LdapRule, PamRule>;

struct PasswordCheckRequest {
    ExternalRule rule;
    std::string client = {}; // the client's address; empty for a local client
    std::string user = {};
    SecretText password = {};
    std::chrono::milliseconds timeout{0}; // how long the worker waits for the answer
    bool checks_spelling = false;         // also check the spelling of `user`; see check_user_spelling()
};

struct PasswordCheckResult {
    bool accepted = false;
    std::string why_not = {}; // reason for a refusal, for the log; may quote a server's message
    bool unanswered = false;  // the service gave no verdict, so the refusal does not count as a wrong password
};

// Decides the login of a user whose password is correct. A directory accepts `Anna` and ` anna` for `anna`, but rules
// and limits compare names exactly, so only one spelling may log in. `user` must equal one of `spellings`, the
// account's stored names. If none of them matches even ignoring case, `user` must be lower-case ASCII without spaces.
PasswordCheckResult check_user_spelling(const std::string &user, const std::vector<std::string> &spellings);

SecretText encode_check_request(const PasswordCheckRequest &request);
std::optional<PasswordCheckRequest> decode_check_request(std::string_view packet);

std::string encode_check_result(const PasswordCheckResult &answer);
PasswordCheckResult decode_check_result(std::string_view packet);

// ---- The short-lived process that checks one password ----

// Reads a PasswordCheckRequest from the socket (SOCK_SEQPACKET), asks LDAP or PAM, and sends the answer back. Returns
// the process's exit code. The call blocks; SIGALRM ends the process shortly after the request's timeout has passed.
int run_password_check(int socket);

// Copies the parts of an RFC 4516 URL into `rule`. Error messages match PostgreSQL's. Does not block.
Status read_ldap_url(const std::string &url, LdapRule &rule);
// Returns LDAP_SCOPE_SUBTREE, the search scope that applies unless a URL sets another.
int ldap_subtree_scope();

// Works like PostgreSQL's method ldap. Blocks until a server answers, for up to the request's timeout. The settings of
// ldap.conf(5) and its environment variables apply: certificates, referrals, timeouts.
PasswordCheckResult check_with_ldap(const LdapRule &rule, const PasswordCheckRequest &request);

// Works like PostgreSQL's method pam. Blocks for as long as a PAM module takes. Any state that the modules create stays
// in the process.
PasswordCheckResult check_with_pam(const PamRule &rule, const PasswordCheckRequest &request);

} // namespace pgbalancer
